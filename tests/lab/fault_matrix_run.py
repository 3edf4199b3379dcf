"""Run one cell of the fault matrix: hold the run at a step, inject the fault, and let it finish.

The step is detected without reading the tool's output, for example from a host's call log, from
JMXProxy requests, or from a file that a task creates.

The quick cells run in a terminal with the live view, and the others without a terminal.
"""

import resource
import shlex
import signal
import textwrap
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from kafka_rolling_restart.signals import SILENCE_S

from .base import BaseLab
from .broker import RUNNING, STATE, UNDER_REPLICATED
from .command import CompletedRun, Running
from .daemon import LabError
from .host import Host
from .host_scripts.process import wait_until
from .kraft import FENCED, KraftLab
from .matrix import Cell, Step
from .terminal import LiveRun

STOP, START, PREFLIGHT = "service kafka stop", "service kafka start", "id -u"
QUICK = ("--cluster-type", "lab", "--no-confirm", "--check-interval", "0.3", "--check-count", "2")
OTHER = 3
AWAY = 10.0  # s; the length of a temporary ZooKeeper or quorum outage
PASSING = ("zookeeper-10s", "other-fenced", "quorum-10s")  # temporary faults that a run survives
RESTARTING = ("start-fails", "start-hangs", "stop-hangs", "stop-fails", "jvm-exits")
WAITS = (Step.FIRST_WAIT, Step.BETWEEN, Step.LAST_WAIT)
BEFORE_THE_STOP = (Step.PREFLIGHT, Step.FIRST_WAIT, Step.PRE_STOP)
WAIT_INTERVAL = "10"  # s
IS_SEEN = 4.0  # s for the run, which polls every 2 s, to detect that a broker is back
FENCED_WITHIN, FENCED_FOR = 30.0, 3.0  # s
MOMENT_TIMEOUT = 60.0  # s, until a step is reached
AT_ONCE = 10.0  # s
STALE = 2.0  # s
SILENT = ("metrics-hang", "other-frozen")
MARGIN_S = 0.5
# The interval (s) between repeated signals. It is so short that a signal arrives during interpreter
# shutdown.
IMPATIENCE = 0.01
END_TIMEOUT = 240.0  # s
TASK = """
    import time
    from argparse import ArgumentParser
    from pathlib import Path
    from kafka_rolling_restart.task import PostStopTask, PreStopTask

    class Pre(PreStopTask):
        def parse_args(self, args):
            parser = ArgumentParser()
            parser.add_argument("--in")
            parser.add_argument("--folder", type=Path)
            return parser.parse_args(args)

        def run(self, host):
            if getattr(self.args, "in") != type(self).__name__:
                return
            (self.args.folder / "inside").touch()
            deadline = time.monotonic() + 60
            while not (self.args.folder / "released").exists() and time.monotonic() < deadline:
                time.sleep(0.02)

    class Post(PostStopTask):
        parse_args = Pre.parse_args
        run = Pre.run
"""


@dataclass
class LabScene:
    """A run of the tool that is held at a step. ``struck`` maps a broker id to the monotonic time
    at which the fault took that broker down."""

    lab: Any  # a `Lab` or a `KraftLab`
    cell: Cell
    folder: Path
    run: Running | LiveRun
    struck: dict[int, float] = field(default_factory=dict)

    @property
    def in_hand(self) -> Host:
        return self.lab.hosts[self.cell.in_hand - 1]

    @property
    def other(self) -> Host:
        return self.lab.hosts[OTHER - 1]

    def wait(
        self, what: str, condition: Callable[[], bool], timeout: float = MOMENT_TIMEOUT
    ) -> None:
        wait_until(lambda: condition() or not self.run.is_running(), timeout)
        if not condition():
            self.run.kill()
            raise LabError(
                f"{what}: not seen within {timeout:.0f} s:\n{self.run.stdout}\n{self.run.stderr}"
            )

    def take_down(self, host: Host, how: Callable[[], None]) -> None:
        self.struck[host.id] = time.monotonic()
        how()

    def release(self) -> None:
        (self.folder / "released").touch()
        self.lab.hosts[0].service.hold = None
        self.lab.hosts[0].jmxproxy.override = {}


def play(lab: BaseLab, folder: Path, cell: Cell, *more: str) -> tuple[LabScene, CompletedRun]:
    """Run the tool, and inject the cell's fault at its step. ``more`` are extra arguments."""
    (folder / "scenetask.py").write_text(textwrap.dedent(TASK))
    if cell.step in HELD_CALLS:
        lab.hosts[0].service.hold = HELD_CALLS[cell.step]
    elif cell.step is Step.FIRST_WAIT:
        _hold_waits(lab)
    run = _launch(lab, cell, folder, [*_arguments(lab, cell, folder), *more])
    scene = LabScene(lab, cell, folder, run)
    _reach(scene)
    faults = KRAFT_FAULTS if isinstance(lab, KraftLab) else FAULTS
    faults[cell.fault](scene)
    scene.release()
    return scene, run.finish(END_TIMEOUT)


def _launch(lab: BaseLab, cell: Cell, folder: Path, arguments: Sequence[str]) -> Running | LiveRun:
    """Start the tool for a cell. For `disk-full`, redirect its output to a file (only stderr if the
    cell uses the live view)."""
    output = folder / "output" if cell.fault == "disk-full" else None
    if not cell.is_live:
        return lab.launch(*arguments, cwd=folder, output=output)
    is_patient = cell.fault == "stdout-closed"
    return lab.launch_live(*arguments, cwd=folder, stderr=output, is_patient=is_patient)


def _arguments(lab: BaseLab, cell: Cell, folder: Path) -> list[str]:
    """Return the tool's arguments for a cell. The metrics timeout is short only if the fault makes
    a broker unresponsive, because healthy brokers can be slow on a busy machine."""
    arguments = [*QUICK, "--metrics-timeout", "3" if cell.fault in SILENT else "15"]
    arguments += ["--unhealthy-time-limit", _limit(lab, cell)]
    arguments += ["--broker-ids", ",".join(map(str, cell.plan))]
    if isinstance(lab, KraftLab) and cell.step in WAITS:
        arguments += ["--check-interval", WAIT_INTERVAL]
    if cell.step in TASKS:
        words = shlex.join(["--in", TASKS[cell.step], "--folder", str(folder)])
        arguments += ["--task", "scenetask", "--task-args", words]
    return arguments


def _limit(lab: BaseLab, cell: Cell) -> str:
    """Return --unhealthy-time-limit (s), which is kept short because many cells wait it out.

    With KRaft, a stop takes 9 s longer while another broker is down but not yet fenced.
    """
    if cell.fault in PASSING:
        return "60" if isinstance(lab, KraftLab) else "40"
    if not isinstance(lab, KraftLab):
        return "10"
    return "8" if cell.step in BEFORE_THE_STOP and cell.fault not in RESTARTING else "25"


def _hold_waits(lab: BaseLab) -> None:
    """Keep the cluster unhealthy by making broker 1 report an under-replicated partition.

    The health of a KRaft cluster cannot be faked this way. KRaft cells use a long check interval
    instead, so that the fault is injected before the wait is over.
    """
    lab.hosts[0].jmxproxy.override = {UNDER_REPLICATED: 1}


def _reach(scene: LabScene) -> None:
    """Wait until the run is at the cell's step, and held there."""
    step, first, lab = scene.cell.step, scene.lab.hosts[0], scene.lab
    if step in HELD_CALLS:
        call = HELD_CALLS[step]
        scene.wait(f"`{call}` is called", lambda: bool(first.called(call)))
    elif step in TASKS:
        scene.wait("the task runs", (scene.folder / "inside").exists)
    elif step is Step.FIRST_WAIT and isinstance(lab, KraftLab):
        scene.wait("the lock is held", lambda: bool(lab.lock_holders()))
    elif step is Step.FIRST_WAIT:
        scene.wait("the preflight is made", lambda: bool(first.called(PREFLIGHT)))
        _wait_for_a_check(scene)
    elif isinstance(lab, KraftLab):
        scene.wait("the broker is stopped", lambda: bool(first.called(STOP)))
        scene.wait("the broker is back", lambda: lab.observer.restarted() == [first.id])
        time.sleep(IS_SEEN)
    else:
        scene.wait("the broker is stopped", lambda: bool(first.called(STOP)))
        _hold_waits(lab)
        scene.wait("the broker is started", lambda: bool(first.called(START)))
        _wait_for_a_check(scene)
        scene.wait("the broker serves again", lambda: first.metric(STATE) == RUNNING)


def _wait_for_a_check(scene: LabScene) -> None:
    """Wait for a metrics request to broker 3. After the preflight, only health checks send one."""
    before = len(scene.other.jmxproxy.requests)
    scene.wait("a health check is made", lambda: len(scene.other.jmxproxy.requests) > before)


def _second_signal(scene: LabScene) -> None:
    """Send SIGINT, pause, then keep sending SIGTERM like an impatient operator. The run must exit
    promptly even though it is held."""
    scene.run.send(signal.SIGINT)
    time.sleep(SILENCE_S + MARGIN_S)
    deadline = time.monotonic() + AT_ONCE
    while scene.run.is_running():
        if time.monotonic() > deadline:
            raise AssertionError(
                f"signals did not end the run within {AT_ONCE:.0f} s:\n{scene.run.stdout}"
            )
        time.sleep(IMPATIENCE)
        scene.run.send(signal.SIGTERM)


def _jvm_exits(scene: LabScene) -> None:
    """Make the JVM crash on the next start. In a wait after a restart, kill broker 1 instead."""
    if scene.cell.step in (Step.BETWEEN, Step.LAST_WAIT):
        scene.take_down(scene.lab.hosts[0], scene.lab.hosts[0].kill)
    else:
        scene.in_hand.service.start_mode = ["dies", "normal"]


def _metrics_stale(scene: LabScene) -> None:
    """Stop refreshing the snapshot, and wait until its age exceeds the uptime's rounding error."""
    scene.other.jmxproxy.stale = True
    time.sleep(STALE)


def _zookeeper_away(scene: LabScene) -> None:
    server = scene.lab.ensemble[0]
    server.stop()
    scene.release()
    time.sleep(AWAY)
    server.start()


def _disk_full(scene: LabScene) -> None:
    """Simulate a full disk with a file size limit. Writes fail with EFBIG instead of ENOSPC, but no
    real disk has to be filled."""
    resource.prlimit(scene.run.pid, resource.RLIMIT_FSIZE, (0, 0))


def _other_fenced(scene: LabScene) -> None:
    leader = _voters(scene)[0]
    scene.other.freeze()
    scene.release()
    scene.wait("the other is fenced", lambda: leader.metric(FENCED) == 1, FENCED_WITHIN)
    time.sleep(FENCED_FOR)
    scene.other.thaw()


def _quorum_away(scene: LabScene) -> None:
    controllers = _voters(scene)[:2]
    for controller in controllers:
        controller.kill()
    scene.release()
    time.sleep(AWAY)
    for controller in controllers:
        controller.start()


def _quorum_gone(scene: LabScene) -> None:
    for controller in _voters(scene)[:2]:
        controller.kill()


def _voters(scene: LabScene) -> list[Host]:
    """Return the controllers, with the quorum leader first."""
    leader = scene.lab.quorum_leader()
    assert leader is not None, "the quorum has no leader"
    return sorted(scene.lab.controllers, key=lambda one: one.id != leader)


HELD_CALLS: Mapping[Step, str] = {Step.PREFLIGHT: PREFLIGHT, Step.STOP: STOP, Step.START: START}
TASKS: Mapping[Step, str] = {Step.PRE_STOP: "Pre", Step.POST_STOP: "Post"}
Strike = Callable[[LabScene], object]
# These faults depend neither on the registry (ZooKeeper or KRaft) nor on metrics.
COMMON_FAULTS: Mapping[str, Strike] = {
    "sigint": lambda scene: scene.run.send(signal.SIGINT),
    "second-signal": _second_signal,
    "sigkill": lambda scene: scene.run.send(signal.SIGKILL),
    "start-fails": lambda scene: setattr(scene.in_hand.service, "start_mode", "fail"),
    "start-hangs": lambda scene: setattr(scene.in_hand.service, "start_mode", "hang"),
    "stop-hangs": lambda scene: setattr(scene.in_hand.service, "stop_mode", "hang"),
    "stop-fails": lambda scene: setattr(scene.in_hand.service, "stop_mode", "fail"),
    "jvm-exits": _jvm_exits,
    "other-killed": lambda scene: scene.take_down(scene.other, scene.other.kill),
    "other-frozen": lambda scene: scene.take_down(scene.other, scene.other.freeze),
    "ssh-refused": lambda scene: scene.in_hand.sshd.stop(),
    "ssh-hangs": lambda scene: scene.in_hand.sshd.freeze(),
    "ssh-cut": lambda scene: scene.in_hand.sshd.cut(),
}
FAULTS: Mapping[str, Strike] = {
    **COMMON_FAULTS,
    "sigterm": lambda scene: scene.run.send(signal.SIGTERM),
    "sighup": lambda scene: scene.run.send(signal.SIGHUP),
    "metrics-hang": lambda scene: setattr(scene.other.jmxproxy, "hang", True),
    "metrics-stale": _metrics_stale,
    "metrics-garbage": lambda scene: setattr(scene.other.jmxproxy, "garbage", True),
    "zookeeper-10s": _zookeeper_away,
    "zookeeper-gone": lambda scene: scene.lab.ensemble[0].stop(),
    "stdout-closed": lambda scene: scene.run.close_output(),
    "disk-full": _disk_full,
}
KRAFT_FAULTS: Mapping[str, Strike] = {
    **COMMON_FAULTS,
    "other-fenced": _other_fenced,
    "quorum-10s": _quorum_away,
    "quorum-gone": _quorum_gone,
    "controller-killed": lambda scene: _voters(scene)[1].kill(),
    "leader-killed": lambda scene: _voters(scene)[0].kill(),
}
