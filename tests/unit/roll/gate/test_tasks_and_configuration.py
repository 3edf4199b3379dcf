"""What the check before a stop does with a properties file that a pre-stop task has changed."""

import pytest

from kafka_rolling_restart.errors import ExitStatus
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import BrokerBehaviour, Schedule, TaskBehaviour
from tests.support.effort import effort

REJECTION = "check_broken Invalid value eight for configuration num.io.threads"
ROOTS_DIRECTORY = "check_unwritable_dir /data/new\nuser kafka"
TASK_MODULE = """
from kafka_rolling_restart.task import {kind}
class Deploy({kind}):
    def run(self, host): pass
"""


@pytest.fixture
def roll(task_directory):
    def run(*options, kind="PreStopTask", before="", after=REJECTION, is_quiet=True):
        """Restart broker 1, whose check prints ``before`` until its pre-stop task has run."""
        (task_directory / "deploy.py").write_text(TASK_MODULE.format(kind=kind))
        world = CliWorld(Schedule(brokers=(BrokerBehaviour(),) * 3, pre_stop=TaskBehaviour()))
        world.machines[0]._configuration = lambda *_query: [
            "check_begun",
            after if world.tasks_done else before,
            "check_finished",
        ]
        world.is_quiet = is_quiet
        start = ("--start-command", "service kafka1 start")
        limits = ("--check-count=5", "--check-interval=6", "--unhealthy-time-limit=60")
        result = world.run_cli("--task", "deploy", "--broker-ids", "1", *start, *limits, *options)
        return world, result.exit_code

    return run


def warnings_of(world):
    return [line for line in world.console.errors if "[configuration-broken]" in line]


OPTIONS_THAT_REPAIR_NOTHING = [
    [],
    ["--after-start", "true"],
    ["--reboot"],
    ["--start-command", "sudo supervisorctl start kafka"],
    ["--start-command", "docker compose -f /srv/kafka.yml start"],
]


@pytest.mark.parametrize(
    "options",
    effort(OPTIONS_THAT_REPAIR_NOTHING[:1], full=OPTIONS_THAT_REPAIR_NOTHING),
    ids=" ".join,
)
def test_broker_is_not_stopped_if_nothing_can_repair_its_file(roll, options):
    world, exit_code = roll(*options)

    assert exit_code == ExitStatus.ENDED_EARLY
    assert world.ending.code == "configuration-broken"
    assert world.stopped_ids == []


@pytest.mark.parametrize(
    ("options", "changes"),
    [
        ([], {"kind": "PostStopTask"}),
        (["--while-stopped", "upgrade"], {}),
        (["--start-command", "/opt/render-and-start"], {}),
        (["--start-command", "render && service kafka1 start"], {}),
        (["--start-command", "docker compose up -d"], {}),
        ([], {"after": f"{REJECTION}\nprelude yes"}),
    ],
    ids=["post-stop task", "--while-stopped", "script", "two commands", "new container", "unit"],
)
def test_run_warns_and_continues_if_the_file_may_still_be_repaired(roll, options, changes):
    world, _exit_code = roll(*options, **changes)

    (warning,) = warnings_of(world)
    assert "num.io.threads" in warning
    assert world.stopped_ids == [1]


def test_pre_stop_task_may_repair_the_file(roll):
    world, exit_code = roll(before=REJECTION, after="", is_quiet=False)

    (warning,) = warnings_of(world)
    assert "the node will not be stopped" in warning
    assert exit_code == 0


@pytest.mark.parametrize("before", ["", ROOTS_DIRECTORY], ids=["after the plan", "in the plan"])
def test_unusable_log_directory_is_reported_once(roll, before):
    world, exit_code = roll(before=before, after=ROOTS_DIRECTORY)

    (warning,) = warnings_of(world)
    assert "`chown -R kafka /data/new`" in warning
    assert exit_code == 0


def test_plugin_that_a_task_has_misspelled_gets_the_warning_of_the_plan(roll):
    world, _exit_code = roll(after="check_doubt Class a.B could not be found", is_quiet=False)

    (warning,) = warnings_of(world)
    assert "it may fail to start: Class a.B" in warning
    assert world.stopped_ids == [1]


@pytest.mark.parametrize(("kind", "stopped_ids"), [("PreStopTask", []), ("PostStopTask", [1])])
def test_key_store_that_fails_every_handshake_is_treated_alike(roll, kind, stopped_ids):
    world, _exit_code = roll(kind=kind, after="check_listener A server\ncheck_rejection no")

    assert world.stopped_ids == stopped_ids
    assert "listener A: Kafka would fail to start: no" in warnings_of(world)[0]  # despite --quiet


@pytest.mark.parametrize("is_in_plan", [False, True])
def test_value_that_prevents_the_check_of_the_launch_is_reported_once(roll, is_in_plan):
    skipped = "check_launch_skipped value KAFKA_OPTS"

    world, exit_code = roll(before=skipped if is_in_plan else "", after=skipped, is_quiet=False)

    assert world.output.count("KAFKA_OPTS in its unit") == 1
    assert exit_code == 0
