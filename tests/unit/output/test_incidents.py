"""Every output shows an incident, and masks its secrets."""

import json
from dataclasses import replace

import pytest

from kafka_rolling_restart.incident import Instruction, Kind, find_new
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.progress import Progress, Record, Step
from kafka_rolling_restart.output.metrics_file import MetricsFile
from kafka_rolling_restart.output.notify import MAX_LISTED, Notifier
from kafka_rolling_restart.output.page import PageFile
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.report_file import document
from tests.support.fakes.common import CapturedOutput, EntryRecorder, no_warning
from tests.support.local.terminal import terminal
from tests.support.readers.html_report import read, text_of
from tests.support.readers.json_report import VALIDATOR
from tests.support.samples.html_reports import ZERO, ignore, sample_run
from tests.support.samples.incidents import CRASH, ISOLATED

RECORD = Record(Broker(1, "n1"))
WAITING = Progress(ZERO, ZERO, (RECORD,), Step.WAITING, step_began=ZERO)
DURING_INCIDENT = replace(WAITING, incidents=(ISOLATED,))
OUTCOME = Outcome(
    4,
    "the wait ran out",
    "cluster-not-healthy",
    commands=("resume 2",),
    incidents=(ISOLATED,),
    resume_step="Only then, resume",
)
MASKED_STOP = "ctl stop --basic-auth ***"
STEPS = ["# 1. Undo the change", "# 2. Stop it:", f"#    {MASKED_STOP}"]
AS_JSON = {
    "code": "under-replicated",
    "summary": ISOLATED.summary,
    "brokers": [1],
    "steps": [
        {"text": "Undo the `change`", "command": None},
        {"text": "Stop it", "command": MASKED_STOP},
    ],
}


def test_repeats_are_avoided_by_broker_and_kind():
    other_words = replace(ISOLATED, summary="in other words")
    other_broker = replace(ISOLATED, broker_ids=(1, 3))
    other_kind = replace(CRASH, broker_ids=(1,))

    incidents = find_new([other_kind, ISOLATED, other_words, other_broker])

    assert incidents == (ISOLATED, other_broker, other_kind)


def test_each_incident_in_json_has_the_steps_of_all_incidents_and_suspicions():
    suspicion = replace(CRASH, kind=Kind.UNVERIFIED, steps=(Instruction("Check its file"),))
    outcome = replace(OUTCOME, incidents=(ISOLATED, CRASH), suspicions=(suspicion,))
    events = Events()
    events.put(outcome)

    first, second = document(sample_run(), WAITING, outcome)["incidents"]

    texts = ["Undo the `change`", "Stop it", "Check its log", "Check its file"]
    assert [step["text"] for step in first["steps"]] == texts
    assert first["steps"] == second["steps"] == events[-1]["incidents"][1]["steps"]


def test_warning_has_the_steps_of_the_other_open_incidents_too():
    entries = EntryRecorder()

    Report(entries).warn("", code=CRASH.code, incidents=[CRASH], other_incidents=[ISOLATED])

    assert [step.text for step in entries[0].steps][::2] == ["Undo the `change`", "Check its log"]


def test_log_has_the_summary_first_then_the_steps_and_the_resume_command_last():
    output = CapturedOutput()

    Report(output).end(OUTCOME)

    line, *below = "".join(output.errors).splitlines()
    assert line.endswith(f": {ISOLATED.summary}. The wait ran out [cluster-not-healthy]")
    assert below == [*STEPS, "# 3. Only then, resume", "resume 2"]


def test_warning_is_urgent_and_on_one_line_except_at_a_terminal():
    entries = EntryRecorder()
    Report(entries, quiet=True).warn("it lasts", code="under-replicated", incidents=[ISOLATED])

    (entry,) = entries
    with terminal(columns=120) as tty:
        first_line, *steps = tty.show(entry)

    assert f"{ISOLATED.summary}. It lasts. 1. Undo the `change`. 2. Stop it: `" in str(entry)
    assert "hunter2" not in str(entry)
    assert first_line == f"WARNING {ISOLATED.summary}. It lasts [under-replicated]"
    assert steps == STEPS


@pytest.mark.parametrize("items", [[DURING_INCIDENT], [WAITING, OUTCOME]], ids=["running", "ended"])
def test_html_report_has_the_summary_as_its_red_heading_above_the_steps(items):
    page = PageFile("roll.html", sample_run(), no_warning)
    for item in items:
        page.follow(item)

    html = page.text()

    assert f"<h1>{ISOLATED.summary}</h1>" in html
    assert ("div", {"class": "banner bad"}) in read(html).elements
    assert f"Undo the change Stop it: {MASKED_STOP}" in text_of(html)
    assert ("Only then, resume resume 2" in text_of(html)) is (OUTCOME in items)


def test_json_report_lists_the_incidents_during_the_run_and_at_its_end():
    running = document(sample_run(), DURING_INCIDENT, None)
    ended = document(sample_run(), WAITING, OUTCOME)

    VALIDATOR.validate(ended)
    assert running["incidents"] == ended["incidents"] == [AS_JSON]
    assert ended["outcome"].endswith(f"2. Stop it: `{MASKED_STOP}`. 3. Only then, resume")
    assert ended["steps"] == []
    assert document(sample_run(), DURING_INCIDENT, Outcome(0, "done"))["incidents"] == []


def test_suspicion_has_steps_but_is_not_listed():
    report = document(sample_run(), WAITING, Outcome(130, "interrupted", suspicions=(ISOLATED,)))

    assert report["incidents"] == []
    assert report["outcome"].startswith(f"interrupted. {ISOLATED.summary}. 1. Undo")


class Events(list):
    """The events of a notifier whose clock moves only if ``now`` is set."""

    def __init__(self):
        self.now = ZERO
        self.problem = ""  # what the command's calls return
        self.notifier = Notifier(sample_run(), ignore, self._record, lambda: self.now)
        self.report = Report(CapturedOutput())
        self.report.about = sample_run().cluster
        self.report.subscribers.append(self)

    def _record(self, event):
        self.append(json.loads(event))
        return self.problem

    def put(self, item):
        self.notifier.take(item)
        self.notifier.idle()


def test_steps_field_is_filled_only_after_a_loss():
    loss = replace(OUTCOME, incidents=(replace(ISOLATED, kind=Kind.DATA_LOSS),), resume_step="")
    events = Events()
    events.put(loss)

    expected = ["1. Undo the change", f"2. Stop it: {MASKED_STOP}"]
    assert events[-1]["steps"] == document(sample_run(), WAITING, loss)["steps"] == expected


def test_new_incident_is_sent_at_once_and_whole_after_many_warnings():
    long = replace(ISOLATED, steps=(Instruction("word " * 1000),))
    events = Events()
    events.put(WAITING)
    for number in range(MAX_LISTED + 5):
        events.report.warn(f"harmless {number}", code="no-metrics")

    events.report.warn("", code=long.code, incidents=[long])
    events.put(replace(WAITING, incidents=(long,)))

    assert [event["event"] for event in events] == ["begin", "trouble", "trouble"]
    assert events[-1]["text"] == f"main/us-east: {long.summary}"
    assert events[-1]["incidents"][0]["steps"][0]["text"] == long.steps[0].text


def test_incident_is_sent_again_only_if_it_has_ended_in_between():
    events = Events()
    reworded = replace(WAITING, incidents=(replace(ISOLATED, summary="other words"),))

    for progress in (WAITING, DURING_INCIDENT, reworded, WAITING, DURING_INCIDENT):
        events.put(progress)
    events.put(Outcome(0, "done"))

    assert [event["incidents"] for event in events] == [[], [AS_JSON], [AS_JSON], []]


def test_open_incident_is_sent_again_with_backoff_until_a_call_succeeds():
    events = Events()
    events.put(WAITING)

    def times_of_calls(duration_s):
        times = []
        for second in range(1, duration_s + 1):
            count = len(events)
            events.now += 1
            events.notifier.idle()
            times += [second for event in events[count:] if event["event"] == "trouble"]
        return times

    events.notifier._reported_step = WAITING.step_began  # no event about the long wait
    events.problem = "the command exited with code 22"
    events.put(DURING_INCIDENT)
    assert times_of_calls(2130) == [30, 90, 210, 450, 930, 1530, 2130]

    events.put(replace(WAITING, incidents=(ISOLATED, CRASH)))  # a new one begins with 30 s again
    assert times_of_calls(30) == [30]

    events.problem = ""
    assert times_of_calls(2000) == [60]


def test_line_ends_with_its_code_only_once():
    output = CapturedOutput()

    Report(output).end(Outcome(4, "clients are away [clients-stalled]", "clients-stalled"))

    assert "".join(output.errors).endswith(": clients are away [clients-stalled]\n")


def test_event_text_is_the_urgent_warning_and_names_the_cluster_once():
    events = Events()
    events.put(WAITING)
    entries = EntryRecorder()
    report = Report(entries)
    report.about = sample_run().cluster
    report.warn("harmless", code="no-metrics")
    report.warn("a certificate expires", code="certificate-expires", is_urgent=True)

    for entry in entries:
        events.notifier.take(entry)
    events.notifier.idle()

    assert events[-1]["text"] == "main/us-east: a certificate expires (and 1 more)"


@pytest.mark.parametrize(
    ("later_run", "count"),
    [
        pytest.param([], 1, id="begins"),
        pytest.param([Outcome(3, "no answer", "registry-unreachable")], 1, id="sees nothing"),
        pytest.param([WAITING, Outcome(3, "lag", "cluster-not-healthy")], 1, id="waits in vain"),
        pytest.param(
            [replace(WAITING, records=(replace(RECORD, stopped_at=ZERO),))], 0, id="rolls"
        ),
        pytest.param([Outcome(0, "done")], 0, id="succeeds"),
        pytest.param([replace(WAITING, incidents=(ISOLATED, CRASH))], 2, id="finds more"),
    ],
)
def test_gauge_is_kept_until_a_later_run_stops_a_broker_or_succeeds(tmp_path, later_run, count):
    path = tmp_path / "roll.prom"
    for items in ([OUTCOME], later_run):
        file = MetricsFile(str(path), sample_run(), no_warning)
        file.take_over(path)
        for item in items:
            file.follow(item)
        path.write_text(file.text())

    assert (
        f'kafka_rolling_restart_incidents{{cluster="main/us-east"}} {count}\n' in path.read_text()
    )
