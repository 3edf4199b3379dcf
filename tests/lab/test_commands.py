"""The outcome of a run when --while-stopped, --reboot or --check-command fails, hangs, or loses its
connection."""

import signal
import time
from pathlib import Path

import pytest

from tests.support.clusters.lab_rolls import QUICK_CHECKS, ROLL_TIMEOUT, STEP_TIMEOUT, roll

from .cache import LabCache
from .command import ExitCode
from .daemon import wait_for
from .fault_matrix_run import START
from .host_scripts.process import LAUNCH_SCRIPT
from .jars import fetch_jars
from .kraft import KraftLab


@pytest.mark.parametrize(
    ("command", "extra_arguments", "expected_error"),
    [
        (
            "echo no such package >&2; exit 100",
            (),
            "exited with code 100, and printed: no such pack",
        ),
        ("sleep 600", ("--task-timeout", "5"), "did not finish within "),
    ],
)
def test_broker_is_started_even_if_the_while_stopped_command_fails(
    kraft_lab: KraftLab, command: str, extra_arguments: tuple[str, ...], expected_error: str
) -> None:
    result = roll(kraft_lab, "--while-stopped", command, *extra_arguments)

    assert result.exit_code == ExitCode.ENDED_EARLY, result.output
    assert result.code == "task-failed", result.output
    assert f"`{command}` failed on {kraft_lab.hosts[0].address}: " in result.last_message
    assert expected_error in result.last_message
    assert kraft_lab.observer.restarted() == [1]
    assert "--while-stopped" in result.commands[-1]


@pytest.mark.parametrize(
    ("mode", "expected_error"),
    [("nothing", "the host has not rebooted "), ("fail", "Failed to reboot"), ("normal", "")],
)
def test_broker_is_started_whether_or_not_its_host_reboots(
    kraft_lab: KraftLab, mode: str, expected_error: str
) -> None:
    """The host's `reboot` command succeeds without rebooting ("nothing"), fails, or works
    ("normal"). The broker is started in each case, but the run succeeds only after a reboot."""
    kraft_lab.hosts[0].service.reboot_mode = mode

    result = roll(kraft_lab, "--reboot", "--broker-ids", "1", "--task-timeout", "10")

    assert result.exit_code == (ExitCode.ENDED_EARLY if expected_error else 0), result.output
    assert expected_error in result.last_message
    assert kraft_lab.observer.restarted() == [1]


def test_start_waits_for_an_upgrade_command_whose_connection_was_lost(
    kraft_lab: KraftLab, tmp_path: Path
) -> None:
    host = kraft_lab.hosts[0]
    start_marker = tmp_path / "begun"
    finish_time_file = tmp_path / "ended"
    upgrade = f"touch {start_marker}; sleep 8; date +%s.%N > {finish_time_file}"
    upgrade += "; echo broken; exit 7"
    run = kraft_lab.launch(*QUICK_CHECKS, "--while-stopped", upgrade)
    wait_for("the upgrade has begun", start_marker.exists, STEP_TIMEOUT)
    host.sshd.drop_connections()

    result = run.finish(ROLL_TIMEOUT)

    assert result.exit_code == ExitCode.ENDED_EARLY, result.output
    assert result.code == "task-failed", result.output
    assert "exited with code 7, and printed: broken" in result.last_message
    upgrade_finished_at = float(finish_time_file.read_text())
    assert upgrade_finished_at < host.call_times(START)[0]
    assert kraft_lab.observer.restarted() == [1]


@pytest.mark.parametrize(
    ("command", "expected_error"),
    [
        ("echo the lag is 5000; false", "the lag is 5000"),
        ("sleep 600", "was still running after 30 s"),
    ],
)
def test_no_broker_is_stopped_while_the_check_command_fails(
    kraft_lab: KraftLab, command: str, expected_error: str
) -> None:
    result = roll(kraft_lab, "--check-command", command, "--unhealthy-time-limit", "5")

    assert result.exit_code == ExitCode.REFUSED, result.output
    assert result.code == "cluster-not-healthy", result.output
    assert (
        f"--check-command: {expected_error}" in result.output
        or f"it {expected_error}" in result.output
    )
    assert kraft_lab.observer.downs() == []


def test_impossible_downgrade_is_reported_before_the_start(
    kraft_lab: KraftLab, lab_cache: LabCache
) -> None:
    """Broker 1 is downgraded from Kafka 4.4 to 4.1, which cannot read the cluster's newer metadata
    format. The tool must warn before it tries the start, and name the version to reinstall."""
    host = kraft_lab.hosts[0]
    arguments = ("--unhealthy-time-limit", "20", "--broker-ids", "1")
    lab_cache.discard_after_test()  # broker 1 is left with jars that cannot start
    old_jars = fetch_jars("4.1").directory
    new_jars = fetch_jars("4.4").directory
    # A symlink to a directory of jars stands in for the installed package.
    (host.directory / "kafka").symlink_to(new_jars)
    launcher = host.directory / LAUNCH_SCRIPT
    launcher.write_text(
        launcher.read_text().replace(f"'{new_jars}/*'", f"'{host.directory}/kafka/*'")
    )
    # This first roll restarts the broker, so that it loads Kafka 4.4 through the symlink.
    assert roll(kraft_lab, *arguments).exit_code == 0

    result = roll(
        kraft_lab, *arguments, "--while-stopped", f"ln -sfn {old_jars} {host.directory}/kafka"
    )

    assert result.exit_code == ExitCode.BROKER_DOWN, result.output
    assert result.code == "kafka-too-old", result.output
    assert "Reinstall Kafka 4.4.0" in result.last_message
    assert result.output.index("[kafka-too-old]") < result.output.rindex("starting it")


def test_failing_notify_command_does_not_delay_the_guard(kraft_lab: KraftLab) -> None:
    """After a second Ctrl-C, the run retries the page for 30 s. The guard starts the broker 15 s
    after its connection has closed."""
    host = kraft_lab.hosts[0]
    host.service.start_mode = ["fail", "normal"]
    run = kraft_lab.launch(*QUICK_CHECKS, "--broker-ids=1", "--notify=false")
    run.wait_for("[start-failed]", STEP_TIMEOUT)
    run.send(signal.SIGINT)
    time.sleep(2)
    run.send(signal.SIGINT)

    wait_for("the guard starts it", lambda: len(host.call_times(START)) == 2, timeout=STEP_TIMEOUT)

    assert run.is_running()
    assert run.finish(ROLL_TIMEOUT).exit_code == ExitCode.BROKER_DOWN
