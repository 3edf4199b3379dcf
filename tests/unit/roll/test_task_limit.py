"""Tasks that take too long: what is ended of them, and what is said of the rest."""

import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest

from kafka_rolling_restart.roll.batch import task_limit
from kafka_rolling_restart.roll.batch.task_limit import TimedOut, run_in_time
from tests.support.local.job_control import programs_in


def test_task_within_the_limit_completes_and_its_error_propagates() -> None:
    done = []
    run_in_time(lambda: done.append(1), 10)
    assert done == [1]
    with pytest.raises(SystemExit, match="3"):
        run_in_time(lambda: sys.exit("3"), 10)


@pytest.mark.parametrize("keywords", [{}, {"start_new_session": True}, {"stdout": subprocess.PIPE}])
def test_timeout_kills_the_process_tree_of_a_task(
    tmp_path: Path, keywords: dict[str, object]
) -> None:
    script = "trap '' TERM; sleep 60 & wait; wait; sleep 60"

    def task() -> None:
        subprocess.run(["sh", "-c", script], cwd=tmp_path, check=True, **keywords)  # type: ignore[call-overload]

    began = time.monotonic()
    with pytest.raises(TimedOut, match="after 0.2 s and was aborted .at test_task_limit.py, line"):
        run_in_time(task, 0.2, kill_after=0.1)
    assert time.monotonic() - began < 0.2 + task_limit.END_S
    while programs_in(tmp_path):  # each was killed, and takes a moment
        assert time.monotonic() - began < 30
        time.sleep(0.01)


def test_timeout_does_not_kill_a_process_with_a_reused_pid() -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as other:
        pid, wakes, ended = other.pid, threading.Event(), subprocess.Popen(["true"])
        ended.wait()
        ended.pid = pid
        with pytest.raises(TimedOut):
            run_in_time(lambda _program=ended: wakes.wait(), 0.1, end=0.1)  # type: ignore[misc,arg-type]
        wakes.set()
    assert other.returncode == 0


def test_finished_task_has_no_current_line() -> None:
    assert task_limit._current_line(thread=0) == ""


def test_timeout_aborts_a_task_that_catches_every_exception() -> None:
    rounds = [0]

    def task() -> None:
        while True:
            try:
                time.sleep(0.01)
                rounds[0] += 1
            except Exception:
                pass

    with pytest.raises(TimedOut, match="was aborted"):
        run_in_time(task, 0.2)
    seen = rounds[0]
    time.sleep(0.1)
    assert rounds[0] == seen


def test_blocked_task_is_reported_as_still_running_and_aborts_when_it_wakes() -> None:
    wakes, done = threading.Event(), []

    def task() -> None:
        wakes.wait()
        done.append(1)

    with pytest.raises(TimedOut, match="cannot be aborted .*it may continue until the run ends"):
        run_in_time(task, 0.1, end=0.1)
    wakes.set()
    time.sleep(0.1)
    assert done == []
