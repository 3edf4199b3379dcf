"""Rolls of KRaft brokers whose start discards their dynamic settings."""

import pytest

from kafka_rolling_restart.errors import ExitStatus, Refused
from kafka_rolling_restart.incident import Kind
from tests.support.worlds.file_world import LOSES_DATA, UPGRADE
from tests.support.worlds.settings_world import FETCHERS, SettingsWorld

RETENTION = {"log.retention.ms": "2592000000"}
RAISED = {FETCHERS: "4"}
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


def test_edited_thread_count_is_not_called_ineffective_if_the_settings_may_survive():
    world = cluster(lines=RAISED, version="4.1.1")
    world.has_snapshot = True
    world.edit({FETCHERS: "16"})

    assert world.run_cli().exit_code == 0
    assert "no effect" not in world.output


def test_retention_in_the_file_is_another_way_past_the_refusal():
    world = cluster()
    world.edit(RETENTION)

    assert world.run_cli().exit_code == 0
    assert "not applied" not in world.output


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
        (RETENTION | RAISED, {"roles": ""}, ()),  # with ZooKeeper
        (RETENTION | RAISED, {}, ["--no-configuration-check"]),
    ],
)
def test_nothing_is_reported_without_a_rejected_count(dynamic, options, arguments):
    world = cluster(dynamic, **options)

    assert world.run_cli(*arguments).exit_code == 0
    assert "discard" not in world.output.lower()


@pytest.mark.parametrize(
    ("dynamic", "is_urgent"), [({"message.max.bytes": "5000000"}, False), (RETENTION, True)]
)
@pytest.mark.parametrize("is_quiet", [False, True])
def test_loss_that_deletes_no_records_is_a_warning(dynamic, is_urgent, is_quiet):
    world = cluster(dynamic | RAISED)
    world.registry.topic_settings = lambda _names: {"topic": {"retention.ms": "-1"}}
    world.is_quiet = is_quiet

    assert world.run_cli().exit_code == 0
    count = 3 if is_urgent or not is_quiet else 0
    for words in ("will DISCARD", "has DISCARDED"):
        warnings = [line for line in world.console.errors if words in line]
        assert len(warnings) == count
        assert all(REMEDY in line and next(iter(dynamic)) in line for line in warnings)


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
    start_of = world._start_of
    world._start_of = lambda server: (start_of(server)[0], len(server.jvms) > 1)

    assert world.run_cli().exit_code == ExitStatus.BROKER_DOWN
    assert "Write log.retention.ms=2592000000 into" in steps_in(world.outcome.incidents)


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

    assert world.run_cli().exit_code == 0


def already_discarded(lines=None):
    world = cluster(lines=lines)
    world.restart_by_hand(1)
    return world


def test_broker_that_already_runs_without_its_settings_gets_an_urgent_warning():
    world = already_discarded()
    world.is_quiet = True

    assert world.run_cli("--broker-ids=1").exit_code == 0
    warning = world.console.errors[0]
    assert "has DISCARDED" in warning
    assert REMEDY in warning


def test_such_a_broker_gets_that_warning_outside_the_plan_too():
    world = already_discarded()
    world.edit(RAISED)

    assert world.run_cli("--broker-ids=2").exit_code == 0
    assert "broker 1 (n1): it has DISCARDED" in world.output


def test_roll_with_the_remedy_applies_the_settings_again():
    world = already_discarded()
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
