"""Write --report-html, the HTML report: a single file without scripts or external resources."""

import platform
import shlex
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime
from functools import cache
from importlib.resources import files
from typing import NamedTuple

from jinja2 import Environment, StrictUndefined, Template
from markupsafe import Markup, escape

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import ExitStatus, Warn
from kafka_rolling_restart.incident import with_summaries
from kafka_rolling_restart.model.broker import counted
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.progress import Progress, Record, State, Step, duration
from kafka_rolling_restart.output.changes import describe, group_changes
from kafka_rolling_restart.output.incidents import steps_above_commands
from kafka_rolling_restart.output.items import Entry, Level, Sheet
from kafka_rolling_restart.output.live_file import LiveFile, Run
from kafka_rolling_restart.output.tables import describe_roll, describe_step, result_table
from kafka_rolling_restart.procedure import steps_of
from kafka_rolling_restart.text import masked, masked_message, printable, shorten

MAX_EVENTS = 400
MAX_TEXT = 2_000  # characters of one text; a name may have a million
# the phases of a restart, by the name of their shape in page.css
PHASES = {
    "p-stopping": "stopping",
    "p-gone": "stopped",
    "p-starting": "starting",
    "p-back": "back, not yet healthy",
    "p-checked": "healthy, being checked",
}
ENDINGS = {
    ExitStatus.DONE: ("good", "Done"),
    ExitStatus.DEFECT: ("bad", "Aborted by an internal error: check every broker"),
    ExitStatus.USAGE: ("care", "Not started"),
    ExitStatus.REFUSED: ("care", "Refused: no broker was touched"),
    ExitStatus.ENDED_EARLY: ("care", "Stopped early"),
    ExitStatus.BROKER_DOWN: ("bad", "A broker may be DOWN"),
    ExitStatus.LOCKED: ("care", "Not started: another run is active"),
}
# the tone and title of successful runs that restarted nothing, by message code
NOTHING_DONE = {
    "dry-run-passed": ("good", "Dry run: a run can start now"),
    "nothing-to-restart": ("good", "No brokers left to restart"),
}


class PageFile(LiveFile):
    """The HTML report, and the history of the run that it shows."""

    option = "--report-html"
    min_pause_s = 3.0
    max_age_s = 15.0

    def __init__(self, given: str, run: Run, warn: Warn) -> None:
        super().__init__(given, run, warn)
        self.now = Clock().now
        system = f"{platform.system()} {platform.release()}"
        self.versions = f"Python {platform.python_version()}, {system}"
        self.plan: Sheet | None = None
        self.events: list[Entry] = []
        self.left_out = 0  # how many events were dropped
        # a time (monotonic s), and how many partitions were under-replicated; None: not known
        self.points: list[tuple[float, int | None]] = []
        self.start_at: dict[int, float] = {}  # when the start command of each broker was sent
        # Kafka versions in the order they were first seen; an upgrade has more than one
        self.releases: dict[str, None] = {}

    def follow(self, item: object) -> bool:
        if self.outcome is not None:  # the events after the end repeat it
            return False
        if isinstance(item, Progress):
            self._remember(item)
        elif isinstance(item, Entry) and item.level is not Level.DETAIL:
            self.events.append(item)
            if len(self.events) > MAX_EVENTS:  # remove the oldest, and warnings last
                self.events.remove(min(self.events, key=lambda event: event.level >= Level.WARNING))
                self.left_out += 1
        elif isinstance(item, Sheet) and self.progress.step is Step.PREPARING:
            self.plan = item
        return super().follow(item) or isinstance(item, Entry | Sheet)

    def _remember(self, progress: Progress) -> None:
        if snapshot := progress.snapshot:
            self.releases.update(dict.fromkeys(snapshot.releases))
            if not self.points or snapshot.counted_at > self.points[-1][0]:
                last_counts = [count for _, count in self.points[-2:]]
                if last_counts == [snapshot.under_replicated, snapshot.under_replicated]:
                    del self.points[-1]  # a straight line needs only its two ends
                self.points.append((snapshot.counted_at, snapshot.under_replicated))
        for record in progress.records:
            if self.start_at.get(record.broker.id, 0.0) < (record.stopped_at or 0.0):
                self.start_at.pop(record.broker.id, None)  # that start followed an earlier stop
            if record.step is Step.STARTING:
                self.start_at.setdefault(record.broker.id, progress.now)

    def text(self) -> str:
        progress = self.progress
        outcome = self.outcome
        now = self.now()
        until = now if outcome is None else progress.now
        axis = Axis(progress.began, until)
        title, summary, _ = describe_step(progress, until)
        tone = "busy"
        incidents = progress.open_incidents(outcome)
        steps = steps_above_commands(outcome) if outcome else steps_of(incidents)
        if incidents:
            tone = "bad"
            title = incidents[0].summary
            line = outcome.line if outcome else with_summaries(incidents)
            summary = "" if line == title else line.removeprefix(f"{title}. ")
        elif outcome is not None:
            tone, title = ending(outcome)
            summary = outcome.line
        elif progress.having(State.DOWN):
            tone, title = ENDINGS[ExitStatus.BROKER_DOWN]
        elif progress.step is Step.WAITING and not summary:
            summary = f"{progress.healthy} of {progress.count} consecutive checks were healthy"
        highest = max((count or 0 for _, count in self.points), default=0)
        touched = [record for record in progress.records if record.stopped_at is not None]
        touched.sort(key=lambda record: record.stopped_at or 0)  # keeps batches together
        return _template().render(
            page=self,
            run=self.run,
            progress=progress,
            outcome=outcome,
            tone=tone,
            title=title[0].upper() + title[1:],
            summary=summary,
            steps=steps,
            how_far=describe_roll(progress, until),
            axis=axis,
            touched=touched,
            brokers=result_table(
                progress.records, is_over=outcome is not None, missing=progress.missing
            ),
            changes=group_changes(progress.records),
            highest=highest,
            curve=curve(self.points, axis, highest),
            command=shlex.join(map(masked, self.run.command)),
            written_at=self.run.wall(now).strftime("%Y-%m-%d %H:%M:%S %Z"),
        )


@cache
def _template() -> Template:
    """Return the template. It masks, cleans, cuts and escapes every text, so that the name of a
    host or a topic cannot become markup."""
    environment = Environment(
        autoescape=True,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        finalize=_shown,
    )
    environment.filters |= {
        "counted": counted,
        "parts_of": parts_of,
        # a step may list every topic that needs a repair
        "uncut": lambda text: Markup(escape(printable(masked_message(text).replace("`", "")))),
        # a command is never cut: a part of it would do something else
        "typed": lambda command: Markup(escape(printable(masked(command)))),
    }
    directory = files(__package__)
    environment.globals |= {
        "describe": describe,
        "duration": duration,
        "spans": spans,
        "phases": PHASES,
        "css": Markup(directory.joinpath("page.css").read_text(encoding="utf-8")),
    }
    return environment.from_string(directory.joinpath("page.html").read_text(encoding="utf-8"))


def _shown(value: object) -> object:
    if isinstance(value, Markup):
        return value
    return shorten(masked_message(str(value)), MAX_TEXT)


def parts_of(text: str) -> list[str]:
    """Return a sentence in parts, with secrets masked. Every second part is a command, which was
    between backticks."""
    text = shorten(masked_message(text), MAX_TEXT)
    parts = text.split("`")
    return parts if len(parts) % 2 else [text]  # a backtick has no partner


def ending(outcome: Outcome) -> tuple[str, str]:
    """Return the tone and the title of a run that has ended without an incident."""
    if outcome.status > max(ExitStatus):
        return "care", "Interrupted by a signal"
    return NOTHING_DONE.get(outcome.code) or ENDINGS[ExitStatus(outcome.status)]


def spans(record: Record, start_at: float | None, now: float) -> list[tuple[str, float, float]]:
    """Return the phases of one restart, each with its start and end (monotonic s).
    ``start_at`` is when the start command was sent."""
    begins = (record.stopped_at, record.gone_at, start_at, record.back_at, record.healthy_at)
    known = [(phase, at) for phase, at in zip(PHASES, begins, strict=True) if at is not None]
    # If a broker was stopped twice, only the phases since the second stop are drawn.
    known = [(phase, at) for phase, at in known if at >= (record.stopped_at or 0.0)]
    last = now
    if record.healthy_at is not None and record.recovered_at is not None:
        last = record.recovered_at
    if record.state is State.PENDING:  # it did not stop
        last = 0.0
    ends = [*(at for _, at in known[1:]), last]
    return [(phase, at, max(at, end)) for (phase, at), end in zip(known, ends, strict=False)]


class Axis(NamedTuple):
    """The period that the timeline shows (monotonic s)."""

    begin: float
    end: float

    def share(self, at: float) -> float:
        """Return the place of a moment, in percent of the width from the left."""
        share = (at - self.begin) / max(self.end - self.begin, 1.0)
        return round(min(max(share, 0.0), 1.0) * 100, 2)

    def ticks(self, wall: Callable[[float], datetime]) -> Iterator[tuple[float, str]]:
        """Yield the marks of the axis: the `share` and the wall time of five moments."""
        period_s = self.end - self.begin
        for part in range(1, 6):
            at = self.begin + period_s * part / 6
            yield (
                self.share(at),
                wall(at).strftime("%H:%M:%S" if period_s < 86_400 else "%d %b %H:%M"),
            )


def curve(
    points: Sequence[tuple[float, int | None]], axis: Axis, highest: int
) -> list[list[tuple[float, float]]]:
    """Return the curve in pieces of (percent of the width, percent of the height), with gaps where
    the count is not known."""
    pieces: list[list[tuple[float, float]]] = [[]]
    for at, count in points:
        if count is None:
            pieces.append([])
        else:
            pieces[-1].append((axis.share(at), round(100 - 100 * count / max(highest, 1), 1)))
    return [piece for piece in pieces if piece]
