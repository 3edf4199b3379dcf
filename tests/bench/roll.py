"""Measure real rolls of nine brokers in three racks. The requirements are those of the lab tests.

    python -m tests.bench.roll

The unavoidable time of a roll is the downtime of each broker, as the lab's observer measures it,
plus a streak of healthy checks before, between and after the restarts. `service kafka start` is
delayed so that each broker is down for 30 s.

Exits 1 if a roll takes over 1.15 times its unavoidable time, or if three batches of three brokers
take over 1.2 times as long as three brokers that are restarted one at a time.
"""

import os
import sys

from tests.bench.harness import is_within, size
from tests.lab.lab import CLUSTER_TYPE, Lab

BROKERS = size(full=9, tiny=3)
RACKS = 3
INTERVAL_S = 1.0
CHECK_COUNT = 3
STREAK_S = (CHECK_COUNT - 1) * INTERVAL_S
CHECK_OPTIONS = ("--check-interval", f"{INTERVAL_S:g}", "--check-count", str(CHECK_COUNT))
# The delay before a start command launches the JVM, which then needs another 1.8 s.
START_S = size(full=28.2, tiny=0.0)
LIMIT = 1.15
BATCH_LIMIT = 1.2


def roll(lab: Lab, *arguments: str) -> tuple[float, float]:
    """Run a roll. Return its duration, and the unavoidable time (s) of a sequential roll."""
    lab.reset()
    for host in lab.hosts:
        host.service.start_takes = START_S
    options = ("--cluster-type", CLUSTER_TYPE, "--no-confirm", *CHECK_OPTIONS, *arguments)
    result = lab.run(*options, timeout=3600)
    if result.exit_code:
        raise RuntimeError(result.output)
    outages = lab.observer.downs()
    downtimes = [outage.until - outage.since for outage in outages if outage.until]
    unavoidable_s = sum(downtimes) + (len(downtimes) + 1) * STREAK_S
    print(
        f"{' '.join(arguments)}: {result.seconds:.1f} s; {len(downtimes)} brokers restarted, at "
        f"most {lab.observer.max_down_at_once()} down at a time, for {min(downtimes):.1f} to "
        f"{max(downtimes):.1f} s; load average: {os.getloadavg()[0]:.1f}"
    )
    return result.seconds, unavoidable_s


def main() -> int:
    ratios = []
    with Lab(brokers=BROKERS, racks=RACKS) as lab:
        for source in size(full=["jmxproxy", "jolokia"], tiny=["jmxproxy"]):
            seconds, unavoidable_s = roll(lab, "--metrics", source)
            ratios.append(seconds / unavoidable_s)
            print(f"{ratios[-1]:.3f} times the unavoidable time (limit {LIMIT:g})")
        sequential_s, _ = roll(
            lab, "--metrics", "jolokia", "--broker-ids", size(full="1,2,3", tiny="1")
        )
        batched_s, _ = roll(lab, "--metrics", "jolokia", "--max-unavailable", str(RACKS))
    ratio = batched_s / sequential_s
    print(f"three batches take {ratio:.2f} times as long as three brokers (limit {BATCH_LIMIT:g})")
    return 0 if is_within(max(ratios), LIMIT) and is_within(ratio, BATCH_LIMIT) else 1


if __name__ == "__main__":
    sys.exit(main())
