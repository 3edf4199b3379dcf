"""Measuring the lag of followers over the Kafka protocol."""

from collections.abc import Iterator

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.model.cluster_state import Lag, Partition, ReplicaId
from kafka_rolling_restart.registry.kafka.lag import measure_lag
from tests.support.fakes.kafka import FakeCluster, FakeLog

LAGGING_PARTITION = Partition("t", 0, replicas=(1, 2, 3), isr=(1,), leader=1)
UNSUPPORTED = -1  # the fake node does not offer an API whose version is set to this


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with FakeCluster(combined=True) as cluster:
        logs = {
            1: FakeLog(start=0, end=100, size=1000),
            2: FakeLog(start=0, end=90),
            3: FakeLog(start=0, end=40),
        }
        for broker_id, log in logs.items():
            cluster.set_state(broker_id, logs={("t", number): log for number in range(50)})
        yield cluster


def measure_follower_lag(cluster: FakeCluster, *partitions: Partition) -> dict[ReplicaId, Lag]:
    addresses = {broker_id: node.address for broker_id, node in cluster.nodes.items()}
    return measure_lag(cluster.client(Clock()), Clock(), addresses, partitions, timeout=10.0)


@pytest.mark.parametrize(
    ("leader_log", "expected_lag"),
    [
        pytest.param(
            FakeLog(start=0, end=100, size=1000), Lag(records=60, size=600), id="complete log"
        ),
        pytest.param(
            FakeLog(start=20, end=100, size=800),
            Lag(records=60, size=600),
            id="retention deleted only replicated records",
        ),
        pytest.param(
            FakeLog(start=70, end=100, size=300),
            Lag(records=60, size=300),
            id="retention passed the follower",
        ),
        pytest.param(FakeLog(start=100, end=100, size=0), Lag(records=60, size=0), id="empty log"),
        pytest.param(
            FakeLog(start=0, end=100, size=100), Lag(records=60, size=60), id="compacted log"
        ),
        pytest.param(
            FakeLog(start=0, end=30, size=300),
            Lag(records=0, size=0),
            id="follower has yet to truncate",
        ),
    ],
)
def test_lag_is_the_offset_difference_and_a_proportional_share_of_the_log_size(
    cluster: FakeCluster, leader_log: FakeLog, expected_lag: Lag
) -> None:
    """The follower is at offset 40, so it is 60 records behind a leader at offset 100. The tool
    estimates the lag in bytes from the fraction of the leader's current log that the follower
    lacks. For example, 60 of 80 records in a log of 800 bytes are 600 bytes."""
    cluster.set_state(1, logs={("t", 0): leader_log})
    partition = Partition("t", 0, replicas=(1, 2, 3), isr=(1, 2), leader=1)

    assert measure_follower_lag(cluster, partition) == {("t-0", 3): expected_lag}


def test_the_number_of_requests_does_not_grow_with_the_partitions(cluster: FakeCluster) -> None:
    partitions = [
        Partition("t", number, replicas=(1, 2, 3), isr=(1,), leader=1) for number in range(50)
    ]

    # Each of the 50 partitions has two lagging followers.
    assert len(measure_follower_lag(cluster, *partitions)) == 100
    # The leader gets two requests: one for its start offsets and one for its end offsets.
    assert sorted(cluster.recipients_of("ListOffsets")) == [1, 1, 2, 3]
    assert cluster.recipients_of("DescribeLogDirs") == [1]


@pytest.mark.parametrize("version", [UNSUPPORTED, 1, 4])
def test_without_log_sizes_the_lag_is_in_records_only(cluster: FakeCluster, version: int) -> None:
    """DescribeLogDirs, which reports log sizes, is either unsupported or denied. The lag then comes
    from the end offsets alone: 100 on the leader, 90 on broker 2, and 40 on broker 3."""
    errors = {"DescribeLogDirs": "CLUSTER_AUTHORIZATION_FAILED"}
    cluster.set_state(errors=errors, versions={"DescribeLogDirs": version})
    assert measure_follower_lag(cluster, LAGGING_PARTITION) == {
        ("t-0", 2): Lag(records=10),
        ("t-0", 3): Lag(records=60),
    }


def test_replicas_that_cannot_be_measured_are_left_out(cluster: FakeCluster) -> None:
    """Broker 9 does not exist and broker 3 is stopped. That leaves broker 2's replica of t-0, which
    the fixture puts 10 records (100 bytes) behind its leader."""
    offline = Partition("t", 1, replicas=(1, 2), isr=(1,), leader=None)
    unknown_follower = Partition("t", 2, replicas=(1, 9), isr=(1,), leader=1)
    unknown_leader = Partition("t", 3, replicas=(9, 2), isr=(9,), leader=9)
    deleted = Partition("deleted", 0, replicas=(1, 2), isr=(1,), leader=1)
    cluster.nodes[3].stop()
    lags = measure_follower_lag(
        cluster, LAGGING_PARTITION, offline, unknown_follower, unknown_leader, deleted
    )
    assert lags == {("t-0", 2): Lag(records=10, size=100)}

    # Nothing can be measured if the leader's ListOffsets version is too old.
    cluster.set_state(1, versions={"ListOffsets": 0})
    assert measure_follower_lag(cluster, LAGGING_PARTITION) == {}
