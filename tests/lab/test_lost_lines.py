"""No record may be lost when an upgrade removes log.retention.hours from server.properties.

The brokers check their retention on Kafka's default schedule. Each test boots its own cluster,
because records of earlier tests would change the count, and keep the old segments from expiring.
"""

import time

import pytest

from tests.support.clusters.old_records import (
    ARGUMENTS,
    LOSES_DATA,
    RECORDS,
    START,
    assert_nothing_is_lost,
    count_records_after_election,
    follow_recovery_steps,
    produce_old_records,
)

from .broker import ACTIVE_CONTROLLERS
from .command import ExitCode
from .containers import ContainerLab, why_no_containers
from .daemon import wait_for
from .host_scripts.process import LAUNCH_SCRIPT
from .kraft import KraftLab
from .lab import Lab

RETENTION = "log.retention.hours=720\n"


def properties(host):
    return host.directory / "server.properties"


def write_old_records(lab):
    """Make the brokers keep records for 30 days, and write records that are ten days old."""
    for host in lab.hosts:
        host.service.reads_configuration = True
        properties(host).write_text(properties(host).read_text() + RETENTION)
        host.restart()
    lab.wait_healthy()
    produce_old_records(lab)
    return lab


@pytest.fixture
def cluster(lab_cache):
    return write_old_records(
        lab_cache.hold(object(), lambda: KraftLab(version="4.1", controllers=1))
    )


def drop_retention_command(host):
    return f"sed -i /log.retention.hours/d {properties(host)}"


@pytest.mark.parametrize("last_command", ["true", "false"], ids=["succeeds", "fails"])
def test_broker_is_left_stopped_if_an_upgrade_drops_its_retention(cluster, tmp_path, last_command):
    """The upgrade deletes broker 1's retention setting. The records are ten days old, so Kafka's
    default retention of seven days would delete them. The tool must neither start the broker nor
    reboot its host, whether the upgrade command succeeds or fails."""
    host = cluster.hosts[0]
    result = cluster.run(
        *ARGUMENTS,
        "--while-stopped",
        f"{drop_retention_command(host)} && {last_command}",
        "--reboot",
    )
    assert not host.call_times(START)
    assert not host.call_times("reboot")

    dry_run = cluster.run(*ARGUMENTS, "--dry-run")
    assert dry_run.exit_code == ExitCode.REFUSED, dry_run.output
    assert dry_run.code == LOSES_DATA, dry_run.output
    assert "start it first" not in dry_run.output
    assert_nothing_is_lost(cluster, result, tmp_path)


def test_broker_is_stopped_again_if_its_start_script_drops_its_retention(cluster, tmp_path):
    """Broker 1 loses its retention setting during the start, too late for a check of the file. The
    tool must stop the broker before Kafka's default retention deletes the ten-day-old records."""
    host = cluster.hosts[0]
    launcher = host.directory / LAUNCH_SCRIPT
    original = launcher.read_text()
    # Make the launch script delete the retention line before it starts the JVM.
    launcher.write_text(original.replace("{\n", f"{{\n{drop_retention_command(host)}\n", 1))

    result = cluster.run(*ARGUMENTS)

    # Restore the script before the recovery steps, or their start would delete the line again.
    assert_nothing_is_lost(
        cluster, result, tmp_path, before_repair=lambda: launcher.write_text(original)
    )


def test_broker_is_stopped_again_if_the_upgrade_starts_it_without_its_retention(cluster, tmp_path):
    """The upgrade deletes broker 1's retention setting, and starts the broker itself. The tool must
    stop the broker before Kafka's default retention deletes the ten-day-old records."""
    upgrade = f"{drop_retention_command(cluster.hosts[0])} && {START}"
    result = cluster.run(*ARGUMENTS, "--while-stopped", upgrade)
    assert_nothing_is_lost(cluster, result, tmp_path)


def test_broker_without_its_retention_is_stopped_before_its_start_command_exits(cluster):
    """The start command deletes the retention setting, starts broker 1, and then sleeps for 100 s.
    Kafka's default retention would delete the ten-day-old records during that sleep. The tool must
    therefore stop the broker without waiting for the command to exit."""
    host = cluster.hosts[0]
    start_command = f"{drop_retention_command(host)}; {START}; sleep 100"
    run = cluster.launch(*ARGUMENTS, "--broker-ids", "1", "--start-command", start_command)
    wait_for("broker 1 is started", lambda: host.call_times(START), timeout=90)
    time.sleep(70)  # enough for the broker to start, and for its first retention pass
    assert count_records_after_election(cluster) == RECORDS

    result = run.finish(timeout=200)

    assert result.exit_code == ExitCode.BROKER_DOWN, result.output
    assert result.code == LOSES_DATA, result.output
    assert not host.is_up()


def test_zookeeper_broker_with_jmxproxy_is_stopped_if_it_loses_its_retention(lab_cache, tmp_path):
    """The upgrade deletes broker 1's retention setting, and the broker starts without it. The tool
    must stop the broker before Kafka's default retention deletes the ten-day-old records."""
    lab = lab_cache.hold(object(), Lab)
    write_old_records(lab)
    host = lab.hosts[0]
    # Disable the check of the file, so that the tool only notices the change after the start.
    host.service.reads_configuration = False

    result = lab.run(
        *ARGUMENTS, "--broker-ids", "1", "--while-stopped", drop_retention_command(host)
    )

    assert_nothing_is_lost(lab, result, tmp_path)


def allow_long_pauses(lab):
    """Give the brokers a ZooKeeper session of 40 s, from their next start."""
    (server,) = lab.ensemble
    server.stop()
    server.config.write_text(f"{server.config.read_text()}maxSessionTimeout=40000\n")
    server.start()
    for host in lab.hosts:
        text = properties(host).read_text()
        properties(host).write_text(
            text.replace("session.timeout.ms=6000", "session.timeout.ms=40000")
        )
    lab.wait_healthy()


def test_broker_without_its_retention_is_stopped_although_it_has_no_metadata_yet(
    lab_cache, tmp_path
):
    """Broker 1 starts without its retention setting. The controller is frozen until 10 s after the
    broker has registered, so the broker lists no topics. The tool must not conclude that no topic
    is at risk."""
    lab = lab_cache.hold(object(), Lab)
    allow_long_pauses(lab)
    write_old_records(lab)
    host = lab.hosts[0]
    host.service.hold = START
    run = lab.launch(*ARGUMENTS, "--broker-ids", "1")
    wait_for("broker 1 has stopped", lambda: host.call_times(START), timeout=90)
    properties(host).write_text(properties(host).read_text().replace(RETENTION, ""))

    def active_controllers():
        return [other for other in lab.hosts[1:] if other.metric(ACTIVE_CONTROLLERS)]

    wait_for("another broker is the controller", active_controllers, timeout=30)
    (controller,) = active_controllers()
    controller.freeze()
    host.service.hold = None
    wait_for("broker 1 has registered", lambda: 1 in lab.registered(), timeout=60)
    time.sleep(10)
    controller.thaw()

    assert_nothing_is_lost(lab, run.finish(timeout=200), tmp_path)


def test_broker_in_a_container_is_stopped_if_it_loses_its_retention(lab_cache, tmp_path):
    """The upgrade deletes broker 1's retention setting, so Kafka's default would delete the
    ten-day-old records. The run must abort with the broker stopped and every record intact."""
    if reason := why_no_containers():
        pytest.skip(reason)
    lab = lab_cache.hold(object(), ContainerLab)
    write_old_records(lab)
    commands = ("--stop-command", "podman stop kafka", "--start-command", "podman start kafka")
    upgrade = ("--broker-ids", "1", "--while-stopped", drop_retention_command(lab.hosts[0]))

    result = lab.run(*ARGUMENTS, *commands, *upgrade)

    assert_nothing_is_lost(lab, result, tmp_path)


def test_retry_is_refused_after_the_broker_was_started_externally(cluster, tmp_path):
    """An upgrade deletes broker 1's retention setting, so the tool leaves the broker stopped. The
    test starts the broker anyway, and Kafka deletes its old records. A second run must be refused,
    and print recovery steps. Those steps restore every record from the other replicas."""
    host = cluster.hosts[0]
    arguments = (
        *ARGUMENTS,
        "--elect-preferred-leaders",
        "--while-stopped",
        drop_retention_command(host),
    )
    assert cluster.run(*arguments).exit_code == ExitCode.BROKER_DOWN

    host.start()
    wait_for(
        "records are deleted",
        lambda: "due to log retention time" in host.log.read_text(),
        timeout=90,
    )
    retry = cluster.run(*arguments, timeout=400)
    print(retry.output)
    follow_recovery_steps(cluster, retry, tmp_path)
    assert count_records_after_election(cluster) == RECORDS
    assert retry.exit_code == ExitCode.REFUSED
    assert retry.code == LOSES_DATA

    # The next run reports that the problem is resolved, and later runs no longer mention it.
    result = cluster.run(*ARGUMENTS, "--broker-ids", "2")
    assert result.exit_code == 0, result.output
    assert "has been resolved" in result.output, result.output
    assert "earlier run" not in cluster.run(*ARGUMENTS, "--dry-run").output


def test_roll_is_refused_until_a_deleted_setting_is_restored(cluster):
    """The test deletes the retention setting from broker 1's properties file, and then does the
    same with log.dirs. In both cases, a restart would apply Kafka's default and lose data. The tool
    must refuse the roll, and name the deleted line."""
    host = cluster.hosts[0]
    original_text = properties(host).read_text()
    pids = cluster.pids()
    for line in (RETENTION, f"log.dirs={host.directory}/data\n"):
        properties(host).write_text(original_text.replace(line, ""))
        result = cluster.run(*ARGUMENTS)
        assert result.exit_code == ExitCode.REFUSED, result.output
        assert f"`{line.strip()}` is gone" in result.output, result.output
    assert cluster.pids() == pids

    # With the file restored, the check passes, even for a roll with a command and a reboot.
    properties(host).write_text(original_text)
    result = cluster.run(*ARGUMENTS, "--while-stopped", "true", "--reboot", timeout=400)
    assert result.exit_code == 0
    assert "[configuration-unchecked]" not in result.stderr
