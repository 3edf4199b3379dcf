"""The applications of a simulated cluster: their topics and leaders, producers and consumer groups.

They advance in steps of one second, which are computed only when the cluster changes or the tool
reads an offset. They schedule no events on the clock, so they do not affect the rest of the
simulation.
"""

from collections import deque
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from random import Random
from typing import TYPE_CHECKING

from kafka_rolling_restart.model.cluster_state import Partition
from kafka_rolling_restart.model.traffic import PartitionId
from kafka_rolling_restart.rules.traffic_sample import OFFSETS_TOPIC, coordinator_partition
from tests.support.strict import StrictAttributes

if TYPE_CHECKING:
    from tests.simulation.world import World

REPLICAS = 3
LEADER_REBALANCE_S = 300  # leader.imbalance.check.interval.seconds
DELIVERY_TIMEOUT_S = 120  # delivery.timeout.ms
TRANSACTION_TIMEOUT_S = 60  # transaction.timeout.ms
TRANSACTION_S = 5
RECORDS_PER_BATCH = 160  # batch.size, with records of 100 bytes
FIND_LEADER_S = (1.0, 8.0)  # how long clients take to discover a new leader
GROUP_REBALANCE_S = (5.0, 45.0)  # at most session.timeout.ms


@dataclass(eq=False, slots=True)
class Log:
    """A partition. The first of its ``replicas`` is the preferred leader."""

    id: PartitionId
    replicas: tuple[int, ...]
    leader: int | None
    end: int = 0
    found_at: float = 0.0  # when clients discover its current leader
    is_reachable: bool = True  # whether clients can reach it in the current second
    # The number of records that a producer has buffered for this partition and cannot deliver.
    waiting: int = 0


class Buffer(StrictAttributes):
    """The records that a producer holds for one partition. They expire if they are not sent."""

    def __init__(self, log: Log) -> None:
        self._log = log
        self._records_by_second: deque[int] = deque(maxlen=DELIVERY_TIMEOUT_S)

    def send(self, records: int) -> None:
        """Buffer one second's records, and deliver the whole buffer if the leader is reachable."""
        if self._log.is_reachable and not self._records_by_second:
            self._log.end += records
            return
        self._records_by_second.append(records)
        if self._log.is_reachable:
            self._log.end += sum(self._records_by_second)
            self._records_by_second.clear()
        self._log.waiting = sum(self._records_by_second)


class KeyedProducer(StrictAttributes):
    """Writes to every partition all the time, though some keys are more frequent than others."""

    def __init__(self, logs: Sequence[Log], random: Random) -> None:
        self._random = random
        self._rates = {Buffer(log): random.uniform(2.0, 50.0) for log in logs}

    def work(self, _second: int) -> None:
        for buffer, rate in self._rates.items():
            buffer.send(round(2 * rate * self._random.random()))


class StickyProducer(StrictAttributes):
    """Writes slowly and without keys: it fills a batch for one partition, then picks another."""

    def __init__(self, logs: Sequence[Log], random: Random) -> None:
        self._random = random
        self._buffers = [Buffer(log) for log in logs]
        self._current = random.choice(self._buffers)
        self._room_in_batch = random.randint(1, RECORDS_PER_BATCH)

    def work(self, _second: int) -> None:
        for buffer in self._buffers:
            buffer.send(1 if buffer is self._current else 0)
        self._room_in_batch -= 1
        if not self._room_in_batch:
            self._current = self._random.choice(self._buffers)
            self._room_in_batch = RECORDS_PER_BATCH


class TransactionalProducer(StrictAttributes):
    """A producer that writes to all partitions in each transaction.

    One unreachable leader therefore blocks the producer. A broker that rejects clients still writes
    the commit and abort markers, because those do not come from a client.
    """

    def __init__(self, logs: Sequence[Log], second: int) -> None:
        self._logs = logs
        self._began = second

    def work(self, second: int) -> None:
        age_s = second - self._began
        reachable = [log for log in self._logs if log.is_reachable]
        if age_s <= TRANSACTION_S:
            for log in reachable:
                log.end += 4
        commits = age_s >= TRANSACTION_S and len(reachable) == len(self._logs)
        if commits or age_s >= TRANSACTION_TIMEOUT_S:
            for log in self._logs:
                log.end += 1
            self._began = second


class Group(StrictAttributes):
    """A consumer group that keeps up with its partitions, and commits every ``commit_s``."""

    def __init__(self, logs: Sequence[Log], offsets_log: Log, commit_s: int, due: int) -> None:
        # The leader of this offsets partition is the group's coordinator.
        self.offsets_log = offsets_log
        self.committed = {log.id: log.end for log in logs}
        self.rebalances_until = 0.0
        self._logs = logs
        self._positions = dict(self.committed)
        self._commit_s = commit_s
        self._commit_due = due

    def work(self, second: int) -> None:
        if second < self.rebalances_until:
            return
        for log in self._logs:
            if log.is_reachable:
                self._positions[log.id] = log.end
        if second >= self._commit_due and self.offsets_log.is_reachable:
            self.committed = dict(self._positions)
            self.offsets_log.end += len(self._logs)
            self._commit_due = second + self._commit_s


class Clients(StrictAttributes):
    """All applications, and the controller's choice of a leader for each of their partitions."""

    def __init__(self, world: "World") -> None:
        self._clock = world.clock
        self._locked_out = world.schedule.locked_out
        self._brokers = [server for server in world.servers if server.is_broker]
        self._random = random = Random(world.schedule.background_load.seed)
        self._second = int(self._clock.time)
        self._rebalance_phase = random.randrange(LEADER_REBALANCE_S)
        self._members = self._in_sync = self._accepting = {broker.id for broker in self._brokers}

        size = len(self._brokers)
        sizes = {"orders": 2 * size, "clicks": size, "audit": 6, "payments": 3, OFFSETS_TOPIC: 50}
        self.topics = {name: self._create_logs(name, count) for name, count in sizes.items()}
        self.logs = {log.id: log for logs in self.topics.values() for log in logs}
        self._producers = (
            KeyedProducer(self.topics["orders"], random),
            KeyedProducer(self.topics["clicks"], random),
            StickyProducer(self.topics["audit"], random),
            TransactionalProducer(self.topics["payments"], self._second),
        )
        self.groups = {
            name: self._subscribe(name, topic, commit_s)
            for name, topic, commit_s in (
                ("shipping", "orders", 5),
                ("analytics", "clicks", 60),
                ("archive", "audit", 5),
                ("billing", "payments", 5),
            )
        }

    def add_topic(self, name: str, partitions: int) -> list[Log]:
        logs = self.topics[name] = self._create_logs(name, partitions)
        self.logs.update({log.id: log for log in logs})
        return logs

    def add_producer(self, producer: object) -> None:
        self._producers += (producer,)

    def add_group(self, name: str, topic: str, commit_s: int) -> Group:
        group = self.groups[name] = self._subscribe(name, topic, commit_s)
        return group

    def _create_logs(self, topic: str, partitions: int) -> list[Log]:
        ids = [broker.id for broker in self._brokers]
        first = self._random.randrange(len(ids))
        logs = []
        for number in range(partitions):
            indexes = range(first + number, first + number + min(REPLICAS, len(ids)))
            replicas = tuple(ids[index % len(ids)] for index in indexes)
            logs.append(Log(PartitionId(topic, number), replicas, leader=replicas[0]))
        return logs

    def _subscribe(self, name: str, topic: str, commit_s: int) -> Group:
        offsets_logs = self.topics[OFFSETS_TOPIC]
        offsets_log = offsets_logs[coordinator_partition(name, len(offsets_logs))]
        due = self._second + self._random.randrange(commit_s)
        return Group(self.topics[topic], offsets_log, commit_s, due)

    def catch_up(self) -> None:
        """Advance the clients to now, using the cluster state from the last `follow`."""
        while self._second + 1 <= self._clock.time:
            self._second += 1
            if self._second % LEADER_REBALANCE_S == self._rebalance_phase:
                self._elect_preferred(self.logs.values())
            for log in self.logs.values():
                log.is_reachable = log.leader in self._accepting and log.found_at <= self._second
            for client in (*self._producers, *self.groups.values()):
                client.work(self._second)

    def follow(self) -> None:
        """React to a change in the state of the brokers.

        Leadership moves away from brokers that have left. Every group rebalances when one returns.
        """
        self.catch_up()
        members = {broker.id for broker in self._brokers if broker.czxid is not None}
        if members - self._members:
            for group in self.groups.values():
                self._rebalance(group)
        self._members = members
        self._in_sync = {broker.id for broker in self._brokers if broker.in_sync} & members
        self._accepting = {
            broker.id
            for broker in self._brokers
            if broker.has_open_port
            and not broker.frozen
            and not (broker.id in self._locked_out and len(broker.jvms) > 1)
        }
        for log in self.logs.values():
            if log.leader not in members:
                self._change_leader(log, next(iter(self._isr(log)), None))

    def led_by_others(self, preferred: Collection[int]) -> tuple[Partition, ...]:
        """Return the partitions whose preferred leader is in ``preferred`` but is not leading."""
        self.catch_up()
        return tuple(
            Partition(log.id.topic, log.id.number, log.replicas, self._isr(log), log.leader)
            for log in self.logs.values()
            if log.replicas[0] in preferred and log.leader not in (log.replicas[0], None)
        )

    def elect(self, partitions: Iterable[Partition]) -> None:
        self.catch_up()
        ids = [PartitionId(partition.topic, partition.number) for partition in partitions]
        self._elect_preferred(self.logs[partition] for partition in ids)

    def _elect_preferred(self, logs: Iterable[Log]) -> None:
        for log in logs:
            if log.replicas[0] in self._in_sync:
                self._change_leader(log, log.replicas[0])

    def _isr(self, log: Log) -> tuple[int, ...]:
        return tuple(replica for replica in log.replicas if replica in self._in_sync)

    def _change_leader(self, log: Log, leader: int | None) -> None:
        if leader == log.leader:
            return
        log.leader = leader
        log.found_at = self._second + self._random.uniform(*FIND_LEADER_S)
        for group in self.groups.values():
            if group.offsets_log is log:
                self._rebalance(group)

    def _rebalance(self, group: Group) -> None:
        until = self._second + self._random.uniform(*GROUP_REBALANCE_S)
        group.rebalances_until = max(group.rebalances_until, until)
