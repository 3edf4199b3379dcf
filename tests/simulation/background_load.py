"""The background activity of a busy cluster that has no fault.

It consists of brief ISR shrinks ("blips"), GC pauses, reassignments, topic churn and catch-up. Each
is a function of time, so it is only computed when the tool reads the cluster.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import lru_cache
from random import Random
from typing import TYPE_CHECKING

from kafka_rolling_restart.model.cluster_state import Partition, Replicas, Topic
from tests.support.strict import StrictAttributes

if TYPE_CHECKING:
    from tests.simulation.world import World

# The minimum and maximum duration of each kind of event.
BLIP_S = (5.0, 15.0)
GC_S = (1.0, 4.0)
REASSIGNMENT_S = (1.0, 5.0)
SLOW_LEADER_S = (25.0, 55.0)
STALL_S = (0.5, 3.0)
NEW_TOPIC_S = 20.0  # how long a short-lived topic exists
# The number of partitions on which each broker has to catch up. They share a fetcher, so they all
# finish at the same time.
BUSY_PARTITIONS = 20
RECORDS_PER_S = 1000  # per partition
RECORD_SIZE = 1000  # bytes
BACKLOG = 700_000  # how many records each partition is behind when a catch-up begins


@dataclass(frozen=True)
class BackgroundPartition:
    """A background partition, which is the only partition of its topic."""

    topic: str
    assigned: tuple[int, ...]
    # The brokers that are healthy, but have dropped out of this partition's ISR.
    out_of_sync: tuple[int, ...] = ()
    adding: tuple[int, ...] = ()
    removing: tuple[int, ...] = ()
    lag: int = 0  # how many records the replicas in ``out_of_sync`` are behind

    @property
    def min_in_sync(self) -> int:
        return min(2, len(self.assigned) - len(self.removing) - 1)

    def isr(self, in_sync: frozenset[int]) -> tuple[int, ...]:
        return tuple(
            node for node in self.assigned if node in in_sync and node not in self.out_of_sync
        )

    def log_end(self, node_id: int, leader_end: int) -> int:
        return leader_end - self.lag if node_id in self.out_of_sync else leader_end

    def as_topic(self, in_sync: frozenset[int]) -> Topic:
        replicas = Replicas(tuple(sorted(self.assigned)), tuple(sorted(self.isr(in_sync))))
        return Topic(self.topic, (replicas,))

    def as_partition(self, in_sync: frozenset[int]) -> Partition:
        isr = self.isr(in_sync)
        return Partition(self.topic, 0, self.assigned, isr, isr[0] if isr else None)


@dataclass(frozen=True)
class PartitionOnFailedDisk(BackgroundPartition):
    def as_partition(self, in_sync):
        return replace(super().as_partition(in_sync), offline_replicas=self.out_of_sync)


@dataclass(frozen=True)
class CutOffPartition(BackgroundPartition):
    """A partition whose replicas outside the ISR fetch nothing."""

    def log_end(self, node_id, leader_end):
        return 0 if node_id in self.out_of_sync else leader_end


@lru_cache(4096)
def _draw(seed: int, kind: str, slot: int) -> tuple[float, float, float]:
    """Return three random numbers between 0 and 1 that depend only on the arguments."""
    random = Random(f"{seed} {kind} {slot}")
    return random.random(), random.random(), random.random()


@lru_cache(4096)
def _gc_pause(seed: int, node_id: int, slot: int, every_s: float) -> tuple[float, float]:
    start_fraction, length_fraction, _ = _draw(seed, f"gc {node_id}", slot)
    began = slot * every_s + start_fraction * (every_s - GC_S[1])
    return began, began + GC_S[0] + length_fraction * (GC_S[1] - GC_S[0])


class Background(StrictAttributes):
    def __init__(self, world: "World") -> None:
        self._world = world
        self._load = world.schedule.background_load
        self._brokers = [server for server in world.servers if server.is_broker]
        self._ids = tuple(server.id for server in self._brokers)
        self._is_idle = self._load == type(self._load)()
        self._cache: tuple[float, list[BackgroundPartition]] = (-1.0, [])

    def _events(
        self,
        kind: str,
        every_s: float,
        duration_range_s: tuple[float, float],
        at: float,
        spread: float = 1.0,
    ) -> Iterator[tuple[int, float, float, float]]:
        """Yield the events that began recently. There is one in each slot of ``every_s`` seconds.

        Each event is a tuple of its slot, its start and end times, and a random number.
        """
        if not every_s:
            return
        current_slot = int(at // every_s)
        for slot in (current_slot - 1, current_slot):
            start_fraction, length_fraction, choice = _draw(self._load.seed, kind, slot)
            began = (slot + start_fraction * spread) * every_s
            if began <= at:
                min_s, max_s = duration_range_s
                yield slot, began, began + min_s + length_fraction * (max_s - min_s), choice

    def _adjacent_brokers(self, choice: float, count: int) -> tuple[int, ...]:
        """Return ``count`` consecutive broker ids. ``choice`` (0 to 1) selects the first."""
        first = int(choice * len(self._ids))
        size = len(self._ids)
        return tuple(self._ids[(first + step) % size] for step in range(min(count, size)))

    def pause(self, node_id: int, at: float) -> tuple[float, float] | None:
        """Return the start and end of the GC pause that a broker is in at this time, if any."""
        every_s = self._load.gc_pause_every_s
        if not every_s or node_id > len(self._ids):
            return None
        began, ends_at = _gc_pause(self._load.seed, node_id, int(at // every_s), every_s)
        return (began, ends_at) if began <= at < ends_at else None

    def stall_tool(self) -> None:
        """Suspend the tool's process now and then, as on an overloaded jump host."""
        clock = self._world.clock
        every_s = self._load.tool_stall_every_s
        if every_s and not self._world.faults_disabled:
            start_fraction, length_fraction, _ = _draw(self._load.seed, "stall", int(clock.time))
            seconds = STALL_S[0] + length_fraction * (STALL_S[1] - STALL_S[0])
            clock.call_later(seconds + 2 * start_fraction * every_s, self.stall_tool)
            if self._world.checks:
                clock.suspend_tool(seconds)

    def at(self, moment: float) -> list[BackgroundPartition]:
        if self._is_idle:
            return []
        if self._cache[0] != moment:
            # On a real cluster, each broker shares partitions with every other broker. One
            # partition with a replica on every broker has the same effect.
            everywhere = BackgroundPartition("everywhere", self._ids)
            others = (*self._blips(moment), *self._reassignments(moment), *self._catch_ups(moment))
            later = (*self._new_topics(moment), *self._slow_leaders(moment))
            self._cache = moment, [everywhere, *others, *later]
        return self._cache[1]

    def _blips(self, at: float) -> Iterator[BackgroundPartition]:
        load = self._load
        if load.same_partition:
            assigned = self._adjacent_brokers(_draw(load.seed, "hot", 0)[0], count=3)
            events = self._events("blip", load.isr_blip_every_s, BLIP_S, at, spread=0.2)
            is_out_of_sync = any(at < ends_at for _, _, ends_at, _ in events)
            yield BackgroundPartition("hot", assigned, assigned[-1:] if is_out_of_sync else ())
            return
        for slot, _, ends_at, choice in self._events("blip", load.isr_blip_every_s, BLIP_S, at):
            assigned = self._adjacent_brokers(choice, count=3)
            yield BackgroundPartition(
                f"blip{slot}", assigned, assigned[-1:] if at < ends_at else ()
            )

    def _slow_leaders(self, at: float) -> Iterator[BackgroundPartition]:
        """Yield the partitions of a leader that loses two followers for a while. They keep
        fetching, but fall behind. It has one partition with three replicas, or two with two."""
        every_s = self._load.slow_leader_every_s if len(self._ids) > 2 else 0.0
        for slot, began, ends_at, choice in self._events("slow", every_s, SLOW_LEADER_S, at, 0.2):
            leader, *followers = self._adjacent_brokers(choice, count=3)
            lag = round((at - began) * RECORDS_PER_S / 2)
            groups = [followers] if slot % 2 else [[follower] for follower in followers]
            for number, group in enumerate(groups):
                out_of_sync = tuple(group) if at < ends_at else ()
                name = f"slow{slot}.{number}"
                yield BackgroundPartition(name, (leader, *group), out_of_sync, lag=lag)

    def _reassignments(self, at: float) -> Iterator[BackgroundPartition]:
        every_s = self._load.reassignment_every_s if len(self._ids) > 3 else 0.0
        for slot, _, ends_at, choice in self._events("move", every_s, REASSIGNMENT_S, at):
            *staying, removed, added = assigned = self._adjacent_brokers(choice, count=4)
            if at < ends_at:
                yield BackgroundPartition(
                    f"move{slot}",
                    assigned,
                    out_of_sync=(added,),
                    adding=(added,),
                    removing=(removed,),
                )
            else:
                yield BackgroundPartition(f"move{slot}", (*staying, added))

    def _new_topics(self, at: float) -> Iterator[BackgroundPartition]:
        duration_range_s = (NEW_TOPIC_S, NEW_TOPIC_S)
        events = self._events("topic", self._load.new_topic_every_s, duration_range_s, at)
        for slot, _, ends_at, choice in events:
            if at < ends_at:
                yield BackgroundPartition(f"new{slot}", self._adjacent_brokers(choice, count=3))

    def _catch_ups(self, at: float) -> Iterator[BackgroundPartition]:
        load = self._load
        if not load.catch_up_s:
            return
        for index, broker in enumerate(self._brokers):
            registration_times = [jvm.registered_at for jvm in broker.jvms[1:] if jvm.registered_at]
            since = max((moment for moment in registration_times if moment <= at), default=None)
            if since is None and index == 0 and load.behind_at_first:
                since = self._world.created
            if since is None or at >= since + load.catch_up_s or index >= load.big_brokers:
                continue
            assigned = self._adjacent_brokers((index + 0.5) / len(self._ids), count=3)[::-1]
            lag = round(BACKLOG * (1 - (at - since) / load.catch_up_s))
            for number in range(BUSY_PARTITIONS):
                yield BackgroundPartition(
                    f"busy{broker.id}.{number}", assigned, out_of_sync=(broker.id,), lag=lag
                )
