"""What the exhaustive schedules go through, and that a run goes on where it was cut off."""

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
    BATCH,
    KINDS,
    PLANS,
    Batch,
    Plan,
    batches,
    choices,
    count,
    main,
    mishaps,
    parts,
    read_back,
    worlds_of,
)


@pytest.mark.parametrize("plan", PLANS, ids=lambda plan: plan.name)
def test_every_fault_kind_is_covered_at_every_step_and_in_every_pair(plan: Plan) -> None:
    faults = [one for one in mishaps(plan) if isinstance(one, Fault)]
    moments = {(one.after_stop, one.delay_s) for one in faults}
    assert len(set(mishaps(plan))) == len(mishaps(plan))
    assert len(moments) == 9
    for kind in KINDS[plan.schedule.registry]:
        assert {(one.after_stop, one.delay_s) for one in faults if one.kind is kind} == moments
    every = [frozenset(some) for some in choices(plan)]
    assert len(every) == len(set(every)) == count(plan)
    assert {len(some) for some in every} == {1, 2}
    for number in (0, 1, parts(plan) - 1):
        met = [{*one.faults, *one.signals} for one in worlds_of(Batch(plan.name, number))]
        assert met == every[number :: parts(plan)] and len(met) <= BATCH


def test_every_fault_kind_is_in_a_plan_or_explicitly_excluded() -> None:
    left_out = {
        FaultKind.STARTED_EXTERNALLY,  # a start by somebody else does what ours does
        FaultKind.SSH_TIMES_OUT,  # as SSH, but slower
        FaultKind.HOST_QUERY_LOST,  # it matters if nodes share a machine
        FaultKind.THREADS_EXHAUSTED,  # this machine, and no fault of the cluster
        FaultKind.REPORT_WRITE_BLOCKS,  # as PAUSED, at another moment
        FaultKind.CHECK_COMMAND_FAILS,  # one more thing that a health check asks for
        FaultKind.PROXY_GARBAGE,  # as PROXY_DOWN, to whoever reads it
    }
    met = {kind for kinds in KINDS.values() for kind in kinds}
    assert met | left_out == set(FaultKind)
    assert not met & left_out


def test_a_world_that_is_printed_can_be_replayed() -> None:
    fault, signal = (
        Fault(FaultKind.QUORUM_LOST, node_index=None, after_stop=1, delay_s=2.0, duration_s=3.0),
        Signal(after_stop=1, delay_s=2.0, kill=True),
    )
    schedule = Schedule(
        brokers=(BrokerBehaviour(start_attempts=(CommandBehaviour(),)),),
        faults=(fault,),
        signals=(signal,),
    )
    assert read_back(repr(schedule)) == schedule


def test_interrupted_run_resumes_and_reports_earlier_failures(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    every = [one.key for one in batches(PLANS)]
    assert len(set(every)) == len(every)
    done = [{"batch": key, "worlds": 1, "broken": [["has_no_defect", "-"]]} for key in every]
    file = tmp_path / "done.jsonl"
    lines = "".join(f"{json.dumps(one)}\n" for one in done)
    file.write_text(f"{lines}{lines[:20]}", encoding="utf-8")
    assert main([str(tmp_path)]) == 1
    assert file.read_text(encoding="utf-8") == lines
    said = capsys.readouterr().out
    assert f"0 batches left, {len(every)} done before" in said
    assert f"has_no_defect: {len(every)}" in said
