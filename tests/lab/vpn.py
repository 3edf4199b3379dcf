"""A VPN between an operator's machine and a lab in a `PrivateNetwork`. It needs root.

The machine is a network namespace of its own. Its only link is a pair of TUN devices, between which
threads copy, delay or drop the packets, because not every kernel has netem.
"""

import fcntl
import os
import select
import struct
import subprocess
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from .daemon import wait_for
from .prerequisites import program
from .private_network import run_ip
from .subnet import Subnet

TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001
LAB_PREFIX = "10.99.0"
OPERATOR_PREFIX = "10.99.1"
MAX_QUEUE_S = 1.0  # a thin link drops the packets that would wait longer


class RoutedSubnet(Subnet):
    """Addresses that, unlike those of 127.0.0.0/8, another namespace can reach."""

    def address(self, host: int) -> str:
        address = f"{LAB_PREFIX}.{host}"
        run_ip(f"address replace {address}/32 dev lo")
        return address

    @property
    def pattern(self) -> str:
        return f"{LAB_PREFIX}.*"


class Vpn:
    def __init__(self, machine_pid: int) -> None:
        # the start of a command line that runs on the operator's machine
        self.launcher = [program("nsenter"), f"--net=/proc/{machine_pid}/ns/net"]
        self.round_trip_s = 0.0
        self.uplink_bits_per_s = float("inf")
        self.uploaded_bytes = 0
        self.is_closed = False
        self._is_up = False
        self._address_count = 0

    def connect(self) -> None:
        """Give the machine a new address. Its earlier connections fall silent, without a reset."""
        self._address_count += 1
        run_ip(f"address add {OPERATOR_PREFIX}.{self._address_count}/32 dev vpn", self.launcher)
        run_ip(f"route replace {LAB_PREFIX}.0/24 dev vpn", self.launcher)
        self._is_up = True

    def drop_packets(self) -> None:
        self._is_up = False

    def reconnect_after(self, seconds: float) -> None:
        self.drop_packets()
        time.sleep(seconds)
        run_ip("address flush dev vpn", self.launcher)
        self.connect()

    def copy(self, source: int, destination: int, is_uplink: bool) -> None:
        queue: deque[tuple[float, bytes]] = deque()  # each packet with the time of its arrival
        busy_until = 0.0
        while not self.is_closed:
            pause = max(queue[0][0] - time.monotonic(), 0) if queue else 0.1
            if select.select([source], [], [], pause)[0]:
                packet = os.read(source, 65536)
                now = time.monotonic()
                if self._is_up and busy_until - now < MAX_QUEUE_S:
                    busy_until = max(busy_until, now)
                    if is_uplink:
                        busy_until += 8 * len(packet) / self.uplink_bits_per_s
                        self.uploaded_bytes += len(packet)
                    queue.append((busy_until + self.round_trip_s / 2, packet))
            while queue and queue[0][0] <= time.monotonic():
                with suppress(OSError):
                    os.write(destination, queue.popleft()[1])


@contextmanager
def vpn_to_this_network() -> Iterator[Vpn]:
    with ExitStack() as stack:
        holder = [program("unshare"), "--net", "cat"]  # it exits when its input is closed
        machine = stack.enter_context(subprocess.Popen(holder, stdin=subprocess.PIPE))
        ours = os.readlink("/proc/thread-self/ns/net")
        theirs = f"/proc/{machine.pid}/ns/net"
        wait_for("the namespace exists", lambda: os.readlink(theirs) != ours, 10)
        vpn = Vpn(machine.pid)
        gateway = stack.enter_context(_tun_device("gateway"))
        device = stack.enter_context(_tun_device("vpn"))
        run_ip(f"link set vpn netns {machine.pid}")
        run_ip("link set gateway up")
        run_ip(f"route add {OPERATOR_PREFIX}.0/24 dev gateway")
        for name in ("lo", "vpn"):
            run_ip(f"link set {name} up", vpn.launcher)
        vpn.connect()
        for direction in ((device, gateway, True), (gateway, device, False)):
            thread = threading.Thread(target=vpn.copy, args=direction, daemon=True)
            thread.start()
            stack.callback(thread.join)
        try:
            yield vpn
        finally:
            vpn.is_closed = True


@contextmanager
def _tun_device(name: str) -> Iterator[int]:
    with open("/dev/net/tun", "r+b", buffering=0) as device:
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN_NO_PI))
        yield device.fileno()
