"""Checks that allow for stale metadata after a reassignment, and for coordinators that moved."""

from collections.abc import Iterator

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.registry.kafka.brokers import Brokers
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.support.fakes.kafka import FakeKafka, FakePartition

ALL_BROKERS = (1, 2, 3)


class StaleMetadataHarness(Clock):
    """Three brokers and their clock. Broker 3 coordinates all groups. Sleeps return at once, and a
    sleep of more than 0.5 s updates the brokers' metadata to ``topics_after_wait``."""

    def __init__(self, nodes: dict[int, FakeKafka]) -> None:
        super().__init__()
        self.nodes = nodes
        self.topics_after_wait = {"clicks": (FakePartition(replicas=(1, 2), isr=(1, 2), leader=1),)}
        self.brokers = Brokers(KafkaClient(KafkaAccess(), self), self, timeout=5.0)
        self.brokers.addresses = {broker_id: node.address for broker_id, node in nodes.items()}
        self.set_topics(
            {
                "__consumer_offsets": (
                    FakePartition(replicas=ALL_BROKERS, isr=ALL_BROKERS, leader=3),
                )
            }
        )

    def set_topics(self, topics: dict[str, tuple[FakePartition, ...]]) -> None:
        for node in self.nodes.values():
            node.state.topics = topics

    def under_replicated_names(self) -> list[str]:
        return [str(partition) for partition in self.brokers.state().under_replicated]

    def sleep(self, seconds: float) -> None:
        if seconds > 0.5:
            self.set_topics(self.topics_after_wait)


@pytest.fixture
def harness() -> Iterator[StaleMetadataHarness]:
    with FakeKafka() as node_1, FakeKafka() as node_2, FakeKafka() as node_3:
        yield StaleMetadataHarness({1: node_1, 2: node_2, 3: node_3})


def test_just_finished_reassignment_is_not_under_replication(harness: StaleMetadataHarness) -> None:
    """A reassignment has just removed broker 3 from clicks-0. The brokers' stale metadata still
    lists that replica, so the partition looks under-replicated. The check must read the metadata
    again before it reports the partition."""
    stale_topics = {"clicks": (FakePartition(replicas=ALL_BROKERS, isr=(1, 2), leader=1),)}
    harness.set_topics(stale_topics)
    for node in harness.nodes.values():
        # Another partition is still being reassigned.
        node.state.reassignments = {"clicks": {7: ([3], [])}}
    # The check waits briefly. During that wait, the harness removes broker 3 from the replicas.
    assert harness.brokers.state().under_replicated == ()

    # The partition is reported if it is still under-replicated after a short wait.
    harness.topics_after_wait = {**stale_topics}
    harness.set_topics(stale_topics)
    assert harness.under_replicated_names() == ["clicks-0"]


def test_lagging_replica_without_a_reassignment_is_reported_at_once(
    harness: StaleMetadataHarness,
) -> None:
    """A health check may wait for newer metadata during a reassignment. There is no reassignment
    here, so it must not wait. The harness would put broker 2 back in sync during a wait, and the
    partition would then not be reported."""
    harness.set_topics({"clicks": (FakePartition(replicas=(1, 2), isr=(1,), leader=1),)})
    assert harness.under_replicated_names() == ["clicks-0"]


def test_just_started_reassignment_removes_no_replica_yet(harness: StaleMetadataHarness) -> None:
    """A reassignment has begun, but the brokers' metadata does not list its new replica yet. The
    placement ignores the reassignment until that replica appears."""
    harness.set_topics({"clicks": (FakePartition(replicas=(1, 2), isr=(1, 2), leader=1),)})
    for node in harness.nodes.values():
        # The reassignment adds broker 3 and removes broker 2.
        node.state.reassignments = {"clicks": {0: ([3], [2])}}
    (topic,) = harness.brokers.placement(stopping=[1]).topics
    assert topic.partitions[0].removing == ()

    # The brokers' metadata now includes the new replica.
    harness.set_topics({"clicks": (FakePartition(replicas=ALL_BROKERS, isr=(1, 2), leader=1),)})
    (topic,) = harness.brokers.placement(stopping=[1]).topics
    assert topic.partitions[0].removing == (2,)
    assert topic.partitions[0].adding == (3,)


def test_loading_coordinator_that_took_over_groups_is_reported(
    harness: StaleMetadataHarness,
) -> None:
    """Broker 3 coordinates all groups, so it may have taken them over from the
    restarted broker 1."""
    harness.nodes[3].state.errors = {"ListGroups": "COORDINATOR_LOAD_IN_PROGRESS"}
    assert harness.brokers.state(restarted=[1]).loading == (3,)
    # Before the first restart, no broker has taken over any groups.
    assert harness.brokers.state().loading == ()

    harness.nodes[3].state.errors = {"ListGroups": "UNKNOWN_SERVER_ERROR"}
    # An error is treated as loading only if it comes from a restarted broker.
    assert harness.brokers.state(restarted=[1]).loading == ()

    harness.nodes[1].state.errors = {"ListGroups": "UNKNOWN_SERVER_ERROR"}
    assert harness.brokers.state(restarted=[1]).loading == (1,)
