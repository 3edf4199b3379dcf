import os
import re
import subprocess
import threading
import time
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
from kafka_rolling_restart.settings.secret import Secret
from tests.support.fakes.shell import IN_ENGLISH, FakeShell, finish

JVM = Jvm(start_ms=0, uptime_ms=500_000, pid=77)
LOOK = query_script("process", 77)


def shown(age_s: int | None, state: str = "S", name: str = "java", *, more: str = "") -> str:
    """Return what a host says of the process 77; with no age, it is not there."""
    numbers, rest = "1 1 1 0 -1 0 0 0 0 0 0 0 0 0 20 0 1 0", "9 9 1 1 1 0 0 0 0"
    us = f"self 9001 (sh) S {numbers} 500000000 {rest}"
    told = ["clock 1764036000", us, "boot 5f2c7a1e", "ticks 100", f"init 1 (systemd) S {numbers} 3"]
    if age_s is not None:
        told.append(f"stat 77 ({name}) {state} {numbers} {500_000_000 - 100 * age_s} {rest}")
    return "\n".join([more, *told, "end", more])


def host(shell: FakeShell, stop: str = "service kafka stop") -> Host:
    return Host(shell, stop, "service kafka start")


def test_process_is_visible_only_if_it_is_a_live_java_of_matching_age() -> None:
    for answer, visible in (
        (shown(503), True),
        (shown(530), True),  # metrics of many partitions take long
        (shown(531), False),
        (shown(503, more="sh: warning: setlocale"), True),
        (shown(503, "Z"), False),  # it has ended, and only its parent has not looked
        (shown(90000), False),  # another process with this pid
        (shown(503, name="systemd-journal"), False),  # the pid is a container's
        (shown(None), False),
        ("BusyBox v1.36", False),
        (None, False),
    ):
        shell = FakeShell({LOOK: (127, "") if answer is None else (0, answer)})
        broker_host = host(shell)
        found = broker_host.preflight(JVM)
        assert (query_script("settings", 77) in shell.commands_run) is visible
        assert found.is_process_visible is visible is broker_host.sees_process, answer
        assert found.problems == ()


def test_preflight_detects_a_broken_configuration_and_changed_files() -> None:
    rejection = "check_broken Invalid value x for configuration y: z"
    answers = {
        LOOK: (0, shown(503)),
        query_script("configuration", 77, "", "service", "kafka"): (
            0,
            f"check_begun\n{rejection}\ncheck_finished\nmark 1\nend",
        ),
        query_script("changes", 77, "/etc/x"): (0, shown(503, more="newest 1764035999 /etc/x")),
    }
    commands = ("service kafka stop", "service kafka start")
    for has_tasks in (False, True):  # a task may correct it
        node = Host(FakeShell(answers), *commands, paths=["/etc/x"], has_tasks=has_tasks)
        found = node.preflight(JVM)
        assert found.change == FileChange("/etc/x", is_newer=True)
        assert [one.code for one in found.problems] == ["configuration-broken"] * (not has_tasks)
        assert [one.code for one in found.warnings] == ["configuration-broken"] * has_tasks
        assert not found.unchecked
        assert bool(node.read_configuration(JVM).broken) is not has_tasks
    assert node.preflight(None).change is None
    silent = host(FakeShell({LOOK: (0, shown(503))}))
    assert "inconclusive" in silent.preflight(JVM).unchecked[0].reason


def test_stray_directory_is_an_urgent_warning() -> None:
    response = "check_begun\ncheck_stray_dir /data/orders-0.bak\ncheck_finished\nend"
    query = query_script("configuration", 77, "", "service", "kafka")
    shell = FakeShell({LOOK: (0, shown(503)), query: (0, response)})
    readiness = Host(shell, "service kafka stop", "service kafka start").preflight(JVM)
    (warning,) = readiness.warnings
    assert warning.is_urgent and "/data/orders-0.bak" in warning.text
    assert not readiness.problems


UNREAD = shown(None).replace("\nend", "\nunread 77\nend")


def test_incomplete_process_response_is_an_error() -> None:
    cut_off = "\n".join(shown(503).splitlines()[:-2])
    for answer in ((127, "sh: not found"), (0, ""), (0, cut_off), (0, UNREAD)):
        with pytest.raises(SshError, match="/proc/77/stat"):
            host(FakeShell({LOOK: answer})).identify_process(JVM)
    # but Linux's hidepid=1, which hides init, too, shows that it is there, and not what it is
    hidden = "\n".join(one for one in UNREAD.splitlines() if not one.startswith("init"))
    assert host(FakeShell({LOOK: (0, hidden)})).identify_process(JVM) is None


def test_process_that_execs_java_late_is_still_identified() -> None:
    for pid, age_s, is_found in ((77, 560, True), (78, 560, False), (77, 400, False)):
        other = Jvm(start_ms=0, uptime_ms=age_s * 1000, pid=pid)
        its_host = host(FakeShell({LOOK: (0, shown(age_s))}))
        found = HostProcess(Presence.PRESENT, jvm=other)
        its_host._prober.find_process = lambda found=found: found  # type: ignore[method-assign]
        assert its_host.identify_process(JVM) == (other if is_found else None)


def test_container_pid_1_is_not_looked_up_on_the_host() -> None:
    shell = FakeShell()
    assert not host(shell).preflight(Jvm(start_ms=0, uptime_ms=500_000, pid=1)).is_process_visible
    assert query_script("process", 1) not in shell.commands_run


def test_failed_ssh_login_is_a_preflight_problem() -> None:
    (problem,) = host(FakeShell(refuses=True)).preflight(JVM).problems
    assert problem.code == "ssh-unreachable"


def test_login_shell_that_exits_silently_is_reported_with_its_exit_code() -> None:
    (problem,) = host(FakeShell({"id -u\n": (1, "")})).preflight(JVM).problems
    assert "exited with code 1. Check the user's login shell" in problem.text


def test_start_waiting_for_its_login_is_treated_as_running() -> None:
    may_log_in = threading.Event()

    class Slow(FakeShell):
        def run(self, command: str, limit: float, **how: Any) -> CommandResult:
            if "-start-" in command and not how.get("script"):
                may_log_in.wait(20)
            return super().run(command, limit, **how)

    shell = Slow({"service kafka start": (0, "")})
    broker_host = host(shell)
    started = broker_host.start(10)
    assert started.still_runs() and broker_host.start_command_may_run() and not shell.sent
    may_log_in.set()
    finish(started)
    assert len(shell.sent) == 1


def test_shell_startup_output_without_a_newline_hides_no_response() -> None:
    line = f"printf title; printf title >&2; {PRINT_BEGIN}echo 0; echo no >&2"
    done = subprocess.run(["sh", "-c", line], capture_output=True, check=True)
    assert [_own_lines(done.stdout), _own_lines(done.stderr)] == ["0", "no"]


def test_root_needs_no_sudo_and_no_password() -> None:
    shell = FakeShell()
    broker_host = Host(shell, "service kafka stop", "service kafka start", PASSWORD)
    broker_host.preflight(JVM)
    finish(broker_host.stop(10))
    assert shell.commands_run[-1] == "service kafka stop"
    assert broker_host.start_by_hand == "ssh n1 'service kafka start'"
    assert set(shell.secrets.values()) == {None}


def test_manual_status_command_is_derived_from_the_node_commands() -> None:
    shell: Any = FakeShell()
    for stop, start, log, line in (
        ("stop", "service kafka start", "", "service kafka status"),
        ("stop", "systemctl start kafka", "", "systemctl status kafka"),
        ("service kafka stop", "service kafak start", "", "service kafka status"),
        ("stop", "/opt/start-kafka.sh", "", "pgrep -af kafka.Kafka"),
        ("stop", "service kafka start", "tail /log", "tail /log"),
    ):
        assert Host(shell, stop, start, log_command=log).status_by_hand == f"ssh n1 '{line}'"


def test_non_root_user_runs_the_whole_command_under_sudo() -> None:
    shell = FakeShell({"id -u\n": (0, "1000")})
    broker_host = host(shell, "service kafka stop && sleep 1")
    assert len(broker_host.preflight(JVM).problems) == 2
    finish(broker_host.stop(10))
    assert shell.commands_run[-1] == "sudo -n sh -c 'service kafka stop && sleep 1'"
    finish(broker_host.start(10))
    assert shell.commands_run[-1] == "sudo -n service kafka start"


NOISE = "sudo: unable to resolve host vm: Name or service not known"
MISREAD = """/etc/sudoers:1:10: unknown setting: 'requiretty'
Defaults requiretty
         ^~~~~~~~~~"""
PASSWORD = Secret("hunter2")
ASKS = "sudo -k -S -p ''"
ENTRY = "Sudoers entry:\n RunAsUsers: root\n Commands:\n ALL\n"
FREE = "Sudoers entry:\n RunAsUsers: root\n Options: !authenticate\n Commands:\n "
FREE_STOP = f"{ENTRY}{FREE}/usr/sbin/service kafka stop\n"
ALL_FREE = f"{FREE}/usr/sbin/service kafka st*\n"


def host_with_sudo(
    listing: str = FREE_STOP, password: Secret | None = None, **answers: tuple[int, str]
) -> FakeShell:
    """Return a host where sudo allows both commands, and lists this; ``answers`` are others: to the
    first check (k), to the password (v), and whether a command is allowed."""
    sudo = "sudo -n" if password is None else ASKS
    start = f"{sudo} -l service kafka start"
    others = {"k": "sudo -n -k -v", "v": f"{ASKS} -v", "start": start}
    return FakeShell(
        {
            "id -u\n": (0, "1000"),
            f"{ASKS} -v": (0, ""),
            f"{sudo} -l service kafka stop": (0, "/usr/sbin/service kafka stop", NOISE),
            start: (0, "/usr/sbin/service kafka start", NOISE),
            f"{sudo} -ll": (0, listing, NOISE),
            **{others[name]: told for name, told in answers.items()},
        }
    )


NO_SUDO = {"k": (127, "env: 'sudo': No such file or directory")}
NO_TTY = {"k": (1, "sudo: sorry, you must have a tty to run sudo")}
# what sudo says where it refuses the start command: the code, and what is said of it
REFUSALS = {
    **dict.fromkeys(("", NOISE, f"{NOISE}\n", MISREAD), ("allowed", "in sudoers, or miss")),
    f"{NOISE}\nsudo: a password is required": (
        "allowed",
        "`sudo -n service kafka start`: sudo: a password is required. Allow it",
    ),
    "sudo: service: command not found": ("found", "Check --start-command"),
    "sudo: 'service': command not found": ("found", "Check --start-command"),
}


SUDOERS: tuple[tuple[Secret | None, str, Any, list[str], str], ...] = (
    (None, ALL_FREE, {}, [], ""),
    (None, ENTRY, {"k": (0, "")}, [], ""),
    (None, FREE_STOP, {}, ["sudo-asks-password"], "`sudo -n service kafka start` is allowed"),
    (PASSWORD, FREE_STOP, {}, [], ""),
    (None, ENTRY, NO_SUDO, ["command-not-found"], "`sudo` is not installed"),
    (PASSWORD, ENTRY, {"v": (1, "Sorry, try again.")}, ["sudo-password-refused"], "Sorry, try"),
    (PASSWORD, ENTRY, {"v": (1, "")}, ["sudo-password-refused"], "no reason given"),
    (None, ENTRY, NO_TTY, ["sudo-needs-terminal"], "!requiretty"),
    (PASSWORD, ENTRY, NO_TTY, ["sudo-needs-terminal"], "!requiretty"),
    *(
        (None, ALL_FREE, {"start": (1, said)}, [f"command-not-{code}"], told)
        for said, (code, told) in REFUSALS.items()
    ),
    # a password that sudo does not ask for would be the first line of a command's own input
    *(
        (password, f"{ENTRY}{FREE}{last}\n", {}, ["sudo-listing-unclear"] * 2, "sudo -ll`")
        for last in ("^/usr/sbin/service .*$", "sha224:00 /usr/sbin/service")
        for password in (None, PASSWORD)
    ),
)


def test_missing_sudo_permission_is_a_preflight_problem() -> None:
    for password, listing, answers, codes, told in SUDOERS:
        password = password and Secret(password.reveal())  # which no other host has refused
        shell = host_with_sudo(listing, password, **answers)
        broker_host = Host(shell, "service kafka stop", "service kafka start", password)
        problems = broker_host.preflight(JVM).problems
        assert [one.code for one in problems] == codes, (password, listing, answers)
        assert all(told in one.text and "resolve" not in one.text for one in problems)
        if codes:
            finish(broker_host.stop(10))
            assert shell.secrets[shell.commands_run[-1]] is None


def test_sudo_denial_quotes_the_command_that_was_checked() -> None:
    for command, asked in (
        ("apt-get update && apt-get -y upgrade", "sh -c 'apt-get update && apt-get -y upgrade'"),
        ("apt-get update\napt-get -y upgrade", "sh -ec 'apt-get update\napt-get -y upgrade'"),
        ("apt-get install kafka=4.1.1", "apt-get install kafka=4.1.1"),
    ):
        shell = host_with_sudo(ALL_FREE)
        commands = ("service kafka stop", "service kafka start")
        broker_host = Host(shell, *commands, while_stopped={"--while-stopped": command})
        (problem,) = broker_host.preflight(JVM).problems
        assert problem.code == "command-not-allowed" and f"sudo -n -l {asked}" in shell.commands_run
        assert f"`sudo -n {asked}`" in problem.text
        assert ("script" in problem.text) is (asked != command)


def test_rejected_sudo_password_is_not_sent_to_other_hosts() -> None:
    password, wrong = Secret("hunter3"), {"v": (1, "Sorry, try again.")}
    for refused, told in (([f"{ASKS} -v"], "Sorry"), ([], "already rejected it for `ssh n1`")):
        shell = host_with_sudo(ENTRY, password, **wrong)
        found = Host(shell, "service kafka stop", "service kafka start", password).preflight(JVM)
        assert [command for command, secret in shell.secrets.items() if secret] == refused
        assert [told in problem.text for problem in found.problems] == [True]


def test_command_problem_names_its_option() -> None:
    node = Broker(101, "n1", is_broker=False, is_controller=True)
    unknown = {query_script("unit", "kafka-contoller"): (0, "LoadState not-found\nend")}
    commands = ("systemctl stop kafka", "systemctl start kafka-contoller")
    tasks = {"--while-stopped": "yum -y update"}
    shell = FakeShell(unknown)
    found = Host(shell, *commands, node=node, while_stopped=tasks).preflight(None).problems
    told = "\n".join(problem.text for problem in found)
    assert "Correct --controller-start-command" in told
    assert "Check --controller-stop-command" in told
    assert "'yum' not found in the SSH session's PATH. Check --while-stopped" in told


def test_sudo_password_goes_to_stdin_and_never_into_a_command_line() -> None:
    shell = host_with_sudo(FREE_STOP, PASSWORD)
    broker_host = Host(shell, "service kafka stop", "service kafka start", PASSWORD)
    assert broker_host.preflight(JVM).problems == ()
    finish(broker_host.stop(10))
    finish(broker_host.start(10))
    stop, start = shell.commands_run[-2:]
    assert (stop, shell.secrets[stop]) == ("sudo -n service kafka stop", None)
    assert (start, shell.secrets[start]) == (f"{ASKS} service kafka start", PASSWORD)
    assert broker_host.start_by_hand == "ssh -t n1 'sudo service kafka start'"
    assert "requires a password" in broker_host.preflight(JVM).no_guard_reason
    assert not any("hunter2" in line for line in [*shell.commands_run, broker_host.start_by_hand])
    script = Host(shell, "service kafka stop", "/opt/start.sh -daemon", PASSWORD)
    script._node.privileges._with_password.add("/opt/start.sh -daemon")
    assert script.start_by_hand == "ssh -t n1 'sudo /opt/start.sh -daemon; sleep 1'"
    # its reasons are translated
    questions = [line for line in shell.queries if " sudo -" in line and "answer" not in line]
    assert questions and all(line.startswith(IN_ENGLISH) for line in questions)


def test_sudo_is_not_tried_without_the_password_before_a_stop_that_needs_it() -> None:
    for listing, is_tried in ((FREE_STOP, True), (ENTRY, False)):
        shell = host_with_sudo(listing, PASSWORD)
        shell.responses[LOOK] = (0, shown(503, more="uptime 5000.00 9.99"))
        broker_host = Host(shell, "service kafka stop", "service kafka start", PASSWORD)
        assert broker_host.preflight(JVM).problems == ()
        finish(broker_host.stop(10))
        assert ("sudo -n -l service kafka stop" in shell.sent[-1]) is is_tried


def test_only_queries_are_repeatable_and_a_stop_never_logs_in() -> None:
    shell = FakeShell({LOOK: (0, shown(503))})
    broker_host = host(shell)
    broker_host.prepare()
    assert shell.open == 2  # connections, for the stop and the start
    jvm = broker_host.identify_process(JVM)
    assert jvm is not None and broker_host.observe_process(jvm).is_present
    finish(broker_host.stop(1))
    finish(broker_host.start(1))
    assert shell.queries == [LOOK, LOOK]
    assert shell.without_login == ["sudo -n service kafka stop"]


def test_guard_is_armed_with_the_pid_to_be_stopped() -> None:
    said: list[str] = []

    class Talking(FakeShell):
        def talk(self, command: str, script: str) -> Any:
            return self

        def say(self, line: str) -> None:
            said.append(line)

        def prints(self, *_answer: object) -> bool:
            return True

    broker_host = host(Talking())
    broker_host.prepare()
    for jvm in (JVM, None):
        assert broker_host.arm_guard(jvm, 900) == ""
    assert said == ["watch 77 900", "watch 0 900"]


def test_running_command_is_tracked_by_a_unique_name() -> None:
    shell = FakeShell()
    broker_host = host(shell)
    broker_host.preflight(JVM)
    stop = broker_host.stop(10)
    finish(stop)
    name = shell.sent[-1].split()[3].removesuffix(";")
    assert name.startswith("kafka-rolling-restart-stop-")
    assert shell.sent[-1] == f"sh -c ': {name}; service kafka stop; exit $?'"
    asked = query_script("command_runs", name)
    for output, runs in (("found 0\nend", True), ("found 1\nend\n", False)):
        shell.responses[asked] = (0, output)
        assert stop.still_runs() is runs
    for output in ("found 2\nend", "", "found 0"):
        shell.responses[asked] = (0, output)
        with pytest.raises(SshError) as failure:
            stop.still_runs()
        assert failure.value.code == "process-check-failed"
    finish(broker_host.stop(10))
    assert name not in shell.sent[-1]


class Losing(FakeShell):
    """A host that gives one answer to all questions, and to which each command is lost."""

    def __init__(self, answer: str, is_sent: bool = True) -> None:
        super().__init__()
        self._answer, self._is_sent = answer, is_sent

    def run(self, command: str, limit: float, **how: Any) -> CommandResult:
        if how.get("is_query"):
            return CommandResult(command, 0, f"{self._answer}\nend", 0.0)
        if self._is_sent:
            how["find_blocker"]()
        raise SshError("the connection broke", sent=self._is_sent)


def test_start_command_is_treated_as_running_until_its_exit_is_known() -> None:
    """While it may, the node gets no other one."""
    for shell, may_run in (
        (FakeShell(), False),
        (Losing("found 0", is_sent=False), False),
        (Losing("found 0"), True),
        (Losing("found 1"), False),
        (Losing("found 127"), True),
    ):
        broker_host = host(shell)
        assert not broker_host.start_command_may_run()
        started = broker_host.start(10)
        while not started.ended:
            time.sleep(0.001)
        assert broker_host.start_command_may_run() is may_run, vars(shell)


def test_unsent_task_fails_at_once_and_reboot_wait_times_out(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(control, "POLL_INTERVAL_S", 0.01)
    for option, is_sent, told in (
        ("--while-stopped", False, "^the connection broke$"),
        (REBOOT, False, "^the connection broke$"),
        (REBOOT, True, "the host has not rebooted"),
    ):
        shell = Losing("boot a", is_sent)
        node = Host(shell, "stop", "start", while_stopped={option: "do it"})
        with pytest.raises(SshError, match=told):
            node.run_while_stopped(option, 0.05)


def test_root_command_runs_in_the_login_shell_and_keeps_its_exit_code() -> None:
    shell = FakeShell()
    broker_host = host(shell, "source /dev/null && echo 'it  now' && exit 7")  # sh has no source
    broker_host.preflight(JVM)
    finish(broker_host.stop(10))
    login = {**os.environ, "SHELL": "/bin/bash"}
    done = subprocess.run(["sh", "-c", shell.sent[-1]], capture_output=True, env=login, check=False)
    assert (done.stdout, done.returncode) == (b"it  now\n", 7)


def test_multiline_task_as_root_aborts_at_the_first_failing_line() -> None:
    shell = FakeShell()
    node = Host(shell, "stop", "start", while_stopped={"--while-stopped": "false\necho done"})
    node.preflight(None)
    node.run_while_stopped("--while-stopped", 10)
    done = subprocess.run(["sh", "-c", shell.sent[-1]], capture_output=True, check=False)
    assert (done.stdout, done.returncode) == (b"", 1)


def test_blocker_is_checked_when_the_stop_is_sent() -> None:
    shell = FakeShell()
    stop = host(shell).stop(10, lambda: "held up for 600 s")
    with pytest.raises(SshError, match="held up for 600 s") as error:
        finish(stop)
    assert shell.sent == [] and not error.value.sent


def test_thread_exhaustion_blocks_a_stop_but_not_a_start_or_query(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def no_more(*_args: object, **_options: object) -> None:
        raise RuntimeError("can't start new thread")

    shell = FakeShell({LOOK: (0, shown(503))})
    broker_host = host(shell)
    monkeypatch.setattr("kafka_rolling_restart.parallel.threading.Thread", no_more)
    broker_host.prepare()
    assert broker_host.identify_process(JVM) is not None
    with pytest.raises(SshError, match="was not sent: can't start new thread") as raised:
        finish(broker_host.stop(10))
    assert not raised.value.sent
    finish(broker_host.start(10))
    assert shell.commands_run[-1] == "sudo -n service kafka start" and len(shell.sent) == 1


LOADED = "Id kafka.service\nLoadState loaded\n"
SCRIPT = "script yes\n"


WRONG, MISSING, BROKEN = "command-cannot-work", "unit-not-found", "unit-cannot-start"
# a start command, what the host says of its unit, and of a word for its script: the code
STARTS = (
    ("service kafka strat", LOADED, "", WRONG),
    ("systemctl strat kafka", LOADED, "", WRONG),
    ("systemctl stop kafka", LOADED, "", WRONG),
    ("systemctl try-restart kafka", LOADED, "", WRONG),  # not one that is stopped
    ("systemctl restart kafka", LOADED, "", ""),
    ("systemctl enable --now kafka", LOADED, "", ""),
    ("service kafka start>/dev/null", LOADED, "", ""),  # the shell makes a verb of it
    ("service kafka strat", f"{LOADED}{SCRIPT}", "verb 1", WRONG),
    ("service kafka start-all", f"{LOADED}{SCRIPT}", "verb 0", ""),
    ("service kafka start-all", f"{LOADED}{SCRIPT}", "verb 2", ""),
    ("/etc/init.d/kafka strat", SCRIPT, "verb 1", WRONG),
    ("service kafka strat", "", "", ""),  # neither systemd nor a script tells
    ("service kafka kill", "", "", WRONG),  # the opposite, whoever is asked
    ("/opt/kafka/begin kafka strat", "", "", ""),
    ("systemctl start kafka", "LoadState not-found\n", "", MISSING),
    ("systemctl start kafka", f"LoadState not-found\n{SCRIPT}", "", ""),
    ("service kafka start", "service missing\n", "", MISSING),
    ("systemctl start kafka", "service missing\n", "", ""),  # a systemctl of the user's own
    ("systemctl start kafka", f"LoadState masked\n{SCRIPT}", "", BROKEN),
    ("systemctl start kafka", "LoadState bad-setting\n", "", BROKEN),
)


def test_a_start_command_that_cannot_work_is_found_without_running_it() -> None:
    for start, unit, script, code in STARTS:
        answers = {query_script("unit", "kafka"): (0, f"{unit}end")}
        for verb in ("strat", "start-all"):
            answers[query_script("script_verb", "kafka", verb)] = (0, f"{script}\nend")
        for program in ("kill", "sh", start.split()[0]):
            answers[f"sh -c 'command -v {program}'"] = (0, "it is there")
        problems = Host(FakeShell(answers), "kill it", start).preflight(None).problems
        assert [one.code for one in problems] == ([code] if code else []), (start, unit, script)
        assert all("Correct --start-command" in one.text for one in problems if code != BROKEN)


def test_unit_that_needs_daemon_reload_is_detected() -> None:
    old, script = "NeedDaemonReload yes", "ExecStart { path=/etc/init.d/kafka"
    cases: tuple[tuple[str, dict[str, Any], tuple[int, int]], ...] = (
        ("NeedDaemonReload no", {}, (0, 0)),
        (old, {}, (1, 0)),
        (old, {"has_tasks": True}, (0, 1)),  # a task may reload it
        (old, {"while_stopped": {REBOOT: "reboot"}}, (0, 0)),
        (f"{old}\n{script}", {}, (0, 0)),  # which is run as it is now
    )
    for said, tasks, found in cases:
        answers = {query_script("unit", "kafka"): (0, f"{LOADED}{said}\nend")}
        shell = FakeShell({**answers, "sh -c 'command -v reboot'": (0, "")})
        ready = Host(shell, "service kafka stop", "service kafka start", **tasks).preflight(None)
        assert (len(ready.problems), len(ready.warnings)) == found, (said, tasks)
        for problem in (*ready.problems, *ready.warnings):
            assert problem.code == "unit-not-reloaded"
            assert "`ssh -t n1 sudo systemctl daemon-reload`" in problem.text


def test_a_start_command_is_known_by_its_unit_or_its_script() -> None:
    for start, unit, is_known in (
        ("service kafka start", LOADED, True),
        ("service kafka start", SCRIPT, True),
        ("service kafka start", "", False),
        ("service -x start", LOADED, False),
        ("service -x start", "LoadState masked\n", False),  # it can be stopped all the same
    ):
        shell = FakeShell({query_script("unit", "kafka"): (0, f"{unit}end")})
        ready = Host(shell, "service kafka stop", start).preflight(None)
        assert ready.problems == () and ready.is_start_known is is_known, (start, unit)


def test_stop_that_reaches_the_host_late_is_not_run(tmp_path: Path) -> None:
    """Another broker may be down by then."""
    uptime = float(Path("/proc/uptime").read_text().split()[0])
    for late_s in (0.0, 60.0):
        file, was_up = tmp_path / f"late-{late_s}", f"uptime {uptime - late_s} 9.99"
        shell = FakeShell({LOOK: (0, shown(503, more=was_up))})
        its_host = Host(shell, f"touch {file}", "service kafka start")
        its_host._node.privileges.is_root = True
        its_host.identify_process(JVM)
        finish(its_host.stop(10))
        assert "sudo" not in shell.sent[-1]
        line = ["sh", "-c", shell.sent[-1]]
        answer = subprocess.run(line, capture_output=True, text=True, check=True).stdout.strip()
        assert file.exists() is (answer == "") is (late_s == 0.0)

    # sudo behind LDAP; the next time, it knows us
    sudo, began = tmp_path / "sudo", tmp_path / "began"
    sudo.write_text(
        f"#!/bin/sh\n[ -e {began} ] || sleep 4\ntouch {began}\nshift\n[ $1 = -l ] || $@\n"
    )
    sudo.chmod(0o755)
    for is_done in (False, True):
        shell, file = FakeShell(), tmp_path / "by-sudo"
        its_host = Host(shell, f"touch {file}", "service kafka start")
        uptime = float(Path("/proc/uptime").read_text().split()[0])
        its_host._node.queries.uptime = uptime - 8.0, its_host._control._clock.now()
        finish(its_host.stop(10))
        path = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}"}
        subprocess.run(["sh", "-c", shell.sent[-1]], env=path, capture_output=True, check=True)
        assert file.exists() is is_done

    class Late(FakeShell):
        def run(self, command: str, limit: float, **how: Any) -> CommandResult:
            (name,) = re.findall(r": (kafka-rolling-restart-stop-[\w-]+);", command)
            return CommandResult(command, 0, name, 0.1)

    with pytest.raises(SshError, match="was not run, .* more than 10 s late") as error:
        finish(host(Late()).stop(10))
    assert not error.value.sent


def test_a_command_that_an_earlier_run_has_left_behind_is_found() -> None:
    shell = FakeShell()
    finish(host(shell).stop(10))
    (name,) = re.findall(r": (kafka-rolling-restart-stop-\w+-)\w+;", shell.sent[-1])
    for found, is_told in (("0", True), ("1", False), ("2", False)):
        for verbs in ("stop|task", "start"):
            asked = query_script("command_runs", name.replace("stop", f"({verbs})", 1))
            ready = host(FakeShell({asked: (0, f"found {found}\nend")})).preflight(None)
            told = ready.warnings if verbs == "start" else ready.earlier_command_problems
            assert [one.code for one in told] == ["earlier-command-runs"] * is_told


def test_the_plan_warns_about_the_guard_of_an_earlier_version() -> None:
    asked = query_script("command_runs", "kafka-rolling-restart-guard-[0-9a-f]")
    for status, codes in ("0", ["earlier-command-runs"]), ("1", []):
        ready = host(FakeShell({asked: (0, f"found {status}\nend")})).preflight(None)
        assert [warning.code for warning in ready.warnings] == codes


def test_unit_not_enabled_at_boot_is_reported_before_a_reboot() -> None:
    """If the run dies meanwhile, nothing else starts it."""
    for said, is_started in (
        ("UnitFileState enabled", True),
        ("UnitFileState enabled-runtime\nWantedBy multi-user.target", False),  # until it boots
        ("UnitFileState disabled\nWantedBy \nTriggeredBy ", False),
        ("UnitFileState linked", False),
        ("UnitFileState static", False),
        ("UnitFileState static\nWantedBy confluent.target", True),
        ("UnitFileState indirect\nTriggeredBy kafka.timer", True),
        ("UnitFileState generated", False),  # without links in /etc/rc?.d
        ("UnitFileState generated\nWantedBy graphical.target multi-user.target", True),
    ):
        shell = FakeShell({query_script("unit", "kafka"): (0, f"{LOADED}{said}\nend")})
        for tasks, is_told in (({}, False), ({REBOOT: "reboot"}, not is_started)):
            commands = ("service kafka stop", "service kafka start")
            ready = Host(shell, *commands, while_stopped=tasks).preflight(None)
            assert ("systemctl enable kafka" in ready.no_guard_reason) is is_told, said
    ready = Host(FakeShell(), "stop", "/opt/start.sh", while_stopped={REBOOT: "x"}).preflight(None)
    assert "it may not start" in ready.no_guard_reason


def test_broker_that_logout_may_kill_gets_a_warning() -> None:
    kills, excludes_root = "KillUserProcesses yes\n", "KillExcludeUsers root\n"
    for said, users in (
        (f"KillUserProcesses no\n{excludes_root}", []),
        (f"{kills}{excludes_root}", ["ops"]),
        (kills, ["ops"]),
        (f"{kills}KillExcludeUsers ops\n", ["root"]),
        (f"{kills}KillOnlyUsers guest\n{excludes_root}", []),
        (f"KillUserProcesses no\nKillOnlyUsers guest ops\n{excludes_root}", ["ops"]),
    ):
        for user, number in (("ops", 1000), ("root", 0)):
            shell = FakeShell({query_script("unit", "kafka"): (0, f"{LOADED}end")})
            shell.responses[query_script("logind")] = (0, f"{said}user {user}\nend")
            shell.responses["id -u\n"] = (0, str(number))
            by_units = ("systemctl start kafka", "service kafka start")
            for start in ("/opt/start-kafka.sh", "docker start kafka", *by_units):
                ready = Host(shell, "service kafka stop", start).preflight(None)
                is_told = user in users and start == "/opt/start-kafka.sh"
                assert [one.code for one in ready.warnings] == ["logout-ends-node"] * is_told
                assert ("KillUserProcesses" in ready.no_guard_reason) is (user in users), (
                    said,
                    user,
                )


def test_start_that_would_run_the_broker_as_root_gets_a_warning() -> None:
    script = "/opt/kafka/bin/kafka-server-start.sh -daemon /etc/kafka/server.properties"
    for user, start, is_told in (
        ("1000 1000", script, True),
        ("1000 1000", f"sudo -Hu kafka bash -lc '{script}'", False),
        ("1000 1000", f"su kafka -c '{script}'", False),
        ("1000 1000", f"start-stop-daemon --start --chuid kafka --exec {script}", False),
        ("1000 1000", "/opt/start-kafka.sh", False),  # nobody knows
        ("0 0", script, False),
    ):
        settings = {query_script("settings", JVM.pid): (0, f"owner {user}\nend")}
        shell = FakeShell({LOOK: (0, shown(503)), **settings})
        ready = Host(shell, "/opt/stop-kafka.sh", start).preflight(JVM)
        assert [one.code for one in ready.warnings] == ["starts-as-root"] * is_told, (user, start)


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
def test_a_reboot_that_may_delete_the_data_is_warned_of(setting, file_system, is_warned):
    answers = {
        LOOK: (0, shown(503)),
        query_script("settings", 77): (0, f"set {setting}\nend"),
        query_script("file_systems", "", "/data/a"): (0, f"type {file_system} /data/a\nend"),
    }
    for tasks, expected in (({REBOOT: "reboot"}, is_warned), ({}, False)):
        node = Host(FakeShell(answers), "stop", "start", while_stopped=tasks)
        codes = [warning.code for warning in node.preflight(JVM).warnings]
        assert codes == ["reboot-loses-data"] * expected


SYSTEMCTL = """#!/bin/sh
case $* in
    *-p\\ Wants*) echo Wants=exporter.service ;;
    *-p\\ BoundBy*) printf 'RequiredBy=connect.service off.service\\nBoundBy=exporter.service\\n' ;;
    is-active*off.service) exit 3 ;;
esac
"""


def test_dependent_unit_that_would_stay_down_gets_a_warning(tmp_path):
    (tmp_path / "systemctl").write_text(SYSTEMCTL)
    (tmp_path / "systemctl").chmod(0o755)
    script, env = query_script("unit", "kafka"), {"PATH": str(tmp_path)}
    output = subprocess.run("/bin/sh", input=script, env=env, capture_output=True, text=True).stdout
    (warning,) = host(FakeShell({script: (0, output)})).preflight(None).warnings
    assert warning.code == "stop-ends-dependent-unit"
    assert "also stops connect.service (Requires=" in warning.text
