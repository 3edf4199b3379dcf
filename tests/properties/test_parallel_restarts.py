"""Several brokers restarted at a time, on the simulated cluster."""

import re
from dataclasses import replace
from typing import Any

import pytest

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
from tests.support.worlds.batches import refuse_stops, stopped_batches
from tests.support.worlds.schedules import FOUR_BROKERS_IN_PAIRS, HEALTHY_BROKER, NEVER_STARTS


def test_a_post_start_task_that_fails_for_one_broker_is_run_for_the_others() -> None:
    done, fails = list[str](), {"n1"}

    class Undrain:
        def run(self, host: str) -> None:
            if host in fails:
                raise RuntimeError(f"the load balancer does not know {host}")
            done.append(host)

    for again, left in (["n2", "n3", "n4"], "1,5,6"), (["n2", "n4"], "1,3,5,6"):
        world = World(
            replace(
                FOUR_BROKERS_IN_PAIRS,
                registry=KRAFT,
                brokers=(HEALTHY_BROKER,) * 6,
                max_unavailable=4,
            )
        )
        world.tasks = Tasks([], [], [Undrain()])
        assert world.run().exit_code == 4 and done == again
        assert f"resume {left}" in world.console.lines[-1]
        said = world.output
        assert all(f"does not know {host} [task-failed]" in said for host in fails)
        done.clear()
        fails.add("n3")


def test_brokers_of_a_batch_are_down_at_the_same_time() -> None:
    story = SimulatedRun(FOUR_BROKERS_IN_PAIRS)
    assert story.result.exit_code == 0
    assert stopped_batches(story) == [[1, 2], [3, 4]]
    alone = SimulatedRun(replace(FOUR_BROKERS_IN_PAIRS, max_unavailable=1))
    assert stopped_batches(alone) == [[1], [2], [3], [4]]
    assert story.result.at - story.world.began < 0.6 * (alone.result.at - alone.world.began)


def test_failed_start_aborts_the_roll_without_delaying_its_batch() -> None:
    story = SimulatedRun(
        replace(
            FOUR_BROKERS_IN_PAIRS,
            brokers=(NEVER_STARTS, HEALTHY_BROKER, HEALTHY_BROKER, HEALTHY_BROKER),
        )
    )
    assert story.result.exit_code == 5
    assert "[stopped-another-node]" not in story.world.output
    assert stopped_batches(story) == [[1, 2]]
    shown = story.world.report_file.on_disk
    assert shown is not None
    assert [one.state for one in shown.records] == [
        State.DOWN,
        State.RESTARTED,
        State.PENDING,
        State.PENDING,
    ]
    other = shown.records[1]
    assert other.down_s is not None and other.down_s < 10


def test_every_down_broker_is_listed_with_a_command() -> None:
    story = SimulatedRun(
        replace(
            FOUR_BROKERS_IN_PAIRS,
            brokers=(NEVER_STARTS, NEVER_STARTS, HEALTHY_BROKER, HEALTHY_BROKER),
        )
    )
    ending = story.world.ending
    assert story.result.exit_code == 5
    assert "broker 1 (n1), broker 2 (n2) may be DOWN" in ending.message
    assert ending.commands == tuple(one.status_by_hand for one in story.world.hosts[:2])


def stopped_at(story: SimulatedRun) -> dict[int, float]:
    return {sent.server.id: sent.at for sent in story.world.stops}


def test_the_controller_is_stopped_once_the_others_of_its_batch_have_left() -> None:
    leaves = BrokerBehaviour(unregisters_after_s=2.0)
    story = SimulatedRun(
        replace(
            FOUR_BROKERS_IN_PAIRS,
            brokers=(HEALTHY_BROKER, leaves, leaves, HEALTHY_BROKER),
            max_unavailable=3,
        )
    )
    at = stopped_at(story)
    assert story.result.exit_code == 0 and at[2] + 2.0 <= at[1] < at[2] + 3.0


def test_controller_waits_only_a_few_seconds_for_a_slow_batch() -> None:
    story = SimulatedRun(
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
    at = stopped_at(story)
    assert story.result.exit_code == 0 and at[2] + 3.0 < at[1] < at[2] + 8.0


def test_controller_left_alone_in_its_batch_is_stopped_without_waiting() -> None:
    first = SimulatedRun(
        replace(
            FOUR_BROKERS_IN_PAIRS, faults=(Fault(FaultKind.RESTARTED_EXTERNALLY, node_index=1),)
        )
    ).world.stops[0]
    assert first.server.id == 1 and first.at - first.lock_confirmed_at < 1.0


@pytest.mark.parametrize(
    ("meanwhile", "said"),
    [
        ({"operator": Operator(window_s=6.0)}, ["the maintenance window is over (--until)"]),
        ({"signals": (Signal(after_stop=1, delay_s=1.0),)}, []),
    ],
)
def test_the_controller_of_a_batch_is_not_stopped_once_the_run_has_to_end(
    meanwhile: dict[str, Any], said: list[str]
) -> None:
    natures = (
        HEALTHY_BROKER,
        BrokerBehaviour(unregisters_after_s=3.0),
        HEALTHY_BROKER,
        HEALTHY_BROKER,
    )
    story = SimulatedRun(replace(FOUR_BROKERS_IN_PAIRS, brokers=natures, **meanwhile))
    assert list(stopped_at(story)) == [2]
    lines = story.world.output
    assert re.findall(r"will not be stopped together with broker 2 .n2.: (.*) \[", lines) == said


def test_unstopped_controller_is_not_reported_down_after_a_second_signal() -> None:
    leaves = BrokerBehaviour(unregisters_after_s=5.0)
    twice = (Signal(after_stop=1, delay_s=0.5), Signal(after_stop=1, delay_s=2.0))
    story = SimulatedRun(
        replace(
            FOUR_BROKERS_IN_PAIRS,
            brokers=(HEALTHY_BROKER, leaves, HEALTHY_BROKER, HEALTHY_BROKER),
            signals=twice,
        )
    )
    assert story.result.exit_code == 5 and list(stopped_at(story)) == [2]
    assert "broker 1" not in story.world.ending.message


def test_the_controller_of_a_batch_is_not_stopped_once_the_stop_of_another_has_failed() -> None:
    world = World(FOUR_BROKERS_IN_PAIRS)
    refuse_stops(world, 2, times=99)
    assert world.run().exit_code == 3 and world.stops == []
    assert world.ending.commands == ("resume 1,2,3,4",)


def test_post_stop_tasks_run_for_each_broker_of_a_batch_while_it_is_down() -> None:
    story = SimulatedRun(replace(FOUR_BROKERS_IN_PAIRS, post_stop=TaskBehaviour(duration_s=7.0)))
    assert story.result.exit_code == 0
    assert sorted(one for _, one in story.world.tasks_done) == [1, 2, 3, 4]
    for start in story.world.starts:
        assert start.jvm is None


def test_long_post_stop_tasks_keep_a_batch_down_no_longer_than_a_single_broker() -> None:
    long = replace(FOUR_BROKERS_IN_PAIRS, post_stop=TaskBehaviour(duration_s=100.0))
    alone, together = (
        SimulatedRun(replace(long, max_unavailable=1)),
        SimulatedRun(replace(long, max_unavailable=4)),
    )
    for record in together.world.roll.progress.records:
        assert record.down_s == pytest.approx(alone.world.roll.progress.records[0].down_s, abs=2)


class Stuck:
    """A task that hangs for broker 1."""

    def __init__(self, world: World) -> None:
        self._clock = world.clock

    def run(self, host: str) -> None:
        self._clock.sleep(50_000.0 if host == "n1" else 0.0)


def test_a_task_that_does_not_return_keeps_no_other_broker_of_its_batch_down() -> None:
    world = World(FOUR_BROKERS_IN_PAIRS)
    world.tasks = Tasks([], [Stuck(world)], [])
    world.run()
    first, second, *_ = world.roll.progress.records
    assert first.down_s is not None and first.down_s > 50_000.0
    assert second.down_s is not None and second.down_s < 10.0


def test_a_second_signal_ends_a_batch_in_its_tasks_at_once_and_starts_nothing_later() -> None:
    twice = (Signal(after_stop=1, delay_s=10.0), Signal(after_stop=1, delay_s=12.0))
    story = SimulatedRun(
        replace(FOUR_BROKERS_IN_PAIRS, post_stop=TaskBehaviour(duration_s=20.0), signals=twice)
    )
    sentence = story.world.ending.message
    assert story.result.exit_code == 5 and story.result.at - (story.second_signal or 0.0) < 3.0
    assert (
        "broker 1 (n1), broker 2 (n2) may be DOWN: stopped by this run, and the post-" in sentence
    )
    assert story.world.starts == []


def test_all_brokers_of_a_batch_with_unreachable_hosts_are_listed() -> None:
    world = World(replace(FOUR_BROKERS_IN_PAIRS, registry=KRAFT))
    for machine in world.machines[:2]:
        machine.become_unreachable(10_000.0, is_slow=False)
    assert world.run().exit_code == 3 and world.stops == []
    assert "broker 1 (n1), broker 2 (n2). See the messages above" in world.ending.message


def test_slow_logins_before_a_batch_take_no_longer_than_before_a_single_broker() -> None:
    world = World(replace(FOUR_BROKERS_IN_PAIRS, max_unavailable=4))
    for machine in world.machines:
        machine.login_s = 50.0
    assert world.run().exit_code == 0
    assert len(world.stops) == 4
    assert all(sent.at - world.began < 2 * 50.0 for sent in world.stops)


class KeepsItsHost:
    """A task that stores its host in an instance attribute, as users' tasks often do."""

    host = ""

    def __init__(self, world: World, done: list[str]) -> None:
        self._clock, self._done = world.clock, done

    def run(self, host: str) -> None:
        self.host = host
        self._clock.sleep(7.0)
        self._done.append(self.host)


def test_stateful_task_does_not_mix_up_the_hosts_of_a_batch() -> None:
    world, done = World(FOUR_BROKERS_IN_PAIRS), list[str]()
    world.tasks = Tasks([], [KeepsItsHost(world, done)], [])
    assert world.run().exit_code == 0
    assert sorted(done) == ["n1", "n2", "n3", "n4"]


class Speechless(Report):
    """A buggy report that raises the first time it logs the start of each given broker."""

    def __init__(self, world: World, *brokers: str) -> None:
        super().__init__(world.console, clock=world.clock)
        self._untold = list(brokers)

    def step(self, text: str, about: str = "") -> None:
        for broker in self._untold:
            if text == "starting it" and broker in about:
                self._untold.remove(broker)
                raise ZeroDivisionError
        super().step(text, about)


@pytest.mark.parametrize("brokers", [("broker 1", "broker 2"), ("broker 2",)])
def test_after_a_bug_all_stopped_brokers_are_started_independently(
    brokers: tuple[str, ...],
) -> None:
    world = World(
        replace(
            FOUR_BROKERS_IN_PAIRS,
            brokers=(NEVER_STARTS, HEALTHY_BROKER, HEALTHY_BROKER, HEALTHY_BROKER),
        )
    )
    world.report = Speechless(world, *brokers)
    end = world.run()
    assert end.exit_code == 1 and 2 in end.up_at_exit and 1 not in end.up_at_exit
    stopped = {sent.server.id: sent.at for sent in world.stops}
    assert min(sent.at for sent in world.starts if sent.server.id == 2) - stopped[2] < 10.0
