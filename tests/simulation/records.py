"""The true state at each command and at the end of the run, for checking the tool's promises."""

from dataclasses import dataclass

from kafka_rolling_restart.model.progress import Progress
from tests.simulation.servers import Server, SimulatedJvm


@dataclass(frozen=True)
class Sent:
    server: Server
    at: float
    life: SimulatedJvm | None  # the process that was alive
    # The start and end times of the health checks so far.
    checks: tuple[tuple[float, float], ...] = ()
    read_at: float = 0.0  # when the tool last read this broker
    signalled: bool = False
    held_at: float = 0.0  # when the lock was last confirmed to be ours
    gap: tuple[float, float] | None = None  # the lock was lost between these times, if at all
    on_disk: Progress | None = None  # the content of the report file
    runs_until: float = 0.0
    told: bool = True  # the host can report whether the command is still running
    acts_until: float = 0.0  # until then, the command may still kill a process as its last step
    # The fewest fresh responses that the health checks got from any broker since the last stop.
    news: int = 0
    is_voter: bool = False
    found_at: float = 0.0  # when the host was last searched for the broker's process
    batch: int = 0  # the sequence number of the broker's batch
    note: str | None = ""  # the recovery marker, or None if it could not be written
    # The start and end times of the last ping of the brokers' listeners.
    heard: tuple[float, float] = (0.0, 0.0)
    placed_at: float = 0.0  # when the partition placement was last requested
    looked_at: float = 0.0  # when the last cluster check before a stop began


@dataclass(slots=True)
class End:
    """How a run ended, and the true state at that time and a while later.

    ``status`` is the exit code, or None if the tool was killed.
    """

    status: int | None
    at: float
    up: frozenset[int]  # brokers whose JVM is alive and registered
    registered: frozenset[int]  # brokers that are registered, even if their JVM has exited
    registry_away: bool  # the tool could not use the registry
    # Brokers that were up after the simulation had continued for a while.
    settled: frozenset[int] = frozenset()
    defect: str = ""
    # Nodes that are still serving during a controlled shutdown.
    stopping: frozenset[int] = frozenset()
