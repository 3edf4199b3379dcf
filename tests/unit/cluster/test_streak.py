"""Which backlogs extend the wait for a healthy cluster, and what happens before a streak."""

import pytest

from kafka_rolling_restart.cluster.streak import Patience, wait_until_healthy
from kafka_rolling_restart.model.verdict import Health, Snapshot, Verdict
from kafka_rolling_restart.settings.run import HealthRule
from tests.simulation.clock import WorldClock


@pytest.mark.parametrize(
    ("counts", "is_progress"),
    [
        pytest.param([2, 1], True, id="a small first backlog"),
        pytest.param([20, 5, 7, 6], False, id="a rise by two is a blip"),
        pytest.param([20, 5, 8, 7], True, id="a rise by three is a backlog"),
        pytest.param([20, 5] * 5, True, id="the fifth backlog"),
        pytest.param([20, 5] * 6, False, id="the sixth backlog"),
        pytest.param([20, 5] * 6 + [21, 20], True, id="a new maximum"),
    ],
)
def test_only_a_shrinking_backlog_extends_the_limit(counts, is_progress):
    """The checks are 1 s apart. Each has a count of under-replicated partitions."""
    patience = Patience(each=60, limit=60)
    for second, count in enumerate(counts, 1):
        verdict = Verdict(Health.UNHEALTHY, snapshot=Snapshot(second, under_replicated=count))
        patience.extend_on_progress(verdict, unhealthy=second)

    assert (patience.limit == len(counts) + 60) == is_progress


def test_action_before_a_streak_runs_once_each_time_the_cluster_becomes_healthy():
    """That action is a leader election, which must not happen in an unhealthy cluster."""
    healths = iter([Health.UNHEALTHY, Health.HEALTHY, Health.UNHEALTHY, *[Health.HEALTHY] * 3])
    events = []

    def elect():
        events.append("election")
        return False

    wait_until_healthy(
        check=lambda: Verdict(next(healths)),
        rule=HealthRule(count=3, interval=1, limit=60),
        clock=WorldClock(),
        report=lambda _verdict, streak: events.append(streak),
        before_streak=elect,
    )

    assert events == [0, 1, "election", 0, 1, "election", 2, 3]
