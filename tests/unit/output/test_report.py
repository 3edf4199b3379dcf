"""The lines and tables that a run prints, with and without --quiet."""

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

BROKERS = [Broker(number, f"n{number}", number) for number in range(1, 1001)]
UNHEALTHY = Verdict(
    Health.UNHEALTHY, (Reason(key="registration 2", text="broker 2 is not registered"),)
)


def test_a_full_disk_and_a_closed_pipe_are_survived() -> None:
    """The working pipe comes last, so it gets its line only if the writer survives both errors."""
    writer = Writer(PlainScreen())
    closed_reader, broken_pipe = os.pipe()
    os.close(closed_reader)
    full_disk = os.open("/dev/full", os.O_WRONLY)
    reader, working_pipe = os.pipe()
    for descriptor in (broken_pipe, full_disk, working_pipe):
        writer.put(Raw("line\n", descriptor))
    writer.drain()
    assert os.read(reader, 100) == b"line\n"

    for descriptor in (broken_pipe, full_disk, reader, working_pipe):
        os.close(descriptor)


def test_blocked_stdout_does_not_block_errors_on_stderr() -> None:
    """The subprocess fills its stdout pipe, which this test never reads."""
    code = """
from kafka_rolling_restart.output.items import PlainScreen
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.writer import Writer
report = Report(Writer(PlainScreen()))
report.say("x" * 1_000_000)
report.error("broker 1 is DOWN")
report.close(timeout=0.1)
"""
    read_end, write_end = os.pipe()
    completed = subprocess.run(
        [sys.executable, "-c", code],
        stdout=write_end,
        stderr=subprocess.PIPE,
        text=True,
        timeout=20,
    )
    os.close(read_end)
    os.close(write_end)

    assert completed.stderr.endswith(" ERROR kafka-rolling-restart: broker 1 is DOWN\n")
    assert completed.stderr.count("\n") == 1


def test_reason_is_logged_once_a_minute_and_again_in_the_next_wait() -> None:
    writer = CapturedOutput()
    clock = WorldClock()
    report = Report(writer, clock=clock)

    for wait_number in (1, 2):
        report.begin_wait(count=3)
        for _ in range(13):  # the reason is logged after 0, 60 and 120 s
            report.verdict(UNHEALTHY, healthy=0, count=3)
            clock.sleep(10)
        assert "".join(writer.lines).count("broker 2 is not registered") == 3 * wait_number
        for healthy_checks in (1, 2):
            report.verdict(Verdict(Health.HEALTHY), healthy_checks, count=3)
        assert "".join(writer.lines).count("the cluster is healthy again") == wait_number


def test_quiet_prints_only_on_failure_with_all_warnings_first() -> None:
    """A --quiet run of 1,000 brokers prints nothing until it ends with a broker down.

    It then prints the earlier warning, the summary, the error and the recovery commands.
    """
    writer = CapturedOutput()
    report = Report(writer, quiet=True)
    report.say("a plan")
    report.warn("the start command failed", "1/3 broker 1 (n1)", code="start-failed")
    progress = Progress(now=0, began=0, records=tuple(map(Record, BROKERS)))
    final_state = FinalState(dict.fromkeys(BROKERS, Fate.PENDING))
    report.summary(progress, final_state, "krr --broker-ids 1-1000")
    assert writer.lines == []

    report.end(
        Outcome(
            status=5,
            message="broker 1 is DOWN",
            code="broker-down",
            commands=("ssh n1 start", "ssh n2 start"),
        )
    )
    # Drop the first word of each line, which is its timestamp or `ssh`.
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
    assert writer.lines == writer.errors  # everything went to stderr


@pytest.mark.parametrize("exit_code", [0, 4])
def test_quiet_prints_urgent_warnings_at_once(exit_code: int) -> None:
    writer = CapturedOutput()
    report = Report(writer, quiet=True)
    report.warn("harmless", code="no-guard")
    report.warn("harmful", code="stop-loses-data", is_urgent=True)
    expected = ["harmful [stop-loses-data]\n"]
    assert [line.partition(": ")[2] for line in writer.errors] == expected

    report.end(Outcome(exit_code, "the end"))
    assert "".join(writer.lines).count("harmful") == 1  # the end does not repeat the warning


def test_result_groups_brokers_by_outcome() -> None:
    """A run ends early, and its summary lists each of six brokers under its outcome.

    Broker 2 was restarted but is marked ``incomplete``, so the resume command includes it. Broker 3
    was skipped, which means that it was restarted outside this run. Broker 6 is in the last
    argument of `summary`, which lists unavailable brokers that this run did not stop.
    """
    broker_1, broker_2, broker_3, broker_4, broker_5, broker_6 = BROKERS[:6]
    fates = {
        broker_1: Fate.RESTARTED,
        broker_2: Fate.RESTARTED,
        broker_3: Fate.SKIPPED,
        broker_4: Fate.STOPPED,
    }
    records = Record(broker_1, State.RESTARTED), Record(broker_4, State.DOWN), Record(broker_5)
    writer = CapturedOutput()
    report = Report(writer, quiet=True)
    final_state = FinalState(
        {**fates, broker_5: Fate.PENDING}, incomplete=(broker_2, broker_4, broker_5)
    )
    report.summary(
        Progress(now=0, began=0, records=records), final_state, "krr --broker-ids 2,4,5", [broker_6]
    )
    report.end(Outcome(status=4, message="ended early"))
    prefix = "kafka-rolling-restart"

    assert [line.partition(" INFO ")[2].rstrip("\n") for line in writer.lines[:-1]] == [
        "broker 1 (n1): report: restarted",
        "broker 4 (n4): report: down",
        f"{prefix}: restarted: broker 1, broker 2; may be DOWN: broker 4; not restarted: broker 5; "
        "restarted outside this run: broker 3; unavailable, but not stopped by this run: broker 6",
        f"{prefix}: to restart the remaining brokers, and to repeat broker 2, whose restart "
        "did not complete, when all brokers are up: krr --broker-ids 2,4,5",
    ]


@pytest.mark.parametrize(
    ("stopped_count", "condition", "consequence"),
    [
        (1, "the stopped broker is back", "The stopped broker would stay DOWN until its host"),
        (
            2,
            "the 2 stopped brokers are back",
            "The stopped brokers would stay DOWN until their hosts",
        ),
    ],
)
def test_signal_message_counts_the_brokers_a_second_signal_leaves_down(
    stopped_count: int, condition: str, consequence: str
) -> None:
    writer = CapturedOutput()
    report = Report(writer)
    records = tuple(Record(broker, State.DOWN) for broker in BROKERS[:stopped_count])
    report.progress(Progress(now=1, began=1, records=records, step=Step.STOPPING))
    report.signal("SIGINT")
    expected_text = f"{condition}. A second signal aborts the run immediately. {consequence} start"

    assert expected_text in writer.lines[-1]


def test_signal_message_separates_a_broker_that_loses_data_from_the_rest_of_its_batch() -> None:
    writer = CapturedOutput()
    report = Report(writer)
    records = (Record(BROKERS[0], State.DOWN, loses_data=True), Record(BROKERS[1], State.DOWN))
    report.progress(Progress(now=1, began=1, records=records, step=Step.STARTING))
    report.signal("SIGINT")
    notice = writer.lines[-1]

    assert f"once {BROKERS[0]} is stopped and the rest of the batch is back" in notice
    assert "The rest of the batch would stay DOWN" in notice
    assert f"Do NOT start {BROKERS[0]}," in notice


def test_background_thread_prints_nothing_after_the_final_lines() -> None:
    """For example, a post-stop task may still be running after a second signal aborts the run."""
    writer = CapturedOutput()
    report = Report(writer)
    report.end(
        Outcome(
            status=5,
            message="broker 1 (n1) may be DOWN",
            code="broker-down",
            commands=("ssh n1 start",),
        )
    )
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
    reasons = (
        Reason(key="a", text="one", code="no-metrics"),
        Reason(key="b", text="two", seen_for_s=75.0, code="c-d"),
    )
    report.verdict(Verdict(Health.UNHEALTHY, reasons), healthy=0, count=3)

    codes = [line.rstrip("]\n").rpartition(" [")[2] for line in writer.lines]
    assert codes == ["stop-hangs", "no-metrics", "process-not-visible", "signal-received", "c-d"]
    assert writer.lines[-1].endswith(": one [no-metrics]; two, for 75 s [c-d]\n")


def test_quiet_still_shows_the_context_of_a_prompt() -> None:
    """A --quiet run prompts twice (``asks``): after the plan, and after the canary.

    The plan is shown at once. After the first prompt, ordinary lines are dropped, while warnings
    and lines marked ``keep`` are saved and shown before the second prompt.
    """
    writer = CapturedOutput()
    report = Report(writer, quiet=True, asks=True)
    report.say("a plan")
    report.ask("Restart?")
    report.enable_quiet()
    report.say("what happens then")
    report.say("the canary is back", keep=True)
    report.warn("it had an unclean shutdown")
    assert len(writer.lines) == 2  # the plan and the first prompt
    assert "a plan" in writer.lines[0]

    report.ask("Restart the others?")
    assert "the canary is back" in writer.lines[2]
    assert "unclean shutdown" in writer.lines[3]


def printed_tables(write_to: Callable[[Report], None]) -> list[Sheet]:
    """Return the tables that a report hands to its screen."""
    items: list[object] = []

    class Screen(CapturedOutput):
        def put(self, item: object) -> None:
            items.append(item)

    write_to(Report(Screen()))
    return [item for item in items if isinstance(item, Sheet)]


def test_large_plan_table_is_shortened_but_keeps_unusual_rows() -> None:
    """The plan has 1,000 brokers. Broker 401 is the controller, so its row is always shown.

    Of consecutive similar rows, the table shows the first 5 and the last 2. For brokers 1 to 400,
    one summary row therefore replaces brokers 6 to 398.
    """
    rows = [
        PlanRow(order=str(broker.id), broker=broker, since="", role="", finding="ok")
        for broker in BROKERS
    ]
    rows[400] = replace(rows[400], role="controller")
    (plan,) = printed_tables(lambda report: report.plan(rows))
    visible_rows = [(row[1], row[2], row[6]) for row in plan.table.rows]  # id, host, preflight

    assert len(plan.lines) == 1000
    assert len(visible_rows) < 30
    assert ("6...398", "393 more", "ok") in visible_rows
    assert ("401", "n401", "ok") in visible_rows


def test_large_result_table_is_shortened_but_keeps_unusual_rows() -> None:
    """Brokers 1 to 300 of 1,000 were restarted, and broker N was down for N seconds.

    Broker 151 had a problem, so its row is always shown. Of consecutive similar rows, the table
    shows the first 5 and the last 2. One summary row replaces the rest, and gives their longest
    downtime.
    """
    records = [
        Record(broker, State.RESTARTED, stopped_at=0, back_at=broker.id) for broker in BROKERS[:300]
    ]
    records += map(Record, BROKERS[300:])
    records[150] = replace(records[150], problem="the stop command failed")
    progress = Progress(now=0, began=0, records=tuple(records))
    (result,) = printed_tables(lambda report: report.summary(progress, FinalState(), ""))
    visible_rows = [row[:4] for row in result.table.rows]  # id, host, result, downtime

    assert len(result.lines) == 1000
    assert len(visible_rows) < 30
    assert ("306...998", "693 more", "not restarted", "") in visible_rows
    assert ("6...148", "143 more", "restarted", "up to 2 min 28 s") in visible_rows
    assert ("151", "n151", "restarted, the stop command failed", "2 min 31 s") in visible_rows


@pytest.mark.parametrize(
    ("since", "line"), [("", "not in plan"), ("2026-11-24", "not in plan, up since 2026-11-24")]
)
def test_broker_outside_the_plan_shows_only_what_was_checked(since: str, line: str) -> None:
    """A broker will not be restarted, so its row has the muted ("quiet") style.

    The row says since when the broker has been up only if that is known.
    """
    row = PlanRow(order="not in plan", broker=Broker(1, "n1"), since=since, role="", finding="ok")
    assert row.line == f"plan: {line}, preflight: ok"
    assert plan_table([row]).marks[0].tone == "quiet"


@pytest.mark.parametrize(
    ("is_over", "sign", "result"), [(False, "▼", "stopping"), (True, "!", "stopped, not seen back")]
)
def test_a_broker_has_its_present_state_during_the_run_and_its_result_at_the_end(
    is_over: bool, sign: str, result: str
) -> None:
    record = Record(Broker(1, "n1"), State.RESTARTING, Step.STOPPING)
    table = result_table([record], is_over)

    assert table.marks[0].sign == sign
    assert table.rows[0][2] == result


def test_folded_row_says_that_its_nodes_are_not_in_the_plan() -> None:
    rows = [PlanRow("not in plan", broker, since="", role="", finding="ok") for broker in BROKERS]
    assert ("not in plan", "6...998") in [row[:2] for row in plan_table(rows).rows]


def test_broker_that_is_not_well_is_not_folded_into_a_row_of_restarted_ones() -> None:
    records = [Record(broker, State.RESTARTED) for broker in BROKERS[:30]]
    during_run = result_table(records, is_over=False, missing={15})
    records[14] = replace(records[14], final_finding="may be DOWN")

    assert during_run.rows[14][:3] == ("15", "n15", "problem")
    assert result_table(records).rows[14][:3] == ("15", "n15", "restarted, may be DOWN")
