"""The progress that a run shows: its step, its last message, its partitions and its nodes."""

import re
from collections.abc import Callable, Collection

import pytest

from kafka_rolling_restart.model.cluster_state import ClusterState
from kafka_rolling_restart.model.progress import State, Step
from kafka_rolling_restart.restart.commands import COMMAND_WARNED
from kafka_rolling_restart.roll.roll import Roll, RollEvents
from kafka_rolling_restart.roll.waiting.wait import wait_for_health
from tests.simulation.schedule import KRAFT, Schedule
from tests.simulation.world import World
from tests.support.worlds.schedules import HEALTHY_BROKER
from tests.support.worlds.single_restart import UNDER_REPLICATED, SingleRestartWorld


@pytest.fixture
def world() -> SingleRestartWorld:
    """Two brokers and three controllers, which were healthy a second ago."""
    world = SingleRestartWorld(registry=KRAFT, unplanned_brokers=1)
    world.roll = world.make_roll()
    wait_for_health(world.roll)
    world.clock.sleep(1.0)
    return world


def mark_stopping(roll: Roll, broker_ids: Collection[int]) -> None:
    brokers = [roll.brokers[node_id] for node_id in broker_ids]
    roll.enter(Step.STOPPING, *brokers)
    for broker in brokers:
        roll.mark_stopping(broker)


def count_one_under_replicated(
    world: SingleRestartWorld, during_request: Callable[[], object] = lambda: None
) -> None:
    """Wait a second, then have the roll count the partitions and find one under-replicated."""

    def state(*_request: object) -> ClusterState:
        del world.registry.state
        during_request()
        return UNDER_REPLICATED

    world.registry.state = state
    world.clock.sleep(1.0)
    world.roll.count_partitions()


@pytest.mark.parametrize(
    ("step", "expected_count"), [(Step.WAITING, 0), (Step.ENDED, 0), (Step.STOPPING, None)]
)
def test_under_replicated_count_is_cleared_when_the_run_moves_on(
    world: SingleRestartWorld, step: Step, expected_count: int | None
) -> None:
    """The last health check counted 0 under-replicated partitions.

    A stop makes that count stale, so the run clears it to None. The other two steps keep the count.
    """
    world.roll.enter(step)
    assert world.snapshot.under_replicated == expected_count


def test_under_replicated_count_during_a_restart_survives_a_step_change(
    world: SingleRestartWorld,
) -> None:
    mark_stopping(world.roll, broker_ids=[1])
    count_one_under_replicated(world)
    world.clock.sleep(1.0)
    world.roll.enter(Step.STARTING)

    assert world.snapshot.under_replicated == 1


@pytest.mark.parametrize("stopping_ids", [(), (1, 2)])
def test_partitions_are_not_counted_if_no_broker_or_every_broker_is_stopped(
    world: SingleRestartWorld, stopping_ids: tuple[int, ...]
) -> None:
    """This count is only displayed during a restart, and a running broker must provide it.

    The cluster has two brokers. The run sends no request if neither is stopped, or if both are.
    """
    mark_stopping(world.roll, stopping_ids)

    def fail_test() -> None:
        pytest.fail("the cluster was asked")

    count_one_under_replicated(world, during_request=fail_test)


@pytest.mark.parametrize(
    "during_request",
    [
        lambda roll: roll.update_record(roll.plan[0], state=State.RESTARTED),
        lambda roll: roll.enter(Step.ENDED),
        wait_for_health,
    ],
    ids=["the broker is back", "the run has ended", "a check has counted"],
)
def test_late_under_replicated_count_is_dropped(
    world: SingleRestartWorld, during_request: Callable[[Roll], object]
) -> None:
    """The run requests a partition count during a stop, and moves on before the response arrives.

    The response shows one under-replicated partition, but is stale by then and is not displayed.
    """
    mark_stopping(world.roll, broker_ids=[1])
    count_one_under_replicated(world, during_request=lambda: during_request(world.roll))
    assert not world.snapshot.under_replicated


def test_nodes_that_leave_and_come_back_are_shown_only_during_a_restart(
    world: SingleRestartWorld,
) -> None:
    # A late response outside a restart is ignored, because the health checks are more recent.
    world.roll.mark_missing([3], back=[])
    mark_stopping(world.roll, broker_ids=[1])
    world.roll.mark_missing([2, 4], back=[])
    world.roll.mark_missing([], back=[4])

    assert world.snapshot.missing == {2}


def test_batch_shows_its_earliest_step_and_when_it_began(world: SingleRestartWorld) -> None:
    roll = world.roll
    started_at = world.clock.now()
    mark_stopping(roll, broker_ids=[1, 2])
    world.clock.sleep(5.0)
    roll.enter_for(Step.STARTING, roll.brokers[1])

    assert roll.progress.step == Step.STOPPING
    assert roll.progress.step_began == started_at

    roll.enter_for(Step.POST_STOP, roll.brokers[2])
    assert roll.progress.step == Step.POST_STOP
    assert roll.progress.step_began == started_at + 5.0


@pytest.mark.parametrize(
    ("broker_ids", "expected_detail"), [((1,), "stops"), ((1, 2), "broker 1 (n1): stops")]
)
def test_last_message_names_its_broker_only_in_a_batch_and_a_warning_clears_it(
    world: SingleRestartWorld, broker_ids: tuple[int, ...], expected_detail: str
) -> None:
    mark_stopping(world.roll, broker_ids)
    events = RollEvents(world.roll, world.roll.brokers[1])
    events.say("stops")

    assert world.roll.progress.detail == expected_detail

    events.warn("hangs")
    assert world.roll.progress.detail == ""


@pytest.mark.parametrize(
    ("stopping_ids", "code", "expected_problem"),
    [((1,), "stop-failed", "it hangs"), ((1,), COMMAND_WARNED, ""), ((), "stop-failed", "")],
)
def test_warning_is_recorded_for_a_stopped_broker_unless_it_is_command_output(
    world: SingleRestartWorld, stopping_ids: tuple[int, ...], code: str, expected_problem: str
) -> None:
    """A warning about broker 1 is issued, either during its stop or while no broker is stopped."""
    roll = world.roll
    mark_stopping(roll, stopping_ids)
    RollEvents(roll, roll.brokers[1]).warn("it hangs", code=code)

    assert roll.record(roll.brokers[1]).problem == expected_problem


def test_progress_numbers_stay_in_order_if_the_quorum_leader_moves() -> None:
    """Broker 1 leads the quorum at first, so the planned order is 2, 3, 1.

    Once broker 3 takes over, it goes last instead.
    """
    world = World(Schedule(brokers=(HEALTHY_BROKER,) * 3, registry=KRAFT, combined=True))

    def move_leadership_to_broker_3() -> None:
        world.controllers.leader = world.nodes[2]

    world.clock.call_later(15.0, move_leadership_to_broker_3)

    assert world.run().exit_code == 0

    output = world.output
    positions_and_ids = re.findall(r"(\d)/3 broker (\d) .*: stopping it", output)
    assert positions_and_ids == [("1", "2"), ("2", "1"), ("3", "3")]
    assert "before broker 3 (n3), which now leads the quorum" in output


def test_check_from_before_its_return_does_not_make_a_broker_missing(world) -> None:
    roll = world.roll
    mark_stopping(roll, broker_ids=[1])
    roll.mark_missing({1, 2}, back=())

    roll.mark_back(roll.brokers[1], roll.watch.known_jvm(1), world.clock.now())

    assert roll.progress.snapshot.missing == {2}
