"""With the default health rule, rolls finish on a busy cluster but still wait when they must.

`tests/bench/busy.py` measures the same on larger clusters.
"""

import re
from dataclasses import replace
from itertools import cycle, product

import pytest

from kafka_rolling_restart.errors import ExitStatus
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
from tests.support.effort import effort

each_cluster_kind = pytest.mark.parametrize("cluster_kind", effort(["KRaft"], full=WORLDS))


@pytest.mark.parametrize(
    ("condition", "cluster_kind"),
    list(effort(zip(CONDITIONS, cycle(WORLDS)), full=product(CONDITIONS, WORLDS))),
    ids=lambda value: getattr(value, "name", value),
)
def test_roll_of_a_busy_cluster_finishes_without_a_warning(cluster_kind, condition):
    """Two of six brokers are restarted during normal activity, such as GC pauses."""
    # If the condition includes a long catch-up, only broker 1 needs one.
    load = replace(condition.load, big_brokers=1)

    world, result = roll(
        cluster_kind, brokers=6, load=load, isr_grace_s=condition.isr_grace, plan_size=2
    )

    assert result.exit_code == 0
    warnings = world.console.errors
    if load.same_partition:  # a flapping partition is expected to cause this warning
        warnings = [line for line in warnings if "[isr-blips]" not in line]
    assert warnings == []


@each_cluster_kind
def test_a_reassignment_that_ends_between_two_requests_breaks_no_streak(cluster_kind):
    """A reassignment of 1 to 5 s begins every 10 s, so some end in the middle of a health check.

    Their partitions must not be mistaken for under-replicated ones, which would fail the check.
    """
    world, _ = roll(cluster_kind, brokers=6, load=MOVES, plan_size=2)
    # The reassigned topics are named move0, move1 and so on. No failed check may list one of them.
    assert not re.search(r"[( ]move\d+: ", world.output)


def test_large_metadata_on_a_slow_link_does_not_abort_the_run():
    """Each metadata read takes over 7 s, while partitions are reassigned every 10 s (MOVES).

    The cluster is slow to query but healthy, so the run must finish.
    """
    world, result = roll(
        "KRaft",
        brokers=6,
        load=replace(MOVES, round_trip_s=0.35, metadata_decoding_s=7.0),
        plan_size=1,
    )
    assert result.exit_code == 0, world.output


@each_cluster_kind
def test_first_stop_waits_for_a_catch_up_and_reports_its_progress(cluster_kind):
    """When the run begins, broker 1 has the simulation's 14 GB backlog to fetch in 15 min."""
    load = BackgroundLoad(catch_up_s=900.0, behind_at_first=True, big_brokers=1)

    world, result = roll(cluster_kind, brokers=6, load=load, plan_size=1)

    assert result.exit_code == 0
    assert world.stops[0].at - world.created > 900
    assert re.search(r"; catching up: 1[34] GB behind, about 1[45] min", world.output)


def restart_broker_1(partitions_at, **overrides):
    """Restart broker 1 of 4. ``partitions_at`` maps elapsed seconds to background partitions."""
    world = World(replace(WORLDS["KRaft"], brokers=(BROKER,) * 4, plan_size=1, **overrides))
    world.background.at = lambda now: partitions_at(now - world.created)
    return world, world.run()


def test_blips_elsewhere_do_not_extend_the_wait_for_a_stuck_replica():
    """Broker 3's replica of "stuck" never catches up, while other replicas lag only briefly.

    A shrinking lag normally extends the 600 s time limit. The stuck replica makes no progress, so
    the run must still be refused at about that limit.
    """

    def partitions_at(elapsed_s):
        # Every 300 s, broker 4 drops out of the ISR of another topic, and catches up within 25 s.
        blip_number, blip_age_s = divmod(elapsed_s, 300)
        blip = BackgroundPartition(
            f"blip{blip_number}",
            assigned=(2, 3, 4),
            out_of_sync=(4,) if blip_age_s < 25 else (),
            lag=int(3000 - 100 * blip_age_s),
        )
        return [BackgroundPartition("stuck", assigned=(2, 3, 4), out_of_sync=(3,), lag=5000), blip]

    world, result = restart_broker_1(partitions_at)

    assert result.exit_code == ExitStatus.REFUSED
    assert result.at - world.began < 700


def test_a_lag_that_grows_before_it_shrinks_is_waited_for():
    """Broker 1's lag grows at first, and then shrinks until it reaches zero after 1260 s.

    The tool measures progress from the peak of the lag, and progress extends the 600 s time limit.
    The run must therefore wait for the whole catch-up before it stops broker 1.
    """

    def partitions_at(elapsed_s):
        growing_lag = 1000 + elapsed_s * 10_000
        shrinking_lag = 250 * (1260 - elapsed_s)  # reaches zero after 1260 s
        lag = int(min(growing_lag, shrinking_lag))
        return [
            BackgroundPartition(
                "burst", assigned=(2, 3, 1), out_of_sync=(1,) if lag > 0 else (), lag=lag
            )
        ]

    world, result = restart_broker_1(partitions_at)

    assert result.exit_code == 0
    assert world.stops[0].at - world.created > 1260


def test_accepted_flapping_partition_delays_a_stop_only_until_its_isr_is_full():
    """Broker 3 keeps dropping out of the ISR of "hot", which --accept-out-of-sync covers.

    Broker 1's stop is due after about 110 s of health checks. Broker 3 is out of the ISR then, so
    the stop would leave only one replica in sync. The run must wait until broker 3 rejoins at 155
    s, and then stop broker 1 at once.
    """

    def partitions_at(elapsed_s):
        # Broker 3 rejoins the ISR after 55 s, 155 s and so on.
        is_lagging = 5 < elapsed_s % 100 < 55
        return [
            BackgroundPartition("hot", assigned=(1, 2, 3), out_of_sync=(3,) if is_lagging else ())
        ]

    world, result = restart_broker_1(partitions_at, accepted_topics=("hot",))

    assert result.exit_code == 0
    assert 155 <= world.stops[0].at - world.created < 160


def test_long_catch_up_hits_the_time_limit_if_the_lag_cannot_be_read():
    """Without offsets the tool sees no progress, so it does not extend the 600 s time limit."""
    load = BackgroundLoad(catch_up_s=900.0)
    world = World(replace(WORLDS["KRaft"], brokers=(BROKER,) * 4, background_load=load))
    world.registry.client.log_offsets = lambda *_args, **_kwargs: {}

    assert world.run().exit_code == ExitStatus.ENDED_EARLY
    assert len(world.stops) == 1


@each_cluster_kind
def test_flapping_partition_aborts_the_run_and_suggests_isr_grace(cluster_kind):
    """A follower of partition hot-0 briefly leaves the ISR once a minute.

    Each dropout breaks the streak of healthy checks, so the run gives up at the time limit. It must
    suggest --isr-grace, which tolerates brief dropouts.
    """
    world, result = roll(cluster_kind, brokers=6, load=FLAPPING, unhealthy_time_limit_s=120.0)

    assert result.exit_code in (3, 4)  # the run gives up before or after its first stop
    (advice,) = [line for line in world.console.errors if "[isr-blips]" in line]
    assert "3 times (hot-0)" in advice
    assert "--isr-grace 60s" in advice
    assert "--isr-grace 60s" in world.ending.message


@each_cluster_kind
@pytest.mark.parametrize("option", [{"isr_grace_s": 60.0}, {"accepted_topics": ("hot",)}], ids=str)
def test_all_brokers_of_a_flapping_partition_are_restarted(cluster_kind, option):
    """A replica of the topic "hot" keeps dropping out of the ISR.

    All three brokers host that topic. Either --isr-grace or --accept-out-of-sync must let the roll
    finish. The run warns about the accepted partition at most once.
    """
    world, result = roll(cluster_kind, brokers=3, load=FLAPPING, **option)

    assert result.exit_code == 0
    assert world.output.count("[out-of-sync-accepted]") <= 1


@each_cluster_kind
def test_stops_that_rely_on_a_flapping_replica_get_one_warning(cluster_kind):
    """One replica keeps dropping out of the ISR, and --isr-grace lets the roll continue.

    A dropout while another broker is down would put the partition under min ISR. The run warns
    about that risk once, not at each stop.
    """
    world, result = roll(cluster_kind, brokers=3, load=FLAPPING, isr_grace_s=60.0)

    assert result.exit_code == 0
    assert world.output.count("[isr-blips]") == 1


@pytest.mark.parametrize(
    ("flapping_id", "period_s", "expected_stops"),
    [(4, 75, 0), (4, 200, 1), (1, 75, 1)],
    ids=["keeps dropping out", "drops out rarely", "is restarted next"],
)
def test_a_broker_that_keeps_dropping_out_loses_its_grace(flapping_id, period_s, expected_stops):
    """One broker drops out of the ISR for 45 s in every ``period_s``.

    --isr-grace 60s tolerates such a dropout only if the broker was in sync for the previous 120 s.
    Broker 4 therefore blocks the stop with a period of 75 s, but not with one of 200 s. That rule
    does not apply to broker 1, because the run is about to restart it.
    """

    def partitions_at(elapsed_s):
        out_of_sync = (flapping_id,) if 5 < elapsed_s % period_s < 50 else ()
        return [
            BackgroundPartition(topic, assigned=(1, 2, 4), out_of_sync=out_of_sync)
            for topic in ("orders", "clicks")
        ]

    world, result = restart_broker_1(partitions_at, isr_grace_s=60.0)

    assert len(world.stops) == expected_stops
    if expected_stops == 0:
        assert result.exit_code == ExitStatus.REFUSED


def test_an_accepted_replica_that_drops_out_before_its_stop_is_not_waited_for():
    """Broker 1 drops out of the ISR of "orders" before its stop, and never rejoins.

    --accept-out-of-sync covers that topic, so the run must finish without waiting for the replica.
    """

    def partitions_at(elapsed_s):
        return [
            BackgroundPartition(
                "orders", assigned=(2, 3, 4, 1), out_of_sync=(1,) if elapsed_s > 30 else ()
            )
        ]

    _, result = restart_broker_1(partitions_at, accepted_topics=("orders",))

    assert result.exit_code == 0


def test_isr_grace_applies_if_only_the_under_replicated_count_is_known():
    """A replica briefly leaves the ISR once a minute, and the tool can read only the metrics.

    The metrics count under-replicated partitions without naming them. --isr-grace must still let
    the roll finish, and each stop must come at a moment when that replica is in sync.
    """
    schedule = replace(WORLDS["ZooKeeper with JMXProxy"], has_usable_listener=False, plan_size=2)
    schedule = replace(schedule, brokers=(BROKER,) * 4, background_load=FLAPPING, isr_grace_s=60.0)
    world = World(schedule)

    assert world.run().exit_code == 0
    for stop in world.stops:
        flapping_partition = world.background.at(stop.last_gate_check_at)[1]
        assert not flapping_partition.out_of_sync


@pytest.mark.parametrize(
    ("lagging_indexes", "duration_s", "is_unhealthy"),
    [((3,), 15.0, False), ((3,), 60.0, True), ((0,), 15.0, True), ((2, 3), 15.0, True)],
    ids=["brief", "too long", "just restarted", "under min ISR"],
)
def test_isr_grace_covers_only_a_brief_and_harmless_dropout(
    lagging_indexes, duration_s, is_unhealthy
):
    """After broker 1 (index 0) has recovered from its restart, some brokers drop out of the ISR.

    --isr-grace 30s tolerates that unless the dropout lasts over 30 s, affects the broker that was
    just restarted, or leaves a partition with only one of its three replicas (min ISR is 2).
    """
    faults = tuple(
        Fault(
            FaultKind.OUT_OF_SYNC,
            node_index=index,
            after_stop=1,
            delay_s=70.0,
            duration_s=duration_s,
        )
        for index in lagging_indexes
    )

    world, result = roll(
        "KRaft", brokers=4, load=BackgroundLoad(), isr_grace_s=30.0, faults=faults, plan_size=1
    )

    assert result.exit_code == 0
    # The cluster recovers once from the restart, and again if the dropout made it unhealthy.
    expected_recoveries = 2 if is_unhealthy else 1
    assert world.output.count("the cluster is healthy again") == expected_recoveries


def test_a_stop_waits_for_a_blip_on_its_partitions_without_a_new_streak():
    """Broker 2 drops out of the ISR for 20 s, beginning 5 s before broker 1's stop is due.

    The two brokers share partitions, so the stop must wait for broker 2. --isr-grace covers the
    dropout, so the run does not have to repeat its streak of healthy checks.
    """
    baseline, _ = roll("KRaft", brokers=4, load=BackgroundLoad(), plan_size=1)
    stop_due_s = baseline.stops[0].at - baseline.began
    blip = Fault(FaultKind.OUT_OF_SYNC, node_index=1, delay_s=stop_due_s - 5.0, duration_s=20.0)

    world, _ = roll(
        "KRaft", brokers=4, load=BackgroundLoad(), isr_grace_s=60.0, faults=(blip,), plan_size=1
    )

    # The blip ends 15 s after the stop was due. A new streak would take about two minutes.
    stop_delay_s = world.stops[0].at - world.began - stop_due_s

    assert 15.0 <= stop_delay_s < 20.0


def test_stop_waits_for_a_partition_in_grace_although_min_isr_allows_it():
    """Broker 2 is out of the ISR from 5 s before broker 1's stop is due until 20 s after.

    --isr-grace treats the cluster as healthy, and min ISR 1 would allow the stop. The stop must
    still wait for broker 2, because it would leave only one replica in sync.
    """

    class WithDefaultMinIsr(BackgroundPartition):
        min_in_sync = 1

    # A run without the dropout shows when the stop is due.
    baseline, _ = restart_broker_1(lambda _elapsed_s: [])
    stop_due_s = baseline.stops[0].at - baseline.created

    def partitions_at(elapsed_s):
        is_lagging = stop_due_s - 5 < elapsed_s < stop_due_s + 20
        return [
            WithDefaultMinIsr("orders", assigned=(1, 2, 3), out_of_sync=(2,) if is_lagging else ())
        ]

    world, result = restart_broker_1(partitions_at, isr_grace_s=60.0)

    assert result.exit_code == 0
    assert stop_due_s + 20 <= world.stops[0].at - world.created < stop_due_s + 30


@each_cluster_kind
@pytest.mark.parametrize(
    ("pause_times_s", "resets_streak"),
    [((20.0,), False), ((20.0, 60.0), True), ((20.0, 26.0), True)],
    ids=["once", "twice in two minutes", "again at once"],
)
def test_one_long_gc_pause_is_tolerated_but_two_reset_the_streak(
    cluster_kind, pause_times_s, resets_streak
):
    """Broker 3 pauses for 5 s, once or twice, during the health checks before the first stop.

    The tool tolerates a single pause. A second pause within 120 s makes the cluster unhealthy, so
    the streak of healthy checks starts over and the stop comes later.
    """
    faults = tuple(
        Fault(FaultKind.FREEZES, node_index=2, delay_s=pause_at - 0.1, duration_s=5.0)
        for pause_at in pause_times_s
    )

    world, result = roll(cluster_kind, brokers=4, load=BackgroundLoad(), faults=faults, plan_size=1)

    assert result.exit_code == 0
    # An uninterrupted streak of healthy checks takes less than 125 s.
    was_stop_delayed = world.stops[0].at - world.began > 125.0
    assert was_stop_delayed is resets_streak


def test_stop_that_does_not_reach_the_host_is_retried_until_the_time_limit():
    schedule = Schedule(
        brokers=(BrokerBehaviour(),) * 3, registry=KRAFT, plan_size=1, unhealthy_time_limit_s=600.0
    )

    # The host becomes reachable within the time limit.
    recovering_world = World(schedule)
    recovering_world.machines[0].refused_stops = 20
    assert recovering_world.run().exit_code == 0

    # The host never becomes reachable.
    failing_world = World(schedule)
    failing_world.machines[0].refused_stops = FOREVER
    result = failing_world.run()
    assert result.exit_code == ExitStatus.REFUSED
    assert 600 <= result.at - failing_world.began < 660


@pytest.mark.parametrize(
    ("brokers", "voters", "combined"), [(1, 1, True), (3, 1, False), (2, 2, True)]
)
def test_a_small_quorum_is_restarted_one_node_at_a_time(brokers, voters, combined):
    schedule = Schedule(
        brokers=(BrokerBehaviour(),) * brokers,
        registry=KRAFT,
        roles="all",
        unhealthy_time_limit_s=150.0,
    )
    world = World(replace(schedule, voters=voters, combined=combined))

    assert world.run().exit_code == 0
    assert len(world.stops) == len(world.servers)
