"""A minimal group coordinator that behaves like the real one as seen by a client.

It implements Kafka's classic group protocol, following https://kafka.apache.org/protocol and the
documented behaviour of `GroupCoordinator`. It is thread-safe, and takes its time from the given
clock.
"""

import json
import math
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ALL_COMPLETED, FIRST_COMPLETED
from dataclasses import dataclass, field, replace
from types import SimpleNamespace
from typing import Any

from kafka_rolling_restart.parallel import Threads
from kafka_rolling_restart.registry.base import Address
from kafka_rolling_restart.registry.group_lock import GroupLock
from kafka_rolling_restart.registry.kafka.client import KafkaUnavailable
from tests.support.fakes.kafka import code_of
from tests.support.strict import StrictAttributes

# Kafka's default limits for the session timeout
MIN_SESSION_S = 6.0
MAX_SESSION_S = 1800.0
POLL_S = 0.002  # the polling interval of a waiting member, in real time
MAX_ADVANCE_S = 1.0  # less than the shortest timeout of the lock


class FastClock(StrictAttributes, Threads):
    """A clock that runs ``speed`` times faster than real time, and can jump forward.

    It advances by `MAX_ADVANCE_S` at most between two readings. Otherwise, a short pause of the
    test process, such as a garbage collection on a busy machine, would expire every session.
    """

    def __init__(self, speed: float = 50.0) -> None:
        self._speed = speed
        self._now = 0.0
        self._read_at = time.monotonic()
        self._mutex = threading.Lock()

    def now(self) -> float:
        with self._mutex:
            previous = self._read_at
            self._read_at = time.monotonic()
            self._now += min((self._read_at - previous) * self._speed, MAX_ADVANCE_S)
            return self._now

    def sleep(self, seconds: float) -> None:
        until = self.now() + seconds
        while step := self._real_step(until):
            threading.Event().wait(step)

    def wait(self, futures, limit=None, return_when=ALL_COMPLETED):
        until = self.now() + (math.inf if limit is None else limit)
        while True:
            step = self._real_step(until)
            done, pending = super().wait(futures, step, return_when)
            if not step or not pending or (done and return_when == FIRST_COMPLETED):
                return done, pending

    def _real_step(self, until: float) -> float:
        """Return how many real seconds to wait before reading the clock again.

        The result is 0 once the clock has reached ``until``.
        """
        return min(max(until - self.now(), 0.0), MAX_ADVANCE_S) / self._speed

    def advance(self, seconds: float) -> None:
        with self._mutex:
            self._now += seconds

    def speed_up(self) -> None:
        """Run ten times faster from now on, for a test that only waits for a timeout."""
        self._speed *= 10


@dataclass(slots=True)
class Member:
    """The coordinator's state of one group member."""

    id: str
    metadata: bytes
    session_s: float
    rebalance_s: float
    heard_at: float
    is_joining: bool = False  # it waits in JoinGroup for the other members
    is_syncing: bool = False  # it waits in SyncGroup for the leader


@dataclass
class Group(StrictAttributes):
    """The state of a group.

    When the coordinator moves, `FakeGroups` increments its epoch, and waiting members get
    NOT_COORDINATOR.
    """

    state: str = "Dead"
    generation: int = 0
    leader: str = ""
    members: dict[str, Member] = field(default_factory=dict)
    pending: set[str] = field(default_factory=set)
    assignments: dict[str, bytes] = field(default_factory=dict)
    deadline: float = 0.0  # when the rebalance completes without the missing members
    not_before: float = 0.0  # the earliest time at which the rebalance can complete


def _response(error: str = "", **fields: object) -> SimpleNamespace:
    return SimpleNamespace(error_code=code_of(error), **fields)


class FakeGroups(StrictAttributes):
    """Brokers 1 to ``count``, one of which coordinates the group."""

    round_trip_s = 0.0

    def __init__(
        self,
        clock: FastClock,
        count: int = 3,
        delay: Callable[[], None] = lambda: None,
    ) -> None:
        self.clock = clock
        self.addresses: list[Address] = [
            (f"b{broker_id}", 9092) for broker_id in range(1, count + 1)
        ]
        self.coordinator = self.addresses[0]
        self.down: set[Address] = set()
        self.frozen: set[Address] = set()
        self.denied = False
        self.min_session_s = MIN_SESSION_S
        self.initial_delay_s = 0.0  # the delay before the first members of a group can join
        self.has_coordinator = True
        self.loading_until = float("-inf")
        self.requests: list[str] = []
        self.lost_responses: list[str] = []  # requests that take effect, but whose response is lost
        self.text = ""  # the metadata that a run committed; it survives a coordinator move
        self.retention_ms = 0  # the retention time of the last commit
        self._delay = delay
        self._changed = threading.Condition()
        self._group = Group()
        self._saved = Group()  # what the next coordinator will read
        self._epoch = 0
        self._last_member_number = 0

    # Events that a test can trigger

    def move_coordinator(self, loading_s: float = 0.0, to: Address | None = None) -> None:
        """Move the coordinator to another broker, which loads the last saved state."""
        with self._changed:
            index = self.addresses.index(self.coordinator)
            self.coordinator = to or self.addresses[(index + 1) % len(self.addresses)]
            self.loading_until = self.clock.now() + loading_s
            self._epoch += 1
            now = max(self.loading_until, self.clock.now())
            saved = self._saved
            members = {
                member_id: replace(member, heard_at=now)
                for member_id, member in saved.members.items()
            }
            self._group = replace(saved, members=members, pending=set())
            self._changed.notify_all()

    def lose_group_state(self) -> None:
        """Lose all group state, as if the topic __consumer_offsets had been lost."""
        with self._changed:
            self._group = Group()
            self._saved = Group()
            self._epoch += 1
            self._changed.notify_all()

    def steal_lock(self, holder: Mapping[str, object]) -> None:
        """Remove all members, and give the lock to another run that ``holder`` describes."""
        self.lose_group_state()
        metadata = json.dumps({**holder, "holds": True}).encode()
        other = Member(
            "other",
            metadata,
            session_s=MAX_SESSION_S,
            rebalance_s=MAX_SESSION_S,
            heard_at=self.clock.now(),
        )
        self._group = Group("Stable", generation=1, leader=other.id, members={other.id: other})
        self._save()

    @property
    def members(self) -> dict[str, bytes]:
        """The group's current members, and the metadata that each joined with."""
        with self._changed:
            self._expire_members()
            return {member_id: member.metadata for member_id, member in self._group.members.items()}

    # Requests

    def ask(
        self, address: Address, request: Any, timeout: float, lowest: int = 0, highest: int = 99
    ) -> Any:
        """Respond like `KafkaClient.ask`, with the fields of kafka-python's response."""
        name = request.name.removesuffix("Request")
        return getattr(self, f"answer_{name}")(address, request, timeout)

    def answer_FindCoordinator(self, address: Address, request: Any, timeout: float) -> Any:
        self._receive(address, "find", timeout)
        if self.denied:
            return _response("GROUP_AUTHORIZATION_FAILED")
        if not self.has_coordinator or self.coordinator in self.down:
            return _response("COORDINATOR_NOT_AVAILABLE")
        host, port = self.coordinator
        return _response(host=host, port=port)

    def answer_DescribeGroups(self, address: Address, request: Any, timeout: float) -> Any:
        self._receive(address, "describe", timeout)
        with self._changed:
            self._expire_members()
            group = self._group
            is_stable = group.state == "Stable"
            members = [
                SimpleNamespace(
                    member_id=member.id, member_metadata=member.metadata if is_stable else b""
                )
                for member in group.members.values()
            ]
            description = _response(
                self._coordinator_error(address), group_state=group.state, members=members
            )
            return SimpleNamespace(groups=[description])

    def answer_JoinGroup(self, address: Address, request: Any, timeout: float) -> Any:
        began = self.clock.now()
        self._receive(address, "join", timeout)
        member_id = request.member_id
        metadata = request.protocols[0].metadata
        session_s = request.session_timeout_ms / 1000
        with self._changed:
            if error := self._coordinator_error(address):
                return _response(error)
            if not self.min_session_s <= session_s <= MAX_SESSION_S:
                return _response("INVALID_SESSION_TIMEOUT")
            self._expire_members()
            group = self._group
            if not member_id:
                self._last_member_number += 1
                new_id = f"m-{self._last_member_number:06}"
                group.pending.add(new_id)
                return _response("MEMBER_ID_REQUIRED", member_id=new_id)
            if member_id not in group.members and member_id not in group.pending:
                return _response("UNKNOWN_MEMBER_ID", member_id=member_id)
            member = group.members.get(member_id)
            if (
                member is not None
                and member.metadata == metadata
                and self._needs_no_rebalance(member)
            ):
                return self._join_response(member)
            group.pending.discard(member_id)
            rebalance_s = request.rebalance_timeout_ms / 1000
            member = Member(member_id, metadata, session_s, rebalance_s, self.clock.now())
            group.members[member_id] = member
            if group.state != "PreparingRebalance":
                self._prepare_rebalance()
            member.is_joining = True
            response = self._wait_for_others(member, began + timeout)
        if "join" in self.lost_responses:
            self.lost_responses.remove("join")
            raise KafkaUnavailable("the answer was lost")
        return response

    def _needs_no_rebalance(self, member: Member) -> bool:
        if self._group.state == "CompletingRebalance":
            return True
        return self._group.state == "Stable" and member.id != self._group.leader

    def _wait_for_others(self, member: Member, until: float) -> Any:
        generation = self._group.generation
        epoch = self._epoch
        while True:
            if self._epoch != epoch:
                return _response("NOT_COORDINATOR", member_id=member.id)
            self._complete_if_due()
            if self._group.members.get(member.id) is not member:
                return _response("UNKNOWN_MEMBER_ID", member_id=member.id)
            if self._group.generation != generation:
                return self._join_response(member)
            if self.clock.now() >= until:
                raise KafkaUnavailable("JoinGroup: no answer in time")
            self._wait()

    def answer_SyncGroup(self, address: Address, request: Any, timeout: float) -> Any:
        until = self.clock.now() + timeout
        self._receive(address, "sync", timeout)
        with self._changed:
            if error := self._coordinator_error(address) or self._membership_error(request):
                return _response(error)
            member_id = request.member_id
            epoch = self._epoch
            group = self._group
            member = self._group.members[member_id]
            if group.state == "PreparingRebalance":
                return _response("REBALANCE_IN_PROGRESS")
            if group.state == "CompletingRebalance" and member_id == group.leader:
                group.assignments = {
                    entry.member_id: entry.assignment for entry in request.assignments
                }
                group.state = "Stable"
                self._save()
                self._changed.notify_all()
            member.is_syncing = True
            while group.state == "CompletingRebalance" and self._epoch == epoch:
                if self.clock.now() >= until:
                    member.is_syncing = False
                    raise KafkaUnavailable("SyncGroup: no answer in time")
                self._wait()
                self._expire_members()
            member.is_syncing = False
            member.heard_at = self.clock.now()
            if self._epoch != epoch:
                return _response("NOT_COORDINATOR")
            if group.state != "Stable" or group.generation != request.generation_id:
                return _response("REBALANCE_IN_PROGRESS")
            return _response(assignment=group.assignments.get(member_id, b""))

    def answer_Heartbeat(self, address: Address, request: Any, timeout: float) -> Any:
        self._receive(address, "heartbeat", timeout)
        with self._changed:
            if error := self._coordinator_error(address) or self._membership_error(request):
                return _response(error)
            self._group.members[request.member_id].heard_at = self.clock.now()
            is_rebalancing = self._group.state == "PreparingRebalance"
            return _response("REBALANCE_IN_PROGRESS" if is_rebalancing else "")

    def answer_LeaveGroup(self, address: Address, request: Any, timeout: float) -> Any:
        self._receive(address, "leave", timeout)
        with self._changed:
            if error := self._coordinator_error(address):
                return _response(error)
            self._group.pending.discard(request.member_id)
            if self._group.members.pop(request.member_id, None) is None:
                return _response("UNKNOWN_MEMBER_ID")
            self._on_member_removed()
            return _response()

    def answer_OffsetCommit(self, address: Address, request: Any, timeout: float) -> Any:
        self._receive(address, "keep", timeout)
        with self._changed:
            error = self._coordinator_error(address) or self._membership_error(request)
            if not error:
                self.text = request.topics[0].partitions[0].committed_metadata
                self.retention_ms = request.retention_time_ms
            return SimpleNamespace(topics=[SimpleNamespace(partitions=[_response(error)])])

    def answer_OffsetFetch(self, address: Address, request: Any, timeout: float) -> Any:
        self._receive(address, "kept", timeout)
        with self._changed:
            topic = SimpleNamespace(partitions=[_response(metadata=self.text)])
            return _response(self._coordinator_error(address), topics=[topic])

    # Internals

    def _wait(self) -> None:
        """Wait briefly, so that other threads can make requests."""
        self._changed.wait(POLL_S)

    def _receive(self, address: Address, request_name: str, timeout: float) -> None:
        self._delay()
        self.requests.append(request_name)
        if address in self.down:
            raise KafkaUnavailable(f"nobody listens at {address[0]}")
        if address in self.frozen:
            self.clock.sleep(timeout)
            raise KafkaUnavailable(f"{address[0]} does not respond in time")

    def _coordinator_error(self, address: Address) -> str:
        if self.denied:
            return "GROUP_AUTHORIZATION_FAILED"
        if address != self.coordinator:
            return "NOT_COORDINATOR"
        if self.clock.now() < self.loading_until:
            return "COORDINATOR_LOAD_IN_PROGRESS"
        return ""

    def _membership_error(self, request: Any) -> str:
        self._expire_members()
        if request.member_id not in self._group.members:
            return "UNKNOWN_MEMBER_ID"
        generation = getattr(request, "generation_id", self._group.generation)
        if generation != self._group.generation:
            return "ILLEGAL_GENERATION"
        return ""

    def _expire_members(self) -> None:
        now = self.clock.now()
        if now < self.loading_until:
            return
        expired_ids = [
            member.id
            for member in self._group.members.values()
            if not (member.is_joining or member.is_syncing)
            and now - member.heard_at > member.session_s
        ]
        for member_id in expired_ids:
            del self._group.members[member_id]
        if expired_ids:
            self._on_member_removed()
        self._complete_if_due()

    def _on_member_removed(self) -> None:
        group = self._group
        if not group.members:
            group.state = "Empty"
            group.leader = ""
            group.generation += 1
            self._save()
        elif group.state in ("Stable", "CompletingRebalance"):
            self._prepare_rebalance()
        self._complete_if_due()
        self._changed.notify_all()

    def _prepare_rebalance(self) -> None:
        group = self._group
        now = self.clock.now()
        delay_s = self.initial_delay_s if group.state in ("Dead", "Empty") else 0.0
        group.not_before = now + delay_s
        group.state = "PreparingRebalance"
        group.deadline = now + max(member.rebalance_s for member in group.members.values())
        self._changed.notify_all()

    def _complete_if_due(self) -> None:
        group = self._group
        now = self.clock.now()
        if group.state != "PreparingRebalance":
            return
        are_joining = all(member.is_joining for member in group.members.values())
        if now < (group.not_before if are_joining else group.deadline):
            return
        group.members = {
            member.id: member for member in group.members.values() if member.is_joining
        }
        group.generation += 1
        for member in group.members.values():
            member.is_joining = False
            member.heard_at = now
        if group.leader not in group.members:
            group.leader = next(iter(group.members), "")
        group.assignments = {}
        group.state = "CompletingRebalance" if group.members else "Empty"
        self._changed.notify_all()

    def _join_response(self, member: Member) -> Any:
        group = self._group
        members = [
            SimpleNamespace(member_id=peer.id, metadata=peer.metadata)
            for peer in (group.members.values() if member.id == group.leader else ())
        ]
        return _response(
            member_id=member.id,
            generation_id=group.generation,
            leader=group.leader,
            members=members,
        )

    def _save(self) -> None:
        group = self._group
        self._saved = replace(
            group,
            members={member_id: replace(member) for member_id, member in group.members.items()},
            pending=set(),
            assignments=dict(group.assignments),
        )


SPEED = 20.0
TEST_TIMEOUT_S = 20.0  # how long a test waits, in real seconds


class LockCluster(StrictAttributes):
    """A coordinator, and the runs that compete for the lock."""

    def __init__(self, delay: Callable[[], None] = lambda: None) -> None:
        self.clock = FastClock(SPEED)
        self.groups = FakeGroups(self.clock, delay=delay)
        self.locks: list[GroupLock] = []

    def lock(self, user: str, since: str = "2026-01-01T10:00:00+00:00") -> GroupLock:
        holder: dict[str, object] = {"user": user, "host": "h", "pid": 7, "since": since}
        lock = GroupLock(
            self.groups,
            lambda: list(self.groups.addresses),
            holder,
            self.clock,
            timeout=10.0,
        )
        self.locks.append(lock)
        return lock

    def acquire(self, user: str) -> GroupLock:
        lock = self.lock(user)
        lock.take()
        return lock

    def close(self) -> None:
        self.groups.down.clear()
        self.groups.frozen.clear()
        for lock in self.locks:
            stop_heartbeats(lock)
        for lock in self.locks:
            lock.release()


def stop_heartbeats(lock: GroupLock) -> None:
    """Stop a run's heartbeats, as if it had been killed or suspended by a signal."""
    lock._is_over = True
    if lock._heartbeats is not None:
        lock._heartbeats.result(TEST_TIMEOUT_S)
