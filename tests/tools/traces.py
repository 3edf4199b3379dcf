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

SCRIPT = Path("tests/tools/traces.py")
# Other checkouts call this script as `--print COUNT NAMES`, so keep those arguments and the printed
# format stable.
PRINT_OPTION = "--print"
DATE = re.compile(r"\d{4}-\d\d-\d\dT[\d:]{8}\+00:00")  # real timestamps, which differ between runs


def trace(schedule: Schedule) -> list[str]:
    """Return a run's outcome, commands, messages, reports and requests.

    The end time is omitted, because it varies slightly with thread scheduling.
    """
    run = SimulatedRun(schedule)
    world = run.world
    result = run.result
    sent_commands = [
        (name, command.server.id, round(command.at, 3))
        for name, commands in (("stop", world.stops), ("start", world.starts))
        for command in commands
    ]
    lines = world.output.splitlines()
    messages = [DATE.sub("", line) for line in lines if DATE.match(line)]  # no tracebacks
    requests = [
        f"{at:.3f} {request} to {target}" for at, target, request in world.requests if target
    ]
    reports = [
        report_of(progress) for progress in (*world.report_file.versions, world.report_file.latest)
    ]
    return [
        f"{result.exit_code} {sorted(result.eventually_up)}",
        *map(str, sent_commands),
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


def print_traces(
    cluster_kind: str, strategy: SearchStrategy[Schedule], count: int, selected_names: str
) -> None:
    """Print each schedule's trace as a line of JSON.

    ``selected_names`` is a comma-separated list of schedule names, or empty for all schedules.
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
    @given(strategy)
    def collect(schedule: Schedule) -> None:
        schedules.append(schedule)

    collect()
    for number, schedule in enumerate(schedules):
        name = f"{cluster_kind} {number}"
        if not selected_names or name in selected_names.split(","):
            print(json.dumps([name, trace(schedule)]))


def traces_of(
    directory: Path, count: str, selected_names: Collection[str] = ()
) -> dict[str, list[str]]:
    """Return the traces of the checkout in ``directory``.

    Each checkout runs its own copy of this script, because its test helpers may have other names.
    """
    process = subprocess.run(
        [sys.executable, directory / SCRIPT, PRINT_OPTION, count, ",".join(selected_names)],
        stdout=subprocess.PIPE,
        cwd=directory,
        env={**os.environ, "PYTHONPATH": str(directory)},
        text=True,
        check=True,
    )
    return dict(map(json.loads, process.stdout.splitlines()))


def main(directory: str, count: str = "40") -> int:
    other_checkout = Path(directory).resolve()
    this_checkout = Path.cwd().resolve()
    for checkout in (other_checkout, this_checkout):
        if not (checkout / SCRIPT).is_file():
            raise SystemExit(f"Cannot compare traces: {checkout / SCRIPT} does not exist.")

    old_traces = traces_of(other_checkout, count)
    new_traces = traces_of(this_checkout, count)
    changed_names = [name for name in old_traces if old_traces[name] != new_traces[name]]
    # A few traces depend on thread scheduling, so report only those that differ on every attempt.
    for _attempt in range(4):
        if not changed_names:
            break
        old_rerun = traces_of(other_checkout, count, changed_names)
        new_rerun = traces_of(this_checkout, count, changed_names)
        changed_names = [
            name
            for name in changed_names
            if new_rerun[name] not in (old_traces[name], old_rerun[name])
        ]

    for name in changed_names[:5]:
        lines = unified_diff(old_traces[name], new_traces[name], name, name, n=1, lineterm="")
        print(*islice(lines, 20), sep="\n")
    print(f"{len(changed_names)} of {len(new_traces)} schedules went differently")
    return 1 if changed_names else 0


if __name__ == "__main__":
    if sys.argv[1] == PRINT_OPTION:
        for name, schedules in SCHEDULES_BY_CLUSTER_KIND.items():
            print_traces(name, schedules, int(sys.argv[2]), sys.argv[3])
    else:
        sys.exit(main(*sys.argv[1:]))
