"""Prompt at the terminal: for confirmation, for whether to continue, and for passwords."""

import getpass
import select
import signal
import sys
import termios
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from io import UnsupportedOperation
from types import FrameType
from typing import TextIO

from kafka_rolling_restart.errors import Interrupted, Refused, UsageError
from kafka_rolling_restart.model.broker import Broker, count_by_kind
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.terminal.keyboard import STDIN, is_in_foreground, never_stopped
from kafka_rolling_restart.output.writer import STDERR, write
from kafka_rolling_restart.settings.run import ClusterConfig, RunSettings, Window
from kafka_rolling_restart.text import describe

YES = ("y", "yes")
CANARY = ("c", "canary")


def require_terminal(settings: RunSettings) -> None:
    """Raise `UsageError` if the run needs confirmation, and there is no terminal."""
    if settings.needs_confirmation and not is_at_terminal():
        raise UsageError(
            "cannot ask for confirmation without a terminal: add --no-confirm (cron), or run this "
            "in a terminal",
            code="no-terminal",
        )


def is_at_terminal() -> bool:
    return bool(sys.stdin and sys.stdin.isatty())


def password_prompt(report: Report) -> Callable[[str], str] | None:
    """Return a function that asks for a password at the terminal; None if there is none."""
    if not is_at_terminal():
        return None

    def ask(prompt: str) -> str:
        report.flush()

        def ask_again() -> None:
            modes = termios.tcgetattr(STDIN)
            modes[3] &= ~termios.ECHO  # the shell has turned echo back on
            termios.tcsetattr(STDIN, termios.TCSANOW, modes)
            write(STDERR, prompt)

        with _after_suspension(ask_again):
            return getpass.getpass(prompt)

    return ask


@contextmanager
def _after_suspension(ask_again: Callable[[], None]) -> Iterator[None]:
    """During the block, ask again when this process continues in the foreground after Ctrl-Z."""

    suspend = signal.getsignal(signal.SIGTSTP)  # see `Signals.stop_within`
    # Only the prompt for a passphrase comes from another thread.
    is_main = threading.current_thread() is threading.main_thread()
    if not callable(suspend) or not is_main:
        yield
        return

    def stop(number: int, frame: FrameType | None) -> None:
        suspend(number, frame)  # returns when the process continues
        signal.signal(number, stop)
        if is_in_foreground(STDIN):
            ask_again()

    signal.signal(signal.SIGTSTP, stop)
    try:
        yield
    finally:
        signal.signal(signal.SIGTSTP, suspend)


def confirm(
    settings: RunSettings,
    cluster: ClusterConfig,
    brokers: Sequence[Broker],
    report: Report,
    max_at_a_time: int = 1,
    offers_trial: bool = False,
) -> bool:
    """Ask for confirmation, unless --no-confirm is set. Return whether the operator chose to try
    one broker first. Raises `Refused` for any answer but that, or yes."""
    if settings.no_confirm:
        return False
    if not brokers:  # nothing will be restarted
        report.enable_quiet()
        return False
    pace = "one at a time" if max_at_a_time == 1 else f"up to {max_at_a_time} at a time"
    prompt = f"Restart {count_by_kind(brokers)} of {cluster.label}, {pace}? [y/N]"
    if offers_trial:
        prompt = (
            f"To restart one broker, watch its clients, and be asked again, answer c.\n{prompt}"
        )
    try:
        answer = _ask(report, prompt)
    except Interrupted as signal:  # Ctrl-C also means no
        signal.code = "not-confirmed"
        raise
    is_trial = offers_trial and answer in CANARY
    if answer not in YES and not is_trial:
        raise Refused("not confirmed; no broker was touched", code="not-confirmed")
    report.enable_quiet()
    return is_trial


def continue_prompt(
    settings: RunSettings, report: Report, check_s: float = 0.5, window: Window | None = None
) -> Callable[[str], bool | None] | None:
    """Return a function that asks whether to continue the run, or None if nobody can be asked.

    The function returns None if the terminal was closed, so that no answer can be read. `_ask`
    describes ``check_s`` and ``window``.
    """
    if settings.no_confirm or not is_at_terminal():
        return None

    def ask(prompt: str) -> bool | None:
        with report.handing_over(), suppress(Refused):
            return _ask(report, prompt, check_s, window) in YES
        return None

    return ask


def _ask(report: Report, prompt: str, check_s: float = 0.5, window: Window | None = None) -> str:
    """Ask at the terminal, and return the answer in lower case. Raises `Refused` if no answer can
    be read.

    A run in the background waits until it is in the foreground again, and checks for that every
    ``check_s``. Reading from the terminal earlier would suspend the run, and it would lose its
    lock. Once the ``window`` is over, the answer is no.
    """
    with never_stopped():
        while True:
            if not is_in_foreground(STDIN):
                text = "waiting for an answer: bring this job to the foreground (fg)"
                report.ask(f"{text}. `timeout` needs --foreground")
                report.end_line()
            while not is_in_foreground(STDIN):
                if window is not None and window.is_over:
                    return ""
                time.sleep(check_s)
            try:
                return _read_answer(report, prompt, window)
            except Refused:
                if is_in_foreground(STDIN):
                    raise


def _read_answer(report: Report, prompt: str, window: Window | None) -> str:
    answer = ""
    try:
        forget_typed_ahead(sys.stdin)
        with _after_suspension(lambda: report.ask(prompt)):
            report.ask(prompt)
            # A signal that arrives right before a read is handled only after the read returns.
            # So wait until there is input, and never block in the read.
            while is_in_foreground(STDIN) and not select.select([sys.stdin], [], [], 0.5)[0]:
                if window is not None and window.is_over:
                    return ""
            answer = sys.stdin.readline()
        if not answer and not is_at_terminal():  # at an open terminal, it was Ctrl-D
            raise OSError("the terminal was closed")
    except (OSError, ValueError, termios.error) as error:
        # the terminal was closed, or the answer is not text
        text = f"could not read the answer ({describe(error)}); no broker was touched"
        raise Refused(text, code="not-confirmed") from error
    finally:
        # after Ctrl-C or Ctrl-D, the next line must not follow the prompt
        if not answer.endswith("\n"):
            report.end_line()
    return answer.strip().lower()


def forget_typed_ahead(terminal: TextIO) -> None:
    """Discard what was typed before the prompt was shown: it cannot be an answer to it."""
    if terminal.isatty():
        with suppress(UnsupportedOperation):  # without a descriptor, nothing is buffered
            termios.tcflush(terminal, termios.TCIFLUSH)
