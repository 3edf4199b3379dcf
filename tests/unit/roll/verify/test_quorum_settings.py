"""Rolls whose properties files would take down the quorum.

Nodes 1 to 3 are brokers, and 4 to 6 are dedicated controllers. tests/lab/test_start_check.py has
the conclusions about super.users that the hosts report here.
"""

from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import ExitStatus, Refused, RegistryDenied
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import BrokerBehaviour, Schedule
from tests.support.worlds.file_world import UPGRADE
from tests.support.worlds.single_restart import raising

VOTERS = {"controller.quorum.voters": "4@n4:9093,5@n5:9093,6@n6:9093"}
AUTHORIZER = {"authorizer.class.name": "StandardAuthorizer"}
CONTROLLERS = ("--roles=controllers", "--check-count=2")
BROKEN = "configuration-broken"
FAULTS = ["voters", "authorizer", "comma"]
SUPER_USERS = {"authorizer": "without_anonymous", "comma": "comma"}


class QuorumWorld(CliWorld):
    """A run with --quiet, so that only errors and urgent warnings are printed."""

    is_quiet = True
    file = VOTERS
    super_users = ""
    commas = 1
    is_edited = True

    def __init__(self, is_static=True, **schedule):
        super().__init__(Schedule(brokers=(BrokerBehaviour(),) * 3, **schedule))
        quorum = self.registry.quorum
        self.registry.quorum = lambda *args: replace(quorum(*args), is_static=is_static)

    def settings_of(self, server):
        return VOTERS

    def file_of(self, server):
        if self.file is None or server.is_broker:
            return self.file
        return self.file | AUTHORIZER

    def findings_of(self, server):
        if self.super_users and server.is_voter:
            yield f"check_super_users {self.super_users}"
            yield f"check_super_users_commas {self.commas}"
        since_start_ms = 60_000 if self.is_edited and len(server.jvms) == 1 else -60_000
        yield f"check_properties_changed {server.jvm.start_ms + since_start_ms}"

    def restart_plan(self):
        self.after_plan()
        return super().restart_plan()

    def after_plan(self):
        pass

    def deploy(self, fault):
        self.file = {} if fault == "voters" else VOTERS
        self.super_users = SUPER_USERS.get(fault, "")

    def verdict(self, *options):
        self.arguments = options
        try:
            self.make_roll()
        except Refused:
            assert f"[{BROKEN}]" in self.output
            assert "--no-configuration-check" in self.output
            return "refused"
        return "warned" if f"[{BROKEN}]" in self.output else "ok"


@pytest.mark.parametrize(
    ("cluster", "file", "options", "verdict"),
    [
        ({}, {}, CONTROLLERS, "refused"),
        ({}, dict.fromkeys(VOTERS, ""), CONTROLLERS, "refused"),
        ({"combined": True}, {}, (), "refused"),
        ({}, {}, (), "warned"),
        ({}, VOTERS, ["--roles=all"], "ok"),
        ({}, dict.fromkeys(VOTERS), CONTROLLERS, "ok"),  # a config provider has the value
        ({"is_static": False}, {}, ["--roles=all"], "ok"),
        ({}, {}, [*CONTROLLERS, "--no-configuration-check"], "ok"),
    ],
)
def test_static_quorum_needs_its_voters(cluster, file, options, verdict):
    world = QuorumWorld(**cluster)
    world.file = file

    assert world.verdict(*options) == verdict


def test_broker_that_already_runs_without_the_voters_gets_no_warning():
    world = QuorumWorld()
    world.file = {}
    world.settings_of = lambda _server: {}

    assert world.verdict() == "ok"


def test_voters_are_not_required_while_the_quorum_is_unknown():
    world = QuorumWorld()
    world.file = {}
    world.registry.quorum = lambda *_: None

    assert world.verdict() == "ok"


@pytest.mark.parametrize(("is_edited", "verdict"), [(True, "warned"), (False, "ok")])
def test_broker_with_unreadable_settings_may_have_lost_the_voters_only_by_an_edit(
    is_edited, verdict
):
    world = QuorumWorld()
    world.file = {}
    world.is_edited = is_edited
    world.registry.running_settings = raising(RegistryDenied("no DescribeConfigs ACL"))

    assert world.verdict() == verdict


@pytest.mark.parametrize(
    ("super_users", "brokers", "verdict"),
    [
        ("without_anonymous", "no authorizer", "refused"),
        ("empty", "no authorizer", "refused"),
        ("without_anonymous", "one authorizer", "warned"),
        ("empty", "unknown", "warned"),
        ("unverified", "no authorizer", "warned"),
        ("unverified", "one authorizer", "ok"),
        ("unverified", "unknown", "ok"),
        ("comma", "one authorizer", "refused"),
        ("comma_with_allow_everyone", "one authorizer", "warned"),
    ],
)
def test_authorizer_is_refused_only_if_the_harm_is_likely(super_users, brokers, verdict):
    world = QuorumWorld()
    world.super_users = super_users
    if brokers == "one authorizer":
        switched_off = dict.fromkeys(AUTHORIZER, "")
        world.settings_of = lambda server: AUTHORIZER if server.id == 3 else switched_off
    elif brokers == "unknown":
        world.registry.running_settings = raising(RegistryDenied("no DescribeConfigs ACL"))

    assert world.verdict(*CONTROLLERS) == verdict


@pytest.mark.parametrize("options", [(), ("--while-stopped=deploy",)])
@pytest.mark.parametrize("fault", SUPER_USERS)
def test_authorizer_of_an_unedited_file_is_not_judged(fault, options):
    world = QuorumWorld(post_stop=UPGRADE if options else None)
    world.deploy(fault)
    world.is_edited = False

    assert world.run_cli(*CONTROLLERS, *options).exit_code == 0
    assert BROKEN not in world.output


@pytest.mark.parametrize(
    ("super_users", "commas", "exit_code", "is_reported"),
    [("comma", 1, 0, False), ("comma", 2, ExitStatus.REFUSED, True), ("unverified", 1, 0, True)],
)
def test_edit_after_the_plan_may_only_repeat_the_fault_that_every_controller_runs_with(
    super_users, commas, exit_code, is_reported
):
    world = QuorumWorld()
    world.super_users = super_users
    world.is_edited = False

    def edit():
        world.is_edited = True
        world.commas = commas

    world.after_plan = edit

    assert world.run_cli(*CONTROLLERS, "--unhealthy-time-limit=60").exit_code == exit_code
    assert (BROKEN in world.output) is is_reported


def test_old_comma_stops_the_roll_once_a_task_has_removed_allow_everyone():
    world = QuorumWorld(post_stop=UPGRADE)
    world.super_users = "comma_with_allow_everyone"
    world.is_edited = False
    world.on_task_finished = lambda *_: world.deploy("comma")

    assert world.run_cli(*CONTROLLERS, "--while-stopped=deploy").exit_code == ExitStatus.ENDED_EARLY
    assert (world.ending.code, world.stopped_ids) == (BROKEN, [5])


@pytest.mark.parametrize("fault", FAULTS)
def test_run_that_is_repeated_without_the_fix_stops_at_the_same_controller(fault):
    world = QuorumWorld(post_stop=UPGRADE)
    world.deploy(fault)

    for _ in range(2):
        result = world.run_cli(*CONTROLLERS, "--broker-ids=5,6,4", "--while-stopped=deploy")
        assert result.exit_code == ExitStatus.ENDED_EARLY

    assert world.stopped_ids == [5, 5]


@pytest.mark.parametrize("broker_ids", ["5", "5,6"])
def test_old_fault_is_not_excused_by_a_plan_without_every_voter(broker_ids):
    """These controllers may run with the fault only because an earlier run restarted them."""
    world = QuorumWorld(post_stop=UPGRADE)
    world.deploy("comma")
    world.is_edited = False

    world.run_cli(*CONTROLLERS, f"--broker-ids={broker_ids}", "--while-stopped=deploy")

    assert (world.ending.code, world.stopped_ids) == (BROKEN, [5])


def test_old_fault_is_not_excused_if_one_voter_runs_without_it():
    world = QuorumWorld(post_stop=UPGRADE)
    world.deploy("comma")
    world.is_edited = False
    findings_of = world.findings_of
    world.findings_of = lambda server: [
        line for line in findings_of(server) if server.id != 4 or "super_users" not in line
    ]
    world.arguments = (*CONTROLLERS, "--while-stopped=deploy")

    assert world.make_roll().proven_super_users is None


def test_old_fault_of_every_voter_is_excused_if_the_plan_also_has_brokers():
    world = QuorumWorld(post_stop=UPGRADE)
    world.deploy("comma")
    world.is_edited = False

    assert world.run_cli("--roles=all", "--check-count=2", "--while-stopped=deploy").exit_code == 0


@pytest.mark.parametrize("is_in_plan", [True, False])
def test_warning_is_printed_once_for_each_node(is_in_plan):
    world = QuorumWorld()
    world.super_users = "unverified" if is_in_plan else ""
    world.after_plan = lambda: setattr(world, "super_users", "unverified")

    assert world.run_cli(*CONTROLLERS).exit_code == 0
    assert world.output.count(f"[{BROKEN}]") == 3


@pytest.mark.parametrize("fault", FAULTS)
def test_edit_after_the_plan_is_refused_before_the_stop(fault):
    world = QuorumWorld()
    world.after_plan = lambda: world.deploy(fault)

    assert world.run_cli(*CONTROLLERS, "--unhealthy-time-limit=60").exit_code == ExitStatus.REFUSED
    assert (world.ending.code, world.stopped_ids) == (BROKEN, [])


@pytest.mark.parametrize("fault", FAULTS)
def test_command_that_repairs_the_file_rolls_with_a_warning(fault):
    world = QuorumWorld(post_stop=UPGRADE)
    world.deploy(fault)
    world.on_task_finished = lambda *_: world.deploy(fault="")

    assert world.run_cli(*CONTROLLERS, "--while-stopped=deploy").exit_code == 0
    assert f"[{BROKEN}]" in world.output
    assert sorted(world.stopped_ids) == [4, 5, 6]


@pytest.mark.parametrize("fault", FAULTS)
def test_command_that_leaves_a_faulty_file_stops_the_roll_at_the_first_controller(fault):
    world = QuorumWorld(post_stop=UPGRADE)
    world.on_task_finished = lambda *_: world.deploy(fault)

    assert world.run_cli(*CONTROLLERS, "--while-stopped=deploy").exit_code == ExitStatus.ENDED_EARLY
    assert (world.ending.code, world.stopped_ids) == (BROKEN, [5])
    assert "--broker-ids 5,6,4" in world.ending.commands[0]


@pytest.mark.parametrize(("before", "count"), [("", 1), ("empty", 0)])
def test_risk_that_is_not_refused_warns_if_the_command_has_caused_it(before, count):
    """A cluster that has always relied on an ACL gets no warning from its monthly patch job."""
    world = QuorumWorld(post_stop=UPGRADE)
    world.settings_of = lambda _server: AUTHORIZER
    world.is_edited = False
    world.super_users = before
    world.on_task_finished = lambda *_: setattr(world, "super_users", "empty")

    assert world.run_cli(*CONTROLLERS, "--broker-ids=5", "--while-stopped=deploy").exit_code == 0
    assert world.output.count(f"[{BROKEN}]") == count


def test_fault_stays_refused_if_a_later_check_cannot_read_the_file():
    world = QuorumWorld()
    world.after_plan = lambda: world.deploy("voters")
    world.is_quiet = False
    world.file_of = lambda _server: None if "was not stopped" in world.output else world.file

    world.run_cli(*CONTROLLERS, "--unhealthy-time-limit=60")

    assert (world.ending.code, world.stopped_ids) == (BROKEN, [])


@pytest.mark.parametrize(("fault", "count"), [("voters", 1), ("", 0)])
def test_repair_that_cannot_be_verified_is_an_urgent_warning(fault, count):
    world = QuorumWorld(post_stop=UPGRADE)
    world.deploy(fault)
    world.super_users = "unverified"  # a risk that needs no repair
    world.on_task_finished = lambda *_: setattr(world, "file", None)

    assert world.run_cli(*CONTROLLERS, "--broker-ids=5", "--while-stopped=deploy").exit_code == 0
    assert world.output.count("could not be checked after its restart") == count
