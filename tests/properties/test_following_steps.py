"""A person who follows the printed steps of two incidents ends both, and can finish the roll.

The brokers are restarted from the highest ID down. The first fault is on the second of them ("it"),
and "another" is the one before it. ``tests/unit/test_procedure.py`` has the other pairs.
"""

from dataclasses import dataclass, replace
from itertools import product

import pytest

from kafka_rolling_restart.incident import Kind
from tests.support.effort import effort
from tests.support.person import Person
from tests.support.worlds.file_world import was_restarted
from tests.support.worlds.repairable import OPTIONS, RepairableWorld
from tests.support.worlds.schedules import HEALTHY_BROKER

FIRST_FAULTS = {
    "lockout": [Kind.LOCKOUT],
    "one group": [Kind.LOCKOUT],
    "isolation": [Kind.ISOLATED],
    "isolation and lockout": [Kind.ISOLATED, Kind.LOCKOUT],
    "loss": [Kind.DATA_LOSS],
}
SECOND_EVENTS = (
    "nothing",
    "it is stopped",
    "it dies",
    "another dies",
    "another crashes",
    "another is isolated",
    "it has lost a line",
)
SLOW_EVENTS = ("another crashes", "another is isolated", "it has lost a line")  # to be noticed


@dataclass(frozen=True)
class Case:
    first: str
    second: str
    is_interrupted: bool = False  # just after the second event
    is_next_run: bool = False  # the person follows the steps of the next job

    def __str__(self):
        run = "next run" if self.is_next_run else "same run"
        return "-".join([self.first, self.second, run, *["interrupted"] * self.is_interrupted])

    @property
    def can_happen(self):
        is_isolated = Kind.ISOLATED in FIRST_FAULTS[self.first]
        if self.first == "loss":  # the run stops the broker, and ends at once
            return self.second in ("nothing", "another dies") and not self.is_interrupted
        if self.second == "another is isolated":
            return self.first == "lockout"
        # The cluster stores neither an isolation nor a crash, so the next run cannot know why a
        # broker is down, or that one has crashed.
        is_down = self.second in ("it is stopped", "it dies", "it has lost a line")
        is_forgotten = (is_isolated and is_down) or self.second == "another crashes"
        return not (self.is_next_run and is_forgotten)


BOTH = (False, True)
ALL_CASES = [Case(*values) for values in product(FIRST_FAULTS, SECOND_EVENTS, BOTH, BOTH)]
MAIN_CASES = [
    Case("lockout", "another dies", is_next_run=True),
    Case("lockout", "it has lost a line"),
    Case("one group", "it dies"),
    Case("isolation", "it is stopped", is_interrupted=True),
]


def make_world(case, metrics_path):
    kinds = FIRST_FAULTS[case.first]
    # An isolation shows only if two followers are running, and neither has just been restarted.
    count = 4 if Kind.ISOLATED in kinds or case.second == "another is isolated" else 3
    causes = [(kind, count - 1) for kind in kinds]
    causes += {
        "another crashes": [(Kind.CRASH, count)],
        "another is isolated": [(Kind.ISOLATED, count)],
        "it has lost a line": [(Kind.DATA_LOSS, count - 1)],
    }.get(case.second, [])
    last = replace(HEALTHY_BROKER, restarts_on_crash=case.second == "another crashes")
    world = RepairableWorld(causes, metrics_path, brokers=(*[HEALTHY_BROKER] * (count - 1), last))
    broker, other = world.servers[count - 2 : count]
    if case.first == "one group":
        world.lock_out_only_one_group()
    world.hides_settings = case.second == "it has lost a line"
    world.holds_isolation = case.second == "another is isolated"

    def second_event():
        world.hides_settings = world.holds_isolation = False
        if case.second == "it is stopped":
            broker.terminate()
        elif case.second == "it dies":
            broker.crash(broker.jvm)
        elif case.second in ("another dies", "another crashes"):
            other.crash(other.jvm)
        if case.is_interrupted:
            world.clock.call_later(12 if case.second in SLOW_EVENTS else 3, world.interrupt)

    def has_first_fault():
        if case.first == "loss":
            return was_restarted(broker)
        return {item.kind for item in world.report_file.incidents} >= {*FIRST_FAULTS[case.first]}

    # The run elects no leaders while it cannot read the settings, but Kafka itself does.
    if world.hides_settings:
        world.once(lambda: was_restarted(broker) and broker.in_sync, world.rebalance_leaders)
    world.once(has_first_fault, second_event)
    return world


def resume(world, arguments):
    outcome = world.run_job(*(world.resume_arguments() or arguments))
    assert outcome.status == 0, world.output
    assert world.gauge == 0
    assert not world.lock.marker


@pytest.mark.parametrize(
    "case", effort(MAIN_CASES, full=[case for case in ALL_CASES if case.can_happen]), ids=str
)
def test_steps_end_both_incidents_and_the_roll_resumes(case, tmp_path):
    world = make_world(case, tmp_path / "roll.prom")
    arguments = [*OPTIONS, f"--broker-ids={','.join(map(str, reversed(world.ids)))}"]

    outcome = world.run_job(*arguments)
    assert world.gauge > 0
    if case.is_next_run:
        outcome = world.run_job(*arguments, "--broker-ids=1")
    print(outcome.line)
    Person(world).follow(outcome.steps)

    assert not world.causes
    resume(world, arguments)


def test_resume_command_clears_the_lockout_of_the_only_broker_in_the_plan(tmp_path):
    world = RepairableWorld([(Kind.LOCKOUT, 2)], tmp_path / "roll.prom")
    outcome = world.run_job(*OPTIONS, "--broker-ids=2")
    Person(world).follow(outcome.steps)

    resume(world, arguments=None)

    assert world.ending.code == "nothing-to-restart"
