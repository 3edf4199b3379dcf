"""Measure how much the configuration comparison adds to the preflight of many brokers.

    python -m tests.bench.changes [BROKERS]

Every broker has the same pending change. Another process serves the fake brokers on the same CPUs.
The hosts are simulated, and each takes as long as a real host in the lab. Exits 1 if the slowdown
is over the limit, or if the plan does not report the change in a single message.
"""

import sys
import time
from dataclasses import replace

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.hosts.base import Readiness
from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.model.next_settings import Definition, NextSettings
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.roll.preflight import preflight
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.settings.run import HealthRule, RunSettings
from kafka_rolling_restart.signals import Signals
from kafka_rolling_restart.task import Tasks
from tests.bench import metadata
from tests.bench.harness import allow_files, is_within, served, size
from tests.support.fakes.common import CapturedOutput
from tests.support.fakes.groups import FakeGroups

BROKERS = size(1000, 5)
HOST_S = size(3.5, 0.1)
LIMIT = 1.2
# Kafka 4.4 has this many broker settings.
DEFAULTS = {f"a.setting.with.a.usual.length.{number}": "1000" for number in range(380)}
STATIC = dict.fromkeys(list(DEFAULTS)[:30], "5") | {"num.network.threads": "3"}
UPCOMING = NextSettings(
    values=STATIC | {"num.network.threads": "6"},
    definitions={name: Definition("INT", value) for name, value in DEFAULTS.items()},
)


class Host:
    machine = None

    def __init__(self, node_id):
        self._node_id = node_id

    def preflight(self, _jvm):
        time.sleep(HOST_S)
        process = HostProcess(Presence.PRESENT, Jvm(self._node_id, 1000, self._node_id))
        return Readiness(is_process_visible=True, process=process, settings=UPCOMING)


def serve(brokers):
    state = metadata.cluster_state(brokers, partitions=brokers * 10)
    sources = {name: [(name, value, 5)] for name, value in DEFAULTS.items()}
    for name, value in STATIC.items():
        sources[name] = [(name, value, 4), *sources.get(name, ())]
    groups = FakeGroups(Clock())
    groups.addresses = [(metadata.address(1), metadata.PORT)]
    groups.coordinator = groups.addresses[0]
    minimums = dict.fromkeys(state.topics, 2)
    metadata.serve(replace(state, broker_settings=sources, groups=groups, min_isr=minimums))


def measure(compares):
    """Return how long (s) the preflight takes, and the lines about changes."""
    clock = Clock()
    kraft, watch = metadata.connect(clock)
    brokers = kraft.brokers()
    report = Report(lines := CapturedOutput())
    roll = Roll(
        brokers=brokers,
        hosts={node_id: Host(node_id) for node_id in brokers},
        watch=watch,
        tasks=Tasks(),
        settings=RunSettings("stop", "start", no_configuration_check=not compares),
        rule=HealthRule(12, 10, 600),
        clock=clock,
        report=report,
        signals=Signals(report.signal, clock),
        resume=lambda _ids, _pace: "",
    )
    roll.choose(node for node in brokers.values() if node.is_broker)
    began = time.monotonic()
    preflight(roll, kraft.controller(), lambda _node: ("stop", "start"))
    seconds = time.monotonic() - began
    kraft.close()
    return seconds, [line for line in lines.lines if "[setting-changes]" in line]


def main(brokers):
    allow_files(4096)
    with served("tests.bench.changes", brokers, "serve"):
        before, _ = measure(compares=False)
        seconds, lines = measure(compares=True)
        after, _ = measure(compares=False)
    ratio = seconds / ((before + after) / 2)
    print(
        f"{brokers} brokers: the preflight takes {seconds:.1f} s with the comparison, and "
        f"{before:.1f} s and {after:.1f} s without: {ratio:.2f} times (limit {LIMIT})"
    )
    print("".join(lines), end="")
    return int(not is_within(ratio, LIMIT) or len(lines) != 1 or "3 -> 6" not in lines[0])


if __name__ == "__main__":
    count = int(sys.argv[1]) if len(sys.argv) > 1 else BROKERS
    sys.exit(serve(count) if sys.argv[2:] else main(count))
