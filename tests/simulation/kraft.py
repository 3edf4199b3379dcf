"""The Kafka protocol responses of brokers and controllers.

Each node responds from its own view of the metadata, which may be stale. The tool's real code
interprets the responses.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache, cached_property
from heapq import heapify, heappop, heappush
from typing import TYPE_CHECKING, Any

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import RunningSettings
from kafka_rolling_restart.model.cluster_state import Partition, Quorum, Replicas, Topic
from kafka_rolling_restart.model.membership import ListenerStatus, Membership
from kafka_rolling_restart.registry.base import Address, OffsetSource, joined
from kafka_rolling_restart.registry.kafka.client import (
    KafkaClient,
    KafkaUnavailable,
    Metadata,
    Minimums,
    Nodes,
    Reassignment,
)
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
ANSWER_S = 0.02  # the time for a request to arrive, including authentication
PING_TRIPS, LOGIN_TRIPS = 3, 6  # TCP, TLS and ApiVersions; then SaslHandshake, and two for SCRAM
COORDINATORS = 6  # the number of brokers that lead partitions of __consumer_offsets
SERVING = {is_kraft: ListenerStatus(True, is_kraft=is_kraft) for is_kraft in (False, True)}
NO_ANSWER = ListenerStatus(False, False, "no answer in time")
STEP_S = 0.05  # the polling interval of the group coordinator
ELECTION_S = 0.25  # the interval between attempts to forward a request to the controller


class MetadataSnapshot:
    """A snapshot of the metadata: the members, and which replicas are in sync.

    It also records which brokers can really serve at that moment, regardless of the metadata.
    """

    def __init__(self, nodes: Sequence[Server], copies: int) -> None:
        brokers = [one for one in nodes if one.is_broker]
        self.members = frozenset(one.id for one in brokers if one.czxid is not None)
        self.of_zookeeper = frozenset(one.id for one in brokers if one.was_never_in_kraft)
        self.serving = frozenset(one.id for one in brokers if one.has_open_port and not one.frozen)
        self.in_sync = frozenset(one.id for one in brokers if one.in_sync)
        self._ids, self._copies = [one.id for one in brokers], copies

    def same_as(self, other: "MetadataSnapshot") -> bool:
        names = ("members", "of_zookeeper", "serving", "in_sync")
        return all(getattr(self, name) == getattr(other, name) for name in names)

    @cached_property
    def partitions(self) -> tuple[Replicas, ...]:
        return tuple(
            Replicas(assigned, tuple(one for one in assigned if one in self.in_sync))
            for assigned in _placed(self._ids, self._copies)
        )

    @cached_property
    def under_replicated(self) -> tuple[Partition, ...]:
        return tuple(
            Partition("topic", number, one.assigned, one.in_sync, next(iter(one.in_sync), None))
            for number, one in enumerate(self.partitions)
            if one.in_sync != one.assigned
        )


def _placed(ids: list[int], copies: int) -> list[tuple[int, ...]]:
    if not copies:
        return [tuple(ids)]
    ring = ids * copies
    return [tuple(sorted({*ring[first : first + copies]})) for first in range(len(ids))]


class MetadataHistory(StrictAttributes):
    """Every version of the metadata, with the time when it took effect."""

    def __init__(self, nodes: Sequence[Server], copies: int) -> None:
        self._nodes, self._copies = nodes, copies
        self._views = [(0.0, MetadataSnapshot(nodes, copies))]

    def note(self, now: float) -> None:
        view = MetadataSnapshot(self._nodes, self._copies)
        if not view.same_as(self._views[-1][1]):
            self._views.append((now, view))

    def between(self, since: float, until: float) -> list[MetadataSnapshot]:
        later = [view for at, view in self._views if since < at <= until]
        return [self.at(max(since, 0.0)), *later]

    def at(self, moment: float) -> MetadataSnapshot:
        return next(view for at, view in reversed(self._views) if at <= moment)


@dataclass(slots=True)
class Connection:
    jvm: SimulatedJvm

    def close(self) -> None:
        """There is nothing to free."""


class SimulatedKafkaClient(StrictAttributes, KafkaClient):
    def __init__(self, world: "World") -> None:
        super().__init__(KafkaAccess(), world.clock)
        self._world, self._load = world, world.schedule.background_load
        self.round_trip_s = self._load.round_trip_s
        self.throttled: dict[str, tuple[str, ...]] = {}  # the settings of each throttled topic

    @contextmanager
    def open(self, address: Address, timeout: float, trips: int = 1) -> Iterator[Server]:
        """Simulate a request to the node at ``address`` that takes ``trips`` round trips.

        The block computes the response, which then ages while it travels back to the tool.
        """
        node = self._world.servers[address[1] % 100 - 1]
        until = self._clock.now() + timeout
        self._world.requests.append((self._clock.time, node.id, "kafka"))
        if self.round_trip_s:
            kept = self._pool.take(address)
            trips += 0 if kept and kept.jvm.is_responding else LOGIN_TRIPS + bool(kept)
        self._pass(self._request_latency_s(node, trips), until)
        while (silent_s := self._silent_s(node)) > 0:
            self._pass(silent_s, until)
        if not _listens(node, address):
            raise ConnectionRefused(f"nobody listens at {joined(address)}")
        yield node
        if way_back := self._response_latency_s(node):
            self._pass(way_back, until)
        if self.round_trip_s:
            self._pool.put(address, Connection(node.jvm))

    def _request_latency_s(self, node: Server, trips: int) -> float:
        return ANSWER_S + self._response_latency_s(node) + (trips - 1) * self.round_trip_s

    def _response_latency_s(self, node: Server) -> float:
        # With ZooKeeper, ``read`` is the latency of the metrics instead.
        read_s = node.behaviour.response_time_s if self._world.is_kraft else 0.0
        return (read_s + self.round_trip_s) / 2

    def _silent_s(self, node: Server) -> float:
        """Return how much longer (s) the node stays unresponsive, given the faults so far."""
        life, now = node.jvm, self._clock.now()
        until = 0.0
        if life.alive:
            pause = self._world.background.pause(node.id, now)
            until = max(life.frozen_until, pause[1] if pause else 0.0)
        return max(until, self._world.registry_unreachable_until) - now

    def _pass(self, seconds: float, until: float) -> None:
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
                self._pass(ELECTION_S, until)
            yield node

    def serves(self, addresses: Mapping[int, Address], timeout: float) -> dict[int, ListenerStatus]:
        """Ping all nodes at once. One thread per node would dominate the simulation's run time."""
        began, servers = self._clock.now(), self._world.servers
        until, answers = began + timeout, dict.fromkeys(addresses, NO_ANSWER)
        nodes = {key: servers[address[1] % 100 - 1] for key, address in addresses.items()}
        due = [
            (began + self._request_latency_s(node, PING_TRIPS), key) for key, node in nodes.items()
        ]
        heapify(due)
        self._world.requests.append((began, tuple(addresses), "ping"))
        done_at = began
        while due and due[0][0] < until:
            at, key = heappop(due)
            if at > self._clock.time:
                self._clock.sleep(at - self._clock.time)
            node, now = nodes[key], self._clock.time
            if (silent_s := self._silent_s(node)) > 0:
                heappush(due, (now + silent_s, key))
            elif not _listens(node, addresses[key]):
                answers[key] = ListenerStatus(
                    False, True, f"nobody listens at {joined(addresses[key])}"
                )
            else:
                self._note(node)
                done_at = max(done_at, now + self._response_latency_s(node))
                if now + self._response_latency_s(node) < until:
                    answers[key] = SERVING[node.is_in_kraft]
        if addresses:
            self._clock.sleep((until if due else min(done_at, until)) - self._clock.time)
        return answers

    def _note(self, *nodes: Server) -> None:
        # With ZooKeeper, reading the metrics sets ``read_at``.
        for node in nodes if self._world.is_kraft else ():
            self._world.proxies[node.id - 1].read_at = self._clock.now()

    def metadata_version(self, address: Address, timeout: float) -> tuple[int, int]:
        with self.open(address, timeout):
            return 25, 25

    def cluster(self, address: Address, timeout: float) -> Nodes:
        with self.open(address, timeout) as node:
            view = self._view(node)
            known = {one.id for one in self._world.nodes if one.is_broker}
            fenced = None
            if self._world.schedule.migrates:  # Kafka 3.9
                known = view.members | (frozenset() if node.is_in_kraft else view.of_zookeeper)
            else:
                fenced = frozenset(known - view.members)
            world = self._world
            brokers = {key: _broker(key, world.name_of(key), world.racks) for key in known}
            return Nodes("simulated", brokers, fenced)

    def _view(self, node: Server) -> MetadataSnapshot:
        return self._world.metadata.at(node.metadata_current_until)

    def metadata(
        self,
        address: Address,
        timeout: float,
        with_placement: bool = False,
        preferred: Collection[int] = (),
    ) -> Metadata:
        until = self._clock.now() + timeout
        with self.open(address, timeout, trips=2 + with_placement) as node:
            if self._world.metadata_unreadable_until > self._clock.now():
                return Metadata(unknown="all topics: Kafka error -1")
            view, extras = self._view(node), self._extras(node)
            more = [extra.as_partition(view.in_sync) for extra in extras]
            behind = (*view.under_replicated, *(p for p in more if p.isr != p.replicas))
            clients = self._world.clients
            metadata = Metadata(
                len(view.partitions) + len(extras),
                behind,
                tuple(partition for partition in behind if partition.leader is None),
                topics=self._topics(node) if with_placement else (),
                led_by_others=clients.led_by_others(preferred) if clients and preferred else (),
                coordinators=frozenset(sorted(view.in_sync)[:COORDINATORS]),
            )
        if self._load.metadata_decoding_s:
            self._pass(self._load.metadata_decoding_s, until)
        return metadata

    def _extras(self, node: Server) -> list[BackgroundPartition]:
        return self._world.background.at(node.metadata_current_until)

    def _topics(self, node: Server) -> tuple[Topic, ...]:
        view = self._view(node)
        others = (extra.as_topic(view.in_sync) for extra in self._extras(node))
        return Topic("topic", view.partitions, id=self._world.topic_id()), *others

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
            end = round(self._clock.now() * RECORDS_PER_S)
            return {
                f"{extra.topic}-0": 0
                if earliest
                else end - extra.lag * (node.id in extra.out_of_sync)
                for extra in self._extras(node)
                if any(partition.topic == extra.topic for partition in partitions)
            }

    def log_sizes(
        self, address: Address, partitions: Sequence[Partition], timeout: float
    ) -> dict[str, int]:
        ends = self.log_offsets(address, partitions, timeout)
        return {name: end * RECORD_SIZE for name, end in ends.items()}

    def minimums(self, address: Address, topics: Sequence[str], timeout: float) -> Minimums:
        with self.open(address, timeout) as node:
            least = self._world.schedule.min_in_sync
            if least is None:
                least = len(self._view(node).partitions[0].assigned) - 1
            known = {extra.topic: extra.min_in_sync for extra in self._extras(node)}
            known["topic"] = least
            return Minimums({name: known[name] for name in topics if name in known})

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
            self._note(*(one for one in self._world.controllers.voters if not one.is_broker))
            return self._world.controllers.describe()

    def reassignments(
        self, address: Address, timeout: float
    ) -> dict[tuple[str, int], Reassignment]:
        with self._forward_to_controller(address, timeout):
            now = self._clock.now()
            moves = {
                (extra.topic, 0): Reassignment(extra.adding, extra.removing)
                for extra in self._world.background.at(now)
                if extra.adding
            }
            if self._world.reassigned_until > now:
                moves["moving", 0] = Reassignment((1,), ())
            return moves

    def elect_preferred(
        self, address: Address, partitions: Sequence[Partition], timeout: float
    ) -> None:
        with self._forward_to_controller(address, timeout):
            if self._world.clients:  # all other partitions are led by their first replica
                self._world.clients.elect(partitions)


@cache
def _broker(node_id: int, host: str, racks: int) -> Broker:
    return Broker(
        node_id, host, f"rack{(node_id - 1) % racks}" if racks else "", BROKER_PORT_BASE + node_id
    )


def _listens(node: Server, address: Address) -> bool:
    return node.has_open_port if address[1] < CONTROLLER_PORT_BASE else node.jvm.is_responding


class Groups(FakeGroups):
    """The coordinator of the consumer group that serves as the lock.

    It is the first broker that has an in-sync replica of the group's state.
    """

    def __init__(self, world: "World") -> None:
        super().__init__(world.clock)  # type: ignore[arg-type]
        self._nodes = {
            (world.name_of(one.id), BROKER_PORT_BASE + one.id): one
            for one in world.nodes
            if one.is_broker
        }
        self.addresses = list(self._nodes)
        self.coordinator = self.addresses[0]

    def follow(self) -> None:
        """Move the coordinator to another broker if the current one is no longer in sync."""
        in_sync = [address for address, one in self._nodes.items() if one.in_sync]
        if in_sync and self.coordinator not in in_sync:
            self.move_coordinator(self._nodes[in_sync[0]].behaviour.coordinator_load_s, in_sync[0])

    def _wait(self) -> None:
        self.clock.sleep(STEP_S)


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
            (f"n{one.id}", BROKER_PORT_BASE + one.id) for one in world.nodes if one.is_broker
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
        self.fresh_responses = (
            0  # the number of health checks that it responded to since the last stop
        )
