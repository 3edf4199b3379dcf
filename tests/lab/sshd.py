"""The OpenSSH server of one host."""

import getpass
import os
import signal
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from kafka_rolling_restart.registry.base import joined

from .daemon import Daemon, wait_for
from .prerequisites import SYSTEM_PATH, program
from .ssh_files import SSH_PORT, make_key

PRIVILEGE_SEPARATION_DIRECTORY = Path("/run/sshd")
SHADOW = Path("/etc/shadow")


class Sshd(Daemon):
    """An sshd on a high port that runs as the current user, with the stand-ins first in PATH."""

    def __init__(
        self,
        address: str,
        directory: Path,
        scripts: Path,
        home: Path,
        user_key: str,
        others: Mapping[str, str] | None = None,
    ) -> None:
        self.address = address
        self.authorized_keys = directory / "authorized_keys"
        key = directory / "ssh_host_ed25519_key"
        self.host_key = make_key(key)
        self.authorized_keys.write_text(user_key + "\n")
        self.trusted_cas = directory / "trusted_cas"  # for user certificates
        self.trusted_cas.touch()
        config = directory / "sshd_config"
        environment = {
            "LAB_HOST": directory,
            "LAB_BIN": scripts,
            "HOME": home,
            "PATH": f"{scripts}:{SYSTEM_PATH}",
        }
        settings = {
            "ListenAddress": joined((address, SSH_PORT)),
            "HostKey": key,
            "AuthorizedKeysFile": self.authorized_keys,
            "TrustedUserCAKeys": self.trusted_cas,
            "PidFile": "none",
            "StrictModes": "no",
            "UsePAM": "yes" if _is_locked(getpass.getuser()) else "no",
            "PasswordAuthentication": "no",
            "KbdInteractiveAuthentication": "no",
            "PermitRootLogin": "prohibit-password",
            "UseDNS": "no",
            "PrintMotd": "no",
            "Subsystem": "sftp internal-sftp",
            "SetEnv": " ".join(f"{name}={value}" for name, value in environment.items()),
            **(others or {}),
        }
        config.write_text("".join(f"{name} {value}\n" for name, value in settings.items()))
        super().__init__("sshd", [program("sshd"), "-D", "-e", "-f", str(config)], directory)

    def start(self) -> None:
        """Start sshd if needed. As root, first create its privilege separation directory."""
        if self.is_up():
            return
        if os.geteuid() == 0:
            PRIVILEGE_SEPARATION_DIRECTORY.mkdir(mode=0o755, exist_ok=True)
        self.log.write_text("")
        super().start()
        wait_for(
            "sshd listens",
            lambda: "Server listening" in self.log.read_text(),
            timeout=10,
            log=self.log,
        )

    @contextmanager
    def localhost(self, address: str) -> Iterator[None]:
        """Make `localhost` resolve to ``address`` for sshd and its children only, as if the host
        were a separate machine. This needs root."""
        hosts = self.authorized_keys.with_name("hosts")
        original_command = self._command
        hosts.write_text(f"{address} localhost\n")
        mount = f'mount --bind {hosts} /etc/hosts && exec "$@"'
        try:
            self._restart_with(
                [program("unshare"), "--mount", "sh", "-c", mount, "sh", *original_command]
            )
            yield
        finally:
            self._restart_with(original_command)

    def _restart_with(self, command: list[str]) -> None:
        self.stop()
        self._command = command
        self.start()

    def stop(self) -> None:
        self.drop_connections()
        super().stop()

    def drop_connections(self) -> None:
        """Drop all open sessions, as a firewall might, but keep listening."""
        self._signal_sessions(signal.SIGKILL)

    def freeze(self) -> None:
        """Suspend sshd and its sessions. The port accepts connections, but nothing responds."""
        super().freeze()
        self._signal_sessions(signal.SIGSTOP)

    def thaw(self) -> None:
        self._signal_sessions(signal.SIGCONT)
        super().thaw()

    def _signal_sessions(self, number: signal.Signals) -> None:
        pid = self.pid
        for session in _sshd_descendants(pid) if pid is not None else ():
            with suppress(ProcessLookupError):  # the session has ended since it was listed
                os.kill(session, number)


def _is_locked(user: str) -> bool:
    """Return whether the account is locked. Without PAM, sshd rejects a locked account's keys."""
    try:
        lines = SHADOW.read_text().splitlines()
    except (FileNotFoundError, PermissionError):
        return False
    return any(line.startswith(f"{user}:!") for line in lines)


def _sshd_descendants(pid: int) -> list[int]:
    descendants: list[int] = []
    for child in _children(pid):
        if _command_name(child) in ("sshd", "sshd-session", "sshd-auth"):
            descendants += [*_sshd_descendants(child), child]
    return descendants


def _children(pid: int) -> list[int]:
    try:
        return [
            int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        ]
    except (FileNotFoundError, ProcessLookupError):
        return []


def _command_name(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/comm").read_text().strip()
    except (FileNotFoundError, ProcessLookupError):
        return ""
