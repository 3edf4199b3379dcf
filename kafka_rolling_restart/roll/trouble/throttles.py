"""Replication throttles that a reassignment left behind.

Kafka throttles only replicas that are outside the ISR. Such a throttle therefore goes unnoticed
until a broker is restarted, and then keeps it from catching up.
"""

import shlex
from collections.abc import Collection

from kafka_rolling_restart.model.verdict import some
from kafka_rolling_restart.registry.base import Registry


def describe_leftover_throttles(registry: Registry, topics: Collection[str]) -> str:
    """Return which of these topics are throttled without a reassignment, and the command that
    removes the throttle. Return "" if there are none, or if that is unknown."""
    throttles = registry.leftover_throttles(sorted(topics)) if topics else {}
    if not throttles:
        return ""
    names = sorted(throttles)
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
