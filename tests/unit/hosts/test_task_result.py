"""The result of a command such as --while-stopped outlasts its connection, in real shells."""

import os
import shlex
import stat
import subprocess

import pytest

from kafka_rolling_restart.errors import SshError, no_blocker
from kafka_rolling_restart.hosts import control, task_result
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.model.broker import CommandResult
from tests.lab.host_scripts.process import wait_until
from tests.support.local.query_script import SHELLS, run_in_shell, run_query

OPTION = "--while-stopped"
NAME = "kafka-rolling-restart-task-1-ab"


class LocalShell:
    """Runs commands on this machine, and may lose the result of a task or a query."""

    def __init__(self, loses):
        self.loses = list(loses)

    def run(self, command, limit, script="", find_blocker=no_blocker, **_options):
        find_blocker()
        process = subprocess.run(
            ["sh", "-c", command], input=script, capture_output=True, text=True, check=False
        )
        if self.loses and self.loses[0] in command:
            self.loses.pop(0)
            raise SshError("the connection broke", sent=True)
        return CommandResult(command, process.returncode, process.stdout.strip(), 0.1)


@pytest.fixture(autouse=True)
def results(tmp_path, monkeypatch):
    directory = tmp_path / "results"
    directory.mkdir()
    monkeypatch.setenv("TMPDIR", str(directory))
    monkeypatch.setattr(control, "POLL_INTERVAL_S", 0.0)
    monkeypatch.setattr(task_result, "EXPIRE", task_result.EXPIRE.replace("sleep 5", "sleep 0.1"))
    return directory


def run_task(command, loses=()):
    host = Host(LocalShell(loses), "stop", "start", while_stopped={OPTION: command})
    host._node.privileges.is_root = True  # needs no sudo
    try:
        return host.run_while_stopped(OPTION, limit=10)
    finally:
        host.remove_results()


@pytest.mark.parametrize("loses", [[], ["-task-"], ["-task-", "sh -s task_result"]], ids=str)
@pytest.mark.parametrize("status", [0, 7])
def test_command_runs_once_and_its_result_is_read_and_removed(results, tmp_path, loses, status):
    calls = tmp_path / "calls"
    command = f"echo >> {calls}; echo end; echo status 9 >&2; printf last; exit {status}"

    result = run_task(command, loses)

    assert (result.status, result.answer) == (status, "end\nstatus 9\nlast")
    assert calls.read_text() == "\n"
    assert not any(results.iterdir())


def test_command_without_an_exit_code_has_not_succeeded(results):
    with pytest.raises(SshError, match="has since exited: check the host"):
        run_task("kill -KILL $PPID", loses=["-task-"])

    assert not any(results.iterdir())


def test_command_runs_if_the_disk_has_no_room_for_a_directory(results, tmp_path, monkeypatch):
    mktemp = tmp_path / "mktemp"
    mktemp.write_text('#!/bin/sh\n[ "$1" != -d ] && PATH=${PATH#*:} exec mktemp "$@"\n')
    mktemp.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")

    assert run_task("echo done").answer == "done"
    with pytest.raises(SshError, match="has since exited: check the host"):
        run_task("echo done", loses=["-task-"])
    assert not any(results.iterdir())


@pytest.mark.parametrize("shell", SHELLS)
def test_host_removes_the_private_result_of_a_killed_run(results, monkeypatch, shell):
    monkeypatch.setattr(task_result, "EXPIRE", task_result.EXPIRE.replace("720", "3"))
    script = task_result.detached('stat -c %a "$d"', NAME)

    output = run_in_shell(shell, shlex.join(["sh", "-c", script]), "")

    assert int(output, 8) == stat.S_IRWXU
    assert wait_until(lambda: not any(results.iterdir()), timeout=5)


@pytest.mark.parametrize("forgery", ["link", "other owner"])
def test_only_our_own_directory_is_read_or_removed(results, tmp_path, forgery):
    directory = results / f"{NAME}.abcdef"
    directory.mkdir()
    (directory / "status").write_text("0\n")
    assert "status 0" in run_query("sh", "task_result", NAME)
    if forgery == "link":
        directory.symlink_to(directory.rename(tmp_path / "elsewhere"))
    elif os.geteuid() == 0:
        os.chown(directory, 65534, 65534)
    else:
        pytest.skip("only root can give a directory to another user")

    assert run_query("sh", "task_result", NAME) == "end\n"
    run_query("sh", "remove_task_result", NAME)
    assert (directory / "status").exists()
