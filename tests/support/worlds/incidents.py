"""Worlds whose next run meets an outage that lasts."""

from dataclasses import replace

from tests.simulation.background_load import BackgroundPartition, CutOffPartition
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import BrokerBehaviour, CommandBehaviour, Schedule, every_attempt
from tests.simulation.world import World
from tests.support.worlds.file_world import was_restarted
from tests.support.worlds.schedules import HEALTHY_BROKER

THREE = Schedule(brokers=(HEALTHY_BROKER,) * 3, has_usable_listener=True)
SHORT_RUN = ("--check-count=5", "--check-interval=6", "--unhealthy-time-limit=60")
LONGER_LIMIT = "--unhealthy-time-limit=120"
NO_START = BrokerBehaviour(start_attempts=every_attempt(CommandBehaviour(takes_effect=False)))


class LeaderlessPartition(BackgroundPartition):
    def isr(self, _in_sync):
        return ()


def add_partition(world, partition, exists_at):
    """Add a partition that exists whenever ``exists_at(moment)`` is true."""
    others = world.background.at
    world.background.at = lambda moment: [*others(moment), *[partition] * exists_at(moment)]


def create_topic(world, leader_id):
    """Create a topic now. Its partition has a full ISR, whether or not anyone can fetch from it."""
    created_at = world.clock.now()
    followers = [node_id for node_id in (1, 2, 3) if node_id != leader_id]
    partition = BackgroundPartition(f"new{created_at:.0f}", (leader_id, *followers))
    add_partition(world, partition, lambda moment: moment >= created_at)


def _after_restart_of_broker_3(partition):
    world = CliWorld(THREE)
    world.arguments = ("--broker-ids=3,2", LONGER_LIMIT)
    jvms = world.servers[2].jvms
    add_partition(
        world, partition, lambda moment: len(jvms) > 1 and moment > jvms[1].started_at + 20
    )
    return world


def isolation_world():
    """Broker 3 loses its followers 20 s after its restart."""
    return _after_restart_of_broker_3(CutOffPartition("t", (3, 1, 2), out_of_sync=(1, 2)))


def offline_world():
    return _after_restart_of_broker_3(LeaderlessPartition("t", (1, 2)))


def lockout_world():
    """Broker 1 locks its clients out after its restart."""
    world = CliWorld(replace(THREE, has_clients=True, locked_out=(1,)))
    world.arguments = (*SHORT_RUN, "--watch-clients", "--broker-ids=1,2,3")
    return world


def resigned_controller_world():
    """No restarted broker gets metadata, but the ISRs and metrics look healthy."""
    world = World(replace(THREE, unhealthy_time_limit_s=120))
    client = world.registry._kafka.client

    def has_metadata(address, timeout):
        with client.open(address, timeout) as node:
            return not was_restarted(node)

    client.has_metadata = has_metadata
    return world


def left_down_world(brokers=3):
    """An earlier run has left broker 1 down."""
    world = CliWorld(replace(THREE, brokers=(NO_START, *[HEALTHY_BROKER] * (brokers - 1))))
    assert world.run_cli(*SHORT_RUN, "--broker-ids=1").exit_code == 5
    world.registry.other_run = ""
    world.arguments = (*SHORT_RUN, "--broker-ids=2")
    return world
