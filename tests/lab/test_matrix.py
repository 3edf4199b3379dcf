"""Inject every fault at every runbook step, and compare the observed outcome with the matrix."""

import re
import shlex
import subprocess
import time
from collections.abc import Sequence
from itertools import product
from pathlib import Path
from typing import NamedTuple

import pytest

from .base import BaseLab
from .broker import RUNNING, STATE
from .cache import on_labs
from .command import CompletedRun, ExitCode
from .fault_matrix_run import (
    BASE_ARGUMENTS,
    FAULTS,
    KRAFT_FAULTS,
    OTHER_BROKER_ID,
    STOP,
    FaultMatrixRun,
    run_with_fault,
)
from .host import Host
from .host_scripts.process import wait_until
from .kraft import KraftLab
from .lab import Lab
from .matrix import (
    KEY_CELLS,
    KRAFT_KEY_CELLS,
    KRAFT_TABLE,
    ZOOKEEPER_TABLE,
    Cell,
    Outcome,
    Step,
    cells,
    inapplicable_cells,
    table_entries,
)
from .observer import Downtime, covers
from .terminal import LiveRun, final_message

SETTLE_TIMEOUT = 60.0  # s to wait for the effects of the fault, the run or a guard
STABLE_DURATION = 1.0  # s for which the final state must remain stable
LOCK_EXPIRY_TIMEOUT = 20.0  # s to wait for a killed run's session to expire
START_TIMEOUT = 60.0  # s, for a broker that is started by hand
START_LINE = re.compile(r"ssh [^']* '[^']* start'")
NOTHING_STOPPED_EXIT_CODES = (ExitCode.USAGE, ExitCode.REFUSED, ExitCode.LOCKED)
KILLED = -9


class Stop(NamedTuple):
    broker_id: int
    time: float


def cell_params(table: str) -> list[object]:
    return [pytest.param(cell, id=cell.name) for cell in cells(table)]


@pytest.mark.parametrize("cell", cell_params(ZOOKEEPER_TABLE))
def test_fault_has_the_expected_outcome_with_zookeeper(
    lab: Lab, tmp_path: Path, cell: Cell
) -> None:
    """The test injects the cell's fault at the cell's step of a roll. The exit code, the restarted
    brokers and the brokers left down must match an outcome that the cell allows."""
    fault_run, result = run_with_fault(lab, tmp_path, cell)
    assert_expected_outcome(fault_run, result)


# These cells need JMXProxy to hold the run at their step.
JMXPROXY_ONLY_CELLS = "metrics-stale-between ssh-refused-first-wait"
# The key cells, plus a few that depend heavily on how a broker's state is detected.
METRICS_SOURCE_CELLS = [
    *(name for name in KEY_CELLS.split() if name not in JMXPROXY_ONLY_CELLS.split()),
    "other-killed-pre-stop",
    "other-frozen-stop",
    "start-fails-post-stop",
]


@on_labs("lab", {"agents": "new"})
@pytest.mark.parametrize("source", ["jolokia", "prometheus"])
@pytest.mark.parametrize("name", METRICS_SOURCE_CELLS)
def test_fault_has_the_expected_outcome_with_each_metrics_source(
    lab: Lab, tmp_path: Path, name: str, source: str
) -> None:
    """JMXProxy is stopped, so that the run can only get its metrics from ``source``."""
    (cell,) = [cell for cell in cells(ZOOKEEPER_TABLE) if cell.name == name]
    for host in lab.hosts:
        host.jmxproxy.stop()
        if source == "prometheus":
            host.warm_up_exporter()
    fault_run, result = run_with_fault(lab, tmp_path, cell, "--metrics", source)

    assert_expected_outcome(fault_run, result, "--metrics", source)


@pytest.mark.parametrize("cell", cell_params(KRAFT_TABLE))
def test_fault_has_the_expected_outcome_with_kraft(
    kraft_lab: KraftLab, tmp_path: Path, cell: Cell
) -> None:
    """The test injects the cell's fault at the cell's step of a roll. The exit code, the restarted
    brokers and the brokers left down must match an outcome that the cell allows."""
    fault_run, result = run_with_fault(kraft_lab, tmp_path, cell)
    assert_expected_outcome(fault_run, result)


def assert_expected_outcome(
    fault_run: FaultMatrixRun, result: CompletedRun, *extra_arguments: str
) -> None:
    """Check the outcome against the matrix, and check the invariants that apply to every run."""
    lab = fault_run.lab
    cell = fault_run.cell
    settled = wait_until(
        lambda: observed_outcome(lab, result) in cell.outcomes, SETTLE_TIMEOUT, poll=0.1
    )
    time.sleep(STABLE_DURATION)
    outcome = observed_outcome(lab, result)
    assert settled, failure_details(fault_run, result)
    assert outcome in cell.outcomes, failure_details(fault_run, result)
    assert stopped_only_while_others_were_up(fault_run), failure_details(fault_run, result)
    assert are_down_brokers_reported(fault_run, result), failure_details(fault_run, result)
    if result.exit_code in NOTHING_STOPPED_EXIT_CODES:
        assert lab.service_calls() == [], failure_details(fault_run, result)
    if isinstance(fault_run.run, LiveRun) and result.exit_code != KILLED:
        assert fault_run.run.terminal_problem == "", failure_details(fault_run, result)
    if result.exit_code == KILLED and outcome.down:
        assert_next_run_is_refused(fault_run, *extra_arguments)
    lab.clear_faults()
    for controller in lab.controllers:
        controller.start()
    if result.exit_code == ExitCode.BROKER_DOWN:
        assert_suggested_commands_start_brokers(fault_run, result, outcome)


@pytest.mark.parametrize(
    ("table", "faults"),
    [(ZOOKEEPER_TABLE, set(FAULTS)), (KRAFT_TABLE, set(KRAFT_FAULTS))],
    ids=["ZooKeeper", "KRaft"],
)
def test_matrix_covers_every_fault_at_every_step(table: str, faults: set[str]) -> None:
    combinations = {(step, fault) for step, fault, _ in table_entries(table)}
    assert combinations == set(product(Step, faults))
    assert len(cells(table)) + len(inapplicable_cells(table)) == len(Step) * len(faults)


@pytest.mark.parametrize(
    ("table", "key_cells"),
    [(ZOOKEEPER_TABLE, KEY_CELLS), (KRAFT_TABLE, KRAFT_KEY_CELLS)],
    ids=["ZooKeeper", "KRaft"],
)
def test_key_cells_exist_in_the_matrix(table: str, key_cells: str) -> None:
    assert set(key_cells.split()) <= {cell.name for cell in cells(table)}


def test_stop_during_the_downtime_of_another_broker_is_detected() -> None:
    downtime = Downtime(id=2, since=5, until=8)
    overlapping_stop = Stop(broker_id=1, time=6)
    assert overlapping_stops([overlapping_stop], [downtime]) == [(1, downtime)]

    # These stops come before the downtime, at its end, and on the broker that is itself down.
    safe_stops = [Stop(broker_id=1, time=4), Stop(broker_id=1, time=8), Stop(broker_id=2, time=6)]
    assert overlapping_stops(safe_stops, [downtime]) == []

    ongoing_downtime = Downtime(id=2, since=5, until=None)
    assert overlapping_stops([Stop(broker_id=1, time=60)], [ongoing_downtime]) != []


def test_wrapped_final_lines_on_a_terminal_are_rejoined() -> None:
    terminal_output = (
        "\x1b[1Aarea\x1b[K\r\n\x1b[J12:00:01 news\r\n"
        "\x1b[1;31mkafka-rolling-restart: broker 1 is\r\n"
        "DOWN [broker-down]\x1b[0m\r\nssh n1 'a command' that is long\r\n"
    )
    assert final_message(terminal_output) == [
        "kafka-rolling-restart: broker 1 is DOWN [broker-down]",
        "ssh n1 'a command' that is long",
    ]
    # A successful run has no line that starts with the program's name, so nothing is returned.
    assert final_message("12:00:01 all brokers were restarted [done]\r\n") == []


def observed_outcome(lab: BaseLab, result: CompletedRun) -> Outcome:
    """Return the observed outcome. Controllers are left out, because only faults restart them."""
    brokers = [host.id for host in lab.hosts]
    restarted_ids = tuple(
        broker_id for broker_id in lab.observer.restarted() if broker_id in brokers
    )
    down = {down.id for down in lab.observer.downs() if down.until is None}
    return Outcome(result.exit_code, restarted_ids, tuple(sorted(down)))


def stopped_only_while_others_were_up(fault_run: FaultMatrixRun) -> bool:
    """Return whether every stop command ran while no other broker was down or hit by the fault."""
    injected_downtimes = [
        Downtime(broker_id, since, until=None)
        for broker_id, since in fault_run.taken_down_at.items()
    ]
    stops = [Stop(host.id, moment) for host in fault_run.lab.hosts for moment in stop_times(host)]
    return not overlapping_stops(stops, [*fault_run.lab.observer.downs(), *injected_downtimes])


def overlapping_stops(
    stops: Sequence[Stop], downs: Sequence[Downtime]
) -> list[tuple[int, Downtime]]:
    return [
        (broker_id, down)
        for broker_id, moment in stops
        for down in downs
        if down.id != broker_id and covers(down, moment)
    ]


def stop_times(host: Host) -> list[float]:
    """List when (monotonic s) the stop command was called on a host."""
    clock_offset = time.time() - time.monotonic()
    return [moment - clock_offset for moment in host.call_times(STOP)]


def are_down_brokers_reported(fault_run: FaultMatrixRun, result: CompletedRun) -> bool:
    """Return False if the run left a broker down, and its exit code does not say so."""
    stopped_ids = [host.id for host in fault_run.lab.hosts if host.call_times(STOP)]
    down = observed_outcome(fault_run.lab, result).down
    return result.exit_code in (ExitCode.BROKER_DOWN, KILLED) or not any(
        broker_id in down for broker_id in stopped_ids
    )


def assert_next_run_is_refused(fault_run: FaultMatrixRun, *extra_arguments: str) -> None:
    """Check that the run after a killed run is refused, first because of the stale lock and then
    because the cluster is unhealthy."""
    calls_before = fault_run.lab.service_calls()
    arguments = [
        *BASE_ARGUMENTS,
        *extra_arguments,
        "--broker-ids",
        "2",
        "--unhealthy-time-limit",
        "3",
    ]
    deadline = time.monotonic() + LOCK_EXPIRY_TIMEOUT
    while (
        result := fault_run.lab.run(*arguments)
    ).exit_code == ExitCode.LOCKED and time.monotonic() < deadline:
        assert fault_run.lab.service_calls() == calls_before
    assert result.exit_code == ExitCode.REFUSED, failure_details(fault_run, result)
    assert fault_run.lab.service_calls() == calls_before, failure_details(fault_run, result)


def assert_suggested_commands_start_brokers(
    fault_run: FaultMatrixRun, result: CompletedRun, outcome: Outcome
) -> None:
    """Check that the final message names the brokers that may be down, and that the suggested
    commands bring them back. For a broker whose process is running, the tool suggests a status
    command instead."""
    stopped_ids = [broker_id for broker_id in outcome.down if broker_id != OTHER_BROKER_ID] or [
        fault_run.cell.current_broker
    ]
    lines = [line for line in result.commands if START_LINE.fullmatch(line)]
    for host in (fault_run.lab.hosts[broker_id - 1] for broker_id in stopped_ids):
        host_commands = [line for line in lines if f" {host.address} '" in line]
        assert f"broker {host.id}" in result.last_message, failure_details(fault_run, result)
        if host_commands:
            run_start_command(fault_run, host, host_commands[0])
        elif not (host.is_up() and wait_until(lambda host=host: is_back(host), START_TIMEOUT)):
            run_start_command(fault_run, host, deferred_start_command(result, host))


def deferred_start_command(result: CompletedRun, host: Host) -> str:
    """Return the start command that the tool tells the operator to run later. The operator needs it
    after fixing a failed start, or if the new process exits."""
    prefix = rf"{host.address}\): .*(?:start it|If that process exits, run)"
    commands = re.findall(rf"{prefix}: `({START_LINE.pattern})`", result.stderr)
    assert len(commands) == 1, result.output
    return commands[0]


def run_start_command(fault_run: FaultMatrixRun, host: Host, line: str) -> None:
    """Run a suggested start command. Repeat it, as an operator would, if the old process had not
    exited yet."""
    program, *arguments = shlex.split(line)
    command = [program, "-o", "BatchMode=yes", *arguments]
    deadline = time.monotonic() + START_TIMEOUT
    while not is_back(host):
        assert time.monotonic() < deadline, f"`{line}` did not bring broker {host.id} back"
        subprocess.run(command, check=True, timeout=START_TIMEOUT, capture_output=True)
        wait_until(lambda: is_back(host) or not host.is_up(), SETTLE_TIMEOUT, poll=0.2)


def is_back(host: Host) -> bool:
    return host.metric(STATE) == RUNNING


def failure_details(fault_run: FaultMatrixRun, result: CompletedRun) -> str:
    """Return the assertion message for a failed cell, with everything that was observed."""
    expected_outcomes = " or ".join(map(str, fault_run.cell.outcomes))
    calls = [
        f"  {host.id}: {call}"
        for host in fault_run.lab.hosts
        for call in host.calls()
        if "service" in call
    ]
    return "\n".join(
        [
            f"{fault_run.cell.name}: expected: {expected_outcomes}",
            f"observed: {observed_outcome(fault_run.lab, result)} after {result.seconds:.1f} s",
            f"taken down by the fault: {fault_run.taken_down_at}",
            f"downs: {fault_run.lab.observer.downs()}",
            *calls,
            result.stdout,
            result.stderr,
        ]
    )
