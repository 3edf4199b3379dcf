"""Producers and consumers on a cluster, second by second, as an `OffsetSource` shows them."""

from collections import Counter
from dataclasses import dataclass, field
from random import Random

from kafka_rolling_restart.errors import RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.model.traffic import Leader, PartitionId
from kafka_rolling_restart.rules.traffic_sample import OFFSETS_TOPIC, coordinator_partition
from tests.support.strict import StrictAttributes


def always(_now):
    return True


@dataclass
class Keyed(StrictAttributes):
    """Writes ``rate`` records a second to each of these partitions, or to all."""

    topic: str
    rate: int = 5
    numbers: tuple = ()
    blocks: bool = False  # one unreachable partition blocks it, like a transactional producer
    runs: object = always
    is_locked_out: bool = True  # whether a broker with a broken listener rejects it

    def write(self, cluster):
        numbers = self.numbers or range(cluster.topics[self.topic])
        partitions = [PartitionId(self.topic, number) for number in numbers]
        reachable = [
            partition
            for partition in partitions
            if not self.is_locked_out or cluster.serves(partition)
        ]
        if self.runs(cluster.now) and (reachable == partitions or not self.blocks):
            cluster.ends.update(dict.fromkeys(reachable, self.rate))


@dataclass
class Sticky(StrictAttributes):
    """Writes one keyless record a second, and switches partition at the times in ``moves``."""

    topic: str
    number: int
    moves: dict = field(default_factory=dict)

    def write(self, cluster):
        self.number = self.moves.get(cluster.now, self.number)
        if cluster.serves(PartitionId(self.topic, self.number)):
            cluster.ends[PartitionId(self.topic, self.number)] += 1


def sticky_at_random(topic, partitions, stays_s, random: Random):
    first = random.randrange(stays_s)
    moves = {at: random.randrange(partitions) for at in range(first, 5000, stays_s)}
    return Sticky(topic, random.randrange(partitions), moves)


@dataclass
class Group(StrictAttributes):
    name: str
    topic: str
    every_s: int = 5
    runs: object = always
    # Maps a partition number to a function like ``runs``, which applies to that partition alone.
    partition_runs: dict = field(default_factory=dict)
    is_denied: bool = False
    committed: dict = field(default_factory=dict)

    def commit(self, cluster):
        if self.runs(cluster.now) and cluster.now % self.every_s == 0:
            for number in range(cluster.topics[self.topic]):
                partition = PartitionId(self.topic, number)
                runs = self.partition_runs.get(number, always)
                if cluster.serves(partition) and runs(cluster.now):
                    self.committed[partition] = cluster.ends[partition]


class FakeOffsets(StrictAttributes):
    """The preferred leader of partition N is broker N + 1.

    While that broker is in ``not_leading``, the next broker leads the partition.
    """

    def __init__(self, topics, producers=(), groups=(), brokers=3):
        self.topics = {**topics, OFFSETS_TOPIC: brokers}
        self.producers = producers
        self.consumers = {group.name: group for group in groups}
        self.brokers = brokers
        self.ends = Counter()
        self.now = -70
        self.not_leading = set()
        self.locking_out = set()
        self.unreadable = set()  # brokers that do not respond to us
        self.run_until(0)

    def run_until(self, moment):
        while self.now < moment:
            for producer in self.producers:
                if producer.topic in self.topics:
                    producer.write(self)
            for group in self.consumers.values():
                if group.topic in self.topics:
                    group.commit(self)
            self.now += 1

    def leader_of(self, partition):
        ring = ((partition.number + step) % self.brokers + 1 for step in range(self.brokers))
        return next(broker_id for broker_id in ring if broker_id not in self.not_leading)

    def serves(self, partition):
        return self.leader_of(partition) not in self.locking_out

    def leaders(self, topics, _timeout):
        return {
            topic: [
                Leader(self.leader_of(PartitionId(topic, number)), number % self.brokers + 1)
                for number in range(count)
            ]
            for topic, count in self.topics.items()
            if topics is None or topic in topics
        }

    def high_watermarks(self, broker_id, partitions, _timeout):
        if broker_id in self.unreadable:
            raise RegistryUnavailable("no response")
        return {
            partition: self.ends[partition]
            for partition in partitions
            if partition.topic in self.topics and self.leader_of(partition) == broker_id
        }

    def groups(self, broker_id, _timeout):
        return {name: True for name in self.consumers if self._coordinator(name) == broker_id}

    def committed(self, broker_id, group, partitions, _timeout):
        if self.consumers[group].is_denied:
            raise RegistryDenied("no Describe permission")
        if broker_id != self._coordinator(group) or broker_id in self.unreadable:
            raise RegistryUnavailable("not the coordinator")
        committed = self.consumers[group].committed
        return {
            partition: offset
            for partition, offset in committed.items()
            if partitions is None or partition in partitions
        }

    def _coordinator(self, group):
        number = coordinator_partition(group, self.brokers)
        return self.leader_of(PartitionId(OFFSETS_TOPIC, number))
