"""A node's process and its systemd unit, as the host reports them."""

from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field

from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.membership import Presence


@dataclass(frozen=True)
class UnitRun:
    """One run of a systemd unit: the current one, or the last one if the unit runs nothing."""

    unit: str
    """The name of the unit."""
    invocation: str
    """systemd's own ID for the run."""
    age_s: float = field(compare=False)
    """How long ago the run began."""
    end: str = ""
    """A clause that says what ended the run; empty while it continues."""
    is_restarted: bool = False
    """Whether systemd will start the unit again by itself."""

    def __str__(self) -> str:
        return f"{self.unit}: {self.end}"


@dataclass(frozen=True)
class HostProcess:
    """What a host shows of its node's process, found without any metrics."""

    presence: Presence
    """PRESENT: there is exactly one process. ABSENT: there is certainly none. UNKNOWN: the host did
    not respond clearly. BLIND: this host can never show the process, for example because several
    processes match, other users' processes are hidden, or the node runs in a container."""
    jvm: Jvm | None = None
    """The process, if it is PRESENT."""
    description: str = ""
    """What was found, or the reason why the process cannot be seen."""
    restarts: int | None = None
    """How often systemd has restarted the unit by itself."""
    result: str = ""
    """systemd's term for how the unit's last run ended."""
    has_failed: bool = False
    """Whether the unit has failed, so that systemd does not restart it again."""
    is_stopping: bool | None = None
    """Whether the process is shutting down; None if the host does not show that."""
    run: UnitRun | None = None
    """The current or last run of the unit."""
    is_exited: bool = False
    """Whether the process is ABSENT, but its unit is `active (exited)` (RemainAfterExit) or OpenRC
    lists it as started. A start then does nothing until there has been a stop."""
    machine: Hashable | None = None
    """Identifies the machine: it is the same for two names of one machine, and differs for each
    container. None if it is not known."""
    is_for_another_node: bool = False
    """Whether it is BLIND because the commands target the process of another node."""
    lookalikes: tuple[int, ...] = ()
    """The pids of all processes that look like a node, including this node's own."""
    lookalike_units: Mapping[int, str] = field(default_factory=dict, compare=False)
    """The systemd service of each of those pids, or "" for a process that has none."""
    neighbour_ids: frozenset[int | None] = frozenset()
    """The node ids of the other lookalikes, as far as they are known."""
    is_neighbour_stopping: bool = False
    """Whether one of the other lookalikes is shutting down."""
    version: str = ""
    """The version of Kafka that the process runs, if it is known."""
    has_new_jars: bool = False
    """Whether its version is unknown because its jars have changed since its start."""
    libs: str = ""
    """The directory of its jars."""
    is_hidden: bool = False
    """Whether only systemd shows the process, because /proc hides it (hidepid)."""
    is_in_container: bool = False
    """Whether the process has another pid in a container."""
