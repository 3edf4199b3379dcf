"""Reading the partition placement: which brokers are queried, and how responses are merged."""

from collections.abc import Collection, Iterator
from typing import Any

import pytest

from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.cluster_state import Placement, Replicas, Topic
from kafka_rolling_restart.registry.kafka.brokers import Brokers
from tests.simulation.clock import WorldClock
from tests.support.fakes.kafka import FakeCluster, FakePartition

HEALTHY_PARTITION = FakePartition(replicas=(1, 2, 3), isr=(1, 2, 3), leader=1)
LAGGING_PARTITION = FakePartition(replicas=(1, 2, 3), isr=(1, 2), leader=1)
FULL_ISR = Replicas(assigned=(1, 2, 3), in_sync=(1, 2, 3))
SHRUNK_ISR = Replicas(assigned=(1, 2, 3), in_sync=(1, 2))


class BrokersWithFixedSources(Brokers):
    """A `Brokers` client that always reads the metadata from the first ``count`` brokers."""

    def __init__(self, kafka: FakeCluster, count: int = 1) -> None:
        clock: Any = WorldClock()
        super().__init__(kafka.client(clock), clock, timeout=5.0, has_zookeeper=True)
        self.addresses = {broker.id: (broker.host, broker.port) for broker in kafka.state.brokers}
        self._count = count

    def sources(self, without: Collection[int], until: float) -> list[int]:
        return list(self.addresses)[: self._count]


def read_placement(kafka: FakeCluster, sources: int = 1, stopping: Any = None) -> Placement:
    return BrokersWithFixedSources(kafka, sources).placement(stopping)


@pytest.fixture
def kafka() -> Iterator[FakeCluster]:
    with FakeCluster() as cluster:
        cluster.set_state(
            topics={"clicks": (HEALTHY_PARTITION, HEALTHY_PARTITION), "views": (HEALTHY_PARTITION,)}
        )
        yield cluster


def test_replica_is_in_sync_only_if_all_sources_agree(kafka: FakeCluster) -> None:
    """Broker 1 reports full ISRs for two partitions of "clicks" and one of "views". Broker 2
    reports one partition as lagging. The merged result has the smaller ISR for that partition."""
    kafka.set_state(2, topics={"clicks": (HEALTHY_PARTITION, LAGGING_PARTITION, HEALTHY_PARTITION)})
    clicks, views = read_placement(kafka, sources=2).topics
    assert clicks.partitions == (FULL_ISR, SHRUNK_ISR, FULL_ISR)
    assert views.partitions == (FULL_ISR,)

    # Broker 2 does not know the second partition yet.
    kafka.set_state(2, topics={"clicks": (LAGGING_PARTITION,)})
    assert read_placement(kafka, sources=2).topics[0].partitions == (SHRUNK_ISR, FULL_ISR)


def test_placement_lists_the_replicas_that_a_reassignment_removes(kafka: FakeCluster) -> None:
    """Every partition is on brokers 1 to 3. Only the controller, broker 3, lists reassignments."""
    kafka.set_state(leader=3, errors={"ListPartitionReassignments": "NOT_CONTROLLER"})
    # Each reassignment is (adding, removing). This one began after the replicas were read:
    # broker 9 is not a replica yet, so partition 0 is left unchanged.
    just_started = ([9], [1])
    in_progress = ([3], [1, 9])  # broker 9 has no replica to remove, so it is ignored
    reassignments = {"clicks": {0: just_started, 1: in_progress}, "gone": {0: ([], [])}}
    kafka.set_state(3, errors={}, reassignments=reassignments)
    placement = read_placement(kafka)

    assert placement.topics[0].partitions == (
        FULL_ISR,
        Replicas(assigned=(1, 2, 3), in_sync=(1, 2, 3), removing=(1,), adding=(3,)),
    )
    # The count includes all reassignments, even that of the deleted topic "gone".
    assert placement.reassigned == 3


def test_failed_reassignment_request_is_an_error_only_with_kraft(kafka: FakeCluster) -> None:
    """The request that lists reassignments times out. With KRaft, the tool requires a response from
    the active controller, so the cluster state becomes unknown. With ZooKeeper, the request is
    optional, so the health check ignores the failure."""
    kafka.set_state(errors={"ListPartitionReassignments": "REQUEST_TIMED_OUT"})
    zookeeper_brokers = BrokersWithFixedSources(kafka)
    kraft_brokers = Brokers(
        zookeeper_brokers.client, zookeeper_brokers.clock, timeout=5.0, has_zookeeper=False
    )
    kraft_brokers.addresses = zookeeper_brokers.addresses

    assert zookeeper_brokers.state().unknown == ""
    assert "returned error REQUEST_TIMED_OUT" in kraft_brokers.state().unknown


def test_placement_lists_the_topics_that_inherit_min_isr(kafka: FakeCluster) -> None:
    kafka.set_state(min_isr={"clicks": 1, "views": 1}, inherits_min_isr={"views"})
    assert read_placement(kafka).inheriting_min_isr == {"views"}


def test_min_isr_is_read_only_for_topics_where_it_matters(kafka: FakeCluster) -> None:
    """Topic "whole" is in sync, "behind" has a lagging replica, and "moves" is being reassigned.
    The expected min ISRs are in that order, with None for one that was not read."""
    kafka.set_state(
        topics={
            "whole": (HEALTHY_PARTITION,),
            "behind": (HEALTHY_PARTITION, LAGGING_PARTITION),
            "moves": (HEALTHY_PARTITION,),
        }
    )
    kafka.set_state(
        min_isr={"whole": 2, "behind": 2, "moves": 2}, reassignments={"moves": {0: ([], [1])}}
    )
    # The min ISR of the healthy topic is not needed if only one broker is stopped.
    for stopping, expected_min_isrs in (
        (None, [2, 2, 2]),  # no particular stop is planned
        ((1,), [None, 2, 2]),
        ((1, 2), [2, 2, 2]),
    ):
        assert [
            topic.min_in_sync for topic in read_placement(kafka, stopping=stopping).topics
        ] == expected_min_isrs

    kafka.set_state(topics={"whole": (HEALTHY_PARTITION,)}, reassignments={})
    read_placement(kafka, stopping=[1])
    # The last read sent no request, so only the three from the loop were received.
    assert len(kafka.recipients_of("DescribeConfigs")) == 3


def test_loading_coordinator_that_took_over_groups_is_reported(kafka: FakeCluster) -> None:
    """Broker 2 was restarted, so its consumer groups may have moved. The tool therefore queries the
    leaders of __consumer_offsets, which are brokers 1 and 3. Only broker 3 says that it is still
    loading groups."""
    partitions = [
        FakePartition(replicas=(1, 2, 3), isr=(1, 2, 3), leader=leader) for leader in (1, 3)
    ]
    kafka.set_state(topics={"__consumer_offsets": tuple(partitions)})
    # A timeout does not show that a coordinator is loading.
    kafka.set_state(1, errors={"ListGroups": "REQUEST_TIMED_OUT"})
    kafka.set_state(3, errors={"ListGroups": "COORDINATOR_LOAD_IN_PROGRESS"})

    assert BrokersWithFixedSources(kafka).state(restarted=[2]).loading == (3,)


def test_broker_level_min_isr_is_the_highest_of_all_brokers(kafka: FakeCluster) -> None:
    """Brokers have different values while a roll changes min.insync.replicas. Any replica may
    become the leader after a stop, so the tool uses the highest value. Broker 2 is unreachable."""
    kafka.set_state(inherits_min_isr={"clicks"}, min_isr={"views": 1, "clicks": 1})
    kafka.set_state(3, min_isr={"views": 1, "clicks": 2})
    kafka.cut_off = {2}
    brokers = BrokersWithFixedSources(kafka)
    started_at = brokers.clock.now()

    # "clicks" inherits its value, so broker 3's higher one applies. "views" sets its own.
    assert [topic.min_in_sync for topic in brokers.placement().topics] == [2, 1]
    # A stop waits for this read, so the unreachable broker must not use up the 5 s timeout.
    assert brokers.clock.now() - started_at <= 2


def test_min_isr_is_sampled_in_a_large_cluster_restarted_brokers_first() -> None:
    """The topic inherits its min ISR from the brokers, whose values may differ. The tool queries a
    sample of the 90 brokers and uses the highest value. The sample must include broker 70, because
    its restart may have changed its value."""
    with FakeCluster(count=90) as kafka:
        kafka.set_state(
            topics={"clicks": (LAGGING_PARTITION,)},
            inherits_min_isr={"clicks"},
            min_isr={"clicks": 1},
        )
        kafka.set_state(70, min_isr={"clicks": 2})
        brokers = BrokersWithFixedSources(kafka)
        brokers.state(restarted=[70])
        # Broker 70 must be remembered after a later check that lists no restarted brokers.
        brokers.state()
        placement = brokers.placement(stopping=[2])
        queried_ids = kafka.recipients_of("DescribeConfigs")
        # Only broker 70 has the value 2, so the sample must have included it.
        assert placement.topics[0].min_in_sync == 2
        # The sample is small, skips the stopping broker, and is spread over the whole cluster.
        assert len(queried_ids) < 20
        assert 2 not in queried_ids
        assert max(queried_ids) > 80


def test_requests_use_the_callers_timeout(kafka: FakeCluster) -> None:
    """Each response takes 0.1 s, and a read needs at least two: ApiVersions and the request itself.
    Both reads therefore time out, and their errors show which timeout applied."""
    kafka.set_state(delay_s=0.1)
    # Each request for the placement gets at least 0.2 s, however little time remains.
    with pytest.raises(RegistryUnavailable, match="within 0.2 s"):
        BrokersWithFixedSources(kafka).placement(timeout=0.1)

    brokers = BrokersWithFixedSources(kafka)
    assert "within 0.1 s" in brokers.state(timeout=0.1).unknown
    assert brokers.remaining(brokers.clock.now() + 5) == 5


@pytest.mark.parametrize(
    ("fenced_ids", "stopping_ids", "expected_ids"),
    [
        pytest.param({2}, (), [1, 3], id="fenced broker is skipped"),
        pytest.param({2}, (1,), [3], id="stopping broker is skipped"),
        pytest.param((), (1, 2), [3, 1, 2], id="stopping brokers back up one that may be new"),
        pytest.param({1, 2, 3}, (1,), [1, 2, 3], id="all brokers are fenced"),
    ],
)
def test_down_or_stopping_brokers_are_queried_only_as_a_last_resort(
    kafka, fenced_ids, stopping_ids, expected_ids
):
    """`others` chooses which of brokers 1 to 3 to query. It normally skips fenced brokers and
    brokers that are about to stop.

    If fewer than half of the unfenced brokers remain, those few may be new to the cluster. The
    stopping brokers are then added at the end. If all brokers are fenced, all are queried."""
    brokers = BrokersWithFixedSources(kafka)
    brokers.fenced = frozenset(fenced_ids)
    assert brokers.others(stopping_ids) == expected_ids


def test_request_to_all_brokers_fails_if_one_times_out(kafka: FakeCluster) -> None:
    brokers = BrokersWithFixedSources(kafka)

    def hang_on_broker_2(address: tuple[str, int], limit: float) -> None:
        brokers.clock.sleep(2 * limit if address == brokers.addresses[2] else 0)

    with pytest.raises(RegistryUnavailable, match="no response within 5 s: broker 2$"):
        brokers.ask_all([1, 2, 3], hang_on_broker_2, limit=5)


def test_placement_without_acls_is_read_and_lists_what_is_unknown(
    kafka: FakeCluster,
) -> None:
    """The fixture has two healthy partitions of "clicks" and one of "views"."""
    error = "CLUSTER_AUTHORIZATION_FAILED"
    kafka.set_state(errors={"ListPartitionReassignments": error})
    kafka.set_state(min_isr=dict.fromkeys(("clicks", "views"), "TOPIC_AUTHORIZATION_FAILED"))
    placement = read_placement(kafka)
    assert placement.topics == (Topic("clicks", (FULL_ISR, FULL_ISR)), Topic("views", (FULL_ISR,)))
    assert placement.reassigned == 0

    min_isr_reason, reassignment_reason = placement.unknown.split("; reassignments: ")
    assert "DescribeConfigs" in min_isr_reason
    assert "--operation Describe --cluster" in reassignment_reason

    # An error in the metadata itself (here, error code 9) does make the read fail.
    kafka.set_state(topic_errors={"t": "9"})
    with pytest.raises(RegistryUnavailable, match="placement is unknown: topic t: Kafka"):
        read_placement(kafka)


def test_topic_min_isr_is_also_read_before_kafka_1_1(kafka: FakeCluster) -> None:
    """Before Kafka 1.1, brokers support only version 0 of DescribeConfigs."""
    kafka.set_state(min_isr={"clicks": 2, "views": 3}, versions={"DescribeConfigs": 0})
    assert [topic.min_in_sync for topic in read_placement(kafka).topics] == [2, 3]


FOLLOWER_THROTTLE = "follower.replication.throttled.replicas"
LEADER_THROTTLE = "leader.replication.throttled.replicas"


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, {"clicks": (FOLLOWER_THROTTLE, LEADER_THROTTLE), "views": (LEADER_THROTTLE,)}),
        ({"reassignments": {"clicks": {1: ([3], [1])}}}, {"views": (LEADER_THROTTLE,)}),
        (
            {"min_isr": {"clicks": "TOPIC_AUTHORIZATION_FAILED", "views": 1}},
            {"views": (LEADER_THROTTLE,)},
        ),
        ({"errors": {"ListPartitionReassignments": "CLUSTER_AUTHORIZATION_FAILED"}}, {}),
        ({"configs": {"clicks": {FOLLOWER_THROTTLE: "", LEADER_THROTTLE: ""}}}, {}),
    ],
    ids=["left over", "being reassigned", "no ACL", "reassignments unknown", "not throttled"],
)
def test_a_throttle_is_left_over_if_its_topic_is_not_being_reassigned(
    kafka: FakeCluster, changes: dict[str, Any], expected: dict[str, tuple[str, ...]]
) -> None:
    """Both topics have a replication throttle before `changes` is applied. A reassignment needs its
    throttle, so it is left over only on a topic that is known to have no reassignment. In the "no
    ACL" case, the tool cannot read any setting of "clicks"."""
    configs = {
        "clicks": {FOLLOWER_THROTTLE: "0:3", LEADER_THROTTLE: "*"},
        "views": {FOLLOWER_THROTTLE: "", LEADER_THROTTLE: "0:1"},
    }
    kafka.set_state(min_isr={"clicks": 2, "views": 2}, configs=configs)
    kafka.set_state(**changes)
    brokers = BrokersWithFixedSources(kafka)
    assert brokers.state().unknown == ""

    throttles = brokers.throttles(["clicks", "views", "deleted"])
    left_over = {topic: item.settings for topic, item in throttles.items() if item.is_left_over}
    assert left_over == expected
    assert throttles.keys() - left_over.keys() == changes.get("reassignments", {}).keys()


def test_placement_lists_the_topics_with_the_cluster_wide_min_isr(kafka: FakeCluster) -> None:
    kafka.set_state(min_isr={"clicks": 1, "views": 1}, has_cluster_min_isr={"views"})
    assert read_placement(kafka).inheriting_cluster_min_isr == {"views"}
