"""Run the tool as a process. Its exit code must be right even if its output cannot be written."""

import os
import shlex
import signal
import socket
import subprocess
import sys
import termios
import time
from pathlib import Path
from typing import Any

import pytest

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.setup import make_setup
from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.output.report import Report
from tests.support.fakes.common import CapturedOutput
from tests.support.fakes.groups import FakeGroups, FastClock
from tests.support.fakes.kafka import FakeCluster

MODULE_COMMAND = [sys.executable, "-m", "kafka_rolling_restart"]
INSTALLED_COMMAND = [sys.executable, str(Path(sys.executable).with_name("kafka-rolling-restart"))]
UNREACHABLE_CLUSTER = ("--zookeeper", "127.0.0.1:1", "--no-confirm")


def run_tool(
    *options: str, command: list[str] = MODULE_COMMAND, **run_options: Any
) -> tuple[int, str]:
    """Run the tool until it exits, and return its exit code and stderr."""
    run_options = {"stdout": subprocess.DEVNULL, "stdin": subprocess.DEVNULL, **run_options}
    process = subprocess.run(
        [*command, *options], stderr=subprocess.PIPE, timeout=60, **run_options
    )
    return process.returncode, process.stderr.decode(errors="replace")


def test_task_output_on_a_full_disk_does_not_change_the_exit_code(tmp_path: Path) -> None:
    """A module prints to a full disk on import, and defines no task, which is a usage error.

    Python normally exits with code 120 if it cannot flush stdout. The tool must keep its own code.
    """
    (tmp_path / "chatty.py").write_text("print('hello')\n")
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
    environment["PYTHONPATH"] = f"{Path.cwd()}:{tmp_path}"
    with Path("/dev/full").open("w") as full_disk:
        exit_code, stderr = run_tool(
            *UNREACHABLE_CLUSTER, "--task", "chatty", stdout=full_disk, env=environment
        )

    assert exit_code == 2
    assert stderr.endswith(f" {tmp_path / 'chatty.py'} [task-not-usable]\n")


def test_replaced_stdout_does_not_change_the_exit_code() -> None:
    """An unknown option exits with code 2, even if sys.stdout cannot be flushed."""
    code = (
        "import sys; from kafka_rolling_restart.__main__ import run; "
        "sys.stdout = object(); sys.argv = ['kafka-rolling-restart', '--no-such-option']; run()"
    )
    exit_code, _stderr = run_tool(command=[sys.executable, "-c", code])
    assert exit_code == 2


def test_broker_stopped_by_another_run_is_not_a_usage_error() -> None:
    """Ann's run holds the lock and has stopped broker 1, which --broker-ids includes.

    An id that is not in the cluster is normally a usage error. Here the tool must instead report
    the other run, and exit with code 6 (locked).
    """
    with FakeCluster() as kafka:
        groups = FakeGroups(FastClock(speed=5), count=1)
        address = groups.coordinator = kafka.nodes[2].address
        groups.addresses[:] = [address]
        groups.steal_lock({"user": "ann", "host": "ops", "pid": 7, "since": "now", "broker": "1"})
        kafka.set_state(groups=groups, fenced=frozenset({1}))
        kafka.nodes[1].stop()

        bootstrap = "--bootstrap-server", f"{address[0]}:{address[1]}"
        exit_code, stderr = run_tool(*bootstrap, "--broker-ids", "1-3", "--no-confirm")
    assert exit_code == 6
    assert "another run is restarting this cluster: ann on ops" in stderr


TASK_SOURCE = """
from kafka_rolling_restart.task import PreStopTask
import paramiko

class Before(PreStopTask):
    def run(self, host):
        pass
"""


@pytest.mark.parametrize("command", [MODULE_COMMAND, INSTALLED_COMMAND])
def test_module_next_to_a_task_does_not_shadow_a_library(
    tmp_path: Path, command: list[str]
) -> None:
    if command is INSTALLED_COMMAND and not Path(command[-1]).exists():
        pytest.skip("the command is not installed")
    (tmp_path / "mytask.py").write_text(TASK_SOURCE)
    for library in ("kazoo", "paramiko", "rich"):
        (tmp_path / f"{library}.py").write_text("raise SystemExit('hijacked')")
    exit_code, stderr = run_tool(
        *UNREACHABLE_CLUSTER, "--task", "mytask", command=command, cwd=tmp_path
    )

    # The tool got as far as connecting to ZooKeeper, so it imported the real libraries.
    assert exit_code == 3
    assert "127.0.0.1:1: Connection refused" in stderr
    assert "hijacked" not in stderr


def test_non_utf_8_password_exits_with_code_2_and_is_not_printed(
    tmp_path: Path,
) -> None:
    report = tmp_path / "r.json"
    environment = {**os.environb, b"KAFKA_ROLLING_RESTART_ZOOKEEPER_PASSWORD": b"hunter2\xff"}
    options = ("--zookeeper-user", "me", "-vv", "--report", str(report))
    exit_code, stderr = run_tool(*UNREACHABLE_CLUSTER, *options, env=environment)

    assert exit_code == 2
    assert "the password is not valid UTF-8" in stderr
    assert "hunter" not in stderr
    assert not report.exists()


def test_usage_error_is_one_line_and_leaves_the_report_unchanged(tmp_path: Path) -> None:
    """Three runs have neither a terminal nor --no-confirm. Two also have another usage error.

    The other error takes precedence. An operator who follows the advice to add --no-confirm
    therefore gets no further usage error.
    """
    report = tmp_path / "r.json"
    report.write_text("precious")
    for path, options, code in (
        (report, ["--skip", "x"], "wrong-usage"),
        (tmp_path / "none" / "r.json", [], "report-not-writable"),
        (report, [], "no-terminal"),
    ):
        exit_code, stderr = run_tool("--zookeeper", "127.0.0.1:1", "--report", str(path), *options)
        assert exit_code == 2
        assert stderr.count("\n") == 1
        assert f"[{code}]" in stderr

    assert report.read_text() == "precious"


def test_socket_does_not_reuse_the_descriptor_of_a_closed_stream() -> None:
    """The tool starts with stdin, stdout and stderr closed.

    A new socket gets the lowest free file descriptor, so the ZooKeeper socket could take the place
    of one of these streams. The tool must prevent that, or its messages would go to ZooKeeper.
    """
    with socket.create_server(("127.0.0.1", 0)) as server:
        zookeeper = f"127.0.0.1:{server.getsockname()[1]}"
        command = shlex.join([*MODULE_COMMAND, "--zookeeper", zookeeper, "--no-confirm"])
        with subprocess.Popen(["sh", "-c", f"exec {command} <&- >&- 2>&-"]) as process:
            server.settimeout(30)
            connection, _ = server.accept()
            received = connection.recv(1000)
            # The signal makes the tool print a message that contains "SIGTERM".
            process.send_signal(signal.SIGTERM)
            while chunk := connection.recv(1000):
                received += chunk
            connection.close()
    assert process.returncode == 128 + signal.SIGTERM
    assert received
    assert b"SIGTERM" not in received


def test_help_with_a_closed_stdout_succeeds() -> None:
    help_command = shlex.join([*MODULE_COMMAND, "--help"])
    exit_code, stderr = run_tool(command=["sh", "-c", f"exec {help_command} >&-"])
    assert (exit_code, stderr) == (0, "")


def test_unusable_options_are_rejected_before_connecting(tmp_path: Path) -> None:
    report = tmp_path / "r.json"
    report.write_text("precious")
    for options, code, expected_error in (
        (["--report", str(report), "--task", "none_such"], "task-not-found", "no such module"),
        (["--report", "./"], "report-not-writable", "it is not a regular file"),
        (["--zookeeper-ca", f"{tmp_path}/ca.pem"], "tls-file-unusable", "ca.pem: No such file or"),
        (["--jmxproxy-user", "me"], "password-missing", "KAFKA_ROLLING_RESTART_JMXPROXY_PASSWORD"),
        (["--jmx-user", "me"], "password-missing", "set KAFKA_ROLLING_RESTART_JMX_PASSWORD in"),
        (["--zookeeper-user", "m"], "password-missing", "KAFKA_ROLLING_RESTART_ZOOKEEPER_PASSWORD"),
    ):
        argv = [*UNREACHABLE_CLUSTER, *options]
        with pytest.raises(UsageError) as error:
            make_setup(parse(argv), argv, environ={}, ask=None, report=Report(CapturedOutput()))
        assert error.value.code == code
        assert expected_error in str(error.value)

    assert report.read_text() == "precious"


def wait_until_the_echo_is_off(terminal: int) -> None:
    started_at = time.monotonic()
    local_flags = 3  # the index of lflag in the result of tcgetattr()
    while termios.tcgetattr(terminal)[local_flags] & termios.ECHO:
        assert time.monotonic() - started_at < 30
        time.sleep(0.01)


def test_password_prompts_have_no_echo_and_come_before_connecting(
    tmp_path: Path,
) -> None:
    """The report's directory is missing, so the tool exits after the prompts, before connecting."""
    logins = ("--jmxproxy-user web", "--jmx-user jvm", "--zookeeper-user zk")
    arguments = [
        *UNREACHABLE_CLUSTER,
        *" ".join(logins).split(),
        "--report",
        f"{tmp_path}/none/file",
    ]
    keyboard, terminal = os.openpty()
    process = subprocess.Popen(
        [*MODULE_COMMAND, *arguments],
        stdin=terminal,
        stderr=subprocess.PIPE,
        start_new_session=True,
    )
    assert process.stderr is not None

    prompts = ""
    for login in logins:
        while not prompts.endswith(f"password of {login}: "):
            byte = os.read(process.stderr.fileno(), 1)
            assert byte, f"no prompt for {login} in {prompts!r}"
            prompts += byte.decode()
        wait_until_the_echo_is_off(keyboard)  # earlier input would be discarded
        os.write(keyboard, b"hunter2\n")
    _, remaining_stderr = process.communicate(timeout=30)
    os.close(keyboard)
    os.close(terminal)

    assert process.returncode == 2
    assert b"none/file" in remaining_stderr
    assert "hunter2" not in prompts + remaining_stderr.decode()
