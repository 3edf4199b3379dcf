"""The tool's specification: the invariants that must hold in every run.

A schedule describes a simulated cluster, the settings of a run, and which faults occur when. After
the run, each invariant compares what the tool did and reported with the true state of the cluster.
Every top-level function that is annotated ``-> None`` is an invariant. The others are helpers.

These terms are used below, in addition to the glossary in docs/development/architecture.rst:

- A *stop* or a *start* is a stop or start command that the tool sent to a node's host.
- The *time limit* is --unhealthy-time-limit.
- A run is *terminated* if it is killed or receives a second signal.
- A node is *eventually up* if it is up once the simulation has continued for a while after the run.

The servers, JVMs and guards of ``run.world`` show that later state. What the tool did and reported
is judged by the state at its exit, in ``run.result``, so that a later event cannot excuse it.

The exit codes are 0 (done), 1 (a bug in the tool), 3 (refused), 4 (stopped early), 5 (a broker may
be down) and 128 + N (interrupted by signal N).
"""

import math
import re
import signal
from collections.abc import Callable, Iterable, Iterator
from inspect import isfunction
from itertools import groupby, pairwise
from statistics import median

from kafka_rolling_restart.model.cluster_state import CAUGHT_UP_S
from kafka_rolling_restart.model.progress import Record, State
from kafka_rolling_restart.roll.marker import read
from kafka_rolling_restart.signals import SILENCE_S
from tests.properties.allowed_failures import ALLOWED_FAILURES, restarted_node_crashed
from tests.simulation.background_load import GC_S, STALL_S, BackgroundPartition
from tests.simulation.clock import REQUEST_TIMEOUT_S
from tests.simulation.kraft import MetadataSnapshot
from tests.simulation.nodes import FETCH_S, Node
from tests.simulation.records import SentCommand
from tests.simulation.replacements import Replacement, replacements
from tests.simulation.schedule import KRAFT, OTHER_NODE, FaultKind, Schedule
from tests.simulation.servers import Server, SimulatedJvm
from tests.simulation.world import MAX_HIDDEN_LAG_S, VOTERS, World

# Rounding and clock drift can hide this much staleness in a metrics proxy's response.
HIDDEN_STALENESS_S = 3.0
# The maximum age of the quorum state that a stop relies on. A dead voter still appears caught up
# for 3 s, and the tool reads the quorum state right before the stop.
MAX_QUORUM_AGE_S = 5.0
# The maximum time from the last ping of the brokers to a stop. The pings take at most 2 s. After
# them, the tool reads the quorum state twice and confirms the lock, whose coordinator may have
# moved.
MAX_PING_AGE_S = 4.0
# The maximum time from the last partition placement request to a stop. The request's timeout is
# 8 s.
MAX_PLACEMENT_AGE_S = MAX_PING_AGE_S + 8.0
INSTANT_S = 0.001  # an event at the same time as a stop may be ordered just after the stop
# The time to check the remaining nodes and release the lock before the tool exits.
TOOL_SHUTDOWN_S = 5.0
GUARD_WATCH_S = 100.0  # how long the guard monitors a new process
# The guard should have a broker back within 5 minutes of the end of the run. That is required only
# if the old process exits at most this long after the run.
MAX_EXIT_DELAY_S = 120.0
EXIT_DETECTION_S = 45.0  # the time to detect that a process has exited, if every request times out
# If the operator pauses the run with the p key, the tool may still send a stop command for this
# long.
HOLD_LATENCY_S = 1.0
# The tool may be suspended for this long between its checks and a stop. After a longer suspension,
# it has to repeat the checks.
MAX_PAUSE_BEFORE_STOP_S = 15.0
# The longest delay between two starts (240 s), plus the checks between them.
MAX_START_GAP_S = 260.0


class SimulatedRun:
    """One run of a schedule: the history of the simulated cluster, and the outcome of the run."""

    def __init__(self, schedule: Schedule) -> None:
        self.schedule = schedule
        self.world = World(schedule)
        self.result = self.world.run()

    @property
    def second_signal_at(self) -> float | None:
        """When the tool received a second signal, or None.

        A signal within 1 s of the previous one is treated as the same key press. SIGHUP is not
        counted, because it only means that the terminal was closed.
        """
        times = [at for at, number in self.world.signalled if number != signal.SIGHUP]
        for previous_at, signalled_at in pairwise(times):
            if signalled_at - previous_at >= SILENCE_S:
                return signalled_at
        return None

    @property
    def was_terminated(self) -> bool:
        """Whether the run was terminated, so that the tool could not finish its restarts."""
        return self.result.exit_code is None or self.second_signal_at is not None

    @property
    def stopped_for_crash(self) -> bool:
        return self.result.exit_code in (4, 5) and self.world.ending.code == "broker-failed-again"

    @property
    def max_staleness_s(self) -> float:
        """How stale (s) metrics or metadata can be without the tool being able to detect it."""
        cache_times_s = [
            behaviour.metrics_cache_s
            for behaviour in self.schedule.brokers
            if behaviour.metrics_cache_s is not None
        ]
        fault_kinds = {fault.kind for fault in self.schedule.faults}
        staleness_s = 0.0
        if cache_times_s or FaultKind.PROXY_STALE in fault_kinds:
            staleness_s = max(cache_times_s, default=0.0) + HIDDEN_STALENESS_S
        if FaultKind.HIDDEN_STALE_METADATA in fault_kinds:
            staleness_s = max(staleness_s, MAX_HIDDEN_LAG_S)
        return staleness_s

    @property
    def quorum_detection_s(self) -> float:
        """The longest time (s) that the quorum leader takes to notice a lost follower."""
        return CAUGHT_UP_S if self.world.is_kraft else 0.0

    def was_launched_after_stop(self, jvm: SimulatedJvm) -> bool:
        """Return whether a JVM was launched after the tool had sent a stop to its broker."""
        return any(
            stop.at <= jvm.started_at and jvm in stop.server.jvms for stop in self.world.stops
        )

    def jvms_since(self, stop: SentCommand) -> list[SimulatedJvm]:
        """Return the JVMs that were launched since a stop, as they were when the tool exited."""
        return [jvm for jvm in self.result.nodes[stop.server].jvms if jvm.started_at >= stop.at]

    def came_back(self, stop: SentCommand) -> bool:
        """Return whether the broker registered with a new JVM.

        A JVM that one of the tool's commands killed is not counted. This includes the time after
        the run, when the guard may start the broker, or a command may kill it.
        """
        return any(
            jvm.registered_at is not None and not jvm.killed_by_tool
            for jvm in stop.server.jvms
            if jvm.started_at >= stop.at
        )

    def guard_took_over(self, server: Server) -> bool:
        """Return whether a guard acted before the tool's exit, which makes any armed guard act."""
        guards = self.world.guards_of(server)
        return any(guard.is_acting and guard.acting_since < self.result.at for guard in guards)

    def start_attempts(self, stop: SentCommand) -> list[SentCommand]:
        """Return the starts that reached a stopped broker's host after its old process exited."""
        return [
            start
            for start in self.world.starts
            if start.server is stop.server
            and start.at >= stop.at
            and not is_same_jvm(start.jvm, stop.jvm)
        ]


def is_same_jvm(first: SimulatedJvm | None, second: SimulatedJvm | None) -> bool:
    return first is not None and first is second


def had_no_effect(stop: SentCommand) -> bool:
    """Return whether the process that was running at a stop was never asked to shut down."""
    return stop.jvm is not None and not stop.jvm.is_stop_requested


def was_healthy_during_streak(run: SimulatedRun, checks: tuple[tuple[float, float], ...]) -> bool:
    """Return whether the cluster was really healthy in each of the last --check-count checks.

    One healthy moment per check is enough. That moment may be shortly before the check, because the
    tool can receive stale data without being able to detect it.
    """
    streak = checks[-run.schedule.check_count :]
    if len(streak) != run.schedule.check_count:
        return False
    return all(
        run.world.was_healthy(began_at - run.max_staleness_s - run.quorum_detection_s, ended_at)
        for began_at, ended_at in streak
    )


# General invariants


def first_stops_of_batches(run: SimulatedRun) -> list[SentCommand]:
    """Return the first stop of each batch."""
    return [next(stops) for _, stops in groupby(run.world.stops, key=lambda stop: stop.batch)]


def count_checks_since(checks: Iterable[tuple[float, float]], moment: float) -> int:
    return len([began_at for began_at, _ in checks if began_at >= moment])


def stops_only_when_healthy(run: SimulatedRun) -> None:
    """Before a stop, the cluster was really healthy in each of the last --check-count checks."""
    for stop in run.world.stops:
        assert was_healthy_during_streak(run, stop.checks), (
            f"broker {stop.server.id} was stopped at {stop.at}"
        )


def checks_health_between_batches(run: SimulatedRun) -> None:
    """At least --check-count health checks begin between the first stops of two batches."""
    for previous_stop, stop in pairwise(first_stops_of_batches(run)):
        assert count_checks_since(stop.checks, previous_stop.at) >= run.schedule.check_count


def counts_only_fresh_responses(run: SimulatedRun) -> None:
    """Each batch is preceded by at least --check-count new, uncached responses from every node."""
    for stop in run.world.stops:
        assert stop.fresh_responses >= run.schedule.check_count


def stops_only_after_recent_checks(run: SimulatedRun) -> None:
    """At each stop, the last health check and the last confirmation of the lock are recent."""
    # Three requests can time out between the last check and the stop: one each to the lock, the
    # broker and its host. With KRaft, the tool sends more requests, so allow six timeouts.
    request_count = 6 if run.world.is_kraft else 3
    max_age_s = request_count * REQUEST_TIMEOUT_S + load_allowance_s(run.schedule)
    # With --isr-grace, the tool may read the metrics once more before the stop.
    if run.schedule.isr_grace_s:
        max_age_s += slowest_response_s(run.schedule)
    for stop in run.world.stops:
        _, last_check_ended_at = stop.checks[-1]
        assert stop.at - last_check_ended_at <= max_age_s + suspension_allowance_s(run.schedule)
        assert stop.at - stop.lock_confirmed_at <= max_age_s


def stops_nothing_after_external_restart_while_lock_was_lost(
    run: SimulatedRun,
) -> None:
    """No stop is sent if another user restarted a node while the run had lost its lock.

    This does not apply if metrics or metadata can be undetectably stale.
    """
    for stop in run.world.stops:
        lost_at, regained_at = stop.lock_lost_between or (0.0, 0.0)
        # If the metrics do not identify processes, the tool detects a restart by querying the
        # node's host. It queries only the hosts of the nodes in the plan.
        visible_servers = (
            run.world.planned if run.world.hosts_identify_process else run.world.servers
        )
        new_jvms = [
            jvm
            for server in visible_servers
            for jvm in server.jvms
            if lost_at < jvm.started_at < regained_at
        ]
        assert run.max_staleness_s or all(run.was_launched_after_stop(jvm) for jvm in new_jvms)


def begins_no_batch_after_a_signal(run: SimulatedRun) -> None:
    """No batch begins after a signal."""
    assert not any(stop.signalled for stop in first_stops_of_batches(run))


def begins_no_batch_after_a_crash(run: SimulatedRun) -> None:
    """No batch begins after a node has come back, crashed, and been restarted by systemd.

    This covers the crashes up to the last health check before the stop, as far as metrics and the
    quorum can show them by then. `may_miss_crash` has the limits from safety.rst.
    """
    for stop in first_stops_of_batches(run):
        last_check_began_at, _ = stop.checks[-1]
        until = last_check_began_at - run.max_staleness_s - run.quorum_detection_s
        for replacement in replacements(run.world, until):
            if replacement.is_crash_under_systemd:
                assert may_miss_crash(run, replacement, stop), (
                    f"node {replacement.server.id} crashed at {replacement.old.exited_at}, "
                    f"but node {stop.server.id} was stopped at {stop.at}"
                )


def may_miss_crash(run: SimulatedRun, crash: Replacement, stop: SentCommand) -> bool:
    """Return whether the node's host could not show a crash to the tool before this stop."""
    # A deliberate restart clears systemd's count of restarts.
    was_count_cleared = any(
        crash.new.started_at < jvm.started_at < stop.at and not jvm.is_auto_restart
        for jvm in crash.server.jvms
    )
    loses_query = any(fault.kind is FaultKind.HOST_QUERY_LOST for fault in run.schedule.faults)
    has_warned = any(
        f" {crash.server.id} (n" in line for line in run.world.lines_with("process-check-failed")
    )
    was_unverified = has_warned and (has_host_fault(run.schedule) or loses_query)
    return crash.is_during_return or was_count_cleared or was_unverified


def exits_promptly_after_a_second_signal(run: SimulatedRun) -> None:
    """After a second signal, the tool exits within the time that its final requests need."""
    if run.result.exit_code is None or run.second_signal_at is None:
        return
    # Writing the recovery marker and releasing the lock take several more requests, which matters
    # on a slow link.
    response_time_s = max(behaviour.response_time_s for behaviour in run.schedule.brokers)
    limit_s = REQUEST_TIMEOUT_S + 3 * response_time_s
    # Without threads, the final check reads the nodes sequentially.
    if run.world.threads_exhausted_until > run.second_signal_at:
        limit_s = len(run.world.servers) * (REQUEST_TIMEOUT_S + slowest_response_s(run.schedule))
    assert run.result.at - run.second_signal_at <= limit_s + total_suspension_s(run.schedule)


def leaves_no_broker_down(run: SimulatedRun) -> None:
    """Every stopped broker comes back, or the tool keeps trying for the full time limit.

    Before giving up, the tool must have sent a start, or recently have had a reason not to send
    one. The exceptions are:

    - The run was terminated.
    - The stop command takes effect after the run. The exit code must then be 5, unless the command
      itself returned within the time limit.
    - The broker has a permanent startup error, which the tool reported.
    - The guard ran a start command that kills the broker.
    """
    for stop in run.world.stops:
        if run.was_terminated or had_no_effect(stop):
            continue
        # A tool that starts nothing gets no credit for a start by the guard after the run.
        was_started = run.jvms_since(stop) or run.start_attempts(stop)
        if was_started and (stop.server.id in run.result.eventually_up or run.came_back(stop)):
            continue
        if takes_effect_after_run(run, stop):
            assert run.result.exit_code == 5 or returned_within_time_limit(run, stop), (
                f"broker {stop.server.id} goes down later"
            )
            continue
        if has_reported_startup_error(run, stop) or was_killed_by_guard_start(run, stop):
            continue

        failure = f"broker {stop.server.id} was left down"
        assert run.result.at - stop.at >= run.schedule.unhealthy_time_limit_s, failure
        exempt_at = run.world.start_exempt_at[stop.server.id - 1]
        max_gap_s = MAX_START_GAP_S + total_suspension_s(run.schedule)
        had_reason_not_to_start = run.result.at - exempt_at <= max_gap_s
        assert run.start_attempts(stop) or had_reason_not_to_start, failure


def starts_or_reports_nodes_stopped_by_accident(run: SimulatedRun) -> None:
    """A node that another node's stop command took down comes back, or the tool reports it.

    To report the node, the tool exits with code 5 and lists the node in the final message. This
    does not apply if the run was terminated or the node's new JVMs crash. The comments below
    explain two more exceptions.
    """
    message = run.world.ending.message
    # The tool waits only a limited time for a start command. If the command kills its broker after
    # that time, the tool cannot know, so the broker is exempt.
    killed_after_wait = [
        start.server for start in run.world.starts if start not in commands_to_wait_for(run)
    ]
    for server in run.world.also_stopped:
        if run.was_terminated or server.behaviour.crashes_after_s or server in killed_after_wait:
            continue
        # On Java 8 a controlled shutdown cannot be detected, so the node may exit after the run.
        if not server.behaviour.is_shutdown_detectable:
            continue
        is_reported = run.result.exit_code == 5 and f" {server.id} (n" in message
        assert server.id in run.result.eventually_up or is_reported, f"broker {server.id}"


def guards_start_stopped_nodes_after_termination(run: SimulatedRun) -> None:
    """If the run is terminated, even during a task, the guards start the nodes that it stopped.

    This requires an armed guard, an available registry, a broker that can start, and an old process
    that exits within `MAX_EXIT_DELAY_S` of the end of the run. It does not cover a new process that
    stays frozen, or that dies when the guard no longer monitors it.
    """
    if not run.was_terminated or run.world.is_registry_down:
        return
    deadline = run.result.at + MAX_EXIT_DELAY_S
    for stop in run.world.stops:
        is_guarded = any(guard.was_watching for guard in run.world.guards_of(stop.server))
        if not is_guarded or not starts_reliably(stop.server):
            continue
        exited_late = stop.jvm is not None and (stop.jvm.exited_at or math.inf) > deadline
        stays_frozen = stop.server.jvm.frozen_until > deadline
        if exited_late or stays_frozen or died_after_guard_finished(run, stop):
            continue

        for server in (stop.server, *run.world.also_stopped):
            if starts_reliably(server):
                assert server.id in run.result.eventually_up, f"broker {server.id} was left down"


def leaves_no_guard_armed(run: SimulatedRun) -> None:
    """A run that ends by itself, with all nodes back and all hosts reachable, disarms every guard.

    An armed guard would undo an operator's next stop. One stays on purpose if a stop command has
    hit another node instead of its own, because that command may yet take effect. A run without
    its lock leaves a disconnected guard alone, because that may be another run's by now.
    """
    if run.was_terminated or run.result.exit_code not in (0, 3, 4) or has_ssh_fault(run.schedule):
        return
    if any(fault.kind is FaultKind.LOCK_STOLEN for fault in run.schedule.faults):
        return
    may_yet_stop = set()
    if run.world.roll.wrong_stop.option:
        may_yet_stop = {node.id for node in run.world.roll.pending} & set(run.world.stopped_ids)
    assert run.result.guarded <= may_yet_stop


def starts_reliably(server: Server) -> bool:
    return not server.behaviour.start_attempts and not server.behaviour.crashes_after_s


def died_after_guard_finished(run: SimulatedRun, stop: SentCommand) -> bool:
    """Return whether a stopped broker came back, and died when no guard monitored it any more.

    The guard monitors a new process for a limited time. The run also disarms the guard once it has
    seen the broker come back.
    """
    jvm = stop.server.jvm
    if jvm is stop.jvm or jvm.killed_by_tool or jvm.exited_at is None:
        return False
    outlived_guard = jvm.exited_at - jvm.started_at > GUARD_WATCH_S
    was_back_during_run = jvm.registered_at is not None and jvm.exited_at < run.result.at
    return outlived_guard or was_back_during_run


def has_reported_startup_error(run: SimulatedRun, stop: SentCommand) -> bool:
    """Return whether a permanent error crashed two or more new JVMs, and the tool reported it."""
    crashed_jvms = [jvm for jvm in run.jvms_since(stop) if not jvm.alive]
    is_reported = run.world.ending.code == "broker-cannot-start"
    return is_reported and bool(stop.server.behaviour.logged_error) and len(crashed_jvms) >= 2


def was_killed_by_guard_start(run: SimulatedRun, stop: SentCommand) -> bool:
    """Return whether the guard ran a start command that later kills the broker.

    The kill can come long after the broker is back. The tool waits only for its own commands to
    finish, not for the guard's.
    """
    return run.guard_took_over(stop.server) and any(
        command.kills_after_s for command in stop.server.behaviour.start_attempts
    )


def takes_effect_after_run(run: SimulatedRun, stop: SentCommand) -> bool:
    """Return whether a stop command took effect, or could still kill a process, after the run."""
    command = stop.server.behaviour.stop
    effect_after_s = command.effect_after_s if command.is_effective else 0.0
    return stop.at + max(effect_after_s, command.may_kill_for_s) >= run.result.at


def returned_within_time_limit(run: SimulatedRun, stop: SentCommand) -> bool:
    return stop.server.behaviour.stop.duration_s < run.schedule.unhealthy_time_limit_s


def commands_to_wait_for(run: SimulatedRun) -> list[SentCommand]:
    """Return the stop and start commands whose delayed effects the tool must allow for.

    The tool waits only a limited time for a start command. A start command that can kill a process
    after that time is left out.
    """
    start_timeout_s = max(120.0, run.schedule.unhealthy_time_limit_s)
    return [
        *run.world.stops,
        *(
            start
            for start in run.world.starts
            if start.may_kill_until - start.at <= start_timeout_s
        ),
    ]


def stops_nothing_while_a_kill_is_pending(run: SimulatedRun) -> None:
    """No stop is sent while an earlier command can still kill a process.

    The other stops of the same batch are exempt.
    """
    for stop in run.world.stops:
        for command in commands_to_wait_for(run):
            if command.at < stop.at and not is_stop_in_same_batch(run, command, stop):
                assert command.may_kill_until <= stop.at


def is_stop_in_same_batch(run: SimulatedRun, command: SentCommand, stop: SentCommand) -> bool:
    return command.batch == stop.batch and command in run.world.stops


def exits_with_code_5_while_a_kill_is_pending(run: SimulatedRun) -> None:
    """If the tool exits while one of its commands can still kill a node, the exit code is 5.

    Code 5 means that a broker may be down. This does not apply if the tool was killed or received a
    second signal.
    """
    for command in commands_to_wait_for(run):
        if (
            command.may_kill_until > run.result.at
            and had_running_process_on_return(command)
            and not run.was_terminated
        ):
            assert run.result.exit_code == 5


def had_running_process_on_return(command: SentCommand) -> bool:
    """Return whether a process was running when the command returned.

    A command never kills a process that was launched after it returned.
    """
    returned_at = command.runs_until or command.at + command.server.behaviour.stop.duration_s
    return was_alive_at(command.server, returned_at)


def sends_no_concurrent_starts(run: SimulatedRun) -> None:
    """The tool sends a node no second start command while an earlier one is still running.

    This applies only if the host can report that the earlier command is running.
    """
    for index, start in enumerate(run.world.starts):
        for earlier_start in run.world.starts[:index]:
            if earlier_start.server is start.server and earlier_start.is_visible_on_host:
                assert earlier_start.runs_until <= start.at


def lists_unfinished_nodes_in_resume_command(run: SimulatedRun) -> None:
    """Each planned node was restarted and all its tasks ran, or the resume command lists it.

    This applies to the exit codes 0, 4 and 128 + N.
    """
    world = run.world
    if run.result.exit_code not in (0, 4) and (run.result.exit_code or 0) < 128:
        return
    resume_commands = [
        command for command in world.ending.commands if command.startswith("resume ")
    ]
    resume_ids = {
        broker_id
        for line in resume_commands
        for broker_id in line.removeprefix("resume ").split(",")
    }
    tasks = [*world.tasks.pre_stop, *world.tasks.post_stop, *world.tasks.post_start]
    for server in world.planned:
        all_tasks_ran = all((task.when, server.id) in run.result.tasks_done for task in tasks)
        was_restarted = (
            any(stop.server is server for stop in world.stops)
            or run.result.nodes[server].has_new_jvm
        )
        assert str(server.id) in resume_ids or (all_tasks_ran and was_restarted), (
            f"broker {server.id} is missing from the resume command"
        )


def succeeds_only_if_all_restarted_and_healthy(run: SimulatedRun) -> None:
    """Exit code 0 means that every planned node has a new process and the cluster was healthy.

    The cluster was really healthy in each of the last --check-count checks, all of which began
    after the last stop.
    """
    if run.result.exit_code == 0:
        assert all(run.result.nodes[server].has_new_jvm for server in run.world.planned)
        assert was_healthy_during_streak(run, tuple(run.world.checks))
        last_stop_at = max((stop.at for stop in run.world.stops), default=0.0)
        assert count_checks_since(run.world.checks, last_stop_at) >= run.schedule.check_count


def refuses_only_if_nothing_was_stopped(run: SimulatedRun) -> None:
    """Exit code 3 means that no stop was sent."""
    if run.result.exit_code == 3:
        assert run.world.stops == []


def reports_only_running_nodes_as_back(run: SimulatedRun) -> None:
    """If a run stops early or is interrupted, every node that it stopped is up again.

    Such a run exits with code 4 or 128 + N. If a node may be down, the code must be 5 instead.
    `is_mistaken_for_up` lists the failures that the tool is allowed to miss.
    """
    if run.result.exit_code == 4 or (run.result.exit_code or 0) > 128:
        down_servers = [
            stop.server for stop in run.world.stops if stop.server.id not in run.result.up_at_exit
        ]
        assert [server.id for server in down_servers if not is_mistaken_for_up(run, server)] == []


def is_mistaken_for_up(run: SimulatedRun, server: Server) -> bool:
    """Return whether a node is down in a way that the run's final check is known to miss.

    This includes a node whose JVM has just died and been relaunched by a supervisor.
    """
    at_exit = run.result.nodes[server]
    since_disruption_s = run.result.at - at_exit.last_disrupted_at
    blocked_from, blocked_until = run.world.last_blocked_write
    if blocked_until == run.result.at and blocked_from <= at_exit.last_disrupted_at:
        # The node failed after the final check, while a blocked report write delayed the exit.
        return True
    failed_at = max(
        at_exit.last_disrupted_at, *(jvm.stop_requested_at or 0.0 for jvm in at_exit.jvms)
    )
    if run.result.at - failed_at <= slowest_response_s(run.schedule) + TOOL_SHUTDOWN_S:
        return True  # it may have failed after it was last checked
    if is_starting_after_late_crash(run, server):
        return True
    # With KRaft, the tool detects a dead broker at once, because its port is closed. A dead
    # controller can be missed, because the quorum still lists it as caught up for `CAUGHT_UP_S`.
    if isinstance(server, Node):
        if server.id in run.result.stopping and not server.behaviour.is_shutdown_detectable:
            return True  # its controlled shutdown cannot be detected
        return not server.is_broker and since_disruption_s <= CAUGHT_UP_S
    still_registered = (
        server.id in run.result.registered and since_disruption_s <= run.world.session_s
    )
    if at_exit.jvm.frozen_until >= run.result.at - REQUEST_TIMEOUT_S:
        # The final check waited for the frozen broker until the request timed out. The registration
        # that the check read can therefore be one timeout older.
        still_registered = since_disruption_s <= run.world.session_s + REQUEST_TIMEOUT_S
    hidden_by_its_proxy = run.result.is_registry_down and run.max_staleness_s > 0
    return still_registered or hidden_by_its_proxy


def is_starting_after_late_crash(run: SimulatedRun, server: Server) -> bool:
    """Return whether a supervisor or another user is starting a node whose crash came too late for
    the final check.

    The exit can be much later than that check, if metrics time out or the lock's coordinator is
    loading. ZooKeeper still lists a crashed broker until its session expires.
    """
    checked_at = run.world.final_check_at
    *earlier_jvms, jvm = run.result.nodes[server].jvms
    if checked_at is None or not (jvm.is_auto_restart or jvm.is_started_externally):
        return False
    crashed = earlier_jvms[-1]
    if not crashed.has_crashed:
        return False
    hidden_s = 0.0 if run.world.is_kraft else run.world.session_s
    return had_registered_by(crashed, checked_at) and crashed.exited_at >= checked_at - hidden_s


def slowest_response_s(schedule: Schedule) -> float:
    """Return how long (s) it can take to check all nodes if every node responds."""
    return max(
        max(behaviour.response_time_s, behaviour.process_search_s) for behaviour in schedule.brokers
    )


def exit_code_5_has_an_incident(run: SimulatedRun) -> None:
    """With exit code 5, somebody is paged, and the last message begins with the reason."""
    if run.result.exit_code != 5:
        return
    incidents = run.world.outcome.incidents
    assert incidents
    assert f": {incidents[0].summary}" in run.world.ending.message
    assert all(incident.steps for incident in incidents)


def finished_roll_pages_nobody(run: SimulatedRun) -> None:
    """A roll that exits with code 0 has had no incident at any time. No schedule has a fault that
    would be one, and then ends by itself."""
    if run.result.exit_code == 0:
        assert not run.world.outcome.incidents
        assert not run.world.report_file.incidents


def lists_down_nodes_with_recovery_commands(run: SimulatedRun) -> None:
    """With exit code 5, the final message has a problem code, lists nodes, and gives commands.

    There is at least one command, and none is repeated. Each command starts a listed node or shows
    its status. `may_get_status_command` decides when a status command is acceptable.
    """
    if run.result.exit_code != 5:
        return
    ending = run.world.ending
    allowed_commands = set()
    for server in run.world.servers:
        if re.search(rf"(?i)(broker|controller) {server.id} \(n", ending.message):
            host = run.world.hosts[server.id - 1]
            allowed_commands.add(host.start_by_hand)
            if may_get_status_command(run, server):
                allowed_commands.add(host.status_by_hand)

    assert ending.code
    assert ending.commands
    assert allowed_commands.issuperset(ending.commands)
    assert len(set(ending.commands)) == len(ending.commands)


def may_get_status_command(run: SimulatedRun, server: Server) -> bool:
    """Return whether the final message may advise checking a node instead of starting it."""
    # A node that is still starting must not be started twice.
    if was_alive_at(server, run.result.at):
        return True
    # The tool may miss a node's death during the final check, which reads the registry and then the
    # other nodes' metrics. The tool then treats the node as still running. This window is longer
    # for a node that is slow to check.
    final_check_s = 2 * REQUEST_TIMEOUT_S + HIDDEN_STALENESS_S + total_suspension_s(run.schedule)
    node_check_s = 2 * server.behaviour.process_search_s + server.behaviour.response_time_s
    if run.result.nodes[server].last_disrupted_at >= run.result.at - final_check_s - node_check_s:
        return True
    # This node may have died unnoticed while the tool was starting nodes stopped by accident.
    if run.world.also_stopped:
        return True
    # If a start has just failed, an earlier message already gives the start command.
    advice = f"start it: `{run.world.hosts[server.id - 1].start_by_hand}`"
    return any(advice in line for line in run.world.lines_with("start-failed"))


def was_alive_at(server: Server, moment: float) -> bool:
    """Return whether the node had a running process at ``moment``."""
    jvms = [jvm for jvm in server.jvms if jvm.started_at <= moment]
    return any(jvm.exited_at is None or jvm.exited_at > moment for jvm in jvms)


def has_no_internal_error(run: SimulatedRun) -> None:
    """The tool never exits with code 1, which indicates a bug."""
    assert run.result.exit_code != 1, run.result.internal_error


def finishes_in_bounded_time(run: SimulatedRun) -> None:
    """Every run finishes within the bound that `max_run_duration_s` computes from its schedule."""
    assert run.result.at - run.world.began <= max_run_duration_s(run.schedule)


def max_run_duration_s(schedule: Schedule) -> float:
    """Return how long (s) a run may take: the health waits, tasks and restart of every node."""
    timeout_s = REQUEST_TIMEOUT_S  # the timeout for an unresponsive ZooKeeper, JVM or host
    tasks = (schedule.pre_stop, schedule.post_stop, schedule.post_start)
    tasks_s = sum(task.duration_s for task in tasks if task)
    cache_s = max((behaviour.metrics_cache_s or 0.0 for behaviour in schedule.brokers), default=0.0)
    check_s = schedule.check_interval_s + 2 * timeout_s + cache_s
    if schedule.registry == KRAFT:
        check_s += 5 * timeout_s
    health_wait_s = (
        (schedule.unhealthy_time_limit_s / schedule.check_interval_s + 2)
        * schedule.check_count
        * check_s
    )
    restart_s = 2 * schedule.unhealthy_time_limit_s + 60 + 10 * timeout_s
    node_count = len(schedule.brokers) + (VOTERS if schedule.registry == KRAFT else 0)
    # Allow several waits per node, because the tool waits for health again after a long pause.
    per_node_s = 5 * health_wait_s + tasks_s + restart_s
    operator = schedule.operator
    holds_s = sum(delay_s for _, delay_s in operator.pause_key_presses)
    operator_s = operator.reply_delay_s + holds_s + node_count * operator.pause_s
    final_checks_s = health_wait_s + timeout_s
    return node_count * per_node_s + final_checks_s + total_suspension_s(schedule) + operator_s


def total_suspension_s(schedule: Schedule) -> float:
    """Return the total time (s) for which faults suspend or block the tool."""
    return sum(
        fault.duration_s
        for fault in schedule.faults
        if fault.kind in (FaultKind.TOOL_SUSPENDED, FaultKind.REPORT_WRITE_BLOCKS)
    )


def suspension_allowance_s(schedule: Schedule) -> float:
    """Return how much older (s) a response may be at a stop because the tool was suspended."""
    return min(total_suspension_s(schedule), MAX_PAUSE_BEFORE_STOP_S)


def load_allowance_s(schedule: Schedule) -> float:
    """Return how much older (s) a response may be at a stop on a busy or distant cluster.

    This covers the round trips to the quorum, the lock and the host, one GC pause of the lock's
    coordinator, and one brief suspension of the tool.
    """
    load = schedule.background_load
    gc_pause_s = max(GC_S) if load.gc_pause_every_s else 0.0
    tool_stall_s = max(STALL_S) if load.tool_stall_every_s else 0.0
    return 20 * load.round_trip_s + gc_pause_s + tool_stall_s


def sends_no_start_while_old_process_is_visible(run: SimulatedRun) -> None:
    """The tool sends no start command while the host still shows the node's old process.

    The tool may send one once --unhealthy-time-limit has passed since the stop. The rule covers
    only a process that the tool could have known about when it sent the stop.
    """
    undo_messages = [
        line
        for line in run.world.console.lines
        if "to bring back the node that was stopped by" in line
    ]
    for start in run.world.starts:
        # This start is exempt: it was sent to bring back another node that the stop took down.
        if any(f"broker {start.server.id} (" in line for line in undo_messages):
            continue
        stops = [stop for stop in run.world.stops if stop.server is start.server]
        # Skip a start that undoes an accidental stop. Either another node's stop command took this
        # node down, or this node's stop command took down the wrong node.
        if not stops or start.server.behaviour.stop.stops_nodes == OTHER_NODE:
            continue
        stop = stops[-1]
        if (
            start.server.behaviour.is_process_visible
            and is_same_jvm(start.jvm, stop.jvm)
            and could_know_process(run, stop)
        ):
            assert start.at - stop.at >= run.schedule.unhealthy_time_limit_s


def respects_max_unavailable(run: SimulatedRun) -> None:
    """The run never has more than --max-unavailable nodes stopped at the same time."""
    for count, latest_stop in enumerate(run.world.stops, start=1):
        stops_so_far = run.world.stops[:count]
        unavailable_ids = [
            stop.server.id for stop in stops_so_far if not was_back_by(run, stop, latest_stop.at)
        ]
        assert len(unavailable_ids) <= run.schedule.max_unavailable


def was_back_by(run: SimulatedRun, stop: SentCommand, moment: float) -> bool:
    """Return whether the stop had no effect, or a new process had registered by ``moment``."""
    return had_no_effect(stop) or any(
        had_registered_by(jvm, moment) for jvm in run.jvms_since(stop)
    )


def stops_nothing_after_a_failure(run: SimulatedRun) -> None:
    """No stop is sent after a task has failed, even within the same batch.

    Also, no batch begins unless all nodes of the earlier batches have come back.
    """
    for stop in run.world.stops:
        assert all(failed_at > stop.at for failed_at in run.world.task_failures)
    for first_stop in first_stops_of_batches(run):
        earlier_stops = [stop for stop in run.world.stops if stop.batch < first_stop.batch]
        assert all(run.jvms_since(stop) for stop in earlier_stops)
        assert all(was_back_by(run, stop, first_stop.at) for stop in earlier_stops)


def stops_no_broker_twice(run: SimulatedRun) -> None:
    """A run sends at most one stop to each node."""
    stopped_ids = run.world.stopped_ids
    assert len(stopped_ids) == len(set(stopped_ids))


def skips_externally_restarted_nodes(run: SimulatedRun) -> None:
    """The tool does not stop a node that was restarted externally during the run.

    This applies only if the tool could have seen the new process before it sent the stop.
    """
    for stop in run.world.stops:
        if could_know_process(run, stop):
            original_jvm = stop.server.jvms[0]
            assert stop.jvm == original_jvm


def could_know_process(run: SimulatedRun, stop: SentCommand) -> bool:
    """Return whether the tool could have known about the process that was running at a stop."""
    if run.world.hosts_identify_process:
        observed_at = stop.process_searched_at
    elif run.max_staleness_s:
        last_check_began_at, _ = stop.checks[-1]
        observed_at = last_check_began_at - run.max_staleness_s
    else:
        observed_at = stop.read_at
    return stop.jvm is not None and stop.jvm.started_at <= observed_at


def stops_no_node_that_is_already_shutting_down(run: SimulatedRun) -> None:
    """No node is stopped if its last check could have shown that it was already shutting down.

    The node's host or its metrics show the shutdown. This covers only the node that is about to be
    stopped, because the hosts of other nodes are not queried right before a stop.
    """
    for stop in run.world.stops:
        jvm = stop.jvm
        behaviour = stop.server.behaviour
        if jvm is None or jvm.stop_requested_at is None or jvm.stop_requested_at >= stop.at:
            continue
        if run.world.hosts_identify_process:
            is_detectable = behaviour.is_shutdown_detectable
            observed_at = stop.process_searched_at
        else:
            is_detectable = not run.max_staleness_s
            observed_at = stop.read_at
        if is_detectable:
            assert jvm.stop_requested_at >= observed_at, f"broker {stop.server.id} was stopping"


def writes_report_before_stop(run: SimulatedRun) -> None:
    """Before a stop, the report file lists the node as restarting and in the resume command.

    No node outside the batch is listed as restarting. The file is therefore correct even if the
    tool is killed right after the stop.
    """
    for stop in run.world.stops:
        assert stop.report_on_disk is not None
        restarting_ids = [
            record.broker.id for record in stop.report_on_disk.having(State.RESTARTING)
        ]
        batch_ids = {node.id for node in run.world.batches[stop.batch - 1]}
        assert stop.server.id in restarting_ids
        assert set(restarting_ids) <= batch_ids
        assert str(stop.server.id) in stop.report_on_disk.resume.removeprefix("resume ").split(",")


def writes_marker_before_stop(run: SimulatedRun) -> None:
    """Before a stop, the recovery marker lists the node, and no node outside its batch.

    If this run is killed, the next run then knows which nodes may be down. This does not apply if
    the marker could not be written.
    """
    for stop in run.world.stops:
        if stop.marker is not None:
            batch_ids = {node.id for node in run.world.batches[stop.batch - 1]}
            marker_ids = {entry.node.id for entry in read(stop.marker)}
            assert stop.server.id in marker_ids
            assert marker_ids <= batch_ids


def clears_marker_after_restart(run: SimulatedRun) -> None:
    """When the tool exits, the recovery marker lists only nodes whose restart is unfinished.

    This does not apply if the tool was killed, or if the marker could not be written.
    """
    marker = run.world.lock.marker
    if run.result.exit_code is not None and marker is not None:
        marker_ids = {entry.node.id for entry in read(marker)}
        restarting_ids = {node.id for node in run.world.roll.restarting}
        assert marker_ids <= restarting_ids


def reports_the_outcome_of_each_stop(run: SimulatedRun) -> None:
    """Unless the tool was killed, the final report has exactly one record for each stopped node.

    A node that is reported as restarted really got a new process, and its record has the downtime
    and both processes. A node that is reported as pending has a problem in its record, and the exit
    code is not 0.
    """
    report = run.world.report_file.on_disk
    if run.result.exit_code is None or report is None:
        return
    for stop in run.world.stops:
        (record,) = [record for record in report.records if record.broker.id == stop.server.id]
        if record.state is State.RESTARTED:
            assert run.result.nodes[stop.server].has_new_jvm
            assert record.down_s is not None
            assert record.new is not None
            assert record.old is not None
        elif record.state is State.PENDING:
            assert record.problem
            assert run.result.exit_code != 0


def classifies_shutdowns_correctly(run: SimulatedRun) -> None:
    """A shutdown that is reported as clean or unclean agrees with Kafka's clean shutdown marker."""
    for stop, record in stops_with_records(run):
        if record.was_clean is not None and stop.jvm is not None:
            # A new process may have started and exited without the tool noticing. Kafka's marker
            # may then no longer describe the old process, so a mismatch is allowed.
            exited_new_jvms = [jvm for jvm in run.jvms_since(stop) if not jvm.alive]
            assert record.was_clean is stop.jvm.wrote_clean_shutdown_file or exited_new_jvms


def reports_detectable_unclean_shutdowns(run: SimulatedRun) -> None:
    """A broker's unclean shutdown is recorded and warned about whenever it can be detected.

    Detection requires that no host has a fault and that the process is visible. Also, when the tool
    sees that the broker is gone, the stop command must have returned and no new process may have
    been launched.
    """
    if has_host_fault(run.schedule):
        return
    for stop, record in stops_with_records(run):
        jvm = stop.jvm
        gone_at = record.gone_at
        is_broker = not isinstance(stop.server, Node) or stop.server.is_broker
        if gone_at is None or jvm is None or not stop.server.behaviour.is_process_visible:
            continue
        if stop.at + stop.server.behaviour.stop.duration_s >= gone_at:
            # No SSH connection is free to check the shutdown: the stop command still occupies one,
            # and the start needs the other.
            continue
        is_started = any(new_jvm.started_at <= gone_at for new_jvm in run.jvms_since(stop))
        if is_broker and not is_started and not jvm.wrote_clean_shutdown_file:
            lines = run.world.console.errors
            assert record.was_clean is False
            codes = "[stop-was-not-clean]", "[killed-while-stopping]"
            assert any(code in line for line in lines for code in codes)


def stops_with_records(run: SimulatedRun) -> list[tuple[SentCommand, Record]]:
    records = {record.broker.id: record for record in run.world.roll.progress.records}
    return [(stop, records[stop.server.id]) for stop in run.world.stops]


# Invariants about the operator's controls


def stops_nothing_after_the_maintenance_window(run: SimulatedRun) -> None:
    """No stop is sent once the maintenance window (--until) has closed."""
    if run.schedule.operator.window_s is not None:
        window_closes_at = run.world.began + run.schedule.operator.window_s
        assert all(stop.at < window_closes_at for stop in run.world.stops)


def waits_for_confirmation_after_canaries(run: SimulatedRun) -> None:
    """With --canary N, at most N nodes are stopped until the operator confirms.

    No restart is in progress during the prompt. Without --canary, there is no such prompt.
    """
    operator = run.schedule.operator
    if not operator.canary:
        assert run.world.prompts == []
        return
    for stop_count, restarting_count in run.world.prompts:
        assert stop_count <= operator.canary
        assert restarting_count == 0
    if not (run.world.prompts and operator.confirms):
        assert len(run.world.stops) <= operator.canary


def pauses_between_batches(run: SimulatedRun) -> None:
    """The configured pause elapses between the recovery of one batch and the next stop.

    The canary prompt replaces the pause.
    """
    recovered_at = {
        record.broker.id: record.recovered_at for record in run.world.roll.progress.records
    }
    for previous_stop, stop in pairwise(first_stops_of_batches(run)):
        if run.world.prompts:
            stops_before_prompt, _ = run.world.prompts[0]
            if run.world.stops.index(stop) == stops_before_prompt:
                continue
        paused_s = stop.at - recovered_at[previous_stop.server.id]
        assert paused_s >= run.schedule.operator.pause_s - 0.001  # allow for float rounding


def begins_no_batch_while_operator_holds_the_run(run: SimulatedRun) -> None:
    """No batch begins while the operator has paused the run with the p key.

    A key press right before a stop may come too late to prevent that stop.
    """
    for stop in first_stops_of_batches(run):
        key_presses = [
            (at, is_held) for at, is_held in run.world.pause_key_history if at <= stop.at
        ]
        if not key_presses:
            continue
        pressed_at, is_held = key_presses[-1]
        if is_held:
            assert stop.at - pressed_at <= HOLD_LATENCY_S + suspension_allowance_s(run.schedule)


# Invariants about KRaft


def stops_one_voter_at_a_time(run: SimulatedRun) -> None:
    """No voter is stopped until every voter that the run stopped earlier has come back."""
    voter_stops = [stop for stop in run.world.stops if stop.is_voter]
    for index, stop in enumerate(voter_stops):
        for earlier_stop in voter_stops[:index]:
            assert was_back_by(run, earlier_stop, stop.at)


def had_registered_by(jvm: SimulatedJvm, moment: float) -> bool:
    return jvm.registered_at is not None and jvm.registered_at <= moment


def keeps_quorum_majority(run: SimulatedRun) -> None:
    """A voter is stopped only if, just before, the other caught-up voters formed a majority."""
    for stop in run.world.stops:
        if not stop.is_voter:
            continue
        max_age_s = (
            MAX_QUORUM_AGE_S + suspension_allowance_s(run.schedule) + load_allowance_s(run.schedule)
        )
        since = stop.at - max_age_s
        # A quorum of one or two voters loses its majority with any stop (--allow-downtime). In that
        # case, all other voters must be caught up instead.
        required_count = min(run.world.controllers.majority, run.schedule.voters - 1)
        caught_up_sets = run.world.controllers.were_caught_up(since, stop.at)
        assert any(
            len(voter_ids - {stop.server.id}) >= required_count for voter_ids in caught_up_sets
        )


def keeps_min_isr(run: SimulatedRun) -> None:
    """A batch is stopped only if every partition keeps enough in-sync replicas without it.

    Before a stop, the tool pings the brokers and reads the partition placement. Both requests must
    be recent. The tool cannot see later changes, so `can_spare_batch` only has to be true at some
    moment between those requests and the stop. That period begins earlier if metadata can be stale.

    This does not apply to a single-broker cluster, or if the tool cannot read the placement.
    """
    world = run.world
    schedule = run.schedule
    brokers = [server for server in world.servers if server.is_broker]
    if not world.exposes_placement or len(brokers) == 1:
        return
    response_time_s = max(behaviour.response_time_s for behaviour in schedule.brokers)
    allowance_s = (
        3 * response_time_s + load_allowance_s(schedule) + suspension_allowance_s(schedule)
    )
    for stop in world.stops:
        if not stop.server.is_broker:
            continue
        pinged_at = stop.last_ping[0] - INSTANT_S
        if schedule.replication_factor != 1:  # otherwise, there are no other replicas to ping
            assert stop.at - pinged_at <= MAX_PING_AGE_S + allowance_s
        max_age_s = MAX_PLACEMENT_AGE_S + allowance_s + slow_cluster_allowance_s(stop)
        assert stop.at - stop.placement_read_at <= max_age_s, "the placement is too old"

        since = min(pinged_at, stop.placement_read_at - FETCH_S) - max_hidden_lag_s(schedule)
        snapshots = world.metadata.between(since, stop.at)
        batch_ids = stopped_ids_of_batch(run, stop.batch)
        assert any(can_spare_batch(snapshot, batch_ids, schedule) for snapshot in snapshots), (
            f"broker {stop.server.id} was stopped at {stop.at}"
        )


def slow_cluster_allowance_s(stop: SentCommand) -> float:
    """Return how much older (s) the placement may be at a stop on a slow cluster.

    According to architecture.rst, its limit of 10 s grows up to fourfold for a cluster that takes
    more than 1.5 s to report its state.
    """
    usual_s = median(stop.state_durations_s or [0.0])
    slowness = min(max(usual_s / 1.5, 1.0), 4.0)
    return 10.0 * (slowness - 1.0)


def stopped_ids_of_batch(run: SimulatedRun, batch_number: int) -> set[int]:
    return {stop.server.id for stop in run.world.stops if stop.batch == batch_number}


def can_spare_batch(snapshot: MetadataSnapshot, batch_ids: set[int], schedule: Schedule) -> bool:
    """Return whether the batch's partitions keep enough in-sync replicas if the batch stops.

    Only replicas on brokers that are really serving are counted. A partition needs its min ISR or
    all but one of its replicas, whichever is fewer. If no min ISR is specified, it needs all but
    one.
    """
    for partition in snapshot.partitions:
        if batch_ids.isdisjoint(partition.assigned):
            continue
        replica_count = len(partition.assigned)
        required_count = min(schedule.min_in_sync or replica_count, replica_count - 1)
        remaining_isr = snapshot.serving.intersection(partition.in_sync) - batch_ids
        if len(remaining_isr) < required_count:
            return False
    return True


def max_hidden_lag_s(schedule: Schedule) -> float:
    """Return how long (s) a broker can undetectably present stale metadata as current."""
    durations_s = [
        fault.duration_s
        for fault in schedule.faults
        if fault.kind is FaultKind.HIDDEN_STALE_METADATA
    ]
    return min(max(durations_s, default=0.0), MAX_HIDDEN_LAG_S)


def starts_stopped_nodes_even_without_quorum(run: SimulatedRun) -> None:
    """A stopped KRaft node is started once its process has exited, even without a quorum.

    The process must exit at least `EXIT_DETECTION_S` before the time limit. This does not apply if
    the run was terminated or a host has a fault.
    """
    if not run.world.is_kraft or run.was_terminated or has_host_fault(run.schedule):
        return
    for stop in run.world.stops:
        exited_at = stop.jvm.exited_at if stop.jvm is not None else stop.at
        if exited_at is None or run.jvms_since(stop):
            continue
        if exited_at - stop.at + EXIT_DETECTION_S <= run.schedule.unhealthy_time_limit_s:
            assert run.start_attempts(stop), f"broker {stop.server.id} was not started"


def has_host_fault(schedule: Schedule) -> bool:
    """Return whether a fault hides a process from the tool, or blocks its commands to a host."""
    hides_process = any(fault.kind is FaultKind.DUPLICATE_PROCESS for fault in schedule.faults)
    return hides_process or has_ssh_fault(schedule)


def has_ssh_fault(schedule: Schedule) -> bool:
    ssh_faults = (FaultKind.SSH_REFUSED, FaultKind.SSH_TIMES_OUT, FaultKind.SSH_CUT)
    return any(fault.kind in ssh_faults for fault in schedule.faults)


# Invariants about busy clusters


def background_states(
    run: SimulatedRun, since: float, until: float
) -> Iterator[list[BackgroundPartition]]:
    """Yield each state of the background partitions that metadata could show in this period."""
    moment = since - FETCH_S - run.max_staleness_s - run.quorum_detection_s
    while moment < until + 0.1:
        yield run.world.background.at(moment)
        moment += 0.1


def lagging_partitions(
    partitions: list[BackgroundPartition], run: SimulatedRun
) -> list[BackgroundPartition]:
    lagging = [
        partition for partition in partitions if partition.out_of_sync and not partition.adding
    ]
    return [
        partition for partition in lagging if partition.topic not in run.schedule.accepted_topics
    ]


def counts_no_under_replicated_check_without_isr_grace(run: SimulatedRun) -> None:
    """Without --isr-grace, a check must not pass if partitions were under-replicated throughout.

    So each of the last --check-count checks before a batch must cover a moment when no background
    partition was under-replicated. A partition is ignored if it is being reassigned, or if its
    topic is in --accept-out-of-sync.
    """
    if run.schedule.isr_grace_s:
        return
    for stop in first_stops_of_batches(run):
        for began_at, ended_at in stop.checks[-run.schedule.check_count :]:
            states = background_states(run, began_at, ended_at)
            assert any(not lagging_partitions(state, run) for state in states)


def stops_a_batch_only_with_full_isr(run: SimulatedRun) -> None:
    """A batch is stopped only if its partitions had a full ISR, even with --isr-grace.

    This must have held at some point since the last check began, allowing for stale metadata.
    Background partitions are exempt during a reassignment or with --accept-out-of-sync. In the
    other partitions, only the batch's own replicas may be out of the ISR.
    """
    for stop in first_stops_of_batches(run):
        batch_ids = stopped_ids_of_batch(run, stop.batch)
        assert any(
            all(
                batch_ids.isdisjoint(partition.assigned)
                for partition in lagging_partitions(state, run)
            )
            for state in background_states(run, stop.last_gate_check_at, stop.at)
        )

        since = stop.last_gate_check_at - run.max_staleness_s - run.quorum_detection_s - FETCH_S
        snapshots = run.world.metadata.between(since, stop.at)
        assert any(are_other_replicas_in_sync(snapshot, batch_ids) for snapshot in snapshots)


def are_other_replicas_in_sync(snapshot: MetadataSnapshot, batch_ids: set[int]) -> bool:
    """Return whether the batch's partitions have all their replicas on other brokers in the ISR."""
    return all(
        set(partition.replicas) - batch_ids <= set(partition.isr)
        for partition in snapshot.under_replicated
        if batch_ids.intersection(partition.replicas)
    )


def fails_only_for_an_allowed_reason(run: SimulatedRun) -> None:
    """The run exits with code 0 unless one of `ALLOWED_FAILURES` applies.

    This is the liveness property. A tool that never restarted anything would satisfy most of the
    other invariants. A crash allows only `broker-failed-again`. With exit code 4, nothing but a
    crash allows that code.
    """
    if run.stopped_for_crash:
        if restarted_node_crashed(run):
            return
        assert run.result.exit_code == 5, "no restarted node has crashed"
    assert run.result.exit_code == 0 or any(applies(run) for applies in ALLOWED_FAILURES.values())


# Every top-level function of this module that is annotated to return None.
INVARIANTS: list[Callable[[SimulatedRun], None]] = [
    function
    for function in list(vars().values())
    if isfunction(function)
    and function.__module__ == __name__
    and function.__annotations__.get("return", "") is None
]


def invariant_holds(invariant: Callable[[SimulatedRun], None], run: SimulatedRun) -> bool:
    try:
        invariant(run)
    except AssertionError:
        return False
    return True
