"""--watch-clients stops a roll that locks the clients out, and lets a good roll finish."""

import re
from dataclasses import replace
from datetime import datetime, timedelta
from types import SimpleNamespace

import pytest

from kafka_rolling_restart.errors import ExitStatus, Refused, RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.model.traffic import ClientTraffic
from kafka_rolling_restart.roll.marker import Lockout, read
from kafka_rolling_restart.roll.preflight.preflight import preflight
from tests.bench import holds
from tests.simulation.busy import BROKER, MIX, WORLDS
from tests.simulation.schedule import BackgroundLoad, Signal
from tests.simulation.workloads import commit_only_if, lagging
from tests.simulation.world import World
from tests.support.effort import effort
from tests.support.worlds.single_restart import raising

CLIENTS_STALLED = "clients-stalled"
NO_WRITES_WARNING = "no client was seen writing through broker"
ALL_BROKERS = (1, 2, 3, 4)

each_cluster_kind = pytest.mark.parametrize("cluster_kind", effort(["KRaft"], full=WORLDS))


def make_world(cluster_kind, **overrides):
    schedule = replace(
        WORLDS[cluster_kind],
        brokers=(BROKER,) * len(ALL_BROKERS),
        unhealthy_time_limit_s=120.0,
        has_clients=True,
        watch_clients=True,
        elects_leaders=True,
    )
    return World(replace(schedule, **overrides))


def was_restarted(world, broker_id):
    return len(world.servers[broker_id - 1].jvms) > 1


def client_traffic(world):
    """Return the state of each planned broker's client traffic, as the report records it."""
    return [world.roll.record(broker).client_traffic for broker in world.roll.plan]


def has_reported(world, code):
    return any(f"[{code}]" in line for line in world.console.errors)


def assert_stalled(world, result):
    assert result.exit_code == ExitStatus.ENDED_EARLY
    assert world.ending.code == CLIENTS_STALLED


@pytest.mark.parametrize("cluster_kind", WORLDS)
@pytest.mark.parametrize(
    "overrides",
    [{}, {"check_count": 5, "check_interval_s": 6.0}, {"plan_size": 1}],
    ids=["default rule", "short streak", "plan of one broker"],
)
def test_lockout_never_reaches_a_second_broker(cluster_kind, overrides):
    """A broker in ``locked_out`` rejects all clients once it has been restarted."""
    world = make_world(cluster_kind, locked_out=ALL_BROKERS, **overrides)

    assert_stalled(world, world.run())

    assert world.stopped_ids == [1]
    assert client_traffic(world)[0] is ClientTraffic.STALLED


@each_cluster_kind
def test_lockout_of_a_later_broker_stops_the_roll_there(cluster_kind):
    """Only broker 2 rejects clients after its restart, so the roll aborts before broker 3."""
    world = make_world(cluster_kind, locked_out=(2,))

    assert_stalled(world, world.run())

    assert world.stopped_ids == [1, 2]
    assert client_traffic(world)[:2] == [ClientTraffic.RESUMED, ClientTraffic.STALLED]


@each_cluster_kind
def test_without_elections_a_lockout_stops_at_most_one_broker_later(cluster_kind):
    """Each broker rejects clients after its restart, and the tool elects no leaders.

    Clients stall only once Kafka's own rebalance, every 300 s, makes broker 1 a leader again. By
    then the run may have stopped broker 2, but no further broker.
    """
    world = make_world(cluster_kind, locked_out=ALL_BROKERS, elects_leaders=False)

    assert_stalled(world, world.run())

    assert world.stopped_ids in ([1], [1, 2])


def test_lockout_goes_unnoticed_without_watch_clients():
    """Each broker rejects clients after its restart, which health checks alone do not detect."""
    world = make_world("KRaft", locked_out=ALL_BROKERS, watch_clients=False, plan_size=2)

    assert world.run().exit_code == 0
    assert world.stopped_ids == [1, 2]


@each_cluster_kind
@pytest.mark.parametrize("elects_leaders", [True, False], ids=["elections", "no elections"])
def test_healthy_roll_warns_only_about_a_broker_without_client_traffic(
    cluster_kind, elects_leaders
):
    """No broker rejects clients, so the run normally prints no warning.

    Without leader elections, a restarted broker may lead no partition yet, and so receive no
    writes. The run then warns once that it saw no writes, but still succeeds.
    """
    world = make_world(cluster_kind, elects_leaders=elects_leaders, plan_size=2)

    assert world.run().exit_code == 0
    if set(client_traffic(world)) == {ClientTraffic.RESUMED}:
        assert world.console.errors == []
    else:
        assert not elects_leaders
        (warning,) = world.console.errors
        assert NO_WRITES_WARNING in warning


@each_cluster_kind
def test_busy_cluster_is_not_mistaken_for_stalled_clients(cluster_kind):
    """The cluster has reassignments, brief ISR dropouts and GC pauses, but rejects no client."""
    world = make_world(cluster_kind, background_load=MIX, isr_grace_s=60.0, plan_size=1)

    assert world.run().exit_code == 0
    assert not has_reported(world, CLIENTS_STALLED)


def test_watch_clients_is_refused_without_a_usable_listener():
    world = make_world("ZooKeeper with JMXProxy", has_usable_listener=False)
    world.registry.lock_problem = lambda: None  # the simulated ZooKeeper has no transactions
    with pytest.raises(Refused):
        preflight(world.make_roll(), world.registry.controller(), lambda _node: ("stop", "start"))

    assert has_reported(world, "kafka-protocol-unavailable")


@pytest.mark.parametrize("is_paused", [True, False], ids=["paused", "down"])
def test_simulated_offsets_take_round_trips_and_need_a_running_broker(is_paused):
    world = make_world("KRaft", background_load=BackgroundLoad(round_trip_s=0.2))
    source = world.registry.offset_source()
    began_at = world.clock.now()

    assert source.high_watermarks(1, world.clients.logs, timeout=5.0)
    assert world.clock.now() - began_at >= 0.2

    # The same request fails once the broker is paused or down.
    broker = world.servers[0]
    if is_paused:
        broker.freeze(seconds=8.0)
    else:
        broker.crash(broker.jvm)
    with pytest.raises(RegistryUnavailable):
        source.high_watermarks(1, world.clients.logs, timeout=5.0)


@pytest.mark.parametrize("seed", effort([1], full=[1, 3]))
def test_mixed_workload_is_not_mistaken_for_stalled_clients(seed):
    """Three brokers are restarted with --watch-clients, under a random mix of applications.

    No broker rejects clients, so the applications' own pauses must not be reported as a stall.
    """
    world, result = holds.roll(seed, brokers=3)

    assert result.exit_code == 0
    assert not has_reported(world, CLIENTS_STALLED)


def test_lagging_consumer_group_causes_no_hold_and_no_warning():
    """A consumer group is far behind, and reads only one of its partitions each minute.

    Its offsets on the other partitions stand still, which must not be blamed on a restart.
    """
    world = make_world("KRaft", plan_size=2)
    group = world.clients.add_group("backfill", topic="orders", commit_s=5)
    group.work = lagging(group, world.clients.topics["orders"])

    assert world.run().exit_code == 0
    assert world.console.errors == []


def is_leader_not_restarted(world):
    return lambda log, _second: not was_restarted(world, log.leader)


def world_with_one_locked_out_group(cluster_kind, **overrides):
    """The group "shipping" cannot fetch from a restarted broker, but reaches its coordinator."""
    world = make_world(cluster_kind, **overrides)
    commit_only_if(world.clients.groups["shipping"], is_leader_not_restarted(world))
    return world


@pytest.mark.parametrize("cluster_kind", WORLDS)  # each stores its marker in its own way
def test_lockout_of_one_group_stops_at_the_first_broker_and_is_recorded(cluster_kind):
    world = world_with_one_locked_out_group(cluster_kind)

    exit_code, output = world.run_quietly()

    assert exit_code == ExitStatus.ENDED_EARLY
    assert world.ending.code == CLIENTS_STALLED
    assert "--ignore-clients=shipping" in output
    assert world.stopped_ids == [1]
    (lockout,) = read(world.registry.read_marker())
    assert lockout.groups == ("shipping",)


def test_hold_for_a_stuck_consumer_ends_and_leaves_no_record_once_it_commits_again():
    """The consumer of broker 1's partitions hangs until 5 minutes after that broker's stop."""
    world = make_world("KRaft", plan_size=2, unhealthy_time_limit_s=600.0)

    def may_commit(log, second):
        return log.leader != 1 or not world.stops or second > world.stops[0].at + 300

    commit_only_if(world.clients.groups["shipping"], may_commit)

    assert world.run().exit_code == 0

    (warning,) = world.console.errors
    first_advice, _ = warning.split("End this run")
    assert "First check the consumers of group shipping" in first_advice
    assert "this run continues" in first_advice
    assert world.stopped_ids == [1, 2]
    assert not read(world.registry.read_marker())
    assert "an earlier run" not in world.output


def add_writes(world, topic, rate, may_write):
    """Write ``rate`` records a second to each partition for which ``may_write(log, second)``."""
    logs = world.clients.add_topic(topic, partitions=len(ALL_BROKERS))

    def produce(second):
        for log in logs:
            if may_write(log, second):
                log.end += rate

    world.clients.add_producer(SimpleNamespace(work=produce))


@pytest.mark.parametrize(
    ("signals", "exit_code"),
    [((), ExitStatus.ENDED_EARLY), ((Signal(after_stop=1, delay_s=200),), 143)],
    ids=["time limit", "signal soon after the hold"],
)
@pytest.mark.parametrize("rate", [2, 100], ids=["group first", "topic first"])
def test_locked_out_topic_and_group_are_both_recorded_and_reported(rate, signals, exit_code):
    """The group holds the roll after 75 s. The topic needs 250 s or 30 s, depending on its rate."""
    world = world_with_one_locked_out_group("KRaft", unhealthy_time_limit_s=300.0, signals=signals)
    add_writes(world, "ledger", rate, is_leader_not_restarted(world))

    assert world.run().exit_code == exit_code

    (lockout,) = read(world.registry.read_marker())
    assert (lockout.topics, lockout.groups) == (("ledger",), ("shipping",))
    both_kinds = "writes to topic ledger and commits of consumer group shipping"
    assert any(both_kinds in line and "is held" in line for line in world.console.errors)
    assert both_kinds in world.ending.message
    assert "--ignore-clients=ledger,shipping" in world.ending.text
    assert "First check the consumers" not in world.ending.text


def test_group_is_recorded_if_the_run_is_ended_at_the_first_warning_about_a_topic():
    """The group has not yet paused for longer than a rebalance could take."""
    world = world_with_one_locked_out_group("KRaft", signals=(Signal(after_stop=1, delay_s=110),))
    add_writes(world, "ledger", 100, is_leader_not_restarted(world))

    assert world.run().exit_code == 143

    assert not any(stall.groups for stall in world.roll.clients.recordable_stalls)
    (lockout,) = read(world.registry.read_marker())
    assert lockout.stall.names == ("ledger", "shipping")


def is_repaired_after(world, seconds):
    """Let a client fail on restarted brokers, until that long after the first stop."""
    return lambda log, second: (
        not was_restarted(world, log.leader) or second > world.stops[0].at + seconds
    )


def world_with_stalled_topic_and_group_that_ends(repair_s, group_ends_s):
    """The group stops on the restarted broker first, and later on all others too."""
    world = world_with_one_locked_out_group("KRaft", unhealthy_time_limit_s=300.0, plan_size=1)
    add_writes(world, "ledger", 100, is_repaired_after(world, repair_s))
    commit_only_if(
        world.clients.groups["shipping"],
        lambda _log, second: not world.stops or second < world.stops[0].at + group_ends_s,
    )
    return world


def test_job_that_ends_during_a_brief_hold_by_a_topic_does_not_prolong_the_hold():
    world = world_with_stalled_topic_and_group_that_ends(repair_s=130, group_ends_s=100)

    assert world.run().exit_code == 0

    assert "consumer group shipping stopped" in world.console.errors[0]
    assert not read(world.registry.read_marker())


def test_group_stays_recorded_if_its_consumers_are_stopped_during_the_hold():
    world = world_with_stalled_topic_and_group_that_ends(repair_s=5000, group_ends_s=200)

    assert_stalled(world, world.run())

    (lockout,) = read(world.registry.read_marker())
    assert lockout.groups == ("shipping",)


def test_topic_that_resumes_during_a_hold_by_a_group_leaves_the_record():
    world = world_with_one_locked_out_group("KRaft", unhealthy_time_limit_s=300.0)
    add_writes(world, "ledger", 2, is_repaired_after(world, 200))

    assert_stalled(world, world.run())

    assert "topic ledger" in world.console.errors[0]
    (lockout,) = read(world.registry.read_marker())
    assert (lockout.topics, lockout.groups) == ((), ("shipping",))


def test_hold_for_one_group_is_extended_to_groups_that_commit_less_often():
    world = world_with_one_locked_out_group("KRaft", check_count=18)
    for name in ("reports", "search"):
        group = world.clients.add_group(name, topic="orders", commit_s=60)
        commit_only_if(group, is_leader_not_restarted(world))

    assert_stalled(world, world.run())

    assert "consumer group shipping stopped" in world.console.errors[0]
    (lockout,) = read(world.registry.read_marker())
    assert lockout.groups == ("reports", "search", "shipping")
    assert "First check the consumers" not in world.ending.text


@pytest.mark.parametrize("interval_s", effort([20.0], full=[12.0, 20.0]))
def test_lockout_of_kafka_streams_is_found_with_other_check_intervals(interval_s):
    world = make_world("KRaft", check_interval_s=interval_s, plan_size=1)
    group = world.clients.add_group("streams", topic="orders", commit_s=30)
    commit_only_if(group, is_leader_not_restarted(world))

    assert_stalled(world, world.run())


@pytest.mark.parametrize(("after_stop_s", "is_recorded"), [(105.0, False), (135.0, True)])
def test_signal_records_the_pause_of_one_group_only_if_it_outlasts_a_rebalance(
    after_stop_s, is_recorded
):
    """Broker 1 is elected about 65 s after its stop."""
    signal = Signal(after_stop=1, delay_s=after_stop_s)
    world = world_with_one_locked_out_group("KRaft", signals=(signal,))

    assert world.run().exit_code == 143
    assert not world.roll.clients.holds
    assert bool(read(world.registry.read_marker())) == is_recorded


def test_a_few_records_on_the_restarted_leader_are_treated_as_resumed_traffic():
    """After its restart, broker 1 at first receives only one burst of three records per partition.

    That is far below the usual rate, but shows that clients can reach it, so nothing is reported.
    """
    world = make_world("KRaft", plan_size=1)
    world.clients._producers = ()  # remove the default producers
    logs = [log for topic in ("a", "b") for log in world.clients.add_topic(topic, partitions=4)]
    became_leader_at = None

    def work(second):
        """Write a record every 5 s, but only three in broker 1's first 48 s as the new leader."""
        nonlocal became_leader_at
        for log in logs:
            has_restarted_leader = log.leader == 1 and was_restarted(world, broker_id=1)
            if has_restarted_leader and became_leader_at is None:
                became_leader_at = second
            if has_restarted_leader and second - became_leader_at < 48:
                if second - became_leader_at == 24:
                    log.end += 3
            elif second % 5 == 0:
                log.end += 1

    world.clients.add_producer(SimpleNamespace(work=work))

    assert world.run().exit_code == 0
    assert world.console.errors == []


def test_stall_is_not_cleared_when_the_load_rises_on_other_brokers():
    """Writes to "ledger" stall on broker 1 after its restart. Later, the other brokers get more.

    The topic's total write rate recovers, but broker 1 still receives none of those writes. The run
    must report the stall and stop no other broker.
    """
    world = make_world("KRaft", unhealthy_time_limit_s=300.0)
    logs = world.clients.add_topic("ledger", partitions=4)

    def work(second):
        """Write only through brokers that were not restarted, and 40% more after 150 s."""
        has_risen = world.stops and second > world.stops[0].at + 150
        for log in logs:
            if not was_restarted(world, broker_id=log.leader or 1):
                log.end += 1400 if has_risen else 1000

    world.clients.add_producer(SimpleNamespace(work=work))

    assert_stalled(world, world.run())

    assert world.stopped_ids == [1]


@pytest.mark.parametrize("seed", effort([1], full=[1, 2]))
def test_without_elections_the_broker_that_locks_consumers_out_is_blamed(seed):
    """Broker 1 rejects consumers after its restart, and the tool elects no leaders.

    The consumers stall only when Kafka itself makes broker 1 a leader again. The run may have
    restarted another broker by then, but must blame only broker 1.
    """
    world = make_world("KRaft", elects_leaders=False, background_load=BackgroundLoad(seed=seed))
    lock_consumers_out_of_broker_1(world)

    result = world.run()

    assert_stalled(world, result)

    assert "clients have not come back to broker 1 (n1)" in world.ending.message
    broker_1_traffic, *other_traffic = client_traffic(world)
    assert broker_1_traffic is ClientTraffic.STALLED
    assert ClientTraffic.STALLED not in other_traffic


@pytest.mark.parametrize(
    ("auto_rebalance", "expects_elections"), [("true", True), ("false", False)]
)
def test_watch_clients_elects_leaders_only_if_auto_rebalance_is_enabled(
    auto_rebalance, expects_elections
):
    """The user passes --watch-clients but no option about elections (``elects_leaders=None``).

    The tool then elects preferred leaders only if Kafka would eventually do so itself.
    """
    world = make_world("KRaft", elects_leaders=None, plan_size=1)
    world.settings_of = lambda _server: {"auto.leader.rebalance.enable": auto_rebalance}

    assert world.run().exit_code == 0
    assert world.roll.elects_leaders is expects_elections


def test_unreadable_rebalance_setting_implies_no_election():
    """The user passes no option about elections (``elects_leaders=None``).

    The tool would follow auto.leader.rebalance.enable, but is not allowed to read it. It therefore
    elects no leaders, and warns even with --quiet.
    """
    world = make_world("KRaft", elects_leaders=None, plan_size=1)
    world.registry.running_settings = raising(RegistryDenied("an ACL is missing"))

    exit_code, _ = world.run_quietly()

    assert exit_code == 0
    assert not world.roll.elects_leaders
    assert "enable could not be read" in world.console.lines[0]


def test_brokers_without_any_writes_cause_a_warning_even_with_quiet():
    """The cluster has no producers, so the run cannot see that restarted brokers reject clients.

    The run succeeds, but must warn that it saw no writes.
    """
    world = make_world("KRaft", locked_out=ALL_BROKERS, plan_size=2)
    world.clients._producers = ()

    exit_code, _ = world.run_quietly()

    assert exit_code == 0
    (warning,) = world.console.lines
    assert "no client was seen writing through brokers 1" in warning


@pytest.mark.parametrize(
    ("after_stop_s", "is_recorded"),
    [(2.0, False), (70.0, False), (90.0, True)],
    ids=["down", "just elected", "leading"],
)
def test_signal_before_clients_return_warns_and_keeps_the_broker_in_the_resume_command(
    after_stop_s, is_recorded
):
    """Broker 1 rejects clients after its restart. SIGTERM arrives ``after_stop_s`` after its stop.

    The run has seen no writes through broker 1, so it always warns and lists broker 1 in the resume
    command.

    The run records a lockout only if a leader has received no writes for 15 s. Broker 1 is still
    down at 2 s, and has only just become a leader at 70 s. Only the signal at 90 s comes late
    enough.
    """
    world = make_world(
        "KRaft", locked_out=ALL_BROKERS, signals=(Signal(after_stop=1, delay_s=after_stop_s),)
    )

    assert world.run().exit_code == 143
    assert has_reported(world, CLIENTS_STALLED) == is_recorded
    assert any(f"{NO_WRITES_WARNING} 1" in line for line in world.console.errors)
    assert world.ending.commands == ("resume 1,2,3,4",)
    assert world.roll.pace.stalled_at  # otherwise --started-before would skip the broker
    assert len(read(world.registry.read_marker())) == (1 if is_recorded else 0)


def add_unaffected_producer(world):
    logs = world.clients.add_topic("heartbeats", partitions=4)

    def work(_second):
        for log in logs:
            log.end += 10

    world.clients.add_producer(SimpleNamespace(work=work))


def lock_consumers_out_of_broker_1(world):
    for group in world.clients.groups.values():

        def work(second, group=group, original_work=group.work):
            if was_restarted(world, broker_id=1):
                for log in (*group._logs, group.offsets_log):
                    # The producers have already written in this simulated second, so only the
                    # consumers find the partition unreachable.
                    if log.leader == 1:
                        log.is_reachable = False
            original_work(second)

        group.work = work


@pytest.mark.parametrize(
    ("set_up_clients", "locked_out", "after_stop_s"),
    [(add_unaffected_producer, ALL_BROKERS, 90.0), (lock_consumers_out_of_broker_1, (), 120.0)],
    ids=["one writer survives", "only consumers"],
)
def test_signal_records_an_undecided_stall_although_writes_were_seen(
    set_up_clients, locked_out, after_stop_s
):
    """Some clients stall after broker 1's restart, while others still write through it.

    SIGTERM arrives while the stall is "undecided", that is, too short to block the next stop. The
    run must still record the stall in the recovery marker, so that the next run checks it.
    """
    world = make_world(
        "KRaft", locked_out=locked_out, signals=(Signal(after_stop=1, delay_s=after_stop_s),)
    )
    set_up_clients(world)

    exit_code, _ = world.run_quietly()

    assert exit_code == 143
    assert not world.roll.clients.holds  # nothing blocks the next stop yet
    assert "It is recorded" in world.console.lines[0]
    assert [lockout.node.id for lockout in read(world.registry.read_marker())] == [1]
    assert client_traffic(world)[0] is ClientTraffic.STALLED
    assert world.ending.commands == ("resume 1,2,3,4",)


def test_hold_is_printed_with_quiet_and_the_final_message_gives_the_stop_command():
    """Broker 1 rejects clients for long enough to block the next stop. Then SIGTERM arrives.

    Even with --quiet, the run reports why it was waiting, and how to stop the faulty broker.
    """
    world = make_world(
        "KRaft", locked_out=ALL_BROKERS, signals=(Signal(after_stop=1, delay_s=130.0),)
    )

    exit_code, _ = world.run_quietly()

    assert exit_code == 143
    assert world.roll.clients.holds  # the stall is blocking the next stop
    assert "The next stop is held" in world.console.lines[0]  # before the line about the signal
    assert world.hosts[0].stop_by_hand in world.ending.text


def test_lockouts_of_one_batch_are_all_recorded():
    world = make_world("KRaft", locked_out=ALL_BROKERS, max_unavailable=2, replication_factor=2)

    assert_stalled(world, world.run())

    recorded_ids = [lockout.node.id for lockout in read(world.registry.read_marker())]

    assert sorted(recorded_ids) == sorted(world.stopped_ids)
    assert len(recorded_ids) == 2


def test_signal_records_no_lockout_until_a_second_offset_reading_confirms_the_stall():
    """No client is locked out, but offsets were read only once after broker 1 became a leader.

    A single reading cannot show any writes, so the traffic only appears to have stalled.
    """
    world = make_world(
        "KRaft",
        check_interval_s=30.0,
        check_count=4,
        unhealthy_time_limit_s=600.0,
        signals=(Signal(after_stop=1, delay_s=112.0),),
    )

    assert world.run().exit_code == 143
    assert world.roll.clients.undecided_stalls
    assert world.registry.read_marker() == ""
    assert not has_reported(world, CLIENTS_STALLED)


def test_resume_command_omits_a_broker_whose_clients_returned_before_the_signal():
    """SIGTERM arrives when broker 1 serves clients again, but before its health checks finish.

    The resume command would restart broker 1 again if its clients had not returned. They have
    returned, so the command lists only the other brokers.
    """
    world = make_world("KRaft", signals=(Signal(after_stop=1, delay_s=120.0),))

    assert world.run().exit_code == 143
    assert world.roll.record(world.roll.plan[0]).recovered_at is None
    assert world.ending.commands == ("resume 2,3,4",)


# Runs that follow a recorded lockout


def test_lockout_is_recorded_and_the_resume_command_includes_its_broker():
    """Broker 2 rejects clients after its restart, so the run aborts.

    The recovery marker must record broker 2 and its stalled topics, beginning with the busiest one,
    "orders". The resume command must restart broker 2 again.
    """
    world = make_world("KRaft", locked_out=(2,))

    result = world.run()

    (lockout,) = read(world.registry.read_marker())

    assert lockout.node.id == 2
    assert lockout.topics[0] == "orders"
    assert lockout.usual_rates[0] > 0
    assert world.ending.commands == ("resume 2,3,4",)
    assert result.exit_code == ExitStatus.ENDED_EARLY


def world_with_lockout_of_broker_2(
    is_fixed, plan=ALL_BROKERS, age=timedelta(), ignored=(), groups=(), **lockout_fields
):
    """Return a world without --watch-clients, in which an earlier run found broker 2 stalled."""
    world = make_world("KRaft", watch_clients=False, locked_out=() if is_fixed else ALL_BROKERS)
    broker = world.servers[1]
    broker.jvms.insert(0, broker.jvm)  # make the broker appear already restarted
    world.clients.follow()
    make_roll = world.make_roll

    def with_lockout():
        roll = make_roll()
        recorded_at = datetime.now().astimezone() - age
        topics = () if groups else ("orders", "clicks")
        lockout = Lockout(
            node=Broker(2, "n2"), at=recorded_at, by="cron", topics=topics, groups=groups
        )
        lockout = replace(lockout, **lockout_fields)
        roll.marker.lockouts = (lockout,)
        roll.settings = replace(roll.settings, ignore_clients=ignored)
        roll.choose(roll.brokers[node_id] for node_id in plan)
        return roll

    world.make_roll = with_lockout
    return world


@pytest.mark.parametrize("groups", [(), ("shipping", "analytics")], ids=["topics", "groups"])
def test_later_run_stops_only_the_stalled_broker(groups):
    """An earlier run recorded stalled topics or consumer groups on broker 2.

    All four brokers are planned. Only broker 2 may be restarted, because that could be the fix.

    The clients are still stalled after that restart, so the run aborts and keeps the record.
    """
    world = world_with_lockout_of_broker_2(is_fixed=False, groups=groups)

    assert_stalled(world, world.run())

    assert world.stopped_ids == [2]
    assert world.roll.marker.lockouts


def test_later_run_without_the_stalled_broker_stops_none():
    """An earlier run recorded that broker 2 rejects clients, and it still does.

    Restarting brokers 3 and 4 cannot fix that and could spread the problem, so the run is refused.
    """
    world = world_with_lockout_of_broker_2(is_fixed=False, plan=(3, 4))

    assert world.run().exit_code == ExitStatus.REFUSED
    assert world.ending.code == CLIENTS_STALLED
    assert world.stopped_ids == []


@pytest.mark.parametrize("groups", [(), ("shipping", "analytics")], ids=["topics", "groups"])
def test_later_run_finishes_after_the_fix_and_clears_the_record(groups):
    """An earlier run recorded stalled topics or consumer groups on broker 2, which is now fixed.

    This run restarts broker 2 first, sees the clients return, and clears the recovery marker.
    """
    world = world_with_lockout_of_broker_2(is_fixed=True, plan=(1, 2), groups=groups)

    assert world.run().exit_code == 0
    assert world.stopped_ids == [2, 1]
    assert world.registry.read_marker() == ""


def world_with_recorded_topic_and_group(may_write, may_commit, **overrides):
    world = world_with_lockout_of_broker_2(
        is_fixed=True, plan=(3,), topics=("ledger",), groups=("shipping",), **overrides
    )
    add_writes(world, "ledger", 100, lambda log, _second: may_write or log.leader != 2)
    commit_only_if(
        world.clients.groups["shipping"], lambda log, _second: may_commit or log.leader != 2
    )
    return world


@pytest.mark.parametrize(
    ("repaired", "stalled"),
    [("ledger", "shipping"), ("shipping", "ledger")],
    ids=["topic", "group"],
)
def test_repair_of_one_kind_does_not_end_a_lockout_of_both(repaired, stalled):
    world = world_with_recorded_topic_and_group(repaired == "ledger", repaired == "shipping")

    assert world.run().exit_code == ExitStatus.REFUSED

    assert world.stopped_ids == []
    assert f"--ignore-clients={stalled}" in world.ending.text
    assert repaired not in world.ending.text
    (lockout,) = world.roll.marker.lockouts
    assert lockout.stall.names == ("ledger", "shipping")


@pytest.mark.parametrize("ignored", [(), ("shipping",)], ids=["repaired", "ignored"])
def test_lockout_of_both_kinds_ends_once_neither_is_left(ignored):
    world = world_with_recorded_topic_and_group(True, may_commit=not ignored, ignored=ignored)

    assert world.run().exit_code == 0
    assert not world.roll.marker.lockouts


@pytest.mark.parametrize(
    ("error", "reason"),
    [(RegistryDenied("denied"), "Describe ACL"), (RegistryUnavailable("late"), "are unreadable")],
    ids=["denied", "timed out"],
)
def test_unreadable_group_beside_a_repaired_topic_is_not_blamed_on_the_broker(error, reason):
    world = world_with_recorded_topic_and_group(may_write=True, may_commit=True)
    source = world.registry.offset_source()
    source.committed = raising(error)
    world.registry.offset_source = lambda: source

    assert world.run().exit_code == ExitStatus.REFUSED
    assert reason in world.ending.message
    assert "--ignore-clients=shipping" in world.ending.text


@pytest.mark.parametrize("repair_s", [150, 5000], ids=["hold ends", "hold lasts"])
def test_new_hold_for_the_topic_does_not_erase_the_recorded_group(repair_s):
    """The group is already stalled during this run's baseline, so only the record knows of it."""
    world = make_world("KRaft")
    make_roll = world.make_roll

    def with_lockout():
        roll = make_roll()
        at = datetime.now().astimezone()
        roll.marker.lockouts = (Lockout(Broker(1, "n1"), at, "cron", ("ledger",), ("shipping",)),)
        return roll

    world.make_roll = with_lockout
    add_writes(world, "ledger", 100, is_repaired_after(world, repair_s))
    commit_only_if(world.clients.groups["shipping"], lambda log, _second: log.leader != 1)

    assert_stalled(world, world.run())

    assert world.stopped_ids == [1]
    (lockout,) = read(world.registry.read_marker())
    assert lockout.stall.names == ("ledger", "shipping")
    assert re.search(r"--ignore-clients=\S*shipping", world.ending.text)


def test_expired_lockout_is_cleared_and_does_not_block_the_run():
    """A recorded lockout expires after three days."""
    world = world_with_lockout_of_broker_2(is_fixed=False, plan=(3,), age=timedelta(days=4))

    assert world.run().exit_code == 0
    assert not world.roll.marker.lockouts


@pytest.mark.parametrize(
    ("plan", "is_kept"),
    [((3,), True), ((2,), True), ((2, 3), False)],
    ids=["only another broker", "only the stalled broker", "both brokers"],
)
def test_ignored_lockout_is_kept_unless_the_roll_finishes(plan, is_kept):
    """An earlier run recorded that clients of "orders" and "clicks" stalled on broker 2.

    --ignore-clients matches both topics, so the record does not block this run. A run that restarts
    broker 2 and another broker is treated as a finished roll, and clears the record. A restart of a
    single broker keeps the record for later runs.
    """
    world = world_with_lockout_of_broker_2(is_fixed=False, plan=plan, ignored=["orders", "cl*"])

    assert world.run().exit_code == 0
    assert bool(world.roll.marker.lockouts) is is_kept
    is_reported_as_cleared = "was cleared" in world.output
    assert is_reported_as_cleared is not is_kept


def test_trickle_of_writes_does_not_end_a_recorded_lockout():
    """An earlier run recorded that 100 writes per second to "ledger" stalled on broker 2.

    The broker accepts clients again, but only 2% of the writes are back, so broker 3 is not
    stopped.
    """
    world = world_with_lockout_of_broker_2(
        is_fixed=True, plan=(3,), topics=("ledger",), usual_rates=(100.0,)
    )
    logs = world.clients.add_topic("ledger", partitions=4)

    def work(_second):
        for log in logs:
            # Broker 2 receives 2 records per second, far below the recorded rate of 100.
            log.end += 2 if log.leader == 2 else 102

    world.clients.add_producer(SimpleNamespace(work=work))

    assert world.run().exit_code == ExitStatus.REFUSED
    assert world.stopped_ids == []


@pytest.mark.parametrize("is_fixed", [True, False])
def test_empty_plan_clears_a_lockout_only_if_its_traffic_has_resumed(is_fixed):
    """An earlier run recorded that broker 2 rejects clients."""
    world = world_with_lockout_of_broker_2(is_fixed=is_fixed, plan=())

    assert world.run().exit_code == (0 if is_fixed else ExitStatus.REFUSED)
    assert bool(world.roll.marker.lockouts) == bool(world.outcome.incidents) != is_fixed
    assert ("run the same command again" in world.ending.text) != is_fixed


def test_stalled_broker_that_leads_nothing_is_not_blamed_again():
    """An earlier run recorded that writes to "ledger" stalled on broker 2, which is now fixed.

    Broker 1 leads the topic's only partition, so no write can confirm the fix. The run is refused,
    and suggests an election or ignoring the topic instead of stopping broker 2.
    """
    world = world_with_lockout_of_broker_2(is_fixed=True, plan=(3,), topics=("ledger",))
    (log,) = world.clients.add_topic("ledger", partitions=1)
    log.replicas = (1, 2)
    log.leader = 1

    assert world.run().exit_code == ExitStatus.REFUSED
    message = world.ending.message
    assert "--elect-preferred-leaders" in message
    assert "--ignore-clients=ledger" in message
    assert "Stop it" not in message


@pytest.mark.parametrize(
    "lockout_fields",
    [
        {"topics": ("deleted",)},
        {"topics": ("deleted", "also-deleted", "orders")},
        {"groups": ("idle",)},
        {"node": Broker(9, "n9")},
    ],
    ids=["topic", "most topics", "group", "broker"],
)
def test_lockout_is_cleared_at_once_if_its_topic_group_or_broker_is_gone(lockout_fields):
    """An earlier run recorded a lockout that names a topic, group or broker that no longer exists.

    That traffic can never return, so the run must clear the record without waiting for it. Of the
    named topics, only "orders" exists. There is no broker 9. The group "idle" has no committed
    offsets, so it looks like a deleted group.
    """
    world = world_with_lockout_of_broker_2(is_fixed=True, plan=(3,), **lockout_fields)
    group = world.clients.add_group("idle", topic="orders", commit_s=5)
    group.committed = {}
    group.work = lambda _second: None

    assert world.run().exit_code == 0
    assert not world.roll.marker.lockouts
    # The stop waited for the usual health checks, but not for the 120 s time limit.
    assert world.stops[0].at - world.began < world.roll.rule.streak_s + 60


@pytest.mark.parametrize(
    ("request_name", "groups"), [("leaders", ()), ("high_watermarks", ()), ("committed", ("a",))]
)
def test_unreadable_offsets_are_not_blamed_on_the_broker(request_name, groups):
    """An earlier run recorded that broker 2 rejects clients, and the broker has since been fixed.

    One of the requests that would confirm the fix times out. The run is refused and keeps the
    record, but gives the unreadable offsets as the reason.
    """
    world = world_with_lockout_of_broker_2(is_fixed=True, plan=(3,), groups=groups)
    source = world.registry.offset_source()
    setattr(source, request_name, raising(RegistryUnavailable("timed out")))
    world.registry.offset_source = lambda: source

    assert world.run().exit_code == ExitStatus.REFUSED
    assert world.roll.marker.lockouts
    assert "offsets of that traffic are unreadable" in world.ending.message


def test_deleted_topic_does_not_end_the_lockout_of_the_others():
    """The topic "deleted" does not exist, but "orders" does, and its clients are still stalled."""
    world = world_with_lockout_of_broker_2(is_fixed=False, plan=(3,), topics=("deleted", "orders"))

    assert world.run().exit_code == ExitStatus.REFUSED
    assert world.stopped_ids == []
    assert world.roll.marker.lockouts


def test_lockout_is_kept_while_its_broker_is_stopped():
    """An earlier run recorded that broker 2 rejects clients. Broker 2 is now unregistered.

    The tool clears such a record if the broker was removed from the cluster. Broker 2 is still a
    preferred leader, so the tool treats it as only stopped. The record stays and blocks the run.
    """
    world = world_with_lockout_of_broker_2(is_fixed=False, plan=(3,))
    original_observe = world.registry.observe

    def observe_broker_2_as_absent(broker_ids, *args):
        if broker_ids == [2]:
            return {2: Membership(Presence.ABSENT)}
        return original_observe(broker_ids, *args)

    world.registry.observe = observe_broker_2_as_absent

    assert world.run().exit_code == ExitStatus.REFUSED
    assert world.roll.marker.lockouts


@pytest.mark.parametrize("topics", [(), ("clicks",)], ids=["alone", "with a topic"])
def test_lockout_of_a_group_ends_although_its_first_offset_reads_fail(topics):
    """An earlier run recorded the consumer group "shipping" as stalled. It has since recovered.

    This run can succeed only if it retries the failed reads and sees the group's new commits.
    """
    world = world_with_lockout_of_broker_2(
        is_fixed=True, plan=(3,), topics=topics, groups=("shipping",)
    )
    source = world.registry.offset_source()
    original_committed = source.committed
    errors = [RegistryUnavailable("loading")] * 2

    def fail_twice(*request):
        if errors:
            raise errors.pop()
        return original_committed(*request)

    source.committed = fail_twice
    world.registry.offset_source = lambda: source

    assert world.run().exit_code == 0


def test_missing_describe_acl_on_a_group_is_reported_without_waiting():
    """An earlier run recorded the group "shipping" as stalled. This run may not read its offsets.

    Waiting cannot fix a missing ACL. The run must be refused after the usual health checks
    (``streak_s``), without also waiting for the 120 s time limit.
    """
    world = world_with_lockout_of_broker_2(is_fixed=True, plan=(3,), groups=("shipping",))
    source = world.registry.offset_source()
    source.committed = raising(RegistryDenied("denied"))
    world.registry.offset_source = lambda: source

    result = world.run()

    assert result.exit_code == ExitStatus.REFUSED
    assert result.at - world.began < world.roll.rule.streak_s + 60
    assert "Describe ACL" in world.ending.message


def test_recorded_lockout_blocks_a_run_that_cannot_read_offsets():
    """An earlier run recorded that broker 2 rejects clients, and the broker has since been fixed.

    Without offsets, this run cannot see that the clients are back, so it must not stop broker 3.
    """
    world = world_with_lockout_of_broker_2(is_fixed=True, plan=(3,))
    world.registry.offset_source = lambda: None

    assert world.run().exit_code == ExitStatus.REFUSED
    assert world.stopped_ids == []
