"""Whether a cluster is healthy, with the reasons if not."""

import math
from collections.abc import Iterator, Mapping, Sequence

from kafka_rolling_restart.metrics.freshness import TOLERANCE_S
from kafka_rolling_restart.model.broker import Broker, Metrics, MetricsReading, counted
from kafka_rolling_restart.model.cluster_state import ClusterState
from kafka_rolling_restart.model.membership import Membership
from kafka_rolling_restart.model.observation import NodeObservation
from kafka_rolling_restart.model.verdict import Health, Reason, Verdict, some
from kafka_rolling_restart.rules import quorum as quorums
from kafka_rolling_restart.rules.availability import some_brokers
from kafka_rolling_restart.rules.liveness import why_unreliable
from kafka_rolling_restart.rules.out_of_sync import by_topic, missing
from kafka_rolling_restart.rules.replication import judge_metadata

DETAILED = 200  # the most partitions that --verbose lists
UNDER_REPLICATED = "under-replicated"
NO_CONTROLLER = Reason("controller", "there is no active controller", code="controller-count")


def judge(
    expected: Mapping[int, Broker],
    members: Mapping[int, Membership],
    observations: Mapping[int, NodeObservation],
    allow_cached: bool = False,
    state: ClusterState | None = None,
    controllers: Mapping[int, MetricsReading] | None = None,
    is_count_in_grace: bool = False,
) -> Verdict:
    """Return the verdict of one check. A cluster is not healthy if its state is not known.

    ``members`` is the registry's view of each broker, ``state`` the cluster's own. ``controllers``
    are the metrics of dedicated controllers, if there are any: they are only used to find problems.
    Metrics that may come from a cache count only with ``allow_cached`` (--allow-cached-metrics).
    ``is_count_in_grace``: --isr-grace covers the under-replicated partitions in the metrics.
    """
    readings = {node_id: observation.reading for node_id, observation in observations.items()}
    usable = dict(readings)
    for node_id, reading in (controllers or {}).items():
        if reading.metrics and not reading.max_age:
            usable[node_id] = reading
    known = {node_id: reading.metrics for node_id, reading in usable.items() if reading.metrics}
    reasons = _not_members(expected, members)
    for broker_id, observation in observations.items():
        reasons += why_unreliable(broker_id, observation, allow_cached)
    for reason in judge_partitions(usable, state):
        if is_count_in_grace and reason.code == UNDER_REPLICATED:
            continue
        reasons.append(reason)
    if len(known) == len(usable):
        reasons += _active_controllers(known, expected, state)
    reasons += quorums.stuck(usable, expected)
    reasons += _cluster_reasons(expected, readings, state)
    stale, waiting = _not_fresh(observations)
    if reasons or stale:
        return Verdict(Health.UNHEALTHY, tuple(_deduplicated(reasons + stale)))
    if waiting:
        return Verdict(Health.UNKNOWN, tuple(waiting))
    return Verdict(Health.HEALTHY)


def judge_cluster(
    expected: Mapping[int, Broker], members: Mapping[int, Membership], state: ClusterState | None
) -> list[Reason]:
    """Return what is wrong according to the registry and the cluster, without any metrics."""
    return _deduplicated(_not_members(expected, members) + _cluster_reasons(expected, {}, state))


def _deduplicated(reasons: list[Reason]) -> list[Reason]:
    """Leave out the other reasons about a voter that is behind, which have the same cause."""
    voters = {reason.node_id for reason in reasons if reason.code == "voter-behind"}
    implied = ("broker-not-registered", "not-serving")
    return [
        reason for reason in reasons if reason.node_id not in voters or reason.code not in implied
    ]


def _not_members(expected: Mapping[int, Broker], members: Mapping[int, Membership]) -> list[Reason]:
    unclear = [member for member in members.values() if not (member.is_present or member.is_absent)]
    if unclear:
        text = f"{unclear[0].description}, so the tool cannot tell which brokers are registered"
        return [Reason("registry", text, code="registry-unreachable")]
    return [
        Reason(
            f"registration {node_id}",
            f"{node.kind} {node_id} is {members[node_id].description}",
            code="broker-not-registered",
            node_id=node_id,
        )
        for node_id, node in expected.items()
        if members[node_id].is_absent
    ]


def find_absent(broker_list: Sequence[str], members: Sequence[Broker]) -> list[str]:
    """Return the entries of a cluster file's broker_list whose hosts are not registered."""
    hosts = {broker.host for broker in members}
    return [entry for entry in broker_list if entry.rpartition(":")[0].strip("[]") not in hosts]


def judge_partitions(
    readings: Mapping[int, MetricsReading], state: ClusterState | None
) -> Iterator[Reason]:
    """Yield what is wrong with partitions according to the metrics. As many may be out of sync as
    the ``state`` ignores."""
    ignored = len(state.ignored) if state else 0
    known = {node_id: reading.metrics for node_id, reading in readings.items() if reading.metrics}
    behind = {node_id: metrics.under_replicated or 0 for node_id, metrics in known.items()}
    total = sum(behind.values())
    if total > ignored:
        led = [f"{count} led by broker {node_id}" for node_id, count in behind.items() if count]
        text = f"{counted(total, 'under-replicated partition')} ({some(', ', led, 'brokers')})"
        yield Reason("under-replicated", text, code="under-replicated")
    offline = count_offline_in_metrics(readings, state) or 0
    if offline > ignored:
        text = counted(offline, "offline partition")
        yield Reason("offline", text, code="offline-partitions")


def count_offline_in_metrics(
    readings: Mapping[int, MetricsReading], state: ClusterState | None
) -> int | None:
    """Return the number of offline partitions in the metrics, or None if none of them has it.

    Without KRaft, a topic with a replica on a removed broker is never fully deleted, and the next
    controller counts its partitions as offline (KAFKA-8366), so they are subtracted. That may hide
    other partitions here, but the ``state`` then lists those.
    """
    counts = [
        reading.metrics.offline_partitions
        for reading in readings.values()
        if reading.metrics and reading.metrics.offline_partitions is not None
    ]
    if not counts:
        return None
    awaiting_deletion = state.awaiting_deletion if state else 0
    return max(max(counts) - awaiting_deletion, 0)


def _active_controllers(
    known: Mapping[int, Metrics], expected: Mapping[int, Broker], state: ClusterState | None
) -> Iterator[Reason]:
    """Yield a reason if the number of active controllers in the metrics is wrong.

    It must be 1. It must be 0 if the active controller is outside these metrics: a KRaft
    controller, or a broker that was started after the run began.
    """
    counts = [metrics.active_controllers for metrics in known.values()]
    wanted = 1
    if state is not None:
        is_led_by_new_broker = state.leader is not None and state.leader not in expected
        if state.is_led_by_kraft or is_led_by_new_broker:
            wanted = 0
    total = sum(count or 0 for count in counts)
    if all(count is None for count in counts) or total == wanted:
        return
    if total:
        ids = [node_id for node_id, metrics in known.items() if metrics.active_controllers]
        active = [f"{expected[node_id].kind} {node_id}" for node_id in ids]
        text = f"{len(active)} active controllers instead of {wanted}: {', '.join(active)}"
        yield Reason("controller", text, code="controller-count")
    elif state is None:
        yield NO_CONTROLLER
    elif state.has_controller and state.quorum is None and not state.unknown:
        yield NO_CONTROLLER  # in all other cases, the cluster's own state decides


def _cluster_reasons(
    expected: Mapping[int, Broker],
    readings: Mapping[int, MetricsReading],
    state: ClusterState | None,
) -> list[Reason]:
    """Return what is wrong according to the cluster itself. Without its ``state``, the metrics must
    include the partitions."""
    if state is None:
        known = [reading.metrics for reading in readings.values() if reading.metrics is not None]
        if all(metrics.shows_partitions for metrics in known):
            return []
        text = "no source reports whether all partitions are in sync"
        return [Reason("partitions", text, code="partitions-unknown")]
    if state.unknown or not state.sources:
        text = state.unknown or "no broker reported partition state"
        return [Reason("cluster", text, code="cluster-state-unknown")]
    reasons = judge_metadata(state) + _partitions(state)
    if not state.has_controller:
        reasons.append(NO_CONTROLLER)
    if state.quorum is not None:
        reasons += quorums.reasons(state.quorum, expected)
    return reasons + loading_coordinators(state)


def loading_coordinators(state: ClusterState) -> list[Reason]:
    reasons = []
    for broker_id in state.loading:
        cause = dict(state.loading_reasons).get(broker_id, "is still loading")
        text = f"the group coordinator of broker {broker_id} {cause}"
        reasons.append(Reason(f"loading {broker_id}", text, code="coordinator-loading"))
    return reasons


def _partitions(state: ClusterState) -> list[Reason]:
    reasons: list[Reason] = []
    sources = " and ".join(f"broker {broker_id}" for broker_id in state.sources)
    for partitions, kind, code in (
        (state.under_replicated, "under-replicated partition", "under-replicated"),
        (state.offline, "offline partition", "offline-partitions"),
    ):
        if not partitions:
            continue
        text = counted(len(partitions), kind)
        awaited = missing(*partitions)
        if awaited:  # to start a broker, an operator needs its id, not the partitions
            text += f", waiting for {some_brokers(awaited)}"
        text += f" ({by_topic(partitions)})"
        if fenced := awaited & state.fenced:
            text += f"; fenced, so down or still starting: {some_brokers(fenced)}"
        if unstable := awaited & state.unstable:
            remedies = "fix it, restart it first with --broker-ids, or use --accept-out-of-sync"
            if unstable & state.outside_isr:
                remedies = "fix it, or restart it first with --broker-ids"
            text += (
                f"; --isr-grace does not cover repeated drops from the ISR, as on "
                f"{some_brokers(unstable)} ({remedies})"
            )
        names = ", ".join(map(str, partitions[:DETAILED]))
        detail = f"{kind}s in the metadata of {sources}: {names}"
        reasons.append(Reason(f"{code} in metadata", text, code=code, detail=detail))
    return reasons


def _not_fresh(observations: Mapping[int, NodeObservation]) -> tuple[list[Reason], list[Reason]]:
    """Return which metrics are stale, and which are the same as at the last check."""
    stale: list[Reason] = []
    waiting: list[Reason] = []
    for broker_id, observation in observations.items():
        reading = observation.reading
        lag = observation.lag_s
        # if it is not known how long responses are cached, none may be stale
        allowed = 0.0 if math.isinf(reading.max_age) else reading.max_age
        if lag > allowed + TOLERANCE_S:
            text = f"the metrics for broker {broker_id} are {lag:.0f} s old: they come from a cache"
            stale.append(Reason(f"stale {broker_id}", text, code="metrics-stale"))
        elif not observation.has_moved_on:
            text = (
                f"the metrics for broker {broker_id} are unchanged since the last check: they "
                "come from a cache"
            )
            waiting.append(Reason(f"no news {broker_id}", text, code="metrics-not-new"))
    return stale, waiting
