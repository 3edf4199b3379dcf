"""Finding a node's process, from sample responses of hosts and with the real script."""

import os
import re
import shutil
import signal
import subprocess
import sys
import textwrap
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.setup import host_factory
from kafka_rolling_restart.hosts.facts import (
    DEFAULT_PATTERN,
    SCRIPT,
    facts,
    parse_stat,
    query_script,
)
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.hosts.host_factory import for_node
from kafka_rolling_restart.hosts.log_errors import LoadedLogs
from kafka_rolling_restart.hosts.process import ProcessQuery, check_node, choose, observe
from kafka_rolling_restart.hosts.unit import kill_timeout_s, seconds, unit_name
from kafka_rolling_restart.model.broker import Broker, Jvm
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Presence
from tests.lab.ssh_harness import print_warning
from tests.support.effort import effort
from tests.support.fakes.shell import FakeShell
from tests.support.local.query_script import (
    BOOT_ID,
    HEAD,
    INVOCATION,
    SHELLS,
    java_lines,
    query_output,
    run_in_shell,
    run_query,
    unit_lines,
)

BY_UNIT = ProcessQuery(unit="kafka")
BY_ID_101 = ProcessQuery(node_id=101)
NO_UNIT = ProcessQuery()

# The exit codes of grep, which compares a command line with the process pattern.
NO_MATCH = 1
INVALID_PATTERN = 2
# Bits of the pending signals and of the flags in /proc/PID/stat.
SIGKILL_BIT = 1 << 8
SIGTERM_BIT = 1 << 14
EXITING_FLAGS = 1077944320 | 4  # a JVM's normal flags, and PF_EXITING


UNLOADED_UNIT = unit_lines("inactive", "dead", main=0, invocation="", began="0")
MISSING_UNIT = ["MainPID 0", "Id kafka.service", "LoadState not-found"]


SESSION_CGROUP = "/user.slice/user-1000.slice/session-3.scope"
USER_MANAGER_CGROUP = "/user.slice/user-1000.slice/user@1000.service/app.slice/run-7.scope"
SSHD_CGROUP = "/system.slice/ssh.service"
DOCKER_CGROUP = "/system.slice/docker-4f1d.scope"
CONTROLLER_CGROUP = "/system.slice/kafka-controller.service"
PRESENT, ABSENT, UNKNOWN, BLIND = Presence
BROKER_SETTINGS = ["process.roles=broker", "node.id=1"]
CONTROLLER_SETTINGS = ["node.id=101", "process.roles=controller"]
KAFKA_JVM = java_lines(812)
JVM_IN_CONTROLLER_UNIT = java_lines(900, group=CONTROLLER_CGROUP)
BROKER_JVM = java_lines(812, settings=BROKER_SETTINGS)
CONTROLLER_JVM = java_lines(900, settings=CONTROLLER_SETTINGS)
DOCKER_JVM = java_lines(812, group=DOCKER_CGROUP)
JVM_NOT_STOPPING = java_lines(812, stopping="no")
RUNNING_UNIT = unit_lines(name="java")
DOCKER_UNIT = unit_lines(main=800, name="docker")
FAILED_UNIT = unit_lines("failed", "failed", main=0)
INACTIVE_UNIT = unit_lines("inactive", "dead", main=0)
INIT_SCRIPT_UNIT = unit_lines("inactive", "dead", main=0, program="/etc/rc.d/init.d/kafka")
# systemd adds the underscore, because `io` is also the name of a cgroup controller.
IO_GROUP = "/system.slice/_io.acme.kafka.service"
IO_UNIT = ["Id io.acme.kafka.service", f"ControlGroup {IO_GROUP}"]
OLDER_DOCKER_JVM = java_lines(900, ticks=200000, group=DOCKER_CGROUP)
SECOND_JVM = java_lines(900, file="/etc/kafka/controller.properties")
TWO_FILES = "pid 812 (/etc/kafka/server.properties), pid 900 (/etc/kafka/controller.properties)"


def case(
    description: str,
    *parts: list[str],
    expected: Presence = PRESENT,
    message: str = "",
    query: ProcessQuery = BY_UNIT,
    **output_options: bool,
) -> Any:
    """Return a test case in which the host's response consists of ``parts``."""
    if expected is PRESENT and not message:
        message = "pid 812"
    output = query_output(*parts, **output_options)
    return pytest.param(output, query, expected, message, id=description)


def stat_output(pid: int, **stat_fields: Any) -> str:
    """Return the response to a `process` query, which has only the stat line of the process."""
    stat_line = java_lines(pid, **stat_fields)[1]
    return query_output([stat_line])


CASES = [
    case(
        "a running unit", RUNNING_UNIT, KAFKA_JVM, message="runs as kafka.service, invocation 1b0e"
    ),
    case(
        "a shell around java in the unit",
        unit_lines(main=800, name="bash"),
        java_lines(812, parent=800),
    ),
    case("a forking unit without a main process", unit_lines(sub="exited", main=0), KAFKA_JVM),
    case("a unit with another Java", unit_lines(main=0), java_lines(5, status=NO_MATCH), KAFKA_JVM),
    case(
        "a unit with a main class of its own", unit_lines(main=0), java_lines(812, status=NO_MATCH)
    ),
    case(
        "a cgroup that is not named like its unit",
        unit_lines(main=0),
        IO_UNIT,
        java_lines(812, group=IO_GROUP),
    ),
    case("a unit of docker", DOCKER_UNIT, DOCKER_JVM),
    case("docker without java yet", DOCKER_UNIT, expected=UNKNOWN, message="runs pid 800 (docker)"),
    case(
        "a main process that has just exited",
        unit_lines(),
        expected=UNKNOWN,
        message="812 (not there)",
    ),
    case(
        "an old systemd",
        unit_lines(invocation="", name="java"),
        KAFKA_JVM,
        message="invocation unknown",
    ),
    case("docker beside a controller", DOCKER_UNIT, JVM_IN_CONTROLLER_UNIT, expected=BLIND),
    case(
        "su moved the JVM out of the unit",
        unit_lines(main=0, sub="exited"),
        java_lines(812, group=SESSION_CGROUP),
    ),
    case(
        "su without pam_systemd",
        unit_lines(main=0, sub="exited"),
        java_lines(812, group=SSHD_CGROUP),
    ),
    case("a failed unit", FAILED_UNIT, expected=ABSENT),
    case("a crash loop", unit_lines("activating", "auto-restart", main=0), expected=ABSENT),
    case(
        "a failed unit, and an older Kafka in Docker",
        FAILED_UNIT,
        OLDER_DOCKER_JVM,
        expected=ABSENT,
    ),
    # On RHEL, `service` runs an init script directly, in the SSH session.
    case(
        "an init script that was run by hand",
        INIT_SCRIPT_UNIT,
        java_lines(812, ticks=490000, group=SESSION_CGROUP),
    ),
    case(
        "inactive, beside a controller",
        INACTIVE_UNIT,
        JVM_IN_CONTROLLER_UNIT,
        expected=ABSENT,
        message="pid 900",
    ),
    case(
        "an inactive unit, and a JVM under a user's systemd",
        INACTIVE_UNIT,
        java_lines(900, group=USER_MANAGER_CGROUP),
        expected=BLIND,
    ),
    case(
        "an inactive unit, and a manually started JVM",
        INACTIVE_UNIT,
        java_lines(900, group=SESSION_CGROUP),
        expected=BLIND,
    ),
    case("a unit that is not known", MISSING_UNIT, KAFKA_JVM),
    case("no systemd", KAFKA_JVM),
    case(
        "no unit and no Kafka process",
        java_lines(5, status=NO_MATCH),
        expected=ABSENT,
        query=NO_UNIT,
    ),
    case("no unit and one Kafka process", java_lines(5, status=NO_MATCH), KAFKA_JVM, query=NO_UNIT),
    case(
        "no unit and two Kafka processes",
        KAFKA_JVM,
        SECOND_JVM,
        expected=BLIND,
        message=TWO_FILES,
        query=NO_UNIT,
    ),
    case(
        "two nodes with different IDs",
        BROKER_JVM,
        CONTROLLER_JVM,
        message="pid 900",
        query=BY_ID_101,
    ),
    case(
        "two nodes with the same ID and different roles",
        BROKER_JVM,
        java_lines(900, settings=["node.id=1", *CONTROLLER_SETTINGS[1:]]),
        query=ProcessQuery(node_id=1, is_broker=True),
    ),
    case(
        "only a node with another ID",
        BROKER_JVM,
        expected=ABSENT,
        message="pid 812",
        query=BY_ID_101,
    ),
    case(
        "the matching ID may belong to another cluster",
        KAFKA_JVM,
        CONTROLLER_JVM,
        expected=BLIND,
        message="Cannot read node.id from the properties file of pid 812. Set --process",
        query=BY_ID_101,
    ),
    case(
        "the other node is ruled out by its ID",
        KAFKA_JVM,
        CONTROLLER_JVM,
        query=ProcessQuery(node_id=1),
    ),
    case(
        "a pattern that matches another node",
        BROKER_JVM,
        expected=ABSENT,
        message="pid 812",
        query=ProcessQuery(pattern="x", node_id=101),
    ),
    case(
        "an explicit pattern overrides the unit",
        RUNNING_UNIT,
        java_lines(812, status=NO_MATCH),
        JVM_IN_CONTROLLER_UNIT,
        message="pid 900",
        query=ProcessQuery(unit="kafka", pattern="my.Kafka"),
    ),
    case(
        "a pattern that matches two, and the unit has one",
        RUNNING_UNIT,
        KAFKA_JVM,
        JVM_IN_CONTROLLER_UNIT,
        query=ProcessQuery(unit="kafka", pattern="my.Kafka"),
    ),
    case(
        "the controller's unit runs a broker",
        RUNNING_UNIT,
        BROKER_JVM,
        expected=BLIND,
        message="pid 812 (/etc/kafka/server.properties). Correct --controller-stop-command",
        query=ProcessQuery(unit="kafka", node_id=101, is_broker=False),
    ),
    case(
        "a forked child of the JVM before its exec",
        KAFKA_JVM,
        java_lines(950, parent=812, threads=1),
        query=NO_UNIT,
    ),
    case("a zombie", java_lines(812, state="Z", threads=1), expected=ABSENT, query=NO_UNIT),
    case(
        "a process that exited during the search", ["java 812 1 0"], expected=ABSENT, query=NO_UNIT
    ),
    case("systemd has no restart count", RUNNING_UNIT, ["NRestarts [not set]"], KAFKA_JVM),
    case("a zombie with threads", java_lines(812, state="Z"), query=NO_UNIT),
    case(
        "an exiting process with an empty command line",
        java_lines(812, status=NO_MATCH, length=0),
        expected=UNKNOWN,
        query=NO_UNIT,
    ),
    case(
        "an old kernel truncated the command line",
        java_lines(812, status=NO_MATCH, length=4096),
        expected=BLIND,
        query=NO_UNIT,
    ),
    case(
        "another node's command line is truncated after its main class",
        java_lines(812, length=4096, settings=BROKER_SETTINGS),
        expected=ABSENT,
        query=BY_ID_101,
    ),
    case("an unreadable process", ["unread 77"], expected=UNKNOWN, message="pid 77", query=NO_UNIT),
    case(
        "an invalid pattern",
        java_lines(812, status=INVALID_PATTERN),
        expected=BLIND,
        query=ProcessQuery(pattern="("),
    ),
    case("hidepid without a unit", expected=BLIND, sees_all_processes=False, query=NO_UNIT),
    case("hidepid, and a JVM of the SSH user", KAFKA_JVM, sees_all_processes=False, query=NO_UNIT),
    case("hidepid with a unit", unit_lines(), sees_all_processes=False),
    case(
        "hidepid with a unit of docker",
        unit_lines(program="/usr/bin/docker"),
        expected=BLIND,
        sees_all_processes=False,
    ),
    case(
        "hidepid, and a unit without a process",
        unit_lines(main=0),
        expected=BLIND,
        sees_all_processes=False,
    ),
    case(
        "hidepid, and an old systemd",
        unit_lines(invocation=""),
        expected=BLIND,
        sees_all_processes=False,
    ),
    case(
        "hidepid, and a shell of the SSH user",
        unit_lines(main=800, name="sh"),
        expected=UNKNOWN,
        sees_all_processes=False,
    ),
    case("hidepid with a failed unit", FAILED_UNIT, expected=ABSENT, sees_all_processes=False),
    case(
        "hidepid with a unit that systemd has forgotten",
        UNLOADED_UNIT,
        expected=UNKNOWN,
        sees_all_processes=False,
    ),
    case("a truncated response", KAFKA_JVM, expected=UNKNOWN, is_complete=False, query=NO_UNIT),
    pytest.param(
        query_output(KAFKA_JVM).replace(HEAD[1], "self "),
        BY_UNIT,
        UNKNOWN,
        "",
        id="a host that could not run `cat`",
    ),
    pytest.param("sh: not found", NO_UNIT, UNKNOWN, "", id="an unrelated response"),
    pytest.param("", NO_UNIT, UNKNOWN, "", id="an empty response"),
]


@pytest.mark.parametrize(("output", "query", "presence", "message"), CASES)
def test_process_is_identified_only_if_unambiguous(
    output: str, query: ProcessQuery, presence: Presence, message: str
) -> None:
    result = choose(output, query)

    assert result.presence is presence
    assert message in result.description
    assert (result.jvm is not None) is (presence is Presence.PRESENT)


def test_only_the_main_process_is_described_as_the_unit() -> None:
    """The unit's main process is docker, so the JVM (PID 812) does not run "as kafka.service"."""
    description = choose(query_output(DOCKER_UNIT, DOCKER_JVM), BY_UNIT).description
    assert description == "pid 812 (/etc/kafka/server.properties) runs"


@pytest.mark.parametrize(("node_id", "is_another_node"), [(101, False), (1, True)])
def test_only_a_process_with_another_id_is_called_another_node(
    node_id: int, is_another_node: bool
) -> None:
    """`CONTROLLER_SETTINGS` gives PID 900 the node ID 101."""
    neighbour = java_lines(900, group=CONTROLLER_CGROUP, settings=CONTROLLER_SETTINGS)
    result = choose(
        query_output(INACTIVE_UNIT, neighbour), ProcessQuery(unit="kafka", node_id=node_id)
    )

    assert "pid 900" in result.description
    assert ("another node" in result.description) is is_another_node


def test_default_pattern_matches_only_kafka_main_classes() -> None:
    kafka_classes = ["kafka.Kafka", "io.confluent.support.metrics.SupportedKafka"]
    other_classes = [
        "com.acme.kafka.KafkaReplay",
        "org.apache.kafka.connect.cli.ConnectDistributed",
    ]
    line = "java -cp /usr/share/java/kafka/kafka.jar {} /etc/kafka/server.properties"
    matches = [
        main_class
        for main_class in kafka_classes + other_classes
        if re.search(DEFAULT_PATTERN, line.format(main_class))
    ]

    assert matches == kafka_classes


def test_found_process_has_an_identity_and_an_age() -> None:
    """The sample host's clock reads 1764036000 s. PID 812 started 2000 s earlier, at tick 300000.

    The sample unit has NRestarts=2. Its recorded start is 150 ms later than that of the process.
    """
    result = choose(query_output(RUNNING_UNIT, KAFKA_JVM), BY_UNIT)
    assert result.jvm == Jvm(
        start_ms=1764034000000, uptime_ms=2000000, pid=812, identity=(BOOT_ID, 812, 300000)
    )
    assert result.restarts == 2

    # If the process is hidden, the unit supplies the start time and the identity.
    hidden_process = choose(query_output(unit_lines(), sees_all_processes=False), BY_UNIT)
    assert hidden_process.jvm == Jvm(
        start_ms=1764034000150, uptime_ms=1999850, pid=812, identity=(BOOT_ID, INVOCATION)
    )


@pytest.mark.parametrize(
    ("state", "result_and_code", "expected_text"),
    [
        ("failed failed", "exit-code 1", "it exited with code 1"),
        ("activating auto-restart", "exit-code 1", "it exited with code 1"),
        ("inactive dead", "success 0", "it exited with code 0"),
        ("failed failed", "signal 9", "killed by a signal"),
        ("failed failed", "timeout 15", "TimeoutStartSec"),
        ("failed failed", "exit-code 203", "203: its executable is missing"),
        ("failed failed", "resources", "it exited (resources)"),
        ("failed failed", "", "it exited (reason unknown)"),
    ],
)
def test_exit_of_the_last_unit_invocation_is_reported(
    state: str, result_and_code: str, expected_text: str
) -> None:
    """`unit_lines` describes kafka.service, whose invocation `INVOCATION` began 2000 s ago."""
    names = "Result", "ExecMainStatus"
    exit_lines = [" ".join(pair) for pair in zip(names, result_and_code.split(), strict=False)]
    active_state, sub_state = state.split()
    unit = unit_lines(active_state, sub_state, main=0)
    result = choose(query_output(unit, exit_lines), BY_UNIT)
    invocation = result.run

    assert invocation is not None
    assert expected_text in str(invocation)
    assert invocation.unit == "kafka.service"
    assert invocation.invocation == INVOCATION
    assert round(invocation.age_s) == 2000
    assert invocation.is_restarted is state.startswith("activating")
    assert result.has_failed is state.startswith("failed")


def test_running_or_forgotten_unit_has_no_exit_to_report() -> None:
    invocation = choose(query_output(RUNNING_UNIT, KAFKA_JVM), BY_UNIT).run
    assert invocation is not None
    assert invocation.end == ""

    # No invocation is reported if systemd has unloaded the unit, or Kafka runs outside the unit.
    for output in (query_output(UNLOADED_UNIT), query_output(INACTIVE_UNIT, DOCKER_JVM)):
        assert choose(output, BY_UNIT).run is None


@pytest.mark.parametrize(
    ("output", "query", "is_stopping"),
    [
        (query_output(java_lines(812, stopping="yes")), NO_UNIT, True),
        (query_output(JVM_NOT_STOPPING), NO_UNIT, False),
        # The kernel is tearing the process down, and its shutdown thread has already exited.
        (query_output(java_lines(812, stopping="no", pending=SIGKILL_BIT)), NO_UNIT, True),
        (query_output(java_lines(812, stopping="no", flags=EXITING_FLAGS)), NO_UNIT, True),
        (query_output(java_lines(812, stopping="no", state="Z")), NO_UNIT, True),
        (query_output(java_lines(812, stopping="no", pending=SIGTERM_BIT)), NO_UNIT, False),
        (query_output(KAFKA_JVM), NO_UNIT, None),  # an old Java 8 names no threads
        (
            query_output(JVM_NOT_STOPPING, java_lines(7, status=NO_MATCH, stopping="yes")),
            NO_UNIT,
            False,
        ),
        (query_output(RUNNING_UNIT, JVM_NOT_STOPPING), BY_UNIT, False),
        (query_output(unit_lines("deactivating", "stop-sigterm"), KAFKA_JVM), BY_UNIT, True),
        (
            query_output(unit_lines("deactivating", "stop-sigterm"), sees_all_processes=False),
            BY_UNIT,
            True,
        ),
        (query_output(unit_lines(), sees_all_processes=False), BY_UNIT, None),
        (query_output(unit_lines("deactivating", "stop-post", main=0)), BY_UNIT, None),
        (query_output(unit_lines("deactivating", sub="stop", main=800), DOCKER_JVM), BY_UNIT, True),
    ],
)
def test_controlled_shutdown_is_detected_from_threads_or_the_unit(
    output: str, query: ProcessQuery, is_stopping: bool | None
) -> None:
    """The node (PID 812) is stopping if its threads, the kernel or its systemd unit show that.

    ``stopping`` says whether the JVM has a shutdown thread. The result is None if the host shows
    too little to tell.
    """
    assert choose(output, query).is_stopping is is_stopping


def test_active_unit_without_a_process_is_detected() -> None:
    exited_unit = unit_lines(main=0, sub="exited")
    jvm_started_by_su = java_lines(812, group=SESSION_CGROUP)

    assert choose(query_output(exited_unit), BY_UNIT).is_exited
    assert not choose(query_output(exited_unit, jvm_started_by_su), BY_UNIT).is_exited
    assert not choose(query_output(INACTIVE_UNIT), BY_UNIT).is_exited


VISIBLE_JVM = Jvm(start_ms=0, uptime_ms=0, pid=812, identity=(BOOT_ID, 812, 300000))
JVM_OF_EARLIER_BOOT = Jvm(start_ms=0, uptime_ms=0, pid=812, identity=("another boot", 812, 300000))
HIDDEN_JVM = Jvm(
    start_ms=0, uptime_ms=0, pid=812, identity=(BOOT_ID, INVOCATION)
)  # only the unit's invocation is visible


@pytest.mark.parametrize(
    ("output", "jvm", "expected"),
    [
        (stat_output(pid=812), VISIBLE_JVM, PRESENT),
        (stat_output(pid=812, state="Z"), VISIBLE_JVM, PRESENT),  # other threads still run
        (stat_output(pid=812, state="Z", threads=1), VISIBLE_JVM, ABSENT),  # all have exited
        (stat_output(pid=812, ticks=490000), VISIBLE_JVM, ABSENT),  # the PID was reused
        (query_output(), VISIBLE_JVM, ABSENT),
        (stat_output(pid=812), JVM_OF_EARLIER_BOOT, ABSENT),
        (
            query_output(sees_all_processes=False),
            VISIBLE_JVM,
            ABSENT,
        ),  # the process used to be visible
        (query_output(["unread 812"]), VISIBLE_JVM, UNKNOWN),
        (query_output(["stat x"]), VISIBLE_JVM, UNKNOWN),
        (query_output(is_complete=False), VISIBLE_JVM, UNKNOWN),
        ("", VISIBLE_JVM, UNKNOWN),
        (query_output(), Jvm(start_ms=0, uptime_ms=0, pid=812), UNKNOWN),  # no identity is known
        (
            query_output(unit_lines()),
            Jvm(start_ms=0, uptime_ms=0, pid=812, identity=("another boot", INVOCATION)),
            ABSENT,
        ),
        (query_output(unit_lines()), HIDDEN_JVM, PRESENT),
        (query_output(unit_lines("deactivating", "stop-sigterm")), HIDDEN_JVM, PRESENT),
        (query_output(unit_lines("deactivating", "stop-post", main=0)), HIDDEN_JVM, UNKNOWN),
        (query_output(INACTIVE_UNIT), HIDDEN_JVM, ABSENT),
        (query_output(unit_lines("activating", "auto-restart", main=0)), HIDDEN_JVM, ABSENT),
        (query_output(unit_lines(invocation="another")), HIDDEN_JVM, ABSENT),
        (query_output(unit_lines(invocation="")), HIDDEN_JVM, PRESENT),
        (query_output(MISSING_UNIT), HIDDEN_JVM, UNKNOWN),
    ],
)
def test_process_presence_follows_its_identity_and_not_its_pid(
    output: str, jvm: Jvm, expected: Presence
) -> None:
    """``jvm`` was seen earlier as PID 812, and ``output`` is what its host shows now.

    `VISIBLE_JVM` is recognised by its boot ID, PID and start time. `HIDDEN_JVM` is not in /proc,
    and is recognised by its boot ID and systemd invocation. The outputs match both by default.
    """
    assert observe(output, jvm).presence is expected


def test_unit_name_is_parsed_only_from_a_simple_start_command() -> None:
    unit_by_command = {
        "service kafka start": "kafka",
        "/usr/sbin/service kafka restart": "kafka",
        "systemctl start kafka": "kafka",
        "/bin/systemctl --no-block start kafka@2.service": "kafka@2",
        "systemctl start confluent-server --no-block": "confluent-server",
        "rc-service kafka start": "kafka",
        "/etc/init.d/kafka start": "kafka",
        "/etc/rc.d/init.d/kafka start": "kafka",
    }
    unsupported_commands = [
        "systemctl start kafka zookeeper",
        "systemctl -H n2 start kafka",
        "systemctl --host=n2 start kafka",
        "systemctl --user start kafka",
        "systemctl start kafka.target",
        "systemctl start 'kafka*'",
        "systemctl reset-failed kafka; systemctl start kafka",
        "systemctl start kafka || true",
        "service kafka stop",
        "/etc/init.d/kafka start && true",
        "service kafka start>/dev/null",
        "docker start kafka",
        "/opt/cluster kafka start",
        "/opt/kafka/start.sh",
        "systemctl start 'kafka",
        "systemctl",
        "",
    ]
    expected = {**unit_by_command, **dict.fromkeys(unsupported_commands, "")}

    assert {command: unit_name(command) for command in expected} == expected


def test_systemd_time_span_is_parsed() -> None:
    """A span that is unlimited, empty or weeks long yields None."""
    expected_seconds = {"1min 30s": 90.0, "5min": 300.0, "1h 2min 3.5s": 3723.5, "500ms": 0.5}
    expected_seconds |= {"infinity": None, "": None, "1w 2d": None}
    assert {span: seconds(span) for span in expected_seconds} == expected_seconds


def test_stat_is_parsed_with_parentheses_and_spaces_in_the_name() -> None:
    """The sample stat line has a start time of 300000 ticks, in a field after the name."""
    line = java_lines(7)[1].removeprefix("stat ").replace("(java)", "(a ) S 1 (b)")
    stat = parse_stat(line)

    assert stat is not None
    assert (stat.pid, stat.ticks) == (7, 300000)


NODE = Broker(7, "n7.example.org", is_broker=False, is_controller=True)


def test_only_the_exact_placeholders_of_a_command_are_replaced() -> None:
    """`NODE` has the ID 7 and the host n7.example.org."""
    assert for_node("start.sh {host} {id} {id}", NODE) == "start.sh n7.example.org 7 7"
    command_with_braces = "sh -c 'echo ${VAR} ${id}'; awk '{print $1}' {} {ID}"
    assert for_node(command_with_braces, NODE) == command_with_braces


def test_a_node_has_its_own_commands_and_pattern() -> None:
    """`NODE` is the dedicated controller 7 on n7.example.org, so it gets the controller's command.

    Node 8 is both a broker and a controller, so it gets the ordinary commands.
    """
    argv = ["--bootstrap-server=n1:9092", "--start-command=start", "--stop-command=stop"]
    argv += ["--controller-stop-command=stop c{id}"]
    argv += ["--process-pattern=/{host}/broker-{id}[.]properties a{2}"]
    factory = host_factory(parse(argv), {}, ask=None, warn=print_warning)
    assert factory.commands_of(NODE) == ("stop c7", "start")
    assert factory.commands_of(Broker(8, "n8", is_controller=True)) == ("stop", "start")

    shells: Any = {7: FakeShell()}
    pattern = factory.hosts({7: NODE}, shells)[7]._node.process_query.pattern
    assert pattern == r"/n7\.example\.org/broker-7[.]properties a{2}"


def broker_host(output: str, start: str = "systemctl start kafka") -> tuple[Host, FakeShell]:
    unit = unit_name(start)
    queries = [
        query_script("search", unit, DEFAULT_PATTERN),
        query_script("process", 812),
        query_script("unit", unit),
    ]
    shell = FakeShell({query: (0, output) for query in queries})
    return Host(shell, "systemctl stop kafka", start), shell


def test_preflight_finds_the_process() -> None:
    host, _ = broker_host(query_output(RUNNING_UNIT, KAFKA_JVM))
    readiness = host.preflight(jvm=None)

    assert readiness.is_process_visible
    assert host.sees_process
    assert readiness.process == host.find_process()
    assert not host.has_lookalikes


OWN_LISTENERS = ["node.id=1", "advertised.listeners=SSL://n1:9093,PLAINTEXT://n1:9092"]
OTHER_PORT = ["node.id=1", "listeners=PLAINTEXT://:9192"]
OTHER_ADDRESS = ["node.id=1", "listeners=PLAINTEXT://n1-logs:9092"]


@pytest.mark.parametrize(
    ("jvm", "unit_settings", "neighbour_settings", "is_refused"),
    [
        pytest.param(None, OTHER_PORT, OWN_LISTENERS, True, id="unit has another port"),
        pytest.param(None, OTHER_ADDRESS, OWN_LISTENERS, True, id="unit has another address"),
        pytest.param(None, OWN_LISTENERS, OTHER_PORT, False, id="unit has our listener"),
        pytest.param(None, [], OWN_LISTENERS, False, id="settings of the unit are unreadable"),
        pytest.param(None, OTHER_PORT, [], False, id="this restart may be changing the port"),
        pytest.param(
            Jvm(start_ms=0, uptime_ms=2_000_000, pid=900),
            [],
            [],
            True,
            id="metrics report the neighbour",
        ),
        pytest.param(
            Jvm(start_ms=0, uptime_ms=2_000_000, pid=812),
            OTHER_PORT,
            OWN_LISTENERS,
            False,
            id="metrics override the listeners",
        ),
    ],
)
def test_commands_for_another_clusters_node_with_the_same_id_are_refused(
    jvm: Jvm | None, unit_settings: list[str], neighbour_settings: list[str], is_refused: bool
) -> None:
    """Two clusters each have a node 1 on this host. The commands target PID 812, and not PID 900.

    The tool refuses the commands if our node is PID 900. It identifies our node by the PID in the
    metrics (``jvm``). Without metrics, it looks for our node's listener, n1:9092. Only
    `OWN_LISTENERS` contains that listener.
    """
    neighbour = java_lines(
        900, group="/system.slice/kafka-logs.service", settings=neighbour_settings
    )
    _, shell = broker_host(
        query_output(RUNNING_UNIT, java_lines(812, settings=unit_settings), neighbour)
    )
    if jvm is not None:
        shell.responses[query_script("process", jvm.pid)] = (0, stat_output(jvm.pid))
    commands = ("systemctl stop kafka", "systemctl start kafka")
    result = Host(shell, *commands, node=Broker(1, "n1", port=9092)).preflight(jvm).process
    assert result is not None
    assert result.is_for_another_node is is_refused

    if is_refused:
        assert "another node, pid 812 " in result.description
        assert "its process is pid 900 " in result.description


def test_stop_and_start_commands_for_different_nodes_are_refused() -> None:
    """The start command's unit runs Kafka as PID 5, and the stop command may name another unit.

    The commands are refused if that unit runs another Kafka (PID 900), which would stay down.
    """
    non_kafka_jvm = java_lines(812, group=CONTROLLER_CGROUP, status=NO_MATCH)
    for stop_unit, neighbour_lines, is_refused in (
        ("kafka-controller", [JVM_IN_CONTROLLER_UNIT, non_kafka_jvm], True),
        ("kafka-controller", [non_kafka_jvm], False),
        ("kafka", [JVM_IN_CONTROLLER_UNIT], False),
    ):
        _, shell = broker_host(query_output(unit_lines(main=5), java_lines(5), *neighbour_lines))
        commands = (f"systemctl stop {stop_unit}", "systemctl start kafka")
        result = Host(shell, *commands, node=Broker(1, "n1")).preflight(jvm=None).process
        assert result is not None, stop_unit
        assert result.is_for_another_node is is_refused, stop_unit
        assert ("its stop command targets pid 900" in result.description) is is_refused


@pytest.mark.parametrize(
    ("stop_unit", "settings", "is_refused"),
    [
        ("kafka-controller", CONTROLLER_SETTINGS, True),
        ("kafka-controller", BROKER_SETTINGS, False),  # a launcher of the node itself
        ("kafka", CONTROLLER_SETTINGS, False),
    ],
)
def test_a_stop_command_for_another_node_is_refused_if_the_node_runs_in_docker(
    stop_unit: str, settings: list[str], is_refused: bool
) -> None:
    """The unit `kafka` starts broker 1 in Docker (PID 812). kafka-controller.service runs PID 900.

    Stopping kafka-controller is refused if the ``settings`` of PID 900 show another node. The
    presence is then `BLIND`: the node cannot be observed with these commands.
    """
    neighbour_lines = java_lines(900, group=CONTROLLER_CGROUP, settings=settings)
    _, shell = broker_host(query_output(DOCKER_UNIT, DOCKER_JVM, neighbour_lines))
    commands = (f"systemctl stop {stop_unit}", "systemctl start kafka")
    result = Host(shell, *commands, node=Broker(1, "n1")).preflight(jvm=None).process
    assert result is not None
    assert result.is_for_another_node is is_refused
    assert result.presence is (BLIND if is_refused else PRESENT)

    if is_refused:
        assert "pid 900 (/etc/kafka/server.properties) in kafka-controller." in result.description
        assert (
            "targets pid 812 (/etc/kafka/server.properties). Correct --stop-" in result.description
        )


def test_a_unit_may_run_another_node_if_both_commands_are_for_it() -> None:
    """Both commands name a unit that runs a controller (PID 812).

    Broker 1 (PID 900) runs outside that unit, but the unit may still stop and start both nodes.
    `check_node` refuses only commands that are certainly wrong, so it returns the result unchanged.
    """
    output = query_output(
        RUNNING_UNIT,
        java_lines(812, settings=CONTROLLER_SETTINGS),
        java_lines(900, group=SESSION_CGROUP),
    )
    query = ProcessQuery(unit="kafka", pattern="broker", node_id=1)
    result = choose(output, query)

    assert result.presence is PRESENT
    assert (
        check_node(output, result, query, Broker(1, "n1"), jvm=None, stopped_unit="kafka") == result
    )


def test_jsvc_child_jvm_is_not_treated_as_another_node() -> None:
    """jsvc runs a parent (PID 800) and the JVM (PID 812), and both look like Kafka."""
    _, shell = broker_host(
        query_output(unit_lines(main=800), java_lines(800), java_lines(812, parent=800))
    )
    shell.responses[query_script("process", 812)] = (0, stat_output(pid=812))
    commands = ("systemctl stop kafka", "systemctl start kafka")
    readiness = Host(shell, *commands, node=Broker(1, "n1")).preflight(
        Jvm(start_ms=0, uptime_ms=2_000_000, pid=812)
    )

    assert readiness.is_process_visible
    assert readiness.process is not None
    assert readiness.process.presence is PRESENT


def test_neighbour_ids_and_shutdown_state_are_detected() -> None:
    """Neighbours are the other nodes on broker 1's host. `CONTROLLER_JVM` is node 101.

    Broker 1 is stopping in both cases. Only a stopping neighbour may set ``is_neighbour_stopping``.
    """
    broker = java_lines(812, settings=BROKER_SETTINGS, stopping="yes")
    running_node = CONTROLLER_JVM
    stopping_node = java_lines(901, settings=["node.id=102"], stopping="yes")

    for neighbours, ids, is_stopping in (
        ([running_node], {101}, False),
        ([running_node, stopping_node], {101, 102}, True),
    ):
        result = choose(query_output(broker, *neighbours), ProcessQuery(node_id=1))
        assert result.neighbour_ids == ids
        assert result.is_neighbour_stopping == is_stopping


@pytest.mark.parametrize(
    ("stop_unit", "group", "start_unit", "is_refused"),
    [
        ("kafka-controller", CONTROLLER_CGROUP, INACTIVE_UNIT, True),
        ("kafka-controller", CONTROLLER_CGROUP, UNLOADED_UNIT, True),
        ("kafka-controller", CONTROLLER_CGROUP, MISSING_UNIT, False),  # an init script may start it
        ("kafka", CONTROLLER_CGROUP, INACTIVE_UNIT, False),  # started by a supervisor or rc-local
        ("docker", DOCKER_CGROUP, INACTIVE_UNIT, False),  # the unit may start its container
        ("kafka", SESSION_CGROUP, INACTIVE_UNIT, False),  # started manually
        ("kafka-controller", CONTROLLER_CGROUP, java_lines(900), False),  # two candidates
        # An active unit without processes may have started the node.
        ("kafka-controller", CONTROLLER_CGROUP, unit_lines(main=0, sub="exited"), False),
    ],
)
def test_start_command_for_an_inactive_unit_is_refused_if_the_node_runs_in_another(
    stop_unit: str, group: str, start_unit: list[str], is_refused: bool
) -> None:
    """The node (PID 812) runs in the cgroup ``group``. The start command names kafka.service.

    ``start_unit`` is the state of kafka.service. The tool refuses the commands if that unit is
    inactive and the node runs in the stop command's unit. The start command would then start a
    different unit from the one that was stopped.
    """
    jvm = Jvm(start_ms=0, uptime_ms=2_000_000, pid=812)
    commands = (f"systemctl stop {stop_unit}", "systemctl start kafka")
    _, shell = broker_host(query_output(start_unit, java_lines(812, group=group)))
    shell.responses[query_script("process", 812)] = (0, stat_output(pid=812))
    result = Host(shell, *commands, node=Broker(1, "n1", port=9092)).preflight(jvm).process
    assert result is not None
    assert result.is_for_another_node is is_refused

    names_empty_unit = "kafka.service (inactive/dead), which has no processes" in result.description
    names_actual_unit = "in kafka-controller.service" in result.description
    assert (names_empty_unit and names_actual_unit) is is_refused


def test_process_of_the_stop_unit_is_not_assumed_to_be_the_node() -> None:
    """The stop command's unit runs PID 900. The start command's unit is inactive.

    The metrics are either missing (None) or report PID 812. Nothing shows that PID 900 is the
    broker, so the description must not call it the broker's process.
    """
    _, shell = broker_host(query_output(INACTIVE_UNIT, JVM_IN_CONTROLLER_UNIT))
    shell.responses[query_script("process", 812)] = (0, stat_output(pid=812))
    commands = ("systemctl stop kafka-controller", "systemctl start kafka")

    for jvm in (None, Jvm(start_ms=0, uptime_ms=2_000_000, pid=812)):
        result = Host(shell, *commands, node=Broker(1, "n1")).preflight(jvm).process
        assert result is not None, jvm
        assert "its process is pid 900" not in result.description, jvm


@pytest.mark.parametrize(
    ("start", "output", "may_repeat"),
    [
        ("systemctl restart kafka", query_output(RUNNING_UNIT, KAFKA_JVM), True),
        ("docker restart kafka", query_output(sees_all_processes=False), False),
        ("docker start kafka", query_output(sees_all_processes=False), True),
    ],
)
def test_restart_command_is_repeated_only_if_the_process_is_visible(
    start: str, output: str, may_repeat: bool
) -> None:
    """If the host hides the process, the tool cannot tell whether the node is recovering its logs.

    A second `restart` would interrupt that recovery, so the tool does not repeat it. A second
    `start` is harmless.
    """
    host, _ = broker_host(output, start)
    host.preflight(jvm=None)
    assert host.may_repeat_start is may_repeat


def test_process_that_exited_since_the_preflight_is_detected() -> None:
    """Lookalikes are the processes that look like a Kafka node. The preflight finds two."""
    host, shell = broker_host(query_output(KAFKA_JVM, java_lines(900)), "start-kafka.sh")
    host.preflight(jvm=None)
    assert not host.has_fewer_lookalikes()

    responses = shell.responses
    shell.responses = {}
    host.count_lookalikes()  # a failed query does not change the count
    assert not host.has_fewer_lookalikes()
    assert host.machine == (BOOT_ID, "")

    # PID 900 exits. The host reports fewer lookalikes until it counts them again.
    shell.responses = dict.fromkeys(responses, (0, query_output(KAFKA_JVM)))
    assert host.has_fewer_lookalikes()

    host.count_lookalikes()
    assert not host.has_fewer_lookalikes()

    # The remaining process exits too.
    shell.responses = dict.fromkeys(responses, (0, query_output()))
    assert host.has_fewer_lookalikes()

    shell.responses = {}
    # A failed query for log recovery progress yields an empty result.
    assert host.count_loaded_logs() == LoadedLogs()


def test_only_the_exit_of_a_neighbour_reduces_the_lookalikes() -> None:
    """Lookalikes are processes that look like Kafka. This host has the node and a controller.

    `has_fewer_lookalikes` checks whether another node has gone down, so it ignores the node's own
    exit.
    """
    host, shell = broker_host(query_output(RUNNING_UNIT, KAFKA_JVM, JVM_IN_CONTROLLER_UNIT))
    host.preflight(jvm=None)
    for output_parts, has_fewer in (
        # The controller has exited.
        ((RUNNING_UNIT, KAFKA_JVM), True),
        # Only the node itself has exited.
        ((INACTIVE_UNIT, JVM_IN_CONTROLLER_UNIT), False),
    ):
        shell.responses = dict.fromkeys(shell.responses, (0, query_output(*output_parts)))
        assert host.has_fewer_lookalikes() is has_fewer

    # A failed query for changed files is reported as a problem.
    shell.responses = {}
    assert "empty response" in host.last_change_of_start_files().problem


def test_single_node_host_is_not_queried_for_neighbours() -> None:
    """The preflight finds one process that looks like Kafka (a "lookalike"), which then exits.

    There is no other node that the stop could have taken down, so no further query is sent.
    """
    host, shell = broker_host(query_output(RUNNING_UNIT, KAFKA_JVM))
    host.preflight(jvm=None)
    shell.queries.clear()
    output_after_exit = query_output(unit_lines())
    shell.responses = dict.fromkeys(shell.responses, (0, output_after_exit))
    host.count_lookalikes()

    assert not host.has_fewer_lookalikes()
    assert shell.queries == []


def test_process_search_includes_the_owner_after_the_preflight() -> None:
    host, shell = broker_host(query_output(RUNNING_UNIT, KAFKA_JVM))
    shell.responses[query_script("settings", 812)] = (0, "owner 1000 1000 4\nend")
    host.preflight(jvm=None)
    host.find_process()

    assert shell.queries[-1] == query_script("search", "kafka", DEFAULT_PATTERN, "1000 1000 4")


def test_known_process_is_observed_by_its_identity() -> None:
    """A visible JVM is looked up by its PID (812), and a hidden JVM through its unit."""
    stat_line = KAFKA_JVM[1]
    host, shell = broker_host(query_output(unit_lines(), [stat_line]))
    assert host.observe_process(VISIBLE_JVM).is_present
    assert host.observe_process(HIDDEN_JVM).is_present
    assert shell.queries == [query_script("process", 812), query_script("unit", "kafka")]

    # If the host is unreachable, the presence of every process is unknown.
    shell.refuses = True
    assert host.find_process() == HostProcess(UNKNOWN, description="ssh n1: Connection refused")

    for jvm in (VISIBLE_JVM, HIDDEN_JVM, Jvm(start_ms=0, uptime_ms=0)):
        assert host.observe_process(jvm).presence is UNKNOWN


SYSTEMCTL_OUTPUT = """\
MainPID={pid}
NRestarts=0
ExecStart={{ path=/opt/java ; argv[]=/opt/java -Dpassword=hunter2 ; ignore_errors=no }}
ControlGroup=/system.slice/system-kafka\\x2da.slice/kafka@a=b.service
Id=kafka.service
LoadState=loaded
InvocationID=
TimeoutStopUSec=1min 30s"""


@pytest.mark.parametrize("query", [("unit", "kafka"), ("search", "kafka", "no.Kafka")])
def test_unit_properties_are_read_without_command_arguments(
    query: tuple[str, ...], tmp_path: Path
) -> None:
    """The fake systemctl prints `SYSTEMCTL_OUTPUT`, whose ExecStart contains -Dpassword=hunter2.

    The response must report the unit's properties and its program, but not that argument.
    """
    program = tmp_path / "systemctl"
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as main:
        program.write_text(
            f"#!/bin/sh\ncat <<'END'\n{SYSTEMCTL_OUTPUT.format(pid=main.pid)}\nEND\n"
        )
        program.chmod(0o755)
        output = run_query("sh", *query, path=str(tmp_path))
        main.kill()
    host_facts = facts(output)

    assert host_facts is not None
    assert host_facts.unit is not None
    assert "hunter2" not in output
    assert host_facts.unit.main_pid == main.pid
    assert host_facts.main_name == "cat"
    assert host_facts.unit.program == "/opt/java"
    assert host_facts.unit.stop_timeout_s == 90.0
    assert host_facts.unit.control_group.endswith("/system-kafka\\x2da.slice/kafka@a=b.service")


def test_version_comes_from_the_libs_directory_until_it_changes(tmp_path: Path) -> None:
    """The class path has only a wildcard, so the version comes from a jar in that directory."""
    libs = tmp_path / "kafka"
    libs.mkdir()
    (libs / "kafka_2.13-8.1.0-ccs.jar").touch()
    line = f"java -cp /opt/x.jar:{libs}/* kafka.Kafka"
    # Print the running version with the directory's change time, and then the installed version.
    # /proc/0 is a placeholder: an absolute class path needs no process to resolve it.
    script = f'{SCRIPT}\nsay_version /proc/0 \'{line}\'\ninstalled "$owner" "$folder"\n'
    output_lines = run_in_shell("sh", "sh -s", script).splitlines()
    changed_at = int(libs.stat().st_ctime)
    assert output_lines == [f"version 8.1.0 {changed_at}", "version 8.1.0"]

    # The directory changed long before the process started (Unix time 1), or long after (2**40).
    # A later change may be an upgrade, so the running version is then unknown.
    for changed_s, version in ((1, "8.1.0"), (2**40, "")):
        result = choose(
            query_output(unit_lines(), [*KAFKA_JVM, f"version 8.1.0 {changed_s}"]), BY_UNIT
        )
        assert result.presence is PRESENT
        assert result.version == version


# This program starts a thread, and names it after its first argument.
NAMED_THREAD_PROGRAM = """
    import pathlib, sys, threading, time
    def work():
        task = f"/proc/self/task/{threading.get_native_id()}/comm"
        pathlib.Path(task).write_text(sys.argv[1])
        print("ready", flush=True)
        time.sleep(60)
    threading.Thread(target=work, daemon=True).start()
    time.sleep(60)
"""


class Node(NamedTuple):
    """A process named java, with the main class and the properties file of its command line."""

    main_class: str
    file: Path
    process: "subprocess.Popen[bytes]"


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    program = tmp_path / "java"
    file = tmp_path / "x.properties"
    shutil.copy("/bin/sh", program)
    main_class = f"my.Kafka{os.getpid()}"
    # `read` is a builtin, so the shell does not exec another program and keeps the name `java`.
    jars = "/opt/libs/x.jar:" * 600 + "/opt/libs/kafka_2.13-4.1.1.jar"
    command = [
        str(program),
        "-c",
        "read x",
        "-cp",
        jars,
        main_class,
        str(file),
        "--override",
        "node.id=7",
    ]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
        yield Node(main_class, file, process)
        process.kill()


@pytest.mark.parametrize("shell", effort(SHELLS[-1:], full=SHELLS))
def test_every_shell_finds_a_real_java_behind_a_long_class_path(shell: str, node: Node) -> None:
    """The fixture's process has 600 jars on its class path, then /opt/libs/kafka_2.13-4.1.1.jar."""
    main_class, file, process = node
    started_at = time.time()
    # The pattern contains characters that need quoting in the various shells.
    query = ProcessQuery(
        unit="kafka", pattern=f"[m]y\\.(Kafka)'?\"?{main_class.removeprefix('my.Kafka')}!?"
    )
    result = choose(run_query(shell, "search", query.unit, query.regex), query)
    jvm = result.jvm
    assert jvm is not None
    assert jvm.pid == process.pid
    assert str(file) in result.description
    assert jvm.uptime_ms < 30_000
    assert abs(jvm.start_ms / 1000 - started_at) < 5

    boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    assert result.machine == (boot, os.readlink("/proc/self/ns/pid"))
    assert result.version == "4.1.1"
    assert result.libs == "/opt/libs"
    assert observe(run_query(shell, "process", process.pid), jvm).is_present

    process.kill()
    deadline = time.monotonic() + 10
    while not observe(run_query(shell, "process", process.pid), jvm).is_absent:
        # The killed process stays a zombie until it is reaped, and a zombie is treated as absent.
        assert time.monotonic() < deadline

    process.send_signal(signal.SIGKILL)
    assert choose(run_query(shell, "search", "", query.regex), query).presence is ABSENT


HANDLER = "(org.apache.kafka.common.utils.LoggingSignalHandler)"
REGISTERED = f"[1] INFO Registered signal handlers for TERM, INT, HUP {HANDLER}"
TERMINATING = f"[1] INFO Terminating process due to signal SIGTERM {HANDLER}"


@pytest.mark.parametrize("shell", effort(SHELLS[-1:], full=SHELLS))
@pytest.mark.parametrize(
    ("thread_or_log", "is_stopping"),
    [
        ("SIGTERM handler", True),
        ("SIGHUP handler", True),
        ("kafka-shutdown-", True),
        ("Signal Dispatch", False),
        ("kafka-request-h", None),
        # Early Java 8 names every thread `java`, so these cases are lines of the log instead.
        (TERMINATING, True),
        (f"{TERMINATING}\n{REGISTERED}", None),
    ],
)
def test_controlled_shutdown_is_detected_in_every_shell(
    shell: str, thread_or_log: str, is_stopping: bool | None, tmp_path: Path
) -> None:
    """A JVM is stopping if it has a signal handler thread or Kafka's shutdown thread.

    A JVM that names its threads always has a "Signal Dispatch" thread. If the tool sees only that
    name, the JVM is not stopping. If it sees none of these names, the result is None (unknown).
    """
    main_class = f"my.Kafka{os.getpid()}"
    program = tmp_path / "java"
    shutil.copy(os.path.realpath(sys.executable), program)
    arguments = [thread_or_log]
    is_log_line = "INFO" in thread_or_log
    if is_log_line:
        arguments = ["java", f"-Dkafka.logs.dir={tmp_path}"]
        (tmp_path / "server.log").write_text(
            f"{REGISTERED}\n{thread_or_log}\n[1] INFO more (kafka)\n"
        )
    command = [str(program), "-c", textwrap.dedent(NAMED_THREAD_PROGRAM), *arguments, main_class]
    environment = {**os.environ, "PYTHONHOME": sys.base_prefix}

    with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment) as process:
        assert process.stdout is not None
        assert process.stdout.readline()
        try:
            result = choose(
                run_query(shell, "search", "", main_class), ProcessQuery(pattern=main_class)
            )
        finally:
            process.kill()
    assert result.presence is PRESENT
    assert result.is_stopping is is_stopping


def test_search_reads_only_part_of_a_large_properties_file(node: Node) -> None:
    """The properties file has 240 kB, but only the last 64 KiB of a response are kept.

    The response must stay well below that limit.
    """
    node.file.write_text("node.id=4\n" * 20_000 + f"log.dirs={'/x' * 20_000}\n")
    output = run_query("sh", "search", "", node.main_class)

    assert f"file {node.file}" in output
    assert len(output) < 32 * 1024
    # The file of a process that does not match the pattern is left out entirely.
    assert f"file {node.file}" not in run_query("sh", "search", "", "another[.]Program")


@pytest.mark.parametrize("shell", effort(SHELLS[-1:], full=SHELLS))
def test_read_on_a_hung_mount_times_out_and_skips_other_files(
    node: Node, shell: str, tmp_path: Path
) -> None:
    """Two nodes run on a host on which every read of a properties file hangs.

    The search gives up after the first read, and still reports both processes.
    """
    main_class, file, _ = node
    file.write_text("process.roles=broker\n")
    # The fake `head` records each attempt to read a file, and hangs. `timeout` allows it 0.1 s.
    attempt_log = tmp_path / "tried"
    head = tmp_path / "head"
    timeout = tmp_path / "timeout"
    real_head = shutil.which("head")
    # Only a call with three arguments reads a file. Other calls go to the real `head`.
    head.write_text(
        f'#!/bin/sh\n[ $# = 3 ] || exec {real_head} "$@"\necho >> {attempt_log}\nexec sleep 600\n'
    )
    timeout.write_text(f'#!/bin/sh\nshift 3\nexec {shutil.which("timeout")} -s KILL 0.1 "$@"\n')
    head.chmod(0o755)
    timeout.chmod(0o755)
    program = [str(tmp_path / "java"), "-c", "read x", main_class, str(file)]
    with subprocess.Popen(program, stdin=subprocess.PIPE) as second_node:
        try:
            output = run_query(shell, "search", "", main_class, path=str(tmp_path))
        finally:
            second_node.kill()
    host_facts = facts(output)
    assert host_facts is not None
    # There are two nodes, but only one read was attempted.
    assert attempt_log.read_text() == "\n"

    all_settings = [process.settings for process in host_facts.processes if process.matches]
    # Neither file was read. The fixture's node has `--override node.id=7`, and 0 means no ID.
    assert sorted(settings.node_id or 0 for settings in all_settings) == [0, 7]
    assert [settings.is_broker for settings in all_settings] == [None, None]


@pytest.mark.parametrize("shell", effort(SHELLS[-1:], full=SHELLS))
def test_non_java_program_with_matching_arguments_is_ignored(shell: str) -> None:
    main_class = f"our.Kafka{os.getpid()}"
    with subprocess.Popen(
        ["tail", "-f", "/dev/null", f"--pid={os.getpid()}", "--", main_class]
    ) as tail:
        try:
            result = choose(
                run_query(shell, "search", "", main_class), ProcessQuery(pattern=main_class)
            )
        finally:
            tail.kill()
    assert result.presence is ABSENT


def test_stop_of_every_node_on_a_shared_host_gets_a_warning(tmp_path: Path) -> None:
    """Without a filter option, kafka-server-stop.sh stops every Kafka process on the host."""
    stop_script = "/opt/kafka/bin/kafka-server-stop.sh"
    wrapper = tmp_path / "w"
    systemctl = tmp_path / "systemctl"
    wrapper.write_text(f"#!/bin/sh\nexec {stop_script}\n")
    unit_stop = "systemctl stop kafka"

    for stop, exec_stop_command, stops_all in (
        (unit_stop, stop_script, True),
        (unit_stop, f"{stop_script} --node-id=1", False),
        (unit_stop, f"{stop_script} --process-role=broker", False),
        (unit_stop, f"{wrapper} stop", True),  # such as an init script
        (unit_stop, "/bin/kill -s TERM $MAINPID", False),
        (stop_script, "", True),
        (f"docker exec kafka {stop_script}", "", False),  # limited to the container
    ):
        path = exec_stop_command.partition(" ")[0]
        exec_stop = f"ExecStop={{ path={path} ; argv[]={exec_stop_command} ; ignore_errors=no }}"
        systemctl.write_text(f"#!/bin/sh\ncat << 'END'\nId=kafka.service\n{exec_stop}\nEND\n")
        systemctl.chmod(0o755)
        unit_output = run_query("sh", "unit", "kafka", path=str(tmp_path))
        for pids in ((812,), (812, 900)):
            search = query_output(*map(java_lines, pids))
            shell = FakeShell({query_script("unit", "kafka"): (0, unit_output)})
            shell.responses[query_script("search", "", DEFAULT_PATTERN)] = (0, search)
            warnings = Host(shell, stop, "/opt/start.sh").preflight(jvm=None).warnings
            expected_codes = ["stop-ends-every-node"] if stops_all and len(pids) > 1 else []
            assert [warning.code for warning in warnings] == expected_codes, (
                stop,
                exec_stop_command,
                pids,
            )


def test_supervisor_kill_timeout_is_known() -> None:
    """supervisord kills a program after `stopwaitsecs`, which defaults to 10 s."""
    assert kill_timeout_s("supervisorctl stop kafka") == 10
    assert kill_timeout_s("service kafka stop") is None
