"""What a host shows of a node, as plain values."""

from collections.abc import Callable, Hashable
from concurrent.futures import Future
from dataclasses import dataclass, field

from kafka_rolling_restart.model.broker import CommandResult, Jvm
from kafka_rolling_restart.model.observation import Presence
from kafka_rolling_restart.model.verdict import Problem


@dataclass(frozen=True)
class UnitRun:
    """One run of a systemd unit: the present one, or the last one if the unit runs nothing.

    ``invocation`` is systemd's own name for the run; ``age_s`` is how long ago it began. ``end`` is
    a clause that says what ended it, empty while the run continues. ``is_restarted``: systemd
    starts the unit again by itself.
    """

    unit: str
    invocation: str
    age_s: float = field(compare=False)
    end: str = ""
    is_restarted: bool = False

    def __str__(self) -> str:
        return f"{self.unit}: {self.end}"


@dataclass(frozen=True)
class LastLogErrors:
    """The last errors in the log of a node.

    ``lines`` are the most useful ones, without secrets. ``cause`` is the line of an error that
    surely prevents each start until somebody fixes it. ``trouble`` is why --log-command printed no
    log.
    """

    lines: tuple[str, ...] = ()
    cause: str = ""
    trouble: str = ""

    def __bool__(self) -> bool:
        return bool(self.lines or self.trouble)

    def __str__(self) -> str:
        """The errors as a sentence with a space before it, or nothing."""
        if self.trouble:
            return f" Cannot read its log: {self.trouble}."
        if not self.lines:
            return ""
        return f" Its log says: {' | '.join(self.lines)}."

    def appended_to(self, text: str) -> str:
        return f"{text}.{self}" if self else text


@dataclass(frozen=True)
class FoundProcess:
    """What a host shows of its node's process, found without any metrics.

    PRESENT: there is exactly one, which is ``jvm``. ABSENT: certainly none runs. UNKNOWN: the host
    did not answer. BLIND: this host can never show it; ``words`` are the reason (several processes
    match, the processes of other users are hidden, the node runs in a container).

    ``restarts`` is how often systemd restarted the unit by itself, ``result`` is systemd's word for
    how its last run ended, and ``has_failed``: systemd does not restart it again. ``is_stopping``:
    the process is shutting down, None if its host does not show that. ``run`` is that of the unit.
    ``is_exited``: the process is ABSENT, but its unit is `active (exited)` (RemainAfterExit) or
    OpenRC lists it as started, so a start does nothing before a stop.
    ``machine`` is the same for two names of one machine, and differs for each container; None if it
    is not known.
    ``is_for_another_node``: it is BLIND, because the commands are for the process of another node.
    ``lookalikes`` are the pids of all processes that match; ``neighbour_ids`` are the ids of the
    nodes that the others are, as far as known, and ``is_neighbour_stopping``: one of the others is
    shutting down. ``version`` is that of its Kafka, if known, and ``libs`` the folder of its jars.
    """

    presence: Presence
    jvm: Jvm | None = None
    words: str = ""
    restarts: int | None = None
    result: str = ""
    has_failed: bool = False
    is_stopping: bool | None = None
    run: UnitRun | None = None
    is_exited: bool = False
    machine: Hashable | None = None
    is_for_another_node: bool = False
    lookalikes: tuple[int, ...] = ()
    neighbour_ids: frozenset[int | None] = frozenset()
    is_neighbour_stopping: bool = False
    version: str = ""
    libs: str = ""


@dataclass(frozen=True)
class Change:
    """The newest change below some paths of a host. ``is_newer``: it is newer than the start of the
    node's process. ``problem`` is why that is not known."""

    path: str = ""
    is_newer: bool = False
    problem: str = ""


@dataclass(frozen=True)
class Readiness:
    """What the preflight found on a host: its problems, and whether the broker's process can be
    seen there. ``is_start_known``: the start command names a unit or an init script of the host.
    ``change`` is None if no paths were given. ``stop_timeout_s`` is after how long the stop
    command has the process killed, None if never or not known. ``why_no_guard`` is why the host
    cannot start the node if this run is killed, ``unchecked`` why Kafka did not read its
    configuration. ``warnings`` are about what may go wrong in the run. ``earlier_command_problems``
    are about commands of earlier runs, and count even if the node is not in the plan. ``at`` is
    when all this was found (monotonic s): a login may take a minute."""

    problems: tuple[Problem, ...] = ()
    is_process_visible: bool = False
    process: FoundProcess | None = None
    is_start_known: bool = True
    change: Change | None = None
    stop_timeout_s: float | None = None
    why_no_guard: str = ""
    unchecked: str = ""
    warnings: tuple[Problem, ...] = ()
    earlier_command_problems: tuple[Problem, ...] = ()
    at: float = 0.0


@dataclass(frozen=True)
class HostCommand:
    """A command that is on its way to a host or runs there. ``still_runs`` asks the host whether it
    does, and raises `SshError`; so does `result` if the end of the command was not seen."""

    run: "Future[CommandResult]"
    still_runs: Callable[[], bool]

    @property
    def ended(self) -> bool:
        """Whether its end was seen, or cannot be seen any more."""
        return self.run.done()

    def result(self) -> CommandResult:
        return self.run.result()
