"""Find log directories whose file system is nearly full.

A node that has restarted writes all that it missed in a short time, and Kafka takes a log directory
offline when a write fails.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from math import ceil

from kafka_rolling_restart.hosts.facts import parse
from kafka_rolling_restart.model.verdict import Problem

NEARLY_FULL_PERCENT = 95
MIB = 1024 * 1024


@dataclass(frozen=True)
class DiskSpace:
    """The file system of a directory."""

    directory: str
    used_bytes: int
    available_bytes: int
    """Without the blocks that are reserved for root."""

    @property
    def used_percent(self) -> int:
        """As `df` shows it. 0 for a file system that reports no size."""
        total = self.used_bytes + self.available_bytes
        return ceil(100 * self.used_bytes / total) if total else 0


def parse_disk_space(output: str) -> list[DiskSpace]:
    """Return the directories that the host could measure, from the response to `disk_space`."""
    disks = []
    for key, value in parse(output):
        numbers, _, directory = value.partition(" .")
        if key != "blocks":
            continue
        try:
            block_size, total, free, available = map(int, numbers.split())
        except ValueError:
            continue
        disks.append(DiskSpace(directory, (total - free) * block_size, available * block_size))
    return disks


def find_full_disks(disks: Iterable[DiskSpace]) -> Iterator[Problem]:
    """Yield a warning for each directory whose file system is nearly full."""
    for disk in disks:
        if disk.used_percent >= NEARLY_FULL_PERCENT:
            text = (
                f"the file system of its log directory {disk.directory} is {disk.used_percent}% "
                f"full ({disk.available_bytes // MIB:,} MiB left). If it fills up, the node may "
                "fail to start or to catch up. Free up disk space first"
            )
            yield Problem(text, code="disk-nearly-full")
