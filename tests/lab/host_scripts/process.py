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
LAUNCH = "launch"
LAUNCH_DYING = "launch-dying"
LOG = "broker.log"
EXITED = "exited"  # this file holds the JVM's exit code once it has exited
DOOMED = "doomed"  # this file exists if the lab crashes or kills the JVM on purpose
GOOD_ENDS = ("0", "143")  # the exit codes of a normal exit and of SIGTERM
LAUNCH_TIMEOUT = 10.0  # s, until the pid is written
POLL = 0.01  # s
BORN = 18  # the index of starttime in /proc/PID/stat, among the fields after the state


def wait_until(condition: Callable[[], bool], timeout: float, poll: float = POLL) -> bool:
    """Poll a condition for at most ``timeout`` seconds, and return whether it became true."""
    deadline = time.monotonic() + timeout
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(poll)
    return True


def alive(pid: int, born: str = "") -> bool:
    """Return whether a process exists and is not a zombie. If ``born`` is given, it must match the
    process's start time (clock ticks since boot)."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return False
    state, *others = stat.rpartition(")")[2].split()
    return state not in "ZX" and born in ("", others[BORN])


def broker_pid(folder: Path) -> int | None:
    """Return the broker's pid, or None if it is not running.

    The start time is checked too, because a busy machine reuses a pid within minutes.
    """
    try:
        pid, born = (folder / PID).read_text().split()
    except (FileNotFoundError, ValueError):
        return None
    return int(pid) if alive(int(pid), born) else None


def has_crashed(folder: Path) -> bool:
    """Return whether the broker exited abnormally without the lab causing it."""
    try:
        status = (folder / EXITED).read_text().strip()
    except FileNotFoundError:
        return False
    return status not in GOOD_ENDS and not (folder / DOOMED).exists()


def launch(folder: Path, script: str = LAUNCH) -> bool:
    """Start the broker as a detached process. Return False if it was already running."""
    with _one_at_a_time(folder):
        if broker_pid(folder) is not None:
            return False
        (folder / PID).unlink(missing_ok=True)
        (folder / DOOMED).unlink(missing_ok=True)
        if script == LAUNCH_DYING:
            (folder / DOOMED).touch()
        _detach(folder, script)
        if not wait_until(lambda: _is_written(folder / PID), LAUNCH_TIMEOUT):
            raise TimeoutError(f"{folder / script} wrote no pid")
        return True


def send(folder: Path, number: signal.Signals) -> int | None:
    """Send a signal to the broker. Return its pid, or None if it was not running."""
    pid = broker_pid(folder)
    if number == signal.SIGKILL:
        (folder / DOOMED).touch()
    if pid is not None:
        try:
            os.kill(pid, number)
        except ProcessLookupError:
            return None
    return pid


def wait_gone(folder: Path, pid: int, timeout: float) -> bool:
    return wait_until(lambda: broker_pid(folder) != pid, timeout)


def _detach(folder: Path, script: str) -> None:
    with (folder / LOG).open("ab") as log:
        subprocess.run(
            ["setsid", "--fork", str(folder / script)],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            check=True,
        )


def _is_written(path: Path) -> bool:
    return path.exists() and path.read_text().endswith("\n")


@contextmanager
def _one_at_a_time(folder: Path) -> Iterator[None]:
    with (folder / "launch-lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
