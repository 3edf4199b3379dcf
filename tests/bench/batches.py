"""Measure how long it takes to plan batches from the replica placement, and how many result.

    python -m tests.bench.batches

The largest cluster has 1,000 brokers in three racks and 200,000 partitions, with replication factor
3 and min.insync.replicas=2. Some partitions are placed without regard to racks, and the others have
one replica in each rack. Each placement is planned in a fresh process. Exits 1 if a figure is over
its limit.
"""

import random
import sys
import time
from collections.abc import Sequence

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import Placement, Replicas, Topic
from kafka_rolling_restart.rules.batches import next_batch, predict_batches
from tests.bench.harness import is_within, measured, peak_mib, size

RACKS, COPIES, MIN_IN_SYNC = ("a", "b", "c"), 3, 2
TOPIC_SIZE = 100  # partitions per topic
ANYWHERE = {"rack-aware": 0.0, "1 % anywhere": 0.01, "10 % anywhere": 0.1, "random": 1.0}
SIZES = size([(60, 6000), (1000, 200_000)], [(12, 1200)])  # brokers and partitions
LIMIT_S, MEMORY_LIMIT_MIB = 2.0, 300


def placed(brokers: Sequence[Broker], partitions: int, anywhere: float) -> Placement:
    """Return a random placement. ``anywhere`` is the fraction of partitions that ignore racks."""
    dice = random.Random(18)
    ids = [one.id for one in brokers]
    by_rack = [[one.id for one in brokers if one.rack == rack] for rack in RACKS]

    def replicas() -> Replicas:
        if dice.random() < anywhere:
            chosen = dice.sample(ids, COPIES)
        else:
            chosen = [dice.choice(rack) for rack in by_rack]
        assigned = tuple(sorted(chosen))
        return Replicas(assigned, assigned)

    return Placement(
        tuple(
            Topic(f"topic-{first}", tuple(replicas() for _ in range(TOPIC_SIZE)), MIN_IN_SYNC)
            for first in range(0, partitions, TOPIC_SIZE)
        )
    )


def measure(count: int, partitions: int, anywhere: float) -> dict[str, float]:
    """Plan a roll in which as many brokers as the placement allows are stopped together."""
    brokers = [Broker(one, f"n{one}", rack=RACKS[one % len(RACKS)]) for one in range(count)]
    placement = placed(brokers, partitions, anywhere)
    began = time.process_time()
    batches = predict_batches(brokers, placement, max_unavailable=count).batches
    foreseen = time.process_time()
    next_batch(brokers, placement, max_unavailable=count)
    seconds = {"all": foreseen - began, "next": time.process_time() - foreseen}
    return {**seconds, "batches": len(batches), "mib": peak_mib()}


def main() -> int:
    passed = True
    for count, partitions in SIZES:
        for name, anywhere in ANYWHERE.items():
            found = measured(measure, count, partitions, anywhere)
            print(
                f"{count} brokers, {partitions} partitions, {name}: {found['batches']} batches; "
                f"all foreseen in {found['all']:.2f} s, the next one chosen in "
                f"{found['next']:.2f} s (limit {LIMIT_S:g} s), {found['mib']:.0f} MiB (limit "
                f"{MEMORY_LIMIT_MIB} MiB)"
            )
            slowest = max(found["all"], found["next"])
            passed &= is_within(slowest, LIMIT_S) and is_within(found["mib"], MEMORY_LIMIT_MIB)
            passed = passed and (anywhere > 0 or found["batches"] == len(RACKS))
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
