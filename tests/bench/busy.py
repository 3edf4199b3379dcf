"""Do rolls finish on a busy cluster, and how long do they take against a calm one?

    python -m tests.bench.busy [--brokers 12 60] [--seeds 10] [--only WORD]

The cluster is simulated, with the default health rule; the rates are assumptions. Exits 1 if a roll
that has a limit does not finish, or if the mean of its condition is over the limit.

For each condition, it also reports the seconds per roll for which at least one partition was under
min ISR. That figure has no limit.
"""

import argparse
import gc
import sys
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, replace
from statistics import mean

from tests.simulation.busy import CONDITIONS, WORLDS, Condition, roll
from tests.simulation.min_isr import under_min_isr_s


@dataclass(frozen=True)
class Measurement:
    took_s: float | None  # without the catch-up itself; None if the roll did not finish
    under_min_isr_s: float


def measure(job: tuple[str, int, Condition, int]) -> Measurement:
    name, brokers, condition, seed = job
    gc.set_threshold(200_000)
    weather = replace(condition.weather, seed=seed)
    world, end = roll(name, brokers, weather, isr_grace=condition.isr_grace)
    took_s = end.at - world.began - weather.big_brokers * weather.catch_up
    return Measurement(took_s if end.status == 0 else None, under_min_isr_s(world))


def limit_of(world: str, condition: Condition) -> float:
    """One reading of JMXProxy takes eight round trips in a row, and each step of a roll has one."""
    is_far_proxy = "JMXProxy" in world and condition.weather.round_trip > 0.3
    return 1.25 if is_far_proxy else condition.limit


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--brokers", type=int, nargs="+", default=[12, 60])
    parser.add_argument("--seeds", type=int, default=10)
    parser.add_argument("--only", default="")
    options, failed = parser.parse_args(), False
    with ProcessPoolExecutor() as pool:
        for brokers in options.brokers:
            for name in WORLDS:
                calm = measure((name, brokers, Condition("calm"), 1)).took_s
                assert calm is not None
                print(f"{name}, {brokers} brokers: a calm roll takes {calm / 60:.0f} min")
                for condition in (c for c in CONDITIONS if options.only in c.name):
                    seeds = range(1, (options.seeds if condition.is_random else 1) + 1)
                    jobs = [(name, brokers, condition, seed) for seed in seeds]
                    measurements = list(pool.map(measure, jobs))
                    times = [measurement.took_s for measurement in measurements]
                    under = [measurement.under_min_isr_s for measurement in measurements]
                    ratios = [seconds / calm for seconds in times if seconds is not None]
                    line = f"  {condition.name:48} {len(ratios):2} of {len(seeds)} finished"
                    line += f", under min ISR {mean(under):3.0f} s (worst {max(under):3.0f} s)"
                    if ratios:
                        line += f", {mean(ratios):.2f}x, worst {max(ratios):.2f}x"
                    if limit := limit_of(name, condition):
                        is_over = len(ratios) < len(seeds) or mean(ratios) > limit
                        line += f" (limit {limit}x){'  FAILED' * is_over}"
                        failed |= is_over
                    print(line, flush=True)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
