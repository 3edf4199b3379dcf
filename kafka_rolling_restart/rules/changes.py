"""Compare the settings of a running broker with those of its next start. Pure functions.

Only edits are news: a difference between the two. One kind of edit is refused, which is a line that
is gone, so that Kafka would fall back to a value that deletes data. See `find_deletions`.
"""

import math
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal, InvalidOperation
from difflib import get_close_matches
from functools import lru_cache

from kafka_rolling_restart.model.changes import (
    Change,
    Deletion,
    DynamicSetting,
    RunningSettings,
    Status,
)
from kafka_rolling_restart.model.next_settings import Definition, NextSettings

HIDDEN = "(hidden)"
NOT_SET = "(not set)"
# Kafka adds the missing one of these by itself.
NODE_IDS = ("broker.id", "node.id")
# Of each group, the first that is set applies.
RETENTION_MS = {
    "log.retention.ms": 1,
    "log.retention.minutes": 60_000,
    "log.retention.hours": 3_600_000,
}
LOG_DIRS = ("log.dirs", "log.dir")
SYNONYMS = (
    tuple(RETENTION_MS),
    LOG_DIRS,
    ("log.roll.ms", "log.roll.hours"),
    ("log.roll.jitter.ms", "log.roll.jitter.hours"),
)
RETENTION_BYTES = "log.retention.bytes"
CLEANUP_POLICY = "log.cleanup.policy"
# The lines of an inline key become names if their backslashes are lost. Settings.java has the same.
PLAUSIBLE_NAME = re.compile(r"[A-Za-z][\w-]{0,60}[._][\w.-]{1,120}", re.ASCII)
LISTENER_PREFIX = re.compile(r"\Alistener\.name\.[^.]+\.")
PLAIN_TYPES = ("SHORT", "INT", "LONG", "DOUBLE", "BOOLEAN")
MIN_SIMILARITY = 0.85  # of a misspelled name; plugins have names that Kafka does not know


def compare(running: RunningSettings, upcoming: NextSettings) -> list[Change]:
    """Return the edits that the next start will read, in the order of their names."""
    names = {*running.static, *upcoming.values, *upcoming.hidden, *upcoming.unknown}
    changes = []
    for name in sorted(names):
        if name in upcoming.repeated and upcoming.is_edited:
            note = f"a later line sets it to {upcoming.values.get(name, HIDDEN)}"
            ignored = upcoming.repeated[name] or HIDDEN
            changes.append(Change(name, new=ignored, note=note, status=Status.NO_EFFECT))
        if change := _compare_setting(name, running, upcoming):
            changes.append(change)
    return changes


def _compare_setting(name: str, running: RunningSettings, upcoming: NextSettings) -> Change | None:
    if name in upcoming.unknown:
        return _describe_unknown(name, running, upcoming)
    if name in upcoming.hidden or running.static.get(name, "") is None:
        return _compare_presence(name, running, upcoming)
    dynamic = running.overridden_by.get(name)
    if dynamic is None:
        change = _compare_values(name, running, upcoming)
        return change and _with_effect(change, running, upcoming)
    # A line is no news if it is gone, is unedited, or only writes down the dynamic value.
    new = upcoming.values.get(name)
    known = filter(None, (dynamic.value, running.static.get(name)))
    if not new or any(_is_same(name, new, value, upcoming) for value in known):
        return None
    return _overridden(Change(name, new=_shown(new, is_set=True)), dynamic)


def _compare_presence(name: str, running: RunningSettings, upcoming: NextSettings) -> Change | None:
    """Compare a setting whose value one side does not show, such as a password."""
    was_set = name in running.static
    if was_set == _is_set(name, upcoming) or not PLAUSIBLE_NAME.fullmatch(name):
        return None
    return Change(name, HIDDEN, NOT_SET) if was_set else Change(name, NOT_SET, HIDDEN)


def _compare_values(name: str, running: RunningSettings, upcoming: NextSettings) -> Change | None:
    was_set = name in running.static
    is_set = name in upcoming.values
    old_value, new_value = _in_effect(running, upcoming)
    old = old_value(name) or ""
    new = new_value(name) or ""
    if _is_same(name, old, new, upcoming) or (name in NODE_IDS and not is_set):
        return None
    # DescribeConfigs returns the value of a config provider without saying so
    if (
        was_set
        and "config.providers" in running.static
        and _type(name, upcoming) not in PLAIN_TYPES
    ):
        old = HIDDEN
    return Change(name, _shown(old, was_set), _shown(new, is_set))


def _with_effect(change: Change, running: RunningSettings, upcoming: NextSettings) -> Change:
    winner = _winning_synonym(change.name, upcoming)
    if change.name in upcoming.values:
        if winner:
            return replace(change, note=f"{winner} takes precedence", status=Status.NO_EFFECT)
    elif winner:
        change = replace(change, new=NOT_SET, note=f"{winner} applies")
    elif change.new != NOT_SET:
        change = replace(change, note="the default: the line is gone")
    if risk := _describe_risk(change.name, running, upcoming):
        change = replace(change, note="; ".join(filter(None, (change.note, risk))), is_risky=True)
    return change


def _shown(value: str, is_set: bool) -> str:
    return " ".join(value.split()) or ('""' if is_set else NOT_SET)


def _type(name: str, upcoming: NextSettings) -> str:
    return upcoming.definitions.get(LISTENER_PREFIX.sub("", name), Definition("")).type


def _is_same(name: str, first: str, second: str, upcoming: NextSettings) -> bool:
    """Return whether these are two ways of writing one value of a setting."""
    type_name = _type(name, upcoming)

    def normalised(value: str) -> object:
        value = re.sub(r" ?, ?", ",", " ".join(value.split()))
        if type_name not in PLAIN_TYPES:
            return value
        with suppress(InvalidOperation):
            return Decimal(value)
        return value.lower()

    return first == second or normalised(first) == normalised(second)


def _describe_unknown(name: str, running: RunningSettings, upcoming: NextSettings) -> Change | None:
    # the running Kafka also returns a value for a listener whose name is in upper case
    if running.static.get(name) is not None and not _type(name, upcoming):
        note = f"Kafka {upcoming.version} no longer knows it"
        return Change(name, note=note, status=Status.NO_EFFECT)
    if name in running.static:
        return None
    if intended := _intended_name(name, frozenset(upcoming.definitions)):
        note = f"unknown to Kafka; did you mean {intended}?"
        return Change(name, note=note, status=Status.NO_EFFECT)
    return Change(name, NOT_SET, HIDDEN, "unknown to Kafka, but a plugin may read it")


@lru_cache(maxsize=1024)  # most brokers have the same file
def _intended_name(name: str, known: frozenset[str]) -> str:
    prefix = match[0] if (match := LISTENER_PREFIX.match(name.lower())) else ""
    rest = name.lower().removeprefix(prefix).replace("_", ".")
    closest = get_close_matches(rest, sorted(known), n=1, cutoff=MIN_SIMILARITY)
    return prefix + closest[0] if closest else ""


def _overridden(change: Change, dynamic: DynamicSetting) -> Change:
    """The command has placeholders, so that it is the same for all brokers."""
    scope = "a cluster-wide dynamic setting" if dynamic.is_cluster_wide else "a dynamic setting"
    note = f"{scope} keeps it at {dynamic.value or HIDDEN}"
    value = f"[{change.new}]" if "," in change.new else change.new
    action = f"--add-config {change.name}={value}"
    if re.search(r"[^\w./:-]", value):
        action = f"--add-config '{change.name}={value}'"
    if dynamic.name != change.name:
        note = f"{scope} applies instead: {dynamic.name}={dynamic.value}"
        action = f"--delete-config {dynamic.name}"
    entity = "--entity-default" if dynamic.is_cluster_wide else "--entity-name {id}"
    command = f"kafka-configs.sh {{connection}} --alter --entity-type brokers {entity} {action}"
    return replace(change, note=note, status=Status.NO_EFFECT, command=command)


def _winning_synonym(name: str, upcoming: NextSettings) -> str:
    """Return the setting that applies instead of this one at the next start, if there is one."""
    for group in SYNONYMS:
        if name in group:
            winner = next((other for other in group if _is_set(other, upcoming)), name)
            return "" if winner == name else winner
    return ""


def _is_set(name: str, upcoming: NextSettings) -> bool:
    return name in upcoming.values or name in upcoming.hidden


# What puts data at risk

Lookup = Callable[[str], str | None]


def _in_effect(running: RunningSettings, upcoming: NextSettings) -> tuple[Lookup, Lookup]:
    """Return functions that look up a setting or its default, now and after the restart."""

    def old(name: str) -> str | None:
        return running.static.get(name, running.defaults.get(name))

    def new(name: str) -> str | None:
        if name in upcoming.hidden:  # a config provider has it, so assume the same value
            return old(name)
        return upcoming.values.get(name, upcoming.definitions.get(name, Definition("")).default)

    return old, new


def _limit(value: str | None) -> float:
    """Return a retention limit as a number. A negative one is unlimited."""
    with suppress(ValueError):
        if int(value or "") >= 0:
            return int(value or "")
    return math.inf


def _retention(lookup: Lookup) -> tuple[str, float]:
    """Return the setting that decides how long records are kept, and that time (ms)."""
    name = next((name for name in RETENTION_MS if lookup(name)), "log.retention.hours")
    return name, _limit(lookup(name)) * RETENTION_MS[name]


def _items(value: str | None) -> list[str]:
    return [item.strip() for item in (value or "").split(",") if item.strip()]


def _gains_delete(old: Lookup, new: Lookup) -> bool:
    was_compacted = bool(old(CLEANUP_POLICY)) and "delete" not in _items(old(CLEANUP_POLICY))
    return was_compacted and "delete" in _items(new(CLEANUP_POLICY))


def _describe_risk(name: str, running: RunningSettings, upcoming: NextSettings) -> str:
    old, new = _in_effect(running, upcoming)
    is_shorter = name in RETENTION_MS and _retention(new)[1] < _retention(old)[1]
    is_smaller = name == RETENTION_BYTES and _limit(new(name)) < _limit(old(name))
    if is_shorter or is_smaller or (name == CLEANUP_POLICY and _gains_delete(old, new)):
        return "older records will be DELETED"
    if name in LOG_DIRS:
        before, after = (
            {path.rstrip("/") for path in _items(lookup("log.dirs") or lookup("log.dir"))}
            for lookup in (old, new)
        )
        if before - after:
            return "the replicas in a directory that is left out will be LOST"
    return ""


def find_deletions(running: RunningSettings, upcoming: NextSettings) -> Iterator[Deletion]:
    """Yield the lines that are gone, so that Kafka would delete records that it keeps today. An
    edit that sets a shorter retention is intended, and is not among them."""
    old, new = _in_effect(running, upcoming)

    def is_gone(name: str) -> bool:
        is_overridden = name in running.overridden_by
        return name in running.static and not _is_set(name, upcoming) and not is_overridden

    old_name, old_ms = _retention(old)
    new_name, new_ms = _retention(new)
    is_edited = _limit(new(new_name)) != _limit(old(new_name))
    if is_gone(old_name) and new_ms < old_ms and not (new_name in upcoming.values and is_edited):
        source = "the remaining line" if new_name in upcoming.values else "the default"
        fallback = f"{source} {new_name}={new(new_name)}"
        yield Deletion(old_name, (old(old_name) or "").strip(), fallback, "retention.ms")
    if is_gone(CLEANUP_POLICY) and _gains_delete(old, new):
        fallback = f"the default {CLEANUP_POLICY}={new(CLEANUP_POLICY)}"
        yield Deletion(
            CLEANUP_POLICY, (old(CLEANUP_POLICY) or "").strip(), fallback, "cleanup.policy"
        )


def topics_at_risk(
    deletion: Deletion,
    own_settings: Mapping[str, Mapping[str, str]],
    running: RunningSettings,
    upcoming: NextSettings,
) -> list[str]:
    """Return the topics whose records would be deleted. ``own_settings`` has each topic's own."""
    _, new = _in_effect(running, upcoming)
    default_policy = running.dynamic.get(CLEANUP_POLICY) or new(CLEANUP_POLICY) or "delete"
    return sorted(
        topic
        for topic, settings in own_settings.items()
        if deletion.topic_setting not in settings
        and "delete" in settings.get("cleanup.policy", default_policy)
    )


# After the restart


def as_read_at_start(after: RunningSettings, planned: NextSettings | None) -> NextSettings:
    """Return what a restarted broker has read, in the form that `compare` takes."""
    known = planned or NextSettings()
    hidden = {name for name, value in after.static.items() if value is None or name in known.hidden}
    if "config.providers" in after.static:  # any other new text may come from a provider too
        hidden.update(
            name
            for name, value in after.static.items()
            if value and name not in known.values and not value.strip().lstrip("-").isdecimal()
        )
    definitions = {name: Definition("", default) for name, default in after.defaults.items()}
    return NextSettings(
        values={name: value or "" for name, value in after.static.items() if name not in hidden},
        hidden=frozenset(hidden),
        definitions=definitions | dict(known.definitions),
    )


def without_stock_lines(read: NextSettings, planned: NextSettings) -> NextSettings:
    """Leave out the unplanned lines that only repeat a default. A package that installs Kafka's
    sample file has log.retention.hours=168, which nobody has chosen."""
    values = {}
    for name, value in read.values.items():
        is_planned = _is_same(name, value, planned.values.get(name, ""), read)
        default = read.definitions.get(name, Definition("")).default
        if is_planned or not _is_same(name, value, default, read):
            values[name] = value
    return replace(read, values=values)


def with_outcome(planned: Sequence[Change], actual: Sequence[Change]) -> list[Change]:
    """Return the planned changes with what became of them, followed by the unplanned ones."""
    happened = {change.name: change.new for change in actual}
    result = []
    expected = set()
    for change in planned:
        if change.status is Status.PLANNED and change.is_setting:
            has_happened = happened.get(change.name) in (change.new, HIDDEN)
            change = replace(change, status=Status.APPLIED if has_happened else Status.NOT_APPLIED)
        if change.status is not Status.NOT_APPLIED:
            expected.add(change.name)
        result.append(change)
    unplanned = [change for change in actual if change.name not in expected]
    return result + [replace(change, status=Status.UNPLANNED) for change in unplanned]
