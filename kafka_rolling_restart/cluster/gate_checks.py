"""The checks of the gate that query only the cluster. A roll and --health both run them."""

import math
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.watch import ClusterWatch
from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker, names
from kafka_rolling_restart.model.cluster_state import Quorum
from kafka_rolling_restart.model.verdict import Reason
from kafka_rolling_restart.rules.gate import CheckResult, GateCheck, Repeat
from kafka_rolling_restart.rules.quorum import confirmed, never_tolerates, reason_not_to_stop

VOTERS_FETCH_S = 0.7  # every live voter fetches from the leader within this time
METRICS_TIMEOUT_S = 2.0  # slower metrics would make the other results stale
MIN_QUORUM_TIMEOUT_S = 1.5  # even past the deadline, which `too_late_to_send` enforces
MIN_TIMEOUT_S = 0.1  # so that a late request returns a reason instead of getting an invalid timeout

Value = TypeVar("Value")


class FactNotGathered(RuntimeError):
    """A check needs a fact that no earlier check has gathered. This is a bug in the gate."""


class Fact(Generic[Value]):
    """What one check hands on to a later one. It has no default, so that the gate fails closed."""

    def __init__(self) -> None:
        self._values: list[Value] = []

    def set(self, value: Value) -> None:
        self._values = [value]

    def get(self) -> Value:
        if not self._values:
            raise FactNotGathered("a check before the stop ran before the one that it depends on")
        return self._values[0]


@dataclass(kw_only=True)
class Probe:
    """What one round of checks works with."""

    watch: ClusterWatch
    clock: Clock
    batch: Sequence[Broker]  # the nodes to stop
    away: Sequence[Broker] = ()  # the nodes that this run has stopped already
    until: float = math.inf  # the deadline for all requests (monotonic s)
    quorum: Fact[Quorum | None] = field(default_factory=Fact)  # None if the cluster has none
    # the brokers that keep the partitions of the batch available
    relied_on: Fact[Collection[int]] = field(default_factory=Fact)

    @property
    def ids(self) -> list[int]:
        return [node.id for node in self.batch]

    @property
    def timeout_s(self) -> float:
        """The timeout for the next request."""
        remaining_s = self.until - self.clock.now()
        return max(min(self.watch.before_stop.request_timeout_s, remaining_s), MIN_TIMEOUT_S)


def _result(reasons: Iterable[Reason]) -> CheckResult:
    return CheckResult(tuple(reasons))


def check_cluster(probe: Probe) -> CheckResult:
    reasons, quorum = probe.watch.before_stop.check(
        probe.timeout_s, probe.ids, probe.watch.availability
    )
    probe.quorum.set(quorum)
    return _result(reasons)


def check_metrics(probe: Probe) -> CheckResult:
    timeout_s = min(probe.timeout_s / 2, METRICS_TIMEOUT_S)
    is_urgent = probe.until < math.inf
    return _result(probe.watch.before_stop.others_not_running(probe.ids, timeout_s, is_urgent))


def check_partitions(probe: Probe) -> CheckResult:
    away = [node.id for node in probe.away]
    reasons, relied_on = probe.watch.blocking_partitions(probe.ids, probe.timeout_s, away)
    probe.relied_on.set(relied_on)
    return _result(reasons)


def check_listeners(probe: Probe) -> CheckResult:
    return _result(probe.watch.listeners.unresponsive(probe.relied_on.get()))


def check_quorum(probe: Probe) -> CheckResult:
    quorum = probe.quorum.get()
    text = _why_quorum_needs_batch(probe, quorum) if quorum else ""
    if not text:
        return CheckResult()
    is_too_small = never_tolerates(probe.batch[0], quorum)
    may_pass = not is_too_small or probe.watch.availability.allows_downtime
    is_transient = len(probe.batch) == 1 and may_pass
    return _result([Reason("quorum", text, code="not-stopped-yet", is_transient=is_transient)])


def _why_quorum_needs_batch(probe: Probe, before: Quorum) -> str:
    voters = [node for node in probe.batch if node.id in before.voter_ids]
    if not voters:
        return ""
    if len(voters) > 1:
        return f"{names(voters)} are quorum voters, and only one voter is stopped at a time"
    probe.clock.sleep(VOTERS_FETCH_S)
    try:
        now = probe.watch.registry.quorum(max(probe.timeout_s, MIN_QUORUM_TIMEOUT_S))
    except RegistryUnavailable as error:
        return str(error)
    if now is None:  # during a migration, the last broker in KRaft mode has just left that mode
        return "no broker reports the quorum any more"
    allows_downtime = probe.watch.availability.allows_downtime
    return reason_not_to_stop(voters[0], confirmed(now, before), allows_downtime)


STATE_CHECKS: tuple[GateCheck[Probe], ...] = (
    GateCheck(
        check_cluster,
        "The cluster is still healthy, and no reassignment has to be waited for.",
        max_age_s=20,
        skipped_by_controller="the cluster is not healthy while the others are down",
    ),
    GateCheck(
        check_metrics,
        "No other broker reports a shutdown, or refuses connections for metrics.",
        max_age_s=15,
        repeat=Repeat.LAST_IF_ROUND_IS_STALE,
        skipped_by_controller="the others of its batch are shutting down, and metrics are slow",
    ),
    GateCheck(
        check_partitions,
        "Every partition keeps min ISR without the broker, and --require-availability holds.",
        max_age_s=10,
    ),
)
# These come last, because their results expire soonest.
LIVENESS_CHECKS: tuple[GateCheck[Probe], ...] = (
    GateCheck(
        check_listeners,
        "The brokers with the other replicas respond.",
        max_age_s=6,
        repeat=Repeat.LAST_IF_STALE,
    ),
    GateCheck(
        check_quorum,
        "The other voters are a majority, and are caught up.",
        max_age_s=3,
        repeat=Repeat.LAST_IF_ROUND_IS_STALE,
    ),
)
CLUSTER_CHECKS = (*STATE_CHECKS, *LIVENESS_CHECKS)


def reasons_not_to_stop(probe: Probe) -> list[Reason]:
    """Run the checks once, and return the reasons of the first one that has any."""
    for check in CLUSTER_CHECKS:
        if reasons := check.run(probe).reasons:
            return list(reasons)
    return []
