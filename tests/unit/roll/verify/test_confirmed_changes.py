"""A confirmation covers only the harmful changes that its plan has shown."""

import pytest

from kafka_rolling_restart.errors import ExitStatus
from tests.simulation.schedule import Signal, TaskBehaviour
from tests.support.worlds.settings_world import AUTHORIZER, SettingsWorld

HOURS = "log.retention.hours"
LINES = {HOURS: "720", AUTHORIZER: "StandardAuthorizer"}


def run_with_edits(before_plan, after_plan, is_confirmed=True, has_acl=True, **schedule):
    world = SettingsWorld(LINES, **schedule)
    world.is_confirmed = is_confirmed
    world.has_acl = has_acl
    world.edit(before_plan)
    world.after_plan = lambda: world.edit(after_plan, [2, 3])
    world.run_cli()
    return world


@pytest.mark.parametrize("has_acl", [True, False])
@pytest.mark.parametrize("before_plan", [{}, {HOURS: "240"}])
def test_harmful_change_that_the_plan_did_not_show_prevents_the_stop(before_plan, has_acl):
    world = run_with_edits(before_plan, {HOURS: "24"}, has_acl=has_acl)

    assert (world.outcome.status, world.outcome.code) == (ExitStatus.ENDED_EARLY, "setting-changes")
    assert "-> 24 (older records will be DELETED)" in world.outcome.line
    assert ("A LATER RUN CANNOT SEE THIS" in world.outcome.line) is not has_acl
    assert world.stopped_ids == [1]


def test_resumed_roll_shows_that_change_and_finishes():
    world = run_with_edits({}, {HOURS: "24"})

    assert world.run_cli("--broker-ids=2-3").exit_code == 0
    assert f"change on brokers 2, 3: {HOURS}: 720 -> 24" in world.output


@pytest.mark.parametrize(
    ("before_plan", "after_plan", "options"),
    [
        pytest.param({HOURS: "24"}, {"num.io.threads": "16"}, {}, id="as planned"),
        pytest.param({}, {HOURS: "1000"}, {}, id="harmless"),
        pytest.param({}, {HOURS: "24"}, {"is_confirmed": False}, id="unattended"),
        pytest.param({}, {HOURS: "24"}, {"pre_stop": TaskBehaviour(duration_s=5)}, id="a task"),
        pytest.param({AUTHORIZER: None}, {}, {"has_acl": False}, id="shown as a warning"),
    ],
)
def test_other_rolls_finish(before_plan, after_plan, options):
    assert run_with_edits(before_plan, after_plan, **options).outcome.code == "done"


def world_with_incomplete_plan(unchecked_ids, has_acl=True):
    """Return a confirmed run whose plan cannot read the files of these brokers."""
    world = SettingsWorld(LINES)
    world.is_confirmed = True
    world.has_acl = has_acl
    unchecked_ids = set(unchecked_ids)
    file_of = world.file_of
    world.file_of = lambda server: None if server.id in unchecked_ids else file_of(server)
    world.after_plan = unchecked_ids.clear
    return world


def test_change_that_the_plan_showed_for_others_is_confirmed_for_an_uncompared_broker():
    world = world_with_incomplete_plan([2])
    world.edit({HOURS: "24"})

    assert world.run_cli().exit_code == 0
    assert "the settings of broker 2 were not compared" in world.output


def test_another_change_on_an_uncompared_broker_prevents_its_stop():
    world = world_with_incomplete_plan([2])
    world.edit({HOURS: "240"})
    world.edit({HOURS: "24"}, [2])

    assert world.run_cli().exit_code == ExitStatus.ENDED_EARLY
    assert world.stopped_ids == [1]


def test_change_that_the_plan_showed_for_others_is_not_confirmed_for_a_compared_broker():
    world = world_with_incomplete_plan([])
    world.edit({HOURS: "24"}, [1])
    world.after_plan = lambda: world.edit({HOURS: "24"})

    assert world.run_cli().exit_code == ExitStatus.ENDED_EARLY
    assert world.stopped_ids == [1]


def test_unplanned_change_of_an_earlier_broker_confirms_nothing():
    world = world_with_incomplete_plan([2])
    launch = world.servers[0].launch

    def edit_and_launch():
        world.edit({HOURS: "24"})
        launch()

    world.servers[0].launch = edit_and_launch

    assert world.run_cli().exit_code == ExitStatus.ENDED_EARLY
    assert "changed, although the plan did not show it" in world.output
    assert world.stopped_ids == [1]


@pytest.mark.parametrize("unchecked_ids", [[2], [1, 2, 3]])
def test_unedited_file_is_accepted_without_running_settings_or_a_planned_file(unchecked_ids):
    world = world_with_incomplete_plan(unchecked_ids, has_acl=False)
    world.edit({HOURS: "24"})  # shorter than Kafka's default
    world.restart_by_hand(1, 2, 3)

    assert world.run_cli().exit_code == 0


@pytest.mark.parametrize(("edited_id", "remaining"), [(1, "1,2,3"), (2, "2,3")])
def test_ctrl_c_ends_the_hold_with_the_resume_command_as_its_warning_says(edited_id, remaining):
    world = SettingsWorld(LINES, signals=(Signal(edited_id - 1, delay_s=200),))
    world.is_confirmed = True
    world.after_plan = lambda: world.edit({HOURS: "24"}, [edited_id])

    world.run_cli("--unhealthy-time-limit=600")

    assert "Ctrl-C, or q in the live view, ends the run now" in world.output
    assert world.outcome.code == "interrupted"
    assert f"--broker-ids {remaining}" in world.outcome.commands[-1]


def test_new_key_store_is_applied_if_the_dynamic_setting_follows_it_at_the_prompt():
    name = "listener.name.plaintext.ssl.keystore.location"
    world = SettingsWorld({name: "/old.pem"})
    world.is_confirmed = True
    world.dynamic = {name: "/reloaded.pem"}
    world.edit({name: "/new.pem"})
    world.after_plan = lambda: world.dynamic.update({name: "/new.pem"})

    assert world.run_cli().exit_code == 0
    assert world.output.count("may DISCARD") == 1
    assert "not applied" not in world.output
