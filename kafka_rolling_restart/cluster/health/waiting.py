"""--wait-healthy: wait for everything that a roll would wait for before a stop."""

import math
from collections.abc import Sequence

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.health.checker import Checker
from kafka_rolling_restart.cluster.health.overview import inspect
from kafka_rolling_restart.cluster.streak import NeverHealthy, wait_until_healthy
from kafka_rolling_restart.model.inspection import Inspection
from kafka_rolling_restart.model.verdict import Health, Reason, Verdict
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.rules.gate import TRANSIENT_S
from kafka_rolling_restart.settings.run import HealthRule

RETRY_INTERVAL_S = 1.0
# Unless such a reason is marked as transient, a roll would not wait for it either.
PERMANENT_CODES = (
    "another-run",
    "availability-unknown",
    "not-stopped-yet",
    "stop-not-tolerated",
    "topics-unavailable",
    "writes-refused",
)


def wait_and_inspect(
    checker: Checker,
    ids: Sequence[int],
    rule: HealthRule,
    isr_grace: float,
    report: Report,
    clock: Clock,
) -> Inspection:
    """Wait for a streak of healthy checks, and then until the nodes ``ids`` may be stopped.

    As in a roll, a transient reason against the stop is retried, and any other starts a new streak.
    The stop may be held back for --unhealthy-time-limit in total.
    """
    verdict = _wait_for_streak(checker, rule, report, clock)
    give_up_at = clock.now() + rule.limit
    new_streak_at = math.inf
    reported: set[str] = set()
    while True:
        inspection = inspect(checker, verdict, ids, clock)
        reasons = inspection.reasons_not_to_stop
        if verdict.health is not Health.HEALTHY or not reasons:
            return inspection
        if any(map(_is_permanent, reasons)) or clock.now() >= give_up_at:
            return inspection
        for reason in reasons:
            if reason.key not in reported:
                reported.add(reason.key)
                report.step(f"a stop is not safe yet: {reason}")
        new_streak_at = min(new_streak_at, clock.now() + TRANSIENT_S + isr_grace)
        clock.sleep(RETRY_INTERVAL_S)
        if all(reason.is_transient for reason in reasons) and clock.now() < new_streak_at:
            verdict = checker.check()
            if verdict.health is Health.HEALTHY:
                continue
        verdict = _wait_for_streak(checker, rule, report, clock)
        new_streak_at = math.inf


def _is_permanent(reason: Reason) -> bool:
    return reason.code in PERMANENT_CODES and not reason.is_transient


def _wait_for_streak(checker: Checker, rule: HealthRule, report: Report, clock: Clock) -> Verdict:
    """Return the last verdict of a wait for a streak of healthy checks."""
    last = Verdict(Health.UNKNOWN)

    def show(verdict: Verdict, healthy: int) -> None:
        nonlocal last
        last = verdict
        report.verdict(verdict, healthy, rule.count)

    report.begin_wait(rule.count)
    try:
        wait_until_healthy(checker.check, rule, clock, show)
    except NeverHealthy:
        text = f"the cluster was not healthy for {rule.limit:g} s (--unhealthy-time-limit)"
        report.warn(text, code="cluster-not-healthy")
    return last
