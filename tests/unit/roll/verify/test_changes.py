"""Setting changes in a simulated roll: how they are planned, refused, and verified afterwards."""

import json
from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import ExitStatus, Refused, RegistryDenied
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.output.report_file import document
from kafka_rolling_restart.roll.losses.loss_messages import describe_replacement
from kafka_rolling_restart.rules.hazards import Signs
from tests.simulation.machine import Machine
from tests.simulation.schedule import BrokerBehaviour, CommandBehaviour, TaskBehaviour
from tests.support.readers.json_report import parse_report
from tests.support.samples.properties_files import KAFKA_SAMPLE_FILE, OPERATOR_FILE
from tests.support.samples.run import RUN
from tests.support.worlds.file_world import (
    DEFAULT_RETENTION,
    FILE_WITHOUT_RETENTION,
    LONG_RETENTION,
    LOSES_DATA,
    UPGRADE,
    FileWorld,
    world_with_replaced_file,
)
from tests.support.worlds.settings_world import SettingsWorld
from tests.support.worlds.single_restart import raising


def change_after_preflight(world, **attributes):
    def set_attributes():
        for name, value in attributes.items():
            setattr(world, name, value)

    world.after_preflight = set_attributes


def test_change_is_planned_once_and_confirmed_for_each_broker():
    world = FileWorld(running={"num.io.threads": "3"}, in_file={"num.io.threads": "6"})

    assert world.run().exit_code == 0

    (line,) = world.lines_with("setting-changes")
    assert "brokers 1-3: num.io.threads: 3 -> 6" in line

    report = parse_report(json.dumps(document(RUN, world.roll.progress, outcome=None)))
    assert [broker["changes"][0]["status"] for broker in report["brokers"]] == ["applied"] * 3


def test_lost_retention_line_is_refused_with_its_topics():
    """The cluster's only topic is named "topic"."""
    world = FileWorld(running=LONG_RETENTION, in_file={})
    with pytest.raises(Refused):
        world.make_roll()
    assert "DELETED in topic topic." in world.lines_with("restart-loses-data")[0]


def test_lost_retention_line_is_harmless_if_every_topic_has_its_own():
    world = FileWorld(running=LONG_RETENTION, in_file={})
    world.registry.topic_settings = lambda _names: {"topic": {"retention.ms": "5"}}
    assert world.run().exit_code == 0


def test_unreadable_topics_do_not_make_a_lost_line_harmless():
    world = FileWorld(running=LONG_RETENTION, in_file={})
    world.registry.topic_settings = raising(RegistryDenied("denied"))
    with pytest.raises(Refused):
        world.make_roll()


def test_line_that_is_lost_after_the_preflight_stops_no_broker():
    world = FileWorld(running=LONG_RETENTION, in_file=LONG_RETENTION)
    change_after_preflight(world, in_file={})

    assert world.run().exit_code == ExitStatus.REFUSED
    assert world.stops == []
    assert world.lines_with("restart-loses-data")


def test_planned_reduction_to_the_default_finishes_with_a_warning():
    world = FileWorld(running=LONG_RETENTION, in_file=DEFAULT_RETENTION)

    assert world.run().exit_code == 0

    (warning,) = world.console.errors
    assert "DELETED" in warning


def test_edit_is_not_reported_as_unplanned_if_the_plan_could_not_compare():
    world = FileWorld(running={"num.io.threads": "3"}, in_file={"num.io.threads": "6"})
    world.can_read_file = False

    assert world.run().exit_code == 0
    assert world.console.errors == []
    assert "started with 1 changed setting: num.io.threads 3 -> 6" in world.output


def test_failed_read_after_the_restart_is_retried():
    """The upgrade removes the retention line from a file that the run cannot read.

    After the restart, two requests for the broker's settings time out. The next request reveals the
    lost line, so the run stops the broker again.
    """
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION, plan_size=1)
    world.can_read_file = False
    world.fail_settings_requests({2, 3})  # Request 1 is sent by the preflight.

    assert world.run().exit_code == ExitStatus.BROKER_DOWN


@pytest.mark.parametrize(
    "reboot", [None, TaskBehaviour(duration_s=20, reboots=True)], ids=["no task", "reboot"]
)
def test_lowering_retention_to_the_default_in_an_unreadable_file_only_warns(reboot):
    """The operator lowers the retention to Kafka's default, in a file that the tool cannot read.

    The run sees the change only after the restart. No line is lost, so it warns and finishes.
    """
    world = FileWorld(running=LONG_RETENTION, in_file=DEFAULT_RETENTION, post_stop=reboot)

    def set_reboot_option():
        world.roll.settings = replace(world.roll.settings, reboot=reboot is not None)

    world.after_preflight = set_reboot_option
    world.can_read_file = False

    exit_code, output = world.run_quietly()

    assert exit_code == 0
    assert "DELETED" in output


def test_planned_default_survives_an_upgrade_that_removes_another_line():
    """A default value in a file that has lost other lines normally suggests a replaced file.

    Here the plan has already shown the new retention, so the run accepts it.
    """
    protocol_setting = {"inter.broker.protocol.version": "3.6"}
    world = FileWorld(
        running=LONG_RETENTION | protocol_setting,
        in_file=DEFAULT_RETENTION | protocol_setting,
        post_stop=UPGRADE,
    )
    world.file_after_stop = DEFAULT_RETENTION

    assert world.run().exit_code == 0


@pytest.mark.parametrize("can_read_file", [True, False], ids=["readable file", "unreadable file"])
@pytest.mark.parametrize("post_stop", [UPGRADE, None], ids=["by a task", "by the start"])
def test_lowering_retention_to_the_default_during_the_restart_only_warns(post_stop, can_read_file):
    """After the stop, a task or the start command lowers the retention to Kafka's default.

    No line is lost, so the run treats the change as intended, and only warns about deleted data.
    """
    world = world_with_replaced_file(OPERATOR_FILE | DEFAULT_RETENTION, post_stop=post_stop)
    world.can_read_file = can_read_file

    exit_code, output = world.run_quietly()

    assert exit_code == 0
    assert "DELETED" in output


def test_kafka_sample_file_is_refused_even_if_no_line_was_removed():
    """Kafka's sample file has replaced the operator's file.

    Both have the same settings, but the sample's values for log.dirs and retention would lose data.
    """
    world = FileWorld(running=OPERATOR_FILE, in_file=KAFKA_SAMPLE_FILE)
    with pytest.raises(Refused):
        world.make_roll()
    assert "Restore the whole file" in world.lines_with(LOSES_DATA)[0]


def test_replaced_file_is_reported_with_its_other_harmful_changes():
    """The file resets the retention and lacks three settings, so it is treated as replaced.

    The error counts all three missing lines, but names only the two harmful ones. Losing "a.b" is
    harmless.
    """
    extra_settings = {"min.insync.replicas": "2", "authorizer.class.name": "Authorizer", "a.b": "c"}
    world = FileWorld(
        running=OPERATOR_FILE | extra_settings, in_file=OPERATOR_FILE | DEFAULT_RETENTION
    )

    with pytest.raises(Refused):
        world.make_roll()

    line = world.lines_with(LOSES_DATA)[0]
    assert "3 lines are gone" in line
    assert "Restore the whole file" in line
    assert "min.insync.replicas" in line
    assert "authorizer.class.name" in line
    assert "a.b" not in line


def test_file_that_may_be_the_old_one_is_not_reported_as_unchanged():
    """The hosts report that the file they checked may not be the one that the next start reads."""
    world = FileWorld(running=LONG_RETENTION, in_file=LONG_RETENTION)

    def mark_file_as_uncertain(machine):
        real_response = machine._configuration
        machine._configuration = lambda *query: ["uncertain yes", *real_response(*query)]

    for machine in world.machines:
        mark_file_as_uncertain(machine)
    world.make_roll()
    output = world.output

    assert "partly checked" in output
    assert "no setting of" not in output


def test_default_in_a_file_that_lost_other_lines_is_refused():
    """The file lowers the retention to Kafka's default, and no longer sets num.io.threads.

    Together, these changes suggest that the file was replaced by accident. The shorter retention
    would delete data, so the run is refused.
    """
    with pytest.raises(Refused):
        FileWorld(
            running=LONG_RETENTION | {"num.io.threads": "3"}, in_file=DEFAULT_RETENTION
        ).make_roll()


def test_retention_edit_after_the_preflight_is_not_blamed_on_the_upgrade():
    """The operator lowers the retention to Kafka's default between the preflight and the stop.

    The upgrade leaves the file alone, so the run finishes.
    """
    world = FileWorld(running=LONG_RETENTION, in_file=LONG_RETENTION, post_stop=UPGRADE)
    change_after_preflight(world, in_file=DEFAULT_RETENTION)
    assert world.run().exit_code == 0


def test_check_on_the_host_gets_a_second_attempt_before_the_stop():
    """The file loses its retention line after the preflight.

    Before the stop, the first attempt to read the file fails. The second attempt reveals the lost
    line, so the run stops no broker.
    """
    world = FileWorld(running=LONG_RETENTION, in_file=LONG_RETENTION, plan_size=1)
    # The first read fails, and later reads find an empty file.
    files = iter([None, {}])
    change_after_preflight(world, file_of=lambda _server: next(files, {}))

    assert world.run().exit_code == ExitStatus.REFUSED
    assert world.stops == []


def test_setting_is_not_reported_as_dropped_if_the_version_stays():
    """The broker runs with a setting that the installed Kafka does not know.

    After an upgrade, that would mean that the new Kafka has dropped the setting. Here the version
    stays the same, so the plan lists no change.
    """
    name = "leader.replication.throttled.rate"
    world = FileWorld(running={name: "5"}, in_file={})
    for host, readiness in zip(world.hosts, world.preflight_results, strict=True):
        result = replace(readiness, settings=NextSettings(unknown=frozenset({name})))
        host.preflight = lambda _jvm, _dirs, result=result: result

    assert world.make_roll().progress.records[0].changes == ()


def test_request_that_lacks_an_acl_is_not_repeated():
    world = FileWorld(running=LONG_RETENTION, in_file=LONG_RETENTION, plan_size=1)
    requested_ids = []

    def deny_request(node_id):
        requested_ids.append(node_id)
        raise RegistryDenied()

    world.registry.running_settings = deny_request

    assert world.run().exit_code == 0
    assert sorted(requested_ids) == [1, 2, 3]


def test_upgrade_that_keeps_the_file_prints_no_warning():
    world = world_with_replaced_file(OPERATOR_FILE)
    assert world.run().exit_code == 0
    assert world.console.errors == []


def test_timeout_in_the_preflight_is_retried():
    """The first request times out, so only a retry can find the lost line and refuse the run."""
    world = FileWorld(running=LONG_RETENTION, in_file={}, plan_size=1)
    world.fail_settings_requests({1})
    with pytest.raises(Refused):
        world.make_roll()


def test_settings_that_the_preflight_could_not_read_are_read_before_the_stop():
    """Requests 1 to 3 are the preflight's attempts. Request 4 reveals the lost retention line."""
    world = FileWorld(running=LONG_RETENTION, in_file={}, plan_size=1)
    world.fail_settings_requests({1, 2, 3})

    assert world.run().exit_code == ExitStatus.REFUSED
    assert world.stops == []
    assert world.lines_with(LOSES_DATA)


@pytest.mark.parametrize(
    "failing_requests", [range(1, 100), range(2, 100)], ids=["always", "after the preflight"]
)
def test_unreadable_settings_warn_under_quiet(failing_requests):
    """Requests for the broker's settings time out, from the first or from the second onwards.

    Request 1 is sent by the preflight. In both cases, the run finishes with a warning.
    """
    world = FileWorld(running=LONG_RETENTION, in_file=LONG_RETENTION, plan_size=1)
    world.fail_settings_requests(failing_requests)

    exit_code, output = world.run_quietly()

    assert exit_code == 0
    assert "timed out" in output


def test_host_check_that_fails_before_the_stop_warns_under_quiet():
    world = FileWorld(running=LONG_RETENTION, in_file=LONG_RETENTION, plan_size=1)
    change_after_preflight(world, can_read_file=False)

    exit_code, output = world.run_quietly()

    assert exit_code == 0
    assert "[configuration-unchecked]" in output


def test_lost_authorizer_warns_under_quiet():
    world = FileWorld(running={"authorizer.class.name": "Authorizer"}, in_file={})

    exit_code, output = world.run_quietly()

    assert exit_code == 0
    assert "NO LONGER BE ENFORCED" in output


def test_failed_settings_request_is_reported_as_not_compared():
    world = FileWorld(running=LONG_RETENTION, in_file=LONG_RETENTION)
    world.registry.running_settings = raising(RegistryDenied("an ACL is missing"))

    assert world.run().exit_code == 0

    (line,) = world.lines_with("setting-changes")
    assert (
        "brokers 1-3 were not compared, so lines that are already lost are not detected: an ACL"
        in line
    )
    assert not any(record.were_settings_compared for record in world.roll.progress.records)


@pytest.mark.parametrize(
    ("process_fields", "expected_old_versions"),
    [
        ({"version": "3.9.1"}, ["3.9.1"]),
        ({"version": "", "has_new_jars": True}, ["(unknown)"]),
        ({"version": "4.1.0"}, []),
    ],
)
def test_installed_kafka_is_shown_if_it_is_not_the_running_one(
    process_fields, expected_old_versions
):
    """The installed Kafka is 4.1.0-ccs, which is treated as the same version as 4.1.0."""
    world = FileWorld(running={}, in_file={})
    for host, readiness in zip(world.hosts, world.preflight_results, strict=True):
        result = replace(
            readiness,
            process=replace(readiness.process, **process_fields),
            settings=NextSettings(version="4.1.0-ccs"),
        )
        host.preflight = lambda _jvm, _dirs, result=result: result
    changes = world.make_roll().progress.records[0].changes

    assert [change.old for change in changes] == expected_old_versions


@pytest.mark.parametrize("change_after_stop", ["new topic", "unreadable topics"])
def test_line_that_was_harmless_before_the_stop_stays_accepted(change_after_stop):
    """The file has lost its retention line, but the only topic has its own retention.

    The run therefore accepts the file before the stop. It keeps that decision if a new topic
    appears afterwards, or if the topics become unreadable.
    """
    world = FileWorld(running=LONG_RETENTION, in_file={}, post_stop=UPGRADE)

    def topic_settings(_names):
        if not world.stops:
            return {"orders": {"retention.ms": "5"}}
        if change_after_stop == "unreadable topics":
            raise RegistryDenied("denied")
        return {"orders": {"retention.ms": "5"}, "new": {}}

    world.registry.topic_settings = topic_settings

    assert world.run().exit_code == 0


@pytest.mark.parametrize("can_read_file", [True, False], ids=["readable file", "unreadable file"])
@pytest.mark.parametrize(
    "reported_value",
    [
        pytest.param("zk1:2181", id="Kafka 3"),
        # Kafka 4 no longer knows zookeeper.connect, so it reports no value for it.
        pytest.param(None, id="Kafka 4"),
    ],
)
def test_lowering_retention_to_the_default_and_removing_an_obsolete_line_is_accepted(
    reported_value, can_read_file
):
    """The operator lowers the retention to Kafka's default, and removes zookeeper.connect.

    A default value together with a lost line normally suggests a replaced file. This line is
    obsolete, so the run finishes.
    """
    world = FileWorld(
        running=LONG_RETENTION | {"zookeeper.connect": reported_value}, in_file=DEFAULT_RETENTION
    )
    world.can_read_file = can_read_file
    assert world.run().exit_code == 0


def test_line_that_seemed_harmless_after_a_stop_is_judged_again_for_the_next_broker():
    """Each start drops the retention line. The first list of topics is wrongly empty."""
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION, post_stop=None)
    world.registry.topic_settings = lambda _names: {"orders": {}} if len(world.stops) > 1 else {}

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    assert world.stopped_ids == [1, 2, 2]


def test_lost_retention_line_is_harmless_in_a_cluster_without_topics():
    world = world_with_replaced_file(FILE_WITHOUT_RETENTION)
    world.registry.topic_settings = lambda _names: {}
    assert world.run().exit_code == 0


def test_last_process_decides_whether_a_change_was_applied():
    """During a task, the broker is started with its old settings, and then with the planned
    ones."""
    old = {"num.io.threads": "3"}
    new = {"num.io.threads": "6"}
    long_task = TaskBehaviour(duration_s=300, on_host=True)
    world = FileWorld(running=old, in_file=new, post_stop=long_task, plan_size=1)
    world.settings_of = lambda server: new if len(server.jvms) == 3 else old
    world.clock.call_later(60, world.servers[0].launch)
    world.clock.call_later(120, world.servers[0].restart_externally)

    assert world.run().exit_code == 0

    (change,) = world.roll.progress.records[0].changes
    assert change.status.value == "applied"
    assert "not applied" not in world.output


def test_old_process_is_not_judged_while_it_is_still_a_member():
    """The stop takes effect after 20 s. Only the preflight requests the settings of a JVM 1."""
    slow_stop = BrokerBehaviour(stop=CommandBehaviour(effect_after_s=20, exits_after_s=25))
    world = world_with_replaced_file(OPERATOR_FILE, brokers=(slow_stop,) * 3, plan_size=1)
    jvm_numbers = []

    def record_request(server):
        if server.id == 1:
            jvm_numbers.append(len(server.jvms))
        return OPERATOR_FILE

    world.settings_of = record_request

    assert world.run().exit_code == 0
    assert jvm_numbers == [1, 2]


def test_check_on_the_host_that_works_is_not_repeated_before_the_stop(monkeypatch):
    world = FileWorld(running=LONG_RETENTION, in_file=LONG_RETENTION, plan_size=1)
    stops_at_each_check = []
    respond = Machine._configuration

    def count_and_respond(*arguments):
        stops_at_each_check.append(len(world.stops))
        return respond(*arguments)

    world.after_preflight = lambda: monkeypatch.setattr(
        Machine, "_configuration", count_and_respond
    )

    assert world.run().exit_code == 0
    assert stops_at_each_check.count(0) == 1


@pytest.mark.parametrize(
    ("signs", "clause"),
    [
        (Signs(frozenset(), "0", has_sample_log_dirs=False), "its node ID is now 0"),
        (
            Signs(frozenset(), "", has_sample_log_dirs=True),
            "it has the values of Kafka's sample file",
        ),
    ],
)
def test_message_says_why_a_file_counts_as_replaced(signs, clause):
    assert describe_replacement(signs, harms={}) == f"The file was REPLACED: {clause}"


@pytest.mark.parametrize("query", ["?sig=", "?sv=1&sig=", "?a=1&X-Amz-Signature=", "?Signature="])
def test_signature_of_an_edited_url_is_masked(query):
    name = "sasl.oauthbearer.jwks.endpoint.url"
    world = SettingsWorld({name: f"https://127.0.0.1/old{query}abc123"})
    world.edit({name: f"https://127.0.0.1/new{query}def456"})

    assert world.run_cli().exit_code == 0
    assert f"/new{query}***" in world.output
    assert "abc123" not in world.output
    assert "def456" not in world.output
