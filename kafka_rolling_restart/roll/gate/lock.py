"""Confirm the lock before a stop, and decide whether the run may continue if it was lost."""

import time
from collections.abc import Sequence
from functools import partial

from kafka_rolling_restart.errors import EndedEarly, RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker, names
from kafka_rolling_restart.model.observation import NodeObservation
from kafka_rolling_restart.roll.each_broker import not_stopped
from kafka_rolling_restart.roll.gate.retry import retry
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.waiting.wait import wait_for_health
from kafka_rolling_restart.rules.liveness import ProcessChange, which_process

SLOW_LOCK_S = 3.0  # a coordinator that has just moved responds late once, and then quickly


def renew_lock(roll: Roll, batch: Sequence[Broker]) -> bool:
    """Ensure that this run holds the lock. Return whether it had been lost: then this has also
    waited until the cluster was healthy."""
    retaken = ensure_lock(roll, batch)
    if roll.clock.now() - roll.lease.asked_at > SLOW_LOCK_S:  # the response is stale already
        retaken = ensure_lock(roll, batch) or retaken
    if retaken:
        wait_for_health(roll)
    return retaken


def ensure_lock(roll: Roll, batch: Sequence[Broker]) -> bool:
    """Ensure that this run holds the lock. Return whether the run must wait for the cluster: the
    lock had been lost, or could not be checked for a while, and anything may have happened."""
    failures: list[EndedEarly] = []
    return retry(roll, failures, partial(_ensure_lock, roll, batch)) or bool(failures)


def _ensure_lock(roll: Roll, batch: Sequence[Broker]) -> bool:
    lock = roll.lease.lock
    began = roll.clock.now()
    began_on = time.time()
    roll.lease.asked_at = began
    try:
        roll.lease.was_lost = lock.ensure_held() or roll.lease.was_lost
        if retaken := roll.lease.was_lost:
            _require_no_restarts(roll, batch)
            roll.lease.was_lost = False
            text = f"this run holds the lock again, which was lost {lock.loss}; no broker was "
            text += "restarted meanwhile"
            roll.report.warn(text, code="lock-taken-again")
        roll.lease.held_at = began
        roll.lease.held_on = began_on
        roll.lease.asked_at = roll.clock.now()
        lock.show(batch)  # only the holder of the lock can do this
        return retaken
    except RegistryUnavailable as error:
        why = f"because this run cannot confirm that it still holds the lock: {error}"
        raise EndedEarly(f"{not_stopped(batch)}, {why}", code="lock-uncertain") from error


def _require_no_restarts(roll: Roll, batch: Sequence[Broker]) -> None:
    """Ensure that nobody restarted a broker while this run had lost the lock. Raises
    `EndedEarly`."""
    observations = _observe_processes(roll, batch)
    unlocked_s = max(roll.clock.now() - roll.lease.held_at, time.time() - roll.lease.held_on)
    processes = {node: which_process(observations[node], unlocked_s) for node in observations}
    text = f"{not_stopped(batch)}: this run lost the lock {roll.lease.lock.loss}, and"
    if changed := [
        node for node in processes if processes[node] in (ProcessChange.OTHER, ProcessChange.GONE)
    ]:
        text += f" these stopped or were restarted in the meantime: {names(changed)}"
        raise EndedEarly(f"{text}. Find out who did this before continuing", code="lock-lost")
    if unknown := [node for node in processes if processes[node] is ProcessChange.UNKNOWN]:
        text += f" these may have been restarted in the meantime: {names(unknown)}"
        raise EndedEarly(f"{text}. Check that they are running", code="lock-uncertain")


def _observe_processes(roll: Roll, batch: Sequence[Broker]) -> dict[Broker, NodeObservation]:
    """Read the metrics, and query the hosts for the known processes that no metrics show."""
    readings = roll.watch.read_all_metrics()
    ids = [
        node_id
        for node_id, reading in readings.items()
        if not reading.shows_process and roll.watch.known_jvm(node_id)
    ]
    processes = roll.clock.in_parallel(
        {node_id: roll.hosts[node_id].find_process for node_id in ids}
    )
    for node_id in ids:
        if roll.brokers[node_id] not in batch:  # too many connections would stay open
            roll.hosts[node_id].close()
    return {
        node: roll.watch.observation_of(node.id, readings[node.id], processes.get(node.id))
        for node in roll.brokers.values()
    }
