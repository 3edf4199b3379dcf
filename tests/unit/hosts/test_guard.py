"""The guard, which starts a stopped broker if the tool dies.

These tests run `guard.sh` in a real shell, with sleeping processes in place of Kafka.
"""

import os
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from zlib import crc32

import pytest

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts import guard as guard_module
from kafka_rolling_restart.hosts.guard import Guard
from tests.simulation.clock import FOREVER
from tests.simulation.machine import Program
from tests.simulation.schedule import Schedule
from tests.simulation.world import World
from tests.support.effort import effort
from tests.support.local.query_script import run_query

TIMEOUT_S = 90.0
LONG_WATCH_CHECKS = 20  # a wrong second start would come 10 checks after the first
UNKNOWN_PID = 0  # what the run sends if the host does not show the node's process
# The `command_runs` query responds with the exit code of pgrep.
MATCH = "found 0"
NO_MATCH = "found 1"
FAKE_JAVA = "#!/bin/sh\necho $$ >> {started}\nexec 2>&- <&- >&-\nwhile sleep 1; do :; done\n"


class LocalSession:
    """A stand-in for an SSH session, which runs the command in a local shell."""

    def __init__(self, command: str, script: str) -> None:
        self.program = subprocess.Popen(
            ["sh", "-c", command],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,  # as sshd does
        )
        self.say(script.removesuffix("\n"))

    def say(self, line: str) -> None:
        assert self.program.stdin is not None
        self.program.stdin.write(f"{line}\n")
        self.program.stdin.flush()

    def prints(self, answer: str, _limit: float) -> bool:
        assert self.program.stdout is not None
        return answer in (self.program.stdout.readline().strip() for _ in range(2))

    def close(self) -> None:
        assert self.program.stdin is not None
        self.program.stdin.close()


class Machine:
    """A host with a node and one neighbour. Every node process records its PID in a file."""

    def __init__(self, directory: Path) -> None:
        # The directory makes these unique, so they do not match the processes of other tests.
        self.name = f"broker 1 ({directory})"
        self.pattern = f"kafka[.]Kafka {directory}/"
        self._pid_file = directory / "started"
        self._java = directory / "java"
        self._java.write_text(FAKE_JAVA.format(started=self._pid_file))
        self._java.chmod(0o755)
        self.start_command = (
            f"{shlex.quote(str(self._java))} -cp x kafka.Kafka {directory}/server.properties"
        )
        self.neighbours = [
            subprocess.Popen([str(self._java), "kafka.Kafka", f"{directory}/other.properties"])
        ]
        self.node = subprocess.Popen(shlex.split(self.start_command))
        wait_until(lambda: len(self.pids) == 2)
        self.session: LocalSession | None = None
        self.sessions: list[LocalSession] = []

    @property
    def pids(self) -> list[int]:
        if not self._pid_file.exists():
            return []
        return [int(pid) for pid in self._pid_file.read_text().split()]

    @property
    def starts(self) -> int:
        """The number of processes that were started after the node and its neighbour."""
        return len(self.pids) - 2

    def talk(self, command: str, script: str) -> LocalSession:
        self.session = LocalSession(command, script)
        self.sessions.append(self.session)
        return self.session

    def stop(self) -> None:
        self.node.terminate()
        self.node.wait()

    def stop_neighbour(self) -> None:
        self.neighbours[0].terminate()
        self.neighbours[0].wait()

    def launch_next_guard(self) -> None:
        """Launch the guard of another run, without arming it."""
        first_session = self.session
        Guard(self).post(self.name, self.pattern, self.start_command)  # type: ignore[arg-type]
        self.session = first_session
        for _ in range(10):  # long enough for several checks by the first guard
            time.sleep(0.05)

    def run_hanging_task(self) -> None:
        """Run a task command that never exits."""
        name = f"kafka-rolling-restart-task-{crc32(self.name.encode()):x}-1"
        command = ["sh", "-c", f": {name}; read line"]
        self.neighbours.append(subprocess.Popen(command, stdin=subprocess.PIPE))

    def stop_and_kill_next_process(self) -> None:
        """Stop the node with a script that also kills the next process to be started."""
        name = f"kafka-rolling-restart-stop-{crc32(self.name.encode()):x}-1"
        pid_file = shlex.quote(str(self._pid_file))
        count = len(self.pids)
        kill_script = f"while [ $(wc -l < {pid_file}) = {count} ]; do sleep 0.1; done\nsleep 1\n"
        kill_script += f"tail -n 1 {pid_file} | xargs kill -9"
        self.neighbours.append(subprocess.Popen(["sh", "-c", f": {name}\n{kill_script}\n:"]))
        self.stop()

    def close(self) -> None:
        for session in self.sessions:
            with suppress(ProcessLookupError):
                os.killpg(session.program.pid, signal.SIGKILL)
        for pid in self.pids:
            subprocess.run(["kill", str(pid)], check=False, capture_output=True)
        for process in (self.node, *self.neighbours):
            process.terminate()
            process.wait()


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def replace_once(text: str, old: str, new: str) -> str:
    """Replace ``old``, and fail unless it occurs exactly once."""
    count = text.count(old)
    assert count == 1, f"expected one occurrence of {old!r}, found {count}"
    return text.replace(old, new)


def patch_script(monkeypatch: pytest.MonkeyPatch, old: str, new: str) -> None:
    """Edit `guard.sh` for the guards that this test launches from now on."""
    monkeypatch.setattr(guard_module, "SCRIPT", replace_once(guard_module.SCRIPT, old, new))


def set_script_constant(monkeypatch: pytest.MonkeyPatch, name: str, *, old: int, new: int) -> None:
    # The surrounding whitespace prevents a match within a longer name or number.
    patch_script(monkeypatch, old=f"\n{name}={old} ", new=f"\n{name}={new} ")


def watch_for_longer(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the guards stay for as long in the default run as they do in the full one."""
    for name in ("CHECKS_UNTIL_STABLE", "CHECKS_UNTIL_STABLE_ON_SHARED_HOST"):
        script = re.sub(rf"\n{name}=\d+ ", f"\n{name}={LONG_WATCH_CHECKS} ", guard_module.SCRIPT)
        monkeypatch.setattr(guard_module, "SCRIPT", script)


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Machine]:
    """Yield a local machine, and shorten the guard's waits from minutes to seconds."""
    set_script_constant(monkeypatch, "SILENT_S", old=120, new=1)
    # A guard that does not recognise the new process never exits, however few checks this takes.
    checks = effort(3, full=LONG_WATCH_CHECKS)
    set_script_constant(monkeypatch, "CHECKS_UNTIL_STABLE", old=40, new=checks)
    set_script_constant(monkeypatch, "CHECKS_UNTIL_STABLE_ON_SHARED_HOST", old=110, new=checks)
    # Only the sleep is shortened, because the script also uses POLL_S in integer arithmetic.
    patch_script(monkeypatch, old='"$POLL_S"', new="0.1")
    assert guard_module.SCRIPT.count("_S=") == 2, (
        "guard.sh has a new duration, which may need shortening"
    )

    local_machine = Machine(tmp_path)
    yield local_machine
    local_machine.close()


def arm(guard: Guard, pid: int, limit: float = 60.0) -> None:
    """Arm the guard, wait until it has identified the node's process, and arm it again."""
    for _ in range(2):
        assert guard.rest()
        guard.watch(pid, limit)


def armed_guard(machine: Machine, limit: float = 60.0) -> Guard:
    guard = Guard(machine)  # type: ignore[arg-type]
    guard.post(machine.name, machine.pattern, machine.start_command)
    arm(guard, machine.node.pid, limit)
    return guard


class SimulatedMachine:
    """The simulated counterpart of `Machine`, in which ``GuardScript`` models `guard.sh`."""

    def __init__(self) -> None:
        self._world = World(Schedule())
        self._node = self._world.servers[0]
        self.node = self._node.jvm
        self.name = "broker 1 (n1)"
        self.pattern = ""
        self.start_command = ""
        self._ssh_host = self._world.ssh_host_for(self._node)
        self.talk = self._ssh_host.talk

    def stop(self) -> None:
        self._node.terminate()
        self.wait(5.0)

    def launch_next_guard(self) -> None:
        Guard(self).post(self.name, self.pattern, self.start_command)  # type: ignore[arg-type]
        self.wait(10.0)

    def run_hanging_task(self) -> None:
        self._run("task", FOREVER)

    def stop_and_kill_next_process(self) -> None:
        self._run("stop", self._world.clock.now() + 120.0)
        self._world.clock.call_later(120.0, lambda: self._node.crash(self._node.jvm))
        self.stop()

    def _run(self, verb: str, ends_at: float) -> None:
        program = Program(f"kafka-rolling-restart-{verb}-1", FOREVER)
        program.server = self._node
        program.ends_at = ends_at
        self._world.machine_of(self._node).programs.append(program)

    def wait(self, seconds: float) -> None:
        self._world.clock.sleep(seconds)

    @property
    def starts(self) -> int:
        self.wait(1000.0)
        return len(self._node.jvms) - 1


# These cases of the real guard have no other test.
ONLY_HERE = [
    (["stop", "run a hanging task", "disconnect"], 1),
    (["stop, and kill the next process", "disconnect"], 2),
    (["disconnect", "begin the next run", "stop"], 1),
    (["stop", "disarm", "disconnect"], 0),
]
ALSO_TESTED_BELOW = [
    (["stop", "disconnect"], 1),
    (["disconnect", "stop"], 1),
    (["stop", "go silent"], 1),
    (["stop", "allow tasks", "disconnect"], 1),
    (["disarm", "disconnect"], 0),
    (["disconnect"], 0),
]


@pytest.mark.parametrize("is_real", [True, False], ids=["guard.sh", "simulated"])
@pytest.mark.parametrize(
    ("steps", "expected_starts"), effort(ONLY_HERE, full=ONLY_HERE + ALSO_TESTED_BELOW)
)
def test_simulated_guard_matches_the_real_guard(
    steps: list[str],
    expected_starts: int,
    is_real: bool,
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Both guards must start the node equally often after the same steps of a run."""
    monkeypatch.setattr(guard_module, "ENDS_S", 60.0)
    set_script_constant(monkeypatch, "CHECKS_AFTER_TASK", old=40, new=2)
    host = request.getfixturevalue("machine") if is_real else SimulatedMachine()
    if expected_starts > 1:  # the guard must still be there when the first new process is killed
        watch_for_longer(monkeypatch)
    guard = armed_guard(host, limit=60.0)  # type: ignore[arg-type]

    def go_silent() -> None:
        if isinstance(host, SimulatedMachine):  # the real guard times out during the final wait
            host.wait(seconds=130.0)

    def run_hanging_task() -> None:
        host.run_hanging_task()
        guard.allow_tasks(limit=30.0)

    actions = {
        "stop": host.stop,
        "stop, and kill the next process": host.stop_and_kill_next_process,
        "begin the next run": host.launch_next_guard,
        "go silent": go_silent,
        "run a hanging task": run_hanging_task,
        "disconnect": guard.close,
        "disarm": guard.rest,
        "allow tasks": guard.allow_tasks,
    }

    for step in steps:
        actions[step]()
    if is_real:
        wait_for_guard_exit(host)

    assert host.starts == expected_starts


@pytest.mark.parametrize("has_pgrep", effort([False], full=[True, False]))
def test_guard_waits_for_an_orphaned_task_before_starting_the_node(
    machine: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_pgrep: bool
) -> None:
    """The run dies while its task still runs on the host. The start must wait for that task."""
    if not has_pgrep:
        (tmp_path / "pgrep").write_text("#!/bin/sh\nexit 127\n")
        (tmp_path / "pgrep").chmod(0o755)
        monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    set_script_constant(monkeypatch, "CHECKS_AFTER_TASK", old=40, new=2)
    guard = armed_guard(machine)
    machine.stop()
    assert guard.allow_tasks()

    # The guard recognises a task by this name, which has a checksum of the node's name.
    node_key = f"{crc32(machine.name.encode()):x}"
    task_command = f": kafka-rolling-restart-task-{node_key}-1; sleep 60; :"
    task = subprocess.Popen(["sh", "-c", task_command])
    guard.close()
    for _ in range(20):  # long enough for several checks by the guard
        time.sleep(0.1)
    was_started_during_task = machine.starts > 0
    subprocess.run(["pkill", "-P", str(task.pid)], check=True)  # ends the task
    task.wait()
    wait_for_guard_exit(machine)
    assert not was_started_during_task
    assert machine.starts == 1


def test_guard_also_starts_other_nodes_that_the_stop_took_down(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    watch_for_longer(monkeypatch)  # it starts the others only at every fifth check
    guard = Guard(machine)  # type: ignore[arg-type]
    start_neighbour = replace_once(machine.start_command, "server.properties", "again.properties")
    guard.post(
        machine.name, machine.pattern, machine.start_command, others=[f"{start_neighbour} &"]
    )
    arm(guard, machine.node.pid)

    machine.stop_neighbour()
    machine.stop()
    guard.close()
    # One start is the node's, and one is the neighbour's. The wait fails on a timeout.
    wait_until(lambda: machine.starts >= 2)


def test_node_stopped_by_another_run_is_left_to_the_newer_guard(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two runs each guard one node of a host. The newer run stops its node. The older run dies.

    When its run dies, a guard normally starts any other node of the host that has gone down. The
    older guard must not do that here, because the newer run may be upgrading the stopped node.
    """
    watch_for_longer(monkeypatch)
    start_neighbour = replace_once(machine.start_command, "server.properties", "again.properties")
    older_guard = Guard(machine)
    newer_guard = Guard(machine)  # type: ignore[arg-type]
    older_guard.post(
        machine.name, machine.pattern, machine.start_command, others=[f"{start_neighbour} &"]
    )
    # The newer guard must not treat its run as dead, even on a slow test machine.
    set_script_constant(monkeypatch, "SILENT_S", old=1, new=60)
    newer_guard.post(f"another {machine.name}", machine.pattern, start_neighbour)
    for _ in range(2):  # a guard's second response shows that it has identified its process
        for guard, process in ((older_guard, machine.node), (newer_guard, machine.neighbours[0])):
            assert guard.rest()
            guard.watch(process.pid, limit=60.0)

    machine.stop_neighbour()
    older_guard.close()
    for _ in range(60):  # long enough for the older guard to send several start commands
        time.sleep(0.1)
    assert machine.starts == 0


@pytest.mark.parametrize("is_process_visible", [True, False])
def test_a_unit_that_stays_active_without_a_process_is_stopped_before_its_start(
    machine: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_process_visible: bool
) -> None:
    """The run dies after the node has exited, but systemd still shows the unit as active (exited).

    A start does nothing in that state, so the guard first runs the stop command. It skips the stop
    if it never saw the node's process, because the node may still be running.
    """
    exited_flag = tmp_path / "exited"  # exists while the unit is active (exited)
    systemctl = tmp_path / "systemctl"
    systemctl.write_text(
        f"#!/bin/sh\n[ -e {exited_flag} ] && echo SubState=exited || echo SubState=dead\n"
    )
    systemctl.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    start_command = (
        f"echo >> {tmp_path}/starts; [ -e {exited_flag} ] || exec {machine.start_command}"
    )
    guard = Guard(machine)  # type: ignore[arg-type]
    stop = f"echo >> {tmp_path}/stops; rm {exited_flag}"
    guard.post(machine.name, machine.pattern, start_command, unit="kafka", stop=stop)
    arm(guard, pid=machine.node.pid if is_process_visible else UNKNOWN_PID)

    exited_flag.touch()
    machine.stop()
    guard.close()
    if not is_process_visible:
        wait_until((tmp_path / "starts").exists)
        assert not (tmp_path / "stops").exists()
        return
    wait_for_guard_exit(machine)
    assert machine.starts == 1
    assert (tmp_path / "stops").read_text() == "\n"  # one line for each stop


def wait_for_guard_exit(machine: Machine) -> None:
    assert machine.session is not None
    machine.session.program.wait(TIMEOUT_S)


@pytest.mark.parametrize("is_network_cut", [False, True], ids=["killed", "network cut"])
def test_stopped_node_is_started_once_when_heartbeats_stop(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, is_network_cut: bool
) -> None:
    """A killed run closes its connection. After a network cut, the connection stays silent."""
    if not is_network_cut:
        watch_for_longer(monkeypatch)
    guard = armed_guard(machine)
    if not is_network_cut:
        guard.close()
    time.sleep(0.1)
    assert machine.starts == 0  # the guard waits until the old process has exited

    machine.stop()
    wait_for_guard_exit(machine)
    assert machine.starts == 1

    if is_network_cut:
        assert guard.has_acted()


def test_guard_starts_nothing_during_heartbeats_or_after_a_normal_end(machine: Machine) -> None:
    """The node is down, but the run keeps sending heartbeats, and finally disarms the guard."""
    guard = armed_guard(machine)
    machine.stop()
    for _ in range(15):  # 1.5 s in all; in these tests, a guard acts after 1 s of silence
        guard.send_heartbeat()
        time.sleep(0.1)
    assert guard.rest()

    guard.close()
    wait_for_guard_exit(machine)
    assert machine.starts == 0


def test_guard_does_not_match_pkill_f_kafka(
    machine: Machine,
) -> None:
    """The stop command may be `pkill -f kafka`, which must not kill the guard."""
    armed_guard(machine)
    assert machine.session is not None

    session_id = str(machine.session.program.pid)
    for pattern, should_match in (("guard", True), ("kafka", False)):
        pgrep = subprocess.run(["pgrep", "-s", session_id, "-f", pattern], capture_output=True)
        assert bool(pgrep.stdout) is should_match


def test_orphaned_guard_does_not_start_the_node_during_the_next_run(
    machine: Machine,
) -> None:
    """A run arms its guard and goes silent. The next run stops the same node for a task.

    The new guard must kill the orphaned one, which would start the node during that task.
    """
    orphaned_guard = armed_guard(machine)  # all connections broke before the stop was sent
    orphaned_session = machine.session
    assert orphaned_guard.has_acted()  # it now waits for the node to exit, to start it

    guard = armed_guard(machine)
    machine.stop()
    assert guard.rest()  # a task runs now
    assert orphaned_session is not None
    assert orphaned_session.program.wait(TIMEOUT_S) == -signal.SIGTERM

    for _ in range(5):  # long enough for a surviving guard to start the node
        time.sleep(0.1)
    assert machine.starts == 0


def test_only_the_newer_of_two_orphaned_guards_starts_the_node(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two runs guard the same node, and both runs die.

    A new guard normally kills the older one, but it cannot kill a guard of another user. The test
    disables that kill. The older guard must then notice the newer guard and exit.
    """
    patch_script(monkeypatch, old='kill "$pid"', new=":")
    older_guard = armed_guard(machine)
    newer_guard = armed_guard(machine)
    newer_guard.close()
    older_guard.close()
    # The older guard exits by itself, without starting the node.
    assert machine.sessions[0].program.wait(TIMEOUT_S) == 0
    assert machine.starts == 0

    machine.stop()
    wait_for_guard_exit(machine)
    assert machine.starts == 1


def test_node_without_a_known_pid_is_started_once(machine: Machine) -> None:
    """The guard is armed without a PID, as happens for a node in a container. The run then dies.

    The guard starts the node, and accepts any new process that matches the pattern as that node. It
    must not send a second start command, because that command may restart a running node.
    """
    guard = Guard(machine)  # type: ignore[arg-type]
    # The pattern is the path of the properties file, so it matches no node of another test.
    unique_pattern = shlex.split(machine.start_command)[-1]
    guard.post(machine.name, unique_pattern, machine.start_command)
    machine.stop()
    guard.watch(UNKNOWN_PID, limit=60.0)
    for _ in range(5):  # long enough for the guard to list the running processes
        time.sleep(0.1)
    guard.close()
    wait_for_guard_exit(machine)

    assert machine.starts == 1


def test_resting_guard_survives_the_login_shell_timeout(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With TMOUT=1, bash gives up reading after 1 s. The disarmed guard must outlast that."""
    monkeypatch.setenv("TMOUT", "1")
    monkeypatch.setattr(
        guard_module, "COMMAND", replace_once(guard_module.COMMAND, "sh -c", "bash -c")
    )
    guard = armed_guard(machine)
    assert guard.rest()
    assert machine.session is not None

    with pytest.raises(subprocess.TimeoutExpired):
        machine.session.program.wait(timeout=1.5)


def test_a_node_that_was_never_stopped_is_left_alone(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The run disconnects before the stop. The guard waits 1 s for an exit, and then gives up."""
    monkeypatch.setattr(guard_module, "ENDS_S", 1.0)  # otherwise, the limit is raised to 600 s
    armed_guard(machine, limit=1).close()
    wait_for_guard_exit(machine)

    assert machine.node.poll() is None
    assert machine.starts == 0


def test_neighbour_with_the_same_command_line_is_not_taken_for_the_node(machine: Machine) -> None:
    """A neighbour has the same command line as the node. The run dies, and the node stops.

    The guard saw both processes run at the same time, so it knows that the neighbour is another
    node. It must therefore start the stopped node.
    """
    machine.neighbours.append(subprocess.Popen(shlex.split(machine.start_command)))
    wait_until(lambda: machine.starts == 1)
    armed_guard(machine).close()
    machine.stop()
    wait_for_guard_exit(machine)

    assert machine.starts == 2  # one by this test, and one by the guard


@pytest.mark.skipif(os.getuid() != 0, reason="only root can be another user")
def test_process_of_another_user_is_not_taken_for_the_node(machine: Machine) -> None:
    """The node stops and the run dies. Another user runs a process that looks like the node.

    The guard must ignore that process and start the node.
    """
    guard = armed_guard(machine)
    arguments = ["java", "-c", "read line", "sh", *shlex.split(machine.start_command)[1:]]
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o755)
        program = shutil.copy("/bin/sh", f"{directory}/java")
        impostor = subprocess.Popen(arguments, executable=program, user=4242, stdin=subprocess.PIPE)
        machine.neighbours.append(impostor)
        machine.stop()
        guard.close()
        wait_for_guard_exit(machine)
        assert impostor.poll() is None
        impostor.kill()

    assert machine.starts == 1


def test_heartbeat_is_never_sent_after_rest() -> None:
    """The `watch` line arms the guard, and the `rest` line disarms it.

    A heartbeat repeats the `watch` line. A heartbeat after `rest` would arm the guard again.
    """
    sent_lines: list[str] = []

    class SlowSession:
        def say(self, line: str) -> None:
            if line.startswith("watch") and sent_lines:
                # Disarm the guard while the heartbeat is still being sent.
                threading.Thread(target=guard.rest).start()
                time.sleep(0.05)
            sent_lines.append(line)

        def prints(self, *_answer: object) -> bool:
            return True

    guard = Guard(SlowSession())  # type: ignore[arg-type]
    guard._talk = SlowSession()  # type: ignore[assignment]
    guard.watch(pid=1, limit=60)
    guard.send_heartbeat()
    wait_until(lambda: len(sent_lines) == 3)
    guard.send_heartbeat()
    # The format is "watch PID LIMIT", and the limit is raised to its minimum of 600 s.
    assert sent_lines == ["watch 1 600", "watch 1 600", "rest"]


def test_responsive_guard_is_kept_and_unresponsive_guard_is_replaced() -> None:
    """`post` ensures that a guard is running. The test calls it three times.

    The first call launches a guard. Each later call probes that guard with a new `task` line. The
    second call gets a response and keeps the guard. The third gets none and replaces the guard.

    The lines are "watch PID EXIT_LIMIT" and "task PID EXIT_LIMIT SEQUENCE TASK_LIMIT". The tool
    raises the exit limit from 60 s to its minimum of 600 s.
    """
    sent_lines: list[str] = []
    # Whether each expected response arrives.
    responses = [
        True,  # first post: the launch
        True,  # allow_tasks, while disarmed
        True,  # allow_tasks, while armed
        True,  # second post: the probe
        False,  # third post: the probe
        True,  # third post: the launch of the replacement
        False,  # has_acted
    ]

    class ScriptedSession:
        def talk(self, _command: str, _script: str) -> "ScriptedSession":
            sent_lines.append("script")
            return self

        def say(self, line: str) -> None:
            sent_lines.append(line)

        def prints(self, *_answer: object) -> bool:
            return responses.pop(0)

        def close(self) -> None:
            sent_lines.append("close")

    guard = Guard(ScriptedSession())  # type: ignore[arg-type]
    guard.post("broker 1", pattern="x", start="start")
    assert guard.allow_tasks()
    guard.watch(pid=1, limit=60)
    assert guard.allow_tasks(limit=90.0)
    guard.post("broker 1", pattern="x", start="start")
    assert sent_lines == ["script", "rest", "watch 1 600", "task 1 600 1 90", "task 1 600 2 90"]

    # This probe gets no response. The replacement is sent the same line.
    guard.post("broker 1", pattern="x", start="start")
    assert sent_lines[5:] == ["task 1 600 3 90", "close", "script", "task 1 600 3 90"]
    assert not guard.has_acted()


def test_node_is_started_although_its_pid_is_unknown(machine: Machine) -> None:
    """The guard is armed without a PID, the node stops, and the run disconnects."""
    guard = Guard(machine)  # type: ignore[arg-type]
    # The pattern is the path of the properties file, so it matches no node of another test.
    unique_pattern = shlex.split(machine.start_command)[-1]
    guard.post(machine.name, unique_pattern, machine.start_command)
    guard.watch(UNKNOWN_PID, limit=60)
    machine.stop()
    guard.close()
    wait_until(lambda: machine.starts == 1)


@pytest.mark.parametrize(("old_pid", "stops_unit"), [(4_999_999, True), (UNKNOWN_PID, False)])
def test_guard_follows_the_unit_of_a_hidden_process(
    machine, tmp_path, monkeypatch, old_pid, stops_unit
):
    """The unit is active and then deactivating, each for longer than a new process would need to
    be stable. If the stop bypasses systemd, it also stays active beyond the limit for the old
    process. The guard must stay until it has started the node, and then exit."""
    monkeypatch.setattr(guard_module, "ENDS_S", 600.0 if stops_unit else 3.0)
    state = tmp_path / "state"
    calls = tmp_path / "calls"
    systemctl = tmp_path / "systemctl"
    systemctl.write_text(f"#!/bin/sh\necho >> {calls}\ncat {state}\n")
    systemctl.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    set_script_constant(monkeypatch, "CHECKS_AFTER_SILENCE", old=5, new=1)
    start = f"echo >> {tmp_path}/starts; printf 'ActiveState=active\\nMainPID=7\\n' > {state}"

    def show(active_state, pid, for_calls=0):
        (tmp_path / "next").write_text(f"ActiveState={active_state}\nMainPID={pid}\n")
        (tmp_path / "next").replace(state)
        calls.write_text("")
        wait_until(lambda: len(calls.read_text()) >= for_calls)

    show("active", 4_999_999)
    guard = Guard(machine)
    guard.post(
        machine.name,
        f"nothing like {tmp_path}",
        start,
        unit="kafka",
        stop="false",
        stops_unit=stops_unit,
    )
    arm(guard, old_pid, limit=3)
    guard.close()
    checks = effort(3, full=LONG_WATCH_CHECKS) + 1
    show("active", 4_999_999, for_calls=2 * checks)
    show("deactivating", 4_999_999, for_calls=checks)
    assert not (tmp_path / "starts").exists()
    show("inactive", 0)

    wait_for_guard_exit(machine)
    assert (tmp_path / "starts").read_text() == "\n"


@pytest.mark.parametrize(("unit", "has_ended"), [("kafka", True), ("", False)])
def test_simulated_guard_follows_the_unit_of_a_hidden_process(unit, has_ended):
    host = SimulatedMachine()
    machine = host._world.machines[0]
    machine.hides_processes_from_guard = True
    guard = Guard(host)
    guard.post(host.name, host.pattern, host.start_command, unit=unit)
    arm(guard, host.node.pid)
    host.stop()
    guard.close()

    assert host.starts == 1
    assert machine.guards[host._node][-1].has_ended == has_ended


def test_restart_command_is_sent_only_once_to_a_hidden_node(
    machine: Machine, tmp_path: Path
) -> None:
    """The run dies, the guard cannot see the node's process, and the start command says "restart".

    The guard runs it only once, because a second restart could interrupt log recovery.
    """
    guard = Guard(machine)  # type: ignore[arg-type]
    guard.post(machine.name, f"nothing like {tmp_path}", f"echo restart >> {tmp_path}/sent")
    guard.watch(UNKNOWN_PID, limit=60)
    guard.close()
    wait_for_guard_exit(machine)

    assert (tmp_path / "sent").read_text() == "restart\n"


def test_running_node_with_a_custom_launcher_is_not_started(
    machine: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The run dies while the node still runs, with a command line that the pattern does not match.

    The guard must recognise the process anyway, and send the start command only after it exits.
    """
    cgroup = tmp_path / "cgroup"
    started_while_running = tmp_path / "ended"
    cgroup.write_text("0::/system.slice/kafka.service\n")
    patch_script(monkeypatch, old='"/proc/$1/cgroup"', new=str(cgroup))
    guard = Guard(machine)  # type: ignore[arg-type]
    flag_if_running = f"kill -0 {machine.node.pid} && touch {started_while_running}"
    # The no-op ": restart" makes the guard treat this as a command that restarts the node.
    start_command = f"{flag_if_running}; : restart; {machine.start_command}"
    guard.post(machine.name, f"nothing like {tmp_path}", start_command)
    arm(guard, machine.node.pid)

    guard.close()
    for _ in range(50):  # long enough for many checks by the guard
        time.sleep(0.1)
    machine.stop()
    wait_until(lambda: machine.starts > 0)
    assert not started_while_running.exists()


def test_a_start_command_of_an_earlier_runs_guard_is_found_by_the_next_run(
    machine: Machine,
) -> None:
    """A run dies, and its guard starts the node with a command that hangs and outlives the guard.

    The next run must find that command by its name. The command could otherwise time out and kill
    the node while that run has another node down.
    """
    guard = Guard(machine)  # type: ignore[arg-type]
    neighbour_pid = machine.neighbours[0].pid  # the start command hangs for as long as it runs
    guard.post(
        machine.name,
        machine.pattern,
        f"{machine.start_command} & tail -f /dev/null --pid={neighbour_pid}",
    )
    arm(guard, machine.node.pid)

    command_name = f"kafka-rolling-restart-start-{crc32(machine.name.encode()):x}-"
    assert NO_MATCH in run_query("sh", "command_runs", command_name)
    machine.stop()
    guard.close()
    wait_for_guard_exit(machine)
    assert MATCH in run_query("sh", "command_runs", command_name)


def test_guard_that_cannot_be_launched_is_a_problem() -> None:
    class ShellWithoutSessions:
        def talk(self, _command: str, _script: str) -> LocalSession:
            raise SshError("no more sessions")

    guard = Guard(ShellWithoutSessions())  # type: ignore[arg-type]
    guard.post("broker 1", pattern="x", start="start")
    guard.watch(pid=1, limit=60)
    guard.send_heartbeat()
    assert guard.problem == "no more sessions"
    assert not guard.has_acted()
    # No guard could start the node, so allowing tasks and disarming both succeed.
    assert guard.allow_tasks()
    assert guard.rest()


def test_unresponsive_guard_script_is_reported_and_disconnected() -> None:
    sent_lines: list[str] = []

    class SilentSession:
        def talk(self, _command: str, _script: str) -> "SilentSession":
            return self

        def prints(self, *_answer: object) -> bool:
            return False

        def close(self) -> None:
            sent_lines.append("close")

    guard = Guard(SilentSession())  # type: ignore[arg-type]
    guard.post("broker 1", pattern="x", start="start")
    assert guard.problem == "a script on the host timed out after 5 s"
    assert sent_lines == ["close"]


def test_program_that_reuses_the_pid_after_a_boot_is_not_the_node(
    machine: Machine, tmp_path: Path
) -> None:
    """The guard is armed with a PID that now belongs to `sleep`, as may happen after a reboot.

    If the guard took `sleep` for the node, it would keep restarting the healthy node to bring
    `sleep` back.
    """
    program = subprocess.Popen(["sleep", "60"])
    machine.neighbours.append(program)
    guard = Guard(machine)
    start_log = tmp_path / "starts"  # type: ignore[arg-type]
    guard.post(machine.name, machine.pattern, f": restart; echo >> {start_log}")
    arm(guard, program.pid)

    program.terminate()
    program.wait()
    guard.close()
    wait_for_guard_exit(machine)
    # Each restart logs one line. A node that the guard has never seen is restarted only once.
    assert start_log.read_text() == "\n"
