"""Detecting topics that ACLs hide from the tool, and suggesting the ACL to add."""

from collections.abc import Iterator

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.support.fakes.kafka import FakeKafka, FakePartition, Session
from tests.support.fakes.zookeeper import ZooKeeperHarness
from tests.support.worlds.single_restart import raising

# Kafka's codes for the pattern type of an ACL.
LITERAL = 3
PREFIXED = 4
DENIED = "TOPIC_AUTHORIZATION_FAILED"
TIMEOUT_S = 10.0
UNSUPPORTED = -1  # the fake node does not offer an API whose version is set to this


class AllowEveryoneSession(Session):
    """A broker with ``allow.everyone.if.no.acl.found``, as seen by a user who has no ACLs."""

    def _missing_topic_error(self, name: str) -> str:
        has_acl = any(
            name.startswith(pattern) if pattern_type == PREFIXED else name == pattern
            for pattern, pattern_type in self._state.acls.items()
        )
        return DENIED if has_acl else super()._missing_topic_error(name)


@pytest.fixture
def node() -> Iterator[FakeKafka]:
    with FakeKafka() as node:
        yield node


def suggested_acl_options(node: FakeKafka) -> str:
    """Expect a metadata request to be denied, and return the suggested kafka-acls.sh options."""
    with pytest.raises(RegistryDenied) as raised:
        KafkaClient(KafkaAccess(), Clock()).metadata(node.address, TIMEOUT_S)
    return str(raised.value).partition("User:NAME ")[2].rstrip("`")


def test_topics_hidden_by_acls_for_other_users_are_reported(node: FakeKafka) -> None:
    """The cluster allows access to topics without ACLs, but other users' ACLs hide some topics from
    the tool. The advice lists those topics, because an ACL on '*' would lock out other clients."""
    node.session = AllowEveryoneSession
    node.state.acls = {"pay-": PREFIXED}
    operation = "--operation Describe"
    assert (
        suggested_acl_options(node) == f"{operation} --resource-pattern-type prefixed --topic pay-"
    )

    # One command takes only one pattern type, so the literal names are suggested first.
    node.state.acls |= {"__consumer_offsets": LITERAL, "a b": LITERAL}
    assert suggested_acl_options(node) == f"{operation} --topic __consumer_offsets --topic 'a b'"


def test_before_kafka_2_0_the_acls_are_also_read(node: FakeKafka) -> None:
    """Another user's ACL hides "clicks" from the tool. That is also detected with version 0 of
    DescribeAcls, the only version before Kafka 2.0."""
    node.session = AllowEveryoneSession
    node.state.versions = {"DescribeAcls": 0}
    node.state.acls = {"clicks": LITERAL}

    assert suggested_acl_options(node) == "--operation Describe --topic clicks"


def test_unreadable_acls_are_an_error_only_if_access_is_open_by_default(
    node: FakeKafka,
) -> None:
    """The tool is not allowed to list the ACLs. If the cluster allows access by default, only that
    list shows which topics are hidden, so the tool asks for the permission. If the cluster denies
    access by default, the tool can test its access with a made-up topic instead."""
    node.state.errors = {"DescribeAcls": "CLUSTER_AUTHORIZATION_FAILED"}
    assert suggested_acl_options(node) == "--operation Describe --cluster"

    # The tool also queries a made-up group. A denial suggests that access is denied by default.
    node.state.errors["DescribedGroup"] = "GROUP_AUTHORIZATION_FAILED"
    assert KafkaClient(KafkaAccess(), Clock()).metadata(node.address, TIMEOUT_S).unknown == ""


def test_denied_topic_suggests_an_acl_for_all_topics(node: FakeKafka) -> None:
    """The client probes its permissions by requesting a made-up topic, which this node denies."""
    node.state.other_topics = DENIED
    # The probe works with current APIs, with Metadata version 4, and without DescribeAcls.
    for versions in {}, {"Metadata": 4}, {"DescribeAcls": UNSUPPORTED}:
        node.state.versions = versions
        assert suggested_acl_options(node) == "--operation Describe --topic '*'"

    # Before version 4, requesting a made-up topic could create it, so the client skips that probe.
    node.state.versions = {"Metadata": 3}
    assert KafkaClient(KafkaAccess(), Clock()).metadata(node.address, TIMEOUT_S).unknown == ""


def test_acls_are_read_once_and_again_right_before_a_stop(node: FakeKafka) -> None:
    node.state.acls = {"*": LITERAL, "clicks": LITERAL}
    # Version 1 is the oldest that supports pattern types.
    node.state.versions = {"DescribeAcls": 1}
    client = KafkaClient(KafkaAccess(), Clock())
    # The request before a stop is the one that includes the placement.
    for with_placement, expected_requests in ((False, 1), (False, 1), (True, 2)):
        client.metadata(node.address, TIMEOUT_S, with_placement=with_placement)
        assert node.state.requests.count("DescribeAcls") == expected_requests

    # A cluster without an authorizer causes no error.
    node.state.errors = {"DescribeAcls": "SECURITY_DISABLED"}
    KafkaClient(KafkaAccess(), Clock()).metadata(node.address, TIMEOUT_S)


@pytest.fixture
def zookeeper() -> Iterator[ZooKeeperHarness]:
    """A cluster with the topic "t" that denies the tool its ACLs and every group."""
    harness = ZooKeeperHarness()
    harness.ensemble.nodes["/brokers/topics/t"] = b"{}"
    harness.kafka.set_state(
        errors={
            "DescribeAcls": "CLUSTER_AUTHORIZATION_FAILED",
            "DescribedGroup": "GROUP_AUTHORIZATION_FAILED",
        }
    )
    harness.brokers.client._sees_all_topics = False  # as at the beginning of a run
    with harness.kafka:
        yield harness


def hide_topic(zookeeper: ZooKeeperHarness, name: str) -> None:
    zookeeper.ensemble.nodes[f"/brokers/topics/{name}"] = b"{}"
    zookeeper.kafka.set_state(acls={name: LITERAL})
    for node in zookeeper.kafka.nodes.values():
        node.session = AllowEveryoneSession
        node.hang_up()


def test_topic_that_only_zookeeper_lists_is_reported_until_its_acl_is_granted(zookeeper):
    hide_topic(zookeeper, "payments")

    (warning,) = zookeeper.registry._try_kafka(known=3)

    assert warning.code == "kafka-protocol-unavailable"
    assert "--operation Describe --topic payments`" in warning.text
    partitions = (FakePartition(replicas=(1, 2), isr=(1,), leader=1),)
    zookeeper.kafka.set_state(topics={**zookeeper.kafka.state.topics, "payments": partitions})
    assert zookeeper.registry._try_kafka(known=3) == []
    assert list(map(str, zookeeper.state().under_replicated)) == ["payments-0"]


def test_topic_that_is_hidden_during_the_run_prevents_the_next_stop(zookeeper):
    assert zookeeper.state().unknown == ""
    hide_topic(zookeeper, "payments")

    with pytest.raises(RegistryDenied, match="--topic payments`"):
        zookeeper.registry.placement(stopping=[1])


def test_cluster_that_denies_by_default_passes_with_a_topic_that_is_being_deleted(zookeeper):
    zookeeper.ensemble.nodes["/brokers/topics/deleted"] = b"{}"

    assert zookeeper.registry._try_kafka(known=3) == []
    assert zookeeper.registry.placement(stopping=[1]).topics[0].name == "t"
    assert not any(node.state.auto_created for node in zookeeper.kafka.nodes.values())


@pytest.mark.parametrize(
    ("error", "expected_reason"),
    [(RegistryDenied("no permission"), ""), (RegistryUnavailable("no response"), "no response")],
)
def test_znode_of_the_topics_is_skipped_only_if_it_is_denied(zookeeper, error, expected_reason):
    zookeeper.ensemble.children = raising(error)

    assert zookeeper.brokers.state().unknown == expected_reason
