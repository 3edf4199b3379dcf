"""What is reported when systemd sees a node exit, and when the node's log is read."""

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

EMPTY_LOG = LastLogErrors()
PORT_IN_USE_LOG = LastLogErrors(("the port is taken",))
CONFIG_ERROR_LOG = LastLogErrors(("x is wrong",), cause="x is wrong")


class FailingNode:
    """A node that returns the next of ``logs`` on each read of its log. The last one repeats."""

    def __init__(self, *logs: LastLogErrors) -> None:
        self.clock = WorldClock()
        self.log_reads = 0
        self.warnings = []
        self._logs = logs
        host: Any = SimpleNamespace(last_log_errors=self._read)
        events: Any = SimpleNamespace(warn=self._warn)
        self.failures = Failures(host, self.clock, events)

    def _read(self, *_args: object) -> LastLogErrors:
        self.log_reads += 1
        return self._logs[min(self.log_reads, len(self._logs)) - 1]

    def _warn(self, text: str, code: str, then: str = "") -> None:
        self.warnings.append(f"{text}{then} [{code}]")


def evidence_of_exit(
    invocation: str, restarts: int = 0, is_restarted: bool = False
) -> RestartEvidence:
    ended_run = UnitRun(
        "kafka", invocation=invocation, age_s=2.0, end="status 1", is_restarted=is_restarted
    )
    return RestartEvidence(
        ABSENT, REFUSED_READING, EXITED, unit=UnitHistory(restarts, ended_run=ended_run)
    )


@pytest.mark.parametrize(
    ("log", "advice"),
    [
        (PORT_IN_USE_LOG, "Its log says: the port is taken."),
        (EMPTY_LOG, "Check its log and configuration."),
    ],
)
def test_crash_loop_is_reported_twice_and_its_log_is_read_twice(log, advice) -> None:
    """systemd restarts a crashing process four times, and two checks see each exit.

    The first restart gets a warning, and the second is reported as a crash loop. Each warning reads
    the log once. Later restarts and repeated checks add nothing.
    """
    node = FailingNode(log)
    for restarts, invocation in enumerate("abcd", start=1):
        for _check in range(2):
            node.failures.note_restarts(
                evidence_of_exit(invocation=invocation, restarts=restarts, is_restarted=True)
            )
            node.failures.note_end(
                evidence_of_exit(invocation=invocation, restarts=restarts, is_restarted=True),
                again_in=15.0,
            )
        assert node.log_reads == min(restarts, 2)
    assert node.warnings == [
        "its process exited unexpectedly (kafka: status 1), and systemd has restarted it 1 time so "
        f"far. {advice} [restarted-by-systemd]",
        "fails to start: its process keeps exiting (kafka: status 1), and systemd has restarted "
        f"it 2 times so far. {advice} No start command will be sent while systemd is restarting "
        "it [crash-loop]",
    ]


def test_only_a_restart_by_systemd_is_reported_as_one() -> None:
    node = FailingNode(EMPTY_LOG)
    node.failures.note_restarts(evidence_of_exit(invocation="a"))

    assert node.warnings == []

    # systemd restarted the process so quickly that no check saw it exit.
    node.failures.note_restarts(
        replace(evidence_of_exit(invocation="a"), unit=UnitHistory(restarts=1))
    )
    assert "exited unexpectedly, and systemd has restarted it 1 time" in node.warnings[0]


def test_retry_is_announced_until_the_same_cause_has_occurred_twice() -> None:
    """Two invocations of the systemd unit, "a" and "b", exit with the same configuration error.

    The first warning announces a retry. The second does not, because a repeated error is permanent.
    """
    node = FailingNode(CONFIG_ERROR_LOG)
    for invocation in ("a", "b"):
        node.failures.note_end(evidence_of_exit(invocation=invocation), again_in=15.0)
    failure_text = "is DOWN: its unit kafka: status 1. Its log says: x is wrong."
    text_with_retry = f"{failure_text} Retrying the start command in 15 s"

    assert node.warnings == [f"{text_with_retry} [unit-failed]", f"{failure_text} [unit-failed]"]


def test_confirmed_cause_is_kept_if_the_log_becomes_unreadable() -> None:
    """The node exits four times. Its log says "x is wrong" twice, and is empty after that.

    Two reads with the same error confirm the cause. The later exits must not clear it.
    """
    node = FailingNode(CONFIG_ERROR_LOG, CONFIG_ERROR_LOG, EMPTY_LOG)
    for invocation in "abcd":
        node.failures.note_end(evidence_of_exit(invocation=invocation), again_in=None)
    assert node.failures.cause == "x is wrong"


@pytest.mark.parametrize(
    ("retry_due_in_s", "since_start_s", "expected_log_reads"),
    [
        pytest.param(15, 5, 1, id="retry due soon"),
        pytest.param(16, 5, 0, id="retry too far away"),
        pytest.param(5, 10, 0, id="retry too close"),
        pytest.param(15, 4, 0, id="last start too recent"),
        pytest.param(None, 10, 0, id="no retry due"),
    ],
)
def test_log_is_read_shortly_before_a_start_is_due(
    retry_due_in_s, since_start_s, expected_log_reads
) -> None:
    """The log is read 5 to 15 s before a retry, and at least 5 s after the last start.

    An earlier read would miss the node's error, and a later one would delay the retry.
    """
    node = FailingNode(PORT_IN_USE_LOG)
    node.failures.read_ahead(retry_due_in_s, since_start_s)
    assert node.log_reads == expected_log_reads


@pytest.mark.parametrize(("retry_due_in_s", "expected_log_reads"), [(5, 0), (6, 1), (None, 1)])
def test_reading_the_log_of_a_failed_start_does_not_delay_the_retry(
    retry_due_in_s, expected_log_reads
) -> None:
    """The log is not read if the retry is due within 5 s. None means that no retry is due."""
    node = FailingNode(PORT_IN_USE_LOG)
    node.failures.note_end(evidence_of_exit(invocation="a"), retry_due_in_s)

    assert node.log_reads == expected_log_reads
    assert len(node.warnings) == 1
