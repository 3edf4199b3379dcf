"""Finish verifying the settings and data of restarted brokers while the run waits for health.

`rejoin.py` begins these checks, and a check stays open until the broker has responded. That can
take minutes, because a broker reports a partition's offsets only as its leader, and a broker that
came back empty may be elected late. The run does not request an election to speed this up, because
clients would then write to the empty partitions.

Two time limits apply. The broker must become the leader within the time limit of the wait for
health. Once the cluster is healthy, the broker has another `OFFSETS_WAIT_S` to respond.
"""

from dataclasses import replace
from functools import partial
from typing import NoReturn

from kafka_rolling_restart.incident import Incident, Instruction, Kind, Place
from kafka_rolling_restart.model.broker import Broker, names
from kafka_rolling_restart.model.changes import DataLoss
from kafka_rolling_restart.model.progress import Step
from kafka_rolling_restart.model.verdict import Health, Reason, Verdict
from kafka_rolling_restart.roll.losses.leave_stopped import leave_stopped
from kafka_rolling_restart.roll.losses.loss_messages import (
    data_loss_error,
    election_command,
    election_steps,
)
from kafka_rolling_restart.roll.roll import OpenCheck, Roll
from kafka_rolling_restart.roll.verify.rejoin import OFFSETS_POLL_S, OFFSETS_WAIT_S


def judge(roll: Roll, verdict: Verdict) -> Verdict:
    """Request once more what is still unknown, and add a suspected loss to the verdict of a health
    check. If brokers lose data, stop them and raise `BrokerDown`."""
    if losses := _find_losses(roll):
        _stop_and_raise(roll, losses)
    if suspicion := _describe_suspicion(roll):
        reason = Reason("offsets", suspicion, code="cluster-state-unknown")
        return replace(verdict, health=Health.UNHEALTHY, reasons=(*verdict.reasons, reason))
    return verdict


def close(roll: Roll) -> bool:
    """Wait briefly for what is still unknown, now that the cluster is healthy, and warn about the
    rest. Return False if a suspected loss keeps the checks open. Raises `BrokerDown` as `judge`
    does."""
    for check in _incomplete(roll).values():
        check.forget_deleted_partitions()
    _wait_for_responses(roll)
    if _describe_suspicion(roll):
        return False
    for check in _incomplete(roll).values():
        check.warn_if_incomplete()
    roll.open_checks.clear()
    return True


def find_suspicions(roll: Roll) -> list[Incident]:
    """Return what the run did not get to verify."""
    checks = _incomplete(roll)
    summaries = []
    steps = []
    if nodes := [node for node in checks if checks[node].are_settings_unverified]:
        summaries.append(f"the settings of {names(nodes)} are UNVERIFIED")
        text = f"On {names(nodes)}, check NOW that the properties file is complete"
        steps.append(Instruction(text, place=Place.FIRST))
    if nodes := [node for node in checks if checks[node].is_data_unverified]:
        unchecked = "the offsets or the mounts" if roll.settings.reboot else "the offsets"
        reason = _describe_suspicion(roll) or f"{unchecked} were not compared"
        summaries.append(f"the data of {names(nodes)} is UNVERIFIED, because {reason}")
        text = (
            f"On {names(nodes)}, NOW check that the log directory still has the old segments of "
            "the partitions that have no other replica. If it does not, stop the broker and "
            "restore the old directory. Do that BEFORE you elect a leader or resume the roll"
        )
        steps.insert(0, Instruction(text, place=Place.FIRST))
        if rebooted := [node for node in nodes if checks[node].are_disks_unverified]:
            text = (
                f"On {names(rebooted)}, also check that each disk was mounted before the broker "
                "started, because a late disk leaves gaps in replicated partitions too. A dry run "
                "finds such a disk, and prints the steps"
            )
            steps.insert(1, Instruction(text, place=Place.FIRST))
        steps += election_steps(election_command(roll.registry, roll.settings.command_config))
    if not checks:
        return []
    ids = tuple(node.id for node in checks)
    summary = ", and ".join(summaries)
    return [Incident(Kind.UNVERIFIED, "configuration-unchecked", summary, ids, tuple(steps))]


def _incomplete(roll: Roll) -> dict[Broker, OpenCheck]:
    return {
        node: check
        for node, check in roll.open_checks.items()
        if node not in roll.data_losses
        and (check.is_data_unverified or check.are_settings_unverified)
    }


def _awaited(roll: Roll) -> list[Broker]:
    return [node for node, check in _incomplete(roll).items() if check.awaits_response]


def _wait_for_responses(roll: Roll) -> None:
    """A broker may have been elected just before the last health check, and still be creating its
    partitions."""
    for node in _awaited(roll):
        text = f"waiting up to {OFFSETS_WAIT_S:g} s to verify its data and settings"
        roll.report.say(text, roll.label(node))
    until = roll.clock.now() + OFFSETS_WAIT_S
    while _awaited(roll) and roll.clock.now() < until:
        roll.clock.sleep(OFFSETS_POLL_S)
        if losses := _find_losses(roll):
            _stop_and_raise(roll, losses)
        roll.signals.obey()


def _find_losses(roll: Roll) -> dict[Broker, DataLoss]:
    retries = {node: check.retry for node, check in _incomplete(roll).items()}
    if not retries:
        return {}
    return {node: loss for node, loss in roll.clock.in_parallel(retries).items() if loss}


def _describe_suspicion(roll: Roll) -> str:
    nodes = [node for node, check in _incomplete(roll).items() if check.is_loss_suspected]
    if not nodes:
        return ""
    return (
        f"offsets have FALLEN BACK on {names(nodes)}, and the metadata that shows whether their "
        "topics were created again is unavailable"
    )


def _stop_and_raise(roll: Roll, losses: dict[Broker, DataLoss]) -> NoReturn:
    with roll.signals.deferred():
        roll.update_progress(health=None, reasons=(), healthy=0)
        while losses:
            roll.enter(Step.STOPPING, *losses)
            stops = {node: partial(leave_stopped, roll, node, losses[node]) for node in losses}
            roll.clock.in_parallel(stops)
            losses = _find_losses(roll)  # the rest of the batch may have been elected meanwhile
        raise data_loss_error(roll, list(roll.data_losses))
