"""Client traffic as offsets show it, for --watch-clients. Times are monotonic seconds."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple


class PartitionId(NamedTuple):
    topic: str
    number: int


class Leader(NamedTuple):
    current: int | None  # None while the partition is offline
    preferred: int


# The leaders of each topic's partitions, by partition number.
Leaders = Mapping[str, Sequence[Leader]]


class LogEnd(NamedTuple):
    leader: int  # the broker that reported the offset, as the partition's leader
    offset: int  # the high watermark


@dataclass(frozen=True)
class Offsets:
    """One read of the watched offsets. What could not be read is left out."""

    at: float
    ends: Mapping[PartitionId, LogEnd]
    committed: Mapping[str, Mapping[PartitionId, int]]  # by consumer group


@dataclass(frozen=True)
class Takeover:
    """A restarted broker has become the leader of a partition that was being written to, and no
    client has written to that topic on this broker since."""

    at: float  # when it was first seen to lead
    intervals: int  # how many intervals between two reads it has led since


@dataclass(frozen=True)
class PartitionTraffic:
    id: PartitionId
    leader: int
    read_at: float  # when its offset was last read
    written_at: float  # when it was last seen to grow
    usual_rate: float = 0.0  # records per second before the last stop; 0 unless it was steady
    recent_rate: float = 0.0  # records per second over the last reads
    takeover: Takeover | None = None


@dataclass(frozen=True)
class TopicTraffic:
    name: str
    partitions: Sequence[PartitionTraffic]  # those that are watched
    is_complete: bool  # all of its partitions are watched
    is_steady: bool  # before the last stop, it was written to in every interval
    written_at: float  # when it was last seen to grow
    quiet_intervals: int  # how many intervals without a write were seen since


@dataclass(frozen=True)
class Consumption:
    """A group's progress on one partition that it was consuming before the last stop."""

    partition: PartitionTraffic
    read_at: float  # when its committed offset was last read
    active_at: float  # when that offset last moved, or was at the end of the partition


@dataclass(frozen=True)
class GroupTraffic:
    """A consumer group that committed steadily before the last stop."""

    name: str
    usual_silence_s: float  # the longest time that it was seen not to commit
    partitions: Sequence[Consumption]


@dataclass(frozen=True)
class Comeback:
    """The moments at which a restarted broker may have broken something."""

    back_at: float  # when it was first seen to be back
    takeovers: tuple[float, ...] = ()  # each time that it was seen to lead more partitions


@dataclass(frozen=True)
class Traffic:
    """Everything that the rule in ``rules/traffic.py`` judges."""

    topics: Sequence[TopicTraffic] = ()
    groups: Sequence[GroupTraffic] = ()
    restarted: Mapping[int, Comeback] = field(default_factory=dict)  # the last one last


class Symptom(Enum):
    NO_WRITES_ON_BROKER = "no writes on broker"
    MOST_WRITES_STOPPED = "most writes stopped"
    GROUP_STOPPED = "group stopped"
    TOPIC_QUIET = "topic quiet"


@dataclass(frozen=True)
class Stall:
    """Traffic that was steady, and has stopped."""

    symptom: Symptom
    names: tuple[str, ...]  # of the topics or the groups
    since: float
    broker_id: int | None = None  # the restarted broker it points at; None if it points at none


class ClientTraffic(Enum):
    """What became of the clients of a restarted broker. Reports show these values."""

    RESUMED = "resumed"
    STALLED = "stalled"
    NOT_SEEN = "not seen"  # it has led no partition that was steadily written to
