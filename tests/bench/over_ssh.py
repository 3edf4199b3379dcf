"""Measure how long it takes to read the metrics of many brokers through SSH tunnels.

    python -m tests.bench.over_ssh [COUNT]

One real sshd stands in for all hosts, and one fake JMXProxy behind it for all proxies. Both share
the CPUs with the tool. The first reading opens the SSH connections, and later readings reuse them.
"""

import logging
import os
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.watch import ClusterWatch
from kafka_rolling_restart.errors import Warn
from kafka_rolling_restart.hosts.ssh.client import SshHost
from kafka_rolling_restart.hosts.ssh.config import SshConfig
from kafka_rolling_restart.hosts.ssh.connect import Access
from kafka_rolling_restart.hosts.ssh.login import Credentials
from kafka_rolling_restart.hosts.ssh.tunnel import LOCALHOST, Tunnel
from kafka_rolling_restart.metrics.jmxproxy import JmxProxy
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.settings.access import MetricsAccess
from kafka_rolling_restart.settings.secret import Passwords, Secrets
from tests.bench.agents import PORT
from tests.bench.agents import address as proxy_address
from tests.bench.fleet import SOURCES, Registry
from tests.bench.harness import FILES, allow_files, is_within, peak_mib, served, size
from tests.lab.ssh_files import SshFolder
from tests.lab.ssh_harness import print_warning
from tests.lab.sshd import Sshd
from tests.lab.subnet import claim_subnet

BROKERS = size(1000, 3)
TIMEOUT_S = 120.0  # the logins are part of the first reading
READINGS = 5
REST_S = size(5.0, 0.5)
LIMIT_S = 30.0


def watch_over(home: Path, address: str, count: int, warn: Warn) -> ClusterWatch:
    """Return a `ClusterWatch` for ``count`` brokers, each with its own SSH connection."""
    target = SshConfig({"HOME": str(home)}).host(address)
    credentials = Credentials(Secrets({}, None), Passwords())
    credentials.open([target])
    host = SshHost(target, Access(credentials, "/bin/sh", warn), Clock())
    clock, path = Clock(), SOURCES["jmxproxy"][1]
    access = MetricsAccess(PORT, path, TIMEOUT_S, over_ssh=True)
    brokers = {number: Broker(number, address) for number in range(1, count + 1)}
    sources = {
        number: JmxProxy(
            address, access, clock, connect=partial(Tunnel(host).connect, (LOCALHOST, PORT))
        )
        for number in brokers
    }
    return ClusterWatch(brokers, Registry(), sources, clock, TIMEOUT_S)


def read(watch: ClusterWatch) -> tuple[float, float]:
    """Read the metrics of all brokers. Return the wall-clock time and the CPU time (s)."""
    began, worked = time.monotonic(), time.process_time()
    reasons = {one.reason for one in watch.metrics.read_all().values() if one.metrics is None}
    if reasons:
        raise RuntimeError(f"not all were read: {sorted(map(str, reasons))[:3]}")
    return time.monotonic() - began, time.process_time() - worked


def tell(watch: ClusterWatch, count: int) -> bool:
    """Print the figures; return whether a reading is within its limit."""
    first, work = read(watch)
    print(f"{count} brokers over SSH: {first:.1f} s with all logins; our work {work:.1f} s")
    readings = sorted(read(watch) for _ in range(READINGS))
    median, work = readings[READINGS // 2]
    print(
        f"  then {median:.1f} s, the median of {', '.join(f'{one:.1f}' for one, _ in readings)} s "
        f"(limit {LIMIT_S:g} s); our work {work:.1f} s"
    )
    worked = time.process_time()
    time.sleep(REST_S)
    share = (time.process_time() - worked) / REST_S
    print(
        f"  between two readings, the connections that are kept take {share:.0%} of a processor\n"
        f"  memory: {peak_mib():.0f} MiB; load of the machine: {os.getloadavg()[0]:.1f}"
    )
    return is_within(median, LIMIT_S)


def main(count: int) -> int:
    logging.getLogger("paramiko").setLevel(logging.CRITICAL)  # paramiko logs errors when sshd exits
    allow_files(FILES)
    subnet = claim_subnet()
    address = subnet.address(1)
    with tempfile.TemporaryDirectory() as name:
        home = Path(name)
        ssh = SshFolder(home)
        # This one sshd handles the logins that would normally be spread over 1,000 hosts.
        sshd = Sshd(address, home, home, home, ssh.public_key, {"MaxStartups": str(BROKERS)})
        ssh.write(subnet.pattern, {address: sshd.host_key})
        try:
            with served("tests.bench.agents", "jmxproxy", 1, 0), sshd.localhost(proxy_address(1)):
                return 0 if tell(watch_over(home, address, count, print_warning), count) else 1
        finally:
            sshd.stop()
            subnet.release()


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]) if len(sys.argv) > 1 else BROKERS))
