"""What the cluster reports about itself by Kafka's protocol, as plain frozen values.

A voter or an observer of the quorum is caught up if its last caught-up time is at most
`CAUGHT_UP_S` behind the leader's (measured on Kafka 4.1). For a voter that is down, this time is -1
after an election, and old before.
"""

import math
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

CAUGHT_UP_S = 3.0


@dataclass(frozen=True)
class QuorumReplica:
    """A voter or an observer of the metadata quorum, according to the quorum's leader."""

    id: int
    behind_s: float | None  # since it was last caught up; None: never since the leader was elected
    log_end: int = -1  # -1 if unknown
    can_elect: bool = True  # else its port is closed: it follows the leader, but cannot replace it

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
    """A partition that is under-replicated or offline. ``isr`` are its in-sync replicas."""

    topic: str
    number: int
    replicas: tuple[int, ...]
    isr: tuple[int, ...]
    leader: int | None
    offline_replicas: tuple[int, ...] = ()  # on a broker that is down, or on a failed disk

    def __str__(self) -> str:
        return f"{self.topic}-{self.number}"


class Lag(NamedTuple):
    """How far a follower is behind its leader. ``size`` (bytes) is an estimate of what it still has
    to copy, None if the size of the log is not known."""

    records: int
    size: int | None = None


class Leadership(NamedTuple):
    """Of how many partitions a broker is the ``preferred`` leader, and how many of these it
    leads."""

    preferred: int
    led: int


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
    loading: tuple[int, ...] = ()  # whose group coordinator is still loading, or does not answer
    why_loading: tuple[tuple[int, str], ...] = ()
    quorum: Quorum | None = None  # None for a cluster that has none
    unknown: str = ""  # why something could not be read; then the other fields mean nothing
    is_denied: bool = False  # because of a missing right: waiting does not help
    is_led_by_kraft: bool = False  # no broker is the controller, but no quorum is reported
    has_controller: bool = True  # without a quorum: whether there is a controller
    leader: int | None = None  # the broker that is the controller, according to the registry
    # partitions that a reassignment moves; they are not under-replicated because of added replicas
    reassigned: int | None = None
    releases: tuple[str, ...] = ()  # Kafka versions of the sources, such as 4.1
    # out of sync, but the run continues; the one broker that they wait for, if it is the next one
    ignored: tuple[Partition, ...] = ()
    blocking_broker_id: int | None = None
    in_grace: tuple[Partition, ...] = ()  # those of the ignored ones that --isr-grace covers
    unstable: frozenset[int] = frozenset()  # brokers that drop out too often for --isr-grace


class Replicas(NamedTuple):
    """The brokers of a partition's replicas, and which of them are in sync or part of a
    reassignment. Ids are in ascending order."""

    assigned: tuple[int, ...]
    in_sync: tuple[int, ...]
    removing: tuple[int, ...] = ()
    adding: tuple[int, ...] = ()

    @property
    def staying(self) -> tuple[int, ...]:
        """The replicas that no reassignment removes."""
        return self._without_removing(self.assigned)

    @property
    def in_sync_staying(self) -> tuple[int, ...]:
        return self._without_removing(self.in_sync)

    @property
    def settled(self) -> "Replicas":
        if not self.removing and self.in_sync == self.assigned:
            return self
        return Replicas(self.staying, self.staying)

    def _without_removing(self, ids: tuple[int, ...]) -> tuple[int, ...]:
        if not self.removing:
            return ids
        return tuple(broker_id for broker_id in ids if broker_id not in self.removing)


class Topic(NamedTuple):
    """A topic: the replicas of its partitions by their numbers, and its min.insync.replicas, None
    if not known."""

    name: str
    partitions: tuple[Replicas, ...]
    min_in_sync: int | None = None


@dataclass(frozen=True)
class Placement:
    """The replicas of all partitions."""

    topics: tuple[Topic, ...] = ()
    reassigned: int = 0  # partitions that a reassignment is moving
    unknown: str = ""  # why some min.insync.replicas, or the reassignments, are not known
