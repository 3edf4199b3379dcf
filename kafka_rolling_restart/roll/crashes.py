"""Find the restarted nodes that have crashed since. A supervisor that starts them again hides that
from the health checks, and the roll would take the cause to every node.

A node cannot get a new process without closing its listener for some seconds. So a thread pings the
restarted nodes throughout the roll. Once the cluster is healthy, the hosts of those that were away
show whether the process was replaced, and why.
"""

from collections.abc import Collection, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from functools import partial

from kafka_rolling_restart.errors import EndedEarly
from kafka_rolling_restart.hosts.log_errors import only_errors
from kafka_rolling_restart.model.broker import Broker, Jvm, names
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.rules.liveness import is_another_jvm
from kafka_rolling_restart.rules.replacement import Cause, find_cause

FAILED_AGAIN = "broker-failed-again"
PING_INTERVAL_S = 5.0  # a broker that has crashed cannot rejoin within its session of 9 s or more
MAX_PINGED = 100  # each ping is a new connection; the health checks cover the later restarts
# Nodes that cannot be pinged are queried after every wait: enough for all dedicated controllers.
MAX_UNPINGED_QUERIES = 5
QUERY_LIMIT_S = 5.0
SUSPECT_QUERY_LIMIT_S = 120.0  # for the first query after a node was away; a login may take 80 s
POST_START_MARGIN_S = 60.0  # a step may only request a restart, as `monit restart` does
PROBLEMS = {
    Cause.CRASH: "crashed after its restart, and systemd started it again",
    Cause.UNIT_RESTART: "was restarted again through its unit, but not by this run",
    Cause.POST_START_STEP: "was restarted again, probably by its post-start task or command",
    Cause.UNKNOWN: "has a new process that this run did not start, and may have crashed",
}


@dataclass(frozen=True)
class _Crash:
    node: Broker
    description: str  # sentences that follow the node's name


def watching(roll: Roll) -> AbstractContextManager[None]:
    """During the block, note which restarted nodes are away."""

    def ping(_seconds: float) -> None:
        if ids := [node.id for node in roll.done[:MAX_PINGED]]:
            roll.new_processes.suspects.update(roll.watch.find_away(ids))

    return roll.clock.repeating(PING_INTERVAL_S, ping)


def require_no_crashes(roll: Roll, checks_all: bool = False) -> None:
    """Report each restarted node that has another process by now. Raises `EndedEarly` if one has
    crashed. With ``checks_all``, also query the hosts of the nodes that were not seen to be
    away."""
    known = roll.new_processes
    known.suspects.update(node.id for node in roll.done if _has_other_jvm_in_metrics(roll, node))
    suspects = known.suspects.copy()
    known.suspects.difference_update(suspects)  # the thread may have added others
    due_ids = suspects | known.unverified
    routine = _choose_routine_queries(roll, checks_all)
    nodes = [node for node in roll.done if node.id in due_ids or node in routine]
    is_patient = any(node.id in suspects - known.unverified for node in nodes)
    known.unverified = due_ids
    crashes = _check(roll, nodes, SUSPECT_QUERY_LIMIT_S if is_patient else QUERY_LIMIT_S)
    if not crashes:
        return
    first, *others = crashes
    text = f"{first.node} {first.description}"
    if others:
        text += f" This also affects {names(crash.node for crash in others)}."
    text += " If a change is the cause, the other nodes may crash too, so find the cause first"
    if roll.progress.left:
        text += ": a resumed run continues even if the cause remains"
    raise EndedEarly(text, code=FAILED_AGAIN)


def report_replaced(roll: Roll, nodes: Sequence[Broker]) -> None:
    """Report the new processes that the final check has found, whatever stopped the run."""
    for crash in _check(roll, nodes, QUERY_LIMIT_S):
        text = crash.description.removesuffix(".")
        roll.report.warn(text, roll.label(crash.node), code=FAILED_AGAIN, is_urgent=True)


def _has_other_jvm_in_metrics(roll: Roll, node: Broker) -> bool:
    reading = roll.watch.last_observation(node.id).reading
    return is_another_jvm(reading.jvm, roll.record(node).new)


def _choose_routine_queries(roll: Roll, checks_all: bool) -> Collection[Broker]:
    """Return the nodes to query although they were not seen to be away. The oldest restarts come
    first, because they have run the change for the longest time."""
    nodes = [node for node in roll.done if not roll.watch.metrics_of(node).shows_process]
    if checks_all:
        return nodes
    unpinged = [node for node in nodes if node.id not in roll.watch.listeners.reached]
    return unpinged[:MAX_UNPINGED_QUERIES]


def _check(roll: Roll, nodes: Sequence[Broker], limit_s: float) -> list[_Crash]:
    """Query these nodes, record their new processes, and return the crashes among them."""
    known = roll.new_processes
    crashes: list[_Crash] = []
    try:
        queries = {node: partial(_find_process, roll, node) for node in nodes}
        processes = roll.clock.in_parallel(queries, limit=limit_s)
        for node in nodes:
            process = processes.get(node, HostProcess(Presence.UNKNOWN))
            if process.jvm is None:
                _warn_if_unverified(roll, node, process)
                continue
            known.unverified.discard(node.id)
            if not is_another_jvm(process.jvm, roll.record(node).new):
                continue
            before = known.on_host.get(node.id, HostProcess(Presence.UNKNOWN))
            cause = find_cause(before, process, _follows_post_start(roll, node, process.jvm))
            _record(roll, node, process, PROBLEMS[cause])
            text = f"{PROBLEMS[cause]} (the new process started at {process.jvm.started})"
            if description := _judge(roll, node, cause, text):
                logs = "" if crashes else _describe_logs(roll, node, before)  # each read takes time
                crashes.append(_Crash(node, f"{description}.{logs}"))
    finally:
        for node in nodes:
            roll.hosts[node.id].close()
    return crashes


def _find_process(roll: Roll, node: Broker) -> HostProcess:
    """Return the node's process, from the source that saw it come back. It has no JVM if that is
    not known. If metrics show the process, the host is only needed for the cause of a new one."""
    host = roll.hosts[node.id]
    metrics = roll.watch.metrics_of(node)
    if not metrics.shows_process:
        return host.find_process()
    reading = metrics.read()
    if not is_another_jvm(reading.jvm, roll.record(node).new):
        return HostProcess(Presence.BLIND, reading.jvm, reading.reason)
    process = host.find_process()
    has_responded = process.machine is not None
    return replace(process, jvm=reading.jvm) if has_responded else process


def _warn_if_unverified(roll: Roll, node: Broker, process: HostProcess) -> None:
    if node.id not in roll.new_processes.unverified or process.presence is Presence.ABSENT:
        return  # the health checks and the final check report a node that is down
    text = (
        "was unavailable after its restart, and this run cannot check whether it crashed: "
        f"{process.description or 'no response in time'}. The run continues, and checks again later"
    )
    key = f"unverified {node.id}"
    roll.warn_once(text, roll.label(node), code="process-check-failed", key=key, is_urgent=True)


def _follows_post_start(roll: Roll, node: Broker, jvm: Jvm) -> bool:
    """Return whether a process started during the node's post-start step, or right after it."""
    if node.id not in roll.new_processes.post_start_times:
        return False
    began, ended = roll.new_processes.post_start_times[node.id]
    started_at = roll.clock.now() - jvm.uptime_ms / 1000
    return began <= started_at <= ended + POST_START_MARGIN_S


def _record(roll: Roll, node: Broker, process: HostProcess, problem: str) -> None:
    roll.new_processes.on_host[node.id] = process
    earlier = roll.record(node).problem
    if problem in earlier:
        problem = earlier
    elif earlier:
        problem = f"{earlier}; {problem}"
    roll.update_record(node, problem=problem, new=process.jvm, new_version=process.version)


def _judge(roll: Roll, node: Broker, cause: Cause, text: str) -> str:
    """Return the description of a replacement if it is treated as a crash. Otherwise, warn about
    it, and return ""."""
    if cause is Cause.CRASH:
        return text
    consequence = "This does not stop the roll"
    if cause is Cause.UNKNOWN:
        if roll.new_processes.has_had_unexplained:
            return f"{text}. Another process was replaced before, so this is treated as a crash"
        roll.new_processes.has_had_unexplained = True
        consequence = "Check its log. If that happens again, on any node, the roll stops"
    code = "broker-restarted-by-others"
    roll.report.warn(f"{text}. {consequence}", roll.label(node), code=code, is_urgent=True)
    return ""


def _describe_logs(roll: Roll, node: Broker, crashed: HostProcess) -> str:
    """Return sentences, each with a space before it, about what shows the cause of a crash."""
    host = roll.hosts[node.id]
    since_s = roll.clock.now() - (roll.record(node).back_at or roll.began)
    errors = only_errors(host.last_log_errors(since_s, crashed.run))
    where = "its supervisor's log, and `dmesg` on its host"
    if crashed.run:
        where = f"the journal: `{host.unit_events_by_hand}`"
    return (
        f"{replace(errors, journal_command='')} A JVM that is killed, for example when memory runs "
        f"out, logs nothing, so also check {where}."
    )
