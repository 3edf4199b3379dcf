"""Check the brokers one last time, and decide the fate of each."""

import math
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from kafka_rolling_restart.errors import (
    Interrupted,
)
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.fate import Fate, FinalState
from kafka_rolling_restart.model.observation import LostBrokers
from kafka_rolling_restart.model.progress import Record, State
from kafka_rolling_restart.model.verdict import Health, Reason
from kafka_rolling_restart.roll.ending.outcome import EndedBy, fate_if_not_back
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.trouble.crashes import report_at_end

FINAL_CHECK_S = 10.0  # time limit for the final check of the restarted brokers
# The same limit after Ctrl-C. It is shorter because the user is waiting, but must allow for a slow
# link to the cluster.
INTERRUPTED_FINAL_CHECK_S = 3.0
MAX_HOSTS_IN_FINAL_CHECK = 20  # each needs an SSH login, and a thousand would take too long


def check_and_record(roll: Roll, ended_by: EndedBy) -> FinalState:
    """Check the brokers once more, bring their records up to date, and report those that have
    failed again. Return what became of each."""
    missing = _check(roll, ended_by)
    _record_late_stops(roll, missing)
    _forget_stale_health(roll)
    final = _final_state(roll, missing, ended_by)
    _mark_unhealthy(roll, final.may_be_down)
    failed_again = _record_new_failures(roll, final)
    if not isinstance(ended_by, Interrupted):
        _report_log_errors(roll, failed_again)
    with roll.surviving_bugs():
        report_at_end(roll, final)
    return final


def _check(roll: Roll, ended_by: EndedBy) -> LostBrokers:
    """Return the brokers that are missing now. This changes no record."""
    if ended_by is None:  # the last wait has just seen that all are healthy
        return LostBrokers()
    time_limit = INTERRUPTED_FINAL_CHECK_S if isinstance(ended_by, Interrupted) else FINAL_CHECK_S
    with roll.surviving_bugs():
        return _find_missing(roll, time_limit)
    return LostBrokers(unseen=tuple(roll.done))


def _record_late_stops(roll: Roll, missing: LostBrokers) -> None:
    """Record the brokers whose stop seemed to do nothing, so that nobody has started them."""
    for broker in (*missing.gone, *missing.stopping):
        if broker not in roll.done:
            roll.add_to_plan(broker)
            roll.update_record(broker, state=State.RESTARTING)


def _forget_stale_health(roll: Roll) -> None:
    """Show the health as unknown if the cluster was not checked since the last stop."""
    if any(reason.code == "restart-in-progress" for reason in roll.progress.reasons):
        roll.update_progress(health=None, reasons=())


def _final_state(roll: Roll, missing: LostBrokers, ended_by: EndedBy) -> FinalState:
    records = roll.progress.records
    fates = {record.broker: _fate(roll, record, missing, ended_by) for record in records}
    why_again = {record.broker: record.why_again for record in records if record.why_again}
    return FinalState(fates, tuple(roll.progress.left), roll.touched, missing.replaced, why_again)


def _record_new_failures(roll: Roll, final: FinalState) -> list[Broker]:
    """Record the brokers that were back and went down again, and return them."""
    brokers = final.having(Fate.GONE_AGAIN, Fate.REFUSES, Fate.REPLACED)
    for broker in brokers:
        state = State.RESTARTED if final.fates[broker] is Fate.REPLACED else State.DOWN
        problems = filter(None, [roll.record(broker).problem, "went down again after its restart"])
        roll.update_record(broker, state=state, problem="; ".join(problems))
    return brokers


def _fate(roll: Roll, record: Record, missing: LostBrokers, ended_by: EndedBy) -> Fate:
    broker = record.broker
    if loss := roll.data_losses.get(broker):
        return Fate.MUST_STOP if loss.stop_failure else Fate.LEFT_STOPPED
    if record.is_stopped:
        return fate_if_not_back(record, roll.restarts.get(broker.id), ended_by)
    if broker in missing.stopping:
        return Fate.STOPPED_BY_OTHERS
    if broker in missing.gone:
        return _fate_if_gone(broker, missing)
    # If the cluster was healthy after this restart, a new process does not mean that it is down.
    is_unhealthy = roll.progress.health is Health.UNHEALTHY and record.recovered_at is None
    if broker in missing.replaced and is_unhealthy:
        return Fate.REPLACED
    if broker in missing.unseen:
        # If the cluster recovered from this restart, and the run went on to another one, probably
        # only our network is down.
        is_probably_up = _recovered_before_another_restart(roll, record)
        if not is_probably_up or broker.id in roll.watch.absent:
            return Fate.UNKNOWN
    if record.state is State.PENDING:
        return Fate.PENDING
    if record.state is State.SKIPPED:
        return Fate.SKIPPED
    return Fate.RESTARTED


def _fate_if_gone(broker: Broker, missing: LostBrokers) -> Fate:
    if broker in missing.replaced:
        return Fate.REPLACED
    if broker in missing.members:
        return Fate.REFUSES
    return Fate.GONE_AGAIN


def _recovered_before_another_restart(roll: Roll, record: Record) -> bool:
    healthy_at = record.recovered_at or math.inf
    others = roll.progress.having(State.RESTARTED)
    return any((other.recovered_at or math.inf) > healthy_at for other in others)


def _report_log_errors(roll: Roll, gone: Sequence[Broker]) -> None:
    """Report the last log errors of brokers that were back and went down again. Takes a few seconds
    at most."""
    now = roll.clock.now()
    calls = {}
    for broker in gone[:MAX_HOSTS_IN_FINAL_CHECK]:
        since_stop_s = now - (roll.record(broker).stopped_at or now)
        calls[broker] = partial(roll.hosts[broker.id].last_log_errors, since_stop_s)
    for broker, errors in roll.clock.in_parallel(calls).items():
        roll.hosts[broker.id].close()
        if errors:
            roll.update_record(broker, problem=errors.appended_to(roll.record(broker).problem))
            text = f"went down again.{errors}"
            roll.report.warn(text, roll.label(broker), code="broker-failed-again")


def _find_missing(roll: Roll, time_limit: float) -> LostBrokers:
    """Check the brokers that got a stop command and are not known to be down. Also check the other
    nodes on the same hosts, which that command may have stopped too.

    Where the metrics cannot show a controlled shutdown, query the host instead, but only for the
    last `MAX_HOSTS_IN_FINAL_CHECK` nodes.
    """
    records = roll.progress.having(State.RESTARTED, State.PENDING)
    brokers = [record.broker for record in records if record.stopped_at is not None]
    unfinished = [broker for broker in roll.done if broker.id in roll.restarts]
    others = roll.other_nodes_on_same_hosts([*roll.restarting, *unfinished])
    others = [node for node in others if node not in brokers]
    brokers += others
    without_process_metrics = [
        broker for broker in brokers if not roll.watch.metrics_of(broker).shows_process
    ]
    hosts = {
        broker.id: roll.hosts[broker.id]
        for broker in without_process_metrics[-MAX_HOSTS_IN_FINAL_CHECK:]
    }
    recheck_s = FINAL_CHECK_S - INTERRUPTED_FINAL_CHECK_S
    if roll.restarts:  # after a second signal, the user is waiting for the start commands
        recheck_s = min(recheck_s, time_limit)
    until = roll.clock.now() + recheck_s
    try:
        checks = {broker_id: host.find_process for broker_id, host in hosts.items()}
        missing = roll.watch.missing(brokers, time_limit, checks)
        # KRaft may fence a running broker for a few seconds, so check again
        while missing.gone and (remaining_s := until - roll.clock.now() - 1.0) > 0:
            roll.clock.sleep(1.0)
            limit = min(remaining_s, INTERRUPTED_FINAL_CHECK_S)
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
    """Mark the cluster as unhealthy in all reports if there are ``brokers`` that may be down."""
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
