"""Which partitions may be under-replicated while the cluster is still treated as healthy."""

import pytest

from kafka_rolling_restart.model.cluster_state import (
    ClusterState,
    Partition,
    Placement,
    Replicas,
    Topic,
)
from kafka_rolling_restart.rules.availability import blocking_partitions
from kafka_rolling_restart.rules.out_of_sync import (
    accepted_now,
    blocked_by_down_brokers,
    by_topic,
    describe,
    without_accepted,
    without_ignored,
)


def orders_partition(number: int, isr: tuple[int, ...], leader: int | None = 1) -> Partition:
    return Partition("orders", number, replicas=(1, 2, 3), isr=isr, leader=leader)


def state_with(*under_replicated: Partition) -> ClusterState:
    offline = tuple(partition for partition in under_replicated if partition.leader is None)
    return ClusterState(
        asked_at=0, answered_at=0, sources=(1,), under_replicated=under_replicated, offline=offline
    )


@pytest.mark.parametrize(
    ("under_replicated", "pending_ids", "expected_broker_id"),
    [
        pytest.param(
            [orders_partition(0, isr=(1, 2)), orders_partition(1, isr=(1, 2))],
            (1, 2, 3),
            3,
            id="all wait for broker 3",
        ),
        pytest.param(
            [orders_partition(0, isr=(1, 2))], (1, 2), None, id="broker 3 has no pending restart"
        ),
        pytest.param(
            [orders_partition(0, isr=(1, 2)), orders_partition(1, isr=(1, 3))],
            (1, 2, 3),
            None,
            id="partitions wait for different brokers",
        ),
        pytest.param(
            [orders_partition(0, isr=(1,))], (1, 2, 3), None, id="partition waits for two brokers"
        ),
        pytest.param(
            [orders_partition(0, isr=(1, 2), leader=None)],
            (1, 2, 3),
            None,
            id="partition is offline",
        ),
        pytest.param(
            [orders_partition(0, isr=(1, 2)), orders_partition(1, isr=(1, 2, 3))],
            (1, 2, 3),
            None,
            id="partition has a different problem",
        ),
        pytest.param([], (1, 2, 3), None, id="nothing is under-replicated"),
    ],
)
def test_partitions_do_not_block_the_restart_of_the_broker_they_all_wait_for(
    under_replicated, pending_ids, expected_broker_id
):
    """If all under-replicated partitions wait for the same broker, a restart of that broker may
    repair them. The tool therefore ignores these partitions if that broker has yet to be restarted
    (`pending_ids`). Every partition has replicas on brokers 1 to 3."""
    filtered_state = without_ignored(
        state_with(*under_replicated), accepted={}, next_ones=pending_ids
    )
    assert filtered_state.blocking_broker_id == expected_broker_id

    if expected_broker_id is None:
        assert "is restarted next" not in describe(filtered_state)
        assert len(filtered_state.under_replicated) == len(under_replicated)
    else:
        assert "is restarted next" in describe(filtered_state)
        assert len(filtered_state.under_replicated) == 0


@pytest.mark.parametrize(
    ("current_partition", "is_ignored"),
    [
        pytest.param(orders_partition(0, isr=(1, 2)), True, id="unchanged"),
        pytest.param(orders_partition(0, isr=(1,)), False, id="ISR shrank"),
        pytest.param(orders_partition(0, isr=(1, 3)), False, id="another replica lags"),
        pytest.param(
            orders_partition(0, isr=(1, 2), leader=None), False, id="partition went offline"
        ),
        pytest.param(orders_partition(1, isr=(1, 2)), False, id="partition was in sync before"),
    ],
)
def test_accepted_partition_must_not_get_worse(current_partition, is_ignored):
    """The operator accepts, by topic or partition name, that broker 3 is out of sync
    for orders-0."""
    for name in ("orders", "orders-0"):
        accepted = accepted_now(state_with(orders_partition(0, isr=(1, 2))), names=[name])
        filtered_state = without_ignored(
            state_with(current_partition), accepted=accepted, next_ones=()
        )
        assert filtered_state.ignored == ((current_partition,) if is_ignored else ()), (
            current_partition,
            name,
        )
        assert filtered_state.offline == state_with(current_partition).offline
        assert bool(describe(filtered_state)) is is_ignored


def test_blocking_broker_is_found_despite_accepted_partitions() -> None:
    """The blocking broker is the one broker that all under-replicated partitions wait for.
    Partition 0 lacks brokers 2 and 3 in its ISR, and partition 1 lacks broker 2. The operator has
    accepted the lag of broker 3, so broker 2 is the blocking broker."""
    accepted = accepted_now(state_with(orders_partition(0, isr=(1, 2))), names=["orders"])
    later_state = state_with(orders_partition(0, isr=(1,)), orders_partition(1, isr=(1, 3)))
    filtered_state = without_ignored(later_state, accepted=accepted, next_ones=(2,))

    assert filtered_state.blocking_broker_id == 2


@pytest.mark.parametrize(
    ("in_sync", "expected_removing"),
    [
        pytest.param((1, 2), (3,), id="broker 3 is gone and out of sync"),
        pytest.param((1, 2, 3), (), id="broker 3 is still in the ISR"),
        pytest.param((1,), (), id="last in-sync replica is protected"),
    ],
)
def test_an_accepted_replica_is_not_waited_for_if_its_broker_is_gone(in_sync, expected_removing):
    """The operator has accepted that the replica on broker 3 is out of sync, and broker 3 has left
    the cluster. The tool marks that replica as being removed, so that no stop waits for it.

    The tool does not mark a replica that is still in the ISR. It also marks nothing if the
    partition has only one in-sync replica, because the stop of that replica must stay blocked."""
    # Brokers 2 and 3 may be out of sync for partition 0. Partition 1 is not accepted and never
    # changes.
    accepted = {"orders-0": frozenset([2, 3])}
    topic = Topic(
        "orders",
        (
            Replicas(assigned=(1, 2, 3), in_sync=in_sync),
            Replicas(assigned=(1, 2, 3), in_sync=(1, 2)),
        ),
        min_in_sync=2,
    )
    (adjusted_topic,) = without_accepted(Placement((topic,)), accepted, members=[1, 2]).topics

    assert [replicas.removing for replicas in adjusted_topic.partitions] == [expected_removing, ()]


@pytest.mark.parametrize(
    ("running_ids", "expected_option"), [((1, 2), "--allow-downtime"), ((1,), "--exclude 1")]
)
def test_a_refusal_because_of_a_down_broker_names_an_option_that_helps(
    running_ids, expected_option
):
    """Broker 9 is down, so stopping broker 1 would leave a partition under min ISR. If broker 2
    also has a replica, the refusal suggests --allow-downtime. Otherwise, broker 1 has the last
    running replica. No option permits that stop, so the refusal suggests excluding broker 1."""
    replicas = Replicas(assigned=(*running_ids, 9), in_sync=running_ids)
    placement = Placement((Topic("orders", (replicas,), min_in_sync=2),))
    (reason,) = blocked_by_down_brokers(
        stopping=[1], down=frozenset([9]), placement=placement, margin=None
    )

    assert expected_option in reason.text


@pytest.mark.parametrize(
    ("assigned", "is_blocked"),
    [
        pytest.param((1, 2, 9), True, id="under min ISR during the stop"),
        pytest.param((1, 2, 3, 9), False, id="at min ISR during the stop"),
        pytest.param((2, 3, 9), False, id="no replica is stopped"),
    ],
)
def test_down_broker_blocks_a_stop_only_if_min_isr_needs_it(assigned, is_blocked):
    replicas = Replicas(assigned, in_sync=assigned[:-1])
    placement = Placement((Topic("orders", (replicas,), min_in_sync=2),))
    reasons = blocked_by_down_brokers([1], down=frozenset([9]), placement=placement, margin=None)

    assert bool(reasons) is is_blocked


@pytest.mark.parametrize(("topics", "ending"), [("abcde", "e: 1"), ("abcdefg", "2 more topics")])
def test_topics_beyond_the_first_five_are_counted(topics, ending):
    partitions = [Partition(topic, 0, replicas=(1, 2), isr=(1,), leader=1) for topic in topics]
    assert by_topic(partitions).endswith(ending)


def test_down_broker_is_not_blamed_once_its_replica_is_treated_as_removed():
    """A replica was moving from broker 2 to broker 9, which is down. With --allow-downtime, the
    accepted replica on broker 9 is marked as being removed too."""
    replicas = Replicas(assigned=(1, 2, 9), in_sync=(1, 2), removing=(2, 9), adding=(9,))
    placement = Placement((Topic("orders", (replicas,), min_in_sync=1),))

    assert blocked_by_down_brokers([1], down=frozenset([9]), placement=placement, margin=None) == []


@pytest.mark.parametrize(
    ("assigned", "min_isr", "is_blocked"), [((1, 2, 3), 2, True), ((1, 2), 1, False)]
)
def test_accepted_replica_is_not_discounted_after_it_was_reassigned(assigned, min_isr, is_blocked):
    """The run accepted a replica on the removed broker 9, which the partition no longer has."""
    placement = Placement((Topic("orders", (Replicas(assigned, in_sync=(1, 2)),), min_isr),))
    adjusted = without_accepted(placement, {"orders-0": frozenset([9])}, members=[1, 2, 3])

    assert bool(blocking_partitions([1], adjusted)) == is_blocked
