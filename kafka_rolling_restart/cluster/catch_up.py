"""Whether followers that are out of the ISR are catching up, by their lag behind the leaders.

Lag is compared in records, because retention and compaction change the size of a log without any
replication.
"""

from collections import deque
from collections.abc import Mapping
from typing import NamedTuple

from kafka_rolling_restart.model.cluster_state import Lag, ReplicaId
from kafka_rolling_restart.text import roughly

BACKLOGS = 5  # in one wait; replicas that keep dropping out must not extend it forever
SETBACKS = 5  # in a row that are not made up for; a lag that only wavers must not extend it either
SETBACK_S = 30.0  # a lag that stays above its lowest value for so long is measured from there
STALLED_S = 60.0  # without progress, after which the replicas are no longer said to catch up
GROWTH_S = 60.0  # the period over which the growth of a lag is reported


class Measurement(NamedTuple):
    at: float  # monotonic s
    total: Lag


class CatchUp:
    """Follows the lag during one wait, whose time limit is ``limit_s``.

    A *backlog* is the lag of one set of replicas, and progress is a lag below its lowest value so
    far. A *setback*, such as a burst of writes, raises the lag. Progress is then measured from the
    new peak, since it may take longer than the time limit to get back to the lowest value.
    """

    def __init__(self, limit_s: float = 600.0) -> None:
        self.description = ""  # how far the replicas are behind, if they catch up or fall behind
        self.left_s: float | None = None  # the estimate at the last progress
        self.estimated_over_s = 0.0  # the period on which that estimate is based
        self.growth: Lag | None = None  # of late, if the replicas are falling behind
        self._setback_s = min(SETBACK_S, limit_s / 3)
        self._lowest: dict[ReplicaId, int] = {}  # since the peak
        self._peak = Measurement(0.0, Lag(0))  # of the backlog, or of its last setback
        self._shrunk_at: float | None = None  # the last progress since the peak
        self._backlogs = 0  # that have shrunk
        self._first_peak: Measurement | None = None  # of this backlog, once it has shrunk
        self._best: Lag | None = None  # the lowest total to which this backlog has shrunk
        self._setbacks = 0  # of this backlog
        self._open_setbacks = 0  # those that have not been made up for
        self._lowest_before_setbacks: dict[ReplicaId, int] = {}
        self._recent: deque[Measurement] = deque()  # of the same replicas, since the last progress

    def note(self, lags: Mapping[ReplicaId, Lag], now: float) -> bool:
        """Return whether the replicas have come closer to their leaders."""
        measurement = Measurement(now, _total(lags))
        records = {replica: lag.records for replica, lag in lags.items()}
        if records.keys() != self._lowest.keys():
            self._recent.clear()
        if records.keys().isdisjoint(self._lowest):
            self._begin_backlog(records, measurement)
        current, lowest = _compare(records, self._lowest)
        self._lowest = {replica: self._lowest.get(replica, records[replica]) for replica in records}
        if current < lowest:
            self._note_progress(records, measurement)
            return self._backlogs <= BACKLOGS
        if self._shrunk_at is None:  # the lag has not reached its peak yet
            self._measure_from(records, measurement)
        elif current > lowest and self._open_setbacks < SETBACKS:
            has_lasted = now - self._shrunk_at >= self._setback_s
            if has_lasted or current > 2 * lowest:
                self._begin_setback(records, measurement)
        self._note_no_progress(measurement)
        return False

    def _measure_from(self, records: dict[ReplicaId, int], peak: Measurement) -> None:
        self._lowest = records
        self._peak = peak
        self._shrunk_at = None

    def _begin_backlog(self, records: dict[ReplicaId, int], peak: Measurement) -> None:
        self._first_peak = None
        self._best = None
        self._setbacks = 0
        self._open_setbacks = 0
        self._measure_from(records, peak)

    def _begin_setback(self, records: dict[ReplicaId, int], peak: Measurement) -> None:
        if not self._open_setbacks:
            self._lowest_before_setbacks = self._lowest
        self._setbacks += 1
        self._open_setbacks += 1
        self._measure_from(records, peak)

    def _note_progress(self, records: dict[ReplicaId, int], measurement: Measurement) -> None:
        if self._first_peak is None:
            self._first_peak = self._peak
            self._backlogs += 1
        current, before_setbacks = _compare(records, self._lowest_before_setbacks)
        if current < before_setbacks:
            self._open_setbacks = 0
        self._lowest = records
        self._shrunk_at = measurement.at
        self._recent.clear()
        self.growth = None
        if self._backlogs > BACKLOGS:
            self.description = ""
            return
        # setbacks that recur are part of the workload, so the estimate includes them
        peak = self._first_peak if self._setbacks > 1 else self._peak
        gained = peak.total.records - measurement.total.records
        self.estimated_over_s = measurement.at - peak.at
        self.left_s = None
        if gained > 0:
            self.left_s = measurement.total.records * self.estimated_over_s / gained
        self.description = self._describe_setback(measurement.total)
        if self.description:
            return
        self._best = measurement.total
        self.description = f"catching up: {_amount(measurement.total)} behind"
        if self.left_s is not None:
            self.description += f", about {roughly(self.left_s)} left"

    def _describe_setback(self, total: Lag) -> str:
        """Describe a lag that is above its earlier low, or return nothing. It may be falling from a
        new peak, but so does a lag that grows in waves under a replication throttle."""
        if self._best is None or total.records <= self._best.records:
            return ""
        return f"{_amount(total)} behind, after a low of {_amount(self._best)}"

    def _note_no_progress(self, measurement: Measurement) -> None:
        now = measurement.at
        self._recent.append(measurement)
        while len(self._recent) > 1 and now - self._recent[1].at >= GROWTH_S:
            self._recent.popleft()
        earlier = self._recent[0]
        has_grown = measurement.total.records > earlier.total.records
        if has_grown and now - earlier.at >= self._setback_s:
            self.growth = _difference(measurement.total, earlier.total)
            self.description = (
                f"falling behind: {_amount(measurement.total)} behind, "
                f"{_amount(self.growth)} more than {roughly(now - earlier.at)} ago"
            )
        elif self.growth or self._shrunk_at is None or now - self._shrunk_at > STALLED_S:
            self.growth = None
            self.description = ""
        elif self.description:
            self.description = self._describe_setback(measurement.total) or self.description


def _compare(records: Mapping[ReplicaId, int], earlier: Mapping[ReplicaId, int]) -> tuple[int, int]:
    """Return the present and the earlier lag of the replicas that are in both measurements."""
    common = records.keys() & earlier.keys()
    return sum(records[replica] for replica in common), sum(earlier[replica] for replica in common)


def _total(lags: Mapping[ReplicaId, Lag]) -> Lag:
    records = sum(lag.records for lag in lags.values())
    sizes = [lag.size for lag in lags.values() if lag.size is not None]
    return Lag(records, sum(sizes) if len(sizes) == len(lags) else None)


def _difference(larger: Lag, smaller: Lag) -> Lag:
    """Return how much a lag has grown. Its size stops growing once retention sets in."""
    records = larger.records - smaller.records
    if larger.size is None or smaller.size is None or larger.size <= smaller.size:
        return Lag(records)
    return Lag(records, larger.size - smaller.size)


def _amount(lag: Lag) -> str:
    return f"{lag.records:,} records" if lag.size is None else in_bytes(lag.size)


def in_bytes(size: float) -> str:
    for unit in ("B", "kB", "MB", "GB"):
        if size < 999.5:
            return f"{size:.0f} {unit}" if size >= 10 or unit == "B" else f"{size:.1f} {unit}"
        size /= 1000
    return f"{size:.1f} TB"
