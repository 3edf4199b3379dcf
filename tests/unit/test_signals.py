import os
import select
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import suppress

import pytest

from kafka_rolling_restart.errors import Interrupted
from kafka_rolling_restart.signals import OBEYED, WAKE_SIGNAL, Signals
from tests.simulation.clock import WorldClock


def make_signals() -> Signals:
    return Signals(announce=lambda _name: None, clock=WorldClock())


def test_signal_interrupts_at_once_outside_the_critical_section() -> None:
    signals = make_signals()
    with pytest.raises(Interrupted) as raised:
        signals.handle(signal.SIGTERM)
    assert raised.value.status == 128 + signal.SIGTERM


def test_signal_does_not_interrupt_once_further_signals_are_ignored() -> None:
    signals = make_signals()
    signals.ignore_further()
    signals.handle(signal.SIGINT)
    signals.obey()  # would raise Interrupted if the signal were pending


def test_forked_child_of_a_task_exits_on_sigterm_but_not_on_sigint() -> None:
    """A task forks a child, which reports through its exit code whether its handlers are right.

    SIGTERM must kill the child, so that the task can terminate it. Ctrl-C must not kill it, because
    the task may be waiting for its work.
    """
    original_handlers = {number: signal.getsignal(number) for number in OBEYED}
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    make_signals().listen()
    parent_sigint_handler = signal.getsignal(signal.SIGINT)

    try:
        pid = os.fork()
        if pid == 0:
            exits_on_sigterm = signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
            keeps_sigint_handler = signal.getsignal(signal.SIGINT) == parent_sigint_handler
            os._exit(0 if exits_on_sigterm and keeps_sigint_handler else 1)
        _pid, wait_status = os.waitpid(pid, 0)
        assert os.waitstatus_to_exitcode(wait_status) == 0
    finally:
        for number, handler in original_handlers.items():
            signal.signal(number, handler)


@pytest.mark.parametrize(
    ("events", "expected_announcements", "exit_code", "aborts_at_once"),
    [
        # SIGHUP comes from a closing terminal, so it does not count as one of the two signals.
        (["SIGHUP"], ["SIGHUP"], 129, False),
        (["SIGHUP", 0, "SIGHUP"], ["SIGHUP"], 129, False),
        (["SIGHUP", 60, "SIGHUP"], ["SIGHUP"], 129, False),
        (["SIGHUP", 0.5, "SIGINT"], ["SIGHUP", "SIGINT"], 129, False),
        (["SIGHUP", 60, "SIGTERM"], ["SIGHUP", "SIGTERM"], 129, False),
        # Signals less than 1 s apart count as one, because the key may bounce or be held down.
        (["SIGINT", 1, "SIGINT"], ["SIGINT"], 130, True),
        (["SIGINT", 0.9, "SIGINT", 0.9, "SIGINT"], ["SIGINT"], 130, False),
        (["SIGINT", 0.9, "SIGINT", 0.9, "SIGINT", 1, "SIGTERM"], ["SIGINT"], 143, True),
        # The q key does not count as a signal.
        (["q", 60, "q"], ["q"], 130, False),
        (["q", 5, "SIGINT"], ["q", "SIGINT"], 130, False),
        (["SIGTERM", 60, "q"], ["SIGTERM"], 143, False),
    ],
    ids=str,
)
def test_only_a_second_signal_ends_the_critical_section(
    events: list[str | float],
    expected_announcements: list[str],
    exit_code: int,
    aborts_at_once: bool,
) -> None:
    """Events arrive during deferred(), the critical section in which a broker is down.

    Each event is a signal, a press of the q key, or a number of seconds to wait. A first signal is
    only announced to the operator, and takes effect after the section. A second one aborts at once.
    The exit code is 129 for SIGHUP, 130 for SIGINT or q, and 143 for SIGTERM.
    """
    clock = WorldClock()
    announcements: list[str] = []
    completed_events = []
    signals = Signals(announce=announcements.append, clock=clock)

    try:
        with pytest.raises(Interrupted) as raised, signals.deferred():
            for event in events:
                if event == "q":
                    signals.request_end()
                elif isinstance(event, str):
                    signals.handle(signal.Signals[event])
                else:
                    clock.sleep(event)
                completed_events.append(event)
    finally:
        signal.signal(WAKE_SIGNAL, signal.SIG_DFL)

    assert completed_events == (events[:-1] if aborts_at_once else events)
    assert announcements == expected_announcements
    assert raised.value.status == exit_code


def test_a_signal_that_a_task_swallowed_is_obeyed_before_the_next_broker_is_stopped() -> None:
    signals = make_signals()
    with suppress(Interrupted):  # like a task with a bare `except`
        signals.handle(signal.SIGTERM)
    # The run enters deferred() right before it stops a broker.
    with pytest.raises(Interrupted), signals.deferred():
        raise AssertionError("the critical section was entered despite the signal")


def test_job_control_cannot_suspend_the_critical_section() -> None:
    """The critical section, deferred(), covers the time during which a broker is stopped."""
    original_handler = signal.getsignal(signal.SIGTSTP)
    with make_signals().deferred():
        for number in (signal.SIGTSTP, signal.SIGTTOU, signal.SIGTTIN):
            assert signal.getsignal(number) is signal.SIG_IGN
    assert signal.getsignal(signal.SIGTSTP) is original_handler


@pytest.fixture
def restore_signal_handlers() -> Iterator[None]:
    original_handlers = {number: signal.getsignal(number) for number in (*OBEYED, WAKE_SIGNAL)}
    yield
    for number, handler in original_handlers.items():
        signal.signal(number, handler)


@pytest.mark.usefixtures("restore_signal_handlers")
def test_an_ignored_signal_stays_ignored() -> None:
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    make_signals().listen()
    assert signal.getsignal(signal.SIGHUP) is signal.SIG_IGN


@pytest.mark.usefixtures("restore_signal_handlers")
def test_quit_request_wakes_a_sleeping_run() -> None:
    """Another thread calls request_end(), as the q key does, while the main thread sleeps."""
    signals = make_signals()
    started_at = time.monotonic()
    signals.listen()
    threading.Timer(0.05, signals.request_end).start()
    with pytest.raises(Interrupted) as raised:
        select.select([], [], [], 60)  # sleeps for up to 60 s

    assert raised.value.status == 128 + signal.SIGINT
    assert str(raised.value) == "interrupted by the key q"
    assert time.monotonic() - started_at < 30


def test_quit_request_at_the_moment_of_a_stop_is_acknowledged() -> None:
    """The operator presses q just after the last check for signals before a broker is stopped.

    It is too late to cancel the stop. The key must be acknowledged during the restart, and the run
    must be interrupted only afterwards.
    """

    class SignalsWithLateQuitKey(Signals):
        def obey(self) -> None:
            """Check for signals, then press q. deferred() calls this on entry and on exit."""
            super().obey()
            # The key notifies the main thread with WAKE_SIGNAL. Delay that notification.
            signal.pthread_sigmask(signal.SIG_BLOCK, {WAKE_SIGNAL})
            self.request_end()  # what the q key calls

    announcements: list[str] = []
    signals = SignalsWithLateQuitKey(announce=announcements.append, clock=WorldClock())

    with pytest.raises(Interrupted), signals.deferred():
        # This block stands for the restart. The delayed notification arrives now.
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {WAKE_SIGNAL})
        announced_during_stop = list(announcements)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {WAKE_SIGNAL})  # cleanup for later tests

    assert announced_during_stop == ["q"]
