"""Connecting to hosts that have several addresses, and coping with slow or failing DNS."""

import errno
import os
import socket
import threading
import time
from contextlib import suppress

import pytest

from kafka_rolling_restart import network
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.metrics.jmxproxy import JmxProxy
from kafka_rolling_restart.network import LookUpTimedOut, Resolver
from kafka_rolling_restart.settings.access import MetricsAccess
from tests.lab.host_scripts.process import wait_until

IPV4_ADDRESS = "127.0.0.9"
IPV6_ADDRESS = "2001:db8::1"
NEW_ADDRESS = "127.0.0.10"
HOST = ("kafka1", 9092)
REFUSED = ConnectionRefusedError(errno.ECONNREFUSED, "refused")
NO_IPV6 = OSError(errno.ENETUNREACH, os.strerror(errno.ENETUNREACH))


class FakeConnection:
    timeout = 0.0
    has_tcp_nodelay = False

    def settimeout(self, timeout):
        self.timeout = timeout

    def setsockopt(self, *option):
        self.has_tcp_nodelay = option == (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


CONNECTED = FakeConnection()


class FakeTcp:
    """``outcomes`` maps each address to a connection or an error."""

    def __init__(self):
        self.outcomes = {IPV4_ADDRESS: CONNECTED, NEW_ADDRESS: CONNECTED}
        self.attempts = []
        self.timeouts = []

    def connect(self, address, timeout):
        self.attempts.append(address[0])
        self.timeouts.append(timeout)
        outcome = self.outcomes[address[0]]
        if isinstance(outcome, Exception):
            raise outcome
        return outcome


@pytest.fixture(autouse=True)
def tcp(monkeypatch, name_server):
    """The name server lists the IPv6 address first."""
    name_server.records["kafka1"] = [IPV6_ADDRESS, IPV4_ADDRESS]
    fake = FakeTcp()
    monkeypatch.setattr(socket, "create_connection", fake.connect)
    return fake


@pytest.fixture
def always_stale(monkeypatch):
    monkeypatch.setattr(network, "FRESH_S", 0.0)
    monkeypatch.setattr(network, "LOOK_UP_AGAIN_S", 0.05)


@pytest.mark.parametrize(
    ("ipv4_outcome", "ipv6_outcome", "expected_attempts"),
    [
        (CONNECTED, TimeoutError(), [IPV4_ADDRESS]),
        (REFUSED, CONNECTED, [IPV4_ADDRESS, IPV6_ADDRESS]),
    ],
)
def test_ipv4_comes_first(tcp, ipv4_outcome, ipv6_outcome, expected_attempts):
    tcp.outcomes = {IPV4_ADDRESS: ipv4_outcome, IPV6_ADDRESS: ipv6_outcome}

    assert Resolver().connect(HOST, timeout=1.0) == CONNECTED
    assert tcp.attempts == expected_attempts
    # The connection attempts share the timeout, but each later read gets all of it.
    assert tcp.timeouts[0] <= 0.5
    assert CONNECTED.timeout == 1.0
    assert CONNECTED.has_tcp_nodelay


def test_unreachable_address_comes_last_also_for_a_new_port(tcp):
    resolver = Resolver()
    resolver.connect(("kafka1", 22), timeout=1.0)
    tcp.outcomes = {IPV4_ADDRESS: TimeoutError(), IPV6_ADDRESS: CONNECTED}
    resolver.connect(HOST, timeout=1.0)
    tcp.outcomes[IPV4_ADDRESS] = CONNECTED
    tcp.attempts.clear()

    for port in (9092, 9090, 22):
        resolver.connect(("kafka1", port), timeout=1.0)

    assert tcp.attempts == [IPV6_ADDRESS, IPV6_ADDRESS, IPV4_ADDRESS]


@pytest.mark.parametrize(
    "earlier_outcomes",
    [
        pytest.param((CONNECTED, CONNECTED), id="the first address has accepted"),
        pytest.param((REFUSED, CONNECTED), id="one broker was restarting"),
        pytest.param((TimeoutError(), TimeoutError()), id="the network was down"),
    ],
)
def test_order_of_the_name_server_is_kept(tcp, name_server, monkeypatch, earlier_outcomes):
    monkeypatch.setattr(network, "FRESH_S", 0.0)
    addresses = [IPV4_ADDRESS, NEW_ADDRESS]
    name_server.records["kafka1"] = addresses
    resolver = Resolver()
    tcp.outcomes = dict(zip(addresses, earlier_outcomes, strict=True))
    with suppress(TimeoutError):
        resolver.connect(HOST, timeout=1.0)
    tcp.outcomes = dict.fromkeys(addresses, CONNECTED)
    tcp.attempts.clear()

    for _ in range(2):
        addresses.reverse()
        resolver.connect(HOST, timeout=1.0)

    assert tcp.attempts == [NEW_ADDRESS, IPV4_ADDRESS]


@pytest.mark.parametrize("has_worked", [True, False])
def test_only_an_address_that_has_worked_regains_its_place(tcp, monkeypatch, has_worked):
    resolver = Resolver()
    if has_worked:
        resolver.connect(HOST, timeout=1.0)
    tcp.outcomes = {IPV4_ADDRESS: TimeoutError(), IPV6_ADDRESS: CONNECTED}
    resolver.connect(HOST, timeout=1.0)
    tcp.outcomes[IPV4_ADDRESS] = CONNECTED
    resolver.connect(HOST, timeout=1.0)
    later = time.monotonic() + 61
    monkeypatch.setattr(time, "monotonic", lambda: later)

    resolver.connect(HOST, timeout=1.0)

    assert tcp.attempts[-2:] == [IPV6_ADDRESS, IPV4_ADDRESS if has_worked else IPV6_ADDRESS]


def test_working_address_gets_the_whole_timeout_after_a_refusal(tcp):
    tcp.outcomes = {IPV4_ADDRESS: REFUSED, IPV6_ADDRESS: CONNECTED}
    resolver = Resolver()

    for _ in range(2):
        resolver.connect(HOST, timeout=30.0)

    assert tcp.timeouts[-1] > 20


def test_silent_address_stays_last_while_the_broker_is_stopped(tcp):
    tcp.outcomes = {IPV4_ADDRESS: TimeoutError(), IPV6_ADDRESS: REFUSED}
    resolver = Resolver()

    for _ in range(3):
        with pytest.raises(OSError, match="did not respond"):
            resolver.connect(HOST, timeout=1.0)

    assert tcp.attempts[::2] == [IPV4_ADDRESS, IPV6_ADDRESS, IPV6_ADDRESS]


def test_silent_address_gets_one_second_after_a_refusal(tcp):
    tcp.outcomes = {IPV4_ADDRESS: REFUSED, IPV6_ADDRESS: TimeoutError()}

    with pytest.raises(OSError, match=f"{IPV4_ADDRESS} refused .* {IPV6_ADDRESS} did not respond"):
        Resolver().connect(HOST, timeout=30.0)
    assert tcp.timeouts[1] == 1.0


@pytest.mark.parametrize(
    ("ipv4_outcome", "ipv6_outcome", "expected_error"),
    [
        (REFUSED, REFUSED, ConnectionRefusedError),
        (REFUSED, NO_IPV6, ConnectionRefusedError),  # this machine has no IPv6
        (REFUSED, TimeoutError(), OSError),  # the broker may be running at the IPv6 address
        (TimeoutError(), REFUSED, OSError),
        (TimeoutError(), NO_IPV6, TimeoutError),
        (NO_IPV6, NO_IPV6, OSError),
    ],
)
def test_connection_is_refused_only_if_every_reachable_address_refuses(
    tcp, ipv4_outcome, ipv6_outcome, expected_error
):
    tcp.outcomes = {IPV4_ADDRESS: ipv4_outcome, IPV6_ADDRESS: ipv6_outcome}
    with pytest.raises(OSError) as raised:
        Resolver().connect(HOST, timeout=1.0)
    assert type(raised.value) is expected_error


def test_address_family_restricts_the_addresses(tcp):
    tcp.outcomes[IPV6_ADDRESS] = CONNECTED
    resolver = Resolver()
    resolver.connect(HOST, timeout=1.0)

    resolver.connect(HOST, timeout=1.0, family=socket.AF_INET6)

    assert tcp.attempts == [IPV4_ADDRESS, IPV6_ADDRESS]


def test_name_is_resolved_again_only_when_its_result_is_stale(name_server, monkeypatch):
    now = 100.0
    monkeypatch.setattr(time, "monotonic", lambda: now)
    resolver = Resolver()

    # A result is fresh for 1 s, so only the connections at 100.0 s and 101.1 s need a look-up.
    for now, expected_look_ups in ((100.0, 1), (100.9, 1), (101.1, 2), (102.0, 2)):
        resolver.connect(HOST, timeout=1.0)
        assert name_server.asked["kafka1"] == expected_look_ups, now


def test_known_address_is_used_during_a_dns_outage(name_server, always_stale):
    resolver = Resolver()
    resolver.connect(HOST, timeout=1.0)

    name_server.is_down = True
    assert resolver.connect(HOST, timeout=10.0) == CONNECTED
    with pytest.raises(socket.gaierror):
        Resolver().connect(HOST, timeout=1.0)

    name_server.responding.clear()
    assert resolver.connect(HOST, timeout=10.0) == CONNECTED
    with pytest.raises(TimeoutError, match="cannot resolve kafka1"):
        Resolver().connect(HOST, timeout=0.05)


def test_unknown_name_keeps_its_addresses_until_it_has_new_ones(name_server, tcp, monkeypatch):
    monkeypatch.setattr(network, "FRESH_S", 0.0)
    resolver = Resolver()
    resolver.connect(HOST, timeout=1.0)

    name_server.records.clear()
    resolver.connect(HOST, timeout=1.0)
    name_server.records["kafka1"] = [NEW_ADDRESS]
    resolver.connect(HOST, timeout=1.0)

    assert tcp.attempts == [IPV4_ADDRESS, IPV4_ADDRESS, NEW_ADDRESS]


def test_late_answer_is_kept_and_only_one_look_up_is_in_flight(name_server, tcp, always_stale):
    resolver = Resolver()
    resolver.connect(HOST, timeout=1.0)
    name_server.responding.clear()
    name_server.records["kafka1"] = [NEW_ADDRESS]

    for _ in range(3):
        resolver.connect(HOST, timeout=1.0)
    assert tcp.attempts == [IPV4_ADDRESS] * 4
    assert wait_until(lambda: name_server.asked["kafka1"] == 2, timeout=5)

    name_server.delay_s = 0.1  # every answer is too late for the connection that asked for it
    name_server.responding.set()
    assert wait_until(lambda: resolver.addresses("kafka1", 1.0) == [NEW_ADDRESS], timeout=5)


def test_look_ups_of_1000_names_run_on_a_bounded_number_of_threads(name_server):
    hosts = [f"kafka{number}" for number in range(1000)]
    name_server.records = dict.fromkeys(hosts, [IPV4_ADDRESS])
    name_server.responding.clear()
    resolver = Resolver()
    thread_count = threading.active_count()

    resolver.begin(hosts)
    assert wait_until(lambda: len(name_server.asked) == 128, timeout=5)
    assert threading.active_count() <= thread_count + 128

    name_server.responding.set()
    resolver.look_up(hosts)
    assert name_server.asked == dict.fromkeys(hosts, 1)


def test_name_that_never_resolves_is_waited_for_only_once(name_server, monkeypatch):
    monkeypatch.setattr(network, "LOOK_UP_S", 0.05)
    name_server.hanging.add("kafka1")
    resolver = Resolver()
    resolver.look_up(["kafka1"])
    later = time.monotonic() + 600
    monkeypatch.setattr(time, "monotonic", lambda: later)
    monkeypatch.setattr(network, "LOOK_UP_S", 600)

    resolver.look_up(["kafka1"])
    with pytest.raises(TimeoutError, match="cannot resolve kafka1"):  # before the answer comes
        resolver.connect(HOST, timeout=600)


def test_slow_failure_is_not_used_in_place_of_the_next_answer(name_server, always_stale):
    name_server.delay_s = 0.1
    name_server.is_down = True
    resolver = Resolver()
    resolver.look_up(["kafka1"])

    name_server.is_down = False

    assert resolver.connect(HOST, timeout=10.0) == CONNECTED


def test_one_server_whose_look_up_hangs_does_not_hold_up_the_others(name_server, monkeypatch):
    monkeypatch.setattr(network, "OTHER_SERVERS_S", 0.05)
    monkeypatch.setattr(network, "LOOK_UP_S", 600)
    name_server.hanging.add("stale")
    resolver = Resolver()

    resolver.look_up_any(["stale", "kafka1"])

    assert resolver.addresses("kafka1", timeout=0) == [IPV4_ADDRESS, IPV6_ADDRESS]
    with pytest.raises(LookUpTimedOut):  # it has not been answered yet
        resolver.addresses("stale", timeout=0)


def test_reading_of_metrics_names_a_look_up_that_hangs(name_server):
    name_server.hanging.add("kafka1")
    access = MetricsAccess(port=9090, prefix="jmxproxy/n", timeout=0.05)

    assert "cannot resolve kafka1" in JmxProxy("kafka1", access, Clock()).read().reason


@pytest.mark.parametrize("host", ["5", "0x7f000001", "127.1"])
def test_numeric_host_name_is_rejected(tcp, host):
    """Such a name can come from HostName in an SSH configuration, or from a listener."""
    with pytest.raises(socket.gaierror, match="is not a valid host: it would be interpreted"):
        Resolver().connect((host, 22), timeout=1.0)
    assert tcp.attempts == []
