"""The restart of one broker on a simulated cluster."""

from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import pairwise
from typing import Any

import pytest

from kafka_rolling_restart.errors import (
    no_blocker,
)
from kafka_rolling_restart.model.broker import MetricsReading
from kafka_rolling_restart.restart.start import Start
from kafka_rolling_restart.restart.stop import Stop, StopResult
from kafka_rolling_restart.roll.make_restart import restart_of
from tests.simulation.schedule import (
    KRAFT,
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    Schedule,
)
from tests.simulation.world import World
from tests.support.effort import effort
from tests.support.strict import StrictAttributes
from tests.support.worlds.schedules import HEALTHY_BROKER

BY_METRICS = "by its metrics"
BY_HOST = "by its host"
BY_HOST_WITH_EXPORTER = "by its host, with an exporter"
# The ways to identify a broker's process.
IDENTIFICATIONS: dict[str, dict[str, Any]] = {
    BY_METRICS: {},
    BY_HOST: {"registry": KRAFT},
    BY_HOST_WITH_EXPORTER: {"uses_exporters": True},
}
# Marks a test that needs a metrics source, for example because it uses stale cached metrics or a
# process that is not visible on its host.
ONLY_WITH_METRICS = pytest.mark.parametrize("make_restart", [BY_METRICS], indirect=True)
ONLY_WITHOUT_METRICS = pytest.mark.parametrize("make_restart", [BY_HOST], indirect=True)


class RestartHarness(StrictAttributes):
    """The restart of one broker, and the messages that it logged.

    ``identification`` is a key of `IDENTIFICATIONS`. ``brokers_on_host`` includes the restarted
    broker. The cluster has one more broker, on a machine of its own.
    """

    def __init__(
        self,
        identification: str,
        behaviour: BrokerBehaviour = HEALTHY_BROKER,
        *faults: Fault,
        time_limit_s: float = 120.0,
        brokers_on_host: int = 1,
    ) -> None:
        behaviours = (behaviour, *[HEALTHY_BROKER] * brokers_on_host)
        schedule = Schedule(
            brokers=behaviours,
            unhealthy_time_limit_s=time_limit_s,
            faults=faults,
            nodes_on_first_host=brokers_on_host,
        )
        self.world = World(replace(schedule, **IDENTIFICATIONS[identification]))
        self.clock = self.world.clock
        self.messages = self.world.console.lines
        self.server, self.other_server, *_ = self.world.servers
        self.machine = self.world.machine_of(self.server)
        self.host = self.world.hosts[0]
        self.roll = self.world.make_roll()
        self.broker = self.roll.brokers[1]
        # Faster polling would dominate the test's run time.
        self.roll.registry.poll_interval_s = 0.5
        self.restart = restart_of(self.roll, self.broker)
        self.clock.start_thread(self._send_heartbeats)

    def _send_heartbeats(self) -> None:
        while True:
            self.host.guard.send_heartbeat()
            self.clock.sleep(5)

    def stop(self, find_blocker: Any = no_blocker) -> StopResult:
        self.restart.prepare_stop()
        return Stop(self.restart).run(find_blocker)

    def start(self) -> None:
        Start(self.restart).run()

    def stop_and_start(self) -> None:
        self.stop()
        self.start()

    @property
    def warnings(self) -> list[str]:
        return [line for line in self.messages if " WARNING " in line]

    @property
    def codes(self) -> list[str]:
        return self.world.codes

    @property
    def start_times_s(self) -> list[float]:
        """When the start commands were sent, in seconds after the stop."""
        return [start.at - self.world.stops[0].at for start in self.world.starts]

    @property
    def retry_delays_s(self) -> list[float]:
        return [later - earlier for earlier, later in pairwise(self.start_times_s)]

    @property
    def since_stop_s(self) -> float:
        return self.clock.now() - self.world.stops[0].at


MakeRestart = Callable[..., RestartHarness]


@pytest.fixture(params=effort([BY_HOST], full=[BY_METRICS, BY_HOST]))
def make_restart(request: pytest.FixtureRequest) -> Iterator[MakeRestart]:
    """Yield a factory for harnesses, and shut their simulations down after the test."""
    harnesses: list[RestartHarness] = []

    def make_harness(*args: Any, **kwargs: Any) -> RestartHarness:
        harnesses.append(RestartHarness(request.param, *args, **kwargs))
        return harnesses[-1]

    yield make_harness
    for harness in harnesses:
        harness.world.exit_tool()


def broker_with_stop(**command_fields: Any) -> BrokerBehaviour:
    return BrokerBehaviour(stop=CommandBehaviour(**{"exits_after_s": 3.0, **command_fields}))


def broker_with_starts(*start_attempts: CommandBehaviour, **broker_fields: Any) -> BrokerBehaviour:
    return BrokerBehaviour(start_attempts=start_attempts, **broker_fields)


def patch_readings(
    harness: RestartHarness, change: Callable[[MetricsReading], MetricsReading]
) -> None:
    """Apply ``change`` to every later reading of the broker's metrics."""
    source: Any = harness.world.proxies[0]
    read = source.read
    source.read = lambda: change(read())
