"""Helpers for simulated rolls that restart brokers in batches."""

from dataclasses import replace
from typing import Any

from tests.properties.invariants import SimulatedRun
from tests.simulation.schedule import ALL_NODES, KRAFT, BrokerBehaviour, Schedule
from tests.simulation.world import World
from tests.support.worlds.schedules import FOUR_BROKERS_IN_PAIRS, HEALTHY_BROKER


def on_one_machine(
    *behaviours: BrokerBehaviour, stops_nodes: str = ALL_NODES, **overrides: Any
) -> Schedule:
    """Return a schedule whose first three brokers share a machine.

    By default, a stop command on that machine stops all three.
    """
    behaviours += (HEALTHY_BROKER,) * (4 - len(behaviours))
    on_shared_machine = [
        replace(behaviour, stop=replace(behaviour.stop, stops_nodes=stops_nodes))
        for behaviour in behaviours[:3]
    ]
    behaviours = (*on_shared_machine, *behaviours[3:])
    return replace(
        FOUR_BROKERS_IN_PAIRS,
        brokers=behaviours,
        registry=KRAFT,
        nodes_on_first_host=3,
        **overrides,
    )


def stopped_batches(run: SimulatedRun) -> list[list[int]]:
    """Return the sorted ids of the brokers that were stopped in each batch."""
    batches: dict[int, list[int]] = {}
    for stop in run.world.stops:
        batches.setdefault(stop.batch, []).append(stop.server.id)
    return [sorted(batch) for batch in batches.values()]


def refuse_stops(world: World, broker_id: int, times: int = 1) -> None:
    """Break the connection to a broker's host right before a stop command is sent."""
    world.machine_of(world.servers[broker_id - 1]).refused_stops = times
