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

ROLL_TIMEOUT_S = 300.0
FIRST_STOP_TIMEOUT_S = 150.0


def prepend_ssh_config(lab: BaseLab, *lines: str) -> None:
    config = lab.home / ".ssh" / "config"
    config.write_text("\n    ".join(lines) + "\n" + config.read_text())


@in_two_racks
def test_batched_kraft_roll_through_a_jump_host_survives_dropped_connections(
    kraft_lab: KraftLab, tmp_path: Path
) -> None:
    """A firewall allows only SSH, and broker 1's host is the jump host for all other hosts. The
    jump host drops its connections when the first batch stops. The tool must reconnect, and finish
    the roll one rack at a time."""
    bastion = kraft_lab.hosts[0]
    proxy_jump = f"ProxyJump {bastion.address}:{SSH_PORT}"
    prepend_ssh_config(kraft_lab, f"Host * !{bastion.address}", proxy_jump)
    env = behind_a_firewall(kraft_lab, tmp_path, [SSH_PORT])
    dry_run = kraft_lab.run(*ARGUMENTS, "--over-ssh", "--dry-run", env=env)
    assert dry_run.exit_code == 0, dry_run.output
    assert dry_run.code == "dry-run-passed", dry_run.output

    with Producer(kraft_lab.broker_list, TOPIC) as producer:
        run = kraft_lab.launch(*ARGUMENTS, "--over-ssh", "--max-unavailable", "2", env=env)
        wait_for(
            "a batch stops",
            lambda: any(not host.is_up() for host in kraft_lab.hosts),
            FIRST_STOP_TIMEOUT_S,
        )
        bastion.sshd.drop_connections()
        result = run.finish(ROLL_TIMEOUT_S)
        produced = producer.finish()
    assert result.exit_code == 0, result.output
    assert all_writes_acknowledged(produced), produced
    restarted = kraft_lab.observer.restarted()
    assert [set(restarted[:2]), set(restarted[2:4])] == RACKS
    assert refused_ports(tmp_path) == set()


def test_zookeeper_host_without_sshd_is_reached_through_another_host(
    lab: Lab, tmp_path: Path
) -> None:
    """A firewall allows only SSH, and the ZooKeeper host has no sshd. The SSH config redirects
    logins for that host to broker 1's host. The tool must tunnel to ZooKeeper from there, and never
    try a blocked port."""
    server = lab.zookeeper.partition(":")[0]
    prepend_ssh_config(lab, f"Host {server}", f"HostName {lab.hosts[0].address}")
    env = behind_a_firewall(lab, tmp_path, [SSH_PORT])

    with Producer(lab.broker_list, TOPIC) as producer:
        result = lab.run(
            *ARGUMENTS, "--over-ssh", "--metrics", "none", env=env, timeout=ROLL_TIMEOUT_S
        )
        produced = producer.finish()

    assert result.exit_code == 0, result.output
    assert all_writes_acknowledged(produced), produced
    assert lab.observer.restarted() == [1, 2, 3]
    assert refused_ports(tmp_path) == set()
