"""Detect stale readings, by comparing the uptime of a JVM with the clock."""

from collections.abc import Hashable, Mapping
from dataclasses import dataclass, field

from kafka_rolling_restart.model.broker import Jvm, MetricsReading

TOLERANCE_S = 1.0  # rounding of the uptime
PACE_S = 5.0  # the shortest time over which an uptime is compared with the clock
DRIFT = 0.01  # s per s by which a start moves: clocks drift, and a virtual machine may be paused


@dataclass
class Freshness:
    """Compares the uptime of JVMs with the clock, to find readings that come from a cache.

    The uptime of a JVM runs with this host's clock, so ``uptime - now`` is nearly constant. If it
    is lower than the highest value so far, the reading is older than the request by the difference.
    """

    # By broker and JVM: the highest ``uptime - now`` so far, and when it was last updated.
    _highest: dict[tuple[int, Hashable], tuple[float, float]] = field(default_factory=dict)
    # By broker: the JVM in the last reading that counted.
    _counted: dict[int, Jvm | None] = field(default_factory=dict)
    # By broker and JVM: the uptime at the last comparison with the clock, and its time.
    _before: dict[tuple[int, Hashable], tuple[float, float]] = field(default_factory=dict)

    def lag(self, broker_id: int, reading: MetricsReading) -> float:
        """Return how much older (s) than its request a reading is, at least (0: it is fresh)."""
        if reading.jvm is None:
            return 0.0
        key = (broker_id, reading.jvm.life)
        uptime = reading.jvm.uptime_ms / 1000
        offset = uptime - reading.answered_at
        known, known_at = self._highest.get(key, (offset, reading.answered_at))
        highest = max(known - DRIFT * (reading.answered_at - known_at), offset)
        if self._runs_with_our_clock(key, uptime, reading.answered_at):
            highest = offset
        self._highest[key] = (highest, reading.answered_at)
        lag = highest - (uptime - reading.asked_at)
        return lag if lag > TOLERANCE_S else 0.0

    def _runs_with_our_clock(self, key: tuple[int, Hashable], uptime: float, now: float) -> bool:
        """Return whether the uptime has advanced as much as the clock since a comparison some
        seconds ago. It cannot do so if the readings come from a cache.

        A virtual machine that was paused never gets that time back: its uptime lags, but is fresh.
        """
        before, at = self._before.get(key, (uptime, now))
        if now - at < PACE_S:
            self._before.setdefault(key, (uptime, now))
            return False
        self._before[key] = (uptime, now)
        return abs((uptime - before) - (now - at)) <= TOLERANCE_S

    def moved_on(self, broker_id: int, reading: MetricsReading) -> bool:
        """Return whether a reading is newer than the last one that counted."""
        if reading.jvm is None:
            return not reading.shows_process
        return self._counted.get(broker_id) != reading.jvm

    def count(self, readings: Mapping[int, MetricsReading]) -> None:
        self._counted |= {node_id: reading.jvm for node_id, reading in readings.items()}
