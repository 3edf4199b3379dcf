"""--watch-clients stops a roll that locks the clients out, and lets a good roll finish."""

from dataclasses import replace
from datetime import datetime, timedelta
from types import SimpleNamespace

import pytest

from kafka_rolling_restart.errors import Refused, RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.model.traffic import ClientTraffic
from kafka_rolling_restart.roll.marker import Lockout, read
from kafka_rolling_restart.roll.preflight import preflight
from tests.bench import holds
from tests.simulation.busy import BROKER, MIX, WORLDS
from tests.simulation.schedule import BackgroundLoad, Signal
from tests.simulation.workloads import lagging
from tests.simulation.world import World
from tests.support.worlds.single_restart import raising

STALLED = "clients-stalled"
UNSEEN = "no client was seen writing through broker"
ALL_BROKERS = (1, 2, 3, 4)

each_world = pytest.mark.parametrize("name", WORLDS)


def make_world(name, **changes):
    schedule = replace(
        WORLDS[name],
        brokers=(BROKER,) * len(ALL_BROKERS),
        unhealthy_time_limit_s=120.0,
        has_clients=True,
        watch_clients=True,
        elects_leaders=True,
    )
    return World(replace(schedule, **changes))


def stopped_ids(world):
    return world.stopped_ids


def client_traffic(world):
    return [world.roll.record(broker).client_traffic for broker in world.roll.plan]


def has_reported(world, code):
    return any(f"[{code}]" in line for line in world.console.errors)


def assert_stalled(world, end):
    assert (end.exit_code, world.ending.code) == (4, STALLED)


@each_world
@pytest.mark.parametrize(
    "changes",
    [{}, {"check_count": 5, "check_interval_s": 6.0}, {"plan_size": 1}],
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
    assert world.run().exit_code == 0
    assert stopped_ids(world) == [1, 2]


@each_world
@pytest.mark.parametrize("elects_leaders", [True, False], ids=["elections", "no elections"])
def test_good_roll_warns_only_of_a_broker_without_clients(name, elects_leaders):
    world = make_world(name, elects_leaders=elects_leaders, plan_size=2)
    assert world.run().exit_code == 0
    is_any_unseen = set(client_traffic(world)) != {ClientTraffic.RESUMED}
    assert [UNSEEN in line for line in world.console.errors] == [True] * is_any_unseen
    assert not (elects_leaders and is_any_unseen)


@each_world
def test_good_roll_of_a_busy_cluster_is_not_held(name):
    world = make_world(name, background_load=MIX, isr_grace_s=60.0, plan_size=1)
    assert world.run().exit_code == 0
    assert not has_reported(world, STALLED)


def test_option_is_refused_without_kafkas_protocol():
    world = make_world("ZooKeeper with JMXProxy", has_usable_listener=False)
    world.registry.lock_problem = lambda: None  # the simulated ZooKeeper has no transactions
    with pytest.raises(Refused):
        preflight(world.make_roll(), world.registry.controller(), lambda _node: ("stop", "start"))
    assert has_reported(world, "kafka-protocol-unavailable")


@pytest.mark.parametrize("is_paused", [True, False], ids=["paused", "down"])
def test_simulated_offsets_take_round_trips_and_need_a_running_broker(is_paused):
    world = make_world("KRaft", background_load=BackgroundLoad(round_trip_s=0.2))
    source = world.registry.offset_source()
    began = world.clock.now()
    assert source.high_watermarks(1, world.clients.logs, timeout=5.0)
    assert world.clock.now() - began >= 0.2
    broker = world.servers[0]
    if is_paused:
        broker.freeze(8.0)
    else:
        broker.crash(broker.jvm)
    with pytest.raises(RegistryUnavailable):
        source.high_watermarks(1, world.clients.logs, timeout=5.0)


@pytest.mark.parametrize("seed", [1, 3])
def test_good_roll_under_a_mixed_workload_is_not_held(seed):
    world, end = holds.roll(seed, brokers=3)
    assert end.exit_code == 0 and not has_reported(world, STALLED)


def test_lagging_group_neither_holds_nor_warns():
    world = make_world("KRaft", plan_size=2)
    group = world.clients.add_group("backfill", "orders", 5)
    group.work = lagging(group, world.clients.topics["orders"])
    assert (world.run().exit_code, world.console.errors) == (0, [])


def test_few_records_after_the_takeover_are_writes():
    world = make_world("KRaft", plan_size=1)
    world.clients._producers = ()
    logs = [log for name in ("a", "b") for log in world.clients.add_topic(name, 4)]
    led_since = []

    def work(second):
        for log in logs:
            is_on_restarted = log.leader == 1 and len(world.servers[0].jvms) > 1
            led_since.extend([second] * is_on_restarted)
            if is_on_restarted and second - led_since[0] < 48:
                log.end += 3 * (second - led_since[0] == 24)
            else:
                log.end += second % 5 == 0

    world.clients.add_producer(SimpleNamespace(work=work))
    assert (world.run().exit_code, world.console.errors) == (0, [])


def test_hold_does_not_lapse_when_the_load_rises_elsewhere():
    world = make_world("KRaft", unhealthy_time_limit_s=300.0)
    logs = world.clients.add_topic("ledger", 4)

    def work(second):
        has_risen = world.stops and second > world.stops[0].at + 150
        for log in logs:
            if len(world.servers[(log.leader or 1) - 1].jvms) == 1:
                log.end += 1400 if has_risen else 1000

    world.clients.add_producer(SimpleNamespace(work=work))
    assert_stalled(world, world.run())
    assert stopped_ids(world) == [1]


@pytest.mark.parametrize("seed", [1, 2])
def test_without_elections_the_broker_that_locks_consumers_out_is_blamed(seed):
    world = make_world("KRaft", elects_leaders=False, background_load=BackgroundLoad(seed=seed))
    lock_consumers_out(world)
    world.run()
    assert ClientTraffic.STALLED not in client_traffic(world)[1:]


@pytest.mark.parametrize(("rebalances", "elects"), [("true", True), ("false", False)])
def test_elections_are_implied_unless_leaders_are_placed_by_hand(rebalances, elects):
    world = make_world("KRaft", elects_leaders=None, plan_size=1)
    world.settings_of = lambda _server: {"auto.leader.rebalance.enable": rebalances}
    assert world.run().exit_code == 0
    assert world.roll.elects_leaders is elects


def test_unreadable_rebalance_setting_implies_no_election():
    world = make_world("KRaft", elects_leaders=None, plan_size=1)
    world.registry.running_settings = raising(RegistryDenied("an ACL is missing"))
    world.report._quiet = True
    assert world.run().exit_code == 0 and not world.roll.elects_leaders
    assert "enable could not be read" in world.console.lines[0]


def test_lockout_that_the_rule_cannot_see_is_named_even_with_quiet():
    world = make_world("KRaft", locked_out=ALL_BROKERS, plan_size=2)
    world.clients._producers = ()
    world.report._quiet = True
    assert world.run().exit_code == 0
    (warning,) = world.console.lines
    assert f"{UNSEEN}s 1" in warning


@pytest.mark.parametrize(
    ("after_stop_s", "is_recorded"),
    [(2.0, False), (70.0, False), (90.0, True)],
    ids=["down", "just elected", "leading"],
)
def test_signal_before_the_verdict_names_and_repeats_the_broker(after_stop_s, is_recorded):
    world = make_world(
        "KRaft", locked_out=ALL_BROKERS, signals=(Signal(after_stop=1, delay_s=after_stop_s),)
    )
    assert world.run().exit_code == 143 and has_reported(world, STALLED) == is_recorded
    assert any(f"{UNSEEN} 1" in line for line in world.console.errors)
    assert world.ending.commands == ("resume 1,2,3,4",)
    assert world.roll.pace.stalled_at  # otherwise --started-before would skip the broker
    assert len(read(world.registry.read_marker())) == is_recorded


def keep_one_writer(world):
    logs = world.clients.add_topic("heartbeats", 4)

    def work(_second):
        for log in logs:
            log.end += 10

    world.clients.add_producer(SimpleNamespace(work=work))


def lock_consumers_out(world):
    for group in world.clients.groups.values():

        def work(second, group=group, work=group.work):
            if len(world.servers[0].jvms) > 1:
                for log in (*group._logs, group.offsets_log):
                    # The producers have already written in this second.
                    log.is_reachable &= log.leader != 1
            work(second)

        group.work = work


@pytest.mark.parametrize(
    ("change", "locked_out", "after_stop_s"),
    [(keep_one_writer, ALL_BROKERS, 90.0), (lock_consumers_out, (), 120.0)],
    ids=["one writer survives", "only consumers"],
)
def test_signal_records_an_undecided_stall_although_writes_were_seen(
    change, locked_out, after_stop_s
):
    world = make_world(
        "KRaft", locked_out=locked_out, signals=(Signal(after_stop=1, delay_s=after_stop_s),)
    )
    change(world)
    world.report._quiet = True
    assert world.run().exit_code == 143 and not world.roll.clients.holds
    assert "It is recorded" in world.console.lines[0]
    assert [lockout.node.id for lockout in read(world.registry.read_marker())] == [1]
    assert client_traffic(world)[0] is ClientTraffic.STALLED
    assert world.ending.commands == ("resume 1,2,3,4",)


def test_hold_is_urgent_and_the_last_message_repeats_how_to_end_it():
    world = make_world(
        "KRaft", locked_out=ALL_BROKERS, signals=(Signal(after_stop=1, delay_s=130.0),)
    )
    world.report._quiet = True
    assert world.run().exit_code == 143 and world.roll.clients.holds
    assert "The next stop is held" in world.console.lines[0]  # before the line about the signal
    assert world.hosts[0].stop_by_hand in world.ending.message


def test_lockouts_of_one_batch_are_all_recorded():
    world = make_world("KRaft", locked_out=ALL_BROKERS, max_unavailable=2, replication_factor=2)
    assert_stalled(world, world.run())
    recorded = [lockout.node.id for lockout in read(world.registry.read_marker())]
    assert sorted(recorded) == sorted(stopped_ids(world)) and len(recorded) == 2


def test_signal_before_a_second_read_records_no_lockout():
    world = make_world(
        "KRaft",
        check_interval_s=30.0,
        check_count=4,
        unhealthy_time_limit_s=600.0,
        signals=(Signal(after_stop=1, delay_s=112.0),),
    )
    assert world.run().exit_code == 143 and world.roll.clients.undecided_stalls
    assert world.registry.read_marker() == "" and not has_reported(world, STALLED)


def test_signal_after_clients_have_returned_does_not_repeat_the_broker():
    world = make_world("KRaft", signals=(Signal(after_stop=1, delay_s=120.0),))
    assert (
        world.run().exit_code == 143 and world.roll.record(world.roll.plan[0]).recovered_at is None
    )
    assert world.ending.commands == ("resume 2,3,4",)


# Runs that follow a recorded lockout


def test_lockout_is_recorded_and_the_resume_command_repeats_its_broker():
    world = make_world("KRaft", locked_out=(2,))
    end = world.run()
    (lockout,) = read(world.registry.read_marker())
    assert (lockout.node.id, lockout.topics[0]) == (2, "orders") and lockout.usual_rates[0] > 0
    assert world.ending.commands == ("resume 2,3,4",) and end.exit_code == 4


def later_run(is_fixed, plan=ALL_BROKERS, age=timedelta(), ignored=(), groups=(), **record):
    """Return a world without --watch-clients, in which an earlier run found broker 2 stalled."""
    world = make_world("KRaft", watch_clients=False, locked_out=() if is_fixed else ALL_BROKERS)
    broker = world.servers[1]
    broker.jvms.insert(0, broker.jvm)  # make the broker appear already restarted
    world.clients.follow()
    make_roll = world.make_roll

    def with_lockout():
        roll = make_roll()
        at = datetime.now().astimezone() - age
        topics = () if groups else ("orders", "clicks")
        lockout = replace(Lockout(Broker(2, "n2"), at, "cron", topics, groups), **record)
        roll.marker.lockouts = (lockout,)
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
    assert (world.run().exit_code, world.ending.code) == (3, STALLED)
    assert stopped_ids(world) == []


@pytest.mark.parametrize("groups", [(), ("shipping", "analytics")], ids=["topics", "groups"])
def test_later_run_finishes_after_the_fix_and_clears_the_record(groups):
    world = later_run(is_fixed=True, plan=(1, 2), groups=groups)
    assert world.run().exit_code == 0
    assert stopped_ids(world) == [2, 1] and world.registry.read_marker() == ""


def test_old_lockout_is_cleared_and_holds_no_run():
    world = later_run(is_fixed=False, plan=(3,), age=timedelta(days=4))
    assert world.run().exit_code == 0 and not world.roll.marker.lockouts


@pytest.mark.parametrize(("plan", "is_kept"), [((3,), True), ((2,), True), ((2, 3), False)])
def test_ignored_lockout_is_kept_unless_the_roll_finishes(plan, is_kept):
    world = later_run(is_fixed=False, plan=plan, ignored=["orders", "cl*"])
    assert world.run().exit_code == 0 and bool(world.roll.marker.lockouts) is is_kept
    assert any("was cleared" in line for line in world.console.lines) is not is_kept


def test_trickle_of_writes_does_not_end_a_recorded_lockout():
    world = later_run(is_fixed=True, plan=(3,), topics=("ledger",), usual_rates=(100.0,))
    logs = world.clients.add_topic("ledger", 4)

    def work(_second):
        for log in logs:
            log.end += 2 if log.leader == 2 else 102

    world.clients.add_producer(SimpleNamespace(work=work))
    assert (world.run().exit_code, stopped_ids(world)) == (3, [])


def test_empty_plan_neither_waits_for_a_lockout_nor_clears_it():
    world = later_run(is_fixed=False, plan=())
    assert world.run().exit_code == 0 and world.roll.marker.lockouts


def test_stalled_broker_that_leads_nothing_is_not_blamed_again():
    world = later_run(is_fixed=True, plan=(3,), topics=("ledger",))
    (log,) = world.clients.add_topic("ledger", 1)
    log.replicas = (1, 2)
    log.leader = 1
    assert world.run().exit_code == 3
    sentence = world.ending.message
    assert "--elect-preferred-leaders" in sentence and "--ignore-clients=ledger" in sentence
    assert "Stop it" not in sentence


@pytest.mark.parametrize(
    "record",
    [
        {"topics": ("deleted",)},
        {"topics": ("deleted", "also-deleted", "orders")},
        {"groups": ("idle",)},
        {"node": Broker(9, "n9")},
    ],
    ids=["topic", "most topics", "group", "broker"],
)
def test_lockout_of_something_that_is_gone_is_cleared_without_a_wait(record):
    world = later_run(is_fixed=True, plan=(3,), **record)
    group = world.clients.add_group("idle", "orders", 5)
    group.committed = {}
    group.work = lambda _second: None
    assert world.run().exit_code == 0 and not world.roll.marker.lockouts
    assert world.stops[0].at - world.began < world.roll.rule.streak_s + 60


@pytest.mark.parametrize(
    ("request_name", "groups"), [("leaders", ()), ("high_watermarks", ()), ("committed", ("a",))]
)
def test_unreadable_offsets_are_not_blamed_on_the_broker(request_name, groups):
    world = later_run(is_fixed=True, plan=(3,), groups=groups)
    source = world.registry.offset_source()
    setattr(source, request_name, raising(RegistryUnavailable("timed out")))
    world.registry.offset_source = lambda: source
    assert world.run().exit_code == 3 and world.roll.marker.lockouts
    assert "offsets of that traffic are unreadable" in world.ending.message


def test_deleted_topic_does_not_end_the_lockout_of_the_others():
    world = later_run(is_fixed=False, plan=(3,), topics=("deleted", "orders"))
    assert (world.run().exit_code, stopped_ids(world)) == (3, []) and world.roll.marker.lockouts


def test_broker_that_is_only_stopped_does_not_end_its_lockout():
    world = later_run(is_fixed=False, plan=(3,))
    observe = world.registry.observe
    absent = Membership(Presence.ABSENT)
    world.registry.observe = lambda ids, *how: {2: absent} if ids == [2] else observe(ids, *how)
    assert world.run().exit_code == 3 and world.roll.marker.lockouts


def test_recorded_group_is_found_although_its_first_reads_fail():
    world = later_run(is_fixed=True, plan=(3,), groups=("shipping",))
    source = world.registry.offset_source()
    committed = source.committed
    responses = iter([raising(RegistryUnavailable("loading"))] * 2)
    source.committed = lambda *request: next(responses, committed)(*request)
    world.registry.offset_source = lambda: source
    assert world.run().exit_code == 0


def test_group_that_may_not_be_described_is_reported_without_a_wait():
    world = later_run(is_fixed=True, plan=(3,), groups=("shipping",))
    source = world.registry.offset_source()
    source.committed = raising(RegistryDenied("denied"))
    world.registry.offset_source = lambda: source
    end = world.run()
    assert end.exit_code == 3 and end.at - world.began < world.roll.rule.streak_s + 60
    assert "Describe ACL" in world.ending.message


def test_lockout_holds_a_run_that_cannot_read_offsets():
    world = later_run(is_fixed=True, plan=(3,))
    world.registry.offset_source = lambda: None
    assert (world.run().exit_code, stopped_ids(world)) == (3, [])
