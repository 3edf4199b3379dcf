"""During a migration, runs that use ZooKeeper and runs that use --bootstrap-server must lock each
other out."""

from collections.abc import Iterator, Sequence

import pytest

from kafka_rolling_restart.errors import EndedEarly, LockHeld
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.registry.zookeeper import BothLocks
from tests.support.fakes.groups import LockCluster


class FakeZooKeeperLock:
    """A lock in ZooKeeper that can be lost."""

    loss = "with the session"
    was_lost = False
    marker = ""
    shown_brokers: Sequence[Broker] = ()

    def ensure_held(self) -> bool:
        was_lost = self.was_lost
        self.was_lost = False
        return was_lost

    def show(self, brokers: Sequence[Broker]) -> None:
        self.shown_brokers = brokers

    def write_marker(self, text: str) -> None:
        self.marker = text


class BothLocksHarness:
    """A run that already holds the ZooKeeper lock, and needs the group lock during a migration."""

    def __init__(self) -> None:
        self.cluster = LockCluster()
        self.is_migrating = True
        self.zookeeper_lock = FakeZooKeeperLock()
        self.both_locks = BothLocks(
            self.zookeeper_lock, self.cluster.lock("ann"), lambda: self.is_migrating
        )


@pytest.fixture
def harness() -> Iterator[BothLocksHarness]:
    harness = BothLocksHarness()
    yield harness
    harness.cluster.close()


def test_zookeeper_run_locks_out_a_kafka_run(harness: BothLocksHarness) -> None:
    """`both_locks` belongs to ann's run, which uses ZooKeeper. Bob's run uses only the
    group lock."""
    harness.both_locks.take()
    harness.both_locks.show([Broker(2, "b2")])
    harness.both_locks.write_marker("2 is down")

    with pytest.raises(LockHeld, match="ann on h.*at broker 2"):
        harness.cluster.lock("bob").take()
    assert harness.zookeeper_lock.shown_brokers == [Broker(2, "b2")]
    assert harness.zookeeper_lock.marker == harness.cluster.lock("bob").read_marker() == "2 is down"


def test_kafka_run_locks_out_a_zookeeper_run(harness: BothLocksHarness) -> None:
    """Bob's run holds the group lock, which a ZooKeeper run also needs during a migration."""
    harness.cluster.acquire("bob")
    with pytest.raises(LockHeld, match="bob on h"):
        harness.both_locks.take()


def test_group_lock_is_taken_only_once_the_migration_begins(harness: BothLocksHarness) -> None:
    """A run holds the group lock by being the only member of a consumer group."""
    harness.is_migrating = False
    harness.both_locks.take()
    was_lost = harness.both_locks.ensure_held()
    assert not was_lost
    assert harness.cluster.groups.members == {}

    harness.is_migrating = True
    was_lost = harness.both_locks.ensure_held()
    assert not was_lost
    assert len(harness.cluster.groups.members) == 1


def test_run_stops_if_another_run_took_the_group_lock_first(harness: BothLocksHarness) -> None:
    """A run starts before the migration, so it has only the ZooKeeper lock. Once the migration
    begins, the run also needs the group lock. Bob's run takes that lock first, so this run must
    abort."""
    harness.is_migrating = False
    harness.both_locks.take()
    harness.is_migrating = True
    harness.cluster.acquire("bob")

    with pytest.raises(EndedEarly, match="could not take the second lock: .*bob on h"):
        harness.both_locks.ensure_held()


def test_loss_of_either_lock_is_reported_with_its_cause(harness: BothLocksHarness) -> None:
    harness.both_locks.take()
    # The ZooKeeper lock is lost. The fake lock always gives "with the session" as the cause.
    harness.zookeeper_lock.was_lost = True
    was_lost = harness.both_locks.ensure_held()
    assert was_lost
    assert harness.both_locks.loss == "with the session"

    # The group lock is lost.
    harness.cluster.groups.lose_group_state()
    was_lost = harness.both_locks.ensure_held()
    assert was_lost
    assert (
        harness.both_locks.loss == "because the group's coordinator no longer recognized this run"
    )
