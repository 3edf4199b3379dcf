"""The simulation continues after the tool's exit. Nothing in that time may excuse a faulty tool."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.roll.ending import final_check
from tests.properties.invariants import (
    SimulatedRun,
    fails_only_for_an_allowed_reason,
    invariant_holds,
    leaves_no_broker_down,
    may_get_status_command,
    reports_only_running_nodes_as_back,
    starts_stopped_nodes_even_without_quorum,
)
from tests.simulation.schedule import (
    KRAFT,
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
    Schedule,
    Signal,
    TaskBehaviour,
)
from tests.support.worlds.crashes import INTERRUPTED_AFTER_CRASH, crashing
from tests.support.worlds.schedules import HEALTHY_BROKER

ONE_RESTART = Schedule(brokers=(HEALTHY_BROKER,) * 2, registry=KRAFT, plan_size=1)


def give_up(after_s, broker=HEALTHY_BROKER, task=None):
    """Return a run in which the tool exits with code 5 for no reason, this long after its stop."""
    kill = Signal(after_stop=1, delay_s=after_s, kill=True)
    run = SimulatedRun(replace(ONE_RESTART, brokers=(broker,) * 2, post_stop=task, signals=(kill,)))
    assert run.result.exit_code is None
    run.result.exit_code = 5
    return run


def test_later_crash_does_not_excuse_a_node_that_is_down(monkeypatch):
    fate = final_check._fate

    def fate_that_trusts_any_new_process(roll, record, missing, ended_by):
        gone = tuple(node for node in missing.gone if node not in missing.replaced)
        return fate(roll, record, replace(missing, gone=gone), ended_by)

    monkeypatch.setattr(final_check, "_fate", fate_that_trusts_any_new_process)
    run = SimulatedRun(INTERRUPTED_AFTER_CRASH)

    assert run.world.servers[0].last_disrupted_at > run.result.at
    assert not invariant_holds(reports_only_running_nodes_as_back, run)


def test_later_crash_does_not_excuse_a_status_command_for_a_stopped_node():
    run = give_up(15.0, crashing(100.0), TaskBehaviour(duration_s=60.0))
    server = run.world.servers[0]

    assert server.last_disrupted_at > run.result.at
    assert not may_get_status_command(run, server)


def test_later_crash_is_no_reason_to_fail():
    run = SimulatedRun(
        replace(ONE_RESTART, brokers=(crashing(300.0),) * 2, pre_stop=TaskBehaviour())
    )
    assert run.result.exit_code == 0

    run.result.exit_code = 4

    assert not invariant_holds(fails_only_for_an_allowed_reason, run)


@pytest.mark.parametrize("fails", [False, True], ids=["the guard acts", "the command also fails"])
def test_later_events_on_the_host_are_no_reason_to_fail(fails):
    run = give_up(15.0, task=TaskBehaviour(duration_s=60.0, on_host=True, fails=fails))

    assert bool(run.world.task_failures) == fails
    assert not invariant_holds(fails_only_for_an_allowed_reason, run)


def test_command_that_hangs_is_a_delay_only_until_the_exit():
    broker = BrokerBehaviour(stop=CommandBehaviour(exits_after_s=None))

    assert not invariant_holds(fails_only_for_an_allowed_reason, give_up(1.0, broker))


def test_later_start_by_the_guard_does_not_excuse_a_missing_start():
    run = give_up(1.0)

    assert 1 in run.result.eventually_up
    assert not invariant_holds(starts_stopped_nodes_even_without_quorum, run)
    assert not invariant_holds(leaves_no_broker_down, run)


def test_later_kill_by_the_guards_start_does_not_excuse_a_missing_start():
    run = give_up(1.0, BrokerBehaviour(start_attempts=(CommandBehaviour(kills_after_s=200.0),)))

    assert run.world.servers[0].jvms[1].killed_by_tool
    assert not invariant_holds(leaves_no_broker_down, run)


def test_tool_that_cannot_reach_the_host_may_leave_the_start_to_the_guard():
    broker = BrokerBehaviour(start_attempts=(CommandBehaviour(takes_effect=False),) * 4)
    outage = Fault(FaultKind.SSH_REFUSED, after_stop=1, delay_s=10.0, duration_s=30000.0)
    task = TaskBehaviour(duration_s=40.0)

    run = SimulatedRun(Schedule(brokers=(broker,) * 2, post_stop=task, faults=(outage,)))

    assert run.world.starts == []
    assert not run.jvms_since(run.world.stops[0])
    leaves_no_broker_down(run)
