"""Send the commands that change a host: stop, start, --while-stopped and --reboot."""

import secrets
import shlex
import threading
from collections.abc import Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import FindBlocker, SshError, no_blocker
from kafka_rolling_restart.hosts.base import HostCommand
from kafka_rolling_restart.hosts.facts import (
    QUERY_TIMEOUT_S,
    parse,
)
from kafka_rolling_restart.hosts.guard import Guard
from kafka_rolling_restart.hosts.node import AFTER_START, BEFORE_STOP, REBOOT, HostedNode
from kafka_rolling_restart.hosts.task_result import detached, read_result, remove_result
from kafka_rolling_restart.hosts.unit import (
    unit_and_verb,
)
from kafka_rolling_restart.model.broker import CommandResult, Jvm
from kafka_rolling_restart.text import masked, quoted

CONNECTIONS = 2  # one for the stop command, one for the queries meanwhile and for the start
# A stop command relies on a check right before it. If the network, a slow login shell or sudo
# delays the command by more than this, it is not run: another broker may be down by then.
STOP_WITHIN_S = 10.0
# A stop command that is late prints its own name instead, which no real stop command prints.
IF_LATE = 'read up _ < /proc/uptime && [ "${{up%.*}}" -gt {:.0f} ] && echo {} && exit; '
HOST_IS_LOST_S = 1800.0  # we stop waiting for a command if its host is silent for this long
POLL_INTERVAL_S = 5.0  # between two checks whether a command or a reboot has finished


class Control:
    """Stops and starts one node. Methods raise `SshError` unless their docstring says otherwise."""

    def __init__(self, node: HostedNode, guard: Guard, clock: Clock) -> None:
        self._node = node
        self._queries = node.queries
        self._privileges = node.privileges
        self._guard = guard
        self._clock = clock
        self._last_start: HostCommand | None = None
        self._exited_tasks: list[str] = []  # the names of those whose results are still on the host
        self.other_start_commands: Sequence[str] = ()

    def prepare(self) -> None:
        """Open the connections for the stop and the start, and install the guard. Call this before
        a broker is down, because a login may take a minute. Concurrent calls take turns."""
        while not self._guard.install_lock.acquire(blocking=False):
            self._clock.sleep(0.1)
        try:
            self._prepare()
        finally:
            self._guard.install_lock.release()

    def _prepare(self) -> None:
        node = self._node
        jobs = {"connections": partial(node.shell.keep_open, CONNECTIONS)}
        if not node.profile.no_guard_reason:
            line_of = self._privileges.line_of
            jobs["guard"] = partial(
                self._guard.post,
                node=node.name,
                pattern=node.process_query.regex,
                start=line_of(node.start_command),
                others=[line_of(command) for command in self.other_start_commands],
                unit=node.process_query.unit,
                stop=line_of(node.stop_command),
                stops_unit=unit_and_verb(node.stop_command) == (node.process_query.unit, "stop"),
            )
        self._clock.call_in_thread(partial(self._clock.in_parallel, jobs))

    def arm_guard(self, jvm: Jvm | None, limit: float) -> str:
        """Arm the guard, which starts the node if our heartbeats stop. Return the reason why there
        is no guard, unless the preflight has already reported it."""
        pid = jvm.pid if jvm else None
        self._guard.watch(pid or 0, limit)
        return self._guard.problem

    def stop(self, limit: float, find_blocker: FindBlocker) -> HostCommand:
        """Send the stop command, which may take ``limit`` s. The broker may still be running when
        the command exits.

        It is sent over a connection that `prepare` opened, or not at all: a login takes time, and
        the last health check would be too old. ``find_blocker`` is called right before it is sent.
        """
        return self._send(
            "stop", self._node.stop_command, limit, may_log_in=False, find_blocker=find_blocker
        )

    def start(self, limit: float) -> HostCommand:
        self._last_start = self._send("start", self._node.start_command, limit)
        return self._last_start

    def start_command_may_run(self) -> bool:
        """Return whether a start command of this run may be on its way, or still running. Never
        raises."""
        if self._last_start is None:
            return False
        if not self._last_start.ended:
            return True
        try:
            self._last_start.result()
            return False
        except SshError as error:  # we did not see it exit
            if not error.sent:
                return False
        try:
            return self._last_start.still_runs()
        except SshError:
            return True

    def run_while_stopped(self, option: str, limit: float) -> CommandResult:
        """Run the command of this option, which may take ``limit`` s. If the connection breaks,
        wait for the command to exit, and read its result from the host. It is never run twice.
        Raises `SshError` if its exit code is unknown."""
        if option == REBOOT:
            return self._reboot(limit)
        began = self._clock.now()
        line = self._node.while_stopped[option]
        command = self._send("task", line, limit, keeps_result=True)
        self._clock.wait([command.run])
        try:
            result = command.result()
            self._exited_tasks.append(command.name)
            return result
        except SshError as error:
            if not error.sent:
                raise
            shown = masked(self._privileges.privileged(line))
            return self._recover_result(command, shown, error, began=began, until=began + limit)
        finally:
            if option in (BEFORE_STOP, AFTER_START):  # otherwise, this would delay the start
                self.remove_results()

    def remove_results(self) -> None:
        """Remove what commands have left on the host. Call this while the node is up. Never
        raises."""
        while self._exited_tasks:
            remove_result(self._queries, self._exited_tasks.pop())

    def _recover_result(
        self, command: HostCommand, shown: str, loss: SshError, began: float, until: float
    ) -> CommandResult:
        """Poll a command whose end was not seen, and return its result once it has exited. If there
        is none, raise the ``loss`` with what to do."""
        advice = "check whether the command is still running on the host"
        responded_at = self._clock.now()
        while self._clock.now() < min(until, responded_at + HOST_IS_LOST_S):
            with suppress(SshError):
                if not command.still_runs():
                    advice = (
                        "the command has since exited: check the host to see whether it succeeded"
                    )
                    seconds = self._clock.now() - began
                    result = read_result(self._queries, command.name, shown, seconds)
                    self._exited_tasks.append(command.name)
                    if result:
                        return result
                    break
                responded_at = self._clock.now()
            self._clock.sleep(POLL_INTERVAL_S)
        raise SshError(f"{loss}; {advice}", sent=True, code=loss.code) from loss

    def _reboot(self, limit: float) -> CommandResult:
        """Reboot the host, and wait until it is up again."""
        began = self._clock.now()
        old_boot_id = self._read_boot_id()
        line = self._node.while_stopped[REBOOT]
        command = self._send("task", line, QUERY_TIMEOUT_S)
        while True:
            self._clock.sleep(POLL_INTERVAL_S)
            seconds = self._clock.now() - began
            failure = f"the host has not rebooted {seconds:.0f} s after `{line}`"
            try:
                if self._read_boot_id() != old_boot_id:
                    self.prepare()
                    return CommandResult(line, 0, f"the host rebooted in {seconds:.0f} s", seconds)
            except SshError as error:  # the host is probably still rebooting
                failure = f"cannot check the host {seconds:.0f} s after `{line}`: {error}"
            try:
                if command.ended and (refused := command.result()).status:
                    return refused
            except SshError as error:
                if not error.sent:
                    raise
            if seconds > limit:
                raise SshError(failure, sent=True, code="task-failed")

    def _read_boot_id(self) -> str:
        output = self._queries.send(QUERY_TIMEOUT_S, "process", 1)
        if boot_id := dict(parse(output)).get("boot", ""):
            return boot_id
        raise SshError("cannot read the host's boot ID", code="process-check-failed")

    def _send(
        self,
        verb: str,
        command: str,
        limit: float,
        may_log_in: bool = True,
        find_blocker: FindBlocker = no_blocker,
        keeps_result: bool = False,
    ) -> HostCommand:
        """Send a command in the background. ``verb`` is `stop`, `start` or `task`. With
        ``keeps_result``, a task leaves its result on the host."""
        # `_still_runs` finds the command's process on the host by this name
        name = f"kafka-rolling-restart-{verb}-{self._node.key}-{secrets.token_hex(8)}"
        shown = self._privileges.privileged(command)
        line = self._command_line(verb, command, name, keeps_result)
        secret = self._privileges.password_for(command)
        is_sent = threading.Event()

        def last_blocker() -> str:
            blocker = find_blocker()
            if not blocker:
                is_sent.set()
            return blocker

        def still_runs() -> bool:
            # a command that waits for its login has yet to be sent, so it is treated as running
            return not is_sent.is_set() or self._still_runs(name)

        send = partial(
            self._node.shell.run,
            line,
            limit,
            secret=secret,
            shown=shown,
            may_log_in=may_log_in,
            find_blocker=last_blocker,
        )

        def run() -> CommandResult:
            result = send()
            if result.answer == name:
                text = (
                    f"`{shown}` was not run, because it reached the host more than "
                    f"{STOP_WITHIN_S:.0f} s late (slow network, login or sudo)"
                )
                raise SshError(text, code="stop-not-sent")
            return result

        if verb == "start":
            return HostCommand(self._clock.in_background(run), still_runs, name)
        try:  # without a thread of its own, a stop that hangs would hold up the start
            return HostCommand(self._clock.start_thread(run), still_runs, name)
        except RuntimeError as error:
            unsent: Future[CommandResult] = Future()
            reason = SshError(f"`{shown}` was not sent: {error}", code="no-more-threads")
            unsent.set_exception(reason)
            return HostCommand(unsent, still_runs, name)

    def _command_line(self, verb: str, command: str, name: str, keeps_result: bool) -> str:
        """Return the line that runs a command on the host, in a process with this name."""
        # the name comes first, because an old kernel shows only the beginning of a command line
        script = f": {name}; "
        if verb == "stop" and self._queries.uptime is not None:
            uptime, queried_at = self._queries.uptime
            latest_uptime = uptime + self._clock.now() - queried_at + STOP_WITHIN_S
            script += self._privileges.rehearsal(command)
            script += IF_LATE.format(latest_uptime, name)
        line = self._privileges.line_of(command)
        if verb == "task":
            script += detached(line, name if keeps_result else "")
        else:
            script += f"{line}; exit $?"
        return shlex.join(["sh", "-c", script])

    def _still_runs(self, name: str) -> bool:
        output = self._queries.send(QUERY_TIMEOUT_S, "command_runs", name)
        status = dict(parse(output)).get("found")
        if status not in ("0", "1"):
            raise SshError(
                "could not check whether the command is still running: the host's processes "
                "could not be read from /proc",
                sent=True,
                code="process-check-failed",
            )
        return status == "0"

    def stop_by_hand(self) -> str:
        """Return a command for an operator to stop the node. In it, sudo may prompt."""
        stop = self._node.stop_command
        shell = self._node.shell
        if self._privileges.password_for(stop) is None:
            return f"{shell.typed()} {quoted(self._privileges.privileged(stop))}"
        line = shlex.join(["sudo", *self._privileges.argv(stop)])
        return f"{shell.typed(terminal=True)} {quoted(line)}"

    def start_by_hand(self) -> str:
        """Return a command for an operator to start the node. In it, sudo may prompt."""
        start = self._node.start_command
        shell = self._node.shell
        if self._privileges.password_for(start) is None:
            return f"{shell.typed()} {quoted(self._privileges.privileged(start))}"
        line = shlex.join(["sudo", *self._privileges.argv(start)])
        unit, _ = unit_and_verb(start)
        if not unit:
            line += "; sleep 1"  # a daemon that has just started would exit with the terminal
        return f"{shell.typed(terminal=True)} {quoted(line)}"
