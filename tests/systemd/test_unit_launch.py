"""The check of what a unit will launch, with the sudoers lines of the guide."""

import re
import shutil
import time

import pytest

from tests.lab.command import ExitCode
from tests.lab.jars import EXPORTER, fetch_jars
from tests.support.clusters.systemd_runs import launch as launch_roll
from tests.support.clusters.systemd_runs import temporarily_edited
from tests.support.readers.manual import recipe_block
from tests.support.samples import unit_launches
from tests.support.samples.unit_launches import (
    LAUNCHES,
    REFUSED,
    SECRET,
    SOUND,
    UNKNOWN,
    WARNED,
    Launch,
)

from . import units
from .rootfs import OPERATOR, SERVICE_USER

DIRECTORY = "/srv/launch"
LINK = f"{DIRECTORY}/kafka"
START = f"{LINK}/bin/kafka-server-start.sh"
UNITS = "/etc/systemd/system"
FIX = "/usr/local/bin/fix"
NO_CHANGE = Launch("no change", SOUND)


class Host:
    """The host of broker 2, which runs the release `old` through a link."""

    def __init__(self, fleet, agent):
        self.fleet = fleet
        self.node = fleet.nodes[2]
        self.system = self.node.system
        self.run(f"rm -rf {DIRECTORY}")
        self.write(f"{DIRECTORY}/jdk/bin/java", unit_launches.NEXT_JAVA)
        shutil.copy(agent, self.system.root / DIRECTORY[1:] / "agent.jar")
        self.run(f"cd {DIRECTORY}\n{unit_launches.MAKE_FILES}")
        self.switch_to("old")
        self.run(f"install -d -o {SERVICE_USER} {LINK}/logs")
        self.install(NO_CHANGE)
        self.run("systemctl restart kafka")
        fleet.wait_healthy()

    def run(self, command):
        return self.system.run(command)

    def write(self, path, text, mode=0o755):
        text = text.replace("{dir}", DIRECTORY).replace("{java}", "/usr/bin/java")
        self.system.write(path[1:], text, mode)

    def switch_to(self, name):
        """Unpack a release as root, and point the link to it."""
        release = f"{DIRECTORY}/{name}"
        self.write(f"{release}/bin/kafka-run-class.sh", unit_launches.RUN_CLASS)
        self.write(f"{release}/bin/kafka-server-start.sh", unit_launches.SERVER_START)
        self.write(f"{release}/config/secret", SECRET, 0o600)
        self.run(f"cp -rs {units.LIBS} {release}/libs && ln -sfn {name} {LINK}")
        return release

    def install(self, launch):
        """Change the broker's unit, and give the unit `probe` the same lines."""
        self.write(START, unit_launches.SERVER_START.replace("\n", f"\n{launch.edit}\n", 1))
        lines = [f'Environment="{name}={value}"' for name, value in launch.variables.items()]
        lines += ["ExecStart=", f"ExecStart={launch.command}", *launch.unit]
        if launch.file is not None:
            self.write(f"{DIRECTORY}/kafka.env", launch.file)
            lines.append("EnvironmentFile={dir}/kafka.env")
        text = "\n".join(lines)
        kafka = text.replace("{start}", f"{START} {self.node.properties}")
        probe = text.replace("{start}", f"{START} --version")
        self.write(
            f"{UNITS}/kafka.service.d/launch.conf",
            f"[Service]\nTimeoutStopSec=330\n{kafka}\n",
            0o644,
        )
        header = f"[Service]\nType=oneshot\nUser={SERVICE_USER}"
        self.write(f"{UNITS}/probe.service", f"{header}\n{probe}\n", 0o644)
        self.run("systemctl daemon-reload")

    def does_java_launch(self):
        """Return whether the unit gets as far as Kafka's main class, which prints its version."""
        return self.run("systemctl reset-failed; systemctl start probe; echo $?") == "0"

    def roll(self, *arguments):
        lines = [recipe_block(words, "setup.rst") for words in ("ALL=(root)", "ALL=(kafka)")]
        lines.append(f"NAME ALL=(root) NOPASSWD: {FIX}\n")
        sudoers = "".join(lines).replace("NAME", OPERATOR)
        with temporarily_edited(self.system.root / "etc/sudoers.d/ops", lambda _text: sudoers):
            result = self.fleet.roll("--broker-ids", "2", *arguments)
        print(result.output)
        assert SECRET not in result.output
        return result

    def urgent_warnings(self):
        result = self.roll("--dry-run", "--quiet")
        assert result.exit_code == 0
        return result.output.splitlines()


@pytest.fixture
def host(fleet, tmp_path):
    agents = fetch_jars("4.1").with_agents("new", tmp_path / "agents")
    host = Host(fleet, next(agents.directory.glob(EXPORTER)))
    yield host
    host.run("systemctl stop kafka")  # the fleet then starts its own unit again


def test_each_verdict_matches_a_real_launch(host):
    """The cases share one test, because each test restarts the broker twice."""
    invocation = host.node.invocation
    for launch in LAUNCHES:
        print(f"--- {launch.name}")
        host.install(launch)
        result = host.roll("--dry-run", "--quiet")

        assert result.exit_code == (ExitCode.REFUSED if launch.verdict == REFUSED else 0)
        assert bool(result.output) is (launch.verdict not in (SOUND, UNKNOWN))
        assert launch.reason in result.output
        if launch.verdict in (SOUND, UNKNOWN):
            plan = host.roll("--dry-run").output
            assert ("partly checked" in plan) is bool(launch.note)
            assert launch.note in plan
        if launch.verdict != WARNED:
            assert host.does_java_launch() is (launch.verdict == SOUND)
    assert host.node.invocation == invocation


def test_before_stop_may_install_the_agent_and_open_the_properties_file(host):
    agent = unit_launches.opts("-javaagent:{dir}/new.jar=127.0.0.1:19404:{dir}/rules.yml")
    host.install(Launch("new agent", REFUSED, agent))
    host.run(f"chmod 600 {host.node.properties}")
    invocation = host.node.invocation
    open_file = f"#!/bin/sh\nchmod 644 {host.node.properties}\n"

    host.write(FIX, open_file)
    result = host.roll("--before-stop", FIX, "--unhealthy-time-limit", "15")
    assert (result.exit_code, result.code) == (ExitCode.ENDED_EARLY, "configuration-broken")
    assert "new.jar" in result.last_message
    assert host.node.invocation == invocation

    host.run(f"chmod 600 {host.node.properties}")
    host.write(FIX, open_file + "cp {dir}/agent.jar {dir}/new.jar\n")
    assert host.roll("--before-stop", FIX).exit_code == 0
    assert host.node.invocation != invocation


@pytest.mark.parametrize(
    ("mistake", "warning_count"),
    [
        pytest.param("true", 1, id="no logs directory"),
        pytest.param("chmod go= . bin bin/* libs config", 2, id="umask 077"),
        pytest.param("chmod a-x bin/*", 2, id="scripts without x"),
    ],
)
def test_broker_starts_after_the_advice_about_its_new_release(host, mistake, warning_count):
    release = host.switch_to("new")
    host.run(f"cd {release} && {mistake}")
    assert not host.does_java_launch()

    warnings = host.urgent_warnings()
    assert len(warnings) == warning_count
    for warning in warnings:
        host.run(re.search("`(.*?)`", warning)[1])
    result = host.roll("--quiet")

    assert (result.exit_code, result.output) == (0, "")
    assert host.run(f"stat -c %a {release}/config/secret") == "600"


def test_broker_starts_after_the_advice_about_its_new_user(host):
    host.install(Launch("new user", WARNED, unit=("User=broker",)))
    (warning,) = host.urgent_warnings()
    assert f"as the user broker instead of {SERVICE_USER}" in warning

    host.run(f"useradd --system broker && chown broker {host.node.properties} {LINK}/logs")
    host.run(f"chmod 600 {host.node.properties}")
    host.write(FIX, f"#!/bin/sh\nchown -R broker {host.node.data} {LINK}/logs\n")
    try:
        result = host.roll("--while-stopped", FIX)
        user = host.run(f"ps -o user= -p {host.node.pid}")
    finally:
        files = f"{host.node.data} {host.node.properties}"
        host.run(f"systemctl stop kafka; chown -R {SERVICE_USER} {files}; userdel broker")
        host.run(f"chown root {host.node.properties}")

    assert (result.exit_code, user) == (0, "broker")
    assert "`chown" not in result.output


def needs(verdict, *lines, reason="", **options):
    return Launch(" ".join(lines), verdict, reason=reason, unit=lines, **options)


NO_FILE = "EnvironmentFile={dir}/new.env"
NO_DIRECTORY = "WorkingDirectory={dir}/work"
NEEDS = [
    needs(REFUSED, NO_FILE, reason="new.env, which does not exist"),
    needs(REFUSED, NO_FILE, reason="new.env", command="/usr/bin/env A=b {start}"),
    needs(REFUSED, NO_FILE, "PrivateTmp=yes", "[Unit]", "Wants=gone.service", reason="new.env"),
    needs(SOUND, "EnvironmentFile=-{dir}/new.env"),
    needs(SOUND, "EnvironmentFile={dir}/*.env"),
    needs(REFUSED, NO_DIRECTORY, "ExecStartPre=+/bin/mkdir {dir}/work", reason="working directory"),
    needs(REFUSED, NO_DIRECTORY, "LogsDirectory=probe", reason="working directory"),
    needs(SOUND, "WorkingDirectory=-{dir}/work"),
    needs(SOUND, "WorkingDirectory=/var/lib/probe", "StateDirectory=probe"),
    needs(SOUND, "WorkingDirectory=/run/probe", "RuntimeDirectory=probe"),
    needs(REFUSED, "[Unit]", "Requires=gone.service", reason="gone.service, which does not exist"),
    needs(REFUSED, "[Unit]", "BindsTo=zookeeper.service", reason="which is masked"),
    needs(SOUND, "[Unit]", "Wants=zookeeper.service gone.service", "Requires=dbus.service"),
    needs(
        WARNED,
        NO_FILE,
        "[Unit]",
        "Requires=render.service",
        "After=render.service",
        reason="such as render.service",
    ),
]


def test_each_verdict_on_what_the_unit_needs_matches_systemd(host):
    render = "[Service]\nType=oneshot\nExecStart=/usr/bin/touch {dir}/new.env\n"
    host.write(f"{UNITS}/render.service", render, 0o644)
    # It has to run, because systemd stops a unit that is bound to an inactive one.
    zookeeper = "[Service]\nExecStart=/bin/sleep infinity\n"
    host.write("/lib/systemd/system/zookeeper.service", zookeeper, 0o644)
    host.run("systemctl start zookeeper && systemctl mask zookeeper")
    for launch in NEEDS:
        print(f"--- {launch.name}")
        host.install(launch)
        result = host.roll("--dry-run", "--quiet")

        assert result.exit_code == (ExitCode.REFUSED if launch.verdict == REFUSED else 0)
        assert bool(result.output) is (launch.verdict != SOUND)
        assert launch.reason in result.output
        assert host.does_java_launch() is (launch.verdict != REFUSED)


def test_environment_file_that_a_new_release_lacks_is_named_after_the_failed_start(host):
    release = host.switch_to("new")
    host.run(f"install -d -o {SERVICE_USER} {release}/logs && ln -sfn old {LINK}")
    host.install(needs(SOUND, f"EnvironmentFile={LINK}/config/kafka.env"))
    host.write(FIX, f"#!/bin/sh\ntouch {LINK}/config/kafka.env\n")
    repaired = host.roll("--before-stop", FIX, "--quiet")
    assert repaired.exit_code == 0
    assert "kafka.env, which does not exist" in repaired.output

    host.write(FIX, f"#!/bin/sh\nln -sfn new {LINK}\n")
    result = host.roll("--while-stopped", FIX)

    assert (result.exit_code, result.code) == (ExitCode.BROKER_DOWN, "broker-cannot-start")
    assert f"cannot start. Its unit needs the environment file {LINK}" in result.last_message
    host.run(f"cp -p {DIRECTORY}/old/config/kafka.env {release}/config && systemctl start kafka")
    host.fleet.wait_healthy()


def test_reboot_loads_a_unit_that_was_corrected_on_disk(host):
    drop_in = f"{UNITS}/kafka.service.d/launch.conf"
    arguments = ("--broker-ids", "2", "--reboot")
    full_sudo = f"{OPERATOR} ALL=(ALL) NOPASSWD: ALL\n"
    with temporarily_edited(host.system.root / "etc/sudoers.d/ops", lambda _text: full_sudo):
        host.run(f"echo Environment=KAFKA_HEAP_OPTS=-Xmx400mb >> {drop_in}")
        assert "has changed on disk" in host.fleet.roll(*arguments, "--dry-run").output
        host.run("systemctl daemon-reload")
        assert host.fleet.roll(*arguments).exit_code == ExitCode.REFUSED

        host.run(f"sed -i s/400mb/400m/ {drop_in}")
        run = launch_roll(host.fleet, *arguments, "--quiet")
        while run.is_running():
            host.system.boot_again()
            time.sleep(0.2)
    result = run.finish(timeout=1)

    print(result.output)
    assert result.exit_code == 0
    assert "its unit has changed on disk" in result.output
