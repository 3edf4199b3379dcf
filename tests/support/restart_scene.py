"""The restart of one broker on a simulated cluster."""

import re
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

USUAL = BrokerBehaviour()
METRICS, HOST, BESIDE = "by its metrics", "by its host", "by its host beside its metrics"
# The ways to identify a broker's process.
KINDS: dict[str, dict[str, Any]] = {
    METRICS: {},
    HOST: {"registry": KRAFT},
    BESIDE: {"uses_exporters": True},
}
# METERED is for behaviour that only metrics have: caching stale responses, or reporting a process
# that the host does not show.
METERED = pytest.mark.parametrize("make", [METRICS], indirect=True)
HOSTED = pytest.mark.parametrize("make", [HOST], indirect=True)


class RestartScene(StrictAttributes):
    """The restart of one broker, and the messages that it logged.

    ``together`` is how many brokers share its machine. One more broker has a machine of its own.
    Fault times are in seconds after the first stop.
    """

    def __init__(
        self,
        kind: str,
        nature: BrokerBehaviour = USUAL,
        *faults: Fault,
        limit: float = 120.0,
        together: int = 1,
    ) -> None:
        natures = (nature, *[BrokerBehaviour()] * together)
        schedule = Schedule(
            natures, unhealthy_time_limit_s=limit, faults=faults, nodes_on_first_host=together
        )
        self.world = World(replace(schedule, **KINDS[kind]))
        self.clock, self.told = self.world.clock, self.world.lines.lines
        self.server, self.other, *_ = self.world.servers
        self.machine, self.host = self.world.machine_of(self.server), self.world.hosts[0]
        self.roll = self.world.make_roll()
        self.broker = self.roll.brokers[1]
        # Faster polling would dominate the test's run time.
        self.roll.registry.poll_interval_s = 0.5
        self.restart = restart_of(self.roll, self.broker)
        self.clock.start_thread(self._greet)

    def _greet(self) -> None:
        while True:
            self.host.guard.send_heartbeat()
            self.clock.sleep(5)

    def stop(self, find_blocker: Any = no_blocker) -> StopResult:
        self.restart.prepare_stop()
        return Stop(self.restart).run(find_blocker)

    def start(self) -> None:
        Start(self.restart).run()

    def whole(self) -> None:
        self.stop()
        self.start()

    @property
    def wrong(self) -> list[str]:
        return [line for line in self.told if " WARNING " in line]

    @property
    def codes(self) -> list[str]:
        return re.findall(r"\[([a-z-]+)\]\n", "".join(self.told))

    @property
    def starts(self) -> list[float]:
        """When the start commands were sent, in seconds after the stop."""
        return [one.at - self.world.stops[0].at for one in self.world.starts]

    @property
    def pauses(self) -> list[float]:
        return [one - before for before, one in pairwise(self.starts)]

    @property
    def since_stop(self) -> float:
        return self.clock.now() - self.world.stops[0].at


Make = Callable[..., RestartScene]


@pytest.fixture(params=[METRICS, HOST])
def make(request: pytest.FixtureRequest) -> Iterator[Make]:
    made: list[RestartScene] = []

    def make_one(*values: Any, **more: Any) -> RestartScene:
        made.append(RestartScene(request.param, *values, **more))
        return made[-1]

    yield make_one
    for scene in made:
        scene.world.leave()


def stops(**deed: Any) -> BrokerBehaviour:
    return BrokerBehaviour(stop=CommandBehaviour(**{"exits_after_s": 3.0, **deed}))


def starts(*deeds: CommandBehaviour, **nature: Any) -> BrokerBehaviour:
    return BrokerBehaviour(start_attempts=deeds, **nature)


def see(scene: RestartScene, change: Callable[[MetricsReading], MetricsReading]) -> None:
    """Apply ``change`` to every later reading of the broker's metrics."""
    source: Any = scene.world.proxies[0]
    read = source.read
    source.read = lambda: change(read())
