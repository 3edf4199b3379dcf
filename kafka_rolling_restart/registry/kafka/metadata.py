"""Parse a Metadata response: the state, the placement and the leaders of the partitions."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from kafka_rolling_restart.model.cluster_state import Leadership, Partition, Replicas, Topic
from kafka_rolling_restart.model.verdict import some
from kafka_rolling_restart.registry.kafka.session import INTERNAL_TOPIC


@dataclass(frozen=True)
class Metadata:
    """What one broker knows of all partitions that we may describe."""

    partitions: int = 0  # how many there are
    under_replicated: tuple[Partition, ...] = ()
    offline: tuple[Partition, ...] = ()  # without a usable leader
    unknown: str = ""  # which topics could not be read, and why
    controller: int = -1  # the id of the active controller; in KRaft, that of any broker
    topics: tuple[Topic, ...] = ()  # the placement, if it was requested
    # the partitions that the ``preferred`` brokers should lead, but others do
    led_by_others: tuple[Partition, ...] = ()
    release: str = ""  # the broker's version of Kafka
    coordinators: frozenset[int] = frozenset()  # the brokers that coordinate consumer groups
    # for each of the ``preferred`` brokers that is the preferred leader of any partition
    leadership: Mapping[int, Leadership] = field(default_factory=dict)
    # the brokers that have offline replicas, and that the response does not list as running
    unlisted: frozenset[int] = frozenset()
    outside_isr: frozenset[int] = frozenset()  # see `ClusterState`
    without_followers: frozenset[int] = frozenset()  # see `ClusterState`
    with_replicas: frozenset[int] = frozenset()  # the brokers to which a partition is assigned


def parse_metadata(
    answer: Any, release: str, with_placement: bool, preferred: Collection[int]
) -> Metadata:
    """Return what a response about all topics shows. See `KafkaClient.metadata` for the options."""
    under_replicated, offline, led_by_others = [], [], []
    coordinators = set()
    with_replicas = set()
    for topic in answer.topics:
        for partition in topic.partitions:
            with_replicas.update(partition.replica_nodes)
            if topic.name == INTERNAL_TOPIC:
                coordinators.add(partition.leader_id)
            if len(partition.isr_nodes) < len(partition.replica_nodes):
                under_replicated.append(_partition(topic.name, partition))
            if partition.error_code or partition.leader_id < 0:
                offline.append(_partition(topic.name, partition))
            elif (
                partition.replica_nodes[0] in preferred
                and partition.replica_nodes[0] != partition.leader_id
            ):
                led_by_others.append(_partition(topic.name, partition))
    with_offline_replicas = frozenset(
        broker_id
        for partition in (*under_replicated, *offline)
        for broker_id in partition.offline_replicas
    )
    placed = answer.topics if with_placement else ()
    return Metadata(
        partitions=sum(len(topic.partitions) for topic in answer.topics),
        under_replicated=tuple(under_replicated),
        offline=tuple(offline),
        unknown=what_is_unknown(answer),
        controller=answer.controller_id,
        topics=tuple(parse_placement(topic) for topic in placed if topic.partitions),
        led_by_others=tuple(led_by_others),
        release=release,
        coordinators=frozenset(coordinators),
        leadership=_leadership(answer.topics, preferred) if preferred else {},
        unlisted=with_offline_replicas - {broker.node_id for broker in answer.brokers},
        outside_isr=outside_isr(answer.topics, [*under_replicated, *offline]),
        without_followers=without_followers(answer.topics, under_replicated),
        with_replicas=frozenset(with_replicas),
    )


def _partition(topic: str, state: Any) -> Partition:
    leader = None if state.leader_id < 0 else state.leader_id
    return Partition(
        topic=topic,
        number=state.partition_index,
        replicas=tuple(state.replica_nodes),
        isr=tuple(state.isr_nodes),
        leader=leader,
        offline_replicas=tuple(state.offline_replicas),
    )


def outside_isr(topics: Sequence[Any], lagging: Sequence[Partition]) -> frozenset[int]:
    """Return the brokers that the ``lagging`` partitions wait for, and that are an in-sync follower
    of none. Leading proves nothing: a broken broker also leads its share of each new topic."""
    ids = {
        broker_id
        for partition in lagging
        for broker_id in partition.replicas
        if broker_id not in partition.isr or partition.leader is None
    }
    for topic in topics:
        if not ids:
            break
        for partition in topic.partitions:
            if partition.leader_id >= 0:  # an offline partition keeps its last ISR
                ids -= set(partition.isr_nodes) - {partition.leader_id}
    return frozenset(ids)


def without_followers(topics: Sequence[Any], lagging: Sequence[Partition]) -> frozenset[int]:
    """Return the leaders of the ``lagging`` partitions that have no in-sync follower on any
    partition that they lead."""
    ids = {partition.leader for partition in lagging if partition.leader is not None}
    for topic in topics:
        if not ids:
            break
        for partition in topic.partitions:
            if len(partition.isr_nodes) > 1:
                ids.discard(partition.leader_id)
    return frozenset(ids)


def what_is_unknown(answer: Any) -> str:
    unknown = [f"all topics: Kafka error {answer.error_code}"] if answer.error_code else []
    for topic in answer.topics:
        if topic.error_code == 29:  # TOPIC_AUTHORIZATION_FAILED
            unknown.append(f"topic {topic.name}: no Describe permission")
        elif topic.error_code not in (0, 3, 5):  # 3 and 5: the topic is being deleted or created
            unknown.append(f"topic {topic.name}: Kafka error {topic.error_code}")
    return some("; ", unknown, "topics")


def _leadership(topics: Sequence[Any], brokers: Collection[int]) -> dict[int, Leadership]:
    preferred = Counter[int]()
    led = Counter[int]()
    for topic in topics:
        for partition in topic.partitions:
            if not partition.replica_nodes:  # an offline partition may list none
                continue
            preferred_leader = partition.replica_nodes[0]
            preferred[preferred_leader] += 1
            if preferred_leader == partition.leader_id:
                led[preferred_leader] += 1
    return {node: Leadership(preferred[node], led[node]) for node in brokers if preferred[node]}


def parse_placement(topic: Any) -> Topic:
    """Return where the partitions of a topic are. A replica on a stopped broker is not in sync,
    although Kafka keeps the last replica in the ISR."""
    partitions = []
    for partition in sorted(topic.partitions, key=lambda partition: partition.partition_index):
        in_sync = set(partition.isr_nodes).difference(partition.offline_replicas)
        partitions.append(Replicas(tuple(sorted(partition.replica_nodes)), tuple(sorted(in_sync))))
    return Topic(topic.name, tuple(partitions), id=str(topic.topic_id or ""))
