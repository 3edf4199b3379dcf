"""The clock of a run, which tests replace."""

import threading
import time
from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import TypeVar

from kafka_rolling_restart.local_system import seconds_including_sleep
from kafka_rolling_restart.parallel import Threads

K = TypeVar("K", bound=Hashable)
V = TypeVar("V")


class RunIsOver(BaseException):
    """Ends a thread of `Clock.concurrently` when the run is over."""


class Clock(Threads):
    """Monotonic seconds, sleep, and concurrent calls that may sleep. Wall time decides nothing.
    Tests use other clocks, whose time they control.

    The seconds also count while the machine is suspended, unlike `time.monotonic`: an
    observation from before a suspension is old after it. If a hypervisor stops a whole virtual
    machine, no clock in it shows that.
    """

    def __init__(self) -> None:
        self._thread = threading.local()  # its ``is_over`` ends the work of a thread

    def now(self) -> float:
        return seconds_including_sleep()

    def sleep(self, seconds: float) -> None:
        is_over = getattr(self._thread, "is_over", None)
        if is_over is None:
            time.sleep(max(seconds, 0))
        elif is_over.wait(max(seconds, 0)):
            raise RunIsOver

    @contextmanager
    def repeating(
        self, every: float, call: Callable[[float], None], is_needed: bool = False
    ) -> Iterator[None]:
        """Make a call every ``every`` s on another thread while the block runs. Its argument is the
        number of seconds since the block began.

        If no thread can be started, the block runs without the calls. If they are needed
        (``is_needed``), `RuntimeError` is raised instead, before the block begins.
        """
        ended = threading.Event()
        began = time.monotonic()

        def work() -> None:
            while not ended.wait(every):
                call(time.monotonic() - began)

        try:
            self.start_thread(work)
        except RuntimeError:
            if is_needed:
                raise
        try:
            yield
        finally:
            ended.set()

    def concurrently(self, works: Mapping[K, Callable[[], V]]) -> dict[K, Callable[[], V]]:
        """Do each work on a thread of its own: a silent host does not delay the others.

        Returns a call for each work, which returns its result, or raises what it raised. A signal
        that ends the run is raised immediately on the main thread, and ends each work at its next
        sleep. Raises `RuntimeError` if this machine has no more threads: no work has begun then.
        """
        may_begin = threading.Event()
        is_over = threading.Event()

        def do(work: Callable[[], V]) -> V:
            self._thread.is_over = is_over
            may_begin.wait()
            self.sleep(0)  # the run may be over already
            return work()

        try:
            futures = {key: self.start_thread(partial(do, work)) for key, work in works.items()}
            may_begin.set()
            self.wait(futures.values())
        except BaseException:
            is_over.set()
            raise
        finally:
            may_begin.set()
        return {key: future.result for key, future in futures.items()}
