"""Detecting an unclean shutdown, with the real script and a process that holds a broker's locks."""

import os
import shutil
import subprocess
import sys
import textwrap
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.facts import (
    DEFAULT_LOG_DIR,
    UNKNOWN_DIRS,
    NodeSettings,
    are_used_by,
    file_system_types,
    left_unclean,
    node_settings,
    parse,
)
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.hosts.preflight import UNMEASURED_DIRS, UNREAD_FILE
from kafka_rolling_restart.hosts.start_check.response import LOG_DIRS
from kafka_rolling_restart.model.broker import CommandResult, Jvm
from tests.support.fakes.shell import FakeShell
from tests.support.local.query_script import SHELLS, run_in_shell, run_query

CLEAN_SHUTDOWN_FILE = ".kafka_cleanshutdown"
# Like a broker, this program locks a file in each log directory while it runs.
LOCKING_PROGRAM = """
    import fcntl, sys
    files = [open(name + "/.lock", "w") for name in sys.argv[2:] if name.startswith("/")]
    for file in files:
        fcntl.lockf(file, fcntl.LOCK_EX)
    print("ready", flush=True)
    sys.stdin.read()
"""


class FakeBroker:
    """A process that is named java, has a properties file and holds the locks of its log
    directories."""

    def __init__(self, directory: Path, overrides: Sequence[str] = ()) -> None:
        self._overrides = overrides
        self.log_dirs = [str(directory / "it's a dir!"), str(directory / "second")]
        for log_dir in self.log_dirs:
            Path(log_dir).mkdir()
        self.properties = directory / "server.properties"
        self.write_properties()
        self._program = directory / "java"
        shutil.copy(os.path.realpath(sys.executable), self._program)
        self.start()

    def write_properties(self, *lines: str) -> None:
        """Write the properties file with log.dirs, followed by ``lines``."""
        text = [f"log.dirs = {', '.join(self.log_dirs)}", *lines]
        self.properties.write_text("\n".join(text))

    def start(self) -> None:
        for log_dir in self.log_dirs:
            (Path(log_dir) / CLEAN_SHUTDOWN_FILE).unlink(missing_ok=True)
        script = textwrap.dedent(LOCKING_PROGRAM)
        self._process = subprocess.Popen(
            [self._program, "-S", "-c", script, self.properties, *self.log_dirs, *self._overrides],
            env={**os.environ, "PYTHONHOME": sys.base_prefix},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self._process.stdout is not None
        assert self._process.stdout.readline()

    @property
    def pid(self) -> int:
        return self._process.pid

    def stop(self, clean_dirs: int = 2) -> None:
        """Exit, and write the clean shutdown file in the first ``clean_dirs`` log directories."""
        self._process.communicate()
        for log_dir in self.log_dirs[:clean_dirs]:
            (Path(log_dir) / CLEAN_SHUTDOWN_FILE).touch()


@pytest.fixture(name="broker")
def _broker(tmp_path: Path) -> Iterator[FakeBroker]:
    broker = FakeBroker(tmp_path)
    yield broker
    broker.stop()


class RealShell(FakeShell):
    """A shell that runs the query scripts on this machine."""

    def run(self, command: str, limit: float, **options: Any) -> CommandResult:
        if options.get("script") and not self.refuses:
            return CommandResult(
                command,
                status=0,
                answer=run_in_shell("sh", command, options["script"]).strip(),
                seconds=0.1,
            )
        return super().run(command, limit, **options)


def host_after_preflight(broker: FakeBroker, shell: FakeShell | None = None) -> Host:
    """Return the host of a broker after the preflight."""
    commands = ("service kafka stop", "service kafka start")
    host = Host(shell or RealShell(), *commands, checks_configuration=False)
    assert host.preflight(Jvm(start_ms=0, uptime_ms=0, pid=broker.pid)).is_process_visible
    return host


@pytest.mark.parametrize("shell", SHELLS)
def test_log_directory_queries_work_in_every_shell(shell: str, broker: FakeBroker) -> None:
    pairs = parse(run_query(shell, "settings", broker.pid))
    settings = node_settings(pairs)
    owner = dict(pairs)["owner"]
    assert settings.log_dirs == tuple(broker.log_dirs)

    output = run_query(shell, "log_dirs", owner, *broker.log_dirs)
    assert are_used_by(output, broker.pid, broker.log_dirs)

    # Only the first of the broker's two log directories gets a clean shutdown file.
    broker.stop(clean_dirs=1)
    output = run_query(shell, "log_dirs", owner, *broker.log_dirs)
    assert left_unclean(output, broker.log_dirs) == (broker.log_dirs[1],)


def test_log_directories_without_a_clean_shutdown_file_are_unclean(broker: FakeBroker) -> None:
    """The broker has two log directories, and marks the first ``clean_dirs`` of them as clean."""
    for clean_dirs in (0, 1, 2):
        host = host_after_preflight(broker)
        broker.stop(clean_dirs=clean_dirs)
        assert host.unclean_log_dirs() == tuple(broker.log_dirs[clean_dirs:])
        broker.start()
        # Once the broker is running again, its missing files do not mean an unclean shutdown.
        assert host.unclean_log_dirs() is None


def test_shutdown_state_is_unknown_if_the_process_uses_other_directories(
    broker: FakeBroker,
) -> None:
    """The properties file gains a log directory that the running broker has not locked.

    The file no longer describes the process, so the result after the stop is None (unknown).
    """
    locked_dirs = list(broker.log_dirs)
    broker.log_dirs.append(str(broker.properties.parent))  # added after the broker started
    broker.write_properties()
    host = host_after_preflight(broker)
    broker.log_dirs = locked_dirs  # the broker stops with the directories that it really uses
    broker.stop(clean_dirs=0)

    assert host.unclean_log_dirs() is None


def test_shutdown_state_is_unknown_for_a_controller_or_unreachable_host(broker: FakeBroker) -> None:
    """A node stops without a clean shutdown file. In three cases, the result is None (unknown)."""
    shell = RealShell()
    broker_host = host_after_preflight(broker, shell)
    # A controller writes no clean shutdown file.
    broker.write_properties("process.roles=controller")
    controller_host = host_after_preflight(broker)
    broker.stop(clean_dirs=0)
    assert controller_host.unclean_log_dirs() is None

    shell.has_spare = False  # the last connection is reserved for the start command
    assert broker_host.unclean_log_dirs() is None

    shell.has_spare = True
    shell.refuses = True  # the host refuses SSH connections
    assert broker_host.unclean_log_dirs() is None


@pytest.mark.parametrize(
    "response",
    [
        # Each line has: whether the clean shutdown file exists, and the PID that holds the lock.
        "",
        "folder no 0\n",  # the response is truncated
        "folder no 0\nend\n",  # one of the two directories is missing
        "folder yes 0\nfolder no -\nend\n",  # permission denied
        "folder yes 0\nfolder no 77\nend\n",  # another process holds the lock
    ],
)
def test_shutdown_state_is_unknown_after_an_incomplete_response(response: str) -> None:
    """The response does not give the state of both /a and /b, so the result is None (unknown)."""
    assert left_unclean(response, ["/a", "/b"]) is None


@pytest.mark.parametrize(
    ("lines", "expected_settings"),
    [
        ([], NodeSettings()),
        (
            ["node.id=3", "process.roles = broker, controller"],
            NodeSettings(node_id=3, is_broker=True),
        ),
        (["broker.id: 3", "log.dir=/a"], NodeSettings(node_id=3, is_broker=None, log_dirs=("/a",))),
        (["node.id=3", "--override=node.id=4", "broker.id=5"], NodeSettings(node_id=4)),
        (["process.roles=controller"], NodeSettings(node_id=None, is_broker=False)),
        (["node.id=${env:ID}", "process.roles=${file:/a:b}", "log.dirs=${env:D}"], NodeSettings()),
        (["broker.id=-1", "log.dirs=data"], NodeSettings()),  # a generated ID, a relative path
        (["log.dirs=/a,data"], NodeSettings()),
    ],
)
def test_only_literal_property_values_are_used(
    lines: list[str], expected_settings: NodeSettings
) -> None:
    assert node_settings(("set", line) for line in lines) == expected_settings


def preflight_for_reboot(broker, shell=None):
    options = {"while_stopped": {"--reboot": "reboot"}, "checks_configuration": False}
    host = Host(shell or RealShell(), "stop", "start", **options)
    return host.preflight(Jvm(start_ms=0, uptime_ms=0, pid=broker.pid))


def test_volatile_directory_on_a_continued_line_gets_a_warning(broker):
    broker.write_properties("log.dirs=/data1/kafka,\\", "    /tmp/data2")
    warnings = {warning.code: warning.text for warning in preflight_for_reboot(broker).warnings}
    assert "/tmp/data2" in warnings["reboot-loses-data"]
    assert "the run continues after the loss" in warnings["reboot-loses-data"]


@pytest.mark.parametrize(
    ("lines", "is_unchecked"),
    [
        (["metadata.log.dir=/meta"], False),
        (["log.dirs=${env:DIRS}"], True),
        (["log.dirs=${env:DIRS}", "metadata.log.dir=/meta"], True),
        (["metadata.log.dir=${env:DIR}"], True),
        (["log.dirs=/a,data"], True),
    ],
)
def test_unknown_log_directory_is_reported_as_unchecked(broker, lines, is_unchecked):
    broker.write_properties(*lines)
    reasons = [check.reason for check in preflight_for_reboot(broker).unchecked]
    assert (UNKNOWN_DIRS in reasons) == is_unchecked


def unchecked_log_dirs(readiness):
    return [check.reason for check in readiness.unchecked if check.subject == LOG_DIRS]


def warns_about_kafkas_default(readiness):
    return any(DEFAULT_LOG_DIR in warning.text for warning in readiness.warnings)


@pytest.mark.parametrize("override", ["broker.id=1", f"log.dir={DEFAULT_LOG_DIR}"])
def test_unread_file_is_not_mistaken_for_kafkas_default(tmp_path, override):
    broker = FakeBroker(tmp_path, overrides=["--override", override])
    broker.properties.unlink()
    try:
        readiness = preflight_for_reboot(broker)
    finally:
        broker.stop()

    assert not warns_about_kafkas_default(readiness)
    assert unchecked_log_dirs(readiness) == [UNREAD_FILE]


@pytest.mark.parametrize(
    "lines",
    [
        ["log.dirs=\\", *(f"  /data/{'x' * 80}/{n},\\" for n in range(60)), "", "node.id=1"],
        ["node.id=1"] * 20,
    ],
    ids=["60 long paths", "many later lines"],
)
def test_cut_response_is_not_mistaken_for_kafkas_default(broker, lines):
    broker.write_properties(*lines)
    readiness = preflight_for_reboot(broker)

    assert not warns_about_kafkas_default(readiness)
    assert unchecked_log_dirs(readiness) == [UNKNOWN_DIRS]


@pytest.mark.parametrize("text", ["node.id=1", "zookeeper.connect=127.0.0.1:2181"])
def test_kafkas_default_applies_to_a_whole_file_without_log_directories(broker, text):
    broker.properties.write_text(text)
    assert warns_about_kafkas_default(preflight_for_reboot(broker))


@pytest.mark.parametrize("raises", [True, False], ids=["SSH error", "no result"])
@pytest.mark.parametrize(
    ("query", "reasons"),
    [
        (None, []),
        ("settings", [UNREAD_FILE]),
        ("disk_space", [UNMEASURED_DIRS]),
        ("file_systems", [UNMEASURED_DIRS]),
    ],
)
def test_failed_query_about_log_directories_is_reported_as_unchecked(
    broker, query, reasons, raises
):
    class FailingShell(RealShell):
        def run(self, command, limit, **options):
            if command != f"sh -s {query}":
                return super().run(command, limit, **options)
            if raises:
                raise SshError("timed out", sent=True)
            return CommandResult(command, status=0, answer="end", seconds=0.1)

    readiness = preflight_for_reboot(broker, FailingShell())

    assert unchecked_log_dirs(readiness) == reasons
    assert [check.reason for check in readiness.unchecked if check.is_failure] == reasons


def test_directory_that_does_not_exist_is_not_a_failed_query(broker):
    """A controller with metadata.log.dir never creates its log.dirs."""
    broker.write_properties(f"log.dirs={broker.log_dirs[0]}/unused")
    readiness = preflight_for_reboot(broker)

    assert unchecked_log_dirs(readiness) == [UNMEASURED_DIRS]
    assert not any(check.is_failure for check in readiness.unchecked)


@pytest.mark.parametrize("kind", ["ext2/ext3", "UNKNOWN (0x1234)"])
@pytest.mark.parametrize("path", ["/data /1", "./data"])
def test_file_system_type_and_path_may_both_have_spaces(kind, path):
    assert file_system_types(f"type {kind} {path}\nend") == {path: kind}


@pytest.mark.parametrize(
    ("programs", "path", "exit_code", "reason"),
    [(["stat", "ls"], "second", 1, UNMEASURED_DIRS), (["head"], ".properties", 137, UNREAD_FILE)],
    ids=["failed disk", "read times out"],
)
def test_error_on_the_host_is_a_failure(
    broker, tmp_path, monkeypatch, programs, path, exit_code, reason
):
    for program in programs:
        (tmp_path / program).write_text(
            f'#!/bin/sh\ncase "$*" in *{path}*) exit {exit_code} ;; esac\n'
            f'exec {shutil.which(program)} "$@"'
        )
        (tmp_path / program).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")

    checks = preflight_for_reboot(broker).unchecked

    assert [check.reason for check in checks if check.is_failure] == [reason]
