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
from tests.bench.harness import (
    OPEN_FILE_LIMIT,
    is_within,
    peak_mib,
    run_in_fresh_process,
    server_process,
    set_open_file_limit,
    size,
)
from tests.support.fakes.common import NoClusterState

BROKERS, UNRESPONSIVE = size(full=(1000, 10), tiny=(10, 1))
TIMEOUT_S = size(full=30.0, tiny=8.0)  # the default of --metrics-timeout
CHECKS = size(full=5, tiny=1)
IMPORTED_MODULES = ("main", "hosts.ssh.client", "registry.zookeeper", "output.terminal.screen")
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
    set_open_file_limit(OPEN_FILE_LIMIT)
    for name in (*IMPORTED_MODULES, f"metrics.{source}"):
        importlib.import_module(f"kafka_rolling_restart.{name}")
    importlib.import_module("rich.live")
    class_name, path, _, _ = SOURCES[source]
    module = importlib.import_module(f"kafka_rolling_restart.metrics.{source}")
    clock = Clock()
    access = MetricsAccess(port=PORT, prefix=path, timeout=TIMEOUT_S)
    brokers = {number: Broker(number, address(number)) for number in range(1, count + 1)}
    wall_times: list[float] = []
    cpu_times: list[float] = []
    for _ in range(checks):
        if not wall_times or source == "prometheus":
            source_class = getattr(module, class_name)
            sources = {
                broker.id: source_class(broker.host, access, clock) for broker in brokers.values()
            }
            watch = ClusterWatch(brokers, Registry(), sources, clock, TIMEOUT_S)
        started_at = time.monotonic()
        cpu_at_start = time.process_time()
        verdict = watch.check()
        wall_times.append(time.monotonic() - started_at)
        cpu_times.append(time.process_time() - cpu_at_start)
    return {
        "seconds": sorted(wall_times)[checks // 2],
        "cpu_s": sorted(cpu_times)[checks // 2],
        "health": verdict.health.value,
        "reasons": len(verdict.reasons),
        "why": verdict.why,
        "mib": peak_mib(),
    }


def is_within_limits(source: str, unresponsive: int = 0) -> bool:
    _, _, limit_s, limit_mib = SOURCES[source]
    limit_s = TIMEOUT_S + 1 if unresponsive else limit_s
    with server_process("tests.bench.agents", source, BROKERS, unresponsive):
        result = run_in_fresh_process(measure, source, 1 if unresponsive else CHECKS)
    print(
        f"{source}, {BROKERS} brokers, {unresponsive} unresponsive: a check takes "
        f"{result['seconds']:.1f} s (limit {limit_s:g} s), and "
        f"{result['mib']:.0f} MiB (limit {limit_mib} MiB); load average: "
        f"{os.getloadavg()[0]:.1f}\n  verdict: {result['health']}. {result['why'][:150]}"
    )
    expected_health = Health.UNHEALTHY if unresponsive else Health.HEALTHY
    is_correct = result["health"] == expected_health.value and result["reasons"] == unresponsive
    return (
        is_correct and is_within(result["seconds"], limit_s) and is_within(result["mib"], limit_mib)
    )


def main(arguments: Sequence[str]) -> int:
    sources = arguments or list(SOURCES)
    passed = [is_within_limits(source) for source in sources]
    if "jmxproxy" in sources:
        passed.append(is_within_limits("jmxproxy", UNRESPONSIVE))
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
