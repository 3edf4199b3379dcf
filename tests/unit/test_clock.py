"""The real clock runs workers concurrently, each on its own thread."""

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
from tests.simulation.clock import WorldClock


def sleep_then_upper_case(clock: Clock, name: str, seconds: float) -> str:
    clock.sleep(seconds)
    return name.upper()


def raise_error(error: BaseException) -> str:
    raise error


def test_hanging_worker_does_not_block_the_others() -> None:
    clock = Clock()
    other_worker_finished = threading.Event()
    events: list[str] = []

    def hang() -> None:
        other_worker_finished.wait(timeout=20)  # simulates a host that does not respond
        events.append("hung")

    def finish_quickly() -> None:
        clock.sleep(0.02)
        events.append("went on")
        other_worker_finished.set()

    clock.concurrently({"a": hang, "b": finish_quickly})

    assert events == ["went on", "hung"]


def test_each_worker_keeps_its_own_result_or_exception() -> None:
    started_at = time.monotonic()
    clock = Clock()
    results = clock.concurrently(
        {
            "a": partial(sleep_then_upper_case, clock, "a", seconds=0.1),
            "b": partial(raise_error, ValueError("no")),
        }
    )
    assert results["a"]() == "A"
    assert time.monotonic() - started_at >= 0.1

    with pytest.raises(ValueError, match="no"):
        results["b"]()


def test_repeating_call_stops_when_its_block_exits() -> None:
    call_times: list[float] = []
    called_three_times = threading.Event()

    def record_call(seconds: float) -> None:
        call_times.append(seconds)
        if len(call_times) >= 3:
            called_three_times.set()

    with Clock().repeating(every=0.01, call=record_call):
        assert called_three_times.wait(timeout=30)
    count_at_exit = len(call_times)
    threading.Event().wait(timeout=0.1)  # time for ten more calls, if they had not stopped

    assert call_times == sorted(call_times)
    assert len(call_times) <= count_at_exit + 1  # one call may already have been in progress


def test_signal_cancels_workers_at_next_sleep() -> None:
    """A signal interrupts the main thread while worker "a" is blocked and worker "b" sleeps.

    The main thread must not wait 20 s for them, and "a" must be cancelled when it next sleeps.
    """
    clock = Clock()
    events: list[str] = []
    unblock_worker = threading.Event()

    def blocking_worker() -> None:
        events.append("began")
        threading.Timer(0.02, partial(os.kill, os.getpid(), signal.SIGUSR1)).start()
        unblock_worker.wait(timeout=20)  # simulates a long-running user task
        clock.sleep(0)
        events.append("went on")

    def interrupt(number: int, _frame: object) -> None:
        raise Interrupted(number, "SIGUSR1")

    original_handler = signal.signal(signal.SIGUSR1, interrupt)
    try:
        started_at = time.monotonic()
        with pytest.raises(Interrupted):
            clock.concurrently(
                {
                    "a": blocking_worker,
                    "b": partial(sleep_then_upper_case, clock, "b", seconds=20.0),
                }
            )
        assert time.monotonic() - started_at < 10
    finally:
        unblock_worker.set()
        signal.signal(signal.SIGUSR1, original_handler)
    time.sleep(0.1)  # time for the worker to wrongly continue

    # Once unblocked, the worker was cancelled in clock.sleep(0), before it recorded "went on".
    assert events == ["began"]


def test_no_worker_runs_if_threads_cannot_be_created() -> None:
    events: list[str] = []

    original_stack_size = threading.stack_size(1 << 46)  # 64 TiB, which cannot be allocated
    try:
        with pytest.raises(RuntimeError):
            Clock().concurrently({name: partial(events.append, name) for name in ("a", "b")})
    finally:
        threading.stack_size(original_stack_size)

    assert events == []


def test_cancelling_workers_does_not_affect_other_sleeping_threads() -> None:
    """After the clock has cancelled its workers, a new thread can still sleep on it.

    The run needs such threads to start stopped brokers and to read the final metrics.
    """
    clock = Clock()
    # BrokenWorkerMap raises on the main thread, which makes the clock cancel its workers.
    with pytest.raises(ZeroDivisionError):
        clock.concurrently(BrokenWorkerMap({"a": time.monotonic}))

    call_in_thread(partial(clock.sleep, 0.01))  # must not raise


class BrokenWorkerMap(dict[str, Callable[[], float]]):
    """A mapping of workers that raises an internal error on the main thread."""

    def items(self) -> Any:
        raise ZeroDivisionError


def test_simulated_thread_survives_running_the_clock_of_an_abandoned_world() -> None:
    """The garbage collector does that when it releases the lock of a run that was refused."""
    abandoned = WorldClock()
    abandoned.start_thread(lambda: [abandoned.sleep(1) for _ in range(3)])
    abandoned.sleep(0.5)
    clock = WorldClock()

    thread = clock.start_thread(lambda: abandoned.sleep(1))
    clock.sleep(1)

    assert thread.done()
