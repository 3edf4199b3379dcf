"""Refuse a stop if it is known beforehand that the restart loses records.

- A disk has been mounted over the running broker, see `hosts/mounts.py`. If only its locks show
  that, the operator may confirm the plan anyway.
- The plan warns that the restart may erase a log directory, the broker has the only replica of a
  partition with records, and nobody confirms that plan. This is checked again before the stop.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from kafka_rolling_restart.errors import EndedEarly, RegistryUnavailable
from kafka_rolling_restart.hosts.base import Readiness
from kafka_rolling_restart.incident import Incident, Instruction, Kind, Place, with_steps
from kafka_rolling_restart.model.broker import Broker, names
from kafka_rolling_restart.model.mounts import LateDisks
from kafka_rolling_restart.model.offline_replicas import find_offline_replicas
from kafka_rolling_restart.model.severity import SKIP_CHECK
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.roll.losses.disk_steps import close_gaps, require_mounts
from kafka_rolling_restart.roll.losses.loss_messages import (
    LOSES_DATA,
    election_command,
    election_steps,
    name_topics,
)
from kafka_rolling_restart.roll.losses.lost_records import request_offsets
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.rules.offsets import SingleReplicas, find_single_replicas

ERASES_LOG_DIR = ("reboot-loses-data", "stop-loses-data")  # the codes of those warnings


def with_foreseen_losses(roll: Roll, ready: Mapping[int, Readiness]) -> dict[int, Readiness]:
    """Return what the preflight found on each host, with a problem added for each such loss."""
    for node_id, host in ready.items():
        if any(warning.code in ERASES_LOG_DIR for warning in host.warnings):
            roll.erasable_nodes.add(node_id)
    erasures = _find_erasures(roll)
    judged = {}
    for node_id, host in _without_offline_dirs(roll, ready).items():
        findings = [erasures[node_id]] if erasures.get(node_id) else []
        warnings = []
        if disks := host.covering_disks:
            text = _describe_covering_disks(disks)
            if _is_refused(roll, disks):
                findings.append(text)
            else:
                text += ". To keep them, do not restart it with this run, but follow these steps"
                warnings.append(with_steps(text, _repair_steps(roll, roll.brokers[node_id], disks)))
        judged[node_id] = replace(
            host,
            problems=(*host.problems, *map(_problem, findings)),
            warnings=(*host.warnings, *map(_problem, warnings)),
        )
    return judged


def _problem(text: str) -> Problem:
    return Problem(text, code=LOSES_DATA, is_urgent=True)


# A disk that lies over a running broker


def _without_offline_dirs(roll: Roll, ready: Mapping[int, Readiness]) -> dict[int, Readiness]:
    """A broker releases the lock of a directory that has failed, so its locks prove nothing."""
    suspects = {
        node_id
        for node_id, host in ready.items()
        if host.covering_disks and not host.covering_disks.is_certain
    }
    if suspects:
        suspects.intersection_update(find_offline_replicas(roll.watch.read_state()))
    return {
        node_id: replace(host, covering_disks=None) if node_id in suspects else host
        for node_id, host in ready.items()
    }


def _is_refused(roll: Roll, disks: LateDisks) -> bool:
    is_checked = not roll.settings.no_configuration_check
    return is_checked and (disks.is_certain or roll.settings.no_confirm)


def _describe_covering_disks(disks: LateDisks) -> str:
    evidence = "" if disks.is_certain else "its file locks show that "
    return (
        f"the restart would LOSE DATA: {evidence}a disk was mounted at {', '.join(disks.points)} "
        "after the node had started, so its logs are at least partly below that disk. After an "
        "ordinary restart, records would be missing"
    )


def find_repairs(roll: Roll, ready: Mapping[int, Readiness]) -> list[Incident]:
    """Return the steps for the first node that is refused for such a disk. Nobody is paged, because
    the node has all its records for as long as it runs."""
    disks = {
        node: late
        for node in roll.plan
        if (late := ready[node.id].covering_disks) and _is_refused(roll, late)
    }
    if not disks:
        return []
    node, *others = disks
    steps = _repair_steps(roll, node, disks[node])
    if others:
        text = f"Once it is back in the ISR, run this command again for the steps for {others[0]}"
        steps.append(Instruction(text, place=Place.LAST))
    confirm = "" if disks[node].is_certain else "run without --no-confirm and confirm the plan, or "
    summary = (
        f"do not restart {names(list(disks))} without the steps below, which save the records. To "
        f"accept the loss instead, {confirm}{SKIP_CHECK}"
    )
    return [Incident(Kind.DATA_LOSS, LOSES_DATA, summary, (node.id,), tuple(steps))]


def _repair_steps(roll: Roll, node: Broker, disks: LateDisks) -> list[Instruction]:
    host = roll.hosts[node.id]
    fixes = [require_mounts(disks), *close_gaps(node, disks)]
    replicate = (
        f"If {node} has the only replica of any partition, first add a replica on another broker, "
        "with kafka-reassign-partitions.sh. It serves all its records only until it is stopped"
    )
    return [
        Instruction(replicate, place=Place.BEFORE_FIX),
        Instruction(
            f"Once all replicas are in the ISR, stop {node}",
            host.stop_by_hand,
            Place.STOP,
            (node.id,),
        ),
        *(Instruction(text, place=Place.FIX) for text in fixes),
        Instruction(f"Only then, start {node}", host.start_by_hand, Place.START, (node.id,)),
        *election_steps(election_command(roll.registry, roll.settings.command_config)),
    ]


# A log directory that the restart may erase


def require_consent_to_erase(roll: Roll, nodes: Sequence[Broker], timeout_s: float) -> None:
    """Raise `EndedEarly` for such a loss, by the placement that the gate has just read. The offsets
    are requested again, because those of an earlier round must not allow the stop."""
    single_replicas = {
        node.id: roll.watch.single_replicas[node.id]
        for node in nodes
        if _lacks_consent(roll, node.id)
    }
    for node_id, text in _describe_erasures(roll, single_replicas, timeout_s).items():
        if text:
            raise EndedEarly(f"{roll.brokers[node_id]} was not stopped: {text}", code=LOSES_DATA)


def _lacks_consent(roll: Roll, node_id: int) -> bool:
    is_unattended = roll.settings.no_confirm and not roll.settings.no_configuration_check
    return is_unattended and node_id in roll.erasable_nodes


def _find_erasures(roll: Roll) -> Mapping[int, str]:
    ids = [node.id for node in roll.plan if _lacks_consent(roll, node.id)]
    placement = None
    with suppress(RegistryUnavailable):  # the gate does not let a stop through without it
        placement = roll.watch.placement() if ids else None
    if placement is None:
        return {}
    timeout_s = roll.watch.before_stop.request_timeout_s
    return _describe_erasures(roll, find_single_replicas(placement, ids), timeout_s)


def _describe_erasures(
    roll: Roll, single_replicas: Mapping[int, SingleReplicas], timeout_s: float
) -> Mapping[int, str]:
    calls = {
        node_id: partial(_describe_erasure, roll, roll.brokers[node_id], partitions, timeout_s)
        for node_id, partitions in single_replicas.items()
        if partitions
    }
    return roll.clock.in_parallel(calls) if calls else {}


def _describe_erasure(
    roll: Roll, node: Broker, partitions: SingleReplicas, timeout_s: float
) -> str:
    """Return the refusal, or "". A partition without a known offset may have records."""
    try:
        offsets = request_offsets(roll, node, partitions, timeout_s)
    except RegistryUnavailable:
        offsets = {}
    topics = sorted({partition.topic for partition in partitions if offsets.get(partition) != 0})
    if not topics:
        return ""
    return (
        "the restart may DELETE RECORDS: the plan warns that it may erase a log directory, and the "
        f"broker has the only replica of partitions in {name_topics(topics)}. Add replicas, or "
        "move the data to a persistent disk. To accept the loss, run without --no-confirm and "
        f"confirm the plan, or {SKIP_CHECK}"
    )
