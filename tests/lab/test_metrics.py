"""Rolls of real clusters with the metrics agents that are common in production."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.clusters.lab_rolls import (
    CONTROLLERS,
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


def all_nodes(lab: KraftLab) -> list[int]:
    return [host.id for host in (*followers_of(lab), leader_of(lab), *lab.hosts)]


@on_labs("kraft_lab", {"agents": "new"}, {"agents": "old"})
@pytest.mark.parametrize("source", ["jolokia", "prometheus"])
def test_a_roll_of_all_nodes_of_kraft_works_with_each_agent(
    kraft_lab: KraftLab, source: str
) -> None:
    order = all_nodes(kraft_lab)
    finished = roll(kraft_lab, "--roles", "all", *CONTROLLERS, "--metrics", source)
    assert_complete_roll(kraft_lab, finished, order)
    assert "all metrics are readable" in finished.stdout
    assert "does not use the metrics" not in finished.stdout
    assert not any(host.jmxproxy.requests for host in kraft_lab.hosts)


def test_a_cluster_on_zookeeper_is_rolled_without_metrics(lab: Lab) -> None:
    assert_complete_roll(lab, roll(lab, "--metrics", "none"), [1, 2, 3])


def roll_through_ssh(lab: BaseLab, folder: Path, order: list[int], port: int, *more: str) -> None:
    """Roll behind a firewall that allows only SSH and ``port``. Metrics are reachable only through
    each host's localhost."""
    env = behind_a_firewall(lab, folder, [SSH_PORT, port])
    arguments = ("--metrics", "jolokia", "--metrics-over-ssh", *more)
    with ExitStack() as stack:
        for host in lab.nodes:
            stack.enter_context(host.sshd.localhost(host.address))
        finished = roll(lab, *arguments, env=env)
    assert_complete_roll(lab, finished, order)


def test_metrics_over_ssh_need_no_other_port_than_the_listeners_of_brokers(
    kraft_lab: KraftLab, tmp_path: Path
) -> None:
    more = ("--roles", "all", *CONTROLLERS)
    roll_through_ssh(kraft_lab, tmp_path, all_nodes(kraft_lab), KAFKA_PORT, *more)
    # the tool also tries the controllers' port, to notice a dead voter sooner
    assert refused_ports(tmp_path) == {CONTROLLER_PORT}


def test_ssh_and_zookeeper_are_enough_for_a_roll(lab: Lab, tmp_path: Path) -> None:
    roll_through_ssh(lab, tmp_path, [1, 2, 3], ZOOKEEPER_PORT)
    assert refused_ports(tmp_path) == {KAFKA_PORT}
