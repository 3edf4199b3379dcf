"""Rolls of real nodes in podman containers."""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.clusters.lab_rolls import roll
from tests.support.readers.manual import recipe_block

from .cache import LabCache
from .containers import ContainerLab, why_no_containers

START = ("--start-command", "podman start kafka")
COMMANDS = ("--stop-command", "podman stop kafka", *START)
BROKEN = "min.insync.replicas=two\n"
REJECTION = "Invalid value two for configuration min.insync.replicas"

pytestmark = pytest.mark.xdist_group("containers")


@pytest.fixture
def container_lab(slot: LabCache) -> ContainerLab:
    if reason := why_no_containers():
        pytest.skip(reason)
    return slot.hold("containers", ContainerLab)


@pytest.fixture
def properties(container_lab: ContainerLab) -> Iterator[Path]:
    """The properties file of node 2 on its host, which is restored after the test."""
    file = container_lab.host(2).directory / "server.properties"
    text = file.read_text()
    yield file
    file.write_text(text)


def stopped_cleanly(report: Path) -> list[bool | None]:
    return [broker["stopped_cleanly"] for broker in json.loads(report.read_text())["brokers"]]


def test_a_plain_roll_finishes(container_lab: ContainerLab, tmp_path: Path) -> None:
    for host in container_lab.hosts:
        host.service.reads_configuration = True
    report = tmp_path / "report.json"
    finished = roll(container_lab, *COMMANDS, "--roles", "all", "--report", str(report))
    assert finished.exit_code == 0, finished.output
    assert container_lab.observer.new_jvms() == [1, 2, 3]
    assert container_lab.observer.most_down() == 1
    assert stopped_cleanly(report) == [True] * 3
    for code in ("stop-timeout-short", "stop-loses-data"):
        assert f"[{code}]" not in finished.output
    assert "did not check the configuration" not in finished.output
    assert "no setting of brokers 1-3 differs" in finished.output


def test_an_upgrade_that_keeps_the_file_finishes(container_lab: ContainerLab) -> None:
    container_lab.host(2).service.reads_configuration = True
    finished = roll(container_lab, *COMMANDS, "--broker-ids", "2", "--while-stopped", "true")
    assert finished.exit_code == 0, finished.output
    assert "[configuration-unchecked]" not in finished.stderr
    assert container_lab.observer.new_jvms() == [2]


def test_the_commands_of_the_recipe_work(container_lab: ContainerLab) -> None:
    words = shlex.split(recipe_block("podman stop", "containers.rst"))
    commands = words[words.index("--stop-command") :]
    finished = roll(container_lab, *commands, "--broker-ids", "2")
    assert finished.exit_code == 0 and "[stop-timeout-short]" not in finished.output, (
        finished.output
    )
    assert container_lab.observer.new_jvms() == [2]


def test_a_broken_setting_stops_no_broker(container_lab: ContainerLab, properties: Path) -> None:
    """The file is replaced, as by an editor, so the running container still sees the old one."""
    container_lab.host(2).service.reads_configuration = True
    edited = properties.with_suffix(".new")
    edited.write_text(properties.read_text() + BROKEN)
    edited.replace(properties)
    pids = container_lab.pids()
    finished = roll(container_lab, *COMMANDS)
    assert finished.exit_code == 3 and "[configuration-broken]" in finished.output, finished.output
    assert REJECTION in finished.stderr
    assert container_lab.pids() == pids and container_lab.observer.most_down() == 0


def test_a_kill_and_the_errors_of_a_failed_start_are_reported(
    container_lab: ContainerLab, properties: Path, tmp_path: Path
) -> None:
    properties.write_text(properties.read_text() + BROKEN)
    report = tmp_path / "report.json"
    finished = roll(
        container_lab,
        *("--stop-command", "podman kill kafka", *START),
        *("--broker-ids", "2", "--no-configuration-check", "--unhealthy-time-limit", "40"),
        *("--report", str(report)),
    )
    assert finished.exit_code == 5, finished.output
    for code in ("stop-timeout-short", "killed-while-stopping"):
        assert f"[{code}]" in finished.output, finished.output
    assert False in stopped_cleanly(report)
    assert REJECTION in finished.output, finished.output
