"""The leaders that have lost all their followers, until the same partitions show otherwise.

One Metadata response is not enough. A new partition begins with a full ISR, although no follower
has fetched from it, and a leader that is stopped leads nothing.
"""

from collections.abc import Collection

from kafka_rolling_restart.model.cluster_state import ClusterState, Partition
from kafka_rolling_restart.rules.replication import find_isolated, find_still_alone


class LoneLeaders:
    def __init__(self) -> None:
        # by leader: the partitions on which it was alone when it was first seen without followers
        self._partitions: dict[int, list[Partition]] = {}

    def note(self, state: ClusterState, down: Collection[int]) -> frozenset[int]:
        """Return the brokers that have no in-sync follower now, or have had none and not regained
        one. ``down`` are the brokers that are absent or unreadable."""
        partitions = {}
        for leader, earlier in self._partitions.items():
            alone = find_still_alone(state, earlier)
            # A partition that is no longer listed may also have been deleted, or have lost records
            # in an unclean election. So the leader must be running, and have a follower too.
            has_follower = leader not in state.without_followers and leader not in down
            if alone and not (len(alone) < len(earlier) and has_follower):
                partitions[leader] = alone
        for leader in state.without_followers - partitions.keys():
            partitions[leader] = find_isolated(state, [leader])
        self._partitions = partitions
        return frozenset(partitions)
