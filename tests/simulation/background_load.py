"""The background activity of a busy cluster that has no fault.

It consists of brief ISR shrinks ("blips"), GC pauses, reassignments, topic churn and catch-up. Each
is a function of time, so it is only computed when the tool reads the cluster.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import lru_cache
from random import Random
from typing import TYPE_CHECKING

from kafka_rolling_restart.model.cluster_state import Partition, Replicas, Topic
from tests.support.strict import StrictAttributes

if TYPE_CHECKING:
    from tests.simulation.world import World

BLIP_S, GC_S, MOVE_S, STALL_S = (5.0, 15.0), (1.0, 4.0), (1.0, 5.0), (0.5, 3.0)
NEW_TOPIC_S = 20.0  # how long a short-lived topic exists
BUSY_PARTITIONS = 20  # per broker; they share a fetcher, so all catch up at the very end
RECORDS_PER_S, RECORD_SIZE, BACKLOG = 1000, 1000, 700_000  # per partition


@dataclass(frozen=True)
class BackgroundPartition:
    """A background partition, which is the only partition of its topic."""

    topic: str
    assigned: tuple[int, ...]
    out_of_sync: tuple[int, ...] = ()  # out of the ISR although their brokers are fine
    adding: tuple[int, ...] = ()
    removing: tuple[int, ...] = ()
    lag: int = 0  # how many records the replicas in ``out`` are behind

    @property
    def min_in_sync(self) -> int:
        return min(2, len(self.assigned) - len(self.removing) - 1)

    def isr(self, in_sync: frozenset[int]) -> tuple[int, ...]:
        return tuple(
            node for node in self.assigned if node in in_sync and node not in self.out_of_sync
        )

    def as_topic(self, in_sync: frozenset[int]) -> Topic:
        replicas = Replicas(tuple(sorted(self.assigned)), tuple(sorted(self.isr(in_sync))))
        return Topic(self.topic, (replicas,))

    def as_partition(self, in_sync: frozenset[int]) -> Partition:
        isr = self.isr(in_sync)
        return Partition(self.topic, 0, self.assigned, isr, isr[0] if isr else None)


@lru_cache(4096)
def _draw(seed: int, kind: str, slot: int) -> tuple[float, float, float]:
    random = Random(f"{seed} {kind} {slot}")
    return random.random(), random.random(), random.random()


@lru_cache(4096)
def _pause(seed: int, node_id: int, slot: int, every: float) -> tuple[float, float]:
    when, length, _ = _draw(seed, f"gc {node_id}", slot)
    began = slot * every + when * (every - GC_S[1])
    return began, began + GC_S[0] + length * (GC_S[1] - GC_S[0])


class Background(StrictAttributes):
    def __init__(self, world: "World") -> None:
        self._world, self._weather = world, world.schedule.background_load
        self._brokers = [server for server in world.servers if server.is_broker]
        self._ids = tuple(server.id for server in self._brokers)
        self._is_calm = self._weather == type(self._weather)()
        self._last: tuple[float, list[BackgroundPartition]] = (-1.0, [])

    def _events(
        self, kind: str, every: float, lasts: tuple[float, float], at: float, spread: float = 1.0
    ) -> Iterator[tuple[int, float, float, float]]:
        """Yield the events that began recently. There is one in each slot of ``every`` seconds.

        Each event is a tuple of its slot, its start and end times, and a random number.
        """
        for slot in (int(at // every) - 1, int(at // every)) if every else ():
            when, length, choice = _draw(self._weather.seed, kind, slot)
            began = (slot + when * spread) * every
            if began <= at:
                yield slot, began, began + lasts[0] + length * (lasts[1] - lasts[0]), choice

    def _ring(self, choice: float, count: int) -> tuple[int, ...]:
        first, size = int(choice * len(self._ids)), len(self._ids)
        return tuple(self._ids[(first + step) % size] for step in range(min(count, size)))

    def pause(self, node_id: int, at: float) -> tuple[float, float] | None:
        """Return the start and end of the GC pause that a broker is in at this time, if any."""
        every = self._weather.gc_pause_every_s
        if not every or node_id > len(self._ids):
            return None
        began, end = _pause(self._weather.seed, node_id, int(at // every), every)
        return (began, end) if began <= at < end else None

    def stall_tool(self) -> None:
        """Suspend the tool's process now and then, as on an overloaded jump host."""
        clock, every = self._world.clock, self._weather.tool_stall_every_s
        if every and not self._world.faults_disabled:
            when, length, _ = _draw(self._weather.seed, "stall", int(clock.time))
            seconds = STALL_S[0] + length * (STALL_S[1] - STALL_S[0])
            clock.call_later(seconds + 2 * when * every, self.stall_tool)
            if self._world.checks:
                clock.suspend_tool(seconds)

    def at(self, moment: float) -> list[BackgroundPartition]:
        if self._is_calm:
            return []
        if self._last[0] != moment:
            # on a real cluster, each broker shares partitions with every other
            everywhere = BackgroundPartition("everywhere", self._ids)
            others = (*self._blips(moment), *self._moves(moment), *self._catch_ups(moment))
            self._last = moment, [everywhere, *others, *self._new_topics(moment)]
        return self._last[1]

    def _blips(self, at: float) -> Iterator[BackgroundPartition]:
        weather = self._weather
        if weather.same_partition:
            assigned = self._ring(_draw(weather.seed, "hot", 0)[0], 3)
            events = self._events("blip", weather.isr_blip_every_s, BLIP_S, at, spread=0.2)
            is_out = any(at < end for _, _, end, _ in events)
            yield BackgroundPartition("hot", assigned, assigned[-1:] if is_out else ())
            return
        for slot, _, end, choice in self._events("blip", weather.isr_blip_every_s, BLIP_S, at):
            assigned = self._ring(choice, 3)
            yield BackgroundPartition(f"blip{slot}", assigned, assigned[-1:] if at < end else ())

    def _moves(self, at: float) -> Iterator[BackgroundPartition]:
        every = self._weather.reassignment_every_s if len(self._ids) > 3 else 0.0
        for slot, _, end, choice in self._events("move", every, MOVE_S, at):
            *staying, old, new = assigned = self._ring(choice, 4)
            if at < end:
                yield BackgroundPartition(f"move{slot}", assigned, (new,), (new,), (old,))
            else:
                yield BackgroundPartition(f"move{slot}", (*staying, new))

    def _new_topics(self, at: float) -> Iterator[BackgroundPartition]:
        lasts = (NEW_TOPIC_S, NEW_TOPIC_S)
        for slot, _, end, choice in self._events(
            "topic", self._weather.new_topic_every_s, lasts, at
        ):
            if at < end:
                yield BackgroundPartition(f"new{slot}", self._ring(choice, 3))

    def _catch_ups(self, at: float) -> Iterator[BackgroundPartition]:
        weather = self._weather
        for place, broker in enumerate(self._brokers if weather.catch_up_s else ()):
            joined = [life.registered_at for life in broker.jvms[1:] if life.registered_at]
            since = max((moment for moment in joined if moment <= at), default=None)
            if since is None and place == 0 and weather.behind_at_first:
                since = self._world.created
            if since is None or at >= since + weather.catch_up_s or place >= weather.big_brokers:
                continue
            assigned = self._ring((place + 0.5) / len(self._ids), 3)[::-1]
            lag = round(BACKLOG * (1 - (at - since) / weather.catch_up_s))
            for number in range(BUSY_PARTITIONS):
                yield BackgroundPartition(
                    f"busy{broker.id}.{number}", assigned, (broker.id,), lag=lag
                )
