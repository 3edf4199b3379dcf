"""Failed restarts of one broker: what the guard and the next run take over, and the report."""

from dataclasses import replace
from itertools import groupby
from typing import Any

import pytest

from kafka_rolling_restart.errors import ExitStatus
from kafka_rolling_restart.model.progress import Progress, Step
from tests.simulation.schedule import (
    ALL_NODES,
    OTHER_NODE,
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
    Schedule,
    TaskBehaviour,
)
from tests.simulation.world import World
from tests.support.worlds.schedules import FAILING_COMMAND, HEALTHY_BROKER, NO_EFFECT
from tests.support.worlds.single_restart import RAISE_ERROR, SingleRestartWorld, Task

SLOW_BROKER = BrokerBehaviour(registers_after_s=2000.0)
STOPS_ANOTHER_NODE = CommandBehaviour(exits_after_s=3.0, stops_nodes=OTHER_NODE)
# Another process starts the broker before its stop command exits, which takes 3 s.
STARTED_EARLY = Fault(FaultKind.STARTED_EXTERNALLY, after_stop=1, delay_s=2.5)


def restart_first_broker(behaviour: BrokerBehaviour, *faults: Fault, **schedule: Any) -> World:
    """Restart the first of two brokers, and return the world."""
    world = World(
        Schedule(brokers=(behaviour, HEALTHY_BROKER), faults=faults, plan_size=1, **schedule)
    )
    world.run()
    return world


GUARD_CASES = {
    "its process may still exit": (BrokerBehaviour(unregisters_after_s=400.0), True),
    "its third start command may still end it": (
        replace(
            SLOW_BROKER,
            start_attempts=(FAILING_COMMAND, FAILING_COMMAND, CommandBehaviour(exits_after_s=None)),
        ),
        True,
    ),
    "its stop hit another node, and may yet hit it": (
        BrokerBehaviour(stop=STOPS_ANOTHER_NODE),
        True,
    ),
    "its new process has not joined the cluster": (SLOW_BROKER, True),
    "the start command would restart it": (
        BrokerBehaviour(stop=STOPS_ANOTHER_NODE, start_is_restart=True),
        False,
    ),
    "it is back": (
        BrokerBehaviour(stop=CommandBehaviour(exits_after_s=3.0, stops_nodes=ALL_NODES)),
        False,
    ),
    "its stop does nothing": (BrokerBehaviour(stop=NO_EFFECT), False),
    "its starts do nothing": (BrokerBehaviour(start_attempts=(NO_EFFECT,) * 9), False),
}


@pytest.mark.parametrize(("behaviour", "guard_takes_over"), GUARD_CASES.values(), ids=GUARD_CASES)
def test_guard_takes_over_only_if_a_start_may_help(
    behaviour: BrokerBehaviour, guard_takes_over: bool
) -> None:
    """The restart of broker 1 goes wrong in a different way in each case of GUARD_CASES.

    The guard is a process on the broker's host that can start the broker after the run has exited.
    """
    world = restart_first_broker(behaviour, nodes_on_first_host=2)
    guard = world.guards_of(world.servers[0])[-1]
    assert guard.is_acting is guard_takes_over


TASK_CASES = {
    "without tasks, the restart itself is incomplete": (SLOW_BROKER, (), {}, False),
    "the task succeeded": (SLOW_BROKER, (), {"post_stop": TaskBehaviour()}, True),
    "the task failed": (SLOW_BROKER, (), {"post_stop": TaskBehaviour(fails=True)}, False),
    "an early start does not invalidate a pre-stop task": (
        SLOW_BROKER,
        (STARTED_EARLY,),
        {"pre_stop": TaskBehaviour()},
        True,
    ),
    "the start at boot does not invalidate a reboot": (
        replace(SLOW_BROKER, restarts_on_crash=True),
        (),
        {"post_stop": TaskBehaviour(duration_s=30.0, reboots=True)},
        True,
    ),
}


@pytest.mark.parametrize(
    ("behaviour", "faults", "tasks", "is_complete"), TASK_CASES.values(), ids=TASK_CASES
)
def test_record_of_a_broker_that_is_not_back_shows_whether_it_is_complete(
    behaviour: BrokerBehaviour,
    faults: tuple[Fault, ...],
    tasks: dict[str, TaskBehaviour],
    is_complete: bool,
) -> None:
    """A record is complete if the broker needs no further restart when the run is resumed."""
    world = restart_first_broker(behaviour, *faults, **tasks)
    (record,) = world.roll.progress.records

    assert record.is_stopped
    assert record.complete is is_complete


@pytest.mark.parametrize("has_task", [False, True])
def test_unconfirmed_stop_is_resumed_only_if_there_are_post_stop_tasks(
    has_task: bool,
) -> None:
    """The old process takes 80 s to exit, so the run cannot confirm the stop within its 60 s.

    The run therefore skips any post-stop tasks. It prints a resume command only if a skipped task
    still has to run.
    """
    world = SingleRestartWorld(BrokerBehaviour(exits_after_s=80.0))
    if has_task:
        world.post_stop.append(Task(RAISE_ERROR))

    message = world.run_expecting(exit_code=ExitStatus.ENDED_EARLY)

    assert ("the command below stops it again for its post-stop tasks" in message) is has_task

    expected_commands = ("resume 1",) if has_task else ()
    assert world.ending.commands == expected_commands


@pytest.mark.parametrize("has_task", [False, True])
def test_early_external_start_fails_the_run_only_if_there_are_tasks(has_task: bool) -> None:
    """Another process starts the stopped broker while the tool is suspended.

    A post-stop task needs a stopped broker, so the run skips the task and aborts. If the task ran,
    it would cause "task-failed". A run without tasks accepts the start.
    """
    tool_suspended = Fault(FaultKind.TOOL_SUSPENDED, after_stop=1, delay_s=0.2, duration_s=9.0)
    world = SingleRestartWorld(
        BrokerBehaviour(stop=CommandBehaviour()), tool_suspended, STARTED_EARLY
    )
    if has_task:
        world.post_stop.append(Task(RAISE_ERROR))

    world.run_expecting(exit_code=ExitStatus.ENDED_EARLY if has_task else 0)

    assert "started-by-others" in world.codes
    assert "task-failed" not in world.codes


def test_without_tasks_an_early_start_may_run_any_kafka_version() -> None:
    """Another process starts the broker before the stop command exits.

    The broker runs an older Kafka than the installed one. The run succeeds, because it has no task
    that was meant to upgrade Kafka.
    """
    world = SingleRestartWorld(
        BrokerBehaviour(stop=CommandBehaviour(exits_after_s=10.0), responds_after_s=20.0),
        STARTED_EARLY,
    )
    world.server.version = "4.1.0"
    world.server.installed_version = "4.4.0"

    world.run_expecting(exit_code=0)


def test_no_task_runs_if_the_guard_might_start_the_broker_meanwhile() -> None:
    """The SSH cut disconnects the guard, and a disconnected guard starts the broker.

    A post-stop task needs a stopped broker, so the run skips the task. If the task ran, it would
    raise an error and cause "task-failed".
    """
    world = SingleRestartWorld(HEALTHY_BROKER, Fault(FaultKind.SSH_CUT, after_stop=1, delay_s=1.0))
    world.post_stop.append(Task(RAISE_ERROR))

    assert "may have started before its post-stop tasks" in world.run_expecting(
        exit_code=ExitStatus.ENDED_EARLY
    )
    assert world.ending.code == "no-guard"
    assert "task-failed" not in world.codes


@pytest.mark.parametrize(
    ("behaviour", "expected_problem"),
    [
        (SLOW_BROKER, "it did not come back after the start command"),
        (
            BrokerBehaviour(start_attempts=(FAILING_COMMAND,) * 9, logged_error="wrong"),
            "the start command failed",
        ),
        (BrokerBehaviour(crashes_after_s=(2.0,) * 9, logged_error="wrong"), "is DOWN: its unit"),
    ],
)
def test_report_gives_the_failure_reason_and_quotes_the_log_once(
    behaviour: BrokerBehaviour, expected_problem: str
) -> None:
    (record,) = restart_first_broker(behaviour).roll.progress.records

    assert record.problem.startswith(expected_problem)

    expected_quotes = 1 if behaviour.logged_error else 0
    assert record.problem.count("Its log says: ConfigException") == expected_quotes


def test_error_of_a_single_broker_is_reported_once() -> None:
    world = SingleRestartWorld(BrokerBehaviour(stop=NO_EFFECT))
    world.run_expecting(exit_code=ExitStatus.ENDED_EARLY)
    assert world.codes.count("stop-had-no-effect") == 1


def test_failed_post_start_task_is_reported_once() -> None:
    world = SingleRestartWorld()
    world.post_start.append(Task(RAISE_ERROR))

    world.run_expecting(exit_code=ExitStatus.ENDED_EARLY)

    assert world.codes == ["task-failed"]


@pytest.mark.parametrize(
    ("faults", "expected_steps"),
    [
        ((), [Step.STOPPING, Step.STARTING, Step.WAITING]),
        ((Fault(FaultKind.RESTARTED_EXTERNALLY),), []),
    ],
    ids=["no tasks", "restarted by others"],
)
def test_steps_without_work_are_not_shown(
    faults: tuple[Fault, ...], expected_steps: list[Step]
) -> None:
    world = SingleRestartWorld(HEALTHY_BROKER, *faults)
    updates = list[Any]()
    world.report_file.put = updates.append  # type: ignore[method-assign,assignment]

    world.run_expecting(exit_code=0)

    reported_steps = [update.step for update in updates if isinstance(update, Progress)]
    distinct_steps = [step for step, _ in groupby(reported_steps)]
    first_wait = distinct_steps.index(Step.WAITING)
    assert distinct_steps[first_wait:] == [Step.WAITING, *expected_steps, Step.ENDED]


@pytest.mark.parametrize(("check_interval_s", "expected_requests"), [(10.0, 6), (0.5, 30)])
def test_partitions_are_counted_each_interval_of_at_least_2_s_during_a_restart(
    check_interval_s: float, expected_requests: int
) -> None:
    """The test counts the requests during 60 s in which the broker is stopped.

    An interval of 10 s gives 6 requests. An interval of 0.5 s is raised to the minimum of 2 s,
    which gives 30 requests.
    """
    world = SingleRestartWorld(unplanned_brokers=1, check_interval_s=check_interval_s)
    requests = list[object]()

    def count_for_a_minute() -> None:
        world.registry.state = lambda *request: requests.append(request)
        world.clock.sleep(60.0)
        del world.registry.state  # Restore the real method.

    world.run_with_post_stop_task(count_for_a_minute)

    assert len(requests) == expected_requests
