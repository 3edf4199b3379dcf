"""Compare the settings of a running broker with those of its next start. Pure functions.

Only edits are news: a difference between the two. `hazards.py` says which of them do harm, and
`controller_settings.py` which of them depend on the controllers or on ACLs.
"""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal, InvalidOperation
from difflib import get_close_matches
from functools import lru_cache

from kafka_rolling_restart.model.changes import Change, RunningSettings, Status
from kafka_rolling_restart.model.next_settings import Definition, NextSettings
from kafka_rolling_restart.rules.controller_settings import ALLOW_EVERYONE, with_cluster_effect
from kafka_rolling_restart.rules.hazards import describe_harm
from kafka_rolling_restart.rules.listeners import (
    find_harmful_old_lines,
    find_tls_listeners,
    own_setting,
)
from kafka_rolling_restart.rules.overrides import (
    as_dynamic_value,
    describe_override,
    find_winning_synonym,
)
from kafka_rolling_restart.rules.settings import (
    LISTENER_PREFIX,
    NODE_IDS,
    PLAUSIBLE_NAME,
    ROLES,
    find_override,
    in_effect,
    is_same_path,
)

HIDDEN = "(hidden)"
NOT_SET = "(not set)"
PLAIN_TYPES = ("SHORT", "INT", "LONG", "DOUBLE", "BOOLEAN")
KEY_STORE = "ssl.keystore.location"
STORE_LOCATIONS = (KEY_STORE, "ssl.truststore.location")
# A KRaft broker validates a dynamic key store at its start, as an update of the one in its file.
# Deleting the setting is no remedy: the listener would serve the old store at once.
MAY_DISCARD = (
    "the start may DISCARD all dynamic settings if the new store has another subject, CA, password "
    "or number of entries, or an additional name. Before the roll, point the dynamic setting to "
    "the new store, with its passwords. If Kafka rejects that, and both stores have the same "
    "passwords, copy the new store over the dynamic one"
)
MIN_SIMILARITY = 0.85  # of a misspelled name; plugins have names that Kafka does not know


def compare(
    running: RunningSettings, upcoming: NextSettings, is_upgrade: bool = False
) -> list[Change]:
    """Return the edits that the next start will read, in the order of their names. With
    ``is_upgrade``, that start runs another version of Kafka."""
    changes = []
    harmful_old_lines = find_harmful_old_lines(running, upcoming) if is_upgrade else set()
    for name in sorted(upcoming.names.union(running.static)):
        if name in upcoming.repeated and upcoming.is_edited:
            note = f"a later line sets it to {upcoming.values.get(name, HIDDEN)}"
            ignored = upcoming.repeated[name] or HIDDEN
            changes.append(Change(name, new=ignored, note=note, status=Status.NO_EFFECT))
        change: Change | None
        if name in harmful_old_lines:
            change = _describe_ignored_address(name, upcoming)
        elif name not in upcoming.unknown:
            change = _compare_setting(name, running, upcoming)
        elif name not in running.static:
            change = _describe_unknown(name, upcoming)
        else:
            change = _describe_dropped(name, running, upcoming) if is_upgrade else None
        if change:
            changes.append(with_cluster_effect(change, running, upcoming))
    return changes


def _compare_setting(name: str, running: RunningSettings, upcoming: NextSettings) -> Change | None:
    if name in upcoming.hidden or running.static.get(name, "") is None:
        return _compare_presence(name, running, upcoming)
    dynamic = find_override(name, running)
    if dynamic is None:
        change = _compare_values(name, running, upcoming)
        return change and _with_effect(change, running, upcoming)
    # A line is no news if it is gone, is unedited, or only writes down the dynamic value.
    new = upcoming.values.get(name)
    if not new or is_same_value(name, new, running.static.get(name) or "", upcoming):
        return None
    if is_same_value(name, as_dynamic_value(name, new), dynamic.value or "", upcoming):
        return None
    added_default = Change(name, NOT_SET, _shown(new, is_set=True))
    change = _compare_values(name, running, upcoming) or added_default
    change = describe_override(change, dynamic, running, upcoming)
    return _with_discard_risk(change) if _is_kraft_key_store(name, upcoming) else change


def _compare_presence(name: str, running: RunningSettings, upcoming: NextSettings) -> Change | None:
    """Compare a setting whose value one side does not show, such as a password."""
    was_set = name in running.static
    if was_set == upcoming.has(name) or not PLAUSIBLE_NAME.fullmatch(name):
        return None
    return Change(name, HIDDEN, NOT_SET) if was_set else Change(name, NOT_SET, HIDDEN)


def _compare_values(name: str, running: RunningSettings, upcoming: NextSettings) -> Change | None:
    was_set = name in running.static
    is_set = name in upcoming.values
    old_value, new_value = in_effect(running, upcoming)
    old = old_value(name)
    new = new_value(name)
    if is_same_value(name, old, new, upcoming):
        return None
    if name in NODE_IDS and (not is_set or new in map(old_value, NODE_IDS)):
        return None  # Kafka derives one of the two lines from the other
    # DescribeConfigs returns the value of a config provider without saying so
    if (
        was_set
        and "config.providers" in running.static
        and _type(name, upcoming) not in PLAIN_TYPES
    ):
        old = HIDDEN
    return Change(name, _shown(old, was_set), _shown(new, is_set))


def _with_effect(change: Change, running: RunningSettings, upcoming: NextSettings) -> Change:
    winner = find_winning_synonym(change.name, upcoming)
    if change.name in upcoming.values:
        if winner:
            return replace(change, note=f"{winner} takes precedence", status=Status.NO_EFFECT)
    elif winner:
        change = replace(change, new=NOT_SET, note=f"{winner} applies")
    elif change.new != NOT_SET:
        change = replace(change, note="the default: the line is gone")
    if harm := describe_harm(change.name, running, upcoming):
        change = replace(change.with_note(harm), is_risky=True)
    if change.name in STORE_LOCATIONS:
        return _with_dynamic_stores(change, running, upcoming)
    return change


def _with_dynamic_stores(
    change: Change, running: RunningSettings, upcoming: NextSettings
) -> Change:
    """A listener's dynamic store, which a certificate reload leaves, overrides the general one."""
    own_names = {
        listener: own_setting(listener, change.name)
        for listener in find_tls_listeners(running, upcoming)
    }
    in_use = {
        listener: running.dynamic[name] or HIDDEN
        for listener, name in own_names.items()
        if name in running.dynamic and not is_same_path(running.dynamic[name] or "", change.new)
    }
    if not in_use:
        return change
    stores = " and ".join(f"{listener} at {path}" for listener, path in in_use.items())
    change = change.with_note(f"a dynamic setting keeps the store of listener {stores}")
    without_own_line = {listener for listener, name in own_names.items() if not upcoming.has(name)}
    if without_own_line & in_use.keys() and _is_kraft_key_store(change.name, upcoming):
        return _with_discard_risk(change)
    has_effect = bool(without_own_line - in_use.keys())
    return change if has_effect else replace(change, status=Status.NO_EFFECT)


def _is_kraft_key_store(name: str, upcoming: NextSettings) -> bool:
    is_key_store = LISTENER_PREFIX.sub("", name) == KEY_STORE
    return is_key_store and upcoming.has(name) and upcoming.has(ROLES)


def _with_discard_risk(change: Change) -> Change:
    return replace(change.with_note(MAY_DISCARD), status=Status.PLANNED, is_risky=True)


def _shown(value: str, is_set: bool) -> str:
    return " ".join(value.split()) or ('""' if is_set else NOT_SET)


def _type(name: str, upcoming: NextSettings) -> str:
    return upcoming.definitions.get(LISTENER_PREFIX.sub("", name), Definition("")).type


def is_same_value(name: str, first: str, second: str, upcoming: NextSettings) -> bool:
    """Return whether these are two ways of writing one value of a setting."""
    if LISTENER_PREFIX.sub("", name) in STORE_LOCATIONS:
        return is_same_path(first.strip(), second.strip())
    type_name = _type(name, upcoming)

    def normalised(value: str) -> object:
        value = re.sub(r" ?, ?", ",", " ".join(value.split()))
        if type_name not in PLAIN_TYPES:
            return value
        with suppress(InvalidOperation):
            return Decimal(value)
        return value.lower()

    return first == second or normalised(first) == normalised(second)


def _describe_dropped(name: str, running: RunningSettings, upcoming: NextSettings) -> Change | None:
    # the running Kafka also returns a value for a listener whose name is in upper case
    if running.static.get(name) is not None and not _type(name, upcoming):
        note = f"Kafka {upcoming.version} no longer knows it"
        return Change(name, note=note, status=Status.NO_EFFECT)
    return None


def _describe_ignored_address(name: str, upcoming: NextSettings) -> Change:
    """The change has no values, so that it is the same for all brokers."""
    note = (
        f"Kafka {upcoming.version} no longer knows it, so the broker will move to ANOTHER ADDRESS. "
        "Write `listeners` and `advertised.listeners` first"
    )
    return Change(name, "used", "ignored", note, is_risky=True, is_setting=False)


def _describe_unknown(name: str, upcoming: NextSettings) -> Change:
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
    # DescribeConfigs has no value for that line, so only the host's last check can tell.
    was_false = ALLOW_EVERYONE in known.names and not known.may_allow_everyone
    return NextSettings(
        values={name: value or "" for name, value in after.static.items() if name not in hidden},
        hidden=frozenset(hidden),
        definitions=definitions | dict(known.definitions),
        may_allow_everyone=ALLOW_EVERYONE in after.static and not was_false,
    )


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
