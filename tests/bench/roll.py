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

BROKERS, RACKS = size(9, 3), 3
INTERVAL_S, COUNT = 1.0, 3
WINDOW_S = (COUNT - 1) * INTERVAL_S
CHECKS = ("--check-interval", f"{INTERVAL_S:g}", "--check-count", str(COUNT))
START_S = size(28.2, 0.0)  # the delay before a start launches the JVM, which then needs 1.8 s
LIMIT, LIMIT_TOGETHER = 1.15, 1.2


def roll(lab: Lab, *arguments: str) -> tuple[float, float]:
    """Run a roll. Return its duration, and the unavoidable time (s) of a sequential roll."""
    lab.reset()
    for host in lab.hosts:
        host.service.start_takes = START_S
    options = ("--cluster-type", CLUSTER_TYPE, "--no-confirm", *CHECKS, *arguments)
    finished = lab.run(*options, timeout=3600)
    if finished.exit_code:
        raise RuntimeError(finished.output)
    downs = lab.observer.downs()
    lengths = [down.until - down.since for down in downs if down.until]
    unavoidable = sum(lengths) + (len(lengths) + 1) * WINDOW_S
    print(
        f"{' '.join(arguments)}: {finished.seconds:.1f} s; {len(lengths)} brokers restarted, at "
        f"most {lab.observer.most_down()} down at a time, for {min(lengths):.1f} to "
        f"{max(lengths):.1f} s; load of the machine: {os.getloadavg()[0]:.1f}"
    )
    return finished.seconds, unavoidable


def main() -> int:
    ratios = []
    with Lab(brokers=BROKERS, racks=RACKS) as lab:
        for source in size(["jmxproxy", "jolokia"], ["jmxproxy"]):
            seconds, unavoidable = roll(lab, "--metrics", source)
            ratios.append(seconds / unavoidable)
            print(f"{ratios[-1]:.3f} times as long as cannot be avoided (limit {LIMIT:g})")
        one_by_one, _ = roll(lab, "--metrics", "jolokia", "--broker-ids", size("1,2,3", "1"))
        together, _ = roll(lab, "--metrics", "jolokia", "--max-unavailable", str(RACKS))
    ratio = together / one_by_one
    print(f"three batches take {ratio:.2f} times as long as three brokers ({LIMIT_TOGETHER:g})")
    return int(not (is_within(max(ratios), LIMIT) and is_within(ratio, LIMIT_TOGETHER)))


if __name__ == "__main__":
    sys.exit(main())
