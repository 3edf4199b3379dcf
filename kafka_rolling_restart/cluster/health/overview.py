"""The overview that --health adds to its verdict, and the gate's checks for --broker-ids."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster import gate_checks
from kafka_rolling_restart.cluster.health.checker import Checker
from kafka_rolling_restart.cluster.watch import ClusterWatch, RollPosition
from kafka_rolling_restart.errors import RegistryUnavailable, UsageError
from kafka_rolling_restart.incident import with_steps
from kafka_rolling_restart.model.broker import Broker, ranges
from kafka_rolling_restart.model.cluster_state import Placement
from kafka_rolling_restart.model.inspection import Inspection
from kafka_rolling_restart.model.offline_replicas import find_offline_replicas
from kafka_rolling_restart.model.verdict import Health, Problem, Reason, Verdict
from kafka_rolling_restart.rules.availability import topic_impact, why_impact_is_unknown
from kafka_rolling_restart.rules.replication import describe_without_metadata

OVERVIEW_S = 10.0
OVERVIEW_IF_UNHEALTHY_S = 1.5  # it decides nothing then, and may be waiting for a dead broker
PARTITION_CODES = ("under-replicated", "offline-partitions")
NOT_HEALTHY = Reason("health", "the cluster is not healthy", code="cluster-not-healthy")


def inspect(checker: Checker, verdict: Verdict, ids: Sequence[int], clock: Clock) -> Inspection:
    """Return what is known after the check that gave this ``verdict``, and whether the nodes
    ``ids`` may be stopped together. Raises `UsageError` if a healthy cluster has no such node."""
    watch = checker.watch
    snapshot = verdict.snapshot
    inspection = Inspection(
        verdict, to_stop=tuple(ids), reasons_not_to_stop=(NOT_HEALTHY,) if ids else ()
    )
    if watch is None or snapshot is None:
        return inspection
    registry = watch.registry
    state = watch.last_state
    is_healthy = verdict.health is Health.HEALTHY
    may_stop = is_healthy or _waits_only_for(ids, verdict, watch)
    limit = OVERVIEW_S if may_stop else OVERVIEW_IF_UNHEALTHY_S
    calls: dict[str, Callable[[], Any]] = {
        "placement": partial(watch.placement, None, limit),
        "leadership": partial(registry.leadership, {*watch.expected, *checker.unlisted}, limit),
        "lock": registry.lock_holder,
    }
    answers = _read_all(calls, limit, clock)
    placement = answers.get("placement")
    leadership = answers.get("leadership")
    down = snapshot.missing | checker.unlisted
    inspection = replace(
        inspection,
        nodes=tuple(watch.expected.values()),
        down=down,
        controller=state.leader if state and snapshot.controller is None else snapshot.controller,
        quorum=watch.quorum,
        under_replicated=snapshot.under_replicated,
        under_min_isr=placement and _count_under_min_isr(placement),
        offline=snapshot.offline,
        offline_replicas=find_offline_replicas(state, down),
        reassigning=state.reassigned if state else None,
        lock_holder=answers.get("lock"),
    )
    if incident := describe_without_metadata(state):
        advice = with_steps(incident.summary, incident.steps)
        inspection = replace(inspection, warnings=(Problem(advice, code=incident.code),))
    if leadership is not None:
        elsewhere = sum(own.preferred - own.led for own in leadership.values())
        inspection = replace(inspection, not_on_preferred_leader=elsewhere)
    if not ids or not may_stop:
        return inspection
    batch = _nodes_of(ids, watch)
    reasons = _reasons_not_to_stop(batch, answers, watch.availability.is_required)
    reasons = reasons or gate_checks.reasons_not_to_stop(
        gate_checks.Probe(watch=watch, clock=clock, batch=batch)
    )
    harmed = topic_impact(placement, batch) if placement else []
    if not is_healthy:
        return replace(inspection, is_stop_harmless=bool(placement) and not reasons and not harmed)
    if reasons:
        return replace(inspection, reasons_not_to_stop=tuple(reasons))
    unknown = why_impact_is_unknown(placement or "the replica placement is unknown")
    if unknown and any(node.is_broker for node in batch):
        inspection = replace(inspection, warnings=(unknown,))
    return replace(inspection, reasons_not_to_stop=(), harmed_topics=tuple(harmed))


def _waits_only_for(ids: Sequence[int], verdict: Verdict, watch: ClusterWatch) -> bool:
    """Return whether the only problem is that one broker, the one in ``ids``, has replicas out of
    sync. A roll restarts such a broker first."""
    if len(ids) != 1:
        return False
    if any(reason.code not in PARTITION_CODES for reason in verdict.reasons):
        return False
    watch.treat_lagging_broker_as_stuck()
    as_if_next = watch.check(RollPosition(pending=tuple(ids)))
    return as_if_next.health is Health.HEALTHY and watch.blocking_broker_id == ids[0]


def _read_all(calls: Mapping[str, Callable[[], Any]], limit: float, clock: Clock) -> dict[str, Any]:
    """Return the results of the calls that succeed within ``limit`` s."""
    results = {}

    def read(key: str) -> None:
        with suppress(RegistryUnavailable):
            results[key] = calls[key]()

    clock.in_parallel({key: partial(read, key) for key in calls}, limit=limit)
    return dict(results)


def _count_under_min_isr(placement: Placement) -> int | None:
    if any(topic.min_in_sync is None for topic in placement.topics):
        return None
    return sum(
        len(replicas.in_sync) < min(topic.min_in_sync or 0, len(replicas.assigned))
        for topic in placement.topics
        for replicas in topic.partitions
    )


def _nodes_of(ids: Sequence[int], watch: ClusterWatch) -> list[Broker]:
    if unknown := [node_id for node_id in ids if node_id not in watch.expected]:
        text = f"--broker-ids: the cluster has no node {', '.join(ranges(unknown))}. Registered: "
        raise UsageError(text + ", ".join(ranges(watch.expected)), code="broker-ids-unknown")
    return [watch.expected[node_id] for node_id in ids]


def _reasons_not_to_stop(
    batch: Sequence[Broker], answers: Mapping[str, Any], is_required: bool
) -> list[Reason]:
    """Return what a roll would have refused before it reached the gate."""
    placement = answers.get("placement")
    lock_holder = answers.get("lock")
    has_failed = "placement" not in answers  # else None means that it can never be read
    if lock_holder is None:
        text = "the lock cannot be read, so it is not known whether a roll is running"
        return [Reason("lock", text, code="not-safe-to-stop", is_transient=True)]
    if lock_holder:
        text = f"another run is restarting this cluster: {lock_holder}"
        return [Reason("lock", text, code="another-run")]
    if placement is None and len(batch) > 1:
        text = "the replica placement is unknown, so only one broker may be stopped at a time"
        return [Reason("placement", text, code="availability-unknown", is_transient=has_failed)]
    is_unknown = placement is None or placement.unknown
    if is_required and is_unknown and any(node.is_broker for node in batch):
        text = "cannot check whether topics stay available, which --require-availability demands"
        return [Reason("placement", text, code="availability-unknown", is_transient=has_failed)]
    return []
