"""The lab's own SSH keys, known_hosts and config, which leave the real ~/.ssh untouched."""

import getpass
import subprocess
from collections.abc import Mapping
from pathlib import Path

from .prerequisites import program

SSH_PORT = 22022
KEY = "id_ed25519"

# A Python program that connects its stdin and stdout to a host and port, like `nc`.
RELAY_SCRIPT = (
    "import os, socket, sys, threading; s = socket.create_connection((sys.argv[1], "
    "int(sys.argv[2])));copy = lambda read, write: [write(d) for d in iter(lambda: read(65536), "
    "b'')];threading.Thread(target=copy, args=(lambda n: os.read(0, n), s.sendall), "
    "daemon=True).start();copy(s.recv, lambda d: os.write(1, d))"
)

# The variant for ProxyUseFdpass, which passes the connected socket to its parent, like `nc -F`.
FD_PASS_SCRIPT = (
    "import socket, sys; s = socket.create_connection((sys.argv[1], int(sys.argv[2])));"
    "socket.send_fds(socket.socket(fileno=1), [b' '], [s.fileno()])"
)


def make_key(path: Path, passphrase: str = "", kind: str = "ed25519") -> str:
    """Make a key pair, by default without a passphrase; return the public key as `type base64`."""
    command = [program("ssh-keygen"), "-q", "-a", "1", "-t", kind, "-N", passphrase]
    command += ["-C", path.name, "-f", str(path)]
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL)
    return " ".join(path.with_name(path.name + ".pub").read_text().split()[:2])


def known_hosts_line(address: str, public_key: str) -> str:
    return f"[{address}]:{SSH_PORT} {public_key}\n"


class SshDirectory:
    """A new ~/.ssh with a key."""

    def __init__(self, home: Path) -> None:
        self._directory = home / ".ssh"
        self._directory.mkdir(parents=True, mode=0o700)
        self.public_key = make_key(self._directory / KEY)

    def write(self, pattern: str, host_keys: Mapping[str, str]) -> None:
        """Write the SSH config for the hosts that match ``pattern``, and write known_hosts."""
        config = self._directory / "config"
        known_hosts = self._directory / "known_hosts"
        config.write_text(
            f"Host {pattern}\n"
            f"    Port {SSH_PORT}\n"
            f"    User {getpass.getuser()}\n"
            f"    IdentityFile {self._directory / KEY}\n"
            f"    UserKnownHostsFile {known_hosts}\n"
        )
        config.chmod(0o600)  # ssh rejects a group-writable config
        known_hosts.write_text("".join(known_hosts_line(*item) for item in host_keys.items()))
