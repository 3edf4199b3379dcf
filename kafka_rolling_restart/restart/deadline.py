"""How long a node may take from its stop until it is back."""

import math

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.model.broker import LogRecovery
from kafka_rolling_restart.restart.commands import Limits

# How long to wait for a host that no start command reaches, in multiples of the time limit.
HOST_AWAY_LIMITS = 3


class Deadline:
    """The moment at which this run gives up a node: ``--unhealthy-time-limit`` after its stop.

    Time in which this run could do nothing for the node does not count.
    """

    def __init__(self, clock: Clock, limits: Limits) -> None:
        self._clock = clock
        self._limits = limits
        self.began = self._at = self._checked_at = 0.0
        self._latest = 0.0  # the latest deadline, if no start command reaches the host
        self._fewest_logs = math.inf  # the fewest logs left to recover at any check
        self._most_logs = 0
        self._most_segments = 0
        self.had_last_chance = False

    @property
    def since_stop(self) -> float:
        return self._clock.now() - self.began

    @property
    def remaining_s(self) -> float:
        return self._at - self._clock.now()

    def begin(self) -> None:
        self.began = self._checked_at = self._clock.now()
        self._at = self.began + self._limits.time_limit

    def resume(self) -> None:
        """Continue after post-stop tasks: they take no time from the node."""
        remaining_s = max(self._at - self._checked_at, self._limits.last_chance)
        self._checked_at = self._clock.now()
        self._at = self._checked_at + remaining_s
        self._latest = self._checked_at + HOST_AWAY_LIMITS * self._limits.time_limit

    def is_over(self) -> bool:
        """Return whether the deadline has passed.

        Time during which this machine was suspended is not counted. A laptop has no network for a
        while after it wakes up, and the run would give up on the node without having checked it.
        """
        now = self._clock.now()
        self._at += max(now - self._checked_at - self._limits.standstill, 0.0)
        self._checked_at = now
        return now >= self._at

    def wait_for_host(self) -> None:
        """Extend the deadline while no start command can reach the host, which may be booting."""
        later = min(self._clock.now() + self._limits.last_chance, self._latest)
        self._at = max(self._at, later)

    def wait_for_logs(self, logs: LogRecovery | None) -> None:
        """Restart the time limit whenever the node has recovered another log or segment.

        Only progress beyond the best so far counts, because a node may exit during each recovery. A
        higher total also counts: another log directory has just reported its first log.
        """
        if logs is None:
            return
        has_fewer_logs = logs.total > 0 and logs.remaining < self._fewest_logs
        if has_fewer_logs or logs.total > self._most_logs:
            self._fewest_logs = logs.remaining
            self._most_logs = max(logs.total, self._most_logs)
        elif logs.segments <= self._most_segments:
            return
        self._most_segments = logs.segments
        self._at = max(self._at, self._clock.now() + self._limits.time_limit)

    def give_last_chance(self) -> None:
        """Give the node time for one more start."""
        self.had_last_chance = True
        self._at = self._clock.now() + self._limits.last_chance
