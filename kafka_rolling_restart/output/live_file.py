"""Keep a file up to date during a run, on a separate thread that cannot delay a restart."""

import json
import os
import re
import secrets
import socket
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any, TypeVar

from kafka_rolling_restart.errors import LockHeld, UsageError, Warn
from kafka_rolling_restart.local_system import command_line_of
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.progress import Progress
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.output.writer import STDERR, STDOUT, Follower, Writer
from kafka_rolling_restart.parallel import CallTimedOut, call_in_thread
from kafka_rolling_restart.text import describe

FIRST_WRITE_TIMEOUT_S = 10.0  # detects a dead mount before any broker is touched
MARK = re.compile(rb"kafka-rolling-restart run (\{.*\})")
# characters that could end an HTML comment
ESCAPED = str.maketrans({"-": "\\u002d", "<": "\\u003c", ">": "\\u003e"})
# the command, and the module as in python -m
PROGRAM_NAMES = ("kafka-rolling-restart", "kafka_rolling_restart")

T = TypeVar("T")


@dataclass(frozen=True)
class Run:
    """The facts that do not change during a run."""

    tool: str  # the version of this tool
    command: Sequence[str]  # the command line, as it was typed
    cluster: str  # the cluster's label
    registry: str  # where the registry is
    configuration: str | None  # the path of the cluster file, if there is one
    holder: Mapping[str, object]  # who runs this: user, host, pid and since
    began: datetime  # when the run began (wall time)
    now: float  # the same moment (monotonic s)
    # returns the command that starts a broker on its host
    start_command: Callable[[Broker], str] = lambda _node: ""
    # returns the command that resumes an earlier run, from when it began and the ids of its brokers
    resume: Callable[[datetime, Sequence[int]], str] = lambda _began, _ids: ""
    metrics: str = ""  # the value of --metrics
    zookeeper: str = ""  # empty for a cluster in KRaft

    def wall(self, moment: float) -> datetime:
        """Return the wall time of a moment (monotonic s)."""
        return (self.began + timedelta(seconds=moment - self.now)).astimezone()


class LiveFile(Follower):
    """Keeps a file up to date with a run. ``warn`` is called once if it cannot be written."""

    option: str
    min_pause_s: float = 0.0  # from one write to the next; the end is written immediately
    max_age_s: float | None = None  # rewrite this often, so an older file means a killed run
    mode: int | None = None  # the file's permissions; None keeps the existing ones

    def __init__(self, given: str, run: Run, warn: Warn) -> None:
        self.run = run
        self.progress = Progress(run.now, run.now)
        self.outcome: Outcome | None = None
        self._name = f"{self.option} {given}"
        self._given = given
        self._path = Path()
        self._warn = warn
        self._has_warned = False
        self._has_changes = False
        self._written_at = float("-inf")  # monotonic s

    def text(self) -> str:
        raise NotImplementedError

    def follow(self, item: object) -> bool:
        """Take an item of the run. Return whether the file must be written because of it."""
        if isinstance(item, Progress):
            self.progress = item
        elif isinstance(item, Outcome):
            self.outcome = item
        return isinstance(item, Progress | Outcome)

    def take_over(self, path: Path) -> str:
        """Read the file of an earlier run before it is replaced. Return a warning, or ""."""
        return ""

    def open(self, timeout: float = FIRST_WRITE_TIMEOUT_S) -> None:
        """Write the file for the first time. Raises `UsageError` if this does not work within
        ``timeout`` s, and `LockHeld` if it is the file of an active run."""
        warning = self._try(self._open, timeout)
        if warning:  # shown before the first write, which may fail
            self._warn(warning, code="report-of-killed-run")
        self._try(self._write, timeout)
        self._writer = Writer(self)

    def _open(self) -> str:
        self._path = resolved(self._given)
        _require_own_run(self._path)
        return self.take_over(self._path)

    def try_out(self) -> None:
        """Check that the file can be written, without changing it. Raises `UsageError`."""
        self._try(
            lambda: TemporaryFile(dir=resolved(self._given).parent).close(), FIRST_WRITE_TIMEOUT_S
        )

    def _try(self, call: Callable[[], T], timeout: float) -> T:
        try:
            return call_in_thread(call, timeout)
        except (OSError, RuntimeError, CallTimedOut) as error:
            raise UsageError(
                f"{self._name}: cannot be written: {_reason(error)}. Choose a writable "
                "directory with free space",
                code="report-not-writable",
            ) from error

    def flush(self, timeout: float = 2.0) -> None:
        """Wait until the file is up to date, for at most ``timeout`` s: the mount may be dead."""
        if not self._writer.drain(timeout):
            text = f"the report {self._given} was not written within {timeout:g} s, and may be"
            self._warn_once(f"{text} out of date", code="report-late")

    def _warn_once(self, text: str, *, code: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            self._warn(text, code=code)

    # the methods below run on the writer's thread

    @property
    def tick_s(self) -> float | None:
        wait = self.min_pause_s if self._has_changes else self.max_age_s
        if wait is None or self.outcome is not None:
            return None
        return max(self._written_at + wait - time.monotonic(), 0.0)

    def take(self, item: Any) -> None:
        self._has_changes = self.follow(item) or self._has_changes

    def idle(self) -> None:
        """Write the file if it is time: the end immediately, other changes after the pause."""
        has_ended = self.outcome is not None
        is_due = self._has_changes if has_ended else self.tick_s == 0
        if not is_due:
            return
        self._has_changes = False
        self._write()
        self.problem = None

    def on_error(self, error: Exception) -> None:
        reason = _reason(error) if isinstance(error, OSError) else describe(error)
        text = f"{self._name}: can no longer be written: {reason}"
        self.problem = Problem(
            f"{text}. The file may be stale: do not rely on it", code="report-not-written"
        )
        self._warn_once(self.problem.text, code=self.problem.code)

    def _write(self) -> None:
        # Set before the write, so that a failed write is not retried until the pause is over.
        self._written_at = time.monotonic()
        self.replace(self._path, self.text())

    def replace(self, path: Path, text: str) -> None:
        """Replace the file atomically. Raises `OSError`, and leaves the file unchanged then."""
        new = path.with_name(f".{path.name[:50]}.{secrets.token_hex(4)}")  # a name has 255 bytes
        try:
            with new.open("x", encoding="utf-8") as file:
                file.write(text)
                file.flush()
                if self.mode is not None or path.exists():
                    mode = self.mode or path.stat().st_mode & 0o777
                    # not by its name: the owner of the directory may have put a link there
                    os.fchmod(file.fileno(), mode)
                os.fsync(file.fileno())
            new.replace(path)
        except BaseException:
            with suppress(OSError):
                new.unlink()
            raise

    def mark(self) -> str:
        """Return a line that names the run which writes the file, for a comment of any kind."""
        holder = {key: self.run.holder[key] for key in ("user", "host", "pid")}
        ended = None if self.outcome is None else datetime.now().astimezone().isoformat()
        text = json.dumps({**holder, "began": self.run.began.isoformat(), "ended": ended})
        return f"kafka-rolling-restart run {text.translate(ESCAPED)}"


def resolved(given: str) -> Path:
    """Return the path of a file without links. Raises `OSError` if it must not be replaced."""
    path = Path(os.path.realpath(Path(given).expanduser()))
    if not path.exists():
        return path
    if not path.is_file():
        raise OSError(0, "it is not a regular file")
    if any(os.path.samestat(path.stat(), os.fstat(descriptor)) for descriptor in (STDOUT, STDERR)):
        raise OSError(
            0, "this run's output is redirected to the same file; the report needs its own file"
        )
    return path


def _reason(error: Exception) -> str:
    return str(getattr(error, "strerror", None) or error).rstrip(".")


def _require_own_run(path: Path) -> None:
    """Raise `LockHeld` if the file belongs to an active run, which needs it if it is killed."""
    try:
        content = path.read_bytes()
        marked = MARK.search(content[:4096])
        run = json.loads(marked[1] if marked else content)
        user = run["user"]
        host = run["host"]
        pid = run["pid"]
        began = run["began"]
        ended = run["ended"]
    except (OSError, ValueError, LookupError, TypeError, RecursionError):
        return  # there is no file, or another program wrote it
    if ended is not None or host != socket.gethostname():
        return
    if pid != os.getpid() and _is_this_tool(pid):
        raise LockHeld(
            f"{path} is in use by another run: {user} on {host}, pid {pid}, since {began}. Wait "
            "for that run to finish, or stop it, then try again. Each cluster needs its own file",
            code="report-in-use",
        )


def _is_this_tool(pid: object) -> bool:
    try:
        words = command_line_of(int(str(pid)))
    except ValueError:
        return False
    return any(Path(word).name in PROGRAM_NAMES for word in words)
