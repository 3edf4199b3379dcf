"""The brokers' metrics, as served by JMXProxy or the Prometheus exporter."""

from dataclasses import replace
from typing import TYPE_CHECKING

from kafka_rolling_restart.model.broker import Jvm, Metrics, MetricsReading, Refusal
from tests.simulation.clock import REQUEST_TIMEOUT_S
from tests.simulation.servers import RUNNING, Server
from tests.support.strict import StrictAttributes

if TYPE_CHECKING:
    from tests.simulation.world import World

PROXY_TRIPS = 8  # a new connection, emptying the cache, and one request for each attribute


class Proxy(StrictAttributes):
    """The JMXProxy of one broker."""

    shows_process = True
    shows_metrics = True

    def __init__(self, world: "World", server: Server) -> None:
        self._world = world
        self._clock = world.clock
        self._server = server
        self.stale_until = 0.0
        self.garbage_until = 0.0
        self.down_until = 0.0
        self._cached: MetricsReading | None = None
        # The sample that the last health check received.
        self._last_checked: MetricsReading | None = None
        self.read_at = 0.0
        # How many fresh samples the health checks received since the last stop.
        self.fresh_responses = 0

    def read(self) -> MetricsReading:
        asked_at = self._clock.now()
        self._world.requests.append((asked_at, self._server.id, "metrics"))
        self._clock.sleep(self._duration_s / 2)
        if pause := self._world.background.pause(self._server.id, self._clock.now()):
            self._clock.sleep(pause[1] - self._clock.now())
        reading = self._respond(asked_at)
        self._clock.sleep(self._duration_s / 2)
        if self._world.is_checking:
            if self._cached is not None and self._cached is not self._last_checked:
                self.fresh_responses += 1
            self._last_checked = self._cached
        return reading

    @property
    def is_faulty(self) -> bool:
        return max(self.stale_until, self.garbage_until, self.down_until) > self._clock.now()

    @property
    def _duration_s(self) -> float:
        if self._server.frozen:
            return REQUEST_TIMEOUT_S
        return (
            self._server.behaviour.response_time_s
            + PROXY_TRIPS * self._world.schedule.background_load.round_trip_s
        )

    def _respond(self, asked_at: float) -> MetricsReading:
        now = self.read_at = self._clock.now()
        if self.down_until > now:
            reason = "Connection refused"
            return MetricsReading(asked_at, now, reason=reason, refusal=Refusal.SOURCE)
        if self.garbage_until > now:
            return MetricsReading(asked_at, now, reason="not JSON")
        cache_s = self._server.behaviour.metrics_cache_s
        is_cache_valid = (
            cache_s is not None and self._cached and now - self._cached.answered_at < cache_s
        )
        uses_cache = self.stale_until > now or is_cache_valid
        if self._cached is None or not uses_cache:
            self._cached = self._sample(asked_at)
        reading = self._cached
        if reading.jvm is None:
            self._cached = None  # failures are not cached
        age_note = "kept" if cache_s else ""
        return replace(
            reading, asked_at=asked_at, answered_at=now, max_age=cache_s or 0.0, age_note=age_note
        )

    def _sample(self, asked_at: float) -> MetricsReading:
        now = self._clock.now()
        server = self._server
        jvm = server.jvm
        if server.frozen:
            return MetricsReading(asked_at, now, reason="did not answer")
        if not jvm.is_responding:
            return MetricsReading(asked_at, now, reason="404", refusal=Refusal.NODE)
        reported_jvm = Jvm(jvm.start_ms, round((now - jvm.started_at) * 1000), jvm.pid)
        if jvm.state is None:
            return MetricsReading(asked_at, now, jvm=reported_jvm, reason="no BrokerState yet")
        return MetricsReading(asked_at, now, jvm=reported_jvm, metrics=self._metrics(jvm.state))

    def _metrics(self, state: int) -> Metrics:
        under_replicated = 0
        world = self._world
        server = self._server
        if state == RUNNING:
            in_sync = world.metadata.at(self._clock.time).in_sync
            under_replicated = len(world.servers) - len(in_sync | {server.id})
            for partition in world.background.at(self._clock.time):
                # Kafka does not count a partition as under-replicated just because a reassignment
                # is adding a replica to it.
                if not partition.out_of_sync or partition.adding:
                    continue
                is_leader = partition.isr(in_sync)[:1] == (server.id,)
                if is_leader:
                    under_replicated += 1
        is_controller = world.controller is server
        return Metrics(
            state,
            under_replicated,
            offline_partitions=world.ensemble.stuck_partitions if is_controller else 0,
            active_controllers=1 if is_controller else 0,
        )


class Exporter(Proxy):
    """The Prometheus exporter of one broker.

    Its metrics do not identify the broker's process. Two real scrapes are never identical, so the
    tool can recognize a cached response. This class therefore reports a cached response as stale.
    """

    shows_process = False

    def _respond(self, asked_at: float) -> MetricsReading:
        previous = self._cached
        reading = replace(super()._respond(asked_at), jvm=None, shows_process=False)
        if reading.metrics is not None and self._cached is previous:
            return replace(reading, metrics=None, reason="an old scrape")
        return reading
