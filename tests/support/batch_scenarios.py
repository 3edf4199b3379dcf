"""Helpers for simulated rolls that restart brokers in batches."""

from dataclasses import replace
from typing import Any

from tests.properties.promises import Story
from tests.simulation.schedule import ALL, KRAFT, Nature, Schedule
from tests.simulation.world import World
from tests.support.schedules import FOUR, SOUND


def on_one_machine(*natures: Nature, ends: str = ALL, **schedule: Any) -> Schedule:
    """Return a schedule whose first three brokers share a machine, on which a stop command ends all
    of them."""
    natures += (SOUND,) * (4 - len(natures))
    careless = [replace(one, stop=replace(one.stop, ends=ends)) for one in natures[:3]]
    natures = (*careless, *natures[3:])
    return replace(FOUR, natures=natures, registry=KRAFT, neighbours=3, **schedule)


def down_together(story: Story) -> list[list[int]]:
    batches: dict[int, list[int]] = {}
    for sent in story.world.stops:
        batches.setdefault(sent.batch, []).append(sent.server.id)
    return [sorted(batch) for batch in batches.values()]


def refuse_stops(world: World, broker: int, times: int = 1) -> None:
    """Let the connections to the host of a broker break right before a stop is sent."""
    world.machine_of(world.servers[broker - 1]).refused_stops = times
