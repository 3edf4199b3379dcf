"""Put the steps of several incidents into one procedure. Every output shows this order.

The steps of a single incident stay as they are. For several, these rules apply:

1. The steps go by their `Place`, and within a place by the urgency of their incidents. So every fix
   comes before any start: a broker that starts without a fix has the same fault again.
2. Only its most urgent cause stops and starts a broker. `Kind.DOWN` is no cause, so the start that
   comes with a fix replaces its advice. But a restart that was written while the broker still ran
   never replaces the start of a broker that is down by now.
3. While a broker is down, a running one is stopped only after the fixes, and once the other is
   back. The exception is a broker that is losing data, which is stopped first.
4. A condition covers only the steps of its own incident, and never a start.
5. A step that several incidents share occurs once.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from itertools import chain

from kafka_rolling_restart.incident import Incident, Instruction, Kind, Place

WAIT_FOR_ISR = Instruction(
    "Wait until the brokers that were down are back in the ISR", place=Place.WAIT
)
# An isolation has its own wait for the ISR, which a person may have to skip.
WAIT_UNTIL_JOINED = Instruction(
    "Wait until the brokers that you have started have joined the cluster", place=Place.WAIT
)

Steps = Sequence[Instruction]


def steps_of(incidents: Iterable[Incident]) -> tuple[Instruction, ...]:
    """Return the steps of these incidents and suspicions as one procedure."""
    by_urgency = sorted(incidents, key=lambda incident: incident.kind)
    if len(by_urgency) == 1:
        return by_urgency[0].steps
    procedures = [_with_own_conditions(steps) for steps in _with_one_cause_per_broker(by_urgency)]
    down = {broker_id for incident in by_urgency for broker_id in _find_down(incident.steps)}
    if down or any(incident.kind is Kind.DOWN for incident in by_urgency):
        procedures = [_with_postponed_stops(steps, down) for steps in procedures]
    by_place = sorted(dict.fromkeys(chain.from_iterable(procedures)), key=lambda step: step.place)
    early = [step for step in by_place if step.place < Place.WAIT]
    last = [step for step in by_place if step.place > Place.RESTART]
    return (*early, *_with_waits(early, procedures), *last)


def _with_one_cause_per_broker(incidents: Sequence[Incident]) -> list[Steps]:
    """Return the steps of each incident, without the stops and starts that rule 2 replaces."""
    causes = [incident for incident in incidents if incident.kind is not Kind.DOWN]
    owners: dict[int, Incident] = {}
    for find_brokers in (_find_down, _brokers_of):
        for cause in causes:
            owners = dict.fromkeys(find_brokers(cause.steps), cause) | owners
    started = {
        broker_id
        for broker_id, owner in owners.items()
        if broker_id in _brokers_of(owner.steps, Place.START)
    }
    procedures = []
    for incident in incidents:
        of_others = {broker_id for broker_id, owner in owners.items() if owner is not incident}
        replaced = started if incident.kind is Kind.DOWN else of_others
        procedures.append(_without_steps_for(replaced, incident.steps))
    return procedures


def _without_steps_for(broker_ids: set[int], steps: Steps) -> Steps:
    return [step for step in steps if not step.broker_ids or not broker_ids >= {*step.broker_ids}]


def _brokers_of(steps: Steps, place: Place | None = None) -> set[int]:
    chosen = [step for step in steps if place in (None, step.place)]
    return {broker_id for step in chosen for broker_id in step.broker_ids}


def _with_own_conditions(steps: Steps) -> Steps:
    return [
        replace(step, text=step.combined_text or step.text)
        for step in steps
        if not step.is_left_out_if_combined
    ]


def _find_down(steps: Steps) -> set[int]:
    """Return the brokers that these steps start without having stopped them while they run."""
    return _brokers_of(steps, Place.START) - _brokers_of(steps, Place.STOP)


def _with_postponed_stops(steps: Steps, down: Collection[int]) -> Steps:
    running = _brokers_of(steps, Place.STOP).difference(down)
    return [_postponed(step) if running.intersection(step.broker_ids) else step for step in steps]


def _postponed(step: Instruction) -> Instruction:
    # No fix comes between this stop and its start, and a stop command may return early.
    when = ", once its process has exited" if step.place is Place.START else ""
    return replace(step, text=f"{step.text}{when}", place=Place.RESTART)


def _with_waits(early: Steps, procedures: Sequence[Steps]) -> Steps:
    """Return the restarts of one incident after another. Each begins with a wait if a broker has
    just been started."""
    has_start = any(step.place is Place.START for step in early)
    ordered: list[Instruction] = []
    for steps in procedures:
        restart = [step for step in steps if step.place in (Place.WAIT, Place.RESTART)]
        if restart and (has_start or ordered):
            ordered.append(WAIT_UNTIL_JOINED if restart[0].place is Place.WAIT else WAIT_FOR_ISR)
        ordered += restart
    return ordered
