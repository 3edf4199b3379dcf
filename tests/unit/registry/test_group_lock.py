import json
import logging
import threading
import time
from collections.abc import Callable, Iterator
from itertools import count
from types import SimpleNamespace
from typing import Any

import pytest
from kafka.protocol.consumer.group import HeartbeatRequest

from kafka_rolling_restart.errors import EndedEarly, LockHeld, Refused, RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.registry.group_lock import (
    GROUP,
    HEARTBEAT_S,
    MARKER_TIMEOUT_S,
    SESSION_S,
    GroupLock,
    keeper,
)
from tests.simulation.clock import WorldClock
from tests.support.fakes.groups import (
    SPEED,
    FakeGroups,
    Group,
    LockCluster,
    Member,
    stop_heartbeats,
)

PATIENCE_S = 20.0  # of a test, in real s


def resume_beating(lock: GroupLock) -> None:
    lock._is_over, lock._heartbeats = False, None
    lock._start_heartbeats()


def eventually(true: Callable[[], bool]) -> None:
    until = time.monotonic() + PATIENCE_S
    while not true():
        assert time.monotonic() < until, "this never comes"
        time.sleep(0.005)


def before(cluster: LockCluster, request: str, event: Callable[[int], object]) -> None:
    """Have something happen before each request of a kind is answered; it gets their number."""
    answer, numbers = getattr(cluster.groups, f"answer_{request}"), count(1)

    def answering(*given: object) -> object:
        event(next(numbers))
        return answer(*given)

    setattr(cluster.groups, f"answer_{request}", answering)


def fail(number: int) -> None:
    assert number < 1000, "this never ends"
    raise RegistryUnavailable("no answer in time")


@pytest.fixture
def cluster() -> Iterator[LockCluster]:
    one = LockCluster()
    yield one
    one.close()


class ExactCluster(LockCluster):
    """One run at a time, on a clock that only its sleep moves."""

    def __init__(self) -> None:
        super().__init__()
        self.clock: Any = WorldClock()
        self.groups = FakeGroups(self.clock)


def test_second_run_sees_the_lock_holder_until_the_release(cluster: LockCluster) -> None:
    other = cluster.lock("bob")
    assert (other.problem(), other.holder()) == (None, "")  # by looking, which writes nothing
    assert cluster.groups._group.state == "Dead" and cluster.groups._group.pending == set()
    lock = cluster.acquire("ann")
    with pytest.raises(LockHeld, match="ann on h, pid 7, since 2026.*expires within 15 s"):
        other.take()
    lock.show([Broker(3, "n3"), Broker(4, "n4")])
    assert other.holder().startswith("ann on h") and "at brokers 3, 4" in other.holder()
    stop_heartbeats(lock)
    cluster.groups.move_coordinator()  # it finds the next coordinator
    lock.release()
    assert cluster.groups.members == {}
    other.take()
    cluster.groups.down.update(cluster.groups.addresses)
    began = cluster.clock.now()
    other.release()
    assert cluster.clock.now() - began < 15 * SPEED


def test_run_that_joins_during_acquisition_does_not_get_the_lock(cluster: LockCluster) -> None:
    first = cluster.lock("ann", since="2026-12-31")
    second = cluster.lock("bob", since="2026-01-01")  # by its age it would be the keeper
    refused: list[LockHeld] = []

    def join_late() -> None:
        try:
            second._retry(second._enter)
        except LockHeld as error:
            refused.append(error)

    late = threading.Thread(target=join_late)

    def begin(joins: int) -> None:
        if joins == 3:  # the first two are those of the first run's first join
            late.start()
            eventually(lambda: len(cluster.groups.members) == 2)

    before(cluster, "JoinGroup", begin)
    first.take()
    late.join(PATIENCE_S)
    assert "ann on h" in str(refused[0])
    assert first.ensure_held() is False


def test_a_holder_stays_in_the_group_by_its_heartbeats(cluster: LockCluster) -> None:
    lock = cluster.acquire("ann")
    for _ in range(3):
        heard = cluster.groups.requests.count("heartbeat")
        cluster.clock.advance(SESSION_S / 2)
        eventually(lambda heard=heard: cluster.groups.requests.count("heartbeat") > heard + 1)  # type: ignore[misc]
    assert len(cluster.groups.members) == 1
    assert lock.ensure_held() is False


def test_a_holder_survives_the_move_of_its_coordinator(cluster: LockCluster) -> None:
    lock = cluster.acquire("ann")
    id_before = list(cluster.groups.members)
    cluster.groups.move_coordinator(loading_s=8.0)
    began = cluster.clock.now()
    assert lock.ensure_held() is False
    assert 8 <= cluster.clock.now() - began <= 25
    lock.show([Broker(2, "n2")])
    assert list(cluster.groups.members) == id_before


def test_lock_check_without_a_coordinator_times_out(cluster: LockCluster) -> None:
    lock = cluster.acquire("ann")
    cluster.groups.has_coordinator = False
    cluster.groups.move_coordinator()
    stop_heartbeats(lock)
    began = cluster.clock.now()
    with pytest.raises(RegistryUnavailable, match=": COORDINATOR_NOT_AVAILABLE") as raised:
        lock.ensure_held()
    assert "create it with fewer replicas" in raised.value.advice
    assert 20 <= cluster.clock.now() - began < 30
    cluster.groups.has_coordinator = True
    cluster.groups.frozen.add(cluster.groups.coordinator)
    began = cluster.clock.now()
    with pytest.raises(RegistryUnavailable):
        lock.ensure_held()
    # looking for the coordinator takes real time, up to PATIENCE_S of first_answer each time
    assert cluster.clock.now() - began < 25 + 3 * SPEED


def test_a_new_generation_does_not_prove_the_lock(cluster: LockCluster) -> None:
    lock = cluster.acquire("ann")
    stop_heartbeats(lock)
    before(cluster, "SyncGroup", fail)
    with pytest.raises(RegistryUnavailable):
        lock._join()
    beat = HeartbeatRequest(
        member_id=lock._member_id, generation_id=cluster.groups._group.generation
    )
    alive = cluster.groups.ask(cluster.groups.coordinator, beat, 3.0)
    assert alive.error_code == 0  # the coordinator hears its heartbeats gladly
    cluster.clock.speed_up()
    with pytest.raises((RegistryUnavailable, EndedEarly)):
        lock.ensure_held()


def test_an_unknown_error_does_not_prove_the_lock(cluster: LockCluster) -> None:
    lock = cluster.acquire("ann")
    answer = SimpleNamespace(error_code=9999)
    cluster.groups.answer_Heartbeat = lambda *_asked: answer  # type: ignore[method-assign]
    cluster.clock.speed_up()
    with pytest.raises(RegistryUnavailable, match="returned UNKNOWN_ERROR_9999"):
        lock.ensure_held()


def test_holder_reacquires_the_lock_after_its_session_expired(cluster: LockCluster) -> None:
    lock = cluster.acquire("ann")
    stop_heartbeats(lock)
    cluster.clock.advance(SESSION_S + 1)
    assert lock.ensure_held() is True
    assert lock.ensure_held() is False


def test_a_holder_that_lost_the_lock_leaves_it_to_the_next(cluster: LockCluster) -> None:
    lock = cluster.lock("ann", since="2026-01-01")
    lock.take()
    stop_heartbeats(lock)
    other = cluster.lock("bob", since="2026-06-01")
    cluster.clock.advance(SESSION_S / 2)
    with pytest.raises(LockHeld):
        other.take()
    cluster.clock.advance(SESSION_S)
    other.take()
    resume_beating(lock)
    for _ in range(2):  # the first time it learns that it was lost
        with pytest.raises(EndedEarly) as lost:
            lock.show([Broker(1, "n1")])
        assert lost.value.code == "lock-lost"
    with pytest.raises(EndedEarly, match="lost because the group's.*bob on h"):
        lock.ensure_held()
    assert other.ensure_held() is False


def test_lock_is_acquired_if_the_coordinator_moves_during_the_join(cluster: LockCluster) -> None:
    groups = cluster.groups
    # it has just got its id, both times
    before(
        cluster, "JoinGroup", lambda joins: groups.move_coordinator() if joins in (2, 5) else None
    )
    assert cluster.acquire("ann").ensure_held() is False
    assert groups.coordinator == groups.addresses[2]


def test_group_leader_rejoins_after_an_empty_member_list(cluster: LockCluster) -> None:
    answer, joins = cluster.groups.answer_JoinGroup, count(1)

    def join(*given: Any) -> Any:
        joined = answer(*given)
        if next(joins) == 2:  # the first one only gives it an id
            joined.members = []
        return joined

    cluster.groups.answer_JoinGroup = join  # type: ignore[method-assign]
    assert cluster.acquire("ann").ensure_held() is False


def test_unknown_member_that_joins_concurrently_blocks_the_lock(cluster: LockCluster) -> None:
    answer = cluster.groups.answer_JoinGroup

    def join(*given: Any) -> Any:
        joined = answer(*given)
        if not joined.error_code:
            joined.members.append(SimpleNamespace(member_id="a", metadata=None))
        return joined

    cluster.groups.answer_JoinGroup = join  # type: ignore[method-assign]
    with pytest.raises(LockHeld, match="does not identify itself"):
        cluster.acquire("ann")


def test_lost_join_response_leaves_no_duplicate_member(cluster: LockCluster) -> None:
    cluster.groups.lost_responses = ["join"]
    lock = cluster.acquire("ann")
    assert len(cluster.groups.members) == 1
    cluster.groups.lost_responses = ["join"]
    lock.show([Broker(1, "n1")])
    assert len(cluster.groups.members) == 1 and lock.ensure_held() is False


def test_hung_heartbeat_delays_the_lock_check_only_briefly(cluster: LockCluster) -> None:
    lock = cluster.acquire("ann")
    cluster.groups.frozen.add(cluster.groups.coordinator)
    cluster.clock.sleep(HEARTBEAT_S + 0.5)  # a heartbeat is on its way
    cluster.groups.move_coordinator()
    began = cluster.clock.now()
    assert lock.ensure_held() is False
    # its 3 s, ours, and the real time of looking for the coordinator past one that is frozen
    assert cluster.clock.now() - began < 8 + 0.6 * 2 * SPEED


@pytest.mark.parametrize("metadata", [b"", b"\xff\x00garbage", b"[1, 2]", b"[" * 100_000])
def test_unknown_group_member_blocks_the_lock(cluster: LockCluster, metadata: bytes) -> None:
    stranger = Member("m-9", metadata, SESSION_S * 100, 10.0, cluster.clock.now())
    cluster.groups._group = Group("Stable", 1, "m-9", {"m-9": stranger})
    with pytest.raises(LockHeld) as held:
        cluster.lock("bob").take()
    assert len(str(held.value)) < 1000
    holder = json.dumps({"holds": True}).encode()
    assert keeper({"m-9": metadata, "m-10": holder}) == "m-10"


def test_a_group_that_rebalances_for_the_whole_timeout_counts_as_held() -> None:
    cluster = ExactCluster()
    began = cluster.clock.now()
    slow = Member("m-9", b"", 1000.0, 1000.0, began)
    deadline = began + slow.rebalance_s
    cluster.groups._group = Group("PreparingRebalance", 1, "m-9", {"m-9": slow}, deadline=deadline)
    assert "still rebalancing" in cluster.lock("bob").holder()
    assert cluster.clock.now() - began == 10


def test_missing_acl_is_reported_with_the_command_that_adds_it(cluster: LockCluster) -> None:
    cluster.groups.denied = True
    problem = cluster.lock("ann").problem()
    assert problem is not None and problem.code == "lock-not-allowed"
    assert "kafka-acls.sh" in problem.text and GROUP in problem.text
    with pytest.raises(Refused) as refused:
        cluster.lock("ann").take()
    assert refused.value.code == "lock-not-allowed"


def test_session_timeout_adapts_to_the_coordinators_minimum(cluster: LockCluster) -> None:
    lock = cluster.acquire("ann")
    cluster.groups.shortest_s = 45.0
    assert cluster.lock("ann").problem() is None
    lock.show([Broker(1, "b1")])
    assert [one.session_s for one in cluster.groups._group.members.values()] == [60.0]
    lock.release()
    cluster.groups.shortest_s = 3600.0  # none
    problem = cluster.lock("ann").problem()
    assert problem is not None and problem.code == "lock-session-refused"
    with pytest.raises(Refused, match=r"Check group\.min\.session\.timeout\.ms"):
        cluster.lock("ann").take()


@pytest.mark.parametrize("step", ["JoinGroup", "SyncGroup"])
def test_run_that_fails_to_join_leaves_the_group(cluster: LockCluster, step: str) -> None:
    before(cluster, step, lambda asked: fail(asked) if asked > 1 else None)
    cluster.clock.speed_up()
    with pytest.raises(RegistryUnavailable):
        cluster.acquire("ann")
    assert cluster.groups.members == {}


def test_lock_goes_to_its_holder_or_else_the_earliest_run() -> None:
    came_first = {"since": "1"}
    for members, kept in (
        ({"a": {"since": "2"}, "b": came_first}, "b"),
        ({"a": {"since": "2", "holds": True}, "b": came_first}, "a"),
        ({"b": came_first, "a": came_first}, "a"),
        ({"a": {"since": "2", "holds": "yes"}, "b": came_first}, "b"),
    ):
        given = {one: json.dumps(told).encode() for one, told in members.items()}
        assert keeper(given) == kept == keeper(dict(reversed(given.items())))


def test_recovery_marker_outlives_its_run_and_its_coordinator(cluster: LockCluster) -> None:
    lock = cluster.acquire("ann")
    cluster.groups.text = None  # type: ignore[assignment]  # the protocol allows null
    assert lock.read_marker() == ""
    lock.write_marker("2 is down")
    stop_heartbeats(lock)
    cluster.groups.move_coordinator()
    cluster.clock.advance(2 * SESSION_S)
    assert cluster.lock("bob").read_marker() == "2 is down"
    assert cluster.lock("bob").holder() == ""


def test_recovery_marker_write_times_out_and_keeps_the_lock(cluster: LockCluster) -> None:
    lock = cluster.acquire("ann")
    cluster.groups.frozen.update(cluster.groups.addresses)
    began = cluster.clock.now()
    with pytest.raises(RegistryUnavailable):
        lock.write_marker("2 is down")
    took_s = cluster.clock.now() - began
    assert took_s < 3 * MARKER_TIMEOUT_S + SPEED  # a busy machine is late
    cluster.groups.frozen.clear()
    # nobody was heard meanwhile, so on a very busy machine the group has dropped all its members
    assert not lock.ensure_held() or took_s > SESSION_S / 2


def test_lock_is_acquired_despite_the_initial_rebalance_delay(cluster: LockCluster) -> None:
    cluster.groups.initial_delay_s = 45.0  # group.initial.rebalance.delay.ms
    began = cluster.clock.now()
    lock = cluster.acquire("ann")
    assert cluster.clock.now() - began >= 45.0
    assert lock.ensure_held() is False


@pytest.mark.parametrize(("state", "waited_s"), [("PreparingRebalance", 300), ("Empty", 20)])
def test_a_run_waits_five_minutes_to_join_but_only_while_the_group_forms(
    state: str, waited_s: float
) -> None:
    cluster = ExactCluster()

    def hold_up(joins: int) -> None:
        cluster.groups._group = Group(state, not_before=1e9)
        fail(joins)

    before(cluster, "JoinGroup", hold_up)
    began = cluster.clock.now()
    with pytest.raises(RegistryUnavailable, match="no answer in time"):
        cluster.acquire("ann")
    assert cluster.clock.now() - began == waited_s


@pytest.mark.parametrize("is_lost", [False, True])
def test_heartbeats_stop_quietly_after_the_lock_is_released_or_lost(
    is_lost: bool, caplog: pytest.LogCaptureFixture
) -> None:
    cluster = ExactCluster()
    lock = cluster.acquire("ann")
    cluster.clock.sleep(HEARTBEAT_S / 2)
    cluster.groups.requests.clear()
    if is_lost:
        cluster.groups.lose_group_state()
        cluster.clock.sleep(HEARTBEAT_S)
    else:
        lock.release()
    with caplog.at_level(logging.DEBUG):
        cluster.clock.sleep(SESSION_S)
    assert cluster.groups.requests == ["heartbeat" if is_lost else "leave"]
    assert [record for record in caplog.records if record.thread == threading.get_ident()] == []
