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


def quiet() -> Signals:
    return Signals(lambda _name: None, WorldClock())


def test_signal_interrupts_at_once_outside_the_critical_section_until_ignored() -> None:
    signals = quiet()
    with pytest.raises(Interrupted) as ended:
        signals.handle(signal.SIGTERM)
    assert ended.value.status == 128 + 15
    signals = quiet()
    signals.ignore_further()
    signals.handle(signal.SIGINT)
    signals.obey()


def test_forked_child_of_a_task_exits_on_sigterm_but_not_on_sigint() -> None:
    """In both cases, the task would wait for it for ever."""
    before = {number: signal.getsignal(number) for number in OBEYED}  # some may be ignored
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    quiet().listen()
    of_terminal = signal.getsignal(signal.SIGINT)
    try:
        if not (pid := os.fork()):
            handlers = [signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)]
            os._exit(int(handlers != [signal.SIG_DFL, of_terminal]))
        assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


# What comes while a broker is down, with the seconds between (q is the key); what is said of it;
# the exit status. A ! stands before the second signal that somebody sent: it ends the critical
# section at once. A terminal that closes is none, nor is a key that bounces or is held down.
HEARD = """
SIGHUP | SIGHUP | 129
SIGHUP 0 SIGHUP | SIGHUP | 129
SIGHUP 60 SIGHUP | SIGHUP | 129
SIGHUP 0.5 SIGINT | SIGHUP SIGINT | 129
SIGHUP 60 SIGTERM | SIGHUP SIGTERM | 129
SIGINT 1 !SIGINT | SIGINT | 130
SIGINT 0.9 SIGINT 0.9 SIGINT | SIGINT | 130
SIGINT 0.9 SIGINT 0.9 SIGINT 1 !SIGTERM | SIGINT | 143
q 60 q | q | 130
q 5 SIGINT | q SIGINT | 130
SIGTERM 60 q | SIGTERM | 143
"""


@pytest.mark.parametrize("line", HEARD.strip().splitlines())
def test_only_a_second_signal_ends_the_critical_section(line: str) -> None:
    heard, told, status = line.split(" | ")
    clock, said, done = WorldClock(), list[str](), list[str]()
    signals = Signals(said.append, clock)
    try:
        with pytest.raises(Interrupted) as ended, signals.deferred():
            for one in heard.split():
                if one == "q":
                    signals.request_end()
                elif one.strip("!").isalpha():
                    signals.handle(signal.Signals[one.strip("!")])
                else:
                    clock.sleep(float(one))
                done.append(one)
    finally:
        signal.signal(WAKE_SIGNAL, signal.SIG_DFL)
    assert done == [one for one in heard.split() if one[0] != "!"]
    assert (said, ended.value.status) == (told.split(), int(status))


def test_a_signal_that_a_task_swallowed_is_obeyed_before_the_next_broker_is_stopped() -> None:
    signals = quiet()
    with suppress(Interrupted):
        signals.handle(signal.SIGTERM)
    with pytest.raises(Interrupted), signals.deferred():
        raise AssertionError("it began all the same")


def test_a_terminal_cannot_stop_the_critical_section() -> None:
    before = signal.getsignal(signal.SIGTSTP)
    with quiet().deferred():
        for number in (signal.SIGTSTP, signal.SIGTTOU, signal.SIGTTIN):
            assert signal.getsignal(number) is signal.SIG_IGN
    assert signal.getsignal(signal.SIGTSTP) is before


@pytest.fixture
def restored() -> Iterator[None]:
    before = {number: signal.getsignal(number) for number in (*OBEYED, WAKE_SIGNAL)}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


@pytest.mark.usefixtures("restored")
def test_an_ignored_signal_stays_ignored() -> None:
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    quiet().listen()
    assert signal.getsignal(signal.SIGHUP) is signal.SIG_IGN


@pytest.mark.usefixtures("restored")
def test_quit_request_wakes_a_sleeping_run() -> None:
    signals, asleep = quiet(), time.monotonic()
    signals.listen()
    threading.Timer(0.05, signals.request_end).start()
    with pytest.raises(Interrupted) as ended:
        select.select([], [], [], 60)
    assert ended.value.status == 128 + 2 and str(ended.value) == "interrupted by the key q"
    assert time.monotonic() - asleep < 30


class PressedLate(Signals):
    """Somebody presses q right after the last look whether the run is to end before a stop."""

    def obey(self) -> None:
        super().obey()
        signal.pthread_sigmask(signal.SIG_BLOCK, {WAKE_SIGNAL})  # until the stop has begun
        self.request_end()


def test_quit_request_at_the_moment_of_a_stop_is_acknowledged() -> None:
    said = list[str]()
    with pytest.raises(Interrupted), PressedLate(said.append, WorldClock()).deferred():
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {WAKE_SIGNAL})
        during = list(said)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {WAKE_SIGNAL})
    assert during == ["q"]
