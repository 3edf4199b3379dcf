"""Measure what --watch-clients adds to a streak of health checks (`python -m tests.bench.clients`),
on the 1,000 brokers and 200,000 partitions of `tests.bench.metadata`, with 5,000 consumer groups.

One streak has the option and one does not. Their checks alternate, so background load affects both
equally. The streak with the option includes the choice of the sample, which each restart costs
once, but not the list of all partitions, which is read every 30 minutes and costs about one check.
Exits 1 if the ratio of their CPU times is over the limit, or if nothing was watched.
"""

import os
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.clients.reader import OffsetReader
from kafka_rolling_restart.cluster.clients.watch import MIN_READ_INTERVAL_S, Baseline, ClientWatch
from kafka_rolling_restart.model.verdict import Health
from kafka_rolling_restart.rules.traffic_sample import OFFSETS_TOPIC, coordinator_partition
from tests.bench import metadata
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
    from tests.support.fakes.kafka import FakeState

BROKERS = size(full=1000, tiny=10)
GROUPS = size(full=5000, tiny=10)
COORDINATORS = 50  # the default number of partitions of __consumer_offsets
RECORDS_PER_S = 100  # the write rate of each partition
CHECKS = 12
RESTARTED = (BROKERS // 2, BROKERS // 2 + 1)
NEXT_BATCH = (BROKERS // 2 + 2,)
LIMIT = 1.2


@dataclass(frozen=True)
class Result:
    without_s: float
    with_s: float
    baseline: Baseline
    is_healthy: bool
    peak_mib: float


def cluster_state() -> "FakeState":
    """Return a cluster in which every partition is written to, and each group consumes a topic."""
    from tests.support.fakes.kafka import FakeConsumerGroup

    state = metadata.cluster_state(BROKERS)
    topics = list(state.topics)
    offsets_topic = state.topics[topics[0]][:COORDINATORS]
    state.topics = {**state.topics, OFFSETS_TOPIC: offsets_topic}
    for index in range(GROUPS):
        name = f"group-{index}"
        coordinator = offsets_topic[coordinator_partition(name, COORDINATORS)].leader
        topic = topics[index % len(topics)]
        offsets = {(topic, number): 0 for number in range(metadata.TOPIC_SIZE)}
        state.consumer_groups[name] = FakeConsumerGroup(coordinator, offsets)
    state.written = lambda: int(time.monotonic() * RECORDS_PER_S)
    return state


def cpu_s(work: Callable[[], object]) -> float:
    started_at = time.process_time()
    work()
    return time.process_time() - started_at


def measure() -> Result:
    set_open_file_limit(2 * OPEN_FILE_LIMIT)  # the two streaks have separate connections
    clock = Clock()
    _, plain_watch = metadata.connect(clock)
    kraft, watch = metadata.connect(clock)
    clients = ClientWatch(OffsetReader(kraft.offset_source(), clock), clock, interval_s=0)
    for index, broker_id in enumerate(RESTARTED):  # the earlier part of the roll is not measured
        clients.read_if_due(RESTARTED[:index], [broker_id])
        clock.sleep(MIN_READ_INTERVAL_S)
    check_results = []

    def check_without_option() -> None:
        check_results.append(plain_watch.check().health is Health.HEALTHY)

    def check_with_option() -> None:
        is_healthy = watch.check().health is Health.HEALTHY
        clients.read_if_due(RESTARTED, NEXT_BATCH)
        check_results.append(is_healthy and not clients.failure and not clients.holds)
        # A real run renews the baseline once per streak. Renewing it in every check costs slightly
        # more, but gives the stall detection steady traffic to judge as early as possible.
        clients.renew_baseline()

    without_s = with_s = 0.0
    for _ in range(CHECKS):
        due_at = clock.now() + MIN_READ_INTERVAL_S  # an earlier read would be skipped
        without_s += cpu_s(check_without_option)
        clock.sleep(max(due_at - clock.now(), 0.0))
        with_s += cpu_s(check_with_option)
    return Result(without_s, with_s, clients.renew_baseline(), all(check_results), peak_mib())


def is_within_limit() -> bool:
    with server_process("tests.bench.clients", "serve"):
        result = run_in_fresh_process(measure)
    ratio = result.with_s / result.without_s
    baseline = result.baseline
    print(
        f"{BROKERS} brokers, {metadata.PARTITIONS} partitions, {GROUPS} groups: {CHECKS} checks "
        f"take {result.with_s:.1f} s of CPU with --watch-clients and {result.without_s:.1f} s "
        f"without it, {ratio:.2f} times as much (limit {LIMIT:g}). "
        "The sample has steady traffic for "
        f"{baseline.topics} topics and {baseline.groups} groups. All checks healthy: "
        f"{result.is_healthy}. Peak memory of both streaks: {result.peak_mib:.0f} MiB. "
        f"Load average: {os.getloadavg()[0]:.1f}"
    )
    is_correct = result.is_healthy and baseline.topics > 0 and baseline.groups > 0
    return is_correct and is_within(ratio, LIMIT)


if __name__ == "__main__":
    if len(sys.argv) > 1:
        metadata.serve(cluster_state())
    else:
        sys.exit(not is_within_limit())
