"""The tool's specification: the invariants ("promises") that must hold in every run.

A schedule describes a simulated cluster, the settings of a run, and which faults occur when. After
the run, each promise compares what the tool did and reported with the true state of the cluster.
Every top-level function that is annotated ``-> None`` is a promise. The others are helpers.

These terms are used below, in addition to the glossary in docs/development/architecture.rst:

- A *stop* or a *start* is a stop or start command that the tool sent to a node's host.
- The *time limit* is --unhealthy-time-limit.
- A run is *terminated* if it is killed or receives a second signal.
- A node is *eventually up* if it is up once the simulation has continued for a while after the run.

The exit codes are 0 (done), 1 (a bug in the tool), 3 (refused), 4 (stopped early), 5 (a broker may
be down) and 128 + N (interrupted by signal N).
"""

import math
import re
import signal
from collections.abc import Callable, Iterator
from inspect import isfunction
from itertools import pairwise

from kafka_rolling_restart.model.cluster_state import CAUGHT_UP_S
from kafka_rolling_restart.model.progress import Record, State
from kafka_rolling_restart.roll.marker import read
from kafka_rolling_restart.signals import SILENCE_S
from tests.properties.allowed_failures import ALLOWED_FAILURES
from tests.simulation.background_load import GC_S, STALL_S, BackgroundPartition
from tests.simulation.clock import REQUEST_TIMEOUT_S
from tests.simulation.kraft import MetadataSnapshot
from tests.simulation.nodes import FETCH_S, Node
from tests.simulation.records import SentCommand
from tests.simulation.schedule import KRAFT, OTHER_NODE, Fault, FaultKind, Schedule
from tests.simulation.servers import Server, SimulatedJvm
from tests.simulation.world import MAX_HIDDEN_LAG_S, VOTERS, World

# Rounding and clock drift can hide this much staleness in a metrics proxy's response.
TOLERANCE_S = 3.0
# The maximum age of the quorum state that a stop relies on. A dead voter still appears caught up
# for 3 s, and the tool reads the quorum state right before the stop.
QUORUM_NEWS_S = 5.0
# The maximum time from the last ping of the brokers to a stop. The pings take at most 2 s. After
# them, the tool reads the quorum state twice and confirms the lock, whose coordinator may have
# moved.
HEARD_S = 4.0
# The maximum time from the last partition placement request to a stop. The request's timeout is
# 8 s.
PLACED_S = HEARD_S + 8.0
INSTANT_S = 0.001  # an event at the same time as a stop may be ordered just after the stop
GOODBYE_S = 5.0  # the time to check the remaining nodes and release the lock before the tool exits
GUARD_LOOKS_S = 100.0  # how long the guard monitors a new process
# An old process must exit this soon after the run for the guard to have the broker back within 5
# min of the end of the run.
GONE_WITHIN_S = 120.0
SEEN_GONE_S = 45.0  # the time to detect that a process has exited, if every request times out
# If the operator holds the run this shortly before a stop, the hold may apply only to the next
# stop.
HELD_TOO_LATE_S = 1.0
# A pause of the tool may age what a stop relies on by this much. After a longer one, the tool has
# to repeat its checks.
MAX_PAUSE_BEFORE_STOP_S = 15.0
OVER_S = 260.0  # the longest delay between two starts (240 s), plus the checks between them


class SimulatedRun:
    """One run of a schedule: the history of the simulated cluster, and the outcome of the run."""

    def __init__(self, schedule: Schedule) -> None:
        self.schedule = schedule
        self.world = World(schedule)
        self.result = self.world.run()

    @property
    def second_signal(self) -> float | None:
        """When the tool received a second signal, or None.

        A signal within 1 s of the previous one is treated as the same key press. SIGHUP is not
        counted, because it only means that the terminal was closed.
        """
        others = [at for at, number in self.world.signalled if number != signal.SIGHUP]
        return next((at for before, at in pairwise(others) if at - before >= SILENCE_S), None)

    @property
    def was_terminated(self) -> bool:
        """Whether the run was terminated, so that the tool could not finish its restarts."""
        return self.result.exit_code is None or self.second_signal is not None

    @property
    def max_staleness_s(self) -> float:
        """How stale (s) metrics or metadata can be without the tool being able to detect it."""
        caches = [
            nature.metrics_cache_s
            for nature in self.schedule.brokers
            if nature.metrics_cache_s is not None
        ]
        lies = any(fault.kind is FaultKind.PROXY_STALE for fault in self.schedule.faults)
        old = max(caches, default=0.0) + TOLERANCE_S if caches or lies else 0.0
        if any(fault.kind is FaultKind.HIDDEN_STALE_METADATA for fault in self.schedule.faults):
            old = max(old, MAX_HIDDEN_LAG_S)
        return old

    @property
    def delay(self) -> float:
        """The longest time (s) that the quorum leader takes to notice a lost follower."""
        return CAUGHT_UP_S if self.world.is_kraft else 0.0

    def is_ours(self, life: SimulatedJvm) -> bool:
        """Return whether a JVM was launched after the tool had sent a stop to its broker."""
        return any(
            sent.at <= life.started_at and life in sent.server.jvms for sent in self.world.stops
        )

    def jvms_since(self, sent: SentCommand) -> list[SimulatedJvm]:
        return [life for life in sent.server.jvms if life.started_at >= sent.at]

    def came_back(self, sent: SentCommand) -> bool:
        """Return whether the stop had no effect, or the broker registered with a new JVM.

        A JVM that one of the tool's commands killed is not counted.
        """
        life = sent.jvm
        stayed = life is not None and not life.is_stop_requested
        since = self.jvms_since(sent)
        return stayed or any(
            life.registered_at is not None and not life.killed_by_tool for life in since
        )

    def start_attempts(self, sent: SentCommand) -> list[SentCommand]:
        """Return the starts that reached a stopped broker's host after its old process exited."""
        return [
            start
            for start in self.world.starts
            if start.server is sent.server and start.at >= sent.at and not _is(start.jvm, sent.jvm)
        ]


def _is(one: SimulatedJvm | None, other: SimulatedJvm | None) -> bool:
    return one is not None and one is other


def whole_in_its_checks(story: SimulatedRun, checks: tuple[tuple[float, float], ...]) -> bool:
    """Return whether the cluster was healthy at some point in each check of the last streak.

    Each check is extended backwards by the staleness that the tool cannot detect.
    """
    last = checks[-story.schedule.check_count :]
    return len(last) == story.schedule.check_count and all(
        story.world.was_healthy(begin - story.max_staleness_s - story.delay, end)
        for begin, end in last
    )


# General promises


def batches(story: SimulatedRun) -> list[SentCommand]:
    """Return the first stop of each batch."""
    stops = story.world.stops
    return [
        one
        for number, one in enumerate(stops)
        if not number or stops[number - 1].batch != one.batch
    ]


def stops_only_what_was_whole(story: SimulatedRun) -> None:
    """Before a stop, the cluster was really healthy in each of the last --check-count checks."""
    for sent in story.world.stops:
        assert whole_in_its_checks(story, sent.checks), (
            f"broker {sent.server.id} was stopped at {sent.at}"
        )


def checks_after_each_restart(story: SimulatedRun) -> None:
    """At least --check-count health checks begin between the first stops of two batches."""
    for before, sent in zip(batches(story), batches(story)[1:], strict=False):
        assert sum(begin >= before.at for begin, _ in sent.checks) >= story.schedule.check_count


def counts_no_answer_twice(story: SimulatedRun) -> None:
    """Each batch is preceded by at least --check-count new, uncached responses from every node."""
    for sent in story.world.stops:
        assert sent.fresh_responses >= story.schedule.check_count


def stops_only_on_recent_news(story: SimulatedRun) -> None:
    """At each stop, the last health check and the last confirmation of the lock are recent."""
    # Allow one timeout each for the lock, the broker that is about to be stopped, and its host.
    # With KRaft, each check sends more requests to the cluster.
    questions = (6 if story.world.is_kraft else 3) * REQUEST_TIMEOUT_S + slowness(story.schedule)
    if story.schedule.isr_grace_s:  # the metrics may be read once more
        questions += longest_answer(story.schedule)
    for sent in story.world.stops:
        assert sent.at - sent.checks[-1][1] <= questions + pause_before_stop(story.schedule)
        assert sent.at - sent.lock_confirmed_at <= questions


def stops_nothing_where_its_lock_was_lost_and_somebody_restarted_a_broker(
    story: SimulatedRun,
) -> None:
    """No stop is sent if another user restarted a node while the run had lost its lock.

    This does not apply if metrics or metadata can be undetectably stale.
    """
    for sent in story.world.stops:
        begin, end = sent.lock_lost_between or (0.0, 0.0)
        # If only the hosts identify processes, the tool cannot see those of nodes outside the plan.
        seen = story.world.planned if story.world.hosts_identify_process else story.world.servers
        lives = [life for server in seen for life in server.jvms if begin < life.started_at < end]
        assert story.max_staleness_s or all(story.is_ours(life) for life in lives)


def stops_nothing_after_a_signal(story: SimulatedRun) -> None:
    """No batch begins after a signal."""
    assert not any(sent.signalled for sent in batches(story))


def obeys_a_second_signal_at_once(story: SimulatedRun) -> None:
    """After a second signal, the tool exits within the time that its final requests need."""
    if story.result.exit_code is None or story.second_signal is None:
        return
    # Writing the recovery marker and releasing the lock take several more requests, which matters
    # on a slow link.
    limit = REQUEST_TIMEOUT_S + 3 * max(nature.response_time_s for nature in story.schedule.brokers)
    # Without threads, the final check reads the nodes sequentially.
    if story.world.threads_exhausted_until > story.second_signal:
        limit = len(story.world.servers) * (REQUEST_TIMEOUT_S + longest_answer(story.schedule))
    assert story.result.at - story.second_signal <= limit + pauses(story.schedule)


def leaves_no_broker_down(story: SimulatedRun) -> None:
    """Every stopped broker comes back, or the tool keeps trying for the full time limit.

    Before giving up, the tool must have sent a start, or recently have had a reason not to send
    one. The exceptions are:

    - The run was terminated.
    - The stop command takes effect after the run. The exit code must then be 5, unless the command
      itself returned within the time limit.
    - The broker has a permanent startup error, which the tool reported.
    - The guard ran a start command that kills the broker.
    """
    for sent in story.world.stops:
        if (
            sent.server.id in story.result.eventually_up
            or story.came_back(sent)
            or story.was_terminated
        ):
            continue
        if acts_after_the_end(story, sent):
            assert story.result.exit_code == 5 or has_returned(story, sent), (
                f"broker {sent.server.id} goes down later"
            )
            continue
        if ended_for_a_cause(story, sent) or ended_by_start_of_guard(story, sent):
            continue
        over = story.result.at - sent.at >= story.schedule.unhealthy_time_limit_s
        recently = story.result.at - story.world.start_exempt_at[
            sent.server.id - 1
        ] <= OVER_S + pauses(story.schedule)
        assert over and (story.start_attempts(sent) or recently), (
            f"broker {sent.server.id} was left down"
        )


def leaves_no_neighbour_down_or_names_it(story: SimulatedRun) -> None:
    """Any other node that a stop command took down is eventually up, or is reported.

    To report the node, the tool exits with code 5 and lists it in the final message. Terminated
    runs and nodes whose new JVMs crash are exempt, as are the two cases below.
    """
    ending = story.world.ending
    # The tool cannot know that a start will kill its broker after the wait for that start is over.
    too_long = [start.server for start in story.world.starts if start not in what_may_act(story)]
    for server in story.world.also_stopped:
        is_up = (
            server.id in story.result.eventually_up
            or server.behaviour.crashes_after_s
            or server in too_long
        )
        # On Java 8 a controlled shutdown cannot be detected, so the node may exit after the run.
        is_up = is_up or not server.behaviour.names_threads
        is_named = f" {server.id} (n" in ending.message
        assert is_up or story.was_terminated or (story.result.exit_code == 5 and is_named), (
            f"broker {server.id}"
        )


def leaves_no_broker_down_though_it_was_killed(story: SimulatedRun) -> None:
    """If the run is terminated, even during a task, the guards start the nodes that it stopped.

    This requires an armed guard, an available registry, a broker that can start, and an old process
    that exits within `GONE_WITHIN_S` of the end of the run. It does not cover a new process that
    stays frozen, or that dies when the guard no longer monitors it.
    """
    if not story.was_terminated:
        return
    for sent in story.world.stops:
        server, old = sent.server, sent.jvm
        is_guarded = any(one.was_watching for one in story.world.guards_of(server))
        can_start = not server.behaviour.start_attempts and not server.behaviour.crashes_after_s
        went_late = (
            old is not None and (old.exited_at or math.inf) > story.result.at + GONE_WITHIN_S
        )
        # The broker may have come back and died. The guard monitors it for a limited time only.
        now = server.jvm
        lived_s = (now.exited_at or 0.0) - now.started_at
        # The run also disarms the guard once it has seen the broker come back.
        was_back = now.registered_at is not None and (now.exited_at or math.inf) < story.result.at
        is_new = now is not old and not now.killed_by_tool
        died_later = is_new and (lived_s > GUARD_LOOKS_S or was_back)
        is_frozen = now.frozen_until > story.result.at + GONE_WITHIN_S  # frozen for minutes
        if died_later or went_late or is_frozen or story.world.is_registry_down:
            continue
        if is_guarded and can_start:
            assert server.id in story.result.eventually_up, f"broker {server.id} was left down"
            for other in story.world.also_stopped:
                is_up = (
                    other.id in story.result.eventually_up
                    or other.behaviour.start_attempts
                    or other.behaviour.crashes_after_s
                )
                assert is_up, f"broker {other.id} was left down"


def ended_for_a_cause(story: SimulatedRun, sent: SentCommand) -> bool:
    """Return whether a permanent error crashed two or more new JVMs, and the tool reported it."""
    ended = [life for life in story.jvms_since(sent) if not life.alive]
    is_told = story.world.ending.code == "broker-cannot-start"
    return is_told and bool(sent.server.behaviour.logged_error) and len(ended) >= 2


def ended_by_start_of_guard(story: SimulatedRun, sent: SentCommand) -> bool:
    """Return whether the guard ran a start command that later kills the broker.

    The kill can come long after the broker is back. The tool waits only for its own commands to
    finish, not for the guard's.
    """
    acted = any(one.is_acting for one in story.world.guards_of(sent.server))
    return acted and any(deed.kills_after_s for deed in sent.server.behaviour.start_attempts)


def acts_after_the_end(story: SimulatedRun, sent: SentCommand) -> bool:
    """Return whether a stop command took effect, or could still kill a process, after the run."""
    deed = sent.server.behaviour.stop
    return (
        sent.at + max(deed.effect_after_s if deed.is_effective else 0.0, deed.may_kill_for_s)
        >= story.result.at
    )


def has_returned(story: SimulatedRun, sent: SentCommand) -> bool:
    return sent.server.behaviour.stop.duration_s < story.schedule.unhealthy_time_limit_s


def what_may_act(story: SimulatedRun) -> list[SentCommand]:
    """Return the commands whose delayed effects the tool must allow for.

    These are all stops and starts, except starts that act later than the tool waits for a start.
    """
    longest_start = max(120.0, story.schedule.unhealthy_time_limit_s)
    return [
        *story.world.stops,
        *(one for one in story.world.starts if one.may_kill_until - one.at <= longest_start),
    ]


def stops_nothing_while_an_earlier_command_may_act(story: SimulatedRun) -> None:
    """No stop is sent while an earlier command can still kill a process.

    The other stops of the same batch are exempt.
    """
    for sent in story.world.stops:
        for before in what_may_act(story):
            if before.at < sent.at and not is_of_batch(story, before, sent):
                assert before.may_kill_until <= sent.at


def is_of_batch(story: SimulatedRun, command: SentCommand, stop: SentCommand) -> bool:
    return command.batch == stop.batch and command in story.world.stops


def says_nothing_good_while_a_command_may_act(story: SimulatedRun) -> None:
    """The exit code is 5 if a command can still kill a process, unless the run was terminated."""
    for sent in what_may_act(story):
        if (
            sent.may_kill_until > story.result.at
            and met_a_process(sent)
            and not story.was_terminated
        ):
            assert story.result.exit_code == 5


def met_a_process(sent: SentCommand) -> bool:
    """Return whether a process was running when the command returned.

    A command never kills a process that was launched after it returned.
    """
    returned_at = sent.runs_until or sent.at + sent.server.behaviour.stop.duration_s
    lives = [one for one in sent.server.jvms if one.started_at <= returned_at]
    return any(one.exited_at is None or one.exited_at > returned_at for one in lives)


def sends_no_start_beside_one_that_runs(story: SimulatedRun) -> None:
    """A node gets no second start while its host can report that an earlier one is running."""
    for number, start in enumerate(story.world.starts):
        for before in story.world.starts[:number]:
            is_same = before.server is start.server
            assert not (is_same and before.is_visible_on_host) or before.runs_until <= start.at


def runs_each_task_or_names_its_broker_as_left(story: SimulatedRun) -> None:
    """Each planned node was restarted and all its tasks ran, or the resume command lists it.

    This applies to the exit codes 0, 4 and 128 + N.
    """
    world = story.world
    if story.result.exit_code not in (0, 4) and (story.result.exit_code or 0) < 128:
        return
    resume = [one for one in world.ending.commands if one.startswith("resume ")]
    left = {broker_id for line in resume for broker_id in line.removeprefix("resume ").split(",")}
    tasks = [*world.tasks.pre_stop, *world.tasks.post_stop, *world.tasks.post_start]
    for server in world.planned:
        done = all((task.when, server.id) in world.tasks_done for task in tasks)
        restarted = (
            any(sent.server is server for sent in world.stops) or server.jvm is not server.jvms[0]
        )
        assert str(server.id) in left or (done and restarted), f"broker {server.id} is not named"


def says_done_only_when_all_were_restarted_and_are_whole(story: SimulatedRun) -> None:
    """Exit code 0 means that every planned node has a new process and the cluster was healthy.

    The cluster was really healthy in each of the last --check-count checks, all of which began
    after the last stop.
    """
    if story.result.exit_code == 0:
        assert all(server.jvm is not server.jvms[0] for server in story.world.planned)
        assert whole_in_its_checks(story, tuple(story.world.checks))
        since = max((sent.at for sent in story.world.stops), default=0.0)
        assert sum(begin >= since for begin, _ in story.world.checks) >= story.schedule.check_count


def says_refused_only_when_nothing_was_stopped(story: SimulatedRun) -> None:
    """Exit code 3 means that no stop was sent."""
    if story.result.exit_code == 3:
        assert story.world.stops == []


def says_back_only_what_is_up(story: SimulatedRun) -> None:
    """The exit codes 4 and 128 + N mean that every node that the run stopped is up.

    `is_mistaken_for_up` lists the exceptions.
    """
    if story.result.exit_code == 4 or (story.result.exit_code or 0) > 128:
        down = [
            sent.server
            for sent in story.world.stops
            if sent.server.id not in story.result.up_at_exit
        ]
        assert [server.id for server in down if not is_mistaken_for_up(story, server)] == []


def is_mistaken_for_up(story: SimulatedRun, server: Server) -> bool:
    """Return whether a node is down in a way that the run's final check is known to miss.

    This includes a node whose JVM has just died and been relaunched by a supervisor.
    """
    since_blow = story.result.at - server.last_disrupted_at
    held_from, held_until = story.world.last_blocked_write
    if held_until == story.result.at and held_from <= server.last_disrupted_at:
        return True  # it failed after the final check, while a report write delayed the exit
    went_at = max(server.last_disrupted_at, *(one.stop_requested_at or 0.0 for one in server.jvms))
    if story.result.at - went_at <= longest_answer(story.schedule) + GOODBYE_S:
        return True  # it may have failed after it was last checked
    # With KRaft, a dead broker's port shows the failure at once. A dead controller is only detected
    # through the quorum state.
    if isinstance(server, Node):
        if server.id in story.result.stopping and not server.behaviour.names_threads:
            return True  # its controlled shutdown cannot be detected
        return not server.is_broker and since_blow <= CAUGHT_UP_S
    still_registered = server.id in story.result.registered and since_blow <= story.world.session_s
    if (
        server.jvm.frozen_until >= story.result.at - REQUEST_TIMEOUT_S
    ):  # the final check waited for it
        still_registered = since_blow <= story.world.session_s + REQUEST_TIMEOUT_S
    hidden_by_its_proxy = story.result.is_registry_down and story.max_staleness_s > 0
    return still_registered or hidden_by_its_proxy


def longest_answer(schedule: Schedule) -> float:
    """Return how long (s) it can take to check all nodes if every node responds."""
    return max(max(one.response_time_s, one.process_search_s) for one in schedule.brokers)


def names_the_broker_that_may_be_down(story: SimulatedRun) -> None:
    """With exit code 5, the final message has a problem code, lists nodes, and gives commands.

    There is at least one command, and none is repeated. Each is the start command of a listed node,
    or its status command in the cases below.
    """
    if story.result.exit_code == 5:
        ending = story.world.ending
        named = [
            one
            for one in story.world.servers
            if re.search(rf"(broker|controller) {one.id} \(n", ending.message)
        ]
        # A node that is still starting must not be started twice, so it gets the status command. It
        # may die unnoticed after the tool gives up on it, while the final check reads the registry
        # and then the metrics of the other nodes.
        since = story.result.at - 2 * REQUEST_TIMEOUT_S - TOLERANCE_S - pauses(story.schedule)
        # A slow node takes longer to check, which widens that window.
        runs = {
            one.id
            for one in named
            if was_alive_at(one, story.result.at)
            or one.last_disrupted_at
            >= since - 2 * one.behaviour.process_search_s - one.behaviour.response_time_s
        }
        # The tool attended to the other stopped nodes after it last checked this one.
        if story.world.also_stopped:
            runs |= {one.id for one in named}
        # If a start has just failed, an earlier message already gives the start command.
        above = [line for line in story.world.console.lines if "[start-failed]" in line]
        runs |= {
            one.id
            for one in named
            if any(f"start it: `{story.world.hosts[one.id - 1].start_by_hand}`" in a for a in above)
        }
        lines = {story.world.hosts[one.id - 1].start_by_hand for one in named}
        lines |= {story.world.hosts[one - 1].status_by_hand for one in runs}
        assert ending.code and ending.commands and lines.issuperset(ending.commands)
        assert len(set(ending.commands)) == len(ending.commands)


def was_alive_at(server: Server, moment: float) -> bool:
    """Return whether the node had a running process at ``moment``."""
    lives = [one for one in server.jvms if one.started_at <= moment]
    return any(one.exited_at is None or one.exited_at > moment for one in lives)


def has_no_defect(story: SimulatedRun) -> None:
    """The tool never exits with code 1, which indicates a bug."""
    assert story.result.exit_code != 1, story.result.internal_error


def ends_in_bounded_time(story: SimulatedRun) -> None:
    """Every run finishes within the bound that `longest` computes from its schedule."""
    assert story.result.at - story.world.began <= longest(story.schedule)


def longest(schedule: Schedule) -> float:
    """Return how long (s) a run may take: the health waits, tasks and restart of every node."""
    question = REQUEST_TIMEOUT_S  # the timeout for an unresponsive ZooKeeper, JVM or host
    jobs = (schedule.pre_stop, schedule.post_stop, schedule.post_start)
    tasks = sum(job.duration_s for job in jobs if job)
    cache = max((nature.metrics_cache_s or 0.0 for nature in schedule.brokers), default=0.0)
    check = schedule.check_interval_s + 2 * question + cache
    if schedule.registry == KRAFT:
        check += 5 * question
    wait = (
        (schedule.unhealthy_time_limit_s / schedule.check_interval_s + 2)
        * schedule.check_count
        * check
    )
    restart = 2 * schedule.unhealthy_time_limit_s + 60 + 10 * question
    nodes = len(schedule.brokers) + (VOTERS if schedule.registry == KRAFT else 0)
    # Allow several waits per node, because the tool waits for health again after a long pause.
    operator, waits = schedule.operator, 5
    wanted = (
        operator.reply_delay_s
        + sum(at for _, at in operator.pause_key_presses)
        + nodes * operator.pause_s
    )
    return nodes * (waits * wait + tasks + restart) + wait + question + pauses(schedule) + wanted


def pauses(schedule: Schedule) -> float:
    """Return the total time (s) for which faults suspend or block the tool."""
    return sum(
        fault.duration_s
        for fault in schedule.faults
        if fault.kind in (FaultKind.TOOL_SUSPENDED, FaultKind.REPORT_WRITE_BLOCKS)
    )


def pause_before_stop(schedule: Schedule) -> float:
    """Return how much older (s) a response may be at a stop because the tool was suspended."""
    return min(pauses(schedule), MAX_PAUSE_BEFORE_STOP_S)


def slowness(schedule: Schedule) -> float:
    """Return how much older (s) a response may be at a stop on a busy or distant cluster.

    This covers the round trips to the quorum, the lock and the host, one GC pause of the lock's
    coordinator, and one brief suspension of the tool.
    """
    weather = schedule.background_load
    stands_still = GC_S[1] * bool(weather.gc_pause_every_s) + STALL_S[1] * bool(
        weather.tool_stall_every_s
    )
    return 20 * weather.round_trip_s + stands_still


def starts_nothing_while_its_old_process_is_seen(story: SimulatedRun) -> None:
    """Within the time limit, no start is sent while the host shows the node's old process.

    This applies only to a process that the tool could have known about when it sent the stop.
    """
    undoing = [
        line
        for line in story.world.console.lines
        if "to bring back the node that was stopped by" in line
    ]
    for start in story.world.starts:
        # The stop took down another node before it also took effect on this one.
        if any(f"broker {start.server.id} (" in line for line in undoing):
            continue
        stops = [sent for sent in story.world.stops if sent.server is start.server]
        # Another node's stop took this node down, or this start undoes a stop of the wrong node.
        if not stops or start.server.behaviour.stop.stops_nodes == OTHER_NODE:
            continue
        stop = stops[-1]
        if (
            start.server.behaviour.is_process_visible
            and _is(start.jvm, stop.jvm)
            and is_known(story, stop)
        ):
            assert start.at - stop.at >= story.schedule.unhealthy_time_limit_s


def has_no_more_down_than_is_allowed(story: SimulatedRun) -> None:
    """At most --max-unavailable nodes are stopped by the run and not yet back at any time."""
    for number, sent in enumerate(story.world.stops, 1):
        away = [
            one for one in story.world.stops[:number] if not is_there_again(story, one, sent.at)
        ]
        assert len(away) <= story.schedule.max_unavailable


def is_there_again(story: SimulatedRun, stopped: SentCommand, moment: float) -> bool:
    """Return whether the stop had no effect, or a new process had registered by ``moment``."""
    stayed = stopped.jvm is not None and not stopped.jvm.is_stop_requested
    return stayed or any(_served_by(life, moment) for life in story.jvms_since(stopped))


def stops_nothing_after_a_failure(story: SimulatedRun) -> None:
    """No stop is sent after a task has failed, even within the same batch.

    Also, no batch begins unless all nodes of the earlier batches have come back.
    """
    for sent in story.world.stops:
        assert all(at > sent.at for at in story.world.task_failures)
    for first in batches(story):
        earlier = [one for one in story.world.stops if one.batch < first.batch]
        assert all(story.jvms_since(one) for one in earlier)
        assert all(is_there_again(story, one, first.at) for one in earlier)


def stops_no_broker_twice(story: SimulatedRun) -> None:
    """A run sends at most one stop to each node."""
    stopped = story.world.stopped_ids
    assert len(stopped) == len(set(stopped))


def stops_no_broker_that_somebody_else_restarted(story: SimulatedRun) -> None:
    """No node is stopped if the tool could have known that it was already restarted in this run."""
    for sent in story.world.stops:
        assert sent.jvm in (None, sent.server.jvms[0]) or not is_known(story, sent)


def is_known(story: SimulatedRun, sent: SentCommand) -> bool:
    """Return whether the tool could have known about the process that was running at a stop."""
    known = sent.checks[-1][0] - story.max_staleness_s if story.max_staleness_s else sent.read_at
    if story.world.hosts_identify_process:
        known = sent.process_searched_at
    return sent.jvm is not None and sent.jvm.started_at <= known


def stops_nothing_that_somebody_else_was_seen_to_be_stopping(story: SimulatedRun) -> None:
    """No node is stopped if its last check could have shown that it was already shutting down.

    The node's host or its metrics show the shutdown. This covers only the node that is about to be
    stopped, because the hosts of other nodes are not queried right before a stop.
    """
    for sent in story.world.stops:
        life, nature = sent.jvm, sent.server.behaviour
        if life is None or life.stop_requested_at is None or life.stop_requested_at >= sent.at:
            continue
        tells = (
            nature.names_threads
            if story.world.hosts_identify_process
            else not story.max_staleness_s
        )
        looked_at = sent.process_searched_at if story.world.hosts_identify_process else sent.read_at
        assert not tells or life.stop_requested_at >= looked_at, (
            f"broker {sent.server.id} was stopping"
        )


def has_written_which_broker_it_stops_before_it_does(story: SimulatedRun) -> None:
    """Before a stop, the report file lists the node as restarting and in the resume command.

    No node outside the batch is listed as restarting. The file is therefore correct even if the
    tool is killed right after the stop.
    """
    for sent in story.world.stops:
        assert sent.report_on_disk is not None
        restarting = [record.broker.id for record in sent.report_on_disk.having(State.RESTARTING)]
        batch = {one.id for one in story.world.batches[sent.batch - 1]}
        assert sent.server.id in restarting and set(restarting) <= batch
        assert str(sent.server.id) in sent.report_on_disk.resume.removeprefix("resume ").split(",")


def has_left_a_note_of_what_it_stops_before_it_does(story: SimulatedRun) -> None:
    """Before a stop, the recovery marker lists the node, and no node outside its batch.

    If this run is killed, the next run then knows which nodes may be down. This does not apply if
    the marker could not be written.
    """
    for sent in story.world.stops:
        if sent.marker is not None:
            batch = {one.id for one in story.world.batches[sent.batch - 1]}
            noted = {one.node.id for one in read(sent.marker)}
            assert sent.server.id in noted and noted <= batch


def leaves_no_note_of_a_broker_that_is_back(story: SimulatedRun) -> None:
    """When the tool exits, the recovery marker lists only nodes whose restart is unfinished.

    This does not apply if the tool was killed, or if the marker could not be written.
    """
    note = story.world.lock.marker
    if story.result.exit_code is not None and note is not None:
        noted = {one.node.id for one in read(note)}
        restarting = {one.id for one in story.world.roll.restarting}
        assert noted <= restarting


def shows_at_the_end_what_became_of_each_broker(story: SimulatedRun) -> None:
    """Unless the tool was killed, the final report has exactly one record for each stopped node.

    A node that is reported as restarted really got a new process, and its record has the downtime
    and both processes. A node that is reported as pending has a problem in its record, and the exit
    code is not 0.
    """
    shown = story.world.report_file.on_disk
    if story.result.exit_code is None or shown is None:
        return
    for sent in story.world.stops:
        (record,) = [record for record in shown.records if record.broker.id == sent.server.id]
        if record.state is State.RESTARTED:
            assert story.is_ours(sent.server.jvms[-1]) or len(sent.server.jvms) > 1
            assert record.down_s is not None and record.new is not None and record.old is not None
        elif record.state is State.PENDING:
            assert record.problem and story.result.exit_code != 0


def calls_no_stop_unclean_that_was_clean(story: SimulatedRun) -> None:
    """A shutdown that is reported as clean or unclean agrees with Kafka's clean shutdown marker."""
    for sent, record in _restarts(story):
        if record.was_clean is not None and sent.jvm is not None:
            # A new process may have started and exited unobserved, which makes the marker
            # unreliable.
            came_and_went = [one for one in story.jvms_since(sent) if not one.alive]
            assert record.was_clean is sent.jvm.wrote_clean_shutdown_file or came_and_went


def tells_of_a_stop_that_was_not_clean_where_that_can_be_seen(story: SimulatedRun) -> None:
    """A broker's unclean shutdown is recorded and warned about whenever it can be detected.

    Detection requires that no host has a fault and that the process is visible. Also, when the tool
    sees that the broker is gone, the stop command must have returned and no new process may have
    been launched.
    """
    hidden = any(is_of_host(one) for one in story.schedule.faults)
    for sent, record in _restarts(story):
        life, gone_at = sent.jvm, record.gone_at
        is_broker = not isinstance(sent.server, Node) or sent.server.is_broker
        if (
            hidden
            or gone_at is None
            or life is None
            or not sent.server.behaviour.is_process_visible
        ):
            continue
        if sent.at + sent.server.behaviour.stop.duration_s >= gone_at:
            continue  # the stop command occupies one connection, and the start needs the other
        is_started = any(one.started_at <= gone_at for one in story.jvms_since(sent))
        if is_broker and not is_started and not life.wrote_clean_shutdown_file:
            lines = story.world.console.errors
            assert record.was_clean is False
            codes = "[stop-was-not-clean]", "[killed-while-stopping]"
            assert any(code in line for line in lines for code in codes)


def _restarts(story: SimulatedRun) -> list[tuple[SentCommand, Record]]:
    records = {one.broker.id: one for one in story.world.roll.progress.records}
    return [(sent, records[sent.server.id]) for sent in story.world.stops]


# Promises about the operator's controls


def stops_nothing_after_the_maintenance_window(story: SimulatedRun) -> None:
    """No stop is sent once the maintenance window (--until) has closed."""
    if story.schedule.operator.window_s is not None:
        over_at = story.world.began + story.schedule.operator.window_s
        assert all(sent.at < over_at for sent in story.world.stops)


def asks_after_the_canaries_with_no_broker_in_hand(story: SimulatedRun) -> None:
    """With --canary N, at most N nodes are stopped until the operator confirms.

    No restart is in progress during the prompt. Without --canary, there is no such prompt.
    """
    operator = story.schedule.operator
    if not operator.canary:
        assert story.world.prompts == []
        return
    for stops, restarting in story.world.prompts:
        assert stops <= operator.canary and restarting == 0
    if not (story.world.prompts and operator.confirms):
        assert len(story.world.stops) <= operator.canary


def pauses_between_batches(story: SimulatedRun) -> None:
    """The configured pause elapses between the recovery of one batch and the next stop.

    The canary prompt replaces the pause.
    """
    pause = story.schedule.operator.pause_s
    ended = {
        one.broker.id: one.recovered_at
        for one in story.world.roll.progress.records
        if one.recovered_at is not None
    }
    for before, sent in zip(batches(story), batches(story)[1:], strict=False):
        is_asked = story.world.prompts and story.world.prompts[0][0] == story.world.stops.index(
            sent
        )
        if not is_asked:
            assert sent.at - ended[before.server.id] >= pause - 0.001  # float rounding


def stops_nothing_while_a_person_holds_it(story: SimulatedRun) -> None:
    """No batch begins while the operator holds the run, unless the hold has only just begun."""
    for sent in batches(story):
        earlier = [one for one in story.world.pause_key_history if one[0] <= sent.at]
        since, is_held = earlier[-1] if earlier else (0.0, False)
        assert not is_held or sent.at - since <= HELD_TOO_LATE_S + pause_before_stop(story.schedule)


# Promises about KRaft


def stops_no_voter_while_another_is_down_by_its_hand(story: SimulatedRun) -> None:
    """No voter is stopped until every voter that the run stopped earlier has come back."""
    for number, sent in enumerate(story.world.stops):
        for before in story.world.stops[:number]:
            if sent.is_voter and before.is_voter:
                since = [life for life in story.jvms_since(before) if life.started_at <= sent.at]
                stayed = before.jvm is not None and not before.jvm.is_stop_requested
                assert stayed or any(_served_by(life, sent.at) for life in since)


def _served_by(life: SimulatedJvm, moment: float) -> bool:
    return life.registered_at is not None and life.registered_at <= moment


def stops_no_voter_without_a_majority_of_the_others(story: SimulatedRun) -> None:
    """A voter is stopped only if, just before, the other caught-up voters formed a majority."""
    for sent in story.world.stops:
        if not sent.is_voter:
            continue
        max_age = QUORUM_NEWS_S + pause_before_stop(story.schedule) + slowness(story.schedule)
        since = sent.at - max_age
        # If the quorum cannot spare a voter (--allow-downtime), all other voters must be caught up.
        needed = min(story.world.controllers.majority, story.schedule.voters - 1)
        seen = story.world.controllers.were_caught_up(since, sent.at)
        assert any(len(ids - {sent.server.id}) >= needed for ids in seen)


def takes_no_replica_in_sync_from_a_partition_that_needs_it(story: SimulatedRun) -> None:
    """A broker is stopped only if every partition can spare its batch, as `spares` defines.

    The tool cannot know what happened after its last ping of the brokers and its last placement
    request. So both must be recent, and the condition must have held at some point between them and
    the stop, allowing for stale metadata. This does not apply to a single-broker cluster, or if the
    tool cannot read the placement.
    """
    if not story.world.exposes_placement or sum(s.is_broker for s in story.world.servers) == 1:
        return
    for sent in story.world.stops:
        if not sent.server.is_broker:
            continue
        batch = {one.server.id for one in story.world.stops if one.batch == sent.batch}
        since = sent.last_ping[0] - INSTANT_S
        slow = 3 * max(one.response_time_s for one in story.schedule.brokers) + slowness(
            story.schedule
        )
        assert sent.at - since <= HEARD_S + slow + pause_before_stop(story.schedule)
        assert sent.at - sent.placement_read_at <= PLACED_S + slow + pause_before_stop(
            story.schedule
        )
        since = min(since, sent.placement_read_at - FETCH_S)
        seen = story.world.metadata.between(since - longest_lie(story.schedule), sent.at)
        assert any(spares(view, batch, story.schedule) for view in seen), (
            f"broker {sent.server.id} was stopped at {sent.at}"
        )


def spares(view: MetadataSnapshot, batch: set[int], schedule: Schedule) -> bool:
    """Return whether each partition on the batch keeps enough serving ISR members without it.

    A partition needs its min ISR or all but one of its replicas, whichever is fewer. If no min ISR
    is specified, it needs all but one.
    """
    return all(
        len(view.serving.intersection(one.in_sync) - batch)
        >= min(schedule.min_in_sync or len(one.assigned), len(one.assigned) - 1)
        for one in view.partitions
        if batch & set(one.assigned)
    )


def longest_lie(schedule: Schedule) -> float:
    """Return how long (s) a broker can undetectably present stale metadata as current."""
    lies = [
        one.duration_s for one in schedule.faults if one.kind is FaultKind.HIDDEN_STALE_METADATA
    ]
    return min(max(lies, default=0.0), MAX_HIDDEN_LAG_S)


def starts_what_it_stopped_though_the_quorum_is_lost(story: SimulatedRun) -> None:
    """A stopped KRaft node is started once its process has exited, even without a quorum.

    The process must exit at least `SEEN_GONE_S` before the time limit. This does not apply if the
    run was terminated or a host has a fault.
    """
    if (
        not story.world.is_kraft
        or story.was_terminated
        or any(is_of_host(one) for one in faults(story))
    ):
        return
    for sent in story.world.stops:
        ended_at = sent.jvm.exited_at if sent.jvm is not None else sent.at
        if ended_at is None or story.jvms_since(sent):
            continue
        if ended_at - sent.at + SEEN_GONE_S <= story.schedule.unhealthy_time_limit_s:
            assert story.start_attempts(sent), f"broker {sent.server.id} was not started"


def faults(story: SimulatedRun) -> tuple[Fault, ...]:
    return story.schedule.faults


def is_of_host(fault: Fault) -> bool:
    """Return whether a fault hides a process from the tool, or blocks its commands to a host."""
    return fault.kind in (
        FaultKind.SSH_REFUSED,
        FaultKind.SSH_TIMES_OUT,
        FaultKind.SSH_CUT,
        FaultKind.DUPLICATE_PROCESS,
    )


# Promises about busy clusters


def _backgrounds(
    story: SimulatedRun, since: float, until: float
) -> Iterator[list[BackgroundPartition]]:
    """Yield each state of the background partitions that metadata could show in this period."""
    moment = since - FETCH_S - story.max_staleness_s - story.delay
    while moment < until + 0.1:
        yield story.world.background.at(moment)
        moment += 0.1


def _lagging(extras: list[BackgroundPartition], story: SimulatedRun) -> list[BackgroundPartition]:
    lagging = [extra for extra in extras if extra.out_of_sync and not extra.adding]
    return [extra for extra in lagging if extra.topic not in story.schedule.accepted_topics]


def counts_no_check_with_an_isr_blip_without_grace(story: SimulatedRun) -> None:
    """Without --isr-grace, no check counts towards a streak if an ISR was shrunk throughout it.

    This covers the background partitions, except those that are being reassigned or whose topic is
    in --accept-out-of-sync.
    """
    for sent in () if story.schedule.isr_grace_s else batches(story):
        for began, ended in sent.checks[-story.schedule.check_count :]:
            assert not all(_lagging(now, story) for now in _backgrounds(story, began, ended))


def stops_a_broker_only_while_its_partitions_are_fully_in_sync(story: SimulatedRun) -> None:
    """A batch is stopped only if its partitions had a full ISR, even with --isr-grace.

    This must have held at some point since the last check began, allowing for stale metadata.
    Background partitions are exempt during a reassignment or with --accept-out-of-sync. In the
    other partitions, only the batch's own replicas may be out of the ISR.
    """
    for first in batches(story):
        batch = {sent.server.id for sent in story.world.stops if sent.batch == first.batch}
        assert any(
            all(batch.isdisjoint(extra.assigned) for extra in _lagging(now, story))
            for now in _backgrounds(story, first.last_gate_check_at, first.at)
        )
        since = first.last_gate_check_at - story.max_staleness_s - story.delay - FETCH_S
        assert any(
            all(
                batch.isdisjoint(partition.replicas)
                or {*partition.replicas} <= {*partition.isr, *batch}
                for partition in view.under_replicated
            )
            for view in story.world.metadata.between(since, first.at)
        )


def finishes_unless_it_has_an_excuse(story: SimulatedRun) -> None:
    """The run exits with code 0 unless one of `ALLOWED_FAILURES` applies.

    This is the liveness property. A tool that never restarted anything would keep most of the other
    promises.
    """
    assert story.result.exit_code == 0 or any(
        applies(story) for applies in ALLOWED_FAILURES.values()
    )


# Every top-level function of this module that is annotated to return None.
INVARIANTS: list[Callable[[SimulatedRun], None]] = [
    one
    for one in list(vars().values())
    if isfunction(one)
    and one.__module__ == __name__
    and one.__annotations__.get("return", "") is None
]


def invariant_holds(promise: Callable[[SimulatedRun], None], story: SimulatedRun) -> bool:
    try:
        promise(story)
    except AssertionError:
        return False
    return True
