"""A file that is kept up to date with a run, on a thread of its own: it cannot delay a restart."""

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
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.progress import Progress
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.output.writer import STDERR, STDOUT, Follower, Writer
from kafka_rolling_restart.parallel import CallTimedOut, call_in_thread
from kafka_rolling_restart.text import describe

OPEN_S = 10.0  # for the first write, which finds a dead mount before any broker is touched
MARK = re.compile(rb"kafka-rolling-restart run (\{.*\})")
# characters that could end a comment of HTML
ESCAPED = str.maketrans({"-": "\\u002d", "<": "\\u003c", ">": "\\u003e"})
# the command, and the module as in python -m
NAMES = ("kafka-rolling-restart", "kafka_rolling_restart")

T = TypeVar("T")


@dataclass(frozen=True)
class Run:
    """The facts that do not change during a run."""

    tool: str
    command: Sequence[str]  # as it was typed
    cluster: str
    registry: str
    configuration: str | None
    holder: Mapping[str, object]
    began: datetime
    now: float  # monotonic s when it began
    start_command: Callable[[Broker], str] = lambda _node: ""  # on its host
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
    max_age_s: float | None = None  # then it is written again: an older file is of a killed run
    mode: int | None = None  # of the file; None: the file keeps its own

    def __init__(self, given: str, run: Run, warn: Warn) -> None:
        self.run = run
        self.progress = Progress(run.now, run.now)
        self.outcome: Outcome | None = None
        self._name = f"{self.option} {given}"
        self._given = given
        self._path = Path()
        self._warn = warn
        self._has_warned = self._has_changes = False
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

    def open(self, patience: float = OPEN_S) -> None:
        """Write the file for the first time. Raises `UsageError` if this does not work within
        ``patience`` s, and `LockHeld` if it is the file of an active run."""
        warning = self._try(self._open, patience)
        if warning:  # shown before the first write, which may fail
            self._warn(warning, code="report-of-killed-run")
        self._try(self._write, patience)
        self._writer = Writer(self)

    def _open(self) -> str:
        self._path = resolved(self._given)
        _require_own_run(self._path)
        return self.take_over(self._path)

    def try_out(self) -> None:
        """Ensure that the file could be written, without a change to it. Raises `UsageError`."""
        self._try(lambda: TemporaryFile(dir=resolved(self._given).parent).close(), OPEN_S)

    def _try(self, call: Callable[[], T], patience: float) -> T:
        try:
            return call_in_thread(call, patience)
        except (OSError, RuntimeError, CallTimedOut) as error:
            raise UsageError(
                f"{self._name}: cannot be written: {_why(error)}. Choose a writable directory with "
                "free space",
                code="report-not-writable",
            ) from error

    def flush(self, patience: float = 2.0) -> None:
        """Wait until the file is up to date, for at most ``patience`` s: the mount may be dead."""
        if not self._writer.drain(patience):
            text = f"the report {self._given} was not written within {patience:g} s, and may be"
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
        if not (self._has_changes if self.outcome is not None else self.tick_s == 0):
            return
        self._has_changes = False
        self._write()
        self.problem = None

    def on_error(self, error: Exception) -> None:
        why = _why(error) if isinstance(error, OSError) else describe(error)
        text = f"{self._name}: can no longer be written: {why}"
        self.problem = Problem(
            f"{text}. The file may be stale: do not rely on it", code="report-not-written"
        )
        self._warn_once(self.problem.text, code=self.problem.code)

    def _write(self) -> None:
        # also if it fails, so that the next try comes after the pause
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
                    # not by its name: the owner of the folder may have put a link there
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


def _why(error: Exception) -> str:
    return str(getattr(error, "strerror", None) or error).rstrip(".")


def _require_own_run(path: Path) -> None:
    """Raise `LockHeld` if the file is of an active run, which needs it if it is killed."""
    try:
        content = path.read_bytes()
        marked = MARK.search(content[:4096])
        run = json.loads(marked[1] if marked else content)
        user, host, pid, began, ended = (
            run[key] for key in ("user", "host", "pid", "began", "ended")
        )
    except (OSError, ValueError, LookupError, TypeError, RecursionError):
        return  # there is no file, or another program wrote it
    if ended is None and host == socket.gethostname() and pid != os.getpid() and _is_this_tool(pid):
        raise LockHeld(
            f"{path} is in use by another run: {user} on {host}, pid {pid}, since {began}. Wait "
            "for that run to finish, or stop it, then try again. Each cluster needs its own file",
            code="report-in-use",
        )


def _is_this_tool(pid: object) -> bool:
    try:
        words = Path(f"/proc/{int(str(pid))}/cmdline").read_text(errors="replace").split("\0")
        return any(Path(word).name in NAMES for word in words)
    except (OSError, ValueError):
        return False
