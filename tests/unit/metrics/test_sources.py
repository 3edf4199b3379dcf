"""Every metrics source reports the same values and failures for the same node."""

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

CONTROLLER_LAG = "kafka.controller:type=KafkaController,name=LastAppliedRecordLagMs/Value"
BROKER_LAG = "kafka.server:type=broker-metadata-metrics/last-applied-record-lag-ms"
# For each metric, its MBean attribute and its Prometheus series.
METRIC_NAMES = {
    "state": (jolokia.STATE, "kafka_server_kafkaserver_brokerstate"),
    "under_replicated": (jolokia.URP, "kafka_server_replicamanager_underreplicatedpartitions"),
    "offline": (jolokia.OFFLINE, "kafka_controller_kafkacontroller_offlinepartitionscount"),
    "active": (jolokia.CONTROLLERS, "kafka_controller_kafkacontroller_activecontrollercount"),
    "controller_lag": (CONTROLLER_LAG, prometheus.LAG),
    "broker_lag": (BROKER_LAG, "kafka_server_broker_metadata_metrics_last_applied_record_lag_ms"),
}
HEALTHY_VALUES = {"state": 3.0, "under_replicated": 6.0, "offline": 0.0, "active": 1.0}
MISSING = Reply(status=404)


def read_metrics(
    source: str, node_mbeans: NodeMBeans, values: dict[str, float], reply: Any = None
) -> MetricsReading:
    """Read a node that exposes only these metrics, or that sends ``reply`` to every request."""
    if source == "prometheus":
        lines = [f"{METRIC_NAMES[name][1]} {value}" for name, value in values.items()]
        exporter = prometheus.FakeExporter("\n".join(lines), [reply] * 2 if reply else ())
        return prometheus.source_of(exporter, mbeans=node_mbeans).read()
    mbeans = {METRIC_NAMES[name][0]: values.get(name, MISSING) for name in METRIC_NAMES}
    if source == "jolokia":
        return jolokia.source_of(jolokia.FakeJolokia(mbeans, reply=reply), node_mbeans).read()
    proxy = jmxproxy.FakeJmxProxy(mbeans)
    if reply:
        proxy.answers = dict.fromkeys(proxy.answers, reply)
    access = jmxproxy.ACCESS
    return JmxProxy("n1", access, FakeClock(), node_mbeans, proxy.connect).read()


@pytest.mark.parametrize("source", ["jmxproxy", "jolokia", "prometheus"])
@pytest.mark.parametrize(
    ("node_mbeans", "values", "expected_metrics"),
    [
        pytest.param(
            OF_CONTROLLING_BROKER,
            HEALTHY_VALUES,
            Metrics(state=3, under_replicated=6, offline_partitions=0, active_controllers=1),
            id="ZooKeeper broker",
        ),
        pytest.param(
            OF_KRAFT,
            {"state": 3.0, "under_replicated": 6.0},
            Metrics(state=3, under_replicated=6),
            id="KRaft broker",
        ),
        pytest.param(
            OF_CONTROLLER,
            {"offline": 0.0, "active": 1.0, "controller_lag": 400.0},
            Metrics(
                state=3,
                under_replicated=None,
                offline_partitions=0,
                active_controllers=1,
                metadata_lag_ms=400,
            ),
            id="controller",
        ),
        pytest.param(
            OF_COMBINED,
            {**HEALTHY_VALUES, "controller_lag": 400.0, "broker_lag": 30.0},
            Metrics(
                state=3,
                under_replicated=6,
                offline_partitions=0,
                active_controllers=1,
                metadata_lag_ms=30,
            ),
            id="combined node",
        ),
        pytest.param(
            OF_CONTROLLING_BROKER,
            {"under_replicated": 6.0, "offline": 0.0, "active": 1.0},
            None,
            id="no broker state",
        ),
        pytest.param(OF_CONTROLLER, {"offline": 0.0}, None, id="the address is not a controller"),
    ],
)
def test_every_source_reads_the_metrics_of_the_node_role(
    source: str, node_mbeans, values, expected_metrics
) -> None:
    """A missing metric is unknown. It is never treated as 0.

    A dedicated controller has no broker state, and is reported as running (3). A combined node
    reports the metadata lag of its broker.
    """
    reading = read_metrics(source, node_mbeans, values)
    assert reading.metrics == expected_metrics
    assert bool(reading.reason) is (expected_metrics is None)


@pytest.mark.parametrize("source", ["jmxproxy", "jolokia", "prometheus"])
@pytest.mark.parametrize(
    ("reply", "expected_reason"),
    [
        pytest.param(Reply(status=503), "returned HTTP status 503", id="server error"),
        pytest.param(
            Reply(b"", status=401, headers={"WWW-Authenticate": "Basic"}),
            "HTTP credentials: pass --{source}-user",
            id="no credentials",
        ),
        pytest.param(REFUSED, "Connection refused", id="closed port"),
    ],
)
def test_failed_request_has_a_reason_and_advice(source: str, reply, expected_reason) -> None:
    reading = read_metrics(source, OF_CONTROLLING_BROKER, HEALTHY_VALUES, reply)

    assert reading.metrics is None
    assert expected_reason.format(source=source) in reading.reason
    assert reading.advice.startswith("Try: curl -i http://n1:")
    assert (reading.refusal is Refusal.SOURCE) is (reply is REFUSED)
