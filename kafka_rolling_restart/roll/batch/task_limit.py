"""Enforce a time limit on a task, which is the user's Python code running in our own process.

A thread cannot be killed. But we can kill the program that the task is waiting for, and then abort
the task's own code as soon as it continues. A call that waits for anything else, such as
`time.sleep`, cannot be aborted: the thread continues until the call returns.
"""

import ctypes
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from contextlib import suppress
from pathlib import Path
from queue import SimpleQueue

from kafka_rolling_restart.local_system import parents_of_processes
from kafka_rolling_restart.parallel import start_thread

END_S = 5.0  # limit for ending a task
KILL_AFTER_S = 2.0  # from a program's SIGTERM to its SIGKILL
POLL_S = 0.1


class TimedOut(Exception):
    """A task took longer than its limit."""


class _EndTask(BaseException):
    """Raised in the thread of a task to end the task."""


def run_in_time(
    call: Callable[[], None],
    limit: float,
    end: float = END_S,
    kill_after: float = KILL_AFTER_S,
) -> None:
    """Run ``call`` on its own thread for at most ``limit`` s, and raise what it raises.

    After the limit, end the call within ``end`` s if possible, and raise `TimedOut`, which says
    whether it has ended. A program that the call waits for gets SIGTERM, and SIGKILL ``kill_after``
    s later. Raises `RuntimeError` if the system has no more threads.
    """
    threads: SimpleQueue[int] = SimpleQueue()

    def work() -> None:
        threads.put(threading.get_ident())
        call()

    task = start_thread(work)
    wait([task], limit)
    if task.done():
        return task.result()
    thread = threads.get()
    place = _current_line(thread)
    if _end_task(task, thread, end, kill_after):
        raise TimedOut(
            f"timed out after {limit:g} s and was aborted{place}. Commands it started on other "
            "hosts may still be running"
        )
    raise TimedOut(
        f"timed out after {limit:g} s but cannot be aborted{place}: it may continue until the run "
        "ends"
    )


def _end_task(task: "Future[None]", thread: int, end: float, kill_after: float) -> bool:
    """End the programs that a task waits for, and the task. Return whether it has ended."""
    began = time.monotonic()
    # raises `_EndTask` in the task's thread as soon as that thread runs Python code again
    ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), ctypes.py_object(_EndTask))
    while not task.done() and time.monotonic() - began < end:
        is_late = time.monotonic() - began > kill_after
        for program in set(_running_programs(thread)):
            # parents first: they might start another child, which keeps the pipes open
            for pid in _with_descendants(program.pid):
                with suppress(OSError):  # it has ended
                    os.kill(pid, signal.SIGKILL if is_late else signal.SIGTERM)
        wait([task], POLL_S)
    return task.done()


def _running_programs(thread: int) -> Iterator[subprocess.Popen[bytes]]:
    """Yield the running programs in the local variables of a thread."""
    frame = sys._current_frames().get(thread)
    while frame is not None:
        for value in list(frame.f_locals.values()):
            if isinstance(value, subprocess.Popen) and value.returncode is None:
                yield value
        frame = frame.f_back


def _with_descendants(pid: int) -> list[int]:
    """Return the pids of a process and all its descendants, parents first."""
    children: dict[int, list[int]] = {}
    for child, parent in parents_of_processes().items():
        if child != parent:  # on macOS, process 0 is its own parent
            children.setdefault(parent, []).append(child)
    pids = [pid]
    for parent in pids:
        pids += children.get(parent, [])
    return pids


def _current_line(thread: int) -> str:
    """Return a clause with the line that a task is running, outside the standard library."""
    frame = sys._current_frames().get(thread)
    library = str(Path(os.__file__).parent)
    while frame is not None and frame.f_code.co_filename.startswith((library, "<")):
        frame = frame.f_back
    if frame is None:
        return ""
    return f" (at {Path(frame.f_code.co_filename).name}, line {frame.f_lineno})"
