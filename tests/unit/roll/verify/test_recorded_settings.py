"""A job that is run again must not take a lost protection or a discard to another node."""

from collections.abc import Callable
from dataclasses import dataclass, replace

import pytest

from kafka_rolling_restart.errors import ExitStatus, Refused, RegistryUnavailable
from kafka_rolling_restart.incident import Kind
from kafka_rolling_restart.model.changes import RunningSettings
from kafka_rolling_restart.procedure import steps_of
from kafka_rolling_restart.roll import marker
from kafka_rolling_restart.roll.preflight.preflight import check_dry_run
from kafka_rolling_restart.roll.trouble.left_down import adding_to_refusal
from kafka_rolling_restart.roll.verify import recorded_settings
from tests.simulation.schedule import TaskBehaviour
from tests.support.effort import effort
from tests.support.worlds.file_world import UPGRADE
from tests.support.worlds.incidents import NO_START
from tests.support.worlds.settings_world import AUTHORIZER, FETCHERS, SettingsWorld

LINE = {AUTHORIZER: "StandardAuthorizer"}
MAX_BYTES = "message.max.bytes"
KEY_STORE = "listener.name.plaintext.ssl.keystore.location"
COMMANDS = ("service kafka stop", "service kafka start")
BROKERS = (1, 2, 3)
CONTROLLERS = (4, 5, 6)


def lose_line_in_files(world):
    world.edit({AUTHORIZER: None})


def lose_line_and_crash(world):
    lose_line_in_files(world)
    world.restart_by_hand(1)


def lose_line_while_stopped(world):
    world.edit_while_stopped({AUTHORIZER: None})


def restore_line(world, ids):
    world.edit(LINE, ids)


def raise_fetchers(world):
    world.dynamic = {MAX_BYTES: "5000000", FETCHERS: "4"}


def write_fetchers(world, ids):
    world.edit({FETCHERS: "4"}, ids)


def remove_key_store(world):
    world.dynamic = {KEY_STORE: "/new.pem"}
    world.ids_without_key_store = set(BROKERS)


def restore_key_store(world, ids):
    world.ids_without_key_store -= set(ids)


@dataclass(frozen=True)
class Fault:
    cause: Callable
    setting: str = AUTHORIZER
    repair: Callable = restore_line
    is_foreseen: bool = False  # the plan refuses it, so no run loses anything
    ids: tuple = BROKERS
    version: str = "3.9.1"
    can_read_files: bool = True
    has_acl: bool = True
    command: TaskBehaviour = UPGRADE

    def world(self, tmp_path):
        world = SettingsWorld(LINE, version=self.version, post_stop=self.command)
        world.metrics_path = tmp_path / "roll.prom"
        world.can_read_files = self.can_read_files
        world.has_acl = self.has_acl
        world.is_edited = False
        self.cause(world)
        return world


FAULTS = {
    "one broker already lacks the line": Fault(lose_line_and_crash, is_foreseen=True),
    "a command drops the line": Fault(lose_line_while_stopped),
    "the files cannot be read": Fault(lose_line_in_files, can_read_files=False),
    "on controllers": Fault(lose_line_while_stopped, ids=CONTROLLERS),
    "no ACL, and the files lack it": Fault(lose_line_in_files, is_foreseen=True, has_acl=False),
    "no ACL, and a command drops it": Fault(lose_line_while_stopped, has_acl=False),
    "a certain discard": Fault(raise_fetchers, MAX_BYTES, write_fetchers, is_foreseen=True),
    "a possible discard": Fault(raise_fetchers, MAX_BYTES, write_fetchers, version="4.1.1"),
    "a key store is gone": Fault(remove_key_store, KEY_STORE, restore_key_store),
}


def job(_world, fault, _elapsed_s=0):
    return ["--roles=controllers"] if fault.ids == CONTROLLERS else []


def oldest_first(world, fault, _elapsed_s):
    return [*job(world, fault), "--order=oldest-first"]


def only_the_others(world, fault, _elapsed_s):
    damaged = world.running_without(fault.setting, fault.ids)
    others = [str(node_id) for node_id in fault.ids if node_id not in damaged]
    return [*job(world, fault), f"--broker-ids={','.join(others)}"]


def only_the_older(world, fault, elapsed_s):
    return [*job(world, fault), f"--started-before={elapsed_s:.0f}s"]


@pytest.mark.parametrize("name", FAULTS)
@pytest.mark.parametrize(
    "repetitions",
    effort(
        [(oldest_first, only_the_others, only_the_older, job)],
        full=[
            (oldest_first, only_the_others, only_the_older, job),
            *((options,) * 4 for options in (job, oldest_first, only_the_others, only_the_older)),
        ],
    ),
    ids=lambda repetitions: "-".join(dict.fromkeys(options.__name__ for options in repetitions)),
)
def test_repeated_job_spreads_nothing_and_finishes_after_the_repair(name, repetitions, tmp_path):
    fault = FAULTS[name]
    world = fault.world(tmp_path)
    already_damaged = world.running_without(fault.setting, fault.ids)
    began_at = world.clock.now()

    world.run_job(*job(world, fault))

    damaged = world.running_without(fault.setting, fault.ids)
    assert damaged == (already_damaged if fault.is_foreseen else world.stopped_ids)
    assert len(damaged) <= 1
    for number, options in enumerate(repetitions):
        if number == 2:  # half of the repair: the cause remains on the other nodes
            fault.repair(world, damaged or fault.ids[:1])
        outcome = world.run_job(*options(world, fault, world.clock.now() - began_at))
        damaged = world.running_without(fault.setting, fault.ids)
        assert outcome.status in (ExitStatus.REFUSED, ExitStatus.ENDED_EARLY)
        if fault.is_foreseen:
            assert damaged == already_damaged
        else:
            (incident,) = outcome.incidents
            assert (incident.kind, list(incident.broker_ids)) == (Kind.UNPROTECTED, damaged)
            assert (len(damaged), world.gauge) == (1, 1)

    world.edit_while_stopped({})
    fault.repair(world, fault.ids)
    outcome = world.run_job(*job(world, fault))

    assert (outcome.code, outcome.incidents, world.gauge) == ("done", (), 0)
    assert world.running_without(fault.setting, fault.ids) == []
    assert not world.lock.marker


@pytest.fixture
def world(tmp_path):
    """Return a cluster whose broker 2 has lost its authorizer. The command is now corrected."""
    world = FAULTS["a command drops the line"].world(tmp_path)
    assert world.run_job("--broker-ids=2").status == ExitStatus.ENDED_EARLY
    world.edit_while_stopped({})
    return world


def test_recorded_broker_is_restarted_first_and_alone(world):
    restore_line(world, [2])

    assert world.run_job("--max-unavailable=2").code == "done"
    assert world.stopped_batches()[0] == [2]


@pytest.mark.parametrize("options", [["--started-before=9d"], ["--broker-ids=1", "--dry-run"]])
def test_run_that_would_stop_nothing_has_the_incident_and_its_steps(world, options):
    outcome = world.run_job(*options)

    assert outcome.status == ExitStatus.REFUSED
    fix, stop, start = outcome.steps
    assert f"Restore {AUTHORIZER}=StandardAuthorizer in" in fix.text
    assert "kafka stop" in stop.command
    assert "kafka start" in start.command


@pytest.mark.parametrize("value", ["StandardAuthorizer", ""])
def test_record_ends_once_the_broker_runs_with_any_value(world, value):
    world.edit({AUTHORIZER: value}, [2])
    assert world.run_job("--broker-ids=1").status == ExitStatus.REFUSED

    world.restart_by_hand(2)

    assert world.run_job("--broker-ids=1").code == "done"
    assert world.output.count("has been resolved") == 1
    assert not world.lock.marker


def test_record_of_a_controller_outside_the_plan_ends_with_its_restart(tmp_path):
    world = FAULTS["on controllers"].world(tmp_path)
    world.run_job("--roles=controllers")
    (node_id,) = world.stopped_ids
    world.edit_while_stopped({})
    restore_line(world, [node_id])
    assert world.run_job().status == ExitStatus.REFUSED

    world.restart_by_hand(node_id)

    assert world.run_job().code == "done"


def test_record_lasts_while_the_settings_cannot_be_read(world):
    restore_line(world, [2])
    world.restart_by_hand(2)

    def time_out(_node_id):
        raise RegistryUnavailable("timed out")

    world.registry.running_settings = time_out

    assert world.run_job("--broker-ids=1").status == ExitStatus.REFUSED


@pytest.mark.parametrize("is_removed", [False, True])
def test_record_of_a_stopped_broker_ends_only_with_its_removal(world, is_removed, monkeypatch):
    world.servers[1].terminate()
    world.clock.sleep(60)
    monkeypatch.setattr(recorded_settings, "is_removed", lambda _registry, _node: is_removed)

    outcome = world.run_job("--broker-ids=1", "--unhealthy-time-limit=30")

    assert any(item.kind is Kind.UNPROTECTED for item in outcome.incidents) != is_removed


@pytest.mark.parametrize(
    ("is_confirmed", "options"), [(True, []), (False, ["--no-configuration-check"])]
)
def test_prompt_or_option_lets_one_run_go_ahead_and_keeps_the_record(world, is_confirmed, options):
    world.is_confirmed = is_confirmed
    world.is_quiet = True

    outcome = world.run_job("--broker-ids=1", *options)

    assert (outcome.status, outcome.code, world.gauge) == (ExitStatus.DONE, "done", 1)
    assert [incident.broker_ids for incident in outcome.incidents] == [(2,)]
    assert "broker 2 (n2) had lost" in world.output
    assert f"Restore {AUTHORIZER}=StandardAuthorizer in" in world.output
    world.is_confirmed = False
    assert world.run_job("--broker-ids=1").status == ExitStatus.REFUSED


def test_dry_run_with_a_prompt_lists_the_incident(world):
    world.is_confirmed = True
    world.arguments = ("--broker-ids=1", "--dry-run")

    outcome = check_dry_run(world.make_roll(), lock_holder="")

    assert outcome.status == ExitStatus.DONE
    assert [incident.broker_ids for incident in outcome.incidents] == [(2,)]


def test_dry_run_lists_no_incident_after_the_repair(world):
    restore_line(world, [2])
    world.restart_by_hand(2)
    world.arguments = ("--broker-ids=1", "--dry-run")
    roll = world.make_roll()
    roll.marker = marker.load(world.registry)  # as `main` does after the preflight
    assert roll.marker.lost_settings

    outcome = check_dry_run(roll, lock_holder="")

    assert (outcome.status, outcome.incidents) == (ExitStatus.DONE, ())


@pytest.mark.parametrize("can_read_files", [True, False])
def test_prompt_says_that_confirming_ends_the_record(world, can_read_files):
    world.is_confirmed = world.is_quiet = True
    world.can_read_files = can_read_files

    outcome = world.run_job()

    (warning,) = [line for line in world.console.errors if "had lost" in line]
    assert (f"file still lacks `{AUTHORIZER}=" in warning) is can_read_files
    assert "ENDS THAT RECORD" in warning
    assert (outcome.code, outcome.incidents, world.lock.marker) == ("done", (), "")


def test_confirmed_restart_ends_the_record_of_a_setting_that_was_deleted_on_purpose(tmp_path):
    world = FAULTS["a key store is gone"].world(tmp_path)
    world.run_job()
    world.dynamic = {}
    assert world.run_job().status == ExitStatus.ENDED_EARLY

    world.is_confirmed = True

    assert world.run_job().code == "done"
    assert not world.lock.marker


def test_confirmed_plan_does_not_accept_the_loss_of_a_line_that_it_saw_restored(world):
    restore_line(world, [2])
    lose_line_while_stopped(world)
    world.is_confirmed = True

    assert world.run_job().status == ExitStatus.ENDED_EARLY
    assert world.running_without(AUTHORIZER) == [2]
    assert world.lock.marker


def test_line_is_recorded_although_the_broker_is_not_back_in_time(tmp_path):
    world = FAULTS["a command drops the line"].world(tmp_path)
    server = world.servers[0]
    server.behaviour = replace(server.behaviour, registers_after_s=900)

    outcome = world.run_job("--unhealthy-time-limit=120")

    assert outcome.status == ExitStatus.BROKER_DOWN
    assert f"Restore {AUTHORIZER}=StandardAuthorizer in" in outcome.steps[0].text
    world.clock.sleep(1000)
    assert world.run_job("--order=oldest-first").status == ExitStatus.REFUSED


def test_broker_that_does_not_start_gets_the_line_back_before_its_only_start(tmp_path):
    world = FAULTS["a command drops the line"].world(tmp_path)
    server = world.servers[0]
    server.behaviour = replace(server.behaviour, start_attempts=NO_START.start_attempts)

    first = world.run_job("--unhealthy-time-limit=120")
    with pytest.raises(Refused) as raised, adding_to_refusal(world.registry, lambda _: COMMANDS):
        world.registry.other_run = ""
        world.run_cli("--broker-ids=2")

    for incidents in (first.incidents, raised.value.incidents):
        assert {incident.kind for incident in incidents} == {Kind.DOWN, Kind.UNPROTECTED}
        fix, start, _ = steps_of(incidents)
        assert f"Restore {AUTHORIZER}=" in fix.text
        assert "kafka start" in start.command


def test_controller_is_recorded_although_its_command_has_failed(tmp_path):
    fault = replace(FAULTS["on controllers"], command=replace(UPGRADE, fails=True))
    world = fault.world(tmp_path)

    assert world.run_job("--roles=controllers").incidents
    assert world.run_job(*only_the_others(world, fault, 0)).status == ExitStatus.REFUSED


@pytest.mark.parametrize("fails", [False, True])
def test_line_that_the_start_writes_again_is_not_lost(fails, tmp_path):
    fault = replace(FAULTS["a command drops the line"], command=replace(UPGRADE, fails=fails))
    world = fault.world(tmp_path)
    world.registry.running_settings = lambda _node_id: RunningSettings(LINE)

    outcome = world.run_job("--broker-ids=1")

    assert (outcome.code, outcome.incidents) == ("task-failed" if fails else "done", ())
    assert not world.lock.marker


@pytest.mark.parametrize("is_by_hand", [False, True])
def test_without_the_acl_the_file_shows_the_repair_of_other_lines(is_by_hand, tmp_path):
    lines = LINE | {"min.insync.replicas": "2"}
    world = SettingsWorld(lines, post_stop=UPGRADE)
    world.metrics_path = tmp_path / "roll.prom"
    world.has_acl = False
    world.edit_while_stopped(dict.fromkeys(lines))
    world.run_job()
    world.edit_while_stopped({})
    restore_line(world, [1])
    world.restart_by_hand(1)
    assert "min.insync.replicas" in world.run_job("--broker-ids=2").line

    world.edit(lines)
    if is_by_hand:
        world.restart_by_hand(1)

    assert world.run_job("--broker-ids=2" if is_by_hand else "--broker-ids=1,2").code == "done"


def test_last_message_says_if_the_record_could_not_be_written(tmp_path):
    world = FAULTS["a command drops the line"].world(tmp_path)

    def deny(_text):
        raise RegistryUnavailable("an ACL is missing")

    world.after_plan = lambda: setattr(world.lock._lock, "write_marker", deny)

    assert "could not be recorded" in world.run_job().line
