"""The simulation's only clock. All events run inside its sleep().

The tool's threads are greenlets on this clock. Only one runs at a time, until it sleeps or waits,
so every run of a schedule is deterministic.
"""

import threading
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping
from concurrent.futures import ALL_COMPLETED, Future
from contextlib import contextmanager
from functools import partial
from heapq import heappop, heappush
from itertools import count
from typing import Any, TypeVar

from greenlet import getcurrent, greenlet

from kafka_rolling_restart.parallel import Threads
from tests.support.strict import StrictAttributes

REQUEST_TIMEOUT_S = 10.0  # the timeout of a request to an unresponsive ZooKeeper or JVM
SIMULATION_TIMEOUT_S = 200_000.0
FOREVER = 1e9
# Adding a shorter delay to the clock's time may have no effect, because of float rounding.
MIN_DELAY_S = 0.001

K = TypeVar("K", bound=Hashable)
V = TypeVar("V")


class Killed(BaseException):
    """The tool's process was killed (SIGKILL), so none of its code runs any more."""


class SimulationTimeout(BaseException):
    """The tool was still running at `SIMULATION_TIMEOUT_S`."""


class SimulatedThread(Future[V]):
    """A thread, and its result. `result` waits on the simulated clock."""

    def __init__(self, clock: "WorldClock", call: Callable[[], V]) -> None:
        super().__init__()
        self.clock = clock
        self.call = call
        self.worker: Worker | None = None  # from when it first runs

    def result(self, timeout: float | None = None) -> V:
        self.clock.wait([self], timeout)
        return super().result(0)


class Worker(greenlet):
    """A greenlet that runs one thread after another. A new greenlet for each thread would add
    over a tenth to a simulation's time."""

    thread: SimulatedThread[Any] | None = None

    def run(self) -> None:
        while True:
            self.thread.clock.run_thread(self.thread)
            self.thread = None
            IDLE.workers.append(self)
            self.parent.switch()


class IdleWorkers(threading.local):
    """A greenlet belongs to the real thread that made it."""

    def __init__(self) -> None:
        self.workers: list[Worker] = []


IDLE = IdleWorkers()


class SimulatedLock:
    """A lock that the tool's threads wait for on this clock."""

    def __init__(self, clock: "WorldClock") -> None:
        self._clock = clock
        self._owner: greenlet | None = None
        self._depth = 0
        self._freed: Future[None] = Future()

    def acquire(self, timeout: float = SIMULATION_TIMEOUT_S) -> bool:
        until = self._clock.now() + timeout
        while self._depth and self._owner is not getcurrent():
            if self._clock.now() >= until:
                return False
            self._clock.wait([self._freed], until - self._clock.now())
        self._owner = getcurrent()
        self._depth = self._depth + 1
        return True

    def release(self) -> None:
        self._depth -= 1
        if not self._depth:
            freed = self._freed
            self._freed = Future()
            freed.set_result(None)

    def __enter__(self) -> None:
        self.acquire()

    def __exit__(self, *_error: object) -> None:
        self.release()


def _completions_needed(pending: int, total: int, return_when: str) -> int:
    """Return how many more futures must complete before `WorldClock.wait` returns."""
    if return_when == ALL_COMPLETED:
        return pending
    return 1 if pending and pending == total else 0


class WorldClock(StrictAttributes, Threads):
    """A clock that advances only in sleep(), and runs events in order as they fall due."""

    def __init__(self) -> None:
        self.no_threads: Callable[[], str] = str  # returns why no thread can be started, or ""
        self.time = 1000.0
        self.is_killed = False  # the tool was killed, so its calls to this clock raise `Killed`
        self.suspended_until = 0.0  # all of the tool's threads are suspended until then
        self._events: list[tuple[float, int, Callable[[], None]]] = []
        self._numbers = count()  # for the events, so that simultaneous ones run in order
        # in the order of their starts, because the order of a set differs from run to run
        self._threads: dict[SimulatedThread[Any], None] = {}

    def now(self) -> float:
        if self.is_killed:
            raise Killed
        return self.time

    def sleep(self, seconds: float) -> None:
        if self.is_killed:
            raise Killed
        if thread := self._current_thread():
            self.call_later(max(seconds, 0), partial(self._resume, thread))
            self._pause(thread)
        else:
            self._run_events_until(self.time + max(seconds, 0), lambda: False)

    def call_later(self, seconds: float, event: Callable[[], None]) -> None:
        heappush(self._events, (self.time + seconds, next(self._numbers), event))

    def suspend_tool(self, seconds: float) -> None:
        """Suspend the whole tool while time passes, as if its machine were asleep."""
        self.suspended_until = max(self.suspended_until, self.time + seconds)
        self.sleep(seconds)

    def _run_events_until(self, until: float, is_done: Callable[[], bool]) -> None:
        """Run the scheduled events up to ``until``, or until ``is_done`` returns true.

        Only the tool's main thread calls this.
        """
        while not is_done():
            if not self._events or self._events[0][0] > until:
                self.time = max(until, self.time)
                break
            at, _, event = heappop(self._events)
            if at > self.time:  # most events are due at once, and `StrictAttributes` is slow
                self.time = at
            event()
        if self.time > SIMULATION_TIMEOUT_S:
            raise SimulationTimeout

    # Threads

    def lock(self) -> SimulatedLock:
        return SimulatedLock(self)

    def start_thread(self, call: Callable[[], V]) -> "Future[V]":
        if reason := self.no_threads():
            raise RuntimeError(reason)
        thread = SimulatedThread(self, call)
        self._threads[thread] = None
        self.call_later(0, partial(self._resume, thread))
        return thread

    def run_thread(self, thread: SimulatedThread[V]) -> None:
        """Make a thread's call. Only its `Worker` calls this."""
        try:
            thread.set_result(thread.call())
        except BaseException as error:
            thread.set_exception(error)
        finally:
            self._threads.pop(thread, None)

    def _current_thread(self) -> SimulatedThread[Any] | None:
        """Return the thread that is running, or None for the tool's main thread."""
        thread = getattr(getcurrent(), "thread", None)
        return thread if thread in self._threads else None

    def wait(
        self,
        futures: "Collection[Future[V]]",
        limit: float | None = None,
        return_when: str = ALL_COMPLETED,
    ) -> "tuple[set[Future[V]], set[Future[V]]]":
        if self.is_killed:
            raise Killed
        futures = set(futures)
        pending = [future for future in futures if not future.done()]
        needed = _completions_needed(len(pending), len(futures), return_when)
        thread = self._current_thread()
        until = self.time + (SIMULATION_TIMEOUT_S if limit is None else max(limit, 0.0))
        is_paused = bool(needed) and thread is not None

        def wake() -> None:
            nonlocal is_paused
            if is_paused:
                is_paused = False
                self._resume(thread)

        def on_future_done(_future: "Future[V]") -> None:
            nonlocal needed
            needed -= 1
            if not needed and is_paused:
                self.call_later(0, wake)

        if needed:
            for future in pending:
                future.add_done_callback(on_future_done)
        if thread is None:
            self._run_events_until(until, lambda: needed <= 0)
        elif is_paused:
            self.call_later(until - self.time, wake)
            self._pause(thread)
        done = {future for future in futures if future.done()}
        return done, futures - done

    def _resume(self, thread: SimulatedThread[Any]) -> None:
        """Run a thread until it pauses or exits. If the tool is suspended, run it afterwards."""
        remaining_s = self.suspended_until - self.time
        if remaining_s > MIN_DELAY_S:
            self.call_later(remaining_s, partial(self._resume, thread))
        elif thread in self._threads:
            if thread.worker is None:
                thread.worker = IDLE.workers.pop() if IDLE.workers else Worker()
                thread.worker.thread = thread
            # Usually the main thread. But the garbage collector releases the lock of an abandoned
            # world, and so runs that world's clock, inside any thread of a later one.
            thread.worker.parent = getcurrent()
            thread.worker.switch()

    def _pause(self, thread: SimulatedThread[Any]) -> None:
        thread.worker.parent.switch()

    def end_threads(self, threads: Collection[Future[Any]] | None = None) -> None:
        """Kill these threads, or all threads, wherever they are paused."""
        was_killed = self.is_killed
        self.is_killed = True
        for thread in list(self._threads if threads is None else threads):
            if thread in self._threads and thread.worker is not None:
                thread.worker.parent = getcurrent()  # control returns here when the thread exits
                thread.worker.throw(Killed)
            self._threads.pop(thread, None)
        self.is_killed = was_killed

    def concurrently(self, works: Mapping[K, Callable[[], V]]) -> dict[K, Callable[[], V]]:
        if reason := self.no_threads():
            raise RuntimeError(reason)
        futures = {key: self.start_thread(work) for key, work in works.items()}
        try:
            self.wait(futures.values())
        except BaseException:
            self.end_threads(futures.values())
            raise
        return {key: future.result for key, future in futures.items()}

    @contextmanager
    def repeating(
        self, every: float, call: Callable[[float], None], is_needed: bool = False
    ) -> Iterator[None]:
        began = self.time

        def work() -> None:
            while True:
                self.sleep(every)
                call(self.now() - began)

        threads = [self.start_thread(work)] if is_needed or not self.no_threads() else []
        try:
            yield
        finally:
            self.end_threads(threads)
