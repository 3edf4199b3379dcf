"""Group the changes of all nodes, so that one edit on a thousand brokers takes one line."""

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from kafka_rolling_restart.model.broker import Broker, name_ids
from kafka_rolling_restart.model.changes import Change, Status
from kafka_rolling_restart.model.progress import Record

MAX_VARIANTS = 3  # of the change of one setting; if there are more, only the first is shown
HOST = re.compile(r"(?<=://)[^,/]+(?=:\d)")  # of a listener
HEADINGS = {
    Status.PLANNED: "Changes",
    Status.APPLIED: "Applied",
    Status.NOT_APPLIED: "Not applied",
    Status.UNPLANNED: "Unplanned changes",
    Status.NO_EFFECT: "No effect",
}


@dataclass(frozen=True)
class ChangeGroup:
    """The changes with one status that the same nodes share."""

    status: Status
    nodes: str  # such as "brokers 1-3"
    changes: tuple[Change, ...]

    @property
    def heading(self) -> str:
        return f"{HEADINGS[self.status]} on {self.nodes}"


def group_changes(records: Iterable[Record]) -> list[ChangeGroup]:
    nodes_of: dict[Change, list[Broker]] = {}
    examples: dict[Change, Change] = {}
    for record in records:
        for change in record.changes:
            general = _without_host(change, record.broker)
            nodes_of.setdefault(general, []).append(record.broker)
            examples.setdefault(general, change)
    variants = Counter((change.name, change.status) for change in nodes_of)
    first_variant: dict[tuple[str, Status], Change] = {}
    merged: dict[Change, list[Broker]] = {}
    for general, nodes in nodes_of.items():
        change = general if len(nodes) > 1 else examples[general]
        key = (change.name, change.status)
        if variants[key] > MAX_VARIANTS and not change.is_risky:
            example = change.with_note("other nodes have other values")
            change = first_variant.setdefault(key, example)
        merged.setdefault(change, []).extend(nodes)
    groups: dict[tuple[Status, str], list[Change]] = {}
    for change, nodes in merged.items():
        groups.setdefault((change.status, name_ids(nodes)), []).append(change)
    return [
        ChangeGroup(status, nodes, tuple(changes))
        for status in HEADINGS
        for (group_status, nodes), changes in groups.items()
        if group_status is status
    ]


def _without_host(change: Change, node: Broker) -> Change:
    """Replace the node's id, and the host names in its listeners, unless the edit changes them."""
    own_hosts = {node.host, *set(HOST.findall(change.old)).intersection(HOST.findall(change.new))}

    def general(value: str) -> str:
        return HOST.sub(lambda host: "HOST" if host[0] in own_hosts else host[0], value)

    command = change.command.replace(f"--entity-name {node.id} ", "--entity-name ID ")
    return replace(change, old=general(change.old), new=general(change.new), command=command)


def describe(change: Change, arrow: str = "->") -> tuple[str, str]:
    """Return the subject of a change, and what happens to it."""
    if change.status is Status.NO_EFFECT:
        return (f"{change.name}={change.new}" if change.new else change.name), change.note
    text = f"{change.old} {arrow} {change.new}"
    return change.name, f"{text} ({change.note})" if change.note else text


def listed(changes: Sequence[Change]) -> str:
    return "; ".join(" ".join(describe(change)) for change in changes)
