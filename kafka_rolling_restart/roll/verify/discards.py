"""Warn about dynamic settings that a start discards, see `rules/discards.py`. If records would be
deleted, `lost_lines.py` also refuses the restart, or leaves the broker stopped."""

from collections.abc import Mapping

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import RunningSettings
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.roll.losses.loss_messages import why_discarded, write_lines
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import settings_of_all_brokers
from kafka_rolling_restart.rules.changes import as_read_at_start
from kafka_rolling_restart.rules.discards import (
    Discard,
    find_actual_discard,
    find_certain_discard,
    find_fallbacks,
    find_possible_discard,
    has_dynamic_count,
)

CHANGES = "setting-changes"


def find_discard_warning(running: RunningSettings, upcoming: NextSettings | None) -> Problem | None:
    """Return the warning before a restart. ``upcoming`` is None if the file cannot be read."""
    next_start = upcoming or as_read_at_start(running, None)
    possible = find_possible_discard(running, next_start)
    if running.discarded:
        actual = find_actual_discard(running)
        text, _ = _describe_actual(running, actual)
        is_repaired = actual.counts and not possible.counts
        remedy = "Its restart should apply them again" if is_repaired else _restart_again(actual)
        return Problem(f"{text}. {remedy}", code=CHANGES, is_urgent=True)
    if not possible.counts:
        return None
    fallbacks = find_fallbacks(running, next_start, possible)
    verb = "will" if find_certain_discard(running, next_start).counts else "may"
    text = (
        f"its start {verb} DISCARD its dynamic settings{why_discarded(possible)}. These then fall "
        f"back to the file or the default: {_list(fallbacks)}. "
        + write_lines(possible.lines_to_write)
    )
    return Problem(text, code=CHANGES, is_urgent=any(fallbacks.values()))


def warn_about_other_brokers(roll: Roll) -> None:
    """The roll moves leadership to brokers outside the plan too. They are only asked if the cluster
    has a dynamic thread count."""
    known = [item for item in roll.running_settings.values() if isinstance(item, RunningSettings)]
    if not any(map(has_dynamic_count, known)):
        return
    planned = {node.id for node in roll.plan}
    for node_id, running in settings_of_all_brokers(roll).items():
        if node_id not in planned and isinstance(running, RunningSettings) and running.discarded:
            discard = find_actual_discard(running)
            text = f"{_describe_actual(running, discard)[0]}. {_restart_again(discard)}"
            roll.report.warn(text, str(roll.brokers[node_id]), code=CHANGES, is_urgent=True)


def warn_before_stop(roll: Roll, node: Broker) -> None:
    """Warn if the dynamic settings or the file have changed since the plan."""
    running = roll.running_settings.get(node.id)
    if not isinstance(running, RunningSettings):
        return
    warning = find_discard_warning(running, roll.planned_settings.get(node.id))
    if warning and warning != roll.discard_warnings.get(node.id):
        roll.discard_warnings[node.id] = warning
        roll.report.warn(warning.text, roll.label(node), code=CHANGES, is_urgent=warning.is_urgent)


def warn_after_start(roll: Roll, node: Broker, now: RunningSettings) -> None:
    if now.discarded:
        discard = find_actual_discard(now)
        text, is_harmful = _describe_actual(now, discard)
        text += f". {_restart_again(discard)}"
        roll.report.warn(text, roll.label(node), code=CHANGES, is_urgent=is_harmful)


def _describe_actual(running: RunningSettings, discard: Discard) -> tuple[str, bool]:
    """Return the finding, and whether it does harm."""
    fallbacks = find_fallbacks(running, as_read_at_start(running, None), discard)
    text = (
        f"it has DISCARDED its dynamic settings{why_discarded(discard)}. It does not apply "
        f"{_list(fallbacks)}"
    )
    return text, any(fallbacks.values())


def _restart_again(discard: Discard) -> str:
    fix = write_lines(discard.lines_to_write) if discard.counts else "Correct that cause"
    return f"{fix}, and then restart it"


def _list(fallbacks: Mapping[str, str]) -> str:
    return ", ".join(f"{line} ({harm})" if harm else line for line, harm in fallbacks.items())
