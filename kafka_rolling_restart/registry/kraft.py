"""The registry of a KRaft cluster: its members, quorum and partitions, read over Kafka's protocol.

Any broker may lag, or may be the one that is being restarted. So every check begins with the
metadata quorum, which only its leader describes. The answer of a broker counts only if this broker
has fetched all that the leader had when it was asked: if two controllers of three are down, the
brokers' metadata look healthy forever (measured on Kafka 4.1).

During a migration from ZooKeeper, some brokers know no quorum, and at first none does: see
`migration`. The quorum is read as soon as one broker knows it.
"""

import logging
import socket
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import Refused, RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.model.broker import HOST, UNKNOWN_CONTROLLER, Broker
from kafka_rolling_restart.model.cluster_state import ClusterState, Quorum
from kafka_rolling_restart.model.membership import ListenerStatus, Membership, Presence
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.registry.base import (
    Address,
    OffsetSource,
    joined,
    reason_of,
    usable_host,
)
from kafka_rolling_restart.registry.group_lock import GroupLock
from kafka_rolling_restart.registry.kafka.brokers import PING_S, WITNESSES, Brokers
from kafka_rolling_restart.registry.kafka.client import (
    KafkaClient,
    KafkaUnavailable,
    Nodes,
    first_response,
)
from kafka_rolling_restart.registry.kafka.offsets import BrokerOffsets
from kafka_rolling_restart.registry.kafka.session import INTERNAL_TOPIC
from kafka_rolling_restart.registry.migration import MEMBER, NO_MEMBER, Modes
from kafka_rolling_restart.registry.shared_addresses import find_shared_addresses
from kafka_rolling_restart.text import shorten

LOG = logging.getLogger(__name__)
# How long a broker has to fetch what the quorum's leader had. No-op records come every 0.5 s.
CATCH_UP_S = 3.0
# How long to wait for a second broker. The first may hang before it applies what it has fetched.
SECOND_BROKER_WAIT_S = 0.6
VOTER_PING_TIMEOUT_S = 1.0
WITHOUT_QUORUM = (
    "this cluster is migrating from ZooKeeper to KRaft, and all brokers are in ZooKeeper mode. The "
    "tool therefore cannot list, restart or health-check the controllers"
)
SINGLE_BROKER = (
    "the only broker is in ZooKeeper mode, and does not report whether KRaft controllers manage "
    "the cluster. If they do not, connect with --zookeeper"
)


class Kraft(Brokers):
    """A cluster without ZooKeeper. ``timeout`` (s) applies to each request.

    With ``is_read_only``, no request may cause Kafka to create the topic of the lock. The cluster
    may then have no topic at all.
    """

    is_kraft = True
    poll_interval_s = 0.5  # each check makes three requests

    def __init__(
        self,
        bootstrap: Sequence[Address],
        client: KafkaClient,
        clock: Clock,
        timeout: float = 10.0,
        is_read_only: bool = False,
    ) -> None:
        super().__init__(client, clock, timeout)
        self.servers = tuple(bootstrap)
        self._is_read_only = is_read_only
        self.where = f"KRaft, bootstrap {', '.join(map(joined, bootstrap))}"
        self.longest_check_s = 4 * timeout  # the requests of one check, each with its timeout
        self._cluster_id = ""
        self._may_migrate = False  # Kafka before 4.0, where a broker may run in ZooKeeper mode
        self._modes = Modes()
        self._voters: dict[int, Address] = {}  # of the controllers, as the quorum reports them
        self._reached_ports: set[Address] = set()  # of the voters, at any time during this run
        self._blocked_voters: set[int] = set()  # caught up with a closed port, at the last check
        self._controllers: frozenset[int] = frozenset()  # the voters that are not brokers
        self._last_nodes: Nodes | None = None

    def connect(self) -> None:
        """Find a server that answers. Raises `RegistryUnavailable` if none does, and `Refused` for
        a cluster on ZooKeeper, or of Redpanda."""
        self.client.look_up_any(self.servers)
        nodes = first_response(self.servers, self.client.cluster, self.timeout, self.clock)
        self._cluster_id = nodes.cluster_id
        if nodes.cluster_id.startswith("redpanda."):  # so that clients recognise it
            raise Refused(
                f"the cluster at {joined(self.servers[0])} is Redpanda: the tool restarts only "
                "Kafka. `rpk cluster maintenance` prepares a Redpanda broker for a restart",
                code="not-kafka",
            )
        self._refuse_several_clusters()
        self._remember(nodes)
        self.client.look_up(self.addresses.values())
        self._may_migrate = nodes.fenced is None
        self._learn_modes(self.addresses, self.timeout)
        is_on_zookeeper = self._modes.on_zookeeper and not self._modes.in_kraft
        if is_on_zookeeper and not self._may_be_led_by_kraft(self.timeout):
            raise Refused(
                f"the cluster at {joined(self.servers[0])} uses ZooKeeper: its brokers report no "
                "metadata quorum. Connect with --zookeeper, or set `zookeeper` in the "
                "cluster file",
                code="cluster-on-zookeeper",
            )

    def _refuse_several_clusters(self) -> None:
        """Ensure that the servers belong to one cluster: an old address may have a new owner."""
        calls = {server: partial(self._find_cluster_id, server) for server in self.servers}
        if len(calls) < 2:
            return
        ids = self.clock.in_parallel(calls)
        servers = {cluster_id: joined(server) for server, cluster_id in ids.items() if cluster_id}
        if len(servers) > 1:
            named = [f"{server} to {shorten(known, 80)}" for known, server in servers.items()]
            raise Refused(
                f"the bootstrap servers belong to several clusters: {', '.join(named)}. List only "
                "servers in the cluster that you want to restart",
                code="bootstrap-servers-differ",
            )

    def _find_cluster_id(self, server: Address) -> str:
        try:
            return self.client.cluster(server, PING_S).cluster_id
        except RegistryUnavailable:  # it may be down
            return ""

    def close(self) -> None:
        self.client.close()

    # Who is a member

    def brokers(self, listener: str | None = None) -> dict[int, Broker]:
        """Return the brokers that are not fenced, and the dedicated controllers. Raises `Refused`
        for a broker without a usable host.

        The host of a controller is empty if the cluster does not report it (before Kafka 3.9), or
        if the node may be a fenced broker (before 4.0). Such a node is not restarted.
        """
        if not self._with_quorum:
            answers = self._ask_without_quorum((), self.timeout)
            # if only some of them list a broker, the cluster is not healthy, see `observe`
            listed = {broker.id: broker for nodes in answers for broker in nodes.brokers.values()}
            return {node_id: _usable(listed[node_id]) for node_id in sorted(listed)}
        quorum, (nodes, *_) = self._ask_caught_up((), self.timeout)
        voters = quorum.voter_ids
        members = {
            node_id: replace(_usable(broker), is_controller=node_id in voters)
            for node_id, broker in nodes.brokers.items()
            if node_id not in self.fenced
        }
        self._controllers = voters.difference(nodes.brokers)
        unclear = _unclear_voters(quorum, nodes)
        known = {
            voter: host for voter, host in quorum.hosts if voter not in unclear and HOST.match(host)
        }
        for voter in self._controllers:
            host = known.get(voter, "")
            members[voter] = Broker(voter, host, is_broker=False, is_controller=True)
        return dict(sorted(members.items()))

    def warnings(self) -> list[Problem]:
        if not self._with_quorum:
            text = SINGLE_BROKER if len(self.addresses) == 1 else WITHOUT_QUORUM
            return [Problem(text, code="migration-in-progress")]
        quorum, (nodes, *_) = self._ask_caught_up((), self.timeout)
        hosts = {
            broker.id: f"{broker.id} ({shorten(broker.host, 80)})"
            for broker in nodes.brokers.values()
            if broker.host
        }
        known = quorum.voter_ids.union(nodes.brokers)
        observers = {observer.id for observer in quorum.observers if observer.is_caught_up}

        def warning(text: str, ids: Collection[int], *, code: str) -> list[Problem]:
            named = ", ".join(hosts.get(node_id, str(node_id)) for node_id in sorted(ids))
            return [Problem(text.format(named), code=code)] if ids else []

        return [
            *warning(
                "this cluster is migrating to KRaft; still in ZooKeeper mode: broker {}",
                self._modes.on_zookeeper,
                code="migration-in-progress",
            ),
            *warning(
                "node {}: either a fenced broker or a dedicated controller, so it will not "
                "be restarted. If it is a broker and it is down, find out why before you start it",
                _unclear_voters(quorum, nodes),
                code="brokers-fenced",
            ),
            *warning(
                "fenced by the controller: broker {}. A fenced broker is down or still starting, "
                "and will be neither checked nor restarted. If it is down, find out why before you "
                "start it",
                self.fenced,
                code="brokers-fenced",
            ),
            *warning(
                "node {}: a quorum observer, but not a registered broker. It will be "
                "neither checked nor restarted, as the cluster does not report its host",
                observers - known,
                code="node-observes",
            ),
        ]

    def address_warnings(self) -> list[Problem]:
        return find_shared_addresses(self._last_nodes) if self._last_nodes else []

    def explain_no_members(self) -> str:
        return (
            f"no broker in the cluster at {joined(self.servers[0])} is running: all are "
            "fenced. Start the brokers"
        )

    def controller(self) -> int | None:
        """Return `UNKNOWN_CONTROLLER` if no broker knows the quorum yet."""
        quorum = self.quorum()
        if quorum is None:
            self.answering_with_controller((), self.timeout)
            return UNKNOWN_CONTROLLER
        return quorum.leader

    def quorum(self, timeout: float | None = None) -> Quorum | None:
        """Return None if no broker knows the quorum yet."""
        if not self._with_quorum:
            return None
        known = self._voters  # the answer may replace them
        requests: dict[str, Callable[[], Any]] = {
            "quorum": partial(self._quorum, (), timeout or self.timeout),
            "ports": partial(self.ping, known, VOTER_PING_TIMEOUT_S),
        }
        answers = self.clock.in_parallel(requests)  # a stop may wait for them
        quorum: Quorum = answers["quorum"]
        pings: Mapping[int, ListenerStatus] = answers["ports"]
        self._reached_ports.update(known[voter] for voter in pings if pings[voter].is_port_open)
        closed = {
            voter: f"{joined(known[voter])}: {pings[voter].reason}"
            for voter in self._find_closed_ports(known, pings)
        }
        voters = [replace(voter, closed_port=closed.get(voter.id, "")) for voter in quorum.voters]
        self._blocked_voters = {voter.id for voter in voters if voter.is_caught_up} & closed.keys()
        return replace(quorum, voters=tuple(voters))

    def _find_closed_ports(
        self, addresses: Mapping[int, Address], pings: Mapping[int, ListenerStatus]
    ) -> set[int]:
        """Return the voters whose ports refuse connections, or no longer accept them. A port that
        has always been silent may be closed only to this machine, and so may all ports at once."""
        # a machine may resolve its own name to 127.0.1.1, where no controller listens
        remote = [voter for voter in pings if not _is_this_machine(addresses[voter][0])]
        refusing = {voter for voter in remote if pings[voter].refused}
        lost = {
            voter
            for voter in remote
            if addresses[voter] in self._reached_ports and not pings[voter].is_port_open
        }
        if len(refusing | lost) < len(pings):
            return refusing | lost
        # If the last open port misses one ping, that must not clear those that closed earlier.
        still_blocked = lost & self._blocked_voters
        return (refusing | still_blocked) if len(refusing) < len(pings) else set()

    def observe(self, ids: Collection[int], timeout: float | None = None) -> dict[int, Membership]:
        # brokers other than these are asked, if there are any
        limit = timeout or self.timeout
        try:
            self._learn_modes(ids)
            if self._with_quorum:
                try:
                    return self._observe(ids, limit)
                except RegistryUnavailable:
                    if not self._only_zookeeper_mode_answers():
                        raise
            return self._observe_without_quorum(ids, limit)
        except Exception as error:  # whatever it was, the answer is not known
            LOG.debug("the cluster membership is unknown", exc_info=True)
            return dict.fromkeys(ids, Membership(Presence.UNKNOWN, description=reason_of(error)))

    def _observe(self, ids: Collection[int], limit: float) -> dict[int, Membership]:
        """Return who is in the cluster. All brokers that were asked must list a member."""
        quorum, answers = self._ask_caught_up(ids, limit)
        if answers[0].fenced is not None:
            # Kafka lists a broker until it registers again, and then only if it has the listener
            # that we use (seen on Kafka 4.4). Before 4.0, a fenced broker looks the same.
            unlisted = set(ids).difference(*(nodes.brokers for nodes in answers))
            following = {node_id for node_id in unlisted if _follows(quorum, node_id)}
            self.without_listener -= set(ids) - following
            self.without_listener |= following - self._controllers
        memberships = {}
        for node_id in ids:
            if node_id in self._controllers:
                memberships[node_id] = _observe_voter(node_id, quorum)
            else:
                memberships[node_id] = self._observe_broker(node_id, answers)
        return memberships

    def _observe_broker(self, broker_id: int, answers: Sequence[Nodes]) -> Membership:
        is_listed = all(broker_id in nodes.brokers for nodes in answers)
        if not is_listed and broker_id not in self.without_listener:
            return Membership(Presence.ABSENT, description=NO_MEMBER)
        if any(broker_id in (nodes.fenced or ()) for nodes in answers):
            return Membership(Presence.ABSENT, description="fenced by the controller")
        address = self.advertised_address(broker_id)
        return Membership(Presence.PRESENT, description=MEMBER, address=address)

    def _observe_without_quorum(self, ids: Collection[int], limit: float) -> dict[int, Membership]:
        """Return who is in the cluster if no broker knows the quorum. One of the controllers has
        answered; each counts as present unless nothing listens on its port."""
        answers = self._ask_without_quorum(ids, limit)
        observations = {node_id: self._modes.observation(node_id, answers) for node_id in ids}
        controllers = self._controllers.intersection(ids)
        ports = {
            node_id: address for node_id, address in self._voters.items() if node_id in controllers
        }
        pings = self.ping(ports, VOTER_PING_TIMEOUT_S)
        present = Membership(Presence.PRESENT, description="one of the controllers")
        absent = Membership(
            Presence.ABSENT, description="a controller, but nothing is listening on its port"
        )
        gone = {node_id for node_id, ping in pings.items() if ping.refused}
        states = {node_id: absent if node_id in gone else present for node_id in controllers}
        return observations | states

    def serving(self, ids: Collection[int], timeout: float) -> dict[int, ListenerStatus]:
        """Return whether each node answers requests: a broker by its listener; a controller, and a
        broker that has lost its listener, by the quorum. Never raises."""
        serving = super().serving(ids, timeout)
        asked = [node_id for node_id in ids if node_id in self._controllers | self.without_listener]
        ports = {node_id: address for node_id, address in self._voters.items() if node_id in asked}
        if len(self._voters) < 3:
            pings = self.ping(ports, VOTER_PING_TIMEOUT_S)
            if any(ping.refused for ping in pings.values()):
                # the quorum is probably down, and its start must not wait for a long timeout
                timeout = min(timeout, 3.0 + 8 * self.client.round_trip_s)
        if not asked:
            return serving
        for node_id, membership in self.observe(asked, timeout).items():
            reason = membership.description
            if membership.presence is Presence.UNKNOWN:
                # the state of the cluster already reports why the quorum does not respond
                reason = "the quorum state is unavailable"
            serving[node_id] = ListenerStatus(
                serves=membership.is_present, refused=membership.is_absent, reason=reason
            )
        return serving

    # The state of the partitions

    def _state(self, restarted: Collection[int], limit: float) -> ClusterState:
        """Return the partitions as reported by two brokers that are caught up, and the quorum, if a
        broker knows it."""
        brokers = [node_id for node_id in restarted if node_id not in self._controllers]
        if not self._with_quorum:
            if not self._may_be_led_by_kraft(limit):  # then runs over ZooKeeper ignore our lock
                text = (
                    "the KRaft controllers no longer manage the cluster: connect with --zookeeper"
                )
                raise RegistryUnavailable(text)
            sources = self.answering_with_controller(brokers, limit)
            return self._state_by(sources, brokers, limit)
        before, current = self._caught_up(restarted, self.clock.now() + limit)
        state = self._state_by(current[:WITNESSES], brokers, limit)
        after = self._quorum(restarted, limit)
        problem = state.unknown
        # unless the run is read-only, the lock has created __consumer_offsets
        if not problem and not state.partitions and not self._is_read_only:
            problem = "no topic partitions are visible"
        if (after.leader, after.epoch) != (before.leader, before.epoch):
            problem = "the quorum elected another leader during the check"
        return replace(state, fenced=self.fenced, quorum=after, unknown=problem)

    def offset_source(self) -> OffsetSource:
        return BrokerOffsets(self)

    def metadata_versions(self) -> tuple[int, Mapping[int, int]]:
        brokers = self.others()
        answers = self.ask_all(brokers, self.client.metadata_version, PING_S)
        versions = dict(zip(brokers, answers, strict=True))
        for node_id, address in self._voters.items():  # some of them may still be old
            with suppress(RegistryUnavailable):  # perhaps we cannot connect to them
                versions[node_id] = self.client.metadata_version(address, PING_S)
        in_use, _ = answers[0]
        return in_use, {node_id: newest for node_id, (_, newest) in versions.items()}

    # Which brokers to ask

    def answering(self, without: Collection[int] = ()) -> list[int]:
        if not self.addresses:  # before Kafka 4.0, the metadata omits fenced brokers
            raise KafkaUnavailable(
                "the cluster lists no brokers, so all are fenced",
                "Check that the controllers are running, and that the brokers can reach them",
            )
        return super().answering(without)

    def sources(self, without: Collection[int], until: float) -> list[int]:
        """Return brokers that are caught up with the quorum, or that answer if no broker knows the
        quorum yet."""
        if not self._with_quorum:
            return self.answering(without)
        _, caught_up = self._caught_up(without, until)
        return caught_up[:WITNESSES]

    def _ask_caught_up(self, without: Collection[int], limit: float) -> tuple[Quorum, list[Nodes]]:
        """Return the quorum, and the brokers as reported by two that are caught up with it: one may
        have fetched everything, and hang before it applies that."""
        until = self.clock.now() + limit
        quorum, current = self._caught_up(without, until)
        addresses = [self.addresses[node_id] for node_id in current]
        orders = (addresses, addresses[::-1]) if len(addresses) > 1 else (addresses,)
        ask = partial(first_response, ask=self.client.cluster, threads=self.clock)
        limit = self.remaining(until)
        calls = {order[0]: partial(ask, order, timeout=limit) for order in orders}
        answers = list(self.clock.in_parallel(calls).values())
        self._remember(*answers)
        return quorum, answers

    def _caught_up(self, without: Collection[int], until: float) -> tuple[Quorum, list[int]]:
        """Return the quorum as first read, and the brokers that have fetched everything that its
        leader had then. The brokers ``without`` are left out, unless there is no other.

        Raises `RegistryUnavailable` if no broker has caught up by ``until`` (monotonic s), or if
        the leader's log end offset is unknown.
        """
        first = quorum = self._quorum(without, self.remaining(until))
        leader = first.replica(first.leader)
        if leader is None or leader.log_end < 0:
            raise KafkaUnavailable(
                "cannot tell which brokers are caught up: no log end offset was reported for "
                f"quorum leader {first.leader}"
            )
        others = self.others(without, self._with_quorum)
        began = self.clock.now()
        while True:
            known = self._with_quorum
            followers = [node_id for node_id in known if _follows(quorum, node_id, leader.log_end)]
            current = [node_id for node_id in others if node_id in followers]
            patience = SECOND_BROKER_WAIT_S if followers else CATCH_UP_S
            is_late = self.clock.now() >= min(until, began + patience)
            has_enough = len(current) >= min(WITNESSES, len(others))
            if has_enough or (followers and is_late):
                # use the latest voters: by now, a new leader has heard from them
                return replace(first, voters=quorum.voters), current or followers
            if is_late:
                raise KafkaUnavailable(
                    f"no broker has caught up with quorum leader {first.leader} (log end offset "
                    f"{leader.log_end}), so the cluster state is unknown"
                )
            self.clock.sleep(0.2)
            quorum = self._quorum(without, self.remaining(until))

    def _quorum(self, without: Collection[int], limit: float) -> Quorum:
        """Return the quorum as its leader describes it, asked through brokers other than
        ``without``, if one of them answers. Raises `RegistryUnavailable`, which names the voters
        that do not answer."""
        known = self._with_quorum
        asked = dict.fromkeys([*self.others(without, known), *known])
        servers = [self.addresses[node_id] for node_id in asked]
        try:
            quorum = first_response(servers, self.client.quorum, limit, self.clock)
        except RegistryDenied:
            raise
        except RegistryUnavailable as error:
            text = f"the metadata quorum is not responding: {error}{self._missing_voters()}"
            raise KafkaUnavailable(text) from error
        ports = dict(quorum.ports)
        hosts = [(voter, host) for voter, host in quorum.hosts if voter in quorum.voter_ids]
        self._voters = {voter: (host, ports.get(voter, 0)) for voter, host in hosts}
        self.client.begin_look_up(self._voters.values())  # their first ping waits
        return quorum

    def _missing_voters(self) -> str:
        """Return a clause with the voters that do not answer on their ports, "" for none."""
        pings = self.ping(self._voters, VOTER_PING_TIMEOUT_S)
        missing = ", ".join(
            f"{voter} ({joined(self._voters[voter])}: {pings[voter].reason})"
            for voter in sorted(self._voters)
            if not pings[voter].serves
        )
        if not missing or not any(ping.serves or ping.refused for ping in pings.values()):
            return ""  # if all are silent, a firewall may be in between
        return f"; unresponsive voters (out of {len(self._voters)}): {missing}"

    def _remember(self, *answers: Nodes) -> None:
        """Remember the addresses of the brokers. Fenced brokers keep their last address."""
        for nodes in answers:
            if nodes.cluster_id != self._cluster_id:
                raise KafkaUnavailable(
                    "a broker reports that it belongs to a different cluster: "
                    f"{shorten(nodes.cluster_id, 80)}, not {shorten(self._cluster_id, 80)}"
                )
            self._last_nodes = nodes
            located = [broker for broker in nodes.brokers.values() if broker.host]
            addresses = {broker.id: (broker.host, broker.port) for broker in located}
            self.addresses = dict(sorted({**self.addresses, **addresses}.items()))
            if nodes.fenced is not None:
                self.fenced = nodes.fenced
            else:  # before Kafka 4.0; another broker may know them already
                self.fenced = self.fenced.difference(nodes.brokers)

    # During a migration from ZooKeeper to KRaft

    @property
    def _with_quorum(self) -> list[int]:
        """The brokers that may know the quorum: none if all run in ZooKeeper mode."""
        return self._modes.with_quorum(self.addresses)

    def _learn_modes(self, ids: Collection[int], limit: float = PING_S) -> None:
        """Ask these brokers in which mode they run. While none is known to be in KRaft mode, also
        ask the others whose mode is not known. Never raises."""
        if self._may_migrate:
            unknown = () if self._modes.in_kraft else self._modes.unknown(self.addresses)
            wanted = {*ids, *unknown}
            asked = {
                node_id: address for node_id, address in self.addresses.items() if node_id in wanted
            }
            self._modes.learn(self.ping(asked, limit))

    def _may_be_led_by_kraft(self, limit: float) -> bool:
        """Return whether KRaft may lead the brokers in ZooKeeper mode. A single broker does not
        show it: it always names itself as the controller."""
        if len(self.addresses) == 1:
            return True
        return first_response(self.all_addresses(), self.client.is_led_by_kraft, limit, self.clock)

    def _only_zookeeper_mode_answers(self) -> bool:
        """Return whether nothing listens at the address of any broker in KRaft mode, while there
        are others in ZooKeeper mode."""
        if not self._modes.on_zookeeper:
            return False
        self._learn_modes(self._modes.in_kraft)
        return all(map(self._modes.refuses, self._with_quorum))

    def _ask_without_quorum(self, without: Collection[int], limit: float) -> list[Nodes]:
        """Return the brokers as reported by two of them in ZooKeeper mode. The controller must also
        answer: without it, their data are old."""
        sources = self.answering_with_controller(without, limit)
        answers = self.ask_all(sources, self.client.cluster, limit)
        self._remember(*answers)
        return answers

    # The lock

    @contextmanager
    def lock(self, holder: dict[str, object]) -> Iterator[GroupLock]:
        lock = self.group_lock(holder)
        lock.take()
        try:
            yield lock
        finally:
            lock.release()

    def lock_problem(self) -> Problem | None:
        return self.group_lock().problem()

    def lock_holder(self) -> str:
        if self._is_read_only:  # looking for the coordinator would create the topic
            servers = self.all_addresses()
            if not first_response(servers, self._has_lock_topic, self.timeout, self.clock):
                return ""
        return self.group_lock().holder()

    def _has_lock_topic(self, address: Address, timeout: float) -> bool:
        return bool(self.client.replicas(address, [INTERNAL_TOPIC], timeout))

    def read_marker(self) -> str:
        return self.group_lock().read_marker()


def _unclear_voters(quorum: Quorum, nodes: Nodes) -> frozenset[int]:
    """Return the voters that may be dedicated controllers or fenced brokers: before Kafka 4.0,
    fenced brokers are not listed anywhere. If no voter is a broker, all count as controllers."""
    if nodes.fenced is not None or quorum.voter_ids.isdisjoint(nodes.brokers):
        return frozenset()
    return quorum.voter_ids.difference(nodes.brokers)


def _follows(quorum: Quorum, node_id: int, needed: int = -1) -> bool:
    """Return whether a node is caught up with the quorum, and has its log up to ``needed``."""
    replica = quorum.replica(node_id)
    return replica is not None and replica.is_caught_up and replica.log_end >= needed


def _observe_voter(node_id: int, quorum: Quorum) -> Membership:
    if node_id not in quorum.voter_ids:
        return Membership(Presence.ABSENT, description="no longer a quorum voter")
    if _follows(quorum, node_id):
        return Membership(Presence.PRESENT, description="a voter that is caught up")
    return Membership(
        Presence.ABSENT, description="a voter that is not following the quorum leader"
    )


def _is_this_machine(host: str) -> bool:
    """Return whether this is the name of our machine, with or without a domain."""
    here = socket.gethostname()
    return f"{here}.".startswith(f"{host}.") or host.startswith(f"{here}.")


def _usable(broker: Broker) -> Broker:
    return replace(broker, host=usable_host(broker.id, broker.host))
