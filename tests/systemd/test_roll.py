"""Complete rolls on systemd hosts.

Measured on two shared cores, a roll takes 42 to 45 s for three combined nodes, and 74 s for three
brokers and three controllers. Each node is down for 6 to 13 s, because a node that restarts within
its 9 s session must wait for that session to expire.
"""

from collections.abc import Sequence
from contextlib import ExitStack

import pytest

from tests.support.clusters.systemd_runs import BOOT_ID

from ..lab.command import ExitCode
from .fleet import Fleet, Node

COMMANDS = {
    "service": ("service {} stop", "service {} start"),
    "systemctl": ("systemctl stop {}", "systemctl start {}"),
}


def command_options(program: str, unit: str = "kafka", option_prefix: str = "") -> tuple[str, ...]:
    stop, start = (command.format(unit) for command in COMMANDS[program])
    return (f"--{option_prefix}stop-command", stop, f"--{option_prefix}start-command", start)


def assert_roll_restarts_each_once(fleet: Fleet, nodes: Sequence[Node], *options: str) -> None:
    """Roll, and check that one broker was down at a time and each node was started once."""
    old_invocations = {node.id: set(node.invocations()) for node in nodes}
    with fleet.port_monitor() as port_monitor:
        result = fleet.roll(*options)
    assert result.exit_code == 0, result.output
    assert port_monitor.max_down_at_once() == 1
    for node in nodes:
        new_invocations = set(node.invocations()) - old_invocations[node.id]
        assert len(new_invocations) == 1, node.id


@pytest.mark.parametrize("program", list(COMMANDS))
def test_every_broker_is_restarted_by_its_unit(fleet: Fleet, program: str) -> None:
    assert_roll_restarts_each_once(fleet, fleet.brokers, *command_options(program))


def test_broker_and_controller_on_one_host_are_restarted_by_their_own_units(
    fleet_with_controllers: Fleet,
) -> None:
    nodes = list(fleet_with_controllers.nodes.values())
    controller_options = command_options(
        "systemctl", unit="kafka-controller", option_prefix="controller-"
    )
    options = (*command_options("systemctl"), "--roles", "all", *controller_options)

    assert_roll_restarts_each_once(fleet_with_controllers, nodes, *options)


def test_containers_on_one_machine_are_treated_as_separate_hosts(fleet: Fleet) -> None:
    """Containers on one machine share its boot id, although each has its own processes and sshd.
    The test unmounts each host's private boot id to reproduce that. The tool must still treat them
    as three hosts, and restart each broker once."""
    restore_own_boot_id = (
        f"cat /proc/sys/kernel/random/uuid > /etc/boot_id && mount --bind /etc/boot_id {BOOT_ID}"
    )
    with ExitStack() as stack:
        for node in fleet.brokers:
            node.system.run(f"umount {BOOT_ID}")
            stack.callback(node.system.run, restore_own_boot_id)
        assert len({node.system.run(f"cat {BOOT_ID}") for node in fleet.brokers}) == 1
        assert_roll_restarts_each_once(fleet, fleet.brokers)


def test_swapped_broker_and_controller_commands_are_refused(
    fleet_with_controllers: Fleet,
) -> None:
    """The broker commands name the controller's unit, and the controller commands name the broker's
    unit. The tool reads each unit's properties file, and finds that the unit runs another node. It
    must refuse the roll before it restarts anything."""
    fleet = fleet_with_controllers
    old_invocations = {node.id: node.invocation for node in fleet.nodes.values()}
    controller_options = command_options("systemctl", unit="kafka", option_prefix="controller-")

    result = fleet.roll(
        *command_options("systemctl", unit="kafka-controller"),
        "--roles",
        "all",
        *controller_options,
    )

    assert result.exit_code == ExitCode.REFUSED, result.output
    assert "which runs another node, according to its properties file" in result.output
    assert "Correct --controller-stop-command and --controller-start-command" in result.output
    assert {node.id: node.invocation for node in fleet.nodes.values()} == old_invocations
