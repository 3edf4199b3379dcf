"""What one read of the cluster, made right before a stop, shows to be wrong.

These functions share that read. As rows of the gate, each would need requests of its own.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from kafka_rolling_restart.model.broker import MetricsReading, counted
from kafka_rolling_restart.model.cluster_state import ClusterState
from kafka_rolling_restart.model.membership import Membership
from kafka_rolling_restart.model.observation import NodeObservation
from kafka_rolling_restart.model.verdict import Reason
from kafka_rolling_restart.rules.health import UNDER_REPLICATED, judge_partitions
from kafka_rolling_restart.rules.liveness import why_unreliable
from kafka_rolling_restart.rules.out_of_sync import held_by_grace
from kafka_rolling_restart.settings.run import AvailabilityRule


@dataclass(frozen=True)
class ClusterRead:
    members: Mapping[int, Membership]
    state: ClusterState | None  # None if the brokers cannot be queried by Kafka's protocol
    repeated_pauses: Sequence[Reason]  # brokers that answered slowly, and then paused again
    # The rest comes from the metrics, which are read only if the state is not enough.
    readings: Mapping[int, MetricsReading] = field(default_factory=dict)
    other_brokers: Mapping[int, NodeObservation] = field(default_factory=dict)  # outside the batch
    is_count_in_grace: bool = False  # --isr-grace covers the under-replicated partitions in them


def partitions_in_metrics(read: ClusterRead) -> list[Reason]:
    """Return the under-replicated and offline partitions that the metrics count."""
    ignored = len(read.state.ignored) if read.state else 0
    reasons = []
    for reason in judge_partitions(read.readings, ignored):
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
