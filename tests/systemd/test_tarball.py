"""Upgrades from a tarball, where server.properties is inside the release."""

import re
import shlex
import shutil
import time

import pytest

from tests.lab.command import ExitCode
from tests.lab.jars import fetch_jars
from tests.support.clusters.systemd_runs import temporarily_edited
from tests.support.readers.manual import page, recipe_block
from tests.support.samples.certificates import CertificateAuthority

from . import units
from .rootfs import OPERATOR, SERVICE_USER

OLD = "/srv/kafka-4.1"
NEW = "/srv/kafka-4.4"
UNPACKED = "/srv/kafka_2.13-4.4.0"  # the new release, as the guide's commands unpack it
LINK = "/srv/kafka"
START = "bin/kafka-server-start.sh"
PROPERTIES = "config/server.properties"
DROP_IN = "/etc/systemd/system/kafka.service.d/release.conf"
SWITCH_RELEASE = "/usr/local/bin/switch-release"
RETENTION = "log.retention.hours=720\n"
CHANGED_SETTING = "num.io.threads=6\n"
# Like Kafka's start script, this one finds the jars and its GC log relative to its own path.
START_SCRIPT = f"""#!/bin/bash
for jar in "$(dirname "$0")"/../libs/*.jar; do classes=${{classes:+$classes:}}$jar; done
logs=$(dirname "$0")/../logs
[ -d "$logs" ] || mkdir -p "$logs"
gc_log="-Xlog:gc*:file=$logs/kafkaServer-gc.log:time,tags:filecount=10,filesize=100M"
exec {units.JAVA} "$gc_log" {units.LOGGING} -cp "$classes" {units.KAFKA} "$@"
"""
EDIT_UNIT = f"sed -i s,{OLD},{NEW},g {DROP_IN} && systemctl daemon-reload"
MOVE_LINK = f"ln -sfn {NEW} {LINK}"
# A layout is a way in which the unit refers to a release. Each entry has the lines of the unit, and
# the command that switches to the new release.
LAYOUTS = {
    "ExecStart": (f"ExecStart={OLD}/{START} {OLD}/{PROPERTIES}", EDIT_UNIT),
    "shell": (
        f"ExecStart=/bin/sh -c '{OLD}/{START} {OLD}/{PROPERTIES} > /tmp/kafka.log 2>&1'",
        EDIT_UNIT,
    ),
    "relative": (f"WorkingDirectory={LINK}\nExecStart={LINK}/{START} {PROPERTIES}", MOVE_LINK),
    "link": (f"ExecStart={LINK}/{START} {LINK}/{PROPERTIES}", MOVE_LINK),
    "cd": (f"ExecStart=/bin/sh -c 'cd {LINK}; exec {START} {PROPERTIES}'", MOVE_LINK),
    "wrapper": ("ExecStart=/usr/local/bin/run-kafka", MOVE_LINK),
}


class Releases:
    """Two releases on the host of broker 2."""

    def __init__(self, fleet):
        self.fleet = fleet
        self.node = fleet.nodes[2]
        self.system = self.node.system
        self.full_properties = self.system.run(f"cat {self.node.properties}") + f"\n{RETENTION}"
        for release, version in ((OLD, "4.1"), (NEW, "4.4")):
            libs = self.system.root / release[1:] / "libs"
            if not libs.exists():
                shutil.copytree(fetch_jars(version).directory, libs)
            self.write(f"{release}/{START}", START_SCRIPT, 0o755)
            self.write(f"{release}/{PROPERTIES}", self.full_properties)
            self.system.run(f"install -d -o {SERVICE_USER} {release}/logs")
        self.write(
            "/usr/local/bin/run-kafka", f"#!/bin/sh\ncd {LINK}\nexec {START} {PROPERTIES}", 0o755
        )

    def write(self, path, text, mode=0o644):
        self.system.write(path[1:], text, mode)

    def start_old_release(self, layout, unit_lines=""):
        lines, switch = LAYOUTS[layout]
        self.write(DROP_IN, f"[Service]\nExecStart=\n{lines}\n{unit_lines}\n")
        self.write(SWITCH_RELEASE, f"#!/bin/sh\n{switch}\n", 0o755)
        self.system.run(f"ln -sfn {OLD} {LINK}; systemctl daemon-reload; systemctl restart kafka")
        self.fleet.wait_healthy()

    def write_new_properties(self, text):
        self.write(f"{NEW}/{PROPERTIES}", text)

    def remove_new_properties(self):
        self.system.run(f"rm -f {NEW}/{PROPERTIES}")

    def roll(self, *arguments, sudo="ALL=(ALL) NOPASSWD: ALL"):
        sudoers = self.system.root / "etc/sudoers.d/ops"
        with temporarily_edited(sudoers, lambda text: f"{text}{OPERATOR} {sudo}\n"):
            result = self.fleet.roll("--broker-ids", "2", *arguments)
        print(result.output)
        return result


@pytest.fixture
def releases(fleet):
    releases = Releases(fleet)
    yield releases
    releases.system.run("systemctl stop kafka")  # the fleet then starts its own unit again


# Each kind of SSH user has extra lines for the unit, and a sudoers rule.
LOGINS = {
    "full sudo": ("", "ALL=(ALL) NOPASSWD: ALL"),
    "restricted": ("PrivateTmp=true", f"ALL=(root) NOPASSWD: {SWITCH_RELEASE}"),
}


@pytest.mark.parametrize("login", LOGINS)
@pytest.mark.parametrize("layout", ["ExecStart", "shell", "relative", "link"])
def test_file_of_the_new_release_is_checked_before_the_run(releases, layout, login):
    """The broker still runs Kafka 4.1, but its next start will use 4.4. The tool must therefore
    check the properties file of 4.4. It refuses the roll if that file lacks the retention setting,
    or does not exist. It accepts a file that only changes num.io.threads."""
    # ``layout`` is how the unit refers to the release, and ``login`` is what sudo allows.
    unit_lines, sudo = LOGINS[login]
    releases.start_old_release(layout, unit_lines)
    releases.system.run(SWITCH_RELEASE)
    invocation = releases.node.invocation

    releases.write_new_properties(releases.full_properties.replace(RETENTION, ""))
    result = releases.roll(sudo=sudo)
    assert result.exit_code == ExitCode.REFUSED
    assert "`log.retention.hours=720` is gone" in result.output

    releases.remove_new_properties()
    result = releases.roll(sudo=sudo)
    assert result.exit_code == ExitCode.REFUSED
    assert f"{PROPERTIES}, which does not exist" in result.output
    assert releases.node.invocation == invocation

    releases.write_new_properties(releases.full_properties + CHANGED_SETTING)
    result = releases.roll(sudo=sudo)
    assert result.exit_code == 0
    assert "num.io.threads: " in result.output
    assert "Kafka: 4.1.1 -> 4.4.0" in result.output
    assert "started with 1 changed setting" in result.output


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
    """The --while-stopped command switches to a new release, which has its own properties file. If
    that file lacks the retention setting, Kafka would delete old records, so the tool must not
    start the broker. If the file only changes num.io.threads, the upgrade succeeds."""
    # ``layout`` is how the unit refers to the release, and ``login`` is what sudo allows.
    unit_lines, sudo = LOGINS[login]
    releases.start_old_release(layout, unit_lines)
    releases.write_new_properties(releases.full_properties.replace(RETENTION, ""))
    invocations = releases.node.invocations()
    result = releases.roll("--while-stopped", SWITCH_RELEASE, sudo=sudo)
    assert result.exit_code == ExitCode.BROKER_DOWN
    assert result.code == "restart-loses-data"
    # The broker has no process, and systemd has recorded no new start.
    assert releases.node.pid == 0
    assert releases.node.invocations() == invocations

    releases.start_old_release(layout, unit_lines)
    releases.write_new_properties(releases.full_properties + CHANGED_SETTING)
    result = releases.roll("--while-stopped", SWITCH_RELEASE, sudo=sudo)
    assert result.exit_code == 0
    assert "Kafka 4.4.0 instead of 4.1.1" in result.output


def test_missing_properties_file_of_the_new_release_is_reported_after_the_switch(releases):
    """The unit starts Kafka through a symlink. While the broker is stopped, the symlink is moved to
    a release without server.properties. The final message must name the missing file."""
    releases.start_old_release("link")
    releases.remove_new_properties()

    result = releases.roll("--while-stopped", SWITCH_RELEASE)

    assert result.exit_code == ExitCode.BROKER_DOWN
    assert f"{LINK}/{PROPERTIES}, which does not exist" in result.last_message


def test_properties_file_with_a_relative_path_in_a_wrapper_is_partly_checked(releases):
    """The unit starts Kafka through a wrapper script, so the tool cannot tell which properties file
    the next start will read. The plan must say "partly checked", and must not claim that no setting
    differs. The tool still checks the file that the broker was started with."""
    releases.start_old_release("wrapper")
    result = releases.roll("--dry-run")
    assert result.exit_code == 0
    assert "partly checked" in result.output
    assert "no setting of" not in result.output

    # The upgrade deletes the retention setting from that file. A start could now delete old
    # records, so the tool leaves the broker stopped (pid 0).
    result = releases.roll("--while-stopped", f"sed -i /retention.hours/d {OLD}/{PROPERTIES}")
    assert result.exit_code == ExitCode.BROKER_DOWN
    assert result.code == "restart-loses-data"
    assert releases.node.pid == 0

    # Restore the file and the broker for later tests.
    releases.write(f"{OLD}/{PROPERTIES}", releases.full_properties)
    releases.start_old_release("wrapper")
    assert releases.roll().exit_code == 0  # this roll clears the recorded data loss


@pytest.mark.parametrize("layout", ["ExecStart", "wrapper"])
def test_broker_is_stopped_again_if_the_new_release_started_without_its_retention(releases, layout):
    """The new release's properties file lacks the retention setting, so Kafka would delete old
    records. The tool cannot prevent the start here, so it must stop the broker again.

    In the `ExecStart` case, the upgrade command starts the broker itself. In the `wrapper` case, a
    wrapper script hides which properties file the broker will read.
    """
    releases.start_old_release(layout, "Restart=always")
    releases.write_new_properties(releases.full_properties.replace(RETENTION, ""))
    upgrade = (
        f"{SWITCH_RELEASE} && systemctl start kafka" if layout == "ExecStart" else SWITCH_RELEASE
    )
    invocations = releases.node.invocations()

    result = releases.roll("--while-stopped", upgrade)

    assert result.exit_code == ExitCode.BROKER_DOWN
    assert result.commands == ()
    assert "LEFT STOPPED" in result.output

    if layout == "wrapper":
        assert releases.node.invocations() != invocations
    # Despite Restart=always, systemd must not start the broker again.
    time.sleep(5)
    assert releases.node.pid == 0

    # The tool remembers the risk of data loss between runs. A successful roll on the old release
    # clears that record for later tests.
    releases.start_old_release(layout)
    assert releases.roll().exit_code == 0


def with_tls_listener(properties):
    properties = re.sub("(?m)^listeners=", r"\g<0>LOCAL://127.0.0.1:9094,", properties)
    properties = re.sub("(?m)^listener.security.protocol.map=", r"\g<0>LOCAL:SSL,", properties)
    store = f"ssl.keystore.type=PEM\nssl.keystore.location={LINK}/config/ssl/broker.pem\n"
    return properties + store


def recipe(containing):
    """Return a block of upgrade.rst, with /srv for /opt, because other tests use /opt/kafka."""
    return recipe_block(containing, "upgrade.rst").replace("/opt", "/srv")


def recipe_arguments(release=UNPACKED):
    """Return the guide's options that switch a broker to this release."""
    arguments = shlex.split(recipe("ln -sfn").replace("\\\n", " ").replace(UNPACKED, release))
    return arguments[arguments.index("--watch-clients") :]


def prepare_as_documented(releases):
    # The tarball has Kafka's sample settings, which the recipe must replace with the broker's.
    releases.write_new_properties("log.dirs=/tmp/kraft-combined-logs\nlog.retention.hours=168\n")
    # Kafka's tarball has no logs directory.
    options = "-I 'gzip -1' --exclude logs --transform s,^kafka-4.4,kafka_2.13-4.4.0,"
    releases.system.run(f"tar -cf /kafka_2.13-4.4.0.tgz {options} -C /srv kafka-4.4")
    releases.system.run(f"set -e; rm -rf {UNPACKED}; cd /\n{recipe('tar -xzf')}")


def test_documented_tarball_recipe_upgrades_a_broker_and_rolls_it_back(releases, tmp_path):
    """The broker has a TLS listener, whose private key store is in the release."""
    key_store = CertificateAuthority(tmp_path).issue("broker", "127.0.0.1").read_text()
    releases.write(f"{OLD}/config/ssl/broker.pem", key_store, 0o600)
    releases.system.run(f"chown -R {SERVICE_USER} {OLD}/config/ssl && chmod 700 {OLD}/config/ssl")
    releases.write(f"{OLD}/{PROPERTIES}", with_tls_listener(releases.full_properties))
    releases.start_old_release("link")
    prepare_as_documented(releases)
    copy = re.search("``([^`]*)`` for a directory", page("upgrade.rst"))[1]
    releases.system.run(f"{copy} {LINK}/config/ssl {UNPACKED}/config/")

    result = releases.roll(*recipe_arguments())
    assert result.exit_code == 0
    assert "Kafka 4.4.0 instead of 4.1.1" in result.output

    result = releases.roll(*recipe_arguments(OLD))
    assert result.exit_code == 0
    assert "Kafka 4.1.1 instead of 4.4.0" in result.output


# Each mistake has a command that makes it on a prepared host, and a pattern for the printed cause.
MISTAKES = {
    "a forgotten host": (f"rm -r {UNPACKED}", "can't cd to"),
    "a private release": (f"chmod 700 {UNPACKED}", f"{START}.: Permission denied"),
    "no logs directory": (f"rmdir {UNPACKED}/logs", "logs/..: No such file"),
    "a logs directory of root": (f"chown root {UNPACKED}/logs", "logs/..: Permission denied"),
    "a private copy": (f"chmod 600 {UNPACKED}/{PROPERTIES}", f"{PROPERTIES}: Permission denied"),
    "the sample file": (f"cp {NEW}/{PROPERTIES} {UNPACKED}/config", f"{PROPERTIES} differ"),
}


@pytest.mark.parametrize("mistake", MISTAKES)
def test_documented_tarball_recipe_stops_no_broker_on_an_unprepared_host(releases, mistake):
    command, cause = MISTAKES[mistake]
    releases.start_old_release("link")
    prepare_as_documented(releases)
    releases.system.run(command)
    pid = releases.node.pid

    result = releases.roll(*recipe_arguments(), "--unhealthy-time-limit", "60")

    assert releases.node.pid == pid
    assert result.code == "task-failed"
    assert re.search(cause, result.last_message)
    assert releases.system.run(f"readlink {LINK}") == OLD
