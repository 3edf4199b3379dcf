"""Make the follower of one partition fall behind, using only Kafka's own settings."""

import os
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from kafka import KafkaProducer  # type: ignore[import-untyped,unused-ignore]
from kafka.admin import (  # type: ignore[import-untyped,unused-ignore]
    ConfigResource,
    ConfigResourceType,
)

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.model.cluster_state import Partition
from kafka_rolling_restart.parallel import start_thread
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.settings.access import KafkaAccess

from .base import REQUEST_TIMEOUT, BaseLab
from .broker import KAFKA_PORT, properties_of
from .daemon import wait_for
from .host import Host
from .host_scripts.process import wait_until
from .kraft import KraftLab

LEADER = 1
FOLLOWER = 3
RECORD_BYTES = 10_000  # bytes
UNLIMITED = 10**12  # bytes/s
TIMEOUT = 60.0  # s
FETCH_RATE = 200_000  # bytes/s per partition, which results from `SLOW_FETCHES`
# With these settings, a lagging follower leaves the ISR after 2 to 3 s, and a throttle takes effect
# within 2 s.
ALL_BROKERS = {"replica.lag.time.max.ms": 2000, "replication.quota.window.num": 2}
# No fetch reaches the minimum size, so each waits for the full time.
SLOW_FETCHES = {
    "replica.fetch.min.bytes": 10_000_000,
    "replica.fetch.wait.max.ms": 250,
    "replica.fetch.max.bytes": 52_000,
}


class SlowFollowerLab(KraftLab):
    """A lab with three brokers, in which `FOLLOWER` fetches at most `FETCH_RATE` bytes/s per
    partition.

    A burst of writes to one partition drops that broker from the ISR of that partition only. A
    replication throttle cannot do this, because Kafka does not throttle in-sync replicas.
    """

    def __init__(self) -> None:
        super().__init__(controllers=1)

    def _boot_nodes(self, are_ready: Callable[[], bool], voters: Sequence[Host]) -> None:
        for host in self.hosts:
            settings = {**ALL_BROKERS, **(SLOW_FETCHES if host.id == FOLLOWER else {})}
            with (host.directory / "server.properties").open("a") as file:
                file.write(properties_of(settings))
        super()._boot_nodes(are_ready, voters)


class BusyTopic:
    """A topic with one partition on brokers 1, 2 and 3. Only the replica on `FOLLOWER` is subject
    to the throttle, so other topics replicate as usual."""

    def __init__(self, lab: BaseLab, name: str, has_throttle: bool = True) -> None:
        self._lab = lab
        self._has_throttle = has_throttle
        self.name = name
        self._client = KafkaClient(KafkaAccess(), Clock())

    def __enter__(self) -> "BusyTopic":
        configs = {"min.insync.replicas": "1"}
        if self._has_throttle:
            configs["follower.replication.throttled.replicas"] = f"0:{FOLLOWER}"
        topic = {"assignments": {0: [LEADER, 2, FOLLOWER]}, "configs": configs}
        with self._lab.admin() as admin:
            admin.create_topics({self.name: topic}, wait_for_metadata=True)
        self._producer = KafkaProducer(
            bootstrap_servers=self._lab.broker_list, acks=1, enable_idempotence=False
        )
        self.write(1)
        return self

    def __exit__(self, *_error: object) -> None:
        self._producer.close(timeout=REQUEST_TIMEOUT)
        self._client.close()
        self.throttle(UNLIMITED)
        with self._lab.admin() as admin:
            admin.delete_topics([self.name])

    def write(self, records: int) -> None:
        for _ in range(records):
            self._producer.send(self.name, os.urandom(RECORD_BYTES))
        self._producer.flush(TIMEOUT)

    def throttle(self, rate: int) -> None:
        """Limit the follower to ``rate`` bytes/s."""
        configs = {"follower.replication.throttled.rate": str(rate)}
        with self._lab.admin() as admin:
            resource = ConfigResource(ConfigResourceType.BROKER, str(FOLLOWER), configs)
            admin.alter_configs([resource], raise_on_unknown=False)

    def under_replicated(self) -> list[Partition]:
        address = self._lab.hosts[LEADER - 1].address, KAFKA_PORT
        partitions = self._client.metadata(address, TIMEOUT).under_replicated
        return [partition for partition in partitions if partition.topic == self.name]

    def fall_behind(self, records: int) -> None:
        """Write a burst, and return when the follower has left the ISR."""
        self.write(records)
        wait_for("the follower leaves the ISR", lambda: bool(self.under_replicated()), TIMEOUT)

    @contextmanager
    def flapping(self) -> Iterator[None]:
        """Make the follower leave the ISR for about 4 s out of every 13 s."""
        stop_event = threading.Event()

        def flap() -> None:
            while not stop_event.is_set():
                self.write(7 * FETCH_RATE // RECORD_BYTES)
                # On a busy machine, a burst may be too slow to shrink the ISR. The loop then sends
                # the next burst at once.
                if wait_until(lambda: bool(self.under_replicated()), timeout=4):
                    stop_event.wait(9)

        flapper = start_thread(flap)
        try:
            yield
        finally:
            stop_event.set()
            flapper.result(TIMEOUT)
