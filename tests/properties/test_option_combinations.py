"""--max-unavailable combined with the options that select brokers, order them or pause the roll.

The tests cover the path from the command line to the resume command.
"""

import signal
from dataclasses import replace
from pathlib import Path

import pytest

from kafka_rolling_restart.errors import ExitStatus, Refused
from kafka_rolling_restart.roll.preflight import preflight
from tests.simulation.cli_world import CliWorld
from tests.simulation.quorum import Controllers
from tests.simulation.schedule import (
    ALL_NODES,
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
    Operator,
    Schedule,
    Signal,
    TaskBehaviour,
)
from tests.support.effort import effort
from tests.support.worlds.schedules import NEVER_STARTS

# The three racks hold brokers 1 and 4, 2 and 5, and 3 and 6.
SIX_BROKERS = Schedule(brokers=(BrokerBehaviour(),) * 6)
PER_NODE_COMMANDS = (
    "--stop-command=service kafka{id} stop",
    "--start-command=service kafka{id} start",
)
MAX_UNAVAILABLE_2 = ("--max-unavailable", "2")
BATCHES_BY_RACK = [[1, 4], [2, 5], [3, 6]]


@pytest.mark.parametrize(
    ("arguments", "expected_batches"),
    [
        ("", BATCHES_BY_RACK),
        ("--broker-ids 5,2,4,1,6", [[5, 2], [4, 1], [6]]),
        ("--broker-ids 6,2 4", [[6, 2], [4]]),
        ("--skip 2", [[3, 6], [4], [5]]),
        ("--exclude 4", [[1, 3], [2, 5], [6]]),
        ("--order oldest-first", [[6, 3], [5, 2], [4, 1]]),
        ("--order oldest-first --exclude 3,6", [[5, 2], [4, 1]]),
        ("--order rack --exclude 1", [[4, 2], [5, 3], [6]]),
    ],
)
def test_batches_contain_only_the_selected_brokers_in_order(
    arguments: str, expected_batches: list[list[int]]
) -> None:
    """The racks are {1, 4}, {2, 5} and {3, 6}, and a batch prefers brokers of one rack.

    Adjacent ids (including 6 and 1) share a partition, so they are never in the same batch. The
    higher a broker's id, the older its process.
    """
    world = CliWorld(SIX_BROKERS)

    assert world.run_cli(*MAX_UNAVAILABLE_2, *arguments.split()).exit_code == 0
    assert world.stopped_batches() == expected_batches
    assert world.predicted_batches() == expected_batches


def test_brokers_that_were_restarted_before_are_in_no_batch() -> None:
    """Brokers 1 and 5 were just restarted manually, so --started-before skips them.

    Brokers with adjacent ids share a partition, and cannot be in one batch. Broker 2 is therefore
    paired with broker 4, and broker 3 with broker 6.
    """
    world = CliWorld(SIX_BROKERS)
    world.restart_by_hand(1, 5)

    assert world.run_cli(*MAX_UNAVAILABLE_2, "--started-before", "5m").exit_code == 0
    assert world.stopped_batches() == world.predicted_batches() == [[2, 4], [3, 6]]


def test_batches_follow_the_canary_in_the_same_or_a_resumed_run() -> None:
    """The racks are {1, 4}, {2, 5} and {3, 6}, and each rack normally forms a batch.

    Broker 1 is the canary, so it is restarted alone. That leaves broker 4 alone in the last batch.
    """
    arguments = (*MAX_UNAVAILABLE_2, "--canary", "1")

    # The operator confirms after the canary, so the same run continues.
    interactive_world = CliWorld(replace(SIX_BROKERS, operator=Operator(confirms=True)))

    assert interactive_world.run_cli(*arguments).exit_code == 0
    assert (
        interactive_world.stopped_batches()
        == interactive_world.predicted_batches()
        == [[1], [2, 5], [3, 6], [4]]
    )

    # A run that cannot prompt stops after the canary, and the resume command continues.
    unattended_world = CliWorld(replace(SIX_BROKERS, operator=Operator(confirms=None)))
    assert unattended_world.run_cli(*arguments).exit_code == ExitStatus.ENDED_EARLY
    assert unattended_world.stopped_batches() == [[1]]
    assert unattended_world.run_resume_command().exit_code == 0
    assert unattended_world.stopped_batches() == [[2, 5], [3, 6], [4]]


def test_resume_command_keeps_the_batch_order_and_restarts_no_broker_twice() -> None:
    """The racks are {1, 4}, {2, 5} and {3, 6}. The signal stops the run after one batch.

    Broker 3 is then restarted manually, which leaves 6, 1 and 4. Brokers 6 and 1 share a partition,
    so broker 6 is paired with broker 4.
    """
    world = CliWorld(replace(SIX_BROKERS, signals=(Signal(after_stop=2, delay_s=1.0),)))

    assert (
        world.run_cli(*MAX_UNAVAILABLE_2, "--broker-ids", "5,2,6,1,3,4").exit_code
        == 128 + signal.SIGTERM
    )
    assert world.stopped_batches() == [[5, 2]]
    world.restart_by_hand(3)
    assert world.run_resume_command().exit_code == 0
    assert world.stopped_batches() == [[6, 4], [1]]


def test_resumed_run_continues_in_batches_after_a_failed_start() -> None:
    """The batches are the racks {1, 4}, {2, 5} and {3, 6}. Broker 4 fails to start.

    Once the operator has started it, the resume command restarts the two remaining batches.
    """
    behaviours = (*SIX_BROKERS.brokers[:3], NEVER_STARTS, *SIX_BROKERS.brokers[4:])
    world = CliWorld(replace(SIX_BROKERS, brokers=behaviours))

    assert world.run_cli(*MAX_UNAVAILABLE_2).exit_code == ExitStatus.BROKER_DOWN
    assert world.stopped_batches() == [[1, 4]]
    world.restart_by_hand(4)
    assert world.run_resume_command().exit_code == 0
    assert world.stopped_batches() == [[2, 5], [3, 6]]


@pytest.mark.parametrize(
    ("arguments", "should_wait"), [("--during-reassignment wait", True), ("", False)]
)
def test_reassignment_is_waited_for_only_with_the_option(arguments: str, should_wait: bool) -> None:
    world = CliWorld(SIX_BROKERS)
    world.reassigned_until = world.clock.now() + 300.0

    assert world.run_cli(*MAX_UNAVAILABLE_2, *arguments.split()).exit_code == 0
    assert (world.stops[0].at >= world.reassigned_until) is should_wait
    assert world.stopped_batches() == BATCHES_BY_RACK


@pytest.mark.parametrize(("command", "exit_code", "stop_count"), [("true", 0, 6), ("false", 3, 0)])
def test_no_broker_is_stopped_while_the_check_command_fails(
    command: str, exit_code: int, stop_count: int
) -> None:
    world = CliWorld(SIX_BROKERS)

    result = world.run_cli("--check-command", command, "--unhealthy-time-limit", "60")

    assert result.exit_code == exit_code
    assert len(world.stops) == stop_count


def test_reboot_of_the_host_that_runs_the_tool_is_refused(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    boot_id_file = tmp_path / "boot_id"
    boot_id_file.write_text("machine-3 boot 0\n")  # the boot id of broker 3's simulated host
    monkeypatch.setattr(preflight, "BOOT_ID_FILE", boot_id_file)
    world = CliWorld(SIX_BROKERS)

    with pytest.raises(Refused):
        world.run_cli("--reboot")

    assert world.output.count("[reboot-ends-this-run]") == 1
    assert "the host of broker 3 (n3) would kill this run" in world.output


def test_a_reboot_is_refused_on_a_host_with_several_nodes() -> None:
    world = CliWorld(replace(SIX_BROKERS, nodes_on_first_host=2))

    with pytest.raises(Refused):
        world.run_cli("--reboot", *PER_NODE_COMMANDS)

    assert "--reboot on the host of broker 1 (n1) would also stop broker 2 (n1)" in world.output
    assert world.output.count("[several-brokers-on-one-host]") == 2  # once for each of the two


@pytest.mark.parametrize("arguments", [("--metrics", "none"), ()], ids=["no metrics", "default"])
def test_unreachable_host_is_reported_in_the_plan_with_and_without_metrics(
    arguments: tuple[str, ...],
) -> None:
    ssh_outage = Fault(FaultKind.SSH_REFUSED, node_index=2, duration_s=900.0)
    world = CliWorld(replace(SIX_BROKERS, faults=(ssh_outage,)))

    with pytest.raises(Refused):
        world.run_cli(*arguments)

    assert "broker 3 (n3): " in world.output
    assert not world.stops


@pytest.mark.parametrize(
    "lock_holder", ["", "ann on here, pid 7"], ids=["lock expired", "lock held"]
)
def test_run_is_refused_while_the_stop_command_of_a_killed_run_is_running(lock_holder: str) -> None:
    """A run is killed while its very slow stop command for broker 1 keeps running on the host.

    Broker 1 may still go down, so a second run must not stop broker 2. The refusal must give that
    reason, whether or not the killed run's lock has expired.
    """
    slow_stop = BrokerBehaviour(stop=CommandBehaviour(effect_after_s=735.0, exits_after_s=740.0))
    kill = Signal(after_stop=1, delay_s=5.0, kill=True)
    behaviours = (slow_stop, *SIX_BROKERS.brokers[1:])
    world = CliWorld(replace(SIX_BROKERS, brokers=behaviours, signals=(kill,)))
    assert world.run_cli("--broker-ids", "1").exit_code is None  # the run was killed
    world.registry.other_run = lock_holder

    with pytest.raises(Refused) as refusal:
        world.run_cli("--broker-ids", "2")

    output = f"{world.output} {refusal.value}"
    assert "a stop or task command from an earlier run is still running" in output
    assert len(world.stops) == 1


def test_guard_starts_an_unplanned_neighbour_with_another_host_name() -> None:
    """Broker 1's stop also stops broker 2. The run is killed, so only the guard can start them."""
    stops_both = BrokerBehaviour(stop=CommandBehaviour(exits_after_s=3.0, stops_nodes=ALL_NODES))
    behaviours = (stops_both, BrokerBehaviour(exits_after_s=30.0), *SIX_BROKERS.brokers[2:])
    signals = (Signal(after_stop=1, delay_s=2.0, kill=True),)
    schedule = replace(
        SIX_BROKERS,
        brokers=behaviours,
        nodes_on_first_host=2,
        share_host_name=False,
        signals=signals,
    )

    result = CliWorld(schedule).run_cli("--broker-ids", "1", *PER_NODE_COMMANDS)

    assert result.eventually_up >= {1, 2}


def test_a_completed_upgrade_is_not_repeated_for_a_neighbour_that_was_stopped_again() -> None:
    """Broker 1 is upgraded. Then broker 2's stop also stops broker 1, which aborts the run.

    Both brokers have been upgraded by the end of the run, so the resume command must list only
    brokers 3 to 6.
    """
    behaviours = (
        BrokerBehaviour(),
        BrokerBehaviour(stop=CommandBehaviour(exits_after_s=3.0, stops_nodes=ALL_NODES)),
        *SIX_BROKERS.brokers[2:],
    )
    upgrade = TaskBehaviour(duration_s=5.0, on_host=True)
    world = CliWorld(
        replace(SIX_BROKERS, brokers=behaviours, nodes_on_first_host=2, post_stop=upgrade)
    )

    assert (
        world.run_cli("--while-stopped", "upgrade", *PER_NODE_COMMANDS).exit_code
        == ExitStatus.ENDED_EARLY
    )
    assert world.console.lines[-1].endswith("--broker-ids 3-6\n")


@pytest.mark.parametrize(
    "kind",
    effort([FaultKind.VOTER_CRASHES], full=[FaultKind.VOTER_CRASHES, FaultKind.VOTER_FREEZES]),
)
def test_controller_failure_on_its_own_host_is_not_blamed_on_this_run(
    kind: FaultKind, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A dedicated controller fails by coincidence, right after a broker's stop.

    The run would abort if it concluded that its stop command had hit the controller. It must finish
    instead, although it does not know the controller's host. The test hides that host, as
    DescribeQuorum does before Kafka 3.9.
    """
    original_describe = Controllers.describe
    monkeypatch.setattr(
        Controllers, "describe", lambda self: replace(original_describe(self), hosts=(), ports=())
    )
    controller_failure = Fault(kind, node_index=1, after_stop=2, delay_s=1.0, duration_s=90.0)
    world = CliWorld(
        replace(SIX_BROKERS, unhealthy_time_limit_s=600.0, faults=(controller_failure,))
    )

    assert world.run_cli("--roles", "brokers").exit_code == 0
