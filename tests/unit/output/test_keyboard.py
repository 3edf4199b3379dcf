"""Key presses are read from a real terminal with job control, and its mode is always restored."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from kafka_rolling_restart.output.terminal.keyboard import HUNG_UP
from tests.support.local.job_control import START, Shell

# This program prints each key. On x it exits, on r it releases the terminal to read a line, and
# on k it kills itself with SIGKILL.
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


EXIT_KEY = "x"
READ_LINE_KEY = "r"
KILL_KEY = "k"


@pytest.fixture
def shell() -> Iterator[Shell]:
    """Run the program in the foreground."""
    bash = Shell(PROGRAM)
    try:
        bash.type(f"{START}\n")
        bash.wait_for("ready")
        bash.wait_until(lambda: not bash.reads_lines)
        yield bash
    finally:
        bash.close()


def test_key_is_read_without_enter_and_is_not_echoed(shell: Shell) -> None:
    """The program in the shell prints "heard <KEY>" for each key, and "over" when it exits."""
    shell.type("p")
    assert shell.wait_for("heard <p>").strip() == ""  # no echo precedes the program's output

    shell.type(EXIT_KEY)
    shell.wait_for("over")
    shell.require_lines()  # line mode and echo are on again


def test_repeated_pending_key_is_handled_once(shell: Shell) -> None:
    """Two presses of p arrive together, so they are handled as one press.

    The program in the shell prints "heard <KEY>" for each handled key, and "over" when it exits.
    """
    shell.type(f"pp{EXIT_KEY}")
    assert shell.wait_for("over").count("<p>") == 1


def test_ctrl_s_does_not_freeze_the_output(shell: Shell) -> None:
    """Ctrl-S normally freezes a terminal's output. The program must still report the next key."""
    shell.type("\x13p")  # Ctrl-S
    shell.wait_for("heard <p>")


@pytest.mark.parametrize(
    "ignored_input",
    [
        "\x1b[Mqq",  # a click at column 81, if another program left mouse reporting on
        "kafka-rolling-restart -c payments\n",  # the second of two lines that were pasted
    ],
)
def test_mouse_and_pasted_input_are_ignored_and_keys_ignore_case(
    shell: Shell, ignored_input: str
) -> None:
    """The program prints "heard <KEY>" for each key. The first such line must be for p."""

    def press_p_and_check() -> bool:
        shell.type("P")
        return shell.shows("heard <")

    shell.type(ignored_input)
    # A key that is read together with the ignored input is also ignored, so keep pressing it.
    shell.wait_until(press_p_and_check)

    assert shell.wait_for(">").strip() == "heard <p"


def test_line_mode_is_restored_while_the_terminal_is_released(shell: Shell) -> None:
    """The program suspends its key handling to read a whole line, as a prompt does.

    The terminal echoes that line. Afterwards, single keys are read without Enter again.
    """
    shell.type(READ_LINE_KEY)
    shell.wait_for("line?")
    shell.type("yes\n")
    assert "yes" in shell.wait_for("read <yes>")  # the terminal echoed the line

    shell.type("p")
    shell.wait_for("heard <p>")


def test_a_run_in_the_background_leaves_the_terminal_alone(shell: Shell) -> None:
    """The program is suspended, continued in the background, and brought to the foreground.

    Until it is back, the terminal must stay line-buffered with echo, which `require_lines` asserts.
    """
    shell.type("\x1a")  # Ctrl-Z
    shell.wait_for("$ ")
    shell.require_lines()
    shell.type("bg\n")
    shell.wait_for("background")
    time.sleep(0.1)  # long enough for the program to poll the terminal
    shell.require_lines()
    # Touching the terminal from the background would have stopped the job.
    shell.type("jobs\n")
    assert "Stopped" not in shell.wait_for("Running")

    # In the foreground, the program reads single keys again until it exits.
    shell.type("fg\n")
    shell.wait_for("foreground")
    shell.wait_until(lambda: not shell.reads_lines)
    shell.type(EXIT_KEY)
    shell.wait_for("over")
    shell.require_lines()


def test_shell_restores_the_terminal_after_the_run_is_killed(shell: Shell) -> None:
    """`require_lines` asserts that the terminal is in its normal mode: line-buffered, with echo."""
    shell.type(KILL_KEY)
    shell.wait_for("Killed")
    shell.wait_for("$ ")
    shell.require_lines()


KEY_RECORDING_PROGRAM = """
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
    """The terminal closes under a program that survives, because the shell has disowned it.

    The program writes the first key that it receives to FILE. That must be the pseudo-key
    `HUNG_UP`.
    """
    key_file = tmp_path / "heard"
    shell = Shell(f"FILE = {str(key_file)!r}{KEY_RECORDING_PROGRAM}")
    shell.type(f"{START} & disown\n")
    shell.wait_for("ready\r\n")  # a hangup in mid-line would make the program's print fail
    shell.hang_up()
    shell.wait_until(lambda: key_file.exists() and bool(key_file.read_text()))

    assert key_file.read_text() == HUNG_UP
