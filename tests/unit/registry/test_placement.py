"""Where all partitions are: what is asked of whom, and what counts where answers differ."""

from collections.abc import Collection, Iterator
from typing import Any

import pytest

from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.cluster_state import Placement, Replicas, Topic
from kafka_rolling_restart.registry.kafka.brokers import Brokers
from tests.simulation.clock import WorldClock
from tests.support.fakes.kafka import FakeCluster, FakePartition

WHOLE, BEHIND = FakePartition((1, 2, 3), (1, 2, 3), 1), FakePartition((1, 2, 3), (1, 2), 1)
IN_SYNC, LATE = Replicas((1, 2, 3), (1, 2, 3)), Replicas((1, 2, 3), (1, 2))


class Sources(Brokers):
    """Brokers of whom the first ``count`` are believed."""

    def __init__(self, kafka: FakeCluster, count: int = 1) -> None:
        clock: Any = WorldClock()
        super().__init__(kafka.client(clock), clock, 5.0, has_zookeeper=True)
        self.addresses = {one.id: (one.host, one.port) for one in kafka.state.brokers}
        self._count = count

    def sources(self, without: Collection[int], until: float) -> list[int]:
        return list(self.addresses)[: self._count]


def read(kafka: FakeCluster, sources: int = 1, stopping: Any = None) -> Placement:
    return Sources(kafka, sources).placement(stopping)


@pytest.fixture
def kafka() -> Iterator[FakeCluster]:
    with FakeCluster() as made:
        made.set_state(topics={"clicks": (WHOLE, WHOLE), "views": (WHOLE,)})
        yield made


def test_replica_is_in_sync_only_if_all_sources_agree(kafka: FakeCluster) -> None:
    kafka.set_state(2, topics={"clicks": (WHOLE, BEHIND, WHOLE)})
    clicks, views = read(kafka, sources=2).topics
    assert clicks.partitions == (IN_SYNC, LATE, IN_SYNC)
    assert views.partitions == (IN_SYNC,)
    kafka.set_state(2, topics={"clicks": (BEHIND,)})  # it does not know the second partition yet
    assert read(kafka, sources=2).topics[0].partitions == (LATE, IN_SYNC)


def test_placement_lists_the_replicas_that_a_reassignment_removes(kafka: FakeCluster) -> None:
    kafka.set_state(leader=3, errors={"ListPartitionReassignments": "NOT_CONTROLLER"})
    later = ([9], [1])  # it began when the replicas had been read
    moving = {"clicks": {0: later, 1: ([3], [1, 9])}, "gone": {0: ([], [])}}
    kafka.set_state(3, errors={}, reassignments=moving)
    seen = read(kafka)
    assert seen.topics[0].partitions == (IN_SYNC, Replicas((1, 2, 3), (1, 2, 3), (1,), (3,)))
    assert seen.reassigned == 3


def test_failed_reassignment_request_is_an_error_only_with_kraft(kafka: FakeCluster) -> None:
    """It may hang while the quorum answers."""
    kafka.set_state(errors={"ListPartitionReassignments": "REQUEST_TIMED_OUT"})
    of_zookeeper = Sources(kafka)
    of_kraft = Brokers(of_zookeeper.client, of_zookeeper.clock, 5.0)
    of_kraft.addresses = of_zookeeper.addresses
    assert of_zookeeper.state().unknown == ""
    assert "returned error REQUEST_TIMED_OUT" in of_kraft.state().unknown


def test_min_isr_is_read_only_for_topics_where_it_matters(kafka: FakeCluster) -> None:
    kafka.set_state(topics={"whole": (WHOLE,), "behind": (WHOLE, BEHIND), "moves": (WHOLE,)})
    kafka.set_state(
        min_isr={"whole": 2, "behind": 2, "moves": 2}, reassignments={"moves": {0: ([], [1])}}
    )
    for stopping, wanted in ((None, [2, 2, 2]), ((1,), [None, 2, 2]), ((1, 2), [2, 2, 2])):
        assert [one.min_in_sync for one in read(kafka, stopping=stopping).topics] == wanted
    kafka.set_state(topics={"whole": (WHOLE,)}, reassignments={})
    read(kafka, stopping=[1])
    assert len(kafka.recipients_of("DescribeConfigs")) == 3  # not once more


def test_loading_coordinator_that_took_over_groups_is_reported(kafka: FakeCluster) -> None:
    led = [FakePartition((1, 2, 3), (1, 2, 3), leader) for leader in (1, 3)]
    kafka.set_state(topics={"__consumer_offsets": tuple(led)})
    kafka.set_state(1, errors={"ListGroups": "REQUEST_TIMED_OUT"})  # which says nothing
    kafka.set_state(3, errors={"ListGroups": "COORDINATOR_LOAD_IN_PROGRESS"})
    assert Sources(kafka).state([2]).loading == (3,)


def test_broker_level_min_isr_is_the_highest_of_all_brokers(kafka: FakeCluster) -> None:
    """A roll that changes it in the properties files has brokers that differ."""
    kafka.set_state(inherits_min_isr={"clicks"}, min_isr={"views": 1, "clicks": 1})
    kafka.set_state(3, min_isr={"views": 1, "clicks": 2})
    kafka.cut_off = {2}
    brokers = Sources(kafka)
    began = brokers.clock.now()
    assert [one.min_in_sync for one in brokers.placement().topics] == [2, 1]
    assert brokers.clock.now() - began <= 2  # of 5 s: a stop waits for it


def test_min_isr_is_sampled_in_a_large_cluster_restarted_brokers_first() -> None:
    with FakeCluster(count=90) as kafka:
        kafka.set_state(
            topics={"clicks": (BEHIND,)}, inherits_min_isr={"clicks"}, min_isr={"clicks": 1}
        )
        kafka.set_state(70, min_isr={"clicks": 2})
        many = Sources(kafka)
        many.state([70])
        many.state()  # nobody restarts any more
        seen = many.placement([2])
        asked = kafka.recipients_of("DescribeConfigs")
        assert seen.topics[0].min_in_sync == 2
        assert len(asked) < 20 and 2 not in asked and max(asked) > 80


def test_requests_use_the_callers_timeout(kafka: FakeCluster) -> None:
    kafka.set_state(delay_s=0.1)
    with pytest.raises(RegistryUnavailable, match="within 0.2 s"):
        Sources(kafka).placement(timeout=0.1)
    brokers = Sources(kafka)
    assert "within 0.1 s" in brokers.state(timeout=0.1).unknown
    assert brokers.remaining(brokers.clock.now() + 5) == 5


def test_down_or_stopping_brokers_are_queried_only_as_a_last_resort(
    kafka: FakeCluster,
) -> None:
    brokers = Sources(kafka)
    for fenced, without, asked in (
        ({2}, (), [1, 3]),
        ({2}, (1,), [3]),
        ((), (1, 2), [3, 1, 2]),  # perhaps 3 is new
        ({1, 2, 3}, (1,), [1, 2, 3]),
    ):
        brokers.fenced = frozenset(fenced)
        assert brokers.others(without) == asked


def test_request_to_all_brokers_fails_if_one_times_out(kafka: FakeCluster) -> None:
    brokers = Sources(kafka)

    def ask(address: tuple[str, int], limit: float) -> None:
        brokers.clock.sleep(2 * limit if address == brokers.addresses[2] else 0)

    with pytest.raises(RegistryUnavailable, match="no response within 5 s: broker 2$"):
        brokers.ask_all([1, 2, 3], ask, 5)


def test_placement_without_acls_is_read_and_lists_what_is_unknown(
    kafka: FakeCluster,
) -> None:
    denied = "CLUSTER_AUTHORIZATION_FAILED"
    kafka.set_state(errors={"ListPartitionReassignments": denied})
    kafka.set_state(min_isr=dict.fromkeys(("clicks", "views"), "TOPIC_AUTHORIZATION_FAILED"))
    seen = read(kafka)
    assert seen.topics == (Topic("clicks", (IN_SYNC, IN_SYNC)), Topic("views", (IN_SYNC,)))
    assert seen.reassigned == 0
    minimums, reassignments = seen.unknown.split("; reassignments: ")
    assert "DescribeConfigs" in minimums and "--operation Describe --cluster" in reassignments
    kafka.set_state(topic_errors={"t": "9"})
    with pytest.raises(RegistryUnavailable, match="placement is unknown: topic t: Kafka"):
        read(kafka)


def test_topic_min_isr_is_also_read_before_kafka_1_1(kafka: FakeCluster) -> None:
    kafka.set_state(min_isr={"clicks": 2, "views": 3}, versions={"DescribeConfigs": 0})
    assert [topic.min_in_sync for topic in read(kafka).topics] == [2, 3]


FOLLOWERS = "follower.replication.throttled.replicas"
LEADERS = "leader.replication.throttled.replicas"


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, {"clicks": (FOLLOWERS, LEADERS), "views": (LEADERS,)}),
        ({"reassignments": {"clicks": {1: ([3], [1])}}}, {"views": (LEADERS,)}),
        ({"min_isr": {"clicks": "TOPIC_AUTHORIZATION_FAILED", "views": 1}}, {"views": (LEADERS,)}),
        ({"errors": {"ListPartitionReassignments": "CLUSTER_AUTHORIZATION_FAILED"}}, {}),
        ({"configs": {"clicks": {FOLLOWERS: "", LEADERS: ""}}}, {}),
    ],
    ids=["left over", "being reassigned", "no ACL", "reassignments unknown", "not throttled"],
)
def test_a_throttle_is_left_over_if_its_topic_is_not_being_reassigned(
    kafka: FakeCluster, changes: dict[str, Any], expected: dict[str, tuple[str, ...]]
) -> None:
    configs = {"clicks": {FOLLOWERS: "0:3", LEADERS: "*"}, "views": {FOLLOWERS: "", LEADERS: "0:1"}}
    kafka.set_state(min_isr={"clicks": 2, "views": 2}, configs=configs)
    kafka.set_state(**changes)
    brokers = Sources(kafka)
    assert brokers.state().unknown == ""
    throttles = brokers.leftover_throttles(["clicks", "views", "deleted"])
    assert {topic: throttle.settings for topic, throttle in throttles.items()} == expected
