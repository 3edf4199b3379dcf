"""--before-stop and --after-start: commands on a node's host, around its restart."""

from dataclasses import replace
from typing import Any

import pytest

from kafka_rolling_restart.cli.setup import Setup
from kafka_rolling_restart.errors import ExitStatus, Refused
from kafka_rolling_restart.roll.batch.tasks import add_host_commands
from kafka_rolling_restart.task import Tasks
from tests.simulation.cli_world import CliWorld
from tests.simulation.machine import Machine, Program
from tests.simulation.records import RunResult
from tests.simulation.schedule import Schedule
from tests.simulation.servers import Server
from tests.support.worlds.schedules import HEALTHY_BROKER

HOOK_OPTIONS = ("--before-stop", "fetch {id}", "--while-stopped", "install {id}")
HOOK_OPTIONS += ("--after-start", "verify {id}")


class HookMachine(Machine):
    """Records the state of the node whenever a hook runs. Each hook takes 20 s."""

    _world: "HookWorld"

    def run(self, server: Server, command: str, script: str) -> Program:
        if f"command -v {self._world.not_installed}" in command:
            return Program(command, 0.0, status=1)
        return super().run(server, command, script)

    def _task(self, server: Server, line: str) -> Program:
        (name,) = (name for name in ("fetch", "install", "verify") if f"{name} {server.id}" in line)
        if not server.alive:
            state = "down"
        elif len(server.jvms) > 1:
            state = "new"
        else:
            state = "old"
        self._world.commands.append((name, server.id, state, server.is_healthy))
        exit_code = 1 if name == self._world.failing_hook else 0
        duration_s = 20.0
        return Program("", duration_s, exit_code, f"output of {name}")


class HookWorld(CliWorld):
    def __init__(self, failing_hook: str = "", not_installed: str = "nothing") -> None:
        self.failing_hook = failing_hook
        self.not_installed = not_installed
        self.commands: list[tuple[str, int, str, bool]] = []
        super().__init__(Schedule(brokers=(HEALTHY_BROKER,) * 3))

    def _machines(self) -> list[Any]:
        return [HookMachine(self, [server]) for server in self.servers]

    def _setup(self, argv: list[str]) -> Setup:
        setup = super()._setup(argv)
        return replace(setup, tasks=add_host_commands(Tasks(), setup.hosts.task_commands))

    def restart_two_brokers(self, *arguments: str) -> RunResult:
        return self.run_cli("--broker-ids", "1,2", "--check-count", "2", *arguments)


def test_hooks_run_at_the_right_step_and_their_output_is_shown() -> None:
    world = HookWorld()

    assert world.restart_two_brokers(*HOOK_OPTIONS).exit_code == 0
    assert world.commands == [
        # (hook, broker id, state of its process, whether it is healthy)
        ("fetch", 1, "old", True),
        ("install", 1, "down", False),
        ("verify", 1, "new", True),
        ("fetch", 2, "old", True),
        ("install", 2, "down", False),
        ("verify", 2, "new", True),
    ]
    assert world.output.count("output of") == 6
    assert world.roll.tasks.sources == (
        "before a node is stopped, `fetch {id}` runs on its host",
        "while a node is stopped, `install {id}` runs on its host",
        "once a node is back and in sync, `verify {id}` runs on its host",
    )


@pytest.mark.parametrize(
    ("failing_hook", "expected_stopped_ids", "state"),
    [("fetch", [], "was not stopped:"), ("verify", [1], "was restarted and is back, but")],
)
def test_failed_hook_aborts_the_run_and_the_resume_command_includes_its_broker(
    failing_hook: str, expected_stopped_ids: list[int], state: str
) -> None:
    """The --before-stop command is `fetch {id}`, and the --after-start command is `verify {id}`."""
    world = HookWorld(failing_hook)

    assert world.restart_two_brokers(*HOOK_OPTIONS).exit_code == ExitStatus.ENDED_EARLY
    assert world.stopped_ids == expected_stopped_ids

    message, resume_command = world.console.errors[-2:]
    assert f"broker 1 (n1) {state} `{failing_hook} 1` failed on n1: exited with code 1" in message
    assert "[task-failed]" in message
    assert "--before-stop 'fetch {id}'" in resume_command
    assert "--after-start 'verify {id}'" in resume_command
    assert resume_command.endswith("--broker-ids 1,2\n")


@pytest.mark.parametrize(
    ("program", "option"), [("fetch", "--before-stop"), ("verify", "--after-start")]
)
def test_preflight_refuses_a_command_that_cannot_run(program: str, option: str) -> None:
    world = HookWorld(not_installed=program)
    with pytest.raises(Refused):
        world.restart_two_brokers(*HOOK_OPTIONS)
    assert f"Check {option} [command-not-found]" in "".join(world.console.errors)


def test_task_timeout_limits_only_the_time_that_a_broker_is_down() -> None:
    """Each hook takes 20 s.

    `fetch` runs before the stop, so it may exceed the 5 s timeout. `install` runs while the broker
    is down, so it times out.
    """
    world = HookWorld()
    assert (
        world.restart_two_brokers(*HOOK_OPTIONS, "--task-timeout", "5").exit_code
        == ExitStatus.ENDED_EARLY
    )
    assert "`install 1` failed" in world.console.errors[-2]


MISSING_AGENT = "check_launch_broken its agent is missing"
SHORT_LIMIT = ("--check-interval", "5", "--unhealthy-time-limit", "60")


def world_whose_check_prints(before: str, after: str) -> HookWorld:
    """The check of broker 1 prints ``before`` until a hook has run."""
    world = HookWorld()
    world.machines[0]._configuration = lambda *_query: [
        "check_begun",
        after if world.commands else before,
        "check_finished",
    ]
    return world


@pytest.mark.parametrize(
    ("after", "exit_code", "stopped_ids"),
    [("", 0, [1, 2]), (MISSING_AGENT, 4, [])],
    ids=["installed", "still missing"],
)
def test_before_stop_may_install_an_agent(after, exit_code, stopped_ids) -> None:
    world = world_whose_check_prints(MISSING_AGENT, after)

    result = world.restart_two_brokers("--before-stop", "fetch {id}", *SHORT_LIMIT)

    assert "its agent is missing. Unless this is fixed before its turn" in world.output
    assert (result.exit_code, world.stopped_ids) == (exit_code, stopped_ids)


@pytest.mark.parametrize(
    ("option", "finding"),
    [("--after-start", MISSING_AGENT), ("--before-stop", f"{MISSING_AGENT}\ncheck_broken no")],
    ids=["another hook", "a rejected setting"],
)
def test_no_other_finding_is_left_to_a_hook(option, finding) -> None:
    world = world_whose_check_prints(finding, after="")

    with pytest.raises(Refused):
        world.restart_two_brokers(option, "fetch {id}")
