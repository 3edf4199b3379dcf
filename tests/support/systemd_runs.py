"""Helpers for runs against hosts with systemd."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.lab.command import Running
from tests.systemd.fleet import QUICK_CHECKS, Fleet

SOON = 120.0  # s for something to be printed


def launch(fleet: Fleet, *arguments: str) -> Running:
    """Launch a roll with quick checks, to interfere with it."""
    return fleet.launch("--bootstrap-server", fleet.bootstrap, *QUICK_CHECKS, *arguments)


@contextmanager
def changed(file: Path, change: Callable[[str], str]) -> Iterator[None]:
    """Change a file of a host for the block."""
    text = file.read_text()
    file.write_text(change(text))
    try:
        yield
    finally:
        file.write_text(text)


BOOT_ID = "/proc/sys/kernel/random/boot_id"
