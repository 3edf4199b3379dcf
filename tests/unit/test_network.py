"""Connecting to hosts that have several addresses, and coping with slow or failing DNS."""

import errno
import os
import socket
import threading
import time
from collections.abc import Iterator
from typing import Any

import pytest

from kafka_rolling_restart import network
from kafka_rolling_restart.network import Names, connect

IPV4_ADDRESS = "127.0.0.9"
IPV6_ADDRESS = "2001:db8::1"
HOST = ("kafka1", 9092)
REFUSED = ConnectionRefusedError(errno.ECONNREFUSED, "refused")
NO_IPV6 = OSError(errno.ENETUNREACH, os.strerror(errno.ENETUNREACH))


class FakeConnection:
    timeout = 0.0
    has_tcp_nodelay = False

    def settimeout(self, timeout: float) -> None:
        self.timeout = timeout

    def setsockopt(self, *option: int) -> None:
        self.has_tcp_nodelay = option == (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


CONNECTED = FakeConnection()


class FakeNetwork:
    """Fake DNS and TCP. ``outcomes`` maps each address to a connection or an error.

    Lookups hang while the ``dns_responding`` event is cleared.
    """

    def __init__(self) -> None:
        self.outcomes: dict[str, object] = {}
        self.dns_fails = False  # if true, every lookup fails immediately
        self.attempts: list[str] = []
        self.lookup_count = 0
        self.dns_responding = threading.Event()
        self.dns_responding.set()

    def look_up(self, _host: str, port: int, *_args: object) -> list[tuple[Any, ...]]:
        assert self.dns_responding.wait(10)
        self.lookup_count += 1
        if self.dns_fails:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        addresses = [(socket.AF_INET6, IPV6_ADDRESS), (socket.AF_INET, IPV4_ADDRESS)]
        return [
            (family, socket.SOCK_STREAM, 6, "", (address, port)) for family, address in addresses
        ]

    def connect(self, address: tuple[str, int], _timeout: float) -> object:
        self.attempts.append(address[0])
        outcome = self.outcomes[address[0]]
        if isinstance(outcome, Exception):
            raise outcome
        return outcome


@pytest.fixture
def fake_network(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeNetwork]:
    fake = FakeNetwork()
    monkeypatch.setattr(socket, "getaddrinfo", fake.look_up)
    monkeypatch.setattr(socket, "create_connection", fake.connect)
    yield fake
    fake.dns_responding.set()


@pytest.mark.parametrize(
    ("ipv4_outcome", "ipv6_outcome", "expected_attempts"),
    [
        (CONNECTED, TimeoutError(), [IPV4_ADDRESS]),
        (REFUSED, CONNECTED, [IPV4_ADDRESS, IPV6_ADDRESS]),
    ],
)
def test_connect_finds_the_working_address_without_waiting_for_broken_ipv6(
    fake_network: FakeNetwork,
    ipv4_outcome: object,
    ipv6_outcome: object,
    expected_attempts: list[str],
) -> None:
    """DNS lists the IPv6 address first, but the IPv4 address must be tried first."""
    fake_network.outcomes = {IPV4_ADDRESS: ipv4_outcome, IPV6_ADDRESS: ipv6_outcome}

    assert connect(HOST, timeout=1.0, names={}) == CONNECTED
    assert fake_network.attempts == expected_attempts
    # The connection attempts share the timeout, but each later read gets all of it.
    assert CONNECTED.timeout == 1.0
    assert CONNECTED.has_tcp_nodelay


@pytest.mark.parametrize(
    ("ipv4_outcome", "ipv6_outcome", "expected_error"),
    [
        (REFUSED, REFUSED, ConnectionRefusedError),
        (REFUSED, NO_IPV6, ConnectionRefusedError),  # this machine has no IPv6
        (REFUSED, TimeoutError(), TimeoutError),  # the broker may be running at the IPv6 address
        (TimeoutError(), REFUSED, TimeoutError),
        (NO_IPV6, NO_IPV6, OSError),
    ],
)
def test_connection_is_refused_only_if_every_reachable_address_refuses(
    fake_network: FakeNetwork,
    ipv4_outcome: OSError,
    ipv6_outcome: OSError,
    expected_error: type[OSError],
) -> None:
    fake_network.outcomes = {IPV4_ADDRESS: ipv4_outcome, IPV6_ADDRESS: ipv6_outcome}
    with pytest.raises(OSError) as raised:
        connect(HOST, timeout=1.0, names={})
    assert type(raised.value) is expected_error


def test_name_is_resolved_again_only_when_its_cache_entry_is_stale(
    fake_network: FakeNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = 100.0
    monkeypatch.setattr(time, "monotonic", lambda: now)
    fake_network.outcomes = {IPV4_ADDRESS: CONNECTED}
    dns_cache: Names = {}

    # A cache entry is fresh for 1 s, so only the connections at 100.0 s and 101.1 s need a lookup.
    for now, expected_lookups in ((100.0, 1), (100.9, 1), (101.1, 2), (102.0, 2)):
        connect(HOST, timeout=1.0, names=dns_cache)
        assert fake_network.lookup_count == expected_lookups, now


def test_cached_address_is_used_during_a_dns_outage(
    fake_network: FakeNetwork, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(network, "LOOK_UP_AGAIN_S", 0.05)  # the lookup timeout for a cached name
    monkeypatch.setattr(network, "FRESH_S", 0.0)  # every connection attempts a new lookup
    fake_network.outcomes = {IPV4_ADDRESS: CONNECTED}
    dns_cache: Names = {}
    connect(HOST, timeout=1.0, names=dns_cache)  # fills the cache

    fake_network.dns_responding.clear()  # lookups now hang
    assert connect(HOST, timeout=10.0, names=dns_cache) == CONNECTED

    fake_network.dns_responding.set()
    fake_network.dns_fails = True
    assert connect(HOST, timeout=10.0, names=dns_cache) == CONNECTED

    # Without a cached address, both kinds of outage are errors.
    with pytest.raises(socket.gaierror):
        connect(HOST, timeout=1.0, names={})
    fake_network.dns_responding.clear()
    with pytest.raises(TimeoutError, match="cannot resolve kafka1"):
        connect(HOST, timeout=0.05, names={})


@pytest.mark.parametrize("host", ["5", "0x7f000001", "127.1"])
def test_numeric_host_name_is_rejected(fake_network: FakeNetwork, host: str) -> None:
    """Such a name can come from HostName in an SSH configuration, or from a listener."""
    with pytest.raises(socket.gaierror, match="is not a valid host: it would be interpreted"):
        connect((host, 22), timeout=1.0, names={})
    assert fake_network.lookup_count == 0
    assert fake_network.attempts == []
