"""The outcome of a run when --while-stopped, --reboot or --check-command fails, hangs, or loses its
connection."""

from pathlib import Path

import pytest

from tests.support.clusters.lab_rolls import MOMENT_TIMEOUT, QUICK_CHECKS, ROLL_TIMEOUT, roll

from .daemon import wait_for
from .fault_matrix_run import START
from .host_scripts.process import LAUNCH
from .jars import fetch_jars
from .kraft import KraftLab

pytestmark = pytest.mark.quick


@pytest.mark.parametrize(
    ("command", "more", "why"),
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
    kraft_lab: KraftLab, command: str, more: tuple[str, ...], why: str
) -> None:
    finished = roll(kraft_lab, "--while-stopped", command, *more)
    assert (finished.exit_code, finished.code) == (4, "task-failed"), finished.output
    assert f"`{command}` failed on {kraft_lab.hosts[0].address}: " in finished.last_message
    assert why in finished.last_message
    assert kraft_lab.observer.restarted() == [1] and "--while-stopped" in finished.commands[-1]


@pytest.mark.parametrize(
    ("mode", "why"),
    [("nothing", "the host has not rebooted "), ("fail", "Failed to reboot"), ("normal", "")],
)
def test_a_broker_is_started_though_its_host_does_not_reboot(
    kraft_lab: KraftLab, mode: str, why: str
) -> None:
    kraft_lab.hosts[0].service.reboot_mode = mode
    finished = roll(kraft_lab, "--reboot", "--broker-ids", "1", "--task-timeout", "10")
    assert finished.exit_code == (4 if why else 0), finished.output
    assert why in finished.last_message and kraft_lab.observer.restarted() == [1]


def test_an_upgrade_whose_connection_breaks_ends_before_the_broker_is_started(
    kraft_lab: KraftLab, tmp_path: Path
) -> None:
    first, begun, ended = kraft_lab.hosts[0], tmp_path / "begun", tmp_path / "ended"
    upgrade = f"touch {begun}; sleep 8; date +%s.%N > {ended}"
    run = kraft_lab.launch(*QUICK_CHECKS, "--while-stopped", upgrade)
    wait_for("the upgrade has begun", begun.exists, MOMENT_TIMEOUT)
    first.sshd.cut()
    finished = run.finish(ROLL_TIMEOUT)
    assert (finished.exit_code, finished.code) == (4, "task-failed"), finished.output
    assert "the connection was lost" in finished.last_message
    assert float(ended.read_text()) < first.called(START)[0]
    assert kraft_lab.observer.restarted() == [1]


@pytest.mark.parametrize(
    ("command", "why"),
    [
        ("echo the lag is 5000; false", "the lag is 5000"),
        ("sleep 600", "was still running after 30 s"),
    ],
)
def test_no_broker_is_stopped_while_the_check_command_fails(
    kraft_lab: KraftLab, command: str, why: str
) -> None:
    finished = roll(kraft_lab, "--check-command", command, "--unhealthy-time-limit", "5")
    assert (finished.exit_code, finished.code) == (3, "cluster-not-healthy"), finished.output
    assert f"--check-command: {why}" in finished.output or f"it {why}" in finished.output
    assert kraft_lab.observer.downs() == []


def test_impossible_downgrade_is_reported_before_the_start(
    kraft_lab: KraftLab,
) -> None:
    """A symlink to a directory of jars stands in for the installed package."""
    host, run = kraft_lab.hosts[0], ("--unhealthy-time-limit", "20", "--broker-ids", "1")
    old, new = (fetch_jars(one).folder for one in ("4.1", "4.4"))
    (host.directory / "kafka").symlink_to(new)
    launch = host.directory / LAUNCH
    launch.write_text(launch.read_text().replace(f"'{new}/*'", f"'{host.directory}/kafka/*'"))
    assert roll(kraft_lab, *run).exit_code == 0
    finished = roll(kraft_lab, *run, "--while-stopped", f"ln -sfn {old} {host.directory}/kafka")
    assert (finished.exit_code, finished.code) == (5, "kafka-too-old"), finished.output
    assert "Reinstall Kafka 4.4.0" in finished.last_message
    assert finished.output.index("[kafka-too-old]") < finished.output.rindex("starting it")
