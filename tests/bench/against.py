"""Compare a check of many brokers with that of another checkout, such as an older one
(`python -m tests.bench.against FOLDER [SOURCE [BROKERS]]`).

Both ask the same agents in turns, because the speed of a shared machine changes. Exits 1 if this
checkout needs 1.5 times as long, or as much work.
"""

import json
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from statistics import median

from tests.bench.apart import is_within, served, size
from tests.bench.fleet import BROKERS

HERE = str(Path(__file__).parents[2])
TURNS, CHECKS = size(5, 1), 3
LIMIT = 1.5
# the program comes from the checkout, and this benchmark from here
MEASURE = """\
import json, sys
checkout, here, source, *numbers = sys.argv[1:]
sys.path.insert(0, checkout)
import kafka_rolling_restart
sys.path[0] = here
from tests.bench.fleet import measure
print(json.dumps(measure(source, *map(int, numbers))))
"""


def measure(checkout: str, source: str, count: int) -> tuple[float, float]:
    """Return how long (s) a check takes, and the work (s) of our processor."""
    command = [sys.executable, "-c", MEASURE, checkout, HERE, source, str(CHECKS), str(count)]
    found = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)
    if found["reasons"]:
        raise RuntimeError(f"{checkout}: {found['why'][:150]}")
    return found["seconds"], found["work"]


def main(other: str, source: str = "jmxproxy", brokers: str = str(BROKERS)) -> int:
    count = int(brokers)
    figures: dict[str, list[tuple[float, float]]] = {other: [], HERE: []}
    with served("tests.bench.agents", source, count, 0):
        for turn in range(TURNS):
            for checkout in sorted(figures, reverse=turn % 2 == 0):
                figures[checkout].append(measure(checkout, source, count))
    medians: list[Sequence[float]] = []
    for checkout, pairs in figures.items():
        medians.append([median(values) for values in zip(*pairs, strict=True)])
        seconds, work = medians[-1]
        print(f"{checkout}: a check by {source} takes {seconds:.2f} s, and {work:.2f} s of work")
    return int(not all(is_within(new, LIMIT * old) for old, new in zip(*medians, strict=True)))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
