"""Tests of the oracle: a faulty tool breaks a promise, and time under min ISR is measured."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.roll.gate import run_checks
from tests.properties.allowed_failures import somebody_else_was_at_work
from tests.properties.invariants import (
    INVARIANTS,
    SimulatedRun,
    finishes_unless_it_has_an_excuse,
    invariant_holds,
    stops_only_on_recent_news,
)
from tests.simulation.background_load import BackgroundPartition
from tests.simulation.min_isr import under_min_isr_s
from tests.simulation.schedule import (
    KRAFT,
    BrokerBehaviour,
    Fault,
    FaultKind,
    Schedule,
    TaskBehaviour,
)
from tests.simulation.world import World

THREE_BROKERS = Schedule((BrokerBehaviour(),) * 3, registry=KRAFT, plan_size=1)
each_long_pause = pytest.mark.parametrize("seconds", [120.0, 900.0])


def held_up(seconds: float) -> Schedule:
    return replace(
        THREE_BROKERS, faults=(Fault(FaultKind.REPORT_WRITE_BLOCKS, duration_s=seconds),)
    )


@each_long_pause
def test_the_tool_keeps_its_promises_after_a_long_pause(seconds: float) -> None:
    story = SimulatedRun(held_up(seconds))
    assert story.result.exit_code == 0
    assert [promise.__name__ for promise in INVARIANTS if not invariant_holds(promise, story)] == []


@each_long_pause
def test_a_long_pause_does_not_excuse_a_stop_on_an_old_health_check(
    seconds: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(run_checks, "renew_health", lambda *_arguments: False)
    assert not invariant_holds(stops_only_on_recent_news, SimulatedRun(held_up(seconds)))


def with_start(start: Fault) -> SimulatedRun:
    """Run a roll in which a task keeps broker 1 down for 100 s, and another user sends a start."""
    schedule = replace(
        THREE_BROKERS,
        unhealthy_time_limit_s=600.0,
        post_stop=TaskBehaviour(duration_s=100.0),
        faults=(start,),
    )
    return SimulatedRun(schedule)


@pytest.mark.parametrize(
    "start",
    [
        Fault(FaultKind.STARTED_EXTERNALLY, node_index=1, after_stop=1, delay_s=50.0),
        Fault(FaultKind.STARTED_EXTERNALLY, node_index=0, after_stop=2),
    ],
    ids=["the broker is running", "the start is never sent"],
)
def test_a_start_that_launches_nothing_does_not_excuse_an_abort(start: Fault) -> None:
    story = with_start(start)
    assert story.result.exit_code == 0
    story.result.exit_code = 4  # simulate a tool that gives up for no reason
    assert not invariant_holds(finishes_unless_it_has_an_excuse, story)


def test_external_start_during_a_task_excuses_an_abort() -> None:
    assert somebody_else_was_at_work(
        with_start(Fault(FaultKind.STARTED_EXTERNALLY, node_index=0, after_stop=1, delay_s=50.0))
    )


def test_a_calm_roll_is_never_under_min_isr() -> None:
    world = World(replace(THREE_BROKERS, plan_size=3))
    assert world.run().exit_code == 0
    assert under_min_isr_s(world) == 0


@pytest.mark.parametrize("is_background", [False, True])
def test_a_second_replica_out_of_the_isr_is_time_under_min_isr(is_background: bool) -> None:
    world = World(THREE_BROKERS)
    if is_background:
        world.background.at = lambda moment: [  # type: ignore[method-assign]
            BackgroundPartition(
                "slow", (1, 2, 3), out_of_sync=(2,) if moment < world.began + 20 else ()
            )
        ]
    else:
        world.nodes[1].fall_out_of_sync(20.0)
    world.nodes[0].fall_out_of_sync(60.0)
    world.record_state()
    world.clock.sleep(100.0)
    assert under_min_isr_s(world) == pytest.approx(20.0, abs=0.5)
