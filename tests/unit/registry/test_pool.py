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

LONG = 10.0  # s
FIRST, SECOND = ("127.0.0.1", 1), ("127.0.0.1", 2)
ALICE = KafkaAccess(None, Login("sasl.jaas.config", "alice", Secret("secret")), "PLAIN")
HANDSHAKE = ["ApiVersions", "SaslHandshake", "SaslAuthenticate"]


@dataclass(eq=False)
class Connection:
    is_closed: bool = False

    def close(self) -> None:
        self.is_closed = True


@pytest.fixture
def node() -> Iterator[FakeKafka]:
    with FakeKafka(FakeState(users={"alice": "secret"})) as node:
        yield node


def test_a_connection_is_handed_out_once_for_its_address_until_it_is_too_old() -> None:
    clock: Any = FakeClock()
    pool: Pool[Connection] = Pool(clock)
    older, newer = Connection(), Connection()
    pool.put(FIRST, older)
    clock.sleep(MAX_IDLE_S - 1)
    pool.put(FIRST, newer)
    assert (pool.take(SECOND), pool.take(FIRST), older.is_closed) == (None, newer, False)
    clock.sleep(1)
    assert (pool.take(FIRST), older.is_closed, newer.is_closed) == (None, True, False)


def test_a_full_pool_closes_its_oldest_connection_and_a_closed_pool_all() -> None:
    pool: Pool[Connection] = Pool(Clock())
    connections = [Connection() for _ in range(MAX_IDLE + 1)]
    for port, connection in enumerate(connections):
        pool.put(("127.0.0.1", port), connection)
    assert [connection for connection in connections if connection.is_closed] == connections[:1]
    pool.close()
    assert all(connection.is_closed for connection in connections)
    pool.put(FIRST, late := Connection())
    assert late.is_closed and pool.take(FIRST) is None


def test_requests_share_a_connection_but_a_ping_opens_its_own(node: FakeKafka) -> None:
    client = KafkaClient(ALICE, Clock())
    client.loading(node.address, LONG)
    client.ping(node.address, LONG)
    client.loading(node.address, LONG)
    client.close()
    client.loading(node.address, LONG)
    request = "ListGroups"
    assert node.state.requests == [*HANDSHAKE, request, "ApiVersions", request, *HANDSHAKE, request]


def test_a_tls_connection_is_reused(tmp_path: Path) -> None:
    authority = CertificateAuthority(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(authority.issue("server", "127.0.0.1"))
    client = KafkaClient(KafkaAccess(load_tls("ssl", str(authority.file), None, None)), Clock())
    with FakeKafka(tls=context) as node:
        client.loading(node.address, LONG)
        client.loading(node.address, LONG)
    assert node.state.requests == ["ApiVersions", "ListGroups", "ListGroups"]


def test_a_reused_connection_has_the_deadline_of_its_request_and_is_dropped_after_a_timeout(
    node: FakeKafka,
) -> None:
    client = KafkaClient(ALICE, Clock())
    with client.open(node.address, LONG), client.open(node.address, LONG):
        node.state.behaviour = "silent"
    with pytest.raises(KafkaUnavailable, match="no response within 0.1 s"):
        client.loading(node.address, 0.1)
    node.state.behaviour, node.state.requests = "", []
    client.loading(node.address, LONG)
    assert node.state.requests == [*HANDSHAKE, "ListGroups"]


def test_a_restarted_broker_is_not_judged_by_the_versions_of_its_old_process(
    node: FakeKafka,
) -> None:
    client = KafkaClient(ALICE, Clock())
    node.state.versions = {"DescribeCluster": 1}
    assert client.cluster(node.address, LONG).fenced is None
    node.stop()
    node.state.versions = {}
    node.start()
    assert client.cluster(node.address, LONG).fenced == frozenset()
    node.stop()
    with pytest.raises(KafkaUnavailable, match="Connection refused$"):
        client.cluster(node.address, LONG)


class Expiring(Session):
    """Closes the connection at the second request after authentication, as Kafka does at the first
    one after connections.max.reauth.ms."""

    requests = 0

    def answer(self, data: bytes) -> bytes | None:
        self.requests += 1
        return None if self.requests > len(HANDSHAKE) + 1 else super().answer(data)


def test_an_expired_sasl_session_is_replaced_within_the_request(node: FakeKafka) -> None:
    node.session = Expiring
    client = KafkaClient(ALICE, Clock())
    for _ in range(3):
        assert client.loading(node.address, LONG) is False
    assert node.state.requests == [*HANDSHAKE, "ListGroups"] * 3
    node.state.users = {"alice": "changed"}
    with pytest.raises(RegistryDenied, match="authentication failed for alice"):
        client.loading(node.address, LONG)


def test_a_connection_is_replaced_only_once_and_then_fails_like_a_new_one(node: FakeKafka) -> None:
    timeouts = []

    def connect(address: Address, timeout: float) -> socket.socket:
        timeouts.append(timeout)
        return socket.create_connection(address)

    client = KafkaClient(ALICE, Clock(), connect)
    client.loading(node.address, 2 * LONG)
    node.state.behaviour = "close"
    with pytest.raises(KafkaUnavailable) as reused:
        client.loading(node.address, LONG)
    assert len(timeouts) == 2 and timeouts[1] < LONG
    with pytest.raises(KafkaUnavailable) as new:
        client.loading(node.address, LONG)
    assert (str(reused.value), reused.value.advice) == (str(new.value), new.value.advice)


def test_the_round_trip_time_is_the_minimum_of_the_recent_ones(node: FakeKafka) -> None:
    client = KafkaClient(ALICE, Clock())
    assert client.round_trip_s == 0
    client.loading(node.address, LONG)
    first = client.round_trip_s
    node.state.delay_s = 0.02
    client.ping(node.address, LONG)
    assert 0 < client.round_trip_s <= first
    client.serves(dict.fromkeys(range(20), node.address), LONG)
    assert client.round_trip_s >= 0.02
