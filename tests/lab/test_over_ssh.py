"""The tool on real clusters that it reaches through SSH alone, while a producer writes."""

from pathlib import Path

from tests.support.clusters.lab_batches import (
    ARGUMENTS,
    RACKS,
    all_writes_acknowledged,
    in_two_racks,
)

from .base import TOPIC, BaseLab
from .daemon import wait_for
from .firewall import behind_a_firewall, refused_ports
from .kraft import KraftLab
from .lab import Lab
from .producer import Producer
from .ssh_files import SSH_PORT

WHOLE_S = 300.0  # the timeout for a full roll
FIRST_S = 150.0  # the timeout for the first batch to stop


def configure_first(lab: BaseLab, *lines: str) -> None:
    config = lab.home / ".ssh" / "config"
    config.write_text("\n    ".join(lines) + "\n" + config.read_text())


@in_two_racks
def test_a_bastion_is_enough_for_batches_in_kraft_even_if_its_connections_are_cut(
    kraft_lab: KraftLab, tmp_path: Path
) -> None:
    bastion = kraft_lab.hosts[0]
    way = f"ProxyJump {bastion.address}:{SSH_PORT}"
    configure_first(kraft_lab, f"Host * !{bastion.address}", way)
    env = behind_a_firewall(kraft_lab, tmp_path, [SSH_PORT])
    dry = kraft_lab.run(*ARGUMENTS, "--over-ssh", "--dry-run", env=env)
    assert dry.exit_code == 0 and dry.code == "dry-run-passed", dry.output
    with Producer(kraft_lab.broker_list, TOPIC) as producer:
        run = kraft_lab.launch(*ARGUMENTS, "--over-ssh", "--max-unavailable", "2", env=env)
        wait_for("a batch stops", lambda: None in (host.pid for host in kraft_lab.hosts), FIRST_S)
        bastion.sshd.cut()
        finished = run.finish(WHOLE_S)
        produced = producer.finish()
    assert finished.exit_code == 0, finished.output
    assert all_writes_acknowledged(produced), produced
    restarted = kraft_lab.observer.restarted()
    assert [set(restarted[at : at + 2]) for at in (0, 2)] == RACKS
    assert refused_ports(tmp_path) == set()


def test_zookeeper_without_a_login_on_its_host_is_reached_from_another_one(
    lab: Lab, tmp_path: Path
) -> None:
    server = lab.zookeeper.partition(":")[0]
    configure_first(lab, f"Host {server}", f"HostName {lab.hosts[0].address}")
    env = behind_a_firewall(lab, tmp_path, [SSH_PORT])
    with Producer(lab.broker_list, TOPIC) as producer:
        finished = lab.run(*ARGUMENTS, "--over-ssh", "--metrics", "none", env=env, timeout=WHOLE_S)
        produced = producer.finish()
    assert finished.exit_code == 0, finished.output
    assert all_writes_acknowledged(produced), produced
    assert lab.observer.restarted() == [1, 2, 3] and refused_ports(tmp_path) == set()
