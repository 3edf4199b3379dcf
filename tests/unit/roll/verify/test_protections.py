"""Rolls in which a lost line would switch off ACLs, client certificates or min ISR."""

import re

import pytest

from kafka_rolling_restart.errors import ExitStatus
from kafka_rolling_restart.incident import Kind
from tests.support.worlds.file_world import UPGRADE
from tests.support.worlds.settings_world import FETCHERS, SettingsWorld

BROKEN = "configuration-broken"
AUTHORIZER = "authorizer.class.name"
MIN_ISR = "min.insync.replicas"
LINES = {
    AUTHORIZER: "StandardAuthorizer",
    MIN_ISR: "2",
    "ssl.client.auth": "required",
    "listeners": "SSL://:9093",
}
INTENDED = {AUTHORIZER: "", MIN_ISR: "1", "ssl.client.auth": "none"}
CONTROLLERS = (4, 5, 6)


def assert_paged_for(world, node_id):
    assert world.ending.code == BROKEN
    assert world.stopped_ids[-1] == node_id
    (incident,) = world.outcome.incidents
    assert (incident.kind, incident.broker_ids) == (Kind.UNPROTECTED, (node_id,))
    return incident


@pytest.mark.parametrize("name", INTENDED)
def test_unattended_roll_is_refused_until_the_file_has_the_intended_value(name):
    world = SettingsWorld(LINES)
    world.edit({name: None})

    refusal = world.refusal()

    assert refusal.count(f"[{BROKEN}]") == 3
    assert f"Restore {name}={LINES[name]} in" in refusal
    assert f"write `{name}={INTENDED[name]}` into" in refusal
    world.edit({name: INTENDED[name]})
    assert world.run_cli().exit_code == 0


@pytest.mark.parametrize(
    ("is_confirmed", "options"), [(True, ()), (False, ["--no-configuration-check"])]
)
def test_confirmed_or_unchecked_roll_finishes(is_confirmed, options):
    world = SettingsWorld(LINES)
    world.edit({AUTHORIZER: None})
    world.is_confirmed = is_confirmed

    assert world.run_cli(*options).exit_code == 0


def test_dry_run_judges_as_the_same_command_line_would():
    world = SettingsWorld(LINES)
    world.edit({AUTHORIZER: None})
    assert BROKEN in world.refusal("--dry-run")

    world.is_confirmed = True
    world.make_roll()
    assert "NO LONGER BE ENFORCED" in world.output


@pytest.mark.parametrize("is_confirmed", [False, True])
def test_line_that_is_lost_after_the_plan_prevents_the_stop(is_confirmed):
    world = SettingsWorld(LINES)
    world.is_confirmed = is_confirmed
    world.after_plan = lambda: world.edit({AUTHORIZER: None}, [2])

    assert world.run_cli().exit_code == ExitStatus.ENDED_EARLY
    assert world.ending.code == BROKEN
    assert world.stopped_ids == [1]


@pytest.mark.parametrize("name", INTENDED)
def test_undoing_a_canary_needs_the_old_value_in_the_file(name):
    world = SettingsWorld({"listeners": LINES["listeners"]})
    world.edit({name: LINES[name]}, [1])
    world.restart_by_hand(1)
    world.edit({name: None}, [1])

    assert f"write `{name}={INTENDED[name]}` into" in world.refusal("--broker-ids=1")
    world.edit({name: INTENDED[name]}, [1])
    assert world.run_cli("--broker-ids=1").exit_code == 0


@pytest.mark.parametrize("name", INTENDED)
def test_steps_of_a_lockout_undo_an_added_line_so_that_the_resume_is_not_refused(name):
    world = SettingsWorld({"listeners": LINES["listeners"]}, has_clients=True, locked_out=(2,))
    world.edit({name: LINES[name]})
    options = ("--watch-clients", "--broker-ids=1,2,3", "--unhealthy-time-limit=120")
    assert world.run_cli(*options).exit_code == ExitStatus.ENDED_EARLY

    (step,) = [step for step in world.outcome.steps if "instead of deleting" in step.text]
    world.edit(dict(re.findall(r"`(\S+)=(\S*)`", step.text)))
    world.clients._locked_out = ()
    world.restart_by_hand(2)

    assert world.run_cli(*options).exit_code == 0


@pytest.mark.parametrize("name", INTENDED)
@pytest.mark.parametrize("is_confirmed", [False, True])
def test_line_that_is_lost_during_the_restart_stops_the_roll(name, is_confirmed):
    world = SettingsWorld(LINES, post_stop=UPGRADE)
    world.is_confirmed = is_confirmed
    world.edit_while_stopped({name: None})

    assert world.run_cli().exit_code == ExitStatus.ENDED_EARLY
    fix, stop, start = assert_paged_for(world, 1).steps
    assert f"Restore {name}={LINES[name]} in" in fix.text
    assert "kafka stop" in stop.command
    assert "kafka start" in start.command
    assert "--broker-ids 1,2,3" in world.ending.commands[-1]


@pytest.mark.parametrize("ids_with_line", [(2, 3), (1, 2)])
def test_broker_that_has_always_lacked_a_line_does_not_stop_the_roll(ids_with_line):
    world = SettingsWorld(post_stop=UPGRADE)
    world.edit({MIN_ISR: "2"}, ids_with_line)
    world.restart_by_hand(*ids_with_line)

    assert world.run_cli().exit_code == 0
    assert BROKEN not in world.output


def test_denied_request_is_no_finding_if_the_authorizer_stays():
    world = SettingsWorld(LINES, post_stop=UPGRADE)
    world.has_acl = False
    world.is_quiet = True

    assert world.run_cli("--roles=all").exit_code == 0
    assert world.output == ""


def test_prompt_shows_a_lost_authorizer_without_the_acl():
    world = SettingsWorld(LINES)
    world.has_acl = False
    world.edit({AUTHORIZER: None})
    world.is_confirmed = world.is_quiet = True

    assert world.run_cli().exit_code == 0
    assert world.output.count("NO LONGER BE ENFORCED") == 3


def test_controller_without_the_line_is_refused_if_another_one_has_it():
    world = SettingsWorld(LINES)
    world.edit({AUTHORIZER: None}, [4])
    world.is_edited = False

    assert world.refusal("--roles=controllers").count("CAN DELETE TOPICS") == 1


def test_plan_shows_the_harm_of_a_line_that_the_general_one_does_not_replace():
    own = "listener.name.sasl_ssl.ssl.client.auth"
    world = SettingsWorld(LINES | {"listeners": "SASL_SSL://:9093", own: "required"})
    world.edit({own: None})
    world.is_confirmed = world.is_quiet = True

    assert world.run_cli().exit_code == 0
    assert "NO LONGER NEED A CERTIFICATE" in world.output


def test_discarded_min_isr_is_refused_where_that_is_certain():
    world = SettingsWorld()
    world.dynamic = {MIN_ISR: "2", FETCHERS: "4"}

    (refusal, *_) = [line for line in world.refusal().splitlines() if f"[{BROKEN}]" in line]
    assert f"Write {FETCHERS}=4 into" in refusal


def test_discarded_min_isr_stops_the_roll_at_the_first_broker_otherwise():
    world = SettingsWorld(version="4.1.1")
    world.dynamic = {MIN_ISR: "2", FETCHERS: "4"}

    assert world.run_cli().exit_code == ExitStatus.ENDED_EARLY
    assert f"Write {FETCHERS}=4 into" in assert_paged_for(world, 1).steps[0].text


def test_dynamic_min_isr_makes_its_lost_line_harmless():
    world = SettingsWorld(LINES)
    world.dynamic = {MIN_ISR: "2"}
    world.edit({MIN_ISR: None})

    assert world.run_cli().exit_code == 0


def test_edited_file_of_a_controller_needs_the_authorizer():
    world = SettingsWorld(LINES)
    world.edit({AUTHORIZER: None}, CONTROLLERS)

    assert world.refusal("--roles=controllers").count("CAN DELETE TOPICS") == 3
    world.edit({AUTHORIZER: ""}, CONTROLLERS)
    assert world.run_cli("--roles=controllers").exit_code == 0


@pytest.mark.parametrize(("is_edited", "is_confirmed"), [(False, False), (True, True)])
def test_old_or_confirmed_file_of_a_controller_gets_an_urgent_warning(is_edited, is_confirmed):
    world = SettingsWorld(LINES)
    world.edit({AUTHORIZER: None}, CONTROLLERS)
    world.is_edited = is_edited
    world.is_confirmed = is_confirmed
    world.is_quiet = True

    assert world.run_cli("--roles=controllers").exit_code == 0
    assert world.output.count("CAN DELETE TOPICS") == 3


def test_controller_needs_no_authorizer_if_the_brokers_have_none():
    world = SettingsWorld()

    assert world.run_cli("--roles=controllers").exit_code == 0
    assert BROKEN not in world.output


def test_controller_that_loses_its_authorizer_during_the_restart_stops_the_roll():
    world = SettingsWorld(LINES, post_stop=UPGRADE)
    world.edit_while_stopped({AUTHORIZER: None})

    assert world.run_cli("--roles=controllers").exit_code == ExitStatus.ENDED_EARLY
    (node_id,) = world.stopped_ids
    assert_paged_for(world, node_id)


OLD_NAME = {
    "listeners": "CLIENT://:9093",
    "listener.security.protocol.map": "CLIENT:SSL,EXTERNAL:SSL",
    "listener.name.client.ssl.client.auth": "required",
}
NEW_NAME = {"listeners": "EXTERNAL://:9093"}
INHERITED = "listener.name.external.ssl.client.auth"


@pytest.mark.parametrize("value", ["required", "none"])
def test_renamed_listener_is_refused_until_its_new_name_has_a_line(value):
    world = SettingsWorld(OLD_NAME)
    world.edit(NEW_NAME)

    refusal = world.refusal()

    assert "its old listener required client certificates" in refusal
    assert f"the new line {INHERITED}=required in" in refusal
    assert "is gone" not in refusal
    world.edit({INHERITED: value})
    world.is_quiet = True
    assert world.run_cli().exit_code == 0
    assert world.output.count("NO LONGER NEED A CERTIFICATE") == (value == "none")


def test_prompt_shows_the_harm_of_renaming_a_listener():
    world = SettingsWorld(OLD_NAME)
    world.edit(NEW_NAME)
    world.is_confirmed = world.is_quiet = True

    assert world.run_cli().exit_code == 0
    assert world.output.count("NO LONGER NEED A CERTIFICATE") == 1


def test_listener_that_a_command_renames_stops_the_roll_until_it_has_the_line():
    world = SettingsWorld(OLD_NAME, post_stop=UPGRADE)
    world.edit_while_stopped(NEW_NAME)

    assert world.run_cli().exit_code == ExitStatus.ENDED_EARLY
    assert f"the new line {INHERITED}=required in" in assert_paged_for(world, 1).steps[0].text
    world.edit({INHERITED: "required"})
    assert world.run_cli().exit_code == 0


def test_move_to_a_new_listener_on_another_port_finishes():
    world = SettingsWorld(OLD_NAME)
    world.is_quiet = True

    for listeners in ("CLIENT://:9093,EXTERNAL://:9094", "EXTERNAL://:9094"):
        world.edit({"listeners": listeners})
        assert world.run_cli().exit_code == 0
        assert world.output == ""
