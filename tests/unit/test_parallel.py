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
    go = threading.Event()
    call = in_background(lambda: go.wait(10))
    assert not call.done()
    go.set()
    assert call.result(10) is True
    with pytest.raises(ZeroDivisionError):
        in_background(lambda: 1 / 0).result(10)


def test_parallel_calls_that_time_out_are_omitted() -> None:
    never = threading.Event()
    assert in_parallel({1: lambda: "one", 2: lambda: never.wait(60)}, limit=0.2) == {1: "one"}
    never.set()


def test_call_in_thread_times_out_without_waiting_for_the_call() -> None:
    never = threading.Event()
    with pytest.raises(CallTimedOut, match="no response within 0.1 s"):
        call_in_thread(lambda: never.wait(60), 0.1)
    never.set()
    assert call_in_thread(lambda: "one", 10) == "one"
    with pytest.raises(ZeroDivisionError):
        call_in_thread(lambda: 1 / 0)


def test_calls_that_have_not_begun_at_the_limit_are_never_made() -> None:
    over, made = threading.Event(), list[int]()

    def call(number: int) -> None:
        made.append(number)
        over.wait(30)

    assert in_parallel({one: partial(call, one) for one in range(9)}, workers=3, limit=0.2) == {}
    over.set()
    threading.Event().wait(0.2)
    assert made == [0, 1, 2]


def test_time_limit_includes_thread_startup() -> None:
    now, limits = [0.0], list[float]()

    class Slow(Threads):
        def now(self):
            return now[0]

        def start_thread(self, call):
            now[0] += 1.0

        def wait(self, futures, limit=None, return_when=""):
            limits.append(limit)

    for limit in (5.0, 2.0):
        Slow().in_parallel({one: threading.get_ident for one in range(3)}, limit=limit)
    assert limits == [2.0, 0.0]


def test_calls_run_inline_if_threads_cannot_be_created(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def no_more(*_args: object, **_options: object) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr("kafka_rolling_restart.parallel.threading.Thread", no_more)
    with pytest.raises(RuntimeError):
        start_thread(threading.get_ident)
    here = threading.get_ident()
    assert in_background(threading.get_ident).result() == here
    assert in_parallel(dict.fromkeys(range(3), threading.get_ident)) == dict.fromkeys(
        range(3), here
    )
    with Clock().repeating(0.01, lambda _seconds: None):
        pass
