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
    CRASH = auto()
    UNVERIFIED = auto()  # only ever a suspicion
    OFFLINE = auto()


class Place(IntEnum):
    """Where a step goes in the combined steps of several incidents. Every fix comes before any
    start, because a broker that starts without the fix has the same fault again."""

    FIRST = auto()
    BEFORE_FIX = auto()
    FIX = auto()
    START = auto()  # replaces the advice on a broker that is down, see `into_one_procedure`
    IN_ORDER = auto()
    LAST = auto()


@dataclass(frozen=True)
class Instruction:
    """One step for a person. The text has no final full stop, and the command follows it."""

    text: str
    command: str = ""
    # not compared, so that a step which two incidents have in different places occurs once
    place: Place = field(default=Place.IN_ORDER, compare=False)


@dataclass(frozen=True)
class Incident:
    kind: Kind
    code: str  # from the list of codes
    summary: str  # one sentence, without a final full stop
    broker_ids: tuple[int, ...]
    steps: tuple[Instruction, ...]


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


def steps_of(incidents: Iterable[Incident]) -> tuple[Instruction, ...]:
    """Return the steps of all incidents as one procedure, in which each step occurs once."""
    return in_their_places(step for incident in incidents for step in incident.steps)


def in_their_places(steps: Iterable[Instruction]) -> tuple[Instruction, ...]:
    return tuple(sorted(dict.fromkeys(steps), key=lambda step: step.place))


def into_one_procedure(down: Incident, others: Iterable[Incident]) -> Incident:
    """Return the incident of brokers that may be down, with the fixes of the ``others`` before its
    start commands. If another incident is about the same broker, all of its steps are included."""
    borrowed: list[Instruction] = []
    for other in others:
        if any(step.place is Place.FIX for step in other.steps):
            is_same_broker = not set(other.broker_ids).isdisjoint(down.broker_ids)
            borrowed += [step for step in other.steps if is_same_broker or step.place <= Place.FIX]
    starts = {step.command for step in borrowed if step.place is Place.START and step.command}
    own = [step for step in down.steps if step.command not in starts]
    return replace(down, steps=in_their_places([*own, *borrowed]))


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
