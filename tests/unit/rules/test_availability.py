"""Examples of which brokers may be stopped together. Property tests cover the general rule."""

import re

import pytest

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import Placement, Replicas, Topic
from kafka_rolling_restart.rules.availability import (
    blocking_partitions,
    limits,
    never_tolerates,
    other_in_sync_brokers,
    topic_impact,
    without,
)

THREE_BROKERS = (1, 2, 3)
FOUR_BROKERS = (1, 2, 3, 4)


def placement_of(replicas: Replicas, min_in_sync: int | None = 2) -> Placement:
    """Return a placement whose only partition has these replicas."""
    return Placement((Topic("clicks", (replicas,), min_in_sync),))


@pytest.mark.parametrize(
    ("replication_factor", "min_isr", "has_no_spare"),
    [
        (1, 1, True),
        (1, None, True),
        (2, 2, True),
        (3, 3, True),
        (2, 1, False),
        (2, None, False),
        (3, 1, False),
        (3, 2, False),
        (3, None, False),
        (3, 0, False),
    ],
)
def test_a_partition_without_a_spare_replica_tolerates_no_restart(
    replication_factor, min_isr, has_no_spare
):
    """A partition has a spare replica if it still meets min ISR with one broker down. If min ISR is
    unknown (None), the tool assumes that any partition with two or more replicas has a spare."""
    assert never_tolerates(replication_factor, min_isr) is has_no_spare


def moving_from_3_to_4(in_sync: tuple[int, ...]) -> Replicas:
    """Return a partition that is being reassigned. Kafka 3.9, 4.1 and 4.4 keep the old replica in
    the ISR until the new one is in sync."""
    return Replicas(assigned=FOUR_BROKERS, in_sync=in_sync, removing=(3,), adding=(4,))


@pytest.mark.parametrize(
    ("replicas", "stopped_ids", "is_safe"),
    [
        pytest.param(
            Replicas(assigned=THREE_BROKERS, in_sync=THREE_BROKERS),
            (1,),
            True,
            id="one of three replicas",
        ),
        pytest.param(
            Replicas(assigned=THREE_BROKERS, in_sync=THREE_BROKERS),
            (1, 9),
            True,
            id="one replica and an unrelated broker",
        ),
        pytest.param(
            Replicas(assigned=THREE_BROKERS, in_sync=THREE_BROKERS),
            (1, 2),
            False,
            id="two of three replicas",
        ),
        pytest.param(
            Replicas(assigned=THREE_BROKERS, in_sync=(1, 2)),
            (1,),
            False,
            id="in-sync replica at min ISR",
        ),
        pytest.param(
            Replicas(assigned=THREE_BROKERS, in_sync=(1, 2)),
            (3,),
            True,
            id="lagging replica at min ISR",
        ),
        pytest.param(
            Replicas(assigned=THREE_BROKERS, in_sync=(1,)),
            (3,),
            False,
            id="lagging replica is needed to regain min ISR",
        ),
        pytest.param(
            Replicas(assigned=(1, 2), in_sync=(1, 2)),
            (1,),
            True,
            id="partition that never tolerates a restart does not block",
        ),
        pytest.param(
            moving_from_3_to_4(in_sync=(1, 2, 3)), (1,), True, id="old replica still counts"
        ),
        pytest.param(
            moving_from_3_to_4(in_sync=(1, 2, 3)), (3,), True, id="old replica is stopped"
        ),
        pytest.param(
            moving_from_3_to_4(in_sync=(1, 2, 3)),
            (1, 3),
            False,
            id="old replica and another are stopped",
        ),
        pytest.param(
            moving_from_3_to_4(in_sync=(1, 3)), (1,), False, id="staying replica at min ISR"
        ),
        pytest.param(moving_from_3_to_4(in_sync=(1, 3)), (3,), False, id="old replica at min ISR"),
        pytest.param(
            moving_from_3_to_4(in_sync=(1, 3)), (4,), True, id="new replica is not in sync yet"
        ),
        pytest.param(
            moving_from_3_to_4(in_sync=(1, 2, 3, 4)),
            (1,),
            True,
            id="one stop after the new replica caught up",
        ),
        pytest.param(
            moving_from_3_to_4(in_sync=(1, 2, 3, 4)),
            (1, 2),
            False,
            id="old replica no longer counts",
        ),
        pytest.param(
            Replicas(assigned=(1, 2), in_sync=(1,), adding=(2,)),
            (1,),
            False,
            id="only in-sync replica while a second is added",
        ),
        pytest.param(
            Replicas(assigned=(1, 2), in_sync=(1,), adding=(2,)),
            (2,),
            True,
            id="second replica while it is added",
        ),
        pytest.param(
            Replicas(assigned=FOUR_BROKERS, in_sync=THREE_BROKERS, adding=(4,)),
            (1,),
            True,
            id="fourth replica is being added",
        ),
    ],
)
def test_stop_must_leave_every_partition_at_min_isr(replicas, stopped_ids, is_safe):
    """Min ISR is 2. `moving_from_3_to_4` is a reassignment from brokers 1, 2, 3 to brokers 1, 2, 4.
    The old replica on broker 3 stops counting once broker 4 is in sync, as Kafka is about to remove
    it."""
    reasons = blocking_partitions(stopped_ids, placement_of(replicas, min_in_sync=2))
    is_allowed = not reasons
    assert is_allowed is is_safe


def test_all_new_replicas_of_a_reassignment_are_not_stopped_together() -> None:
    """A partition is moving from brokers 3 and 4 to brokers 1 and 2. The move could finish just
    before the stop. Stopping both new brokers would then take the partition offline."""
    replicas = Replicas(assigned=FOUR_BROKERS, in_sync=(3, 4), removing=(3, 4), adding=(1, 2))
    placement = placement_of(replicas, min_in_sync=1)

    assert blocking_partitions(batch=[1, 2], placement=placement)
    assert not blocking_partitions(batch=[1], placement=placement)


def test_margin_blocks_a_stop_that_min_isr_allows() -> None:
    """Stopping broker 1 leaves one replica in sync, which meets the min ISR of 1. With --isr-margin
    1, the tool requires two replicas, so it blocks the stop."""
    placement = placement_of(Replicas(assigned=THREE_BROKERS, in_sync=(1, 2)), min_in_sync=1)
    assert not blocking_partitions(batch=[1], placement=placement)
    assert blocking_partitions(batch=[1], placement=placement, margin=1)


def test_blocking_partition_is_reported_with_the_brokers_it_waits_for() -> None:
    healthy = Replicas(assigned=THREE_BROKERS, in_sync=THREE_BROKERS)
    lagging = Replicas(assigned=THREE_BROKERS, in_sync=(1, 2))
    topics = (
        Topic("clicks", (healthy, lagging, healthy), min_in_sync=2),
        Topic("views", (healthy,), min_in_sync=2),
    )
    (reason,) = blocking_partitions(batch=[1], placement=Placement(topics))

    assert "after the stop: clicks-1. Waiting until broker 3 is in sync" in reason.text


def test_absent_brokers_are_treated_as_out_of_sync() -> None:
    """The ISR still lists all four brokers, although some are absent. Stopping broker 1 leaves the
    required two replicas if one broker is absent, but not if two are."""
    placement = placement_of(Replicas(assigned=FOUR_BROKERS, in_sync=FOUR_BROKERS), min_in_sync=2)
    assert not blocking_partitions(batch=[1], placement=without(placement, away=[2]))
    assert blocking_partitions(batch=[1], placement=without(placement, away=[2, 3]))


def test_stop_relies_on_the_brokers_with_the_other_in_sync_replicas() -> None:
    clicks = Topic(
        "clicks",
        (
            Replicas(assigned=THREE_BROKERS, in_sync=(1, 2)),
            Replicas(assigned=(1, 4), in_sync=(1, 4)),
        ),
    )
    unrelated_topic = Topic("elsewhere", (Replicas(assigned=(5, 6), in_sync=(5, 6)),))
    assert other_in_sync_brokers(batch=[1], placement=Placement((clicks, unrelated_topic))) == {
        2,
        4,
    }


def test_replica_that_is_about_to_be_removed_may_be_stopped_with_another():
    replicas = Replicas(FOUR_BROKERS, in_sync=FOUR_BROKERS, removing=(4,))

    assert not blocking_partitions([3, 4], placement_of(replicas))
    assert blocking_partitions([2, 3], placement_of(replicas))


@pytest.mark.parametrize(("brokers", "expected"), [((1,), {}), ((1, 2), {(1, 2): 1})])
def test_partition_limits_a_batch_only_if_some_of_its_brokers_must_stay(brokers, expected):
    assert limits(placement_of(Replicas(brokers, in_sync=brokers), min_in_sync=1)) == expected


@pytest.mark.parametrize("replicas", [(1,), (1, 2)])
@pytest.mark.parametrize(
    ("name", "users"),
    [
        ("__consumer_offsets", ["CONSUMER GROUPS"]),
        ("__transaction_state", ["TRANSACTIONS"]),
        ("t", []),
    ],
)
def test_harm_to_an_internal_topic_is_said_to_reach_every_topic(name, users, replicas):
    topic = Topic(name, (Replicas(replicas, replicas),), min_in_sync=2)

    (problem,) = topic_impact(Placement((topic,)), [Broker(1, "n1")])

    assert re.findall(", ([A-Z ]+) STALL ON EVERY TOPIC", problem.text) == users
