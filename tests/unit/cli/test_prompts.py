"""How prompts read the operator's reply from a terminal."""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from kafka_rolling_restart.cli.prompts import forget_typed_ahead
from tests.support.local.job_control import START, Shell

PROMPT_SCRIPT = """
from kafka_rolling_restart.cli.prompts import continue_prompt
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.output.items import PlainScreen
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.writer import Writer
from kafka_rolling_restart.settings.run import RunSettings
from kafka_rolling_restart.signals import Signals

report = Report(Writer(PlainScreen()))
Signals(report.signal, Clock()).stop_within(report.handing_over)
ask = continue_prompt(RunSettings("stop", "start"), report, check_s=0.02)
print("the answer is", ask("Go on? [y/N]"))
"""
EXPIRED_WINDOW_SCRIPT = """
from datetime import datetime
from kafka_rolling_restart.settings.run import Window
window = Window(datetime.now().astimezone(), lambda: 0.0)
""" + PROMPT_SCRIPT.replace("check_s=0.02", "window=window")
# Python delays a signal (such as Ctrl-C) that arrives just before a blocking read until the read
# returns. The prompt must therefore read only when input is ready.
DETECT_EARLY_READ_SCRIPT = f"""
import select, sys
class Stdin:
    isatty, fileno = sys.stdin.isatty, sys.stdin.fileno
    def readline(self, stdin=sys.stdin):
        return stdin.readline() if select.select([stdin], [], [], 0)[0] else "read too early"
sys.stdin = Stdin()
{PROMPT_SCRIPT}"""
PASSWORD_PROMPT_SCRIPT = PROMPT_SCRIPT.replace("continue_prompt", "password_prompt").replace(
    'ask = password_prompt(RunSettings("stop", "start"), report, check_s=0.02)',
    "ask = password_prompt(report)",
)
CTRL_Z = "\x1a"


def test_input_typed_before_the_prompt_is_discarded(tmp_path: Path) -> None:
    keyboard, terminal = os.openpty()
    with open(terminal, encoding="utf-8") as stdin:
        os.write(keyboard, b"y\n")
        forget_typed_ahead(stdin)
        os.write(keyboard, b"n\n")
        assert stdin.readline() == "n\n"
    os.close(keyboard)

    # Input that is redirected from a file is kept.
    file = tmp_path / "answers"
    file.write_text("y\n")
    with file.open(encoding="utf-8") as stdin:
        forget_typed_ahead(stdin)
        assert stdin.readline() == "y\n"


@pytest.fixture
def shell() -> Iterator[Shell]:
    prompt_shell = Shell(PROMPT_SCRIPT)
    yield prompt_shell
    prompt_shell.close()


def test_prompt_does_not_block_in_read_before_input_is_ready() -> None:
    """The operator replies after a delay. The script turns any earlier read into the answer no.

    The prompt must not read early, because a blocking read can delay the handling of Ctrl-C.
    """
    shell = Shell(DETECT_EARLY_READ_SCRIPT)
    shell.type(f"{START}\n")
    shell.wait_for("Go on? [y/N] ")
    time.sleep(0.05)  # time for the prompt to wrongly begin reading
    shell.type("y\n")
    shell.wait_for("the answer is True")
    shell.close()


@pytest.mark.parametrize(("reply", "answer"), [("y", "True"), ("", "False"), ("x", "False")])
def test_only_yes_confirms_the_prompt(shell: Shell, reply: str, answer: str) -> None:
    shell.type(f"{START}\n")
    shell.wait_for("Go on? [y/N] ")
    shell.type(f"{reply}\n")
    shell.wait_for(f"the answer is {answer}")


def test_prompt_is_visible_through_a_line_buffered_pipe(shell: Shell) -> None:
    shell.type(f"{START} | sed 's/^/seen: /'\n")
    shell.wait_for("seen: Go on? [y/N]")
    shell.type("y\n")
    shell.wait_for("the answer is True")


def test_closed_terminal_is_neither_yes_nor_no() -> None:
    """The terminal closes during the prompt, which then returns None instead of True or False.

    If SIGHUP is ignored, as under nohup, only the prompt can detect the closed terminal.
    """
    keyboard, terminal = os.openpty()
    with subprocess.Popen(
        [sys.executable, "-c", PROMPT_SCRIPT], stdin=terminal, stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout is not None
        os.close(terminal)
        assert process.stdout.readline() == "Go on? [y/N]\n"
        os.close(keyboard)
        assert "the answer is None" in process.stdout.read()


def test_prompt_gives_up_when_the_maintenance_window_ends() -> None:
    """The script's window has already ended, so the prompt returns False without a reply."""
    shell = Shell(EXPIRED_WINDOW_SCRIPT)
    shell.type(f"{START}\n")
    shell.wait_for("False")
    shell.close()


def test_prompt_is_shown_again_after_a_suspension(shell: Shell) -> None:
    shell.type(f"{START}\n")
    shell.wait_for("Go on? [y/N] ")

    shell.type(CTRL_Z)
    shell.wait_for("Stopped")
    shell.wait_for("$ ")

    shell.type("fg\n")
    shell.wait_for("Go on? [y/N] ")
    shell.type("y\n")
    shell.wait_for("the answer is True")


def test_after_a_suspension_a_password_stays_hidden() -> None:
    """The script prompts for a password, with "Go on? [y/N]" as the text of the prompt."""
    shell = Shell(PASSWORD_PROMPT_SCRIPT)
    shell.type(f"{START}\n")
    shell.wait_for("Go on? [y/N]")
    shell.wait_until_blocked()

    shell.type(CTRL_Z)
    shell.wait_for("Stopped")
    shell.wait_for("$ ")
    shell.type("fg\n")
    shell.wait_for("Go on? [y/N]")

    shell.type("hunter2")
    time.sleep(0.1)  # time for the terminal to echo the password, if echo were on
    shell.type("\n")
    assert "hunter2" not in shell.wait_for("the answer is")

    shell.close()


def test_background_run_prompts_again_in_the_foreground(shell: Shell) -> None:
    shell.type(f"{START}\n")
    shell.wait_for("Go on? [y/N] ")

    shell.type(CTRL_Z)
    shell.wait_for("Stopped")
    shell.type("bg\n")
    shell.wait_for("bring this job to the foreground (fg)")
    shell.type("jobs\n")
    assert "Stopped" not in shell.wait_for("Running")

    shell.type("fg\n")
    shell.wait_for("Go on? [y/N] ")
    shell.type("y\n")
    shell.wait_for("the answer is True")
