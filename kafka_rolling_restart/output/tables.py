"""The step and the status of each broker in words, and the tables of the plan and the result."""

from collections.abc import Callable, Collection, Hashable, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import NamedTuple, TypeVar

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.progress import Progress, Record, State, Step, duration
from kafka_rolling_restart.text import roughly

T = TypeVar("T")

# progress messages that only repeat the name of the step
NOT_WORTH_SHOWING = ("", "stopping it", "starting it")
EXPECTED = {
    Step.STOPPING: "the stop command is running",
    Step.STARTING: "waiting until it is back",
}
HEAD, TAIL = 5, 2  # of many equal rows, the first and last ones that are shown


class Mark(NamedTuple):
    """A sign for the status of a broker, and its word. ``tone`` is the meaning of its colour:
    strong, quiet, good, busy, care or bad."""

    sign: str
    word: str
    tone: str = ""


PROBLEM = Mark("!", "problem", "bad")
STOPPING = Mark("▼", "stopping", "care")
DOWN = Mark("✕", "down", "care")
STARTING = Mark("▲", "starting", "busy")
CATCHING_UP = Mark("◐", "catching up", "busy")
RESTARTED = Mark("●", "restarted", "good")
PENDING = Mark("○", "pending")
NOT_IN_PLAN = Mark("·", "not in plan", "quiet")
ALL_MARKS = (PROBLEM, RESTARTED, CATCHING_UP, STARTING, DOWN, STOPPING, PENDING, NOT_IN_PLAN)


def mark_of(record: Record, missing: Collection[int] = ()) -> Mark:
    """Return the status of a broker of the plan. ``missing``: ids that the last check missed."""
    if record.state is State.DOWN:
        return PROBLEM
    if record.state is State.RESTARTING:
        if record.problem:
            return PROBLEM
        if record.step is Step.STARTING:
            return STARTING
        return STOPPING if record.gone_at is None else DOWN
    if record.state is State.RESTARTED and record.recovered_at is None:
        return CATCHING_UP
    if record.broker.id in missing:
        return PROBLEM
    if record.state is State.PENDING:
        return PROBLEM if record.problem else PENDING
    return RESTARTED


def is_batch(progress: Progress) -> bool:
    return len(progress.brokers) > 1 and progress.step is not Step.WAITING


def describe_step(progress: Progress, now: float) -> tuple[str, str, str]:
    """Return the present step, its last progress message, and the tone of this message."""
    step, since = progress.step, progress.step_began or progress.began
    what, after = step.value, ""
    news, tone = latest_message(step, progress.detail)
    if is_batch(progress):
        records = [record for record in progress.records if record.broker in progress.brokers]
        since = min((record.stopped_at for record in records if record.stopped_at), default=now)
        what, after, news = f"restarting {len(records)} brokers together", " since the stop", ""
        if back := sum(record.state is State.RESTARTED for record in records):
            after += f", {back} of them back"
    elif step is Step.WAITING:
        # it usually takes less than a minute
        news, tone = progress.unhealthy, "care" if now - since > 60.0 else ""
    elif progress.brokers:
        place = [record.broker.id for record in progress.records].index(progress.brokers[0].id)
        record = progress.records[place]
        news, tone = latest_message(step, progress.detail, record.problem)
        if record.is_stopped and record.stopped_at is not None:
            since, after = record.stopped_at, " since the stop"
        elif step is Step.STARTING:
            what, news = "back", ""
        if record.recovery:  # a bar shows it
            news = ""
        what = f"{record.broker}, {place + 1} of {len(progress.records)}: {what}"
    return f"{what}, {duration(now - since)}{after}", news, tone


def describe_roll(progress: Progress, now: float) -> str:
    """Return how much of the plan is done, and how long this took or the remaining part takes."""
    time = duration(now - progress.began) + " so far"
    rest = progress.left_s(now)
    if progress.step is Step.ENDED:
        time = duration(now - progress.began) + " in all"
    elif rest is not None and round(rest):
        time = f"about {roughly(rest)} left"
    return f"{progress.settled} of {len(progress.records)} restarted, {time}"


def latest_message(step: Step, detail: str, trouble: str = "") -> tuple[str, str]:
    """Return the last message of a step, or else its problem or what is expected; and its tone."""
    if detail not in NOT_WORTH_SHOWING:
        return detail, ""
    return (trouble, "care") if trouble else (EXPECTED.get(step, ""), "")


@dataclass(frozen=True)
class PlanRow:
    """One broker in the plan's table."""

    order: str  # its place, or that it is not in the plan
    broker: Broker
    since: str
    role: str
    finding: str
    problems: tuple[str, ...] = ()  # without the id and the host of this broker

    @property
    def kind(self) -> Hashable | None:
        """Equal for rows of which some may be left out; None for a row that is always shown."""
        return None if self.role else (self.order == NOT_IN_PLAN.word, self.finding, self.problems)

    @property
    def line(self) -> str:
        place = self.order if self.order == NOT_IN_PLAN.word else f"place {self.order}"
        since = f"up since {self.since}" if self.since else "start time unknown"
        if self.order == NOT_IN_PLAN.word and not self.since:
            since = ""  # its metrics were not read
        rack = f"rack {self.broker.rack}" if self.broker.rack else ""
        parts = [place, rack, since, self.role, f"preflight: {self.finding}"]
        return f"plan: {', '.join(filter(None, parts))}"


@dataclass(frozen=True)
class Table:
    columns: tuple[str, ...]
    optional: tuple[str, ...]  # columns that may be left out if the terminal is narrow
    rows: tuple[tuple[str, ...], ...]
    marked: str  # the column whose cells have the marks of their rows
    marks: tuple[Mark, ...]


def pieces(items: Sequence[T], alike: Callable[[T], Hashable | None]) -> list[Sequence[T]]:
    """Return the items in pieces, one for each row of a table: of many equal items in a row, those
    in the middle share a piece.

    Items are equal if ``alike`` returns the same for them; if it returns None, they are not.
    """
    all_rows: list[Sequence[T]] = []
    for kind, group in groupby(items, alike):
        run = list(group)
        rows = [[item] for item in run]
        if kind is not None and len(run) > 15:
            rows[HEAD:-TAIL] = [run[HEAD:-TAIL]]
        all_rows += rows
    return all_rows


def plan_table(rows: Sequence[PlanRow]) -> Table:
    """Return the brokers in the order of their restarts. `pieces` shortens many equal rows."""
    cells: list[tuple[str, ...]] = []
    marks: list[Mark] = []
    for piece in pieces(rows, lambda row: row.kind):
        row, broker = piece[0], piece[0].broker
        tone = "good" if row.finding == "ok" else "care"
        if row.order == NOT_IN_PLAN.word:
            tone = "quiet"
        marks.append(Mark("", "", "bad" if row.problems else tone))
        if len(piece) > 1:
            ids = _from_to([row.broker for row in piece])
            cells.append(("...", ids, f"{len(piece)} more", "", "", "", row.finding))
        else:
            place = (row.order, str(broker.id), broker.host, broker.rack)
            cells.append((*place, _short(row.since), row.role, row.finding))
    columns = ("#", "id", "host", "rack", "up since", "role", "preflight")
    return Table(columns, ("rack", "up since", "role"), tuple(cells), "preflight", tuple(marks))


def result_table(records: Sequence[Record], is_over: bool = True) -> Table:
    """Return the results of the brokers, or their present status; shortened as in the plan."""
    cells: list[tuple[str, ...]] = []
    marks: list[Mark] = []
    for piece in pieces(records, lambda record: record.kind):
        record, broker = piece[0], piece[0].broker
        mark = mark_of(record)
        result = record.result
        if not is_over:
            result = ", ".join(filter(None, (mark.word, record.problem)))
        elif record.is_stopped:
            mark = PROBLEM
        elif record.problem or record.was_clean is False:
            mark = PROBLEM._replace(tone="care")
        else:
            mark = PENDING if record.state is State.PENDING else RESTARTED
        marks.append(mark)
        if len(piece) > 1:
            longest = max(record.down_s or 0 for record in piece)
            down = f"up to {duration(longest)}" if longest else ""
            ids = _from_to([record.broker for record in piece])
            cells.append((ids, f"{len(piece)} more", result, down, "", "", ""))
        else:
            times = (record.down_s, record.healthy_after_s)
            durations = ("" if time is None else duration(time) for time in times)
            starts = (_short(jvm.started) if jvm else "" for jvm in (record.old, record.new))
            cells.append((str(broker.id), broker.host, result, *durations, *starts))
    columns = ("id", "host", "result", "down", "healthy", "old start", "new start")
    return Table(columns, ("old start", "new start"), tuple(cells), "result", tuple(marks))


def _from_to(brokers: Sequence[Broker]) -> str:
    return f"{brokers[0].id}...{brokers[-1].id}"


def _short(moment: str) -> str:
    """Return an ISO 8601 time without its zone, which is the one of this machine."""
    return moment[:19].replace("T", " ")
