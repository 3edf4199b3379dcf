"""DescribeConfigs responses from Kafka 4.1, recorded by `tests/tools/record_configs.py`."""

import json
from pathlib import Path

FILE = Path(__file__).with_name("describe-configs-4.1.json")


def broker_settings(has_dynamic_retention=False):
    """Return `FakeState.broker_settings` of a broker with log.retention.hours=720."""
    recorded = json.loads(FILE.read_text())
    if has_dynamic_retention:
        return recorded["broker"] | recorded["with dynamic retention"]
    return recorded["broker"]


def topic_settings():
    """Return `FakeState.topic_settings` of four topics, named after their own settings."""
    return json.loads(FILE.read_text())["topics"]
