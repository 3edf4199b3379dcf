"""The guard starts a broker when the tool's heartbeats stop, under systemd and with an unprivileged
SSH user."""

import signal

from tests.support.clusters.systemd_runs import SOON, launch

from ..lab.host_scripts.process import wait_until
from .fleet import Fleet, wait_until_shown

BACK = 180.0  # s


def test_a_broker_comes_back_though_the_run_was_killed(fleet: Fleet) -> None:
    node = fleet.nodes[2]
    before = node.invocation
    run = launch(fleet, "--broker-ids", str(node.id))
    wait_until_shown(node, "ActiveState", "deactivating", SOON)
    run.send(signal.SIGKILL)
    assert wait_until(lambda: node.invocation not in ("", before), BACK), node.journal()
    guard = "pgrep -f [r]olling-restart-guard"
    assert wait_until(lambda: not node.system.run(guard, check=False).strip(), 2 * BACK)
    said = node.system.run("journalctl -q -o cat -t kafka-rolling-restart")
    assert said.count("sending start") == 1 and "it is running as process" in said
    again = fleet.roll("--broker-ids", str(node.id))
    assert again.exit_code == 0 and "is running again" in again.output, again.output


def test_host_with_kill_user_processes_is_reported(fleet: Fleet) -> None:
    system = fleet.nodes[1].system
    system.write("etc/systemd/logind.conf.d/kill.conf", "[Login]\nKillUserProcesses=yes\n")
    system.run("systemctl restart systemd-logind")
    try:
        finished = fleet.roll("--dry-run")
    finally:
        system.run("rm /etc/systemd/logind.conf.d/kill.conf; systemctl restart systemd-logind")
    (line,) = (one for one in finished.output.splitlines() if "[no-guard]" in one)
    assert "broker 1" in line and "KillUserProcesses=yes" in line
