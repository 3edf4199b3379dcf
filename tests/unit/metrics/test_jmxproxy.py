"""Reading metrics from a fake JMXProxy that responds as version 3.4.0 does."""

import base64
import math
import re
from dataclasses import replace
from typing import Any

import pytest

from kafka_rolling_restart.metrics.jmxproxy import JmxProxy
from kafka_rolling_restart.model.broker import MetricsReading
from kafka_rolling_restart.settings.access import Login
from kafka_rolling_restart.settings.secret import Secret
from tests.support.fakes.common import FakeClock
from tests.support.fakes.http import REFUSED, Reply, Request
from tests.support.fakes.jmxproxy import ACCESS, RUNTIME, FakeJmxProxy
from tests.support.fakes.jolokia import HEALTHY_METRICS, HEALTHY_VALUES, JVM, NAME, UPTIME, URP

LOGIN = Login("--jmxproxy-user", "mé", Secret("pä:ss"))
JMX_LOGIN = Login("--jmx-user", "j&m", Secret("p=wé"))
KAFKA_MBEANS = {name: value for name, value in HEALTHY_VALUES.items() if name.startswith("kafka")}
# The same MBeans with "name" before "type", which is how older brokers register them.
OLD_ORDER_MBEANS = {
    re.sub("(type=.*),(name=.*)/", r"\2,\1/", name): value for name, value in KAFKA_MBEANS.items()
}


def read_metrics(proxy: FakeJmxProxy, **changes: Any) -> MetricsReading:
    access = replace(ACCESS, **changes)
    return JmxProxy("n1", access, FakeClock(), connect=proxy.connect).read()


def test_metrics_are_read_after_clearing_the_proxy_cache() -> None:
    """DELETE clears the cache. One GET then reads the JVM's details, and four read the metrics."""
    proxy = FakeJmxProxy()
    reading = read_metrics(proxy)

    assert reading.jvm == JVM
    assert reading.metrics == HEALTHY_METRICS
    assert reading.max_age == 0
    assert not reading.reason
    assert [request.method for request in proxy.requests] == ["DELETE", *["GET"] * 5]
    assert proxy.requests[1].url == f"http://n1:9090/jmxproxy/localhost:9099/{RUNTIME}"


@pytest.mark.parametrize(
    "response",
    [
        pytest.param(["Uptime", "StartTime", "Name"], id="only attribute names"),
        pytest.param({}, id="empty object"),
        pytest.param(7, id="number"),
    ],
)
def test_attributes_are_read_individually_if_the_proxy_lists_no_values(response) -> None:
    reading = read_metrics(FakeJmxProxy({RUNTIME: response}))
    assert reading.jvm == JVM
    assert reading.metrics == HEALTHY_METRICS


class BusyProxy(FakeJmxProxy):
    """A JMXProxy that rejects the first read, as it does while it connects for another client."""

    def answer(self, request: Request) -> Reply | Exception:
        is_first_read = [request.method for request in self.requests] == ["DELETE", "GET"]
        return Reply(status=401) if is_first_read else super().answer(request)


def test_request_is_retried_while_the_proxy_is_busy_connecting() -> None:
    """`BusyProxy` rejects only the first read."""
    reading = read_metrics(BusyProxy())
    assert reading.metrics == HEALTHY_METRICS
    assert reading.answered_at - reading.asked_at == 0.5  # the pause before the retry


def test_mbean_key_order_of_older_brokers_is_remembered() -> None:
    """An older broker names its MBeans name=...,type=..., so type=...,name=... gets a 404.

    The tool retries with the other key order, and uses that order from then on.
    """
    proxy = FakeJmxProxy({**dict.fromkeys(KAFKA_MBEANS, Reply(status=404)), **OLD_ORDER_MBEANS})
    source = JmxProxy("n1", ACCESS, FakeClock(), connect=proxy.connect)

    assert source.read().metrics == HEALTHY_METRICS
    assert len(proxy.requests) == 7  # the usual six requests, plus one in the wrong key order
    assert source.read().metrics == HEALTHY_METRICS
    assert len(proxy.requests) == 13  # the second reading took only six


@pytest.mark.parametrize(
    ("delete_status", "config", "expected_max_age", "expected_note"),
    [
        pytest.param(404, {}, 0, "", id="nothing was cached"),
        pytest.param(
            405,
            {"cache_duration": 300_000},
            300,
            "caches responses for 300 s",
            id="five-minute cache",
        ),
        pytest.param(405, {"cache_duration": 0}, 0, "", id="cache is off"),
        pytest.param(405, {"cache_duration": 5_000}, 0, "", id="a short cache is waited out"),
        pytest.param(
            405, {"cache_duration": 10_000}, 10, "caches responses for 10 s", id="ten-second cache"
        ),
        pytest.param(
            405,
            b"<html>",
            math.inf,
            "caches responses for an unknown duration",
            id="unreadable configuration",
        ),
    ],
)
def test_rejected_cache_clear_sets_the_maximum_age_of_the_reading(
    delete_status, config, expected_max_age, expected_note
) -> None:
    """The DELETE that clears the proxy's cache finds it empty (404) or is rejected (405).

    If it is rejected, the reading may be as old as cache_duration (in ms). For a duration of up to
    5 s, the reader waits until the cache has expired, so the age is 0.
    """
    reading = read_metrics(FakeJmxProxy({"config": config}, delete_status))
    assert reading.metrics == HEALTHY_METRICS
    assert reading.max_age == expected_max_age
    assert reading.age_note.endswith(expected_note)

    if expected_note:
        assert reading.advice.startswith("Allow DELETE in JMXProxy, or")


@pytest.mark.parametrize(
    ("response", "expected_reason"),
    [
        pytest.param(b"<html>", "not JSON: '<html>'", id="HTML"),
        pytest.param(
            None, f"JMXProxy at n1:9090 returned null for {URP}, which is not an integer", id="null"
        ),
        pytest.param(1.5, "returned 1.5 for ", id="fraction"),
        pytest.param(
            Reply(status=404),
            "is up, but has no metric UnderReplicatedPartitions yet",
            id="missing metric",
        ),
        pytest.param(TimeoutError(), "did not respond within 30 s", id="timeout"),
        pytest.param(REFUSED, "Connection refused", id="refused after the JVM has responded"),
    ],
)
def test_unavailable_value_is_reported_and_never_treated_as_zero(response, expected_reason) -> None:
    reading = read_metrics(FakeJmxProxy({URP: response}))

    assert reading.metrics is None
    assert expected_reason in reading.reason
    assert not reading.is_refused


@pytest.mark.parametrize(
    "name",
    [
        pytest.param("²@n1", id="non-ASCII digit"),
        pytest.param("9" * 5000 + "@n1", id="too many digits"),
        pytest.param(None, id="no name"),
    ],
)
def test_jvm_name_without_a_valid_pid_is_tolerated(name) -> None:
    """A JVM's name normally has the form PID@HOST."""
    reading = read_metrics(FakeJmxProxy({NAME: name}))

    assert reading.jvm is not None
    assert reading.jvm.pid is None
    assert reading.metrics == HEALTHY_METRICS


def test_credentials_go_with_every_request_in_utf_8() -> None:
    """`JMX_LOGIN` (j&m, p=wé) is sent as a form. `LOGIN` (mé, pä:ss) is sent as a header."""
    proxy = FakeJmxProxy()
    assert read_metrics(proxy, jmx_login=JMX_LOGIN).metrics == HEALTHY_METRICS
    assert {(request.method, request.body) for request in proxy.requests} == {
        ("DELETE", b""),
        ("POST", b"username=j%26m&password=p%3Dw%C3%A9"),
    }
    assert all("Authorization" not in request.headers for request in proxy.requests)

    proxy = FakeJmxProxy()
    assert read_metrics(proxy, login=LOGIN).metrics == HEALTHY_METRICS

    expected_header = "Basic " + base64.b64encode("mé:pä:ss".encode()).decode()
    assert {request.headers["Authorization"] for request in proxy.requests} == {expected_header}


JMX_UNAUTHORIZED = Reply(status=401)
HTTP_UNAUTHORIZED = Reply(b"", status=401, headers={"WWW-Authenticate": "Basic"})


@pytest.mark.parametrize(
    ("response", "logins", "looks_down", "expected_reason"),
    [
        pytest.param(
            Reply(status=404),
            {},
            True,
            "404: cannot connect to a JVM at localhost:9099",
            id="JVM is down",
        ),
        pytest.param(
            REFUSED, {}, True, "JMXProxy at n1:9090: Connection refused", id="proxy is down"
        ),
        pytest.param(
            Reply(status=403),
            {},
            False,
            "403: access to localhost:9099 is not allowed",
            id="forbidden",
        ),
        pytest.param(
            JMX_UNAUTHORIZED,
            {},
            False,
            "401: it requires JMX credentials: pass --jmx-user",
            id="no JMX credentials",
        ),
        pytest.param(
            JMX_UNAUTHORIZED,
            {"jmx_login": JMX_LOGIN},
            False,
            "401: the JMX credentials were rejected: check --jmx-user j&m",
            id="wrong JMX credentials",
        ),
        pytest.param(
            HTTP_UNAUTHORIZED,
            {"login": LOGIN},
            False,
            "401: the HTTP credentials were rejected: check --jmxproxy-user mé",
            id="wrong HTTP credentials",
        ),
    ],
)
def test_failure_includes_advice(response, logins, looks_down, expected_reason) -> None:
    reading = read_metrics(FakeJmxProxy({UPTIME: response}), **logins)

    assert expected_reason in reading.reason
    assert reading.advice.startswith("Try: curl -i http://n1:9090/")
    assert reading.jvm is None
    assert "p=w" not in reading.reason  # the start of the JMX password
    assert reading.is_refused is looks_down


def test_shared_proxy_refusal_is_not_attributed_to_the_broker() -> None:
    """The proxy runs on another host, so its closed port does not show that broker n1 is down."""
    proxy = FakeJmxProxy({f"n1:9999/{RUNTIME}": REFUSED})
    reading = read_metrics(proxy, prefix="jmxproxy/{host}:9999", host="proxy")

    assert proxy.requests[0].url == "http://proxy:9090/jmxproxy/n1:9999"
    assert "Connection refused" in reading.reason
    assert reading.refusal is None


def test_ipv6_broker_address_is_percent_encoded_in_the_path() -> None:
    """Java's HTTP servers reject a path that contains brackets."""
    proxy = FakeJmxProxy()
    access = replace(ACCESS, prefix="{host}:9", host="fd00::2")
    JmxProxy("fe80::1%eth0", access, FakeClock(), connect=proxy.connect).read()

    assert proxy.requests[-1].url.startswith("http://[fd00::2]:9090/%5Bfe80::1%25eth0%5D:9")
