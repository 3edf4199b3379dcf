"""Client traffic as offsets show it, for --watch-clients. Times are monotonic seconds."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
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
    """A restarted broker has become the leader of a partition."""

    at: float  # when it was first seen to lead
    intervals: int  # how many intervals between two reads it has led since
    # the partition was written to until then, and the topic not through this broker since
    is_silent: bool


@dataclass(frozen=True)
class PartitionTraffic:
    id: PartitionId
    leader: int
    read_at: float  # when its offset was last read
    written_at: float  # when it was last seen to grow
    usual_rate: float = 0.0  # records per second before the last stop; 0 unless it was steady
    takeover: Takeover | None = None  # by its present leader


@dataclass(frozen=True)
class GroupTraffic:
    """A consumer group that committed steadily before the last stop."""

    name: str
    # The longest time that it was seen not to commit: on any one partition if it is regular.
    usual_silence_s: float
    own_silence_s: float  # the longest time that it was seen to commit on no partition at all
    read_at: float  # when its offsets were last read
    # For each partition that it was keeping up with: when its committed offset last moved, or was
    # at the end of the partition.
    active_at: Mapping[PartitionTraffic, float]
    is_regular: bool  # it committed frequently on each of its steady partitions


@dataclass(frozen=True)
class Traffic:
    """Everything that the rule in ``rules/traffic.py`` judges."""

    partitions: Sequence[PartitionTraffic] = ()
    groups: Sequence[GroupTraffic] = ()
    restarted: Sequence[int] = ()  # brokers, in the order of their restarts


@dataclass(frozen=True)
class Stall:
    """Traffic that was steady, and has stopped on a restarted broker."""

    broker_id: int
    topics: tuple[str, ...]  # the busiest first
    groups: tuple[str, ...] = ()
    since: float = 0.0
    holds: bool = True  # otherwise the evidence is too weak for more than a warning
    usual_rates: tuple[float, ...] = ()  # for each topic, of its slowest steady partition there

    @property
    def names(self) -> tuple[str, ...]:
        return (*self.topics, *self.groups)

    def without(self, topics: Collection[str] = (), groups: Collection[str] = ()) -> "Stall":
        rates = zip(self.topics, self.usual_rates, strict=False)  # a record may have no rates
        return replace(
            self,
            topics=tuple(name for name in self.topics if name not in topics),
            groups=tuple(name for name in self.groups if name not in groups),
            usual_rates=tuple(rate for name, rate in rates if name not in topics),
        )

    def completed_by(self, other: "Stall") -> "Stall":
        """Return this stall with the topics of another if it has none, and likewise the groups."""
        with_topics = self if self.topics else other
        return replace(
            self,
            topics=with_topics.topics,
            groups=self.groups or other.groups,
            usual_rates=with_topics.usual_rates,
        )


class ClientTraffic(Enum):
    """What became of the clients of a restarted broker. Reports show these values."""

    RESUMED = "resumed"
    STALLED = "stalled"
    NOT_SEEN = "not seen"  # it has led no partition that was steadily written to
