"""A Jolokia agent that answers as 1.7.2 and 2.2.9 do, and one that does not."""

from typing import Any

from kafka_rolling_restart.model.broker import LogRecovery, Metrics, MetricsReading, Refusal
from tests.support.fakes.common import FakeClock
from tests.support.fakes.http import REFUSED, Reply
from tests.support.fakes.jolokia import (
    HEALTHY_METRICS,
    JVM,
    NAME,
    START,
    STATE,
    UPTIME,
    URP,
    FakeJolokia,
    refused,
    source_of,
)

LOGS = "kafka.log:type=LogManager,name=remainingLogsToRecover,*/Value"
SEGMENTS = "kafka.log:type=LogManager,name=remainingSegmentsToRecover,*/Value"


def read(changes: dict[str, Any] | None = None, **agent: Any) -> MetricsReading:
    return source_of(FakeJolokia(changes, **agent)).read()


def test_one_request_reads_everything() -> None:
    agent = FakeJolokia()
    found = source_of(agent).read()
    assert (
        found.jvm == JVM
        and found.metrics == HEALTHY_METRICS
        and not found.reason
        and found.max_age == 0
    )
    (request,) = agent.requests
    assert (request.method, request.url) == ("POST", "http://n1:8778/jolokia/")
    assert "Origin" not in request.headers  # some policies let everybody in who has none
    assert read({UPTIME: "60000", START: "1700000000000", URP: "6"}) == found  # longs as texts
    nameless = read({NAME: Reply(status=403)})
    assert (
        nameless.metrics == HEALTHY_METRICS
        and nameless.jvm is not None
        and nameless.jvm.pid is None
    )


def test_access_policy_is_remembered_between_readings() -> None:
    ours = ("http://n1:8778",)
    for agent, first, later in (
        (FakeJolokia(forbids=["POST"]), ["POST", *["GET"] * 7], ["GET"] * 7),
        (FakeJolokia(origins=ours), ["POST"] * 2, ["POST"]),
        (FakeJolokia(forbids=["POST"], origins=ours), ["POST"] * 2 + ["GET"] * 7, ["GET"] * 7),
    ):
        source = source_of(agent)
        assert source.read().metrics == HEALTHY_METRICS and source.read().metrics == HEALTHY_METRICS
        assert [request.method for request in agent.requests] == [*first, *later]
        agent.forbids, agent.origins = ["GET"], ["null"]  # after a restart
        assert source.read().metrics == HEALTHY_METRICS
        agent.forbids, agent.origins = ["GET", "POST"], None
        assert "403: HTTP method" in source.read().reason


def test_invalid_value_in_a_response_is_a_reason_and_never_0() -> None:
    for name, value, said in (
        (URP, Reply(status=404), "is up, but has no metric UnderReplicatedPartitions yet"),
        (URP, Reply(status=403), f"its policy does not allow {URP}"),
        (URP, Reply("x : boom", 500), f"returned 500 for {URP}: boom"),
        (URP, "NaN", 'returned "NaN"'),
        (URP, {"Value": 1}, "which is not an integer"),
        (UPTIME, Reply(status=403), f"its policy does not allow {UPTIME}"),
        (UPTIME, Reply("x : gone", 404), f"returned 404 for {UPTIME}: gone"),
    ):
        found = read({name: value})
        assert found.metrics is None and said in found.reason and not found.is_refused


def folders(*left: object) -> dict[str, Any]:
    return {f'kafka.log:dir="/data{place}"': {"Value": one} for place, one in enumerate(left)}


def test_starting_broker_reports_log_recovery_progress() -> None:
    clock, agent = (
        FakeClock(),
        FakeJolokia({STATE: 1, URP: Reply(status=404), LOGS: folders(90, 10)}),
    )
    source = source_of(agent, clock=clock)
    assert str(source.read().recovery) == "0 of 100 logs recovered"
    clock.sleep(10)
    agent.values[LOGS] = folders(50, "10")
    found = source.read()
    assert found.recovery == LogRecovery(60, 100, 15)
    assert str(found.recovery) == "40 of 100 logs recovered, about 15 s left"
    assert found.metrics is None and "UnderReplicatedPartitions yet" in found.reason
    clock.sleep(10)
    agent.values[START] += 15_000  # it died over its logs, and begins anew
    assert source.read().recovery == LogRecovery(60, 60)
    agent.values.update({STATE: 3, URP: 0})
    asked = len(agent.requests)
    assert source.read().recovery is None and len(agent.requests) == asked + 1


def test_recovered_segments_are_counted_across_logs() -> None:
    agent = FakeJolokia({STATE: 1})
    source = source_of(agent)
    for logs, threads, segments in (
        (3, (150, 40), 0),
        (3, (140, 30), 20),
        (2, (130, 0), 60),
        (2, (130, 150), 60),  # a thread has begun its next log
        (2, (129, 149), 62),
    ):
        agent.values.update({LOGS: folders(logs), SEGMENTS: folders(*threads)})
        recovery = source.read().recovery
        assert recovery is not None and recovery.segments == segments
    agent.values[START] += 15_000  # a new process
    agent.values[SEGMENTS] = folders(100, 100)
    assert source.read().recovery == LogRecovery(2, 2)


def test_missing_recovery_metrics_do_not_fail_the_reading() -> None:
    for value in (Reply(status=404), {"x": 7}):
        found = read({STATE: 1, LOGS: value})
        assert found.metrics == Metrics(1, 6, 0, 1) and found.recovery is None


def test_rejected_request_has_a_reason_and_advice() -> None:
    other = "sent a response that does not match the request"
    for reply, said in (
        (Reply(refused("No access from client")), "403: No access from client"),
        (None, "403: Origin http://n1:8778 is not allowed"),
        (Reply({"status": 500, "error": "boom"}), "returned 500: boom"),
        (Reply(b"7"), other),
        (Reply([]), other),
        (Reply([{"status": 200}] * 6), other),
        (Reply({}), "returned None: no reason given"),
        (Reply(b"<html>"), "not JSON: '<html>'"),
    ):
        found = read(reply=reply, origins=["x"])
        assert said in found.reason and found.jvm is None and not found.is_refused
        assert found.advice.startswith("Try: curl -i http://n1:8778/jolokia/read/")


def test_closed_port_is_a_refusal_of_the_source_only() -> None:
    """The agent closes it some s before its JVM ends."""
    found = read(reply=REFUSED)
    assert found.refusal is Refusal.SOURCE and "Connection refused" in found.reason
