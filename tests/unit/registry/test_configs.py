"""The settings of a broker and of topics, over Kafka's protocol."""

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryDenied
from kafka_rolling_restart.model.changes import DynamicSetting
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.support.fake_kafka import FakeKafka, FakeState

HOURS, MS = "log.retention.hours", "log.retention.ms"


def read(state):
    client = KafkaClient(KafkaAccess(), Clock())
    with FakeKafka(state) as node:
        try:
            return client.running_settings(node.address, 1, 5)
        finally:
            client.close()


def test_static_value_under_a_dynamic_one_comes_from_the_synonyms():
    synonyms = [(MS, "5", 3), (HOURS, "24", 4), (HOURS, "168", 5)]
    listener = "listener.name.a.max.connections"
    settings = {HOURS: synonyms, listener: [("max.connections", "9", 2), (listener, "7", 4)]}
    running = read(FakeState(broker_settings=settings))
    assert running.static == {HOURS: "24", listener: "7"}
    assert running.defaults == {HOURS: "168"}
    assert running.overridden_by == {HOURS: DynamicSetting(MS, "5", is_cluster_wide=True)}


def test_missing_acl_raises_instead_of_returning_no_settings():
    with pytest.raises(RegistryDenied, match="--operation DescribeConfigs --cluster"):
        read(FakeState(errors={"BrokerSettings": "CLUSTER_AUTHORIZATION_FAILED"}))
