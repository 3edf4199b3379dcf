"""Check that a refactoring preserves behaviour, by comparing this checkout with another one.

    python -m tests.tools.traces DIRECTORY [SCHEDULES]

Both checkouts run the same random schedules on each kind of simulated cluster. The comparison
covers the commands and requests with their times, the exit code, every message, the report file,
and which brokers are up at the end.
"""

import json
import os
import re
import subprocess
import sys
from collections.abc import Collection
from difflib import unified_diff
from itertools import islice
from pathlib import Path

from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis.strategies import SearchStrategy

from kafka_rolling_restart.model.progress import Progress
from tests.properties.invariants import SimulatedRun
from tests.simulation.schedule import Schedule
from tests.support.worlds.random_schedules import SCHEDULES_BY_CLUSTER_KIND

PRINT = "--print"
DATE = re.compile(r"\d{4}-\d\d-\d\dT[\d:]{8}\+00:00")  # real timestamps, which differ between runs


def trace(schedule: Schedule) -> list[str]:
    """Return a run's outcome, commands, messages, reports and requests.

    The end time is omitted, because it varies slightly with thread scheduling.
    """
    story = SimulatedRun(schedule)
    world, end = story.world, story.result
    sent = [
        (name, command.server.id, round(command.at, 3))
        for name, commands in (("stop", world.stops), ("start", world.starts))
        for command in commands
    ]
    lines = world.output.splitlines()
    messages = [DATE.sub("", line) for line in lines if DATE.match(line)]  # no tracebacks
    requests = [f"{at:.3f} {what} to {whom}" for at, whom, what in world.requests if whom]
    reports = [
        report_of(progress) for progress in (*world.report_file.versions, world.report_file.latest)
    ]
    return [
        f"{end.exit_code} {sorted(end.eventually_up)}",
        *map(str, sent),
        *messages,
        *reports,
        *requests,
    ]


def report_of(progress: Progress | None) -> str:
    """Return one version of the report file as a line of text without timestamps."""
    if progress is None:
        return "no report"
    records = [f"{record} complete={record.complete}" for record in progress.records]
    reasons = [reason.code for reason in progress.reasons]
    return DATE.sub("", f"{progress.step} {progress.health} {reasons} {records} {progress.resume}")


def print_traces(world: str, drawn: SearchStrategy[Schedule], count: int, chosen: str) -> None:
    """Print each schedule's trace as a line of JSON.

    ``chosen`` is a comma-separated list of schedule names, or empty for all schedules.
    """
    schedules: list[Schedule] = []

    @seed(1)
    @settings(
        max_examples=count,
        database=None,
        deadline=None,
        suppress_health_check=list(HealthCheck),
        phases=[Phase.generate],
    )
    @given(drawn)
    def collect(schedule: Schedule) -> None:
        schedules.append(schedule)

    collect()
    for number, schedule in enumerate(schedules):
        name = f"{world} {number}"
        if not chosen or name in chosen.split(","):
            print(json.dumps([name, trace(schedule)]))


def traces_of(folder: Path, count: str, chosen: Collection[str] = ()) -> dict[str, list[str]]:
    """Return the traces of the checkout in ``folder``.

    This script is run by its path, because an older checkout may not contain it.
    """
    finished = subprocess.run(
        [sys.executable, __file__, PRINT, count, ",".join(chosen)],
        stdout=subprocess.PIPE,
        cwd=folder,
        env={**os.environ, "PYTHONPATH": str(folder)},
        text=True,
        check=True,
    )
    return dict(map(json.loads, finished.stdout.splitlines()))


def main(folder: str, count: str = "40") -> int:
    there = traces_of(Path(folder).resolve(), count)
    here = traces_of(Path.cwd().resolve(), count)
    different = [name for name in there if there[name] != here[name]]
    # A few traces depend on thread scheduling, so report only those that differ on every attempt.
    for _try in range(4):
        if different:
            old, new = (traces_of(Path(at).resolve(), count, different) for at in (folder, "."))
            different = [name for name in different if new[name] not in (there[name], old[name])]
    for name in different[:5]:
        lines = unified_diff(there[name], here[name], name, name, n=1, lineterm="")
        print(*islice(lines, 20), sep="\n")
    print(f"{len(different)} of {len(here)} schedules went differently")
    return int(bool(different))


if __name__ == "__main__":
    if sys.argv[1] == PRINT:
        for name, schedules in SCHEDULES_BY_CLUSTER_KIND.items():
            print_traces(name, schedules, int(sys.argv[2]), sys.argv[3])
    else:
        sys.exit(main(*sys.argv[1:]))
