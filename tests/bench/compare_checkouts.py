"""Compare the cost of a health check of many brokers with that in another checkout.

    python -m tests.bench.compare_checkouts DIRECTORY [SOURCE [BROKERS]]

The checkouts take turns reading the same fake metrics agents, because the speed of a shared machine
varies. Exits 1 if this checkout needs over 1.5 times the wall-clock time or CPU time.
"""

import json
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from statistics import median

from tests.bench.fleet import BROKERS
from tests.bench.harness import is_within, server_process, size

THIS_CHECKOUT = str(Path(__file__).parents[2])
TURNS = size(full=5, tiny=1)
CHECKS = 3
LIMIT = 1.5
# This script imports the package from the given checkout, and the benchmark from this checkout.
MEASURE_SCRIPT = """\
import json, sys
checkout, here, source, *numbers = sys.argv[1:]
sys.path.insert(0, checkout)
import kafka_rolling_restart
sys.path[0] = here
from tests.bench.fleet import measure
print(json.dumps(measure(source, *map(int, numbers))))
"""


def measure(checkout: str, source: str, count: int) -> tuple[float, float]:
    """Return the wall-clock time and the CPU time (s) of one health check."""
    command = [
        sys.executable,
        "-c",
        MEASURE_SCRIPT,
        checkout,
        THIS_CHECKOUT,
        source,
        str(CHECKS),
        str(count),
    ]
    result = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)
    if result["reasons"]:
        raise RuntimeError(f"{checkout}: {result['why'][:150]}")
    return result["seconds"], result["cpu_s"]


def main(other_checkout: str, source: str = "jmxproxy", brokers: str = str(BROKERS)) -> int:
    count = int(brokers)
    figures: dict[str, list[tuple[float, float]]] = {other_checkout: [], THIS_CHECKOUT: []}
    with server_process("tests.bench.agents", source, count, 0):
        for turn in range(TURNS):
            for checkout in sorted(figures, reverse=turn % 2 == 0):
                figures[checkout].append(measure(checkout, source, count))
    medians: list[Sequence[float]] = []
    for checkout, pairs in figures.items():
        medians.append([median(values) for values in zip(*pairs, strict=True)])
        seconds, cpu_s = medians[-1]
        print(f"{checkout}: a {source} health check takes {seconds:.2f} s ({cpu_s:.2f} s of CPU)")
    passed = all(is_within(new, LIMIT * old) for old, new in zip(*medians, strict=True))
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
