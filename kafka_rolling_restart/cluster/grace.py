"""--isr-grace: which drops from the ISR are too brief to make the cluster unhealthy."""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from kafka_rolling_restart.model.broker import MetricsReading
from kafka_rolling_restart.model.cluster_state import ClusterState, Partition, ReplicaId
from kafka_rolling_restart.rules.out_of_sync import missing
from kafka_rolling_restart.rules.snapshot import count_under_replicated

MIN_TIME_BETWEEN_DROPS_S = 120.0  # a broker that drops out again sooner loses its grace


@dataclass
class ReplicaGrace:
    """Remembers when each replica has been out of the ISR. Times are monotonic seconds."""

    _since: dict[ReplicaId, float] | None = None
    _rejoined: set[ReplicaId] = field(default_factory=set)  # seen to drop out and rejoin
    # partitions with a replica that has dropped out more than once, by that replica
    _flapping: dict[ReplicaId, Partition] = field(default_factory=dict)

    def note(self, behind: Iterable[Partition], restarted: Collection[int], now: float) -> None:
        """Record which partitions are under-replicated now."""
        before = self._since or {}
        # At the first check, a replica may have been out of the ISR for hours.
        dropped_at = -math.inf if self._since is None else now
        self._since = {}
        for partition in behind:
            for broker_id in missing(partition):
                replica = (str(partition), broker_id)
                self._since[replica] = before.get(replica, dropped_at)
                if replica in self._rejoined and broker_id not in restarted:
                    self._flapping[replica] = partition
        for name, broker_id in before.keys() - self._since.keys():
            if broker_id not in restarted:
                self._rejoined.add((name, broker_id))

    def is_brief(self, partition: Partition, restarted: Collection[int], after: float) -> bool:
        """Return whether all its missing replicas dropped out ``after`` that time. On a broker that
        was just ``restarted``, a replica that drops out is a warning sign, unless it flapped
        before.
        """
        replicas = [(str(partition), node) for node in missing(partition)]
        return all(
            (self._since or {})[replica] > after
            and (replica[1] not in restarted or replica in self._rejoined)
            for replica in replicas
        )

    def relied_on(self, batch: Collection[int], min_isr: Mapping[str, int]) -> list[ReplicaId]:
        """Return the flapping replicas whose partitions go under min ISR if they drop out while
        the brokers of ``batch`` are stopped."""
        relied_on = []
        for (name, broker_id), partition in self._flapping.items():
            running = set(partition.replicas).difference(batch)
            if broker_id not in running or len(running) == len(partition.replicas):
                continue
            if len(running) - 1 < _min_isr_of(partition, min_isr):
                relied_on.append((name, broker_id))
        return sorted(relied_on)


@dataclass
class BrokerDrops:
    """Tells a broker that keeps dropping out of the ISR, as with a dying disk, from one blip.

    A broker drops out when several of its replicas are out of the ISR at the same time. A single
    replica says more about its partition than about its broker.
    """

    _is_repeat: dict[int, bool] = field(default_factory=dict)  # of the brokers that are out now
    _last_out_at: dict[int, float] = field(default_factory=dict)

    def find_unstable(self, behind: Iterable[Partition], now: float) -> frozenset[int]:
        """Record the under-replicated partitions. Return the brokers that have dropped out again
        soon after the previous time."""
        counts = Counter(broker_id for partition in behind for broker_id in missing(partition))
        is_repeat = {}
        for broker_id, replicas in counts.items():
            if replicas < 2:
                continue
            in_sync_s = now - self._last_out_at.get(broker_id, -math.inf)
            is_repeat[broker_id] = self._is_repeat.get(
                broker_id, in_sync_s < MIN_TIME_BETWEEN_DROPS_S
            )
            self._last_out_at[broker_id] = now
        self._is_repeat = is_repeat
        return frozenset(broker_id for broker_id in is_repeat if is_repeat[broker_id])


def _min_isr_of(partition: Partition, min_isr: Mapping[str, int]) -> int:
    """Return min.insync.replicas as Kafka 3.7 and later apply it: at most the replication factor.
    An unknown value is treated as all replicas but one."""
    replicas = len(partition.replicas)
    return min(min_isr.get(partition.topic, replicas - 1), replicas)


def keeps_min_isr(partition: Partition, min_in_sync: Mapping[str, int]) -> bool:
    """Return whether a partition accepts writes with acks=all."""
    if partition.leader is None:
        return False
    return len(partition.isr) >= _min_isr_of(partition, min_in_sync)


@dataclass
class CountGrace:
    """The grace for metrics, which only count partitions. It applies to how long the count has been
    above zero."""

    _since: float | None = -math.inf  # when the count rose; None while it is zero
    _restarted: frozenset[int] = frozenset()
    is_in_use: bool = False  # it covered the count at the last check

    def covers_readings(
        self,
        readings: Mapping[int, MetricsReading],
        state: ClusterState | None,
        restarted: frozenset[int],
        now: float,
        grace: float,
    ) -> bool:
        """Record what the metrics count beyond the ignored partitions, and return whether the grace
        covers that."""
        count = count_under_replicated(readings, None, ())
        if count is not None and state is not None:
            count -= len(state.ignored)
        if not any(reading.shows_metrics for reading in readings.values()):
            count = 0
        if restarted - self._restarted:  # their replicas have to catch up first
            self._since = -math.inf
        self._restarted = restarted
        if count is not None and count <= 0:
            self._since = None
        elif self._since is None:
            self._since = now
        self.is_in_use = self._since is not None and now - self._since < grace
        return self.is_in_use
