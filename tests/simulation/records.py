"""The true state at each command and at the end of the run, for checking the invariants."""

from dataclasses import dataclass

from kafka_rolling_restart.model.progress import Progress
from tests.simulation.servers import Server, SimulatedJvm


@dataclass(frozen=True)
class SentCommand:
    server: Server
    at: float
    jvm: SimulatedJvm | None  # the process that was alive
    # The start and end times of the health checks so far.
    checks: tuple[tuple[float, float], ...] = ()
    read_at: float = 0.0  # when the tool last read this broker
    signalled: bool = False
    lock_confirmed_at: float = 0.0  # when the lock was last confirmed to be ours
    # The lock was lost at some point between these two times. None means that it never was.
    lock_lost_between: tuple[float, float] | None = None
    report_on_disk: Progress | None = None  # the content of the report file
    runs_until: float = 0.0
    is_visible_on_host: bool = True  # the host can report whether the command is still running
    may_kill_until: float = 0.0  # until then, the command may still kill a process as its last step
    # Each broker has given the health checks at least this many fresh (uncached) responses since
    # the previous batch was stopped.
    fresh_responses: int = 0
    is_voter: bool = False
    process_searched_at: float = 0.0  # when the host was last searched for the broker's process
    batch: int = 0  # the sequence number of the broker's batch
    marker: str | None = ""  # the recovery marker, or None if it could not be written
    # The start and end times of the last ping of the brokers' listeners.
    last_ping: tuple[float, float] = (0.0, 0.0)
    placement_read_at: float = 0.0  # when the partition placement was last requested
    state_durations_s: tuple[float, ...] = ()  # how long the last reports of the cluster state took
    last_gate_check_at: float = 0.0  # when the last cluster check before a stop began


@dataclass(frozen=True)
class NodeAtExit:
    """A node's history up to the tool's exit. Its `Server` keeps changing after that."""

    jvms: tuple[SimulatedJvm, ...]  # copies, so they cannot be compared with a server's own
    last_disrupted_at: float

    @property
    def jvm(self) -> SimulatedJvm:
        return self.jvms[-1]

    @property
    def has_new_jvm(self) -> bool:
        return len(self.jvms) > 1


@dataclass(slots=True)
class RunResult:
    """How a run ended, and the true state at that time and a while later."""

    exit_code: int | None  # None if the tool was killed
    at: float
    up_at_exit: frozenset[int]  # brokers whose JVM is alive and registered
    registered: frozenset[int]  # brokers that are registered, even if their JVM has exited
    is_registry_down: bool  # the tool could not use the registry
    nodes: dict[Server, NodeAtExit]
    tasks_done: frozenset[tuple[str, int]]  # a command on a host may still finish after the exit
    # Brokers that were up after the simulation had continued for a while.
    eventually_up: frozenset[int] = frozenset()
    internal_error: str = ""
    # Nodes that are still serving during a controlled shutdown.
    stopping: frozenset[int] = frozenset()
    guarded: frozenset[int] = frozenset()  # nodes whose guard is still armed
