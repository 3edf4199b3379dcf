"""Run the commands of --notify and --check-command on this machine.

--notify gets JSON on stdin when the run begins and ends, during long waits, and after problems. An
incident is sent at once, and again if the command has failed, also at the end of the run.
--check-command runs in every health check.
"""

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
from kafka_rolling_restart.incident import Incident, find_new, with_summaries
from kafka_rolling_restart.local_system import anonymous_file
from kafka_rolling_restart.model.broker import count_by_kind
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.progress import Progress, State, Step
from kafka_rolling_restart.model.verdict import Health, Problem
from kafka_rolling_restart.output.incidents import as_json, steps_after_data_loss
from kafka_rolling_restart.output.items import Entry, Level
from kafka_rolling_restart.output.live_file import Run
from kafka_rolling_restart.output.tables import describe_step
from kafka_rolling_restart.output.writer import Follower, Writer
from kafka_rolling_restart.text import describe, masked, masked_message, shorten

MIN_PAUSE_S = 60.0  # between notifications of problems, which are collected in the meantime
RESEND_AFTER_S = 30.0  # for the open incidents, after a call that has failed
MAX_RESEND_AFTER_S = 600.0  # that pause doubles each time, because some receivers may be working
END_PAUSES_S = (10.0, 20.0)  # before each retry of an `end` event that has an incident
NOTIFY_TIMEOUT_S = 10.0  # for one call of the command
LONG_STEP_S = 300.0  # a step that takes this long is reported
MAX_LISTED = 20  # warnings, or commands, in one notification
MAX_TEXT = 2_000  # characters
# Bytes of a command's output that are kept. Far more than is shown, so that a secret in the part
# that is shown still has its name when it is masked.
MAX_OUTPUT = 64 * 1024
NOTIFY_FAILED = "notify-failed"
DECLINED = "not-confirmed"  # the operator said no


class Notifier(Follower):
    """Decides what is worth a notification, and sends it on a thread of its own.

    ``call`` sends a notification, and returns what went wrong, or ""; ``now`` is the run's clock
    (monotonic s).
    """

    tick_s = 1.0  # a step can become long without any new item arriving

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
        self._incidents: tuple[Incident, ...] = ()  # those that are open
        self._sent_incidents: tuple[Incident, ...] = ()  # those of the last notification
        self._resend_at = float("inf")  # if that one has failed
        self._resend_after_s = RESEND_AFTER_S
        self._last_event = b""
        self._end_pauses = list(END_PAUSES_S)
        self._writer = Writer(self)

    def put(self, item: object) -> None:
        if isinstance(item, Outcome):  # now, because an earlier call may still be running
            self.owes_page = bool(item.incidents) and item.code != DECLINED
        super().put(item)

    # the methods below run on the writer's thread

    def take(self, item: Any) -> None:
        if isinstance(item, Progress):
            if item.incidents != self._progress.incidents:
                self._incidents = item.incidents
                # one that has ended is new again if it returns
                self._sent_incidents = tuple(
                    sent for sent in self._sent_incidents if not find_new([sent], item.incidents)
                )
            self._progress = item
            if not self._has_begun and item.is_in_progress and item.records:
                self._has_begun = True
                plan = count_by_kind([record.broker for record in item.records])
                self._notify("begin", f"the rolling restart of {plan} has started")
        elif isinstance(item, Entry):
            if item.level >= Level.WARNING and item.code != NOTIFY_FAILED:
                self._warnings.append(item)
                self._incidents = find_new([*item.incidents, *self._incidents])
        elif isinstance(item, Outcome):
            self._has_ended = True
            self._incidents = item.incidents
            if item.code != DECLINED:
                text = f"the rolling restart exited with code {item.status}: {item.text}"
                self._notify("end", text, item)

    def idle(self) -> None:
        now = self._now()
        if self._has_ended:
            if self.owes_page and now >= self._resend_at:
                self._send_page()
            return
        if find_new(self._incidents, known=self._sent_incidents):
            self._resend_after_s = RESEND_AFTER_S
        elif self._incidents and now >= self._resend_at:
            self._sent_incidents = ()
            self._resend_after_s = min(2 * self._resend_after_s, MAX_RESEND_AFTER_S)
        if new := find_new(self._incidents, known=self._sent_incidents):
            self._notify("trouble", with_summaries(new))
        if not self._has_begun:
            return
        if self._warnings and now - self._warned_at >= MIN_PAUSE_S:
            self._warned_at = now
            self._notify("trouble", self._describe_warnings())
        progress = self._progress
        began = progress.step_began
        # pauses and healthy checks take as long as the options say
        is_healthy_wait = progress.step is Step.WAITING and progress.health is Health.HEALTHY
        is_long = (
            now - began >= LONG_STEP_S and progress.step is not Step.PAUSED and not is_healthy_wait
        )
        if began != self._reported_step and is_long:
            self._reported_step = began
            heading, news, _ = describe_step(progress, now)
            self._notify("waiting", f"{heading} ({news})" if news else heading)

    def _describe_warnings(self) -> str:
        """Return the first urgent warning, or else the first one, and how many more there are."""
        first = max(self._warnings, key=lambda warning: warning.is_urgent)
        text = first.text
        if first.about != masked_message(self._run.cluster):  # every text begins with the cluster
            text = f"{first.about}: {text}"
        if more := len(self._warnings) - 1:
            text += f" (and {more} more)"
        return text

    def _notify(self, event: str, text: str, outcome: Outcome | None = None) -> None:
        progress = self._progress
        notification = {
            "event": event,
            "text": shorten(masked_message(f"{self._run.cluster}: {text}"), MAX_TEXT),
            "cluster": masked_message(self._run.cluster),
            "at": datetime.now().astimezone().isoformat(timespec="seconds"),
            **{name: self._run.holder[name] for name in ("user", "host", "pid")},
            "status": outcome.status if outcome else None,
            "code": outcome.code if outcome and outcome.code else None,
            "step": progress.step.value,
            "brokers": {state.value: len(progress.having(state)) for state in State},
            "may_be_down": sorted(record.broker.id for record in progress.may_be_down(outcome)),
            "warnings": [
                {
                    "about": warning.about,
                    "text": shorten(masked_message(warning.full_text)),
                    "code": warning.code or None,
                }
                for warning in self._warnings[:MAX_LISTED]
            ],
            "commands": [masked(line) for line in outcome.commands[:MAX_LISTED]] if outcome else [],
            "steps": steps_after_data_loss(outcome) if outcome else [],
            "incidents": as_json(self._incidents, outcome),
        }
        self._sent_incidents = self._incidents
        self._warnings = []
        self._last_event = json.dumps(notification).encode() + b"\n"
        self._resend_at = self._now() + self._resend_after_s  # before the call, which may raise
        if outcome and self.owes_page:
            self._send_page()
        elif problem := self._call(self._last_event):
            self._warn_once(problem)
        else:
            self._resend_at = float("inf")
            self._resend_after_s = RESEND_AFTER_S

    def _send_page(self) -> None:
        """Send the `end` event, which alone reports a broker that is down or has crashed."""
        problem = self._call(self._last_event)
        if problem and self._end_pauses:
            if len(self._end_pauses) == len(END_PAUSES_S):
                retries = "Unless it is interrupted, the run tries twice more before it exits"
                self.problem = Problem(f"--notify: {problem}. {retries}", NOTIFY_FAILED)
                self._warn(self.problem.text, code=NOTIFY_FAILED)
            self._resend_at = self._now() + self._end_pauses.pop(0)
            return
        if problem:
            text = f"--notify: the page about this run may be lost. At the last attempt, {problem}"
            self.problem = Problem(text, NOTIFY_FAILED)
        self.owes_page = False

    def on_error(self, error: Exception) -> None:
        if self._has_ended:
            self.owes_page = False
        self._warn_once(f"a notification was not sent ({describe(error)})")

    def _warn_once(self, problem: str) -> None:
        if self.problem is None:
            self.problem = Problem(f"--notify: {problem}", NOTIFY_FAILED)
            state = "The run continues. Further notification failures will not be shown"
            self._warn(f"{self.problem.text}. {state}", code=NOTIFY_FAILED)


def run_command(line: str, directory: str, event: bytes, limit_s: float = NOTIFY_TIMEOUT_S) -> str:
    """Run a command line with an event on its standard input. Return what went wrong, or ""."""
    failure, output = call_command(line, directory, event, limit_s)
    if not failure:
        return ""
    printed = shorten(output.replace("\n", " | ").strip(" |"))
    if printed:
        return f"the command {failure}, and printed: {printed}"
    return f"the command {failure}"


def run_check_command(line: str, directory: str, limit_s: float) -> str:
    """Run --check-command. Return "" if it exits with code 0. Otherwise, return the reason why the
    cluster is not healthy, which is the last line that the command printed."""
    failure, output = call_command(line, directory, b"", limit_s)
    if not failure:
        return ""
    printed = [text for text in output.splitlines() if text.strip()]
    reason = printed[-1] if printed else f"it {failure}"
    return f"--check-command: {shorten(reason.strip())}"


def call_command(line: str, directory: str, event: bytes, limit_s: float) -> tuple[str, str]:
    """Run a command line as it was typed, in a session of its own. Return what went wrong, or "",
    and the end of its output, masked. Never raises an `Exception`."""
    try:
        return _call(line, directory, event, limit_s)
    except (OSError, RuntimeError) as error:  # also if this machine has no more files or threads
        return f"could not be run: {getattr(error, 'strerror', '') or error}", ""


def _call(line: str, directory: str, event: bytes, limit_s: float) -> tuple[str, str]:
    # Use a file, because a pipe would fill up if the command does not read its input.
    with anonymous_file() as stdin:
        stdin.write(event)
        stdin.seek(0)
        process = subprocess.Popen(
            line,
            shell=True,
            cwd=directory or None,
            stdin=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    output = bytearray()

    def read() -> None:
        while process.stdout and (chunk := os.read(process.stdout.fileno(), 65536)):
            output.extend(chunk)
            del output[:-MAX_OUTPUT]

    # The reader keeps running while any process that the command left behind can still print.
    reader = threading.Thread(target=read, daemon=True)
    try:
        reader.start()
        status = process.wait(limit_s)
        if status == 0:
            return "", ""
        failure = f"exited with code {status}"
    except subprocess.TimeoutExpired:
        failure = f"was still running after {limit_s:g} s, and was killed"
        try:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
        except PermissionError:  # it runs as another user, for example with sudo
            failure = failure.replace("was killed", "this user is not allowed to kill it")
    except BaseException:  # a signal ends the run: also end its command
        with suppress(OSError):
            os.killpg(process.pid, signal.SIGKILL)
        raise
    reader.join(1.0)
    return failure, masked(bytes(output).decode("utf-8", "replace"))[-MAX_TEXT:]
