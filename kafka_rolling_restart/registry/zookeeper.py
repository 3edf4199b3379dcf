"""The registry of a ZooKeeper cluster: its registered brokers, its controller, and the lock.

The state of the partitions comes from the brokers' metadata, by Kafka's protocol. Nothing shows
whether a broker lags, and reports an old state. So two brokers are read, and also the metrics, and
a problem counts if any of them reports it.
"""

import json
import logging
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any

from kazoo.exceptions import NoNodeError

from kafka_rolling_restart.errors import EndedEarly, LockHeld, NoListener, Refused, RegistryDenied
from kafka_rolling_restart.model.broker import HOST, Broker
from kafka_rolling_restart.model.changes import RunningSettings, TopicSettings
from kafka_rolling_restart.model.cluster_state import (
    ClusterState,
    Lag,
    Leadership,
    Partition,
    Placement,
    ReplicaId,
    Replicas,
    Topic,
)
from kafka_rolling_restart.model.membership import ListenerStatus, Membership, Presence
from kafka_rolling_restart.model.verdict import Problem, some
from kafka_rolling_restart.network import NOT_YET
from kafka_rolling_restart.registry.base import (
    Address,
    OffsetSource,
    RunLock,
    Throttle,
    joined,
    reason_of,
    usable_host,
)
from kafka_rolling_restart.registry.ensemble import Connection, Lock
from kafka_rolling_restart.registry.group_lock import GroupLock
from kafka_rolling_restart.registry.kafka.brokers import PING_S, Brokers
from kafka_rolling_restart.registry.kafka.client import KafkaUnavailable
from kafka_rolling_restart.registry.kafka.offsets import BrokerOffsets
from kafka_rolling_restart.text import quoted, shorten

LOG = logging.getLogger(__name__)
IDS = "/brokers/ids"
TOPICS = "/brokers/topics"
DELETIONS = "/admin/delete_topics"
LOGIN_S = 60.0  # with --over-ssh, how long SSH may take to log in to the brokers' hosts
PROTOCOL_2_7 = 5  # the version of a registration with inter.broker.protocol.version 2.7 or later
NEEDS_KAFKA = (
    "this cluster is migrating to KRaft, but the tool cannot connect to the brokers. It needs "
    "that connection to take the lock and to reach the controllers. If the listeners require "
    "authentication or TLS, pass --command-config"
)


class ZooKeeper:
    """A cluster that is registered in ZooKeeper; ``kafka`` asks its brokers by Kafka's protocol."""

    is_kraft = False
    poll_interval_s = 0.1  # one request over an open connection

    def __init__(self, connection: Connection, kafka: Brokers) -> None:
        self.hosts = connection.hosts
        self.servers = tuple(connection.client.hosts)
        self.where = f"ZooKeeper {self.hosts}"
        # the requests of one check, each with its timeout
        self.longest_check_s = 3 * connection.timeout
        self._connection = connection
        self._kafka = kafka
        kafka.client.list_topics = self._list_topics
        self._speaks_kafka = False  # all brokers have a listener that we can use
        self._warnings: list[Problem] = []
        # The listener that all brokers had when the run began. A broker reports no leaders that
        # lack the listener at which it is asked, and a run may add another one.
        self._listener: str | None = None
        self._is_migrating = False
        # With an inter-broker protocol before 2.7, brokers learn late that a replica is out of
        # sync: after 10 s (Kafka 3.9.1), or 60 s if that happens often. ZooKeeper knows at once.
        self._has_stale_isr = False
        self._known: frozenset[str] = frozenset()  # the ids of the brokers when the run began

    def connect(self) -> None:
        self._connection.connect()

    def close(self) -> None:
        self._connection.close()
        self._kafka.client.close()

    # Who is a member

    def brokers(self, listener: str | None = None) -> dict[int, Broker]:
        """Raises `Refused` if a registration has no usable host, or not this ``listener``, and once
        the KRaft controllers lead."""
        self._connection.sync()
        self._known = frozenset(self._connection.children(IDS))
        ids = sorted(int(name) for name in self._known if name.isdigit())
        known = {}
        for broker_id, (data, _stat) in self._registrations(ids).items():
            host = host_of(broker_id, data, listener)
            content, endpoints = _read(data)
            self._has_stale_isr |= content.get("version", PROTOCOL_2_7) < PROTOCOL_2_7
            rack = shorten(content.get("rack") or "", 40)
            _, port = self._kafka.addresses.get(broker_id, ("", 0))
            others = tuple(
                name for name, other_host, _ in endpoints if other_host not in ("", host)
            )
            known[broker_id] = Broker(broker_id, host, rack, port, other_listeners=others)
        if _is_kraft_controller(self._controller()):
            servers = ",".join(map(joined, list(self._kafka.addresses.values())[:3]))
            raise Refused(
                "the KRaft controllers already manage this cluster (they own /controller), and a "
                "broker that starts in KRaft mode leaves ZooKeeper permanently. Connect with "
                f"`--bootstrap-server {quoted(servers or 'HOST:PORT')}`, or remove `zookeeper` "
                "from the cluster file; no broker was touched",
                code="migration-kraft-leads",
            )
        self._kafka.client.look_up(self._kafka.addresses.values())
        self._warnings = self._try_kafka(len(known))
        if self._migrates():
            text = (
                "this cluster is migrating from ZooKeeper to KRaft (/migration exists). Do not "
                "change a broker to KRaft mode in this run. After the last restart, the KRaft "
                "controllers take over: from then on, use --bootstrap-server"
            )
            self._warnings.append(Problem(text, code="migration-in-progress"))
        return known

    def _registrations(
        self, ids: Iterable[int], timeout: float | None = None
    ) -> dict[int, tuple[bytes, Any]]:
        """Return what each of these brokers has registered, with its stat, if it has. Also remember
        its address, which may have changed with its restart."""
        read = self._connection.client.get_async
        asked = {broker_id: read(f"{IDS}/{broker_id}") for broker_id in ids}
        nodes = {}
        listeners = {}
        for broker_id, answer in asked.items():
            with suppress(NoNodeError):
                nodes[broker_id] = self._connection.ask(answer, timeout, f"{IDS}/{broker_id}")
                data, stat = nodes[broker_id]
                listeners[broker_id] = kafka_addresses(data, self._kafka.client.access.protocol)
                self._kafka.first_metadata.registrations[broker_id] = stat.czxid
        self._kafka.first_metadata.missing -= asked.keys() - nodes.keys()
        if self._listener is None:
            self._listener = self._choose_listener(listeners)
        for broker_id, own in listeners.items():
            self._kafka.without_listener.discard(broker_id)
            name = self._listener or next(iter(own), "")  # its first, if the brokers share none
            if address := own.get(name):
                self._kafka.addresses[broker_id] = address
            elif broker_id in self._kafka.addresses:
                self._kafka.without_listener.add(broker_id)
        return nodes

    def _explain_kafka_unusable(self) -> str:
        """Return why Kafka's protocol cannot be used, "" if it can. Each broker may be the
        controller, which has to answer. But one that is out of sync may just need its restart."""
        state = self._kafka.state()
        if state.unknown:
            return state.unknown
        behind: set[int] = set()
        for partition in state.under_replicated:
            behind |= set(partition.replicas) - set(partition.isr)
        answers = self._kafka.serving(self._kafka.addresses.keys() - behind, self._kafka.timeout)
        reasons = [
            f"broker {broker_id}: {answer.reason}"
            for broker_id, answer in answers.items()
            if not answer.serves
        ]
        return some("; ", reasons, "brokers")

    def _choose_listener(self, listeners: Mapping[int, Mapping[str, Address]]) -> str:
        """Return a listener that all brokers have, "" for none. A firewall may close the first one
        to this machine."""
        names = next(iter(listeners.values()), {})
        shared = [name for name in names if all(name in own for own in listeners.values())]
        if not shared:
            return ""
        if len(shared) == 1:
            return shared[0]
        for name in shared:
            # with --over-ssh, the route to an address depends on the broker that has it
            self._kafka.addresses |= {broker_id: own[name] for broker_id, own in listeners.items()}
            if any(ping.serves for ping in self._kafka.serving(listeners, PING_S).values()):
                return name
        return shared[0]

    def _try_kafka(self, known: int) -> list[Problem]:
        """Check whether the brokers answer by Kafka's protocol; ``known`` is their number.
        Return a warning if they do not. Never raises."""
        missing = known - len(self._kafka.addresses)
        reason = f"{missing} of {known} brokers have no listener that the tool can use"
        until = self._kafka.clock.now() + LOGIN_S
        tries = 3 if missing <= 0 else 0  # several, because the result applies to the whole run
        while tries > 0:
            reason = self._explain_kafka_unusable()
            if not reason:
                break
            self._kafka.clock.sleep(1.0)
            # with --over-ssh, a try does not count while SSH is still logging in
            is_logging_in = NOT_YET in reason and self._kafka.clock.now() < until
            if not is_logging_in:
                tries -= 1
        # If no broker has metadata, the connection works, and metrics would hide that fault.
        self._speaks_kafka = not reason or len(self._kafka.first_metadata.missing) == known > 0
        if self._speaks_kafka:
            return []
        text = (
            f"cannot query the brokers: {reason}. ISR checks will rely on metrics alone, and "
            "cannot detect group coordinators that are still loading. If the listeners require "
            "authentication or TLS, pass --command-config. If they are reachable only over SSH, "
            "add --over-ssh"
        )
        return [Problem(text, code="kafka-protocol-unavailable")]

    def warnings(self) -> list[Problem]:
        return self._warnings

    def address_warnings(self) -> list[Problem]:
        return []  # a broker does not start if another one has registered one of its addresses

    def explain_no_members(self) -> str:
        return (
            f"no broker is registered in /brokers/ids at {self.hosts}. Check that the address ends "
            "with the same path (chroot) as the brokers' zookeeper.connect, and start the "
            "brokers. If the cluster is in KRaft mode, use --bootstrap-server"
        )

    def observe(self, ids: Collection[int], timeout: float | None = None) -> dict[int, Membership]:
        try:
            self._connection.sync(timeout)
            nodes = self._registrations(ids, timeout)
        except Exception:  # whatever it was, the answer is not known
            LOG.debug("cannot read the broker registrations", exc_info=True)
            silent = Membership(Presence.UNKNOWN, description="ZooKeeper is not responding")
            return dict.fromkeys(ids, silent)
        return {broker_id: self._observation(broker_id, nodes.get(broker_id)) for broker_id in ids}

    def _observation(self, broker_id: int, node: tuple[bytes, Any] | None) -> Membership:
        if node is not None:
            return Membership(
                Presence.PRESENT,
                identity=node[1].czxid,
                description="registered in /brokers/ids",
                address=self._kafka.advertised_address(broker_id),
            )
        if self._is_migrating and self._kafka.serving([broker_id], PING_S)[broker_id].is_kraft:
            text = (
                "not registered in /brokers/ids, but it is running in KRaft mode: from now on, "
                "connect with --bootstrap-server"
            )
            return Membership(Presence.PRESENT, description=text)  # it is not down
        return Membership(Presence.ABSENT, description="not registered in /brokers/ids")

    def serving(self, ids: Collection[int], timeout: float) -> dict[int, ListenerStatus]:
        return self._kafka.serving(ids, timeout)

    # Who leads

    def controller(self) -> int | None:
        self._connection.sync()
        controller = self._controller()
        return int(controller["brokerid"]) if controller else None

    def _controller(self, timeout: float | None = None) -> dict[str, Any]:
        """Return what the active controller has registered, {} during an election."""
        node = self._connection.read("/controller", timeout)
        return dict(json.loads(node[0])) if node else {}

    def _migrates(self) -> bool:
        """Return whether KRaft controllers are about to take over: they create this node."""
        self._is_migrating = self._is_migrating or self._connection.exists("/migration")
        return self._is_migrating

    def quorum(self, timeout: float | None = None) -> None:
        return None

    # The state of the partitions

    def state(
        self, restarted: Collection[int] = (), timeout: float | None = None
    ) -> ClusterState | None:
        state = self._kafka.state(restarted, timeout) if self._speaks_kafka else None
        try:
            # This is sent first, so that it needs no round trip of its own.
            deletions = self._connection.client.get_children_async(DELETIONS) if state else None
            controller = self._controller(timeout=3.0)  # the registrations were read just before
            if _is_kraft_controller(controller):
                if state is None:
                    return ClusterState(
                        asked_at=0.0, answered_at=0.0, unknown=NEEDS_KAFKA, is_led_by_kraft=True
                    )
                if not state.unknown:  # they must also answer
                    self._kafka.answering_with_controller((), timeout or self._kafka.timeout)
                return replace(state, is_led_by_kraft=True)
            leader = int(controller["brokerid"]) if controller else None
            if leader is not None and leader not in self._kafka.addresses:
                self._registrations([leader], 3.0)  # it was started since the run began
            if state is not None:
                if not state.unknown:
                    state = replace(state, awaiting_deletion=self._count_partitions(deletions))
                return self._with_controller(state, leader)
            if new := [name for name in self._connection.children(IDS) if name not in self._known]:
                text = (
                    f"started since this run began: broker {', '.join(new)}. This run does not "
                    "read its metrics, and cannot tell whether the partitions that broker leads "
                    "are in sync. Start a new run"
                )
                return ClusterState(asked_at=0.0, answered_at=0.0, unknown=text)
        except Exception as error:  # whatever it was, it is not known who leads
            LOG.debug("the controller is unknown", exc_info=True)
            return ClusterState(asked_at=0.0, answered_at=0.0, unknown=reason_of(error))
        return None

    def _list_topics(self) -> list[str]:
        """Return all topics, even those that Kafka's ACLs hide, or none if the znode is denied."""
        try:
            return self._connection.children(TOPICS)
        except RegistryDenied:
            LOG.debug("cannot list the topics in ZooKeeper", exc_info=True)
            return []

    def _count_partitions(self, deletions: Any) -> int:
        """Return how many partitions the topics in this pending listing of `DELETIONS` have, or 0
        if they cannot be read."""
        count = 0
        try:
            names = self._connection.ask(deletions, 3.0, DELETIONS)
            asked = [self._connection.client.get_async(f"{TOPICS}/{name}") for name in names]
            for answer in asked:
                with suppress(NoNodeError):  # its deletion has just finished
                    data, _stat = self._connection.ask(answer, 3.0, TOPICS)
                    count += len(json.loads(data)["partitions"])
        except Exception:  # whatever it was, the metrics then apply as they are
            LOG.debug("cannot read the topics that are being deleted", exc_info=True)
            return 0
        return count

    def _with_controller(self, state: ClusterState, leader: int | None) -> ClusterState:
        if leader is None:
            return replace(state, has_controller=False)
        access = self._connection.access
        tls_option = ""
        needs = []
        if access.tls:
            tls_option = "-zk-tls-config-file FILE "
            needs.append("FILE needs the brokers' zookeeper.ssl.* settings")
        if access.login:
            needs.append(
                "if ZooKeeper has ACLs, first export KAFKA_OPTS with "
                "-Djava.security.auth.login.config set to the brokers' JAAS file"
            )
        command = f"zookeeper-shell.sh {quoted(self.hosts)} {tls_option}delete /controller"
        return replace(
            state,
            leader=leader,
            new_controller_command=command,
            new_controller_needs="; ".join(needs),
        )

    def placement(
        self, stopping: Collection[int] | None = None, timeout: float | None = None
    ) -> Placement | None:
        if not self._speaks_kafka:
            return None
        until = self._kafka.clock.now() + (timeout or self._kafka.timeout)
        if not self._has_stale_isr:
            return self._kafka.placement(stopping, timeout)
        correct = partial(self._with_true_isr, stopping, until)
        return self._kafka.placement(stopping, timeout, correct)

    def _with_true_isr(
        self, stopping: Collection[int] | None, until: float, topics: Sequence[Topic]
    ) -> list[Topic]:
        """Return the topics, without the in-sync replicas that ZooKeeper already knows to be out of
        sync, for the partitions on the brokers that are ``stopping``."""
        asked = {
            (topic.name, number): self._connection.client.get_async(
                f"{TOPICS}/{topic.name}/partitions/{number}/state"
            )
            for topic in topics
            for number, replicas in enumerate(topic.partitions)
            if not {*(stopping or ())}.isdisjoint(replicas.assigned)
        }
        in_sync = {}
        for partition, answer in asked.items():
            if self._kafka.clock.now() >= until:
                raise KafkaUnavailable("timed out reading the in-sync replicas from ZooKeeper")
            with suppress(NoNodeError):  # the topic was deleted
                data, _stat = self._connection.ask(answer, self._kafka.remaining(until), TOPICS)
                in_sync[partition] = frozenset(json.loads(data)["isr"])

        def corrected(name: str, number: int, replicas: Replicas) -> Replicas:
            isr = in_sync.get((name, number), replicas.in_sync)
            still_in_sync = tuple(replica for replica in replicas.in_sync if replica in isr)
            return replicas._replace(in_sync=still_in_sync)

        corrected_topics = []
        for topic in topics:
            partitions = tuple(
                corrected(topic.name, number, replicas)
                for number, replicas in enumerate(topic.partitions)
            )
            corrected_topics.append(topic._replace(partitions=partitions))
        return corrected_topics

    def offset_source(self) -> OffsetSource | None:
        return BrokerOffsets(self._kafka) if self._speaks_kafka else None

    def lag(self, partitions: Sequence[Partition]) -> Mapping[ReplicaId, Lag]:
        return self._kafka.lag(partitions)

    def min_in_sync(self, topics: Sequence[str]) -> Mapping[str, int]:
        return self._kafka.min_in_sync(topics)

    def replicas(self, topics: Sequence[str]) -> Sequence[Topic]:
        return self._kafka.replicas(topics)

    def throttles(self, topics: Sequence[str]) -> Mapping[str, Throttle]:
        return self._kafka.throttles(topics)

    def running_settings(self, node_id: int) -> RunningSettings:
        if not self._speaks_kafka:
            raise NoListener("the tool cannot connect to the brokers")
        return self._kafka.running_settings(node_id)

    def topic_settings(self, names: Sequence[str]) -> TopicSettings:
        settings = self._kafka.topic_settings(names)
        # A newly elected controller sends the brokers first, and the topics later (Kafka 3.9.1).
        if not settings and self._connection.children(TOPICS):
            raise KafkaUnavailable("a broker listed no topics, although ZooKeeper has some")
        return settings

    def metadata_versions(self) -> tuple[int, Mapping[int, int]]:
        return 0, {}

    def leadership(
        self, brokers: Collection[int], timeout: float
    ) -> Mapping[int, Leadership] | None:
        return self._kafka.leadership(brokers, timeout) if self._speaks_kafka else None

    def elect_preferred(
        self, brokers: Collection[int], timeout: float
    ) -> Sequence[Partition] | None:
        return self._kafka.elect_preferred(brokers, timeout) if self._speaks_kafka else None

    # The lock

    @contextmanager
    def lock(self, holder: dict[str, object]) -> Iterator[RunLock]:
        """Hold the lock, and also that of KRaft if the cluster is migrating."""
        lock = Lock(self._connection, holder)
        second = self._kafka.group_lock(holder)
        both = BothLocks(lock, second, lambda: self._speaks_kafka and self._migrates())
        lock.take()
        try:
            both.take()
            yield both
        finally:
            second.release()  # which does nothing if it was never taken
            lock.release()

    def lock_problem(self) -> Problem | None:
        problem = Lock(self._connection, {}).problem()
        if problem is not None or not self._is_migrating:
            return problem
        if not self._speaks_kafka:
            return Problem(NEEDS_KAFKA, code="migration-lock")
        return self._kafka.group_lock().problem()

    def lock_holder(self) -> str:
        if holder := Lock(self._connection, {}).holder():
            return holder
        if self._is_migrating and self._speaks_kafka:
            return self._kafka.group_lock().holder()
        return ""

    def read_marker(self) -> str:
        return Lock(self._connection, {}).read_marker()


class BothLocks:
    """The lock of a cluster that is migrating to KRaft: ``first`` in ZooKeeper, and also
    ``second``, a consumer group, once it ``is_needed``.

    Runs over ZooKeeper exclude each other with the first lock, and runs over --bootstrap-server
    with the second. The latter can begin while a run over ZooKeeper is still going on, because the
    KRaft controllers may take over with its last restart.
    """

    def __init__(self, first: RunLock, second: GroupLock, is_needed: Callable[[], bool]) -> None:
        self._held: list[RunLock] = [first]
        self._second = second
        self._is_needed = is_needed
        self.loss = first.loss  # of the lock that was lost last
        self._was_lost = False  # a lock was lost, and `ensure_held` has yet to report that

    def take(self) -> None:
        """Take the second lock if it is needed. Raises `LockHeld` if another run has it."""
        if self._second not in self._held and self._is_needed():
            self._second.take()
            self._held.append(self._second)

    def ensure_held(self) -> bool:
        for lock in self._held:
            if lock.ensure_held():
                self.loss = lock.loss
                self._was_lost = True
        try:
            self.take()
        except (LockHeld, Refused) as error:
            raise EndedEarly(
                f"this cluster is migrating to KRaft, and this run could not take the second lock: "
                f"{error}",
                code="lock-lost",
            ) from error
        was_lost, self._was_lost = self._was_lost, False
        return was_lost

    def show(self, brokers: Sequence[Broker]) -> None:
        for lock in self._held:
            lock.show(brokers)

    def write_marker(self, text: str) -> None:
        for lock in self._held:
            lock.write_marker(text)


def _is_kraft_controller(controller: dict[str, Any]) -> bool:
    """Return whether an active controller is one of KRaft. Kafka 3.9.1 writes its
    ``kraftControllerEpoch``, and -1 for a broker that is the controller."""
    return int(controller.get("kraftControllerEpoch", -1)) >= 0


def host_of(broker_id: int, registration: bytes, listener: str | None = None) -> str:
    """Return the host in a registration: that of the ``listener`` if one is named, else its
    ``host``, else that of its first endpoint. Raises `Refused` if there is none."""
    content, endpoints = _read(registration)
    hosts = {name: host for name, host, _port in endpoints}
    if listener is None:
        first_host = next((host for host in hosts.values() if host), "")
        return usable_host(broker_id, content.get("host") or first_host)
    if listener.upper() not in hosts:  # in Kafka, the names are in upper case
        available = shorten(", ".join(sorted(hosts)), 80)
        raise Refused(
            f"broker {broker_id} has no listener {listener!r}; it has: {available!r}",
            code="listener-unknown",
        )
    return usable_host(broker_id, hosts[listener.upper()])


def kafka_addresses(registration: bytes, protocol: str) -> dict[str, Address]:
    """Return the addresses of a broker's listeners with this security protocol, by name. Before
    Kafka 0.10.2, a listener has the name of its protocol."""
    content, endpoints = _read(registration)
    protocols = content.get("listener_security_protocol_map") or {}
    return {
        name: (host, int(port))
        for name, host, port in endpoints
        if protocols.get(name, name) == protocol and HOST.match(host) and port.isdecimal()
    }


def _read(registration: bytes) -> tuple[dict[str, Any], list[tuple[str, str, str]]]:
    """Return what a broker has registered, and the name, the host and the port of each listener;
    both empty if it cannot be read."""
    with suppress(ValueError, AttributeError, TypeError):
        content = json.loads(registration)
        listeners = []
        for endpoint in content.get("endpoints") or []:
            name, _, address = endpoint.partition("://")
            host, _, port = address.rpartition(":")
            listeners.append((name.upper(), host.strip("[]"), port))
        return content, listeners
    return {}, []
