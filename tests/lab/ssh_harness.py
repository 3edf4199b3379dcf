"""Real sshd processes and a home directory with keys, to test the SSH client without Kafka."""

import getpass
import os
import subprocess
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from socket import create_connection
from typing import Any

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.hosts.ssh.client import SshHost
from kafka_rolling_restart.hosts.ssh.config import SshConfig, SshOptions
from kafka_rolling_restart.hosts.ssh.connect import Access
from kafka_rolling_restart.hosts.ssh.login import Credentials
from kafka_rolling_restart.model.broker import CommandResult
from kafka_rolling_restart.settings.secret import Passwords, Secrets
from kafka_rolling_restart.text import with_code

from .daemon import Daemon, wait_for
from .prerequisites import program
from .ssh_files import KEY, SSH_PORT, known_hosts_line, make_key
from .sshd import Sshd
from .subnet import claim_subnet

PASSPHRASE = "open sesame"
START_TIMEOUT = 10.0  # s


def print_warning(text: str, *, code: str) -> None:
    print(with_code(text, code))


def run_on(host: SshHost, command: str) -> CommandResult:
    with closing(host.connect()) as session:
        return session.run(command, 10)


class SshScene:
    """Numbered hosts that start on demand, and stop at the end of the `with` block."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.home = folder / "home"
        self.ssh = self.home / ".ssh"
        self._stack = ExitStack()
        self._sshds: dict[int, Sshd] = {}

    def __enter__(self) -> "SshScene":
        self.ssh.mkdir(parents=True, mode=0o700)
        self._subnet = claim_subnet()
        self._stack.callback(self._subnet.release)
        self.public_key = make_key(self.ssh / KEY)
        return self

    def __exit__(self, *_error: object) -> None:
        self._stack.close()

    @property
    def known_hosts(self) -> Path:
        return self.ssh / "known_hosts"

    def address(self, number: int) -> str:
        return self._subnet.address(number)

    def sshd(self, number: int, **settings: str) -> Sshd:
        """Return a host's sshd. On first use, start it with ``settings`` added to sshd_config."""
        if number in self._sshds:
            return self._sshds[number]
        folder = self.folder / str(number)
        folder.mkdir()
        sshd = Sshd(
            self.address(number), folder, self.folder / "bin", self.home, self.public_key, settings
        )
        sshd.start()
        self._stack.callback(sshd.stop)
        self._sshds[number] = sshd
        return sshd

    def reset(self, *numbers: int) -> None:
        """Reset ~/.ssh to the default key and config, with only these hosts in known_hosts."""
        for file in self.ssh.iterdir():
            if not file.name.startswith(KEY):
                file.unlink()
        self.known_hosts.write_text(
            "".join(
                known_hosts_line(self.address(number), self.sshd(number).host_key)
                for number in numbers
            )
        )
        self.configure()
        for number in numbers:
            self.sshd(number).log.write_text("")

    def configure(self, first: str = "") -> None:
        """Write ~/.ssh/config with ``first`` at the top, followed by the aliases n1 to n10."""
        hosts = "".join(
            f"Host n{number}\n    HostName {self.address(number)}\n" for number in range(1, 11)
        )
        general = f"Host *\n    Port {SSH_PORT}\n    User {getpass.getuser()}\n"
        general += "    HashKnownHosts no\n"  # Debian's /etc/ssh/ssh_config enables hashing
        config = self.ssh / "config"
        config.write_text(f"{first}\n{hosts}\n{general}")
        config.chmod(0o600)

    def key(self, name: str, passphrase: str = "", kind: str = "ed25519") -> Path:
        path = self.ssh / name
        make_key(path, passphrase, kind)
        return path

    def authorize(self, number: int, *keys: Path) -> None:
        lines = [path.with_name(path.name + ".pub").read_text() for path in keys]
        self.sshd(number).authorized_keys.write_text("".join(lines))

    def host(
        self,
        name: str,
        passwords: Passwords | None = None,
        ask: Callable[[str], str] | None = None,
        options: SshOptions | None = None,
        login_s: float | None = None,
        agent: "Agent | None" = None,
    ) -> SshHost:
        environ = {"HOME": str(self.home), "USER": getpass.getuser()}
        environ.update(agent.env if agent else {})
        options = options or SshOptions(timeout=login_s)
        config = SshConfig(environ, options)
        target = config.host(name)
        credentials = Credentials(Secrets({}, ask), passwords or Passwords())
        credentials.open([target])
        return SshHost(target, Access(credentials, config.shell, print_warning), Clock())

    def run(self, name: str, command: str = "echo logged in", **how: Any) -> CommandResult:
        return run_on(self.host(name, **how), command)

    def agent(self, *keys: Path, passphrase: str = "") -> "Agent":
        agent = Agent(self.folder / f"agent-{len(list(self.folder.glob('agent-*')))}")
        agent.start()
        self._stack.callback(agent.stop)
        wait_for("ssh-agent listens", agent.socket.exists, START_TIMEOUT, agent.log)
        for key in keys:
            agent.add(key, passphrase)
        return agent


class Agent(Daemon):
    def __init__(self, folder: Path) -> None:
        """Set up an ssh-agent that logs and denies every confirmation prompt (`ssh-add -c`)."""
        folder.mkdir()
        self.socket, self.asked = folder / "socket", folder / "asked"
        refuses = folder / "refuses"
        refuses.write_text(f'#!/bin/sh\necho "$1" >> {self.asked}\nexit 1\n')
        refuses.chmod(0o700)
        person = ["env", f"SSH_ASKPASS={refuses}", "SSH_ASKPASS_REQUIRE=force"]
        command = [*person, program("ssh-agent"), "-D", "-a", str(self.socket)]
        super().__init__("ssh-agent", command, folder)

    @property
    def env(self) -> dict[str, str]:
        return {"SSH_AUTH_SOCK": str(self.socket)}

    def add(self, key: Path, passphrase: str = "", *options: str) -> None:
        asks = self.socket.parent / "askpass"
        asks.write_text(f"#!/bin/sh\necho '{passphrase}'\n")
        asks.chmod(0o700)
        env = {**os.environ, **self.env, "SSH_ASKPASS": str(asks), "SSH_ASKPASS_REQUIRE": "force"}
        subprocess.run(
            [program("ssh-add"), "-q", *options, str(key)],
            env=env,
            check=True,
            stdin=subprocess.DEVNULL,
        )


def listens(address: str) -> bool:
    with suppress(OSError), create_connection((address, SSH_PORT), timeout=1):
        return True
    return False
