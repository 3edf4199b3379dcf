"""The preflight's checks of topics and batches: what the planned restarts will do to topics, and
which nodes will be restarted together."""

from collections.abc import Mapping

from kafka_rolling_restart.model.broker import (
    MetricsReading,
    counted,
)
from kafka_rolling_restart.model.changes import RunningSettings
from kafka_rolling_restart.model.cluster_state import ClusterState, Placement, Quorum
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.output.items import Brief
from kafka_rolling_restart.roll.plan import (
    NO_CONNECTION,
    describe_batches,
    plan_batches,
    read_placement,
)
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.trouble.failed_disks import warn_of_failed_disks
from kafka_rolling_restart.roll.trouble.throttles import describe_leftover_throttles
from kafka_rolling_restart.roll.waiting import pauses
from kafka_rolling_restart.rules.availability import (
    IMPACT_UNKNOWN,
    topic_impact,
    why_impact_is_unknown,
)
from kafka_rolling_restart.rules.batches import PredictedBatches
from kafka_rolling_restart.rules.out_of_sync import unknown_names
from kafka_rolling_restart.rules.raised_min_isr import (
    find_harm_during_restarts,
    find_permanent_harm,
    find_raised_min_isr,
)


def report_effects(
    roll: Roll, readings: Mapping[int, MetricsReading], quorum: Quorum | None
) -> tuple[list[Problem], int]:
    """Report the effect of the restarts on topics, and the expected batches. Return the problems
    and the number of batches."""
    state = roll.watch.read_state()
    if problem := _partitions_problem(readings, state):
        return [problem], 0
    warn_of_failed_disks(roll, state)
    if not roll.plan:
        return [], 0
    placement = read_placement(roll.watch)
    if isinstance(placement, Placement):
        _warn_of_unknown_names(roll, placement)
    problems = report_topic_impact(roll, placement)
    if isinstance(placement, Placement):
        _report_throttles(roll, placement)
        reasons = roll.watch.blocked_by_down_brokers([node.id for node in roll.plan], placement)
        problems += [Problem(reason.text, code=reason.code) for reason in reasons]
    expected = plan_batches(
        placement,
        quorum,
        roll.availability,
        roll.plan,
        canary=roll.pace.canary,
        machines=roll.machines,
    )
    if isinstance(expected, Problem):
        return [*problems, expected], 0
    _report_batches(roll, expected)
    return problems, len(expected.batches)


def _warn_of_unknown_names(roll: Roll, placement: Placement) -> None:
    if unknown := unknown_names(roll.availability.accepted, placement):
        text = f"--accept-out-of-sync: no topic or partition is named {', '.join(unknown)}"
        roll.report.warn(f"{text}. Check the spelling", code="accepted-name-unknown")


def report_topic_impact(roll: Roll, placement: Placement | str) -> list[Problem]:
    """Report the effect of the restarts on topics, or why it is unknown. With
    --require-availability, return this as problems instead."""
    if not any(node.is_broker for node in roll.plan):
        return []
    problems = []
    if isinstance(placement, Placement):
        problems += topic_impact(placement, roll.plan)
        problems += _report_raised_min_isr(roll, placement)
    if unknown := why_impact_is_unknown(placement):
        problems.append(unknown)
    if roll.availability.margin and placement == NO_CONNECTION:
        text = f"--isr-margin has no effect in this run: {NO_CONNECTION}"
        roll.report.warn(text, code=IMPACT_UNKNOWN)
    moving = 0 if isinstance(placement, str) else placement.reassigned
    if moving and not roll.availability.waits_for_reassignments:
        text = (
            f"a reassignment is moving {counted(moving, 'partition')}; the run continues anyway. "
            "To wait for the reassignment to finish, add --during-reassignment wait"
        )
        roll.report.say(f"NOTE: {text}", code="reassignment-goes-on")
    if roll.availability.is_required:
        return problems
    for problem in problems:
        if problem.code == IMPACT_UNKNOWN:  # the last check before each stop uses what is known
            roll.report.say(f"NOTE: {problem.text}", code=IMPACT_UNKNOWN)
        else:
            roll.report.warn(problem.text, code=problem.code, is_urgent=problem.is_urgent)
    return []


def _report_raised_min_isr(roll: Roll, placement: Placement) -> list[Problem]:
    """Return the harm that a higher min.insync.replicas in the properties files will do. Harm that
    only a later roll can cause is reported at once, because it is no reason to refuse this one."""
    changes = [
        find_raised_min_isr(running, upcoming)
        for node_id, upcoming in roll.planned_settings.items()
        if isinstance(running := roll.running_settings[node_id], RunningSettings)
    ]
    broker_ids = [node.id for node in roll.plan if node.is_broker]
    problems = []
    for change in dict.fromkeys(filter(None, changes)):
        if harm := find_permanent_harm(change, placement, broker_ids):
            problems.append(harm)
        if harm := find_harm_during_restarts(change, placement, broker_ids):
            if len(broker_ids) > 1:
                problems.append(harm)
            else:
                roll.report.warn(harm.text, code=harm.code, is_urgent=True)
    return problems


def _report_throttles(roll: Roll, placement: Placement) -> None:
    """Report leftover throttles on the topics that the brokers of the plan must catch up on."""
    planned = {node.id for node in roll.plan}
    topics = [
        topic.name
        for topic in placement.topics
        if any(planned.intersection(replicas.assigned) for replicas in topic.partitions)
    ]
    if text := describe_leftover_throttles(roll.registry.throttles(sorted(topics))):
        roll.report.say(f"NOTE: {text}", code="replication-throttled")


def _report_batches(roll: Roll, expected: PredictedBatches) -> None:
    """Report the expected batches, and when the run will pause or end without a problem."""
    together = describe_batches(expected, roll.availability, roll.rule, roll.plan)
    lines, warnings = pauses.describe_pace(
        roll.pace, roll.rule, len(roll.plan), len(expected.batches), asks=roll.ask is not None
    )
    for text, brief in together:
        roll.report.say(text, brief=brief)
    for line in lines:
        roll.report.say(line, brief=Brief("Pace", line))
    pauses.report_idle_canary(roll)
    for warning in warnings:
        roll.report.warn(warning.text, code=warning.code)


def _partitions_problem(
    readings: Mapping[int, MetricsReading], state: ClusterState | None
) -> Problem | None:
    """Return a problem if nothing would show the state of the partitions.

    Without this check, a missing permission would keep the run waiting for a healthy cluster.
    """
    if state is not None and state.is_denied:
        return Problem(state.unknown, code="kafka-access-denied")
    metrics = [reading.metrics for reading in readings.values() if reading.metrics is not None]
    if state is not None or all(node_metrics.shows_partitions for node_metrics in metrics):
        return None
    text = (
        "cannot tell whether all partitions are in sync: there is no connection to the brokers, "
        "and the metrics do not report it. Pass --command-config, or another metrics source "
        "(--metrics)"
    )
    return Problem(text, code="partitions-unknown")
