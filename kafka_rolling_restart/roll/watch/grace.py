"""--isr-grace: which replicas have been out of the ISR too briefly to make the cluster
unhealthy."""

import math
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from kafka_rolling_restart.model.cluster_state import Partition, ReplicaId
from kafka_rolling_restart.rules.out_of_sync import missing


@dataclass
class ReplicaGrace:
    """Remembers since when each replica has been out of the ISR (monotonic s)."""

    _since: dict[ReplicaId, float] | None = None
    _flapping: set[ReplicaId] = field(default_factory=set)  # seen to drop out and rejoin

    def note(self, behind: Iterable[Partition], restarted: Collection[int], now: float) -> None:
        # at the first look, a replica may have been out for hours
        before, new = ({}, -math.inf) if self._since is None else (self._since, now)
        out = [(str(partition), node) for partition in behind for node in missing(partition)]
        self._since = {replica: before.get(replica, new) for replica in out}
        rejoined = before.keys() - self._since.keys()
        self._flapping |= {replica for replica in rejoined if replica[1] not in restarted}

    def is_brief(self, partition: Partition, restarted: Collection[int], after: float) -> bool:
        """Return whether all its missing replicas dropped out ``after`` that time. On a broker that
        was just ``restarted``, a replica that drops out is a warning sign, unless it flapped
        before.
        """
        replicas = [(str(partition), node) for node in missing(partition)]
        return all(
            (self._since or {})[replica] > after
            and (replica[1] not in restarted or replica in self._flapping)
            for replica in replicas
        )


def keeps_min_isr(partition: Partition, min_in_sync: Mapping[str, int]) -> bool:
    """Return whether a partition accepts writes with acks=all. An unknown min.insync.replicas is
    treated as all replicas but one."""
    needed = min_in_sync.get(partition.topic, len(partition.replicas) - 1)
    return partition.leader is not None and len(partition.isr) >= needed


@dataclass
class CountGrace:
    """The same for the metrics, which only count partitions: the grace applies to the time for
    which the count has been above zero."""

    _since: float | None = -math.inf  # None while it is zero
    _restarted: frozenset[int] = frozenset()
    is_in_use: bool = False  # at the last look

    def covers(
        self, count: int | None, restarted: frozenset[int], now: float, grace: float
    ) -> bool:
        """Note a count, None if it is not known, and return whether the grace covers it."""
        if restarted - self._restarted:  # their replicas have to catch up first
            self._since = -math.inf
        self._restarted = restarted
        if count is not None and count <= 0:
            self._since = None
        elif self._since is None:
            self._since = now
        self.is_in_use = self._since is not None and now - self._since < grace
        return self.is_in_use
