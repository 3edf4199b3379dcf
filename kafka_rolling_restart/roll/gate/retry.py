"""Retries a request before a stop that failed, within --unhealthy-time-limit."""

from collections.abc import Callable
from typing import TypeVar

from kafka_rolling_restart.errors import EndedEarly
from kafka_rolling_restart.roll.roll import Roll

RETRY_S = 5.0
WARN_EVERY_S = 60.0
V = TypeVar("V")


def retry(roll: Roll, failures: list[EndedEarly], request: Callable[[], V]) -> V:
    """Return the result of ``request``. If it fails, add the error to ``failures`` and retry.

    Raises `EndedEarly` after --unhealthy-time-limit, and at once if another run has taken the lock.
    """
    until = roll.clock.now() + roll.rule.limit
    warned_at = float("-inf")
    while True:
        try:
            return request()
        except EndedEarly as error:
            failures.append(error)
            remaining_s = until - roll.clock.now()
            if error.code == "lock-lost" or remaining_s <= 0:
                raise
            if roll.clock.now() - warned_at >= WARN_EVERY_S:
                warned_at = roll.clock.now()
                text = f"{error}. Retrying for up to {remaining_s:.0f} s"
                roll.report.warn(text, code=error.code)
        roll.clock.sleep(RETRY_S)
