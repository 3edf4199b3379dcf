"""What a run shows of its progress: the step, the last message, the partitions and the nodes."""

import re
from collections.abc import Callable

import pytest

from kafka_rolling_restart.model.cluster_state import ClusterState
from kafka_rolling_restart.model.progress import State, Step
from kafka_rolling_restart.restart.commands import COMMAND_WARNED
from kafka_rolling_restart.roll.roll import Roll, RollEvents
from kafka_rolling_restart.roll.wait import wait_for_health
from tests.simulation.schedule import KRAFT, BrokerBehaviour, Schedule
from tests.simulation.world import World
from tests.support.worlds.single_restart import UNDER_REPLICATED, SingleRestartWorld


@pytest.fixture
def scene() -> SingleRestartWorld:
    """Two brokers and three controllers, which were healthy a second ago."""
    scene = SingleRestartWorld(registry=KRAFT, unplanned_brokers=1)
    scene.roll = scene.make_roll()
    wait_for_health(scene.roll)
    scene.clock.sleep(1.0)
    return scene


def stop(roll: Roll, *ids: int) -> None:
    brokers = [roll.brokers[node_id] for node_id in ids]
    roll.enter(Step.STOPPING, *brokers)
    for broker in brokers:
        roll.mark_stopping(broker)


def answer(scene: SingleRestartWorld, meanwhile: Callable[[], object] = str) -> None:
    """Count the partitions a second later; one is under-replicated."""

    def state(*_about: object) -> ClusterState:
        del scene.registry.state
        meanwhile()
        return UNDER_REPLICATED

    scene.registry.state = state
    scene.clock.sleep(1.0)
    scene.roll.count_partitions()


@pytest.mark.parametrize(
    ("step", "count"), [(Step.WAITING, 0), (Step.ENDED, 0), (Step.STOPPING, None)]
)
def test_under_replicated_count_is_cleared_when_the_run_moves_on(
    scene: SingleRestartWorld, step: Step, count: int | None
) -> None:
    scene.roll.enter(step)
    assert scene.snapshot.under_replicated == count


def test_under_replicated_count_during_a_restart_survives_a_step_change(
    scene: SingleRestartWorld,
) -> None:
    stop(scene.roll, 1)
    answer(scene)
    scene.clock.sleep(1.0)
    scene.roll.enter(Step.STARTING)
    assert scene.snapshot.under_replicated == 1


@pytest.mark.parametrize("ids", [(), (1, 2)])
def test_partitions_are_not_counted_if_no_broker_or_every_broker_is_stopped(
    scene: SingleRestartWorld, ids: tuple[int, ...]
) -> None:
    stop(scene.roll, *ids)
    answer(scene, lambda: pytest.fail("the cluster was asked"))


@pytest.mark.parametrize(
    "meanwhile",
    [
        lambda roll: roll.update_record(roll.plan[0], state=State.RESTARTED),
        lambda roll: roll.enter(Step.ENDED),
        wait_for_health,
    ],
    ids=["the broker is back", "the run has ended", "a check has counted"],
)
def test_late_under_replicated_count_is_dropped(
    scene: SingleRestartWorld, meanwhile: Callable[[Roll], object]
) -> None:
    stop(scene.roll, 1)
    answer(scene, lambda: meanwhile(scene.roll))
    assert not scene.snapshot.under_replicated


def test_nodes_that_leave_and_come_back_are_shown_only_during_a_restart(
    scene: SingleRestartWorld,
) -> None:
    scene.roll.mark_missing([3], back=[])  # a late answer: the health checks know better
    stop(scene.roll, 1)
    scene.roll.mark_missing([2, 4], back=[])
    scene.roll.mark_missing([], back=[4])
    assert scene.snapshot.missing == {2}


def test_batch_shows_its_earliest_step_and_when_it_began(scene: SingleRestartWorld) -> None:
    roll, began = scene.roll, scene.clock.now()
    stop(roll, 1, 2)
    scene.clock.sleep(5.0)
    roll.enter_for(Step.STARTING, roll.brokers[1])
    assert (roll.progress.step, roll.progress.step_began) == (Step.STOPPING, began)
    roll.enter_for(Step.POST_STOP, roll.brokers[2])
    assert (roll.progress.step, roll.progress.step_began) == (Step.POST_STOP, began + 5.0)


@pytest.mark.parametrize(("ids", "detail"), [((1,), "stops"), ((1, 2), "broker 1 (n1): stops")])
def test_the_last_message_names_its_broker_only_in_a_batch_and_a_warning_clears_it(
    scene: SingleRestartWorld, ids: tuple[int, ...], detail: str
) -> None:
    stop(scene.roll, *ids)
    events = RollEvents(scene.roll, scene.roll.brokers[1])
    events.say("stops")
    assert scene.roll.progress.detail == detail
    events.warn("hangs")
    assert scene.roll.progress.detail == ""


@pytest.mark.parametrize(
    ("ids", "code", "trouble"),
    [((1,), "stop-failed", "it hangs"), ((1,), COMMAND_WARNED, ""), ((), "stop-failed", "")],
)
def test_warning_is_recorded_for_a_stopped_broker_unless_it_is_command_output(
    scene: SingleRestartWorld, ids: tuple[int, ...], code: str, trouble: str
) -> None:
    roll = scene.roll
    stop(roll, *ids)
    RollEvents(roll, roll.brokers[1]).warn("it hangs", code=code)
    assert roll.record(roll.brokers[1]).problem == trouble


def test_numbers_stay_in_order_if_the_quorum_leader_moves() -> None:
    world = World(Schedule((BrokerBehaviour(),) * 3, registry=KRAFT, combined=True))
    world.clock.call_later(15.0, lambda: setattr(world.controllers, "leader", world.nodes[2]))
    assert world.run().exit_code == 0
    said = world.output
    assert re.findall(r"(\d)/3 broker (\d) .*: stopping it", said) == [
        ("1", "2"),
        ("2", "1"),
        ("3", "3"),
    ]
    assert "before broker 3 (n3), which now leads the quorum" in said
