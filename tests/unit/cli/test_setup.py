"""Validation of option combinations, which needs no connection to a cluster."""

from datetime import datetime, timedelta

import pytest

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.metrics_sources import sources_of
from kafka_rolling_restart.cli.setup import make_setup
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.output.report import Report
from tests.support.fakes.common import CapturedOutput


def setup_warnings(*options: str) -> list[str]:
    argv = ["--bootstrap-server", "127.0.0.1:1", *options]
    console = CapturedOutput()
    make_setup(parse(argv), argv, environ={}, ask=None, report=Report(console))
    return console.lines


def test_future_until_gets_no_warning_and_past_until_is_rejected() -> None:
    in_an_hour = datetime.now().astimezone() + timedelta(hours=1)
    tomorrow = (in_an_hour + timedelta(days=1)).isoformat(timespec="seconds")
    for until in (f"{in_an_hour:%H:%M}", tomorrow, "30h"):
        assert setup_warnings("--no-confirm", "--until", until) == []
    with pytest.raises(UsageError, match=r"--until: 2020-01-01T00:00:00\+00:00 is in the past"):
        setup_warnings("--until", "2020-01-01T00:00:00Z")


@pytest.mark.parametrize(("second", "count"), [("page", 1), ("tell-chat", 0)])
def test_notify_command_that_is_replaced_by_another_gets_a_warning(second, count):
    argv = ["--bootstrap-server=127.0.0.1:1", "--dry-run", "--notify=tell-chat", "--notify", second]
    console = CapturedOutput()
    report = Report(console, quiet=True)

    make_setup(parse(argv), argv, environ={}, ask=None, report=report).follow()

    assert "".join(console.errors).count("[notify-failed]") == count


def test_kafka_zookeeper_metrics_and_ssh_share_one_resolver():
    argv = ["--zookeeper=127.0.0.1:1"]
    setup = make_setup(parse(argv), argv, environ={}, ask=None, report=Report(CapturedOutput()))
    metrics = sources_of(setup, {1: Broker(1, "127.0.0.1")}, Clock(), shells={})[1]

    assert setup.registry._kafka.client._resolver is setup.resolver
    assert setup.registry._connection._resolver is setup.resolver
    assert metrics.resolver is setup.resolver
    assert setup.hosts.access.resolver is setup.resolver


def test_metrics_without_credentials_allow_an_unrelated_ssh_host() -> None:
    """SSH connects to broker-{id}, which may not be the host that serves the metrics.

    That is accepted: the two must be the same host only if a metrics password is sent.
    """
    assert setup_warnings("--ssh-host", "broker-{id}", "--metrics", "jolokia") == []


@pytest.mark.parametrize(
    ("option", "expected_advice"),
    [
        ("--listener=X", "remove it, and use that listener's addresses for the brokers"),
        ("--zookeeper-tls", "applies only to ZooKeeper, which 127.0.0.1:1 does not use: remove it"),
        ("--task-timeout=60", "has no effect without --task, --while-stopped or --reboot"),
    ],
)
def test_option_without_effect_is_rejected_with_advice(option: str, expected_advice: str) -> None:
    """The options are added to `--bootstrap-server 127.0.0.1:1`, so ZooKeeper is not used."""
    with pytest.raises(UsageError, match=f"{expected_advice}$"):
        setup_warnings(option)


@pytest.mark.parametrize("option", ["--reboot", "--while-stopped=true"])
def test_task_timeout_is_accepted_with_reboot_or_while_stopped(option: str) -> None:
    assert setup_warnings("--task-timeout=60", option) == []
