"""Tells a single GC pause of a broker from a broker that keeps pausing, as with a full heap."""

from dataclasses import replace

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.cluster_state import CAUGHT_UP_S, Quorum, QuorumReplica
from kafka_rolling_restart.registry.base import Registry

LONGEST_PAUSE_S = 8.0  # after 9 s, KRaft fences the broker
APART_S = 120.0  # two long pauses of one broker within this time make the cluster unhealthy
POLL_S = 0.5


class Pauses:
    """Remembers when each broker last paused for longer than a health check allows."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._seen_at: dict[int, float] = {}

    def is_single(self, broker_id: int, began: float) -> bool:
        """Return whether a pause that had begun by then is the broker's only recent one."""
        last = self._seen_at.get(broker_id)
        return last is None or not last < began < last + APART_S

    def note(self, *broker_ids: int) -> None:
        """Note that these brokers were paused until now."""
        self._seen_at |= dict.fromkeys(broker_ids, self._clock.now())

    def wait_out(self, quorum: Quorum, registry: Registry) -> tuple[Quorum, set[int]]:
        """Return the quorum, after the nodes that are behind because of a single pause have had a
        few seconds to catch up; and those nodes."""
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
            resumed = {n: own for n in paused if (own := later.replica(n)) and own.is_caught_up}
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
