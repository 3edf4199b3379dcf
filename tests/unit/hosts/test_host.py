"""A node's host: its preflight checks, sudo, and its stop and start commands."""

import os
import re
import shutil
import subprocess
import threading
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts import control
from kafka_rolling_restart.hosts.base import FileChange
from kafka_rolling_restart.hosts.facts import query_script
from kafka_rolling_restart.hosts.host import REBOOT, Host
from kafka_rolling_restart.hosts.ssh.client import PRINT_BEGIN, _own_lines
from kafka_rolling_restart.model.broker import Broker, CommandResult, Jvm
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.model.severity import Fault, Moment, Severity
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.settings.secret import Secret
from tests.support.fakes.shell import C_LOCALE_PREFIX, FakeShell, finish

JVM = Jvm(start_ms=0, uptime_ms=500_000, pid=77)
# The `command_runs` query responds with the exit code of pgrep.
COMMAND_RUNNING = "found 0"
COMMAND_EXITED = "found 1"
CONFIGURATION_QUERY = query_script("configuration", 77, "", "service", "kafka")
PROCESS_QUERY = query_script("process", 77)


def process_response(
    age_s: int | None, state: str = "S", name: str = "java", *, extra_line: str = ""
) -> str:
    """Return the host's response about PID 77. If ``age_s`` is None, the process does not exist."""
    leading_fields = "1 1 1 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0"
    trailing_fields = "9 9 1 1 1 0 0 0 0"
    own_stat = f"self 9001 (sh) S {leading_fields} 500000000 {trailing_fields}"
    lines = [
        "clock 1764036000",
        own_stat,
        "boot 5f2c7a1e",
        "ticks 100",
        f"init 1 (systemd) S {leading_fields} 3",
    ]
    if age_s is not None:
        start_ticks = 500_000_000 - 100 * age_s
        lines.append(f"stat 77 ({name}) {state} {leading_fields} {start_ticks} {trailing_fields}")
    return "\n".join([extra_line, *lines, "end", extra_line])


def codes_of(problems: Iterable[Problem]) -> list[str]:
    return [problem.code for problem in problems]


def make_host(shell: FakeShell, stop: str = "service kafka stop") -> Host:
    return Host(shell, stop, "service kafka start")


@pytest.mark.parametrize(
    ("response", "is_visible"),
    [
        (process_response(age_s=503), True),  # the metrics report an uptime of 500 s
        (process_response(age_s=530), True),  # reading the metrics of many partitions is slow
        (process_response(age_s=531), False),
        (process_response(age_s=503, extra_line="sh: warning: setlocale"), True),
        (process_response(age_s=503, state="Z"), False),  # a zombie
        (process_response(age_s=90000), False),  # another process with this pid
        (process_response(age_s=503, name="systemd-journal"), False),  # the pid is a container's
        (process_response(age_s=None), False),  # no such process
        ("BusyBox v1.36", False),  # an unparsable response
        (None, False),  # the query fails
    ],
)
def test_process_is_visible_only_if_it_is_a_live_java_of_matching_age(
    response: str | None, is_visible: bool
) -> None:
    """`JVM` has PID 77 and an uptime of 500 s. The process's age may differ by up to 30 s."""
    shell = FakeShell({PROCESS_QUERY: (127, "") if response is None else (0, response)})
    host = make_host(shell)
    readiness = host.preflight(JVM)

    assert (query_script("settings", 77) in shell.commands_run) is is_visible
    assert readiness.is_process_visible is is_visible
    assert host.sees_process is is_visible
    assert readiness.problems == ()


@pytest.mark.parametrize("has_tasks", [False, True])
def test_preflight_detects_a_broken_configuration_and_changed_files(has_tasks: bool) -> None:
    """Kafka rejects its configuration, and /etc/x changed 1 s ago (the time is 1764036000).

    The preflight reports both. With tasks, the rejection is only a warning, because a task may
    correct the configuration.
    """
    rejection = "check_broken Invalid value x for configuration y: z"
    responses = {
        PROCESS_QUERY: (0, process_response(age_s=503)),
        query_script("settings", 77): (0, "set log.dirs=/data\nend"),
        query_script("disk_space", 77, "/data"): (0, "blocks 4096 100 50 50 ./data\nend"),
        query_script("log_mounts", "", 77, "/data"): (0, "clock 1\npath /data\nend"),
        CONFIGURATION_QUERY: (
            0,
            f"check_begun\n{rejection}\ncheck_finished\nmark 1\nend",
        ),
        query_script("changes", 77, "/etc/x"): (
            0,
            process_response(age_s=503, extra_line="newest 1764035999 /etc/x"),
        ),
    }
    host = Host(
        FakeShell(responses),
        "service kafka stop",
        "service kafka start",
        paths=["/etc/x"],
        has_tasks=has_tasks,
        has_post_stop_tasks=has_tasks,
    )

    readiness = host.preflight(JVM)

    assert readiness.change == FileChange("/etc/x", is_newer=True)
    assert codes_of(readiness.problems) == ([] if has_tasks else ["configuration-broken"])
    assert codes_of(readiness.warnings) == (["configuration-broken"] if has_tasks else [])
    assert not readiness.unchecked
    # Right before the stop, the rejection is also only a warning if there are post-stop tasks.
    assert host.read_configuration(JVM).broken
    severity = host.severity(Fault.CONFIGURATION, Moment.BEFORE_STOP)
    assert severity is (Severity.WARNING if has_tasks else Severity.REFUSAL)
    # Without a process, there is no start time to compare the file with.
    assert host.preflight(jvm=None).change is None


def test_configuration_check_without_a_response_is_inconclusive() -> None:
    """The fake host responds to the process query, but fails the configuration query."""
    host = make_host(FakeShell({PROCESS_QUERY: (0, process_response(age_s=503))}))
    assert "inconclusive" in host.preflight(JVM).unchecked[0].reason


def test_stray_directory_is_an_urgent_warning() -> None:
    response = "check_begun\ncheck_stray_dir /data/orders-0.bak\ncheck_finished\nend"
    shell = FakeShell(
        {PROCESS_QUERY: (0, process_response(age_s=503)), CONFIGURATION_QUERY: (0, response)}
    )
    readiness = Host(shell, "service kafka stop", "service kafka start").preflight(JVM)
    (warning,) = readiness.warnings

    assert warning.is_urgent
    assert "/data/orders-0.bak" in warning.text
    assert not readiness.problems


UNREADABLE_PROCESS = process_response(age_s=None).replace("\nend", "\nunread 77\nend")


def test_incomplete_process_response_is_an_error() -> None:
    """The tool looks up PID 77, which `JVM` reports. The error names that PID's file in /proc."""
    truncated_response = "\n".join(process_response(age_s=503).splitlines()[:-2])
    for response in (
        (127, "sh: not found"),
        (0, ""),
        (0, truncated_response),
        (0, UNREADABLE_PROCESS),
    ):
        with pytest.raises(SshError, match="/proc/77/stat"):
            make_host(FakeShell({PROCESS_QUERY: response})).identify_process(JVM)


def test_process_hidden_by_hidepid_is_not_identified() -> None:
    """With hidepid=1, the process is listed, but neither it nor init can be read."""
    response = "\n".join(
        line for line in UNREADABLE_PROCESS.splitlines() if not line.startswith("init")
    )
    assert make_host(FakeShell({PROCESS_QUERY: (0, response)})).identify_process(JVM) is None


@pytest.mark.parametrize(
    ("pid", "age_s", "is_found"),
    [
        pytest.param(77, 560, True, id="older process"),
        pytest.param(78, 560, False, id="another PID"),
        pytest.param(77, 400, False, id="younger process"),
    ],
)
def test_process_that_execs_java_late_is_still_identified(
    pid: int, age_s: int, is_found: bool
) -> None:
    """The metrics (`JVM`) report PID 77 and an uptime of 500 s. The host shows another age.

    A start script may wait before it execs Java, so a process can be older than its JVM. The tool
    therefore accepts an older process with the same PID. It rejects a younger process.
    """
    jvm_on_host = Jvm(start_ms=0, uptime_ms=age_s * 1000, pid=pid)
    host = make_host(FakeShell({PROCESS_QUERY: (0, process_response(age_s))}))
    process = HostProcess(Presence.PRESENT, jvm=jvm_on_host)
    host._prober.find_process = lambda process=process: process  # type: ignore[method-assign]

    assert host.identify_process(JVM) == (jvm_on_host if is_found else None)


def test_container_pid_1_is_not_looked_up_on_the_host() -> None:
    shell = FakeShell()
    assert (
        not make_host(shell).preflight(Jvm(start_ms=0, uptime_ms=500_000, pid=1)).is_process_visible
    )
    assert query_script("process", 1) not in shell.commands_run


def test_failed_ssh_login_is_a_preflight_problem() -> None:
    (problem,) = make_host(FakeShell(refuses=True)).preflight(JVM).problems
    assert problem.code == "ssh-unreachable"


def test_login_shell_that_exits_silently_is_reported_with_its_exit_code() -> None:
    (problem,) = make_host(FakeShell({"id -u\n": (1, "")})).preflight(JVM).problems
    assert "exited with code 1. Check the user's login shell" in problem.text


def test_start_waiting_for_its_login_is_treated_as_running() -> None:
    """The start command is held up by a slow SSH login, so the host does not show it yet."""
    may_log_in = threading.Event()

    class SlowLoginShell(FakeShell):
        def run(self, command: str, limit: float, **options: Any) -> CommandResult:
            is_start_command = "-start-" in command and not options.get("script")
            if is_start_command:
                may_log_in.wait(20)
            return super().run(command, limit, **options)

    shell = SlowLoginShell({"service kafka start": (0, "")})
    host = make_host(shell)
    pending_start = host.start(limit=10)
    assert pending_start.still_runs()
    assert host.start_command_may_run()
    assert not shell.sent
    may_log_in.set()
    finish(pending_start)
    assert len(shell.sent) == 1


def test_shell_startup_output_without_a_newline_hides_no_response() -> None:
    """A shell profile prints "title" without a newline, and then the command runs.

    `PRINT_BEGIN` prints a marker between the two outputs. The tool keeps only the text after it.
    """
    line = f"printf title; printf title >&2; {PRINT_BEGIN}echo 0; echo no >&2"
    completed = subprocess.run(["sh", "-c", line], capture_output=True, check=True)
    assert [_own_lines(completed.stdout), _own_lines(completed.stderr)] == ["0", "no"]


def test_root_needs_no_sudo_and_no_password() -> None:
    """By default, `FakeShell` is a root login on host n1."""
    shell = FakeShell()
    host = Host(shell, "service kafka stop", "service kafka start", PASSWORD)
    host.preflight(JVM)
    finish(host.stop(limit=10))

    assert shell.commands_run[-1] == "service kafka stop"
    assert host.start_by_hand == "ssh n1 'service kafka start'"
    assert set(shell.secrets.values()) == {None}


# On Debian, an ordinary user's PATH lacks /usr/sbin.
SERVICE_STATUS = 'env PATH="$PATH":/usr/sbin:/sbin service kafka status'


@pytest.mark.parametrize(
    ("stop", "start", "log_command", "expected_command"),
    [
        ("stop", "service kafka start", "", SERVICE_STATUS),
        ("stop", "/sbin/service kafka start", "", "/sbin/service kafka status"),
        ("stop", "systemctl start kafka", "", "systemctl status kafka"),
        ("service kafka stop", "service kafak start", "", SERVICE_STATUS),
        ("stop", "/opt/start-kafka.sh", "", "pgrep -af kafka.Kafka"),
        ("stop", "service kafka start", "tail /log", "tail /log"),
    ],
)
def test_manual_status_command_is_derived_from_the_node_commands(
    stop: str, start: str, log_command: str, expected_command: str
) -> None:
    """The tool suggests a command with which the operator can check the node.

    It prefers the log command. Its second choice is the status of the service that the stop command
    names, or else the start command. Its last choice is pgrep.
    """
    shell: Any = FakeShell()
    assert (
        Host(shell, stop, start, log_command=log_command).status_by_hand
        == f"ssh n1 '{expected_command}'"
    )


def test_non_root_user_runs_the_whole_command_under_sudo() -> None:
    shell = FakeShell({"id -u\n": (0, "1000")})
    host = make_host(shell, "service kafka stop && sleep 1")
    # The fake host fails the sudo checks of both the stop and the start command.
    assert len(host.preflight(JVM).problems) == 2

    finish(host.stop(limit=10))
    assert shell.commands_run[-1] == "sudo -n sh -c 'service kafka stop && sleep 1'"

    finish(host.start(limit=10))
    assert shell.commands_run[-1] == "sudo -n service kafka start"


SUDO_DNS_WARNING = "sudo: unable to resolve host vm: Name or service not known"
SUDOERS_SYNTAX_WARNING = """/etc/sudoers:1:10: unknown setting: 'requiretty'
Defaults requiretty
         ^~~~~~~~~~"""
PASSWORD = Secret("hunter2")
SUDO_WITH_PASSWORD = "sudo -k -S -p ''"
PASSWORD_FOR_ALL = "Sudoers entry:\n RunAsUsers: root\n Commands:\n ALL\n"
NOPASSWD_ENTRY = "Sudoers entry:\n RunAsUsers: root\n Options: !authenticate\n Commands:\n "
NOPASSWD_FOR_STOP = f"{PASSWORD_FOR_ALL}{NOPASSWD_ENTRY}/usr/sbin/service kafka stop\n"
NOPASSWD_FOR_BOTH = f"{NOPASSWD_ENTRY}/usr/sbin/service kafka st*\n"


def shell_with_sudo(
    listing: str = NOPASSWD_FOR_STOP, password: Secret | None = None, **overrides: tuple[int, str]
) -> FakeShell:
    """Return a shell where sudo allows both commands, and `sudo -ll` prints ``listing``.

    ``overrides`` replaces the response to `first_check`, `password_check` or `start_check`.
    """
    sudo = "sudo -n" if password is None else SUDO_WITH_PASSWORD
    start_check = f"{sudo} -l service kafka start"
    checks = {
        "first_check": "sudo -n -k -v",
        "password_check": f"{SUDO_WITH_PASSWORD} -v",
        "start_check": start_check,
    }
    return FakeShell(
        {
            "id -u\n": (0, "1000"),
            f"{SUDO_WITH_PASSWORD} -v": (0, ""),
            f"{sudo} -l service kafka stop": (0, "/usr/sbin/service kafka stop", SUDO_DNS_WARNING),
            start_check: (0, "/usr/sbin/service kafka start", SUDO_DNS_WARNING),
            f"{sudo} -ll": (0, listing, SUDO_DNS_WARNING),
            **{checks[name]: response for name, response in overrides.items()},
        }
    )


NO_SUDO = {"first_check": (127, "env: 'sudo': No such file or directory")}
NO_TTY = {"first_check": (1, "sudo: sorry, you must have a tty to run sudo")}
# Maps sudo's output for a denied start command to the expected problem code and message.
REFUSALS = {
    **dict.fromkeys(
        ("", SUDO_DNS_WARNING, f"{SUDO_DNS_WARNING}\n", SUDOERS_SYNTAX_WARNING),
        ("command-not-allowed", "in sudoers, or miss"),
    ),
    f"{SUDO_DNS_WARNING}\nsudo: a password is required": (
        "command-not-allowed",
        "`sudo -n service kafka start`: sudo: a password is required. Allow it",
    ),
    "sudo: service: command not found": ("command-not-found", "Check --start-command"),
    "sudo: 'service': command not found": ("command-not-found", "Check --start-command"),
}


SUDO_CASES: tuple[tuple[Secret | None, str, Any, list[str], str], ...] = (
    (None, NOPASSWD_FOR_BOTH, {}, [], ""),
    (None, PASSWORD_FOR_ALL, {"first_check": (0, "")}, [], ""),
    (
        None,
        NOPASSWD_FOR_STOP,
        {},
        ["sudo-asks-password"],
        "`sudo -n service kafka start` is allowed",
    ),
    (PASSWORD, NOPASSWD_FOR_STOP, {}, [], ""),
    (None, PASSWORD_FOR_ALL, NO_SUDO, ["command-not-found"], "`sudo` is not installed"),
    (
        PASSWORD,
        PASSWORD_FOR_ALL,
        {"password_check": (1, "Sorry, try again.")},
        ["sudo-password-refused"],
        "Sorry, try",
    ),
    (
        PASSWORD,
        PASSWORD_FOR_ALL,
        {"password_check": (1, "")},
        ["sudo-password-refused"],
        "no reason given",
    ),
    (None, PASSWORD_FOR_ALL, NO_TTY, ["sudo-needs-terminal"], "!requiretty"),
    (PASSWORD, PASSWORD_FOR_ALL, NO_TTY, ["sudo-needs-terminal"], "!requiretty"),
    *(
        (None, NOPASSWD_FOR_BOTH, {"start_check": (1, sudo_output)}, [code], expected_text)
        for sudo_output, (code, expected_text) in REFUSALS.items()
    ),
    # The listing does not show whether sudo needs the password. Sending it anyway is unsafe,
    # because the command would receive a password that sudo does not read.
    *(
        (
            password,
            f"{PASSWORD_FOR_ALL}{NOPASSWD_ENTRY}{last_command}\n",
            {},
            ["sudo-listing-unclear"] * 2,
            "sudo -ll`",
        )
        for last_command in ("^/usr/sbin/service .*$", "sha224:00 /usr/sbin/service")
        for password in (None, PASSWORD)
    ),
)


@pytest.mark.parametrize(
    ("password", "listing", "responses", "expected_codes", "expected_text"), SUDO_CASES
)
def test_missing_sudo_permission_is_a_preflight_problem(
    password: Secret | None,
    listing: str,
    responses: Any,
    expected_codes: list[str],
    expected_text: str,
) -> None:
    """``listing`` is the output of `sudo -ll`, and ``responses`` overrides other sudo checks."""
    if password is not None:
        password = Secret(password.reveal())  # a fresh copy, which no host has rejected yet
    shell = shell_with_sudo(listing, password, **responses)
    host = Host(shell, "service kafka stop", "service kafka start", password)
    problems = host.preflight(JVM).problems
    assert codes_of(problems) == expected_codes
    # The fake sudo also warns "unable to resolve host", which must stay out of the messages.
    assert all(
        expected_text in problem.text and "resolve" not in problem.text for problem in problems
    )

    # After a failed check, the password is not sent with the stop command.
    if expected_codes:
        finish(host.stop(limit=10))
        assert shell.secrets[shell.commands_run[-1]] is None


@pytest.mark.parametrize(
    ("command", "checked_command"),
    [
        ("apt-get update && apt-get -y upgrade", "sh -c 'apt-get update && apt-get -y upgrade'"),
        ("apt-get update\napt-get -y upgrade", "sh -ec 'apt-get update\napt-get -y upgrade'"),
        ("apt-get install kafka=4.1.1", "apt-get install kafka=4.1.1"),
    ],
)
def test_sudo_denial_quotes_the_command_that_was_checked(
    command: str, checked_command: str
) -> None:
    """sudo allows only the stop and start commands, so it denies the task."""
    shell = shell_with_sudo(NOPASSWD_FOR_BOTH)
    commands = ("service kafka stop", "service kafka start")
    host = Host(shell, *commands, while_stopped={"--while-stopped": command})
    (problem,) = host.preflight(JVM).problems
    assert problem.code == "command-not-allowed"
    assert f"sudo -n -l {checked_command}" in shell.commands_run
    assert f"`sudo -n {checked_command}`" in problem.text

    # If the task needs a shell, the message suggests a script instead.
    needs_shell = checked_command != command
    assert ("script" in problem.text) is needs_shell


def test_rejected_sudo_password_is_not_sent_to_other_hosts() -> None:
    password = Secret("hunter3")
    commands = ("service kafka stop", "service kafka start")
    rejection = (1, "Sorry, try again.")
    first_shell = shell_with_sudo(PASSWORD_FOR_ALL, password, password_check=rejection)
    second_shell = shell_with_sudo(PASSWORD_FOR_ALL, password, password_check=rejection)

    (first_problem,) = Host(first_shell, *commands, password).preflight(JVM).problems
    (second_problem,) = Host(second_shell, *commands, password).preflight(JVM).problems

    commands_with_password = [command for command, secret in first_shell.secrets.items() if secret]
    assert commands_with_password == [f"{SUDO_WITH_PASSWORD} -v"]
    assert "Sorry" in first_problem.text
    assert not any(second_shell.secrets.values())
    assert "already rejected it for `ssh n1`" in second_problem.text


def test_command_problem_names_its_option() -> None:
    """The start command's unit is misspelled, and the fake host lacks systemctl and yum."""
    controller = Broker(101, "n1", is_broker=False, is_controller=True)
    responses = {query_script("unit", "kafka-contoller"): (0, "LoadState not-found\nend")}
    commands = ("systemctl stop kafka", "systemctl start kafka-contoller")
    tasks = {"--while-stopped": "yum -y update"}
    shell = FakeShell(responses)
    problems = (
        Host(shell, *commands, node=controller, while_stopped=tasks).preflight(jvm=None).problems
    )
    messages = "\n".join(problem.text for problem in problems)

    assert "Correct --controller-start-command" in messages
    assert "Check --controller-stop-command" in messages
    assert "'yum' not found in the SSH session's PATH. Check --while-stopped" in messages


def test_sudo_password_goes_to_stdin_and_never_into_a_command_line() -> None:
    """sudo needs `PASSWORD` ("hunter2") for the start command, but not for the stop command.

    ``shell.secrets`` maps each command to the secret that it received on stdin.
    """
    shell = shell_with_sudo(NOPASSWD_FOR_STOP, PASSWORD)
    host = Host(shell, "service kafka stop", "service kafka start", PASSWORD)
    assert host.preflight(JVM).problems == ()

    finish(host.stop(limit=10))
    finish(host.start(limit=10))
    stop, start = shell.commands_run[-2:]
    assert stop == "sudo -n service kafka stop"
    assert shell.secrets[stop] is None
    assert start == f"{SUDO_WITH_PASSWORD} service kafka start"
    assert shell.secrets[start] == PASSWORD
    assert host.start_by_hand == "ssh -t n1 'sudo service kafka start'"
    assert "requires a password" in host.preflight(JVM).no_guard_reason
    assert not any("hunter2" in line for line in [*shell.commands_run, host.start_by_hand])

    # A manual start by script ends in a pause, or the new daemon would exit with the terminal.
    host_with_script = Host(shell, "service kafka stop", "/opt/start.sh -daemon", PASSWORD)
    host_with_script._node.privileges._with_password.add("/opt/start.sh -daemon")
    assert host_with_script.start_by_hand == "ssh -t n1 'sudo /opt/start.sh -daemon; sleep 1'"

    # sudo translates its messages, so every check must force the English locale.
    sudo_checks = [line for line in shell.queries if " sudo -" in line and "answer" not in line]
    assert sudo_checks
    assert all(line.startswith(C_LOCALE_PREFIX) for line in sudo_checks)


@pytest.mark.parametrize(
    ("listing", "is_tried"), [(NOPASSWD_FOR_STOP, True), (PASSWORD_FOR_ALL, False)]
)
def test_sudo_is_not_tried_without_the_password_before_a_stop_that_needs_it(
    listing: str, is_tried: bool
) -> None:
    """sudo allows the stop command either without a password or only with a password.

    The host drops a stop that misses its deadline. It runs `sudo -n -l` before it checks that
    deadline, so that the check includes the delay of a slow sudo. If the stop needs a password, the
    tool leaves out that extra call.
    """
    shell = shell_with_sudo(listing, PASSWORD)
    # A stop has a deadline only if the host has reported its uptime.
    shell.responses[PROCESS_QUERY] = (
        0,
        process_response(age_s=503, extra_line="uptime 5000.00 9.99"),
    )
    host = Host(shell, "service kafka stop", "service kafka start", PASSWORD)
    assert host.preflight(JVM).problems == ()

    finish(host.stop(limit=10))
    assert ("sudo -n -l service kafka stop" in shell.sent[-1]) is is_tried


def test_only_queries_are_repeatable_and_a_stop_never_logs_in() -> None:
    """A restart looks up the process twice, and then sends the stop and the start command."""
    shell = FakeShell({PROCESS_QUERY: (0, process_response(age_s=503))})
    host = make_host(shell)
    host.prepare()
    assert shell.open == 2  # one connection for the stop, and one for the start

    jvm = host.identify_process(JVM)
    assert jvm is not None
    assert host.observe_process(jvm).is_present

    finish(host.stop(limit=1))
    finish(host.start(limit=1))
    # Only the two lookups are sent as queries, which may be retried if the connection breaks.
    assert shell.queries == [PROCESS_QUERY, PROCESS_QUERY]
    # Only the stop must use a connection that is already open.
    assert shell.without_login == ["sudo -n service kafka stop"]


def test_guard_is_armed_with_the_pid_to_be_stopped() -> None:
    sent_lines: list[str] = []

    class RecordingShell(FakeShell):
        def talk(self, command: str, script: str) -> Any:
            return self

        def say(self, line: str) -> None:
            sent_lines.append(line)

        def prints(self, *_answer: object) -> bool:
            return True

    host = make_host(RecordingShell())
    host.prepare()
    for jvm in (JVM, None):
        assert host.arm_guard(jvm, limit=900) == ""
    # The format is "watch PID LIMIT". `JVM` has PID 77, and 0 stands for an unknown PID.
    assert sent_lines == ["watch 77 900", "watch 0 900"]


def test_running_command_is_tracked_by_a_unique_name() -> None:
    shell = FakeShell()
    host = make_host(shell)
    host.preflight(JVM)
    stop = host.stop(limit=10)
    finish(stop)
    # The command carries its name as the argument of the no-op `:`.
    name = shell.sent[-1].split()[3].removesuffix(";")
    assert name.startswith("kafka-rolling-restart-stop-")
    assert shell.sent[-1] == f"sh -c ': {name}; service kafka stop; exit $?'"

    # `still_runs` searches the host for that name.
    query = query_script("command_runs", name)
    for output, is_running in (
        (f"{COMMAND_RUNNING}\nend", True),
        (f"{COMMAND_EXITED}\nend\n", False),
    ):
        shell.responses[query] = (0, output)
        assert stop.still_runs() is is_running

    for output in ("found 2\nend", "", COMMAND_RUNNING):  # failed, empty and truncated
        shell.responses[query] = (0, output)
        with pytest.raises(SshError) as failure:
            stop.still_runs()
        assert failure.value.code == "process-check-failed"

    # The next stop gets another name.
    finish(host.stop(limit=10))
    assert name not in shell.sent[-1]


class CommandDroppingHost(FakeShell):
    """A host that gives the same response to every query, and disconnects during every command."""

    def __init__(self, response: str, is_sent: bool = True) -> None:
        super().__init__()
        self._response = response
        self._is_sent = is_sent

    def run(self, command: str, limit: float, **options: Any) -> CommandResult:
        if options.get("is_query"):
            return CommandResult(command, status=0, answer=f"{self._response}\nend", seconds=0.0)
        if self._is_sent:
            options["find_blocker"]()
        raise SshError("the connection broke", sent=self._is_sent)


@pytest.mark.parametrize(
    ("shell", "may_run"),
    [
        pytest.param(FakeShell(), False, id="finished normally"),
        pytest.param(CommandDroppingHost(COMMAND_RUNNING, is_sent=False), False, id="never sent"),
        pytest.param(CommandDroppingHost(COMMAND_RUNNING), True, id="still running"),
        pytest.param(CommandDroppingHost(COMMAND_EXITED), False, id="has exited"),
        pytest.param(CommandDroppingHost("found 127"), True, id="query failed"),
    ],
)
def test_start_command_is_treated_as_running_until_its_exit_is_known(
    shell: FakeShell, may_run: bool
) -> None:
    """The tool sends a start command. In all but the first case, the connection breaks.

    The tool assumes that the command is still running, which prevents a second start. It drops that
    assumption only if it knows that the command was never sent or has exited.
    """
    host = make_host(shell)
    assert not host.start_command_may_run()

    pending_start = host.start(limit=10)
    while not pending_start.ended:
        time.sleep(0.001)
    assert host.start_command_may_run() is may_run


@pytest.mark.parametrize(
    ("option", "is_sent", "expected_text"),
    [
        pytest.param("--while-stopped", False, "^the connection broke$", id="task not sent"),
        pytest.param(REBOOT, False, "^the connection broke$", id="reboot not sent"),
        pytest.param(REBOOT, True, "the host has not rebooted", id="reboot sent"),
    ],
)
def test_unsent_task_fails_at_once_and_reboot_wait_times_out(
    monkeypatch: pytest.MonkeyPatch, option: str, is_sent: bool, expected_text: str
) -> None:
    """The connection breaks before or after a command is sent.

    An unsent command fails at once. A reboot is expected to break the connection, so the tool waits
    for a new boot ID. That wait times out here, because the ID stays "a".
    """
    monkeypatch.setattr(control, "POLL_INTERVAL_S", 0.01)
    shell = CommandDroppingHost("boot a", is_sent)
    host = Host(shell, stop_command="stop", start_command="start", while_stopped={option: "do it"})
    with pytest.raises(SshError, match=expected_text):
        host.run_while_stopped(option, limit=0.05)


def test_root_command_runs_in_the_login_shell_and_keeps_its_exit_code() -> None:
    shell = FakeShell()
    host = make_host(shell, "source /dev/null && echo 'it  now' && exit 7")  # sh has no source
    host.preflight(JVM)
    finish(host.stop(limit=10))
    environment = {**os.environ, "SHELL": "/bin/bash"}
    completed = subprocess.run(
        ["sh", "-c", shell.sent[-1]], capture_output=True, env=environment, check=False
    )

    assert completed.stdout == b"it  now\n"
    assert completed.returncode == 7


def test_multiline_task_as_root_aborts_at_the_first_failing_line(monkeypatch, tmp_path) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    shell = FakeShell()
    host = Host(
        shell,
        stop_command="stop",
        start_command="start",
        while_stopped={"--while-stopped": "false\necho done"},
    )
    host.preflight(jvm=None)
    host.run_while_stopped("--while-stopped", limit=10)
    completed = subprocess.run(["sh", "-c", shell.sent[-1]], capture_output=True, check=False)
    shutil.rmtree(*tmp_path.iterdir())  # its result

    assert completed.stdout == b""
    assert completed.returncode == 1


def test_blocker_is_checked_when_the_stop_is_sent() -> None:
    """At the last moment, ``find_blocker`` returns a reason not to stop, so nothing is sent."""
    shell = FakeShell()
    stop = make_host(shell).stop(limit=10, find_blocker=lambda: "held up for 600 s")
    with pytest.raises(SshError, match="held up for 600 s") as error:
        finish(stop)

    assert shell.sent == []
    assert not error.value.sent


def test_thread_exhaustion_blocks_a_stop_but_not_a_start_or_query(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The tool cannot create any more threads.

    A query and a start still work without a new thread. A stop needs its own thread, because a
    hanging stop would otherwise delay the start. The tool therefore does not send the stop.
    """

    def fail_thread_start(*_args: object, **_options: object) -> None:
        raise RuntimeError("can't start new thread")

    shell = FakeShell({PROCESS_QUERY: (0, process_response(age_s=503))})
    host = make_host(shell)
    monkeypatch.setattr("kafka_rolling_restart.parallel.threading.Thread", fail_thread_start)
    host.prepare()
    assert host.identify_process(JVM) is not None
    with pytest.raises(SshError, match="was not sent: can't start new thread") as raised:
        finish(host.stop(limit=10))
    assert not raised.value.sent
    finish(host.start(limit=10))
    assert shell.commands_run[-1] == "sudo -n service kafka start"
    assert len(shell.sent) == 1


LOADED_UNIT = "Id kafka.service\nLoadState loaded\n"
HAS_INIT_SCRIPT = "script yes\n"


CANNOT_WORK = "command-cannot-work"
UNIT_NOT_FOUND = "unit-not-found"
UNIT_CANNOT_START = "unit-cannot-start"
# The response `verb N` has grep's exit code: 0 if the init script contains the verb, 1 if not.
START_COMMAND_CASES = (
    ("service kafka strat", LOADED_UNIT, "", CANNOT_WORK),
    ("systemctl strat kafka", LOADED_UNIT, "", CANNOT_WORK),
    ("systemctl stop kafka", LOADED_UNIT, "", CANNOT_WORK),
    ("systemctl try-restart kafka", LOADED_UNIT, "", CANNOT_WORK),  # skips a stopped unit
    ("systemctl restart kafka", LOADED_UNIT, "", ""),
    ("systemctl enable --now kafka", LOADED_UNIT, "", ""),
    ("service kafka start>/dev/null", LOADED_UNIT, "", ""),  # the shell removes the redirection
    ("service kafka strat", f"{LOADED_UNIT}{HAS_INIT_SCRIPT}", "verb 1", CANNOT_WORK),
    ("service kafka start-all", f"{LOADED_UNIT}{HAS_INIT_SCRIPT}", "verb 0", ""),
    ("service kafka start-all", f"{LOADED_UNIT}{HAS_INIT_SCRIPT}", "verb 2", ""),
    ("/etc/init.d/kafka strat", HAS_INIT_SCRIPT, "verb 1", CANNOT_WORK),
    ("service kafka strat", "", "", ""),  # there is no unit or script to check against
    ("service kafka kill", "", "", CANNOT_WORK),  # `kill` never starts a service
    ("/opt/kafka/begin kafka strat", "", "", ""),
    ("systemctl start kafka", "LoadState not-found\n", "", UNIT_NOT_FOUND),
    ("systemctl start kafka", f"LoadState not-found\n{HAS_INIT_SCRIPT}", "", ""),
    ("service kafka start", "service missing\n", "", UNIT_NOT_FOUND),
    ("systemctl start kafka", "service missing\n", "", ""),  # a custom systemctl
    ("systemctl start kafka", f"LoadState masked\n{HAS_INIT_SCRIPT}", "", UNIT_CANNOT_START),
    ("systemctl start kafka", "LoadState bad-setting\n", "", UNIT_CANNOT_START),
)


@pytest.mark.parametrize(
    ("start", "unit_response", "script_response", "expected_code"), START_COMMAND_CASES
)
def test_a_start_command_that_cannot_work_is_found_without_running_it(
    start: str, unit_response: str, script_response: str, expected_code: str
) -> None:
    """The preflight compares the start command with the host's unit and init script.

    ``unit_response`` says whether the unit and the script exist. ``script_response`` says whether
    the script contains the command's verb, such as "start". An empty ``expected_code`` means that
    the preflight accepts the command.
    """
    responses = {query_script("unit", "kafka"): (0, f"{unit_response}end")}
    for verb in ("strat", "start-all"):
        responses[query_script("script_verb", "kafka", verb)] = (0, f"{script_response}\nend")
    for program in ("kill", "sh", start.split()[0]):
        responses[f"sh -c 'command -v {program}'"] = (0, "it is there")
    problems = Host(FakeShell(responses), "kill it", start).preflight(jvm=None).problems
    assert codes_of(problems) == ([expected_code] if expected_code else [])

    # For a masked or invalid unit, the fix is in the unit and not in the option.
    if expected_code != UNIT_CANNOT_START:
        assert all("Correct --start-command" in problem.text for problem in problems)


@pytest.mark.parametrize(
    ("unit_properties", "host_options", "problem_count", "warning_count"),
    [
        ("NeedDaemonReload no", {}, 0, 0),
        ("NeedDaemonReload yes", {}, 1, 0),
        ("NeedDaemonReload yes", {"has_tasks": True}, 0, 1),  # a task may reload the unit
        ("NeedDaemonReload yes", {"while_stopped": {REBOOT: "reboot"}}, 0, 0),
        # systemd always runs the current version of an init script.
        ("NeedDaemonReload yes\nExecStart { path=/etc/init.d/kafka", {}, 0, 0),
    ],
)
def test_unit_that_needs_daemon_reload_is_detected(
    unit_properties: str, host_options: dict[str, Any], problem_count: int, warning_count: int
) -> None:
    responses = {query_script("unit", "kafka"): (0, f"{LOADED_UNIT}{unit_properties}\nend")}
    shell = FakeShell({**responses, "sh -c 'command -v reboot'": (0, "")})

    readiness = Host(shell, "service kafka stop", "service kafka start", **host_options).preflight(
        jvm=None
    )

    assert len(readiness.problems) == problem_count
    assert len(readiness.warnings) == warning_count
    for problem in (*readiness.problems, *readiness.warnings):
        assert problem.code == "unit-not-reloaded"
        assert "`ssh -t n1 sudo systemctl daemon-reload`" in problem.text


@pytest.mark.parametrize(
    ("start", "unit", "is_known"),
    [
        pytest.param("service kafka start", LOADED_UNIT, True, id="unit exists"),
        pytest.param("service kafka start", HAS_INIT_SCRIPT, True, id="init script exists"),
        pytest.param("service kafka start", "", False, id="neither exists"),
        pytest.param("service -x start", LOADED_UNIT, False, id="start names no service"),
        pytest.param(
            "service -x start",
            "LoadState masked\n",
            False,
            id="only the stop names the masked unit",
        ),
    ],
)
def test_a_start_command_is_known_by_its_unit_or_its_script(
    start: str, unit: str, is_known: bool
) -> None:
    """``is_start_known`` is true if the start command names a unit or init script on the host.

    ``unit`` is what the host reports about the service `kafka`. An unknown start command is not a
    preflight problem.
    """
    shell = FakeShell({query_script("unit", "kafka"): (0, f"{unit}end")})
    readiness = Host(shell, "service kafka stop", start).preflight(jvm=None)

    assert readiness.problems == ()
    assert readiness.is_start_known is is_known


@pytest.mark.parametrize(("delay_s", "should_run"), [(0.0, True), (60.0, False)])
def test_stop_that_reaches_the_host_late_is_not_run(
    tmp_path: Path, delay_s: float, should_run: bool
) -> None:
    """A late stop is unsafe, because another broker may have gone down in the meantime.

    Each stop therefore carries a deadline, which the tool calculates from the host's uptime. The
    host drops a stop that is over 10 s late. The test simulates a delay by reporting an uptime that
    is ``delay_s`` too low.
    """
    uptime = float(Path("/proc/uptime").read_text().split()[0])
    stopped_flag = tmp_path / f"late-{delay_s}"
    response = process_response(age_s=503, extra_line=f"uptime {uptime - delay_s} 9.99")
    shell = FakeShell({PROCESS_QUERY: (0, response)})
    host = Host(shell, f"touch {stopped_flag}", "service kafka start")
    host._node.privileges.is_root = True
    host.identify_process(JVM)

    finish(host.stop(limit=10))
    command = shell.sent[-1]
    assert "sudo" not in command
    completed = subprocess.run(["sh", "-c", command], capture_output=True, text=True, check=True)

    assert stopped_flag.exists() is should_run
    reported_late = completed.stdout.strip() != ""
    assert reported_late is not should_run


def test_stop_that_a_slow_sudo_delays_is_not_run(tmp_path: Path) -> None:
    """A stop reaches the host 8 s late, twice. The host drops a stop that is over 10 s late.

    The first time, sudo takes another 4 s, as with a cold LDAP cache, so the stop is dropped. The
    second time, sudo is fast, so the stop runs.
    """
    sudo = tmp_path / "sudo"
    cache_flag = tmp_path / "began"
    sudo.write_text(
        f"#!/bin/sh\n[ -e {cache_flag} ] || sleep 4\ntouch {cache_flag}\nshift\n[ $1 = -l ] || $@\n"
    )
    sudo.chmod(0o755)

    for should_run in (False, True):
        shell = FakeShell()
        stopped_flag = tmp_path / "by-sudo"
        host = Host(shell, f"touch {stopped_flag}", "service kafka start")
        uptime = float(Path("/proc/uptime").read_text().split()[0])
        # The deadline comes from the last uptime read. Backdating it makes the stop 8 s late.
        host._node.queries.uptime = uptime - 8.0, host._control._clock.now()
        finish(host.stop(limit=10))
        environment = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}"}
        subprocess.run(
            ["sh", "-c", shell.sent[-1]], env=environment, capture_output=True, check=True
        )
        assert stopped_flag.exists() is should_run


def test_stop_that_the_host_rejects_as_late_is_treated_as_not_sent() -> None:
    class LateCommandShell(FakeShell):
        def run(self, command: str, limit: float, **options: Any) -> CommandResult:
            # The host prints the name of a late command instead of running it.
            (name,) = re.findall(r": (kafka-rolling-restart-stop-[\w-]+);", command)
            return CommandResult(command, status=0, answer=name, seconds=0.1)

    with pytest.raises(SshError, match="was not run, .* more than 10 s late") as error:
        finish(make_host(LateCommandShell()).stop(limit=10))
    assert not error.value.sent


@pytest.mark.parametrize("verbs", ["stop|task", "start"])
@pytest.mark.parametrize(
    ("response", "expected_codes"),
    [(COMMAND_RUNNING, ["earlier-command-runs"]), (COMMAND_EXITED, []), ("found 2", [])],
    ids=["running", "exited", "check failed"],
)
def test_a_command_that_an_earlier_run_has_left_behind_is_found(
    verbs: str, response: str, expected_codes: list[str]
) -> None:
    """The preflight searches the host for commands that an earlier run sent for this node.

    A stop or task that is still running is a problem, whereas a start is only a warning.
    """
    # Commands are named kafka-rolling-restart-VERB-NODE-SUFFIX. Take the prefix from a real stop.
    earlier_shell = FakeShell()
    finish(make_host(earlier_shell).stop(limit=10))
    (stop_prefix,) = re.findall(r": (kafka-rolling-restart-stop-\w+-)\w+;", earlier_shell.sent[-1])
    query = query_script("command_runs", stop_prefix.replace("stop", f"({verbs})", 1))
    shell = FakeShell({query: (0, f"{response}\nend")})

    readiness = make_host(shell).preflight(jvm=None)

    problems = readiness.warnings if verbs == "start" else readiness.earlier_command_problems
    assert codes_of(problems) == expected_codes


@pytest.mark.parametrize(
    ("unit_properties", "starts_at_boot"),
    [
        ("UnitFileState enabled", True),
        ("UnitFileState enabled-runtime\nWantedBy multi-user.target", False),  # lost at boot
        ("UnitFileState disabled\nWantedBy \nTriggeredBy ", False),
        ("UnitFileState linked", False),
        ("UnitFileState static", False),
        ("UnitFileState static\nWantedBy confluent.target", True),
        ("UnitFileState indirect\nTriggeredBy kafka.timer", True),
        ("UnitFileState generated", False),  # without links in /etc/rc?.d
        ("UnitFileState generated\nWantedBy graphical.target multi-user.target", True),
    ],
)
def test_unit_not_enabled_at_boot_is_reported_before_a_reboot(
    unit_properties: str, starts_at_boot: bool
) -> None:
    """A reboot kills the guard. If the run dies too, only systemd can start the node again.

    So if the run reboots hosts and the unit does not start at boot, the preflight suggests
    `systemctl enable`.
    """
    shell = FakeShell({query_script("unit", "kafka"): (0, f"{LOADED_UNIT}{unit_properties}\nend")})
    for tasks, should_warn in (({}, False), ({REBOOT: "reboot"}, not starts_at_boot)):
        commands = ("service kafka stop", "service kafka start")
        readiness = Host(shell, *commands, while_stopped=tasks).preflight(jvm=None)
        assert ("systemctl enable kafka" in readiness.no_guard_reason) is should_warn, (
            unit_properties
        )


def test_start_script_without_a_unit_is_reported_before_a_reboot() -> None:
    """A reboot kills the guard. The tool also knows no unit that would start the node at boot."""
    readiness = Host(
        FakeShell(), stop_command="stop", start_command="/opt/start.sh", while_stopped={REBOOT: "x"}
    ).preflight(jvm=None)
    assert "it may not start" in readiness.no_guard_reason


@pytest.mark.parametrize(("user", "uid"), [("ops", 1000), ("root", 0)])
@pytest.mark.parametrize(
    "start",
    ["/opt/start-kafka.sh", "docker start kafka", "systemctl start kafka", "service kafka start"],
)
@pytest.mark.parametrize(
    ("logind_settings", "affected_users"),
    [
        ("KillUserProcesses no\nKillExcludeUsers root\n", []),
        ("KillUserProcesses yes\nKillExcludeUsers root\n", ["ops"]),
        ("KillUserProcesses yes\n", ["ops"]),
        ("KillUserProcesses yes\nKillExcludeUsers ops\n", ["root"]),
        ("KillUserProcesses yes\nKillOnlyUsers guest\nKillExcludeUsers root\n", []),
        ("KillUserProcesses no\nKillOnlyUsers guest ops\nKillExcludeUsers root\n", ["ops"]),
    ],
)
def test_broker_that_logout_may_kill_gets_a_warning(
    logind_settings: str, affected_users: list[str], start: str, user: str, uid: int
) -> None:
    """When one of the ``affected_users`` logs out, logind kills all processes of that SSH session.

    The guard always runs in the session. The broker runs there only if a plain script started it.
    """
    shell = FakeShell({query_script("unit", "kafka"): (0, f"{LOADED_UNIT}end")})
    shell.responses[query_script("logind")] = (0, f"{logind_settings}user {user}\nend")
    shell.responses["id -u\n"] = (0, str(uid))

    readiness = Host(shell, "service kafka stop", start).preflight(jvm=None)

    kills_session = user in affected_users
    kills_broker = kills_session and start == "/opt/start-kafka.sh"
    assert codes_of(readiness.warnings) == (["logout-ends-node"] if kills_broker else [])
    assert ("KillUserProcesses" in readiness.no_guard_reason) is kills_session


START_SCRIPT = "/opt/kafka/bin/kafka-server-start.sh -daemon /etc/kafka/server.properties"


@pytest.mark.parametrize(
    ("uid_and_gid", "start", "should_warn"),
    [
        ("1000 1000", START_SCRIPT, True),
        ("1000 1000", f"sudo -Hu kafka bash -lc '{START_SCRIPT}'", False),
        ("1000 1000", f"su kafka -c '{START_SCRIPT}'", False),
        ("1000 1000", f"start-stop-daemon --start --chuid kafka --exec {START_SCRIPT}", False),
        ("1000 1000", "/opt/start-kafka.sh", False),  # the script may switch users itself
        ("0 0", START_SCRIPT, False),
    ],
)
def test_start_that_would_run_the_broker_as_root_gets_a_warning(
    uid_and_gid: str, start: str, should_warn: bool
) -> None:
    """The login is root. ``uid_and_gid`` is the owner of the running broker."""
    settings = {query_script("settings", JVM.pid): (0, f"owner {uid_and_gid}\nend")}
    shell = FakeShell({PROCESS_QUERY: (0, process_response(age_s=503)), **settings})
    readiness = Host(shell, "/opt/stop-kafka.sh", start).preflight(JVM)

    assert codes_of(readiness.warnings) == (["starts-as-root"] if should_warn else [])


@pytest.mark.parametrize(
    ("setting", "file_system", "is_warned"),
    [
        ("log.dirs=/data/a", "xfs", False),
        ("log.dirs=/data/a", "tmpfs", True),
        ("log.dirs=/tmp/kraft-logs", "ext4", True),
        ("log.dirs=/data/a\nset metadata.log.dir=/tmp/meta", "ext4", True),
        ("node.id=1", "ext4", True),  # Kafka's default is under /tmp
    ],
)
def test_a_reboot_that_may_delete_the_data_gets_a_warning(setting, file_system, is_warned):
    responses = {
        PROCESS_QUERY: (0, process_response(age_s=503)),
        query_script("settings", 77): (0, f"set {setting}\nend"),
        query_script("file_systems", "", "/data/a"): (0, f"type {file_system} /data/a\nend"),
    }
    for tasks, should_warn in (({REBOOT: "reboot"}, is_warned), ({}, False)):
        host = Host(
            FakeShell(responses), stop_command="stop", start_command="start", while_stopped=tasks
        )
        warning_codes = [warning.code for warning in host.preflight(JVM).warnings]
        assert warning_codes == (["reboot-loses-data"] if should_warn else [])


FAKE_SYSTEMCTL = """#!/bin/sh
case $* in
    *-p\\ Wants*) echo Wants=exporter.service ;;
    *-p\\ BoundBy*) printf 'RequiredBy=connect.service off.service\\nBoundBy=exporter.service\\n' ;;
    is-active*off.service) exit 3 ;;
esac
"""


def test_dependent_unit_that_would_stay_down_gets_a_warning(tmp_path):
    """Three units depend on Kafka in `FAKE_SYSTEMCTL`, but only connect.service would stay down.

    off.service is already inactive, and starting Kafka also starts exporter.service.
    """
    (tmp_path / "systemctl").write_text(FAKE_SYSTEMCTL)
    (tmp_path / "systemctl").chmod(0o755)
    script = query_script("unit", "kafka")
    env = {"PATH": str(tmp_path)}
    output = subprocess.run("/bin/sh", input=script, env=env, capture_output=True, text=True).stdout
    (warning,) = make_host(FakeShell({script: (0, output)})).preflight(jvm=None).warnings

    assert warning.code == "stop-ends-dependent-unit"
    assert "also stops connect.service (Requires=" in warning.text
    assert warning.is_urgent
