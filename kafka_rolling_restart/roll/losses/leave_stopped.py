"""Make sure that a broker that loses data does not run, and that nothing of this run starts it.

After a lost line, Kafka begins to delete records within 30 s of its start, and the other replicas
follow as soon as the broker leads. An empty broker accepts writes at offsets that were already
used. Most runs have no reader, so the run itself stops a broker that has started. It does not ask
the gate again: no other batch has begun, and an outage can be repaired, unlike deleted records.
"""

from contextlib import suppress
from dataclasses import replace

from kafka_rolling_restart.errors import (
    BrokerDown,
    EndedEarly,
    RegistryUnavailable,
    SshError,
    no_blocker,
)
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import DataLoss, LossKind
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.model.progress import State, Step
from kafka_rolling_restart.restart.stop import Stop
from kafka_rolling_restart.roll.losses.loss_messages import (
    LOSES_DATA,
    data_loss_incident,
    why_left_stopped,
)
from kafka_rolling_restart.roll.make_restart import restart_of
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.trouble.lost_settings import name_lines
from kafka_rolling_restart.roll.trouble.recorded_fixes import with_recorded_fixes

RETRY_S = 5.0  # between two attempts to reach the host
GUARD_UNCONFIRMED = "the guard on its host does not respond, and may start it"


def leave_stopped(roll: Roll, node: Broker, loss: DataLoss) -> None:
    """Record the loss, dismiss the guard, and stop the broker if it runs. If that fails, the reason
    is in the broker's entry of ``roll.data_losses``."""
    if restart := roll.restarts.pop(node.id, None):  # so that nothing of this run starts it
        restart.is_cancelled = True
    _ensure_stopped(roll, node, with_paths_on_host(roll, node, loss), is_running=loss.has_run)


def with_paths_on_host(roll: Roll, node: Broker, loss: DataLoss) -> DataLoss:
    host = roll.hosts[node.id]
    log_dirs = [host.path_on_host(path) or f"{path} in its container" for path in loss.log_dirs]
    return replace(loss, log_dirs=tuple(log_dirs))


def keep_stopped(roll: Roll, node: Broker) -> None:
    """Stop a broker that was left stopped, if something has started it since."""
    _ensure_stopped(roll, node, roll.data_losses[node], is_running=False)


def stop_if_seen_running(roll: Roll, node: Broker) -> None:
    """Like `keep_stopped`, but a host that does not respond leaves the last result as it is, and a
    stop that has already failed is not waited for again."""
    with suppress(SshError):
        if not roll.data_losses[node].stop_failure and _may_have_started(roll, node):
            keep_stopped(roll, node)


def store_losses(roll: Roll) -> None:
    """Write the marker again if that has failed. With KRaft, only the holder of the lock can write
    it, and a network cut during a task may have ended the lock's session."""
    if roll.marker.is_stored:
        return
    with suppress(RegistryUnavailable, EndedEarly):  # the last message reports the failure
        roll.lease.lock.ensure_held()
        roll.marker.store()


def _ensure_stopped(roll: Roll, node: Broker, loss: DataLoss, is_running: bool) -> None:
    # this stays the result if a second signal ends the run here
    roll.data_losses[node] = replace(loss, stop_failure="the run was aborted")
    roll.update_record(
        node,
        state=State.RESTARTING,
        complete=False,
        back_at=None,
        loses_data=True,
        start_by_hand=f"# {roll.hosts[node.id].start_by_hand}",  # scripts must not run it
    )
    roll.enter_for(Step.STOPPING, node)
    roll.marker.add_loss(node, loss)
    failure = _keep_trying(roll, node, is_running or bool(loss.stop_failure and loss.has_run))
    roll.left_stopped_at[node.id] = roll.clock.now()
    loss = roll.data_losses[node] = replace(roll.data_losses[node], stop_failure=failure)
    roll.marker.add_loss(node, loss)  # it may have turned out to have run
    state = State.DOWN
    problem = f"left stopped, because {why_left_stopped(loss)}"
    if failure:
        problem = f"must be stopped, because it loses data: {failure}"
        if loss.has_run:
            state = State.RESTARTED
    roll.update_record(node, state=state, problem=problem)
    _open_incident(roll, node)  # the rest of its batch may take minutes
    store_losses(roll)


def _open_incident(roll: Roll, node: Broker) -> None:
    incidents = with_recorded_fixes([data_loss_incident(roll, [node])], roll.marker)
    roll.set_incidents(f"loss on {node}", incidents)


def _keep_trying(roll: Roll, node: Broker, is_running: bool) -> str:
    """Return why the broker may still run or start, or "". A host that cannot be reached is retried
    within --unhealthy-time-limit."""
    until = roll.clock.now() + roll.rule.limit
    while True:
        try:
            return _dismiss_guard_and_stop(roll, node, is_running)
        except (SshError, EndedEarly, BrokerDown) as error:
            may_pass = isinstance(error, SshError) or error.code == "stop-not-sent"
            if not may_pass or roll.clock.now() >= until:
                return str(error)
            text = (
                f"Stop {node} NOW, because it loses data: `{roll.hosts[node.id].stop_by_hand}`. "
                f"This run cannot confirm that it is stopped, and is retrying: {error}"
            )
            roll.warn_once(text, code=LOSES_DATA, key=f"stop {node.id}", is_urgent=True)
            _open_incident(roll, node)
        roll.clock.sleep(RETRY_S)


def _dismiss_guard_and_stop(roll: Roll, node: Broker, is_running: bool) -> str:
    host = roll.hosts[node.id]
    host.prepare()  # the guard may have lost its connection during the tasks
    is_guard_dismissed = host.guard.rest()
    failure = _stop(roll, node) if is_running or _may_have_started(roll, node) else ""
    if not failure and not is_guard_dismissed:
        raise SshError(GUARD_UNCONFIRMED, code="no-guard")
    return failure


def _may_have_started(roll: Roll, node: Broker) -> bool:
    """Return whether the broker has a new process, or its unit has been started again."""
    process = roll.hosts[node.id].find_process()
    if process.machine is None:  # the host did not respond
        raise SshError(process.description, code="process-check-failed")
    if process.presence is not Presence.ABSENT:
        return True
    if process.run is None or process.is_exited:
        return False
    stopped_at = roll.record(node).stopped_at or 0.0
    if roll.data_losses[node].has_run:
        stopped_at = roll.left_stopped_at.get(node.id, stopped_at)
    return not process.run.end or process.run.age_s < roll.clock.now() - stopped_at


def _stop(roll: Roll, node: Broker) -> str:
    """Send the ordinary stop, and return what went wrong with it, or ""."""
    loss = roll.data_losses[node] = replace(roll.data_losses[node], has_run=True)
    lines = name_lines(loss.lines)
    text = f"has started without {lines}, so it is stopped again before it loses data"
    if loss.kind is LossKind.LATE_DISK:
        text = f"is being stopped, because {why_left_stopped(loss)}: {loss.reason}"
    elif loss.kind is LossKind.EMPTY_BROKER:
        text = f"came back WITHOUT ITS DATA, so it is stopped again: {loss.reason}"
    roll.warn_once(text, roll.label(node), code=LOSES_DATA, key=f"lost {node.id}", is_urgent=True)
    restart = restart_of(roll, node, roll.restarting)
    restart.prepare_final_stop()
    return Stop(restart).run(no_blocker).problem
