"""What is remembered from one look at the cluster to the next."""

import math
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field

from kafka_rolling_restart.hosts.base import FoundProcess
from kafka_rolling_restart.metrics.freshness import Freshness
from kafka_rolling_restart.model.ages import ReasonAges
from kafka_rolling_restart.model.broker import Sample
from kafka_rolling_restart.model.cluster_state import ClusterState
from kafka_rolling_restart.model.observation import Observation
from kafka_rolling_restart.model.sighting import OnHost, Sighting
from kafka_rolling_restart.roll.watch.jvms import Jvms


@dataclass
class History:
    state: ClusterState | None = None  # at the last check, if Kafka's protocol is spoken
    reason_ages: ReasonAges = field(default_factory=ReasonAges)
    freshness: Freshness = field(default_factory=Freshness)
    jvms: Jvms = field(default_factory=Jvms)
    absent: frozenset[int] = frozenset()  # when the registry last listed the members
    state_s: deque[float] = field(default_factory=lambda: deque([0.0], 5))  # the last reads of it
    healthy_at: float = -math.inf  # when the last check of the last complete streak began
    is_outdated: bool = False  # tasks have run since then, and may have changed something
    # from when until when the metrics of a node were unreadable, if they still are
    unanswered: dict[int, tuple[float, float]] = field(default_factory=dict)

    def learn(self, readings: Mapping[int, Sample]) -> None:
        """Record the JVMs in the first readings. A later check does not count the same readings as
        new."""
        for broker_id, reading in readings.items():
            self.freshness.lag(broker_id, reading)
            if reading.jvm is not None:
                self.jvms.found_in_metrics(broker_id, reading.jvm)
                self.freshness.count({broker_id: reading})

    def note_unanswered(self, readings: Mapping[int, Sample], now: float) -> None:
        self.unanswered = {
            node_id: (self.unanswered.get(node_id, (now, now))[0], now)
            for node_id, reading in readings.items()
            if reading.shows_metrics and reading.metrics is None
        }

    def sighting(
        self,
        node_id: int,
        member: Observation,
        sample: Sample,
        process: FoundProcess | None = None,
        replacements: int = 0,
    ) -> Sighting:
        """Combine what a node shows now with what is known of it."""
        since, until = self.unanswered.get(node_id, (0.0, 0.0))
        found = None
        if process is not None:
            found = OnHost(process.presence, process.jvm, process.is_stopping)
        return Sighting(
            member,
            sample,
            lag_s=self.freshness.lag(node_id, sample),
            has_moved_on=self.freshness.moved_on(node_id, sample),
            on_host=found,
            own_jvm=self.jvms.own(node_id),
            was_restarted=self.jvms.was_restarted(node_id),
            replacements=replacements,
            unanswered_s=until - since,
        )

    def sightings(
        self, members: Mapping[int, Observation], readings: Mapping[int, Sample]
    ) -> dict[int, Sighting]:
        """Do the same for a check, which reports each new JVM once, and then accepts it."""
        return {
            node_id: self.sighting(
                node_id, members[node_id], sample, None, self.jvms.notice(node_id, sample.jvm)
            )
            for node_id, sample in readings.items()
        }
