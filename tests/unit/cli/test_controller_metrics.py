"""Which dedicated controllers are asked for metrics, and where."""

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
ALONE = Broker(7, "127.0.0.7", is_broker=False, is_controller=True)
BESIDE = Broker(8, "127.0.0.1", is_broker=False, is_controller=True)
NODES = {one.id: one for one in (BROKER, ALONE, BESIDE)}


def addresses(folder: Path, *words: str, cluster: str = "--bootstrap-server") -> dict[int, str]:
    """Return where the controllers are asked, if all nodes are restarted."""
    roles = [] if cluster == "--zookeeper" else ["--roles", "all"]
    argv = [cluster, "127.0.0.1:9092", *roles, *words]
    environ = {"HOME": str(folder)}
    setup = make_setup(arguments.parse(argv), argv, environ, None, Report(CapturedOutput()))
    found: dict[int, Any] = controller_sources(setup, NODES, [*NODES.values()], Clock(), {})
    return {one: source.read().reason.partition(": ")[0] for one, source in found.items()}


def test_controller_metrics_are_not_read_from_a_brokers_address(tmp_path: Path) -> None:
    """At that of a broker on its host, the broker would answer in its place."""
    assert addresses(tmp_path) == {}
    assert addresses(tmp_path, "--metrics=jolokia") == {7: "Jolokia at 127.0.0.7:8778"}
    same = addresses(tmp_path, "--metrics=jolokia", "--controller-metrics-port=8778")
    assert same == {7: "Jolokia at 127.0.0.7:8778"}
    other = addresses(tmp_path, "--metrics=jolokia", "--controller-metrics-port=7770")
    assert other == {7: "Jolokia at 127.0.0.7:7770", 8: "Jolokia at 127.0.0.1:7770"}


def test_controller_metrics_port_without_effect_is_rejected(tmp_path: Path) -> None:
    for cluster, said in (
        ("--bootstrap-server", "metrics are off by default with KRaft: add --metrics"),
        ("--zookeeper", "applies only to KRaft"),
    ):
        with pytest.raises(UsageError, match=said):
            addresses(tmp_path, "--controller-metrics-port=7770", cluster=cluster)
