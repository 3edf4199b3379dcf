"""The leaders that have lost all their followers, until the same partitions show otherwise.

One Metadata response is not enough. A new partition begins with a full ISR, although no follower
has fetched from it, and a leader that is stopped leads nothing.
"""

from collections.abc import Collection

from kafka_rolling_restart.model.cluster_state import ClusterState, Partition
from kafka_rolling_restart.registry.base import Registry
from kafka_rolling_restart.rules.out_of_sync import is_named, missing
from kafka_rolling_restart.rules.replication import find_isolated, find_still_alone

MAX_TOPICS = 100  # in one request


class LoneLeaders:
    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        # by leader: the partitions on which it has been alone since it was seen without followers
        self._partitions: dict[int, list[Partition]] = {}

    def note(self, state: ClusterState, accepted: Collection[str]) -> frozenset[int]:
        """Return the brokers that have no in-sync follower now, or have had none and not regained
        one. A broker that has lost only a single follower is not remembered, and neither are the
        ``accepted`` topics and partitions (--accept-out-of-sync), which may never regain one."""

        def find_alone(leader: int) -> list[Partition]:
            return [item for item in find_isolated(state, [leader]) if not is_named(item, accepted)]

        partitions = {}
        for leader, earlier in self._partitions.items():
            alone = find_still_alone(state, earlier)
            if alone and not self._has_follower(leader, set(earlier).difference(alone)):
                partitions[leader] = list(dict.fromkeys([*alone, *find_alone(leader)]))
        for leader in state.without_followers - partitions.keys():
            alone = find_alone(leader)
            if len(missing(*alone)) >= 2:
                partitions[leader] = alone
        self._partitions = partitions
        return state.without_followers.union(partitions)

    def _has_follower(self, leader: int, partitions: Collection[Partition]) -> bool:
        """Return whether a leader has a follower on one of these partitions, on which it is no
        longer alone. They may also have been deleted, or have had an unclean leader election."""
        names = set(map(str, partitions))
        topics = sorted({partition.topic for partition in partitions})[:MAX_TOPICS]
        for topic in self._registry.replicas(topics) if topics else ():
            for number, replicas in enumerate(topic.partitions):
                is_followed = leader in replicas.in_sync and len(replicas.in_sync) > 1
                if is_followed and f"{topic.name}-{number}" in names:
                    return True
        return False
