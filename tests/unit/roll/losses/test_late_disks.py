"""After --reboot, no broker keeps running below the mount point of its disk."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import ExitStatus, Refused, SshError
from kafka_rolling_restart.incident import Kind
from kafka_rolling_restart.roll import marker
from tests.simulation.cli_world import CliWorld
from tests.simulation.clock import FOREVER
from tests.simulation.machine import BOOT_S, Disk, unit_of
from tests.simulation.schedule import (
    KRAFT,
    ZOOKEEPER,
    BrokerBehaviour,
    CommandBehaviour,
    Schedule,
    Signal,
    TaskBehaviour,
    every_attempt,
)
from tests.support.readers.last_lines import steps_of_error
from tests.support.samples.properties_files import OPERATOR_FILE
from tests.support.worlds.file_world import LOSES_DATA, FileWorld
from tests.support.worlds.single_restart import raising

REBOOT = TaskBehaviour(duration_s=20, reboots=True)
ENABLED = BrokerBehaviour(restarts_on_crash=True)  # its host starts it at boot
DISABLED = BrokerBehaviour()


def with_disks(world, delay_s, **options):
    for server in world.servers:
        world.machine_of(server).disk = Disk(delay_s, **options)
    return world


def cluster(broker, delay_s, registry=KRAFT, limit_s=120, **disk):
    world = FileWorld(
        OPERATOR_FILE,
        OPERATOR_FILE,
        brokers=(broker,) * 3,
        registry=registry,
        post_stop=REBOOT,
        replication_factor=3,
        unhealthy_time_limit_s=limit_s,
    )
    return with_disks(world, delay_s, **disk)


def assert_only_the_first_is_left_stopped(world):
    result = world.run()

    assert (result.exit_code, world.ending.code) == (ExitStatus.BROKER_DOWN, LOSES_DATA)
    assert [incident.kind for incident in world.outcome.incidents] == [Kind.DATA_LOSS]
    assert "not mounted at /data in time" in world.ending.message
    assert world.ending.commands == ()
    assert set(world.stopped_ids) == {1}
    assert result.eventually_up & {1, 2, 3} == {2, 3}
    return world.ending


@pytest.mark.parametrize("registry", [KRAFT, ZOOKEEPER])
@pytest.mark.parametrize("delay_s", [0.1, 35, FOREVER], ids=["before the login", "late", "never"])
def test_broker_that_boots_before_its_disk_is_left_stopped(registry, delay_s):
    ending = assert_only_the_first_is_left_stopped(cluster(ENABLED, delay_s, registry))

    assert "has started without that disk" in ending.message
    assert "RequiresMountsFor=/data" in ending.text
    assert "find /data -name '*.log' -newermt" in ending.text
    assert "properties file" not in ending.text


def test_start_waits_for_the_disk_without_a_warning():
    world = cluster(DISABLED, delay_s=35)

    assert world.run_quietly() == (0, "")
    for server in world.servers[:3]:
        assert server.jvm.started_at >= world.machine_of(server).disk.mounted_at > 0


def test_broker_is_not_started_if_its_disk_never_comes():
    world = cluster(DISABLED, FOREVER)

    ending = assert_only_the_first_is_left_stopped(world)

    assert len(world.servers[0].jvms) == 1
    assert "came back" not in world.output
    assert "new segments" not in ending.text


def with_start_that_may_mount(world, lines):
    for server in world.servers:
        world.machine_of(server).disk.boot_order = tuple(lines.format(unit_of(server)).splitlines())
    return world


def test_start_that_only_may_mount_waits_for_a_disk_that_comes_after_the_boot():
    world = with_start_that_may_mount(cluster(DISABLED, delay_s=BOOT_S + 30), "prelude yes")

    assert world.run().exit_code == 0
    assert world.output.count("waiting up to 60 s for its host to mount /data") == 3
    assert 0 <= world.servers[0].jvm.started_at - world.machines[0].disk.mounted_at < 10


@pytest.mark.parametrize(
    ("lines", "limit_s", "wait_s"),
    [
        ("RequiredBy {}.service", 120, 0),
        ("WantedBy {}.service", 120, 0),
        ("prelude yes\nRequiredBy {}.service", 120, 0),
        ("prelude yes", 120, 60),
        ("prelude yes", 50, 50 - BOOT_S),
    ],
)
def test_start_that_mounts_the_disk_waits_after_the_boot_unless_its_unit_names_the_mount(
    lines, limit_s, wait_s
):
    world = with_start_that_may_mount(cluster(DISABLED, FOREVER, limit_s=limit_s), lines)
    note_start = world.on_start_command

    def mount(server, behaviour):
        note_start(server, behaviour)
        world.machine_of(server).disk.mounted_at = world.clock.now()

    world.on_start_command = mount

    assert world.run_quietly() == (0, "")
    after_boot_s = world.starts[0].at - (world.machines[0].down_until + BOOT_S)
    assert wait_s <= after_boot_s < wait_s + 10


def test_start_that_has_not_mounted_the_disk_is_judged():
    world = with_start_that_may_mount(cluster(DISABLED, FOREVER), "prelude yes")

    assert "has started without that disk" in assert_only_the_first_is_left_stopped(world).message


def test_start_that_fails_for_a_dead_disk_says_how_to_give_it_up():
    failing = every_attempt(CommandBehaviour(takes_effect=False, exit_code=1))
    world = cluster(BrokerBehaviour(start_attempts=failing), FOREVER)

    ending = assert_only_the_first_is_left_stopped(
        with_start_that_may_mount(world, "RequiredBy {}.service")
    )

    assert "from log.dirs, from /etc/fstab and from RequiresMountsFor=" in ending.message


@pytest.mark.parametrize("delay_s", [0.1, FOREVER], ids=["comes back", "stays away"])
def test_listed_disk_that_is_not_mounted_is_reported_and_judged(delay_s):
    world = cluster(ENABLED, delay_s)
    for machine in world.machines:
        machine.disk.is_in_fstab = True
        machine.disk.mounted_at = FOREVER

    if delay_s == FOREVER:
        assert world.run().exit_code == 0
    else:
        assert "RequiresMountsFor=/data" in assert_only_the_first_is_left_stopped(world).text
    assert "/etc/fstab has a disk at /data, but it is not mounted" in world.output


def test_start_waits_for_a_listed_disk_that_the_boot_may_bring_back():
    world = cluster(DISABLED, delay_s=BOOT_S - 1)
    disk = world.machines[0].disk
    disk.is_in_fstab = True
    disk.mounted_at = FOREVER

    assert world.run().exit_code == 0
    assert world.servers[0].jvm.started_at >= disk.mounted_at


def test_unused_log_dirs_of_a_controller_does_not_explain_its_lock():
    world = cli_cluster(delay_s=0.1)
    machine = world.machines[3]
    settings = machine._settings_lines
    directories = ["set log.dirs=/var/lib/kafka", "set metadata.log.dir=/data/4"]
    machine._settings_lines = lambda server: [*settings(server), *directories]
    world.servers[3].behaviour = ENABLED

    result = world.run_cli("--reboot", "--roles=controllers", "--broker-ids=4")

    assert (result.exit_code, world.ending.code) == (ExitStatus.BROKER_DOWN, LOSES_DATA)


@pytest.mark.parametrize(("old_locks", "exit_code"), [(2, 0), (1, ExitStatus.BROKER_DOWN)])
def test_lock_of_an_agent_does_not_make_an_offline_directory_a_late_disk(old_locks, exit_code):
    """The new process has only a lock on the root disk. The old one had that of its directory, and
    perhaps the same other one."""
    world = cluster(ENABLED, delay_s=0)
    host = world.hosts[0]
    before, after = host.read_mounts, host.read_mounts_again
    locks = ((259, 17), (254, 0))
    host.read_mounts = lambda dirs, pid: replace(before(dirs, pid), locks=locks[:old_locks])
    host.read_mounts_again = lambda disks, pid: replace(after(disks, pid), locks=locks[1:])

    assert world.run().exit_code == exit_code


def test_locks_are_not_judged_if_the_old_process_showed_none():
    assert cluster(ENABLED, delay_s=0, shows_locks=False).run_quietly() == (0, "")
    assert_only_the_first_is_left_stopped(cluster(ENABLED, FOREVER, shows_locks=False))


def test_disk_that_a_command_gives_up_is_not_awaited():
    world = cluster(ENABLED, FOREVER)
    note_stop = world.on_stop_command

    def unmount(server):
        note_stop(server)
        world.machine_of(server).disk.mounted_at = FOREVER

    world.on_stop_command = unmount

    assert world.run_quietly() == (0, "")


def test_directory_that_has_left_log_dirs_is_not_judged():
    world = cluster(ENABLED, FOREVER)
    world.in_file = {**OPERATOR_FILE, "log.dirs": "/var/lib/kafka"}

    assert world.run().exit_code == 0


@pytest.mark.parametrize(("failures", "exit_code"), [(15, ExitStatus.BROKER_DOWN), (10_000, 0)])
def test_unanswered_query_is_repeated_and_is_no_missing_disk(failures, exit_code):
    world = cluster(ENABLED, delay_s=0.1)
    host = world.hosts[0]
    responses = iter([raising(SshError("timed out"))] * failures)
    read = host.read_mounts_again
    host.read_mounts_again = lambda disks, pid: next(responses, read)(disks, pid)
    for server in world.servers[1:]:
        world.machine_of(server).disk = None

    assert world.run().exit_code == exit_code
    assert ("could not verify that it runs on the disk" in world.output) == (exit_code == 0)


def test_interrupted_run_says_that_an_unverified_disk_harms_replicated_partitions_too():
    signals = (Signal(after_stop=1, delay_s=1),)
    world = with_disks(
        FileWorld(OPERATOR_FILE, OPERATOR_FILE, post_stop=REBOOT, signals=signals), delay_s=0
    )
    time_out = raising(SshError("timed out"))
    world.hosts[0].read_mounts_again = lambda disks, pid: time_out(disks, pid)

    assert world.run().exit_code == 143
    assert "replicated partitions too" in world.ending.text


@pytest.mark.parametrize(("delay_s", "exit_code"), [(0, 0), (100, ExitStatus.BROKER_DOWN)])
def test_offline_log_directory_is_a_late_disk_only_if_its_mount_is_missing(delay_s, exit_code):
    world = cluster(ENABLED, delay_s)
    host = world.hosts[0]
    read = host.read_mounts_again
    host.read_mounts_again = lambda disks, pid: replace(read(disks, pid), locks=())

    assert world.run().exit_code == exit_code
    assert ("does not hold a lock" in world.output) == (exit_code == 0)


def cli_cluster(delay_s):
    return with_disks(CliWorld(Schedule(brokers=(ENABLED,) * 3, post_stop=REBOOT)), delay_s)


def test_later_run_repeats_the_steps_for_the_disk():
    world = cli_cluster(FOREVER)
    assert world.run_cli("--reboot").exit_code == ExitStatus.BROKER_DOWN

    with pytest.raises(Refused, match="not mounted at /data in time") as refusal:
        world.run_cli()

    steps = "\n".join(steps_of_error(refusal.value))
    assert "RequiresMountsFor=/data" in steps
    assert "new segments" in steps
    assert "Set aside" not in steps  # that would be the disk's own directory

    world.machines[0].disk = Disk()
    world.restart_by_hand(1)
    assert world.run_cli("--skip=3").exit_code == 0
    assert marker.read(world.lock.marker) == []


def test_no_configuration_check_skips_the_checks_of_the_disks():
    assert cli_cluster(FOREVER).run_cli("--reboot", "--no-configuration-check").exit_code == 0
