"""Reading the metrics of all brokers at the same time, with a time limit."""

import resource
from collections.abc import Mapping
from dataclasses import dataclass, replace

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.listeners import ReadMany
from kafka_rolling_restart.metrics.base import MetricsSource
from kafka_rolling_restart.model.broker import Broker, MetricsReading
from kafka_rolling_restart.parallel import CallTimedOut

MAX_READERS = 400  # brokers that are read at a time
GRACE_S = 0.5  # added to a timeout, so that a source can time out itself and report why


@dataclass(frozen=True)
class _OwnMetrics:
    """The metrics of one broker, and never those of another.

    While a broker is down, a load balancer in front of its metrics may lead to another broker.
    """

    broker_id: int
    source: MetricsSource
    owners: Mapping[tuple[int, str], int]  # broker IDs by a JVM's start time and name
    clock: Clock
    shows_process: bool  # see `MetricsSource`
    shows_metrics: bool  # see `MetricsSource`
    limit: float | None = None  # for a whole reading (s): a host may have many silent addresses

    def read(self) -> MetricsReading:
        asked_at = self.clock.now()
        try:
            if self.limit is None:
                reading = self.source.read()
            else:
                reading = self.clock.call_in_thread(self.source.read, self.limit + GRACE_S)
        except CallTimedOut:
            return _late(asked_at, self.clock.now(), self.limit, self)
        if reading.jvm is None or not reading.jvm.name:
            return reading
        owner = self.owners.get((reading.jvm.start_ms, reading.jvm.name), self.broker_id)
        if owner == self.broker_id:
            return reading
        text = f"{reading.source} reports the JVM of broker {owner} ({reading.jvm.name})"
        return replace(reading, jvm=None, metrics=None, reason=text, recovery=None)


class ClusterMetrics(dict[int, _OwnMetrics]):
    """The metrics of each broker by its id, and those of dedicated controllers.

    Reading all of them takes at most ``timeout`` s, however many do not answer.
    """

    def __init__(
        self,
        sources: Mapping[int, MetricsSource],
        controllers: Mapping[int, MetricsSource],
        owners: Mapping[tuple[int, str], int],
        clock: Clock,
        timeout: float | None,
        read_many: ReadMany | None,
    ) -> None:
        super().__init__()
        for node_id, source in sources.items():
            self[node_id] = _OwnMetrics(
                broker_id=node_id,
                source=source,
                owners=owners,
                clock=clock,
                shows_process=source.shows_process,
                shows_metrics=source.shows_metrics,
            )
        self.controllers = dict(controllers)
        self._clock = clock
        self._timeout = timeout
        self._read_many = read_many

    def source(self, broker: Broker) -> MetricsSource:
        """Return the metrics of one broker, with the time limit of reading all."""
        return replace(self[broker.id], limit=self._timeout)

    def read_all(
        self, answers: Mapping[int, MetricsReading] | None = None
    ) -> dict[int, MetricsReading]:
        """Read all. Nodes without metrics whose listeners have just given these ``answers`` are not
        asked again."""
        if self._read_many is None:
            return self.read(self)
        apart = {node_id: source for node_id, source in self.items() if source.shows_metrics}
        known = {
            node_id: answer for node_id, answer in (answers or {}).items() if node_id not in apart
        }
        together = [node_id for node_id in self if node_id not in apart and node_id not in known]
        return {**known, **self._read_many(together), **self.read(apart)}

    def drop_useless_controllers(self) -> dict[int, MetricsReading]:
        """Read the metrics of dedicated controllers. Return the readings that failed or are cached,
        and stop reading those controllers."""
        useless = {}
        for node_id, reading in self.read(self.controllers).items():
            if reading.metrics is None or reading.max_age > 0:
                useless[node_id] = reading
                del self.controllers[node_id]
        return useless

    def read(
        self, sources: Mapping[int, MetricsSource], timeout: float | None = None
    ) -> dict[int, MetricsReading]:
        """Read these sources, each on its own. A ``timeout`` replaces the usual one."""
        began = self._clock.now()
        limit = timeout or (None if self._timeout is None else self._timeout + GRACE_S)
        at_a_time = readers(resource.getrlimit(resource.RLIMIT_NOFILE)[0])
        calls = {node_id: source.read for node_id, source in sources.items()}
        readings = self._clock.in_parallel(calls, at_a_time, limit)
        now = self._clock.now()
        return {
            node_id: readings.get(node_id) or _late(began, now, self._timeout, source)
            for node_id, source in sources.items()
        }


def _late(
    asked_at: float, now: float, limit: float | None, source: MetricsSource
) -> MetricsReading:
    """Return the reading of a source that has timed out."""
    reason = f"timed out reading its metrics after {limit or 0:g} s (--metrics-timeout)"
    if not source.shows_metrics:
        reason = f"no response within {now - asked_at:.0f} s"
    return MetricsReading(
        asked_at,
        now,
        reason=reason,
        shows_process=source.shows_process,
        shows_metrics=source.shows_metrics,
    )


def readers(files: int) -> int:
    """Return how many brokers can be read at a time with this limit on open files. Each needs up to
    three: its connection, a name lookup, and the connection of an earlier reading that timed out.
    """
    return min(MAX_READERS, files // 3) if files > 0 else MAX_READERS
