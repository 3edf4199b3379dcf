"""Network namespaces that are joined by a bridge. The bridge has its own namespace, so the test
network is isolated from the machine's network in both directions."""

import ctypes
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

PREFIX = "krr-systemd-"
BRIDGE = f"{PREFIX}bridge"
# 192.0.2.0/24 is reserved for documentation (RFC 5737), so no real network uses it.
OUR_ADDRESS = "192.0.2.1"
HOST_ADDRESS = "192.0.2.{}"
NAMESPACES = Path("/run/netns")
CLONE_NEWNET = 0x40000000
COMMAND_TIMEOUT = 20.0  # s


class Network:
    """A bridge, and a network namespace for each host on it."""

    def __init__(self) -> None:
        _ip("netns", "add", BRIDGE)
        _inside(BRIDGE, "link", "set", "lo", "up")
        _inside(BRIDGE, "link", "add", "bridge", "type", "bridge")
        _inside(BRIDGE, "address", "add", f"{OUR_ADDRESS}/24", "dev", "bridge")
        _inside(BRIDGE, "link", "set", "bridge", "up")

    def add_host(self, number: int) -> Path:
        """Create a host's network namespace with its own address, and return its path."""
        name = f"{PREFIX}{number}"
        port = f"host{number}"
        _ip("netns", "add", name)
        _inside(BRIDGE, "link", "add", port, "type", "veth", "peer", "name", "host0")
        _inside(BRIDGE, "link", "set", "host0", "netns", name)
        _inside(BRIDGE, "link", "set", port, "master", "bridge", "up")
        _inside(name, "link", "set", "lo", "up")
        _inside(name, "address", "add", f"{address_of(number)}/24", "dev", "host0")
        _inside(name, "link", "set", "host0", "up")
        return NAMESPACES / name


def address_of(number: int) -> str:
    return HOST_ADDRESS.format(10 + number)


def remove_networks() -> None:
    """Remove all network namespaces of these tests, including those left by earlier sessions."""
    if not NAMESPACES.is_dir():
        return
    for namespace in sorted(NAMESPACES.glob(f"{PREFIX}*")):
        _ip("netns", "delete", namespace.name)


@contextmanager
def on_the_bridge() -> Iterator[None]:
    """Run this thread, and any process that it starts, in the bridge's network namespace."""
    original_namespace = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    try:
        bridge = os.open(NAMESPACES / BRIDGE, os.O_RDONLY)
        try:
            _enter(bridge)
        finally:
            os.close(bridge)
        try:
            yield
        finally:
            _enter(original_namespace)
    finally:
        os.close(original_namespace)


def _enter(namespace: int) -> None:
    """Move this thread into a network namespace. `os.setns` would require Python 3.12."""
    library = ctypes.CDLL(None, use_errno=True)
    if library.setns(namespace, CLONE_NEWNET):
        number = ctypes.get_errno()
        raise OSError(number, f"setns: {os.strerror(number)}")


def _inside(namespace: str, *arguments: str) -> None:
    _ip("-netns", namespace, *arguments)


def _ip(*arguments: str) -> None:
    process = subprocess.run(
        ["ip", *arguments], capture_output=True, text=True, timeout=COMMAND_TIMEOUT, check=False
    )
    if process.returncode:
        raise OSError(f"ip {' '.join(arguments)}: {process.stderr.strip()}")
