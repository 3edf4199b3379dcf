"""What brokers tell late, or not of themselves: the end of a move, and who loads groups."""

from collections.abc import Iterator

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.registry.kafka.brokers import Brokers
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.support.fakes.kafka import FakeKafka, FakePartition

ALL = (1, 2, 3)


class Scene(Clock):
    """Three brokers, the last of which looks after all groups. No sleep takes time; the brokers
    hear news after 0.5 s of it."""

    def __init__(self, nodes: dict[int, FakeKafka]) -> None:
        super().__init__()
        self.nodes, self.news = nodes, {"clicks": (FakePartition((1, 2), (1, 2), 1),)}
        self.brokers = Brokers(KafkaClient(KafkaAccess(), self), self, 5.0)
        self.brokers.addresses = {one: node.address for one, node in nodes.items()}
        self.tell({"__consumer_offsets": (FakePartition(ALL, ALL, 3),)})

    def tell(self, topics: dict[str, tuple[FakePartition, ...]]) -> None:
        for node in self.nodes.values():
            node.state.topics = topics

    def sleep(self, seconds: float) -> None:
        if seconds > 0.5:
            self.tell(self.news)


@pytest.fixture
def scene() -> Iterator[Scene]:
    with FakeKafka() as one, FakeKafka() as two, FakeKafka() as three:
        yield Scene({1: one, 2: two, 3: three})


def test_just_finished_reassignment_is_not_under_replication(scene: Scene) -> None:
    """The controller of KRaft tells of no move any more, and the brokers still do."""
    moved = {"clicks": (FakePartition(ALL, (1, 2), 1),)}
    scene.tell(moved)
    for node in scene.nodes.values():
        node.state.reassignments = {"clicks": {7: ([3], [])}}  # others go on
    assert scene.brokers.state().under_replicated == ()
    scene.news = {**moved}
    scene.tell(moved)
    assert [*map(str, scene.brokers.state().under_replicated)] == ["clicks-0"]


def test_lagging_replica_without_a_reassignment_is_reported_at_once(scene: Scene) -> None:
    scene.tell({"clicks": (FakePartition((1, 2), (1,), 1),)})
    assert [*map(str, scene.brokers.state().under_replicated)] == ["clicks-0"]


def test_just_started_reassignment_removes_no_replica_yet(scene: Scene) -> None:
    scene.tell({"clicks": (FakePartition((1, 2), (1, 2), 1),)})
    for node in scene.nodes.values():
        node.state.reassignments = {"clicks": {0: ([3], [2])}}
    (topic,) = scene.brokers.placement([1]).topics
    assert topic.partitions[0].removing == ()
    scene.tell({"clicks": (FakePartition(ALL, (1, 2), 1),)})  # they know of it by now
    (topic,) = scene.brokers.placement([1]).topics
    assert (topic.partitions[0].removing, topic.partitions[0].adding) == ((2,), (3,))


def test_loading_coordinator_that_took_over_groups_is_reported(scene: Scene) -> None:
    scene.nodes[3].state.errors = {"ListGroups": "COORDINATOR_LOAD_IN_PROGRESS"}
    assert scene.brokers.state([1]).loading == (3,)
    assert scene.brokers.state().loading == ()  # before any restart, nobody took groups over
    scene.nodes[3].state.errors = {"ListGroups": "UNKNOWN_SERVER_ERROR"}
    assert scene.brokers.state([1]).loading == ()  # it was not restarted: others tell how it is
    scene.nodes[1].state.errors = {"ListGroups": "UNKNOWN_SERVER_ERROR"}
    assert scene.brokers.state([1]).loading == (1,)
