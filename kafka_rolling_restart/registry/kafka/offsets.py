"""The requests for leaders and offsets. They never read any records."""

from collections import defaultdict
from collections.abc import Collection

from kafka.protocol.admin.groups import ListGroupsRequest
from kafka.protocol.consumer import ListOffsetsRequest
from kafka.protocol.consumer.group import OffsetFetchRequest
from kafka.protocol.metadata import MetadataRequest

from kafka_rolling_restart.model.traffic import Leader, PartitionId
from kafka_rolling_restart.registry.base import Address
from kafka_rolling_restart.registry.group_lock import GROUP as LOCK_GROUP
from kafka_rolling_restart.registry.kafka.brokers import Brokers
from kafka_rolling_restart.registry.kafka.client import LATEST, KafkaUnavailable, require_brokers
from kafka_rolling_restart.registry.kafka.session import error_name

CONSUMER_REPLICA_ID = -1  # only the leader responds to it, with the high watermark
GROUP_DENIED = "GROUP_AUTHORIZATION_FAILED"


class BrokerOffsets:
    """The `OffsetSource` of a cluster whose brokers can be queried."""

    def __init__(self, brokers: Brokers) -> None:
        self._brokers = brokers
        self._client = brokers.client

    def _address_of(self, broker_id: int) -> Address:
        address = self._brokers.addresses.get(broker_id)
        if address is None:
            raise KafkaUnavailable(f"the address of broker {broker_id} is unknown")
        return address

    def leaders(self, topics: Collection[str] | None, timeout: float) -> dict[str, list[Leader]]:
        # The metadata of a large cluster takes seconds to decode, so `first_response` would request
        # it from hundreds of brokers at once.
        until = self._brokers.clock.now() + timeout
        first, *others = map(self._address_of, self._brokers.answering())
        try:
            return self._leaders_at(topics, first, self._brokers.remaining(until))
        except KafkaUnavailable:
            if not others:
                raise
        return self._leaders_at(topics, others[0], self._brokers.remaining(until))

    def _leaders_at(
        self, topics: Collection[str] | None, address: Address, timeout: float
    ) -> dict[str, list[Leader]]:
        with self._client.open(address, timeout) as session:
            named = None
            # Before version 4 (Kafka 0.11), naming a topic may create it.
            if topics is not None and session.highest(MetadataRequest) >= 4:
                named = [MetadataRequest.MetadataRequestTopic(name=name) for name in sorted(topics)]
            request = MetadataRequest(topics=named, allow_auto_topic_creation=False)
            response = session.ask(request, lowest=1)
            require_brokers(address, response.brokers)
            leaders = {}
            for topic in response.topics:
                if not topic.partitions or (topics is not None and topic.name not in topics):
                    continue
                partitions = sorted(topic.partitions, key=lambda item: item.partition_index)
                leaders[topic.name] = [
                    Leader(
                        current=partition.leader_id if partition.leader_id >= 0 else None,
                        preferred=partition.replica_nodes[0] if partition.replica_nodes else -1,
                    )
                    for partition in partitions
                ]
            return leaders

    def high_watermarks(
        self, broker_id: int, partitions: Collection[PartitionId], timeout: float
    ) -> dict[PartitionId, int]:
        topic_type = ListOffsetsRequest.ListOffsetsTopic
        topics = []
        for name, numbers in _by_topic(partitions).items():
            latest = [
                topic_type.ListOffsetsPartition(
                    partition_index=number, current_leader_epoch=-1, timestamp=LATEST
                )
                for number in numbers
            ]
            topics.append(topic_type(name=name, partitions=latest))
        request = ListOffsetsRequest(
            replica_id=CONSUMER_REPLICA_ID, isolation_level=0, topics=topics
        )
        with self._client.open(self._address_of(broker_id), timeout) as session:
            return {
                PartitionId(topic.name, partition.partition_index): partition.offset
                for topic in session.ask(request, lowest=1, highest=5).topics
                for partition in topic.partitions
                if not partition.error_code and partition.offset >= 0
            }

    def groups(self, broker_id: int, timeout: float) -> dict[str, bool]:
        with self._client.open(self._address_of(broker_id), timeout) as session:
            response = session.ask(ListGroupsRequest(states_filter=[]), highest=4)
            session.expect(response.error_code)
            return {
                group.group_id: group.group_state not in ("Empty", "Dead")
                for group in response.groups
                # Kafka Connect's workers form groups too, but commit no offsets.
                if group.protocol_type != "connect" and group.group_id != LOCK_GROUP
            }

    def committed(
        self,
        broker_id: int,
        group: str,
        partitions: Collection[PartitionId] | None,
        timeout: float,
    ) -> dict[PartitionId, int]:
        topics = None
        if partitions is not None:
            topics = [
                OffsetFetchRequest.OffsetFetchRequestTopic(name=name, partition_indexes=numbers)
                for name, numbers in _by_topic(partitions).items()
            ]
        request = OffsetFetchRequest(group_id=group, topics=topics)
        with self._client.open(self._address_of(broker_id), timeout) as session:
            response = session.ask(request, lowest=2, highest=7)
            if error_name(response.error_code) == GROUP_DENIED:
                raise session.denied(f"no Describe permission on group {group}")
            session.expect(response.error_code)
            return {
                PartitionId(topic.name, partition.partition_index): partition.committed_offset
                for topic in response.topics
                for partition in topic.partitions
                if not partition.error_code and partition.committed_offset >= 0
            }


def _by_topic(partitions: Collection[PartitionId]) -> dict[str, list[int]]:
    numbers = defaultdict(list)
    for partition in partitions:
        numbers[partition.topic].append(partition.number)
    return numbers
