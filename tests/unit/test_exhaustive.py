"""The exhaustive search covers every kind of fault, and resumes after an interruption."""

import json
from pathlib import Path

import pytest

from tests.simulation.schedule import (
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
    Schedule,
    Signal,
)
from tests.tools.exhaustive import (
    FAULT_KINDS_BY_REGISTRY,
    MAX_BATCH_SIZE,
    PLANS,
    Batch,
    Plan,
    batches,
    count_batches,
    count_schedules,
    event_combinations,
    main,
    parse_schedule,
    possible_events,
    schedules_of,
)


@pytest.mark.parametrize("plan", PLANS, ids=lambda plan: plan.name)
def test_every_fault_kind_is_covered_at_every_step(plan: Plan) -> None:
    faults = [event for event in possible_events(plan) if isinstance(event, Fault)]
    fault_times = {(fault.after_stop, fault.delay_s) for fault in faults}
    assert len(set(possible_events(plan))) == len(possible_events(plan))
    assert len(fault_times) == 9  # one before the first stop, and four after each of two stops

    for kind in FAULT_KINDS_BY_REGISTRY[plan.schedule.registry]:
        faults_of_kind = [fault for fault in faults if fault.kind is kind]
        assert {(fault.after_stop, fault.delay_s) for fault in faults_of_kind} == fault_times


@pytest.mark.parametrize("plan", PLANS, ids=lambda plan: plan.name)
def test_batches_cover_every_single_fault_and_every_pair(plan: Plan) -> None:
    combinations = [frozenset(events) for events in event_combinations(plan)]
    assert len(combinations) == len(set(combinations)) == count_schedules(plan)
    assert {len(events) for events in combinations} == {1, 2}

    # The combinations are distributed round-robin. Check the first two batches and the last.
    for number in (0, 1, count_batches(plan) - 1):
        batch_events = [
            {*schedule.faults, *schedule.signals}
            for schedule in schedules_of(Batch(plan.name, number))
        ]
        assert batch_events == combinations[number :: count_batches(plan)]
        assert len(batch_events) <= MAX_BATCH_SIZE


def test_every_fault_kind_is_in_a_plan_or_explicitly_excluded() -> None:
    excluded_kinds = {
        FaultKind.STARTED_EXTERNALLY,  # has the same effect as the tool's own start command
        FaultKind.SSH_TIMES_OUT,  # is a slower form of SSH_REFUSED
        FaultKind.HOST_QUERY_LOST,  # matters only if nodes share a machine
        FaultKind.THREADS_EXHAUSTED,  # affects the tool's machine, not the cluster
        FaultKind.REPORT_WRITE_BLOCKS,  # is equivalent to TOOL_SUSPENDED at a different time
        FaultKind.CHECK_COMMAND_FAILS,  # is just another way for a health check to fail
        FaultKind.PROXY_GARBAGE,  # has the same effect on the tool as PROXY_DOWN
    }
    covered_kinds = {kind for kinds in FAULT_KINDS_BY_REGISTRY.values() for kind in kinds}

    assert covered_kinds | excluded_kinds == set(FaultKind)
    assert not covered_kinds & excluded_kinds


def test_printed_schedule_can_be_parsed_for_a_replay() -> None:
    fault = Fault(FaultKind.QUORUM_LOST, node_index=None, after_stop=1, delay_s=2.0, duration_s=3.0)
    signal = Signal(after_stop=1, delay_s=2.0, kill=True)
    schedule = Schedule(
        brokers=(BrokerBehaviour(start_attempts=(CommandBehaviour(),)),),
        faults=(fault,),
        signals=(signal,),
    )

    assert parse_schedule(repr(schedule)) == schedule


def test_interrupted_run_resumes_and_reports_earlier_failures(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The exhaustive fault search resumes from done.jsonl, which has a line per finished batch.

    Here every batch has finished, and each found one violation of the rule has_no_defect. An
    interruption left a partial last line. The search must remove that line, repeat no batch, and
    exit with code 1 because of the saved violations.
    """
    batch_keys = [batch.key for batch in batches(PLANS)]
    assert len(set(batch_keys)) == len(batch_keys)
    results = [
        {"batch": key, "worlds": 1, "broken": [["has_no_defect", "-"]]} for key in batch_keys
    ]
    file = tmp_path / "done.jsonl"
    lines = "".join(f"{json.dumps(result)}\n" for result in results)
    truncated_line = lines[:20]
    file.write_text(lines + truncated_line, encoding="utf-8")

    assert main([str(tmp_path)]) == 1
    assert file.read_text(encoding="utf-8") == lines

    output = capsys.readouterr().out
    assert f"0 batches left, {len(batch_keys)} done before" in output
    assert f"has_no_defect: {len(batch_keys)}" in output
