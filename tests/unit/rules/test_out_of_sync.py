"""Which partitions may be out of sync though the cluster counts as healthy, as a table."""

from kafka_rolling_restart.model.cluster_state import (
    ClusterState,
    Partition,
    Placement,
    Replicas,
    Topic,
)
from kafka_rolling_restart.rules.out_of_sync import (
    accepted_now,
    blocked_by_down_brokers,
    describe,
    without_accepted,
    without_ignored,
)


def partition(number: int, *isr: int, leader: int | None = 1) -> Partition:
    return Partition("orders", number, (1, 2, 3), isr, leader)


def state(*behind: Partition) -> ClusterState:
    offline = tuple(one for one in behind if one.leader is None)
    return ClusterState(0, 0, sources=(1,), under_replicated=behind, offline=offline)


def test_partitions_do_not_block_the_restart_of_the_broker_they_all_wait_for() -> None:
    for behind, next_ones, blocking_broker_id in (
        ([partition(0, 1, 2), partition(1, 1, 2)], (1, 2, 3), 3),
        ([partition(0, 1, 2)], (1, 2), None),  # it is not restarted, or was already
        ([partition(0, 1, 2), partition(1, 1, 3)], (1, 2, 3), None),
        ([partition(0, 1)], (1, 2, 3), None),
        ([partition(0, 1, 2, leader=None)], (1, 2, 3), None),
        ([partition(0, 1, 2), partition(1, 1, 2, 3)], (1, 2, 3), None),  # has another problem
        ([], (1, 2, 3), None),
    ):
        seen = without_ignored(state(*behind), {}, next_ones)
        assert seen.blocking_broker_id == blocking_broker_id
        assert ("is restarted next" in describe(seen)) is (blocking_broker_id is not None)
        assert len(seen.under_replicated) == (len(behind) if blocking_broker_id is None else 0)


def test_accepted_partition_must_not_get_worse() -> None:
    for later, is_ignored in {
        partition(0, 1, 2): True,
        partition(0, 1): False,
        partition(0, 1, 3): False,
        partition(0, 1, 2, leader=None): False,
        partition(1, 1, 2): False,  # it was in sync
    }.items():
        for name in ("orders", "orders-0"):
            accepted = accepted_now(state(partition(0, 1, 2)), [name])
            found = without_ignored(state(later), accepted, ())
            assert found.ignored == ((later,) if is_ignored else ()), (later, name)
            assert found.offline == state(later).offline
            assert bool(describe(found)) is is_ignored


def test_blocking_broker_is_found_despite_accepted_partitions() -> None:
    accepted = accepted_now(state(partition(0, 1, 2)), ["orders"])
    assert (
        without_ignored(
            state(partition(0, 1), partition(1, 1, 3)), accepted, (2,)
        ).blocking_broker_id
        == 2
    )


def test_an_accepted_replica_is_not_waited_for_if_its_broker_is_gone() -> None:
    """But the last one in sync is never stopped for it."""
    accepted = {"orders-0": frozenset([2, 3])}
    for in_sync, removing in ((1, 2), (3,)), ((1, 2, 3), ()), ((1,), ()):
        topic = Topic("orders", (Replicas((1, 2, 3), in_sync), Replicas((1, 2, 3), (1, 2))), 2)
        (found,) = without_accepted(Placement((topic,)), accepted, members=[1, 2]).topics
        assert [replicas.removing for replicas in found.partitions] == [removing, ()]


def test_a_refusal_because_of_a_down_broker_names_an_option_that_helps():
    for running, option in ((1, 2), "--allow-downtime"), ((1,), "--exclude 1"):
        placement = Placement((Topic("orders", (Replicas((*running, 9), running),), 2),))
        (reason,) = blocked_by_down_brokers([1], frozenset([9]), placement, margin=None)
        assert option in reason.text
