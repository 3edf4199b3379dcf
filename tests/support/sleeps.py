"""Detect unit tests that sleep for too long."""

import sys
import threading
import time

import pytest

LONGEST_SLEEP_S = 0.1


class Sleeps:
    """Monitors ``time.sleep`` for the life of the process, with an audit hook (Python 3.13+)."""

    def __init__(self) -> None:
        self._too_long: list[tuple[float, float]] = []  # the duration and end time of each sleep
        self._leftover_threads: set[int] = set()
        sys.addaudithook(self._audit_hook)

    def begin(self) -> None:
        """Forget earlier tests, and ignore the threads that they left running."""
        main = threading.main_thread()
        self._leftover_threads = {
            thread.ident or 0 for thread in threading.enumerate() if thread is not main
        }
        self._too_long = []

    def check(self) -> None:
        """Fail the test if it slept for too long since `begin`.

        A thread that is still asleep has not delayed the test, and is ignored.
        """
        now = time.monotonic()
        too_long = [seconds for seconds, ends_at in self._too_long if ends_at <= now]
        self._too_long = []
        if too_long:
            pytest.fail(
                f"this test called time.sleep for {max(too_long):g} s, but the limit is "
                f"{LONGEST_SLEEP_S:g} s: inject a clock, or use a shorter timeout",
                pytrace=False,
            )

    def _audit_hook(self, event: str, arguments: tuple[float, ...]) -> None:
        if (
            event == "time.sleep"
            and arguments[0] > LONGEST_SLEEP_S
            and threading.get_ident() not in self._leftover_threads
        ):
            self._too_long.append((arguments[0], time.monotonic() + arguments[0]))
