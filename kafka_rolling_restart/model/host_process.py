"""A node's process and its systemd unit, as the host reports them."""

from collections.abc import Hashable
from dataclasses import dataclass, field

from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.membership import Presence


@dataclass(frozen=True)
class UnitRun:
    """One run of a systemd unit: the present one, or the last one if the unit runs nothing.

    ``invocation`` is systemd's own name for the run; ``age_s`` is how long ago it began. ``end`` is
    a clause that says what ended it, empty while the run continues. ``is_restarted``: systemd
    starts the unit again by itself.
    """

    unit: str
    invocation: str
    age_s: float = field(compare=False)
    end: str = ""
    is_restarted: bool = False

    def __str__(self) -> str:
        return f"{self.unit}: {self.end}"


@dataclass(frozen=True)
class HostProcess:
    """What a host shows of its node's process, found without any metrics.

    PRESENT: there is exactly one, which is ``jvm``. ABSENT: certainly none runs. UNKNOWN: the host
    did not answer. BLIND: this host can never show it; ``description`` is the reason (several
    processes
    match, the processes of other users are hidden, the node runs in a container).

    ``restarts`` is how often systemd restarted the unit by itself, ``result`` is systemd's word for
    how its last run ended, and ``has_failed``: systemd does not restart it again. ``is_stopping``:
    the process is shutting down, None if its host does not show that. ``run`` is that of the unit.
    ``is_exited``: the process is ABSENT, but its unit is `active (exited)` (RemainAfterExit) or
    OpenRC lists it as started, so a start does nothing before a stop.
    ``machine`` is the same for two names of one machine, and differs for each container; None if it
    is not known.
    ``is_for_another_node``: it is BLIND, because the commands are for the process of another node.
    ``lookalikes`` are the pids of all processes that match; ``neighbour_ids`` are the ids of the
    nodes that the others are, as far as known, and ``is_neighbour_stopping``: one of the others is
    shutting down. ``version`` is that of its Kafka, if known, and ``libs`` the folder of its jars.
    """

    presence: Presence
    jvm: Jvm | None = None
    description: str = ""
    restarts: int | None = None
    result: str = ""
    has_failed: bool = False
    is_stopping: bool | None = None
    run: UnitRun | None = None
    is_exited: bool = False
    machine: Hashable | None = None
    is_for_another_node: bool = False
    lookalikes: tuple[int, ...] = ()
    neighbour_ids: frozenset[int | None] = frozenset()
    is_neighbour_stopping: bool = False
    version: str = ""
    libs: str = ""
