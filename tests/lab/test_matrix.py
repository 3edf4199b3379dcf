"""Inject every fault at every runbook step, and compare the observed outcome with the matrix."""

import re
import shlex
import subprocess
import time
from collections.abc import Sequence
from itertools import product
from pathlib import Path

import pytest

from .base import BaseLab
from .broker import RUNNING, STATE
from .cache import on_labs
from .command import CompletedRun
from .fault_matrix_run import FAULTS, KRAFT_FAULTS, OTHER, STOP, LabScene, play
from .fault_matrix_run import QUICK as ARGUMENTS
from .host import Host
from .host_scripts.process import wait_until
from .kraft import KraftLab
from .lab import Lab
from .matrix import (
    KRAFT_QUICK,
    KRAFT_TABLE,
    QUICK,
    TABLE,
    Cell,
    Outcome,
    Step,
    cells,
    without_sense,
    words,
)
from .observer import Down, covers
from .terminal import LiveRun, last_words

SETTLED = 60.0  # s to wait for the effects of the fault, the run or a guard
MOMENT = 1.0  # s for which the final state must remain stable
LOCK_DIES = 20.0  # s to wait for a killed run's session to expire
BACK = 60.0  # s, for a broker that is started by hand
START_LINE = re.compile(r"ssh [^']* '[^']* start'")
UNTOUCHED = (2, 3, 6)
DOWN = 5
KILLED = -9


def marked(table: str, quick: Sequence[str]) -> list[object]:
    return [
        pytest.param(cell, id=cell.name, marks=[pytest.mark.quick] if cell.name in quick else [])
        for cell in cells(table)
    ]


@pytest.mark.parametrize("cell", marked(TABLE, QUICK.split()))
def test_a_fault_at_a_step_ends_as_written(lab: Lab, tmp_path: Path, cell: Cell) -> None:
    scene, finished = play(lab, tmp_path, cell)
    it_ended_as_written(scene, finished)


# These cells need JMXProxy to hold the run at their step.
OF_JMXPROXY = "metrics-stale-between ssh-refused-first-wait"
# The quick cells, plus a few that depend heavily on how a broker's state is detected.
OF_OTHER_SOURCES = [
    *(name for name in QUICK.split() if name not in OF_JMXPROXY.split()),
    "other-killed-pre-stop",
    "other-frozen-stop",
    "start-fails-post-stop",
]


@on_labs("lab", {"agents": "new"})
@pytest.mark.parametrize("source", ["jolokia", "prometheus"])
@pytest.mark.parametrize("name", OF_OTHER_SOURCES)
def test_fault_has_the_expected_outcome_with_each_metrics_source(
    lab: Lab, tmp_path: Path, name: str, source: str
) -> None:
    (cell,) = [cell for cell in cells(TABLE) if cell.name == name]
    for host in lab.hosts:
        host.jmxproxy.stop()
    scene, finished = play(lab, tmp_path, cell, "--metrics", source)
    it_ended_as_written(scene, finished, "--metrics", source)


@pytest.mark.parametrize("cell", marked(KRAFT_TABLE, KRAFT_QUICK.split()))
def test_a_fault_at_a_step_of_a_kraft_roll_ends_as_written(
    kraft_lab: KraftLab, tmp_path: Path, cell: Cell
) -> None:
    scene, finished = play(kraft_lab, tmp_path, cell)
    it_ended_as_written(scene, finished)


def it_ended_as_written(scene: LabScene, finished: CompletedRun, *more: str) -> None:
    """Check the outcome against the matrix, and check the invariants that apply to every run."""
    lab, cell = scene.lab, scene.cell
    settled = wait_until(lambda: seen(lab, finished) in cell.outcomes, SETTLED, 0.1)
    time.sleep(MOMENT)
    ending = seen(lab, finished)
    assert settled and ending in cell.outcomes, story(scene, finished)
    assert no_stop_made_two_down(scene), story(scene, finished)
    assert no_broker_is_down_without_a_word(scene, finished), story(scene, finished)
    if finished.exit_code in UNTOUCHED:
        assert lab.service_calls() == [], story(scene, finished)
    if isinstance(scene.run, LiveRun) and finished.exit_code != KILLED:
        assert scene.run.problem == "", story(scene, finished)
    if finished.exit_code == KILLED and ending.down:
        a_new_run_takes_no_second_broker_down(scene, *more)
    lab.clear_faults()
    for controller in lab.controllers:
        controller.start()
    if finished.exit_code == DOWN:
        the_last_line_starts_the_brokers(scene, finished, ending)


@pytest.mark.parametrize(
    ("table", "faults"), [(TABLE, set(FAULTS)), (KRAFT_TABLE, set(KRAFT_FAULTS))]
)
def test_no_combination_of_a_step_and_a_fault_is_missing(table: str, faults: set[str]) -> None:
    named = {(step, fault) for step, fault, _ in words(table)}
    assert named == set(product(Step, faults))
    assert len(cells(table)) + len(without_sense(table)) == len(Step) * len(faults)


@pytest.mark.parametrize(("table", "quick"), [(TABLE, QUICK), (KRAFT_TABLE, KRAFT_QUICK)])
def test_quick_cells_exist_in_the_matrix(table: str, quick: str) -> None:
    assert set(quick.split()) <= {cell.name for cell in cells(table)}


def test_a_stop_while_another_broker_is_down_is_found() -> None:
    two_is_down = Down(2, 5, 8)
    assert second_downs([(1, 6)], [two_is_down]) == [(1, two_is_down)]
    assert second_downs([(1, 4), (1, 8), (2, 6)], [two_is_down]) == []
    assert second_downs([(1, 60)], [Down(2, 5, None)]) != []


def test_wrapped_final_lines_on_a_terminal_are_rejoined() -> None:
    written = (
        "\x1b[1Aarea\x1b[K\r\n\x1b[J12:00:01 news\r\n"
        "\x1b[1;31mkafka-rolling-restart: broker 1 is\r\n"
        "DOWN [broker-down]\x1b[0m\r\nssh n1 'a command' that is long\r\n"
    )
    assert last_words(written) == [
        "kafka-rolling-restart: broker 1 is DOWN [broker-down]",
        "ssh n1 'a command' that is long",
    ]
    assert last_words("12:00:01 all brokers were restarted [done]\r\n") == []


def seen(lab: BaseLab, finished: CompletedRun) -> Outcome:
    """Return the observed outcome. Controllers are left out, because only faults restart them."""
    brokers = [host.id for host in lab.hosts]
    back = tuple(number for number in lab.observer.restarted() if number in brokers)
    down = {down.id for down in lab.observer.downs() if down.until is None}
    return Outcome(finished.exit_code, back, tuple(sorted(down)))


def no_stop_made_two_down(scene: LabScene) -> bool:
    """Return whether every stop command ran while no other broker was down or hit by the fault."""
    struck = [Down(number, since, None) for number, since in scene.struck.items()]
    stopped = [(host.id, moment) for host in scene.lab.hosts for moment in stops(host)]
    return not second_downs(stopped, [*scene.lab.observer.downs(), *struck])


def second_downs(
    stopped: Sequence[tuple[int, float]], downs: Sequence[Down]
) -> list[tuple[int, Down]]:
    return [
        (number, down)
        for number, moment in stopped
        for down in downs
        if down.id != number and covers(down, moment)
    ]


def stops(host: Host) -> list[float]:
    """List when (monotonic s) the stop command was called on a host."""
    lead = time.time() - time.monotonic()
    return [moment - lead for moment in host.called(STOP)]


def no_broker_is_down_without_a_word(scene: LabScene, finished: CompletedRun) -> bool:
    """Return whether every broker that the run stopped is up again, unless the exit code already
    alerts the operator."""
    ours = [host.id for host in scene.lab.hosts if host.called(STOP)]
    down = seen(scene.lab, finished).down
    return finished.exit_code in (DOWN, KILLED) or not any(number in down for number in ours)


def a_new_run_takes_no_second_broker_down(scene: LabScene, *more: str) -> None:
    """Check that the run after a killed run is refused, first because of the stale lock and then
    because the cluster is unhealthy."""
    before = scene.lab.service_calls()
    arguments = [*ARGUMENTS, *more, "--broker-ids", "2", "--unhealthy-time-limit", "3"]
    deadline = time.monotonic() + LOCK_DIES
    while (finished := scene.lab.run(*arguments)).exit_code == 6 and time.monotonic() < deadline:
        assert scene.lab.service_calls() == before
    assert finished.exit_code == 3, story(scene, finished)
    assert scene.lab.service_calls() == before, story(scene, finished)


def the_last_line_starts_the_brokers(
    scene: LabScene, finished: CompletedRun, ending: Outcome
) -> None:
    """Check that the final message names the brokers that may be down, and that the suggested
    commands bring them back. For a broker whose process is running, the tool suggests a status
    command instead."""
    ours = [number for number in ending.down if number != OTHER] or [scene.cell.in_hand]
    lines = [line for line in finished.commands if START_LINE.fullmatch(line)]
    for host in (scene.lab.hosts[number - 1] for number in ours):
        mine = [line for line in lines if f" {host.address} '" in line]
        assert f"broker {host.id}" in finished.last_message, story(scene, finished)
        if mine:
            bring_back(scene, host, mine[0])
        elif not (host.is_up() and wait_until(lambda host=host: is_back(host), BACK)):
            bring_back(scene, host, start_for_later(finished, host))


def start_for_later(finished: CompletedRun, host: Host) -> str:
    """Return the command suggested for after the start is fixed, or if the new process exits."""
    before = rf"{host.address}\): .*(?:start it|If that process exits, run)"
    found = re.findall(rf"{before}: `({START_LINE.pattern})`", finished.stderr)
    assert len(found) == 1, finished.output
    return found[0]


def bring_back(scene: LabScene, host: Host, line: str) -> None:
    """Run a suggested start command. Repeat it, as an operator would, if the old process had not
    exited yet."""
    program, *words = shlex.split(line)
    command = [program, "-o", "BatchMode=yes", *words]
    deadline = time.monotonic() + BACK
    while not is_back(host):
        assert time.monotonic() < deadline, f"`{line}` did not bring broker {host.id} back"
        subprocess.run(command, check=True, timeout=BACK, capture_output=True)
        wait_until(lambda: is_back(host) or not host.is_up(), SETTLED, 0.2)


def is_back(host: Host) -> bool:
    return host.metric(STATE) == RUNNING


def story(scene: LabScene, finished: CompletedRun) -> str:
    """Return the assertion message for a failed cell, with everything that was observed."""
    written = " or ".join(map(str, scene.cell.outcomes))
    calls = [
        f"  {host.id}: {call}"
        for host in scene.lab.hosts
        for call in host.calls()
        if "service" in call
    ]
    return "\n".join(
        [
            f"{scene.cell.name}: written: {written}",
            f"seen: {seen(scene.lab, finished)} after {finished.seconds:.1f} s; struck: "
            f"{scene.struck}",
            f"downs: {scene.lab.observer.downs()}",
            *calls,
            finished.stdout,
            finished.stderr,
        ]
    )
