"""What is reported of a node that systemd has seen exit, and when its log is read for it."""

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from kafka_rolling_restart.hosts.base import LastLogErrors
from kafka_rolling_restart.model.host_process import UnitRun
from kafka_rolling_restart.restart.failures import Failures
from kafka_rolling_restart.restart.observe.evidence import RestartEvidence, UnitHistory
from tests.simulation.clock import WorldClock
from tests.support.samples.evidence import ABSENT, EXITED, REFUSED_READING

EMPTY, BUSY = LastLogErrors(), LastLogErrors(("the port is taken",))
WRONG = LastLogErrors(("x is wrong",), cause="x is wrong")


class Node:
    """A node whose log says one thing after the other, and the last one from then on."""

    def __init__(self, *logs: LastLogErrors) -> None:
        self.clock, self.reads, self.warnings, self._logs = WorldClock(), 0, [], logs
        host: Any = SimpleNamespace(last_log_errors=self._read)
        events: Any = SimpleNamespace(warn=self._warn)
        self.failures = Failures(host, self.clock, events)

    def _read(self, *_about: object) -> LastLogErrors:
        self.reads += 1
        return self._logs[min(self.reads, len(self._logs)) - 1]

    def _warn(self, text: str, code: str, then: str = "") -> None:
        self.warnings.append(f"{text}{then} [{code}]")


def ended(run: str, restarts: int = 0, is_restarted: bool = False) -> RestartEvidence:
    ended_run = UnitRun("kafka", run, 2.0, "status 1", is_restarted)
    return RestartEvidence(
        ABSENT, REFUSED_READING, EXITED, unit=UnitHistory(restarts, ended_run=ended_run)
    )


@pytest.mark.parametrize(
    ("log", "advice"),
    [(BUSY, "Its log says: the port is taken."), (EMPTY, "Check its log and configuration.")],
)
def test_a_crash_loop_is_reported_twice_and_its_log_is_read_twice(log, advice) -> None:
    node = Node(log)
    for restarts, run in enumerate("abcd", start=1):
        for _check in range(2):
            node.failures.note_restarts(ended(run, restarts, is_restarted=True))
            node.failures.note_end(ended(run, restarts, is_restarted=True), again_in=15.0)
        assert node.reads == min(restarts, 2)
    assert node.warnings == [
        "its process exited unexpectedly (kafka: status 1), and systemd has restarted it 1 time so "
        f"far. {advice} [restarted-by-systemd]",
        "fails to start: its process keeps exiting (kafka: status 1), and systemd has restarted "
        f"it 2 times so far. {advice} No start command will be sent while systemd is restarting "
        "it [crash-loop]",
    ]


def test_only_a_restart_by_systemd_is_reported_as_one() -> None:
    node = Node(EMPTY)
    node.failures.note_restarts(ended("a"))
    assert node.warnings == []
    node.failures.note_restarts(replace(ended("a"), unit=UnitHistory(restarts=1)))  # too quick
    assert "exited unexpectedly, and systemd has restarted it 1 time" in node.warnings[0]


def test_retry_is_announced_until_the_same_cause_has_occurred_twice() -> None:
    node = Node(WRONG)
    for run in "ab":
        node.failures.note_end(ended(run), again_in=15.0)
    said = "is DOWN: its unit kafka: status 1. Its log says: x is wrong."
    announced = f"{said} Retrying the start command in 15 s"
    assert node.warnings == [f"{announced} [unit-failed]", f"{said} [unit-failed]"]


def test_confirmed_cause_is_kept_if_the_log_becomes_unreadable() -> None:
    node = Node(WRONG, WRONG, EMPTY)
    for run in "abcd":
        node.failures.note_end(ended(run), again_in=None)
    assert node.failures.cause == "x is wrong"


@pytest.mark.parametrize(
    ("due_in", "since_s", "reads"),
    [(15, 5, 1), (16, 5, 0), (5, 10, 0), (15, 4, 0), (None, 10, 0)],
)
def test_the_log_is_read_shortly_before_a_start_is_due(due_in, since_s, reads) -> None:
    """Earlier, the node has not written its error yet. Later, the reading would delay the start."""
    node = Node(BUSY)
    node.failures.read_ahead(due_in, since_s)
    assert node.reads == reads


@pytest.mark.parametrize(("again_in", "reads"), [(5, 0), (6, 1), (None, 1)])
def test_reading_the_log_of_a_failed_start_does_not_delay_the_retry(again_in, reads) -> None:
    node = Node(BUSY)
    node.failures.note_end(ended("a"), again_in)
    assert node.reads == reads and len(node.warnings) == 1
