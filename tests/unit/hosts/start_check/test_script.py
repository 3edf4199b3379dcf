"""How start_check.sh finds and runs Java and Kafka. A shell script stands in for Java.

The Java classes themselves are tested in tests/lab/test_start_check.py.
"""

import os
import shutil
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
    INCONCLUSIVE,
    LOG_DIRS,
    SETTINGS,
    Configuration,
    judge_configuration,
)
from kafka_rolling_restart.model.severity import Fault
from tests.lab.host_scripts.process import alive
from tests.support.local.node_process import node_process
from tests.support.local.query_script import isolated_script, run_in_shell, run_query

NOBODY_ID = 65534
CONFIG_ERROR = "Invalid value two for configuration min.insync.replicas: Not a number of type INT"
PASSING_OUTPUT = "check_begun\ncheck_finished"
REJECTING_OUTPUT = f"check_begun\ncheck_broken {CONFIG_ERROR}\ncheck_finished"
JAVA_TOO_OLD_OUTPUT = (
    "check_java_too_old kafka/server/KafkaConfig has been compiled by a more recent version of the "
    "Java Runtime (class file version 61.0), this version of the Java Runtime only recognizes "
    "class file versions up to 55.0"
)
FAKE_JAVA = """#!/bin/sh
echo run >> {directory}/runs
echo "$*" > {directory}/arguments
cat > {directory}/java_input
echo "log4j:WARN no appenders"
cat {directory}/java_output
"""
# A shell fragment that sets $jar to the path of check.jar, which comes first in the class path.
FIND_CHECK_JAR = "for word; do case $word in */check.jar*) jar=${word%%:*} ;; esac; done\n"


class FakeNode:
    """A process that looks like Kafka, with a properties file and a fake `java` program."""

    def __init__(self, directory: Path, class_path: str = "") -> None:
        self.directory = directory
        self.properties = directory / "server.properties"
        self.properties.write_text("node.id=1\nmin.insync.replicas=two\n")
        (directory / "libs").mkdir()
        (directory / "runs").touch()
        (directory / "bin").mkdir()
        self.java = directory / "bin" / "java"
        self.java.write_text(FAKE_JAVA.format(directory=directory))
        self.java.chmod(0o755)
        class_path = class_path or f"{directory}/libs/kafka_2.13-4.4.0.jar"
        arguments = ["-cp", class_path, "kafka.Kafka", self.properties]
        arguments += ["--override", "a=b", "--override=c=d", "--override", "ssl.key.password=e"]
        self._stack = ExitStack()
        self.pid = self._stack.enter_context(node_process(self.java, *arguments))

    def stop(self) -> None:
        self._stack.close()

    @property
    def check_flags(self) -> list[str]:
        """The arguments of the last Java check, except the first (the process's directory)."""
        command_line = (self.directory / "arguments").read_text()
        return command_line.partition(" StartCheck ")[2].split()[1:]

    def configuration_query(
        self, start_program: str | Path = "", unit: str = "", fingerprint: str = ""
    ) -> tuple[object, ...]:
        """Return the name and arguments of the query that checks this running node."""
        return "configuration", self.pid, fingerprint, start_program, unit

    @property
    def java_run_count(self) -> int:
        return len((self.directory / "runs").read_text().split())

    def check(
        self,
        java_output: str,
        previous_result: Configuration | None = None,
        start_program: str = "service",
    ) -> Configuration:
        """Run the start check with a fake Java that prints ``java_output``."""
        (self.directory / "java_output").write_text(f"{java_output}\n")
        previous_result = previous_result or Configuration()
        output = run_query(
            "sh", *self.configuration_query(start_program, fingerprint=previous_result.mark)
        )
        return judge_configuration(output, previous_result)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[FakeNode]:
    node = FakeNode(tmp_path)
    yield node
    node.stop()


needs_root = pytest.mark.skipif(os.getuid() != 0, reason="only root can switch users")


OTHER_USER_ID = 4242
PRINT_ARGUMENTS_SCRIPT = '#!/bin/sh\ncat > /dev/null\necho "check_arguments $*"\n'


@needs_root
def test_login_that_cannot_switch_user_runs_only_root_owned_programs() -> None:
    """The node runs as root, and the check runs as an ordinary user.

    The check loads only Kafka's libs directory, and leaves out own.jar. If users other than root
    can change that directory, the check is skipped.
    """
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name).resolve()
        directory.chmod(0o755)
        (directory / "current").symlink_to(directory / "libs")
        node = FakeNode(
            directory, class_path=f"{directory}/own.jar:{directory}/current/kafka_2.13-4.4.0.jar"
        )
        (directory / "lib").mkdir()
        node.java.write_text(PRINT_ARGUMENTS_SCRIPT)
        script = isolated_script(*node.configuration_query(start_program="service"))

        def check_as_other_user(libs_mode: int) -> str:
            (directory / "libs").chmod(libs_mode)
            return subprocess.run(
                ["sh", "-s"],
                input=script,
                capture_output=True,
                text=True,
                user=OTHER_USER_ID,
                cwd="/",  # that user may have no access to the checkout
            ).stdout

        safe_output = check_as_other_user(libs_mode=0o755)
        unsafe_output = check_as_other_user(libs_mode=0o1777)  # any user can add a jar
        node.stop()

    # The class path has the resolved directory, because a symlink could change after the check.
    assert f"/check.jar:{directory}/libs/* StartCheck " in safe_output
    assert "owner" not in safe_output  # the flag for a check that runs as the node's user
    assert "\nunchecked users other than root can change Kafka's program" in unsafe_output


def test_jar_stays_in_a_private_directory_until_java_exits(node: FakeNode) -> None:
    """Java opens the jar by path, so any user who could create that path could replace the jar."""
    print_mode_and_directory = '[ -s "$jar" ] && stat -c "check_mode %a %n" "${jar%/*}"'
    write_script(node.java, FIND_CHECK_JAR + print_mode_and_directory)

    output = run_query("sh", *node.configuration_query())
    mode, directory = dict(parse(output))["check_mode"].split()

    assert mode == "700"
    assert not Path(directory).exists()


def test_bad_setting_is_found_if_tmp_has_room_only_for_a_directory(node: FakeNode) -> None:
    full = node.directory / "full"
    write_script(
        node.directory / "bin/mktemp",
        f'[ "$*" = -d ] || exec {shutil.which("mktemp")} "$@"\n'
        f"mkdir {full} && ln -s /dev/full {full}/check.jar && echo {full}",
    )
    write_script(node.java, f"{FIND_CHECK_JAR}[ -s $jar ] && echo '{REJECTING_OUTPUT}'")

    output = run_query("sh", *node.configuration_query(), path=str(node.java.parent))

    assert judge_configuration(output, Configuration()).broken == CONFIG_ERROR
    assert not full.exists()


def test_missing_program_is_named_and_is_no_failure_of_the_compression_probe(
    node: FakeNode,
) -> None:
    query = isolated_script(*node.configuration_query())
    for use in ("timeout -s KILL", "base64 mktemp timeout"):
        query = query.replace(use, use.replace("timeout", "missing-timeout"))

    output = run_in_shell("sh", "sh -s", query).replace("missing-timeout", "timeout")
    result = judge_configuration(output, Configuration())

    assert "the host lacks `timeout`" in result.unchecked[0]
    assert (result.failures, result.compression.skipped) == ((), None)


def test_no_script_has_a_here_document_for_which_bash_needs_disk_space() -> None:
    assert "<<" not in query_script("container_configuration")


def test_check_that_times_out_leaves_no_process_and_no_directory(node: FakeNode) -> None:
    print_pid_and_directory_then_hang = 'echo "check_ran $$ ${jar%/*}"; exec sleep 20'
    write_script(node.java, FIND_CHECK_JAR + print_pid_and_directory_then_hang)
    query = isolated_script(*node.configuration_query())
    assert "JAVA_LIMIT_S=55" in query

    query = query.replace("JAVA_LIMIT_S=55", "JAVA_LIMIT_S=1")
    output = run_in_shell("sh", "sh -s", query)
    pid, directory = dict(parse(output))["check_ran"].split()

    assert not Path(directory).exists()
    assert not alive(int(pid))


@pytest.mark.parametrize("is_deleted", [False, True])
def test_java_runs_in_the_nodes_working_directory_if_that_exists(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_deleted: bool
) -> None:
    working_directory = tmp_path / "work"
    working_directory.mkdir()
    monkeypatch.chdir(working_directory)
    node = FakeNode(tmp_path)
    monkeypatch.undo()
    if is_deleted:
        working_directory.rmdir()
    write_script(node.java, 'echo "check_in $(env pwd -P)"')
    output = run_query("sh", *node.configuration_query())
    node.stop()
    expected_directory = "/" if is_deleted else str(working_directory.resolve())

    assert dict(parse(output))["check_in"] == expected_directory


def test_another_java_is_used_if_an_update_removed_the_running_one(node: FakeNode) -> None:
    """The node's Java has been deleted, so the script falls back to the Java on the PATH.

    Without that fallback, the result would list the configuration as unchecked.
    """
    java = install_new_java(node.directory)
    node.java.unlink()
    output = run_query(
        "sh", *node.configuration_query(start_program="service"), path=str(java.parent)
    )

    assert judge_configuration(output, Configuration()).unchecked == ()


def test_program_that_is_not_java_is_never_run(node: FakeNode) -> None:
    """The node's bin/java turns out to be a symlink to a program with another name."""
    tool = node.java.rename(node.directory / "tool")
    node.java.symlink_to(tool)

    assert "not Java" in node.check(PASSING_OUTPUT).unchecked[0]
    assert node.java_run_count == 0


@needs_root
def test_a_program_is_safe_if_only_root_can_change_it(tmp_path: Path) -> None:
    def is_safe(file: Path) -> bool:
        script = f"{SCRIPT}{CONFIGURATION}\nis_safe /bin/sh {file} && say yes\n:"
        return run_in_shell("sh", "sh -s", script) == "yes\n"

    libs = tmp_path / "a" / "libs"
    libs.mkdir(parents=True)
    (libs / "kafka.jar").touch()
    assert is_safe(libs)

    # The jar, its directory and the parent must each be owned and writable by root alone.
    for path in (libs / "kafka.jar", libs, libs.parent):
        os.chown(path, NOBODY_ID, NOBODY_ID)
        assert not is_safe(libs)
        os.chown(path, 0, 0)
        path.chmod(0o777)
        assert not is_safe(libs)
        path.chmod(0o755)
    assert is_safe(libs)
    assert not is_safe(tmp_path / "missing")

    libs.chmod(0o1777)  # with the sticky bit, users cannot replace a jar but can still add one
    assert not is_safe(libs)

    libs.chmod(0o755)
    # The same applies to the directory of a symlink's target.
    link_target_directory = tmp_path / "b"
    link_target_directory.mkdir()
    (link_target_directory / "a.jar").touch()
    (libs / "a.jar").symlink_to(link_target_directory / "a.jar")
    assert is_safe(libs)

    link_target_directory.chmod(0o777)
    assert not is_safe(libs)


@pytest.mark.parametrize(
    "output",
    ["", "Error: Could not create the JVM", "check_begun", "check_broken a\ncheck_finished"],
)
def test_incomplete_output_is_unchecked(node: FakeNode, output: str) -> None:
    """Java's output lacks check_begun, check_finished or both, so none of it is trusted."""
    result = node.check(output)

    assert result.unchecked
    assert not result.broken
    assert result.settings is None


def test_output_of_the_nodes_program_cannot_add_other_keys(node: FakeNode) -> None:
    """The node's Java prints a `needs_java` line, which only the shell script may report.

    That line would mark the node as unchecked, so the script must filter it out.
    """
    assert not node.check(f"needs_java /a\n{PASSING_OUTPUT}").unchecked


def test_check_uses_the_kafka_installation_that_starts_next(node: FakeNode) -> None:
    """An upgrade may be installed in a separate directory."""
    for directory in ("bin", "libs"):
        (node.directory / "new" / directory).mkdir(parents=True)
    (node.directory / "new/bin/start.sh").touch()
    for start_program, expected_libs in (
        ("service", "libs"),
        (f"{node.directory}/new/bin/start.sh", "new/libs"),
    ):
        assert not node.check(PASSING_OUTPUT, start_program=start_program).unchecked
        class_path = (node.directory / "arguments").read_text().split("-cp ")[1].split()[0]
        assert class_path.endswith(f"{node.directory}/{expected_libs}/*")


def test_check_is_repeated_only_after_a_change(node: FakeNode) -> None:
    previous_result = node.check(PASSING_OUTPUT)
    # Nothing has changed, so the passing result is reused and Java does not run again.
    assert not node.check(REJECTING_OUTPUT, previous_result).broken
    assert node.java_run_count == 1

    node.properties.write_text("node.id=1\n")
    rejected_result = node.check(REJECTING_OUTPUT, previous_result)
    assert rejected_result.broken == CONFIG_ERROR
    assert node.java_run_count == 2
    # A failed check is always repeated: a fix such as formatting a directory changes no input file.
    assert not node.check(PASSING_OUTPUT, rejected_result).broken


def test_rejected_key_store_is_checked_again_although_no_file_changed(node: FakeNode) -> None:
    """The first check rejects the key store of listener A, with the message "no".

    The tool normally reuses a result if no known file has changed. But the operator may fix a key
    store by adding a new file. The second check must therefore run Java again.
    """
    rejected_result = node.check(
        "check_begun\ncheck_listener A server\ncheck_rejection no\ncheck_finished"
    )
    assert rejected_result.tls.listeners[0].rejection == "no"
    assert node.check(PASSING_OUTPUT, rejected_result).tls.listeners == ()


def test_jars_that_are_only_in_the_environment_are_not_called_unreadable(node: FakeNode) -> None:
    with node_process(node.java, "kafka.Kafka", node.properties) as pid:
        output = run_query("sh", "configuration", pid, "", "service", "")
    result = judge_configuration(output, Configuration())

    assert "with -cp instead of CLASSPATH" in result.unchecked[0]
    assert not result.failures


def test_unreadable_properties_file_is_unchecked(node: FakeNode) -> None:
    node.properties.unlink()
    assert "cannot be read" in node.check(PASSING_OUTPUT).unchecked[0]
    assert node.java_run_count == 0


@pytest.mark.parametrize("comment", ["#" * 99, ""], ids=["long lines", "empty lines"])
def test_properties_file_that_would_be_truncated_is_unchecked(node: FakeNode, comment: str) -> None:
    filler = f"{comment}\n#\n"
    padding = filler * (400_000 // len(filler))
    node.properties.write_text(f"{padding}log.retention.hours=720\n")

    assert "larger than 256 KiB" in node.check(PASSING_OUTPUT).unchecked[0]
    assert node.java_run_count == 0


def test_changed_java_jar_or_properties_file_is_detected(node: FakeNode) -> None:
    jar = node.directory / "libs" / "new.jar"
    jar.touch()
    for file in (node.java, jar, node.properties):
        time.sleep(0.02)  # file timestamps have a resolution of a few milliseconds
        file.touch()
        output = run_query("sh", "start_files", node.pid)
        assert judge_changes(output, START_FILES, age_s=0.0) == FileChange(str(file), is_newer=True)


@pytest.mark.parametrize(
    "unit",
    [
        pytest.param("", id="script is the start command"),
        pytest.param(
            "ExecStartPre={{ path={script} ; argv[]={script} }}", id="script in ExecStartPre"
        ),
        pytest.param(
            "ExecStart={{ path=/bin/sh ; argv[]=/bin/sh -c {script} && exec start.sh }}",
            id="script in ExecStart",
        ),
    ],
)
def test_start_script_may_prepare_a_new_directory(node: FakeNode, unit: str) -> None:
    """A script runs at the node's start, and either does nothing or formats the log directories.

    If the script does not format them, the operator must have done so. The flag needs_format then
    tells the check to reject an unformatted directory.
    """
    (node.directory / "java_output").write_text(PASSING_OUTPUT)
    script = node.directory / "prepare.sh"
    write_script(node.directory / "bin/systemctl", f"echo '{unit.format(script=script)}'")
    start_program = "java" if unit else script
    query = isolated_script(*node.configuration_query(start_program, unit="kafka"))

    for text, needs_format in (("true", True), ("kafka-storage.sh format -g", False)):
        write_script(script, text)
        run_in_shell("sh", "sh -s", f"PATH={node.directory}/bin\n{query}")
        assert ("needs_format" in node.check_flags) == needs_format


def test_file_unreadable_to_another_user_is_reported_as_denied() -> None:
    """The SSH user may not read the properties file, so the settings cannot be checked.

    That file names the log directories, so their check is also reported as denied.
    """
    response = "lacks_access yes\nunchecked its properties file cannot be read\nend"
    result = judge_configuration(response, Configuration())

    assert result.denied == (SETTINGS, LOG_DIRS)
    assert result.unchecked == ()


@needs_root
@pytest.mark.parametrize(
    ("owner", "has_access"),
    [
        pytest.param("4242 4242 7", True, id="same user and groups"),
        pytest.param("4242 4242 7 77", False, id="one more group"),
        pytest.param("4242 8", False, id="another group"),
        pytest.param("4243 4242", False, id="another user"),
    ],
)
def test_access_needs_the_user_and_all_groups_of_the_process(owner: str, has_access: bool) -> None:
    """``owner`` lists the process's uid and gids. The script runs as 4242, in groups 4242 and 7."""
    script = f"{SCRIPT}\nowner='{owner}'\nhas_access_of_owner\n"
    process = subprocess.run(
        ["sh", "-s"],
        input=script,
        text=True,
        user=OTHER_USER_ID,
        group=OTHER_USER_ID,
        extra_groups=[7],
    )
    assert (process.returncode == 0) == has_access


def write_script(path: Path, script: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


def install_new_java(directory: Path) -> Path:
    java = directory / "jvm/17/bin/java"
    write_script(java, f"cat > /dev/null; echo '{PASSING_OUTPUT}'")
    (directory / "jvm/17/lib").mkdir()
    for subdirectory in ("jvm", "jvm/17", "jvm/17/bin", "jvm/17/lib"):
        (directory / subdirectory).chmod(0o755)  # a permissive umask would make it unsafe
    return java


def check_with_old_java(node: FakeNode, unit: str) -> Configuration:
    """Check a node whose Java is too old. ``unit`` is the output of `systemctl show`."""
    directory = node.directory
    (directory / "java_output").write_text(JAVA_TOO_OLD_OUTPUT)
    write_script(directory / "bin/systemctl", f"echo '{unit}'")
    start = f"{directory}/kafka-server-start.sh"
    script = query_script(*node.configuration_query(start_program=start, unit="kafka"))
    script = script.replace("/usr/lib/jvm", f"{directory}/jvm").replace(" /opt/*/bin/java", "")
    output = run_in_shell("sh", "sh -s", f"PATH={directory}/bin\n{script}")
    return judge_configuration(output, Configuration())


@pytest.mark.parametrize(
    ("unit", "has_new_java", "is_broken", "is_unchecked"),
    [
        pytest.param("", False, True, False, id="no newer Java is installed"),
        pytest.param("", True, False, True, id="the start script may choose the new Java"),
        pytest.param(
            "Environment=A=b JAVA_HOME={directory}/jvm/17",
            True,
            False,
            False,
            id="JAVA_HOME selects the new Java",
        ),
        pytest.param(
            "EnvironmentFiles={directory}/defaults (ignore_errors=yes)",
            True,
            False,
            False,
            id="an environment file selects the new Java",
        ),
        pytest.param(
            "EnvironmentFile={directory}/defaults (ignore_errors=yes)",
            True,
            False,
            False,
            id="an environment file of systemd 219 selects the new Java",
        ),
        pytest.param(
            "Environment=JAVA_HOME={directory}",
            True,
            True,
            False,
            id="JAVA_HOME selects the old Java",
        ),
        pytest.param("Environment=", True, True, False, id="the unit sets no variable"),
        pytest.param(
            "Environment=PATH={directory}/jvm/17/bin:{directory}/bin",
            True,
            False,
            False,
            id="PATH selects the new Java",
        ),
        pytest.param(
            "Environment=PATH={directory}/bin", True, True, False, id="PATH selects the old Java"
        ),
    ],
)
def test_a_java_that_is_too_old_is_fatal_unless_the_next_start_may_use_another(
    node: FakeNode, unit: str, has_new_java: bool, is_broken: bool, is_unchecked: bool
) -> None:
    """The node runs Java 11 from {directory}/bin, but the installed Kafka needs Java 17."""
    directory = node.directory
    (directory / "defaults").write_text(f'JAVA_HOME="{directory}/jvm/17"\n')
    if has_new_java:
        install_new_java(directory)
    result = check_with_old_java(node, unit.format(directory=directory))

    assert ("needs Java 17, but would be started with Java 11" in result.broken) == is_broken
    assert (result.fault is Fault.LAUNCH) == is_broken
    assert (f"{directory}/jvm/17/bin/java" in "".join(result.unchecked)) == is_unchecked


def test_an_edited_kafka_server_start_may_choose_a_newer_java(node: FakeNode) -> None:
    """The running Java is too old, a newer one is installed, and the start script sets JAVA_HOME.

    The check cannot tell which Java the script picks. It reports the node as unchecked instead of
    broken, and names the newer Java.
    """
    java = install_new_java(node.directory)
    write_script(node.directory / "kafka-server-start.sh", f"export JAVA_HOME={java.parents[1]}")
    result = check_with_old_java(node, unit="Environment=")

    assert not result.broken
    assert str(java) in "".join(result.unchecked)


def test_a_java_that_another_user_can_change_is_not_tried(node: FakeNode) -> None:
    """The running Java is too old. A newer Java is installed in a world-writable directory.

    Any user could replace that program and gain the permissions of the node's user. The check must
    not run it, and so reports that Java is too old.
    """
    java = install_new_java(node.directory)
    write_script(java, f"touch {node.directory}/ran")
    java.parent.chmod(0o777)
    result = check_with_old_java(node, unit="")

    assert not (node.directory / "ran").exists()
    assert "needs Java 17" in result.broken


def test_the_configuration_can_be_checked_after_the_process_has_exited(tmp_path: Path) -> None:
    node = FakeNode(tmp_path)
    launch_details = [value for _, value in parse(run_query("sh", "launch", node.pid))]
    node.stop()
    node.properties.write_text("changed=yes\n")
    (tmp_path / "java_output").write_text(REJECTING_OUTPUT)
    output = run_query("sh", "stopped_configuration", "service", "", *launch_details)

    assert judge_configuration(output, Configuration()).broken == CONFIG_ERROR
    assert (tmp_path / "java_input").read_text().split() == ["changed=yes"]
    assert "stopped" in node.check_flags
    # `FakeNode` ran with these two overrides, and with a password override that is dropped.
    assert node.check_flags[-2:] == ["--override=a=b", "--override=c=d"]


@pytest.mark.parametrize("has_rebooted", [False, True])
def test_a_missing_log_directory_is_not_fatal_after_a_reboot(
    node: FakeNode, has_rebooted: bool
) -> None:
    """A stopped node is checked, with or without a reboot since its process was recorded.

    After a reboot, the log directories need not exist yet: their disk may be mounted after sshd
    starts.
    """
    (node.directory / "java_output").write_text(PASSING_OUTPUT)
    launch_details = [value for _, value in parse(run_query("sh", "launch", node.pid))]
    if has_rebooted:
        boot_id = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
        launch_details = [
            "an-earlier-boot" if value == boot_id else value for value in launch_details
        ]
    run_query("sh", "stopped_configuration", "service", "", *launch_details)
    requires_formatted_directory = "needs_format" in node.check_flags

    assert requires_formatted_directory is (not has_rebooted)


# BusyBox rejects these options, and otherwise acts like the real program.
BUSYBOX = {
    "flock": 'flock() { [ "$1" != -w ] && command flock "$@"; }',
    "readlink": 'readlink() { [ "$1" != -e ] && [ "$1" != -m ] && command readlink "$@"; }',
}


@pytest.mark.parametrize(
    ("definitions", "programs", "packages"),
    [
        (["flock() { return 127; }"], "`flock`", "util-linux"),
        ([BUSYBOX["readlink"]], "`readlink`", "coreutils"),
        (BUSYBOX.values(), "`flock` and `readlink`", "util-linux and coreutils"),
    ],
    ids=["no flock", "BusyBox's readlink", "only BusyBox"],
)
def test_missing_program_is_named_with_its_package(node, definitions, programs, packages):
    script = "\n".join([*definitions, isolated_script(*node.configuration_query())])
    (reason,) = judge_configuration(run_in_shell("sh", "sh -s", script), Configuration()).unchecked

    assert f"lacks {programs}," in reason
    assert f"install {packages} there" in reason
    assert node.java_run_count == 0


def test_timeout_of_flock_is_not_blamed_on_a_missing_program(node):
    times_out = 'flock() { [ "$2" != 60 ] && command flock "$@"; }\n'
    output = run_in_shell("sh", "sh -s", times_out + isolated_script(*node.configuration_query()))

    assert judge_configuration(output, Configuration()).failures == (INCONCLUSIVE,)


MISSING_CLASS = "check_unchecked the check failed: ClassNotFoundException kafka.server.KafkaConfig"
OUT_OF_MEMORY = "check_unchecked the check failed: OutOfMemoryError Java heap space"


@needs_root
@pytest.mark.parametrize(
    ("jar_mode", "java_mode", "java_line", "is_denied", "is_failure"),
    [
        pytest.param(0o640, 0o755, MISSING_CLASS, True, False, id="private jar"),
        pytest.param(0o644, 0o750, "", True, False, id="private Java"),
        pytest.param(0o640, 0o755, "", False, False, id="private jar that is not needed"),
        pytest.param(0o640, 0o755, OUT_OF_MEMORY, False, True, id="unrelated failure"),
        pytest.param(0o644, 0o755, MISSING_CLASS, False, True, id="broken installation"),
    ],
)
def test_private_program_is_a_standing_limit_that_hides_no_failure(
    jar_mode, java_mode, java_line, is_denied, is_failure
):
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name).resolve()
        directory.chmod(0o755)
        node = FakeNode(directory)
        (directory / "lib").mkdir()
        (directory / "libs/kafka_2.13-4.4.0.jar").touch(jar_mode)
        write_script(node.java, f"cat > /dev/null; echo 'check_begun\n{java_line}\ncheck_finished'")
        node.java.chmod(java_mode)
        output = subprocess.check_output(
            ["sh", "-s"],
            input=isolated_script(*node.configuration_query()),
            text=True,
            user=OTHER_USER_ID,
            group=OTHER_USER_ID,
            extra_groups=[],
            cwd="/",
        )
        node.stop()
    result = judge_configuration(output, Configuration())

    assert bool(result.denied) == is_denied
    assert bool(result.failures) == is_failure
    assert result.unchecked == result.failures
