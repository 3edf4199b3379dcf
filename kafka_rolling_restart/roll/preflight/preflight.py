"""The preflight: check the nodes and their hosts before the first stop.

The checks of topics and batches are in ``roll/preflight/effects.py``.
"""

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from kafka_rolling_restart.errors import ExitStatus, Refused, RegistryUnavailable, lock_held_error
from kafka_rolling_restart.hosts.base import FileChange, Readiness
from kafka_rolling_restart.incident import as_sentences
from kafka_rolling_restart.model.broker import (
    Broker,
    MetricsReading,
    count_by_kind,
    counted,
    names,
    ranges,
)
from kafka_rolling_restart.model.cluster_state import Quorum
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.offline_replicas import find_offline_replicas
from kafka_rolling_restart.model.verdict import Health, Problem
from kafka_rolling_restart.output.items import Brief
from kafka_rolling_restart.roll import plan
from kafka_rolling_restart.roll.batch.tasks import CommandOnHost
from kafka_rolling_restart.roll.losses.earlier_discards import require_no_spreading_discard
from kafka_rolling_restart.roll.losses.foreseen_losses import find_repairs, with_foreseen_losses
from kafka_rolling_restart.roll.preflight.credentials import warn_of_expiring_certificates
from kafka_rolling_restart.roll.preflight.effects import report_effects
from kafka_rolling_restart.roll.preflight.findings import (
    Finding,
    describe_unchecked,
    list_problems,
    make_findings,
    plan_rows,
    suggest_listener,
)
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import read_running_settings, running_dirs_of
from kafka_rolling_restart.roll.trouble import clients, replication
from kafka_rolling_restart.roll.trouble.failed_disks import advise_on_failed_disks
from kafka_rolling_restart.roll.verify import recorded_settings
from kafka_rolling_restart.roll.verify.certificates import report_earliest_expiry, with_certificates
from kafka_rolling_restart.roll.verify.changes import report_changes, with_changes
from kafka_rolling_restart.roll.verify.config_commands import note_running_versions
from kafka_rolling_restart.roll.verify.protections import (
    warn_about_open_brokers,
    with_lost_protections,
)
from kafka_rolling_restart.roll.verify.quorum_settings import with_quorum_risks
from kafka_rolling_restart.roll.waiting import lockouts
from kafka_rolling_restart.roll.waiting.leaders import WITHOUT_ELECTIONS
from kafka_rolling_restart.roll.waiting.wait import check
from kafka_rolling_restart.rules.order import order_of
from kafka_rolling_restart.rules.quorum import never_tolerates

PROGRESS_INTERVAL_S = 5.0  # between two progress messages about the hosts
REPEAT_PROGRESS_S = 30.0  # after which an unchanged count is reported again
ELECTION_CHECK_TIMEOUT_S = 10.0  # for the request that tests the permission to elect leaders
BOOT_ID_FILE = Path("/proc/sys/kernel/random/boot_id")


def preflight(
    roll: Roll,
    controller: int | None,
    commands: Callable[[Broker], tuple[str, str]],
    home_hint: str = "",
) -> None:
    """Check every broker: metrics first, because they identify the process to find on its host.

    ``commands`` returns the stop and the start command of a node; ``home_hint`` names the home
    directory if it is a guess. Raises `Refused` if there is any problem.
    """
    with replication.explaining_lock_failure(roll):
        lock_problem = roll.registry.lock_problem()
    quorum = roll.registry.quorum()
    roll.has_static_quorum = quorum is not None and quorum.is_static
    readings = _read_metrics(roll)
    checked = _check_hosts(roll, readings, controller)
    note_running_versions(roll, checked)
    ready = with_certificates(roll, {node.id: checked[node.id] for node in roll.plan})
    ready = with_changes(roll, ready)
    ready = with_lost_protections(roll, ready)
    ready = with_foreseen_losses(roll, ready)
    ready = with_quorum_risks(roll, ready)
    findings = make_findings(
        roll.brokers,
        readings,
        ready,
        allow_cached=roll.watch.allow_cached,
        quorum=quorum,
        commands=commands,
        allows_downtime=roll.availability.allows_downtime,
    )
    for node_id, host in checked.items():  # also hosts of nodes that are not in the plan
        both = (*findings[node_id].problems, *host.earlier_command_problems)
        findings[node_id] = replace(findings[node_id], problems=both)
    roll.report.plan(plan_rows(roll.brokers, roll.plan, controller, readings, findings))
    problems = {node_id: finding.problems for node_id, finding in findings.items()}
    report_changes(roll)
    warn_about_open_brokers(roll)
    for problem, about, brief in list_problems(roll.brokers, problems):
        roll.report.error(problem.text, about, code=problem.code, brief=brief)
    report_notes(roll, findings, ready)
    _report_versions(roll, ready)
    report_earliest_expiry(roll, ready)
    _report_downtime(roll, quorum)
    clients.watch_if_writes_may_fail(roll)
    general, batches = report_effects(roll, readings, quorum)
    if lock_problem:
        general.append(lock_problem)
    general += _reboot_problems(roll, ready)
    general += clients.prepare(roll)
    for problem in general:
        roll.report.error(problem.text, code=problem.code)
    require_no_spreading_discard(roll)
    if count := sum(map(len, problems.values())) + len(general):
        text = (
            f"the preflight found {counted(count, 'problem')}, see above{home_hint}; no broker "
            "was touched"
        )
        if advice := suggest_listener(_unreached_nodes(roll, findings)):
            text += f". {advice}"
        raise Refused(
            text,
            code="preflight-failed",
            incidents=recorded_settings.find_incidents(roll),
            suspicions=find_repairs(roll, ready),
        )
    recorded_settings.report_plan(roll)
    check_leader_election(roll)
    clients.report_plan(roll)
    lockouts.report_plan(roll)
    for node_id, reading in readings.items():
        if reading.jvm is not None:
            roll.watch.record_first_jvm(node_id, reading.jvm)
    success = describe_success(readings.values(), len(roll.plan), len(checked))
    roll.report.say(success, brief=Brief("Cluster", ""))  # the table shows it
    if roll.plan:
        line = plan.describe_duration(roll.plan, batches, roll.rule, roll.pace.pause)
        roll.report.say(line.text, brief=line.brief)
        warn_of_expiring_certificates(roll, plan.minimum_s(batches, roll.rule, roll.pace.pause))


def _unreached_nodes(roll: Roll, findings: Mapping[int, Finding]) -> list[Broker]:
    return [
        roll.brokers[node_id]
        for node_id, finding in findings.items()
        if any(problem.code == "ssh-unreachable" for problem in finding.problems)
    ]


def _read_metrics(roll: Roll) -> dict[int, MetricsReading]:
    """Read the metrics of every broker, and report controllers without usable metrics."""
    hosts = f"and the hosts of {counted(len(roll.plan), 'node')}" if roll.plan else "but no hosts"
    roll.report.step(f"preflight: checking {count_by_kind(roll.brokers.values())}, {hosts}")
    readings = roll.watch.read_first()
    unusable = roll.watch.drop_unusable_controller_metrics()
    if unusable:
        node_id, reading = next(iter(unusable.items()))
        more = ""
        if len(unusable) > 1:
            more = f" and {counted(len(unusable) - 1, 'more controller')}"
        roll.report.say(
            f"NOTE: this run does not use the metrics of {roll.brokers[node_id]}{more}: "
            f"{reading.reason or reading.age_note}. The quorum shows whether they are healthy"
        )
    return readings


def _check_hosts(
    roll: Roll, readings: dict[int, MetricsReading], controller: int | None
) -> dict[int, Readiness]:
    """Check the hosts of the plan, then remove nodes from the plan that need no restart. If a
    node's metrics do not show its process, add the one found on its host to ``readings``.

    Also check the hosts of nodes that an earlier run was restarting: its stop command may still
    take effect there. For a node with lost settings, only its host may show the repair."""
    checked: dict[int, Readiness] = {}
    recorded = [record.node for record in roll.marker.lost_settings.values()]
    nodes = [*roll.plan, *roll.marker.nodes, *recorded]
    ids = dict.fromkeys(node.id for node in nodes if node.id in roll.hosts)

    def check_host(broker_id: int) -> None:
        roll.running_settings[broker_id] = read_running_settings(roll, roll.brokers[broker_id])
        directories = running_dirs_of(roll, broker_id)
        readiness = roll.hosts[broker_id].preflight(readings[broker_id].jvm, directories)
        checked[broker_id] = replace(readiness, at=roll.clock.now())

    reported_count, reported_at_s = 0, 0.0

    def report_progress(elapsed_s: float) -> None:
        nonlocal reported_count, reported_at_s
        count = len(checked)
        if count == reported_count and elapsed_s - reported_at_s < REPEAT_PROGRESS_S:
            return
        reported_count, reported_at_s = count, elapsed_s
        roll.report.step(f"preflight: {count} of {len(ids)} hosts checked")

    with roll.clock.repeating(PROGRESS_INTERVAL_S, report_progress):
        roll.clock.in_parallel({node_id: partial(check_host, node_id) for node_id in ids})
    # These machines may run more nodes, under other names and outside the plan. Query them too.
    processes = [host.process for host in checked.values() if host.process is not None]
    neighbours = {node_id for process in processes for node_id in process.neighbour_ids}
    unseen = roll.hosts.keys() & (neighbours - checked.keys())
    roll.clock.in_parallel({node_id: roll.hosts[node_id].find_process for node_id in unseen})
    for node_id, host in checked.items():
        if host.process is not None and not readings[node_id].shows_process:
            readings[node_id] = replace(
                readings[node_id], jvm=host.process.jvm, answered_at=host.at
            )
    leave_out_younger(roll, readings)
    # the order may depend on the start times, which are complete only here
    roll.choose(order_of(roll.settings, controller).sort(roll.plan, readings))
    leave_out_unchanged(roll, {node_id: host.change for node_id, host in checked.items()})
    lockouts.put_stalled_first(roll)
    recorded_settings.prepare_plan(roll)
    return checked


def refuse_earlier_commands(roll: Roll) -> None:
    """Check the hosts of nodes that an earlier run was restarting, if the preflight did not know of
    them: that run was killed a moment ago, and had its lock until now. Raises `Refused`."""
    planned = {node.id for node in roll.plan}
    ids = [node.id for node in roll.marker.nodes if node.id in roll.hosts.keys() - planned]
    queries = {
        node_id: partial(roll.hosts[node_id].preflight, roll.watch.known_jvm(node_id))
        for node_id in ids
    }
    for node_id, host in roll.clock.in_parallel(queries).items():
        for problem in host.earlier_command_problems:
            text = f"{roll.brokers[node_id]}: {problem.text}. No broker was touched"
            raise Refused(text, code=problem.code)


def leave_out_younger(roll: Roll, readings: Mapping[int, MetricsReading]) -> None:
    """Remove nodes from the plan whose JVMs started after --started-before."""
    if roll.settings.started_before is None:
        return
    moment = roll.began - roll.settings.started_before
    younger = [
        node
        for node in roll.plan
        if (started_at := readings[node.id].started_at) is not None and started_at >= moment
    ]
    if not younger:
        return
    text = (
        "not restarted, because their JVMs started after --started-before: broker "
        f"{', '.join(ranges(node.id for node in younger))}"
    )
    if roll.tasks.any:
        text += ". Their tasks and commands are skipped too. To run them, remove --started-before"
    roll.report.say(text)
    roll.choose([node for node in roll.plan if node not in younger])


def leave_out_unchanged(roll: Roll, changes: Mapping[int, FileChange | None]) -> None:
    """Remove nodes from the plan whose files did not change since their process started
    (--if-newer), and report the reason for each node."""
    reasons: dict[int, list[Problem]] = {}
    unchanged = []
    for node in roll.plan:
        change = changes[node.id]
        if change is None or change.problem:
            continue
        text = f"will be restarted: {change.path} changed after its process started"
        if not change.is_newer:
            text = "will not be restarted: nothing changed since its process started (--if-newer)"
            unchanged.append(node)
        reasons[node.id] = [Problem(text, code="")]
    for line, about, brief in list_problems(roll.brokers, reasons):
        roll.report.say(line.text, about, brief=brief)
    if unchanged and roll.tasks.any:
        roll.report.say(
            "no tasks or commands are run for nodes whose files did not change (--if-newer)"
        )
    if unchanged:
        roll.choose([node for node in roll.plan if node not in unchanged])


def check_leader_election(roll: Roll) -> None:
    """Say in the plan that the run will elect leaders, or switch that off with a warning if it
    cannot work."""
    if not roll.elects_leaders:
        return
    reason = plan.NO_CONNECTION
    try:
        if roll.registry.elect_preferred((), ELECTION_CHECK_TIMEOUT_S) is not None:
            text = "each restarted broker gets its preferred partitions back before the checks"
            if not roll.settings.elect_preferred_leaders:
                text += " (--no-elect-preferred-leaders prevents that)"
            roll.report.say(f"leader elections: {text}", brief=Brief("Leaders", text))
            return
    except RegistryUnavailable as error:
        reason = str(error)
    roll.elects_leaders = False
    text = f"--elect-preferred-leaders has no effect in this run: {reason}"
    if not roll.settings.elect_preferred_leaders:
        text = f"--watch-clients cannot elect preferred leaders in this run: {reason}"
    if roll.relies_on_watch:
        text += ". Rejected writes will therefore show at least one broker later"
    roll.report.warn(
        f"{text}. {WITHOUT_ELECTIONS}", code="leaders-not-elected", is_urgent=roll.relies_on_watch
    )


def report_notes(
    roll: Roll, findings: Mapping[int, Finding], ready: Mapping[int, Readiness]
) -> None:
    """Report the notes and warnings about the nodes. None of them prevents the run."""
    notes = {node_id: finding.notes for node_id, finding in findings.items()}
    for note, about, brief in list_problems(roll.brokers, notes):
        roll.report.say(f"NOTE: {note.text}", about, code=note.code, brief=brief)
    for text in describe_unchecked(ready.values()):
        roll.report.say(f"NOTE: {text}", code="configuration-unchecked")
    for text in describe_unchecked(ready.values(), failures=True):
        roll.report.warn(text, code="configuration-unchecked", is_urgent=True)
    warnings = {node_id: host.warnings for node_id, host in ready.items()}
    for warning, about, brief in list_problems(roll.brokers, warnings):
        roll.report.warn(
            warning.text, about, code=warning.code, is_urgent=warning.is_urgent, brief=brief
        )
    is_upgrade = any(isinstance(task, CommandOnHost) for task in roll.tasks.post_stop)
    shared = []
    if is_upgrade:
        shared = [broker for broker in roll.plan if roll.other_nodes_on_same_hosts([broker])]
    if shared:
        text = (
            f"NOTE: other nodes share a host with {names(shared)}. Upgrading one while it is down "
            "may also restart the others: check what the package's scripts and needrestart do"
        )
        roll.report.say(text, code="upgrade-of-shared-host")
    untried = [host for host in ready.values() if not host.is_start_known]
    if untried:
        text = (
            f"NOTE: could not verify the start command on {counted(len(untried), 'host')}, "
            "because only the plain start of one systemd unit or init script is checked. If the "
            "command fails, the first node stays DOWN"
        )
        if not roll.pace.canary:
            text += ". To try it on one node first, add --canary 1"
        roll.report.say(text, code="start-not-tried")


def _report_versions(roll: Roll, ready: Mapping[int, Readiness]) -> None:
    """Record and report the Kafka versions of the plan's nodes. Before an upgrade, also find out
    whether the previous one was finalised, which prevents a downgrade."""
    if roll.tasks.post_stop:
        with suppress(Exception):  # it is only for a warning
            used, known = roll.registry.metadata_versions()
            roll.is_finalised = 0 < used >= max(known.values())
    version_of = {node_id: host.process.version for node_id, host in ready.items() if host.process}
    roll.update_progress(
        records=tuple(
            replace(record, old_version=version_of.get(record.broker.id, ""))
            for record in roll.progress.records
        )
    )
    versions = sorted(set(version_of.values()))
    listed = []
    for version in filter(None, versions):
        ids = sorted(node_id for node_id in version_of if version_of[node_id] == version)
        listed.append(f"{version} ({', '.join(ranges(ids))})")
    if listed:
        text = versions[0] if len(versions) == 1 else " and ".join(listed)
        roll.report.say(
            f"the nodes in the plan run Kafka {text}", brief=Brief("Cluster", f"Kafka {text}")
        )


def _report_downtime(roll: Roll, quorum: Quorum | None) -> None:
    voters = [node for node in roll.plan if never_tolerates(node, quorum)]
    if not voters or not roll.availability.allows_downtime:
        return
    brokers = [node for node in roll.brokers.values() if node.is_broker]
    effect = (
        "the cluster has no controller. The brokers keep serving, but no leader can be elected, no "
        "ISR can change, and no topic can be created"
    )
    if len(brokers) == 1 and brokers[0] in voters:
        effect = "the whole cluster is unavailable: no client can produce or consume"
    text = f"--allow-downtime: while {' or '.join(map(str, voters))} is down, {effect}"
    roll.report.warn(text, code="downtime-allowed")


def _reboot_problems(roll: Roll, ready: Mapping[int, Readiness]) -> list[Problem]:
    """Return a problem for each host whose reboot would stop more than its node of the plan."""
    problems: list[Problem] = []
    if not roll.settings.reboot:
        return problems
    own_boot_id = ""
    with suppress(OSError):
        own_boot_id = BOOT_ID_FILE.read_text(encoding="ascii").strip()
    for node in roll.plan:
        if others := roll.other_nodes_on_same_hosts([node]):
            text = f"--reboot on the host of {node} would also stop {names(others)}"
            problems.append(Problem(text, code="several-brokers-on-one-host"))
        process = ready[node.id].process
        if process is None:
            continue
        if len(process.lookalikes) > 1 and not others:
            text = f"--reboot on the host of {node} would also stop other Kafka processes: pid "
            text += ", ".join(map(str, process.lookalikes))
            problems.append(Problem(text, code="several-brokers-on-one-host"))
        if own_boot_id and isinstance(process.machine, tuple) and process.machine[0] == own_boot_id:
            text = f"--reboot on the host of {node} would kill this run, which is on the same host"
            problems.append(Problem(text, code="reboot-ends-this-run"))
    return problems


def describe_success(readings: Collection[MetricsReading], planned: int, hosts_checked: int) -> str:
    """Return the line about a preflight without problems. It covers only checked hosts."""
    state = "all metrics are readable"
    if not any(reading.shows_metrics for reading in readings):
        state = "all nodes respond"
    if not planned:
        unseen = "" if hosts_checked else ", so no hosts or commands were checked"
        return f"preflight: {state}; the plan has no brokers{unseen}"
    every = "every host"
    if planned < len(readings):
        every += f" in the plan ({planned} of {len(readings)})"
    return f"preflight: SSH and sudo work on {every}, {state}"


def check_dry_run(roll: Roll, lock_holder: str) -> Outcome:
    """Make the health check of a dry run. Raises `LockHeld` or `Refused` if a run cannot start."""
    if lock_holder:
        raise lock_held_error(lock_holder)
    recorded_settings.end_repaired(roll)  # the marker was read again, and a dry run writes none
    roll.watch.treat_lagging_broker_as_stuck()  # a real run would wait, and then continue
    verdict = check(roll)
    if verdict.health is not Health.HEALTHY:
        text = f"dry run: {verdict.state}: {verdict.why}"
        outages = replication.find_suspicions(roll)
        advice = advise_on_failed_disks(roll)
        if not advice and not outages:
            advice = replication.advise_on_outside_isr(roll)
        accept = replication.how_to_accept(roll, verdict)
        text = as_sentences(text, advice, "Nothing was touched", accept)
        suspicions = outages or replication.find_denying_brokers(roll)
        recorded = recorded_settings.find_incidents(roll)
        raise Refused(text, code="cluster-not-healthy", incidents=recorded, suspicions=suspicions)
    state = verdict.state
    if (stuck_id := roll.watch.blocking_broker_id) is not None:
        state = f"the cluster is waiting only for broker {stuck_id}"
        if stuck_id in find_offline_replicas(roll.watch.last_state):
            state += (
                ", which has offline replicas (check it for a failed disk; it may "
                "also be shutting down)"
            )
    if held := lockouts.describe_dry_run(roll):
        line = f"dry run: {state}, but {held}; nothing was touched"
    elif roll.plan:
        line = (
            f"dry run: {state}, and {count_by_kind(roll.plan)} would be restarted; "
            "nothing was touched. To restart, run the same command without --dry-run"
        )
    else:
        line = f"dry run: {state}, and no broker would be restarted; nothing was touched"
    incidents = tuple(recorded_settings.report_lasting(roll))
    return Outcome(ExitStatus.DONE, line, code="dry-run-passed", incidents=incidents)
