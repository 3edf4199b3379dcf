"""Handle whatever has stopped a run: collect its incidents, and report each broker's result."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial

from kafka_rolling_restart.errors import (
    BrokerDown,
    EndedEarly,
    ExitStatus,
    Interrupted,
    ProgramBug,
    RegistryUnavailable,
    RollingRestartError,
    SshError,
)
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.incident import (
    END_THIS_RUN,
    Incident,
    Kind,
    Place,
    as_sentences,
    with_summaries,
)
from kafka_rolling_restart.model.broker import Broker, names
from kafka_rolling_restart.model.fate import IS_STARTING, NOT_BACK, Fate, FinalState, Outcome
from kafka_rolling_restart.model.observation import NodeObservation
from kafka_rolling_restart.model.progress import Step
from kafka_rolling_restart.restart.broker_restart import BrokerRestart
from kafka_rolling_restart.roll.ending.final_check import FINAL_CHECK_S, check_and_record
from kafka_rolling_restart.roll.ending.last_resort import start_stopped
from kafka_rolling_restart.roll.ending.outcome import EndedBy, conclude, start_after_failure
from kafka_rolling_restart.roll.losses.leave_stopped import store_losses
from kafka_rolling_restart.roll.losses.loss_messages import LOSES_DATA, data_loss_error
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.trouble import left_down, replication
from kafka_rolling_restart.roll.trouble.lost_settings import NOT_RECORDED
from kafka_rolling_restart.roll.trouble.recorded_fixes import with_recorded_fixes
from kafka_rolling_restart.roll.trouble.stall_messages import STALLED
from kafka_rolling_restart.roll.verify import open_checks, recorded_settings
from kafka_rolling_restart.roll.verify.rejoin import RejoinCheck
from kafka_rolling_restart.roll.waiting import lockouts
from kafka_rolling_restart.rules.liveness import has_outlived_session, is_unreadable_member
from kafka_rolling_restart.text import describe

# After Ctrl-C, the time limit for the check of the brokers that are not back.
INTERRUPTED_RECHECK_S = 1.5
MAX_ABSENT_NODES_LISTED = 5  # more warnings would push the last lines off the screen


def run_and_conclude(roll: Roll, work: Callable[[], None]) -> Outcome:
    """Restart the brokers by ``work``, and judge how that ended, whatever ended it."""
    ended_by = _run(roll, work)
    if isinstance(ended_by, (BrokerDown, Interrupted)):
        with roll.surviving_bugs():
            ended_by = _check_restarting(roll, ended_by)
    if roll.data_losses:  # nothing is more urgent, and other advice may be to start the broker
        if ended_by is not None and not _is_superseded(roll, ended_by):
            roll.report.warn(with_summaries(ended_by.incidents, str(ended_by)), code=ended_by.code)
            roll.set_incidents("superseded error", ended_by.incidents)
        store_losses(roll)
        ended_by = data_loss_error(roll, list(roll.data_losses))
    final = check_and_record(roll, ended_by)
    # after the final check, because a broker that is down again needs its guard
    if not final.may_be_down and not isinstance(ended_by, (BrokerDown, Interrupted)):
        with roll.surviving_bugs():
            _dismiss_remaining_guards(roll, final)
    incidents = _lasting_incidents(roll, ended_by)
    suspicions = _find_suspicions(roll, ended_by, final)
    outcome = conclude(ended_by, final, roll.hosts, roll.command_for, incidents, suspicions)
    outcome = replace(outcome, incidents=with_recorded_fixes(outcome.incidents, roll.marker))
    outcome = _with_stored_settings(roll, outcome)
    outcome = _with_resume_step(roll, final, outcome)
    with roll.surviving_bugs():
        _summarize(roll, final, outcome)
    return outcome


def _run(roll: Roll, work: Callable[[], None]) -> EndedBy:
    """Call ``work``, and return what has ended it."""
    try:
        try:
            work()
        finally:
            roll.signals.ignore_further()  # from here on no signal replaces what ended the run
    except (RollingRestartError, Interrupted) as error:
        return error
    except BaseException as error:  # whatever it is, a broker may be down
        roll.report.traceback(error)
        text = f"an internal error aborted the run: {describe(error)}; {start_stopped(roll)}"
        return ProgramBug(text, code="defect", node_ids=[node.id for node in roll.restarting])
    return None


def _lasting_incidents(roll: Roll, ended_by: EndedBy) -> list[Incident]:
    """Return the incidents of the error and those that are still open, as they are after the run.
    That a broker is down by now ends none of them."""
    incidents = list(roll.progress.incidents)
    if ended_by is not None:
        incidents = [*ended_by.incidents, *incidents, *left_down.find_after_failure(roll)]
        incidents += recorded_settings.find_incidents(roll)
    else:
        incidents += recorded_settings.report_lasting(roll)
    return [
        replace(incident, steps=tuple(step for step in incident.steps if step != END_THIS_RUN))
        for incident in incidents
    ]


def _with_stored_settings(roll: Roll, outcome: Outcome) -> Outcome:
    """Make sure that later runs know of the settings that this run saw a node lose, or say that
    they will not. The message about a loss of data already does."""
    has_incident = any(incident.kind is Kind.UNPROTECTED for incident in outcome.incidents)
    if not has_incident or not roll.touched or roll.data_losses:
        return outcome
    store_losses(roll)
    if roll.marker.is_stored:
        return outcome
    return replace(outcome, message=as_sentences(outcome.message, NOT_RECORDED))


def _with_resume_step(roll: Roll, final: FinalState, outcome: Outcome) -> Outcome:
    """Add a last step for a resume command above the last message, if the steps fix a cause. The
    messages about a broker that is only down, or has lost data, already say how to continue."""
    causes = [item for item in outcome.incidents if item.kind not in (Kind.DOWN, Kind.DATA_LOSS)]
    has_fix = any(step.place is Place.FIX for cause in causes for step in cause.steps)
    if not has_fix or not _has_resume_above(roll, final, outcome):
        return outcome
    step = "When all brokers are up, resume the roll with the command for the remaining brokers"
    return replace(outcome, resume_step=step)


def _find_suspicions(roll: Roll, ended_by: EndedBy, final: FinalState) -> list[Incident]:
    """Return what a run that ends early, as after Ctrl-C, has had no time to confirm."""
    if ended_by is None:
        return []
    suspicions = []
    with roll.surviving_bugs():
        suspicions += [*replication.find_suspicions(roll), *open_checks.find_suspicions(roll)]
        if ended_by.code != STALLED:  # otherwise, the error is about those lockouts
            suspicions += lockouts.find_suspicions(roll, final.may_be_down)
    return suspicions


def _is_superseded(roll: Roll, error: RollingRestartError | Interrupted) -> bool:
    """Return whether an error is only about brokers that would lose data."""
    if isinstance(error, Interrupted):
        return False
    ids = {node.id for node in roll.data_losses}
    return error.code == LOSES_DATA or bool(error.node_ids and error.node_ids <= ids)


def _has_resume_above(roll: Roll, final: FinalState, outcome: Outcome) -> bool:
    """Return whether the resume command goes above the last lines, which are for a broker."""
    fates = {final.fates[broker] for broker in final.incomplete}
    if not roll.tasks.any:
        fates -= NOT_BACK  # if only these remain, their start commands are enough
    return bool(fates) and outcome.status in (ExitStatus.BROKER_DOWN, ExitStatus.DEFECT)


def _summarize(roll: Roll, final: FinalState, outcome: Outcome) -> None:
    resume = ""
    if _has_resume_above(roll, final, outcome):
        resume = roll.command_for([broker.id for broker in final.incomplete])
    roll.enter(Step.ENDED)
    absent = _find_other_absent_nodes(roll, final)
    alive = [node for node in absent if has_outlived_session(_last_seen(roll, node))]
    absent = [node for node in absent if node not in alive]
    _record_final_findings(roll, final, absent)
    roll.report.summary(roll.progress, final, resume, absent)
    if alive:
        text = f"still in the cluster, but metrics are unavailable: {names(alive)}"
        roll.report.warn(f"{text}. Check the metrics endpoint, not Kafka", code="no-metrics")
    if resume and roll.wrong_stop.option:
        text = (
            f"correct {roll.wrong_stop.option} in the command for the remaining brokers: it "
            "stopped another node, and must stop only the target node"
        )
        roll.report.warn(text, code="stopped-another-node")
    _warn_of_nodes_to_start(roll, final, absent)
    _warn_of_failed_starts(roll, final, has_resume=bool(resume))


def _record_final_findings(roll: Roll, final: FinalState, absent: Sequence[Broker]) -> None:
    """Add to each broker's result what its last check found, unless its state shows that."""
    for broker in final.may_be_down:
        if not roll.record(broker).is_stopped:
            roll.update_record(broker, final_finding="may be DOWN")
    for broker in final.having(Fate.PENDING, Fate.SKIPPED):
        # `absent` is empty before the first stop, and if all other nodes are gone
        if broker in absent or _last_seen(roll, broker).member.is_absent:
            roll.update_record(broker, final_finding="unavailable")


def _last_seen(roll: Roll, node: Broker) -> NodeObservation:
    return roll.watch.last_observation(node.id)


def _warn_of_nodes_to_start(roll: Roll, final: FinalState, absent: Sequence[Broker]) -> None:
    """Report how to start the nodes that have no start command below the last message."""
    for node in absent[:MAX_ABSENT_NODES_LISTED]:
        line = roll.hosts[node.id].start_by_hand
        last = _last_seen(roll, node)
        observed = "was not in the cluster"
        if is_unreadable_member(last):
            what = "had no readable metrics" if last.reading.shows_metrics else "did not respond"
            observed = f"was in the cluster but {what}"
        text = (
            f"{node} {observed} at the last check, and this run has not stopped it. If it is not "
            f"running, start it: `{line}`"
        )
        if node in roll.progress.left:
            text += (
                ". If it was decommissioned, leave its id out of the command for the remaining "
                "brokers"
            )
        roll.report.warn(text, code="another-broker-away")
    for broker in final.having(*IS_STARTING):
        line = roll.hosts[broker.id].start_by_hand
        text = f"has a new process: wait until it is back. If that process exits, run: `{line}`"
        code = "broker-still-starting"
        restart = roll.restarts[broker.id]
        if restart.keeps_exiting:
            text = f"keeps exiting: fix the cause. If it then has no process, run: `{line}`"
            code = "crash-loop"
        elif restart.address_problem:
            text = (
                f"{restart.address_problem}. If that address is a mistake, correct its listeners, "
                f"then {restart.restart_by_hand}"
            )
        if roll.tasks.post_stop:
            text += ". Check now that its properties file is still complete"
        if broker.id in roll.offsets_before_stop:
            text += ". Check now that its log directory has its data, because this run cannot"
        roll.report.warn(text, roll.label(broker), code=code)


def _warn_of_failed_starts(roll: Roll, final: FinalState, has_resume: bool) -> None:
    for broker in final.having(Fate.START_FAILED, Fate.STARTING_ANYWAY):
        step = start_after_failure(broker, roll.hosts[broker.id])
        text = f"its start command failed. Fix the cause. {step.text}: `{step.command}`"
        if has_resume:
            text += ". Make the same correction in the command for the remaining brokers"
        roll.report.warn(text, roll.label(broker), code="start-failed")


def _find_other_absent_nodes(roll: Roll, final: FinalState) -> list[Broker]:
    """Return the nodes that this run did not stop, and that were not in the cluster at the last
    check."""
    if not final.touched or roll.progress.snapshot is None:
        return []
    ours = [*final.having(Fate.RESTARTED, Fate.MUST_STOP), *final.may_be_down]
    others = [node for node in roll.brokers.values() if node not in ours and node.id in roll.hosts]
    missing = roll.progress.snapshot.missing
    absent = [node for node in others if node.id in missing]
    # if all are absent, this machine has probably lost its network
    if len(absent) == len(others) > 1:
        return []
    if missing.issuperset(roll.brokers):  # the same, if only one other node is left
        return [node for node in absent if _last_seen(roll, node).member.is_absent]
    return absent


def _check_restarting(roll: Roll, error: BrokerDown | Interrupted) -> EndedBy:
    """Check the brokers that are not back once more, and return what ends the run now.

    The run may have given up on a broker long ago, if others of its batch took longer.
    """
    restarts = {
        node: roll.restarts[node.id] for node in roll.restarting if node.id in roll.restarts
    }
    was_starting = [broker for broker, restart in restarts.items() if restart.status.is_starting]
    time_limit = INTERRUPTED_RECHECK_S if isinstance(error, Interrupted) else FINAL_CHECK_S
    back = _record_late_returns(roll, restarts, time_limit)
    if isinstance(error, Interrupted):
        return error
    if back and not roll.restarting:
        if not roll.wrong_stop.lost:
            text = f"not back within the time limit, but running now: {names(back)}"
            text += ". Check the log and the warnings above before you continue"
            return EndedEarly(text, code="broker-back-late")
        error = roll.wrong_stop.lost[0]  # the rest of the original error no longer applies
    exited = [broker for broker in was_starting if restarts[broker].status.is_down]
    others = [broker for broker in restarts if broker not in (*back, *was_starting)]
    starting = [
        broker
        for broker in others
        if restarts[broker].status.is_starting and not restarts[broker].keeps_exiting
    ]
    return _updated_error(error, roll.wrong_stop.lost, back=back, exited=exited, starting=starting)


def _record_late_returns(
    roll: Roll, restarts: Mapping[Broker, BrokerRestart], time_limit: float
) -> list[Broker]:
    """Check these brokers in parallel. Record those that are back by now, and return them."""
    checks = {broker: restart.check_again for broker, restart in restarts.items()}
    back = []
    for broker, jvm in roll.clock.in_parallel(checks, limit=time_limit).items():
        if jvm is None:
            continue
        roll.hosts[broker.id].guard.rest()
        record = roll.record(broker)
        is_complete = record.complete or not roll.tasks.any
        problem = f"{record.problem}; it is back now" if record.problem else ""
        with RejoinCheck(roll, broker).coming_back(jvm):
            roll.mark_back(broker, jvm, roll.clock.now(), complete=is_complete, problem=problem)
        if broker not in roll.data_losses:
            back.append(broker)
    return back


def _dismiss_remaining_guards(roll: Roll, final: FinalState) -> None:
    """Disarm the guards that have lost their connection to this run, although their nodes are back.
    They would undo an operator's next stop. A node whose process was replaced again keeps its
    guard, because it may be between two crashes."""

    def dismiss(host: Host) -> None:
        with suppress(SshError), closing(host):
            if not host.guard.rest():
                host.prepare()  # the new guard ends its predecessor, and is disarmed

    hosts = {node: roll.hosts[node.id] for node in roll.done if node not in final.replaced}
    calls = {
        node: partial(dismiss, host) for node, host in hosts.items() if host.guard.may_be_armed
    }
    if calls and not _has_lost_lock(roll):  # otherwise, a guard there may belong to another run
        roll.clock.in_parallel(calls, limit=FINAL_CHECK_S)


def _has_lost_lock(roll: Roll) -> bool:
    try:
        with suppress(RegistryUnavailable):  # its coordinator may still be loading after a restart
            roll.lease.lock.ensure_held()
    except EndedEarly:
        return True
    return False


def _updated_error(
    error: BrokerDown,
    lost: Sequence[BrokerDown],
    *,
    back: Sequence[Broker],
    exited: Sequence[Broker],
    starting: Sequence[Broker],
) -> BrokerDown:
    """Extend ``error`` with what has changed since it was raised.

    ``lost`` holds the errors about nodes that a wrong stop command stopped, and that this run
    cannot start.
    """
    parts = [error, *(other for other in lost if not error.includes(other))]
    if len(parts) == 1 and not (back or exited or starting):
        return error
    sentences = [str(part) for part in parts]
    if back:
        sentences.append(f"{names(back)} has since come back")
    if exited:
        sentences.append(f"The new process for {names(exited)} has since exited")
    if starting:
        sentences.append(
            f"A new process is now running for {names(starting)}: wait until the broker is back"
        )
    code = error.code
    if exited and code == "broker-still-starting":
        code = "broker-down"
    node_ids = [node.id for node in (*back, *exited, *starting)]
    return BrokerDown(". ".join(sentences), code=code, node_ids=node_ids, parts=parts)
