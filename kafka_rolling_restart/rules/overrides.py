"""What the plan says about an edit that a dynamic setting overrides. Pure functions.

The command that makes such an edit apply takes effect at once, and an operator may run it before
the roll. So it sets the new value, and is left out if that does harm. It never deletes the dynamic
setting: each broker would fall back to the value that it started with, and not to its edited file.
"""

import re
from contextlib import suppress
from dataclasses import replace

from kafka_rolling_restart.model.changes import Change, DynamicSetting, RunningSettings, Status
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.rules.hazards import describe_harm
from kafka_rolling_restart.rules.settings import MIN_ISR, RETENTION_MS, in_effect, synonyms_of
from kafka_rolling_restart.text import quoted

HOUR_MS = 3_600_000
UNIT_MS = RETENTION_MS | {"log.roll.hours": HOUR_MS, "log.roll.jitter.hours": HOUR_MS}
DEFAULT_RETENTION_MS = 168 * HOUR_MS
# The broker settings that are the defaults of a topic's settings.
LOG_SETTING = re.compile(r"log\.|compression\.|message\.max\.bytes|min\.insync|unclean\.leader")
# Apache Kafka before 3.7.2 and 3.8.1, and Confluent Platform before 7.9.
RESETS_RETENTION = re.compile(
    r"[0-2]\.|3\.[0-6]\.|3\.7\.[01]\b|3\.8\.0|([3-6]\.\d+|7\.[0-8])\.\d+-c"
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
    """The command has placeholders, so that it is the same for all brokers. The version in
    ``upcoming`` must be that of the running broker, or else empty."""
    scope = "a cluster-wide dynamic setting" if dynamic.is_cluster_wide else "a dynamic setting"
    note = f"{scope} keeps it at {dynamic.value or '(hidden)'}"
    if dynamic.name != change.name:
        note = f"{scope} applies instead: {dynamic.name}={dynamic.value}"
    change = replace(change, note=note, status=Status.NO_EFFECT)
    if obstacle := _find_obstacle(change, dynamic, running, upcoming):
        return change.with_note(obstacle)
    value = as_dynamic_value(change.name, change.new)
    setting = quoted(f"{dynamic.name}=[{value}]" if "," in value else f"{dynamic.name}={value}")
    entity = "--entity-default" if dynamic.is_cluster_wide else "--entity-name {id}"
    command = f"kafka-configs.sh {{connection}} --alter --entity-type brokers {entity}"
    return replace(change, command=f"{command} --add-config {setting}")


def _find_obstacle(
    change: Change, dynamic: DynamicSetting, running: RunningSettings, upcoming: NextSettings
) -> str:
    """Return why the dynamic setting must not simply get the edited value, or ""."""
    if winner := find_winning_synonym(change.name, upcoming):
        return f"in the file, {winner} takes precedence"
    others = {name: item for name, item in running.overridden_by.items() if item != dynamic}
    as_line = replace(
        running, static={**running.static, dynamic.name: dynamic.value}, overridden_by=others
    )
    if harm := describe_harm(change.name, as_line, upcoming):
        return f"without that setting, {harm}"
    if change.name == MIN_ISR:  # a lower one is a harm
        return "before you raise that setting, check that every topic has enough replicas"
    if change.name == "unclean.leader.election.enable" and change.new.lower() == "true":
        return "without that setting, acknowledged records can be LOST in an election"
    if change.name == "message.max.bytes" and _is_lower(change.new, dynamic.value or ""):
        return "without that setting, larger records will be REJECTED"
    if LOG_SETTING.match(change.name) and may_reset_retention(running, upcoming.version):
        return f"to change that setting, {SET_RETENTION_FIRST}"
    return ""


def _is_lower(first: str, second: str) -> bool:
    return first.isdecimal() and second.isdecimal() and int(first) < int(second)


def find_winning_synonym(name: str, upcoming: NextSettings) -> str:
    """Return the setting that applies instead of this one at the next start, if there is one."""
    winner = next((other for other in synonyms_of(name) if upcoming.has(other)), name)
    return "" if winner == name else winner


def may_reset_retention(running: RunningSettings, version: str) -> bool:
    """Return whether a dynamic change of any log setting may reset a retention time that the
    broker has read in hours or minutes. The ``version`` is "" if it is unknown."""
    old, _ = in_effect(running, NextSettings())
    name = next((name for name in RETENTION_MS if old(name)), "log.retention.ms")
    if name == "log.retention.ms" or "log.retention.ms" in running.overridden_by:
        return False
    is_default = as_dynamic_value(name, old(name)) == str(DEFAULT_RETENTION_MS)
    return not is_default and (not version or bool(RESETS_RETENTION.match(version)))
