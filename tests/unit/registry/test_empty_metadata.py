"""With ZooKeeper, the metadata of a broker that has just started is not taken for the cluster's.

Both states were recorded from Kafka 3.9.1.
"""

from types import SimpleNamespace

import pytest

from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.registry.kafka.client import Reassignment
from kafka_rolling_restart.rules.health import judge_cluster
from kafka_rolling_restart.rules.replication import describe_without_metadata
from tests.support.fakes.kafka import FakePartition
from tests.support.fakes.zookeeper import ZooKeeperHarness, register_brokers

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


def start_again(harness, *ids, **state):
    """Give these brokers a new registration, and let the registry see it."""
    register_brokers(harness, *ids)
    harness.kafka.set_state(*ids, **state)
    stat = SimpleNamespace(czxid=object())
    harness.ensemble.get_async = lambda path: (harness.ensemble.nodes[path], stat)
    harness.registry.observe(ids)


def reasons(harness, *restarted):
    return [reason.text for reason in judge_cluster({}, {}, harness.state(*restarted))]


@pytest.mark.parametrize("broker_id", [1, 3])  # the partitions are read from brokers 1 and 2
def test_broker_without_metadata_is_unhealthy_although_the_isrs_are_complete(harness, broker_id):
    start_again(harness, broker_id, **BEFORE_FIRST_UPDATE)

    assert harness.registry._try_kafka(3) == []
    assert reasons(harness) == [
        f"broker {broker_id} has no metadata: the controller (broker 2) has sent it nothing"
    ]
    assert broker_id not in harness.state().sources
    assert harness.registry.placement().topics

    harness.kafka.set_state(broker_id, brokers=harness.kafka.nodes[2].state.brokers)
    assert reasons(harness) == []


def test_broker_without_metadata_that_is_in_no_isr_is_only_out_of_sync(harness):
    partitions = (FakePartition((1, 2, 3), isr=(2, 3), leader=2), FakePartition((1,), (1,), 1))
    harness.kafka.set_state(topics={"t": partitions})
    start_again(harness, 1, **BEFORE_FIRST_UPDATE)

    assert harness.registry._try_kafka(3) == []
    assert reasons(harness) == ["1 under-replicated partition, waiting for broker 1 (t: 1)"]


def test_missing_metadata_stays_known_until_the_broker_responds_or_leaves(harness):
    start_again(harness, 3, **BEFORE_FIRST_UPDATE)
    assert harness.state().without_metadata == {3}

    harness.silence(3)
    assert harness.state().without_metadata == {3}

    harness.ensemble.get_async = lambda _path: None
    harness.registry.observe([3])
    assert harness.state().without_metadata == set()


def test_connection_is_kept_if_no_broker_has_metadata(harness):
    start_again(harness, 1, 2, 3, **BEFORE_FIRST_UPDATE)

    assert harness.registry._try_kafka(3) == []
    assert "lists no brokers" in harness.state().unknown


def test_each_process_is_queried_only_until_it_has_metadata(harness):
    def count_queries():
        harness.kafka.request_hosts.clear()
        harness.state()
        return harness.kafka.recipients_of("Metadata").count(3)

    assert count_queries() == 0
    start_again(harness, 3)
    assert [count_queries(), count_queries()] == [1, 0]


def test_restarted_broker_is_not_ready_until_it_has_shown_its_metadata(harness):
    start_again(harness, 3, versions={"Metadata": -1})

    assert harness.state(3).loading == (3,)
    assert harness.state(1).loading == ()


def test_only_a_restarted_broker_gets_the_whole_timeout_to_show_its_metadata(harness):
    timeouts = {}
    harness.brokers.client.has_metadata = timeouts.setdefault
    harness.brokers.client.round_trip_s = 0.0
    start_again(harness, 2, 3)

    harness.brokers.first_metadata.query(harness.brokers.addresses, restarted=[3], limit=10.0)

    addresses = harness.brokers.addresses
    assert timeouts == {addresses[2]: 2.0, addresses[3]: 10.0}


def test_kraft_controller_of_a_migration_is_not_to_be_deleted(harness):
    assert harness.state().new_controller_command == (
        "zookeeper-shell.sh 127.0.0.1:1 delete /controller"
    )
    harness.led_by_kraft()
    assert harness.state().new_controller_command == ""


@pytest.mark.parametrize(
    ("other_partition", "outside_isr"),
    [
        (FakePartition((2, 3), isr=(2, 3), leader=2), {1}),
        (FakePartition((1, 3), isr=(1, 3), leader=3), set()),
        (FakePartition((1,), isr=(1,), leader=1), {1}),
        (FakePartition((1, 3), isr=(1, 3), leader=1), {1}),  # a topic that was created later
        (FakePartition((1, 3), isr=(1,), leader=-1), {1}),
    ],
)
def test_only_an_in_sync_follower_is_in_an_isr(harness, other_partition, outside_isr):
    lagging = FakePartition((1, 2, 3), isr=(2, 3), leader=2)
    harness.kafka.set_state(topics={"t": (lagging,), "u": (other_partition,)})

    assert harness.state().outside_isr == outside_isr


@pytest.mark.parametrize(
    ("other_partition", "without_followers"),
    [
        (FakePartition((1, 2), isr=(1, 2), leader=1), set()),
        (FakePartition((1, 2, 3), isr=(1, 2), leader=1), set()),
        (FakePartition((1, 2), isr=(1, 2), leader=2), {1}),
        (FakePartition((1,), isr=(1,), leader=1), {1}),
    ],
)
def test_leader_has_followers_if_any_of_its_partitions_has_one_in_sync(
    harness, other_partition, without_followers
):
    alone = FakePartition((1, 2, 3), isr=(1,), leader=1)
    harness.kafka.set_state(topics={"t": (alone,), "u": (other_partition,)})

    assert harness.state().without_followers == without_followers


def test_broker_is_blamed_only_if_all_sources_agree(harness):
    alone = FakePartition((1, 2, 3), isr=(1,), leader=1)
    harness.kafka.set_state(topics={"t": (alone,)})
    assert (harness.state().outside_isr, harness.state().without_followers) == ({2, 3}, {1})

    harness.kafka.set_state(2, topics={"t": (FakePartition((1, 2, 3), isr=(1, 2), leader=1),)})
    assert (harness.state().outside_isr, harness.state().without_followers) == ({3}, set())


@pytest.mark.parametrize(("isr", "outside_isr"), [((1,), {2}), ((1, 2), set())])
def test_broker_that_only_receives_a_new_replica_is_not_outside_the_isrs(harness, isr, outside_isr):
    harness.kafka.set_state(topics={"t": (FakePartition((1, 2, 3), isr=isr, leader=1),)})
    harness.brokers.client.reassignments = lambda *_: {("t", 0): Reassignment((3,), ())}

    assert harness.state().outside_isr == outside_isr


@pytest.mark.parametrize(("replicas", "do_writes_fail"), [((1, 2), False), ((1, 3), True)])
def test_writes_are_said_to_fail_only_on_a_broker_with_partitions(
    harness, replicas, do_writes_fail
):
    harness.kafka.set_state(topics={"t": (FakePartition(replicas, isr=replicas, leader=1),)})
    start_again(harness, 3, **BEFORE_FIRST_UPDATE)

    advice = str(describe_without_metadata(harness.state()))

    assert "delete /controller" in advice
    assert ("WRITES FAIL" in advice) is do_writes_fail


def test_command_for_a_secured_zookeeper_says_what_it_needs(harness):
    start_again(harness, 3, **BEFORE_FIRST_UPDATE)
    assert "JAAS" not in str(describe_without_metadata(harness.state()))

    harness.ensemble.access = SimpleNamespace(tls=True, login=True)
    advice = str(describe_without_metadata(harness.state()))

    assert "zookeeper-shell.sh 127.0.0.1:1 -zk-tls-config-file FILE delete /controller" in advice
    assert "JAAS" in advice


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
