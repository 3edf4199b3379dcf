"""The requests of --watch-clients, on the wire, in old and new versions of Kafka's protocol."""

from collections.abc import Iterator

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.clients.reader import OffsetReader
from kafka_rolling_restart.errors import RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.model.traffic import Leader, LogEnd, PartitionId
from kafka_rolling_restart.registry.group_lock import GROUP as LOCK_GROUP
from kafka_rolling_restart.registry.kafka.brokers import Brokers
from kafka_rolling_restart.registry.kafka.client import PATIENCE_S
from kafka_rolling_restart.registry.kafka.offsets import BrokerOffsets
from kafka_rolling_restart.rules.traffic_sample import OFFSETS_TOPIC, coordinator_partition
from tests.support.fakes.kafka import FakeCluster, FakeConsumerGroup, FakeLog, FakePartition

TIMEOUT_S = 10.0
UNSUPPORTED = -1  # the fake node does not offer an API whose version is set to this
# The highest version of each request, by Kafka release. The fake's default is Kafka 4.1.
VERSIONS = {
    "0.10.2": {"Metadata": 2, "ListOffsets": 1, "ListGroups": 0, "OffsetFetch": 2},
    "2.0": {"Metadata": 6, "ListOffsets": 3, "ListGroups": 2, "OffsetFetch": 4},
    "2.8": {"Metadata": 11, "ListOffsets": 6, "ListGroups": 4, "OffsetFetch": 7},
    "4.1": {},
}
ORDERS_0 = PartitionId("orders", 0)
ORDERS_1 = PartitionId("orders", 1)
CLICKS_0 = PartitionId("clicks", 0)


def led_by(leader: int) -> FakePartition:
    return FakePartition(replicas=(1, 2, 3), isr=(1, 2, 3), leader=leader)


TOPICS = {"orders": (led_by(1), led_by(2)), "clicks": (led_by(1),), OFFSETS_TOPIC: (led_by(3),)}
BILLING_GROUP = FakeConsumerGroup(coordinator=3, offsets={ORDERS_0: 90, ORDERS_1: 0})
DENIED_GROUP = FakeConsumerGroup(
    coordinator=3, offsets={ORDERS_0: 1}, error="GROUP_AUTHORIZATION_FAILED"
)


@pytest.fixture(params=VERSIONS)
def cluster(request: pytest.FixtureRequest) -> Iterator[FakeCluster]:
    with FakeCluster(combined=True) as cluster:
        cluster.set_state(
            versions=VERSIONS[request.param],
            topics=TOPICS,
            logs={
                ORDERS_0: FakeLog(start=0, end=100),
                ORDERS_1: FakeLog(start=0, end=2**40),
                CLICKS_0: FakeLog(start=0, end=0),
            },
            consumer_groups={"billing": BILLING_GROUP},
        )
        yield cluster


@pytest.fixture
def source(cluster: FakeCluster) -> BrokerOffsets:
    brokers = Brokers(cluster.client(Clock()), Clock(), TIMEOUT_S)
    brokers.addresses = {broker_id: node.address for broker_id, node in cluster.nodes.items()}
    return BrokerOffsets(brokers)


def test_current_and_preferred_leaders_are_read(
    cluster: FakeCluster, source: BrokerOffsets
) -> None:
    """`led_by` makes broker 1 the first replica, and so the preferred leader. -1 means
    no leader."""
    cluster.set_state(topics={"orders": (led_by(2), led_by(-1)), "clicks": (led_by(1),)})
    orders = [Leader(current=2, preferred=1), Leader(current=None, preferred=1)]

    assert source.leaders(topics=None, timeout=TIMEOUT_S) == {
        "orders": orders,
        "clicks": [Leader(current=1, preferred=1)],
    }
    assert source.leaders(topics=["orders"], timeout=TIMEOUT_S) == {"orders": orders}


def test_deleted_topic_is_left_out_and_not_created_again(
    cluster: FakeCluster, source: BrokerOffsets
) -> None:
    assert source.leaders(topics=["clicks", "deleted"], timeout=TIMEOUT_S).keys() == {"clicks"}
    assert not any(node.state.auto_created for node in cluster.nodes.values())


@pytest.mark.parametrize("cluster", ["4.1"], indirect=True)
def test_slow_metadata_is_requested_only_once(cluster: FakeCluster, source: BrokerOffsets) -> None:
    """The metadata of a large cluster is expensive to decode. The tool therefore waits for a slow
    broker, instead of also querying another one after PATIENCE_S."""
    # Broker 1 is so slow that any other broker would respond first, if it were queried.
    cluster.set_state(1, delay_s=2 * PATIENCE_S)
    assert source.leaders(topics=None, timeout=TIMEOUT_S).keys() == TOPICS.keys()
    assert cluster.recipients_of("Metadata") == [1]


@pytest.mark.parametrize("cluster", ["4.1"], indirect=True)
def test_leaders_are_read_from_the_next_broker_after_a_failure(
    cluster: FakeCluster, source: BrokerOffsets
) -> None:
    cluster.nodes[1].stop()
    cluster.set_state(2, versions={"Metadata": UNSUPPORTED})
    assert source.leaders(topics=None, timeout=TIMEOUT_S).keys() == TOPICS.keys()


def test_only_the_leader_reports_a_high_watermark(source: BrokerOffsets) -> None:
    """In the fixture, broker 1 leads orders-0 (100 records) and the empty clicks-0. Broker 2 leads
    orders-1 (2**40 records)."""
    partitions = [ORDERS_0, ORDERS_1, CLICKS_0, PartitionId("deleted", 0)]
    assert source.high_watermarks(broker_id=1, partitions=partitions, timeout=TIMEOUT_S) == {
        ORDERS_0: 100,
        CLICKS_0: 0,
    }
    assert source.high_watermarks(broker_id=2, partitions=partitions, timeout=TIMEOUT_S) == {
        ORDERS_1: 2**40
    }


def test_groups_exclude_the_lock_and_connect_workers(
    cluster: FakeCluster, source: BrokerOffsets
) -> None:
    groups = {
        "billing": BILLING_GROUP,
        "flink": FakeConsumerGroup(coordinator=3, state="Empty", protocol_type=""),
        "workers": FakeConsumerGroup(coordinator=3, protocol_type="connect"),
        LOCK_GROUP: FakeConsumerGroup(coordinator=3),
    }
    cluster.set_state(consumer_groups=groups)
    # The values say whether a group is active. Before version 4, ListGroups reports no states, so
    # every group is treated as active.
    reports_states = cluster.state.versions.get("ListGroups", 4) >= 4

    assert source.groups(broker_id=3, timeout=TIMEOUT_S) == {
        "billing": True,
        "flink": not reports_states,
    }


def test_committed_offsets_are_read_for_all_or_selected_partitions(source: BrokerOffsets) -> None:
    """In the fixture, "billing" has committed 90 for orders-0, 0 for orders-1, and none
    for clicks."""
    assert source.committed(broker_id=3, group="billing", partitions=None, timeout=TIMEOUT_S) == {
        ORDERS_0: 90,
        ORDERS_1: 0,
    }
    assert source.committed(
        broker_id=3, group="billing", partitions=[ORDERS_0, CLICKS_0], timeout=TIMEOUT_S
    ) == {ORDERS_0: 90}


def test_group_without_the_describe_permission_is_denied(
    cluster: FakeCluster, source: BrokerOffsets
) -> None:
    cluster.set_state(consumer_groups={"payroll": DENIED_GROUP})
    with pytest.raises(RegistryDenied):
        source.committed(broker_id=3, group="payroll", partitions=None, timeout=TIMEOUT_S)


@pytest.mark.parametrize("broker_id", [1, 9], ids=["not the coordinator", "unknown broker"])
def test_wrong_coordinator_is_unavailable_but_not_denied(
    source: BrokerOffsets, broker_id: int
) -> None:
    """The cluster has brokers 1 to 3, and broker 3 coordinates "billing"."""
    with pytest.raises(RegistryUnavailable) as raised:
        source.committed(broker_id=broker_id, group="billing", partitions=None, timeout=TIMEOUT_S)
    assert not isinstance(raised.value, RegistryDenied)


def test_loading_coordinator_raises_instead_of_listing_no_groups(
    cluster: FakeCluster, source: BrokerOffsets
) -> None:
    cluster.set_state(errors={"ListGroups": "COORDINATOR_LOAD_IN_PROGRESS"})
    with pytest.raises(RegistryUnavailable):
        source.groups(broker_id=3, timeout=TIMEOUT_S)


def test_reader_follows_moved_leaders_and_drops_deleted_topics(
    cluster: FakeCluster, source: BrokerOffsets
) -> None:
    """In the fixture, orders-0 ends at offset 100 and orders-1 at 2**40."""
    cluster.set_state(consumer_groups={"billing": BILLING_GROUP, "payroll": DENIED_GROUP})
    reader = OffsetReader(source, Clock())
    assert reader.read(focus=[1]).ends.keys() == {ORDERS_0, ORDERS_1, CLICKS_0}
    assert reader.denied_groups == {"payroll"}

    cluster.set_state(
        # Broker 3 takes over orders-0, broker 2 takes over "billing", and "clicks" is deleted.
        topics={"orders": (led_by(3), led_by(2)), OFFSETS_TOPIC: (led_by(2),)},
        consumer_groups={
            "billing": FakeConsumerGroup(coordinator=2, offsets={ORDERS_0: 95, ORDERS_1: 7})
        },
    )
    offsets = reader.read(focus=[1])
    assert offsets.ends == {
        ORDERS_0: LogEnd(leader=3, offset=100),
        ORDERS_1: LogEnd(leader=2, offset=2**40),
    }
    assert offsets.committed == {"billing": {ORDERS_0: 95, ORDERS_1: 7}}
    assert reader.partitions == {ORDERS_0, ORDERS_1}


# Computed with Java: (hashCode == Integer.MIN_VALUE ? 0 : Math.abs(hashCode)) % partitions
@pytest.mark.parametrize(
    ("group", "expected_of_50", "expected_of_7"),
    [
        ("", 0, 0),
        ("billing", 9, 6),  # a negative hash code
        ("orders-consumer", 40, 4),
        ("kafka-rolling-restart", 4, 3),
        ("connect-s3-sink", 3, 1),
        ("polygenelubricants", 0, 0),  # Integer.MIN_VALUE
        ("grüße-注文", 49, 3),
        ("rocket-\N{ROCKET}", 0, 0),  # a surrogate pair
    ],
)
def test_coordinator_partition_matches_java(
    group: str, expected_of_50: int, expected_of_7: int
) -> None:
    """Kafka assigns a group to a partition of __consumer_offsets by the Java hash code of its name.
    The tool must compute the same partition, whether the topic has 50 partitions or 7."""
    assert coordinator_partition(group, partitions=50) == expected_of_50
    assert coordinator_partition(group, partitions=7) == expected_of_7
