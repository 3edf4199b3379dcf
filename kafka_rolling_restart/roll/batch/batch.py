"""Restart a batch of brokers: wait until that is safe, then stop and start them in parallel.

The functions are in the order in which they run. The critical section, `_restart_together`, never
ends with a broker left down while that broker can still be started.
"""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial

from kafka_rolling_restart.cluster.absentees import Absentees
from kafka_rolling_restart.errors import EndedEarly, RollingRestartError
from kafka_rolling_restart.hosts.guard import HEARTBEAT_INTERVAL_S
from kafka_rolling_restart.model.broker import Broker, names
from kafka_rolling_restart.model.progress import Step
from kafka_rolling_restart.model.verdict import Health, Reason
from kafka_rolling_restart.restart.broker_restart import BrokerRestart
from kafka_rolling_restart.roll.batch.one_broker import restart_one
from kafka_rolling_restart.roll.batch.tasks import run_pre_stop_tasks
from kafka_rolling_restart.roll.each_broker import for_each_broker, no_more_threads
from kafka_rolling_restart.roll.ending.last_resort import start_blindly
from kafka_rolling_restart.roll.gate.clearance import Clearance, clear_last, wait_for_clearance
from kafka_rolling_restart.roll.gate.lock import ensure_lock, renew_lock
from kafka_rolling_restart.roll.gate.postponement import Postponement
from kafka_rolling_restart.roll.make_restart import restart_of
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.verify.rejoin import RejoinCheck
from kafka_rolling_restart.roll.waiting.pauses import pause_while_held, require_open_window
from kafka_rolling_restart.roll.waiting.wait import renew_health, wait_for_health

RESEND_S = 5.0  # pause before the checks are repeated, if no stop command reached its host
OTHERS_EVERY_S = 5.0  # between two checks of the nodes that are not being restarted
COUNT_EVERY_S = 2.0  # the minimum time between two counts of the partitions


def restart_batch(roll: Roll, batch: Sequence[Broker]) -> None:
    """Restart brokers together, by default a single one (steps 5.2 to 5.5 of the runbook).

    Some of them may be left for a later batch, if they cannot be stopped together after all.
    """
    pause_while_held(roll)
    require_open_window(roll, batch)  # else the tasks would be run for nothing
    if ensure_lock(roll, batch):
        wait_for_health(roll)
    if roll.new_processes.is_check_due:  # after a crash, no task may change another host
        renew_health(roll)
    run_pre_stop_tasks(roll, batch)
    try:
        renew_health(roll)  # the tasks took time
        renew_lock(roll, batch)
        roll.marker.add(batch)  # may take a few seconds, so the last checks come after it
        remaining = batch
        unsent = Postponement(roll)
        while True:
            prepared = {broker: restart_of(roll, broker, remaining) for broker in remaining}
            clearance = wait_for_clearance(roll, prepared)
            if clearance is None:
                break
            last = [clearance.last.broker] if clearance.last else []
            # the others were skipped, or postponed to a later batch
            remaining = [node for node in remaining if node in (*clearance.restarts, *last)]
            if _try_batch(roll, remaining, clearance, unsent):
                break
            roll.clock.sleep(RESEND_S)
        roll.marker.remove(batch)  # also those that were left out
    finally:
        for node_id, host in roll.hosts.items():
            # keep the connection to a node that may still have to be started
            if roll.brokers[node_id] not in roll.restarting:
                host.close()


def _try_batch(
    roll: Roll, batch: Sequence[Broker], clearance: Clearance, unsent: Postponement
) -> bool:
    """Restart the brokers, and return whether this batch is finished.

    Return False if no stop command reached its host and there is time left: nothing has changed,
    and all checks must be repeated. If only some stop commands did not reach their hosts, those
    brokers are left for a later batch.
    """
    with roll.signals.deferred(), _heartbeats_and_monitoring(roll, batch):
        try:
            _restart_together(roll, batch, clearance)
        except EndedEarly as error:
            is_untouched = all(roll.record(broker).stopped_at is None for broker in batch)
            is_interrupted = roll.signals.has_pending
            if error.code != "stop-not-sent" or roll.data_losses:
                raise
            if is_untouched and not is_interrupted and unsent.is_over():
                raise
            if not is_interrupted:
                text = f"{error}. Checking the cluster, then retrying"
                roll.report.warn(text, code=error.code)
            return not is_untouched
    return True


def _restart_together(roll: Roll, batch: Sequence[Broker], clearance: Clearance) -> None:
    """Stop and start brokers at the same time, the active controller after the others.

    Each broker has its own proofs, retries and limits. Raises what went wrong when all have ended.
    """
    first = tuple(clearance.restarts)
    last = clearance.last
    restarts = list(clearance.restarts.values())
    if last is not None:
        restarts.append(last)
    roll.restarts.update({restart.broker.id: restart for restart in restarts})
    roll.enter(Step.STOPPING, *batch)
    _mark_stopping(roll, first)
    work = restart_one if len(batch) == 1 else _restart_or_start_blindly
    rejoins = {broker: RejoinCheck(roll, broker) for broker in batch}
    works = {broker: partial(work, roll, clearance, broker, rejoins[broker]) for broker in batch}
    if last is not None:
        works[last.broker] = partial(_restart_last, roll, last, first, rejoins[last.broker])
    with ExitStack() as stack:
        for rejoin in rejoins.values():
            stack.enter_context(rejoin.watching())
        for_each_broker(roll, works)


def _mark_stopping(roll: Roll, brokers: Sequence[Broker]) -> None:
    """Record that this run stops these brokers, before it does."""
    for broker in brokers:
        roll.mark_stopping(broker)
    reasons = tuple(
        Reason(
            f"in hand {node.id}",
            f"{node} is being restarted by this run",
            code="restart-in-progress",
        )
        for node in roll.restarting
    )
    roll.update_progress(health=Health.UNHEALTHY, reasons=reasons, healthy=0)
    roll.report.save()


def _restart_or_start_blindly(
    roll: Roll, clearance: Clearance, broker: Broker, rejoin: RejoinCheck
) -> None:
    try:
        restart_one(roll, clearance, broker, rejoin)
    except RollingRestartError:
        raise
    except Exception:  # a bug of this program must not keep a broker down until the others are done
        start_blindly(roll, broker)
        raise


def _restart_last(
    roll: Roll, restart: BrokerRestart, others: Sequence[Broker], rejoin: RejoinCheck
) -> None:
    """Restart the active controller of a batch, or leave it for a later batch."""
    controller = restart.broker
    clearance = clear_last(roll, restart, others)
    if roll.signals.has_pending:
        return
    if isinstance(clearance, str):
        text = f"will not be stopped together with {names(others)}: {clearance}"
        roll.report.warn(text, roll.label(controller), code="not-stopped-yet")
        return
    _mark_stopping(roll, [controller])
    _restart_or_start_blindly(roll, clearance, controller, rejoin)


@contextmanager
def _heartbeats_and_monitoring(roll: Roll, batch: Sequence[Broker]) -> Iterator[None]:
    """During the block, send heartbeats to the guards of the brokers being restarted, and watch the
    partitions and the other nodes. Raises `EndedEarly` if the heartbeat thread cannot start."""
    absentees = Absentees()

    def send_heartbeats(_seconds: float) -> None:
        for broker in roll.restarting:
            roll.hosts[broker.id].guard.send_heartbeat()

    def check_other_nodes(_seconds: float) -> None:
        members = roll.watch.observe_others(lambda: roll.restarting, roll.brokers)
        absent = {node_id for node_id, member in members.items() if member.is_absent}
        for node_id in absentees.find_new(members):
            text = (
                f"{roll.brokers[node_id]} has also left the cluster: "
                f"{members[node_id].description}. "
                "Check its host now. If it is down, start it: this run only starts nodes that its "
                "own stop commands stopped"
            )
            roll.report.warn(text, code="another-broker-away")
        present = {node_id for node_id, member in members.items() if member.is_present}
        roll.mark_missing(absent, back=present)

    # as often as the health checks do it, within limits
    count_every = max(roll.rule.interval, COUNT_EVERY_S)
    with ExitStack() as stack:
        stack.enter_context(roll.clock.repeating(OTHERS_EVERY_S, check_other_nodes))
        count = roll.clock.repeating(count_every, lambda _seconds: roll.count_partitions())
        stack.enter_context(count)
        heartbeats = roll.clock.repeating(HEARTBEAT_INTERVAL_S, send_heartbeats, is_needed=True)
        try:  # without heartbeats, a guard starts its broker even while a task is running
            stack.enter_context(heartbeats)
        except RuntimeError as error:
            raise no_more_threads(batch, error) from error
        yield
