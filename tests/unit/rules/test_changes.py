"""Which settings the next start changes, and which lines of server.properties would cause data loss
if they went missing."""

import pytest

from kafka_rolling_restart.model.changes import (
    Change,
    DynamicSetting,
    LostLine,
    RunningSettings,
    Status,
)
from kafka_rolling_restart.model.next_settings import Definition, NextSettings
from kafka_rolling_restart.rules.changes import (
    HIDDEN,
    NOT_SET,
    as_read_at_start,
    compare,
    with_outcome,
)
from kafka_rolling_restart.rules.hazards import (
    DELETES,
    HAZARDS,
    describe_harm,
    find_lost_lines,
    is_still_lost,
    topics_at_risk,
)
from kafka_rolling_restart.rules.settings import synonyms_of
from kafka_rolling_restart.settings.obsolete import ENSEMBLE_TLS
from tests.support.samples.properties_files import KAFKA_SAMPLE_FILE, OPERATOR_FILE

RETENTION_HOURS = "log.retention.hours"
RETENTION_MS = "log.retention.ms"
CLEANUP_POLICY = "log.cleanup.policy"
IO_THREADS = "num.io.threads"
OFFSETS_RETENTION = "offsets.retention.minutes"
METADATA_DIR = "metadata.log.dir"
CLIENT_AUTH = "ssl.client.auth"
LISTENER_AUTH = "listener.name.ssl.ssl.client.auth"
TIERED_STORAGE = "remote.log.storage.system.enable"
MIN_ISR = "min.insync.replicas"
SSL = {"listeners": "SSL://:9093"}
KRAFT_FILE = {"process.roles": "broker", "log.dirs": "/a"}
DEFINITIONS = {
    RETENTION_HOURS: Definition(type="INT", default="168"),
    RETENTION_MS: Definition(type="LONG"),
    "log.retention.bytes": Definition(type="LONG", default="-1"),
    CLEANUP_POLICY: Definition(type="LIST", default="delete"),
    "log.dirs": Definition(type="LIST"),
    "log.dir": Definition(type="STRING", default="/tmp/kafka-logs"),
    IO_THREADS: Definition(type="INT", default="8"),
    OFFSETS_RETENTION: Definition(type="INT", default="10080"),
    CLIENT_AUTH: Definition(type="STRING", default="none"),
    TIERED_STORAGE: Definition(type="BOOLEAN", default="false"),
    MIN_ISR: Definition(type="INT", default="1"),
    "broker.id": Definition(type="INT", default="-1"),
    "broker.rack": Definition(type="STRING"),
    "delete.topic.enable": Definition(type="BOOLEAN", default="true"),
    "ssl.key.password": Definition(type="PASSWORD"),
    "ssl.keystore.location": Definition(type="STRING"),
}
DEFAULTS = {name: entry.default for name, entry in DEFINITIONS.items() if entry.default}


def running_settings(static, **dynamic):
    """Return a running broker's settings. Each keyword is the name of a static setting, with
    underscores for dots, and its value is the dynamic setting that overrides it."""
    overridden_by = {name.replace("_", "."): setting for name, setting in dynamic.items()}
    return RunningSettings(static, DEFAULTS, overridden_by)


def next_settings(values, **fields):
    return NextSettings(values, definitions=DEFINITIONS, version="4.1.0", **fields)


def lost_lines(before, after, planned=None):
    return list(find_lost_lines(before, after, planned))


@pytest.mark.parametrize("setting", [hazard.setting for hazard in HAZARDS])
def test_every_hazard_is_named_by_its_first_synonym(setting):
    """A hazard describes a dangerous change to a setting. Some settings have several names, such as
    log.retention.ms and log.retention.hours. The tool looks up hazards by the first of these names,
    so it would miss a hazard that used another."""
    first_synonym = synonyms_of(setting)[0]

    assert setting == first_synonym, f"rename the hazard {setting} to {first_synonym}"


@pytest.mark.parametrize(
    ("old", "new"),
    [
        pytest.param({IO_THREADS: "8 "}, {IO_THREADS: "08"}, id="number format"),
        pytest.param({"log.dirs": "/a, /b"}, {"log.dirs": "/a,/b"}, id="spaces in a list"),
        pytest.param(
            {"delete.topic.enable": "FALSE"},
            {"delete.topic.enable": "false"},
            id="case of a boolean",
        ),
        # Kafka's default for num.io.threads is 8.
        pytest.param({}, {IO_THREADS: "8"}, id="default is added"),
        pytest.param({IO_THREADS: "8"}, {}, id="default is removed"),
        pytest.param({"broker.id": "1"}, {}, id="broker id is removed"),
        # Kafka reads a stray line of a private key as a setting, and hides its value (None).
        pytest.param({"a line of a key": None}, {}, id="stray line of an inline key is removed"),
    ],
)
def test_equivalent_values_are_not_reported_as_a_change(old, new):
    assert compare(running_settings(old), next_settings(new)) == []


@pytest.mark.parametrize(
    ("old", "new", "expected_values", "is_risky"),
    [
        ({IO_THREADS: "3"}, {IO_THREADS: "6"}, ("3", "6"), False),
        ({IO_THREADS: "3"}, {}, ("3", "8"), False),
        ({}, {"broker.rack": "a"}, (NOT_SET, "a"), False),
        ({"broker.rack": "01"}, {"broker.rack": "1"}, ("01", "1"), False),
        ({"ssl.key.password": None}, {}, (HIDDEN, NOT_SET), False),
        ({RETENTION_HOURS: "720"}, {RETENTION_HOURS: "24"}, ("720", "24"), True),
        ({RETENTION_HOURS: "24"}, {RETENTION_HOURS: "-1"}, ("24", "-1"), False),
        (
            {RETENTION_MS: "-1", RETENTION_HOURS: "168"},
            {RETENTION_HOURS: "168"},
            ("-1", NOT_SET),
            True,
        ),
        ({}, {"log.retention.bytes": "100"}, ("-1", "100"), True),
        (
            {CLEANUP_POLICY: "compact"},
            {CLEANUP_POLICY: "compact,delete"},
            ("compact", "compact,delete"),
            True,
        ),
        ({"log.dirs": "/a,/b"}, {"log.dirs": "/a"}, ("/a,/b", "/a"), True),
        ({"log.dirs": "/a"}, {"log.dirs": "/a/,/b"}, ("/a", "/a/,/b"), False),
        ({}, {CLEANUP_POLICY: "compact,delete"}, ("delete", "compact,delete"), True),
        ({OFFSETS_RETENTION: "20160"}, {OFFSETS_RETENTION: "60"}, ("20160", "60"), True),
        ({"authorizer.class.name": "A"}, {}, ("A", NOT_SET), True),
        ({"authorizer.class.name": "A"}, {"authorizer.class.name": "B"}, ("A", "B"), False),
        (SSL | {CLIENT_AUTH: "required"}, SSL, ("required", "none"), True),
        ({}, {CLIENT_AUTH: "required"}, ("none", "required"), False),
        (SSL | {LISTENER_AUTH: "required"}, SSL, ("required", NOT_SET), True),
        (
            SSL | {CLIENT_AUTH: "required"},
            SSL | {CLIENT_AUTH: "required", LISTENER_AUTH: "none"},
            (NOT_SET, "none"),
            True,
        ),
        ({CLIENT_AUTH: "required"}, {}, ("required", "none"), False),  # no listener has TLS
        (
            SSL | {LISTENER_AUTH: "required", CLIENT_AUTH: "required"},
            SSL | {CLIENT_AUTH: "required"},
            ("required", NOT_SET),
            False,
        ),
        ({TIERED_STORAGE: "true"}, {}, ("true", "false"), True),
        ({MIN_ISR: "2"}, {}, ("2", "1"), True),
        ({}, {MIN_ISR: "2"}, ("1", "2"), False),
    ],
)
def test_edit_is_shown_and_data_loss_is_highlighted(old, new, expected_values, is_risky):
    """A setting that is missing from a file is shown with Kafka's default, or as NOT_SET if it has
    none. A change is risky if it can lose data or weaken security."""
    (change,) = compare(running_settings(old), next_settings(new))
    shown_values = (change.old, change.new)

    assert shown_values == expected_values
    assert change.status == Status.PLANNED
    assert change.is_risky == is_risky


def test_old_text_is_hidden_if_a_provider_may_have_supplied_it():
    """The broker uses a config provider, so any text value may be a secret. The tool hides the old
    rack, which is text. It shows the old thread count, which is a number.

    "config.providers" is set, but Kafka hides its value and returns None."""
    old = running_settings({"config.providers": None, "broker.rack": "secret", IO_THREADS: "3"})
    new = next_settings(
        {"broker.rack": "a", IO_THREADS: "6"}, hidden=frozenset({"config.providers"})
    )
    assert [change.old for change in compare(old, new)] == [HIDDEN, "3"]


@pytest.mark.parametrize(
    ("name", "expected_note"),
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
def test_unknown_name_is_misspelled_only_if_close_to_a_known_one(name, expected_note):
    new = next_settings({}, unknown=frozenset({name}))
    (change,) = compare(running_settings({}), new)

    assert change.note.endswith(expected_note)
    # Nothing is reported if the running broker was already started with that name.
    assert compare(running_settings({name: None}), new) == []


def test_setting_that_the_installed_kafka_dropped_is_listed():
    """`next_settings` describes the next start, with Kafka 4.1.0 installed."""
    name = "log.message.format.version"
    before = running_settings({name: "3.0"})
    after = next_settings({}, unknown=frozenset({name}))
    # Without an upgrade, the running Kafka already ignores the setting.
    assert compare(before, after) == []

    (change,) = compare(before, after, is_upgrade=True)
    assert change.status == Status.NO_EFFECT
    assert change.note == "Kafka 4.1.0 no longer knows it"


@pytest.mark.parametrize("is_edited", [True, False])
def test_duplicate_setting_is_reported_only_in_an_edited_file(is_edited):
    """The file sets num.io.threads twice. The value 3 wins, so the line with 6 has no effect."""
    new = next_settings({IO_THREADS: "3"}, repeated={IO_THREADS: "6"}, is_edited=is_edited)
    changes = compare(running_settings({IO_THREADS: "3"}), new)
    expected_changes = [("6", Status.NO_EFFECT)] if is_edited else []

    assert [(change.new, change.status) for change in changes] == expected_changes


def test_edit_overridden_by_a_dynamic_setting_suggests_a_kafka_configs_command():
    old = running_settings(
        {IO_THREADS: "3"}, num_io_threads=DynamicSetting(IO_THREADS, "5", is_cluster_wide=True)
    )
    (change,) = compare(old, next_settings({IO_THREADS: "6"}))
    assert change.status is Status.NO_EFFECT
    assert (change.old, change.new) == ("3", "6")
    assert change.command.endswith("--entity-default --add-config num.io.threads=6")

    # Nothing is reported if the line is unchanged, matches the dynamic value, or is removed.
    for unedited in ({IO_THREADS: "3"}, {IO_THREADS: "5"}, {}):
        assert compare(old, next_settings(unedited)) == []


def test_new_line_with_the_default_has_no_effect_under_a_dynamic_setting():
    """A new line sets num.io.threads to 8, which is Kafka's default. A dynamic setting of 5
    overrides the file, so the tool reports that the line has no effect."""
    old = running_settings({}, num_io_threads=DynamicSetting(IO_THREADS, "5", is_cluster_wide=True))
    (change,) = compare(old, next_settings({IO_THREADS: "8"}))
    assert change.status is Status.NO_EFFECT


def test_existing_upper_case_listener_prefix_is_not_reported():
    """The file has a setting that Kafka does not recognize (`unknown`), because its listener name
    is in upper case. The running broker already has that line, so no change is reported."""
    name = "listener.name.SSL.ssl.keystore.location"
    before = running_settings({name: "/a"})
    after = next_settings({}, unknown=frozenset({name}))

    assert compare(before, after) == []


def test_edit_overridden_by_a_synonym_has_no_effect():
    """log.retention.ms overrides log.retention.hours, whether it is in the file or set
    dynamically."""
    (change,) = compare(
        running_settings({RETENTION_MS: "5", RETENTION_HOURS: "9"}),
        next_settings({RETENTION_MS: "5", RETENTION_HOURS: "1"}),
    )
    assert change.status == Status.NO_EFFECT
    assert change.is_risky is False


THIRTY_DAYS = "2592000000"
UNCLEAN = "unclean.leader.election.enable"


def overridden(dynamic, old, new):
    """Return the changes of a file under one cluster-wide setting, such as "log.roll.ms=5"."""
    name, _, value = dynamic.partition("=")
    setting = DynamicSetting(name, value, is_cluster_wide=True)
    return compare(running_settings(old, **{name: setting}), next_settings(new))


@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [
        (RETENTION_HOURS, "1440", f"{RETENTION_MS}=5184000000"),
        (RETENTION_HOURS, "-1", f"{RETENTION_MS}=-1"),
        ("log.retention.minutes", "86400", f"{RETENTION_MS}=5184000000"),
        (RETENTION_MS, "5184000000", f"{RETENTION_MS}=5184000000"),
        ("log.retention.bytes", "-1", "log.retention.bytes=-1"),
        ("log.retention.bytes", "9000000000", "log.retention.bytes=9000000000"),
        ("message.max.bytes", "2592000001", "message.max.bytes=2592000001"),
    ],
)
def test_command_sets_the_dynamic_synonym_in_its_own_unit(name, value, expected):
    (change,) = overridden(f"{synonyms_of(name)[0]}={THIRTY_DAYS}", {}, {name: value})

    assert change.command.endswith(f"--entity-default --add-config {expected}")


def test_line_that_writes_down_the_dynamic_value_in_another_unit_is_no_news():
    assert overridden(f"{RETENTION_MS}={THIRTY_DAYS}", {}, {RETENTION_HOURS: "720"}) == []


@pytest.mark.parametrize(
    ("dynamic", "old", "new", "words"),
    [
        (f"{RETENTION_MS}={THIRTY_DAYS}", {}, {RETENTION_HOURS: "168"}, DELETES),
        # longer than the old line, but shorter than what applies
        (f"{RETENTION_MS}=-1", {RETENTION_HOURS: "24"}, {RETENTION_HOURS: "720"}, DELETES),
        (f"{CLEANUP_POLICY}=compact", {}, {CLEANUP_POLICY: "compact,delete"}, DELETES),
        (f"{MIN_ISR}=2", {MIN_ISR: "2"}, {MIN_ISR: "1"}, "FEWER COPIES"),
        ("log.retention.bytes=9000", {}, {"log.retention.bytes": "1000"}, DELETES),
        (
            f"{RETENTION_MS}=5",
            {RETENTION_MS: "9"},
            {RETENTION_MS: "9", RETENTION_HOURS: "1"},
            "takes precedence",
        ),
    ],
)
def test_overridden_edit_that_would_do_harm_has_no_command(dynamic, old, new, words):
    (change,) = overridden(dynamic, old, new)

    assert (change.status, change.command) == (Status.NO_EFFECT, "")
    assert words in change.note


@pytest.mark.parametrize(
    ("name", "dynamic", "new"),
    [
        ("ssl.truststore.location", "/old.pem", "/new.pem"),
        ("max.connections", "5000", "10"),
        ("log.cleaner.delete.retention.ms", "86400000", "1000"),
        ("advertised.listeners", "PLAINTEXT://a:9092", "PLAINTEXT://b:9092"),
        (MIN_ISR, "2", "3"),
        ("message.max.bytes", "5000000", "1048588"),
        ("message.max.bytes", "5000000", "-1"),
        (UNCLEAN, "false", "true"),
        (IO_THREADS, "8", "17"),
        (IO_THREADS, "8", "3"),
        ("num.network.threads", "8", "4"),
        (RETENTION_MS, "1000", "2000; echo injected"),
        ("broker.rack", "b", "$(echo injected)"),
    ],
)
def test_edit_that_is_not_known_to_be_safe_only_names_the_dynamic_setting(name, dynamic, new):
    (change,) = overridden(f"{name}={dynamic}", {}, {name: new})

    assert (change.status, change.command) == (Status.NO_EFFECT, "")
    assert f"dynamic setting keeps it at {dynamic}" in change.note


KEY_STORE = "ssl.keystore.location"
OF_A = f"listener.name.a.{KEY_STORE}"
OF_B = f"listener.name.b.{KEY_STORE}"


@pytest.mark.parametrize(
    ("protocols", "dynamic", "lines", "status"),
    [
        ("A:SSL,B:SASL_SSL", {OF_A: "/a", OF_B: "/b"}, {}, Status.NO_EFFECT),
        ("A:SSL,B:PLAINTEXT", {OF_A: "/a"}, {}, Status.NO_EFFECT),
        ("A:SSL,B:SSL", {OF_A: "/a"}, {OF_B: "/b"}, Status.NO_EFFECT),
        ("A:SSL,B:SSL", {OF_A: "/a"}, {}, Status.PLANNED),
        ("A:SSL,B:SSL", {OF_A: "/a", OF_B: "/new"}, {}, Status.PLANNED),
        ("A:SSL,B:PLAINTEXT,C:SSL", {OF_A: "/a"}, {}, Status.PLANNED),  # towards the controllers
    ],
)
def test_general_store_has_no_effect_if_every_tls_listener_overrides_it(
    protocols, dynamic, lines, status
):
    lines = lines | {
        "listeners": "A://:9093,B://:9094",
        "controller.listener.names": "C",
        "listener.security.protocol.map": protocols,
    }
    settings = {name: DynamicSetting(name, path, False) for name, path in dynamic.items()}
    running = running_settings(lines | {KEY_STORE: "/old"}, **settings)

    (change,) = compare(running, next_settings(lines | {KEY_STORE: "/new"}))

    assert change.status is status
    assert "listener A at /a" in change.note
    assert not change.is_risky  # with ZooKeeper


def store_changes(old, new, dynamic, roles="broker"):
    lines = {"listeners": "A://:9093", "listener.security.protocol.map": "A:SSL"}
    lines |= {"process.roles": roles} if roles else {}
    settings = {name: DynamicSetting(name, path, False) for name, path in dynamic.items()}
    return compare(running_settings(lines | old, **settings), next_settings(lines | new))


@pytest.mark.parametrize("name", [KEY_STORE, OF_A])
def test_new_key_store_under_a_dynamic_one_is_highlighted_with_kraft(name):
    (change,) = store_changes({name: "/old"}, {name: "/new"}, {OF_A: "/a"})

    assert (change.status, change.is_risky) == (Status.PLANNED, True)
    assert "DISCARD" in change.note
    assert "copy the new store" in change.note
    assert "delet" not in change.note


@pytest.mark.parametrize(
    ("old", "new", "dynamic", "roles"),
    [
        pytest.param({KEY_STORE: "/old"}, {KEY_STORE: "/old"}, "/new", "broker", id="a reload"),
        pytest.param({KEY_STORE: "/old"}, {KEY_STORE: "/new"}, "/new", "broker", id="both"),
        pytest.param({OF_A: "/old"}, {OF_A: "/new"}, "/new", "broker", id="both, own line"),
        pytest.param({KEY_STORE: "/old"}, {KEY_STORE: "/new"}, "/./new", "broker", id="both, /./"),
        pytest.param({OF_A: "/old"}, {OF_A: "/new"}, "/./new", "broker", id="own line, /./"),
        pytest.param({KEY_STORE: "/old"}, {KEY_STORE: "/./old"}, "/a", "broker", id="same path"),
        pytest.param({OF_A: "/old"}, {OF_A: "/new"}, "/a", "", id="ZooKeeper"),
        pytest.param({KEY_STORE: "/old"}, {}, "/a", "broker", id="no new store"),
        pytest.param(
            {KEY_STORE: "/old", OF_A: "/own"},
            {KEY_STORE: "/new", OF_A: "/own"},
            "/a",
            "broker",
            id="the listener does not use the general store",
        ),
    ],
)
def test_sound_edit_of_a_key_store_is_not_highlighted(old, new, dynamic, roles):
    changes = store_changes(old, new, {OF_A: dynamic}, roles)

    assert [change for change in changes if change.is_risky] == []


def test_new_trust_store_under_a_dynamic_one_has_no_effect():
    name = "listener.name.a.ssl.truststore.location"

    (change,) = store_changes({name: "/old"}, {name: "/new"}, {name: "/a"})

    assert (change.status, change.is_risky) == (Status.NO_EFFECT, False)


@pytest.mark.parametrize(
    ("old", "new", "expected_names"),
    [
        pytest.param(
            {RETENTION_HOURS: "720"}, {}, [RETENTION_HOURS], id="long retention is removed"
        ),
        pytest.param(
            {RETENTION_HOURS: "-1"}, {}, [RETENTION_HOURS], id="unlimited retention is removed"
        ),
        pytest.param(
            {RETENTION_MS: "-1", RETENTION_HOURS: "168"},
            {RETENTION_HOURS: "168"},
            [RETENTION_MS],
            id="removed ms uncovers the hours",
        ),
        pytest.param(
            {RETENTION_MS: "-1"},
            {RETENTION_HOURS: "168"},
            [RETENTION_MS],
            id="ms is replaced by the default hours",
        ),
        pytest.param({CLEANUP_POLICY: "compact"}, {}, [CLEANUP_POLICY], id="compaction is removed"),
        pytest.param(
            {RETENTION_HOURS: "720"},
            {RETENTION_HOURS: "168"},
            [],
            id="retention is edited to the default",
        ),
        pytest.param({RETENTION_HOURS: "24"}, {}, [], id="short retention is removed"),
        pytest.param(
            {RETENTION_HOURS: "720"}, {RETENTION_MS: "1000"}, [], id="hours are replaced by ms"
        ),
        pytest.param(
            {RETENTION_MS: "-1", RETENTION_HOURS: "168"},
            {RETENTION_HOURS: "24"},
            [],
            id="ms is removed and hours are edited",
        ),
        pytest.param(
            {RETENTION_MS: "1000", RETENTION_HOURS: "720"},
            {RETENTION_MS: "1000"},
            [],
            id="overridden hours are removed",
        ),
        pytest.param(
            {CLEANUP_POLICY: "compact"}, {CLEANUP_POLICY: "delete"}, [], id="policy is edited"
        ),
        pytest.param({"log.retention.bytes": "100"}, {}, [], id="size limit is removed"),
        pytest.param(
            {RETENTION_HOURS: "720", IO_THREADS: "3"},
            {RETENTION_HOURS: "168"},
            [RETENTION_HOURS],
            id="retention is reset and another line is gone",
        ),
        pytest.param(
            {RETENTION_HOURS: "720", IO_THREADS: "3"},
            {RETENTION_HOURS: "24"},
            [],
            id="retention is edited and another line is gone",
        ),
        pytest.param(
            {RETENTION_HOURS: "720", "broker.id": "1"},
            {RETENTION_HOURS: "168"},
            [],
            id="retention is reset and only broker.id is gone",
        ),
        pytest.param(
            {CLEANUP_POLICY: "compact", IO_THREADS: "3"},
            {CLEANUP_POLICY: "delete"},
            [CLEANUP_POLICY],
            id="policy is reset and another line is gone",
        ),
        pytest.param({"log.dirs": "/a"}, {}, ["log.dirs"], id="log.dirs is removed"),
        pytest.param({"log.dir": "/a"}, {}, ["log.dir"], id="log.dir is removed"),
        pytest.param(
            {"log.dirs": "/a", IO_THREADS: "3"},
            {"log.dirs": "/tmp/kraft-broker-logs"},
            ["log.dirs"],
            id="sample directory and another line is gone",
        ),
        pytest.param({"log.dirs": "/a"}, {"log.dir": "/a"}, [], id="directory moves to a synonym"),
        pytest.param(
            {"log.dirs": "/a,/b", IO_THREADS: "3"},
            {"log.dirs": "/a"},
            [],
            id="one of two directories is removed",
        ),
        pytest.param(
            KRAFT_FILE | {METADATA_DIR: "/m"},
            KRAFT_FILE,
            [METADATA_DIR],
            id="metadata directory is removed",
        ),
        pytest.param(
            KRAFT_FILE | {METADATA_DIR: "/a/"},
            KRAFT_FILE,
            [],
            id="metadata directory was the log directory",
        ),
        pytest.param({METADATA_DIR: "/m"}, {}, [], id="ZooKeeper mode has no metadata directory"),
        pytest.param(
            {OFFSETS_RETENTION: "20160"},
            {},
            [OFFSETS_RETENTION],
            id="long offsets retention is removed",
        ),
        pytest.param({OFFSETS_RETENTION: "60"}, {}, [], id="short offsets retention is removed"),
        pytest.param({CLIENT_AUTH: "required"}, {}, [], id="client authentication deletes no data"),
        pytest.param(
            OPERATOR_FILE,
            KAFKA_SAMPLE_FILE,
            [RETENTION_HOURS, "log.dirs"],
            id="file is replaced by the sample",
        ),
        pytest.param(
            OPERATOR_FILE,
            OPERATOR_FILE | {RETENTION_HOURS: "168", IO_THREADS: "16"},
            [],
            id="two values are edited",
        ),
        pytest.param(
            OPERATOR_FILE,
            OPERATOR_FILE | {"log.dirs": "/tmp/kafka-logs"},
            [],
            id="only log.dirs is edited",
        ),
        pytest.param(
            {RETENTION_HOURS: "720", "node.id": "2"},
            {RETENTION_HOURS: "168", "node.id": "1"},
            [RETENTION_HOURS],
            id="retention is reset and the node id changes",
        ),
        pytest.param(
            {RETENTION_HOURS: "720", "broker.id": "2"},
            {RETENTION_HOURS: "168", "node.id": "2"},
            [],
            id="broker.id becomes node.id",
        ),
        pytest.param(
            {RETENTION_HOURS: "720"},
            {RETENTION_HOURS: "168", "broker.id": "1001"},
            [],
            id="broker.id is added",
        ),
        pytest.param(
            {"log.dirs": "/a", "broker.id": "2"},
            {"log.dirs": "/b", "broker.id": "0"},
            ["log.dirs"],
            id="directory and broker id change",
        ),
    ],
)
def test_only_a_lost_line_that_deletes_data_is_refused(old, new, expected_names):
    """The properties file changes from `old` to `new`. The tool refuses the restart if a line is
    lost and Kafka would lose data as a result. A deliberate edit is allowed.

    A line is lost if it was removed. It is also lost if it has a default or sample value in a file
    that looks replaced. A file looks replaced if, for example, another line is gone or the node id
    has changed.

    By default, Kafka uses the "delete" policy, keeps records for 168 hours, and keeps offsets for
    10080 minutes."""
    refused_lines = lost_lines(running_settings(old), next_settings(new))
    assert [line.line for line in refused_lines] == [
        f"{name}={old[name]}" for name in expected_names
    ]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ({RETENTION_HOURS: "720", IO_THREADS: "3"}, {RETENTION_HOURS: "168"}),
        ({RETENTION_MS: "-1"}, {}),
        ({CLEANUP_POLICY: "compact"}, {}),
        ({OFFSETS_RETENTION: "20160"}, {}),
        ({"log.dirs": "/a"}, {}),
        (KRAFT_FILE | {METADATA_DIR: "/m"}, KRAFT_FILE),
    ],
)
def test_adding_the_suggested_line_resolves_the_refusal(old, new):
    """Each new file has lost a line, so the tool refuses the restart. The refusal suggests a line
    (`intended`) that confirms the change as deliberate. The tool must accept the file once that
    line is added."""
    (lost_line,) = lost_lines(running_settings(old), next_settings(new))
    name, value = lost_line.intended.split("=")
    assert not lost_lines(running_settings(old), next_settings(new | {name: value}))


@pytest.mark.parametrize(
    ("planned", "is_lost"),
    [
        ({RETENTION_HOURS: "720", IO_THREADS: "3"}, True),
        ({RETENTION_HOURS: "168", IO_THREADS: "3"}, False),
        ({RETENTION_HOURS: "720"}, False),
    ],
    ids=["plan showed no change", "plan showed the default", "plan showed the removed line"],
)
def test_change_that_the_plan_showed_is_not_refused_later(planned, is_lost):
    """The new file resets the retention to Kafka's default of 168 hours, and also lacks IO_THREADS.
    Together, these changes suggest that the file was replaced, so the tool refuses the restart.

    `planned` is the file at the time of the plan. The tool accepts any change that the plan showed.
    The other change alone does not cause a refusal."""
    before = running_settings({RETENTION_HOURS: "720", IO_THREADS: "3"})
    refused_lines = lost_lines(
        before, after=next_settings({RETENTION_HOURS: "168"}), planned=next_settings(planned)
    )
    assert bool(refused_lines) == is_lost


@pytest.mark.parametrize(
    ("old", "damaged_file", "later_file", "expected_still_lost"),
    [
        pytest.param(
            {RETENTION_MS: "-1", RETENTION_HOURS: "168"},
            {RETENTION_HOURS: "168"},
            {RETENTION_HOURS: "168"},
            True,
            id="line is still missing",
        ),
        pytest.param(
            {RETENTION_MS: "-1", RETENTION_HOURS: "168"},
            {RETENTION_HOURS: "168"},
            {RETENTION_MS: "-1", RETENTION_HOURS: "168"},
            False,
            id="line is restored",
        ),
        pytest.param(
            {RETENTION_HOURS: "720", IO_THREADS: "3"},
            {RETENTION_HOURS: "168"},
            {},
            True,
            id="reset line is then removed",
        ),
        pytest.param(
            {CLEANUP_POLICY: "compact", IO_THREADS: "3"},
            {CLEANUP_POLICY: "delete"},
            {CLEANUP_POLICY: "delete"},
            True,
            id="policy is still reset",
        ),
        pytest.param(
            {CLEANUP_POLICY: "compact"},
            {},
            {CLEANUP_POLICY: "delete"},
            False,
            id="operator sets the default explicitly",
        ),
        pytest.param(
            {OFFSETS_RETENTION: "20160", IO_THREADS: "3"},
            {OFFSETS_RETENTION: "10080"},
            {OFFSETS_RETENTION: "10080"},
            True,
            id="offsets retention is still reset",
        ),
        pytest.param(
            OPERATOR_FILE | {RETENTION_HOURS: "168"},
            KAFKA_SAMPLE_FILE,
            KAFKA_SAMPLE_FILE,
            True,
            id="sample file is still in place",
        ),
    ],
)
def test_line_stays_lost_until_an_operator_sets_a_value(
    old, damaged_file, later_file, expected_still_lost
):
    """A broker's properties file goes through three versions: `old`, `damaged_file` and
    `later_file`. The damaged file has lost a line that protects data. The line stays lost until an
    operator restores it or chooses a new value. A value that was already in the damaged file is not
    such a choice.

    The "reset" cases set the line to Kafka's default. The tool treats that as a loss only if the
    whole file looks replaced, so these cases also remove IO_THREADS."""
    (lost_line,) = lost_lines(running_settings(old), next_settings(damaged_file))
    assert is_still_lost(lost_line, running_settings(later_file)) == expected_still_lost


def test_line_is_not_lost_if_a_config_provider_or_dynamic_setting_supplies_it():
    provided = next_settings({}, hidden=frozenset({RETENTION_HOURS}))
    assert not lost_lines(running_settings({RETENTION_HOURS: "720"}), provided)

    overridden = running_settings(
        {RETENTION_HOURS: "720"},
        log_retention_ms=DynamicSetting(RETENTION_MS, "5", is_cluster_wide=True),
    )
    assert not lost_lines(overridden, next_settings({}))


@pytest.mark.parametrize(
    ("static", "expected_topics"),
    [
        ({RETENTION_HOURS: "720"}, ["both", "plain"]),
        ({CLEANUP_POLICY: "compact"}, ["own-retention", "plain"]),
    ],
)
def test_topic_with_its_own_value_is_not_at_risk(static, expected_topics):
    """The setting in `static` disappears from the broker's file. A topic is not at risk if it
    overrides that setting. A topic whose policy is only "compact" is not at risk either, because
    retention does not delete its records."""
    topics = {
        "plain": {},
        "both": {"cleanup.policy": "compact,delete"},
        "own-retention": {"retention.ms": "5"},
        "__consumer_offsets": {"cleanup.policy": "compact"},
    }
    before = running_settings(static)
    after = next_settings({})
    (lost_line,) = lost_lines(before, after)

    assert topics_at_risk(lost_line, topics, before, after) == expected_topics


def test_outcome_separates_applied_missing_and_unplanned_changes():
    """The plan has an upgrade, two edits and a misspelled setting. After the restart, only the
    thread count is as planned, and the rack has changed unexpectedly. The upgrade is not a setting,
    so its status stays PLANNED."""
    before = running_settings({IO_THREADS: "3", RETENTION_HOURS: "24", "broker.rack": "a"})
    plan = next_settings(
        {IO_THREADS: "6", RETENTION_HOURS: "48", "broker.rack": "a"},
        unknown=frozenset({"num.io.thread"}),
    )
    planned = [Change("Kafka", old="3.9", new="4.1", is_setting=False), *compare(before, plan)]
    # Kafka lists the misspelled setting without a value.
    after = running_settings(
        {IO_THREADS: "6", RETENTION_HOURS: "24", "broker.rack": "b", "num.io.thread": None}
    )
    changes = with_outcome(planned, compare(before, as_read_at_start(after, plan)))

    assert {change.name: change.status for change in changes} == {
        "Kafka": Status.PLANNED,
        IO_THREADS: Status.APPLIED,
        RETENTION_HOURS: Status.NOT_APPLIED,
        "num.io.thread": Status.NO_EFFECT,
        "broker.rack": Status.UNPLANNED,
    }


def test_value_from_a_config_provider_stays_hidden_after_the_restart():
    """The broker uses a config provider, so any text value may be a secret. A restart changes the
    rack and the thread count. The tool reports only the thread count, because that is a number.

    "config.providers" is set, but Kafka hides its value and returns None."""
    before = running_settings({"config.providers": None, "broker.rack": "old secret"})
    after = running_settings(
        {"config.providers": None, "broker.rack": "new secret", IO_THREADS: "6"}
    )
    changes = compare(before, as_read_at_start(after, planned=None))

    assert [change.name for change in changes] == [IO_THREADS]


def test_setting_from_a_config_provider_is_not_reported_as_removed():
    """The host does not reveal the value, but the line is still in the file."""
    before = running_settings({"broker.rack": "a"})

    assert compare(before, next_settings({}, hidden=frozenset({"broker.rack"}))) == []


def test_password_that_appears_at_the_restart_is_reported_without_its_value():
    after = running_settings({"ssl.key.password": None})

    (change,) = compare(running_settings({}), as_read_at_start(after, planned=None))

    assert (change.name, change.old, change.new) == ("ssl.key.password", NOT_SET, HIDDEN)


def test_unchanged_line_that_takes_over_from_a_lost_one_is_not_an_edit():
    """log.retention.ms has hidden the shorter log.retention.hours until now."""
    before = running_settings({RETENTION_MS: "-1", RETENTION_HOURS: "24"})

    (lost,) = lost_lines(before, next_settings({RETENTION_HOURS: "24"}))

    assert lost.line == f"{RETENTION_MS}=-1"
    assert lost.harm.startswith(f"the line {RETENTION_HOURS}=24")


def test_lost_line_names_the_default_that_would_apply():
    (lost,) = lost_lines(running_settings({RETENTION_HOURS: "720"}), next_settings({}))

    assert lost.harm.startswith(f"the default {RETENTION_HOURS}=168")


@pytest.mark.parametrize(
    ("name", "old", "new", "harm"),
    [
        (RETENTION_MS, "1000", "0", DELETES),
        (MIN_ISR, "2", "2", ""),
        (CLEANUP_POLICY, None, "delete", ""),  # the old value is hidden
        (CLEANUP_POLICY, "compact,delete", "delete", ""),
        (CLEANUP_POLICY, "compact", "compact", ""),
        ("authorizer.class.name", "", "", ""),
        (CLIENT_AUTH, "requested", "none", ""),
        (TIERED_STORAGE, "false", "false", ""),
        (TIERED_STORAGE, "true", "TRUE", ""),
    ],
)
def test_harm_is_reported_only_if_something_is_lost(name, old, new, harm):
    assert describe_harm(name, running_settings({name: old}), next_settings({name: new})) == harm


@pytest.mark.parametrize(("old_roles", "new_roles"), [("", "broker"), ("broker", "")])
def test_metadata_log_may_move_in_a_migration_to_or_from_kraft(old_roles, new_roles):
    running = running_settings({"process.roles": old_roles, METADATA_DIR: "/meta"})
    assert lost_lines(running, next_settings({"process.roles": new_roles})) == []


def test_shorter_default_of_a_new_kafka_is_not_a_lost_line():
    running = RunningSettings({}, {**DEFAULTS, RETENTION_HOURS: "720"})
    assert lost_lines(running, next_settings({})) == []


@pytest.mark.parametrize(
    ("line", "intended", "fallback"),
    [
        ({RETENTION_HOURS: "720"}, "log.retention.ms=604800000", "the default log.retention.hours"),
        ({METADATA_DIR: "/meta"}, "metadata.log.dir=/a", "the first log directory"),
    ],
)
def test_line_that_is_offered_has_the_same_effect_as_the_loss(line, intended, fallback):
    (lost,) = lost_lines(running_settings(KRAFT_FILE | line), next_settings(KRAFT_FILE))

    assert lost.intended == intended
    assert lost.harm.startswith(fallback)


@pytest.mark.parametrize(
    ("value", "is_lost"),
    [("/tmp/kraft-broker-logs", False), ("/tmp/kraft-combined-logs", True), (None, False)],
    ids=["restored", "another sample", "hidden"],
)
def test_log_directory_of_a_sample_file_is_a_repair_only_if_it_was_the_lost_one(value, is_lost):
    lost = LostLine("log.dirs=/tmp/kraft-broker-logs", "", intended="log.dirs=/tmp/kafka-logs")
    assert is_still_lost(lost, running_settings({"log.dirs": value})) == is_lost


@pytest.mark.parametrize(("dynamic_policy", "at_risk"), [(None, []), ("delete", ["orders"])])
def test_compaction_in_the_file_protects_topics_unless_it_is_overridden(dynamic_policy, at_risk):
    override = DynamicSetting(CLEANUP_POLICY, dynamic_policy, is_cluster_wide=True)
    running = RunningSettings({}, DEFAULTS, {CLEANUP_POLICY: override} if dynamic_policy else {})
    lost = LostLine("log.retention.hours=720", "", "", topic_setting="retention.ms")
    upcoming = next_settings({CLEANUP_POLICY: "compact"})

    assert topics_at_risk(lost, {"orders": {}}, running, upcoming) == at_risk


@pytest.mark.parametrize(("node_id", "is_change"), [("1", False), ("2", True)])
def test_node_id_that_kafka_3_derives_from_broker_id_is_no_change(node_id, is_change):
    after = running_settings({"broker.id": "1", "node.id": node_id})

    changes = compare(running_settings({"broker.id": "1"}), as_read_at_start(after, None))

    assert bool(changes) is is_change


@pytest.mark.parametrize(
    ("edits", "is_risky"),
    [
        ({"zookeeper.connect": "zk4:2181,zk5:2181/kafka"}, True),
        ({"zookeeper.connect": "zk1:2281,zk2:2281/kafka"}, True),
        ({"zookeeper.connect": "zk1:2281,zk2:2281/kafka", ENSEMBLE_TLS: "true"}, False),
        ({"zookeeper.connect": "zk4:2281/kafka", ENSEMBLE_TLS: "true"}, True),
        ({"zookeeper.connect": "zk1:2181,zk2:2181,zk3:2181/kafka"}, False),
        ({"zookeeper.connect": "zk4:2181, ZK2/kafka"}, False),
        ({"zookeeper.connect": "zk1.example.com:2181/kafka"}, False),
        ({"zookeeper.connect": "zk1.example.com:2182/kafka"}, True),
        ({}, False),  # a migration to KRaft removes the line
    ],
)
def test_move_to_another_ensemble_is_risky(edits, is_risky):
    running = running_settings({"zookeeper.connect": "zk1:2181,zk2:2181/kafka"})

    change = compare(running, next_settings(edits))[0]

    assert (change.name, change.is_risky) == ("zookeeper.connect", is_risky)


@pytest.mark.parametrize(
    ("old", "new", "is_risky"),
    [("zk1.a.example", "zk1", False), ("zk1.a.example", "zk1.b.example", True)],
)
def test_server_in_another_domain_is_another_server(old, new, is_risky):
    running = running_settings({"zookeeper.connect": old})

    assert compare(running, next_settings({"zookeeper.connect": new}))[0].is_risky is is_risky


def test_other_port_is_another_ensemble_if_tls_was_already_on():
    running = running_settings({"zookeeper.connect": "zk1:2281", ENSEMBLE_TLS: "true"})
    after = next_settings({"zookeeper.connect": "zk1:2282", ENSEMBLE_TLS: "true"})

    (change,) = compare(running, after)

    assert change.is_risky


def test_first_ensemble_of_a_node_is_not_a_move():
    running = running_settings({"zookeeper.connect": ""})

    (change,) = compare(running, next_settings({"zookeeper.connect": "zk1:2181"}))

    assert not change.is_risky


def test_topic_whose_settings_are_unknown_is_at_risk_of_a_lost_retention():
    lost = LostLine(f"{RETENTION_HOURS}=720", topic_setting="retention.ms")
    topics = {"denied": None, "own": {"retention.ms": "1000"}}

    assert topics_at_risk(lost, topics, running_settings({}), next_settings({})) == ["denied"]
