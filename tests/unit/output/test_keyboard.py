"""Keys at a real terminal, in a real shell with job control: what is pressed is heard, and the
terminal is always given back."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from kafka_rolling_restart.output.terminal.keyboard import HUNG_UP
from tests.support.local.job_control import START, Shell

# what is pressed is said; x ends it, r lets others read a line, and k is as kill -9
PROGRAM = """
import os, signal, sys, threading, time
from kafka_rolling_restart.output.items import PlainScreen
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.terminal.keyboard import Keyboard, is_in_foreground
from kafka_rolling_restart.output.writer import Writer

shell = os.getppid()
pressed = []
keyboard = Keyboard(Report(Writer(PlainScreen())), None)
keyboard.press = pressed.append

def stop(number, frame):
    with keyboard.released():
        signal.signal(number, signal.SIG_DFL)
        os.kill(os.getpid(), number)
        signal.signal(number, stop)

signal.signal(signal.SIGTSTP, stop)
keyboard.listen(True)
print("ready", flush=True)
was_ours = True
while os.getppid() == shell:
    time.sleep(0.01)
    if is_in_foreground(0) != was_ours:
        was_ours = not was_ours
        print("foreground" if was_ours else "background", flush=True)
    for key in pressed[:]:
        pressed.remove(key)
        print(f"heard <{key}>", flush=True)
        if key == "k":
            os.kill(os.getpid(), signal.SIGKILL)
        if key == "r":
            with keyboard.released():
                print("line?", flush=True)
                print(f"read <{sys.stdin.readline().strip()}>", flush=True)
        if key == "x":
            keyboard.listen(False)
            print("over", flush=True)
            os._exit(0)
"""


@pytest.fixture
def shell() -> Iterator[Shell]:
    """Run the program in the foreground."""
    found = Shell(PROGRAM)
    try:
        found.type(f"{START}\n")
        found.wait_for("ready")
        found.wait_until(lambda: not found.reads_lines)
        yield found
    finally:
        found.close()


def test_key_is_read_without_enter_and_is_not_echoed(shell: Shell) -> None:
    shell.type("p")
    assert shell.wait_for("heard <p>").strip() == ""
    shell.type("x")
    shell.wait_for("over")
    shell.require_lines()


def test_repeated_pending_key_is_handled_once(shell: Shell) -> None:
    shell.type("ppx")
    assert shell.wait_for("over").count("<p>") == 1


def test_ctrl_s_does_not_freeze_the_output(shell: Shell) -> None:
    shell.type("\x13p")  # Ctrl-S
    shell.wait_for("heard <p>")


@pytest.mark.parametrize(
    "typed",
    [
        "\x1b[Mqq",  # what some programs leave switched on: a click at column 81
        "kafka-rolling-restart -c payments\n",  # the second of two lines that were pasted
    ],
)
def test_mouse_and_pasted_input_are_ignored_and_keys_ignore_case(shell: Shell, typed: str) -> None:
    shell.type(typed)
    # a P that is read together with it is no key, either
    shell.wait_until(lambda: shell.type("P") or shell.shows("heard <"))
    assert shell.wait_for(">").strip() == "heard <p"


def test_line_mode_is_restored_while_the_terminal_is_released(shell: Shell) -> None:
    shell.type("r")
    shell.wait_for("line?")
    shell.type("yes\n")
    assert "yes" in shell.wait_for("read <yes>")  # it was shown
    shell.type("p")
    shell.wait_for("heard <p>")


def test_a_run_in_the_background_leaves_the_terminal_alone(shell: Shell) -> None:
    shell.type("\x1a")  # Ctrl-Z
    shell.wait_for("$ ")
    shell.require_lines()
    shell.type("bg\n")
    shell.wait_for("background")
    time.sleep(0.1)  # some looks at the terminal
    shell.require_lines()
    shell.type("jobs\n")
    assert "Stopped" not in shell.wait_for("Running")
    shell.type("fg\n")
    shell.wait_for("foreground")
    shell.wait_until(lambda: not shell.reads_lines)
    shell.type("x")
    shell.wait_for("over")
    shell.require_lines()


def test_shell_restores_the_terminal_after_the_run_is_killed(shell: Shell) -> None:
    shell.type("k")
    shell.wait_for("Killed")
    shell.wait_for("$ ")
    shell.require_lines()


LISTENING = """
import os, pathlib, time
from kafka_rolling_restart.output.items import PlainScreen
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.terminal.keyboard import Keyboard
from kafka_rolling_restart.output.writer import Writer
keyboard = Keyboard(Report(Writer(PlainScreen())), None)
keyboard.press = lambda key: (pathlib.Path(FILE).write_text(key), os._exit(0))
keyboard.listen(True)
print("ready", flush=True)
time.sleep(30)
"""


def test_terminal_hangup_is_reported_to_a_surviving_run(tmp_path: Path) -> None:
    heard = tmp_path / "heard"
    shell = Shell(f"FILE = {str(heard)!r}{LISTENING}")
    shell.type(f"{START} & disown\n")
    shell.wait_for("ready\r\n")  # all of it, or it could not be written
    shell.hang_up()
    shell.wait_until(lambda: heard.exists() and bool(heard.read_text()))
    assert heard.read_text() == HUNG_UP
