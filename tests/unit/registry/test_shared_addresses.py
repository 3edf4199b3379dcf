"""Brokers that advertise the same address get an urgent warning before any other message."""

from contextlib import closing
from dataclasses import replace

import pytest

from kafka_rolling_restart import main
from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.health import inspect_cluster, run_health
from kafka_rolling_restart.cli.setup import make_setup
from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.output import health
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.registry.base import joined
from kafka_rolling_restart.registry.kraft import Kraft
from kafka_rolling_restart.signals import Signals
from tests.simulation.clock import WorldClock
from tests.support.fakes.common import CapturedOutput
from tests.support.fakes.kafka import FakeCluster
from tests.support.readers.json_report import HEALTH_VALIDATOR

CODE = "registration-invalid"
CLOSED_PORT = ("127.0.0.1", 1)
OTHER_PORT = ("127.0.0.1", 2)
OTHER_HOST = ("127.0.0.2", 1)


@pytest.fixture
def cluster():
    with FakeCluster() as cluster:
        yield cluster


@pytest.fixture
def registry(cluster):
    clock = WorldClock()
    bootstrap = [cluster.nodes[1].address]
    with closing(Kraft(bootstrap, cluster.client(clock), clock, is_read_only=True)) as registry:
        yield registry


def advertise(cluster, addresses):
    """Give these addresses to the brokers, starting with broker 1."""
    brokers = [Broker(number, host, port=port) for number, (host, port) in enumerate(addresses, 1)]
    cluster.set_state(brokers=tuple(brokers))


def setup_for(registry, *options):
    argv = ["--bootstrap-server", joined(registry.servers[0]), *options]
    setup = make_setup(parse(argv), argv, environ={}, ask=None, report=Report(CapturedOutput()))
    return replace(setup, registry=registry)


@pytest.mark.parametrize(
    ("addresses", "fenced", "expected"),
    [
        pytest.param([CLOSED_PORT] * 3, [], ["brokers 1-3"], id="all brokers"),
        pytest.param([CLOSED_PORT, OTHER_HOST, CLOSED_PORT], [], ["brokers 1, 3"], id="two"),
        pytest.param([CLOSED_PORT], [], [], id="a single broker on localhost"),
        pytest.param([CLOSED_PORT, OTHER_PORT], [], [], id="one host with different ports"),
        pytest.param([CLOSED_PORT] * 2, [1], [], id="a fenced broker and its replacement"),
    ],
)
def test_warning_names_the_members_that_share_an_address(
    cluster, registry, addresses, fenced, expected
):
    advertise(cluster, addresses)
    cluster.set_state(fenced=frozenset(fenced))
    registry.connect()

    texts = [warning.text for warning in registry.address_warnings()]
    assert [
        text.split(" advertise the same address, 127.0.0.1:1,")[0] for text in texts
    ] == expected


def test_broker_that_is_replaced_during_a_wait_gets_no_warning(cluster, registry):
    registry.connect()
    first, second, third = cluster.state.brokers
    cluster.set_state(brokers=(first, second, replace(third, id=4)))

    assert 4 in registry.brokers()
    assert registry.address_warnings() == []


@pytest.mark.parametrize("option", ["--dry-run", "--no-confirm"])
def test_quiet_run_warns_even_if_the_address_cannot_be_reached(cluster, registry, option):
    advertise(cluster, [CLOSED_PORT] * 3)
    console = CapturedOutput()
    report = Report(console, quiet=True)

    with pytest.raises(RegistryUnavailable):
        main._run(setup_for(registry, option), report, Signals(report.signal, registry.clock))

    (line,) = console.errors
    assert CODE in line


@pytest.mark.parametrize("options", [["--health"], ["--wait-healthy", "--check-count=2"]])
def test_quiet_health_check_warns_once_and_keeps_its_exit_code(cluster, registry, options):
    advertise(cluster, [cluster.nodes[1].address] * 3)
    console = CapturedOutput()
    report = Report(console, quiet=True)

    outcome = run_health(setup_for(registry, *options), False, report, registry.clock)

    assert outcome.status == 0
    (line,) = console.errors
    assert CODE in line


def test_failing_wait_warns_first_and_has_the_warning_in_its_json(cluster, registry):
    advertise(cluster, [CLOSED_PORT] * 3)
    console = CapturedOutput()
    setup = setup_for(registry, "--wait-healthy", "--check-count=1", "--unhealthy-time-limit=20")

    inspection = inspect_cluster(setup, Report(console), registry.clock)

    first, last = console.errors
    assert CODE in first
    assert "cluster-not-healthy" in last
    document = health.document("", inspection, health.outcome_of(inspection))
    HEALTH_VALIDATOR.validate(document)
    assert [warning["code"] for warning in document["warnings"]] == [CODE]
