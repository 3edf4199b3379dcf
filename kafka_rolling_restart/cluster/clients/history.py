"""What the offsets have shown so far: the baseline from before the last stop, and what followed."""

from collections import defaultdict, deque
from collections.abc import Callable, Collection, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from kafka_rolling_restart.model.traffic import (
    Comeback,
    Consumption,
    GroupTraffic,
    LogEnd,
    Offsets,
    PartitionId,
    PartitionTraffic,
    Takeover,
    TopicTraffic,
    Traffic,
)

# Writes are steady if there were some in every interval of this period, or of the time since the
# first read if that is shorter, down to the minimum.
WRITES_BASELINE_S = 100.0
MIN_BASELINE_S = 20.0
MIN_BASELINE_INTERVALS = 3
# A group is steady if it committed at least twice in this period, with no longer silence than this.
COMMITS_BASELINE_S = 300.0
MAX_USUAL_SILENCE_S = 70.0
# Less than this share of a partition's usual rate is not treated as writes. The transaction
# coordinator still writes abort markers when the producers are locked out.
MIN_SHARE_OF_USUAL_RATE = 0.1
# Fewer records in a single interval could all be abort markers. A second interval has to follow.
MIN_CONVINCING_RECORDS = 20
RECENT_INTERVALS = 3


class Interval(NamedTuple):
    """The time between two reads, and how far an offset moved in it."""

    began: float
    ended: float
    records: int


class Intervals(deque[Interval]):
    """The intervals of the last ``period_s``, oldest first."""

    def __init__(self, period_s: float) -> None:
        super().__init__()
        self._period_s = period_s

    def add(self, interval: Interval) -> None:
        self.append(interval)
        while (
            len(self) > MIN_BASELINE_INTERVALS and interval.ended - self[1].began >= self._period_s
        ):
            self.popleft()

    @property
    def is_long_enough(self) -> bool:
        if len(self) < MIN_BASELINE_INTERVALS:
            return False
        return self[-1].ended - self[0].began >= MIN_BASELINE_S

    @property
    def is_steady(self) -> bool:
        return self.is_long_enough and all(interval.records > 0 for interval in self)


def _rate(intervals: Sequence[Interval]) -> float:
    if not intervals:
        return 0.0
    seconds = intervals[-1].ended - intervals[0].began
    return sum(interval.records for interval in intervals) / seconds


class PartitionHistory:
    def __init__(self, end: LogEnd, now: float) -> None:
        self.end = end
        self.read_at = now
        self.written_at = now
        self.usual_rate = 0.0
        self.takeover: Takeover | None = None
        self.intervals = Intervals(WRITES_BASELINE_S)
        self._is_leader_restarted = False
        self._was_written_through_leader = False  # in an earlier interval

    def add(self, end: LogEnd, now: float, is_leader_restarted: bool) -> bool:
        """Record a read. Return whether it shows that clients write through a restarted broker."""
        records = end.offset - self.end.offset
        if records < 0:  # the topic was recreated, or an unclean election truncated the log
            self.usual_rate = 0.0
        expected = self.usual_rate * (now - self.read_at)
        is_written = records > 0 and records >= MIN_SHARE_OF_USUAL_RATE * expected
        was_written = is_written or self.written_at >= self.read_at
        # With a single replica, the leader keeps its ID through its restart.
        has_new_leader = (
            end.leader != self.end.leader or is_leader_restarted != self._is_leader_restarted
        )
        self.intervals.add(Interval(self.read_at, now, max(records, 0)))
        self.end = end
        self.read_at = now
        self._is_leader_restarted = is_leader_restarted
        if is_written:
            self.written_at = now
        if has_new_leader:  # the previous leader may have taken this interval's records
            is_suspect = is_leader_restarted and (was_written or self.takeover is not None)
            self.takeover = Takeover(now, intervals=0) if is_suspect else None
            self._was_written_through_leader = False
            return False
        is_convincing = self._was_written_through_leader or records >= MIN_CONVINCING_RECORDS
        if is_written:
            self._was_written_through_leader = True
        if is_written and is_convincing:
            self.takeover = None
            return is_leader_restarted
        if self.takeover is not None:
            self.takeover = Takeover(self.takeover.at, self.takeover.intervals + 1)
        return False

    def renew_baseline(self) -> None:
        self.usual_rate = _rate(self.intervals) if self.intervals.is_steady else 0.0


class TopicHistory:
    def __init__(self, now: float) -> None:
        self.read_at = now
        self.written_at = now
        self.quiet_intervals = 0
        self.is_steady = False
        self.intervals = Intervals(WRITES_BASELINE_S)

    def add(self, partitions: Collection[PartitionHistory], now: float) -> None:
        written = [partition for partition in partitions if partition.written_at == now]
        if not written and any(partition.read_at < now for partition in partitions):
            return  # the writes may have gone to a partition that could not be read
        records = sum(
            partition.intervals[-1].records for partition in written if partition.intervals
        )
        self.intervals.add(Interval(self.read_at, now, records))
        self.read_at = now
        if written:
            self.written_at = now
            self.quiet_intervals = 0
        else:
            self.quiet_intervals += 1


class GroupHistory:
    def __init__(self) -> None:
        self.read_at: float | None = None
        self.usual_silence_s: float | None = None  # None unless it is steady
        self.consumed: set[PartitionId] = set()  # the partitions it was consuming at the baseline
        self.active_at: dict[PartitionId, float] = {}  # see `Consumption`
        self._committed: dict[PartitionId, int] = {}
        self._committed_at: dict[PartitionId, float] = {}  # when each offset last moved
        self._intervals = Intervals(COMMITS_BASELINE_S)

    def add(
        self, committed: Mapping[PartitionId, int], ends: Mapping[PartitionId, LogEnd], now: float
    ) -> bool:
        """Record a read. Return whether an offset was rewound."""
        moved = 0
        is_rewound = False
        for partition, offset in committed.items():
            before = self._committed.get(partition, offset)
            if offset != before:
                moved += abs(offset - before)
                self._committed_at[partition] = now
            if offset < before:
                is_rewound = True
            # A transactional producer's last marker is never consumed.
            is_caught_up = partition in ends and offset >= ends[partition].offset - 1
            if offset != before or is_caught_up or partition not in self.active_at:
                self.active_at[partition] = now
        if self.read_at is not None:
            self._intervals.add(Interval(self.read_at, now, moved))
        self._committed = dict(committed)
        self.consumed &= committed.keys()  # the others' offsets were deleted, or left the sample
        self.read_at = now
        return is_rewound

    def renew_baseline(self) -> None:
        self.usual_silence_s = None
        commits = [interval for interval in self._intervals if interval.records]
        if len(commits) < 2 or not self._intervals.is_long_enough:
            return
        silence_s = max(later.began - earlier.ended for earlier, later in pairwise(commits))
        last = self._intervals[-1]
        has_stopped = last.began - commits[-1].ended > silence_s + 1.0
        if silence_s > MAX_USUAL_SILENCE_S or has_stopped:
            return
        self.usual_silence_s = silence_s
        since = commits[-2].ended
        self.consumed = {item for item, at in self._committed_at.items() if at >= since}
        self.consumed &= self._committed.keys()


class TrafficHistory:
    """The histories of all watched partitions, topics and groups."""

    def __init__(self) -> None:
        self._partitions: dict[PartitionId, PartitionHistory] = {}
        self._topics: dict[str, TopicHistory] = {}
        self._groups: dict[str, GroupHistory] = defaultdict(GroupHistory)
        self._restarted: dict[int, Comeback] = {}
        # the topics that clients have written to through each restarted broker
        self.written_through: dict[int, set[str]] = defaultdict(set)

    def keep_only(self, partitions: Collection[PartitionId], groups: Collection[str]) -> None:
        """Forget what is no longer watched."""
        for partition in self._partitions.keys() - partitions:
            del self._partitions[partition]
        for topic in self._topics.keys() - {partition.topic for partition in self._partitions}:
            del self._topics[topic]
        for group in self._groups.keys() - groups:
            del self._groups[group]

    def add(self, offsets: Offsets, restarted: Sequence[int]) -> list[str]:
        """Record a read. Return the steady groups whose offsets were rewound."""
        now = offsets.at
        for broker_id in restarted:
            self._restarted.setdefault(broker_id, Comeback(back_at=now))
        for partition, end in offsets.ends.items():
            self._add_end(partition, end, now)
        for topic, partitions in self._by_topic().items():
            if topic in self._topics:
                self._topics[topic].add(partitions.values(), now)
            else:
                self._topics[topic] = TopicHistory(now)
        rewound = []
        for name, committed in offsets.committed.items():
            group = self._groups[name]
            if group.add(committed, offsets.ends, now) and group.usual_silence_s is not None:
                rewound.append(name)
        return rewound

    def _add_end(self, partition: PartitionId, end: LogEnd, now: float) -> None:
        is_restarted = end.leader in self._restarted
        history = self._partitions.get(partition)
        if is_restarted and history is not None and history.end.leader != end.leader:
            comeback = self._restarted[end.leader]
            if now not in comeback.takeovers:
                self._restarted[end.leader] = Comeback(comeback.back_at, (*comeback.takeovers, now))
        if history is None:
            self._partitions[partition] = PartitionHistory(end, now)
        elif history.add(end, now, is_restarted):
            self.written_through[end.leader].add(partition.topic)

    def _by_topic(self) -> dict[str, dict[PartitionId, PartitionHistory]]:
        by_topic: dict[str, dict[PartitionId, PartitionHistory]] = defaultdict(dict)
        for partition, history in self._partitions.items():
            by_topic[partition.topic][partition] = history
        return by_topic

    @property
    def is_long_enough(self) -> bool:
        """Whether offsets have been read for long enough to tell what is steady."""
        return any(topic.intervals.is_long_enough for topic in self._topics.values())

    def renew_baseline(self) -> None:
        """Make what is steady now the traffic that has to survive the next restart."""
        for partition in self._partitions.values():
            partition.renew_baseline()
        for topic in self._topics.values():
            topic.is_steady = topic.intervals.is_steady
        for group in self._groups.values():
            group.renew_baseline()

    def traffic(self, is_complete: Callable[[str, int], bool]) -> Traffic:
        """Return the facts for the rule. ``is_complete`` is `OffsetReader.is_complete`."""
        partitions = {
            partition: self._partition_traffic(partition, history)
            for partition, history in self._partitions.items()
        }
        topics = []
        for name, ids in self._by_topic().items():
            topic = self._topics[name]
            topics.append(
                TopicTraffic(
                    name=name,
                    partitions=[partitions[partition] for partition in ids],
                    is_complete=is_complete(name, len(ids)),
                    is_steady=topic.is_steady,
                    written_at=topic.written_at,
                    quiet_intervals=topic.quiet_intervals,
                )
            )
        groups = []
        for name, group in self._groups.items():
            if group.usual_silence_s is None or group.read_at is None:
                continue
            consumed = [
                Consumption(partitions[partition], group.read_at, group.active_at[partition])
                for partition in sorted(group.consumed & partitions.keys())
            ]
            groups.append(GroupTraffic(name, group.usual_silence_s, consumed))
        return Traffic(topics, groups, dict(self._restarted))

    def _partition_traffic(
        self, partition: PartitionId, history: PartitionHistory
    ) -> PartitionTraffic:
        leader = history.end.leader
        is_proven = partition.topic in self.written_through.get(leader, ())
        return PartitionTraffic(
            id=partition,
            leader=leader,
            read_at=history.read_at,
            written_at=history.written_at,
            usual_rate=history.usual_rate,
            recent_rate=_rate(list(history.intervals)[-RECENT_INTERVALS:]),
            takeover=None if is_proven else history.takeover,
        )
