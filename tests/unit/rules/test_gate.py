"""The checks before a stop (the gate), and their consistency with the health checks."""

import ast
import re
from dataclasses import replace
from pathlib import Path

import pytest

import kafka_rolling_restart
from kafka_rolling_restart.cluster import gate_checks
from kafka_rolling_restart.cluster.gate_checks import Probe
from kafka_rolling_restart.cluster.listeners import Listeners, judge_answers
from kafka_rolling_restart.errors import ExitStatus
from kafka_rolling_restart.model.broker import RUNNING, Metrics, MetricsReading, Refusal
from kafka_rolling_restart.model.membership import ListenerStatus, Membership, Presence
from kafka_rolling_restart.model.observation import NodeObservation
from kafka_rolling_restart.model.verdict import Reason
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
from tests.support.worlds.schedules import HEALTHY_BROKER

PACKAGE = Path(kafka_rolling_restart.__file__).parent
THREE_BROKERS = (HEALTHY_BROKER,) * 3
PENDING_CONTROLLED_SHUTDOWN = 6  # a value of Kafka's BrokerState metric


def test_every_check_function_is_listed_in_gate_checks():
    members = {**vars(gate_checks), **vars(run_checks)}
    functions = {function for name, function in members.items() if name.startswith("check_")}
    assert functions == {check.run for check in GATE_CHECKS}


@pytest.mark.parametrize("check", [gate_checks.check_quorum, gate_checks.check_listeners])
def test_a_check_fails_if_its_facts_were_not_gathered(check):
    """These checks need facts that earlier checks store in the probe. A new probe has none."""
    roll = World(Schedule(THREE_BROKERS, registry=KRAFT)).make_roll()
    voters = [node for node in roll.brokers.values() if node.is_controller]
    with pytest.raises(gate_checks.FactNotGathered):
        check(Probe(watch=roll.watch, clock=roll.clock, batch=voters))


def test_only_the_clearance_and_leave_stopped_modules_create_a_stop():
    """A `Stop` that is created anywhere else could bypass the checks before a stop."""
    sources = {path: path.read_text(encoding="utf-8") for path in PACKAGE.rglob("*.py")}
    stop_call = re.compile(r"(?<![\w.])Stop\(\w")
    calling_modules = [path for path, text in sources.items() if stop_call.search(text)]

    assert sorted(calling_modules) == [
        PACKAGE / "roll/gate/clearance.py",
        PACKAGE / "roll/losses/leave_stopped.py",
    ]


def test_roll_package_does_not_interpret_refused_connections_itself():
    """The rules decide what a refused connection means, so roll/ must not read these attributes."""
    for path in (PACKAGE / "roll").rglob("*.py"):
        nodes = ast.walk(ast.parse(path.read_text(encoding="utf-8")))
        attribute_names = {node.attr for node in nodes if isinstance(node, ast.Attribute)}
        assert not attribute_names & {"refusal", "is_refused"}, path


NODE_DOWN = Facts(Failure.MAY_BE_DOWN)
DOWN_AND_START_RESTARTS = NODE_DOWN._replace(start_ends_node=True)


@pytest.mark.parametrize(
    ("facts", "takes_over"),
    [
        pytest.param(Facts(Failure.NODE_IS_UP), False, id="node is up"),
        pytest.param(Facts(Failure.HIT_ANOTHER_NODE), True, id="stop hit another node"),
        pytest.param(
            Facts(Failure.HIT_ANOTHER_NODE, start_ends_node=True),
            False,
            id="stop hit another node, and a start would restart this one",
        ),
        pytest.param(NODE_DOWN, True, id="node may be down"),
        pytest.param(
            NODE_DOWN._replace(starts_do_not_help=True), False, id="more starts would not help"
        ),
        pytest.param(
            NODE_DOWN._replace(starts_do_not_help=True, cluster_answers=False),
            True,
            id="starts failed while the cluster was unavailable",
        ),
        pytest.param(
            NODE_DOWN._replace(is_starting=True, is_process_visible=False),
            True,
            id="starting node is invisible, but a start is harmless",
        ),
        pytest.param(DOWN_AND_START_RESTARTS, True, id="start command is a restart"),
        pytest.param(
            DOWN_AND_START_RESTARTS._replace(is_starting=True),
            True,
            id="starting node is visible to the guard",
        ),
        pytest.param(
            DOWN_AND_START_RESTARTS._replace(is_process_visible=False),
            True,
            id="invisible node is not starting",
        ),
        pytest.param(
            DOWN_AND_START_RESTARTS._replace(is_starting=True, is_process_visible=False),
            False,
            id="guard would restart a starting node that it cannot see",
        ),
    ],
)
def test_guard_takes_over_in_the_expected_cases(facts, takes_over):
    """The guard is a process on the node's host. After a failed restart, it can take over and start
    the node. It does not take over if the node is up, or if repeated starts failed while the
    cluster was available.

    `start_ends_node` means that the start command is a restart, as in DOWN_AND_START_RESTARTS. The
    guard then does not take over if that command could stop a running process."""
    assert guard_takes_over(facts) is takes_over


def test_closed_port_of_a_metrics_agent_does_not_mean_that_the_broker_is_down():
    """The cluster lists a broker, but a connection to it is refused. If the port is the metrics
    agent's (SOURCE), the broker's condition is unknown (UNSEEN). If the port is the broker's own
    (NODE), the broker is down (GONE)."""
    refused_reading = MetricsReading(
        asked_at=0, answered_at=0, reason="refused", refusal=Refusal.SOURCE
    )
    observation = NodeObservation(Membership(Presence.PRESENT), refused_reading)
    assert which_process(observation) == ProcessChange.UNKNOWN
    assert condition_of(observation) == Condition.UNSEEN

    observation = replace(observation, reading=replace(refused_reading, refusal=Refusal.NODE))
    assert which_process(observation) == ProcessChange.GONE
    assert condition_of(observation) == Condition.GONE


def test_member_without_metrics_is_not_reported_as_having_left():
    """After the first stop, broker 3 (index 2) keeps running, but its metrics become unreadable."""
    invalid_metrics = Fault(
        FaultKind.PROXY_GARBAGE, node_index=2, after_stop=1, delay_s=1, duration_s=FOREVER
    )
    world = World(Schedule(THREE_BROKERS, faults=(invalid_metrics,)))

    assert world.run().exit_code == ExitStatus.ENDED_EARLY
    assert "still in the cluster, but metrics are unavailable: broker 3" in world.output
    assert "another-broker-away" not in world.output
    assert "not stopped by this run" not in world.output


def test_controller_of_a_batch_is_not_stopped_during_an_external_shutdown():
    """The controller, broker 1, is due to be stopped last in its batch. Another user begins to
    restart it first. The run must detect that shutdown, and send no stop command of its own."""
    was_already_stopping = []

    class StopRecordingWorld(World):
        def on_stop_command(self, server):
            was_already_stopping.append(bool(server.jvm.is_stop_requested))
            super().on_stop_command(server)

    # Broker 1 shuts down more slowly than broker 3, so it is still registered at its turn.
    brokers = (
        BrokerBehaviour(unregisters_after_s=9.0),
        HEALTHY_BROKER,
        BrokerBehaviour(unregisters_after_s=3.0),
        HEALTHY_BROKER,
    )
    # Another user restarts the controller (broker 1) just after the run's first stop command.
    external_restart = Fault(
        FaultKind.RESTARTED_EXTERNALLY, node_index=0, after_stop=1, delay_s=0.2
    )
    world = StopRecordingWorld(
        Schedule(
            brokers,
            faults=(external_restart,),
            max_unavailable=2,
            has_usable_listener=True,
            replication_factor=2,
        )
    )

    assert world.run().exit_code == ExitStatus.DONE
    # The run stops only the three other brokers. Pid 100 is the controller's original process.
    assert was_already_stopping == [False] * 3
    assert "from outside this run: pid 100 is shutting down" in world.output


@pytest.mark.parametrize("result", [CheckResult(defers=True), CheckResult(outdates=True)])
def test_controller_of_a_batch_is_stopped_only_if_the_gate_clears_it(result, monkeypatch):
    """Four brokers are restarted in pairs. Just before the controller's stop, a check reports that
    another broker must go first (`defers`), or that earlier results are stale (`outdates`). The
    controller leaves its batch and is restarted later."""

    def run_check(probe):
        # The controller is stopped last, when the rest of its batch is already down (`away`).
        return result if probe.away else CheckResult()

    check = GateCheck(run_check, protects="", max_age_s=600)
    monkeypatch.setattr(clearance, "GATE_CHECKS", (check, *GATE_CHECKS))
    world = World(
        Schedule(
            (HEALTHY_BROKER,) * 4,
            max_unavailable=2,
            has_usable_listener=True,
            replication_factor=2,
        )
    )

    assert world.run().exit_code == ExitStatus.DONE
    assert len(world.stops) == 4
    assert "will not be stopped together with" in world.output


@pytest.mark.parametrize(("response_time_s", "is_healthy"), [(2.5, True), (60.0, False)])
def test_a_health_check_and_a_stop_agree_on_a_slow_listener(response_time_s, is_healthy):
    """Broker 2 responds to its first pings at once. The ping timeout is the usual response time
    plus 3 s, so it becomes 3 s. The broker then slows down. Both the health check and the check
    before a stop must accept a delay of 2.5 s and reject one of 60 s."""
    clock = WorldClock()
    delay_s = 0.0

    def read_many(ids, *, timeout=0.0):
        clock.sleep(min(delay_s, timeout))
        metrics = Metrics(state=RUNNING) if delay_s <= timeout else None
        return dict.fromkeys(ids, MetricsReading(asked_at=0, answered_at=0, metrics=metrics))

    listeners = Listeners(read_many, clock)
    listeners.learn([2])
    listeners.ask([2])

    delay_s = response_time_s
    passes_health_check = not judge_answers(listeners.ask([2]))
    allows_stop = not listeners.unresponsive([2])

    assert passes_health_check is is_healthy
    assert allows_stop is is_healthy


@pytest.mark.parametrize("has_usable_listener", [False, True])
def test_another_broker_that_is_shutting_down_blocks_a_stop(has_usable_listener):
    """Broker 1 is about to be stopped. The metrics check passes at first, and fails once another
    broker reports a controlled shutdown."""
    reading_expiry_s = 5  # the check does not read the metrics again while they are recent
    world = World(Schedule(THREE_BROKERS, has_usable_listener=has_usable_listener))
    roll = world.make_roll()
    probe = Probe(watch=roll.watch, clock=roll.clock, batch=[roll.brokers[1]])
    roll.watch.check()
    world.clock.sleep(reading_expiry_s)
    assert gate_checks.check_metrics(probe).reasons == ()

    world.servers[2].jvm.state = PENDING_CONTROLLED_SHUTDOWN
    world.clock.sleep(reading_expiry_s)
    codes = [reason.code for reason in gate_checks.check_metrics(probe).reasons]
    world.exit_tool()
    assert codes == ["broker-not-running"]


def test_member_that_refuses_connections_is_not_reported_as_having_left():
    """Broker 1 rejoins the cluster after its restart, and then its listener refuses connections.
    The cluster still lists the broker, so the error must say that it stopped responding."""
    world = World(Schedule(THREE_BROKERS, registry=KRAFT, plan_size=1))
    original_serving = world.registry.serving

    def refuse_after_restart(ids, timeout):
        statuses = dict(original_serving(ids, timeout))
        if world.roll.done and 1 in statuses:
            statuses[1] = ListenerStatus(serves=False, refused=True, reason="refused")
        return statuses

    world.registry.serving = refuse_after_restart

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    assert "stopped responding after the restart, although the cluster still" in world.output
    assert "left the cluster" not in world.output


@pytest.mark.parametrize(
    ("restart_timing", "expected_exit_code", "expected_code"),
    [
        pytest.param(
            {"delay_s": 1},
            ExitStatus.DONE,
            "[lock-taken-again]",
            id="restart while the lock is held",
        ),
        pytest.param(
            {"after_stop": 1, "delay_s": 9},
            ExitStatus.ENDED_EARLY,
            "[lock-lost]",
            id="restart while the lock is lost",
        ),
    ],
)
def test_external_restart_aborts_the_run_only_if_the_lock_was_lost_at_the_time(
    restart_timing, expected_exit_code, expected_code
):
    """The run loses its lock 8 s after its first stop. Another process restarts a broker either
    before or after that loss. A restart after the loss may come from a second run, so this run
    aborts. After an earlier restart, the run takes the lock again and continues."""
    faults = (
        Fault(FaultKind.RESTARTED_EXTERNALLY, node_index=2, **restart_timing),
        Fault(FaultKind.LOCK_SESSION_EXPIRES, after_stop=1, delay_s=8),
    )
    world = World(Schedule(THREE_BROKERS, faults=faults))

    assert world.run().exit_code == expected_exit_code
    assert expected_code in world.output


def name_of(check):
    return check.run.__name__.removeprefix("check_")


def checks_run_until_clear(gate, durations_s):
    """Return the names of the checks that run. ``durations_s`` has the duration of slow checks."""
    check_names = []
    now = 0.0
    while (step := next_step(gate)) is not Decision.CLEAR:
        if step is Decision.REPEAT:
            gate = next_round(gate)
            continue
        check_names.append(name_of(step))
        began_at = now
        now = now + durations_s.get(name_of(step), 0.01)
        gate = with_result(gate, step, CheckResult(began_at=began_at, ended_at=now))
    return check_names


ALL_CHECKS = [name_of(check) for check in GATE_CHECKS]


@pytest.mark.parametrize(
    ("usual_response_s", "durations_s", "expected_checks"),
    [
        pytest.param(0.1, {}, ALL_CHECKS, id="all checks are fast"),
        pytest.param(
            0.1, {"node": 500, "cluster": 30, "lock": 2.5}, ALL_CHECKS, id="no result becomes stale"
        ),
        pytest.param(
            0.1,
            {"lock": 4},
            [*ALL_CHECKS * 4, "metrics", "listeners", "quorum"],
            id="slow lock check",
        ),
        pytest.param(
            0.1, {"partitions": 16}, [*ALL_CHECKS * 4, "metrics"], id="slow partition check"
        ),
        pytest.param(
            3.0, {"partitions": 16, "lock": 4}, ALL_CHECKS, id="slow cluster allows older results"
        ),
        pytest.param(
            6.0,
            {"quorum": 2, "lock": 7},
            [*ALL_CHECKS, "listeners"],
            id="only the listener check becomes stale",
        ),
    ],
)
def test_stale_checks_are_repeated_a_limited_number_of_times(
    usual_response_s, durations_s, expected_checks
):
    """The checks before a stop run in a fixed order, and each result has a maximum age. The
    relevant checks are node, cluster (20 s), metrics (15 s), partitions (10 s), listeners (6 s),
    quorum (3 s) and lock.

    `durations_s` makes some checks slow, so earlier results may become stale. The tool then runs
    all checks again, for at most four rounds in total. After that, it repeats only the most
    time-critical checks.

    A slow cluster gets higher maximum ages. They double if `usual_response_s` is 3 s, and quadruple
    if it is 6 s. Even then, the tool repeats the listener check alone if its result is older than 6
    s."""
    gate = Gate(GATE_CHECKS, streak_s=110, usual_s=usual_response_s)
    assert checks_run_until_clear(gate, durations_s) == expected_checks


@pytest.mark.parametrize(
    "schedule_options", [{"registry": KRAFT}, {}], ids=["listeners", "metrics"]
)
def test_broker_death_during_a_slow_lock_check_blocks_the_stop(schedule_options):
    """Another broker crashes during a slow lock check, after the other checks have passed. The run
    must check again and send no stop. The case id says which check detects the crash."""

    class SlowLock(RecordingLock):
        def ensure_held(self):
            self._clock.sleep(15.0)
            return super().ensure_held()

    def run_with_slow_lock(*faults):
        world = World(Schedule(THREE_BROKERS, faults=faults, plan_size=1, **schedule_options))
        world.lock.release()
        world.lock = SlowLock(world)
        world.run()
        return world

    # A run without faults shows when the stop is sent.
    baseline_world = run_with_slow_lock()
    (stop,) = baseline_world.stops
    stop_after_s = stop.at - baseline_world.began

    # Another broker crashes 12 s before that time, during the 15 s lock check.
    crash = Fault(FaultKind.CRASHES, node_index=2, delay_s=stop_after_s - 12)
    world = run_with_slow_lock(crash)

    assert not world.stops


def test_architecture_page_matches_the_gate_checks():
    manual = (PACKAGE.parent / "docs/development/architecture.rst").read_text(encoding="utf-8")
    section = manual.partition("The checks before a stop\n")[2].partition("Retries of a start")[0]
    # Each table row has a sentence, at least two spaces, and the maximum age.
    documented_rows = re.findall(r"^(\S.*\.) {2,}(\d.*)$", section, re.MULTILINE)

    expected_rows = []
    for check in GATE_CHECKS:
        suffix = " + streak" if check.plus_streak else ""
        expected_rows.append((check.protects, f"{check.max_age_s:g} s{suffix}"))

    assert documented_rows == expected_rows


def test_refused_metrics_port_blocks_a_stop_but_a_timeout_does_not():
    """Before a stop, the metrics of another broker cannot be read. A refused connection may mean
    that the broker is down, so it blocks the stop. A timeout may only mean slow metrics."""
    timed_out_reading = MetricsReading(asked_at=0, answered_at=0, reason="timed out")
    refused_reading = replace(timed_out_reading, refusal=Refusal.SOURCE)

    assert not list(why_not_running(broker_id=2, reading=timed_out_reading))
    assert [reason.code for reason in why_not_running(broker_id=2, reading=refused_reading)] == [
        "no-metrics"
    ]


def test_time_in_suspend_is_treated_as_time_without_the_lock():
    """Another process restarts a broker. Later, the run finds its lock expired after a 30-minute
    suspend. The restart may be the work of a second run during the suspend, so this run aborts."""

    class SuspendedLock(RecordingLock):
        def ensure_held(self):
            if was_lost := super().ensure_held():
                # Simulate the suspend by backdating the wall-clock time of the last lock check.
                world.roll.lease.held_on -= 1800
            return was_lost

    faults = (
        Fault(FaultKind.RESTARTED_EXTERNALLY, node_index=2, delay_s=1),
        Fault(FaultKind.LOCK_SESSION_EXPIRES, after_stop=1, delay_s=8),
    )
    world = World(Schedule(THREE_BROKERS, faults=faults))
    world.lock.release()
    world.lock = SuspendedLock(world)

    assert world.run().exit_code == ExitStatus.ENDED_EARLY
    assert "[lock-lost]" in world.output


def gate_with_result_of_age(age_s, last_result, plus_streak=False):
    """The first check may be 60 s old, and a streak takes 110 s."""
    first = GateCheck(lambda _round: CheckResult(), "", max_age_s=60, plus_streak=plus_streak)
    last = replace(first)
    results = {first: CheckResult(), last: replace(last_result, ended_at=age_s)}
    return Gate([first, last], streak_s=110, results=results)


@pytest.mark.parametrize(
    ("age_s", "plus_streak", "is_stale"), [(61, False, True), (169, True, False), (171, True, True)]
)
def test_only_some_results_outlast_a_streak_of_health_checks(age_s, plus_streak, is_stale):
    assert gate_with_result_of_age(age_s, CheckResult(), plus_streak).is_stale == is_stale


@pytest.mark.parametrize(
    ("result", "slow_rounds"),
    [(CheckResult(), 1), (CheckResult(outdates=True), 0), (CheckResult((Reason("x", "x"),)), 0)],
    ids=["only slow", "outdated", "held back"],
)
def test_round_that_failed_anyway_does_not_count_towards_accepting_stale_results(
    result, slow_rounds
):
    assert next_round(gate_with_result_of_age(61, result)).slow_rounds == slow_rounds
