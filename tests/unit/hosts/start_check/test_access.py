"""A properties file, jars or scripts that the node's user cannot use. A script stands in for Java.

The log directories are tested in tests/lab/test_start_check.py, with the real Java classes.
"""

import os
import re
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest

from kafka_rolling_restart.hosts.facts import parse
from kafka_rolling_restart.hosts.start_check.response import (
    LAUNCH_UNFINISHED,
    Configuration,
    judge_configuration,
)
from kafka_rolling_restart.model.severity import Fault
from tests.support.effort import effort
from tests.support.local.node_process import node_process
from tests.support.local.query_script import isolated_script

pytestmark = pytest.mark.skipif(os.getuid() != 0, reason="only root can switch users")

NODE_USER = 4242
ITS_UNIT = f"User={NODE_USER}"
MISSING_CLASS = "check_unchecked the check failed: ClassNotFoundException kafka.server.KafkaConfig"
AS_NODE_USER = {"user": NODE_USER, "group": NODE_USER, "extra_groups": []}


class Host:
    """A release that belongs to root, and a node that runs from it as another user."""

    def __init__(self, directory, pid_of):
        self.directory = directory
        self.properties = self.write("server.properties", "node.id=1")
        self.jar = self.write("libs/kafka_2.13-4.4.0.jar", "a jar")
        self.script = self.write("bin/kafka-server-start.sh", "#!/bin/sh")
        self.write("bin/kafka-run-class.sh", "#!/bin/sh")
        self.write(
            "bin/systemctl", f'#!/bin/sh\nfor word; do grep "^$word=" {directory}/unit; done'
        )
        self.set_java_output("")
        self.pid = pid_of(directory / "bin/java", "-cp", self.jar, "kafka.Kafka", self.properties)

    def write(self, path, text):
        file = self.directory / path
        file.parent.mkdir(exist_ok=True)
        file.write_text(f"{text}\n")
        file.chmod(0o755)
        return file

    def set_java_output(self, line):
        self.write(
            "bin/java", f"#!/bin/sh\ncat >/dev/null; echo 'check_begun\n{line}\ncheck_finished'"
        )

    def send(self, *query, edit=str, **login):
        return subprocess.check_output(
            ["sh", "-s"],
            input=edit(isolated_script(*query)),
            env={"PATH": f"{self.directory}/bin:/usr/bin:/bin"},
            cwd="/",
            text=True,
            **login,
        )

    def check(self, *unit, runner="", is_stopped=False, **options):
        start = f"ExecStart={runner}{self.script} {self.properties}"
        self.write("unit", "\n".join([start, *unit]))
        query = ["configuration", self.pid, "", "service", "kafka"]
        if is_stopped:
            launch = [value for _, value in parse(self.send("launch", self.pid))]
            query = ["stopped_configuration", "service", "kafka", *launch]
        return judge_configuration(self.send(*query, **options), Configuration())


@pytest.fixture
def host():
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory())).resolve()
        directory.chmod(0o755)
        yield Host(
            directory,
            lambda *command: stack.enter_context(node_process(*command, cwd="/", **AS_NODE_USER)),
        )


@pytest.mark.parametrize(
    "options",
    effort([{}], full=[{}, AS_NODE_USER, {"is_stopped": True}]),
    ids=lambda options: "-".join(options) or "root",
)
def test_unreadable_file_is_refused_if_the_unit_keeps_its_user(host, options):
    host.properties.chmod(0o600)
    result = host.check(ITS_UNIT, f"Group={NODE_USER}", **options)

    assert f"`chown {NODE_USER} {host.properties}`" in result.broken
    assert result.fault is Fault.LAUNCH


UNITS_THAT_MAY_DIFFER = [
    pytest.param([], id="no user"),
    pytest.param([ITS_UNIT, "SupplementaryGroups=root"], id="a new group"),
    pytest.param([ITS_UNIT, "ExecStartPre=/bin/chown -R 4242 /etc/kafka"], id="chown"),
    pytest.param([ITS_UNIT, "ExecStartPre=/usr/bin/confd"], id="another command"),
]


@pytest.mark.parametrize(
    "unit",
    effort(UNITS_THAT_MAY_DIFFER[:1], full=UNITS_THAT_MAY_DIFFER),
)
def test_unreadable_file_is_a_warning_if_the_start_may_differ(host, unit):
    host.properties.chmod(0o600)
    result = host.check(*unit)

    (warning,) = result.denials
    assert f"`chown {NODE_USER} {host.properties}`" in warning
    assert not result.broken


def test_file_that_is_readable_through_a_group_is_checked(host):
    os.chown(host.properties, 0, NODE_USER)
    host.properties.chmod(0o640)
    result = host.check(ITS_UNIT)

    assert (result.broken, result.denials, result.unchecked) == ("", (), ())


def test_another_login_concludes_nothing_from_an_unreadable_file(host):
    host.properties.chmod(0o600)
    result = host.check(ITS_UNIT, **{**AS_NODE_USER, "user": NODE_USER + 1})

    assert (result.broken, result.denials) == ("", ())
    assert result.denied


def without_setpriv(script):
    return script.replace("/usr/bin/setpriv", "/missing/setpriv")


def test_missing_setpriv_is_not_taken_for_a_missing_path(host):
    """Unlike dash, bash says "No such file or directory" of a program."""
    (host.directory / "bin/sh").symlink_to("/bin/bash")
    result = host.check(ITS_UNIT, edit=without_setpriv)

    assert not result.broken
    assert "`setpriv`" in result.unchecked[0]
    assert "inaccessible" not in host.send("disk_space", host.pid, "/", edit=without_setpriv)
    assert "inaccessible" in host.send("disk_space", host.pid, "/missing")


def test_warning_of_the_dynamic_loader_is_not_taken_for_a_failed_query(host):
    def with_stale_preload(script):
        return f"export LD_PRELOAD={host.directory}/removed.so\n{script}"

    assert "inaccessible" in host.send("disk_space", host.pid, "/missing", edit=with_stale_preload)


PRIVATE_PATHS = [("libs/kafka_2.13-4.4.0.jar", {}), ("libs", AS_NODE_USER)]


@pytest.mark.parametrize(
    ("path", "login"),
    effort(PRIVATE_PATHS[:1], full=PRIVATE_PATHS),
)
def test_unreadable_jars_explain_a_missing_class(host, path, login):
    (host.directory / path).chmod(0o700)
    host.set_java_output(MISSING_CLASS)
    result = host.check(ITS_UNIT, **login)

    (warning,) = result.denials
    assert f"the user {NODE_USER} cannot read the jars in {host.jar.parent}," in warning
    assert not result.failures
    assert not result.mark  # the fix changes no file of the fingerprint


@pytest.mark.parametrize(("mode", "java_output"), [(0o600, ""), (0o644, MISSING_CLASS)])
def test_jars_are_blamed_only_if_one_is_unreadable_and_a_class_is_missing(host, mode, java_output):
    host.jar.chmod(mode)
    host.set_java_output(java_output)
    result = host.check(ITS_UNIT)

    assert not result.denials
    assert bool(result.failures) == bool(java_output)


CLOSED_SCRIPTS = [
    ("kafka-server-start.sh", 0o700),
    ("kafka-server-start.sh", 0o711),
    ("kafka-run-class.sh", 0o644),
]


@pytest.mark.parametrize(("name", "mode"), effort(CLOSED_SCRIPTS[:1], full=CLOSED_SCRIPTS))
def test_one_command_opens_the_scripts_and_jars_but_no_other_file(host, name, mode):
    (host.script.parent / name).chmod(mode)
    host.jar.chmod(0o600)
    secret = host.write("config/secret", "")
    secret.chmod(0o600)
    host.set_java_output(MISSING_CLASS)

    (warning,) = host.check(ITS_UNIT).denials
    assert f"the user {NODE_USER} cannot run {host.script}," in warning
    subprocess.run(re.search("`(.*?)`", warning)[1], shell=True, check=True)

    assert not host.check(ITS_UNIT).denials
    assert secret.stat().st_mode & 0o777 == 0o600


def test_advice_for_confluents_package_changes_no_other_program():
    output = "user cp-kafka\ndenied_script /usr/bin/kafka-server-start\nend"
    (warning,) = judge_configuration(output, Configuration()).denials

    assert "/usr/bin/kafka-* && chmod -R a+rX /usr/share/java/kafka`" in warning


STARTS_THAT_CAN_RUN_IT = [
    pytest.param([ITS_UNIT], "/bin/bash ", id="a shell reads it"),
    pytest.param([ITS_UNIT, "SupplementaryGroups=root"], "", id="a new group"),
    pytest.param([ITS_UNIT, "BindPaths=/srv:/opt"], "", id="a mount"),
]


@pytest.mark.parametrize(
    ("unit", "runner"), effort(STARTS_THAT_CAN_RUN_IT[:1], full=STARTS_THAT_CAN_RUN_IT)
)
def test_script_is_not_reported_if_the_next_start_may_run_it(host, unit, runner):
    host.script.chmod(0o754)

    assert not host.check(*unit, runner=runner).denials


def test_missing_script_is_not_blamed_on_its_permissions(host):
    host.script.unlink()
    (warning,) = host.check(ITS_UNIT).denials

    assert f"its unit runs {host.script}, which does not exist" in warning


@pytest.mark.parametrize("user", effort(["nobody"], full=["nobody", "misspelled"]))
def test_new_user_is_reported_without_advice_for_the_old_one(host, user):
    host.properties.chmod(0o600)
    result = host.check(f"User={user}", f"MainPID={host.pid}")

    (warning,) = result.denials
    assert f"as the user {user} instead of {NODE_USER}" in warning
    assert not result.broken


def test_launch_check_that_does_not_finish_is_a_failure(host):
    """This Java responds only as Kafka's check does."""
    host.write("bin/busctl", "#!/bin/sh")
    host.set_java_output(
        "check_definitions eJwDAAAAAAE=\ncheck_version 4\ncheck_properties_changed 0"
    )

    assert host.check(ITS_UNIT).failures == (LAUNCH_UNFINISHED,)


@pytest.mark.parametrize(
    ("unit", "runner"),
    [([], "/usr/bin/sudo "), (["MainPID=1"], "/opt/wrapper ")],
    ids=["in its command", "in a wrapper, which is its main process"],
)
def test_user_of_a_unit_that_switches_to_another_is_not_reported(host, unit, runner):
    assert not host.check("User=nobody", *unit, runner=runner).denials
