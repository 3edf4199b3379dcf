"""The KRaft metadata quorum: its true state, and how its leader describes it."""

from functools import lru_cache
from typing import TYPE_CHECKING

from kafka_rolling_restart.model.cluster_state import CAUGHT_UP_S, Quorum, QuorumReplica
from tests.simulation.clock import FOREVER
from tests.simulation.nodes import FETCH_S, Node
from tests.support.strict import StrictAttributes

if TYPE_CHECKING:
    from tests.simulation.world import World

RESIGN_AFTER_S = 3.0  # how long a leader without a majority takes to resign
CONTROLLER_PORT_BASE = 9100  # a controller's port is this plus its id
RECORD_INTERVAL_S = 0.5  # the interval between the records that the leader writes
FIRST_FETCH_S = 0.5  # the time from an election until the other nodes first fetch


_cached_replica = lru_cache(1024)(QuorumReplica)


class Controllers(StrictAttributes):
    """The voters. ``history`` records which of them were caught up, and since when."""

    def __init__(self, world: "World", voters: list[Node]) -> None:
        self._world = world
        self._clock = world.clock
        self.voters = voters
        self.leader: Node | None = voters[0]
        self.epoch = 1
        self.cut_until = 0.0  # the voters cannot reach each other until then
        self._elected_at = 0.0
        self._is_electing = False
        self._is_resigning = False
        self.history: list[tuple[float, frozenset[int]]] = [
            (0.0, frozenset(node.id for node in voters))
        ]

    @property
    def majority(self) -> int:
        return len(self.voters) // 2 + 1

    @property
    def has_majority(self) -> bool:
        available = [node for node in self.voters if self._is_available(node)]
        return len(available) >= self.majority and self.cut_until <= self._clock.time

    @property
    def can_commit(self) -> bool:
        """Whether the quorum can commit metadata changes."""
        leader = self.leader
        return leader is not None and self._is_available(leader) and self.has_majority

    @property
    def is_healthy(self) -> bool:
        """Whether the quorum is healthy, ignoring failures too recent for its leader to notice."""
        return self.leader is not None and all(
            self._was_recently_available(node) for node in self.voters
        )

    def _was_recently_available(self, node: Node) -> bool:
        return self._is_available(node) or node.behind_s <= CAUGHT_UP_S

    def _is_available(self, node: Node) -> bool:
        lags = node.lags and node is not self.leader
        return node.alive and node.votes and not node.frozen and not lags

    def record_changes(self) -> None:
        """Record changes to the voters, and schedule an election or a resignation if needed."""
        available = frozenset(node.id for node in self.voters if self._is_available(node))
        if self.cut_until > self._clock.time:
            available = frozenset()
        if self.history[-1][1] != available:
            self.history.append((self._clock.time, available))
            self._clock.call_later(CAUGHT_UP_S + 0.01, self._world.record_state)
        if self.leader is not None and not self._is_available(self.leader):
            self.leader = None
        if self.leader is None and not self._is_electing:
            self._is_electing = True
            self._clock.call_later(self._world.schedule.election_s, self._elect)
        if self.leader is not None and not self.has_majority and not self._is_resigning:
            self._is_resigning = True
            self._clock.call_later(RESIGN_AFTER_S, self._resign)

    def were_caught_up(self, since: float, until: float) -> list[frozenset[int]]:
        end_times = [at for at, _ in self.history[1:]] + [FOREVER]
        return [
            ids
            for (at, ids), ended_at in zip(self.history, end_times, strict=True)
            if at <= until and ended_at >= since
        ]

    def _elect(self) -> None:
        self._is_electing = False
        if self.has_majority:
            self.leader = next(node for node in self.voters if self._is_available(node))
            self.epoch += 1
            self._elected_at = self._clock.time
            self._world.record_state()
        else:
            self._is_electing = True
            self._clock.call_later(1.0, self._elect)

    def _resign(self) -> None:
        self._is_resigning = False
        if not self.has_majority and self.leader is not None:
            self.leader = None
            self._world.record_state()

    def describe(self) -> Quorum:
        """Return the quorum as its leader describes it."""
        assert self.leader is not None
        voters = tuple(self._replica(node, self._voter_lag_s(node)) for node in self.voters)
        observers = tuple(self._observer(node) for node in self._world.nodes if not node.is_voter)
        hosts = tuple((node.id, self._world.name_of(node.id)) for node in self.voters)
        ports = tuple((node.id, CONTROLLER_PORT_BASE + node.id) for node in self.voters)
        return Quorum(self.leader.id, self.epoch, voters, observers, hosts, ports)

    def _observer(self, node: Node) -> QuorumReplica:
        return self._replica(
            node,
            FETCH_S if node.hides_stale_metadata else self._reported_lag_s(node, node.behind_s),
        )

    def _replica(self, node: Node, lag_s: float | None) -> QuorumReplica:
        if lag_s is None:
            return QuorumReplica(node.id, behind_s=None)
        pause = self._world.background.pause(node.id, self._clock.time)
        if pause and node is not self.leader:
            lag_s = max(lag_s, self._clock.time - pause[0] + FETCH_S)
        log_end = int((self._clock.time - lag_s) / RECORD_INTERVAL_S)
        return _cached_replica(node.id, lag_s, log_end)

    def _voter_lag_s(self, voter: Node) -> float | None:
        if voter is self.leader:
            return 0.0
        lag_s = voter.behind_s
        if self.cut_until > self._clock.time:
            lag_s = max(lag_s, self._clock.time - self.history[-1][0])
        return self._reported_lag_s(voter, lag_s)

    def _reported_lag_s(self, node: Node, lag_s: float) -> float | None:
        """Return a node's lag (s), or None if it has not fetched from this leader yet."""
        since_election = self._clock.time - self._elected_at
        return None if lag_s > since_election or since_election < FIRST_FETCH_S else lag_s
