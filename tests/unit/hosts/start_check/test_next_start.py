"""Which properties file next_start.sh finds. tests/systemd/test_tarball.py has real units."""

import os
from contextlib import ExitStack

import pytest

from kafka_rolling_restart.hosts.facts import parse
from kafka_rolling_restart.hosts.start_check.response import Configuration, judge_configuration
from tests.support.local.node_process import node_process
from tests.support.local.query_script import run_query

START, FILE = "bin/kafka-server-start.sh", "config/server.properties"
# It shows its input as a setting, and its arguments as another one.
JAVA = """#!/bin/sh
printf 'check_%s\\n' begun "value file $(cat)" "value arguments $*" 'definitions eJwDAAAAAAE=' \\
    'version 4' 'properties_changed 0' finished
"""
SYSTEMCTL = """#!/bin/sh
for word; do grep "^$word=" {unit}; done
"""
# the lines of Kafka's own script that matter here
START_SCRIPT = """echo "USAGE: $0 [-daemon] server.properties [--override property=value]*"
exec $base_dir/kafka-run-class.sh $EXTRA_ARGS kafka.Kafka "$@"
"""
# as systemd 252 shows a command
COMMAND = (
    "{name}={{ path={path} ; argv[]={line} ; ignore_errors=no ; start_time=[n/a] ; "
    "stop_time=[n/a] ; pid=0 ; code=(null) ; status=0/0 }}"
)


class Host:
    """A host with the releases `old` and `new`. The link `kafka` leads to the new one."""

    def __init__(self, directory, stack):
        self.directory = directory
        self._stack = stack
        self.write("jvm/bin/java", JAVA)
        self.write("jvm/bin/systemctl", SYSTEMCTL.format(unit=directory / "unit"))
        self.write("render", "envsubst < template > server.properties")
        self.write("format", "kafka-storage.sh format -c config/server.properties")
        for release in ("old", "new"):
            self.write(f"{release}/{START}", START_SCRIPT)
            self.write(f"{release}/{FILE}", release)
            self.write(f"{release}/libs/kafka_2.13-4.jar", "")
        (directory / "kafka").symlink_to("new")

    def write(self, path, text):
        file = self.directory / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(0o755)

    def start(self, file=f"@/old/{FILE}", jar="bin/../libs/kafka_2.13-4.jar"):
        """Run the old release. In all paths, @ stands for the host's directory."""
        arguments = ["-cp", self._expand(jar), "kafka.Kafka", self._expand(file)]
        java = self.directory / "jvm/bin/java"
        process = node_process(java, *arguments, "--override", "a=1", cwd=self.directory / "old")
        self.pid = self._stack.enter_context(process)

    def _expand(self, text):
        return text.replace("@", str(self.directory))

    def check(self, *unit, is_stopped=False):
        lines = []
        for name, _, value in (self._expand(line).partition("=") for line in unit):
            command = COMMAND.format(name=name, path=value.split()[0], line=value)
            lines.append(command if name.startswith("Exec") else f"{name}={value}")
        self.write("unit", "\n".join([*lines, ""]))
        query = ["configuration", self.pid, "", "service", "kafka"]
        if is_stopped:
            launch = [value for _, value in parse(run_query("sh", "launch", self.pid))]
            query = ["stopped_configuration", "service", "kafka", *launch]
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
        [f"ExecStart=@/new/{START} @/new/{FILE}"],
        [f"ExecStart=@/new/{START} -daemon @/new/{FILE}", "ExecStartPre=@/format"],
        [f"ExecStart=/bin/sh -c @/new/{START} @/new/{FILE}>/var/log/kafka 2>&1"],
        [f"ExecStart=/bin/sh -c kafka-storage.sh format -c {FILE} && @/new/{START} @/new/{FILE}"],
        [f"ExecStart=/bin/bash -c cd @/kafka; exec {START} {FILE}"],
        [f"ExecStart=@/kafka/{START} {FILE}", "WorkingDirectory=!@/kafka"],
        [f"ExecStart=/usr/bin/java -Xmx1g -cp @/new/libs/* kafka.Kafka @/new/{FILE}"],
    ],
)
def test_file_and_jars_of_the_unit_are_checked(host, unit, is_stopped):
    host.start()
    settings = host.check(*unit, is_stopped=is_stopped).settings
    assert (settings.values["file"], settings.is_path_certain) == ("new", True)
    assert f"{host.directory}/new/libs/* StartCheck" in settings.values["arguments"]
    assert os.path.samefile(settings.path, host.directory / "new" / FILE)


@pytest.mark.parametrize(
    ("arguments", "used"),
    [
        ("", f"{FILE}"),
        ("--override b=2 --override=c=3 > log", f"{FILE} --override b=2 --override=c=3"),
        ("--override b=${B}", "--override=a=1"),
        ("--override b=two words", "--override=a=1"),
    ],
)
def test_overrides_come_from_the_unit_if_they_are_plain(host, arguments, used):
    host.start()
    unit = f"ExecStart=/bin/sh -c @/new/{START} @/new/{FILE} {arguments}"
    settings = host.check(unit, is_stopped=True).settings
    assert settings.values["file"] == "new" and settings.values["arguments"].endswith(used)


@pytest.mark.parametrize(
    ("line", "is_refused"),
    [
        ("PrivateTmp=no", True),
        ("ExecStartPre=/bin/sh -c ulimit -n 9; A=b /bin/rm -f /data/.lock 2>&1", True),
        ("ExecStartPre=/usr/bin/confd -onetime", False),
        ("BindReadOnlyPaths=/etc/kafka:/opt/kafka/config:rbind", False),
    ],
)
def test_missing_file_is_refused_unless_the_start_may_provide_it(host, line, is_refused):
    host.start()
    result = host.check(f"ExecStart=@/kafka/{START} @/kafka/config/kraft/server.properties", line)
    assert ("kafka/config/kraft/server.properties" in result.broken) == is_refused
    assert result.settings is None and bool(result.unchecked) != is_refused


@pytest.mark.parametrize(
    "unit",
    [
        [f"ExecStart=@/new/{START} @/new/{FILE}", "ExecStartPre=@/render"],
        [f"ExecStart=/bin/bash -c source @/render && exec @/new/{START} @/new/{FILE}"],
        [f"ExecStart=/bin/sh -c cp /etc/a @/new/{FILE} && @/new/{START} @/new/{FILE}"],
    ],
)
def test_new_file_that_the_start_generates_is_not_judged(host, unit):
    """Until then, the release has Kafka's sample there."""
    host.start()
    result = host.check(*unit)
    assert result.settings is None and "may generate" in result.unchecked[0]


@pytest.mark.parametrize("is_stopped", [False, True], ids=["running", "stopped"])
@pytest.mark.parametrize(("version", "is_judged"), [("3", False), ("4", True)])
def test_generated_file_is_judged_unless_a_link_has_been_switched(
    host, version, is_judged, is_stopped
):
    host.start(f"@/kafka/{FILE}", f"@/kafka/libs/kafka_2.13-{version}.jar")
    unit = (f"ExecStart=@/kafka/{START} @/kafka/{FILE}", "ExecStartPre=@/render")
    assert (host.check(*unit, is_stopped=is_stopped).settings is not None) == is_judged


def test_file_outside_the_release_is_judged_although_the_unit_edits_it(host):
    (host.directory / "a.properties").write_text("a")
    host.start("@/a.properties", "@/kafka/libs/kafka_2.13-3.jar")
    unit = (
        f"ExecStart=@/kafka/{START} @/a.properties",
        "ExecStartPre=/bin/sed -i 1d @/a.properties",
    )
    assert host.check(*unit, is_stopped=True).settings.values["file"] == "a"


@pytest.mark.parametrize(
    "start",
    [
        f"/usr/bin/nohup @/kafka/{START}",
        f"/bin/bash -c source /etc/profile && cd @ ; exec @/kafka/{START}",
        "/usr/bin/java -Xmx1g -cp @/kafka/libs/* kafka.Kafka",
    ],
)
def test_missing_file_is_refused_after_words_that_generate_nothing(host, start):
    host.start()
    assert host.check(f"ExecStart={start} @/kafka/missing.properties").broken


@pytest.mark.parametrize(
    ("file", "is_certain"),
    [(FILE, False), (f"@/old/{FILE}", False), (f"@/kafka/{FILE}", True), ("@/a.properties", True)],
)
@pytest.mark.parametrize("command", ["/etc/init.d/kafka start", f"@/kafka/{START} ${{FILE}}"])
def test_file_is_uncertain_if_an_unknown_start_may_have_another(host, command, file, is_certain):
    (host.directory / "a.properties").write_text("a")
    host.start(file)
    assert host.check(f"ExecStart={command}").settings.is_path_certain == is_certain


def test_file_in_the_only_release_is_certain(host):
    (host.directory / "new" / START).unlink()
    host.start()
    assert host.check("ExecStart=/etc/init.d/kafka start").settings.is_path_certain


def test_relative_class_path_is_found_after_the_process_has_exited(host):
    host.start(FILE)
    settings = host.check("ExecStart=/usr/local/bin/run-kafka", is_stopped=True).settings
    assert f"{host.directory}/old/libs/* StartCheck" in settings.values["arguments"]


@pytest.mark.parametrize("is_stopped", [False, True], ids=["running", "stopped"])
def test_new_confluent_release_is_checked_with_its_own_jars(host, is_stopped):
    for release in ("cp7", "cp8"):
        host.write(f"{release}/bin/kafka-server-start", START_SCRIPT)
        host.write(f"{release}/share/java/kafka/kafka_2.13-4.jar", "")
    jars = "@/cp7/bin/../share/java"
    host.start(jar=f"/plugins/*:{jars}/kafka/*:{jars}/confluent-telemetry/*")
    unit = f"ExecStart=@/cp8/bin/kafka-server-start @/new/{FILE}"
    arguments = host.check(unit, is_stopped=is_stopped).settings.values["arguments"]
    jars = f"{host.directory}/cp8/share/java"
    assert f":/plugins/*:{jars}/kafka/*:{jars}/confluent-telemetry/*:" in arguments
    assert "/cp7/" not in arguments


def test_unrelated_program_does_not_select_the_jars_of_a_confluent_package(host):
    host.write("usr/bin/nohup", "")
    host.write("usr/share/java/kafka/kafka_2.13-4.jar", "")
    host.start()
    settings = host.check("ExecStart=@/usr/bin/nohup run-kafka").settings
    assert "/old/libs/* StartCheck" in settings.values["arguments"]


@pytest.mark.parametrize(
    ("lines", "is_checked"),
    [
        (["kafka-storage.sh format", "-t id", f"--config {FILE}"], True),
        (["test -d /data ||", "kafka-storage.sh format", f"--config {FILE}", "-t id"], True),
        ([f"envsubst > {FILE} &&", "kafka-storage.sh format", f"--config {FILE}"], False),
        (["kafka-storage.sh random-uuid > id", f"&& envsubst > {FILE}"], False),
    ],
)
def test_format_command_may_have_continuation_lines(host, lines, is_checked):
    host.write("format", " \\\n    ".join(lines))
    host.start()
    result = host.check(f"ExecStart=@/new/{START} @/new/{FILE}", "ExecStartPre=@/format")
    assert (result.settings is not None) == is_checked


def stopped_arguments(host, command):
    """Return the arguments of the Java check. In the command, {} is the script with its file."""
    host.start()
    unit = "ExecStart=" + command.format(f"@/new/{START} @/new/{FILE}")
    return host.check(unit, is_stopped=True).settings.values["arguments"]


@pytest.mark.parametrize(
    "script",
    [
        'exec /opt/kafka/bin/kafka-server-start.sh "$@" --override a=1',
        'exec /usr/local/bin/run-kafka "$@"',
        START_SCRIPT.replace('"$@"', '"$@" $OVERRIDES'),
        f'set -- "$@" $OVERRIDES\n{START_SCRIPT}',
    ],
)
def test_override_that_a_wrapper_may_add_is_kept(host, script):
    host.write(f"new/{START}", script)
    arguments = stopped_arguments(host, "{} --override b=2")
    assert "a=1" in arguments and "b=2" in arguments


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
    assert "a=1" in stopped_arguments(host, command)


@pytest.mark.parametrize(
    "command",
    [
        "{}",
        "/bin/bash {} --override super.users=User:a;User:b",
        "/bin/bash -l -ec . /etc/profile; A=b exec {} > $LOGS/kafka 2>&1",
        "/usr/bin/nice -n 5 {}",
        "/usr/bin/sudo -u kafka {}",
        f"/usr/bin/java -cp @/new/libs/* kafka.Kafka @/new/{FILE}",
        f"@/new/bin/kafka-run-class.sh -name kafkaServer kafka.Kafka @/new/{FILE}",
    ],
)
def test_override_removed_from_the_unit_is_dropped(host, command):
    host.write("new/bin/kafka-run-class.sh", '  exec "$JAVA" -cp "$CLASSPATH" $KAFKA_OPTS "$@"')
    arguments = stopped_arguments(host, command)
    assert "a=1" not in arguments and "keep_overrides" not in arguments
