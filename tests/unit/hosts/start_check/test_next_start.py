"""Which properties file, jars and overrides next_start.sh expects the next start to use.

In paths, @ stands for the fake host's directory. tests/systemd/test_tarball.py uses real units.
"""

import os
from contextlib import ExitStack

import pytest

from kafka_rolling_restart.hosts.facts import parse
from kafka_rolling_restart.hosts.start_check.response import Configuration, judge_configuration
from tests.support.local.node_process import node_process
from tests.support.local.query_script import run_query

START_SCRIPT = "bin/kafka-server-start.sh"
PROPERTIES = "config/server.properties"
# This fake Java reports its stdin as the setting "file", and its arguments as "arguments".
FAKE_JAVA = """#!/bin/sh
printf 'check_%s\\n' begun "value file $(cat)" "value arguments $*" 'definitions eJwDAAAAAAE=' \\
    'version 4' 'properties_changed 0' finished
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

    def start_old_release(self, file=f"@/old/{PROPERTIES}", jar="bin/../libs/kafka_2.13-4.jar"):
        """Start a process from the old release, with `--override a=1`."""
        arguments = ["-cp", self._expand(jar), "kafka.Kafka", self._expand(file)]
        java = self.directory / "jvm/bin/java"
        process = node_process(java, *arguments, "--override", "a=1", cwd=self.directory / "old")
        self.pid = self._stack.enter_context(process)

    def _expand(self, text):
        return text.replace("@", str(self.directory))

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


@pytest.mark.parametrize("is_stopped", [False, True], ids=["running", "stopped"])
@pytest.mark.parametrize(
    "unit",
    [
        [f"ExecStart=@/new/{START_SCRIPT} @/new/{PROPERTIES}"],
        [f"ExecStart=@/new/{START_SCRIPT} -daemon @/new/{PROPERTIES}", "ExecStartPre=@/format"],
        [f"ExecStart=/bin/sh -c @/new/{START_SCRIPT} @/new/{PROPERTIES}>/var/log/kafka 2>&1"],
        [
            f"ExecStart=/bin/sh -c kafka-storage.sh format -c {PROPERTIES} "
            f"&& @/new/{START_SCRIPT} @/new/{PROPERTIES}"
        ],
        [f"ExecStart=/bin/bash -c cd @/kafka; exec {START_SCRIPT} {PROPERTIES}"],
        [f"ExecStart=@/kafka/{START_SCRIPT} {PROPERTIES}", "WorkingDirectory=!@/kafka"],
        [f"ExecStart=/usr/bin/java -Xmx1g -cp @/new/libs/* kafka.Kafka @/new/{PROPERTIES}"],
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
    """Every unit starts the release `new`. @ is the host's directory; @/kafka links to @/new."""
    host.start_old_release()
    settings = host.check_unit(*unit, is_stopped=is_stopped).settings

    # The fake Java reports the content of the properties file, which is the release's name.
    assert settings.values["file"] == "new"
    assert settings.is_path_certain is True
    assert f"{host.directory}/new/libs/* StartCheck" in settings.values["arguments"]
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
def test_overrides_come_from_the_unit_if_they_are_plain(host, arguments, expected_suffix):
    """If the unit's overrides cannot be parsed, the check keeps the old process's a=1."""
    host.start_old_release()
    unit = f"ExecStart=/bin/sh -c @/new/{START_SCRIPT} @/new/{PROPERTIES} {arguments}"
    settings = host.check_unit(unit, is_stopped=True).settings

    assert settings.values["file"] == "new"
    assert settings.values["arguments"].endswith(expected_suffix)


@pytest.mark.parametrize(
    ("line", "is_refused"),
    [
        ("PrivateTmp=no", True),
        ("ExecStartPre=/bin/sh -c ulimit -n 9; A=b /bin/rm -f /data/.lock 2>&1", True),
        ("ExecStartPre=/usr/bin/confd -onetime", False),
        ("BindReadOnlyPaths=/etc/kafka:/opt/kafka/config:rbind", False),
    ],
    ids=["unrelated setting", "commands that create no file", "template renderer", "bind mount"],
)
def test_missing_file_is_refused_unless_the_start_may_provide_it(host, line, is_refused):
    """config/kraft/server.properties does not exist. If not refused, it is left unchecked."""
    host.start_old_release()
    result = host.check_unit(
        f"ExecStart=@/kafka/{START_SCRIPT} @/kafka/config/kraft/server.properties", line
    )

    assert ("kafka/config/kraft/server.properties" in result.broken) == is_refused
    assert result.settings is None
    assert bool(result.unchecked) != is_refused


@pytest.mark.parametrize(
    "unit",
    [
        [f"ExecStart=@/new/{START_SCRIPT} @/new/{PROPERTIES}", "ExecStartPre=@/render"],
        [f"ExecStart=/bin/bash -c source @/render && exec @/new/{START_SCRIPT} @/new/{PROPERTIES}"],
        [
            f"ExecStart=/bin/sh -c cp /etc/a @/new/{PROPERTIES} "
            f"&& @/new/{START_SCRIPT} @/new/{PROPERTIES}"
        ],
    ],
    ids=["ExecStartPre renders it", "a sourced script renders it", "the command copies it"],
)
def test_new_file_that_the_start_generates_is_not_checked(host, unit):
    """Until the start generates the file, that path holds Kafka's sample configuration."""
    host.start_old_release()
    result = host.check_unit(*unit)

    assert result.settings is None
    assert "may generate" in result.unchecked[0]


@pytest.mark.parametrize("is_stopped", [False, True], ids=["running", "stopped"])
@pytest.mark.parametrize(("running_version", "is_checked"), [("3", False), ("4", True)])
def test_generated_file_is_checked_unless_a_link_has_been_switched(
    host, running_version, is_checked, is_stopped
):
    """The symlink leads to version 4, so it has been switched if the process runs version 3."""
    host.start_old_release(
        file=f"@/kafka/{PROPERTIES}", jar=f"@/kafka/libs/kafka_2.13-{running_version}.jar"
    )
    unit = (f"ExecStart=@/kafka/{START_SCRIPT} @/kafka/{PROPERTIES}", "ExecStartPre=@/render")
    result = host.check_unit(*unit, is_stopped=is_stopped)

    assert (result.settings is not None) == is_checked


def test_file_outside_the_release_is_checked_although_the_unit_edits_it(host):
    """The upgrade from version 3 does not replace this file, so its content ("a") is checked."""
    (host.directory / "a.properties").write_text("a")
    host.start_old_release(file="@/a.properties", jar="@/kafka/libs/kafka_2.13-3.jar")
    unit = (
        f"ExecStart=@/kafka/{START_SCRIPT} @/a.properties",
        "ExecStartPre=/bin/sed -i 1d @/a.properties",
    )

    assert host.check_unit(*unit, is_stopped=True).settings.values["file"] == "a"


@pytest.mark.parametrize(
    "start_command",
    [
        f"/usr/bin/nohup @/kafka/{START_SCRIPT}",
        f"/bin/bash -c source /etc/profile && cd @ ; exec @/kafka/{START_SCRIPT}",
        "/usr/bin/java -Xmx1g -cp @/kafka/libs/* kafka.Kafka",
    ],
)
def test_missing_file_is_refused_if_the_start_command_cannot_generate_it(host, start_command):
    host.start_old_release()
    assert host.check_unit(f"ExecStart={start_command} @/kafka/missing.properties").broken


@pytest.mark.parametrize(
    ("file", "is_certain"),
    [
        (PROPERTIES, False),
        (f"@/old/{PROPERTIES}", False),
        (f"@/kafka/{PROPERTIES}", True),
        ("@/a.properties", True),
    ],
)
@pytest.mark.parametrize(
    "command", ["/etc/init.d/kafka start", f"@/kafka/{START_SCRIPT} ${{FILE}}"]
)
def test_path_is_uncertain_if_an_opaque_command_may_use_another_file(
    host, command, file, is_certain
):
    """Neither command reveals its properties file, so the running process's ``file`` is used.

    A relative path, or a path into one of several releases, may change at the next start. A path
    through the symlink @/kafka, or outside any release, stays the same.
    """
    (host.directory / "a.properties").write_text("a")
    host.start_old_release(file)
    assert host.check_unit(f"ExecStart={command}").settings.is_path_certain == is_certain


def test_file_in_the_only_release_is_certain(host):
    """Without its start script, `new` is not a release that the init script could switch to."""
    (host.directory / "new" / START_SCRIPT).unlink()
    host.start_old_release()
    assert host.check_unit("ExecStart=/etc/init.d/kafka start").settings.is_path_certain


def test_relative_class_path_is_found_after_the_process_has_exited(host):
    """The process runs in the directory `old`, with a class path under bin/../libs."""
    host.start_old_release(PROPERTIES)
    settings = host.check_unit("ExecStart=/usr/local/bin/run-kafka", is_stopped=True).settings
    assert f"{host.directory}/old/libs/* StartCheck" in settings.values["arguments"]


@pytest.mark.parametrize("is_stopped", [False, True], ids=["running", "stopped"])
def test_new_confluent_release_is_checked_with_its_own_jars(host, is_stopped):
    for release in ("cp7", "cp8"):
        host.write(f"{release}/bin/kafka-server-start", START_SCRIPT_TEXT)
        host.write(f"{release}/share/java/kafka/kafka_2.13-4.jar", "")
    old_jars = "@/cp7/bin/../share/java"
    host.start_old_release(jar=f"/plugins/*:{old_jars}/kafka/*:{old_jars}/confluent-telemetry/*")
    unit = f"ExecStart=@/cp8/bin/kafka-server-start @/new/{PROPERTIES}"
    arguments = host.check_unit(unit, is_stopped=is_stopped).settings.values["arguments"]
    new_jars = f"{host.directory}/cp8/share/java"

    assert f":/plugins/*:{new_jars}/kafka/*:{new_jars}/confluent-telemetry/*:" in arguments
    assert "/cp7/" not in arguments


def test_unrelated_program_does_not_select_the_jars_of_a_confluent_package(host):
    """A Confluent package keeps its scripts in /usr/bin, but nohup is not one of them."""
    host.write("usr/bin/nohup", "")
    host.write("usr/share/java/kafka/kafka_2.13-4.jar", "")
    host.start_old_release()
    settings = host.check_unit("ExecStart=@/usr/bin/nohup run-kafka").settings

    assert "/old/libs/* StartCheck" in settings.values["arguments"]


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
    """The file is checked if ExecStartPre only formats storage, but not if it writes the file."""
    host.write("format", " \\\n    ".join(lines))
    host.start_old_release()
    result = host.check_unit(
        f"ExecStart=@/new/{START_SCRIPT} @/new/{PROPERTIES}", "ExecStartPre=@/format"
    )

    assert (result.settings is not None) == is_checked


def check_arguments_after_stop(host, command):
    """Return the arguments that the Java check gets if the unit runs ``command``.

    In the command, {} stands for the start script followed by the properties file.
    """
    host.start_old_release()
    unit = "ExecStart=" + command.format(f"@/new/{START_SCRIPT} @/new/{PROPERTIES}")
    return host.check_unit(unit, is_stopped=True).settings.values["arguments"]


@pytest.mark.parametrize(
    "script",
    [
        'exec /opt/kafka/bin/kafka-server-start.sh "$@" --override a=1',
        'exec /usr/local/bin/run-kafka "$@"',
        START_SCRIPT_TEXT.replace('"$@"', '"$@" $OVERRIDES'),
        f'set -- "$@" $OVERRIDES\n{START_SCRIPT_TEXT}',
    ],
)
def test_override_that_a_wrapper_may_add_is_kept(host, script):
    """The old process had the override a=1, which may have come from the wrapper script."""
    host.write(f"new/{START_SCRIPT}", script)
    arguments = check_arguments_after_stop(host, "{} --override b=2")

    assert "a=1" in arguments
    assert "b=2" in arguments


@pytest.mark.parametrize(
    "command",
    [
        "/bin/bash {} --override super.users=User:a;User:b --override a=1",
        "/bin/bash {} --override b=x|y --override a=1",
        "/bin/sh -c {} > log --override a=1",
        "/bin/sh -c {} 2>&1 $OVERRIDES",
        '/bin/sh -c exec "$0" "$1" --override a=1 {}',
        "/usr/local/bin/with-overrides {}",
    ],
)
def test_override_elsewhere_in_the_command_is_kept(host, command):
    """The old process had the override a=1, and each command may still pass it to Kafka."""
    assert "a=1" in check_arguments_after_stop(host, command)


@pytest.mark.parametrize(
    "command",
    [
        "{}",
        "/bin/bash {} --override super.users=User:a;User:b",
        "/bin/bash -l -ec . /etc/profile; A=b exec {} > $LOGS/kafka 2>&1",
        "/usr/bin/nice -n 5 {}",
        "/usr/bin/sudo -u kafka {}",
        f"/usr/bin/java -cp @/new/libs/* kafka.Kafka @/new/{PROPERTIES}",
        f"@/new/bin/kafka-run-class.sh -name kafkaServer kafka.Kafka @/new/{PROPERTIES}",
    ],
)
def test_override_removed_from_the_unit_is_dropped(host, command):
    """The old process had the override a=1, but none of these commands can pass it to Kafka."""
    host.write("new/bin/kafka-run-class.sh", '  exec "$JAVA" -cp "$CLASSPATH" $KAFKA_OPTS "$@"')
    arguments = check_arguments_after_stop(host, command)

    assert "a=1" not in arguments
    assert "keep_overrides" not in arguments
