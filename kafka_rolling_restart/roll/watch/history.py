"""What is remembered from one health check to the next."""

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field

from kafka_rolling_restart.metrics.freshness import Freshness
from kafka_rolling_restart.model.ages import JvmTracker, ReasonAges
from kafka_rolling_restart.model.broker import Jvm, Sample
from kafka_rolling_restart.model.cluster_state import ClusterState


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
    state_s: deque[float] = field(default_factory=lambda: deque([0.0], 5))  # the last reads of it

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
