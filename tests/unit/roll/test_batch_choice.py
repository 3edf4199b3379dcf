"""Which nodes are restarted together, and how the plan describes the batches."""

from typing import Any

import pytest

from kafka_rolling_restart.cluster.watch import ClusterWatch
from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import (
    Placement,
    Quorum,
    QuorumReplica,
    Replicas,
    Topic,
)
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.roll.plan import (
    cap_max_unavailable,
    choose_batch,
    describe_batches,
    plan_batches,
)
from kafka_rolling_restart.rules.batches import PredictedBatches
from kafka_rolling_restart.settings.run import AvailabilityRule, HealthRule
from tests.simulation.clock import WorldClock

BROKERS = [
    Broker(node_id, f"kafka{node_id}", rack=f"rack{(node_id - 1) % 3}") for node_id in range(1, 7)
]
# Each partition is on three consecutive brokers, and therefore has one replica in each rack.
ASSIGNMENTS = [tuple(sorted((first + step) % 6 + 1 for step in range(3))) for first in range(6)]
RACK_AWARE_TOPIC = Topic(
    "orders",
    tuple(Replicas(assigned=replicas, in_sync=replicas) for replicas in ASSIGNMENTS),
    min_in_sync=2,
)
UNDER_MIN_ISR_TOPIC = Topic(
    "orders", (Replicas(assigned=(1, 2, 3, 4, 5, 6), in_sync=(1,)),), min_in_sync=2
)
SINGLE_RACK_TOPIC = Topic("clicks", (Replicas(assigned=(1, 4), in_sync=(1, 4)),), min_in_sync=1)
TWO_AT_A_TIME = AvailabilityRule(max_unavailable=2)
ONE_AT_A_TIME = AvailabilityRule()
HEALTH_RULE = HealthRule(count=12, interval=10, limit=600)


class FakeRegistry:
    def __init__(self, *topics: Topic, error: Exception | None = None) -> None:
        self._topics = topics
        self._error = error

    def placement(self, *_request: object) -> Placement | None:
        if self._error is not None:
            raise self._error
        return Placement(self._topics) if self._topics else None

    def quorum(self) -> None:
        return None


@pytest.mark.parametrize(
    ("registry", "rule", "expected_ids"),
    [
        pytest.param(
            FakeRegistry(RACK_AWARE_TOPIC), TWO_AT_A_TIME, [1, 4], id="two brokers of one rack"
        ),
        pytest.param(FakeRegistry(RACK_AWARE_TOPIC), ONE_AT_A_TIME, [1], id="one at a time"),
        pytest.param(FakeRegistry(), TWO_AT_A_TIME, [1], id="placement unknown"),
        pytest.param(
            FakeRegistry(error=RegistryUnavailable("no broker answers")),
            TWO_AT_A_TIME,
            [1],
            id="request fails",
        ),
        pytest.param(
            FakeRegistry(UNDER_MIN_ISR_TOPIC),
            TWO_AT_A_TIME,
            [1],
            id="none can be stopped yet, so the run waits for the first",
        ),
    ],
)
def test_brokers_are_batched_only_if_every_partition_is_known_to_tolerate_it(
    registry, rule, expected_ids
) -> None:
    """Six brokers are spread over three racks, and brokers 1 and 4 share a rack."""
    watch = ClusterWatch(
        expected={}, registry=registry, metrics={}, clock=WorldClock(), availability_rule=rule
    )  # type: ignore[arg-type]
    assert [broker.id for broker in choose_batch(watch, BROKERS)] == expected_ids


@pytest.mark.parametrize(
    ("rule", "remaining"), [(ONE_AT_A_TIME, BROKERS), (TWO_AT_A_TIME, BROKERS[:1])]
)
def test_no_request_is_sent_if_only_one_batch_is_possible(rule, remaining) -> None:
    registry: Any = None  # Any request would raise AttributeError.
    watch = ClusterWatch(
        expected={}, registry=registry, metrics={}, clock=WorldClock(), availability_rule=rule
    )
    assert choose_batch(watch, remaining) == BROKERS[:1]


def test_current_quorum_leader_is_restarted_after_the_other_voters() -> None:
    voters = [
        Broker(node_id, f"c{node_id}", is_broker=False, is_controller=True)
        for node_id in (101, 102)
    ]
    registry: Any = FakeRegistry()
    watch = ClusterWatch(
        expected={},
        registry=registry,
        metrics={},
        clock=WorldClock(),
        availability_rule=ONE_AT_A_TIME,
    )
    for leader, expected_first_id in (101, 102), (102, 101):
        replicas = tuple(QuorumReplica(voter.id, behind_s=0.0) for voter in voters)
        quorum = Quorum(leader=leader, epoch=1, voters=replicas)
        registry.quorum = lambda quorum=quorum: quorum
        assert [voter.id for voter in choose_batch(watch, voters)] == [expected_first_id]


def test_max_unavailable_is_capped_below_the_number_of_brokers() -> None:
    """There are six brokers. The cap is at least 1, and dedicated controllers do not raise it."""
    six_at_a_time = AvailabilityRule(max_unavailable=6)

    assert cap_max_unavailable(six_at_a_time, BROKERS).max_unavailable == 5
    assert cap_max_unavailable(six_at_a_time, BROKERS[:1]).max_unavailable == 1

    controller = Broker(101, "c1", is_broker=False, is_controller=True)
    assert cap_max_unavailable(TWO_AT_A_TIME, [*BROKERS[:2], controller]).max_unavailable == 1


def test_batching_is_refused_if_the_replica_placement_is_unknown() -> None:
    prediction = plan_batches(
        placement="no broker answers", quorum=None, rule=TWO_AT_A_TIME, plan=BROKERS
    )

    assert isinstance(prediction, Problem)
    assert "no broker answers. Fix this, or remove --max-unavailable" in prediction.text

    # Restarting the six brokers one at a time needs no placement.
    serial_prediction = plan_batches(
        placement="no broker answers", quorum=None, rule=ONE_AT_A_TIME, plan=BROKERS
    )
    assert isinstance(serial_prediction, PredictedBatches)
    assert len(serial_prediction.batches) == 6


def test_plan_shows_the_batches_and_the_time_saved() -> None:
    """Brokers 1 and 4 share a rack, as do brokers 2 and 5, and brokers 3 and 6.

    The single-rack topic has replicas only on brokers 1 and 4, so those two cannot stop together.

    Health checks take 110 s before each batch and after the last. Four batches need 5 * 110 s (9
    min 10 s), and six batches need 7 * 110 s (12 min 50 s).
    """

    def plan_lines(rule: AvailabilityRule, plan: list[Broker]) -> list[str]:
        prediction = plan_batches(
            placement=Placement((RACK_AWARE_TOPIC, SINGLE_RACK_TOPIC)),
            quorum=None,
            rule=TWO_AT_A_TIME,
            plan=plan,
        )
        assert isinstance(prediction, PredictedBatches)
        return [line.text for line in describe_batches(prediction, rule, HEALTH_RULE, plan)]

    batches_line, isr_line = plan_lines(TWO_AT_A_TIME, BROKERS)

    assert "4 batches instead of 6, so at least 9 min 10 s" in batches_line
    assert "instead of 12 min 50 s. Expected batches: 1 | 2,5 | 3,6 | 4" in batches_line
    assert isr_line.endswith("with 3 or more replicas keeps at least 2 in sync")
    assert plan_lines(ONE_AT_A_TIME, BROKERS) == []
    # Brokers 1 to 3 share a partition, so no two of them can be stopped together.
    assert plan_lines(TWO_AT_A_TIME, BROKERS[:3])[0].startswith("--max-unavailable saves no time: ")
