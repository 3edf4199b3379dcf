"""No view of a simulated roll shows a broker as better than the last check found it."""

import json

import pytest

from kafka_rolling_restart.model.progress import Progress, State, Step
from kafka_rolling_restart.output.items import Sheet
from kafka_rolling_restart.output.page import PageFile, spans
from kafka_rolling_restart.output.report_file import document
from kafka_rolling_restart.output.tables import PROBLEM
from kafka_rolling_restart.output.terminal.cluster_map import cluster_map
from tests.simulation.schedule import (
    ALL_NODES,
    KRAFT,
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
    Schedule,
    Signal,
)
from tests.simulation.world import World
from tests.support.fakes.common import no_warning
from tests.support.readers.html_report import text_of
from tests.support.readers.json_report import parse_report
from tests.support.samples.html_reports import sample_run
from tests.support.worlds.schedules import HEALTHY_BROKER


def items_of_roll(**schedule):
    """Return everything that a roll sends to its views."""
    world = World(Schedule(**schedule))
    items = []
    world.report_file.put = items.append
    world.run()
    return items


def last(kind, items):
    return next(item for item in reversed(items) if isinstance(item, kind))


def moments_of(items, step):
    return [item for item in items if isinstance(item, Progress) and item.step is step]


def map_of(progress):
    return " ".join(line.plain for line in cluster_map(progress, width=80, height=8))


def page_of(items):
    page = PageFile("roll.html", sample_run(), no_warning)
    for item in items:
        page.follow(item)
    return page


def assert_first_result_is_a_problem(items, result):
    sheet = last(Sheet, items)
    assert (sheet.table.marks[0], sheet.table.rows[0][2]) == (PROBLEM, result)
    assert sheet.lines[0].text.startswith(f"report: {result}")
    assert f"! {result}" in text_of(page_of(items).text())


def test_broker_that_dies_during_its_health_checks_is_a_problem():
    crash = Fault(FaultKind.CRASHES, node_index=0, after_stop=1, delay_s=25.0)
    waiting = moments_of(items_of_roll(check_count=12, faults=(crash,)), Step.WAITING)
    # Leave out the end of the run, which records the broker as down.
    waiting = [progress for progress in waiting if not progress.stopped]

    assert any("◐ 1 catching up" in map_of(progress) for progress in waiting)
    assert "! 1  ○ 2" in map_of(waiting[-1])
    assert "1 n1 ! problem" in text_of(page_of(waiting).text())


def test_broker_that_dies_before_its_batch_is_back_is_a_problem():
    """No health check runs meanwhile, because broker 3 of the same batch takes 3 min to start."""
    slow_broker = BrokerBehaviour(registers_after_s=180.0)
    items = items_of_roll(
        registry=KRAFT,
        brokers=(HEALTHY_BROKER, HEALTHY_BROKER, slow_broker, HEALTHY_BROKER),
        replication_factor=2,
        max_unavailable=2,
        unhealthy_time_limit_s=300.0,
        faults=(Fault(FaultKind.CRASHES, node_index=0, after_stop=1, delay_s=40.0),),
        signals=(Signal(after_stop=1, delay_s=80.0, kill=True),),
    )
    progress = last(Progress, items)

    assert progress.records[0].state is State.RESTARTED
    assert "! 1 problem  ▲ 1 starting" in map_of(progress)


@pytest.mark.parametrize(
    "fault_kinds",
    [
        pytest.param(
            (FaultKind.REGISTRY_UNREACHABLE, FaultKind.PROXY_DOWN),
            id="unknown",
        ),
        pytest.param((FaultKind.RESTARTED_EXTERNALLY,), id="stopped by others"),
    ],
)
def test_results_agree_with_the_final_check(fault_kinds):
    faults = tuple(
        Fault(kind, node_index=0, after_stop=1, delay_s=40.0, duration_s=900.0)
        for kind in fault_kinds
    )
    signals = ()
    if FaultKind.RESTARTED_EXTERNALLY in fault_kinds:  # end the run during that shutdown
        signals = (Signal(after_stop=1, delay_s=40.01),)
    items = items_of_roll(check_count=12, faults=faults, signals=signals)

    assert_first_result_is_a_problem(items, "restarted, may be DOWN")


def test_broker_that_dies_before_any_stop_is_a_problem_in_the_results():
    items = items_of_roll(faults=(Fault(FaultKind.CRASHES, node_index=0, delay_s=1.0),))
    assert_first_result_is_a_problem(items, "not restarted, unavailable")


def test_results_blame_no_pending_broker_if_the_tool_loses_its_network():
    cut = Fault(FaultKind.REGISTRY_UNREACHABLE, delay_s=1.0, duration_s=900.0)
    sheet = last(Sheet, items_of_roll(registry=KRAFT, faults=(cut,)))
    assert [row[2] for row in sheet.table.rows] == ["not restarted"] * 2


def test_only_other_broker_is_not_blamed_if_the_tool_loses_its_network_after_a_restart():
    cut = Fault(FaultKind.REGISTRY_UNREACHABLE, after_stop=2, delay_s=20.0, duration_s=900.0)
    items = items_of_roll(registry=KRAFT, combined=True, check_count=6, faults=(cut,))
    assert last(Sheet, items).table.rows[2][2] == "not restarted"


def test_times_of_a_broker_that_is_stopped_again_count_from_the_second_stop():
    """Broker 2's stop command also stops broker 1, which has been restarted already."""
    stops_both = BrokerBehaviour(stop=CommandBehaviour(exits_after_s=3.0, stops_nodes=ALL_NODES))
    items = items_of_roll(
        brokers=(HEALTHY_BROKER, stops_both, HEALTHY_BROKER), nodes_on_first_host=2
    )
    starting = moments_of(items, Step.STARTING)
    while_down = [progress for progress in starting if progress.records[0].is_stopped][-1]
    at_end = last(Progress, items)
    down, back = (
        parse_report(json.dumps(document(sample_run(), progress, None)))["brokers"][0]
        for progress in (while_down, at_end)
    )

    assert (down["gone"], down["back"], down["down_s"]) == (None, None, None)
    assert (back["healthy"], back["healthy_after_s"]) == (None, None)
    assert back["down_s"] > 0
    phases = spans(at_end.records[0], page_of(items).start_at[1], at_end.now)
    assert [phase for phase, _, _ in phases] == ["p-stopping", "p-starting", "p-back"]
