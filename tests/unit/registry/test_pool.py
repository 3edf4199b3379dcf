"""Connection reuse: the pool alone, and the client against a node that closes connections."""

import socket
import ssl
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryDenied
from kafka_rolling_restart.registry.base import Address
from kafka_rolling_restart.registry.kafka.client import KafkaClient, KafkaUnavailable
from kafka_rolling_restart.registry.kafka.pool import MAX_IDLE, MAX_IDLE_S, Pool
from kafka_rolling_restart.settings.access import KafkaAccess, Login
from kafka_rolling_restart.settings.secret import Secret
from kafka_rolling_restart.settings.tls import load_tls
from tests.support.fakes.common import FakeClock
from tests.support.fakes.kafka import FakeKafka, FakeState, Session
from tests.support.samples.certificates import CertificateAuthority

TIMEOUT_S = 10.0
ADDRESS = ("127.0.0.1", 1)
OTHER_ADDRESS = ("127.0.0.1", 2)
SASL_ACCESS = KafkaAccess(
    tls=None,
    login=Login(option="sasl.jaas.config", user="alice", password=Secret("secret")),
    sasl_mechanism="PLAIN",
)
HANDSHAKE = ["ApiVersions", "SaslHandshake", "SaslAuthenticate"]


@dataclass(eq=False)
class FakeConnection:
    is_closed: bool = False

    def close(self) -> None:
        self.is_closed = True


@pytest.fixture
def node() -> Iterator[FakeKafka]:
    with FakeKafka(FakeState(users={"alice": "secret"})) as node:
        yield node


def test_pooled_connection_is_returned_once_for_its_address_unless_expired() -> None:
    clock: Any = FakeClock()
    pool: Pool[FakeConnection] = Pool(clock)
    old_connection = FakeConnection()
    new_connection = FakeConnection()
    pool.put(ADDRESS, old_connection)
    clock.sleep(MAX_IDLE_S - 1)
    pool.put(ADDRESS, new_connection)
    assert pool.take(OTHER_ADDRESS) is None
    assert pool.take(ADDRESS) == new_connection
    assert old_connection.is_closed is False

    # The old connection has now been idle for MAX_IDLE_S, and expires.
    clock.sleep(1)
    assert pool.take(ADDRESS) is None
    assert old_connection.is_closed is True
    assert new_connection.is_closed is False


def test_pool_closes_the_oldest_connection_when_full_and_all_when_closed() -> None:
    pool: Pool[FakeConnection] = Pool(Clock())
    connections = [FakeConnection() for _ in range(MAX_IDLE + 1)]
    for port, connection in enumerate(connections):
        pool.put(("127.0.0.1", port), connection)
    assert [connection for connection in connections if connection.is_closed] == connections[:1]

    pool.close()
    assert all(connection.is_closed for connection in connections)

    late_connection = FakeConnection()
    pool.put(ADDRESS, late_connection)
    assert late_connection.is_closed
    assert pool.take(ADDRESS) is None


def test_requests_share_a_connection_but_a_ping_opens_its_own(node: FakeKafka) -> None:
    """Each call of `loading` sends one ListGroups request."""
    client = KafkaClient(SASL_ACCESS, Clock())
    client.loading(node.address, TIMEOUT_S)
    client.ping(node.address, TIMEOUT_S)
    client.loading(node.address, TIMEOUT_S)
    client.close()
    client.loading(node.address, TIMEOUT_S)

    assert node.state.requests == [
        *HANDSHAKE,
        "ListGroups",
        "ApiVersions",  # the ping
        "ListGroups",
        *HANDSHAKE,  # the client reconnects after close()
        "ListGroups",
    ]


def test_a_tls_connection_is_reused(tmp_path: Path) -> None:
    ca = CertificateAuthority(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(ca.issue("server", "127.0.0.1"))
    client = KafkaClient(
        KafkaAccess(load_tls("ssl", ca=str(ca.file), cert=None, key=None)), Clock()
    )
    with FakeKafka(tls=context) as node:
        client.loading(node.address, TIMEOUT_S)
        client.loading(node.address, TIMEOUT_S)

    # Every connection begins with ApiVersions, so both ListGroups requests used the same one.
    assert node.state.requests == ["ApiVersions", "ListGroups", "ListGroups"]


def test_reused_connection_gets_a_new_deadline_and_is_dropped_after_a_timeout(
    node: FakeKafka,
) -> None:
    client = KafkaClient(SASL_ACCESS, Clock())
    # Leave two connections in the pool.
    with client.open(node.address, TIMEOUT_S), client.open(node.address, TIMEOUT_S):
        node.state.behaviour = "silent"
    with pytest.raises(KafkaUnavailable, match="no response within 0.1 s"):
        client.loading(node.address, timeout=0.1)

    node.state.behaviour = ""
    node.state.requests = []
    client.loading(node.address, TIMEOUT_S)
    # The new handshake shows that the timeout discarded both pooled connections.
    assert node.state.requests == [*HANDSHAKE, "ListGroups"]


def test_api_versions_are_read_again_after_a_broker_restart(
    node: FakeKafka,
) -> None:
    client = KafkaClient(SASL_ACCESS, Clock())
    # This version cannot list fenced brokers.
    node.state.versions = {"DescribeCluster": 1}
    assert client.cluster(node.address, TIMEOUT_S).fenced is None

    # The broker is upgraded to a version that can list them.
    node.stop()
    node.state.versions = {}
    node.start()
    assert client.cluster(node.address, TIMEOUT_S).fenced == frozenset()

    node.stop()
    with pytest.raises(KafkaUnavailable, match="Connection refused$"):
        client.cluster(node.address, TIMEOUT_S)


class ExpiringSaslSession(Session):
    """A session that closes the connection at the second request after authentication. Kafka does
    the same at the first request after connections.max.reauth.ms."""

    requests = 0

    def answer(self, data: bytes) -> bytes | None:
        self.requests += 1
        return None if self.requests > len(HANDSHAKE) + 1 else super().answer(data)


def test_an_expired_sasl_session_is_replaced_within_the_request(node: FakeKafka) -> None:
    """The node expires each session after one request, so every call has to authenticate again."""
    node.session = ExpiringSaslSession
    client = KafkaClient(SASL_ACCESS, Clock())
    for _ in range(3):
        assert client.loading(node.address, TIMEOUT_S) is False
    assert node.state.requests == [*HANDSHAKE, "ListGroups"] * 3

    node.state.users = {"alice": "changed"}
    with pytest.raises(RegistryDenied, match="authentication failed for alice"):
        client.loading(node.address, TIMEOUT_S)


def test_a_connection_is_replaced_only_once_and_then_fails_like_a_new_one(node: FakeKafka) -> None:
    """The broker starts to close every connection. A request (`loading`) fails on the pooled
    connection and is retried on one new connection. Its error is the same as without a pool."""
    timeouts = []

    def connect(address: Address, timeout: float) -> socket.socket:
        timeouts.append(timeout)
        return socket.create_connection(address)

    client = KafkaClient(SASL_ACCESS, Clock(), connect)
    # Leave a connection in the pool. Its replacement must not inherit this longer timeout.
    client.loading(node.address, timeout=2 * TIMEOUT_S)
    node.state.behaviour = "close"
    with pytest.raises(KafkaUnavailable) as reused_failure:
        client.loading(node.address, TIMEOUT_S)
    # There was the original connection and one replacement, which got only the remaining time.
    assert len(timeouts) == 2
    assert timeouts[1] < TIMEOUT_S

    with pytest.raises(KafkaUnavailable) as fresh_failure:
        client.loading(node.address, TIMEOUT_S)
    assert str(reused_failure.value) == str(fresh_failure.value)
    assert reused_failure.value.advice == fresh_failure.value.advice


def test_the_round_trip_time_is_the_minimum_of_the_recent_ones(node: FakeKafka) -> None:
    client = KafkaClient(SASL_ACCESS, Clock())
    assert client.round_trip_s == 0

    client.loading(node.address, TIMEOUT_S)
    first_round_trip_s = client.round_trip_s
    node.state.delay_s = 0.02
    client.ping(node.address, TIMEOUT_S)
    assert 0 < client.round_trip_s <= first_round_trip_s

    # Twenty slow pings push the fast round trip out of the recent history.
    client.serves(dict.fromkeys(range(20), node.address), TIMEOUT_S)
    assert client.round_trip_s >= 0.02
