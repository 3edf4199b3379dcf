"""Several works at the same time, each with a thread of its own."""

import os
import signal
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import Interrupted
from kafka_rolling_restart.parallel import call_in_thread


def sleeping(clock: Clock, name: str, seconds: float) -> str:
    clock.sleep(seconds)
    return name.upper()


def failing(error: BaseException) -> str:
    raise error


def test_hanging_worker_does_not_block_the_others() -> None:
    clock, until, told = Clock(), threading.Event(), list[str]()

    def hang() -> None:
        until.wait(20)  # a host that does not answer
        told.append("hung")

    def go_on() -> None:
        clock.sleep(0.02)
        told.append("went on")
        until.set()

    clock.concurrently({"a": hang, "b": go_on})
    assert told == ["went on", "hung"]


def test_each_worker_keeps_its_own_result_or_exception() -> None:
    began = time.monotonic()
    clock = Clock()
    ended = clock.concurrently(
        {"a": partial(sleeping, clock, "a", 0.1), "b": partial(failing, ValueError("no"))}
    )
    assert ended["a"]() == "A" and time.monotonic() - began >= 0.1
    with pytest.raises(ValueError, match="no"):
        ended["b"]()


def test_repeating_call_stops_when_its_block_exits() -> None:
    heard, three = list[float](), threading.Event()

    def hear(seconds: float) -> None:
        heard.append(seconds)
        if len(heard) >= 3:
            three.set()

    with Clock().repeating(0.01, hear):
        assert three.wait(30)
    count = len(heard)
    threading.Event().wait(0.1)
    assert heard == sorted(heard) and len(heard) <= count + 1


def test_signal_cancels_workers_at_next_sleep() -> None:
    clock, told, returned = Clock(), list[str](), threading.Event()

    def telling() -> None:
        told.append("began")
        threading.Timer(0.02, partial(os.kill, os.getpid(), signal.SIGUSR1)).start()
        returned.wait(20)  # such as a task of a user
        clock.sleep(0)
        told.append("went on")

    def interrupt(number: int, _frame: object) -> None:
        raise Interrupted(number, "SIGUSR1")

    before = signal.signal(signal.SIGUSR1, interrupt)
    try:
        began = time.monotonic()
        with pytest.raises(Interrupted):
            clock.concurrently({"a": telling, "b": partial(sleeping, clock, "b", 20.0)})
        assert time.monotonic() - began < 10
    finally:
        returned.set()
        signal.signal(signal.SIGUSR1, before)
    time.sleep(0.1)
    assert told == ["began"]


def test_no_worker_runs_if_threads_cannot_be_created() -> None:
    told: list[str] = []

    usual = threading.stack_size(1 << 46)  # no system gives a thread so much
    try:
        with pytest.raises(RuntimeError):
            Clock().concurrently({one: partial(told.append, one) for one in ("a", "b")})
    finally:
        threading.stack_size(usual)
    assert told == []


def test_cancelling_workers_does_not_affect_other_sleeping_threads() -> None:
    """Such as one that starts what is down at a defect, or reads metrics for the last look."""
    clock = Clock()
    with pytest.raises(ZeroDivisionError):
        clock.concurrently(Failing({"a": time.monotonic}))
    call_in_thread(partial(clock.sleep, 0.01))


class Failing(dict[str, Callable[[], float]]):
    """Works with a defect, which is raised on the main thread."""

    def items(self) -> Any:
        raise ZeroDivisionError
