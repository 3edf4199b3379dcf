"""A cluster watch with a fake registry and a fake metrics source."""

from collections.abc import Collection
from typing import Any

from kafka_rolling_restart.model.broker import Broker, Jvm, Sample
from kafka_rolling_restart.model.observation import Observation, Presence
from kafka_rolling_restart.roll.watch.cluster_watch import ClusterWatch
from tests.simulation.clock import WorldClock
from tests.support.fakes import SOUND, NoClusterState

ONE, TWO, THREE = (Broker(one, f"n{one}") for one in (1, 2, 3))
ANSWERS = Sample(0, 0, jvm=Jvm(1, 1), metrics=SOUND)
NO_PROXY = Sample(0, 0, reason="Connection refused", silent=True, source_is_down=True)


class Source:
    def __init__(self, reading: Sample) -> None:
        self.reading, self.reads = reading, 0
        self.shows_process, self.shows_metrics = reading.shows_process, reading.shows_metrics

    def read(self) -> Sample:
        self.reads += 1
        return self.reading


class Registry(NoClusterState):
    """Registrations, or a ZooKeeper that does not answer."""

    def __init__(self, members: Collection[int] | None = (1,)) -> None:
        self._members = members

    def observe(self, ids: Collection[int], timeout: float | None = None) -> dict[int, Observation]:
        if self._members is None:
            return dict.fromkeys(ids, Observation(Presence.UNKNOWN))
        there, gone = Observation(Presence.PRESENT), Observation(Presence.ABSENT)
        return {one: there if one in self._members else gone for one in ids}


def watching(source: Source, registry: Registry | None = None, **more: Any) -> ClusterWatch:
    return ClusterWatch({1: ONE}, registry or Registry(), {1: source}, WorldClock(), **more)
