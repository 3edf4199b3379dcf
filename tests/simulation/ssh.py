"""Simulated SSH connections. The real `SshHost` runs on top of them."""

from concurrent.futures import Future
from typing import TYPE_CHECKING, Any

from kafka_rolling_restart.errors import FindBlocker, SshError, no_blocker
from kafka_rolling_restart.hosts.ssh.client import NotEnded, SshHost
from kafka_rolling_restart.hosts.ssh.config import Target
from kafka_rolling_restart.model.broker import CommandResult
from tests.simulation.clock import FOREVER, REQUEST_TIMEOUT_S
from tests.simulation.guard import GuardScript
from tests.simulation.servers import Server
from tests.support.strict import StrictAttributes

if TYPE_CHECKING:
    from tests.simulation.machine import Machine
    from tests.simulation.world import World

LOGIN_TRIPS = 7  # the round trips to connect and authenticate
SENDING_S = 0.001  # sending a command always takes some time on a real clock


class SimulatedSshHost(StrictAttributes, SshHost):
    """The `SshHost` of a simulated node."""

    def __init__(self, world: "World", machine: "Machine", server: Server) -> None:
        name = f"n{server.id}"
        no_access: Any = None
        super().__init__(Target(name, address=name, port=22, user="root"), no_access, world.clock)
        self._clock = world.clock
        self._machine = machine
        self._server = server

    def _log_in(self, compresses: bool) -> Any:
        if self._machine.is_down:
            self._clock.sleep(REQUEST_TIMEOUT_S if self._machine.is_slow else 0.0)
            if self._machine.is_down:
                cause = TimeoutError() if self._machine.is_slow else ConnectionRefusedError()
                raise SshError("Connection refused", code="ssh-unreachable") from cause
        self._clock.sleep(self._machine.login_s + LOGIN_TRIPS * self._machine.round_trip_s)
        return Session(self._clock, self._machine, self._server)

    def talk(self, _command: str, script: str) -> Any:
        session = self.connect_unless_refused()
        return GuardScript(self._clock, self._machine, self._server, session, script)


class Session(StrictAttributes):
    """An open connection, which may break."""

    def __init__(self, clock: Any, machine: "Machine", server: Server) -> None:
        self._clock = clock
        self._machine = machine
        self._server = server
        self.is_broken = False
        # Completes when the command exits or the connection breaks.
        self._completion: Future[None] | None = None
        self.guard: GuardScript | None = None
        machine.sessions.append(self)

    def disconnect(self) -> None:
        if not self.is_broken:
            self.is_broken = True
            self._machine.sessions.remove(self)
            self._wake_waiter()
            if self.guard is not None:
                self.guard.lose()

    close = disconnect

    def _wake_waiter(self) -> None:
        if self._completion is not None and not self._completion.done():
            self._completion.set_result(None)

    def _add_latency(self) -> None:
        if self._machine.round_trip_s:
            self._clock.sleep(self._machine.request_latency_s)

    def run(
        self,
        command: str,
        limit: float,
        secret: object = None,
        *,
        script: str = "",
        shown: str = "",
        find_blocker: FindBlocker = no_blocker,
    ) -> CommandResult:
        name = shown or command
        if self.is_broken:
            raise SshError(f"`{name}` was not sent: it broke", code="ssh-unreachable")
        if "-restart-stop-" in command and self._machine.refused_stops:
            self._machine.refused_stops -= 1
            self.disconnect()
            raise SshError(f"`{name}` was not sent: it broke", code="ssh-unreachable")
        if blocker := find_blocker():
            raise SshError(f"`{name}` was not sent: {blocker}", code="stop-not-sent")
        began = self._clock.now()
        self._add_latency()
        program = self._machine.run(self._server, command, script)
        if program.name != command:  # a stop, start or task, rather than a query
            self._clock.sleep(SENDING_S)
        self._completion = Future()
        seconds = program.seconds if program.behaviour.result_arrives else FOREVER
        if program.behaviour.connection_breaks:
            self._clock.call_later(1.0, self.disconnect)
        seconds += self._machine.round_trip_s / 2
        if seconds <= limit:
            self._clock.call_later(seconds, self._wake_waiter)
        if seconds:
            self._clock.wait([self._completion], limit)
        if self.is_broken:
            raise SshError("the connection broke", sent=True, code="command-end-not-seen")
        if seconds > limit:
            text = f"`{name}` did not finish within {limit:.0f} s"
            raise NotEnded(text, sent=True, code="command-end-not-seen")
        duration_s = self._clock.now() - began
        stderr = program.behaviour.stderr
        return CommandResult(name, program.status, program.answer, duration_s, stderr)
