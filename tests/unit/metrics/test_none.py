"""Readings without a metrics source, which come from pings and from the host's process."""

from collections.abc import Collection

from kafka_rolling_restart.metrics.base import NoMetrics, read_all
from kafka_rolling_restart.metrics.freshness import Freshness
from kafka_rolling_restart.model.broker import RUNNING, Jvm, Metrics, MetricsReading
from kafka_rolling_restart.model.membership import ListenerStatus
from tests.simulation.clock import WorldClock
from tests.support.fakes.common import NO_METRICS

REFUSED = ListenerStatus(serves=False, refused=True, reason="Connection refused")


def test_reading_without_metrics_has_only_the_listener_status() -> None:
    clock = WorldClock()
    pings = []

    def ping(ids: Collection[int], timeout: float) -> dict[int, ListenerStatus]:
        pings.append((list(ids), timeout))
        clock.sleep(0.3)
        return {
            1: ListenerStatus(serves=True),
            2: REFUSED,
            3: ListenerStatus(serves=False, reason="timed out"),
        }

    readings = read_all([1, 2, 3], ping, clock, timeout=5.0)
    assert pings == [([1, 2, 3], 5.0)]
    assert [reading.metrics for reading in readings.values()] == [
        Metrics(state=RUNNING),
        None,
        None,
    ]
    assert [reading.is_refused for reading in readings.values()] == [False, True, False]
    assert [reading.reason for reading in readings.values()] == [
        "",
        "Connection refused",
        "timed out",
    ]

    reading = readings[1]
    assert not reading.shows_process
    assert not reading.shows_metrics
    assert reading.jvm is None
    assert reading.asked_at == 1000.0  # the simulated clock starts at 1000
    assert reading.answered_at == 1000.3
    assert reading.max_age == 0.0

    # The source for a single broker gives the same result.
    single_source = NoMetrics(1, ping, WorldClock(), timeout=5.0)
    assert single_source.read().metrics == reading.metrics
    assert not single_source.shows_process


def test_ping_is_always_fresh_but_a_failed_metrics_reading_is_not() -> None:
    """`moved_on` returns whether a reading is new, which it normally decides by the JVM's uptime.

    Neither reading here has an uptime. A ping cannot come from a cache, so it is always new, even
    after `count` has marked it as used. A failed metrics reading is never new.
    """
    freshness = Freshness()
    ping_reading = MetricsReading(asked_at=100, answered_at=100, **NO_METRICS)
    freshness.count({2: ping_reading})
    failed_reading = MetricsReading(asked_at=100, answered_at=100)

    assert freshness.moved_on(broker_id=2, reading=ping_reading)
    assert not freshness.moved_on(broker_id=3, reading=failed_reading)


def test_host_process_reading_is_fresh_only_once() -> None:
    """A reading of a broker's process must not count towards two health checks.

    `count` marks a reading as used, and `moved_on` returns whether a reading is new. The used
    reading is no longer new. The later reading is new, because its uptime has advanced.
    """
    freshness = Freshness()
    reading = MetricsReading(
        asked_at=100,
        answered_at=100,
        jvm=Jvm(start_ms=5, uptime_ms=1000, pid=7, identity="a"),
        **NO_METRICS,
    )
    assert freshness.moved_on(broker_id=1, reading=reading)

    freshness.count({1: reading})
    assert not freshness.moved_on(broker_id=1, reading=reading)

    later_reading = MetricsReading(
        asked_at=101,
        answered_at=101,
        jvm=Jvm(start_ms=5, uptime_ms=2000, pid=7, identity="a"),
        **NO_METRICS,
    )
    assert freshness.moved_on(broker_id=1, reading=later_reading)
