"""The host of one node, as the other packages use it.

`Host` passes each call on to one of its parts, where the methods are documented:

- `control.py` stops and starts the node, and runs commands while it is stopped.
- `probing.py` inspects the node's process, files and log.
- `start_check/` asks Kafka whether the node would start, and with which settings and certificates.
- `mounts.py` finds the mounts that hold the node's log directories.
- `containers.py` knows the node's container, if it has one.
- `preflight.py` checks the host before any node is stopped.
"""

from collections.abc import Hashable, Mapping, Sequence
from typing import TYPE_CHECKING

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import FindBlocker, SshError, no_blocker
from kafka_rolling_restart.hosts.base import FileChange, HostCommand, LastLogErrors, Readiness
from kafka_rolling_restart.hosts.containers import ContainerExit, NodeContainer
from kafka_rolling_restart.hosts.control import Control
from kafka_rolling_restart.hosts.facts import (
    Queries,
)
from kafka_rolling_restart.hosts.guard import Guard
from kafka_rolling_restart.hosts.log_errors import (
    LoadedLogs,
)
from kafka_rolling_restart.hosts.mounts import read_mounts, read_mounts_again
from kafka_rolling_restart.hosts.node import (
    AFTER_START,
    BEFORE_STOP,
    REBOOT,
    WHILE_STOPPED,
    HostedNode,
)
from kafka_rolling_restart.hosts.owner import OwnerQueries
from kafka_rolling_restart.hosts.preflight import HostPreflight
from kafka_rolling_restart.hosts.privileges import Privileges
from kafka_rolling_restart.hosts.probing import Prober
from kafka_rolling_restart.hosts.process import ProcessQuery
from kafka_rolling_restart.hosts.profile import Profile
from kafka_rolling_restart.hosts.start_check.check import StartCheck
from kafka_rolling_restart.hosts.start_check.response import Configuration, describe_failed_start
from kafka_rolling_restart.hosts.unit import (
    unit_name,
)
from kafka_rolling_restart.model.broker import Broker, CommandResult, Jvm
from kafka_rolling_restart.model.credentials import ClientCertificate, LoginRefusal
from kafka_rolling_restart.model.host_process import HostProcess, UnitRun
from kafka_rolling_restart.model.membership import Membership
from kafka_rolling_restart.model.mounts import LogMount, LogMounts
from kafka_rolling_restart.model.severity import Fault, Moment, Repairs, Severity
from kafka_rolling_restart.model.tls import NodeTls
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.settings.secret import Secret

if TYPE_CHECKING:
    from kafka_rolling_restart.hosts.ssh.client import SshHost

__all__ = ["AFTER_START", "BEFORE_STOP", "REBOOT", "WHILE_STOPPED", "Host"]


class Host:
    """The host of one broker. The preflight finds out whether commands need sudo there, and sudo a
    password. Methods raise `SshError` unless their docstring says otherwise.

    ``process_pattern`` is an extended regular expression for the command line of the broker's
    process; without it, the unit of the start command identifies the process, or Kafka's main class
    does. ``node`` distinguishes it from other nodes on the host if their properties files can be
    read. The preflight checks whether anything below ``paths`` changed since the process started.
    ``log_command`` prints the end of the log; without it, the journal or Kafka's own files do.
    ``while_stopped`` are the commands to run around the stop and the start, by their options.
    """

    def __init__(
        self,
        shell: "SshHost",
        stop_command: str,
        start_command: str,
        password: Secret | None = None,
        process_pattern: str = "",
        node: Broker | None = None,
        log_command: str = "",
        paths: Sequence[str] = (),
        while_stopped: Mapping[str, str] = {},
        has_tasks: bool = False,
        clock: Clock | None = None,
        checks_configuration: bool = True,
        has_post_stop_tasks: bool = False,
    ) -> None:
        clock = clock or Clock()
        queries = Queries(shell, clock)
        process_query = ProcessQuery(
            unit_name(start_command),
            process_pattern,
            node_id=None if node is None else node.id,
            is_broker=None if node is None else node.is_broker,
        )
        privileges = Privileges(
            shell,
            queries,
            stop_command=stop_command,
            start_command=start_command,
            while_stopped=while_stopped,
            password=password,
            is_controller=process_query.is_broker is False,
        )
        self._node = HostedNode(
            broker=node,
            shell=shell,
            queries=queries,
            owner_queries=OwnerQueries(queries, privileges, clock),
            privileges=privileges,
            container=NodeContainer(queries, stop_command, start_command),
            stop_command=stop_command,
            start_command=start_command,
            while_stopped=while_stopped,
            repairs=Repairs(
                before_stop=BEFORE_STOP in while_stopped,
                task=has_tasks,
                post_stop_task=has_post_stop_tasks,
                reboot=REBOOT in while_stopped,
            ),
            process_query=process_query,
            profile=Profile(program=start_command.split()[0]),
        )
        self.guard = Guard(shell)
        self._control = Control(self._node, self.guard, clock)
        self._prober = Prober(self._node, log_command)
        self._start_check = StartCheck(self._node, is_enabled=checks_configuration)
        self._preflight = HostPreflight(self._node, self._prober, self._start_check, paths)

    def preflight(self, jvm: Jvm | None, running_dirs: Sequence[str] = ()) -> Readiness:
        """Log in, and find out whether both commands may be run, and which process they are for.
        ``jvm`` is that process by its metrics, if any show it, and ``running_dirs`` are its log
        directories, if it has reported them. Never raises."""
        try:
            self._node.profile, readiness = self._preflight.run(jvm, running_dirs)
            self._prober.lookalikes = readiness.process.lookalikes if readiness.process else ()
            return readiness
        except SshError as error:
            return Readiness(problems=(Problem(str(error), code=error.code),))
        finally:
            self.close()

    def close(self) -> None:
        self.guard.close()
        self._node.shell.close()

    @property
    def sees_process(self) -> bool:
        return self._node.profile.sees_process

    @property
    def is_unreachable(self) -> bool:
        """Whether nothing has responded to the latest login."""
        return self._node.shell.is_unreachable

    @property
    def login_refusal(self) -> LoginRefusal | None:
        return self._node.shell.login_refusal

    @property
    def ssh_certificates(self) -> Sequence[ClientCertificate]:
        """The certificates that the host and its jump hosts have last accepted."""
        return self._node.shell.certificates

    def path_on_host(self, directory: str) -> str:
        """Return where a directory of the node is, or "" if only its container has it."""
        return next(iter(self._node.container.host_paths([directory])), "")

    @property
    def data_dirs(self) -> Sequence[str]:
        """The log directories that the preflight has found in the node's properties file."""
        return self._node.profile.data_dirs

    @property
    def locked_dirs(self) -> Sequence[str]:
        return self._node.profile.locked_dirs

    @property
    def mounted_by_start(self) -> frozenset[str]:
        return self._node.profile.mounted_by_start

    @property
    def pulled_in_by_unit(self) -> frozenset[str]:
        return self._node.profile.pulled_in_by_unit

    def read_locked_dirs(self, pid: int | None) -> Sequence[str]:
        return self._prober.read_locked_dirs(pid)

    def read_mounts(self, directories: Sequence[str], pid: int | None) -> LogMounts:
        return read_mounts(self._node, directories, pid)

    def read_mounts_again(self, earlier: Sequence[LogMount], pid: int | None) -> LogMounts:
        return read_mounts_again(self._node, earlier, pid)

    # Stopping and starting

    @property
    def start_command(self) -> str:
        return self._node.start_command

    @property
    def other_start_commands(self) -> Sequence[str]:
        """The commands that start the other nodes of this machine. The guard may need them."""
        return self._control.other_start_commands

    @other_start_commands.setter
    def other_start_commands(self, commands: Sequence[str]) -> None:
        self._control.other_start_commands = commands

    @property
    def may_repeat_start(self) -> bool:
        """Whether a second start command does no harm to a node that runs but cannot be seen."""
        return self.sees_process or not self.start_ends_node

    @property
    def start_ends_node(self) -> bool:
        """Whether the start command ends a node that runs, and starts it again."""
        return "restart" in self.start_command

    def prepare(self) -> None:
        self._control.prepare()

    def arm_guard(self, jvm: Jvm | None, limit: float) -> str:
        return self._control.arm_guard(jvm, limit)

    def stop(self, limit: float, find_blocker: FindBlocker = no_blocker) -> HostCommand:
        return self._control.stop(limit, find_blocker)

    def start(self, limit: float) -> HostCommand:
        return self._control.start(limit)

    def start_command_may_run(self) -> bool:
        return self._control.start_command_may_run()

    def run_while_stopped(self, option: str, limit: float) -> CommandResult:
        return self._control.run_while_stopped(option, limit)

    def remove_results(self) -> None:
        self._control.remove_results()

    @property
    def start_by_hand(self) -> str:
        return self._control.start_by_hand()

    @property
    def stop_by_hand(self) -> str:
        return self._control.stop_by_hand()

    # Probing

    @property
    def machine(self) -> Hashable | None:
        return self._prober.machine

    def find_process(self) -> HostProcess:
        return self._prober.find_process()

    def with_hidden_version(self, process: HostProcess) -> HostProcess:
        return self._prober.with_hidden_version(process)

    def identify_process(self, jvm: Jvm) -> Jvm | None:
        return self._prober.identify_process(jvm)

    def observe_process(self, jvm: Jvm) -> Membership:
        return self._prober.observe_process(jvm)

    def count_lookalikes(self) -> None:
        self._prober.count_lookalikes()

    @property
    def has_lookalikes(self) -> bool:
        return self._prober.has_lookalikes

    def has_fewer_lookalikes(self) -> bool:
        return self._prober.has_fewer_lookalikes()

    def installed_version(self) -> str:
        return self._prober.installed_version()

    def find_outdated_unit(self) -> str:
        return self._prober.find_outdated_unit()

    def last_change_of_start_files(self) -> FileChange:
        return self._prober.last_change_of_start_files()

    def unclean_log_dirs(self) -> Sequence[str] | None:
        return self._prober.unclean_log_dirs()

    def container_exit(self) -> ContainerExit:
        if not self._node.shell.has_spare:  # the last open connection is kept for the start
            return ContainerExit()
        return self._node.container.read_exit()

    def count_loaded_logs(self) -> LoadedLogs:
        return self._prober.count_loaded_logs()

    def last_log_errors(self, since_s: float, run: UnitRun | None = None) -> LastLogErrors:
        return self._prober.last_log_errors(since_s, run)

    @property
    def status_by_hand(self) -> str:
        return self._prober.status_by_hand()

    @property
    def unit_events_by_hand(self) -> str:
        return self._prober.unit_events_by_hand()

    # The configuration

    def read_configuration(self, jvm: Jvm | None) -> Configuration:
        return self._start_check.check_before_stop(jvm, self._node.profile.program)

    def severity(self, fault: Fault, moment: Moment) -> Severity:
        return self._start_check.severity(fault, moment)

    def new_configuration_warnings(self) -> Sequence[Problem]:
        return self._start_check.new_warnings()

    @property
    def last_configuration(self) -> Configuration:
        return self._start_check.result

    def read_tls(self, jvm: Jvm) -> NodeTls:
        """Check a node again after its restart. Never raises."""
        visible_jvm = jvm if self.sees_process else None
        return self._start_check.check_running(visible_jvm, self._node.profile.program).tls

    def read_stopped_configuration(self) -> Configuration:
        return self._start_check.check_before_start()

    def configuration_problem(self) -> str:
        return describe_failed_start(self._start_check.check_stopped())
