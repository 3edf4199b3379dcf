"""--watch-clients stops a roll that locks the clients out, and lets a good roll finish."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import Refused, RegistryUnavailable
from kafka_rolling_restart.model.traffic import ClientTraffic
from kafka_rolling_restart.roll.preflight import preflight
from tests.simulation.busy import BROKER, MIX, WORLDS
from tests.simulation.schedule import Weather
from tests.simulation.world import World
from tests.support.last_lines import ending_of

STALLED = "clients-stalled"
ALL_BROKERS = (1, 2, 3, 4)

each_world = pytest.mark.parametrize("name", WORLDS)


def make_world(name, **changes):
    schedule = replace(
        WORLDS[name],
        natures=(BROKER,) * len(ALL_BROKERS),
        limit=120.0,
        has_clients=True,
        watch_clients=True,
        elects_leaders=True,
    )
    return World(replace(schedule, **changes))


def stopped_ids(world):
    return [sent.server.id for sent in world.stops]


def client_traffic(world):
    return [world.roll.record(broker).client_traffic for broker in world.roll.plan]


def has_reported(world, code):
    return any(f"[{code}]" in line for line in world.lines.errors)


def assert_stalled(world, end):
    assert (end.status, ending_of(world.lines.lines).code) == (4, STALLED)


@each_world
@pytest.mark.parametrize(
    "changes",
    [{}, {"count": 5, "interval": 6.0}, {"plan_size": 1}],
    ids=["default rule", "short streak", "plan of one broker"],
)
def test_lockout_never_reaches_a_second_broker(name, changes):
    world = make_world(name, locked_out=ALL_BROKERS, **changes)
    assert_stalled(world, world.run())
    assert stopped_ids(world) == [1]
    assert client_traffic(world)[0] is ClientTraffic.STALLED


@each_world
def test_lockout_of_a_later_broker_stops_the_roll_there(name):
    world = make_world(name, locked_out=(2,))
    assert_stalled(world, world.run())
    assert stopped_ids(world) == [1, 2]
    assert client_traffic(world)[:2] == [ClientTraffic.RESUMED, ClientTraffic.STALLED]


@each_world
def test_without_elections_a_lockout_stops_at_most_one_broker_later(name):
    world = make_world(name, locked_out=ALL_BROKERS, elects_leaders=False)
    assert_stalled(world, world.run())
    assert stopped_ids(world) in ([1], [1, 2])


def test_without_the_option_a_lockout_goes_unnoticed():
    world = make_world("KRaft", locked_out=ALL_BROKERS, watch_clients=False, plan_size=2)
    assert world.run().status == 0
    assert stopped_ids(world) == [1, 2]


@each_world
@pytest.mark.parametrize("elects_leaders", [True, False], ids=["elections", "no elections"])
def test_good_roll_finishes_without_a_warning(name, elects_leaders):
    world = make_world(name, elects_leaders=elects_leaders, plan_size=2)
    assert (world.run().status, world.lines.errors) == (0, [])
    if elects_leaders:
        assert set(client_traffic(world)) == {ClientTraffic.RESUMED}


@each_world
def test_good_roll_of_a_busy_cluster_is_not_held(name):
    world = make_world(name, weather=MIX, isr_grace=60.0, plan_size=1)
    assert world.run().status == 0
    assert not has_reported(world, STALLED)


def test_option_is_refused_without_kafkas_protocol():
    world = make_world("ZooKeeper with JMXProxy", speaks_kafka=False)
    world.registry.lock_problem = lambda: None  # the simulated ZooKeeper has no transactions
    with pytest.raises(Refused):
        preflight(world.make_roll(), world.registry.controller(), lambda _node: ("stop", "start"))
    assert has_reported(world, "kafka-protocol-unavailable")


@pytest.mark.parametrize("is_paused", [True, False], ids=["paused", "down"])
def test_simulated_offsets_take_round_trips_and_need_a_running_broker(is_paused):
    world = make_world("KRaft", weather=Weather(round_trip=0.2))
    source = world.registry.offset_source()
    began = world.clock.now()
    assert source.high_watermarks(1, world.clients.logs, timeout=5.0)
    assert world.clock.now() - began >= 0.2
    broker = world.servers[0]
    if is_paused:
        broker.freeze(8.0)
    else:
        broker.die(broker.life)
    with pytest.raises(RegistryUnavailable):
        source.high_watermarks(1, world.clients.logs, timeout=5.0)
