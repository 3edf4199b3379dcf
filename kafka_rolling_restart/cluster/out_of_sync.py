"""Which under-replicated partitions do not hold up the run, and whether the others are catching
up."""

import math
from collections.abc import Collection, Sequence
from dataclasses import replace

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.catch_up import CatchUp
from kafka_rolling_restart.cluster.fetches import Fetches
from kafka_rolling_restart.cluster.grace import BrokerDrops, ReplicaGrace, keeps_min_isr
from kafka_rolling_restart.cluster.lone_leaders import LoneLeaders
from kafka_rolling_restart.model.cluster_state import ClusterState, Partition, Placement, ReplicaId
from kafka_rolling_restart.registry.base import Registry
from kafka_rolling_restart.rules import out_of_sync
from kafka_rolling_restart.rules.out_of_sync import Accepted, is_named, missing
from kafka_rolling_restart.settings.run import AvailabilityRule

MEASURE_EVERY_S = 5.0
MAX_MEASURED_PARTITIONS = 1000


class OutOfSync:
    """Follows the under-replicated partitions from one check to the next."""

    def __init__(self, registry: Registry, clock: Clock) -> None:
        self._registry = registry
        self._clock = clock
        self.patience_s = 60.0  # without progress, after which a broker is treated as stuck
        self.down: frozenset[int] = frozenset()  # absent or unreadable at the last check
        self.catch_up = CatchUp()
        self.fetches = Fetches()
        self.progress_at = -math.inf  # when the lag was last seen to shrink
        self._measure_at = math.inf
        self._oldest: set[ReplicaId] = set()  # out of the ISR for the longest time
        self._accepted: Accepted | None = None  # out of sync at the first check
        # Accepted replicas that are out of sync now. For a broker that is catching up after its
        # restart, those that were out of sync at the last check before its stop.
        self._accepted_later: dict[str, frozenset[int]] = {}
        self._fenced: frozenset[int] = frozenset()
        self._unregistered: frozenset[int] = frozenset()  # see `treat_as_down`
        self._rejoined: frozenset[int] = frozenset()  # restarted, and fully in sync once since
        self._lone_leaders = LoneLeaders(registry)
        self._grace = ReplicaGrace()
        self._drops = BrokerDrops()
        self._min_isr: dict[str, int] = {}  # of the topics that have been in grace
        self._waiting: frozenset[str] = frozenset()
        self._waiting_since = 0.0

    def without_ignored(
        self,
        state: ClusterState,
        rule: AvailabilityRule,
        next_ids: Collection[int],
        restarted: frozenset[int],
    ) -> ClusterState:
        """Return the state without the partitions that do not hold up the run: those that the
        ``rule`` accepts or gives grace, and all others if they wait for one stuck broker that is to
        be restarted next. Replicas on the brokers that were just ``restarted`` must catch up first.
        """
        if not state.shows_partitions:
            return state
        state = replace(state, without_followers=self._lone_leaders.note(state, rule.accepted))
        if self._accepted is None:
            self._accepted = out_of_sync.accepted_now(state, rule.accepted)
        self._fenced = state.fenced
        catching_up = self._catching_up(state, restarted)
        online = [partition for partition in state.under_replicated if partition.leader is not None]
        self._accept_later_drops(online, rule.accepted, catching_up)
        excused = self._accepted_replicas()
        in_grace: list[Partition] = []
        unstable: frozenset[int] = frozenset()
        if rule.isr_grace:
            now = self._clock.now()
            self._grace.note(state.under_replicated, restarted, now)
            others = [
                partition
                for partition in online
                if str(partition) not in excused and not missing(partition) & catching_up
            ]
            # The next broker to be restarted keeps its grace: a restart may be what it needs.
            unstable = self._drops.find_unstable(others, now).difference(list(next_ids)[:1])
            stable = [partition for partition in others if not missing(partition) & unstable]
            in_grace = self._in_grace(stable, restarted, rule.isr_grace)
            excused |= {str(partition): missing(partition) for partition in in_grace}
        state = replace(state, in_grace=tuple(in_grace), unstable=unstable)
        ignored = out_of_sync.without_ignored(state, excused, next_ids)
        if self._is_stuck(ignored):
            return ignored
        return out_of_sync.without_ignored(state, excused, ())

    def _accept_later_drops(
        self, behind: Sequence[Partition], names: Collection[str], catching_up: frozenset[int]
    ) -> None:
        """Accept the replicas of the named partitions that are out of sync now, except those that
        a restarted broker had in sync before its stop."""
        accepted = {
            name: brokers & catching_up
            for name, brokers in self._accepted_later.items()
            if brokers & catching_up
        }
        for partition in behind:
            if is_named(partition, names):
                before_stop = accepted.get(str(partition), frozenset())
                accepted[str(partition)] = before_stop | (missing(partition) - catching_up)
        self._accepted_later = accepted

    def _accepted_replicas(self) -> dict[str, frozenset[int]]:
        accepted = dict(self._accepted or {})
        for name, brokers in self._accepted_later.items():
            accepted[name] = accepted.get(name, frozenset()) | brokers
        return accepted

    def treat_as_down(self, broker_ids: Collection[int]) -> None:
        """Treat these unregistered brokers like fenced ones: as down, and not as removed."""
        self._unregistered = frozenset(broker_ids)

    def down_with_accepted_replicas(self, members: Collection[int]) -> frozenset[int]:
        """Return the brokers outside ``members`` that still exist, and hold accepted replicas."""
        holders = frozenset[int]().union(*(self._accepted or {}).values())
        return (holders & (self._fenced | self._unregistered)).difference(members)

    def without_accepted(
        self, placement: Placement, members: Collection[int], allows_downtime: bool
    ) -> Placement:
        """Return the placement without the accepted replicas on removed brokers. With
        --allow-downtime, a broker that is down is treated as removed."""
        existing = set(members)
        if not allows_downtime:
            existing |= self.down_with_accepted_replicas(members)
        return out_of_sync.without_accepted(placement, self._accepted or {}, existing)

    def flapping_relied_on(self, batch: Collection[int]) -> list[ReplicaId]:
        """Return the flapping replicas that min ISR depends on while ``batch`` is stopped."""
        return self._grace.relied_on(batch, self._min_isr)

    def measure(self, state: ClusterState | None) -> bool:
        """Measure the lag of the replicas that hold up the run, if that is due. Return whether it
        has shrunk."""
        if state is None or state.unknown:
            return False
        now = self._clock.now()
        behind = state.under_replicated
        # Only the oldest are measured: the wait cannot end before they are back.
        out = {(str(partition), node) for partition in behind for node in missing(partition)}
        self._oldest = (self._oldest & out) or out
        if not behind:
            self._measure_at = math.inf
            self.fetches.note({}, now)
            return self.catch_up.note({}, now)
        self._measure_at = min(self._measure_at, now + MEASURE_EVERY_S)  # not for a mere blip
        if now < self._measure_at:
            return False
        names = {name for name, _ in self._oldest}
        oldest = [partition for partition in behind if str(partition) in names]
        # These show whether a leader that has lost all its followers is only slow.
        alone = [partition for partition in behind if partition.leader in state.without_followers]
        measured = dict.fromkeys(oldest[:MAX_MEASURED_PARTITIONS] + alone[:MAX_MEASURED_PARTITIONS])
        lags = self._registry.lag(list(measured))
        now = self._clock.now()
        self.fetches.note(lags, now)
        lags = {replica: lag for replica, lag in lags.items() if replica in self._oldest}
        self._measure_at = now + MEASURE_EVERY_S
        has_shrunk = bool(lags) and self.catch_up.note(lags, now)
        if has_shrunk:
            self.progress_at = now
        elif not lags:  # such as a follower that died while it was catching up
            self.catch_up.description = ""
        return has_shrunk

    def _catching_up(self, state: ClusterState, restarted: frozenset[int]) -> frozenset[int]:
        """Return the restarted brokers that have not been fully in sync yet."""
        accepted = self._accepted_replicas()
        behind = set(self.down)
        for partition in state.under_replicated if restarted else ():
            behind |= missing(partition) - accepted.get(str(partition), frozenset())
        self._rejoined = restarted & (self._rejoined | (restarted - behind))
        return restarted - self._rejoined

    def _in_grace(
        self, partitions: Sequence[Partition], restarted: frozenset[int], grace: float
    ) -> list[Partition]:
        after = self._clock.now() - grace
        brief = [p for p in partitions if self._grace.is_brief(p, restarted, after)]
        topics = sorted({partition.topic for partition in brief})
        minimums = self._registry.min_in_sync(topics) if topics else {}
        self._min_isr.update(minimums)
        return [partition for partition in brief if keeps_min_isr(partition, minimums)]

    def _is_stuck(self, state: ClusterState) -> bool:
        """Return whether the partitions that wait for one broker have made no progress for long: a
        broker that is catching up needs no restart. While the broker is down it cannot catch up, so
        that time does not count."""
        now = self._clock.now()
        broker_id = state.blocking_broker_id
        awaited = [p for p in state.ignored if broker_id in missing(p) and p not in state.in_grace]
        waiting = frozenset(map(str, awaited))
        if broker_id in self.down or not self._waiting or not waiting >= self._waiting:
            self._waiting_since = now
        self._waiting = waiting
        return now - max(self._waiting_since, self.progress_at) >= self.patience_s
