"""The real script reads and runs a node's files with the permissions of the node's user."""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from kafka_rolling_restart.hosts.facts import SCRIPT, parse
from tests.support.local.query_script import run_in_shell, run_query

# As in a container, these IDs have no names on the host.
USER = 4242
GROUP = 4343
NOBODY = "65534 65534"
SECRET = "the secret of root"
FAKE_JAVA = """#!/bin/sh
{{ id -u; id -G; env; ls -l /proc/$$/fd; }} > {directory}/inherited
cat > /dev/null
echo check_finished
"""
needs_root = pytest.mark.skipif(os.getuid() != 0, reason="only root can be another user")


class Installation:
    """A user's Kafka installation, next to a file that only root can read."""

    def __init__(self, name: str) -> None:
        Path(name).chmod(0o755)
        self.root_only_directory = Path(name) / "closed"
        self.root_only_directory.mkdir(mode=0o700)
        self.secret = self.root_only_directory / "secret"
        self.secret.write_text(f"node.id=7\nERROR {SECRET}\n")
        (self.root_only_directory / ".kafka_cleanshutdown").touch()
        self.path = Path(name) / "its"
        self.properties = self.path / "server.properties"
        self.java = self.path / "bin" / "java"
        for path in (self.path, self.path / "libs", self.path / "bin"):
            path.mkdir()
        self.properties.write_text("node.id=1\n")
        self.java.write_text(FAKE_JAVA.format(directory=self.path))
        self.java.chmod(0o755)
        for path in (self.path, *self.path.rglob("*")):
            os.chown(path, USER, USER)
        self.link_to_secret("server.log")

    def link_to_secret(self, name: str) -> None:
        """Replace a file with a symlink to root's secret file."""
        (self.path / name).unlink(missing_ok=True)
        (self.path / name).symlink_to(self.secret)

    @contextmanager
    def process(self, mode: int = 0o755, user: int = USER) -> "Iterator[int]":
        """Run a process of the user with the command line of a node."""
        program = self.root_only_directory.parent / "java"
        shutil.copy("/bin/sh", program)
        program.chmod(mode)
        jar = f"{self.path}/libs/kafka_2.13-4.4.0.jar"
        # Without -p, a set-user-ID shell would give up its effective user.
        command = [self.java, "-p", "-c", "echo; read line", "sh"]
        command += ["-cp", jar, "kafka.Kafka", self.properties]
        with subprocess.Popen(
            command,
            executable=program,
            user=user,
            group=user,
            extra_groups=[GROUP],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        ) as process:
            assert process.stdout is not None
            assert process.stdout.readline()  # wait until the shell is running
            yield process.pid
            assert process.poll() is None
            process.kill()


@pytest.fixture
def installation() -> Iterator[Installation]:
    with tempfile.TemporaryDirectory() as name:
        yield Installation(name)


def owner_of(pid: int) -> str:
    return dict(parse(run_query("sh", "settings", pid)))["owner"].strip()


@needs_root
@pytest.mark.parametrize(
    ("mode", "user", "expected_owner"),
    [
        (0o755, USER, f"{USER} {USER} {GROUP}"),
        (0o4755, USER, f"{USER} {USER} {GROUP}"),  # setuid root, like su
        (0o4755, 0, NOBODY),  # like sudo, whose real user is also root
        (0o755, 0, f"0 0 {GROUP}"),
    ],
)
def test_process_owner_is_the_user_who_started_it(
    installation: Installation, mode: int, user: int, expected_owner: str
) -> None:
    """``user`` starts a program that belongs to root and has the file mode ``mode``.

    The script reports the process's real user as "UID GID GROUPS". Any user can start sudo, whose
    real user is root. The script therefore treats such a setuid process as `nobody`.
    """
    with installation.process(mode, user) as pid:
        assert owner_of(pid) == expected_owner, (oct(mode), user)


@needs_root
def test_root_of_a_container_is_not_root_of_its_host(tmp_path: Path) -> None:
    """A chroot stands in for a container.

    A container's root user could create symlinks to the host's files. The script therefore treats
    that user as `nobody`.
    """
    script = f"import os; os.chroot({str(tmp_path)!r}); print(flush=True); os.read(0, 1)"
    command = [sys.executable, "-c", script]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline()
        assert owner_of(process.pid) == NOBODY


@needs_root
@pytest.mark.parametrize("mode", [0o755, 0o4755], ids=["plain", "set-user-ID"])
def test_users_symlink_does_not_expose_files_of_the_ssh_user(
    installation: Installation, mode: int
) -> None:
    """The node's user replaces its files with symlinks to root's private files.

    The SSH user is root, but no query may reveal those files. The node's own file contains
    node.id=1. Root's file contains node.id=7 and `SECRET`.
    """
    with installation.process(mode) as pid:
        assert "set node.id=1" in run_query("sh", "settings", pid)
        installation.link_to_secret("server.properties")
        (installation.path / "data").symlink_to(installation.root_only_directory)
        owner = owner_of(pid)
        responses = [
            run_query("sh", "settings", pid),
            run_query("sh", "search", "", str(installation.path)),
            run_query("sh", "log", "", "", "", installation.path, 100, owner),
            run_query("sh", "configuration", pid, "", "service", ""),
            run_query("sh", "log_dirs", owner, installation.path / "data"),
            run_query("sh", "changes", pid, installation.path),
        ]
    # "folder yes" would reveal the clean shutdown file in root's private directory.
    for private_text in ("node.id=7", SECRET, "folder yes", f"{installation.path}/data/"):
        assert private_text not in "".join(responses)
    # The fake Java creates this file when it runs. It must not have run on the private file.
    assert not (installation.path / "inherited").exists()


@needs_root
def test_settings_are_not_read_if_the_host_cannot_switch_user(installation: Installation) -> None:
    """Without setpriv, the response names the file but has no `set` lines with its content."""
    script = SCRIPT.replace("/usr/bin/setpriv", "/usr/bin/missing")
    assert script != SCRIPT

    with installation.process() as pid:
        output = run_in_shell("sh", "sh -s", f"{script}\nanswer settings {pid}\n")
    assert f"file {installation.properties}\n" in output
    assert "set " not in output


@needs_root
@pytest.mark.parametrize("mode", [0o755, 0o4755], ids=["plain", "set-user-ID"])
def test_users_program_inherits_nothing_from_the_ssh_login(
    installation: Installation, mode: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The fake Java writes its uid, groups, environment and open files to `inherited`."""
    monkeypatch.setenv("TOKEN", SECRET)
    with installation.process(mode) as pid:
        assert "check_finished" in run_query("sh", "configuration", pid, "", "service", "")

    inherited_state = (installation.path / "inherited").read_text()
    assert inherited_state.startswith(f"{USER}\n{USER} {GROUP}\n")
    assert SECRET not in inherited_state

    open_files = re.findall(r"-> (.*)", inherited_state)
    allowed_prefixes = ("pipe:", "/dev/null", str(installation.path))
    assert [file for file in open_files if not file.startswith(allowed_prefixes)] == []


@needs_root
def test_change_in_a_directory_unreadable_to_the_broker_is_detected(
    installation: Installation,
) -> None:
    """Only root can read the --if-newer directory, and the SSH user is root.

    The operator chose this path, so the script reads it as the SSH user and not as the node's user.
    """
    with installation.process() as pid:
        output = run_query("sh", "changes", pid, installation.root_only_directory)
    assert "newest" in output
    assert "failed" not in output


@pytest.mark.parametrize(
    ("uid", "cgroup", "is_foreign"),
    [
        (1000, "/user.slice/user-1000.slice/session-3.scope", False),
        (0, "/user.slice/user-0.slice/session-3.scope", False),
        (1001, "/system.slice/kafka.service", False),  # the unit's user has changed
        (1001, "/system.slice/docker-4f1d.scope", False),  # the image's user has changed
        (1001, "/docker/4f1d", False),
        (1001, "/user.slice/user-1001.slice/session-3.scope", True),
        (1001, "/user.slice/user-1001.slice/user@1001.service/app.slice/kafka.service", True),
        (1001, "/system.slice/cron.service", True),
        (1001, "/", True),  # there is no systemd
    ],
)
def test_other_users_process_matches_only_if_root_controls_it(
    uid: int, cgroup: str, is_foreign: bool
) -> None:
    """A process that looks like Kafka runs as ``uid`` in ``cgroup``. The node ran as ``owner``.

    Any user can start such a process. The script accepts the process if it belongs to the node's
    owner or to root. It also accepts a process that root has put into the node's unit or into a
    container. `is_stranger` is true for any other process.
    """
    for unit, owner, should_reject in (
        ("kafka", "1000 1000", is_foreign),  # the node ran as uid 1000
        ("kafka", "0 0", is_foreign or uid == 1000),  # it ran as root, so 1000 is another user
        ("''", "0 0", False),  # without a unit, a node that ran as root may get its own user
    ):
        script = f"uid={uid}\ngroup={cgroup}\nis_stranger {unit} '{owner}' && say yes\n:\n"
        output = run_in_shell("sh", "sh -s", f"{SCRIPT}\n{script}")
        assert (output == "yes\n") is should_reject, (uid, cgroup, unit, owner)


@needs_root
def test_a_process_of_another_account_is_not_taken_for_the_node(installation: Installation) -> None:
    """The process runs as `USER`. ``owner`` is the node's known owner, or empty if unknown."""
    fake_cgroup_lookup = "find_group() { group=/user.slice/user-4242.slice/session-3.scope; }"
    with installation.process() as pid:
        for owner, is_found in (("", True), (f"{USER} {USER}", True), ("4444 4444", False)):
            script = (
                f"{SCRIPT}\n{fake_cgroup_lookup}\nanswer search '' {installation.path} '{owner}'\n"
            )
            assert (f"\njava {pid} " in run_in_shell("sh", "sh -s", script)) is is_found, owner


@needs_root
def test_other_users_process_is_not_taken_for_a_running_command() -> None:
    """A process has the name of one of our commands. It matches only if it runs as our user."""
    name = f"kafka-rolling-restart-{os.getpid()}"
    command = ["tail", "-f", "/dev/null", "--", name]
    other_user, own_user = USER, None
    match, no_match = 0, 1  # the exit codes of pgrep
    for user, exit_code in ((other_user, no_match), (own_user, match)):
        with subprocess.Popen(command, user=user, stderr=subprocess.PIPE) as process:
            assert process.stderr is not None
            assert process.stderr.readline()  # wait until tail is running
            assert f"found {exit_code}\n" in run_query("sh", "command_runs", name)
            process.kill()
