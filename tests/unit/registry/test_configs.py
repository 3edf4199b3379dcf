"""The settings of a broker and of topics, over Kafka's protocol."""

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryDenied
from kafka_rolling_restart.model.changes import Status
from kafka_rolling_restart.model.next_settings import Definition, NextSettings
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.rules.changes import compare
from kafka_rolling_restart.rules.hazards import find_lost_lines
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.support.fakes.kafka import FakeKafka, FakeState
from tests.support.samples import recorded_configs

HOURS, MS = "log.retention.hours", "log.retention.ms"


def read(state):
    client = KafkaClient(KafkaAccess(), Clock())
    with FakeKafka(state) as node:
        try:
            return client.running_settings(node.address, 1, 5)
        finally:
            client.close()


def with_hours(running, hours):
    """Return the settings of the broker's own file, with another log.retention.hours or none."""
    values = {name: value for name, value in running.static.items() if name != HOURS and value}
    return NextSettings(
        values | ({HOURS: hours} if hours else {}),
        hidden=frozenset(name for name, value in running.static.items() if value is None),
        definitions={name: Definition("", value) for name, value in running.defaults.items()},
    )


@pytest.mark.parametrize("is_dynamic", [False, True])
def test_static_value_comes_from_the_synonyms(is_dynamic):
    running = read(FakeState(broker_settings=recorded_configs.broker_settings(is_dynamic)))
    assert (running.static[HOURS], running.defaults[HOURS]) == ("720", "168")
    assert MS not in running.static


@pytest.mark.parametrize("is_dynamic", [False, True])
def test_dynamic_milliseconds_override_the_hours_in_the_file(is_dynamic):
    running = read(FakeState(broker_settings=recorded_configs.broker_settings(is_dynamic)))
    is_refused = any(find_lost_lines(running, with_hours(running, None)))
    assert is_refused is not is_dynamic
    (raised,) = compare(running, with_hours(running, "1440"))
    assert raised.status is (Status.NO_EFFECT if is_dynamic else Status.PLANNED)


def test_setting_of_a_listener_wins_over_a_dynamic_one_for_all_listeners():
    listener = "listener.name.a.max.connections"
    settings = {listener: [("max.connections", "9", 2), (listener, "7", 4)]}
    running = read(FakeState(broker_settings=settings))
    assert (running.static, running.overridden_by) == ({listener: "7"}, {})


def test_missing_acl_raises_instead_of_returning_no_settings():
    with pytest.raises(RegistryDenied, match="--operation DescribeConfigs --cluster"):
        read(FakeState(errors={"BrokerSettings": "CLUSTER_AUTHORIZATION_FAILED"}))
