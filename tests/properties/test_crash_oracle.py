"""The invariants must catch a tool that misses a crash, and one that stops without a crash."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.roll.ending import final_check
from kafka_rolling_restart.roll.trouble import crashes
from kafka_rolling_restart.roll.waiting import wait
from kafka_rolling_restart.rules.replacement import Cause
from tests.properties.invariants import (
    INVARIANTS,
    SimulatedRun,
    begins_no_batch_after_a_crash,
    fails_only_for_an_allowed_reason,
    invariant_holds,
    reports_only_running_nodes_as_back,
)
from tests.simulation.schedule import (
    KRAFT,
    ZOOKEEPER,
    BrokerBehaviour,
    Fault,
    FaultKind,
    Schedule,
    Signal,
    TaskBehaviour,
)
from tests.support.worlds import random_schedules
from tests.support.worlds.random_schedules import (
    CRASHES,
    SCHEDULES_BY_CLUSTER_KIND,
    sample_schedules,
)

UNDER_SYSTEMD = BrokerBehaviour(restarts_on_crash=True)
CRASH = Fault(FaultKind.CRASHES, after_stop=1, delay_s=15.0)  # broker 1 is back after about 7 s
SCHEDULE = Schedule(brokers=(UNDER_SYSTEMD,) * 2, registry=KRAFT, check_count=5, faults=(CRASH,))


def test_stop_for_a_crash_violates_no_invariant():
    run = SimulatedRun(SCHEDULE)

    assert run.stopped_for_crash
    for invariant in INVARIANTS:
        invariant(run)


def test_random_schedules_catch_a_tool_that_does_not_check_for_crashes(monkeypatch):
    monkeypatch.setattr(wait, "require_no_crashes", lambda _roll: None)
    monkeypatch.setattr(random_schedules, "SEED", 1)  # also with KRR_EXAMPLES

    runs = map(SimulatedRun, sample_schedules(SCHEDULES_BY_CLUSTER_KIND[CRASHES], 30))

    assert not all(invariant_holds(begins_no_batch_after_a_crash, run) for run in runs)


@pytest.mark.parametrize(
    "changes",
    [
        {"faults": (replace(CRASH, kind=FaultKind.RESTARTED_EXTERNALLY),)},
        {"brokers": (replace(UNDER_SYSTEMD, unit_counts_restarts=False),) * 2},
    ],
    ids=["a deliberate restart", "the first crash without systemd"],
)
def test_tool_that_stops_for_any_new_process_is_caught(changes, monkeypatch):
    """The run has a task, with which a disturbed run may fail for any other reason."""
    monkeypatch.setattr(crashes, "find_cause", lambda *_arguments: Cause.CRASH)

    run = SimulatedRun(replace(SCHEDULE, pre_stop=TaskBehaviour(), **changes))

    assert run.stopped_for_crash
    assert not invariant_holds(fails_only_for_an_allowed_reason, run)


@pytest.mark.parametrize(
    "crash",
    [replace(CRASH, delay_s=5.0), replace(CRASH, node_index=1)],
    ids=["during the start", "of a node that was not restarted"],
)
def test_other_crashes_do_not_allow_the_stop(crash, monkeypatch):
    run = SimulatedRun(replace(SCHEDULE, faults=(crash,), plan_size=1))
    assert run.result.exit_code == 0
    assert run.world.servers[crash.node_index].jvm.is_auto_restart

    run.result.exit_code = 4
    monkeypatch.setattr(SimulatedRun, "stopped_for_crash", True)

    assert not invariant_holds(fails_only_for_an_allowed_reason, run)


def test_tool_that_gives_up_early_after_a_crash_is_caught():
    """The time in which the second process loads its coordinators is far below the time limit."""
    broker = replace(UNDER_SYSTEMD, unit_counts_restarts=False, coordinator_load_s=10.0)
    run = SimulatedRun(
        replace(SCHEDULE, brokers=(broker,) * 2, plan_size=1, unhealthy_time_limit_s=150.0)
    )
    assert run.result.exit_code == 0

    run.result.exit_code = 4

    assert not invariant_holds(fails_only_for_an_allowed_reason, run)


@pytest.mark.parametrize("registry", [KRAFT, ZOOKEEPER])
def test_tool_that_ignores_a_crash_in_its_final_check_is_caught(registry, monkeypatch):
    """The run is interrupted 25 s after the crash, while the next process recovers its logs."""
    schedule = replace(
        SCHEDULE,
        registry=registry,
        brokers=(replace(UNDER_SYSTEMD, log_recovery_s=40.0),) * 2,
        faults=(replace(CRASH, delay_s=55.0),),
        signals=(Signal(after_stop=1, delay_s=80.0),),
    )
    assert SimulatedRun(schedule).result.exit_code == 5

    ignore_missing_nodes(monkeypatch)

    assert not invariant_holds(reports_only_running_nodes_as_back, SimulatedRun(schedule))


def ignore_missing_nodes(monkeypatch):
    find_missing = final_check._find_missing
    monkeypatch.setattr(
        final_check,
        "_find_missing",
        lambda *arguments: replace(find_missing(*arguments), gone=(), replaced=()),
    )


def interrupted_after_external_start(kind, since_crash_s):
    """Return a run in which another user starts a crashed broker. Its exporter is too slow for the
    final check, so only the end of its ZooKeeper session, after 18 s, shows the crash."""
    broker = BrokerBehaviour(log_recovery_s=40.0, response_time_s=4.0)
    crash = Fault(FaultKind.CRASHES, node_index=0, after_stop=1, delay_s=150.0)
    schedule = Schedule(
        brokers=(broker,) * 2,
        registry=ZOOKEEPER,
        uses_exporters=True,
        pre_stop=TaskBehaviour(duration_s=120.0),  # no health check runs meanwhile
        faults=(crash, replace(crash, kind=kind, delay_s=crash.delay_s + 0.5)),
        signals=(Signal(after_stop=1, delay_s=crash.delay_s + since_crash_s),),
    )
    return SimulatedRun(schedule)


EXTERNAL_STARTS = [FaultKind.STARTED_EXTERNALLY, FaultKind.RESTARTED_EXTERNALLY]


@pytest.mark.parametrize("kind", EXTERNAL_STARTS, ids=lambda kind: kind.name)
def test_crash_that_zookeeper_hides_from_the_final_check_is_allowed(kind):
    run = interrupted_after_external_start(kind, since_crash_s=17.0)

    assert run.result.exit_code == 143
    assert run.world.servers[0].id not in run.result.registered
    assert invariant_holds(reports_only_running_nodes_as_back, run)


@pytest.mark.parametrize("kind", EXTERNAL_STARTS, ids=lambda kind: kind.name)
def test_external_start_does_not_excuse_a_crash_that_zookeeper_shows(kind, monkeypatch):
    assert interrupted_after_external_start(kind, since_crash_s=19.0).result.exit_code == 5

    ignore_missing_nodes(monkeypatch)
    run = interrupted_after_external_start(kind, since_crash_s=19.0)

    assert not invariant_holds(reports_only_running_nodes_as_back, run)
