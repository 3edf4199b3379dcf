"""How the plan and the check before a stop handle partitions that cannot lose a replica."""

from collections.abc import Collection
from typing import Any

import pytest

from kafka_rolling_restart.errors import ExitStatus, RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import (
    ClusterState,
    Partition,
    Placement,
    Replicas,
    Topic,
)
from kafka_rolling_restart.roll.plan import read_placement
from kafka_rolling_restart.roll.preflight.effects import report_topic_impact
from kafka_rolling_restart.settings.run import AvailabilityRule
from tests.support.worlds.single_restart import SingleRestartWorld

CONTROLLER = Broker(9, "c9", is_broker=False, is_controller=True)
ALL_IN_SYNC = Placement(
    (Topic("clicks", (Replicas(assigned=(1, 2, 3), in_sync=(1, 2, 3)),), min_in_sync=2),)
)
BROKER_3_OUT_OF_SYNC = Placement(
    (Topic("clicks", (Replicas(assigned=(1, 2, 3), in_sync=(1, 2)),), min_in_sync=2),)
)
TOPICS_WITHOUT_REDUNDANCY = Placement(
    (
        Topic(
            "alone",
            (Replicas(assigned=(1,), in_sync=(1,)), Replicas(assigned=(1, 2), in_sync=(1, 2))),
            min_in_sync=2,
        ),
        Topic(
            "strict",
            (
                Replicas(assigned=(1, 2, 3), in_sync=(1, 2, 3)),
                Replicas(assigned=(1, 2), in_sync=(1, 2)),
            ),
            min_in_sync=3,
        ),
        Topic("elsewhere", (Replicas(assigned=(2,), in_sync=(2,)),), min_in_sync=1),
    )
)


class WorldWithPlacement(SingleRestartWorld):
    """Each placement request returns or raises the next response. The last one repeats."""

    def __init__(self, *responses: Placement | Exception | None) -> None:
        super().__init__()
        self.responses = list(responses)
        self.request_times: list[float] = []
        self.registry.placement = self.placement

    def placement(
        self, stopping: Collection[int] | None = None, timeout: float | None = None
    ) -> Placement | None:
        self.request_times.append(self.clock.now())
        response = self.responses.pop(0) if len(self.responses) > 1 else self.responses[0]
        if isinstance(response, Exception):
            raise response
        return response

    def plan_refusal_codes(self, **rule: Any) -> list[str]:
        """Run the roll, report the topic impact under ``rule``, and return any refusal codes."""
        self.run()
        self.console.lines.clear()
        self.roll.watch.availability = AvailabilityRule(**rule)
        self.roll.choose([*self.roll.plan, CONTROLLER])
        problems = report_topic_impact(self.roll, placement=read_placement(self.roll.watch))
        return [problem.code for problem in problems]


def test_plan_warns_of_topics_that_no_order_of_restarts_keeps_available() -> None:
    """Only broker 1 is restarted, and the plan warns about two of the three topics.

    The topic "alone" has a partition whose only replica is on broker 1. The topic "strict" needs
    all its replicas to reach min ISR. The topic "elsewhere" has no replica on broker 1, so it gets
    no warning.
    """
    world = WorldWithPlacement(TOPICS_WITHOUT_REDUNDANCY)

    assert world.plan_refusal_codes() == []
    assert len(world.stops) == 1  # These topics do not block the stop.
    assert "partitions with a single replica: alone." in world.output
    assert "consumers will get no new messages" in world.output
    assert "--entity-name strict --add-config min.insync.replicas=1`" in world.output
    assert "elsewhere" not in world.output


def test_plan_with_unavailable_topics_is_refused_if_availability_is_required() -> None:
    """One topic has a partition with a single replica, and another would fall under min ISR."""
    world = WorldWithPlacement(TOPICS_WITHOUT_REDUNDANCY)
    assert world.plan_refusal_codes(is_required=True) == ["topics-unavailable", "writes-refused"]


@pytest.mark.parametrize(
    ("replicas", "expected_codes"),
    [
        pytest.param(Replicas(assigned=(1, 2, 3), in_sync=(1, 2, 3)), [], id="enough replicas"),
        pytest.param(
            Replicas(assigned=(1, 2), in_sync=(2,)),
            ["writes-refused"],
            id="needed once it has caught up",
        ),
        pytest.param(
            Replicas(assigned=(1, 2, 3), in_sync=(2, 3), removing=(1,)),
            [],
            id="a reassignment removes it first",
        ),
        pytest.param(
            Replicas(assigned=(1, 2, 3), in_sync=(1, 2, 3), removing=(1,)),
            ["writes-refused"],
            id="in sync while being removed",
        ),
        pytest.param(
            Replicas(assigned=(1, 2, 3), in_sync=(1,), adding=(2, 3)),
            [],
            id="the run waits for the new replicas",
        ),
    ],
)
def test_replica_is_treated_as_needed_if_it_will_be_in_sync_by_the_stop(
    replicas, expected_codes
) -> None:
    """Only broker 1 is in the plan, and the topic needs two replicas in sync.

    The plan is refused if the partition will depend on broker 1 to reach that minimum. A lagging
    replica is expected to catch up before the stop. That does not apply if a reassignment is
    removing the replica.
    """
    topic = Topic("t", (replicas,), min_in_sync=2)
    world = WorldWithPlacement(Placement((topic,)))
    assert world.plan_refusal_codes(is_required=True) == expected_codes


@pytest.mark.parametrize(
    "response",
    [
        pytest.param(None, id="not supported"),
        pytest.param(RegistryUnavailable("no answer"), id="request fails"),
        pytest.param(Placement(unknown="an ACL is missing"), id="ACL is missing"),
    ],
)
def test_unknown_availability_is_a_note_unless_availability_is_required(response) -> None:
    strict_world = WorldWithPlacement(response)
    assert strict_world.plan_refusal_codes(is_required=True) == ["availability-unknown"]

    world = WorldWithPlacement(response)
    assert world.plan_refusal_codes() == []
    assert "NOTE: cannot " in world.output
    assert "[availability-unknown]" in world.output


def test_restarting_only_controllers_reports_no_topic_impact() -> None:
    world = WorldWithPlacement(None)
    world.roll = world.make_roll()
    world.roll.choose([CONTROLLER])

    assert report_topic_impact(world.roll, placement="no answer") == []
    assert world.output == ""


@pytest.mark.parametrize(
    ("response", "margin", "is_reported"),
    [
        (None, 1, True),
        (None, None, False),
        (ALL_IN_SYNC, 1, False),
        (RegistryUnavailable("no answer"), 1, False),
    ],
)
def test_isr_margin_without_effect_is_reported(response, margin, is_reported) -> None:
    """The margin has no effect if the registry cannot report the placement at all (None).

    After a temporary failure the margin still applies, because each stop repeats the request.
    """
    world = WorldWithPlacement(response)
    world.plan_refusal_codes(margin=margin)
    assert ("--isr-margin has no effect in this run" in world.output) is is_reported


@pytest.mark.parametrize(
    ("reassigned_partitions", "waits_for_reassignments", "is_reported"),
    [(12, False, True), (12, True, False), (0, False, False)],
)
def test_running_reassignment_is_reported_unless_the_run_waits_for_it(
    reassigned_partitions, waits_for_reassignments, is_reported
) -> None:
    world = WorldWithPlacement(Placement(ALL_IN_SYNC.topics, reassigned=reassigned_partitions))
    assert world.plan_refusal_codes(waits_for_reassignments=waits_for_reassignments) == []
    assert (
        f"a reassignment is moving {reassigned_partitions} partitions" in world.output
    ) is is_reported


def test_stop_waits_until_the_partitions_tolerate_it() -> None:
    world = WorldWithPlacement(
        BROKER_3_OUT_OF_SYNC, BROKER_3_OUT_OF_SYNC, BROKER_3_OUT_OF_SYNC, ALL_IN_SYNC
    )

    assert world.run().exit_code == 0
    assert "Waiting until broker 3 is in sync" in world.output

    (stop,) = world.stops
    # After the three unsafe responses come two healthy checks and the final check before the stop.
    requests_before_stop = [time for time in world.request_times if time <= stop.at]
    assert len(requests_before_stop) >= 6


@pytest.mark.parametrize(
    ("response", "expected_reason"),
    [
        (BROKER_3_OUT_OF_SYNC, "clicks-0"),
        (RegistryUnavailable("no broker is caught up"), "no broker is caught up"),
    ],
)
def test_broker_is_not_stopped_if_partitions_may_need_it(response, expected_reason) -> None:
    """While broker 3 is out of sync, stopping broker 1 would put clicks-0 under min ISR."""
    world = WorldWithPlacement(response)
    assert expected_reason in world.run_expecting(exit_code=ExitStatus.REFUSED)
    assert world.stops == []


@pytest.mark.parametrize(
    ("reassigned_partitions", "waits_for_reassignments", "expected_exit_code", "expected_stops"),
    [
        pytest.param(3, True, 3, 0, id="waits for a reassignment"),
        pytest.param(None, True, 3, 0, id="waits if the count is unknown"),
        pytest.param(0, True, 0, 1, id="nothing to wait for"),
        pytest.param(3, False, 0, 1, id="not asked to wait"),
    ],
)
def test_reassignments_are_waited_for_only_on_request(
    reassigned_partitions, waits_for_reassignments, expected_exit_code, expected_stops
) -> None:
    world = WorldWithPlacement(ALL_IN_SYNC)
    state = ClusterState(
        asked_at=0, answered_at=0, sources=(1,), partitions=9, reassigned=reassigned_partitions
    )
    world.registry.state = lambda *_args: state
    world.availability = AvailabilityRule(waits_for_reassignments=waits_for_reassignments)

    assert world.run().exit_code == expected_exit_code
    assert len(world.stops) == expected_stops


@pytest.mark.parametrize(
    ("is_required", "expected_exit_code", "expected_stops"), [(False, 0, 1), (True, 3, 0)]
)
def test_raised_min_isr_blocks_the_stop_if_availability_is_required(
    is_required, expected_exit_code, expected_stops
) -> None:
    """A topic has two replicas, and its min ISR has been raised to 2, so any stop blocks writes.

    If availability is required, the run refuses to stop the broker (exit code 3).
    """

    def placement(stopping=None, _timeout=None) -> Placement:
        # A request about specific brokers omits a min ISR that does not affect their stop.
        min_isr = 2 if stopping is None else None
        replicas = Replicas(assigned=(1, 2), in_sync=(1, 2))
        return Placement((Topic("clicks", (replicas,), min_in_sync=min_isr),))

    world = SingleRestartWorld()
    world.registry.placement = placement
    world.availability = AvailabilityRule(is_required=is_required)

    assert world.run().exit_code == expected_exit_code
    assert len(world.stops) == expected_stops
    assert ("[writes-refused]" in world.output) is is_required


@pytest.mark.parametrize(("allows_downtime", "expected_stops"), [(False, 0), (True, 1)])
def test_accepted_replicas_on_a_fenced_broker_still_block_an_unsafe_stop(
    allows_downtime, expected_stops
):
    """The operator accepts that "clicks" is out of sync. Its replica on broker 9 is fenced.

    Stopping broker 1 would leave one replica in sync, but min ISR is 2. The run sends that stop
    only with --allow-downtime.
    """
    under_replicated = Partition("clicks", number=0, replicas=(1, 2, 9), isr=(1, 2), leader=1)
    state = ClusterState(
        asked_at=0,
        answered_at=0,
        sources=(1,),
        fenced=frozenset([9]),
        partitions=1,
        under_replicated=(under_replicated,),
    )
    world = WorldWithPlacement(
        Placement(
            (Topic("clicks", (Replicas(assigned=(1, 2, 9), in_sync=(1, 2)),), min_in_sync=2),)
        )
    )
    world.registry.state = lambda *_args: state
    world.availability = AvailabilityRule(accepted=("clicks",), allows_downtime=allows_downtime)

    world.run()

    assert len(world.stops) == expected_stops
    assert ("[stop-not-tolerated]" in world.output) is not allows_downtime


@pytest.mark.parametrize(("accepted_topics", "expected_stops"), [(("clicks",), 1), ((), 0)])
def test_accepted_out_of_sync_replica_does_not_block_a_stop(
    accepted_topics, expected_stops
) -> None:
    """The topic "clicks" has an out-of-sync replica on broker 9, which is not in the cluster.

    Broker 9 is not listed as fenced, so it is treated as removed. The run stops broker 1 only if
    the operator has accepted the topic with --accept-out-of-sync.
    """
    under_replicated = Partition("clicks", number=0, replicas=(1, 2, 9), isr=(1, 2), leader=1)
    state = ClusterState(
        asked_at=0, answered_at=0, sources=(1,), partitions=1, under_replicated=(under_replicated,)
    )
    world = WorldWithPlacement(
        Placement(
            (Topic("clicks", (Replicas(assigned=(1, 2, 9), in_sync=(1, 2)),), min_in_sync=2),)
        )
    )
    world.registry.state = lambda *_args: state
    world.availability = AvailabilityRule(accepted=accepted_topics)

    world.run()

    assert len(world.stops) == expected_stops
    # The message is printed once per run, not at each check.
    assert world.codes.count("out-of-sync-accepted") == len(accepted_topics)
