"""Finding a node's process: real answers of hosts, and the real script in real shells."""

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

UNIT, OF_101 = ProcessQuery(unit="kafka"), ProcessQuery(node_id=101)
NO_UNIT = ProcessQuery()


FORGOTTEN = unit_lines("inactive", "dead", 0, invocation="", began="0")
NOT_FOUND = ["MainPID 0", "Id kafka.service", "LoadState not-found"]


SESSION = "/user.slice/user-1000.slice/session-3.scope"
MANAGER = "/user.slice/user-1000.slice/user@1000.service/app.slice/run-7.scope"
OF_SSHD = "/system.slice/ssh.service"
DOCKER = "/system.slice/docker-4f1d.scope"
CONTROLLER = "/system.slice/kafka-controller.service"
PRESENT, ABSENT, UNKNOWN, BLIND = Presence
BROKER = ["process.roles=broker", "node.id=1"]
CONTROLLER_101 = ["node.id=101", "process.roles=controller"]
KAFKA, OF_CONTROLLER = java_lines(812), java_lines(900, group=CONTROLLER)
A_BROKER, A_CONTROLLER = java_lines(812, settings=BROKER), java_lines(900, settings=CONTROLLER_101)
IN_DOCKER, GOES_ON = java_lines(812, group=DOCKER), java_lines(812, stopping="no")
RUNNING, OF_DOCKER = unit_lines(name="java"), unit_lines(main=800, name="docker")
FAILED, INACTIVE = unit_lines("failed", "failed", 0), unit_lines("inactive", "dead", 0)
OF_INIT = unit_lines("inactive", "dead", 0, program="/etc/rc.d/init.d/kafka")
IO_GROUP = "/system.slice/_io.acme.kafka.service"  # io is also a controller of cgroups
OF_IO = ["Id io.acme.kafka.service", f"ControlGroup {IO_GROUP}"]
OLDER_IN_DOCKER = java_lines(900, ticks=200000, group=DOCKER)
SECOND = java_lines(900, file="/etc/kafka/controller.properties")
TWO_FILES = "pid 812 (/etc/kafka/server.properties), pid 900 (/etc/kafka/controller.properties)"
Case = tuple[str, str, ProcessQuery, Presence, str]


def case(
    about: str,
    *parts: list[str],
    found: Presence = PRESENT,
    says: str = "",
    wanted: ProcessQuery = UNIT,
    **how: bool,
) -> Case:
    """Return what is found, and said, where a host answers this."""
    says = says or ("pid 812" if found is PRESENT else "")
    return about, query_output(*parts, **how), wanted, found, says


CASES: list[Case] = [
    case("a running unit", RUNNING, KAFKA, says="runs as kafka.service, invocation 1b0e"),
    case(
        "a shell around java in the unit",
        unit_lines(main=800, name="bash"),
        java_lines(812, parent=800),
    ),
    case("a forking unit without a main process", unit_lines(sub="exited", main=0), KAFKA),
    case("a unit with another Java", unit_lines(main=0), java_lines(5, status=1), KAFKA),
    case("a unit with a main class of its own", unit_lines(main=0), java_lines(812, status=1)),
    case("a group with another name", unit_lines(main=0), OF_IO, java_lines(812, group=IO_GROUP)),
    case("a unit of docker", OF_DOCKER, IN_DOCKER),
    case("docker without java yet", OF_DOCKER, found=UNKNOWN, says="runs pid 800 (docker)"),
    case(
        "a main process that has just exited", unit_lines(), found=UNKNOWN, says="812 (not there)"
    ),
    case(
        "an old systemd", unit_lines(invocation="", name="java"), KAFKA, says="invocation unknown"
    ),
    case("docker beside a controller", OF_DOCKER, OF_CONTROLLER, found=BLIND),
    case("a unit that su left", unit_lines(main=0, sub="exited"), java_lines(812, group=SESSION)),
    case(
        "su without pam_systemd", unit_lines(main=0, sub="exited"), java_lines(812, group=OF_SSHD)
    ),
    case("a failed unit", FAILED, found=ABSENT),
    case("a crash loop", unit_lines("activating", "auto-restart", 0), found=ABSENT),
    case("a failed unit, and an older Kafka in Docker", FAILED, OLDER_IN_DOCKER, found=ABSENT),
    # `service` of RHEL runs an init script by itself, in the session of the login
    case(
        "an init script that was run by hand", OF_INIT, java_lines(812, ticks=490000, group=SESSION)
    ),
    case("inactive, beside a controller", INACTIVE, OF_CONTROLLER, found=ABSENT, says="pid 900"),
    case("inactive, and one of a user", INACTIVE, java_lines(900, group=MANAGER), found=BLIND),
    case("inactive, and one by hand", INACTIVE, java_lines(900, group=SESSION), found=BLIND),
    case("a unit that is not known", NOT_FOUND, KAFKA),
    case("no systemd", KAFKA),
    case("no unit, none", java_lines(5, status=1), found=ABSENT, wanted=NO_UNIT),
    case("no unit, one", java_lines(5, status=1), KAFKA, wanted=NO_UNIT),
    case("no unit, two", KAFKA, SECOND, found=BLIND, says=TWO_FILES, wanted=NO_UNIT),
    case("two, told apart by their ids", A_BROKER, A_CONTROLLER, says="pid 900", wanted=OF_101),
    case(
        "two of one id, told apart by their roles",
        A_BROKER,
        java_lines(900, settings=["node.id=1", *CONTROLLER_101[1:]]),
        wanted=ProcessQuery(node_id=1, is_broker=True),
    ),
    case("only the other by its id", A_BROKER, found=ABSENT, says="pid 812", wanted=OF_101),
    case(
        "two, and one may be of another cluster",
        KAFKA,
        A_CONTROLLER,
        found=BLIND,
        says="Cannot read node.id from the properties file of pid 812. Set --process",
        wanted=OF_101,
    ),
    case("two, and one of them tells its id", KAFKA, A_CONTROLLER, wanted=ProcessQuery(node_id=1)),
    case(
        "a pattern that matches another node",
        A_BROKER,
        found=ABSENT,
        says="pid 812",
        wanted=ProcessQuery(pattern="x", node_id=101),
    ),
    case(
        "a pattern that is given, whatever the unit is",
        RUNNING,
        java_lines(812, status=1),
        OF_CONTROLLER,
        says="pid 900",
        wanted=ProcessQuery("kafka", "my.Kafka"),
    ),
    case(
        "a pattern that matches two, and the unit has one",
        RUNNING,
        KAFKA,
        OF_CONTROLLER,
        wanted=ProcessQuery("kafka", "my.Kafka"),
    ),
    case(
        "a broker, and a controller is meant",
        RUNNING,
        A_BROKER,
        found=BLIND,
        says="pid 812 (/etc/kafka/server.properties). Correct --controller-stop-command",
        wanted=ProcessQuery("kafka", node_id=101, is_broker=False),
    ),
    case(
        "a JVM about to run something",
        KAFKA,
        java_lines(950, parent=812, threads=1),
        wanted=NO_UNIT,
    ),
    case("a zombie", java_lines(812, state="Z", threads=1), found=ABSENT, wanted=NO_UNIT),
    case("one that exited meanwhile", ["java 812 1 0"], found=ABSENT, wanted=NO_UNIT),
    case("a number that systemd does not know", RUNNING, ["NRestarts [not set]"], KAFKA),
    case("a zombie with threads", java_lines(812, state="Z"), wanted=NO_UNIT),
    case(
        "it gives its memory back",
        java_lines(812, status=1, length=0),
        found=UNKNOWN,
        wanted=NO_UNIT,
    ),
    case(
        "an old kernel cut it", java_lines(812, status=1, length=4096), found=BLIND, wanted=NO_UNIT
    ),
    case(
        "an old kernel cut that of another node behind its main class",
        java_lines(812, length=4096, settings=BROKER),
        found=ABSENT,
        wanted=OF_101,
    ),
    case("one that cannot be read", ["unread 77"], found=UNKNOWN, says="pid 77", wanted=NO_UNIT),
    case(
        "a pattern that is none",
        java_lines(812, status=2),
        found=BLIND,
        wanted=ProcessQuery(pattern="("),
    ),
    case("hidepid without a unit", found=BLIND, sees=False, wanted=NO_UNIT),
    case("hidepid, and our own", KAFKA, sees=False, wanted=NO_UNIT),
    case("hidepid with a unit", unit_lines(), sees=False),
    case(
        "hidepid with a unit of docker",
        unit_lines(program="/usr/bin/docker"),
        found=BLIND,
        sees=False,
    ),
    case("hidepid, and a unit without a process", unit_lines(main=0), found=BLIND, sees=False),
    case("hidepid, and an old systemd", unit_lines(invocation=""), found=BLIND, sees=False),
    case(
        "hidepid, and a shell of ours", unit_lines(main=800, name="sh"), found=UNKNOWN, sees=False
    ),
    case("hidepid with a failed unit", FAILED, found=ABSENT, sees=False),
    case("hidepid with a unit that systemd has forgotten", FORGOTTEN, found=UNKNOWN, sees=False),
    case("an answer that was cut", KAFKA, found=UNKNOWN, end=False, wanted=NO_UNIT),
    (
        "a host that could not run `cat`",
        query_output(KAFKA).replace(HEAD[1], "self "),
        UNIT,
        UNKNOWN,
        "",
    ),
    ("another answer", "sh: not found", NO_UNIT, UNKNOWN, ""),
    ("no answer", "", NO_UNIT, UNKNOWN, ""),
]


@pytest.mark.parametrize("case", CASES, ids=lambda case: case[0])
def test_process_is_identified_only_if_unambiguous(case: Case) -> None:
    _, output, wanted, presence, words = case
    found = choose(output, wanted)
    assert found.presence is presence and words in found.description
    assert (found.jvm is not None) is (presence is Presence.PRESENT)


def test_only_the_main_process_is_described_as_the_unit() -> None:
    words = choose(query_output(OF_DOCKER, IN_DOCKER), UNIT).description
    assert words == "pid 812 (/etc/kafka/server.properties) runs"


def test_only_a_process_with_another_id_is_called_another_node() -> None:
    for node_id, is_another in (101, False), (1, True):
        other = java_lines(900, group=CONTROLLER, settings=CONTROLLER_101)
        found = choose(query_output(INACTIVE, other), ProcessQuery("kafka", node_id=node_id))
        assert (
            "pid 900" in found.description and ("another node" in found.description) is is_another
        )


def test_default_pattern_matches_only_kafka_main_classes() -> None:
    classes = ["kafka.Kafka", "io.confluent.support.metrics.SupportedKafka"]
    others = ["com.acme.kafka.KafkaReplay", "org.apache.kafka.connect.cli.ConnectDistributed"]
    line = "java -cp /usr/share/java/kafka/kafka.jar {} /etc/kafka/server.properties"
    found = [one for one in classes + others if re.search(DEFAULT_PATTERN, line.format(one))]
    assert found == classes


def test_found_process_has_an_identity_and_an_age() -> None:
    found = choose(query_output(RUNNING, KAFKA), UNIT)
    assert found.jvm == Jvm(1764034000000, 2000000, 812, (BOOT_ID, 812, 300000))
    assert found.restarts == 2
    hidden = choose(query_output(unit_lines(), sees=False), UNIT)
    assert hidden.jvm == Jvm(1764034000150, 1999850, 812, (BOOT_ID, INVOCATION))


def test_exit_of_the_last_unit_invocation_is_reported() -> None:
    for state, result, how in (
        ("failed failed", "exit-code 1", "it exited with code 1"),
        ("activating auto-restart", "exit-code 1", "it exited with code 1"),
        ("inactive dead", "success 0", "it exited with code 0"),
        ("failed failed", "signal 9", "killed by a signal"),
        ("failed failed", "timeout 15", "TimeoutStartSec"),
        ("failed failed", "exit-code 203", "203: its executable is missing"),
        ("failed failed", "resources", "it exited (resources)"),
        ("failed failed", "", "it exited (reason unknown)"),
    ):
        names = "Result", "ExecMainStatus"
        said = [" ".join(pair) for pair in zip(names, result.split(), strict=False)]
        found = choose(query_output(unit_lines(*state.split(), 0), said), UNIT)
        run = found.run
        assert run is not None and how in str(run) and run.unit == "kafka.service", result
        assert (run.invocation, round(run.age_s)) == (INVOCATION, 2000)
        assert run.is_restarted is state.startswith("activating")
        assert found.has_failed is state.startswith("failed")


def test_running_or_forgotten_unit_has_no_exit_to_report() -> None:
    run = choose(query_output(RUNNING, KAFKA), UNIT).run
    assert run is not None and run.end == ""
    for output in (query_output(FORGOTTEN), query_output(INACTIVE, IN_DOCKER)):
        assert choose(output, UNIT).run is None


def test_controlled_shutdown_is_detected_from_threads_or_the_unit() -> None:
    wanted = {
        (query_output(java_lines(812, stopping="yes")), NO_UNIT): True,
        (query_output(GOES_ON), NO_UNIT): False,
        # the kernel ends it, and the thread that stopped it was the first to go
        (query_output(java_lines(812, stopping="no", pending=1 << 8)), NO_UNIT): True,
        (query_output(java_lines(812, stopping="no", flags=1077944320 | 4)), NO_UNIT): True,
        (query_output(java_lines(812, stopping="no", state="Z")), NO_UNIT): True,
        (query_output(java_lines(812, stopping="no", pending=1 << 14)), NO_UNIT): False,  # SIGTERM
        (query_output(KAFKA), NO_UNIT): None,  # an old Java 8 names no threads
        (query_output(GOES_ON, java_lines(7, status=1, stopping="yes")), NO_UNIT): False,
        (query_output(RUNNING, GOES_ON), UNIT): False,
        (query_output(unit_lines("deactivating", "stop-sigterm"), KAFKA), UNIT): True,
        (query_output(unit_lines("deactivating", "stop-sigterm"), sees=False), UNIT): True,
        (query_output(unit_lines(), sees=False), UNIT): None,
        (query_output(unit_lines("deactivating", "stop-post", 0)), UNIT): None,
        (query_output(unit_lines("deactivating", "stop", 800), IN_DOCKER), UNIT): True,
    }
    assert {case: choose(*case).is_stopping for case in wanted} == wanted


def test_active_unit_without_a_process_is_detected() -> None:
    is_exited = unit_lines(main=0, sub="exited")
    assert choose(query_output(is_exited), UNIT).is_exited
    assert not choose(
        query_output(is_exited, java_lines(812, group=SESSION)), UNIT
    ).is_exited  # su has left it
    assert not choose(query_output(INACTIVE), UNIT).is_exited


FOUND = Jvm(0, 0, 812, (BOOT_ID, 812, 300000))
ELSEWHERE = Jvm(0, 0, 812, ("another boot", 812, 300000))
HIDDEN = Jvm(0, 0, 812, (BOOT_ID, INVOCATION))  # its host shows the run of its unit alone


def test_process_presence_follows_its_identity_and_not_its_pid() -> None:
    wanted = {
        (query_output(KAFKA[1:2]), FOUND): PRESENT,
        (query_output(java_lines(812, state="Z")[1:2]), FOUND): PRESENT,
        (query_output(java_lines(812, state="Z", threads=1)[1:2]), FOUND): ABSENT,
        (query_output(java_lines(812, ticks=490000)[1:2]), FOUND): ABSENT,  # the pid was given anew
        (query_output(), FOUND): ABSENT,
        (query_output(KAFKA[1:2]), ELSEWHERE): ABSENT,
        (query_output(sees=False), FOUND): ABSENT,  # it was seen before
        (query_output(["unread 812"]), FOUND): UNKNOWN,
        (query_output(["stat x"]), FOUND): UNKNOWN,
        (query_output(end=False), FOUND): UNKNOWN,
        ("", FOUND): UNKNOWN,
        (query_output(), Jvm(0, 0, 812)): UNKNOWN,
        (query_output(unit_lines()), Jvm(0, 0, 812, ("another boot", INVOCATION))): ABSENT,
        (query_output(unit_lines()), HIDDEN): PRESENT,
        (query_output(unit_lines("deactivating", "stop-sigterm")), HIDDEN): PRESENT,
        (query_output(unit_lines("deactivating", "stop-post", 0)), HIDDEN): UNKNOWN,
        (query_output(INACTIVE), HIDDEN): ABSENT,
        (query_output(unit_lines("activating", "auto-restart", 0)), HIDDEN): ABSENT,
        (query_output(unit_lines(invocation="another")), HIDDEN): ABSENT,
        (query_output(unit_lines(invocation="")), HIDDEN): PRESENT,
        (query_output(NOT_FOUND), HIDDEN): UNKNOWN,
    }
    assert {case: observe(*case).presence for case in wanted} == wanted


def test_unit_name_is_parsed_only_from_a_simple_start_command() -> None:
    named = {
        "service kafka start": "kafka",
        "/usr/sbin/service kafka restart": "kafka",
        "systemctl start kafka": "kafka",
        "/bin/systemctl --no-block start kafka@2.service": "kafka@2",
        "systemctl start confluent-server --no-block": "confluent-server",
        "rc-service kafka start": "kafka",
        "/etc/init.d/kafka start": "kafka",
        "/etc/rc.d/init.d/kafka start": "kafka",
    }
    others = [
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
    wanted = {**named, **dict.fromkeys(others, "")}
    assert {command: unit_name(command) for command in wanted} == wanted


def test_systemd_time_span_is_parsed() -> None:
    wanted = {"1min 30s": 90.0, "5min": 300.0, "1h 2min 3.5s": 3723.5, "500ms": 0.5}
    wanted |= dict.fromkeys(("infinity", "", "1w 2d"))
    assert {span: seconds(span) for span in wanted} == wanted


def test_stat_is_parsed_with_parentheses_and_spaces_in_the_name() -> None:
    line = java_lines(7)[1].removeprefix("stat ").replace("(java)", "(a ) S 1 (b)")
    seen = parse_stat(line)
    assert seen is not None and (seen.pid, seen.ticks) == (7, 300000)


NODE = Broker(7, "n7.example.org", is_broker=False, is_controller=True)


def test_only_the_exact_placeholders_of_a_command_are_replaced() -> None:
    assert for_node("start.sh {host} {id} {id}", NODE) == "start.sh n7.example.org 7 7"
    others = "sh -c 'echo ${VAR} ${id}'; awk '{print $1}' {} {ID}"
    assert for_node(others, NODE) == others


def test_a_node_has_its_own_commands_and_pattern() -> None:
    argv = ["--bootstrap-server=n1:9092", "--start-command=start", "--stop-command=stop"]
    argv += ["--controller-stop-command=stop c{id}"]
    argv += ["--process-pattern=/{host}/broker-{id}[.]properties a{2}"]
    factory = host_factory(parse(argv), {}, None, print_warning)
    assert factory.commands_of(NODE) == ("stop c7", "start")
    assert factory.commands_of(Broker(8, "n8", is_controller=True)) == ("stop", "start")
    ways: Any = {7: FakeShell()}
    found = factory.hosts({7: NODE}, ways)[7]._node.process_query.pattern
    assert found == r"/n7\.example\.org/broker-7[.]properties a{2}"


def broker_host(output: str, start: str = "systemctl start kafka") -> tuple[Host, FakeShell]:
    unit_of_it = unit_name(start)
    questions = [
        query_script("search", unit_of_it, DEFAULT_PATTERN),
        query_script("process", 812),
        query_script("unit", unit_of_it),
    ]
    shell = FakeShell({one: (0, output) for one in questions})
    return Host(shell, "systemctl stop kafka", start), shell


def test_preflight_finds_the_process() -> None:
    host, _ = broker_host(query_output(RUNNING, KAFKA))
    found = host.preflight(None)
    assert found.is_process_visible and host.sees_process and found.process == host.find_process()
    assert not host.has_lookalikes


HERE = ["node.id=1", "advertised.listeners=SSL://n1:9093,PLAINTEXT://n1:9092"]
LOGS = ["node.id=1", "listeners=PLAINTEXT://:9192"]
OTHER_ADDRESS = ["node.id=1", "listeners=PLAINTEXT://n1-logs:9092"]


def test_commands_for_another_clusters_node_with_the_same_id_are_refused() -> None:
    for jvm, of_unit, beside, is_refused in (
        (None, LOGS, HERE, True),  # another port
        (None, OTHER_ADDRESS, HERE, True),
        (None, HERE, LOGS, False),
        (None, [], HERE, False),  # it cannot be read
        (None, LOGS, [], False),  # its file may have been changed for this restart
        (Jvm(0, 2_000_000, 900), [], [], True),
        (Jvm(0, 2_000_000, 812), LOGS, HERE, False),
    ):
        other = java_lines(900, group="/system.slice/kafka-logs.service", settings=beside)
        shell = broker_host(query_output(RUNNING, java_lines(812, settings=of_unit), other))[1]
        if jvm is not None:
            shell.responses[query_script("process", jvm.pid)] = (
                0,
                query_output(java_lines(jvm.pid or 0)[1:2]),
            )
        commands = ("systemctl stop kafka", "systemctl start kafka")
        found = Host(shell, *commands, node=Broker(1, "n1", port=9092)).preflight(jvm).process
        assert found is not None and found.is_for_another_node is is_refused, (jvm, of_unit, beside)
        told = (
            "another node, pid 812 " in found.description
            and "its process is pid 900 " in found.description
        )
        assert told or not is_refused


def test_stop_and_start_commands_for_different_nodes_are_refused() -> None:
    """The stopped one would stay down."""
    launcher = java_lines(812, group=CONTROLLER, status=1)
    for stopped, beside, is_refused in (
        ("kafka-controller", [OF_CONTROLLER, launcher], True),
        ("kafka-controller", [launcher], False),  # another program
        ("kafka", [OF_CONTROLLER], False),
    ):
        shell = broker_host(query_output(unit_lines(main=5), java_lines(5), *beside))[1]
        commands = (f"systemctl stop {stopped}", "systemctl start kafka")
        found = Host(shell, *commands, node=Broker(1, "n1")).preflight(None).process
        assert found is not None and found.is_for_another_node is is_refused, stopped
        assert ("its stop command targets pid 900" in found.description) is is_refused


def test_a_stop_command_for_another_node_is_refused_if_the_node_runs_in_docker() -> None:
    for stopped, settings, is_refused in (
        ("kafka-controller", CONTROLLER_101, True),
        ("kafka-controller", BROKER, False),  # a launcher of the node itself
        ("kafka", CONTROLLER_101, False),
    ):
        beside = java_lines(900, group=CONTROLLER, settings=settings)
        shell = broker_host(query_output(OF_DOCKER, IN_DOCKER, beside))[1]
        commands = (f"systemctl stop {stopped}", "systemctl start kafka")
        found = Host(shell, *commands, node=Broker(1, "n1")).preflight(None).process
        assert found is not None and found.is_for_another_node is is_refused, (stopped, settings)
        assert found.presence is (BLIND if is_refused else PRESENT)
        if is_refused:
            assert (
                "pid 900 (/etc/kafka/server.properties) in kafka-controller." in found.description
            )
            assert (
                "targets pid 812 (/etc/kafka/server.properties). Correct --stop-"
                in found.description
            )


def test_a_unit_may_run_another_node_if_both_commands_are_for_it() -> None:
    """Its stop command may stop both nodes, and its start command then starts both."""
    output = query_output(
        RUNNING, java_lines(812, settings=CONTROLLER_101), java_lines(900, group=SESSION)
    )
    query = ProcessQuery(unit="kafka", pattern="broker", node_id=1)
    found = choose(output, query)
    assert found.presence is PRESENT
    assert check_node(output, found, query, Broker(1, "n1"), None, "kafka") == found


def test_jsvc_child_jvm_is_not_treated_as_another_node() -> None:
    shell = broker_host(
        query_output(unit_lines(main=800), java_lines(800), java_lines(812, parent=800))
    )[1]
    shell.responses[query_script("process", 812)] = (0, query_output(java_lines(812)[1:2]))
    commands = ("systemctl stop kafka", "systemctl start kafka")
    ready = Host(shell, *commands, node=Broker(1, "n1")).preflight(Jvm(0, 2_000_000, 812))
    assert ready.is_process_visible and ready.process is not None
    assert ready.process.presence is PRESENT


def test_neighbour_ids_and_shutdown_state_are_detected() -> None:
    own = java_lines(812, settings=BROKER, stopping="yes")
    second, third = A_CONTROLLER, java_lines(901, settings=["node.id=102"], stopping="yes")
    for others, ids, is_stopping in (([second], {101}, False), ([second, third], {101, 102}, True)):
        found = choose(query_output(own, *others), ProcessQuery(node_id=1))
        assert (found.neighbour_ids, found.is_neighbour_stopping) == (ids, is_stopping)


def test_start_command_for_a_leftover_unit_is_refused_with_any_metrics() -> None:
    """It would start the wrong unit, or none."""
    jvm = Jvm(0, 2_000_000, 812)
    for stopped, group, of_unit, is_refused in (
        ("kafka-controller", CONTROLLER, INACTIVE, True),
        ("kafka-controller", CONTROLLER, FORGOTTEN, True),
        ("kafka-controller", CONTROLLER, NOT_FOUND, False),  # an init script may start it
        ("kafka", CONTROLLER, INACTIVE, False),  # by way of a supervisor, or rc-local
        ("docker", DOCKER, INACTIVE, False),  # the unit may start its container
        ("kafka", SESSION, INACTIVE, False),  # by hand
        ("kafka-controller", CONTROLLER, java_lines(900), False),  # which of them is not known
        (
            "kafka-controller",
            CONTROLLER,
            unit_lines(main=0, sub="exited"),
            False,
        ),  # it may start it
    ):
        commands = (f"systemctl stop {stopped}", "systemctl start kafka")
        shell = broker_host(query_output(of_unit, java_lines(812, group=group)))[1]
        shell.responses[query_script("process", 812)] = (0, query_output(java_lines(812)[1:2]))
        found = Host(shell, *commands, node=Broker(1, "n1", port=9092)).preflight(jvm).process
        assert found is not None and found.is_for_another_node is is_refused, (group, of_unit)
        told = "kafka.service (inactive/dead), which has no processes" in found.description
        assert (told and "in kafka-controller.service" in found.description) is is_refused


def test_process_of_the_stop_unit_is_not_assumed_to_be_the_node() -> None:
    shell = broker_host(query_output(INACTIVE, OF_CONTROLLER))[1]
    shell.responses[query_script("process", 812)] = (0, query_output(KAFKA[1:2]))
    commands = ("systemctl stop kafka-controller", "systemctl start kafka")
    for jvm in (None, Jvm(0, 2_000_000, 812)):
        found = Host(shell, *commands, node=Broker(1, "n1")).preflight(jvm).process
        assert found is not None and "its process is pid 900" not in found.description, jvm


def test_restart_command_is_repeated_only_if_the_process_is_visible() -> None:
    """A hidden one may be recovering its logs, and would begin again."""
    for start, output, may_repeat in (
        ("systemctl restart kafka", query_output(RUNNING, KAFKA), True),
        ("docker restart kafka", query_output(sees=False), False),
        ("docker start kafka", query_output(sees=False), True),
    ):
        host, _ = broker_host(output, start)
        host.preflight(None)
        assert host.may_repeat_start is may_repeat, start


def test_process_that_exited_since_the_preflight_is_detected() -> None:
    host, shell = broker_host(query_output(KAFKA, java_lines(900)), "start-kafka.sh")
    host.preflight(None)
    assert not host.has_fewer_lookalikes()
    answers, shell.responses = shell.responses, {}
    host.count_lookalikes()  # a host that does not answer shows nothing
    assert not host.has_fewer_lookalikes() and host.machine == (BOOT_ID, "")
    shell.responses = dict.fromkeys(answers, (0, query_output(KAFKA)))
    assert host.has_fewer_lookalikes()
    host.count_lookalikes()
    assert not host.has_fewer_lookalikes()
    shell.responses = dict.fromkeys(answers, (0, query_output()))
    assert host.has_fewer_lookalikes()
    shell.responses = {}
    assert host.count_loaded_logs() == LoadedLogs()
    host, shell = broker_host(query_output(RUNNING, KAFKA, OF_CONTROLLER))
    host.preflight(None)
    for now, has_fewer in (((RUNNING, KAFKA), True), ((INACTIVE, OF_CONTROLLER), False)):
        shell.responses = dict.fromkeys(shell.responses, (0, query_output(*now)))
        assert host.has_fewer_lookalikes() is has_fewer  # its own process does not count
    shell.responses = {}
    assert "empty response" in host.last_change_of_start_files().problem


def test_single_node_host_is_not_queried_for_neighbours() -> None:
    host, shell = broker_host(query_output(RUNNING, KAFKA))
    host.preflight(None)
    shell.queries.clear()
    shell.responses = dict.fromkeys(
        shell.responses, (0, query_output(unit_lines()))
    )  # its own has just exited
    host.count_lookalikes()
    assert not host.has_fewer_lookalikes() and shell.queries == []


def test_process_search_includes_the_owner_after_the_preflight() -> None:
    host, shell = broker_host(query_output(RUNNING, KAFKA))
    shell.responses[query_script("settings", 812)] = (0, "owner 1000 1000 4\nend")
    host.preflight(None)
    host.find_process()
    assert shell.queries[-1] == query_script("search", "kafka", DEFAULT_PATTERN, "1000 1000 4")


def test_known_process_is_observed_by_its_identity() -> None:
    host, shell = broker_host(query_output(unit_lines(), KAFKA[1:2]))
    assert host.observe_process(FOUND).is_present and host.observe_process(HIDDEN).is_present
    assert shell.queries == [query_script("process", 812), query_script("unit", "kafka")]
    shell.refuses = True  # then nothing is known of it
    assert host.find_process() == HostProcess(UNKNOWN, description="ssh n1: Connection refused")
    for jvm in (FOUND, HIDDEN, Jvm(0, 0)):
        assert host.observe_process(jvm).presence is UNKNOWN


SHOWN = """\
MainPID={pid}
NRestarts=0
ExecStart={{ path=/opt/java ; argv[]=/opt/java -Dpassword=hunter2 ; ignore_errors=no }}
ControlGroup=/system.slice/system-kafka\\x2da.slice/kafka@a=b.service
Id=kafka.service
LoadState=loaded
InvocationID=
TimeoutStopUSec=1min 30s"""


@pytest.mark.parametrize("question_of_it", [("unit", "kafka"), ("search", "kafka", "no.Kafka")])
def test_unit_properties_are_read_without_command_arguments(
    question_of_it: tuple[str, ...], tmp_path: Path
) -> None:
    program = tmp_path / "systemctl"
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as main:
        program.write_text(f"#!/bin/sh\ncat <<'END'\n{SHOWN.format(pid=main.pid)}\nEND\n")
        program.chmod(0o755)
        output = run_query("sh", *question_of_it, path=str(tmp_path))
        main.kill()
    said = facts(output)
    assert said is not None and said.unit is not None and "hunter2" not in output
    assert (said.unit.main_pid, said.main_name) == (main.pid, "cat")
    assert (said.unit.program, said.unit.stop_timeout_s) == ("/opt/java", 90.0)
    assert said.unit.control_group.endswith("/system-kafka\\x2da.slice/kafka@a=b.service")


def test_version_comes_from_the_libs_directory_until_it_changes(tmp_path: Path) -> None:
    libs = tmp_path / "kafka"
    libs.mkdir()
    (libs / "kafka_2.13-8.1.0-ccs.jar").touch()
    line = f"java -cp /opt/x.jar:{libs}/* kafka.Kafka"
    script = f'{SCRIPT}\nsay_version /proc/0 \'{line}\'\ninstalled "$owner" "$folder"\n'
    told = run_in_shell("sh", "sh -s", script).splitlines()
    since = int(libs.stat().st_ctime)
    assert told == [f"version 8.1.0 {since}", "version 8.1.0"]
    for changed_s, version in ((1, "8.1.0"), (2**40, "")):
        found = choose(query_output(unit_lines(), [*KAFKA, f"version 8.1.0 {changed_s}"]), UNIT)
        assert found.presence is PRESENT and found.version == version


# a process with a thread of a name that is given
THREADED = """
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
    """A process that is named java: its class, and the properties file on its command line."""

    name: str
    file: Path
    process: "subprocess.Popen[bytes]"


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    program, file = tmp_path / "java", tmp_path / "x.properties"
    shutil.copy("/bin/sh", program)
    name = f"my.Kafka{os.getpid()}"
    # read waits in the process itself, so that its name stays
    jars = "/opt/libs/x.jar:" * 600 + "/opt/libs/kafka_2.13-4.1.1.jar"
    words = [str(program), "-c", "read x", "-cp", jars, name, str(file), "--override", "node.id=7"]
    with subprocess.Popen(words, stdin=subprocess.PIPE) as process:
        yield Node(name, file, process)
        process.kill()


@pytest.mark.parametrize("shell", SHELLS)
def test_every_shell_finds_a_real_java_behind_a_long_class_path(shell: str, node: Node) -> None:
    name, file, process = node
    began = time.time()
    wanted = ProcessQuery(
        unit="kafka", pattern=f"[m]y\\.(Kafka)'?\"?{name.removeprefix('my.Kafka')}!?"
    )
    found = choose(run_query(shell, "search", wanted.unit, wanted.regex), wanted)
    jvm = found.jvm
    assert jvm is not None and jvm.pid == process.pid and str(file) in found.description
    assert jvm.uptime_ms < 30_000 and abs(jvm.start_ms / 1000 - began) < 5
    boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    assert found.machine == (boot, os.readlink("/proc/self/ns/pid"))
    assert (found.version, found.libs) == ("4.1.1", "/opt/libs")
    assert observe(run_query(shell, "process", process.pid), jvm).is_present
    process.kill()
    deadline = time.monotonic() + 10
    while not observe(run_query(shell, "process", process.pid), jvm).is_absent:
        # a zombie, until we look after it: it is not there
        assert time.monotonic() < deadline
    process.send_signal(signal.SIGKILL)
    assert choose(run_query(shell, "search", "", wanted.regex), wanted).presence is ABSENT


HANDLER = "(org.apache.kafka.common.utils.LoggingSignalHandler)"
REGISTERED = f"[1] INFO Registered signal handlers for TERM, INT, HUP {HANDLER}"
TERMINATING = f"[1] INFO Terminating process due to signal SIGTERM {HANDLER}"


@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize(
    ("thread", "is_stopping"),
    [
        ("SIGTERM handler", True),
        ("SIGHUP handler", True),
        ("kafka-shutdown-", True),
        ("Signal Dispatch", False),
        ("kafka-request-h", None),
        # an old Java 8 calls all threads java, and its log tells
        (TERMINATING, True),
        (f"{TERMINATING}\n{REGISTERED}", None),
    ],
)
def test_controlled_shutdown_is_detected_in_every_shell(
    shell: str, thread: str, is_stopping: bool | None, tmp_path: Path
) -> None:
    name = f"my.Kafka{os.getpid()}"
    program = tmp_path / "java"
    shutil.copy(os.path.realpath(sys.executable), program)
    words = [str(program), "-c", textwrap.dedent(THREADED), thread, name]
    if "INFO" in thread:
        words[3:4] = ["java", f"-Dkafka.logs.dir={tmp_path}"]
        (tmp_path / "server.log").write_text(f"{REGISTERED}\n{thread}\n[1] INFO more (kafka)\n")
    environment = {**os.environ, "PYTHONHOME": sys.base_prefix}
    with subprocess.Popen(words, stdout=subprocess.PIPE, env=environment) as process:
        assert process.stdout is not None and process.stdout.readline()
        try:
            found = choose(run_query(shell, "search", "", name), ProcessQuery(pattern=name))
        finally:
            process.kill()
    assert found.presence is PRESENT and found.is_stopping is is_stopping


def test_search_reads_only_part_of_a_large_properties_file(node: Node) -> None:
    """Of each answer, only the last 64 KiB are kept."""
    node.file.write_text("node.id=4\n" * 20_000 + f"log.dirs={'/x' * 20_000}\n")
    output = run_query("sh", "search", "", node.name)
    assert f"file {node.file}" in output and len(output) < 32 * 1024
    assert f"file {node.file}" not in run_query("sh", "search", "", "another[.]Program")


@pytest.mark.parametrize("shell", SHELLS)
def test_read_on_a_hung_mount_times_out_and_skips_other_files(
    node: Node, shell: str, tmp_path: Path
) -> None:
    name, file, _ = node
    file.write_text("process.roles=broker\n")
    tried, head, timeout = (tmp_path / name for name in ("tried", "head", "timeout"))
    real = shutil.which("head")
    head.write_text(f'#!/bin/sh\n[ $# = 3 ] || exec {real} "$@"\necho >> {tried}\nexec sleep 600\n')
    timeout.write_text(f'#!/bin/sh\nshift 3\nexec {shutil.which("timeout")} -s KILL 0.1 "$@"\n')
    head.chmod(0o755)
    timeout.chmod(0o755)
    program = [str(tmp_path / "java"), "-c", "read x", name, str(file)]
    with subprocess.Popen(program, stdin=subprocess.PIPE) as second:
        try:
            output = run_query(shell, "search", "", name, path=str(tmp_path))
        finally:
            second.kill()
    said = facts(output)
    assert said is not None and tried.read_text() == "\n"
    ours = [one.settings for one in said.processes if one.matches]
    assert sorted(one.node_id or 0 for one in ours) == [0, 7]
    assert [one.is_broker for one in ours] == [None, None]


@pytest.mark.parametrize("shell", SHELLS)
def test_non_java_program_with_matching_arguments_is_ignored(shell: str) -> None:
    name = f"our.Kafka{os.getpid()}"
    with subprocess.Popen(["tail", "-f", "/dev/null", f"--pid={os.getpid()}", "--", name]) as tail:
        try:
            found = choose(run_query(shell, "search", "", name), ProcessQuery(pattern=name))
        finally:
            tail.kill()
    assert found.presence is ABSENT


def test_stop_of_every_node_on_a_shared_host_gets_a_warning(tmp_path: Path) -> None:
    """Kafka's own script ends every Kafka process then."""
    own, wrapper, systemctl = (
        "/opt/kafka/bin/kafka-server-stop.sh",
        tmp_path / "w",
        tmp_path / "systemctl",
    )
    wrapper.write_text(f"#!/bin/sh\nexec {own}\n")
    by_unit = "systemctl stop kafka"
    for stop, command, is_told in (
        (by_unit, own, True),
        (by_unit, f"{own} --node-id=1", False),
        (by_unit, f"{own} --process-role=broker", False),
        (by_unit, f"{wrapper} stop", True),  # such as an init script
        (by_unit, "/bin/kill -s TERM $MAINPID", False),
        (own, "", True),
        (f"docker exec kafka {own}", "", False),  # it sees those of its container
    ):
        exec_stop = (
            f"ExecStop={{ path={command.partition(' ')[0]} ; argv[]={command} ; ignore_errors=no }}"
        )
        systemctl.write_text(f"#!/bin/sh\ncat << 'END'\nId=kafka.service\n{exec_stop}\nEND\n")
        systemctl.chmod(0o755)
        said = run_query("sh", "unit", "kafka", path=str(tmp_path))
        for pids in ((812,), (812, 900)):
            search = query_output(*map(java_lines, pids))
            shell = FakeShell({query_script("unit", "kafka"): (0, said)})
            shell.responses[query_script("search", "", DEFAULT_PATTERN)] = (0, search)
            warnings = Host(shell, stop, "/opt/start.sh").preflight(None).warnings
            codes = ["stop-ends-every-node"] * (is_told and len(pids) > 1)
            assert [one.code for one in warnings] == codes, (stop, command, pids)


def test_supervisor_kill_timeout_is_known() -> None:
    assert kill_timeout_s("supervisorctl stop kafka") == 10
    assert kill_timeout_s("service kafka stop") is None
