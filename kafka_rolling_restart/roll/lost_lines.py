"""Keep a line that is lost from a broker's properties file from deleting data.

`rules/hazards.py` finds such a line. A roll looks for it at four moments:

1. In the preflight, which refuses the run.
2. Right before the stop, because the file may have changed since.
3. After the post-stop tasks, which is when an upgrade has replaced the file.
4. Once the broker has started, even if a task is still running. That covers a file that the start
   generates, and hosts that cannot be checked.

After the last two, `leave_stopped.py` makes sure that the broker does not run, and
`recorded_losses.py` refuses later runs. `loss_messages.py` has the texts.
"""

import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from kafka_rolling_restart.errors import EndedEarly
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import DataLoss, LostLine, RunningSettings, Unreadable
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.roll import loss_messages
from kafka_rolling_restart.roll.leave_stopped import leave_stopped
from kafka_rolling_restart.roll.loss_messages import LOSES_DATA
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import read_running_settings, read_topic_settings
from kafka_rolling_restart.rules.changes import as_read_at_start
from kafka_rolling_restart.rules.hazards import (
    find_lost_lines,
    find_other_harms,
    find_signs,
    next_log_dirs,
    topics_at_risk,
)

EARLY_START_CHECK_S = 5.0
MAX_TOPICS = 5  # in a message
ReadTopics = Callable[[], Mapping[str, Mapping[str, str]] | Unreadable]


def _find_loss(
    running: RunningSettings,
    upcoming: NextSettings,
    planned: NextSettings | None,
    read_topics: ReadTopics,
) -> DataLoss | None:
    sentences = []
    lines = []
    all_topics = []
    for lost in find_lost_lines(running, upcoming, planned):
        harm = lost.harm
        if lost.topic_setting:
            own_settings = read_topics()
            topics = _describe_topics(lost, own_settings, running, upcoming)
            if not topics:
                continue
            harm += f" in {topics}"
            if isinstance(own_settings, Unreadable):
                # Not a part of `topics`, because the steps must not quote a command in backticks.
                harm += f" (cannot list them: {own_settings.reason})"
            all_topics.append(topics)
        lines.append(lost)
        sentences.append(f"`{lost.line}` is gone from its properties file. With {harm}")
    if not lines:
        return None
    signs = find_signs(running, upcoming, planned)
    is_replaced = signs.show_replacement(besides=[lost.name for lost in lines])
    if is_replaced:
        harms = find_other_harms(running, upcoming)
        sentences.append(loss_messages.describe_replacement(signs, harms))
    return DataLoss(
        lines=tuple(lines),
        reason=". ".join(sentences),
        is_replaced=is_replaced,
        path=upcoming.path,
        topics=" and ".join(dict.fromkeys(all_topics)),
        log_dirs=next_log_dirs(running, upcoming),
    )


def _describe_topics(
    lost: LostLine,
    topics: Mapping[str, Mapping[str, str]] | Unreadable,
    running: RunningSettings,
    upcoming: NextSettings,
) -> str:
    every = f"every topic without its own {lost.topic_setting}"
    if isinstance(topics, Unreadable):
        return every
    at_risk = topics_at_risk(lost, topics, running, upcoming)
    listed = ", ".join(at_risk[:MAX_TOPICS])
    if len(at_risk) > MAX_TOPICS:
        return f"{every} ({listed} and {len(at_risk) - MAX_TOPICS} more)"
    return f"{'topic' if len(at_risk) == 1 else 'topics'} {listed}" if at_risk else ""


# Before the stop


def describe_refusal(
    running: RunningSettings,
    upcoming: NextSettings,
    read_topics: ReadTopics,
    planned: NextSettings | None = None,
) -> str:
    """Return why a running broker must not be restarted with these settings, or ""."""
    loss = _find_loss(running, upcoming, planned, read_topics)
    return loss_messages.describe_refusal(loss) if loss else ""


def require_safe_stop(roll: Roll, node: Broker) -> None:
    """Raise `EndedEarly` if the restart would lose data, according to the check on the host that
    has just run. Warn if a failure keeps this run from knowing that."""
    running = roll.running_settings.get(node.id)
    if isinstance(running, Unreadable) and not running.is_permanent:
        running = roll.running_settings[node.id] = read_running_settings(roll, node)
        if isinstance(running, Unreadable):
            _warn_unchecked(roll, node, f"its settings could not be read: {running.reason}")
    if not isinstance(running, RunningSettings):
        return
    configuration = roll.hosts[node.id].last_configuration
    planned = roll.planned_settings.get(node.id)
    if configuration.settings is None:
        if planned is not None:
            reason = f"the check on its host did not complete: {configuration.why_unchecked}"
            _warn_unchecked(roll, node, reason)
        return
    read_topics = partial(read_topic_settings, roll)
    if refusal := describe_refusal(running, configuration.settings, read_topics, planned):
        raise EndedEarly(f"{node} was not stopped: {refusal}", code=LOSES_DATA)
    roll.planned_settings[node.id] = configuration.settings


def _warn_unchecked(roll: Roll, node: Broker, reason: str) -> None:
    text = (
        f"{node} is restarted without a check for lines that are lost from its properties file, "
        f"because {reason}. Check that the file is complete"
    )
    roll.warn_once(text, code="configuration-unchecked", key=f"lines {node.id}", is_urgent=True)


# After the stop


def require_safe_start(roll: Roll, node: Broker) -> None:
    """Raise `BrokerDown` if a broker that is not back has a file on its host that loses data. If
    the check cannot run, the restart continues."""
    running = roll.running_settings.get(node.id)
    if node in roll.data_losses:  # found during a task, which may have started it again since
        leave_stopped(roll, node, roll.data_losses[node])
    elif isinstance(running, RunningSettings):
        _check_file(roll, node, running)
    if node in roll.data_losses:
        raise loss_messages.data_loss_error(roll, [node])


def _check_file(roll: Roll, node: Broker, running: RunningSettings) -> None:
    configuration = roll.hosts[node.id].read_stopped_configuration()
    if configuration.settings is not None:
        _leave_stopped_if_lost(roll, node, running, configuration.settings, has_run=False)
    elif node.id in roll.planned_settings and configuration.why_unchecked:
        text = (
            "its properties file could not be checked after its stop, so its settings are "
            f"compared only once it is back: {configuration.why_unchecked}"
        )
        roll.warn_once(
            text, roll.label(node), code="configuration-unchecked", key=f"file {node.id}"
        )


def check_started(roll: Roll, node: Broker, before: RunningSettings, now: RunningSettings) -> None:
    """Stop a broker again if it has started with settings that lose data. It is then in
    ``roll.data_losses``."""
    before = replace(before, overridden_by=now.overridden_by)
    read = as_read_at_start(now, roll.planned_settings.get(node.id))
    _leave_stopped_if_lost(roll, node, before, read, has_run=True)


@contextmanager
def checking_early_start(roll: Roll, node: Broker) -> Iterator[None]:
    """During the block, check a stopped broker whenever it has joined the cluster. A task may start
    it, and then run for longer than Kafka takes to give it its leadership back."""
    before = roll.running_settings.get(node.id)
    if not isinstance(before, RunningSettings):
        yield
        return
    is_checking = threading.Lock()

    def check(_seconds: float) -> None:
        if not is_checking.acquire(blocking=False):
            return
        try:
            if roll.registry.observe([node.id])[node.id].is_present:
                now = read_running_settings(roll, node)
                if isinstance(now, RunningSettings):
                    check_started(roll, node, before, now)
        finally:
            is_checking.release()

    with roll.clock.repeating(EARLY_START_CHECK_S, check):
        yield
        while not is_checking.acquire(blocking=False):  # let a stop finish, and begin no other
            roll.clock.sleep(0.1)


def _leave_stopped_if_lost(
    roll: Roll, node: Broker, before: RunningSettings, settings: NextSettings, has_run: bool
) -> None:
    planned = roll.planned_settings.get(node.id)
    if loss := _find_loss(before, settings, planned, partial(read_topic_settings, roll)):
        host = roll.hosts[node.id]
        log_dirs = [host.path_on_host(path) or f"{path} in its container" for path in loss.log_dirs]
        leave_stopped(roll, node, replace(loss, log_dirs=tuple(log_dirs), has_run=has_run))
