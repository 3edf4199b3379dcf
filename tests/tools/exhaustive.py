"""Check the invariants against every single fault and every pair of faults in a small cluster.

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
import math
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
FAULT_DELAYS_S = (0.2, 3.0, 6.0, 12.0)
# The time of a fault before the first stop, measured from the start of the run.
INITIAL_FAULT_DELAY_S = 2.0
FAULT_DURATION_S = 20.0
ZOOKEEPER_FAULTS = (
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
COMMON_FAULTS = (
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
FAULT_KINDS_BY_REGISTRY = {ZOOKEEPER: ZOOKEEPER_FAULTS, KRAFT: (*COMMON_FAULTS, *KRAFT_ONLY_FAULTS)}
# These faults do not target a particular node.
CLUSTER_WIDE_FAULTS = (
    FaultKind.ZOOKEEPER_DOWN,
    FaultKind.REGISTRY_UNREACHABLE,
    FaultKind.ALL_SESSIONS_EXPIRE,
    FaultKind.LOCK_SESSION_EXPIRES,
    FaultKind.LOCK_STOLEN,
    FaultKind.TOOL_SUSPENDED,
    FaultKind.QUORUM_LOST,
    FaultKind.METADATA_UNREADABLE,
)
VOTER_FAULTS = (FaultKind.VOTER_CRASHES, FaultKind.VOTER_FREEZES, FaultKind.VOTER_LAGS)
MAX_BATCH_SIZE = 200  # the maximum number of schedules per line of the results file


@dataclass(frozen=True)
class Plan:
    """A base schedule, and the indexes of the nodes and voters that faults may target."""

    name: str
    schedule: Schedule
    node_indexes: tuple[int, ...]
    voter_indexes: tuple[int, ...] = ()


SMALL_CLUSTER = Schedule(
    brokers=(BrokerBehaviour(coordinator_load_s=4.0),) * 3,
    check_interval_s=2.0,
    post_stop=TaskBehaviour(duration_s=2.0),
    plan_size=2,
)
PLANS = (
    Plan(name="zookeeper", schedule=SMALL_CLUSTER, node_indexes=(0, 1, 2)),
    Plan(
        name="kraft brokers",
        schedule=replace(SMALL_CLUSTER, registry=KRAFT, election_s=1.0),
        node_indexes=(0, 1, 2),
        voter_indexes=(0, 1),
    ),
    Plan(
        name="kraft combined",
        schedule=replace(SMALL_CLUSTER, registry=KRAFT, election_s=1.0, combined=True),
        node_indexes=(0, 1, 2),
        voter_indexes=(0, 1),
    ),
    Plan(
        name="kraft controllers",
        schedule=replace(SMALL_CLUSTER, registry=KRAFT, election_s=1.0, roles="controllers"),
        node_indexes=(0, 4, 5),
        voter_indexes=(0, 1, 2),
    ),
)


Event = Fault | Signal


def possible_events(plan: Plan) -> list[Event]:
    """Return every fault and signal for a plan, in a fixed order."""
    moments = [
        (0, INITIAL_FAULT_DELAY_S),
        *((after_stop, delay_s) for after_stop in (1, 2) for delay_s in FAULT_DELAYS_S),
    ]
    faults: list[Event] = [
        Fault(
            kind,
            node_index=node_index,
            after_stop=after_stop,
            delay_s=delay_s,
            duration_s=FAULT_DURATION_S,
        )
        for kind in FAULT_KINDS_BY_REGISTRY[plan.schedule.registry]
        for node_index in _target_indexes(plan, kind)
        for after_stop, delay_s in moments
    ]
    signals = [
        Signal(after_stop=after_stop, delay_s=delay_s, kill=kill)
        for kill in (False, True)
        for after_stop, delay_s in moments
    ]
    return [*faults, *signals]


def with_events(schedule: Schedule, *events: Event) -> Schedule:
    faults = tuple(event for event in events if isinstance(event, Fault))
    signals = tuple(event for event in events if isinstance(event, Signal))
    return replace(schedule, faults=faults, signals=signals)


def _target_indexes(plan: Plan, kind: FaultKind) -> tuple[int, ...]:
    if kind in CLUSTER_WIDE_FAULTS:
        return (0,)
    return plan.voter_indexes if kind in VOTER_FAULTS else plan.node_indexes


def event_combinations(plan: Plan) -> Iterator[tuple[Event, ...]]:
    """Return each fault or signal on its own, and then every pair of them."""
    events = possible_events(plan)
    return chain(combinations(events, 1), combinations(events, 2))


def count_schedules(plan: Plan) -> int:
    event_count = len(possible_events(plan))
    return event_count + math.comb(event_count, 2)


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
    by_progress = [
        (number / count_batches(plan), plan.name, number)
        for plan in plans
        for number in range(count_batches(plan))
    ]
    return [Batch(name, number) for _share, name, number in sorted(by_progress)]


def count_batches(plan: Plan) -> int:
    """Return the number of batches that a plan's schedules are divided into."""
    return math.ceil(count_schedules(plan) / MAX_BATCH_SIZE)


def schedules_of(batch: Batch) -> list[Schedule]:
    plan = next(plan for plan in PLANS if plan.name == batch.plan)
    event_sets = islice(event_combinations(plan), batch.number, None, count_batches(plan))
    return [with_events(plan.schedule, *events) for events in event_sets]


def run_batch(batch: Batch) -> dict[str, Any]:
    """Run a batch. Return its record: the number of schedules, and the counterexamples."""
    schedules = schedules_of(batch)
    violations = [violation for schedule in schedules for violation in find_violations(schedule)]
    return {"batch": batch.key, "worlds": len(schedules), "broken": violations}


def find_violations(schedule: Schedule) -> list[tuple[str, str]]:
    """Run a schedule. Return each broken invariant with the --replay argument to reproduce it."""
    run = SimulatedRun(schedule)
    names = [invariant.__name__ for invariant in INVARIANTS if not invariant_holds(invariant, run)]
    return [(name, repr(schedule)) for name in names]


def parse_schedule(line: str) -> Schedule:
    classes = (Schedule, BrokerBehaviour, CommandBehaviour, TaskBehaviour, Fault, Signal, FaultKind)
    schedule = eval(line, {cls.__name__: cls for cls in classes})
    assert isinstance(schedule, Schedule)
    return schedule


def replay(schedule: Schedule) -> int:
    """Run a schedule, and print the tool's output, its commands and the broken invariants."""
    run = SimulatedRun(schedule)
    print(*(line.rstrip() for line in run.world.console.lines), sep="\n")
    for action, commands in (("stop", run.world.stops), ("start", run.world.starts)):
        for command in commands:
            print(f"{action} of {command.server.id} at {command.at:.2f}")
    violated_names = [
        invariant.__name__ for invariant in INVARIANTS if not invariant_holds(invariant, run)
    ]
    summary = ", ".join(violated_names) or "none"
    print(f"exit code {run.result.exit_code}, broken invariants: {summary}")
    return 1 if violated_names else 0


def load_records(file: Path) -> list[dict[str, Any]]:
    """Return the saved records. Remove a truncated last line, so that its batch is run again."""
    if not file.exists():
        return []
    complete_lines, _, _truncated_line = file.read_text(encoding="utf-8").rpartition("\n")
    file.write_text(f"{complete_lines}\n" if complete_lines else "", encoding="utf-8")
    return [json.loads(line) for line in complete_lines.splitlines()]


def run_remaining_batches(file: Path) -> int:
    """Run the remaining batches. Return 1 if any new or saved record has a broken invariant."""
    records = load_records(file)
    finished_keys = {record["batch"] for record in records}
    remaining_batches = [batch for batch in batches(PLANS) if batch.key not in finished_keys]
    print(f"{len(remaining_batches)} batches left, {len(finished_keys)} done before", flush=True)
    with Pool() as pool, file.open("a", encoding="utf-8") as results:
        for finished_count, record in enumerate(
            pool.imap_unordered(run_batch, remaining_batches), 1
        ):
            results.write(f"{json.dumps(record)}\n")
            results.flush()
            records.append(record)
            for name, schedule in record["broken"]:
                print(f"BROKEN {name}: {schedule}", flush=True)
            if finished_count % 10 == 0:
                print(
                    f"{finished_count}/{len(remaining_batches)} batches, {time.strftime('%X')}",
                    flush=True,
                )
    counts = Counter(name for record in records for name, _schedule in record["broken"])
    schedule_count = sum(record["worlds"] for record in records)
    print(f"{schedule_count} schedules, {counts.total()} broken invariants")
    for name, violation_count in sorted(counts.items()):
        print(f"  {name}: {violation_count}")
    return 1 if counts else 0


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.tools.exhaustive", description=__doc__)
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("directory", type=Path, nargs="?", help="the directory for the results")
    mode.add_argument("--replay", metavar="SCHEDULE", help="run one schedule and print its output")
    options = parser.parse_args(argv)
    if options.replay is not None:
        return replay(parse_schedule(options.replay))
    options.directory.mkdir(parents=True, exist_ok=True)
    return run_remaining_batches(options.directory / "done.jsonl")


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
