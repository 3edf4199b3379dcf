"""What each source of metrics makes of the same node, and of the same failures."""

from typing import Any

import pytest

from kafka_rolling_restart.metrics.jmxproxy import JmxProxy
from kafka_rolling_restart.metrics.names import (
    OF_COMBINED,
    OF_CONTROLLER,
    OF_CONTROLLING_BROKER,
    OF_KRAFT,
    NodeMBeans,
)
from kafka_rolling_restart.model.broker import Metrics, MetricsReading, Refusal
from tests.support.fakes import jmxproxy, jolokia, prometheus
from tests.support.fakes.common import FakeClock
from tests.support.fakes.http import REFUSED, Reply

LAG = "kafka.controller:type=KafkaController,name=LastAppliedRecordLagMs/Value"
ITS_LAG = "kafka.server:type=broker-metadata-metrics/last-applied-record-lag-ms"
# the MBean of each number, and its series
NAMES = {
    "state": (jolokia.STATE, "kafka_server_kafkaserver_brokerstate"),
    "behind": (jolokia.URP, "kafka_server_replicamanager_underreplicatedpartitions"),
    "offline": (jolokia.OFFLINE, "kafka_controller_kafkacontroller_offlinepartitionscount"),
    "active": (jolokia.CONTROLLERS, "kafka_controller_kafkacontroller_activecontrollercount"),
    "lag": (LAG, prometheus.LAG),
    "its lag": (ITS_LAG, "kafka_server_broker_metadata_metrics_last_applied_record_lag_ms"),
}
SOUND = {"state": 3.0, "behind": 6.0, "offline": 0.0, "active": 1.0}
MISSING = Reply(status=404)


def read(
    source: str, asked: NodeMBeans, values: dict[str, float], reply: Any = None
) -> MetricsReading:
    """Read a node that has these numbers and no others, or gives one ``reply`` to everything."""
    if source == "prometheus":
        lines = [f"{NAMES[name][1]} {value}" for name, value in values.items()]
        exporter = prometheus.FakeExporter("\n".join(lines), [reply] * 2 if reply else ())
        return prometheus.source_of(exporter, asked=asked).read()
    mbeans = {NAMES[name][0]: values.get(name, MISSING) for name in NAMES}
    if source == "jolokia":
        return jolokia.source_of(jolokia.FakeJolokia(mbeans, reply=reply), asked).read()
    proxy = jmxproxy.FakeJmxProxy(mbeans)
    if reply:
        proxy.answers = dict.fromkeys(proxy.answers, reply)
    access = jmxproxy.ACCESS
    return JmxProxy("n1", access, FakeClock(), asked, proxy.connect).read()


@pytest.mark.parametrize("source", ["jmxproxy", "jolokia", "prometheus"])
def test_every_source_reads_the_metrics_of_the_node_role(source: str) -> None:
    """What is missing is unknown, and never 0."""
    for asked, values, metrics in (
        (OF_CONTROLLING_BROKER, SOUND, Metrics(3, 6, 0, 1)),
        (OF_KRAFT, {"state": 3.0, "behind": 6.0}, Metrics(3, 6)),
        (OF_CONTROLLER, {"offline": 0.0, "active": 1.0, "lag": 400.0}, Metrics(3, None, 0, 1, 400)),
        (OF_COMBINED, {**SOUND, "lag": 400.0, "its lag": 30.0}, Metrics(3, 6, 0, 1, 30)),
        (OF_CONTROLLING_BROKER, {"behind": 6.0, "offline": 0.0, "active": 1.0}, None),
        (OF_CONTROLLER, {"offline": 0.0}, None),  # a broker is at this address, or nothing of Kafka
    ):
        found = read(source, asked, values)
        assert found.metrics == metrics and bool(found.reason) is (metrics is None), asked


@pytest.mark.parametrize("source", ["jmxproxy", "jolokia", "prometheus"])
def test_failed_request_has_a_reason_and_advice(source: str) -> None:
    for reply, said in (
        (Reply(status=503), "returned HTTP status 503"),
        (Reply(b"", 401, {"WWW-Authenticate": "Basic"}), f"HTTP credentials: pass --{source}-user"),
        (REFUSED, "Connection refused"),
    ):
        found = read(source, OF_CONTROLLING_BROKER, SOUND, reply)
        assert found.metrics is None and said in found.reason
        assert found.advice.startswith("Try: curl -i http://n1:")
        assert (found.refusal is Refusal.SOURCE) is (reply is REFUSED)
