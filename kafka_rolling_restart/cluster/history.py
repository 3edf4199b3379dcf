"""What the health checks remember from one check to the next."""

import math
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from kafka_rolling_restart.cluster.jvms import Jvms
from kafka_rolling_restart.metrics.freshness import Freshness
from kafka_rolling_restart.model.ages import ReasonAges
from kafka_rolling_restart.model.broker import MetricsReading
from kafka_rolling_restart.model.cluster_state import ClusterState
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Membership
from kafka_rolling_restart.model.observation import NodeObservation


@dataclass
class History:
    state: ClusterState | None = None  # at the last check, if the brokers can be queried
    reason_ages: ReasonAges = field(default_factory=ReasonAges)
    freshness: Freshness = field(default_factory=Freshness)
    jvms: Jvms = field(default_factory=Jvms)
    absent: frozenset[int] = frozenset()  # when the registry last listed the members
    # how long the last reads of the state took
    state_s: deque[float] = field(default_factory=lambda: deque([0.0], maxlen=5))
    read_at: float = -math.inf  # when the metrics of all brokers were last read
    # the nodes whose metrics are unreadable, with the first and the last time that they were
    unanswered: dict[int, tuple[float, float]] = field(default_factory=dict)
    last: Mapping[int, NodeObservation] = field(default_factory=dict)  # at the last health check

    def learn(self, readings: Mapping[int, MetricsReading]) -> None:
        """Record the JVMs in the first readings. A later check does not count the same readings as
        new."""
        for broker_id, reading in readings.items():
            self.freshness.lag(broker_id, reading)
            if reading.jvm is not None:
                self.jvms.found_in_metrics(broker_id, reading.jvm)
                self.freshness.count({broker_id: reading})

    def note_check(self, observations: Mapping[int, NodeObservation], now: float) -> None:
        self.unanswered = {
            node_id: (self.unanswered.get(node_id, (now, now))[0], now)
            for node_id, observation in observations.items()
            if observation.reading.shows_metrics and observation.reading.metrics is None
        }
        self.last = {
            node_id: replace(observation, unanswered_s=self._unanswered_s(node_id))
            for node_id, observation in observations.items()
        }

    def _unanswered_s(self, node_id: int) -> float:
        since, until = self.unanswered.get(node_id, (0.0, 0.0))
        return until - since

    def observation(
        self,
        node_id: int,
        member: Membership,
        reading: MetricsReading,
        process: HostProcess | None = None,
        replacements: int = 0,
    ) -> NodeObservation:
        """Combine what a node shows now with what is known of it."""
        return NodeObservation(
            member,
            reading,
            lag_s=self.freshness.lag(node_id, reading),
            has_moved_on=self.freshness.moved_on(node_id, reading),
            on_host=process,
            own_jvm=self.jvms.own(node_id),
            was_restarted=self.jvms.was_restarted(node_id),
            replacements=replacements,
            unanswered_s=self._unanswered_s(node_id),
        )

    def observations(
        self, members: Mapping[int, Membership], readings: Mapping[int, MetricsReading]
    ) -> dict[int, NodeObservation]:
        """Return an `observation` of each node. A new JVM is reported once, and then accepted."""
        return {
            node_id: self.observation(
                node_id, members[node_id], reading, None, self.jvms.notice(node_id, reading.jvm)
            )
            for node_id, reading in readings.items()
        }
