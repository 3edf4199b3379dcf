"""The loop over the plan, on a simulated cluster of one broker."""

import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from kafka_rolling_restart.cli import config_files as config
from kafka_rolling_restart.cli.prompts import confirm
from kafka_rolling_restart.errors import Interrupted
from kafka_rolling_restart.hosts.base import LastLogErrors
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import ClusterState
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.verdict import Health
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.settings.run import RunSettings
from kafka_rolling_restart.signals import IGNORED, LEFT_BEHIND, OBEYED
from tests.simulation.clock import WorldClock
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


@pytest.fixture
def scene() -> SingleRestartWorld:
    return SingleRestartWorld()


def test_interrupted_prompt_is_followed_by_a_newline(scene: SingleRestartWorld) -> None:
    writer, plan = CapturedOutput(), scene.make_roll().plan
    report = Report(writer)
    writer.drain = raising(Interrupted(signal.SIGINT, "SIGINT"))  # type: ignore[method-assign]
    zookeeper = config.of_zookeeper("zk")
    confirm(RunSettings("stop", "start"), zookeeper, [], report)  # nobody is asked
    with pytest.raises(Interrupted) as ended:
        confirm(RunSettings("stop", "start"), zookeeper, plan, report)
    assert ended.value.code == "not-confirmed"  # as after a no, nobody is notified
    assert writer.lines[-2:] == ["Restart 1 broker of zk, one at a time? [y/N] ", "\n"]


def test_run_continues_after_reacquiring_the_lock_if_no_jvm_changed() -> None:
    scene = SingleRestartWorld(
        BrokerBehaviour(), Fault(FaultKind.ALL_SESSIONS_EXPIRE, delay_s=4)
    )  # the same JVM registers again
    assert scene.run().exit_code == 0
    assert any("[lock-taken-again]" in line for line in scene.console.errors)
    assert scene.stops[0].at >= scene.began + 4 + 5  # after another two healthy checks


def test_lock_is_uncertain_until_external_restarts_are_ruled_out() -> None:
    scene = SingleRestartWorld(BrokerBehaviour(), Fault(FaultKind.ALL_SESSIONS_EXPIRE, delay_s=4))
    ensure_held = scene.lock.ensure_held

    def garble_metrics_if_lost() -> bool:
        if is_new := ensure_held():
            scene.proxies[0].garbage_until = scene.clock.now() + 3  # type: ignore[union-attr]
        return is_new

    scene.lock.ensure_held = garble_metrics_if_lost  # type: ignore[method-assign]
    assert scene.run().exit_code == 0
    told = [one for one in scene.codes if one.startswith("lock-")]
    assert told == ["lock-uncertain", "lock-taken-again"]


def test_health_is_rechecked_after_a_lock_outage() -> None:
    scene = SingleRestartWorld(
        BrokerBehaviour(),
        Fault(FaultKind.REGISTRY_UNREACHABLE, delay_s=6, duration_s=50),
        marker_write_s=2.0,
    )
    assert scene.run().exit_code == 0 and scene.stops[0].at >= scene.began + 56 + 5
    assert sum("Retrying for up to " in line for line in scene.console.errors) == 1


def test_stop_waits_for_an_external_shutdown() -> None:
    scene = SingleRestartWorld(uses_exporters=True)  # its host alone shows its process
    find, until = scene.host.find_process, scene.began + 12
    scene.host.find_process = lambda: replace(  # type: ignore[method-assign]
        find(), is_stopping=scene.clock.now() < until
    )
    assert scene.run().exit_code == 0 and scene.stops[0].at >= until
    assert "not-stopped-yet" in scene.codes


def test_tasks_and_commands_run_in_the_order_of_kafka_utils(scene: SingleRestartWorld) -> None:
    seen: list[tuple[str, int, int]] = []

    def task(name: str) -> Task:
        return Task(lambda: seen.append((name, len(scene.stops), len(scene.starts))))

    scene.pre_stop += [task("first"), task("second")]
    scene.post_stop.append(task("third"))
    scene.post_start.append(task("fourth"))
    assert scene.run().exit_code == 0
    assert seen == [("first", 0, 0), ("second", 0, 0), ("third", 1, 0), ("fourth", 1, 1)]


def test_death_of_another_broker_is_reported_during_a_restart() -> None:
    missing: list[frozenset[int]] = []
    scene = SingleRestartWorld(
        BrokerBehaviour(), Fault(FaultKind.CRASHES, node_index=1, after_stop=1), unplanned_brokers=1
    )

    def look() -> None:
        scene.clock.sleep(30)
        missing.append(scene.snapshot.missing)

    scene.post_stop.append(Task(look))
    scene.run_expecting(exit_code=4)
    (told,) = [line for line in scene.console.lines if "has also left the cluster" in line]
    assert "broker 2 (n2) has also left the cluster" in told and missing == [frozenset({2})]


def test_failing_summary_does_not_change_the_outcome() -> None:
    scene = SingleRestartWorld(BrokerBehaviour(start_attempts=(NO_EFFECT,) * 9))
    scene.report.summary = raising(ZeroDivisionError())  # type: ignore[method-assign]
    scene.run_expecting(exit_code=5)
    assert (scene.ending.code, scene.ending.commands) == ("broker-down", (START,))


def test_a_post_start_task_runs_once_the_cluster_is_healthy_again() -> None:
    seen: list[float] = []
    scene = SingleRestartWorld(
        BrokerBehaviour(catch_up_s=40.0), registry=KRAFT, unplanned_brokers=1
    )
    scene.post_start.append(Task(lambda: seen.append(scene.clock.now() - scene.starts[0].at)))
    assert scene.run().exit_code == 0
    assert len(seen) == 1 and seen[0] >= 45  # two healthy checks, 5 s apart, after the 40 s


def test_run_waits_for_health_after_a_disruptive_post_start_task(scene: SingleRestartWorld) -> None:
    shaken = []

    def shake() -> None:
        shaken.append(scene.clock.now())
        scene.proxies[0].down_until = scene.clock.now() + 35

    scene.post_start.append(Task(shake))
    end = scene.run()
    assert end.exit_code == 0 and end.at - shaken[0] >= 40  # the whole count again


START, STATUS, AGAIN = "ssh n1 'service kafka1 start'", "ssh n1 'service kafka1 status'", "resume 1"
Deeds = Callable[[SingleRestartWorld], object]


def during(kind: str, do: Deeds) -> Deeds:
    """Have a task do this."""
    return lambda scene: getattr(scene, kind).append(Task(lambda: do(scene)))


pre_stop, post_stop, post_start = (
    partial(during, kind) for kind in ("pre_stop", "post_stop", "post_start")
)


def both(first: Deeds, second: Deeds) -> Deeds:
    return lambda scene: (first(scene), second(scene))


def later(seconds: float, do: Deeds) -> Deeds:
    return lambda scene: scene.clock.call_later(seconds, lambda: do(scene))


def break_metrics(scene: SingleRestartWorld) -> None:
    scene.proxies[0].read = raising(INTERNAL_ERROR)  # type: ignore[method-assign,union-attr]


def break_rest(scene: SingleRestartWorld, error: BaseException) -> None:
    """Let the wait between two looks at the broker in hand fail."""
    sleep = scene.clock.sleep

    def break_once(seconds: float) -> None:
        if seconds != scene.registry.poll_interval_s:
            return sleep(seconds)
        scene.clock.sleep = sleep  # type: ignore[method-assign]
        raise error

    scene.clock.sleep = break_once  # type: ignore[method-assign]


def end_the_run(scene: SingleRestartWorld) -> None:
    scene.signals.handle(signal.SIGTERM)


def end_the_run_at_once(scene: SingleRestartWorld) -> None:
    end_the_run(scene)
    scene.clock.sleep(2)
    end_the_run(scene)


def swallow_the_end(scene: SingleRestartWorld) -> None:
    with pytest.raises(Interrupted):
        end_the_run(scene)


def hide_the_broker_and_fail(scene: SingleRestartWorld) -> None:
    scene.registry.observe = raising(INTERNAL_ERROR)
    raise RuntimeError("no space")


def add_a_controller(scene: SingleRestartWorld) -> None:
    """Add one whose host the cluster does not tell, as before Kafka 3.9: that of the broker."""
    scene.unregistered_brokers = {101: Broker(101, "", is_broker=False, is_controller=True)}
    scene.host.has_fewer_lookalikes = lambda *_: True  # type: ignore[method-assign]


def nothing(_scene: SingleRestartWorld) -> None:
    pass


HIDDEN = BrokerBehaviour(is_process_visible=False)
# What happens | the exit status and its code, what became of the broker, how often it was told to
# start, and the line to type | words of the last sentence, or of what the report says of the broker
ENDS: dict[str, tuple[BrokerBehaviour, Deeds]] = {
    "no metrics | 3 cluster-not-healthy untouched 0": (HEALTHY_BROKER, silence_metrics),
    "the stop is not sent | 3 stop-not-sent untouched 0 again": (
        HEALTHY_BROKER,
        lambda scene: setattr(scene.machine, "refused_stops", 99),
    ),
    "a futile stop | 4 stop-had-no-effect untouched 0 again": (
        BrokerBehaviour(stop=NO_EFFECT),
        nothing,
    ),
    "the start fails | 5 broker-down down 3 status | the start command failed": (
        BrokerBehaviour(start_attempts=(FAILING_COMMAND,) * 9),
        nothing,
    ),
    "its metrics break | 5 broker-state-unknown restarted 1 start | they could not be read": (
        HEALTHY_BROKER,
        post_stop(break_metrics),
    ),
    "it is lost after its restart | 5 broker-failed-again down 1 start | restart. Its log says: "
    "ConfigException": (BrokerBehaviour(crashes_after_s=(8.0,), logged_error="wrong"), nothing),
    "a controller is away | 5 stopped-another-node restarted 1 | Start it on n1": (
        BrokerBehaviour(stop=CommandBehaviour(stops_nodes=OWN_AND_FOREIGN_NODE)),
        add_a_controller,
    ),
    "another cluster's node is away | 5 stopped-another-node restarted 1 | another Kafka process": (
        BrokerBehaviour(stop=CommandBehaviour(stops_nodes=OWN_AND_FOREIGN_NODE)),
        nothing,
    ),
    "only another cluster's node is stopped | 5 stopped-another-node untouched 1 | is DOWN. Start "
    "it now": (
        BrokerBehaviour(stop=CommandBehaviour(stops_nodes=FOREIGN_NODE, exits_after_s=3.0)),
        nothing,
    ),
    "a pre-stop task fails | 4 task-failed untouched 0 again": (
        HEALTHY_BROKER,
        pre_stop(RAISE_ERROR),
    ),
    "a pre-stop task takes the metrics away | 4 cluster-not-healthy untouched 0 again": (
        HEALTHY_BROKER,
        pre_stop(silence_metrics),
    ),
    **{
        f"{kind}: {error!r} | 4 task-failed restarted 1 again | {type(error).__name__}": (
            HEALTHY_BROKER,
            during(kind, raising(error)),
        )
        for kind in ("post_stop", "post_start")
        for error in TASK_ERRORS
    },
    "somebody starts it | 4 started-by-others restarted 1 again": (
        HEALTHY_BROKER,
        post_stop(start_externally),
    ),
    "somebody restarts it | 4 tasks-not-run skipped 0 again": (
        HEALTHY_BROKER,
        both(later(2, lambda scene: scene.server.restart_externally()), post_start(MUST_NOT_RUN)),
    ),
    "a post-start task fails, and nothing tells whether the broker is up | 5 broker-state-unknown "
    "restarted 1 start | no space": (HEALTHY_BROKER, post_start(hide_the_broker_and_fail)),
    "a signal in a post-stop task | 143 interrupted restarted 1 | were cut short": (
        HEALTHY_BROKER,
        post_stop(end_the_run),
    ),
    "a signal that a task swallows | 143 interrupted restarted 1 | were cut short": (
        HEALTHY_BROKER,
        post_start(swallow_the_end),
    ),
    "two signals in a post-stop task | 5 broker-left-stopped in-hand 0 start | the post-stop "
    "tasks did not finish": (HEALTHY_BROKER, post_stop(end_the_run_at_once)),
    "two signals during the start | 5 broker-left-stopped in-hand 1 start | sent the start": (
        BrokerBehaviour(start_attempts=(CommandBehaviour(effect_after_s=40.0),)),
        post_stop(later(10, end_the_run_at_once)),
    ),
    "two signals during the stop | 5 broker-left-stopped in-hand 0 start | the old process": (
        BrokerBehaviour(stop=NO_EFFECT),
        pre_stop(later(30, end_the_run_at_once)),
    ),
    "a signal in the first of two tasks | 143 interrupted restarted 1 again": (
        HEALTHY_BROKER,
        both(post_start(end_the_run), post_start(MUST_NOT_RUN)),
    ),
    "a signal before the task | 143 interrupted restarted 1 again": (
        HEALTHY_BROKER,
        both(post_stop(later(8, end_the_run)), post_start(MUST_NOT_RUN)),
    ),
    **{
        f"a defect while it is down: {error!r} | 1 defect in-hand 2 start": (
            HEALTHY_BROKER,
            post_stop(partial(break_rest, error=error)),
        )
        for error in (INTERNAL_ERROR, SystemExit(0), KeyboardInterrupt())
    },
    "a defect while no start command returns | 1 defect in-hand 4 start": (
        BrokerBehaviour(
            start_attempts=(CommandBehaviour(takes_effect=False, exits_after_s=None),) * 9
        ),
        post_stop(partial(break_rest, error=INTERNAL_ERROR)),
    ),
    # the run starts it, so does the last resort, and then it is seen to be back
    "a defect while its host hides its process | 1 defect in-hand 2 start": (
        HIDDEN,
        post_stop(partial(break_rest, error=INTERNAL_ERROR)),
    ),
    "a defect while its old process is there, and not seen | 1 defect in-hand 6 start": (
        replace(HIDDEN, exits_after_s=55.0),
        post_stop(partial(break_rest, error=INTERNAL_ERROR)),
    ),
}


@pytest.mark.parametrize("story", ENDS)
def test_outcome_and_report_match_the_broker_state(tmp_path: Path, story: str) -> None:
    _, end, says = f"{story} | ".split(" | ")[:3]
    nature, arrange = ENDS[story]
    scene = SingleRestartWorld(nature)
    arrange(scene)
    found = scene.run_with_report(tmp_path, int(end.split()[0]))
    (broker,) = found["brokers"]
    lines = {START: " start", STATUS: " status", AGAIN: " again"}
    typed = "".join(lines[one] for one in found["commands"])
    state, starts = broker["state"].replace(" ", "-"), len(scene.starts)
    assert f"{found['status']} {found['code']} {state} {starts}{typed}" == end
    assert found["commands"] == list(scene.ending.commands)
    assert says in f"{found['outcome']} {broker['trouble']}"
    is_down = typed in (" start", " status")
    assert [one["id"] for one in found["may_be_down"]] == [1] * is_down
    reasons = {one["code"] for one in found["health"]["reasons"]}
    assert ("broker-down" in reasons) is is_down and "restart-in-progress" not in reasons
    assert bool(scene.roll.wrong_stop.option) is (found["code"] == "stopped-another-node")
    is_left = typed == " again" and state != "untouched"
    assert ("again: not all steps completed" in found["outcome"]) is is_left
    # the start of what may be down goes over them
    assert scene.ssh_closed_at == [] or found["code"] != "defect"
    scene.signals.handle(signal.SIGINT)  # would raise, and hide that a broker is down


def test_broker_that_starts_while_its_log_is_read_is_reported_as_running() -> None:
    read_at: list[float] = []
    for runs in (False, True):
        scene = SingleRestartWorld(
            BrokerBehaviour(start_attempts=(NO_EFFECT,) * 9, registers_after_s=60.0)
        )

        def last_log_errors(*_about: object, clock: WorldClock = scene.clock) -> LastLogErrors:
            read_at.append(clock.now())
            clock.sleep(9)
            return LastLogErrors()

        scene.host.last_log_errors = last_log_errors  # type: ignore[method-assign]
        if runs:
            scene.clock.call_later(read_at[-1] + 1 - scene.clock.now(), scene.server.launch)
        assert (
            "A new process is now running for broker 1 (n1)" in scene.run_expecting(exit_code=5)
        ) is runs


def test_a_broker_that_is_back_late_does_not_hide_that_another_of_its_batch_is_down() -> None:
    is_down = BrokerBehaviour(
        exits_after_s=40.0, start_attempts=(NO_EFFECT,) * 9
    )  # it is given up 40 s later
    world = World(Schedule((is_down, BrokerBehaviour(registers_after_s=80.0)), max_unavailable=2))
    assert world.run().exit_code == 5
    ending = world.ending
    assert "broker 2 (n2) has since come back" in ending.message
    assert (ending.code, ending.commands) == ("broker-down", (START,))


def test_second_signal_exits_promptly_with_commands_despite_a_lost_broker() -> None:
    is_lost = Fault(FaultKind.CRASHES, node_index=0, after_stop=2)
    signals = Signal(after_stop=2, delay_s=30.0), Signal(after_stop=2, delay_s=31.0)
    natures = BrokerBehaviour(), BrokerBehaviour(registers_after_s=99.0)
    world = World(Schedule(natures, faults=(is_lost,), signals=signals))
    assert world.run().at - world.signalled[-1][0] < 4
    assert world.ending.commands == (START, "ssh n2 'service kafka2 status'")


def test_start_command_is_printed_before_the_final_status_command() -> None:
    for nature, line in (
        (BrokerBehaviour(registers_after_s=10_000.0), "is back. If that process exits, run"),
        (
            BrokerBehaviour(start_attempts=(FAILING_COMMAND,) * 9),
            "if the broker is not running, start it",
        ),  # it is not to be typed next
    ):
        scene = SingleRestartWorld(nature)
        scene.run_expecting(exit_code=5)
        assert scene.ending.commands == (STATUS,)
        # in backticks it stays on one line
        assert any(f"{line}: `{START}`" in one for one in scene.console.errors)


def test_guard_is_rearmed_after_a_task_cuts_the_connection(
    scene: SingleRestartWorld,
) -> None:
    """Else the start would wait for a login, and the host would start the broker by itself."""
    scene.run_with_post_stop_task(scene.machine.cut_connections)
    assert scene.guards_of(scene.server)[-1].was_watching


def test_warnings_of_successful_commands_are_shown_once() -> None:
    warns = CommandBehaviour(stderr="Warning: kafka.service changed on disk\nStopping kafka")
    scene = SingleRestartWorld(BrokerBehaviour(stop=warns, start_attempts=(warns,)))
    assert scene.run().exit_code == 0
    warnings = [line for line in scene.console.errors if "[command-warned]" in line]
    assert len(warnings) == 1 and "printed: Warning: kafka.service changed" in warnings[0]


def test_successful_run_reports_nothing_to_resume(
    scene: SingleRestartWorld, tmp_path: Path
) -> None:
    found = scene.run_with_report(tmp_path, 0)
    assert (found["resume"], found["may_be_down"]) == (None, [])
    assert scene.roll.progress.health is Health.HEALTHY
    (broker,) = found["brokers"]
    assert (broker["state"], broker["trouble"]) == ("restarted", None)
    assert broker["stopped"] < broker["gone"] < broker["back"] <= broker["healthy"]
    assert scene.ssh_closed_at == pytest.approx([scene.roll.progress.records[0].back_at], abs=0.1)
    assert broker["down_s"] > 0 and broker["old_jvm_started"] != broker["new_jvm_started"]
    assert "restarted: down for 7 s, healthy after 7 s" in scene.output


def test_slow_host_query_after_the_start_does_not_add_to_the_downtime(
    scene: SingleRestartWorld,
) -> None:
    find = scene.host.find_process

    def find_slowly() -> HostProcess:
        if scene.starts and scene.server.registered:
            scene.clock.sleep(50.0)
        return find()

    scene.host.find_process = find_slowly  # type: ignore[method-assign]
    assert scene.run().exit_code == 0
    assert 0 < (scene.roll.progress.records[0].down_s or 0) < 50


def test_stop_is_not_sent_after_the_tool_was_stalled() -> None:
    for by in ("the report file", "the lock"):
        scene = SingleRestartWorld()
        place, name = (scene.lock, "show") if by == "the lock" else (scene.report_file, "flush")
        setattr(place, name, lambda *_args, clock=scene.clock: clock.sleep(600) or True)
        assert "health check is 600 s old" in scene.run_expecting(exit_code=3)
        assert scene.stops == []


def test_bug_before_the_stop_sends_no_start(scene: SingleRestartWorld) -> None:
    def break_once(_patience: float = 2.0) -> bool:
        del scene.report_file.flush
        raise INTERNAL_ERROR

    scene.report_file.flush = break_once  # type: ignore[method-assign]
    assert "broker 1 (n1) was not sent a stop command" in scene.run_expecting(exit_code=1)
    assert scene.stops == scene.starts == []


@pytest.fixture
def restored() -> Iterator[None]:
    numbers = (*OBEYED, *IGNORED, *LEFT_BEHIND, signal.SIGUSR1)
    before = {number: signal.getsignal(number) for number in numbers}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


def handle_signals(handler: signal.Handlers) -> None:
    for number in OBEYED:
        signal.signal(number, handler)


@pytest.mark.usefixtures("restored")
def test_signal_handlers_are_restored_after_a_task_replaces_them(scene: SingleRestartWorld) -> None:
    """Nor does it bring back one that was ignored from the beginning, as under nohup."""
    handle_signals(signal.SIG_DFL)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    scene.signals.listen()
    scene.pre_stop.append(Task(lambda: handle_signals(signal.SIG_IGN)))
    scene.post_stop.append(Task(lambda: handle_signals(signal.SIG_DFL)))
    scene.run()
    ours = {**dict.fromkeys(OBEYED, scene.signals.handle), signal.SIGHUP: signal.SIG_IGN}
    assert {number: signal.getsignal(number) for number in OBEYED} == ours


@pytest.mark.usefixtures("restored")
def test_signal_handlers_left_by_a_task_do_not_abort_the_critical_section(
    scene: SingleRestartWorld,
) -> None:
    def be_hit() -> None:
        for number in (*IGNORED, *LEFT_BEHIND):
            signal.raise_signal(number)

    def leave_a_handler() -> None:
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        scene.clock.call_later(0.5, be_hit)  # before it is back

    scene.signals.listen()
    signal.signal(signal.SIGUSR1, signal.SIG_DFL)
    scene.run_with_post_stop_task(leave_a_handler)
    assert signal.getsignal(signal.SIGUSR1) is signal.SIG_DFL


def test_forked_child_exits_when_it_leaves_its_task(scene: SingleRestartWorld) -> None:
    us, children = os.getpid(), list[int]()

    def fork() -> None:
        if (child := os.fork()) == 0:
            raise SystemExit(0)
        children.append(child)

    try:
        scene.run_with_post_stop_task(fork)
    finally:
        if os.getpid() != us:  # it went on to start the broker
            os._exit(1)
    assert os.waitstatus_to_exitcode(os.waitpid(children[0], 0)[1]) == os.EX_SOFTWARE


def test_signal_ends_the_start_retries_after_a_bug() -> None:
    scene = SingleRestartWorld(
        BrokerBehaviour(is_process_visible=False, start_attempts=(NO_EFFECT,) * 99)
    )
    scene.post_stop.append(Task(lambda: break_rest(scene, INTERNAL_ERROR)))
    scene.clock.call_later(40, lambda: end_the_run(scene))
    scene.run_expecting(exit_code=1)
    assert scene.starts[-1].at < scene.began + 45


def test_post_stop_task_is_aborted_on_timeout_and_its_broker_is_started(
    scene: SingleRestartWorld,
) -> None:
    def hang() -> None:
        while True:
            time.sleep(0.01)

    scene.task_timeout = 0.2
    scene.post_stop.append(Task(hang))
    said = scene.run_expecting(exit_code=4)
    assert "the post-stop task Task failed on n1: TimedOut: timed out after 0.2 s" in said
    assert "and was aborted" in said
    assert len(scene.starts) == 1 and scene.server.registered


def test_only_post_stop_tasks_have_a_time_limit(scene: SingleRestartWorld) -> None:
    """No broker is down while the others run."""
    scene.task_timeout = 0.01
    scene.pre_stop.append(Task(lambda: time.sleep(0.05)))
    scene.post_start.append(Task(lambda: time.sleep(0.05)))
    assert scene.run().exit_code == 0


def test_subprocess_of_a_post_stop_task_does_not_ignore_sigalrm(scene: SingleRestartWorld) -> None:
    ended: list[int] = []

    def run_program() -> None:
        line = "kill -ALRM $$; echo it goes on"
        ended.append(subprocess.run(["sh", "-c", line], check=False).returncode)

    scene.run_with_post_stop_task(run_program)
    assert ended == [-signal.SIGALRM]


UNKNOWN_STATE = ClusterState(0, 0, unknown="the metadata quorum is not responding")


@pytest.mark.parametrize("first", [three_voter_state(3), UNKNOWN_STATE, UNDER_REPLICATED])
def test_stop_is_postponed_while_the_gate_blocks_it(first: ClusterState) -> None:
    scene = world_with_gate_states(first, three_voter_state())
    assert scene.run().exit_code == 0 and len(scene.stops) == 1
    told, stopped = (
        next(at for at, line in enumerate(scene.console.lines) if text in line)
        for text in ("[not-stopped-yet]", "stopping it")
    )
    assert told < stopped


def test_run_aborts_if_the_quorum_never_tolerates_the_stop() -> None:
    scene = world_with_gate_states(three_voter_state(3))
    assert "controller 3, a quorum voter, has not caught up" in scene.run_expecting(exit_code=3)
    assert scene.stops == [] and scene.ending.code == "not-stopped-yet"


@pytest.mark.parametrize(
    ("others", "kind", "count"),
    [
        (1, FaultKind.SSH_CUT, 1),
        (1, FaultKind.METADATA_UNREADABLE, None),
        (0, FaultKind.METADATA_UNREADABLE, None),
    ],
)
def test_other_brokers_report_under_replicated_partitions_during_a_restart(
    others: int, kind: FaultKind, count: int | None
) -> None:
    """Nobody is asked while all brokers are stopped."""
    scene = SingleRestartWorld(
        BrokerBehaviour(),
        Fault(kind, node_index=1, after_stop=1, duration_s=60),
        unplanned_brokers=others,
        registry=KRAFT,
    )
    counts: list[int | None] = []

    def count_now() -> None:
        scene.clock.sleep(50)
        counts.append(scene.snapshot.under_replicated)

    scene.run_with_post_stop_task(count_now)
    assert counts == [count]


@pytest.mark.parametrize("exporters", [False, True], ids=["by metrics", "by its host"])
def test_a_post_stop_task_may_reboot_the_host(exporters: bool) -> None:
    scene = SingleRestartWorld(BrokerBehaviour(restarts_on_crash=True), uses_exporters=exporters)

    def patch_and_reboot() -> None:
        scene.machine.reboot(scene.server, 50)
        scene.clock.sleep(60)

    scene.run_with_post_stop_task(patch_and_reboot)


def test_broker_that_may_still_exit_is_left_to_the_guard() -> None:
    """When this run has ended, the guard there starts it, as if the run had been killed."""
    scene = SingleRestartWorld(BrokerBehaviour(unregisters_after_s=400.0))
    end = scene.run()
    assert end.exit_code == 5 and "may be DOWN" in scene.ending.message
    assert end.at < scene.stops[0].at + 400 and end.eventually_up == {1}
    scene = SingleRestartWorld(
        BrokerBehaviour(start_attempts=(NO_EFFECT,) * 3)
    )  # a fourth one would work
    assert scene.run().eventually_up == set() and len(scene.starts) == 3


def test_long_running_task_is_reported_periodically(scene: SingleRestartWorld) -> None:
    for tasks in (scene.pre_stop, scene.post_stop, scene.post_start):
        tasks.append(Task(lambda: scene.clock.sleep(601)))
    assert scene.run().exit_code == 0
    lines = [line for line in scene.console.lines if "has been running for 600 s" in line]
    assert ["the broker stays down until this task finishes" in line for line in lines] == [
        False,
        True,
        False,
    ]


def test_host_that_often_drops_queries_does_not_block_the_run_forever() -> None:
    """Each health check takes long, so the answers of the host are old after it."""
    scene = SingleRestartWorld(
        BrokerBehaviour(response_time_s=25.0),
        check_count=1,
        check_interval_s=5.0,
        unhealthy_time_limit_s=600.0,
    )

    def lose_next_answer() -> str:
        scene.machine.drops_next_query.add(scene.server)
        return ""

    scene.check_command_error = lose_next_answer  # type: ignore[method-assign]  # asked in each check
    assert scene.run().exit_code == 0
