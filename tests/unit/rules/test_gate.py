"""The gate before a stop, and the cases on which its verdicts must agree."""

import ast
import re
from dataclasses import replace
from pathlib import Path

import pytest

import kafka_rolling_restart
from kafka_rolling_restart.cluster import gate_checks
from kafka_rolling_restart.cluster.gate_checks import Probe
from kafka_rolling_restart.cluster.listeners import Listeners, judge_answers
from kafka_rolling_restart.model.broker import Metrics, MetricsReading, Refusal
from kafka_rolling_restart.model.membership import ListenerStatus, Membership, Presence
from kafka_rolling_restart.model.observation import NodeObservation
from kafka_rolling_restart.roll.gate import clearance, run_checks
from kafka_rolling_restart.roll.gate.run_checks import GATE_CHECKS
from kafka_rolling_restart.rules.gate import (
    CheckResult,
    Decision,
    Gate,
    GateCheck,
    next_round,
    next_step,
    with_result,
)
from kafka_rolling_restart.rules.guard import Facts, Failure, guard_takes_over
from kafka_rolling_restart.rules.liveness import (
    Condition,
    ProcessChange,
    condition_of,
    which_process,
    why_not_running,
)
from tests.simulation.clock import FOREVER, WorldClock
from tests.simulation.lock import RecordingLock
from tests.simulation.schedule import KRAFT, BrokerBehaviour, Fault, FaultKind, Schedule
from tests.simulation.world import World

PACKAGE = Path(kafka_rolling_restart.__file__).parent


def test_every_check_function_is_a_row_of_the_gate():
    members = {**vars(gate_checks), **vars(run_checks)}
    functions = {function for name, function in members.items() if name.startswith("check_")}
    assert functions == {check.run for check in GATE_CHECKS}


@pytest.mark.parametrize("check", [gate_checks.check_quorum, gate_checks.check_listeners])
def test_a_check_fails_if_its_facts_were_not_gathered(check):
    roll = World(Schedule((BrokerBehaviour(),) * 3, registry=KRAFT)).make_roll()
    voters = [node for node in roll.brokers.values() if node.is_controller]
    with pytest.raises(gate_checks.FactNotGathered):
        check(Probe(watch=roll.watch, clock=roll.clock, batch=voters))


def test_only_a_clearance_or_a_lost_line_sends_a_stop():
    sources = {path: path.read_text(encoding="utf-8") for path in PACKAGE.rglob("*.py")}
    found = [path for path, text in sources.items() if re.search(r"(?<![\w.])Stop\(\w", text)]
    assert sorted(found) == [PACKAGE / "roll/gate/clearance.py", PACKAGE / "roll/leave_stopped.py"]


def test_roll_package_leaves_refusals_to_the_rules():
    for path in (PACKAGE / "roll").rglob("*.py"):
        nodes = ast.walk(ast.parse(path.read_text(encoding="utf-8")))
        read = {node.attr for node in nodes if isinstance(node, ast.Attribute)}
        assert not read & {"refusal", "is_refused"}, path


DOWN = Facts(Failure.MAY_BE_DOWN)
RESTARTS = DOWN._replace(start_ends_node=True)


@pytest.mark.parametrize(
    ("facts", "takes_over"),
    [
        (Facts(Failure.NODE_IS_UP), False),
        (Facts(Failure.HIT_ANOTHER_NODE), True),
        (Facts(Failure.HIT_ANOTHER_NODE, start_ends_node=True), False),
        (DOWN, True),
        (DOWN._replace(starts_do_not_help=True), False),
        (DOWN._replace(starts_do_not_help=True, cluster_answers=False), True),
        (DOWN._replace(is_starting=True, is_process_visible=False), True),
        (RESTARTS, True),
        (RESTARTS._replace(is_starting=True), True),
        (RESTARTS._replace(is_process_visible=False), True),
        (RESTARTS._replace(is_starting=True, is_process_visible=False), False),
    ],
)
def test_guard_takes_over_in_the_expected_cases(facts, takes_over):
    assert guard_takes_over(facts) is takes_over


def test_a_closed_port_of_an_agent_shows_nothing_about_its_broker():
    refused = MetricsReading(0, 0, reason="refused", refusal=Refusal.SOURCE)
    sighting = NodeObservation(Membership(Presence.PRESENT), refused)
    assert (which_process(sighting), condition_of(sighting)) == (
        ProcessChange.UNKNOWN,
        Condition.UNSEEN,
    )
    sighting = replace(sighting, reading=replace(refused, refusal=Refusal.NODE))
    assert (which_process(sighting), condition_of(sighting)) == (ProcessChange.GONE, Condition.GONE)


THREE = (BrokerBehaviour(),) * 3


def said(world):
    return world.output


def test_member_without_metrics_is_not_reported_as_having_left():
    garbage = Fault(
        FaultKind.PROXY_GARBAGE, node_index=2, after_stop=1, delay_s=1, duration_s=FOREVER
    )
    world = World(Schedule(THREE, faults=(garbage,)))
    assert world.run().exit_code == 4
    assert "still in the cluster, but metrics are unavailable: broker 3" in said(world)
    assert "another-broker-away" not in said(world) and "not stopped by this run" not in said(world)


def test_controller_of_a_batch_is_not_stopped_during_an_external_shutdown():
    stopped_twice = []

    class Watched(World):
        def on_stop_command(self, server):
            stopped_twice.append(bool(server.jvm.is_stop_requested))
            super().on_stop_command(server)

    natures = (
        BrokerBehaviour(unregisters_after_s=9.0),
        BrokerBehaviour(),
        BrokerBehaviour(unregisters_after_s=3.0),
        BrokerBehaviour(),
    )
    by_others = Fault(FaultKind.RESTARTED_EXTERNALLY, node_index=0, after_stop=1, delay_s=0.2)
    world = Watched(
        Schedule(
            natures,
            faults=(by_others,),
            max_unavailable=2,
            has_usable_listener=True,
            replication_factor=2,
        )
    )
    assert world.run().exit_code == 0
    assert stopped_twice == [False] * 3
    assert "from outside this run: pid 100 is shutting down" in said(world)


@pytest.mark.parametrize("result", [CheckResult(defers=True), CheckResult(outdates=True)])
def test_the_controller_of_a_batch_gets_no_stop_unless_the_gate_clears_it(result, monkeypatch):
    check = GateCheck(lambda current: result if current.away else CheckResult(), "", max_age_s=600)
    monkeypatch.setattr(clearance, "GATE_CHECKS", (check, *GATE_CHECKS))
    world = World(
        Schedule(
            (BrokerBehaviour(),) * 4,
            max_unavailable=2,
            has_usable_listener=True,
            replication_factor=2,
        )
    )
    assert world.run().exit_code == 0
    assert len(world.stops) == 4
    assert "will not be stopped together with" in said(world)


@pytest.mark.parametrize(("answers_after", "is_healthy"), [(2.5, True), (60.0, False)])
def test_a_health_check_and_a_stop_agree_on_a_slow_listener(answers_after, is_healthy):
    clock, delay = WorldClock(), 0.0

    def read_many(ids, *, timeout=0.0):
        clock.sleep(min(delay, timeout))
        return dict.fromkeys(
            ids, MetricsReading(0, 0, metrics=Metrics(3) if delay <= timeout else None)
        )

    listeners = Listeners(read_many, clock)
    listeners.learn([2])
    listeners.ask([2])
    delay = answers_after
    assert (not judge_answers(listeners.ask([2]))) is is_healthy
    assert (not listeners.unresponsive([2])) is is_healthy


@pytest.mark.parametrize("speaks_kafka", [False, True])
def test_another_broker_that_is_shutting_down_blocks_a_stop(speaks_kafka):
    world = World(Schedule(THREE, has_usable_listener=speaks_kafka))
    roll = world.make_roll()
    probe = Probe(watch=roll.watch, clock=roll.clock, batch=[roll.brokers[1]])
    roll.watch.check()
    world.clock.sleep(5)
    assert gate_checks.check_metrics(probe).reasons == ()
    world.servers[2].jvm.state = 6
    world.clock.sleep(5)
    codes = [reason.code for reason in gate_checks.check_metrics(probe).reasons]
    world.exit_tool()
    assert codes == ["broker-not-running"]


def test_member_that_refuses_connections_is_not_reported_as_having_left():
    world = World(Schedule(THREE, registry=KRAFT, plan_size=1))
    serving = world.registry.serving

    def refusing(ids, timeout):
        answers = dict(serving(ids, timeout))
        if world.roll.done and 1 in answers:
            answers[1] = ListenerStatus(False, True, "refused")
        return answers

    world.registry.serving = refusing
    assert world.run().exit_code == 5
    assert "stopped responding after the restart, although the cluster still" in said(world)
    assert "left the cluster" not in said(world)


@pytest.mark.parametrize(
    ("restarted", "status"), [({"delay_s": 1}, 0), ({"after_stop": 1, "delay_s": 9}, 4)]
)
def test_only_a_restart_while_the_lock_was_lost_ends_the_run(restarted, status):
    faults = (
        Fault(FaultKind.RESTARTED_EXTERNALLY, node_index=2, **restarted),
        Fault(FaultKind.LOCK_SESSION_EXPIRES, after_stop=1, delay_s=8),
    )
    world = World(Schedule(THREE, faults=faults))
    assert world.run().exit_code == status
    assert ("[lock-lost]" if status else "[lock-taken-again]") in said(world)


def name_of(check):
    return check.run.__name__.removeprefix("check_")


def asked_until_clear(gate, takes):
    """Return the names of the checks that run, if these take so many seconds."""
    asked, now = [], 0.0
    while (step := next_step(gate)) is not Decision.CLEAR:
        if step is Decision.REPEAT:
            gate = next_round(gate)
            continue
        asked.append(name_of(step))
        began, now = now, now + takes.get(name_of(step), 0.01)
        gate = with_result(gate, step, CheckResult(began_at=began, ended_at=now))
    return asked


ROUND = [name_of(check) for check in GATE_CHECKS]


@pytest.mark.parametrize(
    ("usual_s", "takes", "asked"),
    [
        (0.1, {}, ROUND),
        (0.1, {"node": 500, "cluster": 30, "lock": 2.5}, ROUND),
        (0.1, {"lock": 4}, [*ROUND * 4, "metrics", "listeners", "quorum"]),
        (0.1, {"partitions": 16}, [*ROUND * 4, "metrics"]),
        (3.0, {"partitions": 16, "lock": 4}, ROUND),
        (6.0, {"quorum": 2, "lock": 7}, [*ROUND, "listeners"]),
    ],
)
def test_stale_checks_are_repeated_a_limited_number_of_times(usual_s, takes, asked):
    assert asked_until_clear(Gate(GATE_CHECKS, streak_s=110, usual_s=usual_s), takes) == asked


@pytest.mark.parametrize("more", [{"registry": KRAFT}, {}], ids=["listeners", "metrics"])
def test_broker_death_during_a_slow_lock_check_blocks_the_stop(more):
    class SlowLock(RecordingLock):
        def ensure_held(self):
            self._clock.sleep(15.0)
            return super().ensure_held()

    def run(*faults):
        world = World(Schedule(THREE, faults=faults, plan_size=1, **more))
        world.lock.release()
        world.lock = SlowLock(world)
        world.run()
        return world

    calm = run()
    (stop,) = calm.stops
    assert not run(Fault(FaultKind.CRASHES, node_index=2, delay_s=stop.at - calm.began - 12)).stops


def test_architecture_page_matches_the_gate_checks():
    manual = (PACKAGE.parent / "docs/development/architecture.rst").read_text(encoding="utf-8")
    section = manual.partition("The checks before a stop\n")[2].partition("Retries of a start")[0]
    rows = [
        (row.protects, f"{row.max_age_s:g} s{' + streak' * row.plus_streak}") for row in GATE_CHECKS
    ]
    assert re.findall(r"^(\S.*\.) {2,}(\d.*)$", section, re.MULTILINE) == rows


def test_refused_metrics_port_blocks_a_stop_but_a_timeout_does_not():
    late = MetricsReading(0, 0, reason="timed out")
    refused = replace(late, refusal=Refusal.SOURCE)
    assert [[why.code for why in why_not_running(2, one)] for one in (late, refused)] == [
        [],
        ["no-metrics"],
    ]


def test_time_in_suspend_is_treated_as_time_without_the_lock():
    class Asleep(RecordingLock):
        def ensure_held(self):
            if was_lost := super().ensure_held():
                world.roll.lease.held_on -= 1800
            return was_lost

    faults = (
        Fault(FaultKind.RESTARTED_EXTERNALLY, node_index=2, delay_s=1),
        Fault(FaultKind.LOCK_SESSION_EXPIRES, after_stop=1, delay_s=8),
    )
    world = World(Schedule(THREE, faults=faults))
    world.lock.release()
    world.lock = Asleep(world)
    assert world.run().exit_code == 4 and "[lock-lost]" in said(world)
