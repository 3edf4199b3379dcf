"""Find out what else systemd does when it stops a node's unit: it stops the units that depend on
that one, and deletes its private /tmp.

``properties`` is the host's response to `unit` for the unit that is stopped.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from kafka_rolling_restart.hosts.node import AFTER_START, BEFORE_STOP, HostedNode
from kafka_rolling_restart.hosts.unit import SERVICE, unit_and_verb
from kafka_rolling_restart.model.severity import Fault, Moment, Severity, severity_of
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.text import quoted

ENDS_DEPENDENT = "stop-ends-dependent-unit"
START_WORDS = frozenset({"start", "restart", "reload-or-restart"})
DEPENDENCIES = "Requires=, Requisite=, BindsTo= or PartOf="
USE_WANTS = "Change that dependency to Wants= and run `systemctl daemon-reload`"


def find_dependent_units(
    node: HostedNode,
    unit_name: str,
    properties: Mapping[str, str],
    other_node_units: Collection[str],
) -> Iterator[tuple[Problem, Severity]]:
    """Report the services that stop with the node, if they stay stopped or run another node."""
    if node.reboots:  # a reboot starts them again, and is refused on a host with several nodes
        return
    _, verb = unit_and_verb(node.stop_command.removeprefix("sudo "))
    dependents = sorted(properties.get("dependent", "").split())
    named = _find_started_by(node.start_command, dependents)
    started = _with_pulled_in([unit_name + SERVICE, *named], properties)
    may_start_others = "start_post" in properties or not node.is_start_plain
    # `systemctl kill`, a script or --job-mode=ignore-dependencies may leave them running.
    is_likely = "stop" in node.stop_command.split() and "ignore-" not in node.stop_command
    is_certain = is_likely and verb == "stop"

    def describe_stop(units: Sequence[str]) -> str:
        stops = "also stops" if is_certain else "may also stop"
        return f"`{node.stop_command}` {stops} {', '.join(units)} ({DEPENDENCIES})"

    # --after-start cannot bring a node back, because the run stops before that command.
    for unit in dependents:
        if unit in other_node_units:
            may_run_afterwards = unit in started or may_start_others or not is_certain
            repairs = replace(node.repairs, start=may_run_afterwards)
            text = (
                f"{describe_stop([unit])}. That unit runs another Kafka node, which would be "
                f"stopped without any check. {USE_WANTS}"
            )
            severity = severity_of(Fault.DEPENDENT_NODE, Moment.PLAN, repairs)
            yield Problem(text, code=ENDS_DEPENDENT, is_urgent=True), severity

    for option, command in node.while_stopped.items():
        if option != BEFORE_STOP:
            started |= _with_pulled_in(_find_started_by(command, dependents), properties)
    services = {unit for unit in dependents if unit.endswith(SERVICE)}
    if left_stopped := sorted(services.difference(started, other_node_units)):
        has_after_start = AFTER_START in node.while_stopped
        will = "may" if may_start_others or has_after_start or node.repairs.task else "would"
        advice = _advise_after_start(left_stopped, has_after_start)
        text = f"{describe_stop(left_stopped)}, which {will} stay stopped. {USE_WANTS}, or {advice}"
        yield Problem(text, code=ENDS_DEPENDENT, is_urgent=is_likely), Severity.WARNING


def _find_started_by(command_line: str, units: Sequence[str]) -> Iterator[str]:
    """Yield the units that a command in this line names together with a verb that starts."""
    for command in re.split(r"[;&|\n]", command_line.replace("\\\n", "")):
        words = set(re.split(r"[\s/()'\"]", command))
        if words & START_WORDS:
            yield from (unit for unit in units if words & {unit, unit.removesuffix(SERVICE)})


def _with_pulled_in(units: Iterable[str], properties: Mapping[str, str]) -> set[str]:
    """Return these units, and those that systemd starts together with them."""
    started: set[str] = set()
    pending = set(units)
    while pending:
        unit = pending.pop()
        started.add(unit)
        pending |= set(properties.get(f"pulled_in_by:{unit}", "").split()) - started
    return started


def _advise_after_start(units: Sequence[str], has_option: bool) -> str:
    command = "systemctl start " + " ".join(quoted(unit.removesuffix(SERVICE)) for unit in units)
    if has_option:  # a second one would replace it
        return f"add `{command}` to the command of --after-start"
    return f"add --after-start {quoted(command)}"


def find_private_data(properties: Mapping[str, str], log_dirs: Sequence[str]) -> Iterator[Problem]:
    """Warn about log directories in a unit's private /tmp or /var/tmp."""
    private = [path for path in log_dirs if f"{path}/".startswith(("/tmp/", "/var/tmp/"))]
    if private and properties.get("PrivateTmp") == "yes":
        text = (
            f"the restart may DELETE ITS DATA in {', '.join(private)}: with PrivateTmp=yes, "
            "systemd deletes the unit's /tmp and /var/tmp at each stop. If you confirm this plan "
            "at the prompt, the run continues after the loss. First make sure that every partition "
            "has a replica on another broker, and configure a log directory on a persistent disk"
        )
        yield Problem(text, code="stop-loses-data", is_urgent=True)
