"""Short-lived SSH user certificates, as Vault, Teleport or Cloudflare Access issue them."""

import getpass
import shlex
import subprocess
from collections.abc import Iterable
from pathlib import Path

from .prerequisites import program
from .ssh_files import make_key
from .sshd import Sshd


class UserCertificate:
    """The certificate of a key. From now on, these servers accept nothing else."""

    def __init__(self, key: Path, servers: Iterable[Sshd]) -> None:
        self._key = key
        self._ca = key.with_name("user_ca")
        self.file = Path(f"{key}-cert.pub")
        public_key = make_key(self._ca)
        for sshd in servers:
            sshd.trusted_cas.write_text(f"{public_key}\n")
            sshd.authorized_keys.write_text("")

    def sign_command(self, validity: str) -> str:
        options = ["-q", "-s", str(self._ca), "-I", "me", "-n", getpass.getuser(), "-V", validity]
        return shlex.join([program("ssh-keygen"), *options, f"{self._key}.pub"])

    def sign(self, validity: str) -> None:
        subprocess.run(shlex.split(self.sign_command(validity)), check=True)

    def expire(self) -> None:
        self.sign("20200101Z:202001020304Z")
