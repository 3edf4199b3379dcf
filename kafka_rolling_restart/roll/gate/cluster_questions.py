"""The questions of the gate that only ask the cluster. Each returns the reasons against a stop."""

import math
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker, names
from kafka_rolling_restart.model.cluster_state import Quorum
from kafka_rolling_restart.model.verdict import Reason
from kafka_rolling_restart.roll.watch.cluster_watch import ClusterWatch
from kafka_rolling_restart.rules.quorum import confirmed, never_tolerates, reason_not_to_stop

VOTERS_FETCH_S = 0.7  # in which each voter that is alive fetches something from the leader
METRICS_S = 2.0  # slower metrics would outdate the other answers
MIN_QUORUM_S = 1.5  # even past the deadline: `too_late_to_send` has the last word
MIN_ANSWER_S = 0.1  # so that a request that is late returns a reason, and not an invalid limit


@dataclass
class Probe:
    """One round of questions about stopping a ``batch``, while this run has the nodes ``away``
    stopped. All answers are due by ``until`` (monotonic s)."""

    watch: ClusterWatch
    clock: Clock
    batch: Sequence[Broker]
    away: Sequence[Broker] = ()
    until: float = math.inf
    # what one question hands on to a later one
    quorum: Quorum | None = None
    relied_on: Collection[int] = ()

    @property
    def ids(self) -> list[int]:
        return [node.id for node in self.batch]

    @property
    def limit_s(self) -> float:
        """The time for the next answer."""
        return max(min(self.watch.answer_s, self.until - self.clock.now()), MIN_ANSWER_S)


def ask_metrics(probe: Probe) -> list[Reason]:
    limit_s = min(probe.limit_s / 2, METRICS_S)
    return probe.watch.others_not_running(probe.ids, limit_s, probe.until < math.inf)


def ask_cluster(probe: Probe) -> list[Reason]:
    reasons, probe.quorum = probe.watch.check_before_stop(probe.limit_s, probe.ids)
    return reasons


def ask_partitions(probe: Probe) -> list[Reason]:
    away = [node.id for node in probe.away]
    reasons, probe.relied_on = probe.watch.blocking_partitions(probe.ids, probe.limit_s, away)
    return reasons


def ask_listeners(probe: Probe) -> list[Reason]:
    return probe.watch.listeners.unresponsive(probe.relied_on)


def ask_quorum(probe: Probe) -> list[Reason]:
    why = _why_quorum_needs(probe)
    if not why:
        return []
    is_too_small = never_tolerates(probe.batch[0], probe.quorum)
    may_pass = not is_too_small or probe.watch.availability.allows_downtime
    is_transient = len(probe.batch) == 1 and may_pass
    return [Reason("quorum", why, code="not-stopped-yet", is_transient=is_transient)]


def _why_quorum_needs(probe: Probe) -> str:
    before = probe.quorum
    voters = [node for node in probe.batch if before and node.id in before.voter_ids]
    if before is None or not voters:
        return ""
    if len(voters) > 1:
        return f"{names(voters)} are quorum voters, and only one voter is stopped at a time"
    probe.clock.sleep(VOTERS_FETCH_S)
    try:
        now = probe.watch.registry.quorum(max(probe.limit_s, MIN_QUORUM_S))
    except RegistryUnavailable as error:
        return str(error)
    allows_downtime = probe.watch.availability.allows_downtime
    return reason_not_to_stop(voters[0], confirmed(now, before), allows_downtime) if now else ""
