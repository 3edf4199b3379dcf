"""The recovery marker tells the next run what a killed run left unfinished."""

import json
import logging
from collections.abc import Collection
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest

from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import DataLoss, LossKind, LostLine
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.roll.marker import (
    MAX_MARKER_CHARS,
    Lockout,
    RecordedLoss,
    RecordedSettings,
    RecoveryMarker,
    UnfinishedRestart,
    describe_back,
    describe_left_down,
    load,
    read,
    text_of,
)
from kafka_rolling_restart.rules.discards import RejectedCount
from kafka_rolling_restart.rules.protections import LostSettings
from tests.simulation.schedule import BrokerBehaviour
from tests.support.worlds.schedules import HEALTHY_BROKER, NO_EFFECT
from tests.support.worlds.single_restart import SingleRestartWorld

NOON = datetime(2026, 12, 17, 12, 0, 0, tzinfo=timezone.utc)
BROKER_2 = Broker(2, "b2")
BROKER_3 = Broker(3, "b3")
BROKER_2_LEFT_DOWN = UnfinishedRestart(BROKER_2, at=NOON, by="bob on ops2, pid 8")
VOTER = Broker(101, "c1", is_broker=False, is_controller=True)


class FakeMarkerStore:
    """The part of a registry that stores the recovery marker and the holder of the lock."""

    def __init__(self, text: str = "", holder: str = "") -> None:
        self.text = text
        self.holder = holder
        self.error: Exception | None = None
        self.members: Collection[int] = ()

    def write(self, text: str) -> None:
        if self.error is not None:
            raise self.error
        self.text = text

    def read_marker(self) -> str:
        if self.error is not None:
            raise self.error
        return self.text

    def lock_holder(self) -> str:
        return self.holder

    def observe(self, ids: Collection[int]) -> dict[int, Membership]:
        return {
            node_id: Membership(Presence.PRESENT if node_id in self.members else Presence.ABSENT)
            for node_id in ids
        }

    def down_ids(self, members: Collection[int], is_free: bool = False) -> list[int]:
        registry: Any = self
        self.members = members
        return [entry.node.id for entry in load(registry, is_free).unfinished if not entry.is_back]


def make_marker(store: FakeMarkerStore, *unfinished: UnfinishedRestart) -> RecoveryMarker:
    holder: dict[str, object] = {"user": "ann", "host": "ops1", "pid": 7, "since": ""}
    return RecoveryMarker(unfinished).written_by(store.write, holder, on_overflow=pytest.fail)


def test_marker_gives_the_next_run_the_broker_user_time_and_start_command() -> None:
    """`make_marker` writes as user ann on host ops1, with pid 7."""
    store = FakeMarkerStore()
    make_marker(store).add([BROKER_2])
    (line,) = describe_left_down(read(store.text), start_command=lambda node: f"start {node.id}")

    assert line.startswith("broker 2 (b2) may be DOWN")
    assert "ann on ops1, pid 7" in line

    timestamp = line.partition(" at ")[2].partition(",")[0]
    assert datetime.now().astimezone() - datetime.fromisoformat(timestamp) < timedelta(minutes=5)
    assert line.endswith("start it on its host, as root: `start 2`")


def test_broker_is_not_reported_down_if_it_is_a_member_or_another_run_is_active() -> None:
    store = FakeMarkerStore()
    make_marker(store).add([BROKER_2, BROKER_3, VOTER])

    assert read(store.text)[-1].node == VOTER
    assert store.down_ids(members=[1, 2, 101]) == [3]
    assert store.down_ids(members=[1, 2, 3, 101]) == []

    # The lock holder may still be restarting broker 3, unless the lock is known to be free.
    store.holder = "ann on ops1"
    assert store.down_ids(members=[1, 2, 101]) == []
    assert store.down_ids(members=[1, 2, 101], is_free=True) == [3]


def test_broker_started_by_the_guard_is_reported_as_running_again() -> None:
    unfinished = [
        UnfinishedRestart(BROKER_2, at=NOON, by="ann on ops1", is_back=True),
        UnfinishedRestart(BROKER_3, at=NOON, by="ann on ops1"),
    ]
    (back_line,) = describe_back(unfinished)
    (down_line,) = describe_left_down(unfinished, start_command=str)

    assert back_line.startswith("broker 2 (b2) is running again")
    assert down_line.startswith("broker 3 (b3) may be")


def test_only_brokers_that_are_back_are_removed_from_the_marker() -> None:
    store = FakeMarkerStore()
    marker = make_marker(store)
    marker.add([BROKER_2, BROKER_3])
    marker.remove([BROKER_2])

    assert store.down_ids(members=[]) == [3]

    store.error = RegistryUnavailable("no answer")
    marker.remove([BROKER_3])
    store.error = None
    marker.remove([BROKER_2, BROKER_3])  # The end of the run repeats the removal that failed.
    assert store.text == ""


def test_broker_that_an_earlier_run_left_down_stays_in_the_marker() -> None:
    store = FakeMarkerStore()
    marker = make_marker(store, BROKER_2_LEFT_DOWN)
    marker.add([BROKER_3])
    marker.remove([BROKER_3])

    assert read(store.text) == [BROKER_2_LEFT_DOWN]


def test_unchanged_marker_is_not_rewritten() -> None:
    """Only the first removal of broker 2 changes the marker, and leaves it empty."""
    written_texts: list[str] = []
    marker = RecoveryMarker([BROKER_2_LEFT_DOWN], write=written_texts.append)
    for node in BROKER_3, BROKER_2, BROKER_2:
        marker.remove([node])

    assert written_texts == [""]


def test_oversized_marker_keeps_the_first_nodes() -> None:
    nodes = [
        UnfinishedRestart(Broker(node_id, "b" * 200), at=NOON, by="ann") for node_id in range(100)
    ]
    text = text_of(nodes)

    assert len(text) <= MAX_MARKER_CHARS

    stored_ids = [entry.node.id for entry in read(text)]
    assert stored_ids
    assert stored_ids == list(range(len(stored_ids)))


@pytest.mark.parametrize(
    "text",
    ["{", "[7]", "[" * 100_000],
    ids=["invalid JSON", "entry is not an object", "deep nesting"],
)
def test_malformed_marker_is_ignored(text: str) -> None:
    assert FakeMarkerStore(text).down_ids(members=[]) == []


@pytest.mark.parametrize(
    "invalid_field",
    [{"host": "-oProxyCommand=x"}, {"id": "2"}, {"at": 7}, {"at": "0001-01-01"}, {"at": "s"}],
    ids=str,
)
def test_marker_entry_with_an_invalid_field_is_ignored(invalid_field) -> None:
    valid_entry = {"id": 2, "host": "b2", "role": "broker", "at": NOON.isoformat(), "by": ""}
    invalid_entry = valid_entry | invalid_field

    assert FakeMarkerStore(json.dumps([valid_entry])).down_ids(members=[]) == [2]
    assert FakeMarkerStore(json.dumps([invalid_entry])).down_ids(members=[]) == []


def test_failed_marker_write_is_retried_with_the_next_update(
    caplog: pytest.LogCaptureFixture,
) -> None:
    store = FakeMarkerStore()
    store.error = RegistryUnavailable("no answer")
    marker = make_marker(store)
    with caplog.at_level(logging.DEBUG, "kafka_rolling_restart"):
        marker.add([BROKER_2])

    assert [record.levelno for record in caplog.records] == [logging.DEBUG]
    assert "no answer" in caplog.text

    store.error = None
    marker.add([BROKER_3])
    assert store.down_ids(members=[]) == [3, 2]


@pytest.mark.parametrize(
    ("behaviour", "unplanned_brokers", "expected_exit_code", "expected_text", "expected_in_marker"),
    [
        pytest.param(
            HEALTHY_BROKER,
            0,
            0,
            "the cluster is healthy, but is still missing ",
            [],
            id="broker 2 is still missing",
        ),
        pytest.param(HEALTHY_BROKER, 1, 0, "", [], id="broker 2 has come back"),
        pytest.param(
            BrokerBehaviour(start_attempts=(NO_EFFECT,) * 9),
            0,
            5,
            "",
            [BROKER_2],
            id="the run fails",
        ),
    ],
)
def test_successful_run_clears_the_marker_of_an_earlier_run(
    behaviour, unplanned_brokers, expected_exit_code, expected_text, expected_in_marker
) -> None:
    """An earlier run left broker 2 down, and this run restarts broker 1.

    Success clears the entry even if broker 2 is still missing: the cluster is healthy, so no
    partition needs that broker.
    """
    world = SingleRestartWorld(behaviour, unplanned_brokers=unplanned_brokers)
    store = FakeMarkerStore(text_of([BROKER_2_LEFT_DOWN]))
    world.marker = make_marker(store, BROKER_2_LEFT_DOWN)

    assert world.run().exit_code == expected_exit_code

    output_about_broker_2 = "".join(line for line in world.console.lines if "broker 2 (b2)" in line)
    if expected_text:
        assert expected_text in output_about_broker_2
    else:
        assert output_about_broker_2 == ""
    assert [entry.node for entry in read(store.text) if entry.node.id != 1] == expected_in_marker


def test_old_marker_format_is_readable_and_can_hold_a_lockout():
    stored = (
        '[{"id": 2, "host": "b2", "role": "broker", "at": "2026-12-17T12:00:00+00:00", '
        '"by": "bob on ops2, pid 8"}]'
    )

    assert read(stored) == [BROKER_2_LEFT_DOWN]
    assert text_of([BROKER_2_LEFT_DOWN]) == stored

    lockout = Lockout(BROKER_3, at=NOON, by="ann", topics=("orders",), groups=())
    assert read(text_of([BROKER_2_LEFT_DOWN], [lockout])) == [BROKER_2_LEFT_DOWN, lockout]
    assert FakeMarkerStore(text_of([BROKER_2_LEFT_DOWN], [lockout])).down_ids(members=()) == [2]


@pytest.mark.parametrize(("broker_count", "name_count"), [(5, 5), (12, 2), (17, 1)])
def test_names_of_lockouts_are_dropped_before_any_broker(broker_count, name_count):
    """17 brokers fit only if the group of one entry stands for those of the others."""
    topics = tuple(f"payments.ledger.{number}" for number in range(5))
    groups = tuple(f"ledger-projector-{number}" for number in range(5))
    nodes = [Broker(number, f"kafka-{number}.example.com") for number in range(broker_count)]
    by = "cron on ops1.example.com, pid 1234567"
    lockouts = [Lockout(node, NOON, by, topics, groups, (123.45,) * 5) for node in nodes]

    stored = read(text_of([], lockouts))

    assert [lockout.node for lockout in stored] == nodes
    assert {lockout.topics for lockout in stored} == {topics[:name_count]}
    assert {len(lockout.usual_rates) for lockout in stored} == {name_count}
    assert stored[0].groups == groups[:name_count]


def test_losses_of_a_whole_rack_fit_into_the_marker():
    line = LostLine("log.retention.hours=720", substitute="", intended="log.retention.ms=604800000")
    loss = DataLoss(
        LossKind.LOST_LINES,
        (line,),
        topics="topics " + "orders, " * 30,
        log_dirs=("/data",),
        has_run=True,
    )
    nodes = [Broker(number, f"kafka-{number}.example.com") for number in range(20)]
    losses = [
        RecordedLoss(node, at=NOON, by="cron on ops1, pid 12345", loss=loss) for node in nodes
    ]

    assert read(text_of([], losses=losses)) == losses


@pytest.mark.parametrize("lost_setting", ["log.retention.hours", "log.dirs"])
@pytest.mark.parametrize("topic_count", [1, 1000])
def test_details_are_dropped_before_any_broker(lost_setting, topic_count):
    """Ten full records exceed the marker's size limit, so they are shortened until all ten fit."""
    losses = []
    for number in range(10):
        log_dirs = tuple(f"/var/lib/kafka/broker-{number}/disk-{disk}/logs" for disk in range(12))
        value = ",".join(log_dirs) if lost_setting == "log.dirs" else "720"
        line = LostLine(f"{lost_setting}={value}", substitute="", intended="")
        loss = DataLoss(
            LossKind.LOST_LINES, (line,), topics="orders, " * topic_count, log_dirs=log_dirs
        )
        losses.append(
            RecordedLoss(Broker(number, f"kafka-{number}"), at=NOON, by="cron", loss=loss)
        )
    stored = read(text_of([], losses=losses))

    assert [record.loss.lines[0].name for record in stored] == [lost_setting] * 10
    assert all(record.loss.topics for record in stored)


MARKER_OF_1_11_0 = """
[{"id": 1, "host": "n1", "role": "broker", "at": "2027-01-05T03:00:00+00:00", "by": "cron",
"loses_data": true, "lost": {"lines": [["log.retention.ms=2592000000", "dynamic",
"num.replica.fetchers=4"]], "replaced": false, "path": "", "topics": "topic orders", "log_dirs":
["/data"], "has_run": true, "emptied": ""}}, {"id": 2, "host": "n2", "role": "broker", "at":
"2027-01-05T03:00:00+00:00", "by": "cron", "loses_data": true, "lost": 0}, {"id": 3, "host": "n3",
"role": "broker", "at": "2027-01-05T03:00:00+00:00", "by": "cron"}, {"id": 4, "host": "n4",
"role": "broker", "at": "2027-01-05T03:00:00+00:00", "by": "cron", "stalled": {"topics":
["orders"], "groups": ["shipping"], "rates": [1.5]}}]
"""
AUTHORIZER = LostLine(
    "authorizer.class.name=a.StandardAuthorizer", intended="authorizer.class.name="
)


def test_lost_settings_of_a_whole_rack_fit_into_the_marker():
    key_store = "listener.name.client.ssl.keystore.location"
    lines = [*(f"log.setting.{number}=5" for number in range(100)), f"{key_store}=/secret/path"]
    dynamic = [LostLine(line, is_dynamic=True) for line in lines]
    lost = LostSettings((AUTHORIZER, *dynamic), (RejectedCount("num.replica.fetchers", 4, 1),))
    nodes = [Broker(number, f"kafka-{number}.example.com") for number in range(20)]
    records = [RecordedSettings(node, NOON, "cron on ops1, pid 12345", lost) for node in nodes]

    stored = read(text_of([], lost_settings=records))

    sample = replace(lost, lines=(AUTHORIZER, LostLine(key_store, is_dynamic=True), *dynamic[:3]))
    assert stored == [replace(record, lost=sample) for record in records]


def test_stopped_broker_has_no_entry_for_which_an_older_version_advises_a_start():
    loss = RecordedLoss(
        BROKER_2, NOON, "bob", DataLoss(LossKind.EMPTY_BROKER, emptied_partition="t")
    )
    settings = RecordedSettings(BROKER_2, NOON, "bob", LostSettings((AUTHORIZER,)))

    text = text_of([], losses=[loss], lost_settings=[settings])

    assert ["loses_data" in entry for entry in json.loads(text)] == [True]
    assert read(text) == [loss, settings]


def test_marker_of_version_1_11_0_is_kept_whole():
    entries = read(MARKER_OF_1_11_0)
    *losses, restart, lockout = entries

    assert [record.loss.thread_counts for record in losses] == [("num.replica.fetchers=4",)] * 2
    assert read(text_of([restart], [lockout], losses)) == entries
    assert [{**entry, "at": ""} for entry in json.loads(text_of([restart], [lockout], losses))] == [
        {**entry, "at": ""} for entry in json.loads(MARKER_OF_1_11_0)
    ]


def test_broker_that_does_not_fit_is_reported():
    """Fifteen brokers with very long host names exceed the marker's size limit.

    The first brokers are stored, and the rest are passed to ``on_overflow``.
    """
    texts = []
    left_out = []
    brokers = [Broker(number, "b" * 200) for number in range(15)]
    RecoveryMarker(write=texts.append, on_overflow=left_out.extend).add(brokers)
    stored = [entry.node for entry in read(texts[0])]

    assert left_out
    assert stored + left_out == brokers


@pytest.mark.parametrize(("path", "is_kept"), [("/data", True), ("/data`id`", False)])
def test_volume_with_backticks_is_not_read_from_the_marker(path, is_kept) -> None:
    """Anybody may have written the marker, and the steps show the volume to be pasted."""
    loss = DataLoss(
        LossKind.EMPTY_BROKER, emptied_partition="orders-0", old_volumes=(f"{'a' * 64}:{path}",)
    )
    (record,) = read(text_of([], losses=[RecordedLoss(BROKER_2, at=NOON, by="bob", loss=loss)]))

    assert bool(record.loss.old_volumes) == is_kept
