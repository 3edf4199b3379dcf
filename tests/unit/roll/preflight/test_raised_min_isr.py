"""The plan of a roll whose properties files raise min.insync.replicas from 1."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import Refused
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import BrokerBehaviour, Schedule


def plan(*options, new_value, version="3.9.1"):
    """Run the preflight on brokers whose topic has two replicas. Return whether it refuses, and
    the lines about the change that --quiet prints."""
    world = CliWorld(Schedule(brokers=(BrokerBehaviour(),) * 3, replication_factor=2))
    world.file_of = lambda server: {"node.id": server.id, "min.insync.replicas": new_value}
    for server in world.servers:
        server.installed_version = version
    placement = world.registry.placement
    world.registry.placement = lambda *args: replace(
        placement(*args), inheriting_min_isr=frozenset({"topic"})
    )
    world.arguments = options
    world.is_quiet = True
    try:
        world.make_roll()
    except Refused:
        is_refused = True
    else:
        is_refused = False
    return is_refused, [line for line in world.console.errors if "[writes-refused]" in line]


@pytest.mark.parametrize(
    ("options", "is_refused"),
    [
        ("", False),
        ("--require-availability", True),
        ("--require-availability --broker-ids 1", False),
        ("--require-availability --roles all --broker-ids 1,4", False),  # node 4 is a controller
    ],
)
def test_topic_that_will_need_all_its_replicas_is_reported(options, is_refused):
    was_refused, (line,) = plan(*options.split(), new_value=2)

    assert was_refused is is_refused
    assert "raises min.insync.replicas from 1 to 2" in line


def test_permanent_harm_is_refused_even_for_one_broker():
    options = ("--require-availability", "--broker-ids", "1")
    is_refused, (line,) = plan(*options, new_value=3, version="2.8.2")

    assert is_refused
    assert "PERMANENTLY" in line


def test_unchanged_value_is_not_reported():
    assert plan("--require-availability", new_value=1) == (False, [])
