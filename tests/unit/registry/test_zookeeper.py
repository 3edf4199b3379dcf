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
from kazoo.exceptions import ConnectionLoss, InvalidACLError, NoAuthError
from kazoo.protocol.states import KeeperState

from kafka_rolling_restart import network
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
from kafka_rolling_restart.registry import ensemble
from kafka_rolling_restart.registry.base import describe_holder
from kafka_rolling_restart.registry.ensemble import LOCK, Connection, Lock
from kafka_rolling_restart.registry.kafka.brokers import Brokers
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.registry.zookeeper import LOGIN_S, ZooKeeper, host_of
from kafka_rolling_restart.settings.access import DIGEST, SASL, KafkaAccess, Login, ZooKeeperAccess
from kafka_rolling_restart.settings.secret import Secret
from kafka_rolling_restart.settings.tls import load_tls
from tests.simulation.clock import WorldClock
from tests.simulation.zookeeper import RESPONSE_TIME_S, Ensemble, SimulatedConnection
from tests.support.fakes.sockets import Relay, listening
from tests.support.fakes.zookeeper import ZooKeeperHarness
from tests.support.worlds.single_restart import raising

SSH_STILL_CONNECTING = ListenerStatus(serves=False, reason=f"127.0.0.1 {NOT_YET}")
ENDPOINTS = """{"host": "n1", "endpoints":
    ["PLAINTEXT://n1:9092", "INTERNAL://n1.internal:9093", "V6://[fd00::1]:1"]}"""


@pytest.mark.parametrize(
    ("registration", "listener", "expected_host"),
    [
        pytest.param(ENDPOINTS, None, "n1", id="host field"),
        pytest.param(ENDPOINTS, "internal", "n1.internal", id="named listener"),
        pytest.param(ENDPOINTS, "V6", "fd00::1", id="IPv6 listener"),
        pytest.param(
            '{"host": null, "port": -1, "endpoints": ["SSL://n2.example:9093"]}',
            None,
            "n2.example",
            id="null host",
        ),
        pytest.param(
            '{"endpoints": ["nonsense", "SSL://n3:9093"]}',
            None,
            "n3",
            id="malformed endpoint is skipped",
        ),
        pytest.param('{"host": "::1"}', None, "::1", id="IPv6 host"),
    ],
)
def test_the_host_comes_from_the_registration(registration, listener, expected_host):
    """ENDPOINTS has the host n1, an INTERNAL listener at n1.internal, and a V6 listener at fd00::1.
    If no listener is requested, the host field is used, or else the first valid endpoint."""
    assert (
        host_of(broker_id=1, registration=registration.encode(), listener=listener) == expected_host
    )


@pytest.mark.parametrize(
    "registration",
    [
        b"",
        b"[]",
        b'{"host": null, "endpoints": []}',
        b'{"host": "-oProxyCommand=x"}',
        b'{"host": "a\\u001b"}',
        b'{"host": ["n1"]}',
        b'{"host": null, "endpoints": ["X://-oProxyCommand=x:1"]}',
        b'{"host": null, "endpoints": 7}',
    ],
)
def test_a_registration_without_a_usable_host_or_the_listener_is_refused(registration):
    with pytest.raises(Refused, match="broker 7 has no usable host"):
        host_of(broker_id=7, registration=registration)

    with pytest.raises(Refused, match="broker 7 has no listener 'SSL'; it has: ") as raised:
        host_of(broker_id=7, registration=registration, listener="SSL")
    assert str(raised.value).isprintable()


def test_lock_holder_description_is_bounded() -> None:
    holder = {"user": "me", "host": "x" * 100_000, "pid": 1, "since": "now", "broker": "2"}
    description = describe_holder(json.dumps(holder).encode(), LOCK)

    assert description.startswith("me on xxx")
    assert len(description) < 500
    # JSON that is nested too deeply to parse gets a generic description.
    assert describe_holder(b"[" * 100_000, where="x") == "x does not identify itself"


def test_brokers_that_hide_topics_or_are_unreachable_get_a_warning() -> None:
    """At startup, `_try_kafka` checks the listeners of the three known brokers. It warns after
    three failed attempts, 1 s apart. The upper time limits below are only loose bounds."""
    harness = ZooKeeperHarness()
    with harness.kafka:
        # The brokers deny access to a topic.
        harness.kafka.set_state(topic_errors={"x": "TOPIC_AUTHORIZATION_FAILED"})
        started_at = harness.brokers.clock.now()
        (warning,) = harness.registry._try_kafka(known=3)
        assert "topic x: no Describe permission" in warning.text
        assert harness.brokers.clock.now() - started_at < 10
        harness.brokers.client.ping = lambda *_args: SSH_STILL_CONNECTING  # type: ignore[method-assign]
        # With --over-ssh, the tool waits up to LOGIN_S for an SSH login, which never completes
        # here.
        (warning,) = harness.registry._try_kafka(known=3)
        assert NOT_YET in warning.text
        assert LOGIN_S <= harness.brokers.clock.now() - started_at < LOGIN_S + 20


def test_chosen_listener_is_common_to_all_brokers_and_responds() -> None:
    harness = ZooKeeperHarness()
    with harness.kafka:
        client_addresses = dict(harness.brokers.addresses)
        for broker_id, (host, port) in client_addresses.items():
            # The REPLICATION port is closed, as if by a firewall. Only broker 1 has OWN.
            ports = {"REPLICATION": 1, "CLIENT": port}
            if broker_id == 1:
                ports = {"OWN": port, **ports}
            registration = {
                "endpoints": [f"{name}://{host}:{port}" for name, port in ports.items()],
                "listener_security_protocol_map": dict.fromkeys(ports, "PLAINTEXT"),
            }
            harness.ensemble.nodes[f"/brokers/ids/{broker_id}"] = json.dumps(registration).encode()
        # One unresponsive broker must not prevent the choice of CLIENT.
        harness.silence(2)
        members = harness.registry.observe([1, 2, 3])
        assert all(member.is_present for member in members.values())
        assert harness.brokers.addresses == client_addresses


def make_registry(hosts: str, timeout: float = 10.0) -> ZooKeeper:
    clock = Clock()
    brokers = Brokers(KafkaClient(KafkaAccess(), clock), clock, timeout=1.0)
    return ZooKeeper(Connection(hosts, timeout, ZooKeeperAccess(), clock), brokers)


def make_zookeeper_world() -> Any:
    """Return a minimal simulated world, with only a clock and a ZooKeeper ensemble."""
    world: Any = SimpleNamespace(
        clock=WorldClock(), registry_down_until=0.0, registry_unreachable_until=0.0
    )
    world.ensemble = Ensemble(world)
    return world


def test_a_lock_that_was_lost_is_taken_again_unless_another_run_has_it() -> None:
    world = make_zookeeper_world()
    lock = Lock(SimulatedConnection(world), holder={"user": "ann"})
    lock.take()
    # `ensure_held` returns whether the lock was lost and had to be acquired again.
    assert not lock.ensure_held()

    world.ensemble.lose_our_session()
    assert lock.ensure_held() is True
    assert lock.ensure_held() is False

    # The recovery marker informs the next run if this run is killed.
    for marker in ("2 is down", "3 is down", ""):
        lock.write_marker(marker)
        assert lock.read_marker() == marker

    # The lock's znode is deleted, and then another run takes the lock.
    world.ensemble.delete(lock._path)
    with pytest.raises(RegistryUnavailable, match="the lock .* no longer exists"):
        lock.show([Broker(1, "n1")])

    world.ensemble.let_another_run_lock()
    with pytest.raises(EndedEarly, match="lost because the ZooKeeper session ended.*another run"):
        lock.ensure_held()


def test_a_lock_is_released_before_its_session_ends() -> None:
    lock = Lock(
        SimulatedConnection(make_zookeeper_world()),
        holder={"user": "ann", "host": "h", "pid": 7, "since": "s"},
    )
    lock.take()
    assert lock.holder().startswith("ann on h")

    lock.release()
    assert lock.holder() == ""


def test_lock_is_not_confirmed_by_the_znode_of_an_earlier_session() -> None:
    """The lock's znode still exists, but belongs to the run's previous session. It will disappear
    when that session expires, so the lock is treated as lost."""
    world = make_zookeeper_world()
    lock = Lock(SimulatedConnection(world), holder={})
    lock.take()
    # A new session begins before the servers have expired the old one.
    world.ensemble.session += 1

    with pytest.raises(EndedEarly, match="lost because the ZooKeeper session ended"):
        lock.ensure_held()


def test_connection_loss_right_after_a_response_keeps_the_lock() -> None:
    """ZooKeeper becomes unreachable for 1 s, just as a lock check reads the lock's znode. That
    check fails, but the session survives, so the next check finds the lock still held."""

    def get_then_disconnect(path: str) -> Any:
        world.registry_unreachable_until = world.clock.now() + 1
        world.ensemble.get = original_get
        return original_get(path)

    world = make_zookeeper_world()
    lock = Lock(SimulatedConnection(world), holder={})
    lock.take()
    original_get = world.ensemble.get
    world.ensemble.get = get_then_disconnect
    with pytest.raises(RegistryUnavailable, match="is not responding: ConnectionLoss"):
        lock.ensure_held()

    was_lost = lock.ensure_held()
    assert was_lost is False


def test_lock_conflict_is_described_whenever_the_holder_exits() -> None:
    """Another run holds the lock, and exits while this run tries to take it. Whatever the timing,
    this run either gets the lock or raises LockHeld with a description of the holder."""
    holder_descriptions = set()
    # Let the holder exit after 0 to 8 ZooKeeper responses, halfway to the next one.
    for response_count in range(9):
        world = make_zookeeper_world()
        world.ensemble.let_another_run_lock()
        holder_znode = f"{LOCK}/{world.ensemble.children(LOCK)[0]}"
        exits_after_s = (response_count + 0.5) * RESPONSE_TIME_S
        world.clock.call_later(exits_after_s, partial(world.ensemble.delete, holder_znode))
        try:
            Lock(SimulatedConnection(world), holder={}).take()
        except LockHeld as error:
            _summary, description, *_details = re.split("[:,.] ", str(error))
            holder_descriptions.add(description)
    # The simulated holder omits its pid and start time. The second description applies if the
    # holder exits before its znode is read.
    assert holder_descriptions == {f"{LOCK} does not identify itself", "a run that has just exited"}


@pytest.mark.parametrize(
    ("create_results", "is_migrating", "expected_message"),
    [
        pytest.param([NoAuthError()], False, "write below /: ", id="root is denied"),
        pytest.param(
            [None, NoAuthError()],
            False,
            "write below /kafka-rolling-restart: ",
            id="parent znode is denied",
        ),
        pytest.param(
            [None, None, NoAuthError()],
            True,
            "write below /kafka-rolling-restart/lock: ",
            id="lock znode is denied",
        ),
        pytest.param(
            [InvalidACLError()],
            False,
            "Check that this authentication scheme is enabled",
            id="invalid ACL",
        ),
        pytest.param(
            [],
            True,
            "migrating to KRaft, but the tool cannot connect to the brokers",
            id="migration without access to the brokers",
        ),
        pytest.param([], False, "", id="no problem"),
    ],
)
def test_missing_permission_to_create_the_lock_is_reported(
    create_results: list[object], is_migrating: bool, expected_message: str
) -> None:
    """`create_results` has ZooKeeper's result for each znode on the lock's path, from the top down.
    None means success."""
    connection = SimulatedConnection(make_zookeeper_world())
    async_result = SimpleNamespace(get=lambda timeout: create_results)
    transaction = SimpleNamespace(create=lambda _path: None, commit_async=lambda: async_result)
    connection.client.transaction = lambda: transaction
    clock: Any = connection.clock
    registry = ZooKeeper(connection, Brokers(KafkaClient(KafkaAccess(), clock), clock, timeout=1.0))
    registry._is_migrating = is_migrating
    problem = registry.lock_problem()

    if expected_message:
        assert problem
        assert expected_message in problem.text
    else:
        assert problem is None


def test_request_to_a_silent_zookeeper_uses_the_callers_timeout() -> None:
    world = make_zookeeper_world()
    connection = SimulatedConnection(world)
    started_at = world.clock.now()
    world.registry_unreachable_until = started_at + 60

    with pytest.raises(RegistryUnavailable, match="is not responding: KazooTimeoutError$"):
        connection.sync(timeout=2.0)
    assert world.clock.now() - started_at == 2


REFUSED = "Connection refused"
NO_RESPONSE = "no response"


class SlowConnection(SimulatedConnection):
    """A connection to servers a and b that logs ``reasons``, and succeeds after ``takes_s``."""

    def __init__(self, world: Any, reasons: dict[str, str], takes_s: float) -> None:
        self._world = world
        self._reasons = reasons
        self._takes_s = takes_s
        super().__init__(world)

    def _make_client(self) -> Any:
        client: Any = super()._make_client()
        client.hosts = [("a", 2181), ("b", 2181)]
        client.start_async = self._start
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
    ("reasons", "expected_wait_s", "expected_message"),
    [
        pytest.param(
            {"a": REFUSED, "b": REFUSED}, 0.3, f"a: {REFUSED}, b: {REFUSED}", id="both refuse"
        ),
        pytest.param(
            {"a": REFUSED, "b": NO_RESPONSE},
            10,
            f"a: {REFUSED}, b: {NO_RESPONSE}",
            id="one does not respond",
        ),
        pytest.param(
            {"a": "SSH: no login", "b": REFUSED},
            10,
            f"a: SSH: no login, b: {REFUSED}",
            id="SSH has not logged in",
        ),
        pytest.param({"a": REFUSED}, 10, f"a: {REFUSED}", id="second server not tried yet"),
        pytest.param({}, 10, NO_RESPONSE, id="DNS lookup hangs"),
    ],
)
def test_the_first_connection_is_waited_for_unless_every_server_refuses(
    reasons: dict[str, str], expected_wait_s: float, expected_message: str
) -> None:
    """The client tries to connect to servers a and b. `reasons` has the latest error of each
    server. The tool normally waits for the whole connection timeout of 10 s. If both servers refuse
    the connection, it gives up after 0.3 s."""
    world = make_zookeeper_world()
    started_at = world.clock.now()

    with pytest.raises(
        RegistryUnavailable, match=f"is not responding: {expected_message}$"
    ) as raised:
        SlowConnection(world, reasons, takes_s=60).connect()
    assert world.clock.now() - started_at == pytest.approx(expected_wait_s)
    assert raised.value.advice.startswith("Check that ZooKeeper is running")
    assert "SASL" not in raised.value.advice


def test_refusal_leaves_time_to_try_the_servers_next_address() -> None:
    """Both servers refuse the first attempt. A host name may have a second address that works, such
    as IPv4 after IPv6. The tool therefore waits briefly before it gives up."""
    # This does not raise, because the connection succeeds within the 0.3 s allowed after refusals.
    SlowConnection(make_zookeeper_world(), {"a": REFUSED, "b": REFUSED}, takes_s=0.2).connect()


def test_one_thread_reconnects_and_the_others_keep_their_timeout() -> None:
    """One request starts a reconnection that takes 5 s. A second request arrives 1 s later, with a
    timeout of 2 s. The second request must time out, and the first must still succeed."""
    world = make_zookeeper_world()
    server_errors = {}
    connection = SlowConnection(world, server_errors, takes_s=5)
    connection.connect()
    # The connection is lost, and both servers (a and b) refuse at first.
    server_errors.update(a=REFUSED, b=REFUSED)
    connection.client.client_state = KeeperState.CLOSED
    reconnecting_thread = world.clock.start_thread(connection.sync)
    world.clock.sleep(1)
    with pytest.raises(RegistryUnavailable, match="timed out while reconnecting"):
        connection.sync(timeout=2.0)

    reconnecting_thread.result()  # raises if the first request failed too


def test_invalid_connect_string_is_a_usage_error() -> None:
    with pytest.raises(UsageError, match="is not 'host:port"):
        make_registry("zk:2181/../kafka")


# This name is too long for DNS, so the lookup fails without a query.
UNRESOLVABLE_HOST = ".".join(["a" * 60] * 5)


@pytest.mark.parametrize(
    ("hosts", "expected_reason"),
    [
        pytest.param(
            "127.0.0.1:1/kafka", "127.0.0.1:1: Connection refused", id="one server refuses"
        ),
        pytest.param(
            "127.0.0.1:1,127.0.0.1:2",
            "127.0.0.1:1: Connection refused, 127.0.0.1:2: Connection refused",
            id="two servers refuse",
        ),
        pytest.param(
            f"{UNRESOLVABLE_HOST}:2181",
            f"{UNRESOLVABLE_HOST}: cannot resolve the host name",
            id="unresolvable host",
        ),
    ],
)
def test_unreachable_servers_are_reported_before_the_timeout(hosts, expected_reason):
    started_at = time.monotonic()
    registry = make_registry(hosts, timeout=30)

    with pytest.raises(RegistryUnavailable) as raised, closing(registry):
        registry.connect()
    assert f"ZooKeeper at {hosts} is not responding: {expected_reason}" in str(raised.value)
    assert time.monotonic() - started_at < 25


def test_server_names_are_resolved_remotely_over_ssh(name_server) -> None:
    """`connect` stands in for the SSH tunnel. A local lookup of the host name would fail."""

    def connect(address: tuple[str, int], _timeout: float) -> socket.socket:
        assert address == (UNRESOLVABLE_HOST, 2181)
        return socket.create_connection(listener.getsockname())

    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = FakeZooKeeperServer(listener)
        connection = Connection(
            f"{UNRESOLVABLE_HOST}:2181",
            timeout=5.0,
            access=ZooKeeperAccess(),
            clock=THREADS,
            connect=connect,
        )
        with closing(connection):
            connection.connect()
        listener.shutdown(socket.SHUT_RDWR)
    assert server.connection_count == 1
    assert not name_server.asked


def test_connection_succeeds_once_a_server_that_was_down_at_first_is_up():
    """--wait-healthy tries again after a failure."""
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        hosts = f"127.0.0.1:{listener.getsockname()[1]}"
        with closing(Connection(hosts, 5.0, ZooKeeperAccess(), THREADS)) as connection:
            with pytest.raises(RegistryUnavailable, match=REFUSED):
                connection.connect()
            listener.listen()
            FakeZooKeeperServer(listener)

            THREADS.call_in_thread(connection.connect, limit=10)
            assert connection.client.connected
        listener.shutdown(socket.SHUT_RDWR)


def test_closed_connection_suggests_bootstrap_server() -> None:
    """The server closes every connection at once. The address may be a Kafka listener instead of
    ZooKeeper, so the advice mentions the option for Kafka."""
    with listening(socket.socket.close) as port:
        registry = make_registry(f"127.0.0.1:{port}", timeout=0.5)
        with pytest.raises(RegistryUnavailable) as raised, closing(registry):
            registry.connect()
    assert "For Kafka's port, use --bootstrap-server" in raised.value.advice
    assert "--zookeeper-auth sasl" in raised.value.advice


def test_session_that_ends_at_its_first_request_suggests_sasl() -> None:
    """A server with sessionRequireClientSASLAuth does that (ZooKeeper 3.8)."""
    connection = SimulatedConnection(make_zookeeper_world())
    connection.client.sync_async = raising(ConnectionLoss())

    with pytest.raises(RegistryUnavailable) as raised:
        connection.connect()

    assert "--zookeeper-auth sasl" in raised.value.advice


@pytest.mark.parametrize("scheme", [DIGEST, SASL])
def test_denied_login_suggests_sasl_unless_it_is_in_use(scheme: str) -> None:
    connection = SimulatedConnection(make_zookeeper_world())
    connection.access = ZooKeeperAccess(
        login=Login("--zookeeper-user", "admin", Secret("password")), scheme=scheme
    )

    message = str(connection.denied("/brokers/ids", "read"))

    assert ("--zookeeper-auth sasl" in message) is (scheme == DIGEST)


def test_silent_server_is_awaited_even_if_the_others_refuse() -> None:
    started_at = time.monotonic()
    with socket.create_server(("127.0.0.1", 0)) as silent_server:
        registry = make_registry(
            f"127.0.0.1:1,127.0.0.1:{silent_server.getsockname()[1]}", timeout=0.5
        )
        # Close the server after the timeout, or kazoo would wait for it during shutdown.
        threading.Timer(0.6, silent_server.close).start()
        with (
            pytest.raises(RegistryUnavailable, match=": no response"),
            closing(registry),
        ):
            registry.connect()
    assert 0.5 <= time.monotonic() - started_at < 10


class FakeZooKeeperServer:
    """A ZooKeeper server that completes a handshake after 0.1 s, and responds to `sync`.
    ``requested_session_id`` is the session that the latest client tried to resume."""

    def __init__(self, listener: socket.socket) -> None:
        self.connection_count = 0
        self.requested_session_id = 0
        self._listener = listener
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                connection, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=(connection,), daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        with connection, suppress(OSError, struct.error):
            (self.requested_session_id,) = struct.unpack_from(">q", self._read(connection), 16)
            self.connection_count += 1
            time.sleep(0.1)
            # The fields are protocol version, timeout, session id, password and read-only flag.
            self._send(
                connection,
                struct.pack(">iiqi16s?", 0, 10_000, self.connection_count, 16, b"", False),
            )
            while True:
                (xid,) = struct.unpack(">i", self._read(connection)[:4])
                # The fields are xid, zxid, error code and path.
                self._send(connection, struct.pack(">iqii1s", xid, 1, 0, 1, b"/"))

    def _read(self, connection: socket.socket) -> bytes:
        (size,) = struct.unpack(">i", connection.recv(4, socket.MSG_WAITALL))
        return connection.recv(size, socket.MSG_WAITALL)

    def _send(self, connection: socket.socket, response: bytes) -> None:
        connection.sendall(struct.pack(">i", len(response)) + response)


def test_connection_succeeds_if_one_of_two_servers_is_silent() -> None:
    """One server responds and the other is silent, and `connect` must not raise. Kazoo tries them
    in random order, so six connections are likely to cover both orders."""
    with socket.create_server(("127.0.0.1", 0)) as listener, unresponsive_port() as silent_port:
        FakeZooKeeperServer(listener)
        address = f"127.0.0.1:{silent_port},127.0.0.1:{listener.getsockname()[1]}"
        connections = [
            Connection(address, timeout=10.0, access=ZooKeeperAccess(), clock=THREADS)
            for _ in range(6)
        ]
        try:
            in_parallel({connection: connection.connect for connection in connections})
        finally:
            in_parallel({connection: connection.close for connection in connections})
            listener.shutdown(socket.SHUT_RDWR)


def test_names_are_looked_up_before_the_timeout_begins_and_one_may_hang(name_server, monkeypatch):
    monkeypatch.setattr(network, "OTHER_SERVERS_S", 0.05)
    name_server.records["zk2"] = ["127.0.0.1"]
    name_server.delay_s = 1.6
    name_server.hanging.add("zk1")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = FakeZooKeeperServer(listener)
        hosts = f"zk1,zk2:{listener.getsockname()[1]}"
        with closing(Connection(hosts, 1.5, ZooKeeperAccess(), THREADS)) as connection:
            connection.connect()
        listener.shutdown(socket.SHUT_RDWR)
    assert server.connection_count == 1


def test_look_up_that_hangs_is_named_as_the_cause(name_server, monkeypatch):
    monkeypatch.setattr(network, "LOOK_UP_S", 0.05)
    monkeypatch.setattr(ensemble, "RESOLVE_S", 0.05)
    name_server.hanging.add("zk1")
    connection = Connection("zk1", 0.05, ZooKeeperAccess(), THREADS)

    with pytest.raises(RegistryUnavailable, match="zk1: cannot resolve"), closing(connection):
        connection.connect()


def test_tls_handshake_that_times_out_is_named_as_the_cause():
    access = ZooKeeperAccess(tls=load_tls("--zookeeper", None, None, None))
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        connection = Connection(f"127.0.0.1:{port}", 0.3, access, THREADS)
        connection.client._session_timeout = 100  # ms

        with pytest.raises(RegistryUnavailable) as raised, closing(connection):
            connection.connect()

    assert f"{port}: no response to the TLS handshake" in str(raised.value)


def test_each_address_of_a_name_is_reported(name_server):
    name_server.records["zk"] = ["127.0.0.1", "127.0.0.2"]
    connection = Connection("zk:1", 30, ZooKeeperAccess(), THREADS)

    with pytest.raises(RegistryUnavailable) as raised, closing(connection):
        connection.connect()
    assert f"zk:1 (127.0.0.1): {REFUSED}, zk:1 (127.0.0.2): {REFUSED}" in str(raised.value)


def test_address_family_that_last_worked_comes_first(name_server):
    name_server.records = {f"zk{n}": [f"2001:db8::{n}", f"127.0.0.{n}"] for n in (1, 2, 3)}
    client = Connection("zk1,zk2,zk3", 5.0, ZooKeeperAccess(), THREADS).client

    def first_three():
        return {ip for _host, ip, _port in client._connection._expand_client_hosts()[:3]}

    assert first_three() == {"127.0.0.1", "127.0.0.2", "127.0.0.3"}
    client.handler.uses_ipv6 = True
    assert first_three() == {"2001:db8::1", "2001:db8::2", "2001:db8::3"}


def test_other_family_waits_for_the_next_round_after_a_lost_connection():
    with connected_through_relays(1) as (connection, _relays):
        handler = connection.client.handler
        attempts = []
        handler._connect = lambda address, _timeout: attempts.append(address)

        with pytest.raises(TimeoutError):
            handler.create_connection(("::1", 1), "zk", 10.0)
        assert attempts == []

        handler.begin_round(2)
        handler.create_connection(("::1", 1), "zk", 10.0)
        assert attempts == [("::1", 1)]


@contextmanager
def unresponsive_port() -> Iterator[int]:
    """Yield a port whose backlog is full, so connections time out as if the host were
    unreachable."""
    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0))
        for _ in range(4):
            waiting = stack.enter_context(socket.socket())
            waiting.setblocking(False)
            waiting.connect_ex(listener.getsockname())
        yield listener.getsockname()[1]


def test_concurrent_requests_after_a_session_loss_share_one_new_session() -> None:
    """The connection drops, and then eight threads send a request at once, as they do for the
    brokers of a batch. Only one of them may reconnect."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = FakeZooKeeperServer(listener)
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        connection = Connection(address, timeout=5.0, access=ZooKeeperAccess(), clock=THREADS)
        with closing(connection):
            connection.connect()
            connection.sync()
            connection.client.stop()  # drops the connection
            in_parallel(dict.fromkeys(range(8), connection.sync))
        # A late request from a thread must not reopen the closed connection.
        with pytest.raises(RegistryUnavailable):
            connection.sync()
        listener.shutdown(socket.SHUT_RDWR)
    # The client reconnected only once and resumed session 1, so it would keep its lock.
    assert server.connection_count == 2
    assert server.requested_session_id == 1


class HurriedClock(Clock):
    """Once it is started, it runs ``speed`` times as fast."""

    started_at = None
    speed = 10

    def now(self):
        return self.speed * (time.monotonic() - self.started_at) if self.started_at else 0.0


@contextmanager
def connected_through_relays(count):
    """Yield a connection, and its servers. It uses the first, and would choose that one again."""
    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        stack.callback(listener.shutdown, socket.SHUT_RDWR)
        FakeZooKeeperServer(listener)
        relays = [Relay(listener.getsockname()) for _ in range(count)]
        ports = [stack.enter_context(listening(relay.serve)) for relay in relays]
        hosts = ",".join(f"127.0.0.1:{port}" for port in ports)
        connection = Connection(hosts, 5.0, ZooKeeperAccess(), HurriedClock())
        order = [("127.0.0.1", "127.0.0.1", port) for port in (ports[0], *ports)]
        connection.client._connection._expand_client_hosts = lambda: order
        with closing(connection):
            connection.connect()
            connection.clock.started_at = time.monotonic()
            yield connection, relays
            relays[0].forwarding.set()


def sync_until_answered(connection, limit_s):
    """Send requests so often that kazoo sends no ping. Return whether one was answered in time."""
    while connection.clock.now() < limit_s:
        with suppress(RegistryUnavailable):
            connection.sync(timeout=0.05)
            return True
    return False


def test_silent_server_is_left_despite_frequent_requests():
    with connected_through_relays(2) as (connection, relays):
        relays[0].forwarding.clear()

        assert sync_until_answered(connection, limit_s=30)
        assert connection.clock.now() >= 6
        assert [relay.connection_count for relay in relays] == [1, 1]


def test_silent_address_is_left_for_another_of_the_same_name(name_server):
    name_server.records["zk"] = ["127.0.0.1", "127.0.0.2"]
    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        stack.callback(listener.shutdown, socket.SHUT_RDWR)
        FakeZooKeeperServer(listener)
        relays = [Relay(listener.getsockname()) for _ in range(2)]
        port = stack.enter_context(listening(relays[0].serve, "127.0.0.1"))
        stack.enter_context(listening(relays[1].serve, "127.0.0.2", port))
        connection = Connection(f"zk:{port}", 5.0, ZooKeeperAccess(), HurriedClock())
        stack.enter_context(closing(connection)).connect()
        connection.clock.started_at = time.monotonic()
        (in_use,) = [relay for relay in relays if relay.connection_count]
        in_use.forwarding.clear()
        stack.callback(in_use.forwarding.set)

        assert sync_until_answered(connection, limit_s=30)
        assert [relay.connection_count for relay in relays] == [1, 1]


def test_slow_server_is_kept_even_if_every_request_times_out():
    with connected_through_relays(2) as (connection, relays):
        relays[0].delay_s = 0.06
        connection.clock.speed = 3  # so that a stall of this machine is not taken for silence

        while connection.clock.now() < 8:
            sync_until_answered(connection, limit_s=8)
        assert [relay.connection_count for relay in relays] == [1, 0]


def test_only_server_is_kept_while_it_is_silent():
    with connected_through_relays(1) as (connection, relays):
        relays[0].forwarding.clear()

        assert not sync_until_answered(connection, limit_s=10)
        assert connection.client.connected


def test_requests_do_not_block_during_a_long_outage_and_the_connection_recovers():
    """kazoo signals each request with a byte that it reads only once it is connected again."""

    def send_requests():
        for _ in range(600):  # those of a wait with the default time limit
            with suppress(RegistryUnavailable):
                connection.sync(timeout=0.0001)

    with connected_through_relays(1) as (connection, relays):
        is_suspended = threading.Event()
        connection.client.add_listener(lambda _state: is_suspended.set())
        relays[0].forwarding.clear()
        connection.client._connection._socket.shutdown(socket.SHUT_RDWR)
        assert is_suspended.wait(20)

        THREADS.call_in_thread(send_requests, 20)

        assert not connection.client.connected
        relays[0].forwarding.set()
        connection.sync(timeout=20)


def test_request_that_races_with_the_close_writes_to_no_other_file(tmp_path):
    handler = Connection("127.0.0.1:1", 1.0, ZooKeeperAccess(), THREADS).client.handler
    reader, writer = handler.create_socket_pair()
    writer.close()
    reader.close()

    # These files get the descriptors that have just become free.
    with (tmp_path / "a").open("wb"), (tmp_path / "b").open("wb"), pytest.raises(ValueError):
        writer.send(b"\0")
