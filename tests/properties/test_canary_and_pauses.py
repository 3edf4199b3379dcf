"""How the operator paces a run: canaries, pauses and the maintenance window."""

from dataclasses import replace
from functools import partial
from typing import Any

import pytest

from kafka_rolling_restart.model.progress import Progress, Step
from tests.properties.invariants import INVARIANTS, SimulatedRun
from tests.simulation.schedule import (
    KRAFT,
    BrokerBehaviour,
    Fault,
    FaultKind,
    Operator,
    Schedule,
    TaskBehaviour,
)
from tests.simulation.world import World
from tests.support.readers.last_lines import Ending

THREE = Schedule(
    brokers=(BrokerBehaviour(),) * 3, check_count=3, check_interval_s=10.0
)  # a streak takes 20 s


def run(operator: Operator, schedule: Schedule = THREE) -> tuple[SimulatedRun, Ending]:
    story = SimulatedRun(replace(schedule, operator=operator))
    for promise in INVARIANTS:
        promise(story)
    return story, story.world.ending


def stopped(story: SimulatedRun) -> list[int]:
    return story.world.stopped_ids


QUICK_TASKS, LONG_TASKS = (
    replace(THREE, pre_stop=TaskBehaviour(duration_s=seconds)) for seconds in (1.0, 100.0)
)


@pytest.mark.parametrize(
    ("operator", "schedule", "status", "stops", "code"),
    [
        (Operator(canary=1, confirms=None), THREE, 4, [1], "canary-done"),  # cannot prompt
        (Operator(canary=2, confirms=False), THREE, 4, [1, 2], "canary-done"),
        (Operator(canary=2, confirms=True), THREE, 0, [1, 2, 3], "done"),
        (Operator(canary=3, confirms=None), THREE, 0, [1, 2, 3], "done"),  # no prompt is needed
        (Operator(window_s=10.0), THREE, 3, [], "window-over"),
        (Operator(window_s=40.0), QUICK_TASKS, 4, [1], "window-over"),
        (Operator(window_s=60.0), LONG_TASKS, 4, [], "window-over"),
        (Operator(window_s=40.0, canary=1), THREE, 4, [1], "window-over"),
        (
            Operator(window_s=500.0, pause_key_presses=((0, 60.0),)),
            LONG_TASKS,
            4,
            [],
            "window-over",
        ),
    ],
)
def test_canaries_and_the_window_decide_where_a_run_stops(
    operator: Operator, schedule: Schedule, status: int, stops: list[int], code: str
) -> None:
    story, ending = run(operator, schedule)
    assert (story.result.exit_code, stopped(story), ending.code) == (status, stops, code)
    left = ",".join(str(one) for one in (1, 2, 3) if one not in stops)
    assert ending.commands == ((f"resume {left}",) if status == 4 else ())


def test_closed_terminal_is_not_treated_as_an_answer(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(World, "_ask", lambda *_: None)
    _, ending = run(Operator(canary=1, confirms=True))
    assert ending.code == "canary-done" and "cannot prompt for confirmation" in ending.message


def test_run_does_not_pause_for_a_stop_outside_the_window() -> None:
    story, _ = run(Operator(window_s=60.0, pause_s=5000.0))
    assert story.result.exit_code == 4 and story.result.at - story.world.began < 100


def test_outage_during_the_canary_prompt_requires_a_full_streak() -> None:
    # The first check after the prompt falls within the 30 s for which a broker is frozen.
    hangs = Fault(
        kind=FaultKind.FREEZES, node_index=2, after_stop=1, delay_s=1020.0, duration_s=30.0
    )
    thinks = Operator(canary=1, reply_delay_s=1000.0)
    story, _ = run(thinks, replace(THREE, faults=(hangs,)))
    first, second, _ = (sent.at for sent in story.world.stops)
    assert story.result.exit_code == 0 and second - first >= 1050 + 20


@pytest.mark.parametrize(
    "operator", [Operator(pause_s=1800.0), Operator(canary=1, reply_delay_s=1800.0)]
)
def test_a_broker_that_dies_in_a_pause_is_reported_at_once(operator: Operator) -> None:
    died = Fault(FaultKind.CRASHES, node_index=0, after_stop=1, delay_s=420.0)
    world = World(
        replace(THREE, registry=KRAFT, replication_factor=3, operator=operator, faults=(died,))
    )
    warned, put = list[float](), world.report._put

    def note(item: Any, keep: bool = False) -> None:
        if "has left the cluster" in getattr(item, "text", ""):
            warned.append(world.clock.now() - world.stops[0].at)
        put(item, keep)

    world.report._put = note  # type: ignore[method-assign]
    world.run()
    assert len(warned) == 1 and 420 < warned[0] < 450


def test_a_broker_whose_metrics_have_broken_has_not_left_the_cluster() -> None:
    """The broker stays registered, but its metrics fail, as if its JMX port had been closed."""
    broken = Fault(
        FaultKind.PROXY_DOWN, node_index=0, after_stop=2, delay_s=20.0, duration_s=5000.0
    )
    story = SimulatedRun(replace(THREE, unhealthy_time_limit_s=60.0, faults=(broken,)))
    assert story.result.exit_code == 4 and stopped(story) == [1, 2]
    # In contrast, this broker really dies, and ZooKeeper then becomes unreachable for the tool.
    died = Fault(FaultKind.CRASHES, node_index=0, after_stop=2, delay_s=5.0)
    away = Fault(
        FaultKind.REGISTRY_UNREACHABLE,
        node_index=None,
        after_stop=2,
        delay_s=30.0,
        duration_s=5000.0,
    )
    story = SimulatedRun(replace(THREE, unhealthy_time_limit_s=60.0, faults=(died, away)))
    assert story.result.exit_code == 5


def test_failed_broker_is_still_reported_after_the_network_is_lost() -> None:
    """Broker 3, restarted last, may be down too. Broker 2 was healthy after its restart."""
    freezes = partial(Fault, FaultKind.FREEZES, after_stop=3)
    faults = [freezes(node_index=place, delay_s=60.0, duration_s=2000.0) for place in range(1, 5)]
    faults.append(freezes(node_index=0, delay_s=8.0, duration_s=5000.0))
    schedule = replace(
        THREE,
        brokers=(BrokerBehaviour(),) * 5,
        registry=KRAFT,
        unhealthy_time_limit_s=300.0,
        replication_factor=3,
    )
    story = SimulatedRun(replace(schedule, check_count=2, faults=tuple(faults)))
    said = story.world.output
    assert "restarted: broker 2; may be DOWN: broker 1, broker 3; not restarted: " in said


@pytest.mark.parametrize("pause", [10.0, 19.9, 20.0, 30.0, 300.0])
def test_pause_lasts_the_configured_time(pause: float) -> None:
    story, _ = run(Operator(pause_s=pause))
    plain, _ = run(Operator())
    longer = story.result.at - plain.result.at
    assert story.result.exit_code == 0 and 2 * pause <= longer <= 2 * (pause + 12)


def test_stop_after_a_pause_needs_a_recent_check_despite_a_long_interval() -> None:
    story, _ = run(Operator(pause_s=50.0), replace(THREE, check_interval_s=60.0, check_count=2))
    assert len(story.world.stops) == 3
    for sent in story.world.stops:
        assert sent.at - sent.checks[-1][1] <= 20.0


def test_paused_run_stops_nothing_until_it_is_resumed() -> None:
    story, _ = run(Operator(pause_key_presses=((1, 1.0), (1, 9001.0))))
    first, second, _ = (sent.at for sent in story.world.stops)
    assert story.result.exit_code == 0 and second - first >= 9000 + 20


def test_run_paused_during_pre_stop_tasks_does_not_stop_the_broker() -> None:
    tasks = replace(THREE, pre_stop=TaskBehaviour(duration_s=100.0))
    story, _ = run(Operator(pause_key_presses=((0, 60.0), (0, 5060.0))), tasks)
    assert story.result.exit_code == 0 and story.world.stops[0].at >= story.world.began + 5060 + 20


def test_report_has_brokers_and_a_resume_command_only_once_the_run_has_begun() -> None:
    world = World(THREE)
    world.run()
    roll = replace(world.roll)  # another run
    world.report_file.latest = None
    roll.choose(reversed(world.roll.plan))  # as the preflight does
    assert world.report_file.latest is None
    roll.enter(Step.WAITING)
    given: Progress | None = world.report_file.latest
    assert given is not None and given.resume == "resume 3,2,1"
    assert [one.broker.id for one in given.records] == [3, 2, 1]
