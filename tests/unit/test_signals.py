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
    """If the child survived SIGTERM or died of Ctrl-C, its task could wait for it forever."""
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
    """Each event is a signal, a press of the q key, or a number of seconds to wait."""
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
    with suppress(Interrupted):
        signals.handle(signal.SIGTERM)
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
    signals = make_signals()
    started_at = time.monotonic()
    signals.listen()
    threading.Timer(0.05, signals.request_end).start()
    with pytest.raises(Interrupted) as raised:
        select.select([], [], [], 60)  # sleeps for up to 60 s

    assert raised.value.status == 128 + signal.SIGINT
    assert str(raised.value) == "interrupted by the key q"
    assert time.monotonic() - started_at < 30


class SignalsWithLateQuitKey(Signals):
    """Simulates pressing q just after the last check for signals before a broker is stopped."""

    def obey(self) -> None:
        super().obey()
        # Hold back the wake-up signal until the critical section has begun.
        signal.pthread_sigmask(signal.SIG_BLOCK, {WAKE_SIGNAL})
        self.request_end()


def test_quit_request_at_the_moment_of_a_stop_is_acknowledged() -> None:
    """The q key is pressed just before the stop, but its wake-up signal arrives during the stop."""
    announcements: list[str] = []
    signals = SignalsWithLateQuitKey(announce=announcements.append, clock=WorldClock())

    with pytest.raises(Interrupted), signals.deferred():
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {WAKE_SIGNAL})
        announced_during_stop = list(announcements)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {WAKE_SIGNAL})

    assert announced_during_stop == ["q"]
