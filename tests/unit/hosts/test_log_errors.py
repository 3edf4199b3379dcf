"""Reading the end of a node's log with the real script, and choosing the lines to report."""

import os
import stat
import subprocess
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from kafka_rolling_restart.hosts.base import LastLogErrors
from kafka_rolling_restart.hosts.facts import query_script
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.hosts.log_errors import (
    LOADED,
    MAX_CHARS,
    RECOVERING,
    SHOWN,
    find_errors,
    parse_loaded,
    parse_log,
)
from kafka_rolling_restart.hosts.unit import ENDED_BY
from kafka_rolling_restart.model.host_process import UnitRun
from tests.support.fakes.shell import FakeShell
from tests.support.local.query_script import SHELLS, run_in_shell, run_query

CONFIG_ERROR = (
    "org.apache.kafka.common.config.ConfigException: Invalid value two for configuration "
    "min.insync.replicas: Not a number of type INT"
)
BIND_ERROR = (
    "org.apache.kafka.common.KafkaException: Socket server failed to bind to n1:9092: in use."
)
BAD_CONFIG_LOG = f"""\
[2026-12-17 09:00:01,100] INFO Registered kafka:type=kafka.Log4jController MBean (kafka.utils)
[2026-12-17 09:00:01,300] ERROR Exiting Kafka due to fatal exception (kafka.Kafka$)
{CONFIG_ERROR}
\tat org.apache.kafka.common.config.ConfigDef.parseType(ConfigDef.java:795) ~[kafka.jar:?]
\tat kafka.Kafka$.main(Kafka.scala:106) [kafka_2.13-4.1.0.jar:?]
"""
PORT_IN_USE_LOG = f"""\
[2026-12-17 09:00:01,300] ERROR [BrokerServer id=1] Fatal error during broker startup. (kafka)
{BIND_ERROR}
\tat kafka.network.Acceptor.openServerSocket(SocketServer.scala:732)
Caused by: java.net.BindException: Address already in use
\t... 12 more
[2026-12-17 09:00:01,900] INFO [BrokerServer id=1] shut down completed (kafka.server.BrokerServer)
"""


def log_response(text: str, source: str = "journal", clock: str = "2026-12-17 09:00:05") -> str:
    lines = [f"date {clock}", f"source {source}", *(f"log {line}" for line in text.split("\n"))]
    return "\n".join([*lines, "end"])


def test_most_informative_error_line_is_chosen_without_the_stack_trace() -> None:
    """Both sample logs have a generic ERROR line, then the exception and its stack trace."""
    assert find_errors(BAD_CONFIG_LOG.splitlines()) == [CONFIG_ERROR]

    bind_errors = [BIND_ERROR, "Caused by: java.net.BindException: Address already in use"]
    assert find_errors(PORT_IN_USE_LOG.splitlines())[1:] == bind_errors
    # If there are no errors, the last lines are reported.
    assert find_errors(["a", "[2026-12-17 09:00:01,9] INFO b", "", "c"]) == ["INFO b", "c"]
    assert find_errors([]) == []
    assert find_errors([CONFIG_ERROR, "\tat a.ConfigException.<init>(A.java:1)"]) == [CONFIG_ERROR]

    fatal_line = "FATAL Exiting Kafka due to fatal exception"
    assert find_errors([fatal_line, "a", "b"]) == [fatal_line]


EXCEPTION = "org.apache.kafka.common.config.ConfigException: "
CERTIFICATE_NOT_YET_VALID = (
    f"{EXCEPTION}Invalid value javax.net.ssl.SSLHandshakeException: PKIX path validation failed "
    "for configuration A client SSLEngine created with the provided settings can't connect to a "
    "server SSLEngine"
)
JVM_OPTION_ERROR = "Unrecognized VM option 'UseX'"
BAD_JVM_OPTION_LOG = f"""\
{JVM_OPTION_ERROR}
Error: Could not create the Java Virtual Machine.
Error: A fatal exception has occurred. Program will exit."""


@pytest.mark.parametrize(
    ("text", "source", "expected_cause"),
    [
        (BAD_CONFIG_LOG, "journal", CONFIG_ERROR),
        (BAD_CONFIG_LOG, "file", ""),  # the lines of a file may be stale
        (BAD_JVM_OPTION_LOG, "journal", JVM_OPTION_ERROR),
        (PORT_IN_USE_LOG, "journal", ""),
        (f"{EXCEPTION}No resolvable bootstrap urls", "journal", ""),
        (CERTIFICATE_NOT_YET_VALID, "journal", ""),
        (BAD_CONFIG_LOG + PORT_IN_USE_LOG, "journal", ""),  # the broker survived that error
        # The fatal error was also logged earlier.
        (PORT_IN_USE_LOG + BAD_CONFIG_LOG + PORT_IN_USE_LOG, "journal", ""),
    ],
)
def test_only_a_permanent_fatal_error_is_a_cause(
    text: str, source: str, expected_cause: str
) -> None:
    """The tool reports an error as the cause of a failed start only if a retry would fail too.

    A busy port or a DNS failure may be temporary, so neither is reported as the cause.
    """
    errors = parse_log(log_response(text, source), since_s=3.0)
    assert errors.lines
    assert errors.cause == expected_cause


NOT_CREATED = """\
Error: Could not create the Java Virtual Machine.
Error: A fatal exception has occurred. Program will exit."""
NOT_INITIALIZED = "Error occurred during initialization of VM"
# What OpenJDK 17 prints for these options. {} stands for the line with the reason.
JVM_OUTPUTS = {
    "-Xmx256mb": (f"{{}}\n{NOT_CREATED}", "Invalid maximum heap size: -Xmx256mb"),
    "-Xbogus": (f"{{}}\n{NOT_CREATED}", "Unrecognized option: -Xbogus"),
    "-Xss1": (
        f"\n{{}}\n{NOT_CREATED}",
        "The Java thread stack size specified is too small. Specify at least 136k",
    ),
    "-Xmx6": (f"{NOT_INITIALIZED}\n{{}}", "Too small maximum heap"),
    "-Xms1g -Xmx512m": (
        f"{NOT_INITIALIZED}\n{{}}",
        "Initial heap size set to a larger value than the maximum heap size",
    ),
    "-XX:+UseG1GC -XX:+UseSerialGC": (
        f"{NOT_INITIALIZED}\n{{}}",
        "Multiple garbage collectors selected",
    ),
}


@pytest.mark.parametrize(("output", "reason"), JVM_OUTPUTS.values(), ids=JVM_OUTPUTS)
def test_reason_why_the_jvm_rejects_its_options_is_shown(output: str, reason: str) -> None:
    """The log has two attempts, each after a line of the start script."""
    attempt = f"Starting Kafka\n{output.format(reason)}\n"
    assert parse_log(log_response(2 * attempt), since_s=3.0) == LastLogErrors((reason,))

    prefix = "kafka-1 | "  # as from `docker compose logs`
    assert find_errors(prefix + line for line in attempt.split("\n") if line) == [prefix + reason]


RECORDED_LOGS = Path(__file__).parents[2] / "support/samples/logs"
# The end of the log of a combined node of Kafka 3.9.1, with a log directory that root has formatted
LATE_FAILURE_LOG = (RECORDED_LOGS / "combined-3.9-access-denied.txt").read_text()
START_ENTRY = "[2026-12-31 03:28:09,074] INFO Registered kafka:type=kafka.Log4jController MBean"
INVALID_LEVEL = f"{EXCEPTION}Invalid value x for configuration y: must be one of: INFO, DEBUG"


def test_errors_of_the_shutdown_do_not_push_out_the_cause() -> None:
    errors = find_errors(LATE_FAILURE_LOG.splitlines())

    assert "AccessDeniedException: /tmp/r/data/2/" in errors[-1]
    assert not any("QuorumController" in line or "NullPointer" in line for line in errors)


@pytest.mark.parametrize(
    ("later_lines", "last_error"),
    [
        ([START_ENTRY, "WARN Error connecting to node 2"], "WARN Error connecting to node 2"),
        (BAD_JVM_OPTION_LOG.splitlines(), JVM_OPTION_ERROR),
        (["ERROR Exiting Kafka due to fatal exception", INVALID_LEVEL], INVALID_LEVEL),
    ],
    ids=["it is stuck", "its JVM does not start", "its exception names a log level"],
)
def test_errors_of_the_next_start_are_shown(later_lines: list[str], last_error: str) -> None:
    assert find_errors([*LATE_FAILURE_LOG.splitlines(), *later_lines])[-1] == last_error


ALL_DIRS_FAILED = "ERROR Shutdown broker because all log dirs in /data have failed"
DISK_ERROR = "ERROR Error while writing to checkpoint file /data/recovery-point-offset-checkpoint"


def test_errors_after_a_fatal_error_of_an_embedded_client_are_shown() -> None:
    survived = "ERROR [Producer clientId=reporter] Aborting producer batches due to fatal error"
    entries = [survived, DISK_ERROR, ALL_DIRS_FAILED]
    lines = [START_ENTRY, *(f"[2026-12-31 03:28:10,000] {entry}" for entry in entries)]

    assert find_errors(lines) == entries


@pytest.mark.parametrize("error", [DISK_ERROR, ALL_DIRS_FAILED])
def test_next_start_is_recognized_by_its_time_at_log_level_warn(error: str) -> None:
    first_start = [line for line in LATE_FAILURE_LOG.splitlines() if " INFO " not in line]

    assert "AccessDeniedException" in find_errors(first_start)[-1]
    assert find_errors([*first_start, f"[2026-12-31 03:28:11,000] {error}"])[-1] == error


def test_timeout_of_the_raft_client_does_not_push_out_the_cause() -> None:
    """At level WARN, that timeout follows the fatal error by 5 s, as a new start would."""
    log = (RECORDED_LOGS / "combined-3.9-no-quorum-warn.txt").read_text()

    errors = " ".join(find_errors(log.splitlines()))

    assert "while waiting for the controller" in errors
    assert "graceful shutdown" not in errors.lower()


def test_cause_is_found_500_lines_before_the_end_of_the_log(tmp_path: Path) -> None:
    frames = "\tat kafka.Kafka.main(Kafka.scala)\n" * 499
    (tmp_path / "server.log").write_text(f"ERROR no quorum\n{frames}")

    output = query_log("/bin/sh", directory=tmp_path, since_s=11, owner=CURRENT_OWNER)

    assert "log ERROR no quorum" in output


def test_failing_agent_shows_its_cause_instead_of_a_native_frame() -> None:
    errors = find_errors((RECORDED_LOGS / "jolokia-agent-java-17.txt").read_text().splitlines())

    assert 'Caused by: java.lang.NumberFormatException: For input string: "abc"' in errors
    assert not any("libjvm.so" in line for line in errors)


KEYSTORE_LOG = """\
[2025-11-25 10:00:00,000] ERROR Exiting Kafka due to fatal exception (kafka.Kafka$)
java.lang.RuntimeException: Received a fatal error while waiting for the acceptors
Caused by: org.apache.kafka.common.KafkaException: Failed to load SSL keystore /a.jks of type JKS
\tat org.apache.kafka.common.security.ssl.SslFactory.configure(SslFactory.java:100)
Caused by: {}
"""
WRONG_PASSWORD = KEYSTORE_LOG.format("java.io.IOException: keystore password was incorrect")


@pytest.mark.parametrize(
    ("text", "source", "is_permanent"),
    [
        pytest.param(WRONG_PASSWORD, "journal", True, id="wrong password"),
        pytest.param(WRONG_PASSWORD, "file", False, id="lines of a log file may be stale"),
        pytest.param(
            WRONG_PASSWORD + PORT_IN_USE_LOG, "journal", False, id="broker survived that error"
        ),
        pytest.param(
            KEYSTORE_LOG.format("java.nio.file.NoSuchFileException: /a.jks"),
            "journal",
            False,
            id="missing file may still appear",
        ),
    ],
)
def test_unopenable_key_store_is_a_cause(text: str, source: str, is_permanent: bool) -> None:
    """The log shows that the key store /a.jks could not be opened.

    That is reported as the cause of a failed start only if another start would fail too.
    """
    assert ("/a.jks" in parse_log(log_response(text, source), since_s=3.0).cause) is is_permanent


@pytest.mark.parametrize(
    "line",
    [
        "ConfigException: Invalid value hunter2 for configuration ssl.keystore.password: too short",
        'ERROR sasl.jaas.config = PlainLoginModule required username="a" password="hunter2";',
        "ERROR cannot reach https://admin:hunter2@vault/",
    ],
)
def test_secrets_in_log_errors_are_masked(line: str) -> None:
    (masked_line,) = find_errors([line])
    assert "hunter2" not in masked_line
    assert "***" in masked_line


def test_long_log_is_truncated() -> None:
    lines = ["ERROR " + "x" * 1_000_000, *(f"ERROR {number}" for number in range(9000))]
    errors = parse_log(log_response("\n".join(lines)), since_s=3.0)

    assert len(errors.lines) == SHOWN
    assert errors.lines[-1] == "ERROR 8999"
    assert all(len(line) <= MAX_CHARS for line in errors.lines)


def test_old_lines_of_a_log_file_are_ignored() -> None:
    """The configuration error is moved back a day and marked "old". The bind error is recent."""
    old_log = BAD_CONFIG_LOG.replace("2026-12-17 09:00", "2026-12-16 09:00").replace("two", "old")
    errors = parse_log(log_response(old_log + PORT_IN_USE_LOG, "file"), since_s=10.0)

    assert "old" not in str(errors)
    assert "Address already in use" in str(errors)


@pytest.mark.parametrize("clock", ["01:00", "10:00", "14:45"])
def test_old_errors_are_left_out_if_the_host_has_another_time_zone(clock: str) -> None:
    """The log has a configuration error at 08:50, and a bind error at 09:00:01.

    Apart from its time zone offset, the host's clock reads 09:00:05. So only the bind error is
    within the last 10 s.
    """
    old_log = BAD_CONFIG_LOG.replace("09:00", "08:50")
    errors = parse_log(
        log_response(old_log + PORT_IN_USE_LOG, "file", f"2026-12-17 {clock}:05"), since_s=10.0
    )
    assert list(errors.lines) == find_errors(PORT_IN_USE_LOG.splitlines())


@pytest.mark.parametrize("clock", ["0001-01-01 00:00:00", ""])
def test_invalid_host_clock_is_tolerated(clock: str) -> None:
    assert parse_log(log_response(BAD_CONFIG_LOG, "file", clock), since_s=3.0).lines == (
        CONFIG_ERROR,
    )


def test_last_error_ends_with_one_period() -> None:
    assert str(LastLogErrors((BIND_ERROR,))).endswith(": in use.")


def test_failing_log_command_is_reported() -> None:
    output = log_response("sudo: a password is required", "command")
    errors = parse_log(f"status 1\n{output}", since_s=3.0)

    assert errors.lines == ()
    assert str(errors) == (
        " Cannot read its log: --log-command exited with code 1: sudo: a password is required."
    )
    assert errors.appended_to("It is not back").startswith("It is not back. Cannot read its log")


@pytest.mark.parametrize(
    "output", ["", "BusyBox v1.36", "status 1", "source file", "end", "source journal\nend"]
)
def test_unparsable_response_yields_no_errors(output: str) -> None:
    errors = parse_log(output, since_s=3.0)
    assert errors.lines == ()
    assert errors.cause == ""


CURRENT_OWNER = f"{os.getuid()} {os.getgid()}"


def query_log(
    shell: str,
    *,
    since_s: int,
    command: str = "",
    unit: str = "",
    invocation: str = "",
    directory: Path | str = "",
    owner: str | None = None,
    pattern: str | None = None,
    path: str = "",
) -> str:
    """Run the `log` query on this machine. A ``pattern`` requires an ``owner``."""
    arguments = [command, unit, invocation, directory, since_s]
    arguments += [argument for argument in (owner, pattern) if argument is not None]
    return run_query(shell, "log", *arguments, path=path)


@pytest.fixture(name="log_directory")
def _log_directory(tmp_path: Path) -> Path:
    log_directory = tmp_path / "it's a log!"
    log_directory.mkdir()
    (log_directory / "server.log").write_text(PORT_IN_USE_LOG)
    return log_directory


@pytest.mark.parametrize("shell", SHELLS)
def test_log_is_read_from_its_directory_or_by_a_command_in_any_shell(
    shell: str, log_directory: Path
) -> None:
    """The fixture's directory has a server.log that contains the bind error."""
    bind_error = "Caused by: java.net.BindException: Address already in use"
    command = f"grep -h 'Caused by' \"{log_directory}\"/*.log"
    output = query_log(shell, command=command, unit="kafka", directory="/", since_s=11)
    assert parse_log(output, since_s=10.0).lines == (bind_error,)

    output = query_log(shell, directory=log_directory, since_s=11, owner=CURRENT_OWNER)
    assert bind_error in str(parse_log(output, since_s=10.0))

    os.utime(log_directory / "server.log", (0, 0))  # nothing was written since the start
    output = query_log(shell, directory=log_directory, since_s=11, owner=CURRENT_OWNER)
    assert str(parse_log(output, since_s=10.0)) == ""


@pytest.mark.parametrize("needs_sudo", [False, True])
def test_journal_is_read_with_sudo_only_if_needed_and_allowed(
    tmp_path: Path, needs_sudo: bool
) -> None:
    """The journal is read without sudo first, and again with sudo if that prints nothing."""
    call_log = tmp_path / "asked"
    required_wrapper = "sudo" if needs_sudo else ""
    may_read = f'[ "$USING" = "{required_wrapper}" ]'
    # The fake sudo allows everything and sets $USING. The fake journalctl logs each call, and
    # prints its error line only if $USING has the required value.
    programs = {
        "journalctl": f'echo "$USING $*" >> {call_log}; {may_read} && echo ERROR no luck; exit 0',
        "sudo": '[ "$2" = -l ] && exit 0; shift; USING=sudo exec "$@"',
    }
    for name, script in programs.items():
        file = tmp_path / name
        file.write_text(f"#!/bin/sh\n{script}\n")
        file.chmod(file.stat().st_mode | stat.S_IXUSR)
    output = query_log("/bin/sh", unit="kafka", invocation="abc", since_s=11, path=str(tmp_path))
    assert parse_log(output, since_s=10.0).lines == ("ERROR no luck",)

    calls = call_log.read_text().splitlines()
    assert len(calls) == (2 if needs_sudo else 1)
    assert "_SYSTEMD_INVOCATION_ID=abc" in calls[0]


@pytest.mark.parametrize(
    ("journal", "file", "has_systemd", "is_suggested"),
    [
        pytest.param("", "", True, True, id="no log at all"),
        pytest.param(
            "", "INFO Error sending fetch request", True, True, id="only the old process's log"
        ),
        pytest.param("", PORT_IN_USE_LOG, True, False, id="the file has the error"),
        pytest.param("INFO starting", "", True, False, id="the journal can be read"),
        pytest.param("", "", False, False, id="no systemd"),
    ],
)
def test_journal_that_cannot_be_read_is_left_to_the_operator(
    tmp_path: Path, journal: str, file: str, has_systemd: bool, is_suggested: bool
) -> None:
    (tmp_path / "server.log").write_text(file)
    for name, script in {"journalctl": f"printf '{journal}'", "sudo": "exit 1"}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    systemd_directory = tmp_path if has_systemd else tmp_path / "missing"
    script = query_script("log", "", "kafka", "", tmp_path, 11, CURRENT_OWNER)
    script = script.replace("/run/systemd/system", str(systemd_directory))
    output = run_in_shell("sh", "sh -s", script, path=str(tmp_path))
    shell = FakeShell({query_script("log", "", "kafka", "", "", 11, ""): (0, output)})

    errors = Host(shell, "service kafka stop", "service kafka start").last_log_errors(since_s=10)

    assert ("sudo journalctl -u kafka -n 100`" in errors.appended_to("DOWN")) is is_suggested


def test_log_location_comes_from_the_process_command_line() -> None:
    command = ["sh", "-c", "read x", "-Dkafka.logs.dir=/var/log/kafka"]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
        output = run_query("/bin/sh", "settings", process.pid)
        process.kill()

    assert "\nlogs /var/log/kafka\n" in output
    assert "\nlogs \n" in run_query("/bin/sh", "settings", os.getpid())


# The log of Kafka 4.1.1 with two log directories, after `kill -9`.
RECOVERY_LOG = """\
[2026-12-17 09:00:03,873] INFO Recovering 3 logs from /data/a since no clean shutdown file was \
found (kafka.log.LogManager)
[2026-12-17 09:00:03,950] INFO Completed load of Log(dir=/data/a/orders-4, \
topicId=pGCAFfLORbqgm99LsslvSw, topic=orders, partition=4, highWatermark=0, lastStableOffset=0, \
logStartOffset=0, logEndOffset=0) with 1 segments, local-log-start-offset 0 and log-end-offset 0 \
in 54ms (1/3 completed in /data/a) (kafka.log.LogManager)
[2026-12-17 09:00:03,957] INFO Completed load of Log(dir=/data/b/orders-3, \
topicId=pGCAFfLORbqgm99LsslvSw, topic=orders, partition=3, highWatermark=0, lastStableOffset=0, \
logStartOffset=0, logEndOffset=0) with 1 segments, local-log-start-offset 0 and log-end-offset 0 \
in 39ms (1/3 completed in /data/b) (kafka.log.LogManager)
[2026-12-17 09:00:03,972] INFO Completed load of Log(dir=/data/a/orders-0, \
topicId=pGCAFfLORbqgm99LsslvSw, topic=orders, partition=0, highWatermark=0, lastStableOffset=0, \
logStartOffset=0, logEndOffset=0) with 1 segments, local-log-start-offset 0 and log-end-offset 0 \
in 18ms (2/3 completed in /data/a) (kafka.log.LogManager)
"""
# Older Kafka versions write "loaded in" instead of "completed in".
OLD_RECOVERY_LOG = """\
[2026-12-17 09:00:03,540] INFO Completed load of Log(dir=/data/a/__consumer_offsets-46, \
topic=__consumer_offsets, partition=46, highWatermark=0, lastStableOffset=0, logStartOffset=0, \
logEndOffset=12) with 1 segments in 55ms (16/53 loaded in /data/a) (kafka.log.LogManager)
"""


BOTH_DIRECTORIES = {"/data/a": (2, 3), "/data/b": (1, 3)}  # (loaded logs, total logs)


@pytest.mark.parametrize(
    ("text", "source", "age_s", "expected_counts"),
    [
        (RECOVERY_LOG, "journal", 9.0, BOTH_DIRECTORIES),
        (OLD_RECOVERY_LOG, "journal", 9.0, {"/data/a": (16, 53)}),
        (RECOVERY_LOG, "journal", 2.0, BOTH_DIRECTORIES),  # the journal has only this invocation
        (RECOVERY_LOG, "file", 9.0, BOTH_DIRECTORIES),
        (RECOVERY_LOG, "file", 2.0, {}),  # the lines may come from an earlier process
        # The log is in another time zone.
        (RECOVERY_LOG.replace(" 09:", " 10:"), "file", 9.0, BOTH_DIRECTORIES),
        (RECOVERY_LOG.replace(" 09:00", " 03:30"), "command", 9.0, BOTH_DIRECTORIES),
        (RECOVERY_LOG.replace(" 09:", " 10:"), "file", 2.0, {}),
        # The lines are a week old, which no time zone offset can explain.
        (RECOVERY_LOG.replace("12-17", "12-10"), "command", 9.0, {}),
        (BAD_CONFIG_LOG + PORT_IN_USE_LOG, "journal", 9.0, {}),
        ("", "journal", 9.0, {}),
    ],
)
def test_loaded_logs_are_counted_per_log_directory(
    text: str, source: str, age_s: float, expected_counts: dict[str, tuple[int, int]]
) -> None:
    """The recovery lines are stamped 09:00:03. They are 2 s old by the host's clock.

    Lines from a file or a command are counted only if they are younger than the process
    (``age_s``). Each count is (loaded logs, total logs).
    """
    assert parse_loaded(log_response(text, source), age_s) == expected_counts


def test_loaded_logs_are_not_counted_if_the_age_of_the_lines_is_unknown() -> None:
    assert parse_loaded("BusyBox v1.36", age_s=9.0) == {}
    assert parse_loaded(log_response(RECOVERY_LOG, "file", clock=""), age_s=9.0) == {}


def test_recovery_progress_falls_back_from_the_journal_to_the_log_file(log_directory: Path) -> None:
    (log_directory / "server.log").write_text(RECOVERY_LOG)
    journal = log_directory / "journalctl"
    journal.write_text("#!/bin/sh\necho OpenJDK warning\n")
    journal.chmod(0o755)
    read_log = partial(
        query_log,
        "/bin/sh",
        unit="kafka",
        invocation="abc",
        directory=log_directory,
        since_s=11,
        owner=CURRENT_OWNER,
        path=str(log_directory),
    )
    output = read_log(pattern=f"{LOADED}|{RECOVERING}")

    assert "source file" in output
    assert "1/3 completed in /data/b" in output
    assert "OpenJDK" in read_log()  # without a pattern, any output of the journal is accepted


FAILED_INVOCATION = UnitRun(
    unit="kafka.service", invocation="abc", age_s=3.0, end="it exited with code 1"
)


def test_cause_is_reported_only_for_the_log_of_a_single_invocation() -> None:
    """The log has a configuration error, and the systemd invocation "abc" exited with code 1.

    The error is reported as the cause only if the log was read for that `FAILED_INVOCATION`.
    """
    queried_s = 4  # since_s, plus a margin of 1 s
    queries = [
        query_script("log", "", "kafka", invocation, "", queried_s, "")
        for invocation in ("", "abc")
    ]
    shell = FakeShell({query: (0, log_response(BAD_CONFIG_LOG)) for query in queries})
    host = Host(shell, "service kafka stop", "service kafka start")
    assert host.last_log_errors(since_s=3.0, run=FAILED_INVOCATION) == LastLogErrors(
        lines=(CONFIG_ERROR,), cause=CONFIG_ERROR
    )
    # Without an invocation ID, or after an OOM kill, the error is shown but not as the cause.
    assert host.last_log_errors(since_s=3.0) == LastLogErrors(lines=(CONFIG_ERROR,))

    oom_killed_invocation = replace(FAILED_INVOCATION, end=ENDED_BY["oom-kill"])
    for invocation in (oom_killed_invocation, replace(FAILED_INVOCATION, invocation="")):
        assert host.last_log_errors(since_s=3.0, run=invocation) == LastLogErrors(
            lines=(CONFIG_ERROR,)
        )

    # An unreachable host yields no errors.
    shell.refuses = True
    assert host.last_log_errors(since_s=3.0, run=FAILED_INVOCATION) == LastLogErrors()


def test_colour_codes_do_not_hide_an_error() -> None:
    coloured_line = "kafka \x1b[38;5;5m\x1b[38;5;1mERROR\x1b[0m ==> No listener is set"
    output = f"source journal\nlog {coloured_line}\nlog INFO Stopping\nlog INFO Stopped\nend"
    assert parse_log(output, since_s=10).lines == ("kafka ERROR ==> No listener is set",)


def test_line_that_the_byte_limit_cuts_is_dropped(tmp_path: Path) -> None:
    """The script keeps only the last 48,000 bytes of the log. The cut falls inside a password.

    Without "password=" before it, the rest of the password would not be masked. The script must
    therefore drop the partial line.
    """
    (tmp_path / "log").write_text("password=" + "s" * 100 + "\n" + "x" * 47_950 + "\n")
    output = query_log("sh", command=f"cat {tmp_path}/log", since_s=10, owner="")

    assert "sss" not in output
    assert "xxx" in output


# As in systemd 252, -n takes the first entries after --since, and otherwise the last ones. In the
# files, an entry is one line, with `|` for the line breaks of its message.
JOURNALCTL = r"""#!/bin/sh
cd "${0%/*}"
count=$(echo "$*" | sed 's/.* -n \([0-9]*\).*/\1/')
case $* in
    *--since*) head -n "$count" recent ;;
    *) cat older recent | tail -n "$count" ;;
esac | tr '|' '\n'
"""


@pytest.mark.parametrize(
    "entries",
    ["INFO a\n" * 10, "INFO a\n" * 500, "INFO a\n" * 700, "INFO a|b = c\n" * 300],
    ids=["short", "one too many", "a stop and a start", "entries with two lines"],
)
def test_error_comes_from_the_end_of_the_recent_journal(tmp_path: Path, entries: str) -> None:
    error = "java.io.IOException: No space left on device"
    (tmp_path / "older").write_text("ERROR from last week\n")
    (tmp_path / "recent").write_text(f"{entries}{error}\n")
    (tmp_path / "journalctl").write_text(JOURNALCTL)
    (tmp_path / "journalctl").chmod(0o755)

    output = query_log("/bin/sh", unit="kafka", since_s=11, path=str(tmp_path))

    assert parse_log(output, since_s=10.0).lines == (error,)
