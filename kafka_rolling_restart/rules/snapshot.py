"""What one check saw of the cluster as a whole, to be shown to operators. It decides nothing."""

from collections.abc import Collection, Mapping

from kafka_rolling_restart.model.broker import UNKNOWN_CONTROLLER, MetricsReading
from kafka_rolling_restart.model.cluster_state import ClusterState
from kafka_rolling_restart.model.membership import Membership
from kafka_rolling_restart.model.verdict import Snapshot
from kafka_rolling_restart.rules.health import count_offline_in_metrics


def take_snapshot(
    at: float,
    members: Mapping[int, Membership],
    readings: Mapping[int, MetricsReading],
    state: ClusterState | None,
) -> Snapshot:
    """Return what the registry, the metrics and the cluster itself reported in one check."""
    absent = {node_id for node_id, member in members.items() if member.is_absent}
    missing = absent | {node_id for node_id, reading in readings.items() if not reading.metrics}
    return Snapshot(
        at=at,
        under_replicated=count_under_replicated(readings, state, missing),
        controller=_controller(readings, state),
        missing=frozenset(missing),
        releases=() if state is None else state.releases,
        offline=_count_offline(readings, state),
    )


def count_under_replicated(
    readings: Mapping[int, MetricsReading], state: ClusterState | None, missing: Collection[int]
) -> int | None:
    """Return the number of under-replicated partitions, None if no source shows it. The higher
    number of the two sources counts, as for health.

    0 is not believed while nodes are ``missing``: for a few seconds after a broker was killed, the
    others still list it in the ISR (9 s in KRaft).
    """
    totals = []
    metrics = [reading.metrics for reading in readings.values()]
    counts = [None if numbers is None else numbers.under_replicated for numbers in metrics]
    known = [count for count in counts if count is not None]
    is_complete = len(known) == len(counts)
    if known and (is_complete or sum(known)):  # 0 from only some brokers proves nothing
        totals.append(sum(known))
    if state is not None and not state.unknown:
        totals.append(len(state.under_replicated) + len(state.ignored))
    count = max(totals, default=None)
    if missing and not count:
        return None
    return count


def _count_offline(
    readings: Mapping[int, MetricsReading], state: ClusterState | None
) -> int | None:
    counts = [count_offline_in_metrics(readings, state)]
    if state is not None and not state.unknown:
        accepted = [partition for partition in state.ignored if partition.leader is None]
        counts.append(len(state.offline) + len(accepted))
    return max((count for count in counts if count is not None), default=None)


def _controller(readings: Mapping[int, MetricsReading], state: ClusterState | None) -> int | None:
    if state is not None and state.quorum is not None:
        leader = state.quorum.leader
        return None if leader == UNKNOWN_CONTROLLER else leader
    active = [
        broker_id
        for broker_id, reading in readings.items()
        if reading.metrics is not None and reading.metrics.active_controllers
    ]
    return active[0] if len(active) == 1 else None
