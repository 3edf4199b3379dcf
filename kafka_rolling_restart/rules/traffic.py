"""Whether clients have come back to a restarted broker (--watch-clients). Pure functions.

Applications start and stop for their own reasons, so the rule looks only at traffic that was steady
before the stop, and ended just when the broker took over its partitions again. It holds the roll if

1. at least two, and at least a quarter, of the broker's steady topics have had no writes there
   since then, or at least two, and half, of its consumer groups have stopped committing there;
2. one topic has missed `MISSED_RECORDS` there, while it is still written to elsewhere, or one
   regular group has missed as many there, while it still commits everywhere else; or
3. the cluster has only one steady topic, and that has had no writes there.

Other such silence usually gets a warning. A topic whose producer may have moved on gets none.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from statistics import fmean
from typing import NamedTuple

from kafka_rolling_restart.model.traffic import (
    GroupTraffic,
    PartitionTraffic,
    Stall,
    Takeover,
    Traffic,
)

MIN_SHARE_OF_TOPICS = 0.25
MIN_SHARE_OF_GROUPS = 0.5  # consumers come and go more often than producers
MISSED_RECORDS = 500
# If this share of a topic's partitions is steady, its producers do not use one at a time.
MIN_EVEN_SHARE = 0.75
# Clients find a new leader within about 10 s. A group also needs up to 45 s for a rebalance.
WRITES_QUIET_S = 30.0
GROUP_QUIET_S = 75.0
MIN_QUIET_INTERVALS = 2  # with a long --check-interval, one may fall between two writes
# A batch job that ends does not finish all its partitions in the same interval.
WRITTEN_ELSEWHERE_AFTER_S = 15.0
# A group still commits what it had fetched before the takeover.
LAST_COMMIT_S = 20.0
# A group may have been rebalancing since the broker's stop.
REBALANCING_S = 90.0


class _SilentTopic(NamedTuple):
    """A topic whose steady partitions on one broker have had no writes since its takeover."""

    name: str
    since: float
    missed_records: float
    usual_rate: float  # of the slowest of those partitions
    is_written_elsewhere: bool
    may_have_moved: bool
    """A slow producer without keys stays on one partition for minutes, and then moves on. Such a
    topic counts only together with one that has no such explanation."""


def find_stalls(traffic: Traffic, ahead_s: float = 0.0, rebalance_s: float = 0.0) -> list[Stall]:
    """Return the traffic that has stopped on each restarted broker. With ``ahead_s``, return what
    would be found if the present silence lasted for so much longer. For rule 2, a group must
    already be silent for ``rebalance_s`` longer than usual."""
    partitions_of: dict[str, list[PartitionTraffic]] = {}
    for partition in traffic.partitions:
        partitions_of.setdefault(partition.id.topic, []).append(partition)
    steady = {
        name: partitions
        for name, partitions in partitions_of.items()
        if any(partition.usual_rate for partition in partitions)
    }
    # Without elections, several brokers may take over at once. A group points at the first.
    unexplained_groups = list(traffic.groups)
    stalls = []
    for broker_id in traffic.restarted:
        if stall := _stall_on(broker_id, steady, unexplained_groups, ahead_s, rebalance_s):
            stalls.append(stall)
            unexplained_groups = [
                group for group in unexplained_groups if group.name not in stall.groups
            ]
    return stalls


def _stall_on(
    broker_id: int,
    steady: Mapping[str, Sequence[PartitionTraffic]],
    groups: Sequence[GroupTraffic],
    ahead_s: float,
    rebalance_s: float,
) -> Stall | None:
    its_topics = [name for name in steady if _steady_on(broker_id, steady[name])]
    silences = (_find_silence(broker_id, steady[name], ahead_s) for name in its_topics)
    silent = sorted(filter(None, silences), key=lambda topic: -topic.missed_records)
    its_groups = [group for group in groups if _steady_on(broker_id, group.active_at)]
    stopped = {
        group.name: since
        for group in its_groups
        if (since := _stopped_since(broker_id, group, ahead_s)) is not None
    }
    holding_topics = _holding_topics(silent, its_topics, is_only_topic=len(steady) == 1)
    holding_groups = _holding_groups(broker_id, stopped, its_groups, ahead_s, rebalance_s)
    # Only the evidence for a hold is named: the hold lasts until that traffic has resumed.
    if holding_topics or holding_groups:
        return _make_stall(broker_id, holding_topics, holding_groups, holds=True)
    suspicious = [topic for topic in silent if not topic.may_have_moved]
    return _make_stall(broker_id, suspicious, stopped, holds=False)


def _holding_topics(
    silent: Sequence[_SilentTopic], its_topics: Collection[str], is_only_topic: bool
) -> Sequence[_SilentTopic]:
    """Return the silent topics that hold the roll: all by rule 1 or 3, or some by rule 2."""
    is_suspicious = not all(topic.may_have_moved for topic in silent)
    if is_suspicious and (is_only_topic or _is_share(silent, its_topics, MIN_SHARE_OF_TOPICS)):
        return silent
    return [
        topic
        for topic in silent
        if topic.is_written_elsewhere and topic.missed_records >= MISSED_RECORDS
    ]


def _holding_groups(
    broker_id: int,
    stopped: Mapping[str, float],
    its_groups: Sequence[GroupTraffic],
    ahead_s: float,
    rebalance_s: float,
) -> Mapping[str, float]:
    """Return the stopped groups that hold the roll: all by rule 1, or some by rule 2."""
    if _is_share(stopped, its_groups, MIN_SHARE_OF_GROUPS):
        return stopped
    return {
        group.name: stopped[group.name]
        for group in its_groups
        if group.name in stopped
        and group.is_regular
        and _has_missed_records(broker_id, group, stopped[group.name], ahead_s, rebalance_s)
        and _commits_everywhere_else(broker_id, group, stopped[group.name])
    }


def _has_missed_records(
    broker_id: int, group: GroupTraffic, since: float, ahead_s: float, rebalance_s: float
) -> bool:
    own = _steady_on(broker_id, group.active_at)
    takeovers = [partition.takeover.at for partition in own if partition.takeover]
    silent_s = group.read_at - max(since, *takeovers)
    missed_records = (silent_s + ahead_s) * sum(partition.usual_rate for partition in own)
    outlasts_rebalance = silent_s >= group.usual_silence_s + rebalance_s
    return outlasts_rebalance and missed_records >= MISSED_RECORDS


def _commits_everywhere_else(broker_id: int, group: GroupTraffic, since: float) -> bool:
    """A job that has ended commits nowhere, and a stuck member usually has partitions on other
    brokers too."""
    recently = max(since, group.read_at - group.usual_silence_s - LAST_COMMIT_S)
    others = [
        partition
        for partition in group.active_at
        if partition.leader != broker_id
        and partition.usual_rate
        and partition.written_at > recently
    ]
    return bool(others) and all(group.active_at[partition] > recently for partition in others)


def _make_stall(
    broker_id: int, topics: Sequence[_SilentTopic], groups: Mapping[str, float], holds: bool
) -> Stall | None:
    """``groups`` has the time since which each has not committed."""
    if not topics and not groups:
        return None
    since = min([*(topic.since for topic in topics), *groups.values()])
    names = tuple(topic.name for topic in topics)
    rates = tuple(topic.usual_rate for topic in topics)
    return Stall(broker_id, names, tuple(sorted(groups)), since, holds, rates)


def _is_share(part: Collection[object], whole: Collection[object], share: float) -> bool:
    return len(part) >= max(2, share * len(whole))


def _steady_on(broker_id: int, partitions: Iterable[PartitionTraffic]) -> list[PartitionTraffic]:
    return [
        partition
        for partition in partitions
        if partition.leader == broker_id and partition.usual_rate
    ]


def _find_silence(
    broker_id: int, partitions: Sequence[PartitionTraffic], ahead_s: float
) -> _SilentTopic | None:
    own = _steady_on(broker_id, partitions)
    takeovers = [partition.takeover for partition in own if partition.takeover]
    if len(takeovers) < len(own) or not all(takeover.is_silent for takeover in takeovers):
        return None
    since = max(takeover.at for takeover in takeovers)
    silent_s = min(partition.read_at for partition in own) + ahead_s - since
    if not ahead_s and (silent_s < WRITES_QUIET_S or _needs_another_read(own, takeovers)):
        return None
    is_written_elsewhere = _is_written_elsewhere(broker_id, partitions, since)
    is_even = fmean(bool(partition.usual_rate) for partition in partitions) >= MIN_EVEN_SHARE
    return _SilentTopic(
        name=own[0].id.topic,
        since=since,
        missed_records=silent_s * sum(partition.usual_rate for partition in own),
        usual_rate=min(partition.usual_rate for partition in own),
        is_written_elsewhere=is_written_elsewhere,
        may_have_moved=len(own) == 1 and is_written_elsewhere and not is_even,
    )


def _needs_another_read(own: Sequence[PartitionTraffic], takeovers: Sequence[Takeover]) -> bool:
    has_been_read = min(takeover.intervals for takeover in takeovers) >= MIN_QUIET_INTERVALS
    # the next read tells whether a few records were more than abort markers
    has_just_grown = any(partition.written_at >= partition.read_at for partition in own)
    return has_just_grown or not has_been_read


def _is_written_elsewhere(
    broker_id: int, partitions: Sequence[PartitionTraffic], since: float
) -> bool:
    return any(
        partition.written_at >= min(since + WRITTEN_ELSEWHERE_AFTER_S, partition.read_at)
        for partition in partitions
        if partition.leader != broker_id and partition.read_at >= since
    )


def _stopped_since(broker_id: int, group: GroupTraffic, ahead_s: float) -> float | None:
    """Return since when a group has not committed on a broker's partitions, if that began with
    their takeover, and is unusually long."""
    own = _steady_on(broker_id, group.active_at)
    takeovers = [partition.takeover.at for partition in own if partition.takeover]
    if len(takeovers) < len(own):
        return None
    active_at = max(group.active_at[partition] for partition in own)
    usual_s = group.usual_silence_s + LAST_COMMIT_S
    if not min(takeovers) - usual_s - REBALANCING_S <= active_at <= max(takeovers) + usual_s:
        return None
    if ahead_s:  # the run may end before a partition's longer silence has passed
        has_paused = group.read_at - active_at >= group.own_silence_s + LAST_COMMIT_S
        return active_at if has_paused else None
    silent_s = group.read_at - max(active_at, *takeovers)
    return active_at if silent_s >= max(GROUP_QUIET_S, 2 * usual_s) else None
