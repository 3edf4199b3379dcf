"""Port forwarding through a real sshd: open, closed and forbidden ports, and SSH failures."""

import json
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from functools import partial
from socket import create_server, socket

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.hosts.ssh.tunnel import LOCALHOST, Tunnel
from kafka_rolling_restart.metrics.jmxproxy import JmxProxy
from kafka_rolling_restart.model.broker import MetricsReading, Refusal
from kafka_rolling_restart.settings.access import MetricsAccess
from tests.support.fakes.sockets import listening, read_http_request

from .host_scripts.process import wait_until
from .ssh_harness import SshHarness, listens

pytestmark = pytest.mark.no_cluster

VALUES = {"Uptime": 5000, "StartTime": 1000, "Name": "7@x", "Value": 1}


@pytest.fixture(scope="module")
def harness(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshHarness]:
    with SshHarness(tmp_path_factory.mktemp("tunnel")) as harness:
        yield harness


def serve_metrics(connection: socket) -> None:
    """Respond to each JMXProxy request with a fixed value."""
    while request := read_http_request(connection):
        path = request.split(b" ", 2)[1].decode()
        body = json.dumps(VALUES.get(path.rpartition("/")[2], True)).encode()
        connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    with listening(serve_metrics) as port:
        yield port


def tunnelled_source(
    harness: SshHarness, port: int, host_number: int = 1, timeout: float = 10.0
) -> JmxProxy:
    """Return a metrics source that reads localhost:``port`` on a host through SSH."""
    host = harness.host(f"n{host_number}")
    access = MetricsAccess(port, "jmxproxy/localhost:9099", timeout, over_ssh=True)
    connect = partial(Tunnel(host).connect, (LOCALHOST, port))
    return JmxProxy(f"n{host_number}", access, Clock(), connect=connect, ssh=host.typed())


def failure_reason(reading: MetricsReading) -> str:
    """Assert that a reading failed, but not with a refused connection. Return the reason."""
    assert reading.metrics is None
    assert not reading.is_refused
    return reading.reason or ""


def test_metrics_share_one_connection_and_reconnect_after_it_is_cut(
    harness: SshHarness, port: int
) -> None:
    harness.reset(1)
    source = tunnelled_source(harness, port)
    assert all(source.read().metrics is not None for _ in range(5))

    harness.sshd(1).drop_connections()
    assert all(source.read().metrics is not None for _ in range(5))
    # Ten readings needed only two logins: one before the cut, and one after it.
    assert harness.sshd(1).log.read_text().count("Accepted publickey") == 2


def test_closed_port_on_the_host_is_a_refusal(harness: SshHarness) -> None:
    """SSH to n1 works, but nothing listens on the metrics port there (port 1). The reading must
    report `Refusal.SOURCE`. That value means that the metrics source refused the connection,
    although the broker itself may be running."""
    # Start with the default SSH config, and only n1 in known_hosts.
    harness.reset(1)
    reading = tunnelled_source(harness, port=1).read()

    assert reading.refusal is Refusal.SOURCE
    assert reading.reason == "JMXProxy at localhost:1 of n1: Connection refused"


def test_port_with_a_full_backlog_does_not_affect_other_channels(
    harness: SshHarness, port: int
) -> None:
    harness.reset(1)
    tunnel = Tunnel(harness.host("n1"))
    with (
        closing(tunnel.connect((LOCALHOST, port), timeout=10.0)) as open_channel,
        ExitStack() as stack,
    ):
        full_server = stack.enter_context(create_server(("127.0.0.1", 0), backlog=0))
        for _ in range(3):  # fill the backlog, so that the last attempt gets no response
            queued_client = stack.enter_context(socket())
            queued_client.setblocking(False)
            queued_client.connect_ex(full_server.getsockname())
        with pytest.raises(OSError, match="timed out while connecting"):
            tunnel.connect(full_server.getsockname(), timeout=1.0)
        open_channel.sendall(b"GET /Name HTTP/1.1\r\n\r\n")
        assert open_channel.recv(100).startswith(b"HTTP/1.1 200")


@pytest.mark.parametrize(
    ("host_number", "settings"),
    [(2, {"AllowTcpForwarding": "no"}), (3, {"PermitOpen": "localhost:1"})],
)
def test_forbidden_forwarding_is_reported_with_the_sshd_setting_to_change(
    harness: SshHarness, port: int, host_number: int, settings: dict[str, str]
) -> None:
    harness.sshd(host_number, **settings)
    harness.reset(host_number)
    reason = failure_reason(tunnelled_source(harness, port, host_number).read())

    assert (
        "sshd does not allow port forwarding: in the host's sshd_config, set AllowTcpForwarding "
        "to local"
    ) in reason
    assert f"allow localhost:{port} if PermitOpen is set" in reason


def test_ssh_outage_is_reported_as_an_ssh_error(harness: SshHarness, port: int) -> None:
    harness.reset(4)
    harness.sshd(4).stop()
    assert wait_until(lambda: not listens(harness.address(4)), timeout=10)
    reason = failure_reason(tunnelled_source(harness, port, host_number=4).read())
    assert "SSH: " in reason
    assert "Connection refused" in reason


def test_frozen_host_times_out_and_is_read_again_after_it_recovers(
    harness: SshHarness, port: int
) -> None:
    """The host's sshd freezes after one successful reading. Both the next reading and its retry
    must fail within the 2 s timeout, plus 1 s of slack. Readings work again once sshd resumes."""
    harness.reset(1)
    source = tunnelled_source(harness, port, timeout=2)
    assert source.read().metrics is not None

    harness.sshd(1).freeze()
    for _ in range(2):
        started_at = time.monotonic()
        assert "SSH: " in failure_reason(source.read())
        assert time.monotonic() - started_at < 3
    harness.sshd(1).thaw()
    assert wait_until(lambda: source.read().metrics is not None, timeout=30)
