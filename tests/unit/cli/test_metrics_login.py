"""Metrics over SSH. A host is sent the metrics password only after a successful SSH login."""

import socket
import threading
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from paramiko import ChannelException, SSHException

from kafka_rolling_restart.cli import arguments
from kafka_rolling_restart.cli.metrics_sources import sources_of
from kafka_rolling_restart.cli.setup import make_setup
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import SshError, UsageError
from kafka_rolling_restart.hosts.ssh.client import SshHost, SshSession
from kafka_rolling_restart.hosts.ssh.connect import Links
from kafka_rolling_restart.hosts.ssh.tunnel import Tunnel
from kafka_rolling_restart.model.broker import Broker, MetricsReading
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.parallel import in_parallel
from tests.support.fakes.common import CapturedOutput
from tests.support.fakes.sockets import listening

UNKNOWN_HOST_KEY = "its host key is not known"
SHARED_PROXY = "--jmxproxy-host=127.0.0.1 --jmxproxy-prefix=jmxproxy/{host}:1"


class RecordingTransport:
    """A fake SSH transport. Each channel records one request and then closes."""

    logger: Any = None

    def __init__(self) -> None:
        self.request = b""
        self.sock = socket.socket()

    def is_active(self) -> bool:
        return True

    def open_channel(self, *_args: object, timeout: float) -> socket.socket:
        client_socket, server_socket = socket.socketpair()
        threading.Thread(target=self._listen, args=(server_socket,), daemon=True).start()
        return client_socket

    def _listen(self, connection: socket.socket) -> None:
        with connection:
            self.request = connection.recv(65536)


class RefusingTransport(RecordingTransport):
    """A fake SSH transport to a host that refuses connections to the metrics port.

    Like paramiko, it reports the reason to only one of the waiting threads.
    """

    logger = SimpleNamespace(log=lambda *_args: None)
    pending_opens = 0

    def open_channel(self, *_args: object, timeout: float) -> socket.socket:
        self.pending_opens += 1
        time.sleep(0.05)
        self.pending_opens -= 1
        if self.pending_opens:
            raise SSHException("Unable to open channel.")
        self.logger.log(40, "channel 1 open FAILED: Connection refused: Connect failed")
        raise ChannelException(2, "Connect failed")


def test_concurrent_refusals_are_not_treated_as_a_broken_ssh_connection() -> None:
    """Four threads connect through one SSH tunnel to a metrics port that refuses connections.

    Paramiko reports the refusal to only one waiting thread, but all four must detect it.
    """
    transport: Any = RefusingTransport()
    host: Any = SimpleNamespace(
        connect_unless_refused=lambda compresses: SshSession(transport, Links(), "n1")
    )
    tunnel = Tunnel(host)

    def connect() -> None:
        with pytest.raises(ConnectionRefusedError):
            tunnel.connect(("localhost", 8778), timeout=5)

    in_parallel(dict.fromkeys(range(4), connect))


class FlakyLoginHost(SshHost):
    """A host on which the first SSH login fails and the second succeeds."""

    def __init__(self, cool_down_s: float) -> None:
        super().__init__(None, None, Clock())  # type: ignore[arg-type]
        self.cool_down_s = cool_down_s
        self.logins = 0

    def connect(self, compresses: bool = True) -> Any:
        self.logins += 1
        if self.logins == 1:
            raise SshError("the host hung up")
        return SshSession(RecordingTransport(), Links(), "n1")


@pytest.mark.parametrize(
    ("cool_down_s", "later_error", "expected_logins"),
    [(0.0, "", 2), (600.0, "the host hung up", 1)],
)
def test_failed_ssh_login_is_retried_only_after_the_cool_down(
    cool_down_s: float, later_error: str, expected_logins: int
) -> None:
    """Only the first login fails. refusal() returns the login error, or "" after a success."""
    host = FlakyLoginHost(cool_down_s)
    assert [host.refusal() for _ in range(3)] == ["the host hung up", later_error, later_error]
    assert host.logins == expected_logins


class FakeSshHost:
    """A host that accepts the SSH login, or rejects it with the message in ``refusal``."""

    def __init__(self, refusal: str = "") -> None:
        self.transport = RecordingTransport()
        self._refusal = refusal

    def typed(self) -> str:
        return "ssh -F mine n1"

    def refusal(self) -> str:
        return self._refusal

    def connect_unless_refused(self, compresses: bool = True) -> SshSession:
        if self._refusal:
            raise SshError(self._refusal, code="host-key-unknown")
        transport: Any = self.transport
        return SshSession(transport, Links(), "n1")


def read_metrics(host: Any, directory: Path, options: str) -> MetricsReading:
    """Read the metrics of a broker as a run does."""
    argv = ["--zookeeper", "zk1", "--metrics-timeout=5", *options.split()]
    environ = {"HOME": str(directory)} | {
        f"KAFKA_ROLLING_RESTART_{name}_PASSWORD": "hunter2"
        for name in ("JOLOKIA", "JMX", "JMXPROXY")
    }
    setup = make_setup(
        arguments.parse(argv), argv, environ=environ, ask=None, report=Report(CapturedOutput())
    )
    brokers = {1: Broker(1, "127.0.0.1")}
    return sources_of(setup, brokers, Clock(), {1: host})[1].read()


@pytest.mark.parametrize(
    ("options", "needs_ssh_login"),
    [
        ("--jolokia-port=PORT", False),
        ("--jolokia-port=PORT --jolokia-user=me", True),
        ("--jmxproxy-port=PORT --jmx-user=me", True),
        # The proxy is trusted, because the operator specified its host.
        (f"--jmxproxy-port=PORT {SHARED_PROXY} --jmxproxy-user=me", False),
        # The proxy forwards the JMX password to the broker.
        (f"--jmxproxy-port=PORT {SHARED_PROXY} --jmx-user=me", True),
    ],
)
def test_metrics_password_is_sent_only_after_a_successful_ssh_login(
    tmp_path: Path, options: str, needs_ssh_login: bool
) -> None:
    """The metrics are read twice: while the SSH login fails, and after it succeeds.

    A password may reach a broker only after SSH has verified the identity of its host.
    """
    requests: list[bytes] = []

    def serve(connection: socket.socket) -> None:
        with connection:
            requests.append(connection.recv(65536))

    with listening(serve) as port:
        options = options.replace("PORT", str(port))

        # While the SSH login fails, the host's identity is unverified.
        reading = read_metrics(FakeSshHost(refusal=UNKNOWN_HOST_KEY), tmp_path, options)
        nothing_was_sent = not requests
        blames_ssh = f"SSH login to its host failed: {UNKNOWN_HOST_KEY}" in reading.reason
        assert nothing_was_sent == needs_ssh_login
        assert blames_ssh == needs_ssh_login
        # A withheld request must not be mistaken for a refused connection.
        assert not reading.is_refused

        # Once the SSH login succeeds, the request is sent in every case.
        read_metrics(FakeSshHost(), tmp_path, options)
        assert requests


def test_metrics_credentials_are_sent_through_the_ssh_tunnel(tmp_path: Path) -> None:
    host = FakeSshHost()
    reading = read_metrics(host, tmp_path, "--metrics-over-ssh --jolokia-user=me")

    assert b"Authorization" in host.transport.request
    # The fake host sends no response, so the advice suggests curl through its SSH command.
    assert "Try: ssh -F mine n1 'curl -i http://localhost:" in reading.advice


def test_metrics_credentials_need_a_tunnel_if_ssh_host_is_unrelated(tmp_path: Path) -> None:
    """The tool sends a metrics password only to a host whose identity SSH has verified.

    Here SSH connects to broker-{id}, but the password would go to the broker's advertised host. The
    two may be different machines, so the tool requires an SSH tunnel for the metrics.
    """
    options = "--ssh-host=broker-{id} --jolokia-user=me"
    with pytest.raises(UsageError, match="add --metrics-over-ssh, or use {host} in"):
        read_metrics(FakeSshHost(), tmp_path, options)
    # With a tunnel, the options are accepted. The read fails only because the fake never responds.
    assert read_metrics(FakeSshHost(), tmp_path, f"{options} --metrics-over-ssh").reason
