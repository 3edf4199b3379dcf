"""Faults on systemd hosts, and how the tool reports them.

systemd sends SIGCONT right after SIGTERM, which resumes a JVM that was frozen before the stop.
These tests therefore freeze the JVM during its shutdown. Also note that a start command resets
NRestarts to 0.
"""

import signal

import pytest

from kafka_rolling_restart.hosts.facts import parse, query_script
from kafka_rolling_restart.hosts.unit import is_outdated
from tests.support.clusters.systemd_runs import SOON, changed, launch

from ..lab.command import CompletedRun
from .fleet import Fleet, Node, wait_until_shown
from .rootfs import OPERATOR, SERVICE_USER

LIMIT_S = 40
LIMIT = ("--unhealthy-time-limit", str(LIMIT_S))
END = 300.0  # s to wait for a run to finish
SLOW_S = 40  # the delay that is added to an SSH login
START = "sudo -n service kafka start"


def set_in_unit(node: Node, *settings: str) -> None:
    """Override a unit's settings with a drop-in file, as `systemctl edit` does."""
    lines: dict[str, list[str]] = {"[Unit]": [], "[Service]": []}
    for setting in settings:
        section = "[Unit]" if setting.startswith("StartLimit") else "[Service]"
        lines[section].append(setting)
    text = "\n".join(line for section, ones in lines.items() for line in [section, *ones])
    node.system.write(f"etc/systemd/system/{node.unit}.service.d/override.conf", f"{text}\n")
    node.system.run("systemctl daemon-reload")


def roll_a_broken(fleet: Fleet, node: Node) -> CompletedRun:
    """Break a broker's properties, and roll it. The run must report the broker as down, and suggest
    the start command, or the status command if the start command itself failed."""
    file = node.system.root / node.properties.lstrip("/")
    file.write_text(f"{file.read_text()}num.network.threads=many\n")
    node.system.run(f"chown {SERVICE_USER} {node.properties}")
    file.chmod(0o600)  # keeps the tool from checking the file before the stop
    finished = fleet.roll("--broker-ids", str(node.id), *LIMIT)
    assert finished.exit_code == 5, finished.output
    # If the final message explains how to fix the start, the start command is suggested next.
    has_failed = finished.code == "broker-down" and "[start-failed]" in finished.output
    command = "service kafka status" if has_failed else START
    assert finished.commands[-1].endswith(f" 192.0.2.12 '{command}'")
    return finished


def test_crash_loop_is_reported(fleet: Fleet) -> None:
    """The start command exits with code 0, and systemd starts a new process every few seconds."""
    node = fleet.nodes[2]
    set_in_unit(node, "Restart=on-failure", "RestartSec=3")
    finished = roll_a_broken(fleet, node)
    assert int(node.show("NRestarts")) > 1
    assert finished.code == "crash-loop", finished.output
    assert "broker 2 (192.0.2.12) is not back" in finished.last_message
    assert "systemd has restarted it" in finished.last_message
    assert finished.output.count("[restarted-by-systemd]") == 1


def test_crash_loop_is_reported_when_systemd_gives_up(fleet: Fleet) -> None:
    """At the start limit, systemd refuses starts until the interval passes or the unit is reset.
    `Result=` does not show this, and stays `exit-code`."""
    node = fleet.nodes[2]
    limits = ("StartLimitBurst=2", "StartLimitIntervalSec=600")
    set_in_unit(node, "Restart=on-failure", "RestartSec=1", *limits)
    finished = roll_a_broken(fleet, node)
    assert node.show("ActiveState") == "failed"
    assert finished.code == "systemd-gave-up", finished.output
    assert "systemctl reset-failed" in finished.last_message
    assert "[start-failed]" in finished.output


@pytest.mark.parametrize("restart", ["no", "on-failure"])
def test_a_broken_configuration_ends_the_run_as_soon_as_the_journal_proves_it(
    fleet: Fleet, restart: str
) -> None:
    """The SSH user must be able to read the journal. Two failed starts are the proof, whether the
    tool or systemd makes the second attempt."""
    node = fleet.nodes[2]
    set_in_unit(node, f"Restart={restart}", "RestartSec=2")
    node.system.run(f"usermod -a -G adm,systemd-journal {OPERATOR}")
    try:
        finished = roll_a_broken(fleet, node)
    finally:
        node.system.run(f"usermod -G '' {OPERATOR}")
    assert finished.code == "broker-cannot-start", finished.output
    cause = "Invalid value many for configuration num.network.threads"
    assert cause in finished.last_message
    warning = "unit-failed" if restart == "no" else "restarted-by-systemd"
    line = next(one for one in finished.stderr.splitlines() if f"[{warning}]" in one)
    assert cause in line and "exited with code 1" in line
    assert finished.output.count("): starting it") == (2 if restart == "no" else 1)


def test_kills_during_the_stop_and_the_start_are_reported(fleet: Fleet) -> None:
    """The broker is killed during its shutdown, and again right after its start, which makes
    systemd restart it."""
    node = fleet.nodes[3]
    running = launch(fleet, "--broker-ids", "3")
    running.wait_for("stopping it", SOON)
    wait_until_shown(node, "SubState", "stop-sigterm", SOON)
    node.signal(signal.SIGKILL)
    running.wait_for("starting it", SOON)
    wait_until_shown(node, "SubState", "running", SOON)
    node.signal(signal.SIGKILL)
    finished = running.finish(END)
    assert finished.exit_code == 0, finished.output
    assert node.show("NRestarts") == "1"
    assert "unclean shutdown: killed by a signal" in finished.output
    assert "[restarted-by-systemd]" in finished.output


def test_kill_by_systemd_stop_timeout_is_reported_and_the_roll_continues(fleet: Fleet) -> None:
    """The JVM hangs during its shutdown, and systemd kills it after TimeoutStopSec. The start waits
    until the broker's session expires, 9 s later."""
    node, before = fleet.nodes[2], fleet.nodes[2].invocation
    set_in_unit(node, "TimeoutStopSec=5")
    running = launch(fleet, "--broker-ids", "2,1")
    running.wait_for("broker 2 (192.0.2.12): stopping it", SOON)
    wait_until_shown(node, "SubState", "stop-sigterm", SOON)
    node.signal(signal.SIGSTOP)
    finished = running.finish(END)
    assert finished.exit_code == 0, finished.output
    assert node.invocation != before
    assert "its process would be killed 5 s after the stop command" in finished.output
    assert "unclean shutdown: killed by systemd" in finished.output


def test_a_slow_login_delays_a_roll_and_does_not_end_it(fleet: Fleet) -> None:
    """PAM session modules run after authentication succeeds, but before the session opens."""
    pam = fleet.systems[3].root / "etc/pam.d/sshd"
    with changed(pam, lambda text: f"{text}session optional pam_exec.so /bin/sleep {SLOW_S}\n"):
        hasty = fleet.roll("--dry-run", "--ssh-timeout", "10")
        finished = fleet.roll()
    assert hasty.exit_code == 3
    assert "logged in, but the host did not open a session within 10 s" in hasty.output
    assert finished.exit_code == 0, finished.output
    assert finished.seconds > SLOW_S


def test_host_with_hidepid_is_rolled_using_the_unit_state(fleet: Fleet) -> None:
    system, nodes = fleet.systems[1], fleet.brokers
    before = {node.id: node.invocation for node in nodes}
    system.run("mount -o remount,hidepid=2 /proc")
    try:
        assert system.run("runuser -u ops -- cat /proc/1/comm", check=False) == ""
        finished = fleet.roll()
    finally:
        system.run("mount -o remount,hidepid=0 /proc")
    assert finished.exit_code == 0, finished.output
    assert all(node.invocation != before[node.id] for node in nodes)


def test_a_broker_that_was_started_by_hand_is_refused(fleet: Fleet) -> None:
    """The stop command would have no effect, because the broker runs outside its unit."""
    node = fleet.nodes[2]
    node.system.run(f"systemctl stop {node.unit}")
    by_hand = f"/opt/kafka/bin/kafka-server-start.sh {node.properties} >/dev/null 2>&1"
    node.system.run(f"setsid runuser -u kafka -- {by_hand} </dev/null &")
    try:
        fleet.wait_healthy()
        finished = fleet.roll("--dry-run")
    finally:
        node.system.run("pkill -KILL -u kafka java")
    assert finished.exit_code == 3
    assert "outside the unit looks like Kafka" in finished.output


def test_unit_changes_without_a_daemon_reload_are_detected(systems: Fleet) -> None:
    """systemd 252 itself does not detect that a unit has gained its first drop-in directory."""
    system, folder = systems.systems[1], "etc/systemd/system"
    system.write(f"{folder}/other.service", "[Service]\nExecStart=/bin/sleep 999\n")
    system.write("root/look.sh", query_script("unit", "other"))
    system.run("systemctl daemon-reload; systemctl start other")
    for file in ("other.service", "other.service.d/heap.conf", "other.service.d/more.conf"):
        assert not is_outdated(dict(parse(system.run("sh /root/look.sh")))), file
        system.write(f"{folder}/{file}", "[Service]\nExecStart=\nExecStart=/bin/sleep 99\n")
        assert is_outdated(dict(parse(system.run("sh /root/look.sh")))), file
        system.run("systemctl daemon-reload")
    system.run(f"cd /{folder}; mv other.service.d /srv/d; ln -s /srv/d other.service.d")
    system.run("systemctl daemon-reload")  # systemd lists the drop-ins under the symlink's target
    assert not is_outdated(dict(parse(system.run("sh /root/look.sh"))))


@pytest.mark.parametrize("way", ["restart", "try-restart"])
def test_external_restart_during_the_stop_is_detected(fleet: Fleet, way: str) -> None:
    """Another user runs `systemctl restart`, which cancels the tool's stop job and starts the
    broker. `try-restart` does nothing to a unit that is stopping. Either way, the broker starts
    exactly once."""
    node, before = fleet.nodes[2], len(fleet.nodes[2].invocations())
    running = launch(fleet, "--broker-ids", "2,1")
    running.wait_for("broker 2 (192.0.2.12): stopping it", SOON)
    wait_until_shown(node, "SubState", "stop-sigterm", SOON)
    node.system.run(f"systemctl {way} {node.unit}")
    finished = running.finish(END)
    assert finished.exit_code == 0, finished.output
    assert ("[started-by-others]" in finished.output) == (way == "restart")
    assert len(node.invocations()) == before + 1
    assert node.show("ActiveState") == "active"
