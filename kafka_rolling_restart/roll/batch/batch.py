"""Restarting a batch of brokers: ask until that is safe, then stop and start all at the same time.

The events are in the order of this file. Nothing ends the critical section, `_restart_together`,
with a broker left down while it can still be started.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial

from kafka_rolling_restart.errors import EndedEarly, RollingRestartError
from kafka_rolling_restart.hosts.guard import GREET_EVERY_S
from kafka_rolling_restart.model.broker import Broker, names
from kafka_rolling_restart.model.progress import Step
from kafka_rolling_restart.model.verdict import Health, Reason
from kafka_rolling_restart.restart.broker_restart import Restart
from kafka_rolling_restart.roll.batch.before_stop import (
    SEND_WITHIN_S,
    ensure_lock,
    renew_lock,
    too_late_to_send,
    wait_until_safe,
    why_last_not_tolerated,
)
from kafka_rolling_restart.roll.batch.each_broker import for_each_broker, no_more_threads
from kafka_rolling_restart.roll.batch.make_restart import restart_of
from kafka_rolling_restart.roll.batch.one_broker import restart_one
from kafka_rolling_restart.roll.batch.postponement import Postponement
from kafka_rolling_restart.roll.batch.tasks import run_pre_stop_tasks
from kafka_rolling_restart.roll.ending import start_blindly
from kafka_rolling_restart.roll.pauses import pause_while_held, require_open_window
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.wait import renew_health, wait_for_health
from kafka_rolling_restart.roll.watch.lost_brokers import Absentees

RESEND_S = 5.0  # before the questions are asked again, if no stop command reached its host
# of `SEND_WITHIN_S`:
SENDING_S = 2.0  # for the way of a stop command to its host
ASKING_S = 2.0  # at least, to ask again whether the controller can be stopped
OTHERS_EVERY_S = 5.0  # from one look at the nodes that are not being restarted to the next
COUNT_EVERY_S = 2.0  # at least, from one count of the partitions to the next


def restart_batch(roll: Roll, batch: Sequence[Broker]) -> None:
    """Restart brokers together, by default a single one (steps 5.2 to 5.5 of the runbook).

    Some of them may be left for a later batch, if they cannot be stopped together after all.
    """
    pause_while_held(roll)
    require_open_window(roll, batch)  # else the tasks would be run for nothing
    if ensure_lock(roll, batch):
        wait_for_health(roll)
    run_pre_stop_tasks(roll, batch)
    try:
        renew_health(roll)  # the tasks took time
        renew_lock(roll, batch)
        roll.memory.add(batch)  # may take a few seconds, so what must be new is asked after it
        remaining, unsent = batch, Postponement(roll)
        while True:
            prepared = {broker: restart_of(roll, broker, remaining) for broker in remaining}
            restarts, controller = wait_until_safe(roll, prepared)
            if not restarts or _try_batch(roll, restarts, controller, unsent):
                break
            roll.clock.sleep(RESEND_S)
            remaining = tuple(restarts)  # the others were left out, or for a later batch
        roll.memory.remove(batch)  # also those that were left out
    finally:
        for node_id, host in roll.hosts.items():
            # else the node may still have to be started
            if roll.brokers[node_id] not in roll.restarting:
                host.close()


def _try_batch(
    roll: Roll, restarts: Mapping[Broker, Restart], controller: Broker | None, unsent: Postponement
) -> bool:
    """Restart brokers. Return False if no stop command reached its host and there is time left:
    nothing has changed, and all questions must be asked again. If only some did not reach their
    hosts, these brokers are left for a later batch."""
    with roll.signals.deferred(), _greeting_and_watching(roll, tuple(restarts)):
        try:
            _restart_together(roll, restarts, controller)
        except EndedEarly as error:
            is_untouched = all(roll.record(broker).stopped_at is None for broker in restarts)
            is_told_to_end = roll.signals.has_pending
            if error.code != "stop-not-sent" or (
                is_untouched and not is_told_to_end and unsent.is_over()
            ):
                raise
            text = f"{error}. Checking the cluster, then retrying"
            if not is_told_to_end:
                roll.report.warn(text, code=error.code)
            return not is_untouched
    return True


def _restart_together(
    roll: Roll, restarts: Mapping[Broker, Restart], controller: Broker | None
) -> None:
    """Stop and start brokers at the same time, the active ``controller`` after the others.

    Each broker has its own proofs, retries and limits. Raises what went wrong when all have ended.
    """
    roll.restarts.update({broker.id: restart for broker, restart in restarts.items()})
    first = [broker for broker in restarts if broker != controller or len(restarts) == 1]
    roll.enter(Step.STOPPING, *restarts)
    _mark_stopping(roll, first)
    work = restart_one if len(restarts) == 1 else _restart_or_start_blindly
    works: dict[Broker, Callable[[], None]] = {
        broker: partial(work, roll, restart) for broker, restart in restarts.items()
    }
    if controller in works and len(works) > 1:
        works[controller] = partial(_restart_last, roll, first, controller, works[controller])
    for_each_broker(roll, works)


def _mark_stopping(roll: Roll, brokers: Sequence[Broker]) -> None:
    """Record that this run stops these brokers, before it does."""
    for broker in brokers:
        roll.mark_stopping(broker)
    reasons = tuple(
        Reason(f"in hand {node.id}", f"{node} is stopped by this run", code="restart-in-progress")
        for node in roll.restarting
    )
    roll.update_progress(health=Health.UNHEALTHY, reasons=reasons, healthy=0)
    roll.report.save()


def _restart_or_start_blindly(roll: Roll, restart: Restart) -> None:
    try:
        restart_one(roll, restart)
    except RollingRestartError:
        raise
    except Exception:  # a bug of this program must not keep a broker down until the others are done
        start_blindly(roll, restart.broker)
        raise


def _restart_last(
    roll: Roll, others: Sequence[Broker], controller: Broker, restart: Callable[[], None]
) -> None:
    """Restart the active controller of a batch, a few seconds after the others, so that they can
    leave the cluster first. It is left for a later batch if its stop is not safe by then.

    The others hand over their partitions through the controller. If it has stopped, Kafka tries
    again 5 s later (controlled.shutdown.retry.backoff.ms), and gives up after the third time.
    """
    until = roll.asked_for_lock_at + SEND_WITHIN_S - SENDING_S
    while (remaining_s := until - ASKING_S - roll.clock.now()) > 0:
        observe = partial(roll.registry.observe, timeout=remaining_s)
        if all(observe([broker.id])[broker.id].is_absent for broker in others):
            break
        roll.clock.sleep(min(remaining_s, roll.registry.poll_interval_s))
    blocker = (
        why_last_not_tolerated(roll, controller, others, until - roll.clock.now())
        or _trouble_with(roll, others)  # a task may have failed meanwhile
        or too_late_to_send(roll)
    )
    if roll.signals.has_pending:
        return
    if blocker:
        text = f"will not be stopped together with {names(others)}: {blocker}"
        roll.report.warn(text, roll.label(controller), code="not-stopped-yet")
        return
    _mark_stopping(roll, [controller])
    restart()


def _trouble_with(roll: Roll, brokers: Sequence[Broker]) -> str:
    """Return with which brokers something went wrong, or nothing."""
    failed = [node for node in brokers if roll.record(node).trouble]
    return f"something went wrong with {names(failed)}" if failed else ""


@contextmanager
def _greeting_and_watching(roll: Roll, batch: Sequence[Broker]) -> Iterator[None]:
    """During the block, show the hosts of the brokers being restarted that this run is alive, and
    watch the partitions and the other nodes. Raises `EndedEarly` if it cannot."""
    absentees = Absentees()

    def greet(_seconds: float) -> None:
        for broker in roll.restarting:
            roll.hosts[broker.id].guard.greet()

    def look(_seconds: float) -> None:
        members = roll.watch.observe_others(lambda: roll.restarting, roll.brokers)
        absent = {node_id for node_id, member in members.items() if member.is_absent}
        for node_id in absentees.find_new(members):
            text = (
                f"{roll.brokers[node_id]} has also left the cluster: {members[node_id].words}. "
                "Check its host now. If it is down, start it: this run starts it only if one of "
                "its stop commands stopped it"
            )
            roll.report.warn(text, code="another-broker-away")
        present = {node_id for node_id, member in members.items() if member.is_present}
        roll.mark_missing(absent, back=present)

    # as often as the health checks do it, within limits
    count_every = max(roll.rule.interval, COUNT_EVERY_S)
    with ExitStack() as stack:
        stack.enter_context(roll.clock.repeating(OTHERS_EVERY_S, look))
        count = roll.clock.repeating(count_every, lambda _seconds: roll.count_partitions())
        stack.enter_context(count)
        greeting = roll.clock.repeating(GREET_EVERY_S, greet, is_needed=True)
        try:  # a host that hears nothing starts its broker, though a task may be at work there
            stack.enter_context(greeting)
        except RuntimeError as error:
            raise no_more_threads(batch, error) from error
        yield
