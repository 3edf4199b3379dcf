"""Rolls with the default health rule on a simulated cluster that is busy, but has no fault."""

from dataclasses import dataclass, replace
from typing import Any

from tests.simulation.records import End
from tests.simulation.schedule import KRAFT, Deed, Nature, Schedule, Weather
from tests.simulation.world import World

BROKER = Nature(
    unregisters=5.0, ends=5.0, answers=5.0, recovers=10.0, catches_up=30.0, stop=Deed(returns=11.0)
)
DEFAULTS = Schedule(copies=3, count=12, interval=10.0, limit=600.0)
WORLDS = {
    "KRaft": replace(DEFAULTS, registry=KRAFT),
    "ZooKeeper with JMXProxy": replace(DEFAULTS, speaks_kafka=True),
}


@dataclass(frozen=True)
class Condition:
    """A kind of background activity, and how much it may slow a roll down.

    ``limit`` is the maximum ratio of the roll's duration to that on an idle cluster. With 0, the
    ratio is only reported.
    """

    name: str
    weather: Weather = Weather()
    limit: float = 0.0
    isr_grace: float = 0.0

    @property
    def is_random(self) -> bool:
        """Whether the seed makes a difference."""
        weather = self.weather
        return bool(weather.blips_every or weather.gc_every or weather.moves_every)


BLIPS = Weather(blips_every=60.0)
FLAPPING = replace(BLIPS, same_partition=True)
MOVES = Weather(moves_every=10.0, churn_every=60.0, round_trip=0.03, decoding=0.7)
MIX = replace(MOVES, blips_every=60.0, gc_every=300.0, stalls_every=600.0)
CONDITIONS = (
    Condition("GC pauses", Weather(gc_every=60.0), 1.15),
    Condition("reassignments and topic churn", MOVES, 1.15),
    Condition("350 ms round trips", Weather(round_trip=0.35), 1.15),
    Condition("a 20-minute catch-up", Weather(catch_up=1200.0), 1.15),
    Condition("--isr-grace 60s: blips", BLIPS, 1.25, 60.0),
    Condition("--isr-grace 60s: one flapping partition", FLAPPING, 1.25, 60.0),
    Condition(
        "--isr-grace 60s: blips, 200 ms round trips", replace(BLIPS, round_trip=0.2), 1.25, 60.0
    ),
    Condition("--isr-grace 60s: the mix", MIX, 1.25, 60.0),
)


def roll(name: str, brokers: int, weather: Weather, **more: Any) -> tuple[World, End]:
    world = World(replace(WORLDS[name], natures=(BROKER,) * brokers, weather=weather, **more))
    return world, world.run()
