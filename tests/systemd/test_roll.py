"""Complete rolls on systemd hosts.

Measured on two shared cores, a roll takes 42 to 45 s for three combined nodes, and 74 s for three
brokers and three controllers. Each node is down for 6 to 13 s, because a node that restarts within
its 9 s session must wait for that session to expire.
"""

from collections.abc import Sequence
from contextlib import ExitStack

import pytest

from tests.support.clusters.systemd_runs import BOOT_ID

from .fleet import Fleet, Node

COMMANDS = {
    "service": ("service {} stop", "service {} start"),
    "systemctl": ("systemctl stop {}", "systemctl start {}"),
}


def commands(way: str, unit: str = "kafka", whose: str = "") -> tuple[str, ...]:
    stop, start = (command.format(unit) for command in COMMANDS[way])
    return (f"--{whose}stop-command", stop, f"--{whose}start-command", start)


def each_is_restarted_once(fleet: Fleet, nodes: Sequence[Node], *options: str) -> None:
    """Roll, and check that one broker was down at a time and each node was started once."""
    before = {node.id: set(node.invocations()) for node in nodes}
    with fleet.witness() as witness:
        finished = fleet.roll(*options)
    assert finished.exit_code == 0, finished.output
    assert witness.most_down() == 1
    assert [len(set(node.invocations()) - before[node.id]) for node in nodes] == [1] * len(nodes)


@pytest.mark.parametrize("way", list(COMMANDS))
def test_every_broker_is_restarted_by_its_unit(fleet: Fleet, way: str) -> None:
    each_is_restarted_once(fleet, fleet.brokers, *commands(way))


def test_a_broker_and_a_controller_on_one_host_are_two_units(
    fleet_with_controllers: Fleet,
) -> None:
    nodes = list(fleet_with_controllers.nodes.values())
    of_controllers = commands("systemctl", "kafka-controller", "controller-")
    options = (*commands("systemctl"), "--roles", "all", *of_controllers)
    each_is_restarted_once(fleet_with_controllers, nodes, *options)


def test_containers_on_one_machine_are_treated_as_separate_hosts(fleet: Fleet) -> None:
    """Each container has its own processes and sshd, but all share the machine's boot id."""
    own = f"cat /proc/sys/kernel/random/uuid > /etc/boot_id && mount --bind /etc/boot_id {BOOT_ID}"
    with ExitStack() as stack:
        for node in fleet.brokers:
            node.system.run(f"umount {BOOT_ID}")
            stack.callback(node.system.run, own)
        assert len({node.system.run(f"cat {BOOT_ID}") for node in fleet.brokers}) == 1
        each_is_restarted_once(fleet, fleet.brokers)


def test_commands_that_are_for_the_unit_of_the_other_node_are_refused(
    fleet_with_controllers: Fleet,
) -> None:
    """Both units exist, and sudo allows stopping both. Only the properties files reveal that the
    commands are swapped."""
    fleet = fleet_with_controllers
    before = {node.id: node.invocation for node in fleet.nodes.values()}
    of_controllers = commands("systemctl", "kafka", "controller-")
    finished = fleet.roll(
        *commands("systemctl", "kafka-controller"), "--roles", "all", *of_controllers
    )
    assert finished.exit_code == 3, finished.output
    assert "which runs another node, according to its properties file" in finished.output
    assert "Correct --controller-stop-command and --controller-start-command" in finished.output
    assert {node.id: node.invocation for node in fleet.nodes.values()} == before
