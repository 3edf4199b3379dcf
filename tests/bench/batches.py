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
from tests.bench.harness import is_within, peak_mib, run_in_fresh_process, size

RACKS = ("a", "b", "c")
REPLICATION_FACTOR = 3
MIN_IN_SYNC = 2
TOPIC_SIZE = 100  # partitions per topic
RACK_UNAWARE_SHARES = {
    "rack-aware": 0.0,
    "1 % ignore racks": 0.01,
    "10 % ignore racks": 0.1,
    "random": 1.0,
}
SIZES = size(full=[(60, 6000), (1000, 200_000)], tiny=[(12, 1200)])  # brokers and partitions
LIMIT_S = 2.0
MEMORY_LIMIT_MIB = 300


def random_placement(
    brokers: Sequence[Broker], partitions: int, rack_unaware_share: float
) -> Placement:
    """Return a random placement, in which the given share of the partitions ignores racks."""
    rng = random.Random(18)
    ids = [broker.id for broker in brokers]
    by_rack = [[broker.id for broker in brokers if broker.rack == rack] for rack in RACKS]

    def replicas() -> Replicas:
        if rng.random() < rack_unaware_share:
            replica_ids = rng.sample(ids, REPLICATION_FACTOR)
        else:
            replica_ids = [rng.choice(rack) for rack in by_rack]
        assigned = tuple(sorted(replica_ids))
        return Replicas(assigned=assigned, in_sync=assigned)

    return Placement(
        topics=tuple(
            Topic(
                f"topic-{first}",
                partitions=tuple(replicas() for _ in range(TOPIC_SIZE)),
                min_in_sync=MIN_IN_SYNC,
            )
            for first in range(0, partitions, TOPIC_SIZE)
        )
    )


def measure(count: int, partitions: int, rack_unaware_share: float) -> dict[str, float]:
    """Plan a roll in which as many brokers as the placement allows are stopped together."""
    brokers = [
        Broker(broker_id, f"n{broker_id}", rack=RACKS[broker_id % len(RACKS)])
        for broker_id in range(count)
    ]
    placement = random_placement(brokers, partitions, rack_unaware_share)
    started_at = time.process_time()
    batches = predict_batches(brokers, placement, max_unavailable=count).batches
    predicted_at = time.process_time()
    next_batch(brokers, placement, max_unavailable=count)
    seconds = {"all": predicted_at - started_at, "next": time.process_time() - predicted_at}
    return {**seconds, "batches": len(batches), "mib": peak_mib()}


def main() -> int:
    passed = True
    for count, partitions in SIZES:
        for name, rack_unaware_share in RACK_UNAWARE_SHARES.items():
            result = run_in_fresh_process(measure, count, partitions, rack_unaware_share)
            print(
                f"{count} brokers, {partitions} partitions, {name}: {result['batches']} batches; "
                f"predicting all of them takes {result['all']:.2f} s, choosing the next takes "
                f"{result['next']:.2f} s (limit {LIMIT_S:g} s), {result['mib']:.0f} MiB (limit "
                f"{MEMORY_LIMIT_MIB} MiB)"
            )
            slowest_s = max(result["all"], result["next"])
            passed &= is_within(slowest_s, LIMIT_S) and is_within(result["mib"], MEMORY_LIMIT_MIB)
            if rack_unaware_share == 0:  # a rack-aware placement needs one batch per rack
                passed &= result["batches"] == len(RACKS)
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
