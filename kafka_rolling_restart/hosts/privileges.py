"""Check that the commands of a node may run on its host, and put them under sudo if needed."""

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.facts import QUERY_TIMEOUT_S, Queries, parse
from kafka_rolling_restart.hosts.sudo import (
    ROOT,
    SUDO,
    SUDO_WITH_PASSWORD,
    Account,
    SudoShell,
    asks_for_password,
    without_noise,
)
from kafka_rolling_restart.hosts.unit import CONTAINERS, DAEMONS, RUNNERS, parse_unit, unit_and_verb
from kafka_rolling_restart.model.broker import CommandResult
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.settings.secret import Secret

if TYPE_CHECKING:
    from kafka_rolling_restart.hosts.ssh.client import SshHost

STOPS = ("stop", "kill")  # verbs that stop a running unit
# verbs that start a stopped unit
STARTS = ("start", "restart", "reload-or-restart")
NOT_STARTED = ("masked", "bad-setting", "error")
SUDO_PASSWORD_TIMEOUT_S = 20.0  # sudo takes several seconds to reject a wrong password
SHELL_SYNTAX = re.compile(r"[|&;<>()$`\\\"'*?\[\]#~=%!{}\n]")
# the = in kafka=4.1.1 needs no shell: sudoers may allow apt-get alone
PLAIN_EQUALS = re.compile(r"(?<=\S\s)(\s*[^\s=]+)=")

# Kafka's own script, unless it is told which node to stop (Kafka 3.7 and newer)
STOPS_ALL = re.compile(r"kafka-server-stop(?!.*--(?:node-id|process-role))")
STARTS_AS_ROOT = re.compile(
    r"(?!.*\b(?:su|sudo|runuser|setpriv|chuid|uid)\b).*kafka-server-start", re.DOTALL
)


class Privileges:
    """Which of a node's commands the SSH user may run, and how. `find_problems` finds that out;
    until then, sudo is assumed to need no password. ``while_stopped`` are commands by their
    options."""

    def __init__(
        self,
        shell: "SshHost",
        queries: Queries,
        stop_command: str,
        start_command: str,
        while_stopped: Mapping[str, str],
        password: Secret | None,
        is_controller: bool,
    ) -> None:
        self._queries = queries
        self._shell = shell
        self._stop = stop_command
        self._start = start_command
        self._while_stopped = while_stopped
        self._password = password
        self._is_controller = is_controller
        self.is_root = False
        self.login_uid = ""
        self._may_query_sudo = False  # whether sudo works, and accepts the password if we have one
        self._is_validated = False  # whether `sudo -v` succeeded without a password
        self._with_password: set[str] = set()

    def find_problems(self, units: Mapping[str, Mapping[str, str]]) -> list[Problem]:
        """Return the reasons why commands would not work. ``units`` are the properties of each
        unit. Raises `SshError` if no command works on the host."""
        # sent through stdin, which the other queries and the sudo password also need
        user = self._queries.run("sh", script="id -u\n", shown="id -u")
        if not user.answer.isdecimal():
            if user.output or user.status:
                reason = str(user).rstrip(".")
            else:
                reason = "the host does not forward stdin"
            text = (
                f"cannot run commands over SSH: {reason}. Check the user's login shell, whether "
                "the password has expired, and ForceCommand in sshd_config"
            )
            raise SshError(text, code="ssh-commands-fail")
        self.login_uid = user.answer
        self.is_root = user.answer == "0"
        return [*self._sudo_problems(), *self._ineffective(units)]

    def find_side_effects(
        self, stop_script_call: str, lookalikes: Sequence[int], dies_at_logout: bool, user_id: str
    ) -> Iterator[Problem]:
        """Yield warnings about side effects of the stop and start commands.

        ``stop_script_call`` is how the unit of the stop command calls kafka-server-stop.
        ``lookalikes`` are the pids of all nodes on the host. ``dies_at_logout`` is whether logind
        kills what the start command starts. ``user_id`` is that of the node's process, if it is
        known."""
        is_in_container = _program(self._stop) in CONTAINERS
        stops_all = STOPS_ALL.search(stop_script_call or self._stop)
        if len(lookalikes) > 1 and stops_all and not is_in_container:
            text = (
                f"`{self._stop}` may stop every Kafka process on the host, including other nodes "
                f"(pid {', '.join(map(str, lookalikes))}), because it runs kafka-server-stop.sh "
                "without --node-id"
            )
            yield Problem(text, code="stop-ends-every-node")
        if dies_at_logout and _program(self._start) not in (*RUNNERS, *DAEMONS):
            text = (
                f"`{self._start}` does not use a systemd unit, and systemd-logind kills a "
                "session's processes at logout (KillUserProcesses): the node may stop when this "
                "run logs out. Start it from a unit, or add the SSH user to KillExcludeUsers"
            )
            yield Problem(text, code="logout-ends-node")
        if user_id not in ("", "0") and STARTS_AS_ROOT.match(self._start):
            text = (
                f"`{self._start}` would start the node as root, but it currently runs as user "
                f"{user_id}, who would be unable to read the new files. Use `sudo -Hu USER bash "
                "-lc 'COMMAND'`"
            )
            yield Problem(text, code="starts-as-root")

    def find_shell_as(self, user: Account) -> tuple[SudoShell | None, str]:
        """Return the shell that sudo allows as ``user``, or else why there is none and what would
        allow it. This only lists privileges: sudo reports a forbidden attempt to the host's
        administrators. Call `find_problems` first. Never raises."""
        if not self._may_query_sudo:
            return None, "sudo does not work for the SSH user"
        shell = SudoShell(user)
        advice = (
            f"To allow the check, put `NAME ALL=({user}) NOPASSWD: /bin/sh` last in sudoers, where "
            "NAME is the SSH user"
        )
        try:
            allowed = self._query_sudo("-l", *shell.arguments, password=self._password)
            if allowed.status != 0:
                return None, f"the SSH user may not act as the node's user, {user}. {advice}"
            needs_password = self._needs_password(allowed, user)
        except SshError as error:
            return None, f"sudo did not list the privileges of the SSH user: {error}"
        if needs_password is None:
            return None, f"`sudo -ll` does not show whether `{shell}` needs a password. {advice}"
        if not needs_password:
            return shell, ""
        if self._password is None:
            return None, f"`{shell}` needs a password. {advice}, or use --ask-sudo-password"
        return SudoShell(user, self._password), ""

    def password_for(self, command: str) -> Secret | None:
        """Return the password if sudo prompts for it before this command."""
        return self._password if command in self._with_password else None

    def line_of(self, command: str) -> str:
        """Return the shell line that runs a command as root."""
        if self.is_root and self._ends_at_failure(command):
            return shlex.join(self.argv(command))
        if self.is_root and self._needs_shell(command):
            # the login shell, as root would type it
            return f'"${{SHELL:-sh}}" -c {shlex.quote(command)}'
        return self.privileged(command)

    def privileged(self, command: str) -> str:
        """Return a command with sudo before it, unless the SSH user is root."""
        if self.is_root:
            return command
        sudo = SUDO_WITH_PASSWORD if command in self._with_password else SUDO
        return shlex.join([*sudo, *self.argv(command)])

    def rehearsal(self, command: str) -> str:
        """Return a command that changes nothing, but makes sudo look up our privileges: with LDAP
        or DNS, that may take 30 s. Empty if sudo would prompt for a password."""
        if self.is_root or command in self._with_password:
            return ""
        return f"{shlex.join([*SUDO, '-l', *self.argv(command)])} > /dev/null 2>&1; "

    def argv(self, command: str) -> Sequence[str]:
        """Split a command. One with shell syntax is run by a shell, so that sudo covers it all."""
        if self._ends_at_failure(command):
            return ["sh", "-ec", command]
        return ["sh", "-c", command] if self._needs_shell(command) else command.split()

    def _runs_in_shell(self, command: str) -> bool:
        return self._ends_at_failure(command) or self._needs_shell(command)

    def _ends_at_failure(self, command: str) -> bool:
        """Return whether a command of several lines aborts at the first line that fails, as with
        --while-stopped. A start command continues, as in a shell: it may begin by removing a file
        that is not always there."""
        return "\n" in command.strip() and command in self._while_stopped.values()

    def _needs_shell(self, command: str) -> bool:
        if command in self._while_stopped.values():
            command = PLAIN_EQUALS.sub(r"\1", command)
        return SHELL_SYNTAX.search(command) is not None

    def _ineffective(self, units: Mapping[str, Mapping[str, str]]) -> Iterator[Problem]:
        """Find commands that sudo allows but that cannot work: systemd does not know or start their
        unit, or their verb does not stop or start it."""
        for command, verbs in ((self._stop, STOPS), (self._start, STARTS)):
            unit, verb = unit_and_verb(command)
            properties = units.get(unit, {})
            state = properties.get("LoadState")
            correct = f"Correct {self._option(command)}"
            if state == "not-found" and "script" not in properties:  # otherwise, `service` runs it
                listing = "systemctl list-units --all '*kafka*' 'confluent-*'"
                text = (
                    f"systemd cannot find the unit {unit} used by `{command}`. {correct}. "
                    f'To see the units: `{self._shell.typed()} "{listing}"`'
                )
                yield Problem(text, code="unit-not-found")
            elif "service" in properties and command.split()[0] == "service":
                text = f"the host has no service {unit}, so `{command}` would fail"
                yield Problem(f"{text}. {correct}", code="unit-not-found")
            elif state in NOT_STARTED and command == self._start:
                text = (
                    f"systemd would refuse to restart the unit {unit}: it is {state}. Fix the "
                    f"unit first. To see why: `{self._shell.typed()} systemctl status {unit}`"
                )
                yield Problem(text, code="unit-cannot-start")
            elif verb not in verbs and self._is_wrong_verb(verb, unit, properties):
                text = f"`{command}` cannot {verbs[0]} a node: its verb is {verb!r}"
                yield Problem(f"{text}. {correct}", code="command-cannot-work")

    def _is_wrong_verb(self, verb: str, unit: str, properties: Mapping[str, str]) -> bool:
        """Return whether a verb does the opposite, or is unknown to systemd or the init script."""
        if verb in (*STOPS, *STARTS):
            return True
        if "script" not in properties:
            return parse_unit(properties) is not None
        return ("verb", "1") in parse(
            self._queries.send(QUERY_TIMEOUT_S, "script_verb", unit, verb)
        )

    def _sudo_problems(self) -> list[Problem]:
        commands = [self._stop, self._start, *self._while_stopped.values()]
        if self.is_root:
            return [problem for command in commands if (problem := self._missing(command))]
        self._may_query_sudo = False
        # -k, because sudo would otherwise use a password that it has cached
        validated = self._query_sudo("-k", "-v")
        if validated.status == 127:
            text = "`sudo` is not installed on the host. Install it, or log in as root"
            return [Problem(text, code="command-not-found")]
        if "tty" in _reason(validated).lower():
            text = (
                f"{_reason(validated)}. Commands run over SSH without a terminal: add "
                "`Defaults:NAME !requiretty` to sudoers, where NAME is the SSH user"
            )
            return [Problem(text, code="sudo-needs-terminal")]
        if self._password is not None and (reason := self._try_password(self._password)):
            return [Problem(reason, code="sudo-password-refused")]
        self._may_query_sudo = True
        self._is_validated = validated.status == 0
        return [problem for command in commands if (problem := self._forbidden(command))]

    def _query_sudo(self, *arguments: str, password: Secret | None = None) -> CommandResult:
        """Run sudo without a command. It gives its reasons in English."""
        if password is None:
            sudo: Sequence[str] = SUDO
            limit = QUERY_TIMEOUT_S
        else:
            sudo = SUDO_WITH_PASSWORD
            limit = SUDO_PASSWORD_TIMEOUT_S
        line = shlex.join(["env", "LC_ALL=C", *sudo, *arguments])
        return self._queries.run(line, limit, secret=password)

    def _try_password(self, password: Secret) -> str:
        """Return why sudo does not accept the password, if so."""
        with password.trial.turn():
            if other := password.trial.refused_by:
                return f"the sudo password was not sent, as sudo already rejected it for `{other}`"
            valid = self._query_sudo("-v", password=password)
            password.trial.end(self._shell.typed(), valid.status == 0)
        if valid.status == 0:
            return ""
        # there is no second attempt, because hosts count the failed ones
        return f"sudo rejected the password: {_reason(valid) or 'no reason given'}"

    def _missing(self, command: str) -> Problem | None:
        program = self.argv(command)[0]
        look = f"command -v {shlex.quote(program)}"  # csh has no such command
        if self._queries.run(shlex.join(["sh", "-c", look])).status == 0:
            return None
        text = f"`{command}` cannot run: {program!r} not found in the SSH session's PATH"
        return Problem(f"{text}. Check {self._option(command)}", code="command-not-found")

    def _forbidden(self, command: str) -> Problem | None:
        """Check, without running a command, whether sudo allows it, and record whether sudo needs a
        password for it. Return the problem, if any.

        A password that sudo does not need must not be sent: the command would read it as the first
        line of its input. So it is a problem if that is not clear."""
        password = self._password
        self._with_password.discard(command)
        sudo_command = shlex.join(self.argv(command)) if self._runs_in_shell(command) else command
        shown = f"`{'sudo -n' if password is None else 'sudo'} {sudo_command}`"
        allowed = self._query_sudo("-l", *self.argv(command), password=password)
        if allowed.status != 0:
            reason = _reason(allowed) or "it is not allowed in sudoers, or misspelled"
            text = f"the SSH user is not allowed to run {shown}: {reason}"
            if "command not found" in allowed.stderr:
                return Problem(f"{text}. Check {self._option(command)}", code="command-not-found")
            return Problem(f"{text}. {self._fix(command)}", code="command-not-allowed")
        needs_password = self._needs_password(allowed, ROOT)
        if needs_password is None:
            text = (
                f"{shown}: cannot tell from `sudo -ll` whether a password is required. Put a "
                f"plain entry for this command last in sudoers. {self._fix(command)}"
            )
            return Problem(text, code="sudo-listing-unclear")
        if needs_password and password is None:
            text = f"{shown} is allowed, but sudo would ask for a password. {self._fix(command)}"
            return Problem(text, code="sudo-asks-password")
        if needs_password:
            self._with_password.add(command)
        return None

    def _needs_password(self, allowed: CommandResult, user: Account) -> bool | None:
        """Return whether sudo prompts before it runs a command as ``user``; None if that is not
        clear. ``allowed`` is the response to `sudo -l` for that command."""
        listing = self._query_sudo("-ll", password=self._password)
        if listing.status != 0:
            return None
        lines = allowed.answer.splitlines()
        resolved = lines[-1].strip() if lines else ""  # the command, with its full path
        version = self._queries.run("sudo -V").answer
        return asks_for_password(f"{version}\n{listing.answer}", resolved, self._is_validated, user)

    def _fix(self, command: str) -> str:
        how = "" if self._password else " with NOPASSWD, or use --ask-sudo-password"
        allow = "Allow it"
        if self._runs_in_shell(command):
            allow = (
                "The command uses shell syntax, so sudo has to run `sh`. Put the command into a "
                f"script on the host, pass its path to {self._option(command)}, and allow that"
            )
        return (
            f"{allow} in sudoers{how}. To compare {self._option(command)} with what is allowed: "
            f"`{self._shell.typed(terminal=True)} sudo -ll`"
        )

    def _option(self, command: str) -> str:
        """Return the option that sets a command of this node."""
        for option, other in self._while_stopped.items():
            if command == other:
                return option
        verb = "stop" if command == self._stop else "start"
        if self._is_controller:
            return f"--controller-{verb}-command"
        return f"--{verb}-command"


def _program(command: str) -> str:
    """Return the name of the program that a command runs, without its directory."""
    return command.split()[0].rpartition("/")[2]


def _reason(result: CommandResult) -> str:
    """Return why sudo refused, if it printed that."""
    complaint = without_noise(result.stderr)
    return replace(result, answer="", stderr=complaint).said.rstrip(".")
