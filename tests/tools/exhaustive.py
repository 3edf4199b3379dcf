"""Check the promises against every single fault and every pair of faults in a small cluster.

    python -m tests.tools.exhaustive DIRECTORY

The simulated cluster has three brokers and, with KRaft, three controllers. Two nodes are in the
plan. A fault is defined by its kind, its node, the stop that it follows, and a time on a coarse
grid: before the first stop, during the shutdown, while the broker is down, after its start, or
during the wait for health. Every pair is run with ZooKeeper and with each kind of KRaft plan.

Results are saved in the directory, so an interrupted search resumes where it left off. The
schedules, their order and their results are deterministic.
"""

import argparse
import json
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import chain, combinations, islice
from multiprocessing import Pool
from pathlib import Path
from typing import Any

from tests.properties.invariants import INVARIANTS, SimulatedRun, invariant_holds
from tests.simulation.schedule import (
    KRAFT,
    ZOOKEEPER,
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
    Schedule,
    Signal,
    TaskBehaviour,
)
from tests.simulation.world import KRAFT_ONLY_FAULTS

# Seconds after a stop: during the shutdown, while the broker is down, after its start, and during
# the wait for health. A broker exits after 2.2 s and is back after 6 s. Its post-stop task takes
# 2 s.
MOMENTS = (0.2, 3.0, 6.0, 12.0)
BEFORE_S = 2.0  # the time of a fault before the first stop, measured from the start of the run
LASTS_S = 20.0
OF_ZOOKEEPER = (
    FaultKind.CRASHES,
    FaultKind.FREEZES,
    FaultKind.RESTARTED_EXTERNALLY,
    FaultKind.SSH_REFUSED,
    FaultKind.SSH_CUT,
    FaultKind.PROXY_STALE,
    FaultKind.PROXY_DOWN,
    FaultKind.ZOOKEEPER_DOWN,
    FaultKind.REGISTRY_UNREACHABLE,
    FaultKind.ALL_SESSIONS_EXPIRE,
    FaultKind.LOCK_SESSION_EXPIRES,
    FaultKind.LOCK_STOLEN,
    FaultKind.TOOL_SUSPENDED,
)
OF_BOTH = (
    FaultKind.CRASHES,
    FaultKind.FREEZES,
    FaultKind.RESTARTED_EXTERNALLY,
    FaultKind.SSH_REFUSED,
    FaultKind.SSH_CUT,
    FaultKind.REGISTRY_UNREACHABLE,
    FaultKind.LOCK_SESSION_EXPIRES,
    FaultKind.LOCK_STOLEN,
    FaultKind.TOOL_SUSPENDED,
)
KINDS = {ZOOKEEPER: OF_ZOOKEEPER, KRAFT: (*OF_BOTH, *KRAFT_ONLY_FAULTS)}
# These faults do not target a particular node.
OF_ALL = (
    FaultKind.ZOOKEEPER_DOWN,
    FaultKind.REGISTRY_UNREACHABLE,
    FaultKind.ALL_SESSIONS_EXPIRE,
    FaultKind.LOCK_SESSION_EXPIRES,
    FaultKind.LOCK_STOLEN,
    FaultKind.TOOL_SUSPENDED,
    FaultKind.QUORUM_LOST,
    FaultKind.METADATA_UNREADABLE,
)
OF_VOTERS = (FaultKind.VOTER_CRASHES, FaultKind.VOTER_FREEZES, FaultKind.VOTER_LAGS)
BATCH = 200  # the maximum number of schedules per line of the results file


@dataclass(frozen=True)
class Plan:
    """A base schedule, and the indexes of the nodes and voters that faults may target."""

    name: str
    schedule: Schedule
    places: tuple[int, ...]
    voters: tuple[int, ...] = ()


_SMALL = Schedule(
    brokers=(BrokerBehaviour(coordinator_load_s=4.0),) * 3,
    check_interval_s=2.0,
    post_stop=TaskBehaviour(duration_s=2.0),
    plan_size=2,
)
PLANS = (
    Plan("zookeeper", _SMALL, (0, 1, 2)),
    Plan("kraft brokers", replace(_SMALL, registry=KRAFT, election_s=1.0), (0, 1, 2), (0, 1)),
    Plan(
        "kraft combined",
        replace(_SMALL, registry=KRAFT, election_s=1.0, combined=True),
        (0, 1, 2),
        (0, 1),
    ),
    Plan(
        "kraft controllers",
        replace(_SMALL, registry=KRAFT, election_s=1.0, roles="controllers"),
        (0, 4, 5),
        (0, 1, 2),
    ),
)


Mishap = Fault | Signal


def mishaps(plan: Plan) -> list[Mishap]:
    """Return every fault and signal for a plan, in a fixed order."""
    moments = [(0, BEFORE_S), *((stop, at) for stop in (1, 2) for at in MOMENTS)]
    faults: list[Mishap] = [
        Fault(kind, node_index=place, after_stop=stop, delay_s=at, duration_s=LASTS_S)
        for kind in KINDS[plan.schedule.registry]
        for place in _places(plan, kind)
        for stop, at in moments
    ]
    signals = [
        Signal(after_stop=stop, delay_s=at, kill=kill)
        for kill in (False, True)
        for stop, at in moments
    ]
    return [*faults, *signals]


def with_mishaps(schedule: Schedule, *some: Mishap) -> Schedule:
    faults = tuple(one for one in some if isinstance(one, Fault))
    signals = tuple(one for one in some if isinstance(one, Signal))
    return replace(schedule, faults=faults, signals=signals)


def _places(plan: Plan, kind: FaultKind) -> tuple[int, ...]:
    if kind in OF_ALL:
        return (0,)
    return plan.voters if kind in OF_VOTERS else plan.places


def choices(plan: Plan) -> Iterator[tuple[Mishap, ...]]:
    """Return each fault or signal on its own, and then every pair of them."""
    every = mishaps(plan)
    return chain(combinations(every, 1), combinations(every, 2))


def count(plan: Plan) -> int:
    single = len(mishaps(plan))
    return single + single * (single - 1) // 2


@dataclass(frozen=True)
class Batch:
    """A unit of work: a strided slice of a plan's schedules that begins at index ``number``.

    The stride makes the first batches a sample of the entire search.
    """

    plan: str
    number: int

    @property
    def key(self) -> str:
        return f"{self.plan} {self.number}"


def batches(plans: Sequence[Plan]) -> list[Batch]:
    """Return all batches, interleaved so that the plans progress at the same rate."""
    every = [(number / parts(plan), plan.name, number) for plan in plans for number in _of(plan)]
    return [Batch(name, number) for _share, name, number in sorted(every)]


def parts(plan: Plan) -> int:
    return -(-count(plan) // BATCH)


def _of(plan: Plan) -> range:
    return range(parts(plan))


def worlds_of(batch: Batch) -> list[Schedule]:
    plan = next(one for one in PLANS if one.name == batch.plan)
    chosen = islice(choices(plan), batch.number, None, parts(plan))
    return [with_mishaps(plan.schedule, *some) for some in chosen]


def run(batch: Batch) -> dict[str, Any]:
    """Run a batch. Return its record: the number of schedules, and the counterexamples."""
    schedules = worlds_of(batch)
    broken = [found for one in schedules for found in broken_by(one)]
    return {"batch": batch.key, "worlds": len(schedules), "broken": broken}


def broken_by(schedule: Schedule) -> list[tuple[str, str]]:
    """Run a schedule. Return each broken promise with the --replay argument that reproduces it."""
    story = SimulatedRun(schedule)
    names = [promise.__name__ for promise in INVARIANTS if not invariant_holds(promise, story)]
    return [(name, repr(schedule)) for name in names]


def read_back(line: str) -> Schedule:
    names = (Schedule, BrokerBehaviour, CommandBehaviour, TaskBehaviour, Fault, Signal, FaultKind)
    schedule = eval(line, {one.__name__: one for one in names})
    assert isinstance(schedule, Schedule)
    return schedule


def replay(schedule: Schedule) -> int:
    """Run a schedule, and print the tool's output, its commands and the broken promises."""
    story = SimulatedRun(schedule)
    print(*(line.rstrip() for line in story.world.console.lines), sep="\n")
    for what, commands in (("stop", story.world.stops), ("start", story.world.starts)):
        for sent in commands:
            print(f"{what} of {sent.server.id} at {sent.at:.2f}")
    broken = [promise.__name__ for promise in INVARIANTS if not invariant_holds(promise, story)]
    print(f"exit status {story.result.exit_code}, broken promises: {', '.join(broken) or 'none'}")
    return 1 if broken else 0


def done_so_far(file: Path) -> list[dict[str, Any]]:
    """Return the saved records. Remove a truncated last line, so that its batch is run again."""
    if not file.exists():
        return []
    whole, _, _cut_off = file.read_text(encoding="utf-8").rpartition("\n")
    file.write_text(f"{whole}\n" if whole else "", encoding="utf-8")
    return [json.loads(line) for line in whole.splitlines()]


def go_on(file: Path) -> int:
    """Run the remaining batches. Return 1 if any new or saved record has a broken promise."""
    records = done_so_far(file)
    known = {record["batch"] for record in records}
    left = [one for one in batches(PLANS) if one.key not in known]
    print(f"{len(left)} batches left, {len(known)} done before", flush=True)
    with Pool() as pool, file.open("a", encoding="utf-8") as out:
        for ended, record in enumerate(pool.imap_unordered(run, left), 1):
            out.write(f"{json.dumps(record)}\n")
            out.flush()
            records.append(record)
            for name, schedule in record["broken"]:
                print(f"BROKEN {name}: {schedule}", flush=True)
            if ended % 10 == 0:
                print(f"{ended}/{len(left)} batches, {time.strftime('%X')}", flush=True)
    counts = Counter(name for record in records for name, _schedule in record["broken"])
    worlds = sum(record["worlds"] for record in records)
    print(f"{worlds} worlds, {counts.total()} broken promises")
    print(*(f"  {name}: {number}\n" for name, number in sorted(counts.items())), sep="", end="")
    return 1 if counts else 0


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.tools.exhaustive", description=__doc__)
    what = parser.add_mutually_exclusive_group(required=True)
    what.add_argument("folder", type=Path, nargs="?", help="where to keep what was done")
    what.add_argument("--replay", metavar="SCHEDULE", help="run one world, and show what is said")
    options = parser.parse_args(argv)
    if options.replay is not None:
        return replay(read_back(options.replay))
    options.folder.mkdir(parents=True, exist_ok=True)
    return go_on(options.folder / "done.jsonl")


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
