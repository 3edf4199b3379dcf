"""A restarted broker is still judged if it gets its leadership or its metadata late."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import ExitStatus, RegistryUnavailable
from kafka_rolling_restart.roll import marker
from kafka_rolling_restart.roll.verify import open_checks
from kafka_rolling_restart.roll.waiting.wait import wait_for_health
from tests.simulation.schedule import KRAFT, ZOOKEEPER, BrokerBehaviour, Signal
from tests.support.effort import effort
from tests.support.samples.properties_files import OPERATOR_FILE
from tests.support.worlds.file_world import (
    FILE_WITHOUT_RETENTION,
    LOSES_DATA,
    OLD_OFFSET,
    single_replica_cluster,
    was_restarted,
    world_with_replaced_file,
)

LEADERSHIP_DELAY_S = 280


def cluster_with_late_leaders(offset_after_restart, **schedule):
    """Return brokers whose single-replica partitions stay offline for 280 s after a restart."""
    defaults = {
        "brokers": (BrokerBehaviour(leadership_delay_s=LEADERSHIP_DELAY_S),) * 3,
        "unhealthy_time_limit_s": 600,
        "has_usable_listener": True,
    }
    return single_replica_cluster(offset_after_restart, **defaults | schedule)


def assert_left_stopped(world, broker_ids):
    result = world.run()

    assert result.exit_code == ExitStatus.BROKER_DOWN
    assert world.ending.code == LOSES_DATA
    assert "was LEFT STOPPED" in world.ending.message
    assert "UNVERIFIED" not in world.ending.message
    assert sorted(world.stopped_ids) == sorted(broker_ids * 2)
    assert result.eventually_up.isdisjoint(broker_ids)
    assert sorted(record.node.id for record in marker.read(world.lock.marker)) == broker_ids


@pytest.mark.parametrize("check_count", [1, 12])
@pytest.mark.parametrize("registry", [KRAFT, ZOOKEEPER])
def test_empty_broker_is_stopped_as_soon_as_it_leads(registry, check_count):
    world = cluster_with_late_leaders(0, registry=registry, check_count=check_count)

    assert_left_stopped(world, [1])

    led_from = world.servers[0].jvm.registered_at + LEADERSHIP_DELAY_S
    assert 0 < world.stops[1].at - led_from < 10
    assert world.elections == []
    assert ("kafka-leader-election.sh" in world.ending.steps[-1]) == (registry == KRAFT)


def test_empty_broker_that_begins_to_lead_during_the_last_health_check_is_stopped():
    """Each health check is slow, and broker 1 is elected during the only one after its restart. A
    request for its offsets before that check would get none, and the roll would continue."""
    world = cluster_with_late_leaders(0, check_count=1, elects_leaders=False)

    def delay_health_checks():
        check = world.roll.watch.check

        def slow_check(*arguments):
            world.clock.sleep(LEADERSHIP_DELAY_S)
            return check(*arguments)

        world.roll.watch.check = slow_check

    world.after_preflight = delay_health_checks

    assert_left_stopped(world, [1])


@pytest.mark.parametrize("registry", effort([KRAFT], full=[KRAFT, ZOOKEEPER]))
def test_intact_broker_that_leads_late_gets_no_warning(registry):
    assert cluster_with_late_leaders(OLD_OFFSET, registry=registry).run_quietly() == (0, "")


@pytest.mark.parametrize("later_by_s", [0, 15], ids=["together", "during the first stop"])
def test_every_empty_broker_of_a_batch_is_stopped(later_by_s):
    """Broker 1 takes 25 s to stop. Broker 2 becomes a leader with it, or during that stop."""
    brokers = (
        BrokerBehaviour(leadership_delay_s=100, exits_after_s=25),
        BrokerBehaviour(leadership_delay_s=100 + later_by_s, exits_after_s=25),
        BrokerBehaviour(),
        BrokerBehaviour(),
    )
    assert_left_stopped(cluster_with_late_leaders(0, brokers=brokers, max_unavailable=2), [1, 2])


def test_signal_does_not_interrupt_the_second_stop():
    world = cluster_with_late_leaders(0, signals=(Signal(after_stop=2, delay_s=0.5),))

    assert_left_stopped(world, [1])

    assert world.signalled


def signal_notice(world):
    (notice,) = [line for line in world.output.splitlines() if "[signal-received]" in line]
    return notice


@pytest.mark.parametrize("leadership_delay_s", [0, LEADERSHIP_DELAY_S])
def test_signal_during_the_second_stop_does_not_advise_a_start(leadership_delay_s):
    world = cluster_with_late_leaders(
        0,
        brokers=(BrokerBehaviour(leadership_delay_s=leadership_delay_s),) * 3,
        signals=(Signal(after_stop=2, delay_s=0.5),),
    )

    assert_left_stopped(world, [1])

    notice = signal_notice(world)
    assert "exit once broker 1 (n1) is stopped" in notice
    assert "Do NOT start broker 1 (n1)" in notice
    assert "is back" not in notice
    assert "you must start" not in notice


@pytest.mark.parametrize(
    ("schedule", "exit_code"),
    [
        ({"unhealthy_time_limit_s": 60}, ExitStatus.ENDED_EARLY),
        ({"signals": (Signal(after_stop=1, delay_s=100),)}, 143),
        ({"signals": (Signal(after_stop=1, delay_s=1),)}, 143),
    ],
    ids=["time limit", "SIGTERM during the wait", "SIGTERM during the restart"],
)
def test_run_that_ends_before_the_comparison_says_that_the_data_is_unverified(schedule, exit_code):
    world = cluster_with_late_leaders(0, **schedule)

    assert world.run().exit_code == exit_code
    assert "The data of broker 1 (n1) is UNVERIFIED" in world.ending.message
    assert "BEFORE you elect a leader or resume" in world.ending.steps[0]
    assert world.stopped_ids == [1]
    assert world.elections == []


@pytest.mark.parametrize("delay_s", [3, 25])
def test_interrupted_run_still_stops_an_empty_broker_that_leads_within_seconds(delay_s):
    brokers = (BrokerBehaviour(leadership_delay_s=delay_s),) * 3
    signals = (Signal(after_stop=1, delay_s=1),)
    assert_left_stopped(cluster_with_late_leaders(0, brokers=brokers, signals=signals), [1])


def test_interrupted_run_does_not_call_verified_data_unverified():
    world = single_replica_cluster(OLD_OFFSET, signals=(Signal(after_stop=1, delay_s=1),))

    assert world.run().exit_code == 143
    assert "UNVERIFIED" not in world.output


@pytest.mark.parametrize("delay_s", [1, 10])
def test_lost_line_is_found_although_the_broker_lists_no_topics_yet(delay_s):
    world = world_with_replaced_file(
        FILE_WITHOUT_RETENTION,
        post_stop=None,
        registry=ZOOKEEPER,
        has_usable_listener=True,
        brokers=(BrokerBehaviour(metadata_delay_s=delay_s),) * 3,
    )

    assert_left_stopped(world, [1])

    assert "DELETED in topic topic." in world.ending.message


def test_lost_line_is_found_if_the_settings_become_readable_during_the_wait():
    """Request 1 is the preflight's. The next eight fail, which is more than the restart sends."""
    world = world_with_replaced_file(
        FILE_WITHOUT_RETENTION, post_stop=None, plan_size=1, check_count=12
    )
    world.fail_settings_requests(range(2, 10))

    assert_left_stopped(world, [1])

    assert world.elections == []


def test_broker_whose_settings_stay_unreadable_is_elected_before_it_has_recovered():
    world = world_with_replaced_file(OPERATOR_FILE, plan_size=1)
    world.fail_settings_requests(range(2, 100))
    election_times = []

    def record_election(_ids, _timeout):
        election_times.append(world.clock.now())
        return ()

    world.registry.elect_preferred = record_election

    assert world.run().exit_code == 0
    assert world.stops[0].at < election_times[-1] < world.roll.progress.records[0].recovered_at


def test_interrupted_run_says_that_unreadable_settings_are_unverified():
    signals = (Signal(after_stop=1, delay_s=1),)
    world = world_with_replaced_file(OPERATOR_FILE, plan_size=1, signals=signals)
    world.fail_settings_requests(range(2, 100))

    assert world.run().exit_code == 143
    assert "The settings of broker 1 (n1) are UNVERIFIED" in world.ending.message


def empty_broker_without_placement(outage_s):
    return without_placement(single_replica_cluster(0, check_count=1), outage_s)


def without_placement(world, outage_s):
    """Make the topic IDs unreadable for a while after the first stop."""
    read_placement = world.registry.placement

    def placement(*arguments, **options):
        if world.stops and world.clock.now() < world.stops[0].at + outage_s:
            raise RegistryUnavailable("timed out")
        return read_placement(*arguments, **options)

    world.registry.placement = placement
    return world


def test_offsets_that_fell_back_hold_the_roll_until_the_loss_is_confirmed():
    assert_left_stopped(empty_broker_without_placement(outage_s=70), [1])


def test_suspected_loss_is_not_forgotten_when_clients_refill_the_partition():
    world = empty_broker_without_placement(outage_s=70)

    def high_watermark_of(_server):
        is_empty = world.stops and world.clock.now() < world.stops[0].at + 25
        return 0 if is_empty else OLD_OFFSET

    world.high_watermark_of = high_watermark_of

    assert_left_stopped(world, [1])


def test_offsets_that_fell_back_are_reported_if_the_loss_is_never_confirmed():
    world = empty_broker_without_placement(outage_s=5000)

    assert world.run().exit_code == ExitStatus.ENDED_EARLY
    assert "UNVERIFIED, because offsets have FALLEN BACK" in world.ending.message


def test_steps_begin_with_the_unverified_broker_of_the_batch():
    """Brokers 1 and 2 come back empty, but only broker 1 leads. The last step would elect both."""
    brokers = (BrokerBehaviour(), BrokerBehaviour(leadership_delay_s=LEADERSHIP_DELAY_S)) * 2
    world = cluster_with_late_leaders(0, brokers=brokers, max_unavailable=2)

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    assert "On broker 2 (n2), NOW check" in world.ending.steps[0]


def cluster_with_slow_offsets(offset_after_restart, delay_s, leadership_delay_s=150, **schedule):
    """Return brokers that look healthy once they lead, but report offsets ``delay_s`` later."""
    brokers = (BrokerBehaviour(leadership_delay_s=leadership_delay_s),) * 3
    defaults = {"brokers": brokers, "check_count": 1, "elects_leaders": False}
    world = cluster_with_late_leaders(offset_after_restart, **defaults | schedule)
    offset_of = world.high_watermark_of

    def respond_late(server):
        responds_at = server.jvm.registered_at + leadership_delay_s + delay_s
        is_silent = was_restarted(server) and world.clock.now() < responds_at
        return None if is_silent else offset_of(server)

    world.high_watermark_of = respond_late
    return world


def seconds_until_recovered(world):
    """Run the roll, and return how long it waited after broker 1's only healthy check."""
    assert world.run().exit_code == 0
    record = world.roll.progress.records[0]
    return record.recovered_at - record.healthy_at


@pytest.mark.parametrize("check_count", effort([1], full=[1, 3]))
@pytest.mark.parametrize(
    ("leadership_delay_s", "delay_s"), effort([(25, 25)], full=[(25, 25), (150, 8), (280, 25)])
)
@pytest.mark.parametrize("registry", effort([KRAFT], full=[KRAFT, ZOOKEEPER]))
def test_late_leader_gets_time_to_report_its_offsets(
    registry, leadership_delay_s, delay_s, check_count
):
    world = cluster_with_slow_offsets(
        0, delay_s, leadership_delay_s, registry=registry, check_count=check_count
    )
    assert_left_stopped(world, [1])


@pytest.mark.parametrize(("delay_s", "min_s", "max_s"), [(0, 0, 0.1), (15, 5, 16), (5000, 30, 32)])
def test_wait_after_the_health_checks_ends_with_the_response_or_after_30_s(delay_s, min_s, max_s):
    world = cluster_with_slow_offsets(OLD_OFFSET, delay_s)

    assert min_s <= seconds_until_recovered(world) <= max_s
    assert ("could not be compared" in world.output) == (delay_s > 30)


def test_health_is_checked_again_between_a_long_wait_for_offsets_and_the_next_stop():
    world = cluster_with_slow_offsets(OLD_OFFSET, delay_s=5000, plan_size=2)

    assert world.run().exit_code == 0

    second_stop_at = world.stops[1].at
    last_check_at = max(began for began, _ended in world.checks if began < second_stop_at)
    assert second_stop_at - last_check_at < 20


def test_wait_for_health_keeps_its_arguments_when_a_suspected_loss_repeats_it(monkeypatch):
    roll = single_replica_cluster(OLD_OFFSET, check_count=12).make_roll()
    closed = iter([False, True])
    monkeypatch.setattr(open_checks, "close", lambda _roll: next(closed))
    events = []
    check = roll.watch.check

    def record_check(position):
        events.append(set(position.postponed))
        return check(position)

    roll.watch.check = record_check

    wait_for_health(
        roll,
        replace(roll.rule, count=1),
        postponed=[3],
        before_streak=lambda: events.append("election"),
        will_be_repeated=lambda: True,
    )

    assert events == [{3}, "election"] * 2
    assert roll.progress.rolling_since is None  # the end of the last wait would set it


def test_offsets_of_a_deleted_topic_are_not_awaited_after_the_health_checks():
    world = cluster_with_slow_offsets(0, delay_s=5000)
    world.topic_id = lambda: f"created after {len(world.stops)} stops"

    assert seconds_until_recovered(world) < 1


def test_offsets_that_were_unreadable_before_the_stop_are_not_awaited():
    world = single_replica_cluster(0, check_count=1)
    world.high_watermark_of = lambda _server: None

    assert seconds_until_recovered(world) < 1
    assert "could not be compared" in world.output


def test_signal_ends_the_wait_after_the_health_checks():
    signal = Signal(after_stop=1, delay_s=175)
    world = cluster_with_slow_offsets(0, delay_s=5000, signals=(signal,))

    result = world.run()

    assert result.exit_code == 143
    assert "waiting up to 30 s to verify" in world.output
    assert result.at - world.stops[0].at < signal.delay_s + 3
    assert "The data of broker 1 (n1) is UNVERIFIED" in world.ending.message


def test_offsets_that_fall_back_after_the_health_checks_hold_the_roll():
    world = without_placement(cluster_with_slow_offsets(0, delay_s=20), outage_s=300)
    assert_left_stopped(world, [1])


def test_lost_line_is_found_if_the_settings_become_readable_after_the_health_checks():
    world = world_with_replaced_file(
        FILE_WITHOUT_RETENTION, post_stop=None, plan_size=1, check_count=1
    )
    world.fail_settings_requests(range(2, 40))

    assert_left_stopped(world, [1])

    assert world.elections == []
