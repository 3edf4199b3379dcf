"""With ZooKeeper, the controller counts the partitions of a stuck deletion as offline."""

import pytest
from kazoo.exceptions import NoAuthError

from kafka_rolling_restart.cluster.health.checker import Checker
from kafka_rolling_restart.cluster.health.overview import inspect
from kafka_rolling_restart.cluster.watch import ClusterWatch
from kafka_rolling_restart.errors import ExitStatus
from kafka_rolling_restart.incident import Kind
from kafka_rolling_restart.model.verdict import Health
from tests.simulation.schedule import ZOOKEEPER, BrokerBehaviour, Schedule
from tests.simulation.world import World
from tests.support.worlds.incidents import LeaderlessPartition


def world_with_stuck_deletions(has_usable_listener=True):
    brokers = (BrokerBehaviour(),) * 3
    world = World(Schedule(brokers, registry=ZOOKEEPER, has_usable_listener=has_usable_listener))
    world.ensemble.leave_deletion_stuck("old", partitions=2)
    world.ensemble.leave_deletion_stuck("older", partitions=3)
    return world


def test_roll_finishes_in_silence():
    world = world_with_stuck_deletions()

    assert world.run().exit_code == 0
    assert sorted(world.stopped_ids) == [1, 2, 3]
    assert world.console.errors == []
    assert world.outcome.incidents == ()


@pytest.mark.parametrize("counted_by_controller", [0, 5])
def test_health_reports_no_offline_partition(counted_by_controller):
    """Only a controller that was elected after the deletion counts its partitions."""
    world = world_with_stuck_deletions()
    world.ensemble.stuck_partitions = counted_by_controller
    proxies = dict(enumerate(world.proxies, start=1))
    checker = Checker(
        world.registry, lambda nodes: ClusterWatch(nodes, world.registry, proxies, world.clock)
    )

    inspection = inspect(checker, checker.check(), (), world.clock)

    assert (inspection.verdict.health, inspection.offline) == (Health.HEALTHY, 0)


def test_partition_that_the_metadata_shows_as_offline_still_stops_the_roll():
    """The metric is not higher than the deletions explain, so only the metadata shows it."""
    world = world_with_stuck_deletions()
    offline = [LeaderlessPartition("orders", (1, 2))]
    world.background.at = lambda _moment: offline if world.starts else []

    assert world.run().exit_code == ExitStatus.ENDED_EARLY
    assert len(world.stopped_ids) == 1
    (incident,) = world.outcome.incidents
    assert incident.kind is Kind.OFFLINE
    assert "1 OFFLINE partition (orders" in incident.summary


def assert_refused(world, count):
    assert world.run().exit_code == ExitStatus.REFUSED
    assert f"{count} offline partition" in world.ending.message
    assert world.stopped_ids == []


def test_higher_count_in_the_metrics_still_stops_the_roll():
    world = world_with_stuck_deletions()
    world.ensemble.stuck_partitions += 1

    assert_refused(world, count=1)


def test_nothing_is_subtracted_without_metadata():
    assert_refused(world_with_stuck_deletions(has_usable_listener=False), count=5)


@pytest.mark.parametrize(
    ("method", "denied_path"),
    [("children", "/admin/delete_topics"), ("get", "/brokers/topics/older")],
)
def test_nothing_is_subtracted_if_the_deletions_cannot_be_read(method, denied_path):
    world = world_with_stuck_deletions()
    read = getattr(world.ensemble, method)

    def read_unless_denied(path):
        if path == denied_path:
            raise NoAuthError
        return read(path)

    setattr(world.ensemble, method, read_unless_denied)

    assert_refused(world, count=5)


def test_deletion_that_has_just_finished_does_not_hide_the_others():
    world = world_with_stuck_deletions()
    world.ensemble.create("/admin/delete_topics/finished")

    assert world.run().exit_code == 0
