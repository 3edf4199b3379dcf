"""Tells a single GC pause of a broker from a broker that keeps pausing, as with a full heap."""

from dataclasses import replace

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.cluster_state import CAUGHT_UP_S, Quorum, QuorumReplica
from kafka_rolling_restart.registry.base import Registry

LONGEST_PAUSE_S = 8.0  # after 9 s, KRaft fences the broker
MIN_TIME_BETWEEN_PAUSES_S = 120.0  # a second long pause within it makes the cluster unhealthy
POLL_S = 0.5


class Pauses:
    """Remembers when each broker last paused for longer than a health check allows."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._seen_at: dict[int, float] = {}

    def is_single(self, broker_id: int, began: float) -> bool:
        """Return whether a pause that had begun by then is the broker's only recent one."""
        last = self._seen_at.get(broker_id)
        return last is None or not last < began < last + MIN_TIME_BETWEEN_PAUSES_S

    def note(self, *broker_ids: int) -> None:
        """Note that these brokers were paused until now."""
        self._seen_at |= dict.fromkeys(broker_ids, self._clock.now())

    def wait_out(self, quorum: Quorum, registry: Registry) -> tuple[Quorum, set[int]]:
        """Give the nodes that lag because of a single pause a few seconds to catch up. Return the
        quorum after that, and the nodes that were waited for."""
        now = self._clock.now()
        behind = {
            node.id: node.behind_s
            for node in (*quorum.voters, *quorum.observers)
            if node.behind_s and CAUGHT_UP_S < node.behind_s < LONGEST_PAUSE_S
        }
        paused = {node for node in behind if self.is_single(node, now - behind[node])}
        waited_for = set(paused)
        until = now + LONGEST_PAUSE_S - min(behind.values(), default=0.0)
        while paused and self._clock.now() < until:
            self._clock.sleep(POLL_S)
            try:
                later = registry.quorum(LONGEST_PAUSE_S)
            except RegistryUnavailable:
                break
            if later is None or later.epoch != quorum.epoch:
                break
            resumed = {}
            for node_id in paused:
                replica = later.replica(node_id)
                if replica is not None and replica.is_caught_up:
                    resumed[node_id] = replica
            quorum = _with_replicas(quorum, resumed)
            paused -= resumed.keys()
        self.note(*behind)
        return quorum, waited_for


def _with_replicas(quorum: Quorum, replicas: dict[int, QuorumReplica]) -> Quorum:
    return replace(
        quorum,
        voters=tuple(replicas.get(node.id, node) for node in quorum.voters),
        observers=tuple(replicas.get(node.id, node) for node in quorum.observers),
    )
