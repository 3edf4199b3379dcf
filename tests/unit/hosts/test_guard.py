"""The guard of a node: `guard.sh` in a real shell, beside processes that look like nodes."""

import os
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
from kafka_rolling_restart.hosts import guard as guards
from kafka_rolling_restart.hosts.guard import Guard
from tests.simulation.clock import FOREVER
from tests.simulation.machine import Program
from tests.simulation.schedule import Schedule
from tests.simulation.world import World
from tests.support.local.query_script import run_query

MOMENT_S = 90.0
JAVA = "#!/bin/sh\necho $$ >> {started}\nexec 2>&- <&- >&-\nwhile sleep 0.05; do :; done\n"


class Pipe:
    """What is between us and a host: here, the shell of this machine."""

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
    """A host with one node, whose start command writes down each process that it makes."""

    def __init__(self, folder: Path) -> None:
        # else it meets the guards and the nodes of other tests
        self.name, self.pattern = f"broker 1 ({folder})", f"kafka[.]Kafka {folder}/"
        self._started = folder / "started"
        self._java = folder / "java"
        self._java.write_text(JAVA.format(started=self._started))
        self._java.chmod(0o755)
        self.line = f"{shlex.quote(str(self._java))} -cp x kafka.Kafka {folder}/server.properties"
        self.others = [
            subprocess.Popen([str(self._java), "kafka.Kafka", f"{folder}/other.properties"])
        ]
        self.node = subprocess.Popen(shlex.split(self.line))
        wait_until(lambda: len(self.pids) == 2)
        self.pipe: Pipe | None = None
        self.pipes: list[Pipe] = []

    @property
    def pids(self) -> list[int]:
        return [int(one) for one in self._started.read_text().split()] if self.started else []

    @property
    def started(self) -> bool:
        return self._started.exists()

    def talk(self, command: str, script: str) -> Pipe:
        self.pipe = Pipe(command, script)
        self.pipes.append(self.pipe)
        return self.pipe

    def stop(self) -> None:
        self.node.terminate()
        self.node.wait()

    def look_again(self) -> None:
        """Post the guard of another run, which rests."""
        first = self.pipe
        Guard(self).post(self.name, self.pattern, self.line)  # type: ignore[arg-type]
        self.pipe = first
        for _ in range(10):  # in which the first one looks several times
            time.sleep(0.05)

    def hang(self) -> None:
        """Run the command of a task that does not end."""
        name = f"kafka-rolling-restart-task-{crc32(self.name.encode()):x}-1"
        line = ["sh", "-c", f": {name}; read line"]
        self.others.append(subprocess.Popen(line, stdin=subprocess.PIPE))

    def stop_slowly(self) -> None:
        """Stop the node by a script that kills whatever runs some time later."""
        name = f"kafka-rolling-restart-stop-{crc32(self.name.encode()):x}-1"
        started, count = shlex.quote(str(self._started)), len(self.pids)
        kill = f"while [ $(wc -l < {started}) = {count} ]; do sleep 0.1; done\nsleep 1\n"
        kill += f"tail -n 1 {started} | xargs kill -9"
        self.others.append(subprocess.Popen(["sh", "-c", f": {name}\n{kill}\n:"]))
        self.stop()

    def end(self) -> None:
        for pipe in self.pipes:
            with suppress(ProcessLookupError):
                os.killpg(pipe.program.pid, signal.SIGKILL)
        for pid in self.pids:
            subprocess.run(["kill", str(pid)], check=False, capture_output=True)
        for one in (self.node, *self.others):
            one.terminate()
            one.wait()


def wait_until(is_so: Callable[[], bool]) -> None:
    until = time.monotonic() + MOMENT_S
    while not is_so():
        assert time.monotonic() < until
        time.sleep(0.02)


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Machine]:
    quick = guards.SCRIPT.replace("SILENT_S=120", "SILENT_S=1").replace('"$POLL_S"', "0.1")
    assert quick.count("_S=") == 2 and quick != guards.SCRIPT
    quick = quick.replace("enough=110", "enough=20").replace("enough=40", "enough=20")
    monkeypatch.setattr(guards, "SCRIPT", quick)
    found = Machine(tmp_path)
    yield found
    found.end()


def watched(machine: Machine, limit: float = 60.0) -> Guard:
    guard = Guard(machine)  # type: ignore[arg-type]
    guard.post(machine.name, machine.pattern, machine.line)
    for _ in range(2):  # when it answers, it has looked at the process
        assert guard.rest()
        guard.watch(machine.node.pid, limit)
    return guard


class SimulatedMachine:
    """The same in the simulation, where ``GuardScript`` does what `guard.sh` does."""

    def __init__(self) -> None:
        self._world = World(Schedule())
        self._node = self._world.servers[0]
        self.node = self._node.jvm
        self.name, self.pattern, self.line = "broker 1 (n1)", "", ""
        self._way = self._world.ssh_host_for(self._node)
        self.talk = self._way.talk

    def stop(self) -> None:
        self._node.terminate()
        self.wait(5.0)

    def look_again(self) -> None:
        Guard(self).post(self.name, self.pattern, self.line)  # type: ignore[arg-type]
        self.wait(10.0)

    def hang(self) -> None:
        self._run("task", FOREVER)

    def stop_slowly(self) -> None:
        self._run("stop", self._world.clock.now() + 120.0)
        self._world.clock.call_later(120.0, lambda: self._node.crash(self._node.jvm))
        self.stop()

    def _run(self, verb: str, ends_at: float) -> None:
        program = Program(f"kafka-rolling-restart-{verb}-1", FOREVER)
        program.server, program.ends_at = self._node, ends_at
        self._world.machine_of(self._node).programs.append(program)

    def wait(self, seconds: float) -> None:
        self._world.clock.sleep(seconds)

    @property
    def starts(self) -> int:
        self.wait(1000.0)
        return len(self._node.jvms) - 1


@pytest.mark.parametrize("is_real", [True, False], ids=["guard.sh", "simulated"])
@pytest.mark.parametrize(
    ("steps", "starts"),
    [
        ("stop cut", 1),
        ("cut stop", 1),
        ("stop silence", 1),
        ("stop task cut", 1),
        ("stop rest cut", 0),
        ("rest cut", 0),
        ("cut", 0),
        ("cut next stop", 1),
        ("stop hang cut", 1),
        ("script cut", 2),
    ],
)
def test_simulated_guard_matches_the_real_guard(
    steps: str, starts: int, is_real: bool, machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(guards, "ENDS_S", 60.0)
    monkeypatch.setattr(
        guards, "SCRIPT", guards.SCRIPT.replace("CHECKS_AFTER_TASK=40", "CHECKS_AFTER_TASK=2")
    )
    simulated = SimulatedMachine()
    guard = watched(machine if is_real else simulated, limit=60.0)  # type: ignore[arg-type]
    for step in steps.split():
        if step == "stop":
            (machine if is_real else simulated).stop()
        elif step == "script":
            (machine if is_real else simulated).stop_slowly()
        elif step == "silence":
            if not is_real:  # the real one is quick, and waited for at the end
                simulated.wait(130.0)
        elif step == "next":  # another run looks at the node, before it may stop it
            (machine if is_real else simulated).look_again()
        elif step == "hang":  # a task, whose time limit is 30 s
            (machine if is_real else simulated).hang()
            guard.allow_tasks(30.0)
        else:
            {"cut": guard.close, "rest": guard.rest, "task": guard.allow_tasks}[step]()
    if is_real:
        has_ended(machine)
    assert (len(machine.pids) - 2 if is_real else simulated.starts) == starts


@pytest.mark.parametrize("has_pgrep", [True, False])
def test_guard_waits_for_an_orphaned_task_before_starting_the_node(
    machine: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_pgrep: bool
) -> None:
    if not has_pgrep:
        (tmp_path / "pgrep").write_text("#!/bin/sh\nexit 127\n")
        (tmp_path / "pgrep").chmod(0o755)
        monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(
        guards, "SCRIPT", guards.SCRIPT.replace("CHECKS_AFTER_TASK=40", "CHECKS_AFTER_TASK=2")
    )
    guard = watched(machine)
    machine.stop()
    assert guard.allow_tasks()
    key = f"{crc32(machine.name.encode()):x}"
    line = f": kafka-rolling-restart-task-{key}-1; sleep 60; :"
    command = subprocess.Popen(["sh", "-c", line])
    guard.close()
    for _ in range(20):  # in which it looks several times
        time.sleep(0.1)
    is_started = len(machine.pids) > 2
    subprocess.run(["pkill", "-P", str(command.pid)], check=True)
    command.wait()
    has_ended(machine)
    assert not is_started and len(machine.pids) == 3


def test_guard_also_starts_other_nodes_that_the_stop_took_down(machine: Machine) -> None:
    guard = Guard(machine)  # type: ignore[arg-type]
    other = machine.line.replace("server.properties", "again.properties")
    guard.post(machine.name, machine.pattern, machine.line, [f"{other} &"])
    for _ in range(2):
        assert guard.rest()
        guard.watch(machine.node.pid, 60.0)
    machine.others[0].terminate()
    machine.others[0].wait()
    machine.stop()
    guard.close()
    wait_until(lambda: len(machine.pids) >= 4)


def test_node_stopped_by_another_run_is_left_to_the_newer_guard(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A task may be at work there, such as an upgrade."""
    other = machine.line.replace("server.properties", "again.properties")
    older, younger = Guard(machine), Guard(machine)  # type: ignore[arg-type]
    older.post(machine.name, machine.pattern, machine.line, [f"{other} &"])
    # this run is alive, however slow this machine is
    monkeypatch.setattr(guards, "SCRIPT", guards.SCRIPT.replace("SILENT_S=1 ", "SILENT_S=60 "))
    younger.post(f"another {machine.name}", machine.pattern, other)
    for guard, process in 2 * ((older, machine.node), (younger, machine.others[0])):
        assert guard.rest()  # when it answers, it has looked at the processes
        guard.watch(process.pid, 60.0)
    machine.others[0].terminate()
    machine.others[0].wait()
    older.close()
    for _ in range(60):  # in which the older one would have started it several times
        time.sleep(0.1)
    assert len(machine.pids) == 2


@pytest.mark.parametrize("is_seen", [True, False])
def test_a_unit_that_stays_active_without_a_process_is_stopped_before_its_start(
    machine: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_seen: bool
) -> None:
    """A start alone would do nothing, and end with status 0. A node that nobody sees may run."""
    exited = tmp_path / "exited"
    systemctl = tmp_path / "systemctl"
    systemctl.write_text(
        f"#!/bin/sh\n[ -e {exited} ] && echo SubState=exited || echo SubState=dead\n"
    )
    systemctl.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    start = f"echo >> {tmp_path}/starts; [ -e {exited} ] || exec {machine.line}"
    guard = Guard(machine)  # type: ignore[arg-type]
    stop = f"echo >> {tmp_path}/stops; rm {exited}"
    guard.post(machine.name, machine.pattern, start, unit="kafka", stop=stop)
    for _ in range(2):
        assert guard.rest()
        guard.watch(machine.node.pid if is_seen else 0, 60.0)
    exited.touch()
    machine.stop()
    guard.close()
    if not is_seen:
        wait_until((tmp_path / "starts").exists)
        assert not (tmp_path / "stops").exists()
        return
    has_ended(machine)
    assert len(machine.pids) == 3 and (tmp_path / "stops").read_text() == "\n"


def has_ended(machine: Machine) -> None:
    """Wait until nothing of the guard is left."""
    assert machine.pipe is not None
    machine.pipe.program.wait(MOMENT_S)


@pytest.mark.parametrize("is_cut", [False, True], ids=["killed", "network cut"])
def test_stopped_node_is_started_once_when_heartbeats_stop(machine: Machine, is_cut: bool) -> None:
    guard = watched(machine)
    if not is_cut:
        guard.close()
    time.sleep(0.1)
    assert len(machine.pids) == 2  # it waits until the old process has ended
    machine.stop()
    has_ended(machine)
    assert len(machine.pids) == 3
    if is_cut:
        assert guard.has_acted()


def test_guard_starts_nothing_during_heartbeats_or_after_a_normal_end(machine: Machine) -> None:
    guard = watched(machine)
    machine.stop()
    for _ in range(15):
        guard.send_heartbeat()
        time.sleep(0.1)
    assert guard.rest()
    guard.close()
    has_ended(machine)
    assert len(machine.pids) == 2


def test_guard_does_not_match_pkill_f_kafka(
    machine: Machine,
) -> None:
    """Such as `pkill -f kafka`."""
    watched(machine)
    assert machine.pipe is not None
    session = str(machine.pipe.program.pid)
    for pattern, is_found in (("guard", True), ("kafka", False)):
        found = subprocess.run(["pgrep", "-s", session, "-f", pattern], capture_output=True)
        assert bool(found.stdout) is is_found


def test_orphaned_guard_does_not_start_the_node_during_the_next_run(
    machine: Machine,
) -> None:
    lost = watched(machine)  # all connections broke before the stop was sent
    first = machine.pipe
    assert lost.has_acted()
    guard = watched(machine)
    machine.stop()
    assert guard.rest()  # a task runs now
    assert first is not None and first.program.wait(MOMENT_S) == -signal.SIGTERM
    for _ in range(5):  # in which it would have looked, and started the node
        time.sleep(0.1)
    assert len(machine.pids) == 2


def test_only_the_newer_of_two_orphaned_guards_starts_the_node(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They may belong to two logins, which cannot end each other's processes."""
    monkeypatch.setattr(guards, "SCRIPT", guards.SCRIPT.replace('kill "$pid"', ":"))
    older, younger = watched(machine), watched(machine)
    younger.close()
    older.close()
    assert machine.pipes[0].program.wait(MOMENT_S) == 0 and len(machine.pids) == 2
    machine.stop()
    has_ended(machine)
    assert len(machine.pids) == 3


def test_node_without_a_known_pid_is_started_once(machine: Machine) -> None:
    """Metrics of a container tell its own pid; a start command may be a restart."""
    guard = Guard(machine)  # type: ignore[arg-type]
    # which other tests on this machine do not match
    guard.post(machine.name, shlex.split(machine.line)[-1], machine.line)
    machine.stop()
    guard.watch(0, 60.0)
    for _ in range(5):  # in which it looks who is there
        time.sleep(0.1)
    guard.close()
    has_ended(machine)
    assert len(machine.pids) == 3


def test_resting_guard_survives_the_login_shell_timeout(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TMOUT", "1")
    monkeypatch.setattr(guards, "COMMAND", guards.COMMAND.replace("sh -c", "bash -c", 1))
    guard = watched(machine)
    assert guard.rest()
    assert machine.pipe is not None
    with pytest.raises(subprocess.TimeoutExpired):
        machine.pipe.program.wait(1.5)


def test_a_node_that_was_never_stopped_is_left_alone(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(guards, "ENDS_S", 1.0)
    watched(machine, limit=1).close()
    has_ended(machine)
    assert machine.node.poll() is None and len(machine.pids) == 2


def test_neighbour_with_the_same_command_line_is_not_taken_for_the_node(machine: Machine) -> None:
    """Each of two nodes may have its server.properties in its own working directory."""
    machine.others.append(subprocess.Popen(shlex.split(machine.line)))
    wait_until(lambda: len(machine.pids) == 3)
    watched(machine).close()
    machine.stop()
    has_ended(machine)
    assert len(machine.pids) == 4


@pytest.mark.skipif(os.getuid() != 0, reason="only root can be another user")
def test_process_of_another_user_is_not_taken_for_the_node(machine: Machine) -> None:
    guard = watched(machine)
    words = ["java", "-f", "/dev/null", "--", *shlex.split(machine.line)[1:]]
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        program = shutil.copy(str(shutil.which("tail")), f"{name}/java")
        false = subprocess.Popen(words, executable=program, user=4242, stderr=subprocess.DEVNULL)
        machine.others.append(false)
        machine.stop()
        guard.close()
        has_ended(machine)
        false.kill()
    assert len(machine.pids) == 3


def test_heartbeat_is_never_sent_after_rest() -> None:
    said: list[str] = []

    class Slow:
        def say(self, line: str) -> None:
            if line.startswith("watch") and said:
                threading.Thread(target=guard.rest).start()
                time.sleep(0.05)
            said.append(line)

        def prints(self, *_answer: object) -> bool:
            return True

    guard = Guard(Slow())  # type: ignore[arg-type]
    guard._talk = Slow()  # type: ignore[assignment]
    guard.watch(1, 60)
    guard.send_heartbeat()
    wait_until(lambda: len(said) == 3)
    guard.send_heartbeat()
    assert said == ["watch 1 600", "watch 1 600", "rest"]


def test_responsive_guard_is_kept_and_unresponsive_guard_is_replaced() -> None:
    said: list[str] = []
    answers = [True, True, True, True, False, True, False]

    class Answering:
        def talk(self, _command: str, _script: str) -> "Answering":
            said.append("script")
            return self

        def say(self, line: str) -> None:
            said.append(line)

        def prints(self, *_answer: object) -> bool:
            return answers.pop(0)

        def close(self) -> None:
            said.append("close")

    guard = Guard(Answering())  # type: ignore[arg-type]
    guard.post("broker 1", "x", "start")
    assert guard.allow_tasks()
    guard.watch(1, 60)
    assert guard.allow_tasks(90.0)
    guard.post("broker 1", "x", "start")
    assert said == ["script", "rest", "watch 1 600", "task 1 600 1 90", "task 1 600 2 90"]
    guard.post("broker 1", "x", "start")
    assert said[5:] == ["task 1 600 3 90", "close", "script", "task 1 600 3 90"]
    assert not guard.has_acted()


def test_hidden_node_is_still_started(machine: Machine) -> None:
    guard = Guard(machine)  # type: ignore[arg-type]
    # which other tests on this machine do not match
    guard.post(machine.name, shlex.split(machine.line)[-1], machine.line)
    guard.watch(0, 60)
    machine.stop()
    guard.close()
    wait_until(lambda: len(machine.pids) == 3)


def test_restart_command_is_sent_only_once_to_a_hidden_node(
    machine: Machine, tmp_path: Path
) -> None:
    """It may be recovering its logs, and would begin again."""
    guard = Guard(machine)  # type: ignore[arg-type]
    guard.post(machine.name, f"nothing like {tmp_path}", f"echo restart >> {tmp_path}/sent")
    guard.watch(0, 60)
    guard.close()
    has_ended(machine)
    assert (tmp_path / "sent").read_text() == "restart\n"


def test_running_node_with_a_custom_launcher_is_not_started(
    machine: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its unit shows that it is the node, such as with a launcher of its own."""
    cgroup, ended = tmp_path / "cgroup", tmp_path / "ended"
    cgroup.write_text("0::/system.slice/kafka.service\n")
    script = guards.SCRIPT.replace('"/proc/$1/cgroup"', str(cgroup))
    assert script != guards.SCRIPT
    monkeypatch.setattr(guards, "SCRIPT", script)
    guard = Guard(machine)  # type: ignore[arg-type]
    start = f"kill -0 {machine.node.pid} && touch {ended}; : restart; {machine.line}"
    guard.post(machine.name, f"nothing like {tmp_path}", start)
    for _ in range(2):
        assert guard.rest()
        guard.watch(machine.node.pid, 60.0)
    guard.close()
    for _ in range(50):  # in which it looks many times
        time.sleep(0.1)
    machine.stop()
    wait_until(lambda: len(machine.pids) > 2)
    assert not ended.exists()


def test_a_start_command_of_an_earlier_runs_guard_is_found_by_the_next_run(
    machine: Machine,
) -> None:
    """It may give up, and end the node, while that run has another one down."""
    guard = Guard(machine)  # type: ignore[arg-type]
    other = machine.others[0].pid  # the start command hangs for as long as this one runs
    guard.post(machine.name, machine.pattern, f"{machine.line} & tail -f /dev/null --pid={other}")
    for _ in range(2):
        assert guard.rest()
        guard.watch(machine.node.pid, 60.0)
    name = f"kafka-rolling-restart-start-{crc32(machine.name.encode()):x}-"
    assert "found 1" in run_query("sh", "command_runs", name)
    machine.stop()
    guard.close()
    has_ended(machine)
    assert "found 0" in run_query("sh", "command_runs", name)


def test_guard_that_cannot_be_launched_is_a_problem() -> None:
    class Full:
        def talk(self, _command: str, _script: str) -> Pipe:
            raise SshError("no more sessions")

    guard = Guard(Full())  # type: ignore[arg-type]
    guard.post(machine.name, "x", "start")
    guard.watch(1, 60)
    guard.send_heartbeat()
    assert guard.problem == "no more sessions" and not guard.has_acted()
    assert guard.allow_tasks() and guard.rest()


def test_unresponsive_guard_script_is_reported_and_disconnected() -> None:
    said: list[str] = []

    class Silent:
        def talk(self, _command: str, _script: str) -> "Silent":
            return self

        def prints(self, *_answer: object) -> bool:
            return False

        def close(self) -> None:
            said.append("close")

    guard = Guard(Silent())  # type: ignore[arg-type]
    guard.post("broker 1", "x", "start")
    assert guard.problem == "a script on the host timed out after 5 s"
    assert said == ["close"]


def test_program_that_reuses_the_pid_after_a_boot_is_not_the_node(
    machine: Machine, tmp_path: Path
) -> None:
    """Else a node that the boot has started would be restarted again and again."""
    program = subprocess.Popen(["sleep", "60"])
    machine.others.append(program)
    guard, starts = Guard(machine), tmp_path / "starts"  # type: ignore[arg-type]
    guard.post(machine.name, machine.pattern, f": restart; echo >> {starts}")
    for _ in range(2):
        assert guard.rest()
        guard.watch(program.pid, 60.0)
    program.terminate()
    program.wait()
    guard.close()
    has_ended(machine)
    assert starts.read_text() == "\n"
