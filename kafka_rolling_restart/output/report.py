"""Decide what a run shows, and when: events and tables on stdout, problems on stderr."""

import os
import stat
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.incident import Incident, find_new, with_summaries
from kafka_rolling_restart.model.broker import Broker, counted, ranges
from kafka_rolling_restart.model.fate import Fate, FinalState, Outcome
from kafka_rolling_restart.model.progress import Progress, State
from kafka_rolling_restart.model.verdict import Health, Problem, Verdict
from kafka_rolling_restart.output import items
from kafka_rolling_restart.output.incidents import masked_step, steps_above_commands
from kafka_rolling_restart.output.items import Brief, Entry, Level, Raw, Sheet
from kafka_rolling_restart.output.report_file import ReportFile
from kafka_rolling_restart.output.signal_notice import describe_second_signal, when_run_ends
from kafka_rolling_restart.output.tables import PlanRow, Table, plan_table, result_table
from kafka_rolling_restart.output.writer import (
    DRAIN_TIMEOUT_S,
    STDERR,
    STDOUT,
    TERMINAL,
    Follower,
    Writer,
    write,
)
from kafka_rolling_restart.parallel import CallTimedOut, call_in_thread
from kafka_rolling_restart.procedure import steps_of
from kafka_rolling_restart.signals import KEY
from kafka_rolling_restart.text import describe_all, masked_message

LAST_WRITE_TIMEOUT_S = 1.0  # for a direct write to stderr at the end
FINAL_FLUSH_TIMEOUT_S = 12.0  # for the files and --notify at the end; --notify may take 10 s
PAGE_TIMEOUT_S = 75.0  # for three calls of --notify, their pauses, and one call before them
REPEAT_REASON_S = 60.0  # how often an unchanged reason is shown again
# These messages have a command that starts or stops a broker. The screen shows them unmasked, so
# that the command can be run.
WITH_COMMAND_TO_RUN = (
    "another-broker-away",
    "broker-still-starting",
    "clients-stalled",
    "crash-loop",
    "earlier-run-was-killed",
    "report-of-killed-run",
    "restart-loses-data",
    "start-failed",
)


class Report:
    """Decides what is shown at which level; the writer's thread does the writing.

    ``verbose`` is how often --verbose was given. With ``quiet``, only urgent warnings are
    written unless the run fails: then all its warnings come first. A run that ``asks`` is quiet
    only after the answer (`enable_quiet`). ``about`` is the cluster, once it is known.
    """

    def __init__(
        self,
        writer: Writer,
        verbose: int = 0,
        quiet: bool = False,
        asks: bool = False,
        clock: Clock | None = None,
    ) -> None:
        self.about = items.PROGRAM
        self.file: ReportFile | None = None
        self.keyboard: items.Keyboard | None = None  # None if nobody can press keys
        self.verbose = verbose
        self.subscribers: list[Follower] = []
        self._writer = writer
        self._wants_quiet = quiet
        self._quiet = quiet and not asks
        self._kept: list[Entry] = []
        self._clock = clock or Clock()
        self._last_reasons: tuple[str, ...] = ()
        self._reason_shown_at = 0.0
        self._latest_progress = Progress(now=0.0, began=0.0)
        self._final_thread: int | None = None  # once set, only this thread may write

    def say(
        self,
        text: str,
        about: str = "",
        *,
        code: str = "",
        keep: bool = False,
        brief: Brief | None = None,
    ) -> None:
        """Show a notice. With ``keep``, --quiet holds it back for a prompt or an error."""
        self._put(self._entry(Level.NOTICE, text, about, code=code, brief=brief), keep)

    def step(self, text: str, about: str = "") -> None:
        """Show a step of the run on stdout, unless the live view shows it."""
        self._put(self._entry(Level.STEP, text, about))

    def detail(self, text: str, about: str = "") -> None:
        if self.verbose:
            self._put(self._entry(Level.DETAIL, text, about))

    def warn(
        self,
        text: str,
        about: str = "",
        *,
        code: str = "",
        is_urgent: bool = False,
        brief: Brief | None = None,
        incidents: Sequence[Incident] = (),
        other_incidents: Sequence[Incident] = (),
    ) -> None:
        """Show a problem on stderr; the run continues. A warning about ``incidents`` is urgent,
        begins with their summaries, and ends with their steps and those of the other open ones."""
        entry = self._entry(
            Level.WARNING,
            with_summaries(incidents, text),
            about,
            descriptor=STDERR,
            code=code,
            brief=brief,
            is_urgent=is_urgent or bool(incidents),
            steps=steps_of(find_new([*incidents, *other_incidents])) if incidents else (),
            incidents=tuple(incidents),
        )
        self._put(entry)

    def error(
        self, text: str, about: str = "", *, code: str = "", brief: Brief | None = None
    ) -> None:
        self._put(self._entry(Level.ERROR, text, about, descriptor=STDERR, code=code, brief=brief))

    @contextmanager
    def planning(self) -> Iterator[None]:
        """Mark what is reported during the block as the plan."""
        self._writer.put(items.Planning(is_complete=False))
        try:
            yield
        finally:
            self._writer.put(items.Planning(is_complete=True))

    def traceback(self, error: BaseException) -> None:
        self._writer.put(Raw(describe_all(error), STDERR))

    def plan(self, rows: Sequence[PlanRow]) -> None:
        lines = [(row.line, str(row.broker)) for row in rows]
        self._put(self._sheet(plan_table(rows), lines))

    def ask(self, prompt: str) -> None:
        """Show a prompt, and leave the cursor after it. With --quiet, first show the warnings."""
        self._show_kept()
        # a program that reads a pipe (ts, sed, grep) may show a line only once it has ended
        end = "\n" if stat.S_ISFIFO(os.fstat(STDOUT).st_mode) else " "
        self._writer.put(Raw(f"{prompt}{end}"))
        self.flush()
        with suppress(OSError):
            if end == " " and not os.isatty(STDOUT):  # `> FILE` hides it
                Path("/dev/tty").write_text(f"{prompt} ", encoding="utf-8")

    def end_line(self) -> None:
        self._writer.put(Raw("\n"))

    def flush(self) -> None:
        """Wait until everything is shown, before something else writes to the terminal."""
        self._writer.drain()

    def enable_quiet(self) -> None:
        """Be quiet from here on, if --quiet was given: the prompt was answered."""
        self._quiet = self._wants_quiet

    def progress(self, progress: Progress) -> None:
        self._latest_progress = progress
        if self.keyboard is not None:
            self.keyboard.listen(progress.is_in_progress)
        self._writer.put(progress)
        self._publish(progress)

    def _publish(self, item: object) -> None:
        for follower in self._followers:
            follower.put(item)

    @property
    def _followers(self) -> list[Follower]:
        if self.file is None:
            return list(self.subscribers)
        return [self.file, *self.subscribers]

    def is_held(self) -> bool:
        """Return whether an operator has paused the run: it stops no further broker for now."""
        return self.keyboard is not None and self.keyboard.is_held

    def save(self) -> None:
        """Write the report file now, so that it is correct even if this run is killed next."""
        if self.file is not None:
            self.file.flush()

    @contextmanager
    def handing_over(self) -> Iterator[None]:
        """Let others write to the terminal and read from it during the block."""
        self._writer.put(items.HandOver(True))
        self._writer.drain(0.5)  # only briefly, because a broker may be down
        try:
            with self.keyboard.released() if self.keyboard else nullcontext():
                yield
        finally:
            self._writer.put(items.HandOver(False))

    def close(self, timeout: float = DRAIN_TIMEOUT_S, commands: Sequence[str] = ()) -> None:
        """Wait until everything is written. If nobody reads stdout for ``timeout`` s, write at
        least the stderr lines. The ``commands`` to run next stay the last lines."""
        if self.keyboard is not None:
            self.keyboard.listen(False)
        if not self._writer.drain(timeout):
            unwritten = [line for item in self._writer.leftovers() for line in items.plain(item)]
            text = "".join(text for descriptor, text in unwritten if descriptor == STDERR)
            _write_last(text)
        for follower in self._followers:
            earlier_problem = follower.problem
            follower.flush(FINAL_FLUSH_TIMEOUT_S)
            self._show_late_problem(follower, earlier_problem, commands)

    def wait_for_page(self, is_cancelled: Callable[[], bool], commands: Sequence[str]) -> None:
        """Wait while --notify is still trying to deliver an `end` event with an incident."""
        until = self._clock.now() + PAGE_TIMEOUT_S
        for follower in self._followers:
            earlier_problem = follower.problem
            while follower.owes_page and not is_cancelled() and self._clock.now() < until:
                self._clock.sleep(0.1)
            self._show_late_problem(follower, earlier_problem, commands)

    def _show_late_problem(
        self, follower: Follower, known: Problem | None, commands: Sequence[str]
    ) -> None:
        if follower.problem is not known and follower.problem is not None:
            entry = self._entry(Level.ERROR, follower.problem.text, code=follower.problem.code)
            _write_last("".join([str(entry), *(f"{command}\n" for command in commands)]))

    def signal(self, name: str) -> None:
        """Show that the run ends later because of a signal; safe within a signal handler."""
        progress = self._latest_progress
        text = f"{name} received: {when_run_ends(progress)}"
        if name != KEY:
            text += f". {describe_second_signal(progress)}"
        entry = self._entry(Level.WARNING, text, descriptor=STDERR, code="signal-received")
        self._publish(entry)
        # Whoever pressed Ctrl-C must see this now: also with --quiet, and if the output goes to a
        # file, or to a `tee` that the same key has ended.
        self._writer.put(entry)
        if not os.isatty(STDOUT) and not os.isatty(STDERR):
            self._writer.put(Raw(str(entry), TERMINAL))
        self._writer.put(items.SignalReceived(name))

    def show_keys(self, keys: items.Keys) -> None:
        self._writer.put(keys)

    def begin_wait(self, count: int) -> None:
        """Forget the reasons of the last wait, so that each wait shows its own."""
        self._last_reasons = ()
        self.step(f"waiting for {counted(count, 'healthy check')} in a row")

    def verdict(self, verdict: Verdict, healthy: int, count: int) -> None:
        """Show why the cluster is not healthy, when the reasons change and every
        `REPEAT_REASON_S`; and show when it is healthy again."""
        keys = tuple(reason.key for reason in verdict.reasons)
        if verdict.health is Health.HEALTHY:
            if self._last_reasons:
                self.step("the cluster is healthy again")
            self.detail(f"healthy check {healthy}/{count}")
        elif (
            keys != self._last_reasons
            or self._clock.now() - self._reason_shown_at >= REPEAT_REASON_S
        ):
            self.step(f"{verdict.state}: {verdict.why}")
            for reason in verdict.reasons:
                if reason.detail:
                    self.detail(reason.detail)
            self._reason_shown_at = self._clock.now()
        self._last_reasons = keys

    def summary(
        self,
        progress: Progress,
        final: FinalState,
        resume: str,
        absent: Sequence[Broker] = (),
    ) -> None:
        """Show the result of each broker of the plan, the others that are ``absent``, and the
        ``resume`` command if the last line of the run is another one."""
        # with --quiet, brokers that were not stopped are only in the line with all results
        lines = [
            (f"report: {record}", str(record.broker))
            for record in progress.records
            if not (self._quiet and record.kind is State.PENDING)
        ]
        self._put(self._sheet(result_table(progress.records), lines), keep=True)
        text = f"restarted: {_ids(final.having(Fate.RESTARTED))}"
        if must_stop := final.having(Fate.MUST_STOP):
            text += f"; MUST BE STOPPED: {_ids(must_stop)}"
        if left_stopped := final.having(Fate.LEFT_STOPPED):
            text += f"; LEFT STOPPED: {_ids(left_stopped)}"
        down = [broker for broker in final.may_be_down if broker not in left_stopped]
        if down or not (must_stop or left_stopped):
            text += f"; may be DOWN: {_ids(down)}"
        text += f"; not restarted: {_ids(final.having(Fate.PENDING))}"
        if skipped := final.having(Fate.SKIPPED):
            text += f"; restarted outside this run: {_ids(skipped)}"
        if absent:
            text += f"; unavailable, but not stopped by this run: {_ids(absent)}"
        self._put(self._entry(Level.NOTICE, text), keep=True)
        if resume:
            text = "to restart the remaining brokers"
            repeated = [node for node in final.having(Fate.RESTARTED) if node in final.incomplete]
            if repeated:
                text += f", and to repeat {_ids(repeated)}, whose restart did not complete,"
            text += f" when all brokers are up: {resume}"
            # a pipe of stdout may be gone: Ctrl-C also ends `tee`
            line = self._entry(Level.NOTICE, text, has_command=True, descriptor=STDERR)
            self._put(line, keep=True)

    def end(self, outcome: Outcome) -> None:
        """Show how the run ended, and then the steps and the commands, each on its own line."""
        self._publish(outcome)
        for follower in self._followers:
            # Do not wait long after a failure, because a broker may be DOWN.
            follower.flush(DRAIN_TIMEOUT_S if outcome.status else FINAL_FLUSH_TIMEOUT_S)
            if follower.problem and self._quiet:  # or else it was shown when it happened
                self.error(follower.problem.text, code=follower.problem.code)
        # after a second signal, tasks and checks may continue until this process has ended
        self._final_thread = threading.get_ident()
        if outcome.status == 0:
            self._put(self._entry(Level.NOTICE, outcome.message, code=outcome.code, is_good=True))
        else:
            entry = self._entry(
                Level.ERROR,
                outcome.line,
                descriptor=STDERR,
                code=outcome.code,
                steps=steps_above_commands(outcome),
                incidents=outcome.incidents,
            )
            self._put(entry)
        for command in outcome.commands:
            self._writer.put(Raw(f"{command}\n", STDERR))

    def _entry(self, level: Level, text: str, about: str = "", **more: Any) -> Entry:
        """Return a line for the screen, with secrets masked unless it has a command to run."""
        about = masked_message(about or self.about)
        entry = Entry(datetime.now().astimezone(), level, about, text, **more)
        if entry.has_command or entry.code in WITH_COMMAND_TO_RUN:
            return entry
        return replace(entry, text=masked_message(text), steps=tuple(map(masked_step, entry.steps)))

    def _sheet(self, table: Table, lines: Sequence[tuple[str, str]]) -> Sheet:
        return Sheet(table, tuple(self._entry(Level.NOTICE, text, about) for text, about in lines))

    def _put(self, item: Entry | Sheet, keep: bool = False) -> None:
        if self._final_thread not in (None, threading.get_ident()):
            return
        self._publish(item)
        if not self._quiet or (isinstance(item, Entry) and item.is_urgent):
            self._writer.put(item)
            return
        entries = item.lines if isinstance(item, Sheet) else (item,)
        for entry in entries:
            if keep or entry.level >= Level.WARNING:
                self._kept.append(replace(entry, descriptor=STDERR))
        if any(entry.level is Level.ERROR for entry in entries):
            self._show_kept()

    def _show_kept(self) -> None:
        kept, self._kept = self._kept, []
        for entry in kept:
            self._writer.put(entry)


def _write_last(text: str) -> None:
    """Write a text to stderr, which nobody may read any more."""
    with suppress(CallTimedOut, RuntimeError):  # there may be no more threads
        call_in_thread(partial(write, STDERR, text), LAST_WRITE_TIMEOUT_S)


def _ids(brokers: Sequence[Broker]) -> str:
    named = [
        f"{kind} {part}"
        for kind in ("controller", "broker")
        for part in ranges(broker.id for broker in brokers if broker.kind == kind)
    ]
    return ", ".join(named) or "none"
