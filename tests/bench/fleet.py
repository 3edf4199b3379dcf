"""Measure one health check of 1,000 brokers over real sockets, for each metrics source.

    python -m tests.bench.fleet [SOURCE ...]

JMXProxy is also measured with ten unresponsive agents. Each measurement runs in a fresh process
that is limited to 1,024 open files. Another process serves the fake agents on the same CPUs. Exits
1 if a figure is over its limit.
"""

import importlib
import os
import sys
import time
from collections.abc import Collection, Sequence
from typing import Any

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.watch import ClusterWatch
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.model.verdict import Health
from kafka_rolling_restart.settings.access import MetricsAccess
from tests.bench.agents import PORT, address
from tests.bench.harness import FILES, allow_files, is_within, measured, peak_mib, served, size
from tests.support.fakes.common import NoClusterState

BROKERS, SILENT = size((1000, 10), (10, 1))
TIMEOUT_S = size(30.0, 8.0)  # the default of --metrics-timeout
CHECKS = size(5, 1)
LOADED = ("main", "hosts.ssh.client", "registry.zookeeper", "output.terminal.screen")
# For each source: its class, its URL path, the time limit (s) of a check, and the memory limit
# (MiB).
SOURCES = {
    "jmxproxy": ("JmxProxy", "/jmxproxy/localhost:9099", 8.0, 150),
    "jolokia": ("Jolokia", "jolokia/", 2.0, 100),
    "prometheus": ("Prometheus", "metrics", 30.0, 150),
}


class Registry(NoClusterState):
    """A stub registry in which every broker is registered. ZooKeeper is not measured here."""

    def observe(self, ids: Collection[int], timeout: float | None = None) -> dict[int, Membership]:
        return dict.fromkeys(ids, Membership(Presence.PRESENT))


def measure(source: str, checks: int, count: int = BROKERS) -> dict[str, Any]:
    """Run ``checks`` health checks with the entire program imported.

    The first reading of a Prometheus exporter fetches all metrics. To measure that case, the
    Prometheus sources are recreated for every check.
    """
    allow_files(FILES)
    for name in (*LOADED, f"metrics.{source}"):
        importlib.import_module(f"kafka_rolling_restart.{name}")
    importlib.import_module("rich.live")
    name, path, _, _ = SOURCES[source]
    module = importlib.import_module(f"kafka_rolling_restart.metrics.{source}")
    clock, access = Clock(), MetricsAccess(PORT, path, TIMEOUT_S)
    brokers = {number: Broker(number, address(number)) for number in range(1, count + 1)}
    seconds: list[float] = []
    work: list[float] = []
    for _ in range(checks):
        if not seconds or source == "prometheus":
            make = getattr(module, name)
            sources = {one.id: make(one.host, access, clock) for one in brokers.values()}
            watch = ClusterWatch(brokers, Registry(), sources, clock, TIMEOUT_S)
        began, worked = time.monotonic(), time.process_time()
        verdict = watch.check()
        seconds.append(time.monotonic() - began)
        work.append(time.process_time() - worked)
    return {
        "seconds": sorted(seconds)[checks // 2],
        "work": sorted(work)[checks // 2],
        "health": verdict.health.value,
        "reasons": len(verdict.reasons),
        "why": verdict.why,
        "mib": peak_mib(),
    }


def is_within_limits(source: str, silent: int = 0) -> bool:
    _, _, limit_s, limit_mib = SOURCES[source]
    limit_s = TIMEOUT_S + 1 if silent else limit_s
    with served("tests.bench.agents", source, BROKERS, silent):
        found = measured(measure, source, 1 if silent else CHECKS)
    print(
        f"{source}, {BROKERS} brokers, {silent} of them silent: a check takes "
        f"{found['seconds']:.1f} s (limit {limit_s:g} s), and "
        f"{found['mib']:.0f} MiB (limit {limit_mib} MiB); load of the machine: "
        f"{os.getloadavg()[0]:.1f}\n  it found: {found['health']}. {found['why'][:150]}"
    )
    health = Health.UNHEALTHY if silent else Health.HEALTHY
    is_right = found["health"] == health.value and found["reasons"] == silent
    return is_right and is_within(found["seconds"], limit_s) and is_within(found["mib"], limit_mib)


def main(arguments: Sequence[str]) -> int:
    chosen = arguments or list(SOURCES)
    passed = [is_within_limits(one) for one in chosen]
    if "jmxproxy" in chosen:
        passed.append(is_within_limits("jmxproxy", SILENT))
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
