"""Which properties file, jars and overrides next_start.sh expects the next start to use.

In paths, /TMP stands for the test's temporary directory.
tests/systemd/test_tarball.py uses real units.
"""

import os
from contextlib import ExitStack

import pytest

from kafka_rolling_restart.hosts.facts import parse
from kafka_rolling_restart.hosts.start_check.response import (
    Configuration,
    describe_failed_start,
    find_warnings,
    judge_configuration,
)
from tests.support.effort import effort
from tests.support.local.node_process import node_process
from tests.support.local.query_script import run_query

START_SCRIPT = "bin/kafka-server-start.sh"
PROPERTIES = "config/server.properties"
SCRIPT_AND_FILE = f"/TMP/new/{START_SCRIPT} /TMP/new/{PROPERTIES}"
# This fake Java reports two settings: "file_content" is its stdin, and "java_arguments" is "$*".
FAKE_JAVA = """#!/bin/sh
printf 'check_%s\\n' begun "value file_content $(cat)" "value java_arguments $*" \\
    'definitions eJwDAAAAAAE=' 'version 4' 'properties_changed 0' finished
"""
FAKE_SYSTEMCTL = """#!/bin/sh
for word; do grep "^$word=" {unit}; done
"""
# The lines of kafka-server-start.sh that matter for these tests.
START_SCRIPT_TEXT = """echo "USAGE: $0 [-daemon] server.properties [--override property=value]*"
exec $base_dir/kafka-run-class.sh $EXTRA_ARGS kafka.Kafka "$@"
"""
# The format in which `systemctl show` prints a command in systemd 252.
EXEC_LINE_FORMAT = (
    "{name}={{ path={path} ; argv[]={line} ; ignore_errors=no ; start_time=[n/a] ; "
    "stop_time=[n/a] ; pid=0 ; code=(null) ; status=0/0 }}"
)


class Host:
    """A host with the Kafka releases `old` and `new`. The symlink `kafka` points to `new`.

    Each release's properties file contains just the name of that release.
    """

    def __init__(self, directory, stack):
        self.directory = directory
        self._stack = stack
        self.write("jvm/bin/java", FAKE_JAVA)
        self.write("jvm/bin/systemctl", FAKE_SYSTEMCTL.format(unit=directory / "unit"))
        self.write("render", "envsubst < template > server.properties")
        self.write("format", "kafka-storage.sh format -c config/server.properties")
        for release in ("old", "new"):
            self.write(f"{release}/{START_SCRIPT}", START_SCRIPT_TEXT)
            self.write(f"{release}/{PROPERTIES}", release)
            self.write(f"{release}/libs/kafka_2.13-4.jar", "")
        (directory / "kafka").symlink_to("new")

    def write(self, path, text):
        file = self.directory / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(0o755)

    def start_old_release(
        self,
        file=f"/TMP/old/{PROPERTIES}",
        class_path="bin/../libs/kafka_2.13-4.jar",
        override="a=1",
    ):
        """Start a process that looks like Kafka, in the directory of the old release."""
        arguments = ["-cp", self._expand(class_path), "kafka.Kafka", self._expand(file)]
        java = self.directory / "jvm/bin/java"
        if override:
            arguments += ["--override", override]
        process = node_process(java, *arguments, cwd=self.directory / "old")
        self.pid = self._stack.enter_context(process)

    def _expand(self, text):
        return text.replace("/TMP", str(self.directory))

    def check_unit(self, *unit, is_stopped=False):
        """Run the start check against a systemd unit that consists of these lines."""
        lines = []
        for line in unit:
            name, _, value = self._expand(line).partition("=")
            if name.startswith("Exec"):
                lines.append(EXEC_LINE_FORMAT.format(name=name, path=value.split()[0], line=value))
            else:
                lines.append(f"{name}={value}")
        self.write("unit", "\n".join([*lines, ""]))
        query = ["configuration", self.pid, "", "service", "kafka"]
        if is_stopped:
            launch_details = [value for _, value in parse(run_query("sh", "launch", self.pid))]
            query = ["stopped_configuration", "service", "kafka", *launch_details]
        output = run_query("sh", *query, path=str(self.directory / "jvm/bin"))
        return judge_configuration(output, Configuration())


@pytest.fixture
def host(tmp_path):
    with ExitStack() as stack:
        yield Host(tmp_path.resolve(), stack)


@pytest.mark.parametrize("is_stopped", effort([True], full=[False, True]))
@pytest.mark.parametrize(
    "unit",
    [
        [f"ExecStart=/TMP/new/{START_SCRIPT} /TMP/new/{PROPERTIES}"],
        [
            f"ExecStart=/TMP/new/{START_SCRIPT} -daemon /TMP/new/{PROPERTIES}",
            "ExecStartPre=/TMP/format",
        ],
        [f"ExecStart=/bin/sh -c /TMP/new/{START_SCRIPT} /TMP/new/{PROPERTIES}>/var/log/kafka 2>&1"],
        [
            f"ExecStart=/bin/sh -c kafka-storage.sh format -c {PROPERTIES} "
            f"&& /TMP/new/{START_SCRIPT} /TMP/new/{PROPERTIES}"
        ],
        [f"ExecStart=/bin/bash -c cd /TMP/kafka; exec {START_SCRIPT} {PROPERTIES}"],
        [f"ExecStart=/TMP/kafka/{START_SCRIPT} {PROPERTIES}", "WorkingDirectory=!/TMP/kafka"],
        [f"ExecStart=/usr/bin/java -Xmx1g -cp /TMP/new/libs/* kafka.Kafka /TMP/new/{PROPERTIES}"],
    ],
    ids=[
        "start script",
        "daemon after formatting",
        "shell with redirections",
        "shell that formats first",
        "relative to cd",
        "relative to WorkingDirectory",
        "java without a script",
    ],
)
def test_file_and_jars_of_the_unit_are_checked(host, unit, is_stopped):
    """Kafka runs from /TMP/old, and the unit now starts /TMP/new (or its symlink, /TMP/kafka).

    However the command is written, the check must use the properties file and the jars of /TMP/new.
    """
    host.start_old_release()
    settings = host.check_unit(*unit, is_stopped=is_stopped).settings

    # Each release's properties file contains just the name of that release.
    assert settings.values["file_content"] == "new"
    assert settings.is_path_certain is True  # the unit names the file
    assert f"{host.directory}/new/libs/* StartCheck" in settings.values["java_arguments"]
    assert os.path.samefile(settings.path, host.directory / "new" / PROPERTIES)


@pytest.mark.parametrize(
    ("arguments", "expected_suffix"),
    [
        ("", f"{PROPERTIES}"),
        ("--override b=2 --override=c=3 > log", f"{PROPERTIES} --override b=2 --override=c=3"),
        ("--override b=${B}", "--override=a=1"),
        ("--override b=two words", "--override=a=1"),
    ],
    ids=["no overrides", "plain overrides", "variable", "value with a space"],
)
def test_overrides_come_from_the_unit_if_they_can_be_parsed(host, arguments, expected_suffix):
    """Kafka ran with `--override a=1`, and the unit now passes ``arguments`` instead.

    The check uses the unit's overrides. If it cannot parse them, it falls back to a=1.
    """
    host.start_old_release(override="a=1")
    unit = f"ExecStart=/bin/sh -c /TMP/new/{START_SCRIPT} /TMP/new/{PROPERTIES} {arguments}"
    settings = host.check_unit(unit, is_stopped=True).settings

    assert settings.values["file_content"] == "new"  # the content of the new release's file
    assert settings.values["java_arguments"].endswith(expected_suffix)


@pytest.mark.parametrize(
    ("extra_line", "is_broken"),
    [
        ("PrivateTmp=no", True),
        ("ExecStartPre=/bin/sh -c ulimit -n 9; A=b /bin/rm -f /data/.lock 2>&1", True),
        ("ExecStartPre=/usr/bin/confd -onetime", False),
        ("BindReadOnlyPaths=/etc/kafka:/opt/kafka/config:rbind", False),
    ],
    ids=["unrelated setting", "commands that create no file", "template renderer", "bind mount"],
)
def test_missing_file_is_refused_unless_the_start_may_provide_it(host, extra_line, is_broken):
    """The unit names a properties file that does not exist, and has one extra line.

    If that line may create or mount the file, the configuration is reported as unchecked.
    Otherwise, the start would fail, so it is reported as broken.
    """
    host.start_old_release()
    result = host.check_unit(
        f"ExecStart=/TMP/kafka/{START_SCRIPT} /TMP/kafka/config/kraft/server.properties", extra_line
    )

    assert ("kafka/config/kraft/server.properties" in result.broken) == is_broken
    assert result.settings is None  # no settings were read in either case
    assert bool(result.unchecked) != is_broken


@pytest.mark.parametrize(
    "unit",
    [
        [f"ExecStart=/TMP/new/{START_SCRIPT} /TMP/new/{PROPERTIES}", "ExecStartPre=/TMP/render"],
        [f"ExecStart=/bin/bash -c source /TMP/render && exec {SCRIPT_AND_FILE}"],
        [
            f"ExecStart=/bin/sh -c cp /etc/a /TMP/new/{PROPERTIES} "
            f"&& /TMP/new/{START_SCRIPT} /TMP/new/{PROPERTIES}"
        ],
    ],
    ids=["ExecStartPre renders it", "a sourced script renders it", "the command copies it"],
)
def test_new_file_that_the_start_generates_is_not_checked(host, unit):
    """The unit starts a new release, and first writes that release's properties file.

    Until then, the file is only Kafka's sample, so the check is skipped. The script /TMP/render
    writes server.properties from a template.
    """
    host.start_old_release()
    result = host.check_unit(*unit)

    assert result.settings is None
    assert "may generate" in result.unchecked[0]


@pytest.mark.parametrize("is_stopped", [False, True], ids=["running", "stopped"])
@pytest.mark.parametrize(("running_version", "is_checked"), [("3", False), ("4", True)])
def test_generated_file_is_checked_unless_a_link_has_been_switched(
    host, running_version, is_checked, is_stopped
):
    """The unit generates its properties file, and starts version 4 through the symlink /TMP/kafka.

    If version 4 is already running, its start has generated the file, so the file is checked. If
    version 3 is running, the symlink was switched since. The file is then still the sample of the
    new release, and is not checked.
    """
    host.start_old_release(
        file=f"/TMP/kafka/{PROPERTIES}",
        class_path=f"/TMP/kafka/libs/kafka_2.13-{running_version}.jar",
    )
    unit = (
        f"ExecStart=/TMP/kafka/{START_SCRIPT} /TMP/kafka/{PROPERTIES}",
        "ExecStartPre=/TMP/render",
    )
    result = host.check_unit(*unit, is_stopped=is_stopped)

    assert (result.settings is not None) == is_checked


def test_file_outside_the_release_is_checked_although_the_unit_edits_it(host):
    """Kafka is upgraded from version 3 to 4, and the unit edits the properties file at each start.

    The file is outside the release, so the upgrade has not replaced it with a sample. Its current
    content is checked.
    """
    content = "a"
    (host.directory / "a.properties").write_text(content)
    host.start_old_release(file="/TMP/a.properties", class_path="/TMP/kafka/libs/kafka_2.13-3.jar")
    unit = (
        f"ExecStart=/TMP/kafka/{START_SCRIPT} /TMP/a.properties",
        "ExecStartPre=/bin/sed -i 1d /TMP/a.properties",
    )

    assert host.check_unit(*unit, is_stopped=True).settings.values["file_content"] == content


PRELUDES = [
    ([f"ExecStart={SCRIPT_AND_FILE}", "ExecStartPre=/usr/bin/confd -onetime"], True),
    ([f"ExecStart={SCRIPT_AND_FILE}", "ExecStartPre=/bin/mkdir -p /var/log/kafka"], False),
    (["ExecStart=/usr/local/bin/run-kafka", "ExecStartPre=/usr/bin/confd -onetime"], True),
    ([f"ExecStart={SCRIPT_AND_FILE}", "ExecStartPre=/bin/chown -R kafka /etc/kafka"], True),
    ([f"ExecStart=/bin/sh -c confd -onetime && /TMP/new/{START_SCRIPT} $FILE"], True),
    ([f"ExecStart=/usr/bin/taskset -c 0-3 {SCRIPT_AND_FILE}"], False),
    (["ExecStart=/etc/init.d/kafka start", "ExecStartPre=/bin/sleep 5"], False),
]


@pytest.mark.parametrize(
    ("unit", "has_prelude"),
    effort(PRELUDES[:2], full=PRELUDES),
)
def test_command_that_runs_before_kafka_may_repair_its_files(host, unit, has_prelude):
    host.start_old_release()
    assert host.check_unit(*unit).has_prelude is has_prelude


@pytest.mark.parametrize(
    "start_command",
    [
        pytest.param(f"/usr/bin/nohup /TMP/kafka/{START_SCRIPT}", id="nohup"),
        pytest.param(
            f"/bin/bash -c source /etc/profile && cd /TMP ; exec /TMP/kafka/{START_SCRIPT}",
            id="shell that only sets up the environment",
        ),
        pytest.param(
            "/usr/bin/java -Xmx1g -cp /TMP/kafka/libs/* kafka.Kafka", id="java without a script"
        ),
    ],
)
def test_missing_file_is_refused_if_the_start_command_cannot_generate_it(host, start_command):
    """The unit names a missing file, and nothing that runs before Kafka could create it."""
    host.start_old_release()
    assert host.check_unit(f"ExecStart={start_command} /TMP/kafka/missing.properties").broken


@pytest.mark.parametrize(
    ("running_file", "is_same_at_next_start"),
    [
        pytest.param(PROPERTIES, False, id="relative to the working directory"),
        pytest.param(f"/TMP/old/{PROPERTIES}", False, id="inside the old release"),
        pytest.param(
            f"/TMP/kafka/{PROPERTIES}", True, id="through the symlink to the current release"
        ),
        pytest.param("/TMP/a.properties", True, id="outside any release"),
    ],
)
@pytest.mark.parametrize(
    "command",
    ["/etc/init.d/kafka start", f"/TMP/kafka/{START_SCRIPT} ${{FILE}}"],
    ids=["init script", "file in a variable"],
)
def test_next_start_may_read_another_file_if_the_unit_names_none(
    host, command, running_file, is_same_at_next_start
):
    """The unit does not show its properties file, so the tool checks the file that Kafka now uses.

    The host has two releases, and the next start may switch to the other release.
    ``is_path_certain`` is true only if such a switch would not change the file's path.
    """
    (host.directory / "a.properties").write_text("a")
    host.start_old_release(file=running_file)
    settings = host.check_unit(f"ExecStart={command}").settings

    assert settings.is_path_certain == is_same_at_next_start


def test_next_start_reads_the_same_file_if_there_is_only_one_release(host):
    """An init script starts Kafka, so the unit does not show the properties file.

    With no other release to switch to, the next start must read the running process's file.
    """
    (host.directory / "new" / START_SCRIPT).unlink()  # leaves `old` as the only release
    host.start_old_release()
    assert host.check_unit("ExecStart=/etc/init.d/kafka start").settings.is_path_certain


def test_relative_class_path_is_found_after_the_process_has_exited(host):
    """Kafka ran in the directory /TMP/old with a relative class path, and the unit names no jars.

    The check after the stop must still resolve the class path against that directory.
    """
    host.start_old_release(file=PROPERTIES, class_path="bin/../libs/kafka_2.13-4.jar")
    settings = host.check_unit("ExecStart=/usr/local/bin/run-kafka", is_stopped=True).settings
    assert f"{host.directory}/old/libs/* StartCheck" in settings.values["java_arguments"]


@pytest.mark.parametrize("is_stopped", [False, True], ids=["running", "stopped"])
def test_new_confluent_release_is_checked_with_its_own_jars(host, is_stopped):
    """Confluent Platform 7 runs from /TMP/cp7, and the unit now starts version 8 from /TMP/cp8.

    The check moves each cp7 entry of the class path to cp8, and keeps /plugins as it is.
    """
    for release in ("cp7", "cp8"):
        host.write(f"{release}/bin/kafka-server-start", START_SCRIPT_TEXT)
        host.write(f"{release}/share/java/kafka/kafka_2.13-4.jar", "")
    old_jars = "/TMP/cp7/bin/../share/java"
    host.start_old_release(
        class_path=f"/plugins/*:{old_jars}/kafka/*:{old_jars}/confluent-telemetry/*"
    )
    unit = f"ExecStart=/TMP/cp8/bin/kafka-server-start /TMP/new/{PROPERTIES}"
    arguments = host.check_unit(unit, is_stopped=is_stopped).settings.values["java_arguments"]
    new_jars = f"{host.directory}/cp8/share/java"

    assert f":/plugins/*:{new_jars}/kafka/*:{new_jars}/confluent-telemetry/*:" in arguments
    assert "/cp7/" not in arguments


def test_unrelated_program_does_not_select_the_jars_of_a_confluent_package(host):
    """The unit runs /usr/bin/nohup on a host that also has Confluent's jars under /usr/share.

    A Kafka script in /usr/bin would select those jars. nohup is no such script, so the check keeps
    the jars of the running release.
    """
    host.write("usr/bin/nohup", "")
    host.write("usr/share/java/kafka/kafka_2.13-4.jar", "")
    host.start_old_release()
    settings = host.check_unit("ExecStart=/TMP/usr/bin/nohup run-kafka").settings

    assert "/old/libs/* StartCheck" in settings.values["java_arguments"]


@pytest.mark.parametrize(
    ("lines", "is_checked"),
    [
        (["kafka-storage.sh format", "-t id", f"--config {PROPERTIES}"], True),
        (["test -d /data ||", "kafka-storage.sh format", f"--config {PROPERTIES}", "-t id"], True),
        (
            [f"envsubst > {PROPERTIES} &&", "kafka-storage.sh format", f"--config {PROPERTIES}"],
            False,
        ),
        (["kafka-storage.sh random-uuid > id", f"&& envsubst > {PROPERTIES}"], False),
    ],
    ids=[
        "only formats",
        "formats conditionally",
        "renders and then formats",
        "renders after another storage command",
    ],
)
def test_format_command_may_have_continuation_lines(host, lines, is_checked):
    """ExecStartPre runs a script whose ``lines`` are joined by backslashes.

    The properties file is checked if the script only passes it to `kafka-storage.sh format`. It is
    not checked if envsubst will overwrite it.
    """
    host.write("format", " \\\n    ".join(lines))
    host.start_old_release()
    result = host.check_unit(
        f"ExecStart=/TMP/new/{START_SCRIPT} /TMP/new/{PROPERTIES}", "ExecStartPre=/TMP/format"
    )

    assert (result.settings is not None) == is_checked


def check_arguments_after_stop(host, command, *, old_override):
    """Return the check's arguments if Kafka had ``old_override`` and the unit has ``command``."""
    host.start_old_release(override=old_override)
    unit = f"ExecStart={command}"
    return host.check_unit(unit, is_stopped=True).settings.values["java_arguments"]


@pytest.mark.parametrize(
    "script",
    [
        pytest.param(
            'exec /opt/kafka/bin/kafka-server-start.sh "$@" --override a=1',
            id="adds the override",
        ),
        pytest.param('exec /usr/local/bin/run-kafka "$@"', id="runs an unknown program"),
        pytest.param(START_SCRIPT_TEXT.replace('"$@"', '"$@" $OVERRIDES'), id="appends a variable"),
        pytest.param(f'set -- "$@" $OVERRIDES\n{START_SCRIPT_TEXT}', id="changes its arguments"),
    ],
)
def test_override_that_a_wrapper_may_add_is_kept(host, script):
    """Kafka ran with a=1. The unit passes only b=2, but to a customised kafka-server-start.sh.

    That script may be what adds a=1, so the check applies both overrides.
    """
    host.write(f"new/{START_SCRIPT}", script)
    arguments = check_arguments_after_stop(
        host, f"{SCRIPT_AND_FILE} --override b=2", old_override="a=1"
    )

    assert "a=1" in arguments
    assert "b=2" in arguments


@pytest.mark.parametrize(
    "command",
    [
        pytest.param(
            f"/bin/bash {SCRIPT_AND_FILE} --override super.users=User:a;User:b --override a=1",
            id="after a literal semicolon",
        ),
        pytest.param(
            f"/bin/bash {SCRIPT_AND_FILE} --override b=x|y --override a=1",
            id="after a literal pipe",
        ),
        pytest.param(
            f"/bin/sh -c {SCRIPT_AND_FILE} > log --override a=1", id="after a redirection"
        ),
        pytest.param(f"/bin/sh -c {SCRIPT_AND_FILE} 2>&1 $OVERRIDES", id="in a variable"),
        pytest.param(
            f'/bin/sh -c exec "$0" "$1" --override a=1 {SCRIPT_AND_FILE}', id="before the script"
        ),
        pytest.param(
            f"/usr/local/bin/with-overrides {SCRIPT_AND_FILE}", id="from an unknown wrapper"
        ),
    ],
)
def test_override_elsewhere_in_the_command_is_kept(host, command):
    """Kafka ran with a=1, and the unit may still pass it in a way that is easy to miss.

    The check must keep applying that override.
    """
    assert "a=1" in check_arguments_after_stop(host, command, old_override="a=1")


@pytest.mark.parametrize(
    "command",
    [
        pytest.param(SCRIPT_AND_FILE, id="start script"),
        pytest.param(
            f"/bin/bash {SCRIPT_AND_FILE} --override super.users=User:a;User:b",
            id="another override",
        ),
        pytest.param(
            f"/bin/bash -l -ec . /etc/profile; A=b exec {SCRIPT_AND_FILE} > $LOGS/kafka 2>&1",
            id="login shell",
        ),
        pytest.param(f"/usr/bin/nice -n 5 {SCRIPT_AND_FILE}", id="nice"),
        pytest.param(f"/usr/bin/sudo -u kafka {SCRIPT_AND_FILE}", id="sudo"),
        pytest.param(
            f"/usr/bin/java -cp /TMP/new/libs/* kafka.Kafka /TMP/new/{PROPERTIES}",
            id="java without a script",
        ),
        pytest.param(
            f"/TMP/new/bin/kafka-run-class.sh -name kafkaServer kafka.Kafka /TMP/new/{PROPERTIES}",
            id="kafka-run-class",
        ),
    ],
)
def test_override_removed_from_the_unit_is_dropped(host, command):
    """Kafka ran with a=1, but the unit no longer has it, and runs no program that could add it.

    The next start will not have that override, so the check must not apply it.
    """
    # Like Kafka's own script, this one passes its arguments on unchanged.
    host.write("new/bin/kafka-run-class.sh", '  exec "$JAVA" -cp "$CLASSPATH" $KAFKA_OPTS "$@"')
    arguments = check_arguments_after_stop(host, command, old_override="a=1")

    assert "a=1" not in arguments
    # This flag would make the check apply the overrides of the old process.
    assert "keep_overrides" not in arguments


@pytest.mark.parametrize("is_stopped", [False, True])
def test_missing_environment_file_of_a_wrapper_is_found(host, is_stopped):
    host.start_old_release()
    required = "EnvironmentFiles=/TMP/kafka/kafka.env (ignore_errors=no)"

    result = host.check_unit("ExecStart=/opt/wrapper", required, is_stopped=is_stopped)

    assert describe_failed_start(result).startswith("Its unit needs the environment file")
    assert result.settings is not None  # lost lines are still detected


@pytest.mark.parametrize(
    ("command", "note_count"), [("/opt/wrapper", 1), ("/etc/init.d/kafka start", 0)]
)
def test_unchecked_launch_gets_a_note_unless_it_is_an_init_script(host, command, note_count):
    host.start_old_release()

    assert len(host.check_unit(f"ExecStart={command}").launch_skipped) == note_count


OLD_START = f"ExecStart=/TMP/old/{START_SCRIPT} /TMP/old/{PROPERTIES}"


@pytest.mark.parametrize(
    ("unit", "is_stopped"),
    [
        ([OLD_START, "ExecStartPre=/bin/chown -R kafka /data"], False),
        ([OLD_START], True),
        (["ExecStart=/etc/init.d/kafka start"], False),
        ([], False),
    ],
    ids=["unit", "after a failed start", "init script", "no systemd"],
)
def test_empty_file_is_refused_with_one_reason(host, unit, is_stopped):
    host.start_old_release(override="removed=1" if OLD_START in unit else "")
    host.write(f"old/{PROPERTIES}", "")

    result = host.check_unit(*unit, is_stopped=is_stopped)

    assert result.broken == f"its properties file {host.directory}/old/{PROPERTIES} is empty"
    assert (result.settings, result.unchecked) == (None, ())


@pytest.mark.parametrize(
    "extra_line",
    ["ExecStartPre=/usr/bin/confd -onetime", "BindReadOnlyPaths=/etc/kafka:/opt/config:rbind"],
)
def test_empty_file_that_the_unit_may_replace_is_an_urgent_warning(host, extra_line):
    host.start_old_release(override="")
    host.write(f"old/{PROPERTIES}", "")

    result = host.check_unit(f"{OLD_START} --override a=1", extra_line)

    assert not result.broken
    assert "is empty" in result.unchecked[0]
    assert [warning.is_urgent for warning in find_warnings(result)] == [True]


@pytest.mark.parametrize("is_stopped", effort([True], full=[False, True]))
def test_kafka_decides_whether_overrides_replace_an_empty_file(host, is_stopped):
    host.start_old_release(override="a=1")
    host.write(f"old/{PROPERTIES}", "")

    accepted = host.check_unit(is_stopped=is_stopped)
    host.write("jvm/bin/java", FAKE_JAVA.replace("begun", "begun 'broken No node.id'"))
    rejected = host.check_unit(is_stopped=is_stopped)

    assert (accepted.broken, accepted.unchecked, find_warnings(accepted)) == ("", (), ())
    assert rejected.broken.endswith("is empty, and its overrides alone fail: No node.id")
    assert rejected.settings is None
