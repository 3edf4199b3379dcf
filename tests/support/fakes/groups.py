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

SHORTEST_S, LONGEST_S = 6.0, 1800.0  # Kafka's default limits for the session timeout
STEP_S = 0.002  # the polling interval of a waiting member, in real time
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
        """Return how long to wait (real s) before the next reading; 0 once ``until`` has come."""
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
    deadline: float = 0.0  # of the rebalance
    not_before: float = 0.0


def _answer(error: str = "", **fields: object) -> SimpleNamespace:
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
        self.addresses: list[Address] = [(f"b{one}", 9092) for one in range(1, count + 1)]
        self.coordinator = self.addresses[0]
        self.down: set[Address] = set()
        self.frozen: set[Address] = set()
        self.denied = False
        self.shortest_s = SHORTEST_S
        self.initial_delay_s = 0.0  # the delay before the first members of a group can join
        self.has_coordinator = True
        self.loading_until = float("-inf")
        self.requests: list[str] = []
        self.lost_responses: list[str] = []  # requests that take effect, but whose response is lost
        self.text = ""  # the metadata that a run committed; it survives a coordinator move
        self.kept_ms = 0
        self._delay = delay
        self._changed = threading.Condition()
        self._group = Group()
        self._saved = Group()  # what the next coordinator will read
        self._epoch = 0
        self._ids = 0

    # Events that a test can trigger

    def move_coordinator(self, loading_s: float = 0.0, to: Address | None = None) -> None:
        """Move the coordinator to another broker, which loads the last saved state."""
        with self._changed:
            place = self.addresses.index(self.coordinator)
            self.coordinator = to or self.addresses[(place + 1) % len(self.addresses)]
            self.loading_until = self.clock.now() + loading_s
            self._epoch += 1
            now = max(self.loading_until, self.clock.now())
            saved = self._saved
            members = {one: replace(who, heard_at=now) for one, who in saved.members.items()}
            self._group = replace(saved, members=members, pending=set())
            self._changed.notify_all()

    def lose_group_state(self) -> None:
        """Lose all group state, as if the topic __consumer_offsets had been lost."""
        with self._changed:
            self._group, self._saved = Group(), Group()
            self._epoch += 1
            self._changed.notify_all()

    def steal_lock(self, holder: Mapping[str, object]) -> None:
        """Remove all members, and give the lock to another run that ``holder`` describes."""
        self.lose_group_state()
        given = json.dumps({**holder, "holds": True}).encode()
        other = Member("other", given, LONGEST_S, LONGEST_S, self.clock.now())
        self._group = Group("Stable", 1, other.id, {other.id: other})
        self._save()

    @property
    def members(self) -> dict[str, bytes]:
        """The group's current members, and the metadata that each joined with."""
        with self._changed:
            self._expire()
            return {one: who.metadata for one, who in self._group.members.items()}

    # Requests

    def ask(
        self, address: Address, request: Any, timeout: float, lowest: int = 0, highest: int = 99
    ) -> Any:
        """Respond like `KafkaClient.ask`, with the fields of kafka-python's response."""
        name = request.name.removesuffix("Request")
        return getattr(self, f"answer_{name}")(address, request, timeout)

    def answer_FindCoordinator(self, address: Address, request: Any, timeout: float) -> Any:
        self._arrive(address, "find", timeout)
        if self.denied:
            return _answer("GROUP_AUTHORIZATION_FAILED")
        if not self.has_coordinator or self.coordinator in self.down:
            return _answer("COORDINATOR_NOT_AVAILABLE")
        host, port = self.coordinator
        return _answer(host=host, port=port)

    def answer_DescribeGroups(self, address: Address, request: Any, timeout: float) -> Any:
        self._arrive(address, "describe", timeout)
        with self._changed:
            self._expire()
            found = self._group
            told = found.state == "Stable"
            members = [
                SimpleNamespace(member_id=one.id, member_metadata=one.metadata if told else b"")
                for one in found.members.values()
            ]
            group = _answer(self._away(address), group_state=found.state, members=members)
            return SimpleNamespace(groups=[group])

    def answer_JoinGroup(self, address: Address, request: Any, timeout: float) -> Any:
        began = self.clock.now()
        self._arrive(address, "join", timeout)
        member_id, metadata = request.member_id, request.protocols[0].metadata
        session_s = request.session_timeout_ms / 1000
        with self._changed:
            if error := self._away(address):
                return _answer(error)
            if not self.shortest_s <= session_s <= LONGEST_S:
                return _answer("INVALID_SESSION_TIMEOUT")
            self._expire()
            found = self._group
            if not member_id:
                self._ids += 1
                new = f"m-{self._ids:06}"
                found.pending.add(new)
                return _answer("MEMBER_ID_REQUIRED", member_id=new)
            if member_id not in found.members and member_id not in found.pending:
                return _answer("UNKNOWN_MEMBER_ID", member_id=member_id)
            mine = found.members.get(member_id)
            if mine is not None and mine.metadata == metadata and self._needs_no_rebalance(mine):
                return self._joined(mine)
            found.pending.discard(member_id)
            rebalance_s = request.rebalance_timeout_ms / 1000
            mine = Member(member_id, metadata, session_s, rebalance_s, self.clock.now())
            found.members[member_id] = mine
            if found.state != "PreparingRebalance":
                self._prepare()
            mine.is_joining = True
            answer = self._wait_for_others(mine, began + timeout)
        if "join" in self.lost_responses:
            self.lost_responses.remove("join")
            raise KafkaUnavailable("the answer was lost")
        return answer

    def _needs_no_rebalance(self, member: Member) -> bool:
        if self._group.state == "CompletingRebalance":
            return True
        return self._group.state == "Stable" and member.id != self._group.leader

    def _wait_for_others(self, mine: Member, until: float) -> Any:
        generation, epoch = self._group.generation, self._epoch
        while True:
            if self._epoch != epoch:
                return _answer("NOT_COORDINATOR", member_id=mine.id)
            self._complete_if_due()
            if self._group.members.get(mine.id) is not mine:
                return _answer("UNKNOWN_MEMBER_ID", member_id=mine.id)
            if self._group.generation != generation:
                return self._joined(mine)
            if self.clock.now() >= until:
                raise KafkaUnavailable("JoinGroup: no answer in time")
            self._wait()

    def answer_SyncGroup(self, address: Address, request: Any, timeout: float) -> Any:
        until = self.clock.now() + timeout
        self._arrive(address, "sync", timeout)
        with self._changed:
            if error := self._away(address) or self._wrong(request):
                return _answer(error)
            member_id, epoch = request.member_id, self._epoch
            found, mine = self._group, self._group.members[member_id]
            if found.state == "PreparingRebalance":
                return _answer("REBALANCE_IN_PROGRESS")
            if found.state == "CompletingRebalance" and member_id == found.leader:
                found.assignments = {one.member_id: one.assignment for one in request.assignments}
                found.state = "Stable"
                self._save()
                self._changed.notify_all()
            mine.is_syncing = True
            while found.state == "CompletingRebalance" and self._epoch == epoch:
                if self.clock.now() >= until:
                    mine.is_syncing = False
                    raise KafkaUnavailable("SyncGroup: no answer in time")
                self._wait()
                self._expire()
            mine.is_syncing, mine.heard_at = False, self.clock.now()
            if self._epoch != epoch:
                return _answer("NOT_COORDINATOR")
            if found.state != "Stable" or found.generation != request.generation_id:
                return _answer("REBALANCE_IN_PROGRESS")
            return _answer(assignment=found.assignments.get(member_id, b""))

    def answer_Heartbeat(self, address: Address, request: Any, timeout: float) -> Any:
        self._arrive(address, "heartbeat", timeout)
        with self._changed:
            if error := self._away(address) or self._wrong(request):
                return _answer(error)
            self._group.members[request.member_id].heard_at = self.clock.now()
            is_forming = self._group.state == "PreparingRebalance"
            return _answer("REBALANCE_IN_PROGRESS" if is_forming else "")

    def answer_LeaveGroup(self, address: Address, request: Any, timeout: float) -> Any:
        self._arrive(address, "leave", timeout)
        with self._changed:
            if error := self._away(address):
                return _answer(error)
            self._group.pending.discard(request.member_id)
            if self._group.members.pop(request.member_id, None) is None:
                return _answer("UNKNOWN_MEMBER_ID")
            self._after_a_loss()
            return _answer()

    def answer_OffsetCommit(self, address: Address, request: Any, timeout: float) -> Any:
        self._arrive(address, "keep", timeout)
        with self._changed:
            error = self._away(address) or self._wrong(request)
            if not error:
                self.text = request.topics[0].partitions[0].committed_metadata
                self.kept_ms = request.retention_time_ms
            return SimpleNamespace(topics=[SimpleNamespace(partitions=[_answer(error)])])

    def answer_OffsetFetch(self, address: Address, request: Any, timeout: float) -> Any:
        self._arrive(address, "kept", timeout)
        with self._changed:
            found = SimpleNamespace(partitions=[_answer(metadata=self.text)])
            return _answer(self._away(address), topics=[found])

    # Internals

    def _wait(self) -> None:
        """Wait briefly, so that other threads can make requests."""
        self._changed.wait(STEP_S)

    def _arrive(self, address: Address, what: str, timeout: float) -> None:
        self._delay()
        self.requests.append(what)
        if address in self.down:
            raise KafkaUnavailable(f"nobody listens at {address[0]}")
        if address in self.frozen:
            self.clock.sleep(timeout)
            raise KafkaUnavailable(f"{address[0]} does not respond in time")

    def _away(self, address: Address) -> str:
        if self.denied:
            return "GROUP_AUTHORIZATION_FAILED"
        if address != self.coordinator:
            return "NOT_COORDINATOR"
        if self.clock.now() < self.loading_until:
            return "COORDINATOR_LOAD_IN_PROGRESS"
        return ""

    def _wrong(self, request: Any) -> str:
        self._expire()
        if request.member_id not in self._group.members:
            return "UNKNOWN_MEMBER_ID"
        generation = getattr(request, "generation_id", self._group.generation)
        if generation != self._group.generation:
            return "ILLEGAL_GENERATION"
        return ""

    def _expire(self) -> None:
        now = self.clock.now()
        if now < self.loading_until:
            return
        gone = [
            one.id
            for one in self._group.members.values()
            if not (one.is_joining or one.is_syncing) and now - one.heard_at > one.session_s
        ]
        for one in gone:
            del self._group.members[one]
        if gone:
            self._after_a_loss()
        self._complete_if_due()

    def _after_a_loss(self) -> None:
        found = self._group
        if not found.members:
            found.state, found.leader = "Empty", ""
            found.generation += 1
            self._save()
        elif found.state in ("Stable", "CompletingRebalance"):
            self._prepare()
        self._complete_if_due()
        self._changed.notify_all()

    def _prepare(self) -> None:
        found, now = self._group, self.clock.now()
        delay_s = self.initial_delay_s if found.state in ("Dead", "Empty") else 0.0
        found.not_before, found.state = now + delay_s, "PreparingRebalance"
        found.deadline = now + max(one.rebalance_s for one in found.members.values())
        self._changed.notify_all()

    def _complete_if_due(self) -> None:
        found, now = self._group, self.clock.now()
        if found.state != "PreparingRebalance":
            return
        are_joining = all(one.is_joining for one in found.members.values())
        if now < (found.not_before if are_joining else found.deadline):
            return
        found.members = {one.id: one for one in found.members.values() if one.is_joining}
        found.generation += 1
        for one in found.members.values():
            one.is_joining, one.heard_at = False, now
        if found.leader not in found.members:
            found.leader = next(iter(found.members), "")
        found.assignments = {}
        found.state = "CompletingRebalance" if found.members else "Empty"
        self._changed.notify_all()

    def _joined(self, mine: Member) -> Any:
        found = self._group
        told = [
            SimpleNamespace(member_id=one.id, metadata=one.metadata)
            for one in (found.members.values() if mine.id == found.leader else ())
        ]
        return _answer(
            member_id=mine.id, generation_id=found.generation, leader=found.leader, members=told
        )

    def _save(self) -> None:
        found = self._group
        self._saved = replace(
            found,
            members={one: replace(who) for one, who in found.members.items()},
            pending=set(),
            assignments=dict(found.assignments),
        )


SPEED = 20.0
PATIENCE_S = 20.0  # how long a test waits, in real seconds


class LockCluster(StrictAttributes):
    """A coordinator, and the runs that compete for the lock."""

    def __init__(self, delay: Callable[[], None] = lambda: None) -> None:
        self.clock = FastClock(SPEED)
        self.groups = FakeGroups(self.clock, delay=delay)
        self.locks: list[GroupLock] = []

    def lock(self, user: str, since: str = "2026-01-01T10:00:00+00:00") -> GroupLock:
        holder: dict[str, object] = {"user": user, "host": "h", "pid": 7, "since": since}
        made = GroupLock(
            self.groups,
            lambda: list(self.groups.addresses),
            holder,
            self.clock,
            10.0,
        )
        self.locks.append(made)
        return made

    def acquire(self, user: str) -> GroupLock:
        lock = self.lock(user)
        lock.take()
        return lock

    def close(self) -> None:
        self.groups.down.clear()
        self.groups.frozen.clear()
        for one in self.locks:
            stop_heartbeats(one)
        for one in self.locks:
            one.release()


def stop_heartbeats(lock: GroupLock) -> None:
    """Stop a run's heartbeats, as if it had been killed or suspended by a signal."""
    lock._is_over = True
    if lock._heartbeats is not None:
        lock._heartbeats.result(PATIENCE_S)
