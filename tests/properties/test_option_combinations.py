"""--max-unavailable combined with the options that select brokers, order them or pause the roll.

The tests cover the path from the command line to the resume command.
"""

from dataclasses import replace
from pathlib import Path

import pytest

from kafka_rolling_restart.errors import Refused
from kafka_rolling_restart.roll import preflight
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
    every_attempt,
)

SIX = Schedule(
    brokers=(BrokerBehaviour(),) * 6
)  # the racks hold brokers 1 and 4, 2 and 5, and 3 and 6
TWO = ("--max-unavailable", "2")
RACKS = [[1, 4], [2, 5], [3, 6]]


@pytest.mark.parametrize(
    ("words", "batches"),
    [
        ("", RACKS),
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
    words: str, batches: list[list[int]]
) -> None:
    world = CliWorld(SIX)
    assert world.run_cli(*TWO, *words.split()).exit_code == 0
    assert world.stopped_batches() == batches
    assert world.predicted_batches() == batches


def test_brokers_that_were_restarted_before_are_in_no_batch() -> None:
    world = CliWorld(SIX)
    world.restart_by_hand(1, 5)
    assert world.run_cli(*TWO, "--started-before", "5m").exit_code == 0
    assert world.stopped_batches() == world.predicted_batches() == [[2, 4], [3, 6]]


def test_batches_follow_the_canary_in_the_same_or_a_resumed_run() -> None:
    canary = (*TWO, "--canary", "1")
    at_once = CliWorld(replace(SIX, operator=Operator(confirms=True)))
    assert at_once.run_cli(*canary).exit_code == 0
    assert at_once.stopped_batches() == at_once.predicted_batches() == [[1], [2, 5], [3, 6], [4]]
    later = CliWorld(replace(SIX, operator=Operator(confirms=None)))
    assert later.run_cli(*canary).exit_code == 4 and later.stopped_batches() == [[1]]
    assert later.run_resume_command().exit_code == 0
    assert later.stopped_batches() == [[2, 5], [3, 6], [4]]


def test_resume_command_keeps_the_batch_order_and_restarts_no_broker_twice() -> None:
    world = CliWorld(replace(SIX, signals=(Signal(after_stop=2, delay_s=1.0),)))
    assert world.run_cli(*TWO, "--broker-ids", "5,2,6,1,3,4").exit_code == 128 + 15
    assert world.stopped_batches() == [[5, 2]]
    world.restart_by_hand(3)
    assert world.run_resume_command().exit_code == 0
    assert world.stopped_batches() == [[6, 4], [1]]


def test_resumed_run_continues_in_batches_after_a_failed_start() -> None:
    needs_help = BrokerBehaviour(
        start_attempts=every_attempt(CommandBehaviour(takes_effect=False, exit_code=1))
    )
    natures = (*SIX.brokers[:3], needs_help, *SIX.brokers[4:])
    world = CliWorld(replace(SIX, brokers=natures))
    assert world.run_cli(*TWO).exit_code == 5 and world.stopped_batches() == [[1, 4]]
    world.restart_by_hand(4)
    assert world.run_resume_command().exit_code == 0
    assert world.stopped_batches() == [[2, 5], [3, 6]]


@pytest.mark.parametrize(("words", "waits"), [("--during-reassignment wait", True), ("", False)])
def test_reassignment_is_waited_for_only_with_the_option(words: str, waits: bool) -> None:
    world = CliWorld(SIX)
    world.reassigned_until = world.clock.now() + 300.0
    assert world.run_cli(*TWO, *words.split()).exit_code == 0
    assert (world.stops[0].at >= world.reassigned_until) is waits
    assert world.stopped_batches() == RACKS


@pytest.mark.parametrize(("command", "status", "stopped"), [("true", 0, 6), ("false", 3, 0)])
def test_no_broker_is_stopped_while_the_check_command_fails(
    command: str, status: int, stopped: int
) -> None:
    world = CliWorld(SIX)
    end = world.run_cli("--check-command", command, "--unhealthy-time-limit", "60")
    assert (end.exit_code, len(world.stops)) == (status, stopped)


def test_reboot_of_the_host_that_runs_the_tool_is_refused(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    here = tmp_path / "boot_id"
    here.write_text("machine-3 boot 0\n")  # the boot id of broker 3's simulated host
    monkeypatch.setattr(preflight, "BOOT_ID_FILE", here)
    world = CliWorld(SIX)
    with pytest.raises(Refused):
        world.run_cli("--reboot")
    said = world.output
    assert said.count("[reboot-ends-this-run]") == 1
    assert "the host of broker 3 (n3) would kill this run" in said


def test_a_reboot_is_refused_on_a_host_with_several_nodes() -> None:
    world = CliWorld(replace(SIX, nodes_on_first_host=2))
    commands = [f"--{verb}-command=service kafka{{id}} {verb}" for verb in ("stop", "start")]
    with pytest.raises(Refused):
        world.run_cli("--reboot", *commands)
    said = world.output
    assert "--reboot on the host of broker 1 (n1) would also stop broker 2 (n1)" in said
    assert said.count("[several-brokers-on-one-host]") == 2


def test_unreachable_host_is_reported_in_the_plan_with_and_without_metrics() -> None:
    for words in ("--metrics", "none"), ():
        world = CliWorld(
            replace(SIX, faults=(Fault(FaultKind.SSH_REFUSED, node_index=2, duration_s=900.0),))
        )
        with pytest.raises(Refused):
            world.run_cli(*words)
        assert "broker 3 (n3): " in world.output and not world.stops


def test_run_is_refused_while_the_stop_command_of_a_killed_run_is_running() -> None:
    """The killed run's lock may still exist during the preflight of a run for another broker."""
    drains = BrokerBehaviour(stop=CommandBehaviour(effect_after_s=735.0, exits_after_s=740.0))
    killed = (Signal(after_stop=1, delay_s=5.0, kill=True),)
    for other_run in ("", "ann on here, pid 7"):
        world = CliWorld(replace(SIX, brokers=(drains, *SIX.brokers[1:]), signals=killed))
        assert world.run_cli("--broker-ids", "1").exit_code is None
        world.registry.other_run = other_run
        with pytest.raises(Refused) as refused:
            world.run_cli("--broker-ids", "2")
        said = f"{world.console.lines} {refused.value}"
        assert "a stop or task command from an earlier run is still running" in said
        assert len(world.stops) == 1


def test_the_guard_also_starts_a_neighbour_that_has_another_host_name_and_is_not_in_the_plan() -> (
    None
):
    stops_both = BrokerBehaviour(stop=CommandBehaviour(exits_after_s=3.0, stops_nodes=ALL_NODES))
    natures = (stops_both, BrokerBehaviour(exits_after_s=30.0), *SIX.brokers[2:])
    killed = (Signal(after_stop=1, delay_s=2.0, kill=True),)
    schedule = replace(
        SIX, brokers=natures, nodes_on_first_host=2, share_host_name=False, signals=killed
    )
    commands = [f"--{verb}-command=service kafka{{id}} {verb}" for verb in ("stop", "start")]
    end = CliWorld(schedule).run_cli("--broker-ids", "1", *commands)
    assert end.eventually_up >= {1, 2}


def test_a_completed_upgrade_is_not_repeated_for_a_neighbour_that_was_stopped_again() -> None:
    natures = (
        BrokerBehaviour(),
        BrokerBehaviour(stop=CommandBehaviour(exits_after_s=3.0, stops_nodes=ALL_NODES)),
        *SIX.brokers[2:],
    )
    upgrade = TaskBehaviour(duration_s=5.0, on_host=True)
    world = CliWorld(replace(SIX, brokers=natures, nodes_on_first_host=2, post_stop=upgrade))
    commands = [f"--{verb}-command=service kafka{{id}} {verb}" for verb in ("stop", "start")]
    assert world.run_cli("--while-stopped", "upgrade", *commands).exit_code == 4
    assert world.console.lines[-1].endswith("--broker-ids 3-6\n")


@pytest.mark.parametrize("kind", [FaultKind.VOTER_CRASHES, FaultKind.VOTER_FREEZES])
def test_controller_failure_on_its_own_host_is_not_blamed_on_this_run(
    kind: FaultKind, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Before Kafka 3.9, DescribeQuorum does not return the controllers' endpoints."""
    described = Controllers.describe
    monkeypatch.setattr(
        Controllers, "describe", lambda self: replace(described(self), hosts=(), ports=())
    )
    fails = Fault(kind, node_index=1, after_stop=2, delay_s=1.0, duration_s=90.0)
    world = CliWorld(replace(SIX, unhealthy_time_limit_s=600.0, faults=(fails,)))
    assert world.run_cli("--roles", "brokers").exit_code == 0
