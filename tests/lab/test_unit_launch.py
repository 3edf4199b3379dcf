"""The check of what a unit will launch, with real Java. Scripts stand in for systemd's programs.

The node has no Kafka, and no broker is started.
"""

import os
import re
import shlex
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest

from kafka_rolling_restart.hosts.start_check.response import (
    Configuration,
    find_warnings,
    judge_configuration,
)
from kafka_rolling_restart.model.severity import Fault
from tests.support.local.node_process import node_process
from tests.support.local.query_script import isolated_script
from tests.support.samples import unit_launches
from tests.support.samples.unit_launches import LAUNCHES, REFUSED, SECRET, SOUND, WARNED, Launch

from .prerequisites import program

pytestmark = [
    pytest.mark.no_cluster,
    pytest.mark.skipif(os.getuid() != 0, reason="only root can switch to another user"),
]

NODE_USER = 4242
AS_NODE_USER = {"user": NODE_USER, "group": NODE_USER, "extra_groups": []}
DAILY = ("removed option",)
SYSTEMCTL = """#!/bin/sh
for word; do grep "^$word=" {dir}/unit; done
"""
# The responses have the format of systemd 252.
BUSCTL = """#!/bin/sh
case $* in
    call*) echo 'o "/org/freedesktop/systemd1/unit/kafka_2eservice"' ;;
    *Manager\\ Environment) echo 'as 2 "LANG=C.UTF-8" "PATH={path}"' ;;
    *kafka_2eservice*) cat {dir}/variables ;;
esac
"""


class Host:
    """A release that belongs to root, and a node that runs from it as another user."""

    def __init__(self, directory, stack):
        self.directory = directory
        java = Path(program("java"))
        self.path = f"{directory}/tools:{java.parent}:/usr/bin:/bin"
        self.write("tools/systemctl", SYSTEMCTL)
        self.write("tools/busctl", BUSCTL.replace("{path}", self.path))
        self.write("jdk/bin/java", unit_launches.NEXT_JAVA.replace("{java}", str(java)))
        self.write("agent.jar", "")
        self.write("server.properties", "node.id=1")
        self.write("kafka/bin/kafka-run-class.sh", unit_launches.RUN_CLASS)
        self.write("kafka/libs/kafka_2.13-4.4.0.jar", "")
        self.run(f"{unit_launches.MAKE_FILES}\ninstall -d -o {NODE_USER} kafka/logs")
        self._stack = stack
        self.start(logs=f"{directory}/kafka/bin/../logs")

    def start(self, logs):
        directory = self.directory
        arguments = [f"-Xlog:gc*:file={logs}/kafkaServer-gc.log", f"-Dkafka.logs.dir={logs}"]
        arguments += ["-cp", f"{directory}/kafka/libs/*", "kafka.Kafka", "server.properties"]
        process = node_process(program("java"), *arguments, cwd=directory, **AS_NODE_USER)
        self.pid = self._stack.enter_context(process)

    def expand(self, text):
        start = "{dir}/kafka/bin/kafka-server-start.sh {dir}/server.properties"
        return text.replace("{start}", start).replace("{dir}", str(self.directory))

    def write(self, path, text):
        file = self.directory / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(self.expand(text))
        file.chmod(0o755)

    def run(self, command):
        subprocess.run(command, shell=True, cwd=self.directory, check=True)

    def install(self, launch):
        script = unit_launches.SERVER_START.replace("\n", f"\n{launch.edit}\n", 1)
        self.write("kafka/bin/kafka-server-start.sh", script)
        command = " ".join(shlex.split(launch.command))  # systemctl leaves out the quotes
        lines = [f"User={NODE_USER}", f"ExecStart={command}", *launch.unit]
        if launch.file is not None:
            self.write("kafka.env", launch.file)
            lines.append("EnvironmentFile={dir}/kafka.env")
        unit = "\n".join([*lines, ""])
        unit = re.sub("EnvironmentFile=-?(.*)", r"EnvironmentFiles=\1 (ignore_errors=yes)", unit)
        self.write("unit", unit)
        assignments = [f'"{name}={value}"' for name, value in launch.variables.items()]
        self.write("variables", " ".join(["as", str(len(assignments)), *assignments]))

    def check(self, before=None, **login):
        before = before or Configuration()
        query = ("configuration", self.pid, before.mark, "service", "kafka", *before.files)
        output = subprocess.check_output(
            ["sh", "-s"],
            input=isolated_script(*query),
            env={"PATH": self.path},
            cwd="/",
            text=True,
            **login,
        )
        assert SECRET not in output
        assert "launch_unfinished" not in output
        return judge_configuration(output, before)


@pytest.fixture
def host():
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory())).resolve()
        directory.chmod(0o755)
        yield Host(directory, stack)


def as_case(launch):
    marks = [pytest.mark.plain_roll] if launch.name in DAILY else []
    return pytest.param(launch, id=launch.name, marks=marks)


@pytest.mark.parametrize("launch", [as_case(launch) for launch in LAUNCHES])
def test_verdict_on_the_launch(host, launch):
    host.install(launch)
    result = host.check()
    warnings = find_warnings(result)

    assert bool(result.broken) is (result.fault is Fault.LAUNCH) is (launch.verdict == REFUSED)
    assert [warning.is_urgent for warning in warnings] == [True] * (launch.verdict == WARNED)
    assert launch.reason in result.broken + "".join(warning.text for warning in warnings)
    assert [launch.note in note for note in result.launch_skipped] == [True] * bool(launch.note)


def test_launch_is_checked_again_while_kafkas_verdict_is_kept(host):
    host.install(Launch("exporter", SOUND, unit_launches.opts("-javaagent:{dir}/agent.jar")))
    sound = host.check()
    host.run("mv agent.jar old.jar")
    broken = host.check(sound)
    host.run("mv old.jar agent.jar")

    assert sound.mark
    assert "agent.jar" in broken.broken
    assert not host.check(broken).broken


def test_java_gets_no_option_that_opens_a_file(host):
    options = "-Xlog:gc:file={dir}/kafka/logs/gc.log -Xms200g -XX:+AlwaysPreTouch"
    host.install(Launch("large heap", SOUND, unit_launches.opts(options)))

    assert not host.check().broken
    assert list((host.directory / "kafka/logs").iterdir()) == []


def test_login_that_is_not_the_nodes_user_does_not_run_the_units_java(host):
    host.install(Launch("typo", REFUSED, unit_launches.TYPO))

    assert host.check(**AS_NODE_USER).broken
    restricted = host.check(**{**AS_NODE_USER, "user": NODE_USER + 1})
    assert not restricted.broken
    assert restricted.is_launch_denied


@pytest.mark.parametrize(
    ("variables", "closed"),
    [
        ({}, "kafka/logs"),
        ({"LOG_DIR": "{dir}/new/logs"}, "new/logs"),
        ({"LOG_DIR": "{dir}/own/logs"}, ""),
        ({"KAFKA_GC_LOG_OPTS": "-Xlog:gc"}, ""),
        ({"EXTRA_ARGS": "-name kafkaServer"}, ""),
    ],
    ids=["in the release", "new LOG_DIR", "LOG_DIR that it creates", "own options", "no GC log"],
)
def test_directory_of_the_gc_log_must_be_writable(host, variables, closed):
    host.install(Launch("GC log", WARNED, variables))
    host.run("mv kafka/logs own")
    result = host.check()

    assert not result.broken
    if closed:
        (warning,) = result.denials
        assert f"cannot create Java's GC log in {host.directory / closed}," in warning
        host.run(re.search("`(.*?)`", warning)[1])
        result = host.check()
    assert result.denials == ()


@pytest.mark.parametrize("edit", ["export LOG_DIR={dir}/own", ""], ids=["kept", "lost"])
def test_release_needs_a_logs_directory_unless_its_script_names_another(host, edit):
    """The script that started the node was edited in that way."""
    host.install(Launch("new release", SOUND, edit=edit))
    host.run("mv kafka/logs own")
    host.start(logs=host.directory / "own")

    assert len(host.check().denials) == (0 if edit else 1)
