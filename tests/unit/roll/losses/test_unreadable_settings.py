"""If a broker does not report its settings, the file that the run has read stands in for them."""

import pytest

from kafka_rolling_restart.errors import ExitStatus
from kafka_rolling_restart.incident import Kind
from tests.simulation.schedule import BrokerBehaviour, CommandBehaviour, TaskBehaviour
from tests.support.worlds.file_world import LOSES_DATA, UPGRADE, seconds_as_member, was_restarted
from tests.support.worlds.settings_world import AUTHORIZER, SettingsWorld

HOURS = "log.retention.hours"
MIN_ISR = "min.insync.replicas"
LINES = {HOURS: "720", MIN_ISR: "2", AUTHORIZER: "StandardAuthorizer"}
MAY_PREVENT = "A dynamic setting may prevent that"
LATER_RUN = "A LATER RUN CANNOT SEE THIS"


@pytest.fixture(params=["has_acl", "has_listener"])
def cluster(request, tmp_path):
    def make(lines=LINES, **schedule):
        world = SettingsWorld(lines, **schedule)
        world.metrics_path = tmp_path / "roll.prom"
        world.is_edited = False
        setattr(world, request.param, False)
        return world

    return make


def left_stopped(cluster):
    world = cluster(post_stop=UPGRADE)
    world.edit_while_stopped({HOURS: None})
    outcome = world.run_job()
    assert (outcome.status, outcome.code) == (ExitStatus.BROKER_DOWN, LOSES_DATA)
    world.edit_while_stopped({})
    return world


def test_broker_is_left_stopped_if_a_command_drops_its_retention(cluster):
    world = left_stopped(cluster)

    assert not was_restarted(world.servers[0])
    assert f"Restore {HOURS}=720 in" in world.outcome.steps[0].text
    assert MAY_PREVENT in world.outcome.line


@pytest.mark.parametrize("options", [[], ["--broker-ids=2"]])
@pytest.mark.parametrize("lines", [{HOURS: "720"}, {"log.retention.ms": "604800000"}])
def test_record_ends_once_the_broker_has_started_with_a_corrected_file(cluster, lines, options):
    world = left_stopped(cluster)
    assert world.run_job(*options).code == LOSES_DATA

    world.edit(lines, [1])
    world.restart_by_hand(1)

    assert world.run_job(*options).code == "done"
    assert not world.lock.marker


@pytest.mark.parametrize("lines", [{}, {HOURS: "720"}])
def test_record_lasts_if_the_broker_has_started_before_the_correction(cluster, lines):
    world = left_stopped(cluster)
    world.restart_by_hand(1)
    world.edit(lines, [1])

    outcome = world.run_job("--broker-ids=2")

    assert outcome.status == ExitStatus.REFUSED
    assert [incident.kind for incident in outcome.incidents] == [Kind.DATA_LOSS]
    assert "if it is running" not in outcome.steps[0].text
    assert "may be LOSING DATA" in outcome.line
    assert MAY_PREVENT in outcome.line


def test_line_that_a_pre_stop_task_drops_prevents_the_stop(cluster):
    world = cluster(pre_stop=TaskBehaviour(duration_s=5))
    world.after_plan = lambda: world.edit({HOURS: None})

    assert world.run_job().code == LOSES_DATA
    assert world.stopped_ids == []


@pytest.mark.parametrize("lines", [{}, {HOURS: "24"}, {"num.io.threads": "16"}])
def test_ordinary_upgrade_finishes(cluster, lines):
    world = cluster(pre_stop=TaskBehaviour(duration_s=5), post_stop=UPGRADE)
    world.edit_while_stopped(lines)

    assert world.run_job().code == "done"


def run_with_generated_file(lines, **schedule):
    """Without DescribeConfigs, roll brokers whose own start makes these edits."""
    world = SettingsWorld(LINES, **schedule)
    world.has_acl = False
    server = world.servers[0]
    launch = server.launch

    def edit_and_launch():
        world.edit(lines, [server.id])
        launch()

    server.launch = edit_and_launch
    world.run_cli()
    return world


def test_broker_is_left_stopped_if_its_start_drops_the_authorizer_and_the_retention():
    world = run_with_generated_file({AUTHORIZER: None, HOURS: None})

    assert (world.outcome.status, world.outcome.code) == (ExitStatus.BROKER_DOWN, LOSES_DATA)
    assert not world.servers[0].alive
    steps = " ".join(step.text for step in world.outcome.steps)
    assert f"Restore the whole file, not only {HOURS}=720" in steps
    assert f"Restore {AUTHORIZER}=StandardAuthorizer in" in steps


def test_such_a_broker_is_stopped_as_soon_as_it_joins_although_its_start_command_still_runs():
    slow_start = BrokerBehaviour(start_attempts=(CommandBehaviour(exits_after_s=120),))

    world = run_with_generated_file({AUTHORIZER: None, HOURS: None}, brokers=(slow_start,) * 3)

    assert (world.outcome.status, world.outcome.code) == (ExitStatus.BROKER_DOWN, LOSES_DATA)
    assert seconds_as_member(world) < 5


@pytest.mark.parametrize("lines", [{}, {HOURS: "24"}])
def test_broker_keeps_running_if_its_start_drops_only_the_authorizer(lines):
    world = run_with_generated_file({AUTHORIZER: None, **lines})

    assert [incident.kind for incident in world.outcome.incidents] == [Kind.UNPROTECTED]
    assert world.servers[0].alive


def test_line_that_was_lost_before_the_plan_is_not_noticed(cluster):
    world = cluster(post_stop=UPGRADE)
    world.edit({HOURS: None})

    assert world.run_job().code == "done"


@pytest.mark.parametrize("name", LINES)
def test_line_that_another_process_drops_during_the_run_prevents_the_stop(cluster, name):
    world = cluster()
    world.after_plan = lambda: world.edit({name: None}, [2, 3])

    outcome = world.run_job()

    assert outcome.status == ExitStatus.ENDED_EARLY
    assert f"Restore {name}={LINES[name]} in" in outcome.line
    assert (MAY_PREVENT in outcome.line) is (name != AUTHORIZER)
    assert world.stopped_ids == [1]
    world.after_plan = lambda: None
    is_seen_later = world.run_job("--broker-ids=2").code != "done"
    assert (LATER_RUN in outcome.line) is not is_seen_later


@pytest.mark.parametrize("lines", [{HOURS: "168"}, {MIN_ISR: "1"}, {"num.io.threads": "16"}])
def test_value_that_another_process_writes_during_the_run_is_intended(cluster, lines):
    world = cluster()
    world.after_plan = lambda: world.edit(lines, [2, 3])

    assert world.run_job().code == "done"


@pytest.mark.parametrize("name", [AUTHORIZER, MIN_ISR])
def test_protection_that_a_command_drops_holds_the_jobs_until_it_is_restored(cluster, name):
    world = cluster(post_stop=UPGRADE)
    world.edit_while_stopped({name: None})

    outcomes = [world.run_job(), world.run_job("--broker-ids=2,3")]

    assert [outcome.status for outcome in outcomes] == [ExitStatus.ENDED_EARLY, ExitStatus.REFUSED]
    assert [incident.kind for incident in outcomes[0].incidents] == [Kind.UNPROTECTED]
    assert (MAY_PREVENT in outcomes[0].line) is (name == MIN_ISR)
    assert "earlier run" not in outcomes[0].line
    assert world.running_without(name) == [1]
    world.edit_while_stopped({})
    world.edit(LINES)
    assert world.run_job().code == "done"
    assert not world.lock.marker


def test_step_names_only_the_setting_if_a_config_provider_had_its_value(cluster):
    world = cluster(LINES | {HOURS: None}, post_stop=UPGRADE)  # the host does not show the value
    world.on_task_finished = lambda server, _task: world.edit({HOURS: None}, [server.id])

    outcome = world.run_job()

    assert outcome.steps[0].text.startswith(f"Restore {HOURS} in")
    assert "=..." not in outcome.line


def test_loss_of_a_line_that_cannot_be_dynamic_is_certain(cluster):
    world = cluster(LINES | {"log.dirs": "/data"}, post_stop=UPGRADE)
    world.edit_while_stopped({"log.dirs": None, HOURS: None})
    first = world.run_job()
    world.restart_by_hand(1)

    later = world.run_job()

    assert "is LOSING DATA" in later.line
    assert MAY_PREVENT not in first.line + later.line
