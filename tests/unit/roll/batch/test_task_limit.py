"""Tasks that exceed their time limit: what is aborted, and what is reported as still running."""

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
    completions = []
    run_in_time(lambda: completions.append(1), limit=10)

    assert completions == [1]

    with pytest.raises(SystemExit, match="3"):
        run_in_time(lambda: sys.exit("3"), limit=10)


@pytest.mark.parametrize(
    "popen_options", [{}, {"start_new_session": True}, {"stdout": subprocess.PIPE}]
)
def test_timeout_kills_the_process_tree_of_a_task(
    tmp_path: Path, popen_options: dict[str, object]
) -> None:
    """A task times out while it runs a shell with a child process, both of which ignore SIGTERM.

    Both must be killed, so that no process is left with ``tmp_path`` as its working directory.
    """
    script = "trap '' TERM; sleep 60 & wait; wait; sleep 60"

    def task() -> None:
        subprocess.run(["sh", "-c", script], cwd=tmp_path, check=True, **popen_options)  # type: ignore[call-overload]

    started_at = time.monotonic()

    with pytest.raises(TimedOut, match="after 0.2 s and was aborted .at test_task_limit.py, line"):
        run_in_time(task, limit=0.2, kill_after=0.1)

    assert time.monotonic() - started_at < 0.2 + task_limit.END_S

    while programs_in(tmp_path):  # Killed processes take a moment to exit.
        assert time.monotonic() - started_at < 30
        time.sleep(0.01)


def test_timeout_does_not_kill_a_process_with_a_reused_pid() -> None:
    """A task's process has exited, and an unrelated process has its pid when the task times out.

    The unrelated process is `cat`, which exits with code 0 when the `with` block closes its input.
    """
    wake_up = threading.Event()
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as unrelated_process:
        exited_process = subprocess.Popen(["true"])
        exited_process.wait()
        exited_process.pid = unrelated_process.pid

        # The timeout finds the processes of a task among the task's local variables.
        def task(_process=exited_process) -> None:
            wake_up.wait()

        with pytest.raises(TimedOut):
            run_in_time(task, limit=0.1, end=0.1)
        wake_up.set()

    assert unrelated_process.returncode == 0


def test_finished_task_has_no_current_line() -> None:
    """No running thread has id 0, so that id stands for a task whose thread has exited."""
    assert task_limit._current_line(thread=0) == ""


def test_timeout_aborts_a_task_that_catches_every_exception() -> None:
    iterations = 0

    def task() -> None:
        nonlocal iterations
        while True:
            try:
                time.sleep(0.01)
                iterations += 1
            except Exception:
                pass

    with pytest.raises(TimedOut, match="was aborted"):
        run_in_time(task, limit=0.2)

    iterations_at_abort = iterations
    time.sleep(0.1)  # If the task were still running, it would count further in this time.
    assert iterations == iterations_at_abort


def test_blocked_task_is_reported_as_still_running_and_aborts_when_it_wakes() -> None:
    wake_up = threading.Event()
    completions = []

    def task() -> None:
        wake_up.wait()
        completions.append(1)

    with pytest.raises(TimedOut, match="cannot be aborted .*it may continue until the run ends"):
        run_in_time(task, limit=0.1, end=0.1)

    wake_up.set()
    time.sleep(0.1)  # If the task were not aborted, it would complete in this time.
    assert completions == []
