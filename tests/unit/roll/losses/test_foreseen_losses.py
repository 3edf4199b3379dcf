"""No broker is stopped if it is known beforehand that its restart loses records."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import ExitStatus, Refused, RegistryUnavailable
from kafka_rolling_restart.hosts.owner import OwnerQueries
from kafka_rolling_restart.model.cluster_state import Partition
from tests.simulation.cli_world import CliWorld
from tests.simulation.machine import Disk
from tests.simulation.schedule import Schedule
from tests.support.worlds.file_world import LOSES_DATA, OLD_OFFSET
from tests.support.worlds.schedules import HEALTHY_BROKER
from tests.support.worlds.single_restart import raising


class ErasingWorld(CliWorld):
    """The unit of broker 2 has its log directory in a private /tmp."""

    is_confirmed = False

    def __init__(self, high_watermark_of, replicas=1):
        super().__init__(Schedule(brokers=(HEALTHY_BROKER,) * 3, replication_factor=replicas))
        self.high_watermark_of = high_watermark_of
        machine = self.machines[1]
        unit, settings = machine._unit, machine._settings
        machine._unit = lambda *arguments: [*unit(*arguments), "PrivateTmp yes"]
        machine._settings = lambda *arguments: [*settings(*arguments), "set log.dirs=/tmp/kafka"]

    def _setup(self, argv):
        if self.is_confirmed:
            argv.remove("--no-confirm")
        return super()._setup(argv)


def has_records(_server):
    return OLD_OFFSET


@pytest.mark.parametrize("options", [(), ("--dry-run",)])
@pytest.mark.parametrize(
    "offset_of",
    [has_records, lambda _server: None, raising(RegistryUnavailable("timed out"))],
    ids=["records", "no offset", "no response"],
)
def test_unattended_plan_refuses_to_erase_the_only_replica(options, offset_of):
    world = ErasingWorld(offset_of)

    with pytest.raises(Refused, match="1 problem"):
        world.run_cli(*options)

    (refusal,) = [line for line in world.console.errors if f"[{LOSES_DATA}]" in line]
    assert "broker 2" in refusal
    assert "topic topic." in refusal
    assert world.stopped_ids == []


def test_first_record_after_the_plan_prevents_the_stop():
    world = ErasingWorld(lambda _server: 1 if world.stops else 0)

    result = world.run_cli("--broker-ids=1,2,3")

    assert (result.exit_code, world.ending.code) == (ExitStatus.ENDED_EARLY, LOSES_DATA)
    assert world.stopped_ids == [1]


@pytest.mark.parametrize(("replicas", "offset"), [(1, 0), (3, OLD_OFFSET)])
def test_empty_or_replicated_partitions_are_no_obstacle(replicas, offset):
    world = ErasingWorld(lambda _server: offset, replicas)

    assert world.run_cli().exit_code == 0
    assert "[stop-loses-data]" in world.output


def test_either_way_past_the_refusal_works():
    assert ErasingWorld(has_records).run_cli("--no-configuration-check").exit_code == 0

    world = ErasingWorld(has_records)
    world.is_confirmed = True
    assert world.run_cli().exit_code == 0


def cluster_with_disks_over(*broker_ids):
    world = CliWorld(Schedule(brokers=(HEALTHY_BROKER,) * 3))
    for server in world.servers:
        world.machine_of(server).disk = Disk()
        if server.id in broker_ids:
            world.machine_of(server).disk.mounted_at = world.clock.now()
    return world


def test_disk_over_a_running_broker_is_refused_with_the_steps_for_one_broker():
    world = cluster_with_disks_over(2, 3)

    with pytest.raises(Refused, match="2 problems") as refusal:
        world.run_cli("--broker-ids=1,2,3")

    assert world.output.count(f"[{LOSES_DATA}]") == 2
    assert refusal.value.incidents == ()
    (repair,) = refusal.value.suspicions
    assert {step.broker_ids for step in repair.steps} == {(), (2,)}
    assert "broker 3" in repair.steps[-1].text


@pytest.fixture
def restricted(monkeypatch):
    """Provide a disk over broker 2, and a login that cannot act as the brokers' user."""

    def find_no_access(queries, *_arguments):
        queries.obstacle = "sudoers does not allow it"

    monkeypatch.setattr(OwnerQueries, "find_access", find_no_access)
    world = cluster_with_disks_over(2)
    world.settings_of = lambda server: {"log.dirs": f"/data/{server.id}"}
    world.is_quiet = True
    return world


def test_restricted_login_is_refused_with_the_steps_if_nobody_confirms(restricted):
    with pytest.raises(Refused, match="1 problem") as refusal:
        restricted.run_cli()

    (repair,) = refusal.value.suspicions
    assert repair.broker_ids == (2,)
    assert "confirm the plan" in repair.summary


def test_restricted_login_may_confirm_a_warning_with_the_steps(restricted):
    make_setup = restricted._setup
    restricted._setup = lambda argv: make_setup([word for word in argv if word != "--no-confirm"])

    assert restricted.run_cli().exit_code == 0
    (warning,) = restricted.lines_with(LOSES_DATA)
    assert "Delete .kafka_cleanshutdown" in warning


def test_restricted_login_judges_the_running_directories_and_not_those_of_the_file(restricted):
    restricted.settings_of = lambda _server: {"log.dirs": "/var/lib/kafka"}

    assert restricted.run_cli().exit_code == 0
    assert restricted.output == ""


def test_restricted_login_takes_an_offline_directory_for_no_evidence(restricted):
    offline = Partition("topic", 0, (2, 1), (1,), leader=1, offline_replicas=(2,))
    state = restricted.registry.state
    restricted.registry.state = lambda *args: replace(state(*args), under_replicated=(offline,))

    restricted.make_roll()

    assert LOSES_DATA not in restricted.output


def test_restricted_login_is_only_warned_if_the_running_directories_are_unknown(restricted):
    restricted.settings_of = lambda _server: {}

    assert restricted.run_cli().exit_code == 0
    assert "its locks do not match a log directory on /data" in restricted.output
    assert "repeat the dry run with the DescribeConfigs ACL" in restricted.output


def test_no_configuration_check_only_warns_about_such_a_disk():
    world = cluster_with_disks_over(2)
    world.is_quiet = True

    assert world.run_cli("--no-configuration-check").exit_code == 0
    assert f"[{LOSES_DATA}]" in world.output
