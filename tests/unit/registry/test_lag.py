"""The lag of followers, measured by Kafka's protocol."""

from collections.abc import Iterator

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.model.cluster_state import Lag, Partition, ReplicaId
from kafka_rolling_restart.registry.kafka.lag import measure_lag
from tests.support.fakes.kafka import FakeCluster, FakeLog

LAGGING = Partition("t", 0, (1, 2, 3), (1,), 1)


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with FakeCluster(combined=True) as cluster:
        for broker_id, log in enumerate((FakeLog(0, 100, 1000), FakeLog(0, 90), FakeLog(0, 40)), 1):
            cluster.set_state(broker_id, logs={("t", number): log for number in range(50)})
        yield cluster


def measure(cluster: FakeCluster, *partitions: Partition) -> dict[ReplicaId, Lag]:
    addresses = {broker_id: node.address for broker_id, node in cluster.nodes.items()}
    return measure_lag(cluster.client(Clock()), Clock(), addresses, partitions, 10.0)


@pytest.mark.parametrize(
    ("leader", "lag"),
    [
        (FakeLog(0, 100, 1000), Lag(60, 600)),
        (FakeLog(20, 100, 800), Lag(60, 600)),  # retention, below the follower's end
        (FakeLog(70, 100, 300), Lag(60, 300)),  # and beyond it
        (FakeLog(100, 100, 0), Lag(60, 0)),
        (FakeLog(0, 100, 100), Lag(60, 60)),  # compaction
        (FakeLog(0, 30, 300), Lag(0, 0)),  # the follower has yet to truncate
    ],
)
def test_lag_is_the_difference_of_the_log_ends_and_its_share_of_the_size(
    cluster: FakeCluster, leader: FakeLog, lag: Lag
) -> None:
    cluster.set_state(1, logs={("t", 0): leader})
    assert measure(cluster, Partition("t", 0, (1, 2, 3), (1, 2), 1)) == {("t-0", 3): lag}


def test_the_number_of_requests_does_not_grow_with_the_partitions(cluster: FakeCluster) -> None:
    partitions = [Partition("t", number, (1, 2, 3), (1,), 1) for number in range(50)]
    assert len(measure(cluster, *partitions)) == 100
    assert sorted(cluster.recipients_of("ListOffsets")) == [1, 1, 2, 3]
    assert cluster.recipients_of("DescribeLogDirs") == [1]


@pytest.mark.parametrize("version", [-1, 1, 4])
def test_without_log_sizes_the_lag_is_in_records_only(cluster: FakeCluster, version: int) -> None:
    denied = {"DescribeLogDirs": "CLUSTER_AUTHORIZATION_FAILED"}
    cluster.set_state(errors=denied, versions={"DescribeLogDirs": version})
    assert measure(cluster, LAGGING) == {("t-0", 2): Lag(10), ("t-0", 3): Lag(60)}


def test_replicas_that_cannot_be_measured_are_left_out(cluster: FakeCluster) -> None:
    offline = Partition("t", 1, (1, 2), (1,), None)
    unknown_follower = Partition("t", 2, (1, 9), (1,), 1)
    unknown_leader = Partition("t", 3, (9, 2), (9,), 9)
    deleted = Partition("deleted", 0, (1, 2), (1,), 1)
    cluster.nodes[3].stop()
    lags = measure(cluster, LAGGING, offline, unknown_follower, unknown_leader, deleted)
    assert lags == {("t-0", 2): Lag(10, 100)}
    cluster.set_state(1, versions={"ListOffsets": 0})
    assert measure(cluster, LAGGING) == {}
