import os
import subprocess
import sys
import threading
from collections.abc import Callable
from dataclasses import replace

import pytest

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.fate import Fate, FinalState, Outcome
from kafka_rolling_restart.model.progress import Progress, Record, State, Step
from kafka_rolling_restart.model.verdict import Health, Reason, Verdict
from kafka_rolling_restart.output.items import PlainScreen, Raw, Sheet
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.tables import PlanRow, plan_table, result_table
from kafka_rolling_restart.output.writer import Writer
from tests.simulation.clock import WorldClock
from tests.support.fakes.common import CapturedOutput

THOUSAND = [Broker(number, f"n{number}", number) for number in range(1, 1001)]
UNHEALTHY = Verdict(Health.UNHEALTHY, (Reason("registration 2", "broker 2 is not registered"),))


def test_a_full_disk_and_a_closed_pipe_are_survived() -> None:
    writer = Writer(PlainScreen())
    reader, closed = os.pipe()
    os.close(reader)
    full = os.open("/dev/full", os.O_WRONLY)
    seen, open_ = os.pipe()
    for descriptor in (closed, full, open_):
        writer.put(Raw("line\n", descriptor))
    writer.drain()
    assert os.read(seen, 100) == b"line\n"
    for descriptor in (closed, full, seen, open_):
        os.close(descriptor)


def test_blocked_stdout_does_not_block_errors_on_stderr() -> None:
    """In a process of its own: its stdout is a full pipe, its stderr a file."""
    code = """
from kafka_rolling_restart.output.items import PlainScreen
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.writer import Writer
report = Report(Writer(PlainScreen()))
report.say("x" * 1_000_000)
report.error("broker 1 is DOWN")
report.close(timeout=0.1)
"""
    seen, full = os.pipe()
    done = subprocess.run(
        [sys.executable, "-c", code], stdout=full, stderr=subprocess.PIPE, text=True, timeout=20
    )
    os.close(seen)
    os.close(full)
    assert done.stderr.endswith(" ERROR kafka-rolling-restart: broker 1 is DOWN\n")
    assert done.stderr.count("\n") == 1


def test_reason_is_logged_once_a_minute_and_again_in_the_next_wait() -> None:
    writer, clock = CapturedOutput(), WorldClock()
    report = Report(writer, clock=clock)
    for wait in (1, 2):
        report.begin_wait(3)
        for _ in range(13):
            report.verdict(UNHEALTHY, 0, 3)
            clock.sleep(10)
        assert sum("broker 2 is not registered" in line for line in writer.lines) == 3 * wait
        for healthy in (1, 2):
            report.verdict(Verdict(Health.HEALTHY), healthy, 3)
        assert sum("the cluster is healthy again" in line for line in writer.lines) == wait


def test_quiet_prints_only_on_failure_with_all_warnings_first() -> None:
    writer = CapturedOutput()
    report = Report(writer, quiet=True)
    report.say("a plan")
    report.warn("the start command failed", "1/3 broker 1 (n1)", code="start-failed")
    untouched = Progress(0, 0, tuple(map(Record, THOUSAND)))
    final = FinalState(dict.fromkeys(THOUSAND, Fate.PENDING))
    report.summary(untouched, final, "krr --broker-ids 1-1000")
    assert writer.lines == []
    report.end(Outcome(5, "broker 1 is DOWN", "broker-down", ("ssh n1 start", "ssh n2 start")))
    assert [line.partition(" ")[2] for line in writer.errors] == [
        "WARNING 1/3 broker 1 (n1): the start command failed [start-failed]\n",
        "INFO kafka-rolling-restart: restarted: none; may be DOWN: none; not restarted: "
        "broker 1-1000\n",
        "INFO kafka-rolling-restart: to restart the remaining brokers when all brokers are up: "
        "krr --broker-ids 1-1000\n",
        "ERROR kafka-rolling-restart: broker 1 is DOWN [broker-down]\n",
        "n1 start\n",
        "n2 start\n",
    ]
    assert writer.lines == writer.errors


@pytest.mark.parametrize("status", [0, 4])
def test_quiet_prints_urgent_warnings_at_once(status: int) -> None:
    report = Report(writer := CapturedOutput(), quiet=True)
    report.warn("harmless", code="no-guard")
    report.warn("harmful", code="stop-loses-data", is_urgent=True)
    expected = ["harmful [stop-loses-data]\n"]
    assert [line.partition(": ")[2] for line in writer.errors] == expected
    report.end(Outcome(status, "the end"))
    assert "".join(writer.lines).count("harmful") == 1


def test_result_groups_brokers_by_outcome() -> None:
    one, two, three, four, five, six = THOUSAND[:6]
    fates = {one: Fate.RESTARTED, two: Fate.RESTARTED, three: Fate.SKIPPED, four: Fate.STOPPED}
    records = Record(one, State.RESTARTED), Record(four, State.DOWN), Record(five)
    report = Report(writer := CapturedOutput(), quiet=True)
    final = FinalState({**fates, five: Fate.PENDING}, incomplete=(two, four, five))
    report.summary(Progress(0, 0, records), final, "krr --broker-ids 2,4,5", [six])
    report.end(Outcome(4, "ended early"))
    about = "kafka-rolling-restart"
    assert [line.partition(" INFO ")[2].rstrip("\n") for line in writer.lines[:-1]] == [
        "broker 1 (n1): report: restarted",
        "broker 4 (n4): report: down",
        f"{about}: restarted: broker 1, broker 2; may be DOWN: broker 4; not restarted: broker 5; "
        "restarted outside this run: broker 3; unavailable, but not stopped by this run: broker 6",
        f"{about}: to restart the remaining brokers, and to repeat broker 2, whose restart did not "
        "complete, when all brokers are up: krr --broker-ids 2,4,5",
    ]


def test_signal_message_counts_the_brokers_a_second_signal_leaves_down() -> None:
    writer = CapturedOutput()
    report = Report(writer)
    for stopped, once, state in (
        (1, "the stopped broker is back", "The stopped broker would stay DOWN until its host"),
        (
            2,
            "the 2 stopped brokers are back",
            "The stopped brokers would stay DOWN until their hosts",
        ),
    ):
        records = tuple(Record(one, State.DOWN) for one in THOUSAND[:stopped])
        report.progress(Progress(1, 1, records, Step.STOPPING))
        report.signal("SIGINT")
        said = f"{once}. A second signal aborts the run immediately. {state} start"
        assert said in writer.lines[-1]


def test_background_thread_prints_nothing_after_the_final_lines() -> None:
    """Such as a post-stop task of a batch that a second signal ended."""
    writer = CapturedOutput()
    report = Report(writer)
    report.end(Outcome(5, "broker 1 (n1) may be DOWN", "broker-down", ("ssh n1 start",)))
    task = threading.Thread(target=report.warn, args=("a task failed; starting the broker",))
    task.start()
    task.join()
    assert writer.lines[-1] == "ssh n1 start\n"


def test_warnings_problems_and_reasons_have_their_code_at_the_end_of_their_line() -> None:
    writer = CapturedOutput()
    report = Report(writer)
    report.warn("it hangs", code="stop-hangs")
    report.error("no metrics", "broker 1 (n1)", code="no-metrics")
    report.say("NOTE: a container?", "broker 1 (n1)", code="process-not-visible")
    report.signal("SIGTERM")
    reasons = Reason("a", "one", code="no-metrics"), Reason("b", "two", 75.0, "c-d")
    report.verdict(Verdict(Health.UNHEALTHY, reasons), 0, 3)
    ends = [line.rstrip("]\n").rpartition(" [")[2] for line in writer.lines]
    assert ends == ["stop-hangs", "no-metrics", "process-not-visible", "signal-received", "c-d"]
    assert writer.lines[-1].endswith(": one [no-metrics]; two, for 75 s [c-d]\n")


def test_quiet_still_shows_the_context_of_a_prompt() -> None:
    writer = CapturedOutput()
    report = Report(writer, quiet=True, asks=True)
    report.say("a plan")
    report.ask("Restart?")
    report.enable_quiet()
    report.say("what happens then")
    report.say("the canary is back", keep=True)
    report.warn("it had an unclean shutdown")
    assert len(writer.lines) == 2 and "a plan" in writer.lines[0]
    report.ask("Restart the others?")
    assert "the canary is back" in writer.lines[2] and "unclean shutdown" in writer.lines[3]


def sheets(tell: Callable[[Report], None]) -> list[Sheet]:
    """Return the tables that a report hands to its screen."""
    items: list[object] = []

    class Screen(CapturedOutput):
        def put(self, item: object) -> None:
            items.append(item)

    tell(Report(Screen()))
    return [item for item in items if isinstance(item, Sheet)]


def test_large_table_is_shortened_but_keeps_unusual_rows() -> None:
    rows = [PlanRow(str(one.id), one, "", "", "ok") for one in THOUSAND]
    rows[400] = replace(rows[400], role="controller")
    (plan,) = sheets(lambda report: report.plan(rows))
    shown = [(row[1], row[2], row[6]) for row in plan.table.rows]
    assert len(plan.lines) == 1000 and len(shown) < 30
    assert ("6...398", "393 more", "ok") in shown and ("401", "n401", "ok") in shown
    records = [Record(one, State.RESTARTED, stopped_at=0, back_at=one.id) for one in THOUSAND[:300]]
    records += map(Record, THOUSAND[300:])
    records[150] = replace(records[150], problem="the stop command failed")
    told = Progress(0, 0, tuple(records))
    (result,) = sheets(lambda report: report.summary(told, FinalState(), ""))
    shown = [row[:4] for row in result.table.rows]
    assert len(result.lines) == 1000 and len(shown) < 30
    assert ("306...998", "693 more", "not restarted", "") in shown
    assert ("6...148", "143 more", "restarted", "up to 2 min 28 s") in shown
    assert ("151", "n151", "restarted, the stop command failed", "2 min 31 s") in shown


def test_broker_outside_the_plan_shows_only_what_was_checked() -> None:
    for since, line in (("", "not in plan"), ("2026-11-24", "not in plan, up since 2026-11-24")):
        row = PlanRow("not in plan", Broker(1, "n1"), since, "", "ok")
        assert row.line == f"plan: {line}, preflight: ok"
        assert plan_table([row]).marks[0].tone == "quiet"


def test_a_broker_has_its_present_state_during_the_run_and_its_result_at_the_end() -> None:
    stopped = Record(Broker(1, "n1"), State.RESTARTING, Step.STOPPING)
    for is_over, sign, result in ((False, "▼", "stopping"), (True, "!", "stopped, not seen back")):
        table = result_table([stopped], is_over)
        assert (table.marks[0].sign, table.rows[0][2]) == (sign, result)
