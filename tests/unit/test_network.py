"""Connections to hosts with several addresses, and with name servers that are slow."""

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

OLD, NEW = "127.0.0.9", "2001:db8::1"
HOST = ("kafka1", 9092)
REFUSED = ConnectionRefusedError(errno.ECONNREFUSED, "refused")
NO_IPV6 = OSError(errno.ENETUNREACH, os.strerror(errno.ENETUNREACH))


class Connection:
    limit, sends_at_once = 0.0, False

    def settimeout(self, limit: float) -> None:
        self.limit = limit

    def setsockopt(self, *option: int) -> None:
        self.sends_at_once = option == (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


CONNECTED = Connection()


class Network:
    """``answers`` are what happens at each address; ``name_server`` is set while it answers."""

    def __init__(self) -> None:
        self.answers: dict[str, object] = {}
        self.is_lost = False  # every name server, and this machine knows
        self.tried: list[str] = []
        self.look_ups = 0
        self.name_server = threading.Event()
        self.name_server.set()

    def look_up(self, _host: str, port: int, *_args: object) -> list[tuple[Any, ...]]:
        assert self.name_server.wait(10)
        self.look_ups += 1
        if self.is_lost:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        found = [(socket.AF_INET6, NEW), (socket.AF_INET, OLD)]
        return [(family, socket.SOCK_STREAM, 6, "", (one, port)) for family, one in found]

    def connect(self, address: tuple[str, int], _timeout: float) -> object:
        self.tried.append(address[0])
        answer = self.answers[address[0]]
        if isinstance(answer, Exception):
            raise answer
        return answer


@pytest.fixture
def net(monkeypatch: pytest.MonkeyPatch) -> Iterator[Network]:
    found = Network()
    monkeypatch.setattr(socket, "getaddrinfo", found.look_up)
    monkeypatch.setattr(socket, "create_connection", found.connect)
    yield found
    found.name_server.set()


def test_connect_finds_the_working_address_without_waiting_for_broken_ipv6(
    net: Network,
) -> None:
    for old, new, tried in ((CONNECTED, TimeoutError(), [OLD]), (REFUSED, CONNECTED, [OLD, NEW])):
        net.answers, net.tried = {OLD: old, NEW: new}, []
        assert connect(HOST, 1.0, {}) == CONNECTED and net.tried == tried
        assert CONNECTED.limit == 1.0  # of each answer, though connecting had a share of it
        assert CONNECTED.sends_at_once


def test_connection_is_refused_only_if_every_reachable_address_refuses(net: Network) -> None:
    for old, new, kind in (
        (REFUSED, REFUSED, ConnectionRefusedError),
        (REFUSED, NO_IPV6, ConnectionRefusedError),  # this machine has no IPv6
        (REFUSED, TimeoutError(), TimeoutError),  # it may live there
        (TimeoutError(), REFUSED, TimeoutError),
        (NO_IPV6, NO_IPV6, OSError),
    ):
        net.answers = {OLD: old, NEW: new}
        with pytest.raises(OSError) as raised:
            connect(HOST, 1.0, {})
        assert type(raised.value) is kind, (old, new)


def test_name_is_resolved_again_only_when_its_cache_entry_is_stale(
    net: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = 100.0
    monkeypatch.setattr(time, "monotonic", lambda: now)
    net.answers = {OLD: CONNECTED}
    known: Names = {}
    for now, look_ups in ((100.0, 1), (100.9, 1), (101.1, 2), (102.0, 2)):
        connect(HOST, 1.0, known)
        assert net.look_ups == look_ups, now


def test_cached_address_is_used_during_a_dns_outage(
    net: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(network, "LOOK_UP_AGAIN_S", 0.05)
    monkeypatch.setattr(network, "FRESH_S", 0.0)
    net.answers = {OLD: CONNECTED}
    known: Names = {}
    connect(HOST, 1.0, known)
    net.name_server.clear()
    assert connect(HOST, 10.0, known) == CONNECTED
    net.name_server.set()
    net.is_lost = True
    assert connect(HOST, 10.0, known) == CONNECTED
    with pytest.raises(socket.gaierror):
        connect(HOST, 1.0, {})
    net.name_server.clear()
    with pytest.raises(TimeoutError, match="cannot resolve kafka1"):
        connect(HOST, 0.05, {})


def test_numeric_host_name_is_rejected(net: Network) -> None:
    """Such as HostName in an SSH configuration, or a listener."""
    for number in ("5", "0x7f000001", "127.1"):
        with pytest.raises(socket.gaierror, match="is not a valid host: it would be interpreted"):
            connect((number, 22), 1.0, {})
    assert net.look_ups == 0 and net.tried == []
