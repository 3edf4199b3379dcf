"""The incident of a node that an earlier run was restarting, and that is not in the cluster.

Such a node may have been decommissioned since. So it is an incident only if this run is refused, or
finds the cluster unhealthy and then fails or keeps waiting.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress

from kafka_rolling_restart.errors import Refused, RegistryUnavailable, UsageError
from kafka_rolling_restart.incident import Incident, Instruction, Kind, Place
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.verdict import Health, Verdict
from kafka_rolling_restart.registry.base import Registry
from kafka_rolling_restart.roll.marker import RecoveryMarker, load
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.trouble.recorded_fixes import with_recorded_fixes

CODE = "earlier-run-was-killed"
CONFIRMED_AFTER_S = 30.0  # a cluster that accepts the node's absence may still fail a few checks
CommandsOf = Callable[[Broker], tuple[str, str]]  # returns a node's stop and start command


def find_left_down(marker: RecoveryMarker, commands_of: CommandsOf) -> list[Incident]:
    must_stay_stopped = {record.node.id for record in marker.losses}
    incidents = []
    for restart in marker.unfinished:
        node = restart.node
        if restart.is_back or node.id in must_stay_stopped:
            continue
        summary = f"{node} may be DOWN: an earlier run was restarting it, and it is not back"
        text = f"Check the process of {node}. If it is not running, start it on its host, as root"
        step = Instruction(text, commands_of(node)[1], Place.START, (node.id,))
        incidents.append(Incident(Kind.DOWN, CODE, summary, (node.id,), (step,)))
    return list(with_recorded_fixes(incidents, marker))


@contextmanager
def adding_to_refusal(registry: Registry, commands_of: CommandsOf) -> Iterator[None]:
    """If the block refuses this run, add the nodes that an earlier run left down to the error."""
    try:
        yield
    except (UsageError, Refused) as error:
        with suppress(RegistryUnavailable):
            error.incidents += tuple(find_left_down(load(registry), commands_of))
        raise


def note(roll: Roll, verdict: Verdict) -> None:
    """Open or close the incidents of ``roll.left_down`` after a health check."""
    if not roll.left_down or verdict.health is Health.UNKNOWN:
        return
    if verdict.health is Health.HEALTHY:
        roll.left_down = ()
    else:
        members = roll.registry.observe([item.broker_ids[0] for item in roll.left_down])
        roll.left_down = [
            item for item in roll.left_down if not members[item.broker_ids[0]].is_present
        ]
    now = roll.clock.now()
    if roll.left_down_since is None:
        roll.left_down_since = now
    is_confirmed = now - roll.left_down_since >= CONFIRMED_AFTER_S
    roll.set_incidents(CODE, roll.left_down if is_confirmed else ())


def find_after_failure(roll: Roll) -> Sequence[Incident]:
    """Return the incidents of a run that has failed, however briefly the cluster was unhealthy."""
    return () if roll.left_down_since is None else roll.left_down
