"""Which ends of a roll are incidents, and when an incident ends."""

import re
from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import ExitStatus, Refused, UsageError
from kafka_rolling_restart.incident import END_THIS_RUN, Kind
from kafka_rolling_restart.output.metrics_file import MetricsFile
from kafka_rolling_restart.roll.trouble import left_down
from tests.simulation.background_load import BackgroundPartition, CutOffPartition
from tests.simulation.cli_world import CliWorld
from tests.simulation.clock import FOREVER
from tests.simulation.schedule import (
    BrokerBehaviour,
    Fault,
    FaultKind,
    Operator,
    Schedule,
    Signal,
)
from tests.simulation.world import World
from tests.support.samples.html_reports import ignore, sample_run
from tests.support.worlds.crashes import crashing
from tests.support.worlds.file_world import (
    FILE_WITHOUT_RETENTION,
    was_restarted,
    world_with_replaced_file,
)
from tests.support.worlds.incidents import (
    NO_START,
    SHORT_RUN,
    THREE,
    LeaderlessPartition,
    add_partition,
    create_topic,
    isolation_world,
    left_down_world,
    lockout_world,
    resigned_controller_world,
)
from tests.support.worlds.schedules import HEALTHY_BROKER, NEVER_STARTS


def kinds(incidents):
    return [(incident.kind, incident.broker_ids) for incident in incidents]


def after_restart_of_broker_3(partition, seconds=FOREVER, **schedule):
    """Return a cluster that has a partition for a while, from 20 s after that restart."""
    world = CliWorld(replace(THREE, **schedule))
    server = world.servers[2]
    world.background.at = lambda moment: (
        [partition]
        if was_restarted(server) and 0 < moment - server.jvm.started_at - 20 < seconds
        else []
    )
    return world


def isolating_world(seconds=FOREVER, **schedule):
    return after_restart_of_broker_3(CutOffPartition("t", (3, 1, 2), (1, 2)), seconds, **schedule)


@pytest.mark.parametrize(
    "changes",
    [
        pytest.param({"operator": Operator(canary=1, confirms=None)}, id="canary"),
        pytest.param({"operator": Operator(window_s=20)}, id="window"),
        pytest.param({"signals": (Signal(after_stop=1),)}, id="signal"),
        pytest.param({"brokers": (BrokerBehaviour(catch_up_s=FOREVER),) * 3}, id="lag"),
    ],
)
def test_harmless_early_end_pages_nobody(changes):
    world = World(replace(THREE, **changes))

    assert world.run().exit_code != 0
    assert (world.report_file.incidents, world.outcome.incidents) == ([], ())
    assert world.ending.steps == ()


def test_isolation_is_open_during_the_wait_and_its_steps_come_before_the_resume_command():
    world = isolating_world()

    world.run_cli("--broker-ids=3,2")

    (during_wait,) = world.report_file.incidents
    (at_end,) = world.outcome.incidents
    assert kinds([during_wait]) == kinds([at_end]) == [(Kind.ISOLATED, (3,))]
    assert during_wait.steps == (END_THIS_RUN, *at_end.steps)
    assert f": {at_end.summary}. The cluster was not healthy" in world.ending.message
    assert "command below" not in world.ending.message
    assert world.ending.steps[-1].startswith(
        "# 5. After these steps, wait until every broker is back"
    )
    assert "Then resume the roll" in world.ending.steps[-1]
    assert world.console.lines[-1] == f"{world.ending.commands[0]}\n"


def test_slow_leader_pages_nobody_although_another_replica_has_lagged_for_longer():
    world = CliWorld(THREE)
    old = CutOffPartition("old", (1, 2, 3), out_of_sync=(2,))
    slow = [BackgroundPartition(f"t{node}", (3, node), out_of_sync=(node,)) for node in (1, 2)]
    world.background.at = lambda moment: (
        [old, *slow] if moment > world.command_started_at + 40 else [old]
    )

    world.run_cli("--broker-ids=1", "--unhealthy-time-limit=200")

    assert (world.report_file.incidents, world.outcome.incidents) == ([], ())


def test_isolation_that_begins_just_before_the_time_limit_is_only_a_suspicion():
    world = CliWorld(THREE)
    old = BackgroundPartition("old", (1, 2, 3), out_of_sync=(2,))
    alone = CutOffPartition("t", (3, 1, 2), out_of_sync=(1, 2))
    world.background.at = lambda moment: (
        [old, alone] if moment > world.command_started_at + 52 else [old]
    )

    world.run_cli(*SHORT_RUN, "--broker-ids=1")

    assert world.outcome.incidents == ()
    assert kinds(world.outcome.suspicions) == [(Kind.ISOLATED, (3,))]


def test_each_broker_of_a_batch_that_is_down_has_a_step_with_its_command():
    world = World(Schedule(brokers=(NO_START, NO_START), max_unavailable=2))

    world.run()

    (incident,) = world.outcome.incidents
    assert [step.command for step in incident.steps] == [host.start_by_hand for host in world.hosts]


def test_page_about_a_failed_start_has_the_start_command_after_the_status_command():
    world = World(replace(THREE, brokers=(NEVER_STARTS,) * 3))

    world.run()

    (incident,) = world.outcome.incidents
    host = world.hosts[incident.broker_ids[0] - 1]
    assert [step.command for step in incident.steps] == [host.status_by_hand, host.start_by_hand]
    assert world.ending.commands == (host.status_by_hand,)


def test_incident_that_has_ended_is_no_longer_listed():
    world = isolating_world(seconds=60, signals=(Signal(after_stop=1, delay_s=120),))

    world.run_cli("--broker-ids=3,2")

    assert kinds(world.report_file.incidents) == [(Kind.ISOLATED, (3,))]
    assert (world.outcome.incidents, world.ending.steps) == ((), ())


@pytest.mark.parametrize(("delay_s", "is_confirmed"), [(45, False), (90, True)])
def test_interrupted_run_prints_the_steps_but_pages_only_if_it_has_waited(delay_s, is_confirmed):
    world = isolating_world(signals=(Signal(after_stop=1, delay_s=delay_s),))

    world.run_cli("--broker-ids=3,2")

    assert bool(world.outcome.incidents) is is_confirmed
    assert "DO NOT STOP broker 3" in world.ending.message
    assert END_THIS_RUN.text not in world.ending.text


@pytest.mark.parametrize(
    ("first", "code"),
    [(BrokerBehaviour(metadata_delay_s=FOREVER), Kind.NO_METADATA), (NO_START, Kind.DOWN)],
)
def test_broker_that_does_not_serve_after_its_restart_is_an_incident(first, code):
    world = World(replace(THREE, brokers=(first, HEALTHY_BROKER, HEALTHY_BROKER)))

    world.run()

    assert kinds(world.outcome.incidents) == [(code, (1,))]


@pytest.mark.parametrize("has_partitions", [True, False])
def test_broker_without_metadata_pages_only_if_it_has_partitions(has_partitions):
    world = World(THREE)
    client = world.registry._kafka.client
    client.has_metadata = lambda address, _timeout: not was_restarted(client._node_at(address))
    if not has_partitions:
        read = client.metadata
        client.metadata = lambda *args, **options: replace(
            read(*args, **options), with_replicas=frozenset([2, 3])
        )

    world.run()

    expected = [(Kind.NO_METADATA, (1,))] if has_partitions else []
    assert kinds(world.report_file.incidents) == kinds(world.outcome.incidents) == expected
    assert world.output.count("delete /controller") == 2  # a warning, and the last lines


def test_offline_partitions_are_an_incident_once_the_wait_runs_out():
    world = after_restart_of_broker_3(LeaderlessPartition("t", (1, 2)))

    world.run_cli("--broker-ids=3")

    assert world.report_file.incidents == []
    assert kinds(world.outcome.incidents) == [(Kind.OFFLINE, (1, 2))]


def test_partition_that_has_only_just_lost_its_leader_is_no_incident():
    world = CliWorld(THREE)
    lagging = BackgroundPartition("t", (1, 2, 3), out_of_sync=(3,))

    def partitions(moment):
        is_late = moment > world.command_started_at + 55
        return [lagging, LeaderlessPartition("new", (1, 2))] if is_late else [lagging]

    world.background.at = partitions

    assert world.run_cli(*SHORT_RUN, "--broker-ids=1").exit_code == ExitStatus.REFUSED
    assert "offline-partitions" in world.ending.message
    assert world.outcome.incidents == ()


def test_crash_is_listed_even_if_something_else_ends_the_run():
    brokers = (replace(crashing(40.0), crashes_after_s=(40.0,)), HEALTHY_BROKER)
    signals = (Signal(after_stop=1, delay_s=100),)
    world = World(Schedule(brokers=brokers, operator=Operator(pause_s=600), signals=signals))

    world.run()

    assert world.ending.code == "interrupted"
    assert [incident.code for incident in world.outcome.incidents] == ["broker-failed-again"]


def test_loss_is_open_before_the_run_ends():
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION)

    world.run()

    expected = [(Kind.DATA_LOSS, (1,))]
    assert kinds(world.report_file.incidents) == kinds(world.outcome.incidents) == expected


def test_lockout_pages_only_in_a_run_that_has_seen_it():
    world = CliWorld(replace(THREE, has_clients=True, locked_out=(1,)))
    lockout = [(Kind.LOCKOUT, (1,))]

    world.run_cli(*SHORT_RUN, "--watch-clients")
    assert kinds(world.report_file.incidents) == kinds(world.outcome.incidents) == lockout

    world.run_cli(*SHORT_RUN, "--broker-ids=2")
    assert kinds(world.outcome.incidents) == lockout

    world.run_cli(*SHORT_RUN, "--broker-ids=2", "--check-command=false")
    assert (world.outcome.incidents, kinds(world.outcome.suspicions)) == ((), lockout)


def test_later_run_that_waits_for_a_broker_that_was_left_down_has_an_incident():
    world = left_down_world()

    world.run_cli(*SHORT_RUN, "--broker-ids=2")

    assert "--accept-out-of-sync" not in world.ending.text
    expected = [(Kind.DOWN, (1,))]
    assert kinds(world.report_file.incidents) == kinds(world.outcome.incidents) == expected


@pytest.mark.parametrize("error", [Refused, UsageError])
@pytest.mark.parametrize("is_back", [False, True])
def test_refusal_has_an_incident_while_a_broker_that_was_left_down_is_not_back(error, is_back):
    world = left_down_world()
    if is_back:
        world.restart_by_hand(1)

    with (
        pytest.raises(error) as refusal,
        left_down.adding_to_refusal(world.registry, lambda _node: ("stop", "start")),
    ):
        raise error("no")

    assert kinds(refusal.value.incidents) == ([] if is_back else [(Kind.DOWN, (1,))])


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_accepted_broker_that_was_left_down_pages_at_once_only_if_the_run_fails(is_interrupted):
    world = left_down_world(brokers=4)
    blip = BackgroundPartition("t", (2, 4), out_of_sync=(4,))
    add_partition(world, blip, lambda moment: moment < world.command_started_at + 15)
    if is_interrupted:
        world.clock.call_later(10, lambda: world._signal(Signal()))

    world.run_cli(*SHORT_RUN, "--broker-ids=3", "--accept-out-of-sync=topic")

    assert "is not healthy" in world.output
    assert world.report_file.incidents == []
    assert kinds(world.outcome.incidents) == ([(Kind.DOWN, (1,))] if is_interrupted else [])


# A second event


def once_open(world, action, delay_s=1.0):
    """Call ``action`` once, after the first incident of the world's next run has opened."""

    def look():
        if world.report_file.incidents:
            world.clock.call_later(delay_s, action)
        else:
            world.clock.call_later(1, look)

    look()


def test_steps_for_a_locked_out_broker_that_was_stopped_are_one_procedure():
    world = lockout_world()
    once_open(world, world.servers[0].terminate)

    assert world.run().exit_code == ExitStatus.BROKER_DOWN

    assert kinds(world.outcome.incidents) == [(Kind.DOWN, (1,)), (Kind.LOCKOUT, (1,))]
    host = world.roll.hosts[1]
    commands = [step.command for step in world.outcome.steps if step.command]
    assert commands == [host.stop_by_hand, host.start_by_hand]
    assert "on every host" in world.ending.steps[1]
    # a script that ran a start command there would lock the clients out again
    assert world.ending.commands == world.outcome.commands == (host.status_by_hand,)
    assert world.ending.steps[2].endswith(host.start_by_hand)
    assert "resume the roll" in world.ending.steps[-1]

    world.run_cli(*SHORT_RUN, "--broker-ids=2")
    assert "corrected on every host" in world.ending.steps[0]
    assert "start it" in world.ending.steps[1]


def step_commands(world):
    return [step.command for step in world.outcome.steps if step.command]


def test_locked_out_broker_is_stopped_only_after_a_restarted_one_that_has_died_is_back():
    world = CliWorld(replace(THREE, has_clients=True, locked_out=(2,), replication_factor=3))
    once_open(world, lambda: world.servers[0].crash(world.servers[0].jvm))
    once_open(world, lambda: world._signal(Signal()), delay_s=3)

    world.run_cli(*SHORT_RUN, "--watch-clients", "--broker-ids=1,2,3")

    first, second = world.roll.hosts[1], world.roll.hosts[2]
    assert step_commands(world) == [first.start_by_hand, second.stop_by_hand, second.start_by_hand]
    assert "on every host" in world.outcome.steps[0].text


def test_death_of_an_untouched_broker_does_not_postpone_the_stop_that_ends_a_lockout():
    world = CliWorld(
        replace(THREE, brokers=(HEALTHY_BROKER,) * 6, has_clients=True, locked_out=(1,))
    )
    once_open(world, lambda: world.servers[3].crash(world.servers[3].jvm))

    world.run_cli(*SHORT_RUN, "--watch-clients", "--broker-ids=1,2")

    assert world.outcome.steps[0].command == world.roll.hosts[1].stop_by_hand
    assert "as far as min ISR allows" in world.outcome.steps[0].text


@pytest.mark.parametrize("is_deleted", [True, False])
def test_partition_that_is_no_longer_behind_ends_an_isolation_unless_it_was_deleted(is_deleted):
    world = isolation_world()
    second = CutOffPartition("second", (3, 1, 2), (1, 2))
    add_partition(
        world,
        second,
        lambda _moment: was_restarted(world.servers[2]) and not world.report_file.incidents,
    )
    if not is_deleted:
        add_partition(
            world,
            replace(second, out_of_sync=()),
            lambda _moment: bool(world.report_file.incidents),
        )
    add_partition(
        world,
        BackgroundPartition("new", (3, 1, 2)),
        lambda _moment: bool(world.report_file.incidents),
    )

    world.run()

    assert kinds(world.report_file.incidents) == [(Kind.ISOLATED, (3,))]
    assert bool(world.outcome.incidents) is is_deleted


def test_isolation_outlasts_a_follower_that_dies():
    world = isolation_world()
    once_open(world, lambda: world._trigger_fault(Fault(FaultKind.CRASHES, node_index=0)))

    world.run()

    assert (Kind.ISOLATED, (3,)) in kinds(world.outcome.incidents)


def test_isolated_broker_outside_the_plan_gets_its_start_command_after_the_fix():
    world = CliWorld(THREE)
    alone = CutOffPartition("t", (3, 1, 2), (1, 2))
    add_partition(world, alone, lambda moment: moment > world.command_started_at + 10)
    once_open(world, world.servers[2].terminate)

    world.run_cli(*SHORT_RUN, "--broker-ids=1")

    undo, start = world.outcome.incidents[0].steps
    assert (undo.command, start.command) == ("", world.roll.hosts[3].start_by_hand)
    assert "MUST COME BACK" in world.ending.message


def test_topic_that_is_created_during_the_suspicion_does_not_delay_the_incident():
    world = isolation_world()
    jvms = world.servers[2].jvms
    new = BackgroundPartition("new", (3, 1, 2))
    add_partition(world, new, lambda moment: len(jvms) > 1 and moment > jvms[1].started_at + 30)

    world.run()

    assert kinds(world.outcome.incidents) == [(Kind.ISOLATED, (3,))]


@pytest.mark.parametrize(
    "repaired",
    [
        pytest.param(CutOffPartition("t", (3, 1, 2), (2,)), id="one follower rejoins"),
        pytest.param(BackgroundPartition("t", (3, 1, 2), (1, 2), lag=1000), id="followers fetch"),
        pytest.param(CutOffPartition("t", (1, 3, 2), (3, 2)), id="another broker leads"),
    ],
)
def test_repair_closes_an_isolation_although_a_topic_was_created(repaired):
    world = isolation_world()

    def repair():
        create_topic(world, 3)
        others = world.background.at
        world.background.at = lambda moment: [
            repaired if partition.topic == "t" else partition for partition in others(moment)
        ]

    once_open(world, repair)

    assert world.run().exit_code == ExitStatus.ENDED_EARLY
    assert kinds(world.report_file.incidents) == [(Kind.ISOLATED, (3,))]
    assert world.outcome.incidents == ()


def test_metadata_closes_its_incident_although_the_cluster_stays_unhealthy():
    world = resigned_controller_world()

    def repair():
        del world.registry._kafka.client.has_metadata
        world.check_command_fails_until = FOREVER

    once_open(world, repair)

    assert world.run().exit_code == ExitStatus.ENDED_EARLY
    assert (len(world.report_file.incidents), world.outcome.incidents) == (1, ())


def test_gauge_stays_until_the_clients_of_a_recorded_lockout_are_back(tmp_path):
    world = lockout_world()
    path = tmp_path / "roll.prom"

    def gauges_during(*arguments):
        file = MetricsFile(str(path), sample_run(), ignore)
        file.take_over(path)
        gauges = []

        def follow(item):
            file.follow(item)
            gauges.append(int(re.search(r"incidents\{.*\} (\d)", file.text())[1]))

        world.report_file.put = follow
        world.run_cli(*arguments)
        path.write_text(file.text())
        return gauges

    assert gauges_during(*world.arguments)[-1] == 1
    assert set(gauges_during(*SHORT_RUN, "--broker-ids=1", "--started-before=1h")) == {1}
    assert kinds(world.outcome.incidents) == [(Kind.LOCKOUT, (1,))]  # although the plan is empty
    assert set(gauges_during(*SHORT_RUN, "--broker-ids=1")) == {1}  # a restart without the fix

    world.clients._locked_out = ()
    assert gauges_during(*SHORT_RUN, "--broker-ids=1", "--elect-preferred-leaders")[-1] == 0


def test_run_with_an_empty_plan_only_warns_if_it_cannot_check_a_recorded_lockout():
    world = lockout_world()
    world.run()
    marker = world.lock.marker
    world.registry.offset_source = lambda: None

    assert world.run_cli(*SHORT_RUN, "--broker-ids=1", "--started-before=1h").exit_code == 0

    assert world.ending.code == "nothing-to-restart"
    assert "cannot connect to the brokers" in world.lines_with("clients-stalled")[-1]
    assert world.lock.marker == marker
    assert world.roll.progress.awaits_clients  # which keeps the gauge


def test_isolated_broker_that_is_down_gets_a_status_command_below_its_steps():
    world = isolation_world()
    once_open(world, world.servers[2].terminate)

    world.run()

    host = world.roll.hosts[3]
    assert world.ending.commands == (host.status_by_hand,)
    assert any(step.endswith(host.start_by_hand) for step in world.ending.steps)


def test_broker_that_once_led_only_an_accepted_partition_is_not_called_isolated_later():
    world = CliWorld(replace(THREE, brokers=(HEALTHY_BROKER,) * 4))
    accepted = CutOffPartition("old", (4, 1, 2), out_of_sync=(1, 2))
    followed = BackgroundPartition("busy", (4, 1, 2))
    idle = CutOffPartition("idle", (4, 1, 2), out_of_sync=(1, 2))

    def partitions(moment):
        age_s = moment - world.command_started_at
        return [accepted, *[followed] * (age_s > 10), *[idle] * (20 < age_s < 65)]

    world.background.at = partitions

    result = world.run_cli("--broker-ids=3", "--accept-out-of-sync=old")

    assert result.exit_code == 0
    assert world.report_file.incidents == []
