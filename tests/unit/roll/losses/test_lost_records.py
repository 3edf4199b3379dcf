"""The roll stops if, and only if, a broker comes back without its data."""

import json
from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import ExitStatus, Refused, RegistryUnavailable
from kafka_rolling_restart.model.traffic import PartitionId
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.roll import marker
from kafka_rolling_restart.roll.losses.loss_messages import recovery_steps
from kafka_rolling_restart.roll.losses.lost_records import read_offsets_before_stop
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import BrokerBehaviour, CommandBehaviour, Schedule, TaskBehaviour
from tests.support.readers.last_lines import steps_of_error
from tests.support.samples.properties_files import OPERATOR_FILE
from tests.support.worlds.file_world import (
    LOSES_DATA,
    OLD_OFFSET,
    FileWorld,
    single_replica_cluster,
    was_restarted,
)
from tests.support.worlds.schedules import HEALTHY_BROKER
from tests.support.worlds.single_restart import raising

SHORT_RUN = ("--check-count=2", "--check-interval=6", "--unhealthy-time-limit=60")


def warn_in_plan(world, code):
    for host, readiness in zip(world.hosts, world.preflight_results, strict=True):
        with_warning = replace(readiness, warnings=(Problem("under /tmp", code=code),))
        host.preflight = lambda _jvm, _dirs, with_warning=with_warning: with_warning


def assert_first_broker_is_left_stopped(world):
    result = world.run()

    ending = world.ending
    assert result.exit_code == ExitStatus.BROKER_DOWN
    assert ending.code == LOSES_DATA
    assert ending.commands == ()
    assert world.stopped_ids == [1, 1]
    assert 1 not in result.eventually_up
    assert world.elections == []

    return ending


@pytest.mark.parametrize("offset", [0, 499])
def test_broker_whose_offsets_fell_back_is_left_stopped(offset):
    """Broker 1 stores partition topic-0 in /data/1. The offset is 1000 before the restart.

    The run treats a new offset below half of the old one as data loss, and stops the broker again.
    """
    ending = assert_first_broker_is_left_stopped(
        single_replica_cluster(offset_after_restart=offset)
    )

    assert f"topic-0 fell back from offset 1000 to {offset}" in ending.message
    assert "--no-configuration-check" in ending.message

    find_step, set_aside_step, consumer_step, start_step, election_step = ending.steps
    assert "contains topic-0" in find_step
    assert "Set aside /data/1 on n1" in set_aside_step
    assert "reset their offsets" in consumer_step
    assert "start broker 1" in start_step
    assert "kafka-leader-election.sh --bootstrap-server n1:9001,n2:9002,n3:9003 " in election_step
    # No line of the properties file was lost, so the advice must not mention one.
    assert "line" not in ending.message + "".join(ending.steps)


def test_steps_for_several_log_directories_cover_duplicate_partitions():
    """A broker with two log directories comes back without its data.

    The run cannot tell which directory was lost. Kafka may have created the lost partitions again
    in the other directory. The recovery steps warn that Kafka does not start with two copies of a
    partition.
    """
    world = single_replica_cluster(offset_after_restart=0, file={"log.dirs": "/a,/b"})
    steps = "\n".join(assert_first_broker_is_left_stopped(world).steps)

    assert "whichever of /a, /b is new" in steps
    assert "two copies" in steps


def test_steps_keep_the_surviving_directory_if_another_has_left_log_dirs():
    world = single_replica_cluster(offset_after_restart=0, file={"log.dirs": "/a,/b"})
    world.in_file = {"log.dirs": "/a"}
    steps = "\n".join(assert_first_broker_is_left_stopped(world).steps)

    assert "Restore the previous log.dirs of broker 1 (n1), including /b." in steps
    assert "two copies" in steps
    assert "/a" not in steps

    # A later run has only the marker, which does not say why the broker was empty.
    (record,) = marker.read(world.lock.marker)
    later_steps = recovery_steps([], {record.node: record.loss}, str, election="")
    _, condition_step, set_aside_step, copies_step, *_ = (step.text for step in later_steps)
    assert "restore the previous log.dirs, and SKIP the next step" in condition_step
    assert "Set aside /a" in set_aside_step
    assert "two copies" in copies_step

    # Identical steps are printed once, but each broker of a batch needs these.
    losses = dict.fromkeys([record.node, replace(record.node, id=2, host="n2")], record.loss)
    batch_steps = str(recovery_steps([], losses, str, election=""))
    assert (batch_steps.count("SKIP"), batch_steps.count("two copies")) == (2, 2)


@pytest.mark.parametrize(
    ("old_dirs", "advice"), [("/a", "Set aside /new"), ("/a,/b", "including /a, /b.")]
)
def test_steps_after_a_move_to_a_new_path_restore_every_old_directory(old_dirs, advice):
    world = single_replica_cluster(offset_after_restart=0, file={"log.dirs": old_dirs})
    world.in_file = {"log.dirs": "/new"}

    assert advice in "\n".join(assert_first_broker_is_left_stopped(world).steps)


@pytest.mark.parametrize("offset", [500, 990, 1000, 5000])
def test_broker_that_kept_its_data_or_lost_only_its_last_records_continues(offset):
    """The partition's offset is 1000 before the restart.

    The run reports data loss only if the new offset is below half of that, so 500 is still
    accepted.
    """
    world = single_replica_cluster(offset_after_restart=offset)

    exit_code, output = world.run_quietly()

    assert exit_code == 0
    assert output == ""


@pytest.mark.parametrize(("delay_s", "check_count"), [(2, 1), (20, 1), (20, 12), (50, 12)])
def test_partition_that_responds_late_is_still_compared(delay_s, check_count):
    """Broker 1 comes back without its data, and reports no offset (None) for ``delay_s``.

    The cluster looks healthy meanwhile. The run repeats its request for 30 s, and then during the
    health checks, 12 of which take 55 s.
    """
    world = single_replica_cluster(
        offset_after_restart=0, check_count=check_count, elects_leaders=False
    )
    offset_of = world.high_watermark_of

    def respond_late(server):
        is_leader = world.clock.now() > server.jvm.registered_at + delay_s
        return offset_of(server) if is_leader else None

    world.high_watermark_of = respond_late

    assert_first_broker_is_left_stopped(world)


@pytest.mark.parametrize("failing_requests", [(), range(1, 100)], ids=["settings", "no settings"])
def test_empty_broker_is_stopped_while_its_start_command_still_runs(failing_requests):
    """Broker 1 comes back without its data, and its start command takes 50 s to exit.

    The run stops the broker again within 5 s of its joining the cluster, even if it could never
    read its settings.
    """
    slow_start = BrokerBehaviour(start_attempts=(CommandBehaviour(exits_after_s=50),))
    world = single_replica_cluster(offset_after_restart=0, brokers=(slow_start,) * 3)
    world.fail_settings_requests(failing_requests)

    assert_first_broker_is_left_stopped(world)

    second_stop = world.stops[1]
    assert second_stop.at - world.servers[0].jvm.registered_at < 5


def test_empty_broker_is_stopped_after_a_reboot():
    """Broker 1 comes back from the reboot without its data: its offset falls from 1000 to 0."""
    world = single_replica_cluster(
        offset_after_restart=0, post_stop=TaskBehaviour(duration_s=20, reboots=True)
    )
    assert_first_broker_is_left_stopped(world)


def test_empty_broker_is_stopped_even_if_its_settings_cannot_be_read():
    """Broker 1 comes back without its data, and every request for its settings times out.

    The run detects the loss from the offsets alone, and stops the broker again.
    """
    world = single_replica_cluster(offset_after_restart=0)
    every_request = range(1, 100)
    world.fail_settings_requests(every_request)
    assert_first_broker_is_left_stopped(world)


@pytest.mark.parametrize("offset", [0, None], ids=["on this broker", "on another broker"])
def test_recreated_topic_is_not_treated_as_data_loss(offset):
    """The topic gets a new id with each stop, as if it had been deleted and created again.

    The restarted broker reports offset 0, or None if the new partition is on another broker.
    """
    world = single_replica_cluster(offset_after_restart=offset)
    world.topic_id = lambda: f"created after {len(world.stops)} stops"

    exit_code, output = world.run_quietly()

    assert exit_code == 0
    assert output == ""


def test_topic_that_gets_its_first_id_from_an_upgrade_is_still_compared():
    """A topic has no id before the restart. Afterwards it has one, and its offset has fallen to 0.

    A first id does not mean that the topic was created again, so the run detects data loss.
    """
    world = single_replica_cluster(offset_after_restart=0)
    world.topic_id = lambda: "new" if world.stops else ""
    assert_first_broker_is_left_stopped(world)


@pytest.mark.parametrize("fails_after_restart", [False, True], ids=["before", "after"])
def test_unreadable_offsets_only_cause_a_warning(fails_after_restart):
    """The requests for offsets time out, either before or after each restart.

    The run needs both offsets to detect a loss. It warns once for each of the three brokers, and
    finishes.
    """
    world = single_replica_cluster(offset_after_restart=0)
    offset_of = world.high_watermark_of

    def time_out(server):
        if was_restarted(server) == fails_after_restart:
            raise RegistryUnavailable("timed out")
        return offset_of(server)

    world.high_watermark_of = time_out

    exit_code, output = world.run_quietly()

    assert exit_code == 0
    assert output.count("could not be compared: timed out") == 3


def test_failed_request_before_the_stop_is_retried():
    """The request for the offset before the stop times out once.

    Broker 1 then comes back without its data. The run needs the old offset to detect that loss, so
    it must retry the request.
    """
    world = single_replica_cluster(offset_after_restart=0)
    offset_of = world.high_watermark_of

    def time_out_once(_server):
        world.high_watermark_of = offset_of
        raise RegistryUnavailable("timed out")

    world.high_watermark_of = time_out_once

    assert_first_broker_is_left_stopped(world)


def test_failed_request_for_topic_ids_does_not_turn_a_new_topic_into_a_loss():
    """A topic is deleted and created again during the restart, so it has a new id and offset 0.

    The first request for its id times out. The run must still not report data loss.
    """
    world = single_replica_cluster(offset_after_restart=0, plan_size=1)
    world.topic_id = lambda: f"created after {len(world.stops)} stops"
    read_placement = world.registry.placement

    def time_out_once_after_the_stop(*arguments, **options):
        if world.stops:
            world.registry.placement = read_placement
            raise RegistryUnavailable("timed out")
        return read_placement(*arguments, **options)

    world.registry.placement = time_out_once_after_the_stop

    exit_code, output = world.run_quietly()

    assert exit_code == 0
    assert output == ""


def test_replicated_cluster_gets_no_request_for_offsets():
    """The run compares offsets only for partitions that have a single replica.

    Here, each partition has three replicas. A broker that loses its data can fetch that data from
    the other two.
    """
    world = FileWorld(running=OPERATOR_FILE, in_file=OPERATOR_FILE, replication_factor=3)
    world.registry.offset_source = raising(AssertionError("offsets were requested"))

    exit_code, output = world.run_quietly()

    assert exit_code == 0
    assert output == ""


@pytest.mark.parametrize("code", ["reboot-loses-data", "stop-loses-data"])
def test_loss_that_the_plan_warned_about_only_causes_a_warning(code):
    """The plan warns that the brokers will lose their data, which is stored under /tmp.

    All three brokers then come back without their data. The plan was confirmed, so the run warns
    once for each broker and finishes.
    """
    world = single_replica_cluster(offset_after_restart=0)
    warn_in_plan(world, code)

    exit_code, output = world.run_quietly()

    assert exit_code == 0
    assert output.count("WITHOUT ITS DATA") == 3


def test_warning_about_one_broker_does_not_excuse_the_loss_of_another():
    """The plan warns that broker 2 may lose its data. Broker 1 then comes back empty."""
    world = single_replica_cluster(offset_after_restart=0)
    warning = Problem("under /tmp", code="reboot-loses-data")
    readiness = replace(world.preflight_results[1], warnings=(warning,))
    world.hosts[1].preflight = lambda _jvm, _dirs: readiness

    assert_first_broker_is_left_stopped(world)


def test_partial_response_before_the_stop_does_not_replace_earlier_offsets():
    """The gate repeats its checks, and the broker then returns no offset for its partition."""
    world = single_replica_cluster(offset_after_restart=0)
    roll = world.make_roll()
    roll.watch.single_replicas = {1: {PartitionId("topic", 0): "original"}}
    read_offsets_before_stop(roll, roll.brokers[1], timeout=5)

    world.high_watermark_of = lambda _server: None
    read_offsets_before_stop(roll, roll.brokers[1], timeout=5)

    assert roll.offsets_before_stop[1].offsets == {PartitionId("topic", 0): OLD_OFFSET}


def test_placement_without_any_topic_does_not_excuse_a_loss():
    """Broker 1 comes back empty. The first placement after that lists no topics, as the metadata
    from a new controller does. The run must not conclude that the topic was deleted."""
    world = single_replica_cluster(offset_after_restart=0)
    read_placement = world.registry.placement

    def list_no_topics_once_after_the_stop(*arguments, **options):
        placement = read_placement(*arguments, **options)
        if not world.stops:
            return placement
        world.registry.placement = read_placement
        return replace(placement, topics=())

    world.registry.placement = list_no_topics_once_after_the_stop

    assert_first_broker_is_left_stopped(world)


def cluster_whose_first_broker_comes_back_empty():
    world = CliWorld(Schedule(brokers=(HEALTHY_BROKER,) * 3, replication_factor=1))
    world.high_watermark_of = lambda server: (
        0 if server.id == 1 and was_restarted(server) else OLD_OFFSET
    )
    return world


def test_no_configuration_check_accepts_the_loss():
    world = cluster_whose_first_broker_comes_back_empty()
    assert world.run_cli(*SHORT_RUN, "--no-configuration-check").exit_code == 0


def test_later_runs_are_refused_until_the_broker_is_back():
    world = cluster_whose_first_broker_comes_back_empty()

    # The first run detects the loss, and leaves broker 1 stopped.
    assert world.run_cli(*SHORT_RUN).exit_code == ExitStatus.BROKER_DOWN

    # The second run is refused, and repeats the recovery steps.
    with pytest.raises(Refused, match="come back without its data") as refusal:
        world.run_cli(*SHORT_RUN)
    steps = "\n".join(steps_of_error(refusal.value))
    assert "contains topic-0" in steps
    assert "kafka-leader-election.sh" in steps
    # No line of the properties file was lost, so the advice must not mention one.
    assert "line" not in f"{refusal.value} {steps}"

    # Once the operator has started the broker, the third run warns and clears the marker.
    world.restart_by_hand(1)
    assert world.run_cli(*SHORT_RUN, "--broker-ids=2").exit_code == 0
    assert "those records are lost" in "".join(world.console.errors)
    assert marker.read(world.lock.marker) == []


def test_steps_attach_the_old_volumes_that_an_earlier_version_has_recorded():
    volumes = (f"{'a' * 64}:/data/1", f"{'b' * 64}:/data/2")
    entry = {"id": 1, "host": "n1", "role": "broker", "at": "2026-01-01T00:00:00+00:00", "by": "me"}
    lost = {"path": ",".join(volumes), "emptied": "topic-0"}
    (record,) = marker.read(json.dumps([{**entry, "loses_data": True, "lost": lost}]))

    steps = recovery_steps([], {record.node: record.loss}, lambda _node: "up", election="")

    text = "\n".join(step.text for step in steps)
    assert "Do NOT prune" in steps[0].text
    assert f"--volume={volumes[0]} --volume={volumes[1]}" in text
    assert "Set aside" not in text
    assert not any(step.command for step in steps)
    assert marker.read(marker.text_of([], losses=[record])) == [record]
