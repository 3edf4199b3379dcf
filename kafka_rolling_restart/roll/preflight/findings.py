"""The problems and notes that the preflight found for each node."""

import re
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TypeVar

from kafka_rolling_restart.hosts.base import Readiness
from kafka_rolling_restart.model.broker import Broker, MetricsReading, counted, name_ids
from kafka_rolling_restart.model.cluster_state import Quorum
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.output.items import Brief
from kafka_rolling_restart.output.tables import NOT_IN_PLAN, PlanRow
from kafka_rolling_restart.roll.plan import OWN_COMMANDS
from kafka_rolling_restart.rules import quorum as quorums
from kafka_rolling_restart.text import quoted

MAX_LISTED = 10  # up to so many brokers with the same problem or note get a line each
MAX_NAMED = 3  # brokers or listeners that are named in one message
ADDRESS = re.compile(r"\b\d{1,3}(\.\d{1,3}){3}\b|\bpid \d+")
CONTROLLED_SHUTDOWN_S = 300.0  # how long a stopping broker waits for the quorum (Kafka 4.1)
FLUSH_S = 30.0  # without a quorum to wait for, a large broker still has to flush its logs
SAME_START_MS = 30_000  # how far a JVM and its host may disagree about the JVM's start time
K = TypeVar("K", bound=Hashable)


@dataclass(frozen=True)
class Finding:
    """What the preflight found for one node."""

    problems: tuple[Problem, ...] = ()
    notes: tuple[Problem, ...] = ()
    good: str = "ok"  # shown in the table if there is no problem
    has_skipped_checks: bool = False
    warning_count: int = 0

    def __str__(self) -> str:
        if self.problems:
            return f"{counted(len(self.problems), 'problem')}, see below"
        if self.warning_count:
            return f"{counted(self.warning_count, 'warning')}, see below"
        if self.has_skipped_checks:
            return "partly checked, see the notes"
        return f"{self.good}, see the notes" if self.notes else self.good


def plan_rows(
    brokers: Mapping[int, Broker],
    plan: Sequence[Broker],
    controller: int | None,
    readings: Mapping[int, MetricsReading],
    findings: Mapping[int, Finding],
) -> list[PlanRow]:
    """Return a row for each node: first the plan in its order, then the nodes not in the plan."""
    places = {broker.id: str(place) for place, broker in enumerate(plan, 1)}
    not_planned = [broker for broker in brokers.values() if broker.id not in places]
    return [
        PlanRow(
            order=places.get(broker.id, NOT_IN_PLAN.word),
            broker=broker,
            since=jvm.started if (jvm := readings[broker.id].jvm) else "",
            role=role(broker, controller),
            finding=str(findings[broker.id]),
            problems=tuple(
                _generalise(problem.text, broker) for problem in findings[broker.id].problems
            ),
        )
        for broker in [*plan, *not_planned]
    ]


def role(broker: Broker, controller: int | None) -> str:
    """Return the text for the column "role", empty for a plain broker. ``controller`` is the id of
    the active controller, which in KRaft leads the quorum."""
    is_active = broker.id == controller
    if not broker.is_controller:
        return "controller" if is_active else ""
    name = "combined" if broker.is_broker else "controller"
    return f"{name}, leader" if is_active else name


def make_findings(
    brokers: Mapping[int, Broker],
    readings: Mapping[int, MetricsReading],
    ready: Mapping[int, Readiness],
    allow_cached: bool,
    quorum: Quorum | None,
    commands: Callable[[Broker], tuple[str, str]],
    allows_downtime: bool = False,
) -> dict[int, Finding]:
    """Return the finding for each node of the cluster. ``ready`` has the hosts that were checked;
    ``commands`` returns the stop and the start command of a node."""
    shared = {**_same_machines(ready, brokers, commands), **_same_jvms(brokers, readings)}
    return {
        broker.id: _make_finding(
            broker,
            readings[broker.id],
            ready=ready.get(broker.id),
            shared=shared.get(broker.id),
            allow_cached=allow_cached,
            quorum=quorum,
            allows_downtime=allows_downtime,
        )
        for broker in brokers.values()
    }


def list_problems(
    brokers: Mapping[int, Broker], problems: Mapping[int, Sequence[Problem]]
) -> list[tuple[Problem, str, Brief]]:
    """Return each problem or note with its broker, and with the form in which a terminal shows it
    once for all brokers that have it. If very many brokers have the same one, return the first, and
    a line with the ids of the others."""
    groups: dict[str, list[tuple[Problem, Broker]]] = {}
    for broker_id, broker_problems in problems.items():
        broker = brokers[broker_id]
        for problem in broker_problems:
            groups.setdefault(_generalise(problem.text, broker), []).append((problem, broker))
    listed = []
    for group in groups.values():
        brief = _brief(group)
        shown = group if len(group) <= MAX_LISTED else group[:1]
        listed += [(problem, str(broker), brief) for problem, broker in shown]
        if others := [broker for _problem, broker in group[len(shown) :]]:
            text = f"the same applies to {len(others)} more: {name_ids(others)}"
            listed.append((replace(group[0][0], text=text), "", brief))
    return listed


def _brief(group: Sequence[tuple[Problem, Broker]]) -> Brief:
    problem, broker = group[0]
    label = name_ids([node for _, node in group]) if len(group) > 1 else str(broker)
    if any(other.text != problem.text for other, _ in group):
        label += f", for example {broker.id}"
    return Brief(label, problem.text, section="")


def describe_unchecked(hosts: Iterable[Readiness], failures: bool = False) -> list[str]:
    """Return one line for each reason why checks were skipped, with the checks and the number of
    nodes. Nodes that have a problem are left out, because it may be the cause. ``failures``
    selects the checks that a failure prevented, instead of the standing limits."""
    counts: Counter[tuple[str, str]] = Counter()
    for host in hosts:
        if host.problems:
            continue
        checks = [check for check in host.unchecked if check.is_failure == failures]
        for reason in dict.fromkeys(check.reason for check in checks):
            subjects = [check.subject for check in checks if check.reason == reason]
            counts[" or ".join(dict.fromkeys(subjects)), reason] += 1
    return [
        f"the preflight did not check {subjects} of {counted(count, 'node')}: {reason}"
        for (subjects, reason), count in counts.items()
    ]


def suggest_listener(unreached: Iterable[Broker]) -> str:
    """Return the advice to use --listener if one of these brokers has another host name, or ""."""
    listeners = sorted({name for broker in unreached for name in broker.other_listeners})
    if not listeners:
        return ""
    options = " or ".join(f"--listener {quoted(name)}" for name in listeners[:MAX_NAMED])
    return f"If these host names do not work from here, use those of another listener: {options}"


def _generalise(text: str, broker: Broker) -> str:
    """Return a text without the broker's host, addresses and pids, to compare it with others."""
    return ADDRESS.sub("…", text.replace(broker.host, "…"))


def _make_finding(
    broker: Broker,
    reading: MetricsReading,
    ready: Readiness | None,
    shared: Problem | None,
    allow_cached: bool,
    quorum: Quorum | None,
    allows_downtime: bool = False,
) -> Finding:
    """Return the finding for one node; ``ready`` is None if its host was not checked."""
    problems = [_metrics_problem(broker, reading, quorum), shared]
    notes: list[Problem | None] = []
    cache_problem = _cache_problem(reading, allow_cached)
    if allow_cached:
        notes.append(cache_problem)
    else:
        problems.append(cache_problem)
    if ready is not None:
        problems += ready.problems
        if not allows_downtime:
            problems.append(_quorum_problem(broker, quorum))
        problems.append(_process_problem(ready, reading))
        if broker.is_broker:  # a controller stops within seconds
            notes.append(_stop_timeout_note(ready, quorum))
        if not ready.is_process_visible and not ready.problems and reading.jvm is not None:
            text = (
                "this node's process is not visible on the host (it runs in a container, or SSH "
                "connects to a different host), so only the registration and the metrics will "
                "show whether the node has stopped"
            )
            notes.append(Problem(text, code="process-not-visible"))
        has_warning = any(warning.code == "no-guard" for warning in ready.warnings)
        if ready.no_guard_reason and not ready.problems and not has_warning:
            text = (
                "if this run is killed while the broker is stopped, the broker stays DOWN, because "
                f"its host cannot start it: {ready.no_guard_reason}"
            )
            notes.append(Problem(text, code="no-guard"))
    good = "ok"
    if ready is None:
        good = "metrics ok" if reading.shows_metrics else "responds"
    return Finding(
        _without_none(problems),
        _without_none(notes),
        good,
        has_skipped_checks=ready is not None and bool(ready.unchecked),
        warning_count=0 if ready is None else len(ready.warnings),
    )


def _without_none(problems: Iterable[Problem | None]) -> tuple[Problem, ...]:
    return tuple(problem for problem in problems if problem is not None)


def _metrics_problem(
    broker: Broker, reading: MetricsReading, quorum: Quorum | None
) -> Problem | None:
    if reading.metrics is not None:
        return None
    if new_disk := quorums.new_disk(broker, quorum):
        return Problem(new_disk.text, code=new_disk.code)
    advice = reading.advice
    if not broker.is_broker:
        advice = "It is down, starting, or cut off from the network: check its log"
    if not reading.shows_metrics:
        return Problem(f"it is not responding: {reading.reason}. {advice}", code="not-serving")
    return Problem(f"no metrics: {reading.reason}. {advice}", code="no-metrics")


def _process_problem(ready: Readiness, reading: MetricsReading) -> Problem | None:
    """Return a problem if the commands are for another node, or if neither the metrics nor the
    host show the node's process."""
    process = ready.process
    if process is None or ready.problems:
        return None
    if process.is_for_another_node:
        return Problem(process.description, code="commands-for-another-node")
    if reading.shows_process or process.presence is Presence.PRESENT:
        return None
    text = (
        "cannot find this node's process on the host, so its shutdown could not be verified: "
        f"{process.description.rstrip('.')}"
    )
    if process.presence is not Presence.BLIND:
        text += (
            ". If the node is down, start it first. If it is running, pass --process-pattern, or "
            "a metrics source (--metrics) if it is a broker in a container"
        )
    return Problem(text, code="process-not-identified")


def _quorum_problem(broker: Broker, quorum: Quorum | None) -> Problem | None:
    if quorum is None or not quorums.never_tolerates(broker, quorum):
        return None
    text = (
        f"it is a voter in a quorum of {counted(len(quorum.voters), 'voter')}: while it is down, "
        "the cluster has no controller, and a single-node cluster is unavailable. To accept that, "
        "add --allow-downtime"
    )
    return Problem(text, code="quorum-too-small")


def _stop_timeout_note(ready: Readiness, quorum: Quorum | None) -> Problem | None:
    """Return a note if the process may be killed during a controlled shutdown."""
    timeout = ready.stop_timeout_s
    usual = FLUSH_S if quorum is None else CONTROLLED_SHUTDOWN_S
    if timeout is None or timeout >= usual:
        return None
    text = (
        f"its process would be killed {timeout:g} s after the stop command, but a controlled "
        f"shutdown can take {usual:g} s. Allow 330 s: TimeoutStopSec in its unit, stopwaitsecs "
        "for Supervisor. A container needs `stop -t 330` or a stop timeout of its own, even in a "
        "unit"
    )
    return Problem(text, code="stop-timeout-short")


def _same_jvms(
    brokers: Mapping[int, Broker], readings: Mapping[int, MetricsReading]
) -> dict[int, Problem]:
    """Return a problem for each broker whose metrics show the same JVM as another broker's: the
    tool would watch the wrong JVM.

    If the hosts show the JVMs, the same start time in the metrics alone proves nothing: after a
    power cut, many start in the same ms. One of the hosts must show another start time.
    """
    # start times in the metrics that a host contradicts
    contradicted = {
        reading.origin_ms
        for reading in readings.values()
        if reading.jvm
        and reading.origin_ms
        and abs(reading.jvm.start_ms - reading.origin_ms) >= SAME_START_MS
    }
    jvms: list[tuple[Hashable, Broker]] = []
    for broker in brokers.values():
        reading = readings[broker.id]
        if reading.origin_ms in contradicted:
            jvms.append((reading.origin_ms, broker))
        elif jvm := reading.jvm:
            # after a power cut, many containers start in the same ms, and each has the pid 1
            jvms.append(((jvm.life, jvm.pid, jvm.name), broker))
    text = (
        "its metrics come from the same JVM as those of {others}. Check whether the host names "
        "resolve to the same host, and check the metrics address"
    )
    return {
        broker_id: Problem(text.format(others=others), code="same-jvm-twice")
        for broker_id, (_jvm, others) in _find_shared(jvms).items()
    }


def _same_machines(
    ready: Mapping[int, Readiness],
    nodes: Mapping[int, Broker],
    commands: Callable[[Broker], tuple[str, str]],
) -> dict[int, Problem]:
    """Return a problem for each node that shares a command and a machine with other nodes, under
    whatever host names: a command for one of them would also stop the others."""
    targets = [
        ((process.machine, command), nodes[node_id])
        for node_id, readiness in ready.items()
        if (process := readiness.process) and process.machine is not None
        for command in dict.fromkeys(commands(nodes[node_id]))
    ]
    text = "this node runs on the same machine as {}, and `{}` would act on all of them. {}"
    return {
        node_id: Problem(
            text.format(others, command, OWN_COMMANDS), code="several-brokers-on-one-host"
        )
        for node_id, ((_machine, command), others) in _find_shared(targets).items()
    }


def _find_shared(pairs: Iterable[tuple[K, Broker]]) -> dict[int, tuple[K, str]]:
    """Return the nodes that share their key with others: its key, and the names of the others."""
    groups: dict[K, list[Broker]] = {}
    for key, broker in pairs:
        groups.setdefault(key, []).append(broker)
    return {
        broker.id: (key, _name_others(broker, group))
        for key, group in groups.items()
        if len(group) > 1
        for broker in group
    }


def _name_others(broker: Broker, group: Sequence[Broker]) -> str:
    first = [str(other) for other in group[: MAX_NAMED + 1] if other != broker][:MAX_NAMED]
    more = len(group) - 1 - len(first)
    if more:
        first.append(f"{more} more")
    return " and ".join(first)


def _cache_problem(reading: MetricsReading, allow_cached: bool) -> Problem | None:
    if reading.metrics is None or not reading.age_note:
        return None
    text = (
        f"{reading.age_note}, so the tool could miss an under-replicated partition for that long. "
        f"{reading.advice}, or accept this with --allow-cached-metrics"
    )
    if allow_cached:
        text = f"{reading.age_note}, so health checks may use stale values (--allow-cached-metrics)"
    return Problem(text, code="metrics-cached")
