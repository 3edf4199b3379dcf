"""Hold a run while a node lacks a protecting line or a dynamic setting that an earlier run saw it
lose. Otherwise, each run would take the cause to one more node.

An unattended run restarts such a node first and alone, because that is the fix, and stops no other
node until the record has ended. A run with a prompt shows the record, and may go ahead. Every run
lists the incident for as long as the record lasts.

A record ends when its node runs with any value for the line, applies its dynamic settings again,
or has been removed, and when a confirmed plan restarts the node. One setting that applies is no
evidence for another, because the cluster-wide ones survive some faulty starts.
--no-configuration-check applies to one run.
"""

from collections.abc import Sequence

from kafka_rolling_restart.errors import EndedEarly, Refused
from kafka_rolling_restart.incident import Incident, as_sentences, with_summaries
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import RunningSettings
from kafka_rolling_restart.roll.losses.recorded_losses import is_removed
from kafka_rolling_restart.roll.marker import RecordedSettings
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import request_settings
from kafka_rolling_restart.roll.trouble.lost_settings import (
    BROKEN,
    describe_way_past_record,
    mention_new_client,
    mention_overrides,
    name_lines,
    protection_incident,
    with_harms,
)
from kafka_rolling_restart.roll.verify.protections import note_lost_settings
from kafka_rolling_restart.rules.protections import (
    CONTROLLER_AUTHORIZER,
    LostSettings,
    find_still_lost,
)
from kafka_rolling_restart.rules.settings import AUTHORIZER


def prepare_plan(roll: Roll) -> None:
    """Call this once the hosts are checked. Put the nodes first whose records last."""
    end_repaired(roll)
    if not roll.settings.no_configuration_check:
        roll.choose(sorted(roll.plan, key=lambda node: node.id not in roll.marker.lost_settings))


def report_plan(roll: Roll) -> None:
    """Show the records that last. Raises `Refused` if they hold the whole plan."""
    is_ignored = roll.settings.no_configuration_check
    if not roll.settings.no_confirm and not is_ignored:
        for record in roll.marker.lost_settings.values():
            _accept(roll, record)
    _require_pending(roll)
    planned_ids = {node.id for node in roll.plan}
    for node_id, record in roll.marker.lost_settings.items():
        result = "It is restarted first, and no other node is stopped unless that repairs it"
        if is_ignored:
            result = "This run ignores that (--no-configuration-check)"
        elif node_id not in planned_ids:
            result = "This plan does not repair it, and may take the same fault to other nodes"
        elif record.lost.names & roll.accepted_lines[node_id]:
            result = _describe_confirmation(roll, record)
        finding = with_harms(_describe(record), record.lost.lines)
        text = as_sentences(finding, result, mention_new_client(record.lost.lines))
        roll.report.warn(text, code=BROKEN, is_urgent=True)


def _describe_confirmation(roll: Roll, record: RecordedSettings) -> str:
    file = roll.planned_settings.get(record.node.id)
    missing = [lost for lost in record.lost.static if file and lost.name not in file.names]
    return as_sentences(
        f"Its properties file still lacks {name_lines(missing)}" if missing else "",
        "Confirming this plan ENDS THAT RECORD, and the run continues, even if the restart does "
        "not repair the node",
    )


def _accept(roll: Roll, record: RecordedSettings) -> None:
    """Accept the loss along with the plan, except for the lines that the file has again."""
    node_id = record.node.id
    roll.confirmed_records.add(node_id)
    file = roll.planned_settings.get(node_id)
    restored = {lost.name for lost in record.lost.static if file and lost.name in file.names}
    roll.accepted_lines.setdefault(node_id, set()).update(record.lost.names - restored)


def next_batch(roll: Roll) -> Sequence[Broker]:
    """Return a recorded node that is still to be restarted, or nothing. Raises as
    `require_repaired` does, because partitions may now be waiting for another broker."""
    _require_pending(roll)
    return [] if roll.settings.no_configuration_check else _pending(roll)[:1]


def require_repaired(roll: Roll) -> None:
    """Clear the records that have ended. Raises `Refused` or `EndedEarly` if another one holds this
    run, unless the next restart may repair its node."""
    end_repaired(roll)
    for node in roll.done:
        record = roll.marker.lost_settings.get(node.id)
        if record is None or roll.settings.no_configuration_check:
            continue
        is_confirmed = node.id in roll.confirmed_records
        if is_confirmed and record.lost.names <= roll.accepted_lines[node.id]:
            roll.marker.remove_lost_settings(node.id)
            text = as_sentences(
                f"may still run without {name_lines(record.lost.lines)}, as you have confirmed",
                mention_new_client(record.lost.lines),
            )
            roll.report.warn(text, roll.label(node), code=BROKEN, is_urgent=True)
        else:
            roll.confirmed_records.discard(node.id)
            note_lost_settings(roll, node, record.lost)
    if roll.progress.awaits_repair != bool(roll.marker.lost_settings):
        roll.update_progress(awaits_repair=bool(roll.marker.lost_settings))
    _require_pending(roll)


def find_incidents(roll: Roll) -> list[Incident]:
    """Return the incidents of the records. The steps for a broker that is left stopped already
    restore its settings."""
    stopped_ids = {node.id for node in roll.data_losses}
    recorded = roll.marker.lost_settings.values()
    records = [record for record in recorded if record.node.id not in stopped_ids]
    members = roll.registry.observe([record.node.id for record in records]) if records else {}
    return [
        protection_incident(roll, record.node, record.lost, members[record.node.id].is_absent)
        for record in records
    ]


def report_lasting(roll: Roll) -> list[Incident]:
    """Show the incidents of the records at the end of a run that has succeeded, and return them."""
    incidents = find_incidents(roll)
    if incidents:
        roll.report.warn("This run does not repair that", code=BROKEN, incidents=incidents)
    return incidents


def _holding(roll: Roll) -> list[RecordedSettings]:
    if roll.settings.no_configuration_check:
        return []
    records = roll.marker.lost_settings.values()
    return [record for record in records if record.node.id not in roll.confirmed_records]


def _pending(roll: Roll) -> list[Broker]:
    return [
        node
        for node in roll.pending
        if node.id in roll.marker.lost_settings and roll.watch.blocking_broker_id in (None, node.id)
    ]


def _require_pending(roll: Roll) -> None:
    holding = _holding(roll)
    restarted_ids = {node.id for node in roll.done}
    unrepaired = [record for record in holding if record.node.id in restarted_ids]
    if not holding or (_pending(roll) and not unrepaired):
        return
    record = (unrepaired or holding)[0]
    evidence = as_sentences(
        "" if unrepaired else _describe(record),  # this run may have made that record
        mention_overrides(roll, record.node, record.lost.static),
        "No other node is stopped until it is seen to be repaired",
        "" if roll.touched else "No broker was touched",
        describe_way_past_record(roll, record.node, record.lost),
        "To let one run go ahead, add --no-configuration-check",
    )
    incidents = find_incidents(roll)
    error = EndedEarly if roll.touched else Refused
    raise error(with_summaries(incidents, evidence), code=BROKEN, incidents=incidents)


def clear_if_repaired(roll: Roll, node: Broker, running: RunningSettings) -> None:
    """Judge the record of a broker that has just started, if it has one."""
    if record := roll.marker.lost_settings.get(node.id):
        _update(roll, record, find_still_lost(record.lost, running))


def end_repaired(roll: Roll) -> None:
    """Clear the records that have ended, and update the others."""
    for record in roll.marker.lost_settings.values():
        _update(roll, record, _find_still_lost(roll, record))


def _update(roll: Roll, record: RecordedSettings, still_lost: LostSettings) -> None:
    node = record.node
    if still_lost.lines:
        roll.marker.update_lost_settings(node.id, still_lost)
        return
    roll.marker.remove_lost_settings(node.id)
    if node.id not in roll.repaired_ids:  # the marker is read again with the lock
        roll.repaired_ids.add(node.id)
        roll.report.say(f"{node} had lost {name_lines(record.lost.lines)}. That has been resolved")


def _find_still_lost(roll: Roll, record: RecordedSettings) -> LostSettings:
    node = record.node
    if not node.is_broker:
        is_over = node.id not in roll.brokers or AUTHORIZER in _lines_read_by(roll, node.id)
        return LostSettings(() if is_over else (CONTROLLER_AUTHORIZER,))
    if roll.registry.observe([node.id])[node.id].is_absent:
        return LostSettings() if is_removed(roll.registry, node) else record.lost
    running = request_settings(roll.registry, roll.clock, node)
    if isinstance(running, RunningSettings):
        return find_still_lost(record.lost, running)
    restored = {AUTHORIZER} if running.has_authorizer else set()
    if running.is_permanent:
        restored |= _lines_read_by(roll, node.id) & {lost.name for lost in record.lost.static}
    return record.lost.without(restored)


def _lines_read_by(roll: Roll, node_id: int) -> set[str]:
    """For a node that does not report its settings, return the names in its file as of the last
    check on its host, unless its process is older than that file."""
    host = roll.hosts.get(node_id)
    file = host.last_configuration.settings if host else None
    is_restarted = any(node.id == node_id for node in roll.done)
    return file.names if file and (is_restarted or not file.is_edited) else set()


def _describe(record: RecordedSettings) -> str:
    return (
        f"an earlier run ({record.by}) found at {record.at:%Y-%m-%d %H:%M} that {record.node} had "
        f"lost {name_lines(record.lost.lines)}"
    )
