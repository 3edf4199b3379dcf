"""--watch-clients stops a roll that locks the clients out, and lets a good roll finish."""

from dataclasses import replace
from datetime import datetime, timedelta
from types import SimpleNamespace

import pytest

from kafka_rolling_restart.errors import Refused, RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.traffic import ClientTraffic
from kafka_rolling_restart.roll.marker import Lockout, read
from kafka_rolling_restart.roll.preflight import preflight
from tests.bench import holds
from tests.simulation.busy import BROKER, MIX, WORLDS
from tests.simulation.schedule import Weather
from tests.simulation.workloads import lagging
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


@pytest.mark.parametrize("seed", [1, 3])
def test_good_roll_under_a_mixed_workload_is_not_held(seed):
    world, end = holds.roll(seed, brokers=3)
    assert end.status == 0 and not has_reported(world, STALLED)


def test_lagging_group_neither_holds_nor_warns():
    world = make_world("KRaft", plan_size=2)
    group = world.clients.add_group("backfill", "orders", 5)
    group.work = lagging(group, world.clients.topics["orders"])
    assert (world.run().status, world.lines.errors) == (0, [])


def test_few_records_after_the_takeover_are_writes():
    world = make_world("KRaft", plan_size=1)
    world.clients._producers = ()
    logs = [log for name in ("a", "b") for log in world.clients.add_topic(name, 4)]
    led_since = []

    def work(second):
        for log in logs:
            is_on_restarted = log.leader == 1 and len(world.servers[0].lives) > 1
            led_since.extend([second] * is_on_restarted)
            if is_on_restarted and second - led_since[0] < 48:
                log.end += 3 * (second - led_since[0] == 24)
            else:
                log.end += second % 5 == 0

    world.clients.add_producer(SimpleNamespace(work=work))
    assert (world.run().status, world.lines.errors) == (0, [])


def test_hold_does_not_lapse_when_the_load_rises_elsewhere():
    world = make_world("KRaft", limit=300.0)
    logs = world.clients.add_topic("ledger", 4)

    def work(second):
        has_risen = world.stops and second > world.stops[0].at + 150
        for log in logs:
            if len(world.servers[(log.leader or 1) - 1].lives) == 1:
                log.end += 1400 if has_risen else 1000

    world.clients.add_producer(SimpleNamespace(work=work))
    assert_stalled(world, world.run())
    assert stopped_ids(world) == [1]


@pytest.mark.parametrize("seed", [1, 2])
def test_without_elections_the_broker_that_locks_consumers_out_is_blamed(seed):
    world = make_world("KRaft", elects_leaders=False, weather=Weather(seed=seed))
    for group in world.clients.groups.values():

        def work(second, group=group, work=group.work):
            if len(world.servers[0].lives) > 1:
                for log in (*group._logs, group.offsets_log):
                    log.is_reachable &= log.leader != 1  # the producers have already worked
            work(second)

        group.work = work
    world.run()
    assert ClientTraffic.STALLED not in client_traffic(world)[1:]


@pytest.mark.parametrize(("rebalances", "elects"), [("true", True), ("false", False)])
def test_elections_are_implied_unless_leaders_are_placed_by_hand(rebalances, elects):
    world = make_world("KRaft", elects_leaders=None, plan_size=1)
    world.settings_of = lambda _server: {"auto.leader.rebalance.enable": rebalances}
    assert world.run().status == 0
    assert world.roll.elects_leaders is elects


# A later run


def test_lockout_is_recorded_and_the_resume_command_repeats_its_broker():
    world = make_world("KRaft", locked_out=(2,))
    end = world.run()
    (lockout,) = read(world.registry.read_marker())
    assert (lockout.node.id, lockout.topics[0]) == (2, "orders") and lockout.usual_rates[0] > 0
    assert ending_of(world.lines.lines).commands == ("resume 2,3,4",) and end.status == 4


def later_run(is_fixed, plan=ALL_BROKERS, age=timedelta(), ignored=(), groups=(), **record):
    """Return a world without --watch-clients, in which an earlier run found broker 2 stalled."""
    world = make_world("KRaft", watch_clients=False, locked_out=() if is_fixed else ALL_BROKERS)
    broker = world.servers[1]
    broker.lives.insert(0, broker.life)  # it has been restarted
    world.clients.follow()
    make_roll = world.make_roll

    def with_lockout():
        roll = make_roll()
        at = datetime.now().astimezone() - age
        topics = () if groups else ("orders", "clicks")
        roll.marker = roll.marker.with_lockouts(
            [replace(Lockout(Broker(2, "n2"), at, "cron", topics, groups), **record)]
        )
        roll.settings = replace(roll.settings, ignore_clients=ignored)
        roll.choose(roll.brokers[node_id] for node_id in plan)
        return roll

    world.make_roll = with_lockout
    return world


@pytest.mark.parametrize("groups", [(), ("shipping", "analytics")], ids=["topics", "groups"])
def test_later_run_stops_only_the_stalled_broker(groups):
    world = later_run(is_fixed=False, groups=groups)
    assert_stalled(world, world.run())
    assert stopped_ids(world) == [2] and world.roll.marker.lockouts


def test_later_run_without_the_stalled_broker_stops_none():
    world = later_run(is_fixed=False, plan=(3, 4))
    assert (world.run().status, ending_of(world.lines.lines).code) == (3, STALLED)
    assert stopped_ids(world) == []


@pytest.mark.parametrize("groups", [(), ("shipping", "analytics")], ids=["topics", "groups"])
def test_later_run_finishes_after_the_fix_and_clears_the_record(groups):
    world = later_run(is_fixed=True, plan=(1, 2), groups=groups)
    assert world.run().status == 0
    assert stopped_ids(world) == [2, 1] and world.registry.read_marker() == ""


@pytest.mark.parametrize(
    "way_past", [{"ignored": ["orders", "cl*"]}, {"age": timedelta(days=4)}], ids=["ignored", "old"]
)
def test_ignored_or_old_lockout_does_not_hold_a_later_run(way_past):
    world = later_run(is_fixed=False, plan=(3,), **way_past)
    assert world.run().status == 0 and not world.roll.marker.lockouts


def test_trickle_of_writes_does_not_end_a_recorded_lockout():
    world = later_run(is_fixed=True, plan=(3,), topics=("ledger",), usual_rates=(100.0,))
    logs = world.clients.add_topic("ledger", 4)

    def work(_second):
        for log in logs:
            log.end += 2 if log.leader == 2 else 102

    world.clients.add_producer(SimpleNamespace(work=work))
    assert (world.run().status, stopped_ids(world)) == (3, [])


def test_empty_plan_neither_waits_for_a_lockout_nor_clears_it():
    world = later_run(is_fixed=False, plan=())
    assert world.run().status == 0 and world.roll.marker.lockouts


def test_stalled_broker_that_leads_nothing_is_not_blamed_again():
    world = later_run(is_fixed=True, plan=(3,), topics=("deleted",))
    assert world.run().status == 3
    sentence = ending_of(world.lines.lines).sentence
    assert "--elect-preferred-leaders" in sentence and "--ignore-clients=deleted" in sentence
    assert "Stop it" not in sentence
