"""JMXProxy, as 3.4.0 answers."""

import base64
import math
import re
from dataclasses import replace
from typing import Any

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
OF_KAFKA = {name: one for name, one in HEALTHY_VALUES.items() if name.startswith("kafka")}
# the same, in the order in which older brokers registered it
OLDER = {re.sub("(type=.*),(name=.*)/", r"\2,\1/", name): one for name, one in OF_KAFKA.items()}


def read(proxy: FakeJmxProxy, **changes: Any) -> MetricsReading:
    access = replace(ACCESS, **changes)
    return JmxProxy("n1", access, FakeClock(), connect=proxy.connect).read()


def test_metrics_are_read_after_clearing_the_proxy_cache() -> None:
    proxy = FakeJmxProxy()
    found = read(proxy)
    assert (
        found.jvm == JVM
        and found.metrics == HEALTHY_METRICS
        and found.max_age == 0
        and not found.reason
    )
    assert [one.method for one in proxy.requests] == ["DELETE", *["GET"] * 5]
    assert proxy.requests[1].url == f"http://n1:9090/jmxproxy/localhost:9099/{RUNTIME}"


def test_attributes_are_read_individually_if_the_proxy_lists_no_values() -> None:
    for answer in (["Uptime", "StartTime", "Name"], {}, 7):
        found = read(FakeJmxProxy({RUNTIME: answer}))
        assert found.jvm == JVM and found.metrics == HEALTHY_METRICS


class Busy(FakeJmxProxy):
    """A JMXProxy that connects to the JVM for another client when it is asked first."""

    def answer(self, request: Request) -> Reply | Exception:
        refuses = [one.method for one in self.requests] == ["DELETE", "GET"]
        return Reply(status=401) if refuses else super().answer(request)


def test_request_is_retried_while_the_proxy_is_busy_connecting() -> None:
    found = read(Busy())
    assert found.metrics == HEALTHY_METRICS and found.answered_at - found.asked_at == 0.5


def test_mbean_key_order_of_older_brokers_is_remembered() -> None:
    proxy = FakeJmxProxy({**dict.fromkeys(OF_KAFKA, Reply(status=404)), **OLDER})
    source = JmxProxy("n1", ACCESS, FakeClock(), connect=proxy.connect)
    assert source.read().metrics == HEALTHY_METRICS and len(proxy.requests) == 7
    assert source.read().metrics == HEALTHY_METRICS and len(proxy.requests) == 13


def test_rejected_cache_clear_sets_the_maximum_age_of_the_reading() -> None:
    for delete, config, age, note in (
        (404, {}, 0, ""),  # it had nothing to forget
        (405, {"cache_duration": 300_000}, 300, "caches responses for 300 s"),
        (405, {"cache_duration": 0}, 0, ""),
        (405, {"cache_duration": 5_000}, 0, ""),  # that is waited for
        (405, {"cache_duration": 10_000}, 10, "caches responses for 10 s"),
        (405, b"<html>", math.inf, "caches responses for an unknown duration"),
    ):
        found = read(FakeJmxProxy({"config": config}, delete))
        assert (
            found.metrics == HEALTHY_METRICS
            and found.max_age == age
            and found.age_note.endswith(note)
        )
        assert not note or found.advice.startswith("Allow DELETE in JMXProxy, or")


def test_unavailable_value_is_a_reason_and_never_0() -> None:
    for answer, said in (
        (b"<html>", "not JSON: '<html>'"),
        (None, f"JMXProxy at n1:9090 returned null for {URP}, which is not an integer"),
        (1.5, "returned 1.5 for "),
        (Reply(status=404), "is up, but has no metric UnderReplicatedPartitions yet"),
        (TimeoutError(), "did not respond within 30 s"),
        (REFUSED, "Connection refused"),  # its JVM answered before
    ):
        found = read(FakeJmxProxy({URP: answer}))
        assert found.metrics is None and said in found.reason and not found.is_refused


def test_jvm_name_without_a_valid_pid_is_tolerated() -> None:
    for name in ("²@n1", "9" * 5000 + "@n1", None):
        found = read(FakeJmxProxy({NAME: name}))
        assert found.jvm is not None and found.jvm.pid is None and found.metrics == HEALTHY_METRICS


def test_credentials_go_with_every_request_in_utf_8() -> None:
    proxy = FakeJmxProxy()
    assert read(proxy, jmx_login=JMX_LOGIN).metrics == HEALTHY_METRICS
    assert {(one.method, one.body) for one in proxy.requests} == {
        ("DELETE", b""),
        ("POST", b"username=j%26m&password=p%3Dw%C3%A9"),
    }
    assert all("Authorization" not in one.headers for one in proxy.requests)
    proxy = FakeJmxProxy()
    assert read(proxy, login=LOGIN).metrics == HEALTHY_METRICS
    expected = "Basic " + base64.b64encode("mé:pä:ss".encode()).decode()
    assert {one.headers["Authorization"] for one in proxy.requests} == {expected}


def test_failure_includes_advice() -> None:
    refused, basic = Reply(status=401), Reply(b"", 401, {"WWW-Authenticate": "Basic"})
    jmx, web = {"jmx_login": JMX_LOGIN}, {"login": LOGIN}
    for answer, logins, is_silent, said in (
        (Reply(status=404), {}, True, "404: cannot connect to a JVM at localhost:9099"),
        (REFUSED, {}, True, "JMXProxy at n1:9090: Connection refused"),
        (Reply(status=403), {}, False, "403: access to localhost:9099 is not allowed"),
        (refused, {}, False, "401: it requires JMX credentials: pass --jmx-user"),
        (refused, jmx, False, "401: the JMX credentials were rejected: check --jmx-user j&m"),
        (basic, web, False, "401: the HTTP credentials were rejected: check --jmxproxy-user mé"),
    ):
        found = read(FakeJmxProxy({UPTIME: answer}), **logins)
        assert said in found.reason and found.advice.startswith("Try: curl -i http://n1:9090/")
        assert found.jvm is None and "p=w" not in found.reason
        assert found.is_refused is is_silent  # as a broker that is down


def test_shared_proxy_refusal_is_not_attributed_to_the_broker() -> None:
    proxy = FakeJmxProxy({f"n1:9999/{RUNTIME}": REFUSED})
    found = read(proxy, prefix="jmxproxy/{host}:9999", host="proxy")
    assert proxy.requests[0].url == "http://proxy:9090/jmxproxy/n1:9999"
    assert "Connection refused" in found.reason and found.refusal is None
    access = replace(ACCESS, prefix="{host}:9", host="fd00::2")
    JmxProxy("fe80::1%eth0", access, FakeClock(), connect=proxy.connect).read()
    # Java's servers refuse an address with brackets
    assert proxy.requests[-1].url.startswith("http://[fd00::2]:9090/%5Bfe80::1%25eth0%5D:9")
