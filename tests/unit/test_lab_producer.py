"""What the lab's producer counts, against a broker that refuses to write."""

from typing import Any

from kafka import KafkaProducer  # type: ignore[import-untyped,unused-ignore]

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.registry.base import joined
from tests.lab.host_scripts.process import wait_until
from tests.lab.producer import Refusals
from tests.support.fakes.kafka import FakeKafka, FakePartition, FakeState, Session, topic_of


class Writing(Session):
    """Writes to one topic, if there is no error for that."""

    def _metadata(self, request: Any) -> Any:
        topics = [topic_of("strict", (FakePartition((1, 2), (1,), 1),))]
        return {**super()._metadata(request), "topics": topics}

    def _produce(self, request: Any) -> Any:
        written = {"index": 0, "error_code": self._error("Produce"), "base_offset": 0}
        return {"responses": [{"name": "strict", "partition_responses": [written]}]}


def test_rejected_write_is_counted_even_if_the_library_retries_it() -> None:
    refuses = {"Produce": "NOT_ENOUGH_REPLICAS"}
    state = FakeState(versions={"Produce": 9, "Metadata": 9}, errors=refuses)
    with FakeKafka(state) as node, Refusals() as refusals:
        node.session = Writing
        state.brokers = (Broker(1, node.address[0], port=node.address[1]),)
        producer = KafkaProducer(
            bootstrap_servers=joined(node.address), enable_idempotence=False, acks="all"
        )
        written = producer.send("strict", b"one")
        assert wait_until(lambda: refusals.count > 1, 10.0)
        state.errors.clear()
        assert written.get(timeout=10.0).offset == 0
        producer.close()
