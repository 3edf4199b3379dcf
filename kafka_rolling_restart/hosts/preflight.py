"""Check a node's host before any node is stopped.

`HostPreflight.run` lists the steps in order. A problem stops the run: add a new one there. A
warning does not: add a new one to `_find_warnings`, or to `_check_log_dirs` if it is about a log
directory. If a step of the run may repair it, add it to `_find_faults`. A skipped check must add an
`Unchecked`.
What later steps of the run need to know about the node goes into its `Profile`, in `_make_profile`.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.base import Readiness, Unchecked
from kafka_rolling_restart.hosts.disk_space import find_full_disks, parse_disk_space
from kafka_rolling_restart.hosts.facts import (
    QUERY_TIMEOUT_S,
    UNKNOWN_DIRS,
    are_used_by,
    data_dirs,
    ends_with_login,
    file_system_types,
    has_unknown_data_dirs,
    locked_dirs,
    node_settings,
    parse,
    volatile_dirs,
    was_file_read,
)
from kafka_rolling_restart.hosts.mounts import (
    BootOrder,
    describe_unverified_covering,
    find_covering_disks,
    read_boot_order,
    read_mounts,
)
from kafka_rolling_restart.hosts.node import WHILE_STOPPED, HostedNode
from kafka_rolling_restart.hosts.probing import Prober
from kafka_rolling_restart.hosts.process import check_node
from kafka_rolling_restart.hosts.profile import Profile
from kafka_rolling_restart.hosts.start_check.check import StartCheck
from kafka_rolling_restart.hosts.start_check.response import (
    JVM_OPTIONS,
    LOG_DIRS,
    Configuration,
    find_faults,
    find_warnings,
)
from kafka_rolling_restart.hosts.stop_effects import find_dependent_units, find_private_data
from kafka_rolling_restart.hosts.sudo import Account
from kafka_rolling_restart.hosts.unit import (
    SERVICE,
    Unit,
    kill_timeout_s,
    parse_unit,
    starts_at_boot,
    unit_and_verb,
)
from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.model.mounts import LateDisks, LogMounts
from kafka_rolling_restart.model.severity import Fault, Moment, Severity
from kafka_rolling_restart.model.verdict import Problem

UNREAD_FILE = (
    "the host could not read the properties file of the running process. Check that its log "
    "directories have free space, and survive the restart"
)
HIDDEN_UNIT = (
    "its start command is not the plain start of one unit. For a system unit, use just "
    "`systemctl start NAME`, without sudo, and start any other service with --after-start"
)
UNMEASURED_DIRS = (
    "the host could not query the file system of a log directory. Check that each one exists, has "
    "free space, and survives the restart"
)


@dataclass(frozen=True)
class _Units:
    """The host's responses to `unit`. The properties are empty for a command without a unit."""

    by_name: Mapping[str, Mapping[str, str]]
    stop_name: str
    start_name: str
    stopped_name: str
    """The unit that the stop ends, even if the stop command is not a plain one."""

    @property
    def stop_properties(self) -> Mapping[str, str]:
        return self.by_name.get(self.stop_name, {})

    @property
    def start_properties(self) -> Mapping[str, str]:
        return self.by_name.get(self.start_name, {})

    @property
    def stopped_properties(self) -> Mapping[str, str]:
        return self.by_name.get(self.stopped_name, {})

    @property
    def start_unit(self) -> Unit | None:
        """The unit of the start command, if systemd has loaded it."""
        return parse_unit(self.start_properties)


class HostPreflight:
    """The preflight of one node. It also checks whether anything below ``paths`` has changed since
    the node's process started (--if-newer)."""

    def __init__(
        self,
        node: HostedNode,
        prober: Prober,
        start_check: StartCheck,
        paths: Sequence[str],
    ) -> None:
        self._node = node
        self._queries = node.queries
        self._owner_queries = node.owner_queries
        self._privileges = node.privileges
        self._prober = prober
        self._start_check = start_check
        self._paths = paths

    def run(
        self, metrics_jvm: Jvm | None, running_dirs: Sequence[str]
    ) -> tuple[Profile, Readiness]:
        """Run all checks. ``metrics_jvm`` is the node's process according to its metrics, if they
        show it. For ``running_dirs``, see `Host.preflight`. Raises `SshError`."""
        warnings: list[Problem] = []
        unchecked: list[Unchecked] = []
        units = self._read_units()
        problems = self._privileges.find_problems(units.by_name)

        process, is_visible = self._find_process(metrics_jvm, units)
        self._node.container.inspect(process, units.start_unit)
        jvm = metrics_jvm or process.jvm
        visible_jvm = jvm if is_visible else None
        profile = self._make_profile(units, is_visible, visible_jvm)
        process = self._prober.with_hidden_version(process)
        profile = replace(profile, libs=process.libs)

        configuration = self._start_check.check_running(visible_jvm, profile.program)
        other_node_units = _units_of_other_nodes(process, visible_jvm or process.jvm)
        for finding, severity in self._find_faults(configuration, units, other_node_units):
            if severity is Severity.REFUSAL:
                problems.append(finding)
            else:
                warnings.append(finding)
        profile = replace(
            profile,
            start_warnings=find_warnings(configuration),
            launch_skipped=configuration.launch_skipped,
        )
        warnings += profile.start_warnings
        unchecked += self._start_check.skipped_checks()
        unchecked += self._node.container.skipped_checks()
        if configuration.settings is not None and self._hides_its_unit(units, process):
            unchecked.append(Unchecked(JVM_OPTIONS, HIDDEN_UNIT))
            if not units.stopped_name:
                unchecked.append(Unchecked("the dependent units and private /tmp", HIDDEN_UNIT))

        log_dir_warnings, skipped = self._check_log_dirs(visible_jvm, profile)
        warnings += log_dir_warnings
        unchecked += skipped
        is_unedited = configuration.settings is not None and not configuration.settings.is_edited
        if not running_dirs and is_unedited and not profile.unknown_dirs_reason:
            running_dirs = profile.locked_dirs
        covering_disks, boot_order, skipped = self._check_mounts(
            visible_jvm, profile, units, process, running_dirs
        )
        profile = replace(
            profile,
            mounted_by_start=boot_order.mounted_by_start,
            pulled_in_by_unit=boot_order.pulled_in_by_unit,
        )
        warnings += boot_order.warnings
        unchecked += skipped

        change = None
        if self._paths and jvm is not None:
            change = self._prober.last_change_below(self._paths, jvm, is_visible)
        if change is not None and change.problem:
            problems.append(Problem(f"--if-newer: {change.problem}", code="change-unknown"))

        kills_at_logout = ends_with_login(self._queries.send(QUERY_TIMEOUT_S, "logind"))
        profile = replace(profile, no_guard_reason=self._no_guard_reason(kills_at_logout))

        earlier_command_problems = tuple(self._find_earlier_commands("stop|task"))
        warnings += self._find_warnings(units, process, profile, kills_at_logout)
        return profile, Readiness(
            problems=tuple(dict.fromkeys(problems)),
            is_process_visible=is_visible,
            process=process,
            is_start_known="script" in units.start_properties or units.start_unit is not None,
            change=change,
            stop_timeout_s=self._stop_timeout_s(units),
            no_guard_reason=profile.no_guard_reason or self._down_after_boot_reason(units),
            unchecked=tuple(dict.fromkeys(unchecked)),
            tls=configuration.tls,
            settings=configuration.settings,
            covering_disks=covering_disks,
            earlier_command_problems=earlier_command_problems,
            warnings=tuple(warnings),
        )

    # Facts about the node

    def _read_units(self) -> _Units:
        stop_name, _ = unit_and_verb(self._node.stop_command)
        start_name, _ = unit_and_verb(self._node.start_command)
        after_sudo, _ = unit_and_verb(self._node.stop_command.removeprefix("sudo "))
        stopped_name = after_sudo or start_name
        by_name = {}
        for name in {stop_name, start_name, stopped_name}:
            if name:
                by_name[name] = self._read_unit(name)
        return _Units(by_name, stop_name, start_name, stopped_name)

    def _read_unit(self, name: str) -> dict[str, str]:
        return dict(parse(self._queries.send(QUERY_TIMEOUT_S, "unit", name)))

    def _hides_its_unit(self, units: _Units, process: HostProcess) -> bool:
        """Return whether systemd runs the node, but the start command shows no unit to check."""
        if self._node.process_query.unit or self._node.container.exists:
            return False
        if stop_unit := parse_unit(units.stopped_properties):
            return not stop_unit.is_script
        if "systemctl" in self._node.start_command:
            return True
        pid = process.jvm.pid if process.jvm else None
        service = process.lookalike_units.get(pid or 0, "").removesuffix(SERVICE)
        unit = parse_unit(self._read_unit(service)) if service else None
        # Under Supervisor or cron, the node is not the main process of its service.
        return unit is not None and unit.main_pid == pid and not unit.is_script

    def _find_process(self, metrics_jvm: Jvm | None, units: _Units) -> tuple[HostProcess, bool]:
        """Return the process that the commands target, and whether the host shows the node's."""
        process, output = self._prober.search()
        if metrics_jvm is None:
            is_visible = process.presence is Presence.PRESENT
        else:
            try:
                is_visible = self._prober.identify_process(metrics_jvm) is not None
            except SshError:
                is_visible = False
        if self._node.broker is not None:
            process = check_node(
                output,
                process,
                query=self._node.process_query,
                node=self._node.broker,
                jvm=metrics_jvm if is_visible else None,
                stopped_unit=units.stop_name,
            )
        return process, is_visible

    def _make_profile(self, units: _Units, is_visible: bool, visible_jvm: Jvm | None) -> Profile:
        start_unit = units.start_unit
        program = start_unit.program if start_unit else self._node.profile.program
        profile = Profile(program, sees_process=is_visible)
        if visible_jvm is None or visible_jvm.pid is None:
            return profile
        return self._with_directories(profile, visible_jvm.pid, units)

    def _with_directories(self, profile: Profile, pid: int, units: _Units) -> Profile:
        """Add the directories of the node's data and log, which are only for warnings. Also add the
        node's user, who may read them and will run its next process, and find out whether the login
        may act as that user. Never raises."""
        profile = replace(profile, unknown_dirs_reason=UNREAD_FILE, has_settings_query_failed=True)
        with suppress(SshError):
            pairs = parse(self._queries.send(QUERY_TIMEOUT_S, "settings", pid))
            is_main_process = units.start_properties.get("MainPID") == str(pid)
            account = dict(pairs)
            if pairs and is_main_process and not account.get("owner"):  # hidden by hidepid
                account = dict(
                    parse(self._queries.send(QUERY_TIMEOUT_S, "unit_owner", units.start_name))
                )
            owner = account.get("owner", "")
            logs = dict(pairs).get("logs", "")
            profile = replace(profile, server_log_directory=logs, owner=owner)
            self._owner_queries.find_access(
                Account(uid=owner.partition(" ")[0], name=account.get("user", "")), is_main_process
            )
            if self._owner_queries.uses_sudo and not was_file_read(pairs):  # it may be private
                pairs = parse(self._owner_queries.send(QUERY_TIMEOUT_S, "settings", pid))
                owner = dict(pairs).get("owner") or owner
                logs = dict(pairs).get("logs") or logs
                profile = replace(profile, server_log_directory=logs, owner=owner)
            is_incomplete = not pairs or "timed_out" in dict(pairs)
            profile = replace(
                profile,
                data_dirs=data_dirs(pairs),
                locked_dirs=locked_dirs(pairs),
                unknown_dirs_reason=self._unknown_dirs_reason(pairs),
                has_settings_query_failed=is_incomplete or self._owner_queries.has_sudo_failed,
            )
            settings = node_settings(pairs)
            profile = replace(profile, is_kraft=settings.is_broker is not None)
            log_dirs = self._node.container.host_paths(settings.log_dirs)
            settings = replace(settings, log_dirs=log_dirs)
            if settings.is_broker is not False:  # a controller has no clean shutdown file
                output = self._queries.send(QUERY_TIMEOUT_S, "log_dirs", owner, *settings.log_dirs)
                if are_used_by(output, pid, settings.log_dirs):
                    profile = replace(profile, log_dirs=settings.log_dirs)
        return profile

    def _unknown_dirs_reason(self, pairs: Sequence[tuple[str, str]]) -> str:
        """Return why the response to `settings` may not locate all log directories, or nothing."""
        if not was_file_read(pairs):
            return self._owner_queries.obstacle or UNREAD_FILE
        has_relative_dirs = not all(path.startswith("/") for path in data_dirs(pairs))
        return UNKNOWN_DIRS if has_unknown_data_dirs(pairs) or has_relative_dirs else ""

    # What the run may repair

    def _find_faults(
        self, configuration: Configuration, units: _Units, other_node_units: Collection[str]
    ) -> Iterator[tuple[Problem, Severity]]:
        """Yield the findings whose severity depends on what a step of the run may repair."""
        yield from find_faults(configuration, Moment.PLAN, self._start_check.severity)
        if outdated := self._prober.check_unit_is_reloaded(units.start_properties):
            yield outdated, self._start_check.severity(Fault.STALE_UNIT, Moment.PLAN)
        if removal := self._node.container.find_removal():
            severity = self._start_check.severity(Fault.DELETED_CONTAINER, Moment.PLAN)
            if not self._start_check.is_enabled:
                severity = Severity.WARNING
            yield replace(removal, is_urgent=severity is not Severity.REFUSAL), severity
        yield from find_dependent_units(
            self._node, units.stopped_name, units.stopped_properties, other_node_units
        )

    # The log directories

    def _check_log_dirs(
        self, jvm: Jvm | None, profile: Profile
    ) -> tuple[list[Problem], list[Unchecked]]:
        """Return the warnings about the log directories, and what was skipped. Never raises."""
        skipped = []
        if reason := profile.unknown_dirs_reason:
            skipped.append(Unchecked(LOG_DIRS, reason, profile.has_settings_query_failed))
        directories = [path for path in profile.data_dirs if path.startswith("/")]
        if jvm is None or not directories:
            return [], skipped
        space_output = self._try_query("disk_space", jvm.pid, *directories)
        disks = parse_disk_space(space_output)
        warnings = list(find_full_disks(disks))
        if len(disks) < len(directories):
            skipped.append(self._unmeasured(space_output))
        if self._node.reboots and (host_paths := self._node.container.host_paths(directories)):
            types_output = self._try_query("file_systems", profile.owner, *host_paths)
            types = self._file_system_types(directories, types_output, space_output)
            warnings += _find_volatile_data(types)
            if not all(types.values()):
                skipped.append(self._unmeasured(types_output))
        return warnings, skipped

    def _check_mounts(
        self,
        jvm: Jvm | None,
        profile: Profile,
        units: _Units,
        process: HostProcess,
        running_dirs: Sequence[str],
    ) -> tuple[LateDisks | None, BootOrder, list[Unchecked]]:
        """Return the disks that lie over the running process, what --reboot does with its disks,
        and what was skipped. Never raises."""
        if jvm is None or jvm.pid is None:
            return None, BootOrder(), []
        node = replace(self._node, profile=profile)
        covering_disks = None
        boot_order = BootOrder()
        skipped = []
        try:
            mounts = read_mounts(node, [*profile.data_dirs, *running_dirs], jvm.pid)
            directories = running_dirs or profile.locked_dirs
            covering_disks = self._find_covering_disks(mounts, jvm, process, directories)
            if covering_disks and not (covering_disks.is_certain or running_dirs):
                reason = describe_unverified_covering(covering_disks)
                skipped.append(Unchecked(LOG_DIRS, reason, is_failure=True))
                covering_disks = None
            if node.reboots:
                service = process.lookalike_units.get(jvm.pid, "").removesuffix(SERVICE)
                is_launch_known = units.start_unit is not None or node.container.exists
                boot_order = read_boot_order(
                    node,
                    mounts.of(profile.data_dirs or running_dirs),
                    unit=units.start_name if units.start_unit else service,
                    # the entry points of most images format an empty directory
                    needs_format=profile.is_kraft and not node.container.exists,
                    is_start_opaque=not (node.is_start_plain and is_launch_known),
                )
        except SshError:
            skipped.append(Unchecked(LOG_DIRS, UNMEASURED_DIRS, is_failure=True))
        return covering_disks, boot_order, skipped

    def _find_covering_disks(
        self, mounts: LogMounts, jvm: Jvm, process: HostProcess, directories: Sequence[str]
    ) -> LateDisks | None:
        container = self._node.container
        if container.exists or process.is_in_container:
            if not container.has_known_volumes:  # the host may have other paths of the same names
                return None
        elif not self._owner_queries.obstacle:
            return find_covering_disks(mounts, jvm, sees_open_files=True)
        return find_covering_disks(mounts.of(directories), jvm, sees_open_files=False)

    def _unmeasured(self, output: str) -> Unchecked:
        """Explain a response that lacks the file system of a log directory."""
        obstacle = self._owner_queries.obstacle
        if "inaccessible" not in dict(parse(output)):
            return Unchecked(LOG_DIRS, UNMEASURED_DIRS, is_failure=True)
        return Unchecked(LOG_DIRS, obstacle or UNMEASURED_DIRS, self._owner_queries.has_sudo_failed)

    def _file_system_types(
        self, directories: Sequence[str], file_systems_output: str, disk_space_output: str
    ) -> dict[str, str]:
        """Return the type for the host path of each directory, or "" if it is unknown."""
        container = self._node.container
        types = file_system_types(file_systems_output)
        # Only root may search an engine's directory of volumes, but a container sees its own.
        types_in_container = file_system_types(disk_space_output) if container.exists else {}
        return {
            host_path: types.get(host_path) or types_in_container.get(f".{path}", "")
            for path in directories
            for host_path in container.host_paths([path])
        }

    def _try_query(self, name: str, *arguments: object) -> str:
        """Return the response to a query that is only for a warning, or "" if it fails."""
        try:
            return self._owner_queries.send(QUERY_TIMEOUT_S, name, *arguments)
        except SshError:
            return ""

    # The stop

    def _stop_timeout_s(self, units: _Units) -> float | None:
        """Return after how long the stop command kills the process; None if never or not known."""
        unit = parse_unit(units.stop_properties)
        timeouts = [
            unit.stop_timeout_s if unit else kill_timeout_s(self._node.stop_command),
            self._node.container.stop_timeout_s(),
        ]
        return min((timeout for timeout in timeouts if timeout is not None), default=None)

    # The guard

    def _no_guard_reason(self, kills_at_logout: bool) -> str:
        """Return the reason why the guard cannot work on this host, or nothing."""
        if self._privileges.password_for(self._node.start_command) is not None:
            return "sudo requires a password"
        if kills_at_logout:
            return "systemd-logind kills a session's processes at logout (KillUserProcesses=yes)"
        return ""

    def _down_after_boot_reason(self, units: _Units) -> str:
        """Return the reason why the node would stay down if this run died during the reboot."""
        if not self._node.reboots or starts_at_boot(units.start_properties):
            return ""
        if units.start_unit is None:
            return "it may not start at boot"
        unit = units.start_name
        enable = f"`{self._node.shell.typed(terminal=True)} sudo systemctl enable {unit}`"
        return f"its unit {unit} is not enabled at boot. To enable it: {enable}"

    # Warnings

    def _find_warnings(
        self, units: _Units, process: HostProcess, profile: Profile, kills_at_logout: bool
    ) -> Iterator[Problem]:
        yield from self._node.container.find_data_loss()
        if not (self._node.container.exists or process.is_in_container):  # it has its own /tmp
            yield from find_private_data(units.stopped_properties, profile.data_dirs)
        if self._node.process_query.unit:  # without a unit, a start may run as long as the node
            yield from self._find_earlier_commands("start")
        if kills_at_logout and WHILE_STOPPED in self._node.while_stopped:
            text = (
                "if the connection drops, systemd-logind kills --while-stopped halfway "
                "(KillUserProcesses), and the broker is then started on a half-changed host. It "
                "also kills the guard, so the broker stays DOWN if this run dies. Add "
                "`KillExcludeUsers=root NAME` to logind.conf, where NAME is the SSH user"
            )
            yield Problem(text, code="no-guard", is_urgent=True)
        yield from self._privileges.find_side_effects(
            stop_script_call=units.stop_properties.get("kills", ""),
            lookalikes=process.lookalikes,
            dies_at_logout=kills_at_logout and units.start_unit is None,
            user_id=profile.owner.partition(" ")[0],
        )

    def _find_earlier_commands(self, verbs: str) -> Iterator[Problem]:
        """Report a command of an earlier run that is still running: it may take effect while
        another broker is down. Even a start command may give up, and stop the node."""
        if not self._is_running(f"kafka-rolling-restart-({verbs})-{self._node.key}-"):
            return
        text = (
            f"a {verbs.replace('|', ' or ')} command from an earlier run is still running on the "
            "host, and may stop the node during this run. Before you restart other nodes, wait "
            f"for that command to exit, or kill it. To see it: `{self._node.shell.typed()} "
            "pgrep -af kafka-rolling-restart-`"
        )
        yield Problem(text, code="earlier-command-runs")

    def _is_running(self, pattern: str) -> bool:
        """Return whether the host shows a process whose command line matches."""
        return ("found", "0") in parse(self._queries.send(QUERY_TIMEOUT_S, "command_runs", pattern))


def _units_of_other_nodes(process: HostProcess, own_jvm: Jvm | None) -> set[str]:
    own_pid = own_jvm.pid if own_jvm else None
    return {unit for pid, unit in process.lookalike_units.items() if pid != own_pid}


def _find_volatile_data(types: Mapping[str, str]) -> Iterator[Problem]:
    """Warn about data that a reboot may delete, given the file system type of each directory."""
    if directories := volatile_dirs(types):
        text = (
            f"--reboot may delete its data: {', '.join(directories)} is under /tmp or on tmpfs. "
            "If you confirm this plan at the prompt, the run continues after the loss. Move the "
            "data to a persistent disk while the node is stopped, or restart without --reboot"
        )
        yield Problem(text, code="reboot-loses-data", is_urgent=True)
