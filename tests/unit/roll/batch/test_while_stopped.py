"""Commands that run on a node's host while it is stopped, and the Kafka version afterwards."""

from functools import partial
from typing import Any

import pytest

from kafka_rolling_restart.errors import ExitStatus, SshError
from kafka_rolling_restart.hosts import control
from kafka_rolling_restart.hosts.base import FileChange
from kafka_rolling_restart.hosts.host import REBOOT, Host
from kafka_rolling_restart.model.broker import CommandResult
from kafka_rolling_restart.model.credentials import LoginRefusal
from kafka_rolling_restart.roll.batch.tasks import CommandOnHost
from tests.simulation.clock import WorldClock
from tests.simulation.machine import Machine
from tests.simulation.schedule import KRAFT, BrokerBehaviour, Schedule, TaskBehaviour
from tests.simulation.world import World
from tests.support.fakes.shell import FakeShell
from tests.support.worlds.schedules import HEALTHY_BROKER, NO_EFFECT
from tests.support.worlds.single_restart import SingleRestartWorld, Task, raising, start_externally

WHILE_STOPPED = "--while-stopped"
UPGRADE = "apt-get install -y kafka=4.4"
UPGRADE_SUCCEEDED = CommandResult(
    UPGRADE, status=0, answer="Unpacking kafka (4.4)\nSetting up kafka", seconds=20.0
)
UPGRADE_FAILED = CommandResult(
    UPGRADE, status=100, answer="", seconds=1.0, stderr="E: Version '4.4' was not found"
)


def set_old_version(world: SingleRestartWorld, version: str, is_finalised: bool = False) -> None:
    """Have the roll record ``version`` as the Kafka version that ran before the stop."""

    def record_version() -> None:
        world.roll.is_finalised = is_finalised
        world.roll.update_record(world.roll.plan[0], old_version=version)

    world.pre_stop.append(Task(record_version))


def world_with_upgrade(
    command_result: CommandResult | SshError,
    starts_broker: bool = False,
    behaviour: BrokerBehaviour = HEALTHY_BROKER,
    option: str = WHILE_STOPPED,
    expected_limit_s: float = 7 * 86_400.0,
) -> SingleRestartWorld:
    """Return a world whose upgrade command returns or raises ``command_result``."""
    world = SingleRestartWorld(behaviour)
    world.post_stop.append(CommandOnHost(option, UPGRADE))

    def run(_option: str, limit: float) -> CommandResult:
        assert limit == expected_limit_s
        assert len(world.stops) == 1
        assert not world.starts
        # The guard must know about the task, because a package may be half installed.
        assert world.guards_of(world.server)[-1].line.startswith("task")
        if starts_broker:
            world.server.launch()
            world.clock.sleep(20.0)
        if isinstance(command_result, SshError):
            raise command_result
        return command_result

    world.host.run_while_stopped = run  # type: ignore[method-assign]
    return world


@pytest.mark.parametrize("starts_broker", [False, True])
def test_command_runs_while_the_broker_is_down_and_may_start_it(starts_broker) -> None:
    """The fake upgrade command prints "Setting up kafka".

    It also asserts that it runs after the stop command and before the start command.
    """
    world = world_with_upgrade(UPGRADE_SUCCEEDED, starts_broker)

    assert world.run().exit_code == 0
    assert len(world.starts) == 1
    assert any("Setting up kafka" in line for line in world.console.lines)


@pytest.mark.parametrize("fails", [False, True])
def test_result_is_removed_only_once_the_broker_is_back(fails) -> None:
    upgrade = TaskBehaviour(duration_s=5, on_host=True, fails=fails)
    world = World(Schedule(plan_size=1, post_stop=upgrade))

    world.run()

    (removed_at,) = [at for at, _node, query in world.requests if query == "remove_task_result"]
    assert removed_at >= world.servers[0].jvm.registered_at > world.stops[0].at


def test_warning_of_sudo_is_not_shown_as_the_commands_output():
    output = "sudo: unable to resolve host kafka1\ncurl: unable to resolve host mirror"
    world = world_with_upgrade(CommandResult(UPGRADE, status=0, answer=output, seconds=1.0))

    assert world.run().exit_code == 0
    assert "curl: unable to resolve" in world.output
    assert "sudo: unable to resolve" not in world.output


def test_reboot_still_runs_if_the_package_started_the_broker() -> None:
    world = world_with_upgrade(UPGRADE_SUCCEEDED, starts_broker=True)
    options = list[str]()
    world.post_stop.append(CommandOnHost(REBOOT, "reboot"))
    upgrade = world.host.run_while_stopped

    def run(option: str, limit: float) -> CommandResult:
        options.append(option)
        return UPGRADE_SUCCEEDED if option == REBOOT else upgrade(option, limit)

    world.host.run_while_stopped = run  # type: ignore[method-assign]

    assert world.run().exit_code == 0
    assert options == [WHILE_STOPPED, REBOOT]


@pytest.mark.parametrize(("task_timeout", "expected_limit_s"), [(None, 1800.0), (4000.0, 4000.0)])
def test_reboot_takes_half_an_hour_at_most_by_default(
    task_timeout: float | None, expected_limit_s: float
) -> None:
    """The fake reboot command asserts that its time limit is ``expected_limit_s``."""
    world = world_with_upgrade(UPGRADE_SUCCEEDED, option=REBOOT, expected_limit_s=expected_limit_s)
    world.task_timeout = task_timeout

    assert world.run().exit_code == 0
    assert len(world.starts) == 1


@pytest.mark.parametrize(
    ("running_version", "expected_exit_code"),
    [
        pytest.param("4.1.0", 4, id="old version"),
        pytest.param("4.4.0", 0, id="new version"),
        pytest.param("", 0, id="unknown version"),
    ],
)
def test_start_during_an_upgrade_is_accepted_only_with_the_new_version(
    running_version, expected_exit_code
) -> None:
    """The broker is started during an upgrade that installs Kafka 4.4.0.

    A broker that still runs 4.1.0 has missed the upgrade, so the run aborts with exit code 4. If
    the running version is unknown, the run accepts the start.
    """
    world = world_with_upgrade(UPGRADE_SUCCEEDED, starts_broker=True)
    world.server.version = running_version
    world.server.installed_version = "4.4.0"

    message = world.run_expecting(expected_exit_code)

    assert ("it runs Kafka 4.1.0, and 4.4.0 is installed now" in message) is (
        expected_exit_code == 4
    )


@pytest.mark.parametrize(
    ("change", "expected_exit_code", "expected_text"),
    [
        pytest.param(
            FileChange("/usr/bin/java", is_newer=True),
            4,
            "running: /usr/bin/java changed after this",
            id="changed after the start",
        ),
        pytest.param(FileChange("/usr/bin/java"), 0, "", id="changed before the start"),
        pytest.param(
            FileChange(problem="it is hidden"),
            0,
            "needs another restart: it is hidden",
            id="cannot be checked",
        ),
    ],
)
def test_start_during_an_upgrade_is_rejected_if_files_changed_afterwards(
    change, expected_exit_code, expected_text
) -> None:
    """The upgrade starts the broker, and may replace Java afterwards, as Puppet can.

    If Java changed after the start, the broker still runs the old Java, so the run aborts with exit
    code 4. If the files cannot be checked, the run only warns.
    """
    world = world_with_upgrade(UPGRADE_SUCCEEDED, starts_broker=True)
    world.host.last_change_of_start_files = lambda: change  # type: ignore

    assert world.run().exit_code == expected_exit_code
    assert expected_text in world.output
    assert ("[started-by-others]" in world.output) is bool(expected_text)


def test_later_task_is_skipped_if_a_reboot_started_the_broker() -> None:
    """The first task reboots the host, and the broker's unit starts the broker at boot.

    The second task needs a stopped broker, so it is skipped and the run aborts.
    """
    world = SingleRestartWorld(BrokerBehaviour(restarts_on_crash=True))
    completed_tasks = list[int]()

    def boot() -> None:
        world.machine.reboot(world.server, 30.0)
        world.clock.sleep(40.0)

    world.post_stop += [Task(boot), Task(partial(completed_tasks.append, 1))]

    message = world.run_expecting(exit_code=ExitStatus.ENDED_EARLY)

    assert "the broker is running again, so this was skipped" in message
    assert not completed_tasks


def test_host_command_is_skipped_if_the_broker_is_running_again() -> None:
    """The broker is started during the first task, so the upgrade that follows is skipped."""
    world = world_with_upgrade(UPGRADE_FAILED)  # If it ran, the error would be different.
    world.post_stop.insert(0, Task(partial(start_externally, world)))
    assert "the broker is running again, so this was skipped" in world.run_expecting(
        exit_code=ExitStatus.ENDED_EARLY
    )


def test_first_task_runs_even_if_the_broker_is_running_again() -> None:
    """Another process starts the broker just after its shutdown.

    The run accepts that start, because the upgrade changes none of the broker's files afterwards.
    """
    world = world_with_upgrade(UPGRADE_SUCCEEDED)
    just_after_shutdown_s = 7.5  # measured from the start of the run
    world.clock.call_later(just_after_shutdown_s, world.server.launch)

    world.run_expecting(exit_code=0)

    assert world.server.jvm.started_at < world.starts[0].at
    assert "Setting up kafka" in world.output


def test_all_post_start_tasks_run_while_the_broker_is_up() -> None:
    world = SingleRestartWorld()
    completed_tasks = list[int]()
    world.post_start += [Task(partial(completed_tasks.append, number)) for number in (1, 2)]

    assert world.run().exit_code == 0
    assert completed_tasks == [1, 2]


def test_start_during_an_upgrade_is_rejected_if_a_python_task_also_ran() -> None:
    """A Python task runs, and then the upgrade starts the broker.

    The run accepts such a start only if the broker has picked up every change. The run cannot tell
    what a Python task has changed, so it aborts.
    """
    world = world_with_upgrade(UPGRADE_SUCCEEDED, starts_broker=True)
    world.post_stop.insert(0, Task(lambda: None))

    message = world.run_expecting(exit_code=ExitStatus.ENDED_EARLY)

    assert "was started outside this run while its post-stop tasks" in message


def test_unit_changed_by_a_task_must_be_reloaded() -> None:
    world = SingleRestartWorld()
    world.post_stop.append(Task(partial(world.machine.changed_units.add, world.server)))

    message = world.run_expecting(exit_code=ExitStatus.ENDED_EARLY)

    assert "had to start with old settings: its unit kafka1 has changed" in message
    assert world.ending.code == "unit-not-reloaded"


@pytest.mark.parametrize("is_started_early", [False, True])
def test_upgrade_of_a_slow_broker_is_complete_unless_it_was_started_early(
    is_started_early: bool,
) -> None:
    """The upgrade succeeds, but the broker does not join the cluster within the time limit.

    Its record is complete if it needs no further restart. A broker that started during the upgrade
    may be running the old files, so its record is incomplete.
    """
    world = world_with_upgrade(
        UPGRADE_SUCCEEDED, is_started_early, BrokerBehaviour(registers_after_s=2000.0)
    )
    world.run_expecting(exit_code=ExitStatus.BROKER_DOWN)
    assert world.roll.progress.records[0].complete is not is_started_early


@pytest.mark.parametrize(
    ("command_result", "expected_reason"),
    [
        pytest.param(
            UPGRADE_FAILED,
            "exited with code 100, and printed: E: Version '4.4' was not found",
            id="command fails",
        ),
        pytest.param(
            SshError("the connection broke", sent=True),
            "the connection broke",
            id="connection breaks",
        ),
    ],
)
def test_failed_command_aborts_the_run_after_the_broker_is_started(
    command_result, expected_reason
) -> None:
    world = world_with_upgrade(command_result)
    assert f"`{UPGRADE}` failed on n1: {expected_reason}" in world.run_expecting(
        exit_code=ExitStatus.ENDED_EARLY
    )
    assert len(world.starts) == 1


class DisconnectingShell(FakeShell):
    """A shell whose connection breaks after the upgrade command has been sent."""

    def run(self, command: str, limit: float, **options: Any) -> CommandResult:
        if "kafka-rolling-restart-task" not in command:
            return super().run(command, limit, **options)
        options["find_blocker"]()
        raise SshError("the connection broke", sent=True)


@pytest.fixture
def disconnecting_host(monkeypatch: pytest.MonkeyPatch) -> Host:
    monkeypatch.setattr(control, "POLL_INTERVAL_S", 0.0)
    monkeypatch.setattr(control, "HOST_IS_LOST_S", 0.05)
    shell: Any = DisconnectingShell()
    return Host(
        shell, stop_command="stop", start_command="start", while_stopped={WHILE_STOPPED: UPGRADE}
    )


@pytest.mark.parametrize(
    ("time_limit_s", "unused_responses", "expected_advice"),
    [(60, [], "command has since exited"), (0, [True, True, False], "still running")],
    ids=["polled until it exits", "no time left to poll"],
)
def test_upgrade_whose_connection_breaks_is_waited_for(
    monkeypatch, disconnecting_host, time_limit_s, unused_responses, expected_advice
) -> None:
    """After the connection breaks, the tool polls the host until the upgrade exits.

    Each poll consumes one response, where True means that the upgrade is still running. With a time
    limit of 0 s, the tool does not poll at all.
    """
    responses = [True, True, False]
    monkeypatch.setattr(disconnecting_host._control, "_still_runs", lambda _name: responses.pop(0))

    with pytest.raises(SshError, match=f"the connection broke; .*{expected_advice}"):
        disconnecting_host.run_while_stopped(WHILE_STOPPED, limit=time_limit_s)

    assert responses == unused_responses


def test_wait_for_an_upgrade_ends_early_if_its_host_stays_unreachable(
    monkeypatch, disconnecting_host
) -> None:
    """The connection breaks during an upgrade, and every later query of the host fails.

    The tool gives up once it treats the host as lost (0.05 s here), long before the time limit.
    """
    failing_query = raising(SshError("no route to host"))
    monkeypatch.setattr(disconnecting_host._control, "_still_runs", failing_query)

    over_ten_days_s = 9e5
    with pytest.raises(SshError, match="the connection broke; .*still running"):
        disconnecting_host.run_while_stopped(WHILE_STOPPED, limit=over_ten_days_s)


@pytest.mark.parametrize(
    ("boot_ids", "exit_code", "expected_text"),
    [
        pytest.param(
            ["a", "a", None, "b"], 0, "the host rebooted", id="host goes down and comes back"
        ),
        pytest.param(["a", "a"], 1, "inhibited", id="reboot command fails"),
    ],
)
def test_reboot_is_over_when_the_host_has_another_boot_id(
    monkeypatch: pytest.MonkeyPatch, boot_ids: list[str | None], exit_code: int, expected_text: str
) -> None:
    """Each query takes the next of ``boot_ids``, where None means that the host is down."""
    monkeypatch.setattr(control, "POLL_INTERVAL_S", 0.01)

    class RebootingShell(FakeShell):
        def run(self, command: str, limit: float, **options: Any) -> CommandResult:
            if "kafka-rolling-restart-task" in command:
                return CommandResult("reboot", status=exit_code, answer="inhibited", seconds=0.0)
            if "process" not in command:
                return super().run(command, limit, **options)
            boot = boot_ids.pop(0)
            if boot is None:
                raise SshError("it is down")
            return CommandResult(command, status=0, answer=f"boot {boot}\nend", seconds=0.0)

    host = Host(
        RebootingShell(),
        stop_command="stop",
        start_command="start",
        while_stopped={REBOOT: "reboot"},
    )  # type: ignore[arg-type]
    assert expected_text in host.run_while_stopped(REBOOT, limit=60).said
    assert boot_ids == []


def test_reboot_that_times_out_gives_the_reason_why_the_login_fails() -> None:
    clock = WorldClock()
    rebooted_at = clock.now() + 8.0

    class RefusingShell(FakeShell):
        def run(self, command: str, limit: float, **options: Any) -> CommandResult:
            if clock.now() > rebooted_at:
                raise SshError("the SSH agent does not respond", code="login-refused")
            return CommandResult(command, status=0, answer="boot old\nend", seconds=0.0)

    host = Host(RefusingShell(), "stop", "start", while_stopped={REBOOT: "reboot"}, clock=clock)
    with pytest.raises(SshError, match="cannot check the host .*: the SSH agent does not respond"):
        host.run_while_stopped(REBOOT, limit=60)


def test_boot_is_seen_while_the_connection_of_the_reboot_command_still_hangs() -> None:
    """The reboot command hangs for 600 s, but queries show a new boot id after 20 s."""
    clock = WorldClock()
    booted_at = clock.now() + 20.0

    class HangingShell(FakeShell):
        def run(self, command: str, limit: float, **options: Any) -> CommandResult:
            if not options.get("is_query"):  # the reboot command
                clock.sleep(600.0)
            boot = "old" if clock.now() < booted_at else "new"
            return CommandResult(command, status=0, answer=f"boot {boot}\nend", seconds=0.0)

    shell: Any = HangingShell()
    host = Host(
        shell,
        stop_command="stop",
        start_command="start",
        while_stopped={REBOOT: "reboot"},
        clock=clock,
    )

    assert host.run_while_stopped(REBOOT, limit=1800.0).said == "the host rebooted in 20 s"


@pytest.mark.parametrize(
    ("has_upgrade_command", "old_version", "new_version", "expected_text"),
    [
        (True, "4.1.1", "4.4.0", ", with Kafka 4.4.0 instead of 4.1.1"),
        (True, "4.1.1", "4.1.1", ", with Kafka 4.1.1 as before"),
        (True, "", "4.1.1", ""),
        (False, "4.1.1", "4.4.0", ", with Kafka 4.4.0 instead of 4.1.1"),
        (False, "4.1.1", "4.1.1", ""),
    ],
)
def test_kafka_version_before_and_after_is_reported(
    has_upgrade_command, old_version, new_version, expected_text
) -> None:
    world = world_with_upgrade(UPGRADE_SUCCEEDED) if has_upgrade_command else SingleRestartWorld()
    set_old_version(world, old_version)
    world.server.version = new_version

    assert world.run().exit_code == 0

    (status_line,) = (line for line in world.console.lines if "is back, " in line)
    assert status_line.rstrip().endswith(f"s after the stop command{expected_text}")
    assert world.roll.progress.records[0].new_version == new_version


@pytest.mark.parametrize(
    ("has_upgrade_command", "new_version", "is_version_shown"),
    [(True, "4.4.0", True), (True, "4.1.1", True), (False, "4.4.0", True), (False, "4.1.1", False)],
)
def test_restart_summary_line_includes_the_version(
    has_upgrade_command: bool, new_version: str, is_version_shown: bool
) -> None:
    """The summary shows the version if an upgrade command ran or if the version changed."""
    world = world_with_upgrade(UPGRADE_SUCCEEDED) if has_upgrade_command else SingleRestartWorld()
    set_old_version(world, "4.1.1")
    world.server.version = new_version

    assert world.run().exit_code == 0

    (status_line,) = (line for line in world.console.lines if "restarted: down for" in line)
    assert (new_version in status_line) == is_version_shown


@pytest.mark.parametrize(
    ("active_version", "max_versions", "is_reported"),
    [
        pytest.param(25, (27, 29), True, id="all nodes support a newer version"),
        pytest.param(27, (27, 29), False, id="only one node does"),
        pytest.param(0, (), False, id="versions unknown"),
    ],
)
def test_unfinalised_upgrade_is_reported_at_the_end(
    active_version, max_versions, is_reported
) -> None:
    """``max_versions`` lists the newest metadata.version that each node supports.

    If all nodes support a version newer than the active one, the run prints the command that
    finalises the upgrade. That command uses 27, the newest version that both nodes support.
    """
    command = "kafka-features.sh --bootstrap-server n1:9001 upgrade --feature metadata.version=27`"
    world = SingleRestartWorld(registry=KRAFT)
    versions = active_version, dict(enumerate(max_versions))
    world.registry.metadata_versions = lambda: versions

    assert world.run().exit_code == 0

    reminders = world.lines_with("upgrade-not-finalised")
    assert len(reminders) == (1 if is_reported else 0)
    assert all(command in reminder for reminder in reminders)


@pytest.mark.parametrize(
    ("command", "expected_template"),
    [
        pytest.param(
            "apt-get -o Dpkg::Options::=--force-confold install kafka=4.1.1",
            "{0}",
            id="simple command",
        ),
        pytest.param("A=b apt-get -y upgrade", "sh -c '{0}'", id="environment variable"),
        pytest.param("apt-get update && apt-get upgrade", "sh -c '{0}'", id="two commands"),
        pytest.param(
            "apt-get update\napt-get upgrade",
            "sh -ec '{0}'",
            id="a script stops at its first failed line",
        ),
    ],
)
def test_only_a_simple_command_is_passed_to_sudo_without_a_shell(
    command, expected_template
) -> None:
    shell: Any = FakeShell()
    host = Host(
        shell, stop_command="stop", start_command="start", while_stopped={WHILE_STOPPED: command}
    )
    command_line = host._node.privileges.line_of(command)

    assert command_line == f"sudo -n {expected_template.format(command)}"


def test_multiline_start_command_continues_after_a_failed_line() -> None:
    """A shell with the -e option exits at the first line that fails.

    The start command must continue, so its shell gets -c instead of -ec. This applies both with
    sudo and as root.
    """
    start = "rm /run/stale\nsystemctl start kafka\n"
    host = Host(
        FakeShell(), stop_command="stop", start_command=start, while_stopped={WHILE_STOPPED: "a\nb"}
    )  # type: ignore[arg-type]

    assert host._node.privileges.line_of(start) == f"sudo -n sh -c '{start}'"

    host._node.privileges.is_root = True
    assert host._node.privileges.line_of(start) == f"\"${{SHELL:-sh}}\" -c '{start}'"


def warning_and_start_lines(world: SingleRestartWorld) -> list[str]:
    return [
        line for line in world.console.lines if "[kafka-too-old]" in line or "starting it" in line
    ]


def test_too_old_kafka_is_reported_before_the_start() -> None:
    """A task installs Kafka 4.1.1 after the upgrade to 4.4.0 was finalised, so every start fails.

    The advice to reinstall 4.4.0 is printed before the first start attempt.
    """
    world = world_with_upgrade(
        UPGRADE_SUCCEEDED, behaviour=BrokerBehaviour(start_attempts=(NO_EFFECT,) * 9)
    )
    world.server.installed_version = "4.1.1"
    set_old_version(world, "4.4.0", is_finalised=True)

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    assert world.roll.progress.records[0].complete is False
    assert world.ending.code == "kafka-too-old"

    warning_line, start_line, *_ = warning_and_start_lines(world)
    assert "Reinstall Kafka 4.4.0" in warning_line
    assert "Reinstall Kafka 4.4.0" not in start_line


@pytest.mark.parametrize(
    ("is_finalised", "old_version", "installed_version"),
    [
        (True, "4.4.0", "4.4.1"),
        (True, "4.4.0", "4.10.0"),
        (True, "4.4.0", ""),
        (True, "", "4.1.1"),
        (False, "4.4.0", "4.1.1"),
    ],
)
def test_kafka_is_not_reported_as_too_old_unless_a_finalised_upgrade_is_undone(
    is_finalised, old_version, installed_version
) -> None:
    world = world_with_upgrade(UPGRADE_SUCCEEDED)
    world.server.installed_version = installed_version
    set_old_version(world, old_version, is_finalised)

    assert world.run().exit_code == 0
    assert world.roll.progress.records[0].complete is True
    assert world.ending.code != "kafka-too-old"

    (start_line,) = warning_and_start_lines(world)
    assert "Reinstall Kafka 4.4.0" not in start_line


def test_node_of_another_cluster_is_not_mistaken_for_the_stopped_broker(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A node of another cluster keeps running on the host while the broker is stopped.

    The host has no systemd unit, so only the metrics identify the broker's process. If the run
    mistook the other node for the broker, it would skip the second task.
    """
    monkeypatch.setattr(Machine, "_unit_lines", lambda *_: iter(()))
    world = SingleRestartWorld()
    completed_tasks = list[int]()
    world.machine.has_foreign_node = world.machine.shows_foreign_node = True
    world.post_stop += [Task(partial(completed_tasks.append, number)) for number in (1, 2)]

    assert world.run().exit_code == 0
    assert completed_tasks == [1, 2]


@pytest.mark.parametrize(("refused_for_s", "is_named"), [(10.0, False), (50.0, True)])
def test_reminder_during_a_reboot_names_only_a_lasting_refusal(refused_for_s, is_named) -> None:
    world = SingleRestartWorld()
    world.post_stop = [CommandOnHost(REBOOT, "reboot")]

    def reboot(_option: str, _limit: float) -> CommandResult:
        world.clock.sleep(60 - refused_for_s)
        world.host._node.shell.login_refusal = LoginRefusal("it has expired", world.clock.now())
        world.clock.sleep(refused_for_s + 5)
        world.host._node.shell.login_refusal = None
        return CommandResult("reboot", 0, "", 65.0)

    world.host.run_while_stopped = reboot
    world.run_expecting(exit_code=ExitStatus.DONE)

    assert ("its host is up, but refuses the login: it has expired" in world.output) is is_named
    assert ("has been running for 60 s" in world.output) is not is_named
