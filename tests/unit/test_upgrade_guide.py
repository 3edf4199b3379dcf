"""The --before-stop commands of the upgrade guide, in a local shell.

tests/systemd/test_tarball.py runs them on a real broker, and covers the permissions of its user.
"""

import os
import re
import shlex
import subprocess
import tarfile

import pytest

from kafka_rolling_restart.cli.values import node_command
from kafka_rolling_restart.hosts.privileges import Privileges
from tests.support.readers.manual import page, recipe_block

RELEASE = "kafka_2.13-4.4.0"
PACKAGE_CHECK, TARBALL_CHECK = dict.fromkeys(
    re.findall(r"--before-stop '(\s*java [^']*)'", page("upgrade.rst"))
)
UNPACK, COPY_PROPERTIES, CREATE_LOGS = recipe_block("tar -xzf", "upgrade.rst").splitlines()


class Host:
    """A directory with the old release and the new tarball. The test's own user is Kafka's user."""

    def __init__(self, root, java_version="17.0.11"):
        self.root = root
        self._write("bin/java", f"#!/bin/sh\necho 'openjdk version \"{java_version}\"' >&2")
        self._write("bin/apt-get", "#!/bin/sh")
        self._write("bin/sudo", '#!/bin/sh\nshift 2\nexec "$@"')  # drops `-u kafka`
        self._write("opt/kafka/config/server.properties", "log.dirs=/var/lib/kafka")
        self._write("new/config/server.properties", "log.dirs=/tmp/kraft-combined-logs")
        self._write("new/bin/kafka-server-start.sh", "#!/bin/sh")
        with tarfile.open(root / f"{RELEASE}.tgz", "w:gz") as tarball:
            tarball.add(root / "new", RELEASE)

    def _write(self, name, text):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{text}\n")
        path.chmod(0o700)

    def run(self, command):
        command = command.replace("/opt", '"$ROOT"/opt').replace("-o kafka", f"-o {os.getuid()}")
        return subprocess.run(
            ["sh", "-c", command],
            cwd=self.root,
            env={"PATH": f"{self.root}/bin:{os.defpath}", "ROOT": str(self.root)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=10,
        )

    def run_before_stop(self, argument):
        """Run the value of --before-stop in the shell that the tool would pass to sudo."""
        command = node_command(argument)
        tasks = {"--before-stop": command}
        privileges = Privileges(None, None, "stop", "start", tasks, None, is_controller=False)
        return self.run(shlex.join(privileges.argv(command)))

    def prepare(self, *steps):
        for step in steps:
            self.run(step).check_returncode()


@pytest.mark.parametrize(
    ("version", "is_accepted"),
    [("1.8.0_412", False), ("11.0.23", False), ("17", True), ("17.0.11", True), ("25.0.1", True)],
)
def test_prepared_host_needs_java_17(version, is_accepted, tmp_path):
    host = Host(tmp_path, version)
    host.prepare(UNPACK, COPY_PROPERTIES, CREATE_LOGS)

    for check in (PACKAGE_CHECK, TARBALL_CHECK):
        assert (host.run_before_stop(check).returncode == 0) == is_accepted


@pytest.mark.parametrize(
    ("steps", "cause"),
    [
        pytest.param((), RELEASE, id="a forgotten host"),
        pytest.param((UNPACK, COPY_PROPERTIES), "logs", id="no logs directory"),
        pytest.param((UNPACK, CREATE_LOGS), "server.properties differ", id="the sample file"),
    ],
)
def test_tarball_check_names_the_step_that_was_missed(steps, cause, tmp_path):
    host = Host(tmp_path)
    host.prepare(*steps)

    process = host.run_before_stop(TARBALL_CHECK)

    assert process.returncode != 0
    assert cause in process.stdout.splitlines()[-1]
