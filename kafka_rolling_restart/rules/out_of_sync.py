"""Which partitions may be out of sync while the cluster counts as healthy. Pure decisions."""

from collections.abc import Collection, Mapping
from dataclasses import replace

from kafka_rolling_restart.model.cluster_state import (
    ClusterState,
    Partition,
    Placement,
    Replicas,
)
from kafka_rolling_restart.model.verdict import some
from kafka_rolling_restart.rules.availability import some_brokers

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


def accepted_now(state: ClusterState, names: Collection[str]) -> Accepted:
    """Return what is out of sync now of the topics and partitions in ``names``
    (--accept-out-of-sync)."""
    return {
        str(partition): missing(partition)
        for partition in (*state.under_replicated, *state.offline)
        if partition.topic in names or str(partition) in names
    }


def without_ignored(
    state: ClusterState, accepted: Accepted, next_ones: Collection[int]
) -> ClusterState:
    """Return the state without the partitions that the run does not wait for: the ``ignored`` ones.

    These are the ``accepted`` ones, if no more of their replicas are out of sync than before; and
    all others, if they wait only for one broker, which is in ``next_ones``, the ids to restart
    next: its stop takes no in-sync replica from them, and maybe only its restart repairs them.
    """
    partitions = {*state.under_replicated, *state.offline}
    ignored, awaited = set[Partition](), set[frozenset[int]]()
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
    are no ``members``: no stop waits for them, except that of the last replica in sync. Those on
    members may only be catching up."""
    if not accepted:  # there may be 200,000 partitions
        return placement

    def remaining(name: str, replicas: Replicas) -> Replicas:
        if name not in accepted or len(replicas.in_sync) < 2:
            return replicas
        lost = accepted[name].difference(replicas.in_sync).difference(members)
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


def describe(state: ClusterState) -> str:
    """Return which partitions are out of sync but do not delay the run, "" if there are none."""
    if state.blocking_broker_id is not None:
        return (
            "every partition that is out of sync waits only for its replica on broker "
            f"{state.blocking_broker_id}, so this broker is restarted next"
        )
    if not state.ignored:
        return ""
    names = some(", ", list(map(str, state.ignored)), "partitions")
    brokers = some_brokers(missing(*state.ignored))
    return f"accepted as out of sync on {brokers} (--accept-out-of-sync): {names}"
