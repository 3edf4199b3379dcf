"""Which nodes are restarted together, and what the plan says of it."""

from typing import Any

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

BROKERS = [Broker(one, f"kafka{one}", rack=f"rack{(one - 1) % 3}") for one in range(1, 7)]
RING = [tuple(sorted((first + step) % 6 + 1 for step in range(3))) for first in range(6)]
AWARE = Topic("orders", tuple(Replicas(copies, copies) for copies in RING), 2)
BEHIND = Topic("orders", (Replicas((1, 2, 3, 4, 5, 6), (1,)),), 2)
SHARES_A_RACK = Topic("clicks", (Replicas((1, 4), (1, 4)),), 1)
TWO, ONE = AvailabilityRule(max_unavailable=2), AvailabilityRule()
HEALTH = HealthRule(12, 10, 600)


class FakeRegistry:
    def __init__(self, *topics: Topic, error: Exception | None = None) -> None:
        self._topics, self._error = topics, error

    def placement(self, *_question: object) -> Placement | None:
        if self._error is not None:
            raise self._error
        return Placement(self._topics) if self._topics else None

    def quorum(self) -> None:
        return None


def test_brokers_are_batched_only_if_every_partition_is_known_to_tolerate_it() -> None:
    for registry, rule, chosen in (
        (FakeRegistry(AWARE), TWO, [1, 4]),  # of one rack
        (FakeRegistry(AWARE), ONE, [1]),
        (FakeRegistry(), TWO, [1]),
        (FakeRegistry(error=RegistryUnavailable("no broker answers")), TWO, [1]),
        (FakeRegistry(BEHIND), TWO, [1]),  # none can be stopped now: it is waited for
    ):
        watch = ClusterWatch({}, registry, {}, WorldClock(), availability_rule=rule)  # type: ignore[arg-type]
        assert [one.id for one in choose_batch(watch, BROKERS)] == chosen


def test_no_request_is_sent_if_only_one_batch_is_possible() -> None:
    registry: Any = None
    for rule, remaining in (ONE, BROKERS), (TWO, BROKERS[:1]):
        watch = ClusterWatch({}, registry, {}, WorldClock(), availability_rule=rule)
        assert choose_batch(watch, remaining) == BROKERS[:1]


def test_current_quorum_leader_is_restarted_after_the_other_voters() -> None:
    voters = [Broker(one, f"c{one}", is_broker=False, is_controller=True) for one in (101, 102)]
    registry: Any = FakeRegistry()
    watch = ClusterWatch({}, registry, {}, WorldClock(), availability_rule=ONE)
    for leader, first in (101, 102), (102, 101):
        replicas = tuple(QuorumReplica(voter.id, 0.0) for voter in voters)
        quorum = Quorum(leader, 1, replicas)
        registry.quorum = lambda quorum=quorum: quorum
        assert [voter.id for voter in choose_batch(watch, voters)] == [first]


def test_max_unavailable_is_capped_below_the_number_of_brokers() -> None:
    all_of_them = AvailabilityRule(max_unavailable=6)
    assert cap_max_unavailable(all_of_them, BROKERS).max_unavailable == 5
    assert cap_max_unavailable(all_of_them, BROKERS[:1]).max_unavailable == 1
    controller = Broker(101, "c1", is_broker=False, is_controller=True)
    assert cap_max_unavailable(TWO, [*BROKERS[:2], controller]).max_unavailable == 1


def test_batching_is_refused_if_the_replica_placement_is_unknown() -> None:
    found = plan_batches("no broker answers", None, TWO, BROKERS)
    assert isinstance(found, Problem)
    assert "no broker answers. Fix this, or remove --max-unavailable" in found.text
    alone = plan_batches("no broker answers", None, ONE, BROKERS)
    assert isinstance(alone, PredictedBatches) and len(alone.batches) == 6


def test_the_plan_shows_the_batches_and_the_time_saved() -> None:
    def told(rule: AvailabilityRule, plan: list[Broker]) -> list[str]:
        found = plan_batches(Placement((AWARE, SHARES_A_RACK)), None, TWO, plan)
        assert isinstance(found, PredictedBatches)
        return [line.text for line in describe_batches(found, rule, HEALTH, plan)]

    first, second = told(TWO, BROKERS)
    assert "4 batches instead of 6, so at least 9 min 10 s" in first
    assert "instead of 12 min 50 s. Expected batches: 1 | 2,5 | 3,6 | 4" in first
    assert second.endswith("with 3 or more replicas keeps at least 2 in sync")
    assert told(ONE, BROKERS) == []
    assert told(TWO, BROKERS[:3])[0].startswith("--max-unavailable saves no time: ")
