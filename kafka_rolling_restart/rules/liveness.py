"""Decide from a `NodeObservation` whether a node is up.

There is no single `is_up`, because each caller treats "unknown" differently. Before a stop it means
"do not stop", after a lost lock "do not continue", and the report shows it as "unknown". Decisions
about a node that is being restarted also depend on its commands, and are in
``restart/observe/evidence.py``.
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

# What one reading proves


def is_gone_by(reading: MetricsReading) -> bool:
    """Return whether a reading alone proves that the node is not running. A closed port of a proxy
    or an agent does not: either can fail while the broker runs."""
    return reading.refusal is Refusal.NODE


def is_paused(reading: MetricsReading) -> bool:
    """Return whether a listener did not respond, although it did not refuse the connection."""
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
    """Yield the reasons of `why_unreliable`, unless the reading is only late or malformed."""
    if reading.is_refused or reading.metrics is not None:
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
    """Return whether the node's process was replaced outside this run in the last ``within_s``
    seconds. If no source can show the process, it is enough that the node responds to requests."""
    reading = observation.reading
    if observation.on_host is not None:
        jvm = observation.on_host.jvm
        is_gone = observation.on_host.presence is Presence.ABSENT
    elif reading.shows_process:
        jvm = reading.jvm
        is_gone = is_gone_by(reading)
    else:
        return ProcessChange.SAME if reading.metrics is not None else ProcessChange.UNKNOWN
    if jvm is None:
        return ProcessChange.GONE if is_gone else ProcessChange.UNKNOWN
    if is_another_jvm(jvm, observation.own_jvm) and jvm.uptime_ms / 1000 <= within_s:
        return ProcessChange.OTHER
    return ProcessChange.SAME


# What is its condition at the end of the run?


class Condition(Enum):
    UP = auto()
    STOPPING = auto()
    GONE = auto()
    UNSEEN = auto()


def condition_of(observation: NodeObservation) -> Condition:
    member = observation.member
    reading = observation.reading
    if member.is_absent or is_gone_by(reading):
        return Condition.GONE
    if observation.on_host and observation.on_host.is_stopping:
        return Condition.STOPPING
    if observation.is_fresh and reading.is_stopping:
        return Condition.STOPPING
    if reading.is_refused:
        return Condition.UNSEEN
    if member.is_present:
        is_up = reading.shows_metrics or reading.metrics is not None
    else:
        is_up = reading.is_running and observation.is_fresh
    return Condition.UP if is_up else Condition.UNSEEN


def was_replaced(observation: NodeObservation) -> bool:
    """Return whether the process that came back after the restart has been replaced since."""
    jvm = observation.on_host.jvm if observation.on_host else None
    if jvm is None and observation.is_fresh:
        jvm = observation.reading.jvm
    return observation.was_restarted and is_another_jvm(jvm, observation.own_jvm)


def has_outlived_session(observation: NodeObservation) -> bool:
    """Return whether a node without metrics must be alive: a dead one would have left by now."""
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
