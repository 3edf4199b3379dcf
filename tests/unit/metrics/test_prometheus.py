"""The Prometheus exporter: under whatever names its rules have, and with whatever it answers."""

import io
import textwrap
import tracemalloc
from dataclasses import replace
from typing import Any

from kafka_rolling_restart.metrics.names import OF_CONTROLLING_BROKER, OF_KRAFT, NodeMBeans
from kafka_rolling_restart.model.broker import Metrics, MetricsReading
from kafka_rolling_restart.settings.access import STATE, UNDER_REPLICATED, MetricName, MetricsAccess
from tests.support.fakes.http import Reply
from tests.support.fakes.prometheus import FAMILIES, HEALTHY_SCRAPE, FakeExporter, source_of

WHOLE = Metrics(3, 6, 0, 1)


def without(name: str, text: str = HEALTHY_SCRAPE) -> str:
    return "\n".join(line for line in text.splitlines() if name not in line)


def read(
    text: str = HEALTHY_SCRAPE, asked: NodeMBeans = OF_CONTROLLING_BROKER, before: Any = ()
) -> MetricsReading:
    return source_of(FakeExporter(text, before), asked=asked).read()


def test_metrics_are_found_with_any_exporter_rules() -> None:
    for rules, text in FAMILIES.items():
        found = read(text)
        assert found.metrics == WHOLE and found.reason == "", rules
        assert found.jvm is None and not found.shows_process and found.shows_metrics


def test_unrelated_series_is_ignored() -> None:
    """What the rules leave out is unknown, and never 0."""
    for series in (
        'kafka_server_ReplicaManager_Value{name="UnderMinIsrPartitionCount"}',
        "kafka_server_ReplicaManager_Value",
        'kafka_server_replicamanager_underreplicatedpartitions{topic="a"}',
        'kafka_server_replicamanager_underreplicatedpartitions{quantile="0.5"}',
        "old_kafka_server_replicamanager_underreplicatedpartitions",
        "kafka_server_replicamanager_underreplicatedpartitions_max",
    ):
        found = read(f"{without('underrep')}\n{series} 9").metrics
        assert found == Metrics(3, None, 0, 1), series


def test_missing_duplicate_or_invalid_value_is_a_reason() -> None:
    twice = 'kafka_server_replicamanager_value{name="UnderReplicatedPartitions"} 0'
    for text, said in (
        (without("brokerstate"), "pass --prometheus-name state=METRIC"),
        (
            f"{HEALTHY_SCRAPE}\nkafka_server_kafkaserver_brokerstate 3",
            "has 2 series for BrokerState",
        ),
        (f"{HEALTHY_SCRAPE}\n{twice}", "select one with --prometheus-name under-replicated=..."),
        (f"{HEALTHY_SCRAPE}\njmx_scrape_error 1.0", "could not read the JVM (jmx_scrape_error)"),
        (f"{HEALTHY_SCRAPE}\njmx_scrape_error NaN", "could not read the JVM (jmx_scrape_error)"),
        (HEALTHY_SCRAPE.replace("partitions 6.0", "partitions NaN"), "returned NaN for"),
        (HEALTHY_SCRAPE.replace("partitions 6.0", "partitions x"), "unreadable"),
    ):
        found = read(text)
        assert found.metrics is None and said in found.reason and not found.is_refused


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
    assert recovery is not None and (recovery.remaining, recovery.segments) == (2, 119)


def test_starting_broker_reports_log_recovery_progress() -> None:
    text = """
        kafka_server_kafkaserver_brokerstate 1
        kafka_log_logmanager_value{dir="/a",name="remainingLogsToRecover"} 7.0
        kafka_log_logmanager_remaininglogstorecover{dir="/b"} 5.0
        kafka_log_logmanager_value{dir="/a",name="remainingSegmentsToRecover",threadNum="0"} 2.0
    """
    assert str(read(text).recovery) == "0 of 12 logs recovered"
    assert read(text.replace("state 1", "state 3")).recovery is None
    starting = read(
        HEALTHY_SCRAPE.replace("brokerstate 3", "brokerstate 1")
    )  # its rules leave the logs out
    assert starting.metrics == replace(WHOLE, state=1) and starting.recovery is None


def test_jvm_start_time_is_read_if_exported() -> None:
    assert read().origin_ms is None
    told = read(f"{HEALTHY_SCRAPE}\nprocess_start_time_seconds 1.797488885249E9")
    assert told.origin_ms == 1_797_488_885_249 and told.jvm is None


def timeouts(count: int) -> str:
    return f"{HEALTHY_SCRAPE}\njmx_scrape_timeout_total {count}.0"


def test_stale_or_failed_scrape_is_detected() -> None:
    assert read(before=[f"{HEALTHY_SCRAPE}\njmx_scrape_error 1.0"]).metrics == WHOLE
    assert "serves a stale scrape" in read(before=[timeouts(5), timeouts(6)]).reason
    exporter = FakeExporter(timeouts(5))
    source = source_of(exporter)
    assert source.read().metrics == WHOLE and len(exporter.requests) == 2
    assert source.read().metrics == WHOLE and len(exporter.requests) == 3
    exporter.before = [timeouts(6), timeouts(7)]
    assert source.read().metrics is None
    source = source_of(FakeExporter(f"{HEALTHY_SCRAPE}\njmx_scrape_duration_seconds 0.123456789"))
    assert source.read().metrics == WHOLE  # one and the same scrape is no news
    assert "serves a stale scrape" in source.read().reason


def test_scrapes_after_the_first_are_filtered_until_the_rules_change() -> None:
    exporter = FakeExporter()
    source = source_of(exporter)
    assert source.read().metrics == source.read().metrics == WHOLE
    assert exporter.filtered == [False, True]
    assert "jmx_scrape_error" in exporter.queries[1]["name[]"]
    assert "kafka_cluster_partition_underreplicated" not in exporter.queries[1]["name[]"]
    exporter.text = FAMILIES["no rules"]  # a new broker may have other rules
    assert source.read().metrics == WHOLE
    assert exporter.filtered == [False, True, True, False]
    exporter.text = without("UnderReplicated", FAMILIES["no rules"])  # or leave something out
    assert source.read().metrics == Metrics(3, None, 0, 1)


def test_scrape_filter_is_not_learned_from_a_starting_broker() -> None:
    exporter = FakeExporter()
    source = source_of(exporter, asked=OF_KRAFT)
    assert source.read().recovery is None
    exporter.text = f"""{HEALTHY_SCRAPE.replace("brokerstate 3", "brokerstate 1")}
        kafka_log_logmanager_remaininglogstorecover{{dir="/a"}} 7.0"""
    for _ in range(2):
        assert str(source.read().recovery) == "0 of 7 logs recovered"
    assert exporter.filtered == [False, True, False, False]
    exporter.text = HEALTHY_SCRAPE
    assert source.read().metrics == Metrics(3, 6)


def test_custom_metric_names_replace_the_defaults() -> None:
    own = (
        MetricName(STATE, "my_state", {"role": "broker"}),
        MetricName(UNDER_REPLICATED, "my_urp", {}),
    )
    text = f"""{HEALTHY_SCRAPE}
        my_state{{role="controller"}} 9
        my_state{{x="a\\"b,}}",role="broker"}} 3
        my_urp 7"""
    access = MetricsAccess(9404, "/metrics", 30, names=own)
    assert source_of(FakeExporter(text), access).read().metrics == Metrics(3, 7, 0, 1)


def test_failure_has_a_reason_and_advice() -> None:
    for answer, said in (
        (Reply(b"<html>\nkafka_server_kafkaserver_brokerstate 3"), "or has no metrics"),
        (Reply(b""), "exposes no broker metrics"),
        (Reply(b"kafka_server_kafkaserver_brokerstate 3"), "is truncated"),
    ):
        found = read(before=[answer] * 2)
        assert found.metrics is None and said in found.reason
        assert found.advice == "Try: curl -i http://n1:9404/metrics"


class LargeScrape(io.BytesIO):
    """1 MB of metrics. Records how much memory its reader holds while it waits for more."""

    def __init__(self) -> None:
        other = 'kafka_cluster_partition_underreplicated{topic="a",partition="0"} 1.0\n'
        super().__init__((other * 15_000 + textwrap.dedent(HEALTHY_SCRAPE)).encode())
        self.most_held = 0

    def read(self, size: int | None = -1) -> bytes:
        self.most_held = max(self.most_held, tracemalloc.get_traced_memory()[0])
        return super().read(size)


def test_a_reader_holds_only_a_small_piece_of_a_large_scrape() -> None:
    """Hundreds of brokers are scraped at the same time."""
    read()  # fills the caches of the libraries
    scrape = LargeScrape()
    source = source_of(FakeExporter(before=[Reply(scrape)]))
    tracemalloc.start()
    try:
        sample = source.read()
    finally:
        tracemalloc.stop()
    assert sample.metrics == WHOLE
    assert 0 < scrape.most_held < 160 * 1024
