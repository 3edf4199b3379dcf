"""Tests of the oracle, which is the code that judges a simulated run.

The oracle must detect a faulty tool, and must measure the time under min ISR correctly.
"""

from dataclasses import replace

import pytest

from kafka_rolling_restart.roll.gate import clearance, run_checks
from kafka_rolling_restart.rules.gate import Decision, Gate
from tests.properties.allowed_failures import had_no_time_for_a_stop, had_outside_interference
from tests.properties.invariants import (
    INVARIANTS,
    SimulatedRun,
    fails_only_for_an_allowed_reason,
    invariant_holds,
    keeps_min_isr,
    stops_only_after_recent_checks,
)
from tests.simulation.background_load import BackgroundPartition
from tests.simulation.min_isr import under_min_isr_s
from tests.simulation.schedule import (
    KRAFT,
    BackgroundLoad,
    BrokerBehaviour,
    Fault,
    FaultKind,
    Schedule,
    TaskBehaviour,
)
from tests.simulation.world import World

THREE_BROKERS = Schedule(brokers=(BrokerBehaviour(),) * 3, registry=KRAFT, plan_size=1)
each_long_pause = pytest.mark.parametrize("pause_s", [120.0, 900.0])


def schedule_with_blocked_report_write(pause_s: float) -> Schedule:
    return replace(
        THREE_BROKERS, faults=(Fault(FaultKind.REPORT_WRITE_BLOCKS, duration_s=pause_s),)
    )


@each_long_pause
def test_all_invariants_hold_after_a_long_pause(pause_s: float) -> None:
    """A report write blocks the run for ``pause_s`` before the stop.

    The tool handles that correctly, so no invariant may raise a false alarm.
    """
    run = SimulatedRun(schedule_with_blocked_report_write(pause_s))

    assert run.result.exit_code == 0
    assert [
        invariant.__name__ for invariant in INVARIANTS if not invariant_holds(invariant, run)
    ] == []


@each_long_pause
def test_stop_on_a_stale_check_violates_an_invariant_even_after_a_long_pause(
    pause_s: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A report write blocks the run for ``pause_s``, so its last health check becomes stale.

    The invariant must catch a tool that then stops the broker without checking again.
    """
    # Simulate a faulty tool that never repeats a stale health check.
    monkeypatch.setattr(run_checks, "renew_health", lambda *_arguments: False)

    run = SimulatedRun(schedule_with_blocked_report_write(pause_s))

    assert not invariant_holds(stops_only_after_recent_checks, run)


# It takes about 6 s to report its state, and the placement is 24 s old at the first stop.
SLOW_CLUSTER = Schedule(
    brokers=(
        BrokerBehaviour(
            unregisters_after_s=2.0,
            stops_responding_after_s=0.0,
            exits_after_s=8.0,
            responds_after_s=8.0,
            log_recovery_s=15.0,
            registers_after_s=20.0,
            running_after_s=5.0,
            catch_up_s=12.0,
            leadership_delay_s=45.0,
            response_time_s=1.5,
            coordinator_load_s=10.0,
            process_search_s=2.0,
        ),
    )
    + (BrokerBehaviour(),) * 5,
    check_count=3,
    unhealthy_time_limit_s=150.0,
    election_s=1.0,
    pre_stop=TaskBehaviour(),
    max_unavailable=3,
    registry=KRAFT,
    combined=True,
    replication_factor=3,
    background_load=BackgroundLoad(
        seed=34, isr_blip_every_s=60.0, new_topic_every_s=60.0, round_trip_s=0.35
    ),
)


def test_older_placement_is_allowed_on_a_slow_cluster() -> None:
    run = SimulatedRun(SLOW_CLUSTER)

    assert run.result.exit_code == 0
    assert invariant_holds(keeps_min_isr, run)


@pytest.mark.parametrize(
    ("schedule", "delay_s"), [(THREE_BROKERS, 13.0), (SLOW_CLUSTER, 45.0)], ids=["quick", "slow"]
)
def test_gate_without_its_age_check_violates_an_invariant(
    schedule: Schedule, delay_s: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The confirmation of the lock, which follows the placement, is delayed in two rounds. The slow
    cluster repeats its first round in any case, because it had to wait for health."""
    schedule = replace(schedule, plan_size=1)
    renew_lock = run_checks.renew_lock
    delays_s = [delay_s] * 2

    def renew_lock_late(roll, batch):
        if delays_s:
            roll.clock.sleep(delays_s.pop())
        return renew_lock(roll, batch)

    monkeypatch.setattr(run_checks, "renew_lock", renew_lock_late)
    sound_run = SimulatedRun(schedule)
    assert sound_run.world.stops
    keeps_min_isr(sound_run)

    delays_s[:] = [delay_s] * 100  # whichever round ends in the stop, which depends on ISR blips
    monkeypatch.setattr(Gate, "is_stale", False)
    with pytest.raises(AssertionError, match="the placement is too old"):
        keeps_min_isr(SimulatedRun(schedule))


def run_with_external_start(start: Fault) -> SimulatedRun:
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
def test_abort_is_not_allowed_after_an_external_start_that_launches_nothing(start: Fault) -> None:
    """The invariants allow a run to abort if another user's start command launches a broker.

    Neither start launches one here, because the run restarts only broker 1. The first case starts
    broker 2, which is already running. The second case waits for a second stop, which never comes.
    An abort must therefore violate the invariant.
    """
    run = run_with_external_start(start)

    assert run.result.exit_code == 0
    run.result.exit_code = 4  # simulate a tool that gives up for no reason
    assert not invariant_holds(fails_only_for_an_allowed_reason, run)


def test_external_start_during_a_task_is_outside_interference() -> None:
    """A task keeps broker 1 down for 100 s, and another user starts the broker halfway through.

    The invariants must classify that as interference, which allows a run to abort.
    """
    start = Fault(FaultKind.STARTED_EXTERNALLY, node_index=0, after_stop=1, delay_s=50.0)

    run = run_with_external_start(start)

    assert had_outside_interference(run)


def test_roll_without_faults_is_never_under_min_isr() -> None:
    world = World(replace(THREE_BROKERS, plan_size=3))

    assert world.run().exit_code == 0
    assert under_min_isr_s(world) == 0


@pytest.mark.parametrize("is_background", [False, True])
def test_time_with_two_replicas_out_of_sync_is_measured_as_under_min_isr(
    is_background: bool,
) -> None:
    """Broker 1 is out of sync for 60 s, and broker 2 for the first 20 s of that time.

    With three replicas and min ISR 2, only those 20 s are under min ISR. Broker 2 lags either in a
    partition of the background load or in the simulation's main partition.
    """
    world = World(THREE_BROKERS)
    if is_background:
        world.background.at = lambda moment: [  # type: ignore[method-assign]
            BackgroundPartition(
                "slow", assigned=(1, 2, 3), out_of_sync=(2,) if moment < world.began + 20 else ()
            )
        ]
    else:
        world.nodes[1].fall_out_of_sync(20.0)
    world.nodes[0].fall_out_of_sync(60.0)
    world.record_state()
    world.clock.sleep(100.0)

    assert under_min_isr_s(world) == pytest.approx(20.0, abs=0.5)


def with_flapping_partition(response_time_s=1.5, blip_every_s=60.0):
    """Return a schedule without --isr-grace, whose first broker responds this slowly."""
    return Schedule(
        brokers=(BrokerBehaviour(response_time_s=response_time_s), *[BrokerBehaviour()] * 3),
        check_count=3,
        unhealthy_time_limit_s=150.0,
        election_s=1.0,
        registry=KRAFT,
        combined=True,
        controllers_first=False,
        background_load=BackgroundLoad(
            seed=92, isr_blip_every_s=blip_every_s, same_partition=True, reassignment_every_s=10.0
        ),
    )


def test_run_may_give_up_if_its_checks_take_longer_than_the_time_between_blips():
    run = SimulatedRun(with_flapping_partition())

    assert run.world.ending.code == "not-stopped-yet"
    assert had_no_time_for_a_stop(run)
    for invariant in INVARIANTS:
        invariant(run)
    assert "--isr-grace 60s" in run.world.ending.message
    assert SimulatedRun(replace(run.schedule, isr_grace_s=60.0)).result.exit_code == 0


@pytest.mark.parametrize(
    "schedule",
    [
        with_flapping_partition(response_time_s=0.01),
        with_flapping_partition(blip_every_s=180.0),
        replace(
            with_flapping_partition(),
            check_count=6,
            unhealthy_time_limit_s=60.0,
            background_load=BackgroundLoad(),
        ),
    ],
    ids=["fast responses", "rare blips", "idle and always healthy"],
)
def test_tool_that_holds_back_a_safe_stop_is_caught(schedule, monkeypatch):
    assert SimulatedRun(schedule).result.exit_code == 0
    run_round = clearance._run_round

    def round_that_never_clears(gate, current):
        gate, decision = run_round(gate, current)
        return gate, Decision.HOLD_BACK if decision is Decision.CLEAR else decision

    monkeypatch.setattr(clearance, "_run_round", round_that_never_clears)
    run = SimulatedRun(schedule)

    assert run.world.ending.code == "not-stopped-yet"
    assert not invariant_holds(fails_only_for_an_allowed_reason, run)
