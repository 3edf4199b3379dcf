"""The script that answers all questions on a host, and the parser of its answers."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from kafka_rolling_restart.hosts import facts as look
from kafka_rolling_restart.hosts.ssh.client import BEGIN, _own_lines
from tests.support.local.query_script import run_in_shell, run_query


def test_shellcheck_finds_nothing_in_the_scripts() -> None:
    scripts = Path(look.__file__).parent.rglob("*.sh")
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    program = str(shutil.which("shellcheck", path=path))
    checks = [program, "--exclude=SC2154", *scripts]  # what stands before the script says it
    done = subprocess.run(checks, capture_output=True, text=True, check=False)
    assert done.stdout == ""


def test_incomplete_response_is_discarded() -> None:
    assert look.parse("boot 1\nunit a b\nend\nlater") == [("boot", "1"), ("unit", "a b")]
    assert look.parse("boot 1\nunit the end") == []


def test_text_argument_reaches_the_host_unchanged() -> None:
    for text in ("kafka.Kafka", "a'b\"c\\d\n!$`%s é", "\\9"):
        assert run_query("sh", "say", "text", text) == f"text {text}\nend\n"


def test_program_that_reads_stdin_does_not_consume_the_script() -> None:
    assert run_query("sh", "cat") == "end\n"


def test_missing_service_is_detected_only_with_debians_service_script(tmp_path: Path) -> None:
    program = tmp_path / "service"
    for text, is_missing in (
        ("run_via_sysvinit", not Path("/run/systemd/system").is_dir()),
        ("", 0),
    ):
        program.write_text(text)
        program.chmod(0o755)
        said = run_query("sh", "unit", "no-such-service", path=str(tmp_path))
        assert ("\nservice missing\n" in said) == is_missing


def test_only_a_line_feed_starts_a_new_key() -> None:
    for separator in "\r\x0b\x0c\x1c\x85\u2028":
        assert [key for key, _ in look.parse(f"log a{separator}owner 0\nend")] == ["log"]


def test_carriage_return_in_ssh_output_does_not_start_a_line() -> None:
    received = f"noise\r\n{BEGIN}\r\nlog 10%\rowner 0\r\nend\r\n".encode()
    assert look.parse(_own_lines(received)) == [("log", "10%\rowner 0")]


@pytest.mark.parametrize("separator", ["=", " ", "\t", " = ", ":"])
def test_log_directory_is_read_with_every_separator(separator: str) -> None:
    script = f"{look.SCRIPT}\ntext='log.dirs{separator}/data/kafka'\nanswer say_set_lines\n"
    assert look.data_dirs(look.parse(run_in_shell("sh", "sh -s", script))) == ("/data/kafka",)
