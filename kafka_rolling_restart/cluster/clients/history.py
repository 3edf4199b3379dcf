"""What the offsets have shown so far: the baseline from before the last stop, and what followed."""

import math
from collections import defaultdict, deque
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise
from typing import NamedTuple

from kafka_rolling_restart.model.traffic import (
    GroupTraffic,
    LogEnd,
    Offsets,
    PartitionId,
    PartitionTraffic,
    Stall,
    Takeover,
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
# A group is regular if, in this period, none of its steady partitions was seen to have lag without
# a commit for longer than this. That includes Kafka Streams, which commits every 30 s. It excludes
# a sink that commits a partition only when its file is full.
REGULAR_BASELINE_S = 100.0
MAX_REGULAR_SILENCE_S = 35.0
# Less than this share of a partition's usual rate is not treated as writes. The transaction
# coordinator still writes abort markers when the producers are locked out.
MIN_SHARE_OF_USUAL_RATE = 0.1
# A single interval with fewer records, and fewer than usual, could have only abort markers. The
# next interval must then have records too.
MIN_CONVINCING_RECORDS = 20
# A group that is further behind may read one partition at a time, so it is not watched there.
MAX_LAG_S = 120.0
# For this long after a takeover, a group may still commit what it fetched from the previous leader.
LATE_COMMIT_S = 90.0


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


class PartitionHistory:
    def __init__(self, end: LogEnd, now: float) -> None:
        self.end = end
        self.read_at = now
        self.written_at = now
        self.led_since = now  # by its present leader, as far as was seen
        self.usual_rate = 0.0
        self.takeover: Takeover | None = None
        self.intervals = Intervals(WRITES_BASELINE_S)
        self._is_leader_restarted = False
        self._was_written_through_leader = False  # in the previous interval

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
            is_silent = was_written or (self.takeover is not None and self.takeover.is_silent)
            self.takeover = Takeover(now, 0, is_silent) if is_leader_restarted else None
            self.led_since = now
            self._was_written_through_leader = False
            return False
        is_usual = bool(expected) and records >= max(expected, 2)
        is_convincing = is_written and (
            self._was_written_through_leader or is_usual or records >= MIN_CONVINCING_RECORDS
        )
        self._was_written_through_leader = is_written
        if self.takeover is not None:
            is_silent = self.takeover.is_silent and not is_convincing
            self.takeover = Takeover(self.takeover.at, self.takeover.intervals + 1, is_silent)
        return is_convincing and is_leader_restarted

    def renew_baseline(self) -> None:
        self.usual_rate = 0.0
        if self.intervals.is_steady:
            seconds = self.intervals[-1].ended - self.intervals[0].began
            self.usual_rate = sum(interval.records for interval in self.intervals) / seconds


class PartitionSilences:
    """The time that each partition of a group had lagged without a commit, at the recent reads."""

    def __init__(self) -> None:
        self._intervals_s: deque[float] = deque()  # the time before each read
        self._reads: deque[Mapping[PartitionId, float]] = deque()

    def add(self, interval_s: float, silences: Mapping[PartitionId, float]) -> None:
        if interval_s > MAX_REGULAR_SILENCE_S:  # as during a task; a pause would not have shown
            return
        self._intervals_s.append(interval_s)
        self._reads.append(silences)
        while sum(self._intervals_s) - self._intervals_s[0] >= REGULAR_BASELINE_S:
            self._intervals_s.popleft()
            self._reads.popleft()

    def longest(self, partitions: Collection[PartitionId]) -> float:
        """Return the longest silence (s), or infinity unless all were watched for long enough."""
        if sum(self._intervals_s) < REGULAR_BASELINE_S or not partitions:
            return math.inf
        return max(
            read.get(partition, math.inf) for read in self._reads for partition in partitions
        )


class GroupHistory:
    def __init__(self) -> None:
        self.read_at: float | None = None
        self.usual_silence_s: float | None = None  # None unless it is steady
        self.own_silence_s = 0.0  # see `GroupTraffic`
        self.is_regular = False
        self.consumed: set[PartitionId] = set()  # those that it was keeping up with
        self.active_at: dict[PartitionId, float] = {}  # see `GroupTraffic`
        self._committed: dict[PartitionId, int] = {}
        self.committed_at: dict[PartitionId, float] = {}  # when each offset last moved
        self._intervals = Intervals(COMMITS_BASELINE_S)
        self._silences = PartitionSilences()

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
                self.committed_at[partition] = now
            if offset < before:
                is_rewound = True
            # A transactional producer's last marker is never consumed.
            is_caught_up = partition in ends and offset >= ends[partition].offset - 1
            if offset != before or is_caught_up or partition not in self.active_at:
                self.active_at[partition] = now
        if self.read_at is not None:
            self._intervals.add(Interval(self.read_at, now, moved))
            silences = {partition: now - self.active_at[partition] for partition in committed}
            self._silences.add(now - self.read_at, silences)
        self._committed = dict(committed)
        self.consumed &= committed.keys()  # the others' offsets were deleted, or left the sample
        self.read_at = now
        return is_rewound

    def renew_baseline(self, partitions: Mapping[PartitionId, PartitionHistory]) -> None:
        self.usual_silence_s = None
        commits = [interval for interval in self._intervals if interval.records]
        if len(commits) < 2 or not self._intervals.is_long_enough:
            return
        silence_s = max(later.began - earlier.ended for earlier, later in pairwise(commits))
        last = self._intervals[-1]
        has_stopped = last.began - commits[-1].ended > silence_s + 1.0
        if silence_s > MAX_USUAL_SILENCE_S or has_stopped:
            return
        self.own_silence_s = silence_s
        steady = self._steady_partitions(partitions)
        partition_silence_s = self._silences.longest(steady)
        self.is_regular = partition_silence_s <= MAX_REGULAR_SILENCE_S
        active = {
            partition for partition, at in self.committed_at.items() if at >= commits[-2].ended
        }
        if self.is_regular:
            # If its members commit at different moments, a partition waits longer than the group.
            silence_s = max(silence_s, partition_silence_s)
            active |= steady
        self.usual_silence_s = silence_s
        self.consumed = set()
        for partition in self._committed.keys() & partitions.keys():
            history = partitions[partition]
            lag = history.end.offset - self._committed[partition]
            if partition in active and lag <= history.usual_rate * MAX_LAG_S:
                self.consumed.add(partition)

    def _steady_partitions(
        self, partitions: Mapping[PartitionId, PartitionHistory]
    ) -> set[PartitionId]:
        # Kafka also keeps a group's offsets for topics that it no longer reads.
        topics = {partition.topic for partition in self.committed_at}
        return {
            partition
            for partition in self._committed.keys() & partitions.keys()
            if partition.topic in topics and partitions[partition].usual_rate
        }


class TrafficHistory:
    """The histories of all watched partitions and groups."""

    def __init__(self) -> None:
        self._partitions: dict[PartitionId, PartitionHistory] = {}
        self._groups: dict[str, GroupHistory] = defaultdict(GroupHistory)
        self._restarted: Sequence[int] = ()
        self.recorded_rates: dict[str, float] = {}  # of a topic's partitions, from an earlier run
        # the topics that clients have written to through each restarted broker
        self.written_through: dict[int, set[str]] = defaultdict(set)

    def keep_only(self, partitions: Collection[PartitionId], groups: Collection[str]) -> None:
        """Forget what is no longer watched."""
        for partition in self._partitions.keys() - partitions:
            del self._partitions[partition]
        for group in self._groups.keys() - groups:
            del self._groups[group]

    def add(self, offsets: Offsets, restarted: Sequence[int]) -> list[str]:
        """Record a read. Return the steady groups whose offsets were rewound."""
        now = offsets.at
        self._restarted = restarted
        restarted_ids = set(restarted)
        for partition, end in offsets.ends.items():
            history = self._partitions.get(partition)
            if history is None:
                history = self._partitions[partition] = PartitionHistory(end, now)
                history.usual_rate = self.recorded_rates.get(partition.topic, 0.0)
            elif history.add(end, now, end.leader in restarted_ids):
                self.written_through[end.leader].add(partition.topic)
        rewound = []
        for name, committed in offsets.committed.items():
            group = self._groups[name]
            if group.add(committed, offsets.ends, now) and group.usual_silence_s is not None:
                rewound.append(name)
        return rewound

    @property
    def is_long_enough(self) -> bool:
        """Whether offsets have been read for long enough to tell what is steady."""
        return any(history.intervals.is_long_enough for history in self._partitions.values())

    def renew_baseline(self) -> None:
        """Make what is steady now the traffic that has to survive the next restart."""
        for partition in self._partitions.values():
            partition.renew_baseline()
        for group in self._groups.values():
            group.renew_baseline(self._partitions)

    def has_resumed(self, stall: Stall) -> bool:
        """Return whether at least half of a stall's topics, and half of its groups, use its broker
        again. The other applications may have ended meanwhile."""
        rest = self.still_stalled(stall)
        have_topics_resumed = 2 * len(rest.topics) <= len(stall.topics)
        return have_topics_resumed and 2 * len(rest.groups) <= len(stall.groups)

    def still_stalled(self, stall: Stall) -> Stall:
        """Return a stall without the topics and groups that use its broker again."""
        written = self.written_through.get(stall.broker_id, set())
        committing = [name for name in stall.groups if self._commits_on(name, stall.broker_id)]
        return stall.without(topics=written, groups=committing)

    def _commits_on(self, name: str, broker_id: int) -> bool:
        group = self._groups.get(name, GroupHistory())
        return any(
            history.end.leader == broker_id and at >= history.led_since + LATE_COMMIT_S
            for partition, at in group.committed_at.items()
            if (history := self._partitions.get(partition))
        )

    def traffic(self) -> Traffic:
        """Return the facts for the rule."""
        partitions = {
            partition: self._partition_traffic(partition, history)
            for partition, history in self._partitions.items()
        }
        groups = []
        for name, group in self._groups.items():
            if group.usual_silence_s is not None and group.read_at is not None:
                active_at = {
                    partitions[partition]: group.active_at[partition]
                    for partition in group.consumed & partitions.keys()
                }
                groups.append(
                    GroupTraffic(
                        name=name,
                        usual_silence_s=group.usual_silence_s,
                        own_silence_s=group.own_silence_s,
                        read_at=group.read_at,
                        active_at=active_at,
                        is_regular=group.is_regular,
                    )
                )
        return Traffic(list(partitions.values()), groups, self._restarted)

    def _partition_traffic(
        self, partition: PartitionId, history: PartitionHistory
    ) -> PartitionTraffic:
        leader = history.end.leader
        takeover = history.takeover
        if takeover and takeover.is_silent and partition.topic in self.written_through[leader]:
            takeover = replace(takeover, is_silent=False)
        return PartitionTraffic(
            partition, leader, history.read_at, history.written_at, history.usual_rate, takeover
        )
