"""What the plan, the prompt and the progress lines say about --watch-clients."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.roll.trouble.clients import offers_trial
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import Schedule
from tests.support.worlds.file_world import UPGRADE
from tests.support.worlds.schedules import HEALTHY_BROKER

WATCH = "--watch-clients"


def planned_world(*arguments, task=None):
    world = CliWorld(Schedule(brokers=(HEALTHY_BROKER,) * 3, has_clients=True, post_stop=task))
    world.arguments = arguments
    world.roll = world.make_roll()
    return world


@pytest.mark.parametrize(
    ("task", "arguments", "is_offered"),
    [
        pytest.param(None, [], False, id="nothing changes"),
        pytest.param(UPGRADE, [], True, id="an upgrade"),
        pytest.param(UPGRADE, [WATCH], True, id="no canary yet"),
        pytest.param(UPGRADE, [WATCH, "--canary=1"], False, id="already chosen"),
    ],
)
def test_prompt_offers_to_try_a_change_on_one_broker(task, arguments, is_offered):
    roll = planned_world(*arguments, task=task).roll
    roll.settings = replace(roll.settings, no_confirm=False)

    assert offers_trial(roll) is is_offered


@pytest.mark.parametrize(("roles", "is_advised"), [("brokers", True), ("controllers", False)])
def test_plan_of_an_upgrade_suggests_the_option_only_for_brokers(roles, is_advised):
    world = planned_world(f"--roles={roles}", task=UPGRADE)

    assert ("add --watch-clients" in world.output) is is_advised


@pytest.mark.parametrize(
    ("count", "interval_s", "is_too_short"), [(4, 10, False), (3, 10, True), (4, 5, True)]
)
def test_plan_warns_if_the_streak_is_too_short_to_learn_the_traffic(
    count, interval_s, is_too_short
):
    world = planned_world(WATCH, f"--check-count={count}", f"--check-interval={interval_s}")

    assert ("will not protect the first restart" in world.output) is is_too_short


@pytest.mark.parametrize(
    ("option", "is_named"), [(WATCH, True), ("--elect-preferred-leaders", False)]
)
def test_plan_says_how_to_prevent_elections_that_were_only_implied(option, is_named):
    assert (
        "--no-elect-preferred-leaders prevents that" in planned_world(option).output
    ) is is_named


def test_run_says_when_clients_write_through_a_restarted_broker_again():
    world = CliWorld(Schedule(brokers=(HEALTHY_BROKER,) * 3, has_clients=True))

    assert world.run_cli(WATCH, "-b", "1", "--check-count=5", "--check-interval=6").exit_code == 0

    assert "broker 1 (n1): clients are writing through it again" in world.output
