"""Read the progress of log recovery from a starting node's log, if its metrics do not show it."""

from collections.abc import Hashable
from dataclasses import replace

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.model.ages import RecoveryPace
from kafka_rolling_restart.model.broker import LogRecovery

READ_EVERY_S = 30.0


class LogRecoveryWatch:
    """Reads the progress from the log of the node, every `READ_EVERY_S`."""

    def __init__(self, host: Host, clock: Clock) -> None:
        self._host = host
        self._clock = clock
        self._life: Hashable = ""
        self._read_at = 0.0
        # Loaded and total logs by directory. Kept, because the last lines may omit a directory.
        self._loaded: dict[str, tuple[int, int]] = {}
        self._segments: set[tuple[str, int]] = set()  # whose recovery was seen to begin
        self._pace = RecoveryPace()
        self._last: LogRecovery | None = None

    def read(self, life: Hashable) -> LogRecovery | None:
        """Return the progress of the process with this ``life``, None if it is not known."""
        now = self._clock.now()
        if life != self._life:  # most nodes are back before their log is read
            self._life = life
            self._read_at = now
            self._loaded = {}
            self._last = None
            self._segments = set()
        if now - self._read_at >= READ_EVERY_S:
            self._last = self._read_log()
        return self._last

    def _read_log(self) -> LogRecovery | None:
        loaded = self._host.count_loaded_logs()
        self._read_at = self._clock.now()
        if not loaded.folders and not loaded.segments:  # the recovery may be over
            self._loaded = {}
            return None
        has_new_segments = not loaded.segments <= self._segments
        self._loaded.update(loaded.folders)
        self._segments.update(loaded.segments)
        # the last segment of each partition may still be in progress
        segments = len(self._segments) - len({partition for partition, _ in self._segments})
        total = sum(count for _, count in self._loaded.values())
        remaining = total - sum(count for count, _ in self._loaded.values())
        if recovery := self._pace.seen(remaining, self._read_at, self._life):
            return replace(recovery, total=total, segments=segments)
        # Kafka reports how many logs a directory has only after it has loaded the first of them.
        if segments and (has_new_segments or not total):
            return LogRecovery(remaining=0, total=0, segments=segments)
        return None
