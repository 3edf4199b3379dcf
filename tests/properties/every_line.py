"""Inject a signal at each source line of the roll's main loop, with one run per line.

By default, a seeded sample of the lines is used, at their first or last execution. With
``KRR_EXAMPLES`` set, as in ``nightly``, every execution of every line is used.
"""

import os
import random
import signal
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from types import FrameType
from typing import Any

import kafka_rolling_restart
from kafka_rolling_restart.errors import Interrupted
from kafka_rolling_restart.roll.ending import INTERRUPTED_FINAL_CHECK_S
from tests.simulation.records import RunResult
from tests.simulation.schedule import Schedule
from tests.simulation.world import World

PACKAGE = Path(kafka_rolling_restart.__file__).parent
LOOP = frozenset(
    str(PACKAGE / name)
    for name in (
        "main.py",
        "roll/roll.py",
        "roll/wait.py",
        "roll/batch/batch.py",
        "roll/gate/clearance.py",
        "roll/gate/lock.py",
        "roll/gate/run_checks.py",
        "roll/batch/one_broker.py",
        "roll/batch/tasks.py",
        "roll/ending.py",
        "signals.py",
        "roll/outcome.py",
    )
)
TRIES = 5
SAMPLE = 40  # the number of lines to try per schedule


class Lines:
    """A trace function that records the executed lines, and sends SIGTERM before one of them."""

    def __init__(self, world: World, number: int) -> None:
        self._world = world
        self._number = number
        self.run: list[tuple[str, int]] = []

    def __call__(self, frame: FrameType, event: str, _arg: object) -> Any:
        if frame.f_code.co_filename not in LOOP:
            return None
        if event == "line":
            self.run.append((frame.f_code.co_filename, frame.f_lineno))
            if len(self.run) == self._number:
                sys.settrace(None)  # later lines need not be counted
                self._world.signals.handle(signal.SIGTERM)
        return self


@contextmanager
def traced(lines: Lines) -> Iterator[None]:
    before = sys.gettrace()
    sys.settrace(lines)
    try:
        yield
    finally:
        sys.settrace(before)


def run(schedule: Schedule, number: int) -> tuple[World, RunResult | None, Lines]:
    """Run the schedule with a signal before executed line ``number``, counting from 1.

    The returned `RunResult` is None if `Interrupted` propagated out of the loop.
    """
    world = World(schedule)
    lines = Lines(world, number)
    try:
        with traced(lines):
            end = world.run()
    except Interrupted:
        end = None
    return world, end, lines


def chosen(lines: Sequence[tuple[str, int]]) -> list[int]:
    """Return the positions in ``lines``, counting from 1, at which to send a signal."""
    if os.environ.get("KRR_EXAMPLES"):
        return list(range(1, len(lines) + 1))
    last = {line: number for number, line in enumerate(lines, 1)}
    first = {line: number for number, line in reversed(list(enumerate(lines, 1)))}
    numbers = sorted({*first.values(), *last.values()})
    return sorted(random.Random(1).sample(numbers, min(SAMPLE, len(numbers))))


def signals(schedule: Schedule) -> Iterator[tuple[int, World, RunResult | None]]:
    """Run the schedule once for each chosen line, and yield the results."""
    _, _, lines = run(schedule, 0)
    assert len(lines.run) > len(LOOP), "no line of the loop was seen"
    for number in chosen(lines.run):
        yield number, *undisturbed(schedule, number)


def undisturbed(schedule: Schedule, number: int) -> tuple[World, RunResult | None]:
    """Call `run`, and retry if load on this machine delayed the run.

    The final check of an interrupted run times out after 1 s of real time, regardless of the
    simulated clock.
    """
    for _ in range(TRIES):
        began = time.monotonic()
        world, end, _ = run(schedule, number)
        if time.monotonic() - began < INTERRUPTED_FINAL_CHECK_S:
            break
    return world, end
