"""The only reasons for which a run may exit with a non-zero code.

Keep this list short: each entry is a roll that an operator has to finish manually. The reasons are
judged by the true state of the simulated cluster, not by what the tool reports.
"""

from collections.abc import Callable
from itertools import groupby
from typing import TYPE_CHECKING

from tests.simulation.replacements import replacements
from tests.simulation.schedule import OWN_NODE, FaultKind

if TYPE_CHECKING:
    from tests.properties.invariants import SimulatedRun

SSH_FAULTS = (FaultKind.SSH_REFUSED, FaultKind.SSH_TIMES_OUT, FaultKind.SSH_CUT)
# These faults prevent the tool from observing the cluster.
OBSERVATION_FAULTS = (
    FaultKind.SSH_REFUSED,
    FaultKind.SSH_TIMES_OUT,
    FaultKind.DUPLICATE_PROCESS,
    FaultKind.METADATA_UNREADABLE,
    FaultKind.PROXY_STALE,
    FaultKind.PROXY_GARBAGE,
    FaultKind.PROXY_DOWN,
)


def was_asked_to_stop(run: "SimulatedRun") -> bool:
    world = run.world
    operator = run.schedule.operator
    is_window_over = (
        operator.window_s is not None and run.result.at >= world.began + operator.window_s
    )
    are_canaries_done = 0 < operator.canary <= len(world.stops)
    was_confirmed = operator.confirms and world.prompts
    was_declined = are_canaries_done and not was_confirmed
    return run.was_terminated or bool(world.signalled) or is_window_over or was_declined


def task_or_command_failed(run: "SimulatedRun") -> bool:
    """Return whether a task or a command failed in a way that the tool does not retry.

    The tool retries a failed start command. It does not retry a stop command that has no effect or
    that stops the wrong node.
    """
    behaviours = [stop.server.behaviour for stop in run.world.stops]
    stopped_wrong_node = (
        any(behaviour.stop.stops_nodes != OWN_NODE for behaviour in behaviours)
        and run.schedule.nodes_on_first_host > 1
    )
    failed_permanently = any(
        behaviour.logged_error or not behaviour.stop.is_effective for behaviour in behaviours
    )
    fault_kinds = {fault.kind for fault in run.schedule.faults}
    task = run.schedule.post_stop
    task_lost_ssh = bool(task and (task.on_host or task.reboots)) and not fault_kinds.isdisjoint(
        SSH_FAULTS
    )
    could_not_run = task_lost_ssh or FaultKind.THREADS_EXHAUSTED in fault_kinds
    task_failed = any(failed_at <= run.result.at for failed_at in run.world.task_failures)
    return task_failed or stopped_wrong_node or failed_permanently or could_not_run


def had_outside_interference(run: "SimulatedRun") -> bool:
    """Return whether another run or process interfered with this run.

    A run may always fail if another run took its lock. If a node died or was started externally,
    the run may fail only if it has tasks or had lost its lock.
    """
    fault_kinds = {fault.kind for fault in run.schedule.faults}
    world = run.world
    node_died = any(
        node.last_disrupted_at and (node.has_new_jvm or not node.jvm.alive)
        for node in run.result.nodes.values()
    )
    guard_acted = any(run.guard_took_over(server) for server in world.servers)
    started_externally = any(server.was_started_externally for server in world.servers)
    was_disturbed = node_died or guard_acted or started_externally
    has_tasks_or_lost_lock = world.tasks.any or world.lock.lost_between is not None
    return FaultKind.LOCK_STOLEN in fault_kinds or (was_disturbed and has_tasks_or_lost_lock)


def reached_time_limit(run: "SimulatedRun") -> bool:
    """Return whether real delays since the last batch's stop add up to --unhealthy-time-limit.

    A delay is any time in which the cluster was unhealthy or unobservable, or a command was
    running. The tool may count all the time between a failed check and the previous check as
    unhealthy, so two check cycles are added as a margin.
    """
    world = run.world
    schedule = run.schedule
    last_batch_stops = [stop for stop in world.stops if stop.batch == world.stops[-1].batch]
    since = last_batch_stops[0].at if last_batch_stops else world.began
    delay_s = world.unhealthy_s(since, run.result.at)
    delay_s += sum(
        fault.duration_s for fault in schedule.faults if fault.kind in OBSERVATION_FAULTS
    )
    # A node in a slow shutdown still looks healthy, so add the shutdown time separately.
    for stop in last_batch_stops:
        shutdown_ended_at = run.result.at
        if stop.jvm is not None and stop.jvm.exited_at is not None:
            shutdown_ended_at = min(stop.jvm.exited_at, run.result.at)
        delay_s += shutdown_ended_at - stop.at
    starts = [start for start in world.starts if start.at >= since]
    for command in (*last_batch_stops, *starts):
        stop_returns_at = command.at + command.server.behaviour.stop.duration_s
        finished_at = max(command.runs_until, command.may_kill_until, stop_returns_at)
        delay_s += min(finished_at, run.result.at) - command.at
    # A fenced broker has to catch up again afterwards, so add the longest catch-up time.
    if any(fault.kind is FaultKind.FENCED for fault in schedule.faults):
        delay_s += max(behaviour.catch_up_s for behaviour in schedule.brokers)
    # The world's health covers the coordinators of a broker's first new process only.
    delay_s += sum(
        replacement.server.behaviour.coordinator_load_s
        for replacement in replacements(world, until=run.result.at)
        if replacement.old.has_crashed and since <= replacement.new.started_at <= run.result.at
    )
    delay_s += max((behaviour.metrics_cache_s or 0.0) for behaviour in schedule.brokers)
    check_durations_s = [ended - began for began, ended in world.checks if began >= since]
    check_cycle_s = schedule.check_interval_s + max(check_durations_s, default=0.0)
    return delay_s + 2 * check_cycle_s >= schedule.unhealthy_time_limit_s


def had_no_time_for_a_stop(run: "SimulatedRun") -> bool:
    """Return whether a stop was held back for --unhealthy-time-limit, during which the cluster was
    never healthy for long enough to check it and send the stop.

    That takes a streak of health checks and the gate, which lasts about as long as two more checks.
    Only slow responses make it longer than the time between two ISR blips. On a cluster that
    was healthy all the time, nothing excuses it.
    """
    world = run.world
    schedule = run.schedule
    since = run.result.at - schedule.unhealthy_time_limit_s
    last_stop_at = world.stops[-1].at if world.stops else world.began
    if world.ending.code != "not-stopped-yet" or since < last_stop_at:
        return False
    check_s = max((ended - began for began, ended in world.checks if ended >= since), default=0.0)
    streak_s = (schedule.check_count - 1) * max(schedule.check_interval_s, check_s) + check_s
    seconds = [world.unhealthy_s(at, at + 1) for at in range(int(since), int(run.result.at))]
    healthy_s = [len(list(group)) for is_unhealthy, group in groupby(seconds) if not is_unhealthy]
    return any(seconds) and max(healthy_s, default=0) < streak_s + 2 * check_s


def restarted_node_crashed(run: "SimulatedRun") -> bool:
    """Return whether a node crashed after the run saw it come back, as safety.rst defines that.

    Without systemd, a crash looks like any other new process, so it takes two replacements.
    """
    replaced = [
        replacement
        for replacement in replacements(run.world, until=run.result.at)
        if replacement.new.started_at <= run.result.at
    ]
    unexplained = [replacement for replacement in replaced if not replacement.is_under_systemd]
    has_crash = any(replacement.is_crash_under_systemd for replacement in replaced)
    return has_crash or len(unexplained) >= 2


# `restarted_node_crashed` is not listed, because it allows only `broker-failed-again`.
ALLOWED_FAILURES: dict[str, Callable[["SimulatedRun"], bool]] = {
    reason.__name__: reason
    for reason in (
        was_asked_to_stop,
        task_or_command_failed,
        had_outside_interference,
        reached_time_limit,
        had_no_time_for_a_stop,
    )
}
