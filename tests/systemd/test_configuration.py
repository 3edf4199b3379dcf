"""The configuration check with a non-root SSH user, when the service user owns Kafka's files."""

import re
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager

import pytest

from tests.support.clusters.systemd_runs import temporarily_edited

from ..lab.command import ExitCode
from . import units
from .fleet import Fleet, Node
from .rootfs import OPERATOR, SERVICE_USER

FULL_SUDO = f"{OPERATOR} ALL=(ALL) NOPASSWD: ALL\n"
PASSWORD = "correct horse"
NEW_DIRECTORY = "/var/lib/kafka/new"


@pytest.fixture
def node(fleet: Fleet) -> Iterator[Node]:
    """A node as it is installed from a tarball, with a private properties file."""
    node = fleet.nodes[2]
    files = f"/opt/kafka /opt/kafka/bin {node.properties}"
    node.system.run(f"chown {SERVICE_USER} {files} && chmod 600 {node.properties}")
    node.system.run(f"install -d -o {SERVICE_USER} -m 700 {NEW_DIRECTORY}")
    yield node
    node.system.run(f"chown root {files} && chmod 644 {node.properties}; rm -r {NEW_DIRECTORY}")


def with_sudoers(node: Node, sudoers: str) -> AbstractContextManager[None]:
    return temporarily_edited(node.system.root / "etc/sudoers.d/ops", lambda _text: sudoers)


def with_setting(node: Node, setting: str) -> AbstractContextManager[None]:
    file = node.system.root / node.properties.lstrip("/")
    return temporarily_edited(file, lambda text: f"{text}{setting}\n")


@pytest.mark.parametrize(
    "sudoers", [FULL_SUDO, f"{OPERATOR} ALL=(ALL) ALL\n"], ids=["NOPASSWD", "with a password"]
)
def test_unformatted_log_directory_is_refused(fleet: Fleet, node: Node, sudoers: str) -> None:
    node.system.run(f"echo '{OPERATOR}:{PASSWORD}' | chpasswd")
    invocation = node.invocation
    log_dirs = node.system.run(f"grep '^log.dirs=' {node.properties}").strip()

    with with_sudoers(node, sudoers), with_setting(node, f"{log_dirs},{NEW_DIRECTORY}"):
        result = fleet.roll(
            "--broker-ids", "2", "-vv", env={"KAFKA_ROLLING_RESTART_SUDO_PASSWORD": PASSWORD}
        )

    assert result.exit_code == ExitCode.REFUSED, result.output
    (problem,) = [line for line in result.output.splitlines() if "[configuration-broken]" in line]
    assert NEW_DIRECTORY in problem
    assert PASSWORD not in result.output
    assert node.invocation == invocation


def test_broken_setting_is_a_warning_if_a_command_may_fix_it(fleet: Fleet, node: Node) -> None:
    """An invalid setting normally makes the tool refuse the roll. A --while-stopped command may
    repair the file before the start, so the tool only warns. Here, the command does delete the
    invalid line, and the roll succeeds."""
    invocation = node.invocation
    fix = f"sed -i /threads=many/d {node.properties}"

    with with_sudoers(node, FULL_SUDO), with_setting(node, "num.network.threads=many"):
        result = fleet.roll("--broker-ids", "2", "--while-stopped", fix)

    assert result.exit_code == 0, result.output
    in_plan, before_stop = [
        line for line in result.output.splitlines() if "[configuration-broken]" in line
    ]
    assert "num.network.threads" in in_plan
    assert "num.network.threads" in before_stop
    assert "[configuration-unchecked]" not in result.output
    assert node.invocation != invocation


def test_file_that_root_has_left_private_is_refused(fleet: Fleet, node: Node) -> None:
    node.system.run(f"chown root {node.properties}")
    with with_sudoers(node, FULL_SUDO):
        refused = fleet.roll("--broker-ids", "2", "--quiet")
        node.system.run(re.search("`(chown .*?)`", refused.stderr)[1])
        repaired = fleet.roll("--broker-ids", "2", "--quiet")

    assert refused.exit_code == ExitCode.REFUSED, refused.output
    assert (repaired.exit_code, repaired.output) == (0, "")


def test_paths_that_the_unit_mounts_over_roots_get_no_warning(fleet: Fleet, node: Node) -> None:
    """The host has root's private file and directory, but the process sees others there."""
    node.system.run(f"cp -p {node.properties} {NEW_DIRECTORY}/real.properties")
    node.system.run(f"systemctl stop kafka; mv {node.data}/data {NEW_DIRECTORY}/data")
    node.system.run(f"mkdir {node.data}/data; chown root {node.properties}")
    mounts = (
        f"{NEW_DIRECTORY}/real.properties:{node.properties} {NEW_DIRECTORY}/data:{node.data}/data"
    )
    drop_in = f"[Service]\nBindPaths={mounts}\n"
    node.system.write(f"etc/systemd/system/{node.unit}.service.d/override.conf", drop_in)
    try:
        node.system.run("systemctl daemon-reload; systemctl start kafka")
        fleet.wait_healthy()
        with with_sudoers(node, FULL_SUDO):
            result = fleet.roll("--broker-ids", "2", "--dry-run")
    finally:
        node.system.run(f"systemctl stop kafka; mv -T {NEW_DIRECTORY}/data {node.data}/data")

    assert "no setting of broker 2 differs" in result.output
    assert "the user kafka cannot" not in result.output


def test_guard_does_not_start_a_broker_that_was_left_stopped(fleet: Fleet, node: Node) -> None:
    """The upgrade deletes log.dirs, so the tool leaves the broker stopped on purpose. The guard,
    which starts the broker if the tool dies, must exit without starting it."""
    upgrade = f"sed -i /^log.dirs=/d {node.properties}"
    # `with_setting` only adds a comment here. It is used because it restores the file on exit.
    with with_sudoers(node, FULL_SUDO), with_setting(node, "# restored after the test"):
        result = fleet.roll("--broker-ids", "2", "--while-stopped", upgrade)
        assert result.exit_code == ExitCode.BROKER_DOWN, result.output
        assert result.code == "restart-loses-data", result.output
        assert "was LEFT STOPPED" in result.last_message
        # Give the guard time to exit, or to start the broker by mistake.
        time.sleep(5)
        guard_count = node.system.run("pgrep -fc '[r]olling-restart-(guard|watch)' || true")
        assert guard_count.strip() == "0"
        assert node.show("ActiveState") == "inactive"


def test_restricted_login_gets_the_sudoers_line_that_allows_the_check(
    fleet: Fleet, node: Node
) -> None:
    """The SSH user may only stop and start Kafka, and cannot read the node's properties file. The
    tool must report the configuration as unchecked, and suggest a sudoers line. After the test adds
    that line, the check works."""
    count_refusals = "journalctl --quiet -t sudo | grep -c 'not allowed' || true"
    refusals = node.system.run(count_refusals)
    result = fleet.roll("--broker-ids", "2", "--dry-run")
    assert result.exit_code == 0, result.output
    (notice,) = [line for line in result.output.splitlines() if "[configuration-unchecked]" in line]
    # The tool tried no forbidden sudo command, which the journal would have recorded.
    assert node.system.run(count_refusals) == refusals

    advice = f"ALL=({SERVICE_USER}) NOPASSWD: /bin/sh"
    assert advice in notice

    sudoers = node.system.root / "etc/sudoers.d/ops"
    with temporarily_edited(sudoers, lambda text: f"{text}{OPERATOR} {advice}\n"):
        result = fleet.roll("--broker-ids", "2", "--dry-run")
    assert result.exit_code == 0, result.output
    assert "[configuration-unchecked]" not in result.output


def test_override_does_not_hide_the_disks_of_a_private_file(fleet: Fleet, node: Node) -> None:
    """The SSH user sees the override on the command line, but reads the file only through sudo."""
    command = f"{units.START} {node.properties} --override broker.id={node.id}"
    drop_in = f"[Service]\nExecStart=\nExecStart={command}\n"
    node.system.write(f"etc/systemd/system/{node.unit}.service.d/override.conf", drop_in)
    node.system.run(f"systemctl daemon-reload; systemctl restart {node.unit}")
    fleet.wait_healthy()
    dry_run = ("--broker-ids", "2", "--dry-run", "--reboot")
    log_dirs = node.system.run(f"grep '^log.dirs=' {node.properties}").strip()
    node.system.run(f"mount -t tmpfs -o size=1m full {NEW_DIRECTORY}")
    node.system.run(f"head -c 1000K /dev/zero > {NEW_DIRECTORY}/segment")

    try:
        with with_sudoers(node, FULL_SUDO):
            ordinary = fleet.roll(*dry_run)
            with with_setting(node, f"{log_dirs},{NEW_DIRECTORY}"):
                with_full_disk = fleet.roll(*dry_run, "--no-configuration-check")
    finally:
        node.system.run(f"umount {NEW_DIRECTORY}")

    print(ordinary.output, with_full_disk.output)
    assert ordinary.exit_code == 0
    assert "partly checked" not in ordinary.output
    assert "/tmp/kafka-logs" not in ordinary.output
    assert f"{NEW_DIRECTORY} is 98% full" in with_full_disk.output


def test_empty_file_is_refused_even_for_a_restricted_login(fleet: Fleet) -> None:
    node = fleet.nodes[2]
    node.system.run(f"sed s/a/b/ {node.properties} > {node.properties}")

    result = fleet.roll("--quiet")

    print(result.output)
    assert result.exit_code == ExitCode.REFUSED
    problem, _last_message = result.output.splitlines()
    assert f"its properties file {node.properties} is empty" in problem


@pytest.mark.parametrize("source", ["--while-stopped", "ExecStartPre", "overrides"])
def test_roll_finishes_if_the_settings_of_an_empty_file_have_another_source(
    fleet: Fleet, node: Node, source: str
) -> None:
    lines = node.system.run(f"tee /etc/kafka/saved < {node.properties}").splitlines()
    restore = f"/bin/cp /etc/kafka/saved {node.properties}"
    overrides = " ".join(f"--override {line}" for line in lines)
    unit = {
        "ExecStartPre": f"ExecStartPre={restore}",
        "overrides": f"ExecStart=\nExecStart={units.START} {node.properties} {overrides}",
    }.get(source, "")
    node.system.write("etc/systemd/system/kafka.service.d/test.conf", f"[Service]\n{unit}\n")
    node.system.run(f"systemctl daemon-reload; : > {node.properties}")
    options = [] if unit else [source, restore]

    with with_sudoers(node, FULL_SUDO):
        result = fleet.roll("--broker-ids=2", "--quiet", *options)

    print(result.output)
    assert result.exit_code == 0
    assert (result.output == "") is (source == "overrides")
    node.system.run("systemctl stop kafka")  # later tests expect a process without overrides
