"""Apply `rules/protections.py` to a roll. A warning is consent only if somebody has confirmed it.

1. The plan of an unattended run refuses a node whose file has lost such a line.
2. Right before the stop, any run refuses a line that its plan has not shown.
3. If a node starts without a line that it had until its stop, the run stops after that batch.

The first two make an exception for the undoing of a change: another broker already runs without the
line. The third does not, because a resumed roll would then spread the fault. For the same reason, a
run with post-stop tasks also expects each broker to start with the lines that half of them have.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from kafka_rolling_restart.errors import EndedEarly
from kafka_rolling_restart.hosts.base import Readiness
from kafka_rolling_restart.incident import Incident, Instruction, Kind, Place, with_summaries
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import LostLine, RunningSettings
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.roll.losses.loss_messages import (
    change_dynamic,
    describe_discard,
    name_lines,
    write_lines,
)
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import settings_of_all_brokers
from kafka_rolling_restart.roll.verify.quorum_settings import BROKEN, was_checked_after_tasks
from kafka_rolling_restart.rules.changes import as_read_at_start
from kafka_rolling_restart.rules.discards import Discard, find_actual_discard, find_certain_discard
from kafka_rolling_restart.rules.hazards import describe_harm
from kafka_rolling_restart.rules.protections import (
    CONTROLLER_AUTHORIZER,
    find_common_lines,
    find_lost_protections,
    lacks,
    with_expected_lines,
)
from kafka_rolling_restart.rules.settings import AUTHORIZER

COPY_AUTHORIZER = (
    f"Add {AUTHORIZER} and super.users to its file, with the principal that each node has on the "
    "controller listener"
)
CONTROLLER_LACKS_AUTHORIZER = (
    f"the brokers run with an authorizer, but its properties file has no {AUTHORIZER}, so "
    f"{CONTROLLER_AUTHORIZER.harm}. {COPY_AUTHORIZER}"
)


# Before the stop


def with_lost_protections(roll: Roll, ready: Mapping[int, Readiness]) -> dict[int, Readiness]:
    """Return what the preflight found on each host, with a problem or a warning for such lines."""
    judged = {}
    for node_id, host in ready.items():
        node = roll.brokers[node_id]
        lines = _find_before_stop(roll, node, host.settings)
        roll.accepted_lines[node_id] = {lost.name for lost in lines}
        refusal = _describe_refusal(roll, node, host.settings, lines)
        if refusal and roll.settings.no_confirm:
            host = replace(host, problems=(*host.problems, Problem(refusal, code=BROKEN)))
        elif host.settings:
            host = _with_warnings(host, _describe_unhighlighted(roll, node, host.settings, lines))
        judged[node_id] = host
    if roll.tasks.post_stop:
        brokers = [node for node in roll.plan if node.is_broker]
        accepted = {name for node in brokers for name in roll.accepted_lines[node.id]}
        common = find_common_lines(_readable_brokers(roll))
        roll.common_lines = {name: common[name] for name in common.keys() - accepted}
        judged = {
            node_id: _with_missing_lines(roll, node_id, judged[node_id]) for node_id in judged
        }
    return judged


def _describe_unhighlighted(
    roll: Roll, node: Broker, upcoming: NextSettings, lines: Sequence[LostLine]
) -> list[str]:
    """Describe the lines whose harm the plan's other warnings do not show."""
    running = roll.running_settings[node.id]
    if not isinstance(running, RunningSettings):
        return [CONTROLLER_LACKS_AUTHORIZER] if lines else []
    return [
        _describe_finding(lost, Discard())
        for lost in lines
        if not lost.is_dynamic and not describe_harm(lost.name, running, upcoming)
    ]


def _with_missing_lines(roll: Roll, node_id: int, host: Readiness) -> Readiness:
    """Warn about a broker that already runs without one of the common lines."""
    running = roll.running_settings[node_id]
    if (
        not isinstance(running, RunningSettings)
        or roll.common_lines.keys() <= running.static.keys()
    ):
        return host
    expected = with_expected_lines(running, roll.common_lines)
    upcoming = host.settings or as_read_at_start(running, None)
    lines = find_lost_protections(expected, upcoming, Discard())
    missing = [lost for lost in lines if lost.name not in running.static]
    result = ", and the run stops after this broker" if roll.settings.no_confirm else ""
    if not roll.settings.no_confirm:
        roll.accepted_lines[node_id].update(lost.name for lost in missing)
    texts = [
        f"unlike other brokers, it runs without `{lost.line}`. Unless that line is restored before "
        f"its start, {lost.harm}{result}. {_intend([lost])}"
        for lost in missing
    ]
    return _with_warnings(host, texts)


def _with_warnings(host: Readiness, texts: Sequence[str]) -> Readiness:
    warnings = [Problem(text, code=BROKEN, is_urgent=True) for text in texts]
    return replace(host, warnings=(*host.warnings, *warnings))


def require_protections_at_stop(roll: Roll, node: Broker) -> None:
    """Raise `EndedEarly` if such a line has been lost since the plan, according to the check on the
    host that has just run."""
    upcoming = roll.hosts[node.id].last_configuration.settings
    accepted = roll.accepted_lines.setdefault(node.id, set())
    lines = [lost for lost in _find_before_stop(roll, node, upcoming) if lost.name not in accepted]
    if refusal := _describe_refusal(roll, node, upcoming, lines):
        raise EndedEarly(f"{node} was not stopped: {refusal}", code=BROKEN)
    for lost in lines:
        accepted.add(lost.name)
        text = f"will start without {name_lines([lost])}, so {lost.harm}"
        roll.report.warn(text, roll.label(node), code=BROKEN, is_urgent=True)


def _find_before_stop(roll: Roll, node: Broker, upcoming: NextSettings | None) -> list[LostLine]:
    if upcoming is None:
        return []
    if not node.is_broker:
        return _find_on_controller(roll, upcoming)
    running = roll.running_settings.get(node.id)
    if not isinstance(running, RunningSettings):
        return []
    return list(find_lost_protections(running, upcoming, find_certain_discard(running, upcoming)))


def _find_on_controller(roll: Roll, file: NextSettings) -> list[LostLine]:
    if AUTHORIZER in file.names:
        return []
    has_authorizer = any(running.static.get(AUTHORIZER) for running in _readable_brokers(roll))
    return [CONTROLLER_AUTHORIZER] if has_authorizer else []


def _readable_brokers(roll: Roll) -> list[RunningSettings]:
    settings = settings_of_all_brokers(roll).values()
    return [item for item in settings if isinstance(item, RunningSettings)]


def _describe_refusal(
    roll: Roll, node: Broker, upcoming: NextSettings | None, lines: Sequence[LostLine]
) -> str:
    """Return why the node must not be stopped without a confirmation, or ""."""
    if upcoming is None or not lines:
        return ""
    brokers = _readable_brokers(roll)
    running = roll.running_settings[node.id]
    if not isinstance(running, RunningSettings):  # a dedicated controller
        if not upcoming.is_edited or not all(other.static.get(AUTHORIZER) for other in brokers):
            return ""
        return f"{CONTROLLER_LACKS_AUTHORIZER}. {_way_past(roll, lines)}"
    others = [other for other in brokers if other is not running]
    lines = [lost for lost in lines if not any(lacks(other, lost) for other in others)]
    if not lines:
        return ""
    discard = find_certain_discard(running, upcoming)
    findings = [_describe_finding(lost, discard) for lost in lines]
    return ". ".join(
        [*findings, _restore(node, lines, discard, upcoming.path), _way_past(roll, lines)]
    )


def _describe_finding(lost: LostLine, discard: Discard) -> str:
    if lost.is_dynamic:
        return f"{describe_discard(lost, discard)}, so {lost.harm}"
    return f"`{lost.line}` is gone from its properties file, so {lost.harm}"


def _restore(node: Broker, lines: Sequence[LostLine], discard: Discard, path: str) -> str:
    if not node.is_broker:
        return f"Restore the properties file of {node}, including {AUTHORIZER} and super.users"
    sentences = []
    if gone := [lost.line for lost in lines if not lost.is_dynamic]:
        sentences.append(f"Restore {' and '.join(gone)} in {path or 'its properties file'}")
    if discarded := [lost.line for lost in lines if lost.is_dynamic]:
        sentences.append(write_lines(discard.lines_to_write or discarded))
    return ". ".join(sentences)


def _way_past(roll: Roll, lines: Sequence[LostLine]) -> str:
    how = "without --no-confirm" if roll.settings.no_confirm else "again"
    return f"{_intend(lines)}, or run {how} and confirm the plan"


def _intend(lines: Sequence[LostLine]) -> str:
    ways = []
    if gone := [f"`{lost.intended}`" for lost in lines if not lost.is_dynamic]:
        ways.append(f"write {' and '.join(gone)} into the file")
    if discarded := [lost for lost in lines if lost.is_dynamic]:
        ways.append(change_dynamic(discarded))
    return f"If you intend the change, {' and '.join(ways)}"


# After the restart


def check_started_broker(
    roll: Roll, node: Broker, before: RunningSettings, now: RunningSettings
) -> None:
    """Open an incident if a broker has lost such a line during its restart."""
    planned = roll.planned_settings.get(node.id)
    discard = find_actual_discard(now, before)
    expected = with_expected_lines(before, roll.common_lines, planned)
    expected = replace(expected, overridden_by=now.overridden_by)
    lines = find_lost_protections(expected, as_read_at_start(now, planned), discard)
    _open_incident(roll, node, list(lines), discard, planned.path if planned else "")


def check_started_controllers(roll: Roll, batch: Sequence[Broker]) -> None:
    """Like `check_started_broker`. Call this after `require_valid_certificates`, which has checked
    the hosts again on which a task may have changed the file."""
    for node in batch:
        file = roll.hosts[node.id].last_configuration.settings
        if not node.is_broker and file and was_checked_after_tasks(roll, node):
            _open_incident(roll, node, _find_on_controller(roll, file), Discard(), file.path)


def _open_incident(
    roll: Roll, node: Broker, lines: Sequence[LostLine], discard: Discard, path: str
) -> None:
    lines = [lost for lost in lines if lost.name not in roll.accepted_lines.get(node.id, ())]
    if not lines:
        return
    roll.update_record(node, problem=f"runs without {name_lines(lines)}")
    roll.restart_again_on_resume(node, "it needs its lost settings back")
    incident = protection_incident(roll, node, lines, _restore(node, lines, discard, path))
    roll.unprotected[node] = lines
    roll.set_incidents(f"protections of {node}", [incident])


def protection_incident(roll: Roll, node: Broker, lines: Sequence[LostLine], fix: str) -> Incident:
    host = roll.hosts[node.id]
    harms = " and ".join(dict.fromkeys(lost.harm for lost in lines))
    summary = f"{node} was restarted WITHOUT {name_lines(lines)}, so {harms}"
    fix += (
        ". If a task, --while-stopped or a template writes the file, correct that too, or a "
        "resumed roll would spread the fault"
    )
    stop = f"Once the cluster is healthy, stop {node}"
    steps = (
        Instruction(fix, place=Place.FIX),
        Instruction(stop, host.stop_by_hand, Place.RESTART, (node.id,)),
        Instruction(
            f"Start {node} once its process has exited",
            host.start_by_hand,
            Place.RESTART,
            (node.id,),
        ),
    )
    return Incident(Kind.UNPROTECTED, BROKEN, summary, (node.id,), steps)


def require_protections(roll: Roll) -> None:
    """Raise `EndedEarly` if a restarted node has lost such a line."""
    incidents = [item for item in roll.progress.incidents if item.kind is Kind.UNPROTECTED]
    if incidents:
        lines = next(iter(roll.unprotected.values()))
        text = with_summaries(incidents, _intend(lines))
        raise EndedEarly(text, code=BROKEN, incidents=incidents)
