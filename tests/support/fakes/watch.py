"""A cluster watch with a fake registry and a fake metrics source."""

from collections.abc import Collection
from typing import Any

from kafka_rolling_restart.cluster.watch import ClusterWatch
from kafka_rolling_restart.model.broker import Broker, Jvm, MetricsReading, Refusal
from kafka_rolling_restart.model.membership import Membership, Presence
from tests.simulation.clock import WorldClock
from tests.support.fakes.common import HEALTHY_METRICS, NoClusterState
from tests.support.strict import StrictAttributes

BROKER_1, BROKER_2, BROKER_3 = (Broker(node_id, f"n{node_id}") for node_id in (1, 2, 3))
HEALTHY_READING = MetricsReading(
    asked_at=0, answered_at=0, jvm=Jvm(start_ms=1, uptime_ms=1), metrics=HEALTHY_METRICS
)
PROXY_REFUSED = MetricsReading(
    asked_at=0, answered_at=0, reason="Connection refused", refusal=Refusal.SOURCE
)


class FakeMetricsSource(StrictAttributes):
    def __init__(self, reading: MetricsReading) -> None:
        self.reading = reading
        self.reads = 0
        self.shows_process = reading.shows_process
        self.shows_metrics = reading.shows_metrics

    def read(self) -> MetricsReading:
        self.reads += 1
        return self.reading


class FakeRegistry(NoClusterState):
    """A registry with these members. With None, ZooKeeper does not respond."""

    def __init__(self, members: Collection[int] | None = (1,)) -> None:
        self._members = members

    def observe(self, ids: Collection[int], timeout: float | None = None) -> dict[int, Membership]:
        if self._members is None:
            return dict.fromkeys(ids, Membership(Presence.UNKNOWN))
        present = Membership(Presence.PRESENT)
        absent = Membership(Presence.ABSENT)
        return {node_id: present if node_id in self._members else absent for node_id in ids}


def make_watch(
    source: FakeMetricsSource, registry: FakeRegistry | None = None, **options: Any
) -> ClusterWatch:
    return ClusterWatch(
        {1: BROKER_1}, registry or FakeRegistry(), {1: source}, WorldClock(), **options
    )
