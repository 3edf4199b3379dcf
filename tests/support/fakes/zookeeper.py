"""A ZooKeeper registry on a fake ensemble."""

import json
from types import SimpleNamespace
from typing import Any

from kazoo.exceptions import NoNodeError

from kafka_rolling_restart.model.cluster_state import ClusterState
from kafka_rolling_restart.registry.kafka.brokers import Brokers
from kafka_rolling_restart.registry.zookeeper import ZooKeeper
from kafka_rolling_restart.settings.access import ZooKeeperAccess
from tests.simulation.clock import WorldClock
from tests.support.fakes.kafka import FakeCluster
from tests.support.strict import StrictAttributes


class FakeEnsemble(StrictAttributes):
    """A fake ZooKeeper connection that serves the znodes in ``nodes``."""

    hosts = "127.0.0.1:1"
    timeout = 10.0
    access = ZooKeeperAccess()
    # Supplied by the tests that take the lock.
    clock: Any
    connected: bool
    Lock: Any

    def __init__(self) -> None:
        self.nodes = {"/controller": json.dumps({"brokerid": 2}).encode()}

        self.client = self

    def read(self, path: str, *_args: object) -> tuple[bytes, Any] | None:
        return (self.nodes[path], SimpleNamespace(czxid=7)) if path in self.nodes else None

    get_async = read

    def ask(self, answer: Any, *_args: object, path: str = "") -> Any:
        if answer is None:
            raise NoNodeError
        return answer

    def sync(self, *_args: object) -> None:
        pass

    def exists(self, path: str) -> bool:
        return path in self.nodes

    def children(self, path: str) -> list[str]:
        return [znode.rpartition("/")[2] for znode in self.nodes if znode.startswith(path)]

    get_children_async = children


class ZooKeeperHarness(StrictAttributes):
    """A ZooKeeper registry that has already contacted its brokers once over the Kafka protocol."""

    def __init__(self) -> None:
        self.kafka = FakeCluster()
        self.kafka.keep_in_zookeeper_mode(1, 2, 3)  # all are in ZooKeeper mode
        clock: Any = WorldClock()
        self.brokers = Brokers(self.kafka.client(clock), clock, timeout=5.0, has_zookeeper=True)
        self.brokers.addresses = {
            broker_id: self.kafka.nodes[broker_id].address for broker_id in (1, 2, 3)
        }
        self.ensemble: Any = FakeEnsemble()
        self.registry = ZooKeeper(self.ensemble, self.brokers)
        assert self.registry._try_kafka(3) == []

    def state(self, *restarted: int, timeout: float | None = None) -> ClusterState:
        state = self.registry.state(restarted, timeout)
        assert state is not None
        return state

    def led_by_kraft(self) -> None:
        self.ensemble.nodes["/controller"] = b'{"brokerid": 2, "kraftControllerEpoch": 1}'

    def silence(self, *ids: int) -> None:
        """Make these brokers close every connection, and all others respond normally."""
        self.kafka.set_state(behaviour="")
        for broker_id in ids:
            self.kafka.set_state(broker_id, behaviour="close")


def register_brokers(harness: ZooKeeperHarness, *ids: int, version: int = 5) -> None:
    for broker_id in ids:
        host, port = (
            harness.kafka.nodes[broker_id].address
            if broker_id in harness.kafka.nodes
            else ("127.0.0.1", 1)
        )
        registration = {
            "version": version,
            "host": host,
            "endpoints": [f"PLAINTEXT://{host}:{port}"],
        }
        harness.ensemble.nodes[f"/brokers/ids/{broker_id}"] = json.dumps(registration).encode()
