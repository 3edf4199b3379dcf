"""The reads of the cluster right before a stop, and what they show to be wrong.

Several conditions share one read. As rows of the gate, each would need requests of its own.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from statistics import median

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.grace import CountGrace
from kafka_rolling_restart.cluster.history import History
from kafka_rolling_restart.cluster.listeners import PAUSE_THRESHOLD_S, Listeners
from kafka_rolling_restart.cluster.metrics import ClusterMetrics
from kafka_rolling_restart.model.broker import Broker, MetricsReading, counted
from kafka_rolling_restart.model.cluster_state import ClusterState, Quorum
from kafka_rolling_restart.model.membership import Membership
from kafka_rolling_restart.model.observation import NodeObservation
from kafka_rolling_restart.model.verdict import Reason
from kafka_rolling_restart.registry.base import Registry
from kafka_rolling_restart.rules.health import UNDER_REPLICATED, judge_cluster, judge_partitions
from kafka_rolling_restart.rules.liveness import why_not_running, why_unreliable
from kafka_rolling_restart.rules.out_of_sync import held_by_grace
from kafka_rolling_restart.settings.run import AvailabilityRule

MAX_READING_AGE_S = 5.0  # older readings are repeated before a stop
# The timeout of each request right before a stop. It grows only for a cluster that is always slow:
# a broker that freezes meanwhile is fenced after 9 s, and then responds as if nothing had happened.
MIN_REQUEST_TIMEOUT_S = 8.0
MAX_REQUEST_TIMEOUT_S = 30.0


@dataclass(frozen=True)
class ClusterRead:
    members: Mapping[int, Membership]
    state: ClusterState | None  # None if the brokers cannot be queried by Kafka's protocol
    repeated_pauses: Sequence[Reason]  # brokers that answered slowly, and then paused again
    # The rest comes from the metrics, which are read only if the state is not enough.
    readings: Mapping[int, MetricsReading] = field(default_factory=dict)
    other_brokers: Mapping[int, NodeObservation] = field(default_factory=dict)  # outside the batch
    is_count_in_grace: bool = False  # --isr-grace covers the under-replicated partitions in them


@dataclass
class BeforeStop:
    """Shares its sources and its history with the health check, which creates it."""

    expected: Mapping[int, Broker]
    registry: Registry
    metrics: ClusterMetrics
    listeners: Listeners
    history: History
    count_grace: CountGrace
    read_state: Callable[[Collection[int], float], ClusterState | None]
    clock: Clock
    allow_cached: bool

    @property
    def usual_s(self) -> float:
        """How long the cluster usually takes to report its state."""
        return median(self.history.state_s)

    @property
    def request_timeout_s(self) -> float:
        """The timeout for each request right before a stop."""
        return min(max(MIN_REQUEST_TIMEOUT_S, 2 * self.usual_s), MAX_REQUEST_TIMEOUT_S)

    def check(
        self, timeout: float, batch: Collection[int], rule: AvailabilityRule
    ) -> tuple[list[Reason], Quorum | None]:
        """Check whether the cluster is still healthy enough to stop a batch, with ``timeout`` s for
        each request. Return the reasons against the stop, and the quorum if there is one."""
        read = self._read(timeout, batch, rule.isr_grace)
        reasons = [
            *read.repeated_pauses,
            *partitions_in_metrics(read),
            *unreliable_brokers(read, self.allow_cached),
            *judge_cluster(self.expected, read.members, read.state),
            *reassignments(read.state, rule),
            *partitions_in_grace(read, batch),
        ]
        return reasons, None if read.state is None else read.state.quorum

    def _read(self, timeout: float, batch: Collection[int], grace_s: float) -> ClusterRead:
        """Read the cluster once.

        Some registries return only the members, and a broker that has died stays a member for up to
        18 s. The metrics are then read too, as in a health check.
        """
        members = self.registry.observe(self.expected, timeout)
        usual_s = self.usual_s
        state = self.read_state(batch if len(batch) == 1 else (), timeout)
        repeated_pauses: list[Reason] = []
        if state and state.answered_at - state.asked_at > usual_s + PAUSE_THRESHOLD_S:
            repeated_pauses = self.listeners.pausing_again(set(state.sources).difference(batch))
        if state is not None and not self.count_grace.is_in_use:
            return ClusterRead(members, state, repeated_pauses)
        readings = self._read_fresh_metrics()
        is_count_in_grace = self.count_grace.covers_readings(
            readings, state, frozenset(), self.clock.now(), grace_s
        )
        others = {node_id: readings[node_id] for node_id in readings if node_id not in batch}
        observations = self.history.observations(members, others)
        return ClusterRead(
            members=self.registry.observe(self.expected, timeout),  # the metrics may have been slow
            state=state,
            repeated_pauses=repeated_pauses,
            readings=readings,
            other_brokers=observations,
            is_count_in_grace=is_count_in_grace,
        )

    def _read_fresh_metrics(self) -> dict[int, MetricsReading]:
        """Read all metrics, and repeat the readings that went stale while a slow one was made."""
        readings = self.metrics.read_all()
        now = self.clock.now()
        stale = {}
        for node_id, reading in readings.items():
            took_s = reading.answered_at - reading.asked_at
            if now - reading.answered_at > max(MAX_READING_AGE_S, took_s):
                stale[node_id] = self.metrics[node_id]
        readings |= self.metrics.read(stale)
        self.history.read_at = self.clock.now()
        return readings

    def others_not_running(
        self, stopping: Collection[int], timeout: float, is_urgent: bool = False
    ) -> list[Reason]:
        """Return which other brokers are shutting down or refuse connections, by their metrics.
        Those that were just read are only read again if it ``is_urgent``; slow ones are left to the
        health checks."""
        if self.clock.now() - self.history.read_at < MAX_READING_AGE_S and not is_urgent:
            return []
        last = {node_id: observation.reading for node_id, observation in self.history.last.items()}
        slow = [node for node in last if last[node].answered_at - last[node].asked_at > timeout]
        sources = {
            node_id: source
            for node_id, source in self.metrics.items()
            if source.shows_metrics and node_id not in stopping and node_id not in slow
        }
        readings = self.metrics.read(sources, timeout)
        self.history.read_at = self.clock.now()
        reasons: list[Reason] = []
        for node_id, reading in readings.items():
            reasons += why_not_running(node_id, reading)
        return reasons


def partitions_in_metrics(read: ClusterRead) -> list[Reason]:
    """Return the under-replicated and offline partitions that the metrics count."""
    reasons = []
    for reason in judge_partitions(read.readings, read.state):
        is_transient = read.is_count_in_grace and reason.code == UNDER_REPLICATED
        reasons.append(replace(reason, is_transient=is_transient))
    return reasons


def unreliable_brokers(read: ClusterRead, allow_cached: bool) -> list[Reason]:
    """Return the other brokers whose metrics do not show them running in their known process."""
    reasons: list[Reason] = []
    for broker_id, observation in read.other_brokers.items():
        reasons += why_unreliable(broker_id, observation, allow_cached)
    return reasons


def partitions_in_grace(read: ClusterRead, batch: Collection[int]) -> list[Reason]:
    """Return the partitions of the batch that are healthy only because of --isr-grace."""
    return held_by_grace(read.state, batch) if read.state else []


def reassignments(state: ClusterState | None, rule: AvailabilityRule) -> list[Reason]:
    """Return the reassignment that the run has to wait for, if there is one."""
    if not rule.waits_for_reassignments or (state and state.unknown):
        return []
    if state is None or state.reassigned is None:
        text = "the reassignment status is unknown"
    elif state.reassigned:
        text = f"{counted(state.reassigned, 'partition')} being reassigned"
    else:
        return []
    return [Reason("reassignment", text, code="reassignment-goes-on")]
