"""Commands on the host of a node between its stop and its start, and what became of its Kafka."""

from functools import partial
from typing import Any

import pytest

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts import control
from kafka_rolling_restart.hosts.base import FileChange
from kafka_rolling_restart.hosts.host import REBOOT, Host
from kafka_rolling_restart.model.broker import CommandResult
from kafka_rolling_restart.roll.batch.tasks import CommandOnHost
from tests.simulation.clock import WorldClock
from tests.simulation.machine import Machine
from tests.simulation.schedule import KRAFT, BrokerBehaviour
from tests.support.fakes.shell import FakeShell
from tests.support.worlds.schedules import HEALTHY_BROKER, NO_EFFECT
from tests.support.worlds.single_restart import SingleRestartWorld, Task, raising, start_externally

OPTION = "--while-stopped"
UPGRADE = "apt-get install -y kafka=4.4"
DONE = CommandResult(UPGRADE, 0, "Unpacking kafka (4.4)\nSetting up kafka", 20.0)
FAILED = CommandResult(UPGRADE, 100, "", 1.0, "E: Version '4.4' was not found")


def mark(scene: SingleRestartWorld, is_finalised: bool = False, **values: str) -> None:
    scene.roll.is_finalised = is_finalised
    scene.roll.update_record(scene.roll.plan[0], **values)


def upgraded(
    answer: CommandResult | SshError,
    starts_it: bool = False,
    nature: BrokerBehaviour = HEALTHY_BROKER,
    option: str = OPTION,
    limit_s: float = 7 * 86_400.0,
) -> SingleRestartWorld:
    """Return a scene in which the command ends so while the broker is down."""
    scene = SingleRestartWorld(nature)
    scene.post_stop.append(CommandOnHost(option, UPGRADE))

    def run(_option: str, limit: float) -> CommandResult:
        assert limit == limit_s
        assert len(scene.stops) == 1 and not scene.starts
        # a package may be half installed
        assert scene.guards_of(scene.server)[-1].line.startswith("task")
        if starts_it:
            scene.server.launch()
            scene.clock.sleep(20.0)
        if isinstance(answer, SshError):
            raise answer
        return answer

    scene.host.run_while_stopped = run  # type: ignore[method-assign]
    return scene


def test_the_command_runs_while_the_broker_is_down_and_may_start_it() -> None:
    for starts_it in (False, True):
        scene = upgraded(DONE, starts_it)
        assert scene.run().exit_code == 0 and len(scene.starts) == 1
        assert any("Setting up kafka" in line for line in scene.console.lines)


def test_a_warning_of_sudo_is_not_shown_as_the_commands_output():
    output = "sudo: unable to resolve host kafka1\ncurl: unable to resolve host mirror"
    scene = upgraded(CommandResult(UPGRADE, 0, output, 1.0))
    assert scene.run().exit_code == 0
    assert "curl: unable to resolve" in scene.output
    assert "sudo: unable to resolve" not in scene.output


def test_reboot_still_runs_if_the_package_started_the_broker() -> None:
    scene, options = upgraded(DONE, starts_it=True), list[str]()
    scene.post_stop.append(CommandOnHost(REBOOT, "reboot"))
    upgrade = scene.host.run_while_stopped

    def run(option: str, limit: float) -> CommandResult:
        options.append(option)
        return DONE if option == REBOOT else upgrade(option, limit)

    scene.host.run_while_stopped = run  # type: ignore[method-assign]
    assert scene.run().exit_code == 0 and options == [OPTION, REBOOT]


@pytest.mark.parametrize("task_timeout", [None, 4000.0])
def test_a_reboot_takes_half_an_hour_at_most_by_default(task_timeout: float | None) -> None:
    scene = upgraded(DONE, option=REBOOT, limit_s=task_timeout or 1800.0)
    scene.task_timeout = task_timeout
    assert scene.run().exit_code == 0 and len(scene.starts) == 1


def test_start_during_an_upgrade_is_accepted_only_with_the_new_version() -> None:
    """A supervisor may start the broker before the new package is unpacked."""
    for runs, status in (("4.1.0", 4), ("4.4.0", 0), ("", 0)):
        scene = upgraded(DONE, starts_it=True)
        scene.server.version, scene.server.installed_version = runs, "4.4.0"
        end = scene.run_expecting(status)
        assert ("it runs Kafka 4.1.0, and 4.4.0 is installed now" in end) is (status == 4)


def test_start_during_an_upgrade_is_rejected_if_files_changed_afterwards() -> None:
    """Puppet may start the broker, and then replace its Java."""
    for change, status, said in (
        (
            FileChange("/usr/bin/java", is_newer=True),
            4,
            "running: /usr/bin/java changed after this",
        ),
        (FileChange("/usr/bin/java"), 0, ""),
        (FileChange(problem="it is hidden"), 0, "needs another restart: it is hidden"),
    ):
        scene = upgraded(DONE, starts_it=True)
        scene.host.last_change_of_start_files = partial(FileChange, **vars(change))  # type: ignore
        assert scene.run().exit_code == status
        assert said in scene.output and ("[started-by-others]" in scene.output) is bool(said)


def test_later_task_is_skipped_if_a_reboot_started_the_broker() -> None:
    scene, done = SingleRestartWorld(BrokerBehaviour(restarts_on_crash=True)), list[int]()

    def boot() -> None:
        scene.machine.reboot(scene.server, 30.0)
        scene.clock.sleep(40.0)

    scene.post_stop += [Task(boot), Task(partial(done.append, 1))]
    assert (
        "the broker is running again, so this was skipped" in scene.run_expecting(exit_code=4)
        and not done
    )


def test_host_command_is_skipped_if_the_broker_is_running_again() -> None:
    scene = upgraded(FAILED)
    scene.post_stop.insert(0, Task(partial(start_externally, scene)))
    assert "the broker is running again, so this was skipped" in scene.run_expecting(exit_code=4)


def test_first_task_runs_even_if_the_broker_is_running_again() -> None:
    """What the command has changed since the start decides whether that counts."""
    scene = upgraded(DONE)
    scene.clock.call_later(7.5, scene.server.launch)
    scene.run_expecting(exit_code=0)
    assert scene.server.jvm.started_at < scene.starts[0].at and "Setting up kafka" in scene.output


def test_all_post_start_tasks_run_while_the_broker_is_up() -> None:
    scene, done = SingleRestartWorld(), list[int]()
    scene.post_start += [Task(partial(done.append, number)) for number in (1, 2)]
    assert scene.run().exit_code == 0 and done == [1, 2]


def test_start_during_an_upgrade_is_rejected_if_a_python_task_also_ran() -> None:
    """Nobody knows what that has changed."""
    scene = upgraded(DONE, starts_it=True)
    scene.post_stop.insert(0, Task(lambda: None))
    assert "was started outside this run while its post-stop tasks" in scene.run_expecting(
        exit_code=4
    )


def test_unit_changed_by_a_task_must_be_reloaded() -> None:
    scene = SingleRestartWorld()
    scene.post_stop.append(Task(partial(scene.machine.changed_units.add, scene.server)))
    assert "had to start with old settings: its unit kafka1 has changed" in scene.run_expecting(
        exit_code=4
    )
    assert scene.ending.code == "unit-not-reloaded"


@pytest.mark.parametrize("is_early", [False, True])
def test_upgrade_of_a_slow_broker_is_complete_unless_it_was_started_early(
    is_early: bool,
) -> None:
    scene = upgraded(DONE, is_early, BrokerBehaviour(registers_after_s=2000.0))
    scene.run_expecting(exit_code=5)
    assert scene.roll.progress.records[0].complete is not is_early


def test_failed_command_aborts_the_run_after_the_broker_is_started() -> None:
    for answer, why in (
        (FAILED, "exited with code 100, and printed: E: Version '4.4' was not found"),
        (SshError("the connection broke", sent=True), "the connection broke"),
    ):
        scene = upgraded(answer)
        assert f"`{UPGRADE}` failed on n1: {why}" in scene.run_expecting(exit_code=4)
        assert len(scene.starts) == 1


@pytest.mark.parametrize(
    ("limit", "left", "advice"),
    [
        (60, [], "command has since exited"),
        (0, [True, True, False], "still running"),
        (9e5, None, "still running"),
    ],
)
def test_an_upgrade_whose_connection_breaks_is_waited_for(
    monkeypatch: pytest.MonkeyPatch, limit: float, left: list[bool] | None, advice: str
) -> None:
    """``left``: answers of its host that nobody asked for; None: its host is lost."""
    monkeypatch.setattr(control, "POLL_INTERVAL_S", 0.0)
    monkeypatch.setattr(control, "HOST_IS_LOST_S", 0.05)
    answers = [True, True, False]

    class Broken(FakeShell):
        def run(self, command: str, limit: float, **how: object) -> CommandResult:
            if "kafka-rolling-restart-task" not in command:
                return super().run(command, limit, **how)  # type: ignore[arg-type]
            how["find_blocker"]()  # type: ignore[operator]
            raise SshError("the connection broke", sent=True)

    node = Host(Broken(), "stop", "start", while_stopped={OPTION: UPGRADE})  # type: ignore[arg-type]
    is_lost = raising(SshError("no route to host"))
    ask = is_lost if left is None else lambda _name: answers.pop(0)
    monkeypatch.setattr(node._control, "_still_runs", ask)
    with pytest.raises(SshError, match=f"the connection broke; .*{advice}"):
        node.run_while_stopped(OPTION, limit)
    assert left in (None, answers)


@pytest.mark.parametrize(
    ("boots", "status", "said"),
    [(["a", "a", None, "b"], 0, "the host rebooted"), (["a", "a"], 1, "inhibited")],
)
def test_a_reboot_is_over_when_the_host_has_another_boot_id(
    monkeypatch: pytest.MonkeyPatch, boots: list[str | None], status: int, said: str
) -> None:
    monkeypatch.setattr(control, "POLL_INTERVAL_S", 0.01)

    class Rebooting(FakeShell):
        def run(self, command: str, limit: float, **how: Any) -> CommandResult:
            if "kafka-rolling-restart-task" in command:
                return CommandResult("reboot", status, "inhibited", 0.0)
            if "process" not in command:
                return super().run(command, limit, **how)
            if (boot := boots.pop(0)) is None:
                raise SshError("it is down")
            return CommandResult(command, 0, f"boot {boot}\nend", 0.0)

    node = Host(Rebooting(), "stop", "start", while_stopped={REBOOT: "reboot"})  # type: ignore[arg-type]
    assert said in node.run_while_stopped(REBOOT, 60).said and boots == []


def test_a_boot_is_seen_while_the_connection_of_the_reboot_command_still_hangs() -> None:
    clock = WorldClock()
    booted_at = clock.now() + 20.0

    class Hanging(FakeShell):
        def run(self, command: str, limit: float, **how: Any) -> CommandResult:
            if not how.get("is_query"):
                clock.sleep(600.0)
            boot = "old" if clock.now() < booted_at else "new"
            return CommandResult(command, 0, f"boot {boot}\nend", 0.0)

    shell: Any = Hanging()
    node = Host(shell, "stop", "start", while_stopped={REBOOT: "reboot"}, clock=clock)
    assert node.run_while_stopped(REBOOT, 1800.0).said == "the host rebooted in 20 s"


def test_kafka_version_before_and_after_is_reported() -> None:
    for scene, before, after, said in (
        (upgraded(DONE), "4.1.1", "4.4.0", ", with Kafka 4.4.0 instead of 4.1.1"),
        (upgraded(DONE), "4.1.1", "4.1.1", ", with Kafka 4.1.1 as before"),
        (upgraded(DONE), "", "4.1.1", ""),
        (SingleRestartWorld(), "4.1.1", "4.4.0", ", with Kafka 4.4.0 instead of 4.1.1"),
        (SingleRestartWorld(), "4.1.1", "4.1.1", ""),
    ):
        scene.pre_stop.append(Task(partial(mark, scene, old_version=before)))
        scene.server.version = after
        assert scene.run().exit_code == 0
        (line,) = (one for one in scene.console.lines if "is back, " in one)
        assert line.rstrip().endswith(f"s after the stop command{said}")
        assert scene.roll.progress.records[0].new_version == after


@pytest.mark.parametrize(
    ("has_command", "after", "is_named"),
    [(True, "4.4.0", True), (True, "4.1.1", True), (False, "4.4.0", True), (False, "4.1.1", False)],
)
def test_restart_summary_line_includes_the_version(
    has_command: bool, after: str, is_named: bool
) -> None:
    scene = upgraded(DONE) if has_command else SingleRestartWorld()
    scene.pre_stop.append(Task(partial(mark, scene, old_version="4.1.1")))
    scene.server.version = after
    assert scene.run().exit_code == 0
    (line,) = (one for one in scene.console.lines if "restarted: down for" in one)
    assert (after in line) == is_named


def test_unfinalised_upgrade_is_reported_at_the_end() -> None:
    command = "kafka-features.sh --bootstrap-server n1:9001 upgrade --feature metadata.version=27`"
    for used, known, is_told in ((25, (27, 29), True), (27, (27, 29), False), (0, (), False)):
        scene = SingleRestartWorld(registry=KRAFT)
        versions = used, dict(enumerate(known))
        scene.registry.metadata_versions = lambda versions=versions: versions
        assert scene.run().exit_code == 0
        told = [one for one in scene.console.lines if "[upgrade-not-finalised]" in one]
        assert [command in one for one in told] == [True] * is_told


def test_simple_command_is_passed_to_sudo_without_a_shell() -> None:
    for command, sent in {
        "apt-get -o Dpkg::Options::=--force-confold install kafka=4.1.1": "{0}",
        "A=b apt-get -y upgrade": "sh -c '{0}'",
        "apt-get update && apt-get upgrade": "sh -c '{0}'",
        "apt-get update\napt-get upgrade": "sh -ec '{0}'",  # a line that fails ends it
    }.items():
        shell: Any = FakeShell()
        node = Host(shell, "stop", "start", while_stopped={OPTION: command})
        assert node._node.privileges.line_of(command) == f"sudo -n {sent.format(command)}"


def test_multiline_start_command_continues_after_a_failed_line() -> None:
    start = "rm /run/stale\nsystemctl start kafka\n"
    node = Host(FakeShell(), "stop", start, while_stopped={OPTION: "a\nb"})  # type: ignore[arg-type]
    assert node._node.privileges.line_of(start) == f"sudo -n sh -c '{start}'"
    node._node.privileges.is_root = True
    assert node._node.privileges.line_of(start) == f"\"${{SHELL:-sh}}\" -c '{start}'"


def test_too_old_kafka_is_reported_before_the_start() -> None:
    for is_finalised, before, installed, is_told in (
        (True, "4.4.0", "4.1.1", True),
        (True, "4.4.0", "4.4.1", False),
        (True, "4.4.0", "4.10.0", False),
        (True, "4.4.0", "", False),
        (True, "", "4.1.1", False),
        (False, "4.4.0", "4.1.1", False),
    ):
        scene = upgraded(DONE, nature=BrokerBehaviour(start_attempts=(NO_EFFECT,) * 9 * is_told))
        scene.server.installed_version = installed
        scene.pre_stop.append(Task(partial(mark, scene, is_finalised, old_version=before)))
        assert scene.run().exit_code == 5 * is_told
        assert scene.roll.progress.records[0].complete is not is_told
        told = [
            one for one in scene.console.lines if "[kafka-too-old]" in one or "starting it" in one
        ]
        again = ["Reinstall Kafka 4.4.0" in one for one in told][:2]
        assert again == [True, False][not is_told :], installed
        assert (scene.ending.code == "kafka-too-old") is is_told


def test_node_of_another_cluster_is_not_mistaken_for_the_stopped_broker(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Without a unit, and where metrics show which process was ours."""
    monkeypatch.setattr(Machine, "_say_unit", lambda *_: iter(()))
    scene, done = SingleRestartWorld(), list[int]()
    scene.machine.has_foreign_node = scene.machine.shows_foreign_node = True
    scene.post_stop += [Task(partial(done.append, number)) for number in (1, 2)]
    assert scene.run().exit_code == 0 and done == [1, 2]
