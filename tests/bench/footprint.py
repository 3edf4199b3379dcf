"""Measure how long --help takes, and the memory use with all modules and libraries imported.

    python -m tests.bench.footprint

Exits 1 if --help takes over 0.25 s, or if the memory use is over 80 MiB.
"""

import statistics
import subprocess
import sys
import time

from tests.bench.harness import is_within, size

RUNS = size(full=9, tiny=1)
HELP_LIMIT_S = 0.25
MEMORY_LIMIT_MIB = 80
IMPORT_ALL_SCRIPT = (
    "from kafka_rolling_restart import main; from kafka_rolling_restart.metrics import jmxproxy;"
    "from kafka_rolling_restart.hosts.ssh import client; from kafka_rolling_restart.registry "
    "import zookeeper, kraft; from kafka_rolling_restart.registry.kafka import client as kafka;"
    "import rich.live, rich.table, yaml, resource;"
    "print(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss)"
)


def help_seconds() -> float:
    """Return the median time (s) that --help takes."""
    times = []
    for _ in range(RUNS):
        started_at = time.perf_counter()
        subprocess.run(
            [sys.executable, "-m", "kafka_rolling_restart", "--help"],
            check=True,
            stdout=subprocess.DEVNULL,
        )
        times.append(time.perf_counter() - started_at)
    return statistics.median(times)


def loaded_mib() -> float:
    """Return the peak resident memory (MiB) of a process that imports all modules and libraries."""
    peak_kib = subprocess.run(
        [sys.executable, "-c", IMPORT_ALL_SCRIPT], check=True, capture_output=True, text=True
    ).stdout
    return int(peak_kib) / 1024


def main() -> int:
    seconds = help_seconds()
    mib = loaded_mib()
    print(f"--help: {seconds:.3f} s (median of {RUNS}; limit {HELP_LIMIT_S} s)")
    print(
        f"all modules and libraries loaded: {mib:.1f} MiB resident (limit {MEMORY_LIMIT_MIB} MiB)"
    )
    return 0 if is_within(seconds, HELP_LIMIT_S) and is_within(mib, MEMORY_LIMIT_MIB) else 1


if __name__ == "__main__":
    sys.exit(main())
