"""The values that a `Host` returns."""

from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass

from kafka_rolling_restart.model.broker import CommandResult
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.mounts import LateDisks
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.model.tls import NodeTls
from kafka_rolling_restart.model.verdict import Problem


@dataclass(frozen=True)
class LastLogErrors:
    """The last errors in the log of a node."""

    lines: tuple[str, ...] = ()
    """The most useful lines, without secrets."""
    cause: str = ""
    """The line of an error that certainly prevents every start until it is fixed."""
    problem: str = ""
    """The reason why --log-command printed no log."""
    journal_command: str = ""
    """Shows the unit's journal, if the login got nothing from it, and no file shows the cause."""

    def __bool__(self) -> bool:
        return bool(str(self))

    def __str__(self) -> str:
        """The errors as sentences with a space before each, or nothing."""
        if self.problem:
            return f" Cannot read its log: {self.problem}."
        text = f" Its log says: {' | '.join(self.lines).removesuffix('.')}." if self.lines else ""
        if self.journal_command:
            text += f" Its journal may show the cause: `{self.journal_command}`."
        return text

    def appended_to(self, text: str) -> str:
        return f"{text}.{self}" if self else text


@dataclass(frozen=True)
class FileChange:
    """The newest change below some paths of a host."""

    path: str = ""
    """The file that changed last."""
    is_newer: bool = False
    """Whether it changed after the node's process started."""
    problem: str = ""
    """The reason why the newest change is not known."""


@dataclass(frozen=True)
class Unchecked:
    """A check that the preflight skipped. The plan has one line for all with the same reason."""

    subject: str
    """What was not checked, such as "the configuration"."""
    reason: str
    """Why not, and what would allow it. If privileges are missing: `OwnerQueries.obstacle`."""
    is_failure: bool = False
    """Whether a failure prevented the check, rather than a standing limit."""


@dataclass(frozen=True)
class Readiness:
    """What the preflight found on a host."""

    problems: tuple[Problem, ...] = ()
    """The reasons not to restart the node."""
    is_process_visible: bool = False
    """Whether the host shows the node's process."""
    process: HostProcess | None = None
    """The process that the commands target; None if the host could not be checked."""
    is_start_known: bool = True
    """Whether the start command names a unit or an init script that the host has."""
    change: FileChange | None = None
    """The newest change for --if-newer; None without paths, or without a process."""
    stop_timeout_s: float | None = None
    """After how long the stop command kills the process; None if never or not known."""
    no_guard_reason: str = ""
    """The reason why the host cannot start the node if this run is killed."""
    unchecked: tuple[Unchecked, ...] = ()
    """The checks that were skipped."""
    tls: NodeTls = NodeTls()
    """The node's TLS listeners and stores, which `rules/certificates.py` judges."""
    settings: NextSettings | None = None
    """The settings of the node's next start, if the check on the host has read them."""
    covering_disks: LateDisks | None = None
    """The disks that were mounted over the log directories of the running process."""
    warnings: tuple[Problem, ...] = ()
    """What may go wrong in the run."""
    earlier_command_problems: tuple[Problem, ...] = ()
    """Commands of earlier runs that are still running. They apply even if the node is not in the
    plan."""
    at: float = 0.0
    """When all this was found (monotonic s). A login may take a minute."""


@dataclass(frozen=True)
class HostCommand:
    """A command that is on its way to a host, or running there."""

    run: "Future[CommandResult]"
    """Its result, which is an `SshError` if the command was not seen to exit."""
    still_runs: Callable[[], bool]
    """Queries the host whether the command is still running. Raises `SshError`."""
    name: str = ""
    """The unique name of its process on the host."""

    @property
    def ended(self) -> bool:
        """Whether the command was seen to exit, or its exit can no longer be seen."""
        return self.run.done()

    def result(self) -> CommandResult:
        return self.run.result()
