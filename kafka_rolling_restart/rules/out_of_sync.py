"""Which partitions may be out of sync while the cluster counts as healthy. Pure decisions."""

from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import replace

from kafka_rolling_restart.model.broker import counted
from kafka_rolling_restart.model.cluster_state import (
    ClusterState,
    Partition,
    Placement,
    Replicas,
)
from kafka_rolling_restart.model.verdict import Reason, some
from kafka_rolling_restart.rules.availability import limit_of, some_brokers

TOPICS_SHOWN = 5
# by the name of a partition, the brokers whose replicas an operator accepts as out of sync
Accepted = Mapping[str, frozenset[int]]


def missing(*partitions: Partition) -> frozenset[int]:
    """Return the brokers whose replicas are out of sync; all brokers of an offline partition."""
    return frozenset(
        broker_id
        for partition in partitions
        for broker_id in partition.replicas
        if partition.leader is None or broker_id not in partition.isr
    )


def by_topic(partitions: Collection[Partition]) -> str:
    """Return how many partitions each topic has among these, the topics with the most first."""
    counts = Counter(partition.topic for partition in partitions).most_common()
    parts = [f"{topic}: {count}" for topic, count in counts[:TOPICS_SHOWN]]
    if len(counts) > TOPICS_SHOWN:
        parts.append(f"{len(counts) - TOPICS_SHOWN} more topics")
    return ", ".join(parts)


def is_named(partition: Partition, names: Collection[str]) -> bool:
    return partition.topic in names or str(partition) in names


def unknown_names(names: Collection[str], placement: Placement) -> list[str]:
    """Return the names of --accept-out-of-sync that match no topic and no partition."""
    sizes = {topic.name: len(topic.partitions) for topic in placement.topics}

    def is_known(name: str) -> bool:
        topic, _, number = name.rpartition("-")
        return name in sizes or (number.isdecimal() and int(number) < sizes.get(topic, 0))

    return [name for name in names if not is_known(name)]


def accepted_now(state: ClusterState, names: Collection[str]) -> Accepted:
    """Return what is out of sync now of the topics and partitions in ``names``
    (--accept-out-of-sync)."""
    return {
        str(partition): missing(partition)
        for partition in (*state.under_replicated, *state.offline)
        if is_named(partition, names)
    }


def without_ignored(
    state: ClusterState, accepted: Accepted, next_ones: Collection[int]
) -> ClusterState:
    """Return the state without the partitions that the run does not wait for: the ``ignored`` ones.

    An ``accepted`` partition is ignored if none of its other replicas is out of sync. All remaining
    partitions are ignored too if they wait for the same single broker, and that broker is in
    ``next_ones``, the ids to restart next. Its stop takes no in-sync replica from them, and its
    restart may be the only thing that repairs them.
    """
    partitions = {*state.under_replicated, *state.offline}
    ignored: set[Partition] = set()
    awaited: set[frozenset[int]] = set()  # the brokers that each other partition waits for
    for partition in partitions:
        brokers = missing(partition) - accepted.get(str(partition), frozenset())
        if str(partition) in accepted and not brokers:
            ignored.add(partition)
        else:
            awaited.add(brokers)
    blocking_broker_id = next(
        (node_id for node_id in next_ones if awaited == {frozenset([node_id])}), None
    )
    if blocking_broker_id is not None:
        ignored = partitions
    return replace(
        state,
        under_replicated=tuple(
            partition for partition in state.under_replicated if partition not in ignored
        ),
        offline=tuple(partition for partition in state.offline if partition not in ignored),
        ignored=tuple(sorted(ignored, key=str)),
        blocking_broker_id=blocking_broker_id,
    )


def without_accepted(
    placement: Placement, accepted: Accepted, members: Collection[int]
) -> Placement:
    """Return the placement as if a reassignment removed the ``accepted`` replicas on brokers that
    are not ``members``. No stop waits for them, except the stop of the last in-sync replica.
    Accepted replicas on members are kept, because they may only be catching up."""
    if not accepted:  # there may be 200,000 partitions
        return placement

    def remaining(name: str, replicas: Replicas) -> Replicas:
        if name not in accepted or len(replicas.in_sync) < 2:
            return replicas
        still_assigned = accepted[name].intersection(replicas.assigned)
        lost = still_assigned.difference(replicas.in_sync).difference(members)
        return replicas._replace(removing=tuple(sorted(lost.union(replicas.removing))))

    topics = [
        topic._replace(
            partitions=tuple(
                remaining(f"{topic.name}-{number}", replicas)
                for number, replicas in enumerate(topic.partitions)
            )
        )
        for topic in placement.topics
    ]
    return replace(placement, topics=tuple(topics))


def blocked_by_down_brokers(
    stopping: Collection[int], down: frozenset[int], placement: Placement, margin: int | None
) -> list[Reason]:
    """Return a reason if a partition cannot spare one of the brokers that are ``stopping`` for as
    long as the brokers ``down`` stay down, even if all its other replicas are in sync."""
    if not down:
        return []
    names = []
    awaited: set[int] = set()
    last_replicas: set[int] = set()  # brokers that hold the only running replica of a partition
    for topic in placement.topics:
        for number, replicas in enumerate(topic.partitions):
            lost = down.intersection(replicas.staying)
            if not lost:
                continue
            running = tuple(broker_id for broker_id in replicas.assigned if broker_id not in down)
            limit = limit_of(replicas._replace(in_sync=running), topic.min_in_sync, margin)
            if limit.max_stopped == 0 and not set(running).isdisjoint(stopping):
                names.append(f"{topic.name}-{number}")
                awaited |= lost
                if len(running) == 1:
                    last_replicas.update(running)
    if not names:
        return []
    way_past = (
        "add --allow-downtime to accept that the partitions reject writes during each restart"
    )
    if last_replicas:  # no option lets a partition lose its last in-sync replica
        excluded = ",".join(map(str, sorted(last_replicas)))
        way_past = f"leave out the brokers that hold their last replicas: --exclude {excluded}"
    text = (
        f"{counted(len(names), 'partition')} would have too few in-sync replicas during a restart: "
        f"{some(', ', names, 'partitions')}. Their other replicas are on brokers that are down: "
        f"{some_brokers(awaited)}. Start these brokers first, or {way_past}"
    )
    return [Reason("down brokers", text, code="stop-not-tolerated")]


def held_by_grace(state: ClusterState, batch: Collection[int]) -> list[Reason]:
    """Return the partitions of these brokers that are healthy only because of --isr-grace. A stop
    waits until they are fully in sync."""
    stopped = set(batch)
    affected = [partition for partition in state.in_grace if stopped & set(partition.replicas)]
    if not affected:
        return []
    names = some(", ", list(map(str, affected)), "partitions")
    text = f"waiting for {some_brokers(missing(*affected))} to rejoin the ISR of {names}"
    return [Reason("in grace", text, code="under-replicated", is_transient=True)]


def describe(state: ClusterState) -> str:
    """Return which partitions are out of sync but do not delay the run, "" if there are none."""
    if state.blocking_broker_id is not None:
        return (
            "every under-replicated partition is waiting only for its replica on broker "
            f"{state.blocking_broker_id}, so this broker is restarted next"
        )
    accepted = [partition for partition in state.ignored if partition not in state.in_grace]
    if not accepted:
        return ""
    names = some(", ", list(map(str, accepted)), "partitions")
    brokers = some_brokers(missing(*accepted))
    return f"accepted as out of sync on {brokers} (--accept-out-of-sync): {names}"
