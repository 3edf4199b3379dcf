"""A simulated ZooKeeper ensemble, and the parts of kazoo's client that the tool uses.

The lock recipe is kazoo's real one.
"""

import json
import threading
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from kazoo.exceptions import NodeExistsError, NoNodeError, SessionExpiredError
from kazoo.handlers.threading import KazooTimeoutError
from kazoo.protocol.states import KeeperState
from kazoo.recipe.lock import Lock

from kafka_rolling_restart.registry.base import OffsetSource
from kafka_rolling_restart.registry.ensemble import LOCK, Connection
from kafka_rolling_restart.registry.kafka.brokers import Brokers
from kafka_rolling_restart.registry.zookeeper import IDS, ZooKeeper
from kafka_rolling_restart.settings.access import ZooKeeperAccess
from tests.simulation.clock import REQUEST_TIMEOUT_S, SIMULATION_TIMEOUT_S
from tests.simulation.kraft import BROKER_PORT_BASE, RecordingRegistry, SimulatedKafkaClient
from tests.simulation.offsets import SimulatedOffsets
from tests.support.strict import StrictAttributes

if TYPE_CHECKING:
    from tests.simulation.world import World

TOOL_SESSION_S = 10.0  # kazoo's timeout
RESPONSE_TIME_S = 0.002  # how long ZooKeeper takes to respond


@dataclass(slots=True)
class Znode:
    data: bytes
    owner: int = 0  # the session that owns an ephemeral znode


@cache
def _registration_data(host: str, protocol: str, port: int) -> bytes:
    endpoints = [f"{protocol}://{host}:{port}"]
    return json.dumps({"host": host, "port": -1, "endpoints": endpoints}).encode()


class Ensemble(StrictAttributes):
    """The znodes: the brokers' registrations, and whatever the tool wrote."""

    def __init__(self, world: "World", round_trip: float = 0.0) -> None:
        self._world = world
        self._clock = world.clock
        self._znodes: dict[str, Znode] = {}
        self._sequence = 0
        self.session = 1  # the id of the tool's session
        self.round_trip = round_trip
        self.stuck_partitions = 0  # of the topics that cannot be deleted

    @property
    def silent_s(self) -> float:
        """How much longer (s) the tool gets no response, given the faults so far."""
        world = self._world
        return max(world.registry_down_until, world.registry_unreachable_until) - self._clock.time

    def lose_our_session(self) -> None:
        self._znodes = {
            path: entry for path, entry in self._znodes.items() if entry.owner != self.session
        }
        self.session += 1

    def lose_our_session_if_silent(self) -> None:
        if self._world.registry_unreachable_until > self._clock.time:
            self.lose_our_session()

    def let_another_run_lock(self) -> None:
        holder = json.dumps({"user": "bob", "host": "elsewhere"}).encode()
        self.create(f"{LOCK}/other__lock__", holder, owner=-1, sequence=True)

    def leave_deletion_stuck(self, topic: str, partitions: int) -> None:
        """Delete a topic that has replicas on a removed broker. The brokers no longer list it, but
        the controller counts its partitions as offline."""
        replicas = {str(number): [1, 99] for number in range(partitions)}
        assignment = {"partitions": replicas, "adding_replicas": {}, "removing_replicas": {}}
        self.create(f"/brokers/topics/{topic}", json.dumps({**assignment, "version": 3}).encode())
        self.create(f"/admin/delete_topics/{topic}")
        self.stuck_partitions += partitions

    def get(self, path: str) -> tuple[bytes, Any]:
        if path.startswith(f"{IDS}/"):
            return self._registration(int(path.rpartition("/")[2]))
        if path == "/controller":
            if self._world.controller is None:
                raise NoNodeError
            return json.dumps({"brokerid": self._world.controller.id}).encode(), None
        if path not in self._znodes:
            raise NoNodeError
        entry = self._znodes[path]
        return entry.data, SimpleNamespace(ephemeralOwner=entry.owner)

    def _registration(self, broker_id: int) -> tuple[bytes, Any]:
        servers = self._world.servers
        czxid = servers[broker_id - 1].czxid if broker_id <= len(servers) else None
        if czxid is None:
            raise NoNodeError
        protocol = "PLAINTEXT" if self._world.schedule.has_usable_listener else "SASL_SSL"
        data = _registration_data(
            self._world.advertised_host_of(broker_id), protocol, BROKER_PORT_BASE + broker_id
        )
        return data, SimpleNamespace(czxid=czxid)

    def exists(self, path: str) -> Any:
        return self._znodes.get(path)

    def children(self, path: str) -> list[str]:
        if path == IDS:
            return [str(server.id) for server in self._world.servers if server.czxid is not None]
        prefix = f"{path}/"
        return [child.removeprefix(prefix) for child in self._znodes if child.startswith(prefix)]

    def create(self, path: str, data: bytes = b"", owner: int = 0, sequence: bool = False) -> str:
        if sequence:
            self._sequence += 1
            path += f"{self._sequence:010}"
        if path in self._znodes:
            raise NodeExistsError
        self._znodes[path] = Znode(data, owner)
        return path

    def set(self, path: str, data: bytes) -> None:
        self.get(path)
        self._znodes[path].data = data

    def delete(self, path: str) -> None:
        self.get(path)
        del self._znodes[path]


class AsyncResult:
    """The pending result of an asynchronous request."""

    def __init__(self, ensemble: Ensemble, clock: Any, request: Callable[[], Any]) -> None:
        self._ensemble = ensemble
        self._clock = clock
        self._request = request
        self._session = ensemble.session
        self._due = clock.time + RESPONSE_TIME_S + ensemble.round_trip

    def get(self, timeout: float = SIMULATION_TIMEOUT_S) -> Any:
        until = self._clock.now() + timeout
        # Requests are pipelined, so this response may have arrived while the caller was waiting for
        # another one.
        if self._due > self._clock.time:
            self._clock.sleep(min(self._due - self._clock.time, timeout))
        while (silent_s := self._ensemble.silent_s) > 0:
            self._clock.sleep(min(silent_s, until - self._clock.now()))
            if self._clock.now() >= until:
                raise KazooTimeoutError
        if self._session != self._ensemble.session:
            raise SessionExpiredError
        return self._request()


class Client(StrictAttributes):
    """A kazoo client that is connected, or will reconnect."""

    client_state = KeeperState.CONNECTED
    transaction: Callable[[], Any]  # supplied by the tests of the permission check

    def __init__(self, ensemble: Ensemble, clock: Any) -> None:
        self._ensemble = ensemble
        self._clock = clock
        self.hosts = [("zk", 2181)]
        self.handler = SimpleNamespace(
            event_object=threading.Event, lock_object=threading.Lock, sleep_func=clock.sleep
        )

    @property
    def connected(self) -> bool:
        return self._ensemble.silent_s <= 0

    @property
    def client_id(self) -> tuple[int, bytes] | None:
        return (self._ensemble.session, b"") if self.connected else None

    def _send(self, request: Callable[[], Any]) -> AsyncResult:
        return AsyncResult(self._ensemble, self._clock, request)

    def start_async(self) -> Any:
        return SimpleNamespace(wait=lambda timeout: self.connected)

    def sync_async(self, path: str) -> AsyncResult:
        return self._send(lambda: path)

    def get_async(self, path: str) -> AsyncResult:
        return self._send(lambda: self._ensemble.get(path))

    def get_children_async(self, path: str) -> AsyncResult:
        return self._send(lambda: self._ensemble.children(path))

    def exists_async(self, path: str) -> AsyncResult:
        return self._send(lambda: self._ensemble.exists(path))

    def set_async(self, path: str, data: bytes) -> AsyncResult:
        return self._send(lambda: self._ensemble.set(path, data))

    def create_async(self, path: str, data: bytes) -> AsyncResult:
        return self._send(lambda: self._ensemble.create(path, data))

    def delete_async(self, path: str) -> AsyncResult:
        return self._send(lambda: self._ensemble.delete(path))

    # The methods that kazoo's lock recipe uses

    def Lock(self, path: str, identifier: str) -> Lock:  # noqa: N802
        return Lock(self, path, identifier)

    def ensure_path(self, _path: str) -> None:
        self._send(lambda: None).get()

    def create(self, path: str, data: bytes, ephemeral: bool, sequence: bool) -> str:
        owner = self._ensemble.session if ephemeral else 0
        return str(self._send(lambda: self._ensemble.create(path, data, owner, sequence)).get())

    def get_children(self, path: str) -> list[str]:
        return list(self.get_children_async(path).get())

    def delete(self, path: str) -> None:
        self.delete_async(path).get()

    def stop(self) -> None:
        """Do nothing: the session ends with the run."""

    close = stop


class SimulatedConnection(Connection):
    def __init__(self, world: "World") -> None:
        self._ensemble = world.ensemble
        super().__init__("zk:2181", REQUEST_TIMEOUT_S, ZooKeeperAccess(), world.clock)

    def _make_client(self) -> Client:
        return Client(self._ensemble, self.clock)

    def _look_up(self) -> None:
        """Simulated names must not reach a real name server."""


class Registry(RecordingRegistry, ZooKeeper):
    """The tool's real ZooKeeper registry, already connected and with the members loaded."""

    def __init__(self, world: "World") -> None:
        kafka = Brokers(
            SimulatedKafkaClient(world), world.clock, REQUEST_TIMEOUT_S, has_zookeeper=True
        )
        super().__init__(SimulatedConnection(world), kafka)
        self.connect_initially(world)

    def offset_source(self) -> OffsetSource | None:
        if super().offset_source() is None:
            return None
        return SimulatedOffsets(self._kafka, self._world)
