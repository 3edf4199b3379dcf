"""Which broker the partitions blame when replicas are out of sync."""

import pytest

from kafka_rolling_restart.model.cluster_state import ClusterState, Partition
from kafka_rolling_restart.rules.health import judge_cluster
from kafka_rolling_restart.rules.replication import (
    describe_without_metadata,
    find_isolated_brokers,
    find_outside_isr,
    find_still_alone,
)

RUNNING = {1, 2, 3}


def partition(replicas, isr, number=0):
    return Partition("t", number, replicas, isr, leader=isr[0])


ALONE = partition((1, 2, 3), isr=(1,))


@pytest.mark.parametrize(
    ("fields", "running", "recovering", "isolated"),
    [
        ({"under_replicated": (ALONE,)}, RUNNING, (), {1}),
        ({"under_replicated": (ALONE,)}, RUNNING, (1,), {1}),
        ({"under_replicated": (ALONE,)}, RUNNING, (2,), set()),
        ({"under_replicated": (ALONE,)}, {1, 2}, (), set()),
        ({"under_replicated": (ALONE,)}, {2, 3}, (), set()),
        ({"under_replicated": (partition((1, 2), (1,)),)}, RUNNING, (), set()),
        (
            {"under_replicated": (partition((1, 2), (1,)), partition((1, 3), (1,), number=1))},
            RUNNING,
            (),
            {1},
        ),
        ({"under_replicated": (ALONE,), "without_followers": frozenset()}, RUNNING, (), set()),
        ({"in_grace": (ALONE,), "ignored": (ALONE,)}, RUNNING, (), set()),
        ({"ignored": (ALONE,)}, RUNNING, (), set()),  # the operator has accepted it
    ],
)
def test_broker_is_isolated_if_two_running_brokers_do_not_follow_it(
    fields, running, recovering, isolated
):
    state = ClusterState(0, 0, **{"without_followers": frozenset([1]), **fields})

    assert find_isolated_brokers(state, running, recovering) == isolated


@pytest.mark.parametrize(
    ("leaders", "outside_isr", "isolated"),
    [
        pytest.param({1}, {2, 3}, set(), id="both followers are stuck"),
        pytest.param({1, 4}, {2, 3}, set(), id="they also follow another broker"),
        pytest.param({1, 2}, {3}, {1, 2}, id="the fault has reached a second broker"),
        pytest.param({1, 2, 3}, {1, 2, 3}, {1, 2, 3}, id="no broker can follow another"),
    ],
)
def test_leader_is_not_blamed_for_followers_that_are_stuck(leaders, outside_isr, isolated):
    replicas = {1: (1, 2, 3), 2: (1, 2, 3), 3: (1, 2, 3), 4: (2, 3, 4)}
    partitions = tuple(partition(replicas[leader], (leader,), leader) for leader in leaders)
    state = ClusterState(
        0,
        0,
        under_replicated=partitions,
        outside_isr=frozenset(outside_isr),
        without_followers=frozenset(leaders),
    )

    assert find_isolated_brokers(state, running={1, 2, 3, 4}, recovering=()) == isolated


@pytest.mark.parametrize(
    ("field", "running", "outside"),
    [
        ("under_replicated", RUNNING, {3}),
        ("under_replicated", {1, 2}, set()),
        ("ignored", RUNNING, set()),
    ],
)
def test_broker_outside_the_isrs_is_blamed_only_if_it_runs_and_is_awaited(field, running, outside):
    lagging = {field: (partition((1, 2, 3), isr=(1, 2)),)}
    state = ClusterState(0, 0, outside_isr=frozenset([3]), **lagging)

    assert find_outside_isr(state, running) == outside


@pytest.mark.parametrize("outside_isr", [(), (3,)])
def test_unstable_broker_is_not_to_be_accepted_while_it_is_in_no_isr(outside_isr):
    state = ClusterState(
        0,
        0,
        sources=(1,),
        under_replicated=(partition((1, 2, 3), isr=(1, 2)),),
        unstable=frozenset([3]),
        outside_isr=frozenset(outside_isr),
    )

    (reason,) = judge_cluster({}, {}, state)

    assert ("--accept-out-of-sync" in reason.text) is not bool(outside_isr)


def test_state_that_could_not_be_read_blames_no_broker_for_missing_metadata():
    state = ClusterState(0, 0, without_metadata=frozenset([2]), unknown="timed out")

    assert describe_without_metadata(state) is None


def state_with(*under_replicated):
    return ClusterState(0, 0, sources=(1,), under_replicated=under_replicated)


@pytest.mark.parametrize(
    ("state", "is_alone"),
    [
        (None, True),
        (ClusterState(0, 0, unknown="timed out"), True),
        (state_with(ALONE), True),
        (state_with(partition((1, 2, 3), isr=(1, 2))), False),
        (state_with(), False),
    ],
    ids=["no state", "no partitions shown", "still alone", "one follower is back", "all are back"],
)
def test_partition_is_alone_until_it_is_seen_with_another_in_sync_replica(state, is_alone):
    assert find_still_alone(state, [ALONE]) == ([ALONE] if is_alone else [])
