"""What is remembered from one health check to the next."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from kafka_rolling_restart.metrics.freshness import Freshness
from kafka_rolling_restart.model.ages import JvmTracker, ReasonAges
from kafka_rolling_restart.model.broker import Jvm, Sample
from kafka_rolling_restart.model.cluster_state import ClusterState, Placement
from kafka_rolling_restart.rules import out_of_sync
from kafka_rolling_restart.rules.out_of_sync import Accepted


@dataclass
class History:
    """What earlier checks showed, above all which process is which broker's."""

    state: ClusterState | None = None  # at the last check, if Kafka's protocol is spoken
    reason_ages: ReasonAges = field(default_factory=ReasonAges)
    freshness: Freshness = field(default_factory=Freshness)
    jvms: JvmTracker = field(default_factory=JvmTracker)
    # ids of brokers by the start and the name of their JVMs
    owners: dict[tuple[int, str], int] = field(default_factory=dict)
    restarted: dict[int, Jvm] = field(default_factory=dict)  # since this run restarted the broker
    absent: frozenset[int] = frozenset()  # when the registry last told the members
    round_s: float | None = None  # the quickest round of questions about the partitions

    def learn(self, readings: Mapping[int, Sample]) -> None:
        """Take the JVMs in these first readings for the brokers' own. A later check does not count
        the same readings as new."""
        for broker_id, reading in readings.items():
            self.freshness.lag(broker_id, reading)
            if reading.jvm is not None:
                self.expect(broker_id, reading.jvm)
                self.freshness.count({broker_id: reading})

    def expect(self, broker_id: int, jvm: Jvm) -> None:
        """Take this JVM for the broker's own."""
        self.jvms.expect(broker_id, jvm)
        self.owners[jvm.start_ms, jvm.name] = broker_id

    def is_new(self, broker_id: int, reading: Sample) -> bool:
        """Return whether a reading surely did not come out of a cache."""
        is_fresh = self.freshness.lag(broker_id, reading) == 0
        return is_fresh and self.freshness.moved_on(broker_id, reading)


@dataclass
class OutOfSync:
    """Which partitions may be out of sync, and for how long they have all waited for one broker."""

    patience_s: float = 60.0  # for a broker whose partitions do not come back in sync
    down: frozenset[int] = frozenset()  # brokers that were no members or silent at the last check
    _accepted: Accepted | None = None
    _waiting: frozenset[str] = frozenset()
    _waiting_since: float = 0.0

    def without_ignored(
        self, state: ClusterState, accepted: Collection[str], next_ids: Collection[int], now: float
    ) -> ClusterState:
        """Return the state without the partitions that do not hold up the run: the ``accepted``
        ones, and all others if they wait for one of the brokers to be restarted next, and that
        broker is stuck."""
        if state.unknown or not state.sources:
            return state
        if self._accepted is None:  # later, no more replicas of them may be out of sync than now
            self._accepted = out_of_sync.accepted_now(state, accepted)
        ignored = out_of_sync.without_ignored(state, self._accepted, next_ids)
        if self._is_stuck(ignored, now):
            return ignored
        return out_of_sync.without_ignored(state, self._accepted, ())

    def without_accepted(self, placement: Placement, members: Collection[int]) -> Placement:
        return out_of_sync.without_accepted(placement, self._accepted or {}, members)

    def _is_stuck(self, state: ClusterState, now: float) -> bool:
        """Return whether the partitions that wait for one broker have waited for long, and none of
        them came back in sync: a broker that catches up needs no restart. While the broker is
        down, it cannot catch up, so this time does not count."""
        waiting = frozenset(map(str, state.ignored if state.blocking_broker_id is not None else ()))
        is_down = state.blocking_broker_id in self.down
        if is_down or not self._waiting or not waiting >= self._waiting:
            self._waiting_since = now
        self._waiting = waiting
        return now - self._waiting_since >= self.patience_s
