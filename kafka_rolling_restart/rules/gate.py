"""The gate: everything that is checked before a stop, and which question comes next.

Each answer goes stale while the others are being fetched, so the order is part of the safety: what
changes fastest comes last. ``roll/gate/ask.py`` runs the loop, and calls ``ask_NAME`` for each row.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto

from kafka_rolling_restart.model.verdict import Reason


@dataclass(frozen=True)
class Question:
    """``needs_no_roll``: it only asks the cluster. ``skipped_by_controller`` is why the active
    controller, which is stopped a few seconds after the others of its batch, does not repeat it."""

    name: str
    protects: str
    needs_no_roll: bool = False
    skipped_by_controller: str = ""


QUESTIONS = (
    Question(
        "node",
        "The node runs, its host answers, and Kafka accepts its configuration.",
        skipped_by_controller="it was asked with its batch, and can take longer than there is time",
    ),
    Question(
        "health",
        "The last health check passed, and no task has run since.",
        skipped_by_controller="the cluster is not healthy while the others are down",
    ),
    Question(
        "order",
        "No partition is waiting for the restart of another broker.",
        skipped_by_controller="its batch has begun",
    ),
    Question(
        "other_stop",
        "Nothing else is stopping the node.",
        skipped_by_controller="it was asked with its batch",
    ),
    Question(
        "cluster",
        "All nodes are members, no partition is under-replicated, and the quorum is healthy.",
        needs_no_roll=True,
        skipped_by_controller="the cluster is not healthy while the others are down",
    ),
    Question("partitions", "Every partition keeps min.insync.replicas.", needs_no_roll=True),
    Question("listeners", "The brokers with the other replicas respond.", needs_no_roll=True),
    Question("quorum", "The other voters are a caught-up majority.", needs_no_roll=True),
    Question("batch", "The active controller goes last, and only if its batch is going well."),
    Question(
        "lock",
        "This run holds the lock.",
        skipped_by_controller="its stop must be sent before the answer for its batch expires",
    ),
    Question(
        "operator",
        "Nobody has paused the run, and the maintenance window is open.",
        skipped_by_controller="a pause begins after the batch; the window is checked on sending",
    ),
)
# from the last request for the lock, whose session may expire after 10 s
SEND_WITHIN_S = 8.0
SLOW_LOCK_S = 3.0  # a lock whose coordinator has just moved answers late once, and then quickly
SLOW_HEALTH_S = 20.0
REPEATS = 3  # because something was slow; some clusters always are


@dataclass(frozen=True)
class Answer:
    """``reasons`` hold back the stop. ``outdates``: something happened while this was asked, so the
    earlier answers may be wrong. ``defers``: another broker has to be restarted first.
    ``was_silent``: the host did not answer for as long as a streak of health checks takes."""

    reasons: tuple[Reason, ...] = ()
    outdates: bool = False
    defers: bool = False
    was_silent: bool = False
    asked_at: float = 0.0  # monotonic s
    answered_at: float = 0.0


class Decision(Enum):
    CLEAR = auto()
    HOLD_BACK = auto()  # for `Gate.reasons`; then all questions are asked again
    REPEAT = auto()
    DEFER = auto()


@dataclass(frozen=True)
class Gate:
    """One stop: the ``answers`` of this round by the name of their question. ``had_streak``: it has
    waited for a streak of health checks, which takes ``streak_s``. ``is_for_controller``: see
    `Question`."""

    streak_s: float = 0.0
    is_for_controller: bool = False
    answers: Mapping[str, Answer] = field(default_factory=dict)
    had_streak: bool = False
    slow_locks: int = 0
    silences: int = 0

    @property
    def reasons(self) -> list[Reason]:
        return [reason for answer in self.answers.values() for reason in answer.reasons]


def with_answer(gate: Gate, question: Question, answer: Answer) -> Gate:
    took = answer.answered_at - answer.asked_at
    if answer.was_silent and gate.had_streak and gate.silences < REPEATS:
        gate = replace(gate, had_streak=False, silences=gate.silences + 1)
    if (
        question.name == "health"
        and took > max(gate.streak_s, SLOW_HEALTH_S)
        and not gate.had_streak
    ):
        gate, answer = replace(gate, had_streak=True), replace(answer, outdates=True)
    is_slow = question.name == "lock" and (
        answer.answered_at - gate.answers["batch"].asked_at > SLOW_LOCK_S
    )
    if is_slow and gate.slow_locks < REPEATS:
        gate, answer = replace(gate, slow_locks=gate.slow_locks + 1), replace(answer, outdates=True)
    return replace(gate, answers={**gate.answers, question.name: answer})


def next_round(gate: Gate) -> Gate:
    return replace(gate, answers={})


def next_step(gate: Gate) -> Question | Decision:
    answers = gate.answers.values()
    if any(answer.defers for answer in answers):
        return Decision.DEFER
    if gate.reasons:
        return Decision.HOLD_BACK
    for question in QUESTIONS:
        is_skipped = gate.is_for_controller and question.skipped_by_controller
        if question.name not in gate.answers and not is_skipped:
            return question
    return Decision.REPEAT if any(answer.outdates for answer in answers) else Decision.CLEAR
