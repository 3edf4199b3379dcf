"""The commands of --notify and --check-command, which run on this machine. The first gets JSON on
its standard input: at the begin, at the end, during long waits, and for problems. The second runs
in each health check."""

import json
import os
import signal
import subprocess
import threading
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from typing import Any

from kafka_rolling_restart.errors import Warn
from kafka_rolling_restart.model.broker import count_by_kind
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.progress import Progress, State, Step
from kafka_rolling_restart.model.verdict import Health, Problem
from kafka_rolling_restart.output.items import Entry, Level
from kafka_rolling_restart.output.live_file import Run
from kafka_rolling_restart.output.tables import describe_step
from kafka_rolling_restart.output.writer import Follower, Writer
from kafka_rolling_restart.settings.paths import anonymous_file
from kafka_rolling_restart.text import describe, excerpt, masked, shorten

MIN_PAUSE_S = 60.0  # between two notifications of problems; the second has all since the first
LIMIT_S = 10.0  # for one call of the command
MAX_LISTED = 20  # warnings, or commands, in one notification
MAX_TEXT = 2_000  # characters
# Bytes of a command's output that are kept. Far more than is shown, so that a secret in the part
# that is shown still has its name when it is masked.
MAX_OUTPUT = 64 * 1024
FAILED = "notify-failed"


class Notifier(Follower):
    """Decides what is worth a notification, and sends it on a thread of its own.

    ``call`` sends a notification, and returns what went wrong, or ""; ``now`` is the run's clock
    (monotonic s).
    """

    tick_s = 1.0  # because a step may become long without any item

    def __init__(
        self, run: Run, warn: Warn, call: Callable[[bytes], str], now: Callable[[], float]
    ) -> None:
        self._run = run
        self._warn = warn
        self._call = call
        self._now = now
        self._progress = Progress(run.now, run.now)
        self._has_begun = False
        self._has_ended = False
        self._reported_step: float | None = None  # when the step began that was reported as long
        self._warned_at = float("-inf")
        self._warnings: list[Entry] = []  # not sent yet
        self._writer = Writer(self)

    # the methods below run on the writer's thread

    def take(self, item: Any) -> None:
        if isinstance(item, Progress):
            self._progress = item
            if not self._has_begun and item.is_in_progress and item.records:
                self._has_begun = True
                plan = count_by_kind([record.broker for record in item.records])
                self._notify("begin", f"the rolling restart of {plan} has started")
        elif isinstance(item, Entry):
            if item.level >= Level.WARNING and item.code != FAILED:
                self._warnings.append(item)
        elif isinstance(item, Outcome):
            self._has_ended = True
            if item.code != "not-confirmed":  # the operator said no
                text = f"the rolling restart exited with code {item.status}: {item.message}"
                self._notify("end", text, item)

    def idle(self) -> None:
        if not self._has_begun or self._has_ended:
            return
        now = self._now()
        if self._warnings and now - self._warned_at >= MIN_PAUSE_S:
            self._warned_at = now
            first = self._warnings[0]
            more = len(self._warnings) - 1
            text = f"{first.about}: {first.text}" + (f" (and {more} more)" if more else "")
            self._notify("trouble", text)
        progress, began = self._progress, self._progress.step_began
        # pauses and healthy checks take as long as the options say
        is_well = progress.step is Step.WAITING and progress.health is Health.HEALTHY
        is_long = now - began >= 300.0 and progress.step is not Step.PAUSED and not is_well
        if began != self._reported_step and is_long:
            self._reported_step = began
            heading, news, _ = describe_step(progress, now)
            self._notify("waiting", f"{heading} ({news})" if news else heading)

    def _notify(self, event: str, text: str, outcome: Outcome | None = None) -> None:
        progress = self._progress
        notification = {
            "event": event,
            "text": excerpt(f"{self._run.cluster}: {text}", MAX_TEXT),
            "cluster": self._run.cluster,
            "at": datetime.now().astimezone().isoformat(timespec="seconds"),
            **{name: self._run.holder[name] for name in ("user", "host", "pid")},
            "status": outcome.status if outcome else None,
            "code": outcome.code or None if outcome else None,
            "step": progress.step.value,
            "brokers": {state.value: len(progress.having(state)) for state in State},
            "may_be_down": sorted(record.broker.id for record in progress.may_be_down(outcome)),
            "warnings": [
                {
                    "about": warning.about,
                    "text": excerpt(warning.text),
                    "code": warning.code or None,
                }
                for warning in self._warnings[:MAX_LISTED]
            ],
            "commands": [masked(line) for line in outcome.commands[:MAX_LISTED]] if outcome else [],
        }
        self._warnings = []
        if problem := self._call(json.dumps(notification).encode() + b"\n"):
            self._warn_once(problem)

    def on_error(self, error: Exception) -> None:
        self._warn_once(f"a notification was not sent ({describe(error)})")

    def _warn_once(self, problem: str) -> None:
        if self.problem is None:
            self.problem = Problem(f"--notify: {problem}", FAILED)
            why = "The run continues without it. Further notification failures will not be shown"
            self._warn(f"{self.problem.text}. {why}", code=FAILED)


def run_command(line: str, folder: str, event: bytes, limit_s: float = LIMIT_S) -> str:
    """Run a command line with an event on its standard input. Return what went wrong, or ""."""
    what, words = call_command(line, folder, event, limit_s)
    printed = shorten(words.replace("\n", " | ").strip(" |"))
    return what and f"the command {what}" + (f", and printed: {printed}" if printed else "")


def ask_command(line: str, folder: str, limit_s: float) -> str:
    """Return why the cluster is not healthy: the last line that a command prints. Return "" if its
    status is 0."""
    what, words = call_command(line, folder, b"", limit_s)
    last = next((line for line in reversed(words.splitlines()) if line.strip()), f"it {what}")
    return what and f"--check-command: {shorten(last.strip())}"


def call_command(line: str, folder: str, event: bytes, limit_s: float) -> tuple[str, str]:
    """Run a command line as it was typed, in a session of its own. Return what went wrong, or "",
    and the end of its output, masked. Never raises an `Exception`."""
    try:
        return _call(line, folder, event, limit_s)
    except (OSError, RuntimeError) as error:  # also if this machine has no more files or threads
        return f"could not be run: {getattr(error, 'strerror', '') or error}", ""


def _call(line: str, folder: str, event: bytes, limit_s: float) -> tuple[str, str]:
    # no pipe: it would be full if the command does not read it
    with anonymous_file() as its_input:
        its_input.write(event)
        its_input.seek(0)
        process = subprocess.Popen(
            line,
            shell=True,
            cwd=folder or None,
            stdin=its_input,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    output = bytearray()

    def read() -> None:
        while process.stdout and (some := os.read(process.stdout.fileno(), 65536)):
            output.extend(some)
            del output[:-MAX_OUTPUT]

    # it continues as long as a process that the command left behind may print
    reader = threading.Thread(target=read, daemon=True)
    try:
        reader.start()
        status = process.wait(limit_s)
        if status == 0:
            return "", ""
        what = f"exited with code {status}"
    except subprocess.TimeoutExpired:
        what = f"was still running after {limit_s:g} s, and was killed"
        try:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        except PermissionError:  # it runs as another user, for example with sudo
            what = what.replace("was killed", "this user is not allowed to kill it")
    except BaseException:  # a signal ends the run: also end its command
        with suppress(OSError):
            os.killpg(process.pid, signal.SIGKILL)
        raise
    reader.join(1.0)
    return what, masked(bytes(output).decode("utf-8", "replace"))[-MAX_TEXT:]
