"""A cluster watch with a fake registry and a fake metrics source."""

from collections.abc import Collection
from typing import Any

from kafka_rolling_restart.cluster.watch import ClusterWatch
from kafka_rolling_restart.model.broker import Broker, Jvm, MetricsReading, Refusal
from kafka_rolling_restart.model.membership import Membership, Presence
from tests.simulation.clock import WorldClock
from tests.support.fakes import SOUND, NoClusterState
from tests.support.strict import StrictAttributes

ONE, TWO, THREE = (Broker(one, f"n{one}") for one in (1, 2, 3))
ANSWERS = MetricsReading(0, 0, jvm=Jvm(1, 1), metrics=SOUND)
NO_PROXY = MetricsReading(0, 0, reason="Connection refused", refusal=Refusal.SOURCE)


class Source(StrictAttributes):
    def __init__(self, reading: MetricsReading) -> None:
        self.reading, self.reads = reading, 0
        self.shows_process, self.shows_metrics = reading.shows_process, reading.shows_metrics

    def read(self) -> MetricsReading:
        self.reads += 1
        return self.reading


class Registry(NoClusterState):
    """A registry with these members. With None, ZooKeeper does not respond."""

    def __init__(self, members: Collection[int] | None = (1,)) -> None:
        self._members = members

    def observe(self, ids: Collection[int], timeout: float | None = None) -> dict[int, Membership]:
        if self._members is None:
            return dict.fromkeys(ids, Membership(Presence.UNKNOWN))
        there, gone = Membership(Presence.PRESENT), Membership(Presence.ABSENT)
        return {one: there if one in self._members else gone for one in ids}


def watching(source: Source, registry: Registry | None = None, **more: Any) -> ClusterWatch:
    return ClusterWatch({1: ONE}, registry or Registry(), {1: source}, WorldClock(), **more)
