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
from tests.bench.harness import (
    OPEN_FILE_LIMIT,
    is_within,
    peak_mib,
    server_process,
    set_open_file_limit,
    size,
)
from tests.lab.ssh_files import SshDirectory
from tests.lab.ssh_harness import print_warning
from tests.lab.sshd import Sshd
from tests.lab.subnet import claim_subnet

BROKERS = size(full=1000, tiny=3)
TIMEOUT_S = 120.0  # the logins are part of the first reading
READINGS = 5
IDLE_S = size(full=5.0, tiny=0.5)
LIMIT_S = 30.0


def make_watch(home: Path, address: str, count: int, warn: Warn) -> ClusterWatch:
    """Return a `ClusterWatch` for ``count`` brokers, each with its own SSH connection."""
    target = SshConfig({"HOME": str(home)}).host(address)
    credentials = Credentials(Secrets(environ={}, ask=None), Passwords())
    credentials.open([target])
    host = SshHost(target, Access(credentials, shell="/bin/sh", warn=warn), Clock())
    clock = Clock()
    path = SOURCES["jmxproxy"][1]
    access = MetricsAccess(port=PORT, prefix=path, timeout=TIMEOUT_S, over_ssh=True)
    brokers = {number: Broker(number, address) for number in range(1, count + 1)}
    sources = {
        number: JmxProxy(
            address, access, clock, connect=partial(Tunnel(host).connect, (LOCALHOST, PORT))
        )
        for number in brokers
    }
    return ClusterWatch(brokers, Registry(), sources, clock, TIMEOUT_S)


def time_reading(watch: ClusterWatch) -> tuple[float, float]:
    """Read the metrics of all brokers. Return the wall-clock time and the CPU time (s)."""
    started_at = time.monotonic()
    cpu_at_start = time.process_time()
    reasons = {
        reading.reason for reading in watch.metrics.read_all().values() if reading.metrics is None
    }
    if reasons:
        raise RuntimeError(
            f"some brokers' metrics could not be read: {sorted(map(str, reasons))[:3]}"
        )
    return time.monotonic() - started_at, time.process_time() - cpu_at_start


def measure_and_print(watch: ClusterWatch, count: int) -> bool:
    """Print the figures; return whether a reading is within its limit."""
    first_s, cpu_s = time_reading(watch)
    print(f"{count} brokers over SSH: {first_s:.1f} s including the logins ({cpu_s:.1f} s of CPU)")
    readings = sorted(time_reading(watch) for _ in range(READINGS))
    median_s, cpu_s = readings[READINGS // 2]
    all_times = ", ".join(f"{seconds:.1f}" for seconds, _ in readings)
    print(
        f"  later readings take {median_s:.1f} s (median of {all_times} s; limit {LIMIT_S:g} s) "
        f"and {cpu_s:.1f} s of CPU"
    )
    cpu_at_start = time.process_time()
    time.sleep(IDLE_S)
    cpu_share = (time.process_time() - cpu_at_start) / IDLE_S
    print(
        f"  between readings, the idle connections use {cpu_share:.0%} of one CPU\n"
        f"  memory: {peak_mib():.0f} MiB; load average: {os.getloadavg()[0]:.1f}"
    )
    return is_within(median_s, LIMIT_S)


def main(count: int) -> int:
    logging.getLogger("paramiko").setLevel(logging.CRITICAL)  # paramiko logs errors when sshd exits
    set_open_file_limit(OPEN_FILE_LIMIT)
    subnet = claim_subnet()
    address = subnet.address(1)
    with tempfile.TemporaryDirectory() as name:
        home = Path(name)
        ssh = SshDirectory(home)
        # This one sshd handles the logins that would normally be spread over 1,000 hosts.
        sshd = Sshd(address, home, home, home, ssh.public_key, {"MaxStartups": str(BROKERS)})
        ssh.write(subnet.pattern, {address: sshd.host_key})
        try:
            with (
                server_process("tests.bench.agents", "jmxproxy", 1, 0),
                sshd.localhost(proxy_address(1)),
            ):
                watch = make_watch(home, address, count, print_warning)
                return 0 if measure_and_print(watch, count) else 1
        finally:
            sshd.stop()
            subnet.release()


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]) if len(sys.argv) > 1 else BROKERS))
