"""What a host shows of a node, as plain values."""

from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass

from kafka_rolling_restart.model.broker import CommandResult
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.verdict import Problem


@dataclass(frozen=True)
class LastLogErrors:
    """The last errors in the log of a node.

    ``lines`` are the most useful ones, without secrets. ``cause`` is the line of an error that
    surely prevents each start until somebody fixes it. ``problem`` is why --log-command printed no
    log.
    """

    lines: tuple[str, ...] = ()
    cause: str = ""
    problem: str = ""

    def __bool__(self) -> bool:
        return bool(self.lines or self.problem)

    def __str__(self) -> str:
        """The errors as a sentence with a space before it, or nothing."""
        if self.problem:
            return f" Cannot read its log: {self.problem}."
        if not self.lines:
            return ""
        return f" Its log says: {' | '.join(self.lines)}."

    def appended_to(self, text: str) -> str:
        return f"{text}.{self}" if self else text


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
    process: HostProcess | None = None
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
