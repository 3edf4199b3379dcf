"""With --over-ssh, each address is reached from its own host, whatever name SSH has for it."""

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


class Route:
    """SSH to a host that finds itself by its name, which this machine cannot look up."""

    logger: Any = None

    def __init__(self, name: str, refuses: bool = False) -> None:
        self.sock = socket.socket()
        self._name = name
        self.refuses = refuses

    def connect_unless_refused(self) -> SshSession:
        if self.refuses:
            raise SshError("Connection refused")
        transport: Any = self
        return SshSession(transport, Links(), self._name)

    def is_active(self) -> bool:
        return True

    def open_channel(self, _kind: str, to: tuple[str, int], *_from: object, timeout: float) -> Any:
        assert to[0] == self._name
        return socket.create_connection(("127.0.0.1", to[1]), timeout)


@pytest.mark.parametrize(("template", "is_known"), [("{host}.x", True), ("node-{id}", False)])
def test_bootstrap_server_shares_a_tunnel_only_if_ssh_host_has_no_id(
    tmp_path: Path, template: str, is_known: bool
) -> None:
    argv = ["--bootstrap-server", "kafka1:9092", "--over-ssh", f"--ssh-host={template}"]
    environ = {"HOME": str(tmp_path)}
    setup = make_setup(arguments.parse(argv), argv, environ, None, Report(CapturedOutput()))
    route: Any = Route("kafka1")
    tunnel = setup.tunnels.of_node(Broker(1, "kafka1"), route)
    assert (setup.tunnels.to(("kafka1", 9092)) is tunnel) is is_known


def test_kafka_requests_are_tunnelled_through_the_listeners_host(tmp_path: Path) -> None:
    with FakeKafka() as node:
        port = node.address[1]
        servers = f"kafka1:{port},kafka2:{port}"
        argv = ["--bootstrap-server", servers, "--over-ssh", "--ssh-host=node-{id}"]
        environ = {"HOME": str(tmp_path)}
        setup = make_setup(arguments.parse(argv), argv, environ, None, Report(CapturedOutput()))
        brokers = {number: Broker(number, f"kafka{number}", port=port) for number in (1, 2)}
        registry: Any = setup.registry
        registry.addresses = {number: (node.host, port) for number, node in brokers.items()}
        routes: Any = {1: Route("kafka1", refuses=True), 2: Route("kafka2")}
        for number, route in routes.items():
            setup.tunnels.of_node(brokers[number], route)
        setup.tunnels.log_in(registry.servers)  # one of them is enough
        client = registry.client
        assert client.cluster(("kafka2", port), 10).cluster_id == node.state.cluster_id
        with pytest.raises(KafkaUnavailable, match="kafka1:.* responding: SSH: Connection refused"):
            client.cluster(("kafka1", port), 10)
        routes[1].refuses = False
        assert client.cluster(("kafka1", port), 10).cluster_id == node.state.cluster_id


@pytest.mark.parametrize(
    ("lets_in_after", "refuses_after", "waited_s"),
    [([5, 30], [1], 5), ([0, 30], [0], 0), ([], [1, 20], 20)],
)
def test_first_request_waits_for_one_login_or_for_all_to_fail(
    lets_in_after: list[int], refuses_after: list[int], waited_s: int
) -> None:
    clock, logins = FakeClock(), list[Future[None]]()
    for seconds in lets_in_after:
        logins.append(Future())
        clock.call_later(seconds, partial(logins[-1].set_result, None))
    for seconds in refuses_after:
        logins.append(Future())
        clock.call_later(seconds, partial(logins[-1].set_exception, SshError("Connection refused")))
    clock.sleep(0)

    class Planned(Tunnels):
        def to(self, address: Address) -> Any:
            return SimpleNamespace(log_in=logins.pop)

    factory: Any = SimpleNamespace(clock=clock)
    began = clock.now()
    Planned(factory).log_in([("127.0.0.1", 9092)] * len(logins))
    assert clock.now() - began == waited_s


class Shaky(Route):
    """SSH to 127.0.0.1 that counts its logins. A login or a channel waits while its gate is not
    set. A connection may end, and raise ``error`` for each channel, until the next login."""

    def __init__(self) -> None:
        super().__init__("127.0.0.1")
        self.logins, self.has_ended = 0, False
        self.error: Exception | None = None
        self.lets_in, self.opens, self.is_opening = (threading.Event() for _ in range(3))
        self.lets_in.set()
        self.opens.set()

    def connect_unless_refused(self) -> SshSession:
        self.lets_in.wait(10)
        self.logins, self.has_ended, self.error = self.logins + 1, False, None
        return super().connect_unless_refused()

    def is_active(self) -> bool:
        return not self.has_ended

    def open_channel(self, *where: Any, timeout: float) -> Any:
        self.is_opening.set()
        self.opens.wait(10)
        if self.error:
            self.has_ended = isinstance(self.error, paramiko.SSHException)  # as in paramiko
            raise self.error
        return super().open_channel(*where, timeout=timeout)


@pytest.fixture
def address() -> Iterator[Address]:
    with listening(socket.socket.close) as port:
        yield "127.0.0.1", port


def test_slow_login_or_channel_delays_no_request_past_its_timeout(
    address: Address,
) -> None:
    route: Any = Shaky()
    tunnel = Tunnel(route)
    route.lets_in.clear()
    for _ in range(2):
        with pytest.raises(OSError, match=f"SSH: {NOT_YET}"):
            tunnel.connect(address, 0.01)
    route.opens.clear()
    route.lets_in.set()
    slow = start_thread(lambda: tunnel.connect(address, 10))
    assert route.is_opening.wait(10)
    with pytest.raises(OSError, match="SSH: timed out waiting for other forwarded connections"):
        tunnel.connect(address, 0.01)
    route.opens.set()
    slow.result().close()
    assert route.logins == 1


def test_broken_connection_is_replaced_within_the_same_request(address: Address) -> None:
    """paramiko may know of its end before a channel is asked for, meanwhile, or not yet."""
    route: Any = Shaky()
    tunnel = Tunnel(route)
    tunnel.connect(address, 10).close()
    for logins, has_ended, error in (
        (2, True, None),
        (3, False, paramiko.SSHException("Unable to open channel.")),
        (4, False, EOFError()),
    ):
        route.has_ended, route.error = has_ended, error
        tunnel.connect(address, 10).close()
        assert route.logins == logins


def test_tunnel_raises_the_open_file_limit() -> None:
    before = _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    route: Any = Route("127.0.0.1")
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, 1024), hard))
        Tunnel(route)
        assert resource.getrlimit(resource.RLIMIT_NOFILE) == (min(hard, 65536), hard)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)
