"""Count how often --watch-clients holds a good roll, and how often it stops a total lockout at the
first broker (`python -m tests.bench.holds [SEEDS [BROKERS]]`).

The workloads are those of ``tests/simulation/workloads.py``, whose rates are assumptions. Exits 1
if more than 1 good roll in 20 is held, if one ends early, or if a lockout reaches a second broker
although it blocks steady writes to the first. Lockouts that block none are counted separately.
"""

import sys
from collections import deque
from dataclasses import replace
from itertools import pairwise
from types import SimpleNamespace

from tests.bench.harness import size
from tests.simulation.busy import BROKER, WORLDS
from tests.simulation.schedule import BackgroundLoad
from tests.simulation.world import World

SEEDS, BROKERS = size((60, 12), (1, 4))
MAX_HELD_SHARE = 1 / 20
STEADY_INTERVALS, INTERVAL_S = 10, 10


def make_world(seed, brokers, **changes):
    schedule = replace(
        WORLDS["KRaft"],
        brokers=(BROKER,) * brokers,
        background_load=BackgroundLoad(seed=seed),
        has_clients=True,
        has_mixed_workload=True,
        watch_clients=True,
        elects_leaders=True,
    )
    return World(replace(schedule, **changes))


def roll(seed, brokers):
    world = make_world(seed, brokers)
    return world, world.run()


def waiting_at_second_stop(seed, brokers):
    """Run a roll in which each restarted broker rejects all clients.

    Return how many records producers were waiting to write to broker 1's steadily written
    partitions at the second stop, or None if the roll aborted before that stop.
    """
    world = make_world(
        seed, brokers, locked_out=range(1, brokers + 1), unhealthy_time_limit_s=60.0, plan_size=2
    )
    ends = {log: deque(maxlen=STEADY_INTERVALS + 1) for log in world.clients.logs.values()}
    waiting = [0]

    def is_steady(log):
        return all(earlier < later for earlier, later in pairwise(ends[log]))

    def observe(second):
        if not world.stops and second % INTERVAL_S == 0:
            for log, offsets in ends.items():
                offsets.append(log.end)
        elif len(world.stops) == 1:
            waiting[0] = sum(log.waiting for log in ends if log.leader == 1 and is_steady(log))

    world.clients.add_producer(SimpleNamespace(work=observe))
    end = world.run()
    return None if end.exit_code == 4 and len(world.stops) == 1 else waiting[0]


def count(world, code):
    return sum(f"[{code}]" in line for line in world.console.errors)


def main(seeds=SEEDS, brokers=BROKERS):
    held, ended, missed, idle = [], [], [], []
    warnings = 0
    for seed in range(1, seeds + 1):
        world, end = roll(seed, brokers)
        warnings += count(world, "client-traffic")
        if count(world, "clients-stalled"):
            held.append(seed)
        if end.exit_code != 0:
            ended.append(seed)
        waiting = waiting_at_second_stop(seed, brokers)
        if waiting is not None:
            (missed if waiting else idle).append((seed, waiting))
    print(
        f"{seeds} good rolls of {brokers} brokers: {len(held)} held {held}, {len(ended)} ended "
        f"early {ended}, {warnings / seeds:.2f} warnings per roll\n"
        f"{seeds} total lockouts: {seeds - len(missed) - len(idle)} stopped at the first broker, "
        f"{len(idle)} blocked no steady writes there, {len(missed)} were missed {missed}"
    )
    return int(len(held) > MAX_HELD_SHARE * seeds or bool(ended or missed))


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
