"""How the operator paces a run: canaries, pauses and the maintenance window."""

from dataclasses import replace
from functools import partial
from typing import Any

import pytest

from kafka_rolling_restart.errors import ExitStatus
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
from tests.support.effort import effort

STREAK_S = 20  # a stop needs three healthy checks in a row, which are 10 s apart
THREE_BROKERS = Schedule(brokers=(BrokerBehaviour(),) * 3, check_count=3, check_interval_s=10.0)


def run_and_check_invariants(
    operator: Operator, schedule: Schedule = THREE_BROKERS
) -> SimulatedRun:
    run = SimulatedRun(replace(schedule, operator=operator))
    for invariant in INVARIANTS:
        invariant(run)
    return run


QUICK_TASKS = replace(THREE_BROKERS, pre_stop=TaskBehaviour(duration_s=1.0))
LONG_TASKS = replace(THREE_BROKERS, pre_stop=TaskBehaviour(duration_s=100.0))


@pytest.mark.parametrize(
    ("operator", "schedule", "exit_code", "stopped_ids", "message_code"),
    [
        (Operator(canary=1, confirms=None), THREE_BROKERS, 4, [1], "canary-done"),
        (Operator(canary=2, confirms=False), THREE_BROKERS, 4, [1, 2], "canary-done"),
        (Operator(canary=2, confirms=True), THREE_BROKERS, 0, [1, 2, 3], "done"),
        (Operator(canary=3, confirms=None), THREE_BROKERS, 0, [1, 2, 3], "done"),
        (Operator(window_s=10.0), THREE_BROKERS, 3, [], "window-over"),
        (Operator(window_s=40.0), QUICK_TASKS, 4, [1], "window-over"),
        (Operator(window_s=60.0), LONG_TASKS, 4, [], "window-over"),
        (Operator(window_s=40.0, canary=1), THREE_BROKERS, 4, [1], "window-over"),
        (
            Operator(window_s=500.0, pause_key_presses=((0, 60.0),)),
            LONG_TASKS,
            4,
            [],
            "window-over",
        ),
    ],
    ids=[
        "cannot prompt after the canary",
        "operator declines",
        "operator confirms",
        "every broker is a canary",
        "window closes before the first stop",
        "window closes after the first stop",
        "window closes during a task",
        "window closes during the canary",
        "window closes while the run is paused",
    ],
)
def test_canaries_and_the_window_decide_where_a_run_stops(
    operator: Operator,
    schedule: Schedule,
    exit_code: int,
    stopped_ids: list[int],
    message_code: str,
) -> None:
    """The plan has three brokers, and the first stop is due after 20 s of health checks.

    A pre-stop task takes 1 s in QUICK_TASKS and 100 s in LONG_TASKS. Exit code 3 means that the run
    was refused, and 4 that it stopped early.
    """
    run = run_and_check_invariants(operator, schedule)

    ending = run.world.ending

    assert run.result.exit_code == exit_code
    assert run.world.stopped_ids == stopped_ids
    assert ending.code == message_code
    remaining_ids = ",".join(
        str(broker_id) for broker_id in (1, 2, 3) if broker_id not in stopped_ids
    )
    assert ending.commands == ((f"resume {remaining_ids}",) if exit_code == 4 else ())


def test_closed_terminal_is_not_treated_as_an_answer(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(World, "_ask", lambda *_: None)  # the prompt gets no reply
    ending = run_and_check_invariants(Operator(canary=1, confirms=True)).world.ending

    assert ending.code == "canary-done"
    assert "cannot prompt for confirmation" in ending.message


def test_run_does_not_pause_for_a_stop_outside_the_window() -> None:
    """The 5000 s pause after the first broker would outlast the 60 s maintenance window.

    No further stop could follow, so the run stops early instead of sitting out the pause.
    """
    run = run_and_check_invariants(Operator(window_s=60.0, pause_s=5000.0))

    assert run.result.exit_code == ExitStatus.ENDED_EARLY
    assert run.result.at - run.world.began < 100


def test_outage_during_the_canary_prompt_requires_a_full_streak() -> None:
    """The operator takes 1000 s to confirm the canary, and broker 3 is frozen when the reply comes.

    After the freeze, the next stop needs a whole new series of healthy checks (STREAK_S).
    """
    # The prompt follows the restart and 20 s of checks, so the reply comes after 1020 to 1050 s.
    freeze = Fault(
        kind=FaultKind.FREEZES, node_index=2, after_stop=1, delay_s=1020.0, duration_s=30.0
    )
    slow_operator = Operator(canary=1, reply_delay_s=1000.0)

    run = run_and_check_invariants(slow_operator, replace(THREE_BROKERS, faults=(freeze,)))

    first_stop_at, second_stop_at, _ = (stop.at for stop in run.world.stops)

    assert run.result.exit_code == 0
    assert second_stop_at - first_stop_at >= freeze.delay_s + freeze.duration_s + STREAK_S


@pytest.mark.parametrize(
    "operator", [Operator(pause_s=1800.0), Operator(canary=1, reply_delay_s=1800.0)]
)
def test_a_broker_that_dies_in_a_pause_is_reported_at_once(operator: Operator) -> None:
    """Broker 1 crashes during a 30-minute pause, or an equally long wait at the canary prompt.

    The run must keep monitoring the cluster, and warn once within 30 s of the crash.
    """
    crash = Fault(FaultKind.CRASHES, node_index=0, after_stop=1, delay_s=420.0)
    world = World(
        replace(
            THREE_BROKERS, registry=KRAFT, replication_factor=3, operator=operator, faults=(crash,)
        )
    )
    warning_times_s = []
    original_put = world.report._put

    def record_warning(item: Any, keep: bool = False) -> None:
        if "has left the cluster" in getattr(item, "text", ""):
            warning_times_s.append(world.clock.now() - world.stops[0].at)
        original_put(item, keep)

    world.report._put = record_warning  # type: ignore[method-assign]

    world.run()

    assert len(warning_times_s) == 1
    assert crash.delay_s < warning_times_s[0] < crash.delay_s + 30


def test_broker_with_broken_metrics_is_not_reported_as_down() -> None:
    """The broker stays registered, but its metrics fail, as if its JMX port had been closed."""
    metrics_outage = Fault(
        FaultKind.PROXY_DOWN, node_index=0, after_stop=2, delay_s=20.0, duration_s=5000.0
    )

    run = SimulatedRun(
        replace(THREE_BROKERS, unhealthy_time_limit_s=60.0, faults=(metrics_outage,))
    )

    assert run.result.exit_code == ExitStatus.ENDED_EARLY
    assert run.world.stopped_ids == [1, 2]


def test_crashed_broker_is_reported_as_down_although_zookeeper_becomes_unreachable() -> None:
    """The restarted broker 1 crashes, and 25 s later the tool loses its connection to ZooKeeper.

    The run can no longer query the broker's state at the end, so it must remember the crash.
    """
    crash = Fault(FaultKind.CRASHES, node_index=0, after_stop=2, delay_s=5.0)
    zookeeper_outage = Fault(
        FaultKind.REGISTRY_UNREACHABLE,
        node_index=None,
        after_stop=2,
        delay_s=30.0,
        duration_s=5000.0,
    )

    run = SimulatedRun(
        replace(THREE_BROKERS, unhealthy_time_limit_s=60.0, faults=(crash, zookeeper_outage))
    )

    assert run.result.exit_code == ExitStatus.BROKER_DOWN


def test_failed_broker_is_still_reported_after_the_network_is_lost() -> None:
    """Brokers 1 to 3 of five are restarted. Then broker 1 fails, and later the network is lost.

    No broker responds at the end, so the summary must rely on what the run saw earlier. Broker 1
    may be down because it failed first. Broker 3 may be down because the cluster was never
    confirmed healthy after its restart. Broker 2 passed its health checks, so it is listed as
    restarted.
    """
    freeze_after_third_stop = partial(Fault, FaultKind.FREEZES, after_stop=3)
    broker_1_failure = freeze_after_third_stop(node_index=0, delay_s=8.0, duration_s=5000.0)
    # To the tool, freezing brokers 2 to 5 as well looks like a lost network.
    network_loss = [
        freeze_after_third_stop(node_index=index, delay_s=60.0, duration_s=2000.0)
        for index in range(1, 5)
    ]
    schedule = replace(
        THREE_BROKERS,
        brokers=(BrokerBehaviour(),) * 5,
        registry=KRAFT,
        unhealthy_time_limit_s=300.0,
        replication_factor=3,
    )

    run = SimulatedRun(replace(schedule, check_count=2, faults=(*network_loss, broker_1_failure)))

    assert (
        "restarted: broker 2; may be DOWN: broker 1, broker 3; not restarted: " in run.world.output
    )


@pytest.mark.parametrize("pause_s", effort([19.9, 300.0], full=[10.0, 19.9, 20.0, 30.0, 300.0]))
def test_pause_lasts_the_configured_time(pause_s: float) -> None:
    run = run_and_check_invariants(Operator(pause_s=pause_s))

    baseline = run_and_check_invariants(Operator())
    # There are two pauses between three brokers, and each may overrun by about one check interval.
    extra_s = run.result.at - baseline.result.at

    assert run.result.exit_code == 0
    assert 2 * pause_s <= extra_s <= 2 * (pause_s + 12)


def test_stop_after_a_pause_needs_a_recent_check_despite_a_long_interval() -> None:
    """Health checks are 60 s apart, so no regular check falls within the 50 s pause.

    The check from before the pause is stale by then. Each stop needs one that is at most 20 s old.
    """
    run = run_and_check_invariants(
        Operator(pause_s=50.0), replace(THREE_BROKERS, check_interval_s=60.0, check_count=2)
    )

    assert len(run.world.stops) == 3
    for stop in run.world.stops:
        _, last_check_ended_at = stop.checks[-1]
        assert stop.at - last_check_ended_at <= 20.0


def test_paused_run_stops_nothing_until_it_is_resumed() -> None:
    """The operator pauses the run 1 s after the first stop, and resumes it 9000 s later."""
    run = run_and_check_invariants(Operator(pause_key_presses=((1, 1.0), (1, 9001.0))))

    first_stop_at, second_stop_at, _ = (stop.at for stop in run.world.stops)

    assert run.result.exit_code == 0
    assert second_stop_at - first_stop_at >= 9000 + STREAK_S


def test_run_paused_during_pre_stop_tasks_does_not_stop_the_broker() -> None:
    """The operator pauses the run at 60 s, during a pre-stop task, and resumes it at 5060 s.

    The earlier health checks are stale by then. The first stop must wait for a new streak of
    healthy checks, which takes STREAK_S.
    """
    schedule = replace(THREE_BROKERS, pre_stop=TaskBehaviour(duration_s=100.0))

    run = run_and_check_invariants(Operator(pause_key_presses=((0, 60.0), (0, 5060.0))), schedule)

    assert run.result.exit_code == 0
    assert run.world.stops[0].at >= run.world.began + 5060 + STREAK_S


def test_report_has_brokers_and_a_resume_command_only_once_the_run_has_begun() -> None:
    world = World(THREE_BROKERS)

    world.run()

    roll = replace(world.roll)  # a copy that has not begun yet
    world.report_file.latest = None
    roll.choose(reversed(world.roll.plan))  # as the preflight does

    assert world.report_file.latest is None
    roll.enter(Step.WAITING)  # the run begins
    progress: Progress | None = world.report_file.latest
    assert progress is not None
    assert progress.resume == "resume 3,2,1"
    assert [record.broker.id for record in progress.records] == [3, 2, 1]
