"""A pseudo-terminal whose screen a test can read."""

import fcntl
import os
import struct
import termios
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Any

import pyte

from kafka_rolling_restart.output.terminal.screen import TerminalScreen
from tests.simulation.clock import WorldClock


class FakeTerminal:
    """A pseudo-terminal and its screen contents.

    Writes never block, because the output is read after each step.
    """

    def __init__(self, columns: int = 80, lines: int = 24, **options: Any) -> None:
        self.master, self.slave = os.openpty()
        self.emulator = pyte.HistoryScreen(columns, lines, history=100, ratio=0.1)
        self.raw = b""
        self._stream = pyte.ByteStream(self.emulator)
        self.resize(columns, lines)
        self.clock = WorldClock()
        self.clock.sleep(100)  # advance to the time when the second broker is stopped
        screen_options = {"verbose": False, "has_signs": False, "stderr": self.slave} | options
        self.screen = TerminalScreen(now=self.clock.now, stdout=self.slave, **screen_options)

    def show(self, *items: object) -> list[str]:
        """Pass the items to the screen in order, let it go idle, and return the visible lines."""
        for item in items:
            self.screen.take(item)
        self.screen.idle()
        return self.lines

    def write(self, text: str) -> None:
        os.write(self.slave, text.encode())

    def resize(self, columns: int, lines: int) -> None:
        self.emulator.resize(lines, columns)
        fcntl.ioctl(self.master, termios.TIOCSWINSZ, struct.pack("HHHH", lines, columns, 0, 0))

    @property
    def lines(self) -> list[str]:
        os.set_blocking(self.master, False)
        with suppress(BlockingIOError):
            while data := os.read(self.master, 65536):
                self.raw += data
                self._stream.feed(data)
        return [line.rstrip() for line in self.emulator.display if line.strip()]

    def close(self) -> None:
        os.close(self.master)
        os.close(self.slave)


@contextmanager
def terminal(**options: Any) -> Iterator[FakeTerminal]:
    with closing(FakeTerminal(**options)) as fake_terminal:
        yield fake_terminal
