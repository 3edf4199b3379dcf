"""The gate: which check comes next before a stop, and when the stop is cleared.

Each result goes stale while the other checks run, so the order is part of the safety: what changes
fastest comes last. The checks themselves are listed in ``roll/gate/run_checks.py``, and
``roll/gate/clearance.py`` runs the loop.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import Generic, TypeVar

from kafka_rolling_restart.model.verdict import Reason

SEND_WITHIN_S = 8.0  # after the last request about the lock, whose session may expire after 10 s
SLOW_HEALTH_S = 20.0  # a wait for health that takes this long invalidates the earlier results
TRANSIENT_S = 30.0  # how long transient reasons are retried, on top of --isr-grace
MAX_SLOW_ROUNDS = (
    3  # rounds that are repeated only because they were slow; some clusters always are
)
USUAL_RESPONSE_S = 1.5  # the maximum ages grow for a cluster that takes longer to report its state
MAX_SLOWNESS = 4.0  # by this factor at most

Context = TypeVar("Context", contravariant=True)  # what the checks of one round work with


@dataclass(frozen=True)
class CheckResult:
    reasons: tuple[Reason, ...] = ()  # they hold back the stop
    outdates: bool = False  # something happened during the check, so earlier results may be wrong
    defers: bool = False  # another broker has to be restarted first
    was_silent: bool = (
        False  # a host did not respond for as long as a streak of health checks takes
    )
    began_at: float = 0.0  # monotonic s
    ended_at: float = 0.0


class Repeat(Enum):
    """When a check is repeated. Every check is repeated with its whole round, if any result is
    stale. After `MAX_SLOW_ROUNDS` such rounds, the gate gives up on that."""

    WITH_ROUND = auto()
    # Also once more after the lock, if the gate has given up on a fresh round.
    LAST_IF_ROUND_IS_STALE = auto()
    # The same, and also whenever its own result is older than `max_age_s`, however slow the cluster
    # is. This suits only checks that are always quick.
    LAST_IF_STALE = auto()


@dataclass(frozen=True, eq=False)
class GateCheck(Generic[Context]):
    """One row of the gate."""

    run: Callable[[Context], CheckResult]
    protects: str  # the condition that it verifies, as the manual states it
    max_age_s: float  # how old its result may be when the last check ends
    plus_streak: bool = False  # the time of a streak of health checks is added to that age
    repeat: Repeat = Repeat.WITH_ROUND
    # Why the active controller, which is stopped a few seconds after the rest of its batch, does
    # not repeat this check. If this is empty, it does.
    skipped_by_controller: str = ""
    may_wait_for_streak: bool = False  # it may take a whole streak of health checks
    confirms_lock: bool = False  # the stop has to be sent within `SEND_WITHIN_S` of it


class Decision(Enum):
    CLEAR = auto()
    HOLD_BACK = auto()  # because of `Gate.reasons`; then all checks are repeated
    REPEAT = auto()
    DEFER = auto()


@dataclass(frozen=True)
class Gate(Generic[Context]):
    """The state of the checks before one stop."""

    checks: Sequence[GateCheck[Context]]
    streak_s: float = 0.0  # how long a streak of health checks takes
    usual_s: float = 0.0  # how long the cluster usually takes to report its state
    is_for_controller: bool = False  # see `GateCheck.skipped_by_controller`
    results: Mapping[GateCheck[Context], CheckResult] = field(default_factory=dict)  # of this round
    had_streak: bool = False  # this stop has waited for a streak of health checks
    slow_rounds: int = 0
    silences: int = 0  # how often a host that did not respond has made a new streak necessary

    @property
    def reasons(self) -> list[Reason]:
        return [reason for result in self.results.values() for reason in result.reasons]

    @property
    def is_outdated(self) -> bool:
        return any(result.outdates for result in self.results.values())

    @property
    def is_stale(self) -> bool:
        """Whether a result is too old. The limits grow for a slow cluster, which would otherwise
        never pass."""
        now = max((result.ended_at for result in self.results.values()), default=0.0)
        slowness = min(max(self.usual_s / USUAL_RESPONSE_S, 1.0), MAX_SLOWNESS)
        for check, result in self.results.items():
            max_age_s = check.max_age_s * slowness
            if check.plus_streak:
                max_age_s += self.streak_s
            if now - result.ended_at > max_age_s:
                return True
        return False


def with_result(
    gate: Gate[Context], check: GateCheck[Context], result: CheckResult
) -> Gate[Context]:
    if result.was_silent and gate.had_streak and gate.silences < MAX_SLOW_ROUNDS:
        gate = replace(gate, had_streak=False, silences=gate.silences + 1)
    is_slow = result.ended_at - result.began_at > max(gate.streak_s, SLOW_HEALTH_S)
    if check.may_wait_for_streak and is_slow and not gate.had_streak:
        gate = replace(gate, had_streak=True)
        result = replace(result, outdates=True)
    return replace(gate, results={**gate.results, check: result})


def next_round(gate: Gate[Context]) -> Gate[Context]:
    slow_rounds = gate.slow_rounds
    if gate.is_stale and not gate.reasons and not gate.is_outdated:
        slow_rounds += 1
    return replace(gate, results={}, slow_rounds=slow_rounds)


def next_step(gate: Gate[Context]) -> GateCheck[Context] | Decision:
    """Return the check to run next, or what to do about the stop."""
    if any(result.defers for result in gate.results.values()):
        return Decision.DEFER
    if gate.reasons:
        return Decision.HOLD_BACK
    for check in gate.checks:
        is_skipped = gate.is_for_controller and check.skipped_by_controller
        if check not in gate.results and not is_skipped:
            return check
    if gate.is_outdated:
        return Decision.REPEAT
    if gate.is_for_controller:  # it has a deadline instead of maximum ages
        return Decision.CLEAR
    if gate.is_stale and gate.slow_rounds < MAX_SLOW_ROUNDS:
        return Decision.REPEAT
    for check in gate.checks:
        if _is_repeated_after_lock(gate, check):
            return check
    return Decision.CLEAR


def _is_repeated_after_lock(gate: Gate[Context], check: GateCheck[Context]) -> bool:
    (lock,) = [row for row in gate.checks if row.confirms_lock]
    lock_at = gate.results[lock].ended_at
    result = gate.results[check]
    if check.repeat is Repeat.WITH_ROUND or result.began_at >= lock_at:
        return False
    if gate.is_stale:
        return True
    return check.repeat is Repeat.LAST_IF_STALE and lock_at - result.ended_at > check.max_age_s
