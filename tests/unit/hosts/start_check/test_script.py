"""How start_check.sh finds Java and Kafka, with a script in the place of Java. The checks of the
Java classes are in tests/lab/test_start_check.py."""

import os
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from kafka_rolling_restart.hosts.base import FileChange
from kafka_rolling_restart.hosts.facts import (
    CONFIGURATION,
    SCRIPT,
    judge_changes,
    parse,
    query_script,
)
from kafka_rolling_restart.hosts.probing import START_FILES
from kafka_rolling_restart.hosts.start_check.response import (
    LOG_DIRS,
    SETTINGS,
    Configuration,
    judge_configuration,
)
from tests.lab.host_scripts.process import alive
from tests.support.local.node_process import node_process
from tests.support.local.query_script import run_in_shell, run_query

NOBODY = 65534
WRONG = "Invalid value two for configuration min.insync.replicas: Not a number of type INT"
PASSES = "check_begun\ncheck_finished"
REJECTS = f"check_begun\ncheck_broken {WRONG}\ncheck_finished"
OLD_JAVA = (
    "check_java_too_old kafka/server/KafkaConfig has been compiled by a more recent version of the "
    "Java Runtime (class file version 61.0), this version of the Java Runtime only recognizes "
    "class file versions up to 55.0"
)
JAVA = """#!/bin/sh
echo run >> {folder}/runs
echo "$*" > {folder}/arguments
cat > {folder}/read
echo "log4j:WARN no appenders"
cat {folder}/answer
"""


class Node:
    """A process with a properties file, and what Kafka's program says of that."""

    def __init__(self, folder: Path, classes: str = "") -> None:
        self.folder = folder
        self.properties = folder / "server.properties"
        self.properties.write_text("node.id=1\nmin.insync.replicas=two\n")
        (folder / "libs").mkdir()
        (folder / "runs").touch()
        (folder / "bin").mkdir()
        self.java = folder / "bin" / "java"
        self.java.write_text(JAVA.format(folder=folder))
        self.java.chmod(0o755)
        classes = classes or f"{folder}/libs/kafka_2.13-4.4.0.jar"
        arguments = ["-cp", classes, "kafka.Kafka", self.properties]
        arguments += ["--override", "a=b", "--override=c=d", "--override", "ssl.key.password=e"]
        self._stack = ExitStack()
        self.pid = self._stack.enter_context(node_process(self.java, *arguments))

    def end(self) -> None:
        self._stack.close()

    @property
    def flags(self) -> list[str]:
        """The arguments of the last check, after the directory of the process."""
        return (self.folder / "arguments").read_text().partition(" StartCheck ")[2].split()[1:]

    @property
    def runs(self) -> int:
        return len((self.folder / "runs").read_text().split())

    def answer(
        self, words: str, before: Configuration | None = None, program: str = "service"
    ) -> Configuration:
        (self.folder / "answer").write_text(f"{words}\n")
        before = before or Configuration()
        output = run_query("sh", "configuration", self.pid, before.mark, program, "")
        return judge_configuration(output, before)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    found = Node(tmp_path)
    yield found
    found.end()


of_root = pytest.mark.skipif(os.getuid() != 0, reason="only root can be another user")


OTHER_LOGIN = 4242
SHOWS_ARGUMENTS = '#!/bin/sh\ncat > /dev/null\necho "check_arguments $*"\n'


@of_root
def test_login_that_cannot_switch_user_runs_only_root_owned_programs() -> None:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name).resolve()
        folder.chmod(0o755)
        (folder / "current").symlink_to(folder / "libs")
        node = Node(folder, classes=f"{folder}/own.jar:{folder}/current/kafka_2.13-4.4.0.jar")
        (folder / "lib").mkdir()
        node.java.write_text(SHOWS_ARGUMENTS)
        script = query_script("configuration", node.pid, "", "service", "")
        answers = []
        for mode in (0o755, 0o1777):  # anybody may add a jar to the latter
            (folder / "libs").chmod(mode)
            ended = subprocess.run(
                ["sh", "-s"], input=script, capture_output=True, text=True, user=OTHER_LOGIN
            )
            answers.append(ended.stdout)
        node.end()
    # a link may lead elsewhere after it was checked
    assert f"/check.jar:{folder}/libs/* StartCheck " in answers[0] and "owner" not in answers[0]
    assert "\nunchecked users other than root can change Kafka's program" in answers[1]


def test_jar_stays_in_a_private_directory_until_java_exits(node: Node) -> None:
    """Java opens it by its name, so anybody who could create that name would replace it."""
    script = "for word; do case $word in */check.jar*) jar=${word%%:*} ;; esac; done\n"
    program(node.java, f'{script}[ -s "$jar" ] && stat -c "check_mode %a %n" "${{jar%/*}}"')
    mode, directory = dict(parse(run_query("sh", "configuration", node.pid, "", "", "")))[
        "check_mode"
    ].split()
    assert mode == "700" and not Path(directory).exists()


def test_check_that_times_out_leaves_no_process_and_no_directory(node: Node) -> None:
    script = "for word; do case $word in */check.jar*) jar=${word%%:*} ;; esac; done\n"
    program(node.java, f'{script}echo "check_ran $$ ${{jar%/*}}"; exec sleep 20')
    query = query_script("configuration", node.pid, "", "", "")
    assert "JAVA_LIMIT_S=55" in query
    query = query.replace("JAVA_LIMIT_S=55", "JAVA_LIMIT_S=1")
    pid, directory = dict(parse(run_in_shell("sh", "sh -s", query)))["check_ran"].split()
    assert not Path(directory).exists()
    assert not alive(int(pid))


@pytest.mark.parametrize("is_deleted", [False, True])
def test_java_runs_in_the_nodes_working_directory_if_that_exists(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_deleted: bool
) -> None:
    directory = tmp_path / "work"
    directory.mkdir()
    monkeypatch.chdir(directory)
    node = Node(tmp_path)
    monkeypatch.undo()
    if is_deleted:
        directory.rmdir()
    program(node.java, 'echo "check_in $(env pwd -P)"')
    output = run_query("sh", "configuration", node.pid, "", "", "")
    node.end()
    assert dict(parse(output))["check_in"] == ("/" if is_deleted else str(directory.resolve()))


def test_another_java_is_used_if_an_update_removed_the_running_one(node: Node) -> None:
    java = install_new_java(node.folder)
    node.java.unlink()
    output = run_query("sh", "configuration", node.pid, "", "service", "", path=str(java.parent))
    assert judge_configuration(output, Configuration()).unchecked == ()


def test_no_other_program_than_java_is_run(node: Node) -> None:
    tool = node.java.rename(node.folder / "tool")
    node.java.symlink_to(tool)
    assert "not Java" in node.answer(PASSES).unchecked[0] and node.runs == 0


@of_root
def test_a_program_is_safe_if_only_root_can_change_it(tmp_path: Path) -> None:
    def is_safe(file: Path) -> bool:
        return (
            run_in_shell(
                "sh", "sh -s", f"{SCRIPT}{CONFIGURATION}\nis_safe /bin/sh {file} && say yes\n:"
            )
            == "yes\n"
        )

    libs = tmp_path / "a" / "libs"
    libs.mkdir(parents=True)
    (libs / "kafka.jar").touch()
    assert is_safe(libs)
    for one in (libs / "kafka.jar", libs, libs.parent):
        os.chown(one, NOBODY, NOBODY)
        assert not is_safe(libs)
        os.chown(one, 0, 0)
        one.chmod(0o777)
        assert not is_safe(libs)
        one.chmod(0o755)
    assert is_safe(libs) and not is_safe(tmp_path / "missing")
    libs.chmod(0o1777)  # nobody can replace a jar there, and everybody can add one
    assert not is_safe(libs)
    libs.chmod(0o755)
    elsewhere = tmp_path / "b"
    elsewhere.mkdir()
    (elsewhere / "a.jar").touch()
    (libs / "a.jar").symlink_to(elsewhere / "a.jar")
    assert is_safe(libs)
    elsewhere.chmod(0o777)
    assert not is_safe(libs)


@pytest.mark.parametrize(
    "output",
    ["", "Error: Could not create the JVM", "check_begun", "check_broken a\ncheck_finished"],
)
def test_incomplete_output_is_unchecked(node: Node, output: str) -> None:
    result = node.answer(output)
    assert result.unchecked and not result.broken and result.settings is None


def test_output_of_the_nodes_program_cannot_add_other_keys(node: Node) -> None:
    assert not node.answer(f"needs_java /a\n{PASSES}").unchecked


def test_check_uses_the_kafka_installation_that_starts_next(node: Node) -> None:
    """An upgrade may lie in a folder of its own."""
    for folder in ("bin", "libs"):
        (node.folder / "new" / folder).mkdir(parents=True)
    (node.folder / "new/bin/start.sh").touch()
    for program, libs in (("service", "libs"), (f"{node.folder}/new/bin/start.sh", "new/libs")):
        assert not node.answer(PASSES, program=program).unchecked
        classes = (node.folder / "arguments").read_text().split("-cp ")[1].split()[0]
        assert classes.endswith(f"{node.folder}/{libs}/*")


def test_check_is_repeated_only_after_a_change(node: Node) -> None:
    before = node.answer(PASSES)
    assert not node.answer(REJECTS, before).broken and node.runs == 1
    node.properties.write_text("node.id=1\n")
    rejected = node.answer(REJECTS, before)
    assert rejected.broken == WRONG and node.runs == 2
    assert not node.answer(PASSES, rejected).broken  # formatting a directory changes no file


def test_rejected_key_store_is_checked_again_although_no_file_changed(node: Node) -> None:
    """The fix may be a file that did not exist, and so is not in the fingerprint."""
    rejected = node.answer(
        "check_begun\ncheck_listener A server\ncheck_rejection no\ncheck_finished"
    )
    assert rejected.tls.listeners[0].rejection == "no"
    assert node.answer(PASSES, rejected).tls.listeners == ()


def test_unreadable_properties_file_is_unchecked(node: Node) -> None:
    node.properties.unlink()
    assert "cannot be read" in node.answer(PASSES).unchecked[0] and node.runs == 0


@pytest.mark.parametrize("comment", ["#" * 99, ""], ids=["long lines", "empty lines"])
def test_properties_file_that_would_be_cut_is_unchecked(node: Node, comment: str) -> None:
    padding = f"{comment}\n#\n" * (400_000 // (len(comment) + 3))
    node.properties.write_text(f"{padding}log.retention.hours=720\n")
    assert "larger than 256 KiB" in node.answer(PASSES).unchecked[0] and node.runs == 0


def test_changed_java_jar_or_properties_file_is_detected(node: Node) -> None:
    (jar := node.folder / "libs" / "new.jar").touch()
    for file in (node.java, jar, node.properties):
        time.sleep(0.02)  # the clock of a file system ticks every few ms
        file.touch()
        answer = run_query("sh", "start_files", node.pid)
        assert judge_changes(answer, START_FILES, 0.0) == FileChange(str(file), is_newer=True)


@pytest.mark.parametrize(
    "unit",
    [
        "",
        "ExecStartPre={{ path={script} ; argv[]={script} }}",
        "ExecStart={{ path=/bin/sh ; argv[]=/bin/sh -c {script} && exec start.sh }}",
    ],
)
def test_start_script_may_prepare_a_new_directory(node: Node, unit: str) -> None:
    (node.folder / "answer").write_text(PASSES)
    script = node.folder / "prepare.sh"
    program(node.folder / "bin/systemctl", f"echo '{unit.format(script=script)}'")
    query = query_script("configuration", node.pid, "", "java" if unit else script, "kafka")
    for text, needs_format in (("true", True), ("kafka-storage.sh format -g", False)):
        program(script, text)
        run_in_shell("sh", "sh -s", f"PATH={node.folder}/bin\n{query}")
        assert ("needs_format" in node.flags) == needs_format


def test_file_unreadable_to_another_user_is_reported_as_denied() -> None:
    response = "lacks_access yes\nunchecked its properties file cannot be read\nend"
    result = judge_configuration(response, Configuration())
    assert (result.denied, result.unchecked) == ((SETTINGS, LOG_DIRS), ())


@of_root
@pytest.mark.parametrize(
    ("owner", "has_access"),
    [("4242 4242 7", True), ("4242 4242 7 77", False), ("4242 8", False), ("4243 4242", False)],
)
def test_access_needs_the_user_and_all_groups_of_the_process(owner: str, has_access: bool) -> None:
    script = f"{SCRIPT}\nowner='{owner}'\nhas_access_of_owner\n"
    ended = subprocess.run(
        ["sh", "-s"], input=script, text=True, user=OTHER_LOGIN, group=OTHER_LOGIN, extra_groups=[7]
    )
    assert (ended.returncode == 0) == has_access


def program(path: Path, script: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


def install_new_java(folder: Path) -> Path:
    java = folder / "jvm/17/bin/java"
    program(java, f"cat > /dev/null; echo '{PASSES}'")
    (folder / "jvm/17/lib").mkdir()
    for directory in ("jvm", "jvm/17", "jvm/17/bin", "jvm/17/lib"):
        (folder / directory).chmod(0o755)  # whatever the umask is
    return java


def check_with_old_java(node: Node, unit: str) -> Configuration:
    """Check a node whose Java is too old. ``unit`` is the output of `systemctl show`."""
    folder = node.folder
    (folder / "answer").write_text(OLD_JAVA)
    program(folder / "bin/systemctl", f"echo '{unit}'")
    start = f"{folder}/kafka-server-start.sh"
    script = query_script("configuration", node.pid, "", start, "kafka")
    script = script.replace("/usr/lib/jvm", f"{folder}/jvm").replace(" /opt/*/bin/java", "")
    output = run_in_shell("sh", "sh -s", f"PATH={folder}/bin\n{script}")
    return judge_configuration(output, Configuration())


@pytest.mark.parametrize(
    ("unit", "installed", "broken", "unchecked"),
    [
        ("", False, True, False),
        ("", True, False, True),  # its start script may already choose the new one
        ("Environment=A=b JAVA_HOME={folder}/jvm/17", True, False, False),
        ("EnvironmentFiles={folder}/defaults (ignore_errors=yes)", True, False, False),
        ("Environment=JAVA_HOME={folder}", True, True, False),
        ("Environment=", True, True, False),
        ("Environment=PATH={folder}/jvm/17/bin:{folder}/bin", True, False, False),
        ("Environment=PATH={folder}/bin", True, True, False),
    ],
)
def test_a_java_that_is_too_old_is_fatal_unless_the_next_start_may_use_another(
    node: Node, unit: str, installed: bool, broken: bool, unchecked: bool
) -> None:
    folder = node.folder
    (folder / "defaults").write_text(f'JAVA_HOME="{folder}/jvm/17"\n')
    if installed:
        install_new_java(folder)
    result = check_with_old_java(node, unit.format(folder=folder))
    assert ("needs Java 17, but would be started with Java 11" in result.broken) == broken
    assert (f"{folder}/jvm/17/bin/java" in "".join(result.unchecked)) == unchecked


def test_an_edited_kafka_server_start_may_choose_a_newer_java(node: Node) -> None:
    java = install_new_java(node.folder)
    program(node.folder / "kafka-server-start.sh", f"export JAVA_HOME={java.parents[1]}")
    result = check_with_old_java(node, "Environment=")
    assert not result.broken and str(java) in "".join(result.unchecked)


def test_a_java_that_another_user_can_change_is_not_tried(node: Node) -> None:
    """It would run as the node's user, which may be root, and read the node's secrets."""
    java = install_new_java(node.folder)
    program(java, f"touch {node.folder}/ran")
    java.parent.chmod(0o777)
    result = check_with_old_java(node, "")
    assert not (node.folder / "ran").exists() and "needs Java 17" in result.broken


def test_the_configuration_can_be_checked_after_the_process_has_exited(tmp_path: Path) -> None:
    node = Node(tmp_path)
    launch = [value for _, value in parse(run_query("sh", "launch", node.pid))]
    node.end()
    node.properties.write_text("changed=yes\n")
    (tmp_path / "answer").write_text(REJECTS)
    output = run_query("sh", "stopped_configuration", "service", "", *launch)
    assert judge_configuration(output, Configuration()).broken == WRONG
    assert (tmp_path / "read").read_text().split() == ["changed=yes"]
    assert "stopped" in node.flags and node.flags[-2:] == ["--override=a=b", "--override=c=d"]


@pytest.mark.parametrize("has_rebooted", [False, True])
def test_a_missing_log_directory_is_not_fatal_after_a_reboot(
    node: Node, has_rebooted: bool
) -> None:
    """Its disk may be mounted after sshd has started, and then a retry succeeds."""
    (node.folder / "answer").write_text(PASSES)
    launch = [value for _, value in parse(run_query("sh", "launch", node.pid))]
    if has_rebooted:
        boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
        launch = ["an-earlier-boot" if value == boot else value for value in launch]
    run_query("sh", "stopped_configuration", "service", "", *launch)
    assert ("needs_format" in node.flags) != has_rebooted
