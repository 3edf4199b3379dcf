"""What can hold back the next stop. `wait_until_safe` asks questions 1 to 7 right before one.

Before that come the steps of ``main.py``: the streak of health checks, --pause, the question after
--canary, and the pre-stop tasks. Each answer gets old while others are asked for, so the order
matters:

1. The broker runs, its host answers, and it could start again with its configuration
   (`prepare_stop` in ``restart/observe/observer.py``).
2. Nobody else is stopping it (`stopped_by_others`).
3. The cluster was healthy just now (`renew_health`; ``rules/health.py`` and `check` in
   ``roll/watch/cluster_watch.py`` define healthy).
4. No partitions wait for the restart of another broker.
5. The partitions, the brokers that they rely on, and the quorum tolerate the stop
   (`why_not_tolerated`; ``rules/availability.py``, ``rules/quorum.py``).
6. This run holds the lock (`renew_lock`).
7. Nobody has paused the run, and the maintenance window is open (``roll/pauses.py``).
8. When the command is on its way to the host, the answer about the lock, which came last, is at
   most 8 s old (`too_late_to_send`).

A broker that was restarted outside this run since it began is left out (`_without_restarted`). The
active controller of a batch goes last (`_restart_last` in ``roll/batch/batch.py``).
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TypeVar

from kafka_rolling_restart.errors import EndedEarly, RegistryUnavailable
from kafka_rolling_restart.hosts.base import FoundProcess
from kafka_rolling_restart.model.broker import Broker, Jvm, Sample, names
from kafka_rolling_restart.model.cluster_state import Quorum
from kafka_rolling_restart.model.observation import Presence
from kafka_rolling_restart.model.progress import State
from kafka_rolling_restart.model.verdict import Reason
from kafka_rolling_restart.restart.broker_restart import Restart
from kafka_rolling_restart.roll.batch.each_broker import for_each_broker, not_stopped
from kafka_rolling_restart.roll.batch.postponement import Postponement
from kafka_rolling_restart.roll.pauses import pause_while_held, require_open_window
from kafka_rolling_restart.roll.plan import choose_batch
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.wait import renew_health, wait_for_health
from kafka_rolling_restart.rules.quorum import confirmed, reason_not_to_stop

# after the last question for the lock, which may be lost with its session after 10 s
SEND_WITHIN_S = 8.0
VOTERS_FETCH_S = 0.7  # in which each voter that lives fetches something from the leader
MIN_ANSWER_S = 0.1  # for a question, so that it returns a reason, and no invalid limit
NO_TIME = "there was no time left to check that the cluster tolerates stopping all of them"
MAX_RETRIES = 3  # if the lock or a host is slow
RETRY_S = 5.0  # from one try to ask a host, or for the lock, to the next
WARN_EVERY_S = 60.0
HOST_ANSWER_OLD_S = 20.0  # what a host reported about its broker
LOCK_SLOW_S = 3.0  # a lock whose coordinator has just moved answers late once, and then quickly
V = TypeVar("V")


def wait_until_safe(
    roll: Roll, restarts: Mapping[Broker, Restart]
) -> tuple[Mapping[Broker, Restart], Broker | None]:
    """Ask questions 1 to 7 of the list above, until the stop is safe. Return the restarts that can
    begin now, and which broker of several is the active controller."""
    slow_locks = silences = 0  # how often
    postponement = Postponement(roll)
    had_streak = False  # a check of health has made the answers of the hosts old once
    while True:
        # 1. and 2.
        running, was_silent = _find_running(roll, restarts)
        if was_silent and had_streak and silences < MAX_RETRIES:
            silences += 1
            had_streak = False
        batch, being_stopped = tuple(running), stopped_by_others(restarts)
        # 3.
        began = roll.clock.now()
        must_ask_again = renew_health(roll, had_streak)
        took = roll.clock.now() - began
        if took > max(roll.rule.streak_s, HOST_ANSWER_OLD_S) and not had_streak:
            had_streak = must_ask_again = True
        # 4.
        if roll.watch.blocking_broker_id not in (None, *(broker.id for broker in batch)):
            return {}, None  # that broker is restarted next
        # 5. after the health check, which may take long: partitions may move meanwhile
        reasons = [] if being_stopped else why_not_tolerated(roll, batch)
        blocker = being_stopped or "; ".join(map(str, reasons))
        if blocker:
            restarts = _hold_back(roll, restarts, blocker, reasons, postponement)
            continue
        began = roll.clock.now()
        controller = _controller_of(roll, batch)
        # 6. last of the questions: its answer is valid only for a few seconds
        must_ask_again = renew_lock(roll, batch) or must_ask_again
        if roll.clock.now() - began > LOCK_SLOW_S and slow_locks < MAX_RETRIES:
            # maybe because its coordinator has just died, and that broker is needed; but some locks
            # are always slow
            slow_locks += 1
            must_ask_again = True
        # 7.
        must_ask_again = pause_while_held(roll) or must_ask_again
        require_open_window(roll, batch)
        if not must_ask_again:
            return _without_restarted(roll, restarts, running), controller


def _hold_back(
    roll: Roll,
    restarts: Mapping[Broker, Restart],
    blocker: str,
    reasons: Sequence[Reason],
    postponement: Postponement,
) -> Mapping[Broker, Restart]:
    """Wait, or make the batch smaller, because the stop is not safe. Return the restarts to try
    next."""
    batch = tuple(restarts)
    if len(batch) > 1 and {reason.code for reason in reasons} == {"stop-not-tolerated"}:
        return _make_smaller(roll, restarts, blocker, choose_batch(roll.watch, batch))
    if postponement.wait_briefly(batch, reasons):
        return restarts
    if len(batch) > 1:
        restarts = _make_smaller(roll, restarts, blocker, batch)
        wait_for_health(roll)  # whatever speaks against the stop may come and go
    else:
        postponement.wait_for_health(batch[0], blocker)
        require_open_window(roll, batch)
    return restarts


def _without_restarted(
    roll: Roll, restarts: Mapping[Broker, Restart], running: Mapping[Broker, Jvm]
) -> Mapping[Broker, Restart]:
    """Return the restarts without the brokers that were restarted outside this run. If there are
    tasks, another run must complete them."""
    remaining = {}
    for broker, jvm in running.items():
        if not was_restarted(roll, broker, jvm):
            roll.update_record(broker, old=jvm)
            remaining[broker] = restarts[broker]
            continue
        roll.expect(broker, jvm)
        has_tasks = roll.tasks.any
        trouble = "its tasks were not completed" if has_tasks else ""
        roll.update_record(
            broker, state=State.SKIPPED, new=jvm, complete=not has_tasks, trouble=trouble
        )
        text = "has been restarted outside this run in the meantime, so it is skipped"
        roll.report.say(f"{text}, though {trouble}" if trouble else text, roll.label(broker))
    return remaining


def _find_running(roll: Roll, restarts: Mapping[Broker, Restart]) -> tuple[dict[Broker, Jvm], bool]:
    """Return the processes of the brokers, and make their hosts ready, all at the same time: each
    may need a login. If one did not answer for a while, all are asked again. Also return whether
    that took as long as a streak of health checks."""
    began = roll.clock.now()
    while True:
        failures: list[EndedEarly] = []
        ask = partial(_retry, roll, failures)
        looks = {broker: partial(ask, restarts[broker].prepare_stop) for broker in restarts}
        running = for_each_broker(roll, looks)
        if not failures or len(running) == 1:
            is_late = roll.clock.now() - began > roll.rule.streak_s
            return running, is_late and bool(failures)


def _controller_of(roll: Roll, batch: Sequence[Broker]) -> Broker | None:
    """Return the active controller, if it is known and in a batch with others."""
    with suppress(RegistryUnavailable):
        controller = roll.registry.controller() if len(batch) > 1 else None
        return next((broker for broker in batch if broker.id == controller), None)
    return None


def _make_smaller(
    roll: Roll, restarts: Mapping[Broker, Restart], blocker: str, allowed: Sequence[Broker]
) -> Mapping[Broker, Restart]:
    """Return a batch of the brokers that are ``allowed``, and that nothing else is stopping. If
    these are none or all of them, return only the first broker: what blocks them together, such as
    a new topic, may do so forever."""
    kept = [broker for broker in allowed if not restarts[broker].blocker]
    if len(kept) in (0, len(restarts)):
        kept = [*restarts][:1]
    others = [broker for broker in restarts if broker not in kept]
    roll.memory.remove(others)
    text = f"{names(others)} will be restarted later, not together with {names(kept)}: {blocker}"
    roll.report.warn(text, code="not-stopped-yet")
    return {broker: restarts[broker] for broker in kept}


def _retry(roll: Roll, failures: list[EndedEarly], ask: Callable[[], V]) -> V:
    """Return the answer to a question before the stop. If it fails, add the error to ``failures``,
    and ask again, for at most --unhealthy-time-limit. Raises `EndedEarly` then, and immediately if
    another run has taken the lock."""
    until, warned_at = roll.clock.now() + roll.rule.limit, float("-inf")
    while True:
        try:
            return ask()
        except EndedEarly as error:
            failures.append(error)
            remaining_s = until - roll.clock.now()
            if error.code == "lock-lost" or remaining_s <= 0:
                raise
            if roll.clock.now() - warned_at >= WARN_EVERY_S:
                warned_at = roll.clock.now()
                text = f"{error}. Retrying for up to {remaining_s:.0f} s"
                roll.report.warn(text, code=error.code)
        roll.clock.sleep(RETRY_S)


def stopped_by_others(restarts: Mapping[Broker, Restart]) -> str:
    """Return which broker something else is stopping, according to its host, or nothing."""
    for broker, restart in restarts.items():
        if restart.blocker:
            return restart.blocker if len(restarts) == 1 else f"{broker}: {restart.blocker}"
    return ""


def renew_lock(roll: Roll, batch: Sequence[Broker]) -> bool:
    """Ensure that this run holds the lock. Return whether it had been lost: then this has also
    waited until the cluster was healthy."""
    retaken = ensure_lock(roll, batch)
    if roll.clock.now() - roll.asked_for_lock_at > LOCK_SLOW_S:  # its answer is old already
        retaken = ensure_lock(roll, batch) or retaken
    if retaken:
        wait_for_health(roll)
    return retaken


def ensure_lock(roll: Roll, batch: Sequence[Broker]) -> bool:
    """Ensure that this run holds the lock. Return whether the run must wait for the cluster: the
    lock had been lost, or could not be checked for a while, and anything may have happened."""
    failures: list[EndedEarly] = []
    return _retry(roll, failures, partial(_ensure_lock, roll, batch)) or bool(failures)


def _ensure_lock(roll: Roll, batch: Sequence[Broker]) -> bool:
    lock, roll.asked_for_lock_at = roll.lock, roll.clock.now()
    try:
        roll.was_lock_lost = lock.ensure_held() or roll.was_lock_lost
        if retaken := roll.was_lock_lost:
            _require_no_restarts(roll, batch)
            roll.was_lock_lost = False
            text = f"this run holds the lock again, which was lost {lock.loss}; no broker was "
            text += "restarted meanwhile"
            roll.report.warn(text, code="lock-taken-again")
        roll.asked_for_lock_at = roll.clock.now()
        lock.show(batch)  # only the holder of the lock can do this
        return retaken
    except RegistryUnavailable as error:
        why = f"because this run cannot confirm that it still holds the lock: {error}"
        raise EndedEarly(f"{not_stopped(batch)}, {why}", code="lock-uncertain") from error


def _require_no_restarts(roll: Roll, batch: Sequence[Broker]) -> None:
    """Ensure that nobody restarted a broker while this run had lost the lock: each still runs in
    the process that this run knows. Raises `EndedEarly`."""
    readings = roll.watch.metrics.read_all()
    processes = _find_processes(roll, batch, readings)
    is_same = {
        node: _is_same_process(roll, node, readings[node.id], processes.get(node.id))
        for node in roll.brokers.values()
    }
    text = f"{not_stopped(batch)}: this run lost the lock {roll.lock.loss}, and"
    if changed := [node for node in is_same if is_same[node] is False]:
        text += f" since this run began, these stopped or were restarted: {names(changed)}"
        raise EndedEarly(f"{text}. Find out who did this before continuing", code="lock-lost")
    if unknown := [node for node in is_same if is_same[node] is None]:
        text += f" these may have been restarted in the meantime: {names(unknown)}"
        raise EndedEarly(f"{text}. Check that they are running", code="lock-uncertain")


def _find_processes(
    roll: Roll, batch: Sequence[Broker], readings: Mapping[int, Sample]
) -> dict[int, FoundProcess]:
    """Ask the hosts for the processes that this run knows, and that no metrics show."""
    ids = [
        node_id
        for node_id, reading in readings.items()
        if not reading.shows_process and node_id in roll.jvms
    ]
    questions = {node_id: roll.hosts[node_id].find_process for node_id in ids}
    processes = roll.clock.in_parallel(questions)
    for node_id in ids:
        if roll.brokers[node_id] not in batch:  # else too many files would stay open
            roll.hosts[node_id].close()
    return processes


def _is_same_process(
    roll: Roll, broker: Broker, reading: Sample, process: FoundProcess | None
) -> bool | None:
    """Return whether a broker still runs in the process that this run knows, None if nothing shows
    it. If its process was never known, the broker has to answer requests."""
    if process is None and not reading.shows_process:
        return True if reading.metrics is not None else None
    jvm = reading.jvm if process is None else process.jvm
    if jvm is not None:
        return not was_restarted(roll, broker, jvm)
    is_gone = reading.silent if process is None else process.presence is Presence.ABSENT
    return False if is_gone else None


def was_restarted(roll: Roll, broker: Broker, jvm: Jvm) -> bool:
    known = roll.jvms.get(broker.id)
    return known is not None and jvm.life != known.life


def why_not_tolerated(roll: Roll, batch: Sequence[Broker]) -> list[Reason]:
    """Ask the cluster, right before nodes are stopped, whether it is still healthy, and whether its
    partitions and the quorum tolerate the stop. Return why not.

    If the registry returns only the members, the last check decides about the partitions.
    """
    ids, limit = [node.id for node in batch], roll.watch.answer_s
    reasons, quorum = roll.watch.check_before_stop(limit, ids)
    reasons = reasons or roll.watch.blocking_partitions(ids, limit)
    if not reasons and (why := _why_quorum_needs(roll, batch, quorum, limit)):
        return [Reason("quorum", why, code="not-stopped-yet", is_transient=len(batch) == 1)]
    return reasons


def why_last_not_tolerated(roll: Roll, last: Broker, away: Sequence[Broker], limit: float) -> str:
    """Ask again, within about ``limit`` s, whether the cluster tolerates the stop of the last
    broker of a batch while the others are ``away``. Return why not, or nothing.

    The cluster is not healthy meanwhile, so this asks only about this stop.
    """
    until = roll.clock.now() + limit

    def remaining_s() -> float:
        return max(until - roll.clock.now(), MIN_ANSWER_S)

    try:
        quorum = roll.registry.quorum(remaining_s())
    except RegistryUnavailable as error:
        return str(error)
    away_ids = [broker.id for broker in away]
    reasons = roll.watch.blocking_partitions([last.id], remaining_s(), away_ids)
    if roll.clock.now() >= until:
        return NO_TIME  # no answer within the last 0.1 s shows nothing about the cluster
    if reasons:
        return "; ".join(map(str, reasons))
    return _why_quorum_needs(roll, [last], quorum, remaining_s())


def _why_quorum_needs(
    roll: Roll, batch: Sequence[Broker], quorum: Quorum | None, limit: float
) -> str:
    """Return why the ``quorum``, as it was just read, does not tolerate the stop, or nothing."""
    if quorum is None:
        return ""
    voters = [node for node in batch if node.id in quorum.voter_ids]
    if not voters:
        return ""
    if len(voters) > 1:
        return f"{names(voters)} are quorum voters, and only one voter is stopped at a time"
    roll.clock.sleep(VOTERS_FETCH_S)
    try:
        now = roll.registry.quorum(limit)
    except RegistryUnavailable as error:
        return str(error)
    if now is None:
        return ""
    return reason_not_to_stop(
        voters[0], confirmed(now, quorum), roll.watch.availability.allows_downtime
    )


def too_late_to_send(roll: Roll) -> str:
    """Return why it is too late to send a stop command, or nothing. Something may have delayed this
    process (Ctrl-Z, a suspended machine, a disk), and the lock may have been lost meanwhile."""
    if roll.signals.has_pending:
        return "this run was asked to stop"
    if roll.pace.window is not None and roll.pace.window.is_over:
        return "the maintenance window is over (--until)"
    # from the last question, not from its answer, which may have waited for this process
    age = roll.clock.now() - roll.asked_for_lock_at
    if age <= SEND_WITHIN_S:
        return ""
    return (
        f"the last check of the lock and of the cluster's health is {age:.0f} s old, which is too "
        "old for a stop: this process was delayed, or sshd on the host is slow"
    )
