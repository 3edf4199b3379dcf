"""A network namespace for one test, with a real name server and a firewall. It needs root.

The namespace has only a loopback interface, so no name and no packet can leave it.
"""

import ctypes
import os
import signal
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from .daemon import Daemon, wait_for
from .prerequisites import program

DOMAIN = "lab.test"
NAME_SERVER = "127.0.0.53"
DEAD_NAME_SERVER = "127.0.0.54"
PUBLIC_NAME_SERVER = "127.0.0.55"
CLONE_NEWNET = 0x40000000
# Packets are dropped when they arrive. If they were dropped when they leave, the sender would get
# an error. The output chain runs before NAT, so it marks those for a silent address.
RULES = """
table inet lab {
    set silent4 { type ipv4_addr; }
    set silent6 { type ipv6_addr; }
    chain outgoing {
        type filter hook output priority raw;
        ip daddr @silent4 meta mark set 1
        ip6 daddr @silent6 meta mark set 1
    }
    chain incoming { type filter hook input priority filter; meta mark 1 drop; }
    chain blocked { type filter hook input priority filter; }
    chain aliases { type nat hook output priority -100; }
}
"""


class PrivateNetwork:
    def __init__(self, directory: Path) -> None:
        self._records: dict[str, Sequence[str]] = {}
        self._hosts = directory / "hosts"
        self._resolv_conf = directory / "resolv.conf"
        self._hosts.touch()
        self._resolv_conf.write_text(f"nameserver {NAME_SERVER}\n")
        command = [*_dnsmasq(NAME_SERVER), f"--addn-hosts={self._hosts}"]
        self.name_server = Daemon("dnsmasq", command, directory)
        self.public_name_server = Daemon("public-dns", _dnsmasq(PUBLIC_NAME_SERVER), directory)

    @property
    def launcher(self) -> list[str]:
        """The start of a command line whose program uses this network's name servers."""
        script = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'
        return [program("unshare"), "--mount", "sh", "-c", script, str(self._resolv_conf)]

    def publish(self, records: Mapping[str, Sequence[str]]) -> None:
        """Set the addresses of these names."""
        self._records |= records
        lines = [f"{ip} {name}\n" for name, ips in self._records.items() for ip in ips]
        self._hosts.write_text("".join(lines))
        reads = self._count_reads()
        os.kill(self.name_server.pid, signal.SIGHUP)
        self.wait_for_read(after=reads)

    def wait_for_read(self, after: int) -> None:
        log = self.name_server.log
        wait_for("dnsmasq has read its names", lambda: self._count_reads() > after, 10, log)

    def _count_reads(self) -> int:
        return self.name_server.log.read_text().count(f"read {self._hosts}")

    def lose_first_name_server(self) -> None:
        """Put a silent name server first in resolv.conf, so that every look-up takes 5 s."""
        self.silence(DEAD_NAME_SERVER)
        self._resolv_conf.write_text(f"nameserver {DEAD_NAME_SERVER}\nnameserver {NAME_SERVER}\n")

    def add_public_name_server(self) -> None:
        """Put a name server second in resolv.conf that knows none of the names."""
        server = self.public_name_server
        server.start()
        wait_for("dnsmasq runs", lambda: "started" in server.log.read_text(), 10, server.log)
        self._resolv_conf.write_text(f"nameserver {NAME_SERVER}\nnameserver {PUBLIC_NAME_SERVER}\n")

    def time_look_up(self, name: str) -> float:
        """Return how long (s) a successful look-up takes for a program with `launcher`."""
        began = time.monotonic()
        _run(*self.launcher, "getent", "ahosts", name)
        return time.monotonic() - began

    def silence(self, *addresses: str) -> None:
        """Drop every packet to these addresses, also on open connections."""
        for address in addresses:
            if ":" in address:
                add_ipv6_address(address)
            name = "silent6" if ":" in address else "silent4"
            _nft(f"add element inet lab {name} {{ {address} }}")

    def block(self, packets: str, verdict: str = "drop") -> None:
        """Drop or reject the packets that match this nftables expression."""
        _nft(f"add rule inet lab outgoing {packets} meta mark set 2")
        _nft(f"add rule inet lab blocked meta mark 2 {verdict}")

    def unblock(self) -> None:
        """Undo every `block`."""
        _nft("flush chain inet lab blocked")

    def add_alias(self, alias: str, address: str) -> None:
        """Make every port of an IPv4 address reachable at a second one."""
        _nft(f"add rule inet lab aliases ip daddr {alias} dnat ip to {address}")


@contextmanager
def private_network(directory: Path) -> Iterator[PrivateNetwork]:
    """Run this thread, and the threads and processes that it starts, in a new network."""
    with open("/proc/thread-self/ns/net", "rb") as original:
        _call_libc("unshare", CLONE_NEWNET)
        network = PrivateNetwork(directory)
        try:
            run_ip("link set lo up")
            _nft(RULES)
            network.name_server.start()
            network.wait_for_read(after=0)
            yield network
        finally:
            network.name_server.kill()
            network.public_name_server.kill()
            _call_libc("setns", original.fileno(), CLONE_NEWNET)


def add_ipv6_address(address: str) -> None:
    run_ip(f"address replace {address}/128 dev lo nodad")


def run_ip(arguments: str, launcher: Sequence[str] = ()) -> None:
    _run(*launcher, program("ip"), *arguments.split())


def _dnsmasq(address: str) -> list[str]:
    return [
        *(program("dnsmasq"), "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts"),
        *(f"--local=/{DOMAIN}/", "--bind-interfaces", f"--listen-address={address}"),
    ]


def _call_libc(function: str, *arguments: int) -> None:
    """`os.unshare` and `os.setns` would require Python 3.12."""
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments):
        number = ctypes.get_errno()
        raise OSError(number, f"{function}: {os.strerror(number)}")


def _nft(rules: str) -> None:
    _run(program("nft"), "--file", "-", text=f"{rules}\n")


def _run(*command: str, text: str = "") -> None:
    process = subprocess.run(command, input=text, capture_output=True, text=True, check=False)
    if process.returncode:
        raise OSError(f"{' '.join(command)}: exit code {process.returncode}: {process.stderr}")
