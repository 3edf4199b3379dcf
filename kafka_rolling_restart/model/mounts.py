"""The mounts that hold a node's log directories, as its host reports them."""

from dataclasses import dataclass

VOLATILE_TYPES = ("tmpfs", "ramfs")


@dataclass(frozen=True)
class LogMount:
    """One log directory, and the mount that its path leads to."""

    directory: str
    """As the node's settings name it."""
    path: str
    """Where it is on the host, without any links."""
    point: str
    device: tuple[int, int]
    type: str
    is_covered: bool = False
    """Whether the process has the directory's `.lock` open on another device."""

    @property
    def is_disk(self) -> bool:
        """Whether the mount keeps data across a reboot, and the host can boot without it."""
        return self.point != "/" and self.type not in VOLATILE_TYPES


@dataclass(frozen=True)
class LogMounts:
    mounts: tuple[LogMount, ...] = ()
    locks: tuple[tuple[int, int], ...] = ()
    """The device of each lock that the process holds. Kafka holds one in each log directory."""
    clock_s: int = 0
    """The host's wall clock."""

    @property
    def disks(self) -> list[LogMount]:
        return [mount for mount in self.mounts if mount.is_disk]

    @property
    def locked_points(self) -> set[str]:
        """The mount points on whose devices the process holds a lock."""
        return {mount.point for mount in self.mounts if mount.device in self.locks}


@dataclass(frozen=True)
class LateDisks:
    """Disks that were not mounted before a node started, or are still missing."""

    points: tuple[str, ...] = ()
    since_s: int | None = None
    """By the host's clock: any segment on those disks that has changed since then is new. The
    recovery marker does not keep this."""
