"""The recovery marker, which lists the nodes that a run is restarting. If the run is killed, the
next run reports these nodes. It also lists the brokers that clients have not come back to.

The marker is stored next to the lock. A restart waits only a few seconds to write it, and never
fails because of that. Anyone with write permission there can write anything, so only ids, hosts,
times and names are read, and a node is reported as down only if the cluster confirms that it is not
a member.
"""

import json
import logging
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from kafka_rolling_restart.model.broker import Broker, names, parse_node
from kafka_rolling_restart.model.traffic import Stall
from kafka_rolling_restart.registry.base import Registry

LOG = logging.getLogger(__name__)
MAX_MARKER_CHARS = 4000  # a KRaft cluster keeps 4,096
MAX_LOCKOUT_NAMES = 5


@dataclass(frozen=True)
class UnfinishedRestart:
    """A restart that an earlier run did not finish, according to the recovery marker."""

    node: Broker
    at: datetime  # when that run stopped the node
    by: str  # who started that run
    is_back: bool = False  # the node is a member of the cluster now
    loses_data: bool = False  # its start would, so that run did not start it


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


class RecoveryMarker:
    """Records which nodes are being restarted.

    ``write`` stores the text of the marker, and ``by`` names who started this run. ``unfinished``
    holds the restarts of earlier runs, which stay in the marker.
    """

    def __init__(
        self,
        unfinished: Sequence[UnfinishedRestart] = (),
        write: Callable[[str], None] = lambda _text: None,
        by: str = "",
        lockouts: Sequence[Lockout] = (),
    ) -> None:
        self.unfinished = tuple(unfinished)
        self.lockouts = tuple(lockouts)
        self._write = write
        self._by = by
        # None if unknown, after a failed write
        self._written: str | None = text_of(unfinished, lockouts)

    def written_by(
        self, write: Callable[[str], None], holder: Mapping[str, object]
    ) -> "RecoveryMarker":
        by = "{user} on {host}, pid {pid}".format(**holder)
        return RecoveryMarker(self.unfinished, write, by, self.lockouts)

    @property
    def is_stored(self) -> bool:
        """Whether the last write has succeeded."""
        return self._written is not None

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

    def mark_unsafe_to_start(self, nodes: Collection[Broker]) -> None:
        """Keep the next run from advising a start of these stopped nodes. Never raises."""
        self._replace(
            [
                replace(restart, loses_data=True) if restart.node in nodes else restart
                for restart in self.unfinished
            ]
        )

    def add_lockout(self, node: Broker, stall: Stall) -> None:
        """Record a few of the names of a stall. Never raises."""
        topics = stall.topics[:MAX_LOCKOUT_NAMES]
        groups = () if topics else stall.groups[:MAX_LOCKOUT_NAMES]
        rates = tuple(round(rate, 2) for rate in stall.usual_rates[:MAX_LOCKOUT_NAMES])
        lockout = Lockout(node, datetime.now().astimezone(), self._by, topics, groups, rates)
        self.lockouts = (*(other for other in self.lockouts if other.node.id != node.id), lockout)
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
        text = text_of(self.unfinished, self.lockouts)
        if text == self._written:
            return
        self._written = None
        try:
            self._write(text)
            self._written = text
        except Exception as error:  # whatever it is, the restart continues
            LOG.debug("the next run will not know which broker this run stopped: %s", error)


def text_of(unfinished: Sequence[UnfinishedRestart], lockouts: Sequence[Lockout] = ()) -> str:
    """Return the text of a marker that lists these restarts and lockouts, or "" if there are none.
    The last ones are left out if the text would be too long.

    A lockout is an entry with the additional key ``stalled``. Versions before 1.2.0 read it as an
    unfinished restart.
    """
    entries = [
        _entry(restart) | ({"loses_data": True} if restart.loses_data else {})
        for restart in unfinished
    ]
    for lockout in lockouts:
        stalled = {"topics": lockout.topics, "groups": lockout.groups, "rates": lockout.usual_rates}
        entries.append(_entry(lockout) | {"stalled": stalled})
    while len(text := json.dumps(entries)) > MAX_MARKER_CHARS:
        entries.pop()
    return text if entries else ""


def _entry(record: UnfinishedRestart | Lockout) -> dict[str, object]:
    return {
        "id": record.node.id,
        "host": record.node.host,
        "role": record.node.role,
        "at": record.at.isoformat(timespec="seconds"),
        "by": record.by,
    }


def read(text: str) -> list[UnfinishedRestart | Lockout]:
    """Parse the text that `text_of` returns. Any other text yields nothing."""
    try:
        return [_parse_entry(item) for item in json.loads(text)]
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError, OverflowError):
        return []


def _parse_entry(item: Mapping[str, Any]) -> UnfinishedRestart | Lockout:
    node = parse_node(item)
    at = datetime.fromisoformat(item["at"]).astimezone()
    if "stalled" not in item:
        return UnfinishedRestart(node, at, str(item["by"]), loses_data="loses_data" in item)
    topics = tuple(map(str, item["stalled"]["topics"]))
    groups = tuple(map(str, item["stalled"]["groups"]))
    rates = tuple(map(float, item["stalled"].get("rates", ())))
    return Lockout(node, at, str(item["by"]), topics, groups, rates)


def load(registry: Registry, is_free: bool = False) -> RecoveryMarker:
    """Return what earlier runs have recorded. Raises `RegistryUnavailable`.

    While another run holds the lock, its restarts are left out, because it may be working on them.
    A killed run still holds the lock for a few seconds. With ``is_free``, the caller knows that no
    other run holds the lock, and it is not checked.
    """
    entries = read(registry.read_marker())
    lockouts = [entry for entry in entries if isinstance(entry, Lockout)]
    unfinished = [entry for entry in entries if isinstance(entry, UnfinishedRestart)]
    if not unfinished or (not is_free and registry.lock_holder()):
        return RecoveryMarker(lockouts=lockouts)
    members = registry.observe([restart.node.id for restart in unfinished])
    unfinished = [replace(item, is_back=members[item.node.id].is_present) for item in unfinished]
    return RecoveryMarker(unfinished, lockouts=lockouts)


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
    messages = []
    for restart in unfinished:
        if restart.is_back:
            continue
        advice = "If it is not running, start it"
        if restart.loses_data:
            advice = (
                "A start would have LOST DATA, because a line was gone from its properties file "
                "(see `--explain restart-loses-data`). Only once that is fixed, start it"
            )
        messages.append(
            f"{restart.node} may be DOWN: it is not in the cluster. An earlier run ({restart.by}) "
            f"was restarting it at {restart.at.isoformat(timespec='seconds')}, and did not finish. "
            f"{advice} on its host, as root: `{start_command(restart.node)}`"
        )
    return messages


def describe_removed(nodes: Sequence[Broker]) -> str:
    """Return why the next run will not mention these nodes, which are not in the cluster."""
    return (
        f"the cluster is healthy, but is still missing {names(nodes)}. It was probably "
        "decommissioned, so the next run will not mention it. If you need it, start it"
    )
