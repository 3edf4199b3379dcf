"""The plan prints a kafka-configs.sh command only if it is safe for every broker and topic."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.registry.kafka.client import Minimums
from tests.support.worlds.settings_world import SettingsWorld

MAX_BYTES = "message.max.bytes"
MIN_ISR = "min.insync.replicas"
HOURS = {"log.retention.hours": "720"}
COMMAND = "--add-config"


def plan(world, running=None):
    """Return the plan. The brokers have these ``running`` versions, whatever is installed."""
    for server, version in zip(world.servers, running or (), strict=False):
        server.version = version
    world.make_roll()
    return world.output


def with_higher_max_bytes(lines, version):
    world = SettingsWorld(lines, version=version)
    world.dynamic = {MAX_BYTES: "2000000"}
    world.edit({MAX_BYTES: "5000000"})
    return world


@pytest.mark.parametrize(
    ("version", "lines", "has_command"),
    [
        ("3.7.1", HOURS, False),
        ("3.8.0", {"log.retention.hours": "-1"}, False),
        ("3.6.1", {"log.retention.hours": "24"}, False),
        ("7.4.0-ccs", HOURS, False),
        ("7.9.0-ccs", HOURS, True),
        ("3.7.2", HOURS, True),
        ("3.7.1", {"log.retention.hours": "168"}, True),
        ("3.7.1", {"log.retention.ms": "2592000000"}, True),
    ],
)
def test_no_command_lets_an_old_kafka_reset_its_retention(version, lines, has_command):
    output = plan(with_higher_max_bytes(lines, version))

    assert (COMMAND in output) is has_command
    assert ("KAFKA-17584" in output) is not has_command


@pytest.mark.parametrize(
    ("running", "has_command"),
    [
        (["3.9.1", "3.6.1", "3.6.1"], False),
        (["3.6.1"] * 3, False),
        (["3.9.1", "7.4.0", "3.9.1"], False),
        (["3.9.1", "3.8.1", "3.8.1"], True),
    ],
)
def test_oldest_running_version_decides(running, has_command):
    output = plan(with_higher_max_bytes(HOURS, "3.9.1"), running)

    assert (COMMAND in output) is has_command


@pytest.mark.parametrize("is_same_release", [True, False])
def test_broker_outside_the_plan_may_be_old_if_it_knows_other_settings(is_same_release):
    world = with_higher_max_bytes(HOURS, "3.9.1")
    world.arguments = ("--broker-ids=1",)
    read = world.registry.running_settings
    older = replace(read(3), defaults={"log.retention.hours": "168"})
    world.registry.running_settings = lambda node_id: (
        older if node_id == 3 and not is_same_release else read(node_id)
    )

    assert (COMMAND in plan(world)) is is_same_release


def with_low_min_isr(in_file, version="4.1.1", minimums=None):
    """The cluster-wide value is one below that of the files, and the topic has three replicas."""
    world = SettingsWorld(HOURS | {MIN_ISR: str(in_file)}, version=version, replication_factor=3)
    world.dynamic = {MIN_ISR: str(in_file - 1)}
    inherited = Minimums({"topic": in_file - 1}, of_cluster=frozenset({"topic"}))
    world.registry.client.minimums = lambda *_: minimums or inherited
    return world


@pytest.mark.parametrize(
    ("version", "has_command"), [("4.1.1", True), ("3.3.2", False), ("", False)]
)
def test_running_version_decides_if_the_files_cannot_be_read(version, has_command):
    world = with_low_min_isr(2)
    world.can_read_files = False

    output = plan(world, [version] * 3)

    assert (f"{COMMAND} {MIN_ISR}=2" in output) is has_command
    assert ("KAFKA-17584" in output) is not has_command


@pytest.mark.parametrize(
    ("minimums", "words"),
    [
        (None, "acks=all: topic"),
        (Minimums({}, unknown="an ACL is missing"), "check for topics with 3 replicas"),
        (Minimums({"topic": 2}), f"{COMMAND} {MIN_ISR}=3"),  # its own value
    ],
)
def test_min_isr_has_a_command_only_if_it_harms_no_topic(minimums, words):
    output = plan(with_low_min_isr(3, minimums=minimums))

    assert words in output
    assert (COMMAND in output) is (COMMAND in words)


@pytest.mark.parametrize(
    ("versions", "has_command"), [(["3.9.1"] * 3, True), (["3.9.1", "3.6.1"], False)]
)
def test_min_isr_above_the_replicas_harms_only_without_the_cap(versions, has_command):
    world = SettingsWorld({MIN_ISR: "4"}, replication_factor=3)
    world.dynamic = {MIN_ISR: "3"}
    world.registry.client.minimums = lambda *_: Minimums({"topic": 3}, of_cluster={"topic"})

    assert (f"{COMMAND} {MIN_ISR}=4" in plan(world, versions)) is has_command
