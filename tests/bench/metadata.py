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
from tests.bench.harness import FILES, allow_files, is_within, measured, peak_mib, served, size

if TYPE_CHECKING:
    from kafka_rolling_restart.registry.kraft import Kraft
    from tests.support.fakes.kafka import FakeState

PARTITIONS, COPIES = size(200_000, 1000), 3
VOTERS = (1001, 1002, 1003)
TOPIC_SIZE = 100  # partitions per topic
PORT = 9092
TIMEOUT_S = 30.0  # the default of --metrics-timeout
CHECKS = 5
PROCESSOR_LIMIT_S, MEMORY_LIMIT_MIB = 6.0, 400
LOADED = ("main", "hosts.ssh.client", "output.terminal.screen")


def address(number: int) -> str:
    return f"127.2.{number // 250}.{number % 250 + 1}"


def cluster_state(brokers: int, partitions: int = PARTITIONS) -> "FakeState":
    from kafka_rolling_restart.model.broker import Broker
    from tests.support.fakes.kafka import FakePartition, FakeReplica, FakeState

    ids, now = range(1, brokers + 1), 1_700_000_000_000
    placed = []
    for number in range(partitions):
        replicas = tuple((number + copy * 7) % brokers + 1 for copy in range(COPIES))
        placed.append(FakePartition(replicas, replicas, replicas[0]))
    return FakeState(
        brokers=tuple(Broker(one, address(one), port=PORT) for one in ids),
        topics={
            f"topic-{first}": tuple(placed[first : first + TOPIC_SIZE])
            for first in range(0, partitions, TOPIC_SIZE)
        },
        leader=VOTERS[0],
        voters=tuple(FakeReplica(one, 100, now) for one in VOTERS),
        observers=tuple(FakeReplica(one, 100, now) for one in ids),
        controllers={one: ("127.0.0.1", 9093) for one in VOTERS},
    )


def serve(state: "FakeState") -> None:
    """Serve the fake brokers until stdin is closed."""
    from tests.support.fakes.kafka import FakeKafka

    allow_files(8192)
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
    sources = {one: NoMetrics(one, kraft.serving, clock, TIMEOUT_S) for one in brokers}
    read_many = partial(read_all, ask=kraft.serving, clock=clock, timeout=TIMEOUT_S)
    return kraft, ClusterWatch(brokers, kraft, sources, clock, TIMEOUT_S, read_many=read_many)


def measure() -> dict[str, object]:
    """Run the health checks with the entire program imported."""
    allow_files(FILES)
    for name in LOADED:
        importlib.import_module(f"kafka_rolling_restart.{name}")
    importlib.import_module("rich.live")
    _, watch = connect(Clock())
    work = []
    for _ in range(CHECKS):
        began = time.process_time()
        verdict = watch.check()
        work.append(time.process_time() - began)
    return {"work": median(work), "health": verdict.health.value, "mib": peak_mib()}


def is_within_limits(brokers: int) -> bool:
    with served("tests.bench.metadata", brokers):
        found = measured(measure)
    print(
        f"{brokers} brokers, {PARTITIONS} partitions with {COPIES} replicas: a check takes "
        f"{found['work']:.1f} s of the processor (limit {PROCESSOR_LIMIT_S:g} s) and "
        f"{found['mib']:.0f} MiB (limit {MEMORY_LIMIT_MIB} MiB); load of the machine: "
        f"{os.getloadavg()[0]:.1f}"
    )
    is_right = found["health"] == Health.HEALTHY.value
    is_fast = is_within(found["work"], PROCESSOR_LIMIT_S)
    return is_right and is_fast and is_within(found["mib"], MEMORY_LIMIT_MIB)


if __name__ == "__main__":
    if len(sys.argv) > 1:
        serve(cluster_state(int(sys.argv[1])))
    else:
        sys.exit(not all([is_within_limits(brokers) for brokers in size((300, 1000), (10,))]))
