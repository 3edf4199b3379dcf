"""What a higher min.insync.replicas in a properties file does to topics."""

import pytest

from kafka_rolling_restart.model.changes import DynamicSetting, RunningSettings
from kafka_rolling_restart.model.cluster_state import Placement, Replicas, Topic
from kafka_rolling_restart.model.next_settings import Definition, NextSettings
from kafka_rolling_restart.rules.raised_min_isr import (
    SETTING,
    RaisedMinIsr,
    find_harm_during_restarts,
    find_permanent_harm,
    find_raised_min_isr,
    find_topics_harmed_by_cluster_value,
)


def change_of(old, new, version="3.9.1", **running):
    """``old`` and ``new`` are the values in the file, or None without the line."""
    static = {} if old is None else {SETTING: old}
    values = {} if new is None else {SETTING: new}
    return find_raised_min_isr(
        RunningSettings(static, **{"defaults": {SETTING: "1"}, **running}),
        NextSettings(values, definitions={SETTING: Definition("INT", "1")}, version=version),
    )


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("1", "2", RaisedMinIsr(1, 2, is_capped=True)),
        (None, "3 ", RaisedMinIsr(1, 3, is_capped=True)),
        ("2", "2", None),
        ("2", "1", None),
        ("2", None, None),
        ("1", "two", None),
    ],
)
def test_only_a_higher_value_is_a_change(old, new, expected):
    assert change_of(old, new) == expected


def test_unknown_running_value_is_no_change():
    assert change_of(None, "2", defaults={}) is None


def test_dynamic_value_overrides_the_file():
    dynamic = DynamicSetting(SETTING, "1", is_cluster_wide=True)
    assert change_of("1", "2", overridden_by={SETTING: dynamic}) is None


@pytest.mark.parametrize(
    ("versions", "is_capped"),
    [
        (["2.2.2", "2.8.2", "3.0.0", "3.6.2", "5.5.1-ccs", "6.2.0-ce", "7.6.3-ccs"], False),
        (["3.7.0", "3.10.0", "4.1.1", "5.0.0", "7.7.0-ccs", "8.0.0-ce", ""], True),
    ],
)
def test_kafka_caps_the_value_from_version_3_7(versions, is_capped):
    assert {change_of("1", "2", version).is_capped for version in versions} == {is_capped}


def topic(name, *assignments):
    return Topic(name, tuple(Replicas(brokers, brokers) for brokers in assignments), min_in_sync=1)


def harms_of(change, *topics, inherits=True):
    """Return the permanent harm and the harm during restarts, for a plan of brokers 1 and 2."""
    names = frozenset(topic.name for topic in topics if inherits)
    placement = Placement(topics, inheriting_min_isr=names)
    return [
        find(change, placement, broker_ids=[1, 2])
        for find in (find_permanent_harm, find_harm_during_restarts)
    ]


@pytest.mark.parametrize(
    ("old", "new", "copies", "before_3_7", "from_3_7"),
    [
        (1, 2, 1, "permanent", ""),  # `topic_impact` reports its unavailability
        (1, 2, 2, "during restarts", "during restarts"),
        (1, 2, 3, "", ""),
        (1, 3, 2, "permanent", "during restarts"),
        (2, 3, 1, "", ""),  # the change makes nothing worse
        (2, 3, 2, "permanent", ""),  # `topic_impact` reports the harm during restarts
        (2, 3, 3, "during restarts", "during restarts"),
    ],
)
def test_harm_depends_on_the_replicas_and_the_version(old, new, copies, before_3_7, from_3_7):
    orders = topic("orders", (1, 2, 3)[:copies])
    for is_capped, expected in ((False, before_3_7), (True, from_3_7)):
        permanent, during_restarts = harms_of(RaisedMinIsr(old, new, is_capped), orders)

        assert (permanent is not None) == (expected == "permanent")
        assert (during_restarts is not None) == (expected == "during restarts")


def test_topic_with_its_own_value_or_on_other_brokers_is_unaffected():
    change = RaisedMinIsr(1, 2, is_capped=False)

    assert harms_of(change, topic("own", (1,), (1, 2)), inherits=False) == [None, None]
    assert harms_of(change, topic("elsewhere", (3,), (3, 4), (1, 2, 3))) == [None, None]


def test_warning_has_the_cause_the_topics_and_a_fix():
    change = RaisedMinIsr(1, 4, is_capped=True)
    _, harm = harms_of(change, topic("a", (1, 2, 3, 4), (1, 2, 3)), topic("b", (2, 3)))

    assert (harm.code, harm.is_urgent) == ("writes-refused", True)
    assert harm.text.startswith("the properties file raises min.insync.replicas from 1 to 4.")
    assert ": a, b. " in harm.text
    assert "--entity-name a --add-config min.insync.replicas=2`" in harm.text


@pytest.mark.parametrize("name", ["__consumer_offsets", "orders"])
def test_permanent_harm_to_the_offsets_topic_stops_every_group(name):
    harm, _ = harms_of(RaisedMinIsr(1, 2, is_capped=False), topic(name, (1,)))

    assert ("CONSUMER GROUPS STALL ON EVERY TOPIC" in harm.text) == (name == "__consumer_offsets")
    assert harm.text.endswith("min.insync.replicas=1`")


@pytest.mark.parametrize(
    ("versions", "topics"), [({"3.9.1"}, []), ({"3.9.1", ""}, ["a"]), (set(), ["a"])]
)
def test_unknown_version_may_not_cap_a_cluster_wide_value(versions, topics):
    placement = Placement((topic("a", (1, 2)),), inheriting_cluster_min_isr=frozenset({"a"}))

    assert find_topics_harmed_by_cluster_value(2, 3, versions, placement, [1, 2]) == topics
