"""How long a run waits for the cluster, and what it reports while waiting."""

import pytest

from kafka_rolling_restart.errors import ExitStatus, RegistryUnavailable
from kafka_rolling_restart.model.progress import Progress
from kafka_rolling_restart.roll.waiting.wait import renew_health
from tests.simulation.schedule import KRAFT, BrokerBehaviour, Fault, FaultKind, Schedule
from tests.simulation.world import World
from tests.support.worlds.elections import run_with_elections
from tests.support.worlds.schedules import HEALTHY_BROKER
from tests.support.worlds.single_restart import SingleRestartWorld


def test_election_without_a_response_is_reported_and_the_run_continues() -> None:
    warning = "broker 1 (n1): not all preferred leaders were restored: no answer. The run continues"
    world = run_with_elections(RegistryUnavailable("no answer"))
    assert warning in world.output


@pytest.mark.parametrize(
    ("check_interval_s", "result_age_s", "had_streak", "expected_checks"),
    [
        pytest.param(5.0, 15.0, False, 0, id="valid for the interval plus 10 s"),
        pytest.param(5.0, 16.0, False, 1, id="just expired"),
        pytest.param(60.0, 20.0, False, 0, id="a long interval is capped at 10 s"),
        pytest.param(60.0, 21.0, False, 1, id="just expired with a long interval"),
        pytest.param(5.0, 25.0, False, 1, id="as old as a streak of six checks"),
        pytest.param(5.0, 26.0, False, 6, id="older than a streak"),
        pytest.param(5.0, 26.0, True, 1, id="a streak was already repeated"),
    ],
)
def test_older_health_result_requires_more_checks_before_a_stop(
    check_interval_s: float, result_age_s: float, had_streak: bool, expected_checks: int
) -> None:
    """A health result stays valid for 10 s plus the check interval, but for at most 20 s.

    An older result requires one new check. If the result is older than a whole streak takes, the
    run repeats all six checks, but only once for each stop. Six checks, 5 s apart, take 25 s.

    `renew_health` returns False because it never finds the cluster unhealthy.
    """
    world = SingleRestartWorld(check_count=6, check_interval_s=check_interval_s)
    roll = world.make_roll()
    roll.watch.healthy_at = world.clock.now() - result_age_s

    assert not renew_health(roll, had_streak)
    assert len(world.checks) == expected_checks


def test_coordinators_of_a_restarted_broker_are_waited_for() -> None:
    world = SingleRestartWorld(
        BrokerBehaviour(coordinator_load_s=40.0), registry=KRAFT, unplanned_brokers=1
    )

    result = world.run()

    assert result.exit_code == 0
    assert result.at - world.starts[0].at > 40


def test_healthy_time_is_that_of_the_first_check_of_the_streak() -> None:
    world = SingleRestartWorld(BrokerBehaviour(catch_up_s=22.0), unplanned_brokers=1, check_count=3)

    assert world.run().exit_code == 0

    streak = world.checks[-3:]
    first_check_ended_at = streak[0][1]
    assert world.roll.progress.records[0].healthy_at == first_check_ended_at


def test_nodes_are_still_shown_if_a_broker_is_fenced_between_two_checks() -> None:
    """The restarted broker is fenced for 5 s, between two health checks that are 10 s apart.

    Each progress update that reports this must still include the snapshot of the nodes.
    """
    brief_fencing = Fault(FaultKind.FENCED, after_stop=1, delay_s=18.0, duration_s=5.0)
    world = SingleRestartWorld(
        HEALTHY_BROKER,
        brief_fencing,
        registry=KRAFT,
        unplanned_brokers=1,
        check_count=3,
        check_interval_s=10.0,
    )
    updates = []
    world.report_file.put = updates.append  # type: ignore[method-assign,assignment]

    assert world.run().exit_code == 0

    updates_while_fenced = [
        update
        for update in updates
        if isinstance(update, Progress) and "after its restart" in update.unhealthy
    ]
    assert updates_while_fenced
    assert all(update.snapshot for update in updates_while_fenced)


def test_refusal_of_an_unhealthy_cluster_says_what_to_do():
    world = World(Schedule(brokers=(HEALTHY_BROKER,) * 3, plan_size=1))
    world.servers[2].terminate()

    assert world.run().exit_code == ExitStatus.REFUSED

    assert "No broker was touched. Fix this, then try again." in world.ending.message
