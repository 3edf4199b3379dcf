"""A run watches its clients if the plan warns that a broker may reject compressed writes.

tests/systemd/test_compression.py has real brokers.
"""

import pytest

from kafka_rolling_restart.errors import ExitStatus, RegistryUnavailable
from kafka_rolling_restart.model.traffic import Stall
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.terminal import plan
from kafka_rolling_restart.roll.preflight.preflight import check_leader_election
from kafka_rolling_restart.roll.trouble.clients import begin_trial, report_plan
from kafka_rolling_restart.roll.trouble.stall_messages import describe_lockout
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import Schedule
from tests.support.effort import effort
from tests.support.fakes.common import EntryRecorder
from tests.support.worlds.schedules import HEALTHY_BROKER
from tests.support.worlds.single_restart import raising

NOEXEC = "compression noexec /srv/tmp"
SHORT_CHECKS = ("--check-count=5", "--check-interval=6", "--unhealthy-time-limit=60")
REASON = "clients are watched because broker 1 may reject compressed writes (--no-watch-clients"
FIRST_CAUSE = "Fix /srv/tmp"


def set_finding(machine, finding):
    machine._configuration = lambda *_query: ["check_begun", finding, "check_finished"]


def make_world(finding=NOEXEC, has_clients=True, locked_out=()):
    """Return a cluster whose broker 1 has this finding."""
    brokers = (HEALTHY_BROKER,) * 3
    world = CliWorld(Schedule(brokers=brokers, has_clients=has_clients, locked_out=locked_out))
    set_finding(world.machines[0], finding)
    return world


def plan_roll(world, *arguments):
    world.arguments = arguments
    return world.make_roll()


def test_roll_stops_at_the_first_broker_and_so_does_the_next_run():
    world = make_world(locked_out=(1, 2, 3))

    assert world.run_cli(*SHORT_CHECKS).exit_code == ExitStatus.ENDED_EARLY
    assert (world.ending.code, world.stopped_ids) == ("clients-stalled", [1])
    assert FIRST_CAUSE in world.ending.text
    assert "--watch-clients" in world.ending.commands[-1]

    set_finding(world.machines[0], "")  # a process that has loaded no library is not probed
    set_finding(world.machines[1], NOEXEC)

    assert world.run_cli(*SHORT_CHECKS).exit_code == ExitStatus.ENDED_EARLY
    assert (world.ending.code, set(world.stopped_ids)) == ("clients-stalled", {1})
    assert FIRST_CAUSE in world.ending.text


@pytest.mark.parametrize("has_clients", effort([False], full=[False, True]))
def test_watched_roll_finishes_if_no_write_is_rejected(has_clients):
    world = make_world(has_clients=has_clients)
    world.is_quiet = True

    assert world.run_cli("--broker-ids=1", *SHORT_CHECKS).exit_code == 0
    assert ("nothing to watch yet" in world.output) is not has_clients


@pytest.mark.parametrize(
    ("finding", "option", "watches", "elects"),
    [
        (NOEXEC, "--dry-run", True, True),
        ("compression low /tmp", "--canary=1", True, True),
        ("compression full /tmp", "--reboot", True, True),
        (NOEXEC, "--no-elect-preferred-leaders", True, False),
        (NOEXEC, "--no-watch-clients", False, False),
        (NOEXEC, "--broker-ids=2,3", False, False),
        ("compression denied", "--dry-run", False, False),
    ],
)
def test_warning_about_a_planned_broker_implies_the_watch(finding, option, watches, elects):
    world = make_world(finding)

    roll = plan_roll(world, option)

    assert (roll.clients is not None, roll.elects_leaders) == (watches, elects)
    assert (REASON in world.output) is watches
    assert "NOTHING WILL STOP" not in world.output
    assert "canary-without-traffic" not in world.output


def test_warning_about_a_dedicated_controller_implies_no_watch():
    world = make_world("")
    set_finding(world.machines[-1], NOEXEC)

    assert plan_roll(world, "--roles=all").clients is None
    assert "is mounted noexec" in world.output


def test_clients_that_cannot_be_watched_get_an_urgent_warning_and_no_refusal():
    world = make_world()
    world.registry.offset_source = lambda: None
    world.is_quiet = True

    assert plan_roll(world).clients is None
    (warning,) = world.lines_with("client-traffic")
    assert "NOTHING WILL STOP THE ROLL" in warning


@pytest.mark.parametrize(
    ("finding", "options", "is_urgent"),
    [(NOEXEC, [], True), (NOEXEC, ["--watch-clients"], True), ("", ["--watch-clients"], False)],
)
def test_short_streak_and_denied_elections_are_urgent_only_with_a_finding(
    finding, options, is_urgent
):
    world = make_world(finding)
    world.registry.elect_preferred = raising(RegistryUnavailable("not authorized"))
    world.is_quiet = True

    plan_roll(world, "--check-count=2", *options)

    assert ("will not protect the first restart" in world.output) is is_urgent
    assert bool(world.lines_with("leaders-not-elected")) is is_urgent


def test_unreadable_offsets_get_an_urgent_warning():
    world = make_world()
    source = world.registry.offset_source()
    source.leaders = raising(RegistryUnavailable("timed out"))
    world.registry.offset_source = lambda: source
    world.is_quiet = True

    assert world.run_cli("--broker-ids=1", *SHORT_CHECKS).exit_code == 0
    assert "cannot read the offsets" in world.output
    assert "MAY NOT STOP" in world.output


def test_finding_that_appears_during_the_roll_stays_a_warning():
    world = make_world("")
    restart_plan = world.restart_plan

    def remount_and_restart():
        set_finding(world.machines[0], NOEXEC)
        return restart_plan()

    world.restart_plan = remount_and_restart

    assert world.run_cli("--broker-ids=1", *SHORT_CHECKS).exit_code == 0
    assert world.roll.clients is None
    assert len(world.lines_with("configuration-broken")) == 1
    assert world.roll.faulty_temp_dirs == {1: ("/srv/tmp",)}  # for the advice after a stall


def test_advice_names_the_directory_only_for_the_broker_that_had_the_finding():
    roll = plan_roll(make_world())

    for broker_id, is_named in ((1, True), (2, False)):
        stall = Stall(broker_id, since=0.0, topics=("orders",), groups=(), holds=True)
        roll.clients.restore_hold(stall)
        assert (FIRST_CAUSE in str(describe_lockout(roll, [stall], state=None))) is is_named


def test_resume_command_keeps_the_watch_after_a_trial_was_chosen_at_the_prompt():
    roll = plan_roll(make_world())

    begin_trial(roll)

    assert roll.command_for([2, 3]).split().count("--watch-clients") == 1


def test_plan_at_a_terminal_shows_the_watch_and_the_elections():
    roll = plan_roll(make_world())
    entries = EntryRecorder()
    roll.report = Report(entries)
    check_leader_election(roll)
    report_plan(roll)

    clients, leaders = (line.plain for line in plan.summary(entries, width=300))

    assert REASON in clients
    assert "--no-elect-preferred-leaders" in leaders
