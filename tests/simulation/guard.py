"""A model of `guard.sh` that runs on the simulated clock."""

from typing import TYPE_CHECKING, Any

from tests.support.strict import StrictAttributes

if TYPE_CHECKING:
    from tests.simulation.machine import Machine
    from tests.simulation.servers import Server, SimulatedJvm

SILENT_S, LOOK_S = 120.0, 3.0  # as in guard.sh
STARTS, ENOUGH_LOOKS, ALSO_OTHERS, QUIET, LONGEST = 36, 40, 110, 40, 1200


class GuardScript(StrictAttributes):
    """The script, and the connection that controls it, like `RemoteProgram`."""

    def __init__(
        self, clock: Any, machine: "Machine", server: "Server", session: Any, script: str
    ) -> None:
        self._clock, self._machine, self._server, self._session = clock, machine, server, session
        self._start_all = script.partition("start_all() {")[2].partition("\n}")[0]
        session.guard = self
        machine.guards[server].append(self)
        self._printed = ["resting"]
        self._watched: SimulatedJvm | None = None
        self.was_watching = False
        self._patience = self._task_limit = 0.0
        self._heard = 0  # the number of lines received
        self.is_acting = self.has_ended = False
        self._looks = self._lives = self._starts = 0
        self._next = self._first = 5
        self.line = ""
        self._nodes = 0  # how many nodes ran on the machine when the guard was armed

    # The tool's side of the connection

    def say(self, line: str) -> None:
        if self._session.is_broken or self.is_acting or self.has_ended:
            return
        self._heard += 1
        word, *values = line.split()
        if word == "rest" or (word == "task" and line != self.line):
            self._printed.append("resting")
        self.line = line
        if word == "rest":
            self._watched = None
            return
        if self._watched is None:
            self._end_others()
            self._watched, self.was_watching = self._server.jvm, True
            self._nodes = self._count_nodes()
        self._patience = float(values[1]) / LOOK_S
        self._task_limit = float(values[-1])
        heard = self._heard
        self._clock.call_later(SILENT_S, lambda: self._notice_silence(heard))

    def prints(self, answer: str, limit: float) -> bool:
        if self._session.is_broken or answer not in self._printed:
            self._clock.sleep(0.0 if self._session.is_broken else limit)
        is_heard = not self._session.is_broken and answer in self._printed
        self._printed = []
        return is_heard

    def close(self) -> None:
        self._session.close()

    # The script's behaviour

    def _end_others(self) -> None:
        for other in self._machine.guards[self._server]:
            other.has_ended = other.has_ended or other is not self

    def _notice_silence(self, heard: int) -> None:
        if self._heard == heard and self._watched is not None:
            self._act()

    def lose(self) -> None:
        """Handle EOF on stdin, which means that the connection is gone."""
        if self._watched is not None:
            self._act()
        else:
            self.has_ended = True

    def _act(self) -> None:
        if not (self.is_acting or self.has_ended):
            self.is_acting = True
            self._printed.append("acting")
            if self.line.startswith("task"):
                self._next = QUIET
            self._first = self._next
            self._clock.call_later(LOOK_S, self._look)

    def _count_nodes(self) -> int:
        return sum(one.alive and one.behaviour.is_process_visible for one in self._machine.servers)

    def _is_stopping(self, server: "Server") -> bool:
        return server.alive and server.jvm.is_stop_requested and server.behaviour.names_threads

    def _start_others(self) -> None:
        for other in self._machine.servers:
            if other is not self._server and f" kafka{other.id} " in self._start_all:
                self._machine.take_start(other, self._machine.next_start(other))

    def _look(self) -> None:
        if self.has_ended:
            return
        self._looks += 1
        server = self._server
        is_seen = server.behaviour.is_process_visible and server.alive
        missing = self._nodes - self._count_nodes() - (not is_seen)
        is_quiet = not any(self._is_stopping(node) for node in self._machine.servers)
        may_act = self._looks < LONGEST and self._machine.runs(server, "stop", "start")
        is_left_to_task = self.line.startswith("task") and self._looks < self._task_limit / LOOK_S
        if is_left_to_task and self._machine.runs(server, "task"):
            self._next = self._first = self._looks + QUIET
            self._clock.call_later(LOOK_S, self._look)
            return
        if missing > 0 and self._looks >= self._first and self._looks % 5 == 0 and is_quiet:
            self._start_others()
        if is_seen and server.jvm is self._watched:
            is_stopping = server.jvm.is_stop_requested and server.behaviour.names_threads
            self._patience -= not (is_stopping or may_act)
            self.has_ended = self._patience <= 0
        elif is_seen:
            if is_quiet and not may_act:
                self._lives += 1
                self.has_ended = self._lives >= (ENOUGH_LOOKS if self._nodes <= 1 else ALSO_OTHERS)
        elif self._looks >= self._next:
            self._starts += 1
            self._lives = 0
            self.has_ended = self._starts > STARTS
            self._next = self._looks + 5 * (self._starts + 1)
            if not self.has_ended:
                self._machine.take_start(server, self._machine.next_start(server))
        self._clock.call_later(LOOK_S, self._look)
