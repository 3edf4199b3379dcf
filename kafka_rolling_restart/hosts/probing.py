"""Inspect a node on its host without changing anything: its process, its files and its log."""

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.base import FileChange, LastLogErrors
from kafka_rolling_restart.hosts.facts import (
    QUERY_TIMEOUT_S,
    has_unknown_data_dirs,
    judge_changes,
    left_unclean,
    locked_dirs,
    parse,
)
from kafka_rolling_restart.hosts.log_errors import (
    LOADED,
    RECOVERING,
    LoadedLogs,
    parse_loaded,
    parse_log,
    parse_segments,
)
from kafka_rolling_restart.hosts.node import HostedNode
from kafka_rolling_restart.hosts.process import choose, identify, observe
from kafka_rolling_restart.hosts.unit import (
    ENDED_BY,
    is_outdated,
    unit_and_verb,
)
from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.host_process import HostProcess, UnitRun
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.parallel import CallTimedOut
from kafka_rolling_restart.text import quoted

SEARCH_TIMEOUT_S = 15.0  # for systemctl, and for reading all of /proc
CHANGES_TIMEOUT_S = 20.0  # for reading the times of all files in a directory
LOG_TIMEOUT_S = 4.0  # for reading the end of a log
NODE_DOWN_TIMEOUT_S = 2.0  # for a query while the node is down and waits for its start
START_FILES = ("Java", "Kafka", "its properties file")
# On Debian, the PATH of an ordinary user lacks the directory of `service`. The sudo rules need not
# allow a status command.
WITH_SBIN = 'env PATH="$PATH":/usr/sbin:/sbin'


class Prober:
    """Inspects one node. ``log_command`` prints the end of the node's log; without it, the log of
    its container, the journal or Kafka's own files are read."""

    def __init__(self, node: HostedNode, log_command: str) -> None:
        self._node = node
        self._queries = node.queries
        self._log_command = log_command
        # See `HostProcess` for these two. The lookalikes are counted before each stop.
        self.machine: Hashable | None = None
        self.lookalikes: tuple[int, ...] = ()

    # The process

    def find_process(self) -> HostProcess:
        """Find the node's process without any metrics. Never raises."""
        process, _ = self.search(self._node.profile.owner)
        return process

    def search(self, owner: str = "") -> tuple[HostProcess, str]:
        """Return the node's process, and the host's raw response. With an ``owner``, ignore the
        processes of other users (see `is_stranger` in look.sh). Never raises."""
        query = self._node.process_query
        arguments = [query.unit, query.regex]
        if owner:
            arguments.append(owner)
        try:
            output = self._queries.send(SEARCH_TIMEOUT_S, "search", *arguments)
        except SshError as error:
            return HostProcess(Presence.UNKNOWN, description=str(error)), ""
        process = choose(output, query)
        self.machine = process.machine or self.machine
        return process, output

    def with_hidden_version(self, process: HostProcess) -> HostProcess:
        """Add the version of Kafka to a process that /proc shows only to its own user (hidepid).
        Never raises."""
        as_owner = self._node.owner_queries
        if not process.is_hidden or not as_owner.uses_sudo:
            return process
        query = self._node.process_query
        try:
            shown = choose(
                as_owner.send(SEARCH_TIMEOUT_S, "search", query.unit, query.regex), query
            )
        except SshError:
            return process
        return replace(
            process, version=shown.version, has_new_jars=shown.has_new_jars, libs=shown.libs
        )

    def identify_process(self, jvm: Jvm) -> Jvm | None:
        """Return the process that metrics describe, as its host shows it; None if no process with
        this pid has about the same age. Raises `SshError`."""
        if jvm.pid in (None, 1):  # a container's JVM may have pid 1, which is init on its host
            return None
        if host_jvm := identify(self._queries.send(QUERY_TIMEOUT_S, "process", jvm.pid), jvm):
            return host_jvm
        # a process is older than its JVM if a script waited before it became Java
        host_jvm = self.find_process().jvm
        if host_jvm and host_jvm.pid == jvm.pid and host_jvm.uptime_ms > jvm.uptime_ms:
            return host_jvm
        return None

    def observe_process(self, jvm: Jvm) -> Membership:
        """Return whether exactly this process is still running, by its identity, not by its age.
        Never raises."""
        is_identified_by_unit = isinstance(jvm.identity, tuple) and len(jvm.identity) == 2
        try:
            if is_identified_by_unit:
                output = self._queries.send(QUERY_TIMEOUT_S, "unit", self._node.process_query.unit)
            else:
                output = self._queries.send(QUERY_TIMEOUT_S, "process", jvm.pid)
        except SshError as error:
            return Membership(Presence.UNKNOWN, description=str(error))
        return observe(output, jvm)

    def count_lookalikes(self) -> None:
        """Count the processes that look like a node again, if there were several. Never raises."""
        if len(self.lookalikes) > 1:
            process, _ = self.search()
            self.lookalikes = process.lookalikes or self.lookalikes

    @property
    def has_lookalikes(self) -> bool:
        """Whether other processes looked like a node at the last count."""
        own = 1 if self._node.profile.sees_process else 0
        return len(self.lookalikes) > own

    def has_fewer_lookalikes(self) -> bool:
        """Return whether another process that looked like a node has exited since the last count.
        This node's own process may be missing. Never raises."""
        if not self.has_lookalikes:
            return False
        process, _ = self.search()
        if process.machine is None:  # the search failed
            return False
        count = len(process.lookalikes)
        if self._node.profile.sees_process and process.presence is Presence.ABSENT:
            count += 1
        return count < len(self.lookalikes)

    # The files

    def installed_version(self) -> str:
        """Return the version of Kafka in the directory that the node's process used, or nothing.
        Never raises, and takes at most 2 s."""
        profile = self._node.profile
        try:
            output = self._queries.send_briefly(
                NODE_DOWN_TIMEOUT_S, "installed", profile.owner, profile.libs
            )
            return dict(parse(output)).get("version", "")
        except Exception:  # it is only for a warning, and the broker waits for its start
            return ""

    def read_locked_dirs(self, pid: int | None) -> Sequence[str]:
        """Return the directories that a process locks by its properties file, or nothing unless all
        of them are known. Raises `SshError`."""
        if pid is None:
            return ()
        pairs = parse(self._node.owner_queries.send(QUERY_TIMEOUT_S, "settings", pid))
        return () if has_unknown_data_dirs(pairs) else locked_dirs(pairs)

    def find_outdated_unit(self) -> str:
        """Return the problem if the unit has changed, and systemd has not reloaded it. Never
        raises, and takes at most 2 s."""
        unit, _ = unit_and_verb(self._node.start_command)
        if not unit:
            return ""
        try:
            output = self._queries.send_briefly(NODE_DOWN_TIMEOUT_S, "unit", unit)
        except Exception:  # the broker waits for its start
            return ""
        problem = self.check_unit_is_reloaded(dict(parse(output)))
        return problem.text if problem else ""

    def check_unit_is_reloaded(self, properties: Mapping[str, str]) -> Problem | None:
        """Return a problem if systemd would use a stale copy of the start command's unit, which has
        these properties."""
        if self._node.reboots or not is_outdated(properties):
            return None
        unit, _ = unit_and_verb(self._node.start_command)
        text = (
            f"its unit {unit} has changed on disk, but systemd has not reloaded it. To reload it: "
            f"`{self._node.shell.typed(terminal=True)} sudo systemctl daemon-reload`"
        )
        return Problem(text, code="unit-not-reloaded")

    def last_change_of_start_files(self) -> FileChange:
        """Return the newest change of the files that the node's process read when it started: Java,
        Kafka's libraries, and its properties file. Never raises."""
        process = self.find_process()
        if process.jvm is None:
            return FileChange(problem=process.description)
        return self._last_change(process.jvm, START_FILES, "start_files", process.jvm.pid)

    def last_change_below(self, paths: Sequence[str], jvm: Jvm, is_visible: bool) -> FileChange:
        """Return the newest change below these paths. Never raises."""
        return self._last_change(jvm, paths, "changes", jvm.pid if is_visible else None, *paths)

    def _last_change(
        self, jvm: Jvm, paths: Sequence[str], name: str, *arguments: object
    ) -> FileChange:
        """Send a query as the login. If that cannot read a path, send it as the node's user."""
        as_owner = self._node.owner_queries
        age_s = jvm.uptime_ms / 1000
        try:
            output = self._queries.send(CHANGES_TIMEOUT_S, name, *arguments)
            change = judge_changes(output, paths, age_s)
            if change.problem and as_owner.uses_sudo:
                output = as_owner.send(CHANGES_TIMEOUT_S, name, *arguments)
                change = judge_changes(output, paths, age_s)
        except SshError as error:
            return FileChange(problem=str(error))
        if "Permission denied" in change.problem and as_owner.obstacle:
            text = f"{change.problem}. It was not read as the node's user: {as_owner.obstacle}"
            return FileChange(problem=text)
        return change

    def unclean_log_dirs(self) -> Sequence[str] | None:
        """Return the log directories in which the stopped broker left no clean shutdown file. None
        if that is not known: few users but root may read them. Takes at most 2 s. Never raises."""
        profile = self._node.profile
        if not profile.log_dirs or not self._node.shell.has_spare:
            return None
        try:
            output = self._queries.send_briefly(
                NODE_DOWN_TIMEOUT_S, "log_dirs", profile.owner, *profile.log_dirs
            )
            return left_unclean(output, profile.log_dirs)
        except Exception:  # it is only for a warning, and the broker waits for its start
            return None

    # The log

    def last_log_errors(self, since_s: float, run: UnitRun | None = None) -> LastLogErrors:
        """Return the last errors in the node's log: of the last ``since_s``, or of one ``run`` of
        its unit. Never raises, and takes at most 4 s."""
        try:
            errors = parse_log(self._read_log(since_s, run), since_s, self._journal_by_hand())
        except (SshError, CallTimedOut):
            return LastLogErrors()
        # these errors may be from another run, or not the reason: something killed the process
        if run is None or not run.invocation or run.end in ENDED_BY.values():
            errors = replace(errors, cause="")
        return errors

    def count_loaded_logs(self) -> LoadedLogs:
        """Return what the node's process has loaded, according to its log. Never raises."""
        process = self.find_process()
        if process.jvm is None:
            return LoadedLogs()
        age_s = process.jvm.uptime_ms / 1000
        try:
            # Skip the first 2 s, in which nothing is loaded, to exclude an earlier process.
            output = self._read_log(age_s - 2, process.run, f"{LOADED}|{RECOVERING}")
            return LoadedLogs(parse_loaded(output, age_s), parse_segments(output, age_s))
        except Exception:  # the node then gets only the usual time to start
            return LoadedLogs()

    def _read_log(self, since_s: float, run: UnitRun | None, pattern: str = "") -> str:
        """Return the response to `log`, within 4 s. Raises `SshError` or `CallTimedOut`."""
        profile = self._node.profile
        invocation = run.invocation if run else ""
        seconds = max(1, round(since_s + 1))
        arguments = [
            self._log_command,
            self._node.process_query.unit,
            invocation,
            profile.server_log_directory,
            seconds,
            profile.owner,
        ]
        if pattern:
            arguments.append(pattern)
        query = ("log",) if self._log_command else self._node.container.log_query()
        return self._queries.send_briefly(LOG_TIMEOUT_S, *query, *arguments)

    def _journal_by_hand(self, options: str = "-n 100") -> str:
        sudo = "" if self._node.privileges.is_root else "sudo "
        unit = self._node.process_query.unit
        return f"{self._node.shell.typed(terminal=True)} {sudo}journalctl -u {unit} {options}"

    def unit_events_by_hand(self) -> str:
        """Return a command that shows how the unit's last runs ended. It leaves out Kafka's own
        lines, of which each start logs hundreds."""
        return self._journal_by_hand("-t systemd -n 20")

    def status_by_hand(self) -> str:
        """Return a command for an operator to see whether a start works."""
        return f"{self._node.shell.typed()} {quoted(self._status_command())}"

    def _status_command(self) -> str:
        if self._log_command:
            return self._log_command
        if command := self._node.container.log_command():
            return self._node.privileges.privileged(command)
        # prefer the stop command: it has worked, so its unit is the correct one
        for command in (self._node.stop_command, self._node.start_command):
            unit, verb = unit_and_verb(command)
            if unit:
                words = ["status" if word == verb else word for word in command.split()]
                if words[0] != "systemctl" and "/" not in words[0]:
                    words.insert(0, WITH_SBIN)
                return " ".join(words)
        return "pgrep -af kafka.Kafka"
