"""What a node's log says at its end: the real script in real shells, and which lines are chosen."""

import os
import stat
import subprocess
from dataclasses import replace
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
from tests.support.local.query_script import SHELLS, run_query

CAUSE = (
    "org.apache.kafka.common.config.ConfigException: Invalid value two for configuration "
    "min.insync.replicas: Not a number of type INT"
)
BOUND = "org.apache.kafka.common.KafkaException: Socket server failed to bind to n1:9092: in use."
CONFIG = f"""\
[2026-12-17 09:00:01,100] INFO Registered kafka:type=kafka.Log4jController MBean (kafka.utils)
[2026-12-17 09:00:01,300] ERROR Exiting Kafka due to fatal exception (kafka.Kafka$)
{CAUSE}
\tat org.apache.kafka.common.config.ConfigDef.parseType(ConfigDef.java:795) ~[kafka.jar:?]
\tat kafka.Kafka$.main(Kafka.scala:106) [kafka_2.13-4.1.0.jar:?]
"""
PORT = f"""\
[2026-12-17 09:00:01,300] ERROR [BrokerServer id=1] Fatal error during broker startup. (kafka)
{BOUND}
\tat kafka.network.Acceptor.openServerSocket(SocketServer.scala:732)
Caused by: java.net.BindException: Address already in use
\t... 12 more
[2026-12-17 09:00:01,900] INFO [BrokerServer id=1] shut down completed (kafka.server.BrokerServer)
"""


def answer(text: str, source: str = "journal", clock: str = "2026-12-17 09:00:05") -> str:
    lines = [f"date {clock}", f"source {source}", *(f"log {line}" for line in text.split("\n"))]
    return "\n".join([*lines, "end"])


def test_most_informative_error_line_is_chosen_without_the_stack_trace() -> None:
    assert find_errors(CONFIG.splitlines()) == [CAUSE]
    bound = [BOUND, "Caused by: java.net.BindException: Address already in use"]
    assert find_errors(PORT.splitlines())[1:] == bound
    # without errors, the last lines tell
    assert find_errors(["a", "[2026-12-17 09:00:01,9] INFO b", "", "c"]) == ["INFO b", "c"]
    assert find_errors([]) == []
    assert find_errors([CAUSE, "\tat a.ConfigException.<init>(A.java:1)"]) == [CAUSE]
    exits = "FATAL Exiting Kafka due to fatal exception"
    assert find_errors([exits, "a", "b"]) == [exits]


EXCEPTION = "org.apache.kafka.common.config.ConfigException: "
NOT_YET_VALID = (
    f"{EXCEPTION}Invalid value javax.net.ssl.SSLHandshakeException: PKIX path validation failed "
    "for configuration A client SSLEngine created with the provided settings can't connect to a "
    "server SSLEngine"
)
OPTION = "Unrecognized VM option 'UseX'"
NO_JVM = f"""\
{OPTION}
Error: Could not create the Java Virtual Machine.
Error: A fatal exception has occurred. Program will exit."""


def test_only_a_permanent_fatal_error_is_a_cause() -> None:
    for text, source, cause in (
        (CONFIG, "journal", CAUSE),
        (CONFIG, "file", ""),  # its lines may be old
        (NO_JVM, "journal", OPTION),
        (PORT, "journal", ""),
        (f"{EXCEPTION}No resolvable bootstrap urls", "journal", ""),
        (NOT_YET_VALID, "journal", ""),
        (CONFIG + PORT, "journal", ""),  # the broker lived on after it
        (PORT + CONFIG + PORT, "journal", ""),  # and what ended it had been said before, too
    ):
        words = parse_log(answer(text, source), 3.0)
        assert words.lines and words.cause == cause, text


STORE = """\
[2025-11-25 10:00:00,000] ERROR Exiting Kafka due to fatal exception (kafka.Kafka$)
java.lang.RuntimeException: Received a fatal error while waiting for the acceptors
Caused by: org.apache.kafka.common.KafkaException: Failed to load SSL keystore /a.jks of type JKS
\tat org.apache.kafka.common.security.ssl.SslFactory.configure(SslFactory.java:100)
Caused by: {}
"""
WRONG_PASSWORD = STORE.format("java.io.IOException: keystore password was incorrect")


@pytest.mark.parametrize(
    ("text", "source", "is_permanent"),
    [
        (WRONG_PASSWORD, "journal", True),
        (WRONG_PASSWORD, "file", False),
        (WRONG_PASSWORD + PORT, "journal", False),  # the broker lived on after it
        (STORE.format("java.nio.file.NoSuchFileException: /a.jks"), "journal", False),
    ],
)
def test_unopenable_key_store_is_a_cause(text: str, source: str, is_permanent: bool) -> None:
    assert ("/a.jks" in parse_log(answer(text, source), 3.0).cause) is is_permanent


def test_secrets_in_log_errors_are_masked() -> None:
    for line in (
        "ConfigException: Invalid value hunter2 for configuration ssl.keystore.password: too short",
        'ERROR sasl.jaas.config = PlainLoginModule required username="a" password="hunter2";',
        "ERROR cannot reach https://admin:hunter2@vault/",
    ):
        (said,) = find_errors([line])
        assert "hunter2" not in said and "***" in said


def test_long_log_is_truncated() -> None:
    lines = ["ERROR " + "x" * 1_000_000, *(f"ERROR {number}" for number in range(9000))]
    words = parse_log(answer("\n".join(lines)), 3.0)
    assert len(words.lines) == SHOWN and words.lines[-1] == "ERROR 8999"
    assert all(len(line) <= MAX_CHARS for line in words.lines)


def test_old_lines_of_a_log_file_are_ignored() -> None:
    old = CONFIG.replace("2026-12-17 09:00", "2026-12-16 09:00").replace("two", "old")
    words = parse_log(answer(old + PORT, "file"), 10.0)
    assert "old" not in str(words) and "Address already in use" in str(words)


@pytest.mark.parametrize("clock", ["01:00", "10:00", "14:45"])
def test_old_errors_are_left_out_if_the_host_has_another_time_zone(clock: str) -> None:
    old = CONFIG.replace("09:00", "08:50")
    errors = parse_log(answer(old + PORT, "file", f"2026-12-17 {clock}:05"), 10.0)
    assert list(errors.lines) == find_errors(PORT.splitlines())


def test_invalid_host_clock_is_tolerated() -> None:
    for clock in ("0001-01-01 00:00:00", ""):
        assert parse_log(answer(CONFIG, "file", clock), 3.0).lines == (CAUSE,)


def test_failing_log_command_is_reported() -> None:
    said = answer("sudo: a password is required", "command")
    words = parse_log(f"status 1\n{said}", 3.0)
    assert words.lines == () and str(words) == (
        " Cannot read its log: --log-command exited with code 1: sudo: a password is required."
    )
    assert words.appended_to("It is not back").startswith("It is not back. Cannot read its log")


def test_unparsable_response_yields_no_errors() -> None:
    for output in ("", "BusyBox v1.36", "status 1", "source file", "end", "source journal\nend"):
        words = parse_log(output, 3.0)
        assert words.lines == () and words.cause == ""


OURS = f"{os.getuid()} {os.getgid()}"


@pytest.fixture(name="folder")
def _folder(tmp_path: Path) -> Path:
    folder = tmp_path / "it's a log!"
    folder.mkdir()
    (folder / "server.log").write_text(PORT)
    return folder


@pytest.mark.parametrize("shell", SHELLS)
def test_log_is_read_from_its_directory_or_by_a_command_in_any_shell(
    shell: str, folder: Path
) -> None:
    bound = "Caused by: java.net.BindException: Address already in use"
    command = f"grep -h 'Caused by' \"{folder}\"/*.log"
    said = parse_log(run_query(shell, "log", command, "kafka", "", "/", 11), 10.0)
    assert said.lines == (bound,)
    which = ("", "", "", folder, 11, OURS)
    assert bound in str(parse_log(run_query(shell, "log", *which), 10.0))
    os.utime(folder / "server.log", (0, 0))  # nothing was written since the start
    assert str(parse_log(run_query(shell, "log", *which), 10.0)) == ""


@pytest.mark.parametrize("needs_sudo", [False, True])
def test_journal_is_read_with_sudo_only_if_needed_and_allowed(
    tmp_path: Path, needs_sudo: bool
) -> None:
    asked = tmp_path / "asked"
    may_read = f'[ "$USING" = "{"sudo" if needs_sudo else ""}" ]'
    programs = {
        "journalctl": f'echo "$USING $*" >> {asked}; {may_read} && echo ERROR no luck; exit 0',
        "sudo": '[ "$2" = -l ] && exit 0; shift; USING=sudo exec "$@"',
    }
    for name, script in programs.items():
        file = tmp_path / name
        file.write_text(f"#!/bin/sh\n{script}\n")
        file.chmod(file.stat().st_mode | stat.S_IXUSR)
    output = run_query("/bin/sh", "log", "", "kafka", "abc", "", 11, path=str(tmp_path))
    assert parse_log(output, 10.0).lines == ("ERROR no luck",)
    said = asked.read_text().splitlines()
    assert len(said) == 1 + needs_sudo and "_SYSTEMD_INVOCATION_ID=abc" in said[0]


def test_log_location_comes_from_the_process_command_line() -> None:
    words = ["sh", "-c", "read x", "-Dkafka.logs.dir=/var/log/kafka"]
    with subprocess.Popen(words, stdin=subprocess.PIPE) as process:
        output = run_query("/bin/sh", "settings", process.pid)
        process.kill()
    assert "\nlogs /var/log/kafka\n" in output
    assert "\nlogs \n" in run_query("/bin/sh", "settings", os.getpid())


# Kafka 4.1.1 after `kill -9`, with two folders; and an older one
LOADING = """\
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
LOADING_BEFORE = """\
[2026-12-17 09:00:03,540] INFO Completed load of Log(dir=/data/a/__consumer_offsets-46, \
topic=__consumer_offsets, partition=46, highWatermark=0, lastStableOffset=0, logStartOffset=0, \
logEndOffset=12) with 1 segments in 55ms (16/53 loaded in /data/a) (kafka.log.LogManager)
"""


def test_loaded_logs_are_counted_per_log_directory() -> None:
    both = {"/data/a": (2, 3), "/data/b": (1, 3)}
    for text, source, age_s, loaded in (
        (LOADING, "journal", 9.0, both),
        (LOADING_BEFORE, "journal", 9.0, {"/data/a": (16, 53)}),
        (LOADING, "journal", 2.0, both),  # of this run alone, whatever the clock
        (LOADING, "file", 9.0, both),
        (LOADING, "file", 2.0, {}),  # an earlier process wrote them
        (LOADING.replace(" 09:", " 10:"), "file", 9.0, both),  # in another time zone
        (LOADING.replace(" 09:00", " 03:30"), "command", 9.0, both),
        (LOADING.replace(" 09:", " 10:"), "file", 2.0, {}),
        (LOADING.replace("12-17", "12-10"), "command", 9.0, {}),  # no time zone is that far away
        (CONFIG + PORT, "journal", 9.0, {}),
        ("", "journal", 9.0, {}),
    ):
        assert parse_loaded(answer(text, source), age_s) == loaded
    assert parse_loaded("BusyBox v1.36", 9.0) == {}
    assert parse_loaded(answer(LOADING, "file", clock=""), 9.0) == {}  # they may be of any age


def test_recovery_progress_falls_back_from_the_journal_to_the_log_file(folder: Path) -> None:
    (folder / "server.log").write_text(LOADING)
    journal = folder / "journalctl"
    journal.write_text("#!/bin/sh\necho OpenJDK warning\n")
    journal.chmod(0o755)
    which = ("", "kafka", "abc", folder, 11, OURS)
    said = run_query("/bin/sh", "log", *which, f"{LOADED}|{RECOVERING}", path=str(folder))
    assert "source file" in said and "1/3 completed in /data/b" in said
    assert "OpenJDK" in run_query("/bin/sh", "log", *which, path=str(folder))


RUN = UnitRun("kafka.service", "abc", 3.0, "it exited with code 1")


def test_cause_is_reported_only_for_the_log_of_a_single_invocation() -> None:
    questions = [query_script("log", "", "kafka", run, "", 4, "") for run in ("", "abc")]
    shell = FakeShell({one: (0, answer(CONFIG)) for one in questions})
    host = Host(shell, "service kafka stop", "service kafka start")
    assert host.last_log_errors(3.0, RUN) == LastLogErrors((CAUSE,), CAUSE)
    assert host.last_log_errors(3.0) == LastLogErrors((CAUSE,))
    killed = replace(RUN, end=ENDED_BY["oom-kill"])
    for run in (killed, replace(RUN, invocation="")):
        assert host.last_log_errors(3.0, run) == LastLogErrors((CAUSE,))
    shell.refuses = True
    assert host.last_log_errors(3.0, RUN) == LastLogErrors()


def test_colour_codes_do_not_hide_an_error() -> None:
    coloured = "kafka \x1b[38;5;5m\x1b[38;5;1mERROR\x1b[0m ==> No listener is set"
    output = f"source journal\nlog {coloured}\nlog INFO Stopping\nlog INFO Stopped\nend"
    assert parse_log(output, 10).lines == ("kafka ERROR ==> No listener is set",)


def test_line_that_the_byte_limit_cuts_is_dropped(tmp_path: Path) -> None:
    """The rest of it may be a secret without its name."""
    (tmp_path / "log").write_text("password=" + "s" * 100 + "\n" + "x" * 47_950 + "\n")
    output = run_query("sh", "log", f"cat {tmp_path}/log", "", "", "", 10, "")
    assert "sss" not in output and "xxx" in output
