"""The steps for a stopped node whose disk was mounted late. `hosts/mounts.py` explains the harm."""

from datetime import datetime, timezone

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.mounts import LateDisks
from kafka_rolling_restart.text import quoted

GIVE_UP_DISK = (
    "If you have given up that disk, and the partitions that have no replica elsewhere, remove it "
    "from log.dirs, from /etc/fstab and from RequiresMountsFor= on that host only, and run "
    "`systemctl daemon-reload`. If the disk had the broker's only log directory or its metadata "
    "log, provide a new one, and with KRaft, format it for the existing cluster. Then start the "
    "broker"
)


def mount_disks(node: Broker, disks: LateDisks) -> str:
    return (
        f"If the disk is not mounted at {', '.join(disks.points)} on {node.host}, make sure that "
        f"{node} is stopped, and then mount the disk. Unless a script or Kafka's start mounts it, "
        "make sure that /etc/fstab lists it"
    )


def require_mounts(disks: LateDisks) -> str:
    """Leave out hosts whose disk is not mounted. With that line, their next `systemctl start` would
    mount it over the data that the broker uses, or fail."""
    others = "" if disks.all_points else ", with the mount points of any other log directories,"
    return (
        "On every host that has its disks mounted, add "
        f"`RequiresMountsFor={' '.join(disks.all_points or disks.points)}`"
        f"{others} to the [Unit] section of the unit that starts Kafka, and run `systemctl "
        "daemon-reload`. If a script mounts the disk at boot, order that unit after the script "
        "instead. If the start itself mounts it, do neither. Do not mount a disk on a host whose "
        "broker is running"
    )


def close_gaps(node: Broker, disks: LateDisks) -> list[str]:
    """Return the steps for a node that may have run below these disks."""
    if not node.is_broker:
        return []
    search = "Those have a *.log file that has changed since the reboot"
    if disks.since_s is not None:
        since = datetime.fromtimestamp(disks.since_s, timezone.utc).strftime(
            "%Y-%m-%d %H:%M:%S UTC"
        )
        points = " ".join(map(quoted, disks.points))
        search = f"As root, list them with `find {points} -name '*.log' -newermt '{since}'`"
    return [
        f"If {node} has run below the disk, find the partitions that got new segments on it "
        f"meanwhile, because their logs have a gap. {search}",
        "Move the directories of those partitions (such as TOPIC-0) out of the log directory, so "
        f"that {node} replicates them again from a broker without a gap. Never move "
        "__cluster_metadata-0. If a partition has no in-sync replica on another broker, move only "
        "its new segments",
        f"Delete .kafka_cleanshutdown in each log directory of {node}, even if you have moved "
        "nothing, so that it is not elected with an incomplete log",
        f"If {node} has several log directories, and now has a partition in two of them, move the "
        "copy that is not on this disk out too. Kafka does not start with two copies",
        f"Keep what you have moved on {node.host}, and the directory below the mount point, which "
        "a bind mount of / shows. For a partition without another in-sync replica, they have the "
        "only copy of the latest records. These steps do not restore those, so check its consumers",
    ]
