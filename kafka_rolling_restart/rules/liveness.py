"""Who is up: all verdicts on a `Sighting`, side by side.

There is no single `is_up`, because "unknown" means something else each time: do not stop before a
stop, do not continue after a lost lock, and "unknown" in the report. The verdicts on a node that is
being restarted also depend on its commands, and are in ``restart/observe/evidence.py``.
"""

import math
from collections.abc import Iterator, Mapping
from enum import Enum, auto

from kafka_rolling_restart.model.broker import RUNNING, SESSION_S, Broker, Jvm, Sample, state_name
from kafka_rolling_restart.model.observation import Presence
from kafka_rolling_restart.model.sighting import LostBrokers, Sighting
from kafka_rolling_restart.model.verdict import Reason

# What one sample proves


def is_gone_by(sample: Sample) -> bool:
    """Return whether a sample alone proves that the node is not running. A closed port of a proxy
    or an agent does not: either can fail while the broker runs."""
    return sample.silent and not sample.source_is_down


def is_paused(sample: Sample) -> bool:
    """Return whether a listener did not answer, though it did not refuse the connection."""
    return sample.metrics is None and not sample.silent


# Can a stop rely on it?


def why_unreliable(broker_id: int, sighting: Sighting, allow_cached: bool) -> Iterator[Reason]:
    """Yield what is wrong with a node according to its own metrics or listener."""
    reading = sighting.sample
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
    if changes := sighting.replacements:
        times = "first time" if changes == 1 else f"{changes} times so far"
        text = (
            f"broker {broker_id} was restarted since the last check, but not by this run: it has a "
            f"new JVM ({times})"
        )
        yield Reason(f"jvm {broker_id}", text, code="broker-restarted-by-others")
    if reading.metrics is not None and reading.max_age > 0 and not allow_cached:
        text = f"the metrics of broker {broker_id} may be stale: {reading.age_note}"
        yield Reason(f"cached {broker_id}", text, code="metrics-cached")


def why_not_running(broker_id: int, sample: Sample) -> Iterator[Reason]:
    """Yield the same, but not for a sample that is only late or malformed."""
    if sample.silent or (sample.metrics is not None and not sample.is_running):
        yield from why_unreliable(broker_id, Sighting(sample=sample), allow_cached=True)


# Is it the same process?


class Process(Enum):
    SAME = auto()
    OTHER = auto()
    GONE = auto()
    UNKNOWN = auto()


def is_another_jvm(jvm: Jvm | None, known: Jvm | None) -> bool:
    return jvm is not None and known is not None and jvm.life != known.life


def which_process(sighting: Sighting, within_s: float = math.inf) -> Process:
    """Return whether the node's process was replaced outside this run ``within_s`` before now. A
    node whose process cannot be seen at all only has to answer requests."""
    sample, on_host = sighting.sample, sighting.on_host
    if on_host is None and not sample.shows_process:
        return Process.SAME if sample.metrics is not None else Process.UNKNOWN
    jvm = sample.jvm if on_host is None else on_host.jvm
    if jvm is not None:
        is_new = is_another_jvm(jvm, sighting.own_jvm) and jvm.uptime_ms / 1000 <= within_s
        return Process.OTHER if is_new else Process.SAME
    is_gone = is_gone_by(sample) if on_host is None else on_host.presence is Presence.ABSENT
    return Process.GONE if is_gone else Process.UNKNOWN


# How is it when the run ends?


class Condition(Enum):
    UP = auto()
    STOPPING = auto()
    GONE = auto()
    UNSEEN = auto()


def condition_of(sighting: Sighting) -> Condition:
    member, sample, on_host = sighting.member, sighting.sample, sighting.on_host
    if member.is_absent or is_gone_by(sample):
        return Condition.GONE
    if (on_host and on_host.is_stopping) or (sighting.is_fresh and sample.is_stopping):
        return Condition.STOPPING
    if sample.silent:
        return Condition.UNSEEN
    if member.is_present:
        is_up = sample.shows_metrics or sample.metrics is not None
    else:
        is_up = sample.is_running and sighting.is_fresh
    return Condition.UP if is_up else Condition.UNSEEN


def was_replaced(sighting: Sighting) -> bool:
    """Return whether another process runs than the one that came back after its restart."""
    jvm = sighting.on_host and sighting.on_host.jvm
    jvm = jvm or (sighting.sample.jvm if sighting.is_fresh else None)
    return sighting.was_restarted and is_another_jvm(jvm, sighting.own_jvm)


def has_outlived_session(sighting: Sighting) -> bool:
    """Return whether a node without metrics must be alive: a dead one would be no member by now."""
    return sighting.member.is_present and sighting.unanswered_s > SESSION_S


def is_unreadable_member(sighting: Sighting) -> bool:
    return sighting.member.is_present and sighting.sample.metrics is None


def find_lost(sightings: Mapping[Broker, Sighting]) -> LostBrokers:
    conditions = {node: condition_of(sighting) for node, sighting in sightings.items()}

    def having(condition: Condition) -> tuple[Broker, ...]:
        return tuple(node for node in conditions if conditions[node] is condition)

    return LostBrokers(
        gone=having(Condition.GONE),
        unseen=having(Condition.UNSEEN),
        stopping=having(Condition.STOPPING),
        replaced=tuple(node for node in sightings if was_replaced(sightings[node])),
        members=tuple(node for node in sightings if sightings[node].member.is_present),
        survivors=tuple(node for node in sightings if has_outlived_session(sightings[node])),
    )
