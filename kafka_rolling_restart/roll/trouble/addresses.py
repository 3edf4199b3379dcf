"""Stop a roll at the first broker that an upgrade from Kafka 2 has moved to another address.

Such a broker rejoins the ISRs, so the cluster is healthy. The plan warns about the move only if the
new Kafka is already installed, see `find_harmful_old_lines` in ``rules/listeners.py``.
"""

from kafka_rolling_restart.errors import EndedEarly
from kafka_rolling_restart.incident import Incident, Instruction, Kind, Place
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import RunningSettings, Unreadable
from kafka_rolling_restart.registry.base import joined
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import read_running_settings
from kafka_rolling_restart.rules.listeners import ADVERTISED, find_old_address_lines

CODE = "configuration-broken"
WRITE_LISTENERS = Instruction(
    "Before you resume, write listeners and advertised.listeners into the file of every broker, "
    "or the roll would move the next one",
    place=Place.FIX,
)


def require_same_addresses(roll: Roll) -> None:
    """Raise `EndedEarly` if a restarted broker has moved, according to the last health check."""
    recovering = roll.recovering_ids
    moves = {node: _describe_move(roll, node) for node in roll.done if node.id in recovering}
    moves = {node: move for node, move in moves.items() if move}
    if not moves:
        return
    incidents = []
    for node, move in moves.items():
        roll.update_record(node, problem="has moved to another address")
        roll.restart_again_on_resume(node, "it needs its old address back")
        incidents.append(move_incident(roll, node, move))
    raise EndedEarly("clients may be UNABLE TO CONNECT there", code=CODE, incidents=incidents)


def move_incident(roll: Roll, node: Broker, summary: str) -> Incident:
    host = roll.hosts[node.id]
    stop = f"The resume command needs SSH at the new address. If that fails, stop {node} by hand"
    start = "If you have stopped it, start it once its process has exited"
    steps = (
        WRITE_LISTENERS,
        Instruction(stop, host.stop_by_hand, Place.RESTART, (node.id,)),
        Instruction(start, host.start_by_hand, Place.RESTART, (node.id,)),
    )
    return Incident(Kind.MOVED, CODE, summary, (node.id,), steps)


def _describe_move(roll: Roll, node: Broker) -> str:
    before = roll.running_settings.get(node.id)
    lines = find_old_address_lines(before) if isinstance(before, RunningSettings) else []
    old_address = joined((node.host, node.port))
    new_address = roll.watch.last_observation(node.id).member.address
    if not lines or new_address.lower() in ("", old_address.lower()):
        return ""
    record = roll.record(node)
    if record.new_version and record.new_version == record.old_version:
        return ""  # the same Kafka still reads those lines, so the operator has moved the broker
    after = read_running_settings(roll, node)
    if isinstance(after, Unreadable):  # the new address may not work, so go by the version
        dropped = lines if record.new_version else []
    elif ADVERTISED in after.static:
        dropped = []
    else:
        dropped = [name for name in lines if not after.static.get(name)]
    if not dropped:
        return ""
    return (
        f"{node} has MOVED from {old_address} to {new_address}, because it no longer reads "
        f"{' and '.join(dropped)} (Kafka 3 ignores those lines)"
    )
