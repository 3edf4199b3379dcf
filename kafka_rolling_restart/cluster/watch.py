"""The health check: read every node of the cluster at the same time, and judge what was read."""

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.before_stop import BeforeStop, reassignments
from kafka_rolling_restart.cluster.catch_up import CatchUp
from kafka_rolling_restart.cluster.grace import CountGrace
from kafka_rolling_restart.cluster.history import History
from kafka_rolling_restart.cluster.listeners import (
    Listeners,
    ReadMany,
    judge_answers,
)
from kafka_rolling_restart.cluster.metrics import ClusterMetrics
from kafka_rolling_restart.cluster.out_of_sync import OutOfSync
from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.metrics.base import MetricsSource
from kafka_rolling_restart.model.broker import Broker, Jvm, MetricsReading
from kafka_rolling_restart.model.cluster_state import (
    ClusterState,
    Partition,
    Placement,
    Quorum,
    ReplicaId,
)
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.model.observation import LostBrokers, NodeObservation
from kafka_rolling_restart.model.verdict import Health, Reason, Verdict
from kafka_rolling_restart.registry.base import Registry
from kafka_rolling_restart.rules import availability, out_of_sync
from kafka_rolling_restart.rules.health import (
    UNDER_REPLICATED,
    judge,
)
from kafka_rolling_restart.rules.liveness import find_lost
from kafka_rolling_restart.rules.offsets import SingleReplicas, find_single_replicas
from kafka_rolling_restart.rules.snapshot import count_under_replicated, take_snapshot
from kafka_rolling_restart.settings.run import AvailabilityRule

MEMBERSHIP_POLL_S = 2.0  # how often restarted nodes are polled between two health checks
OTHERS_TIMEOUT_S = 3.0  # for the membership of the other nodes during a restart


@dataclass(frozen=True)
class RollPosition:
    """How far the roll has come, as node IDs. A health check depends on this."""

    pending: tuple[int, ...] = ()  # not restarted yet, the next one first
    recovering: frozenset[int] = frozenset()  # restarted since the last healthy streak
    postponed: frozenset[int] = frozenset()  # held back because partitions need them


NO_ROLL = RollPosition()


class ClusterWatch:
    """Checks the nodes that were members at the start, and remembers what they showed.

    ``patience`` is the timeout (s) for reading all metrics. ``condition`` runs --check-command, and
    returns why it failed, or "".
    """

    def __init__(
        self,
        expected: Mapping[int, Broker],
        registry: Registry,
        metrics: Mapping[int, MetricsSource],
        clock: Clock,
        patience: float | None = None,
        allow_cached: bool = False,
        read_many: ReadMany | None = None,
        logs_in: bool = False,
        availability_rule: AvailabilityRule | None = None,
        controller_metrics: Mapping[int, MetricsSource] | None = None,
        condition: Callable[[], str] = lambda: "",
    ) -> None:
        self.expected = dict(expected)
        self.registry = registry
        self.availability = availability_rule or AvailabilityRule()
        self.allow_cached = allow_cached
        self.out_of_sync = OutOfSync(registry, clock)
        self._count_grace = CountGrace()
        self.history = History()
        self.metrics = ClusterMetrics(
            sources=metrics,
            controllers=controller_metrics or {},
            owners=self.history.jvms.owners,
            clock=clock,
            timeout=patience,
            read_many=read_many,
        )
        self._logs_in = logs_in  # see `MetricsAccess.logs_in`
        self.listeners = Listeners(read_many, clock)
        self._condition = condition
        self._clock = clock
        self.healthy_at = -math.inf  # when the last check of the last complete streak began
        self.is_health_invalidated = False  # a task or a slow query has run since then
        # by broker id, from the placement that `blocking_partitions` has last read
        self.single_replicas: Mapping[int, SingleReplicas] = {}
        self.before_stop = BeforeStop(
            expected=self.expected,
            registry=registry,
            metrics=self.metrics,
            listeners=self.listeners,
            history=self.history,
            count_grace=self._count_grace,
            read_state=self.read_state,
            clock=clock,
            allow_cached=allow_cached,
        )

    # What the run has done, and what it has learned from other sources

    def known_jvm(self, node_id: int) -> Jvm | None:
        """Return the JVM that the preflight found, or that came back after a restart."""
        return self.history.jvms.own(node_id)

    def record_first_jvm(self, node_id: int, jvm: Jvm) -> None:
        """Record the JVM that the preflight found."""
        self.history.jvms.found_by_preflight(node_id, jvm)

    def record_new_jvm(self, node_id: int, jvm: Jvm) -> None:
        """Record the JVM of a node after a restart, by this run or outside it."""
        self.history.jvms.came_back(node_id, jvm)

    def record_metrics_outage(self, node_id: int, since: float) -> None:
        """Record that a node's metrics have been unreadable from ``since`` until now."""
        self.history.unanswered[node_id] = since, self._clock.now()

    def begin_wait(self, limit_s: float) -> CatchUp:
        """Begin to follow the lag of replicas for a new wait, and return what follows it."""
        self.out_of_sync.catch_up = CatchUp(limit_s)
        return self.out_of_sync.catch_up

    def record_healthy_streak(self, last_check_at: float) -> None:
        self.healthy_at = last_check_at
        self.is_health_invalidated = False

    def invalidate_health(self) -> None:
        """Require a new health check before a stop, because a task may have changed something."""
        self.is_health_invalidated = True

    def treat_as_down(self, broker_ids: Collection[int]) -> None:
        """Treat these unregistered brokers like fenced ones: as down, and not as removed."""
        self.out_of_sync.treat_as_down(broker_ids)

    def treat_lagging_broker_as_stuck(self) -> None:
        """Do not wait to see whether a lagging broker catches up. A single check cannot."""
        self.out_of_sync.patience_s = 0.0

    # Metrics

    def metrics_of(self, broker: Broker) -> MetricsSource:
        return self.metrics.source(broker)

    def read_all_metrics(self) -> dict[int, MetricsReading]:
        return self.metrics.read_all()

    def drop_unusable_controller_metrics(self) -> dict[int, MetricsReading]:
        """Stop reading the controllers without fresh metrics, and return their last readings."""
        return self.metrics.drop_useless_controllers()

    def observation_of(
        self, node_id: int, reading: MetricsReading, process: HostProcess | None
    ) -> NodeObservation:
        """Combine a node's metrics and process with its history, without querying the registry."""
        return self.history.observation(node_id, Membership(Presence.UNKNOWN), reading, process)

    def read_first(self) -> dict[int, MetricsReading]:
        """Read the metrics of every broker, and remember which process is whose."""
        readings = self.metrics.read_all()
        if self._logs_in and any(reading.metrics is None for reading in readings.values()):
            readings = self.metrics.read_all()  # a slow login may have finished by now
        self.history.learn(readings)
        return readings

    # What the last health check showed

    def last_observation(self, node_id: int) -> NodeObservation:
        return self.history.last.get(node_id, NodeObservation())

    @property
    def last_state(self) -> ClusterState | None:
        """None if the brokers cannot be queried by Kafka's protocol."""
        return self.history.state

    def unreached_brokers(self) -> Mapping[int, str]:
        """Return the brokers whose listener has never responded, each with the reason."""
        if self.history.state is None:  # otherwise the health check has just tried them
            self.listeners.learn(self._brokers_among(self.expected))
        return self.listeners.unreached

    def flapping_relied_on(self, batch: Collection[int]) -> list[ReplicaId]:
        """Return the flapping replicas that min ISR depends on while ``batch`` is stopped."""
        return self.out_of_sync.flapping_relied_on(batch)

    @property
    def blocking_broker_id(self) -> int | None:
        """The stuck broker that every under-replicated partition waits for, if it goes next."""
        return None if self.history.state is None else self.history.state.blocking_broker_id

    @property
    def absent(self) -> frozenset[int]:
        """The nodes that were not members when the registry last responded."""
        return self.history.absent

    @property
    def quorum(self) -> Quorum | None:
        """The metadata quorum at the last check, if there is one."""
        return None if self.history.state is None else self.history.state.quorum

    @property
    def ignored_partitions(self) -> str:
        """Which partitions are out of sync, but do not hold up the run, as a message, or ""."""
        return "" if self.history.state is None else out_of_sync.describe(self.history.state)

    @property
    def under_replicated(self) -> Sequence[Partition]:
        """The partitions that held up the run at the last check, if their names are known."""
        return () if self.history.state is None else self.history.state.under_replicated

    # The health check

    def check(self, position: RollPosition = NO_ROLL) -> Verdict:
        """Make one health check. Everything in its verdict was read after it began."""
        command_failure = self._condition()  # first, because it may be slow
        stuck_id = self.blocking_broker_id
        # The next broker may be pausing, as with a full heap. A restart is then what it needs.
        next_ids = position.pending[:1] if stuck_id is None else [stuck_id]
        pings = self.listeners.ask(self._brokers_among(self.expected.keys() - set(next_ids)))
        readings = self.metrics.read_all(pings)
        self.history.read_at = self._clock.now()
        controllers = self.metrics.read(self.metrics.controllers)
        members = self.registry.observe(self.expected)
        self._record_down_nodes(members, readings)
        state = self.read_state(position.pending, None, position.recovering)
        self.history.state = state
        observations = self.history.observations(members, readings)
        verdict = judge(
            self.expected,
            members,
            observations,
            allow_cached=self.allow_cached,
            state=state,
            controllers=controllers,
            is_count_in_grace=self._count_grace.covers_readings(
                readings, state, position.recovering, self._clock.now(), self.availability.isr_grace
            ),
        )
        if verdict.health is Health.HEALTHY:
            self.history.freshness.count(readings)
        is_catching_up = self.out_of_sync.measure(state)
        verdict = _with_catch_up(verdict, self.out_of_sync.catch_up.description)

        more_reasons = reassignments(state, self.availability)
        if verdict.health is not Health.UNHEALTHY:  # otherwise it may already name the cause
            more_reasons += judge_answers(pings)
            more_reasons += self._caught_up_by_itself(stuck_id, position)
        if state is not None and verdict.health is Health.HEALTHY:
            self.listeners.learn(self._brokers_among(self.expected))
        more_reasons += self._why_still_postponed(position.postponed)
        if command_failure:
            code = "check-command-says-no"
            more_reasons.append(Reason("check-command", command_failure, code=code))
        if more_reasons:
            verdict = Verdict(Health.UNHEALTHY, (*verdict.reasons, *more_reasons))

        now = self._clock.now()
        self.history.note_check(observations, now)
        snapshot = take_snapshot(now, members, readings, state)
        verdict = self.history.reason_ages.with_ages(verdict, now)
        return replace(verdict, snapshot=snapshot, is_catching_up=is_catching_up)

    def _record_down_nodes(
        self, members: Mapping[int, Membership], readings: Mapping[int, MetricsReading]
    ) -> None:
        if not any(member.presence is Presence.UNKNOWN for member in members.values()):
            self.history.absent = frozenset(node for node in members if members[node].is_absent)
        unreadable = {node_id for node_id, reading in readings.items() if reading.metrics is None}
        self.out_of_sync.down = self.history.absent | unreadable

    def _caught_up_by_itself(self, stuck_id: int | None, position: RollPosition) -> list[Reason]:
        """Break the streak if the broker that was stuck no longer is. The earlier checks were
        healthy only for its stop, and another broker may be next now."""
        if stuck_id not in position.pending or self.blocking_broker_id is not None:
            return []
        text = f"the partitions that were waiting for broker {stuck_id} have just caught up"
        return [Reason("caught up", text, code="under-replicated")]

    def _why_still_postponed(self, postponed: Collection[int]) -> list[Reason]:
        """Return why the postponed stop is still not safe, unless a stuck broker goes first."""
        if self.blocking_broker_id not in (None, *postponed):
            return []
        reasons, relied_on = self.blocking_partitions(postponed)
        return reasons or self.listeners.unresponsive(relied_on)

    # The state of the partitions

    def read_state(
        self,
        next_ids: Collection[int] = (),
        timeout: float | None = None,
        recovering: frozenset[int] = frozenset(),
    ) -> ClusterState | None:
        """Read the cluster's state. A stuck broker among ``next_ids`` does not hold up the run."""
        state = self.registry.state(recovering, timeout)
        if state is None:
            return None
        if not state.unknown:
            self.history.state_s.append(state.answered_at - state.asked_at)
        if state.quorum is not None:
            quorum, resumed = self.listeners.pauses.wait_out(state.quorum, self.registry)
            if not self.listeners.pausing_again(resumed):
                state = replace(state, quorum=quorum)
        return self.out_of_sync.without_ignored(state, self.availability, next_ids, recovering)

    def placement(
        self, stopping: Collection[int] | None = None, timeout: float | None = None
    ) -> Placement | None:
        """Return where the replicas are, see `Registry`, without the accepted ones on brokers that
        are gone."""
        placement = self.registry.placement(stopping, timeout)
        if placement is None:
            return None
        allows_downtime = self.availability.allows_downtime
        return self.out_of_sync.without_accepted(placement, self.expected, allows_downtime)

    def blocked_by_down_brokers(self, ids: Collection[int], placement: Placement) -> list[Reason]:
        """Return why these brokers cannot be stopped, even one at a time, while the brokers with
        accepted replicas are down. Waiting would not help."""
        down = self.out_of_sync.down_with_accepted_replicas(self.expected)
        return out_of_sync.blocked_by_down_brokers(ids, down, placement, self.availability.margin)

    def blocking_partitions(
        self, ids: Collection[int], timeout: float | None = None, away: Collection[int] = ()
    ) -> tuple[list[Reason], Collection[int]]:
        """Check whether the partitions tolerate stopping these nodes while those ``away`` are down.

        Return the reasons against it, and the brokers that the partitions would rely on. Both are
        empty if the brokers cannot be queried by Kafka's protocol.
        """
        brokers = self._brokers_among(ids)
        if not brokers:
            return [], ()
        try:
            placement = self.placement([*brokers, *away], timeout)
            # The plan was checked, but a topic may have been created or reconfigured since.
            everything = self.placement(None, timeout) if self.availability.is_required else None
        except RegistryUnavailable as error:
            code = "cluster-state-unknown"
            return [Reason("placement", str(error), code=code, is_transient=True)], ()
        if placement is None:
            return [], ()
        self.single_replicas = find_single_replicas(placement, brokers)
        if away:
            placement = availability.without(placement, away)
        reasons = self.blocked_by_down_brokers(brokers, placement)
        if not reasons:
            reasons = availability.blocking_partitions(brokers, placement, self.availability.margin)
        if everything is not None:
            problems = availability.topic_impact(
                everything, [self.expected[node_id] for node_id in brokers]
            )
            reasons += [Reason(harm.code, harm.text, code=harm.code) for harm in problems]
        return reasons, availability.other_in_sync_brokers(brokers, placement)

    def _brokers_among(self, ids: Collection[int]) -> list[int]:
        return [node_id for node_id in ids if self.expected[node_id].is_broker]

    # During a restart, between checks, and at the end

    def count_under_replicated(self, away: Collection[int]) -> int | None:
        """Count the under-replicated partitions while brokers are ``away``; None if unknown. This
        reads no metrics: that could delay those of a broker that is being restarted."""
        state = self.registry.state(away, MEMBERSHIP_POLL_S)
        return count_under_replicated({}, state, missing=self._brokers_among(away))

    def observe_others(
        self, restarting: Callable[[], Collection[Broker]], nodes: Mapping[int, Broker]
    ) -> dict[int, Membership]:
        """Return which of the other ``nodes`` are members while this run is ``restarting`` some.
        The restart itself checks the nodes on the same hosts, which its command may also stop."""

        def on_same_hosts() -> set[int]:
            hosts = {node.host for node in restarting()}
            return {node.id for node in nodes.values() if node.host in hosts}

        before = on_same_hosts()
        if not before or len(before) == len(nodes):
            return {}
        # All nodes are named, because the registry avoids sending requests to the named ones.
        members = self.registry.observe(nodes, OTHERS_TIMEOUT_S)
        after = on_same_hosts()
        if not after:  # the restart has ended meanwhile, and the next health check shows more
            return {}
        return {node: members[node] for node in members if node not in before | after}

    def sleep_until_next_check(
        self, seconds: float, recovering: Collection[int] = ()
    ) -> Verdict | None:
        """Sleep. Return a verdict if a node that this run restarted left the cluster meanwhile.

        KRaft may fence a broker again for a few seconds, 20 to 50 s after its start (KAFKA-19586).
        """
        until = self._clock.now() + seconds
        while (remaining_s := until - self._clock.now()) > 0:
            self._clock.sleep(min(remaining_s, MEMBERSHIP_POLL_S))
            is_due = self._clock.now() >= until  # the next check reads the membership anyway
            if is_due or not recovering or self.history.state is None:
                continue
            absent = []
            members = self.registry.observe(recovering, MEMBERSHIP_POLL_S)
            for node_id, member in members.items():
                if member.is_absent:
                    node = self.expected[node_id]
                    text = f"{node.kind} {node_id} was {member.description} after its restart"
                    absent.append(
                        Reason(f"registration {node_id}", text, code="broker-not-registered")
                    )
            if absent:
                verdict = Verdict(Health.UNHEALTHY, tuple(absent))
                return self.history.reason_ages.with_ages(verdict, self._clock.now())
        return None

    def missing(
        self,
        brokers: Sequence[Broker],
        limit: float,
        look_at_host: Mapping[int, Callable[[], HostProcess]] | None = None,
    ) -> LostBrokers:
        """Return which of the brokers are down, are about to stop, or cannot be seen.

        A broker that was killed stays a member for a while, so the metrics are also read, after the
        registry has responded. Each of the two has ``limit`` s. ``look_at_host`` detects a
        controlled shutdown, during which a broker responds as before.
        """
        if not brokers:
            return LostBrokers()
        ids = [broker.id for broker in brokers]
        calls: dict[Any, Callable[[], Any]] = {None: partial(self.registry.observe, ids, limit)}
        looks = look_at_host or {}
        calls.update({node_id: looks[node_id] for node_id in ids if node_id in looks})
        processes = self._clock.in_parallel(calls, limit=limit)
        unknown = dict.fromkeys(ids, Membership(Presence.UNKNOWN))
        members: Mapping[int, Membership] = processes.pop(None, unknown)
        reads = {node_id: self.metrics[node_id].read for node_id in ids}
        readings = self._clock.in_parallel(reads, limit=limit)
        observations = {}
        for broker in brokers:
            late = MetricsReading(0.0, 0.0, shows_metrics=self.metrics[broker.id].shows_metrics)
            observations[broker] = self.history.observation(
                broker.id,
                member=members[broker.id],
                reading=readings.get(broker.id, late),
                process=processes.get(broker.id),
            )
        return find_lost(observations)


def _with_catch_up(verdict: Verdict, description: str) -> Verdict:
    """Add how far the replicas are behind to the last reason about under-replicated partitions."""
    lagging = [reason for reason in verdict.reasons if reason.code == UNDER_REPLICATED]
    if not description or not lagging:
        return verdict
    last = lagging[-1]
    longer = replace(last, key=f"{last.key}, catching up", text=f"{last.text}; {description}")
    reasons = [longer if reason is last else reason for reason in verdict.reasons]
    return replace(verdict, reasons=tuple(reasons))
