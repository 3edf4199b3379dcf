"""Calls on other threads. All are daemons: a silent host cannot delay the end of the process."""

import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Hashable, Mapping
from concurrent.futures import ALL_COMPLETED, Future, wait
from contextlib import suppress
from typing import Any, TypeVar

K = TypeVar("K", bound=Hashable)
V = TypeVar("V")


class CallTimedOut(Exception):
    """A call did not return within its limit; its thread continues."""


class Threads:
    """Starts threads and waits for them. Code that is given a clock uses the clock for this, so
    that a simulation can control time by overriding the first four methods."""

    def now(self) -> float:
        """Return the time (s) that limits are compared with."""
        return time.monotonic()

    def start_thread(self, call: Callable[[], V]) -> "Future[V]":
        """Make a call on its own thread. Raises `RuntimeError` if there are no more threads."""
        future: Future[V] = Future()
        threading.Thread(target=_call_into_future, args=(call, future), daemon=True).start()
        return future

    def wait(
        self,
        futures: "Collection[Future[V]]",
        limit: float | None = None,
        return_when: str = ALL_COMPLETED,
    ) -> "tuple[set[Future[V]], set[Future[V]]]":
        """Wait for ``limit`` s at most, as `concurrent.futures.wait` does."""
        return wait(futures, limit, return_when)

    def lock(self) -> Any:
        """Return a reentrant lock."""
        return threading.RLock()

    def in_background(self, call: Callable[[], V]) -> "Future[V]":
        """Make a call on a thread of its own, or on this one if this machine has no more threads: a
        broker that is down must be started, even if everything else waits."""
        try:
            return self.start_thread(call)
        except RuntimeError:
            future: Future[V] = Future()
            _call_into_future(call, future)
            return future

    def in_parallel(
        self, calls: Mapping[K, Callable[[], V]], workers: int = 64, limit: float | None = None
    ) -> dict[K, V]:
        """Make all the calls, at most ``workers`` at a time; the first exception that a call raises
        is raised here.

        With a ``limit`` (s), calls that have not returned by then are missing from the result, and
        calls that have not begun by then are never made.
        """
        until = None if limit is None else self.now() + limit  # many threads take long to start
        futures: dict[K, Future[V]] = {key: Future() for key in calls}
        waiting = deque(calls)

        def work() -> None:
            with suppress(IndexError):  # no call remains
                while True:
                    key = waiting.popleft()
                    _call_into_future(calls[key], futures[key])

        try:
            if calls:
                self.in_background(work)
            with suppress(RuntimeError):  # no more threads: the present ones make all calls
                for _ in range(1, min(workers, len(calls))):
                    self.start_thread(work)
            remaining = None if until is None else max(until - self.now(), 0.0)
            self.wait(futures.values(), remaining)
        finally:
            waiting.clear()
        return {key: future.result() for key, future in futures.items() if future.done()}

    def call_in_thread(self, call: Callable[[], V], limit: float | None = None) -> V:
        """Return the result of a call on another thread, so that a signal can end the wait: it
        could not interrupt a slow name look-up.

        Raises what the call raises, and `CallTimedOut` if it has not returned after ``limit`` s.
        """
        returned = self.in_parallel({None: call}, limit=limit)
        if None not in returned:
            raise CallTimedOut(f"no response within {limit:g} s")
        return returned[None]


def _call_into_future(call: Callable[[], V], future: "Future[V]") -> None:
    try:
        future.set_result(call())
    except BaseException as error:
        future.set_exception(error)


# for code that gets no clock: everything that uses the network, the terminal and files
THREADS = Threads()
start_thread = THREADS.start_thread
in_background = THREADS.in_background
in_parallel = THREADS.in_parallel
call_in_thread = THREADS.call_in_thread
