"""Rolls of KRaft brokers whose start discards their dynamic settings."""

import re
from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import ExitStatus, Refused
from kafka_rolling_restart.incident import Kind
from kafka_rolling_restart.model.changes import RunningSettings
from tests.support.worlds.file_world import LOSES_DATA, UPGRADE, was_restarted
from tests.support.worlds.settings_world import AUTHORIZER, FETCHERS, SettingsWorld

RETENTION = {"log.retention.ms": "2592000000"}
RAISED = {FETCHERS: "4"}
BROKEN = "configuration-broken"
KEY_STORE = "listener.name.plaintext.ssl.keystore.location"
REMEDY = f"Write {FETCHERS}=4 into"


def cluster(dynamic=RETENTION | RAISED, **options):
    world = SettingsWorld(**options)
    world.dynamic = dict(dynamic)
    return world


def steps_in(incidents):
    (incident,) = incidents
    assert incident.kind is Kind.DATA_LOSS
    return " ".join(step.text for step in incident.steps)


@pytest.mark.parametrize(
    ("dynamic", "lines"),
    [
        (RETENTION, {}),
        ({"log.cleanup.policy": "compact"}, {}),
        ({"log.retention.bytes": "9000"}, {"log.retention.bytes": "1000"}),
    ],
)
def test_roll_is_refused_until_the_file_has_the_thread_count(dynamic, lines):
    world = cluster(dynamic | RAISED, lines=lines)

    refusal = world.refusal()

    ((name, value),) = dynamic.items()
    for words in (f"[{LOSES_DATA}]", f"dynamic `{name}={value}`", "in topic topic", REMEDY):
        assert words in refusal
    assert "is gone" not in refusal
    assert "no setting of" not in world.output
    world.edit(RAISED)
    assert world.run_cli().exit_code == 0
    assert "DISCARD" not in world.output


def test_edited_thread_count_is_refused_and_not_called_ineffective():
    world = cluster(lines=RAISED)
    world.edit({FETCHERS: "16"})

    assert REMEDY in world.refusal()
    assert "no effect" not in world.output


@pytest.mark.parametrize("dynamic", [RETENTION, {}])
def test_refusal_says_how_to_get_an_edited_count_and_never_to_change_the_retention(dynamic):
    world = cluster(dynamic | RAISED, lines=RAISED)
    world.edit({FETCHERS: "16"})

    refusal = world.refusal()

    assert f"every broker's file first, and then raise the dynamic {FETCHERS} to it" in refusal
    assert "set the dynamic" not in refusal
    assert "wait an hour after the last step" in refusal
    world.dynamic[FETCHERS] = "16"
    assert world.run_cli().exit_code == 0


def test_refusal_has_no_such_advice_for_an_unedited_count():
    assert "in steps" not in cluster(lines={FETCHERS: "1"}).refusal()


@pytest.mark.parametrize(("ids", "has_command"), [([1], False), ([1, 2, 3], True)])
def test_command_for_a_thread_count_needs_that_count_in_every_file(ids, has_command):
    world = cluster({FETCHERS: "2"})
    world.edit({FETCHERS: "4"}, ids)

    assert world.run_cli().exit_code == 0
    assert (f"--add-config {FETCHERS}=4" in world.output) is has_command
    assert ("every broker's file has the new count" in world.output) is not has_command


@pytest.mark.parametrize("dynamic", [RETENTION, {}])
@pytest.mark.parametrize("post_stop", [UPGRADE, None])
def test_refusal_says_that_a_command_of_the_run_comes_too_late(dynamic, post_stop):
    world = cluster(dynamic | RAISED, post_stop=post_stop)
    world.edit_while_stopped(RAISED)

    assert ("Correct the files before the run" in world.refusal()) is bool(post_stop)


def test_edited_thread_count_is_not_called_ineffective_if_the_settings_may_survive():
    world = cluster(lines=RAISED, version="4.1.1")
    world.has_snapshot = True
    world.edit({FETCHERS: "16"})

    assert world.run_cli().exit_code == 0
    assert "no effect" not in world.output


def test_retention_in_the_file_keeps_the_records_but_not_the_other_settings():
    world = cluster()
    world.edit(RETENTION)

    refusal = world.refusal()
    assert f"[{BROKEN}]" in refusal
    assert f"[{LOSES_DATA}]" not in refusal
    world.is_confirmed = True
    assert world.run_cli().exit_code == 0
    assert "not applied" not in world.output


@pytest.mark.parametrize(
    ("name", "value"),
    [("listener.name.plaintext.num.network.threads", "12"), ("remote.log.reader.threads", "40")],
)
def test_count_of_a_listener_or_of_tiered_storage_is_foreseen(name, value):
    world = cluster(RETENTION | {name: value})

    assert f"Write {name}={value} into" in world.refusal()
    world.edit({name: value})
    assert world.run_cli().exit_code == 0


def test_config_provider_in_the_file_does_not_hide_the_loss():
    world = cluster(lines={"log.retention.ms": "604800000"})
    world.file_of = lambda server: world.files[server.id] | dict.fromkeys(RETENTION)

    assert REMEDY in world.refusal()


def test_thread_count_that_is_raised_during_the_roll_prevents_the_next_stop():
    world = cluster(RETENTION)
    world.after_plan = lambda: world.dynamic.update(RAISED)

    assert world.run_cli().exit_code == ExitStatus.REFUSED
    assert world.ending.code == LOSES_DATA
    assert world.stopped_ids == []


def test_broker_is_not_started_if_a_command_has_dropped_its_thread_count():
    world = cluster(lines=RAISED, post_stop=UPGRADE)
    world.edit_while_stopped({FETCHERS: None})

    assert world.run_cli().exit_code == ExitStatus.BROKER_DOWN
    assert len(world.servers[0].jvms) == 1
    assert REMEDY in steps_in(world.outcome.incidents)


@pytest.mark.parametrize(
    ("dynamic", "options", "arguments"),
    [
        (RETENTION | {FETCHERS: "2"}, {}, ()),
        (RETENTION | {FETCHERS: "1"}, {"lines": {FETCHERS: "3"}}, ()),
        (RETENTION | {"listener.name.plaintext.num.network.threads": "6"}, {}, ()),
        (RETENTION | {"listener.name.removed.num.network.threads": "12"}, {}, ()),
        (RETENTION | RAISED, {"roles": ""}, ()),  # with ZooKeeper
        (RETENTION | RAISED, {}, ["--no-configuration-check"]),
    ],
)
def test_nothing_is_reported_without_a_rejected_count(dynamic, options, arguments):
    world = cluster(dynamic, **options)

    assert world.run_cli(*arguments).exit_code == 0
    assert "discard" not in world.output.lower()


@pytest.mark.parametrize("version", ["3.9.1", "4.1.1"])
def test_confirmed_discard_that_deletes_no_records_gets_urgent_warnings(version):
    world = cluster({"message.max.bytes": "5000000"} | RAISED, version=version)
    world.is_confirmed = world.is_quiet = True

    assert world.run_cli().exit_code == 0
    assert world.output.count(" DISCARD ") == 3
    assert world.output.count("runs without the dynamic `message.max.bytes=5000000`") == 3


@pytest.mark.parametrize(
    "name", ["leader.replication.throttled.rate", "listener.name.removed.ssl.keystore.location"]
)
def test_setting_that_vanishes_is_not_discarded_unless_its_listener_exists(name):
    world = cluster({name: "1000"}, post_stop=UPGRADE)
    world.on_task_finished = lambda _server, _task: world.dynamic.clear()
    world.is_quiet = True

    assert world.run_cli().exit_code == 0
    assert world.output == ""


@pytest.mark.parametrize("roles", ["broker", ""])
def test_setting_of_a_listener_may_be_deleted_between_two_restarts(roles):
    world = cluster({KEY_STORE: "/new.pem"}, roles=roles)
    world.after_plan = world.dynamic.clear

    assert world.run_cli().exit_code == 0


def test_response_that_is_built_during_a_change_does_not_stop_the_roll():
    world = cluster(RETENTION)
    read = world.registry.running_settings
    inconsistent_ids = {1, 2, 3}

    def read_during_change(node_id):
        running = read(node_id)
        if node_id in inconsistent_ids and was_restarted(world.servers[node_id - 1]):
            inconsistent_ids.remove(node_id)
            return replace(running, overridden_by={}, discarded=running.overridden_by)
        return running

    world.registry.running_settings = read_during_change

    assert world.run_cli().exit_code == 0
    assert not inconsistent_ids


def test_first_step_for_an_unknown_cause_is_to_find_it():
    world = cluster({KEY_STORE: "/new.pem", "message.max.bytes": "5000000"})
    world.ids_without_key_store = {1, 2, 3}

    assert world.run_cli().exit_code == ExitStatus.ENDED_EARLY
    assert "could not be applied" in world.outcome.steps[0].text
    assert "Write" not in world.outcome.text
    assert "snapshot" not in world.outcome.text


def test_step_for_a_count_without_a_known_cause_is_to_wait_for_a_snapshot():
    world = cluster(RAISED, lines=RAISED, version="4.1.1")
    in_snapshot = RunningSettings(
        world.files[1], discarded=world.registry.running_settings(1).overridden_by
    )
    read = world.registry.running_settings
    world.registry.running_settings = lambda node_id: (
        in_snapshot if was_restarted(world.servers[node_id - 1]) else read(node_id)
    )

    assert world.run_cli().exit_code == ExitStatus.ENDED_EARLY
    assert "run for an hour before you restart it" in world.outcome.steps[0].text


@pytest.mark.parametrize(
    ("version", "is_refused"),
    [("3.3.2", True), ("4.0.1", True), ("8.0.0-ccs", True), ("4.1.1", False), ("8.1.0-ce", False)],
)
def test_only_versions_that_always_discard_are_refused(version, is_refused):
    world = cluster(version=version)
    world.has_snapshot = world.is_quiet = True

    if is_refused:
        assert REMEDY in world.refusal()
    else:
        assert world.run_cli().exit_code == 0
        assert world.output.count("may DISCARD") == 3


def left_stopped(version="4.1.1", can_read_files=True):
    world = cluster(version=version)
    world.can_read_files = can_read_files
    world.is_quiet = True
    assert world.run_cli().exit_code == ExitStatus.BROKER_DOWN
    return world


@pytest.mark.parametrize("options", [{}, {"version": "3.9.1", "can_read_files": False}])
def test_broker_that_has_discarded_its_retention_is_left_stopped(options):
    world = left_stopped(**options)

    assert "may DISCARD" in world.output
    assert world.stopped_ids == [1, 1]
    assert not world.servers[0].alive
    steps = steps_in(world.outcome.incidents)
    assert REMEDY in steps
    assert "Move the directories" in steps
    assert "is gone" not in world.output
    assert "keep the properties file" not in world.output


def test_discard_without_a_known_cause_is_stopped_too():
    world = cluster(RETENTION)
    world.ids_without_key_store = {1, 2, 3}

    assert world.run_cli().exit_code == ExitStatus.BROKER_DOWN
    steps = steps_in(world.outcome.incidents)
    assert steps.startswith("Find the rejected setting")
    assert "Write log.retention.ms=2592000000 into" in steps


@pytest.mark.parametrize(("version", "has_run"), [("3.9.1", False), ("4.1.1", True)])
def test_steps_for_a_stopped_broker_also_restore_its_lost_protection(version, has_run):
    world = cluster(lines=RAISED | {AUTHORIZER: "Standard"}, version=version, post_stop=UPGRADE)
    world.edit_while_stopped({FETCHERS: None, AUTHORIZER: None})

    assert world.run_cli().exit_code == ExitStatus.BROKER_DOWN
    assert was_restarted(world.servers[0]) == has_run
    for steps in (steps_in(world.outcome.incidents), steps_in(later_refusal(world).incidents)):
        fixes, _, _ = steps.partition("Only then, start")
        assert fixes.count(REMEDY) == 1
        assert f"Restore {AUTHORIZER}=Standard in" in fixes

    world.edit(RAISED, [1])
    world.restart_by_hand(1)
    assert [incident.kind for incident in later_refusal(world).incidents] == [Kind.UNPROTECTED]


def later_refusal(world):
    with pytest.raises(Refused) as raised:
        world.run_cli()
    return raised.value


@pytest.mark.parametrize("is_started", [False, True])
def test_record_refuses_later_runs_with_the_same_remedy(is_started):
    world = left_stopped()
    if is_started:
        world.restart_by_hand(1)

    with pytest.raises(Refused, match="its start discards the dynamic") as raised:
        world.run_cli()

    assert REMEDY in steps_in(raised.value.incidents)


@pytest.mark.parametrize("lines", [RAISED, {"log.retention.hours": "720"}, None])
def test_record_ends_once_the_broker_keeps_its_records_or_the_setting_is_deleted(lines):
    world = left_stopped()
    if lines:
        world.edit(lines)
    else:
        world.dynamic = RAISED
    world.restart_by_hand(1)
    world.is_confirmed = lines != RAISED  # the thread count itself is still discarded

    assert world.run_cli().exit_code == 0
    assert not world.lock.marker


def already_discarded(lines=None):
    world = cluster(lines=lines)
    world.restart_by_hand(1)
    return world


@pytest.mark.parametrize("options", [[], ["--broker-ids=2"], ["--broker-ids=2", "--dry-run"]])
def test_unattended_run_is_refused_while_other_brokers_have_the_records_that_one_deletes(options):
    world = already_discarded()
    world.edit(RAISED)  # a restart with the remedy does not bring its records back

    with pytest.raises(Refused, match="without --no-confirm") as raised:
        world.run_cli(*options)

    assert raised.value.code == LOSES_DATA
    assert re.search(
        f"Stop broker 1 .*{REMEDY}.*Move the directories.*start broker 1",
        steps_in(raised.value.incidents),
    )
    world.restart_by_hand(1)
    assert world.run_cli().exit_code == 0


def test_prompt_shows_the_steps_that_save_those_records():
    world = already_discarded()
    world.edit(RAISED)
    world.is_confirmed = world.is_quiet = True

    assert world.run_cli().exit_code == 0
    assert world.output.count("Move the directories") == 1
    assert "follow those instead" in world.output


def test_discarded_retention_that_puts_no_topic_at_risk_is_not_refused():
    world = already_discarded()
    world.edit(RAISED)
    world.registry.topic_settings = lambda _names: {"topic": {"retention.ms": "1000"}}

    assert world.run_cli().exit_code == 0


def test_response_that_is_built_during_a_change_does_not_refuse_the_plan():
    world = cluster(RETENTION)
    read = world.registry.running_settings
    inconsistent = [replace(read(1), overridden_by={}, discarded=read(1).overridden_by)]
    world.registry.running_settings = lambda node_id: (
        inconsistent.pop() if node_id == 1 and inconsistent else read(node_id)
    )

    assert world.run_cli().exit_code == 0


def test_broker_that_deletes_records_is_not_told_to_wait_for_a_snapshot():
    world = cluster(RETENTION | {FETCHERS: "2"})
    world.ids_without_key_store = {1}
    world.restart_by_hand(1)

    warning = world.refusal()

    assert "has DISCARDED" in warning
    assert "for an hour" not in warning


def test_discard_on_every_broker_gets_an_urgent_warning():
    world = already_discarded()
    world.restart_by_hand(2, 3)
    world.is_quiet = True

    assert world.run_cli("--broker-ids=1").exit_code == 0
    warning = world.console.errors[0]
    assert "has DISCARDED" in warning
    assert REMEDY in warning


def test_such_a_broker_gets_that_warning_outside_the_plan_too():
    world = already_discarded()
    world.restart_by_hand(2, 3)
    world.edit(RAISED)

    assert world.run_cli("--broker-ids=2").exit_code == 0
    assert "broker 1 (n1): it has DISCARDED" in world.output


def test_roll_with_the_remedy_applies_the_settings_again():
    world = cluster({"message.max.bytes": "5000000"} | RAISED)
    world.restart_by_hand(1)
    world.edit(RAISED)

    assert world.run_cli().exit_code == 0
    assert world.output.count("has DISCARDED") == 1
    assert "not applied" not in world.output


def test_discarded_setting_does_not_make_a_lost_line_harmless():
    world = already_discarded({"log.retention.hours": "720"})
    world.edit({"log.retention.hours": None})

    assert "`log.retention.hours=720` is gone" in world.refusal("--broker-ids=1")


def test_discarded_setting_does_not_end_the_record_of_a_lost_line():
    world = cluster({}, lines={"log.retention.hours": "720"}, post_stop=UPGRADE)
    world.edit_while_stopped({"log.retention.hours": None})
    assert world.run_cli().exit_code == ExitStatus.BROKER_DOWN
    world.dynamic = RETENTION | RAISED
    world.restart_by_hand(1)

    with pytest.raises(Refused, match="LOSING DATA"):
        world.run_cli()


NEW_CLIENT = "ONLY with Kafka 4's kafka-configs.sh"


def warnings_with(world, words):
    warnings = [text for text in world.console.errors if words in text]
    assert warnings
    return warnings


@pytest.mark.parametrize("dynamic", [RETENTION, {"message.max.bytes": "5000000"}])
@pytest.mark.parametrize("cause", [RAISED, {KEY_STORE: "/new.pem"}])
def test_steps_after_a_discard_warn_against_the_client_of_kafka_3(dynamic, cause):
    world = cluster(dynamic | cause, version="4.1.1")
    if KEY_STORE in cause:
        world.ids_without_key_store = {1}

    world.run_cli()
    with pytest.raises(Refused) as later:
        world.run_cli("--broker-ids=2")

    for (incident,) in (world.outcome.incidents, later.value.incidents):
        (step,) = [step.text for step in incident.steps if NEW_CLIENT in step.text]
        assert ("name all listeners in one command" in step) is (KEY_STORE in cause)


def test_warnings_about_a_discard_warn_against_the_client_of_kafka_3():
    world = cluster({"message.max.bytes": "5000000"} | RAISED, version="4.1.1")
    world.run_cli()
    world.is_confirmed = True

    assert world.run_cli().exit_code == 0

    for words in ("has DISCARDED", "ENDS THAT RECORD", "may still run", "as the plan has warned"):
        assert all(NEW_CLIENT in warning for warning in warnings_with(world, words))


def test_ignored_record_of_a_discard_warns_against_the_client_of_kafka_3():
    world = left_stopped()
    world.restart_by_hand(1)

    world.run_cli("--no-configuration-check")

    assert NEW_CLIENT in warnings_with(world, "This run ignores that")[0]


@pytest.mark.parametrize("dynamic", [RETENTION, {}])
def test_refusal_before_a_discard_does_not_restrict_the_client(dynamic):
    assert NEW_CLIENT not in cluster(dynamic | RAISED).refusal()
