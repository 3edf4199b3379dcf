"""Measure how the time to mask a text grows with its length (`python -m tests.bench.masking`).

Each text repeats a fragment on which a pattern may backtrack. A text that is 8 times as long takes
8 times as long if masking is linear, and 64 times if it is quadratic. Exits 1 above 20 times.
"""

import sys
import time

from kafka_rolling_restart.text import masked
from tests.bench.harness import is_within, size

LENGTH = size(10_000, 100)
GROWTH = 8
LIMIT = 20.0
FRAGMENTS = """
curl |curl -u |curl -u '|curl -u "a:|curl -u'|-uu$|mysql -p|mysql '-p"|sshpass -p '|password='
secret="\\|--token |-a-|authorization: a|://a|://a@|'"|:'|= |-pass
password=\\"|password=,|password=\\|user_|-u \\ |a_key|`|token: >|auth://|auth:SSL
"""


def cpu_seconds(fragment, length):
    """Return the best of three times."""
    text = "curl mysql " + fragment * (length // len(fragment)) + " " * length + fragment
    times = []
    for _ in range(3):
        began = time.process_time()
        masked(text)
        times.append(time.process_time() - began)
    return min(times)


def main():
    ratios = {
        fragment: cpu_seconds(fragment, GROWTH * LENGTH) / cpu_seconds(fragment, LENGTH)
        for fragment in FRAGMENTS.strip("\n").replace("\n", "|").split("|")
    }
    worst = max(ratios, key=ratios.get)
    print(
        f"a text of {GROWTH} times the length takes at most {ratios[worst]:.1f} times as long "
        f"(limit {LIMIT:g}), for the fragment {worst!r}"
    )
    return int(not is_within(ratios[worst], LIMIT))


if __name__ == "__main__":
    sys.exit(main())
