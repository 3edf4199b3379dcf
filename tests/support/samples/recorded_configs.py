"""DescribeConfigs responses from real brokers, recorded by `tests/tools/record_configs.py`."""

import json
from pathlib import Path

FILE = Path(__file__).with_name("describe-configs-4.1.json")
DISCARDS_FILE = Path(__file__).with_name("describe-configs-3.9-discards.json")


def broker_settings(has_dynamic_retention=False):
    """Return `FakeState.broker_settings` of a broker with log.retention.hours=720."""
    recorded = json.loads(FILE.read_text())
    if has_dynamic_retention:
        return recorded["broker"] | recorded["with dynamic retention"]
    return recorded["broker"]


def topic_settings():
    """Return `FakeState.topic_settings` of four topics, named after their own settings."""
    return json.loads(FILE.read_text())["topics"]


def dynamic_settings(state):
    """Return the fields of a `FakeState` for a Kafka 3.9 broker whose dynamic settings are
    "applied", or were "discarded" by its start."""
    recorded = json.loads(DISCARDS_FILE.read_text())[state]
    return {
        "broker_settings": {name: synonyms for name, (_, synonyms) in recorded.items()},
        "values_in_effect": {name: value for name, (value, _) in recorded.items()},
    }
