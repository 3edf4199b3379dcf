"""Whether followers that are out of the ISR are catching up, by their lag behind the leaders."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field

from kafka_rolling_restart.model.cluster_state import Lag, ReplicaId
from kafka_rolling_restart.text import roughly

RETURNS = 3  # of one replica in one wait; a replica that flaps must not extend the wait forever


@dataclass
class CatchUp:
    """Compares each measurement with the smallest lag so far. Lag is in records, because retention
    and compaction change the size of a log without any replication."""

    words: str = ""  # how far the replicas are behind, if they are catching up
    _smallest: dict[ReplicaId, int] = field(default_factory=dict)
    _returns: Counter[ReplicaId] = field(default_factory=Counter)
    _began: tuple[float, int] = (0.0, 0)  # when the total last grew, and to what

    def note(self, lags: Mapping[ReplicaId, Lag], now: float) -> bool:
        """Return whether the replicas have come closer to their leaders than ever."""
        for replica in self._smallest.keys() - lags.keys():
            self._returns[replica] += 1
            if self._returns[replica] < RETURNS:
                del self._smallest[replica]
        total = sum(lag.records for lag in lags.values())
        best = sum(self._smallest.setdefault(replica, lag.records) for replica, lag in lags.items())
        began, at_first = self._began
        if total >= at_first or not lags:
            self._began, self.words = (now, total), ""
        if total >= best:
            return False
        self._smallest |= {replica: lag.records for replica, lag in lags.items()}
        sizes = [lag.size for lag in lags.values() if lag.size is not None]
        behind = in_bytes(sum(sizes)) if len(sizes) == len(lags) else f"{total:,} records"
        self.words = f"catching up: {behind} behind"
        if total < at_first:
            self.words += f", about {roughly(total * (now - began) / (at_first - total))}"
        return True


def in_bytes(size: float) -> str:
    for unit in ("B", "kB", "MB", "GB"):
        if size < 999.5:
            return f"{size:.0f} {unit}" if size >= 10 or unit == "B" else f"{size:.1f} {unit}"
        size /= 1000
    return f"{size:.1f} TB"
