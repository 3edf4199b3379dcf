"""Format the result of --health, as lines and as the JSON that health.schema.json describes."""

from collections.abc import Sequence
from datetime import datetime
from typing import Any

from kafka_rolling_restart import __version__
from kafka_rolling_restart.errors import ExitStatus
from kafka_rolling_restart.model.broker import count_by_kind, ranges
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.inspection import Inspection
from kafka_rolling_restart.model.offline_replicas import describe_offline_replicas
from kafka_rolling_restart.model.verdict import Health, Problem, Reason
from kafka_rolling_restart.text import masked_document, one_line

VERSION = 1


def overview(inspection: Inspection) -> list[str]:
    if not inspection.nodes:  # the cluster did not respond
        return []
    up = [node for node in inspection.nodes if node.id not in inspection.down]
    down = ", ".join(ranges(sorted(inspection.down))) or "none"
    controller = f"controller: {_shown(inspection.controller)}"
    if quorum := inspection.quorum:
        caught_up = sum(voter.is_caught_up for voter in quorum.voters)
        controller = f"quorum: leader {quorum.leader}, {caught_up} of {len(quorum.voters)} voters "
        controller += "caught up"
    return [
        f"nodes: {count_by_kind(up)} up; down: {down}",
        controller,
        f"partitions: under-replicated {_shown(inspection.under_replicated)}, under min ISR "
        f"{_shown(inspection.under_min_isr)}, offline {_shown(inspection.offline)}",
        f"partitions being reassigned: {_shown(inspection.reassigning)}",
        f"partitions not on their preferred leader: {_shown(inspection.not_on_preferred_leader)}",
        f"roll in progress: {_shown(inspection.lock_holder) or 'none'}",
    ]


def _shown(value: object) -> str:
    return "unknown" if value is None else str(value)


def outcome_of(inspection: Inspection) -> Outcome:
    text = inspection.verdict.state
    ids = inspection.to_stop
    nodes = f"{'node' if len(ids) == 1 else 'nodes'} {', '.join(ranges(ids))}"
    stopped = "stopped now" if len(ids) == 1 else "stopped together now"
    if inspection.verdict.health is not Health.HEALTHY:
        if inspection.is_stop_harmless:
            text += (
                f", but only {nodes} has replicas out of sync: stopping it would do no further "
                "harm, and a roll would restart it first"
            )
        elif ids:
            text += f", so {nodes} must not be {stopped}"
        return Outcome(ExitStatus.REFUSED, text, code="cluster-not-healthy")
    if inspection.reasons_not_to_stop:
        text += f", but {nodes} must not be {stopped}"
        return Outcome(ExitStatus.REFUSED, text, code="not-safe-to-stop")
    if inspection.harmed_topics:
        text += (
            f", and a roll would stop {nodes} now, although the topics listed above have no "
            "replica to spare (--require-availability refuses that)"
        )
    elif ids:
        text += f", and {nodes} may be {stopped}"
    return Outcome(ExitStatus.DONE, text, code="healthy")


def warnings_of(inspection: Inspection) -> list[Problem]:
    warnings = list(inspection.warnings)
    for broker_id, partitions in inspection.offline_replicas.items():
        warnings.append(describe_offline_replicas(broker_id, partitions))
    return [*warnings, *inspection.harmed_topics]


def document(cluster: str, inspection: Inspection, outcome: Outcome) -> dict[str, Any]:
    holder = inspection.lock_holder
    voters = None
    if quorum := inspection.quorum:
        voters = [{"id": voter.id, "caught_up": voter.is_caught_up} for voter in quorum.voters]
    stop = {
        "ids": list(inspection.to_stop),
        "allowed": not inspection.reasons_not_to_stop,
        "reasons": _messages(inspection.reasons_not_to_stop),
        "harmless": inspection.is_stop_harmless,
    }
    report = {
        "version": VERSION,
        "tool": __version__,
        "cluster": cluster,
        "at": datetime.now().astimezone().isoformat(timespec="seconds"),
        "status": int(outcome.status),
        "outcome": outcome.message,
        "code": outcome.code,
        "healthy": inspection.verdict.health is Health.HEALTHY,
        "reasons": _messages(inspection.verdict.reasons),
        "warnings": _messages([*inspection.address_warnings, *warnings_of(inspection)]),
        "nodes": [
            {"id": node.id, "host": node.host, "role": node.role} for node in inspection.nodes
        ],
        "down": sorted(inspection.down),
        "controller": inspection.controller,
        "voters": voters,
        "partitions": {
            "under_replicated": inspection.under_replicated,
            "under_min_isr": inspection.under_min_isr,
            "offline": inspection.offline,
            "reassigning": inspection.reassigning,
            "not_on_preferred_leader": inspection.not_on_preferred_leader,
        },
        "offline_replicas": [
            {"broker": broker_id, "partitions": list(names)}
            for broker_id, names in inspection.offline_replicas.items()
        ],
        "roll": {"running": None if holder is None else bool(holder), "holder": holder or None},
        "stop": stop if inspection.to_stop else None,
    }
    return masked_document(report)


def _messages(messages: Sequence[Reason | Problem]) -> list[dict[str, str]]:
    return [{"code": message.code, "text": one_line(message.text)} for message in messages]
