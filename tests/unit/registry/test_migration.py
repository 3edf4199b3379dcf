"""A cluster that begins to migrate from ZooKeeper to KRaft, as a run over ZooKeeper sees it."""

import json
from collections.abc import Iterator
from itertools import product
from types import SimpleNamespace

import pytest

from kafka_rolling_restart.errors import LockHeld
from kafka_rolling_restart.parallel import THREADS
from kafka_rolling_restart.registry.ensemble import LOCK
from tests.support.fakes.groups import FakeGroups, FastClock
from tests.support.fakes.zookeeper import ZooKeeperHarness, register_brokers


@pytest.fixture
def migrating() -> Iterator[ZooKeeperHarness]:
    scene = ZooKeeperHarness()
    register_brokers(scene, 1, 2, 3)
    scene.ensemble.nodes["/migration"] = b""
    with scene.kafka:
        yield scene


def test_migration_gets_a_warning_and_a_migrated_broker_is_not_down(
    migrating: ZooKeeperHarness,
) -> None:
    migrating.registry.brokers()
    assert [note.code for note in migrating.registry.warnings()] == ["migration-in-progress"]
    migrating.kafka.migrate(3)  # the others are in KRaft mode
    del migrating.ensemble.nodes["/brokers/ids/1"]
    assert migrating.registry.observe([1])[1].is_present


def test_lock_holder_is_read_without_taking_the_lock(migrating: ZooKeeperHarness) -> None:
    registry, holder = migrating.registry, {"host": "h", "pid": 1, "since": "s"}
    registry._is_migrating, registry._speaks_kafka = True, False
    assert registry.lock_holder() == ""
    for user, number in (("ann", 2), ("bob", 1), ("eve", 3)):  # the others wait for it
        node = f"{LOCK}/{user}__lock__000000000{number}"
        migrating.ensemble.nodes[node] = json.dumps({**holder, "user": user}).encode()
    assert registry.lock_holder() == "bob on h, pid 1, since s"


def test_a_run_also_takes_the_lock_of_kraft_if_the_cluster_migrates(
    migrating: ZooKeeperHarness,
) -> None:
    groups = FakeGroups(FastClock())
    migrating.brokers.clock, migrating.brokers.client.ask = groups.clock, groups.ask  # type: ignore[assignment]
    migrating.brokers.addresses = dict(enumerate(groups.addresses, 1))
    ensemble, registry = migrating.ensemble, migrating.registry
    ensemble.clock, ensemble.connected = THREADS, False
    first = SimpleNamespace(node="0", acquire=lambda blocking: True)
    ensemble.Lock = lambda *_given: first
    for speaks_kafka, migrates in product((False, True), repeat=2):
        ensemble.nodes = {"/migration": b""} if migrates else {}
        registry._speaks_kafka, registry._is_migrating = speaks_kafka, False
        with registry.lock({"user": "ann", "host": "h", "pid": 1, "since": "s"}):
            is_taken = speaks_kafka and migrates
            assert (registry.lock_holder() != "") is is_taken is (groups.members != {})
    groups.steal_lock({"user": "bob", "host": "h"})
    ensemble.nodes = {}  # a migration that this run has seen counts until its end
    with pytest.raises(LockHeld), registry.lock({}):
        pass
    registry._is_migrating = False  # then the group is no lock
    assert registry.lock_holder() == ""
