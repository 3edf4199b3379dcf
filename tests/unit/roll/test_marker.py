"""What the next run is told of a run that was killed."""

import json
import logging
from collections.abc import Collection
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest

from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import DataLoss, LostLine
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.roll.marker import (
    MAX_MARKER_CHARS,
    Lockout,
    RecordedLoss,
    RecoveryMarker,
    UnfinishedRestart,
    describe_back,
    describe_left_down,
    load,
    read,
    text_of,
)
from tests.simulation.schedule import BrokerBehaviour
from tests.support.worlds.schedules import HEALTHY_BROKER, NO_EFFECT
from tests.support.worlds.single_restart import SingleRestartWorld

NOON = datetime(2026, 12, 17, 12, 0, 0, tzinfo=timezone.utc)
TWO, THREE = Broker(2, "b2"), Broker(3, "b3")
LEFT = UnfinishedRestart(TWO, NOON, "bob on ops2, pid 8")
VOTER = Broker(101, "c1", is_broker=False, is_controller=True)


class Board:
    """Where notes are kept: by a registry, with the lock of a run."""

    def __init__(self, text: str = "", holder: str = "") -> None:
        self.text = text
        self.holder = holder
        self.fails: Exception | None = None
        self.members: Collection[int] = ()

    def write(self, text: str) -> None:
        if self.fails is not None:
            raise self.fails
        self.text = text

    def read_marker(self) -> str:
        if self.fails is not None:
            raise self.fails
        return self.text

    def lock_holder(self) -> str:
        return self.holder

    def observe(self, ids: Collection[int]) -> dict[int, Membership]:
        there, gone = Membership(Presence.PRESENT), Membership(Presence.ABSENT)
        return {one: there if one in self.members else gone for one in ids}

    def read_unfinished(self, members: Collection[int], is_free: bool = False) -> list[int]:
        registry: Any = self
        self.members = members
        return [one.node.id for one in load(registry, is_free).unfinished if not one.is_back]


def memory(board: Board, *left: UnfinishedRestart) -> RecoveryMarker:
    who: dict[str, object] = {"user": "ann", "host": "ops1", "pid": 7, "since": ""}
    return RecoveryMarker(left).written_by(board.write, who, on_overflow=pytest.fail)


def test_marker_gives_the_next_run_the_broker_user_time_and_start_command() -> None:
    board = Board()
    memory(board).add([TWO])
    (line,) = describe_left_down(read(board.text), lambda node: f"start {node.id}")
    assert line.startswith("broker 2 (b2) may be DOWN") and "ann on ops1, pid 7" in line
    at = datetime.fromisoformat(line.partition(" at ")[2].partition(",")[0])
    assert datetime.now().astimezone() - at < timedelta(minutes=5)
    assert line.endswith("start it on its host, as root: `start 2`")


def test_broker_is_not_reported_down_if_it_is_a_member_or_another_run_is_active() -> None:
    board = Board()
    memory(board).add([TWO, THREE, VOTER])
    assert read(board.text)[-1].node == VOTER
    assert board.read_unfinished([1, 2, 101]) == [3] and board.read_unfinished([1, 2, 3, 101]) == []
    board.holder = "ann on ops1"
    assert board.read_unfinished([1, 2, 101]) == []
    assert board.read_unfinished([1, 2, 101], is_free=True) == [3]


def test_broker_started_by_the_guard_is_reported_as_running_again() -> None:
    left = [
        UnfinishedRestart(TWO, NOON, "ann on ops1", is_back=True),
        UnfinishedRestart(THREE, NOON, "ann on ops1"),
    ]
    (back,), (down,) = describe_back(left), describe_left_down(left, str)
    assert back.startswith("broker 2 (b2) is running again") and down.startswith(
        "broker 3 (b3) may be"
    )


def test_only_brokers_that_are_back_are_removed_from_the_marker() -> None:
    board = Board()
    ours = memory(board)
    ours.add([TWO, THREE])
    ours.remove([TWO])
    assert board.read_unfinished([]) == [3]
    board.fails = RegistryUnavailable("no answer")
    ours.remove([THREE])
    board.fails = None
    ours.remove([TWO, THREE])  # at the end
    assert board.text == ""
    ours = memory(board, LEFT)  # what an earlier run left down stays
    ours.add([THREE])
    ours.remove([THREE])
    assert read(board.text) == [LEFT]


def test_unchanged_marker_is_not_rewritten() -> None:
    written: list[str] = []
    ours = RecoveryMarker([LEFT], written.append)
    for node in THREE, TWO, TWO:
        ours.remove([node])
    assert written == [""]


def test_oversized_marker_keeps_the_first_nodes() -> None:
    nodes = [UnfinishedRestart(Broker(one, "b" * 200), NOON, "ann") for one in range(100)]
    text = text_of(nodes)
    assert len(text) <= MAX_MARKER_CHARS
    assert [one.node.id for one in read(text)] == list(range(len(read(text)))) and read(text)


def test_malformed_marker_is_ignored() -> None:
    left = {"id": 2, "host": "b2", "role": "broker", "at": NOON.isoformat(), "by": ""}
    assert Board(json.dumps([left])).read_unfinished([]) == [2]
    wrong = {"host": "-oProxyCommand=x"}, {"id": "2"}, {"at": 7}, {"at": "0001-01-01"}, {"at": "s"}
    for text in ("{", "[7]", "[" * 100_000, *(json.dumps([{**left, **one}]) for one in wrong)):
        assert Board(text).read_unfinished([]) == [], text[:100]


def test_failed_marker_write_is_retried_with_the_next_update(
    caplog: pytest.LogCaptureFixture,
) -> None:
    board = Board()
    board.fails = RegistryUnavailable("no answer")
    ours = memory(board)
    with caplog.at_level(logging.DEBUG, "kafka_rolling_restart"):
        ours.add([TWO])
    assert [one.levelno for one in caplog.records] == [logging.DEBUG]
    assert "no answer" in caplog.text
    board.fails = None
    ours.add([THREE])
    assert board.read_unfinished([]) == [3, 2]


def test_successful_run_clears_the_marker_of_an_earlier_run() -> None:
    """The cluster is healthy without it, so no partition has a replica there."""
    for nature, others, status, said, remembered in (
        (HEALTHY_BROKER, 0, 0, "the cluster is healthy, but is still missing ", []),
        (HEALTHY_BROKER, 1, 0, "", []),  # it came back meanwhile
        (BrokerBehaviour(start_attempts=(NO_EFFECT,) * 9), 0, 5, "", [TWO]),
    ):
        scene, board = SingleRestartWorld(nature, unplanned_brokers=others), Board(text_of([LEFT]))
        scene.marker = memory(board, LEFT)
        assert scene.run().exit_code == status
        told = "".join(one for one in scene.console.lines if "broker 2 (b2)" in one)
        assert said in told and bool(said) == bool(told)
        assert [one.node for one in read(board.text) if one.node.id != 1] == remembered


def test_old_marker_format_is_readable_and_can_hold_a_lockout():
    stored = (
        '[{"id": 2, "host": "b2", "role": "broker", "at": "2026-12-17T12:00:00+00:00", '
        '"by": "bob on ops2, pid 8"}]'
    )
    assert read(stored) == [LEFT] and text_of([LEFT]) == stored
    lockout = Lockout(THREE, NOON, "ann", ("orders",), ())
    assert read(text_of([LEFT], [lockout])) == [LEFT, lockout]
    assert Board(text_of([LEFT], [lockout])).read_unfinished(members=()) == [2]


def test_losses_of_a_whole_rack_fit_into_the_marker():
    line = LostLine("log.retention.hours=720", "", "log.retention.ms=604800000")
    loss = DataLoss((line,), topics="topics " + "orders, " * 30, log_dirs=("/data",), has_run=True)
    nodes = [Broker(number, f"kafka-{number}.example.com") for number in range(20)]
    losses = [RecordedLoss(node, NOON, "cron on ops1, pid 12345", loss) for node in nodes]
    assert read(text_of([], losses=losses)) == losses


@pytest.mark.parametrize("lost_setting", ["log.retention.hours", "log.dirs"])
@pytest.mark.parametrize("topic_count", [1, 1000])
def test_details_are_dropped_before_any_broker(lost_setting, topic_count):
    losses = []
    for number in range(10):
        log_dirs = tuple(f"/var/lib/kafka/broker-{number}/disk-{disk}/logs" for disk in range(12))
        value = ",".join(log_dirs) if lost_setting == "log.dirs" else "720"
        line = LostLine(f"{lost_setting}={value}", substitute="", intended="")
        loss = DataLoss((line,), topics="orders, " * topic_count, log_dirs=log_dirs)
        losses.append(RecordedLoss(Broker(number, f"kafka-{number}"), NOON, "cron", loss))
    stored = read(text_of([], losses=losses))
    assert [record.loss.lines[0].name for record in stored] == [lost_setting] * 10
    assert all(record.loss.topics for record in stored)


def test_broker_that_does_not_fit_is_reported():
    texts = []
    left_out = []
    brokers = [Broker(number, "b" * 200) for number in range(15)]
    RecoveryMarker(write=texts.append, on_overflow=left_out.extend).add(brokers)
    stored = [entry.node for entry in read(texts[0])]
    assert left_out and stored + left_out == brokers
