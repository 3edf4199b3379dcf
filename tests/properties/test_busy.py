"""With the default health rule, rolls finish on a busy cluster but still wait when they must.

`tests/bench/busy.py` measures the same on larger clusters.
"""

import re
from dataclasses import replace

import pytest

from tests.simulation.background_load import BackgroundPartition
from tests.simulation.busy import BROKER, CONDITIONS, FLAPPING, MOVES, WORLDS, roll
from tests.simulation.clock import FOREVER
from tests.simulation.schedule import (
    KRAFT,
    BackgroundLoad,
    BrokerBehaviour,
    Fault,
    FaultKind,
    Schedule,
)
from tests.simulation.world import World

each_world = pytest.mark.parametrize("name", WORLDS)


def said(world):
    return world.output


@each_world
@pytest.mark.parametrize("condition", CONDITIONS, ids=lambda condition: condition.name)
def test_a_roll_finishes_without_a_warning(name, condition):
    weather = replace(condition.load, big_brokers=1)
    world, end = roll(name, 6, weather, isr_grace_s=condition.isr_grace, plan_size=2)
    expected = "[isr-blips]" if weather.same_partition else "no warning is expected"
    assert (end.exit_code, [line for line in world.console.errors if expected not in line]) == (
        0,
        [],
    )


@each_world
def test_a_reassignment_that_ends_between_two_requests_breaks_no_streak(name):
    world, _ = roll(name, 6, MOVES, plan_size=2)
    assert not re.search(r"[( ]move\d+: ", said(world))


def test_large_metadata_on_a_slow_link_does_not_abort_the_run():
    world, end = roll(
        "KRaft", 6, replace(MOVES, round_trip_s=0.35, metadata_decoding_s=7.0), plan_size=1
    )
    assert end.exit_code == 0, said(world)


@each_world
def test_a_broker_that_is_catching_up_is_shown_and_not_stopped(name):
    weather = BackgroundLoad(catch_up_s=900.0, behind_at_first=True, big_brokers=1)
    world, end = roll(name, 6, weather, plan_size=1)
    assert end.exit_code == 0 and world.stops[0].at - world.created > 900
    assert re.search(r"; catching up: 1[34] GB behind, about 1[45] min", said(world))


def roll_with(partitions_at, **more):
    """Restart broker 1 of 4. ``partitions_at`` maps elapsed seconds to background partitions."""
    world = World(replace(WORLDS["KRaft"], brokers=(BROKER,) * 4, plan_size=1, **more))
    world.background.at = lambda at: partitions_at(at - world.created)
    return world, world.run()


def test_blips_elsewhere_do_not_extend_the_wait_for_a_stuck_replica():
    def partitions_at(at):
        slot, phase = divmod(at, 300)
        blip = BackgroundPartition(
            f"blip{slot}", (2, 3, 4), (4,) * (phase < 25), lag=int(3000 - 100 * phase)
        )
        return [BackgroundPartition("stuck", (2, 3, 4), (3,), lag=5000), blip]

    world, end = roll_with(partitions_at)
    assert end.exit_code == 3 and end.at - world.began < 700


def test_a_lag_that_grows_before_it_shrinks_is_waited_for():
    def partitions_at(at):
        lag = int(min(1000 + at * 10_000, 250 * (1260 - at)))
        return [BackgroundPartition("burst", (2, 3, 1), (1,) * (lag > 0), lag=lag)]

    world, end = roll_with(partitions_at)
    assert end.exit_code == 0 and world.stops[0].at - world.created > 1260


def test_an_accepted_partition_that_is_often_out_delays_a_stop_only_until_it_is_back():
    def partitions_at(at):
        return [BackgroundPartition("hot", (1, 2, 3), (3,) * (5 < at % 100 < 55))]

    world, end = roll_with(partitions_at, accepted_topics=("hot",))
    assert end.exit_code == 0 and 155 <= world.stops[0].at - world.created < 160


def test_without_the_lag_a_long_catch_up_ends_the_run_at_the_limit():
    weather = BackgroundLoad(catch_up_s=900.0)
    world = World(replace(WORLDS["KRaft"], brokers=(BROKER,) * 4, background_load=weather))
    world.registry.client.log_offsets = lambda *_about, **_how: {}
    assert world.run().exit_code == 4 and len(world.stops) == 1


@each_world
def test_a_flapping_partition_ends_the_run_with_advice_that_works(name):
    world, end = roll(name, 6, FLAPPING, unhealthy_time_limit_s=120.0)
    assert end.exit_code in (3, 4)
    (advice,) = [line for line in world.console.errors if "[isr-blips]" in line]
    assert "3 times (hot-0)" in advice and "--isr-grace 60s" in advice
    assert "--isr-grace 60s" in world.ending.message


@each_world
@pytest.mark.parametrize("option", [{"isr_grace_s": 60.0}, {"accepted_topics": ("hot",)}], ids=str)
def test_all_brokers_of_a_flapping_partition_are_restarted(name, option):
    world, end = roll(name, 3, FLAPPING, **option)
    assert end.exit_code == 0 and said(world).count("[out-of-sync-accepted]") <= 1


@each_world
def test_stops_that_rely_on_a_flapping_replica_get_one_warning(name):
    world, end = roll(name, 3, FLAPPING, isr_grace_s=60.0)
    assert end.exit_code == 0 and said(world).count("[isr-blips]") == 1


@pytest.mark.parametrize(
    ("sick_id", "every_s", "stops"),
    [(4, 75, 0), (4, 200, 1), (1, 75, 1)],
    ids=["keeps dropping out", "drops out rarely", "is restarted next"],
)
def test_a_broker_that_keeps_dropping_out_loses_its_grace(sick_id, every_s, stops):
    def partitions_at(at):
        out = (sick_id,) if 5 < at % every_s < 50 else ()
        return [BackgroundPartition(topic, (1, 2, 4), out) for topic in ("orders", "clicks")]

    world, end = roll_with(partitions_at, isr_grace_s=60.0)
    assert len(world.stops) == stops and (stops or end.exit_code == 3)


def test_an_accepted_replica_that_drops_out_before_its_stop_is_not_waited_for():
    def partitions_at(at):
        return [BackgroundPartition("orders", (2, 3, 4, 1), (1,) if at > 30 else ())]

    assert roll_with(partitions_at, accepted_topics=("orders",))[1].exit_code == 0


def test_with_only_a_count_the_grace_applies_to_the_count():
    schedule = replace(WORLDS["ZooKeeper with JMXProxy"], has_usable_listener=False, plan_size=2)
    schedule = replace(schedule, brokers=(BROKER,) * 4, background_load=FLAPPING, isr_grace_s=60.0)
    world = World(schedule)
    assert world.run().exit_code == 0
    assert all(
        not world.background.at(sent.last_gate_check_at)[1].out_of_sync for sent in world.stops
    )


@pytest.mark.parametrize(
    ("lagging", "lasts", "is_unhealthy"),
    [((3,), 15.0, False), ((3,), 60.0, True), ((0,), 15.0, True), ((2, 3), 15.0, True)],
    ids=["brief", "too long", "just restarted", "under min ISR"],
)
def test_isr_grace_covers_only_a_brief_and_harmless_dropout(lagging, lasts, is_unhealthy):
    faults = tuple(
        Fault(FaultKind.OUT_OF_SYNC, node_index=place, after_stop=1, delay_s=70.0, duration_s=lasts)
        for place in lagging
    )
    world, end = roll("KRaft", 4, BackgroundLoad(), isr_grace_s=30.0, faults=faults, plan_size=1)
    assert end.exit_code == 0
    assert said(world).count("the cluster is healthy again") == 1 + is_unhealthy


def test_a_stop_waits_for_a_blip_on_its_partitions_without_a_new_streak():
    calm, _ = roll("KRaft", 4, BackgroundLoad(), plan_size=1)
    due = calm.stops[0].at - calm.began
    blip = Fault(FaultKind.OUT_OF_SYNC, node_index=1, delay_s=due - 5.0, duration_s=20.0)
    world, _ = roll("KRaft", 4, BackgroundLoad(), isr_grace_s=60.0, faults=(blip,), plan_size=1)
    assert 15.0 <= world.stops[0].at - world.began - due < 20.0


def test_stop_waits_for_a_partition_in_grace_although_min_isr_allows_it():
    class WithDefaultMinIsr(BackgroundPartition):
        min_in_sync = 1

    calm, _ = roll_with(lambda _at: [])
    due = calm.stops[0].at - calm.created

    def partitions_at(at):
        return [WithDefaultMinIsr("orders", (1, 2, 3), (2,) if due - 5 < at < due + 20 else ())]

    world, end = roll_with(partitions_at, isr_grace_s=60.0)
    assert end.exit_code == 0 and due + 20 <= world.stops[0].at - world.created < due + 30


@each_world
@pytest.mark.parametrize(
    ("pauses_at", "is_unhealthy"),
    [((20.0,), False), ((20.0, 60.0), True), ((20.0, 26.0), True)],
    ids=["once", "twice in two minutes", "again at once"],
)
def test_one_long_gc_pause_is_forgiven_but_not_two(name, pauses_at, is_unhealthy):
    faults = tuple(
        Fault(FaultKind.FREEZES, node_index=2, delay_s=at - 0.1, duration_s=5.0) for at in pauses_at
    )
    world, end = roll(name, 4, BackgroundLoad(), faults=faults, plan_size=1)
    assert end.exit_code == 0
    assert (world.stops[0].at - world.began > 125.0) is is_unhealthy


def test_a_stop_that_is_held_back_is_tried_until_the_time_limit():
    world = World(
        Schedule(
            (BrokerBehaviour(),) * 3, registry=KRAFT, plan_size=1, unhealthy_time_limit_s=600.0
        )
    )
    world.machines[0].refused_stops = 20
    assert world.run().exit_code == 0
    world = World(world.schedule)
    world.machines[0].refused_stops = FOREVER
    end = world.run()
    assert end.exit_code == 3 and 600 <= end.at - world.began < 660


@pytest.mark.parametrize(
    ("brokers", "voters", "combined"), [(1, 1, True), (3, 1, False), (2, 2, True)]
)
def test_a_small_quorum_is_restarted_one_node_at_a_time(brokers, voters, combined):
    schedule = Schedule(
        (BrokerBehaviour(),) * brokers, registry=KRAFT, roles="all", unhealthy_time_limit_s=150.0
    )
    world = World(replace(schedule, voters=voters, combined=combined))
    assert world.run().exit_code == 0 and len(world.stops) == len(world.servers)
