"""Whether followers that are out of the ISR are catching up, by their lag behind the leaders."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from kafka_rolling_restart.model.cluster_state import Lag, ReplicaId
from kafka_rolling_restart.text import roughly

BACKLOGS = 5  # in one wait; replicas that keep falling behind must not extend it forever
STALLED_S = 60.0  # without progress, after which the replicas are no longer said to catch up


@dataclass
class CatchUp:
    """Compares each measurement with the smallest lag since the present backlog built up. Lag is in
    records, because retention and compaction change the size of a log without any replication."""

    words: str = ""  # how far the replicas are behind, if they are catching up
    _smallest: dict[ReplicaId, int] = field(default_factory=dict)
    _backlogs: int = 0  # that have shrunk
    _shrunk_at: float | None = None  # the present one
    _began: tuple[float, int] = (0.0, 0)  # when the present one was largest, and its size

    def note(self, lags: Mapping[ReplicaId, Lag], now: float) -> bool:
        """Return whether the replicas have come closer to their leaders."""
        known = {replica: lags[replica].records for replica in lags.keys() & self._smallest.keys()}
        total = sum(lag.records for lag in lags.values())
        best = sum(self._smallest[replica] for replica in known)
        has_shrunk = sum(known.values()) < best
        self._smallest = {r: self._smallest.get(r, lag.records) for r, lag in lags.items()}
        if not has_shrunk:
            if self._shrunk_at is None or not known or sum(known.values()) > 2 * best:
                self._smallest = {replica: lag.records for replica, lag in lags.items()}
                self._began, self._shrunk_at = (now, total), None
            if self._shrunk_at is None or now - self._shrunk_at > STALLED_S:
                self.words = ""
            return False
        self._backlogs += self._shrunk_at is None
        self._shrunk_at = now
        self._smallest |= known
        if self._backlogs > BACKLOGS:
            return False
        began, at_first = self._began
        sizes = [lag.size for lag in lags.values() if lag.size is not None]
        behind = in_bytes(sum(sizes)) if len(sizes) == len(lags) else f"{total:,} records"
        self.words = f"catching up: {behind} behind"
        if total < at_first:
            self.words += f", about {roughly(total * (now - began) / (at_first - total))} left"
        return True


def in_bytes(size: float) -> str:
    for unit in ("B", "kB", "MB", "GB"):
        if size < 999.5:
            return f"{size:.0f} {unit}" if size >= 10 or unit == "B" else f"{size:.1f} {unit}"
        size /= 1000
    return f"{size:.1f} TB"
