"""What every source of metrics returns: one sample of one broker. Without a source, a broker counts
as running if its listener answers, a controller if it follows the quorum."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Protocol

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.model.broker import RUNNING, Metrics, MetricsReading, Refusal
from kafka_rolling_restart.model.membership import ListenerStatus


class MetricsSource(Protocol):
    """One broker's metrics. `read` never raises for an error of the network or the source.

    ``shows_process``: its samples include the JVM. Otherwise, the host is asked for the process.
    ``shows_metrics``: its samples show more than whether the node answers requests.
    """

    @property
    def shows_process(self) -> bool: ...

    @property
    def shows_metrics(self) -> bool: ...

    def read(self) -> MetricsReading: ...


# Asks nodes whether they answer requests, all at the same time, with a limit in s. Never raises.
Ask = Callable[[Collection[int], float], Mapping[int, ListenerStatus]]


@dataclass(frozen=True)
class NoMetrics:
    """Whether one node answers requests. ``timeout`` (s) limits the wait for its answer.

    Such answers are never cached. They do not show the process, which comes from the node's host,
    or partitions, which come from the cluster's metadata.
    """

    node_id: int
    ask: Ask
    clock: Clock
    timeout: float
    shows_process = False
    shows_metrics = False

    def read(self) -> MetricsReading:
        return read_all([self.node_id], self.ask, self.clock, self.timeout)[self.node_id]


def read_all(
    ids: Collection[int], ask: Ask, clock: Clock, timeout: float
) -> dict[int, MetricsReading]:
    """Ask many nodes at the same time whether they answer requests. Never raises."""
    asked_at = clock.now()
    answers = ask(ids, timeout)
    answered_at = clock.now()
    return {
        node_id: MetricsReading(
            asked_at,
            answered_at,
            metrics=Metrics(RUNNING) if answers[node_id].serves else None,
            reason=answers[node_id].reason,
            refusal=Refusal.NODE if answers[node_id].refused else None,
            source="its listener",
            advice="Check its log and advertised.listeners",
            shows_process=False,
            shows_metrics=False,
        )
        for node_id in ids
    }
