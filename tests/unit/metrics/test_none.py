from collections.abc import Collection

from kafka_rolling_restart.metrics.base import NoMetrics, read_all
from kafka_rolling_restart.metrics.freshness import Freshness
from kafka_rolling_restart.model.broker import RUNNING, Jvm, Metrics, MetricsReading
from kafka_rolling_restart.model.membership import ListenerStatus
from tests.simulation.clock import WorldClock
from tests.support.fakes.common import NO_METRICS

REFUSED = ListenerStatus(False, refused=True, reason="Connection refused")


def test_reading_without_metrics_has_only_the_listener_status() -> None:
    clock = WorldClock()
    questions = []

    def ask(ids: Collection[int], timeout: float) -> dict[int, ListenerStatus]:
        questions.append((list(ids), timeout))
        clock.sleep(0.3)
        return {1: ListenerStatus(True), 2: REFUSED, 3: ListenerStatus(False, reason="timed out")}

    found = read_all([1, 2, 3], ask, clock, 5.0)
    assert questions == [([1, 2, 3], 5.0)]
    assert [one.metrics for one in found.values()] == [Metrics(RUNNING), None, None]
    assert [one.is_refused for one in found.values()] == [False, True, False]
    assert [one.reason for one in found.values()] == ["", "Connection refused", "timed out"]
    sample = found[1]
    assert not sample.shows_process and not sample.shows_metrics and sample.jvm is None
    assert (sample.asked_at, sample.answered_at, sample.max_age) == (1000.0, 1000.3, 0.0)
    alone = NoMetrics(1, ask, WorldClock(), 5.0)
    assert alone.read().metrics == sample.metrics and not alone.shows_process


def test_host_process_reading_is_fresh_only_once() -> None:
    freshness = Freshness()
    kept_by_nobody = MetricsReading(100, 100, **NO_METRICS)
    freshness.count({2: kept_by_nobody})
    assert freshness.moved_on(2, kept_by_nobody) and not freshness.moved_on(
        3, MetricsReading(100, 100)
    )
    sample = MetricsReading(100, 100, jvm=Jvm(5, 1000, 7, identity="a"), **NO_METRICS)
    assert freshness.moved_on(1, sample)
    freshness.count({1: sample})
    assert not freshness.moved_on(1, sample)
    later = MetricsReading(101, 101, jvm=Jvm(5, 2000, 7, identity="a"), **NO_METRICS)
    assert freshness.moved_on(1, later)
