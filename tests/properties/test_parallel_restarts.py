"""Several brokers restarted at a time, on the simulated cluster."""

import re
from dataclasses import replace
from typing import Any

import pytest

from kafka_rolling_restart.errors import ExitStatus
from kafka_rolling_restart.model.progress import State
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.task import Tasks
from tests.properties.invariants import SimulatedRun
from tests.simulation.schedule import (
    KRAFT,
    BrokerBehaviour,
    Fault,
    FaultKind,
    Operator,
    Signal,
    TaskBehaviour,
)
from tests.simulation.world import World
from tests.support.effort import effort
from tests.support.worlds.batches import refuse_stops, stopped_batches
from tests.support.worlds.schedules import FOUR_BROKERS_IN_PAIRS, HEALTHY_BROKER, NEVER_STARTS

CONTROLLER_ID = 1  # the active controller when a simulated run begins


@pytest.mark.parametrize(
    ("failing_hosts", "expected_hosts", "resume_ids"),
    [({"n1"}, ["n2", "n3", "n4"], "1,5,6"), ({"n1", "n3"}, ["n2", "n4"], "1,3,5,6")],
    ids=["fails on one host", "fails on two hosts"],
)
def test_a_post_start_task_that_fails_for_one_broker_is_run_for_the_others(
    failing_hosts: set[str], expected_hosts: list[str], resume_ids: str
) -> None:
    """Brokers 1 to 4 form the first batch, and the post-start task fails for some of them.

    The run must run the task for the rest of the batch before it aborts. The resume command lists
    the brokers whose task failed, and brokers 5 and 6, which were not restarted.
    """
    completed_hosts = []

    class Undrain:
        def run(self, host: str) -> None:
            if host in failing_hosts:
                raise RuntimeError(f"the load balancer does not know {host}")
            completed_hosts.append(host)

    world = World(
        replace(
            FOUR_BROKERS_IN_PAIRS, registry=KRAFT, brokers=(HEALTHY_BROKER,) * 6, max_unavailable=4
        )
    )
    world.tasks = Tasks(post_start=[Undrain()])

    assert world.run().exit_code == ExitStatus.ENDED_EARLY
    assert completed_hosts == expected_hosts
    assert f"resume {resume_ids}" in world.console.lines[-1]
    assert all(f"does not know {host} [task-failed]" in world.output for host in failing_hosts)


def test_brokers_of_a_batch_are_down_at_the_same_time() -> None:
    batched_run = SimulatedRun(FOUR_BROKERS_IN_PAIRS)
    sequential_run = SimulatedRun(replace(FOUR_BROKERS_IN_PAIRS, max_unavailable=1))

    assert batched_run.result.exit_code == 0
    assert stopped_batches(batched_run) == [[1, 2], [3, 4]]
    assert stopped_batches(sequential_run) == [[1], [2], [3], [4]]
    batched_s = batched_run.result.at - batched_run.world.began
    sequential_s = sequential_run.result.at - sequential_run.world.began
    assert batched_s < 0.6 * sequential_s


def test_failed_start_aborts_the_roll_without_delaying_its_batch() -> None:
    run = SimulatedRun(
        replace(
            FOUR_BROKERS_IN_PAIRS,
            brokers=(NEVER_STARTS, HEALTHY_BROKER, HEALTHY_BROKER, HEALTHY_BROKER),
        )
    )

    assert run.result.exit_code == ExitStatus.BROKER_DOWN
    assert "[stopped-another-node]" not in run.world.output
    assert stopped_batches(run) == [[1, 2]]
    report = run.world.report_file.on_disk
    assert report is not None
    assert [record.state for record in report.records] == [
        State.DOWN,
        State.RESTARTED,
        State.PENDING,
        State.PENDING,
    ]
    broker_2_record = report.records[1]
    assert broker_2_record.down_s is not None
    assert broker_2_record.down_s < 10


def test_every_down_broker_is_listed_with_a_command() -> None:
    run = SimulatedRun(
        replace(
            FOUR_BROKERS_IN_PAIRS,
            brokers=(NEVER_STARTS, NEVER_STARTS, HEALTHY_BROKER, HEALTHY_BROKER),
        )
    )

    ending = run.world.ending

    assert run.result.exit_code == ExitStatus.BROKER_DOWN
    assert "broker 1 (n1), broker 2 (n2) may be DOWN" in ending.message
    assert ending.commands == tuple(host.status_by_hand for host in run.world.hosts[:2])


def stop_times_by_broker(run: SimulatedRun) -> dict[int, float]:
    return {stop.server.id: stop.at for stop in run.world.stops}


def test_the_controller_is_stopped_once_the_others_of_its_batch_have_left() -> None:
    """Brokers 1 to 3 form a batch, and broker 1 is the active controller.

    The run stops the controller after the others have left the cluster. They take 2 s to leave, so
    the controller's stop must come 2 to 3 s after theirs.
    """
    slow_to_unregister = BrokerBehaviour(unregisters_after_s=2.0)

    run = SimulatedRun(
        replace(
            FOUR_BROKERS_IN_PAIRS,
            brokers=(HEALTHY_BROKER, slow_to_unregister, slow_to_unregister, HEALTHY_BROKER),
            max_unavailable=3,
        )
    )

    stopped_at = stop_times_by_broker(run)

    assert run.result.exit_code == 0
    assert stopped_at[2] + 2.0 <= stopped_at[CONTROLLER_ID] < stopped_at[2] + 3.0


def test_controller_waits_only_a_few_seconds_for_a_slow_batch() -> None:
    """The controller, broker 1, does not wait the 30 s that broker 2 takes to leave.

    Its stop must be sent within 8 s of the last lock check, or the lock could have expired.
    """
    run = SimulatedRun(
        replace(
            FOUR_BROKERS_IN_PAIRS,
            brokers=(
                HEALTHY_BROKER,
                BrokerBehaviour(unregisters_after_s=30.0),
                HEALTHY_BROKER,
                HEALTHY_BROKER,
            ),
        )
    )

    stopped_at = stop_times_by_broker(run)

    assert run.result.exit_code == 0
    assert stopped_at[2] + 3.0 < stopped_at[CONTROLLER_ID] < stopped_at[2] + 8.0


def test_controller_left_alone_in_its_batch_is_stopped_without_waiting() -> None:
    """Another user restarts broker 2, so only the controller remains in the first batch.

    The controller normally waits for the rest of its batch to leave, but has no reason to here.
    """
    external_restart = Fault(FaultKind.RESTARTED_EXTERNALLY, node_index=1)

    run = SimulatedRun(replace(FOUR_BROKERS_IN_PAIRS, faults=(external_restart,)))

    first_stop = run.world.stops[0]

    assert first_stop.server.id == CONTROLLER_ID
    # The lock is confirmed right before a batch, so any wait would show in this interval.
    assert first_stop.at - first_stop.lock_confirmed_at < 1.0


@pytest.mark.parametrize(
    ("overrides", "expected_reasons"),
    [
        ({"operator": Operator(window_s=6.0)}, ["the maintenance window is over (--until)"]),
        ({"signals": (Signal(after_stop=1, delay_s=1.0),)}, []),
    ],
    ids=["the window closes", "a signal arrives"],
)
def test_the_controller_of_a_batch_is_not_stopped_once_the_run_has_to_end(
    overrides: dict[str, Any], expected_reasons: list[str]
) -> None:
    """The window closes, or the signal arrives, while broker 2 is leaving the cluster.

    The controller, broker 1, is in the same batch and would be stopped next.
    """
    behaviours = (
        HEALTHY_BROKER,
        BrokerBehaviour(unregisters_after_s=3.0),
        HEALTHY_BROKER,
        HEALTHY_BROKER,
    )

    run = SimulatedRun(replace(FOUR_BROKERS_IN_PAIRS, brokers=behaviours, **overrides))

    assert run.world.stopped_ids == [2]
    reason_pattern = r"will not be stopped together with broker 2 .n2.: (.*) \["
    assert re.findall(reason_pattern, run.world.output) == expected_reasons


def test_unstopped_controller_is_not_reported_down_after_a_second_signal() -> None:
    """Brokers 1 and 2 form a batch. Broker 1 is the controller, so the run stops broker 2 first.

    Two signals arrive while broker 2 is leaving the cluster, and the second aborts the run at once.
    Broker 1 was never stopped, so the final message must not mention it.
    """
    slow_to_unregister = BrokerBehaviour(unregisters_after_s=5.0)
    two_signals = (Signal(after_stop=1, delay_s=0.5), Signal(after_stop=1, delay_s=2.0))

    run = SimulatedRun(
        replace(
            FOUR_BROKERS_IN_PAIRS,
            brokers=(HEALTHY_BROKER, slow_to_unregister, HEALTHY_BROKER, HEALTHY_BROKER),
            signals=two_signals,
        )
    )

    assert run.result.exit_code == ExitStatus.BROKER_DOWN
    assert run.world.stopped_ids == [2]
    assert "broker 1" not in run.world.ending.message


def test_the_controller_of_a_batch_is_not_stopped_once_the_stop_of_another_has_failed() -> None:
    """Brokers 1 and 2 form a batch, and broker 2's host refuses every stop command.

    Broker 1 is the controller, so its stop comes only after broker 2's. The run must therefore give
    up without stopping either broker.
    """
    world = World(FOUR_BROKERS_IN_PAIRS)
    refuse_stops(world, broker_id=2, times=99)

    assert world.run().exit_code == ExitStatus.REFUSED
    assert world.stops == []
    assert world.ending.commands == ("resume 1,2,3,4",)


def test_post_stop_tasks_run_for_each_broker_of_a_batch_while_it_is_down() -> None:
    run = SimulatedRun(replace(FOUR_BROKERS_IN_PAIRS, post_stop=TaskBehaviour(duration_s=7.0)))

    assert run.result.exit_code == 0
    assert sorted(broker_id for _, broker_id in run.world.tasks_done) == [1, 2, 3, 4]
    for start in run.world.starts:
        assert start.jvm is None  # the broker was still down when its start was sent


def test_long_post_stop_tasks_keep_a_batch_down_no_longer_than_a_single_broker() -> None:
    schedule = replace(FOUR_BROKERS_IN_PAIRS, post_stop=TaskBehaviour(duration_s=100.0))
    sequential_run = SimulatedRun(replace(schedule, max_unavailable=1))
    batched_run = SimulatedRun(replace(schedule, max_unavailable=4))

    sequential_down_s = sequential_run.world.roll.progress.records[0].down_s
    for record in batched_run.world.roll.progress.records:
        assert record.down_s == pytest.approx(sequential_down_s, abs=2)


HANGING_TASK_S = effort(5_000.0, full=50_000.0)


class TaskThatHangsOnBroker1:
    """A task that hangs for broker 1."""

    def __init__(self, world: World) -> None:
        self._clock = world.clock

    def run(self, host: str) -> None:
        self._clock.sleep(HANGING_TASK_S if host == "n1" else 0.0)


def test_hanging_task_does_not_keep_the_rest_of_its_batch_down() -> None:
    """Brokers 1 and 2 are stopped together, and broker 1's post-stop task takes over an hour.

    Broker 2's task returns at once, so broker 2 must be started without waiting for broker 1.
    """
    world = World(FOUR_BROKERS_IN_PAIRS)
    world.tasks = Tasks(post_stop=[TaskThatHangsOnBroker1(world)])

    world.run()

    broker_1_record, broker_2_record, *_ = world.roll.progress.records

    assert broker_1_record.down_s is not None
    assert broker_1_record.down_s > HANGING_TASK_S
    assert broker_2_record.down_s is not None
    assert broker_2_record.down_s < 10.0


def test_second_signal_during_post_stop_tasks_exits_at_once_and_sends_no_start() -> None:
    two_signals = (Signal(after_stop=1, delay_s=10.0), Signal(after_stop=1, delay_s=12.0))

    run = SimulatedRun(
        replace(
            FOUR_BROKERS_IN_PAIRS, post_stop=TaskBehaviour(duration_s=20.0), signals=two_signals
        )
    )

    message = run.world.ending.message

    assert run.result.exit_code == ExitStatus.BROKER_DOWN
    assert run.second_signal_at is not None
    assert run.result.at - run.second_signal_at < 3.0
    assert "broker 1 (n1), broker 2 (n2) may be DOWN: stopped by this run, and the post-" in message
    assert run.world.starts == []


def test_all_brokers_of_a_batch_with_unreachable_hosts_are_listed() -> None:
    world = World(replace(FOUR_BROKERS_IN_PAIRS, registry=KRAFT))
    for machine in world.machines[:2]:
        machine.become_unreachable(10_000.0, is_slow=False)

    assert world.run().exit_code == ExitStatus.REFUSED
    assert world.stops == []
    assert "broker 1 (n1), broker 2 (n2). See the messages above" in world.ending.message


def test_slow_logins_before_a_batch_take_no_longer_than_before_a_single_broker() -> None:
    world = World(replace(FOUR_BROKERS_IN_PAIRS, max_unavailable=4))
    for machine in world.machines:
        machine.login_s = 50.0

    assert world.run().exit_code == 0
    assert len(world.stops) == 4
    assert all(stop.at - world.began < 2 * 50.0 for stop in world.stops)


class StatefulTask:
    """A task that stores its host in an instance attribute, as users' tasks often do."""

    host = ""

    def __init__(self, world: World, completed_hosts: list[str]) -> None:
        self._clock = world.clock
        self._completed_hosts = completed_hosts

    def run(self, host: str) -> None:
        self.host = host
        self._clock.sleep(7.0)
        self._completed_hosts.append(self.host)


def test_stateful_task_does_not_mix_up_the_hosts_of_a_batch() -> None:
    """The task stores its host in ``self.host``, sleeps, and then records ``self.host``.

    It runs for two brokers at once. If they shared one instance, a host would be recorded twice.
    """
    world = World(FOUR_BROKERS_IN_PAIRS)
    completed_hosts = list[str]()
    world.tasks = Tasks(post_stop=[StatefulTask(world, completed_hosts)])

    assert world.run().exit_code == 0
    assert sorted(completed_hosts) == ["n1", "n2", "n3", "n4"]


class ReportThatRaisesOnStart(Report):
    """A buggy report that raises the first time it logs the start of each given broker."""

    def __init__(self, world: World, *failing_brokers: str) -> None:
        super().__init__(world.console, clock=world.clock)
        self._failing_brokers = list(failing_brokers)

    def step(self, text: str, about: str = "") -> None:
        for broker in self._failing_brokers:
            if text == "starting it" and broker in about:
                self._failing_brokers.remove(broker)
                raise ZeroDivisionError
        super().step(text, about)


@pytest.mark.parametrize("failing_brokers", [("broker 1", "broker 2"), ("broker 2",)])
def test_after_a_bug_all_stopped_brokers_are_started_independently(
    failing_brokers: tuple[str, ...],
) -> None:
    """Logging a start raises an exception (exit code 1) while brokers 1 and 2 are down.

    Broker 1 never starts, which must not delay the start of broker 2.
    """
    world = World(
        replace(
            FOUR_BROKERS_IN_PAIRS,
            brokers=(NEVER_STARTS, HEALTHY_BROKER, HEALTHY_BROKER, HEALTHY_BROKER),
        )
    )
    world.report = ReportThatRaisesOnStart(world, *failing_brokers)

    result = world.run()

    assert result.exit_code == 1
    assert 2 in result.up_at_exit
    assert 1 not in result.up_at_exit
    stopped_at = {stop.server.id: stop.at for stop in world.stops}
    broker_2_started_at = min(start.at for start in world.starts if start.server.id == 2)
    assert broker_2_started_at - stopped_at[2] < 10.0
