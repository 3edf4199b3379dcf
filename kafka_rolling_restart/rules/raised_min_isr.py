"""What a higher min.insync.replicas in a properties file does to topics. Pure functions.

Kafka applies the value of a partition's leader, so the harm begins once a restarted broker leads.
`availability.py` judges topics by the value that is in effect now.
"""

import re
from collections.abc import Callable, Collection
from dataclasses import dataclass, replace

from kafka_rolling_restart.model.broker import counted
from kafka_rolling_restart.model.changes import RunningSettings
from kafka_rolling_restart.model.cluster_state import Placement
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.rules.availability import (
    how_to_keep_writes,
    list_harmed_topics,
    never_tolerates,
)
from kafka_rolling_restart.rules.settings import find_override, in_effect

SETTING = "min.insync.replicas"
# Apache Kafka before 3.7, and the same releases of Confluent Platform, which are those before 7.7
WITHOUT_CAP = re.compile(r"[0-2][.]|3[.][0-6][.]|([56][.]\d+|7[.][0-6])[.]\d+-c")


@dataclass(frozen=True)
class RaisedMinIsr:
    """The change of min.insync.replicas that the restart of a broker will apply."""

    old: int
    new: int
    is_capped: bool
    """Whether the broker's next Kafka caps the value at a partition's number of replicas."""

    def __str__(self) -> str:
        return f"the properties file raises {SETTING} from {self.old} to {self.new}"

    def blocks_for_good(self, copies: int) -> bool:
        """Return whether it makes a partition reject writes even with all its replicas in sync."""
        return not self.is_capped and self.old <= copies < self.new

    def blocks_during_restarts(self, copies: int) -> bool:
        """Return whether it makes a partition reject writes only while a replica is down."""
        is_new = never_tolerates(copies, self.new) and not never_tolerates(copies, self.old)
        return is_new and not self.blocks_for_good(copies)


def find_raised_min_isr(running: RunningSettings, upcoming: NextSettings) -> RaisedMinIsr | None:
    if find_override(SETTING, running):
        return None
    old, new = (lookup(SETTING) for lookup in in_effect(running, upcoming))
    if not old.isdecimal() or not new.isdecimal() or int(new) <= int(old):
        return None
    return RaisedMinIsr(int(old), int(new), is_capped=not WITHOUT_CAP.match(upcoming.version))


def find_permanent_harm(
    change: RaisedMinIsr, placement: Placement, broker_ids: Collection[int]
) -> Problem | None:
    """Return which topics of these brokers will reject writes even after the roll."""
    topics = _find_topics(placement, broker_ids, change.blocks_for_good)
    if not topics:
        return None
    effect = (
        "will reject writes with acks=all PERMANENTLY, because Kafka before 3.7 requires that many "
        f"replicas even of a partition that has fewer: {list_harmed_topics(list(topics))}"
    )
    return _describe(change, topics, effect)


def find_harm_during_restarts(
    change: RaisedMinIsr, placement: Placement, broker_ids: Collection[int]
) -> Problem | None:
    """Return which topics of these brokers will no longer tolerate the restart of a broker."""
    topics = _find_topics(placement, broker_ids, change.blocks_during_restarts)
    if not topics:
        return None
    effect = (
        "will reject writes with acks=all while another broker is down, and consumers will get no "
        f"new messages (Kafka 3.7 and later): {list_harmed_topics(list(topics))}"
    )
    return _describe(change, topics, effect)


def find_topics_harmed_by_cluster_value(
    old: int, new: int, versions: Collection[str], placement: Placement, broker_ids: Collection[int]
) -> list[str]:
    """Return the topics that a higher cluster-wide value harms, if the brokers run ``versions``."""
    is_capped = bool(versions) and all(item and not WITHOUT_CAP.match(item) for item in versions)
    change = RaisedMinIsr(old, new, is_capped)
    placement = replace(placement, inheriting_min_isr=placement.inheriting_cluster_min_isr)
    for_good = _find_topics(placement, broker_ids, change.blocks_for_good)
    return sorted(for_good | _find_topics(placement, broker_ids, change.blocks_during_restarts))


def _find_topics(
    placement: Placement, broker_ids: Collection[int], is_blocked: Callable[[int], bool]
) -> dict[str, int]:
    """Return each topic that inherits the brokers' value and has a blocked partition on one of
    them, with the fewest replicas of such a partition."""
    planned = set(broker_ids)
    topics = {}
    for topic in placement.topics:
        if topic.name not in placement.inheriting_min_isr:
            continue
        copies = {
            len(replicas.staying)
            for replicas in set(topic.partitions)
            if not planned.isdisjoint(replicas.staying)
        }
        if blocked := set(filter(is_blocked, copies)):
            topics[topic.name] = min(blocked)
    return topics


def _describe(change: RaisedMinIsr, topics: dict[str, int], effect: str) -> Problem:
    name, copies = next(iter(topics.items()))
    text = (
        f"{change}. Once a restarted broker leads, {counted(len(topics), 'topic')} {effect}. To "
        f"prevent this, undo the change, {how_to_keep_writes(name, max(copies - 1, 1))}"
    )
    return Problem(text, code="writes-refused", is_urgent=True)
