"""Whether traffic that was steady before a stop is still flowing (--watch-clients).

Applications start and stop for their own reasons, so silence alone proves little. It points at a
restart if it *began with the restart*: a partition got writes until a restarted broker took it
over, and none since. Silence that began later only gets a warning, unless it covers most topics.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from kafka_rolling_restart.model.traffic import (
    Comeback,
    Consumption,
    GroupTraffic,
    PartitionTraffic,
    Stall,
    Symptom,
    TopicTraffic,
    Traffic,
)

# Clients find a new leader within about 10 s. A group also needs up to 45 s for a rebalance.
WRITES_QUIET_S = 30.0
MIN_QUIET_INTERVALS = 2  # with a long --check-interval, one may fall between two writes
GROUP_QUIET_S = 75.0
# A batch job that ends does not finish all its partitions in the same interval.
WRITTEN_ELSEWHERE_AFTER_S = 15.0
# Most topics going quiet is blamed on a restart for this long after it.
RESTART_EFFECTS_S = 120.0
MIN_BLOCKED_SHARE = 0.25  # of a broker's steady topics, see `_blocked_producers`
# A group still commits what it had fetched before the restart.
LAST_COMMIT_S = 20.0


def find_stalls(traffic: Traffic) -> list[Stall]:
    """Return the traffic that has stopped. A stall with a ``broker_id`` holds the roll."""
    return _Rule(traffic, is_patient=True).stalls()


def may_be_stalled(traffic: Traffic) -> bool:
    """Return whether the roll would be held if the present silence lasted."""
    stalls = _Rule(traffic, is_patient=False).stalls()
    return any(stall.broker_id is not None for stall in stalls)


class _SilentTopic(NamedTuple):
    """A topic whose steady partitions on one broker are all silent since that broker took over."""

    topic: TopicTraffic
    partitions: Sequence[PartitionTraffic]
    since: float


class _Rule:
    """Unless it ``is_patient``, the rule treats any unusual silence as long enough."""

    def __init__(self, traffic: Traffic, is_patient: bool) -> None:
        self._traffic = traffic
        self._is_patient = is_patient

    def stalls(self) -> list[Stall]:
        if not self._traffic.restarted:
            return []
        stalls = [*self._brokers_without_writes(), *self._quiet_topics(), *self._stopped_groups()]
        return _merged(stalls)

    # Partitions that a restarted broker leads

    def _brokers_without_writes(self) -> list[Stall]:
        silent_by_broker: dict[int, list[_SilentTopic]] = defaultdict(list)
        written_brokers = set()
        for topic in self._traffic.topics:
            for broker_id, partitions in _steady_by_leader(topic).items():
                takeovers = [partition.takeover for partition in partitions if partition.takeover]
                if all(map(self._is_silent_since_takeover, partitions)):
                    since = min(takeover.at for takeover in takeovers)
                    silent_by_broker[broker_id].append(_SilentTopic(topic, partitions, since))
                elif takeovers or self._is_written_since_restart(partitions, broker_id):
                    written_brokers.add(broker_id)
        stalls = []
        for broker_id, silent in silent_by_broker.items():
            # Producers that block on one partition stop writing to the other brokers too.
            has_no_writes = broker_id not in written_brokers and len(silent) > 1
            evidence = silent if has_no_writes else self._unexplained(silent, broker_id)
            if evidence:
                names = _names([item.topic for item in evidence])
                since = min(item.since for item in evidence)
                stalls.append(Stall(Symptom.NO_WRITES_ON_BROKER, names, since, broker_id))
        return stalls

    def _is_written_since_restart(
        self, partitions: Sequence[PartitionTraffic], broker_id: int
    ) -> bool:
        comeback = self._traffic.restarted.get(broker_id)
        if comeback is None:
            return True
        leading_since = max([comeback.back_at, *comeback.takeovers])
        return any(partition.written_at >= leading_since for partition in partitions)

    def _is_silent_since_takeover(self, partition: PartitionTraffic) -> bool:
        takeover = partition.takeover
        if takeover is None:
            return False
        return self._is_long(partition.read_at - takeover.at, takeover.intervals)

    def _unexplained(self, silent: Sequence[_SilentTopic], broker_id: int) -> list[_SilentTopic]:
        """Return the topics that are written to elsewhere, and whose silence on this broker is not
        explained by the sticky partitioner.

        A slow producer without keys stays on one partition for minutes, and may happen to move on
        at the takeover. That explains one silent partition, but not two in the same topic, nor two
        in topics where every partition gets writes.
        """
        candidates = [item for item in silent if self._is_written_elsewhere(item, broker_id)]
        even = [item for item in candidates if _is_evenly_written(item.topic)]
        unexplained = [item for item in candidates if len(item.partitions) > 1]
        for item in even:
            if len(item.partitions) == 1 and (len(even) > 1 or _has_lost_writes(item)):
                unexplained.append(item)
        return unexplained

    def _is_written_elsewhere(self, silent: _SilentTopic, broker_id: int) -> bool:
        for partition in silent.topic.partitions:
            if partition.leader == broker_id or not partition.usual_rate:
                continue
            if not self._is_patient:
                return True
            if partition.written_at >= silent.since + WRITTEN_ELSEWHERE_AFTER_S:
                return True
        return False

    # Topics that are quiet on every broker

    def _quiet_topics(self) -> list[Stall]:
        steady = [topic for topic in self._traffic.topics if topic.is_steady]
        quiet = [topic for topic in steady if self._is_quiet(topic)]
        if stall := self._most_writes_stopped(steady, quiet) or _blocked_producers(steady, quiet):
            return [stall]
        return [
            Stall(Symptom.TOPIC_QUIET, (topic.name,), topic.written_at)
            for topic in quiet
            if topic.is_complete  # otherwise its producers may have moved to other partitions
        ]

    def _most_writes_stopped(
        self, steady: Sequence[TopicTraffic], quiet: Sequence[TopicTraffic]
    ) -> Stall | None:
        suspects = {}
        for topic in quiet:
            suspect = self._restart_before(topic.written_at, 0.0, RESTART_EFFECTS_S)
            suspect = max(_taken_over_by(topic), default=suspect)
            if suspect is not None:
                suspects[topic.name] = suspect
        stopped = [topic for topic in quiet if topic.name in suspects]
        if 2 * len(stopped) <= len(steady):
            return None
        # One topic may be all the steady traffic. It then has to have stopped at the takeover.
        if len(stopped) == 1 and not _taken_over_by(stopped[0]):
            return None
        first = min(stopped, key=lambda topic: topic.written_at)
        names = _names(stopped)
        return Stall(Symptom.MOST_WRITES_STOPPED, names, first.written_at, suspects[first.name])

    def _restart_before(self, since: float, silence_s: float, within_s: float) -> int | None:
        """Return the last restarted broker that a silence ``since`` this time began with."""
        for broker_id, comeback in reversed(list(self._traffic.restarted.items())):
            if _began_with(comeback, since, silence_s, within_s):
                return broker_id
        return None

    def _is_quiet(self, topic: TopicTraffic) -> bool:
        if not topic.quiet_intervals:
            return False
        read_at = min(partition.read_at for partition in topic.partitions)
        return self._is_long(read_at - topic.written_at, topic.quiet_intervals)

    def _is_long(self, quiet_s: float, intervals: int) -> bool:
        if not self._is_patient:
            return True
        return quiet_s >= WRITES_QUIET_S and intervals >= MIN_QUIET_INTERVALS

    # Consumer groups

    def _stopped_groups(self) -> list[Stall]:
        return [stall for group in self._traffic.groups if (stall := self._stall_of(group))]

    def _stall_of(self, group: GroupTraffic) -> Stall | None:
        """Judge the group as a whole, and then on the partitions of each restarted broker."""
        restarted = self._traffic.restarted
        since = self._stopped_since(group, group.partitions)
        if since is not None:
            suspect = self._restart_before(since, group.usual_silence_s, LAST_COMMIT_S)
            return Stall(Symptom.GROUP_STOPPED, (group.name,), since, suspect)
        by_leader: dict[int, list[Consumption]] = defaultdict(list)
        for consumption in group.partitions:
            if consumption.partition.usual_rate and consumption.partition.leader in restarted:
                by_leader[consumption.partition.leader].append(consumption)
        for broker_id, partitions in by_leader.items():
            since = self._stopped_since(group, partitions)
            if since is not None and _began_with(
                restarted[broker_id], since, group.usual_silence_s, LAST_COMMIT_S
            ):
                return Stall(Symptom.GROUP_STOPPED, (group.name,), since, broker_id)
        return None

    def _stopped_since(
        self, group: GroupTraffic, partitions: Sequence[Consumption]
    ) -> float | None:
        """Return since when the group has not committed on any of these partitions that grow, if
        that is unusually long."""
        growing = [
            consumption
            for consumption in partitions
            if consumption.read_at - consumption.partition.written_at < WRITES_QUIET_S
        ]
        if not growing:
            return None
        active_at = max(consumption.active_at for consumption in growing)
        silent_s = min(consumption.read_at for consumption in growing) - active_at
        limit_s = group.usual_silence_s + LAST_COMMIT_S
        if self._is_patient:
            limit_s = max(GROUP_QUIET_S, 2 * limit_s)
        return active_at if silent_s >= limit_s else None


def _blocked_producers(
    steady: Sequence[TopicTraffic], quiet: Sequence[TopicTraffic]
) -> Stall | None:
    """Find producers that block on one partition, as transactional ones do, and so stop on every
    broker. A job that ends at the takeover looks the same, but has few of the broker's topics."""
    takeovers = Counter(broker_id for topic in quiet for broker_id in _taken_over_by(topic))
    for broker_id, count in takeovers.items():
        on_broker = [topic for topic in steady if broker_id in _steady_by_leader(topic)]
        if count > 1 and count >= MIN_BLOCKED_SHARE * len(on_broker):
            blocked = [topic for topic in quiet if broker_id in _taken_over_by(topic)]
            since = min(topic.written_at for topic in blocked)
            return Stall(Symptom.NO_WRITES_ON_BROKER, _names(blocked), since, broker_id)
    return None


def _merged(stalls: Sequence[Stall]) -> list[Stall]:
    """Merge the stalls that point at the same broker with the same symptom."""
    unrelated = [stall for stall in stalls if stall.broker_id is None]
    merged: dict[tuple[Symptom, int], Stall] = {}
    for stall in stalls:
        if stall.broker_id is None:
            continue
        earlier = merged.get((stall.symptom, stall.broker_id), stall)
        names = tuple(sorted({*earlier.names, *stall.names}))
        since = min(earlier.since, stall.since)
        merged[stall.symptom, stall.broker_id] = replace(stall, names=names, since=since)
    return [*merged.values(), *unrelated]


def _names(topics: Sequence[TopicTraffic]) -> tuple[str, ...]:
    return tuple(sorted(topic.name for topic in topics))


def _taken_over_by(topic: TopicTraffic) -> set[int]:
    """Return the brokers that have had no writes to a steady partition since they took it over."""
    return {item.leader for item in topic.partitions if item.takeover and item.usual_rate}


def _steady_by_leader(topic: TopicTraffic) -> dict[int, list[PartitionTraffic]]:
    by_leader = defaultdict(list)
    for partition in topic.partitions:
        if partition.usual_rate:
            by_leader[partition.leader].append(partition)
    return by_leader


def _is_evenly_written(topic: TopicTraffic) -> bool:
    return all(partition.usual_rate for partition in topic.partitions)


def _has_lost_writes(silent: _SilentTopic) -> bool:
    """Return whether the writes to the silent partitions are missing from the topic, and have not
    just moved to its other partitions."""
    if not silent.topic.is_complete:
        return False
    usual = sum(partition.usual_rate for partition in silent.topic.partitions)
    recent = sum(partition.recent_rate for partition in silent.topic.partitions)
    missing = sum(partition.usual_rate for partition in silent.partitions)
    return usual - recent >= missing / 2


def _began_with(comeback: Comeback, since: float, silence_s: float, within_s: float) -> bool:
    """Return whether a silence began while a broker was down, or at most ``within_s`` after its
    return or a takeover. ``silence_s`` is how long this client is usually silent anyway."""
    if since <= comeback.back_at + silence_s + within_s:
        return True
    return any(
        takeover - silence_s - LAST_COMMIT_S <= since <= takeover + silence_s + within_s
        for takeover in comeback.takeovers
    )
