"""Which dedicated controllers are queried for metrics, and at which address."""

from pathlib import Path
from typing import Any

import pytest

from kafka_rolling_restart.cli import arguments
from kafka_rolling_restart.cli.metrics_sources import controller_sources
from kafka_rolling_restart.cli.setup import make_setup
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.output.report import Report
from tests.support.fakes.common import CapturedOutput

BROKER = Broker(1, "127.0.0.1")
CONTROLLER_ON_OWN_HOST = Broker(7, "127.0.0.7", is_broker=False, is_controller=True)
CONTROLLER_ON_BROKER_HOST = Broker(8, "127.0.0.1", is_broker=False, is_controller=True)
NODES = {node.id: node for node in (BROKER, CONTROLLER_ON_OWN_HOST, CONTROLLER_ON_BROKER_HOST)}


def controller_endpoints(
    directory: Path, *options: str, cluster: str = "--bootstrap-server"
) -> dict[int, str]:
    """Return the metrics endpoint of each controller, for a run that restarts all nodes."""
    roles = [] if cluster == "--zookeeper" else ["--roles", "all"]
    argv = [cluster, "127.0.0.1:9092", *roles, *options]
    environ = {"HOME": str(directory)}
    setup = make_setup(
        arguments.parse(argv), argv, environ=environ, ask=None, report=Report(CapturedOutput())
    )
    sources: dict[int, Any] = controller_sources(
        setup, NODES, plan=[*NODES.values()], clock=Clock(), shells={}
    )
    return {node_id: source.read().reason.partition(": ")[0] for node_id, source in sources.items()}


def test_controller_metrics_are_not_read_from_a_brokers_address(tmp_path: Path) -> None:
    """Controller 7 has its own host, but controller 8 shares the host of a broker.

    On the shared host, the brokers' metrics port returns the broker's metrics. The tool therefore
    queries controller 8 only if controllers have a different port.
    """
    # With KRaft, metrics are off by default.
    assert controller_endpoints(tmp_path) == {}
    # Controller 7 has its own host, so it can be queried on the brokers' default port, 8778.
    assert controller_endpoints(tmp_path, "--metrics=jolokia") == {7: "Jolokia at 127.0.0.7:8778"}
    with_broker_port = controller_endpoints(
        tmp_path, "--metrics=jolokia", "--controller-metrics-port=8778"
    )
    assert with_broker_port == {7: "Jolokia at 127.0.0.7:8778"}

    with_own_port = controller_endpoints(
        tmp_path, "--metrics=jolokia", "--controller-metrics-port=7770"
    )
    assert with_own_port == {7: "Jolokia at 127.0.0.7:7770", 8: "Jolokia at 127.0.0.1:7770"}


@pytest.mark.parametrize(
    ("cluster", "expected_error"),
    [
        ("--bootstrap-server", "metrics are off by default with KRaft: add --metrics"),
        ("--zookeeper", "applies only to KRaft"),
    ],
)
def test_controller_metrics_port_without_effect_is_rejected(
    tmp_path: Path, cluster: str, expected_error: str
) -> None:
    with pytest.raises(UsageError, match=expected_error):
        controller_endpoints(tmp_path, "--controller-metrics-port=7770", cluster=cluster)
