"""Write --report, the state of the run as JSON.

The file is replaced atomically, so it is valid even after kill -9. Its schema is
../report.schema.json. Fields may be added, but never removed or given another meaning.
"""

import json
import os
import socket
from datetime import datetime
from itertools import pairwise
from pathlib import Path
from typing import Any

from kafka_rolling_restart.errors import Warn
from kafka_rolling_restart.model.broker import Broker, names, parse_id, parse_node, ranges
from kafka_rolling_restart.model.changes import Change
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.progress import Progress, Record, State, Step
from kafka_rolling_restart.output.incidents import as_json, steps_after_data_loss
from kafka_rolling_restart.output.live_file import LiveFile, Run
from kafka_rolling_restart.output.writer import STDERR, STDOUT
from kafka_rolling_restart.text import masked, masked_document, masked_message, one_line, shorten

VERSION = 1


class ReportFile(LiveFile):
    option = "--report"

    def follow(self, item: object) -> bool:
        # the last progress is written together with the status, which follows immediately
        is_last = isinstance(item, Progress) and item.step is Step.ENDED
        return super().follow(item) and not is_last

    def text(self) -> str:
        return json.dumps(document(self.run, self.progress, self.outcome), indent=2) + "\n"

    def take_over(self, path: Path) -> str:
        """Keep the file of a run that left a broker down, but do not trust its commands."""
        try:
            report = json.loads(path.read_bytes())
            down = [parse_node(broker) for broker in report["may_be_down"]]
            done = (State.RESTARTED.value, State.SKIPPED.value)  # for files without `complete`
            remaining = [
                parse_id(broker)
                for broker in report["brokers"]
                if not broker.get("complete", broker["state"] in done)
            ]
            began = datetime.fromisoformat(report["began"])
            if report["cluster"]["name"] != masked_message(self.run.cluster):
                remaining = []  # the command would restart brokers of this run's cluster
            if not down:
                return ""
            pid = parse_id({"id": report["pid"]})
            kept = path.with_name(f"{path.name}.{pid}")
            if report["ended"]:
                ending = " and ended"
            elif report["host"] == socket.gethostname():
                ending = " and was killed"
            else:
                host = shorten(str(report["host"]), 80)
                ending = f". Check whether that run (pid {pid}) is still active on {host}"
            ids = ",".join(ranges(remaining))
            is_same_command = report.get("command") == [masked(word) for word in self.run.command]
            is_resume_command = ("--broker-ids", ids) in pairwise(self.run.command)
            if is_resume_command or (is_same_command and "--no-confirm" in self.run.command):
                remaining = []  # this run restarts them
        except (OSError, ValueError, LookupError, TypeError, AttributeError, RecursionError):
            return ""  # there is no file, or another program wrote it
        os.replace(path, kept)
        starts = dict.fromkeys(f"`{self.run.start_command(broker)}`" for broker in down)
        resume = ""
        if remaining:
            how = f"add --broker-ids {ids} to its original options"  # it may be an upgrade
            if is_same_command:
                how = f"run `{self.run.resume(began, remaining)}`"
            resume = f". Then, to restart that run's remaining brokers, {how}"
        advice = (
            f"If the broker is not running, start it on its host, as root: {' or '.join(starts)}"
        )
        if report.get("code") == "restart-loses-data":
            advice = "A start would have LOST DATA: see `--explain restart-loses-data`"
        return (
            f"an earlier run may have left {names(down)} DOWN. That run began at "
            f"{began.isoformat()}{ending}. Its report is kept as {kept}. {advice}{resume}"
        )


class ReportOnStdout(ReportFile):
    """Writes the last state of the run to stdout, for other programs. All else that this process
    prints goes to stderr from now on."""

    def __init__(self, given: str, run: Run, warn: Warn) -> None:
        super().__init__(given, run, warn)
        self._stdout = os.dup(STDOUT)
        os.dup2(STDERR, STDOUT)

    def try_out(self) -> None:
        """There is no file."""

    def _open(self) -> str:
        return ""

    def _write(self) -> None:
        if self.outcome is not None:
            # some callers pass a non-blocking pipe, which would lose the end
            os.set_blocking(self._stdout, True)
            with os.fdopen(os.dup(self._stdout), "w", encoding="utf-8") as file:
                file.write(self.text())


def document(run: Run, progress: Progress, outcome: Outcome | None) -> dict[str, Any]:
    """Return the state of a run as report.schema.json describes it."""
    now = _timestamp(datetime.now().astimezone())
    report = {
        "version": VERSION,
        "tool": run.tool,
        "command": [masked(word) for word in run.command],
        "cluster": {
            "name": run.cluster,
            "registry": run.registry,
            "zookeeper": run.zookeeper,
            "configuration": run.configuration,
        },
        "host": run.holder["host"],
        "user": run.holder["user"],
        "pid": run.holder["pid"],
        "began": _timestamp(run.began),
        "updated": now,
        **_ending(outcome, now),
        "incidents": as_json(progress.open_incidents(outcome), outcome),
        "resume": progress.resume or None,
        "step": {
            "name": "ended" if outcome else progress.step.value,
            "brokers": [broker.id for broker in progress.brokers],
            "broker": progress.brokers[0].id if progress.brokers else None,
            "since": _timestamp(run.wall(progress.step_began or run.now)),
            "detail": one_line(progress.detail) or None,
        },
        "health": {
            "state": progress.health.value if progress.health else None,
            "healthy_checks": progress.healthy,
            "of": progress.count,
            "reasons": [
                {
                    "code": reason.code,
                    "text": one_line(reason.text),
                    "lasting_s": round(reason.seen_for_s, 1),
                }
                for reason in progress.reasons
            ],
        },
        "brokers": [
            {"place": place, **_node(record.broker), **_record(run, record)}
            for place, record in enumerate(progress.records, 1)
        ],
        "may_be_down": [
            {**_node(record.broker), "start_command": masked(record.start_by_hand)}
            for record in progress.may_be_down(outcome)
        ],
    }
    # The resume command has variables in place of its secrets, and must stay usable. `take_over`
    # compares the command line.
    return masked_document(report) | {name: report[name] for name in ("command", "resume")}


def _ending(outcome: Outcome | None, now: str) -> dict[str, Any]:
    if outcome is None:
        return {"ended": None, "status": None, "outcome": None, "code": None, "commands": []}
    return {
        "ended": now,
        "status": outcome.status,
        "outcome": one_line(outcome.text),
        "code": outcome.code or None,
        "commands": [masked(command) for command in outcome.commands],
        "steps": steps_after_data_loss(outcome),
    }


def _node(broker: Broker) -> dict[str, Any]:
    return {"id": broker.id, "host": broker.host, "role": broker.role}


def _record(run: Run, record: Record) -> dict[str, Any]:
    def timestamp_of(moment: float | None) -> str | None:
        return None if moment is None else _timestamp(run.wall(moment))

    gone_at = record.gone_at
    if (gone_at or 0.0) < (record.stopped_at or 0.0):  # that was after an earlier stop
        gone_at = None
    healthy = timestamp_of(record.healthy_at)
    healthy_after_s = _rounded(record.healthy_after_s)
    return {
        "state": record.state.value,
        "complete": record.complete,
        "stopped": timestamp_of(record.stopped_at),
        "gone": timestamp_of(gone_at),
        "back": timestamp_of(record.back_at),
        "healthy": healthy,
        "whole": healthy,
        "stopped_cleanly": record.was_clean,
        "leads_again": record.leads_again,
        "client_traffic": record.client_traffic.value if record.client_traffic else None,
        "down_s": _rounded(record.down_s),
        "healthy_after_s": healthy_after_s,
        "whole_after_s": healthy_after_s,
        "old_jvm_started": record.old.started if record.old else None,
        "new_jvm_started": record.new.started if record.new else None,
        "old_version": record.old_version or None,
        "new_version": record.new_version or None,
        "trouble": one_line(record.problem) or None,
        "settings_compared": record.were_settings_compared,
        "changes": [_change(change) for change in record.changes],
    }


def _change(change: Change) -> dict[str, Any]:
    return {
        "name": change.name,
        "old": change.old or None,
        "new": change.new or None,
        "status": change.status.value,
        "risky": change.is_risky,
        "note": change.note or None,
        "command": change.command or None,
    }


def _timestamp(moment: datetime) -> str:
    return moment.isoformat(timespec="milliseconds")


def _rounded(seconds: float | None) -> float | None:
    return None if seconds is None else round(seconds, 1)
