"""The mounts that hold a node's log directories, as its host reports them."""

from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace

VOLATILE_TYPES = ("tmpfs", "ramfs")
Device = tuple[int, int]


@dataclass(frozen=True)
class LogMount:
    """One log directory, and the mount that its path leads to."""

    directory: str
    """As the node's settings name it."""
    path: str
    """Where it is on the host, without any links."""
    point: str
    device: Device
    type: str
    is_covered: bool = False
    """Whether the process has the directory's `.lock` open on another device."""
    outer_devices: frozenset[Device] = frozenset()
    """Those of the other mounts on the way to the path, which this one hides."""
    unmounted_point: str = ""
    """Where /etc/fstab has a mount that would hide the directory, but is not mounted."""

    @property
    def is_disk(self) -> bool:
        """Whether the mount keeps data across a reboot, and the host can boot without it."""
        return self.point != "/" and self.type not in VOLATILE_TYPES


@dataclass(frozen=True)
class LogMounts:
    mounts: tuple[LogMount, ...] = ()
    locks: tuple[Device, ...] = ()
    """The device of each lock that the process holds. Kafka holds one in each log directory."""
    clock_s: int = 0
    """The host's wall clock."""
    has_booted: bool = False
    """Whether the boot has finished. A service may still mount a disk after that."""

    @property
    def disks(self) -> list[LogMount]:
        return [mount for mount in self.mounts if mount.is_disk]

    @property
    def surplus_locks(self) -> Counter[Device]:
        """The locks that none of the directories explains."""
        devices = {mount.path: mount.device for mount in self.mounts}
        return Counter(self.locks) - Counter(devices.values())

    def of(self, directories: Collection[str]) -> "LogMounts":
        """Return the mounts of only these directories."""
        wanted = {directory.rstrip("/") for directory in directories}
        kept = tuple(mount for mount in self.mounts if mount.directory.rstrip("/") in wanted)
        return replace(self, mounts=kept)


def points_of(mounts: Iterable[LogMount]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(mount.point for mount in mounts))


@dataclass(frozen=True)
class LateDisks:
    """Disks that were not mounted before a node started, or are still missing. The recovery marker
    keeps only their ``points``."""

    points: tuple[str, ...] = ()
    since_s: int | None = None
    """By the host's clock: any segment on those disks that has changed since then is new."""
    all_points: tuple[str, ...] = ()
    """The mount points of all the node's disks."""
    is_certain: bool = True
    """False if only the node's locks show it, and not its open files."""
