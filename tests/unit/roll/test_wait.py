"""How long a run waits for the cluster, and what it says meanwhile."""

import pytest

from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.progress import Progress
from kafka_rolling_restart.roll.wait import renew_health
from tests.simulation.schedule import KRAFT, BrokerBehaviour, Fault, FaultKind
from tests.support.worlds.elections import run
from tests.support.worlds.single_restart import SingleRestartWorld


def test_election_without_a_response_is_reported_and_the_run_continues() -> None:
    why = "broker 1 (n1): not all preferred leaders were restored: no answer. The run continues"
    assert why in run(RegistryUnavailable("no answer")).output


@pytest.mark.parametrize(
    ("interval", "age", "had_streak", "checks"),
    [
        (5.0, 15.0, False, 0),  # 10 s more than the time between two checks
        (5.0, 16.0, False, 1),
        (60.0, 20.0, False, 0),  # which counts as 10 s at most
        (60.0, 21.0, False, 1),
        (5.0, 25.0, False, 1),  # six checks take 25 s
        (5.0, 26.0, False, 6),
        (5.0, 26.0, True, 1),
    ],
)
def test_older_health_result_requires_more_checks_before_a_stop(
    interval: float, age: float, had_streak: bool, checks: int
) -> None:
    scene = SingleRestartWorld(check_count=6, check_interval_s=interval)
    roll = scene.make_roll()
    roll.watch.healthy_at = scene.clock.now() - age
    assert not renew_health(roll, had_streak)
    assert len(scene.checks) == checks


def test_the_coordinators_of_a_restarted_broker_are_waited_for() -> None:
    scene = SingleRestartWorld(
        BrokerBehaviour(coordinator_load_s=40.0), registry=KRAFT, unplanned_brokers=1
    )
    end = scene.run()
    assert end.exit_code == 0 and end.at - scene.starts[0].at > 40


def test_healthy_time_is_that_of_the_first_check_of_the_streak() -> None:
    scene = SingleRestartWorld(BrokerBehaviour(catch_up_s=22.0), unplanned_brokers=1, check_count=3)
    assert scene.run().exit_code == 0
    assert scene.roll.progress.records[0].healthy_at == scene.checks[-3][1]


def test_the_nodes_are_still_shown_if_a_broker_is_fenced_between_two_checks() -> None:
    fenced = Fault(FaultKind.FENCED, after_stop=1, delay_s=18.0, duration_s=5.0)
    scene, shown = (
        SingleRestartWorld(
            BrokerBehaviour(),
            fenced,
            registry=KRAFT,
            unplanned_brokers=1,
            check_count=3,
            check_interval_s=10.0,
        ),
        [],
    )
    scene.report_file.put = shown.append  # type: ignore[method-assign,assignment]
    assert scene.run().exit_code == 0
    between = [
        one for one in shown if isinstance(one, Progress) and "after its restart" in one.unhealthy
    ]
    assert between and all(one.snapshot for one in between)
