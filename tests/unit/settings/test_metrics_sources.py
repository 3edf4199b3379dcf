"""Each row of the table of metrics sources gets its class, its options and its secrets."""

import pytest

from kafka_rolling_restart.cli.metrics_sources import source_class
from kafka_rolling_restart.cli.options import REFUSED, make_parser
from kafka_rolling_restart.metrics.endpoint import HttpMetrics
from kafka_rolling_restart.settings.metrics_sources import METRICS_SOURCES, NONE
from kafka_rolling_restart.settings.secret import PREFIX, Secrets

each_source = pytest.mark.parametrize("name", METRICS_SOURCES)


@each_source
def test_source_has_its_own_class(name):
    assert issubclass(source_class(name), HttpMetrics)
    assert source_class(name).__module__ == f"kafka_rolling_restart.metrics.{name}"


@pytest.mark.parametrize("name", ["datadog", "endpoint", NONE])
def test_unknown_source_has_no_class(name):
    with pytest.raises(KeyError):
        source_class(name)


def test_help_offers_exactly_the_sources_of_the_table():
    assert make_parser()._option_string_actions["--metrics"].choices == [*METRICS_SOURCES, NONE]


@each_source
def test_help_has_every_option_of_a_source(name):
    path_option = METRICS_SOURCES[name].path_option
    endings = ("port", path_option, "host", "scheme", "ca", "cert", "key", "user")
    options = {f"--{name}-{ending}" for ending in endings}

    assert options <= make_parser()._option_string_actions.keys()


@each_source
def test_secrets_of_a_source_are_hidden_from_tasks_and_refused_as_arguments(name):
    prefix = f"{PREFIX}{name.upper()}"
    environ = {f"{prefix}_{ending}": "x" for ending in ("PASSWORD", "KEY_PASSPHRASE", "OF_A_TASK")}

    Secrets(environ, ask=None)

    assert list(environ) == [f"{prefix}_OF_A_TASK"]
    assert f"{prefix}_PASSWORD" in REFUSED[f"--{name}-password"]
