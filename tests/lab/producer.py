"""A producer that writes continuously, and counts acknowledged, failed and lost records."""

import logging
import threading
import time
import uuid
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

# type: ignore[import-untyped,unused-ignore]
from kafka import KafkaConsumer, KafkaProducer, TopicPartition

from .daemon import LabError
from .host_scripts.process import wait_until

RATE = 200  # records/s
FLUSH_TIMEOUT = 60  # s
READ_TIMEOUT = 60.0  # s
POLL = 500  # ms
SENDER_LOG = logging.getLogger("kafka.producer.sender")
REFUSED = "NotEnoughReplicas"  # part of the error names for a write to a partition under min ISR


@dataclass(frozen=True)
class Produced:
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
        self.count += REFUSED in record.getMessage()


class Producer:
    """Writes numbered records to a topic with acks=all, in a thread, from `start` to `finish`."""

    def __init__(self, broker_list: Sequence[str], topic: str) -> None:
        self._broker_list = list(broker_list)
        self._topic = topic
        self._run = uuid.uuid4().hex
        self._ended = threading.Event()
        self._lock = threading.Lock()
        self._acknowledged: set[int] = set()
        self._failed: set[int] = set()
        self._refusals = Refusals()
        self._thread = threading.Thread(target=self._write, name="producer", daemon=True)

    def __enter__(self) -> "Producer":
        self.start()
        return self

    def __exit__(self, *_error: object) -> None:
        self._ended.set()
        self._refusals.__exit__()

    def start(self) -> None:
        """Record the topic's end offsets, and start writing."""
        self._refusals.__enter__()
        self._begin = self._ends()
        self._producer = KafkaProducer(
            bootstrap_servers=self._broker_list,
            acks="all",
            enable_idempotence=True,
            delivery_timeout_ms=FLUSH_TIMEOUT * 1000,
            request_timeout_ms=10000,
            reconnect_backoff_max_ms=500,
        )
        self._thread.start()

    def finish(self) -> Produced:
        """Stop writing, flush the pending records, and read everything back."""
        self._ended.set()
        self._thread.join(FLUSH_TIMEOUT)
        self._producer.flush(timeout=FLUSH_TIMEOUT)
        self._producer.close(timeout=FLUSH_TIMEOUT)
        read_back = self._read_back()
        with self._lock:
            lost = tuple(sorted(self._acknowledged - read_back))
            counts = (len(self._acknowledged), len(self._failed), self._refusals.count)
        return Produced(*counts, len(read_back), lost)

    def _write(self) -> None:
        number = 0
        while not self._ended.wait(1 / RATE):
            record = f"{self._run} {number}".encode()
            future = self._producer.send(self._topic, record, key=str(number).encode())
            future.add_callback(self._on_acknowledged, number).add_errback(self._on_failed, number)
            number += 1

    def _on_acknowledged(self, number: int, metadata: object) -> None:
        with self._lock:
            self._acknowledged.add(number)

    def _on_failed(self, number: int, error: BaseException) -> None:
        with self._lock:
            self._failed.add(number)

    def _ends(self) -> dict[TopicPartition, int]:
        consumer = KafkaConsumer(bootstrap_servers=self._broker_list)
        try:
            # A consumer that has just connected may not have the topic's metadata yet, and then
            # returns no partitions.
            if not wait_until(
                lambda: bool(consumer.partitions_for_topic(self._topic)), READ_TIMEOUT, POLL / 1000
            ):
                raise LabError(f"Kafka does not tell the partitions of {self._topic}")
            numbers = consumer.partitions_for_topic(self._topic)
            ends: dict[TopicPartition, int] = consumer.end_offsets(
                [TopicPartition(self._topic, n) for n in numbers]
            )
            return ends
        finally:
            consumer.close()

    def _read_back(self) -> set[int]:
        """Consume everything written since `start`, and return this producer's record numbers."""
        ends = self._ends()
        consumer = KafkaConsumer(bootstrap_servers=self._broker_list, enable_auto_commit=False)
        found: set[int] = set()
        try:
            consumer.assign(list(ends))
            for partition in ends:
                consumer.seek(partition, self._begin[partition])
            deadline = time.monotonic() + READ_TIMEOUT
            while any(consumer.position(partition) < end for partition, end in ends.items()):
                if time.monotonic() > deadline:
                    break
                found |= self._numbers(consumer.poll(timeout_ms=POLL))
        finally:
            consumer.close()
        return found

    def _numbers(self, batches: dict[TopicPartition, list[object]]) -> set[int]:
        records: list[Any] = [record for batch in batches.values() for record in batch]
        values = [record.value.decode().split() for record in records]
        return {int(number) for run, number in values if run == self._run}
