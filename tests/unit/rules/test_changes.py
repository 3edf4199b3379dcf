"""What the next start changes, and which lost lines delete data."""

import pytest

from kafka_rolling_restart.model.changes import Change, DynamicSetting, RunningSettings, Status
from kafka_rolling_restart.model.next_settings import Definition, NextSettings
from kafka_rolling_restart.rules.changes import (
    HIDDEN,
    NOT_SET,
    as_read_at_start,
    compare,
    find_deletions,
    topics_at_risk,
    with_outcome,
)

HOURS, MS, POLICY = "log.retention.hours", "log.retention.ms", "log.cleanup.policy"
THREADS = "num.io.threads"
DEFINITIONS = {
    HOURS: Definition("INT", "168"),
    MS: Definition("LONG"),
    "log.retention.bytes": Definition("LONG", "-1"),
    POLICY: Definition("LIST", "delete"),
    "log.dirs": Definition("LIST"),
    "log.dir": Definition("STRING", "/tmp/kafka-logs"),
    THREADS: Definition("INT", "8"),
    "broker.id": Definition("INT", "-1"),
    "broker.rack": Definition("STRING"),
    "delete.topic.enable": Definition("BOOLEAN", "true"),
    "ssl.key.password": Definition("PASSWORD"),
    "ssl.keystore.location": Definition("STRING"),
}
DEFAULTS = {name: entry.default for name, entry in DEFINITIONS.items() if entry.default}


def running(static, **dynamic):
    """``dynamic`` maps a static setting, with _ for each dot, to the one that overrides it."""
    overridden_by = {name.replace("_", "."): setting for name, setting in dynamic.items()}
    return RunningSettings(static, DEFAULTS, overridden_by)


def upcoming(values, **fields):
    return NextSettings(values, definitions=DEFINITIONS, version="4.1.0", **fields)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ({THREADS: "8 "}, {THREADS: "08"}),
        ({"log.dirs": "/a, /b"}, {"log.dirs": "/a,/b"}),
        ({"delete.topic.enable": "FALSE"}, {"delete.topic.enable": "false"}),
        ({}, {THREADS: "8"}),
        ({THREADS: "8"}, {}),
        ({"broker.id": "1"}, {}),
        ({"a line of a key": None}, {}),
    ],
)
def test_same_value_is_no_change(old, new):
    assert compare(running(old), upcoming(new)) == []


@pytest.mark.parametrize(
    ("old", "new", "shown", "is_risky"),
    [
        ({THREADS: "3"}, {THREADS: "6"}, ("3", "6"), False),
        ({THREADS: "3"}, {}, ("3", "8"), False),
        ({}, {"broker.rack": "a"}, (NOT_SET, "a"), False),
        ({"broker.rack": "01"}, {"broker.rack": "1"}, ("01", "1"), False),
        ({"ssl.key.password": None}, {}, (HIDDEN, NOT_SET), False),
        ({HOURS: "720"}, {HOURS: "24"}, ("720", "24"), True),
        ({HOURS: "24"}, {HOURS: "-1"}, ("24", "-1"), False),
        ({MS: "-1", HOURS: "168"}, {HOURS: "168"}, ("-1", NOT_SET), True),
        ({}, {"log.retention.bytes": "100"}, ("-1", "100"), True),
        ({POLICY: "compact"}, {POLICY: "compact,delete"}, ("compact", "compact,delete"), True),
        ({"log.dirs": "/a,/b"}, {"log.dirs": "/a"}, ("/a,/b", "/a"), True),
        ({"log.dirs": "/a"}, {"log.dirs": "/a/,/b"}, ("/a", "/a/,/b"), False),
    ],
)
def test_edit_is_shown_and_data_loss_is_highlighted(old, new, shown, is_risky):
    (change,) = compare(running(old), upcoming(new))
    assert (change.old, change.new, change.status) == (*shown, Status.PLANNED)
    assert change.is_risky == is_risky


def test_old_text_is_hidden_if_a_provider_may_have_supplied_it():
    old = running({"config.providers": None, "broker.rack": "secret", THREADS: "3"})
    new = upcoming({"broker.rack": "a", THREADS: "6"}, hidden=frozenset({"config.providers"}))
    assert [change.old for change in compare(old, new)] == [HIDDEN, "3"]


@pytest.mark.parametrize(
    ("name", "note"),
    [
        ("num.io.thread", "did you mean num.io.threads?"),
        ("log_retention_hours", "did you mean log.retention.hours?"),
        (
            "listener.name.SSL.ssl.keystore.location",
            "mean listener.name.ssl.ssl.keystore.location?",
        ),
        ("cruise.control.metrics.topic", "a plugin may read it"),
    ],
)
def test_unknown_name_is_misspelled_only_if_close_to_a_known_one(name, note):
    new = upcoming({}, unknown=frozenset({name}))
    (change,) = compare(running({}), new)
    assert change.note.endswith(note)
    assert compare(running({name: None}), new) == []


def test_setting_that_the_installed_kafka_dropped_is_listed():
    name = "log.message.format.version"
    (change,) = compare(running({name: "3.0"}), upcoming({}, unknown=frozenset({name})))
    assert (change.status, change.note) == (Status.NO_EFFECT, "Kafka 4.1.0 no longer knows it")


@pytest.mark.parametrize("is_edited", [True, False])
def test_duplicate_setting_is_reported_only_in_an_edited_file(is_edited):
    new = upcoming({THREADS: "3"}, repeated={THREADS: "6"}, is_edited=is_edited)
    changes = compare(running({THREADS: "3"}), new)
    assert [(change.new, change.status) for change in changes] == [
        ("6", Status.NO_EFFECT)
    ] * is_edited


def test_edit_under_a_dynamic_setting_gets_the_command():
    old = running({THREADS: "3"}, num_io_threads=DynamicSetting(THREADS, "5", True))
    (change,) = compare(old, upcoming({THREADS: "6"}))
    assert change.status is Status.NO_EFFECT
    assert change.command.endswith("--entity-default --add-config num.io.threads=6")
    for unedited in ({THREADS: "3"}, {THREADS: "5"}, {}):
        assert compare(old, upcoming(unedited)) == []


def test_new_line_with_the_default_has_no_effect_under_a_dynamic_setting():
    old = running({}, num_io_threads=DynamicSetting(THREADS, "5", True))
    (change,) = compare(old, upcoming({THREADS: "8"}))
    assert change.status is Status.NO_EFFECT


def test_existing_upper_case_listener_prefix_is_not_reported():
    name = "listener.name.SSL.ssl.keystore.location"
    assert compare(running({name: "/a"}), upcoming({}, unknown=frozenset({name}))) == []


def test_edit_under_a_synonym_has_no_effect():
    (change,) = compare(running({MS: "5", HOURS: "9"}), upcoming({MS: "5", HOURS: "1"}))
    assert (change.status, change.is_risky) == (Status.NO_EFFECT, False)
    old = running({HOURS: "9"}, log_retention_hours=DynamicSetting(MS, "5", False))
    (change,) = compare(old, upcoming({HOURS: "1"}))
    assert change.command.endswith("--delete-config log.retention.ms")


@pytest.mark.parametrize(
    ("old", "new", "gone"),
    [
        ({HOURS: "720"}, {}, [HOURS]),
        ({HOURS: "-1"}, {}, [HOURS]),
        ({MS: "-1", HOURS: "168"}, {HOURS: "168"}, [MS]),
        ({MS: "-1"}, {HOURS: "168"}, [MS]),
        ({POLICY: "compact"}, {}, [POLICY]),
        ({HOURS: "720"}, {HOURS: "168"}, []),
        ({HOURS: "24"}, {}, []),
        ({HOURS: "720"}, {MS: "1000"}, []),
        ({MS: "-1", HOURS: "168"}, {HOURS: "24"}, []),
        ({MS: "1000", HOURS: "720"}, {MS: "1000"}, []),
        ({POLICY: "compact"}, {POLICY: "delete"}, []),
        ({"log.retention.bytes": "100"}, {}, []),
    ],
)
def test_only_a_lost_line_that_deletes_data_is_refused(old, new, gone):
    assert [deletion.name for deletion in find_deletions(running(old), upcoming(new))] == gone


def test_line_is_not_lost_to_a_provider_or_under_a_dynamic_setting():
    provided = upcoming({}, hidden=frozenset({HOURS}))
    assert not list(find_deletions(running({HOURS: "720"}), provided))
    overridden = running({HOURS: "720"}, log_retention_hours=DynamicSetting(MS, "5", True))
    assert not list(find_deletions(overridden, upcoming({})))


@pytest.mark.parametrize(
    ("static", "at_risk"),
    [({HOURS: "720"}, ["plain"]), ({POLICY: "compact"}, ["own-retention", "plain"])],
)
def test_topic_with_its_own_value_is_not_at_risk(static, at_risk):
    topics = {
        "plain": {},
        "own-retention": {"retention.ms": "5"},
        "__consumer_offsets": {"cleanup.policy": "compact"},
    }
    (deletion,) = find_deletions(running(static), upcoming({}))
    assert topics_at_risk(deletion, topics, running(static), upcoming({})) == at_risk


def test_outcome_separates_applied_missing_and_unplanned_changes():
    before = running({THREADS: "3", HOURS: "24", "broker.rack": "a"})
    plan = upcoming(
        {THREADS: "6", HOURS: "48", "broker.rack": "a"}, unknown=frozenset({"num.io.thread"})
    )
    planned = [Change("Kafka", "3.9", "4.1", is_setting=False), *compare(before, plan)]
    after = running({THREADS: "6", HOURS: "24", "broker.rack": "b", "num.io.thread": None})
    changes = with_outcome(planned, compare(before, as_read_at_start(after, plan)))
    assert {change.name: change.status for change in changes} == {
        "Kafka": Status.PLANNED,
        THREADS: Status.APPLIED,
        HOURS: Status.NOT_APPLIED,
        "num.io.thread": Status.NO_EFFECT,
        "broker.rack": Status.UNPLANNED,
    }


def test_provided_value_stays_hidden_after_the_restart():
    before = running({"config.providers": None, "broker.rack": "old secret"})
    after = running({"config.providers": None, "broker.rack": "new secret", THREADS: "6"})
    assert [change.name for change in compare(before, as_read_at_start(after, None))] == [THREADS]
