"""Keep a line that is lost from a broker's properties file from deleting data.

`rules/hazards.py` finds such a line. A roll looks for it at four moments:

1. In the preflight, which refuses the run.
2. Right before the stop, because the file may have changed since.
3. After the post-stop tasks, which is when an upgrade has replaced the file. The broker is then
   left stopped: it would begin to delete 30 s after its start.
4. After the restart, for hosts that cannot be checked.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial

from kafka_rolling_restart.errors import BrokerDown, EndedEarly
from kafka_rolling_restart.model.broker import Broker, counted, names
from kafka_rolling_restart.model.changes import DataLoss, RunningSettings, Unreadable
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.model.progress import State
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import read_running_settings, read_topic_settings
from kafka_rolling_restart.rules.hazards import (
    LostLine,
    Replacement,
    find_lost_lines,
    find_other_harms,
    find_replacement,
    topics_at_risk,
)

LOSES_DATA = "restart-loses-data"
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
    for lost in find_lost_lines(running, upcoming, planned):
        harm = lost.hazard.harm
        if lost.hazard.topic_setting:
            topics = _describe_topics(lost, read_topics(), running, upcoming)
            if not topics:
                continue
            harm += f" in {topics}"
        lines.append(lost)
        sentences.append(
            f"`{lost.line}` is gone from its properties file. With {lost.fallback}, {harm}"
        )
    if not lines:
        return None
    replacement = find_replacement(running, upcoming, planned)
    is_replaced = replacement.shows_besides([lost.line.partition("=")[0] for lost in lines])
    if is_replaced:
        sentences.append(_describe_replacement(replacement, find_other_harms(running, upcoming)))
    return DataLoss(
        reason=". ".join(sentences),
        intended=tuple(lost.intended for lost in lines),
        is_replaced=is_replaced,
        path=upcoming.path,
        deletes_records=any(lost.hazard.topic_setting for lost in lines),
    )


def _describe_replacement(replacement: Replacement, harms: Mapping[str, str]) -> str:
    signs = []
    if count := len(replacement.gone):
        signs.append(f"{counted(count, 'line')} {'is' if count == 1 else 'are'} gone")
    if replacement.node_id:
        signs.append(f"its node ID is now {replacement.node_id}")
    if replacement.has_sample_log_dirs:
        signs.append("it has the values of Kafka's sample file")
    text = f"The file was REPLACED: {', and '.join(signs)}"
    if harms:
        listed = ", ".join(f"{name} ({harm})" for name, harm in harms.items())
        text += f". Other harmful changes in it: {listed}"
    return text


def _describe_topics(
    lost: LostLine,
    topics: Mapping[str, Mapping[str, str]] | Unreadable,
    running: RunningSettings,
    upcoming: NextSettings,
) -> str:
    every = f"every topic without its own {lost.hazard.topic_setting}"
    if isinstance(topics, Unreadable):
        return f"{every} (cannot list them: {topics.reason})"
    at_risk = topics_at_risk(lost, topics, running, upcoming)
    listed = ", ".join(at_risk[:MAX_TOPICS])
    if len(at_risk) > MAX_TOPICS:
        return f"{every} ({listed} and {len(at_risk) - MAX_TOPICS} more)"
    return f"{'topic' if len(at_risk) == 1 else 'topics'} {listed}" if at_risk else ""


def _restore(loss: DataLoss) -> str:
    if loss.is_replaced:
        return f"the whole file {loss.path}".rstrip()
    lines = "that line" if len(loss.intended) == 1 else "those lines"
    return f"{lines} in {loss.path}" if loss.path else lines


def _way_past(loss: DataLoss) -> str:
    lines = " and ".join(f"`{line}`" for line in loss.intended)
    text = f"If you intend the change, write {lines} into the file, or into its template"
    if not all(line.startswith("log.retention.ms=") for line in loss.intended):
        text += ", and make no other change in that run"  # or the file looks replaced
    return text


# Before the stop


def describe_refusal(
    running: RunningSettings,
    upcoming: NextSettings,
    read_topics: ReadTopics,
    planned: NextSettings | None = None,
) -> str:
    """Return why a running broker must not be restarted with these settings, or ""."""
    loss = _find_loss(running, upcoming, planned, read_topics)
    if loss is None:
        return ""
    return (
        f"the restart would LOSE DATA: {loss.reason}. Restore {_restore(loss)}. {_way_past(loss)}"
    )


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
    if configuration.settings is None:
        if node.id in roll.planned_settings:
            reason = f"the check on its host did not complete: {configuration.why_unchecked}"
            _warn_unchecked(roll, node, reason)
        return
    read_topics = partial(read_topic_settings, roll)
    planned = roll.planned_settings.get(node.id)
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
    """Raise `BrokerDown` if tasks have left a stopped broker with a file that loses data. From then
    on, neither this run nor the guard starts it. If the check cannot run, the broker is started."""
    running = roll.running_settings.get(node.id)
    host = roll.hosts[node.id]
    if not isinstance(running, RunningSettings):
        return
    configuration = host.read_stopped_configuration()
    if configuration.settings is None:
        if node.id in roll.planned_settings and configuration.why_unchecked:
            text = (
                "its properties file could not be checked after its tasks, so its settings are "
                f"compared only once it is back: {configuration.why_unchecked}"
            )
            roll.report.warn(text, roll.label(node), code="configuration-unchecked")
        return
    loss = _find_loss_after_stop(roll, node, running, configuration.settings)
    if loss is None:
        return
    is_guard_dismissed = host.guard.rest()
    # a package may have started it
    is_stopped = host.find_process().presence is Presence.ABSENT
    if is_stopped:
        roll.update_record(node, state=State.DOWN)
    roll.restarts.pop(node.id)  # so that nothing at the end of the run starts it
    _record(roll, node, replace(loss, is_running=not (is_stopped and is_guard_dismissed)))
    raise data_loss_error(roll, [node])


def check_restarted(roll: Roll, node: Broker, running: RunningSettings, read: NextSettings) -> None:
    """Record it if a restarted broker has ``read`` a file that loses data."""
    if loss := _find_loss_after_stop(roll, node, running, read):
        _record(roll, node, replace(loss, is_running=True))


def _find_loss_after_stop(
    roll: Roll, node: Broker, running: RunningSettings, upcoming: NextSettings
) -> DataLoss | None:
    planned = roll.planned_settings.get(node.id)
    return _find_loss(running, upcoming, planned, partial(read_topic_settings, roll))


def _record(roll: Roll, node: Broker, loss: DataLoss) -> None:
    roll.data_losses[node] = loss
    problem = "left stopped, because its start would lose data"
    if loss.is_running:
        problem = "runs with settings that lose data"
    roll.update_record(node, complete=False, problem=problem)


def data_loss_error(roll: Roll, nodes: list[Broker]) -> BrokerDown:
    """Return the error that says what to do about these brokers, the running ones first."""
    running = [node for node in nodes if roll.data_losses[node].is_running]
    stopped = [node for node in nodes if node not in running]
    sentences = []
    if running:
        sentences.append(_describe_running(roll, running))
    if stopped:
        loss = roll.data_losses[stopped[0]]
        sentences.append(
            f"{stopped[0]} was LEFT STOPPED, because its start would lose data: {loss.reason}"
            f"{_also(stopped)}. Restore {_restore(loss)}, and only then run the start command below"
        )
    if roll.tasks.post_stop:
        sentences.append("Before you resume the roll, make your tasks keep the properties file")
    sentences.append(_way_past(roll.data_losses[nodes[0]]))
    return BrokerDown(". ".join(sentences), code=LOSES_DATA, node_ids=[node.id for node in nodes])


def _describe_running(roll: Roll, nodes: list[Broker]) -> str:
    """Each step has its command, because a batch shows this long before the last lines."""
    loss = roll.data_losses[nodes[0]]
    hosts = [roll.hosts[node.id] for node in nodes]
    whom = "it" if len(nodes) == 1 else "each of them"
    stops = ", ".join(f"`{host.stop_by_hand}`" for host in hosts)
    starts = ", ".join(f"`{host.start_by_hand}`" for host in hosts)
    steps = [f"Stop {whom} NOW: {stops}", f"Restore {_restore(loss)}"]
    if loss.deletes_records:
        # Otherwise, the followers adopt its log start offset as soon as it leads again.
        directories = dict.fromkeys(path for host in hosts for path in host.log_dirs)
        steps.append(
            "Move the directories of those topics' partitions (TOPIC-0 and so on) out of "
            f"{', '.join(directories) or 'the log directories'}, so that they are copied again, "
            "but only for partitions that have an in-sync replica on another broker"
        )
    steps.append(f"Start {whom}: {starts}")
    numbered = ". ".join(f"{number}. {step}" for number, step in enumerate(steps, 1))
    return (
        f"{nodes[0]} is starting or running, and is LOSING DATA: {loss.reason}{_also(nodes)}. "
        "The loss spreads to the other brokers once it leads, which may be within minutes. "
        f"{numbered}"
    )


def _also(nodes: list[Broker]) -> str:
    return f". This also affects {names(nodes[1:])}" if len(nodes) > 1 else ""
