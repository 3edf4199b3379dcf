"""How long a node may take from its stop until it is back."""

import math

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.model.broker import LogRecovery
from kafka_rolling_restart.restart.commands import Limits

# how many times --unhealthy-time-limit a host may be away that no start command reaches
HOST_AWAY_LIMITS = 3


class Deadline:
    """The moment at which this run gives up a node: ``--unhealthy-time-limit`` after its stop.

    Time in which this run could do nothing for the node does not count.
    """

    def __init__(self, clock: Clock, limits: Limits) -> None:
        self._clock = clock
        self._limits = limits
        self.began = self._at = self._checked_at = 0.0
        self._latest = 0.0  # if no start command reaches the host
        self._fewest_logs = math.inf  # that remained to be recovered at any check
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
        """Return whether the node had its time.

        A machine that was suspended, such as a laptop, has no network for a while after it. The
        time that it slept does not count: otherwise, the node would be given up unseen.
        """
        now = self._clock.now()
        self._at += max(now - self._checked_at - self._limits.standstill, 0.0)
        self._checked_at = now
        return now >= self._at

    def wait_for_host(self) -> None:
        """Put the deadline off while no start command can reach the host, which may boot."""
        later = min(self._clock.now() + self._limits.last_chance, self._latest)
        self._at = max(self._at, later)

    def wait_for_logs(self, logs: LogRecovery | None) -> None:
        """Give the node its whole time again for each log or segment that it has recovered.

        Only more progress than ever counts: a node may exit during the recovery each time. But if
        there are more logs than ever, another folder has just shown its first.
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
