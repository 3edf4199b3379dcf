"""Fallbacks for systems such as macOS, tested by hiding the Linux-only features."""

import os
import resource
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest

from kafka_rolling_restart import local_system
from kafka_rolling_restart.cli.client_properties import read_client_properties
from kafka_rolling_restart.clock import Clock

STORES = Path(__file__).parents[1] / "support" / "samples" / "stores"


@pytest.fixture
def simulated_macos(monkeypatch, tmp_path):
    monkeypatch.setattr(local_system, "PROC", tmp_path / "no-proc")
    monkeypatch.delattr(os, "memfd_create", raising=False)
    monkeypatch.delattr(socket, "TCP_USER_TIMEOUT")
    monkeypatch.delattr(time, "CLOCK_BOOTTIME")


def test_stores_load_without_proc(simulated_macos, tmp_path):
    """A Java truststore is loaded on a system that has neither /proc nor memfd_create()."""
    properties = tmp_path / "client.properties"
    properties.write_text(f"security.protocol=SSL\nssl.truststore.location={STORES}/trust.jks\n")
    context = read_client_properties(str(properties)).tls.context

    # The TLS context contains the certificates of the truststore.
    assert context.cert_store_stats()["x509"] > 0


def test_a_private_file_is_readable_only_by_us_and_is_removed(simulated_macos):
    with local_system.private_path(b"key") as name:
        path = Path(name)
        assert path.read_bytes() == b"key"
        assert path.read_bytes() == b"key"  # unlike a pipe, the file can be read twice
        assert path.stat().st_mode & 0o077 == 0
    assert not path.exists()


def test_clock_falls_back_to_clock_monotonic_on_macos(simulated_macos, monkeypatch):
    """On macOS, CLOCK_MONOTONIC keeps counting while the machine sleeps."""
    monkeypatch.setattr(time, "clock_gettime", {time.CLOCK_MONOTONIC: 42.0}.get)
    assert Clock().now() == 42.0


def test_processes_are_found_with_ps(simulated_macos):
    with subprocess.Popen(["sleep", "30"]) as child:
        try:
            assert local_system.parents_of_processes()[child.pid] == os.getpid()
            assert local_system.command_line_of(child.pid) == ["sleep", "30"]
        finally:
            child.kill()
    assert local_system.command_line_of(child.pid) == []  # the process no longer exists


def test_macos_gets_its_own_socket_option(simulated_macos, monkeypatch):
    class RecordingSocket(list):
        def setsockopt(self, *option):
            self.append(option)

    monkeypatch.setattr(sys, "platform", "darwin")
    connection = RecordingSocket()
    local_system.limit_unacknowledged_time(connection, seconds=30)

    tcp_rxt_conndroptime = 0x80  # macOS's equivalent of TCP_USER_TIMEOUT

    assert connection == [(socket.IPPROTO_TCP, tcp_rxt_conndroptime, 30)]


@pytest.mark.parametrize(
    ("soft", "hard", "expected"),
    [(256, resource.RLIM_INFINITY, [10240]), (256, 4096, [4096]), (100_000, 100_000, [])],
)
def test_the_limit_on_open_files_is_raised_as_far_as_allowed(monkeypatch, soft, hard, expected):
    """The tool wants 65536 open files, but the hard limit or the operating system may allow fewer.

    ``expected`` contains the soft limit that the tool sets. It is empty if the existing limit is
    already high enough.
    """
    applied_limits = []

    def set_limit(_resource, limits):
        new_soft_limit, _hard_limit = limits
        if new_soft_limit > 10240:  # OPEN_MAX on macOS
            raise ValueError("not allowed to raise maximum limit")
        applied_limits.append(new_soft_limit)

    monkeypatch.setattr(resource, "getrlimit", lambda _resource: (soft, hard))
    monkeypatch.setattr(resource, "setrlimit", set_limit)
    local_system.allow_open_files(65536)

    assert applied_limits == expected
