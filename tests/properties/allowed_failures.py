"""The only reasons for which a run may exit with a non-zero code.

Keep this list short: each entry is a roll that an operator has to finish manually. The reasons are
judged by the true state of the simulated cluster, not by what the tool reports.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from tests.simulation.schedule import OWN_NODE, FaultKind

if TYPE_CHECKING:
    from tests.properties.invariants import SimulatedRun

CUTS_OFF = (FaultKind.SSH_REFUSED, FaultKind.SSH_TIMES_OUT, FaultKind.SSH_CUT)
BLIND = (
    FaultKind.SSH_REFUSED,
    FaultKind.SSH_TIMES_OUT,
    FaultKind.DUPLICATE_PROCESS,
    FaultKind.METADATA_UNREADABLE,
)
BLIND += (FaultKind.PROXY_STALE, FaultKind.PROXY_GARBAGE, FaultKind.PROXY_DOWN)


def was_told_to_end(story: "SimulatedRun") -> bool:
    world, operator = story.world, story.schedule.operator
    is_late = operator.window_s is not None and story.result.at >= world.began + operator.window_s
    was_declined = 0 < operator.canary <= len(world.stops) and not (
        operator.confirms and world.prompts
    )
    return story.was_terminated or bool(world.signalled) or is_late or was_declined


def a_task_or_a_command_failed(story: "SimulatedRun") -> bool:
    """Return whether a task or a command failed in a way that the tool does not retry.

    A failed start is retried. A stop that has no effect or hits the wrong node is not.
    """
    natures = [sent.server.behaviour for sent in story.world.stops]
    is_wrong = (
        any(nature.stop.stops_nodes != OWN_NODE for nature in natures)
        and story.schedule.nodes_on_first_host > 1
    )
    is_useless = any(nature.logged_error or not nature.stop.is_effective for nature in natures)
    kinds, job = {fault.kind for fault in story.schedule.faults}, story.schedule.post_stop
    is_cut_off = bool(job and (job.on_host or job.reboots)) and not kinds.isdisjoint(CUTS_OFF)
    could_not_run = is_cut_off or FaultKind.THREADS_EXHAUSTED in kinds
    return bool(story.world.task_failures) or is_wrong or is_useless or could_not_run


def somebody_else_was_at_work(story: "SimulatedRun") -> bool:
    """Return whether another run or process interfered with this run.

    Either another run took the lock, or a node died or was started externally during a run that has
    tasks or that lost its lock.
    """
    kinds = {fault.kind for fault in story.schedule.faults}
    world = story.world
    others = any(
        server.last_disrupted_at and (len(server.jvms) > 1 or not server.alive)
        for server in world.servers
    )
    guards = any(guard.is_acting for server in world.servers for guard in world.guards_of(server))
    others = others or any(server.was_started_externally for server in world.servers)
    is_at_stake = world.tasks.any or world.lock.lost_between is not None
    return FaultKind.LOCK_STOLEN in kinds or ((others or guards) and is_at_stake)


def the_time_limit_was_used_up(story: "SimulatedRun") -> bool:
    """Return whether delays since the last batch was stopped account for the time limit.

    A delay is any time in which the cluster was unhealthy or unobservable, or a command was
    running. A failed check may also use up all the time since the previous check.
    """
    world, schedule = story.world, story.schedule
    last = [sent for sent in world.stops if sent.batch == world.stops[-1].batch]
    since = last[0].at if last else world.began
    lost_s = world.unhealthy_s(since, story.result.at)
    lost_s += sum(fault.duration_s for fault in schedule.faults if fault.kind in BLIND)
    for sent in last:  # a node in a slow shutdown still looks healthy
        lost_s += (
            min((sent.jvm and sent.jvm.exited_at) or story.result.at, story.result.at) - sent.at
        )
    for sent in (*last, *(start for start in world.starts if start.at >= since)):
        lost_s += max(
            sent.runs_until, sent.may_kill_until, sent.at + sent.server.behaviour.stop.duration_s
        )
        lost_s -= sent.at
    # A fenced broker has to catch up again.
    if any(fault.kind is FaultKind.FENCED for fault in schedule.faults):
        lost_s += max(nature.catch_up_s for nature in schedule.brokers)
    lost_s += max((nature.metrics_cache_s or 0.0) for nature in schedule.brokers)
    checks = [ended - began for began, ended in world.checks if began >= since]
    return (
        lost_s + 2 * (schedule.check_interval_s + max(checks, default=0.0))
        >= schedule.unhealthy_time_limit_s
    )


ALLOWED_FAILURES: dict[str, Callable[["SimulatedRun"], bool]] = {
    excuse.__name__: excuse
    for excuse in (
        was_told_to_end,
        a_task_or_a_command_failed,
        somebody_else_was_at_work,
        the_time_limit_was_used_up,
    )
}
