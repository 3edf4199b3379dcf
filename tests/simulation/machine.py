"""The machines that nodes run on: the effect of each shell command, and the output of `look.sh`
about processes and units."""

import re
import shlex
import zlib
from base64 import b64encode
from collections.abc import Iterator
from functools import lru_cache, partial
from typing import TYPE_CHECKING

from tests.simulation.clock import FOREVER
from tests.simulation.guard import GuardScript
from tests.simulation.nodes import Node
from tests.simulation.schedule import (
    ALL_NODES,
    FOREIGN_NODE,
    OTHER_NODE,
    OWN_AND_FOREIGN_NODE,
    OWN_NODE,
    CommandBehaviour,
)
from tests.simulation.servers import Server, SimulatedJvm
from tests.support.strict import StrictAttributes

if TYPE_CHECKING:
    from tests.simulation.ssh import Session
    from tests.simulation.world import World

TICKS = 100  # clock ticks per second
INITIAL_UPTIME_S = 20_000.0  # the machine's uptime when the simulation starts
# A template for /proc/PID/stat. The process always has 90 threads.
STAT = "{pid} ({name}) S 1 1 1 0 -1 0 0 0 0 0 1 1 0 0 20 0 90 0 {ticks} 9 9 9 1 1 0 0 0 0 0"
DATA_DIR = "/data"
DEFINITIONS = b"""log.retention.hours INT 168
log.cleanup.policy LIST delete
min.insync.replicas INT 1
num.network.threads INT 3
num.replica.fetchers INT 1
remote.log.reader.threads INT 10
"""
BOOT_S = 15.0  # from the first login after a reboot to the end of the boot
FOREIGN_NODE_STOP_S = 10.0  # how long a node of another cluster takes to stop
STOPS_FOREIGN_NODE = (FOREIGN_NODE, OWN_AND_FOREIGN_NODE)


class Program(StrictAttributes):
    """A command that runs on a machine. ``answer`` is what it prints."""

    behaviour = CommandBehaviour()

    def __init__(self, name: str, seconds: float, status: int = 0, answer: str = "") -> None:
        self.name = name
        self.seconds = seconds
        self.status = status
        self.answer = answer
        self.ends_at = FOREVER
        self.server: Server | None = None


class Disk(StrictAttributes):
    """A disk at `DATA_DIR`, which the machine mounts ``delay_s`` after each boot."""

    def __init__(self, delay_s: float = 0.0, shows_locks: bool = True) -> None:
        self.delay_s = delay_s
        self.shows_locks = shows_locks
        self.mounted_at = -FOREVER
        self.is_in_fstab = False
        self.boot_order: tuple[str, ...] = ()  # further lines of the response to that query


class Machine(StrictAttributes):
    """One operating system and its nodes, each of which is a separate service."""

    def __init__(self, world: "World", servers: list[Server]) -> None:
        self._world = world
        self._clock = world.clock
        self.servers = servers
        self.name = f"machine-{servers[0].id}"
        self.boots = 0
        self.disk: Disk | None = None  # without one, the data is on the root disk
        self._booted_at = self._clock.time - INITIAL_UPTIME_S
        self.down_until = 0.0  # SSH connections fail until then
        self.is_slow = False  # while it is down, connections hang before they fail
        self.login_s = 0.0
        self.hides_processes_from_guard = False  # as hidepid does, so that only the unit shows them
        self.round_trip_s = world.schedule.background_load.round_trip_s
        self.request_latency_s = 1.5 * self.round_trip_s  # to open a channel, and to send a command
        # The next query about each of these nodes gets no response.
        self.drops_next_query: set[Server] = set()
        self.refused_stops = 0  # how many of the next stop commands fail to reach the machine
        # Until this time, systemd does not respond and another process looks like the node.
        self.duplicate_process_until = 0.0
        # If a stop command is set up to stop another cluster's node, this machine runs such a
        # foreign node.
        self.shows_foreign_node = any(
            node.behaviour.stop.stops_nodes in STOPS_FOREIGN_NODE for node in servers
        )
        self.has_foreign_node = self.shows_foreign_node
        # When the foreign node exits, some time after it was told to stop.
        self._foreign_node_exits_at = 0.0
        # OpenRC gave up stopping these nodes, and still lists them as started.
        self.listed_as_started: set[Server] = set()
        # systemd has not reloaded the changed unit files of these nodes.
        self.changed_units: set[Server] = set()
        # When the tool last searched for each node's process.
        self.process_searched_at = dict.fromkeys(servers, 0.0)
        self.sessions: list[Session] = []
        self.guards: dict[Server, list[GuardScript]] = {node: [] for node in servers}
        self.programs: list[Program] = []
        self._starts = dict.fromkeys(servers, 0)  # the number of start commands for each node

    @property
    def is_down(self) -> bool:
        return self.down_until > self._clock.time

    def become_unreachable(self, seconds: float, is_slow: bool) -> None:
        self.down_until = max(self.down_until, self._clock.time + seconds)
        self.is_slow = is_slow
        self.cut_connections()

    def cut_connections(self) -> None:
        """Break all connections."""
        for session in [*self.sessions]:
            session.disconnect()

    # Commands

    def run(self, server: Server, command: str, script: str) -> Program:
        """Simulate the shell running one of the tool's commands for a node."""
        if command.startswith("sh -s "):
            if server in self.drops_next_query:
                self.drops_next_query.remove(server)
                return Program(command, FOREVER)
            name, *arguments = split_arguments(script.rpartition("\nanswer ")[2])
            self._world.requests.append((self._clock.time, server.id, name))
            lines = [*getattr(self, f"_{name}")(server, *arguments), "end"]
            return Program(command, self._query_duration_s(server, name), answer="\n".join(lines))
        if command.startswith("sh -c ': "):
            command_name, _, line = command.removeprefix("sh -c ': ").partition("; ")
            handlers = {"stop": self._stop, "start": self._start, "task": self._task}
            verb = command_name.split("-")[3]  # the name is kafka-rolling-restart-VERB-...
            program = handlers[verb](server, line)
            program.name = command_name
            program.server = server
            program.ends_at = self._clock.time + program.seconds
            self.programs.append(program)
            return program
        return Program(command, 0.0, answer="0" if script == "id -u\n" else "")

    def runs(self, server: Server, *verbs: str) -> bool:
        """Return whether one of the tool's commands for a node is still running."""
        programs = [program for program in self.programs if program.server is server]
        running = [program.name for program in programs if program.ends_at > self._clock.time]
        return any(f"-{verb}-" in name for verb in verbs for name in running)

    def _query_duration_s(self, server: Server, query: str) -> float:
        """Return how long (s) a query takes. The initial preflight's queries take no time."""
        is_slow = (
            query in ("search", "process", "unit", "log", "command_runs") and self._world.has_begun
        )
        return server.behaviour.process_search_s if is_slow else 0.0

    def _stop(self, server: Server, _line: str) -> Program:
        self._world.on_stop_command(server)
        behaviour = server.behaviour.stop
        if server.behaviour.uses_openrc and server.alive:
            self.listed_as_started.add(server)
        elif server.behaviour.uses_openrc:
            self.listed_as_started.discard(server)
            return Program("", seconds=0.1)
        if behaviour.kills_after_s is not None:
            self._clock.call_later(
                behaviour.kills_after_s, partial(self._kill, server, behaviour.kill_delay_s)
            )
        if behaviour.is_effective:
            self._clock.call_later(
                behaviour.effect_after_s, partial(self._apply_stop, server, behaviour.stops_nodes)
            )
        return _program_of(behaviour)

    def _apply_stop(self, server: Server, stops_nodes: str) -> None:
        others = [node for node in self.servers if node is not server]
        if self.has_foreign_node and stops_nodes in STOPS_FOREIGN_NODE:
            self.has_foreign_node = False
            self._foreign_node_exits_at = self._clock.time + FOREIGN_NODE_STOP_S
        nodes = {
            OWN_NODE: [server],
            ALL_NODES: self.servers,
            OTHER_NODE: others[:1],
            FOREIGN_NODE: [],
            OWN_AND_FOREIGN_NODE: [server],
        }
        for node in nodes[stops_nodes]:
            was_running = node.alive and not node.jvm.is_stop_requested
            # Record the nodes that this command stops by accident, because the tool has to start
            # them again. After the run, the tool can no longer do that.
            if node is not server and was_running and not self._world.is_over:
                self._world.also_stopped.append(node)
            node.should_run = False
            node.terminate()

    def _start(self, server: Server, line: str) -> Program:
        behaviour = self.next_start(server)
        self._world.on_start_command(server, behaviour)
        if "restart" in line and server.alive:
            server.restart_externally()
        self.take_start(server, behaviour)
        return _program_of(behaviour)

    def next_start(self, server: Server) -> CommandBehaviour:
        attempts = server.behaviour.start_attempts
        number = self._starts[server]
        self._starts[server] += 1
        return attempts[number] if number < len(attempts) else CommandBehaviour()

    def take_start(self, server: Server, behaviour: CommandBehaviour) -> None:
        """Apply the effect of a start command, whether the tool or the guard ran it."""
        if behaviour.kills_after_s is not None:
            # The command times out, and kills the process that it started.
            self._clock.call_later(
                behaviour.kills_after_s, partial(self._kill, server, behaviour.kill_delay_s)
            )
        if (
            behaviour.is_effective
            and not _is_active_without_process(server)
            and server not in self.listed_as_started
        ):
            self._clock.call_later(behaviour.effect_after_s, server.launch)

    def _kill(self, server: Server, delay_s: float) -> None:
        jvm = server.jvm
        jvm.killed_by_tool = jvm.alive
        self._clock.call_later(delay_s, lambda: server.crash(jvm))

    def _task(self, server: Server, line: str) -> Program:
        task = self._world.schedule.post_stop
        assert task is not None
        if "reboot" in line:
            self._clock.call_later(0.0, partial(self.reboot, server, task.duration_s))
            return Program("", seconds=0.0)
        program = Program(
            "", task.duration_s, status=1 if task.fails else 0, answer="no" if task.fails else ""
        )
        self._clock.call_later(task.duration_s, partial(self._world.on_task_finished, server, task))
        return program

    def reboot(self, target: Server, seconds: float) -> None:
        """Reboot the machine. Nodes whose units are enabled start on boot."""
        for server in self.servers:
            server.crash(server.jvm)
        self.become_unreachable(seconds, is_slow=False)
        self._clock.call_later(seconds, partial(self._boot, target))

    def _boot(self, target: Server) -> None:
        self.boots += 1
        self._booted_at = self._clock.time
        if self.disk is not None:
            self.disk.mounted_at = self._clock.time + self.disk.delay_s
        for server in self.servers:
            server.boots = self.boots
            if server.behaviour.restarts_on_crash:
                server.launch()
        self._world.tasks_done.append(("post-stop", target.id))

    # The output of look.sh for each query. `run` finds these methods by the query's name.

    def _command_runs(self, _server: Server, name: str) -> Iterator[str]:
        matches = [program for program in self.programs if re.search(name, program.name)]
        if any(not program.behaviour.is_visible_on_host for program in matches):
            yield "found 2"  # pgrep failed
        elif any(program.ends_at > self._clock.time for program in matches):
            yield "found 0"  # pgrep found a match
        else:
            yield "found 1"  # pgrep found no match

    def _task_result(self, _server: Server, name: str) -> Iterator[str]:
        for program in self.programs:
            if program.name == name and program.ends_at <= self._clock.time:
                yield from (f"output {program.answer}", f"status {program.status}")

    def _remove_task_result(self, _server: Server, _name: str) -> Iterator[str]:
        yield from ()

    def _now(self, server: Server) -> Iterator[str]:
        host_time = self._clock.time + server.behaviour.clock_jump_s * (len(server.jvms) - 1)
        yield f"clock {host_time:.9f}"
        yield f"self {self._stat(99, self._clock.time, 'cat')}"
        yield f"boot {self.name} boot {self.boots}"
        yield f"uptime {self._clock.time - self._booted_at:.2f} 9.99"
        yield f"ticks {TICKS}"
        if server.behaviour.is_process_visible or self.shows_foreign_node:
            yield f"init {self._stat(1, self._booted_at, 'systemd')}"

    def _stat(self, pid: int, started_at: float, name: str = "java") -> str:
        ticks = round((started_at - self._booted_at) * TICKS)
        return STAT.format(pid=pid, name=name, ticks=ticks)

    def _process(self, server: Server, pid: str) -> Iterator[str]:
        yield from self._now(server)
        for other in self.servers:
            if other.alive and other.behaviour.is_process_visible and str(other.jvm.pid) == pid:
                yield f"stat {self._stat(other.jvm.pid, other.jvm.started_at)}"

    def _unit(self, server: Server, _name: str = "") -> Iterator[str]:
        yield from self._now(server)
        yield from self._unit_lines(server)
        yield "script yes"

    def _unit_lines(self, server: Server) -> Iterator[str]:
        """Yield the properties of the node's systemd unit.

        A node whose process is not visible on the host has no unit, so nothing is yielded for it.
        """
        jvm = server.jvm
        behaviour = server.behaviour
        if (
            not behaviour.is_process_visible
            or behaviour.uses_openrc
            or self.duplicate_process_until > self._clock.time
        ):
            return
        if jvm.alive:
            active_state, sub_state = "active", "running"
        elif not server.should_run:
            active_state, sub_state = "inactive", "dead"
        elif behaviour.unit_remains_active:
            active_state, sub_state = "active", "exited"
        elif behaviour.restarts_on_crash:
            active_state, sub_state = "activating", "auto-restart"
        else:
            active_state, sub_state = "failed", "failed"
        awaits_auto_restart = not jvm.alive and server.should_run and behaviour.restarts_on_crash
        pid = jvm.pid if jvm.alive else 0
        yield f"Id {unit_of(server)}.service"
        yield "LoadState loaded"
        yield f"ActiveState {active_state}"
        yield f"SubState {sub_state}"
        yield f"MainPID {pid}"
        if pid:
            yield "main java"
        yield f"InvocationID {jvm.boot}-{jvm.pid}"
        yield f"ControlGroup /system.slice/{unit_of(server)}.service"
        yield f"ExecMainStartTimestampMonotonic {round((jvm.started_at - self._booted_at) * 1e6)}"
        if behaviour.unit_counts_restarts:
            yield f"NRestarts {server.restarts}"
        result = "exit-code" if active_state == "failed" or awaits_auto_restart else "success"
        yield f"Result {'signal' if jvm.killed_by_tool else result}"
        yield f"ExecMainStatus {0 if jvm.alive else 1}"
        yield "ExecStart { path=/opt/kafka/bin/kafka-server-start.sh"
        yield "TimeoutStopUSec 5min"
        yield f"NeedDaemonReload {'yes' if server in self.changed_units else 'no'}"

    def _search(self, server: Server, _unit: str, _pattern: str, *_owner: str) -> Iterator[str]:
        self.process_searched_at[server] = self._clock.time
        yield from self._now(server)
        yield "space pid:[1]"
        if server in self.listed_as_started:
            yield "openrc started"
        yield from self._unit_lines(server)
        for other in self.servers:
            if other.alive and other.behaviour.is_process_visible:
                yield from self._java_lines(other, other.jvm)
        is_stopping = self._foreign_node_exits_at > self._clock.time
        if self.duplicate_process_until > self._clock.time or self.has_foreign_node or is_stopping:
            yield from ("java 77 0 90", f"stat {self._stat(77, self._booted_at + 9)}", "cgroup /")
            yield f"stopping {'yes' if is_stopping else 'no'}"

    def _java_lines(self, server: Server, jvm: SimulatedJvm) -> Iterator[str]:
        yield f"java {jvm.pid} 0 90"
        yield f"stat {self._stat(jvm.pid, jvm.started_at)}"
        yield f"cgroup /system.slice/{unit_of(server)}.service"
        yield f"version {server.version}"
        yield from self._settings_lines(server)
        if server.behaviour.is_shutdown_detectable:
            yield f"stopping {'yes' if jvm.is_stop_requested else 'no'}"

    def _settings_lines(self, server: Server) -> Iterator[str]:
        is_broker = not isinstance(server, Node) or server.is_broker
        yield f"file /etc/kafka/{server.id}.properties"
        yield f"set node.id={server.id}"
        yield f"set process.roles={'broker' if is_broker else 'controller'}"
        yield f"set log.dirs={DATA_DIR}/{server.id}"

    def _settings(self, server: Server, _pid: str) -> Iterator[str]:
        if server.behaviour.is_process_visible:
            yield from self._settings_lines(server)
            yield "owner 0 0"

    def _log_dirs(self, server: Server, *_directories: str) -> Iterator[str]:
        jvm = server.jvm
        is_clean = not jvm.alive and jvm.wrote_clean_shutdown_file
        yield f"folder {'yes' if is_clean else 'no'} {jvm.pid if jvm.alive else 0}"

    def _log(self, server: Server, *_arguments: str) -> Iterator[str]:
        yield "date 2026-01-01 00:00:00"
        yield "source journal"
        if server.behaviour.logged_error and not server.alive:
            cause = server.behaviour.logged_error.format(server.jvm.pid)
            yield f"log ConfigException: Invalid value x for configuration y: {cause}"
        seconds = self._clock.time - server.jvm.started_at - server.behaviour.responds_after_s
        recovered_share = min(seconds / server.behaviour.log_recovery_s, 1.0)
        loaded = int(recovered_share * server.behaviour.log_count)
        if server.alive and loaded > 0:
            progress = f"{loaded}/{server.behaviour.log_count} completed in {DATA_DIR}/{server.id}"
            yield f"log Completed load of Log(dir={DATA_DIR}/{server.id}/x-0) in 9ms ({progress})"

    def _configuration(self, server: Server, *_arguments: str) -> Iterator[str]:
        yield from ("check_begun", *self._file_lines(server), "check_finished")
        if self._world.file_of(server) is None:
            yield "mark 1"

    def _file_lines(self, server: Server) -> Iterator[str]:
        values = self._world.file_of(server)
        if values is not None:
            for name, value in values.items():
                yield f"check_hidden {name}" if value is None else f"check_value {name} {value}"
            yield f"check_definitions {b64encode(zlib.compress(DEFINITIONS)).decode()}"
            yield from ("check_properties_changed 0", f"check_version {server.installed_version}")
            yield from self._world.findings_of(server)

    def _launch(self, server: Server, _pid: str) -> Iterator[str]:
        for value in ("0 0", "/usr/bin/java", "/opt/kafka/libs/*", f"/etc/kafka/{server.id}", ""):
            yield f"launch {value}"

    def _stopped_configuration(self, server: Server, *_arguments: str) -> Iterator[str]:
        yield from ("check_begun", *self._file_lines(server))
        if server.behaviour.config_error:
            yield f"check_broken {server.behaviour.config_error}"
        yield "check_finished"

    def _file_systems(self, _server: Server, _owner: str, *directories: str) -> Iterator[str]:
        yield from (f"type xfs {directory}" for directory in directories)

    def _disk_space(self, _server: Server, _pid: str, *directories: str) -> Iterator[str]:
        yield from (f"blocks 4096 1000 500 500 .{directory}" for directory in directories)

    def _log_mounts(self, server: Server, _owner: str, pid: str, *paths: str) -> Iterator[str]:
        disk = self.disk
        is_mounted = disk is not None and disk.mounted_at <= self._clock.time
        is_running = server.alive and str(server.jvm.pid) == pid
        is_on_disk = is_mounted and disk.mounted_at <= server.jvm.started_at
        yield f"clock {self._clock.time:.0f}"
        if self._clock.time >= self._booted_at + BOOT_S:
            yield "booted yes"
        if disk is not None and disk.is_in_fstab:
            yield f"listed {DATA_DIR}"
        if is_running and (disk is None or disk.shows_locks):
            yield f"lock {'103:11' if is_on_disk else 'fe:00'}"
        if is_running and is_mounted and not is_on_disk:
            yield from (f"covered {path}" for path in paths)
        for path in paths:
            yield from (f"path {path}", "mount 254:0 ext4 /")
            if is_mounted and path.startswith(DATA_DIR):
                yield f"mount 259:17 xfs {DATA_DIR}"

    def _boot_order(self, _server: Server, *_arguments: str) -> Iterator[str]:
        yield from (f"point {DATA_DIR}", "Before local-fs.target umount.target", "fstab defaults")
        yield from self.disk.boot_order if self.disk else ()

    def _installed(self, server: Server, *_arguments: str) -> Iterator[str]:
        yield f"version {server.installed_version}"

    def _start_files(self, server: Server, pid: str) -> Iterator[str]:
        yield from self._process(server, pid)
        yield from ["newest 0 /opt/kafka"] * 3

    def _logind(self, server: Server) -> Iterator[str]:
        yield f"KillUserProcesses {'no' if server.behaviour.guard_survives_logout else 'yes'}"


split_arguments = lru_cache(shlex.split)  # cached, because the same queries are parsed many times


def _program_of(behaviour: CommandBehaviour) -> Program:
    program = Program("", behaviour.duration_s, behaviour.exit_code, behaviour.stdout)
    program.behaviour = behaviour
    return program


def _is_active_without_process(server: Server) -> bool:
    """Return whether systemd reports the unit as active although its process exited on its own."""
    return server.behaviour.unit_remains_active and server.should_run and not server.alive


def unit_of(server: Server) -> str:
    return f"kafka{server.id}"
