"""Detect unit tests that sleep for too long."""

import sys
import threading
import time

import pytest

LONGEST_SLEEP_S = 0.1


class Sleeps:
    """Hears each ``time.sleep`` of this process (since Python 3.13), for as long as it lives."""

    def __init__(self) -> None:
        self._too_long: list[tuple[float, float]] = []  # how long, and when it is over
        self._left_behind: set[int] = set()
        sys.addaudithook(self._hear)

    def begin(self) -> None:
        """Forget earlier tests, and what their threads still do."""
        main = threading.main_thread()
        self._left_behind = {one.ident or 0 for one in threading.enumerate() if one is not main}
        self._too_long = []

    def check(self) -> None:
        """Fail the test that slept for too long since `begin`. A thread that still sleeps has not
        held it up."""
        now = time.monotonic()
        too_long = [seconds for seconds, end in self._too_long if end <= now]
        self._too_long = []
        if too_long:
            pytest.fail(
                f"this test called time.sleep for {max(too_long):g} s, and may for "
                f"{LONGEST_SLEEP_S:g} s at most: hand in a clock, or a shorter limit",
                pytrace=False,
            )

    def _hear(self, event: str, arguments: tuple[float, ...]) -> None:
        if (
            event == "time.sleep"
            and arguments[0] > LONGEST_SLEEP_S
            and threading.get_ident() not in self._left_behind
        ):
            self._too_long.append((arguments[0], time.monotonic() + arguments[0]))
