"""The health checks of a restarted broker continue after it has regained leadership."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import ExitStatus, RegistryUnavailable
from kafka_rolling_restart.model.cluster_state import Leadership, Partition
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.simulation.cli_world import CliWorld, PreLockedRegistry
from tests.simulation.schedule import (
    Fault,
    FaultKind,
    Operator,
    Schedule,
    TaskBehaviour,
)
from tests.support.fakes.kafka import FakeKafka, FakePartition, FakeState
from tests.support.worlds.schedules import HEALTHY_BROKER

ELECT_OPTION = "--elect-preferred-leaders"
SCHEDULE = Schedule(brokers=(HEALTHY_BROKER,) * 3, operator=Operator(confirms=None))
STREAK_S = 110.0  # By default, a streak is 12 healthy checks, 10 s apart.


class ElectingRegistry(PreLockedRegistry):
    """A restarted broker leads no partitions until an election, which takes 2 s."""

    def __init__(self, world: CliWorld) -> None:
        super().__init__(world)
        self.elected_at: list[float] = []
        self.leading_jvms = {server.jvm for server in world.servers}
        self.elections_fail = self.is_unresponsive = False

    def _is_leading(self, broker_id: int) -> bool:
        return self._world.servers[broker_id - 1].jvm in self.leading_jvms

    def elect_preferred(self, brokers: Collection[int], timeout: float) -> Sequence[Partition]:
        ids_without_leadership = [
            broker_id for broker_id in brokers if not self._is_leading(broker_id)
        ]
        if ids_without_leadership and not self.elections_fail:
            assert all(server.is_healthy for server in self._world.servers)
            self.clock.sleep(2.0)
            self.leading_jvms |= {
                self._world.servers[broker_id - 1].jvm for broker_id in ids_without_leadership
            }
            self.elected_at.append(self.clock.now())
        return [
            Partition("topic", number=node, replicas=(node, 3), isr=(node, 3), leader=3)
            for node in ids_without_leadership
        ]

    def leadership(self, brokers: Collection[int], timeout: float) -> Mapping[int, Leadership]:
        if self.is_unresponsive:
            raise RegistryUnavailable("no answer")
        return {
            node: Leadership(preferred=4, led=4 if self._is_leading(node) else 0)
            for node in brokers
        }


def make_world(**changes: object) -> CliWorld:
    world = CliWorld(replace(SCHEDULE, **changes))
    world.registry = ElectingRegistry(world)
    return world


def test_full_streak_follows_each_election_without_slowing_the_roll() -> None:
    baseline_world = make_world()
    world = make_world()

    baseline_result = baseline_world.run_cli()
    result = world.run_cli(ELECT_OPTION)

    assert baseline_result.exit_code == result.exit_code == 0
    assert baseline_world.registry.elected_at == []

    next_step_times = [*(stop.at for stop in world.stops[1:]), result.at]
    for elected_at, next_step_at in zip(world.registry.elected_at, next_step_times, strict=True):
        assert next_step_at - elected_at >= STREAK_S
    # Each of the three elections may add up to 5 s to the roll.
    assert result.at - baseline_result.at < 3 * 5.0


def test_post_start_tasks_run_after_the_streak() -> None:
    world = make_world(post_start=TaskBehaviour())

    assert world.run_cli(ELECT_OPTION, "--broker-ids", "1").exit_code == 0

    task_finished_at = world.busy_until
    assert task_finished_at >= world.registry.elected_at[0] + STREAK_S


def test_time_before_and_after_the_election_share_one_limit() -> None:
    # Each outage is shorter than the 60 s limit, but together they exceed it.
    before_election = Fault(FaultKind.METADATA_UNREADABLE, after_stop=1, delay_s=1, duration_s=50.0)
    after_election = replace(before_election, delay_s=80)
    world = make_world(faults=(before_election, after_election))

    assert (
        world.run_cli(ELECT_OPTION, "--unhealthy-time-limit", "60").exit_code
        == ExitStatus.ENDED_EARLY
    )
    assert len(world.registry.elected_at) == 1
    assert "[cluster-not-healthy]" in world.output


def test_broker_that_loses_its_leadership_during_the_streak_is_elected_again() -> None:
    """The second election follows the external restart of broker 1.

    A full streak of healthy checks must separate that election from the stop of broker 2.
    """
    world = make_world(faults=(Fault(FaultKind.RESTARTED_EXTERNALLY, after_stop=1, delay_s=60.0),))
    world.run_cli(ELECT_OPTION, "--broker-ids", "1,2")
    assert world.registry.elected_at[1] + STREAK_S <= world.stops[1].at


def test_election_that_has_failed_is_not_repeated_for_each_streak() -> None:
    """The election fails, and a metadata outage then interrupts the streak of healthy checks.

    A second streak begins. The run does not repeat the election, so it warns only once.
    """
    world = make_world(
        faults=(Fault(FaultKind.METADATA_UNREADABLE, after_stop=1, delay_s=90.0, duration_s=15.0),)
    )
    world.registry.elections_fail = True

    assert world.run_cli(ELECT_OPTION, "--broker-ids", "1").exit_code == 0
    assert world.output.count("[leaders-not-elected]") == 1


@pytest.mark.parametrize(
    ("arguments", "expected_text"),
    [
        (("1", ELECT_OPTION), "Broker 1 leads 4 of its 4 preferred partitions. "),
        (("2", ELECT_OPTION), "Brokers 1, 2 lead 8 of their 8 preferred partitions. "),
        (
            ("1",),
            "Broker 1 leads 0 of its 4 preferred partitions: broker 1 has had no client traffic "
            f"yet ({ELECT_OPTION} ",
        ),
    ],
)
def test_canary_prompt_reports_the_leadership_of_the_canary(
    arguments: tuple[str, ...], expected_text: str
) -> None:
    """Each broker is the preferred leader of four partitions, but after a restart it leads none
    until an election. There is no terminal, so the run exits with code 4 after the canaries."""
    world = make_world()

    assert world.run_cli("--canary", *arguments).exit_code == ExitStatus.ENDED_EARLY
    assert expected_text in world.output
    assert ("[canary-without-traffic]" in world.output) == (ELECT_OPTION not in arguments)


def test_canary_prompt_is_reached_even_if_the_leaders_are_unknown() -> None:
    """There is no terminal, so the run exits with code 4 instead of prompting."""
    world = make_world()
    world.registry.is_unresponsive = True

    assert world.run_cli("--canary", "1").exit_code == ExitStatus.ENDED_EARLY
    assert "which partitions the canary leads: no answer" in world.output
    assert "[canary-done]" in world.output


def test_leadership_counts_the_partitions_for_which_a_broker_is_preferred() -> None:
    """The first replica of a partition is its preferred leader."""
    partitions = (
        FakePartition(replicas=(1, 2), isr=(1, 2), leader=1),
        FakePartition(replicas=(1, 2), isr=(1, 2), leader=2),
        FakePartition(replicas=(2, 1), isr=(2,), leader=-1),
        FakePartition(replicas=(4, 1), isr=(4, 1), leader=4),
    )
    with FakeKafka(FakeState(topics={"orders": partitions})) as node:
        client = KafkaClient(KafkaAccess(), Clock())
        metadata = client.metadata(node.address, 10.0, preferred=[1, 2, 3])
    assert metadata.leadership == {
        1: Leadership(preferred=2, led=1),
        2: Leadership(preferred=1, led=0),
    }
