"""Before a step that starts a node, add the fix of any other fault that the marker has for it."""

from collections.abc import Sequence
from dataclasses import replace

from kafka_rolling_restart.incident import Incident, Instruction, Kind, Place
from kafka_rolling_restart.roll.marker import RecoveryMarker
from kafka_rolling_restart.roll.trouble.lost_settings import describe_lasting_fixes
from kafka_rolling_restart.rules.availability import some_brokers
from kafka_rolling_restart.rules.protections import LostSettings


def with_recorded_fixes(
    incidents: Sequence[Incident], marker: RecoveryMarker
) -> tuple[Incident, ...]:
    """Leave out the faults that are among these incidents, which have their own steps."""

    def ids_with(kind: Kind) -> set[int]:
        return {node_id for item in incidents if item.kind is kind for node_id in item.broker_ids}

    locked_out = {lockout.node.id for lockout in marker.lockouts} - ids_with(Kind.LOCKOUT)
    unprotected = marker.lost_settings.keys() - ids_with(Kind.UNPROTECTED)
    completed = []
    for incident in incidents:
        starts = [step for step in incident.steps if step.place is Place.START]
        ids = {node_id for step in starts for node_id in step.broker_ids}
        texts = _restore_settings(marker, ids & unprotected)
        if ids & locked_out:
            texts.append(
                f"Clients were locked out of {some_brokers(sorted(ids & locked_out))}. Before any "
                "start, make sure that the cause has been corrected on every host"
            )
        fixes = [Instruction(text, place=Place.FIX) for text in texts]
        index = incident.steps.index(starts[0]) if starts else 0
        steps = dict.fromkeys([*incident.steps[:index], *fixes, *incident.steps[index:]])
        completed.append(replace(incident, steps=tuple(steps)) if fixes else incident)
    return tuple(completed)


def _restore_settings(marker: RecoveryMarker, ids: set[int]) -> list[str]:
    # The steps that save the records of these brokers already have the remedy for a discard.
    discarding_ids = {
        record.node.id
        for record in marker.losses
        if any(lost.is_dynamic for lost in record.loss.lines)
    }
    fixes = []
    for node_id in sorted(ids):
        record = marker.lost_settings[node_id]
        lost = LostSettings(record.lost.static) if node_id in discarding_ids else record.lost
        fixes += describe_lasting_fixes(record.node, lost)
    return fixes
