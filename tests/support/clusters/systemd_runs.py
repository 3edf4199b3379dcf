"""Helpers for runs against hosts with systemd."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.lab.command import BackgroundRun
from tests.systemd.fleet import QUICK_CHECKS, Fleet

BOOT_ID = "/proc/sys/kernel/random/boot_id"
STEP_TIMEOUT = 120.0  # how long (s) to wait for expected output


def launch(fleet: Fleet, *arguments: str) -> BackgroundRun:
    """Launch a roll with quick checks in the background, so that a test can interfere with it."""
    return fleet.launch("--bootstrap-server", fleet.bootstrap, *QUICK_CHECKS, *arguments)


@contextmanager
def temporarily_edited(file: Path, change: Callable[[str], str]) -> Iterator[None]:
    """Change a file on a host, and restore it after the block."""
    text = file.read_text()
    file.write_text(change(text))
    try:
        yield
    finally:
        file.write_text(text)
