"""With ZooKeeper, the metadata of a broker that has just started is not taken for the cluster's.

Both states were recorded from Kafka 3.9.1.
"""

import pytest

from kafka_rolling_restart.errors import RegistryUnavailable
from tests.support.fakes.zookeeper import ZooKeeperHarness

BEFORE_FIRST_UPDATE = {"brokers": (), "topics": {}, "leader": -1}
AFTER_CONTROLLER_ELECTION = {"topics": {}}
NAMES = ["retention.ms"]
TIMEOUT_S = 5.0
READERS = {
    "topic settings": lambda registry: registry.topic_settings(NAMES),
    "placement": lambda registry: registry.placement(),
    "leadership": lambda registry: registry.leadership([1], TIMEOUT_S),
    "election": lambda registry: registry.elect_preferred([1], TIMEOUT_S),
    "leaders": lambda registry: registry.offset_source().leaders(None, TIMEOUT_S),
}


@pytest.fixture
def harness():
    harness = ZooKeeperHarness()
    with harness.kafka:
        yield harness


@pytest.mark.parametrize("reader", READERS)
def test_registry_rejects_metadata_without_brokers(harness, reader):
    harness.kafka.set_state(**BEFORE_FIRST_UPDATE)
    with pytest.raises(RegistryUnavailable, match="lists no brokers"):
        READERS[reader](harness.registry)


@pytest.mark.parametrize(
    ("method", "arguments"), [("cluster", ()), ("is_led_by_kraft", ()), ("replicas", (["orders"],))]
)
def test_client_rejects_metadata_without_brokers(harness, method, arguments):
    harness.kafka.set_state(**BEFORE_FIRST_UPDATE)
    request = getattr(harness.brokers.client, method)
    with pytest.raises(RegistryUnavailable, match="lists no brokers"):
        request(harness.brokers.addresses[1], *arguments, TIMEOUT_S)


def test_metadata_without_brokers_leaves_the_cluster_state_unknown(harness):
    harness.kafka.set_state(**BEFORE_FIRST_UPDATE)
    assert "lists no brokers" in harness.state().unknown


def test_another_broker_lists_the_topics(harness):
    harness.kafka.set_state(min_isr={"t": 2})  # the fake describes only the topics that have one
    harness.kafka.set_state(1, **BEFORE_FIRST_UPDATE)

    assert harness.registry.topic_settings(NAMES) == {"t": {}}


def test_empty_list_of_topics_is_believed_only_if_zookeeper_has_none(harness):
    harness.kafka.set_state(**AFTER_CONTROLLER_ELECTION)
    assert harness.registry.topic_settings(NAMES) == {}
    assert not harness.state().unknown

    harness.ensemble.nodes["/brokers/topics/orders"] = b"{}"
    with pytest.raises(RegistryUnavailable, match="no topics"):
        harness.registry.topic_settings(NAMES)
