import threading
from functools import partial

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.parallel import (
    CallTimedOut,
    Threads,
    call_in_thread,
    in_background,
    in_parallel,
    start_thread,
)


def test_background_call_does_not_block_and_raises_from_result() -> None:
    unblock = threading.Event()
    future = in_background(lambda: unblock.wait(timeout=10))
    assert not future.done()

    unblock.set()
    assert future.result(timeout=10) is True

    with pytest.raises(ZeroDivisionError):
        in_background(lambda: 1 / 0).result(timeout=10)


def test_parallel_calls_that_time_out_are_omitted() -> None:
    unblock = threading.Event()
    assert in_parallel({1: lambda: "one", 2: lambda: unblock.wait(timeout=60)}, limit=0.2) == {
        1: "one"
    }
    unblock.set()


def test_call_in_thread_times_out_without_waiting_for_the_call() -> None:
    unblock = threading.Event()
    with pytest.raises(CallTimedOut, match="no response within 0.1 s"):
        call_in_thread(lambda: unblock.wait(timeout=60), limit=0.1)
    unblock.set()


def test_call_in_thread_passes_on_the_result_or_exception() -> None:
    assert call_in_thread(lambda: "one", limit=10) == "one"

    with pytest.raises(ZeroDivisionError):
        call_in_thread(lambda: 1 / 0)


def test_calls_that_have_not_begun_at_the_limit_are_never_made() -> None:
    """The first three calls block all three workers until after the time limit."""
    unblock = threading.Event()
    started_calls: list[int] = []

    def call(number: int) -> None:
        started_calls.append(number)
        unblock.wait(timeout=30)

    assert (
        in_parallel({number: partial(call, number) for number in range(9)}, workers=3, limit=0.2)
        == {}
    )

    unblock.set()
    threading.Event().wait(timeout=0.2)  # time for a freed worker to wrongly begin a call
    assert started_calls == [0, 1, 2]


def test_time_limit_includes_thread_startup() -> None:
    wait_limits: list[float] = []

    class SlowStartingThreads(Threads):
        elapsed_s = 0.0

        def now(self):
            return self.elapsed_s

        def start_thread(self, call):
            self.elapsed_s += 1.0

        def wait(self, futures, limit=None, return_when=""):
            wait_limits.append(limit)

    calls = dict.fromkeys(range(3), threading.get_ident)
    SlowStartingThreads().in_parallel(calls, limit=5.0)
    SlowStartingThreads().in_parallel(calls, limit=2.0)

    # Starting the three threads uses up 3 s of each limit.
    assert wait_limits == [2.0, 0.0]


def test_calls_run_inline_if_threads_cannot_be_created(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def fail_to_create_thread(*_args: object, **_options: object) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr("kafka_rolling_restart.parallel.threading.Thread", fail_to_create_thread)
    with pytest.raises(RuntimeError):
        start_thread(threading.get_ident)

    current_thread = threading.get_ident()
    assert in_background(threading.get_ident).result() == current_thread

    calls = dict.fromkeys(range(3), threading.get_ident)
    assert in_parallel(calls) == dict.fromkeys(calls, current_thread)

    # A repeating call must not raise either.
    with Clock().repeating(0.01, lambda _seconds: None):
        pass
