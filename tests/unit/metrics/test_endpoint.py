"""HTTP behaviour that all metrics sources share, mostly tested over real sockets.

Redirects are not followed, responses have size and time limits, and passwords do not leak.
"""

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

ACCESS = MetricsAccess(port=9090, prefix="jmxproxy/localhost:9099", timeout=30)
WITH_PASSWORDS = replace(
    ACCESS,
    login=Login("--jmxproxy-user", "me", Secret("hunter2")),
    jmx_login=Login("--jmx-user", "jvm", Secret("hunter3")),
)


@contextmanager
def keep_alive_server(response: bytes) -> Iterator[tuple[int, list[bytes]]]:
    """Send the same response to every request. Yield the port and the list of requests."""
    requests: list[bytes] = []

    def serve(connection: socket.socket) -> None:
        with connection, suppress(OSError):
            while request := read_http_request(connection):
                requests.append(request)
                connection.sendall(response)

    with listening(serve) as port:
        yield port, requests


@contextmanager
def closing_server(response: bytes) -> Iterator[int]:
    """Send the response once on each connection, and then close the connection."""

    def serve(connection: socket.socket) -> None:
        with connection, suppress(OSError):
            read_http_request(connection)
            connection.sendall(response)

    with listening(serve) as port:
        yield port


def read_metrics(port: int, access: MetricsAccess = ACCESS) -> MetricsReading:
    return JmxProxy("127.0.0.1", replace(access, port=port), Clock()).read()


def test_metrics_to_read_depend_on_the_node_role() -> None:
    broker = Broker(1, "n1")
    controller = Broker(2, "n2", is_broker=False, is_controller=True)
    for node, has_quorum, expected_mbeans in (
        # With ZooKeeper, any broker may be the controller.
        (broker, False, names.OF_CONTROLLING_BROKER),
        (broker, True, names.OF_KRAFT),
        (replace(broker, is_controller=True), True, names.OF_COMBINED),
        (controller, True, names.OF_CONTROLLER),
    ):
        assert names.metrics_to_read(node, has_quorum) == expected_mbeans


def test_no_redirect_is_followed_and_no_proxy_is_used(monkeypatch: pytest.MonkeyPatch) -> None:
    """The inner server is the metrics endpoint, and it responds with a redirect (307).

    The tool must report that status instead of following the redirect. The outer server is
    configured as http_proxy, and must receive no request.
    """
    with keep_alive_server(b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n1") as (
        other_port,
        other_requests,
    ):
        monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{other_port}")
        redirect_url = f"http://127.0.0.2:{other_port}/".encode()
        response = b"HTTP/1.1 307 Moved\r\nLocation: %s\r\nContent-Length: 0\r\n\r\n" % redirect_url
        with keep_alive_server(response) as (port, requests):
            reading = read_metrics(port, WITH_PASSWORDS)

    assert "returned HTTP status 307" in reading.reason
    assert requests
    assert other_requests == []


def test_connection_is_reused_and_replaced_when_the_server_drops_it() -> None:
    """The server responds to three requests per connection, and disconnects on the fourth.

    The body of every response is "3", so every metric has that value.
    """
    connections: list[socket.socket] = []

    def serve(connection: socket.socket) -> None:
        connections.append(connection)
        with connection, suppress(OSError):
            for _ in range(3):
                read_http_request(connection)
                connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n3")
            read_http_request(connection)

    with listening(serve) as port:
        reading = read_metrics(port, WITH_PASSWORDS)

    assert reading.metrics == Metrics(
        state=3, under_replicated=3, offline_partitions=3, active_controllers=3
    )
    # The reading sends one DELETE, four requests about the JVM, and four requests for metrics.
    # Each connection serves three of these nine requests.
    assert len(connections) == 3


def test_failure_reason_contains_no_password() -> None:
    """`WITH_PASSWORDS` authenticates as me:hunter2, and the server echoes that password."""
    with keep_alive_server(b"HTTP/1.1 500 hunter2\r\nContent-Length: 7\r\n\r\nhunter2") as (
        port,
        requests,
    ):
        reading = read_metrics(port, WITH_PASSWORDS)
    assert "hunter" not in f"{reading}"
    assert b"Basic bWU6aHVudGVyMg==" in b"".join(requests)  # me:hunter2 in Base64

    unencodable_access = replace(
        ACCESS, login=Login("--jmxproxy-user", "me", Secret("hunter2\udcff"))
    )
    reading = read_metrics(port, unencodable_access)  # this password cannot be encoded in a header
    assert "sent an unreadable response (UnicodeEncodeError)" in reading.reason
    assert "hunter" not in f"{reading}"
    assert not reading.is_refused


@pytest.mark.parametrize(
    ("response", "expected_reason"),
    [
        pytest.param(
            b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n1",
            "did not respond within 0.1 s",
            id="incomplete body",
        ),
        pytest.param(b"", "did not respond within 0.1 s", id="no response"),
        pytest.param(
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nx\r\n",
            "127.0.0.1:",
            id="invalid chunk size",
        ),
        pytest.param(b"SSH-2.0-OpenSSH_9.2\r\n", "127.0.0.1:", id="not HTTP"),
    ],
)
def test_missing_or_malformed_response_is_reported(response, expected_reason) -> None:
    with keep_alive_server(response) as (port, _):
        reading = read_metrics(port, replace(ACCESS, timeout=0.1))

    assert reading.metrics is None
    assert not reading.is_refused
    assert expected_reason in reading.reason
    assert reading.reason.isprintable()


def test_truncated_response_is_reported() -> None:
    with closing_server(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n1") as port:
        assert "its response is truncated" in read_metrics(port).reason


class SlowServer(FakeServer):
    """A server that sends the same reply to every request after ``delay_s``."""

    def __init__(self, clock: FakeClock, reply: Reply, delay_s: float = 0) -> None:
        super().__init__()
        self.clock = clock
        self.reply = reply
        self.delay_s = delay_s

    def answer(self, request: Request) -> Reply:
        self.clock.sleep(self.delay_s)
        return self.reply


class EndlessBody(io.BytesIO):
    """A response body that never ends. Each read takes ``delay_s``."""

    def __init__(self, clock: FakeClock, delay_s: float) -> None:
        super().__init__()
        self.clock = clock
        self.delay_s = delay_s

    def read(self, size: int | None = -1) -> bytes:
        self.clock.sleep(self.delay_s)
        return b"metric 1\n" * ((size or 0) // 9)


def test_requests_of_one_reading_share_one_timeout() -> None:
    """`ACCESS` has a 30 s timeout. At 9 s per request, it expires during the fourth request."""
    clock = FakeClock()
    server = SlowServer(clock, Reply(1), delay_s=9)
    reading = JmxProxy("n1", ACCESS, clock, connect=server.connect).read()

    assert "did not respond within 30 s" in reading.reason
    assert len(server.requests) == 4


PADDING = b"x" * 300


@pytest.mark.parametrize(
    "response",
    [
        pytest.param(b"HTTP/1.1 200 " + PADDING, id="status line"),
        pytest.param(b"HTTP/1.1 200 OK\r\n" + b"A: b\r\n" * 50, id="headers"),
        pytest.param(b"HTTP/1.1 100 Continue\r\n\r\n" * 12, id="interim responses"),
        pytest.param(
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1;" + PADDING, id="chunk size"
        ),
        pytest.param(
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n" + b"1\r\n1\r\n" * 50,
            id="small chunks",
        ),
        pytest.param(b"HTTP/1.1 200 OK\r\n\r\n" + PADDING, id="body"),
    ],
)
def test_trickling_response_times_out(response: bytes) -> None:
    sent_bytes: list[int] = []

    def trickle(connection: socket.socket) -> None:
        with connection, suppress(OSError):
            read_http_request(connection)
            for byte in response:
                connection.sendall(bytes([byte]))
                sent_bytes.append(byte)
                time.sleep(0.01)

    with listening(trickle) as port:
        reading = read_metrics(port, replace(ACCESS, timeout=0.2))

    assert "did not respond within 0.2 s" in reading.reason
    # The client gave up long before all 300 bytes were sent, although no single byte was late.
    assert len(sent_bytes) < 100


def test_response_too_large_to_parse_is_rejected() -> None:
    """Each body exceeds `MAX_PARSED` (1048576 bytes): as JSON, as many series, or as one line.

    It is rejected unparsed, because parsing blocks all threads (2 s for 12 MB of JSON).
    """
    half_limit = MAX_PARSED // 2
    metric_name = b"kafka_server_kafkaserver_brokerstate"
    head = b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n"
    for source_class, body, expected_reason in (
        (JmxProxy, b"[" + b"1," * half_limit + b"1]", "sent more than 1048576 bytes"),
        (
            Prometheus,
            (metric_name + b" 3.0\n") * (half_limit // 10),
            "sent more than 1048576 bytes",
        ),
        (Prometheus, b"x" * 3 * half_limit, "a response line exceeds 1048576 bytes"),
    ):
        with closing_server(head + body) as port:
            access = replace(ACCESS, port=port)
            assert expected_reason in source_class("127.0.0.1", access, Clock()).read().reason


def test_metrics_of_a_large_cluster_are_read() -> None:
    """A real exporter sends 3 MB for 2,000 partitions, and 41 MB for 40,000."""
    unrelated_series = b'kafka_log_log_size{topic="orders-%d",partition="7",} 1.234567E9\n'
    body = b"".join(unrelated_series % number for number in range(100_000))
    state_series = b'kafka_server_KafkaServer_Value{name="BrokerState",} 3.0\n'
    with closing_server(
        b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n" + body + state_series
    ) as port:
        reading = Prometheus(
            "127.0.0.1", replace(ACCESS, port=port), Clock(), names.OF_KRAFT
        ).read()

    assert len(body) > 5_000_000, reading.reason
    assert reading.metrics == Metrics(state=3), reading.reason


@pytest.mark.parametrize(
    ("delay_s", "expected_reason"),
    [
        pytest.param(10, "within 30 s", id="time limit"),
        pytest.param(0, f"more than {MAX_RESPONSE} bytes in one response", id="size limit"),
    ],
)
def test_response_has_a_total_time_limit_and_a_size_limit(delay_s, expected_reason) -> None:
    """The response body never ends, and each read of it takes ``delay_s``.

    A slow body reaches the time limit first, and a fast one reaches the size limit.
    """
    clock = FakeClock()
    started_at = clock.now()
    server = SlowServer(clock, Reply(EndlessBody(clock, delay_s)))
    reading = Prometheus("n1", ACCESS, clock, connect=server.connect).read()

    assert expected_reason in reading.reason
    assert clock.now() <= started_at + 40  # the 30 s timeout, plus one more read
