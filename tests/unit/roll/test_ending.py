"""The end of a run: its last look at the nodes, and the start commands after a bug."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import BrokerDown
from kafka_rolling_restart.hosts.base import LastLogErrors
from kafka_rolling_restart.restart.stop import Stop
from kafka_rolling_restart.roll.batch.make_restart import restart_of
from kafka_rolling_restart.roll.ending import run_and_conclude
from tests.simulation.schedule import (
    KRAFT,
    OWN_AND_FOREIGN_NODE,
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
    Schedule,
    Signal,
)
from tests.simulation.world import World
from tests.support.worlds.schedules import FAILING_COMMAND
from tests.support.worlds.single_restart import INTERNAL_ERROR, SingleRestartWorld, raising

SLOW = BrokerBehaviour(registers_after_s=900.0)  # it is not back within the limit of 60 s
LEAVE_OUT = ". If it was decommissioned, leave its id out of the command for the remaining brokers"


@pytest.mark.parametrize(
    ("place", "stop", "advice"),
    [
        (1, 1, LEAVE_OUT),
        (2, 1, ""),  # it is not in the plan
        (0, 1, None),  # this run has restarted it: the last message is about it
        (1, 0, None),  # this run has touched nothing
    ],
)
def test_start_command_is_shown_for_a_broker_that_died(
    place: int, stop: int, advice: str | None
) -> None:
    dies = Fault(FaultKind.CRASHES, node_index=place, after_stop=stop, delay_s=10.0 * stop)
    world = World(Schedule((BrokerBehaviour(),) * 3, plan_size=2, check_count=6, faults=(dies,)))
    world.run()
    told = [
        line.partition("start it: ")[2] for line in world.console.lines if "not stopped it" in line
    ]
    line = f"`ssh n{place + 1} 'service kafka{place + 1} start'`{advice} [another-broker-away]\n"
    assert told == ([] if advice is None else [line])


def test_summary_is_printed_despite_an_absent_controller_with_an_unknown_host() -> None:
    dies = Fault(FaultKind.VOTER_CRASHES, node_index=2, after_stop=1, delay_s=8.0, duration_s=900.0)
    world = World(Schedule(registry=KRAFT, faults=(dies,)))
    world.roll = world.make_roll()
    world.roll.hosts = {node.id: world.roll.hosts[node.id] for node in world.roll.plan}
    assert world.restart_plan().code == "cluster-not-healthy"
    said = world.output
    assert "may be DOWN: none; not restarted: broker 2\n" in said and "Traceback" not in said


def test_a_signal_ends_a_run_at_once_if_its_brokers_are_up() -> None:
    world = World(Schedule(check_count=6, signals=(Signal(after_stop=1, delay_s=20.0),)))
    end = world.run()
    assert end.exit_code == 143 and end.at - world.signalled[0][0] < 1


def test_final_check_takes_3_s_after_a_second_signal_if_the_registry_hangs() -> None:
    faults = (
        Fault(FaultKind.CRASHES, after_stop=2),
        Fault(FaultKind.REGISTRY_UNREACHABLE, after_stop=2, delay_s=31.5, duration_s=99.0),
    )
    signals = Signal(after_stop=2, delay_s=30.0), Signal(after_stop=2, delay_s=31.0)
    world = World(Schedule((BrokerBehaviour(), SLOW), faults=faults, signals=signals))
    assert world.run().exit_code == 5
    assert world.roll.progress.step_began - world.signalled[-1][0] == pytest.approx(3, abs=0.1)


@pytest.mark.parametrize("order", [1, -1], ids=["by the first", "by the second"])
def test_late_broker_does_not_hide_that_a_foreign_kafka_was_stopped(order: int) -> None:
    stops_both = BrokerBehaviour(
        exits_after_s=50.0,
        log_recovery_s=50.0,
        stop=CommandBehaviour(stops_nodes=OWN_AND_FOREIGN_NODE),
    )
    world = World(
        Schedule((stops_both, BrokerBehaviour(registers_after_s=80.0))[::order], max_unavailable=2)
    )
    assert world.run().exit_code == 5
    last, (culprit, late) = world.console.errors[-1], (1, 2)[::order]
    assert f"while broker {culprit} (n{culprit}) was being restarted, another Kafka process" in last
    assert f"(n{late}) has since come back [stopped-another-node]" in last
    assert f"(n{culprit}) may be DOWN" not in last


@pytest.mark.parametrize(
    ("registers", "together", "code"),
    [(70.0, 1, "stopped-another-node"), (900.0, 2, "broker-still-starting")],
)
def test_stopped_foreign_kafka_is_reported_if_the_broker_on_its_host_is_late(
    registers, together, code
):
    late = BrokerBehaviour(
        registers_after_s=registers, stop=CommandBehaviour(stops_nodes=OWN_AND_FOREIGN_NODE)
    )
    world = World(Schedule((late, BrokerBehaviour()), max_unavailable=together))
    assert world.run().exit_code == 5
    last = next(line for line in reversed(world.console.errors) if " ERROR " in line)
    assert last.count("another Kafka process on its host exited") == 1 and f"[{code}]" in last


def test_broker_down_error_is_kept_if_no_node_is_marked_as_stopped() -> None:
    outcome = run_and_conclude(
        SingleRestartWorld().make_roll(), raising(BrokerDown("down", code="broker-down"))
    )
    assert (outcome.status, outcome.code) == (5, "broker-down")


def test_log_of_a_broker_that_failed_again_is_read_from_the_time_of_its_stop() -> None:
    scene, read_from = SingleRestartWorld(BrokerBehaviour(crashes_after_s=(8.0,))), list[float]()

    def last_log_errors(since_s: float) -> LastLogErrors:
        read_from.append(scene.clock.now() - since_s)
        return LastLogErrors()

    scene.host.last_log_errors = last_log_errors  # type: ignore[method-assign,assignment]
    scene.run_expecting(exit_code=5)
    assert read_from == pytest.approx([scene.stops[0].at], abs=0.1)


# After a bug


def stop_all_and_fail(world: World) -> tuple[str, list[int]]:
    """Return the last message, and how long (s) after the bug each start command came."""
    roll = world.roll = world.make_roll()
    for broker in roll.plan:
        restart = roll.restarts[broker.id] = restart_of(roll, broker)
        restart.prepare_stop()
        roll.mark_stopping(broker)
        Stop(restart).run(str)
    failed_at = world.clock.now()
    outcome = run_and_conclude(roll, raising(INTERNAL_ERROR))
    return outcome.message, [round(sent.at - failed_at) for sent in world.starts]


@pytest.mark.parametrize(
    ("starts", "sent_after", "result"),
    [
        ([CommandBehaviour()], [0], "exited with code 0"),
        ([FAILING_COMMAND, CommandBehaviour()], [0, 15], "exited with code 0"),
        ([FAILING_COMMAND] * 9, [0, 15, 30, 45, 60], "exited with code 3"),
        ([CommandBehaviour(exits_after_s=40.0)], [0], "exited with code 0"),
        # the first one has all the time; there are three at least
        (
            [CommandBehaviour(takes_effect=False, exits_after_s=None)] * 9,
            [0, 75, 90],
            "the start command has not finished",
        ),
    ],
)
def test_after_a_bug_the_start_is_retried_every_15_s_until_the_time_limit(
    starts: Sequence[CommandBehaviour], sent_after: list[int], result: str
) -> None:
    message, found = stop_all_and_fail(
        SingleRestartWorld(replace(SLOW, start_attempts=tuple(starts)))
    )
    assert found == sent_after and f"{result}. Check whether it is running" in message


def test_after_a_bug_no_broker_waits_for_the_start_of_another() -> None:
    assert stop_all_and_fail(World(Schedule((SLOW, SLOW))))[1] == [0, 0]


def test_after_a_bug_no_start_is_sent_to_a_broker_that_got_no_stop_command() -> None:
    scene = SingleRestartWorld(unplanned_brokers=1)
    roll = scene.make_roll()
    assert (
        "no broker was stopped at the time"
        in run_and_conclude(roll, raising(INTERNAL_ERROR)).message
    )
    roll.mark_stopping(roll.plan[0])  # as if the stop command of its neighbour had stopped it
    outcome = run_and_conclude(roll, raising(INTERNAL_ERROR))
    assert "broker 1 (n1) was not sent a stop command" in outcome.message and scene.starts == []
    assert outcome.commands == (scene.host.start_by_hand,)
    assert "may be DOWN: broker 1; not restarted: none" in scene.output
