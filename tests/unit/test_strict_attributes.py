"""The simulation and the fakes reject a misspelled attribute.

Otherwise, a test with a typo could pass without injecting its fault.
"""

import pytest

from tests.simulation.schedule import Schedule
from tests.simulation.world import World
from tests.support.fakes.kafka import FakeState
from tests.support.fakes.shell import FakeShell


def test_undeclared_attribute_is_rejected():
    world = World(Schedule())
    server = world.servers[0]
    parts = [world, world.clock, world.registry, world.machines[0], server, server.jvm]
    for part in [*parts, FakeState(), FakeShell()]:
        with pytest.raises(AttributeError, match="misspelled"):
            part.misspelled = True
