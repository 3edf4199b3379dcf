"""A fake Prometheus JMX exporter, and samples of its output."""

from typing import Any
from urllib.parse import parse_qs, urlsplit

from kafka_rolling_restart.metrics.names import OF_CONTROLLING_BROKER, NodeMBeans
from kafka_rolling_restart.metrics.prometheus import Prometheus
from kafka_rolling_restart.settings.access import MetricsAccess
from tests.support.fakes.common import FakeClock
from tests.support.fakes.http import FakeServer, Reply, Request

ACCESS = MetricsAccess(port=9404, prefix="/metrics", timeout=30)
# The same four metrics under the names that common exporter rules give them. The samples were
# written for these tests.
FAMILIES = {
    "no rules": """
        kafka_server_KafkaServer_Value{name="BrokerState",} 3.0
        kafka_server_ReplicaManager_Value{name="UnderReplicatedPartitions",} 6.0
        kafka_server_ReplicaManager_Value{name="PartitionCount",} 40.0
        kafka_controller_KafkaController_Value{name="OfflinePartitionsCount",} 0.0
        kafka_controller_KafkaController_Value{name="ActiveControllerCount",} 1.0
    """,
    "the name is in the metric": """
        kafka_server_kafkaserver_brokerstate 3.0
        kafka_server_replicamanager_underreplicatedpartitions 6.0
        kafka_controller_kafkacontroller_offlinepartitionscount 0.0
        kafka_controller_kafkacontroller_activecontrollercount 1.0
        kafka_cluster_partition_underreplicated{topic="a",partition="0"} 1.0
    """,
    "with a total in it": """
        kafka_server_kafkaserver_total_brokerstate_value{env="a"} 3.0
        kafka_server_replicamanager_total_underreplicatedpartitions_value{env="a"} 6.0
        kafka_controller_kafkacontroller_total_offlinepartitionscount_value{env="a"} 0.0
        kafka_controller_kafkacontroller_total_activecontrollercount_value{env="a"} 1.0
    """,
    "with colons": """
        kafka:server:KafkaServer:BrokerState 3.0
        kafka:server:replica_manager:under_replicated_partitions 6.0
        kafka:controller:kafkacontroller:offlinepartitionscount 0.0
        kafka_controller:KafkaController_ActiveControllerCount{env="a"} 1.0
    """,
    "as words": """
        kafka_server_kafka_server_broker_state 3
        kafka_server_replica_manager_under_replicated_partitions 6 1700000000000
        kafka_controller_kafka_controller_offline_partitions_count 0
        kafka_controller_kafka_controller_active_controller_count_total 1
    """,
}
HEALTHY_SCRAPE = FAMILIES["the name is in the metric"]
LAG = "kafka_controller_kafkacontroller_lastappliedrecordlagms"


class FakeExporter(FakeServer):
    """An exporter that serves ``first_responses`` in order, and then always ``text``."""

    def __init__(self, text: str = HEALTHY_SCRAPE, first_responses: Any = ()) -> None:
        super().__init__()
        self.text = text
        self.first_responses: list[str | Reply | Exception] = list(first_responses)

    def answer(self, request: Request) -> Reply | Exception:
        text = self.first_responses.pop(0) if self.first_responses else self.text
        if not isinstance(text, str):
            return text
        lines = [line.strip() for line in text.strip().splitlines()]
        if "jmx_scrape_duration_seconds" not in text:
            lines.append(f"jmx_scrape_duration_seconds 0.{len(self.requests)}")
        if wanted := self.queries[-1].get("name[]"):
            lines = [line for line in lines if line.partition("{")[0].partition(" ")[0] in wanted]
        return Reply("".join(f"{line}\n" for line in lines).encode())

    @property
    def queries(self) -> list[dict[str, list[str]]]:
        return [parse_qs(urlsplit(str(request.url)).query) for request in self.requests]

    @property
    def filtered(self) -> list[bool]:
        """For each request, whether it was filtered by metric name."""
        return ["name[]" in query for query in self.queries]


def source_of(
    exporter: FakeExporter,
    access: MetricsAccess = ACCESS,
    mbeans: NodeMBeans = OF_CONTROLLING_BROKER,
) -> Prometheus:
    return Prometheus("n1", access, FakeClock(), mbeans, exporter.connect)
