"""A producer that writes continuously, and counts acknowledged, failed and lost records."""

import logging
import threading
import time
import uuid
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Any

# type: ignore[import-untyped,unused-ignore]
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.errors import KafkaError

from .daemon import LabError
from .host_scripts.process import wait_until

RATE = 200  # records/s
LINGER_MS = 200  # a request for each record would keep two cores busy
FLUSH_TIMEOUT = 60  # s
READ_TIMEOUT = 60.0  # s
POLL = 500  # ms
# After NOT_LEADER_OR_FOLLOWER, kafka-python repeats ListOffsets without refreshing its metadata.
# Leaders move soon after a roll, because a new ZooKeeper controller rebalances them after 5 s.
METADATA_MAX_AGE_MS = 1000
SENDER_LOG = logging.getLogger("kafka.producer.sender")
REFUSED = "NotEnoughReplicas"  # part of the error names for a write to a partition under min ISR


@dataclass(frozen=True)
class ProducerResult:
    """The records that Kafka acknowledged, compared with those that were read back afterwards.

    ``refused`` counts the writes that Kafka rejected because a partition was under min ISR. It
    covers all producers in this process. These writes are retried.
    """

    acknowledged: int
    failed: int
    refused: int
    read_back: int
    lost: tuple[int, ...]


class Refusals(logging.Handler):
    """Counts the writes that Kafka rejected because a partition was under min ISR. kafka-python
    retries these writes, and reports them only in its log."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.count = 0

    def __enter__(self) -> "Refusals":
        SENDER_LOG.setLevel(logging.WARNING)  # overrides the level of the `kafka` logger
        SENDER_LOG.addHandler(self)
        return self

    def __exit__(self, *_error: object) -> None:
        SENDER_LOG.removeHandler(self)

    def emit(self, record: logging.LogRecord) -> None:
        if REFUSED in record.getMessage():
            self.count += 1


class Producer:
    """Writes numbered records to a topic with acks=all, in a thread, from `start` to `finish`."""

    def __init__(self, broker_list: Sequence[str], topic: str) -> None:
        self._broker_list = list(broker_list)
        self._topic = topic
        self._run_id = uuid.uuid4().hex
        self._stop_event = threading.Event()
        self._lock = threading.Lock()
        self._acknowledged: set[int] = set()
        self._failed: set[int] = set()
        self._refusals = Refusals()
        self._thread = threading.Thread(target=self._write, name="producer", daemon=True)

    def __enter__(self) -> "Producer":
        self.start()
        return self

    def __exit__(self, *_error: object) -> None:
        self._stop_event.set()
        self._refusals.__exit__()

    def start(self) -> None:
        """Record the topic's end offsets, and start writing."""
        self._refusals.__enter__()
        self._start_offsets = self._end_offsets()
        self._producer = KafkaProducer(
            bootstrap_servers=self._broker_list,
            acks="all",
            enable_idempotence=True,
            delivery_timeout_ms=FLUSH_TIMEOUT * 1000,
            request_timeout_ms=10000,
            reconnect_backoff_max_ms=500,
            linger_ms=LINGER_MS,
        )
        self._thread.start()

    def finish(self) -> ProducerResult:
        """Stop writing, flush the pending records, and read everything back."""
        self._stop_event.set()
        self._thread.join(FLUSH_TIMEOUT)
        self._producer.flush(timeout=FLUSH_TIMEOUT)
        self._producer.close(timeout=FLUSH_TIMEOUT)
        try:
            read_back = self._read_back()
        except KafkaError as error:
            raise LabError(
                f"cannot read the records back:\n{self._describe_partitions()}"
            ) from error
        with self._lock:
            return ProducerResult(
                acknowledged=len(self._acknowledged),
                failed=len(self._failed),
                refused=self._refusals.count,
                read_back=len(read_back),
                lost=tuple(sorted(self._acknowledged - read_back)),
            )

    def _describe_partitions(self) -> str:
        with closing(KafkaAdminClient(bootstrap_servers=self._broker_list)) as admin:
            (topic,) = admin.describe_topics([self._topic])
        return "\n".join(map(str, topic["partitions"]))

    def _write(self) -> None:
        number = 0
        while not self._stop_event.wait(1 / RATE):
            record = f"{self._run_id} {number}".encode()
            future = self._producer.send(self._topic, record, key=str(number).encode())
            future.add_callback(self._on_acknowledged, number).add_errback(self._on_failed, number)
            number += 1

    def _on_acknowledged(self, number: int, metadata: object) -> None:
        with self._lock:
            self._acknowledged.add(number)

    def _on_failed(self, number: int, error: BaseException) -> None:
        with self._lock:
            self._failed.add(number)

    def _end_offsets(self) -> dict[TopicPartition, int]:
        consumer = KafkaConsumer(
            bootstrap_servers=self._broker_list, metadata_max_age_ms=METADATA_MAX_AGE_MS
        )
        try:
            # A consumer that has just connected may not have the topic's metadata yet, and then
            # returns no partitions.
            if not wait_until(
                lambda: bool(consumer.partitions_for_topic(self._topic)), READ_TIMEOUT, POLL / 1000
            ):
                raise LabError(f"Kafka does not report the partitions of {self._topic}")
            numbers = consumer.partitions_for_topic(self._topic)
            end_offsets: dict[TopicPartition, int] = consumer.end_offsets(
                [TopicPartition(self._topic, number) for number in numbers]
            )
            return end_offsets
        finally:
            consumer.close()

    def _read_back(self) -> set[int]:
        """Consume everything written since `start`, and return this producer's record numbers."""
        end_offsets = self._end_offsets()
        consumer = KafkaConsumer(bootstrap_servers=self._broker_list, enable_auto_commit=False)
        record_numbers: set[int] = set()
        try:
            consumer.assign(list(end_offsets))
            for partition in end_offsets:
                consumer.seek(partition, self._start_offsets[partition])
            deadline = time.monotonic() + READ_TIMEOUT
            while any(
                consumer.position(partition) < end_offset
                for partition, end_offset in end_offsets.items()
            ):
                if time.monotonic() > deadline:
                    break
                record_numbers |= self._numbers(consumer.poll(timeout_ms=POLL))
        finally:
            consumer.close()
        return record_numbers

    def _numbers(self, batches: dict[TopicPartition, list[object]]) -> set[int]:
        records: list[Any] = [record for batch in batches.values() for record in batch]
        values = [record.value.decode().split() for record in records]
        return {int(number) for run_id, number in values if run_id == self._run_id}
