"""Count how many brokers a change reaches if each new process crashes after some minutes, and
systemd starts it again (`python -m tests.bench.crashes [BROKERS]`).

Exits 1 if a roll stops a broker after the first crash, or does not report that crash.
"""

import sys
from dataclasses import replace

from tests.bench.harness import size
from tests.simulation.busy import BROKER, WORLDS
from tests.simulation.world import World
from tests.support.worlds.crashes import crashing

BROKERS, LIFETIMES_MIN = size(full=(12, range(3, 21)), tiny=(3, [3]))


def roll(schedule, brokers, lifetime_min):
    """Return how many brokers were stopped, and whether the run missed a crash."""
    world = World(replace(schedule, brokers=(crashing(60.0 * lifetime_min, BROKER),) * brokers))
    world.run()
    first_crash_at = world.servers[0].jvms[1].started_at + 60.0 * lifetime_min
    last_check_at, _ = world.checks[-1]
    has_continued = any(stop.at > first_crash_at for stop in world.stops)
    is_unreported = first_crash_at < last_check_at and world.ending.code != "broker-failed-again"
    return len(world.stops), has_continued or is_unreported


def main(brokers=BROKERS):
    misses = 0
    print(f"{'lifetime in minutes':26}", *(f"{minutes:2}" for minutes in LIFETIMES_MIN))
    for name, schedule in WORLDS.items():
        results = [roll(schedule, brokers, minutes) for minutes in LIFETIMES_MIN]
        missed = sum(is_missed for _, is_missed in results)
        print(f"{name:26}", *(f"{stops:2}" for stops, _ in results), f" {missed} missed")
        misses += missed
    return 1 if misses else 0


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
