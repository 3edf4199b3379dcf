"""SIGINT, SIGTERM, SIGHUP and SIGQUIT end the run: immediately, or, if this run has stopped a
broker, when the broker is back."""

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from types import FrameType
from typing import Any, cast

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import Interrupted

OBEYED = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)
# While a broker is down, none of these may stop or end this process: Ctrl-Z, use of the terminal in
# the background (also by a task's child), a timer that a task left behind. The programs of a task
# inherit IGNORED, but not the others: their own alarms must still end them.
IGNORED = (signal.SIGTSTP, signal.SIGTTIN, signal.SIGTTOU)
LEFT_BEHIND = (signal.SIGALRM, signal.SIGVTALRM, signal.SIGPROF, signal.SIGUSR1, signal.SIGUSR2)
# wakes the main thread; it is ignored by default
WAKE_SIGNAL = signal.SIGURG
# Signals that follow each other more quickly count as one: a key that is held down or pressed
# twice, a terminal that closes (its shell and the kernel send SIGHUP).
SILENCE_S = 1.0
KEY = "q"  # the key that ends the run


def _restore_handlers() -> None:
    """Let a task end the processes that it has forked. Ctrl-C goes to all of them, and must not end
    them: the task may be waiting for their work while a broker is down."""
    handler = signal.getsignal(signal.SIGTERM)
    if isinstance(getattr(handler, "__self__", None), Signals):
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


os.register_at_fork(after_in_child=_restore_handlers)


class Signals:
    """Raises `Interrupted` for a signal: immediately, or at the end of the critical section.

    ``announce`` is called with the name of the first signal that must wait; it must be safe in a
    signal handler. If a task has swallowed `Interrupted` (bare except), the next `obey` raises it
    again.
    """

    def __init__(self, announce: Callable[[str], None], clock: Clock) -> None:
        self._announce = announce
        self._clock = clock
        self._critical = False
        self._is_ending = False
        self._pending: int | None = None
        self._is_by_key = False
        self._last_signal_at: float | None = None  # when the last signal other than SIGHUP came
        self._handlers: dict[signal.Signals, Any] = {}
        self.signal_came_too_late = False  # a signal came when the run was already ending

    def listen(self) -> None:
        """Install the handlers, but a signal that was already ignored (nohup) stays ignored."""
        for number in OBEYED:
            is_ignored = signal.getsignal(number) is signal.SIG_IGN
            self._handlers[number] = signal.SIG_IGN if is_ignored else self.handle
        self.reinstall_handlers()

    def reinstall_handlers(self) -> None:
        """Install the handlers again: a task may have replaced them. Only a task on the main thread
        can do that."""
        if threading.current_thread() is not threading.main_thread():
            return
        for number, handler in self._handlers.items():
            signal.signal(number, handler)
        signal.signal(WAKE_SIGNAL, self._wake)
        # The caller or a task may have ignored SIGCHLD. Every child would then seem to exit with 0.
        if signal.getsignal(signal.SIGCHLD) is signal.SIG_IGN:
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        if self._critical:
            _ignore_disruptive_signals()

    def handle(self, number: int, _frame: FrameType | None = None) -> None:
        """Raise `Interrupted`, but in the critical section only for the second signal. A SIGHUP
        counts neither as the first nor as the second."""
        if self._is_ending:
            self.signal_came_too_late = True
            return  # the run is already ending: its last lines must be complete
        is_new = self._pending is None
        previous_at = self._last_signal_at
        self._pending = self._pending or number
        # whoever sends SIGHUP has not read the announcement of what a second signal does
        if number != signal.SIGHUP:
            self._last_signal_at = self._clock.now()
            is_new = previous_at is None
        if not self._critical:
            self.obey()  # the first signal, if two came
        elif is_new:
            self._announce(signal.Signals(number).name)
        elif number != signal.SIGHUP and self._clock.now() - (previous_at or 0.0) >= SILENCE_S:
            self._raise(number)

    def request_end(self) -> None:
        """End the run like a first Ctrl-C, from any thread. This does not count as a signal: the
        next one is the first, and leaves no broker down."""
        if self._pending is not None or self._is_ending:
            return
        self._pending = signal.SIGINT
        self._is_by_key = True
        signal.pthread_kill(cast(int, threading.main_thread().ident), WAKE_SIGNAL)

    def _wake(self, _number: int, _frame: FrameType | None) -> None:
        """End the run as another thread has requested, or announce that it ends later. This runs on
        the main thread: only there is it certain whether a stop has begun."""
        if not self._critical:
            self.obey()
        elif self._is_by_key and not self._is_ending:
            self._announce(KEY)

    def stop_within(self, handing_over: Callable[[], AbstractContextManager[None]]) -> None:
        """Hand over the terminal before Ctrl-Z suspends the run, unless Ctrl-Z is ignored."""
        if signal.getsignal(signal.SIGTSTP) is not signal.SIG_DFL:
            return

        def stop(number: int, _frame: FrameType | None) -> None:
            with handing_over():
                signal.signal(number, signal.SIG_DFL)
                os.kill(os.getpid(), number)  # returns when the process continues
                signal.signal(number, stop)

        signal.signal(signal.SIGTSTP, stop)

    @contextmanager
    def deferred(self) -> Iterator[None]:
        """Obey an earlier signal; then let the first signal wait until the block has ended."""
        self.reinstall_handlers()
        self.obey()
        self._critical = True
        before = _ignore_disruptive_signals()
        try:
            yield
        except BaseException:
            self._is_ending = True  # a signal must not replace this error
            raise
        finally:
            self._critical = False
            for number, handler in before.items():
                signal.signal(number, handler)
        self.obey()

    @property
    def has_pending(self) -> bool:
        return self._pending is not None

    def obey(self) -> None:
        """Raise `Interrupted` for a signal that had to wait or was swallowed."""
        if self._pending is not None and not self._is_ending:
            if self._is_by_key:
                raise Interrupted(self._pending, f"the key {KEY}")
            self._raise(self._pending)

    def ignore_further(self) -> None:
        """Ignore further signals, so that the last lines are complete."""
        self._is_ending = True

    def forget_late_signals(self) -> None:
        self.signal_came_too_late = False

    def _raise(self, number: int) -> None:
        raise Interrupted(number, signal.Signals(number).name)


def _ignore_disruptive_signals() -> dict[signal.Signals, Any]:
    """Ignore signals that must not stop or end this process; return their previous handlers."""
    before = {number: signal.signal(number, signal.SIG_IGN) for number in IGNORED}
    return before | {number: signal.signal(number, lambda *_: None) for number in LEFT_BEHIND}
