"""Ctrl-C while a broker is stopped is acknowledged on the terminal, wherever the output goes."""

import pytest

from tests.support.local.job_control import START, Shell

CTRL_C = "\x03"
CRITICAL_SECTION_SCRIPT = """
import sys, time
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.output.items import PlainScreen
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.writer import Writer
from kafka_rolling_restart.signals import Signals

report = Report(Writer(PlainScreen()), quiet="quiet" in sys.argv)
signals = Signals(report.signal, Clock())
signals.listen()
with signals.deferred():
    open("/dev/tty", "w").write("stopped")
    # Sleep in short steps: a signal that arrives just before a sleep is handled only after it.
    for _ in range(1200):
        time.sleep(0.05)
"""


@pytest.mark.parametrize(
    "output_mode", ["quiet", "> /dev/null 2>&1", "> /dev/full 2>&1", "2>&1 | cat"]
)
def test_ctrl_c_is_acknowledged_on_the_terminal(output_mode: str) -> None:
    """The script prints "stopped" once it defers signals, as a run does while a broker is down."""
    shell = Shell(CRITICAL_SECTION_SCRIPT)
    shell.type(f"{START} {output_mode}\n")
    shell.wait_for("stopped")
    shell.type(CTRL_C)
    shell.wait_for("A second signal aborts the run immediately")
    shell.close()
