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

TEST_TIMEOUT_S = 20.0  # how long a test waits for another thread, in real time


def was_held_continuously(lock: GroupLock) -> bool:
    """`ensure_held` returns True if it had to acquire the lock again, and False if not."""
    return lock.ensure_held() is False


def resume_heartbeats(lock: GroupLock) -> None:
    lock._is_over = False
    lock._heartbeats = None
    lock._start_heartbeats()


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TEST_TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, "the condition never became true"
        time.sleep(0.005)


def before_each_request(
    cluster: LockCluster, request: str, callback: Callable[[int], object]
) -> None:
    """Call ``callback`` before each request of this type, with its number (starting at 1)."""
    original_handler = getattr(cluster.groups, f"answer_{request}")
    request_numbers = count(1)

    def respond_after_callback(*args: object) -> object:
        callback(next(request_numbers))
        return original_handler(*args)

    setattr(cluster.groups, f"answer_{request}", respond_after_callback)


def raise_timeout(request_number: int) -> None:
    assert request_number < 1000, "the request is retried forever"
    raise RegistryUnavailable("no answer in time")


@pytest.fixture
def cluster() -> Iterator[LockCluster]:
    cluster = LockCluster()
    yield cluster
    cluster.close()


class SimulatedTimeCluster(LockCluster):
    """A cluster for a single run, whose clock advances only when that run sleeps."""

    def __init__(self) -> None:
        super().__init__()
        self.clock: Any = WorldClock()
        self.groups = FakeGroups(self.clock)


def test_second_run_sees_the_lock_holder_until_the_release(cluster: LockCluster) -> None:
    other_lock = cluster.lock("bob")
    # Inspecting the lock must not create the group.
    assert other_lock.problem() is None
    assert other_lock.holder() == ""
    assert cluster.groups._group.state == "Dead"
    assert cluster.groups._group.pending == set()

    # Every run in this fake cluster is on host "h" with pid 7. Its session lasts 15 s.
    lock = cluster.acquire("ann")
    with pytest.raises(LockHeld, match="ann on h, pid 7, since 2026.*expires within 15 s"):
        other_lock.take()

    lock.show([Broker(3, "n3"), Broker(4, "n4")])
    assert other_lock.holder().startswith("ann on h")
    assert "at brokers 3, 4" in other_lock.holder()

    stop_heartbeats(lock)
    # The release has to find the new coordinator.
    cluster.groups.move_coordinator()
    lock.release()
    assert cluster.groups.members == {}

    other_lock.take()
    # A release gives up if all brokers are down. The clock runs SPEED times faster than real time.
    cluster.groups.down.update(cluster.groups.addresses)
    started_at = cluster.clock.now()
    other_lock.release()
    real_time_allowance_s = 15  # generous, for a busy test machine
    assert cluster.clock.now() - started_at < real_time_allowance_s * SPEED


def test_run_that_joins_during_acquisition_does_not_get_the_lock(cluster: LockCluster) -> None:
    """Bob joins the lock's group just as ann, already a member, announces that she holds the lock.
    Ann keeps the lock, and bob is refused."""
    first_lock = cluster.lock("ann", since="2026-12-31")
    # The second run started earlier, so it would win if neither run held the lock yet.
    second_lock = cluster.lock("bob", since="2026-01-01")
    lock_errors: list[LockHeld] = []

    def join_late() -> None:
        try:
            # Join directly, because `take` would see ann and give up before joining.
            second_lock._retry(second_lock._enter)
        except LockHeld as error:
            lock_errors.append(error)

    second_run = threading.Thread(target=join_late)

    def start_second_run(join_number: int) -> None:
        # The first run joins with two JoinGroup requests, so it is a member by the third.
        if join_number == 3:
            second_run.start()
            wait_until(lambda: len(cluster.groups.members) == 2)

    before_each_request(cluster, "JoinGroup", start_second_run)
    first_lock.take()
    second_run.join(TEST_TIMEOUT_S)

    assert "ann on h" in str(lock_errors[0])
    assert was_held_continuously(first_lock)


def test_heartbeats_keep_the_holder_in_the_group(cluster: LockCluster) -> None:
    lock = cluster.acquire("ann")

    def heartbeat_count() -> int:
        return cluster.groups.requests.count("heartbeat")

    def advance_and_wait_for_two_heartbeats(seconds: float) -> None:
        expected_count = heartbeat_count() + 2
        cluster.clock.advance(seconds)
        wait_until(lambda: heartbeat_count() >= expected_count)

    # One and a half session timeouts pass, so the member would expire without heartbeats.
    for _ in range(3):
        advance_and_wait_for_two_heartbeats(SESSION_S / 2)

    assert len(cluster.groups.members) == 1
    assert was_held_continuously(lock)


def test_a_holder_survives_the_move_of_its_coordinator(cluster: LockCluster) -> None:
    lock = cluster.acquire("ann")
    member_ids_before = list(cluster.groups.members)
    started_at = cluster.clock.now()  # before the 8 s begin, because this clock keeps running
    cluster.groups.move_coordinator(loading_s=8.0)
    assert was_held_continuously(lock)
    # The check waits 8 s for the new coordinator to load. The upper limit is only a loose bound.
    assert 8 <= cluster.clock.now() - started_at <= 25

    # Publishing the current broker rejoins the group, and must keep the same member id.
    lock.show([Broker(2, "n2")])
    assert list(cluster.groups.members) == member_ids_before


def test_lock_check_without_a_coordinator_times_out(cluster: LockCluster) -> None:
    """A run holds the lock, and then the group's coordinator becomes unavailable. The lock check
    retries for 20 s and then raises, because only the coordinator can confirm the lock."""
    retry_period_s = 20
    lock = cluster.acquire("ann")

    # First, the known coordinator gives up its role, and lookups find no successor.
    cluster.groups.has_coordinator = False
    cluster.groups.move_coordinator()
    stop_heartbeats(lock)  # so that only the lock check sends requests
    started_at = cluster.clock.now()
    with pytest.raises(RegistryUnavailable, match=": COORDINATOR_NOT_AVAILABLE") as raised:
        lock.ensure_held()
    # The advice is about __consumer_offsets, without which there is no coordinator.
    assert "create it with fewer replicas" in raised.value.advice
    tolerance_s = 10
    assert retry_period_s <= cluster.clock.now() - started_at < retry_period_s + tolerance_s

    # Next, lookups find a coordinator, but it never responds.
    cluster.groups.has_coordinator = True
    cluster.groups.frozen.add(cluster.groups.coordinator)
    started_at = cluster.clock.now()
    with pytest.raises(RegistryUnavailable):
        lock.ensure_held()
    last_attempt_s = 5  # enough for a request that starts late and times out after 3 s
    busy_machine_s = 3 * SPEED  # 3 s of real time, as the fake clock runs SPEED times faster
    assert cluster.clock.now() - started_at < retry_period_s + last_attempt_s + busy_machine_s


def test_lock_is_not_confirmed_by_heartbeats_if_sync_group_failed(cluster: LockCluster) -> None:
    """The holder rejoins the group, but SyncGroup times out. That response says who keeps the lock,
    so the lock check must fail even though the coordinator accepts heartbeats."""
    lock = cluster.acquire("ann")
    stop_heartbeats(lock)
    before_each_request(cluster, "SyncGroup", raise_timeout)
    with pytest.raises(RegistryUnavailable):
        lock._join()

    heartbeat = HeartbeatRequest(
        member_id=lock._member_id, generation_id=cluster.groups._group.generation
    )
    response = cluster.groups.ask(cluster.groups.coordinator, heartbeat, timeout=3.0)
    # The coordinator accepts the heartbeat, although the rebalance has not completed.
    assert response.error_code == 0

    cluster.clock.speed_up()  # shortens the wait for the timeout
    with pytest.raises((RegistryUnavailable, EndedEarly)):
        lock.ensure_held()


def test_lock_is_not_confirmed_by_a_heartbeat_with_an_unknown_error(cluster: LockCluster) -> None:
    lock = cluster.acquire("ann")
    response = SimpleNamespace(error_code=9999)
    cluster.groups.answer_Heartbeat = lambda *_args: response  # type: ignore[method-assign]
    cluster.clock.speed_up()

    with pytest.raises(RegistryUnavailable, match="returned UNKNOWN_ERROR_9999"):
        lock.ensure_held()


def test_holder_reacquires_the_lock_after_its_session_expired(cluster: LockCluster) -> None:
    lock = cluster.acquire("ann")
    stop_heartbeats(lock)
    cluster.clock.advance(SESSION_S + 1)
    was_reacquired = lock.ensure_held()

    assert was_reacquired is True
    # A second check finds no further loss since the lock was reacquired.
    assert was_held_continuously(lock)


def test_expired_holder_does_not_take_the_lock_from_its_successor(cluster: LockCluster) -> None:
    lock = cluster.lock("ann", since="2026-01-01")
    lock.take()
    stop_heartbeats(lock)
    other_lock = cluster.lock("bob", since="2026-06-01")
    # Ann's session has not expired yet.
    cluster.clock.advance(SESSION_S / 2)
    with pytest.raises(LockHeld):
        other_lock.take()

    # Ann's session expires, bob takes the lock, and ann's run wakes up again.
    cluster.clock.advance(SESSION_S)
    other_lock.take()
    resume_heartbeats(lock)
    # The first call detects the loss. The second call must fail in the same way.
    for _ in range(2):
        with pytest.raises(RegistryUnavailable, match="no longer recognizes this run"):
            lock.show([Broker(1, "n1")])

    with pytest.raises(EndedEarly, match="lost because the group's.*bob on h"):
        lock.ensure_held()
    assert was_held_continuously(other_lock)


def test_lock_is_acquired_if_the_coordinator_moves_during_the_join(cluster: LockCluster) -> None:
    groups = cluster.groups

    def move_coordinator(join_number: int) -> None:
        # Request 1 gets a member id, and request 2 joins with it. After the move, request 3 is
        # rejected for its unknown id, so requests 4 and 5 repeat the first two.
        if join_number in (2, 5):
            groups.move_coordinator()

    before_each_request(cluster, "JoinGroup", move_coordinator)
    lock = cluster.acquire("ann")

    assert was_held_continuously(lock)
    # The coordinator began at the first address, so this shows that both moves happened.
    assert groups.coordinator == groups.addresses[2]


def test_group_leader_rejoins_after_an_empty_member_list(cluster: LockCluster) -> None:
    """The run joins as the group's leader, but the response lists no members. The leader needs that
    list to choose the lock holder, so the run joins again and then gets the lock."""
    original_handler = cluster.groups.answer_JoinGroup
    join_numbers = count(1)

    def join_with_empty_member_list(*args: Any) -> Any:
        response = original_handler(*args)
        # The first JoinGroup response only assigns a member id.
        if next(join_numbers) == 2:
            response.members = []
        return response

    cluster.groups.answer_JoinGroup = join_with_empty_member_list  # type: ignore[method-assign]
    lock = cluster.acquire("ann")

    assert was_held_continuously(lock)


def test_unknown_member_that_joins_concurrently_blocks_the_lock(cluster: LockCluster) -> None:
    original_handler = cluster.groups.answer_JoinGroup

    def join_with_unknown_member(*args: Any) -> Any:
        response = original_handler(*args)
        if not response.error_code:
            response.members.append(SimpleNamespace(member_id="a", metadata=None))
        return response

    cluster.groups.answer_JoinGroup = join_with_unknown_member  # type: ignore[method-assign]

    with pytest.raises(LockHeld, match="does not identify itself"):
        cluster.acquire("ann")


def test_lost_join_response_leaves_no_duplicate_member(cluster: LockCluster) -> None:
    # The response is lost first while the lock is acquired, and then while `show` rejoins the
    # group.
    cluster.groups.lost_responses = ["join"]
    lock = cluster.acquire("ann")
    assert len(cluster.groups.members) == 1

    cluster.groups.lost_responses = ["join"]
    lock.show([Broker(1, "n1")])
    assert len(cluster.groups.members) == 1
    assert was_held_continuously(lock)


def test_hung_heartbeat_delays_the_lock_check_only_briefly(cluster: LockCluster) -> None:
    """The coordinator hangs during a heartbeat, and another broker takes over. The lock check waits
    for that heartbeat to time out, and then succeeds at the new coordinator."""
    lock = cluster.acquire("ann")
    cluster.groups.frozen.add(cluster.groups.coordinator)
    # Wait until a heartbeat is stuck at the frozen coordinator.
    cluster.clock.sleep(HEARTBEAT_S + 0.5)
    cluster.groups.move_coordinator()
    started_at = cluster.clock.now()
    assert was_held_continuously(lock)

    requests_s = 8  # two requests may time out after 3 s each, which leaves 2 s for retries
    tolerance_s = 1.2 * SPEED  # 1.2 s of real time, as the fake clock runs SPEED times faster
    assert cluster.clock.now() - started_at < requests_s + tolerance_s


@pytest.mark.parametrize(
    "metadata",
    [
        pytest.param(b"", id="empty"),
        pytest.param(b"\xff\x00garbage", id="not UTF-8"),
        pytest.param(b"[1, 2]", id="not a JSON object"),
        pytest.param(b"[" * 100_000, id="deeply nested JSON"),
    ],
)
def test_unknown_group_member_blocks_the_lock(cluster: LockCluster, metadata: bytes) -> None:
    unknown_member = Member(
        id="m-9",
        metadata=metadata,
        session_s=SESSION_S * 100,
        rebalance_s=10.0,
        heard_at=cluster.clock.now(),
    )
    cluster.groups._group = Group(
        state="Stable", generation=1, leader="m-9", members={"m-9": unknown_member}
    )
    with pytest.raises(LockHeld) as raised:
        cluster.lock("bob").take()
    assert len(str(raised.value)) < 1000

    # The unknown member does not displace a run that already holds the lock.
    holder = json.dumps({"holds": True}).encode()
    assert keeper({"m-9": metadata, "m-10": holder}) == "m-10"


def test_lock_is_treated_as_held_if_the_group_rebalances_until_the_timeout() -> None:
    """Another member keeps the group rebalancing for 1000 s, during which Kafka hides the members'
    metadata. Bob stops waiting at his timeout, and assumes that the lock is held."""
    cluster = SimulatedTimeCluster()
    started_at = cluster.clock.now()
    slow_member = Member(
        id="m-9", metadata=b"", session_s=1000.0, rebalance_s=1000.0, heard_at=started_at
    )
    deadline = started_at + slow_member.rebalance_s
    cluster.groups._group = Group(
        state="PreparingRebalance",
        generation=1,
        leader="m-9",
        members={"m-9": slow_member},
        deadline=deadline,
    )

    assert "still rebalancing" in cluster.lock("bob").holder()
    # The fake cluster gives each lock a timeout of 10 s.
    assert cluster.clock.now() - started_at == 10


def test_missing_acl_is_reported_with_the_command_that_adds_it(cluster: LockCluster) -> None:
    cluster.groups.denied = True
    problem = cluster.lock("ann").problem()
    assert problem is not None
    assert problem.code == "lock-not-allowed"
    assert "kafka-acls.sh" in problem.text
    assert GROUP in problem.text

    with pytest.raises(Refused) as raised:
        cluster.lock("ann").take()
    assert raised.value.code == "lock-not-allowed"


def test_session_timeout_adapts_to_the_coordinators_minimum(cluster: LockCluster) -> None:
    lock = cluster.acquire("ann")
    # The coordinator raises group.min.session.timeout.ms.
    cluster.groups.min_session_s = 45.0
    assert cluster.lock("ann").problem() is None

    # `show` rejoins the group, and doubles the 15 s session timeout until it is accepted.
    lock.show([Broker(1, "b1")])
    assert [member.session_s for member in cluster.groups._group.members.values()] == [60.0]

    lock.release()
    # This minimum is higher than any session timeout that the tool tries.
    cluster.groups.min_session_s = 3600.0
    problem = cluster.lock("ann").problem()
    assert problem is not None
    assert problem.code == "lock-session-refused"

    with pytest.raises(Refused, match=r"Check group\.min\.session\.timeout\.ms"):
        cluster.lock("ann").take()


@pytest.mark.parametrize("request_name", ["JoinGroup", "SyncGroup"])
def test_run_that_fails_to_join_leaves_the_group(cluster: LockCluster, request_name: str) -> None:
    """The first `request_name` request succeeds, and all later ones time out. The coordinator
    already knows the run by then, so the run must leave the group when it gives up."""

    def fail_after_first_request(request_number: int) -> None:
        if request_number > 1:
            raise_timeout(request_number)

    before_each_request(cluster, request_name, fail_after_first_request)
    cluster.clock.speed_up()

    with pytest.raises(RegistryUnavailable):
        cluster.acquire("ann")
    assert cluster.groups.members == {}


@pytest.mark.parametrize(
    ("members", "expected_holder"),
    [
        pytest.param({"a": {"since": "2"}, "b": {"since": "1"}}, "b", id="earliest run wins"),
        pytest.param(
            {"a": {"since": "2", "holds": True}, "b": {"since": "1"}}, "a", id="holder wins"
        ),
        pytest.param({"b": {"since": "1"}, "a": {"since": "1"}}, "a", id="lowest id breaks a tie"),
        pytest.param(
            {"a": {"since": "2", "holds": "yes"}, "b": {"since": "1"}},
            "b",
            id="holds must be a boolean",
        ),
    ],
)
def test_lock_goes_to_its_holder_or_else_the_earliest_run(members, expected_holder):
    """`keeper` chooses the group member that gets the lock. In a member's metadata, "since" is the
    start time of its run, and "holds" says that it already has the lock."""
    metadata = {member_id: json.dumps(fields).encode() for member_id, fields in members.items()}
    reversed_metadata = dict(reversed(metadata.items()))

    assert keeper(metadata) == expected_holder
    assert keeper(reversed_metadata) == expected_holder


def test_recovery_marker_outlives_its_run_and_its_coordinator(cluster: LockCluster) -> None:
    lock = cluster.acquire("ann")
    # The marker is the metadata of a committed offset, which the protocol allows to be null.
    cluster.groups.text = None  # type: ignore[assignment]
    assert lock.read_marker() == ""

    lock.write_marker("2 is down")
    stop_heartbeats(lock)
    cluster.groups.move_coordinator()
    cluster.clock.advance(2 * SESSION_S)
    assert cluster.lock("bob").read_marker() == "2 is down"
    assert cluster.lock("bob").holder() == ""


def test_recovery_marker_write_times_out_and_keeps_the_lock(cluster: LockCluster) -> None:
    """All brokers hang while the run writes its recovery marker. The write gives up well before the
    session expires, so the run still holds the lock when the brokers recover."""
    lock = cluster.acquire("ann")
    cluster.groups.frozen.update(cluster.groups.addresses)
    started_at = cluster.clock.now()
    with pytest.raises(RegistryUnavailable):
        lock.write_marker("2 is down")

    elapsed_s = cluster.clock.now() - started_at
    # The limit is loose, because the write may wait for a heartbeat and then for its own request.
    # Adding SPEED allows one second of real time for a busy test machine.
    assert elapsed_s < 3 * MARKER_TIMEOUT_S + SPEED

    cluster.groups.frozen.clear()
    was_lost = lock.ensure_held()
    # The frozen brokers received no heartbeats, so on a very busy machine the session may expire.
    session_may_have_expired = elapsed_s > SESSION_S / 2
    assert not was_lost or session_may_have_expired


def test_lock_is_acquired_despite_the_initial_rebalance_delay(cluster: LockCluster) -> None:
    cluster.groups.initial_delay_s = 45.0  # group.initial.rebalance.delay.ms
    started_at = cluster.clock.now()
    lock = cluster.acquire("ann")

    assert cluster.clock.now() - started_at >= 45.0
    assert was_held_continuously(lock)


@pytest.mark.parametrize(("state", "expected_wait_s"), [("PreparingRebalance", 300), ("Empty", 20)])
def test_join_is_retried_for_five_minutes_only_during_a_rebalance(
    state: str, expected_wait_s: float
) -> None:
    """Every JoinGroup request times out, while the group stays in `state`. A rebalance may be slow,
    so the run retries for 300 s. Otherwise, it gives up after the usual 20 s."""
    cluster = SimulatedTimeCluster()

    def time_out_join(join_number: int) -> None:
        far_future = 1e9  # keeps a rebalance from completing
        cluster.groups._group = Group(state, not_before=far_future)
        raise_timeout(join_number)

    before_each_request(cluster, "JoinGroup", time_out_join)
    started_at = cluster.clock.now()

    with pytest.raises(RegistryUnavailable, match="no answer in time"):
        cluster.acquire("ann")
    assert cluster.clock.now() - started_at == expected_wait_s


@pytest.mark.parametrize("is_lost", [False, True])
def test_heartbeats_stop_quietly_after_the_lock_is_released_or_lost(
    is_lost: bool, caplog: pytest.LogCaptureFixture
) -> None:
    cluster = SimulatedTimeCluster()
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

    # The last request is the heartbeat that detects the loss, or the one that leaves the group.
    assert cluster.groups.requests == ["heartbeat" if is_lost else "leave"]
    assert [record for record in caplog.records if record.thread == threading.get_ident()] == []
