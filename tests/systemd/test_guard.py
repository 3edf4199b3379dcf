"""The guard starts a broker when the tool's heartbeats stop, under systemd and with an unprivileged
SSH user."""

import signal

import pytest

from tests.support.clusters.systemd_runs import STEP_TIMEOUT, launch

from ..lab.host_scripts.process import wait_until
from .fleet import Fleet, wait_for_unit_property

RESTART_TIMEOUT = 180.0  # s


@pytest.fixture(params=["visible", "hidepid"])
def proc(request, fleet):
    system = fleet.systems[2]
    system.run(f"mount -o remount,hidepid={2 if request.param == 'hidepid' else 0} /proc")
    system.run("journalctl --rotate --vacuum-time=1ms")
    yield
    system.run("mount -o remount,hidepid=0 /proc; pkill -f '[r]olling-restart-guard'; true")


@pytest.mark.usefixtures("proc")
def test_guard_starts_the_broker_after_the_run_is_killed(fleet: Fleet) -> None:
    """The tool is killed while broker 2 shuts down. The guard is a script on the host that starts
    the broker when the tool's heartbeats stop. It must send exactly one start command. The next run
    must report that the broker is running again."""
    node = fleet.nodes[2]
    old_invocation = node.invocation
    run = launch(fleet, "--broker-ids", str(node.id))
    wait_for_unit_property(node, "ActiveState", "deactivating", STEP_TIMEOUT)
    run.send(signal.SIGKILL)
    assert wait_until(lambda: node.invocation not in ("", old_invocation), RESTART_TIMEOUT), (
        node.journal()
    )
    # The guard exits once the broker keeps running. Its log is complete only after that.
    find_guard = "pgrep -f [r]olling-restart-guard"
    assert wait_until(
        lambda: not node.system.run(find_guard, check=False).strip(), 2 * RESTART_TIMEOUT
    )
    guard_log = node.system.run("journalctl -q -o cat -t kafka-rolling-restart")
    assert guard_log.count("sending start") == 1
    assert "it is running as process" in guard_log

    next_run = fleet.roll("--broker-ids", str(node.id))

    assert next_run.exit_code == 0, next_run.output
    assert "is running again" in next_run.output, next_run.output


def test_host_with_kill_user_processes_is_reported(fleet: Fleet) -> None:
    """The guard is a script on the host that starts the broker if the tool dies. With
    KillUserProcesses=yes, logind kills the guard when the tool's SSH session ends. The tool must
    therefore warn that broker 1 has no guard."""
    system = fleet.nodes[1].system
    system.write("etc/systemd/logind.conf.d/kill.conf", "[Login]\nKillUserProcesses=yes\n")
    system.run("systemctl restart systemd-logind")

    try:
        result = fleet.roll("--dry-run")
        patch = fleet.roll("--dry-run", "--quiet", "--while-stopped=service kafka stop")
    finally:
        system.run("rm /etc/systemd/logind.conf.d/kill.conf; systemctl restart systemd-logind")

    (warning,) = [line for line in result.output.splitlines() if "[no-guard]" in line]
    assert "broker 1" in warning
    assert "KillUserProcesses=yes" in warning
    (urgent,) = patch.output.splitlines()
    assert "broker 1" in urgent
    assert "KillExcludeUsers=" in urgent
