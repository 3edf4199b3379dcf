"""Warn about dynamic settings that a start discards, see `rules/discards.py`. `protections.py` and
`lost_lines.py` refuse the restart, or stop the run."""

from collections.abc import Iterable

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import LostLine, RunningSettings
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import settings_of_all_brokers
from kafka_rolling_restart.roll.trouble.lost_settings import (
    USE_NEW_CLIENT,
    keep_dynamic,
    why_discarded,
)
from kafka_rolling_restart.rules.changes import as_read_at_start
from kafka_rolling_restart.rules.discards import (
    find_actual_discard,
    find_certain_discard,
    find_discarded_lines,
    find_fallbacks,
    find_possible_discard,
)

CHANGES = "setting-changes"


def find_discard_warning(running: RunningSettings, upcoming: NextSettings | None) -> Problem | None:
    """Return the warning before a restart. ``upcoming`` is None if the file cannot be read."""
    next_start = upcoming or as_read_at_start(running, None)
    possible = find_possible_discard(running, next_start)
    if running.discarded:
        actual = find_actual_discard(running)
        text = _describe_actual(running, is_repaired=bool(actual.counts and not possible.counts))
        return Problem(text, code=CHANGES, is_urgent=True)
    if not possible.counts:
        return None
    fallbacks = find_fallbacks(running, next_start, possible)
    verb = "will" if find_certain_discard(running, next_start).counts else "may"
    text = (
        f"its start {verb} DISCARD its dynamic settings{why_discarded(possible.counts)}. These "
        f"then fall back to the file or the default: {_list(fallbacks)}. "
        + keep_dynamic(possible.settings, possible.counts)
    )
    return Problem(text, code=CHANGES, is_urgent=True)


def warn_about_other_brokers(roll: Roll) -> None:
    """The roll moves leadership to brokers outside the plan too."""
    planned = {node.id for node in roll.plan}
    for node_id, running in settings_of_all_brokers(roll).items():
        if node_id not in planned and isinstance(running, RunningSettings) and running.discarded:
            text = _describe_actual(running, is_repaired=False)
            roll.report.warn(text, str(roll.brokers[node_id]), code=CHANGES, is_urgent=True)


def warn_before_stop(roll: Roll, node: Broker) -> None:
    """Warn if the dynamic settings or the file have changed since the plan."""
    running = roll.running_settings.get(node.id)
    if not isinstance(running, RunningSettings):
        return
    warning = find_discard_warning(running, roll.planned_settings.get(node.id))
    if warning and warning != roll.discard_warnings.get(node.id):
        roll.discard_warnings[node.id] = warning
        roll.report.warn(warning.text, roll.label(node), code=CHANGES, is_urgent=True)


def _describe_actual(running: RunningSettings, is_repaired: bool) -> str:
    """Describe what a broker has discarded. It ``is_repaired`` if its file has the remedy."""
    discard = find_actual_discard(running)
    read = as_read_at_start(running, None)
    deletes_records = any(find_discarded_lines(running, read, discard))
    names = () if deletes_records else discard.settings  # such a broker must not wait for an hour
    remedy = f"{keep_dynamic(names, discard.counts)}. Then restart it"
    if is_repaired:
        remedy = "Its restart should apply them again"
    if deletes_records:  # see `earlier_discards.py`
        remedy += ". If there are steps below that save its records, follow those instead"
    return (
        f"it has DISCARDED its dynamic settings{why_discarded(discard.counts)}. It does not apply "
        f"{_list(find_fallbacks(running, read, discard))}. {remedy}. {USE_NEW_CLIENT}"
    )


def _list(fallbacks: Iterable[LostLine]) -> str:
    return ", ".join(f"{lost.line} ({lost.harm})" if lost.harm else lost.line for lost in fallbacks)
