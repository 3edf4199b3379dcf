"""The lock of the run: when it was last confirmed, and what to do if it was lost."""

import math
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial

from kafka_rolling_restart.errors import EndedEarly, RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker, names
from kafka_rolling_restart.model.observation import Observation, Presence
from kafka_rolling_restart.model.sighting import Sighting
from kafka_rolling_restart.registry.base import RunLock
from kafka_rolling_restart.roll.batch.each_broker import not_stopped
from kafka_rolling_restart.roll.gate.retry import retry
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.wait import wait_for_health
from kafka_rolling_restart.rules.liveness import Process, which_process

SLOW_LOCK_S = 3.0  # a lock whose coordinator has just moved answers late once, and then quickly


@dataclass
class Lease:
    lock: RunLock
    asked_at: float = -math.inf  # the last request for it was sent (monotonic s)
    held_at: float = -math.inf  # the same, of the last one that confirmed it
    # the same by the calendar: on macOS, and in a paused VM, the monotonic clock stands still
    held_on: float = field(default_factory=time.time)
    was_lost: bool = False  # and it is not known yet whether another run used that


def renew_lock(roll: Roll, batch: Sequence[Broker]) -> bool:
    """Ensure that this run holds the lock. Return whether it had been lost: then this has also
    waited until the cluster was healthy."""
    retaken = ensure_lock(roll, batch)
    if roll.clock.now() - roll.lease.asked_at > SLOW_LOCK_S:  # its answer is old already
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
    lock, began, began_on = roll.lease.lock, roll.clock.now(), time.time()
    roll.lease.asked_at = began
    try:
        roll.lease.was_lost = lock.ensure_held() or roll.lease.was_lost
        if retaken := roll.lease.was_lost:
            _require_no_restarts(roll, batch)
            roll.lease.was_lost = False
            text = f"this run holds the lock again, which was lost {lock.loss}; no broker was "
            text += "restarted meanwhile"
            roll.report.warn(text, code="lock-taken-again")
        roll.lease.held_at, roll.lease.held_on = began, began_on
        roll.lease.asked_at = roll.clock.now()
        lock.show(batch)  # only the holder of the lock can do this
        return retaken
    except RegistryUnavailable as error:
        why = f"because this run cannot confirm that it still holds the lock: {error}"
        raise EndedEarly(f"{not_stopped(batch)}, {why}", code="lock-uncertain") from error


def _require_no_restarts(roll: Roll, batch: Sequence[Broker]) -> None:
    """Ensure that nobody restarted a broker while this run had lost the lock. Raises
    `EndedEarly`."""
    sightings = _look(roll, batch)
    unlocked_s = max(roll.clock.now() - roll.lease.held_at, time.time() - roll.lease.held_on)
    processes = {node: which_process(sightings[node], unlocked_s) for node in sightings}
    text = f"{not_stopped(batch)}: this run lost the lock {roll.lease.lock.loss}, and"
    if changed := [node for node in processes if processes[node] in (Process.OTHER, Process.GONE)]:
        text += f" these stopped or were restarted in the meantime: {names(changed)}"
        raise EndedEarly(f"{text}. Find out who did this before continuing", code="lock-lost")
    if unknown := [node for node in processes if processes[node] is Process.UNKNOWN]:
        text += f" these may have been restarted in the meantime: {names(unknown)}"
        raise EndedEarly(f"{text}. Check that they are running", code="lock-uncertain")


def _look(roll: Roll, batch: Sequence[Broker]) -> dict[Broker, Sighting]:
    """Read the metrics, and ask the hosts for the known processes that the metrics do not show."""
    readings, history = roll.watch.metrics.read_all(), roll.watch.history
    ids = [n for n in readings if not readings[n].shows_process and history.jvms.own(n)]
    processes = roll.clock.in_parallel(
        {node_id: roll.hosts[node_id].find_process for node_id in ids}
    )
    for node_id in ids:
        if roll.brokers[node_id] not in batch:  # else too many files would stay open
            roll.hosts[node_id].close()
    not_asked = Observation(Presence.UNKNOWN)
    return {
        node: history.sighting(node.id, not_asked, readings[node.id], processes.get(node.id))
        for node in roll.brokers.values()
    }
