"""What the cluster reports about itself by Kafka's protocol, as plain frozen values.

A voter or an observer of the quorum is caught up if its last caught-up time is at most
`CAUGHT_UP_S` behind the leader's (measured on Kafka 4.1). For a voter that is down, this time is -1
after an election, and old before.
"""

import math
from dataclasses import dataclass, field
from functools import cached_property
from typing import NamedTuple

CAUGHT_UP_S = 3.0


@dataclass(frozen=True)
class QuorumReplica:
    """A voter or an observer of the metadata quorum, according to the quorum's leader."""

    id: int
    behind_s: float | None  # since it was last caught up; None: never since the leader was elected
    log_end: int = -1  # -1 if unknown
    closed_port: str = ""  # if a voter's port is closed, its address and the error

    @property
    def can_elect(self) -> bool:
        """With a closed port, a voter follows the leader, but gets no request for its vote."""
        return not self.closed_port

    @property
    def is_caught_up(self) -> bool:
        return self.behind_s is not None and self.behind_s <= CAUGHT_UP_S


@dataclass(frozen=True)
class Quorum:
    """The metadata quorum of a KRaft cluster, according to its leader.

    A voter with a new disk is in it twice (KIP-853): the old directory votes, the new one observes.
    """

    leader: int
    epoch: int
    voters: tuple[QuorumReplica, ...]
    # brokers, and controllers without a vote; those that died linger for 300 s
    observers: tuple[QuorumReplica, ...] = ()
    # of the voters by id, if the cluster reports them (3.9 and later)
    hosts: tuple[tuple[int, str], ...] = ()
    ports: tuple[tuple[int, int], ...] = ()
    is_static: bool = False  # each node takes the voters from its controller.quorum.voters

    def replica(self, node_id: int) -> QuorumReplica | None:
        """Return a voter or an observer by its id, None if it is neither."""
        return self._by_id.get(node_id)

    @cached_property
    def _by_id(self) -> dict[int, QuorumReplica]:
        # for 5 min after an upgrade to Kafka 3.9, a broker is an observer twice: with its new
        # directory id, and without one
        observers = sorted(
            self.observers, key=lambda node: math.inf if node.behind_s is None else node.behind_s
        )
        return {node.id: node for node in reversed([*self.voters, *observers])}

    @property
    def voter_ids(self) -> frozenset[int]:
        return frozenset(voter.id for voter in self.voters)


@dataclass(frozen=True)
class Partition:
    """A partition that is under-replicated or offline."""

    topic: str
    number: int
    replicas: tuple[int, ...]
    isr: tuple[int, ...]
    leader: int | None  # None if the partition is offline
    offline_replicas: tuple[int, ...] = ()  # on a broker that is down, or on a failed disk

    def __str__(self) -> str:
        return f"{self.topic}-{self.number}"


class LogEnds(NamedTuple):
    """The log end offsets of a follower and of its leader."""

    follower: int
    leader: int
    leader_id: int


@dataclass(frozen=True)
class Lag:
    """How far a follower is behind its leader."""

    records: int
    size: int | None = None  # estimated bytes still to copy; None if the log's size is not known
    ends: LogEnds | None = field(default=None, compare=False)  # None for a sum of several lags


class Leadership(NamedTuple):
    """How much of its preferred leadership a broker has."""

    preferred: int  # partitions whose preferred leader it is
    led: int  # how many of those it leads


ReplicaId = tuple[str, int]  # the name of the partition, and the id of the broker


@dataclass(frozen=True)
class ClusterState:
    """What the cluster reports about itself, read after ``asked_at`` (monotonic s)."""

    asked_at: float
    answered_at: float
    sources: tuple[int, ...] = ()  # brokers whose metadata was read, all caught up
    fenced: frozenset[int] = frozenset()  # as last reported
    partitions: int = 0
    under_replicated: tuple[Partition, ...] = ()  # by any of the sources
    offline: tuple[Partition, ...] = ()
    # The number of partitions of the topics that wait for their deletion. The brokers' metadata no
    # longer lists them. With KRaft, no topic waits.
    awaiting_deletion: int = 0
    loading: tuple[int, ...] = ()  # brokers whose group coordinator is loading or does not respond
    loading_reasons: tuple[
        tuple[int, str], ...
    ] = ()  # a broker id and the reason, where one is known
    quorum: Quorum | None = None  # None for a cluster that has none
    unknown: str = ""  # why something could not be read; then the other fields mean nothing
    is_denied: bool = False  # the cause is a missing permission, so waiting does not help
    is_led_by_kraft: bool = False  # no broker is the controller, but no quorum is reported
    has_controller: bool = True  # without a quorum: whether there is a controller
    leader: int | None = None  # the broker that is the controller, according to the registry
    # partitions that a reassignment moves; they are not under-replicated because of added replicas
    reassigned: int | None = None
    releases: tuple[str, ...] = ()  # Kafka versions of the sources, such as 4.1
    ignored: tuple[Partition, ...] = ()  # out of sync, but the run does not wait for them
    # the one broker that the ignored partitions wait for, if it is restarted next
    blocking_broker_id: int | None = None
    in_grace: tuple[Partition, ...] = ()  # those of the ignored ones that --isr-grace covers
    unstable: frozenset[int] = frozenset()  # brokers that drop out too often for --isr-grace
    # brokers whose replicas are offline because, according to a source, the broker is not running
    unlisted: frozenset[int] = frozenset()
    # Brokers that hold lagging or offline replicas, and are an in-sync follower of no partition.
    # They may be down.
    outside_isr: frozenset[int] = frozenset()
    # Brokers that lead under-replicated partitions, and have an in-sync follower on no partition.
    # After a health check, also those that have not regained one: see ``cluster/lone_leaders.py``.
    without_followers: frozenset[int] = frozenset()
    without_metadata: frozenset[int] = frozenset()  # the controller has sent these brokers nothing
    without_replicas: frozenset[int] = frozenset()  # the brokers to which no partition is assigned
    new_controller_command: str = ""  # how an operator replaces ``leader``, if there is one
    new_controller_needs: str = ""  # what that command also needs to connect

    @property
    def shows_partitions(self) -> bool:
        return bool(self.sources) and not self.unknown


class Replicas(NamedTuple):
    """The replicas of a partition, as broker ids in ascending order."""

    assigned: tuple[int, ...]
    in_sync: tuple[int, ...]
    removing: tuple[int, ...] = ()  # being removed by a reassignment
    adding: tuple[int, ...] = ()  # being added by a reassignment

    @property
    def staying(self) -> tuple[int, ...]:
        """The replicas that no reassignment removes."""
        return self._without_removing(self.assigned)

    @property
    def in_sync_staying(self) -> tuple[int, ...]:
        return self._without_removing(self.in_sync)

    @property
    def settled(self) -> "Replicas":
        """The replicas once any reassignment has finished, and all are in sync."""
        if not self.removing and self.in_sync == self.assigned:
            return self
        return Replicas(self.staying, self.staying)

    def _without_removing(self, ids: tuple[int, ...]) -> tuple[int, ...]:
        if not self.removing:
            return ids
        return tuple(broker_id for broker_id in ids if broker_id not in self.removing)


class Topic(NamedTuple):
    """A topic and the replicas of its partitions."""

    name: str
    partitions: tuple[Replicas, ...]  # indexed by partition number
    min_in_sync: int | None = None  # min.insync.replicas, None if it is not known
    id: str = ""  # empty before Kafka 2.8


@dataclass(frozen=True)
class Placement:
    """The replicas of all partitions."""

    topics: tuple[Topic, ...] = ()
    reassigned: int = 0  # partitions that a reassignment is moving
    unknown: str = ""  # why some min.insync.replicas, or the reassignments, are not known
    # the topics whose min.insync.replicas is each broker's: neither they nor the cluster set one
    inheriting_min_isr: frozenset[str] = frozenset()
    inheriting_cluster_min_isr: frozenset[str] = frozenset()  # those with the cluster-wide one
