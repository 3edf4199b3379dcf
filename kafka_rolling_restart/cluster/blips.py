"""Notices that brief drops from the ISR keep breaking the streak of healthy checks."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from kafka_rolling_restart.model.cluster_state import Partition
from kafka_rolling_restart.model.verdict import Health, Verdict, some
from kafka_rolling_restart.rules.health import UNDER_REPLICATED

FREQUENT = 3  # after so many blips, the run suggests --isr-grace
MAX_BLIP_S = 60.0  # a longer drop from the ISR is not a blip


@dataclass
class Blips:
    count: int = 0  # how often a blip has broken a streak in this run
    _partitions: set[str] = field(default_factory=set)  # of those blips
    _was_healthy: bool = False  # at the last check
    _began: float | None = None  # when the current drop began, if it may be a blip
    _behind: set[str] = field(default_factory=set)  # the partitions of the current drop

    def begin_wait(self) -> int:
        """Note that there is no streak to break yet. Return the count so far."""
        self._was_healthy = False
        self._began = None
        return self.count

    def note(self, verdict: Verdict, behind: Iterable[Partition], now: float) -> None:
        if verdict.health is Health.HEALTHY:
            if self._began is not None and now - self._began < MAX_BLIP_S:
                self.count += 1
                self._partitions |= self._behind
            self._was_healthy = True
            self._began = None
            self._behind = set()
        elif verdict.health is Health.UNHEALTHY:
            if any(reason.code != UNDER_REPLICATED for reason in verdict.reasons):
                self._began = None
            elif self._was_healthy:
                self._began = now
            self._was_healthy = False
            if self._began is not None:
                self._behind.update(map(str, behind))

    @property
    def are_frequent(self) -> bool:
        return self.count >= FREQUENT

    @property
    def advice(self) -> str:
        text = f"Brief ISR shrinks have reset the count of healthy checks {self.count} times"
        if self._partitions:
            text += f" ({some(', ', sorted(self._partitions), 'partitions')})"
        return f"{text}. If that is normal for this cluster, add --isr-grace 60s"
