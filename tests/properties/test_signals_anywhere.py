"""After a signal at any line of the main loop, the exit code is valid and no broker stays down."""

import signal
from pathlib import Path

import pytest

from tests.properties.every_line import LOOP, signals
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
    "schedule", SCHEDULES, ids=["good", "start fails", "stop fails", "task fails"]
)
def test_signal_at_any_line_leaves_no_broker_down_and_gives_a_valid_exit_code(
    schedule: Schedule,
) -> None:
    for number, world, end in signals(schedule):
        if end is not None:
            assert end.eventually_up == {1, 2}, number
            assert end.exit_code in (0, 4, 128 + signal.SIGTERM), number
            assert all(sent.server.id in end.up_at_exit for sent in world.stops), number
        else:  # a run may exit without an outcome only if it stopped no broker
            assert world.stops == [], number


def test_signal_in_an_unhealthy_cluster_does_not_suppress_the_outcome() -> None:
    dies = Fault(FaultKind.CRASHES, node_index=1, after_stop=1, delay_s=2.0)
    for number, world, end in signals(
        Schedule(check_count=1, unhealthy_time_limit_s=20.0, faults=(dies,))
    ):
        assert end is not None or world.stops == [], number


@pytest.mark.parametrize("file", sorted(LOOP), ids=lambda file: Path(file).name)
def test_traced_source_files_exist(file: str) -> None:
    assert Path(file).is_file()
