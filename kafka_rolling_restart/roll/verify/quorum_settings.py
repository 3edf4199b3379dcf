"""Apply `rules/quorum_settings.py` to a roll: in the preflight, before each stop, and after a
restart during which a task may have changed the file."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from kafka_rolling_restart.errors import EndedEarly
from kafka_rolling_restart.hosts.base import Readiness
from kafka_rolling_restart.hosts.start_check.response import OUTCOMES
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import RunningSettings, Unreadable
from kafka_rolling_restart.model.next_settings import NextSettings, SuperUsers
from kafka_rolling_restart.model.severity import SKIP_CHECK, Fault, Moment, Severity
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import settings_of_all_brokers
from kafka_rolling_restart.roll.trouble.lost_settings import BROKEN
from kafka_rolling_restart.rules.quorum_settings import (
    QuorumRisk,
    find_comma,
    find_denied_nodes,
    find_missing_voters,
)
from kafka_rolling_restart.rules.settings import AUTHORIZER

LEFT_TO_TASKS = (
    "The node will be restarted anyway, because a task, --while-stopped or its start may fix this"
)
CORRECT_SOURCE = (
    "If a task or --while-stopped writes the file, FIRST correct its source, or a resumed roll may "
    f"spread the fault. Then correct the file on every controller and resume, or {SKIP_CHECK}"
)


def with_quorum_risks(roll: Roll, ready: Mapping[int, Readiness]) -> dict[int, Readiness]:
    """Return what the preflight found on each host, with the risks to the quorum added."""
    roll.proven_super_users = _find_proven_super_users(roll, ready)
    judged = {}
    for node_id, host in ready.items():
        node = roll.brokers[node_id]
        roll.quorum_settings[node_id] = host.settings
        for risk in _find_risks(roll, node, host.settings):
            problem, severity = _describe(roll, node, risk, Moment.PLAN)
            if severity is Severity.REFUSAL:
                host = replace(host, problems=(*host.problems, problem))
            else:
                host = replace(host, warnings=(*host.warnings, problem))
        judged[node_id] = host
    return judged


def _find_proven_super_users(
    roll: Roll, ready: Mapping[int, Readiness]
) -> tuple[SuperUsers | None, int] | None:
    """Return a fault with which every voter is already running, so that a task may write it again.
    If only some are seen to, an earlier run may have stopped because of that fault."""
    faults = set()
    for voter in (node for node in roll.brokers.values() if node.is_controller):
        settings = ready[voter.id].settings if voter.id in ready else None
        # a list that cannot be verified may change unnoticed
        if settings is None or settings.is_edited or settings.super_users is SuperUsers.UNVERIFIED:
            return None
        faults.add(settings.super_users_fault)
    return faults.pop() if len(faults) == 1 else None


def require_safe_quorum(roll: Roll, node: Broker) -> None:
    """Raise `EndedEarly` if the restart would endanger the quorum, according to the check on the
    host that has just run. If that check has failed, a fault that was seen earlier stays known."""
    earlier = roll.quorum_settings.get(node.id)
    upcoming = roll.hosts[node.id].last_configuration.settings or earlier
    roll.quorum_settings[node.id] = upcoming
    for risk in _find_risks(roll, node, upcoming):
        problem, severity = _describe(roll, node, risk, Moment.BEFORE_STOP)
        if severity is Severity.REFUSAL:
            raise EndedEarly(f"{node} was not stopped: {problem.text}", code=BROKEN)
        if risk.is_fatal or risk not in _find_risks(roll, node, earlier):
            key = f"{node.id} {problem.text}"
            roll.warn_once(problem.text, roll.label(node), code=BROKEN, key=key, is_urgent=True)


def require_safe_quorum_after_tasks(roll: Roll, batch: Sequence[Broker]) -> None:
    """Raise `EndedEarly` if a controller has started with a file that would have been refused. It
    may look healthy, and the same tasks would leave that file on every other controller.

    Call this after `require_valid_certificates`, which has checked such hosts again."""
    messages = []
    for node in batch:
        if not node.is_controller or not was_checked_after_tasks(roll, node):
            continue
        started_with = _as_edited(roll.hosts[node.id].last_configuration.settings)
        earlier_risks = _find_risks(roll, node, _as_edited(roll.quorum_settings.get(node.id)))
        if started_with is None and any(risk.is_fatal for risk in earlier_risks):
            text = (
                "its properties file could not be checked after its restart, so it may still take "
                "down the quorum. The run continues, so interrupt it unless the file was repaired"
            )
            roll.report.warn(text, roll.label(node), code="configuration-unchecked", is_urgent=True)
        for risk in _find_risks(roll, node, started_with):
            if risk.is_fatal:
                reason = "the settings need a fix"
                roll.update_record(node, complete=False, why_again=reason, problem=risk.harm)
                messages.append(f"{node} was restarted with a faulty file: {risk}")
            elif risk not in earlier_risks:
                text = (
                    f"was restarted with a changed file: {risk}. The run continues, so interrupt "
                    "it if in doubt, and correct any task or command that writes the file"
                )
                roll.report.warn(text, roll.label(node), code=BROKEN, is_urgent=True)
    if messages:
        raise EndedEarly(". ".join([*messages, CORRECT_SOURCE]), code=BROKEN)


def was_checked_after_tasks(roll: Roll, node: Broker) -> bool:
    severity = roll.hosts[node.id].severity(Fault.CONFIGURATION, Moment.BEFORE_STOP)
    is_back = node in roll.done and roll.watch.known_jvm(node.id) is not None
    return is_back and severity is Severity.WARNING


def _as_edited(settings: NextSettings | None) -> NextSettings | None:
    """A file that a task has written is older than the new process, but is not yet proven."""
    return settings and replace(settings, is_edited=True)


def _find_risks(roll: Roll, node: Broker, upcoming: NextSettings | None) -> list[QuorumRisk]:
    if upcoming is None:
        return []
    risks = []
    if roll.has_static_quorum:
        running = roll.running_settings.get(node.id)
        readable = running if isinstance(running, RunningSettings) else None
        risks.append(find_missing_voters(node, readable, upcoming))
    super_users = upcoming.super_users
    if super_users and upcoming.is_edited and upcoming.super_users_fault != roll.proven_super_users:
        comma = find_comma(super_users)
        risks.append(comma or find_denied_nodes(super_users, _may_have_acls(roll)))
    return [risk for risk in risks if risk]


def _may_have_acls(roll: Roll) -> bool:
    """Return whether a broker had an authorizer before this roll, or may have had one."""
    return any(
        isinstance(running, Unreadable) or running.static.get(AUTHORIZER)
        for running in settings_of_all_brokers(roll).values()
    )


def _describe(
    roll: Roll, node: Broker, risk: QuorumRisk, moment: Moment
) -> tuple[Problem, Severity]:
    sentences = [str(risk)]
    severity = Severity.WARNING
    if risk.is_fatal:
        severity = roll.hosts[node.id].severity(Fault.CONFIGURATION, moment)
        sentences.append(LEFT_TO_TASKS if severity is Severity.WARNING else OUTCOMES[severity])
    return Problem(". ".join(sentences), code=BROKEN, is_urgent=True), severity
