"""Rolls of real nodes in podman containers."""

import json
import os
import shlex
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.clusters.lab_rolls import (
    QUICK_CHECKS,
    ROLL_TIMEOUT,
    followers_of,
    leader_of,
    roll,
)
from tests.support.readers.manual import recipe_block

from .cache import LabCache
from .command import ExitCode
from .containers import ContainerLab, why_no_containers

START = ("--start-command", "podman start kafka")
COMMANDS = ("--stop-command", "podman stop kafka", *START)
INVALID_SETTING = "min.insync.replicas=two\n"
KAFKA_ERROR = "Invalid value two for configuration min.insync.replicas"

pytestmark = pytest.mark.xdist_group("containers")


@pytest.fixture
def container_lab(lab_cache: LabCache) -> ContainerLab:
    if reason := why_no_containers():
        pytest.skip(reason)
    return lab_cache.hold("containers", ContainerLab)


@pytest.fixture
def properties(container_lab: ContainerLab) -> Iterator[Path]:
    """The properties file of node 2 on its host, which is restored after the test."""
    file = container_lab.host(2).directory / "server.properties"
    text = file.read_text()
    yield file
    file.write_text(text)


def stopped_cleanly(report: Path) -> list[bool | None]:
    return [broker["stopped_cleanly"] for broker in json.loads(report.read_text())["brokers"]]


def test_containers_are_restarted_one_at_a_time_with_controlled_shutdowns(
    container_lab: ContainerLab, tmp_path: Path
) -> None:
    for host in container_lab.hosts:
        host.service.reads_configuration = True
    report = tmp_path / "report.json"

    result = roll(container_lab, *COMMANDS, "--roles", "all", "--report", str(report))

    assert result.exit_code == 0, result.output
    assert container_lab.observer.nodes_with_new_pid() == [1, 2, 3]
    assert container_lab.observer.max_down_at_once() == 1
    assert stopped_cleanly(report) == [True] * 3

    for code in ("stop-timeout-short", "stop-loses-data"):
        assert f"[{code}]" not in result.output
    assert "did not check the configuration" not in result.output
    assert "no setting of brokers 1-3 differs" in result.output


def test_upgrade_that_keeps_the_properties_file_succeeds(container_lab: ContainerLab) -> None:
    """`true` stands in for an upgrade that changes no file. The roll must succeed without reporting
    the container's configuration as unchecked."""
    # Run the real configuration check, which the lab skips by default.
    container_lab.host(2).service.reads_configuration = True

    result = roll(container_lab, *COMMANDS, "--broker-ids", "2", "--while-stopped", "true")

    assert result.exit_code == 0, result.output
    assert "[configuration-unchecked]" not in result.stderr
    assert container_lab.observer.nodes_with_new_pid() == [2]


def test_log_directory_that_only_the_container_can_reach_is_checked_for_a_reboot(
    container_lab: ContainerLab,
) -> None:
    """Like a named volume in the engine's private directory, its path on the host leads nowhere."""
    host = container_lab.host(2)
    host.service.reads_configuration = True
    data = host.directory / "data"
    moved = data.rename(host.directory / "moved")
    try:
        result = roll(container_lab, *COMMANDS, "--broker-ids", "2", "--dry-run", "--reboot")
    finally:
        moved.rename(data)

    assert result.exit_code == 0, result.output
    assert "did not check the log directories" not in result.output


def test_documented_podman_commands_restart_a_broker(container_lab: ContainerLab) -> None:
    arguments = shlex.split(recipe_block("podman stop", "containers.rst"))
    commands = arguments[arguments.index("--stop-command") :]

    result = roll(container_lab, *commands, "--broker-ids", "2")

    assert result.exit_code == 0, result.output
    assert "[stop-timeout-short]" not in result.output, result.output
    assert container_lab.observer.nodes_with_new_pid() == [2]


def test_broken_setting_stops_no_broker(container_lab: ContainerLab, properties: Path) -> None:
    """Broker 2's properties file is replaced by one with an invalid setting. The running container
    still sees the old file, but its next start would use the new one, so the roll is refused."""
    # Run the real configuration check, which the lab skips by default.
    container_lab.host(2).service.reads_configuration = True
    edited_file = properties.with_suffix(".new")
    edited_file.write_text(properties.read_text() + INVALID_SETTING)
    edited_file.replace(properties)
    pids = container_lab.pids()

    result = roll(container_lab, *COMMANDS)

    assert result.exit_code == ExitCode.REFUSED, result.output
    assert "[configuration-broken]" in result.output, result.output
    assert KAFKA_ERROR in result.stderr
    assert container_lab.pids() == pids
    assert container_lab.observer.max_down_at_once() == 0


def test_empty_mounted_file_stops_no_broker(container_lab: ContainerLab, properties: Path) -> None:
    container_lab.host(2).service.reads_configuration = True
    properties.write_text("")

    result = roll(container_lab, *COMMANDS)

    assert result.exit_code == ExitCode.REFUSED, result.output
    assert result.output.count("server.properties is empty") == 1, result.output
    assert container_lab.observer.max_down_at_once() == 0


def test_kill_and_the_errors_of_a_failed_start_are_reported(
    container_lab: ContainerLab, properties: Path, tmp_path: Path
) -> None:
    """The stop command is `podman kill`, which leaves broker 2 no time for a controlled shutdown.
    An invalid setting then keeps the broker from starting. The tool must warn about the stop
    command, report the kill, and quote Kafka's error."""
    properties.write_text(properties.read_text() + INVALID_SETTING)
    report = tmp_path / "report.json"

    result = roll(
        container_lab,
        *("--stop-command", "podman kill kafka", *START),
        *("--broker-ids", "2", "--no-configuration-check", "--unhealthy-time-limit", "40"),
        *("--report", str(report)),
    )

    assert result.exit_code == ExitCode.BROKER_DOWN, result.output

    for code in ("stop-timeout-short", "killed-while-stopping"):
        assert f"[{code}]" in result.output, result.output
    assert False in stopped_cleanly(report)
    assert KAFKA_ERROR in result.output, result.output


def test_temporary_container_needs_a_start_that_runs_a_new_one(
    container_lab: ContainerLab, lab_cache: LabCache, tmp_path: Path
) -> None:
    """Broker 2 runs in a container from `run --rm`, which its stop deletes."""
    lab_cache.discard_after_test()
    host = container_lab.host(2)
    run = ["run", "--detach", "--rm", *host.create_arguments]
    host.stop()
    host.podman("rm", "kafka")
    host.podman(*run)
    container_lab.wait_healthy()
    pid = host.pid

    result = roll(container_lab, *COMMANDS, "--broker-ids", "2")

    assert result.exit_code == ExitCode.REFUSED, result.output
    assert "[command-cannot-work]" in result.stderr
    assert host.pid == pid

    script = tmp_path / "run-kafka"
    script.write_text(f"#!/bin/sh\nexec podman {shlex.join(run)}\n")
    script.chmod(0o755)
    result = roll(container_lab, *COMMANDS, "--start-command", str(script), "--broker-ids", "2")

    assert result.exit_code == 0, result.output
    assert "[command-cannot-work]" not in result.output


def test_second_restart_by_the_restart_policy_stops_the_roll(
    container_lab: ContainerLab, lab_cache: LabCache
) -> None:
    """Nothing on the host shows why podman has started a container again."""
    lab_cache.discard_after_test()
    followers = followers_of(container_lab)  # the leader is restarted last
    for host in followers:
        host.stop()
        host.podman("rm", "kafka")
        host.podman("run", "--detach", "--restart=on-failure", *host.create_arguments)
        container_lab.wait_healthy()
    leader = leader_of(container_lab)
    leader_pid = leader.pid

    run = container_lab.launch(*QUICK_CHECKS, *COMMANDS, "--check-count", "20")
    for host in followers:
        run.wait_for(f"({host.address}): is back", ROLL_TIMEOUT)
        os.kill(host.pid, signal.SIGKILL)
    result = run.finish(ROLL_TIMEOUT)

    assert result.exit_code == ExitCode.ENDED_EARLY, result.output
    assert result.code == "broker-failed-again"
    assert result.stderr.count("[broker-restarted-by-others]") == 1
    assert leader.pid == leader_pid


def test_disk_over_the_volume_of_a_running_container_is_refused(
    container_lab: ContainerLab, tmp_path: Path
) -> None:
    """The container keeps the directory below the disk, which is an empty overlay here."""
    data = container_lab.host(2).directory / "data"
    for name in "ab":
        (tmp_path / name).mkdir()
    assert roll(container_lab, *COMMANDS, "--dry-run").exit_code == 0
    options = f"lowerdir={tmp_path}/a:{tmp_path}/b"
    subprocess.run(["mount", "-t", "overlay", "-o", options, "none", data], check=True)
    try:
        result = roll(container_lab, *COMMANDS, "--dry-run")
    finally:
        subprocess.run(["umount", data], check=True)

    assert result.exit_code == ExitCode.REFUSED, result.output
    assert f"a disk was mounted at {data} after" in result.stderr
    assert result.stderr.count("[restart-loses-data]") == 1
