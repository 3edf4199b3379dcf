"""A broker that advertises another address after its restart."""

import pytest

from kafka_rolling_restart.errors import ExitStatus
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import BrokerBehaviour, Schedule
from tests.simulation.world import World
from tests.support.worlds.schedules import HEALTHY_BROKER

ADDRESSES = "now advertises localhost:9001 instead of n1:9001"


def schedule_with(**behaviour):
    brokers = (BrokerBehaviour(**behaviour), HEALTHY_BROKER, HEALTHY_BROKER)
    return Schedule(brokers=brokers, plan_size=1, has_usable_listener=True)


def test_both_addresses_are_named_once_while_waiting_and_in_the_last_message():
    world = CliWorld(schedule_with(new_advertised_host="localhost"))
    world.is_quiet = True

    result = world.run_cli("--check-count=1", "--unhealthy-time-limit=150")

    assert result.exit_code == ExitStatus.BROKER_DOWN
    assert world.ending.code == "broker-still-starting"
    assert ADDRESSES in world.ending.message
    assert "Its log says" not in world.ending.message
    assert "wait until it is back" not in world.output
    (warning,) = [line for line in world.console.lines if "[not-serving]" in line]
    assert warning == world.console.lines[0]  # --quiet holds back all but urgent warnings
    assert ADDRESSES in warning
    assert warning.index("correct") < warning.index("kafka stop") < warning.index("kafka start")


def test_errors_in_the_log_are_quoted_with_the_addresses():
    world = CliWorld(schedule_with(new_advertised_host="localhost"))
    error = "java.net.BindException: Address already in use"
    world.machines[0]._log = lambda *_query: ["source journal", f"log {error}"]

    world.run_cli("--check-count=1", "--unhealthy-time-limit=40")

    addresses, _, log = world.ending.message.partition("Its log says")
    assert ADDRESSES in addresses
    assert "Address already in use" in log


@pytest.mark.parametrize(
    ("behaviour", "code"),
    [
        ({"new_advertised_host": "renamed", "running_after_s": 5}, "done"),
        ({"new_advertised_host": "localhost", "registers_after_s": 900}, "broker-still-starting"),
        ({"running_after_s": 900}, "broker-still-starting"),
    ],
    ids=["responds there", "has not rejoined", "same address"],
)
def test_address_is_not_blamed_for_a_slow_start(behaviour, code):
    world = CliWorld(schedule_with(**behaviour))
    world.run_cli("--check-count=1", "--unhealthy-time-limit=40", "--broker-ids=1")

    assert world.ending.code == code
    assert "advertises" not in world.output


def test_address_is_not_blamed_for_metrics_that_show_a_slow_start():
    world = World(schedule_with(new_advertised_host="renamed", running_after_s=30))

    assert world.run().exit_code == 0
    assert world.registry.observe([1])[1].address == "renamed:9001"
    assert "advertises" not in world.output
