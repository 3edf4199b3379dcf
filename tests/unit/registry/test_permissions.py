"""Topics that Kafka hides from our login, and the command that shows them to it."""

from collections.abc import Iterator

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryDenied
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.support.fakes.kafka import FakeKafka, Session

LITERAL, PREFIXED = 3, 4
DENIED = "TOPIC_AUTHORIZATION_FAILED"
S = 10.0


class OpenToAll(Session):
    """With ``allow.everyone.if.no.acl.found``, for a user whom no ACL names."""

    def _of_others(self, name: str) -> str:
        has_acl = any(
            name.startswith(one) if kind == PREFIXED else name == one
            for one, kind in self._state.acls.items()
        )
        return DENIED if has_acl else super()._of_others(name)


@pytest.fixture
def node() -> Iterator[FakeKafka]:
    with FakeKafka() as found:
        yield found


def why_denied(node: FakeKafka) -> str:
    """Return the command that gives the right, from what is denied."""
    with pytest.raises(RegistryDenied) as raised:
        KafkaClient(KafkaAccess(), Clock()).metadata(node.address, S)
    return str(raised.value).partition("User:NAME ")[2].rstrip("`")


def test_topics_hidden_by_acls_for_other_users_are_reported(node: FakeKafka) -> None:
    """An ACL for all topics would lock out every client that has none."""
    node.session = OpenToAll
    node.state.acls = {"pay-": PREFIXED}
    right = "--operation Describe"
    assert why_denied(node) == f"{right} --resource-pattern-type prefixed --topic pay-"
    node.state.acls |= {"__consumer_offsets": LITERAL, "a b": LITERAL}
    assert why_denied(node) == f"{right} --topic __consumer_offsets --topic 'a b'"


def test_before_kafka_2_0_the_acls_are_also_read(node: FakeKafka) -> None:
    node.session, node.state.versions = OpenToAll, {"DescribeAcls": 0}
    node.state.acls = {"clicks": LITERAL}
    assert why_denied(node) == "--operation Describe --topic clicks"


def test_unreadable_acls_are_an_error_only_if_access_is_open_by_default(
    node: FakeKafka,
) -> None:
    node.state.errors = {"DescribeAcls": "CLUSTER_AUTHORIZATION_FAILED"}
    assert why_denied(node) == "--operation Describe --cluster"
    node.state.errors["DescribedGroup"] = "GROUP_AUTHORIZATION_FAILED"
    assert KafkaClient(KafkaAccess(), Clock()).metadata(node.address, S).unknown == ""


def test_denied_topic_suggests_an_acl_for_all_topics(node: FakeKafka) -> None:
    node.state.other_topics = DENIED
    for versions in {}, {"Metadata": 4}, {"DescribeAcls": -1}:
        node.state.versions = versions
        assert why_denied(node) == "--operation Describe --topic '*'"
    node.state.versions = {"Metadata": 3}  # a question for a topic may create it: none is made up
    assert KafkaClient(KafkaAccess(), Clock()).metadata(node.address, S).unknown == ""


def test_acls_are_read_once_and_again_right_before_a_stop(node: FakeKafka) -> None:
    node.state.acls = {"*": LITERAL, "clicks": LITERAL}
    node.state.versions = {"DescribeAcls": 1}  # the oldest one with patterns
    client = KafkaClient(KafkaAccess(), Clock())
    for with_placement, asked in ((False, 1), (False, 1), (True, 2)):
        client.metadata(node.address, S, with_placement=with_placement)
        assert node.state.requests.count("DescribeAcls") == asked
    node.state.errors = {"DescribeAcls": "SECURITY_DISABLED"}
    KafkaClient(KafkaAccess(), Clock()).metadata(node.address, S)
