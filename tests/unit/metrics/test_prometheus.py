"""Reading a Prometheus JMX exporter: metric names under different rules, and invalid scrapes."""

import io
import textwrap
import tracemalloc
from dataclasses import replace
from typing import Any

import pytest

from kafka_rolling_restart.metrics.names import OF_CONTROLLING_BROKER, OF_KRAFT, NodeMBeans
from kafka_rolling_restart.model.broker import Metrics, MetricsReading
from kafka_rolling_restart.settings.access import STATE, UNDER_REPLICATED, MetricName, MetricsAccess
from tests.support.fakes.http import Reply
from tests.support.fakes.prometheus import FAMILIES, HEALTHY_SCRAPE, FakeExporter, source_of

EXPECTED_METRICS = Metrics(state=3, under_replicated=6, offline_partitions=0, active_controllers=1)


def scrape_without(name: str, text: str = HEALTHY_SCRAPE) -> str:
    return "\n".join(line for line in text.splitlines() if name not in line)


def read_metrics(
    text: str = HEALTHY_SCRAPE, asked: NodeMBeans = OF_CONTROLLING_BROKER, first_responses: Any = ()
) -> MetricsReading:
    return source_of(FakeExporter(text, first_responses), mbeans=asked).read()


def test_metrics_are_found_with_any_exporter_rules() -> None:
    for rules, text in FAMILIES.items():
        reading = read_metrics(text)
        assert reading.metrics == EXPECTED_METRICS, rules
        assert reading.reason == "", rules
        assert reading.jvm is None
        assert not reading.shows_process
        assert reading.shows_metrics


@pytest.mark.parametrize(
    "series",
    [
        'kafka_server_ReplicaManager_Value{name="UnderMinIsrPartitionCount"}',
        "kafka_server_ReplicaManager_Value",
        'kafka_server_replicamanager_underreplicatedpartitions{topic="a"}',
        'kafka_server_replicamanager_underreplicatedpartitions{quantile="0.5"}',
        "old_kafka_server_replicamanager_underreplicatedpartitions",
        "kafka_server_replicamanager_underreplicatedpartitions_max",
    ],
)
def test_unrelated_series_is_ignored(series) -> None:
    """The sample scrape lacks the under-replicated metric, but has a similar series of value 9.

    The metric must be unknown (None): neither 9 nor 0. The other metrics keep their sample values.
    """
    metrics = read_metrics(f"{scrape_without('underrep')}\n{series} 9").metrics
    assert metrics == Metrics(
        state=3, under_replicated=None, offline_partitions=0, active_controllers=1
    )


DUPLICATE_SERIES = 'kafka_server_replicamanager_value{name="UnderReplicatedPartitions"} 0'


@pytest.mark.parametrize(
    ("text", "expected_reason"),
    [
        pytest.param(
            scrape_without("brokerstate"),
            "pass --prometheus-name state=METRIC",
            id="no broker state",
        ),
        pytest.param(
            f"{HEALTHY_SCRAPE}\nkafka_server_kafkaserver_brokerstate 3",
            "has 2 series for BrokerState",
            id="repeated series",
        ),
        pytest.param(
            f"{HEALTHY_SCRAPE}\n{DUPLICATE_SERIES}",
            "select one with --prometheus-name under-replicated=...",
            id="one metric under two names",
        ),
        pytest.param(
            f"{HEALTHY_SCRAPE}\njmx_scrape_error 1.0",
            "could not read the JVM (jmx_scrape_error)",
            id="scrape error",
        ),
        pytest.param(
            f"{HEALTHY_SCRAPE}\njmx_scrape_error NaN",
            "could not read the JVM (jmx_scrape_error)",
            id="scrape error is NaN",
        ),
        pytest.param(
            HEALTHY_SCRAPE.replace("partitions 6.0", "partitions NaN"),
            "returned NaN for",
            id="value is NaN",
        ),
        pytest.param(
            HEALTHY_SCRAPE.replace("partitions 6.0", "partitions x"),
            "unreadable",
            id="value is not a number",
        ),
    ],
)
def test_missing_duplicate_or_invalid_value_is_reported(text, expected_reason) -> None:
    reading = read_metrics(text)

    assert reading.metrics is None
    assert expected_reason in reading.reason
    assert not reading.is_refused


def test_recovered_segments_are_counted() -> None:
    text = """
        kafka_server_kafkaserver_brokerstate 1
        kafka_log_logmanager_remaininglogstorecover{{dir="/a"}} 2.0
        kafka_log_logmanager_remainingsegmentstorecover{{dir="/a",threadNum="0"}} {}
    """
    exporter = FakeExporter(text.format(150.0))
    source = source_of(exporter)
    source.read()
    exporter.text = text.format(31.0)
    recovery = source.read().recovery

    assert recovery is not None
    assert recovery.remaining == 2
    assert recovery.segments == 150 - 31


def test_starting_broker_reports_log_recovery_progress() -> None:
    """Broker state 1 means starting, and 3 means running."""
    text = """
        kafka_server_kafkaserver_brokerstate 1
        kafka_log_logmanager_value{dir="/a",name="remainingLogsToRecover"} 7.0
        kafka_log_logmanager_remaininglogstorecover{dir="/b"} 5.0
        kafka_log_logmanager_value{dir="/a",name="remainingSegmentsToRecover",threadNum="0"} 2.0
    """
    assert str(read_metrics(text).recovery) == "0 of 12 logs recovered"  # 7 in /a and 5 in /b
    assert read_metrics(text.replace("state 1", "state 3")).recovery is None

    # These exporter rules omit the log recovery metrics.
    reading = read_metrics(HEALTHY_SCRAPE.replace("brokerstate 3", "brokerstate 1"))
    assert reading.metrics == replace(EXPECTED_METRICS, state=1)
    assert reading.recovery is None


def test_jvm_start_time_is_read_if_exported() -> None:
    """The start time (``origin_ms``) is unknown until the scrape includes it."""
    assert read_metrics().origin_ms is None

    reading = read_metrics(f"{HEALTHY_SCRAPE}\nprocess_start_time_seconds 1.797488885249E9")
    assert reading.origin_ms == 1_797_488_885_249
    assert reading.jvm is None  # with an exporter, the process details come from the host


def scrape_with_timeouts(count: int) -> str:
    return f"{HEALTHY_SCRAPE}\njmx_scrape_timeout_total {count}.0"


def test_failed_scrape_is_retried() -> None:
    failed_scrape = f"{HEALTHY_SCRAPE}\njmx_scrape_error 1.0"
    assert read_metrics(first_responses=[failed_scrape]).metrics == EXPECTED_METRICS


def test_scrape_is_stale_while_the_timeout_counter_rises() -> None:
    """The exporter reports jmx_scrape_timeout_total as 5 and then 6, or as a constant 5.

    An exporter raises that counter when it times out and serves an old scrape instead.
    """
    reading = read_metrics(first_responses=[scrape_with_timeouts(5), scrape_with_timeouts(6)])
    assert "serves a stale scrape" in reading.reason

    # The first reading takes two scrapes to confirm that the counter is constant.
    exporter = FakeExporter(scrape_with_timeouts(5))
    source = source_of(exporter)
    assert source.read().metrics == EXPECTED_METRICS
    assert len(exporter.requests) == 2
    assert source.read().metrics == EXPECTED_METRICS
    assert len(exporter.requests) == 3

    # The counter rises again, so the next reading fails.
    exporter.first_responses = [scrape_with_timeouts(6), scrape_with_timeouts(7)]
    assert source.read().metrics is None


def test_scrape_with_an_unchanged_duration_is_stale() -> None:
    """Two real scrapes never take exactly the same time, so the second must come from a cache."""
    source = source_of(FakeExporter(f"{HEALTHY_SCRAPE}\njmx_scrape_duration_seconds 0.123456789"))
    assert source.read().metrics == EXPECTED_METRICS
    assert "serves a stale scrape" in source.read().reason


def test_scrapes_after_the_first_are_filtered_until_the_rules_change() -> None:
    """`exporter.filtered` records for each request whether it asked only for certain metrics."""
    exporter = FakeExporter()
    source = source_of(exporter)
    assert source.read().metrics == source.read().metrics == EXPECTED_METRICS
    assert exporter.filtered == [False, True]
    assert "jmx_scrape_error" in exporter.queries[1]["name[]"]
    assert "kafka_cluster_partition_underreplicated" not in exporter.queries[1]["name[]"]

    exporter.text = FAMILIES["no rules"]  # the rules may change when the broker restarts
    assert source.read().metrics == EXPECTED_METRICS
    # The third request used the old names and found no metrics, so it was repeated in full.
    assert exporter.filtered == [False, True, True, False]

    # The new rules may also omit a metric.
    exporter.text = scrape_without("UnderReplicated", FAMILIES["no rules"])
    assert source.read().metrics == Metrics(
        state=3, under_replicated=None, offline_partitions=0, active_controllers=1
    )


def test_scrape_filter_is_not_learned_from_a_starting_broker() -> None:
    """A running broker restarts, recovers its logs for two readings, and then runs again.

    A filtered scrape requests only the metrics seen before. A starting broker has different
    metrics, so it must be scraped in full each time.
    """
    exporter = FakeExporter()
    source = source_of(exporter, mbeans=OF_KRAFT)
    assert source.read().recovery is None

    exporter.text = f"""{HEALTHY_SCRAPE.replace("brokerstate 3", "brokerstate 1")}
        kafka_log_logmanager_remaininglogstorecover{{dir="/a"}} 7.0"""
    for _ in range(2):
        assert str(source.read().recovery) == "0 of 7 logs recovered"
    # The three readings took four scrapes. The second reading began with a filtered scrape, found
    # a starting broker, and scraped again in full. The third reading used no filter.
    assert exporter.filtered == [False, True, False, False]

    exporter.text = HEALTHY_SCRAPE
    assert source.read().metrics == Metrics(state=3, under_replicated=6)


def test_custom_metric_names_replace_the_defaults() -> None:
    """The two metrics without a custom name keep their values from `HEALTHY_SCRAPE`."""
    custom_names = (
        MetricName(STATE, "my_state", labels={"role": "broker"}),
        MetricName(UNDER_REPLICATED, "my_urp", labels={}),
    )
    text = f"""{HEALTHY_SCRAPE}
        my_state{{role="controller"}} 9
        my_state{{x="a\\"b,}}",role="broker"}} 3
        my_urp 7"""
    access = MetricsAccess(port=9404, prefix="/metrics", timeout=30, names=custom_names)

    assert source_of(FakeExporter(text), access).read().metrics == Metrics(
        state=3, under_replicated=7, offline_partitions=0, active_controllers=1
    )


@pytest.mark.parametrize(
    ("reply", "expected_reason"),
    [
        pytest.param(
            Reply(b"<html>\nkafka_server_kafkaserver_brokerstate 3"), "or has no metrics", id="HTML"
        ),
        pytest.param(Reply(b""), "exposes no broker metrics", id="empty body"),
        pytest.param(
            Reply(b"kafka_server_kafkaserver_brokerstate 3"), "is truncated", id="no final newline"
        ),
    ],
)
def test_failure_has_a_reason_and_advice(reply, expected_reason) -> None:
    reading = read_metrics(first_responses=[reply] * 2)  # a retry would get the same reply

    assert reading.metrics is None
    assert expected_reason in reading.reason
    assert reading.advice == "Try: curl -i http://n1:9404/metrics"


class LargeScrape(io.BytesIO):
    """1 MB of metrics. Records how much memory its reader holds while it waits for more."""

    def __init__(self) -> None:
        unrelated_series = 'kafka_cluster_partition_underreplicated{topic="a",partition="0"} 1.0\n'
        super().__init__((unrelated_series * 15_000 + textwrap.dedent(HEALTHY_SCRAPE)).encode())
        self.peak_bytes = 0

    def read(self, size: int | None = -1) -> bytes:
        self.peak_bytes = max(self.peak_bytes, tracemalloc.get_traced_memory()[0])
        return super().read(size)


def test_only_a_small_piece_of_a_large_scrape_is_in_memory() -> None:
    """`LargeScrape` sends 1 MB, and records the peak memory use between its reads.

    The peak must stay far below 1 MB, because hundreds of brokers are scraped at the same time.
    """
    read_metrics()  # fills the caches of the libraries
    scrape = LargeScrape()
    source = source_of(FakeExporter(first_responses=[Reply(scrape)]))
    tracemalloc.start()
    try:
        reading = source.read()
    finally:
        tracemalloc.stop()

    assert reading.metrics == EXPECTED_METRICS
    assert 0 < scrape.peak_bytes < 160 * 1024
