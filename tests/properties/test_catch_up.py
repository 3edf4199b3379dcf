"""How long a run waits for a restarted broker that is far behind, and what it reports."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from tests.simulation.background_load import BackgroundPartition
from tests.simulation.busy import BROKER, WORLDS
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import Operator
from tests.simulation.world import World

FOLLOWER_THROTTLE = "follower.replication.throttled.replicas"
REMOVAL = f"--entity-name big --delete-config {FOLLOWER_THROTTLE}"
LIMIT_S = 120.0


def lagging_world(lag_after: Callable[[float], float], **schedule) -> World:
    """Return a world in which broker 1 lags by ``lag_after(seconds)`` records after its restart."""
    schedule = {
        "brokers": (BROKER,) * 3,
        "plan_size": 1,
        "unhealthy_time_limit_s": LIMIT_S,
        **schedule,
    }
    world = World(replace(WORLDS["KRaft"], **schedule))

    def partitions_at(at: float) -> list[BackgroundPartition]:
        joined_at = [life.registered_at for life in world.servers[0].jvms[1:]]
        lag = round(lag_after(at - joined_at[0])) if joined_at and joined_at[0] else 0
        return [BackgroundPartition("big", (2, 3, 1), (1,) if lag > 0 else (), lag=max(lag, 0))]

    world.background.at = partitions_at
    return world


def with_code(lines: list[str], code: str) -> list[str]:
    return [line for line in lines if f"[{code}]" in line]


def test_catch_up_survives_a_burst_that_outlasts_the_time_limit():
    world = lagging_world(lambda seconds: 50_000 - 100 * seconds + 20_000 * (seconds > 100))
    assert (world.run().exit_code, world.console.errors) == (0, [])


def test_the_wait_is_not_extended_after_the_maintenance_window():
    world = lagging_world(lambda seconds: 2000 - seconds, operator=Operator(window_s=600.0))
    end = world.run()
    assert end.exit_code == 4
    assert 600 < end.at - world.began < 600 + LIMIT_S + 15
    (ending,) = with_code(world.console.errors, "cluster-not-healthy")
    assert "--until" in ending


def test_a_short_catch_up_may_end_after_the_maintenance_window():
    world = lagging_world(lambda seconds: 100 - seconds, operator=Operator(window_s=150.0))
    assert world.run().exit_code == 0


@pytest.mark.parametrize(("hours", "warnings"), [(2, 0), (4, 1)])
def test_a_catch_up_of_many_hours_is_warned_of_once(hours, warnings):
    world = lagging_world(lambda seconds: (hours * 3600 - seconds) * (seconds < 600))
    world.registry.client.throttled = {"big": (FOLLOWER_THROTTLE,)}
    assert world.run().exit_code == 0
    assert len(with_code(world.console.errors, "under-replicated")) == warnings
    assert sum(REMOVAL in line for line in world.console.errors) == warnings


def test_a_slow_start_of_a_catch_up_is_not_warned_of():
    world = lagging_world(lambda seconds: 90_000 - seconds - 500 * max(seconds - 40, 0))
    assert (world.run().exit_code, world.console.errors) == (0, [])


@pytest.mark.parametrize(("topic", "is_the_cause"), [("big", True), ("topic", False)])
def test_final_error_blames_a_leftover_throttle_only_if_its_topic_lags(topic, is_the_cause):
    world = lagging_world(lambda seconds: 1000 + 100 * seconds)
    world.registry.client.throttled = {topic: (FOLLOWER_THROTTLE,)}
    assert world.run().exit_code == 4
    (ending,) = with_code(world.console.errors, "cluster-not-healthy")
    assert "falling behind" in ending
    assert ("--delete-config" in ending) is is_the_cause


def test_refusal_for_a_growing_lag_suggests_accept_out_of_sync():
    world = World(
        replace(WORLDS["KRaft"], brokers=(BROKER,) * 3, plan_size=1, unhealthy_time_limit_s=LIMIT_S)
    )
    world.background.at = lambda at: [
        BackgroundPartition("big", (1, 2, 3), (3,), lag=round(100 * at))
    ]
    assert world.run().exit_code == 3
    (ending,) = with_code(world.console.errors, "cluster-not-healthy")
    assert "falling behind" in ending and "--accept-out-of-sync" in ending


@pytest.mark.parametrize(("broker_id", "notes"), [("1", 1), ("4", 0)])
def test_the_plan_lists_leftover_throttles_on_the_topics_of_its_brokers(broker_id, notes):
    world = CliWorld(replace(WORLDS["KRaft"], brokers=(BROKER,) * 4))
    world.background.at = lambda _at: [BackgroundPartition("big", (1, 2, 3))]
    world.registry.client.throttled = {"big": (FOLLOWER_THROTTLE,)}
    assert world.run_cli("--broker-ids", broker_id).exit_code == 0
    lines = with_code(world.console.lines, "replication-throttled")
    assert [REMOVAL in line for line in lines] == [True] * notes
