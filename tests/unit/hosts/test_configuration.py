"""What Kafka says of a node's configuration before its next start: the real script, with a program
in the place of Java."""

import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from kafka_rolling_restart.hosts.base import Change
from kafka_rolling_restart.hosts.configuration import (
    LOG_DIRS,
    SETTINGS,
    Configuration,
    judge_configuration,
)
from kafka_rolling_restart.hosts.facts import (
    CONFIGURATION,
    SCRIPT,
    judge_changes,
    parse,
    query_script,
)
from kafka_rolling_restart.hosts.probing import START_FILES
from tests.support.look_script import ask_in, run_in

NOBODY = 65534
THREAD = 'Exception in thread "main"'
THROWN = f"{THREAD} org.apache.kafka.common.config.ConfigException: "
WRONG = "Invalid value two for configuration min.insync.replicas: Not a number of type INT"
LISTENER = (
    "Error creating broker listeners from 'A://a:1': No security protocol defined for listener A"
)
BOTH_SET = "Only one of inter.broker.listener.name and security.inter.broker.protocol should be set"
EMPTY_DIRECTORY = "Found log directories:\n  /a\n  /b\n\nFound problem:\n  /b is not formatted."
OLD_JAVA = (
    "Error: LinkageError occurred while loading main class kafka.tools.StorageTool\n"
    "\tjava.lang.UnsupportedClassVersionError: kafka/tools/StorageTool has been compiled by a more "
    "recent version of the Java Runtime (class file version 61.0), this version of the Java "
    "Runtime only recognizes class file versions up to 55.0"
)
CLASS = "Invalid value io.a.Rule for configuration authorizer.class.name: Class io.a.Rule could not"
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
        said = ["-cp", classes, "kafka.Kafka", str(self.properties)]
        said += ["--override", "a=b", "--override=c=d"]
        arguments = [str(self.java), "-c", "sleep 60; :", *said]
        self.process = subprocess.Popen(arguments, executable="/bin/sh", start_new_session=True)
        while not Path(f"/proc/{self.process.pid}/cmdline").read_bytes():
            time.sleep(0.001)  # it is empty for a moment after Popen returns

    def end(self) -> None:
        """End the shell and its sleep."""
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()

    @property
    def runs(self) -> int:
        return len((self.folder / "runs").read_text().split())

    def answer(
        self, words: str, before: Configuration | None = None, program: str = "service"
    ) -> Configuration:
        (self.folder / "answer").write_text(f"{words}\n")
        before = before or Configuration()
        output = ask_in("sh", "configuration", self.process.pid, before.mark, program)
        return judge_configuration(output, before)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    found = Node(tmp_path)
    yield found
    found.end()


of_root = pytest.mark.skipif(os.getuid() != 0, reason="only root can be another user")


OTHER_LOGIN = 4242
SHOWS_ARGUMENTS = '#!/bin/sh\ncat > /dev/null\necho "Found $*"\n'


@of_root
def test_a_login_that_cannot_be_the_user_runs_only_java_and_kafka_of_root() -> None:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name).resolve()
        folder.chmod(0o755)
        (folder / "current").symlink_to(folder / "libs")
        node = Node(folder, classes=f"{folder}/own.jar:{folder}/current/kafka_2.13-4.4.0.jar")
        (folder / "lib").mkdir()
        node.java.write_text(SHOWS_ARGUMENTS)
        script = query_script("configuration", node.process.pid, "", "service")
        answers = []
        for mode in (0o755, 0o1777):  # anybody may add a jar to the latter
            (folder / "libs").chmod(mode)
            ended = subprocess.run(
                ["sh", "-s"], input=script, capture_output=True, text=True, user=OTHER_LOGIN
            )
            answers.append(ended.stdout)
        node.end()
    # a link may lead elsewhere after it was checked
    assert f" -cp {folder}/libs/* kafka.tools.StorageTool " in answers[0]
    assert "\nunchecked users other than root can change Kafka's program" in answers[1]


def test_no_other_program_than_java_is_run(node: Node) -> None:
    tool = node.java.rename(node.folder / "tool")
    node.java.symlink_to(tool)
    assert "not Java" in node.answer("Found").unchecked and node.runs == 0


@of_root
def test_a_program_is_safe_if_only_root_can_change_it(tmp_path: Path) -> None:
    def is_safe(file: Path) -> bool:
        return (
            run_in("sh", "sh -s", f"{SCRIPT}{CONFIGURATION}\nis_safe /bin/sh {file} && say yes\n:")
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


def test_what_kafka_says_of_a_configuration_decides(node: Node) -> None:
    for words, broken, unchecked in (
        (THROWN + WRONG, WRONG, ""),
        (f"{THREAD} java.lang.IllegalArgumentException: {LISTENER}", LISTENER, ""),
        (THROWN + BOTH_SET, BOTH_SET, ""),
        (f"{THREAD} java.lang.NumberFormatException: For input: x", "For input: x", ""),
        ("Found log directory:\n  /data", "", ""),
        (EMPTY_DIRECTORY, "", ""),  # ZooKeeper mode formats it by itself
        ("Found problem:\n  /a is not a directory", "the log directory /a is not a directory", ""),
        (f"{THREAD} java.lang.UnsatisfiedLinkError: /tmp/libzstd-jni.so", "", "inconclusive"),
        (f"{THREAD} java.lang.ExceptionInInitializerError: Cannot unpack", "", "inconclusive"),
        # what tells of our login keeps nobody from a restart
        ("", "", "inconclusive"),
        ("Error: Could not find or load main class kafka.tools.StorageTool", "", "inconclusive"),
        (f"{THROWN}{CLASS} be found.", "", "inconclusive"),
        (f"{THREAD} java.nio.file.AccessDeniedException: /etc/kafka/a", "", "inconclusive"),
    ):
        found = node.answer(words)
        assert found.broken == broken and unchecked in found.unchecked, words
        assert bool(found.unchecked) == bool(unchecked), words
    read = (node.folder / "read").read_text().split()
    # the last line counts: a file may write this name in a way that we do not find
    assert read == ["node.id=1", "min.insync.replicas=two", "a=b", "c=d", "config.providers="]


def test_the_kafka_that_is_started_next_is_asked_not_the_one_that_runs(node: Node) -> None:
    """An upgrade may lie in a folder of its own."""
    for folder in ("bin", "libs"):
        (node.folder / "new" / folder).mkdir(parents=True)
    (node.folder / "new/bin/start.sh").touch()
    for program, libs in (("service", "libs"), (f"{node.folder}/new/bin/start.sh", "new/libs")):
        assert not node.answer("Found log directory:", program=program).unchecked
        classes = (node.folder / "arguments").read_text().split("-cp ")[1].split()[0]
        assert classes.endswith(f"{node.folder}/{libs}/*")


def test_kafka_is_asked_again_only_where_something_has_changed(node: Node) -> None:
    before = node.answer("Found log directory:")
    assert node.answer(THROWN + WRONG, before) == before and node.runs == 1
    node.properties.write_text("node.id=1\n")
    assert node.answer(THROWN + WRONG, before).broken == WRONG and node.runs == 2


def test_a_file_that_cannot_be_read_or_is_not_whole_is_not_checked(node: Node) -> None:
    node.properties.write_text("config.providers=file\na=${file:/secrets:a}\n")
    assert "config.providers" in node.answer("Found").unchecked and node.runs == 0
    node.properties.unlink()
    assert "cannot be read" in node.answer("Found").unchecked and node.runs == 0


def test_a_change_of_what_a_node_reads_when_it_starts_is_seen(node: Node) -> None:
    (jar := node.folder / "libs" / "new.jar").touch()
    for file in (node.java, jar, node.properties):
        time.sleep(0.02)  # the clock of a file system ticks every few ms
        file.touch()
        answer = ask_in("sh", "start_files", node.process.pid)
        assert judge_changes(answer, START_FILES, 0.0) == Change(str(file), is_newer=True)


@pytest.mark.parametrize(
    ("problem", "broken"),
    [
        ("/b is not formatted.", "/b is not formatted"),
        ("/b does not exist", "/b does not exist"),
        ("/tmp/b does not exist", ""),  # the unit may have a private /tmp
        ("/b is not a directory", "/b is not a directory"),
    ],
)
def test_kraft_needs_every_log_directory_formatted(node: Node, problem: str, broken: str) -> None:
    node.properties.write_text("node.id=1\nprocess.roles=broker\n")
    result = node.answer(f"Found log directory:\n  /a\n\nFound problem:\n  {problem}")
    assert broken in result.broken and bool(broken) == bool(result.broken)
    # formatting it changes none of the node's files
    assert not node.answer("Found log directory:", result).broken


@pytest.mark.parametrize(
    ("settings", "stored", "is_broken"),
    [
        ("node.id=1", "node.id=1", False),
        ("node.id=1", "node.id=11", True),
        ("node.id=2\nnode.id = 1", "node.id=1", False),
        ("broker.id=2", "broker.id=1", True),
        ("broker.id=-1", "broker.id=1001", False),
        ("broker.id.generation.enable=true", "broker.id=1001", False),
    ],
)
def test_the_id_must_be_that_of_the_log_directories(
    node: Node, settings: str, stored: str, is_broken: bool
) -> None:
    node.properties.write_text(f"{settings}\n")
    result = node.answer(f"Found metadata: {{cluster.id=a, directory.id=7, {stored}, version=1}}")
    assert bool(result.broken) == is_broken


@pytest.mark.parametrize("unit", ["", "ExecStartPre={{ path={script} ; argv[]={script} }}"])
def test_a_start_script_may_prepare_a_new_directory(node: Node, unit: str) -> None:
    node.properties.write_text("process.roles=broker\n")
    (node.folder / "answer").write_text(EMPTY_DIRECTORY)
    script = node.folder / "prepare.sh"
    program(node.folder / "bin/systemctl", f"echo '{unit.format(script=script)}'")
    query = query_script("configuration", node.process.pid, "", "java" if unit else script, "kafka")
    for text, is_broken in (("true", True), ("kafka-storage.sh format -g", False)):
        program(script, text)
        output = run_in("sh", "sh -s", f"PATH={node.folder}/bin\n{query}")
        assert bool(judge_configuration(output, Configuration()).broken) == is_broken


@pytest.mark.parametrize(
    ("response", "denied"),
    [
        ("unchecked its properties file cannot be read", (SETTINGS, LOG_DIRS)),
        (f"said {THREAD} java.nio.file.AccessDeniedException: /a", (SETTINGS, LOG_DIRS)),
        ("said Found problem:\nsaid   /a is not formatted.", (LOG_DIRS,)),
        ("said Found log directory:\nsaid Found metadata: {node.id=1}", ()),
    ],
)
def test_what_another_user_cannot_see_is_unchecked(response: str, denied: tuple[str, ...]) -> None:
    result = judge_configuration(f"lacks_access yes\n{response}\nend", Configuration())
    assert result == Configuration(denied=denied)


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


def test_empty_process_roles_mean_zookeeper_mode(node: Node) -> None:
    node.properties.write_text("process.roles=\nzookeeper.connect=127.0.0.1:2181\n")
    assert not node.answer(EMPTY_DIRECTORY).broken


def program(path: Path, script: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


def install_new_java(folder: Path) -> Path:
    java = folder / "jvm/17/bin/java"
    program(java, "cat > /dev/null; echo Found log directory:")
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
    script = query_script("configuration", node.process.pid, "", start, "kafka")
    script = script.replace("/usr/lib/jvm", f"{folder}/jvm").replace(" /opt/*/bin/java", "")
    output = run_in("sh", "sh -s", f"PATH={folder}/bin\n{script}")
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
    assert (f"{folder}/jvm/17/bin/java" in result.unchecked) == unchecked


def test_an_edited_kafka_server_start_may_choose_a_newer_java(node: Node) -> None:
    java = install_new_java(node.folder)
    program(node.folder / "kafka-server-start.sh", f"export JAVA_HOME={java.parents[1]}")
    result = check_with_old_java(node, "Environment=")
    assert not result.broken and str(java) in result.unchecked


def test_a_java_that_another_user_can_change_is_not_tried(node: Node) -> None:
    """It would run as the node's user, which may be root, and read the node's secrets."""
    java = install_new_java(node.folder)
    program(java, f"touch {node.folder}/ran")
    java.parent.chmod(0o777)
    result = check_with_old_java(node, "")
    assert not (node.folder / "ran").exists() and "needs Java 17" in result.broken


def test_the_configuration_can_be_checked_after_the_process_has_exited(tmp_path: Path) -> None:
    node = Node(tmp_path)
    launch = [value for _, value in parse(ask_in("sh", "launch", node.process.pid))]
    node.end()
    node.properties.write_text("changed=yes\n")
    (tmp_path / "answer").write_text(THROWN + WRONG)
    output = ask_in("sh", "stopped_configuration", "service", "", *launch)
    assert judge_configuration(output, Configuration()).broken == WRONG
    assert (tmp_path / "read").read_text().split()[:3] == ["changed=yes", "a=b", "c=d"]


@pytest.mark.parametrize("has_rebooted", [False, True])
def test_a_missing_log_directory_is_not_fatal_after_a_reboot(
    node: Node, has_rebooted: bool
) -> None:
    """Its disk may be mounted after sshd has started, and then a retry succeeds."""
    node.properties.write_text("process.roles=broker\n")
    (node.folder / "answer").write_text("Found problem:\n  /data/kafka does not exist\n")
    launch = [value for _, value in parse(ask_in("sh", "launch", node.process.pid))]
    if has_rebooted:
        boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
        launch = ["an-earlier-boot" if value == boot else value for value in launch]
    output = ask_in("sh", "stopped_configuration", "service", "", *launch)
    assert bool(judge_configuration(output, Configuration()).broken) != has_rebooted
