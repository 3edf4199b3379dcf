"""Whether a broker stopped cleanly: the real script in real shells, with a real process that holds
the locks of a broker."""

import os
import shutil
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from kafka_rolling_restart.hosts.facts import (
    NodeSettings,
    are_used_by,
    left_unclean,
    node_settings,
    parse,
)
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.model.broker import CommandResult, Jvm
from tests.support.fakes.shell import FakeShell
from tests.support.local.query_script import SHELLS, run_in_shell, run_query

MARKER = ".kafka_cleanshutdown"
# what a broker does with its log directories: it locks a file in each while it runs
LOCKING = """
    import fcntl, sys
    files = [open(name + "/.lock", "w") for name in sys.argv[2:]]
    for file in files:
        fcntl.lockf(file, fcntl.LOCK_EX)
    print("ready", flush=True)
    sys.stdin.read()
"""


class Broker:
    """A process that is named java, has a properties file and holds the locks of its log
    directories."""

    def __init__(self, folder: Path) -> None:
        self.log_dirs = [str(folder / "it's a dir!"), str(folder / "second")]
        for one in self.log_dirs:
            Path(one).mkdir()
        self.properties = folder / "server.properties"
        self.write()
        self._program = folder / "java"
        shutil.copy(os.path.realpath(sys.executable), self._program)
        self.start()

    def write(self, *lines: str) -> None:
        """Write the properties file: the log directories, and other lines behind them."""
        text = [f"log.dirs = {', '.join(self.log_dirs)}", *lines]
        self.properties.write_text("\n".join(text))

    def start(self) -> None:
        for one in self.log_dirs:
            (Path(one) / MARKER).unlink(missing_ok=True)
        script = textwrap.dedent(LOCKING)
        self._process = subprocess.Popen(
            [self._program, "-S", "-c", script, self.properties, *self.log_dirs],
            env={**os.environ, "PYTHONHOME": sys.base_prefix},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self._process.stdout is not None and self._process.stdout.readline()

    @property
    def pid(self) -> int:
        return self._process.pid

    def stop(self, marked: int = 2) -> None:
        """End, and leave so many of the log directories in good order."""
        self._process.communicate()
        for one in self.log_dirs[:marked]:
            (Path(one) / MARKER).touch()


@pytest.fixture(name="broker")
def _broker(tmp_path: Path) -> Iterator[Broker]:
    broker = Broker(tmp_path)
    yield broker
    broker.stop()


class RealShell(FakeShell):
    """A host on which the questions about processes and directories are really asked."""

    def run(self, command: str, limit: float, **how: Any) -> CommandResult:
        if how.get("script") and not self.refuses:
            return CommandResult(
                command, 0, run_in_shell("sh", command, how["script"]).strip(), 0.1
            )
        return super().run(command, limit, **how)


def host_of(broker: Broker, shell: FakeShell | None = None) -> Host:
    """Return the host of a broker after the preflight."""
    host = Host(shell or RealShell(), "service kafka stop", "service kafka start")
    assert host.preflight(Jvm(0, 0, broker.pid)).is_process_visible
    return host


@pytest.mark.parametrize("shell", SHELLS)
def test_log_directory_queries_work_in_every_shell(shell: str, broker: Broker) -> None:
    pairs = parse(run_query(shell, "settings", broker.pid))
    settings, owner = node_settings(pairs), dict(pairs)["owner"]
    assert settings.log_dirs == tuple(broker.log_dirs)
    output = run_query(shell, "log_dirs", owner, *broker.log_dirs)
    assert are_used_by(output, broker.pid, broker.log_dirs)
    broker.stop(marked=1)
    output = run_query(shell, "log_dirs", owner, *broker.log_dirs)
    assert left_unclean(output, broker.log_dirs) == (broker.log_dirs[1],)


def test_log_directories_without_a_clean_shutdown_file_are_unclean(broker: Broker) -> None:
    for marked in (0, 1, 2):
        host = host_of(broker)
        broker.stop(marked)
        assert host.unclean_log_dirs() == tuple(broker.log_dirs[marked:])
        broker.start()
        # a stop is not called unclean when the broker was started again
        assert host.unclean_log_dirs() is None


def test_shutdown_state_is_unknown_if_the_process_uses_other_directories(broker: Broker) -> None:
    used = list(broker.log_dirs)
    broker.log_dirs.append(str(broker.properties.parent))  # written there since it started
    broker.write()
    host = host_of(broker)
    broker.log_dirs = used
    broker.stop(marked=0)
    assert host.unclean_log_dirs() is None


def test_shutdown_state_is_unknown_for_a_controller_or_unreachable_host(broker: Broker) -> None:
    shell = RealShell()
    silent = host_of(broker, shell)
    broker.write("process.roles=controller")  # it locks its directory, and leaves no mark
    controller = host_of(broker)
    broker.stop(marked=0)
    assert controller.unclean_log_dirs() is None
    shell.has_spare = False  # the last connection is for the start
    assert silent.unclean_log_dirs() is None
    shell.has_spare, shell.refuses = True, True
    assert silent.unclean_log_dirs() is None


def test_shutdown_state_is_unknown_after_an_incomplete_response() -> None:
    for said in (
        "",
        "folder no 0\n",  # the answer was cut
        "folder no 0\nend\n",  # only one of them
        "folder yes 0\nfolder no -\nend\n",  # no right to look
        "folder yes 0\nfolder no 77\nend\n",  # somebody uses it
    ):
        assert left_unclean(said, ["/a", "/b"]) is None, said


def test_only_literal_property_values_are_used() -> None:
    for lines, settings in (
        ([], NodeSettings()),
        (["node.id=3", "process.roles = broker, controller"], NodeSettings(3, True)),
        (["broker.id: 3", "log.dir=/a"], NodeSettings(3, None, ("/a",))),
        (["node.id=3", "--override=node.id=4", "broker.id=5"], NodeSettings(4)),
        (["process.roles=controller"], NodeSettings(None, False)),
        (["node.id=${env:ID}", "process.roles=${file:/a:b}", "log.dirs=/a,\\"], NodeSettings()),
        (["broker.id=-1", "log.dirs=data"], NodeSettings()),  # made up at the start; a relative one
        (["log.dirs=/a,data"], NodeSettings()),
    ):
        assert node_settings(("set", line) for line in lines) == settings
