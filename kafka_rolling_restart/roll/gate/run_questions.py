"""The questions of the gate that need the run: its hosts, its lock, and its operator."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from kafka_rolling_restart.errors import EndedEarly, RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker, Jvm, names
from kafka_rolling_restart.model.verdict import Reason
from kafka_rolling_restart.restart.broker_restart import Restart
from kafka_rolling_restart.roll.batch.each_broker import for_each_broker
from kafka_rolling_restart.roll.gate.cluster_questions import Probe
from kafka_rolling_restart.roll.gate.lease import renew_lock
from kafka_rolling_restart.roll.gate.retry import retry
from kafka_rolling_restart.roll.pauses import pause_while_held, require_open_window
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.wait import renew_health
from kafka_rolling_restart.rules.gate import Answer


@dataclass
class Round:
    """One round of all questions. ``had_streak``: see `Gate`."""

    roll: Roll
    restarts: Mapping[Broker, Restart]
    probe: Probe
    had_streak: bool = False
    # what the questions have found out
    running: Mapping[Broker, Jvm] = field(default_factory=dict)
    controller: Broker | None = None


def _against(text: str) -> Answer:
    return Answer((Reason(text, text, code="not-stopped-yet"),) if text else ())


def ask_node(this: Round) -> Answer:
    """Ask all hosts at the same time, as each may need a login. If one did not answer for a while,
    ask all again."""
    roll, began = this.roll, this.roll.clock.now()
    while True:
        failures: list[EndedEarly] = []
        ask = partial(retry, roll, failures)
        looks = {node: partial(ask, own.prepare_stop) for node, own in this.restarts.items()}
        this.running = for_each_broker(roll, looks)
        if not failures or len(looks) == 1:
            is_late = roll.clock.now() - began > roll.rule.streak_s
            return Answer(was_silent=is_late and bool(failures))


def ask_health(this: Round) -> Answer:
    return Answer(outdates=renew_health(this.roll, this.had_streak))


def ask_order(this: Round) -> Answer:
    return Answer(defers=this.roll.watch.blocking_broker_id not in (None, *this.probe.ids))


def ask_other_stop(this: Round) -> Answer:
    """By the look of `ask_node`, or that of `clear_last` for the controller of a batch."""
    for broker, restart in this.restarts.items():
        if why := restart.blocker:
            return _against(why if len(this.restarts) == 1 else f"{broker}: {why}")
    return Answer()


def ask_batch(this: Round) -> Answer:
    roll, batch = this.roll, this.probe.batch
    if failed := [node for node in this.probe.away if roll.record(node).trouble]:
        return _against(f"something went wrong with {names(failed)}")
    with suppress(RegistryUnavailable):
        controller = roll.registry.controller() if len(batch) > 1 else None
        this.controller = next((node for node in batch if node.id == controller), None)
    return Answer()


def ask_lock(this: Round) -> Answer:
    return Answer(outdates=renew_lock(this.roll, this.probe.batch))


def ask_operator(this: Round) -> Answer:
    has_paused = pause_while_held(this.roll)
    require_open_window(this.roll, this.probe.batch)
    return Answer(outdates=has_paused)
