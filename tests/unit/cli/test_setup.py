"""What the options mean together. Nothing is contacted."""

from datetime import datetime, timedelta

import pytest

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.setup import make_setup
from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.output.report import Report
from tests.support.fakes.common import CapturedOutput


def warnings(*words: str) -> list[str]:
    argv = ["--bootstrap-server", "127.0.0.1:1", *words]
    make_setup(parse(argv), argv, {}, None, Report(writer := CapturedOutput()))
    return writer.lines


def test_future_until_gets_no_warning_and_past_until_is_rejected() -> None:
    in_an_hour = datetime.now().astimezone() + timedelta(hours=1)
    tomorrow = (in_an_hour + timedelta(days=1)).isoformat(timespec="seconds")
    for until in (f"{in_an_hour:%H:%M}", tomorrow, "30h"):
        assert warnings("--no-confirm", "--until", until) == []
    with pytest.raises(UsageError, match=r"--until: 2020-01-01T00:00:00\+00:00 is in the past"):
        warnings("--until", "2020-01-01T00:00:00Z")


def test_metrics_without_credentials_allow_an_unrelated_ssh_host() -> None:
    assert warnings("--ssh-host", "broker-{id}", "--metrics", "jolokia") == []


def test_option_without_effect_is_rejected_with_advice() -> None:
    for option, end in (
        ("--listener=X", "remove it, and use that listener's addresses for the brokers"),
        ("--zookeeper-tls", "applies only to ZooKeeper, which 127.0.0.1:1 does not use: remove it"),
        ("--task-timeout=60", "has no effect without --task, --while-stopped or --reboot"),
    ):
        with pytest.raises(UsageError, match=f"{end}$"):
            warnings(option)
    for other in ("--reboot", "--while-stopped=true"):
        assert warnings("--task-timeout=60", other) == []
