"""What the next start changes, and which lost lines delete data."""

import subprocess

import pytest

from kafka_rolling_restart.model.changes import Change, DynamicSetting, RunningSettings, Status
from kafka_rolling_restart.model.next_settings import Definition, NextSettings
from kafka_rolling_restart.rules.changes import (
    HIDDEN,
    NOT_SET,
    as_read_at_start,
    compare,
    with_outcome,
)
from kafka_rolling_restart.rules.hazards import find_lost_lines, is_still_lost, topics_at_risk
from tests.support.samples.properties_files import KAFKA_SAMPLE_FILE, OPERATOR_FILE

HOURS, MS, POLICY = "log.retention.hours", "log.retention.ms", "log.cleanup.policy"
THREADS = "num.io.threads"
OFFSETS, METADATA = "offsets.retention.minutes", "metadata.log.dir"
CLIENT_AUTH, LISTENER_AUTH = "ssl.client.auth", "listener.name.ssl.ssl.client.auth"
TIERED = "remote.log.storage.system.enable"
MIN_ISR = "min.insync.replicas"
KRAFT = {"process.roles": "broker", "log.dirs": "/a"}
DEFINITIONS = {
    HOURS: Definition("INT", "168"),
    MS: Definition("LONG"),
    "log.retention.bytes": Definition("LONG", "-1"),
    POLICY: Definition("LIST", "delete"),
    "log.dirs": Definition("LIST"),
    "log.dir": Definition("STRING", "/tmp/kafka-logs"),
    THREADS: Definition("INT", "8"),
    OFFSETS: Definition("INT", "10080"),
    CLIENT_AUTH: Definition("STRING", "none"),
    TIERED: Definition("BOOLEAN", "false"),
    MIN_ISR: Definition("INT", "1"),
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


def lost_lines(before, after, planned=None):
    return list(find_lost_lines(before, after, planned))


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
        ({}, {POLICY: "compact,delete"}, ("delete", "compact,delete"), True),
        ({OFFSETS: "20160"}, {OFFSETS: "60"}, ("20160", "60"), True),
        ({"authorizer.class.name": "A"}, {}, ("A", NOT_SET), True),
        ({"authorizer.class.name": "A"}, {"authorizer.class.name": "B"}, ("A", "B"), False),
        ({CLIENT_AUTH: "required"}, {}, ("required", "none"), True),
        ({}, {CLIENT_AUTH: "required"}, ("none", "required"), False),
        ({LISTENER_AUTH: "required"}, {}, ("required", NOT_SET), True),
        (
            {LISTENER_AUTH: "required", CLIENT_AUTH: "required"},
            {CLIENT_AUTH: "required"},
            ("required", NOT_SET),
            False,
        ),
        ({TIERED: "true"}, {}, ("true", "false"), True),
        ({MIN_ISR: "2"}, {}, ("2", "1"), True),
        ({}, {MIN_ISR: "2"}, ("1", "2"), False),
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
    before, after = running({name: "3.0"}), upcoming({}, unknown=frozenset({name}))
    assert compare(before, after) == []  # the same Kafka has ignored it so far
    (change,) = compare(before, after, is_upgrade=True)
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


@pytest.mark.parametrize(
    "value", ["a'; echo injected; '", "$(echo injected)", "RULE:^CN=(.*)$/$1/"]
)
def test_value_in_the_command_is_one_literal_word(value):
    old = running({}, broker_rack=DynamicSetting("broker.rack", "b", True))
    (change,) = compare(old, upcoming({"broker.rack": value}))
    line = "printf %s" + change.command.partition("--add-config")[2]
    printed = subprocess.run(["sh", "-c", line], capture_output=True, text=True, check=True)
    assert printed.stdout == f"broker.rack={value}"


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
    old = running({HOURS: "9"}, log_retention_ms=DynamicSetting(MS, "5", False))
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
        ({HOURS: "720", THREADS: "3"}, {HOURS: "168"}, [HOURS]),
        ({HOURS: "720", THREADS: "3"}, {HOURS: "24"}, []),
        ({HOURS: "720", "broker.id": "1"}, {HOURS: "168"}, []),
        ({POLICY: "compact", THREADS: "3"}, {POLICY: "delete"}, [POLICY]),
        ({"log.dirs": "/a"}, {}, ["log.dirs"]),
        ({"log.dir": "/a"}, {}, ["log.dir"]),
        ({"log.dirs": "/a", THREADS: "3"}, {"log.dirs": "/tmp/kraft-broker-logs"}, ["log.dirs"]),
        ({"log.dirs": "/a"}, {"log.dir": "/a"}, []),
        ({"log.dirs": "/a,/b", THREADS: "3"}, {"log.dirs": "/a"}, []),
        (KRAFT | {METADATA: "/m"}, KRAFT, [METADATA]),
        (KRAFT | {METADATA: "/a/"}, KRAFT, []),
        ({METADATA: "/m"}, {}, []),  # ZooKeeper mode does not use it
        ({OFFSETS: "20160"}, {}, [OFFSETS]),
        ({OFFSETS: "60"}, {}, []),
        ({CLIENT_AUTH: "required"}, {}, []),
        (OPERATOR_FILE, KAFKA_SAMPLE_FILE, [HOURS, "log.dirs"]),
        (OPERATOR_FILE, OPERATOR_FILE | {HOURS: "168", THREADS: "16"}, []),
        (OPERATOR_FILE, OPERATOR_FILE | {"log.dirs": "/tmp/kafka-logs"}, []),
        ({HOURS: "720", "node.id": "2"}, {HOURS: "168", "node.id": "1"}, [HOURS]),
        ({HOURS: "720", "broker.id": "2"}, {HOURS: "168", "node.id": "2"}, []),
        ({HOURS: "720"}, {HOURS: "168", "broker.id": "1001"}, []),
        ({"log.dirs": "/a", "broker.id": "2"}, {"log.dirs": "/b", "broker.id": "0"}, ["log.dirs"]),
    ],
)
def test_only_a_lost_line_that_deletes_data_is_refused(old, new, gone):
    lost = lost_lines(running(old), upcoming(new))
    assert [line.line for line in lost] == [f"{name}={old[name]}" for name in gone]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ({HOURS: "720", THREADS: "3"}, {HOURS: "168"}),
        ({MS: "-1"}, {}),
        ({POLICY: "compact"}, {}),
        ({OFFSETS: "20160"}, {}),
        ({"log.dirs": "/a"}, {}),
        (KRAFT | {METADATA: "/m"}, KRAFT),
    ],
)
def test_line_from_the_refusal_gets_past_it(old, new):
    (lost,) = lost_lines(running(old), upcoming(new))
    name, value = lost.intended.split("=")
    assert not lost_lines(running(old), upcoming(new | {name: value}))


@pytest.mark.parametrize(
    ("planned", "is_lost"),
    [
        ({HOURS: "720", THREADS: "3"}, True),
        ({HOURS: "168", THREADS: "3"}, False),
        ({HOURS: "720"}, False),
    ],
    ids=["neither", "the default", "the removed line"],
)
def test_what_the_plan_showed_stays_accepted(planned, is_lost):
    before = running({HOURS: "720", THREADS: "3"})
    assert bool(lost_lines(before, upcoming({HOURS: "168"}), upcoming(planned))) == is_lost


@pytest.mark.parametrize(
    ("old", "found", "later", "lasts"),
    [
        ({MS: "-1", HOURS: "168"}, {HOURS: "168"}, {HOURS: "168"}, True),
        ({MS: "-1", HOURS: "168"}, {HOURS: "168"}, {MS: "-1", HOURS: "168"}, False),
        ({HOURS: "720", THREADS: "3"}, {HOURS: "168"}, {}, True),
        ({POLICY: "compact", THREADS: "3"}, {POLICY: "delete"}, {POLICY: "delete"}, True),
        ({POLICY: "compact"}, {}, {POLICY: "delete"}, False),
        ({OFFSETS: "20160", THREADS: "3"}, {OFFSETS: "10080"}, {OFFSETS: "10080"}, True),
        (OPERATOR_FILE | {HOURS: "168"}, KAFKA_SAMPLE_FILE, KAFKA_SAMPLE_FILE, True),
    ],
)
def test_line_stays_lost_until_an_operator_has_written_one(old, found, later, lasts):
    (lost,) = lost_lines(running(old), upcoming(found))
    assert is_still_lost(lost, running(later)) == lasts


def test_line_is_not_lost_to_a_provider_or_under_a_dynamic_setting():
    provided = upcoming({}, hidden=frozenset({HOURS}))
    assert not lost_lines(running({HOURS: "720"}), provided)
    overridden = running({HOURS: "720"}, log_retention_ms=DynamicSetting(MS, "5", True))
    assert not lost_lines(overridden, upcoming({}))


@pytest.mark.parametrize(
    ("static", "at_risk"),
    [({HOURS: "720"}, ["both", "plain"]), ({POLICY: "compact"}, ["own-retention", "plain"])],
)
def test_topic_with_its_own_value_is_not_at_risk(static, at_risk):
    topics = {
        "plain": {},
        "both": {"cleanup.policy": "compact,delete"},
        "own-retention": {"retention.ms": "5"},
        "__consumer_offsets": {"cleanup.policy": "compact"},
    }
    (lost,) = lost_lines(running(static), upcoming({}))
    assert topics_at_risk(lost, topics, running(static), upcoming({})) == at_risk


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
