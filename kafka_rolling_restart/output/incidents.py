"""Lay out incidents and their steps for the screen and for JSON."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from kafka_rolling_restart.incident import Incident, Instruction, Kind
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.procedure import steps_of
from kafka_rolling_restart.text import masked, masked_message, one_line

COMMENT = "# "
INDENT = "   "


def masked_step(step: Instruction) -> Instruction:
    return replace(step, text=masked_message(step.text), command=masked(step.command))


def numbered(steps: Sequence[Instruction]) -> list[tuple[str, str]]:
    """Return the numbered text of each step, and its command. The texts have no backticks, because
    some shells run what is pasted between those even after a #."""
    lines = []
    for number, step in enumerate(steps, 1):
        text = one_line(f"{number}. {step.text}").replace("`", "")
        lines.append((f"{text}:" if step.command else text, one_line(step.command)))
    return lines


def as_comments(steps: Sequence[Instruction]) -> list[str]:
    """Return the lines of the steps. They are comments, so that no script runs their commands."""
    lines = []
    for text, command in numbered(steps):
        lines.append(f"{COMMENT}{text}\n")
        if command:
            lines.append(f"{COMMENT}{INDENT}{command}\n")
    return lines


def steps_above_commands(outcome: Outcome) -> tuple[Instruction, ...]:
    """Return the steps of an outcome. A step that refers to a command below them, as the steps for
    a broker that is down do, does not repeat that command."""
    return tuple(
        replace(step, command="")
        if step.is_command_below and step.command in outcome.commands
        else step
        for step in outcome.steps
    )


def steps_after_data_loss(outcome: Outcome) -> list[str]:
    """Return the field ``steps`` of the JSON outputs, which scripts take for a sign of a loss."""
    if not any(incident.kind is Kind.DATA_LOSS for incident in outcome.incidents):
        return []
    return [masked(f"{text} {command}".rstrip()) for text, command in numbered(outcome.steps)]


def as_json(incidents: Sequence[Incident], outcome: Outcome | None = None) -> list[dict[str, Any]]:
    """Give each incident the whole procedure, because a pager may show only one. At the end of a
    run, that includes the steps for the suspicions of its ``outcome``."""
    steps = steps_of([*incidents, *(outcome.suspicions if outcome else ())])
    return [
        {
            "code": incident.code,
            "summary": one_line(masked_message(incident.summary)),
            "brokers": list(incident.broker_ids),
            "steps": [
                {"text": one_line(step.text), "command": step.command or None}
                for step in map(masked_step, steps)
            ],
        }
        for incident in incidents
    ]
