"""The page of --report-html: what it shows, that it stays small, and that nothing in it does
anything."""

import threading
from dataclasses import replace
from pathlib import Path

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
        assert read(page).seen and "url(" not in page and "@import" not in page, name
        assert all(one.isprintable() or one == "\n" for one in page), name
        goes_on = "Written at" in page and "reloads itself" in page
        refresh = ("meta", {"http-equiv": "refresh", "content": "5"})
        assert (refresh in read(page).seen) is goes_on is ("refresh" in page), name
    page = SAMPLE_RUNS["hostile"]().page  # its markup is shown as it is, and cut where it is long
    assert "<script>alert(1)</script>\"'><img src=x onerror=alert(2)>" in text_of(page)
    assert len(page) < 60_000


def test_html_report_contains_no_secret() -> None:
    scene = ScriptedRun(1)
    scene.roll()
    secret = "password=hunter2 --token hunter2 https://me:hunter2@proxy/"
    scene.say(secret, level=Level.WARNING)
    scene.mark([1], problem=secret)
    scene.end(4, secret, "interrupted", f"start --password hunter2 # {secret}")
    assert "hunter2" not in scene.page and "password=***" in scene.page


def test_outcome_is_the_headline_with_the_next_command() -> None:
    scene = ScriptedRun(1)
    scene.mark([1], state=State.DOWN)
    assert "<h1>A broker may be DOWN</h1>" in scene.page  # while the run goes on, too
    scene = SAMPLE_RUNS["down"]()
    scene.now += 3600  # the time of a run ends with it
    told = text_of(scene.page)
    assert "A broker may be DOWN broker 3 (kafka3.example.com) is DOWN" in told
    assert "Run next: ssh kafka3.example.com 'sudo -n service kafka start'" in told
    assert "2 of 6 restarted, 8 min 34 s in all" in told
    for status in (*ExitStatus, 143):  # each has its heading
        scene = ScriptedRun(1)
        scene.end(status, "a sentence", "dry-run-passed" if status == 0 else "x")
        assert "<h1>" in scene.page
    assert "<h1>Interrupted by a signal</h1>" in scene.page


def test_headline_after_a_lost_line_is_about_the_data() -> None:
    for status, title in ((5, "Data is at risk: act now"), (3, "Refused: no broker was touched")):
        scene = ScriptedRun(1)
        scene.end(status, "a sentence", "restart-loses-data")
        assert f"<h1>{title}</h1>" in scene.page


def test_html_report_shows_the_plan_versions_and_resume_command() -> None:
    told = text_of(SAMPLE_RUNS["running"]().page)
    assert "cluster main/us-east: KRaft, 3 controllers" in told and "Plan # id host" in told
    assert "kafka-rolling-restart 1.0, Python 3.11.7" in told
    assert "registry KRaft, at kafka1:9092 and 2 more metrics jolokia run by kafka-ops" in told
    assert "to restart the remaining brokers kafka-rolling-restart -t main --broker-ids 5,6" in told
    scene = ScriptedRun(1)
    scene.wait(0)
    scene.release = "4.1"  # a roll may be an upgrade
    scene.wait(0)
    scene.say("stop with `service <x> stop`, an odd ` stays")
    scene.say("stop with `service <x> stop` first")
    assert "versions Kafka 3.9 and 4.1, kafka-rolling-restart" in text_of(scene.page)
    assert "stop with <code>service &lt;x&gt; stop</code> first" in scene.page
    assert "an odd ` stays" in scene.page


def test_warnings_are_kept_when_old_events_are_dropped() -> None:
    scene = ScriptedRun(1)
    scene.roll()
    scene.say("look at this", level=Level.WARNING, code="no-metrics")
    for number in range(2 * MAX_EVENTS):
        scene.say(f"event {number}")
    told = text_of(scene.page)
    assert "warning: look at this [no-metrics]" in told and f"event {2 * MAX_EVENTS - 1}" in told
    assert "event 0 " not in told and "older events without a warning" in told


def test_curve_has_a_gap_where_the_count_is_unknown() -> None:
    points = [(0, 0), (10, 4), (20, None), (30, 2), (40, 0)]
    drawn = curve(points, Axis(0, 40), highest=4)
    assert drawn == [[(0.0, 100.0), (25.0, 0.0)], [(75.0, 50.0), (100.0, 100.0)]]


STOPPED = Record(NODE, State.RESTARTING, stopped_at=10.0)
BACK = replace(STOPPED, state=State.RESTARTED, gone_at=14.0, back_at=30.0)


def test_each_phase_lasts_until_the_next_one() -> None:
    for record, phases in (
        (Record(NODE), ""),
        (STOPPED, "p-stopping 10-99"),
        (replace(STOPPED, state=State.PENDING), "p-stopping 10-10"),
        (replace(STOPPED, gone_at=14.0), "p-stopping 10-14, p-gone 14-99"),
        (
            replace(BACK, healthy_at=40.0, recovered_at=60.0),
            "p-stopping 10-14, p-gone 14-16, p-starting 16-30, p-back 30-40, p-checked 40-60",
        ),
    ):
        found = spans(record, 16.0 if record.back_at else None, 99.0)
        assert ", ".join(f"{phase} {begin:g}-{end:g}" for phase, begin, end in found) == phases


def test_time_axis_shows_wall_clock_time_and_the_date_for_long_runs() -> None:
    for seconds, name in ((60, "04:00:12"), (600_000, "18 Dec 07:46")):
        share, first = next(Axis(ZERO, ZERO + seconds).ticks(sample_run().wall))
        assert (share, first) == (16.67, name)


def opened(path: Path) -> PageFile:
    file = PageFile(str(path), sample_run(), no_warning)
    file.now = lambda: ZERO
    file.open()
    return file


def test_html_report_is_complete_in_quiet_mode(tmp_path: Path) -> None:
    path = tmp_path / "roll.html"
    report = Report(CapturedOutput(), quiet=True)
    report.subscribers.append(opened(path))
    assert "<h1>Preparing, 0 s</h1>" in path.read_text()
    report.say("stop with service kafka stop")
    report.progress(Progress(ZERO + 1, ZERO, (Record(NODE),), Step.WAITING))
    report.warn("something is odd", code="no-metrics")
    report.end(Outcome(0, "all is well", "done"))
    told = text_of(path.read_text())
    for words in ("stop with service kafka stop", "something is odd", "Done all is well"):
        assert words in told
    assert "refresh" not in path.read_text()


def test_run_identity_cannot_close_its_html_comment() -> None:
    holder = {"user": "--><script>", "host": "h", "pid": 1}
    line = PageFile("x", sample_run(holder=holder), no_warning).mark()
    assert "--" not in line.partition("{")[2] and "<" not in line and ">" not in line


class Beating(LiveFile):
    """A file that tells how often it was written."""

    option, min_pause_s = "--x", 0.3

    def __init__(self, path: Path, max_age_s: float | None) -> None:
        super().__init__(str(path), sample_run(), no_warning)
        self.max_age_s = max_age_s
        self.times = 0
        self.written = threading.Semaphore(0)

    def follow(self, item: object) -> bool:
        return super().follow(item) or item == "news"

    def text(self) -> str:
        self.times += 1
        self.written.release()
        return str(self.times)


def test_file_is_refreshed_when_idle_and_rate_limited_when_busy(tmp_path: Path) -> None:
    beating = Beating(tmp_path / "y", max_age_s=0.01)
    beating.open()
    assert all(beating.written.acquire(timeout=60) for _ in range(4))
    beating.put(Outcome(0, "all is well"))  # or it would keep writing during all later tests
    file = Beating(tmp_path / "x", max_age_s=None)
    file.open()
    for _ in range(50):
        file.put("news")
        file.flush()
    assert file.times <= 25
    file.put(Outcome(0, "all is well"))
    file.flush()
    assert (tmp_path / "x").read_text() == str(file.times)
