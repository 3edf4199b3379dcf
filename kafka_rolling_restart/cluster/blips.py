"""Notices that brief drops from the ISR keep breaking the streak of healthy checks."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from kafka_rolling_restart.model.cluster_state import Partition
from kafka_rolling_restart.model.verdict import Health, Verdict, some
from kafka_rolling_restart.rules.health import UNDER_REPLICATED

FREQUENT = 3
BLIP_S = 60.0  # at most, until all replicas are back in the ISR


@dataclass
class Blips:
    """``count`` is how often a blip has broken a streak in this run."""

    count: int = 0
    _partitions: set[str] = field(default_factory=set)
    _was_healthy: bool = False
    _began: float | None = None  # the one that may be under way
    _behind: set[str] = field(default_factory=set)

    def begin_wait(self) -> int:
        """Note that there is no streak to break yet. Return the count so far."""
        self._was_healthy, self._began = False, None
        return self.count

    def note(self, verdict: Verdict, behind: Iterable[Partition], now: float) -> None:
        if verdict.health is Health.HEALTHY:
            if self._began is not None and now - self._began < BLIP_S:
                self.count += 1
                self._partitions |= self._behind
            self._was_healthy, self._began, self._behind = True, None, set()
        elif verdict.health is Health.UNHEALTHY:
            if any(reason.code != UNDER_REPLICATED for reason in verdict.reasons):
                self._began = None
            elif self._was_healthy:
                self._began = now
            self._was_healthy = False
            self._behind |= set(map(str, behind)) if self._began is not None else set()

    @property
    def are_frequent(self) -> bool:
        return self.count >= FREQUENT

    @property
    def advice(self) -> str:
        names = some(", ", sorted(self._partitions), "partitions")
        return (
            f"Brief ISR shrinks have reset the count of healthy checks {self.count} "
            f"times{names and f' ({names})'}. If that is normal for this cluster, add --isr-grace "
            "60s"
        )
