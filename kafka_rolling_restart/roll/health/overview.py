"""Complete the verdict of --health with an overview of the cluster, and ask the gate's questions
for --broker-ids."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryUnavailable, UsageError
from kafka_rolling_restart.model.broker import Broker, ranges
from kafka_rolling_restart.model.cluster_state import Placement
from kafka_rolling_restart.model.inspection import Inspection
from kafka_rolling_restart.model.verdict import Health, Reason, Verdict
from kafka_rolling_restart.roll.gate import cluster_questions
from kafka_rolling_restart.roll.health.checker import Checker
from kafka_rolling_restart.roll.watch.cluster_watch import ClusterWatch
from kafka_rolling_restart.rules.availability import topic_impact
from kafka_rolling_restart.rules.gate import QUESTIONS

# For the overview. In an unhealthy cluster it decides nothing, and may wait for a dead broker.
OVERVIEW_S, OVERVIEW_IF_UNHEALTHY_S = 10.0, 1.5
NOT_HEALTHY = Reason("health", "the cluster is not healthy", code="cluster-not-healthy")


def inspect(checker: Checker, verdict: Verdict, ids: Sequence[int], clock: Clock) -> Inspection:
    """Return what is known after the check that gave this ``verdict``, and whether the nodes
    ``ids`` may be stopped together. Raises `UsageError` if a healthy cluster has no such node."""
    watch, snapshot = checker.watch, verdict.snapshot
    inspection = Inspection(verdict, to_stop=tuple(ids), against_stop=(NOT_HEALTHY,) if ids else ())
    if watch is None or snapshot is None:
        return inspection
    is_healthy = verdict.health is Health.HEALTHY
    limit = OVERVIEW_S if is_healthy else OVERVIEW_IF_UNHEALTHY_S
    registry, state = watch.registry, watch.history.state
    calls: dict[str, Callable[[], Any]] = {
        "placement": partial(watch.placement, None, limit),
        "leadership": partial(registry.leadership, {*watch.expected, *checker.unlisted}, limit),
        "lock": registry.lock_holder,
    }
    answers = clock.in_parallel({key: partial(_ask, calls[key]) for key in calls}, limit=limit)
    placement, leadership = answers.get("placement"), answers.get("leadership")
    inspection = replace(
        inspection,
        nodes=tuple(watch.expected.values()),
        down=snapshot.missing | checker.unlisted,
        controller=state.leader if state and snapshot.controller is None else snapshot.controller,
        quorum=watch.quorum,
        under_replicated=snapshot.under_replicated,
        under_min_isr=placement and _count_under_min_isr(placement),
        offline=snapshot.offline,
        reassigning=state.reassigned if state else None,
        lock_holder=answers.get("lock"),
    )
    if leadership is not None:
        elsewhere = sum(own.preferred - own.led for own in leadership.values())
        inspection = replace(inspection, not_on_preferred_leader=elsewhere)
    if not ids or not is_healthy:
        return inspection
    batch = _nodes_of(ids, watch)
    reasons = _against_stop(
        batch, placement, inspection.lock_holder, watch.availability.is_required
    )
    reasons = reasons or _ask_gate(cluster_questions.Probe(watch, clock, batch))
    warnings = topic_impact(placement, batch) if placement and not reasons else ()
    return replace(inspection, against_stop=tuple(reasons), warnings=tuple(warnings))


def _ask(call: Callable[[], Any]) -> Any:
    try:
        return call()
    except RegistryUnavailable:
        return None


def _count_under_min_isr(placement: Placement) -> int | None:
    if any(topic.min_in_sync is None for topic in placement.topics):
        return None
    return sum(
        len(replicas.in_sync) < (topic.min_in_sync or 0)
        for topic in placement.topics
        for replicas in topic.partitions
    )


def _nodes_of(ids: Sequence[int], watch: ClusterWatch) -> list[Broker]:
    if unknown := [node_id for node_id in ids if node_id not in watch.expected]:
        text = f"--broker-ids: the cluster has no node {', '.join(ranges(unknown))}. Registered: "
        raise UsageError(text + ", ".join(ranges(watch.expected)), code="broker-ids-unknown")
    return [watch.expected[node_id] for node_id in ids]


def _against_stop(
    batch: Sequence[Broker], placement: Placement | None, lock_holder: str | None, is_required: bool
) -> list[Reason]:
    """Return what a roll would have refused before it reached the gate."""
    if lock_holder is None:
        text = "the lock cannot be read, so it is not known whether a roll is running"
        return [Reason("lock", text, code="not-safe-to-stop")]
    if lock_holder:
        text = f"another run is restarting this cluster: {lock_holder}"
        return [Reason("lock", text, code="another-run")]
    if placement is None and len(batch) > 1:
        text = "the replica placement is unknown, so only one broker may be stopped at a time"
        return [Reason("placement", text, code="availability-unknown")]
    is_unknown = placement is None or placement.unknown
    if is_required and is_unknown and any(node.is_broker for node in batch):
        text = "cannot check whether topics stay available, which --require-availability demands"
        return [Reason("placement", text, code="availability-unknown")]
    return []


def _ask_gate(probe: cluster_questions.Probe) -> list[Reason]:
    """Return the reasons of the first question that has any: a question builds on earlier ones."""
    for question in QUESTIONS:
        if question.needs_no_roll:
            reasons: list[Reason] = getattr(cluster_questions, f"ask_{question.name}")(probe)
            if reasons:
                return reasons
    return []
