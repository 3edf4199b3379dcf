"""The Kafka protocol responses of brokers and controllers.

Each node responds from its own view of the metadata, which may be stale. The tool's real code
interprets the responses.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache, cached_property
from heapq import heapify, heappop, heappush
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import RunningSettings
from kafka_rolling_restart.model.cluster_state import Partition, Quorum, Replicas, Topic
from kafka_rolling_restart.model.membership import ListenerStatus, Membership
from kafka_rolling_restart.registry.base import Address, OffsetSource, joined
from kafka_rolling_restart.registry.kafka.client import (
    KafkaClient,
    KafkaUnavailable,
    Minimums,
    Nodes,
    Reassignment,
    require_brokers,
)
from kafka_rolling_restart.registry.kafka.metadata import Metadata, outside_isr, without_followers
from kafka_rolling_restart.registry.kraft import Kraft
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.simulation.background_load import RECORD_SIZE, RECORDS_PER_S, BackgroundPartition
from tests.simulation.offsets import SimulatedOffsets
from tests.simulation.quorum import CONTROLLER_PORT_BASE
from tests.simulation.servers import Server, SimulatedJvm
from tests.support.fakes.groups import FakeGroups
from tests.support.strict import StrictAttributes

if TYPE_CHECKING:
    from tests.simulation.world import World

BROKER_PORT_BASE = 9000  # a broker's port is this plus its id
REQUEST_LATENCY_S = 0.02  # the time for a request to arrive, including authentication
PING_TRIPS = 3  # the round trips for TCP, TLS and ApiVersions
# Connecting and authenticating takes the 3 round trips of a ping, 1 for SaslHandshake and 2 for
# SCRAM.
LOGIN_TRIPS = 6
COORDINATORS = 6  # the number of brokers that lead partitions of __consumer_offsets
SERVING = {is_kraft: ListenerStatus(serves=True, is_kraft=is_kraft) for is_kraft in (False, True)}
TIMED_OUT = ListenerStatus(serves=False, refused=False, reason="no answer in time")
COORDINATOR_POLL_S = 0.05  # the polling interval of the group coordinator
FORWARD_RETRY_S = 0.25  # the interval between attempts to forward a request to the controller


class MetadataSnapshot:
    """A snapshot of the metadata: the members, and which replicas are in sync.

    It also records which brokers can really serve at that moment, regardless of the metadata.
    """

    def __init__(self, nodes: Sequence[Server], replication_factor: int) -> None:
        brokers = [node for node in nodes if node.is_broker]
        self.members = frozenset(node.id for node in brokers if node.czxid is not None)
        self.in_zookeeper_mode = frozenset(node.id for node in brokers if node.was_never_in_kraft)
        self.serving = frozenset(
            node.id for node in brokers if node.has_open_port and not node.frozen
        )
        self.in_sync = frozenset(node.id for node in brokers if node.in_sync)
        self._ids = [node.id for node in brokers]
        self._replication_factor = replication_factor

    def same_as(self, other: "MetadataSnapshot") -> bool:
        names = ("members", "in_zookeeper_mode", "serving", "in_sync")
        return all(getattr(self, name) == getattr(other, name) for name in names)

    @cached_property
    def partitions(self) -> tuple[Replicas, ...]:
        return tuple(
            Replicas(assigned, tuple(replica for replica in assigned if replica in self.in_sync))
            for assigned in _assign_replicas(self._ids, self._replication_factor)
        )

    @cached_property
    def with_replicas(self) -> frozenset[int]:
        return frozenset(node for replicas in self.partitions for node in replicas.assigned)

    @cached_property
    def described(self) -> tuple[Partition, ...]:
        return tuple(
            Partition(
                "topic",
                number,
                replicas.assigned,
                replicas.in_sync,
                leader=next(iter(replicas.in_sync), None),
            )
            for number, replicas in enumerate(self.partitions)
        )

    @cached_property
    def under_replicated(self) -> tuple[Partition, ...]:
        return tuple(item for item in self.described if item.isr != item.replicas)


def _as_response(partitions: Sequence[Partition]) -> list[SimpleNamespace]:
    """Return the leaders and ISRs of partitions like the topics of a Metadata response."""
    states = [
        SimpleNamespace(leader_id=-1 if item.leader is None else item.leader, isr_nodes=item.isr)
        for item in partitions
    ]
    return [SimpleNamespace(partitions=states)]


def _assign_replicas(ids: list[int], replication_factor: int) -> list[tuple[int, ...]]:
    if not replication_factor:
        return [tuple(ids)]
    ring = ids * replication_factor
    return [tuple(sorted({*ring[first : first + replication_factor]})) for first in range(len(ids))]


class MetadataHistory(StrictAttributes):
    """Every version of the metadata, with the time when it took effect."""

    def __init__(self, nodes: Sequence[Server], replication_factor: int) -> None:
        self._nodes = nodes
        self._replication_factor = replication_factor
        self._snapshots = [(0.0, MetadataSnapshot(nodes, replication_factor))]

    def record(self, now: float) -> None:
        snapshot = MetadataSnapshot(self._nodes, self._replication_factor)
        if not snapshot.same_as(self._snapshots[-1][1]):
            self._snapshots.append((now, snapshot))

    def between(self, since: float, until: float) -> list[MetadataSnapshot]:
        later = [snapshot for at, snapshot in self._snapshots if since < at <= until]
        return [self.at(max(since, 0.0)), *later]

    def at(self, moment: float) -> MetadataSnapshot:
        return next(snapshot for at, snapshot in reversed(self._snapshots) if at <= moment)


@dataclass(slots=True)
class Connection:
    jvm: SimulatedJvm

    def close(self) -> None:
        """There is nothing to free."""


class SimulatedKafkaClient(StrictAttributes, KafkaClient):
    def __init__(self, world: "World") -> None:
        super().__init__(KafkaAccess(), world.clock)
        self._world = world
        self._load = world.schedule.background_load
        self.round_trip_s = self._load.round_trip_s
        self.throttled: dict[str, tuple[str, ...]] = {}  # the settings of each throttled topic

    def _names_to_resolve(self, addresses):
        """Simulated names must not reach a real name server."""
        return []

    @contextmanager
    def open(self, address: Address, timeout: float, trips: int = 1) -> Iterator[Server]:
        """Simulate a request to the node at ``address`` that takes ``trips`` round trips.

        The caller computes the response inside the ``with`` block. Simulated time then passes for
        the return trip, so the response may be stale when the tool receives it.
        """
        node = self._node_at(address)
        until = self._clock.now() + timeout
        self._world.requests.append((self._clock.time, node.id, "kafka"))
        if self.round_trip_s:
            pooled_connection = self._pool.take(address)
            if not pooled_connection:
                trips += LOGIN_TRIPS
            elif not pooled_connection.jvm.is_responding:
                trips += LOGIN_TRIPS + 1  # one extra trip detects the broken connection
        self._sleep_or_time_out(self._request_latency_s(node, trips), until)
        while (silent_s := self._silent_s(node)) > 0:
            self._sleep_or_time_out(silent_s, until)
        if not _listens(node, address):
            raise ConnectionRefused(f"nobody listens at {joined(address)}")
        yield node
        if latency_s := self._response_latency_s(node):
            self._sleep_or_time_out(latency_s, until)
        if self.round_trip_s:
            self._pool.put(address, Connection(node.jvm))

    def _node_at(self, address: Address) -> Server:
        node_id = address[1] % 100  # the port ends in the node's id
        return self._world.servers[node_id - 1]

    def _request_latency_s(self, node: Server, trips: int) -> float:
        return REQUEST_LATENCY_S + self._response_latency_s(node) + (trips - 1) * self.round_trip_s

    def _response_latency_s(self, node: Server) -> float:
        # ``response_time_s`` delays Kafka requests only in KRaft mode. In ZooKeeper mode, it delays
        # the metrics requests.
        read_s = node.behaviour.response_time_s if self._world.is_kraft else 0.0
        return (read_s + self.round_trip_s) / 2

    def _silent_s(self, node: Server) -> float:
        """Return how much longer (s) the node stays unresponsive, given the faults so far."""
        jvm = node.jvm
        now = self._clock.now()
        until = 0.0
        if jvm.alive:
            pause = self._world.background.pause(node.id, now)
            until = max(jvm.frozen_until, pause[1] if pause else 0.0)
        return max(until, self._world.registry_unreachable_until) - now

    def _sleep_or_time_out(self, seconds: float, until: float) -> None:
        self._clock.sleep(min(seconds, until - self._clock.now()))
        if self._clock.now() >= until:
            raise KafkaUnavailable("no answer in time")

    def ask(
        self, address: Address, request: Any, timeout: float, lowest: int = 0, highest: int = 99
    ) -> Any:
        """Send a request about the lock's consumer group. Other requests have their own methods."""
        until = self._clock.now() + timeout
        with self.open(address, timeout):
            return self._world.groups.ask(address, request, until - self._clock.now())

    @contextmanager
    def _forward_to_controller(self, address: Address, timeout: float) -> Iterator[Server]:
        """Forward a request through a broker to the active controller, once there is one."""
        until = self._clock.now() + timeout
        with self.open(address, timeout) as node:
            while self._world.is_kraft and self._world.controllers.leader is None:
                self._sleep_or_time_out(FORWARD_RETRY_S, until)
            yield node

    def serves(self, addresses: Mapping[int, Address], timeout: float) -> dict[int, ListenerStatus]:
        """Ping all nodes at once. One thread per node would dominate the simulation's run time."""
        began = self._clock.now()
        until = began + timeout
        statuses = dict.fromkeys(addresses, TIMED_OUT)
        nodes = {node_id: self._node_at(address) for node_id, address in addresses.items()}
        arrivals = [
            (began + self._request_latency_s(node, PING_TRIPS), node_id)
            for node_id, node in nodes.items()
        ]
        heapify(arrivals)
        self._world.requests.append((began, tuple(addresses), "ping"))
        done_at = began
        while arrivals and arrivals[0][0] < until:
            at, node_id = heappop(arrivals)
            if at > self._clock.time:
                self._clock.sleep(at - self._clock.time)
            node = nodes[node_id]
            now = self._clock.time
            if (silent_s := self._silent_s(node)) > 0:
                heappush(arrivals, (now + silent_s, node_id))
            elif not _listens(node, addresses[node_id]):
                statuses[node_id] = ListenerStatus(
                    serves=False,
                    refused=True,
                    reason=f"nobody listens at {joined(addresses[node_id])}",
                )
            else:
                self._record_read(node)
                done_at = max(done_at, now + self._response_latency_s(node))
                if now + self._response_latency_s(node) < until:
                    statuses[node_id] = SERVING[node.is_in_kraft]
        if addresses:
            self._clock.sleep((until if arrivals else min(done_at, until)) - self._clock.time)
        return statuses

    def _record_read(self, *nodes: Server) -> None:
        # In ZooKeeper mode, ``read_at`` is the time of the last metrics request. A Kafka request
        # must not change it.
        if not self._world.is_kraft:
            return
        for node in nodes:
            self._world.proxies[node.id - 1].read_at = self._clock.now()

    def metadata_version(self, address: Address, timeout: float) -> tuple[int, int]:
        with self.open(address, timeout):
            return 25, 25

    def cluster(self, address: Address, timeout: float) -> Nodes:
        with self.open(address, timeout) as node:
            snapshot = self._snapshot_of(node)
            listed_ids = {server.id for server in self._world.nodes if server.is_broker}
            fenced = None
            # A migrating cluster runs Kafka 3.9, whose response does not list fenced brokers.
            if self._world.schedule.migrates:
                listed_ids = snapshot.members | (
                    frozenset() if node.is_in_kraft else snapshot.in_zookeeper_mode
                )
            else:
                fenced = frozenset(listed_ids - snapshot.members)
            world = self._world
            brokers = {
                node_id: _broker(node_id, world.advertised_host_of(node_id), world.racks)
                for node_id in listed_ids
            }
            return Nodes("simulated", brokers, fenced)

    def _snapshot_of(self, node: Server) -> MetadataSnapshot:
        return self._world.metadata.at(node.metadata_current_until)

    def has_metadata(self, address: Address, timeout: float) -> bool:
        with self.open(address, timeout) as node:
            return not node.awaits_metadata

    def metadata(
        self,
        address: Address,
        timeout: float,
        with_placement: bool = False,
        preferred: Collection[int] = (),
    ) -> Metadata:
        until = self._clock.now() + timeout
        with self.open(address, timeout, trips=3 if with_placement else 2) as node:
            if self._world.metadata_unreadable_until > self._clock.now():
                return Metadata(unknown="all topics: Kafka error -1")
            if node.awaits_metadata:
                require_brokers(address, listed=())
                return Metadata()  # what the tool would read, if it accepted that response
            snapshot = self._snapshot_of(node)
            background = self._background_partitions(node)
            described = [partition.as_partition(snapshot.in_sync) for partition in background]
            lagging = [partition for partition in described if partition.isr != partition.replicas]
            under_replicated = (*snapshot.under_replicated, *lagging)
            topics = _as_response([*snapshot.described, *described] if under_replicated else ())
            clients = self._world.clients
            metadata = Metadata(
                len(snapshot.partitions) + len(background),
                under_replicated,
                tuple(partition for partition in under_replicated if partition.leader is None),
                topics=self._topics(node) if with_placement else (),
                led_by_others=clients.led_by_others(preferred) if clients and preferred else (),
                coordinators=frozenset(sorted(snapshot.in_sync)[:COORDINATORS]),
                outside_isr=outside_isr(topics, under_replicated),
                without_followers=without_followers(topics, under_replicated),
                with_replicas=snapshot.with_replicas,
            )
        if self._load.metadata_decoding_s:
            self._sleep_or_time_out(self._load.metadata_decoding_s, until)
        return metadata

    def _background_partitions(self, node: Server) -> list[BackgroundPartition]:
        return self._world.background.at(node.metadata_current_until)

    def _topics(self, node: Server) -> tuple[Topic, ...]:
        snapshot = self._snapshot_of(node)
        others = (
            partition.as_topic(snapshot.in_sync) for partition in self._background_partitions(node)
        )
        return Topic("topic", snapshot.partitions, id=self._world.topic_id()), *others

    def replicas(
        self, address: Address, topics: Collection[str], timeout: float
    ) -> tuple[Topic, ...]:
        with self.open(address, timeout) as node:
            return tuple(topic for topic in self._topics(node) if topic.name in topics)

    def log_offsets(
        self,
        address: Address,
        partitions: Sequence[Partition],
        timeout: float,
        earliest: bool = False,
    ) -> dict[str, int]:
        """Return offsets for the background partitions only, as no others have logs."""
        with self.open(address, timeout) as node:
            leader_offset = round(self._clock.now() * RECORDS_PER_S)
            topics = {partition.topic for partition in partitions}
            offsets = {}
            for partition in self._background_partitions(node):
                if partition.topic in topics:
                    end = partition.log_end(node.id, leader_offset)
                    offsets[f"{partition.topic}-0"] = 0 if earliest else end
            return offsets

    def log_sizes(
        self, address: Address, partitions: Sequence[Partition], timeout: float
    ) -> dict[str, int]:
        end_offsets = self.log_offsets(address, partitions, timeout)
        return {name: offset * RECORD_SIZE for name, offset in end_offsets.items()}

    def minimums(self, address: Address, topics: Sequence[str], timeout: float) -> Minimums:
        with self.open(address, timeout) as node:
            min_isr = self._world.schedule.min_in_sync
            if min_isr is None:
                min_isr = len(self._snapshot_of(node).partitions[0].assigned) - 1
            min_isr_by_topic = {
                partition.topic: partition.min_in_sync
                for partition in self._background_partitions(node)
            }
            min_isr_by_topic["topic"] = min_isr
            return Minimums(
                {name: min_isr_by_topic[name] for name in topics if name in min_isr_by_topic}
            )

    def throttles(
        self, address: Address, topics: Sequence[str], timeout: float
    ) -> dict[str, tuple[str, ...]]:
        with self.open(address, timeout):
            return {name: self.throttled[name] for name in topics if name in self.throttled}

    def running_settings(self, address: Address, broker_id: int, timeout: float) -> RunningSettings:
        with self.open(address, timeout) as node:
            static = self._world.settings_of(node)
            defaults = {"log.retention.hours": "168", "min.insync.replicas": "1"}
            return RunningSettings(static, defaults)

    def topic_settings(
        self, address: Address, topics: Sequence[str], names: Sequence[str], timeout: float
    ) -> dict[str, dict[str, str]]:
        with self.open(address, timeout):
            return {topic: {} for topic in topics}

    def loading(self, address: Address, timeout: float) -> bool:
        with self.open(address, timeout) as node:
            return node.is_loading_coordinators

    def is_led_by_kraft(self, address: Address, timeout: float) -> bool:
        with self.open(address, timeout):
            return self._world.is_kraft

    # Requests that the active controller handles

    def quorum(self, address: Address, timeout: float) -> Quorum:
        with self._forward_to_controller(address, timeout) as node:
            if not node.is_in_kraft:
                raise KafkaUnavailable("it knows no quorum")
            self._record_read(
                *(voter for voter in self._world.controllers.voters if not voter.is_broker)
            )
            return self._world.controllers.describe()

    def reassignments(
        self, address: Address, timeout: float
    ) -> dict[tuple[str, int], Reassignment]:
        with self._forward_to_controller(address, timeout):
            now = self._clock.now()
            moves = {
                (partition.topic, 0): Reassignment(partition.adding, partition.removing)
                for partition in self._world.background.at(now)
                if partition.adding
            }
            if self._world.reassigned_until > now:
                moves["moving", 0] = Reassignment(adding=(1,), removing=())
            return moves

    def elect_preferred(
        self, address: Address, partitions: Sequence[Partition], timeout: float
    ) -> None:
        with self._forward_to_controller(address, timeout):
            # Only the partitions of the simulated clients need an election. All other partitions
            # are led by their first replica.
            if self._world.clients:
                self._world.clients.elect(partitions)


@cache
def _broker(node_id: int, host: str, racks: int) -> Broker:
    rack = f"rack{(node_id - 1) % racks}" if racks else ""
    return Broker(node_id, host, rack, port=BROKER_PORT_BASE + node_id)


def _listens(node: Server, address: Address) -> bool:
    if address[0] == "localhost":
        return False
    return node.has_open_port if address[1] < CONTROLLER_PORT_BASE else node.jvm.is_responding


class Groups(FakeGroups):
    """The coordinator of the consumer group that serves as the lock.

    It is the first broker that has an in-sync replica of the group's state.
    """

    def __init__(self, world: "World") -> None:
        super().__init__(world.clock)  # type: ignore[arg-type]
        self._nodes = {
            (world.name_of(node.id), BROKER_PORT_BASE + node.id): node
            for node in world.nodes
            if node.is_broker
        }
        self.addresses = list(self._nodes)
        self.coordinator = self.addresses[0]

    def follow(self) -> None:
        """Move the coordinator to another broker if the current one is no longer in sync."""
        in_sync = [address for address, node in self._nodes.items() if node.in_sync]
        if in_sync and self.coordinator not in in_sync:
            self.move_coordinator(self._nodes[in_sync[0]].behaviour.coordinator_load_s, in_sync[0])

    def _wait(self) -> None:
        self.clock.sleep(COORDINATOR_POLL_S)


class ConnectionRefused(KafkaUnavailable):
    """The connection was refused, because nothing listens at the address."""


class RecordingRegistry(StrictAttributes):
    """A mixin for both real registries that tells the world when the tool observes one node."""

    _world: "World"
    members: dict[int, Broker]

    def connect_initially(self, world: "World") -> None:
        self._world = world
        self.connect()
        self.members = self.brokers()

    def observe(self, ids: Collection[int], timeout: float | None = None) -> dict[int, Membership]:
        if len(ids) == 1 and max(ids) <= len(self._world.servers):
            self._world.record_reason_not_to_start(next(iter(ids)) - 1)
        return super().observe(ids, timeout)


class Registry(RecordingRegistry, Kraft):
    """The tool's real KRaft registry, already connected and with the members loaded."""

    def __init__(self, world: "World") -> None:
        bootstrap = [
            (f"n{node.id}", BROKER_PORT_BASE + node.id) for node in world.nodes if node.is_broker
        ]
        super().__init__(bootstrap, SimulatedKafkaClient(world), world.clock)
        self.connect_initially(world)

    def offset_source(self) -> OffsetSource:
        return SimulatedOffsets(self, self._world)


class RequestLog(StrictAttributes):
    """The world's record of the requests to one KRaft node, in place of a `Proxy`."""

    is_faulty = False

    def __init__(self) -> None:
        self.read_at = 0.0
        # The number of health checks that the node responded to since the last stop.
        self.fresh_responses = 0
