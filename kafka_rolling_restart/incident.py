"""An incident: something that needs a person now. The last lines, the reports, --notify and the
metrics file are all derived from this one value.

A *suspicion* has the same form, but the run has not confirmed it. Its steps are shown at the end of
the run, and nobody is paged.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from enum import IntEnum, auto


class Kind(IntEnum):
    """The kinds of incident, in the order in which a person should deal with them."""

    DATA_LOSS = auto()
    DOWN = auto()
    NO_METADATA = auto()
    ISOLATED = auto()
    LOCKOUT = auto()
    MOVED = auto()
    CERTIFICATE = auto()
    UNPROTECTED = auto()
    CRASH = auto()
    UNVERIFIED = auto()  # only ever a suspicion
    OFFLINE = auto()


class Place(IntEnum):
    """Where a step goes among the steps of several incidents, see ``procedure.py``."""

    FIRST = auto()  # it cannot wait, as the stop of a broker that is losing data
    BEFORE_FIX = auto()
    STOP = auto()  # of a running broker, which stays stopped until the fixes are done
    FIX = auto()
    START = auto()
    AFTER_START = auto()
    WAIT = auto()  # for replicas, before a `RESTART`
    RESTART = auto()  # the stop or the start of a broker that runs until then
    LAST = auto()


@dataclass(frozen=True)
class Instruction:
    """One step for a person. The text has no final full stop, and the command follows it.

    The other fields are not compared, so that a step which two incidents share occurs once.
    """

    text: str
    command: str = ""
    place: Place = field(default=Place.AFTER_START, compare=False)
    # the brokers that it stops or starts, or whose stop it prepares
    broker_ids: tuple[int, ...] = field(default=(), compare=False)
    # Its text among the steps of other incidents, if that differs. No condition of this incident
    # may cover those steps.
    combined_text: str = field(default="", compare=False)
    is_left_out_if_combined: bool = field(default=False, compare=False)
    is_command_below: bool = field(default=False, compare=False)  # the text says "command below"

    def on_condition(self, condition: str) -> "Instruction":
        """Return this step with a condition that it states only among those of other incidents."""
        return replace(self, combined_text=f"{condition}: {self.text[0].lower()}{self.text[1:]}")


@dataclass(frozen=True)
class Incident:
    kind: Kind
    code: str  # from the list of codes
    summary: str  # one sentence, without a final full stop
    broker_ids: tuple[int, ...]
    steps: tuple[Instruction, ...]  # in the order in which to follow them if there is no other


# Only the incidents of a run that is still waiting have this step.
END_THIS_RUN = Instruction(
    "End this run (q, Ctrl-C or SIGTERM) before you intervene on a broker", place=Place.FIRST
)


def find_new(incidents: Iterable[Incident], known: Iterable[Incident] = ()) -> tuple[Incident, ...]:
    """Return the incidents in the order of their kinds, without those whose brokers are all covered
    by an earlier or a ``known`` one of the same kind."""
    covered = {subject for incident in known for subject in _subjects(incident)}
    new = []
    for incident in incidents:
        if not _subjects(incident) <= covered:
            covered |= _subjects(incident)
            new.append(incident)
    return tuple(sorted(new, key=lambda incident: incident.kind))


def _subjects(incident: Incident) -> set[tuple[Kind, int | None]]:
    return {(incident.kind, broker_id) for broker_id in incident.broker_ids or [None]}


def with_summaries(incidents: Sequence[Incident], evidence: str = "") -> str:
    """Return a message that begins with the summary of the first incident, and has all others."""
    summaries = [incident.summary for incident in incidents]
    if summaries and evidence.startswith(summaries[0]):
        return as_sentences(evidence, *summaries[1:])
    return as_sentences(*summaries, evidence)


def with_steps(message: str, steps: Sequence[Instruction]) -> str:
    """Return a message with its numbered steps, all on one line."""
    sentences = [
        f"{number}. {step.text}: `{step.command}`" if step.command else f"{number}. {step.text}"
        for number, step in enumerate(steps, 1)
    ]
    return as_sentences(message, *sentences)


def as_sentences(*texts: str) -> str:
    """Join the texts that are not empty with full stops. All but the first get a capital letter."""
    joined = ""
    for text in filter(None, texts):
        joined = f"{joined.removesuffix('.')}. {text[0].upper()}{text[1:]}" if joined else text
    return joined
