"""Untrusted text is sanitised and secrets are masked before they reach any output."""

import logging
import re
import shlex
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.fate import FinalState, Outcome
from kafka_rolling_restart.model.progress import Progress, Record, State, Step
from kafka_rolling_restart.model.verdict import Health, Reason
from kafka_rolling_restart.output.items import Keys, PlainScreen
from kafka_rolling_restart.output.logs import Bridge
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.tables import PlanRow
from kafka_rolling_restart.output.writer import Writer
from kafka_rolling_restart.text import (
    CUT,
    command_on_one_line,
    describe,
    describe_all,
    has_secret,
    masked,
    masked_message,
    one_line,
    printable,
    shorten,
)
from tests.support.fakes.common import CapturedOutput
from tests.support.local.terminal import terminal
from tests.support.samples import recorded_configs
from tests.support.samples.progress import STOPPING

UNSAFE_TEXT = (
    "`hook --token hunter2` \x1b[2J\x1b]52;c;aGk=\x07\x9b1m\rall healthy\n\u202edlrow\u2028"
)
UNSAFE_BROKER = Broker(1, f"n1{UNSAFE_TEXT}", f"a{UNSAFE_TEXT}")
RECORDS = tuple(
    Record(
        UNSAFE_BROKER,
        state,
        problem=UNSAFE_TEXT,
        start_by_hand=f"ssh n1 {UNSAFE_TEXT}",
        stopped_at=1001.0,
    )
    for state in State
)
PROGRESS = Progress(
    now=1000.0,
    began=1000.0,
    records=RECORDS,
    brokers=(UNSAFE_BROKER,),
    detail=UNSAFE_TEXT,
    health=Health.UNHEALTHY,
    reasons=(Reason("a", f"no metrics of broker 1: {UNSAFE_TEXT}"),),
    count=3,
)


def is_sanitised(text: str) -> bool:
    return all(line.isprintable() for line in text.split("\n")) and "\nall healthy" not in text


@given(st.text())
def test_any_text_is_sanitised_to_one_printable_line(text: str) -> None:
    assert printable(one_line(text)).isprintable()
    assert len(printable(text)) == len(text)


def test_printable_text_is_unchanged_and_long_text_is_truncated() -> None:
    assert printable("größe: 3 äpfel, 日本") == "größe: 3 äpfel, 日本"
    assert shorten("x" * 1000, most=10) == "x" * (10 - len(CUT)) + CUT


# Every method through which text can reach a terminal or a log.
OUTPUT_METHODS: dict[str, Callable[[Report], None]] = {
    "news": lambda report: report.say(UNSAFE_TEXT, UNSAFE_TEXT),
    "a step": lambda report: report.step(UNSAFE_TEXT),
    "a detail": lambda report: report.detail(UNSAFE_TEXT, UNSAFE_TEXT),
    "a warning": lambda report: report.warn(UNSAFE_TEXT, code="no-metrics"),
    "logging": lambda report: Bridge(report).handle(
        logging.LogRecord(UNSAFE_TEXT, logging.DEBUG, "file", 1, UNSAFE_TEXT, (), None)
    ),
    "the plan": lambda report: report.plan(
        [PlanRow("1", UNSAFE_BROKER, UNSAFE_TEXT, UNSAFE_TEXT, UNSAFE_TEXT)]
    ),
    "the summary": lambda report: report.summary(PROGRESS, FinalState(), UNSAFE_TEXT),
    "a question": lambda report: report.ask(UNSAFE_TEXT),
    "a signal": lambda report: report.signal(UNSAFE_TEXT),
    "keys": lambda report: report.show_keys(Keys(UNSAFE_TEXT)),
    "a traceback": lambda report: report.traceback(ValueError(UNSAFE_TEXT)),
    "the last lines": lambda report: report.end(
        Outcome(status=5, message=UNSAFE_TEXT, commands=(UNSAFE_TEXT,))
    ),
    **{
        f"the live view: {step.value}": lambda report, step=step: report.progress(
            replace(PROGRESS, step=step, nodes=(replace(UNSAFE_BROKER, id=2),))
        )
        for step in Step
    },
}
# Commands for the operator to run are not masked. Neither are prompts, which contain no text
# from an option or a host.
UNMASKED_METHODS = ("the summary", "the last lines", "a question")
# The escape sequences that the live view itself uses, for colours and for redrawing.
LIVE_VIEW_ESCAPES = re.compile(r"\x1b\[(?:[\d;]*m|\d+A|K|J)|\r(?=\x1b|\n)")


@pytest.mark.parametrize("method", OUTPUT_METHODS)
def test_control_characters_in_host_output_are_removed(
    method: str, capfd: pytest.CaptureFixture[str]
) -> None:
    """Each method prints text with escape sequences and the secret "hunter2"."""
    plain_report = Report(Writer(PlainScreen()), verbose=2)
    OUTPUT_METHODS[method](plain_report)
    plain_report.close()
    stdout, stderr = capfd.readouterr()
    assert is_sanitised(stdout + stderr)

    if method not in UNMASKED_METHODS:
        assert "hunter2" not in stdout + stderr


@pytest.mark.parametrize("method", OUTPUT_METHODS)
@pytest.mark.parametrize("columns", [30, 80])
def test_control_characters_in_host_output_are_removed_from_the_live_view(
    method: str, columns: int
) -> None:
    """Each method prints text with escape sequences and the secret "hunter2"."""
    with terminal(columns=columns, has_signs=True) as fake_terminal:
        fake_terminal.show(STOPPING)
        live_report = Report(Writer(fake_terminal.screen), verbose=2)
        OUTPUT_METHODS[method](live_report)
        live_report.progress(replace(PROGRESS, step=Step.ENDED))
        live_report.flush()

        assert fake_terminal.lines is not None  # reading `lines` collects the pending output
        live_output = LIVE_VIEW_ESCAPES.sub("", fake_terminal.raw.decode())
        assert all(line.isprintable() for line in live_output.split("\n"))
        if method not in UNMASKED_METHODS:
            assert "hunter2" not in live_output


@pytest.mark.parametrize("option", ["--explain", "--max-unavailable", "--order"])
def test_control_characters_in_arguments_are_removed(
    capsys: pytest.CaptureFixture[str], option: str
) -> None:
    with pytest.raises(SystemExit):
        parse([option, UNSAFE_TEXT])
    stderr = capsys.readouterr().err

    # UNSAFE_TEXT contains ESC [2J. The error quotes it, but without a raw ESC character.
    assert "[2J" in stderr
    assert is_sanitised(stderr)


def encoding_error_for(text: str) -> Exception:
    try:
        text.encode()
    except UnicodeEncodeError as error:
        return error
    raise AssertionError(text)


def test_password_in_an_exception_is_not_shown() -> None:
    error = encoding_error_for("hunter2\udcff")
    assert "hunter2" in repr(error)  # which is why the tool never prints an exception's repr
    assert "hunter2" not in describe(error)
    assert "hunter2" not in describe_all(error)
    assert describe(RuntimeError("password=hunter2")) == "RuntimeError: password=***"
    assert describe(RuntimeError()) == "RuntimeError"


def test_traceback_includes_locations_and_causes() -> None:
    writer = CapturedOutput()
    try:
        try:
            encoding_error_for("plain")  # raises AssertionError, because the text is valid
        except AssertionError as error:
            raise ValueError("boom") from error
    except ValueError as error:
        Report(writer).traceback(error)
    stderr = "".join(writer.errors)

    # The two tracebacks have three frames in this file, and the cause is printed first.
    assert stderr.count("test_text.py") >= 3
    assert "ValueError: boom" in stderr.partition("AssertionError: plain")[2]


CRASHING_SCRIPT = """
import threading
import kafka_rolling_restart.main as main, kafka_rolling_restart.__main__ as command

def fail():
    raise RuntimeError("\\x1b[2Jpassword=hunter2")

def run(argv, options):
    thread = threading.Thread(target=fail)
    thread.start()
    thread.join()
    fail()

main.main = run
command.sys.argv[1:] = ["-t", "main"]
command.run()
"""


def test_uncaught_exception_is_sanitised_in_any_thread() -> None:
    """The script raises the same error twice: in a worker thread and in the main thread.

    The error's message contains an ESC character, which becomes "?", and a password.
    """
    process = subprocess.run(
        [sys.executable, "-c", CRASHING_SCRIPT], capture_output=True, text=True, timeout=30
    )
    assert process.returncode == 1
    assert is_sanitised(process.stderr)
    assert process.stderr.splitlines().count("RuntimeError: ?[2Jpassword=***") == 2


def test_a_secret_is_masked_in_a_command_that_was_quoted_again() -> None:
    for command in "hook --token 'open sesame' && true", "hook password='open sesame' && true":
        masked_text = masked(shlex.join(["sh", "-c", command]))
        assert "sesame" not in masked_text
        assert masked_text.endswith(" && true'")


@pytest.mark.parametrize(
    "message",
    [
        "sudo rejected the password: account is locked",
        "put `NAME ALL=(kafka) NOPASSWD: /bin/sh` last in sudoers",
        "it requires Basic credentials: pass --jolokia-user",
        "Add --ask-ssh-password or --ask-sudo-password",
        "--zookeeper-auth requires --zookeeper-user: pass both",
        "kafka-auth: Connection refused by vault-token:9092",
        "ssl.key.password: missing",
        'PlainLoginModule required username="USERNAME" password="PASSWORD";',
    ],
)
def test_prose_about_secrets_is_not_masked(message: str) -> None:
    assert masked_message(message) == message


@pytest.mark.parametrize(
    "command", ["hook --token {}", "hook token: {}", "curl -u {}", "sshpass -p {}", "mysql -p{}"]
)
def test_message_keeps_its_text_around_a_masked_command(command: str) -> None:
    message = f"`{command}`: exit 1"
    masked_text = masked_message(message.format("me:hunter2"))
    # Masking a second time changes nothing.
    assert masked_text == masked_message(masked_text) == message.format("***")


LISTENERS = {
    "listener.security.protocol.map": "INTERNAL:SSL,OAUTH:SASL_SSL,TOKEN:SASL_PLAINTEXT",
    "advertised.listeners": "OAUTH://kafka-auth:9093,TOKEN://:9094",
}


def test_kafkas_settings_pass_the_mask_unchanged() -> None:
    """Many settings contain words such as "auth" or "token", but are not secrets."""
    # The first synonym of a setting holds its effective value.
    values = {name: synonyms[0][1] for name, synonyms in recorded_configs.broker_settings().items()}
    for name, value in (values | LISTENERS).items():
        texts = [f"prod-auth: change on broker 1: {name}: (not set) -> {value or '(hidden)'}"]
        if value:
            command = f"kafka-configs.sh --add-config {shlex.quote(f'{name}=[{value}]')}"
            texts += [command, f"To change that: `{command}`"]
            assert masked(command) == command
            assert not has_secret(command)
        assert list(map(masked_message, texts)) == texts


def test_webhook_path_is_masked_but_kafkas_client_auth_is_not() -> None:
    assert (
        masked("curl https://hooks.slack.com/services/T/B/X") == "curl https://hooks.slack.com/***"
    )
    assert masked("ssl.client.auth=required") == "ssl.client.auth=required"


@pytest.mark.parametrize("mask", [masked, masked_message])
@pytest.mark.parametrize(
    "command",
    [
        "service kafka start\ncurl -u admin:hunter2 http://127.0.0.1/",
        "service kafka start\r\nsshpass -p 'hunter2' true",
        "curl\t-u\tadmin:hunter2",
        "ctl --token \\\n  hunter2",
    ],
)
def test_escaped_line_end_or_tab_does_not_hide_a_secret(command, mask) -> None:
    text = mask(f"Start it: {command_on_one_line(command)}")

    assert "hunter2" not in text
    assert "***" in text
    assert text.isprintable()


def test_backticks_in_an_escaped_command_do_not_hide_a_secret() -> None:
    """The command's first backtick seems to close the one with which the message quotes it."""
    command = command_on_one_line("PASSWORD=swordfish\nsshpass -p hunter2 echo `date`")
    masked_command = command_on_one_line("PASSWORD=***\nsshpass -p *** echo `date`")

    assert masked_message(f"Run `{command}`") == f"Run `{masked_command}`"


def test_escaped_command_without_a_secret_is_unchanged() -> None:
    command = command_on_one_line("echo 'a\\nb'\n\tservice kafka start")
    assert masked(command) == command
