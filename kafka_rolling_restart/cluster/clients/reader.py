"""Read the end offsets of the watched partitions, and the offsets that groups have committed."""

import logging
import math
from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from functools import partial
from typing import TypeVar

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.model.traffic import Leader, LogEnd, Offsets, PartitionId, Stall
from kafka_rolling_restart.registry.base import OffsetSource
from kafka_rolling_restart.rules import traffic_sample
from kafka_rolling_restart.rules.traffic_sample import (
    OFFSETS_TOPIC,
    coordinator_partition,
    is_matched,
    is_watched,
)

LOG = logging.getLogger(__name__)
OFFSETS_TIMEOUT_S = 5.0  # for each kind of offset; what has not arrived by then is unknown
METADATA_TIMEOUT_S = 20.0
MAX_SAMPLE_ATTEMPTS = 3  # while a coordinator does not list its groups; each reads all metadata
MAX_LAYOUT_AGE_S = 1800.0  # a large cluster's list of partitions is reused for so long
PARALLEL_REQUESTS = 24  # within the number of connections that the client keeps open

Key = TypeVar("Key", bound=Hashable)
Result = TypeVar("Result")


class OffsetReader:
    """Chooses what to watch, and remembers which broker to ask for it. With ``only``, it watches
    just the traffic of those stalls."""

    def __init__(
        self,
        source: OffsetSource,
        clock: Clock,
        ignored: Collection[str] = (),
        only: Collection[Stall] = (),
    ) -> None:
        self._source = source
        self._clock = clock
        self._ignored = ignored
        self._only_topics = {topic for stall in only for topic in stall.topics}
        self._only_groups = {group for stall in only for group in stall.groups}
        self.unused_patterns = list(ignored)  # that have matched no topic or group so far
        self._focus: Sequence[int] | None = None  # for which the sample was chosen
        self._attempts = 0  # to choose the sample for a new focus
        self._leaders: dict[str, list[Leader]] = {}  # of the watched topics and __consumer_offsets
        self._layout: dict[str, list[Leader]] = {}  # of all topics, when they were last read
        self._layout_at = -math.inf
        self._groups: dict[str, list[PartitionId]] = {}
        self.partitions: set[PartitionId] = set()  # that are watched
        self.denied_groups: set[str] = set()  # that we may not describe
        self.is_sampled = False  # some partitions or groups are not watched
        self.deleted: set[str] = set()  # those topics and groups of ``only`` that no longer exist

    @property
    def groups(self) -> Collection[str]:
        return self._groups.keys()

    @property
    def leaders(self) -> list[Leader]:
        """The current and the preferred leader of each watched partition."""
        return [self._leaders[topic][number] for topic, number in self.partitions]

    def read(self, focus: Sequence[int]) -> Offsets:
        """Read the offsets, with a sample around the brokers of ``focus``. Raises
        `RegistryUnavailable` if no broker reports the leaders."""
        if focus != self._focus:
            self._choose_sample(focus)
        # The ends come first, so that a group never seems to be further behind than it is.
        ends = self._read_ends(self.partitions)
        at = self._clock.now()
        committed = self._read_committed(self._groups)
        unread_groups = self._groups.keys() - committed.keys() - self.denied_groups
        if ends.keys() != self.partitions or unread_groups:
            moved, moved_groups = self._follow_leaders(unread_groups)
            ends |= self._read_ends(moved - ends.keys())
            committed |= self._read_committed({name: self._groups[name] for name in moved_groups})
        return Offsets(at, ends, committed)

    # The sample

    def _choose_sample(self, focus: Sequence[int]) -> None:
        leaders = self._all_leaders()
        self._leaders = {OFFSETS_TOPIC: leaders.get(OFFSETS_TOPIC, [])}
        topics = {name: leaders[name] for name in leaders if is_watched(name, self._ignored)}
        self._note_names(leaders)
        listed, is_list_complete = self._list_groups()
        is_narrowed = bool(self._only_topics or self._only_groups)
        if is_narrowed:
            listed = dict.fromkeys(self._only_groups, True)
            topics = self._narrowed(topics)
        partitions = traffic_sample.choose_partitions(topics, focus)
        # A group whose coordinator is loading is not listed, but must not lose its history.
        names = traffic_sample.choose_groups(dict.fromkeys(self._groups, True) | listed)
        committed = self._read_committed(dict.fromkeys(names))
        groups = {}
        for name in names:
            known = committed.get(name, self._groups.get(name, ()))
            existing = [item for item in known if item.number < len(topics.get(item.topic, ()))]
            if existing:
                groups[name] = traffic_sample.choose_for_group(existing, partitions)
        self.partitions = partitions.union(*groups.values())
        self._groups = groups
        self._leaders |= {partition.topic: topics[partition.topic] for partition in self.partitions}
        has_all_partitions = len(self.partitions) == sum(map(len, topics.values()))
        self.is_sampled = not has_all_partitions or len(listed) > len(names)
        self._attempts += 1
        unread_groups = self._only_groups - groups.keys() - self.deleted - self.denied_groups
        if unread_groups or (is_narrowed and not self.partitions):
            return  # a group's offsets could not be read, so its topics are not known yet
        if is_list_complete or self._attempts >= MAX_SAMPLE_ATTEMPTS:
            self._focus = focus
            self._attempts = 0

    def _narrowed(self, topics: Mapping[str, list[Leader]]) -> dict[str, list[Leader]]:
        """Return the topics that were named, and those of the named groups."""
        committed = self._read_committed(dict.fromkeys(self._only_groups))
        if self._layout:  # a broker that has just started may list no topics yet
            self.deleted = self._only_topics - topics.keys()
            self.deleted |= {
                name
                for name, offsets in committed.items()
                if not any(partition.topic in topics for partition in offsets)
            }
        consumed = {partition.topic for offsets in committed.values() for partition in offsets}
        return {name: topics[name] for name in topics.keys() & (self._only_topics | consumed)}

    def _note_names(self, names: Collection[str]) -> None:
        self.unused_patterns = [
            pattern
            for pattern in self.unused_patterns
            if not any(is_matched(name, [pattern]) for name in names)
        ]

    def _all_leaders(self) -> dict[str, list[Leader]]:
        """Return the leaders of all topics. In a large cluster, reading them costs as much as a
        health check, so an earlier result is reused. Preferred leaders seldom change, and `read`
        follows the current ones."""
        is_large = sum(map(len, self._layout.values())) > traffic_sample.MAX_PARTITIONS
        if is_large and self._clock.now() - self._layout_at < MAX_LAYOUT_AGE_S:
            coordinators = self._read_leaders([OFFSETS_TOPIC])
            return {**self._layout, **self._leaders, **coordinators}
        self._layout = self._read_leaders(None)
        self._layout_at = self._clock.now()
        return self._layout

    def _list_groups(self) -> tuple[dict[str, bool], bool]:
        """Return whether each group has members, and whether every coordinator has responded."""
        coordinators = dict.fromkeys(leader.current for leader in self._leaders[OFFSETS_TOPIC])
        requests = {
            broker_id: partial(self._source.groups, broker_id, OFFSETS_TIMEOUT_S)
            for broker_id in coordinators
            if broker_id is not None
        }
        groups: dict[str, bool] = {}
        responses = self._send_all(requests)
        for listed in responses.values():
            groups |= listed
        self._note_names(groups)
        watched = {name: groups[name] for name in groups if is_watched(name, self._ignored)}
        return watched, len(responses) == len(requests)

    # Leaders

    def _read_leaders(self, topics: Collection[str] | None) -> dict[str, list[Leader]]:
        leaders = self._source.leaders(topics, METADATA_TIMEOUT_S)
        # A broker that has just started may list no topics yet. They were not deleted.
        if not leaders and self.partitions and (topics is None or self._leaders.get(OFFSETS_TOPIC)):
            raise RegistryUnavailable("a broker reported no topics at all")
        return leaders

    def _follow_leaders(self, groups: Collection[str]) -> tuple[set[PartitionId], list[str]]:
        """Read the leaders again, and stop watching deleted topics. Return the partitions that have
        a new leader, and which of these groups have a new coordinator."""
        old_leaders = {partition: self._leader_of(partition) for partition in self.partitions}
        old_coordinators = {name: self._coordinator_of(name) for name in groups}
        self._leaders = self._read_leaders({*self._leaders, OFFSETS_TOPIC})
        self.partitions = {
            partition
            for partition in self.partitions
            if partition.number < len(self._leaders.get(partition.topic, ()))
        }
        moved = {item for item in self.partitions if self._leader_of(item) != old_leaders[item]}
        moved_groups = [
            name for name in groups if self._coordinator_of(name) != old_coordinators[name]
        ]
        return moved, moved_groups

    def _leader_of(self, partition: PartitionId) -> int | None:
        return self._leaders[partition.topic][partition.number].current

    def _coordinator_of(self, group: str) -> int | None:
        leaders = self._leaders.get(OFFSETS_TOPIC)
        if not leaders:
            return None
        return leaders[coordinator_partition(group, len(leaders))].current

    # Offsets

    def _read_ends(self, partitions: Collection[PartitionId]) -> dict[PartitionId, LogEnd]:
        by_leader = defaultdict(list)
        for partition in sorted(partitions):
            leader = self._leader_of(partition)
            if leader is not None:
                by_leader[leader].append(partition)
        requests = {
            leader: partial(self._source.high_watermarks, leader, led, OFFSETS_TIMEOUT_S)
            for leader, led in by_leader.items()
        }
        return {
            partition: LogEnd(leader, offset)
            for leader, offsets in self._send_all(requests).items()
            for partition, offset in offsets.items()
        }

    def _read_committed(
        self, groups: Mapping[str, Collection[PartitionId] | None]
    ) -> dict[str, dict[PartitionId, int]]:
        def read_group(coordinator: int, name: str) -> dict[PartitionId, int]:
            try:
                return self._source.committed(coordinator, name, groups[name], OFFSETS_TIMEOUT_S)
            except RegistryDenied:
                self.denied_groups.add(name)
                raise

        requests = {
            name: partial(read_group, coordinator, name)
            for name in groups
            if (coordinator := self._coordinator_of(name)) is not None
        }
        return self._send_all(requests)

    def _send_all(self, requests: Mapping[Key, Callable[[], Result]]) -> dict[Key, Result]:
        """Return the results of the requests that succeed in time."""

        def send(key: Key) -> Result | None:
            try:
                return requests[key]()
            except RegistryUnavailable:
                LOG.debug("cannot read the offsets of %s", key, exc_info=True)
                return None

        calls = {key: partial(send, key) for key in requests}
        results = self._clock.in_parallel(calls, PARALLEL_REQUESTS, OFFSETS_TIMEOUT_S)
        return {key: result for key, result in results.items() if result is not None}
