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
from kafka_rolling_restart.roll.ending.final_check import INTERRUPTED_FINAL_CHECK_S
from tests.simulation.records import RunResult
from tests.simulation.schedule import Schedule
from tests.simulation.world import World

PACKAGE = Path(kafka_rolling_restart.__file__).parent
MAIN_LOOP_FILES = frozenset(
    str(PACKAGE / name)
    for name in (
        "main.py",
        "roll/roll.py",
        "roll/waiting/wait.py",
        "roll/batch/batch.py",
        "roll/gate/clearance.py",
        "roll/gate/lock.py",
        "roll/gate/run_checks.py",
        "roll/batch/one_broker.py",
        "roll/batch/tasks.py",
        "roll/ending/ending.py",
        "roll/ending/final_check.py",
        "roll/ending/last_resort.py",
        "signals.py",
        "roll/ending/outcome.py",
    )
)
MAX_ATTEMPTS = 5
SAMPLE_SIZE = 40  # the number of lines to try per schedule


class SignalInjector:
    """A trace function that records the executed lines, and sends SIGTERM before one of them."""

    def __init__(self, world: World, position: int) -> None:
        self._world = world
        self._position = position
        self.executed_lines: list[tuple[str, int]] = []

    def __call__(self, frame: FrameType, event: str, _arg: object) -> Any:
        if frame.f_code.co_filename not in MAIN_LOOP_FILES:
            return None
        if event == "line":
            self.executed_lines.append((frame.f_code.co_filename, frame.f_lineno))
            if len(self.executed_lines) == self._position:
                sys.settrace(None)  # later lines need not be counted
                self._world.signals.handle(signal.SIGTERM)
        return self


@contextmanager
def traced(tracer: SignalInjector) -> Iterator[None]:
    previous_tracer = sys.gettrace()
    sys.settrace(tracer)
    try:
        yield
    finally:
        sys.settrace(previous_tracer)


def run_with_signal(
    schedule: Schedule, position: int
) -> tuple[World, RunResult | None, SignalInjector]:
    """Run the schedule with a signal before executed line ``position``, counting from 1.

    The returned `RunResult` is None if `Interrupted` propagated out of the loop.
    """
    world = World(schedule)
    tracer = SignalInjector(world, position)
    try:
        with traced(tracer):
            result = world.run()
    except Interrupted:
        result = None
    return world, result, tracer


def choose_positions(lines: Sequence[tuple[str, int]]) -> list[int]:
    """Return the positions in ``lines``, counting from 1, at which to send a signal."""
    if os.environ.get("KRR_EXAMPLES"):
        return list(range(1, len(lines) + 1))
    last_positions = {line: position for position, line in enumerate(lines, 1)}
    first_positions = {line: position for position, line in reversed(list(enumerate(lines, 1)))}
    positions = sorted({*first_positions.values(), *last_positions.values()})
    return sorted(random.Random(1).sample(positions, min(SAMPLE_SIZE, len(positions))))


def runs_with_signal_at_each_line(
    schedule: Schedule,
) -> Iterator[tuple[int, World, RunResult | None]]:
    """Run the schedule once for each chosen line, and yield the results."""
    _, _, tracer = run_with_signal(schedule, position=0)  # position 0 sends no signal
    assert len(tracer.executed_lines) > len(MAIN_LOOP_FILES), "no line of the main loop was traced"
    for position in choose_positions(tracer.executed_lines):
        yield position, *run_with_retries(schedule, position)


def run_with_retries(schedule: Schedule, position: int) -> tuple[World, RunResult | None]:
    """Call `run_with_signal`, and retry if load on this machine delayed the run.

    The final check of an interrupted run times out after `INTERRUPTED_FINAL_CHECK_S` of real time,
    regardless of the simulated clock.
    """
    for _ in range(MAX_ATTEMPTS):
        began_at = time.monotonic()
        world, result, _ = run_with_signal(schedule, position)
        if time.monotonic() - began_at < INTERRUPTED_FINAL_CHECK_S:
            break
    return world, result
