"""Read the offsets along with the health checks, and judge whether the clients still work."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.clients.history import TrafficHistory
from kafka_rolling_restart.cluster.clients.reader import OffsetReader
from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.traffic import Stall, Traffic
from kafka_rolling_restart.rules.traffic import find_stalls

MIN_READ_INTERVAL_S = 2.0
MAX_UNDECIDED_S = 180.0  # for which the last check of a streak waits for paused traffic
REBALANCE_S = 45.0  # a consumer's default session.timeout.ms
MAX_FOCUS = 4  # of the last restarted brokers, and as many of the next ones


@dataclass(frozen=True)
class Baseline:
    """What is steady, and has to survive the next restart."""

    topics: int
    groups: int
    is_long_enough: bool  # otherwise nothing can be known to be steady yet
    is_sampled: bool  # the cluster is too large to watch everything
    denied_groups: int  # groups that are not watched because we may not describe them


class ClientWatch:
    """Follows the clients over a whole roll. ``interval_s`` is --check-interval."""

    def __init__(self, reader: OffsetReader, clock: Clock, interval_s: float) -> None:
        self._reader = reader
        self._clock = clock
        # Checks are more frequent while the cluster is unhealthy, but a partition is steady only if
        # it grows between any two reads.
        self._min_interval_s = max(0.8 * interval_s, MIN_READ_INTERVAL_S)
        self._history = TrafficHistory()
        self._traffic = Traffic()
        self.began_read_at = -math.inf  # when the last read began
        self._has_unseen_election = False
        self._batch_size = 1  # the most brokers of one batch that were in focus
        self._with_baseline: set[int] = set()  # brokers that were in focus before their stop
        self.holds: dict[int, Stall] = {}  # by broker; each lasts until its traffic has resumed
        self._other_kinds: dict[int, Stall] = {}  # see `_find_other_kinds`
        self.weak_stalls: list[Stall] = []  # at the last read
        self.rewound_groups: list[str] = []  # at the last read
        self.failure = ""  # why the last read showed nothing

    def read_if_due(
        self, restarted: Sequence[int], next_ids: Sequence[int], is_last_chance: bool = False
    ) -> None:
        """Read and judge the offsets, unless that was just done. Never raises.

        ``restarted`` are all brokers that this run has restarted, in that order, and ``next_ids``
        the likely next batch. ``is_last_chance``: the next stop follows if nothing is found now.
        """
        is_due = self._clock.now() - self.began_read_at >= self._min_interval_s
        if not is_due and not (is_last_chance and self._has_unseen_election):
            return
        self.began_read_at = self._clock.now()
        self._has_unseen_election = False
        try:
            offsets = self._reader.read(self._focus(restarted, next_ids))
        except RegistryUnavailable as error:
            self.failure = str(error)
            return
        self.failure = ""
        if self._reader.partitions and not offsets.ends:
            self.failure = "no leader reported its offsets"
        self._history.keep_only(self._reader.partitions, self._reader.groups)
        self.rewound_groups = self._history.add(offsets, restarted)
        self._judge()

    def restore_hold(self, stall: Stall) -> None:
        """Continue the hold of an earlier run. A trickle of writes does not end it."""
        self.holds[stall.broker_id] = stall
        self._history.recorded_rates.update(zip(stall.topics, stall.usual_rates, strict=False))

    def leads_any(self, broker_id: int) -> bool:
        """Return whether a broker leads any of the watched partitions."""
        return any(partition.leader == broker_id for partition in self._traffic.partitions)

    def record_election(self) -> None:
        self._has_unseen_election = True

    def _focus(self, restarted: Sequence[int], next_ids: Sequence[int]) -> list[int]:
        """Return the brokers around which a large cluster is sampled: some of the next batch, and
        the same brokers again after their restart."""
        upcoming = next_ids[:MAX_FOCUS]
        self._with_baseline.update(upcoming)
        recent = [broker_id for broker_id in restarted if broker_id in self._with_baseline]
        # Without elections, a broker gets its leadership back during the next broker's wait.
        self._batch_size = max(self._batch_size, len(upcoming))
        return [*recent[-max(self._batch_size, 2) :], *upcoming]

    def _judge(self) -> None:
        self._traffic = self._history.traffic()
        for stall in list(self.holds.values()):
            if self._history.has_resumed(stall):
                del self.holds[stall.broker_id]
        stalls = find_stalls(self._traffic)
        self.weak_stalls = [stall for stall in stalls if not stall.holds]
        for stall in stalls:
            if stall.holds:
                held = self.holds.setdefault(stall.broker_id, stall)
                # Slower groups are found later than the group that began the hold.
                if not held.topics and set(held.groups) < set(stall.groups):
                    self.holds[stall.broker_id] = replace(held, groups=stall.groups)
        self._other_kinds = self._find_other_kinds() if self.holds else {}

    def _find_other_kinds(self) -> dict[int, Stall]:
        """Return the groups that have paused where topics hold the roll, and vice versa. They stay
        until they resume, because their evidence vanishes if the operator stops them. A pause is
        worth a record while the hold lasts, but is too little to prolong the hold."""
        earlier = map(self.still_stalled, self._other_kinds.values())
        other_kinds = {}
        for stall in (*earlier, *self.undecided_stalls):
            held = self.holds.get(stall.broker_id, stall)
            other_kind = stall.without(
                topics=stall.topics if held.topics else (),
                groups=stall.groups if held.groups else (),
            )
            if other_kind.names:
                other_kinds[stall.broker_id] = other_kind
        return other_kinds

    @property
    def holds_to_record(self) -> dict[int, Stall]:
        """The holds as they are recorded and reported: with both kinds, if both have stalled."""
        return {
            broker_id: hold.completed_by(self._other_kinds.get(broker_id, hold))
            for broker_id, hold in self.holds.items()
        }

    def still_stalled(self, stall: Stall) -> Stall:
        return self._history.still_stalled(stall)

    @property
    def undecided_stalls(self) -> list[Stall]:
        """The traffic that has paused since a restart, and will hold the roll if it stays away."""
        return [stall for stall in find_stalls(self._traffic, MAX_UNDECIDED_S) if stall.holds]

    @property
    def recordable_stalls(self) -> list[Stall]:
        """The undecided stalls, without single groups that may only be rebalancing. Those are worth
        a short wait, but not a record that holds later runs."""
        stalls = find_stalls(self._traffic, MAX_UNDECIDED_S, REBALANCE_S)
        return [stall for stall in stalls if stall.holds]

    @property
    def unused_patterns(self) -> list[str]:
        """The patterns of --ignore-clients that match no topic and no group."""
        return self._reader.unused_patterns

    def topics_written_through(self, broker_id: int) -> int:
        """Return to how many topics clients have written through a broker since its restart."""
        return len(self._history.written_through.get(broker_id, ()))

    def renew_baseline(self) -> Baseline:
        """Learn what is steady. Call this after a streak of healthy checks."""
        self._history.renew_baseline()
        self._traffic = self._history.traffic()
        steady = [partition for partition in self._traffic.partitions if partition.usual_rate]
        return Baseline(
            topics=len({partition.id.topic for partition in steady}),
            groups=len(self._traffic.groups),
            is_long_enough=self._history.is_long_enough or not self._reader.partitions,
            is_sampled=self._reader.is_sampled,
            denied_groups=len(self._reader.denied_groups),
        )
