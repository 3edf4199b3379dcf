"""Upgrades from a tarball, where server.properties is inside the release."""

import shlex
import shutil
import time

import pytest

from tests.lab.jars import fetch_jars
from tests.support.clusters.systemd_runs import changed
from tests.support.readers.manual import recipe_block

from . import units
from .rootfs import OPERATOR

OLD, NEW, LINK = "/srv/kafka-4.1", "/srv/kafka-4.4", "/srv/kafka"
START, FILE = "bin/kafka-server-start.sh", "config/server.properties"
DROP_IN = "/etc/systemd/system/kafka.service.d/release.conf"
SWITCH = "/usr/local/bin/switch-release"
RETENTION = "log.retention.hours=720\n"
EDIT = "num.io.threads=6\n"
# Like Kafka's own script, it builds the class path from the path that it was run with.
START_SCRIPT = f"""#!/bin/bash
for jar in "$(dirname "$0")"/../libs/*.jar; do classes=${{classes:+$classes:}}$jar; done
exec {units.JAVA} {units.LOGGING} -cp "$classes" {units.KAFKA} "$@"
"""
EDIT_UNIT = f"sed -i s,{OLD},{NEW},g {DROP_IN} && systemctl daemon-reload"
MOVE_LINK = f"ln -sfn {NEW} {LINK}"
# For each layout: the lines of the unit, and the command that switches to the new release.
LAYOUTS = {
    "ExecStart": (f"ExecStart={OLD}/{START} {OLD}/{FILE}", EDIT_UNIT),
    "shell": (
        f"ExecStart=/bin/sh -c '{OLD}/{START} {OLD}/{FILE} > /tmp/kafka.log 2>&1'",
        EDIT_UNIT,
    ),
    "relative": (f"WorkingDirectory={LINK}\nExecStart={LINK}/{START} {FILE}", MOVE_LINK),
    "link": (f"ExecStart={LINK}/{START} {LINK}/{FILE}", MOVE_LINK),
    "cd": (f"ExecStart=/bin/sh -c 'cd {LINK}; exec {START} {FILE}'", MOVE_LINK),
    "wrapper": ("ExecStart=/usr/local/bin/run-kafka", MOVE_LINK),
}


class Releases:
    """Two releases on the host of broker 2."""

    def __init__(self, fleet):
        self.fleet = fleet
        self.node = fleet.nodes[2]
        self.system = self.node.system
        self.complete = self.system.run(f"cat {self.node.properties}") + f"\n{RETENTION}"
        for release, version in ((OLD, "4.1"), (NEW, "4.4")):
            libs = self.system.root / release[1:] / "libs"
            if not libs.exists():
                shutil.copytree(fetch_jars(version).folder, libs)
            self.write(f"{release}/{START}", START_SCRIPT, 0o755)
            self.write(f"{release}/{FILE}", self.complete)
        self.write("/usr/local/bin/run-kafka", f"#!/bin/sh\ncd {LINK}\nexec {START} {FILE}", 0o755)

    def write(self, path, text, mode=0o644):
        self.system.write(path[1:], text, mode)

    def run_old(self, layout, more=""):
        lines, switch = LAYOUTS[layout]
        self.write(DROP_IN, f"[Service]\nExecStart=\n{lines}\n{more}\n")
        self.write(SWITCH, f"#!/bin/sh\n{switch}\n", 0o755)
        self.system.run(f"ln -sfn {OLD} {LINK}; systemctl daemon-reload; systemctl restart kafka")
        self.fleet.wait_healthy()

    def set_new_file(self, text):
        self.write(f"{NEW}/{FILE}", text or "")
        if text is None:
            self.system.run(f"rm {NEW}/{FILE}")

    def roll(self, *arguments, sudo="ALL=(ALL) NOPASSWD: ALL"):
        sudoers = self.system.root / "etc/sudoers.d/ops"
        with changed(sudoers, lambda text: f"{text}{OPERATOR} {sudo}\n"):
            finished = self.fleet.roll("--broker-ids", "2", *arguments)
        print(finished.output)
        return finished


@pytest.fixture
def releases(fleet):
    releases = Releases(fleet)
    yield releases
    releases.system.run("systemctl stop kafka")  # the fleet then starts its own unit again


LOGINS = {
    "full sudo": ("", "ALL=(ALL) NOPASSWD: ALL"),
    "restricted": ("PrivateTmp=true", f"ALL=(root) NOPASSWD: {SWITCH}"),
}


@pytest.mark.parametrize("login", LOGINS)
@pytest.mark.parametrize("layout", ["ExecStart", "shell", "relative", "link"])
def test_file_of_the_new_release_is_checked_before_the_run(releases, layout, login):
    more, sudo = LOGINS[login]
    releases.run_old(layout, more)
    releases.system.run(SWITCH)
    invocation = releases.node.invocation

    releases.set_new_file(releases.complete.replace(RETENTION, ""))
    finished = releases.roll(sudo=sudo)
    assert finished.exit_code == 3 and "`log.retention.hours=720` is gone" in finished.output

    releases.set_new_file(None)
    finished = releases.roll(sudo=sudo)
    assert finished.exit_code == 3 and f"{FILE}, which does not exist" in finished.output
    assert releases.node.invocation == invocation

    releases.set_new_file(releases.complete + EDIT)
    finished = releases.roll(sudo=sudo)
    assert finished.exit_code == 0
    assert "num.io.threads: " in finished.output and "Kafka: 4.1.1 -> 4.4.0" in finished.output
    assert "started with 1 changed setting" in finished.output


@pytest.mark.parametrize(
    ("layout", "login"),
    [
        ("ExecStart", "restricted"),
        ("shell", "full sudo"),
        ("relative", "restricted"),
        ("cd", "full sudo"),
    ],
)
def test_file_of_the_new_release_is_checked_before_the_start(releases, layout, login):
    more, sudo = LOGINS[login]
    releases.run_old(layout, more)
    releases.set_new_file(releases.complete.replace(RETENTION, ""))
    invocations = releases.node.invocations()
    finished = releases.roll("--while-stopped", SWITCH, sudo=sudo)
    assert (finished.exit_code, finished.code) == (5, "restart-loses-data")
    assert releases.node.pid == 0 and releases.node.invocations() == invocations

    releases.run_old(layout, more)
    releases.set_new_file(releases.complete + EDIT)
    finished = releases.roll("--while-stopped", SWITCH, sudo=sudo)
    assert finished.exit_code == 0 and "Kafka 4.4.0 instead of 4.1.1" in finished.output


def test_file_that_the_new_release_lacks_is_named_after_the_switch(releases):
    releases.run_old("link")
    releases.set_new_file(None)
    finished = releases.roll("--while-stopped", SWITCH)
    assert finished.exit_code == 5
    assert f"{LINK}/{FILE}, which does not exist" in finished.last_message


def test_relative_file_of_a_wrapper_is_partly_checked(releases):
    releases.run_old("wrapper")
    finished = releases.roll("--dry-run")
    assert finished.exit_code == 0
    assert "partly checked" in finished.output and "no setting of" not in finished.output

    finished = releases.roll("--while-stopped", f"sed -i /retention.hours/d {OLD}/{FILE}")
    assert (finished.exit_code, finished.code) == (5, "restart-loses-data")
    assert releases.node.pid == 0
    releases.write(f"{OLD}/{FILE}", releases.complete)
    releases.run_old("wrapper")
    assert releases.roll().exit_code == 0  # this roll clears the recorded data loss


@pytest.mark.parametrize("layout", ["ExecStart", "wrapper"])
def test_broker_that_has_started_with_the_new_file_is_stopped(releases, layout):
    """With `ExecStart`, the upgrade command starts the broker itself. With `wrapper`, the tool
    cannot know in advance which file the broker will read."""
    releases.run_old(layout, "Restart=always")
    releases.set_new_file(releases.complete.replace(RETENTION, ""))
    upgrade = f"{SWITCH} && systemctl start kafka" if layout == "ExecStart" else SWITCH
    invocations = releases.node.invocations()
    finished = releases.roll("--while-stopped", upgrade)
    assert (finished.exit_code, finished.commands) == (5, ()) and "LEFT STOPPED" in finished.output
    assert layout == "ExecStart" or releases.node.invocations() != invocations
    time.sleep(5)
    assert releases.node.pid == 0
    releases.run_old(layout)
    assert releases.roll().exit_code == 0


def test_recipe_of_the_guide_upgrades_a_broker(releases):
    """The recipe's paths are moved to /srv, because the other tests use /opt/kafka."""

    def recipe(words):
        return recipe_block(words, "upgrade.rst").replace("/opt", "/srv")

    releases.run_old("link")
    releases.set_new_file("log.dirs=/tmp/kraft-combined-logs\nlog.retention.hours=168\n")
    rename = "--transform s,^kafka-4.4,kafka_2.13-4.4.0,"
    releases.system.run(f"tar -cf /kafka_2.13-4.4.0.tgz -I 'gzip -1' {rename} -C /srv kafka-4.4")
    releases.system.run(f"set -e; cd /\n{recipe('tar -xzf')}")
    words = shlex.split(recipe("ln -sfn").replace("\\\n", " "))
    finished = releases.roll(*words[words.index("--watch-clients") :])
    assert finished.exit_code == 0 and "Kafka 4.4.0 instead of 4.1.1" in finished.output
