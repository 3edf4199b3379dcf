"""Asks the questions of the gate until a stop is safe. Only a `Clearance` can send a stop."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker, Jvm, names
from kafka_rolling_restart.model.progress import State
from kafka_rolling_restart.model.verdict import Reason, some
from kafka_rolling_restart.restart.broker_restart import Restart
from kafka_rolling_restart.restart.stop import Stop, StopResult
from kafka_rolling_restart.roll.gate import cluster_questions, run_questions
from kafka_rolling_restart.roll.gate.cluster_questions import MIN_ANSWER_S, Probe
from kafka_rolling_restart.roll.gate.postponement import Postponement
from kafka_rolling_restart.roll.gate.run_questions import Round
from kafka_rolling_restart.roll.pauses import require_open_window
from kafka_rolling_restart.roll.plan import choose_batch
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.wait import wait_for_health
from kafka_rolling_restart.rules.gate import (
    SEND_WITHIN_S,
    Answer,
    Decision,
    Gate,
    Question,
    next_round,
    next_step,
    with_answer,
)
from kafka_rolling_restart.rules.liveness import is_another_jvm

# of `SEND_WITHIN_S`, for the active controller of a batch:
SENDING_S = 2.0  # for its stop command to reach the host
ASKING_S = 2.0  # at least, for its questions
NO_TIME = "there was no time left to check that the cluster tolerates stopping all of them"


@dataclass(frozen=True)
class Clearance:
    """Permission to stop these nodes now. The active controller of a batch is ``last``, and needs
    a clearance of its own from `clear_last`."""

    roll: Roll
    restarts: Mapping[Broker, Restart]
    last: Restart | None = None

    def stop(self, broker: Broker) -> StopResult:
        """Stop one of the nodes, see `Stop`."""
        return Stop(self.restarts[broker]).run(partial(too_late_to_send, self.roll))


def wait_for_clearance(roll: Roll, restarts: Mapping[Broker, Restart]) -> Clearance | None:
    """Ask until these nodes, or some of them, can be stopped. Return None if none is to be stopped
    now. Raises `EndedEarly`."""
    gate, postponement = Gate(roll.rule.streak_s, roll.watch.usual_s), Postponement(roll)
    while True:
        this = Round(roll, restarts, Probe(roll.watch, roll.clock, tuple(restarts)))
        gate, decision = _ask_round(next_round(gate), this)
        if decision is Decision.DEFER:
            return None
        if decision is Decision.HOLD_BACK:
            restarts = _hold_back(roll, restarts, gate.reasons, postponement)
        elif decision is Decision.CLEAR:
            cleared = dict(_without_restarted(roll, restarts, this.running))
            _warn_about_flapping(roll, [broker.id for broker in cleared])
            is_last = this.controller is not None and len(cleared) > 1
            last = cleared.pop(this.controller, None) if this.controller and is_last else None
            return Clearance(roll, cleared, last) if cleared else None


def _warn_about_flapping(roll: Roll, batch: Sequence[int]) -> None:
    replicas = roll.watch.out_of_sync.flapping_relied_on(batch)
    if not replicas:
        return
    listed = some(", ", [f"{name} on broker {broker_id}" for name, broker_id in replicas], "more")
    text = (
        f"this stop relies on replicas that keep dropping out of the ISR: {listed}. If one drops "
        "out during the restart, its partition is under min ISR until it rejoins. The run "
        "continues (--isr-grace)"
    )
    roll.warn_once(text, code="isr-blips", key="flapping replicas")


def clear_last(roll: Roll, restart: Restart, others: Sequence[Broker]) -> Clearance | str:
    """Wait a few seconds for the others of a batch to leave the cluster. Then return the clearance
    for its active controller, or why it has to be left for a later batch.

    The others hand over their partitions through the controller. If it has stopped, Kafka retries
    after 5 s (controlled.shutdown.retry.backoff.ms), and gives up after the third time.
    """
    until = roll.lease.asked_at + SEND_WITHIN_S - SENDING_S
    while (remaining_s := until - ASKING_S - roll.clock.now()) > 0:
        restart.look_for_other_stop(remaining_s)
        remaining_s = max(until - ASKING_S - roll.clock.now(), MIN_ANSWER_S)
        observe = partial(roll.registry.observe, timeout=remaining_s)
        if all(observe([broker.id])[broker.id].is_absent for broker in others):
            break
        roll.clock.sleep(min(remaining_s, roll.registry.poll_interval_s))
    restarts = {restart.broker: restart}
    probe = Probe(roll.watch, roll.clock, tuple(restarts), others, until)
    try:
        probe.quorum = roll.registry.quorum(probe.limit_s)
    except RegistryUnavailable as error:
        return str(error)
    gate, _ = _ask_round(Gate(is_for_controller=True), Round(roll, restarts, probe))
    blocker = "; ".join(map(str, gate.reasons)) or too_late_to_send(roll)
    return blocker or Clearance(roll, restarts)


def _ask_round(gate: Gate, this: Round) -> tuple[Gate, Decision]:
    clock = this.roll.clock
    while isinstance(step := next_step(gate), Question):
        asked_at, this.had_streak = clock.now(), gate.had_streak
        if step.name in gate.answers:  # asked last: the answer of the lock must not expire
            this.probe.until = this.roll.lease.asked_at + SEND_WITHIN_S - SENDING_S
        if step.needs_no_roll:
            answer = Answer(tuple(getattr(cluster_questions, f"ask_{step.name}")(this.probe)))
            # a request without time for its answer shows nothing about the cluster
            if gate.is_for_controller and clock.now() >= this.probe.until and step.name != "quorum":
                answer = Answer((Reason("no time", NO_TIME, code="not-stopped-yet"),))
        else:
            answer = getattr(run_questions, f"ask_{step.name}")(this)
        gate = with_answer(gate, step, replace(answer, asked_at=asked_at, answered_at=clock.now()))
    return gate, step


def _hold_back(
    roll: Roll,
    restarts: Mapping[Broker, Restart],
    reasons: Sequence[Reason],
    postponement: Postponement,
) -> Mapping[Broker, Restart]:
    """Wait, or make the batch smaller, because the stop is not safe. Return the restarts to try
    next."""
    batch, blocker = tuple(restarts), "; ".join(map(str, reasons))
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
        if not is_another_jvm(jvm, roll.watch.history.jvms.own(broker.id)):
            roll.update_record(broker, old=jvm)
            remaining[broker] = restarts[broker]
            continue
        roll.watch.history.jvms.came_back(broker.id, jvm)
        has_tasks = roll.tasks.any
        trouble = "its tasks were not completed" if has_tasks else ""
        roll.update_record(
            broker, state=State.SKIPPED, new=jvm, complete=not has_tasks, trouble=trouble
        )
        text = "was restarted outside this run in the meantime, so it is skipped"
        roll.report.say(f"{text}, though {trouble}" if trouble else text, roll.label(broker))
    return remaining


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


def too_late_to_send(roll: Roll) -> str:
    """Return why it is too late to send a stop command, or nothing. Something may have delayed this
    process (Ctrl-Z, a suspended machine, a disk), and the lock may have been lost meanwhile."""
    if roll.signals.has_pending:
        return "this run was asked to stop"
    if roll.pace.window is not None and roll.pace.window.is_over:
        return "the maintenance window is over (--until)"
    # from the last question, not from its answer, which may have waited for this process
    age = roll.clock.now() - roll.lease.asked_at
    if age <= SEND_WITHIN_S:
        return ""
    return (
        f"the last lock and health check is {age:.0f} s old, which is too "
        "old for a stop: this process was delayed, or sshd on the host is slow"
    )
