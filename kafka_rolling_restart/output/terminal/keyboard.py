"""Read the keys that control a run: pause, quit, and show details.

Keys work without Enter and are not echoed. The terminal's modes are restored at the end.
"""

import os
import select
import signal
import termios
import threading
import time
import tty
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from kafka_rolling_restart.output import logs
from kafka_rolling_restart.output.items import Keys, PlainScreen
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.writer import Sink

STDIN = 0
CHECK_TERMINAL_S = 0.2  # between two checks whether keys can be read
MAX_KEYS = 4  # more distinct keys in one read are treated as pasted text
HUNG_UP = "hung up"  # stands for a key: the terminal was closed


class Keyboard:
    """Reads keys on a thread of its own, while it listens and this process is in the foreground.
    ``request_end`` ends the run as one Ctrl-C does.

    Ctrl-C and Ctrl-Z are still signals. If this process is killed, the shell restores the modes of
    the terminal.
    """

    def __init__(
        self, report: Report, request_end: Callable[[], None], terminal: int = STDIN
    ) -> None:
        self._report = report
        self._request_end = request_end
        self._terminal = terminal
        self._is_ending = False
        self.is_held = False  # no further broker is stopped for now
        # A signal handler may release the terminal while the same thread does so. So a thread that
        # holds this lock must not wait for another one.
        self._lock = threading.RLock()
        self._is_open = False
        self._released = 0  # a count, because Ctrl-Z may come while a task uses the terminal
        self._saved_modes: list[Any] | None = None  # the modes to restore, if they were changed
        self._thread: threading.Thread | None = None
        self._show()

    def press(self, key: str) -> None:
        """Do what a key is for. If the terminal is closed during a pause, the run ends, because
        nobody could let it continue."""
        if key == HUNG_UP and self.is_held:
            self._report.say("the run was paused, and its terminal was closed: aborting the run")
            key = "q"
        if key == "p":
            self.is_held = not self.is_held
        elif key == "q":
            self._is_ending = True
            self._request_end()
        elif key == "d":
            self._report.verbose = 0 if self._report.verbose else 1
            logs.listen(self._report, self._report.verbose)
        else:
            return
        self._show()

    def _show(self) -> None:
        pause = "p continue" if self.is_held else "p pause before the next stop"
        end = "the run is ending" if self._is_ending else "q finish this broker, then quit"
        details = "d fewer details" if self._report.verbose else "d details"
        text = f"{pause}, {end}, {details}"
        self._report.show_keys(Keys(text, bool(self._report.verbose), self.is_held))

    def listen(self, is_open: bool) -> None:
        """Begin to read keys, except while the terminal is released, or stop it."""
        with self._lock:
            self._is_open = is_open
            if not is_open:
                self._restore_modes()
            elif self._thread is None:
                if is_in_foreground(self._terminal):
                    with suppress(termios.error):  # what was typed before was for something else
                        termios.tcflush(self._terminal, termios.TCIFLUSH)
                self._thread = threading.Thread(target=self._work, daemon=True)
                with suppress(RuntimeError):  # no more threads: the run has no keys
                    self._thread.start()

    @contextmanager
    def released(self) -> Iterator[None]:
        """Let others read from the terminal during the block, line by line."""
        with self._lock:
            self._released += 1
            self._restore_modes()
        try:
            yield
        finally:
            with self._lock:
                self._released -= 1

    def _work(self) -> None:
        with never_stopped():
            while True:
                keys = ""
                try:
                    keys = self._read()
                except (OSError, termios.error):  # it is in the background, or closed
                    if not os.isatty(self._terminal):
                        return self.press(HUNG_UP)
                for key in dict.fromkeys(keys):  # a person who saw no effect may press it again
                    self.press(key)
                if not keys:
                    time.sleep(CHECK_TERMINAL_S)

    def _read(self) -> str:
        with self._lock:
            if self._released or not self._is_open or not is_in_foreground(self._terminal):
                return ""
            self._set_key_modes()
        poller = select.poll()  # `select` fails if a thousand connections are open
        poller.register(self._terminal, select.POLLIN)
        if not poller.poll(1000) or self._released or not self._is_open:
            return ""
        if termios.tcgetattr(self._terminal)[tty.LFLAG] & termios.ICANON:
            return ""  # after `bg`, that input was for the shell, and a read would wait for a line
        # without the lock: if another program reads the key first, this waits
        pressed = os.read(self._terminal, 64).decode("ascii", "ignore").lower()  # Caps Lock
        # Ignore escape sequences: if a killed program has left mouse reports on, a click at column
        # 81 sends a q. And a pasted line is for the shell.
        pressed = pressed.partition("\x1b")[0].strip()
        return pressed if len(set(pressed)) <= MAX_KEYS else ""

    def _set_key_modes(self) -> None:
        """Set the modes for single keys, also again after ``fg``: the shell has reset them."""
        modes = termios.tcgetattr(self._terminal)
        if modes[tty.LFLAG] & (termios.ICANON | termios.ECHO):
            self._saved_modes = modes
            tty.setcbreak(self._terminal, termios.TCSANOW)
            modes = termios.tcgetattr(self._terminal)
            modes[tty.IFLAG] &= ~termios.IXON  # after Ctrl-S, the last lines would be lost
            termios.tcsetattr(self._terminal, termios.TCSANOW, modes)

    def _restore_modes(self) -> None:
        """Restore the modes, but not in the background: another program uses the terminal then."""
        before, self._saved_modes = self._saved_modes, None
        if before is None or not is_in_foreground(self._terminal):
            return
        with never_stopped(), suppress(OSError, termios.error):  # it is closed
            termios.tcsetattr(self._terminal, termios.TCSANOW, before)


def is_in_foreground(terminal: int) -> bool:
    """Return whether this process gets what is typed at the terminal."""
    try:
        return os.tcgetpgrp(terminal) == os.getpgrp()
    except OSError:  # not our controlling terminal, so reading from it cannot suspend us
        return True


@contextmanager
def never_stopped() -> Iterator[None]:
    """Make terminal access from the background fail, instead of suspending this process."""
    # a background process gets these if it reads from its terminal or changes the modes
    before = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGTTIN, signal.SIGTTOU))
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def listen(
    report: Report, view: Sink, request_end: Callable[[], None], terminal: int = STDIN
) -> None:
    """Give the run its keys, if it has a live view and a terminal to read from."""
    if not isinstance(view, PlainScreen) and os.isatty(terminal):
        report.keyboard = Keyboard(report, request_end, terminal)
