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
from .ssh_harness import SshScene, listens

pytestmark = pytest.mark.no_cluster

VALUES = {"Uptime": 5000, "StartTime": 1000, "Name": "7@x", "Value": 1}


@pytest.fixture(scope="module")
def scene(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshScene]:
    with SshScene(tmp_path_factory.mktemp("tunnel")) as scene:
        yield scene


def answer(connection: socket) -> None:
    """Respond to each JMXProxy request with a fixed value."""
    while request := read_http_request(connection):
        path = request.split(b" ", 2)[1].decode()
        body = json.dumps(VALUES.get(path.rpartition("/")[2], True)).encode()
        connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    with listening(answer) as port:
        yield port


def source(scene: SshScene, port: int, number: int = 1, timeout: float = 10.0) -> JmxProxy:
    """Return a metrics source that reads localhost:``port`` on a host through SSH."""
    host = scene.host(f"n{number}")
    access = MetricsAccess(port, "jmxproxy/localhost:9099", timeout, over_ssh=True)
    connect = partial(Tunnel(host).connect, (LOCALHOST, port))
    return JmxProxy(f"n{number}", access, Clock(), connect=connect, ssh=host.typed())


def failed(reading: MetricsReading) -> str:
    """Assert that a reading failed, but not with a refused connection. Return the reason."""
    assert reading.metrics is None and not reading.is_refused
    return reading.reason or ""


def test_metrics_share_one_connection_and_reconnect_after_it_is_cut(
    scene: SshScene, port: int
) -> None:
    scene.reset(1)
    one = source(scene, port)
    assert all(one.read().metrics is not None for _ in range(5))
    scene.sshd(1).cut()
    assert all(one.read().metrics is not None for _ in range(5))
    assert scene.sshd(1).log.read_text().count("Accepted publickey") == 2


def test_closed_port_on_the_host_is_a_refusal(scene: SshScene) -> None:
    scene.reset(1)
    reading = source(scene, 1).read()
    assert reading.refusal is Refusal.SOURCE
    assert reading.reason == "JMXProxy at localhost:1 of n1: Connection refused"


def test_port_with_a_full_backlog_does_not_affect_other_channels(
    scene: SshScene, port: int
) -> None:
    scene.reset(1)
    tunnel = Tunnel(scene.host("n1"))
    with closing(tunnel.connect((LOCALHOST, port), 10.0)) as other, ExitStack() as stack:
        full = stack.enter_context(create_server(("127.0.0.1", 0), backlog=0))
        for _ in range(3):  # fill the backlog, so that the last attempt gets no response
            waiting = stack.enter_context(socket())
            waiting.setblocking(False)
            waiting.connect_ex(full.getsockname())
        with pytest.raises(OSError, match="timed out while connecting"):
            tunnel.connect(full.getsockname(), 1.0)
        other.sendall(b"GET /Name HTTP/1.1\r\n\r\n")
        assert other.recv(100).startswith(b"HTTP/1.1 200")


@pytest.mark.parametrize(
    ("number", "settings"),
    [(2, {"AllowTcpForwarding": "no"}), (3, {"PermitOpen": "localhost:1"})],
)
def test_forbidden_forwarding_is_reported_with_the_sshd_setting_to_change(
    scene: SshScene, port: int, number: int, settings: dict[str, str]
) -> None:
    scene.sshd(number, **settings)
    scene.reset(number)
    said = failed(source(scene, port, number).read())
    assert (
        "sshd does not allow port forwarding: in the host's sshd_config, set AllowTcpForwarding "
        "to local"
    ) in said
    assert f"allow localhost:{port} if PermitOpen is set" in said


def test_ssh_outage_is_reported_as_an_ssh_error(scene: SshScene, port: int) -> None:
    scene.reset(4)
    scene.sshd(4).stop()
    assert wait_until(lambda: not listens(scene.address(4)), 10)
    said = failed(source(scene, port, 4).read())
    assert "SSH: " in said and "Connection refused" in said


def test_frozen_host_times_out_and_is_read_again_after_it_recovers(
    scene: SshScene, port: int
) -> None:
    scene.reset(1)
    one = source(scene, port, timeout=2)
    assert one.read().metrics is not None
    scene.sshd(1).freeze()
    for _ in range(2):
        began = time.monotonic()
        assert "SSH: " in failed(one.read())
        assert time.monotonic() - began < 3
    scene.sshd(1).thaw()
    assert wait_until(lambda: one.read().metrics is not None, 30)
