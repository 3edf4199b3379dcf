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

SEEDS, BROKERS = size(full=(60, 12), tiny=(1, 4))
MAX_HELD_SHARE = 1 / 20
STEADY_INTERVALS = 10
INTERVAL_S = 10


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
    end_offsets = {log: deque(maxlen=STEADY_INTERVALS + 1) for log in world.clients.logs.values()}
    waiting_records = 0

    def is_steady(log):
        return all(earlier < later for earlier, later in pairwise(end_offsets[log]))

    def observe(second):
        nonlocal waiting_records
        if not world.stops and second % INTERVAL_S == 0:
            for log, offsets in end_offsets.items():
                offsets.append(log.end)
        elif len(world.stops) == 1:
            waiting_records = sum(
                log.waiting for log in end_offsets if log.leader == 1 and is_steady(log)
            )

    world.clients.add_producer(SimpleNamespace(work=observe))
    result = world.run()
    return None if result.exit_code == 4 and len(world.stops) == 1 else waiting_records


def count_messages(world, code):
    return sum(f"[{code}]" in line for line in world.console.errors)


def main(seeds=SEEDS, brokers=BROKERS):
    held_seeds = []
    aborted_seeds = []
    missed_lockouts = []
    harmless_lockouts = []
    warnings = 0
    for seed in range(1, seeds + 1):
        world, result = roll(seed, brokers)
        warnings += count_messages(world, "client-traffic")
        if count_messages(world, "clients-stalled"):
            held_seeds.append(seed)
        if result.exit_code != 0:
            aborted_seeds.append(seed)
        waiting_records = waiting_at_second_stop(seed, brokers)
        if waiting_records == 0:
            harmless_lockouts.append((seed, waiting_records))
        elif waiting_records is not None:
            missed_lockouts.append((seed, waiting_records))

    caught_count = seeds - len(missed_lockouts) - len(harmless_lockouts)
    print(
        f"{seeds} good rolls of {brokers} brokers: {len(held_seeds)} held (seeds {held_seeds}), "
        f"{len(aborted_seeds)} aborted (seeds {aborted_seeds}), "
        f"{warnings / seeds:.2f} warnings per roll\n"
        f"{seeds} total lockouts: {caught_count} stopped the roll at the first broker, "
        f"{len(harmless_lockouts)} blocked no steady writes there, "
        f"{len(missed_lockouts)} were missed (seeds and waiting records: {missed_lockouts})"
    )
    is_held_too_often = len(held_seeds) > MAX_HELD_SHARE * seeds
    return 1 if is_held_too_often or aborted_seeds or missed_lockouts else 0


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
