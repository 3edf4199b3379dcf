"""Run one cell of the fault matrix: hold the run at a step, inject the fault, and let it finish.

The step is detected without reading the tool's output, for example from a host's call log, from
JMXProxy requests, or from a file that a task creates.

The key cells run in a terminal with the live view, and the others without a terminal.
"""

import resource
import shlex
import signal
import textwrap
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from kafka_rolling_restart.signals import SILENCE_S

from .base import BaseLab
from .broker import RUNNING, STATE, UNDER_REPLICATED
from .command import BackgroundRun, CompletedRun
from .daemon import LabError
from .host import Host
from .host_scripts.process import wait_until
from .kraft import FENCED, KraftLab
from .matrix import Cell, Step
from .terminal import LiveRun

STOP = "service kafka stop"
START = "service kafka start"
PREFLIGHT = "id -u"
BASE_ARGUMENTS = (
    "--cluster-type",
    "lab",
    "--no-confirm",
    "--check-interval",
    "0.3",
    "--check-count",
    "2",
)
OTHER_BROKER_ID = 3
OUTAGE_DURATION = 10.0  # s; the length of a temporary ZooKeeper or quorum outage
TRANSIENT_FAULTS = ("zookeeper-10s", "other-fenced", "quorum-10s")  # a run survives these
RESTART_FAULTS = ("start-fails", "start-hangs", "stop-hangs", "stop-fails", "jvm-exits")
WAIT_STEPS = (Step.FIRST_WAIT, Step.BETWEEN, Step.LAST_WAIT)
BEFORE_THE_STOP = (Step.PREFLIGHT, Step.FIRST_WAIT, Step.PRE_STOP)
WAIT_INTERVAL = "10"  # s
DETECTION_DELAY_S = 4.0  # long enough for the run, which polls every 2 s, to see a broker return
FENCED_WITHIN = 30.0  # s
FENCED_FOR = 3.0  # s
STEP_TIMEOUT = 60.0  # s, until a step is reached
FORCED_EXIT_TIMEOUT = 10.0  # s
STALE_SNAPSHOT_AGE = 2.0  # s
UNRESPONSIVE_FAULTS = ("metrics-hang", "other-frozen")
MARGIN_S = 0.5
# The interval (s) between repeated signals. It is so short that a signal arrives during interpreter
# shutdown.
SIGNAL_INTERVAL = 0.01
FINISH_TIMEOUT = 240.0  # s
TASK = """
    import time
    from argparse import ArgumentParser
    from pathlib import Path
    from kafka_rolling_restart.task import PostStopTask, PreStopTask

    class Pre(PreStopTask):
        def parse_args(self, args):
            parser = ArgumentParser()
            parser.add_argument("--in")
            parser.add_argument("--directory", type=Path)
            return parser.parse_args(args)

        def run(self, host):
            if getattr(self.args, "in") != type(self).__name__:
                return
            (self.args.directory / "inside").touch()
            deadline = time.monotonic() + 60
            released = self.args.directory / "released"
            while not released.exists() and time.monotonic() < deadline:
                time.sleep(0.02)

    class Post(PostStopTask):
        parse_args = Pre.parse_args
        run = Pre.run
"""


@dataclass
class FaultMatrixRun:
    """A run of the tool that is held at a step. ``taken_down_at`` maps a broker id to the
    monotonic time at which the fault took that broker down."""

    lab: Any  # a `Lab` or a `KraftLab`
    cell: Cell
    directory: Path
    run: BackgroundRun | LiveRun
    taken_down_at: dict[int, float] = field(default_factory=dict)

    @property
    def current_broker(self) -> Host:
        return self.lab.hosts[self.cell.current_broker - 1]

    @property
    def other_broker(self) -> Host:
        return self.lab.hosts[OTHER_BROKER_ID - 1]

    def wait(
        self, description: str, condition: Callable[[], bool], timeout: float = STEP_TIMEOUT
    ) -> None:
        wait_until(lambda: condition() or not self.run.is_running(), timeout)
        if not condition():
            self.run.kill()
            raise LabError(
                f"{description}: not seen within {timeout:.0f} s:\n"
                f"{self.run.stdout}\n{self.run.stderr}"
            )

    def take_down(self, host: Host, action: Callable[[], None]) -> None:
        self.taken_down_at[host.id] = time.monotonic()
        action()

    def release(self) -> None:
        (self.directory / "released").touch()
        self.lab.hosts[0].service.hold = None
        self.lab.hosts[0].jmxproxy.override = {}


def run_with_fault(
    lab: BaseLab, directory: Path, cell: Cell, *extra_arguments: str
) -> tuple[FaultMatrixRun, CompletedRun]:
    """Run the tool, and inject the cell's fault at its step."""
    (directory / "hold_task.py").write_text(textwrap.dedent(TASK))
    if cell.step in HELD_CALLS:
        lab.hosts[0].service.hold = HELD_CALLS[cell.step]
    elif cell.step is Step.FIRST_WAIT:
        _hold_waits(lab)
    run = _launch(lab, cell, directory, [*_arguments(lab, cell, directory), *extra_arguments])
    fault_run = FaultMatrixRun(lab, cell, directory, run)
    _wait_for_step(fault_run)
    faults = KRAFT_FAULTS if isinstance(lab, KraftLab) else FAULTS
    faults[cell.fault](fault_run)
    fault_run.release()
    return fault_run, run.finish(FINISH_TIMEOUT)


def _launch(
    lab: BaseLab, cell: Cell, directory: Path, arguments: Sequence[str]
) -> BackgroundRun | LiveRun:
    """Start the tool for a cell. For `disk-full`, redirect its output to a file (only stderr if the
    cell uses the live view)."""
    output = directory / "output" if cell.fault == "disk-full" else None
    if not cell.is_live:
        return lab.launch(*arguments, cwd=directory, output=output)
    ignores_sighup = cell.fault == "stdout-closed"
    return lab.launch_live(*arguments, cwd=directory, stderr=output, ignores_sighup=ignores_sighup)


def _arguments(lab: BaseLab, cell: Cell, directory: Path) -> list[str]:
    """Return the tool's arguments for a cell. The metrics timeout is short only if the fault makes
    a broker unresponsive, because healthy brokers can be slow on a busy machine."""
    arguments = [
        *BASE_ARGUMENTS,
        "--metrics-timeout",
        "3" if cell.fault in UNRESPONSIVE_FAULTS else "15",
    ]
    arguments += ["--unhealthy-time-limit", _unhealthy_time_limit(lab, cell)]
    arguments += ["--broker-ids", ",".join(map(str, cell.plan))]
    if isinstance(lab, KraftLab) and cell.step in WAIT_STEPS:
        arguments += ["--check-interval", WAIT_INTERVAL]
    if cell.step in TASKS:
        task_arguments = shlex.join(["--in", TASKS[cell.step], "--directory", str(directory)])
        arguments += ["--task", "hold_task", "--task-args", task_arguments]
    return arguments


def _unhealthy_time_limit(lab: BaseLab, cell: Cell) -> str:
    """Return --unhealthy-time-limit (s), which is kept short because many cells wait it out.

    With KRaft, a stop takes 9 s longer while another broker is down but not yet fenced.
    """
    if cell.fault in TRANSIENT_FAULTS:
        return "60" if isinstance(lab, KraftLab) else "40"
    if not isinstance(lab, KraftLab):
        return "10"
    return "8" if cell.step in BEFORE_THE_STOP and cell.fault not in RESTART_FAULTS else "25"


def _hold_waits(lab: BaseLab) -> None:
    """Keep the cluster unhealthy by making broker 1 report an under-replicated partition.

    The health of a KRaft cluster cannot be faked this way. KRaft cells use a long check interval
    instead, so that the fault is injected before the wait is over.
    """
    lab.hosts[0].jmxproxy.override = {UNDER_REPLICATED: 1}


def _wait_for_step(fault_run: FaultMatrixRun) -> None:
    """Wait until the run is at the cell's step, and held there."""
    step = fault_run.cell.step
    first_host = fault_run.lab.hosts[0]
    lab = fault_run.lab
    if step in HELD_CALLS:
        call = HELD_CALLS[step]
        fault_run.wait(f"`{call}` is called", lambda: bool(first_host.call_times(call)))
    elif step in TASKS:
        fault_run.wait("the task runs", (fault_run.directory / "inside").exists)
    elif step is Step.FIRST_WAIT and isinstance(lab, KraftLab):
        fault_run.wait("the lock is held", lambda: bool(lab.lock_holders()))
    elif step is Step.FIRST_WAIT:
        fault_run.wait("the preflight is made", lambda: bool(first_host.call_times(PREFLIGHT)))
        _wait_for_a_check(fault_run)
    elif isinstance(lab, KraftLab):
        fault_run.wait("the broker is stopped", lambda: bool(first_host.call_times(STOP)))
        fault_run.wait("the broker is back", lambda: lab.observer.restarted() == [first_host.id])
        time.sleep(DETECTION_DELAY_S)
    else:
        fault_run.wait("the broker is stopped", lambda: bool(first_host.call_times(STOP)))
        _hold_waits(lab)
        fault_run.wait("the broker is started", lambda: bool(first_host.call_times(START)))
        _wait_for_a_check(fault_run)
        fault_run.wait("the broker serves again", lambda: first_host.metric(STATE) == RUNNING)


def _wait_for_a_check(fault_run: FaultMatrixRun) -> None:
    """Wait for a metrics request to broker 3. After the preflight, only health checks send one."""
    request_count = len(fault_run.other_broker.jmxproxy.requests)
    fault_run.wait(
        "a health check is made",
        lambda: len(fault_run.other_broker.jmxproxy.requests) > request_count,
    )


def _second_signal(fault_run: FaultMatrixRun) -> None:
    """Send SIGINT, pause, then keep sending SIGTERM like an impatient operator. The run must exit
    promptly even though it is held."""
    fault_run.run.send(signal.SIGINT)
    time.sleep(SILENCE_S + MARGIN_S)
    deadline = time.monotonic() + FORCED_EXIT_TIMEOUT
    while fault_run.run.is_running():
        if time.monotonic() > deadline:
            raise AssertionError(
                f"signals did not stop the run within {FORCED_EXIT_TIMEOUT:.0f} s:\n"
                f"{fault_run.run.stdout}"
            )
        time.sleep(SIGNAL_INTERVAL)
        fault_run.run.send(signal.SIGTERM)


def _jvm_exits(fault_run: FaultMatrixRun) -> None:
    """Make the JVM crash on its next start. If broker 1 has already been restarted at this step,
    kill broker 1 instead."""
    if fault_run.cell.step in (Step.BETWEEN, Step.LAST_WAIT):
        fault_run.take_down(fault_run.lab.hosts[0], fault_run.lab.hosts[0].kill)
    else:
        fault_run.current_broker.service.start_mode = ["dies", "normal"]


def _metrics_stale(fault_run: FaultMatrixRun) -> None:
    """Make JMXProxy keep serving its current snapshot. Wait until the snapshot is old enough that
    its stale uptime cannot be mistaken for a rounding error."""
    fault_run.other_broker.jmxproxy.stale = True
    time.sleep(STALE_SNAPSHOT_AGE)


def _zookeeper_outage(fault_run: FaultMatrixRun) -> None:
    server = fault_run.lab.ensemble[0]
    server.stop()
    fault_run.release()
    time.sleep(OUTAGE_DURATION)
    server.start()


def _disk_full(fault_run: FaultMatrixRun) -> None:
    """Simulate a full disk with a file size limit. Writes fail with EFBIG instead of ENOSPC, but no
    real disk has to be filled."""
    resource.prlimit(fault_run.run.pid, resource.RLIMIT_FSIZE, (0, 0))


def _other_fenced(fault_run: FaultMatrixRun) -> None:
    leader = _voters(fault_run)[0]
    fault_run.other_broker.freeze()
    fault_run.release()
    fault_run.wait("the other is fenced", lambda: leader.metric(FENCED) == 1, FENCED_WITHIN)
    time.sleep(FENCED_FOR)
    fault_run.other_broker.thaw()


def _quorum_outage(fault_run: FaultMatrixRun) -> None:
    controllers = _voters(fault_run)[:2]
    for controller in controllers:
        controller.kill()
    fault_run.release()
    time.sleep(OUTAGE_DURATION)
    for controller in controllers:
        controller.start()


def _quorum_gone(fault_run: FaultMatrixRun) -> None:
    for controller in _voters(fault_run)[:2]:
        controller.kill()


def _voters(fault_run: FaultMatrixRun) -> list[Host]:
    """Return the controllers, with the quorum leader first."""
    leader = fault_run.lab.quorum_leader()
    assert leader is not None, "the quorum has no leader"
    return sorted(fault_run.lab.controllers, key=lambda controller: controller.id != leader)


def _set_start_mode(fault_run: FaultMatrixRun, mode: str) -> None:
    fault_run.current_broker.service.start_mode = mode


def _set_stop_mode(fault_run: FaultMatrixRun, mode: str) -> None:
    fault_run.current_broker.service.stop_mode = mode


def _other_killed(fault_run: FaultMatrixRun) -> None:
    fault_run.take_down(fault_run.other_broker, fault_run.other_broker.kill)


def _other_frozen(fault_run: FaultMatrixRun) -> None:
    fault_run.take_down(fault_run.other_broker, fault_run.other_broker.freeze)


def _metrics_hang(fault_run: FaultMatrixRun) -> None:
    fault_run.other_broker.jmxproxy.hang = True


def _metrics_garbage(fault_run: FaultMatrixRun) -> None:
    fault_run.other_broker.jmxproxy.garbage = True


HELD_CALLS: Mapping[Step, str] = {Step.PREFLIGHT: PREFLIGHT, Step.STOP: STOP, Step.START: START}
TASKS: Mapping[Step, str] = {Step.PRE_STOP: "Pre", Step.POST_STOP: "Post"}
FaultInjector = Callable[[FaultMatrixRun], object]
# These faults depend neither on the registry (ZooKeeper or KRaft) nor on metrics.
COMMON_FAULTS: Mapping[str, FaultInjector] = {
    "sigint": lambda fault_run: fault_run.run.send(signal.SIGINT),
    "second-signal": _second_signal,
    "sigkill": lambda fault_run: fault_run.run.send(signal.SIGKILL),
    "start-fails": partial(_set_start_mode, mode="fail"),
    "start-hangs": partial(_set_start_mode, mode="hang"),
    "stop-hangs": partial(_set_stop_mode, mode="hang"),
    "stop-fails": partial(_set_stop_mode, mode="fail"),
    "jvm-exits": _jvm_exits,
    "other-killed": _other_killed,
    "other-frozen": _other_frozen,
    "ssh-refused": lambda fault_run: fault_run.current_broker.sshd.stop(),
    "ssh-hangs": lambda fault_run: fault_run.current_broker.sshd.freeze(),
    "ssh-cut": lambda fault_run: fault_run.current_broker.sshd.drop_connections(),
}
FAULTS: Mapping[str, FaultInjector] = {
    **COMMON_FAULTS,
    "sigterm": lambda fault_run: fault_run.run.send(signal.SIGTERM),
    "sighup": lambda fault_run: fault_run.run.send(signal.SIGHUP),
    "metrics-hang": _metrics_hang,
    "metrics-stale": _metrics_stale,
    "metrics-garbage": _metrics_garbage,
    "zookeeper-10s": _zookeeper_outage,
    "zookeeper-gone": lambda fault_run: fault_run.lab.ensemble[0].stop(),
    "stdout-closed": lambda fault_run: fault_run.run.close_output(),
    "disk-full": _disk_full,
}
KRAFT_FAULTS: Mapping[str, FaultInjector] = {
    **COMMON_FAULTS,
    "other-fenced": _other_fenced,
    "quorum-10s": _quorum_outage,
    "quorum-gone": _quorum_gone,
    "controller-killed": lambda fault_run: _voters(fault_run)[1].kill(),
    "leader-killed": lambda fault_run: _voters(fault_run)[0].kill(),
}
