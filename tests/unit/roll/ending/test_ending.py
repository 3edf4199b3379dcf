"""The end of a run: the final check of the nodes, and the start commands sent after a bug."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import BrokerDown, ExitStatus, no_blocker
from kafka_rolling_restart.hosts.base import LastLogErrors
from kafka_rolling_restart.restart.stop import Stop
from kafka_rolling_restart.roll.ending.ending import run_and_conclude
from kafka_rolling_restart.roll.make_restart import restart_of
from tests.simulation.schedule import (
    KRAFT,
    OWN_AND_FOREIGN_NODE,
    ZOOKEEPER,
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
    Schedule,
    Signal,
)
from tests.simulation.world import World
from tests.support.worlds.schedules import FAILING_COMMAND, HEALTHY_BROKER
from tests.support.worlds.single_restart import INTERNAL_ERROR, SingleRestartWorld, raising

SLOW_BROKER = BrokerBehaviour(registers_after_s=900.0)  # The time limit is only 60 s.
DECOMMISSION_ADVICE = (
    ". If it was decommissioned, leave its id out of the command for the remaining brokers"
)


def advice_after_crash(node_index: int, after_stop: int, delay_s: float) -> list[str]:
    """Roll two of three brokers while one crashes. Return the advice on how to start it."""
    crash = Fault(FaultKind.CRASHES, node_index=node_index, after_stop=after_stop, delay_s=delay_s)
    world = World(
        Schedule(brokers=(HEALTHY_BROKER,) * 3, plan_size=2, check_count=6, faults=(crash,))
    )
    world.run()
    return [
        line.partition("start it: ")[2] for line in world.console.lines if "not stopped it" in line
    ]


@pytest.mark.parametrize(
    ("broker_id", "extra_advice"),
    [(2, DECOMMISSION_ADVICE), (3, "")],
    ids=["in the plan", "outside the plan"],
)
def test_start_command_is_shown_for_a_broker_that_died(broker_id: int, extra_advice: str) -> None:
    """The plan has brokers 1 and 2. Broker 2 or 3 crashes 10 s after broker 1 is stopped.

    Only broker 2 is in the resume command, so only its advice says to leave its id out if it was
    decommissioned.
    """
    advice = advice_after_crash(node_index=broker_id - 1, after_stop=1, delay_s=10.0)

    start_command = f"ssh n{broker_id} 'service kafka{broker_id} start'"
    assert advice == [f"`{start_command}`{extra_advice} [another-broker-away]\n"]


def test_no_separate_advice_is_shown_for_a_restarted_broker_that_died() -> None:
    """Broker 1 crashes after this run has restarted it.

    The final message covers that broker, so no separate warning says how to start it.
    """
    assert advice_after_crash(node_index=0, after_stop=1, delay_s=10.0) == []


def test_no_start_command_is_shown_for_a_broker_that_died_before_any_stop() -> None:
    """Broker 2 crashes as the run begins. No warning advises the operator to start it."""
    assert advice_after_crash(node_index=1, after_stop=0, delay_s=0.0) == []


def test_summary_is_printed_despite_an_absent_controller_with_an_unknown_host() -> None:
    """A controller crashes during the roll, and the run has no host or start command for it."""
    voter_crash = Fault(
        FaultKind.VOTER_CRASHES, node_index=2, after_stop=1, delay_s=8.0, duration_s=900.0
    )
    world = World(Schedule(registry=KRAFT, faults=(voter_crash,)))
    world.roll = world.make_roll()
    # Forget the hosts of the controllers, which are not in the plan.
    world.roll.hosts = {node.id: world.roll.hosts[node.id] for node in world.roll.plan}

    assert world.restart_plan().code == "cluster-not-healthy"

    output = world.output
    assert "may be DOWN: none; not restarted: broker 2\n" in output
    assert "Traceback" not in output


def test_signal_ends_a_run_at_once_if_its_brokers_are_up() -> None:
    """The signal arrives during the health checks, when the first broker is already back."""
    world = World(Schedule(check_count=6, signals=(Signal(after_stop=1, delay_s=20.0),)))

    result = world.run()

    signalled_at = world.signalled[0][0]
    assert result.exit_code == 143
    assert result.at - signalled_at < 1


def test_final_check_takes_3_s_after_a_second_signal_if_the_registry_hangs() -> None:
    """Broker 2 is still starting when two signals arrive, and broker 1 has crashed.

    The second signal ends the run, which checks the nodes one last time. The registry has stopped
    responding, so the run gives up on that check after 3 s.
    """
    faults = (
        Fault(FaultKind.CRASHES, after_stop=2),
        Fault(FaultKind.REGISTRY_UNREACHABLE, after_stop=2, delay_s=31.5, duration_s=99.0),
    )
    signals = Signal(after_stop=2, delay_s=30.0), Signal(after_stop=2, delay_s=31.0)
    world = World(Schedule(brokers=(HEALTHY_BROKER, SLOW_BROKER), faults=faults, signals=signals))

    assert world.run().exit_code == ExitStatus.BROKER_DOWN

    second_signal_at = world.signalled[-1][0]
    ended_at = world.roll.progress.step_began
    assert ended_at - second_signal_at == pytest.approx(3, abs=0.1)


def test_broker_is_still_reported_down_if_the_final_recheck_cannot_see_it() -> None:
    """Broker 1 crashes after its restart, and a signal stops the run.

    The final check finds that the broker has left the cluster. Before the recheck 1 s later, the
    registry and the metrics become unreachable.
    """
    world = SingleRestartWorld(
        BrokerBehaviour(crashes_after_s=(8.0,)),
        Fault(FaultKind.REGISTRY_UNREACHABLE, after_stop=1, delay_s=40.5, duration_s=99.0),
        Fault(FaultKind.PROXY_DOWN, after_stop=1, delay_s=40.5, duration_s=99.0),
        signals=(Signal(after_stop=1, delay_s=40.0),),
    )

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    assert world.ending.code == "broker-failed-again"


@pytest.mark.parametrize(("culprit_id", "late_id"), [(1, 2), (2, 1)])
def test_late_broker_does_not_hide_that_a_foreign_kafka_was_stopped(
    culprit_id: int, late_id: int
) -> None:
    """Two brokers restart together, and each has a different problem.

    The stop command of broker ``culprit_id`` also stops a node of another cluster. Broker
    ``late_id`` misses the 60 s limit, but comes back before the other broker does. The last error
    must still report the node of the other cluster.
    """
    also_stops_foreign_node = BrokerBehaviour(
        exits_after_s=50.0,
        log_recovery_s=50.0,
        stop=CommandBehaviour(stops_nodes=OWN_AND_FOREIGN_NODE),
    )
    behaviours = {
        culprit_id: also_stops_foreign_node,
        late_id: BrokerBehaviour(registers_after_s=80.0),
    }
    world = World(Schedule(brokers=(behaviours[1], behaviours[2]), max_unavailable=2))

    assert world.run().exit_code == ExitStatus.BROKER_DOWN

    last_error = world.ending.message
    culprit = f"broker {culprit_id} (n{culprit_id})"
    assert f"While {culprit} was being restarted, another Kafka process" in last_error
    assert last_error.endswith(f"(n{late_id}) has since come back")
    assert world.ending.code == "stopped-another-node"
    assert f"(n{culprit_id}) may be DOWN" not in last_error


@pytest.mark.parametrize(
    ("registers_after_s", "max_unavailable", "expected_code"),
    [(70.0, 1, "stopped-another-node"), (900.0, 2, "broker-still-starting")],
)
def test_stopped_foreign_kafka_is_reported_if_the_broker_on_its_host_is_late(
    registers_after_s, max_unavailable, expected_code
):
    """The stop command of broker 1 also stops a node of another cluster on the same host.

    Broker 1 then misses the 60 s limit. The last error mentions the other node once, whether broker
    1 is only slightly late or is still starting when the run exits.
    """
    late_broker = BrokerBehaviour(
        registers_after_s=registers_after_s, stop=CommandBehaviour(stops_nodes=OWN_AND_FOREIGN_NODE)
    )
    world = World(Schedule(brokers=(late_broker, HEALTHY_BROKER), max_unavailable=max_unavailable))

    assert world.run().exit_code == ExitStatus.BROKER_DOWN

    last_error = next(line for line in reversed(world.console.errors) if " ERROR " in line)
    assert last_error.count("another Kafka process on its host exited") == 1
    assert f"[{expected_code}]" in last_error


def test_broker_down_error_is_kept_if_no_node_is_marked_as_stopped() -> None:
    roll = SingleRestartWorld().make_roll()
    outcome = run_and_conclude(roll, raising(BrokerDown("down", code="broker-down")))

    assert outcome.status == 5
    assert outcome.code == "broker-down"


def test_log_of_a_broker_that_failed_again_is_read_from_the_time_of_its_stop() -> None:
    world = SingleRestartWorld(BrokerBehaviour(crashes_after_s=(8.0,)))
    read_from = list[float]()

    def last_log_errors(since_s: float) -> LastLogErrors:
        read_from.append(world.clock.now() - since_s)
        return LastLogErrors()

    world.host.last_log_errors = last_log_errors  # type: ignore[method-assign,assignment]

    world.run_expecting(exit_code=ExitStatus.BROKER_DOWN)

    assert read_from == pytest.approx([world.stops[0].at], abs=0.1)


# After a bug


def stop_all_then_hit_a_bug(world: World) -> tuple[str, list[int]]:
    """Return the final message, and the seconds from the bug to each start command."""
    roll = world.roll = world.make_roll()
    for broker in roll.plan:
        restart = roll.restarts[broker.id] = restart_of(roll, broker)
        restart.prepare_stop()
        roll.mark_stopping(broker)
        Stop(restart).run(no_blocker)
    failed_at = world.clock.now()
    outcome = run_and_conclude(roll, raising(INTERNAL_ERROR))
    return outcome.message, [round(start.at - failed_at) for start in world.starts]


@pytest.mark.parametrize(
    ("start_attempts", "expected_delays_s", "expected_text"),
    [
        pytest.param([CommandBehaviour()], [0], "exited with code 0", id="succeeds"),
        pytest.param(
            [FAILING_COMMAND, CommandBehaviour()], [0, 15], "exited with code 0", id="fails once"
        ),
        pytest.param(
            [FAILING_COMMAND] * 9, [0, 15, 30, 45, 60], "exited with code 3", id="always fails"
        ),
        pytest.param([CommandBehaviour(exits_after_s=40.0)], [0], "exited with code 0", id="slow"),
        pytest.param(
            [CommandBehaviour(takes_effect=False, exits_after_s=None)] * 9,
            [0, 75, 90],
            "the start command has not finished",
            id="first start hangs for the whole limit, but three are still sent",
        ),
    ],
)
def test_after_a_bug_the_start_is_retried_every_15_s_until_the_time_limit(
    start_attempts: Sequence[CommandBehaviour], expected_delays_s: list[int], expected_text: str
) -> None:
    """An internal error occurs while the broker is stopped, and the time limit is 60 s.

    The delays are measured from the error to each start command. At least three attempts are made
    before the run gives up, even if the second and third come after the limit.
    """
    message, start_delays_s = stop_all_then_hit_a_bug(
        SingleRestartWorld(replace(SLOW_BROKER, start_attempts=tuple(start_attempts)))
    )
    assert start_delays_s == expected_delays_s
    assert f"{expected_text}. Check whether it is running" in message


def test_after_a_bug_a_start_sent_before_the_old_process_exited_is_repeated() -> None:
    """The first start exits with code 0 but has no effect, because the old process still runs.

    That process exits during the 15 s that the run waits after the start.
    """
    world = SingleRestartWorld(BrokerBehaviour(exits_after_s=10.0))
    roll = world.roll = world.make_roll()
    broker = roll.plan[0]
    restart = roll.restarts[broker.id] = restart_of(roll, broker)
    restart.prepare_stop()
    roll.mark_stopping(broker)
    # The bug occurs in the first wait after the stop command.
    restart.rest = raising(INTERNAL_ERROR)  # type: ignore[method-assign]

    outcome = run_and_conclude(roll, lambda: Stop(restart).run(no_blocker))

    assert outcome.code == "defect"
    assert restart.is_back_by_now()
    assert len(world.starts) == 2


def test_after_a_bug_no_broker_waits_for_the_start_of_another() -> None:
    world = World(Schedule(brokers=(SLOW_BROKER, SLOW_BROKER)))
    _, start_delays_s = stop_all_then_hit_a_bug(world)
    assert start_delays_s == [0, 0]


def test_after_a_bug_no_start_is_sent_to_a_broker_that_got_no_stop_command() -> None:
    world = SingleRestartWorld(unplanned_brokers=1)
    roll = world.make_roll()
    outcome = run_and_conclude(roll, raising(INTERNAL_ERROR))

    assert "no broker was stopped at the time" in outcome.message

    # Pretend that a neighbour's stop command has stopped the broker.
    roll.mark_stopping(roll.plan[0])
    outcome = run_and_conclude(roll, raising(INTERNAL_ERROR))
    assert "broker 1 (n1) was not sent a stop command" in outcome.message
    assert world.starts == []
    assert outcome.commands == (world.host.start_by_hand,)
    assert "may be DOWN: broker 1; not restarted: none" in world.output


@pytest.mark.parametrize(
    ("registry", "responds_after_s"),
    [(KRAFT, 1.0), (ZOOKEEPER, 0.1), (ZOOKEEPER, 9.0)],
    ids=["no metrics", "only its metrics show it", "it exits before its metrics are up"],
)
def test_restarts_that_no_unit_counts_are_reported_as_a_crash_loop(registry, responds_after_s):
    """As under Supervisor, only the new processes show that the broker keeps exiting."""
    broker = BrokerBehaviour(
        crashes_after_s=(3.0,) * 99,
        responds_after_s=responds_after_s,
        registers_after_s=20.0,
        restarts_on_crash=True,
        restart_delay_s=1.0,
        uses_openrc=True,  # it has no unit
    )
    world = World(Schedule(brokers=(broker, HEALTHY_BROKER, HEALTHY_BROKER), registry=registry))

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    assert world.ending.code == "crash-loop"
    assert "wait until" not in "".join(world.console.errors)
    assert "systemd" not in world.output


def test_single_restart_that_no_unit_counts_is_no_crash_loop():
    broker = replace(
        SLOW_BROKER, crashes_after_s=(9.0,), restarts_on_crash=True, unit_counts_restarts=False
    )
    world = World(Schedule(brokers=(broker, HEALTHY_BROKER)))

    world.run()

    assert len(world.servers[0].jvms) == 3
    assert world.ending.code == "broker-still-starting"


def test_guard_of_a_broker_that_came_back_late_is_disarmed() -> None:
    """The run gives up on broker 1 after 60 s, and waits longer for broker 2, in the same batch."""
    late = BrokerBehaviour(log_recovery_s=75.0, log_count=1)
    slow = BrokerBehaviour(exits_after_s=50.0, log_recovery_s=50.0)
    world = World(Schedule(brokers=(late, slow, HEALTHY_BROKER, HEALTHY_BROKER), max_unavailable=2))

    result = world.run()

    assert world.ending.code == "broker-back-late"
    assert result.guarded == set()


@pytest.mark.parametrize("is_lock_stolen", [False, True])
def test_disconnected_guard_is_disarmed_only_under_the_lock(is_lock_stolen: bool) -> None:
    faults = [Fault(FaultKind.SSH_CUT, node_index=0, after_stop=1, delay_s=6.0)]
    if is_lock_stolen:
        faults.append(Fault(FaultKind.LOCK_STOLEN, after_stop=1, delay_s=6.0, duration_s=900.0))
    world = World(Schedule(brokers=(HEALTHY_BROKER,) * 3, plan_size=1, faults=tuple(faults)))

    assert world.run().guarded == ({1} if is_lock_stolen else set())


@pytest.mark.parametrize(
    ("limit_s", "exit_code"),
    [(20, 4), (30, 5), (60, 4)],
    ids=["up between two crashes", "down at the final check", "started by its guard meanwhile"],
)
def test_broker_that_keeps_crashing_keeps_its_disconnected_guard(limit_s, exit_code) -> None:
    brokers = (BrokerBehaviour(crashes_after_s=(12.0,) * 3), HEALTHY_BROKER, HEALTHY_BROKER)
    cut = Fault(FaultKind.SSH_CUT, node_index=0, after_stop=1, delay_s=6.0)
    world = World(
        Schedule(brokers=brokers, registry=KRAFT, faults=(cut,), unhealthy_time_limit_s=limit_s)
    )

    result = world.run()

    assert result.exit_code == exit_code
    assert result.eventually_up == {node.id for node in world.nodes}
