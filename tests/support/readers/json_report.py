"""Validators for the JSON report schemas, including a check of the date-time format."""

import json
from datetime import datetime
from importlib.resources import files
from typing import Any

from jsonschema import Draft202012Validator, FormatChecker

FORMATS = FormatChecker(formats=())


@FORMATS.checks("date-time", raises=ValueError)
def has_time_zone(value: object) -> bool:
    """Return whether a timestamp has a time zone.

    jsonschema needs an extra package to check this format itself.
    """
    return not isinstance(value, str) or datetime.fromisoformat(value).tzinfo is not None


def _forbid_unknown_fields(node: dict[str, Any]) -> dict[str, Any]:
    """Make an object schema reject unknown fields, so that all of ours must be declared."""
    return node | ({"additionalProperties": False} if node.get("type") == "object" else {})


def _validator(name: str) -> Draft202012Validator:
    text = files("kafka_rolling_restart").joinpath(name).read_text(encoding="utf-8")
    schema = json.loads(text, object_hook=_forbid_unknown_fields)
    Draft202012Validator.check_schema(schema)
    return Draft202012Validator(schema, format_checker=FORMATS)


VALIDATOR = _validator("report.schema.json")
HEALTH_VALIDATOR = _validator("health.schema.json")


def parse_report(text: str) -> dict[str, Any]:
    """Parse and return a JSON report. Raises jsonschema's `ValidationError` if it is invalid."""
    report: dict[str, Any] = json.loads(text)
    VALIDATOR.validate(report)
    return report
