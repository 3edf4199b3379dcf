"""Run the tool in a pseudo-terminal, and inspect the screen."""

import fcntl
import os
import pty
import re
import select
import signal
import struct
import subprocess
import termios
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

import pyte

from .command import CompletedRun, command_line, signals_as_at_a_terminal
from .daemon import LabError
from .host_scripts.process import wait_until

Cell = pyte.screens.Char
HISTORY = 500  # lines of scrollback
PROGRAM = "kafka-rolling-restart: "  # the prefix of a failed run's final message
ESCAPE = re.compile(r"\x1b\[[\d;?]*[A-Za-z]")
KEY_HELP = "p pause before the next stop"  # in the last line of the live area
LINE_BY_LINE = termios.ICANON | termios.ECHO
IGNORE_SIGHUP = 'trap "" HUP; exec "$@"'  # as nohup does


class Emulator(pyte.HistoryScreen):
    """A screen that shows dim text as bright black, because pyte has no dim attribute."""

    def select_graphic_rendition(self, *attributes: int) -> None:
        dim = 2
        bright_black = 90
        codes = [bright_black if code == dim else code for code in attributes]
        super().select_graphic_rendition(*codes)


class Terminal:
    """A run of the tool in its own pseudo-terminal, whose output feeds a screen emulator.

    ``frames`` records each screen as a list of lines, without trailing blank lines. If ``stderr``
    is given, that stream goes to the file. ``script`` runs in bash with job control, and must start
    the tool with ``"$@"``.
    """

    def __init__(
        self,
        arguments: Sequence[str],
        env: Mapping[str, str],
        cwd: Path | None = None,
        columns: int = 80,
        lines: int = 24,
        stderr: Path | None = None,
        script: str = "",
    ) -> None:
        self._screen = Emulator(columns, lines, history=HISTORY, ratio=0.1)
        self._stream = pyte.ByteStream(self._screen)
        self._lock = threading.Lock()
        self.raw = b""
        self.reads_lines = True  # whether echo and canonical mode were on at the end
        self.frames: list[list[str]] = []
        self._master, slave = pty.openpty()
        fcntl.ioctl(self._master, termios.TIOCSWINSZ, struct.pack("HHHH", lines, columns, 0, 0))
        shell = ["bash", "-m", "-c", script, "bash"] if script else []
        with (
            _writing_to(stderr, slave) as err,
            signals_as_at_a_terminal(),
        ):
            self._process = subprocess.Popen(
                [*shell, *command_line(arguments)],
                env={"TERM": "xterm-256color", **env},
                cwd=cwd,
                stdin=slave,
                stdout=slave,
                stderr=err,
                start_new_session=True,
                preexec_fn=_take_terminal,
            )
        os.close(slave)
        self._hang_up, self._hung_up = os.pipe()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    @property
    def pid(self) -> int:
        return self._process.pid

    @property
    def lines(self) -> list[str]:
        with self._lock:
            return self._display()

    @property
    def scrolled(self) -> list[str]:
        """The scrollback, followed by the lines on the screen."""
        with self._lock:
            top = [
                "".join(line[column].data for column in range(self._screen.columns))
                for line in self._screen.history.top
            ]
            return [line.rstrip() for line in top] + self._display()

    @property
    def cells(self) -> list[list[Cell]]:
        with self._lock:
            return [
                [line[column] for column in range(self._screen.columns)] for line in self._rows()
            ]

    @property
    def shows_cursor(self) -> bool:
        return not self._screen.cursor.hidden

    def is_running(self) -> bool:
        return self._process.poll() is None

    def wait_for(self, expected: str | Callable[[list[str]], bool], timeout: float) -> list[str]:
        """Wait until the screen contains a string or satisfies a predicate. Return its lines."""

        def is_shown(lines: list[str]) -> bool:
            if isinstance(expected, str):
                return any(expected in line for line in lines)
            return expected(lines)

        wait_until(lambda: is_shown(self.lines) or not self.is_running(), timeout)
        if not self.is_running():
            self._reader.join(5)  # the last output may still be unread after the exit
        lines = self.lines
        if not is_shown(lines):
            raise LabError(
                f"{expected!r} was not shown within {timeout:.0f} s:\n" + "\n".join(lines)
            )
        return lines

    def type(self, text: str) -> None:
        os.write(self._master, text.encode())

    def send(self, number: signal.Signals) -> None:
        if self.is_running():
            self._process.send_signal(number)

    def finish(self, timeout: float) -> int:
        """Wait for the tool to exit, and return its exit code. Kill it after ``timeout`` s."""
        try:
            exit_code = self._process.wait(timeout)
        except subprocess.TimeoutExpired as error:
            self.kill()
            raise LabError(
                f"the run did not finish within {timeout:.0f} s:\n" + "\n".join(self.lines)
            ) from error
        self._reader.join(5)
        return exit_code

    def kill(self) -> None:
        if self.is_running():
            self._process.kill()
            self._process.wait()
        self._reader.join(5)

    def _display(self) -> list[str]:
        lines = [line.rstrip() for line in self._screen.display]
        while lines and not lines[-1]:
            lines.pop()
        return lines

    def _rows(self) -> list[Mapping[int, Cell]]:
        return [self._screen.buffer[line] for line in range(self._screen.lines)]

    def _read(self) -> None:
        while self._hang_up not in select.select([self._master, self._hang_up], [], [])[0]:
            try:
                data = os.read(self._master, 65536)
            except OSError:  # EIO: every process has closed the other end
                break
            if not data:
                break
            with self._lock:
                self.raw += data
                self._stream.feed(data)
                frame = self._display()
                if not self.frames or self.frames[-1] != frame:
                    self.frames.append(frame)
        self.reads_lines = is_line_by_line(self._master)
        for descriptor in (self._master, self._hang_up, self._hung_up):
            os.close(descriptor)


class LiveRun(Terminal):
    """A run of the tool with the live view, which tests can use in place of `BackgroundRun`.

    ``stdout`` is the scrollback plus the screen. With ``ignores_sighup``, the tool
    outlives its terminal.
    """

    def __init__(
        self,
        arguments: Sequence[str],
        env: Mapping[str, str],
        cwd: Path | None,
        stderr: Path | None = None,
        ignores_sighup: bool = False,
    ) -> None:
        self._started_at = time.monotonic()
        self._is_hung_up = False
        super().__init__(
            arguments, env, cwd, stderr=stderr, script=IGNORE_SIGHUP if ignores_sighup else ""
        )

    @property
    def stdout(self) -> str:
        return "\n".join(self.scrolled)

    @property
    def stderr(self) -> str:
        """A failed run's final message on one line, followed by the suggested commands."""
        return "\n".join(final_message(self.raw.decode(errors="replace")))

    @property
    def terminal_problem(self) -> str:
        """What is wrong with the terminal after a run that was not killed, or "" if nothing is."""
        if not any(_has_live_area(frame) for frame in self.frames):
            return "the live area was never shown"
        if self._is_hung_up:
            return ""
        if _has_live_area(self.lines):
            return "the live area is still there"
        if not self.shows_cursor:
            return "the cursor is hidden"
        return "" if self.reads_lines else "what is typed is not shown"

    def close_output(self) -> None:
        """Hang up the terminal, like closing its window. The tool gets SIGHUP, and then EIO."""
        self._is_hung_up = True
        os.write(self._hung_up, b"x")
        self._reader.join(5)

    def finish(self, timeout: float) -> CompletedRun:  # type: ignore[override]
        exit_code = super().finish(timeout)
        return CompletedRun(
            exit_code, self.stdout, self.stderr, time.monotonic() - self._started_at
        )


def final_message(output: str) -> list[str]:
    """Return the final message in terminal output, unwrapped, and the lines below it.

    The list is empty for a successful run, whose final message does not start with `PROGRAM`.
    """
    lines = ESCAPE.sub("", output).replace("\r", "").rstrip().split("\n")
    message_starts = [index for index, line in enumerate(lines) if line.startswith(PROGRAM)]
    if not message_starts:
        return []
    first = message_starts[-1]
    # The message ends with its code in brackets.
    last = next((index for index in range(first, len(lines)) if lines[index].endswith("]")), first)
    message = " ".join(line.strip() for line in lines[first : last + 1])
    return [message, *lines[last + 1 :]]


def is_line_by_line(terminal: int) -> bool:
    local_modes: int = termios.tcgetattr(terminal)[3]
    return local_modes & LINE_BY_LINE == LINE_BY_LINE


def _has_live_area(lines: Sequence[str]) -> bool:
    return any(line.startswith(KEY_HELP) for line in lines)


@contextmanager
def _writing_to(path: Path | None, terminal: int) -> Iterator[int]:
    if path is None:
        yield terminal
        return
    with path.open("wb") as file:
        yield file.fileno()


def _take_terminal() -> None:
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)
