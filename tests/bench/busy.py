"""Measure whether rolls finish on a busy cluster, and how much slower they are than on a calm one.

    python -m tests.bench.busy [--brokers 12 60] [--seeds 10] [--only WORD] [--processes N]

The cluster is simulated, and the rolls use the default health rule. The rates of background
activity are assumptions. Exits 1 if, under a condition that has a limit, a roll does not finish or
the mean slowdown is over the limit.

For each condition, the benchmark also reports the seconds per roll for which at least one partition
was under min ISR. That figure has no limit.

A second table compares rolls with and without --watch-clients. Both have clients, the same seed and
--elect-preferred-leaders. Each roll with the option must finish without being held, and the mean
slowdown must be at most 1.05 times. `--only watch-clients` prints just that table.
"""

import argparse
import gc
import sys
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, replace
from statistics import mean
from typing import NamedTuple

from kafka_rolling_restart.roll.trouble.clients import STALLED
from tests.bench.harness import is_within, size
from tests.simulation.busy import CONDITIONS, WORLDS, Condition, roll
from tests.simulation.min_isr import under_min_isr_s

CALM = Condition("calm")
WATCH_CLIENTS_LIMIT = 1.05


class Job(NamedTuple):
    world: str
    brokers: int
    condition: Condition
    seed: int
    has_clients: bool = False  # the roll then also elects preferred leaders
    watch_clients: bool = False


@dataclass(frozen=True)
class Measurement:
    took_s: float | None  # excludes the catch-up time; None if the roll did not finish
    under_min_isr_s: float
    was_held: bool  # whether --watch-clients held the roll


MeasureAll = Callable[[Iterable[Job]], list[Measurement]]


def measure(job: Job) -> Measurement:
    gc.set_threshold(200_000)
    load = replace(job.condition.load, seed=job.seed)
    world, result = roll(
        job.world,
        job.brokers,
        load,
        isr_grace_s=job.condition.isr_grace,
        has_clients=job.has_clients,
        elects_leaders=job.has_clients,
        watch_clients=job.watch_clients,
    )
    took_s = result.at - world.began - load.big_brokers * load.catch_up_s
    was_held = any(f"[{STALLED}]" in line for line in world.console.errors)
    return Measurement(took_s if result.exit_code == 0 else None, under_min_isr_s(world), was_held)


def limit_of(world: str, condition: Condition) -> float:
    """Return the allowed slowdown, which is higher for JMXProxy over a slow link.

    A JMXProxy reading takes eight sequential round trips, and each step of a roll needs a reading.
    """
    is_far_proxy = "JMXProxy" in world and condition.load.round_trip_s > 0.3
    return 1.25 if is_far_proxy else condition.limit


def compare_with_calm(
    measure_all: MeasureAll, name: str, brokers: int, conditions: Sequence[Condition], seeds: int
) -> bool:
    """Print a line for each condition. Return whether any is over its limit."""
    calm_s = measure(Job(name, brokers, CALM, seed=1)).took_s
    assert calm_s is not None
    print(f"{name}, {brokers} brokers: a calm roll takes {calm_s / 60:.0f} min")
    failed = False
    for condition in conditions:
        rolls = seeds if condition.is_random else 1
        jobs = [Job(name, brokers, condition, seed) for seed in range(1, rolls + 1)]
        measurements = measure_all(jobs)
        times = [measurement.took_s for measurement in measurements]
        under_min_isr_times = [measurement.under_min_isr_s for measurement in measurements]
        ratios = [seconds / calm_s for seconds in times if seconds is not None]
        line = f"  {condition.name:48} {len(ratios):2} of {rolls} finished"
        line += f", under min ISR {mean(under_min_isr_times):3.0f} s"
        line += f" (worst {max(under_min_isr_times):3.0f} s)"
        if ratios:
            line += f", {mean(ratios):.2f}x, worst {max(ratios):.2f}x"
        if limit := limit_of(name, condition):
            is_over = len(ratios) < rolls or not is_within(mean(ratios), limit)
            line += f" (limit {limit}x){'  FAILED' if is_over else ''}"
            failed |= is_over
        print(line, flush=True)
    return failed


def compare_watch_clients(
    measure_all: MeasureAll, name: str, brokers: int, conditions: Sequence[Condition], seeds: int
) -> bool:
    """Print a line for each condition. Return whether any roll failed, was held or was too slow."""
    print(f"{name}, {brokers} brokers: without and with --watch-clients")
    failed = False
    for condition in conditions:
        # The clients are random even where the condition is not.
        jobs = [
            Job(name, brokers, condition, seed, has_clients=True) for seed in range(1, seeds + 1)
        ]
        unwatched = measure_all(jobs)
        watched = measure_all(job._replace(watch_clients=True) for job in jobs)
        pairs = [
            (without_option.took_s, with_option.took_s)
            for without_option, with_option in zip(unwatched, watched, strict=True)
            if without_option.took_s is not None and with_option.took_s is not None
        ]
        ratios = [watched_s / unwatched_s for unwatched_s, watched_s in pairs]
        held_count = sum(measurement.was_held for measurement in watched)
        line = f"  {condition.name:48} {len(pairs):2} of {seeds} finished, {held_count} held"
        if pairs:
            unwatched_s, watched_s = map(mean, zip(*pairs, strict=True))
            line += f", {unwatched_s:.0f} s and {watched_s:.0f} s"
            line += f", {mean(ratios):.3f}x, worst {max(ratios):.3f}x"
        # Use the mean, because a shift of a few seconds changes which streaks a random ISR shrink
        # breaks.
        is_over = (
            len(pairs) < seeds or held_count > 0 or not is_within(mean(ratios), WATCH_CLIENTS_LIMIT)
        )
        line += f" (limit {WATCH_CLIENTS_LIMIT}x){'  FAILED' if is_over else ''}"
        print(line, flush=True)
        failed |= is_over
    return failed


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--brokers", type=int, nargs="+", default=size(full=[12, 60], tiny=[3]))
    parser.add_argument("--seeds", type=int, default=size(full=10, tiny=1))
    parser.add_argument("--only", default="")
    parser.add_argument("--processes", type=int, help="default: one for each CPU")
    options = parser.parse_args()
    busy_conditions = [condition for condition in CONDITIONS if options.only in condition.name]
    watch_clients_conditions = [
        condition
        for condition in (CALM, *CONDITIONS)
        if options.only in f"--watch-clients: {condition.name}"
    ]
    failed = False
    with ProcessPoolExecutor(options.processes) as pool:

        def measure_all(jobs: Iterable[Job]) -> list[Measurement]:
            map_jobs = map if options.processes == 1 else pool.map
            return list(map_jobs(measure, jobs))

        for brokers in options.brokers:
            for name in WORLDS:
                if busy_conditions:
                    failed |= compare_with_calm(
                        measure_all, name, brokers, busy_conditions, options.seeds
                    )
                if watch_clients_conditions:
                    failed |= compare_watch_clients(
                        measure_all, name, brokers, watch_clients_conditions, options.seeds
                    )
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
