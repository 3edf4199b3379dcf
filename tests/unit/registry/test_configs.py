"""Reading a broker's settings over the Kafka protocol."""

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import SettingsDenied
from kafka_rolling_restart.model.changes import Status
from kafka_rolling_restart.model.next_settings import Definition, NextSettings
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.rules.changes import compare
from kafka_rolling_restart.rules.discards import find_actual_discard
from kafka_rolling_restart.rules.hazards import find_lost_lines
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.support.fakes.kafka import FakeKafka, FakeState
from tests.support.samples import recorded_configs

RETENTION_HOURS = "log.retention.hours"
KEY_STORE = "listener.name.sasl_ssl.ssl.keystore.location"
RETENTION_MS = "log.retention.ms"
# The values of config_source in a DescribeConfigs response.
DYNAMIC_BROKER_CONFIG = 2
STATIC_BROKER_CONFIG = 4


def read_running_settings(state):
    client = KafkaClient(KafkaAccess(), Clock())
    with FakeKafka(state) as node:
        try:
            return client.running_settings(node.address, broker_id=1, timeout=5)
        finally:
            client.close()


def next_settings_with_retention(running, hours):
    """Return the broker's static settings with log.retention.hours replaced, or removed if None."""
    values = {
        name: value for name, value in running.static.items() if name != RETENTION_HOURS and value
    }
    return NextSettings(
        values | ({RETENTION_HOURS: hours} if hours else {}),
        hidden=frozenset(name for name, value in running.static.items() if value is None),
        definitions={
            name: Definition(type="", default=value) for name, value in running.defaults.items()
        },
    )


@pytest.mark.parametrize("is_dynamic", [False, True])
def test_static_value_comes_from_the_synonyms(is_dynamic):
    """For each setting, Kafka lists the values from all sources, which it calls synonyms. The
    recorded broker has log.retention.hours=720 in its file, and the default is 168. The tool must
    find both values, even if a dynamic log.retention.ms overrides them (`is_dynamic`)."""
    running = read_running_settings(
        FakeState(broker_settings=recorded_configs.broker_settings(is_dynamic))
    )

    assert running.static[RETENTION_HOURS] == "720"
    assert running.defaults[RETENTION_HOURS] == "168"
    assert RETENTION_MS not in running.static


@pytest.mark.parametrize("is_dynamic", [False, True])
def test_dynamic_milliseconds_override_the_hours_in_the_file(is_dynamic):
    """The broker has log.retention.hours=720 in its file. With `is_dynamic`, it also has a dynamic
    log.retention.ms, so removing or editing the line in the file changes nothing."""
    running = read_running_settings(
        FakeState(broker_settings=recorded_configs.broker_settings(is_dynamic))
    )
    is_refused = any(find_lost_lines(running, next_settings_with_retention(running, hours=None)))
    assert is_refused is not is_dynamic

    (change,) = compare(running, next_settings_with_retention(running, hours="1440"))
    assert change.status is (Status.NO_EFFECT if is_dynamic else Status.PLANNED)


def test_setting_of_a_listener_wins_over_a_dynamic_one_for_all_listeners():
    listener_setting = "listener.name.a.max.connections"
    synonyms = [
        ("max.connections", "9", DYNAMIC_BROKER_CONFIG),
        (listener_setting, "7", STATIC_BROKER_CONFIG),
    ]
    settings = {listener_setting: synonyms}
    running = read_running_settings(FakeState(broker_settings=settings))

    assert running.static == {listener_setting: "7"}
    assert running.overridden_by == {}


def test_no_applied_setting_is_taken_for_discarded_whatever_its_spelling():
    running = read_running_settings(FakeState(**recorded_configs.dynamic_settings("applied")))

    assert running.discarded == {}
    assert running.dynamic["log.cleanup.policy"] == "delete, compact"
    assert running.dynamic["listener.name.plaintext.ssl.key.password"] is None


def test_discarded_settings_override_nothing():
    running = read_running_settings(FakeState(**recorded_configs.dynamic_settings("discarded")))

    harmful = {RETENTION_MS, "log.retention.bytes", "log.cleanup.policy", "min.insync.replicas"}
    assert running.discarded.keys() > harmful
    assert running.overridden_by.keys().isdisjoint(running.discarded)
    assert [count.line for count in find_actual_discard(running).counts] == [
        "num.replica.fetchers=4"
    ]


@pytest.mark.parametrize("state", ["applied", "discarded"])
def test_dynamic_store_is_discarded_if_that_of_the_file_is_in_effect(state):
    running = read_running_settings(FakeState(**recorded_configs.dynamic_settings(state)))

    assert (KEY_STORE in running.discarded) is (state == "discarded")
    assert (KEY_STORE in running.overridden_by) is (state == "applied")


def test_store_from_a_config_provider_is_not_taken_for_discarded():
    state = FakeState(
        broker_settings={KEY_STORE: [[KEY_STORE, "${env:STORE}", DYNAMIC_BROKER_CONFIG]]},
        values_in_effect={KEY_STORE: "/etc/kafka/new.pem"},
    )

    assert read_running_settings(state).discarded == {}


def test_value_that_kafka_clamps_is_not_taken_for_discarded():
    name = "group.consumer.assignment.interval.ms"
    state = FakeState(
        broker_settings={name: [[name, "99000", DYNAMIC_BROKER_CONFIG]]},
        values_in_effect={name: "15000"},
    )

    assert read_running_settings(state).discarded == {}


def test_missing_acl_raises_instead_of_returning_no_settings():
    with pytest.raises(SettingsDenied, match="--operation DescribeConfigs --cluster"):
        read_running_settings(FakeState(errors={"BrokerSettings": "CLUSTER_AUTHORIZATION_FAILED"}))
