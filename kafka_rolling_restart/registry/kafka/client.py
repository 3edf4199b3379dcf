"""Requests to single nodes about the cluster, over Kafka's protocol.

Of kafka-python 3.0.12, only the messages and the logins are used. Its clients choose a server at
random, give it the whole timeout, remember who the controller was, and report errors only in their
log. Here, each request has a connection to itself, new or reused, and one deadline for everything:
name lookup, connecting, TLS, authentication and response.
"""

import logging
import socket
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, Future
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from typing import Any, NamedTuple, TypeVar

from kafka.protocol.admin import (
    DescribeConfigsRequest,
    ElectLeadersRequest,
    ListPartitionReassignmentsRequest,
)
from kafka.protocol.admin.cluster import (
    DescribeClusterRequest,
    DescribeLogDirsRequest,
    DescribeQuorumRequest,
)
from kafka.protocol.admin.groups import ListGroupsRequest
from kafka.protocol.consumer import ListOffsetsRequest
from kafka.protocol.metadata import ApiVersionsRequest, MetadataRequest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import RunningSettings, TopicSettings
from kafka_rolling_restart.model.cluster_state import (
    Partition,
    Quorum,
    QuorumReplica,
    Topic,
)
from kafka_rolling_restart.model.membership import ListenerStatus
from kafka_rolling_restart.model.verdict import some
from kafka_rolling_restart.network import Connect, Resolver
from kafka_rolling_restart.parallel import Threads
from kafka_rolling_restart.registry.base import Address, joined, reason_of
from kafka_rolling_restart.registry.kafka import configs
from kafka_rolling_restart.registry.kafka.logins import Logins, NoCredentials, SessionError
from kafka_rolling_restart.registry.kafka.metadata import (
    Metadata,
    parse_metadata,
    parse_placement,
    what_is_unknown,
)
from kafka_rolling_restart.registry.kafka.permissions import (
    TOPIC_DENIED,
    any_topic,
    expect_all_topics,
    expect_topics,
    topics_option,
)
from kafka_rolling_restart.registry.kafka.pool import Pool
from kafka_rolling_restart.registry.kafka.session import (
    DENIED,
    Session,
    error_name,
)
from kafka_rolling_restart.settings.access import KafkaAccess
from kafka_rolling_restart.text import shorten

LOG = logging.getLogger(__name__)
V = TypeVar("V")
PATIENCE_S = 0.5  # before the next server is also asked: a frozen one never answers
LAST_ERRORS_S = 0.2  # extra time after the deadline, to collect the errors of late requests
METADATA_VERSION = "metadata.version"
MIN_IN_SYNC = "min.insync.replicas"
THROTTLED_REPLICAS = (
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
)
ELECTIONS_AT_ONCE = 1000  # the controller refuses to change 10,000 partitions in one go
DEBUGGING_REPLICA = -2  # with this replica id, followers also respond to ListOffsets
LATEST, EARLIEST = -1, -2  # the timestamps of ListOffsets
# the sources of a setting that is the broker's own: dynamic, static, and Kafka's default
BROKER_CONFIG_SOURCES = (2, 4, 5)
ADVICE = (
    "Check that the brokers and the controllers are running. Then check the address "
    "(--bootstrap-server, or broker_list in the cluster file) and --command-config"
)
BY_SSH = ". If the brokers are reachable only over SSH, add --over-ssh"


class KafkaUnavailable(RegistryUnavailable):
    """Nodes did not answer in time, or their answer cannot be used."""

    def __init__(self, message: str, advice: str = "") -> None:
        super().__init__(message, advice or ADVICE + BY_SSH)


@dataclass(frozen=True)
class Nodes:
    """The brokers of the cluster, as one node reports them."""

    cluster_id: str
    brokers: Mapping[int, Broker]  # by id
    # registered, but getting no requests; None before Kafka 4.0, which does not list them
    fenced: frozenset[int] | None


class Reassignment(NamedTuple):
    adding: tuple[int, ...]
    removing: tuple[int, ...]


class Minimums(NamedTuple):
    """The min.insync.replicas of topics, as one broker reports it."""

    by_topic: Mapping[str, int]
    unknown: str = ""  # why other topics are missing
    # topics with no value of their own or of the cluster, so that each broker applies its own
    of_broker: frozenset[str] = frozenset()
    of_cluster: frozenset[str] = frozenset()  # topics that have the cluster-wide value


class KafkaClient:
    """Asks single nodes, from any thread. Each ``timeout`` (s) is for the whole request.
    ``connect``: how to reach them, if not directly. It then resolves their names too.

    ``round_trip_s`` is the usual round-trip time, 0 until it is measured. It is the minimum of the
    recent ones, so that a paused broker does not inflate it.
    """

    round_trip_s: float = 0.0

    def __init__(
        self,
        access: KafkaAccess,
        clock: Clock,
        connect: Connect | None = None,
        resolver: Resolver | None = None,
    ) -> None:
        self.access = access
        self._logins = Logins(access, clock)
        self._clock = clock
        self._advice = ADVICE if connect else ""
        self._is_direct = connect is None
        self._resolver = resolver or Resolver()
        self._connect = connect or self._resolver.connect
        self._sees_all_topics = False  # as far as we know
        # Returns the names of all topics from a source that Kafka's ACLs do not filter, if any.
        self.list_topics: Callable[[], Collection[str]] = lambda: ()
        self._pool: Pool[Any] = Pool(clock)
        self._round_trips: deque[float] = deque(maxlen=20)

    def close(self) -> None:
        """Close the idle connections. Later requests still work, each on a new connection."""
        self._pool.close()

    def look_up(self, addresses: Iterable[Address]) -> None:
        """Look up the hosts of these addresses ahead of their requests."""
        self._resolver.look_up(self._names_to_resolve(addresses))

    def look_up_any(self, servers: Iterable[Address]) -> None:
        """Like `look_up`, for servers of which one is enough."""
        self._resolver.look_up_any(self._names_to_resolve(servers))

    def begin_look_up(self, addresses: Iterable[Address]) -> None:
        """Like `look_up`, without waiting."""
        self._resolver.begin(self._names_to_resolve(addresses))

    def _names_to_resolve(self, addresses: Iterable[Address]) -> list[str]:
        return [host for host, _port in addresses] if self._is_direct else []

    @contextmanager
    def open(self, address: Address, timeout: float) -> Iterator[Session]:
        """Provide an authenticated connection for ``timeout`` s, and keep it for reuse if the block
        succeeds. Raises `KafkaUnavailable` if the node does not respond, and `RegistryDenied` if it
        rejects our credentials or a permission is missing."""
        began = self._clock.now()
        try:
            with ExitStack() as on_failure:
                idle = self._reuse(address, timeout)
                session = idle or Session(address, self._logins, timeout, self._connect)
                on_failure.callback(session.close)
                if idle is None:
                    self._learn_versions(session)
                    session.log_in()
                yield session
                # if this took longer, the machine was suspended, and the answer is from before that
                late = self._clock.now() - began
                if late > timeout + 2.0:
                    raise SessionError(f"its response is {late:.0f} s old")
                self._pool.put(address, session)
                on_failure.pop_all()
        except NoCredentials as error:
            raise KafkaUnavailable(str(error), error.advice) from error
        except (SessionError, ValueError, TypeError, IndexError) as error:
            # if a firewall dropped this connection, each idle one would cost another timeout
            while sibling := self._pool.take(address):
                sibling.close()
            if isinstance(error, SessionError):
                reason = str(error)
                advice = error.advice
            else:  # such as null in place of a list
                reason = "malformed response"
                advice = ""
            text = f"Kafka at {joined(address)} is not responding: {reason}"
            raise KafkaUnavailable(text, advice or self._advice) from error

    def _reuse(self, address: Address, timeout: float) -> Session | None:
        session: Session | None
        while (session := self._pool.take(address)) and not session.reuse(timeout):
            session.close()
        return session

    def _learn_versions(self, session: Session) -> None:
        session.learn_versions()
        self._round_trips.append(session.round_trip_s)
        self.round_trip_s = min(self._round_trips.copy())  # other threads append

    def ask(
        self, address: Address, request: Any, timeout: float, lowest: int = 0, highest: int = 99
    ) -> Any:
        """Send one request, see `Session.ask`; return the answer, which may hold an error."""
        with self.open(address, timeout) as session:
            return session.ask(request, lowest, highest)

    def ping(self, address: Address, timeout: float) -> ListenerStatus:
        """Return whether a node answers ApiVersions, which needs no login. Never raises. The
        connection is always new, to prove that the listener accepts connections."""
        has_connected = False

        def connect(address: Address, timeout: float) -> socket.socket:
            nonlocal has_connected
            connection = self._connect(address, timeout)
            has_connected = True
            return connection

        try:
            with closing(Session(address, self._logins, timeout, connect)) as session:
                self._learn_versions(session)
                is_kraft = session.highest(DescribeQuorumRequest) >= 0
                return ListenerStatus(serves=True, is_kraft=is_kraft)
        except Exception as error:  # whatever it was, it does not serve as far as we know
            refused = isinstance(error, SessionError) and error.refused
            advice = error.advice if isinstance(error, SessionError) else ""
            return ListenerStatus(
                serves=False,
                refused=refused,
                reason=reason_of(error),
                advice=advice,
                failed_after_connect=has_connected,
            )

    def metadata_version(self, address: Address, timeout: float) -> tuple[int, int]:
        """Return the cluster's metadata.version, and the newest of this node; 0 if not reported."""
        request = ApiVersionsRequest(
            client_software_name="kafka-rolling-restart", client_software_version="1"
        )
        with self.open(address, timeout) as session:
            answer = session.ask(request, lowest=3)
            finalized = answer.finalized_features
            supported = answer.supported_features
            used = {feature.name: feature.max_version_level for feature in finalized}
            known = {feature.name: feature.max_version for feature in supported}
            return used.get(METADATA_VERSION, 0), known.get(METADATA_VERSION, 0)

    def cluster(self, address: Address, timeout: float) -> Nodes:
        """Return the brokers that this node knows, except those that lack the listener of this
        ``address`` (seen on Kafka 4.1.1)."""
        with self.open(address, timeout) as session:
            fenced = None
            if session.highest(DescribeClusterRequest) >= 2:  # Kafka 4.0
                request = DescribeClusterRequest(endpoint_type=1, include_fenced_brokers=True)
                answer = session.ask(request)
                if session.expect(answer.error_code, "MISMATCHED_ENDPOINT_TYPE"):
                    raise SessionError("it is a controller: use a broker's listener")
                nodes = {node.broker_id: node for node in answer.brokers}
                fenced = frozenset(node_id for node_id, broker in nodes.items() if broker.is_fenced)
            else:
                request = MetadataRequest(topics=[], allow_auto_topic_creation=False)
                answer = session.ask(request, lowest=2)
                session.expect(answer.error_code)
                if session.highest(DescribeQuorumRequest) < 0:  # in KRaft, all may be fenced
                    require_brokers(address, answer.brokers)
                nodes = {node.node_id: node for node in answer.brokers}
            brokers = {
                node_id: Broker(node_id, broker.host, shorten(broker.rack or "", 40), broker.port)
                for node_id, broker in nodes.items()
            }
            return Nodes(answer.cluster_id or "", brokers, fenced)

    def has_metadata(self, address: Address, timeout: float) -> bool:
        """Return whether a broker has received any metadata, see `require_brokers`."""
        request = MetadataRequest(topics=[], allow_auto_topic_creation=False)
        return bool(self.ask(address, request, timeout, lowest=1).brokers)

    def metadata(
        self,
        address: Address,
        timeout: float,
        with_placement: bool = False,
        preferred: Collection[int] = (),
    ) -> Metadata:
        """Return what this broker knows of all partitions: also where they are, if
        ``with_placement``, and which ones the brokers ``preferred`` should lead, but others do.
        Raises `RegistryDenied` if topics may be hidden from our login."""
        with self.open(address, timeout) as session:
            # a topic may have got its first ACL during the run
            is_verified = expect_all_topics(session, self._sees_all_topics and not with_placement)
            request = MetadataRequest(topics=None, allow_auto_topic_creation=False)
            answer = session.ask(request, lowest=1)
            require_brokers(address, answer.brokers)
            if not is_verified:  # naming the listed topics too would double the size of the check
                listed = {topic.name for topic in answer.topics}
                expect_topics(session, set(self.list_topics()) - listed)
            self._sees_all_topics = True
            return parse_metadata(answer, session.release, with_placement, preferred)

    def replicas(
        self, address: Address, topics: Collection[str], timeout: float
    ) -> tuple[Topic, ...]:
        """Return where the partitions of these topics are. Deleted topics are left out; one that
        cannot be read raises `KafkaUnavailable`."""
        names = frozenset(topics)
        with self.open(address, timeout) as session:
            named = [MetadataRequest.MetadataRequestTopic(name=name) for name in sorted(names)]
            # before Kafka 0.11, naming a topic may create it, so all topics are requested
            may_name = session.highest(MetadataRequest) >= 4
            request = MetadataRequest(
                topics=named if may_name else None, allow_auto_topic_creation=False
            )
            answer = session.ask(request, lowest=4 if may_name else 1)
            require_brokers(address, answer.brokers)
            answer.topics = [topic for topic in answer.topics if topic.name in names]
            if unknown := what_is_unknown(answer):
                raise SessionError(unknown)
            return tuple(parse_placement(topic) for topic in answer.topics if topic.partitions)

    def log_offsets(
        self,
        address: Address,
        partitions: Sequence[Partition],
        timeout: float,
        earliest: bool = False,
    ) -> dict[str, int]:
        """Return the log end offsets, or the log start offsets, of this broker's replicas by
        partition name, whether it leads or follows. Those that it does not report are left out.
        This needs Describe on the topics."""
        topic = ListOffsetsRequest.ListOffsetsTopic
        position = partial(
            topic.ListOffsetsPartition,
            current_leader_epoch=-1,
            timestamp=EARLIEST if earliest else LATEST,
        )
        request = ListOffsetsRequest(
            replica_id=DEBUGGING_REPLICA,
            isolation_level=0,
            topics=[
                topic(name=name, partitions=[position(partition_index=index) for index in numbers])
                for name, numbers in _by_topic(partitions).items()
            ],
        )
        with self.open(address, timeout) as session:
            return {
                f"{topic.name}-{partition.partition_index}": partition.offset
                for topic in session.ask(request, lowest=1, highest=5).topics
                for partition in topic.partitions
                if not partition.error_code and partition.offset >= 0
            }

    def log_sizes(
        self, address: Address, partitions: Sequence[Partition], timeout: float
    ) -> dict[str, int]:
        """Return the sizes (bytes) of this broker's replicas by partition name. Without Describe
        on the cluster, it raises `RegistryDenied`; before Kafka 3.2, the result is empty then."""
        topic = DescribeLogDirsRequest.DescribableLogDirTopic
        request = DescribeLogDirsRequest(
            topics=[
                topic(topic=name, partitions=numbers)
                for name, numbers in _by_topic(partitions).items()
            ]
        )
        with self.open(address, timeout) as session:
            answer = session.ask(request)
            session.expect(answer.error_code)
            return {
                f"{topic.name}-{partition.partition_index}": partition.partition_size
                for directory in answer.results
                for topic in directory.topics
                for partition in topic.partitions
                if not partition.is_future_key  # a copy on its way to another log directory
            }

    def elect_preferred(
        self, address: Address, partitions: Sequence[Partition], timeout: float
    ) -> None:
        """Ask for the election of the preferred leaders of these partitions; a leader that is not
        in sync is not elected. This needs Alter permission on the cluster, even without partitions.
        In KRaft, any broker forwards it to the active controller; with ZooKeeper, only that one
        elects."""
        topic = ElectLeadersRequest.TopicPartitions
        with self.open(address, timeout) as session:
            for first in range(0, len(partitions) or 1, ELECTIONS_AT_ONCE):
                by_topic = _by_topic(partitions[first : first + ELECTIONS_AT_ONCE])
                request = ElectLeadersRequest(
                    election_type=0,  # of preferred leaders
                    topic_partitions=[
                        topic(topic=name, partitions=numbers) for name, numbers in by_topic.items()
                    ],
                    timeout_ms=round(timeout * 1000),
                )
                answer = session.ask(request)
                elections = answer.replica_election_results
                results = [result for election in elections for result in election.partition_result]
                errors = {error_name(result.error_code) for result in (answer, *results)}
                if DENIED in errors:
                    acl_options = "--operation Alter --cluster"
                    raise session.denied(session.missing_permission(DENIED, acl_options))
                LOG.debug("the preferred leader election ended with %s", sorted(errors))

    def reassignments(
        self, address: Address, timeout: float
    ) -> dict[tuple[str, int], Reassignment]:
        """Return the current reassignments, by topic and number of the partition; none before Kafka
        2.4.

        In KRaft, any broker forwards the request to the active controller, and answers only if
        that does. So does a broker in ZooKeeper mode once the KRaft controllers lead (seen on Kafka
        3.9.1). Otherwise, with ZooKeeper, only the active controller answers.
        """
        with self.open(address, timeout) as session:
            if session.highest(ListPartitionReassignmentsRequest) < 0:
                return {}
            request = ListPartitionReassignmentsRequest(
                timeout_ms=round(timeout * 1000), topics=None
            )
            answer = session.ask(request)
            session.expect(answer.error_code)
            return {
                (topic.name, partition.partition_index): Reassignment(
                    tuple(partition.adding_replicas), tuple(partition.removing_replicas)
                )
                for topic in answer.topics
                for partition in topic.partitions
            }

    def minimums(self, address: Address, topics: Sequence[str], timeout: float) -> Minimums:
        """Return min.insync.replicas of topics as this broker applies it: the value of the topic,
        else of the cluster, else of the broker. Deleted topics are left out."""
        resource = DescribeConfigsRequest.DescribeConfigsResource
        anything = any_topic()
        request = DescribeConfigsRequest(
            resources=[
                resource(
                    resource_type=configs.TOPIC_RESOURCE,
                    resource_name=name,
                    configuration_keys=[MIN_IN_SYNC],
                )
                for name in (*topics, anything)
            ],
        )
        with self.open(address, timeout) as session:
            by_topic: dict[str, int] = {}
            unknown = ""
            denied = []
            of_broker = set()
            of_cluster = set()
            for result in session.ask(request).results:
                error = error_name(result.error_code)
                entries = [config for config in result.configs or () if config.name == MIN_IN_SYNC]
                if entries:
                    by_topic[result.resource_name] = int(entries[0].value)
                    # before Kafka 1.1, there is only `is_default`
                    if entries[0].is_default or entries[0].config_source in BROKER_CONFIG_SOURCES:
                        of_broker.add(result.resource_name)
                    elif entries[0].config_source == configs.OF_CLUSTER:
                        of_cluster.add(result.resource_name)
                elif error == TOPIC_DENIED:
                    denied.append(result.resource_name)
                elif error != "UNKNOWN_TOPIC_OR_PARTITION":  # it was deleted
                    unknown = f"it returned error {error or '(no such setting)'}"
            if denied:
                acl_options = f"--operation DescribeConfigs {topics_option(denied, anything)}"
                unknown = session.missing_permission(TOPIC_DENIED, acl_options)
            return Minimums(by_topic, unknown, frozenset(of_broker), frozenset(of_cluster))

    def throttles(
        self, address: Address, topics: Sequence[str], timeout: float
    ) -> dict[str, tuple[str, ...]]:
        """Return the names of the settings that list throttled replicas, by topic. Topics that have
        none, or whose settings we may not read, are left out."""
        resource = partial(
            DescribeConfigsRequest.DescribeConfigsResource,
            resource_type=configs.TOPIC_RESOURCE,
            configuration_keys=list(THROTTLED_REPLICAS),
        )
        request = DescribeConfigsRequest(
            resources=[resource(resource_name=name) for name in topics]
        )
        throttles = {}
        with self.open(address, timeout) as session:
            for result in session.ask(request).results:
                values = {config.name: config.value for config in result.configs or ()}
                if settings := tuple(name for name in THROTTLED_REPLICAS if values.get(name)):
                    throttles[result.resource_name] = settings
        return throttles

    def running_settings(self, address: Address, broker_id: int, timeout: float) -> RunningSettings:
        """Return the settings of a broker, which must be the one at this address."""
        with self.open(address, timeout) as session:
            return configs.read_broker(session, broker_id)

    def topic_settings(
        self, address: Address, topics: Sequence[str], names: Sequence[str], timeout: float
    ) -> TopicSettings:
        """Return those of the settings ``names`` that each topic has of its own."""
        with self.open(address, timeout) as session:
            return configs.read_topics(session, topics, names)

    def quorum(self, address: Address, timeout: float) -> Quorum:
        """Return the metadata quorum as its leader sees it. A broker forwards the request to the
        leader; a controller does not.

        On Kafka 4.1.1 in an idle cluster, followers are up to 0.5 s behind. If two of three voters
        are killed, the leader answers for 3 s more; after that, brokers do not answer at all.
        """
        with self.open(address, timeout) as session:
            topic = DescribeQuorumRequest.TopicData
            only = topic.PartitionData(partition_index=0)
            request = DescribeQuorumRequest(
                topics=[topic(topic_name="__cluster_metadata", partitions=[only])]
            )
            answer = session.ask(request)
            session.expect(answer.error_code)
            partition = answer.topics[0].partitions[0]
            session.expect(partition.error_code)
            states = (*partition.observers, *partition.current_voters)
            replicas = {state.replica_id: state for state in states}
            if (leader := replicas.get(partition.leader_id)) is None:
                raise SessionError("the quorum currently has no leader")
            nodes = [node for node in answer.nodes if node.listeners]
            return Quorum(
                leader=leader.replica_id,
                epoch=partition.leader_epoch,
                voters=tuple(_replica(voter, leader) for voter in partition.current_voters),
                observers=tuple(_replica(observer, leader) for observer in partition.observers),
                hosts=tuple((node.node_id, node.listeners[0].host) for node in nodes),
                ports=tuple((node.node_id, node.listeners[0].port) for node in nodes),
                # kafka-python returns None for the zero ID, and for a response before Kafka 3.9
                is_static=not any(voter.replica_directory_id for voter in partition.current_voters),
            )

    def is_led_by_kraft(self, address: Address, timeout: float) -> bool:
        """Return whether KRaft controllers lead this broker in ZooKeeper mode, as in the middle of
        a migration. If so, each of its answers names a random broker as the controller (seen on
        Kafka 3.9.1), while an election changes the name once. A single broker does not show it."""
        with self.open(address, timeout) as session:
            request = MetadataRequest(topics=[], allow_auto_topic_creation=False)
            answers = [session.ask(request, lowest=2) for _ in range(32)]
            require_brokers(address, answers[0].brokers)
            controllers = [answer.controller_id for answer in answers]
            changes = sum(1 for first, second in pairwise(controllers) if first != second)
            # with two brokers named at random, there are fewer than 3 once in four million times
            return changes >= 3

    def serves(self, addresses: Mapping[int, Address], timeout: float) -> dict[int, ListenerStatus]:
        """Return whether each of these listeners answers, see `ping`. All are asked at once."""
        calls = {
            node_id: partial(self.ping, address, timeout) for node_id, address in addresses.items()
        }
        # by default, a process may have 1,024 files open
        return self._clock.in_parallel(calls, workers=256)

    def loading(self, address: Address, timeout: float) -> bool:
        """Return whether a group coordinator on this broker is still loading (ListGroups)."""
        with self.open(address, timeout) as session:
            # no group is in this state for long: only the error counts
            request = ListGroupsRequest(states_filter=["Dead"])
            answer = session.ask(request, highest=4)
            return bool(session.expect(answer.error_code, "COORDINATOR_LOAD_IN_PROGRESS"))


def require_brokers(address: Address, listed: Collection[object]) -> None:
    """Raise `KafkaUnavailable` if a Metadata response lists no brokers. With ZooKeeper, a broker
    lists neither brokers nor topics until it has received the controller's first UpdateMetadata."""
    if not listed:
        raise KafkaUnavailable(f"Kafka at {joined(address)} lists no brokers in its metadata")


def _by_topic(partitions: Sequence[Partition]) -> dict[str, list[int]]:
    numbers: dict[str, list[int]] = {}
    for partition in partitions:
        numbers.setdefault(partition.topic, []).append(partition.number)
    return numbers


def _replica(state: Any, leader: Any) -> QuorumReplica:
    """Return a quorum replica, with how far it is behind the leader.

    Times are in ms by the leader's clock; -1 is unknown. A time in the future is ignored: the clock
    was set back, and Kafka keeps the latest time. The log end offset is used instead, because the
    leader writes a record every 0.5 s.
    """
    behind: float | None = None
    behind_ms = leader.last_caught_up_timestamp - state.last_caught_up_timestamp
    if state.replica_id == leader.replica_id:
        behind = 0.0
    elif behind_ms < -1000:
        behind = 0.5 * (leader.log_end_offset - state.log_end_offset)
    elif state.last_caught_up_timestamp >= 0:
        behind = max(behind_ms, 0) / 1000
    return QuorumReplica(state.replica_id, behind, state.log_end_offset)


def first_response(
    servers: Sequence[Address], ask: Callable[[Address, float], V], timeout: float, threads: Threads
) -> V:
    """Return the first answer of any server, within ``timeout`` s in all. Raises
    `RegistryUnavailable` if none answers, and `RegistryDenied` at once if one refuses us.

    The next server is asked when one has failed, or the last one has not answered for `PATIENCE_S`;
    sooner if there are many, because a whole rack may be silent.
    """
    until = threads.now() + timeout
    # a login by TLS and SASL takes about 0.05 s
    patience = min(PATIENCE_S, max(timeout / 2 / max(len(servers), 1), 0.05))
    waiting = deque(servers)
    asked: list[Future[V]] = []  # in order: of two responses at once, the earlier server's is used
    failed: list[RegistryUnavailable] = []
    while (remaining := until - threads.now()) > -LAST_ERRORS_S and (waiting or asked):
        if remaining <= 0:
            waiting.clear()
        if waiting:
            asked.append(threads.in_background(partial(ask, waiting.popleft(), remaining)))
        pause = min(patience, remaining) if waiting else remaining + LAST_ERRORS_S
        ended, _ = threads.wait(asked, pause, FIRST_COMPLETED)
        for future in sorted(ended, key=asked.index):
            asked.remove(future)
            try:
                return future.result()
            except RegistryDenied:
                raise
            except RegistryUnavailable as error:
                failed.append(error)
    reasons = list(dict.fromkeys(str(error) for error in failed))
    raise KafkaUnavailable(
        some("; ", reasons, "servers") or f"no broker responded within {timeout:g} s",
        ". ".join(dict.fromkeys(error.advice for error in failed)),
    )
