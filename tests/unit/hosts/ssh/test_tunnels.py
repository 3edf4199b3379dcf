"""With --over-ssh, each address is reached through an SSH tunnel to the host that it belongs to."""

import resource
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import paramiko
import pytest

from kafka_rolling_restart.cli import arguments
from kafka_rolling_restart.cli.setup import make_setup
from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.ssh.client import SshSession
from kafka_rolling_restart.hosts.ssh.connect import Links
from kafka_rolling_restart.hosts.ssh.tunnel import Tunnel
from kafka_rolling_restart.hosts.ssh.tunnels import Address, Tunnels
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.network import NOT_YET
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.parallel import start_thread
from kafka_rolling_restart.registry.kafka.client import KafkaUnavailable
from tests.support.fakes.common import CapturedOutput, FakeClock
from tests.support.fakes.kafka import FakeKafka
from tests.support.fakes.sockets import listening


class FakeSshHost:
    """An SSH host that forwards connections to its own name, which only that host can resolve."""

    logger: Any = None

    def __init__(self, name: str, refuses_login: bool = False) -> None:
        self.sock = socket.socket()
        self._name = name
        self.refuses_login = refuses_login

    def connect_unless_refused(self, compresses: bool = True) -> SshSession:
        if self.refuses_login:
            raise SshError("Connection refused")
        transport: Any = self
        return SshSession(transport, Links(), self._name)

    def is_active(self) -> bool:
        return True

    def open_channel(
        self, _kind: str, destination: tuple[str, int], *_from: object, timeout: float
    ) -> Any:
        assert destination[0] == self._name
        return socket.create_connection(("127.0.0.1", destination[1]), timeout)


@pytest.mark.parametrize(("template", "is_shared"), [("{host}.x", True), ("node-{id}", False)])
def test_bootstrap_server_shares_a_tunnel_only_if_ssh_host_has_no_id(
    tmp_path: Path, template: str, is_shared: bool
) -> None:
    """A bootstrap server's node ID is unknown, so a template with {id} cannot apply to it."""
    argv = ["--bootstrap-server", "kafka1:9092", "--over-ssh", f"--ssh-host={template}"]
    (tmp_path / ".ssh").mkdir()  # without it, the keys in the real home directory apply
    environ = {"HOME": str(tmp_path)}
    setup = make_setup(
        arguments.parse(argv), argv, environ, ask=None, report=Report(CapturedOutput())
    )
    ssh_host: Any = FakeSshHost("kafka1")
    tunnel = setup.tunnels.of_node(Broker(1, "kafka1"), ssh_host)

    assert (setup.tunnels.to(("kafka1", 9092)) is tunnel) is is_shared


def test_kafka_requests_are_tunnelled_through_the_listeners_host(tmp_path: Path) -> None:
    """One fake Kafka serves both names, so only the SSH host decides if a request succeeds."""
    with FakeKafka() as node:
        port = node.address[1]
        servers = f"kafka1:{port},kafka2:{port}"
        argv = ["--bootstrap-server", servers, "--over-ssh", "--ssh-host=node-{id}"]
        environ = {"HOME": str(tmp_path)}
        setup = make_setup(
            arguments.parse(argv), argv, environ, ask=None, report=Report(CapturedOutput())
        )
        brokers = {
            broker_id: Broker(broker_id, f"kafka{broker_id}", port=port) for broker_id in (1, 2)
        }
        registry: Any = setup.registry
        registry.addresses = {
            broker_id: (broker.host, port) for broker_id, broker in brokers.items()
        }
        ssh_hosts: Any = {1: FakeSshHost("kafka1", refuses_login=True), 2: FakeSshHost("kafka2")}
        for broker_id, ssh_host in ssh_hosts.items():
            setup.tunnels.of_node(brokers[broker_id], ssh_host)
        setup.tunnels.log_in(registry.servers)  # one successful login is enough
        client = registry.client
        assert client.cluster(("kafka2", port), timeout=10).cluster_id == node.state.cluster_id
        with pytest.raises(KafkaUnavailable, match="kafka1:.* responding: SSH: Connection refused"):
            client.cluster(("kafka1", port), timeout=10)
        ssh_hosts[1].refuses_login = False
        assert client.cluster(("kafka1", port), timeout=10).cluster_id == node.state.cluster_id


@pytest.mark.parametrize(
    ("success_delays_s", "failure_delays_s", "expected_wait_s"),
    [
        pytest.param([5, 30], [1], 5, id="success after a failure"),
        pytest.param([0, 30], [0], 0, id="immediate success"),
        pytest.param([], [1, 20], 20, id="all logins fail"),
    ],
)
def test_first_request_waits_for_one_login_or_for_all_to_fail(
    success_delays_s: list[int], failure_delays_s: list[int], expected_wait_s: int
) -> None:
    clock = FakeClock()
    logins = list[Future[None]]()
    for seconds in success_delays_s:
        logins.append(Future())
        clock.call_later(seconds, partial(logins[-1].set_result, None))
    for seconds in failure_delays_s:
        logins.append(Future())
        clock.call_later(seconds, partial(logins[-1].set_exception, SshError("Connection refused")))
    clock.sleep(0)  # completes the logins that have no delay

    class ScriptedTunnels(Tunnels):
        def to(self, address: Address) -> Any:
            return SimpleNamespace(log_in=logins.pop)

    factory: Any = SimpleNamespace(clock=clock)
    started_at = clock.now()
    ScriptedTunnels(factory).log_in([("127.0.0.1", 9092)] * len(logins))

    assert clock.now() - started_at == expected_wait_s


class FlakySshHost(FakeSshHost):
    """An SSH host at 127.0.0.1 that counts logins, and that a test can block or break.

    Clear ``may_log_in`` or ``may_open_channel`` to block that step. ``is_closed`` and ``error``
    (which is raised when a channel is opened) apply until the next login.
    """

    def __init__(self) -> None:
        super().__init__("127.0.0.1")
        self.logins = 0
        self.is_closed = False
        self.error: Exception | None = None
        self.may_log_in = threading.Event()
        self.may_open_channel = threading.Event()
        self.channel_requested = threading.Event()
        self.may_log_in.set()
        self.may_open_channel.set()

    def connect_unless_refused(self, compresses: bool = True) -> SshSession:
        self.may_log_in.wait(timeout=10)
        self.logins = self.logins + 1
        self.is_closed = False
        self.error = None
        return super().connect_unless_refused(compresses)

    def is_active(self) -> bool:
        return not self.is_closed

    def open_channel(self, *channel_arguments: Any, timeout: float) -> Any:
        self.channel_requested.set()
        self.may_open_channel.wait(timeout=10)
        if self.error:
            # When paramiko raises SSHException here, it already knows that the connection closed.
            self.is_closed = isinstance(self.error, paramiko.SSHException)
            raise self.error
        return super().open_channel(*channel_arguments, timeout=timeout)


@pytest.fixture
def address() -> Iterator[Address]:
    with listening(socket.socket.close) as port:
        yield "127.0.0.1", port


def test_slow_login_or_channel_delays_no_request_past_its_timeout(
    address: Address,
) -> None:
    ssh_host: Any = FlakySshHost()
    tunnel = Tunnel(ssh_host)

    # Requests time out while the login is blocked.
    ssh_host.may_log_in.clear()
    for _ in range(2):
        with pytest.raises(OSError, match=f"SSH: {NOT_YET}"):
            tunnel.connect(address, timeout=0.01)

    # A request also times out while an earlier one is blocked opening its channel.
    ssh_host.may_open_channel.clear()
    ssh_host.may_log_in.set()
    slow_request = start_thread(lambda: tunnel.connect(address, timeout=10))
    assert ssh_host.channel_requested.wait(timeout=10)

    with pytest.raises(OSError, match="SSH: timed out waiting for other forwarded connections"):
        tunnel.connect(address, timeout=0.01)
    ssh_host.may_open_channel.set()
    slow_request.result().close()
    assert ssh_host.logins == 1


def test_broken_connection_is_replaced_within_the_same_request(address: Address) -> None:
    """paramiko may detect a broken connection before, while or only after it opens a channel."""
    ssh_host: Any = FlakySshHost()
    tunnel = Tunnel(ssh_host)
    tunnel.connect(address, timeout=10).close()
    for expected_logins, is_closed, error in (
        (2, True, None),
        (3, False, paramiko.SSHException("Unable to open channel.")),
        (4, False, EOFError()),
    ):
        ssh_host.is_closed = is_closed
        ssh_host.error = error
        tunnel.connect(address, timeout=10).close()
        assert ssh_host.logins == expected_logins


def test_tunnel_raises_the_open_file_limit() -> None:
    original_limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    _, hard_limit = original_limits
    ssh_host: Any = FakeSshHost("127.0.0.1")
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard_limit, 1024), hard_limit))
        Tunnel(ssh_host)
        assert resource.getrlimit(resource.RLIMIT_NOFILE) == (min(hard_limit, 65536), hard_limit)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, original_limits)
