"""The ZooKeeper registry at the start of a migration to KRaft."""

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
def harness() -> Iterator[ZooKeeperHarness]:
    harness = ZooKeeperHarness()
    register_brokers(harness, 1, 2, 3)
    harness.ensemble.nodes["/migration"] = b""
    with harness.kafka:
        yield harness


def test_migration_gets_a_warning_and_a_migrated_broker_is_not_down(
    harness: ZooKeeperHarness,
) -> None:
    """The fixture creates the /migration znode. Broker 1 leaves ZooKeeper as it
    switches to KRaft."""
    harness.registry.brokers()
    assert [warning.code for warning in harness.registry.warnings()] == ["migration-in-progress"]

    harness.kafka.keep_in_zookeeper_mode(3)  # brokers 1 and 2 now respond in KRaft mode
    del harness.ensemble.nodes["/brokers/ids/1"]
    assert harness.registry.observe([1])[1].is_present


def test_lock_holder_is_read_without_taking_the_lock(harness: ZooKeeperHarness) -> None:
    registry = harness.registry
    holder = {"host": "h", "pid": 1, "since": "s"}
    registry._is_migrating = True
    # Without access to the brokers, only the ZooKeeper lock is read, even during a migration.
    registry._speaks_kafka = False
    assert registry.lock_holder() == ""

    # The lowest sequence number holds the lock, and the other runs wait for it.
    for user, sequence in (("ann", 2), ("bob", 1), ("eve", 3)):
        znode = f"{LOCK}/{user}__lock__000000000{sequence}"
        harness.ensemble.nodes[znode] = json.dumps({**holder, "user": user}).encode()
    assert registry.lock_holder() == "bob on h, pid 1, since s"


def test_group_lock_is_also_taken_during_a_migration(
    harness: ZooKeeperHarness,
) -> None:
    """The /migration znode marks a migration. `speaks_kafka` says whether the tool can connect to
    the brokers, which it must do to join the lock's consumer group."""
    # Send the group lock's requests to a fake coordinator.
    groups = FakeGroups(FastClock())
    harness.brokers.clock = groups.clock  # type: ignore[assignment]
    harness.brokers.client.ask = groups.ask  # type: ignore[method-assign]
    harness.brokers.addresses = dict(enumerate(groups.addresses, 1))
    ensemble = harness.ensemble
    registry = harness.registry
    ensemble.clock = THREADS
    ensemble.connected = False
    # This ZooKeeper lock always succeeds and has no znode, so only the group shows a holder.
    zookeeper_lock = SimpleNamespace(node="0", acquire=lambda blocking: True)
    ensemble.Lock = lambda *_args: zookeeper_lock

    for speaks_kafka, is_migrating in product((False, True), repeat=2):
        ensemble.nodes = {"/migration": b""} if is_migrating else {}
        registry._speaks_kafka = speaks_kafka
        registry._is_migrating = False
        with registry.lock({"user": "ann", "host": "h", "pid": 1, "since": "s"}):
            expects_group_lock = speaks_kafka and is_migrating
            assert bool(registry.lock_holder()) is expects_group_lock
            assert bool(groups.members) is expects_group_lock

    groups.steal_lock({"user": "bob", "host": "h"})
    # Once a run has detected a migration, it needs the group lock even if the znode disappears.
    ensemble.nodes = {}
    with pytest.raises(LockHeld), registry.lock({}):
        pass

    # Without a migration, the group lock is ignored.
    registry._is_migrating = False
    assert registry.lock_holder() == ""
