"""What the plan and the last message say about offline replicas on a running broker."""

import pytest

from kafka_rolling_restart.errors import ExitStatus, Refused
from kafka_rolling_restart.roll.preflight.preflight import check_dry_run
from tests.simulation.background_load import BackgroundPartition, PartitionOnFailedDisk
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import BrokerBehaviour, Schedule

SHORT_RUN = ("--check-count=2", "--unhealthy-time-limit=100")
FAILED = PartitionOnFailedDisk("orders", assigned=(1, 2, 3), out_of_sync=(2,))
LAGGING = BackgroundPartition("clicks", assigned=(1, 2, 3), out_of_sync=(2,))
FINDING = "2 is running, but has 1 offline replica: orders-0. Check its log directories"


def quiet_world(*partitions, when=lambda _world: True):
    world = CliWorld(Schedule(brokers=(BrokerBehaviour(),) * 3))
    world.is_quiet = True
    world.background.at = lambda _moment: list(partitions) if when(world) else []
    return world


def dry_run(world, *arguments):
    world.arguments = ("--dry-run", *arguments)
    return check_dry_run(world.make_roll(), lock_holder="")


@pytest.mark.parametrize(("partition", "has_failed"), [(FAILED, True), (LAGGING, False)])
def test_dry_run_with_a_stuck_broker_passes_but_is_not_called_healthy(partition, has_failed):
    outcome = dry_run(quiet_world(partition))

    assert (outcome.status, outcome.code) == (ExitStatus.DONE, "dry-run-passed")
    assert "waiting only for broker 2" in outcome.message
    assert "healthy" not in outcome.message
    assert ("failed disk" in outcome.message) is has_failed
    assert ("may also be shutting down" in outcome.message) is has_failed


def test_plan_warns_urgently_before_any_health_check():
    world = quiet_world(FAILED)
    world.make_roll()

    assert FINDING in world.output
    assert "It may also be shutting down" in world.output


def test_dry_run_names_a_failed_disk_outside_its_plan():
    with pytest.raises(Refused, match=f"{FINDING}.*--broker-ids 2"):
        dry_run(quiet_world(FAILED), "--broker-ids=1")


def test_two_brokers_with_failed_disks_must_be_restarted_by_hand():
    other = PartitionOnFailedDisk("clicks", assigned=(1, 2, 3), out_of_sync=(3,))

    with pytest.raises(Refused, match=f"{FINDING}.*Broker 3 is running.*by hand"):
        dry_run(quiet_world(FAILED, other))


def test_last_message_names_a_disk_that_the_restart_did_not_bring_back():
    world = quiet_world(FAILED)

    assert world.run_cli(*SHORT_RUN).exit_code == ExitStatus.ENDED_EARLY
    assert world.stopped_ids == [2]
    assert FINDING in world.ending.message
    assert "restarts broker 2 (n2) again" in world.ending.message
    assert "--started-before" not in world.ending.message
    assert "--broker-ids 2," in world.ending.commands[0]
    assert world.roll.pace.faulty_at is not None  # or --started-before would skip that broker


def test_accepted_offline_replicas_are_not_blamed_for_another_fault():
    world = quiet_world(FAILED, LAGGING)
    world.run_cli(*SHORT_RUN, "--accept-out-of-sync=orders")

    assert world.ending.code == "cluster-not-healthy"
    assert "failed disk" not in world.ending.message


@pytest.mark.parametrize(
    "is_offline",
    [
        pytest.param(lambda world: 2 not in world.stopped_ids, id="before the plan"),
        pytest.param(lambda world: world.stopped_ids == [1], id="during the roll"),
    ],
)
def test_roll_finishes_with_one_warning_if_the_disk_was_repaired(is_offline):
    world = quiet_world(FAILED, when=is_offline)

    assert world.run_cli(*SHORT_RUN).exit_code == 0
    assert world.output.count(FINDING) == 1


def test_replicas_that_are_briefly_offline_after_a_restart_are_no_failed_disk():
    world = quiet_world(
        FAILED, when=lambda world: world.stops and world.clock.now() < world.stops[0].at + 40
    )
    world.is_quiet = False

    assert world.run_cli(*SHORT_RUN, "--broker-ids=2").exit_code == 0
    assert "orders: 1" in world.output
    assert "failed disk" not in world.output
