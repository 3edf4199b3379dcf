"""Give each lab its own loopback /24, so that several labs can run on one machine."""

import socket
import warnings
from dataclasses import dataclass
from pathlib import Path

LAST = 250
LOCK_HOST = 254
LOCK_PORT = 9092
ZOOKEEPER_HOST = 100
FIRST_CONTROLLER = 101
LISTEN_STATE = "0A"  # the LISTEN state in /proc/net/tcp


@dataclass(frozen=True)
class Subnet:
    """127.0.N.0/24, which is reserved for as long as the `lock` socket is open."""

    number: int
    lock: socket.socket

    def address(self, host: int) -> str:
        return f"127.0.{self.number}.{host}"

    @property
    def pattern(self) -> str:
        return f"127.0.{self.number}.*"

    def release(self) -> None:
        self.lock.close()


def claim_subnet() -> Subnet:
    """Claim the first subnet whose lock port can be bound and that has no other listeners.

    A port can stay open after its lab has shut down, for example under a profiler. A new lab could
    not bind that port, so such a subnet is skipped.
    """
    for number in range(1, LAST):
        lock = socket.socket()
        try:
            lock.bind((f"127.0.{number}.{LOCK_HOST}", LOCK_PORT))
            lock.listen(1)
        except OSError:
            lock.close()
            continue
        left_open = listening(number) - {LOCK_PORT}
        if not left_open:
            return Subnet(number, lock)
        lock.close()
        ports = ", ".join(map(str, sorted(left_open)))
        warnings.warn(f"127.0.{number}.* is left out, as port {ports} is open", stacklevel=2)
    raise OSError(
        f"port {LOCK_PORT} is taken on every 127.0.1-{LAST}.{LOCK_HOST}: something listens on all "
        "addresses"
    )


def listening(number: int) -> set[int]:
    suffix = f"{number:02X}007F"  # 127.0.N in little-endian hexadecimal
    ports = set()
    for table in ("tcp", "tcp6"):
        for line in Path("/proc/net", table).read_text().splitlines()[1:]:
            _, local, _, state, *_ = line.split()
            address, port = local.split(":")
            if state == LISTEN_STATE and address.endswith(suffix):
                ports.add(int(port, 16))
    return ports
