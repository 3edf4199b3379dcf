"""Whether the followers that are out of the ISR can fetch at all, by their log end offsets.

A slow follower and one that is cut off look the same in the metadata, and both may fall behind.
Only the log of the slow one grows.
"""

from collections.abc import Mapping

from kafka_rolling_restart.model.cluster_state import Lag, LogEnds, ReplicaId

LONGEST_FETCH_S = 30.0  # a slower fetch times out (replica.socket.timeout.ms)


class Fetches:
    """Compares each measurement of the lag with the previous one. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._ends: dict[ReplicaId, LogEnds] = {}
        self._served_at: dict[int, float] = {}  # by leader: when a follower last fetched from it
        self._fetched_at: dict[int, float] = {}  # by follower
        # by follower: since when it has been measured without fetching anything
        self._idle_since: dict[int, float] = {}
        self._left_behind: set[int] = set()  # the followers whose leaders have advanced since then

    def note(self, lags: Mapping[ReplicaId, Lag], now: float) -> None:
        previous = self._ends
        self._ends = {replica: lag.ends for replica, lag in lags.items() if lag.ends}
        fetching = set()
        for (name, follower), ends in self._ends.items():
            before = previous.get((name, follower), ends)
            if ends.follower > before.follower:
                fetching.add(follower)
                self._fetched_at[follower] = now
                self._served_at[ends.leader_id] = now
            elif ends.leader > before.leader:
                self._left_behind.add(follower)
        idle = {follower for _name, follower in self._ends} - fetching
        self._idle_since = {follower: self._idle_since.get(follower, now) for follower in idle}
        self._left_behind &= idle

    def serving_leaders(self, now: float) -> set[int]:
        """Return the leaders from which a follower outside the ISR has just fetched records."""
        return {leader for leader, at in self._served_at.items() if now - at < LONGEST_FETCH_S}

    def fetching_followers(self, now: float) -> set[int]:
        return {broker for broker, at in self._fetched_at.items() if now - at < LONGEST_FETCH_S}

    def stopped_followers(self, now: float) -> set[int]:
        """Return the followers whose replicas have not advanced, although their leaders have."""
        since = self._idle_since
        return {broker for broker in self._left_behind if now - since[broker] >= LONGEST_FETCH_S}
