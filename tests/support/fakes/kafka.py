"""A node that speaks enough of Kafka's protocol for tests and benchmarks, on a loopback address.

It decodes requests and encodes responses with kafka-python's own message classes, so the code under
test is not checked against itself. All nodes in a process share one thread, so a thousand of them
are cheap.
"""

import asyncio
import socket
import ssl
import struct
import threading
import traceback
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import cache, cached_property
from types import TracebackType
from typing import Any

import kafka.errors as kafka_errors
from kafka.protocol import admin
from kafka.protocol.admin import cluster, groups
from kafka.protocol.api_header import ResponseClassRegistry
from kafka.protocol.consumer import ListOffsetsRequest, group
from kafka.protocol.metadata import ApiVersionsRequest, FindCoordinatorRequest, MetadataRequest
from kafka.protocol.producer import ProduceRequest
from kafka.protocol.sasl import SaslAuthenticateRequest, SaslHandshakeRequest

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.network import Resolver
from kafka_rolling_restart.registry.base import Address
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.support.strict import StrictAttributes

LOG_END = 500  # the log end offset of the quorum leader
NOW_MS = 1_000_000  # the current time on the quorum leader
# Constants of the Kafka protocol
TOPIC_RESOURCE = 2
BROKER_RESOURCE = 4
DYNAMIC_TOPIC_CONFIG = 1
DYNAMIC_DEFAULT_BROKER_CONFIG = 3
STATIC_BROKER_CONFIG = 4
CONSUMER_REPLICA_ID = -1
DEBUGGING_REPLICA_ID = -2
LATEST_TIMESTAMP = -1
EARLIEST_TIMESTAMP = -2
PLAIN = "PLAIN"
UNKNOWN_TOPIC = "UNKNOWN_TOPIC_OR_PARTITION"
# The highest version of each request, as in Kafka 4.1.1.
VERSIONS: dict[Any, int] = {
    ApiVersionsRequest: 4,
    MetadataRequest: 13,
    cluster.DescribeClusterRequest: 2,
    cluster.DescribeQuorumRequest: 2,
    groups.ListGroupsRequest: 5,
    admin.ListPartitionReassignmentsRequest: 0,
    FindCoordinatorRequest: 6,
    groups.DescribeGroupsRequest: 6,
    group.JoinGroupRequest: 9,
    group.SyncGroupRequest: 5,
    group.HeartbeatRequest: 4,
    group.LeaveGroupRequest: 5,
    SaslHandshakeRequest: 1,
    SaslAuthenticateRequest: 2,
    admin.DescribeConfigsRequest: 4,
    group.OffsetCommitRequest: 10,
    group.OffsetFetchRequest: 10,
    admin.ElectLeadersRequest: 2,
    ProduceRequest: 13,
    ListOffsetsRequest: 10,
    cluster.DescribeLogDirsRequest: 4,
    admin.DescribeAclsRequest: 3,
}
REQUESTS = {request.API_KEY: request for request in VERSIONS}


def code_of(name: str) -> int:
    """Return the error code for a Kafka error name or a string of digits, or 0 for ""."""
    if not name or name.isdigit():
        return int(name or 0)
    codes = [
        number
        for number, error in kafka_errors.kafka_errors.items()
        if getattr(error, "message", "") == name
    ]
    return int(codes[0])


@dataclass(frozen=True)
class FakePartition:
    """A partition as a Metadata response describes it. A ``leader`` of -1 means no leader."""

    replicas: tuple[int, ...]
    isr: tuple[int, ...]
    leader: int
    error: str = ""
    offline: tuple[int, ...] = ()


@dataclass(frozen=True)
class FakeReplica:
    """A replica of the metadata quorum. Times are in ms, and -1 means never."""

    id: int
    log_end: int = 100
    caught_up_ms: int = -1
    directory_id: str | None = None  # None is sent as the zero ID, which static voters have


@dataclass(frozen=True)
class FakeLog:
    """The log of a replica: its offsets, and its size in bytes."""

    start: int
    end: int
    size: int = 0


@dataclass(frozen=True)
class FakeConsumerGroup:
    """An application's group, and its committed offsets by topic and partition."""

    coordinator: int
    offsets: Mapping[tuple[str, int], int] = field(default_factory=dict)
    state: str = "Stable"
    protocol_type: str = "consumer"
    error: str = ""  # the error that OffsetFetch returns


@dataclass
class FakeState(StrictAttributes):
    """The state that one node, or several that share it, respond from.

    A test may change it at any time. To change ``topics``, assign a new dict while the old one
    still exists, because the encoded response is cached by the dict's id.

    ``errors`` maps a request name to its error, such as ``{"ListGroups": "..."}``. ``versions``
    maps a request name to its highest version, or to -1 if it is unsupported. ``behaviour`` is "",
    or what the node does instead of responding (see `FakeKafka`).
    """

    cluster_id: str = "fake-cluster"
    brokers: tuple[Broker, ...] = (Broker(1, "127.0.0.1", port=1),)
    fenced: frozenset[int] = frozenset()
    topics: dict[str, tuple[FakePartition, ...]] = field(default_factory=dict)
    topic_errors: dict[str, str] = field(default_factory=dict)
    logs: dict[tuple[str, int], FakeLog] = field(default_factory=dict)  # by topic and partition
    auto_created: list[str] = field(default_factory=list)  # topics that a request would create
    # min.insync.replicas by topic, or the error to return instead.
    min_isr: dict[str, int | str] = field(default_factory=dict)
    configs: dict[str, dict[str, str]] = field(default_factory=dict)  # other settings, by topic
    # The synonyms of each broker setting, each as (name, value, source).
    broker_settings: dict[str, list[tuple[str, str | None, int]]] = field(default_factory=dict)
    # The value of a broker setting, if it is not that of its first synonym.
    values_in_effect: dict[str, str | None] = field(default_factory=dict)
    # Each topic's settings other than min.insync.replicas, each as (value, source).
    topic_settings: dict[str, dict[str, tuple[str, int]]] = field(default_factory=dict)
    # Topics that inherit min.insync.replicas from the brokers.
    inherits_min_isr: set[str] = field(default_factory=set)
    has_cluster_min_isr: set[str] = field(default_factory=set)
    # Ongoing reassignments by topic and partition: the adding and the removing replicas.
    reassignments: dict[str, dict[int, tuple[list[int], list[int]]]] = field(default_factory=dict)
    acls: dict[str, int] = field(default_factory=dict)  # the pattern type of each ACL, by topic
    other_topics: str = UNKNOWN_TOPIC  # the error for a requested topic that does not exist
    leader: int = -1
    # Controller ids for the next Metadata responses, one each. After those, ``leader`` is used.
    next_controller_ids: list[int] = field(default_factory=list)
    epoch: int = 1
    voters: tuple[FakeReplica, ...] = ()
    observers: tuple[FakeReplica, ...] = ()
    controllers: dict[int, Address] = field(default_factory=dict)
    groups: Any = None  # the `FakeGroups` that this node coordinates
    consumer_groups: dict[str, FakeConsumerGroup] = field(default_factory=dict)
    # Returns a number of records to add to every high watermark and committed offset.
    written: Callable[[], int] = lambda: 0
    users: dict[str, str] | None = None
    mechanisms: tuple[str, ...] = (PLAIN, "SCRAM-SHA-256")  # offered if there are users
    errors: dict[str, str] = field(default_factory=dict)
    versions: dict[str, int] = field(default_factory=dict)
    delay_s: float = 0.0
    behaviour: str = ""
    payload: bytes = b""
    elections: list[dict[str, list[int]]] = field(default_factory=list)  # one for each request
    requests: list[str] = field(default_factory=list)
    # Like ``requests``, with the host that received each request.
    request_hosts: list[tuple[str, str]] = field(default_factory=list)
    _encoded: tuple[object, bytes] | None = field(default=None, repr=False)

    def all_topics(self, version: int, encode: Callable[[], bytes]) -> bytes:
        """Return the Metadata response for all topics.

        Encoding 100,000 partitions takes 0.7 s, so the response is cached for each dict of topics.
        All nodes that share this state also share the cache.
        """
        cache_key = (
            version,
            self.brokers,
            id(self.topics),
            self.topic_errors.copy(),
            self.leader,
            self.errors.get("Metadata"),
            self.cluster_id,
        )
        if self._encoded is None or self._encoded[0] != cache_key:
            self._encoded = (cache_key, encode())
        return self._encoded[1]


class FakeKafka(StrictAttributes):
    """One node. Use it as a context manager; ``address`` is where it listens.

    ``state.behaviour`` makes it misbehave: "silent" reads but never responds, "close" disconnects,
    "payload" sends ``state.payload`` and disconnects, and "trickle" sends the payload and then one
    byte at a time.
    """

    def __init__(
        self,
        state: FakeState | None = None,
        host: str = "127.0.0.1",
        port: int = 0,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self.state = state or FakeState()
        self._host = host
        self._port = port
        self._tls = tls
        self._server: asyncio.Server | None = None
        self._open: set[asyncio.StreamWriter] = set()
        self.session: type[Session] = Session

    def __enter__(self) -> "FakeKafka":
        self.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.stop()

    @property
    def address(self) -> Address:
        """Where it listens."""
        return self._host, self._port

    def start(self) -> None:
        """Start listening, on the same port as before if the node is restarted."""

        async def listen() -> asyncio.Server:
            return await asyncio.start_server(
                self._serve_connection, self._host, self._port, ssl=self._tls, backlog=1024
            )

        self._server = _in_loop(listen)
        self._port = self._server.sockets[0].getsockname()[1]

    def stop(self) -> None:
        """Stop listening, and hang up."""

        async def close_listener() -> None:
            if self._server is not None:
                self._server.close()

        _in_loop(close_listener)
        self.hang_up()

    def hang_up(self) -> None:
        """Close all connections, as a restart does."""

        async def abort_connections() -> None:
            for writer in list(self._open):
                writer.transport.abort()

        _in_loop(abort_connections)

    async def _serve_connection(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        self._open.add(writer)
        session = self.session(self)
        try:
            while True:
                (size,) = struct.unpack(">i", await reader.readexactly(4))
                request = await reader.readexactly(size)
                await asyncio.sleep(self.state.delay_s)
                if self.state.behaviour:
                    await self._misbehave(reader, writer)
                    return
                response = session.answer(request)
                if response is None:
                    return
                writer.write(struct.pack(">i", len(response)) + response)
                await writer.drain()
        except (asyncio.IncompleteReadError, ConnectionError):
            return
        except Exception:  # a bug in this fake, which should be visible in the test output
            traceback.print_exc()
        finally:
            self._open.discard(writer)
            writer.close()

    async def _misbehave(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        behaviour = self.state.behaviour
        if behaviour in ("payload", "trickle"):
            writer.write(self.state.payload)
            await writer.drain()
        if behaviour == "silent":
            await reader.read()
        while behaviour == "trickle":
            writer.write(b"\0")
            await writer.drain()
            await asyncio.sleep(0.05)


class FakeCluster(StrictAttributes):
    """Brokers 1 to ``count`` and controllers 101 to 103.

    With ``combined``, the first three brokers are the voters instead. Node N listens at 127.0.0.N,
    and knows all other nodes.
    """

    def __init__(self, count: int = 3, combined: bool = False) -> None:
        ids = range(1, count + 1)
        voters = (1, 2, 3) if combined else (101, 102, 103)
        self.nodes = {node_id: FakeKafka(host=f"127.0.0.{node_id}") for node_id in {*ids, *voters}}
        for node in self.nodes.values():
            node.start()
        addresses = {node_id: node.address for node_id, node in self.nodes.items()}
        self.request_hosts: list[tuple[str, str]] = []
        self._cut_off: set[int] = set()
        self.set_state(
            request_hosts=self.request_hosts,
            brokers=tuple(
                Broker(
                    node_id,
                    host=addresses[node_id][0],
                    rack=f"r{node_id}",
                    port=addresses[node_id][1],
                )
                for node_id in ids
            ),
            leader=voters[0],
            voters=tuple(FakeReplica(node_id, LOG_END, NOW_MS) for node_id in voters),
            observers=tuple(
                FakeReplica(node_id, LOG_END, NOW_MS) for node_id in ids if node_id not in voters
            ),
            controllers={node_id: addresses[node_id] for node_id in voters},
            topics={"t": (FakePartition(replicas=(1, 2, 3), isr=(1, 2, 3), leader=1),) * 60},
        )

    def __enter__(self) -> "FakeCluster":
        return self

    def __exit__(self, *_error: object) -> None:
        for node in self.nodes.values():
            node.stop()

    @property
    def state(self) -> FakeState:
        """The first broker's state. The other nodes match it unless a test has changed them."""
        return self.nodes[1].state

    @property
    def cut_off(self) -> set[int]:
        """The nodes that a `client` cannot reach, not even on connections that it has open."""
        return self._cut_off

    @cut_off.setter
    def cut_off(self, ids: set[int]) -> None:
        self._cut_off = ids
        for node_id in ids:
            self.nodes[node_id].hang_up()

    def client(self, clock: Any) -> KafkaClient:
        """Return a client whose connections to the nodes in `cut_off` time out on this clock."""

        def connect(address: Address, timeout: float) -> socket.socket:
            if not address[0].startswith("127."):  # no name may reach the real resolver
                raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
            if any(address == self.nodes[node_id].address for node_id in self.cut_off):
                clock.sleep(timeout)
                raise TimeoutError("no connection")
            return Resolver().connect(address, timeout)

        return KafkaClient(KafkaAccess(), clock, connect)

    def set_state(self, *ids: int, **values: Any) -> None:
        """Update the state of these nodes, or of all nodes if no ids are given."""
        for node_id in ids or self.nodes:
            for name, value in values.items():
                setattr(self.nodes[node_id].state, name, value)
            # A real node must restart to change its API versions, and a restart closes its
            # connections.
            if "versions" in values:
                self.nodes[node_id].hang_up()

    def set_quorum_position(
        self, id: int, log_end: int = LOG_END, caught_up_ms: int = NOW_MS
    ) -> None:
        """Set a node's log end offset and last caught-up time in the quorum."""
        for kind in ("voters", "observers"):
            updated = FakeReplica(id, log_end, caught_up_ms)
            replicas = tuple(
                updated if replica.id == id else replica for replica in getattr(self.state, kind)
            )
            self.set_state(**{kind: replicas})

    def remove_brokers(self, *ids: int) -> None:
        """Remove these brokers from the metadata of all nodes."""
        self.set_state(
            brokers=tuple(broker for broker in self.state.brokers if broker.id not in ids)
        )

    def keep_in_zookeeper_mode(self, *ids: int) -> None:
        """Simulate Kafka 3.9, with these brokers in ZooKeeper mode and the others in KRaft mode."""
        self.set_state(versions={"DescribeCluster": 1}, next_controller_ids=[1, 2, 3] * 2000)
        if ids:
            self.set_state(*ids, versions={"DescribeCluster": 1, "DescribeQuorum": -1})

    def recipients_of(self, request_name: str) -> list[int]:
        """Return the ids of the nodes that received this kind of request."""
        return [
            int(host.rpartition(".")[2])
            for name, host in self.request_hosts
            if name == request_name
        ]


class Session(StrictAttributes):
    """One connection: its authentication state, and the request handlers."""

    def __init__(self, node: FakeKafka) -> None:
        self._node = node
        self._state = node.state
        self._logged_in = False
        self._mechanism = ""

    def answer(self, data: bytes) -> bytes | None:
        """Return the response to a request, or None to close the connection."""
        key, version, correlation = struct.unpack_from(">hhi", data)
        kind = REQUESTS.get(key)
        if kind is None or version > self._max_version(kind):
            return None
        request = kind.decode(data, version=version, header=True)
        request.API_VERSION = version
        name = kind.name.removesuffix("Request")
        self._state.requests.append(name)
        self._state.request_hosts.append((name, self._node.address[0]))
        allowed_before_login = name in ("ApiVersions", "SaslHandshake", "SaslAuthenticate")
        if self._state.users is not None and not self._logged_in and not allowed_before_login:
            return None
        if name == "Metadata" and request.topics is None:
            body = self._state.all_topics(version, lambda: self._encoded_metadata(request, version))
            tags = b"\0" if version >= 9 else b""
            return struct.pack(">i", correlation) + tags + body
        fields = {"error_code": self._error(name), **self.body(name, request)}
        response = _message(ResponseClassRegistry.get_response_class(request.header), fields)
        response.API_VERSION = version
        response.with_header(correlation_id=correlation)
        return bytes(response.encode(header=True))

    def _encoded_metadata(self, request: Any, version: int) -> bytes:
        kind = ResponseClassRegistry.get_response_class(request.header)
        fields = {"error_code": self._error("Metadata"), **self.body("Metadata", request)}
        return bytes(_message(kind, fields).encode(version=version))

    def body(self, name: str, request: Any) -> Mapping[str, Any]:
        """Return the fields of a response. Omitted fields get Kafka's defaults."""
        if group_handler := getattr(self._state.groups, f"answer_{name}", None):
            return vars(group_handler(self._state.groups.coordinator, request, 10.0))
        handler = getattr(self, f"_{_snake_case(name)}", None)
        return handler(request) if handler else {}

    def _max_version(self, kind: Any) -> int:
        return self._state.versions.get(kind.name.removesuffix("Request"), VERSIONS[kind])

    def _error(self, name: str) -> int:
        return code_of(self._state.errors.get(name, ""))

    def _api_versions(self, _request: Any) -> Any:
        max_versions = {kind.API_KEY: self._max_version(kind) for kind in VERSIONS}
        return {
            "api_keys": [
                {"api_key": key, "min_version": 0, "max_version": highest}
                for key, highest in max_versions.items()
                if highest >= 0
            ]
        }

    def _sasl_handshake(self, request: Any) -> Any:
        self._mechanism = request.mechanism
        if self._state.users is None:
            return {"error_code": code_of("ILLEGAL_SASL_STATE"), "mechanisms": []}
        offered = list(self._state.mechanisms)
        error = "" if request.mechanism in offered else "UNSUPPORTED_SASL_MECHANISM"
        return {"error_code": code_of(error), "mechanisms": offered}

    def _sasl_authenticate(self, request: Any) -> Any:
        # This fake never completes SCRAM. It sends a challenge with an iteration count of 1, which
        # is too weak for a client to trust.
        if self._mechanism != PLAIN:
            nonce = bytes(request.auth_bytes).rpartition(b"r=")[2]
            return {"auth_bytes": b"r=" + nonce + b"x,s=c2FsdA==,i=1"}
        _, user, password = bytes(request.auth_bytes).decode().split("\0")
        self._logged_in = (self._state.users or {}).get(user) == password
        if self._logged_in:
            return {"auth_bytes": b""}
        message = "Authentication failed: Invalid username or password" if password else None
        return {"error_code": code_of("SASL_AUTHENTICATION_FAILED"), "error_message": message}

    def _metadata(self, request: Any) -> Any:
        topics = self._state.topics if request.topics is None else {}
        errors = self._state.topic_errors
        if request.topics is not None:
            requested_names = [topic.name for topic in request.topics]
            errors = {
                name: errors.get(name, self._missing_topic_error(name)) for name in requested_names
            }
            topics = {
                name: self._state.topics[name]
                for name in requested_names
                if name in self._state.topics
            }
            errors = {name: error for name, error in errors.items() if name not in topics}
            if request.API_VERSION < 4 or request.allow_auto_topic_creation:
                self._state.auto_created += errors
        controller_id = self._state.leader
        if self._state.next_controller_ids:
            controller_id = self._state.next_controller_ids.pop(0)
        return {
            "brokers": [
                {
                    "node_id": broker.id,
                    "host": broker.host,
                    "port": broker.port,
                    "rack": broker.rack or None,
                }
                for broker in self._state.brokers
                if broker.id not in self._state.fenced
            ],
            "cluster_id": self._state.cluster_id,
            "controller_id": controller_id,
            "topics": [
                *(topic_of(name, partitions) for name, partitions in topics.items()),
                *(topic_of(name, (), error) for name, error in errors.items()),
            ],
        }

    def _missing_topic_error(self, name: str) -> str:
        """Return the error for a requested topic that does not exist."""
        return UNKNOWN_TOPIC if name == "__consumer_offsets" else self._state.other_topics

    def _list_offsets(self, request: Any) -> Any:
        def offset(topic: str, partition: Any) -> Any:
            log = self._state.logs.get((topic, partition.partition_index))
            fields = {"partition_index": partition.partition_index, "offset": -1}
            is_consumer = request.replica_id == CONSUMER_REPLICA_ID
            if is_consumer and self._leads(topic, partition.partition_index):
                return {**fields, "offset": (log.end if log else 0) + self._state.written()}
            # A follower returns offsets only if it has the log and the request uses the debugging
            # replica id.
            if log is None or request.replica_id != DEBUGGING_REPLICA_ID:
                error = "NOT_LEADER_FOR_PARTITION" if topic in self._state.topics else UNKNOWN_TOPIC
                return {**fields, "error_code": code_of(error)}
            offsets = {LATEST_TIMESTAMP: log.end, EARLIEST_TIMESTAMP: log.start}
            return {**fields, "offset": offsets[partition.timestamp]}

        topics = [
            {
                "name": topic.name,
                "partitions": [offset(topic.name, partition) for partition in topic.partitions],
            }
            for topic in request.topics
        ]
        return {"topics": topics}

    @cached_property
    def _broker_id(self) -> int | None:
        ids = {(broker.host, broker.port): broker.id for broker in self._state.brokers}
        return ids.get(self._node.address)

    def _leads(self, topic: str, number: int) -> bool:
        partitions = self._state.topics.get(topic, ())
        return number < len(partitions) and partitions[number].leader == self._broker_id

    def _list_groups(self, request: Any) -> Any:
        states = request.states_filter if request.API_VERSION >= 4 else ()
        listed = [
            {
                "group_id": name,
                "protocol_type": consumer_group.protocol_type,
                "group_state": consumer_group.state,
            }
            for name, consumer_group in self._state.consumer_groups.items()
            if consumer_group.coordinator == self._broker_id
            and (not states or consumer_group.state in states)
        ]
        return {"groups": listed}

    def _offset_fetch(self, request: Any) -> Any:
        """Respond in the layout of versions 2 to 7, which have one group in each request."""
        consumer_group = self._state.consumer_groups.get(request.group_id)
        if consumer_group is None:
            return {}
        error = (
            consumer_group.error
            if consumer_group.coordinator == self._broker_id
            else "NOT_COORDINATOR"
        )
        if error:
            return {"error_code": code_of(error)}
        wanted = list(consumer_group.offsets)
        if request.topics is not None:
            wanted = [
                (topic.name, number)
                for topic in request.topics
                for number in topic.partition_indexes
            ]
        topics: dict[str, list[Any]] = {}
        for name, number in wanted:
            offset = consumer_group.offsets.get((name, number))
            committed = -1 if offset is None else offset + self._state.written()
            partition = {"partition_index": number, "committed_offset": committed}
            topics.setdefault(name, []).append(partition)
        return {"topics": [{"name": name, "partitions": topics[name]} for name in topics]}

    def _describe_log_dirs(self, request: Any) -> Any:
        """List each requested replica, and an empty future replica in a second log directory."""
        wanted = {(topic.topic, number) for topic in request.topics for number in topic.partitions}

        def directory(is_future: bool) -> Any:
            topics = []
            for (name, number), log in self._state.logs.items():
                fields = {"partition_index": number, "is_future_key": is_future}
                fields["partition_size"] = 0 if is_future else log.size
                if (name, number) in wanted:
                    topics.append({"name": name, "partitions": [fields]})
            return {"log_dir": f"/data/{is_future:d}", "topics": topics}

        is_denied = self._error("DescribeLogDirs")
        return {"results": [] if is_denied else [directory(False), directory(True)]}

    def _describe_cluster(self, _request: Any) -> Any:
        brokers = [
            {
                **vars(broker),
                "broker_id": broker.id,
                "rack": broker.rack or None,
                "is_fenced": broker.id in self._state.fenced,
            }
            for broker in self._state.brokers
        ]
        return {
            "cluster_id": self._state.cluster_id,
            "controller_id": self._state.leader,
            "brokers": brokers,
        }

    def _describe_quorum(self, _request: Any) -> Any:
        def replica_states(replicas: tuple[FakeReplica, ...]) -> list[Any]:
            return [
                {
                    "replica_id": replica.id,
                    "replica_directory_id": replica.directory_id,
                    "log_end_offset": replica.log_end,
                    "last_caught_up_timestamp": replica.caught_up_ms,
                }
                for replica in replicas
            ]

        partition = {
            "error_code": self._error("DescribeQuorumPartition"),
            "leader_id": self._state.leader,
            "leader_epoch": self._state.epoch,
            "current_voters": replica_states(self._state.voters),
            "observers": replica_states(self._state.observers),
        }
        nodes = [
            {"node_id": node_id, "listeners": [{"name": "CONTROLLER", "host": host, "port": port}]}
            for node_id, (host, port) in self._state.controllers.items()
        ]
        topic = {"topic_name": "__cluster_metadata", "partitions": [partition]}
        return {"topics": [topic], "nodes": nodes}

    def _describe_broker_settings(self, request: Any) -> Any:
        configs = []
        for name, synonyms in self._state.broker_settings.items():
            _, value, source = synonyms[0]
            value = self._state.values_in_effect.get(name, value)
            listed = [dict(zip(("name", "value", "source"), row, strict=True)) for row in synonyms]
            config = {"name": name, "value": value, "config_source": source}
            configs.append(config | {"synonyms": listed if request.include_synonyms else []})
        result = {
            "resource_type": BROKER_RESOURCE,
            "resource_name": request.resources[0].resource_name,
        }
        return {
            "results": [result | {"error_code": self._error("BrokerSettings"), "configs": configs}]
        }

    def _describe_configs(self, request: Any) -> Any:
        if request.resources and request.resources[0].resource_type == BROKER_RESOURCE:
            return self._describe_broker_settings(request)
        results = []
        for resource in request.resources:
            name = resource.resource_name
            min_isr = self._state.min_isr.get(name, UNKNOWN_TOPIC)
            is_inherited = name in self._state.inherits_min_isr
            source = STATIC_BROKER_CONFIG if is_inherited else DYNAMIC_TOPIC_CONFIG
            if name in self._state.has_cluster_min_isr:
                source = DYNAMIC_DEFAULT_BROKER_CONFIG
            config = {"name": "min.insync.replicas", "value": str(min_isr)}
            # Versions before 1.0 use ``is_default``.
            config |= {"config_source": source, "is_default": is_inherited}
            others = self._state.configs.get(name, {})
            configs = [config, *({"name": key, "value": others[key]} for key in others)]
            for key, (value, origin) in self._state.topic_settings.get(name, {}).items():
                configs.append({"name": key, "value": value, "config_source": origin})
            wanted = [entry for entry in configs if entry["name"] in resource.configuration_keys]
            result = {"error_code": 0, "configs": wanted}
            if isinstance(min_isr, str):
                result = {"error_code": code_of(min_isr), "configs": []}
            results.append({"resource_type": TOPIC_RESOURCE, "resource_name": name, **result})
        return {"results": results}

    def _describe_groups(self, _request: Any) -> Any:
        return {"groups": [{"error_code": self._error("DescribedGroup"), "members": []}]}

    def _describe_acls(self, request: Any) -> Any:
        if self._error("DescribeAcls"):
            return {"resources": []}
        filters = (request.resource_name_filter, request.principal_filter, request.host_filter)
        resources = [
            {
                "resource_type": TOPIC_RESOURCE,
                "resource_name": name,
                "pattern_type": pattern_type,
                "acls": [],
            }
            for name, pattern_type in self._state.acls.items()
            # Only a null filter is a wildcard. An empty string matches no ACL.
            if filters == (None, None, None)
        ]
        return {"resources": resources}

    def _list_partition_reassignments(self, _request: Any) -> Any:
        names = ("partition_index", "adding_replicas", "removing_replicas")
        topics = [
            {
                "name": name,
                "partitions": [
                    dict(zip(names, (number, *moved), strict=True))
                    for number, moved in moves.items()
                ],
            }
            for name, moves in self._state.reassignments.items()
        ]
        return {"topics": topics}

    def _elect_leaders(self, request: Any) -> Any:
        requested = {entry.topic: list(entry.partitions) for entry in request.topic_partitions}
        self._state.elections.append(requested)
        error = self._error("ElectLeadersPartition")
        results = [
            {
                "topic": topic,
                "partition_result": [
                    {"partition_id": number, "error_code": error} for number in numbers
                ],
            }
            for topic, numbers in requested.items()
        ]
        return {"replica_election_results": results}


def topic_of(name: str, partitions: tuple[FakePartition, ...], error: str = "") -> Any:
    """Return a topic as a Metadata response describes it."""
    return {
        "error_code": code_of(error),
        "name": name,
        "partitions": [
            {
                "error_code": code_of(partition.error),
                "partition_index": number,
                "leader_id": partition.leader,
                "replica_nodes": list(partition.replicas),
                "isr_nodes": list(partition.isr),
                "offline_replicas": list(partition.offline),
            }
            for number, partition in enumerate(partitions)
        ],
    }


def _message(kind: Any, fields: Mapping[str, Any]) -> Any:
    """Build a kafka-python message, including nested structs, from a mapping of its fields."""
    values = {}
    # Skip the fields that this message lacks. For example, not every response has an error code.
    for name in fields.keys() & kind.fields.keys():
        values[name] = fields[name]
        field = kind.fields[name]
        if field.is_struct_array():
            parts = [part if isinstance(part, dict) else vars(part) for part in fields[name]]
            values[name] = [_message(field.data_class, part) for part in parts]
    return kind(**values)


def _snake_case(name: str) -> str:
    return "".join(f"_{letter.lower()}" if letter.isupper() else letter for letter in name).lstrip(
        "_"
    )


@cache
def _loop() -> asyncio.AbstractEventLoop:
    """Return the event loop of all nodes of this process, on a thread of its own."""
    loop = asyncio.new_event_loop()
    # Ignore errors from broken connections.
    loop.set_exception_handler(lambda _loop, _context: None)
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return loop


def _in_loop(make: Callable[[], Any]) -> Any:
    return asyncio.run_coroutine_threadsafe(make(), _loop()).result(30)
