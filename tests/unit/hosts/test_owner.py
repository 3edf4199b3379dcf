"""What belongs to the user of a process is read, and run, with the rights of that user: the real
script, and processes of others."""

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

USER, GROUP = 4242, 4343  # without a name here, as in a container
NOBODY = "65534 65534"
SECRET = "the secret of root"
JAVA = """#!/bin/sh
{{ id -u; id -G; env; ls -l /proc/$$/fd; }} > {folder}/got
cat > /dev/null
echo check_finished
"""
needs_root = pytest.mark.skipif(os.getuid() != 0, reason="only root can be another user")


class Folder:
    """A folder of a user, with a program and a properties file, beside a file of root alone."""

    def __init__(self, name: str) -> None:
        Path(name).chmod(0o755)
        self.closed = Path(name) / "closed"
        self.closed.mkdir(mode=0o700)
        self.secret = self.closed / "secret"
        self.secret.write_text(f"node.id=7\nERROR {SECRET}\n")
        (self.closed / ".kafka_cleanshutdown").touch()
        self.path = Path(name) / "its"
        self.properties = self.path / "server.properties"
        self.java = self.path / "bin" / "java"
        for one in (self.path, self.path / "libs", self.path / "bin"):
            one.mkdir()
        self.properties.write_text("node.id=1\n")
        self.java.write_text(JAVA.format(folder=self.path))
        self.java.chmod(0o755)
        for one in (self.path, *self.path.rglob("*")):
            os.chown(one, USER, USER)
        self.link("server.log")

    def link(self, name: str) -> None:
        """Replace a file by a link to the one of root."""
        (self.path / name).unlink(missing_ok=True)
        (self.path / name).symlink_to(self.secret)

    @contextmanager
    def process(self, mode: int = 0o755, user: int = USER) -> "Iterator[int]":
        """Run a process of the user with the command line of a node."""
        program = self.closed.parent / "java"
        shutil.copy(str(shutil.which("tail")), program)
        program.chmod(mode)
        jar = f"{self.path}/libs/kafka_2.13-4.4.0.jar"
        words = [self.java, "-f", "/dev/null", "--", "-cp", jar, "kafka.Kafka", self.properties]
        with subprocess.Popen(
            words,
            executable=program,
            user=user,
            group=user,
            extra_groups=[GROUP],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        ) as process:
            assert process.stdout is not None and process.stdout.readline()  # it has no such jar
            yield process.pid
            process.kill()


@pytest.fixture
def folder() -> Iterator[Folder]:
    with tempfile.TemporaryDirectory() as name:
        yield Folder(name)


def owner_of(pid: int) -> str:
    return dict(parse(run_query("sh", "settings", pid)))["owner"].strip()


@needs_root
def test_process_owner_is_the_user_who_started_it(folder: Folder) -> None:
    for mode, user, owner in (
        (0o755, USER, f"{USER} {USER} {GROUP}"),
        (0o4755, USER, f"{USER} {USER} {GROUP}"),  # it acts as root, like su
        (0o4755, 0, NOBODY),  # so does sudo, whose real user is root, too
        (0o755, 0, f"0 0 {GROUP}"),
    ):
        with folder.process(mode, user) as pid:
            assert owner_of(pid) == owner, (oct(mode), user)


@needs_root
def test_root_of_a_container_is_not_root_of_its_host(tmp_path: Path) -> None:
    script = f"import os; os.chroot({str(tmp_path)!r}); print(flush=True); os.read(0, 1)"
    words = [sys.executable, "-c", script]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None and process.stdout.readline()
        assert owner_of(process.pid) == NOBODY


@needs_root
@pytest.mark.parametrize("mode", [0o755, 0o4755], ids=["plain", "set-user-ID"])
def test_users_symlink_does_not_expose_files_of_the_ssh_user(folder: Folder, mode: int) -> None:
    with folder.process(mode) as pid:
        assert "set node.id=1" in run_query("sh", "settings", pid)
        folder.link("server.properties")
        (folder.path / "data").symlink_to(folder.closed)
        owner = owner_of(pid)
        answers = [
            run_query("sh", "settings", pid),
            run_query("sh", "search", "", str(folder.path)),
            run_query("sh", "log", "", "", "", folder.path, 100, owner),
            run_query("sh", "configuration", pid, "", "service", ""),
            run_query("sh", "log_dirs", owner, folder.path / "data"),
            run_query("sh", "changes", pid, folder.path),
        ]
    for words in ("node.id=7", SECRET, "folder yes", f"{folder.path}/data/"):
        assert words not in "".join(answers)
    assert not (folder.path / "got").exists()


@needs_root
def test_settings_are_not_read_if_the_host_cannot_switch_user(folder: Folder) -> None:
    script = SCRIPT.replace("/usr/bin/setpriv", "/usr/bin/missing")
    assert script != SCRIPT
    with folder.process() as pid:
        output = run_in_shell("sh", "sh -s", f"{script}\nanswer settings {pid}\n")
    assert f"file {folder.properties}\n" in output and "set " not in output


@needs_root
@pytest.mark.parametrize("mode", [0o755, 0o4755], ids=["plain", "set-user-ID"])
def test_users_program_inherits_nothing_from_the_ssh_login(
    folder: Folder, mode: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TOKEN", SECRET)
    with folder.process(mode) as pid:
        assert "check_finished" in run_query("sh", "configuration", pid, "", "service", "")
    got = (folder.path / "got").read_text()
    assert got.startswith(f"{USER}\n{USER} {GROUP}\n") and SECRET not in got
    files = re.findall(r"-> (.*)", got)
    assert [
        file for file in files if not file.startswith(("pipe:", "/dev/null", str(folder.path)))
    ] == []


@needs_root
def test_change_in_a_directory_unreadable_to_the_broker_is_detected(folder: Folder) -> None:
    """Whoever names a path means what the login may read."""
    with folder.process() as pid:
        output = run_query("sh", "changes", pid, folder.closed)
    assert "newest" in output and "failed" not in output


def test_other_users_process_matches_only_if_root_controls_it() -> None:
    for user, group, is_stranger in (
        (1000, "/user.slice/user-1000.slice/session-3.scope", False),
        (0, "/user.slice/user-0.slice/session-3.scope", False),
        (1001, "/system.slice/kafka.service", False),  # its unit has another user now
        (1001, "/system.slice/docker-4f1d.scope", False),  # so has its image
        (1001, "/docker/4f1d", False),
        (1001, "/user.slice/user-1001.slice/session-3.scope", True),
        (1001, "/user.slice/user-1001.slice/user@1001.service/app.slice/kafka.service", True),
        (1001, "/system.slice/cron.service", True),
        (1001, "/", True),  # there is no systemd
    ):
        for unit, owner, expected in (
            ("kafka", "1000 1000", is_stranger),
            ("kafka", "0 0", is_stranger or user == 1000),
            ("''", "0 0", False),  # it may no longer run as root
        ):
            ask = f"uid={user}\ngroup={group}\nis_stranger {unit} '{owner}' && say yes\n:\n"
            output = run_in_shell("sh", "sh -s", f"{SCRIPT}\n{ask}")
            assert (output == "yes\n") is expected, (user, group, unit, owner)


@needs_root
def test_a_process_of_another_account_is_not_taken_for_the_node(folder: Folder) -> None:
    session = "find_group() { group=/user.slice/user-4242.slice/session-3.scope; }"
    with folder.process() as pid:
        for owner, is_found in (("", True), (f"{USER} {USER}", True), ("4444 4444", False)):
            ask = f"{SCRIPT}\n{session}\nanswer search '' {folder.path} '{owner}'\n"
            assert (f"\njava {pid} " in run_in_shell("sh", "sh -s", ask)) is is_found, owner


@needs_root
def test_other_users_process_is_not_taken_for_a_running_command() -> None:
    name = f"kafka-rolling-restart-{os.getpid()}"
    words = ["tail", "-f", "/dev/null", "--", name]
    for user, found in ((USER, 1), (None, 0)):
        with subprocess.Popen(words, user=user, stderr=subprocess.PIPE) as process:
            assert process.stderr is not None and process.stderr.readline()  # no such file
            assert f"found {found}\n" in run_query("sh", "command_runs", name)
            process.kill()
