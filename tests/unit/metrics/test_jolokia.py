"""Reading metrics from a fake Jolokia agent that is modelled on versions 1.7.2 and 2.2.9."""

from typing import Any

import pytest

from kafka_rolling_restart.model.broker import (
    RUNNING,
    LogRecovery,
    Metrics,
    MetricsReading,
    Refusal,
)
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

STARTING = 1  # a value of the BrokerState metric
REMAINING_LOGS = "kafka.log:type=LogManager,name=remainingLogsToRecover,*/Value"
REMAINING_SEGMENTS = "kafka.log:type=LogManager,name=remainingSegmentsToRecover,*/Value"


def read_metrics(changes: dict[str, Any] | None = None, **agent_options: Any) -> MetricsReading:
    return source_of(FakeJolokia(changes, **agent_options)).read()


def test_one_request_reads_everything() -> None:
    agent = FakeJolokia()
    reading = source_of(agent).read()
    assert reading.jvm == JVM
    assert reading.metrics == HEALTHY_METRICS
    assert not reading.reason
    assert reading.max_age == 0

    (request,) = agent.requests
    assert request.method == "POST"
    assert request.url == "http://n1:8778/jolokia/"
    assert "Origin" not in request.headers  # some policies allow any request without an origin


def test_numbers_may_be_serialised_as_strings() -> None:
    """The strings spell the numbers that the fake agent returns by default."""
    assert read_metrics({UPTIME: "60000", START: "1700000000000", URP: "6"}) == read_metrics()


def test_forbidden_jvm_name_only_leaves_the_pid_unknown() -> None:
    reading = read_metrics({NAME: Reply(status=403)})

    assert reading.metrics == HEALTHY_METRICS
    assert reading.jvm is not None
    assert reading.jvm.pid is None


ALLOWED_ORIGINS = ("http://n1:8778",)


@pytest.mark.parametrize(
    ("policy", "first_methods", "second_methods"),
    [
        pytest.param(
            {"forbids": ["POST"]}, ["POST"] + ["GET"] * 7, ["GET"] * 7, id="POST is forbidden"
        ),
        pytest.param(
            {"origins": ALLOWED_ORIGINS}, ["POST"] * 2, ["POST"], id="an origin is required"
        ),
        pytest.param(
            {"forbids": ["POST"], "origins": ALLOWED_ORIGINS},
            ["POST"] * 2 + ["GET"] * 7,
            ["GET"] * 7,
            id="both restrictions",
        ),
    ],
)
def test_access_policy_is_remembered_between_readings(
    policy, first_methods, second_methods
) -> None:
    """The first reading finds out what the agent allows, and the second skips the failed attempts.

    One POST reads all seven attributes, whereas GET needs a request for each.
    """
    agent = FakeJolokia(**policy)
    source = source_of(agent)
    assert source.read().metrics == HEALTHY_METRICS
    assert source.read().metrics == HEALTHY_METRICS
    assert [request.method for request in agent.requests] == [*first_methods, *second_methods]

    # A restart may change the policy. This one allows only a POST without an origin.
    agent.forbids = ["GET"]
    agent.origins = ["null"]
    assert source.read().metrics == HEALTHY_METRICS

    # The reading fails only if no method is allowed.
    agent.forbids = ["GET", "POST"]
    agent.origins = None
    assert "403: HTTP method" in source.read().reason


@pytest.mark.parametrize(
    ("name", "value", "expected_reason"),
    [
        pytest.param(
            URP,
            Reply(status=404),
            "is up, but has no metric UnderReplicatedPartitions yet",
            id="missing metric",
        ),
        pytest.param(
            URP, Reply(status=403), f"its policy does not allow {URP}", id="forbidden metric"
        ),
        pytest.param(
            URP, Reply("x : boom", status=500), f"returned 500 for {URP}: boom", id="server error"
        ),
        pytest.param(URP, "NaN", 'returned "NaN"', id="NaN"),
        pytest.param(URP, {"Value": 1}, "which is not an integer", id="object"),
        pytest.param(
            UPTIME, Reply(status=403), f"its policy does not allow {UPTIME}", id="forbidden uptime"
        ),
        pytest.param(
            UPTIME,
            Reply("x : gone", status=404),
            f"returned 404 for {UPTIME}: gone",
            id="missing uptime",
        ),
    ],
)
def test_invalid_value_in_a_response_is_reported_and_never_treated_as_zero(
    name, value, expected_reason
) -> None:
    reading = read_metrics({name: value})

    assert reading.metrics is None
    assert expected_reason in reading.reason
    assert not reading.is_refused


def recovery_gauges(*remaining_counts: object) -> dict[str, Any]:
    """Return the result of a wildcard read, with one MBean per log directory or thread."""
    return {
        f'kafka.log:dir="/data{index}"': {"Value": count}
        for index, count in enumerate(remaining_counts)
    }


def test_starting_broker_reports_log_recovery_progress() -> None:
    clock = FakeClock()
    agent = FakeJolokia(
        {STATE: STARTING, URP: Reply(status=404), REMAINING_LOGS: recovery_gauges(90, 10)}
    )
    source = source_of(agent, clock=clock)
    assert str(source.read().recovery) == "0 of 100 logs recovered"

    clock.sleep(10)
    agent.values[REMAINING_LOGS] = recovery_gauges(50, "10")
    reading = source.read()
    # 40 logs took 10 s, so the other 60 need 15 s.
    assert reading.recovery == LogRecovery(remaining=60, total=100, left_s=15)
    assert str(reading.recovery) == "40 of 100 logs recovered, about 15 s left"
    assert reading.metrics is None
    assert "UnderReplicatedPartitions yet" in reading.reason

    clock.sleep(10)
    agent.values[START] += 15_000  # the JVM crashed, and a new one restarts the recovery
    assert source.read().recovery == LogRecovery(remaining=60, total=60)

    # A running broker gets no second request for the recovery metrics.
    agent.values.update({STATE: RUNNING, URP: 0})
    earlier_requests = len(agent.requests)
    assert source.read().recovery is None
    assert len(agent.requests) == earlier_requests + 1


def test_recovered_segments_are_counted_across_logs() -> None:
    """Every drop in a thread's remaining segments adds to the total. A rise adds nothing."""
    agent = FakeJolokia({STATE: STARTING})
    source = source_of(agent)
    for remaining_logs, remaining_per_thread, expected_recovered in (
        (3, (150, 40), 0),
        (3, (140, 30), 20),
        (2, (130, 0), 60),
        (2, (130, 150), 60),  # a thread has begun its next log
        (2, (129, 149), 62),
    ):
        agent.values.update(
            {
                REMAINING_LOGS: recovery_gauges(remaining_logs),
                REMAINING_SEGMENTS: recovery_gauges(*remaining_per_thread),
            }
        )
        recovery = source.read().recovery
        assert recovery is not None
        assert recovery.segments == expected_recovered
    agent.values[START] += 15_000  # a new JVM starts, which resets the count
    agent.values[REMAINING_SEGMENTS] = recovery_gauges(100, 100)

    assert source.read().recovery == LogRecovery(remaining=2, total=2)


@pytest.mark.parametrize(
    "value",
    [
        pytest.param(Reply(status=404), id="missing"),
        pytest.param({"x": 7}, id="malformed"),
    ],
)
def test_missing_recovery_metrics_do_not_fail_the_reading(value) -> None:
    """Apart from the state, the expected metrics are the fake agent's defaults."""
    reading = read_metrics({STATE: STARTING, REMAINING_LOGS: value})
    assert reading.metrics == Metrics(
        state=STARTING, under_replicated=6, offline_partitions=0, active_controllers=1
    )
    assert reading.recovery is None


MISMATCH_REASON = "sent a response that does not match the request"


@pytest.mark.parametrize(
    ("reply", "expected_reason"),
    [
        pytest.param(
            Reply(refused("No access from client")),
            "403: No access from client",
            id="client is denied",
        ),
        pytest.param(None, "403: Origin http://n1:8778 is not allowed", id="origin is denied"),
        pytest.param(
            Reply({"status": 500, "error": "boom"}), "returned 500: boom", id="server error"
        ),
        pytest.param(Reply(b"7"), MISMATCH_REASON, id="number"),
        pytest.param(Reply([]), MISMATCH_REASON, id="empty list"),
        pytest.param(Reply([{"status": 200}] * 6), MISMATCH_REASON, id="too few results"),
        pytest.param(Reply({}), "returned None: no reason given", id="empty object"),
        pytest.param(Reply(b"<html>"), "not JSON: '<html>'", id="HTML"),
    ],
)
def test_rejected_request_has_a_reason_and_advice(reply, expected_reason) -> None:
    """With a ``reply`` of None, the agent applies its policy, which allows only the origin "x"."""
    reading = read_metrics(reply=reply, origins=["x"])

    assert expected_reason in reading.reason
    assert reading.jvm is None
    assert not reading.is_refused
    assert reading.advice.startswith("Try: curl -i http://n1:8778/jolokia/read/")


def test_closed_port_is_a_refusal_of_the_source_only() -> None:
    """The Jolokia agent refuses the connection, which does not prove that the broker is down.

    The agent closes its port a few seconds before the JVM exits. The refusal is therefore
    attributed to the metrics source (`Refusal.SOURCE`), and not to the node.
    """
    reading = read_metrics(reply=REFUSED)
    assert reading.refusal is Refusal.SOURCE
    assert "Connection refused" in reading.reason
