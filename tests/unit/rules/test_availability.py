"""Which brokers may be stopped together. The properties of batches prove the rule itself."""

from kafka_rolling_restart.model.cluster_state import Placement, Replicas, Topic
from kafka_rolling_restart.rules.availability import (
    blocking_partitions,
    never_tolerates,
    other_in_sync_brokers,
    without,
)

ALL, FOUR = (1, 2, 3), (1, 2, 3, 4)


def placement(replicas: Replicas, min_in_sync: int | None = 2) -> Placement:
    """Return where the one partition of the topic `clicks` is."""
    return Placement((Topic("clicks", (replicas,), min_in_sync),))


def test_a_partition_without_a_spare_replica_tolerates_no_restart() -> None:
    never = [(1, 1), (1, None), (2, 2), (3, 3)]
    others = [(2, 1), (2, None), (3, 1), (3, 2), (3, None), (3, 0)]
    assert [one for one in never + others if never_tolerates(*one)] == never


def moved(*in_sync: int) -> Replicas:
    """Return a partition that a reassignment moves from broker 3 to 4."""
    return Replicas(FOUR, in_sync, removing=(3,), adding=(4,))


def test_stop_must_leave_every_partition_at_min_isr() -> None:
    for replicas, stopped, safe in (
        (Replicas(ALL, ALL), (1,), True),
        (Replicas(ALL, ALL), (1, 9), True),
        (Replicas(ALL, ALL), (1, 2), False),
        (Replicas(ALL, (1, 2)), (1,), False),
        (Replicas(ALL, (1, 2)), (3,), True),
        (Replicas(ALL, (1,)), (3,), False),  # it is needed to come back
        (Replicas((1, 2), (1, 2)), (1,), True),  # it never tolerates a restart: it holds up nothing
        # what is removed counts until what is added is in sync, as Kafka 3.9, 4.1 and 4.4 do it
        (moved(1, 2, 3), (1,), True),
        (moved(1, 2, 3), (3,), True),
        (moved(1, 2, 3), (1, 3), False),
        (moved(1, 3), (1,), False),
        (moved(1, 3), (3,), False),
        (moved(1, 3), (4,), True),  # it has no replica in sync yet
        (moved(1, 2, 3, 4), (1,), True),
        (moved(1, 2, 3, 4), (1, 2), False),
        # it is getting its second replica: a stop would take the only one away
        (Replicas((1, 2), (1,), adding=(2,)), (1,), False),
        (Replicas((1, 2), (1,), adding=(2,)), (2,), True),
        (Replicas(FOUR, ALL, adding=(4,)), (1,), True),
    ):
        found = blocking_partitions(stopped, placement(replicas))
        assert (not found) is safe, (replicas, stopped)
    # the last of those that are added may be in sync just before the stop
    moving = placement(Replicas(FOUR, (3, 4), removing=(3, 4), adding=(1, 2)), 1)
    assert blocking_partitions([1, 2], moving) and not blocking_partitions([1], moving)
    seen = placement(Replicas(ALL, (1, 2)), 1)  # a margin holds up what the minimum allows
    assert not blocking_partitions([1], seen) and blocking_partitions([1], seen, margin=1)


def test_blocking_partition_is_reported_with_the_brokers_it_waits_for() -> None:
    healthy, behind = Replicas(ALL, ALL), Replicas(ALL, (1, 2))
    topics = (Topic("clicks", (healthy, behind, healthy), 2), Topic("views", (healthy,), 2))
    (found,) = blocking_partitions([1], Placement(topics))
    assert "after the stop: clicks-1. Waiting until broker 3 is in sync" in found.text


def test_absent_brokers_are_treated_as_out_of_sync() -> None:
    seen = placement(Replicas(FOUR, FOUR))
    assert not blocking_partitions([1], without(seen, [2]))
    assert blocking_partitions([1], without(seen, [2, 3]))


def test_stop_relies_on_the_brokers_with_the_other_in_sync_replicas() -> None:
    clicks = Topic("clicks", (Replicas(ALL, (1, 2)), Replicas((1, 4), (1, 4))))
    elsewhere = Topic("elsewhere", (Replicas((5, 6), (5, 6)),))
    assert other_in_sync_brokers([1], Placement((clicks, elsewhere))) == {2, 4}
