"""What a stop does to partitions. Pure decisions over a placement.

A partition *tolerates* the stop of some brokers if at least min.insync.replicas of its replicas
stay in sync. A partition *never tolerates* a restart if too few replicas would stay in sync even if
all of them are in sync before (one replica; two replicas and min.insync.replicas 2). No order of
restarts helps such a partition, so its brokers are only stopped one at a time.

Both become a `Limit`: the number of these brokers that may be stopped together.
"""

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import NamedTuple

from kafka_rolling_restart.model.broker import Broker, counted
from kafka_rolling_restart.model.cluster_state import Placement, Replicas, Topic
from kafka_rolling_restart.model.verdict import Problem, Reason, some
from kafka_rolling_restart.text import quoted

USERS_OF_INTERNAL_TOPICS = {
    "__consumer_offsets": "CONSUMER GROUPS",
    "__transaction_state": "TRANSACTIONS",
}
IMPACT_UNKNOWN = "availability-unknown"


class Limit(NamedTuple):
    """How many brokers of a group may be stopped together."""

    brokers: tuple[int, ...]  # the ids in the group
    max_stopped: int


def never_tolerates(copies: int, min_in_sync: int | None) -> bool:
    """Return whether a partition with ``copies`` replicas refuses writes (acks=all), or is
    unavailable, while any one of its brokers is down.

    If min.insync.replicas is not known, it counts as all replicas but one.
    """
    return copies < 2 or (min_in_sync is not None and copies - 1 < min_in_sync)


def needed_in_sync(copies: int, min_in_sync: int | None, margin: int) -> int:
    """Return how many of its ``copies`` replicas a partition must keep in sync during a stop.

    That is min.insync.replicas plus ``margin`` (--isr-margin), but at most all replicas but one,
    because the stop of one broker leaves no more.
    """
    if min_in_sync is None:
        return copies - 1
    return min(max(min_in_sync, 1) + margin, copies - 1)


def limit_of(replicas: Replicas, min_in_sync: int | None, margin: int | None = None) -> Limit:
    """Return which brokers of a partition may be stopped together.

    Replicas that a reassignment removes count until all that it adds are in sync: Kafka removes
    them only then (seen on 3.9, 4.1 and 4.4). Without a ``margin``, two replicas stay in sync if
    several could be stopped: min.insync.replicas is 1 by default, and the last replica may fail.
    """
    assigned, in_sync, removing, adding = replicas
    copies = len(assigned) - len(removing)
    needed = needed_in_sync(copies, min_in_sync, margin or 0)
    missing = [broker_id for broker_id in adding if broker_id not in in_sync]
    count_at_end = len(replicas.in_sync_staying) + len(missing)
    if not missing:
        in_sync = replicas.in_sync_staying
    available = min(len(in_sync), count_at_end)
    max_stopped = available - needed
    if margin is None and max_stopped > 1:
        max_stopped = min(max_stopped, available - 2)
    if missing and max_stopped > 0:
        # At any moment, the added replicas may join the ISR, and Kafka then removes the others.
        in_sync = tuple(sorted({*in_sync, *missing}))
    if max_stopped < 0:  # the replicas that are not in sync are also needed, and about to return
        return Limit(assigned, 0)
    return Limit(in_sync, max_stopped)


def limits(placement: Placement, margin: int | None = None) -> dict[tuple[int, ...], int]:
    """Return, for each set of brokers that hold a partition, how many of them may be stopped
    together. Sets without a restriction are left out."""
    max_stopped: dict[tuple[int, ...], int] = {}
    for topic in placement.topics:
        for replicas in set(topic.partitions):
            limit = limit_of(replicas, topic.min_in_sync, margin)
            if limit.max_stopped < max_stopped.get(limit.brokers, len(limit.brokers)):
                max_stopped[limit.brokers] = limit.max_stopped
    return max_stopped


def blocking_partitions(
    batch: Collection[int], placement: Placement, margin: int | None = None
) -> list[Reason]:
    """Return why these brokers cannot be stopped together now: partitions that do not tolerate it,
    and the brokers whose replicas must be in sync first."""
    stopped = frozenset(batch)
    blocking: dict[tuple[int, ...], list[str]] = {}
    for topic in placement.topics:
        blocked = {
            replicas
            for replicas in set(topic.partitions)
            if _blocks(replicas, stopped, topic, margin)
        }
        if not blocked:
            continue
        for number, replicas in enumerate(topic.partitions):
            if replicas in blocked:
                in_sync = replicas.in_sync
                awaited = tuple(replica for replica in replicas.staying if replica not in in_sync)
                blocking.setdefault(awaited, []).append(f"{topic.name}-{number}")
    reasons = []
    for awaited, names in blocking.items():
        text = (
            f"{counted(len(names), 'partition')} would have too few in-sync replicas after the "
            f"stop: {some(', ', names, 'partitions')}"
        )
        if awaited:
            text += f". Waiting until {some_brokers(awaited)} is in sync"
        key = f"availability {awaited}"
        reasons.append(Reason(key, text, code="stop-not-tolerated", is_transient=bool(awaited)))
    return reasons


def _blocks(replicas: Replicas, stopped: frozenset[int], topic: Topic, margin: int | None) -> bool:
    if stopped.isdisjoint(replicas.assigned):
        return False
    limit = limit_of(replicas, topic.min_in_sync, margin)
    return len(stopped.intersection(limit.brokers)) > limit.max_stopped


def some_brokers(ids: Collection[int]) -> str:
    return some(", ", [f"broker {broker_id}" for broker_id in sorted(ids)], "brokers")


def without(placement: Placement, away: Collection[int]) -> Placement:
    """Return the placement with no replica in sync on the brokers that are ``away``."""
    topics = []
    for topic in placement.topics:
        partitions = []
        for replicas in topic.partitions:
            in_sync = tuple(replica for replica in replicas.in_sync if replica not in away)
            partitions.append(replicas._replace(in_sync=in_sync))
        topics.append(topic._replace(partitions=tuple(partitions)))
    return replace(placement, topics=tuple(topics))


def other_in_sync_brokers(batch: Collection[int], placement: Placement) -> set[int]:
    """Return the brokers that keep the partitions of this batch available while it is stopped."""
    stopped = frozenset(batch)
    in_sync: set[int] = set()
    for topic in placement.topics:
        for replicas in set(topic.partitions):
            if not stopped.isdisjoint(replicas.assigned):
                in_sync.update(replicas.in_sync)
    return in_sync - stopped


def _will_lose_replica(replicas: Replicas, stopped: set[int]) -> bool:
    """Return whether the stop of these brokers takes an in-sync replica from a partition. A replica
    that is not in sync will be by then, unless a reassignment removes it."""
    return not stopped.isdisjoint(replicas.staying + replicas.in_sync)


def why_impact_is_unknown(placement: Placement | str) -> Problem | None:
    """Return what keeps `topic_impact` from judging all topics. In place of a placement, this takes
    the reason why it is unknown."""
    if isinstance(placement, str):
        text = f"cannot check whether topics stay available during restarts: {placement}"
    elif placement.unknown:
        text = (
            f"cannot fully check whether topics stay available: {placement.unknown}. If "
            "min.insync.replicas is unknown, all replicas but one must be in sync after a stop"
        )
    else:
        return None
    return Problem(text, code=IMPACT_UNKNOWN)


def topic_impact(placement: Placement, plan: Collection[Broker]) -> list[Problem]:
    """Return which topics suffer from a restart of these brokers in any order."""
    stopped = {broker.id for broker in plan}
    unavailable: list[str] = []
    refusing: list[tuple[str, int]] = []  # each with the highest min ISR that would allow writes
    for topic in placement.topics:
        copies = {
            len(replicas.staying)
            for replicas in set(topic.partitions)
            if never_tolerates(len(replicas.staying), topic.min_in_sync)
            and _will_lose_replica(replicas, stopped)
        }
        if copies and min(copies) < 2:
            unavailable.append(topic.name)
        elif copies:
            refusing.append((topic.name, min(copies) - 1))
    problems = []
    if unavailable:
        text = (
            f"{counted(len(unavailable), 'topic')} will be partly unavailable while a broker is "
            "down, because of partitions with a single replica: "
            f"{list_harmed_topics(unavailable)}. To prevent this, add replicas with "
            "`kafka-reassign-partitions.sh`"
        )
        problems.append(Problem(text, code="topics-unavailable"))
    if refusing:
        name, highest_minimum = refusing[0]
        text = (
            f"{counted(len(refusing), 'topic')} will reject writes with acks=all while a broker is "
            "down, and consumers will get no new messages (Kafka 3.7 and later), because they have "
            "no more replicas than min.insync.replicas: "
            f"{list_harmed_topics([topic_name for topic_name, _ in refusing])}. To prevent this, "
            f"{how_to_keep_writes(name, highest_minimum)}"
        )
        problems.append(Problem(text, code="writes-refused"))
    return problems


def list_harmed_topics(topics: Sequence[str]) -> str:
    """List topics that reject writes. An internal topic among them also harms all other topics."""
    text = some(", ", topics, "topics")
    for topic, users in USERS_OF_INTERNAL_TOPICS.items():
        if topic in topics:
            text += f". Without {topic}, {users} STALL ON EVERY TOPIC"
    return text


def how_to_keep_writes(topic_name: str, min_in_sync: int) -> str:
    """Return the advice for topics with too few replicas, with one of them as the example."""
    return (
        "add replicas with `kafka-reassign-partitions.sh`, or lower min ISR: "
        "`kafka-configs.sh --bootstrap-server HOST:PORT --alter --entity-type topics "
        f"--entity-name {quoted(topic_name)} --add-config min.insync.replicas={min_in_sync}`"
    )
