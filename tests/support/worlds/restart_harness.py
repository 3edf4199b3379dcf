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
from kafka_rolling_restart.roll.batch.make_restart import restart_of
from tests.simulation.schedule import (
    KRAFT,
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    Schedule,
)
from tests.simulation.world import World
from tests.support.strict import StrictAttributes
from tests.support.worlds.schedules import HEALTHY_BROKER

BY_METRICS, BY_HOST, BY_HOST_WITH_EXPORTER = (
    "by its metrics",
    "by its host",
    "by its host beside its metrics",
)
# The ways to identify a broker's process.
IDENTIFICATIONS: dict[str, dict[str, Any]] = {
    BY_METRICS: {},
    BY_HOST: {"registry": KRAFT},
    BY_HOST_WITH_EXPORTER: {"uses_exporters": True},
}
# METERED is for behaviour that only metrics have: caching stale responses, or reporting a process
# that the host does not show.
ONLY_WITH_METRICS = pytest.mark.parametrize("make_restart", [BY_METRICS], indirect=True)
ONLY_WITHOUT_METRICS = pytest.mark.parametrize("make_restart", [BY_HOST], indirect=True)


class RestartHarness(StrictAttributes):
    """The restart of one broker, and the messages that it logged.

    ``together`` is how many brokers share its machine. One more broker has a machine of its own.
    Fault times are in seconds after the first stop.
    """

    def __init__(
        self,
        kind: str,
        nature: BrokerBehaviour = HEALTHY_BROKER,
        *faults: Fault,
        limit: float = 120.0,
        together: int = 1,
    ) -> None:
        natures = (nature, *[BrokerBehaviour()] * together)
        schedule = Schedule(
            natures, unhealthy_time_limit_s=limit, faults=faults, nodes_on_first_host=together
        )
        self.world = World(replace(schedule, **IDENTIFICATIONS[kind]))
        self.clock, self.messages = self.world.clock, self.world.console.lines
        self.server, self.other_server, *_ = self.world.servers
        self.machine, self.host = self.world.machine_of(self.server), self.world.hosts[0]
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
        return [one.at - self.world.stops[0].at for one in self.world.starts]

    @property
    def retry_delays_s(self) -> list[float]:
        return [one - before for before, one in pairwise(self.start_times_s)]

    @property
    def since_stop_s(self) -> float:
        return self.clock.now() - self.world.stops[0].at


MakeRestart = Callable[..., RestartHarness]


@pytest.fixture(params=[BY_METRICS, BY_HOST])
def make_restart(request: pytest.FixtureRequest) -> Iterator[MakeRestart]:
    made: list[RestartHarness] = []

    def make_one(*values: Any, **more: Any) -> RestartHarness:
        made.append(RestartHarness(request.param, *values, **more))
        return made[-1]

    yield make_one
    for scene in made:
        scene.world.exit_tool()


def broker_with_stop(**deed: Any) -> BrokerBehaviour:
    return BrokerBehaviour(stop=CommandBehaviour(**{"exits_after_s": 3.0, **deed}))


def broker_with_starts(*deeds: CommandBehaviour, **nature: Any) -> BrokerBehaviour:
    return BrokerBehaviour(start_attempts=deeds, **nature)


def patch_readings(
    scene: RestartHarness, change: Callable[[MetricsReading], MetricsReading]
) -> None:
    """Apply ``change`` to every later reading of the broker's metrics."""
    source: Any = scene.world.proxies[0]
    read = source.read
    source.read = lambda: change(read())
