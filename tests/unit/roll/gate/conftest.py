from dataclasses import replace

import pytest

from kafka_rolling_restart.roll.lease import Lease
from tests.simulation.world import World
from tests.support.worlds.schedules import SIX_BROKERS_THREE_VOTERS


@pytest.fixture
def roll():
    """A roll that holds the lock, with --unhealthy-time-limit 60. Broker 1 is the controller,
    and no two brokers share a partition."""
    world = World(replace(SIX_BROKERS_THREE_VOTERS, replication_factor=1, max_unavailable=3))
    world.roll = roll = world.make_roll()
    roll.lease = Lease(world.lock, held_at=roll.clock.now())
    yield roll
    world.exit_tool()
