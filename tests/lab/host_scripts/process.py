"""Start and stop a host's broker, using the files in the host's directory.

The `launch` script starts the broker, and writes its pid and start time to the `pid` file. It then
waits for the broker, so that no zombie is left even if init does not reap orphans. Both the
stand-ins and the lab use these functions.
"""

import fcntl
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

PID = "pid"
LAUNCH_SCRIPT = "launch"
CRASHING_LAUNCH_SCRIPT = "launch-dying"
LOG = "broker.log"
EXITED = "exited"  # this file holds the JVM's exit code once it has exited
CRASH_EXPECTED = "doomed"  # this file exists if the lab crashes or kills the JVM on purpose
CLEAN_EXIT_CODES = ("0", "143")  # the exit codes of a normal exit and of SIGTERM
LAUNCH_TIMEOUT = 10.0  # s, until the pid is written
POLL = 0.01  # s
START_TIME_INDEX = 18  # the index of starttime in /proc/PID/stat, among the fields after the state


def wait_until(condition: Callable[[], bool], timeout: float, poll: float = POLL) -> bool:
    """Poll a condition for at most ``timeout`` seconds, and return whether it became true."""
    deadline = time.monotonic() + timeout
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(poll)
    return True


def alive(pid: int, start_time: str = "") -> bool:
    """Return whether a process exists and is not a zombie. If ``start_time`` is given, it must
    match the process's start time (clock ticks since boot)."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return False
    state, *fields = stat.rpartition(")")[2].split()
    return state not in "ZX" and start_time in ("", fields[START_TIME_INDEX])


def broker_pid(directory: Path) -> int | None:
    """Return the broker's pid, or None if it is not running.

    The start time is checked too, because a busy machine reuses a pid within minutes.
    """
    try:
        pid, start_time = (directory / PID).read_text().split()
    except (FileNotFoundError, ValueError):
        return None
    return int(pid) if alive(int(pid), start_time) else None


def has_crashed(directory: Path) -> bool:
    """Return whether the broker exited abnormally without the lab causing it."""
    try:
        exit_code = (directory / EXITED).read_text().strip()
    except FileNotFoundError:
        return False
    return exit_code not in CLEAN_EXIT_CODES and not (directory / CRASH_EXPECTED).exists()


def launch(directory: Path, script: str = LAUNCH_SCRIPT) -> bool:
    """Start the broker as a detached process. Return False if it was already running."""
    with _one_at_a_time(directory):
        if broker_pid(directory) is not None:
            return False
        (directory / PID).unlink(missing_ok=True)
        (directory / CRASH_EXPECTED).unlink(missing_ok=True)
        if script == CRASHING_LAUNCH_SCRIPT:
            (directory / CRASH_EXPECTED).touch()
        _detach(directory, script)
        if not wait_until(lambda: _is_written(directory / PID), LAUNCH_TIMEOUT):
            raise TimeoutError(f"{directory / script} wrote no pid")
        return True


def send(directory: Path, number: signal.Signals) -> int | None:
    """Send a signal to the broker. Return its pid, or None if it was not running."""
    pid = broker_pid(directory)
    if number == signal.SIGKILL:
        (directory / CRASH_EXPECTED).touch()
    if pid is not None:
        try:
            os.kill(pid, number)
        except ProcessLookupError:
            return None
    return pid


def wait_gone(directory: Path, pid: int, timeout: float) -> bool:
    return wait_until(lambda: broker_pid(directory) != pid, timeout)


def _detach(directory: Path, script: str) -> None:
    with (directory / LOG).open("ab") as log:
        subprocess.run(
            ["setsid", "--fork", str(directory / script)],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            check=True,
        )


def _is_written(path: Path) -> bool:
    return path.exists() and path.read_text().endswith("\n")


@contextmanager
def _one_at_a_time(directory: Path) -> Iterator[None]:
    with (directory / "launch-lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
