"""Refuse a restart that would delete data because the properties file has lost a line.

`rules/hazards.py` finds such a line, and `rules/discards.py` a dynamic setting that a start
discards, which is treated as one. A roll looks for it at four moments:

1. In the preflight, which refuses the run.
2. Right before the stop, because the file may have changed since.
3. After the post-stop tasks, which is when an upgrade has replaced the file.
4. As soon as the broker has joined (`rejoin.py`). That covers a file that the start generates, and
   hosts that cannot be checked.

If a broker does not report its settings, a file stands in for them at the second and the third
moment: see `settings_before_restart`. So it does at the fourth, if the broker reports them again
because it has lost its authorizer.

After the last two, `leave_stopped.py` makes sure that the broker does not run, and
`recorded_losses.py` refuses later runs. `loss_messages.py` has the texts.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from kafka_rolling_restart.errors import EndedEarly
from kafka_rolling_restart.incident import as_sentences
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import (
    DataLoss,
    LossKind,
    RunningSettings,
    TopicSettings,
    Unreadable,
)
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.roll.losses import loss_messages
from kafka_rolling_restart.roll.losses.loss_messages import LOSES_DATA
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import (
    read_running_settings,
    read_topic_settings,
    reports_settings,
    request_settings,
    settings_before_restart,
)
from kafka_rolling_restart.roll.trouble.lost_settings import (
    HIDDEN_FROM_LATER_RUNS,
    describe_discard,
    mention_overrides,
)
from kafka_rolling_restart.rules.changes import as_read_at_start
from kafka_rolling_restart.rules.discards import (
    Discard,
    as_edit,
    find_actual_discard,
    find_certain_discard,
    find_discarded_lines,
)
from kafka_rolling_restart.rules.hazards import (
    describe_topics_at_risk,
    find_lost_lines,
    find_other_harms,
    find_signs,
    next_log_dirs,
    topics_at_risk,
)
from kafka_rolling_restart.rules.settings import ROLES

ReadTopics = Callable[[], TopicSettings | Unreadable]


def _find_loss(
    roll: Roll,
    running: RunningSettings,
    upcoming: NextSettings,
    planned: NextSettings | None,
    discard: Discard,
    read_topics: ReadTopics,
    is_before_stop: bool,
) -> DataLoss | None:
    sentences = []
    lines = []
    all_topics = []
    discarded = find_discarded_lines(running, upcoming, discard)
    edit = as_edit(running, upcoming, discard)
    for lost in (*find_lost_lines(running, upcoming, planned), *discarded):
        if (lost.line, lost.intended) in roll.harmless_lines:
            continue
        harm = lost.harm
        if lost.topic_setting:
            own_settings = read_topics()
            if isinstance(own_settings, Unreadable):
                topics = describe_topics_at_risk([lost])
                harm += f" in {topics} (cannot list them: {own_settings.reason})"
                all_topics.append(topics)
            elif at_risk := topics_at_risk(lost, own_settings, *edit):
                harm += f" in {loss_messages.name_topics_at_risk(at_risk, own_settings)}"
                all_topics.append(loss_messages.name_topics(at_risk, most=len(at_risk)))
            else:
                # The verdict stays, because a topic that is created later has no old records. But
                # after a stop, the list may have come from a broker with incomplete metadata.
                if is_before_stop:
                    roll.harmless_lines.add((lost.line, lost.intended))
                continue
        lines.append(lost)
        if lost.is_dynamic:
            sentences.append(f"{describe_discard([lost], discard.counts)}. With {harm}")
        else:
            sentences.append(f"`{lost.text}` is gone from its properties file. With {harm}")
    if not lines:
        return None
    kind = LossKind.of_lines(lines)
    signs = find_signs(running, upcoming, planned)
    names = [lost.name for lost in lines]
    is_replaced = kind is LossKind.LOST_LINES and signs.is_file_replaced(ignored_names=names)
    if is_replaced:
        harms = find_other_harms(running, upcoming)
        sentences.append(loss_messages.describe_replacement(signs, harms))
    counts = discard.counts if any(lost.is_dynamic for lost in lines) else ()
    return DataLoss(
        kind,
        lines=tuple(lines),
        reason=". ".join(sentences),
        is_replaced=is_replaced,
        path=upcoming.path,
        topics=" and ".join(dict.fromkeys(all_topics)),
        log_dirs=next_log_dirs(running, upcoming),
        thread_counts=tuple(count.line for count in counts),
    )


# Before the stop


def describe_refusal(
    roll: Roll,
    node: Broker,
    running: RunningSettings,
    upcoming: NextSettings,
    read_topics: ReadTopics,
    planned: NextSettings | None = None,
) -> str:
    """Return why a running broker must not be restarted with these settings, or ""."""
    discard = find_certain_discard(running, upcoming)
    loss = _find_loss(roll, running, upcoming, planned, discard, read_topics, is_before_stop=True)
    if loss is None:
        return ""
    return loss_messages.describe_refusal(roll, _with_overrides(roll, node, loss), discard.counts)


def _with_overrides(roll: Roll, node: Broker, loss: DataLoss) -> DataLoss:
    return replace(
        loss, reason=as_sentences(loss.reason, mention_overrides(roll, node, loss.lines))
    )


def find_loss_of_running(roll: Roll, running: RunningSettings, discard: Discard) -> DataLoss | None:
    """Return the loss if a broker deletes records because of what it has discarded."""
    read_topics = partial(read_topic_settings, roll.registry, roll.clock)
    read = as_read_at_start(running, None)
    loss = _find_loss(roll, running, read, None, discard, read_topics, is_before_stop=False)
    return replace(loss, has_run=True) if loss else None


def require_safe_stop(roll: Roll, node: Broker) -> None:
    """Raise `EndedEarly` if the restart would lose data, according to the check on the host that
    has just run. Warn if a failure keeps this run from knowing that."""
    running = roll.running_settings.get(node.id)
    if isinstance(running, Unreadable) and not running.is_permanent:
        running = roll.running_settings[node.id] = read_running_settings(roll, node)
        if isinstance(running, Unreadable):
            _warn_unchecked(roll, node, f"its settings could not be read: {running.reason}")
    planned = roll.planned_settings.get(node.id)
    if isinstance(running, RunningSettings):
        is_kraft = ROLES in running.static or (planned and planned.has(ROLES))
        if running.overridden_by or is_kraft:
            roll.running_settings[node.id] = _with_current_dynamic(roll, node, running)
    before = settings_before_restart(roll, node)
    if before is None:
        return
    configuration = roll.hosts[node.id].last_configuration
    if configuration.settings is None:
        if planned is not None:
            reason = f"the check on its host did not complete: {configuration.why_unchecked}"
            _warn_unchecked(roll, node, reason)
        return
    read_topics = partial(read_topic_settings, roll.registry, roll.clock)
    if refusal := describe_refusal(
        roll, node, before, configuration.settings, read_topics, planned
    ):
        if not reports_settings(roll, node):
            refusal = as_sentences(refusal, HIDDEN_FROM_LATER_RUNS)
        raise EndedEarly(f"{node} was not stopped: {refusal}", code=LOSES_DATA)


def _with_current_dynamic(roll: Roll, node: Broker, running: RunningSettings) -> RunningSettings:
    """Operators raise a thread count during a roll, so that replicas catch up sooner. A setting
    that was deleted meanwhile must not look discarded either."""
    now = request_settings(roll.registry, roll.clock, node, attempts=1)
    if isinstance(now, Unreadable):
        return running
    return replace(running, overridden_by=now.overridden_by, discarded=now.discarded)


def _warn_unchecked(roll: Roll, node: Broker, reason: str) -> None:
    text = (
        f"{node} is restarted without a check for lines that are lost from its properties file, "
        f"because {reason}. Check that the file is complete"
    )
    roll.warn_once(text, code="configuration-unchecked", key=f"lines {node.id}", is_urgent=True)


# After the stop


def read_file(roll: Roll, node: Broker) -> NextSettings | None:
    """Return the settings of the file on the host of a stopped broker."""
    configuration = roll.hosts[node.id].read_stopped_configuration()
    is_unchecked = configuration.settings is None and configuration.why_unchecked
    if is_unchecked and node.id in roll.planned_settings:
        text = (
            "its properties file could not be checked after its stop, so a lost line shows "
            f"only once it is back: {configuration.why_unchecked}"
        )
        roll.warn_once(
            text, roll.label(node), code="configuration-unchecked", key=f"file {node.id}"
        )
    return configuration.settings


def find_loss_in_file(roll: Roll, node: Broker, file: NextSettings) -> DataLoss | None:
    before = settings_before_restart(roll, node)
    if before is None:
        return None
    loss = _find_loss_after_stop(roll, node, before, file, find_certain_discard(before, file))
    return _with_overrides(roll, node, loss) if loss else None


def find_loss_after_start(
    roll: Roll, node: Broker, before: RunningSettings, now: RunningSettings
) -> DataLoss | None:
    """Return the loss if a broker has started with settings that lose data."""
    discard = find_actual_discard(now, before)
    before = replace(before, overridden_by={**now.overridden_by, **discard.settings})
    read = as_read_at_start(now, roll.planned_settings.get(node.id))
    loss = _find_loss_after_stop(roll, node, before, read, discard)
    return replace(loss, has_run=True) if loss else None


def _find_loss_after_stop(
    roll: Roll, node: Broker, before: RunningSettings, settings: NextSettings, discard: Discard
) -> DataLoss | None:
    planned = roll.planned_settings.get(node.id)
    read_topics = partial(read_topic_settings, roll.registry, roll.clock)
    return _find_loss(roll, before, settings, planned, discard, read_topics, is_before_stop=False)
