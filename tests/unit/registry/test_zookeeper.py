import json
import re
import socket
import struct
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
from kazoo.exceptions import InvalidACLError, NoAuthError
from kazoo.protocol.states import KeeperState

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import (
    EndedEarly,
    LockHeld,
    Refused,
    RegistryUnavailable,
    UsageError,
)
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.membership import ListenerStatus
from kafka_rolling_restart.network import NOT_YET
from kafka_rolling_restart.parallel import THREADS, in_parallel
from kafka_rolling_restart.registry.base import describe_holder
from kafka_rolling_restart.registry.ensemble import LOCK, Connection, Lock
from kafka_rolling_restart.registry.kafka.brokers import Brokers
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.registry.zookeeper import LOGIN_S, ZooKeeper, host_of
from kafka_rolling_restart.settings.access import KafkaAccess, ZooKeeperAccess
from tests.simulation.clock import WorldClock
from tests.simulation.zookeeper import ANSWER_S, Ensemble, SimulatedConnection
from tests.support.fakes.sockets import listening
from tests.support.fakes.zookeeper import ZooKeeperHarness

NEVER_YET = ListenerStatus(False, reason=f"127.0.0.1 {NOT_YET}")
ENDPOINTS = """{"host": "n1", "endpoints":
    ["PLAINTEXT://n1:9092", "INTERNAL://n1.internal:9093", "V6://[fd00::1]:1"]}"""


def test_the_host_comes_from_the_registration() -> None:
    wanted = {
        (ENDPOINTS, None): "n1",
        (ENDPOINTS, "internal"): "n1.internal",
        (ENDPOINTS, "V6"): "fd00::1",
        ('{"host": null, "port": -1, "endpoints": ["SSL://n2.example:9093"]}', None): "n2.example",
        ('{"endpoints": ["nonsense", "SSL://n3:9093"]}', None): "n3",
        ('{"host": "::1"}', None): "::1",
    }
    assert {one: host_of(1, one[0].encode(), one[1]) for one in wanted} == wanted


def test_a_registration_without_a_usable_host_or_the_listener_is_refused() -> None:
    for registration in (
        b"",
        b"[]",
        b'{"host": null, "endpoints": []}',
        b'{"host": "-oProxyCommand=x"}',
        b'{"host": "a\\u001b"}',
        b'{"host": ["n1"]}',
        b'{"host": null, "endpoints": ["X://-oProxyCommand=x:1"]}',
        b'{"host": null, "endpoints": 7}',
    ):
        with pytest.raises(Refused, match="broker 7 has no usable host"):
            host_of(7, registration)
        with pytest.raises(Refused, match="broker 7 has no listener 'SSL'; it has: ") as raised:
            host_of(7, registration, "SSL")
        assert str(raised.value).isprintable()


def test_lock_holder_description_is_bounded() -> None:
    holder = {"user": "me", "host": "x" * 100_000, "pid": 1, "since": "now", "broker": "2"}
    said = describe_holder(json.dumps(holder).encode(), LOCK)
    assert said.startswith("me on xxx") and len(said) < 500
    assert describe_holder(b"[" * 100_000, "x") == "x does not identify itself"


def test_brokers_that_hide_topics_or_are_unreachable_get_a_warning() -> None:
    scene = ZooKeeperHarness()
    with scene.kafka:
        scene.kafka.set_state(topic_errors={"x": "TOPIC_AUTHORIZATION_FAILED"})
        began = scene.brokers.clock.now()
        (note,) = scene.registry._try_kafka(3)
        assert "topic x: no Describe permission" in note.text
        assert scene.brokers.clock.now() - began < 10
        scene.brokers.client.ping = lambda *_asked: NEVER_YET  # type: ignore[method-assign]
        (note,) = scene.registry._try_kafka(3)  # the hosts of the brokers never let us in
        assert NOT_YET in note.text
        assert LOGIN_S <= scene.brokers.clock.now() - began < LOGIN_S + 20


def test_chosen_listener_is_common_to_all_brokers_and_responds() -> None:
    scene = ZooKeeperHarness()
    with scene.kafka:
        known = dict(scene.brokers.addresses)
        for broker_id, (host, port) in known.items():
            ports = {"REPLICATION": 1, "CLIENT": port}  # a firewall closes the first one to us
            ports = {"OWN": port, **ports} if broker_id == 1 else ports
            written = {
                "endpoints": [f"{name}://{host}:{port}" for name, port in ports.items()],
                "listener_security_protocol_map": dict.fromkeys(ports, "PLAINTEXT"),
            }
            scene.ensemble.nodes[f"/brokers/ids/{broker_id}"] = json.dumps(written).encode()
        scene.silence(2)
        found = scene.registry.observe([1, 2, 3])
        assert all(one.is_present for one in found.values())
        assert scene.brokers.addresses == known


def zookeeper(hosts: str, timeout: float = 10.0) -> ZooKeeper:
    clock = Clock()
    brokers = Brokers(KafkaClient(KafkaAccess(), clock), clock, 1.0)
    return ZooKeeper(Connection(hosts, timeout, ZooKeeperAccess(), clock), brokers)


def small_world() -> Any:
    """Return as much of the simulation as a connection needs."""
    world: Any = SimpleNamespace(
        clock=WorldClock(), registry_down_until=0.0, registry_unreachable_until=0.0
    )
    world.ensemble = Ensemble(world)
    return world


def test_a_lock_that_was_lost_is_taken_again_unless_another_run_has_it() -> None:
    world = small_world()
    lock = Lock(SimulatedConnection(world), {"user": "ann"})
    lock.take()
    assert not lock.ensure_held()
    world.ensemble.lose_our_session()
    assert [lock.ensure_held(), lock.ensure_held()] == [True, False]
    for note in ("2 is down", "3 is down", ""):  # for the next run, if this one is killed
        lock.write_marker(note)
        assert lock.read_marker() == note
    world.ensemble.delete(lock._path)
    with pytest.raises(EndedEarly, match="the lock .* was deleted"):
        lock.show([Broker(1, "n1")])
    world.ensemble.let_another_run_lock()
    with pytest.raises(EndedEarly, match="lost because the ZooKeeper session ended.*another run"):
        lock.ensure_held()


def test_a_lock_is_released_before_its_session_ends() -> None:
    lock = Lock(
        SimulatedConnection(small_world()), {"user": "ann", "host": "h", "pid": 7, "since": "s"}
    )
    lock.take()
    assert lock.holder().startswith("ann on h")
    lock.release()
    assert lock.holder() == ""


def test_znode_of_an_earlier_session_does_not_prove_the_lock() -> None:
    world = small_world()
    lock = Lock(SimulatedConnection(world), {})
    lock.take()
    world.ensemble.session += 1  # the servers have not yet noticed the end of the first
    with pytest.raises(EndedEarly, match="lost because the ZooKeeper session ended"):
        lock.ensure_held()


def test_connection_loss_right_after_a_response_keeps_the_lock() -> None:
    def get_and_break(path: str) -> Any:
        world.registry_unreachable_until, world.ensemble.get = world.clock.now() + 1, get
        return get(path)

    world = small_world()
    lock = Lock(SimulatedConnection(world), {})
    lock.take()
    get, world.ensemble.get = world.ensemble.get, get_and_break
    with pytest.raises(RegistryUnavailable, match="is not responding: ConnectionLoss"):
        lock.ensure_held()
    assert lock.ensure_held() is False


def test_lock_conflict_is_described_whenever_the_holder_exits() -> None:
    holders = set()
    for answers in range(9):
        world = small_world()
        world.ensemble.let_another_run_lock()
        other = f"{LOCK}/{world.ensemble.children(LOCK)[0]}"
        world.clock.call_later((answers + 0.5) * ANSWER_S, partial(world.ensemble.delete, other))
        try:
            Lock(SimulatedConnection(world), {}).take()
        except LockHeld as error:
            holders.add(re.split("[:,.] ", str(error))[1])
    assert holders == {f"{LOCK} does not identify itself", "a run that has just exited"}


@pytest.mark.parametrize(
    ("results", "migrates", "words"),
    [
        ([NoAuthError()], False, "write below /: "),
        ([None, NoAuthError()], False, "write below /kafka-rolling-restart: "),
        ([None, None, NoAuthError()], True, "write below /kafka-rolling-restart/lock: "),
        ([InvalidACLError()], False, "Check that this authentication scheme is enabled"),
        ([], True, "migrating to KRaft, but the tool cannot connect to the brokers"),
        ([], False, ""),
    ],
)
def test_missing_permission_to_create_the_lock_is_reported(
    results: list[object], migrates: bool, words: str
) -> None:
    connection = SimulatedConnection(small_world())
    answer = SimpleNamespace(get=lambda timeout: results)
    transaction = SimpleNamespace(create=lambda _path: None, commit_async=lambda: answer)
    connection.client.transaction = lambda: transaction
    clock: Any = connection.clock
    registry = ZooKeeper(connection, Brokers(KafkaClient(KafkaAccess(), clock), clock, 1.0))
    registry._is_migrating = migrates
    problem = registry.lock_problem()
    assert (problem and words in problem.text) if words else problem is None


def test_request_to_a_silent_zookeeper_uses_the_callers_timeout() -> None:
    world = small_world()
    connection, began = SimulatedConnection(world), world.clock.now()
    world.registry_unreachable_until = began + 60
    with pytest.raises(RegistryUnavailable, match="is not responding: KazooTimeoutError$"):
        connection.sync(2.0)
    assert world.clock.now() - began == 2


REFUSED, SILENT = "Connection refused", "no response"


class Connecting(SimulatedConnection):
    """Kazoo has these ``reasons`` for its two servers, and is connected after ``takes_s``."""

    def __init__(self, world: Any, reasons: dict[str, str], takes_s: float) -> None:
        self._world, self._reasons, self._takes_s = world, reasons, takes_s
        super().__init__(world)

    def _make_client(self) -> Any:
        client: Any = super()._make_client()
        client.hosts, client.start_async = [("a", 2181), ("b", 2181)], self._start
        return client

    def _start(self) -> Any:
        def wait(timeout: float) -> bool:
            clock.sleep(min(timeout, until - clock.now()))
            return bool(clock.now() >= until)

        clock = self._world.clock
        until = clock.now() + self._takes_s
        self._log.reasons.update(self._reasons)
        return SimpleNamespace(wait=wait)


@pytest.mark.parametrize(
    ("reasons", "waited_s", "words"),
    [
        ({"a": REFUSED, "b": REFUSED}, 0.3, f"a: {REFUSED}, b: {REFUSED}"),
        ({"a": REFUSED, "b": SILENT}, 10, f"a: {REFUSED}, b: {SILENT}"),
        ({"a": "SSH: no login", "b": REFUSED}, 10, f"a: SSH: no login, b: {REFUSED}"),
        ({"a": REFUSED}, 10, f"a: {REFUSED}"),  # the other one is not tried yet
        ({}, 10, SILENT),  # the name server hangs
    ],
)
def test_the_first_connection_is_waited_for_unless_every_server_refuses(
    reasons: dict[str, str], waited_s: float, words: str
) -> None:
    world = small_world()
    began = world.clock.now()
    with pytest.raises(RegistryUnavailable, match=f"is not responding: {words}$") as raised:
        Connecting(world, reasons, takes_s=60).connect()
    assert world.clock.now() - began == pytest.approx(waited_s)
    assert raised.value.advice.startswith("Check that ZooKeeper is running")


def test_refusal_leaves_time_to_try_the_servers_next_address() -> None:
    """A name may have an address of IPv6 at which nothing listens."""
    Connecting(small_world(), {"a": REFUSED, "b": REFUSED}, takes_s=0.2).connect()


def test_one_thread_reconnects_and_the_others_keep_their_timeout() -> None:
    world, reasons = small_world(), {}
    connection = Connecting(world, reasons, takes_s=5)
    connection.connect()
    reasons.update(a=REFUSED, b=REFUSED)
    connection.client.client_state = KeeperState.CLOSED
    first = world.clock.start_thread(connection.sync)
    world.clock.sleep(1)
    with pytest.raises(RegistryUnavailable, match="timed out while reconnecting"):
        connection.sync(2.0)
    first.result()


def test_invalid_connect_string_is_a_usage_error() -> None:
    with pytest.raises(UsageError, match="is not 'host:port"):
        zookeeper("zk:2181/../kafka")


UNKNOWN = ".".join(["a" * 60] * 5)  # too long for any name server to be asked


def test_unreachable_servers_are_reported_before_the_timeout() -> None:
    refused = "127.0.0.1:1: Connection refused"
    for hosts, said in (
        ("127.0.0.1:1/kafka", refused),
        ("127.0.0.1:1,127.0.0.1:2", f"{refused}, 127.0.0.1:2: Connection refused"),
        (f"{UNKNOWN}:2181", f"{UNKNOWN}: cannot resolve the host name"),
    ):
        began = time.monotonic()
        registry = zookeeper(hosts, timeout=30)
        with pytest.raises(RegistryUnavailable) as raised, closing(registry):
            registry.connect()
        assert f"ZooKeeper at {hosts} is not responding: {said}" in str(raised.value)
        assert time.monotonic() - began < 25


def test_server_names_are_resolved_remotely_over_ssh() -> None:
    def connect(address: tuple[str, int], _timeout: float) -> socket.socket:
        assert address == (UNKNOWN, 2181)
        return socket.create_connection(listener.getsockname())

    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = OneServer(listener)
        with closing(
            Connection(f"{UNKNOWN}:2181", 5.0, ZooKeeperAccess(), THREADS, connect)
        ) as ours:
            ours.connect()
        listener.shutdown(socket.SHUT_RDWR)
    assert server.sessions == 1


def test_closed_connection_suggests_bootstrap_server() -> None:
    with listening(socket.socket.close) as port:
        registry = zookeeper(f"127.0.0.1:{port}", timeout=0.5)
        with pytest.raises(RegistryUnavailable) as raised, closing(registry):
            registry.connect()
    assert "For Kafka's port, use --bootstrap-server" in raised.value.advice


def test_a_server_that_is_silent_is_waited_for_though_the_others_refuse() -> None:
    began = time.monotonic()
    with socket.create_server(("127.0.0.1", 0)) as silent:
        registry = zookeeper(f"127.0.0.1:1,127.0.0.1:{silent.getsockname()[1]}", timeout=0.5)
        threading.Timer(0.6, silent.close).start()  # kazoo would wait for it at its own end
        with (
            pytest.raises(RegistryUnavailable, match=": no response"),
            closing(registry),
        ):
            registry.connect()
    assert 0.5 <= time.monotonic() - began < 10


class OneServer:
    """A ZooKeeper that takes its time to let somebody in, and answers `sync`. ``sessions`` is how
    many were begun; ``continued`` is the one that the last client asked for."""

    def __init__(self, listener: socket.socket) -> None:
        self.sessions = self.continued = 0
        self._listener = listener
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                connection, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=(connection,), daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        with connection, suppress(OSError, struct.error):
            (self.continued,) = struct.unpack_from(">q", self._read(connection), 16)
            self.sessions += 1
            time.sleep(0.1)
            self._send(
                connection, struct.pack(">iiqi16s?", 0, 10_000, self.sessions, 16, b"", False)
            )
            while True:
                (xid,) = struct.unpack(">i", self._read(connection)[:4])
                self._send(connection, struct.pack(">iqii1s", xid, 1, 0, 1, b"/"))

    def _read(self, connection: socket.socket) -> bytes:
        (size,) = struct.unpack(">i", connection.recv(4, socket.MSG_WAITALL))
        return connection.recv(size, socket.MSG_WAITALL)

    def _send(self, connection: socket.socket, answer: bytes) -> None:
        connection.sendall(struct.pack(">i", len(answer)) + answer)


def test_connection_succeeds_if_one_of_two_servers_is_silent() -> None:
    """In whichever order they are tried: by chance."""
    with socket.create_server(("127.0.0.1", 0)) as listener, full() as silent:
        OneServer(listener)
        address = f"127.0.0.1:{silent},127.0.0.1:{listener.getsockname()[1]}"
        connections = [Connection(address, 10.0, ZooKeeperAccess(), THREADS) for _ in range(6)]
        try:
            in_parallel({one: one.connect for one in connections})
        finally:
            in_parallel({one: one.close for one in connections})
            listener.shutdown(socket.SHUT_RDWR)


@contextmanager
def full() -> Iterator[int]:
    """Yield a port at which no connection gets through, as at a machine that is cut off."""
    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0))
        for _ in range(4):
            waiting = stack.enter_context(socket.socket())
            waiting.setblocking(False)
            waiting.connect_ex(listener.getsockname())
        yield listener.getsockname()[1]


def test_concurrent_requests_after_a_session_loss_share_one_new_session() -> None:
    """Each broker of a batch is looked at on a thread of its own."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = OneServer(listener)
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        connection = Connection(address, 5.0, ZooKeeperAccess(), THREADS)
        with closing(connection):
            connection.connect()
            connection.sync()
            connection.client.stop()
            in_parallel(dict.fromkeys(range(8), connection.sync))
        with pytest.raises(RegistryUnavailable):  # a thread may still ask when the run has ended
            connection.sync()
        listener.shutdown(socket.SHUT_RDWR)
    assert (server.sessions, server.continued) == (2, 1)  # which keeps the lock
