"""Retries a request before a stop that failed, within --unhealthy-time-limit."""

from collections.abc import Callable
from typing import TypeVar

from kafka_rolling_restart.errors import EndedEarly
from kafka_rolling_restart.roll.roll import Roll

RETRY_S = 5.0
WARN_EVERY_S = 60.0
LONGEST_ATTEMPT_S = 180.0  # if one takes longer, this machine was probably suspended
HOW_TO_END = "Ctrl-C, or q in the live view, ends the run now and prints the resume command"
V = TypeVar("V")


def retry(roll: Roll, failures: list[EndedEarly], request: Callable[[], V]) -> V:
    """Return the result of ``request``. If it fails, add the error to ``failures`` and retry.

    Raises `EndedEarly` after --unhealthy-time-limit, and at once if another run has taken the lock.
    The limit starts over, once, if this machine was suspended: its network may not be back yet.
    """
    until = roll.clock.now() + roll.rule.limit
    warned_at = float("-inf")
    attempt_began = roll.clock.now()  # the pause before an attempt is part of it
    was_suspended = False
    while True:
        try:
            return request()
        except EndedEarly as error:
            failures.append(error)
            now = roll.clock.now()
            if now - attempt_began > LONGEST_ATTEMPT_S and not was_suspended:
                was_suspended = True
                until = now + roll.rule.limit
            attempt_began = now
            remaining_s = until - now
            if error.code == "lock-lost" or remaining_s <= 0:
                raise
            if now - warned_at >= WARN_EVERY_S:
                warned_at = now
                text = f"{error}. Retrying for up to {remaining_s:.0f} s"
                if not roll.settings.no_confirm:
                    text += f". {HOW_TO_END}"
                roll.report.warn(text, code=error.code)
        roll.clock.sleep(RETRY_S)
