"""A value from files that may be replaced during a run, such as a renewed key store."""

import os
import stat
import threading
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Generic, TypeVar

from kafka_rolling_restart.errors import UsageError

V = TypeVar("V")
Versions = tuple[tuple[int, ...], ...]


class Reloading(Generic[V]):
    """Threads may share it. The first ``load`` raises `UsageError` if the files cannot be used. If
    a later one does, as for a file that is half written, the last good value is kept."""

    def __init__(self, load: Callable[[], V], files: Iterable[Path]) -> None:
        self._load = load
        self._files = tuple(files)
        self._lock = threading.Lock()
        self._loaded = self._versions()  # before the load, so that no change is missed
        self._unusable: Versions | None = None
        self.problem = ""  # why the changed files cannot be used
        self.last = load()

    def current(self) -> V:
        """Return the value, after loading it again if a file has changed."""
        versions = self._versions()
        if versions is None or versions == self._loaded:
            return self.last
        # Many connections must not queue up for files that have already failed.
        if self._lock.acquire(blocking=versions != self._unusable):
            try:
                if versions != self._loaded:
                    self.last = self._load()
                    self._loaded = versions
                    self.problem = ""
            except UsageError as error:
                self.problem = str(error)
                self._unusable = versions
            finally:
                self._lock.release()
        return self.last

    def _versions(self) -> Versions | None:
        """Return None if a file is missing, or is a pipe, which can be read only once."""
        try:
            statuses = [os.stat(file) for file in self._files]
        except (OSError, ValueError):
            return None
        if not all(stat.S_ISREG(status.st_mode) for status in statuses):
            return None
        return tuple((status.st_ino, status.st_size, status.st_ctime_ns) for status in statuses)
