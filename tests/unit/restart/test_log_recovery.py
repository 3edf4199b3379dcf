"""Segment recovery in a broker's log extends the time limit, even if few logs complete."""

import math
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.model.broker import CommandResult, Jvm
from kafka_rolling_restart.restart.deadline import Deadline
from kafka_rolling_restart.restart.observe.log_recovery import LogRecoveryWatch
from tests.support.fakes.common import FakeClock
from tests.support.fakes.shell import FakeShell

SEGMENTS_PER_LOG = 150
SEGMENT_S = 5
TIME_LIMIT_S = 600
RECOVERY_S = 2 * SEGMENTS_PER_LOG * SEGMENT_S
LOG_FORMATS = {
    "with total": "[LogLoader partition={log}, dir=/a] Recovering unflushed segment "
    "{offset}. {done}/150 recovered for {log}. (kafka.log.LogLoader)",
    "without total": "[Log partition={log}, dir=/a] Recovering unflushed segment {offset}",
}


def lines_until(seconds: float, line_format: str) -> Iterator[str]:
    """Yield what Kafka logs while it recovers two logs, one after the other."""
    for step in range(int(seconds // SEGMENT_S) + 1):
        log, recovered_segments = divmod(step, SEGMENTS_PER_LOG)
        if log > 0 and recovered_segments == 0:
            yield f"Completed load of Log(dir=/a/x-{log - 1}) in 9ms ({log}/2 completed in /a)"
        yield line_format.format(
            log=f"x-{log}", offset=1000 * recovered_segments, done=recovered_segments
        )
        yield from ["Loading producer state"] * 3


def seconds_waited(
    line_format: str, stalls_after_s: float = math.inf, crashes_after_s: float = math.inf
) -> float:
    """Return how long the wait lasts. After each crash, log recovery starts over."""
    clock = FakeClock()
    started_at = clock.now()

    class Journal(FakeShell):
        def run(self, command: str, limit: float, **options: Any) -> CommandResult:
            age_s = min((clock.now() - started_at) % crashes_after_s, stalls_after_s)
            lines = [f"log {text}" for text in lines_until(age_s, line_format)][-300:]
            return CommandResult(
                command, status=0, answer="\n".join(["source journal", *lines, "end"]), seconds=0.1
            )

    shell: Any = Journal()
    host: Any = Host(shell, stop_command="service kafka stop", start_command="service kafka start")
    host._prober.find_process = lambda: SimpleNamespace(
        jvm=Jvm(start_ms=0, uptime_ms=60_000), run=None
    )
    limits: Any = SimpleNamespace(time_limit=TIME_LIMIT_S, standstill=60.0)
    deadline = Deadline(clock, limits)
    watch = LogRecoveryWatch(host, clock)
    deadline.begin()
    while not deadline.is_over() and deadline.since_stop < RECOVERY_S:
        deadline.wait_for_logs(watch.read(life=deadline.since_stop // crashes_after_s))
        clock.sleep(SEGMENT_S)
    return deadline.since_stop


@pytest.mark.parametrize("line_format", LOG_FORMATS.values(), ids=LOG_FORMATS)
def test_recovered_segments_extend_the_limit(line_format: str) -> None:
    """The recovery takes 1500 s, and the time limit is only 600 s.

    Each recovered segment restarts the time limit, so the run must wait for the whole recovery.
    """
    assert seconds_waited(line_format) == RECOVERY_S


@pytest.mark.parametrize("stalls_after_s", [0, 300, 810])
def test_limit_runs_from_the_last_recovered_segment(stalls_after_s: float) -> None:
    """Log recovery makes progress for ``stalls_after_s``, and then hangs.

    The run waits for one more time limit from that moment, and gives up.
    """
    assert (
        seconds_waited(LOG_FORMATS["with total"], stalls_after_s) == stalls_after_s + TIME_LIMIT_S
    )


def test_segments_recovered_again_after_a_crash_do_not_extend_the_limit() -> None:
    """The broker crashes every 100 s, and each new process recovers the same segments again.

    Only the first process makes progress, so the time limit runs from the last read of its log.
    """
    last_progress_s = 90  # the log is read every 30 s, so this is the last read before the crash
    assert (
        seconds_waited(LOG_FORMATS["with total"], crashes_after_s=100)
        == last_progress_s + TIME_LIMIT_S
    )
