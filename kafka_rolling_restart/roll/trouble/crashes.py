"""Find the brokers and controllers that have crashed after their restart.

A supervisor that starts them again hides that from the health checks, and the roll would take the
cause to every node.

A node cannot get a new process without closing its listener for some seconds. So a thread pings the
restarted nodes throughout the roll, and the hosts of those that were away show whether the process
was replaced, and why. The responses are judged once the cluster is healthy.
"""

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from functools import partial
from typing import NoReturn

from kafka_rolling_restart.cluster.outages import Outages
from kafka_rolling_restart.errors import EndedEarly
from kafka_rolling_restart.hosts.log_errors import only_errors
from kafka_rolling_restart.incident import Incident, Instruction, Kind, Place
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.fate import Fate, FinalState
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
# For the first query after a node was away, and for the last one. A login may take 80 s.
LONG_QUERY_LIMIT_S = 120.0
STALE_HEALTH_S = 10.0  # if the queries take longer, a stop needs another health check
# A post-start step may end before the restart that it requested begins. A longer margin would
# excuse the crashes of a change that takes about as long as a streak of health checks.
POST_START_MARGIN_S = 15.0
PROBLEMS = {
    Cause.CRASH: "crashed after its restart, and systemd started it again",
    Cause.UNIT_RESTART: "was restarted again through its unit, but not by this run",
    Cause.POST_START_STEP: "was restarted again, probably by its post-start task or command",
    Cause.UNKNOWN: "has a new process that this run did not start, and may have crashed",
}


@dataclass(frozen=True)
class _Crash:
    incident: Incident
    evidence: str  # sentences, which begin with the incident's summary


def watching(roll: Roll) -> AbstractContextManager[None]:
    """During the block, note which restarted nodes are away. Query each one as it returns, because
    it may crash several times before the next check."""
    outages = Outages(roll.registry, roll.watch.listeners)
    away: set[int] = set()

    def ping(_seconds: float) -> None:
        nonlocal away
        nodes = roll.done[:MAX_PINGED]
        were_away = away
        away = outages.find_away([node.id for node in nodes])
        roll.new_processes.suspects.update(away)
        for node in nodes:
            if node.id in away:
                _extend_post_start(roll, node)
            # a restart that is still in progress needs the connections to its host
            if node.id in were_away and node.id not in away and node.id not in roll.restarts:
                roll.clock.in_background(partial(_query, roll, node))

    return roll.clock.repeating(PING_INTERVAL_S, ping)


def require_no_crashes(roll: Roll, checks_all: bool = False) -> None:
    """Report each restarted node that has had another process. Raises `EndedEarly` if one has
    crashed. With ``checks_all``, also query the hosts of the nodes that were not seen to be
    away."""
    suspects = _take_suspects(roll)
    unverified = roll.new_processes.unverified
    is_patient = checks_all or bool(suspects - unverified)
    required_ids = suspects | unverified  # the run warns if it cannot check one of these
    if checks_all:
        required_ids.update(node.id for node in _unpinged_nodes(roll))

    nodes = _nodes_to_query(roll, required_ids, checks_all)
    processes, crashes = _check(roll, nodes, LONG_QUERY_LIMIT_S if is_patient else QUERY_LIMIT_S)
    _record_unverified(roll, required_ids, processes)
    if crashes:
        _raise_for(roll, crashes)


def report_at_end(roll: Roll, final: FinalState) -> None:
    """Report the crashes of nodes that are up again, whatever has stopped the run."""
    nodes = [
        node
        for node in final.having(Fate.RESTARTED)
        if node in final.replaced or node.id in roll.new_processes.suspects
    ]
    _, crashes = _check(roll, nodes, QUERY_LIMIT_S)
    for crash in crashes:
        roll.warn_once(crash.evidence, code=FAILED_AGAIN, incidents=[crash.incident])
    roll.set_incidents(FAILED_AGAIN, [crash.incident for crash in crashes])


def _take_suspects(roll: Roll) -> set[int]:
    """Return the ids of the nodes that may have got a new process since the last call."""
    pending = roll.new_processes.suspects
    pending.update(node.id for node in roll.done if _has_other_jvm_in_metrics(roll, node))
    suspects = pending.copy()
    pending.difference_update(suspects)  # the thread may have added others
    return suspects


def _nodes_without_process_metrics(roll: Roll) -> list[Broker]:
    return [node for node in roll.done if not roll.watch.metrics_of(node).shows_process]


def _unpinged_nodes(roll: Roll) -> list[Broker]:
    """Return the restarted nodes whose crash neither a ping nor their metrics would show."""
    pinged_ids = roll.watch.listeners.reached
    return [node for node in _nodes_without_process_metrics(roll) if node.id not in pinged_ids]


def _nodes_to_query(roll: Roll, required_ids: set[int], checks_all: bool) -> list[Broker]:
    """Return the required nodes, and those that are queried as a routine, in the plan's order."""
    if checks_all:
        routine = _nodes_without_process_metrics(roll)
    else:
        # the oldest restarts come first, and have run the change for the longest time
        routine = _unpinged_nodes(roll)[:MAX_UNPINGED_QUERIES]
    return [node for node in roll.done if node.id in required_ids or node in routine]


def _record_unverified(
    roll: Roll, required_ids: set[int], processes: Mapping[Broker, HostProcess]
) -> None:
    """Warn about each required node whose process is unknown, and keep it for the next check."""
    nodes = [node for node in processes if node.id in required_ids and processes[node].jvm is None]
    roll.new_processes.unverified = {node.id for node in nodes}
    for node in nodes:
        _warn_of_unverified(roll, node, processes[node])


def _has_other_jvm_in_metrics(roll: Roll, node: Broker) -> bool:
    reading = roll.watch.last_observation(node.id).reading
    return is_another_jvm(reading.jvm, roll.record(node).new)


def _check(
    roll: Roll, nodes: Sequence[Broker], limit_s: float
) -> tuple[dict[Broker, HostProcess], list[_Crash]]:
    """Query these nodes, and judge all responses that have arrived. Return the process of each of
    these nodes, and the crashes. A response that comes too late is judged at the next check."""
    began = roll.clock.now()
    try:
        queries = {node: partial(_query, roll, node) for node in nodes}
        processes = roll.clock.in_parallel(queries, limit=limit_s)
        crashes = _judge_responses(roll)
    finally:
        for node in nodes:
            roll.hosts[node.id].close()
    if roll.clock.now() - began > STALE_HEALTH_S:
        roll.watch.invalidate_health()
    late = HostProcess(Presence.UNKNOWN, description=f"no response within {limit_s:g} s")
    return {node: processes.get(node, late) for node in nodes}, crashes


def _query(roll: Roll, node: Broker) -> HostProcess:
    """Find the node's process, and queue a new one to be judged on the main thread."""
    known = roll.new_processes
    with known.query_locks.setdefault(node.id, roll.clock.lock()):  # keeps the responses in order
        process = _find_process(roll, node)
        if is_another_jvm(process.jvm, roll.record(node).new):
            known.responses.append((node, process, roll.clock.now()))
    return process


def _find_process(roll: Roll, node: Broker) -> HostProcess:
    """Return the node's process, from the source that saw it come back. It has no JVM if that is
    not known. If metrics show the process, the host is only needed for the cause of a new one."""
    host = roll.hosts[node.id]
    metrics = roll.watch.metrics_of(node)
    if not metrics.shows_process:
        return host.find_process()
    reading = metrics.read()
    if reading.jvm is None or not is_another_jvm(reading.jvm, roll.record(node).new):
        return HostProcess(Presence.BLIND, reading.jvm, reading.reason)
    process = host.find_process()
    if process.machine is None:  # the host has not responded, and is queried again later
        text = f"its metrics show a new JVM, started at {reading.jvm.started}, but"
        return replace(process, description=f"{text} {process.description}")
    query_ms = round((roll.clock.now() - reading.answered_at) * 1000)
    return replace(process, jvm=replace(reading.jvm, uptime_ms=reading.jvm.uptime_ms + query_ms))


def _judge_responses(roll: Roll) -> list[_Crash]:
    """Record the new processes that the queries have found, and return each node's first crash."""
    known = roll.new_processes
    crashes: dict[Broker, _Crash] = {}
    while known.responses:
        node, process, responded_at = known.responses.popleft()
        record = roll.record(node)
        if process.jvm is None or not is_another_jvm(process.jvm, record.new):
            continue
        if record.back_at is None or responded_at < record.back_at:  # this run stopped it again
            continue
        before = known.on_host.get(node.id, HostProcess(Presence.UNKNOWN))
        started_at = responded_at - process.jvm.uptime_ms / 1000
        cause = find_cause(before, process, _is_in_post_start(roll, node, started_at))
        _record(roll, node, process, PROBLEMS[cause])
        text = f"{PROBLEMS[cause]} (the new process started at {process.jvm.started})"
        description = _judge(roll, node, cause, text)
        if description and node not in crashes:
            logs = "" if crashes else _quote_log(roll, node, before)  # each read takes time
            incident = _describe_crash(roll, node, cause, before)
            crashes[node] = _Crash(incident, f"{node} {description}.{logs}".removesuffix("."))
    return list(crashes.values())


def _is_in_post_start(roll: Roll, node: Broker, moment: float) -> bool:
    if node.id not in roll.new_processes.post_start_times:
        return False
    began, ended = roll.new_processes.post_start_times[node.id]
    return began <= moment <= ended + POST_START_MARGIN_S


def _extend_post_start(roll: Roll, node: Broker) -> None:
    """Let the post-start step of a node that is away cover the rest of its shutdown."""
    now = roll.clock.now()
    if _is_in_post_start(roll, node, now):
        began, _ = roll.new_processes.post_start_times[node.id]
        roll.new_processes.post_start_times[node.id] = (began, now)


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
        if first := roll.new_processes.first_unexplained:
            return f"{text}. That happened to {first} before, so it is treated as a crash"
        roll.new_processes.first_unexplained = node
        consequence = "Check its log. If that happens again, on any node, the roll stops"
    code = "broker-restarted-by-others"
    roll.report.warn(f"{text}. {consequence}", roll.label(node), code=code, is_urgent=True)
    return ""


def _quote_log(roll: Roll, node: Broker, crashed: HostProcess) -> str:
    """Return the errors in the log of a node as a sentence with a space before it, or ""."""
    since_s = roll.clock.now() - (roll.record(node).back_at or roll.began)
    errors = only_errors(roll.hosts[node.id].last_log_errors(since_s, crashed.run))
    return str(replace(errors, journal_command=""))


def _describe_crash(roll: Roll, node: Broker, cause: Cause, crashed: HostProcess) -> Incident:
    check = (
        f"Check the log of {node}. A JVM that is killed, for example when memory runs out, logs "
        "nothing, so also check"
    )
    read_logs = Instruction(
        f"{check} its supervisor's log, and dmesg on its host", place=Place.BEFORE_FIX
    )
    if crashed.run:
        command = roll.hosts[node.id].unit_events_by_hand
        read_logs = Instruction(f"{check} the journal", command, Place.BEFORE_FIX)
    text = "If a change is the cause, the other nodes may crash too, so find the cause first"
    if roll.progress.left:
        text += ": a resumed run continues even if the cause remains"
    fix = Instruction(f"{text}. Correct it on every host", place=Place.FIX)
    roll_again = Instruction(
        "Then roll the nodes that already run with that change again", place=Place.LAST
    )
    steps = (read_logs, fix, roll_again)
    return Incident(Kind.CRASH, FAILED_AGAIN, f"{node} {PROBLEMS[cause]}", (node.id,), steps)


def _warn_of_unverified(roll: Roll, node: Broker, process: HostProcess) -> None:
    if process.presence is Presence.ABSENT:
        return  # the health checks and the final check report a node that is down
    text = (
        f"this run cannot check whether it has crashed since its restart: {process.description}. "
        "That does not stop the roll, so check its log"
    )
    key = f"unverified {node.id}"
    roll.warn_once(text, roll.label(node), code="process-check-failed", key=key, is_urgent=True)


def _raise_for(roll: Roll, crashes: Sequence[_Crash]) -> NoReturn:
    if roll.has_passed_canary:  # the resume command must not restart all others without a prompt
        roll.pace = replace(roll.pace, canary=1)
    incidents = [crash.incident for crash in crashes]
    raise EndedEarly(crashes[0].evidence, code=FAILED_AGAIN, incidents=incidents)
