"""Make sure that a node runs on its own disks after --reboot. `hosts/mounts.py` explains the harm.

1. Before the stop, the run notes on which mounts the old process shows a lock.
2. Right before the reboot, it notes the mounts again, as --while-stopped may have changed them.
3. After the reboot, the start waits for those mounts. If one never comes, the node is left stopped.
4. The host may start the node by itself, so `rejoin.py` has each new process judged once it has
   joined. A process that fails until its disk is there does no harm, and is not judged.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from kafka_rolling_restart.errors import EndedEarly, SshError
from kafka_rolling_restart.model.broker import Broker, Jvm
from kafka_rolling_restart.model.changes import DataLoss, LossKind, RunningSettings
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.model.mounts import LateDisks, LogMount, LogMounts
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.roll.roll import Roll, RollEvents
from kafka_rolling_restart.rules.hazards import running_log_dirs

POLL_S = 3.0


def note_locks(roll: Roll, node: Broker, jvm: Jvm | None) -> None:
    """Step 1, for the process that the host shows. Raises `EndedEarly`: the node is untouched."""
    if not roll.settings.reboot or roll.settings.no_configuration_check:
        return
    host = roll.hosts[node.id]
    running = roll.running_settings.get(node.id)
    directories = host.data_dirs
    if not directories and isinstance(running, RunningSettings):  # its file may be private
        directories = _running_dirs(running)
    try:
        roll.mounts_before_stop[node.id] = host.read_mounts(directories, jvm.pid if jvm else None)
    except SshError as error:
        raise EndedEarly(f"{node} was not stopped: {error}", code=error.code) from error


def note_mounts(roll: Roll, node: Broker, upcoming: NextSettings | None) -> None:
    """Step 2. ``upcoming`` are the settings after the post-stop tasks, if they were read."""
    mounts = roll.mounts_before_stop.get(node.id)
    if mounts is None:
        return
    directories = [mount.directory for mount in mounts.mounts]
    if upcoming is not None and "log.dirs" in upcoming.values:
        listed = [*upcoming.values["log.dirs"].split(","), *_metadata_dir(upcoming.values)]
        directories = [directory.strip() for directory in listed]
    with suppress(SshError):  # the mounts from before the stop then apply
        mounts = roll.hosts[node.id].read_mounts(directories, pid=None)
    roll.mounts_before_reboot[node.id] = mounts


def wait_for_disks(roll: Roll, node: Broker) -> DataLoss | None:
    """Step 3. Return a loss if a disk is still missing after --unhealthy-time-limit."""
    began = roll.clock.now()
    reported: Sequence[str] = ()
    # Meanwhile, another thread may judge the node, or find that it needs fewer disks.
    while node not in roll.data_losses and (disks := _noted(roll, node).disks):
        try:
            missing = _find_unmounted(disks, roll.hosts[node.id].read_mounts_again(disks, pid=None))
            if not missing:
                break
        except SshError:
            missing = []
        waited_s = roll.clock.now() - began
        if waited_s >= roll.rule.limit:
            if not missing or node in roll.data_losses:
                break  # without a response, the start goes ahead, and step 4 judges it
            reason = (
                f"the disk is still missing {waited_s:.0f} s after the reboot, and a start could "
                "use the empty directory below the mount point"
            )
            return _loss(roll, node, missing, reason)
        if missing and (points := _points(missing)) != reported:
            reported = points
            text = f"waiting up to {roll.rule.limit - waited_s:.0f} s for its host to mount "
            RollEvents(roll, node).say(text + ", ".join(points))
        roll.clock.sleep(POLL_S)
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
        return not self._has_passed and bool(_noted(self._roll, self._node).disks)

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
            points = ", ".join(_points(_noted(self._roll, self._node).disks))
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
        if directories := _running_dirs(settings) if settings else host.read_data_dirs(pid):
            self._forget_other_directories(directories)
        noted = _noted(roll, node)
        now = host.read_mounts_again(noted.disks, pid)
        before = roll.mounts_before_stop[node.id]
        # Some file systems show their locks on another device, or not at all.
        shows_locks = before.locked_points if pid else set()
        unmounted = _find_unmounted(noted.disks, now)
        unlocked = [disk for disk in noted.disks if disk.point in shows_locks - now.locked_points]
        late = list(dict.fromkeys([*unmounted, *unlocked]))
        # A process that runs below a mount has its lock elsewhere. One that is exiting, or has
        # taken a log directory offline, only has fewer locks.
        expected_locks = min(len({mount.path for mount in noted.mounts}), len(before.locks))
        if unlocked and not unmounted and len(now.locks) < expected_locks:
            self._error = "its process does not hold a lock in each of its log directories"
            return None
        if not late:
            self._has_passed = True
            return None
        reason = "it has started without that disk, and may have written below the mount point"
        return replace(_loss(roll, node, late, reason), has_run=True)

    def _forget_other_directories(self, directories: Sequence[str]) -> None:
        noted = _noted(self._roll, self._node)
        used = {directory.rstrip("/") for directory in directories}
        kept = tuple(mount for mount in noted.mounts if mount.directory.rstrip("/") in used)
        self._roll.mounts_before_reboot[self._node.id] = replace(noted, mounts=kept)


def _noted(roll: Roll, node: Broker) -> LogMounts:
    return roll.mounts_before_reboot.get(node.id, LogMounts())


def _running_dirs(settings: RunningSettings) -> tuple[str, ...]:
    return (*running_log_dirs(settings), *_metadata_dir(settings.static))


def _metadata_dir(values: Mapping[str, str | None]) -> list[str]:
    directory = values.get("metadata.log.dir")
    return [directory] if directory else []


def _find_unmounted(disks: Sequence[LogMount], now: LogMounts) -> list[LogMount]:
    """Return the disks whose paths now lead to a mount further out."""
    points = {mount.directory: mount.point for mount in now.mounts}
    return [disk for disk in disks if len(points.get(disk.directory, "/")) < len(disk.point)]


def _points(disks: Sequence[LogMount]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(disk.point for disk in disks))


def _loss(roll: Roll, node: Broker, disks: Sequence[LogMount], reason: str) -> DataLoss:
    # The shutdown may have written to a segment in the second in which the mounts were noted.
    late_disks = LateDisks(_points(disks), since_s=_noted(roll, node).clock_s + 1)
    return DataLoss(LossKind.LATE_DISK, reason=reason, late_disks=late_disks)
