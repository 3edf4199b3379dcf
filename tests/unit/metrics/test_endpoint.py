"""What all sources of metrics have in common, mostly over real sockets: no redirect is followed,
no answer is too long or too late, and no password goes where it should not."""

import io
import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.metrics import names
from kafka_rolling_restart.metrics.endpoint import MAX_PARSED, MAX_RESPONSE
from kafka_rolling_restart.metrics.jmxproxy import JmxProxy
from kafka_rolling_restart.metrics.prometheus import Prometheus
from kafka_rolling_restart.model.broker import Broker, Metrics, MetricsReading
from kafka_rolling_restart.settings.access import Login, MetricsAccess
from kafka_rolling_restart.settings.secret import Secret
from tests.support.fakes.common import FakeClock
from tests.support.fakes.http import FakeServer, Reply, Request
from tests.support.fakes.sockets import listening, read_http_request

ACCESS = MetricsAccess(9090, "jmxproxy/localhost:9099", 30)
WITH_PASSWORDS = replace(
    ACCESS,
    login=Login("--jmxproxy-user", "me", Secret("hunter2")),
    jmx_login=Login("--jmx-user", "jvm", Secret("hunter3")),
)


@contextmanager
def serving(answer: bytes) -> Iterator[tuple[int, list[bytes]]]:
    """Answer every request with the same; yield the port and what was asked."""
    asked: list[bytes] = []

    def serve(connection: socket.socket) -> None:
        with connection, suppress(OSError):
            while request := read_http_request(connection):
                asked.append(request)
                connection.sendall(answer)

    with listening(serve) as port:
        yield port, asked


@contextmanager
def serving_once(answer: bytes) -> Iterator[int]:
    """Answer each connection with the same, and close it."""

    def serve(connection: socket.socket) -> None:
        with connection, suppress(OSError):
            read_http_request(connection)
            connection.sendall(answer)

    with listening(serve) as port:
        yield port


def read(port: int, access: MetricsAccess = ACCESS) -> MetricsReading:
    return JmxProxy("127.0.0.1", replace(access, port=port), Clock()).read()


def test_metrics_to_read_depend_on_the_node_role() -> None:
    broker, controller = Broker(1, "n1"), Broker(2, "n2", is_broker=False, is_controller=True)
    for node, has_quorum, asked in (
        (broker, False, names.OF_CONTROLLING_BROKER),  # with ZooKeeper, each may be the controller
        (broker, True, names.OF_KRAFT),
        (replace(broker, is_controller=True), True, names.OF_COMBINED),
        (controller, True, names.OF_CONTROLLER),
    ):
        assert names.metrics_to_read(node, has_quorum) == asked


def test_no_redirect_is_followed_and_no_proxy_is_used(monkeypatch: pytest.MonkeyPatch) -> None:
    with serving(b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n1") as (elsewhere, asked_elsewhere):
        monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{elsewhere}")
        there = f"http://127.0.0.2:{elsewhere}/".encode()
        answer = b"HTTP/1.1 307 Moved\r\nLocation: %s\r\nContent-Length: 0\r\n\r\n" % there
        with serving(answer) as (port, asked):
            found = read(port, WITH_PASSWORDS)
    assert "returned HTTP status 307" in found.reason
    assert asked and asked_elsewhere == []


def test_connection_is_reused_and_replaced_when_the_server_drops_it() -> None:
    """It takes each fourth request, and does not answer."""
    connections: list[socket.socket] = []

    def serve(connection: socket.socket) -> None:
        connections.append(connection)
        with connection, suppress(OSError):
            for _ in range(3):
                read_http_request(connection)
                connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n3")
            read_http_request(connection)

    with listening(serve) as port:
        found = read(port, WITH_PASSWORDS)
    assert found.metrics == Metrics(3, 3, 3, 3)
    assert len(connections) == 3  # for 9 requests


def test_failure_reason_contains_no_password() -> None:
    with serving(b"HTTP/1.1 500 hunter2\r\nContent-Length: 7\r\n\r\nhunter2") as (port, asked):
        found = read(port, WITH_PASSWORDS)
    assert "hunter" not in f"{found}" and b"Basic bWU6aHVudGVyMg==" in b"".join(asked)
    broken = replace(ACCESS, login=Login("--jmxproxy-user", "me", Secret("hunter2\udcff")))
    found = read(port, broken)  # no header can hold it
    assert "sent an unreadable response (UnicodeEncodeError)" in found.reason
    assert "hunter" not in f"{found}" and not found.is_refused


def test_missing_or_malformed_response_is_a_reason() -> None:
    for answer, said in (
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n1", "did not respond within 0.1 s"),
        (b"", "did not respond within 0.1 s"),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nx\r\n", "127.0.0.1:"),
        (b"SSH-2.0-OpenSSH_9.2\r\n", "127.0.0.1:"),
    ):
        with serving(answer) as (port, _):
            found = read(port, replace(ACCESS, timeout=0.1))
        assert found.metrics is None and not found.is_refused
        assert said in found.reason and found.reason.isprintable()
    with serving_once(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n1") as port:
        assert "its response is truncated" in read(port).reason


class Slow(FakeServer):
    """Has the same answer to everything, after some s."""

    def __init__(self, clock: FakeClock, reply: Reply, seconds: float = 0) -> None:
        super().__init__()
        self.clock, self.reply, self.seconds = clock, reply, seconds

    def answer(self, request: Request) -> Reply:
        self.clock.sleep(self.seconds)
        return self.reply


class Endless(io.BytesIO):
    """An answer without an end, of which a piece takes some s."""

    def __init__(self, clock: FakeClock, seconds: float) -> None:
        super().__init__()
        self.clock, self.seconds = clock, seconds

    def read(self, size: int | None = -1) -> bytes:
        self.clock.sleep(self.seconds)
        return b"metric 1\n" * ((size or 0) // 9)


def test_requests_of_one_reading_share_one_timeout() -> None:
    clock = FakeClock()
    server = Slow(clock, Reply(1), 9)
    found = JmxProxy("n1", ACCESS, clock, connect=server.connect).read()
    assert "did not respond within 30 s" in found.reason and len(server.requests) == 4


LONG = b"x" * 300


@pytest.mark.parametrize(
    "answer",
    {
        "status line": b"HTTP/1.1 200 " + LONG,
        "headers": b"HTTP/1.1 200 OK\r\n" + b"A: b\r\n" * 50,
        "answers before the answer": b"HTTP/1.1 100 Continue\r\n\r\n" * 12,
        "size of a chunk": b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1;" + LONG,
        "small chunks": b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
        + b"1\r\n1\r\n" * 50,
        "body": b"HTTP/1.1 200 OK\r\n\r\n" + LONG,
    }.items(),
    ids=lambda one: one[0],
)
def test_trickling_response_times_out(answer: tuple[str, bytes]) -> None:
    sent: list[int] = []

    def trickle(connection: socket.socket) -> None:
        with connection, suppress(OSError):
            read_http_request(connection)
            for byte in answer[1]:
                connection.sendall(bytes([byte]))
                sent.append(byte)
                time.sleep(0.01)

    with listening(trickle) as port:
        found = read(port, replace(ACCESS, timeout=0.2))
    assert "did not respond within 0.2 s" in found.reason
    assert len(sent) < 100  # of 300, each of which was in time


def test_response_too_large_to_parse_is_rejected() -> None:
    """JSON holds up all threads: 12 MB take 2 s."""
    half, name = MAX_PARSED // 2, b"kafka_server_kafkaserver_brokerstate"
    head = b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n"
    for source, body, said in (
        (JmxProxy, b"[" + b"1," * half + b"1]", "sent more than 1048576 bytes"),
        (Prometheus, (name + b" 3.0\n") * (half // 10), "sent more than 1048576 bytes"),
        (Prometheus, b"x" * 3 * half, "a response line exceeds 1048576 bytes"),
    ):
        with serving_once(head + body) as port:
            access = replace(ACCESS, port=port)
            assert said in source("127.0.0.1", access, Clock()).read().reason


def test_metrics_of_a_large_cluster_are_read() -> None:
    """The exporter says 3 MB about 2,000 partitions, and 41 MB about 40,000."""
    other = b'kafka_log_log_size{topic="orders-%d",partition="7",} 1.234567E9\n'
    body = b"".join(other % number for number in range(100_000))
    state = b'kafka_server_KafkaServer_Value{name="BrokerState",} 3.0\n'
    with serving_once(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n" + body + state) as port:
        found = Prometheus("127.0.0.1", replace(ACCESS, port=port), Clock(), names.OF_KRAFT).read()
    assert len(body) > 5_000_000 and found.metrics == Metrics(3), found.reason


def test_response_has_a_total_time_limit_and_a_size_limit() -> None:
    for seconds, said in (
        (10, "within 30 s"),
        (0, f"more than {MAX_RESPONSE} bytes in one response"),
    ):
        clock = FakeClock()
        server = Slow(clock, Reply(Endless(clock, seconds)))
        found = Prometheus("n1", ACCESS, clock, connect=server.connect).read()
        assert said in found.reason and clock.now() <= 1000 + 40
