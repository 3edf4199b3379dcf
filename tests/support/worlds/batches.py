"""Helpers for simulated rolls that restart brokers in batches."""

from dataclasses import replace
from typing import Any

from tests.properties.invariants import SimulatedRun
from tests.simulation.schedule import ALL_NODES, KRAFT, BrokerBehaviour, Schedule
from tests.simulation.world import World
from tests.support.worlds.schedules import FOUR_BROKERS_IN_PAIRS, HEALTHY_BROKER


def on_one_machine(*natures: BrokerBehaviour, ends: str = ALL_NODES, **schedule: Any) -> Schedule:
    """Return a schedule whose first three brokers share a machine.

    By default, a stop command on that machine stops all three.
    """
    natures += (HEALTHY_BROKER,) * (4 - len(natures))
    careless = [replace(one, stop=replace(one.stop, stops_nodes=ends)) for one in natures[:3]]
    natures = (*careless, *natures[3:])
    return replace(
        FOUR_BROKERS_IN_PAIRS, brokers=natures, registry=KRAFT, nodes_on_first_host=3, **schedule
    )


def stopped_batches(story: SimulatedRun) -> list[list[int]]:
    batches: dict[int, list[int]] = {}
    for sent in story.world.stops:
        batches.setdefault(sent.batch, []).append(sent.server.id)
    return [sorted(batch) for batch in batches.values()]


def refuse_stops(world: World, broker: int, times: int = 1) -> None:
    """Break the connection to a broker's host right before a stop command is sent."""
    world.machine_of(world.servers[broker - 1]).refused_stops = times
