"""Metrics through SSH; and passwords for them follow SSH: a host gets one once it has let us in."""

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

UNKNOWN = "its host key is not known"
ONE_PROXY = "--jmxproxy-host=127.0.0.1 --jmxproxy-prefix=jmxproxy/{host}:1"


class Listening:
    """Stands for an SSH connection whose channels lead to us: we hear one request, and hang up."""

    logger: Any = None

    def __init__(self) -> None:
        self.heard = b""
        self.sock = socket.socket()

    def is_active(self) -> bool:
        return True

    def open_channel(self, *_what: object, timeout: float) -> socket.socket:
        ours, theirs = socket.socketpair()
        threading.Thread(target=self._listen, args=(theirs,), daemon=True).start()
        return ours

    def _listen(self, end: socket.socket) -> None:
        with end:
            self.heard = end.recv(65536)


class Closed(Listening):
    """Opens no channel, as a host at whose port nobody listens; and like paramiko, it tells why to
    one thread alone."""

    logger = SimpleNamespace(log=lambda *_words: None)
    waiting = 0

    def open_channel(self, *_what: object, timeout: float) -> socket.socket:
        self.waiting += 1
        time.sleep(0.05)
        self.waiting -= 1
        if self.waiting:
            raise SSHException("Unable to open channel.")
        self.logger.log(40, "channel 1 open FAILED: Connection refused: Connect failed")
        raise ChannelException(2, "Connect failed")


def test_concurrent_refusals_are_not_treated_as_a_broken_ssh_connection() -> None:
    transport: Any = Closed()
    host: Any = SimpleNamespace(connect_unless_refused=lambda: SshSession(transport, Links(), "n1"))
    tunnel = Tunnel(host)

    def connect() -> None:
        with pytest.raises(ConnectionRefusedError):
            tunnel.connect(("localhost", 8778), 5)

    in_parallel(dict.fromkeys(range(4), connect))


class Hiccup(SshHost):
    """A host that lets us in at the second login."""

    def __init__(self, cool_down_s: float) -> None:
        super().__init__(None, None, Clock())  # type: ignore[arg-type]
        self.cool_down_s = cool_down_s
        self.logins = 0

    def connect(self) -> Any:
        self.logins += 1
        if self.logins == 1:
            raise SshError("the host hung up")
        return SshSession(Listening(), Links(), "n1")


def test_failed_ssh_login_is_retried_only_after_the_cool_down() -> None:
    for cool_down_s, second, logins in ((0.0, "", 2), (600.0, "the host hung up", 1)):
        host = Hiccup(cool_down_s)
        assert [host.refusal() for _ in range(3)] == ["the host hung up", second, second]
        assert host.logins == logins


class Host:
    """A host that SSH leads to, or says why not."""

    def __init__(self, refusal: str = "") -> None:
        self.transport = Listening()
        self._refusal = refusal

    def typed(self) -> str:
        return "ssh -F mine n1"

    def refusal(self) -> str:
        return self._refusal

    def connect_unless_refused(self) -> SshSession:
        if self._refusal:
            raise SshError(self._refusal, code="host-key-unknown")
        transport: Any = self.transport
        return SshSession(transport, Links(), "n1")


def read(host: Any, folder: Path, words: str) -> MetricsReading:
    """Read the metrics of a broker as a run does."""
    argv = ["--zookeeper", "zk1", "--metrics-timeout=5", *words.split()]
    environ = {"HOME": str(folder)} | {
        f"KAFKA_ROLLING_RESTART_{name}_PASSWORD": "hunter2"
        for name in ("JOLOKIA", "JMX", "JMXPROXY")
    }
    setup = make_setup(arguments.parse(argv), argv, environ, None, Report(CapturedOutput()))
    brokers = {1: Broker(1, "127.0.0.1")}
    return sources_of(setup, brokers, Clock(), {1: host})[1].read()


def test_metrics_password_is_sent_only_after_a_successful_ssh_login(tmp_path: Path) -> None:
    heard: list[bytes] = []

    def serve(connection: socket.socket) -> None:
        with connection:
            heard.append(connection.recv(65536))

    for words, is_after_ssh in {
        "--jolokia-port=PORT": False,
        "--jolokia-port=PORT --jolokia-user=me": True,
        "--jmxproxy-port=PORT --jmx-user=me": True,
        f"--jmxproxy-port=PORT {ONE_PROXY} --jmxproxy-user=me": False,  # a person named the host
        f"--jmxproxy-port=PORT {ONE_PROXY} --jmx-user=me": True,  # it hands that on to the broker
    }.items():
        heard.clear()
        with listening(serve) as port:
            options = words.replace("PORT", str(port))
            reading = read(Host(UNKNOWN), tmp_path, options)
            assert bool(heard) != is_after_ssh and not reading.is_refused, words
            assert (f"SSH login to its host failed: {UNKNOWN}" in reading.reason) == is_after_ssh
            read(Host(), tmp_path, options)
            assert heard, words


def test_metrics_credentials_are_sent_through_the_ssh_tunnel(tmp_path: Path) -> None:
    host = Host()
    reading = read(host, tmp_path, "--metrics-over-ssh --jolokia-user=me")
    assert b"Authorization" in host.transport.heard
    assert "Try: ssh -F mine n1 'curl -i http://localhost:" in reading.advice


def test_metrics_credentials_need_a_tunnel_if_ssh_host_is_unrelated(tmp_path: Path) -> None:
    words = "--ssh-host=broker-{id} --jolokia-user=me"
    with pytest.raises(UsageError, match="add --metrics-over-ssh, or use {host} in"):
        read(Host(), tmp_path, words)
    assert read(Host(), tmp_path, f"{words} --metrics-over-ssh").reason
