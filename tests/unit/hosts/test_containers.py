"""Nodes in containers: what the tool learns from their commands and from the container engine."""

import json
import os
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import ANY, Mock

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.base import Unchecked
from kafka_rolling_restart.hosts.containers import (
    Container,
    ContainerExit,
    Mount,
    NodeContainer,
    engine_calls,
    engine_command,
    engine_timeout_s,
    judge_exit,
    loss_reason,
    parse_container,
)
from kafka_rolling_restart.hosts.facts import (
    CONTAINERS,
    DEFAULT_PATTERN,
    SCRIPT,
    Queries,
    parse,
    query_script,
)
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.hosts.log_errors import (
    LOADED,
    RECOVERING,
    parse_loaded,
    parse_log,
    parse_segments,
)
from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.model.severity import Fault, Moment, Severity
from tests.support.fakes.shell import FakeShell
from tests.support.local.query_script import java_lines, query_output, run_in_shell, unit_lines

SECRET = "hunter2"
DATA_DIR = "/tmp/kafka-logs"
BIND_MOUNT = Mount("bind", DATA_DIR, "/srv/kafka")
NAMED_VOLUME = Mount("volume", "/tmp", "/var/lib/volumes/data", "data")
ANONYMOUS_VOLUME = Mount("volume", DATA_DIR, "/var/lib/volumes/4f", "4f" * 32)


@pytest.mark.parametrize(
    ("command", "container_timeout", "expected_timeout"),
    [
        ("docker stop kafka", None, 10),
        ("docker stop kafka", 330, 330),
        ("docker stop -t 330 kafka", None, 330),
        ("docker stop -t 0 kafka", 330, 0),
        ("docker stop -t -1 kafka", None, None),
        ("docker stop kafka", -1, None),
        ("/usr/bin/podman stop --time=60 kafka", None, 60),
        ("docker compose stop --timeout 90 kafka", None, 90),
        ("docker-compose -f /srv/kafka.yml stop", None, 10),
        ("cd /srv && docker compose down", 120, 120),
        ("podman-compose down -t 330", None, 330),
        ("docker compose rm -sf kafka", None, 10),
        ("docker rm -f kafka", 330, 0),
        ("podman rm -v -f -i kafka", 60, 60),
        ("podman rm -f -t 330 kafka", 10, 330),
        ("docker stop -t 330 kafka && docker rm -f kafka", None, 330),
        ("docker kill kafka", 330, 0),
        ("podman kill --signal=SIGKILL kafka", None, 0),
        ("docker kill -s TERM kafka", None, None),
        ("docker exec kafka kill 1", None, None),
        ("service docker-kafka stop", None, None),
    ],
)
def test_stop_timeout_comes_from_the_command_or_the_container(
    command: str, container_timeout: float | None, expected_timeout: float | None
) -> None:
    """The timeout is the number of seconds after which the engine kills the container.

    The command's option overrides the container's setting, which defaults to 10 s. The result is
    None if the command never kills the container, or if the tool cannot tell.
    """
    assert engine_timeout_s(engine_calls(command), container_timeout) == expected_timeout


@pytest.mark.parametrize(
    ("command", "engine"),
    [
        ("/usr/bin/podman --root /srv/store stop kafka", "/usr/bin/podman --root /srv/store"),
        ("docker compose -f kafka.yml stop", "docker"),
        ("podman --root $STORE stop kafka", ""),
        ("systemctl stop kafka", ""),
    ],
)
def test_the_engine_keeps_its_global_options(command: str, engine: str) -> None:
    """The result is empty if the command calls no engine, or depends on a shell variable."""
    assert engine_command(command) == engine


@pytest.mark.parametrize(
    ("stop", "start", "mount", "is_lost"),
    [
        ("docker stop k", "docker start k", None, False),
        ("docker stop k; docker rm sidecar", "docker start k", None, True),
        ("docker compose stop", "docker compose up -d", None, True),
        ("docker compose stop", "docker compose up -d", ANONYMOUS_VOLUME, False),
        ("docker compose stop", "docker compose up -d --no-recreate", None, False),
        ("docker compose stop", "docker compose start", None, False),
        ("docker compose down", "docker compose up -d", None, True),
        ("docker compose down", "docker compose up -d", BIND_MOUNT, False),
        ("docker compose down", "docker compose up -d", NAMED_VOLUME, False),
        ("docker compose down", "docker compose up -d", ANONYMOUS_VOLUME, True),
        ("docker compose down -v", "docker compose up -d", NAMED_VOLUME, True),
        ("docker compose down -v", "docker compose up -d", BIND_MOUNT, False),
        ("docker compose stop", "docker compose up -d --force-recreate", None, True),
        ("docker compose stop", "docker compose up -d --force-recreate", ANONYMOUS_VOLUME, False),
        ("docker compose stop", "docker compose down -v; docker compose up", NAMED_VOLUME, True),
        ("podman rm -f k", "/opt/start.sh", None, True),
        ("podman rm -f k", "/opt/start.sh", Mount("bind", "/tmp/kafka", "/srv"), True),
        ("podman stop k", "podman run -d --replace --name k kafka", None, True),
        ("docker stop k", "docker rm -f k; docker create kafka; docker start k", None, True),
        ("docker stop k", "docker start zk; docker rm k; docker run kafka", ANONYMOUS_VOLUME, True),
        ("docker stop k", "docker run --rm chown; docker start k", None, False),
        ("podman stop k", "podman create --replace --name k kafka; podman start k", None, True),
        (
            "docker compose stop",
            "docker network create n; docker compose up -d",
            ANONYMOUS_VOLUME,
            False,
        ),
        ("docker compose stop", "docker compose up -dV", ANONYMOUS_VOLUME, True),
        ("podman-compose stop", "podman-compose up -d", ANONYMOUS_VOLUME, True),
        ("podman-compose stop", "podman-compose up -d", NAMED_VOLUME, False),
        ("podman stop k", "podman start k", Mount("tmpfs", "/tmp"), True),
        ("docker-compose down --volume", "docker-compose up -d", NAMED_VOLUME, True),
        ("docker compose down --volumes=true", "docker compose up -d", NAMED_VOLUME, True),
        ("docker compose down --volumes=false", "docker compose up -d", NAMED_VOLUME, False),
        ("docker compose down; docker volume rm data", "docker compose up -d", NAMED_VOLUME, True),
        ("docker compose down; docker volume rm data", "docker compose up -d", BIND_MOUNT, False),
        ("podman rm -f k; podman system prune -f --volumes", "/opt/start.sh", NAMED_VOLUME, True),
        (
            "podman rm -v -f k",
            "podman volume create data; podman run -v data:/tmp k",
            NAMED_VOLUME,
            False,
        ),
        ("/opt/stop.sh", "docker compose up -d", ANONYMOUS_VOLUME, True),
        ("/opt/stop.sh", "docker compose up -d --no-recreate", None, True),
        ("/opt/stop.sh", "docker compose up -d", NAMED_VOLUME, False),
        ("/opt/stop.sh", "docker start k", None, False),
        ("docker stop k", "/opt/start.sh", ANONYMOUS_VOLUME, True),
        ("docker compose down", "docker start zk; docker compose up -d", ANONYMOUS_VOLUME, True),
        ("docker compose down", "docker start zk; /opt/start.sh", None, True),
        (
            "docker compose stop; docker container prune -f",
            "docker compose up",
            ANONYMOUS_VOLUME,
            True,
        ),
        (
            "docker compose stop",
            "docker compose run --rm i; docker compose up",
            ANONYMOUS_VOLUME,
            False,
        ),
        (
            "docker compose stop; docker image rm old",
            "docker compose up -d",
            ANONYMOUS_VOLUME,
            False,
        ),
        (
            "docker compose stop",
            "docker compose pull && docker compose up -d",
            ANONYMOUS_VOLUME,
            False,
        ),
        (
            "docker compose stop",
            "docker volume create v; docker compose up -d",
            ANONYMOUS_VOLUME,
            False,
        ),
        ("docker kill -s TERM k; docker wait k", "docker start k", None, False),
        ("cd /srv/docker && docker compose stop", "docker compose start", None, False),
    ],
)
def test_commands_that_lose_the_containers_data_are_detected(
    stop: str, start: str, mount: Mount | None, is_lost: bool
) -> None:
    """The data is in /tmp/kafka-logs. Without a mount there, it is lost with the container."""
    container = Container("k", mounts=(mount,) if mount else ())
    reason = loss_reason(container, DATA_DIR, engine_calls(stop), engine_calls(start))
    assert bool(reason) == is_lost


@pytest.mark.parametrize(
    ("lines", "is_jvm_first", "is_killed", "was_clean"),
    [
        # The fields of a state line are: is running, exit code, was OOM-killed.
        pytest.param(["state false 143 false"], True, False, True, id="SIGTERM"),
        pytest.param(["state false 143 false"], False, False, None, id="SIGTERM to a wrapper"),
        pytest.param(["state false 137 false"], True, True, False, id="SIGKILL"),
        pytest.param(["state false 137 true"], False, True, None, id="OOM kill of a wrapper"),
        pytest.param(["state false 1 false"], True, False, None, id="other exit code"),
        pytest.param(["state true 137 false"], True, False, None, id="still running"),
        pytest.param(
            ["state ", *unit_lines("failed", "failed"), "ExecMainStatus 137"],
            True,
            True,
            False,
            id="only the unit has the exit code",
        ),
        pytest.param(["state "], True, False, None, id="no exit code"),
    ],
)
def test_container_exit_code_shows_whether_the_shutdown_was_clean(
    lines: list[str], is_jvm_first: bool, is_killed: bool, was_clean: bool
) -> None:
    """Exit code 143 (SIGTERM) means a clean shutdown. 137 (SIGKILL) means an unclean one.

    ``was_clean`` is None (unknown) for any other code. It is also None if the container's first
    process is a wrapper script, because the exit code then belongs to the script and not the JVM.
    """
    result = judge_exit(query_output(lines), is_jvm_first)
    assert bool(result.killed_by) == is_killed
    assert result.was_clean == was_clean


# The preflight

PID = 812
PROPERTIES_FILE = "/etc/kafka/server.properties"
FILE_MOUNT = {"Type": "bind", "Source": "/srv/server.properties", "Destination": PROPERTIES_FILE}
DATA_MOUNT = {"Type": "bind", "Source": "/srv/kafka", "Destination": DATA_DIR}
QUADLET_COMMANDS = ("ExecStop podman rm -v -f", "ExecStart podman run")
REJECTED_CONFIGURATION = "check_begun\ncheck_broken Invalid value two\ncheck_finished"


def inspect_json(**changes: object) -> str:
    fields = {"id": "4f", "name": "/kafka", "program": "java", "directory": "", "timeout": None}
    resources = {"is_temporary": False, "memory": 0, "tmpfs": None, "mounts": [FILE_MOUNT]}
    return json.dumps({**fields, **resources, **changes}, separators=(",", ":"))


def quadlet_shell(
    is_engine_allowed: bool = True, commands: Sequence[str] = QUADLET_COMMANDS, **changes: object
) -> FakeShell:
    """Return a host with a unit stop timeout of 330 s and a broken Kafka configuration."""
    state = [
        *unit_lines(main=800, name="conmon", program="/usr/bin/podman"),
        "TimeoutStopUSec 330s",
    ]
    settings = [f"file {PROPERTIES_FILE}", f"set log.dirs={DATA_DIR}"]
    container = [f"first_pid {PID}", f"description {inspect_json(**changes)}", *settings]
    check = ("podman", "kafka", PID, "", PROPERTIES_FILE, FILE_MOUNT["Source"], "")
    responses = {
        ("unit", "kafka"): state,
        ("search", "kafka", DEFAULT_PATTERN): [*state, *java_lines(PID), "container yes"],
        ("settings", PID): settings,
        ("container_unit", "kafka", "kafka"): list(commands),
        ("container", "podman", PID): ["engine podman", *(container if is_engine_allowed else [])],
        ("container", "", PID): ["engine podman", *container],  # if no command names the engine
        ("container_configuration", *check): [REJECTED_CONFIGURATION],
    }
    answers = {query_script(*query): (0, query_output(lines)) for query, lines in responses.items()}
    return FakeShell(answers)


def quadlet_host(**options) -> Host:
    return host_of(quadlet_shell(**options))


def host_of(shell: FakeShell) -> Host:
    return Host(
        shell,  # type: ignore[arg-type]
        "systemctl stop kafka",
        "systemctl start kafka",
        while_stopped={"--reboot": "reboot"},
    )


@pytest.mark.parametrize(
    ("container_timeout", "expected_timeout"), [(None, 10), (60, 60), (600, 330)]
)
def test_the_shorter_of_unit_and_container_timeout_applies(
    container_timeout: int, expected_timeout: int
) -> None:
    """The unit allows 330 s. A container without its own timeout gets podman's default, 10 s."""
    assert (
        quadlet_host(timeout=container_timeout).preflight(jvm=None).stop_timeout_s
        == expected_timeout
    )


@pytest.mark.parametrize(
    ("mounts", "expected_codes"),
    [([FILE_MOUNT], ["stop-loses-data"]), ([FILE_MOUNT, DATA_MOUNT], [])],
)
def test_only_data_outside_a_volume_gets_a_warning(
    mounts: list[object], expected_codes: list[str]
) -> None:
    """The unit's stop command removes the container. Only `DATA_MOUNT` covers the data."""
    warnings = quadlet_host(mounts=mounts).preflight(jvm=None).warnings
    assert [warning.code for warning in warnings] == expected_codes


@pytest.mark.parametrize(
    ("stop", "start", "is_refused"),
    [
        ("podman stop -t 330 kafka", "podman start kafka", True),
        ("docker kill 4f", "docker restart 4f", True),
        ("sudo docker stop 4f", "sudo /usr/bin/docker container start kafka", True),
        ("podman stop kafka", "podman run --rm -d --name kafka image", False),
        ("podman stop kafka", "podman start kafka || /opt/run-kafka", False),
        ("podman stop kafka", "podman start kafka\n/opt/run-kafka", False),
        ("podman stop kafka", "/opt/retry podman start kafka", False),
        ("podman stop kafka", "podman start kafka-new", False),
        ("podman stop kafka && /opt/create", "podman start kafka", False),
        ("podman stop kafka", "systemctl start kafka", False),
    ],
)
def test_temporary_container_is_refused_if_nothing_creates_it_again(stop, start, is_refused):
    assert bool(inspected_container(stop, start, is_temporary=True).find_removal()) is is_refused
    assert inspected_container(stop, start, is_temporary=False).find_removal() is None


def inspected_container(stop: str, start: str, is_temporary: bool) -> NodeContainer:
    lines = ["engine podman", f"first_pid {PID}"]
    lines.append(f"description {inspect_json(is_temporary=is_temporary)}")
    queries = SimpleNamespace(send=lambda *_query: query_output(lines))
    container = NodeContainer(queries, stop, start)
    process = HostProcess(Presence.PRESENT, Jvm(0, 0, pid=PID), is_in_container=True)
    container.inspect(process, start_unit=None)
    return container


@pytest.mark.parametrize(
    ("options", "is_refused"),
    [
        pytest.param({}, True, id="no tasks"),
        pytest.param({"has_tasks": True}, False, id="tasks"),
        pytest.param({"while_stopped": {"--reboot": "reboot"}}, False, id="reboot"),
        pytest.param({"checks_configuration": False}, False, id="--no-configuration-check"),
    ],
)
def test_temporary_container_is_only_a_warning_if_a_task_may_create_it(options, is_refused):
    shell = quadlet_shell(is_temporary=True, mounts=[DATA_MOUNT])
    search = query_output(java_lines(PID), ["container yes"])
    shell.responses[query_script("search", "", DEFAULT_PATTERN)] = (0, search)
    for program in ("podman", "reboot"):
        shell.responses[f"sh -c 'command -v {program}'"] = (0, f"/usr/bin/{program}")
    readiness = Host(shell, "podman stop kafka", "podman start kafka", **options).preflight(None)

    (removal,) = readiness.problems if is_refused else readiness.warnings
    assert removal.code == "command-cannot-work"
    assert removal.is_urgent is not is_refused
    assert is_refused or not readiness.problems


@pytest.mark.parametrize(("verb", "is_refused"), [("start", True), ("run", False)])
def test_unit_that_runs_a_new_container_may_repair_what_a_task_deployed(verb, is_refused):
    """The new container may have an image that accepts the settings."""
    shell = quadlet_shell(commands=["ExecStop podman stop", f"ExecStart podman {verb}"])
    query = ("container_configuration", "podman", "kafka", PID, "", PROPERTIES_FILE)
    shell.responses[query_script(*query, FILE_MOUNT["Source"], "yes")] = (
        0,
        query_output([REJECTED_CONFIGURATION]),
    )
    host = Host(shell, "systemctl stop kafka", "systemctl start kafka", has_tasks=True)
    host.preflight(jvm=None)

    assert host.read_configuration(jvm=None).broken
    severity = host.severity(Fault.CONFIGURATION, Moment.BEFORE_STOP)
    assert severity is (Severity.REFUSAL if is_refused else Severity.WARNING)


def test_volumes_are_unchecked_if_only_the_metadata_directory_is_known() -> None:
    shell = quadlet_shell(mounts=[FILE_MOUNT, DATA_MOUNT])
    query = query_script("container", "podman", PID)
    _, response = shell.responses[query]
    response = response.replace("log.dirs=", "log.dirs=${env:DIRS}\nset metadata.log.dir=")
    shell.responses[query] = (0, response)

    reasons = {check.subject: check.reason for check in host_of(shell).preflight(None).unchecked}

    assert "config provider" in reasons["the container's volumes"]


def test_a_unit_that_removes_the_container_before_its_start_gets_a_warning() -> None:
    """The unit runs `compose down` before each start, which removes the container.

    `quadlet_host` keeps the data inside the container, so the data would be lost.
    """
    commands = [
        "ExecStop podman compose stop",
        "ExecStartPre podman compose down",
        "ExecStart podman compose up --no-recreate",
    ]
    warnings = quadlet_host(commands=commands).preflight(jvm=None).warnings
    assert [warning.code for warning in warnings] == ["stop-loses-data"]
    assert "the run continues after the loss" in warnings[0].text


@pytest.mark.parametrize(
    ("changes", "is_checked"),
    [
        ({}, True),
        ({"memory": 2**31}, True),  # 2 GiB
        ({"memory": 2**28}, False),  # 256 MiB leaves no room for the check
        ({"mounts": []}, False),
        ({"is_engine_allowed": False}, False),
    ],
)
def test_the_configuration_is_checked_or_reported_as_unchecked(
    changes: dict[str, bool], is_checked: bool
) -> None:
    """The container's configuration is invalid, so every check that runs reports it as broken.

    The check needs the engine, spare memory, and a properties file that is mounted from the host.
    """
    host = quadlet_host(**changes)
    host.preflight(jvm=None)
    configuration = host.read_configuration(jvm=None)

    assert bool(configuration.broken) == is_checked
    assert bool(configuration.unchecked) != is_checked


def test_without_the_engine_the_plan_lists_what_was_not_checked() -> None:
    """The SSH user may not run podman, so the tool cannot inspect the container.

    The tool assumes podman's default stop timeout of 10 s. It lists the volumes as unchecked, and
    it learns nothing about the container's exit.
    """
    host = quadlet_host(is_engine_allowed=False)
    readiness = host.preflight(jvm=None)

    assert readiness.stop_timeout_s == 10
    assert "the container's volumes" in [check.subject for check in readiness.unchecked]
    assert host.container_exit() == ContainerExit()


@pytest.mark.parametrize("has_spare_connection", [True, False])
def test_the_exit_code_is_not_read_over_the_last_open_connection(
    has_spare_connection: bool,
) -> None:
    """The tool reserves its last SSH connection for the start command.

    It therefore queries the container's exit code only if it has a spare connection.
    """
    shell = quadlet_shell()
    host = host_of(shell)
    host.preflight(jvm=None)
    shell.has_spare = has_spare_connection
    shell.commands_run.clear()
    host.container_exit()

    assert bool(shell.commands_run) == has_spare_connection


@pytest.mark.parametrize(
    ("mounts", "expected_codes"), [([], ["stop-loses-data"]), ([DATA_MOUNT], [])]
)
def test_data_in_a_container_that_a_script_starts_gets_a_warning(
    mounts: list[dict[str, str]], expected_codes: list[str]
) -> None:
    """The unit does not call podman directly, so its effect on the container is unknown.

    The tool assumes that a restart replaces the container. It warns if the data is not on a mount.
    """
    warnings = quadlet_host(commands=(), mounts=mounts).preflight(jvm=None).warnings
    assert [warning.code for warning in warnings] == expected_codes


@pytest.mark.parametrize(
    ("stop", "is_listed"), [("docker compose down", True), ("/opt/kafka/stop.sh", False)]
)
def test_volumes_are_listed_as_unchecked_if_the_host_hides_the_process(
    stop: str, is_listed: bool
) -> None:
    """The host hides the node's process, so the tool cannot inspect its container.

    If the stop command calls docker, the tool knows that a container exists, and lists the volumes
    as unchecked. A stop script gives no sign of a container, so the volumes are not listed.
    """
    queries = Queries(FakeShell({}), Clock())  # type: ignore[arg-type]
    container = NodeContainer(queries, stop, "/opt/kafka/start.sh")
    container.inspect(HostProcess(Presence.UNKNOWN), None)
    subjects = [check.subject for check in container.skipped_checks()]

    assert ("the container's volumes" in subjects) == is_listed


# These tests run the real script, with fakes of podman, sudo and systemctl


@pytest.fixture
def node_pid() -> Iterator[int]:
    """The PID of a child process. The test process acts as the container's first process."""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:
        yield process.pid


def query_with_fakes(directory: Path, programs: dict[str, str], *query: object) -> str:
    """Run a query as a non-root user. The fake programs record their calls in `calls`."""
    for name, text in programs.items():
        (directory / name).write_text(f'#!/bin/sh\necho {name} "$1 $2" >> ~/calls\n{text}\n')
        (directory / name).chmod(0o755)
    settings = f"me=4242 DOCKER_SOCKET={directory}/docker.sock"
    script = query_script(*query).replace("\nanswer ", f"\n{settings}\nanswer ")
    return run_in_shell("sh", "sh -s", f"export HOME={directory}\n{script}", str(directory))


ALLOWING_SUDO = '[ "$2" = -l ] && exit; shift; exec "$@"'


def test_the_container_is_found_by_an_ancestor_of_the_node(tmp_path: Path, node_pid: int) -> None:
    """podman lists this test process, the node's parent, as the first process of "kafka"."""
    listing = f"7 {inspect_json(name='other')}\n{os.getpid()} {inspect_json()}"
    podman = f"case $1 in ps) echo 4e 4f ;; container) echo '{listing}' ;; esac"
    output = query_with_fakes(
        tmp_path, {"podman": podman, "sudo": ALLOWING_SUDO}, "container", "podman", node_pid
    )
    container = parse_container(output, node_pid)

    assert container is not None
    assert container.name == "kafka"
    assert container.is_jvm_first is False


def run_script_line(line: str, **options: object) -> str:
    script = f"{SCRIPT}{CONTAINERS}\n{line} 2> /dev/null\n:"
    completed = subprocess.run(
        ["sh", "-s"], input=script, capture_output=True, text=True, **options
    )
    return completed.stdout


def test_nothing_runs_in_the_container_of_a_process_that_has_exited(node_pid: int) -> None:
    # This fake engine prints its arguments. PID 0 stands for a process that has exited.
    engine = 'run_engine() { echo "$@"; }; container=kafka'
    assert f"-u {os.getuid()}:" in run_script_line(f"{engine} pid={node_pid}; run_inside 5 true")
    assert run_script_line(f"{engine} pid=0; run_inside 5 true") == ""


@pytest.mark.parametrize(("mode", "is_read"), [(0o600, False), (0o640, False), (0o644, True)])
def test_mounted_file_that_only_the_login_can_read_is_not_passed_on(
    tmp_path: Path, mode: int, is_read: bool
) -> None:
    """The SSH user (uid 4242) reads a mounted file on behalf of the node's user (uid 4243).

    The script must not pass on content that the node's user cannot read. Here, that user can read
    the file only if it is world-readable.
    """
    file = tmp_path / "server.properties"
    file.write_text("private")
    file.chmod(mode)
    other_user = "me=4242 uid=4243 owner='4243 4243 '; run_inside() { false; }"

    assert run_script_line(f"{other_user}; read_mounted_file /a {file}") == (
        "private" if is_read else ""
    )


def test_the_engine_is_not_run_unless_sudo_lists_it(tmp_path: Path, node_pid: int) -> None:
    output = query_with_fakes(
        tmp_path, {"podman": "", "sudo": "exit 1"}, "container", "podman", node_pid
    )
    assert parse(output) == [("engine", "podman")]
    # Both fakes log their calls here. Only the permission check ran, and podman did not.
    assert (tmp_path / "calls").read_text() == "sudo -n -l\n"


@pytest.mark.parametrize("is_in_group", [True, False])
def test_a_login_in_the_docker_group_needs_no_sudo(
    tmp_path: Path, node_pid: int, is_in_group: bool
) -> None:
    """A writable docker.sock stands in for membership in the docker group."""
    if is_in_group:
        (tmp_path / "docker.sock").touch()
    docker = f"case $1 in ps) echo 4f ;; container) echo '{node_pid} {inspect_json()}' ;; esac"
    sudo_with_password = '[ "$2" = -l ]'  # sudo also lists the commands that need a password
    output = query_with_fakes(
        tmp_path, {"docker": docker, "sudo": sudo_with_password}, "container", "docker", node_pid
    )

    assert (parse_container(output, node_pid) is not None) == is_in_group
    assert ("sudo" in (tmp_path / "calls").read_text()) != is_in_group


def query_unit(directory: Path, commands: dict[str, str]) -> str:
    """Query a unit whose commands call podman with these arguments."""
    systemctl = "\n".join(
        f"[ $3 != {key} ] || echo '{key}={{ path=/usr/bin/podman ; argv[]=/usr/bin/podman "
        f"{arguments} "
        "; ignore_errors=no ; start_time=[n/a] ; pid=0 ; code=(null) ; status=0/0 }'"
        for key, arguments in commands.items()
    )
    return query_with_fakes(directory, {"systemctl": systemctl}, "container_unit", "kafka", "kafka")


def test_the_arguments_of_a_unit_stay_on_the_host(tmp_path: Path) -> None:
    """Arguments may hold secrets, so the response has only verbs and the relevant options."""
    commands = {
        "ExecStartPre": "compose down -v",
        "ExecStart": f"run --rm -e PASSWORD={SECRET} -e {SECRET} -t {SECRET} kafka",
        "ExecStop": "stop --ignore -t 45 --cidfile=/run/kafka.cid",
        "ExecStopPost": "rm -f -t 10 kafka",
    }
    output = query_unit(tmp_path, commands)
    calls = {key: engine_calls(value) for key, value in parse(output)}

    assert SECRET not in output
    assert engine_timeout_s(calls["ExecStop"]) == 45
    assert [call.verb for key in commands for call in calls[key]] == ["down", "run", "stop", "rm"]


def host_with_unit(directory: Path, commands: dict[str, str], **changes: object) -> Host:
    lines = [f"{key} {arguments}" for key, arguments in parse(query_unit(directory, commands))]
    return quadlet_host(commands=lines, **changes)


@pytest.mark.parametrize(
    ("commands", "container_timeout", "expected_timeout"),
    [
        ({"ExecStart": "compose up"}, None, 10),
        ({"ExecStart": "compose up"}, 60, 60),
        ({"ExecStart": "compose up -t 120"}, 60, 120),
        ({"ExecStart": "compose up", "ExecStopPost": "compose down -t 120"}, None, 10),
        ({"ExecStart": "compose up", "ExecStop": "compose stop -t 120"}, None, 120),
        ({"ExecStart": "compose up -d", "ExecStopPost": "compose down -t 120"}, None, 120),
        ({"ExecStart": "compose up --wait", "ExecStopPost": "compose down -t 120"}, None, 120),
        ({"ExecStart": "run kafka"}, None, 330),
    ],
)
def test_compose_in_the_foreground_stops_with_the_containers_timeout(
    tmp_path: Path, commands: dict[str, str], container_timeout: int | None, expected_timeout: int
) -> None:
    """The first command that stops the container determines the stop timeout.

    ExecStop runs first. Next, systemd sends SIGTERM, which makes a foreground `compose up` stop the
    container. ExecStopPost runs last.

    The command uses its -t option. Without -t, it uses the container's timeout, which defaults to
    10 s. If no command stops the container, the unit's timeout of 330 s applies.
    """
    host = host_with_unit(tmp_path, commands, timeout=container_timeout)
    assert host.preflight(jvm=None).stop_timeout_s == expected_timeout


@pytest.mark.parametrize(
    ("before_start", "is_on_volume", "is_lost"),
    [
        ("compose down", True, False),
        ("compose down --volume", True, True),
        ("compose down --volumes=true", True, True),
        ("volume rm data", True, True),
        ("volume prune -af", True, True),
        ("system prune -af", False, True),
        ("compose pull", False, False),
        ("compose run --rm init", False, False),
        ("image rm old", False, False),
    ],
)
def test_unit_that_loses_container_data_gets_a_warning(
    tmp_path: Path, before_start: str, is_on_volume: bool, is_lost: bool
) -> None:
    """The unit runs the container engine with ``before_start`` before each start.

    Data on a volume is lost if that command removes volumes. Other data is lost if it removes the
    container.
    """
    commands = {"ExecStartPre": before_start, "ExecStart": "compose up --no-recreate"}
    mounts = [{**DATA_MOUNT, "Type": "volume", "Name": "data"}] if is_on_volume else []
    warnings = host_with_unit(tmp_path, commands, mounts=mounts).preflight(jvm=None).warnings

    assert [warning.code for warning in warnings] == (["stop-loses-data"] if is_lost else [])


def query_container_log(
    directory: Path, programs: dict[str, str], *, unit: str, since_s: int, pattern: str = ""
) -> str:
    """Read the log of the podman container `kafka`."""
    command = invocation = log_directory = owner = ""
    arguments = [command, unit, invocation, log_directory, since_s, owner]
    if pattern:
        arguments.append(pattern)
    return query_with_fakes(directory, programs, "container_log", "podman", "kafka", *arguments)


def test_errors_come_from_the_containers_log_without_its_environment(tmp_path: Path) -> None:
    podman = f"echo KAFKA_PASSWORD={SECRET}; echo 'ERROR Disk failed' >&2"
    programs = {"podman": podman, "sudo": ALLOWING_SUDO}
    output = query_container_log(tmp_path, programs, unit="", since_s=5)

    assert parse_log(output, since_s=5).lines == ("ERROR Disk failed",)
    assert SECRET not in output


def test_the_journal_is_read_if_the_container_was_removed(tmp_path: Path) -> None:
    podman = "echo 'Error: no such container' >&2; exit 125"
    programs = {"podman": podman, "sudo": ALLOWING_SUDO, "journalctl": "echo ERROR Disk failed"}
    output = query_container_log(tmp_path, programs, unit="kafka", since_s=5)

    assert parse_log(output, since_s=5).lines == ("ERROR Disk failed",)


@pytest.mark.parametrize("logs_to_console", [True, False])
def test_recovery_progress_comes_from_the_containers_log_or_else_the_journal(
    tmp_path: Path, logs_to_console: bool
) -> None:
    # The old timestamps do not matter, because `podman logs --since` selects the recent lines.
    recovery = (
        "echo '[2020-01-01 00:00:01,000] INFO [LogLoader partition=orders-3, dir=/data] "
        "Recovering unflushed segment 700. 0/2 recovered for orders-3.'; "
        "echo '[2020-01-01 00:00:02,000] INFO Completed load of Log(dir=/data/orders-3) with 2 "
        "segments in 9ms (4/50 completed in /data) (kafka.log.LogManager)'"
    )
    expected_call = '[ "$*" = "logs --since 30s --tail 500 kafka" ] || exit 125'
    programs = {
        "podman": f"{expected_call}; {recovery if logs_to_console else 'echo Launching'}",
        "journalctl": "" if logs_to_console else recovery,
        "sudo": ALLOWING_SUDO,
    }
    output = query_container_log(
        tmp_path, programs, unit="kafka", since_s=30, pattern=f"{LOADED}|{RECOVERING}"
    )

    assert parse_loaded(output, age_s=31) == {"/data": (4, 50)}
    assert parse_segments(output, age_s=31) == {("orders-3", 700)}


def test_free_memory_is_the_limit_less_what_the_node_uses():
    description = inspect_json(memory=1024 * 1024)
    output = query_output([f"first_pid {PID}", f"description {description}", "memory_kb 1000"])

    assert parse_container(output, PID).free_bytes == 24 * 1024


def test_engine_of_the_stop_command_is_kept_with_its_options():
    """The host reports only the engine's name, and podman alone would not find the container."""
    engine = "podman --root /srv/store"
    response = ["engine podman", f"first_pid {PID}", f"description {inspect_json()}"]
    queries = SimpleNamespace(send=Mock(return_value=query_output(response)))
    container = NodeContainer(queries, f"{engine} stop kafka", f"{engine} start kafka")
    process = HostProcess(Presence.PRESENT, jvm=Jvm(0, 0, pid=PID), is_in_container=True)

    container.inspect(process, start_unit=None)
    container.inspect(process, start_unit=None)

    queries.send.assert_called_with(ANY, "container", engine, PID)


def test_failed_inspection_is_reported_as_a_failure():
    shell = quadlet_shell()
    run = shell.run

    def time_out_on_the_container(command, *arguments, **options):
        if command == "sh -s container":
            raise SshError("timed out")
        return run(command, *arguments, **options)

    shell.run = time_out_on_the_container

    failure = Unchecked("the container's volumes", "timed out", is_failure=True)
    assert failure in host_of(shell).preflight(None).unchecked


@pytest.mark.parametrize(
    ("exit_code", "is_failure"), [(124, True), (1, False)], ids=["slow", "denied"]
)
def test_slow_engine_is_a_failure_but_a_denied_one_is_not(tmp_path, exit_code, is_failure):
    """124 is the exit code of `timeout`."""
    engine = tmp_path / "engine"
    engine.write_text(f"#!/bin/sh\nexit {exit_code}")
    engine.chmod(0o755)
    script = query_script("container", engine, os.getpid())
    response = run_in_shell("sh", "sh -s container", f"sudo() {{ false; }}\n{script}")
    shell = quadlet_shell()
    shell.responses[query_script("container", "podman", PID)] = (
        0,
        response.replace(str(engine), "podman"),
    )

    checks = {check.subject: check for check in host_of(shell).preflight(None).unchecked}

    assert checks["the container's volumes"].is_failure == is_failure


def test_mount_of_a_log_directory_is_that_of_its_path_on_the_host():
    shell = quadlet_shell(mounts=[DATA_MOUNT])
    host = host_of(shell)
    host.preflight(jvm=None)
    query = query_script("log_mounts", host._node.profile.owner, PID, "/srv/kafka")
    shell.responses[query] = (0, "clock 1\npath /srv/kafka\nmount 8:16 xfs /srv\nend")

    (disk,) = host.read_mounts([DATA_DIR, "/only/in/the/container"], PID).disks

    assert (disk.directory, disk.point) == (DATA_DIR, "/srv")
