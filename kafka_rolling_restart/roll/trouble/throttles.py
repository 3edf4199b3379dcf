"""Replication throttles, of a reassignment in progress or left behind by one.

Kafka throttles only replicas that are outside the ISR. A throttle therefore goes unnoticed until a
broker is restarted, and then keeps it from catching up.
"""

import shlex
from collections.abc import Mapping

from kafka_rolling_restart.model.verdict import some
from kafka_rolling_restart.registry.base import Throttle


def describe_leftover_throttles(throttles: Mapping[str, Throttle]) -> str:
    """Return which topics are throttled without a reassignment, and the command that removes the
    throttle. Return "" if there are none."""
    names = sorted(topic for topic, throttle in throttles.items() if throttle.is_left_over)
    if not names:
        return ""
    first = throttles[names[0]]
    command = (
        f"kafka-configs.sh --bootstrap-server {shlex.quote(first.server)} --alter --entity-type "
        f"topics --entity-name {shlex.quote(names[0])} --delete-config {','.join(first.settings)}"
    )
    if len(names) == 1:
        subject = f"topic {names[0]} has"
        for_each = ""
    else:
        subject = f"topics {some(', ', names, 'topics')} have"
        for_each = " for each topic"
    return (
        f"{subject} throttled replicas but no reassignment in progress, and a replication throttle "
        f"can keep a restarted broker from catching up. To remove it, run `{command}`{for_each}"
    )


def describe_reassignment_throttles(throttles: Mapping[str, Throttle]) -> str:
    """Return which topics a reassignment throttles, and how to raise the rate, or "". Without any
    throttle, the reassignment could saturate the brokers' network."""
    names = sorted(topic for topic, throttle in throttles.items() if not throttle.is_left_over)
    if not names:
        return ""
    topics = f"{'topic' if len(names) == 1 else 'topics'} {some(', ', names, 'topics')}"
    return (
        f"a reassignment in progress throttles {topics}, which also slows a restarted broker's "
        "replicas. To raise the rate, repeat the kafka-reassign-partitions.sh command of that "
        "reassignment with `--execute --additional --throttle BYTES_PER_SECOND`"
    )
