"""Run the checks of the gate until a stop is safe. Only a `Clearance` can begin a restart."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from kafka_rolling_restart.cluster.gate_checks import CLUSTER_CHECKS, MIN_TIMEOUT_S, check_quorum
from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker, Jvm, names
from kafka_rolling_restart.model.progress import State
from kafka_rolling_restart.model.verdict import Reason, some
from kafka_rolling_restart.restart.broker_restart import BrokerRestart
from kafka_rolling_restart.restart.stop import Stop, StopResult
from kafka_rolling_restart.roll.gate.postponement import Postponement
from kafka_rolling_restart.roll.gate.run_checks import GATE_CHECKS, Round, new_round
from kafka_rolling_restart.roll.plan import choose_batch
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.waiting.pauses import require_open_window
from kafka_rolling_restart.roll.waiting.wait import wait_for_health
from kafka_rolling_restart.rules.gate import (
    SEND_WITHIN_S,
    CheckResult,
    Decision,
    Gate,
    GateCheck,
    next_round,
    next_step,
    with_result,
)
from kafka_rolling_restart.rules.liveness import is_another_jvm

# The active controller of a batch is stopped within `SEND_WITHIN_S` too. These parts of that time
# are reserved for its stop command to reach the host, and for its checks.
SENDING_S = 2.0
CHECKING_S = 2.0
NO_TIME = "there was no time left to check that the cluster tolerates stopping all of them"


@dataclass(frozen=True)
class Clearance:
    """Permission to stop these nodes now. The active controller of a batch is ``last``, and needs
    a clearance of its own from `clear_last`."""

    roll: Roll
    restarts: Mapping[Broker, BrokerRestart]
    last: BrokerRestart | None = None

    def stop(self, broker: Broker) -> StopResult:
        """Stop one of the nodes, see `Stop`."""
        return Stop(self.restarts[broker]).run(partial(too_late_to_send, self.roll))


def wait_for_clearance(roll: Roll, restarts: Mapping[Broker, BrokerRestart]) -> Clearance | None:
    """Check until these nodes, or some of them, can be stopped. Return None if none is to be
    stopped now. Raises `EndedEarly`."""
    gate = Gate(GATE_CHECKS, roll.rule.streak_s, roll.watch.before_stop.usual_s)
    postponement = Postponement(roll)
    while True:
        current = new_round(roll, restarts)
        gate, decision = _run_round(next_round(gate), current)
        if decision is Decision.DEFER:
            return None
        if decision is Decision.HOLD_BACK:
            restarts = _hold_back(roll, restarts, gate.reasons, postponement)
        elif decision is Decision.CLEAR:
            return _clear(current)


def _clear(current: Round) -> Clearance | None:
    roll = current.roll
    cleared = _without_restarted(roll, current.restarts, current.running.get())
    if not cleared:
        return None
    _warn_about_flapping(roll, [broker.id for broker in cleared])
    controller = current.controller.get()
    if controller is None or controller not in cleared or len(cleared) == 1:
        return Clearance(roll, cleared)
    last = cleared.pop(controller)
    return Clearance(roll, cleared, last)


def _warn_about_flapping(roll: Roll, batch: Sequence[int]) -> None:
    replicas = roll.watch.flapping_relied_on(batch)
    if not replicas:
        return
    listed = some(", ", [f"{name} on broker {broker_id}" for name, broker_id in replicas], "more")
    text = (
        f"this stop relies on replicas that keep dropping out of the ISR: {listed}. If one drops "
        "out during the restart, its partition is under min ISR until it rejoins. The run "
        "continues (--isr-grace)"
    )
    roll.warn_once(text, code="isr-blips", key="flapping replicas")


def clear_last(roll: Roll, restart: BrokerRestart, others: Sequence[Broker]) -> Clearance | str:
    """Wait a few seconds for the others of a batch to leave the cluster. Then return the clearance
    for its active controller, or why it has to be left for a later batch.

    The others hand over their partitions through the controller. If it has stopped, Kafka retries
    after 5 s (controlled.shutdown.retry.backoff.ms), and gives up after the third time.
    """
    until = roll.lease.asked_at + SEND_WITHIN_S - SENDING_S
    _wait_until_absent(roll, restart, others, until - CHECKING_S)
    restarts = {restart.broker: restart}
    current = replace(new_round(roll, restarts), away=others, until=until)
    try:
        current.quorum.set(roll.registry.quorum(current.timeout_s))
    except RegistryUnavailable as error:
        return str(error)
    gate, decision = _run_round(Gate(GATE_CHECKS, is_for_controller=True), current)
    if decision is not Decision.CLEAR:
        return "; ".join(map(str, gate.reasons)) or "its checks have to be repeated"
    return too_late_to_send(roll) or Clearance(roll, restarts)


def _wait_until_absent(
    roll: Roll, controller: BrokerRestart, others: Sequence[Broker], until: float
) -> None:
    """Wait for the ``others`` to leave the cluster, and watch the controller's host meanwhile."""
    while (remaining_s := until - roll.clock.now()) > 0:
        controller.check_for_other_stop(remaining_s)
        remaining_s = max(until - roll.clock.now(), MIN_TIMEOUT_S)
        observe = partial(roll.registry.observe, timeout=remaining_s)
        if all(observe([broker.id])[broker.id].is_absent for broker in others):
            return
        roll.clock.sleep(min(remaining_s, roll.registry.poll_interval_s))


def _run_round(gate: Gate[Round], current: Round) -> tuple[Gate[Round], Decision]:
    clock = current.clock
    while isinstance(step := next_step(gate), GateCheck):
        began_at = clock.now()
        current.had_streak = gate.had_streak
        if step in gate.results:  # it is repeated after the lock, whose result must not expire
            current.until = current.roll.lease.asked_at + SEND_WITHIN_S - SENDING_S
        result = step.run(current)
        if gate.is_for_controller and _has_run_out_of_time(step, current):
            result = CheckResult((Reason("no time", NO_TIME, code="not-stopped-yet"),))
        gate = with_result(gate, step, replace(result, began_at=began_at, ended_at=clock.now()))
    return gate, step


def _has_run_out_of_time(check: GateCheck[Round], current: Round) -> bool:
    """Return whether the deadline has cut a check short, which then shows nothing about the
    cluster. The check of the quorum always gets enough time."""
    is_limited = check in CLUSTER_CHECKS and check.run is not check_quorum
    return is_limited and current.clock.now() >= current.until


def _hold_back(
    roll: Roll,
    restarts: Mapping[Broker, BrokerRestart],
    reasons: Sequence[Reason],
    postponement: Postponement,
) -> Mapping[Broker, BrokerRestart]:
    """Wait, or make the batch smaller, because the stop is not safe. Return the restarts to try
    next."""
    batch = tuple(restarts)
    blocker = "; ".join(map(str, reasons))
    if len(batch) > 1 and {reason.code for reason in reasons} == {"stop-not-tolerated"}:
        return _make_smaller(roll, restarts, blocker, choose_batch(roll.watch, batch))
    if postponement.wait_briefly(batch, reasons):
        return restarts
    if len(batch) > 1:
        restarts = _make_smaller(roll, restarts, blocker, batch)
        wait_for_health(roll)  # the reason may be intermittent
    else:
        postponement.wait_for_health(batch[0], reasons)
        require_open_window(roll, batch)
    return restarts


def _without_restarted(
    roll: Roll, restarts: Mapping[Broker, BrokerRestart], running: Mapping[Broker, Jvm]
) -> dict[Broker, BrokerRestart]:
    """Return the restarts without the brokers that were restarted outside this run. If there are
    tasks, another run must complete them."""
    remaining = {}
    for broker, jvm in running.items():
        if not is_another_jvm(jvm, roll.watch.known_jvm(broker.id)):
            roll.update_record(broker, old=jvm)
            remaining[broker] = restarts[broker]
            continue
        roll.watch.record_new_jvm(broker.id, jvm)
        has_tasks = roll.tasks.any
        problem = "its tasks or commands were not completed" if has_tasks else ""
        roll.update_record(
            broker, state=State.SKIPPED, new=jvm, complete=not has_tasks, problem=problem
        )
        text = "was restarted outside this run in the meantime, so it is skipped"
        roll.report.say(f"{text}, though {problem}" if problem else text, roll.label(broker))
    return remaining


def _make_smaller(
    roll: Roll, restarts: Mapping[Broker, BrokerRestart], blocker: str, allowed: Sequence[Broker]
) -> Mapping[Broker, BrokerRestart]:
    """Return a batch of the brokers that are ``allowed``, and that nothing else is stopping. If
    these are none or all of them, return only the first broker: what blocks them together, such as
    a new topic, may do so forever."""
    kept = [broker for broker in allowed if not restarts[broker].blocker]
    if len(kept) in (0, len(restarts)):
        kept = [*restarts][:1]
    others = [broker for broker in restarts if broker not in kept]
    roll.marker.remove(others)
    text = f"{names(others)} will be restarted later, not together with {names(kept)}: {blocker}"
    roll.report.warn(text, code="not-stopped-yet")
    return {broker: restarts[broker] for broker in kept}


def too_late_to_send(roll: Roll) -> str:
    """Return why it is too late to send a stop command, or nothing. Something may have delayed this
    process (Ctrl-Z, a suspended machine, a disk), and the lock may have been lost meanwhile."""
    if roll.signals.has_pending:
        return "this run was asked to stop"
    if roll.pace.window is not None and roll.pace.window.is_over:
        return "the maintenance window is over (--until)"
    # Measured from the request, because the response may have waited for this process.
    age = roll.clock.now() - roll.lease.asked_at
    if age <= SEND_WITHIN_S:
        return ""
    return (
        f"the last lock and health check is {age:.0f} s old, which is too "
        "old for a stop: this process was delayed, or sshd on the host is slow"
    )
