"""Helpers for runs against hosts with systemd."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.lab.command import Running
from tests.systemd.fleet import QUICK_CHECKS, Fleet

SOON = 120.0  # how long (s) to wait for expected output


def launch(fleet: Fleet, *arguments: str) -> Running:
    """Launch a roll with quick checks in the background, so that a test can interfere with it."""
    return fleet.launch("--bootstrap-server", fleet.bootstrap, *QUICK_CHECKS, *arguments)


@contextmanager
def changed(file: Path, change: Callable[[str], str]) -> Iterator[None]:
    """Change a file on a host, and restore it after the block."""
    text = file.read_text()
    file.write_text(change(text))
    try:
        yield
    finally:
        file.write_text(text)


BOOT_ID = "/proc/sys/kernel/random/boot_id"
