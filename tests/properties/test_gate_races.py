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
    keeps_min_isr,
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


def test_stop_does_not_rely_on_a_broker_that_has_just_died() -> None:
    """Broker 3 crashes 3 s before broker 2's stop is due, so broker 2 must not be stopped.

    The metadata does not show the crash yet: a dead broker stays registered and in the ISR for 9 s.
    """
    schedule = Schedule(brokers=(BrokerBehaviour(process_search_s=5.0),) * 3, registry=KRAFT)
    # A run without faults shows when the second stop is due.
    first_stop, second_stop, _ = SimulatedRun(schedule).world.stops
    just_before_second_stop_s = second_stop.at - first_stop.at - 3.0
    crash = Fault(FaultKind.CRASHES, node_index=2, after_stop=1, delay_s=just_before_second_stop_s)

    run = SimulatedRun(replace(schedule, faults=(crash,)))

    assert run.world.stopped_ids == [1]


def test_stop_does_not_rely_on_stale_metadata_from_a_fenced_broker() -> None:
    """Broker 1 freezes for 9.5 s just before the third stop, and KRaft fences it after 9 s.

    When broker 1 resumes, its stale metadata still shows it in the ISR. A stop that relied on that
    metadata would put a partition under min ISR, which `keeps_min_isr` detects.
    """
    schedule = Schedule(
        brokers=(BrokerBehaviour(),) * 3, registry=KRAFT, unhealthy_time_limit_s=150.0
    )
    _, second_stop, third_stop = SimulatedRun(schedule).world.stops
    just_after_placement_read_s = third_stop.placement_read_at - second_stop.at + 0.1
    freeze = Fault(
        kind=FaultKind.FREEZES,
        node_index=0,
        after_stop=2,
        delay_s=just_after_placement_read_s,
        duration_s=9.5,
    )

    run = SimulatedRun(replace(schedule, faults=(freeze,)))

    assert run.result.exit_code == 0
    keeps_min_isr(run)


@pytest.mark.parametrize(
    ("combined", "expected_reason"),
    [(False, "without it, 1 of 3 quorum voters"), (True, "partitions would rely on")],
)
def test_stop_does_not_rely_on_a_voter_that_has_just_frozen(
    combined: bool, expected_reason: str
) -> None:
    """One of three voters freezes for 20 s, just before another voter's stop is due.

    The quorum still reports the frozen voter as caught up for 3 s. The run must detect the freeze
    anyway, and wait until it is over. If the voter is also a broker (``combined``), the run gives
    its partitions as the reason instead of the quorum.
    """
    roles = "brokers" if combined else "controllers"
    schedule = Schedule(
        brokers=(BrokerBehaviour(),) * 3,
        registry=KRAFT,
        roles=roles,
        combined=combined,
        plan_size=1,
    )
    # The voter freezes after the last health check, while the recovery marker is being written.
    freeze = Fault(FaultKind.VOTER_FREEZES, node_index=2, delay_s=6.0, duration_s=20.0)
    world = SimulatedRun(replace(schedule, marker_write_s=2.0, faults=(freeze,))).world

    assert world.stops[0].at - world.began > freeze.delay_s + freeze.duration_s
    assert expected_reason in world.output


def test_two_voters_in_one_batch_are_not_stopped_together() -> None:
    """The chosen batch has two voters, as if one node had become a voter after the choice.

    Only one voter may be down at a time. The check before the stop must therefore move one of the
    two to a second batch.
    """

    class WorldWithoutPlacement(World):
        exposes_placement = False  # so the batch is the first two nodes of the plan

    world = WorldWithoutPlacement(
        replace(SIX_BROKERS_THREE_VOTERS, replication_factor=0, plan_size=2)
    )
    assert world.run().exit_code == 0
    assert [stop.batch for stop in world.stops] == [1, 2]
    assert "are quorum voters, and only one voter" in world.output


def test_controller_of_a_batch_is_not_stopped_after_its_partitions_lose_a_replica() -> None:
    """The last batch is broker 4 and then broker 1, the active controller.

    Broker 6 crashes right after broker 4's stop, which is the fifth. It shares partitions with
    broker 1, so broker 1 must stay up. Broker 6 is not a voter, so only the ISR check can catch
    this.
    """
    crash = Fault(FaultKind.CRASHES, node_index=5, after_stop=5, delay_s=0.1)

    run = SimulatedRun(replace(SIX_BROKERS_THREE_VOTERS, faults=(crash,)))

    assert run.world.stopped_ids == [2, 5, 3, 6, 4]  # all but broker 1, the active controller


class RegistryWithPlacementTimeouts(Registry):
    """Placement requests time out while any broker of the batch is unregistered."""

    def placement(
        self, stopping: Collection[int] | None = None, timeout: float | None = None
    ) -> Placement:
        if any(not self._world.nodes[broker_id - 1].registered for broker_id in stopping or ()):
            self.clock.sleep(timeout or 0.0)
            raise RegistryUnavailable("no answer")
        return super().placement(stopping, timeout)


@pytest.mark.parametrize("placement_times_out", [True, False])
def test_gate_check_for_the_controller_does_not_delay_other_starts(
    placement_times_out: bool,
) -> None:
    """The last batch consists of broker 4 and broker 1, which is the active controller.

    Broker 4 is stopped first, and the placement is then read again for the controller. If that
    request times out, the controller moves to a later batch, so broker 4 is not kept down.
    """
    world = World(SIX_BROKERS_THREE_VOTERS)
    if placement_times_out:
        world.registry = RegistryWithPlacementTimeouts(world)

    assert world.run().exit_code == 0
    downtimes_s = {record.broker.id: record.down_s for record in world.roll.progress.records}
    assert downtimes_s[4] is not None
    assert downtimes_s[4] < 10.0
    broker_4_stop, controller_stop = world.stops[4:]
    postponements = [
        line for line in world.console.lines if "will not be stopped together with" in line
    ]
    if placement_times_out:
        assert controller_stop.batch != broker_4_stop.batch
        assert len(postponements) == 1
        assert "there was no time left to check" in postponements[0]
    else:
        assert controller_stop.batch == broker_4_stop.batch
        assert postponements == []


@pytest.mark.parametrize(("restarted_id", "remaining_id"), [(1, 3), (3, 1)])
def test_externally_stopped_broker_leaves_its_batch_and_the_rest_wait_for_it(
    restarted_id: int, remaining_id: int
) -> None:
    """Brokers 1 and 3 form a batch. Another user restarts one of them 2 s before the stop is due.

    The run skips that broker. It approved the other broker's stop while both were still up, so it
    must delay that stop until the skipped broker is running again.
    """
    behaviours = (BrokerBehaviour(unregisters_after_s=3.0, process_search_s=1.0),) * 4
    schedule = Schedule(brokers=behaviours, registry=KRAFT, max_unavailable=2, replication_factor=2)
    baseline = SimulatedRun(schedule)
    assert stopped_batches(baseline) == [[1, 3], [2, 4]]
    first_stop_s = baseline.world.stops[0].at - baseline.world.began
    external_restart = Fault(
        FaultKind.RESTARTED_EXTERNALLY, node_index=restarted_id - 1, delay_s=first_stop_s - 2.0
    )

    run = SimulatedRun(replace(schedule, faults=(external_restart,)))

    assert run.result.exit_code == 0
    assert stopped_batches(run) == [[remaining_id], [2, 4]]
    new_jvm = run.world.servers[restarted_id - 1].jvms[1]
    assert new_jvm.started_at < run.world.stops[0].at


def test_controller_at_the_time_of_the_stop_is_stopped_last() -> None:
    """Brokers 1 and 2 form a batch, and the run is paused just before it stops them.

    During the pause, the controller moves from broker 1 to broker 2, which must reverse the order.
    """
    schedule = replace(FOUR_BROKERS_IN_PAIRS, marker_write_s=2.0)
    baseline = SimulatedRun(schedule).world

    # Without the election, the controller is broker 1.
    assert baseline.stopped_ids[:2] == [2, 1]

    first_stop_s = baseline.stops[0].at - baseline.began
    # Each key press is (stops so far, seconds), so these times run from the start of the run.
    pause_and_resume = ((0, first_stop_s - 1.0), (0, first_stop_s + 20.0))
    world = World(replace(schedule, operator=Operator(pause_key_presses=pause_and_resume)))

    def elect_broker_2() -> None:
        world.controller = world.servers[1]

    world.clock.call_later(first_stop_s + 10.0, elect_broker_2)

    assert world.run().exit_code == 0
    assert world.stopped_ids[:2] == [1, 2]


def test_stuck_broker_is_restarted_first_even_after_tasks_ran_for_another() -> None:
    """Broker 3 gets stuck out of the ISR when the run is already preparing to stop broker 1.

    Only a restart brings broker 3 back in sync, so the run must move it to the front of the plan.
    """
    schedule = replace(
        FOUR_BROKERS_IN_PAIRS,
        registry=KRAFT,
        max_unavailable=1,
        replication_factor=3,
        pre_stop=TaskBehaviour(duration_s=60.0),
        unhealthy_time_limit_s=600.0,
    )
    baseline = SimulatedRun(schedule).world
    first_stop_s = baseline.stops[0].at - baseline.began
    # Broker 3 falls out of sync during the pre-stop task of broker 1.
    stuck_replica = Fault(
        kind=FaultKind.OUT_OF_SYNC, node_index=2, delay_s=first_stop_s - 50.0, duration_s=100_000.0
    )

    run = SimulatedRun(replace(schedule, faults=(stuck_replica,)))

    assert run.result.exit_code == 0
    assert run.world.stopped_ids == [3, 1, 2, 4]
