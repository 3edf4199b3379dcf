"""A confirmation covers only the harmful changes that its plan has shown."""

import pytest

from kafka_rolling_restart.errors import ExitStatus
from tests.simulation.schedule import TaskBehaviour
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


def test_new_key_store_is_applied_if_the_dynamic_setting_follows_it_at_the_prompt():
    name = "listener.name.plaintext.ssl.keystore.location"
    world = SettingsWorld({name: "/old.pem"})
    world.is_confirmed = True
    world.dynamic = {name: "/reloaded.pem"}
    world.edit({name: "/new.pem"})
    world.after_plan = lambda: world.dynamic.update({name: "/new.pem"})

    assert world.run_cli().exit_code == 0
    assert world.output.count("will DISCARD") == 1
    assert "not applied" not in world.output
