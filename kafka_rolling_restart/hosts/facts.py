"""Send queries to a host, where `look.sh` runs them, and parse the responses. `process.py` decides
which process is the node's.

Kafka writes the clean shutdown file, `.kafka_cleanshutdown`, into each log directory when it has
shut down cleanly, and removes it when it starts. While Kafka runs, it holds a lock on the file
`.lock` there, which the kernel shows to all users (/proc/locks). A lock proves that a process uses
a directory, even if its properties file has changed since. The absence of a lock shows that no
later process has removed the clean shutdown file."""

import re
import shlex
from base64 import b64encode
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from importlib.resources import files
from itertools import pairwise
from typing import TYPE_CHECKING

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.base import FileChange
from kafka_rolling_restart.hosts.sudo import SudoShell
from kafka_rolling_restart.hosts.unit import Unit, parse_number, parse_unit
from kafka_rolling_restart.model.broker import CommandResult
from kafka_rolling_restart.model.mounts import VOLATILE_TYPES
from kafka_rolling_restart.settings.properties import parse_properties
from kafka_rolling_restart.settings.secret import Secret

if TYPE_CHECKING:
    from kafka_rolling_restart.hosts.ssh.client import SshHost

# read at once: an upgrade of this package may replace it while a broker is down
SCRIPT = files(__package__).joinpath("look.sh").read_text(encoding="utf-8")
CONTAINERS = files(__package__).joinpath("containers.sh").read_text(encoding="utf-8")
MOUNTS = files(__package__).joinpath("mounts.sh").read_text(encoding="utf-8")
TASK_RESULT = files(__package__).joinpath("task_result.sh").read_text(encoding="utf-8")
_START_CHECK = files(__package__).joinpath("start_check")
CONFIGURATION = "".join(
    _START_CHECK.joinpath(name).read_text(encoding="utf-8")
    for name in (
        "next_start.sh",
        "unit_needs.sh",
        "unit_launch.sh",
        "compression.sh",
        "start_check.sh",
    )
)
JAR = f"JAR={b64encode(_START_CHECK.joinpath('start-check.jar').read_bytes()).decode()}\n"
# What is sent after `look.sh` for the queries that are not in it.
MORE_SCRIPTS = {
    "boot_order": CONFIGURATION + MOUNTS,
    "container": CONTAINERS,
    "container_configuration": JAR + CONFIGURATION + CONTAINERS,
    "container_exit": CONTAINERS,
    "container_log": CONTAINERS,
    "container_served": JAR + CONFIGURATION + CONTAINERS,
    "container_unit": CONTAINERS,
    "configuration": JAR + CONFIGURATION,
    "launch": CONFIGURATION,
    "log_mounts": MOUNTS,
    "remove_task_result": TASK_RESULT,
    "served": JAR + CONFIGURATION,
    "stopped_configuration": JAR + CONFIGURATION,
    "task_result": TASK_RESULT,
}
UPTIME = re.compile(r"^uptime (\d+)", re.MULTILINE)
QUERY_TIMEOUT_S = 10.0  # for quick commands, such as `id`, `sudo -l` and most queries
# added to the age that metrics showed before the login, which may have taken long
SLACK_S = 90.0
# the main classes of Apache Kafka, and of Confluent Server
DEFAULT_PATTERN = r"(^| )(kafka\.Kafka|io\.confluent\.support\.metrics\.SupportedKafka)( |$)"
# a kernel before 4.2 cuts a command line at one page, whose last byte may be the NUL at the end
CUT_LENGTHS = (4095, 4096)
ENDED_STATES = ("Z", "X", "x")
# Masks of the fields 31 (pending signals) and 9 (flags: PF_EXITING) of /proc/PID/stat. If a process
# exits, all its threads get SIGKILL, and end in any order.
SIGKILL_PENDING = 1 << 8
EXITING = 0x4
ENDING = "is exiting"
SSHD = ("ssh.service", "sshd.service")
LISTENER = re.compile(r".*://\[?(.*?)\]?:(\d+)\Z")
TYPE_AND_PATH = re.compile(r"(?P<type>.+?) (?P<path>\.?/.*)")  # a type may be "UNKNOWN (0x1234)"
DEFAULT_LOG_DIR = "/tmp/kafka-logs"  # Kafka's own
ANY_ADDRESS = ("", "0.0.0.0", "::")
UNKNOWN_DIRS = (
    "log.dirs or metadata.log.dir is too long, or has something other than absolute paths, such as "
    "a config provider's variable. Check that those directories have free space, and survive the "
    "restart"
)


def query_script(name: str, *arguments: object) -> str:
    """Return the script that calls a function of `look.sh` on a host."""
    script = SCRIPT + MORE_SCRIPTS.get(name, "")
    return f"{script}\nanswer {shlex.join([name, *map(str, arguments)])}\n"


class Queries:
    """Queries to one host. All methods raise `SshError`."""

    def __init__(self, shell: "SshHost", clock: Clock) -> None:
        self._shell = shell
        self._clock = clock
        # the host's last known uptime (s), and when we queried it (by our clock)
        self.uptime: tuple[float, float] | None = None

    def run(
        self,
        command: str,
        limit: float = QUERY_TIMEOUT_S,
        secret: Secret | None = None,
        script: str = "",
        shown: str = "",
    ) -> CommandResult:
        """Run a command that may be repeated, in a thread: signals still reach this process."""
        run = partial(self._shell.run, command, limit, is_query=True)
        return self._clock.call_in_thread(partial(run, secret=secret, script=script, shown=shown))

    def send(
        self, limit: float, name: str, *arguments: object, sudo: SudoShell | None = None
    ) -> str:
        """Return what a function of `look.sh` prints on the host, as the login or in the shell of
        ``sudo``."""
        command = f"sh -s {name}"  # the name is for logs, and for `ps` on the host
        script = query_script(name, *arguments)
        password = None
        if sudo is not None:
            command = sudo.line
            script = f"cd /\n{script}"  # the other user may have no access to our home directory
            password = sudo.password
        queried_at = self._clock.now()
        try:
            answer = self.run(command, limit, secret=password, script=script).answer
            if match := UPTIME.search(answer):
                self.uptime = float(match[1]), queried_at
            return answer
        except SshError as error:
            text = str(error).replace(f"`{command}`", "the host check")
            raise SshError(text, sent=error.sent, code=error.code) from error

    def send_briefly(self, limit: float, name: str, *arguments: object) -> str:
        """Like `send`, but wait at most ``limit`` s, even for a login. Raises `CallTimedOut`."""
        return self._clock.call_in_thread(partial(self.send, limit, name, *arguments), limit)


def parse(output: str) -> list[tuple[str, str]]:
    """Return the keys and values of a response, in order; nothing if it is not complete."""
    lines = output.split("\n")  # `splitlines` would let a node's text start a new key
    if "end" not in lines:
        return []
    pairs = (line.partition(" ") for line in lines[: lines.index("end")])
    return [(key, value) for key, _, value in pairs]


@dataclass(frozen=True)
class NodeSettings:
    """Settings from the properties file on the command line of a process. A value that is None or
    empty is not known, for example because the SSH user may not read the file."""

    node_id: int | None = None
    is_broker: bool | None = None
    """False for a dedicated controller."""
    log_dirs: tuple[str, ...] = ()
    listeners: tuple[tuple[str, int], ...] = ()
    """Hosts with their ports, including the advertised ones."""

    def listens_at(self, host: str, port: int) -> bool:
        """Return whether one of its listeners may be this one."""
        return any((name, port) in self.listeners for name in (host, *ANY_ADDRESS))


@dataclass(frozen=True)
class Process:
    """A process of the host, from its /proc/PID/stat (proc(5)). The fields from ``properties`` on
    are set only if it ``matches``."""

    pid: int
    name: str
    parent: int
    """The pid of its parent."""
    ticks: int
    """When it started, in clock ticks since the host booted."""
    lives: bool = True
    """False for a zombie."""
    is_stopping: bool | None = None
    """Whether it runs its shutdown hooks, or the kernel is ending its threads; None if its threads
    do not show that."""
    matches: bool = False
    """Whether its command line is that of a node."""
    unknown_reason: str = ""
    """The reason why the host does not show whether it matches."""
    control_group: str = ""
    properties: str = ""
    """The properties file on its command line."""
    settings: NodeSettings = NodeSettings()
    """The settings in that file."""
    version: str = ""
    """The version of its Kafka, followed by when that may have changed (s, by the host's clock)."""
    libs: str = ""
    """The directory of its jars."""
    is_in_container: bool = False

    def __str__(self) -> str:
        return f"pid {self.pid} ({self.properties})" if self.properties else f"pid {self.pid}"

    @property
    def service(self) -> str:
        """The system service that it runs in, if any. What a user starts by hand may run in a
        service of the user's own manager, which does not count."""
        parts = self.control_group.split("/")
        if any(part.startswith("user@") for part in parts):
            return ""
        # without pam_systemd, the processes of a login stay in the service of sshd
        services = [part for part in parts if part.endswith(".service") and part not in SSHD]
        return services[-1] if services else ""


@dataclass(frozen=True)
class HostFacts:
    """What a host reported about itself and its processes."""

    boot: str
    """Its boot ID."""
    space: str
    """The namespace of its processes. Each container has its own."""
    clock_ms: int
    """Its wall clock."""
    now_ticks: int
    """The same moment, in clock ticks since it booted."""
    ticks_per_s: int
    sees_all: bool
    """Whether the processes of other users are visible."""
    unit: Unit | None = None
    """The unit that the query named, if systemd has loaded it."""
    main_name: str = ""
    """The name of the unit's main process."""
    asked: Process | None = None
    """The process whose pid the query named; None if there is none."""
    processes: tuple[Process, ...] = ()
    """The JVMs that a search found."""
    unread: str = ""
    """The pid of a process that could not be read, if any."""
    pattern_is_wrong: bool = False
    """Whether grep rejected the pattern for command lines."""
    openrc_started: bool = False
    """Whether OpenRC lists the service as started."""

    def age_s(self, began_s: float) -> float:
        """Return how long ago ``began_s`` was, which is in s after the host booted."""
        return max(0.0, self.now_ticks / self.ticks_per_s - began_s)


def facts(output: str) -> HostFacts | None:
    """Return what a host reported, None if that is not complete."""
    pairs = parse(output)
    values = dict(pairs)
    own = parse_stat(values.get("self", ""))
    asked = parse_stat(values.get("stat", ""))
    if own is None or (asked is None and "stat" in values):
        return None
    try:
        return HostFacts(
            boot=values["boot"],
            space=values.get("space", ""),
            clock_ms=int(values["clock"].partition(".")[0]) * 1000,
            now_ticks=own.ticks,
            ticks_per_s=int(values["ticks"]),
            sees_all="init" in values,
            unit=parse_unit(values),
            main_name=values.get("main", ""),
            asked=asked,
            processes=tuple(_processes(pairs)),
            unread=values.get("unread", ""),
            openrc_started="openrc" in values,
            pattern_is_wrong=any(
                int(value.split()[1]) > 1 for key, value in pairs if key == "java"
            ),
        )
    except (KeyError, ValueError, IndexError):
        return None


def parse_stat(line: str) -> Process | None:
    """Return the process of a line of /proc/PID/stat, None if the line is not valid. The name in it
    may contain spaces and parentheses.

    A process whose first thread has ended while others run looks like a zombie, but still lives.
    """
    before, _, after = line.rpartition(")")
    pid, _, name = before.partition(" (")
    values = after.split()
    try:
        parent, flags, threads, ticks, pending = (int(values[nth]) for nth in (1, 6, 17, 19, 28))
        first_has_ended = values[0] in ENDED_STATES
        is_exiting = first_has_ended or bool(flags & EXITING or pending & SIGKILL_PENDING)
        lives = not first_has_ended or threads > 1
        return Process(
            pid=int(pid),
            name=name,
            parent=parent,
            ticks=ticks,
            lives=lives,
            is_stopping=True if is_exiting else None,
        )
    except (IndexError, ValueError):
        return None


def _processes(pairs: list[tuple[str, str]]) -> Iterator[Process]:
    """Yield the processes in a response: the lines about each begin with `java`."""
    begins = [index for index, (key, _) in enumerate(pairs) if key == "java"]
    for begin, end in pairwise([*begins, len(pairs)]):
        values = dict(pairs[begin:end])
        _pid, status, length = (int(word) for word in values["java"].split())
        process = parse_stat(values.get("stat", ""))
        if process is None:
            continue  # it has exited meanwhile
        reason = ""
        if status and length in CUT_LENGTHS:
            reason = f"shows only {length} characters of its command line"
        elif not length:  # it is freeing its memory, which is slow, and still holds its port
            reason = ENDING
        stopping = {"yes": True, "no": False}.get(values.get("stopping", ""))
        yield replace(
            process,
            matches=status == 0,
            unknown_reason=reason,
            control_group=values.get("cgroup", ""),
            properties=values.get("file", ""),
            version=values.get("version", ""),
            libs=values.get("libs", ""),
            is_in_container="container" in values,
            settings=node_settings(pairs[begin:end]),
            # the thread that shuts down a JVM may be the first to end
            is_stopping=process.is_stopping or stopping,
        )


def node_settings(pairs: Iterable[tuple[str, str]]) -> NodeSettings:
    """Return the settings in the `set` lines of a response, which come from a properties file."""
    values = _properties(pairs)
    roles = _listed(values.get("process.roles", ""))
    directories = _listed(values.get("log.dirs") or values.get("log.dir", ""))
    addresses = ",".join(values.get(name, "") for name in ("listeners", "advertised.listeners"))
    listeners = map(LISTENER.match, _listed(addresses))
    return NodeSettings(
        node_id=parse_number(values.get("node.id", values.get("broker.id"))),
        is_broker="broker" in roles if roles else None,
        log_dirs=directories if all(path.startswith("/") for path in directories) else (),
        listeners=tuple((match[1], int(match[2])) for match in listeners if match),
    )


def data_dirs(pairs: Sequence[tuple[str, str]]) -> tuple[str, ...]:
    """Return the log directories, including the metadata log's, from the response to `settings`.
    Leave out those that are unknown."""
    return tuple(path for value in _data_dir_values(pairs) for path in _listed(value))


def locked_dirs(pairs: Sequence[tuple[str, str]]) -> tuple[str, ...]:
    """Return those of `data_dirs` that the node locks. A controller has only its metadata log."""
    if node_settings(pairs).is_broker is not False:
        return data_dirs(pairs)
    logs, metadata = _data_dir_values(pairs)
    return _listed(metadata or logs)[:1]


def has_unknown_data_dirs(pairs: Sequence[tuple[str, str]]) -> bool:
    """Return whether the file, if it was read, may have directories that `data_dirs` leaves out."""
    is_cut = "settings_cut" in dict(pairs)
    return is_cut or any(value and not _listed(value) for value in _data_dir_values(pairs))


def was_file_read(pairs: Sequence[tuple[str, str]]) -> bool:
    """Return whether the settings include those of the properties file, and not only overrides."""
    return "set" in dict(pairs) and "unread_file" not in dict(pairs)


def _data_dir_values(pairs: Sequence[tuple[str, str]]) -> tuple[str, ...]:
    values = _properties(pairs)
    logs = values.get("log.dirs", "")
    # Kafka uses log.dir, or its default, only if there is no log.dirs anywhere.
    if not logs and was_file_read(pairs) and "settings_cut" not in dict(pairs):
        logs = values.get("log.dir", DEFAULT_LOG_DIR)
    return logs, values.get("metadata.log.dir", "")


def file_system_types(output: str) -> dict[str, str]:
    """Return the type for each directory in the response to `file_systems` or `disk_space`."""
    lines = (TYPE_AND_PATH.fullmatch(value) for key, value in parse(output) if key == "type")
    return {line["path"]: line["type"] for line in lines if line}


def volatile_dirs(types: Mapping[str, str]) -> list[str]:
    """Return the directories that a reboot may empty, given the file system type of each."""
    return [
        path
        for path, kind in types.items()
        if kind in VOLATILE_TYPES or f"{path}/".startswith("/tmp/")
    ]


def _properties(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    lines = [value.removeprefix("--override=") for key, value in pairs if key == "set"]
    return {name: value.strip() for name, value in parse_properties("\n".join(lines)).items()}


def _listed(value: str) -> tuple[str, ...]:
    """Return the items of a list, or nothing if it has a config provider's variable. Paths are sent
    back to the host, so an escaped control character also makes the list unknown."""
    items = tuple(item.strip() for item in value.split(",") if item.strip())
    if "${" in value or not all(item.isprintable() for item in items):
        return ()
    return items


def ends_with_login(output: str) -> bool:
    """Return whether logind ends the processes that our login leaves behind, from the response to
    `logind`. Its rules are in logind.conf(5)."""
    values = dict(parse(output))
    user = values.get("user")
    only_users = values.get("KillOnlyUsers", "").split()
    if user in (values.get("KillExcludeUsers") or "root").split():
        return False
    if only_users:
        return user in only_users
    return values.get("KillUserProcesses") == "yes"


def judge_changes(output: str, paths: Sequence[str], age_s: float) -> FileChange:
    """Return the newest change, from the response to `changes`. All times are by the host's clock.
    ``age_s`` is the age of the process, used if the host does not show it."""
    pairs = parse(output)
    values = dict(pairs)
    if "failed" in values:
        return FileChange(problem=values["failed"] or "it cannot be read")
    newest = [value.partition(" ") for key, value in pairs if key == "newest"]
    try:
        if len(newest) != len(paths):
            raise ValueError
        when, path = max((float(when), path) for when, _, path in newest)
        now = float(values["clock"])
        own = parse_stat(values.get("self", ""))
        process = parse_stat(values.get("stat", ""))
        if own is None or process is None:
            age_s += SLACK_S
        else:
            age_s = (own.ticks - process.ticks) / int(values["ticks"])
    except (KeyError, ValueError):
        return FileChange(problem="cannot read the modification times (no GNU stat or date?)")
    return FileChange(path, when > now - age_s)


def are_used_by(output: str, pid: int, log_dirs: Sequence[str]) -> bool:
    """Return whether a process certainly uses all directories, from the response to `log_dirs`."""
    return _lock_states(output) == [f"no {pid}"] * len(log_dirs)


def left_unclean(output: str, log_dirs: Sequence[str]) -> tuple[str, ...] | None:
    """Return the directories without a clean shutdown file, from the response to `log_dirs` after
    their process has exited; None if that is not known."""
    states = _lock_states(output)
    # otherwise, a process uses the directory, or that is not known
    is_known = all(state == "no 0" or state.startswith("yes ") for state in states)
    if len(states) != len(log_dirs) or not is_known:
        return None
    return tuple(name for name, state in zip(log_dirs, states, strict=True) if state == "no 0")


def _lock_states(output: str) -> list[str]:
    """Return for each directory whether it has a clean shutdown file, and who holds its lock."""
    return [value for key, value in parse(output) if key == "folder"]
