"""Refuse a run while a broker has not recovered from a loss that an earlier run found.

Something may start a broker that was left stopped. The cluster then looks healthy, but an election
spreads the loss, and the next restart repeats it on another broker.

A record ends when its broker runs with a line that an operator has chosen, applies a dynamic
override, or has been removed from the cluster. The record of a discarded setting ends when the
broker applies it, or no longer needs it. The record of the line for tiered storage also ends once
no topic is tiered. The record of a broker that came back empty ends once it runs again, because
starting it accepts the loss. --no-configuration-check applies to one run, and ends no record.

If a broker does not report its settings, the file that its process has read stands in for them.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import Refused, RegistryUnavailable
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.incident import Incident, Kind, as_sentences
from kafka_rolling_restart.model.broker import Broker, names
from kafka_rolling_restart.model.changes import LossKind, LostLine, RunningSettings, Unreadable
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.registry.base import Registry
from kafka_rolling_restart.roll.losses.loss_messages import (
    LOSES_DATA,
    SPREADS,
    recovery_steps,
    stop_step,
    way_past,
    what_is_lost,
    why_left_stopped,
)
from kafka_rolling_restart.roll.marker import RecordedLoss, RecoveryMarker
from kafka_rolling_restart.roll.running_settings import read_topic_settings, request_settings
from kafka_rolling_restart.roll.trouble.lost_settings import (
    MAY_BE_OVERRIDDEN,
    may_be_overridden,
    mention_new_client,
    name_lines,
)
from kafka_rolling_restart.roll.trouble.recorded_fixes import with_recorded_fixes
from kafka_rolling_restart.rules.discards import is_still_discarded
from kafka_rolling_restart.rules.hazards import TIERED_STORAGE, find_tiered_topics, is_still_lost
from kafka_rolling_restart.rules.settings import as_running


@dataclass(frozen=True)
class _Lasting:
    """A record that has not ended, with the state of its broker as a clause."""

    record: RecordedLoss
    state: str
    is_losing: bool = False
    needs_restart: bool = False  # only a new process shows that it has read its file
    is_uncertain: bool = False  # a dynamic setting that cannot be read may apply


@dataclass(frozen=True)
class RecordedLosses:
    """Checks the records of a marker. ``commands_of`` returns a node's stop and start command."""

    registry: Registry
    clock: Clock
    report: Report
    commands_of: Callable[[Broker], tuple[str, str]]
    is_ignored: bool  # --no-configuration-check
    election: str  # see `election_command`
    hosts: Mapping[int, Host] | None  # None until there is a plan

    def check_before_plan(self, marker: RecoveryMarker) -> None:
        """Like `check`, but also report the records that do not refuse the run. This comes first,
        because other messages about a missing broker advise starting it. Without ``hosts``, it
        leaves the records that only a host can decide, so call it again with them."""
        records = [record for record in marker.losses if self._is_due(record)]
        self._check(marker, records)
        for record in records:
            if record in marker.losses:
                result = "This run ignores that (--no-configuration-check)"
            elif record.loss.kind is LossKind.LATE_DISK:
                result = (
                    "Unless you have followed the steps of that run, its logs may have gaps. Make "
                    "sure that every host waits for its disks at boot"
                )
            elif record.loss.kind is LossKind.EMPTY_BROKER:
                result = (
                    "Unless its old log directory was restored, those records are lost. Fix the "
                    "cause on every host before more brokers are restarted"
                )
            elif not record.loss.lines:  # version 1.3.0 did not record them
                result = "Check that its file is complete: this run cannot tell"
            else:
                self.report.say(f"{_describe(record)}. That has been resolved", str(record.node))
                continue
            text = as_sentences(_describe(record), result, mention_new_client(record.loss.lines))
            self.report.warn(text, str(record.node), code=LOSES_DATA, is_urgent=True)

    def check(self, marker: RecoveryMarker) -> None:
        """Remove the records that have ended. Raises `Refused` if any other remains."""
        self._check(marker, marker.losses)

    def _is_due(self, record: RecordedLoss) -> bool:
        if self.is_ignored:  # no host is checked then
            return self.hosts is None
        return self.hosts is not None or not self._needs_host(record)

    def _needs_host(self, record: RecordedLoss) -> bool:
        node = record.node
        if not record.loss.lines or not self.registry.observe([node.id])[node.id].is_present:
            return False
        running = request_settings(self.registry, self.clock, node, attempts=1)
        return isinstance(running, Unreadable) and running.is_permanent

    def _check(self, marker: RecoveryMarker, records: Sequence[RecordedLoss]) -> None:
        lasting = []
        for record in records:
            if finding := self._find_lasting(record):
                lasting.append(finding)
            else:
                marker.remove_loss(record.node.id)
        if lasting and not self.is_ignored:
            raise self._refusal(sorted(lasting, key=lambda finding: not finding.is_losing), marker)

    def _find_lasting(self, record: RecordedLoss) -> _Lasting | None:
        node = record.node
        if not self.registry.observe([node.id])[node.id].is_present:
            if is_removed(self.registry, node):
                return None
            return _Lasting(record, "is not in the cluster, and its start may LOSE DATA")
        if not record.loss.lines:
            return None
        running = request_settings(self.registry, self.clock, node)
        is_uncertain = isinstance(running, Unreadable) and may_be_overridden(record.loss.lines)
        if isinstance(running, Unreadable):
            state = f"may be LOSING DATA, but its settings cannot be read ({running.reason})"
            file = self._read_file(record) if running.is_permanent else None
            if file is None:
                return _Lasting(record, state)
            if file.is_edited:
                state += ", and its properties file has changed since its start"
                return _Lasting(record, state, needs_restart=True, is_uncertain=is_uncertain)
            running = as_running(file)
        lines = [lost for lost in record.loss.lines if _is_lasting(lost, running)]
        if any(lost.name != TIERED_STORAGE or self._may_have_tiered_topics() for lost in lines):
            state = f"was started, and {'may be' if is_uncertain else 'is'} LOSING DATA"
            return _Lasting(record, state, is_losing=True, is_uncertain=is_uncertain)
        return None

    def _read_file(self, record: RecordedLoss) -> NextSettings | None:
        host = (self.hosts or {}).get(record.node.id)
        if host is None or self.is_ignored or any(lost.is_dynamic for lost in record.loss.lines):
            return None
        return host.last_configuration.settings or host.preflight(None).settings

    def _may_have_tiered_topics(self) -> bool:
        own_settings = read_topic_settings(self.registry, self.clock)
        return isinstance(own_settings, Unreadable) or bool(find_tiered_topics(own_settings))

    def _refusal(self, lasting: list[_Lasting], marker: RecoveryMarker) -> Refused:
        first, *others = lasting
        summary = f"{first.record.node} {first.state}"
        sentences = [f"{summary}: {_describe(first.record)}"]
        if first.is_uncertain:
            sentences.append(MAY_BE_OVERRIDDEN)
        if others:
            sentences.append(f"This also affects {names([other.record.node for other in others])}")
        if first.is_losing:
            sentences.append(SPREADS)
        sentences.append("No broker was touched. Follow the steps below, on its host as root")
        if first.record.loss.lines or first.record.loss.is_about_log_dirs:
            sentences.append(way_past(first.record.loss))
        sentences.append("To go ahead without this check, add --no-configuration-check")
        stops = []
        losses = {}
        for finding in lasting:
            node = finding.record.node
            loss = finding.record.loss
            when = "NOW" if finding.is_losing else f"if it is running without {what_is_lost(loss)}"
            if finding.needs_restart:
                when = "in any case, because only a new process shows that it has read its file"
            stops.append(stop_step(node, self.commands_of(node)[0], when))
            losses[node] = replace(loss, has_run=loss.has_run or finding.is_losing)
        steps = recovery_steps(
            stops, losses, lambda node: self.commands_of(node)[1], self.election, may_have_run=True
        )
        ids = tuple(node.id for node in losses)
        incident = Incident(Kind.DATA_LOSS, LOSES_DATA, summary, ids, steps)
        incidents = with_recorded_fixes([incident], marker)
        return Refused(as_sentences(*sentences), code=LOSES_DATA, incidents=incidents)


def is_removed(registry: Registry, node: Broker) -> bool:
    """Judge a broker that is not in the cluster. One that is only stopped still has replicas."""
    with suppress(RegistryUnavailable):
        if placement := registry.placement():
            partitions = [replicas for topic in placement.topics for replicas in topic.partitions]
            return bool(partitions) and all(node.id not in item.assigned for item in partitions)
    return False


def _is_lasting(lost: LostLine, running: RunningSettings) -> bool:
    return is_still_discarded(lost, running) if lost.is_dynamic else is_still_lost(lost, running)


def _describe(record: RecordedLoss) -> str:
    lines = name_lines(record.loss.lines) or "a line"
    finding = f"its properties file had lost {lines}"
    if record.loss.kind is LossKind.DISCARDED_SETTINGS:
        finding = f"its start discards {lines}"
    elif record.loss.kind is LossKind.LATE_DISK:
        finding = why_left_stopped(record.loss)
    elif record.loss.kind is LossKind.EMPTY_BROKER:
        finding = "it had come back without its data"
    return f"an earlier run ({record.by}) found at {record.at:%Y-%m-%d %H:%M} that {finding}"
