"""The lock of a KRaft cluster: membership of a consumer group, which needs no topic.

A run is in the group `GROUP` while it holds the lock, and its metadata in the group show who it is.
The group's coordinator drops a member that sends no heartbeat for `SESSION_S`, so the lock ends
with its run. A coordinator that is restarted hands the members over to the next one (measured on
Kafka 4.1). A run that finds a member in the group does not take the lock. If two runs join at the
same moment, the leader of the group decides with `keeper` which one keeps it.

The format of what is sent must not change: runs of other versions read it.
"""

import json
import logging
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any, TypeVar

from kafka.protocol.admin.groups import DescribeGroupsRequest
from kafka.protocol.consumer import group
from kafka.protocol.metadata import FindCoordinatorRequest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import (
    LockHeld,
    Refused,
    RegistryDenied,
    RegistryUnavailable,
    lock_held_error,
)
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.registry.base import Address, at_brokers, describe_holder, lock_lost
from kafka_rolling_restart.registry.kafka.client import KafkaClient, first_response
from kafka_rolling_restart.registry.kafka.session import INTERNAL_TOPIC, error_name

LOG = logging.getLogger(__name__)
V = TypeVar("V")
GROUP = "kafka-rolling-restart"
WHERE = f"the group {GROUP}"
SESSION_S = 15.0
LONGEST_SESSION_S = 1800.0  # the longest session that brokers allow by default
REBALANCE_S = 10.0  # how long the other members have to rejoin
LONGEST_DELAY_S = 300.0  # how long an empty group may keep its first member waiting
HEARTBEAT_S = 3.0
REQUEST_TIMEOUT_S = 3.0  # for each request to the coordinator: it may just be going down
COORDINATOR_TIMEOUT_S = 20.0  # to wait for a coordinator: the first is created on demand
LEAVE_TIMEOUT_S = 2.0
MARKER_TIMEOUT_S = 2.0  # short, because the run does not depend on the recovery marker
RETRY_S = 0.5
FORMING = ("PreparingRebalance", "CompletingRebalance")
NOT_READY = ("NOT_COORDINATOR", "COORDINATOR_NOT_AVAILABLE", "COORDINATOR_LOAD_IN_PROGRESS")
MUST_REJOIN = ("REBALANCE_IN_PROGRESS", "ILLEGAL_GENERATION")
TOO_SHORT = "INVALID_SESSION_TIMEOUT"
DENIED = ("GROUP_AUTHORIZATION_FAILED", "TOPIC_AUTHORIZATION_FAILED")
SHOWN = ("user", "host", "pid", "since", "broker")  # what a second run is told about the holder
ACL = (
    "kafka-acls.sh --bootstrap-server HOST:PORT --add --allow-principal User:NAME --operation Read "
    f"--operation Describe --group {GROUP}"
)
ADVICE = (
    "Check that the topic __consumer_offsets exists and is online. If the cluster has fewer "
    "brokers than offsets.topic.replication.factor, create it with fewer replicas"
)


class _TryAgain(RegistryUnavailable):
    """The coordinator has moved or is not ready, or another run has joined: try again."""

    def __init__(self, reason: str) -> None:
        text = f"the coordinator for the lock (consumer group {GROUP}) is not ready: {reason}"
        super().__init__(text, ADVICE, code="lock-without-coordinator")


class _UnknownMember(RegistryUnavailable):
    """The coordinator no longer knows this run."""

    def __init__(self) -> None:
        super().__init__(
            "the group's coordinator no longer recognizes this run (UNKNOWN_MEMBER_ID)"
        )


def keeper(members: Mapping[str, bytes]) -> str:
    """Return the id of the member that keeps the lock: one that already holds it, else the one that
    came first. ``members`` are the metadata with which each member joined, by id."""

    def rank(member_id: str) -> tuple[bool, str, str]:
        metadata = _read(members[member_id])
        return metadata.get("holds") is not True, str(metadata.get("since", "")), member_id

    return min(members, key=rank)


def _read(metadata: bytes) -> dict[str, object]:
    """Return the metadata of a member, {} if they are not those of a run."""
    try:
        content = json.loads(metadata)
    except (ValueError, RecursionError):
        return {}
    return content if isinstance(content, dict) else {}


class GroupLock:
    """The lock of a run. ``candidates`` returns the brokers to ask for the coordinator; ``timeout``
    (s) is for each request."""

    loss = "because the group's coordinator no longer recognized this run"

    def __init__(
        self,
        client: KafkaClient,
        candidates: Callable[[], list[Address]],
        holder: Mapping[str, object],
        clock: Clock,
        timeout: float,
    ) -> None:
        self._client = client
        self._candidates = candidates
        self._holder = dict(holder)
        self._clock = clock
        self._timeout = timeout
        self._session_s = SESSION_S  # or longer, if the cluster requires it
        self._member_id = ""
        self._coordinator: Address | None = None  # as far as we know
        self._forget()
        self._mutex = clock.lock()
        self._is_over = False
        self._heartbeats: Future[None] | None = None

    def take(self) -> None:
        """Take the lock without waiting. Raises `LockHeld`, and `Refused` if an ACL is missing."""
        with self._mutex:
            self._start_heartbeats()
            try:
                if holder := self.holder():
                    raise lock_held_error(holder, self._session_s)
                self._forget()
                self._enter_despite_initial_delay()
            except BaseException as error:
                self._leave()  # a run without the lock does not stay in the group
                if isinstance(error, RegistryDenied):
                    raise Refused(str(error), code=error.code) from error
                raise

    def ensure_held(self) -> bool:
        with self._mutex:
            try:
                try:
                    self._retry(self._confirm)
                    return False
                except _UnknownMember:
                    self.take()
                    return True
            except (LockHeld, Refused) as error:
                raise lock_lost(self.loss, error) from error

    def show(self, brokers: Sequence[Broker]) -> None:
        with self._mutex:
            self._holder = at_brokers(self._holder, brokers)
            if self._sent == self._holder:
                return  # sending it again would take time right before a stop
            try:
                # After `_UnknownMember`, the next `ensure_held` takes the lock again.
                self._retry(self._join)
            except LockHeld as error:
                raise lock_lost(self.loss, error) from error

    def release(self) -> None:
        """Release the lock. If no coordinator answers, it ends with the session. Never raises."""
        self._is_over = True
        # do not wait long for a heartbeat that hangs: it ends when we leave the group
        has_mutex = self._mutex.acquire(timeout=LEAVE_TIMEOUT_S)
        try:
            self._leave()
        finally:
            if has_mutex:
                self._mutex.release()

    def holder(self) -> str:
        """Return who holds the lock now, "" if nobody does. Wait for a group that is rebalancing;
        if it does not finish, the lock counts as held."""
        until = self._clock.now() + self._timeout
        while True:
            description = self._retry(self._describe_group)
            if description.group_state not in FORMING:
                # while it is forming, Kafka does not return the members' metadata
                members = {
                    member.member_id: bytes(member.member_metadata)
                    for member in description.members
                }
                return describe_holder(members[keeper(members)], WHERE) if members else ""
            if self._clock.now() >= until:
                return describe_holder(b"", f"{WHERE}, which is still rebalancing,")
            self._clock.sleep(RETRY_S)

    def problem(self) -> Problem | None:
        """Return why this run could not hold the lock, if only an operator can change that."""
        try:
            self._retry(self._describe_group)
            self._retry(self._probe)
        except RegistryDenied as error:
            return Problem(str(error), code=error.code)
        return None

    # The recovery marker is the metadata of an offset that the group commits. The offset's topic
    # must exist, so it is `INTERNAL_TOPIC`, which every group needs. Kafka accepts 4,096 characters
    # (offset.metadata.max.bytes), and deletes them 7 days after the group's last member left
    # (offsets.retention.minutes).

    def write_marker(self, text: str) -> None:
        if not self._mutex.acquire(timeout=MARKER_TIMEOUT_S):
            raise RegistryUnavailable("the lock is busy")
        try:
            self._retry(partial(self._commit_marker, text), MARKER_TIMEOUT_S)
        finally:
            self._mutex.release()

    def _commit_marker(self, text: str) -> None:
        topic = group.OffsetCommitRequest.OffsetCommitRequestTopic
        partition = topic.OffsetCommitRequestPartition(
            partition_index=0, committed_offset=0, committed_metadata=text
        )
        request = group.OffsetCommitRequest(
            group_id=GROUP,
            generation_id_or_member_epoch=self._generation,
            member_id=self._member_id,
            # ms; -1 is for as long as the cluster keeps offsets
            retention_time_ms=-1 if text else 1,
            topics=[topic(name=INTERNAL_TOPIC, partitions=[partition])],
        )
        # later versions have no field for the retention time
        answer = self._ask(request, highest=4, lowest=2)
        self._check(answer.topics[0].partitions[0].error_code)

    def read_marker(self) -> str:
        return self._retry(self._fetch_marker, MARKER_TIMEOUT_S)

    def _fetch_marker(self) -> str:
        topic = group.OffsetFetchRequest.OffsetFetchRequestTopic(
            name=INTERNAL_TOPIC, partition_indexes=[0]
        )
        request = group.OffsetFetchRequest(group_id=GROUP, topics=[topic])
        answer = self._ask(request, highest=7, lowest=2)
        self._check(answer.error_code)
        partition = answer.topics[0].partitions[0]
        self._check(partition.error_code)
        return partition.metadata or ""

    # Our membership of the group. Each method tries once.

    def _describe_group(self) -> Any:
        request = DescribeGroupsRequest(groups=[GROUP])
        description = self._ask(request, highest=5).groups[0]
        self._check(description.error_code)
        return description

    def _probe(self) -> None:
        """Ensure that we may join. Kafka refuses an unknown member last, and it changes nothing."""
        error = self._ask_to_join("nobody").error_code
        if error_name(error) in (*NOT_READY, *DENIED, TOO_SHORT):
            self._check(error)

    def _confirm(self) -> None:
        """Ensure that the coordinator knows us, and that we hold the lock. Raises `LockHeld`."""
        if self._generation >= 0:  # else we are new, and do not know who keeps the lock
            request = group.HeartbeatRequest(
                group_id=GROUP, generation_id=self._generation, member_id=self._member_id
            )
            error = self._ask(request, highest=3).error_code
            if error_name(error) not in MUST_REJOIN:
                self._check(error)
                return
        self._join()

    def _enter_despite_initial_delay(self) -> None:
        """Enter the group. Kafka makes its first member wait for others, for the brokers'
        group.initial.rebalance.delay.ms (3 s by default)."""
        until = self._clock.now() + LONGEST_DELAY_S
        while True:
            try:
                return self._retry(self._enter)
            except (RegistryDenied, _TryAgain):
                raise
            except RegistryUnavailable:
                state = self._retry(self._describe_group).group_state
                if state not in FORMING or self._clock.now() >= until:
                    raise

    def _enter(self) -> None:
        """Join the group, and then join again as the holder of the lock, which shows this to every
        later member. Raises `LockHeld` if another run has the lock."""
        try:
            if not self._member_id:
                joined = self._ask_to_join("")
                if error_name(joined.error_code) != "MEMBER_ID_REQUIRED":
                    self._check(joined.error_code)
                self._member_id = joined.member_id
            self._join()
            self._holds = True
            self._join()
        except _UnknownMember as error:  # the coordinator moved before it had recorded us
            raise _TryAgain(str(error)) from error

    def _join(self) -> None:
        """Join the group again with our current metadata. Its leader, which may be this run,
        answers who keeps the lock. If that is another run, leave the group and raise `LockHeld`.
        Never join as a new member: after a loss, we do not claim to hold the lock."""
        if not self._member_id:
            raise _UnknownMember
        joined = self._ask_to_join(self._member_id)
        self._check(joined.error_code)
        verdict = self._sync(joined)
        if _read(verdict).get("keeper") != self._member_id:
            self._leave()
            raise lock_held_error(describe_holder(verdict, WHERE), self._session_s)
        self._generation = joined.generation_id
        self._sent = self._holder

    def _ask_to_join(self, member_id: str) -> Any:
        """Ask to join, with a longer session if the broker does not allow ours. The broker answers
        only when every member has joined, or after `REBALANCE_S`."""
        metadata = json.dumps({**self._holder, "holds": self._holds}).encode()
        while True:
            request = group.JoinGroupRequest(
                group_id=GROUP,
                session_timeout_ms=round(self._session_s * 1000),
                rebalance_timeout_ms=round(REBALANCE_S * 1000),
                member_id=member_id,
                protocol_type=GROUP,
                protocols=[
                    group.JoinGroupRequest.JoinGroupRequestProtocol(name=GROUP, metadata=metadata)
                ],
            )
            joined = self._ask(request, highest=5, limit=REQUEST_TIMEOUT_S + REBALANCE_S)
            is_refused = error_name(joined.error_code) == TOO_SHORT
            if not is_refused or self._session_s >= LONGEST_SESSION_S:
                return joined
            self._session_s = min(2 * self._session_s, LONGEST_SESSION_S)

    def _sync(self, joined: Any) -> bytes:
        """Return who keeps the lock, as the group's leader decides: its member id and facts."""
        assignments = []
        if joined.leader == joined.member_id:
            members = {member.member_id: bytes(member.metadata or b"") for member in joined.members}
            if not members:
                raise _TryAgain("the group leader received no member list")
            kept_by = keeper(members)
            known = _read(members[kept_by])
            holder = {name: known[name] for name in SHOWN if name in known}
            verdict = json.dumps({**holder, "keeper": kept_by}).encode()
            assignment = group.SyncGroupRequest.SyncGroupRequestAssignment
            assignments = [
                assignment(member_id=member_id, assignment=verdict) for member_id in members
            ]
        request = group.SyncGroupRequest(
            group_id=GROUP,
            generation_id=joined.generation_id,
            member_id=joined.member_id,
            assignments=assignments,
        )
        synced = self._ask(request, highest=3)
        self._check(synced.error_code)
        return bytes(synced.assignment)

    def _leave(self) -> None:
        """Leave the group, at the next coordinator if it has just moved. Never raises."""
        member_id = self._member_id
        self._forget()
        if not member_id:
            return
        for _ in range(2):
            try:
                request = group.LeaveGroupRequest(group_id=GROUP, member_id=member_id)
                answer = self._ask(request, highest=2, limit=LEAVE_TIMEOUT_S)
                if error_name(answer.error_code) not in NOT_READY:
                    return
                self._coordinator = None
            except Exception:  # this does not change how the run ended
                LOG.debug("could not leave the group", exc_info=True)

    def _forget(self) -> None:
        self._member_id = ""
        self._generation = -1  # the group's generation when the lock was last ours
        self._sent = {}  # the holder, as the group knows it
        self._holds = False  # what we claim when we join

    def _check(self, code: int) -> None:
        error = error_name(code)
        if error in NOT_READY:
            self._coordinator = None
        if error in (*NOT_READY, *MUST_REJOIN):
            raise _TryAgain(error)
        if error == "UNKNOWN_MEMBER_ID":
            self._forget()
            raise _UnknownMember
        if error in DENIED:
            raise RegistryDenied(
                f"not authorized to join the consumer group used as the lock ({error}). To allow "
                f"this, run `{ACL}`",
                code="lock-not-allowed",
            )
        if error == TOO_SHORT:
            raise RegistryDenied(
                "cannot join the consumer group used as the lock: the coordinator rejected every "
                "session timeout tried. Check group.min.session.timeout.ms and "
                "group.max.session.timeout.ms on the brokers",
                code="lock-session-refused",
            )
        if error:
            raise RegistryUnavailable(f"the coordinator for group {GROUP} returned {error}")

    # The coordinator

    def _retry(self, attempt: Callable[[], V], timeout: float | None = None) -> V:
        """Retry a request for ``timeout`` s. If the coordinator has moved, the new one gets it."""
        until = self._clock.now() + (timeout or max(COORDINATOR_TIMEOUT_S, self._timeout))
        while True:
            try:
                return attempt()
            except (RegistryDenied, _UnknownMember):
                raise
            except RegistryUnavailable:
                if self._clock.now() >= until:
                    raise
            self._clock.sleep(RETRY_S)

    def _ask(
        self, request: Any, highest: int, limit: float = REQUEST_TIMEOUT_S, lowest: int = 0
    ) -> Any:
        """Send a request to the coordinator, in a version from ``lowest`` to ``highest``."""
        address = self._coordinator or self._find_coordinator()
        try:
            answer = self._client.ask(
                address, request, self._with_network_time(limit), lowest, highest
            )
        except RegistryUnavailable:
            self._coordinator = None
            raise
        self._coordinator = address
        return answer

    def _with_network_time(self, limit: float) -> float:
        """Add the 8 round trips that a request takes on a new connection with TLS and SCRAM."""
        return limit + 8 * self._client.round_trip_s

    def _find_coordinator(self) -> Address:
        """Ask any broker. The request makes Kafka create the topic ``__consumer_offsets``, without
        which there is no coordinator."""

        def find(address: Address, timeout: float) -> Any:
            request = FindCoordinatorRequest(key=GROUP, key_type=0)  # a group
            return self._client.ask(address, request, timeout, highest=3)

        coordinator = first_response(
            self._candidates(), find, self._with_network_time(REQUEST_TIMEOUT_S), self._clock
        )
        self._check(coordinator.error_code)
        return coordinator.host, coordinator.port

    # Staying in the group

    def _start_heartbeats(self) -> None:
        if self._heartbeats is None:
            try:
                self._heartbeats = self._clock.start_thread(self._send_heartbeats)
            except RuntimeError as error:
                raise RegistryUnavailable(f"cannot hold the lock: {error}") from error

    def _send_heartbeats(self) -> None:
        while not self._is_over:
            self._clock.sleep(HEARTBEAT_S)
            with self._mutex:
                if self._is_over or not self._member_id:
                    continue
                try:
                    self._confirm()
                except Exception:  # the next one may succeed, and `ensure_held` asks again
                    LOG.debug("no response to a heartbeat", exc_info=True)
