"""Which edits of the listeners are risky, and which similar ones are not."""

import pytest

from kafka_rolling_restart.model.changes import DynamicSetting, RunningSettings
from kafka_rolling_restart.model.next_settings import Definition, NextSettings
from kafka_rolling_restart.rules.changes import as_read_at_start, compare
from kafka_rolling_restart.rules.hazards import find_lost_lines, find_other_harms
from kafka_rolling_restart.rules.listeners import find_harmful_old_lines, find_old_address_lines

BOUND = "listeners"
ADVERTISED = "advertised.listeners"
NAME = "inter.broker.listener.name"
PROTOCOL = "security.inter.broker.protocol"
MAP = "listener.security.protocol.map"
ANY = "PLAINTEXT://:9092"
REMOTE = "PLAINTEXT://kafka1:9092"
LOCAL = "PLAINTEXT://localhost:9092"
BOTH = f"{REMOTE}, SSL://kafka1:9094"
TLS = "SSL://kafka1:9094"
PLAIN = {BOUND: ANY, ADVERTISED: REMOTE}
NAMED = {BOUND: "IN://:9092,OUT://:9094", NAME: "in", MAP: "OUT:SSL, in : PLAINTEXT"}
NO_CONNECTION = "CANNOT CONNECT"
OTHER_ADDRESS = "ANOTHER ADDRESS"
NO_REPLICATION = "CANNOT REPLICATE"
KEEP_OLD = "remove it in a later roll"

# The running file, the edits, and the harm of the first edit. None removes a line.
RISKY = {
    "advertises localhost": (PLAIN, {ADVERTISED: LOCAL}, NO_CONNECTION),
    "had only defaults": ({}, {ADVERTISED: "plaintext://LocalHost:9092"}, NO_CONNECTION),
    "binds loopback": (PLAIN, {BOUND: "PLAINTEXT://127.0.1.1:9092"}, NO_CONNECTION),
    "one of two, IPv6": ({BOUND: BOTH}, {BOUND: f"{REMOTE},SSL://[::1]:9094"}, NO_CONNECTION),
    "controller listener": (
        PLAIN | {BOUND: f"{ANY},CONTROLLER://:9093"},
        {BOUND: f"{ANY},CONTROLLER://localhost:9093"},
        NO_CONNECTION,
    ),
    "line is gone": (PLAIN, {ADVERTISED: None}, OTHER_ADDRESS),
    "one forwarded port is gone": (
        {BOUND: BOTH, ADVERTISED: BOTH.replace("9094", "443")},
        {ADVERTISED: None},
        OTHER_ADDRESS,
    ),
    "added and chosen by name": ({BOUND: REMOTE}, {NAME: "SSL", BOUND: BOTH}, NO_REPLICATION),
    "added and chosen by protocol": ({}, {PROTOCOL: "SSL", BOUND: BOTH}, NO_REPLICATION),
    "was not advertised": (PLAIN | {BOUND: BOTH}, {NAME: "SSL", ADVERTISED: BOTH}, NO_REPLICATION),
    "back to the default": (NAMED, {NAME: None, BOUND: ANY, MAP: None}, NO_REPLICATION),
    "switched by name and removed": ({BOUND: BOTH}, {NAME: "SSL", BOUND: TLS}, KEEP_OLD),
    "switched by protocol and removed": ({BOUND: BOTH}, {PROTOCOL: "SSL", BOUND: TLS}, KEEP_OLD),
    "switched and no longer advertised": ({BOUND: BOTH}, {NAME: "SSL", ADVERTISED: TLS}, KEEP_OLD),
    "new protocol": (NAMED, {MAP: "OUT:SSL,IN:SSL"}, NO_REPLICATION),
    "new protocol of the default": (PLAIN, {MAP: "PLAINTEXT:SSL"}, NO_REPLICATION),
    "added with a protocol": (
        NAMED,
        {NAME: "NEW", BOUND: f"{NAMED[BOUND]},NEW://:9095", MAP: f"{NAMED[MAP]},NEW:SSL"},
        NO_REPLICATION,
    ),
}
SOUND = {
    "new listener on loopback": (PLAIN, {BOUND: f"{ANY},SSL://localhost:9094"}),
    "was on loopback": ({BOUND: LOCAL}, {ADVERTISED: "PLAINTEXT://127.0.0.1:9092"}),
    "was advertised on loopback": ({BOUND: ANY, ADVERTISED: LOCAL}, {BOUND: LOCAL}),
    "stays behind a proxy": (PLAIN | {BOUND: LOCAL}, {BOUND: f"{LOCAL},SSL://:9094"}),
    "another host": (PLAIN, {ADVERTISED: "PLAINTEXT://192.0.2.1:9092"}),
    "redundant line is gone": (PLAIN | {BOUND: REMOTE.upper()}, {ADVERTISED: None}),
    "mistaken line is gone": (PLAIN | {ADVERTISED: LOCAL}, {ADVERTISED: None}),
    "first roll": ({BOUND: REMOTE}, {BOUND: BOTH, MAP: "SSL:SSL,PLAINTEXT:PLAINTEXT"}),
    "second roll by name": ({BOUND: BOTH, PROTOCOL: "PLAINTEXT"}, {NAME: "SSL", PROTOCOL: None}),
    "second roll by protocol": ({BOUND: BOTH}, {PROTOCOL: "SSL"}),
    "third roll": ({BOUND: BOTH, NAME: "SSL"}, {BOUND: "SSL://kafka1:9094", MAP: "SSL:SSL"}),
    "switched while a third listener is removed": (
        {BOUND: f"{BOTH},SASL_SSL://:9095"},
        {NAME: "SSL", BOUND: BOTH},
    ),
    "protocol for clients": (NAMED, {MAP: "OUT:SASL_SSL,IN:PLAINTEXT"}),
}


def edited(file, edits):
    return NextSettings({name: value for name, value in (file | edits).items() if value})


def risky_changes(running, upcoming):
    return [change for change in compare(running, upcoming) if change.is_risky]


@pytest.mark.parametrize("case", RISKY)
def test_edit_that_cuts_a_broker_off_is_risky_but_not_refused(case):
    file, edits, harm = RISKY[case]
    running = RunningSettings(file)
    upcoming = edited(file, edits)

    (change,) = risky_changes(running, upcoming)

    assert change.name == next(iter(edits))
    assert change.note.count(harm) == 1
    assert not list(find_lost_lines(running, upcoming))


@pytest.mark.parametrize("case", SOUND)
def test_sound_edit_is_an_ordinary_change(case):
    file, edits = SOUND[case]

    changes = compare(RunningSettings(file), edited(file, edits))

    assert {change.name: change.is_risky for change in changes} == dict.fromkeys(edits, False)


@pytest.mark.parametrize("provided", [BOUND, ADVERTISED, NAME, MAP])
def test_unchanged_file_with_a_config_provider_is_silent(provided):
    file = NAMED | {ADVERTISED: "IN://kafka1:9092,OUT://localhost:9094", "config.providers": "env"}
    running = RunningSettings(file)
    planned = NextSettings(edited(file, {provided: None}).values, hidden=frozenset([provided]))

    for upcoming in (planned, as_read_at_start(running, planned), as_read_at_start(running, None)):
        assert compare(running, upcoming) == []
        assert find_other_harms(running, upcoming) == {}


def test_switch_to_a_listener_that_was_added_dynamically_is_sound():
    dynamic = {name: DynamicSetting(name, BOTH, False) for name in (BOUND, ADVERTISED)}

    running = RunningSettings(PLAIN, overridden_by=dynamic)

    assert risky_changes(running, edited(PLAIN, {NAME: "SSL"})) == []


HOST, ADVERTISED_HOST, ADVERTISED_PORT = "host.name", "advertised.host.name", "advertised.port"
# The old address lines of a broker on Kafka 2, its other lines, the lines that are added for the
# upgrade, and those of the old lines that get a warning. The machine's own name is kafka1.
UPGRADES = {
    "own port and name": (
        {"port": "9093", ADVERTISED_HOST: "k"},
        {},
        {},
        {"port", ADVERTISED_HOST},
    ),
    "bound to an address": ({HOST: "10.0.0.1", "port": "9092"}, {}, {}, {HOST}),
    "forwarded port": ({ADVERTISED_PORT: "443"}, {BOUND: ANY}, {}, {ADVERTISED_PORT}),
    "own name instead of an address": (
        {ADVERTISED_HOST: "kafka1"},
        {BOUND: "PLAINTEXT://10.0.0.1:9092"},
        {},
        {ADVERTISED_HOST},
    ),
    "listens elsewhere": ({"port": "9093"}, {ADVERTISED: "PLAINTEXT://k:9093"}, {}, {"port"}),
    "only listeners is added": ({ADVERTISED_HOST: "k"}, {}, {BOUND: ANY}, {ADVERTISED_HOST}),
    "defaults": ({"port": "9092", ADVERTISED_HOST: "Kafka1", HOST: "0.0.0.0"}, {}, {}, set()),
    "listeners wins": ({"port": "9093", HOST: "k"}, {BOUND: ANY}, {}, set()),
    "advertised.listeners wins": ({ADVERTISED_HOST: "k"}, PLAIN, {}, set()),
    "both are added": ({"port": "9093", ADVERTISED_HOST: "k"}, {}, PLAIN, set()),
    "listeners has the address": ({HOST: "k"}, {}, {BOUND: "PLAINTEXT://k:9092"}, set()),
}


@pytest.mark.parametrize("case", UPGRADES)
@pytest.mark.parametrize("are_old_lines_kept", [True, False])
def test_upgrade_from_kafka_2_warns_only_if_the_address_changes(case, are_old_lines_kept):
    old_lines, other_lines, added, risky = UPGRADES[case]
    unknown = frozenset(old_lines if are_old_lines_kept else ())
    upcoming = NextSettings(other_lines | added, unknown=unknown, machine_name="kafka1")

    changes = compare(RunningSettings(old_lines | other_lines), upcoming, is_upgrade=True)

    assert {change.name for change in changes if change.is_risky} == risky


def test_upgrade_within_kafka_2_keeps_the_old_address_lines():
    file = {"port": "9093", ADVERTISED_HOST: "k"}
    upcoming = NextSettings(file, definitions=dict.fromkeys(file, Definition("STRING")))

    assert compare(RunningSettings(file), upcoming, is_upgrade=True) == []


def test_broker_with_advertised_listeners_takes_no_address_from_the_old_lines():
    assert find_old_address_lines(RunningSettings({ADVERTISED_HOST: "k"} | PLAIN)) == []


def test_old_port_is_harmless_if_listeners_is_dynamic_and_a_password_has_no_value():
    dynamic = {BOUND: DynamicSetting(BOUND, "PLAINTEXT://:9093", False)}
    running = RunningSettings({"port": "9093", "ssl.key.password": None}, overridden_by=dynamic)

    assert find_harmful_old_lines(running, NextSettings()) == set()
