"""The gate: everything that is checked before a stop, and which question comes next.

Each answer goes stale while the others are being fetched, so the order is part of the safety: what
changes fastest comes last. ``roll/gate/ask.py`` runs the loop, and calls ``ask_NAME`` for each row.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto

from kafka_rolling_restart.model.verdict import Reason

# from the last request for the lock, whose session may expire after 10 s
SEND_WITHIN_S = 8.0
SLOW_HEALTH_S = 20.0  # a health question that takes this long outdates the answer about the node
TRANSIENT_S = 30.0  # how long transient reasons are retried, on top of --isr-grace
REPEATS = 3  # because something was slow; some clusters always are
USUAL_ANSWER_S, MAX_SLOWNESS = 1.5, 4.0


@dataclass(frozen=True)
class Question:
    """One row of the table.

    ``max_age_s``: how old its answer may be when the last question is answered, ``plus_streak`` the
    time of a streak of health checks. If an answer is older, all questions are repeated. After
    `REPEATS` such rounds, only those that are ``asked_last`` are repeated, after the lock. The
    limits grow for a slow cluster, but a question that ``is_quick`` is then repeated on its own
    instead.

    ``needs_no_roll``: it only asks the cluster. ``skipped_by_controller`` is why the active
    controller, which is stopped a few seconds after the others of its batch, does not repeat it.
    """

    name: str
    protects: str
    max_age_s: float
    plus_streak: bool = False
    asked_last: bool = False
    is_quick: bool = False
    needs_no_roll: bool = False
    skipped_by_controller: str = ""


QUESTIONS = (
    Question(
        "node",
        "The node is running, its host responds, and Kafka accepts its configuration.",
        max_age_s=60,
        plus_streak=True,
        skipped_by_controller="it was checked with its batch, and can be slow",
    ),
    Question(
        "health",
        "A health check has passed in the last 20 s, and no task has run since.",
        max_age_s=40,
        skipped_by_controller="the cluster is not healthy while the others are down",
    ),
    Question(
        "order",
        "No partition is waiting for the restart of another broker.",
        max_age_s=40,
        skipped_by_controller="its batch has begun",
    ),
    Question("other_stop", "Nothing else is stopping the node.", max_age_s=60, plus_streak=True),
    Question(
        "cluster",
        # also: no partition in --isr-grace, no repeated GC pause, no restart outside this run
        "The cluster is still healthy, and no reassignment has to be waited for.",
        max_age_s=20,
        needs_no_roll=True,
        skipped_by_controller="the cluster is not healthy while the others are down",
    ),
    Question(
        "metrics",
        "No other broker reports a shutdown, or refuses connections for metrics.",
        max_age_s=15,
        asked_last=True,
        needs_no_roll=True,
        skipped_by_controller="the others of its batch are, and metrics are slow to read",
    ),
    Question(
        "partitions",
        "Every partition keeps min ISR without the broker, and --require-availability holds.",
        max_age_s=10,
        needs_no_roll=True,
    ),
    Question(
        "listeners",
        "The brokers with the other replicas respond.",
        max_age_s=6,
        asked_last=True,
        is_quick=True,
        needs_no_roll=True,
    ),
    Question(
        "quorum",
        "The other voters are a majority, and are caught up.",
        max_age_s=3,
        asked_last=True,
        needs_no_roll=True,
    ),
    Question(
        "batch",
        "The active controller goes last, and only if its batch has had no failures.",
        max_age_s=10,
    ),
    Question(
        "lock",
        "This run holds the lock.",
        max_age_s=SEND_WITHIN_S,
        skipped_by_controller="its stop must be sent before the answer for its batch expires",
    ),
    Question(
        "operator",
        "Nobody has paused the run, and the maintenance window is open.",
        max_age_s=SEND_WITHIN_S,
        skipped_by_controller="a pause begins after the batch; the window is checked on sending",
    ),
)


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
    waited for a streak of health checks, which takes ``streak_s``. ``usual_s``: how long the
    cluster usually takes to report its state. ``is_for_controller``: see `Question`."""

    streak_s: float = 0.0
    usual_s: float = 0.0
    is_for_controller: bool = False
    answers: Mapping[str, Answer] = field(default_factory=dict)
    had_streak: bool = False
    slow_rounds: int = 0
    silences: int = 0

    @property
    def reasons(self) -> list[Reason]:
        return [reason for answer in self.answers.values() for reason in answer.reasons]

    @property
    def is_outdated(self) -> bool:
        return any(answer.outdates for answer in self.answers.values())

    @property
    def is_stale(self) -> bool:
        """Whether an answer is too old. The limits grow for a slow cluster, which would otherwise
        never pass."""
        now = max((answer.answered_at for answer in self.answers.values()), default=0.0)
        slowness = min(max(self.usual_s / USUAL_ANSWER_S, 1.0), MAX_SLOWNESS)
        return any(
            now - self.answers[row.name].answered_at
            > row.max_age_s * slowness + row.plus_streak * self.streak_s
            for row in QUESTIONS
            if row.name in self.answers
        )


def with_answer(gate: Gate, question: Question, answer: Answer) -> Gate:
    if answer.was_silent and gate.had_streak and gate.silences < REPEATS:
        gate = replace(gate, had_streak=False, silences=gate.silences + 1)
    is_slow = answer.answered_at - answer.asked_at > max(gate.streak_s, SLOW_HEALTH_S)
    if question.name == "health" and is_slow and not gate.had_streak:
        gate, answer = replace(gate, had_streak=True), replace(answer, outdates=True)
    return replace(gate, answers={**gate.answers, question.name: answer})


def next_round(gate: Gate) -> Gate:
    was_slow = gate.is_stale and not gate.reasons and not gate.is_outdated
    return replace(gate, answers={}, slow_rounds=gate.slow_rounds + was_slow)


def next_step(gate: Gate) -> Question | Decision:
    if any(answer.defers for answer in gate.answers.values()):
        return Decision.DEFER
    if gate.reasons:
        return Decision.HOLD_BACK
    for row in QUESTIONS:
        is_skipped = gate.is_for_controller and row.skipped_by_controller
        if row.name not in gate.answers and not is_skipped:
            return row
    if gate.is_outdated:
        return Decision.REPEAT
    if gate.is_for_controller:  # it has a deadline instead
        return Decision.CLEAR
    if gate.is_stale and gate.slow_rounds < REPEATS:
        return Decision.REPEAT
    lock_at = gate.answers["lock"].answered_at
    last = (
        row
        for row in QUESTIONS
        if (row.asked_last and gate.is_stale)
        or (row.is_quick and lock_at - gate.answers[row.name].answered_at > row.max_age_s)
    )
    return next((row for row in last if gate.answers[row.name].asked_at < lock_at), Decision.CLEAR)
