"""The recovery marker, which lists the nodes that a run is restarting. If the run is killed, the
next run reports these nodes. It also lists the brokers that clients have not come back to, and
the nodes that have lost a line of their properties file, dynamic settings, or their data.

The marker is stored next to the lock. A restart waits only a few seconds to write it, and never
fails because of that. Anyone with write permission there can write anything, so no command is taken
from it, and a node is reported as down only if the cluster confirms that it is not a member.
"""

import json
import logging
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from itertools import product
from typing import Any

from kafka_rolling_restart.model.broker import Broker, names, parse_node
from kafka_rolling_restart.model.changes import (
    ANY_PARTITION,
    UNKNOWN_VALUE,
    DataLoss,
    LossKind,
    LostLine,
)
from kafka_rolling_restart.model.mounts import LateDisks
from kafka_rolling_restart.model.traffic import Stall
from kafka_rolling_restart.registry.base import Registry
from kafka_rolling_restart.rules.discards import RejectedCount, likely_cause_first
from kafka_rolling_restart.rules.hazards import describe_topics_at_risk
from kafka_rolling_restart.rules.protections import LostSettings
from kafka_rolling_restart.rules.settings import LISTENER_PREFIX

LOG = logging.getLogger(__name__)
MAX_MARKER_CHARS = 4000  # a KRaft cluster keeps 4,096
MAX_LOCKOUT_NAMES = 5
MAX_DYNAMIC_SETTINGS = 4
MAX_SHORT_LINE_CHARS = 60
# Version 1.5.0 stored this in place of a long list, even if it had not printed the list.
UNLISTED_TOPICS = "the topics that the earlier run listed in its output"
# In place of the substitute of a lost line, this marks a dynamic setting. See `_line_fields`.
DYNAMIC = "dynamic"
OLD_VOLUME = re.compile(r"[0-9a-f]{64}:/[^:`]*")


@dataclass(frozen=True)
class UnfinishedRestart:
    """A restart that an earlier run did not finish, according to the recovery marker."""

    node: Broker
    at: datetime  # when that run stopped the node
    by: str  # who started that run
    is_back: bool = False  # the node is a member of the cluster now


@dataclass(frozen=True)
class RecordedLoss:
    """A broker that must not run, because it has lost a line or its data."""

    node: Broker
    at: datetime
    by: str
    loss: DataLoss  # without any lines if it came back empty, or version 1.3.0 has recorded it


@dataclass(frozen=True)
class RecordedSettings:
    """A node that has lost a protecting line or dynamic settings without anybody's consent."""

    node: Broker
    at: datetime
    by: str
    lost: LostSettings


@dataclass(frozen=True)
class Lockout:
    """Steady client traffic that stopped when a restarted broker took over its partitions."""

    node: Broker
    at: datetime
    by: str
    topics: tuple[str, ...]
    groups: tuple[str, ...]
    usual_rates: tuple[float, ...] = ()  # see `Stall`

    @property
    def stall(self) -> Stall:
        return Stall(self.node.id, self.topics, self.groups, usual_rates=self.usual_rates)

    def reduced_to(self, stall: Stall) -> "Lockout":
        return replace(
            self, topics=stall.topics, groups=stall.groups, usual_rates=stall.usual_rates
        )


Entry = UnfinishedRestart | Lockout | RecordedLoss | RecordedSettings


class RecoveryMarker:
    """Records which nodes are being restarted.

    ``write`` stores the text of the marker, and ``by`` names who started this run. ``unfinished``
    holds the restarts of earlier runs, which stay in the marker. ``on_overflow`` gets the nodes
    that do not fit.
    """

    def __init__(
        self,
        unfinished: Sequence[UnfinishedRestart] = (),
        write: Callable[[str], None] = lambda _text: None,
        by: str = "",
        lockouts: Sequence[Lockout] = (),
        losses: Sequence[RecordedLoss] = (),
        on_overflow: Callable[[Sequence[Broker]], None] = lambda _nodes: None,
        lost_settings: Collection[RecordedSettings] = (),
    ) -> None:
        self.unfinished = tuple(unfinished)
        self.lockouts = tuple(lockouts)
        # For each lockout that this run has added: the record of an earlier run that it replaced.
        self._replaced_lockouts: dict[int, Lockout | None] = {}
        self._losses = {record.node.id: record for record in losses}
        self._lost_settings = {record.node.id: record for record in lost_settings}
        self._write = write
        self._by = by
        self._on_overflow = on_overflow
        # None if unknown, after a failed write
        self._written: str | None = self._text

    def written_by(
        self,
        write: Callable[[str], None],
        holder: Mapping[str, object],
        on_overflow: Callable[[Sequence[Broker]], None],
    ) -> "RecoveryMarker":
        by = "{user} on {host}, pid {pid}".format(**holder)
        return RecoveryMarker(
            self.unfinished,
            write,
            by,
            self.lockouts,
            self.losses,
            on_overflow,
            self.lost_settings.values(),
        )

    @property
    def is_stored(self) -> bool:
        """Whether the last write has succeeded."""
        return self._written is not None

    @property
    def losses(self) -> tuple[RecordedLoss, ...]:
        return tuple(self._losses.values())

    @property
    def lost_settings(self) -> Mapping[int, RecordedSettings]:
        """A copy of those records, by node id."""
        return dict(self._lost_settings)

    @property
    def nodes(self) -> list[Broker]:
        return [restart.node for restart in self.unfinished]

    def add(self, nodes: Collection[Broker]) -> None:
        """Record that these nodes are about to be stopped. Never raises."""
        at = datetime.now().astimezone()
        self._replace(
            [*(UnfinishedRestart(node, at, self._by) for node in nodes), *self._without(nodes)]
        )

    def remove(self, nodes: Collection[Broker]) -> None:
        """Remove these nodes from the marker: they are back, or were not stopped. Never raises."""
        self._replace(self._without(nodes))

    def add_loss(self, node: Broker, loss: DataLoss) -> None:
        """Never raises. The brokers of a batch may call this at the same time."""
        self._losses[node.id] = RecordedLoss(node, datetime.now().astimezone(), self._by, loss)
        self.store()

    def remove_loss(self, node_id: int) -> None:
        """Never raises."""
        del self._losses[node_id]
        self.store()

    def add_lost_settings(self, node: Broker, lost: LostSettings) -> None:
        """Add to the record of a node. Never raises."""
        if earlier := self._lost_settings.get(node.id):
            lines = (*lost.lines, *earlier.lost.without(lost.names).lines)
            lost = LostSettings(lines, lost.counts or earlier.lost.counts)
        at = datetime.now().astimezone()
        self._lost_settings[node.id] = RecordedSettings(node, at, self._by, lost)
        self.store()

    def update_lost_settings(self, node_id: int, lost: LostSettings) -> None:
        """Replace what a record lists with what the node still lacks. Never raises."""
        self._lost_settings[node_id] = replace(self._lost_settings[node_id], lost=lost)
        self.store()

    def remove_lost_settings(self, node_id: int) -> None:
        """Never raises."""
        del self._lost_settings[node_id]
        self.store()

    def add_lockout(self, node: Broker, stall: Stall) -> None:
        """Record a few of the names of a stall. If an earlier run has recorded topics or groups
        there and the stall has none, they are kept. Never raises."""
        recorded = next((item for item in self.lockouts if item.node.id == node.id), None)
        if earlier := self._replaced_lockouts.setdefault(node.id, recorded):
            stall = stall.completed_by(earlier.stall)
        topics = stall.topics[:MAX_LOCKOUT_NAMES]
        groups = stall.groups[:MAX_LOCKOUT_NAMES]
        rates = tuple(round(rate, 2) for rate in stall.usual_rates[:MAX_LOCKOUT_NAMES])
        lockout = Lockout(node, datetime.now().astimezone(), self._by, topics, groups, rates)
        self.lockouts = (*(other for other in self.lockouts if other.node.id != node.id), lockout)
        self.store()

    def withdraw_lockout(self, node_id: int) -> None:
        """Undo `add_lockout`. The traffic of an earlier run's record has yet to be seen. Never
        raises."""
        earlier = self._replaced_lockouts.pop(node_id, None)
        others = [lockout for lockout in self.lockouts if lockout.node.id != node_id]
        self.lockouts = (*others, earlier) if earlier else tuple(others)
        self.store()

    def remove_lockout(self, node_id: int) -> None:
        """Never raises."""
        self.lockouts = tuple(lockout for lockout in self.lockouts if lockout.node.id != node_id)
        self.store()

    def _without(self, nodes: Collection[Broker]) -> list[UnfinishedRestart]:
        ids = {node.id for node in nodes}
        return [restart for restart in self.unfinished if restart.node.id not in ids]

    def _replace(self, unfinished: Sequence[UnfinishedRestart]) -> None:
        self.unfinished = tuple(unfinished)
        self.store()

    def store(self) -> None:
        """Write the marker, unless that is already done. Never raises."""
        self._report_overflow(self._text)
        # Another broker's thread may change the entries during a write.
        while (text := self._text) != self._written:
            self._written = None
            try:
                self._write(text)
            except Exception as error:  # whatever it is, the restart continues
                LOG.debug("the next run will not know which broker this run stopped: %s", error)
                return
            self._written = text

    @property
    def _text(self) -> str:
        return text_of(self.unfinished, self.lockouts, self.losses, self.lost_settings.values())

    def _report_overflow(self, text: str) -> None:
        entries: list[Entry] = [*self.losses, *self.unfinished, *self.lockouts]
        entries += self.lost_settings.values()
        kept_ids = {item["id"] for item in json.loads(text or "[]")}
        left_out = {entry.node.id: entry.node for entry in entries if entry.node.id not in kept_ids}
        if left_out:
            self._on_overflow(list(left_out.values()))


def text_of(
    unfinished: Sequence[UnfinishedRestart],
    lockouts: Sequence[Lockout] = (),
    losses: Sequence[RecordedLoss] = (),
    lost_settings: Collection[RecordedSettings] = (),
) -> str:
    """Return the text of a marker with these entries, or "" if there are none. If the text would
    be too long, names of the lockouts are left out first, then details of the losses, and then the
    last entries.

    A lockout is an entry with the additional key ``stalled``, and a loss has ``loses_data`` and
    ``lost``. Lost settings have ``runs_without``. Earlier versions read what they do not know as an
    unfinished restart, and advise a start. So a node with a loss has only one entry for both.
    """
    # the message about an unfinished restart advises a start
    unsafe_ids = {record.node.id for record in losses}
    restarts = [_entry(restart) for restart in unfinished if restart.node.id not in unsafe_ids]
    reductions = (_complete, _without_directories, _without_topics, _minimal)
    for reduce, samples in product(reductions, _ever_smaller(lockouts)):
        reduced = [replace(record, loss=reduce(record.loss)) for record in losses]
        entries = [*_loss_entries(reduced, lost_settings), *restarts, *map(_lockout_entry, samples)]
        if len(json.dumps(entries)) <= MAX_MARKER_CHARS:
            break
    while len(text := json.dumps(entries)) > MAX_MARKER_CHARS:
        entries.pop()
    return text if entries else ""


def _ever_smaller(lockouts: Sequence[Lockout]) -> Iterator[Sequence[Lockout]]:
    """Yield the lockouts with fewer and fewer names. In the end, only one has both kinds, which is
    enough to hold later runs for both."""
    yield lockouts
    for count in range(MAX_LOCKOUT_NAMES - 1, 0, -1):
        lockouts = [
            item.reduced_to(item.stall.without(item.topics[count:], item.groups[count:]))
            for item in lockouts
        ]
        yield lockouts
    repeated = [item for item in lockouts if item.topics and item.groups][1:]
    yield [replace(item, groups=()) if item in repeated else item for item in lockouts]


def _lockout_entry(lockout: Lockout) -> dict[str, object]:
    stalled = {"topics": lockout.topics, "groups": lockout.groups, "rates": lockout.usual_rates}
    return _entry(lockout) | {"stalled": stalled}


def _complete(loss: DataLoss) -> DataLoss:
    return loss


def _without_directories(loss: DataLoss) -> DataLoss:
    return replace(loss, path="", log_dirs=(), old_volumes=())


def _without_topics(loss: DataLoss) -> DataLoss:
    return replace(loss, topics=describe_topics_at_risk(loss.lines) if loss.topics else "")


def _minimal(loss: DataLoss) -> DataLoss:
    """Keep only what brokers have in common. A setting's name is enough to check its line."""
    lines = tuple(
        lost
        if len(lost.line) <= MAX_SHORT_LINE_CHARS
        else replace(lost, line=f"{lost.name}={UNKNOWN_VALUE}")
        for lost in loss.lines
    )
    partition = ANY_PARTITION if loss.kind is LossKind.EMPTY_BROKER else ""
    loss = replace(loss, lines=lines, emptied_partition=partition)
    return _without_topics(_without_directories(loss))


def _loss_entries(
    losses: Sequence[RecordedLoss], lost_settings: Collection[RecordedSettings]
) -> list[dict[str, object]]:
    by_id = {
        record.node.id: _entry(record) | {"loses_data": True, "lost": _loss_fields(record.loss)}
        for record in losses
    }
    for record in lost_settings:
        entry = by_id.setdefault(record.node.id, _entry(record))
        entry["runs_without"] = _settings_fields(record.lost)
    entries = list(by_id.values())
    # To let a whole rack fit, an entry refers to an earlier one that has the same fields.
    for key in ("lost", "runs_without"):
        all_fields = [entry.get(key) for entry in entries]
        for place, fields in enumerate(all_fields):
            if fields and (first := all_fields.index(fields)) != place:
                entries[place][key] = first
    return entries


def _settings_fields(lost: LostSettings) -> dict[str, object]:
    """Keep a sample of the dynamic settings, and only values that are numbers. Those of listeners
    come first, because the broker no longer lists them. One other shows that they were discarded,
    and not deleted."""
    dynamic = sorted(lost.dynamic, key=likely_cause_first)
    others = [item for item in dynamic if not LISTENER_PREFIX.match(item.name)]
    sample = dict.fromkeys([*dynamic[: MAX_DYNAMIC_SETTINGS - 1], *others, *dynamic])
    return {
        "lines": [(item.line, item.intended) for item in lost.static],
        "dynamic": [
            item.line if item.line.partition("=")[2].isdecimal() else item.name
            for item in list(sample)[:MAX_DYNAMIC_SETTINGS]
        ],
        "counts": [(count.name, count.dynamic, count.at_start) for count in lost.counts],
    }


def _parse_settings(fields: Mapping[str, Any]) -> LostSettings:
    static = [LostLine(str(line), intended=str(intended)) for line, intended in fields["lines"]]
    dynamic = [LostLine(str(line), is_dynamic=True) for line in fields["dynamic"]]
    counts = [
        RejectedCount(str(name), int(count), int(at_start))
        for name, count, at_start in fields["counts"]
    ]
    return LostSettings((*static, *dynamic), tuple(counts))


def _loss_fields(loss: DataLoss) -> dict[str, object]:
    return {
        "lines": [_line_fields(lost, loss) for lost in loss.lines],
        "replaced": loss.is_replaced,
        # what to restore: the file that has lost lines, or the disks of an empty broker
        "path": loss.path or ",".join(loss.late_disks.points or loss.old_volumes),
        "topics": loss.topics,
        "log_dirs": loss.log_dirs,
        "has_run": loss.has_run,
        "emptied": ANY_PARTITION if loss.kind is LossKind.LATE_DISK else loss.emptied_partition,
    }


def _line_fields(lost: LostLine, loss: DataLoss) -> tuple[str, str, str]:
    """A dynamic setting needs neither its substitute nor the intended line, but the thread counts.
    Earlier versions read it as a line to restore, which also keeps the records."""
    if lost.is_dynamic:
        return lost.line, DYNAMIC, " ".join(loss.thread_counts)
    return lost.line, lost.substitute, lost.intended


def _parse_loss(fields: Mapping[str, Any]) -> DataLoss:
    lines = []
    thread_counts: tuple[str, ...] = ()
    for words in fields.get("lines", ()):
        line, substitute, intended = map(str, words[:3])
        if substitute == DYNAMIC:
            thread_counts = tuple(intended.split())
            lines.append(LostLine(line, "", "", is_dynamic=True))
        else:
            lines.append(LostLine(line, substitute, intended))
    topics = str(fields.get("topics", UNLISTED_TOPICS))
    path = str(fields.get("path", ""))
    old_volumes = tuple(filter(OLD_VOLUME.fullmatch, path.split(",")))
    kind = LossKind.of_lines(lines)
    if fields.get("emptied"):
        kind = LossKind.LATE_DISK if path.startswith("/") else LossKind.EMPTY_BROKER
    mount_points = tuple(path.split(",")) if kind is LossKind.LATE_DISK else ()
    return DataLoss(
        kind,
        lines=tuple(lines),
        thread_counts=thread_counts,
        is_replaced=bool(fields.get("replaced")),
        path="" if old_volumes or mount_points else path,
        late_disks=LateDisks(mount_points),
        old_volumes=old_volumes,
        topics=describe_topics_at_risk(lines) if topics == UNLISTED_TOPICS else topics,
        log_dirs=tuple(map(str, fields.get("log_dirs", ()))),
        has_run=bool(fields.get("has_run")),
        emptied_partition=str(fields.get("emptied", "")),
    )


def _entry(record: Entry) -> dict[str, object]:
    return {
        "id": record.node.id,
        "host": record.node.host,
        "role": record.node.role,
        "at": record.at.isoformat(timespec="seconds"),
        "by": record.by,
    }


def read(text: str) -> list[Entry]:
    """Parse the text that `text_of` returns. Any other text yields nothing."""
    try:
        items = json.loads(text)
        return [entry for item in items for entry in _parse_entries(item, items)]
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError, OverflowError):
        return []


def _parse_entries(item: Mapping[str, Any], items: Sequence[Mapping[str, Any]]) -> list[Entry]:
    node = parse_node(item)
    at = datetime.fromisoformat(item["at"]).astimezone()
    by = str(item["by"])

    def fields_of(key: str) -> Any:
        fields = item.get(key, {})
        return items[fields][key] if isinstance(fields, int) else fields

    entries: list[Entry] = []
    if "loses_data" in item:
        entries.append(RecordedLoss(node, at, by, _parse_loss(fields_of("lost"))))
    if "runs_without" in item:
        entries.append(RecordedSettings(node, at, by, _parse_settings(fields_of("runs_without"))))
    if "stalled" in item:
        topics = tuple(map(str, item["stalled"]["topics"]))
        groups = tuple(map(str, item["stalled"]["groups"]))
        rates = tuple(map(float, item["stalled"].get("rates", ())))
        entries.append(Lockout(node, at, by, topics, groups, rates))
    return entries or [UnfinishedRestart(node, at, by)]


def load(registry: Registry, is_free: bool = False) -> RecoveryMarker:
    """Return what earlier runs have recorded. Raises `RegistryUnavailable`.

    While another run holds the lock, its restarts are left out, because it may be working on them.
    A killed run still holds the lock for a few seconds. With ``is_free``, the caller knows that no
    other run holds the lock, and it is not checked.
    """
    entries = read(registry.read_marker())
    lockouts = [entry for entry in entries if isinstance(entry, Lockout)]
    losses = [entry for entry in entries if isinstance(entry, RecordedLoss)]
    settings = [entry for entry in entries if isinstance(entry, RecordedSettings)]
    unfinished = [entry for entry in entries if isinstance(entry, UnfinishedRestart)]
    if not unfinished or (not is_free and registry.lock_holder()):
        return RecoveryMarker(lockouts=lockouts, losses=losses, lost_settings=settings)
    members = registry.observe([restart.node.id for restart in unfinished])
    unfinished = [replace(item, is_back=members[item.node.id].is_present) for item in unfinished]
    return RecoveryMarker(unfinished, lockouts=lockouts, losses=losses, lost_settings=settings)


def describe_back(unfinished: Iterable[UnfinishedRestart]) -> list[str]:
    """Return a message for each node that is back, with the command that shows who started it."""
    return [
        f"{restart.node} is running again. An earlier run ({restart.by}) was restarting it at "
        f"{restart.at.isoformat(timespec='seconds')}, but was killed or exited before the node "
        "was back. To see who started it, run this on the host: `journalctl -t "
        "kafka-rolling-restart`"
        for restart in unfinished
        if restart.is_back
    ]


def describe_left_down(
    unfinished: Iterable[UnfinishedRestart], start_command: Callable[[Broker], str]
) -> list[str]:
    """Return a message for each node that may be down, with the command that starts it."""
    return [
        f"{restart.node} may be DOWN: it is not in the cluster. An earlier run ({restart.by}) "
        f"was restarting it at {restart.at.isoformat(timespec='seconds')}, and did not finish. "
        f"If it is not running, start it on its host, as root: `{start_command(restart.node)}`"
        for restart in unfinished
        if not restart.is_back
    ]


def describe_removed(nodes: Sequence[Broker]) -> str:
    """Return why the next run will not mention these nodes, which are not in the cluster."""
    return (
        f"the cluster is healthy, but is still missing {names(nodes)}. It was probably "
        "decommissioned, so the next run will not mention it. If you need it, start it"
    )


def describe_overflow(nodes: Sequence[Broker]) -> str:
    return (
        f"the recovery marker has no room for {names(nodes)}, so later runs cannot report what "
        "happened there. If this run does not finish, check that before you retry"
    )
