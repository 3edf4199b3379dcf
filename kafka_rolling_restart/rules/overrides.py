"""What the plan says about an edit that a dynamic setting overrides. Pure functions.

The command that makes such an edit apply takes effect at once, and an operator may run it before
the roll. So there is one only for the few edits that are known to be safe. It never deletes the
dynamic setting: each broker would fall back to the value that it started with, and not to its
edited file.
"""

import math
import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import replace

from kafka_rolling_restart.model.changes import Change, DynamicSetting, RunningSettings, Status
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.rules.hazards import RETENTION_BYTES, describe_harm
from kafka_rolling_restart.rules.settings import (
    NUMBER,
    RETENTION_MS,
    accepts_count,
    in_effect,
    is_thread_count,
    synonyms_of,
)
from kafka_rolling_restart.text import quoted

HOUR_MS = 3_600_000
UNIT_MS = RETENTION_MS | {"log.roll.hours": HOUR_MS, "log.roll.jitter.hours": HOUR_MS}
DEFAULT_RETENTION_MS = 168 * HOUR_MS
SAFE_TO_RAISE = ("log.retention.ms", RETENTION_BYTES, "message.max.bytes")
# Apache Kafka before 3.7.2 and 3.8.1, and Confluent Platform before 7.9. The version of a running
# process lacks Confluent's suffix.
RESETS_RETENTION = re.compile(
    r"[0-2]\.|3\.[0-6]\.|3\.7\.[01]\b|3\.8\.0|[3-5]\.\d+\.\d+-c|6\.|7\.[0-8]\."
)
SET_RETENTION_FIRST = (
    "first set the dynamic log.retention.ms to your retention time, which a Kafka before 3.7.2 or "
    "3.8.1 would otherwise reset to 7 days (KAFKA-17584)"
)


def as_dynamic_value(name: str, value: str) -> str:
    """Return the value of a line in the unit of its dynamic synonym."""
    if UNIT_MS.get(name, 1) > 1:
        with suppress(ValueError):
            return str(max(int(value) * UNIT_MS[name], -1))
    return value


def describe_override(
    change: Change, dynamic: DynamicSetting, running: RunningSettings, upcoming: NextSettings
) -> Change:
    """The command has placeholders, so that it is the same for all brokers. Whether it is safe for
    the other brokers too is left to ``roll/verify/config_commands.py``."""
    scope = "a cluster-wide dynamic setting" if dynamic.is_cluster_wide else "a dynamic setting"
    note = f"{scope} keeps it at {dynamic.value or '(hidden)'}"
    if dynamic.name != change.name:
        note = f"{scope} applies instead: {dynamic.name}={dynamic.value}"
    change = replace(change, note=note, status=Status.NO_EFFECT)
    if winner := find_winning_synonym(change.name, upcoming):
        return change.with_note(f"in the file, {winner} takes precedence")
    value = as_dynamic_value(change.name, change.new)
    if _is_known_safe(dynamic, value):
        setting = quoted(f"{dynamic.name}={value}")
        entity = "--entity-default" if dynamic.is_cluster_wide else "--entity-name {id}"
        command = f"kafka-configs.sh {{connection}} --alter --entity-type brokers {entity}"
        return replace(change, command=f"{command} --add-config {setting}")
    others = {name: item for name, item in running.overridden_by.items() if item != dynamic}
    static = {**running.static, dynamic.name: dynamic.value}
    harm = describe_harm(
        change.name, replace(running, static=static, overridden_by=others), upcoming
    )
    return change.with_note(f"without that setting, {harm}") if harm else change


def _is_known_safe(dynamic: DynamicSetting, value: str) -> bool:
    current = (dynamic.value or "").strip()
    if not NUMBER.fullmatch(current) or not NUMBER.fullmatch(value):
        return False
    if is_thread_count(dynamic.name):  # fewer network threads close their connections at once
        return int(current) < int(value) and accepts_count(int(current), int(value))
    new = math.inf if value == "-1" and dynamic.name != "message.max.bytes" else int(value)
    return dynamic.name in SAFE_TO_RAISE and 0 <= int(current) < new


def find_winning_synonym(name: str, upcoming: NextSettings) -> str:
    """Return the setting that applies instead of this one at the next start, if there is one."""
    winner = next((other for other in synonyms_of(name) if upcoming.has(other)), name)
    return "" if winner == name else winner


def may_reset_retention(brokers: Iterable[RunningSettings], versions: Collection[str]) -> bool:
    """Return whether a dynamic change of any log setting may reset a retention time that a broker
    has read in hours or minutes. The oldest of the running ``versions`` decides, and "" is old."""
    is_old = not versions or any(not item or RESETS_RETENTION.match(item) for item in versions)
    return is_old and any(map(_has_retention_to_reset, brokers))


def _has_retention_to_reset(running: RunningSettings) -> bool:
    old, _ = in_effect(running, NextSettings())
    name = next((name for name in RETENTION_MS if old(name)), "log.retention.ms")
    if name == "log.retention.ms" or "log.retention.ms" in running.overridden_by:
        return False
    return as_dynamic_value(name, old(name)) != str(DEFAULT_RETENTION_MS)
