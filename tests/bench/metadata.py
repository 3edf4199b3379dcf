"""Measure one health check of a KRaft cluster with 200,000 partitions on 300 or 1,000 brokers.

    python -m tests.bench.metadata

The check runs in a fresh process that is limited to 1,024 open files. Another process serves the
fake brokers on the same CPUs. The benchmark measures CPU time, which other load on the machine
hardly affects. Exits 1 if a figure is over its limit.
"""

import importlib
import os
import sys
import time
from functools import partial
from statistics import median
from typing import TYPE_CHECKING

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.watch import ClusterWatch
from kafka_rolling_restart.model.verdict import Health
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.bench.harness import (
    OPEN_FILE_LIMIT,
    is_within,
    peak_mib,
    run_in_fresh_process,
    server_process,
    set_open_file_limit,
    size,
)

if TYPE_CHECKING:
    from kafka_rolling_restart.registry.kraft import Kraft
    from tests.support.fakes.kafka import FakeState

PARTITIONS = size(full=200_000, tiny=1000)
REPLICAS = 3
VOTERS = (1001, 1002, 1003)
TOPIC_SIZE = 100  # partitions per topic
PORT = 9092
TIMEOUT_S = 30.0  # the default of --metrics-timeout
CHECKS = 5
CPU_LIMIT_S = 6.0
MEMORY_LIMIT_MIB = 400
IMPORTED_MODULES = ("main", "hosts.ssh.client", "output.terminal.screen")


def address(number: int) -> str:
    return f"127.2.{number // 250}.{number % 250 + 1}"


def cluster_state(brokers: int, partitions: int = PARTITIONS) -> "FakeState":
    from kafka_rolling_restart.model.broker import Broker
    from tests.support.fakes.kafka import FakePartition, FakeReplica, FakeState

    ids = range(1, brokers + 1)
    now_ms = 1_700_000_000_000
    all_partitions = []
    for number in range(partitions):
        replicas = tuple((number + replica * 7) % brokers + 1 for replica in range(REPLICAS))
        all_partitions.append(FakePartition(replicas, isr=replicas, leader=replicas[0]))
    return FakeState(
        brokers=tuple(Broker(node_id, address(node_id), port=PORT) for node_id in ids),
        topics={
            f"topic-{first}": tuple(all_partitions[first : first + TOPIC_SIZE])
            for first in range(0, partitions, TOPIC_SIZE)
        },
        leader=VOTERS[0],
        voters=tuple(FakeReplica(node_id, log_end=100, caught_up_ms=now_ms) for node_id in VOTERS),
        observers=tuple(FakeReplica(node_id, log_end=100, caught_up_ms=now_ms) for node_id in ids),
        controllers={node_id: ("127.0.0.1", 9093) for node_id in VOTERS},
    )


def serve(state: "FakeState") -> None:
    """Serve the fake brokers until stdin is closed."""
    from tests.support.fakes.kafka import FakeKafka

    set_open_file_limit(8192)
    for broker in state.brokers:
        FakeKafka(state, host=broker.host, port=PORT).start()
    print("READY", flush=True)
    sys.stdin.read()


def connect(clock: Clock) -> tuple["Kraft", ClusterWatch]:
    """Connect to the nodes as a run without metrics does."""
    from kafka_rolling_restart.metrics.base import NoMetrics, read_all
    from kafka_rolling_restart.registry.kafka.client import KafkaClient
    from kafka_rolling_restart.registry.kraft import Kraft

    kraft = Kraft([(address(1), PORT)], KafkaClient(KafkaAccess(), clock), clock)
    kraft.connect()
    brokers = kraft.brokers()
    sources = {node_id: NoMetrics(node_id, kraft.serving, clock, TIMEOUT_S) for node_id in brokers}
    read_many = partial(read_all, ask=kraft.serving, clock=clock, timeout=TIMEOUT_S)
    return kraft, ClusterWatch(brokers, kraft, sources, clock, TIMEOUT_S, read_many=read_many)


def measure() -> dict[str, object]:
    """Run the health checks with the entire program imported."""
    set_open_file_limit(OPEN_FILE_LIMIT)
    for name in IMPORTED_MODULES:
        importlib.import_module(f"kafka_rolling_restart.{name}")
    importlib.import_module("rich.live")
    _, watch = connect(Clock())
    cpu_times = []
    for _ in range(CHECKS):
        started_at = time.process_time()
        verdict = watch.check()
        cpu_times.append(time.process_time() - started_at)
    return {"cpu_s": median(cpu_times), "health": verdict.health.value, "mib": peak_mib()}


def is_within_limits(brokers: int) -> bool:
    with server_process("tests.bench.metadata", brokers):
        result = run_in_fresh_process(measure)
    print(
        f"{brokers} brokers, {PARTITIONS} partitions with {REPLICAS} replicas: a check takes "
        f"{result['cpu_s']:.1f} s of CPU (limit {CPU_LIMIT_S:g} s) and "
        f"{result['mib']:.0f} MiB (limit {MEMORY_LIMIT_MIB} MiB); load average: "
        f"{os.getloadavg()[0]:.1f}"
    )
    is_healthy = result["health"] == Health.HEALTHY.value
    is_fast = is_within(result["cpu_s"], CPU_LIMIT_S)
    return is_healthy and is_fast and is_within(result["mib"], MEMORY_LIMIT_MIB)


if __name__ == "__main__":
    if len(sys.argv) > 1:
        serve(cluster_state(int(sys.argv[1])))
    else:
        passed = [is_within_limits(brokers) for brokers in size(full=(300, 1000), tiny=(10,))]
        sys.exit(0 if all(passed) else 1)
