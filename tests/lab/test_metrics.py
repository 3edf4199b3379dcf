"""Rolls of real clusters with the metrics agents that are common in production."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.clusters.lab_rolls import (
    CONTROLLER_COMMANDS,
    assert_complete_roll,
    followers_of,
    leader_of,
    roll,
)

from .base import BaseLab
from .broker import KAFKA_PORT
from .cache import on_labs
from .firewall import behind_a_firewall, refused_ports
from .kraft import KraftLab
from .lab import Lab
from .settings import CONTROLLER_PORT
from .ssh_files import SSH_PORT
from .zookeeper import PORT as ZOOKEEPER_PORT


def expected_restart_order(lab: KraftLab) -> list[int]:
    return [host.id for host in (*followers_of(lab), leader_of(lab), *lab.hosts)]


@on_labs("kraft_lab", {"agents": "new"}, {"agents": "old"})
@pytest.mark.parametrize("source", ["jolokia", "prometheus"])
def test_full_kraft_roll_works_with_each_metrics_agent(kraft_lab: KraftLab, source: str) -> None:
    """The nodes run Jolokia 2 and JMX exporter 1.0 ("new"), or Jolokia 1.7 and JMX exporter 0.20
    ("old"). The roll must read its metrics from ``source``, and never query JMXProxy."""
    order = expected_restart_order(kraft_lab)

    result = roll(kraft_lab, "--roles", "all", *CONTROLLER_COMMANDS, "--metrics", source)

    assert_complete_roll(kraft_lab, result, order)
    assert "all metrics are readable" in result.stdout
    assert "does not use the metrics" not in result.stdout
    assert not any(host.jmxproxy.requests for host in kraft_lab.hosts)


def test_cluster_on_zookeeper_is_rolled_without_metrics(lab: Lab) -> None:
    assert_complete_roll(lab, roll(lab, "--metrics", "none"), order=[1, 2, 3])


def assert_roll_through_ssh(
    lab: BaseLab, directory: Path, order: list[int], open_port: int, *extra_arguments: str
) -> None:
    """Roll behind a firewall that allows only SSH and ``open_port``. Metrics are reachable only
    through each host's localhost."""
    env = behind_a_firewall(lab, directory, [SSH_PORT, open_port])
    arguments = ("--metrics", "jolokia", "--metrics-over-ssh", *extra_arguments)
    with ExitStack() as stack:
        for host in lab.nodes:
            stack.enter_context(host.sshd.localhost(host.address))
        result = roll(lab, *arguments, env=env)
    assert_complete_roll(lab, result, order)


def test_metrics_over_ssh_need_only_the_ssh_and_broker_ports(
    kraft_lab: KraftLab, tmp_path: Path
) -> None:
    """A firewall lets the tool reach only SSH and the brokers' port, and logs each port that it
    blocks. With --metrics-over-ssh, the roll must still restart every node."""
    extra_arguments = ("--roles", "all", *CONTROLLER_COMMANDS)
    assert_roll_through_ssh(
        kraft_lab, tmp_path, expected_restart_order(kraft_lab), KAFKA_PORT, *extra_arguments
    )
    # The tool also tries the controllers' port, because that detects a dead controller sooner. The
    # firewall blocked those attempts, and the roll still succeeded.
    assert refused_ports(tmp_path) == {CONTROLLER_PORT}


def test_roll_needs_only_the_ssh_and_zookeeper_ports(lab: Lab, tmp_path: Path) -> None:
    """A firewall lets the tool reach only SSH and ZooKeeper, and logs each port that it blocks.
    With --metrics-over-ssh, the roll still restarts every broker."""
    assert_roll_through_ssh(lab, tmp_path, order=[1, 2, 3], open_port=ZOOKEEPER_PORT)
    # The tool also tries the brokers' port, but works without it.
    assert refused_ports(tmp_path) == {KAFKA_PORT}
