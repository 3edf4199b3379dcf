"""Apply `rules/protections.py` to a roll. A warning is consent only if somebody has confirmed it.

1. The plan of an unattended run refuses a node that would lose such a line or dynamic setting.
2. Right before the stop, any run refuses a loss that its plan has not shown.
3. If a node starts with a loss that nobody has confirmed, the run stops after that batch, and
   records it. `recorded_settings.py` then holds later runs.

What other brokers run with shows no intent: a damaged one looks like one that was never changed.
It only adds suspicion about the authorizer, because a record may be missing.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from kafka_rolling_restart.errors import EndedEarly
from kafka_rolling_restart.hosts.base import Readiness
from kafka_rolling_restart.incident import Kind, as_sentences, with_summaries
from kafka_rolling_restart.model.broker import Broker, names
from kafka_rolling_restart.model.changes import LostLine, RunningSettings
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.roll.losses.loss_messages import LOSES_DATA
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import (
    reports_settings,
    settings_before_restart,
    settings_of_all_brokers,
)
from kafka_rolling_restart.roll.trouble.lost_settings import (
    BROKEN,
    HIDDEN_FROM_LATER_RUNS,
    USE_NEW_CLIENT,
    correct_before_run,
    describe_discard,
    describe_fixes,
    describe_way_past,
    describe_way_past_record,
    mention_overrides,
    name_lines,
    protection_incident,
    why_discarded,
    with_harms,
)
from kafka_rolling_restart.roll.verify.quorum_settings import was_checked_after_tasks
from kafka_rolling_restart.rules.changes import as_read_at_start
from kafka_rolling_restart.rules.discards import find_certain_discard, find_possible_discard
from kafka_rolling_restart.rules.protections import (
    CONTROLLER_AUTHORIZER,
    LostSettings,
    as_far_as_known,
    as_if_intact,
    find_common_authorizer,
    find_lost_at_start,
    find_lost_settings,
)
from kafka_rolling_restart.rules.settings import AUTHORIZER

CONTROLLER_LACKS_AUTHORIZER = (
    f"other nodes have an authorizer, but its properties file has no {AUTHORIZER}, so "
    f"{CONTROLLER_AUTHORIZER.harm}. Add {AUTHORIZER} and super.users to its file, with the "
    "principal that each node has on the controller listener"
)


# Before the stop


def with_lost_protections(roll: Roll, ready: Mapping[int, Readiness]) -> dict[int, Readiness]:
    """Return what the preflight found on each host, with a problem or a warning for such a loss."""
    judged = {}
    for node_id, host in ready.items():
        node = roll.brokers[node_id]
        lost = _find_before_stop(roll, node, host.settings)
        roll.accepted_lines[node_id] = lost.names
        if not roll.settings.no_confirm:
            roll.accepted_lines[node_id] |= _find_possibly_discarded(roll, node, host.settings)
        if any(problem.code == LOSES_DATA for problem in host.problems):
            lost = LostSettings(lost.static)  # that refusal has the remedy for a discard
        refusal = _describe_refusal(roll, node, host.settings, lost)
        if refusal and roll.settings.no_confirm:
            repeated = roll.discard_warnings.get(node_id) if lost.dynamic else None
            host = replace(
                host,
                problems=(*host.problems, Problem(refusal, code=BROKEN)),
                warnings=tuple(warning for warning in host.warnings if warning != repeated),
            )
        elif lost.static and not reports_settings(roll, node):
            # Without the running settings, the plan has no changes that would show it.
            warning = Problem(_describe_finding(node, lost), code=BROKEN, is_urgent=True)
            host = replace(host, warnings=(*host.warnings, warning))
        judged[node_id] = host
    return judged


def warn_about_open_brokers(roll: Roll) -> None:
    """Name the brokers, planned or not, that lack the authorizer of others without a record."""
    if not _any_broker_has_authorizer(roll):
        return
    nodes = [
        roll.brokers[node_id]
        for node_id, running in settings_of_all_brokers(roll).items()
        if isinstance(running, RunningSettings)
        and AUTHORIZER not in running.static
        and not _is_authorizer_accounted_for(roll, node_id)
    ]
    if not nodes:
        return
    text = (
        f"unlike other brokers, {names(nodes)} {'runs' if len(nodes) == 1 else 'run'} WITHOUT AN "
        f"AUTHORIZER, so ACLs are NOT ENFORCED there. Add {AUTHORIZER} to the properties file, "
        "correct whatever writes that file, and restart the broker. If you intend this, write "
        f"`{AUTHORIZER}=` instead"
    )
    roll.report.warn(text, code=BROKEN, is_urgent=True)
    if not roll.settings.no_confirm:
        for node in nodes:
            roll.accepted_lines.setdefault(node.id, set()).add(AUTHORIZER)


def _is_authorizer_accounted_for(roll: Roll, node_id: int) -> bool:
    """Return whether the node's file has the line, or a record already reports its loss."""
    host = roll.hosts.get(node_id)
    file = host.last_configuration.settings if host else None
    record = roll.marker.lost_settings.get(node_id)
    return any(AUTHORIZER in known.names for known in (file, record and record.lost) if known)


def _find_possibly_discarded(roll: Roll, node: Broker, upcoming: NextSettings | None) -> set[str]:
    """Return the dynamic settings about which the plan has warned."""
    running = roll.running_settings[node.id]
    if not isinstance(running, RunningSettings):
        return set()
    discard = find_possible_discard(running, upcoming or as_read_at_start(running, None))
    return set(discard.settings)


def require_protections_at_stop(roll: Roll, node: Broker) -> None:
    """Raise `EndedEarly` for a loss that is new since the plan, according to the check on the host
    that has just run."""
    upcoming = roll.hosts[node.id].last_configuration.settings
    accepted = roll.accepted_lines.setdefault(node.id, set())
    lost = _find_before_stop(roll, node, upcoming).without(accepted)
    if refusal := _describe_refusal(roll, node, upcoming, lost):
        known = as_far_as_known(roll.running_settings.get(node.id))
        is_from_file = node.is_broker and not reports_settings(roll, node)
        if is_from_file and not (known and lost.names <= known.static.keys()):
            refusal = as_sentences(refusal, HIDDEN_FROM_LATER_RUNS)
        raise EndedEarly(f"{node} was not stopped: {refusal}", code=BROKEN)
    if lost.lines:
        accepted.update(lost.names)
        roll.report.warn(
            _describe_finding(node, lost), roll.label(node), code=BROKEN, is_urgent=True
        )


def _find_before_stop(roll: Roll, node: Broker, upcoming: NextSettings | None) -> LostSettings:
    if upcoming is None:
        return LostSettings()
    if not node.is_broker:
        return _find_on_controller(roll, node, upcoming)
    running = settings_before_restart(roll, node)
    if running is None:
        return LostSettings()
    if record := roll.marker.lost_settings.get(node.id):
        running = as_if_intact(running, record.lost)
    lost = find_lost_settings(running, upcoming, find_certain_discard(running, upcoming))
    lost = _with_authorizer_of_files(roll, lost)
    if running.discarded:  # it probably does not apply the others either, which may not show
        return replace(lost, lines=tuple(line for line in lost.lines if line.harm))
    return lost


def _find_on_controller(roll: Roll, node: Broker, file: NextSettings) -> LostSettings:
    if AUTHORIZER in file.names:
        return LostSettings()
    is_needed = _must_keep_authorizer(roll, node) or _any_broker_has_authorizer(roll)
    return LostSettings((CONTROLLER_AUTHORIZER,) if is_needed else ())


def _any_broker_has_authorizer(roll: Roll) -> bool:
    return any(running.static.get(AUTHORIZER) for running in _known_settings(roll))


def _known_settings(roll: Roll) -> list[RunningSettings]:
    return list(filter(None, map(as_far_as_known, settings_of_all_brokers(roll).values())))


def _authorizers_in_files(roll: Roll) -> set[str]:
    """Return the values of that line in the planned brokers' files, before and after their tasks.
    "" switches ACLs off."""
    files = [
        file
        for node_id, planned in roll.planned_settings.items()
        if roll.brokers[node_id].is_broker
        for file in (planned, roll.hosts[node_id].last_configuration.settings)
    ]
    return {file.values[AUTHORIZER].strip() for file in files if file and AUTHORIZER in file.values}


def _with_authorizer_of_files(roll: Roll, lost: LostSettings) -> LostSettings:
    """During a migration, the files have different classes, and the wrong one would not start."""
    classes = _authorizers_in_files(roll) - {""} if AUTHORIZER in lost.names else set()
    return lost.with_authorizer(classes.pop()) if len(classes) == 1 else lost


def _must_keep_authorizer(roll: Roll, controller: Broker) -> bool:
    """Return whether a controller is known to have had the line, or another in the plan has it."""
    return controller.id in roll.marker.lost_settings or any(
        roll.brokers[node_id].is_controller and file.values.get(AUTHORIZER)
        for node_id, file in roll.planned_settings.items()
    )


def _describe_refusal(
    roll: Roll, node: Broker, upcoming: NextSettings | None, lost: LostSettings
) -> str:
    """Return why the node must not be stopped without a confirmation, or ""."""
    if upcoming is None or not lost.lines:
        return ""
    if not node.is_broker and not upcoming.is_edited and not _must_keep_authorizer(roll, node):
        return ""  # the controllers may never have had an authorizer
    fixes = describe_fixes(node, lost, upcoming.path) if node.is_broker else []
    finding = as_sentences(
        _describe_finding(node, lost), mention_overrides(roll, node, lost.static)
    )
    return as_sentences(finding, *fixes, correct_before_run(roll), describe_way_past(roll, lost))


def _describe_finding(node: Broker, lost: LostSettings) -> str:
    if not node.is_broker:
        return CONTROLLER_LACKS_AUTHORIZER
    findings = [_describe_missing_line(line) for line in lost.static]
    if lost.dynamic:
        findings.append(with_harms(describe_discard(lost.dynamic, lost.counts), lost.dynamic))
    return as_sentences(*findings)


def _describe_missing_line(lost: LostLine) -> str:
    if lost.is_inherited:
        return (
            "its old listener required client certificates, but the properties file has no "
            f"`{lost.text}` for the new name, so {lost.harm}"
        )
    return f"`{lost.text}` is missing from its properties file, so {lost.harm}"


# After the stop


def record_before_start(roll: Roll, node: Broker, upcoming: NextSettings | None) -> None:
    """Record what a stopped node will lose by its file, because the run may end before the node is
    back, or leave it stopped. The steps then restore that too."""
    _record(roll, node, _find_before_stop(roll, node, upcoming))


def check_started_broker(roll: Roll, node: Broker, now: RunningSettings, is_stopped: bool) -> None:
    """Record what a broker has lost during its restart, and open an incident unless it
    ``is_stopped`` again."""
    before = settings_before_restart(roll, node)
    if before is None:
        return
    # The tasks may have dropped the line in an earlier run too.
    if roll.tasks.post_stop and "" not in _authorizers_in_files(roll):
        expected = find_common_authorizer(_known_settings(roll))
        before = replace(before, static={**expected, **before.static})
    lost = find_lost_at_start(before, now, roll.planned_settings.get(node.id))
    lost = _with_authorizer_of_files(roll, lost)
    if is_stopped:
        _record(roll, node, lost)
    else:
        _open_incident(roll, node, lost)


def check_started_controllers(roll: Roll, batch: Sequence[Broker]) -> None:
    """Like `check_started_broker`. Call this after `require_valid_certificates`, which has checked
    the hosts again on which a task may have changed the file."""
    for node in batch:
        file = roll.hosts[node.id].last_configuration.settings
        if not node.is_broker and file and was_checked_after_tasks(roll, node):
            _open_incident(roll, node, _find_on_controller(roll, node, file))


def _record(roll: Roll, node: Broker, lost: LostSettings) -> bool:
    """Record what nobody has confirmed, and return whether there is any such loss."""
    lost = lost.without(roll.accepted_lines.get(node.id, set()))
    if lost.lines:
        roll.marker.add_lost_settings(node, lost)
    return bool(lost.lines)


def _open_incident(roll: Roll, node: Broker, lost: LostSettings) -> None:
    if _record(roll, node, lost):
        recorded = roll.marker.lost_settings[node.id].lost
        note_lost_settings(roll, node, recorded)
        roll.set_incidents(f"protections of {node}", [protection_incident(roll, node, recorded)])
    elif lost.dynamic:
        text = f"runs without {name_lines(lost.dynamic)}, as the plan has warned. {USE_NEW_CLIENT}"
        roll.report.warn(text, roll.label(node), code=BROKEN, is_urgent=True)


def note_lost_settings(roll: Roll, node: Broker, lost: LostSettings) -> None:
    roll.update_record(node, problem=f"runs without {name_lines(lost.lines)}")
    roll.restart_again_on_resume(node, "it needs its lost settings back")


def require_protections(roll: Roll) -> None:
    """Raise `EndedEarly` if a restarted node has such a loss."""
    incidents = [item for item in roll.progress.incidents if item.kind is Kind.UNPROTECTED]
    if incidents:
        record = roll.marker.lost_settings[incidents[0].broker_ids[0]]
        lost = record.lost
        cause = f"its start has discarded its dynamic settings{why_discarded(lost.counts)}"
        way_past = describe_way_past_record(roll, record.node, lost)
        evidence = as_sentences(cause if lost.dynamic else "", way_past)
        raise EndedEarly(with_summaries(incidents, evidence), code=BROKEN, incidents=incidents)
