"""What is remembered between checks: the age of reasons, and the pace of log recovery."""

import math
from collections.abc import Hashable
from dataclasses import dataclass, field, replace

from kafka_rolling_restart.model.broker import LogRecovery
from kafka_rolling_restart.model.verdict import Verdict


@dataclass
class ReasonAges:
    """Remembers since when each reason has appeared in every check."""

    _since: dict[str, float] = field(default_factory=dict)

    def with_ages(self, verdict: Verdict, now: float) -> Verdict:
        """Return the verdict with the age (s) of each reason in it."""
        reasons = verdict.reasons
        self._since = {reason.key: self._since.get(reason.key, now) for reason in reasons}
        aged = [replace(reason, seen_for_s=now - self._since[reason.key]) for reason in reasons]
        return replace(verdict, reasons=tuple(aged))


@dataclass
class SegmentCount:
    """Counts the segments that a process has recovered, from Kafka's gauges of those that remain.

    The gauges cover only the logs in progress, and rise when the next log begins. So their
    decreases are added up.
    """

    _recovered: int = 0
    _remaining: int = 0
    _life: Hashable = None

    def update(self, remaining: int | None, life: Hashable) -> int:
        """Return the count for the process ``life``. ``remaining`` is None if it was not read."""
        if life != self._life:
            self._life = life
            self._recovered = 0
            self._remaining = 0
        if remaining is not None:
            self._recovered += max(self._remaining - remaining, 0)
            self._remaining = remaining
        return self._recovered


@dataclass
class RecoveryPace:
    """Remembers how fast a broker recovers its logs, to estimate the remaining time."""

    _began: tuple[float, int] = (0.0, 0)  # the time and the remaining logs at the first reading
    _last: tuple[float, int] = (-math.inf, 0)  # the same at the latest reading
    _life: Hashable = None

    @property
    def began_at(self) -> float:
        """When the current recovery was first seen."""
        return self._began[0]

    def seen(self, remaining: int, now: float, life: Hashable = None) -> LogRecovery | None:
        """Return the progress when the logs of ``remaining`` partitions are not recovered yet, None
        if all are. ``life`` identifies the broker's process, if that is known."""
        last_at, before = self._last
        # after 2 min without a check, it may be another start
        if remaining > before or life != self._life or now - last_at > 120.0:
            self._began = (now, remaining)
        self._last = (now, remaining)
        self._life = life
        if not remaining:
            return None
        began, total = self._began
        if remaining == total or now <= began:
            return LogRecovery(remaining, total)
        left_s = remaining * (now - began) / (total - remaining)
        return LogRecovery(remaining, total, left_s)
