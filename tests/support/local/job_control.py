"""A shell on a real terminal, to test job control: suspend, resume and terminal ownership."""

import fcntl
import os
import select
import signal
import subprocess
import sys
import termios
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

PROMPT = "$ "
START = f'{sys.executable} -c "$PROGRAM"'


def programs_in(directory: Path) -> list[int]:
    """Return the pids of the processes with this working directory. A killed process has none."""
    pids = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # the process has exited
            if (process / "cwd").readlink() == directory:
                pids.append(int(process.name))
    return pids


def _take_terminal() -> None:
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)
    # Tests that run as a background job inherit an ignored SIGINT. Restore the default handler, so
    # that Ctrl-C works in this terminal.
    signal.signal(signal.SIGINT, signal.SIG_DFL)


class Shell:
    """An interactive bash on a pseudo-terminal that a test can type into.

    Typing `START` runs the Python code in ``program``.
    """

    def __init__(self, program: str) -> None:
        self._master, slave = os.openpty()
        self._shell = subprocess.Popen(
            ["bash", "--norc", "--noprofile", "--noediting", "-i"],
            stdin=slave,
            stdout=slave,
            stderr=slave,
            env={**os.environ, "PS1": "$ ", "TERM": "dumb", "PROGRAM": program},
            start_new_session=True,
            preexec_fn=_take_terminal,
        )
        os.close(slave)
        self._output = ""
        self.wait_for(PROMPT)

    def type(self, text: str) -> None:
        os.write(self._master, text.encode())

    def wait_for(self, text: str, seconds: float = 60.0) -> str:
        """Wait for ``text``, consume the output through it, and return what preceded it."""
        until = time.monotonic() + seconds
        while text not in self._output:
            remaining_s = until - time.monotonic()
            assert remaining_s > 0, f"{text!r} was not shown: {self._output!r}"
            if select.select([self._master], [], [], remaining_s)[0]:
                self._output += os.read(self._master, 65536).decode()
        before, _, self._output = self._output.partition(text)
        return before

    def shows(self, text: str) -> bool:
        """Return whether ``text`` has been printed yet, without consuming the output."""
        while select.select([self._master], [], [], 0)[0]:
            self._output += os.read(self._master, 65536).decode()
        return text in self._output

    @property
    def reads_lines(self) -> bool:
        """Whether the terminal is in canonical (line-buffered) mode with echo on."""
        modes = termios.tcgetattr(self._master)[3]
        return bool(modes & termios.ICANON) and bool(modes & termios.ECHO)

    def wait_until(self, condition: Callable[[], bool]) -> None:
        until = time.monotonic() + 30
        while not condition():
            assert time.monotonic() < until
            time.sleep(0.02)

    def wait_until_blocked(self) -> None:
        """Wait until all threads of the foreground job sleep.

        Call this before sending a signal. If a signal arrives just before a blocking read, Python
        handles the signal only after that read returns.
        """
        threads = Path(f"/proc/{os.tcgetpgrp(self._master)}/task")

        def is_blocked() -> bool:
            # Read the states twice, because one thread may wake another in between.
            files = list(threads.glob("*/status")) * 2
            return all("State:\tS" in file.read_text() for file in files)

        self.wait_until(is_blocked)

    def require_lines(self) -> None:
        """Assert that a newly started program finds the terminal in canonical mode with echo on."""
        self.type("stty -a | tr ' ;' '\\n\\n' | grep -xE -e '-?(icanon|echo)' | tr '\\n' ,\n")
        # stty prints a disabled mode with a leading minus, such as "-echo".
        modes = self.wait_for("echo,")
        assert modes.endswith("icanon,") and not modes.endswith("-icanon,")

    def hang_up(self) -> None:
        """Close the terminal and kill the shell, but not its children."""
        os.close(self._master)
        self._shell.kill()
        self._shell.wait()

    def close(self) -> None:
        """Kill the shell and every process that it started."""
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):  # the process has exited
                if os.getsid(int(process.name)) == self._shell.pid:
                    os.kill(int(process.name), signal.SIGKILL)
        self.hang_up()
