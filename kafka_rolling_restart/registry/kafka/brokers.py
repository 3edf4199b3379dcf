"""What the brokers of a cluster report by Kafka's protocol: the state, placement and leaders of
its partitions. Every registry uses this."""

import logging
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain, starmap, zip_longest
from typing import TypeVar

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import NoListener, RegistryDenied, RegistryUnavailable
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
from kafka_rolling_restart.model.membership import ListenerStatus
from kafka_rolling_restart.registry.base import Address, Throttle, joined, reason_of
from kafka_rolling_restart.registry.group_lock import GroupLock
from kafka_rolling_restart.registry.kafka.client import (
    KafkaClient,
    KafkaUnavailable,
    Minimums,
    Reassignment,
    first_response,
)
from kafka_rolling_restart.registry.kafka.first_metadata import FirstMetadata
from kafka_rolling_restart.registry.kafka.lag import measure_lag
from kafka_rolling_restart.registry.kafka.metadata import Metadata

LOG = logging.getLogger(__name__)
V = TypeVar("V")
WITNESSES = 2  # brokers whose metadata is read
PING_S = 2.0
PING_TRIPS = 4  # the round trips of a ping: TCP, TLS 1.2, ApiVersions
GRACE_S = 0.2
METADATA_DELAY_S = 0.6  # a KRaft broker may learn 0.5 s late that a reassignment has ended
TOPIC_SETTINGS_S = 60.0  # to read a few settings of every topic
LOADING = "is still loading"
NOT_REPORTED = "did not report whether it has finished loading"

Reassignments = Mapping[tuple[str, int], Reassignment]


class Brokers:
    """The brokers at their ``addresses``, by id. ``timeout`` (s) is for each request.

    ``has_zookeeper``: only the active controller lists reassignments and elects leaders. In KRaft,
    any broker forwards these requests to it.
    """

    def __init__(
        self, client: KafkaClient, clock: Clock, timeout: float, has_zookeeper: bool = False
    ) -> None:
        self.client = client
        self.clock = clock
        self.timeout = timeout
        self.addresses: dict[int, Address] = {}
        self.fenced: frozenset[int] = frozenset()
        self.without_listener: set[int] = set()  # brokers that came back without our listener
        self.first_metadata = FirstMetadata(client, clock)  # used only with ZooKeeper
        self._has_zookeeper = has_zookeeper
        self._restarted: Collection[int] = ()  # the brokers that were restarted last
        self._moved: Reassignments = {}  # at the last check
        self._knows_moves = False  # the last check could list the reassignments
        self._behind: frozenset[Partition] = frozenset()  # at the last check

    def remaining(self, until: float) -> float:
        """Return the time (s) ``until`` then, but enough to learn why there is no answer."""
        return max(until - self.clock.now(), 0.2)

    def ping(self, addresses: Mapping[int, Address], timeout: float) -> dict[int, ListenerStatus]:
        """Return whether each listener answers within ``timeout`` s, plus the network's share. The
        first look-up of its name is not part of that time."""
        self.client.look_up(addresses.values())
        return self.client.serves(addresses, timeout + PING_TRIPS * self.client.round_trip_s)

    def advertised_address(self, broker_id: int) -> str:
        """Return the HOST:PORT that a broker was last seen to advertise, or ""."""
        return joined(self.addresses[broker_id]) if broker_id in self.addresses else ""

    # Whom to ask

    def others(
        self, without: Collection[int] = (), ids: Collection[int] | None = None
    ) -> Collection[int]:
        """Return which of the brokers ``ids`` (by default all) to send requests to. Brokers that
        are fenced or have no metadata are left out, unless no other remains. So are the brokers
        ``without``, unless few others remain."""
        asked = list(self.addresses) if ids is None else ids
        uninformed = self.fenced | self.first_metadata.missing
        informed = [broker_id for broker_id in asked if broker_id not in uninformed]
        others = [broker_id for broker_id in informed if broker_id not in without]
        if 2 * len(others) < len(informed):  # perhaps these joined since the run began
            others += [broker_id for broker_id in informed if broker_id in without]
        return others or asked

    def all_addresses(self) -> list[Address]:
        """Return the addresses to ask for what any broker knows, in this order."""
        return [self.addresses[broker_id] for broker_id in self.others()]

    def group_lock(self, holder: Mapping[str, object] | None = None) -> GroupLock:
        return GroupLock(self.client, self.all_addresses, holder or {}, self.clock, self.timeout)

    def answering(self, without: Collection[int] = ()) -> list[int]:
        """Return two brokers that answer now, other than those ``without`` if there are others.
        Raises `RegistryUnavailable`."""
        asked = [*self.others(without)][:10]  # enough, even if there are a thousand
        addresses = {broker_id: self.addresses[broker_id] for broker_id in asked}
        pings = self.ping(addresses, PING_S)
        ids = [broker_id for broker_id in asked if pings[broker_id].serves][:WITNESSES]
        if not ids:
            reasons = "; ".join(dict.fromkeys(ping.reason for ping in pings.values()))
            raise KafkaUnavailable(f"no broker is responding to Kafka requests: {reasons}")
        return ids

    def sources(self, without: Collection[int], until: float) -> list[int]:
        """Return the brokers to ask about the partitions, as `answering`, by the time ``until``."""
        return self.answering(without)

    def ask_all(
        self, ids: Collection[int], ask: Callable[[Address, float], V], limit: float
    ) -> list[V]:
        """Return what each of these brokers answers, all within ``limit`` s. Raises
        `RegistryUnavailable` if one does not answer."""
        calls = {broker_id: partial(ask, self.addresses[broker_id], limit) for broker_id in ids}
        answers = self.clock.in_parallel(calls, limit=limit + GRACE_S)
        if len(answers) < len(calls):
            late = [f"broker {broker_id}" for broker_id in calls if broker_id not in answers]
            raise KafkaUnavailable(f"no response within {limit:g} s: {', '.join(late)}")
        return list(answers.values())

    def serving(self, ids: Collection[int], timeout: float) -> dict[int, ListenerStatus]:
        unknown = ListenerStatus(False, reason="its address is unknown")
        known = {
            broker_id: self.addresses[broker_id] for broker_id in ids if broker_id in self.addresses
        }
        return {**dict.fromkeys(ids, unknown), **self.ping(known, timeout)}

    def answering_with_controller(self, without: Collection[int], limit: float) -> list[int]:
        """Return brokers as `answering`, and ensure that the active controller of KRaft also
        answers, by a request that any broker forwards to it."""
        ids = self.answering(without)
        try:
            addresses = [self.addresses[broker_id] for broker_id in ids]
            first_response(addresses, self.client.reassignments, limit, self.clock)
        except RegistryDenied:
            raise
        except RegistryUnavailable as error:
            text = f"the active controller is not responding: {error}"
            raise KafkaUnavailable(text) from error
        return ids

    def _controller(self, source: int, metadata: Metadata) -> Address:
        address = self.addresses[source]
        return self.addresses.get(metadata.controller, address) if self._has_zookeeper else address

    # The state of the partitions

    def state(self, restarted: Collection[int] = (), timeout: float | None = None) -> ClusterState:
        asked_at = self.clock.now()
        try:
            state = self._state(restarted, timeout or self.timeout)
        except Exception as error:  # whatever it was, nothing is known
            LOG.debug("the cluster state is unknown", exc_info=True)
            is_denied = isinstance(error, RegistryDenied)
            state = ClusterState(
                asked_at=0, answered_at=0, unknown=reason_of(error), is_denied=is_denied
            )
        return replace(state, asked_at=asked_at, answered_at=self.clock.now())

    def _state(self, restarted: Collection[int], limit: float) -> ClusterState:
        """Return the state of a ZooKeeper cluster. `Kraft` overrides this."""
        sources = self.answering(restarted)  # first, because it fails fast behind a firewall
        silent = self.first_metadata.query(self.addresses, restarted, limit)
        without_metadata = self.first_metadata.missing
        if not without_metadata.isdisjoint(sources):
            sources = self.answering(restarted)
        state = self._state_by(sources, restarted, limit)
        # a restarted broker is not ready until it has shown that it has metadata
        unready = dict.fromkeys(silent.intersection(restarted), NOT_REPORTED)
        unready.update(state.loading_reasons)
        return replace(
            state,
            without_metadata=without_metadata,
            loading=tuple(sorted(unready)),
            loading_reasons=tuple(unready.items()),
        )

    def _state_by(
        self, sources: Sequence[int], restarted: Collection[int], limit: float
    ) -> ClusterState:
        """Return the state of the partitions according to the ``sources``, and which brokers
        still load consumer groups: of those ``restarted``, and of those that took groups over from
        them. Raises `RegistryUnavailable`."""
        if self.without_listener:
            lost = ", ".join(f"broker {broker_id}" for broker_id in sorted(self.without_listener))
            raise KafkaUnavailable(
                f"{lost} is running, but no longer has the listener this run uses. Restore the "
                "listener, or use one that all brokers have (--bootstrap-server, --command-config)"
            )
        self._restarted = restarted or self._restarted
        answers = self.ask_all(sources, self.client.metadata, limit)
        loading = self._still_loading(restarted, answers, limit)
        moving: Reassignments = {}
        knows_moves = False
        try:
            controller = self._controller(sources[0], answers[0])
            moving = self.client.reassignments(controller, limit)
            knows_moves = True
        except RegistryUnavailable:
            if not self._has_zookeeper:  # the active controller of KRaft must answer
                raise
            # with ZooKeeper, nothing else here needs this permission, so it may be missing
            LOG.debug("cannot list partition reassignments", exc_info=True)
        lagging = _union(answer.under_replicated for answer in answers)
        behind = [
            partition for partition in lagging if not _only_new_replicas_lag(partition, moving)
        ]
        moved = self._finished_moves(sources[0], behind, moving, limit)
        behind = [partition for partition in behind if partition not in moved]
        self._behind = frozenset(behind)
        self._moved = moving
        self._knows_moves = knows_moves
        offline = _union(answer.offline for answer in answers)
        # a broker that only receives the new replicas of a reassignment is not outside the ISRs
        assigned = frozenset[int]().union(
            *(_established_replicas(partition, moving) for partition in (*behind, *offline))
        )
        with_replicas = chain.from_iterable(answer.with_replicas for answer in answers)
        return ClusterState(
            asked_at=0,  # `state` sets both times
            answered_at=0,
            sources=tuple(sources),
            partitions=max(answer.partitions for answer in answers),
            under_replicated=tuple(behind),
            offline=offline,
            outside_isr=assigned.intersection(*(answer.outside_isr for answer in answers)),
            without_followers=frozenset.intersection(
                *(answer.without_followers for answer in answers)
            ),
            without_replicas=frozenset(self.addresses).difference(with_replicas),
            unlisted=frozenset(chain.from_iterable(answer.unlisted for answer in answers)),
            loading=tuple(sorted(loading)),
            loading_reasons=tuple(loading.items()),
            unknown=_first_unknown(answers),
            reassigned=len(moving) if knows_moves else None,
            releases=tuple(dict.fromkeys(answer.release for answer in answers if answer.release)),
        )

    def _finished_moves(
        self, source: int, behind: Sequence[Partition], moving: Reassignments, limit: float
    ) -> set[Partition]:
        """Return the partitions that only looked under-replicated because of a reassignment, which
        ended before the controller could list it."""
        suspects = [partition for partition in behind if partition not in self._behind]
        if not suspects:
            return set()
        self.clock.sleep(METADATA_DELAY_S)
        names = {partition.topic for partition in suspects}
        topics = self.client.replicas(self.addresses[source], names, limit)
        current = {
            (topic.name, number): replicas
            for topic in topics
            for number, replicas in enumerate(topic.partitions)
        }
        moved = set()
        for partition in suspects:
            replicas = current.get(_key(partition))
            if replicas is not None and replicas.in_sync == replicas.assigned:
                was_listed = _key(partition) in moving or _key(partition) in self._moved
                if was_listed or set(replicas.assigned) < set(partition.replicas):
                    moved.add(partition)
        return moved

    def lag(self, partitions: Sequence[Partition]) -> Mapping[ReplicaId, Lag]:
        return measure_lag(self.client, self.clock, self.addresses, partitions, self.timeout)

    def min_in_sync(self, topics: Sequence[str]) -> Mapping[str, int]:
        ask = partial(self._minimums_at, topics)
        try:
            return first_response(self.all_addresses(), ask, self.timeout, self.clock)
        except RegistryUnavailable:
            LOG.debug("min.insync.replicas is unknown", exc_info=True)
            return {}

    def _minimums_at(
        self, topics: Sequence[str], address: Address, timeout: float
    ) -> Mapping[str, int]:
        return self.client.minimums(address, topics, timeout).by_topic

    def replicas(self, topics: Sequence[str]) -> Sequence[Topic]:
        def ask(address: Address, timeout: float) -> Sequence[Topic]:
            return self.client.replicas(address, topics, timeout)

        try:
            return first_response(self.all_addresses(), ask, self.timeout, self.clock)
        except RegistryUnavailable:
            LOG.debug("the replicas are unknown", exc_info=True)
            return ()

    def running_settings(self, node_id: int) -> RunningSettings:
        if node_id not in self.addresses:
            raise NoListener("the broker does not have the listener that this run uses")
        return self.client.running_settings(self.addresses[node_id], node_id, self.timeout)

    def topic_settings(self, names: Sequence[str]) -> TopicSettings:
        ask = partial(self._topic_settings_at, names)
        return first_response(self.all_addresses(), ask, TOPIC_SETTINGS_S, self.clock)

    def _topic_settings_at(
        self, names: Sequence[str], address: Address, timeout: float
    ) -> TopicSettings:
        metadata = self.client.metadata(address, timeout, with_placement=True)
        if metadata.unknown:
            raise KafkaUnavailable(metadata.unknown)
        topics = [topic.name for topic in metadata.topics]
        return self.client.topic_settings(address, topics, names, timeout)

    def throttles(self, topics: Sequence[str]) -> Mapping[str, Throttle]:
        if not topics or not self._knows_moves:  # the advice depends on the reassignments
            return {}
        ask = partial(self._throttles_at, topics)
        try:
            return first_response(self.all_addresses(), ask, self.timeout, self.clock)
        except RegistryUnavailable:
            LOG.debug("the replication throttles are unknown", exc_info=True)
            return {}

    def _throttles_at(
        self, topics: Sequence[str], address: Address, timeout: float
    ) -> Mapping[str, Throttle]:
        reassigned = {topic for topic, _number in self._moved}
        return {
            topic: Throttle(settings, joined(address), is_left_over=topic not in reassigned)
            for topic, settings in self.client.throttles(address, topics, timeout).items()
        }

    def _still_loading(
        self, restarted: Collection[int], answers: Sequence[Metadata], limit: float
    ) -> Mapping[int, str]:
        """Return the brokers that may still load groups, with the reason as a clause. A broker that
        was not restarted counts only if it says so."""
        if not restarted:
            return {}
        coordinators = frozenset(chain.from_iterable(answer.coordinators for answer in answers))
        asked = {*restarted, *(coordinators & self.addresses.keys())}
        calls = {
            broker_id: partial(self._explain_not_ready, broker_id, limit) for broker_id in asked
        }
        reasons = {
            **dict.fromkeys(restarted, NOT_REPORTED),
            **self.clock.in_parallel(calls, limit=limit + GRACE_S),
        }
        return {
            broker_id: reason
            for broker_id, reason in reasons.items()
            if reason == LOADING or (reason and broker_id in restarted)
        }

    def _explain_not_ready(self, broker_id: int, limit: float) -> str:
        """Return a clause: that a broker still loads groups, or why it does not report that; "" if
        it is ready. After a restart, a broker must answer before it counts as healthy."""
        try:
            is_loading = self.client.loading(self.addresses[broker_id], limit)
            return LOADING if is_loading else ""
        except RegistryUnavailable as error:  # since its restart, its listener may require a login
            return f"{NOT_REPORTED}: {reason_of(error)}"

    # Where the partitions are, and who leads them

    def placement(
        self,
        stopping: Collection[int] | None = None,
        timeout: float | None = None,
        correct: Callable[[Sequence[Topic]], list[Topic]] = list,
    ) -> Placement:
        """Return where all partitions are, see `Registry`. A replica counts as in sync if all
        brokers that were asked say so; ``correct`` may know more."""
        until = self.clock.now() + (timeout or self.timeout)
        sources = self.sources(frozenset(stopping or ()), until)
        ask = partial(self.client.metadata, with_placement=True)
        answers = self.ask_all(sources, ask, self.remaining(until))
        if unknown := _first_unknown(answers):
            raise KafkaUnavailable(f"the replica placement is unknown: {unknown}")
        moving: Reassignments = {}
        denied = ""
        try:
            controller = self._controller(sources[0], answers[0])
            moving = self.client.reassignments(controller, self.remaining(until))
            moving = {**self._moved, **moving}  # one may have ended since the metadata were read
        except RegistryDenied as error:  # with ZooKeeper, nothing else needs this permission
            denied = f"reassignments: {error}"
        agreed = _merge_topics(answer.topics for answer in answers)
        topics = correct([_with_reassignments(topic, moving) for topic in agreed])
        wanted = [topic.name for topic in topics if _needs_minimum(topic, stopping)]
        minimums = self._minimums(sources[0], wanted, stopping or (), until)
        by_topic = minimums.by_topic
        return Placement(
            tuple(topic._replace(min_in_sync=by_topic.get(topic.name)) for topic in topics),
            reassigned=len(moving),
            unknown="; ".join(filter(None, [minimums.unknown, denied])),
            inheriting_min_isr=minimums.of_broker,
            inheriting_cluster_min_isr=minimums.of_cluster,
        )

    def _minimums(
        self, source: int, topics: Sequence[str], stopping: Collection[int], until: float
    ) -> Minimums:
        """Return min.insync.replicas of these topics, and why some are not known."""
        if not topics:
            return Minimums({})
        minimums = self.client.minimums(self.addresses[source], topics, self.remaining(until))
        if not minimums.of_broker:
            return minimums
        # Kafka applies the value of the partition's leader, and any replica may lead after a stop.
        # If a run changes the properties files, restarted brokers have another value than the
        # others. So ask the brokers restarted last and up to 16 others, not hundreds.
        skipped = {source, *stopping, *self.fenced}
        others = [broker_id for broker_id in self.addresses if broker_id not in skipped]
        step = len(others) // 16 + 1
        ids = {*others[::step], *set(others).intersection(self._restarted)}
        topic = next(iter(minimums.of_broker))
        limit = min(self.remaining(until), PING_S)
        calls = {
            broker_id: partial(self._own_minimum, broker_id, topic, limit) for broker_id in ids
        }
        own = self.clock.in_parallel(calls, limit=limit + GRACE_S).values()
        highest = max([minimums.by_topic[topic], *own])
        inherited = dict.fromkeys(minimums.of_broker, highest)
        return minimums._replace(by_topic={**minimums.by_topic, **inherited})

    def _own_minimum(self, broker_id: int, topic: str, limit: float) -> int:
        try:
            minimums = self.client.minimums(self.addresses[broker_id], [topic], limit)
        except RegistryUnavailable:  # another check finds out whether it answers
            return 0
        return minimums.by_topic.get(topic, 0)

    def leadership(self, brokers: Collection[int], timeout: float) -> Mapping[int, Leadership]:
        until = self.clock.now() + timeout
        address = self.addresses[self.sources((), until)[0]]
        return self.client.metadata(address, self.remaining(until), preferred=brokers).leadership

    def elect_preferred(self, brokers: Collection[int], timeout: float) -> tuple[Partition, ...]:
        """Ask for elections, see `Registry`, but not of partitions that are being reassigned: their
        preferred leader may be about to change."""
        until = self.clock.now() + timeout
        source = self.sources((), until)[0]
        limit = self.remaining(until)
        metadata = self.client.metadata(self.addresses[source], limit, preferred=brokers)
        controller = self._controller(source, metadata)
        moving = self.client.reassignments(controller, limit) if metadata.led_by_others else {}
        wrong = [partition for partition in metadata.led_by_others if _key(partition) not in moving]
        if wrong or not brokers:
            self.client.elect_preferred(controller, wrong, limit)
        return tuple(wrong)


def _first_unknown(answers: Iterable[Metadata]) -> str:
    """Return the first reason that a broker gives why topics could not be read, or ""."""
    return next((answer.unknown for answer in answers if answer.unknown), "")


def _key(partition: Partition) -> tuple[str, int]:
    return partition.topic, partition.number


def _union(reported: Iterable[tuple[Partition, ...]]) -> tuple[Partition, ...]:
    """Return the partitions that any broker reports, each once, in order."""
    by_key = {_key(partition): partition for partitions in reported for partition in partitions}
    return tuple(by_key[key] for key in sorted(by_key))


def _only_new_replicas_lag(partition: Partition, moving: Reassignments) -> bool:
    """Return whether only new replicas of a reassignment are out of sync, perhaps for hours."""
    move = moving.get(_key(partition))
    missing = set(partition.replicas) - set(partition.isr)
    return move is not None and missing <= set(move.adding)


def _established_replicas(partition: Partition, moving: Reassignments) -> set[int]:
    """Return the brokers that hold a partition, without those to which a reassignment adds it."""
    move = moving.get(_key(partition))
    return set(partition.replicas).difference(move.adding if move else ())


def _merge_topics(answers: Iterable[tuple[Topic, ...]]) -> Iterable[Topic]:
    """Merge the answers of several brokers: a replica is in sync only if all of them say so."""
    agreed: dict[str, Topic] = {}
    for topic in chain.from_iterable(answers):
        known = agreed.get(topic.name, topic)
        both = zip_longest(known.partitions, topic.partitions)
        agreed[topic.name] = topic._replace(partitions=tuple(starmap(_merge_replicas, both)))
    return agreed.values()


def _merge_replicas(replicas: Replicas | None, other: Replicas | None) -> Replicas:
    if replicas is None:
        return other or Replicas(assigned=(), in_sync=())
    if other is None or replicas == other:
        return replicas
    assigned = tuple(sorted({*replicas.assigned, *other.assigned}))
    return Replicas(assigned, tuple(sorted({*replicas.in_sync} & {*other.in_sync})))


def _with_reassignments(topic: Topic, moving: Reassignments) -> Topic:
    """Return a topic with the replicas that reassignments remove and add."""
    partitions = list(topic.partitions)
    for number, replicas in enumerate(partitions):
        move = moving.get((topic.name, number))
        if move and {*move.adding} <= {*replicas.assigned}:  # else it began later
            partitions[number] = replicas._replace(
                removing=tuple(
                    replica for replica in replicas.assigned if replica in move.removing
                ),
                adding=tuple(replica for replica in replicas.assigned if replica in move.adding),
            )
    return topic._replace(partitions=tuple(partitions))


def _needs_minimum(topic: Topic, stopping: Collection[int] | None) -> bool:
    """Return whether min.insync.replicas of a topic matters. If all its replicas are in sync, a
    stop of one broker is always or never tolerated, so the run does not wait for it."""
    if stopping is None or len(stopping) > 1:
        return True
    return any(
        replicas.in_sync != replicas.assigned or replicas.removing for replicas in topic.partitions
    )
