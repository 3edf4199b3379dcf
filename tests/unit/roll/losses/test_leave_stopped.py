"""A broker is left stopped if its properties file loses a line during its restart."""

import json
import signal
from dataclasses import replace
from types import SimpleNamespace

import pytest

from kafka_rolling_restart.errors import ExitStatus, RegistryDenied, SshError
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.output.report_file import ReportFile, document
from kafka_rolling_restart.roll import marker
from kafka_rolling_restart.roll.batch.tasks import CommandOnHost
from kafka_rolling_restart.roll.losses import leave_stopped
from tests.simulation.schedule import (
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
    Signal,
    TaskBehaviour,
)
from tests.support.readers.json_report import parse_report
from tests.support.samples.properties_files import KAFKA_SAMPLE_FILE, OPERATOR_FILE
from tests.support.samples.run import RUN
from tests.support.worlds.file_world import (
    FILE_WITHOUT_RETENTION,
    LOSES_DATA,
    seconds_as_member,
    world_with_replaced_file,
)
from tests.support.worlds.schedules import HEALTHY_BROKER
from tests.support.worlds.single_restart import raising

DELETION_BEGINS_AFTER_S = 15  # A broker must be stopped before Kafka begins to delete segments.


def run_until_left_stopped(world, expected_stops):
    """Run the roll, assert that broker 1 is left stopped, and return the recovery steps."""
    result = world.run()

    ending = world.ending
    assert result.exit_code == ExitStatus.BROKER_DOWN
    assert ending.code == LOSES_DATA
    assert ending.commands == ()
    assert "was LEFT STOPPED" in ending.message
    assert "`log.retention.hours=720` is gone" in ending.message
    assert ending.steps[-1].endswith(world.hosts[0].start_by_hand)
    assert world.stopped_ids == [1] * expected_stops
    assert world.elections == []
    assert len(world.servers[0].jvms) == expected_stops
    assert 1 not in result.eventually_up  # The broker is still stopped 10 minutes later.

    output = world.output
    assert "LEFT STOPPED: broker 1;" in output
    assert "may be DOWN" not in output

    if world.tasks.any:
        assert "resume 1,2,3" in output
    (record,) = marker.read(world.lock.marker)
    assert record.loss.lines[0].line == "log.retention.hours=720"

    return "\n".join(ending.steps)


def assert_left_stopped(world):
    assert "Move" not in run_until_left_stopped(world, expected_stops=1)


def with_package_autostart(world):
    """Make the upgrade start the broker, as a package's post-install script does."""
    finish_task = world.on_task_finished

    def finish_and_start(server, task):
        finish_task(server, task)
        server.launch()

    world.on_task_finished = finish_and_start
    return world


@pytest.mark.parametrize(
    "new_file", [FILE_WITHOUT_RETENTION, KAFKA_SAMPLE_FILE], ids=["gone", "sample file"]
)
@pytest.mark.parametrize(
    "schedule",
    [
        {},
        {"post_stop": TaskBehaviour(duration_s=5, on_host=True, fails=True)},
        {"post_stop": TaskBehaviour(duration_s=5)},
        {"signals": (Signal(after_stop=1, delay_s=2.0, number=signal.SIGINT),)},
    ],
    ids=["command", "failed command", "task", "Ctrl-C"],
)
def test_broker_is_left_stopped_if_an_upgrade_loses_a_line(new_file, schedule):
    """After the stop, the properties file of broker 1 loses log.retention.hours=720.

    The broker would delete data if it started with that file. The run leaves the broker stopped,
    even if the upgrade fails or the operator presses Ctrl-C.
    """
    assert_left_stopped(world_with_replaced_file(new_file, **schedule))


def test_host_is_not_rebooted_if_an_upgrade_loses_a_line():
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION)
    reboot = CommandOnHost("--reboot", "reboot")
    world.tasks = replace(world.tasks, post_stop=(*world.tasks.post_stop, reboot))

    assert_left_stopped(world)

    assert world.machines[0].boots == 0
    assert "`reboot`" not in world.output


def test_recovery_steps_do_not_quote_the_command_in_an_error():
    """The upgrade removes the retention line and starts the broker, which is stopped again.

    The request for the topics at risk fails with an error that contains a command in backticks. The
    steps omit that error, because a shell might run the command if they are pasted.
    """
    world = with_package_autostart(world_with_replaced_file(FILE_WITHOUT_RETENTION))
    acl_error = "an ACL is missing. To add it, run `kafka-acls.sh --add`"
    world.registry.topic_settings = raising(RegistryDenied(acl_error))

    steps = run_until_left_stopped(world, expected_stops=2)

    assert "every topic without its own retention.ms" in steps
    assert "`" not in steps
    assert f"(cannot list them: {acl_error})" in world.ending.message


def test_check_before_the_start_is_repeated_if_it_gets_no_response():
    """The upgrade removes the retention line, and the next check of the file gets no response.

    The run repeats the check, finds that the line is missing, and leaves broker 1 stopped.
    """
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION)
    machine = world.machines[0]
    real_run = machine.run

    def lose_first_check(server, command, script):
        if command == "sh -s stopped_configuration":
            machine.drops_next_query.add(server)
            machine.run = real_run
        return real_run(server, command, script)

    machine.run = lose_first_check

    assert_left_stopped(world)

    assert machine.run is real_run, "no check was dropped"


def test_report_of_an_earlier_run_does_not_advise_a_start_that_loses_data(tmp_path):
    """A run leaves broker 1 stopped because the broker has lost its retention line.

    The next run finds the first run's report file. Its warning about that report must mention the
    data loss, so that the operator does not simply start the broker.
    """
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION)

    world.run()

    path = tmp_path / "report.json"
    path.write_text(
        json.dumps(
            document(
                RUN, world.roll.progress, outcome=Outcome(status=5, message="", code=LOSES_DATA)
            )
        )
    )
    warning = ReportFile(str(path), RUN, warn=print).take_over(path)
    assert "LOST DATA" in warning


def test_internal_error_in_the_same_batch_does_not_start_a_broker_that_was_left_stopped():
    """Brokers 1 and 3 form a batch. Broker 1 loses its retention line and is left stopped.

    The restart of broker 3 then hits an internal error. After such an error, the run normally
    starts the stopped brokers. It must not start broker 1, so that broker never gets a second JVM.
    """
    world = world_with_replaced_file(
        FILE_WITHOUT_RETENTION,
        brokers=(HEALTHY_BROKER,) * 4,
        replication_factor=2,
        max_unavailable=2,
    )
    world.hosts[2].read_stopped_configuration = raising(ZeroDivisionError())

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    assert len(world.servers[0].jvms) == 1


def test_broker_that_a_package_has_started_is_stopped():
    """The upgrade removes the retention line and starts broker 1, so the run stops it again.

    The broker may already have deleted data. The recovery steps therefore tell the operator to move
    the affected partitions out of its log directory, /data/1.
    """
    world = with_package_autostart(world_with_replaced_file(FILE_WITHOUT_RETENTION))
    assert "out of /data/1 on n1" in run_until_left_stopped(world, expected_stops=2)
    assert world.starts == []


@pytest.mark.parametrize(
    "schedule",
    [
        {},
        {"post_stop": None},
        {"post_stop": TaskBehaviour(duration_s=5, on_host=True, fails=True)},
        {"signals": (Signal(after_stop=1, delay_s=2.0),)},
        {"signals": (Signal(after_stop=2, delay_s=0.5),)},
    ],
    ids=["command", "generated file", "failed command", "signal", "signal during the second stop"],
)
def test_broker_that_has_started_without_a_line_is_stopped(schedule):
    """Broker 1 starts with a properties file that has lost log.retention.hours=720.

    The run stops the broker again before Kafka begins to delete data. The recovery steps name the
    broker's log directory, /data/1.
    """
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION, **schedule)
    # The file is checked after post-stop tasks. Hide it from that check, so that the broker starts.
    world.can_read_file = not world.tasks.post_stop

    assert "out of /data/1 on n1" in run_until_left_stopped(world, expected_stops=2)
    assert world.stops[1].at - world.servers[0].jvm.started_at < DELETION_BEGINS_AFTER_S


def test_broker_that_starts_early_in_a_long_task_is_stopped_at_once():
    """Broker 1's file loses log.retention.hours, and 30 s later another process starts the broker.

    The run stops it again before Kafka deletes data, instead of waiting for the 600 s task.
    """
    world = world_with_replaced_file(
        FILE_WITHOUT_RETENTION, post_stop=TaskBehaviour(duration_s=600, on_host=True)
    )
    world.can_read_file = False
    record_stop = world.on_stop_command

    def start_later(server):
        record_stop(server)
        if len(world.stops) == 1:
            world.clock.call_later(30, server.launch)

    world.on_stop_command = start_later

    result = world.run()

    assert result.exit_code == ExitStatus.BROKER_DOWN
    assert world.ending.code == LOSES_DATA
    assert world.stops[1].at - world.servers[0].jvm.started_at < DELETION_BEGINS_AFTER_S
    assert 1 not in result.eventually_up


def test_broker_that_is_still_starting_at_the_limit_is_stopped():
    """Broker 1 starts without its retention line, and has not joined by the 60 s limit.

    The run stops it a second time, because it would delete data once it has started.
    """
    behaviours = (BrokerBehaviour(registers_after_s=200), HEALTHY_BROKER, HEALTHY_BROKER)
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION, post_stop=None, brokers=behaviours)
    run_until_left_stopped(world, expected_stops=2)


def test_unit_that_would_restart_a_failed_process_is_stopped():
    """The upgrade removes the retention line and starts broker 1, which crashes at once.

    No process is running, but systemd would restart the broker. The run sends a second stop command
    to cancel that restart.
    """
    world = world_with_replaced_file(
        FILE_WITHOUT_RETENTION,
        brokers=(BrokerBehaviour(restarts_on_crash=True), HEALTHY_BROKER, HEALTHY_BROKER),
    )
    finish_task = world.on_task_finished

    def start_and_crash(server, task):
        finish_task(server, task)
        server.launch()
        server.crash(server.jvm)

    world.on_task_finished = start_and_crash

    assert 1 not in world.run().eventually_up
    assert len(world.stops) == 2


def test_recovery_steps_keep_the_old_log_directory_if_log_dirs_was_also_lost():
    """Broker 1 starts with Kafka's sample file, which sets log.dirs to /tmp/kafka-logs.

    The new process never uses the old directory, /data/1, so the data there is intact. The recovery
    steps move data only out of /tmp/kafka-logs.
    """
    world = world_with_replaced_file(KAFKA_SAMPLE_FILE, post_stop=None)

    steps = run_until_left_stopped(world, expected_stops=2)

    assert "out of /tmp/kafka-logs on" in steps
    assert "/data/1 on" not in steps
    assert "Restore the whole file" in steps
    assert "Do not touch the replicas" in steps


def test_broker_that_comes_back_after_the_limit_is_stopped_too():
    """Brokers 1 and 3 form a batch, and the run cannot see their lost retention line in advance.

    Broker 1 joins after the 60 s limit, while broker 3 is still recovering its logs. Both would
    delete data, so both are stopped again and recorded in the marker.
    """
    behaviours = (
        BrokerBehaviour(registers_after_s=80),
        HEALTHY_BROKER,
        BrokerBehaviour(log_recovery_s=200),
        HEALTHY_BROKER,
    )
    world = world_with_replaced_file(
        FILE_WITHOUT_RETENTION, brokers=behaviours, replication_factor=2, max_unavailable=2
    )
    world.can_read_file = False

    result = world.run()

    assert result.exit_code == ExitStatus.BROKER_DOWN
    assert 1 not in result.eventually_up
    assert 3 not in result.eventually_up
    assert "run the commands below" not in world.output
    assert sorted(record.node.id for record in marker.read(world.lock.marker)) == [1, 3]


def test_guard_does_not_start_the_broker_if_the_tool_is_killed_during_the_second_stop():
    """Broker 1 starts without its retention line, so the run stops it a second time.

    The tool is killed during that stop. The broker stays down, and the marker lists the lost line.
    """
    world = world_with_replaced_file(
        FILE_WITHOUT_RETENTION,
        post_stop=None,
        signals=(Signal(after_stop=2, delay_s=0.5, kill=True),),
    )
    assert 1 not in world.run().eventually_up
    assert marker.read(world.lock.marker)[0].loss.lines


def test_guard_is_dismissed_after_an_ssh_cut_during_the_upgrade():
    """The upgrade removes the retention line, and then the SSH connections are cut.

    A guard that loses its connection normally starts the broker. This broker would delete data, so
    the run must dismiss the guard.
    """
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION)
    finish_task = world.on_task_finished

    def finish_and_cut_ssh(server, task):
        finish_task(server, task)
        world.machines[0].cut_connections()

    world.on_task_finished = finish_and_cut_ssh

    assert_left_stopped(world)


def test_guard_that_loses_its_connection_while_it_is_dismissed_is_replaced():
    """The upgrade removes the retention line, and SSH is cut as the run dismisses the guard.

    A disconnected guard would start the broker, so the run must replace it.
    """
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION)
    guard = world.hosts[0].guard
    dismiss_guard = guard.rest  # disarms the guard, and returns whether it confirmed that

    def cut_once():
        if world.roll.data_losses:  # The run has detected the lost line.
            guard.rest = dismiss_guard
            world.machines[0].cut_connections()
        return dismiss_guard()

    guard.rest = cut_once

    assert_left_stopped(world)

    assert guard.rest is dismiss_guard, "the connection was never cut"


def assert_operator_is_told_to_stop_broker(world):
    world.report._quiet = True

    result = world.run()

    ending = world.ending
    stop_command = world.hosts[0].stop_by_hand
    assert result.exit_code == ExitStatus.BROKER_DOWN
    assert ending.code == LOSES_DATA
    assert ending.commands == (stop_command,)
    assert ": Stop broker 1 (n1) NOW, because it LOSES DATA" in ending.message
    assert ending.steps[0].endswith(stop_command)
    assert "Move" in ending.steps[-2]
    assert "LEFT STOPPED" not in world.output
    assert marker.read(world.lock.marker)[0].loss.lines


def test_broker_is_not_reported_as_left_stopped_unless_its_guard_confirms():
    """The upgrade removes the retention line, so the run dismisses the broker's guard.

    The guard does not confirm, and may still start the broker. The operator is told to stop it.
    """
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION)
    guard = world.hosts[0].guard
    dismiss_guard = guard.rest  # disarms the guard, and returns whether it confirmed that

    def dismiss_without_confirmation():
        is_confirmed = dismiss_guard()
        is_loss_detected = bool(world.roll.data_losses)
        return False if is_loss_detected else is_confirmed

    guard.rest = dismiss_without_confirmation

    assert_operator_is_told_to_stop_broker(world)


def test_broker_is_not_reported_as_left_stopped_if_its_guard_cannot_be_replaced():
    """The upgrade removes the retention line, so broker 1 must stay stopped.

    Its guard loses the SSH connection, and no new guard can be started. The old guard may still
    start the broker, so the operator is told to stop it.
    """
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION)
    finish_task = world.on_task_finished

    def cut_off_the_guard(server, task):
        finish_task(server, task)
        world.machines[0].cut_connections()
        world.hosts[0].guard._shell = SimpleNamespace(talk=raising(SshError("too many sessions")))

    world.on_task_finished = cut_off_the_guard

    world.run()

    assert "Stop broker 1 (n1) NOW" in world.ending.message


def test_stop_without_an_effect_is_left_to_the_operator():
    """Broker 1 starts without its retention line, and the command to stop it again does nothing."""
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION, post_stop=None)
    server = world.servers[0]
    record_start = world.on_start_command

    def break_stop_command(*start):
        record_start(*start)
        server.behaviour = replace(server.behaviour, stop=CommandBehaviour(takes_effect=False))

    world.on_start_command = break_stop_command

    assert_operator_is_told_to_stop_broker(world)

    assert len(server.jvms) == 2  # the original process and the new one
    assert server.alive


def test_stop_is_retried_while_the_host_is_unreachable():
    """Broker 1 starts without its retention line, and SSH fails for 30 s before the second stop.

    The run tells the operator to stop the broker, even with --quiet, and retries until its own stop
    succeeds.
    """
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION, post_stop=None)
    read_topic_settings = world.registry.topic_settings

    def begin_ssh_outage(names):
        world.machines[0].become_unreachable(30, is_slow=False)
        return read_topic_settings(names)

    # The topic settings are requested just before the second stop.
    world.registry.topic_settings = begin_ssh_outage
    world.report._quiet = True

    run_until_left_stopped(world, expected_stops=2)

    assert "Stop broker 1 (n1) NOW" in world.lines_with(LOSES_DATA)[0]


def test_report_has_no_command_that_starts_the_broker():
    """Broker 1 is left stopped because it would delete data without its retention line.

    The report shows the start command as a shell comment, so that a script cannot run it by
    accident.
    """
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION)
    outcomes = []
    world.report.end = outcomes.append

    world.run()

    report = parse_report(json.dumps(document(RUN, world.roll.progress, outcome=outcomes[0])))
    assert report["commands"] == []
    assert "start broker 1" in report["steps"][-1]
    assert report["may_be_down"][0]["start_command"].startswith("# ")


@pytest.mark.parametrize("start_duration_s", [100, None], ids=["slow", "never exits"])
def test_broker_is_stopped_while_its_start_command_still_runs(start_duration_s):
    """Broker 1 starts without its retention line, so it would soon delete data.

    The run does not wait for the start command to exit. It stops the broker less than 5 s after the
    broker joins the cluster.
    """
    slow_start = BrokerBehaviour(start_attempts=(CommandBehaviour(exits_after_s=start_duration_s),))
    world = world_with_replaced_file(
        FILE_WITHOUT_RETENTION,
        post_stop=None,
        brokers=(slow_start,) * 3,
        unhealthy_time_limit_s=600,
    )

    run_until_left_stopped(world, expected_stops=2)

    assert seconds_as_member(world) < 5
    assert len(world.starts) == 1


def test_broker_is_stopped_although_its_metrics_do_not_come_back():
    """Broker 1 starts without its retention line, while its metrics proxy is down.

    The run does not wait for the metrics: it stops the broker again within 5 s of its joining.
    """
    proxy_fails = Fault(
        FaultKind.PROXY_DOWN, node_index=0, after_stop=1, delay_s=1, duration_s=2000
    )
    world = world_with_replaced_file(
        FILE_WITHOUT_RETENTION,
        post_stop=None,
        registry="zookeeper",
        has_usable_listener=True,
        faults=(proxy_fails,),
        unhealthy_time_limit_s=600,
    )

    run_until_left_stopped(world, expected_stops=2)

    assert seconds_as_member(world) < 5


def test_each_new_process_gets_one_request_for_its_settings():
    """Each request is recorded as (broker id, JVM number).

    JVM 1 is the original process, and JVM 2 is the new one. The run does not repeat its request
    during the 40 s that the start command takes.
    """
    slow_start = BrokerBehaviour(start_attempts=(CommandBehaviour(exits_after_s=40),))
    world = world_with_replaced_file(OPERATOR_FILE, brokers=(slow_start,) * 3)
    requests = []

    def record_request(server):
        jvm_number = len(server.jvms)
        requests.append((server.id, jvm_number))
        return OPERATOR_FILE

    world.settings_of = record_request

    assert world.run().exit_code == 0
    assert sorted(requests) == [(1, 1), (1, 2), (2, 1), (2, 2), (3, 1), (3, 2)]


def test_settings_of_a_second_new_process_are_also_checked():
    """During the long task, the broker is started twice.

    Only the second process lacks the retention line, and it must be stopped within 5 s of joining
    the cluster.
    """
    world = world_with_replaced_file(
        OPERATOR_FILE, post_stop=TaskBehaviour(duration_s=300, on_host=True), plan_size=1
    )
    broker = world.servers[0]

    def settings_of(server):
        is_second_new_process = len(server.jvms) == 3
        return FILE_WITHOUT_RETENTION if is_second_new_process else OPERATOR_FILE

    world.settings_of = settings_of
    world.clock.call_later(60, broker.launch)
    world.clock.call_later(120, broker.restart_externally)

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    assert 0 < world.stops[1].at - broker.jvms[2].registered_at < 5


def lose_retention_line_only_on_broker_1(world):
    def file_of(server):
        return FILE_WITHOUT_RETENTION if server.id == 1 and world.stops else OPERATOR_FILE

    world.file_of = file_of
    world.settings_of = file_of


@pytest.mark.parametrize("joins_after_s", [2, 500], ids=["joins", "still starting"])
def test_broker_that_is_started_while_its_batch_is_still_working_is_stopped(joins_after_s):
    """Broker 1 loses its retention line and is left stopped.

    Another process starts broker 1 while broker 3, in the same batch, is still recovering its logs.
    Broker 1 would delete data, so the run stops it again.
    """
    behaviours = (
        BrokerBehaviour(registers_after_s=joins_after_s),
        HEALTHY_BROKER,
        BrokerBehaviour(log_recovery_s=200),
        HEALTHY_BROKER,
    )
    world = world_with_replaced_file(
        FILE_WITHOUT_RETENTION,
        brokers=behaviours,
        replication_factor=2,
        max_unavailable=2,
        unhealthy_time_limit_s=600,
    )
    broker = world.servers[0]
    lose_retention_line_only_on_broker_1(world)
    world.clock.call_later(60, broker.launch)

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    assert len(broker.jvms) == 2
    assert not broker.alive
    assert broker.jvm.stop_requested_at < broker.jvm.started_at + joins_after_s + 10
    assert "Move" in "".join(world.ending.steps)


def test_broker_that_a_task_starts_twice_is_stopped_twice():
    """The properties file loses its retention line, so broker 1 must stay stopped.

    The broker is started 60 s into the run, and again when the task ends. The run stops it both
    times. Together with the planned stop, that makes three stops.
    """
    world = with_package_autostart(
        world_with_replaced_file(
            FILE_WITHOUT_RETENTION, post_stop=TaskBehaviour(duration_s=200, on_host=True)
        )
    )
    world.clock.call_later(60, world.servers[0].launch)
    run_until_left_stopped(world, expected_stops=3)


def test_broker_gets_another_stop_if_its_host_cannot_tell_whether_it_runs():
    """The upgrade removes the retention line and starts the broker.

    The run detects the lost line, but the host cannot tell whether the broker is running. A running
    broker would delete data, so the run sends a second stop command.
    """
    world = with_package_autostart(world_with_replaced_file(FILE_WITHOUT_RETENTION))
    host = world.hosts[0]
    find_process = host.find_process

    def find_process_inconclusively():
        if world.roll.data_losses and len(world.stops) == 1:
            return replace(find_process(), presence=Presence.UNKNOWN, run=None)
        return find_process()

    host.find_process = find_process_inconclusively

    run_until_left_stopped(world, expected_stops=2)


def test_broker_whose_process_does_not_exit_is_left_to_the_operator():
    """Broker 1 starts without its retention line, and hangs when the run stops it again."""
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION, post_stop=None)
    server = world.servers[0]
    record_start = world.on_start_command

    def hang_at_the_next_shutdown(*start):
        record_start(*start)
        server.behaviour = replace(server.behaviour, exits_after_s=10_000)

    world.on_start_command = hang_at_the_next_shutdown

    assert_operator_is_told_to_stop_broker(world)


def test_loss_is_recorded_although_the_session_of_the_lock_expired_during_the_task():
    session_expires = Fault(FaultKind.LOCK_SESSION_EXPIRES, after_stop=1, delay_s=5)
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION, faults=(session_expires,))

    assert_left_stopped(world)

    assert "could not be recorded" not in world.ending.message


def test_recovery_steps_list_exactly_the_topics_at_risk():
    """Broker 1 starts without its retention line, so the run stops it again.

    The 40 topics without their own retention are at risk. The compacted topic is not at risk,
    because retention does not apply to it.
    """
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION, post_stop=None)
    at_risk = [f"orders-region-{number:02}" for number in range(40)]
    topics = {name: {} for name in at_risk} | {"__consumer_offsets": {"cleanup.policy": "compact"}}
    world.registry.topic_settings = lambda _names: topics

    steps = run_until_left_stopped(world, expected_stops=2)

    assert f"in topics {', '.join(at_risk)}. " in steps
    assert "Never move __cluster_metadata-0" in steps
    assert "delete .kafka_cleanshutdown" in steps
    assert marker.read(world.lock.marker)[0].loss.topics.endswith(at_risk[-1])


@pytest.mark.parametrize("exits_after_s", [21, 50])
@pytest.mark.parametrize("connection_breaks", [False, True], ids=["result", "lost result"])
def test_broker_that_our_slow_start_command_starts_again_is_stopped_again(
    exits_after_s, connection_breaks
):
    """The upgrade removes the retention line from a file that the run cannot read.

    The first stop is the planned one. The package then starts the broker, which causes the second
    stop. The run's own start command takes effect after 20 s, which causes the third stop.
    """
    slow_start = BrokerBehaviour(
        start_attempts=(
            CommandBehaviour(
                effect_after_s=20, exits_after_s=exits_after_s, connection_breaks=connection_breaks
            ),
        )
    )
    world = with_package_autostart(
        world_with_replaced_file(FILE_WITHOUT_RETENTION, brokers=(slow_start,) * 3)
    )
    world.can_read_file = False

    run_until_left_stopped(world, expected_stops=3)


def test_failed_second_stop_is_not_waited_for_twice():
    """Broker 1 starts without its retention line, so the run stops it again, but without effect.

    The start command exits only later, after 50 s. That must not cause a third stop.
    """
    world = world_with_replaced_file(
        FILE_WITHOUT_RETENTION,
        post_stop=None,
        brokers=(BrokerBehaviour(start_attempts=(CommandBehaviour(exits_after_s=50),)),) * 3,
    )
    server = world.servers[0]
    record_start = world.on_start_command

    def break_stop_command(*start):
        record_start(*start)
        server.behaviour = replace(server.behaviour, stop=CommandBehaviour(takes_effect=False))

    world.on_start_command = break_stop_command

    assert_operator_is_told_to_stop_broker(world)

    assert len(world.stops) == 2


def test_confirmed_stop_is_still_reported_if_the_host_later_becomes_unreachable():
    """Broker 1 loses its retention line and is left stopped. Later, its host refuses SSH.

    Broker 3 is in the same batch, and its slow log recovery keeps the run going until then. The run
    has already confirmed the stop of broker 1, so it still reports that broker as left stopped.
    """
    behaviours = (
        HEALTHY_BROKER,
        HEALTHY_BROKER,
        BrokerBehaviour(log_recovery_s=200),
        HEALTHY_BROKER,
    )
    ssh_fails = Fault(
        FaultKind.SSH_REFUSED, node_index=0, after_stop=1, delay_s=60, duration_s=5000
    )
    world = world_with_replaced_file(
        FILE_WITHOUT_RETENTION,
        brokers=behaviours,
        replication_factor=2,
        max_unavailable=2,
        unhealthy_time_limit_s=600,
        faults=(ssh_fails,),
    )
    lose_retention_line_only_on_broker_1(world)

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    assert "broker 1 (n1) was LEFT STOPPED" in world.ending.message


def test_broker_that_is_known_to_be_stopped_gets_no_further_stop(monkeypatch):
    """Broker 1 has started without its retention line, and the run has stopped it again."""
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION, post_stop=None)
    run_until_left_stopped(world, expected_stops=2)
    monkeypatch.setattr(leave_stopped, "Stop", raising(AssertionError("another stop")))
    node = world.roll.plan[0]

    leave_stopped.keep_stopped(world.roll, node)

    assert world.roll.data_losses[node].stop_failure == ""
