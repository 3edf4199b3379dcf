"""`OutOfSync`: how under-replicated partitions are followed from one check to the next."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.cluster.out_of_sync import OutOfSync
from kafka_rolling_restart.model.cluster_state import ClusterState, Lag, Partition
from kafka_rolling_restart.rules.out_of_sync import missing
from kafka_rolling_restart.settings.run import AvailabilityRule
from tests.simulation.clock import WorldClock
from tests.support.fakes.common import NoClusterState

# Broker 3 is out of the ISR of both.
ORDERS = Partition("orders", 0, replicas=(1, 2, 3), isr=(1, 2), leader=1)
LOGS = replace(ORDERS, topic="logs")
UNKNOWN = ClusterState(0, 0, sources=(1,), unknown="timed out")


def lagging(*partitions):
    return ClusterState(0, 0, sources=(1,), under_replicated=partitions)


HEALTHY = lagging()


class Cluster(NoClusterState):
    def __init__(self, **rule):
        self.rule = AvailabilityRule(**rule)
        self.clock = WorldClock()
        self.out_of_sync = OutOfSync(self, self.clock)
        self.records = None
        self.measured = []

    def min_in_sync(self, topics):
        return dict.fromkeys(topics, 2)

    def lag(self, partitions):
        self.measured += partitions
        if self.records is None:
            return {}
        return {
            (str(partition), broker_id): Lag(self.records)
            for partition in partitions
            for broker_id in missing(partition)
        }

    def check(self, state, after_s=5, next_ids=(), restarted=()):
        self.clock.sleep(after_s)
        return self.out_of_sync.without_ignored(state, self.rule, next_ids, frozenset(restarted))

    def measure(self, state, after_s=5, records=900):
        """Return whether the lag has shrunk. With ``records=None``, it cannot be read."""
        self.clock.sleep(after_s)
        self.records = records
        self.measured = []
        return self.out_of_sync.measure(state)


@pytest.mark.parametrize("unknown", [UNKNOWN, ClusterState(0, 0)], ids=["failed", "no sources"])
def test_unknown_state_does_not_show_that_a_restarted_broker_caught_up(unknown):
    cluster = Cluster(accepted=("orders",))
    cluster.check(HEALTHY)
    cluster.check(unknown, restarted=[3])

    assert cluster.check(lagging(ORDERS), restarted=[3]).under_replicated == (ORDERS,)


def test_accepted_partition_is_not_in_grace():
    """A stop would wait for a partition in grace."""
    cluster = Cluster(accepted=("logs",), isr_grace=60)
    cluster.check(HEALTHY)

    assert cluster.check(lagging(ORDERS, LOGS)).in_grace == (ORDERS,)


def test_flapping_replica_gets_no_grace_until_it_has_caught_up_after_a_restart():
    cluster = Cluster(isr_grace=60)
    for state in (HEALTHY, lagging(ORDERS), HEALTHY):
        cluster.check(state)

    assert cluster.check(lagging(ORDERS), restarted=[3]).in_grace == ()

    cluster.check(HEALTHY, restarted=[3])
    assert cluster.check(lagging(ORDERS), restarted=[3]).in_grace == (ORDERS,)


@pytest.mark.parametrize(
    ("rule", "blip"),
    [
        pytest.param({"accepted": ("logs",)}, replace(LOGS, isr=(1, 3)), id="on another broker"),
        pytest.param({"isr_grace": 60}, LOGS, id="in grace"),
    ],
)
def test_unrelated_blip_does_not_reset_the_stuck_timer(rule, blip):
    cluster = Cluster(**rule)
    cluster.check(lagging(ORDERS), next_ids=[3])
    cluster.check(lagging(ORDERS, blip), after_s=30, next_ids=[3])

    assert cluster.check(lagging(ORDERS), after_s=30, next_ids=[3]).blocking_broker_id == 3


@pytest.mark.parametrize(("last_lag", "stuck_id"), [(900, 3), (800, None)])
def test_broker_whose_lag_shrinks_is_not_stuck(last_lag, stuck_id):
    cluster = Cluster()
    cluster.check(lagging(ORDERS), next_ids=[3])
    for records in (900, 900, last_lag):
        cluster.measure(lagging(ORDERS), after_s=20, records=records)

    assert cluster.check(lagging(ORDERS), next_ids=[3]).blocking_broker_id == stuck_id


def test_oldest_lag_is_measured_every_five_seconds():
    cluster = Cluster()
    for after_s, state, measured in (
        (0, lagging(ORDERS), []),  # it may be a blip
        (4, lagging(ORDERS), []),
        (1, lagging(ORDERS), [ORDERS]),
        (5, lagging(ORDERS, LOGS), [ORDERS]),
        (5, lagging(LOGS), [LOGS]),
        (5, HEALTHY, []),
        (5, lagging(ORDERS), []),  # it may be a blip again
    ):
        cluster.measure(state, after_s)
        assert cluster.measured == measured


@pytest.mark.parametrize("state", [UNKNOWN, lagging(ORDERS)], ids=["no state", "no lag"])
def test_progress_is_detected_across_a_failed_measurement(state):
    cluster = Cluster()
    cluster.measure(lagging(ORDERS))
    cluster.measure(lagging(ORDERS), records=900)

    assert not cluster.measure(state, records=None)
    assert cluster.measure(lagging(ORDERS), records=800)


def test_replica_whose_lag_is_unreadable_is_no_longer_reported_as_catching_up():
    cluster = Cluster()
    for records in (900, 800, 700):
        cluster.measure(lagging(ORDERS), records=records)
    assert "catching up" in cluster.out_of_sync.catch_up.description

    cluster.measure(lagging(ORDERS), records=None)

    assert cluster.out_of_sync.catch_up.description == ""
