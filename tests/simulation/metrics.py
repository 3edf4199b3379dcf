"""The brokers' metrics, as served by JMXProxy or the Prometheus exporter."""

from dataclasses import replace
from typing import TYPE_CHECKING

from kafka_rolling_restart.model.broker import Jvm, Metrics, MetricsReading, Refusal
from tests.simulation.clock import REQUEST_TIMEOUT_S
from tests.simulation.servers import Server
from tests.support.strict import StrictAttributes

if TYPE_CHECKING:
    from tests.simulation.world import World

PROXY_TRIPS = 8  # a new connection, emptying the cache, and one request for each attribute


class Proxy(StrictAttributes):
    """The JMXProxy of one broker."""

    shows_process = shows_metrics = True

    def __init__(self, world: "World", server: Server) -> None:
        self._world, self._clock, self._server = world, world.clock, server
        self.stale_until = self.garbage_until = self.down_until = 0.0
        self._kept: MetricsReading | None = None
        self._told: MetricsReading | None = None  # the sample that the last health check received
        self.read_at = 0.0
        self.fresh_responses = (
            0  # how many fresh samples the health checks received since the last stop
        )

    def read(self) -> MetricsReading:
        asked_at = self._clock.now()
        self._world.requests.append((asked_at, self._server.id, "metrics"))
        self._clock.sleep(self._duration / 2)
        if pause := self._world.background.pause(self._server.id, self._clock.now()):
            self._clock.sleep(pause[1] - self._clock.now())
        reading = self._answer(asked_at)
        self._clock.sleep(self._duration / 2)
        if self._world.is_checking:
            self.fresh_responses += self._kept is not None and self._kept is not self._told
            self._told = self._kept
        return reading

    @property
    def is_faulty(self) -> bool:
        return max(self.stale_until, self.garbage_until, self.down_until) > self._clock.now()

    @property
    def _duration(self) -> float:
        if self._server.frozen:
            return REQUEST_TIMEOUT_S
        return (
            self._server.behaviour.response_time_s
            + PROXY_TRIPS * self._world.schedule.background_load.round_trip_s
        )

    def _answer(self, asked_at: float) -> MetricsReading:
        now = self.read_at = self._clock.now()
        if self.down_until > now:
            why = "Connection refused"
            return MetricsReading(asked_at, now, reason=why, refusal=Refusal.SOURCE)
        if self.garbage_until > now:
            return MetricsReading(asked_at, now, reason="not JSON")
        cache = self._server.behaviour.metrics_cache_s
        keeps = self.stale_until > now or (
            cache is not None and self._kept and now - self._kept.answered_at < cache
        )
        if self._kept is None or not keeps:
            self._kept = self._sample(asked_at)
        kept = self._kept
        if kept.jvm is None:
            self._kept = None  # failures are not cached
        note = "kept" if cache else ""
        return replace(
            kept, asked_at=asked_at, answered_at=now, max_age=cache or 0.0, age_note=note
        )

    def _sample(self, asked_at: float) -> MetricsReading:
        now, server = self._clock.now(), self._server
        life = server.jvm
        if server.frozen:
            return MetricsReading(asked_at, now, reason="did not answer")
        if not life.is_responding:
            return MetricsReading(asked_at, now, reason="404", refusal=Refusal.NODE)
        jvm = Jvm(life.start_ms, round((now - life.started_at) * 1000), life.pid)
        if life.state is None:
            return MetricsReading(asked_at, now, jvm=jvm, reason="no BrokerState yet")
        return MetricsReading(asked_at, now, jvm=jvm, metrics=self._metrics(life.state))

    def _metrics(self, state: int) -> Metrics:
        behind, world, server = 0, self._world, self._server
        if state == 3:
            in_sync = world.metadata.at(self._clock.time).in_sync
            behind = len(world.servers) - len(in_sync | {server.id})
            for extra in world.background.at(self._clock.time):
                # Kafka's metric leaves out the replicas that a reassignment adds
                if (
                    extra.out_of_sync
                    and not extra.adding
                    and extra.isr(in_sync)[:1] == (server.id,)
                ):
                    behind += 1
        return Metrics(state, behind, 0, int(self._world.controller is self._server))


class Exporter(Proxy):
    """The Prometheus exporter of one broker.

    It does not identify the process. A stale response is reported as stale, because no two real
    scrapes are identical.
    """

    shows_process = False

    def _answer(self, asked_at: float) -> MetricsReading:
        before = self._kept
        found = replace(super()._answer(asked_at), jvm=None, shows_process=False)
        if found.metrics is not None and self._kept is before:
            return replace(found, metrics=None, reason="an old scrape")
        return found
