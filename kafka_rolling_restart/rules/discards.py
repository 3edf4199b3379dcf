"""The dynamic settings that a start discards, and what that does. Pure functions.

Kafka accepts a dynamic thread count only between half and twice the current one, so operators
raise it in steps. A KRaft broker applies that rule at its start too, to the count in its file. If
that fails, it discards all its dynamic settings, and joins the cluster (KAFKA-20890). So does any
other setting that it rejects. It no longer lists those of a listener, and still lists the others,
so that only their values in effect show the loss. A listener's setting stays listed if the file has
a line of the same name, and then has the file's value in effect.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from kafka_rolling_restart.model.changes import DynamicSetting, LostLine, RunningSettings
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.rules.changes import as_read_at_start, is_same_value
from kafka_rolling_restart.rules.hazards import HAZARDS, describe_harm, describe_lost_line
from kafka_rolling_restart.rules.listeners import is_listener_gone
from kafka_rolling_restart.rules.settings import (
    LISTENER_PREFIX,
    NUMBER,
    ROLES,
    accepts_count,
    in_effect,
    is_thread_count,
)

# Apache Kafka before 4.1, and the same releases of Confluent Platform, which are those before 8.1.
# Later ones keep the settings if the broker's last metadata snapshot has them.
ALWAYS_DISCARDS = re.compile(r"[23][.]|4[.]0[.]|([67][.]\d+|8[.]0)[.]\d+-c")


class RejectedCount(NamedTuple):
    name: str
    dynamic: int
    at_start: int  # from the file, or Kafka's default
    is_edited: bool = False  # the file has had that count only since the broker started

    @property
    def line(self) -> str:
        return f"{self.name}={self.dynamic}"


@dataclass(frozen=True)
class Discard:
    """The dynamic settings that one start loses. By default, there are none."""

    settings: Mapping[str, DynamicSetting] = field(default_factory=dict)
    counts: tuple[RejectedCount, ...] = ()
    """The cause, if it is known."""


def is_listener_tls(name: str) -> bool:
    return bool(LISTENER_PREFIX.match(name)) and LISTENER_PREFIX.sub("", name).startswith("ssl.")


def likely_cause_first(lost: LostLine) -> tuple[bool, bool]:
    """Sort the settings of listeners first, beginning with those that Kafka may reject."""
    is_of_listener = bool(LISTENER_PREFIX.match(lost.name))
    may_be_rejected = is_listener_tls(lost.name) or (is_of_listener and is_thread_count(lost.name))
    return not may_be_rejected, not is_of_listener


def find_possible_discard(running: RunningSettings, upcoming: NextSettings) -> Discard:
    """Return what the next start may discard. One rejected count puts every setting at risk."""
    counts = _find_rejected_counts(running, upcoming)
    applied = {setting.name: setting for setting in running.overridden_by.values()}
    return Discard(applied, counts) if counts else Discard()


def find_certain_discard(running: RunningSettings, upcoming: NextSettings) -> Discard:
    if upcoming.is_path_certain and ALWAYS_DISCARDS.match(upcoming.version):
        return find_possible_discard(running, upcoming)
    return Discard()


def find_actual_discard(now: RunningSettings, before: RunningSettings | None = None) -> Discard:
    """Return what a running broker does not apply, except what it did not apply ``before``.

    A setting that vanishes may have been deleted. By itself, it shows a discard only if Kafka could
    have rejected it."""
    before = before or RunningSettings({})
    vanished = _find_vanished(now, before)
    listed = {name: item for name, item in now.discarded.items() if name not in before.discarded}
    with_vanished = replace(now, discarded={**vanished, **now.discarded})
    counts = _find_rejected_counts(with_vanished, as_read_at_start(now, None))
    rejected_names = {count.name for count in counts}
    if listed or any(is_listener_tls(name) or name in rejected_names for name in vanished):
        return Discard({**vanished, **listed}, counts)
    return Discard()


def _find_vanished(now: RunningSettings, before: RunningSettings) -> dict[str, DynamicSetting]:
    """Return the settings of listeners that are no longer listed, unless they were deleted for
    certain. Others vanish in sound rolls: throttles are removed, and Kafka 4 drops old names."""
    applied_scopes = {
        setting.is_cluster_wide
        for name, setting in now.overridden_by.items()
        if LISTENER_PREFIX.match(name) and name not in now.static
    }
    return {
        name: setting
        for name, setting in before.overridden_by.items()
        if LISTENER_PREFIX.match(name)
        and name not in now.overridden_by
        and name not in now.static
        and setting.is_cluster_wide not in applied_scopes
        and not is_listener_gone(name, now)
    }


def _find_rejected_counts(
    running: RunningSettings, upcoming: NextSettings
) -> tuple[RejectedCount, ...]:
    old, new = in_effect(running, upcoming)
    if not new(ROLES):
        return ()
    listed = {**running.overridden_by, **running.discarded}
    counts = []
    for name in sorted(filter(is_thread_count, listed)):
        dynamic = (listed[name].value or "").strip()
        in_file = name if new(name) else LISTENER_PREFIX.sub("", name)
        if dynamic.isdecimal() and new(in_file).isdecimal() and not is_listener_gone(name, running):
            is_edited = in_file in upcoming.values and new(in_file) != old(in_file)
            count = RejectedCount(name, int(dynamic), int(new(in_file)), is_edited)
            if not accepts_count(count.at_start, count.dynamic):
                counts.append(count)
    return tuple(counts)


def without_lost_overrides(running: RunningSettings, upcoming: NextSettings) -> RunningSettings:
    """Return the settings without those overrides that may not make an edit ineffective."""
    doubtful = {count.name for count in find_possible_discard(running, upcoming).counts}
    for name, setting in find_certain_discard(running, upcoming).settings.items():
        if not is_same_value(name, setting.value or "", upcoming.values.get(name, ""), upcoming):
            doubtful.add(name)
    overrides = {name: item for name, item in running.overridden_by.items() if name not in doubtful}
    return replace(running, overridden_by=overrides)


def as_edit(
    running: RunningSettings, upcoming: NextSettings, discard: Discard
) -> tuple[RunningSettings, NextSettings]:
    """Return the settings as if the discarded ones had been lines of the old file. The rules for an
    edited file then show what their loss does."""
    values = {name: setting.value for name, setting in discard.settings.items()}
    remaining = {
        name: setting
        for name, setting in running.overridden_by.items()
        if setting.name not in discard.settings
    }
    # A config provider is assumed to keep its own value, and not to have the dynamic one.
    old, _ = in_effect(running, upcoming)
    provided = {name: old(name) for name in upcoming.hidden.intersection(values)}
    return (
        replace(running, static={**running.static, **values}, overridden_by=remaining),
        replace(
            upcoming,
            values={**upcoming.values, **provided},
            hidden=upcoming.hidden.difference(provided),
        ),
    )


def find_discarded_lines(
    running: RunningSettings, upcoming: NextSettings, discard: Discard
) -> Iterator[LostLine]:
    """Yield the discarded settings without which records may be deleted. No edit of the file makes
    that intended, because the dynamic setting was meant to override the file."""
    before, upcoming = as_edit(running, upcoming, discard)
    old, new = in_effect(before, upcoming)
    for hazard in HAZARDS:
        name = hazard.setting
        if hazard.topic_setting and name in discard.settings and hazard.occurs(name, old, new):
            lost = describe_lost_line(f"{name}={old(name)}", hazard, new, upcoming)
            yield replace(lost, is_dynamic=True)


def is_still_discarded(lost: LostLine, running: RunningSettings) -> bool:
    """Return whether a running broker still suffers from a discarded setting."""
    read = as_read_at_start(running, None)
    lines = find_discarded_lines(running, read, find_actual_discard(running))
    return any(line.name == lost.name for line in lines)


def find_fallbacks(
    running: RunningSettings, upcoming: NextSettings, discard: Discard
) -> list[LostLine]:
    """Return all discarded settings, beginning with a likely cause if none is known, and then with
    those whose loss does a known harm. Only numbers are shown, because a text may be secret."""
    before, upcoming = as_edit(running, upcoming, discard)
    lines = [
        LostLine(
            line=_describe_setting(setting),
            harm=describe_harm(name, before, upcoming),
            is_dynamic=True,
        )
        for name, setting in discard.settings.items()
    ]
    lines.sort(key=lambda lost: (not lost.harm, lost.line))
    return lines if discard.counts else sorted(lines, key=likely_cause_first)


def _describe_setting(setting: DynamicSetting) -> str:
    value = (setting.value or "").strip()
    return f"{setting.name}={value}" if NUMBER.fullmatch(value) else setting.name
