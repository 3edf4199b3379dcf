"""The steps after a stall must not take partitions offline."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import ExitStatus
from kafka_rolling_restart.model.cluster_state import ClusterState, Partition
from kafka_rolling_restart.model.traffic import Stall
from kafka_rolling_restart.roll.trouble.stall_messages import (
    CHECK_ISR,
    describe_lockout,
    isolated_by,
)
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import Schedule, Signal
from tests.support.worlds.schedules import HEALTHY_BROKER

SHORT_RUN = ("--check-count=5", "--check-interval=6", "--unhealthy-time-limit=60")
ISOLATED = Partition("orders", 0, replicas=(1, 2, 3), isr=(1,), leader=1)
STALL = Stall(1, ("orders",))
STOP, STOP_UNLESS_ISOLATED, DO_NOT_STOP = "stop", "stop unless isolated", "do not stop"


class LockoutWorld(CliWorld):
    """Broker 1 locks its clients out after its restart. If it also locks out its followers, they
    leave the ISR 44 s after it was elected, as they did on Kafka 3.9."""

    def __init__(self, rejects_followers, **schedule):
        super().__init__(
            Schedule(brokers=(HEALTHY_BROKER,) * 4, has_clients=True, locked_out=(1,), **schedule)
        )
        self.elected_at = None
        elect = self.registry.elect_preferred
        read_state = self.registry.state

        def elect_and_record(ids, timeout):
            if 1 in ids and self.elected_at is None:
                self.elected_at = self.clock.now()
            return elect(ids, timeout)

        def state_with_shrunken_isr(*arguments):
            state = read_state(*arguments)
            has_shrunk = self.elected_at is not None and self.clock.now() > self.elected_at + 44
            if rejects_followers and has_shrunk:
                return replace(state, under_replicated=(ISOLATED,))
            return state

        self.registry.elect_preferred = elect_and_record
        self.registry.state = state_with_shrunken_isr

    def warnings(self):
        return [advice_in(line) for line in self.console.errors if "next stop is held" in line]


def advice_in(message):
    if "DO NOT STOP broker 1" in message:
        assert "Stop broker 1" not in message
        return DO_NOT_STOP
    assert "Stop broker 1. The outage lasts" in message
    return STOP_UNLESS_ISOLATED if CHECK_ISR in message else STOP


@pytest.mark.parametrize(("rejects_followers", "steps"), [(False, STOP), (True, DO_NOT_STOP)])
def test_only_in_sync_replica_is_not_to_be_stopped_in_this_run_or_a_later_one(
    rejects_followers, steps
):
    world = LockoutWorld(rejects_followers)

    assert world.run_cli(*SHORT_RUN, "--watch-clients").exit_code == ExitStatus.ENDED_EARLY

    assert world.warnings()[0] == STOP_UNLESS_ISOLATED  # the ISR could not have shrunk yet
    assert (world.warnings()[-1] == DO_NOT_STOP) is rejects_followers
    assert advice_in(world.ending.text) == steps

    assert world.run_cli(*SHORT_RUN, "--broker-ids=2").exit_code == ExitStatus.REFUSED
    assert advice_in(world.ending.text) == steps
    assert world.stopped_ids == [1]


def test_later_run_sees_an_isr_that_shrinks_after_its_own_election():
    world = LockoutWorld(rejects_followers=True)
    world.run_cli(*SHORT_RUN, "--watch-clients")
    world.elected_at = None  # as after a restart by hand, without the fix

    world.run_cli(*SHORT_RUN, "--broker-ids=2", "--elect-preferred-leaders")

    assert (world.ending.code, advice_in(world.ending.text)) == ("clients-stalled", DO_NOT_STOP)


@pytest.mark.parametrize(
    ("rejects_followers", "delay_s", "steps"),
    [(True, 50, STOP_UNLESS_ISOLATED), (True, 85, DO_NOT_STOP), (False, 85, STOP)],
)
def test_interrupted_run_states_the_condition_until_the_isr_can_have_shrunk(
    rejects_followers, delay_s, steps
):
    world = LockoutWorld(rejects_followers, signals=(Signal(after_stop=1, delay_s=delay_s),))

    world.run_cli(*SHORT_RUN, "--watch-clients")

    assert (world.ending.code, advice_in(world.ending.text)) == ("interrupted", steps)


def test_later_run_names_a_stalled_broker_and_another_one_that_is_isolated():
    world = LockoutWorld(rejects_followers=False)
    world.run_cli(*SHORT_RUN, "--watch-clients")
    read_state = world.registry.state
    alone = replace(ISOLATED, replicas=(2, 3, 4), isr=(2,), leader=2)
    world.registry.state = lambda *arguments: replace(
        read_state(*arguments), under_replicated=(alone,), without_followers=frozenset([2])
    )

    world.run_cli(*SHORT_RUN, "--broker-ids=3")

    assert ": DO NOT STOP broker 2 yet" in world.ending.message
    assert "MAY STILL BE LOCKED OUT of broker 1" in world.ending.message
    assert "Stop broker 1. The outage lasts" in world.ending.text
    assert [incident.broker_ids for incident in world.outcome.incidents] == [(2,)]


def test_unknown_isr_states_the_condition():
    roll = LockoutWorld(rejects_followers=False).make_roll()

    text = str(describe_lockout(roll, [STALL], ClusterState(0, 0, unknown="timed out")))

    assert advice_in(text) == STOP_UNLESS_ISOLATED


@pytest.mark.parametrize(
    ("fields", "is_isolated"),
    [
        ({"under_replicated": (ISOLATED,)}, True),
        ({"under_replicated": (replace(ISOLATED, isr=(1, 2)),)}, False),
        ({"under_replicated": (replace(ISOLATED, isr=(2,), leader=2),)}, False),
        ({"under_replicated": (replace(ISOLATED, leader=None),)}, False),  # it is already stopped
        ({"ignored": (ISOLATED,)}, True),  # as with --isr-grace
    ],
)
def test_partition_is_isolated_if_only_the_stalled_broker_is_in_sync(fields, is_isolated):
    assert bool(isolated_by([STALL], ClusterState(0, 0, **fields))) is is_isolated
