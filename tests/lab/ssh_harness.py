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
        return session.run(command, limit=10)


class SshHarness:
    """Numbered hosts that start on demand, and stop at the end of the `with` block."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.home = directory / "home"
        self.ssh = self.home / ".ssh"
        self._stack = ExitStack()
        self._sshds: dict[int, Sshd] = {}

    def __enter__(self) -> "SshHarness":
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
        directory = self.directory / str(number)
        directory.mkdir()
        sshd = Sshd(
            self.address(number),
            directory,
            self.directory / "bin",
            self.home,
            self.public_key,
            settings,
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

    def configure(self, overrides: str = "") -> None:
        """Write ~/.ssh/config with ``overrides`` at the top, then the aliases n1 to n10."""
        hosts = "".join(
            f"Host n{number}\n    HostName {self.address(number)}\n" for number in range(1, 11)
        )
        defaults = f"Host *\n    Port {SSH_PORT}\n    User {getpass.getuser()}\n"
        defaults += "    HashKnownHosts no\n"  # Debian's /etc/ssh/ssh_config enables hashing
        config = self.ssh / "config"
        config.write_text(f"{overrides}\n{hosts}\n{defaults}")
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

    def run(self, name: str, command: str = "echo logged in", **host_options: Any) -> CommandResult:
        return run_on(self.host(name, **host_options), command)

    def agent(self, *keys: Path, passphrase: str = "") -> "Agent":
        agent = Agent(self.directory / f"agent-{len(list(self.directory.glob('agent-*')))}")
        agent.start()
        self._stack.callback(agent.stop)
        wait_for("ssh-agent listens", agent.socket.exists, START_TIMEOUT, agent.log)
        for key in keys:
            agent.add(key, passphrase)
        return agent


class Agent(Daemon):
    def __init__(self, directory: Path) -> None:
        """Set up an ssh-agent that logs and denies every confirmation prompt (`ssh-add -c`)."""
        directory.mkdir()
        self.socket = directory / "socket"
        self.prompt_log = directory / "asked"
        denying_askpass = directory / "refuses"
        denying_askpass.write_text(f'#!/bin/sh\necho "$1" >> {self.prompt_log}\nexit 1\n')
        denying_askpass.chmod(0o700)
        askpass_env = ["env", f"SSH_ASKPASS={denying_askpass}", "SSH_ASKPASS_REQUIRE=force"]
        command = [*askpass_env, program("ssh-agent"), "-D", "-a", str(self.socket)]
        super().__init__("ssh-agent", command, directory)

    @property
    def env(self) -> dict[str, str]:
        return {"SSH_AUTH_SOCK": str(self.socket)}

    def add(self, key: Path, passphrase: str = "", needs_confirmation: bool = False) -> None:
        options = ["-c"] if needs_confirmation else []
        askpass = self.socket.parent / "askpass"
        askpass.write_text(f"#!/bin/sh\necho '{passphrase}'\n")
        askpass.chmod(0o700)
        env = {
            **os.environ,
            **self.env,
            "SSH_ASKPASS": str(askpass),
            "SSH_ASKPASS_REQUIRE": "force",
        }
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
