"""Start, stop, kill, suspend and resume the lab's background processes by pid."""

import os
import signal
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path

from .host_scripts.process import alive, wait_until

STOP_TIMEOUT = 10.0  # s, from SIGTERM to SIGKILL


class LabError(Exception):
    """A failure of the lab itself. The message usually includes the tail of the relevant log."""


def tail(log: Path, size: int = 3000) -> str:
    return log.read_text(errors="replace")[-size:] if log.exists() else f"(no {log})"


def wait_for(
    description: str, condition: Callable[[], bool], timeout: float, log: Path | None = None
) -> None:
    """Poll until the condition holds. On timeout, raise `LabError` with the tail of ``log``."""
    if not wait_until(condition, timeout):
        detail = f"\n{tail(log)}" if log else ""
        raise LabError(f"timed out after {timeout:.0f} s waiting until {description}{detail}")


class Daemon:
    """A child process of the lab that keeps its command, so that it can be started again."""

    def __init__(self, name: str, command: Sequence[str], directory: Path) -> None:
        self.name = name
        self.log = directory / f"{name}.log"
        self._command = list(command)
        self._directory = directory
        self._child: subprocess.Popen[bytes] | None = None

    @property
    def pid(self) -> int | None:
        return self._child.pid if self._child is not None and self._child.poll() is None else None

    def is_up(self) -> bool:
        """Return whether the process exists, even if it is frozen."""
        return self.pid is not None

    def has_died(self) -> bool:
        return self._child is not None and self._child.poll() is not None

    def start(self) -> None:
        """Start the process in its own session, unless it is already running."""
        if self.is_up():
            return
        with self.log.open("ab") as log:
            self._child = subprocess.Popen(
                self._command,
                cwd=self._directory,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def stop(self) -> None:
        """Send SIGTERM, then SIGKILL after `STOP_TIMEOUT`, and wait until the process exits."""
        if self._child is None or not self.is_up():
            return
        self.thaw()
        self._child.terminate()
        try:
            self._child.wait(STOP_TIMEOUT)
            self._child = None
        except subprocess.TimeoutExpired:
            self.kill()

    def kill(self) -> None:
        if self._child is not None and self.is_up():
            self._child.kill()
            self._child.wait()
            self._child = None

    def freeze(self) -> None:
        """Suspend the process with SIGSTOP. Its sockets stay open, but it does not respond."""
        self._signal(signal.SIGSTOP)

    def thaw(self) -> None:
        self._signal(signal.SIGCONT)

    def _signal(self, number: signal.Signals) -> None:
        pid = self.pid
        if pid is not None and alive(pid):
            os.kill(pid, number)
