"""How a run reports what the brokers' properties files do not decide."""

import pytest

from kafka_rolling_restart.model.changes import DynamicSetting, RunningSettings
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import BrokerBehaviour, Schedule
from tests.support.worlds.file_world import UPGRADE, FileWorld

MIN_ISR = "min.insync.replicas"


def plan(running, file, is_quiet):
    world = CliWorld(Schedule(brokers=(BrokerBehaviour(),) * 3))
    world.registry.running_settings = lambda _node_id: running
    world.file_of = lambda _server: file
    world.is_quiet = is_quiet
    roll = world.make_roll()
    return world.output, [change for record in roll.progress.records for change in record.changes]


@pytest.mark.parametrize(("is_quiet", "count"), [(False, 1), (True, 0)])
def test_lower_cluster_wide_min_isr_is_one_warning_that_cron_does_not_send(is_quiet, count):
    dynamic = DynamicSetting(MIN_ISR, "1", is_cluster_wide=True)
    running = RunningSettings({MIN_ISR: "2"}, overridden_by={MIN_ISR: dynamic})

    output, changes = plan(running, running.static, is_quiet)

    assert output.count(f"--entity-default --add-config {MIN_ISR}=2") == count
    assert "no setting of" not in output
    assert changes == []


def test_migration_is_one_urgent_warning():
    running = RunningSettings({"num.partitions": "6", "super.users": None})
    file = running.static | {"zookeeper.metadata.migration.enable": "true"}

    output, _ = plan(running, file, is_quiet=True)

    assert output.count("num.partitions, super.users. The controllers' files were not") == 1


def test_controller_setting_is_not_counted_as_changed_after_the_restart():
    running = {"process.roles": "broker"}
    world = FileWorld(running, running | {"delete.topic.enable": "false"})

    assert world.run().exit_code == 0
    assert "no effect on brokers 1-3: delete.topic.enable=false" in world.output
    assert "changed" not in world.output


@pytest.mark.parametrize("is_removed", [False, True])
def test_controller_setting_that_a_task_changes_keeps_its_values(is_removed):
    name = "broker.session.timeout.ms"
    running = {"process.roles": "broker", name: "18000"}
    world = FileWorld(running, running, post_stop=UPGRADE)
    world.file_after_stop = {"process.roles": "broker"} if is_removed else running | {name: "6000"}
    new = "(not set)" if is_removed else "6000"

    assert world.run().exit_code == 0
    assert f"{name} 18000 -> {new} (" in world.output
    (change,) = world.roll.progress.records[0].changes
    assert (change.old, change.new) == ("18000", new)
