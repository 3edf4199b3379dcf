"""--before-stop and --after-start: commands on a node's host, around its restart."""

from dataclasses import replace
from typing import Any

import pytest

from kafka_rolling_restart.cli.setup import Setup
from kafka_rolling_restart.errors import Refused
from kafka_rolling_restart.roll.batch.tasks import add_host_commands
from kafka_rolling_restart.task import Tasks
from tests.simulation.cli_world import CliWorld
from tests.simulation.machine import Machine, Program
from tests.simulation.schedule import BrokerBehaviour, Schedule
from tests.simulation.servers import Server

HOOKS = ("--before-stop", "fetch {id}", "--while-stopped", "install {id}")
HOOKS += ("--after-start", "verify {id}")


class HookMachine(Machine):
    """Records the state of the node at each command. Each takes 20 s."""

    _world: "HookWorld"

    def run(self, server: Server, command: str, script: str) -> Program:
        if f"command -v {self._world.not_installed}" in command:
            return Program(command, 0.0, status=1)
        return super().run(server, command, script)

    def _task(self, server: Server, line: str) -> Program:
        (name,) = (name for name in ("fetch", "install", "verify") if f"{name} {server.id}" in line)
        state = "down" if not server.alive else "new" if len(server.jvms) > 1 else "old"
        self._world.commands.append((name, server.id, state, server.is_healthy))
        return Program("", 20.0, int(name == self._world.failing), f"output of {name}")


class HookWorld(CliWorld):
    def __init__(self, failing: str = "", not_installed: str = "nothing") -> None:
        self.failing, self.not_installed = failing, not_installed
        self.commands: list[tuple[str, int, str, bool]] = []
        super().__init__(Schedule((BrokerBehaviour(),) * 3))

    def _machines(self) -> list[Any]:
        return [HookMachine(self, [server]) for server in self.servers]

    def _setup(self, argv: list[str]) -> Setup:
        setup = super()._setup(argv)
        return replace(setup, tasks=add_host_commands(Tasks(), setup.hosts.task_commands))

    def roll_two(self, *words: str) -> int | None:
        return self.run_cli("--broker-ids", "1,2", "--check-count", "2", *words).exit_code


def test_hooks_run_at_the_right_step_and_their_output_is_shown() -> None:
    world = HookWorld()
    assert world.roll_two(*HOOKS) == 0
    moments = [("fetch", "old", True), ("install", "down", False), ("verify", "new", True)]
    assert world.commands == [(name, node, *state) for node in (1, 2) for name, *state in moments]
    assert world.output.count("output of") == 6
    assert world.roll.tasks.sources == (
        "before a node is stopped, `fetch {id}` runs on its host",
        "while a node is stopped, `install {id}` runs on its host",
        "once a node is back and in sync, `verify {id}` runs on its host",
    )


@pytest.mark.parametrize(
    ("failing", "stopped", "result"),
    [("fetch", [], "was not stopped:"), ("verify", [1], "was restarted and is back, but")],
)
def test_failed_hook_aborts_the_run_and_the_resume_command_includes_its_broker(
    failing: str, stopped: list[int], result: str
) -> None:
    world = HookWorld(failing)
    assert world.roll_two(*HOOKS) == 4
    assert world.stopped_ids == stopped
    message, resume = world.console.errors[-2:]
    assert f"broker 1 (n1) {result} `{failing} 1` failed on n1: exited with code 1" in message
    assert "[task-failed]" in message
    assert "--before-stop 'fetch {id}'" in resume and "--after-start 'verify {id}'" in resume
    assert resume.endswith("--broker-ids 1,2\n")


@pytest.mark.parametrize(
    ("program", "option"), [("fetch", "--before-stop"), ("verify", "--after-start")]
)
def test_the_preflight_refuses_a_command_that_cannot_run(program: str, option: str) -> None:
    world = HookWorld(not_installed=program)
    with pytest.raises(Refused):
        world.roll_two(*HOOKS)
    assert f"Check {option} [command-not-found]" in "".join(world.console.errors)


def test_the_task_timeout_limits_only_the_time_that_a_broker_is_down() -> None:
    world = HookWorld()
    assert world.roll_two(*HOOKS, "--task-timeout", "5") == 4
    assert "`install 1` failed" in world.console.errors[-2]
