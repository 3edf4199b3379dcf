"""The time limit of a broker that recovers few logs with many segments, according to its log."""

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

SEGMENTS, SEGMENT_S, LIMIT_S = 150, 5, 600
RECOVERY_S = 2 * SEGMENTS * SEGMENT_S
FORMATS = {
    "counted": "[LogLoader partition={log}, dir=/a] Recovering unflushed segment {offset}. "
    "{done}/150 recovered for {log}. (kafka.log.LogLoader)",
    "uncounted": "[Log partition={log}, dir=/a] Recovering unflushed segment {offset}",
}


def lines_until(seconds: float, line: str) -> Iterator[str]:
    """Yield what Kafka logs while it recovers two logs, one after the other."""
    for step in range(int(seconds // SEGMENT_S) + 1):
        log, done = divmod(step, SEGMENTS)
        if log and not done:
            yield f"Completed load of Log(dir=/a/x-{log - 1}) in 9ms ({log}/2 completed in /a)"
        yield line.format(log=f"x-{log}", offset=1000 * done, done=done)
        yield from ["Loading producer state"] * 3


def seconds_waited(line: str, stalls_at: float = math.inf, lives_s: float = math.inf) -> float:
    """Return when the wait ends. Each process exits after ``lives_s``, and the next starts over."""
    clock = FakeClock()
    began = clock.now()

    class Journal(FakeShell):
        def run(self, command: str, limit: float, **how: Any) -> CommandResult:
            age_s = min((clock.now() - began) % lives_s, stalls_at)
            lines = [f"log {text}" for text in lines_until(age_s, line)][-300:]
            return CommandResult(command, 0, "\n".join(["source journal", *lines, "end"]), 0.1)

    shell: Any = Journal()
    host: Any = Host(shell, "service kafka stop", "service kafka start")
    host._prober.find_process = lambda: SimpleNamespace(jvm=Jvm(0, 60_000), run=None)
    limits: Any = SimpleNamespace(time_limit=LIMIT_S, standstill=60.0)
    deadline = Deadline(clock, limits)
    watch = LogRecoveryWatch(host, clock)
    deadline.begin()
    while not deadline.is_over() and deadline.since_stop < RECOVERY_S:
        deadline.wait_for_logs(watch.read(life=deadline.since_stop // lives_s))
        clock.sleep(SEGMENT_S)
    return deadline.since_stop


@pytest.mark.parametrize("line", FORMATS.values(), ids=FORMATS)
def test_recovered_segments_extend_the_limit(line: str) -> None:
    assert seconds_waited(line) == RECOVERY_S


@pytest.mark.parametrize("stalls_at", [0, 300, 810])
def test_the_limit_runs_from_the_last_recovered_segment(stalls_at: float) -> None:
    assert seconds_waited(FORMATS["counted"], stalls_at) == stalls_at + LIMIT_S


def test_segments_that_each_process_recovers_again_count_once() -> None:
    assert seconds_waited(FORMATS["counted"], lives_s=100) == 90 + LIMIT_S
