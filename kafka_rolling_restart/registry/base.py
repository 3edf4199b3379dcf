"""The interface of a registry: the cluster's members, its state, and the lock that keeps out a
second run. `kraft` and `zookeeper` implement it."""

import json
from collections.abc import Collection, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import NamedTuple, Protocol

from kafka_rolling_restart.errors import EndedEarly, Refused
from kafka_rolling_restart.model.broker import HOST, Broker
from kafka_rolling_restart.model.changes import RunningSettings, TopicSettings
from kafka_rolling_restart.model.cluster_state import (
    ClusterState,
    Lag,
    Leadership,
    Partition,
    Placement,
    Quorum,
    ReplicaId,
    Topic,
)
from kafka_rolling_restart.model.membership import ListenerStatus, Membership
from kafka_rolling_restart.model.traffic import Leader, PartitionId
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.network import explain_invalid_host
from kafka_rolling_restart.settings.access import in_brackets
from kafka_rolling_restart.text import quoted, shorten

Address = tuple[str, int]


class Throttle(NamedTuple):
    """A replication throttle on a topic."""

    settings: tuple[str, ...]  # the names of the topic's settings that list throttled replicas
    server: str  # the address of the broker that reported them
    is_left_over: bool  # no reassignment of the topic is in progress


class RunLock(Protocol):
    """The lock of a run. Raises `RegistryUnavailable`, and `EndedEarly` once it is lost."""

    loss: str  # why it was lost, to follow `the lock was lost`

    def ensure_held(self) -> bool:
        """Ensure that this run holds the lock; return whether it was lost and taken again."""

    def show(self, brokers: Sequence[Broker]) -> None:
        """Show other runs which brokers are being restarted. Raises `RegistryUnavailable` if the
        lock has expired since `ensure_held`."""

    def write_marker(self, text: str) -> None:
        """Write the recovery marker; an empty text removes it. Takes a few seconds at most."""


class OffsetSource(Protocol):
    """Leaders and offsets. Every method raises `RegistryUnavailable`."""

    def leaders(self, topics: Collection[str] | None, timeout: float) -> dict[str, list[Leader]]:
        """Return the leaders of these topics, or of all. Deleted topics are left out."""

    def high_watermarks(
        self, broker_id: int, partitions: Collection[PartitionId], timeout: float
    ) -> dict[PartitionId, int]:
        """Return the high watermarks of those of these partitions that the broker leads."""

    def groups(self, broker_id: int, timeout: float) -> dict[str, bool]:
        """Return the consumer groups that the broker coordinates, and whether each may have
        members. Before Kafka 2.6, that is true of all of them."""

    def committed(
        self,
        broker_id: int,
        group: str,
        partitions: Collection[PartitionId] | None,
        timeout: float,
    ) -> dict[PartitionId, int]:
        """Return a group's committed offsets on these partitions, or on all, from its coordinator.
        Raises `RegistryDenied` without Describe on the group."""


class Registry(Protocol):
    """A cluster. Methods raise `RegistryUnavailable` unless their docstring says otherwise, and
    ``timeout`` (s) applies to each request. Only `lock` writes to the lock."""

    servers: tuple[Address, ...]  # the addresses that are contacted first
    where: str  # what it is and its address, for the plan
    is_kraft: bool
    poll_interval_s: float  # between two checks of one broker
    longest_check_s: float  # how long one `observe` of all may take

    def connect(self) -> None: ...

    def close(self) -> None: ...

    def brokers(self, listener: str | None = None) -> dict[int, Broker]:
        """Return the members by id, each with the host of its ``listener``, if one is named."""

    def warnings(self) -> list[Problem]:
        """Return what an operator must know about nodes that are not in the cluster."""

    def address_warnings(self) -> list[Problem]:
        """Return a warning for each address that several members advertised in the last response.
        Sends no request, and never raises."""

    def explain_no_members(self) -> str:
        """Return what may be wrong if the cluster has no member, and what to do."""

    def controller(self) -> int | None:
        """Return the id of the active controller, None during an election."""

    def observe(
        self, ids: Collection[int], timeout: float | None = None
    ) -> Mapping[int, Membership]:
        """Return for each node whether it is in the cluster now. Never raises."""

    def serving(self, ids: Collection[int], timeout: float) -> Mapping[int, ListenerStatus]:
        """Return whether these nodes answer requests; all are asked at once. Never raises."""
        ...

    # With ZooKeeper, the next five return None if the brokers do not answer by Kafka's protocol

    def state(
        self, restarted: Collection[int] = (), timeout: float | None = None
    ) -> ClusterState | None:
        """Return the state of the partitions and of the quorum. Never raises. The brokers
        ``restarted`` are only asked whether their group coordinators are still loading."""

    def placement(
        self, stopping: Collection[int] | None = None, timeout: float | None = None
    ) -> Placement | None:
        """Return where all partitions are, within ``timeout`` s in all. If brokers are named as
        ``stopping``, others are asked, and only the topic settings that matter then are read."""

    def quorum(self, timeout: float | None = None) -> Quorum | None:
        """Return the metadata quorum, if there is one."""

    def leadership(
        self, brokers: Collection[int], timeout: float
    ) -> Mapping[int, Leadership] | None:
        """Return how many of their preferred partitions these brokers lead, if they have any."""

    def elect_preferred(
        self, brokers: Collection[int], timeout: float
    ) -> Sequence[Partition] | None:
        """Ask for the election of these brokers wherever they are the preferred leader and another
        broker leads. Return these partitions, as they were before. Without brokers, only check the
        permission: raises `RegistryDenied` if it is missing."""

    def offset_source(self) -> OffsetSource | None:
        """Return what reads offsets, or None if the brokers cannot be queried."""

    def lag(self, partitions: Sequence[Partition]) -> Mapping[ReplicaId, Lag]:
        """Return how far the replicas outside the ISR are behind, where known. Never raises."""

    def min_in_sync(self, topics: Sequence[str]) -> Mapping[str, int]:
        """Return min.insync.replicas of these topics, where known. Never raises."""

    def replicas(self, topics: Sequence[str]) -> Sequence[Topic]:
        """Return those of these topics that exist, or none if that is unknown. Never raises."""

    def throttles(self, topics: Sequence[str]) -> Mapping[str, Throttle]:
        """Return the replication throttles of these topics. Return none if they are unknown, or if
        the last call of `state` could not list the reassignments. Never raises."""

    def running_settings(self, node_id: int) -> RunningSettings:
        """Return the settings of a broker, which only that broker can report."""

    def topic_settings(self, names: Sequence[str]) -> TopicSettings:
        """Return every topic, with those of these settings that it has of its own."""

    def metadata_versions(self) -> tuple[int, Mapping[int, int]]:
        """Return the metadata.version that the cluster uses, 0 with ZooKeeper, and the newest one
        that each node supports, by the ids of those that could be asked."""

    def lock(self, holder: dict[str, object]) -> AbstractContextManager[RunLock]:
        """Hold the cluster's lock for the block. Raises `LockHeld`, which names the holder."""

    def lock_problem(self) -> Problem | None:
        """Return why this run could not hold the lock, None if it could."""

    def lock_holder(self) -> str:
        """Return who holds the lock now, "" if nobody does."""

    def read_marker(self) -> str:
        """Return the recovery marker of an earlier run, or "". Anybody may have written it."""


def joined(address: Address) -> str:
    """Return an address as people write it, such as ``kafka1:9092``."""
    host, port = address
    return f"{in_brackets(host)}:{port}"


def reason_of(error: BaseException) -> str:
    """Return the reason that an error gives. It may end with a command to run."""
    return shorten(str(error) or type(error).__name__, 600)


def usable_host(broker_id: int, host: object) -> str:
    """Return a broker's host, for SSH and HTTP addresses. Raises `Refused` if it is not usable."""
    if HOST.match(str(host)) and not explain_invalid_host(str(host)):
        return str(host)
    raise Refused(
        f"broker {broker_id} has no usable host: {shorten(repr(host), 80)}. Check its "
        "advertised.listeners",
        code="registration-invalid",
    )


def lock_lost(how: str, error: Exception) -> EndedEarly:
    text = f"the lock was lost {how}, and this run cannot continue: {error}"
    return EndedEarly(text, code="lock-lost")


def at_brokers(holder: dict[str, object], brokers: Sequence[Broker]) -> dict[str, object]:
    """Return the holder of the lock, with the brokers that it is restarting."""
    return {**holder, "broker": ", ".join(str(broker.id) for broker in brokers)}


def describe_holder(written: bytes, where: str) -> str:
    """Return who holds the lock, from what the holder wrote to the place ``where``."""
    try:
        holder = {name: shorten(str(value), 80) for name, value in json.loads(written).items()}
        text = "{user} on {host}, pid {pid}, since {since}".format(**holder)
    except (ValueError, KeyError, AttributeError, RecursionError):
        return f"{where} does not identify itself"
    ids = holder.get("broker", "")
    if not ids:
        return text
    noun = "brokers" if "," in ids else "broker"
    return f"{text}, at {noun} {ids}"


def tool_options(
    servers: Sequence[Address], command_config: str | None, config_option: str = "--command-config"
) -> str:
    """Return the options with which Kafka's own tools connect to any of these brokers."""
    addresses = ",".join(map(joined, servers))
    options = f"--bootstrap-server {quoted(addresses)}"
    if command_config:
        options += f" {config_option} {quoted(command_config)}"
    return options
