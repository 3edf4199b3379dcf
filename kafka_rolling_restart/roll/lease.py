"""The lock of a run, and when it was last confirmed. ``roll/gate/lock.py`` renews it."""

import math
import time
from dataclasses import dataclass, field

from kafka_rolling_restart.registry.base import RunLock


@dataclass
class Lease:
    lock: RunLock
    asked_at: float = -math.inf  # when the last request about the lock was sent (monotonic s)
    held_at: float = -math.inf  # when the last request that confirmed it was sent (monotonic s)
    # `held_at` by the system clock, because the monotonic clock stands still in a paused VM
    held_on: float = field(default_factory=time.time)
    was_lost: bool = False  # and it is not known yet whether another run restarted a broker
