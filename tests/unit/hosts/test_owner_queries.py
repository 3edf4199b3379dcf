"""When the preflight acts as the node's user through sudo, and what it reports otherwise."""

from dataclasses import dataclass, field
from typing import Any

import pytest

from kafka_rolling_restart.hosts.base import Readiness
from kafka_rolling_restart.hosts.facts import query_script
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.hosts.start_check.response import LOG_DIRS, SETTINGS
from kafka_rolling_restart.model.broker import Broker, CommandResult, Jvm, Metrics, MetricsReading
from kafka_rolling_restart.roll.preflight.findings import describe_unchecked, make_findings
from kafka_rolling_restart.settings.secret import Secret
from tests.support.fakes.shell import FakeShell

JVM = Jvm(start_ms=0, uptime_ms=500_000, pid=77)
STAT = "S 1 1 1 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0 {} 9 9 1 1 1 0 0 0 0"
PROCESS_RESPONSE = (
    f"clock 1764036000\nself 9 (sh) {STAT.format(50_400)}\nboot 5f\nticks 100\n"
    f"stat 77 (java) {STAT.format(100)}\nend"
)
RESPONSES_AS_OWNER = {
    "settings": "set log.dirs=/data\nend",
    "configuration": "check_begun\ncheck_finished\nmark 1\nend",
    "changes": PROCESS_RESPONSE.replace(
        "\nend", "\nnewest 1764036000 /etc/kafka/server.properties\nend"
    ),
    "disk_space": "blocks 4096 100 1 1 ./data\nend",
    "log_mounts": "clock 1\npath /data\nmount 254:0 ext4 /\nend",
}
RESPONSE_AS_SSH_USER = "mark 1\nlacks_access yes\nunchecked its properties file cannot be read\nend"


def sudoers_entry(users: str, command: str, nopasswd: bool) -> str:
    options = "    Options: !authenticate\n" if nopasswd else ""
    return f"\nSudoers entry:\n    RunAsUsers: {users}\n{options}    Commands:\n\t{command}\n"


@dataclass
class SudoHost(FakeShell):
    """A host whose sudoers file has ``entries``, and then a rule to stop and start Kafka."""

    entries: str
    owner: str = "owner 999 999\nuser kafka"
    main_pid: int = 77
    sudo_works: bool = True
    scripts: list[tuple[str, Secret | None]] = field(default_factory=list)
    """The commands that ran a script through sudo, with the password that each was sent."""

    def __post_init__(self) -> None:
        unit = f"LoadState loaded\nActiveState active\nMainPID {self.main_pid}\nend"
        super().__init__(
            {
                "id -u\n": (0, "1000"),
                query_script("unit", "kafka"): (0, unit),
                query_script("process", 77): (0, PROCESS_RESPONSE),
                query_script("settings", 77): (0, f"{self.owner}\nend"),
                query_script("configuration", 77, "", "", "kafka"): (0, RESPONSE_AS_SSH_USER),
            }
        )

    def run(self, command: str, limit: float, **options: Any) -> CommandResult:
        arguments = command.split()
        if "sudo" not in arguments:
            return super().run(command, limit, **options)
        exit_code = 0
        output = ""
        if script := options["script"]:
            self.scripts.append((command, options["secret"]))
            name = script.rpartition("\nanswer ")[2].split()[0]
            if self.sudo_works:
                output = RESPONSES_AS_OWNER.get(name, "end")
            else:
                exit_code = 1
        elif "-v" in arguments:
            exit_code = 0 if options["secret"] else 1
        elif "-ll" in arguments:
            output = self.entries + sudoers_entry("root", "/usr/sbin/service", nopasswd=True)
        elif "-u" in arguments:
            exit_code, output = (0, "/usr/bin/sh -s") if self.entries else (1, "")
        elif "-l" in arguments:
            output = f"/usr/sbin/service kafka {arguments[-1]}"
        return CommandResult(command, exit_code, output, seconds=0.1)


def preflight(shell: SudoHost, password: Secret | None = None) -> Readiness:
    readiness = Host(shell, "service kafka stop", "service kafka start", password).preflight(JVM)
    assert readiness.problems == ()
    return readiness


NOPASSWD_FOR_ALL = sudoers_entry("ALL", "ALL", nopasswd=True)
PASSWORD_FOR_ALL = sudoers_entry("ALL", "ALL", nopasswd=False)
WITHOUT_PASSWORD = "sudo -n -u kafka sh -s"
WITH_PASSWORD = "sudo -k -S -p '' -u kafka sh -s"


@pytest.mark.parametrize(
    ("entries", "has_password", "command"),
    [
        (NOPASSWD_FOR_ALL, False, WITHOUT_PASSWORD),
        (NOPASSWD_FOR_ALL, True, WITHOUT_PASSWORD),
        (PASSWORD_FOR_ALL, True, WITH_PASSWORD),
        (
            PASSWORD_FOR_ALL + sudoers_entry("kafka", "/bin/sh", nopasswd=True),
            True,
            WITHOUT_PASSWORD,
        ),
        (
            PASSWORD_FOR_ALL + sudoers_entry("#999", "/bin/sh", nopasswd=True),
            True,
            WITHOUT_PASSWORD,
        ),
        (PASSWORD_FOR_ALL + sudoers_entry("root", "ALL", nopasswd=True), True, WITH_PASSWORD),
    ],
)
def test_the_password_is_sent_only_if_sudo_needs_it(
    entries: str, has_password: bool, command: str
) -> None:
    """The node runs as the user kafka (uid 999)."""
    shell = SudoHost(entries)
    password = Secret("correct horse") if has_password else None
    readiness = preflight(shell, password)
    expected_password = password if command == WITH_PASSWORD else None

    assert set(shell.scripts) == {(command, expected_password)}
    assert readiness.unchecked == ()
    # The fake host shows its full disk only through sudo, so the warning proves that sudo worked.
    assert [warning.code for warning in readiness.warnings] == ["disk-nearly-full"]


@pytest.mark.parametrize(
    ("entries", "has_password"),
    [
        ("", False),
        (PASSWORD_FOR_ALL, False),
        (PASSWORD_FOR_ALL + sudoers_entry("%services", "ALL", nopasswd=True), True),
    ],
    ids=["not allowed", "no password", "unclear listing"],
)
def test_sudo_is_not_tried_unless_it_is_known_to_work(entries: str, has_password: bool) -> None:
    shell = SudoHost(entries)
    readiness = preflight(shell, Secret("correct horse") if has_password else None)
    assert shell.scripts == []
    assert [check.subject for check in readiness.unchecked] == [SETTINGS, LOG_DIRS]

    # Two such hosts share one message, which suggests a rule for the node's user, kafka.
    (line,) = describe_unchecked([readiness, readiness])
    assert "ALL=(kafka) NOPASSWD: /bin/sh" in line


@pytest.mark.parametrize(
    ("main_pid", "uses_sudo"),
    [
        pytest.param(77, True, id="node is the main process"),
        pytest.param(78, False, id="another main process"),
        pytest.param(0, False, id="no main process"),
    ],
)
def test_root_is_used_only_for_the_main_process_of_the_unit(main_pid: int, uses_sudo: bool) -> None:
    """The node runs as root with PID 77, so reading its settings needs sudo to root.

    Any user can start a root process that looks like Kafka, such as sudo itself. So the settings
    stay unchecked unless systemd reports PID 77 as the unit's main process.
    """
    shell = SudoHost(NOPASSWD_FOR_ALL, owner="owner 0 0\nuser root", main_pid=main_pid)
    assert bool(preflight(shell).unchecked) != uses_sudo
    assert bool(shell.scripts) == uses_sudo


@pytest.mark.parametrize("entries", [NOPASSWD_FOR_ALL, ""], ids=["sudo", "restricted login"])
def test_override_does_not_hide_a_private_properties_file(entries: str) -> None:
    """The SSH user sees only the override. Kafka's own check is complete in both cases."""
    shell = SudoHost(entries, owner="unread_file\nset broker.id=1\nowner 999 999\nuser kafka")
    complete_check = (0, RESPONSES_AS_OWNER["configuration"])
    shell.responses[query_script("configuration", 77, "", "", "kafka")] = complete_check
    readiness = preflight(shell)

    if entries:
        assert [warning.code for warning in readiness.warnings] == ["disk-nearly-full"]
        assert readiness.unchecked == ()
    else:
        (line,) = describe_unchecked([readiness])
        assert LOG_DIRS in line
        assert "ALL=(kafka) NOPASSWD: /bin/sh" in line


def test_the_user_of_the_node_needs_no_sudo() -> None:
    """The SSH user also has uid 1000. ``shell.scripts`` lists the scripts run through sudo."""
    shell = SudoHost(NOPASSWD_FOR_ALL, owner="owner 1000 1000\nuser ops")
    preflight(shell)
    assert shell.scripts == []


def test_a_sudo_that_fails_is_not_tried_again() -> None:
    """sudoers allows queries as the node's user, but the first one fails.

    No other query uses sudo, because hosts count and report failed attempts.
    """
    shell = SudoHost(NOPASSWD_FOR_ALL, sudo_works=False)
    assert preflight(shell).unchecked
    sudo_attempts = shell.scripts
    assert len(sudo_attempts) == 1


def test_a_process_that_is_not_visible_is_unchecked() -> None:
    """The fake host fails the process query, so the node's settings cannot be located."""
    host = Host(FakeShell(), "service kafka stop", "service kafka start")
    assert [check.subject for check in host.preflight(JVM).unchecked] == [SETTINGS]


def test_plan_does_not_show_ok_for_a_skipped_check() -> None:
    """Node 2 has no sudo rule to read its settings, so that check is skipped."""
    partly_checked = Readiness(
        is_process_visible=True, unchecked=preflight(SudoHost(entries="")).unchecked
    )
    readiness_by_id = {1: Readiness(is_process_visible=True), 2: partly_checked}
    findings = make_findings(
        {node_id: Broker(node_id, f"n{node_id}") for node_id in readiness_by_id},
        dict.fromkeys(
            readiness_by_id, MetricsReading(asked_at=0.0, answered_at=0.0, metrics=Metrics(state=3))
        ),
        readiness_by_id,
        allow_cached=False,
        quorum=None,
        commands=lambda _node: ("stop", "start"),
    )

    assert [str(finding).split()[0] for finding in findings.values()] == ["ok", "partly"]


@pytest.mark.parametrize("entries", [NOPASSWD_FOR_ALL, ""], ids=["sudo", "restricted login"])
def test_private_path_of_if_newer_is_read_as_the_nodes_user(entries: str) -> None:
    """The SSH user may not read /etc/kafka, in which a file has just changed.

    With sudo, the query is repeated as the node's user and finds the change. Without sudo, the
    problem suggests a sudoers rule.
    """
    shell = SudoHost(entries)
    denied_response = "failed find: '/etc/kafka': Permission denied\nend"
    shell.responses[query_script("changes", JVM.pid, "/etc/kafka")] = (0, denied_response)
    host = Host(shell, "service kafka stop", "service kafka start", paths=["/etc/kafka"])
    change = host.preflight(JVM).change
    has_sudo = bool(entries)
    assert change.is_newer is has_sudo

    advises_sudo_rule = "NOPASSWD: /bin/sh" in change.problem
    assert advises_sudo_rule is not has_sudo
