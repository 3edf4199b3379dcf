"""Faults on systemd hosts, and how the tool reports them.

systemd sends SIGCONT right after SIGTERM, which resumes a JVM that was frozen before the stop.
These tests therefore freeze the JVM during its shutdown. Also note that a start command resets
NRestarts to 0.
"""

import re
import signal
from contextlib import contextmanager

import pytest

from kafka_rolling_restart.hosts.facts import parse, query_script
from kafka_rolling_restart.hosts.unit import is_outdated
from tests.support.clusters.systemd_runs import STEP_TIMEOUT, launch, temporarily_edited

from ..lab.command import CompletedRun, ExitCode
from .fleet import Fleet, Node, wait_for_unit_property
from .rootfs import OPERATOR, SERVICE_USER

LIMIT_S = 40
LIMIT = ("--unhealthy-time-limit", str(LIMIT_S))
FINISH_TIMEOUT = 300.0  # s to wait for a run to finish
LOGIN_DELAY_S = 40  # the delay that is added to an SSH login
START = "sudo -n service kafka start"


def override_unit(node: Node, *settings: str) -> None:
    """Override a unit's settings with a drop-in file, as `systemctl edit` does."""
    lines: dict[str, list[str]] = {"[Unit]": [], "[Service]": []}
    for setting in settings:
        section = "[Unit]" if setting.startswith("StartLimit") else "[Service]"
        lines[section].append(setting)
    text = "\n".join(
        line for section, section_lines in lines.items() for line in [section, *section_lines]
    )
    node.system.write(f"etc/systemd/system/{node.unit}.service.d/override.conf", f"{text}\n")
    node.system.run("systemctl daemon-reload")


def roll_with_broken_properties(fleet: Fleet, node: Node) -> CompletedRun:
    """Break a broker's properties, and roll it. The run must report the broker as down, and suggest
    the start command, or the status command if the start command itself failed."""
    file = node.system.root / node.properties.lstrip("/")
    file.write_text(f"{file.read_text()}num.network.threads=many\n")
    node.system.run(f"chown {SERVICE_USER} {node.properties}")
    file.chmod(0o600)  # keeps the tool from checking the file before the stop
    result = fleet.roll("--broker-ids", str(node.id), *LIMIT)
    assert result.exit_code == ExitCode.BROKER_DOWN, result.output
    # If the final message explains how to fix the start, the start command is suggested next.
    has_failed = result.code == "broker-down" and "[start-failed]" in result.output
    status = 'env PATH="$PATH":/usr/sbin:/sbin service kafka status'
    command = status if has_failed else START
    assert result.commands[-1].endswith(f" 192.0.2.12 '{command}'")
    return result


def test_crash_loop_is_reported(fleet: Fleet) -> None:
    """An invalid setting makes the broker crash after each start. The start command still exits
    with code 0, and systemd restarts the broker 3 s after each crash. The tool must report a crash
    loop, and warn about systemd's restarts only once."""
    node = fleet.nodes[2]
    override_unit(node, "Restart=on-failure", "RestartSec=3")

    result = roll_with_broken_properties(fleet, node)

    assert int(node.show("NRestarts")) > 1
    assert result.code == "crash-loop", result.output
    assert "broker 2 (192.0.2.12) is not back" in result.last_message
    assert "systemd has restarted it" in result.last_message
    assert result.output.count("[restarted-by-systemd]") == 1


@pytest.mark.parametrize(
    ("groups", "expected_text"),
    [("adm", "Too small maximum heap"), ("", "sudo journalctl -u kafka -n 100")],
    ids=["the login may read the journal", "it may not"],
)
def test_last_message_leads_to_the_option_that_the_jvm_rejects(
    fleet: Fleet, groups: str, expected_text: str
) -> None:
    node = fleet.nodes[2]
    override_unit(node, "Environment=_JAVA_OPTIONS=-Xmx6")
    node.system.run(f"usermod -G '{groups}' {OPERATOR}")

    try:
        result = fleet.roll("--broker-ids", "2", *LIMIT)
    finally:
        node.system.run(f"usermod -G '' {OPERATOR}")

    assert result.exit_code == ExitCode.BROKER_DOWN, result.output
    assert expected_text in result.last_message


def test_crash_loop_is_reported_when_systemd_gives_up(fleet: Fleet) -> None:
    """An invalid setting makes the broker crash after each start. The unit allows only two starts
    in 600 s, so systemd then refuses to start it. The tool must report that systemd gave up, and
    suggest `systemctl reset-failed`."""
    node = fleet.nodes[2]
    limits = ("StartLimitBurst=2", "StartLimitIntervalSec=600")
    override_unit(node, "Restart=on-failure", "RestartSec=1", *limits)

    result = roll_with_broken_properties(fleet, node)

    assert node.show("ActiveState") == "failed"
    assert result.code == "systemd-gave-up", result.output
    assert "systemctl reset-failed" in result.last_message
    assert "[start-failed]" in result.output


@pytest.mark.parametrize("restart", ["no", "on-failure"])
def test_run_aborts_as_soon_as_the_journal_shows_a_broken_configuration(
    fleet: Fleet, restart: str
) -> None:
    """An invalid setting makes every start fail. The SSH user may read the journal, so the tool
    sees Kafka's error. The tool aborts once two starts have logged the same error.

    With Restart=no, the tool sends both starts. With Restart=on-failure, systemd makes the second
    attempt.
    """
    node = fleet.nodes[2]
    override_unit(node, f"Restart={restart}", "RestartSec=2")
    node.system.run(f"usermod -a -G adm,systemd-journal {OPERATOR}")

    try:
        result = roll_with_broken_properties(fleet, node)
    finally:
        node.system.run(f"usermod -G '' {OPERATOR}")

    assert result.code == "broker-cannot-start", result.output
    # `roll_with_broken_properties` sets num.network.threads=many.
    cause = "Invalid value many for configuration num.network.threads"
    assert cause in result.last_message

    warning = "unit-failed" if restart == "no" else "restarted-by-systemd"
    warning_line = next(line for line in result.stderr.splitlines() if f"[{warning}]" in line)
    assert cause in warning_line
    assert "exited with code 1" in warning_line
    assert result.output.count("): starting it") == (2 if restart == "no" else 1)


def test_kills_during_the_stop_and_the_start_are_reported(fleet: Fleet) -> None:
    """The test kills the broker during its shutdown, and again right after its start. systemd
    restarts the broker after the second kill. The roll must succeed, and report both the unclean
    shutdown and systemd's restart."""
    node = fleet.nodes[3]
    run = launch(fleet, "--broker-ids", "3")
    run.wait_for("stopping it", STEP_TIMEOUT)
    wait_for_unit_property(node, "SubState", "stop-sigterm", STEP_TIMEOUT)
    node.signal(signal.SIGKILL)
    run.wait_for("starting it", STEP_TIMEOUT)
    wait_for_unit_property(node, "SubState", "running", STEP_TIMEOUT)
    node.signal(signal.SIGKILL)

    result = run.finish(FINISH_TIMEOUT)

    assert result.exit_code == 0, result.output
    assert node.show("NRestarts") == "1"
    assert "unclean shutdown: killed by a signal" in result.output
    assert "[restarted-by-systemd]" in result.output


def test_kill_by_systemd_stop_timeout_is_reported_and_the_roll_continues(fleet: Fleet) -> None:
    """The test freezes the JVM during its shutdown, so systemd kills it after 5 s. The tool must
    warn about this short timeout, report the unclean shutdown, and finish the roll."""
    node = fleet.nodes[2]
    old_invocation = fleet.nodes[2].invocation
    override_unit(node, "TimeoutStopSec=5")
    run = launch(fleet, "--broker-ids", "2,1")
    run.wait_for("broker 2 (192.0.2.12): stopping it", STEP_TIMEOUT)
    wait_for_unit_property(node, "SubState", "stop-sigterm", STEP_TIMEOUT)
    node.signal(signal.SIGSTOP)

    result = run.finish(FINISH_TIMEOUT)

    assert result.exit_code == 0, result.output
    assert node.invocation != old_invocation
    assert "its process would be killed 5 s after the stop command" in result.output
    assert "unclean shutdown: killed by systemd" in result.output


def test_slow_ssh_login_delays_the_roll_but_does_not_abort_it(fleet: Fleet) -> None:
    """A PAM module delays each SSH session on host 3 by 40 s, after the authentication has
    succeeded. A run with a 10 s SSH timeout is refused. A run with the default timeout waits for
    the session, and succeeds."""
    pam = fleet.systems[3].root / "etc/pam.d/sshd"

    with temporarily_edited(
        pam, lambda text: f"{text}session optional pam_exec.so /bin/sleep {LOGIN_DELAY_S}\n"
    ):
        short_timeout_run = fleet.roll("--dry-run", "--ssh-timeout", "10")
        result = fleet.roll()

    assert short_timeout_run.exit_code == ExitCode.REFUSED
    assert "logged in, but the host did not open a session within 10 s" in short_timeout_run.output
    assert result.exit_code == 0, result.output
    assert result.seconds > LOGIN_DELAY_S


def test_host_with_hidepid_is_rolled_using_the_unit_state(fleet: Fleet) -> None:
    """With hidepid=2, the SSH user `ops` cannot see Kafka's process in /proc. The tool then gets
    the state of the process from systemd, so every broker is still restarted."""
    system = fleet.systems[1]
    nodes = fleet.brokers
    old_invocations = {node.id: node.invocation for node in nodes}

    with hiding_processes(fleet.nodes[1]):
        assert system.run("runuser -u ops -- cat /proc/1/comm", check=False) == ""
        result = fleet.roll()

    assert result.exit_code == 0, result.output
    assert all(node.invocation != old_invocations[node.id] for node in nodes)


@contextmanager
def hiding_processes(node: Node):
    node.system.run("mount -o remount,hidepid=2 /proc")
    try:
        yield
    finally:
        node.system.run("mount -o remount,hidepid=0 /proc")


@pytest.mark.parametrize(
    ("retention", "code"),
    [("720", "dry-run-passed"), ("two", "configuration-broken"), ("", "restart-loses-data")],
)
def test_hidepid_does_not_change_the_plan(fleet: Fleet, retention: str, code: str) -> None:
    """The properties file is private, and the login may run `sh` as the broker's user."""
    node = fleet.nodes[2]
    system = node.system

    def plan():
        result = fleet.roll("--dry-run", "--broker-ids=2")
        return sorted(re.sub(r"\d{4}-\S+", "", result.output).splitlines())

    def may_run_sh(text):
        return f"{text}{OPERATOR} ALL=({SERVICE_USER}) NOPASSWD: /bin/sh\n"

    system.run(f"chown {SERVICE_USER} {node.properties}; chmod 600 {node.properties}")
    system.run(f"echo log.retention.hours=720 >> {node.properties}; systemctl restart kafka")
    fleet.wait_healthy()
    line = f"log.retention.hours={retention}" if retention else ""
    system.run(f"sed -i 's/^log.retention.hours=720/{line}/' {node.properties}")
    try:
        with temporarily_edited(system.root / "etc/sudoers.d/ops", may_run_sh):
            visible = plan()
            with hiding_processes(node):
                hidden = plan()
    finally:
        system.run(f"sed -i /^log.retention.hours/d {node.properties}")
        system.run(f"chown root {node.properties}; chmod 644 {node.properties}")
        system.run("systemctl restart kafka")

    assert hidden == visible
    assert f"[{code}]" in "".join(hidden)


def test_restricted_login_gets_no_warning_for_hidepid(fleet: Fleet) -> None:
    with hiding_processes(fleet.nodes[2]):
        result = fleet.roll("--dry-run", "--broker-ids=2")

    assert "partly checked" in result.output
    assert "WARNING" not in result.output


def test_broker_that_was_started_by_hand_is_refused(fleet: Fleet) -> None:
    """The stop command would have no effect, because the broker runs outside its unit."""
    node = fleet.nodes[2]
    node.system.run(f"systemctl stop {node.unit}")
    start_command = f"/opt/kafka/bin/kafka-server-start.sh {node.properties} >/dev/null 2>&1"
    node.system.run(f"setsid runuser -u kafka -- {start_command} </dev/null &")

    try:
        fleet.wait_healthy()
        result = fleet.roll("--dry-run")
    finally:
        node.system.run("pkill -KILL -u kafka java")

    assert result.exit_code == ExitCode.REFUSED
    assert "outside the unit looks like Kafka" in result.output


def test_unit_changes_without_a_daemon_reload_are_detected(systems: Fleet) -> None:
    """The tool must detect that a unit's files have changed since the last daemon-reload. The test
    edits the unit file, adds a first drop-in file, and adds a second one. systemd 252 misses the
    first drop-in file, so the tool has to detect that change itself."""
    system = systems.systems[1]
    directory = "etc/systemd/system"
    system.write(f"{directory}/other.service", "[Service]\nExecStart=/bin/sleep 999\n")
    system.write("root/look.sh", query_script("unit", "other"))
    system.run("systemctl daemon-reload; systemctl start other")

    def needs_daemon_reload() -> bool:
        unit_facts = dict(parse(system.run("sh /root/look.sh")))
        return is_outdated(unit_facts)

    for file in ("other.service", "other.service.d/heap.conf", "other.service.d/more.conf"):
        assert not needs_daemon_reload(), file
        system.write(f"{directory}/{file}", "[Service]\nExecStart=\nExecStart=/bin/sleep 99\n")
        assert needs_daemon_reload(), file
        system.run("systemctl daemon-reload")
    # A drop-in directory that is a symlink must not be mistaken for a change.
    system.run(f"cd /{directory}; mv other.service.d /srv/d; ln -s /srv/d other.service.d")
    system.run("systemctl daemon-reload")  # systemd lists the drop-ins under the symlink's target

    assert not needs_daemon_reload()


@pytest.mark.parametrize("verb", ["restart", "try-restart"])
def test_external_restart_during_the_stop_is_detected(fleet: Fleet, verb: str) -> None:
    """Another user runs `systemctl restart` or `try-restart` while the tool stops broker 2.

    `restart` starts the broker, so the tool must report "started-by-others". `try-restart` does
    nothing to a unit that is stopping, so there is nothing to report. In both cases, the broker
    starts exactly once.
    """
    node = fleet.nodes[2]
    invocation_count = len(fleet.nodes[2].invocations())
    run = launch(fleet, "--broker-ids", "2,1")
    run.wait_for("broker 2 (192.0.2.12): stopping it", STEP_TIMEOUT)
    wait_for_unit_property(node, "SubState", "stop-sigterm", STEP_TIMEOUT)
    node.system.run(f"systemctl {verb} {node.unit}")

    result = run.finish(FINISH_TIMEOUT)

    assert result.exit_code == 0, result.output

    if verb == "restart":
        assert "[started-by-others]" in result.output
    else:
        assert "[started-by-others]" not in result.output
    assert len(node.invocations()) == invocation_count + 1
    assert node.show("ActiveState") == "active"
