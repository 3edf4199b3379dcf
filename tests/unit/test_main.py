"""The main loop of a roll. Most tests restart a single broker of a simulated cluster."""

import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import pytest

from kafka_rolling_restart.cli import config_files as config
from kafka_rolling_restart.cli.prompts import confirm
from kafka_rolling_restart.errors import ExitStatus, Interrupted
from kafka_rolling_restart.hosts.base import LastLogErrors
from kafka_rolling_restart.hosts.probing import WITH_SBIN
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import ClusterState
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.verdict import Health
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.settings.run import RunSettings
from kafka_rolling_restart.signals import IGNORED, LEFT_BEHIND, OBEYED
from tests.simulation.schedule import (
    FOREIGN_NODE,
    KRAFT,
    OWN_AND_FOREIGN_NODE,
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
    Schedule,
    Signal,
)
from tests.simulation.world import World
from tests.support.fakes.common import CapturedOutput
from tests.support.worlds.schedules import FAILING_COMMAND, HEALTHY_BROKER, NO_EFFECT
from tests.support.worlds.single_restart import (
    INTERNAL_ERROR,
    MUST_NOT_RUN,
    RAISE_ERROR,
    TASK_ERRORS,
    UNDER_REPLICATED,
    SingleRestartWorld,
    Task,
    raising,
    silence_metrics,
    start_externally,
    three_voter_state,
    world_with_gate_states,
)

# Nine start attempts are more than a run makes before it gives up.
NO_START_TAKES_EFFECT = (NO_EFFECT,) * 9
EVERY_START_FAILS = (FAILING_COMMAND,) * 9


@pytest.fixture
def world() -> SingleRestartWorld:
    return SingleRestartWorld()


def test_interrupted_prompt_is_followed_by_a_newline(world: SingleRestartWorld) -> None:
    """Ctrl-C arrives while the confirmation prompt is being written to the terminal (drain)."""
    writer = CapturedOutput()
    plan = world.make_roll().plan
    report = Report(writer)
    writer.drain = raising(Interrupted(signal.SIGINT, "SIGINT"))  # type: ignore[method-assign]
    cluster = config.of_zookeeper("zk")
    settings = RunSettings(stop_command="stop", start_command="start")

    confirm(settings, cluster, brokers=[], report=report)  # an empty plan needs no prompt
    with pytest.raises(Interrupted) as raised:
        confirm(settings, cluster, brokers=plan, report=report)

    # The tool treats Ctrl-C at the prompt as the reply "no".
    assert raised.value.code == "not-confirmed"
    assert writer.lines[-2:] == ["Restart 1 broker of zk, one at a time? [y/N] ", "\n"]


def test_run_continues_after_reacquiring_the_lock_if_no_jvm_changed() -> None:
    """All sessions expire before the stop, so the run loses its lock and takes it again.

    The broker still has the same JVM, which shows that no other run restarted it in the meantime.
    The run may therefore continue. Before the stop, it repeats its two healthy checks, which are
    one check interval apart.
    """
    expiry = Fault(FaultKind.ALL_SESSIONS_EXPIRE, delay_s=4)
    world = SingleRestartWorld(HEALTHY_BROKER, expiry)

    assert world.run().exit_code == 0
    assert any("[lock-taken-again]" in line for line in world.console.errors)
    assert world.stops[0].at >= world.began + expiry.delay_s + world.schedule.check_interval_s


def test_lock_is_uncertain_until_external_restarts_are_ruled_out() -> None:
    """The run loses its lock and reacquires it. The metrics are then unreadable for 3 s.

    Only the metrics show whether another run restarted a broker in the meantime. The run therefore
    reports lock-uncertain first, and lock-taken-again once it can read them.
    """
    world = SingleRestartWorld(HEALTHY_BROKER, Fault(FaultKind.ALL_SESSIONS_EXPIRE, delay_s=4))
    ensure_held = world.lock.ensure_held

    def garble_metrics_if_lost() -> bool:
        if was_reacquired := ensure_held():
            world.proxies[0].garbage_until = world.clock.now() + 3  # type: ignore[union-attr]
        return was_reacquired

    world.lock.ensure_held = garble_metrics_if_lost  # type: ignore[method-assign]
    assert world.run().exit_code == 0

    lock_codes = [code for code in world.codes if code.startswith("lock-")]
    assert lock_codes == ["lock-uncertain", "lock-taken-again"]


def test_health_is_rechecked_after_a_lock_outage() -> None:
    """The registry, which stores the lock, becomes unreachable just before the stop.

    Writing the recovery marker takes 2 s, which leaves time for the outage to begin between the
    last health check and the stop.
    """
    outage = Fault(FaultKind.REGISTRY_UNREACHABLE, delay_s=6, duration_s=50)
    world = SingleRestartWorld(HEALTHY_BROKER, outage, marker_write_s=2.0)

    assert world.run().exit_code == 0

    outage_ended_at = world.began + outage.delay_s + outage.duration_s
    # After the outage, the stop waits for two new healthy checks, one interval apart.
    assert world.stops[0].at >= outage_ended_at + world.schedule.check_interval_s

    retry_warnings = [line for line in world.console.errors if "Retrying for up to " in line]
    assert len(retry_warnings) == 1


def test_stop_waits_for_an_external_shutdown() -> None:
    """For the first 12 s, the host reports that the broker is already shutting down.

    The run did not cause that shutdown, and must postpone its own stop command.
    """
    # With exporters, only the host can report the state of the broker's process.
    world = SingleRestartWorld(uses_exporters=True)
    find_process = world.host.find_process
    shutdown_ends_at = world.began + 12
    world.host.find_process = lambda: replace(  # type: ignore[method-assign]
        find_process(), is_stopping=world.clock.now() < shutdown_ends_at
    )

    assert world.run().exit_code == 0
    assert world.stops[0].at >= shutdown_ends_at
    assert "not-stopped-yet" in world.codes


def test_tasks_and_commands_run_in_the_order_of_kafka_utils(world: SingleRestartWorld) -> None:
    calls: list[tuple[str, int, int]] = []  # (task name, stops so far, starts so far)

    def recording_task(name: str) -> Task:
        return Task(lambda: calls.append((name, len(world.stops), len(world.starts))))

    world.pre_stop += [recording_task("first"), recording_task("second")]
    world.post_stop.append(recording_task("third"))
    world.post_start.append(recording_task("fourth"))

    assert world.run().exit_code == 0
    assert calls == [("first", 0, 0), ("second", 0, 0), ("third", 1, 0), ("fourth", 1, 1)]


def test_death_of_another_broker_is_reported_during_a_restart() -> None:
    """Broker 2 (index 1) crashes when broker 1 is stopped."""
    missing_ids: list[frozenset[int]] = []
    world = SingleRestartWorld(
        HEALTHY_BROKER, Fault(FaultKind.CRASHES, node_index=1, after_stop=1), unplanned_brokers=1
    )

    def record_missing_brokers() -> None:
        world.clock.sleep(30)
        missing_ids.append(world.snapshot.missing)

    world.post_stop.append(Task(record_missing_brokers))
    world.run_expecting(exit_code=ExitStatus.ENDED_EARLY)
    (warning,) = [line for line in world.console.lines if "has also left the cluster" in line]

    assert "broker 2 (n2) has also left the cluster" in warning
    assert missing_ids == [frozenset({2})]


def test_failing_summary_does_not_change_the_outcome() -> None:
    """The broker never starts, and that is reported although printing the summary raises."""
    world = SingleRestartWorld(BrokerBehaviour(start_attempts=NO_START_TAKES_EFFECT))
    world.report.summary = raising(ZeroDivisionError())  # type: ignore[method-assign]
    world.run_expecting(exit_code=ExitStatus.BROKER_DOWN)

    assert (world.ending.code, world.ending.commands) == ("broker-down", (START_COMMAND,))


def test_a_post_start_task_runs_once_the_cluster_is_healthy_again() -> None:
    """The cluster has a second broker, which is not restarted, and broker 1 catches up slowly."""
    delays_after_start_s: list[float] = []
    world = SingleRestartWorld(
        BrokerBehaviour(catch_up_s=40.0), registry=KRAFT, unplanned_brokers=1
    )

    def record_delay() -> None:
        delays_after_start_s.append(world.clock.now() - world.starts[0].at)

    world.post_start.append(Task(record_delay))

    assert world.run().exit_code == 0
    assert len(delays_after_start_s) == 1
    # The broker catches up for 40 s, and two healthy checks take another 5 s.
    assert delays_after_start_s[0] >= 45


def test_run_waits_for_health_after_a_disruptive_post_start_task(world: SingleRestartWorld) -> None:
    """A post-start task makes the metrics unavailable for 35 s.

    After the task, the run needs two new healthy checks, 5 s apart. It therefore cannot finish
    until 40 s after the outage began.
    """
    outage_times = []

    def interrupt_metrics() -> None:
        outage_times.append(world.clock.now())
        world.proxies[0].down_until = world.clock.now() + 35

    world.post_start.append(Task(interrupt_metrics))
    result = world.run()

    assert result.exit_code == 0
    assert result.at - outage_times[0] >= 40


START_COMMAND = "ssh n1 'service kafka1 start'"
STATUS_COMMAND = f"ssh n1 '{WITH_SBIN} service kafka1 status'"
RESUME_COMMAND = "resume 1"
WorldAction = Callable[[SingleRestartWorld], object]


def in_task(phase: str, action: WorldAction) -> WorldAction:
    """Return a setup step that adds a task for ``phase``. The task performs ``action``."""

    def add_task(world: SingleRestartWorld) -> None:
        getattr(world, phase).append(Task(partial(action, world)))

    return add_task


in_pre_stop_task = partial(in_task, "pre_stop")
in_post_stop_task = partial(in_task, "post_stop")
in_post_start_task = partial(in_task, "post_start")


def after_delay(seconds: float, action: WorldAction) -> WorldAction:
    return lambda world: world.clock.call_later(seconds, lambda: action(world))


def break_metrics(world: SingleRestartWorld) -> None:
    world.proxies[0].read = raising(INTERNAL_ERROR)  # type: ignore[method-assign,union-attr]


def fail_next_poll(world: SingleRestartWorld, error: BaseException) -> None:
    """Raise ``error`` from the next sleep between two polls of the restarting broker."""
    sleep = world.clock.sleep

    def break_once(seconds: float) -> None:
        if seconds != world.registry.poll_interval_s:
            return sleep(seconds)
        world.clock.sleep = sleep  # type: ignore[method-assign]
        raise error

    world.clock.sleep = break_once  # type: ignore[method-assign]


def send_sigterm(world: SingleRestartWorld) -> None:
    world.signals.handle(signal.SIGTERM)


def send_two_sigterms(world: SingleRestartWorld) -> None:
    send_sigterm(world)
    world.clock.sleep(2)
    send_sigterm(world)


def swallow_sigterm(world: SingleRestartWorld) -> None:
    with pytest.raises(Interrupted):
        send_sigterm(world)


def break_registry_and_fail(world: SingleRestartWorld) -> None:
    world.registry.observe = raising(INTERNAL_ERROR)
    raise RuntimeError("no space")


def add_a_controller(world: SingleRestartWorld) -> None:
    """Add a controller on the broker's host. Its host is unknown, as with Kafka before 3.9."""
    world.unregistered_brokers = {101: Broker(101, "", is_broker=False, is_controller=True)}
    world.host.has_fewer_lookalikes = lambda *_: True  # type: ignore[method-assign]


def refuse_stop_commands(world: SingleRestartWorld) -> None:
    world.machine.refused_stops = 99


@dataclass(frozen=True, kw_only=True)
class OutcomeCase:
    """A run that fails, and what it must report."""

    behaviour: BrokerBehaviour = HEALTHY_BROKER
    setup_steps: tuple[WorldAction, ...] = ()
    exit_code: int
    code: str
    broker_state: str
    start_count: int
    commands: tuple[str, ...] = ()  # the commands that the operator should run next
    message: str = ""  # part of the final message, or of the broker's entry in the report


HIDDEN_PROCESS = BrokerBehaviour(is_process_visible=False)
OUTCOME_CASES = {
    "no metrics": OutcomeCase(
        setup_steps=(silence_metrics,),
        exit_code=3,
        code="cluster-not-healthy",
        broker_state="untouched",
        start_count=0,
    ),
    "the stop is not sent": OutcomeCase(
        setup_steps=(refuse_stop_commands,),
        exit_code=3,
        code="stop-not-sent",
        broker_state="untouched",
        start_count=0,
        commands=(RESUME_COMMAND,),
    ),
    "the stop has no effect": OutcomeCase(
        behaviour=BrokerBehaviour(stop=NO_EFFECT),
        exit_code=4,
        code="stop-had-no-effect",
        broker_state="untouched",
        start_count=0,
        commands=(RESUME_COMMAND,),
    ),
    "the start fails": OutcomeCase(
        behaviour=BrokerBehaviour(start_attempts=EVERY_START_FAILS),
        exit_code=5,
        code="broker-down",
        broker_state="down",
        start_count=3,
        commands=(STATUS_COMMAND,),
        message="the start command failed",
    ),
    "the metrics become unreadable": OutcomeCase(
        setup_steps=(in_post_stop_task(break_metrics),),
        exit_code=5,
        code="broker-state-unknown",
        broker_state="restarted",
        start_count=1,
        commands=(START_COMMAND,),
        message="they could not be read",
    ),
    "the broker crashes after its restart": OutcomeCase(
        behaviour=BrokerBehaviour(crashes_after_s=(8.0,), logged_error="wrong"),
        exit_code=5,
        code="broker-failed-again",
        broker_state="down",
        start_count=1,
        commands=(START_COMMAND,),
        message="restart. Its log says: ConfigException",
    ),
    "a controller is also stopped": OutcomeCase(
        behaviour=BrokerBehaviour(stop=CommandBehaviour(stops_nodes=OWN_AND_FOREIGN_NODE)),
        setup_steps=(add_a_controller,),
        exit_code=5,
        code="stopped-another-node",
        broker_state="restarted",
        start_count=1,
        message="start it on n1",
    ),
    "another cluster's node is also stopped": OutcomeCase(
        behaviour=BrokerBehaviour(stop=CommandBehaviour(stops_nodes=OWN_AND_FOREIGN_NODE)),
        exit_code=5,
        code="stopped-another-node",
        broker_state="restarted",
        start_count=1,
        message="another Kafka process",
    ),
    "only another cluster's node is stopped": OutcomeCase(
        behaviour=BrokerBehaviour(
            stop=CommandBehaviour(stops_nodes=FOREIGN_NODE, exits_after_s=3.0)
        ),
        exit_code=5,
        code="stopped-another-node",
        broker_state="untouched",
        start_count=1,
        message="is DOWN. 1. For another Kafka node: start it on n1 now",
    ),
    "a pre-stop task fails": OutcomeCase(
        setup_steps=(in_pre_stop_task(RAISE_ERROR),),
        exit_code=4,
        code="task-failed",
        broker_state="untouched",
        start_count=0,
        commands=(RESUME_COMMAND,),
    ),
    "a pre-stop task disables the metrics": OutcomeCase(
        setup_steps=(in_pre_stop_task(silence_metrics),),
        exit_code=4,
        code="cluster-not-healthy",
        broker_state="untouched",
        start_count=0,
        commands=(RESUME_COMMAND,),
    ),
    **{
        f"a {phase} task raises {error!r}": OutcomeCase(
            setup_steps=(in_task(phase, raising(error)),),
            exit_code=4,
            code="task-failed",
            broker_state="restarted",
            start_count=1,
            commands=(RESUME_COMMAND,),
            message=type(error).__name__,
        )
        for phase in ("post_stop", "post_start")
        for error in TASK_ERRORS
    },
    "another user starts the broker": OutcomeCase(
        setup_steps=(in_post_stop_task(start_externally),),
        exit_code=4,
        code="started-by-others",
        broker_state="restarted",
        start_count=1,
        commands=(RESUME_COMMAND,),
    ),
    "another user restarts the broker": OutcomeCase(
        setup_steps=(
            after_delay(2, lambda world: world.server.restart_externally()),
            in_post_start_task(MUST_NOT_RUN),
        ),
        exit_code=4,
        code="tasks-not-run",
        broker_state="skipped",
        start_count=0,
        commands=(RESUME_COMMAND,),
    ),
    "a post-start task fails, and the broker's state is unknown": OutcomeCase(
        setup_steps=(in_post_start_task(break_registry_and_fail),),
        exit_code=5,
        code="broker-state-unknown",
        broker_state="restarted",
        start_count=1,
        commands=(START_COMMAND,),
        message="no space",
    ),
    "a signal in a post-stop task": OutcomeCase(
        setup_steps=(in_post_stop_task(send_sigterm),),
        exit_code=143,
        code="interrupted",
        broker_state="restarted",
        start_count=1,
        message="were cut short",
    ),
    "a signal that a task swallows": OutcomeCase(
        setup_steps=(in_post_start_task(swallow_sigterm),),
        exit_code=143,
        code="interrupted",
        broker_state="restarted",
        start_count=1,
        message="were cut short",
    ),
    "two signals in a post-stop task": OutcomeCase(
        setup_steps=(in_post_stop_task(send_two_sigterms),),
        exit_code=5,
        code="broker-left-stopped",
        broker_state="in hand",
        start_count=0,
        commands=(START_COMMAND,),
        message="the post-stop tasks or commands did not finish",
    ),
    "two signals during the start": OutcomeCase(
        behaviour=BrokerBehaviour(start_attempts=(CommandBehaviour(effect_after_s=40.0),)),
        setup_steps=(in_post_stop_task(after_delay(10, send_two_sigterms)),),
        exit_code=5,
        code="broker-left-stopped",
        broker_state="in hand",
        start_count=1,
        commands=(START_COMMAND,),
        message="sent the start",
    ),
    "two signals during the stop": OutcomeCase(
        behaviour=BrokerBehaviour(stop=NO_EFFECT),
        setup_steps=(in_pre_stop_task(after_delay(30, send_two_sigterms)),),
        exit_code=5,
        code="broker-left-stopped",
        broker_state="in hand",
        start_count=0,
        commands=(START_COMMAND,),
        message="the old process",
    ),
    "a signal in the first of two tasks": OutcomeCase(
        setup_steps=(in_post_start_task(send_sigterm), in_post_start_task(MUST_NOT_RUN)),
        exit_code=143,
        code="interrupted",
        broker_state="restarted",
        start_count=1,
        commands=(RESUME_COMMAND,),
    ),
    "a signal before the task": OutcomeCase(
        setup_steps=(
            in_post_stop_task(after_delay(8, send_sigterm)),
            in_post_start_task(MUST_NOT_RUN),
        ),
        exit_code=143,
        code="interrupted",
        broker_state="restarted",
        start_count=1,
        commands=(RESUME_COMMAND,),
    ),
    **{
        f"an internal error while the broker is down: {error!r}": OutcomeCase(
            setup_steps=(in_post_stop_task(partial(fail_next_poll, error=error)),),
            exit_code=1,
            code="defect",
            broker_state="in hand",
            start_count=2,
            commands=(START_COMMAND,),
        )
        for error in (INTERNAL_ERROR, SystemExit(0), KeyboardInterrupt())
    },
    "an internal error while no start command returns": OutcomeCase(
        behaviour=BrokerBehaviour(
            start_attempts=(CommandBehaviour(takes_effect=False, exits_after_s=None),) * 9
        ),
        setup_steps=(in_post_stop_task(partial(fail_next_poll, error=INTERNAL_ERROR)),),
        exit_code=1,
        code="defect",
        broker_state="in hand",
        start_count=4,
        commands=(START_COMMAND,),
    ),
    # The roll sends one start and the error handler sends another. Then the broker is back.
    "an internal error while the host hides the broker's process": OutcomeCase(
        behaviour=HIDDEN_PROCESS,
        setup_steps=(in_post_stop_task(partial(fail_next_poll, error=INTERNAL_ERROR)),),
        exit_code=1,
        code="defect",
        broker_state="in hand",
        start_count=2,
        commands=(START_COMMAND,),
    ),
    "an internal error while the hidden old process is still running": OutcomeCase(
        behaviour=replace(HIDDEN_PROCESS, exits_after_s=55.0),
        setup_steps=(in_post_stop_task(partial(fail_next_poll, error=INTERNAL_ERROR)),),
        exit_code=1,
        code="defect",
        broker_state="in hand",
        start_count=6,
        commands=(START_COMMAND,),
    ),
}


@pytest.mark.parametrize("case", OUTCOME_CASES.values(), ids=list(OUTCOME_CASES))
def test_outcome_and_report_match_the_broker_state(tmp_path: Path, case: OutcomeCase) -> None:
    world = SingleRestartWorld(case.behaviour)
    for setup_step in case.setup_steps:
        setup_step(world)

    report = world.run_with_report(tmp_path, case.exit_code)

    (broker,) = report["brokers"]
    assert (report["status"], report["code"]) == (case.exit_code, case.code)
    assert broker["state"] == case.broker_state
    assert len(world.starts) == case.start_count
    assert report["commands"] == list(world.ending.commands) == list(case.commands)
    assert case.message in f"{report['outcome']} {broker['trouble']}"
    # The run blames a stop command's option only if that command stopped another node.
    assert bool(world.roll.wrong_stop.option) is (case.code == "stopped-another-node")

    # If the operator is told to start or check broker 1, the report must say that it may be down.
    may_be_down = START_COMMAND in case.commands or STATUS_COMMAND in case.commands
    reasons = {reason["code"] for reason in report["health"]["reasons"]}
    assert [node["id"] for node in report["may_be_down"]] == ([1] if may_be_down else [])
    assert ("broker-down" in reasons) is may_be_down
    assert "restart-in-progress" not in reasons

    # If the resume command restarts a broker again, the outcome must explain why.
    is_incomplete = RESUME_COMMAND in case.commands and case.broker_state != "untouched"
    assert ("again: not all steps completed" in report["outcome"]) is is_incomplete

    if case.code == "defect":
        # The SSH connections stay open, because they are needed to start the stopped broker.
        assert world.ssh_closed_at == []

    # A signal after the run must not raise, because that would hide that a broker is down.
    world.signals.handle(signal.SIGINT)


def test_broker_that_starts_while_its_log_is_read_is_reported_as_running() -> None:
    """All start attempts fail, so the tool reads the log. Meanwhile, the broker is launched.

    The final message must mention the new process, although it has not registered yet.
    """
    log_read_times: list[float] = []
    running_message = "A new process is now running for broker 1 (n1)"

    def make_world_with_slow_log() -> SingleRestartWorld:
        behaviour = BrokerBehaviour(start_attempts=NO_START_TAKES_EFFECT, registers_after_s=60.0)
        world = SingleRestartWorld(behaviour)

        def read_log_slowly(*_args: object) -> LastLogErrors:
            log_read_times.append(world.clock.now())
            world.clock.sleep(9)
            return LastLogErrors()

        world.host.last_log_errors = read_log_slowly  # type: ignore[method-assign]
        return world

    # In the first run, the broker stays down. This shows when its log is last read.
    assert running_message not in make_world_with_slow_log().run_expecting(
        exit_code=ExitStatus.BROKER_DOWN
    )

    # In the second run, the broker is launched 1 s into that read.
    world = make_world_with_slow_log()
    launch_at = log_read_times[-1] + 1
    world.clock.call_later(launch_at - world.clock.now(), world.server.launch)
    assert running_message in world.run_expecting(exit_code=ExitStatus.BROKER_DOWN)


def test_late_broker_does_not_hide_that_another_broker_in_its_batch_is_down() -> None:
    """Brokers 1 and 2 are restarted together, and the run gives up waiting for both.

    Broker 1 never starts. Broker 2 comes back before the run exits, but the outcome must still be
    that a broker is down.
    """
    # Broker 1 exits slowly, so the run gives up on it 40 s later than on broker 2.
    failing_broker = BrokerBehaviour(exits_after_s=40.0, start_attempts=NO_START_TAKES_EFFECT)
    late_broker = BrokerBehaviour(registers_after_s=80.0)
    world = World(Schedule(brokers=(failing_broker, late_broker), max_unavailable=2))

    assert world.run().exit_code == ExitStatus.BROKER_DOWN

    ending = world.ending
    assert "broker 2 (n2) has since come back" in ending.message
    # START_COMMAND starts broker 1, which is the only broker that is still down.
    assert (ending.code, ending.commands) == ("broker-down", (START_COMMAND,))


def test_second_signal_exits_promptly_with_commands_despite_a_lost_broker() -> None:
    """While broker 2 is slow to restart, broker 1 crashes and the operator sends two signals.

    A second signal aborts the run at once, so the tool must wait for neither broker. It must still
    print a recovery command for each of them.
    """
    first_broker_crashes = Fault(FaultKind.CRASHES, node_index=0, after_stop=2)
    signals = Signal(after_stop=2, delay_s=30.0), Signal(after_stop=2, delay_s=31.0)
    brokers = HEALTHY_BROKER, BrokerBehaviour(registers_after_s=99.0)
    world = World(Schedule(brokers=brokers, faults=(first_broker_crashes,), signals=signals))

    result = world.run()

    second_signal_at = world.signalled[-1][0]
    max_exit_delay_s = 4  # far less than the minute that broker 2 still needs
    assert result.at - second_signal_at < max_exit_delay_s
    # The operator is told to start broker 1 and to check broker 2.
    assert world.ending.commands == (START_COMMAND, f"ssh n2 '{WITH_SBIN} service kafka2 status'")


@pytest.mark.parametrize(
    ("behaviour", "advice"),
    [
        pytest.param(
            BrokerBehaviour(registers_after_s=10_000.0),
            "is back. If that process exits, run",
            id="the new process does not register",
        ),
        pytest.param(
            BrokerBehaviour(start_attempts=EVERY_START_FAILS),
            "is not running, start it",
            id="the start command fails",
        ),
    ],
)
def test_start_command_is_printed_before_the_final_status_command(
    behaviour: BrokerBehaviour, advice: str
) -> None:
    """Broker 1 does not come back, but its process may be running.

    The operator should check that first, so the run ends with only the status command. An earlier
    message gives the start command, in case the broker is not running.
    """
    world = SingleRestartWorld(behaviour)
    world.run_expecting(exit_code=ExitStatus.BROKER_DOWN)

    assert world.ending.commands == (STATUS_COMMAND,)
    # The backticks keep the command from being wrapped across lines.
    assert any(f"{advice}: `{START_COMMAND}`" in line for line in world.console.errors)


def test_guard_is_rearmed_after_a_task_cuts_the_connection(
    world: SingleRestartWorld,
) -> None:
    """A post-stop task cuts the SSH connection, so the tool must set up a new guard.

    A guard is a script on the host that starts the broker if the tool disappears. The old guard
    must be replaced, because it treats the lost connection as the death of the tool.
    """
    world.run_with_post_stop_task(world.machine.cut_connections)
    newest_guard = world.guards_of(world.server)[-1]
    assert newest_guard.was_watching


def test_warnings_of_successful_commands_are_shown_once() -> None:
    noisy_command = CommandBehaviour(
        stderr="Warning: kafka.service changed on disk\nStopping kafka"
    )
    world = SingleRestartWorld(BrokerBehaviour(stop=noisy_command, start_attempts=(noisy_command,)))
    assert world.run().exit_code == 0

    warnings = [line for line in world.console.errors if "[command-warned]" in line]
    assert len(warnings) == 1
    assert "printed: Warning: kafka.service changed" in warnings[0]


def test_successful_run_reports_nothing_to_resume(
    world: SingleRestartWorld, tmp_path: Path
) -> None:
    expected_exit_code = 0
    report = world.run_with_report(tmp_path, expected_exit_code)

    assert (report["resume"], report["may_be_down"]) == (None, [])
    assert world.roll.progress.health is Health.HEALTHY

    (broker,) = report["brokers"]
    assert (broker["state"], broker["trouble"]) == ("restarted", None)
    assert broker["stopped"] < broker["gone"] < broker["back"] <= broker["healthy"]
    # The SSH connection is closed once, as soon as the broker is back.
    assert world.ssh_closed_at == pytest.approx([world.roll.progress.records[0].back_at], abs=0.1)
    assert broker["down_s"] > 0
    assert broker["old_jvm_started"] != broker["new_jvm_started"]
    # These durations follow from the default timings of the simulated broker.
    assert "restarted: down for 7 s, healthy after 7 s" in world.output


def test_slow_host_query_after_the_start_does_not_add_to_the_downtime(
    world: SingleRestartWorld,
) -> None:
    """Once the broker is back, each query for its process takes 50 s.

    The recorded downtime must be less than that, which shows that it includes no such query.
    """
    find_process = world.host.find_process

    def find_slowly() -> HostProcess:
        if world.starts and world.server.registered:
            world.clock.sleep(50.0)
        return find_process()

    world.host.find_process = find_slowly  # type: ignore[method-assign]
    assert world.run().exit_code == 0

    downtime_s = world.roll.progress.records[0].down_s
    assert downtime_s is not None
    assert 0 < downtime_s < 50


@pytest.mark.parametrize(("component", "method"), [("report_file", "flush"), ("lock", "show")])
def test_stop_is_not_sent_after_the_tool_was_stalled(
    world: SingleRestartWorld, component: str, method: str
) -> None:
    """A call between the last health check and the stop command blocks for 600 s.

    That health check is then stale, so the run must not stop the broker.
    """

    def stall(*_args: object) -> bool:
        world.clock.sleep(600)
        return True

    setattr(getattr(world, component), method, stall)

    assert "health check is 600 s old" in world.run_expecting(exit_code=ExitStatus.REFUSED)
    assert world.stops == []


def test_bug_before_the_stop_sends_no_start(world: SingleRestartWorld) -> None:
    """The bug occurs when the report file is flushed, right before the stop command."""

    def break_once(_patience: float = 2.0) -> bool:
        del world.report_file.flush  # restores the original method
        raise INTERNAL_ERROR

    world.report_file.flush = break_once  # type: ignore[method-assign]

    assert "broker 1 (n1) was not sent a stop command" in world.run_expecting(
        exit_code=ExitStatus.DEFECT
    )
    assert world.stops == world.starts == []


@pytest.fixture
def restore_signal_handlers() -> Iterator[None]:
    numbers = (*OBEYED, *IGNORED, *LEFT_BEHIND, signal.SIGUSR1)
    original_handlers = {number: signal.getsignal(number) for number in numbers}
    yield
    for number, handler in original_handlers.items():
        signal.signal(number, handler)


def set_termination_handlers(handler: signal.Handlers) -> None:
    for number in OBEYED:
        signal.signal(number, handler)


@pytest.mark.usefixtures("restore_signal_handlers")
def test_signal_handlers_are_restored_after_a_task_replaces_them(world: SingleRestartWorld) -> None:
    """Two tasks replace the handlers of the signals that stop a run (OBEYED).

    The run must reinstall its own handlers. SIGHUP was ignored at startup, as under nohup, so it
    must be ignored again.
    """
    set_termination_handlers(signal.SIG_DFL)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    world.signals.listen()
    world.pre_stop.append(Task(lambda: set_termination_handlers(signal.SIG_IGN)))
    world.post_stop.append(Task(lambda: set_termination_handlers(signal.SIG_DFL)))
    world.run()
    expected_handlers = {
        **dict.fromkeys(OBEYED, world.signals.handle),
        signal.SIGHUP: signal.SIG_IGN,
    }

    assert {number: signal.getsignal(number) for number in OBEYED} == expected_handlers


@pytest.mark.usefixtures("restore_signal_handlers")
def test_signal_handlers_left_by_a_task_do_not_abort_the_critical_section(
    world: SingleRestartWorld,
) -> None:
    """A task resets the SIGALRM handler. Then job control, timer and user signals arrive.

    By default, these signals would suspend or kill the test process. The run must ignore them while
    the broker is down, and restore the earlier handlers afterwards, as SIGUSR1 shows.
    """

    def raise_ignored_signals() -> None:
        for number in (*IGNORED, *LEFT_BEHIND):
            signal.raise_signal(number)

    def reset_sigalrm_handler() -> None:
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        world.clock.call_later(0.5, raise_ignored_signals)  # while the broker is still down

    world.signals.listen()
    signal.signal(signal.SIGUSR1, signal.SIG_DFL)
    world.run_with_post_stop_task(reset_sigalrm_handler)

    assert signal.getsignal(signal.SIGUSR1) is signal.SIG_DFL


def test_forked_child_exits_when_it_leaves_its_task(world: SingleRestartWorld) -> None:
    """A task forks, and the child raises SystemExit, which propagates into the tool's code."""
    parent_pid = os.getpid()
    children: list[int] = []

    def fork() -> None:
        if (child := os.fork()) == 0:
            raise SystemExit(0)
        children.append(child)

    try:
        world.run_with_post_stop_task(fork)
    finally:
        if os.getpid() != parent_pid:  # the child wrongly continued the roll
            os._exit(1)

    _pid, wait_status = os.waitpid(children[0], 0)

    # The tool ends a child that leaves its task with this code, so that it restarts no brokers.
    assert os.waitstatus_to_exitcode(wait_status) == os.EX_SOFTWARE


def test_signal_ends_the_start_retries_after_a_bug() -> None:
    """After an internal error, the tool keeps trying to start the stopped broker.

    No start works here, and the attempts must end within 5 s of the signal at 40 s.
    """
    world = SingleRestartWorld(
        BrokerBehaviour(is_process_visible=False, start_attempts=(NO_EFFECT,) * 99)
    )
    world.post_stop.append(Task(lambda: fail_next_poll(world, INTERNAL_ERROR)))
    world.clock.call_later(40, lambda: send_sigterm(world))
    world.run_expecting(exit_code=ExitStatus.DEFECT)

    assert world.starts[-1].at < world.began + 45


def test_post_stop_task_is_aborted_on_timeout_and_its_broker_is_started(
    world: SingleRestartWorld,
) -> None:
    def hang() -> None:
        while True:
            time.sleep(0.01)

    world.task_timeout = 0.2
    world.post_stop.append(Task(hang))
    message = world.run_expecting(exit_code=ExitStatus.ENDED_EARLY)

    assert "the post-stop task Task failed on n1: TimedOut: timed out after 0.2 s" in message
    assert "and was aborted" in message
    assert len(world.starts) == 1
    assert world.server.registered


def test_only_post_stop_tasks_have_a_time_limit(world: SingleRestartWorld) -> None:
    """Pre-stop and post-start tasks need no limit, because no broker is down while they run."""
    world.task_timeout = 0.01
    world.pre_stop.append(Task(lambda: time.sleep(0.05)))
    world.post_start.append(Task(lambda: time.sleep(0.05)))

    assert world.run().exit_code == 0


def test_subprocess_of_a_post_stop_task_does_not_ignore_sigalrm(world: SingleRestartWorld) -> None:
    """The tool ignores SIGALRM while a broker is down, but the signal must still kill a child."""
    exit_codes: list[int] = []

    def run_program() -> None:
        line = "kill -ALRM $$; echo it goes on"
        exit_codes.append(subprocess.run(["sh", "-c", line], check=False).returncode)

    world.run_with_post_stop_task(run_program)

    assert exit_codes == [-signal.SIGALRM]


UNKNOWN_STATE = ClusterState(
    asked_at=0, answered_at=0, unknown="the metadata quorum is not responding"
)
VOTER_3_LAGGING = three_voter_state(3)
HEALTHY_STATE = three_voter_state()


@pytest.mark.parametrize(
    "blocking_state",
    [VOTER_3_LAGGING, UNKNOWN_STATE, UNDER_REPLICATED],
    ids=["lagging voter", "unknown state", "under-replicated partition"],
)
def test_stop_is_postponed_while_the_gate_blocks_it(blocking_state: ClusterState) -> None:
    """The gate is the check right before a stop. It gets the blocking state once, then passes."""
    world = world_with_gate_states(blocking_state, HEALTHY_STATE)

    assert world.run().exit_code == 0
    assert len(world.stops) == 1
    assert world.output.index("[not-stopped-yet]") < world.output.index("stopping it")


def test_run_aborts_if_the_quorum_never_tolerates_the_stop() -> None:
    """Broker 1 is one of three voters. Voter 3 lags, so the stop would leave no majority."""
    world = world_with_gate_states(VOTER_3_LAGGING)
    assert "controller 3, a quorum voter, has not caught up" in world.run_expecting(
        exit_code=ExitStatus.REFUSED
    )
    assert world.stops == []
    assert world.ending.code == "not-stopped-yet"


@pytest.mark.parametrize(
    ("other_brokers", "kind", "expected_count"),
    [
        pytest.param(1, FaultKind.SSH_CUT, 1, id="another broker reports the count"),
        pytest.param(1, FaultKind.METADATA_UNREADABLE, None, id="the metadata is unreadable"),
        pytest.param(0, FaultKind.METADATA_UNREADABLE, None, id="no other broker exists"),
    ],
)
def test_other_brokers_report_under_replicated_partitions_during_a_restart(
    other_brokers: int, kind: FaultKind, expected_count: int | None
) -> None:
    """Broker 1 is stopped, and a task reads the count of under-replicated partitions 50 s later.

    Only another broker can supply that count. If none does, the count is unknown (None).
    """
    # The fault targets the second node. SSH_CUT does not affect its metadata, so it still reports
    # the one partition that it shares with the stopped broker.
    world = SingleRestartWorld(
        HEALTHY_BROKER,
        Fault(kind, node_index=1, after_stop=1, duration_s=60),
        unplanned_brokers=other_brokers,
        registry=KRAFT,
    )
    counts: list[int | None] = []

    def record_count() -> None:
        world.clock.sleep(50)
        counts.append(world.snapshot.under_replicated)

    world.run_with_post_stop_task(record_count)

    assert counts == [expected_count]


@pytest.mark.parametrize("uses_exporters", [False, True], ids=["JMX metrics", "exporters"])
def test_a_post_stop_task_may_reboot_the_host(uses_exporters: bool) -> None:
    world = SingleRestartWorld(
        BrokerBehaviour(restarts_on_crash=True), uses_exporters=uses_exporters
    )

    def patch_and_reboot() -> None:
        world.machine.reboot(world.server, seconds=50)
        world.clock.sleep(60)

    world.run_with_post_stop_task(patch_and_reboot)  # asserts that the run succeeds


def test_broker_that_may_still_exit_is_left_to_the_guard() -> None:
    """Broker 1 takes 400 s to shut down, and the tool gives up before then.

    The guard is a script on the host that starts the broker if the tool disappears. The tool must
    leave the guard running, so that the broker is started once its shutdown ends.
    """
    world = SingleRestartWorld(BrokerBehaviour(unregisters_after_s=400.0))
    result = world.run()

    assert result.exit_code == ExitStatus.BROKER_DOWN
    assert "may be DOWN" in world.ending.message
    # The tool exits before the shutdown of 400 s ends, so only the guard can start broker 1.
    assert result.at < world.stops[0].at + 400
    assert result.eventually_up == {1}


def test_guard_does_not_start_a_broker_after_all_start_attempts_failed() -> None:
    """All three start commands have no effect, and the tool gives up.

    The guard, a script on the host that starts the broker if the tool dies, must not try again.
    """
    # A fourth start command would succeed.
    world = SingleRestartWorld(BrokerBehaviour(start_attempts=(NO_EFFECT,) * 3))
    assert world.run().eventually_up == set()
    assert len(world.starts) == 3


def test_long_running_task_is_reported_periodically(world: SingleRestartWorld) -> None:
    for tasks in (world.pre_stop, world.post_stop, world.post_start):
        tasks.append(Task(lambda: world.clock.sleep(601)))
    assert world.run().exit_code == 0

    lines = [line for line in world.console.lines if "has been running for 600 s" in line]
    pre_stop_line, post_stop_line, post_start_line = lines
    warning = "the broker stays down until this step finishes"
    assert warning not in pre_stop_line
    assert warning in post_stop_line
    assert warning not in post_start_line


def test_host_that_often_drops_queries_does_not_block_the_run_forever() -> None:
    """The broker takes 25 s to respond, and its host drops one query after every health check.

    Each check is so slow that the host's last response is stale when the check ends. The run must
    still complete.
    """
    world = SingleRestartWorld(
        BrokerBehaviour(response_time_s=25.0),
        check_count=1,
        check_interval_s=5.0,
        unhealthy_time_limit_s=600.0,
    )

    def drop_next_host_query() -> str:
        world.machine.drops_next_query.add(world.server)
        return ""  # no error, so the check command passes

    # Every health check calls this hook.
    world.check_command_error = drop_next_host_query  # type: ignore[method-assign]

    assert world.run().exit_code == 0
