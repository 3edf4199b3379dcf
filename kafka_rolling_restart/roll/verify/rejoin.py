"""Judge each new process of a restarted broker as soon as it has joined the cluster.

A broker can join long before it is "back": a task may start it, its start command may keep running,
or its metrics may be missing. Kafka can make it a leader in that time. So a thread watches each
broker from its stop until its batch ends, and judges every new process once, by its settings
(`lost_lines.py`), by its disks (`late_disks.py`) and by its offsets (`lost_records.py`).

A broker can also be back long before it responds to those requests. The check then stays in
``roll.open_checks``, and `open_checks.py` continues it until the cluster is healthy.
"""

from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial

from kafka_rolling_restart.errors import BrokerDown
from kafka_rolling_restart.model.broker import Broker, Jvm
from kafka_rolling_restart.model.changes import DataLoss, RunningSettings, Unreadable
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.restart.broker_restart import BrokerRestart
from kafka_rolling_restart.roll.losses.late_disks import (
    DiskCheck,
    find_missing_after_start,
    note_mounts,
    wait_for_disks,
)
from kafka_rolling_restart.roll.losses.leave_stopped import (
    keep_stopped,
    leave_stopped,
    stop_if_seen_running,
)
from kafka_rolling_restart.roll.losses.loss_messages import (
    LOSES_DATA,
    data_loss_error,
)
from kafka_rolling_restart.roll.losses.lost_lines import (
    find_loss_after_start,
    find_loss_in_file,
    read_file,
)
from kafka_rolling_restart.roll.losses.lost_records import OffsetComparison
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import (
    ATTEMPTS,
    request_settings,
    settings_before_restart,
)
from kafka_rolling_restart.roll.verify.changes import report_applied_changes
from kafka_rolling_restart.roll.verify.discards import CHANGES
from kafka_rolling_restart.roll.verify.protections import check_started_broker, record_before_start
from kafka_rolling_restart.roll.verify.recorded_settings import clear_if_repaired
from kafka_rolling_restart.rules.discards import find_actual_discard
from kafka_rolling_restart.rules.protections import as_far_as_known
from kafka_rolling_restart.rules.settings import AUTHORIZER

MEMBERSHIP_POLL_S = 3.0
OFFSETS_POLL_S = 0.5
SECOND_READ_S = 1.0  # see `_read_settings`
# The cluster can look healthy while an empty broker is still creating its partitions, so a short
# health rule would pass before they report offsets. The run waits this long when the broker is
# back, which also gives a verdict after Ctrl-C or a failed task, and again after the health checks.
OFFSETS_WAIT_S = 30.0


@dataclass
class _Process:
    """What has been judged about one process of the broker."""

    first_seen_at: float
    registration: Hashable | None  # see `Membership.identity`
    offsets: OffsetComparison
    disks: DiskCheck
    settings: RunningSettings | None = None
    settings_error: str = ""  # why the last request for them failed
    are_settings_safe: bool = False

    @property
    def awaits_data_check(self) -> bool:
        return bool(self.offsets.pending) or self.disks.is_pending


class RejoinCheck:
    """The checks of one broker after its stop. If one fails, the broker is left stopped, and is in
    ``roll.data_losses``."""

    def __init__(self, roll: Roll, node: Broker) -> None:
        self._roll = roll
        self._node = node
        settings = roll.running_settings.get(node.id)
        self._old_settings = settings if isinstance(settings, RunningSettings) else None
        self._judges_settings = as_far_as_known(settings) is not None
        self._lock = roll.clock.lock()  # between the watching thread and that of the restart
        self._is_watching = False
        self._has_left = False  # the old process is no longer a member
        self._process: _Process | None = None
        self._has_reported_changes = False
        self._next_settings: NextSettings | None = None  # after the post-stop tasks

    @contextmanager
    def watching(self) -> Iterator[None]:
        """During the block, judge the broker whenever it has joined with a new process. Raises
        `BrokerDown` afterwards if it was left stopped."""
        noted_ids = {*self._roll.offsets_before_stop, *self._roll.mounts_before_stop}
        if not self._judges_settings and self._node.id not in noted_ids:
            yield
            return
        self._is_watching = True
        with self._roll.clock.repeating(MEMBERSHIP_POLL_S, self._try_poll):
            try:
                yield
            except Exception:  # after a second signal, the run does not wait
                self._finish()
                raise
            else:
                self._finish()
                self.raise_if_left_stopped()
            finally:
                self._is_watching = False

    def require_safe_start(self) -> None:
        """Raise `BrokerDown` if a broker that is not back must not run, also by the file on its
        host. If that check cannot run, the restart continues."""
        with self._lock:
            if self._is_left_stopped:  # a task may have started it again
                keep_stopped(self._roll, self._node)
            elif self._judges_settings or self._has_file_to_compare:
                self._check_file()
            self.raise_if_left_stopped()

    @property
    def _has_file_to_compare(self) -> bool:
        planned = self._roll.planned_settings.get(self._node.id)
        return planned is not None and (self._node.is_broker or planned.has(AUTHORIZER))

    def _check_file(self) -> None:
        roll = self._roll
        node = self._node
        file = self._next_settings = read_file(roll, node)
        record_before_start(roll, node, file)
        if file and (loss := find_loss_in_file(roll, node, file)):
            leave_stopped(roll, node, loss)

    def note_mounts(self) -> None:
        """Call this right before --reboot."""
        note_mounts(self._roll, self._node, self._next_settings)

    def wait_for_disks(self) -> None:
        """Wait after --reboot. If a disk does not come, leave the broker stopped, which cancels its
        restart."""
        if loss := wait_for_disks(self._roll, self._node):
            with self._lock:
                if not self._is_left_stopped:
                    leave_stopped(self._roll, self._node, loss)

    def require_disks(self, failure: BrokerDown) -> None:
        """After a failed start, raise `BrokerDown` with the steps for a disk that is missing."""
        with self._lock:
            if not self._is_left_stopped and (
                loss := find_missing_after_start(self._roll, self._node)
            ):
                finding = failure.finding or str(failure)  # without the advice to start it
                self._roll.report.warn(finding, code=failure.code)
                leave_stopped(self._roll, self._node, loss)
                self.raise_if_left_stopped()

    def end_cancelled(self, restart: BrokerRestart) -> None:
        """Raise `BrokerDown` for a restart that the watching thread has cancelled. First wait for a
        start command that is still running, because it may start the broker again."""
        roll = self._roll
        with self._lock:
            restart.host.guard.rest()  # the start may have armed it again at the last moment
        for start in restart.commands.starts:
            start.poll()
        while not all(start.has_ended() for start in restart.commands.starts):
            with self._lock:  # let a further stop finish
                if roll.data_losses[self._node].stop_failure:
                    break
            if restart.deadline.is_over() or roll.signals.has_pending:
                text = (
                    "its start command may still be running, and may start it again. End that "
                    "command on its host, and check that the broker is still stopped"
                )
                roll.report.warn(text, roll.label(self._node), code=LOSES_DATA, is_urgent=True)
                break
            roll.clock.sleep(MEMBERSHIP_POLL_S)
            restart.commands.starts[-1].poll()
        with self._lock:
            stop_if_seen_running(roll, self._node)
        self.raise_if_left_stopped()

    def raise_if_left_stopped(self) -> None:
        """Wait for a check in progress, and raise `BrokerDown` if the broker must not run."""
        with self._lock:
            if self._is_left_stopped:
                raise data_loss_error(self._roll, [self._node])

    @contextmanager
    def coming_back(self, jvm: Jvm) -> Iterator[None]:
        """Let the block record that the broker is back in this process, and then judge that
        process. Raises `BrokerDown` instead if the broker has already been stopped again."""
        started_at = self._roll.clock.now() - jvm.uptime_ms / 1000
        with self._lock:
            self.raise_if_left_stopped()
            yield
            self._has_left = True
            if self._process is None or self._process.first_seen_at < started_at:
                self._process = self._new_process(registration=None)
            self._roll.open_checks[self._node] = self
            self._judge(self._process)
            self._wait_for_data_check(self._process)

    # After the batch, see `OpenCheck`

    def retry(self) -> DataLoss | None:
        return self._find_loss(self._last_process(), attempts=1)

    def forget_deleted_partitions(self) -> None:
        offsets = self._last_process().offsets
        if offsets.pending:
            offsets.forget_deleted_partitions()

    def warn_if_incomplete(self) -> None:
        process = self._last_process()
        process.offsets.warn_if_incomplete()
        process.disks.warn_if_incomplete()
        if self.are_settings_unverified:
            text = (
                f"its settings could not be read after the restart: {process.settings_error}. "
                "The run continues, so check that its properties file is complete"
            )
            label = self._roll.label(self._node)
            self._roll.report.warn(text, label, code=CHANGES, is_urgent=True)

    @property
    def awaits_response(self) -> bool:
        return self._last_process().awaits_data_check or self.are_settings_unverified

    @property
    def is_data_unverified(self) -> bool:
        process = self._last_process()
        return process.offsets.is_incomplete or process.disks.is_pending

    @property
    def are_disks_unverified(self) -> bool:
        return self._last_process().disks.is_pending

    @property
    def is_loss_suspected(self) -> bool:
        return self._last_process().offsets.is_loss_suspected

    @property
    def are_settings_unverified(self) -> bool:
        return self._judges_settings and not self._last_process().are_settings_safe

    def _last_process(self) -> _Process:
        if self._process is None:  # the broker left the cluster again before its batch ended
            self._process = self._new_process(registration=None)
        return self._process

    @property
    def _is_left_stopped(self) -> bool:
        return self._node in self._roll.data_losses

    def _new_process(self, registration: Hashable | None) -> _Process:
        offsets = OffsetComparison(self._roll, self._node)
        return _Process(
            self._roll.clock.now(), registration, offsets, DiskCheck(self._roll, self._node)
        )

    def _try_poll(self, _seconds: float) -> None:
        try:
            self._poll()
        except Exception as error:  # nothing else would see an error on this thread
            self._roll.report.traceback(error)
            raise

    def _poll(self) -> None:
        roll = self._roll
        node = self._node
        has_left = self._has_left or roll.record(node).gone_at is not None
        asked_at = roll.clock.now()
        member = roll.registry.observe([node.id])[node.id]
        with self._lock:
            if not self._is_watching or roll.record(node).stopped_at is None:
                return
            if member.is_absent:
                self._has_left = True
                self._process = None
            if not member.is_present or not has_left:
                return
            if self._is_left_stopped:
                is_fresh = asked_at > roll.left_stopped_at[node.id]
                if is_fresh and not roll.data_losses[node].stop_failure:
                    keep_stopped(roll, node)
                return
            if self._process is None or self._process.registration not in (None, member.identity):
                self._process = self._new_process(member.identity)
            self._judge(self._process)

    def _finish(self) -> None:
        """Let a check in progress end. While the rest of the batch was working, something may also
        have started a process that has not joined yet."""
        with self._lock:
            self._is_watching = False
            if self._is_left_stopped and len(self._roll.progress.brokers) > 1:
                stop_if_seen_running(self._roll, self._node)

    def _judge(self, process: _Process, attempts: int = ATTEMPTS) -> None:
        if loss := self._find_loss(process, attempts):
            leave_stopped(self._roll, self._node, loss)

    def _find_loss(self, process: _Process, attempts: int) -> DataLoss | None:
        """Request whatever has not been judged about this process yet."""
        loss = self._compare_settings(process, attempts)
        loss = loss or process.disks.compare(process.settings)
        loss = loss or process.offsets.compare(process.settings)
        is_back = self._node in self._roll.open_checks
        if loss or is_back:  # otherwise, a task may still replace this process
            self._report_changes(process, is_stopped=loss is not None)
        return loss

    def _compare_settings(self, process: _Process, attempts: int) -> DataLoss | None:
        if not self._judges_settings or process.are_settings_safe:
            return None
        settings = self._read_settings(attempts)
        if isinstance(settings, Unreadable):
            process.settings_error = settings.reason
            # A broker that denied the request before its stop too has kept its authorizer.
            process.are_settings_safe = settings.has_authorizer and self._old_settings is None
            return None
        process.settings = settings
        loss = None
        if before := settings_before_restart(self._roll, self._node):
            loss = find_loss_after_start(self._roll, self._node, before, settings)
        process.are_settings_safe = loss is None
        return loss

    def _read_settings(self, attempts: int) -> RunningSettings | Unreadable:
        """Read them again if any looks discarded, as it also does while somebody changes it."""
        request = partial(request_settings, self._roll.registry, self._roll.clock, self._node)
        first = request(attempts)
        if isinstance(first, Unreadable):
            return first
        if not find_actual_discard(first, self._old_settings).settings:
            return first
        self._roll.clock.sleep(SECOND_READ_S)
        second = request(1)
        return first if isinstance(second, Unreadable) else second

    def _report_changes(self, process: _Process, is_stopped: bool) -> None:
        if process.settings and not self._has_reported_changes:
            self._has_reported_changes = True
            if self._old_settings:
                report_applied_changes(self._roll, self._node, self._old_settings, process.settings)
            clear_if_repaired(self._roll, self._node, process.settings)
            check_started_broker(self._roll, self._node, process.settings, is_stopped)

    def _wait_for_data_check(self, process: _Process) -> None:
        clock = self._roll.clock
        until = clock.now() + OFFSETS_WAIT_S
        while process.awaits_data_check and not self._is_left_stopped and clock.now() < until:
            clock.sleep(OFFSETS_POLL_S)
            self._judge(process, attempts=1)
