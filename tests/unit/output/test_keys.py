"""What the keys do, and what is said of them."""

import os

import pytest

from kafka_rolling_restart.model.progress import Progress, Step
from kafka_rolling_restart.output.items import Keys, PlainScreen
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.terminal.keyboard import HUNG_UP, Keyboard, listen
from tests.support.fakes.common import CapturedOutput
from tests.support.local.terminal import terminal


class Desk(CapturedOutput):
    """Somebody who presses keys, and what they are told of them."""

    def __init__(self) -> None:
        super().__init__()
        self.keys = Keys("")
        self.ends = 0
        self.report = Report(self)
        nobody = os.open(os.devnull, os.O_RDONLY)  # types there, as it is no terminal
        self.report.keyboard = self.keyboard = Keyboard(self.report, self.end, nobody)

    def put(self, item: object) -> None:
        if isinstance(item, Keys):
            self.keys = item
        super().put(item)

    def end(self) -> None:
        self.ends += 1


@pytest.fixture
def desk() -> Desk:
    return Desk()


def test_p_pauses_and_resumes_the_run(desk: Desk) -> None:
    assert desk.keys.text.startswith("p pause before the next stop") and len(desk.keys.text) < 80
    for is_held, text in ((True, "p continue"), (False, "p pause")):
        desk.keyboard.press("p")
        assert desk.report.is_held() is desk.keys.is_paused is is_held
        assert desk.keys.text.startswith(text)
    for key in "xP\n\x04":  # others do nothing
        desk.keyboard.press(key)
    assert not desk.report.is_held() and desk.ends == 0


def test_q_requests_the_end(desk: Desk) -> None:
    desk.keyboard.press("q")
    assert desk.ends == 1 and "the run is ending" in desk.keys.text


def test_paused_run_stops_when_the_terminal_hangs_up(desk: Desk) -> None:
    desk.keyboard.press(HUNG_UP)
    assert desk.ends == 0  # it goes on without a terminal
    desk.keyboard.press("p")
    desk.keyboard.press(HUNG_UP)
    assert desk.ends == 1


def test_d_shows_details_and_hides_them_again(desk: Desk) -> None:
    for is_shown in (True, False):
        desk.keyboard.press("d")
        desk.report.detail("healthy check 1/12")
        assert desk.keys.with_details is is_shown
        assert ("healthy check" in str(desk.lines[-1:])) is is_shown
        desk.lines.clear()


def test_keys_are_ignored_without_a_terminal_and_without_a_live_view() -> None:
    nobody = os.open(os.devnull, os.O_RDONLY)
    with terminal() as seen:
        for view, source, are_heard in (
            (seen.screen, seen.slave, True),
            (seen.screen, nobody, False),
            (PlainScreen(), seen.slave, False),
        ):
            report = Report(CapturedOutput())
            listen(report, view, lambda: None, source)
            assert (report.keyboard is not None) is are_heard
    os.close(nobody)


def test_a_run_that_has_ended_reads_no_keys(desk: Desk) -> None:
    for step, is_open in ((Step.WAITING, True), (Step.ENDED, False)):
        desk.report.progress(Progress(0, 0, step=step))
        assert desk.keyboard._is_open is is_open
