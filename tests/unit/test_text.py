"""What comes from outside, on its way to a terminal, a log and the report."""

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

HOSTILE = "`hook --token hunter2` \x1b[2J\x1b]52;c;aGk=\x07\x9b1m\rall healthy\n\u202edlrow\u2028"
HOST = Broker(1, f"n1{HOSTILE}", f"a{HOSTILE}")
RECORDS = tuple(
    Record(HOST, state, problem=HOSTILE, start_by_hand=f"ssh n1 {HOSTILE}", stopped_at=1001.0)
    for state in State
)
PROGRESS = Progress(
    1000.0,
    1000.0,
    RECORDS,
    brokers=(HOST,),
    detail=HOSTILE,
    health=Health.UNHEALTHY,
    reasons=(Reason("a", f"no metrics of broker 1: {HOSTILE}"),),
    count=3,
)


def is_harmless(text: str) -> bool:
    return all(line.isprintable() for line in text.split("\n")) and "\nall healthy" not in text


@given(st.text())
def test_any_text_is_sanitised_to_one_printable_line(text: str) -> None:
    assert printable(one_line(text)).isprintable() and len(printable(text)) == len(text)


def test_printable_text_is_unchanged_and_long_text_is_truncated() -> None:
    assert printable("größe: 3 äpfel, 日本") == "größe: 3 äpfel, 日本"
    assert shorten("x" * 1000, 10) == "x" * (10 - len(CUT)) + CUT


# all ways to a terminal or a log
TELL: dict[str, Callable[[Report], None]] = {
    "news": lambda report: report.say(HOSTILE, HOSTILE),
    "a step": lambda report: report.step(HOSTILE),
    "a detail": lambda report: report.detail(HOSTILE, HOSTILE),
    "a warning": lambda report: report.warn(HOSTILE, code="no-metrics"),
    "logging": lambda report: Bridge(report).handle(
        logging.LogRecord(HOSTILE, logging.DEBUG, "file", 1, HOSTILE, (), None)
    ),
    "the plan": lambda report: report.plan([PlanRow("1", HOST, HOSTILE, HOSTILE, HOSTILE)]),
    "the summary": lambda report: report.summary(PROGRESS, FinalState(), HOSTILE),
    "a question": lambda report: report.ask(HOSTILE),
    "a signal": lambda report: report.signal(HOSTILE),
    "keys": lambda report: report.show_keys(Keys(HOSTILE)),
    "a traceback": lambda report: report.traceback(ValueError(HOSTILE)),
    "the last lines": lambda report: report.end(Outcome(5, HOSTILE, commands=(HOSTILE,))),
    **{
        f"the live view: {step.value}": lambda report, step=step: report.progress(
            replace(PROGRESS, step=step, nodes=(replace(HOST, id=2),))
        )
        for step in Step
    },
}
# commands to run, and prompts, which have no text from an option or a host
UNMASKED = ("the summary", "the last lines", "a question")
# what the live view itself sends: colours, and the way back to the beginning of its area
OURS = re.compile(r"\x1b\[(?:[\d;]*m|\d+A|K|J)|\r(?=\x1b|\n)")


@pytest.mark.parametrize("way", TELL)
def test_control_characters_in_host_output_are_removed(
    way: str, capfd: pytest.CaptureFixture[str]
) -> None:
    plain = Report(Writer(PlainScreen()), verbose=2)
    TELL[way](plain)
    plain.close()
    shown = capfd.readouterr()
    assert is_harmless(shown.out + shown.err)
    may_show_secret = way in UNMASKED
    assert may_show_secret or "hunter2" not in shown.out + shown.err
    for columns in (30, 80):
        with terminal(columns=columns, has_signs=True) as seen:
            seen.show(STOPPING)
            live = Report(Writer(seen.screen), verbose=2)
            TELL[way](live)
            live.progress(replace(PROGRESS, step=Step.ENDED))
            live.flush()
            assert seen.lines is not None
            shown_live = OURS.sub("", seen.raw.decode())
            assert all(line.isprintable() for line in shown_live.split("\n"))
            assert may_show_secret or "hunter2" not in shown_live


def test_control_characters_in_arguments_are_removed(capsys: pytest.CaptureFixture[str]) -> None:
    for option in ("--explain", "--max-unavailable", "--order"):
        with pytest.raises(SystemExit):
            parse([option, HOSTILE])
        said = capsys.readouterr().err
        assert "[2J" in said and is_harmless(said)


def failing(text: str) -> Exception:
    try:
        text.encode()
    except UnicodeEncodeError as error:
        return error
    raise AssertionError(text)


def test_password_in_an_exception_is_not_shown() -> None:
    error = failing("hunter2\udcff")
    assert "hunter2" in repr(error)  # so that is never shown
    assert "hunter2" not in describe(error) and "hunter2" not in describe_all(error)
    assert describe(RuntimeError("password=hunter2")) == "RuntimeError: password=***"
    assert describe(RuntimeError()) == "RuntimeError"


def test_traceback_includes_locations_and_causes() -> None:
    writer = CapturedOutput()
    try:
        try:
            failing("plain")
        except AssertionError as error:
            raise ValueError("boom") from error
    except ValueError as error:
        Report(writer).traceback(error)
    told = "".join(writer.errors)
    assert told.count("test_text.py") >= 3
    assert "ValueError: boom" in told.partition("AssertionError: plain")[2]


DEFECT = """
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
    done = subprocess.run(
        [sys.executable, "-c", DEFECT], capture_output=True, text=True, timeout=30
    )
    assert done.returncode == 1 and is_harmless(done.stderr)
    assert done.stderr.splitlines().count("RuntimeError: ?[2Jpassword=***") == 2


def test_a_secret_is_masked_in_a_command_that_was_quoted_again() -> None:
    for command in "hook --token 'open sesame' && true", "hook password='open sesame' && true":
        shown = masked(shlex.join(["sh", "-c", command]))
        assert "sesame" not in shown and shown.endswith(" && true'")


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
    shown = masked_message(message.format("me:hunter2"))
    assert shown == masked_message(shown) == message.format("***")


LISTENERS = {
    "listener.security.protocol.map": "INTERNAL:SSL,OAUTH:SASL_SSL,TOKEN:SASL_PLAINTEXT",
    "advertised.listeners": "OAUTH://kafka-auth:9093,TOKEN://:9094",
}


def test_kafkas_settings_pass_the_mask_unchanged() -> None:
    values = {name: synonyms[0][1] for name, synonyms in recorded_configs.broker_settings().items()}
    for name, value in (values | LISTENERS).items():
        texts = [f"prod-auth: change on broker 1: {name}: (not set) -> {value or '(hidden)'}"]
        if value:
            command = f"kafka-configs.sh --add-config {shlex.quote(f'{name}=[{value}]')}"
            texts += [command, f"To change that: `{command}`"]
            assert masked(command) == command and not has_secret(command)
        assert list(map(masked_message, texts)) == texts


def test_webhook_path_is_masked_but_kafkas_client_auth_is_not() -> None:
    assert (
        masked("curl https://hooks.slack.com/services/T/B/X") == "curl https://hooks.slack.com/***"
    )
    assert masked("ssl.client.auth=required") == "ssl.client.auth=required"
