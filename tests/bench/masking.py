"""Measure how the time to mask a text grows with its length (`python -m tests.bench.masking`).

Each text repeats a fragment on which a pattern may backtrack. A text that is 8 times as long takes
8 times as long if masking is linear, and 64 times if it is quadratic. Exits 1 above 20 times.
"""

import sys
import time

from kafka_rolling_restart.text import masked
from tests.bench.harness import is_within, size

LENGTH = size(full=10_000, tiny=100)
GROWTH = 8
LIMIT = 20.0
FRAGMENTS = """
curl |curl -u |curl -u '|curl -u "a:|curl -u'|-uu$|mysql -p|mysql '-p"|sshpass -p '|password='
secret="\\|--token |-a-|authorization: a|://a|://a@|'"|:'|= |-pass
password=\\"|password=,|password=\\|user_|-u \\ |a_key|`|token: >|auth://|auth:SSL
"""


def cpu_seconds(fragment, length):
    """Return the CPU time of the fastest of three attempts to mask the text."""
    text = "curl mysql " + fragment * (length // len(fragment)) + " " * length + fragment
    times = []
    for _ in range(3):
        started_at = time.process_time()
        masked(text)
        times.append(time.process_time() - started_at)
    return min(times)


def main():
    ratios = {
        fragment: cpu_seconds(fragment, GROWTH * LENGTH) / cpu_seconds(fragment, LENGTH)
        for fragment in FRAGMENTS.strip("\n").replace("\n", "|").split("|")
    }
    worst_fragment = max(ratios, key=ratios.get)
    print(
        f"masking {GROWTH} times as much text takes at most {ratios[worst_fragment]:.1f} times "
        f"as long (limit {LIMIT:g}); the worst fragment is {worst_fragment!r}"
    )
    return 0 if is_within(ratios[worst_fragment], LIMIT) else 1


if __name__ == "__main__":
    sys.exit(main())
