"""Find out which mounts hold a node's log directories, and whether a boot waits for them.

A broker that starts before its disk is mounted fills the directory below the mount point from the
other brokers. If the disk is then mounted over it, the broker keeps its open files, but creates new
segments on the disk. After its next start, those logs have a gap. `mounts.sh` runs the queries, and
`roll/losses/late_disks.py` has the checks around a reboot.
"""

import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.facts import QUERY_TIMEOUT_S, parse
from kafka_rolling_restart.hosts.node import HostedNode
from kafka_rolling_restart.hosts.unit import SERVICE
from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.mounts import Device, LateDisks, LogMount, LogMounts, points_of
from kafka_rolling_restart.model.verdict import Problem

LATE_MOUNT = "disk-may-mount-late"
MOUNTS_TIMEOUT_S = 20.0  # a broker may have 100,000 open files


def read_mounts(node: HostedNode, directories: Sequence[str], pid: int | None) -> LogMounts:
    """Return the mounts of those directories that are on the host, and the locks of a process.
    Raises `SshError`."""
    paths = {
        directory: path
        for directory in directories
        if directory.startswith("/")
        for path in node.container.host_paths([directory])
    }
    return _query(node, node.owner_queries.send, paths, pid)


def read_mounts_again(node: HostedNode, earlier: Sequence[LogMount], pid: int | None) -> LogMounts:
    """Like `read_mounts`, for paths that are already resolved, and so need no sudo."""
    return _query(node, node.queries.send, {mount.directory: mount.path for mount in earlier}, pid)


def _query(
    node: HostedNode, send: Callable[..., str], paths: Mapping[str, str], pid: int | None
) -> LogMounts:
    if not paths:
        return LogMounts()
    output = send(MOUNTS_TIMEOUT_S, "log_mounts", node.profile.owner, pid or 0, *paths.values())
    try:
        return parse_mounts(output, list(paths))
    except (KeyError, ValueError) as error:
        text = "the host did not report the mounts of the log directories"
        raise SshError(text, sent=True, code="process-check-failed") from error


def parse_mounts(output: str, directories: Sequence[str]) -> LogMounts:
    """Parse the response to `log_mounts`. Raises `KeyError` or `ValueError` if it is incomplete."""
    pairs = parse(output)
    listed = [_unescaped(value).rstrip("/") for key, value in pairs if key == "listed"]
    mounts = []
    for directory, section in zip(directories, _sections(pairs, "path"), strict=True):
        path = dict(section)["path"]
        above = [value.split(" ", 2) for key, value in section if key == "mount"]
        if not above:  # in a chroot, the table has no root
            continue
        # the innermost mount, and of several at one point, the last
        *outer, (device, kind, escaped_point) = sorted(above, key=lambda fields: len(fields[-1]))
        point = _unescaped(escaped_point)
        further_in = [
            other
            for other in listed
            if len(other) > len(point) and f"{path}/".startswith(f"{other}/")
        ]
        mounts.append(
            LogMount(
                directory,
                path,
                point,
                _device(device, 10),
                kind,
                is_covered=("covered", path) in pairs,
                outer_devices=frozenset(_device(fields[0], 10) for fields in outer),
                unmounted_point=max(further_in, key=len, default=""),
            )
        )
    locks = tuple(_device(value, 16) for key, value in pairs if key == "lock")
    values = dict(pairs)
    return LogMounts(tuple(mounts), locks, int(values["clock"]), has_booted="booted" in values)


def _unescaped(point: str) -> str:
    """The kernel has octal escapes, and findmnt hexadecimal ones."""

    def character(escape: re.Match[bytes]) -> bytes:
        return bytes([int(escape[1], 8) if escape[1] else int(escape[2], 16)])

    escapes = rb"\\(?:([0-3][0-7]{2})|x([0-9a-f]{2}))"
    return re.sub(escapes, character, point.encode()).decode(errors="replace")


def _sections(pairs: Sequence[tuple[str, str]], first_key: str) -> list[Sequence[tuple[str, str]]]:
    begins = [index for index, (key, _) in enumerate(pairs) if key == first_key]
    return [pairs[begin:end] for begin, end in pairwise([*begins, len(pairs)])]


def _device(text: str, base: int) -> Device:
    major, minor = text.split(":")
    return int(major, base), int(minor, base)


def find_covered_by_locks(
    mounts: LogMounts, old_process: LogMounts | None = None
) -> list[LogMount]:
    """Return the directories that a disk has covered, according to the locks, which every login can
    see. ``mounts`` must have the directories that the process really uses.

    A missing lock alone proves nothing, as after a hot swap. The process must also hold a surplus
    lock further out. One that the ``old_process`` had too is no evidence, as it may be an agent's.
    """
    surplus = mounts.surplus_locks - (old_process.surplus_locks if old_process else Counter())
    return [
        disk
        for disk in mounts.disks
        if disk.device not in mounts.locks and not disk.outer_devices.isdisjoint(surplus)
    ]


def find_covering_disks(mounts: LogMounts, jvm: Jvm, sees_open_files: bool) -> LateDisks | None:
    """Return the disks that were mounted over the running process. On an overlay, a file and its
    directory always report different devices, so a lock on the mount overrules that sign."""
    if sees_open_files:
        covered = [
            disk for disk in mounts.disks if disk.is_covered and disk.device not in mounts.locks
        ]
    else:
        covered = find_covered_by_locks(mounts)
    if not covered:
        return None
    started_s = mounts.clock_s - jvm.uptime_ms // 1000
    return LateDisks(points_of(covered), started_s, points_of(mounts.disks), sees_open_files)


def describe_unverified_covering(disks: LateDisks) -> str:
    """Describe what the locks show for the directories of a file that may have been edited."""
    return (
        f"its locks do not match a log directory on {', '.join(disks.points)}. Unless you have "
        "just changed log.dirs, that disk was mounted after its start, and a restart loses "
        "records. To verify that, repeat the dry run with the DescribeConfigs ACL on the cluster "
        "(for a broker), or with a login that may act as the node's user (outside a container)"
    )


@dataclass(frozen=True)
class BootOrder:
    """What a reboot does with a node's disks."""

    warnings: tuple[Problem, ...] = ()
    mounted_by_start: frozenset[str] = frozenset()
    """The mount points that the node's start may mount, if the boot has not."""
    pulled_in_by_unit: frozenset[str] = frozenset()
    """Those of them that it certainly tries to mount, because its unit requires or wants them."""


def read_boot_order(
    node: HostedNode, mounts: LogMounts, unit: str, needs_format: bool, is_start_opaque: bool
) -> BootOrder:
    """``unit`` runs the node, and may be unknown. With ``needs_format``, the node cannot start on
    an empty directory unless its start formats that. With ``is_start_opaque``, its start command
    may do anything. Raises `SshError`."""
    warnings = _warn_of_unmounted(mounts)
    types = {disk.point: disk.type for disk in mounts.disks}
    if not types:
        return BootOrder(tuple(warnings))
    arguments = (node.profile.owner, node.profile.program, unit, *types)
    pairs = parse(node.owner_queries.send(QUERY_TIMEOUT_S, "boot_order", *arguments))
    if not pairs:
        raise SshError("the host did not report its boot order", code="process-check-failed")
    values = dict(pairs)
    starts_empty = not needs_format or "formats" in values
    may_mount_any = is_start_opaque or "prelude" in values
    pulled_in = set()
    unlisted = []
    late = []
    for mount in map(dict, _sections(pairs, "point")):
        point = mount["point"]
        if unit + SERVICE in f"{mount.get('RequiredBy')} {mount.get('WantedBy')}".split():
            pulled_in.add(point)
        if not (mount.get("FragmentPath") or "fstab" in mount):
            if types[point] != "zfs":  # ZFS mounts its datasets by itself
                unlisted.append(point)
        elif starts_empty and not _boot_waits_for(
            mount, unit, values.get("unit_after", "").split()
        ):
            late.append(point)
    # With such a requirement, systemd would wait for the disk before the start can unlock it.
    exception = ". Change nothing if the start itself mounts it" if may_mount_any else ""
    for text in _describe_late(unlisted, late, list(types), unit):
        warnings.append(Problem(text + exception, code=LATE_MOUNT))
    mounted_by_start = frozenset(types if may_mount_any else pulled_in)
    return BootOrder(tuple(warnings), mounted_by_start, frozenset(pulled_in))


def _warn_of_unmounted(mounts: LogMounts) -> list[Problem]:
    points = dict.fromkeys(filter(None, (mount.unmounted_point for mount in mounts.mounts)))
    if not points:
        return []
    text = (
        f"/etc/fstab has a disk at {', '.join(points)}, but it is not mounted, so the node uses "
        "the directory below it. Mounting the disk, as --reboot may do, hides that directory, so "
        "the node may LOSE DATA. Remove that entry. Or, to use the disk, stop only this node, "
        "mount the disk elsewhere, set its old contents aside, and copy that directory to it "
        "before you mount it in its place"
    )
    return [Problem(text, code=LATE_MOUNT, is_urgent=True)]


def _describe_late(
    unlisted: Sequence[str], late: Sequence[str], all_points: Sequence[str], unit: str
) -> list[str]:
    """Neither warning is urgent, because a sound host can get it on every run."""
    name = unit + SERVICE if unit else "the unit that starts it at boot"
    requirement = f"`RequiresMountsFor={' '.join(all_points)}` to the [Unit] section of {name}"
    texts = []
    if unlisted:
        texts.append(
            f"its data is on {', '.join(unlisted)}, for which there is neither an entry in "
            "/etc/fstab nor a mount unit. If nothing mounts it after --reboot, the node is left "
            f"stopped. If a script mounts it at boot, order {name} after that script. Otherwise, "
            f"add it to /etc/fstab, and add {requirement}"
        )
    if late:
        texts.append(
            f"the boot does not wait for {', '.join(late)}, so after --reboot, the node may start "
            "on the empty directory below it. The run would then leave it stopped. "
            f"Add {requirement}"
        )
    return texts


def _boot_waits_for(mount: Mapping[str, str], unit: str, unit_after: Sequence[str]) -> bool:
    options = mount.get("fstab", "").split(",")
    before = set(mount.get("Before", "").split())
    services = {name for name in before if name.endswith(SERVICE)}
    if unit + SERVICE in services or (services and not unit) or "x-systemd.automount" in options:
        return True
    # A mount that was made by hand comes before local-fs.target, whatever its options in fstab.
    if "nofail" in options or "noauto" in options:
        return False
    return not before.isdisjoint(["local-fs.target", *unit_after])
