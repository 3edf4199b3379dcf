"""A fake shell on a host, with prepared responses."""

import time
from typing import Any

from kafka_rolling_restart.errors import SshError, no_blocker
from kafka_rolling_restart.hosts.base import HostCommand
from kafka_rolling_restart.model.broker import CommandResult
from kafka_rolling_restart.settings.secret import Secret
from tests.support.strict import StrictAttributes

C_LOCALE_PREFIX = "env LC_ALL=C "  # the prefix of sudo commands


class FakeShell(StrictAttributes):
    """A host that looks up each command or query in a dictionary of (exit code, output)."""

    has_spare = True
    is_unreachable = False
    login_refusal = None
    certificates = ()

    def __init__(
        self, responses: dict[str, tuple[int, str]] | None = None, refuses: bool = False
    ) -> None:
        service_found = (0, "/usr/sbin/service")
        self.responses = {
            "id -u\n": (0, "0"),
            "sh -c 'command -v service'": service_found,
            **(responses or {}),
        }
        self.refuses = refuses
        self.commands_run: list[str] = []
        self.open = 0  # the number of connections that are kept open
        self.sent: list[str] = []  # the stop and start commands, exactly as sent
        self.queries: list[str] = []
        self.without_login: list[str] = []
        self.secrets: dict[str, Secret | None] = {}

    def typed(self, terminal: bool = False) -> str:
        return "ssh -t n1" if terminal else "ssh n1"

    def keep_open(self, count: int) -> None:
        self.open = count

    def talk(self, command: str, script: str) -> Any:
        raise SshError("no more sessions")

    def close(self) -> None:
        pass

    def run(self, command: str, limit: float, **options: Any) -> CommandResult:
        if self.refuses:
            raise SshError("ssh n1: Connection refused", code="ssh-unreachable")
        if blocker := options.get("find_blocker", no_blocker)():
            raise SshError(blocker)
        if not options.get("may_log_in", True):
            self.without_login.append(options["shown"])
        if options.get("is_query"):
            self.queries.append(options.get("script") or command)
        else:
            self.sent.append(command)
        command = (
            options.get("script") or options.get("shown") or command.removeprefix(C_LOCALE_PREFIX)
        )
        self.secrets[command] = options.get("secret")
        self.commands_run.append(command)
        exit_code, text, *stderr = self.responses.get(command, (1, ""))
        if exit_code == 0:
            return CommandResult(command, exit_code, text, 0.1, *stderr)
        return CommandResult(command, exit_code, answer="", seconds=0.1, stderr=text)


def finish(command: HostCommand) -> None:
    """Wait for a command to exit."""
    while not command.ended:
        time.sleep(0.001)
    command.result()
