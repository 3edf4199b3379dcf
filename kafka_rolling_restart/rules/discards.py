"""The dynamic settings that a start discards, and what that does. Pure functions.

Kafka accepts a dynamic thread count only between half and twice the current one, so operators
raise it in steps. A KRaft broker applies that rule at its start too, to the count in its file. If
that fails, it discards all its dynamic settings, and joins the cluster (KAFKA-20890). It still
lists them, and only their values in effect show the loss.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from kafka_rolling_restart.model.changes import DynamicSetting, LostLine, RunningSettings
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.rules.changes import as_read_at_start, is_same_value
from kafka_rolling_restart.rules.hazards import HAZARDS, describe_harm, describe_lost_line
from kafka_rolling_restart.rules.settings import ROLES, in_effect

THREAD_COUNTS = (
    "background.threads",
    "log.cleaner.threads",
    "num.io.threads",
    "num.network.threads",
    "num.recovery.threads.per.data.dir",
    "num.replica.fetchers",
)
# Apache Kafka before 4.1, and the same releases of Confluent Platform, which are those before 8.1.
# Later ones keep the settings if the broker's last metadata snapshot has them.
ALWAYS_DISCARDS = re.compile(r"[23][.]|4[.]0[.]|([67][.]\d+|8[.]0)[.]\d+-c")


class RejectedCount(NamedTuple):
    name: str
    dynamic: int
    at_start: int  # from the file, or Kafka's default

    @property
    def line(self) -> str:
        return f"{self.name}={self.dynamic}"


@dataclass(frozen=True)
class Discard:
    """The dynamic settings that one start loses. By default, there are none."""

    settings: Mapping[str, DynamicSetting] = field(default_factory=dict)
    counts: tuple[RejectedCount, ...] = ()
    """The cause, if it is known."""

    @property
    def lines_to_write(self) -> tuple[str, ...]:
        return tuple(count.line for count in self.counts)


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
    """Return what a running broker does not apply, except what it did not apply ``before``."""
    known = before.discarded if before else {}
    settings = {name: setting for name, setting in now.discarded.items() if name not in known}
    if not settings:
        return Discard()
    return Discard(settings, _find_rejected_counts(now, as_read_at_start(now, None)))


def _find_rejected_counts(
    running: RunningSettings, upcoming: NextSettings
) -> tuple[RejectedCount, ...]:
    _, new = in_effect(running, upcoming)
    if not new(ROLES):
        return ()
    listed = {**running.overridden_by, **running.discarded}
    counts = []
    for name in THREAD_COUNTS:
        dynamic = (listed[name].value or "").strip() if name in listed else ""
        if dynamic.isdecimal() and new(name).isdecimal():
            count = RejectedCount(name, int(dynamic), int(new(name)))
            if not count.at_start // 2 <= count.dynamic <= count.at_start * 2:
                counts.append(count)
    return tuple(counts)


def has_dynamic_count(running: RunningSettings) -> bool:
    return any(name in running.overridden_by or name in running.discarded for name in THREAD_COUNTS)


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
) -> dict[str, str]:
    """Return the line of each discarded setting that gets another value, with its harm or ""."""
    before, upcoming = as_edit(running, upcoming, discard)
    _, new = in_effect(before, upcoming)
    fallbacks = {}
    for name, setting in sorted(discard.settings.items()):
        if setting.value is None:
            fallbacks[name] = ""
        elif not is_same_value(name, setting.value, new(name), upcoming):
            fallbacks[f"{name}={setting.value.strip()}"] = describe_harm(name, before, upcoming)
    return fallbacks
