"""What somebody sees who presses Ctrl-C while a broker is stopped, wherever the output goes."""

import pytest

from tests.support.local.job_control import START, Shell

STOPPED = """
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
    for _ in range(1200):  # a signal that comes right before a sleep is handled behind it
        time.sleep(0.05)
"""


@pytest.mark.parametrize("where", ["quiet", "> /dev/null 2>&1", "> /dev/full 2>&1", "2>&1 | cat"])
def test_ctrl_c_is_acknowledged_on_the_terminal(where: str) -> None:
    shell = Shell(STOPPED)
    shell.type(f"{START} {where}\n")
    shell.wait_for("stopped")
    shell.type("\x03")
    shell.wait_for("A second signal aborts the run immediately")
    shell.close()
