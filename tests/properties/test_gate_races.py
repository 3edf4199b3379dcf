"""The checks right before a stop catch changes since the last health check.

The active controller is stopped after the rest of its batch, so the checks are repeated for it.
"""

from collections.abc import Collection
from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.cluster_state import Placement
from tests.properties.invariants import (
    SimulatedRun,
    takes_no_replica_in_sync_from_a_partition_that_needs_it,
)
from tests.simulation.kraft import Registry
from tests.simulation.schedule import (
    KRAFT,
    BrokerBehaviour,
    Fault,
    FaultKind,
    Operator,
    Schedule,
    TaskBehaviour,
)
from tests.simulation.world import World
from tests.support.worlds.batches import stopped_batches
from tests.support.worlds.schedules import FOUR_BROKERS_IN_PAIRS, SIX_BROKERS_THREE_VOTERS


def stopped(story: SimulatedRun) -> list[int]:
    return story.world.stopped_ids


def test_stop_does_not_rely_on_a_broker_that_has_just_died() -> None:
    """For 9 s, a dead broker remains a member and its replicas remain in the ISR."""
    slow = Schedule(brokers=(BrokerBehaviour(process_search_s=5.0),) * 3, registry=KRAFT)
    first, second, _ = SimulatedRun(slow).world.stops
    dies = Fault(
        kind=FaultKind.CRASHES, node_index=2, after_stop=1, delay_s=second.at - first.at - 3.0
    )
    assert stopped(SimulatedRun(replace(slow, faults=(dies,)))) == [1]


def test_stop_does_not_rely_on_stale_metadata_from_a_fenced_broker() -> None:
    """When a frozen broker resumes, it responds at once with stale metadata and appears healthy."""
    calm = Schedule(brokers=(BrokerBehaviour(),) * 3, registry=KRAFT, unhealthy_time_limit_s=150.0)
    _, second, third = SimulatedRun(calm).world.stops
    at = third.placement_read_at - second.at + 0.1
    freezes = Fault(kind=FaultKind.FREEZES, node_index=0, after_stop=2, delay_s=at, duration_s=9.5)
    story = SimulatedRun(replace(calm, faults=(freezes,)))
    assert story.result.exit_code == 0
    takes_no_replica_in_sync_from_a_partition_that_needs_it(story)


@pytest.mark.parametrize(
    ("combined", "why"),
    [(False, "without it, 1 of 3 quorum voters"), (True, "partitions would rely on")],
)
def test_stop_does_not_rely_on_a_voter_that_has_just_frozen(combined: bool, why: str) -> None:
    """A frozen voter appears caught up for 3 s.

    If the voter is also a broker, the reported reason is its partitions rather than the quorum.
    """
    roles = "brokers" if combined else "controllers"
    calm = Schedule(
        (BrokerBehaviour(),) * 3, registry=KRAFT, roles=roles, combined=combined, plan_size=1
    )
    freezes = Fault(
        FaultKind.VOTER_FREEZES, node_index=2, delay_s=6.0, duration_s=20.0
    )  # after the last check
    world = SimulatedRun(replace(calm, marker_write_s=2.0, faults=(freezes,))).world
    assert world.stops[0].at - world.began > 26.0
    assert why in world.output


def test_two_voters_in_one_batch_are_not_stopped_together() -> None:
    """A node may have become a voter after the batch was chosen."""

    class Careless(World):
        exposes_placement = False  # so the batch is the first two nodes of the plan

    world = Careless(replace(SIX_BROKERS_THREE_VOTERS, replication_factor=0, plan_size=2))
    assert world.run().exit_code == 0
    assert [sent.batch for sent in world.stops] == [1, 2]
    assert "are quorum voters, and only one voter" in world.output


def test_controller_of_a_batch_is_not_stopped_after_its_partitions_lose_a_replica() -> None:
    """Broker 6 is not a voter, so the quorum check does not catch its failure."""
    dies = Fault(FaultKind.CRASHES, node_index=5, after_stop=5, delay_s=0.1)
    assert stopped(SimulatedRun(replace(SIX_BROKERS_THREE_VOTERS, faults=(dies,)))) == [
        2,
        5,
        3,
        6,
        4,
    ]


class Speechless(Registry):
    """Placement requests time out while any broker of the batch is unregistered."""

    def placement(
        self, stopping: Collection[int] | None = None, timeout: float | None = None
    ) -> Placement:
        if any(not self._world.nodes[one - 1].registered for one in stopping or ()):
            self.clock.sleep(timeout or 0.0)
            raise RegistryUnavailable("no answer")
        return super().placement(stopping, timeout)


@pytest.mark.parametrize("is_silent", [True, False])
def test_gate_check_for_the_controller_does_not_delay_other_starts(is_silent: bool) -> None:
    world = World(SIX_BROKERS_THREE_VOTERS)
    if is_silent:
        world.registry = Speechless(world)
    assert world.run().exit_code == 0
    fourth = world.roll.progress.records[[one.id for one in world.roll.plan].index(4)]
    assert fourth.down_s is not None and fourth.down_s < 10.0
    batches = [sent.batch for sent in world.stops]
    assert (batches[4] != batches[5]) is is_silent
    left = [line for line in world.console.lines if "will not be stopped together with" in line]
    assert ["there was no time left to check" in line for line in left] == [True] * is_silent


@pytest.mark.parametrize("dropped", [1, 3])
def test_externally_stopped_broker_leaves_its_batch_and_the_rest_wait_for_it(
    dropped: int,
) -> None:
    """The rest of the batch was judged safe to stop while this broker was still up."""
    natures = (BrokerBehaviour(unregisters_after_s=3.0, process_search_s=1.0),) * 4
    pairs = Schedule(brokers=natures, registry=KRAFT, max_unavailable=2, replication_factor=2)
    calm = SimulatedRun(pairs)
    assert stopped_batches(calm) == [[1, 3], [2, 4]]
    at = calm.world.stops[0].at - calm.world.began - 2.0
    by_others = Fault(kind=FaultKind.RESTARTED_EXTERNALLY, node_index=dropped - 1, delay_s=at)
    story = SimulatedRun(replace(pairs, faults=(by_others,)))
    assert story.result.exit_code == 0 and stopped_batches(story) == [[4 - dropped], [2, 4]]
    assert story.world.servers[dropped - 1].jvms[1].started_at < story.world.stops[0].at


def test_controller_at_the_time_of_the_stop_is_stopped_last() -> None:
    slow = replace(FOUR_BROKERS_IN_PAIRS, marker_write_s=2.0)
    calm = SimulatedRun(slow)
    assert stopped(calm)[:2] == [2, 1]
    at = calm.world.stops[0].at - calm.world.began
    world = World(
        replace(slow, operator=Operator(pause_key_presses=((0, at - 1.0), (0, at + 20.0))))
    )
    world.clock.call_later(at + 10.0, lambda: setattr(world, "controller", world.servers[1]))
    assert world.run().exit_code == 0
    assert world.stopped_ids[:2] == [1, 2]


def test_stuck_broker_is_restarted_first_even_after_tasks_ran_for_another() -> None:
    calm = replace(
        FOUR_BROKERS_IN_PAIRS,
        registry=KRAFT,
        max_unavailable=1,
        replication_factor=3,
        pre_stop=TaskBehaviour(duration_s=60.0),
        unhealthy_time_limit_s=600.0,
    )
    first = SimulatedRun(calm).world.stops[0].at - SimulatedRun(calm).world.began
    never = Fault(
        kind=FaultKind.OUT_OF_SYNC, node_index=2, delay_s=first - 50.0, duration_s=100_000.0
    )
    story = SimulatedRun(replace(calm, faults=(never,)))
    assert story.result.exit_code == 0 and stopped(story) == [3, 1, 2, 4]
