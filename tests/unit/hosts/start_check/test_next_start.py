"""Which properties file next_start.sh finds. tests/systemd/test_tarball.py has real units."""

import os
from contextlib import ExitStack

import pytest

from kafka_rolling_restart.hosts.facts import parse
from kafka_rolling_restart.hosts.start_check.response import Configuration, judge_configuration
from tests.support.look_script import ask_in
from tests.support.node_process import node_process

START, FILE = "bin/kafka-server-start.sh", "config/server.properties"
# It shows its input as a setting, and its arguments as another one.
JAVA = """#!/bin/sh
printf 'check_%s\\n' begun "value file $(cat)" "value arguments $*" 'definitions eJwDAAAAAAE=' \\
    'version 4' 'properties_changed 0' finished
"""
SYSTEMCTL = """#!/bin/sh
for word; do grep "^$word=" {unit}; done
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
        self._write("jvm/bin/java", JAVA)
        self._write("jvm/bin/systemctl", SYSTEMCTL.format(unit=directory / "unit"))
        self._write("render", "envsubst < template > server.properties")
        self._write("format", "kafka-storage.sh format -c config/server.properties")
        for release in ("old", "new"):
            self._write(f"{release}/{START}", "")
            self._write(f"{release}/{FILE}", release)
            self._write(f"{release}/libs/kafka_2.13-4.jar", "")
        (directory / "kafka").symlink_to("new")

    def _write(self, path, text):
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
        self._write("unit", "\n".join([*lines, ""]))
        query = ["configuration", self.pid, "", "service", "kafka"]
        if is_stopped:
            launch = [value for _, value in parse(ask_in("sh", "launch", self.pid))]
            query = ["stopped_configuration", "service", "kafka", *launch]
        output = ask_in("sh", *query, path=str(self.directory / "jvm/bin"))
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
