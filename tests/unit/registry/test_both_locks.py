"""A run over ZooKeeper meets those over --bootstrap-server as soon as its cluster migrates."""

from collections.abc import Iterator, Sequence

import pytest

from kafka_rolling_restart.errors import EndedEarly, LockHeld
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.registry.zookeeper import BothLocks
from tests.support.fakes.groups import LockCluster


class First:
    """A lock in ZooKeeper that can be lost."""

    loss, was_lost, note = "with the session", False, ""
    shown: Sequence[Broker] = ()

    def ensure_held(self) -> bool:
        was_lost, self.was_lost = self.was_lost, False
        return was_lost

    def show(self, brokers: Sequence[Broker]) -> None:
        self.shown = brokers

    def write_marker(self, text: str) -> None:
        self.note = text


class Scene:
    """A run that holds its first lock, in a cluster that migrates or not."""

    def __init__(self) -> None:
        self.cluster = LockCluster()
        self.migrates = True
        self.first = First()
        self.both = BothLocks(self.first, self.cluster.lock("ann"), lambda: self.migrates)


@pytest.fixture
def scene() -> Iterator[Scene]:
    one = Scene()
    yield one
    one.cluster.close()


def test_zookeeper_run_locks_out_a_kafka_run(scene: Scene) -> None:
    scene.both.take()
    scene.both.show([Broker(2, "b2")])
    scene.both.write_marker("2 is down")
    with pytest.raises(LockHeld, match="ann on h.*at broker 2"):
        scene.cluster.lock("bob").take()
    assert scene.first.shown == [Broker(2, "b2")]
    assert scene.first.note == scene.cluster.lock("bob").read_marker() == "2 is down"


def test_kafka_run_locks_out_a_zookeeper_run(scene: Scene) -> None:
    scene.cluster.acquire("bob")
    with pytest.raises(LockHeld, match="bob on h"):
        scene.both.take()


def test_the_second_lock_is_taken_once_the_migration_begins_and_not_before(scene: Scene) -> None:
    scene.migrates = False
    scene.both.take()
    assert not scene.both.ensure_held()
    assert scene.cluster.groups.members == {}
    scene.migrates = True
    assert not scene.both.ensure_held()
    assert len(scene.cluster.groups.members) == 1


def test_a_run_that_cannot_get_the_second_lock_any_more_stops(scene: Scene) -> None:
    scene.migrates = False
    scene.both.take()
    scene.migrates = True
    scene.cluster.acquire("bob")
    with pytest.raises(EndedEarly, match="could not take the second lock: .*bob on h"):
        scene.both.ensure_held()


def test_loss_of_either_lock_is_reported_with_its_cause(scene: Scene) -> None:
    scene.both.take()
    scene.first.was_lost = True
    assert scene.both.ensure_held()
    assert scene.both.loss == "with the session"
    scene.cluster.groups.lose_group_state()
    assert scene.both.ensure_held()
    assert scene.both.loss == "because the group's coordinator no longer recognized this run"
