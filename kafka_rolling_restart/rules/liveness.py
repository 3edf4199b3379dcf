"""Who is up: all verdicts on a `NodeObservation`, side by side.

There is no single `is_up`, because "unknown" means something else each time: do not stop before a
stop, do not continue after a lost lock, and "unknown" in the report. The verdicts on a node that is
being restarted also depend on its commands, and are in ``restart/observe/evidence.py``.
"""

import math
from collections.abc import Iterator, Mapping
from enum import Enum, auto

from kafka_rolling_restart.model.broker import (
    RUNNING,
    SESSION_S,
    Broker,
    Jvm,
    MetricsReading,
    Refusal,
    state_name,
)
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.model.observation import LostBrokers, NodeObservation
from kafka_rolling_restart.model.verdict import Reason

# What one sample proves


def is_gone_by(reading: MetricsReading) -> bool:
    """Return whether a sample alone proves that the node is not running. A closed port of a proxy
    or an agent does not: either can fail while the broker runs."""
    return reading.refusal is Refusal.NODE


def is_paused(reading: MetricsReading) -> bool:
    """Return whether a listener did not answer, though it did not refuse the connection."""
    return reading.metrics is None and not reading.is_refused


# Can a stop rely on it?


def why_unreliable(
    broker_id: int, observation: NodeObservation, allow_cached: bool
) -> Iterator[Reason]:
    """Yield what is wrong with a node according to its own metrics or listener."""
    reading = observation.reading
    recovery = f", {reading.recovery}" if reading.recovery else ""
    if reading.metrics is None and reading.shows_metrics:
        text = f"no metrics of broker {broker_id}: {reading.reason}{recovery}"
        yield Reason(f"metrics {broker_id}", text, code="no-metrics")
    elif reading.metrics is None:
        text = f"node {broker_id} is not responding to requests: {reading.reason}"
        yield Reason(f"serving {broker_id}", text, code="not-serving", node_id=broker_id)
    elif reading.metrics.state != RUNNING:
        state = reading.metrics.state
        text = f"broker {broker_id} is {state_name(state)}{recovery}"
        yield Reason(f"state {broker_id} {state}", text, code="broker-not-running")
    if changes := observation.replacements:
        times = "first time" if changes == 1 else f"{changes} times so far"
        text = (
            f"broker {broker_id} was restarted since the last check, but not by this run: it has a "
            f"new JVM ({times})"
        )
        yield Reason(f"jvm {broker_id}", text, code="broker-restarted-by-others")
    if reading.metrics is not None and reading.max_age > 0 and not allow_cached:
        text = f"the metrics of broker {broker_id} may be stale: {reading.age_note}"
        yield Reason(f"cached {broker_id}", text, code="metrics-cached")


def why_not_running(broker_id: int, reading: MetricsReading) -> Iterator[Reason]:
    """Yield the same, but not for a sample that is only late or malformed."""
    if reading.is_refused or (reading.metrics is not None and not reading.is_running):
        yield from why_unreliable(broker_id, NodeObservation(reading=reading), allow_cached=True)


# Is it the same process?


class ProcessChange(Enum):
    SAME = auto()
    OTHER = auto()
    GONE = auto()
    UNKNOWN = auto()


def is_another_jvm(jvm: Jvm | None, known: Jvm | None) -> bool:
    return jvm is not None and known is not None and jvm.life != known.life


def which_process(observation: NodeObservation, within_s: float = math.inf) -> ProcessChange:
    """Return whether the node's process was replaced outside this run ``within_s`` before now. A
    node whose process cannot be seen at all only has to answer requests."""
    reading, on_host = observation.reading, observation.on_host
    if on_host is None and not reading.shows_process:
        return ProcessChange.SAME if reading.metrics is not None else ProcessChange.UNKNOWN
    jvm = reading.jvm if on_host is None else on_host.jvm
    if jvm is not None:
        is_new = is_another_jvm(jvm, observation.own_jvm) and jvm.uptime_ms / 1000 <= within_s
        return ProcessChange.OTHER if is_new else ProcessChange.SAME
    is_gone = is_gone_by(reading) if on_host is None else on_host.presence is Presence.ABSENT
    return ProcessChange.GONE if is_gone else ProcessChange.UNKNOWN


# How is it when the run ends?


class Condition(Enum):
    UP = auto()
    STOPPING = auto()
    GONE = auto()
    UNSEEN = auto()


def condition_of(observation: NodeObservation) -> Condition:
    member, reading, on_host = observation.member, observation.reading, observation.on_host
    if member.is_absent or is_gone_by(reading):
        return Condition.GONE
    if (on_host and on_host.is_stopping) or (observation.is_fresh and reading.is_stopping):
        return Condition.STOPPING
    if reading.is_refused:
        return Condition.UNSEEN
    if member.is_present:
        is_up = reading.shows_metrics or reading.metrics is not None
    else:
        is_up = reading.is_running and observation.is_fresh
    return Condition.UP if is_up else Condition.UNSEEN


def was_replaced(observation: NodeObservation) -> bool:
    """Return whether another process runs than the one that came back after its restart."""
    jvm = observation.on_host and observation.on_host.jvm
    jvm = jvm or (observation.reading.jvm if observation.is_fresh else None)
    return observation.was_restarted and is_another_jvm(jvm, observation.own_jvm)


def has_outlived_session(observation: NodeObservation) -> bool:
    """Return whether a node without metrics must be alive: a dead one would be no member by now."""
    return observation.member.is_present and observation.unanswered_s > SESSION_S


def is_unreadable_member(observation: NodeObservation) -> bool:
    return observation.member.is_present and observation.reading.metrics is None


def find_lost(observations: Mapping[Broker, NodeObservation]) -> LostBrokers:
    conditions = {node: condition_of(observation) for node, observation in observations.items()}

    def having(condition: Condition) -> tuple[Broker, ...]:
        return tuple(node for node in conditions if conditions[node] is condition)

    return LostBrokers(
        gone=having(Condition.GONE),
        unseen=having(Condition.UNSEEN),
        stopping=having(Condition.STOPPING),
        replaced=tuple(node for node in observations if was_replaced(observations[node])),
        members=tuple(node for node in observations if observations[node].member.is_present),
        survivors=tuple(node for node in observations if has_outlived_session(observations[node])),
    )
