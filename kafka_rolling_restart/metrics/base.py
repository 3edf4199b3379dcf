"""The interface of a metrics source, and its replacement for a cluster without metrics.

Without a source, a broker is treated as running if its listener responds, and a controller if it
follows the quorum.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Protocol

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.model.broker import RUNNING, Metrics, MetricsReading, Refusal
from kafka_rolling_restart.model.membership import ListenerStatus


class MetricsSource(Protocol):
    """One broker's metrics. `read` never raises for an error of the network or the source."""

    @property
    def shows_process(self) -> bool:
        """Whether readings include the JVM. Otherwise, the host is queried for the process."""

    @property
    def shows_metrics(self) -> bool:
        """Whether readings show more than that the node responds to requests."""

    def read(self) -> MetricsReading: ...


# Checks in parallel whether nodes respond to requests, with a timeout in s. Never raises.
Ask = Callable[[Collection[int], float], Mapping[int, ListenerStatus]]


@dataclass(frozen=True)
class NoMetrics:
    """A source that only checks whether one node responds to requests.

    Its readings are never cached. They show neither the process, which comes from the node's host,
    nor partitions, which come from the cluster's metadata.
    """

    node_id: int
    ask: Ask
    clock: Clock
    timeout: float  # in s, for the node's response
    shows_process = False
    shows_metrics = False

    def read(self) -> MetricsReading:
        return read_all([self.node_id], self.ask, self.clock, self.timeout)[self.node_id]


def read_all(
    ids: Collection[int], ask: Ask, clock: Clock, timeout: float
) -> dict[int, MetricsReading]:
    """Check in parallel whether nodes respond to requests. Never raises."""
    asked_at = clock.now()
    statuses = ask(ids, timeout)
    answered_at = clock.now()
    return {
        node_id: MetricsReading(
            asked_at,
            answered_at,
            metrics=Metrics(RUNNING) if statuses[node_id].serves else None,
            reason=statuses[node_id].reason,
            refusal=Refusal.NODE if statuses[node_id].refused else None,
            source="its listener",
            advice=statuses[node_id].advice or "Check its log and advertised.listeners",
            shows_process=False,
            shows_metrics=False,
        )
        for node_id in ids
    }
