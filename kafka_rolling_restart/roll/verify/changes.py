"""Apply `rules/changes.py` to a roll: show in the plan what each restart will change, hold a
confirmed run to that plan, and report afterwards what did change. `lost_lines.py` has the changes
that every run refuses."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cache, partial

from kafka_rolling_restart.errors import EndedEarly
from kafka_rolling_restart.hosts.base import Readiness
from kafka_rolling_restart.incident import as_sentences
from kafka_rolling_restart.model.broker import Broker, counted, name_ids
from kafka_rolling_restart.model.changes import Change, RunningSettings, Status, Unreadable
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.output.changes import ChangeGroup, describe, group_changes, listed
from kafka_rolling_restart.output.items import Brief
from kafka_rolling_restart.roll.losses.loss_messages import LOSES_DATA
from kafka_rolling_restart.roll.losses.lost_lines import describe_refusal
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import (
    read_topic_settings,
    reports_settings,
    settings_before_restart,
)
from kafka_rolling_restart.roll.trouble.lost_settings import HIDDEN_FROM_LATER_RUNS
from kafka_rolling_restart.roll.verify.config_commands import describe_lower_min_isr, with_command
from kafka_rolling_restart.roll.verify.discards import (
    CHANGES,
    find_discard_warning,
    warn_about_other_brokers,
)
from kafka_rolling_restart.rules.certificates import find_certificate_changes
from kafka_rolling_restart.rules.changes import as_read_at_start, compare, with_outcome
from kafka_rolling_restart.rules.controller_settings import (
    BrokerSettings,
    describe_migration,
    find_lower_min_isr,
)
from kafka_rolling_restart.rules.discards import without_lost_overrides

KAFKA = "Kafka"  # the name of the change of its version
VERSION = re.compile(r"[\d.]*\d")


# The plan


def with_changes(roll: Roll, ready: Mapping[int, Readiness]) -> dict[int, Readiness]:
    """Record what each restart will change. Return what the preflight found on each host, with a
    problem added if the restart would lose data."""
    read_topics = cache(partial(read_topic_settings, roll.registry, roll.clock))
    for node_id, host in ready.items():
        if host.settings is not None:
            roll.planned_settings[node_id] = host.settings
    judged = dict(ready)
    records = []
    for record in roll.progress.records:
        node = record.broker
        host = ready[node.id]
        running = roll.running_settings[node.id]
        upgrade = _version_change(host)
        changes = [*upgrade, *find_certificate_changes(host.tls)]
        is_compared = False
        warning = None
        if isinstance(running, RunningSettings):
            warning = find_discard_warning(running, host.settings)
        if warning:
            roll.discard_warnings[node.id] = warning
            judged[node.id] = replace(host, warnings=(*host.warnings, warning))
        if isinstance(running, RunningSettings) and host.settings is not None:
            is_compared = True
            compared = without_lost_overrides(running, host.settings)
            edits = compare(compared, host.settings, is_upgrade=bool(upgrade))
            changes += [with_command(roll, node, change) for change in edits]
            if refusal := describe_refusal(roll, node, running, host.settings, read_topics):
                problem = Problem(refusal, code=LOSES_DATA)
                # the refusal replaces the warning about the next start, which it would repeat
                host = judged[node.id] if running.discarded else host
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
        return [Change(KAFKA, "(unknown)", installed, note, is_setting=False)]
    if running and VERSION.findall(installed)[:1] != [running]:
        return [Change(KAFKA, running, installed, is_setting=False)]
    return []


def report_changes(roll: Roll) -> None:
    """Show the changes in the plan, and for which nodes the settings were not compared."""
    for group in group_changes(roll.progress.records):
        for change in group.changes:
            _report_change(roll, group, change)
    warn_about_other_brokers(roll)
    brokers = [_settings_of(roll, node) for node in roll.plan if node.is_broker]
    if migration := describe_migration(brokers):
        roll.report.warn(migration, code=CHANGES, is_urgent=True)
    if min_isrs := find_lower_min_isr(brokers):
        # not urgent: it lasts, so a cron job would send an email for every run
        roll.report.warn(describe_lower_min_isr(roll, *min_isrs), code=CHANGES)
    else:
        _report_if_unedited(roll)
    _report_not_compared(roll)


def _report_change(roll: Roll, group: ChangeGroup, change: Change) -> None:
    prefix = "no effect" if group.status is Status.NO_EFFECT else "change"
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


def _report_if_unedited(roll: Roll) -> None:
    records = roll.progress.records
    compared = [record.broker for record in records if record.were_settings_compared]
    compared = [node for node in compared if roll.planned_settings[node.id].is_path_certain]
    has_edits = any(change.is_setting for record in records for change in record.changes)
    if compared and not has_edits and not roll.discard_warnings:
        text = (
            f"no setting of {name_ids(compared)} differs from the properties file; passwords, "
            "plugin settings (such as super.users), JVM options and the defaults of a new Kafka "
            "version were not compared"
        )
        roll.report.say(text, code=CHANGES, brief=Brief("Settings", text))


def _settings_of(roll: Roll, node: Broker) -> BrokerSettings:
    running = roll.running_settings[node.id]
    readable = running if isinstance(running, RunningSettings) else None
    return readable, roll.planned_settings.get(node.id)


def _report_not_compared(roll: Roll) -> None:
    groups: dict[str, list[Broker]] = {}
    for record in roll.progress.records:
        if not record.were_settings_compared:
            running = roll.running_settings[record.broker.id]
            # an error names the broker that returned it, so the first one stands for the others
            key = re.sub(r"\S+:\d+", "", running.reason) if isinstance(running, Unreadable) else ""
            groups.setdefault(key, []).append(record.broker)
    for nodes in groups.values():
        running = roll.running_settings[nodes[0].id]
        text = f"the settings of {name_ids(nodes)} were not compared"
        if isinstance(running, RunningSettings):
            text += ", so a lost line shows only after a restart: the check on the host did not run"
        elif running.is_permanent:
            exception = ", except for the authorizer" if running.has_authorizer else ""
            text += (
                f", so lines that are already lost are not detected{exception}: {running.reason}"
            )
        else:
            text += f": {running.reason}. A roll requests them again before each stop"
            roll.report.warn(text, code=CHANGES, is_urgent=roll.settings.dry_run)
            continue
        roll.report.say(f"NOTE: {text}", code=CHANGES)


# Before the stop


def require_confirmed_changes(roll: Roll, node: Broker) -> None:
    """Raise `EndedEarly` for a harmful change that the confirmed plan did not show, according to
    the check on the host that has just run. Tasks and commands are expected to edit the file."""
    if roll.settings.no_confirm or roll.tasks.any:
        return
    if not reports_settings(roll, node) and node.id not in roll.planned_settings:
        return  # a denied request shows only the authorizer, so every other line would look new
    before = settings_before_restart(roll, node)
    file = roll.hosts[node.id].last_configuration.settings
    if before is None or file is None:
        return
    shown = _find_shown_changes(roll, node)
    accepted = roll.accepted_lines.get(node.id, set())
    unconfirmed = [
        change
        for change in compare(without_lost_overrides(before, file), file)
        if change.is_risky
        and (change.name, change.new) not in shown
        and change.name not in accepted
    ]
    if unconfirmed:
        text = as_sentences(
            f"{node} was not stopped: the plan that you confirmed did not show "
            f"{listed(unconfirmed)}",
            "Correct the file and whatever has written it. If you intend the change, run the "
            "resume command",
            "" if reports_settings(roll, node) else HIDDEN_FROM_LATER_RUNS,
        )
        raise EndedEarly(text, code=CHANGES)


def _find_shown_changes(roll: Roll, node: Broker) -> set[tuple[str, str]]:
    """Return the name and the new value of each harmful change that the plan has shown for a node.
    If the plan could not compare that node, the changes of all nodes apply."""
    own_record = roll.record(node)
    records = [own_record] if own_record.were_settings_compared else roll.progress.records
    return {
        (change.name, change.new)
        for record in records
        for change in record.changes
        if change.is_risky and change.status is not Status.UNPLANNED
    }


# After the restart


def report_applied_changes(
    roll: Roll, node: Broker, before: RunningSettings, after: RunningSettings
) -> None:
    """Report what the restart of a node has changed. Call this once, for its last process."""
    read = as_read_at_start(after, roll.planned_settings.get(node.id))
    overrides = {
        name: setting
        for name, setting in after.overridden_by.items()
        if name not in before.discarded
    }
    before = replace(before, overridden_by=overrides)
    actual = [with_command(roll, node, change) for change in compare(before, read)]
    record = roll.record(node)
    expected = list(record.changes)
    # `compare` leaves out a line whose value a dynamic setting has been given since the plan.
    actual += [change for change in expected if after.static.get(change.name) == change.new]
    if not record.were_settings_compared:  # the plan could not show them, so only a risk is news
        known = {change.name for change in expected}
        expected += [
            change for change in actual if not change.is_risky and change.name not in known
        ]
    changes = with_outcome(expected, actual)
    roll.update_record(node, changes=tuple(changes))
    _report_outcome(roll, node, changes)


def _report_outcome(roll: Roll, node: Broker, changes: Sequence[Change]) -> None:
    def having(status: Status) -> list[Change]:
        return [change for change in changes if change.status is status]

    label = roll.label(node)
    if applied := having(Status.APPLIED):
        text = f"started with {counted(len(applied), 'changed setting')}"
        if not roll.record(node).were_settings_compared:
            text += f": {listed(applied)}"
        roll.report.say(text, label)
    if not_applied := having(Status.NOT_APPLIED):
        text = f"planned, but not applied: {listed(not_applied)}. Check which file the broker reads"
        roll.report.warn(text, label, code=CHANGES)
    for change in having(Status.UNPLANNED):
        text = f"changed, although the plan did not show it: {listed([change])}"
        roll.report.warn(text, label, code=CHANGES, is_urgent=change.is_risky)
