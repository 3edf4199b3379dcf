"""Find out which mounts hold a node's log directories, and whether a boot waits for them.

A broker that starts before its disk is mounted fills the directory below the mount point from the
other brokers. If the disk is then mounted over it, the broker keeps its open files, but creates new
segments on the disk. After its next start, those logs have a gap. `mounts.sh` runs the queries, and
`roll/losses/late_disks.py` has the checks around a reboot.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import pairwise

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.facts import QUERY_TIMEOUT_S, parse
from kafka_rolling_restart.hosts.node import HostedNode
from kafka_rolling_restart.hosts.unit import SERVICE
from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.mounts import LateDisks, LogMount, LogMounts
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
    mounts = []
    for directory, section in zip(directories, _sections(pairs, "path"), strict=True):
        path = dict(section)["path"]
        above = [value.split(" ", 2) for key, value in section if key == "mount"]
        if not above:  # in a chroot, the table has no root
            continue
        # the innermost mount, and of several at one point, the last
        device, kind, point = max(reversed(above), key=lambda fields: len(fields[-1]))
        point = re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), point)
        is_covered = ("covered", path) in pairs
        mounts.append(LogMount(directory, path, point, _device(device, 10), kind, is_covered))
    locks = tuple(_device(value, 16) for key, value in pairs if key == "lock")
    return LogMounts(tuple(mounts), locks, clock_s=int(dict(pairs)["clock"]))


def _sections(pairs: Sequence[tuple[str, str]], first_key: str) -> list[Sequence[tuple[str, str]]]:
    begins = [index for index, (key, _) in enumerate(pairs) if key == first_key]
    return [pairs[begin:end] for begin, end in pairwise([*begins, len(pairs)])]


def _device(text: str, base: int) -> tuple[int, int]:
    major, minor = text.split(":")
    return int(major, base), int(minor, base)


def find_covering_disks(mounts: LogMounts, jvm: Jvm) -> LateDisks | None:
    """Return the disks that were mounted over the running process. On an overlay, a file and its
    directory always report different devices, so a lock on the mount overrules that sign."""
    covered = [disk for disk in mounts.disks if disk.is_covered and disk.device not in mounts.locks]
    if not covered:
        return None
    started_s = mounts.clock_s - jvm.uptime_ms // 1000
    return LateDisks(tuple(dict.fromkeys(disk.point for disk in covered)), started_s)


def describe_unseen_covering(mounts: LogMounts, obstacle: str) -> str:
    """Return why a disk may lie over the process unnoticed, or "". ``obstacle`` keeps the login
    from seeing its open files, but everybody sees its locks."""
    unlocked = [disk for disk in mounts.disks if disk.device not in mounts.locks]
    if not (obstacle and mounts.locks and unlocked):
        return ""
    return (
        f"the node holds no lock on the disk at {unlocked[0].point}. If that disk was mounted "
        f"after its start, a restart LOSES DATA, but that cannot be verified: {obstacle}"
    )


def find_boot_risks(
    node: HostedNode, mounts: LogMounts, unit: str, needs_format: bool
) -> Iterator[Problem]:
    """Warn about disks that a reboot mounts late or not at all. ``unit`` runs the node, and may be
    unknown. With ``needs_format``, the node cannot start on an empty directory unless its start
    formats that. Raises `SshError`."""
    types = {disk.point: disk.type for disk in mounts.disks}
    if not types:
        return
    arguments = (node.profile.owner, node.profile.program, unit, *types)
    pairs = parse(node.owner_queries.send(QUERY_TIMEOUT_S, "boot_order", *arguments))
    if not pairs:
        raise SshError("the host did not report its boot order", code="process-check-failed")
    starts_empty = not needs_format or "formats" in dict(pairs)
    unit_after = dict(pairs).get("unit_after", "").split()
    for mount in map(dict, _sections(pairs, "point")):
        point = mount["point"]
        requirement = (
            f"`RequiresMountsFor={point}` to the [Unit] section of "
            f"{unit + SERVICE if unit else 'the unit that starts it at boot'}"
        )
        if not (mount.get("FragmentPath") or "fstab" in mount):
            if types[point] != "zfs":  # ZFS mounts its datasets by itself
                text = (
                    f"its data is on {point}, which has neither an entry in /etc/fstab nor a mount "
                    "unit. If nothing mounts it after --reboot, the node is left stopped. Add it "
                    f"to /etc/fstab, and add {requirement}"
                )
                yield Problem(text, code=LATE_MOUNT, is_urgent=True)
        elif starts_empty and not _boot_waits_for(mount, unit, unit_after):
            text = (
                f"the boot does not wait for {point}, so after --reboot, the node may start on the "
                f"empty directory below it. The run would then leave it stopped. Add {requirement}"
            )
            yield Problem(text, code=LATE_MOUNT)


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
