"""look.sh, which runs all queries on a host, and the parser of its responses."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from kafka_rolling_restart.hosts import facts
from kafka_rolling_restart.hosts.ssh.client import BEGIN, _own_lines
from tests.support.local.query_script import read_settings, run_in_shell, run_query


def test_shellcheck_finds_nothing_in_the_scripts() -> None:
    scripts = Path(facts.__file__).parent.rglob("*.sh")
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    program = str(shutil.which("shellcheck", path=path))
    # SC2154 reports unassigned variables, but the tool prepends their assignments to the script.
    command = [program, "--exclude=SC2154", *scripts]
    completed = subprocess.run(command, capture_output=True, text=True, check=False)

    assert completed.stdout == ""


def test_incomplete_response_is_discarded() -> None:
    """A response is complete only if it has a line that is exactly "end"."""
    assert facts.parse("boot 1\nunit a b\nend\nlater") == [("boot", "1"), ("unit", "a b")]
    assert facts.parse("boot 1\nunit the end") == []


@pytest.mark.parametrize("text", ["kafka.Kafka", "a'b\"c\\d\n!$`%s é", "\\9"])
def test_text_argument_reaches_the_host_unchanged(text: str) -> None:
    assert run_query("sh", "say", "text", text) == f"text {text}\nend\n"


def test_program_that_reads_stdin_does_not_consume_the_script() -> None:
    """The script itself arrives on stdin, so `cat` would print any part that it consumed."""
    assert run_query("sh", "cat") == "end\n"


@pytest.mark.parametrize(
    ("text", "is_missing"),
    [
        pytest.param("run_via_sysvinit", not Path("/run/systemd/system").is_dir(), id="Debian"),
        pytest.param("", False, id="another distribution"),
    ],
)
def test_missing_service_is_detected_only_with_debians_service_script(
    tmp_path: Path, text: str, is_missing: bool
) -> None:
    """A service without an init script is queried, and the `service` program contains ``text``.

    Debian's program is recognised by "run_via_sysvinit". It needs an init script unless systemd is
    running, so the first case depends on the machine that runs this test.
    """
    program = tmp_path / "service"
    program.write_text(text)
    program.chmod(0o755)
    output = run_query("sh", "unit", "no-such-service", path=str(tmp_path))

    assert ("\nservice missing\n" in output) == is_missing


def test_only_a_line_feed_starts_a_new_key() -> None:
    for separator in "\r\x0b\x0c\x1c\x85\u2028":
        assert [key for key, _ in facts.parse(f"log a{separator}owner 0\nend")] == ["log"]


def test_carriage_return_in_ssh_output_does_not_start_a_line() -> None:
    ssh_output = f"noise\r\n{BEGIN}\r\nlog 10%\rowner 0\r\nend\r\n".encode()
    assert facts.parse(_own_lines(ssh_output)) == [("log", "10%\rowner 0")]


@pytest.mark.parametrize("separator", ["=", " ", "\t", " = ", ":"])
def test_log_directory_is_read_with_every_separator(separator: str) -> None:
    script = f"{facts.SCRIPT}\ntext='log.dirs{separator}/data/kafka'\nanswer say_set_lines\n"
    assert facts.data_dirs(facts.parse(run_in_shell("sh", "sh -s", script))) == ("/data/kafka",)


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize(
    ("text", "directories"),
    [
        pytest.param("log.dirs=/a,\\\n    /b\n", ("/a", "/b"), id="continued"),
        pytest.param("log.dirs=\\\n\t/a\\\n\t/b", ("/a/b",), id="continued within a path"),
        pytest.param("log.dirs=/a,\\\n\n/b", ("/a",), id="continued by an empty line"),
        pytest.param("#log.dirs=/a,\\\n! /b\\\nlog.dirs=/c", ("/c",), id="after comments"),
        pytest.param("key=value\\\\\nlog.dirs=/a", ("/a",), id="after an escaped backslash"),
        pytest.param("log.dirs=/a\nkey=\\\n#\\\nlog.dirs=/b", ("/a",), id="in another value"),
        pytest.param("log.dirs=/a\\ b,/\\u0063", ("/a b", "/c"), id="escapes"),
        pytest.param("log.dirs=/a\\nend", (), id="control character"),
    ],
)
def test_log_directories_are_read_as_java_reads_them(text, directories, line_end):
    response = read_settings(text.replace("\n", line_end))
    assert facts.data_dirs(facts.parse(response)) == directories


def test_escaped_and_continued_listeners_are_read():
    response = read_settings("listeners=PLAINTEXT\\://\\:9092,\\\n  SSL://127.0.0.1:9093")
    assert facts.node_settings(facts.parse(response)).listeners == (("", 9092), ("127.0.0.1", 9093))


def test_arguments_are_neither_continued_nor_unescaped():
    response = read_settings("log.dirs=/a,\\", ["log.dirs=/b\\t\\", "--override=node.id=4"])
    settings = facts.node_settings(facts.parse(response))
    assert settings == facts.NodeSettings(node_id=4, log_dirs=("/b\\t\\",))


@pytest.mark.parametrize(
    "name",
    [
        "ssl.key.password=",
        "ssl.key.password: ",
        "ssl.key.password ",
        "ssl.key.password\t= ",
        "# ssl.key.password=",
        "!ssl.key.password=",
        "listener.name.SASL_SSL.scram-sha-512.sasl.jaas.config=",
        "plugin.secret:",
    ],
)
def test_password_after_a_stray_backslash_stays_on_the_host(name):
    response = read_settings(f"log.dirs=/a,\\\n{name}hunter2")

    assert "hunter2" not in response
    assert facts.has_unknown_data_dirs(facts.parse(response))


@pytest.mark.parametrize("part", ["a\\\n", "#\\\n", "\\\\\\\\"])
def test_log_directory_is_found_after_a_huge_continued_line(part):
    response = read_settings(part * 70_000 + "\nlog.dirs=/a")
    assert facts.data_dirs(facts.parse(response)) == ("/a",)
