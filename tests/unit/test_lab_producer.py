"""The lab's producer counts the writes that a broker rejects."""

from typing import Any

from kafka import KafkaProducer  # type: ignore[import-untyped,unused-ignore]

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.registry.base import joined
from tests.lab.host_scripts.process import wait_until
from tests.lab.producer import Refusals
from tests.support.fakes.kafka import FakeKafka, FakePartition, FakeState, Session, topic_of


class ProduceSession(Session):
    """A broker session that accepts writes to one topic, unless a Produce error is configured."""

    def _metadata(self, request: Any) -> Any:
        topics = [topic_of("strict", (FakePartition(replicas=(1, 2), isr=(1,), leader=1),))]
        return {**super()._metadata(request), "topics": topics}

    def _produce(self, request: Any) -> Any:
        response = {"index": 0, "error_code": self._error("Produce"), "base_offset": 0}
        return {"responses": [{"name": "strict", "partition_responses": [response]}]}


def test_rejected_write_is_counted_even_if_the_library_retries_it() -> None:
    """A fake broker rejects a write, and kafka-python retries it until the broker accepts it.

    The send succeeds in the end, but the lab's counter, Refusals, must record the rejections.
    """
    errors = {"Produce": "NOT_ENOUGH_REPLICAS"}
    state = FakeState(versions={"Produce": 9, "Metadata": 9}, errors=errors)
    with FakeKafka(state) as node, Refusals() as refusals:
        node.session = ProduceSession
        state.brokers = (Broker(1, node.address[0], port=node.address[1]),)
        producer = KafkaProducer(
            bootstrap_servers=joined(node.address), enable_idempotence=False, acks="all"
        )

        future = producer.send("strict", b"one")
        # Only one record was sent, so a count above 1 shows that its retries are counted.
        assert wait_until(lambda: refusals.count > 1, timeout=10.0)

        state.errors.clear()
        assert future.get(timeout=10.0).offset == 0
        producer.close()
