"""The schema of the report file, with a check of what is to be a moment."""

import json
from datetime import datetime
from importlib.resources import files
from typing import Any

from jsonschema import Draft202012Validator, FormatChecker

FORMATS = FormatChecker(formats=())


@FORMATS.checks("date-time", raises=ValueError)
def is_moment(value: object) -> bool:
    """Tell whether it is a time with a zone; jsonschema itself checks that only with another
    package."""
    return not isinstance(value, str) or datetime.fromisoformat(value).tzinfo is not None


def _closed(node: dict[str, Any]) -> dict[str, Any]:
    """Return a part of the schema that takes no unknown field: ours are all in it."""
    return node | ({"additionalProperties": False} if node.get("type") == "object" else {})


def _validator(name: str) -> Draft202012Validator:
    text = files("kafka_rolling_restart").joinpath(name).read_text(encoding="utf-8")
    schema = json.loads(text, object_hook=_closed)
    Draft202012Validator.check_schema(schema)
    return Draft202012Validator(schema, format_checker=FORMATS)


VALIDATOR = _validator("report.schema.json")
HEALTH_VALIDATOR = _validator("health.schema.json")


def valid(text: str) -> dict[str, Any]:
    """Return the report that a text holds. Raises jsonschema's `ValidationError` where it is not as
    it should be."""
    found: dict[str, Any] = json.loads(text)
    VALIDATOR.validate(found)
    return found
