"""What each key does, and the key help that the live view shows."""

import os

import pytest

from kafka_rolling_restart.model.progress import Progress, Step
from kafka_rolling_restart.output.items import Keys, PlainScreen
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.terminal.keyboard import HUNG_UP, Keyboard, listen
from tests.support.fakes.common import CapturedOutput
from tests.support.local.terminal import terminal


class KeyboardHarness(CapturedOutput):
    """A keyboard that tests press directly. It records the key help and the requests to stop."""

    def __init__(self) -> None:
        super().__init__()
        self.key_help = Keys(text="")
        self.stop_requests = 0
        self.report = Report(self)
        dev_null = os.open(os.devnull, os.O_RDONLY)
        self.keyboard = Keyboard(self.report, self.request_stop, dev_null)
        self.report.keyboard = self.keyboard

    def put(self, item: object) -> None:
        if isinstance(item, Keys):
            self.key_help = item
        super().put(item)

    def request_stop(self) -> None:
        self.stop_requests += 1


@pytest.fixture
def harness() -> KeyboardHarness:
    return KeyboardHarness()


def test_p_pauses_and_resumes_the_run(harness: KeyboardHarness) -> None:
    assert harness.key_help.text.startswith("p pause before the next stop")
    assert len(harness.key_help.text) < 80

    for is_paused, text in ((True, "p continue"), (False, "p pause")):
        harness.keyboard.press("p")
        assert harness.report.is_held() is is_paused  # whether the next stop must wait
        assert harness.key_help.is_paused is is_paused
        assert harness.key_help.text.startswith(text)

    for key in "xP\n\x04":  # other keys are ignored
        harness.keyboard.press(key)
    assert not harness.report.is_held()
    assert harness.stop_requests == 0


def test_q_asks_the_run_to_stop(harness: KeyboardHarness) -> None:
    harness.keyboard.press("q")
    assert harness.stop_requests == 1
    assert "the run is ending" in harness.key_help.text


def test_paused_run_stops_when_the_terminal_hangs_up(harness: KeyboardHarness) -> None:
    harness.keyboard.press(HUNG_UP)
    assert harness.stop_requests == 0  # a run that is not paused continues without a terminal

    harness.keyboard.press("p")  # pauses the run, which nobody can resume without a terminal
    harness.keyboard.press(HUNG_UP)
    assert harness.stop_requests == 1


def test_d_shows_details_and_hides_them_again(harness: KeyboardHarness) -> None:
    for is_shown in (True, False):
        harness.keyboard.press("d")
        harness.report.detail("healthy check 1/12")
        assert harness.key_help.with_details is is_shown
        assert ("healthy check" in str(harness.lines[-1:])) is is_shown
        harness.lines.clear()


def test_keys_are_ignored_without_a_terminal_and_without_a_live_view() -> None:
    dev_null = os.open(os.devnull, os.O_RDONLY)
    with terminal() as tty:
        for view, stdin, reads_keys in (
            (tty.screen, tty.slave, True),  # a live view, with a terminal on stdin
            (tty.screen, dev_null, False),  # stdin is not a terminal
            (PlainScreen(), tty.slave, False),  # there is no live view
        ):
            report = Report(CapturedOutput())
            listen(report, view, lambda: None, stdin)
            assert (report.keyboard is not None) is reads_keys
    os.close(dev_null)


def test_a_run_that_has_ended_reads_no_keys(harness: KeyboardHarness) -> None:
    for step, is_open in ((Step.WAITING, True), (Step.ENDED, False)):
        harness.report.progress(Progress(now=0, began=0, step=step))
        assert harness.keyboard._is_open is is_open
