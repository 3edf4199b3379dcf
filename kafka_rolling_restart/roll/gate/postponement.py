"""The wait of a stop that is not safe yet, and its time limit."""

import math
from collections.abc import Sequence

from kafka_rolling_restart.errors import EndedEarly
from kafka_rolling_restart.model.broker import Broker, names
from kafka_rolling_restart.model.verdict import Reason
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.waiting.pauses import require_open_window
from kafka_rolling_restart.roll.waiting.wait import wait_for_health
from kafka_rolling_restart.rules.gate import TRANSIENT_S
from kafka_rolling_restart.rules.health import UNDER_REPLICATED

PAUSE_S = 1.0
MIN_TRIES = 3  # even if each takes longer than the limit


class Postponement:
    """One stop, from the first time that it was held back."""

    def __init__(self, roll: Roll) -> None:
        self._roll = roll
        self._since = math.inf  # when the stop was first held back
        self._brief_since = math.inf  # the same, for the current transient reasons
        self._tries = 0
        self._reported: set[str] = set()  # the keys of reasons

    def is_over(self) -> bool:
        """Count a try that failed. Return whether --unhealthy-time-limit is used up."""
        now = self._roll.clock.now()
        self._since = min(self._since, now)
        self._tries += 1
        return self._tries > MIN_TRIES and now - self._since >= self._roll.rule.limit

    def wait_briefly(self, batch: Sequence[Broker], reasons: Sequence[Reason]) -> bool:
        """Wait a moment if all reasons are transient, and have not lasted. Return whether it did:
        such reasons do not call for a new streak of health checks."""
        roll = self._roll
        now = roll.clock.now()
        if not reasons or not all(reason.is_transient for reason in reasons):
            return False
        self._brief_since = min(self._brief_since, now)
        brief_s = TRANSIENT_S + roll.availability.isr_grace
        is_tolerance = {reason.code for reason in reasons} == {"stop-not-tolerated"}
        if roll.availability.accepted and is_tolerance:
            # an accepted partition may never stay in sync for a whole streak
            brief_s = max(brief_s, roll.rule.limit)
            self._since = min(self._since, now)
            self._tries += 1
        if now - self._brief_since >= brief_s:
            return False
        for reason in reasons:
            if reason.key not in self._reported:
                self._reported.add(reason.key)
                roll.report.step(f"not stopping {names(batch)} yet: {reason}")
        roll.clock.sleep(PAUSE_S)
        roll.signals.obey()
        require_open_window(roll, batch)
        return True

    def wait_for_health(self, broker: Broker, reasons: Sequence[Reason]) -> None:
        """Wait for a new streak of healthy checks. Raises `EndedEarly` if the time is up."""
        roll = self._roll
        blocker = "; ".join(map(str, reasons))
        if self.is_over():
            text = (
                f"{broker} was not stopped: for {roll.rule.limit:g} s (--unhealthy-time-limit), a "
                f"stop was not safe although the cluster was healthy. Last reason: {blocker}. "
                f"{self._advice(reasons)}"
            )
            raise EndedEarly(text, code="not-stopped-yet")
        text = f"will be stopped later: {blocker}"
        roll.report.warn(text, roll.label(broker), code="not-stopped-yet")
        wait_for_health(roll, postponed=[broker.id])
        self._brief_since = math.inf

    def _advice(self, reasons: Sequence[Reason]) -> str:
        """Return how to get past these reasons, which came up right after a healthy check."""
        is_isr_shrink = {reason.code for reason in reasons} == {UNDER_REPLICATED}
        if is_isr_shrink and not self._roll.availability.isr_grace:
            return "If brief ISR shrinks are normal for this cluster, add --isr-grace 60s"
        return "Fix this before continuing"
