"""The brokers' responses to the requests for leaders and offsets.

Each request goes over the simulated wire, so it takes round trips, and fails if the broker is down
or pauses for too long.
"""

from collections.abc import Collection
from typing import TYPE_CHECKING

from kafka_rolling_restart.model.traffic import Leader, PartitionId
from kafka_rolling_restart.registry.base import Address
from kafka_rolling_restart.registry.kafka.brokers import Brokers
from kafka_rolling_restart.registry.kafka.client import KafkaUnavailable
from kafka_rolling_restart.registry.kafka.offsets import BrokerOffsets
from tests.simulation.clients import Clients

if TYPE_CHECKING:
    from tests.simulation.world import World


class SimulatedOffsets(BrokerOffsets):
    """The `OffsetSource` of a world. The tool's own code still chooses the address to query."""

    def __init__(self, brokers: Brokers, world: "World") -> None:
        super().__init__(brokers)
        self._world = world

    @property
    def _is_idle(self) -> bool:
        """Whether the run watches a cluster without clients, which the preflight may decide."""
        schedule = self._world.schedule
        return not schedule.has_clients and not schedule.watch_clients

    def _clients_now(self) -> Clients:
        clients = self._world.clients
        assert clients is not None, "--watch-clients needs a schedule that has clients"
        clients.catch_up()
        return clients

    def _leaders_at(
        self, topics: Collection[str] | None, address: Address, timeout: float
    ) -> dict[str, list[Leader]]:
        with self._client.open(address, timeout):
            if self._is_idle:
                return {}
            leaders = {
                name: [Leader(log.leader, log.replicas[0]) for log in logs]
                for name, logs in self._clients_now().topics.items()
                if topics is None or name in topics
            }
        if topics is None:
            self._world.clock.sleep(self._world.schedule.background_load.metadata_decoding_s)
        return leaders

    def high_watermarks(
        self, broker_id: int, partitions: Collection[PartitionId], timeout: float
    ) -> dict[PartitionId, int]:
        with self._client.open(self._address_of(broker_id), timeout) as server:
            if server.awaits_metadata or server.awaits_leadership:
                return {}
            # No simulated client writes to the topic named "topic", so the world supplies its
            # offset.
            if all(partition.topic == "topic" for partition in partitions):
                offset = self._world.high_watermark_of(server)
                return {} if offset is None else dict.fromkeys(partitions, offset)
            logs = self._clients_now().logs
            return {
                partition: logs[partition].end
                for partition in partitions
                if logs[partition].leader == broker_id
            }

    def groups(self, broker_id: int, timeout: float) -> dict[str, bool]:
        with self._client.open(self._address_of(broker_id), timeout):
            groups = {} if self._is_idle else self._clients_now().groups
            return {name: True for name in groups if groups[name].offsets_log.leader == broker_id}

    def committed(
        self,
        broker_id: int,
        group: str,
        partitions: Collection[PartitionId] | None,
        timeout: float,
    ) -> dict[PartitionId, int]:
        with self._client.open(self._address_of(broker_id), timeout):
            consumers = self._clients_now().groups[group]
            is_coordinator = consumers.offsets_log.leader == broker_id
            committed = consumers.committed
        if not is_coordinator:
            raise KafkaUnavailable("NOT_COORDINATOR")
        return {
            partition: offset
            for partition, offset in committed.items()
            if partitions is None or partition in partitions
        }
