"""A model of `guard.sh` that runs on the simulated clock, and uses the script's names."""

from typing import TYPE_CHECKING, Any

from tests.support.strict import StrictAttributes

if TYPE_CHECKING:
    from tests.simulation.machine import Machine
    from tests.simulation.servers import Server, SimulatedJvm

# guard.sh explains these constants.
SILENT_S = 120.0
POLL_S = 3.0
CHECKS_AFTER_SILENCE = 5
CHECKS_AFTER_TASK = 40
MAX_COMMAND_CHECKS = 1200
HIDDEN_STOP_CHECKS = 3600
CHECKS_UNTIL_STABLE = 40
CHECKS_UNTIL_STABLE_ON_SHARED_HOST = 110
BACKOFF_CHECKS = 5
START_OTHERS_EVERY = 5
MAX_STARTS = 36


class GuardScript(StrictAttributes):
    """The script, and the connection that controls it, like `RemoteProgram`."""

    def __init__(
        self, clock: Any, machine: "Machine", server: "Server", session: Any, script: str
    ) -> None:
        self._clock = clock
        self._machine = machine
        self._server = server
        self._session = session
        self._start_all = script.partition("start_all() {")[2].partition("\n}")[0]
        self._has_unit = "\nunit=''\n" not in script
        self._stops_unit = script.startswith("stops_unit=1")
        session.guard = self
        machine.guards[server].append(self)
        self._printed = ["resting"]
        self._old_jvm: SimulatedJvm | None = None
        self.was_watching = False
        self._checks_left_for_old_process = 0.0
        self._task_limit_s = 0.0
        self._lines_received = 0
        self.acting_since: float | None = None
        self.has_ended = False
        self._checks = 0  # the number of checks since the run went silent
        self._checks_up = 0  # for how many checks a new process has been running
        self._starts = 0
        self._next_start_check = CHECKS_AFTER_SILENCE
        self._earliest_check_for_others = CHECKS_AFTER_SILENCE
        self.line = ""  # the last instruction
        self._initial_node_count = 0  # how many nodes ran on the machine when the guard was armed

    @property
    def is_armed(self) -> bool:
        return self._old_jvm is not None and not self.has_ended

    @property
    def is_acting(self) -> bool:
        return self.acting_since is not None

    # The tool's side of the connection

    def say(self, line: str) -> None:
        if self._session.is_broken or self.is_acting or self.has_ended:
            return
        self._lines_received += 1
        mode, *arguments = line.split()
        if mode == "rest" or (mode == "task" and line != self.line):
            self._printed.append("resting")
        self.line = line
        if mode == "rest":
            self._old_jvm = None
            return
        if self._old_jvm is None:
            self._kill_older_guards()
            self._old_jvm = self._server.jvm
            self.was_watching = True
            self._initial_node_count = self._count_nodes()
        stop_delay_s = float(arguments[1])
        self._checks_left_for_old_process = stop_delay_s / POLL_S
        self._task_limit_s = float(arguments[-1])
        lines_received = self._lines_received
        self._clock.call_later(SILENT_S, lambda: self._act_if_silent(lines_received))

    def prints(self, answer: str, limit: float) -> bool:
        if self._session.is_broken or answer not in self._printed:
            self._clock.sleep(0.0 if self._session.is_broken else limit)
        was_received = not self._session.is_broken and answer in self._printed
        self._printed = []
        return was_received

    def close(self) -> None:
        self._session.close()

    # First phase: follow the run until it goes silent

    def _kill_older_guards(self) -> None:
        for other in self._machine.guards[self._server]:
            if other is not self:
                other.has_ended = True

    def _act_if_silent(self, lines_received: int) -> None:
        if self._lines_received == lines_received and self._old_jvm is not None:
            self._bring_node_back()

    def lose(self) -> None:
        """Handle EOF on stdin, which means that the connection is gone."""
        if self._old_jvm is not None:
            self._bring_node_back()
        else:
            self.has_ended = True

    # Second phase: start the node, and stay until it keeps running

    def _bring_node_back(self) -> None:
        if self.is_acting or self.has_ended:
            return
        self.acting_since = self._clock.time
        self._printed.append("acting")
        if self._machine.hides_processes_from_guard and not self._stops_unit:
            self._checks_left_for_old_process = HIDDEN_STOP_CHECKS
        if self.line.startswith("task"):
            self._start_nothing_before(CHECKS_AFTER_TASK)
        self._clock.call_later(POLL_S, self._check)

    def _start_nothing_before(self, check: int) -> None:
        self._next_start_check = check
        self._earliest_check_for_others = check

    def _count_nodes(self) -> int:
        if self._machine.hides_processes_from_guard:
            return 0
        return sum(
            node.alive and node.behaviour.is_process_visible for node in self._machine.servers
        )

    def _is_stopping(self, server: "Server") -> bool:
        return (
            server.alive
            and server.jvm.is_stop_requested
            and server.behaviour.is_shutdown_detectable
            and not self._machine.hides_processes_from_guard
        )

    def _is_any_node_stopping(self) -> bool:
        return any(self._is_stopping(node) for node in self._machine.servers)

    def _command_may_kill(self) -> bool:
        is_within_limit = self._checks < MAX_COMMAND_CHECKS
        return is_within_limit and self._machine.runs(self._server, "stop", "start")

    def _is_task_running(self) -> bool:
        return (
            self.line.startswith("task")
            and self._checks < self._task_limit_s / POLL_S
            and self._machine.runs(self._server, "task")
        )

    def _check(self) -> None:
        """Run one iteration of the loop in `bring_node_back`, and schedule the next."""
        if self.has_ended:
            return
        self._checks += 1
        if self._is_task_running():
            self._start_nothing_before(self._checks + CHECKS_AFTER_TASK)
        else:
            self._check_node()
        self._clock.call_later(POLL_S, self._check)

    def _check_node(self) -> None:
        sees_process = self._server.behaviour.is_process_visible and self._server.alive
        if self._machine.hides_processes_from_guard:
            if sees_process and self._stops_unit and self._server.jvm.is_stop_requested:
                return  # its unit is deactivating
            sees_process = sees_process and self._has_unit  # as the MainPID of an active unit
        self._start_missing_neighbours(sees_process)
        if sees_process and self._server.jvm is self._old_jvm:
            self._wait_for_old_process()
        elif sees_process:
            self._wait_until_stable()
        elif self._checks >= self._next_start_check:
            self._send_start()

    def _start_missing_neighbours(self, sees_own_process: bool) -> None:
        missing = self._initial_node_count - self._count_nodes()
        if not sees_own_process:
            missing -= 1
        is_due = (
            self._checks >= self._earliest_check_for_others
            and self._checks % START_OTHERS_EVERY == 0
        )
        if missing <= 0 or not is_due or self._is_any_node_stopping():
            return
        for node in self._machine.servers:
            if node is not self._server and f" kafka{node.id} " in self._start_all:
                self._start_node(node)

    def _wait_for_old_process(self) -> None:
        if not self._is_stopping(self._server) and not self._command_may_kill():
            self._checks_left_for_old_process -= 1
        self.has_ended = self._checks_left_for_old_process <= 0

    def _wait_until_stable(self) -> None:
        if self._is_any_node_stopping() or self._command_may_kill():
            return
        self._checks_up += 1
        checks_until_stable = CHECKS_UNTIL_STABLE
        if self._initial_node_count > 1:
            checks_until_stable = CHECKS_UNTIL_STABLE_ON_SHARED_HOST
        self.has_ended = self._checks_up >= checks_until_stable

    def _send_start(self) -> None:
        self._starts += 1
        self._checks_up = 0
        if self._starts > MAX_STARTS:
            self.has_ended = True
            return
        self._next_start_check = self._checks + BACKOFF_CHECKS * (self._starts + 1)
        self._start_node(self._server)

    def _start_node(self, server: "Server") -> None:
        self._machine.take_start(server, self._machine.next_start(server))
