from collections.abc import Collection

from kafka_rolling_restart.metrics.base import NoMetrics, read_all
from kafka_rolling_restart.metrics.freshness import Freshness
from kafka_rolling_restart.model.broker import RUNNING, Jvm, Metrics, Sample
from kafka_rolling_restart.model.observation import Serving
from tests.simulation.clock import WorldClock
from tests.support.fakes import NO_METRICS

REFUSED = Serving(False, refused=True, reason="Connection refused")


def test_a_node_serves_by_its_own_word_and_tells_nothing_of_partitions_or_its_process() -> None:
    clock = WorldClock()
    questions = []

    def ask(ids: Collection[int], timeout: float) -> dict[int, Serving]:
        questions.append((list(ids), timeout))
        clock.sleep(0.3)
        return {1: Serving(True), 2: REFUSED, 3: Serving(False, reason="timed out")}

    found = read_all([1, 2, 3], ask, clock, 5.0)
    assert questions == [([1, 2, 3], 5.0)]
    assert [one.metrics for one in found.values()] == [Metrics(RUNNING), None, None]
    assert [one.silent for one in found.values()] == [False, True, False]
    assert [one.reason for one in found.values()] == ["", "Connection refused", "timed out"]
    sample = found[1]
    assert not sample.shows_process and not sample.shows_metrics and sample.jvm is None
    assert (sample.asked_at, sample.answered_at, sample.max_age) == (1000.0, 1000.3, 0.0)
    alone = NoMetrics(1, ask, WorldClock(), 5.0)
    assert alone.read().metrics == sample.metrics and not alone.shows_process


def test_a_process_that_the_host_told_of_is_news_once() -> None:
    freshness = Freshness()
    kept_by_nobody = Sample(100, 100, **NO_METRICS)
    freshness.count({2: kept_by_nobody})
    assert freshness.moved_on(2, kept_by_nobody) and not freshness.moved_on(3, Sample(100, 100))
    sample = Sample(100, 100, jvm=Jvm(5, 1000, 7, identity="a"), **NO_METRICS)
    assert freshness.moved_on(1, sample)
    freshness.count({1: sample})
    assert not freshness.moved_on(1, sample)
    later = Sample(101, 101, jvm=Jvm(5, 2000, 7, identity="a"), **NO_METRICS)
    assert freshness.moved_on(1, later)
