"""Notice a broker that comes back without its data, whatever the cause.

The gate reads the high watermarks of the partitions whose only replica is on the broker, and
`rejoin.py` compares them once the broker has joined. `rules/offsets.py` has the rule.
"""

from collections.abc import Collection, Mapping

from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import (
    DataLoss,
    LossKind,
    OffsetsBeforeStop,
    RunningSettings,
)
from kafka_rolling_restart.model.traffic import PartitionId
from kafka_rolling_restart.roll.losses.loss_messages import LOSES_DATA, name_topics
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.rules.hazards import running_log_dirs
from kafka_rolling_restart.rules.offsets import find_single_replicas, has_fallen_back, is_same_topic

NO_OFFSETS = "it returned no offsets for some of them"


def read_offsets_before_stop(roll: Roll, node: Broker, timeout: float) -> None:
    """Record the high watermarks, for the placement that the gate has just read. Never raises."""
    if roll.settings.no_configuration_check:
        return
    partitions = roll.watch.single_replicas[node.id]
    # A repeated round of the gate must be quick, and can fall back on the offsets of the first.
    attempts = 1 if node.id in roll.offsets_before_stop else 2
    for _ in range(attempts):
        try:
            offsets = request_offsets(roll, node, partitions, timeout)
        except RegistryUnavailable as error:
            roll.offsets_before_stop.setdefault(node.id, OffsetsBeforeStop(error=str(error)))
            continue
        earlier = roll.offsets_before_stop.get(node.id, OffsetsBeforeStop())
        problem = NO_OFFSETS if len(offsets) < len(partitions) else ""
        if not problem or len(offsets) >= len(earlier.offsets):
            roll.offsets_before_stop[node.id] = OffsetsBeforeStop(offsets, partitions, problem)
        if not problem:
            return


def request_offsets(
    roll: Roll, node: Broker, partitions: Collection[PartitionId], timeout: float
) -> Mapping[PartitionId, int]:
    source = roll.registry.offset_source()
    return source.high_watermarks(node.id, partitions, timeout) if source else {}


class OffsetComparison:
    """Compares the offsets of one new process with those before the stop. That can take several
    attempts, because a broker becomes the leader of its partitions only after it has joined. With
    KRaft and a new log directory, that may not happen until the next preferred leader election."""

    def __init__(self, roll: Roll, node: Broker) -> None:
        self._roll = roll
        self._node = node
        self._before = roll.offsets_before_stop.get(node.id, OffsetsBeforeStop())
        self._error = self._before.error
        # The first offsets that were too low. They are kept, because clients refill the partitions.
        self._fallen: dict[PartitionId, int] = {}
        # the partitions that have had records, and are not yet known to have kept them
        self.pending = {partition for partition, offset in self._before.offsets.items() if offset}

    @property
    def is_incomplete(self) -> bool:
        return bool(self.pending or self._before.error)

    @property
    def is_loss_suspected(self) -> bool:
        """Whether offsets have fallen back in a topic that is not known to be a new one."""
        return not self.pending.isdisjoint(self._fallen)

    def compare(self, settings: RunningSettings | None) -> DataLoss | None:
        """Make one attempt, and return the loss if the broker must be stopped. ``settings`` are
        those of the new process, if they are known."""
        if not self.pending:
            return None
        timeout = self._roll.watch.before_stop.request_timeout_s
        try:
            offsets = request_offsets(self._roll, self._node, self.pending, timeout)
        except RegistryUnavailable as error:
            self._error = str(error)
            return None
        for partition in self.pending.intersection(offsets):
            if has_fallen_back(self._before.offsets[partition], offsets[partition]):
                self._fallen.setdefault(partition, offsets[partition])
        if self.is_loss_suspected and not self.forget_deleted_partitions():
            return None
        lost = {
            partition: self._fallen[partition] for partition in self.pending & self._fallen.keys()
        }
        loss = self._judge_loss(lost, settings) if lost else None
        if loss is None:
            self.pending.difference_update(offsets, lost)
        return loss

    def forget_deleted_partitions(self) -> bool:
        """Stop waiting for the partitions that were deleted, created again or reassigned. Return
        whether the placement could be read."""
        try:
            placement = self._roll.registry.placement(stopping=[self._node.id])  # asks the others
        except RegistryUnavailable:
            return False
        if placement is None or not placement.topics:  # a new controller sends the topics last
            return False
        topic_ids = find_single_replicas(placement, [self._node.id])[self._node.id]
        self.pending = {
            partition
            for partition in self.pending.intersection(topic_ids)
            if is_same_topic(self._before.topic_ids[partition], topic_ids[partition])
        }
        return True

    def warn_if_incomplete(self) -> None:
        if self.is_incomplete:
            text = (
                "the offsets of the partitions that have no other replica could not be compared: "
                f"{self._error or NO_OFFSETS}. The run continues, so check that it has their data"
            )
            label = self._roll.label(self._node)
            self._roll.report.warn(text, label, code="configuration-unchecked", is_urgent=True)

    def _judge_loss(
        self, offsets: Mapping[PartitionId, int], settings: RunningSettings | None
    ) -> DataLoss | None:
        roll = self._roll
        node = self._node
        before = self._before.offsets
        largest = max(sorted(offsets), key=lambda partition: before[partition])
        directory = f"{largest.topic}-{largest.number}"
        topics = name_topics(sorted({partition.topic for partition in offsets}))
        reason = (
            f"records are missing from {topics}, in partitions that have no other replica "
            f"({directory} fell back from offset {before[largest]} to {offsets[largest]})"
        )
        if node.id in roll.erasable_nodes and roll.settings.needs_confirmation:
            text = (
                f"came back WITHOUT ITS DATA: {reason}. The run continues, because you confirmed a "
                "plan that warned that the restart may erase its log directory"
            )
            key = f"erased {node.id}"
            roll.warn_once(text, roll.label(node), code=LOSES_DATA, key=key, is_urgent=True)
            return None
        log_dirs = running_log_dirs(settings) if settings else ()
        old_settings = roll.running_settings.get(node.id)
        removed_dirs = None
        if log_dirs and isinstance(old_settings, RunningSettings):
            old_dirs = running_log_dirs(old_settings)
            removed_dirs = tuple(path for path in old_dirs if path not in log_dirs)
            if len(old_dirs) == 1:  # the steps can put it in the place of the new one
                removed_dirs = ()
        return DataLoss(
            LossKind.EMPTY_BROKER,
            reason=reason,
            log_dirs=log_dirs,
            has_run=True,
            emptied_partition=directory,
            removed_dirs=removed_dirs,
        )
