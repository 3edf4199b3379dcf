"""Make sure that a node runs on its own disks after --reboot. `hosts/mounts.py` explains the harm.

1. Before the stop, the run notes the locks of the old process.
2. Right before the reboot, it notes the mounts again, as --while-stopped may have changed them.
3. After the reboot, the start waits for those mounts. If one never comes, the node is left stopped.
   A start whose unit requires or wants the mount waits only for the end of the boot. So does one
   for which fstab lists a disk that was not mounted before. A start that only may mount the disk,
   such as a wrapper script, goes ahead `AFTER_BOOT_S` later.
4. The host may start the node by itself, so `rejoin.py` has each new process judged once it has
   joined. A process that fails until its disk is there does no harm, and is not judged.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from kafka_rolling_restart.errors import EndedEarly, SshError
from kafka_rolling_restart.hosts.mounts import find_covered_by_locks
from kafka_rolling_restart.model.broker import Broker, Jvm
from kafka_rolling_restart.model.changes import DataLoss, LossKind, RunningSettings
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.model.mounts import LateDisks, LogMount, LogMounts, points_of
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.roll.roll import Roll, RollEvents
from kafka_rolling_restart.roll.running_settings import running_dirs_of
from kafka_rolling_restart.rules.hazards import running_data_dirs

POLL_S = 3.0
AFTER_BOOT_S = 60.0  # a service may mount a disk after the boot has finished


def note_locks(roll: Roll, node: Broker, jvm: Jvm | None) -> None:
    """Step 1, for the process that the host shows. Raises `EndedEarly`: the node is untouched."""
    if not roll.settings.reboot or roll.settings.no_configuration_check:
        return
    host = roll.hosts[node.id]
    directories = [*host.locked_dirs, *running_dirs_of(roll, node.id)]
    try:
        roll.mounts_before_stop[node.id] = host.read_mounts(directories, jvm.pid if jvm else None)
    except SshError as error:
        raise EndedEarly(f"{node} was not stopped: {error}", code=error.code) from error


def note_mounts(roll: Roll, node: Broker, upcoming: NextSettings | None) -> None:
    """Step 2. ``upcoming`` are the settings after the post-stop tasks, if they were read."""
    mounts = roll.mounts_before_stop.get(node.id)
    if mounts is None:
        return
    directories = roll.hosts[node.id].data_dirs or running_dirs_of(roll, node.id)
    mounts = mounts.of(directories)
    if upcoming is not None and "log.dirs" in upcoming.values:
        listed = [
            *upcoming.values["log.dirs"].split(","),
            upcoming.values.get("metadata.log.dir", ""),
        ]
        directories = [directory.strip() for directory in listed if directory]
    with suppress(SshError):  # the mounts from before the stop then apply
        mounts = roll.hosts[node.id].read_mounts(directories, pid=None)
    roll.mounts_before_reboot[node.id] = mounts


def wait_for_disks(roll: Roll, node: Broker) -> DataLoss | None:
    """Step 3. Return a loss if a disk is still missing after --unhealthy-time-limit."""
    host = roll.hosts[node.id]
    began = roll.clock.now()
    booted_at_s: float | None = None  # like `waited_s`, since the wait began
    reported: tuple[Sequence[str], bool] | None = None
    # Meanwhile, another thread may judge the node, or find that it needs fewer disks.
    while node not in roll.data_losses and _points_to_verify(roll, node):
        noted = _noted(roll, node)
        waited_s = roll.clock.now() - began
        is_over = waited_s >= roll.rule.limit
        try:
            now = host.read_mounts_again(noted.mounts, pid=None)
            missing = _find_unmounted(noted.disks, now)
            may_return = any(mount.unmounted_point for mount in now.mounts)
            if now.has_booted and booted_at_s is None:
                booted_at_s = waited_s
            if is_over or (booted_at_s is not None and waited_s >= booted_at_s + AFTER_BOOT_S):
                missing = [disk for disk in missing if disk.point not in host.mounted_by_start]
            if now.has_booted or is_over:
                missing = [disk for disk in missing if disk.point not in host.pulled_in_by_unit]
                may_return = False
            if not missing and not may_return:
                break
        except SshError:
            missing = []
        if is_over:
            if not missing or node in roll.data_losses:
                break  # without a response, the start goes ahead, and step 4 judges it
            reason = (
                f"the disk is still missing {waited_s:.0f} s after the reboot, and a start could "
                "use the empty directory below the mount point"
            )
            return _loss(roll, node, missing, reason)
        points = points_of(missing)
        is_left_to_start = booted_at_s is not None and host.mounted_by_start.issuperset(points)
        if missing and (points, is_left_to_start) != reported:
            reported = (points, is_left_to_start)
            text = _describe_wait(points, roll.rule.limit - waited_s, is_left_to_start)
            RollEvents(roll, node).say(text)
        roll.clock.sleep(POLL_S)
    return None


def _describe_wait(points: Sequence[str], left_s: float, is_left_to_start: bool) -> str:
    mount = f"for its host to mount {', '.join(points)}"
    if not is_left_to_start:
        return f"waiting up to {left_s:.0f} s {mount}"
    return (
        f"the boot has finished: waiting up to {min(left_s, AFTER_BOOT_S):.0f} s {mount}, "
        "before leaving that to the start command"
    )


def find_missing_after_start(roll: Roll, node: Broker) -> DataLoss | None:
    """Return a loss if a start has failed, and has not mounted a disk that was left to it."""
    host = roll.hosts[node.id]
    disks = [disk for disk in _noted(roll, node).disks if disk.point in host.mounted_by_start]
    with suppress(SshError):
        if missing := _find_unmounted(disks, host.read_mounts_again(disks, pid=None)):
            return _loss(roll, node, missing, "the disk is still missing, and its start has failed")
    return None


class DiskCheck:
    """Step 4, for one new process. That can take several attempts, because the broker may join
    before its host accepts a login."""

    def __init__(self, roll: Roll, node: Broker) -> None:
        self._roll = roll
        self._node = node
        self._has_passed = False
        self._error = ""

    @property
    def is_pending(self) -> bool:
        return not self._has_passed and bool(_points_to_verify(self._roll, self._node))

    def compare(self, settings: RunningSettings | None) -> DataLoss | None:
        """Make one attempt, and return the loss if the node must be stopped. ``settings`` are those
        of the new process, if they are known."""
        if not self.is_pending:
            return None
        try:
            return self._compare(settings)
        except SshError as error:
            self._error = str(error)
            return None

    def warn_if_incomplete(self) -> None:
        if self.is_pending:
            points = ", ".join(_points_to_verify(self._roll, self._node))
            text = (
                f"could not verify that it runs on the disk at {points}: {self._error}. The run "
                "continues, so check that the disk was mounted before the broker started"
            )
            label = self._roll.label(self._node)
            self._roll.report.warn(text, label, code="configuration-unchecked", is_urgent=True)

    def _compare(self, settings: RunningSettings | None) -> DataLoss | None:
        roll = self._roll
        node = self._node
        host = roll.hosts[node.id]
        process = host.find_process()
        if process.presence in (Presence.UNKNOWN, Presence.ABSENT):
            self._error = process.description
            return None
        pid = process.jvm.pid if process.jvm else None
        if directories := running_data_dirs(settings) if settings else host.read_locked_dirs(pid):
            roll.mounts_before_reboot[node.id] = _noted(roll, node).of(directories)
        noted = _noted(roll, node)
        now = host.read_mounts_again(noted.mounts, pid)
        before = roll.mounts_before_stop[node.id]
        late = [*_find_unmounted(noted.disks, now), *find_covered_by_locks(now, before)]
        if late:
            reason = "it has started without that disk, and may have written below the mount point"
            return replace(_loss(roll, node, late, reason), has_run=True)
        if pid and before.locks and not now.locks:  # it may be exiting
            self._error = "its process does not hold a lock in any log directory"
        else:
            self._has_passed = True
        return None


def _noted(roll: Roll, node: Broker) -> LogMounts:
    return roll.mounts_before_reboot.get(node.id, LogMounts())


def _points_to_verify(roll: Roll, node: Broker) -> list[str]:
    """Return the points of the node's disks, and of those that the reboot may bring back."""
    noted = _noted(roll, node)
    returning = filter(None, (mount.unmounted_point for mount in noted.mounts))
    return list(dict.fromkeys([*points_of(noted.disks), *returning]))


def _find_unmounted(disks: Sequence[LogMount], now: LogMounts) -> list[LogMount]:
    """Return the disks whose paths now lead to a mount further out."""
    points = {mount.directory: mount.point for mount in now.mounts}
    return [disk for disk in disks if len(points.get(disk.directory, "/")) < len(disk.point)]


def _loss(roll: Roll, node: Broker, disks: Sequence[LogMount], reason: str) -> DataLoss:
    # The shutdown may have written to a segment in the second in which the mounts were noted.
    since_s = _noted(roll, node).clock_s + 1
    late_disks = LateDisks(points_of(disks), since_s, tuple(_points_to_verify(roll, node)))
    return DataLoss(LossKind.LATE_DISK, reason=reason, late_disks=late_disks)
