"""Run the tool as a subprocess, as a user would, and capture its output and exit code."""

import io
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from dataclasses import dataclass
from enum import IntEnum
from importlib.util import find_spec
from pathlib import Path
from typing import IO

from tests.support.readers.last_lines import ending_of

from .daemon import LabError
from .host_scripts.process import wait_until

MODULE = "kafka_rolling_restart"
PROGRAM = [sys.executable, "-m", MODULE]
RUN_TIMEOUT = 300.0  # s; a full roll takes 20 to 60 s on 2 idle cores
CLOSE_TIMEOUT = 5.0  # s to wait for the reader threads to reach EOF
TERMINATION_SIGNALS = (signal.SIGINT, signal.SIGQUIT, signal.SIGHUP, signal.SIGTERM)


class ExitCode(IntEnum):
    """The documented exit codes. They are not imported from the tool, so that tests fail if the
    tool changes one."""

    USAGE = 2
    REFUSED = 3
    ENDED_EARLY = 4
    BROKER_DOWN = 5
    LOCKED = 6


@dataclass(frozen=True)
class CompletedRun:
    """The result of a run. `exit_code` is negative if a signal killed the run."""

    exit_code: int
    stdout: str
    stderr: str
    seconds: float

    @property
    def output(self) -> str:
        return self.stdout + self.stderr

    @property
    def last_line(self) -> str:
        """The last line of stderr, or of stdout if stderr is empty."""
        return self._lines[-1] if self._lines else ""

    @property
    def last_message(self) -> str:
        """The last message with its steps."""
        return ending_of(self._lines).text

    @property
    def code(self) -> str:
        return ending_of(self._lines).code

    @property
    def commands(self) -> tuple[str, ...]:
        """The commands that the tool suggests below its final message, one per line."""
        return ending_of(self._lines).commands

    @property
    def _lines(self) -> list[str]:
        return (self.stderr.strip() or self.stdout.strip()).splitlines()


def environment(home: Path) -> dict[str, str]:
    """Build a minimal environment with the lab's home directory and the tool's import path."""
    variables = {
        name: os.environ[name]
        for name in ("PATH", "LANG", "LC_ALL", "TMPDIR")
        if name in os.environ
    }
    spec = find_spec(MODULE)
    if spec is not None and spec.origin is not None:
        variables["PYTHONPATH"] = str(Path(spec.origin).parent.parent)
    return {"LANG": "C.UTF-8", **variables, "HOME": str(home)}


def command_line(arguments: Sequence[str]) -> list[str]:
    return [*PROGRAM, *arguments]


def run_printed_command(
    line: str,
    env: Mapping[str, str],
    timeout: float = RUN_TIMEOUT,
    stdin: int = subprocess.DEVNULL,
) -> CompletedRun:
    """Run a command that the tool printed, in a shell with a different working directory."""
    started_at = time.monotonic()
    process = subprocess.run(
        line,
        shell=True,
        cwd="/",
        env=env,
        stdin=stdin,
        capture_output=True,
        text=True,
        timeout=timeout,
        check=False,
    )
    return CompletedRun(
        process.returncode, process.stdout, process.stderr, time.monotonic() - started_at
    )


def confirm_printed_command(line: str, env: Mapping[str, str]) -> CompletedRun:
    """Like `run_printed_command`, with a terminal as the input, at which "y" is typed every second.
    The tool discards what was typed before its prompt."""
    keyboard, terminal = os.openpty()
    try:
        with ThreadPoolExecutor(max_workers=1) as pool:
            run = pool.submit(run_printed_command, line, env, stdin=terminal)
            while not wait([run], timeout=1).done:
                os.write(keyboard, b"y\n")
            return run.result()
    finally:
        os.close(keyboard)
        os.close(terminal)


@contextmanager
def signals_as_at_a_terminal() -> Iterator[None]:
    """Give child processes default signal handling, even under nohup or in a background job.

    A child inherits ignored signals, but exec resets a handled signal to its default. Each ignored
    signal therefore gets a no-op handler for the duration of the block.
    """
    ignored = [
        number for number in TERMINATION_SIGNALS if signal.getsignal(number) is signal.SIG_IGN
    ]
    for number in ignored:
        signal.signal(number, lambda _number, _frame: None)
    try:
        yield
    finally:
        for number in ignored:
            signal.signal(number, signal.SIG_IGN)


class BackgroundRun:
    """A run of the tool in its own session, without a terminal.

    If ``output`` is given, stdout and stderr go to that file and are not captured.
    """

    def __init__(
        self,
        arguments: Sequence[str],
        env: Mapping[str, str],
        cwd: Path | None,
        output: Path | None = None,
        launcher: Sequence[str] = (),
    ) -> None:
        self._started_at = time.monotonic()
        with open(output or os.devnull, "ab") as file, signals_as_at_a_terminal():
            stream = file if output else subprocess.PIPE
            self._process = subprocess.Popen(
                [*launcher, *command_line(arguments)],
                env={**env, "PYTHONUNBUFFERED": "1"},
                cwd=cwd,
                stdin=subprocess.DEVNULL,
                stdout=stream,
                stderr=stream,
                text=True,
                errors="replace",
                start_new_session=True,
            )
        self._stdout = _Reader(self._process.stdout or io.StringIO())
        self._stderr = _Reader(self._process.stderr or io.StringIO())

    @property
    def pid(self) -> int:
        return self._process.pid

    @property
    def stdout(self) -> str:
        return self._stdout.text

    @property
    def stderr(self) -> str:
        return self._stderr.text

    def is_running(self) -> bool:
        return self._process.poll() is None

    def wait_for(self, text: str, timeout: float) -> None:
        """Wait until the tool prints ``text``. Raise `LabError` if the tool exits or ``timeout``
        seconds pass first."""
        wait_until(lambda: self._printed(text) or not self.is_running(), timeout)
        if not self._printed(text) and not self._printed_before_exit(text):
            raise LabError(
                f"{text!r} was not printed within {timeout:.0f} s:\n{self.stdout}\n{self.stderr}"
            )

    def send(self, number: signal.Signals) -> None:
        if self.is_running():
            self._process.send_signal(number)

    def close_output(self) -> None:
        """Close the read ends of the tool's stdout and stderr, to simulate a lost terminal."""
        for reader in (self._stdout, self._stderr):
            reader.close()

    def finish(self, timeout: float) -> CompletedRun:
        """Wait for the tool to exit. After ``timeout`` seconds, kill it and raise `LabError`."""
        try:
            exit_code = self._process.wait(timeout)
        except subprocess.TimeoutExpired as error:
            self.kill()
            raise LabError(
                f"the run did not finish within {timeout:.0f} s:\n{self.stdout}\n{self.stderr}"
            ) from error
        seconds = time.monotonic() - self._started_at
        self._join()
        return CompletedRun(exit_code, self.stdout, self.stderr, seconds)

    def kill(self) -> None:
        if self.is_running():
            self._process.kill()
            self._process.wait()
        self._join()

    def _printed_before_exit(self, text: str) -> bool:
        if not self.is_running():
            self._join()
        return self._printed(text)

    def _printed(self, text: str) -> bool:
        return text in self.stdout or text in self.stderr

    def _join(self) -> None:
        self._stdout.join()
        self._stderr.join()


class _Reader:
    """Reads a stream in a thread, so that the writer never blocks on a full pipe."""

    def __init__(self, stream: IO[str]) -> None:
        self._stream = stream
        self._lines: list[str] = []
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._read, name="read output", daemon=True)
        self._thread.start()

    @property
    def text(self) -> str:
        return "".join(self._lines)

    def close(self) -> None:
        """Close the stream at the next line; the writer gets EPIPE from then on."""
        self._closed.set()

    def join(self) -> None:
        self._thread.join(CLOSE_TIMEOUT)

    def _read(self) -> None:
        for line in self._stream:
            self._lines.append(line)
            if self._closed.is_set():
                break
        self._stream.close()
