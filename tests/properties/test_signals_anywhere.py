"""After a signal at any line of the main loop, the exit code is valid and no broker stays down."""

import signal
from pathlib import Path

import pytest

from tests.properties.every_line import MAIN_LOOP_FILES, runs_with_signal_at_each_line
from tests.simulation.schedule import (
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
    Schedule,
    TaskBehaviour,
)

SCHEDULES = [
    Schedule(check_count=1),
    Schedule(
        check_count=1,
        brokers=(
            BrokerBehaviour(start_attempts=(CommandBehaviour(takes_effect=False, exit_code=1),)),
            BrokerBehaviour(),
        ),
    ),
    Schedule(
        check_count=1,
        brokers=(
            BrokerBehaviour(stop=CommandBehaviour(takes_effect=False, exit_code=5)),
            BrokerBehaviour(),
        ),
    ),
    Schedule(
        check_count=1,
        pre_stop=TaskBehaviour(duration_s=1.0),
        post_stop=TaskBehaviour(duration_s=1.0, fails=True),
    ),
]


@pytest.mark.parametrize(
    "schedule", SCHEDULES, ids=["no failure", "start fails", "stop fails", "task fails"]
)
def test_signal_at_any_line_leaves_no_broker_down_and_gives_a_valid_exit_code(
    schedule: Schedule,
) -> None:
    for position, world, result in runs_with_signal_at_each_line(schedule):
        if result is not None:
            assert result.eventually_up == {1, 2}, position
            assert result.exit_code in (0, 4, 128 + signal.SIGTERM), position
            assert all(stop.server.id in result.up_at_exit for stop in world.stops), position
        else:  # a run may exit without an outcome only if it stopped no broker
            assert world.stops == [], position


def test_signal_in_an_unhealthy_cluster_does_not_suppress_the_outcome() -> None:
    """Broker 2 crashes after the first stop. Each run gets a signal at a different line of code.

    A run that has stopped a broker must always report an outcome. ``result`` is None if the signal
    escaped as an exception instead.
    """
    crash = Fault(FaultKind.CRASHES, node_index=1, after_stop=1, delay_s=2.0)
    schedule = Schedule(check_count=1, unhealthy_time_limit_s=20.0, faults=(crash,))

    for position, world, result in runs_with_signal_at_each_line(schedule):
        if world.stops:
            assert result is not None, position


@pytest.mark.parametrize("file", sorted(MAIN_LOOP_FILES), ids=lambda file: Path(file).name)
def test_traced_source_files_exist(file: str) -> None:
    """The tests above inject signals only in MAIN_LOOP_FILES, and would skip a renamed file."""
    assert Path(file).is_file()
