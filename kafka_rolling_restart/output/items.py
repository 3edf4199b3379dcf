"""The items of a run's output. `Report` creates them, and the screen and the files render them."""

from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import datetime
from enum import IntEnum
from typing import NamedTuple, Protocol

from kafka_rolling_restart.incident import Incident, Instruction, with_steps
from kafka_rolling_restart.output.incidents import as_comments
from kafka_rolling_restart.output.tables import Table
from kafka_rolling_restart.output.writer import STDOUT, Sink, write
from kafka_rolling_restart.text import one_line, with_code

PROGRAM = "kafka-rolling-restart"
SUMMARY = "summary"  # the section at the top of the plan


class Level(IntEnum):
    """How important a line is. Only --verbose shows a DETAIL. A live view shows a STEP itself."""

    DETAIL = 1
    STEP = 2
    NOTICE = 3
    WARNING = 4
    ERROR = 5


@dataclass(frozen=True)
class Brief:
    """How the plan at a terminal shows a line of the log."""

    label: str
    text: str  # in the summary, an empty one leaves the line out
    section: str = SUMMARY  # or a heading; "" for the section of the line's level
    tone: str = ""
    command: str = ""  # shown below it


class Line(NamedTuple):
    """A line of the plan, for the log and for a terminal."""

    text: str
    brief: Brief


@dataclass(frozen=True)
class Planning:
    """The plan begins, or is complete. A terminal shows all of it at once."""

    is_complete: bool


@dataclass(frozen=True)
class Entry:
    """One line of output."""

    at: datetime  # wall time
    level: Level
    about: str  # a broker, or the cluster
    text: str
    descriptor: int = STDOUT  # the file descriptor to write to
    has_command: bool = False  # the user will copy a command from it, so it is never wrapped
    code: str = ""  # the message code, which --explain describes
    is_good: bool = False  # the run ended without a problem
    is_urgent: bool = False  # even --quiet prints it
    brief: Brief | None = None
    steps: tuple[Instruction, ...] = ()
    incidents: tuple[Incident, ...] = ()  # those that it reports

    @property
    def full_text(self) -> str:
        return with_steps(self.text, self.steps)

    def __str__(self) -> str:
        at = self.at.isoformat(timespec="seconds")
        names = {Level.DETAIL: "DEBUG", Level.STEP: "INFO", Level.NOTICE: "INFO"}
        level = names.get(self.level, self.level.name)
        # the steps of the last message follow on lines of their own, see `plain`
        text = self.text if self.level is Level.ERROR else self.full_text
        line = one_line(f"{at} {level} {self.about}: {text}")
        return f"{with_code(line, self.code)}\n"


@dataclass(frozen=True)
class Sheet:
    """A table for a terminal, and the same as lines for a pipe."""

    table: Table
    lines: tuple[Entry, ...]


@dataclass(frozen=True)
class Raw:
    """Text that is written without a timestamp or a level."""

    text: str
    descriptor: int = STDOUT


@dataclass(frozen=True)
class HandOver:
    """The run hands the terminal to a task, a prompt or the shell, or takes it back."""

    to_others: bool  # False when the run takes it back


@dataclass(frozen=True)
class SignalReceived:
    """A signal has arrived, and the run will exit once its brokers are back."""

    name: str  # of the signal


@dataclass(frozen=True)
class Keys:
    """The state of the keyboard controls."""

    text: str  # the keys that can be pressed, as the last line of the live view
    with_details: bool = False  # the live view also shows the last steps
    is_paused: bool = False  # by a key


class Keyboard(Protocol):
    """The keys of a run, as `Report` uses them."""

    is_held: bool

    def listen(self, is_open: bool) -> None: ...

    def released(self) -> AbstractContextManager[None]: ...


def plain(item: object) -> list[tuple[int, str]]:
    """Return the texts that stand for an item without a live view, with their descriptors."""
    if isinstance(item, Entry):
        steps = as_comments(item.steps) if item.level is Level.ERROR else []
        return [(item.descriptor, line) for line in (str(item), *steps)]
    if isinstance(item, Sheet):
        return [(line.descriptor, str(line)) for line in item.lines]
    return [(item.descriptor, item.text)] if isinstance(item, Raw) else []


class PlainScreen(Sink):
    """Plain lines, if there is no live view: for a pipe, a file, cron, or TERM=dumb."""

    def take(self, item: object) -> None:
        for descriptor, text in plain(item):
            write(descriptor, text)
