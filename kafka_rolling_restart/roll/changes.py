"""Apply `rules/changes.py` to a roll: show in the plan what each restart will change, refuse one
that would delete data by mistake, and report afterwards what did change."""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial

from kafka_rolling_restart.errors import EndedEarly, MustBeStopped, RegistryUnavailable
from kafka_rolling_restart.hosts.base import Readiness
from kafka_rolling_restart.model.broker import Broker, counted, name_ids, names
from kafka_rolling_restart.model.changes import Change, Deletion, RunningSettings, Status
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.output.changes import describe, group_changes, listed
from kafka_rolling_restart.output.items import Brief
from kafka_rolling_restart.registry.base import joined
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.rules.certificates import find_certificate_changes
from kafka_rolling_restart.rules.changes import (
    as_read_at_start,
    compare,
    find_deletions,
    topics_at_risk,
    with_outcome,
    without_stock_lines,
)
from kafka_rolling_restart.text import quoted

CHANGES = "setting-changes"
LOSES_DATA = "restart-loses-data"
MAX_TOPICS = 5  # in a message
READ_ATTEMPTS = 3  # after a restart
RETRY_S = 2.0
VERSION = re.compile(r"[\d.]*\d")
# The settings that each topic has of its own, or the reason why they are not known.
Topics = Mapping[str, Mapping[str, str]] | str


def read_running_settings(roll: Roll, node: Broker) -> RunningSettings | str:
    """Return the settings of a running node, or the reason why they are not known."""
    if roll.settings.no_configuration_check:
        return "--no-configuration-check was given"
    if not node.is_broker:
        return "the tool does not query dedicated controllers"
    try:
        return roll.registry.running_settings(node.id)
    except RegistryUnavailable as error:
        return str(error)


# The plan


def with_changes(roll: Roll, ready: Mapping[int, Readiness]) -> dict[int, Readiness]:
    """Record what each restart will change. Return what the preflight found on each host, with a
    problem added if the restart would delete data."""
    read_topics = cache(partial(_read_topics, roll))
    judged = dict(ready)
    records = []
    for record in roll.progress.records:
        node = record.broker
        host = ready[node.id]
        running = roll.running_settings[node.id]
        changes = [*_version_change(host), *find_certificate_changes(host.tls)]
        is_compared = False
        if isinstance(running, RunningSettings) and host.settings is not None:
            is_compared = True
            changes += [
                _with_command(roll, node, change) for change in compare(running, host.settings)
            ]
            if reason := _describe_deletions(running, host.settings, read_topics):
                problem = Problem(_refusal(reason), code=LOSES_DATA)
                judged[node.id] = replace(host, problems=(*host.problems, problem))
        records.append(replace(record, changes=tuple(changes), were_settings_compared=is_compared))
    roll.update_progress(records=tuple(records))
    return judged


def _version_change(host: Readiness) -> list[Change]:
    if host.process is None or host.settings is None or not host.settings.version:
        return []
    running = host.process.version
    installed = host.settings.version
    if host.process.has_new_jars:
        note = "its jars have changed since its start"
        return [Change("Kafka", "(unknown)", installed, note, is_setting=False)]
    if running and VERSION.findall(installed)[:1] != [running]:
        return [Change("Kafka", running, installed, is_setting=False)]
    return []


def _with_command(roll: Roll, node: Broker, change: Change) -> Change:
    if not change.command:
        return change
    broker = next(other for other in roll.brokers.values() if other.is_broker)
    connection = f"--bootstrap-server {joined((broker.host, broker.port))}"
    if roll.settings.command_config:
        connection += f" --command-config {quoted(roll.settings.command_config)}"
    command = change.command.replace("{connection}", connection, 1)
    return replace(change, command=command.replace("{id}", str(node.id), 1))


def report_changes(roll: Roll) -> None:
    """Show the changes in the plan, and for which nodes the settings were not compared."""
    records = roll.progress.records
    groups = group_changes(records)
    for group in groups:
        prefix = "no effect" if group.status is Status.NO_EFFECT else "change"
        for change in group.changes:
            subject, text = describe(change)
            line = f"{prefix} on {group.nodes}: {subject}: {text}"
            if change.command:
                line += f". To change that: `{change.command}`"
            _, shown = describe(change, "→")
            tone = "bad" if change.is_risky else ""
            brief = Brief(subject, shown, group.heading, tone, change.command)
            if change.is_risky:
                roll.report.warn(line, code=CHANGES, is_urgent=True, brief=brief)
            else:
                roll.report.say(line, code=CHANGES, brief=brief)
    compared = [record.broker for record in records if record.were_settings_compared]
    if compared and not any(change.is_setting for group in groups for change in group.changes):
        text = (
            f"no setting of {name_ids(compared)} differs from the properties file; passwords, "
            "plugin settings and JVM options were not compared"
        )
        roll.report.say(text, code=CHANGES, brief=Brief("Settings", text))
    not_compared: dict[str, list[Broker]] = {}
    for record in records:
        if not record.were_settings_compared:
            running = roll.running_settings[record.broker.id]
            reason = running if isinstance(running, str) else "the check on the host did not run"
            # an error names the broker that returned it, so the first one stands for the others
            reason = next((known for known in not_compared if _is_alike(known, reason)), reason)
            not_compared.setdefault(reason, []).append(record.broker)
    for reason, nodes in not_compared.items():
        text = f"NOTE: the settings of {name_ids(nodes)} were not compared: {reason}"
        roll.report.say(text, code=CHANGES)


def _is_alike(first: str, second: str) -> bool:
    address = re.compile(r"\S+:\d+")
    return address.sub("", first) == address.sub("", second)


# Data that would be deleted


def _read_topics(roll: Roll) -> Topics:
    try:
        return roll.registry.topic_settings(("retention.ms", "cleanup.policy"))
    except RegistryUnavailable as error:
        return str(error)


def _describe_deletions(
    running: RunningSettings, upcoming: NextSettings, read_topics: Callable[[], Topics]
) -> str:
    """Return which line is gone, and which topics lose records because of it; or ""."""
    sentences = []
    for deletion in find_deletions(running, upcoming):
        if victims := _describe_topics(deletion, read_topics(), running, upcoming):
            sentences.append(
                f"`{deletion.name}={deletion.old}` is gone from its properties file, so "
                f"{deletion.fallback} applies to {victims}"
            )
    return "; ".join(sentences)


def _describe_topics(
    deletion: Deletion, topics: Topics, running: RunningSettings, upcoming: NextSettings
) -> str:
    if isinstance(topics, str):
        return f"every topic without its own {deletion.topic_setting} (cannot list them: {topics})"
    at_risk = topics_at_risk(deletion, topics, running, upcoming)
    if not at_risk:
        return ""
    text = f"{'topic' if len(at_risk) == 1 else 'topics'} {', '.join(at_risk[:MAX_TOPICS])}"
    if len(at_risk) > MAX_TOPICS:
        text += f" and {len(at_risk) - MAX_TOPICS} more"
    return text


def _refusal(reason: str) -> str:
    return (
        f"the restart would DELETE RECORDS: {reason}. Restore that line. If you intend the change, "
        "write the new value into that setting instead"
    )


def refuse_deletion(roll: Roll, node: Broker) -> None:
    """Raise `EndedEarly` if the restart would delete data, according to the check of the node's
    configuration that has just run: its file may have changed since the preflight."""
    running = roll.running_settings.get(node.id)
    upcoming = roll.hosts[node.id].last_configuration.settings
    if not isinstance(running, RunningSettings) or upcoming is None:
        return
    if reason := _describe_deletions(running, upcoming, partial(_read_topics, roll)):
        raise EndedEarly(f"{node} was not stopped: {_refusal(reason)}", code=LOSES_DATA)


# After the restart


def verify_changes(roll: Roll, batch: Sequence[Broker]) -> None:
    """Report what the restarts of a batch have changed. Raises `MustBeStopped` if a broker now
    deletes data by mistake. Call this before the brokers get their leadership back."""
    restarted = [node for node in batch if node in roll.done]
    calls = {node: partial(_verify_node, roll, node) for node in restarted}
    reasons = {node: reason for node, reason in roll.clock.in_parallel(calls).items() if reason}
    if not reasons:
        return
    for node in reasons:
        roll.update_record(node, complete=False, problem="deletes records")
    first, *others = reasons
    text = f"{first} was restarted, and is DELETING RECORDS from its replicas: {reasons[first]}. "
    if others:
        text += f"This also affects {names(others)}. "
    text += (
        "The other replicas lose those records once it leads, which may be within minutes. Stop it "
        "now with the command below, restore that line, and only then start it"
    )
    raise MustBeStopped(text, code=LOSES_DATA, node_ids=[node.id for node in reasons])


def _verify_node(roll: Roll, node: Broker) -> str:
    """Report the changes of one node, and return the reason if it deletes data."""
    before = roll.running_settings.get(node.id)
    if not isinstance(before, RunningSettings):
        return ""
    after = read_running_settings(roll, node)
    for _ in range(READ_ATTEMPTS - 1):
        if isinstance(after, str):
            roll.clock.sleep(RETRY_S)
            after = read_running_settings(roll, node)
    if isinstance(after, str):
        text = f"its settings could not be read after the restart: {after}. The run continues"
        roll.report.warn(text, roll.label(node), code=CHANGES)
        return ""
    planned = roll.hosts[node.id].last_configuration.settings
    read = as_read_at_start(after, planned)
    before = replace(before, overridden_by=after.overridden_by)
    actual = [_with_command(roll, node, change) for change in compare(before, read)]
    record = roll.record(node)
    expected = list(record.changes)
    if not record.were_settings_compared:  # the plan could not show them, so only a risk is news
        expected += [change for change in actual if not change.is_risky]
    changes = with_outcome(expected, actual)
    roll.update_record(node, changes=tuple(changes))
    _report_outcome(roll, node, changes)
    if planned is not None:
        read = without_stock_lines(read, planned)
    return _describe_deletions(before, read, partial(_read_topics, roll))


def _report_outcome(roll: Roll, node: Broker, changes: Sequence[Change]) -> None:
    def having(status: Status) -> list[Change]:
        return [change for change in changes if change.status is status]

    label = roll.label(node)
    if applied := having(Status.APPLIED):
        text = f"{counted(len(applied), 'changed setting')} took effect"
        if not roll.record(node).were_settings_compared:
            text += f": {listed(applied)}"
        roll.report.say(text, label)
    if not_applied := having(Status.NOT_APPLIED):
        text = f"planned, but not applied: {listed(not_applied)}. Check which file the broker reads"
        roll.report.warn(text, label, code=CHANGES)
    for change in having(Status.UNPLANNED):
        text = f"changed, although the plan did not show it: {listed([change])}"
        roll.report.warn(text, label, code=CHANGES, is_urgent=change.is_risky)
