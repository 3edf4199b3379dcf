"""The command as a process: its exit status is what it says, whatever becomes of its output."""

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

COMMAND = [sys.executable, "-m", "kafka_rolling_restart"]
INSTALLED = [sys.executable, str(Path(sys.executable).with_name("kafka-rolling-restart"))]
NOBODY = ("--zookeeper", "127.0.0.1:1", "--no-confirm")


def run(*words: str, command: list[str] = COMMAND, **how: Any) -> tuple[int, str]:
    """Run the command to its end; return its status, and what it says on stderr."""
    how = {"stdout": subprocess.DEVNULL, "stdin": subprocess.DEVNULL, **how}
    done = subprocess.run([*command, *words], stderr=subprocess.PIPE, timeout=60, **how)
    return done.returncode, done.stderr.decode(errors="replace")


def test_task_output_on_a_full_disk_does_not_change_the_exit_code(tmp_path: Path) -> None:
    (tmp_path / "chatty.py").write_text("print('hello')\n")
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
    environment["PYTHONPATH"] = f"{Path.cwd()}:{tmp_path}"
    with Path("/dev/full").open("w") as full:
        status, said = run(*NOBODY, "--task", "chatty", stdout=full, env=environment)
    assert status == 2 and said.endswith(f" {tmp_path / 'chatty.py'} [task-not-usable]\n")


def test_replaced_stdout_does_not_change_the_exit_code() -> None:
    code = (
        "import sys; from kafka_rolling_restart.__main__ import run; "
        "sys.stdout = object(); sys.argv = ['kafka-rolling-restart', '--no-such-option']; run()"
    )
    assert run(command=[sys.executable, "-c", code])[0] == 2


def test_broker_stopped_by_another_run_is_not_a_usage_error() -> None:
    with FakeCluster() as kafka:
        groups = FakeGroups(FastClock(5), count=1)
        address = groups.coordinator = kafka.nodes[2].address
        groups.addresses[:] = [address]
        groups.steal_lock({"user": "ann", "host": "ops", "pid": 7, "since": "now", "broker": "1"})
        kafka.set_state(groups=groups, fenced=frozenset({1}))
        kafka.nodes[1].stop()
        bootstrap = "--bootstrap-server", f"{address[0]}:{address[1]}"
        status, messages = run(*bootstrap, "--broker-ids", "1-3", "--no-confirm")
    assert status == 6 and "another run is restarting this cluster: ann on ops" in messages


TASK = """
from kafka_rolling_restart.task import PreStopTask
import paramiko

class Before(PreStopTask):
    def run(self, host):
        pass
"""


@pytest.mark.parametrize("command", [COMMAND, INSTALLED])
def test_module_next_to_a_task_does_not_shadow_a_library(
    tmp_path: Path, command: list[str]
) -> None:
    if command is INSTALLED and not Path(command[-1]).exists():
        pytest.skip("the command is not installed")
    (tmp_path / "mytask.py").write_text(TASK)
    for library in ("kazoo", "paramiko", "rich"):
        (tmp_path / f"{library}.py").write_text("raise SystemExit('hijacked')")
    status, said = run(*NOBODY, "--task", "mytask", command=command, cwd=tmp_path)
    assert status == 3 and "127.0.0.1:1: Connection refused" in said and "hijacked" not in said


def test_non_utf_8_password_exits_with_code_2_and_is_not_printed(
    tmp_path: Path,
) -> None:
    report = tmp_path / "r.json"
    environment = {**os.environb, b"KAFKA_ROLLING_RESTART_ZOOKEEPER_PASSWORD": b"hunter2\xff"}
    words = ("--zookeeper-user", "me", "-vv", "--report", str(report))
    status, said = run(*NOBODY, *words, env=environment)
    assert status == 2 and "the password is not valid UTF-8" in said
    assert "hunter" not in said and not report.exists()


def test_usage_error_is_one_line_and_leaves_the_report_unchanged(tmp_path: Path) -> None:
    """Who adds --no-confirm, as the last of the lines says, is not to meet another mistake."""
    report = tmp_path / "r.json"
    report.write_text("precious")
    for path, words, code in (
        (report, ["--skip", "x"], "wrong-usage"),
        (tmp_path / "none" / "r.json", [], "report-not-writable"),
        (report, [], "no-terminal"),
    ):
        status, said = run("--zookeeper", "127.0.0.1:1", "--report", str(path), *words)
        assert status == 2 and said.count("\n") == 1 and f"[{code}]" in said
    assert report.read_text() == "precious"


def test_socket_does_not_reuse_the_descriptor_of_a_closed_stream() -> None:
    """A fake ZooKeeper gets what is sent to it: nothing of it is what the tool prints."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        zookeeper = f"127.0.0.1:{server.getsockname()[1]}"
        command = shlex.join([*COMMAND, "--zookeeper", zookeeper, "--no-confirm"])
        with subprocess.Popen(["sh", "-c", f"exec {command} <&- >&- 2>&-"]) as run:
            server.settimeout(30)
            connection, _ = server.accept()
            received = connection.recv(1000)
            run.send_signal(signal.SIGTERM)
            while more := connection.recv(1000):
                received += more
            connection.close()
    assert run.returncode == 128 + 15
    assert received and b"SIGTERM" not in received


def test_help_with_a_closed_stdout_succeeds() -> None:
    assert run(command=["sh", "-c", f"exec {shlex.join([*COMMAND, '--help'])} >&-"]) == (0, "")


def test_unusable_options_are_rejected_before_connecting(tmp_path: Path) -> None:
    report = tmp_path / "r.json"
    report.write_text("precious")
    for words, code, said in (
        (["--report", str(report), "--task", "none_such"], "task-not-found", "no such module"),
        (["--report", "./"], "report-not-writable", "it is not a regular file"),
        (["--zookeeper-ca", f"{tmp_path}/ca.pem"], "tls-file-unusable", "ca.pem: No such file or"),
        (["--jmxproxy-user", "me"], "password-missing", "KAFKA_ROLLING_RESTART_JMXPROXY_PASSWORD"),
        (["--jmx-user", "me"], "password-missing", "set KAFKA_ROLLING_RESTART_JMX_PASSWORD in"),
        (["--zookeeper-user", "m"], "password-missing", "KAFKA_ROLLING_RESTART_ZOOKEEPER_PASSWORD"),
    ):
        argv = [*NOBODY, *words]
        with pytest.raises(UsageError) as error:
            make_setup(parse(argv), argv, {}, None, Report(CapturedOutput()))
        assert error.value.code == code and said in str(error.value)
    assert report.read_text() == "precious"


def wait_until_the_echo_is_off(terminal: int) -> None:
    began = time.monotonic()
    local_flags = 3  # their place in what termios tells of a terminal
    while termios.tcgetattr(terminal)[local_flags] & termios.ECHO:
        assert time.monotonic() - began < 30
        time.sleep(0.01)


def test_password_prompts_have_no_echo_and_come_before_connecting(
    tmp_path: Path,
) -> None:
    logins = ("--jmxproxy-user web", "--jmx-user jvm", "--zookeeper-user zk")
    arguments = [*NOBODY, *" ".join(logins).split(), "--report", f"{tmp_path}/none/file"]
    ours, theirs = os.openpty()
    run = subprocess.Popen(
        [*COMMAND, *arguments], stdin=theirs, stderr=subprocess.PIPE, start_new_session=True
    )
    told = ""
    for login in logins:
        prompt = f"password of {login}: "
        while not told.endswith(prompt) and (
            byte := os.read(run.stderr.fileno() if run.stderr else -1, 1)
        ):
            told += byte.decode()
        assert told.endswith(prompt), told
        wait_until_the_echo_is_off(ours)  # what is typed before is thrown away
        os.write(ours, b"hunter2\n")
    _, rest = run.communicate(timeout=30)
    os.close(ours)
    os.close(theirs)
    assert run.returncode == 2 and b"none/file" in rest
    assert "hunter2" not in told + rest.decode()
