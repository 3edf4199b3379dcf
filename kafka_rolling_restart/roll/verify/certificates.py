"""Apply `rules/certificates.py` to a roll: in the preflight, and again before each stop. With
tasks, the stores are also checked after the restart, and only then if they may still change."""

from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import replace

from kafka_rolling_restart.errors import EndedEarly
from kafka_rolling_restart.hosts.base import Readiness, Unchecked
from kafka_rolling_restart.incident import Incident, Instruction, Kind, Place
from kafka_rolling_restart.model.broker import Broker, names
from kafka_rolling_restart.model.changes import RunningSettings, Unreadable
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.model.severity import SKIP_CHECK, Fault, Moment, Severity
from kafka_rolling_restart.model.tls import NodeTls
from kafka_rolling_restart.output.items import Brief
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import read_running_settings
from kafka_rolling_restart.rules.certificates import (
    earliest_expiry,
    find_distrust,
    find_newly_invalid,
    find_newly_unchecked,
    judge_node,
    without_overridden,
)
from kafka_rolling_restart.rules.settings import ROLES
from kafka_rolling_restart.text import utc_text

SUBJECT = "the TLS stores"
NEEDS_FIX = "the certificate is not valid"
INSTALL_VALID_CERTIFICATE = Instruction(
    "Before you resume, make the task or --while-stopped install a valid certificate, or the roll "
    "would spread the fault",
    place=Place.FIX,
)


def with_certificates(roll: Roll, ready: Mapping[int, Readiness]) -> dict[int, Readiness]:
    """Return what the preflight found on each host, with the verdict on its TLS stores added."""
    nodes = {
        node_id: _as_in_effect(
            roll.brokers[node_id], host.tls, roll.running_settings[node_id], host.settings
        )
        for node_id, host in ready.items()
    }
    roll.tls_in_preflight = nodes
    distrust = find_distrust(nodes)
    judged = {}
    for node_id, host in ready.items():
        severity = _severity(roll, node_id, Moment.PLAN)
        verdict = judge_node(nodes[node_id], peers=nodes.values(), severity=severity)
        judged[node_id] = replace(
            host,
            tls=nodes[node_id],
            problems=(*host.problems, *verdict.problems),
            warnings=(*host.warnings, *verdict.warnings, *distrust[node_id]),
            unchecked=(*host.unchecked, *(Unchecked(SUBJECT, text) for text in verdict.unchecked)),
        )
    return judged


def report_earliest_expiry(roll: Roll, ready: Mapping[int, Readiness]) -> None:
    if expiry := earliest_expiry({node_id: host.tls for node_id, host in ready.items()}):
        node = roll.brokers[expiry.node_id]
        where = f"listener {expiry.listener}"
        text = (
            f"the earliest certificate expiry in the plan is {utc_text(expiry.at)}: {node}, {where}"
        )
        brief = f"earliest expiry {expiry.at:%Y-%m-%d} ({node.kind} {node.id}, {where})"
        roll.report.say(text, brief=Brief("TLS", brief))


def require_usable_stores(roll: Roll, node: Broker) -> None:
    """Raise `EndedEarly` if the node could not serve with its stores after a restart, according to
    the check of its configuration that has just run. Only warn if a task may still repair them."""
    configuration = roll.hosts[node.id].last_configuration
    tls = configuration.tls
    severity = _severity(roll, node.id, Moment.BEFORE_STOP)
    in_effect = tls
    if judge_node(tls).problems:  # only then are the dynamic settings worth a request
        running = read_running_settings(roll, node)
        in_effect = _as_in_effect(node, tls, running, configuration.settings)
    verdict = judge_node(in_effect, severity=severity)
    if verdict.problems:
        problem = verdict.problems[0]
        raise EndedEarly(f"{node} was not stopped: {problem.text}", code=problem.code)
    for warning in verdict.left_to_tasks:
        key = f"{node.id} {warning.text}"
        roll.warn_once(warning.text, roll.label(node), code=warning.code, key=key, is_urgent=True)
    if severity is Severity.REFUSAL:
        before = roll.tls_in_preflight.get(node.id, NodeTls())
        _warn_if_unchecked(roll, node, find_newly_unchecked(before, tls), "before its stop")


def require_valid_certificates(roll: Roll, batch: Sequence[Broker]) -> None:
    """Raise `EndedEarly` if tasks have left restarted nodes with an invalid certificate. Such a
    node looks healthy, and the same tasks would do this to every other node."""
    reasons = {}
    for node in batch:
        if reason := _find_invalid_after_tasks(roll, node):
            roll.update_record(node, complete=False, why_again=NEEDS_FIX, problem=reason)
            reasons[node] = reason
    if not reasons:
        return
    first, *others = reasons
    summary = f"{first} was restarted with a certificate that is NOT VALID"
    text = f"{summary}: {reasons[first]}"
    if others:
        text += f". This also affects {names(others)}"
    text += f". If that certificate is intended, {SKIP_CHECK}"
    steps = (INSTALL_VALID_CERTIFICATE,)
    ids = tuple(node.id for node in reasons)
    incident = Incident(Kind.CERTIFICATE, "certificate-not-valid", summary, ids, steps)
    raise EndedEarly(text, code=incident.code, incidents=[incident])


def _find_invalid_after_tasks(roll: Roll, node: Broker) -> str:
    before = roll.tls_in_preflight.get(node.id)
    are_stores_final = _severity(roll, node.id, Moment.PLAN) is Severity.REFUSAL
    if before is None or are_stores_final or node not in roll.done:
        return ""
    after = NodeTls(unchecked="its new process is not known")
    if jvm := roll.watch.known_jvm(node.id):
        with closing(roll.hosts[node.id]) as host:
            after = host.read_tls(jvm)
    _warn_if_unchecked(roll, node, find_newly_unchecked(before, after), "after its restart")
    return find_newly_invalid(before, after)


def _severity(roll: Roll, node_id: int, moment: Moment) -> Severity:
    return roll.hosts[node_id].severity(Fault.CONFIGURATION, moment)


def _warn_if_unchecked(roll: Roll, node: Broker, reason: str, when: str) -> None:
    if reason:
        text = (
            f"the certificates of {node} were not checked {when}: {reason}. The run continues, so "
            "verify that clients can connect to the restarted node"
        )
        roll.warn_once(text, code="configuration-unchecked", is_urgent=True)


def _as_in_effect(
    node: Broker, tls: NodeTls, running: RunningSettings | Unreadable, file: NextSettings | None
) -> NodeTls:
    if isinstance(running, RunningSettings):
        names = file.names if file else running.static
        return without_overridden(tls, running.dynamic, is_kraft=ROLES in names)
    return without_overridden(tls, None) if node.is_broker else tls
