"""The one clock of the simulation: whatever happens happens in its sleep().

The threads of the tool are greenlets on this clock. Only one runs at any time, and it runs until it
sleeps or waits, so a schedule is the same each time.
"""

from collections.abc import Callable, Collection, Hashable, Iterator, Mapping
from concurrent.futures import ALL_COMPLETED, Future
from contextlib import contextmanager
from functools import partial
from heapq import heappop, heappush
from typing import Any, TypeVar

from greenlet import getcurrent, greenlet

from kafka_rolling_restart.parallel import Threads

QUESTION_S = 10.0  # how long one waits for a ZooKeeper or a JVM that does not answer
ENDLESS_S = 200_000.0
FOREVER = 1e9
SHORT_S = 0.001  # less may be nothing to a clock

K = TypeVar("K", bound=Hashable)
V = TypeVar("V")


class Killed(BaseException):
    """The tool's process was killed (SIGKILL): nothing of it runs any more."""


class Endless(BaseException):
    """The tool did not end."""


class Call(Future[V]):
    """What a thread returns; who asks for it waits on the clock of the simulation."""

    clock: "WorldClock"

    def result(self, timeout: float | None = None) -> V:
        self.clock.wait([self], timeout)
        return super().result(0)


class Turn:
    """A lock that the tool's threads wait for on this clock."""

    def __init__(self, clock: "WorldClock") -> None:
        self._clock = clock
        self._owner: greenlet | None = None
        self._depth = 0
        self._freed: Future[None] = Future()

    def acquire(self, timeout: float = ENDLESS_S) -> bool:
        until = self._clock.now() + timeout
        while self._depth and self._owner is not getcurrent():
            if self._clock.now() >= until:
                return False
            self._clock.wait([self._freed], until - self._clock.now())
        self._owner, self._depth = getcurrent(), self._depth + 1
        return True

    def release(self) -> None:
        self._depth -= 1
        if not self._depth:
            freed, self._freed = self._freed, Future()
            freed.set_result(None)

    def __enter__(self) -> None:
        self.acquire()

    def __exit__(self, *_error: object) -> None:
        self.release()


class WorldClock(Threads):
    """Time that passes only in sleep(); what was planned for a time happens when it comes, in its
    order."""

    def __init__(self) -> None:
        self.no_threads: Callable[[], str] = str  # says why there can be none now, if so
        self.time = 1000.0
        self.is_killed = False  # the tool: whatever it does now raises
        self.stands_still_until = 0.0  # the tool, with all of its threads
        self._planned: list[tuple[float, int, Callable[[], None]]] = []
        self._count = 0
        self._threads: set[greenlet] = set()

    def now(self) -> float:
        if self.is_killed:
            raise Killed
        return self.time

    def sleep(self, seconds: float) -> None:
        if self.is_killed:
            raise Killed
        thread = getcurrent()
        if thread in self._threads:
            self.plan(max(seconds, 0), partial(self._resume, thread))
            self._pause(thread)
        else:
            self._pass_until(self.time + max(seconds, 0), lambda: False)

    def plan(self, seconds: float, event: Callable[[], None]) -> None:
        self._count += 1
        heappush(self._planned, (self.time + seconds, self._count, event))

    def stand_still(self, seconds: float) -> None:
        """Let the time pass in which nothing of the tool runs, as on a machine that sleeps."""
        self.stands_still_until = max(self.stands_still_until, self.time + seconds)
        self.sleep(seconds)

    def _pass_until(self, until: float, is_enough: Callable[[], bool]) -> None:
        """Let happen what is planned until then, or until that is enough. Only the tool's main
        thread does so."""
        while not is_enough():
            if not self._planned or self._planned[0][0] > until:
                self.time = max(until, self.time)
                break
            at, _, event = heappop(self._planned)
            self.time = max(at, self.time)
            event()
        if self.time > ENDLESS_S:
            raise Endless

    # Threads

    def lock(self) -> Turn:
        return Turn(self)

    def start_thread(self, call: Callable[[], V]) -> "Future[V]":
        if why := self.no_threads():
            raise RuntimeError(why)
        ending: Call[V] = Call()
        ending.clock = self

        def work() -> None:
            try:
                ending.set_result(call())
            except BaseException as error:
                ending.set_exception(error)
            finally:
                self._threads.discard(thread)

        thread = greenlet(work)
        while thread.parent is not None and thread.parent in self._threads:
            thread.parent = thread.parent.parent
        self._threads.add(thread)
        self.plan(0, partial(self._resume, thread))
        return ending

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
        needed = (
            len(pending) if return_when == ALL_COMPLETED else int(0 < len(pending) == len(futures))
        )
        thread, until = getcurrent(), self.time + (ENDLESS_S if limit is None else max(limit, 0.0))
        is_paused = bool(needed) and thread in self._threads

        def wake() -> None:
            nonlocal is_paused
            if is_paused:
                is_paused = False
                self._resume(thread)

        def count(_future: "Future[V]") -> None:
            nonlocal needed
            needed -= 1
            if not needed and is_paused:
                self.plan(0, wake)

        for future in pending if needed else ():
            future.add_done_callback(count)
        if thread not in self._threads:
            self._pass_until(until, lambda: needed <= 0)
        elif is_paused:
            self.plan(until - self.time, wake)
            self._pause(thread)
        done = {future for future in futures if future.done()}
        return done, futures - done

    def _resume(self, thread: greenlet) -> None:
        """Let a thread run until it pauses or ends, unless the tool stands still."""
        left = self.stands_still_until - self.time
        if left > SHORT_S:
            self.plan(left, partial(self._resume, thread))
        elif thread in self._threads:
            thread.switch()

    def _pause(self, thread: greenlet) -> None:
        assert thread.parent is not None
        thread.parent.switch()

    def end_threads(self, threads: Collection[greenlet] | None = None) -> None:
        """End these threads where they are, or all: they do nothing any more."""
        before, self.is_killed = self.is_killed, True
        for thread in list(self._threads if threads is None else threads):
            if thread in self._threads and thread:
                thread.parent = getcurrent()  # where it goes when it has ended
                thread.throw(Killed)
            self._threads.discard(thread)
        self.is_killed = before

    def concurrently(self, works: Mapping[K, Callable[[], V]]) -> dict[K, Callable[[], V]]:
        if why := self.no_threads():
            raise RuntimeError(why)
        before = set(self._threads)
        endings = {key: self.start_thread(work) for key, work in works.items()}
        ours = self._threads - before
        try:
            self.wait(endings.values())
        except BaseException:
            self.end_threads(ours)
            raise
        return {key: ending.result for key, ending in endings.items()}

    @contextmanager
    def repeating(
        self, every: float, call: Callable[[float], None], is_needed: bool = False
    ) -> Iterator[None]:
        began, before = self.time, set(self._threads)

        def work() -> None:
            while True:
                self.sleep(every)
                call(self.now() - began)

        ours: Any = ()
        if is_needed or not self.no_threads():
            self.start_thread(work)
            ours = self._threads - before
        try:
            yield
        finally:
            self.end_threads(ours)
