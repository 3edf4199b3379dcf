"""How long a run waits for a restarted broker that is far behind, and what it reports."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import ExitStatus
from tests.simulation.background_load import BackgroundPartition
from tests.simulation.busy import BROKER, WORLDS
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import Operator
from tests.simulation.world import World

FOLLOWER_THROTTLE = "follower.replication.throttled.replicas"
REMOVE_THROTTLE_ARGUMENTS = f"--entity-name big --delete-config {FOLLOWER_THROTTLE}"
TIME_LIMIT_S = 120.0


def lagging_world(lag_after: Callable[[float], float], **overrides) -> World:
    """Return a world in which broker 1 lags by ``lag_after(seconds)`` records after its restart."""
    schedule = replace(
        WORLDS["KRaft"], brokers=(BROKER,) * 3, plan_size=1, unhealthy_time_limit_s=TIME_LIMIT_S
    )
    world = World(replace(schedule, **overrides))

    def partitions_at(now: float) -> list[BackgroundPartition]:
        new_jvms = world.servers[0].jvms[1:]
        rejoined_at = new_jvms[0].registered_at if new_jvms else None
        lag = round(lag_after(now - rejoined_at)) if rejoined_at else 0
        return [
            BackgroundPartition(
                "big", assigned=(2, 3, 1), out_of_sync=(1,) if lag > 0 else (), lag=max(lag, 0)
            )
        ]

    world.background.at = partitions_at
    return world


def errors_with(world: World, code: str) -> list[str]:
    return [line for line in world.console.errors if f"[{code}]" in line]


def test_catch_up_survives_a_burst_that_outlasts_the_time_limit():
    """A burst of writes adds 200 s to broker 1's catch-up, which exceeds the 120 s time limit.

    After a burst, the tool measures progress from the new peak of the lag. The lag keeps shrinking
    from there, so the run must keep waiting.
    """

    def lag_after(seconds):
        burst = 20_000 if seconds > 100 else 0  # takes 200 s to replicate
        return 50_000 - 100 * seconds + burst

    world = lagging_world(lag_after)

    assert world.run().exit_code == 0
    assert world.console.errors == []


def test_the_wait_is_not_extended_after_the_maintenance_window():
    """Broker 1 would need 2000 s to catch up, but the maintenance window closes after 600 s.

    Progress extends the time limit only while the window is open. The run must give up about one
    time limit after the window closes, at the latest.
    """
    world = lagging_world(
        lag_after=lambda seconds: 2000 - seconds, operator=Operator(window_s=600.0)
    )

    result = world.run()

    assert result.exit_code == ExitStatus.ENDED_EARLY
    assert 600 < result.at - world.began < 600 + TIME_LIMIT_S + 15
    (final_error,) = errors_with(world, "cluster-not-healthy")
    assert "--until" in final_error


def test_a_short_catch_up_may_end_after_the_maintenance_window():
    """Broker 1 is stopped after about 110 s of health checks, and then needs 100 s to catch up.

    The maintenance window closes at 150 s, during the catch-up. The run still waits for the usual
    120 s time limit, which is long enough to succeed.
    """
    world = lagging_world(
        lag_after=lambda seconds: 100 - seconds, operator=Operator(window_s=150.0)
    )
    assert world.run().exit_code == 0


@pytest.mark.parametrize(("hours", "expected_warnings"), [(2, 0), (4, 1)])
def test_catch_up_that_would_take_many_hours_causes_one_warning(hours, expected_warnings):
    """Broker 1 catches up on a throttled topic, at a rate that would take two or four hours.

    The tool warns once if its estimate exceeds three hours. The warning says how to remove the
    throttle.
    """

    def lag_after(seconds):
        # At one record per second the catch-up would take hours, but it completes after 600 s.
        return hours * 3600 - seconds if seconds < 600 else 0

    world = lagging_world(lag_after)
    world.registry.client.throttled = {"big": (FOLLOWER_THROTTLE,)}

    assert world.run().exit_code == 0
    assert len(errors_with(world, "under-replicated")) == expected_warnings
    assert (
        len([line for line in world.console.errors if REMOVE_THROTTLE_ARGUMENTS in line])
        == expected_warnings
    )


def test_catch_up_that_only_starts_slowly_causes_no_warning():
    """The lag shrinks by one record per second for 40 s, and then about 500 times as fast.

    At the first rate, the catch-up would take 25 hours. The tool warns about a long catch-up only
    after it has measured the rate for 120 s, and by then the estimate is short.
    """
    world = lagging_world(lag_after=lambda seconds: 90_000 - seconds - 500 * max(seconds - 40, 0))

    assert world.run().exit_code == 0
    assert world.console.errors == []


@pytest.mark.parametrize(("topic", "is_the_cause"), [("big", True), ("topic", False)])
def test_final_error_blames_a_leftover_throttle_only_if_its_topic_lags(topic, is_the_cause):
    """Broker 1's lag on the topic "big" keeps growing, so the run gives up.

    ``topic`` has a leftover replication throttle. Only a throttle on "big" can explain the lag, so
    only then does the error show how to remove the throttle.
    """
    world = lagging_world(lag_after=lambda seconds: 1000 + 100 * seconds)
    world.registry.client.throttled = {topic: (FOLLOWER_THROTTLE,)}

    assert world.run().exit_code == ExitStatus.ENDED_EARLY
    (final_error,) = errors_with(world, "cluster-not-healthy")
    assert "falling behind" in final_error
    assert ("--delete-config" in final_error) is is_the_cause


def reassigning_world(lag_after, other_topic_lags=False):
    """Like `lagging_world`, while a throttled reassignment adds broker 4 to the lagging topic."""
    world = lagging_world(lag_after, brokers=(BROKER,) * 4)
    lagging_at = world.background.at

    def partitions_at(now):
        (partition,) = lagging_at(now)
        moving = replace(partition, assigned=(2, 3, 1, 4), adding=(4,))
        return [moving, replace(partition, topic="other")] if other_topic_lags else [moving]

    world.background.at = partitions_at
    world.registry.client.throttled = {"big": (FOLLOWER_THROTTLE,)}
    return world


@pytest.mark.parametrize("other_topic_lags", [False, True])
@pytest.mark.parametrize(
    ("lag_after", "code"),
    [
        (lambda seconds: 1000 + 100 * seconds, "cluster-not-healthy"),
        (lambda seconds: 90_000 - seconds if seconds < 300 else 0, "under-replicated"),
    ],
    ids=["the last line", "the warning"],
)
def test_lag_under_a_reassignment_advises_raising_its_throttle(lag_after, code, other_topic_lags):
    world = reassigning_world(lag_after, other_topic_lags)

    world.run()

    (message,) = errors_with(world, code)
    assert "reassignment in progress throttles topic big" in message
    assert "--execute --additional --throttle" in message
    assert "--delete-config" not in message
    assert ("the network and the disks" in message) is other_topic_lags


def test_refusal_for_a_growing_lag_suggests_accept_out_of_sync():
    world = World(
        replace(
            WORLDS["KRaft"], brokers=(BROKER,) * 3, plan_size=1, unhealthy_time_limit_s=TIME_LIMIT_S
        )
    )
    world.background.at = lambda now: [
        BackgroundPartition("big", assigned=(1, 2, 3), out_of_sync=(3,), lag=round(100 * now))
    ]

    assert world.run().exit_code == ExitStatus.REFUSED
    (final_error,) = errors_with(world, "cluster-not-healthy")
    assert "falling behind" in final_error
    assert "--accept-out-of-sync" in final_error


@pytest.mark.parametrize(("broker_id", "expected_count"), [("1", 1), ("4", 0)])
def test_the_plan_lists_leftover_throttles_on_the_topics_of_its_brokers(broker_id, expected_count):
    """The topic "big", on brokers 1 to 3, has a leftover replication throttle.

    The throttle could slow broker 1's catch-up, so that plan shows how to remove it. Broker 4 has
    no replica of the topic, so its plan does not mention the throttle.
    """
    world = CliWorld(replace(WORLDS["KRaft"], brokers=(BROKER,) * 4))
    world.background.at = lambda _now: [BackgroundPartition("big", assigned=(1, 2, 3))]
    world.registry.client.throttled = {"big": (FOLLOWER_THROTTLE,)}

    assert world.run_cli("--broker-ids", broker_id).exit_code == 0
    lines = world.lines_with("replication-throttled")
    assert len(lines) == expected_count
    assert all(REMOVE_THROTTLE_ARGUMENTS in line for line in lines)
