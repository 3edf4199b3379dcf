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
from kafka_rolling_restart.hosts.start_check.response import Configuration
from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.model.next_settings import Definition, NextSettings
from kafka_rolling_restart.model.severity import Repairs, severity_of
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.roll.preflight.preflight import preflight
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.settings.run import HealthRule, RunSettings
from kafka_rolling_restart.signals import Signals
from kafka_rolling_restart.task import Tasks
from tests.bench import metadata
from tests.bench.harness import is_within, server_process, set_open_file_limit, size
from tests.support.fakes.common import CapturedOutput
from tests.support.fakes.groups import FakeGroups

BROKERS = size(full=1000, tiny=5)
HOST_PREFLIGHT_S = size(full=3.5, tiny=0.1)
LIMIT = 1.2
# The config sources in a DescribeConfigs response.
STATIC_BROKER_CONFIG = 4
DEFAULT_CONFIG = 5
# Kafka 4.4 has this many broker settings.
DEFAULTS = {f"a.setting.with.a.usual.length.{number}": "1000" for number in range(380)}
STATIC_SETTINGS = dict.fromkeys(list(DEFAULTS)[:30], "5") | {"num.network.threads": "3"}
NEXT_SETTINGS = NextSettings(
    values=STATIC_SETTINGS | {"num.network.threads": "6"},
    definitions={name: Definition("INT", value) for name, value in DEFAULTS.items()},
)


class FakeHost:
    machine = None
    ssh_certificates = ()
    last_configuration = Configuration()

    def __init__(self, node_id):
        self._node_id = node_id

    def preflight(self, _jvm, _dirs):
        time.sleep(HOST_PREFLIGHT_S)
        process = HostProcess(
            Presence.PRESENT, Jvm(start_ms=self._node_id, uptime_ms=1000, pid=self._node_id)
        )
        return Readiness(is_process_visible=True, process=process, settings=NEXT_SETTINGS)

    def severity(self, fault, moment):
        return severity_of(fault, moment, Repairs())


def serve(brokers):
    state = metadata.cluster_state(brokers, partitions=brokers * 10)
    sources = {name: [(name, value, DEFAULT_CONFIG)] for name, value in DEFAULTS.items()}
    for name, value in STATIC_SETTINGS.items():
        sources[name] = [(name, value, STATIC_BROKER_CONFIG), *sources.get(name, ())]
    groups = FakeGroups(Clock())
    groups.addresses = [(metadata.address(1), metadata.PORT)]
    groups.coordinator = groups.addresses[0]
    min_isr = dict.fromkeys(state.topics, 2)
    metadata.serve(replace(state, broker_settings=sources, groups=groups, min_isr=min_isr))


def measure(compares_settings):
    """Return how long (s) the preflight takes, and the lines about changes."""
    clock = Clock()
    kraft, watch = metadata.connect(clock)
    brokers = kraft.brokers()
    output = CapturedOutput()
    report = Report(output)
    roll = Roll(
        brokers=brokers,
        hosts={node_id: FakeHost(node_id) for node_id in brokers},
        watch=watch,
        tasks=Tasks(),
        settings=RunSettings(
            stop_command="stop", start_command="start", no_configuration_check=not compares_settings
        ),
        rule=HealthRule(count=12, interval=10, limit=600),
        clock=clock,
        report=report,
        signals=Signals(report.signal, clock),
        resume=lambda _ids, _pace: "",
    )
    roll.choose(node for node in brokers.values() if node.is_broker)
    started_at = time.monotonic()
    preflight(roll, kraft.controller(), lambda _node: ("stop", "start"))
    seconds = time.monotonic() - started_at
    kraft.close()
    return seconds, [line for line in output.lines if "[setting-changes]" in line]


def main(brokers):
    set_open_file_limit(4096)
    with server_process("tests.bench.changes", brokers, "serve"):
        before_s, _ = measure(compares_settings=False)
        seconds, lines = measure(compares_settings=True)
        after_s, _ = measure(compares_settings=False)
    ratio = seconds / ((before_s + after_s) / 2)
    print(
        f"{brokers} brokers: the preflight takes {seconds:.1f} s with the comparison, and "
        f"{before_s:.1f} s and {after_s:.1f} s without: {ratio:.2f} times as long (limit {LIMIT})"
    )
    print("".join(lines), end="")
    is_reported_once = len(lines) == 1 and "3 -> 6" in lines[0]
    return 0 if is_reported_once and is_within(ratio, LIMIT) else 1


if __name__ == "__main__":
    count = int(sys.argv[1]) if len(sys.argv) > 1 else BROKERS
    sys.exit(serve(count) if sys.argv[2:] else main(count))
