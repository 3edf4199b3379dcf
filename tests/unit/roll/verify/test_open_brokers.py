"""A broker that runs without the others' authorizer must be noticed without a record too."""

import pytest

from kafka_rolling_restart.errors import ExitStatus
from tests.support.worlds.file_world import UPGRADE
from tests.support.worlds.settings_world import AUTHORIZER, SettingsWorld

LINE = {AUTHORIZER: "StandardAuthorizer"}
WARNING = "WITHOUT AN AUTHORIZER"


@pytest.fixture
def cluster(tmp_path):
    def make(lines, **options):
        world = SettingsWorld(lines, **options)
        world.metrics_path = tmp_path / "roll.prom"
        world.is_quiet = True
        return world

    return make


def open_broker(world, node_id, value=None):
    world.edit({AUTHORIZER: value}, [node_id])
    world.restart_by_hand(node_id)


@pytest.mark.parametrize("has_acl", [True, False])
@pytest.mark.parametrize("keeps_marker", [True, False])
def test_retries_stop_at_the_broker_that_a_killed_run_has_opened(cluster, keeps_marker, has_acl):
    world = cluster(LINE, post_stop=UPGRADE)
    world.has_acl = has_acl
    world.edit_while_stopped({AUTHORIZER: None})
    open_broker(world, 1)  # as the guard leaves it

    for _ in range(4):
        outcome = world.run_job()
        if not keeps_marker:
            world.lock.marker = ""

        assert outcome.status in (ExitStatus.REFUSED, ExitStatus.ENDED_EARLY)
        assert [incident.broker_ids for incident in outcome.incidents] == [(1,)]
        assert world.running_without(AUTHORIZER) == [1]

    world.edit_while_stopped({})
    world.edit(LINE)
    assert world.run_job().code == "done"


@pytest.mark.parametrize("can_read_files", [True, False])
@pytest.mark.parametrize("options", [[], ["--broker-ids=3"], ["--started-before=9d"]])
def test_every_plan_names_the_open_brokers(cluster, options, can_read_files):
    world = cluster(LINE)
    world.can_read_files = can_read_files
    open_broker(world, 1)
    open_broker(world, 2)

    assert world.run_job(*options).status == ExitStatus.DONE
    (warning,) = [line for line in world.console.errors if WARNING in line]
    assert "broker 1 (n1)" in warning
    assert "broker 2 (n2)" in warning


def test_confirmed_plan_accepts_the_open_broker_that_it_has_named(cluster):
    world = cluster(LINE, post_stop=UPGRADE)
    open_broker(world, 1)
    world.is_confirmed = True

    assert world.run_job().code == "done"


@pytest.mark.parametrize("options", [[], ["--broker-ids=2"]])
def test_authorizer_that_is_switched_off_on_purpose_is_no_finding(cluster, options):
    world = cluster(LINE, post_stop=UPGRADE)
    open_broker(world, 1, value="")

    assert world.run_job(*options).code == "done"
    assert world.output == ""


@pytest.mark.parametrize("done_ids", [[], [1], [1, 2]])
@pytest.mark.parametrize("post_stop", [None, UPGRADE])
def test_acls_are_enabled_by_a_file_also_after_an_interruption(cluster, post_stop, done_ids):
    world = cluster({}, post_stop=post_stop)
    world.edit(LINE)
    world.restart_by_hand(*done_ids)

    assert world.run_job().code == "done"
    assert WARNING not in world.output


@pytest.mark.parametrize("done_ids", [[], [1], [1, 2]])
def test_acls_are_enabled_by_a_task_also_after_an_interruption(cluster, done_ids):
    world = cluster({}, post_stop=UPGRADE)
    world.edit_while_stopped(LINE)
    world.edit(LINE, done_ids)
    world.restart_by_hand(*done_ids)

    assert world.run_job().code == "done"
    assert world.running_without(AUTHORIZER) == []


def test_canary_with_an_authorizer_does_not_stop_a_job_on_the_other_brokers(cluster):
    world = cluster({}, post_stop=UPGRADE)
    world.edit(LINE, [1])
    world.restart_by_hand(1)

    assert world.run_job().code == "done"


@pytest.mark.parametrize("has_acl", [True, False])
def test_job_finishes_if_it_rolls_back_acls_that_only_some_brokers_have(cluster, has_acl):
    world = cluster({}, post_stop=UPGRADE)
    world.has_acl = has_acl
    world.edit(LINE, [1, 2])
    world.restart_by_hand(1, 2)
    world.edit({AUTHORIZER: ""}, [1, 2])

    assert world.run_job().code == "done"
    assert not world.lock.marker


def test_job_finishes_if_its_command_rolls_back_those_acls(cluster):
    world = cluster({}, post_stop=UPGRADE)
    world.edit(LINE, [1, 2])
    world.restart_by_hand(1, 2)
    world.on_task_finished = lambda server, _task: world.edit(
        {AUTHORIZER: ""}, {server.id} & {1, 2}
    )

    assert world.run_job().code == "done"


@pytest.mark.parametrize(
    ("options", "restored"),
    [([], f"{AUTHORIZER}=StandardAuthorizer"), (["--broker-ids=1"], AUTHORIZER)],
)
@pytest.mark.parametrize("is_open", [False, True])
def test_step_has_the_class_of_the_authorizer_only_if_a_file_showed_it(
    cluster, is_open, options, restored
):
    world = cluster(LINE, post_stop=UPGRADE)
    world.has_acl = False
    world.edit({AUTHORIZER: None}, [1])
    if is_open:
        world.restart_by_hand(1)

    world.run_job(*options)

    assert f"Restore {restored} in" in world.output
    assert "=..." not in world.output
