"""The end of a run: what ended it, and a last check of its brokers. After a bug, those that are
stopped get a start command."""

import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import (
    BrokerDown,
    EndedEarly,
    ExitStatus,
    Interrupted,
    ProgramBug,
    RollingRestartError,
)
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.model.broker import Broker, counted, names, ranges
from kafka_rolling_restart.model.fate import IS_STARTING, NOT_BACK, Fate, FinalState, Outcome
from kafka_rolling_restart.model.observation import LostBrokers, NodeObservation
from kafka_rolling_restart.model.progress import Record, State, Step
from kafka_rolling_restart.model.verdict import Health, Reason
from kafka_rolling_restart.registry.base import joined
from kafka_rolling_restart.restart.messages import start_option
from kafka_rolling_restart.roll.outcome import EndedBy, conclude, fate_if_not_back
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.rules.liveness import has_outlived_session, is_unreadable_member
from kafka_rolling_restart.text import describe, quoted

LAST_LOOK_S = 10.0  # for the last check of the restarted brokers
LAST_LOOK_OF_INTERRUPTED_S = 3.0  # whoever pressed Ctrl-C waits for it, maybe far from the cluster
LOOK_OF_INTERRUPTED_S = 1.5  # at brokers that are not back, before that
HOSTS_OF_LAST_LOOK = 20  # each is a login, and a thousand would take longer than anybody waits
NAMED = 5  # other absent nodes: more would push the last lines out of sight
LAST_RESORT_S = 15.0  # from one start to the next
LAST_RESORT_STARTS = 3


def run_and_conclude(roll: Roll, work: Callable[[], None]) -> Outcome:
    """Restart the brokers by ``work``, and judge how that ended, whatever ended it."""
    ended_by: EndedBy = None
    try:
        try:
            work()
        finally:
            roll.signals.ignore_further()  # from here on no signal replaces what ended the run
    except (RollingRestartError, Interrupted) as error:
        ended_by = error
    except BaseException as error:  # whatever it is, a broker may be down
        roll.report.traceback(error)
        text = f"an internal error aborted the run: {describe(error)}; {_start_stopped(roll)}"
        ended_by = ProgramBug(text, code="defect", node_ids=[node.id for node in roll.restarting])
    try:
        if isinstance(ended_by, (BrokerDown, Interrupted)):
            ended_by = _check_restarting(roll, ended_by)
    except Exception as error:  # the run still says what ended it
        roll.report.traceback(error)
    final = _check_at_end(roll, ended_by)
    outcome = conclude(ended_by, final, roll.hosts, roll.command_for)
    try:
        _summarize(roll, final, outcome)
    except Exception as error:  # a report that fails does not change how the run ended
        roll.report.traceback(error)
    return outcome


def report_how_to_finalise(roll: Roll) -> None:
    """Say how to complete an upgrade, if all brokers run a newer Kafka than the cluster uses."""
    used, state = 0, None
    known: Mapping[int, int] = {}
    with suppress(Exception):  # only a note depends on it
        used, known = roll.registry.metadata_versions()
        state = roll.registry.state()
    newest, first = min(known.values(), default=0), ""
    if not 0 < used < newest:
        return
    if state and state.fenced:
        first = (
            f". Before that, upgrade and start broker {', '.join(ranges(sorted(state.fenced)))}"
            ", which is fenced, or remove it with `kafka-cluster.sh unregister`"
        )
    if state and state.quorum and (unseen := state.quorum.voter_ids - known.keys()):
        first += (
            f". Before that, check that controller {', '.join(ranges(sorted(unseen)))} has also "
            "been upgraded: this run cannot query it, and an older version would no longer start"
        )
    at = next(joined((node.host, node.port)) for node in roll.brokers.values() if node.is_broker)
    if roll.settings.command_config:
        at += f" --command-config {quoted(roll.settings.command_config)}"
    text = (
        "NOTE: all running brokers support a newer metadata.version than the cluster uses. Once "
        f"you are sure that you will not roll back: `kafka-features.sh --bootstrap-server {at} "
        f"upgrade --feature metadata.version={newest}`. This cannot be undone{first}"
    )
    roll.report.say(text, code="upgrade-not-finalised")


def _summarize(roll: Roll, final: FinalState, outcome: Outcome) -> None:
    fates, resume = {final.fates[broker] for broker in final.incomplete}, ""
    if not roll.tasks.any:
        fates -= NOT_BACK  # if only these remain, their start commands are enough
    if fates and outcome.status in (ExitStatus.BROKER_DOWN, ExitStatus.DEFECT):
        resume = roll.command_for([broker.id for broker in final.incomplete])
    roll.enter(Step.ENDED)
    absent = _find_other_absent_nodes(roll, final)
    alive = [node for node in absent if has_outlived_session(_last_seen(roll, node))]
    absent = [node for node in absent if node not in alive]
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
    _warn_of_nodes_to_start(roll, final, absent, bool(resume))


def _last_seen(roll: Roll, node: Broker) -> NodeObservation:
    return roll.watch.last_observation(node.id)


def _warn_of_nodes_to_start(
    roll: Roll, final: FinalState, absent: Sequence[Broker], has_resume: bool
) -> None:
    """Say how to start the nodes for which no command below the last message does so."""
    for node in absent[:NAMED]:
        line = roll.hosts[node.id].start_by_hand
        last, observed = _last_seen(roll, node), "was not in the cluster"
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
        roll.report.warn(text, roll.label(broker), code="broker-still-starting")
    for broker in final.having(Fate.START_FAILED, Fate.STARTING_ANYWAY):
        line = roll.hosts[broker.id].start_by_hand
        where = (
            "in this command and in the one for the remaining brokers"
            if has_resume
            else "in this command"
        )
        text = (
            "its start command failed. Fix the cause. Then, if the broker is not running, start "
            f"it: `{line}`. If {start_option(broker)} is wrong, correct it {where}"
        )
        roll.report.warn(text, roll.label(broker), code="start-failed")


def _find_other_absent_nodes(roll: Roll, final: FinalState) -> list[Broker]:
    """Return the nodes that this run did not stop, and that were not in the cluster at the last
    check."""
    if not final.touched or roll.progress.snapshot is None:
        return []
    ours = [*final.having(Fate.RESTARTED), *final.may_be_down]
    others = [node for node in roll.brokers.values() if node not in ours and node.id in roll.hosts]
    absent = [node for node in others if node.id in roll.progress.snapshot.missing]
    # if all are absent, this machine has probably lost its network
    return [] if len(absent) == len(others) > 1 else absent


def _check_restarting(roll: Roll, error: BrokerDown | Interrupted) -> EndedBy:
    """Check again the brokers that are not back: some may have been given up long ago, if others of
    their batch took longer. Return what ends the run now."""
    restarts = {
        node: roll.restarts[node.id] for node in roll.restarting if node.id in roll.restarts
    }
    was_starting = [broker for broker, restart in restarts.items() if restart.status.is_starting]
    checks = {broker: restart.look_again for broker, restart in restarts.items()}
    patience = LOOK_OF_INTERRUPTED_S if isinstance(error, Interrupted) else LAST_LOOK_S
    jvms = roll.clock.in_parallel(checks, limit=patience)
    back = {broker: jvm for broker, jvm in jvms.items() if jvm is not None}
    for broker, jvm in back.items():
        roll.hosts[broker.id].guard.rest()
        record = roll.record(broker)
        is_complete = record.complete or not roll.tasks.any
        trouble = record.problem and f"{record.problem}; it is back now"
        roll.mark_back(broker, jvm, roll.clock.now(), complete=is_complete, problem=trouble)
    if isinstance(error, Interrupted):
        return error
    lost = roll.wrong_stop.lost
    if back and not roll.restarting:
        if not lost:
            text = f"not back within the time limit, but running now: {names(back)}"
            text += ". Check the log and the warnings above before you continue"
            return EndedEarly(text, code="broker-back-late")
        error = lost[0]  # all else that the error said is over
    exited = [broker for broker in was_starting if restarts[broker].status.is_down]
    others = [broker for broker in restarts if broker not in (*back, *was_starting)]
    starting = [broker for broker in others if restarts[broker].status.is_starting]
    parts = [error, *(other for other in lost if not error.includes(other))]
    text = ". ".join(map(str, parts))
    for brokers, state in (
        (back, "{} has since come back"),
        (exited, "The new process for {} has since exited"),
        (starting, "A new process is now running for {}: wait until the broker is back"),
    ):
        text += f". {state.format(names(brokers))}" if brokers else ""
    code = "broker-down" if exited and error.code == "broker-still-starting" else error.code
    ids = [node.id for node in (*back, *exited, *starting)]
    return BrokerDown(text, code=code, node_ids=ids, parts=parts)


def _check_at_end(roll: Roll, ended_by: EndedBy) -> FinalState:
    """Return what became of each broker. They are checked once more, unless the last wait has just
    seen that all are healthy."""
    patience = LAST_LOOK_OF_INTERRUPTED_S if isinstance(ended_by, Interrupted) else LAST_LOOK_S
    try:
        missing = _find_missing(roll, patience) if ended_by is not None else LostBrokers()
    except Exception as error:  # the run still says what ended it, and which broker is down
        roll.report.traceback(error)
        missing = LostBrokers(unseen=tuple(roll.done))
    for broker in (*missing.gone, *missing.stopping):
        if broker not in roll.done:  # its stop seemed to do nothing, so nobody has started it
            roll.add_to_plan(broker)
            roll.update_record(broker, state=State.RESTARTING)
    if any(reason.code == "restart-in-progress" for reason in roll.progress.reasons):
        # the cluster was not checked since the last stop
        roll.update_progress(health=None, reasons=())
    records = roll.progress.records
    fates = {record.broker: _fate(roll, record, missing, ended_by) for record in records}
    final = FinalState(fates, tuple(roll.progress.left), roll.touched)
    _mark_unhealthy(roll, final.may_be_down)
    gone = final.having(Fate.GONE_AGAIN, Fate.REFUSES, Fate.REPLACED)
    for broker in gone:
        state = State.RESTARTED if final.fates[broker] is Fate.REPLACED else State.DOWN
        troubles = filter(None, [roll.record(broker).problem, "went down again after its restart"])
        roll.update_record(broker, state=state, problem="; ".join(troubles))
    if not isinstance(ended_by, Interrupted):
        _report_log_errors(roll, gone)
    return final


def _fate(roll: Roll, record: Record, missing: LostBrokers, ended_by: EndedBy) -> Fate:
    broker = record.broker
    if record.is_stopped:
        return fate_if_not_back(record, roll.restarts.get(broker.id), ended_by)
    if broker in missing.stopping:
        return Fate.STOPPED_BY_OTHERS
    if broker in missing.gone:
        gone = Fate.REFUSES if broker in missing.members else Fate.GONE_AGAIN
        return Fate.REPLACED if broker in missing.replaced else gone
    # if the cluster was healthy after this restart, another one by somebody else is no problem
    is_unhealthy = roll.progress.health is Health.UNHEALTHY and record.recovered_at is None
    if broker in missing.replaced and is_unhealthy:
        return Fate.REPLACED
    # if the cluster was healthy before a later restart, probably only the network is away
    healthy_at = record.recovered_at or math.inf
    others = roll.progress.having(State.RESTARTED)
    is_proven = any((other.recovered_at or math.inf) > healthy_at for other in others)
    if broker in missing.unseen and (not is_proven or broker.id in roll.watch.absent):
        return Fate.UNKNOWN
    fates = {State.PENDING: Fate.PENDING, State.SKIPPED: Fate.SKIPPED}
    return fates.get(record.state, Fate.RESTARTED)


def _report_log_errors(roll: Roll, gone: Sequence[Broker]) -> None:
    """Report the last log errors of brokers that were back and went down again. Takes a few seconds
    at most."""
    now = roll.clock.now()
    calls = {}
    for broker in gone[:HOSTS_OF_LAST_LOOK]:
        since_stop_s = now - (roll.record(broker).stopped_at or now)
        calls[broker] = partial(roll.hosts[broker.id].last_log_errors, since_stop_s)
    for broker, errors in roll.clock.in_parallel(calls).items():
        roll.hosts[broker.id].close()
        if errors:
            roll.update_record(broker, problem=errors.appended_to(roll.record(broker).problem))
            text = f"went down again.{errors}"
            roll.report.warn(text, roll.label(broker), code="broker-failed-again")


def _find_missing(roll: Roll, patience: float) -> LostBrokers:
    """Check the brokers that got a stop command and are not known to be down, and the other nodes
    on the same hosts, which it may also have stopped. If no metrics show a graceful stop, ask the
    hosts, but only the last ones."""
    records = roll.progress.having(State.RESTARTED, State.PENDING)
    brokers = [record.broker for record in records if record.stopped_at is not None]
    unfinished = [broker for broker in roll.done if broker.id in roll.restarts]
    others = roll.other_nodes_on_same_hosts([*roll.restarting, *unfinished])
    others = [node for node in others if node not in brokers]
    brokers += others
    asked = [broker for broker in brokers if not roll.watch.metrics_of(broker).shows_process]
    hosts = {broker.id: roll.hosts[broker.id] for broker in asked[-HOSTS_OF_LAST_LOOK:]}
    look_again_s = LAST_LOOK_S - LAST_LOOK_OF_INTERRUPTED_S
    if roll.restarts:  # after a second signal, the person waits for the commands below
        look_again_s = min(look_again_s, patience)
    until = roll.clock.now() + look_again_s
    try:
        checks = {broker_id: host.find_process for broker_id, host in hosts.items()}
        missing = roll.watch.missing(brokers, patience, checks)
        # KRaft may fence a broker that runs for a few seconds
        while missing.gone and (left_s := until - roll.clock.now() - 1.0) > 0:
            roll.clock.sleep(1.0)
            limit = min(left_s, LAST_LOOK_OF_INTERRUPTED_S)
            again = roll.watch.missing(missing.gone, limit, checks)
            missing = replace(
                missing,
                gone=(*again.gone, *again.unseen),
                members=again.members,
                stopping=(*missing.stopping, *again.stopping),
                replaced=tuple(dict.fromkeys([*missing.replaced, *again.replaced])),
            )
        members = set(missing.survivors)
        gone = tuple(broker for broker in missing.gone if broker not in members)
        unseen = tuple(broker for broker in missing.unseen if broker not in members.union(others))
        return replace(missing, gone=gone, unseen=unseen)
    finally:
        for host in hosts.values():
            host.close()


def _mark_unhealthy(roll: Roll, brokers: Sequence[Broker]) -> None:
    """Let no report call the cluster healthy if one of its ``brokers`` may be down."""
    reasons = tuple(
        Reason(
            f"away {broker.id}",
            f"{broker} was stopped by this run, and may be DOWN",
            code="broker-down",
        )
        for broker in brokers
    )
    if reasons:
        roll.update_progress(health=Health.UNHEALTHY, reasons=reasons, healthy=0)


def _start_stopped(roll: Roll) -> str:
    """Start the brokers that this run has stopped, if any: its bug must not keep them down. Return
    what came of it, and what to do."""
    if not roll.restarting:
        return "no broker was stopped at the time"
    works = {broker: partial(start_blindly, roll, broker) for broker in roll.restarting}
    try:
        if len(works) > 1:
            return "; ".join(result() for result in roll.clock.concurrently(works).values())
    except RuntimeError:  # no more threads: then one after the other
        pass
    return "; ".join(work() for work in works.values())


def start_blindly(roll: Roll, broker: Broker) -> str:
    """Send the start command until the broker is back, or until it was sent after the old process
    had exited: before that, a start does nothing. Return the result.

    Nothing is sent if no stop was sent, nor while the last start command runs.
    """
    restart, host = roll.restarts.get(broker.id), roll.hosts[broker.id]
    if restart is None or not restart.commands.has_begun:
        return f"{broker} was not sent a stop command"
    until = roll.clock.now() + roll.rule.limit
    count, result = 0, "nothing was sent"
    while not restart.is_back_by_now():
        was_gone = restart.observer.process.observe_old().is_absent
        is_over = roll.clock.now() >= until
        result, has_worked = _send_start(host, roll.clock, until)
        count += 1
        text = f"internal error: start attempt {count}: {result}"
        roll.report.warn(text, roll.label(broker), code="defect")
        is_enough = (was_gone and has_worked) or (is_over and count >= LAST_RESORT_STARTS)
        if is_enough or roll.signals.signal_came_too_late:
            break
    return (
        f"{broker} may be DOWN. This run sent its start command {counted(count, 'time')}; the "
        f"last attempt: {result}. Check whether it is running on the host. If not, run the "
        "command below"
    )


def _send_start(host: Host, clock: Clock, until: float) -> tuple[str, bool]:
    """Send the start command, and wait `LAST_RESORT_S`; if it still runs, wait for its end until
    ``until`` (monotonic s). Return the result, and whether the command has succeeded."""
    try:
        command = host.start(max(until - clock.now(), LAST_RESORT_S))
        clock.sleep(LAST_RESORT_S)
        while not command.ended and clock.now() < until:
            clock.sleep(1.0)
        if not command.ended:
            return "the start command has not finished", False
        result = command.result()
        return str(result), result.status == 0
    except Exception as error:  # the last message has it
        clock.sleep(LAST_RESORT_S)  # if it fails at once, the next one is not sent at once
        return str(error), False
