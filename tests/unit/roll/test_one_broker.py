"""The restart of one broker that ends badly: what is left to its host and to the next run, and
what the report says."""

from dataclasses import replace
from itertools import groupby
from typing import Any

import pytest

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

SLOW = BrokerBehaviour(registers_after_s=2000.0)
STOPS_OTHER = CommandBehaviour(exits_after_s=3.0, stops_nodes=OTHER_NODE)
STARTED_EARLY = Fault(
    FaultKind.STARTED_EXTERNALLY, after_stop=1, delay_s=2.5
)  # its stop command returns after 3 s


def run(nature: BrokerBehaviour, *faults: Fault, **more: Any) -> World:
    """Return the world after a run over the first of two brokers."""
    world = World(Schedule((nature, HEALTHY_BROKER), faults=faults, plan_size=1, **more))
    world.run()
    return world


GUARDS = {
    "its process may still exit": (BrokerBehaviour(unregisters_after_s=400.0), True),
    "its third start command may still end it": (
        replace(
            SLOW,
            start_attempts=(FAILING_COMMAND, FAILING_COMMAND, CommandBehaviour(exits_after_s=None)),
        ),
        True,
    ),
    "its stop hit another node, and may yet hit it": (BrokerBehaviour(stop=STOPS_OTHER), True),
    "its new process has not joined the cluster": (SLOW, True),
    "not if the start would end it": (
        BrokerBehaviour(stop=STOPS_OTHER, start_is_restart=True),
        False,
    ),
    "nor if it is back": (
        BrokerBehaviour(stop=CommandBehaviour(exits_after_s=3.0, stops_nodes=ALL_NODES)),
        False,
    ),
    "nor if its stop does nothing": (BrokerBehaviour(stop=NO_EFFECT), False),
    "nor if its starts do nothing": (BrokerBehaviour(start_attempts=(NO_EFFECT,) * 9), False),
}


@pytest.mark.parametrize(("nature", "is_left"), GUARDS.values(), ids=GUARDS)
def test_guard_takes_over_only_if_a_start_may_help(nature: BrokerBehaviour, is_left: bool) -> None:
    world = run(nature, nodes_on_first_host=2)
    assert world.guards_of(world.servers[0])[-1].is_acting is is_left


TASKS = {
    "without tasks, the restart itself is left": (SLOW, (), {}, False),
    "a task that completed is not": (SLOW, (), {"post_stop": TaskBehaviour()}, True),
    "one that failed is": (SLOW, (), {"post_stop": TaskBehaviour(fails=True)}, False),
    "an early start spoils no pre-stop task": (
        SLOW,
        (STARTED_EARLY,),
        {"pre_stop": TaskBehaviour()},
        True,
    ),
    "nor does the start at boot spoil a reboot": (
        replace(SLOW, restarts_on_crash=True),
        (),
        {"post_stop": TaskBehaviour(duration_s=30.0, reboots=True)},
        True,
    ),
}


@pytest.mark.parametrize(("nature", "faults", "tasks", "is_complete"), TASKS.values(), ids=TASKS)
def test_record_of_a_broker_that_is_not_back_shows_whether_it_is_complete(
    nature: BrokerBehaviour,
    faults: tuple[Fault, ...],
    tasks: dict[str, TaskBehaviour],
    is_complete: bool,
) -> None:
    (record,) = run(nature, *faults, **tasks).roll.progress.records
    assert record.is_stopped and record.complete is is_complete


@pytest.mark.parametrize("has_task", [False, True])
def test_unconfirmed_stop_is_resumed_only_if_there_are_post_stop_tasks(
    has_task: bool,
) -> None:
    scene = SingleRestartWorld(BrokerBehaviour(exits_after_s=80.0))
    scene.post_stop += [Task(RAISE_ERROR)] * has_task
    said = scene.run_expecting(exit_code=4)
    assert ("the command below stops it again for its post-stop tasks" in said) is has_task
    assert scene.ending.commands == ("resume 1",) * has_task


@pytest.mark.parametrize("has_task", [False, True])
def test_early_external_start_fails_the_run_only_if_there_are_tasks(has_task: bool) -> None:
    asleep = Fault(FaultKind.TOOL_SUSPENDED, after_stop=1, delay_s=0.2, duration_s=9.0)
    scene = SingleRestartWorld(BrokerBehaviour(stop=CommandBehaviour()), asleep, STARTED_EARLY)
    scene.post_stop += [Task(RAISE_ERROR)] * has_task
    scene.run_expecting(4 if has_task else 0)
    assert "started-by-others" in scene.codes and "task-failed" not in scene.codes


def test_without_tasks_an_early_start_may_run_any_kafka_version() -> None:
    scene = SingleRestartWorld(
        BrokerBehaviour(stop=CommandBehaviour(exits_after_s=10.0), responds_after_s=20.0),
        STARTED_EARLY,
    )
    scene.server.version, scene.server.installed_version = "4.1.0", "4.4.0"
    scene.run_expecting(exit_code=0)


def test_no_task_runs_if_the_guard_might_start_the_broker_meanwhile() -> None:
    scene = SingleRestartWorld(HEALTHY_BROKER, Fault(FaultKind.SSH_CUT, after_stop=1, delay_s=1.0))
    scene.post_stop.append(Task(RAISE_ERROR))
    assert "may have started before its post-stop tasks" in scene.run_expecting(exit_code=4)
    assert scene.ending.code == "no-guard" and "task-failed" not in scene.codes


@pytest.mark.parametrize(
    ("nature", "trouble"),
    [
        (SLOW, "it did not come back after the start command"),
        (
            BrokerBehaviour(start_attempts=(FAILING_COMMAND,) * 9, logged_error="wrong"),
            "the start command failed",
        ),
        (BrokerBehaviour(crashes_after_s=(2.0,) * 9, logged_error="wrong"), "is DOWN: its unit"),
    ],
)
def test_report_gives_the_failure_reason_and_quotes_the_log_once(
    nature: BrokerBehaviour, trouble: str
) -> None:
    (record,) = run(nature).roll.progress.records
    assert record.problem.startswith(trouble)
    assert record.problem.count("Its log says: ConfigException") == bool(nature.logged_error)


def test_error_of_a_single_broker_is_reported_once() -> None:
    scene = SingleRestartWorld(BrokerBehaviour(stop=NO_EFFECT))
    scene.run_expecting(exit_code=4)
    assert scene.codes.count("stop-had-no-effect") == 1
    scene = SingleRestartWorld()
    scene.post_start.append(Task(RAISE_ERROR))
    scene.run_expecting(exit_code=4)
    assert scene.codes == ["task-failed"]


@pytest.mark.parametrize(
    ("faults", "steps"),
    [
        ((), [Step.STOPPING, Step.STARTING, Step.WAITING]),
        ((Fault(FaultKind.RESTARTED_EXTERNALLY),), []),
    ],
    ids=["no tasks", "restarted by others"],
)
def test_steps_without_work_are_not_shown(faults: tuple[Fault, ...], steps: list[Step]) -> None:
    scene, given = SingleRestartWorld(HEALTHY_BROKER, *faults), list[Any]()
    scene.report_file.put = given.append  # type: ignore[method-assign,assignment]
    scene.run_expecting(exit_code=0)
    shown = [step for step, _ in groupby(one.step for one in given if isinstance(one, Progress))]
    assert shown[shown.index(Step.WAITING) :] == [Step.WAITING, *steps, Step.ENDED]


@pytest.mark.parametrize(("interval", "counts"), [(10.0, 6), (0.5, 30)])
def test_partitions_are_counted_each_interval_of_at_least_2_s_during_a_restart(
    interval: float, counts: int
) -> None:
    scene, asked = (
        SingleRestartWorld(unplanned_brokers=1, check_interval_s=interval),
        list[object](),
    )

    def count_for_a_minute() -> None:
        scene.registry.state = lambda *about: asked.append(about)
        scene.clock.sleep(60.0)
        del scene.registry.state

    scene.run_with_post_stop_task(count_for_a_minute)
    assert len(asked) == counts
