"""How a run ended, and what became of each broker of its plan, as plain frozen values."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, auto

from kafka_rolling_restart.incident import (
    Incident,
    Instruction,
    as_sentences,
    with_steps,
    with_summaries,
)
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.procedure import steps_of


class Fate(Enum):
    """What became of a broker of the plan. ``roll/ending/outcome.py`` has the advice for each."""

    PENDING = auto()  # not stopped
    SKIPPED = auto()  # restarted outside this run
    RESTARTED = auto()

    # stopped by this run, and not seen to come back:
    STOPPED = auto()  # no start command was sent, or the last one failed
    IN_TASKS = auto()  # its post-stop tasks had not finished
    EXITING = auto()  # its old process was not seen to exit
    START_SENT = auto()
    START_FAILED = auto()  # the start command itself fails
    STARTING = auto()  # a new process runs
    STARTING_ANYWAY = auto()  # the start command itself fails, but a new process runs

    # it has lost a line of its properties file, or its data, so it must not run:
    LEFT_STOPPED = auto()
    MUST_STOP = auto()  # this run has failed to stop it

    # back after its restart, but not well at the last check:
    GONE_AGAIN = auto()  # not in the cluster
    REFUSES = auto()  # still a member, but it refuses connections or shows no JVM
    REPLACED = auto()  # another process runs than the one that came back
    STOPPED_BY_OTHERS = auto()  # still running, but it is being stopped outside this run
    UNKNOWN = auto()  # nothing showed whether it was up


IS_STARTING = {Fate.STARTING, Fate.STARTING_ANYWAY}
NOT_BACK = {Fate.STOPPED, Fate.IN_TASKS, Fate.EXITING, Fate.START_SENT, Fate.START_FAILED}
NOT_BACK |= IS_STARTING


@dataclass(frozen=True)
class FinalState:
    """The brokers of the plan when the run ended, in the order of the plan."""

    fates: Mapping[Broker, Fate] = field(default_factory=dict)
    incomplete: tuple[Broker, ...] = ()  # a part of the plan was not done for these, maybe a task
    touched: bool = False  # this run stopped a broker, or ran a task for it
    replaced: tuple[Broker, ...] = ()  # these run another process than the one that came back
    why_again: Mapping[Broker, str] = field(default_factory=dict)  # see `Record`

    def having(self, *fates: Fate) -> list[Broker]:
        return [broker for broker, fate in self.fates.items() if fate in fates]

    @property
    def may_be_down(self) -> list[Broker]:
        running = (Fate.PENDING, Fate.SKIPPED, Fate.RESTARTED, Fate.MUST_STOP)
        return [broker for broker, fate in self.fates.items() if fate not in running]


@dataclass(frozen=True)
class Outcome:
    """How a run ended: its exit code, and the sentence that describes the cluster's state."""

    status: int
    message: str
    code: str = ""  # in docs/reference/troubleshooting.rst
    commands: tuple[str, ...] = ()  # what to run next, each on a line of its own
    may_be_down: tuple[Broker, ...] = ()
    incidents: tuple[Incident, ...] = ()
    suspicions: tuple[Incident, ...] = ()  # see ``incident.py``
    resume_step: str = ""  # when to run the resume command, if other steps come first

    @property
    def line(self) -> str:
        """The last line: the summaries of the incidents, the message, and the suspicions."""
        suspected = [suspicion.summary for suspicion in self.suspicions]
        return as_sentences(with_summaries(self.incidents, self.message), *suspected)

    @property
    def steps(self) -> tuple[Instruction, ...]:
        last = [Instruction(self.resume_step)] if self.resume_step else []
        return (*steps_of([*self.incidents, *self.suspicions]), *last)

    @property
    def text(self) -> str:
        """The last line with its steps, for an output that has only one line."""
        return with_steps(self.line, self.steps)
