"""The HTML report: what it shows, that it stays small, and that it has no active content."""

import threading
from dataclasses import replace
from pathlib import Path

import pytest

from kafka_rolling_restart.errors import ExitStatus
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.progress import Progress, Record, State, Step
from kafka_rolling_restart.output.items import Level
from kafka_rolling_restart.output.live_file import LiveFile
from kafka_rolling_restart.output.page import MAX_EVENTS, Axis, PageFile, curve, spans
from kafka_rolling_restart.output.report import Report
from tests.support.fakes.common import CapturedOutput, no_warning
from tests.support.readers.html_report import read, text_of
from tests.support.samples.html_reports import SAMPLE_RUNS, ZERO, ScriptedRun, sample_run

NODE = Broker(1, "kafka1")


def test_html_report_is_well_formed_without_scripts_or_external_links() -> None:
    for name in SAMPLE_RUNS.keys() - {"large"}:
        page = SAMPLE_RUNS[name]().page
        assert read(page).elements, name
        assert "url(" not in page, name
        assert "@import" not in page, name
        assert all(character.isprintable() or character == "\n" for character in page), name

        # Only the report of an active run reloads itself.
        is_running = "Written at" in page and "reloads itself" in page
        refresh_tag = ("meta", {"http-equiv": "refresh", "content": "5"})
        assert (refresh_tag in read(page).elements) is is_running, name
        assert ("refresh" in page) is is_running, name


def test_markup_in_messages_is_escaped_and_truncated() -> None:
    """The "hostile" run logs the markup below, and a message of a million characters.

    `text_of` drops real tags, so the markup appears in its result only if it was escaped.
    """
    page = SAMPLE_RUNS["hostile"]().page
    assert "<script>alert(1)</script>\"'><img src=x onerror=alert(2)>" in text_of(page)
    assert len(page) < 60_000


def test_html_report_contains_no_secret() -> None:
    run = ScriptedRun(brokers=1)
    run.roll()
    secret = "password=hunter2 --token hunter2 https://me:hunter2@proxy/"
    run.say(secret, level=Level.WARNING)
    run.mark(ids=[1], problem=secret)
    run.end(4, secret, "interrupted", f"start --password hunter2 # {secret}")

    assert "hunter2" not in run.page
    assert "password=***" in run.page


def test_down_broker_is_the_headline_while_the_run_continues() -> None:
    run = ScriptedRun(brokers=1)
    run.mark(ids=[1], state=State.DOWN)
    assert "<h1>A broker may be DOWN</h1>" in run.page


def test_outcome_is_the_headline_with_the_next_command() -> None:
    """In the "down" run, broker 3 of 6 does not come back, and the run ends after 8 min 34 s."""
    run = SAMPLE_RUNS["down"]()
    run.now += 3600  # time after the end of the run does not add to its duration
    text = text_of(run.page)

    assert "A broker may be DOWN broker 3 (kafka3.example.com) is DOWN" in text
    assert "Run next: ssh kafka3.example.com 'sudo -n service kafka start'" in text
    assert "2 of 6 restarted, 8 min 34 s in all" in text


def test_every_exit_code_has_a_headline() -> None:
    sigterm_exit_code = 143
    for exit_code in (*ExitStatus, sigterm_exit_code):
        run = ScriptedRun(brokers=1)
        run.end(exit_code, "a sentence", "dry-run-passed" if exit_code == 0 else "x")
        assert "<h1>" in run.page
    assert "<h1>Interrupted by a signal</h1>" in run.page  # the last run ended with SIGTERM


def test_html_report_shows_the_plan_versions_and_resume_command() -> None:
    """All values come from the "running" sample, which has restarted brokers 1 to 4 of 6."""
    text = text_of(SAMPLE_RUNS["running"]().page)

    assert "cluster main/us-east: KRaft, 3 controllers" in text
    assert "Plan # id host" in text
    assert "kafka-rolling-restart 1.0, Python 3.11.7" in text
    assert "registry KRaft, at kafka1:9092 and 2 more metrics jolokia run by kafka-ops" in text
    assert "to restart the remaining brokers kafka-rolling-restart -t main --broker-ids 5,6" in text


def test_html_report_lists_every_kafka_version_and_formats_commands_as_code() -> None:
    run = ScriptedRun(brokers=1)
    run.wait(under_replicated=0)
    run.release = "4.1"  # the roll upgrades Kafka from the sample's default, 3.9
    run.wait(under_replicated=0)
    run.say("stop with `service <x> stop`, an odd ` stays")
    run.say("stop with `service <x> stop` first")

    assert "versions Kafka 3.9 and 4.1, kafka-rolling-restart" in text_of(run.page)
    assert "stop with <code>service &lt;x&gt; stop</code> first" in run.page
    assert "an odd ` stays" in run.page


def test_warnings_are_kept_when_old_events_are_dropped() -> None:
    run = ScriptedRun(brokers=1)
    run.roll()
    run.say("look at this", level=Level.WARNING, code="no-metrics")
    for number in range(2 * MAX_EVENTS):
        run.say(f"event {number}")
    text = text_of(run.page)

    assert "warning: look at this [no-metrics]" in text
    assert f"event {2 * MAX_EVENTS - 1}" in text
    assert "event 0 " not in text
    assert "older events without a warning" in text


def test_curve_has_a_gap_where_the_count_is_unknown() -> None:
    points = [(0, 0), (10, 4), (20, None), (30, 2), (40, 0)]  # (time, count)
    segments = curve(points, Axis(begin=0, end=40), highest=4)
    # The coordinates are percentages, measured from the top left corner.
    assert segments == [[(0.0, 100.0), (25.0, 0.0)], [(75.0, 50.0), (100.0, 100.0)]]


STOPPED_RECORD = Record(NODE, State.RESTARTING, stopped_at=10.0)
RESTARTED_RECORD = replace(STOPPED_RECORD, state=State.RESTARTED, gone_at=14.0, back_at=30.0)


@pytest.mark.parametrize(
    ("record", "expected_phases"),
    [
        (Record(NODE), ""),
        (STOPPED_RECORD, "p-stopping 10-99"),
        (replace(STOPPED_RECORD, state=State.PENDING), "p-stopping 10-10"),  # it never stopped
        (replace(STOPPED_RECORD, gone_at=14.0), "p-stopping 10-14, p-gone 14-99"),
        (
            replace(RESTARTED_RECORD, healthy_at=40.0, recovered_at=60.0),
            "p-stopping 10-14, p-gone 14-16, p-starting 16-30, p-back 30-40, p-checked 40-60",
        ),
    ],
)
def test_each_phase_lasts_until_the_next_one(record: Record, expected_phases: str) -> None:
    """Each expected phase is written as "name start-end", in seconds.

    An unfinished phase lasts until now (99 s). Both sample brokers were stopped at 10 s. The broker
    of `RESTARTED_RECORD` was gone at 14 s, was started at 16 s, and was back at 30 s.
    """
    start_at = 16.0 if record.back_at else None
    phase_spans = spans(record, start_at, now=99.0)
    assert (
        ", ".join(f"{phase} {start_s:g}-{end_s:g}" for phase, start_s, end_s in phase_spans)
        == expected_phases
    )


@pytest.mark.parametrize(
    ("duration_s", "expected_label"), [(60, "04:00:12"), (600_000, "18 Dec 07:46")]
)
def test_time_axis_shows_wall_clock_time_and_the_date_for_long_runs(
    duration_s: int, expected_label: str
) -> None:
    """The sample run begins on 17 Dec at 04:00:02. The first tick is at a sixth of its duration."""
    position_percent, label = next(Axis(ZERO, ZERO + duration_s).ticks(sample_run().wall))
    assert position_percent == 16.67
    assert label == expected_label


def open_html_report(path: Path) -> PageFile:
    file = PageFile(str(path), sample_run(), no_warning)
    file.now = lambda: ZERO
    file.open()
    return file


def test_html_report_is_complete_in_quiet_mode(tmp_path: Path) -> None:
    path = tmp_path / "roll.html"
    report = Report(CapturedOutput(), quiet=True)
    report.subscribers.append(open_html_report(path))
    assert "<h1>Preparing, 0 s</h1>" in path.read_text()

    report.say("stop with service kafka stop")
    report.progress(Progress(now=ZERO + 1, began=ZERO, records=(Record(NODE),), step=Step.WAITING))
    report.warn("something is odd", code="no-metrics")
    report.end(Outcome(status=0, message="all is well", code="done"))
    text = text_of(path.read_text())
    for expected_text in ("stop with service kafka stop", "something is odd", "Done all is well"):
        assert expected_text in text
    assert "refresh" not in path.read_text()


def test_run_identity_cannot_close_its_html_comment() -> None:
    """The HTML report names its run in JSON inside an HTML comment. `mark` returns that text.

    The user name contains "-->", which would end the comment, so these characters must be escaped.
    """
    holder = {"user": "--><script>", "host": "h", "pid": 1}
    line = PageFile(given="x", run=sample_run(holder=holder), warn=no_warning).mark()

    assert "--" not in line.partition("{")[2]
    assert "<" not in line
    assert ">" not in line


class WriteCountingFile(LiveFile):
    """A file that counts how often it was written."""

    option = "--x"
    min_pause_s = 0.3

    def __init__(self, path: Path, max_age_s: float | None) -> None:
        super().__init__(str(path), sample_run(), no_warning)
        self.max_age_s = max_age_s
        self.write_count = 0
        self.written = threading.Semaphore(0)

    def follow(self, item: object) -> bool:
        return super().follow(item) or item == "news"

    def text(self) -> str:
        self.write_count += 1
        self.written.release()
        return str(self.write_count)


def test_file_is_refreshed_when_idle(tmp_path: Path) -> None:
    file = WriteCountingFile(tmp_path / "y", max_age_s=0.01)
    file.open()
    assert all(file.written.acquire(timeout=60) for _ in range(4))  # waits for four writes

    # End the run, or the file would keep being written during all later tests.
    file.put(Outcome(status=0, message="all is well"))


def test_writes_are_rate_limited_when_busy(tmp_path: Path) -> None:
    file = WriteCountingFile(tmp_path / "x", max_age_s=None)
    file.open()
    for _ in range(50):
        file.put("news")
        file.flush()
    assert file.write_count <= 25  # at most half of the 50 updates caused a write

    # Each write stores its own number, so the file must end up with the number of the last one.
    file.put(Outcome(status=0, message="all is well"))
    file.flush()
    assert (tmp_path / "x").read_text() == str(file.write_count)
