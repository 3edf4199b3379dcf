"""A restarted broker is watched after it has its leadership back."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.cluster_state import Leadership, Partition
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.simulation.cli_world import CliWorld, PreLockedRegistry
from tests.simulation.schedule import (
    BrokerBehaviour,
    Fault,
    FaultKind,
    Operator,
    Schedule,
    TaskBehaviour,
)
from tests.support.fakes.kafka import FakeKafka, FakePartition, FakeState

ELECT = "--elect-preferred-leaders"
SCHEDULE = Schedule((BrokerBehaviour(),) * 3, operator=Operator(confirms=None))
STREAK_S = 110.0  # of the default rule


class Electing(PreLockedRegistry):
    """A broker leads nothing after each start, until it is elected. That takes 2 s."""

    def __init__(self, world: CliWorld) -> None:
        super().__init__(world)
        self.elected_at: list[float] = []
        self.leading = {server.jvm for server in world.servers}
        self.is_stuck = self.is_silent = False

    def _is_leading(self, broker_id: int) -> bool:
        return self._world.servers[broker_id - 1].jvm in self.leading

    def elect_preferred(self, brokers: Collection[int], timeout: float) -> Sequence[Partition]:
        idle = [broker_id for broker_id in brokers if not self._is_leading(broker_id)]
        if idle and not self.is_stuck:
            assert all(server.is_healthy for server in self._world.servers)
            self.clock.sleep(2.0)
            self.leading |= {self._world.servers[broker_id - 1].jvm for broker_id in idle}
            self.elected_at.append(self.clock.now())
        return [Partition("topic", node, (node, 3), (node, 3), 3) for node in idle]

    def leadership(self, brokers: Collection[int], timeout: float) -> Mapping[int, Leadership]:
        if self.is_silent:
            raise RegistryUnavailable("no answer")
        return {node: Leadership(4, 4 * self._is_leading(node)) for node in brokers}


def cluster(**changes: object) -> CliWorld:
    world = CliWorld(replace(SCHEDULE, **changes))
    world.registry = Electing(world)
    return world


def output(world: CliWorld) -> str:
    return world.output


def test_full_streak_follows_each_election_without_slowing_the_roll() -> None:
    plain, world = cluster(), cluster()
    end_of_plain, end = plain.run_cli(), world.run_cli(ELECT)
    assert end_of_plain.exit_code == end.exit_code == 0 and plain.registry.elected_at == []
    next_steps = [*(stop.at for stop in world.stops[1:]), end.at]
    for elected_at, next_step in zip(world.registry.elected_at, next_steps, strict=True):
        assert next_step - elected_at >= STREAK_S
    assert end.at - end_of_plain.at < 3 * 5.0  # the elections themselves


def test_post_start_tasks_run_after_the_streak() -> None:
    world = cluster(post_start=TaskBehaviour())
    assert world.run_cli(ELECT, "--broker-ids", "1").exit_code == 0
    assert world.busy_until >= world.registry.elected_at[0] + STREAK_S


def test_the_time_before_and_after_the_election_share_one_limit() -> None:
    world = cluster(
        faults=tuple(
            Fault(FaultKind.METADATA_UNREADABLE, after_stop=1, delay_s=at, duration_s=50.0)
            for at in (1, 80)
        )
    )
    assert world.run_cli(ELECT, "--unhealthy-time-limit", "60").exit_code == 4
    assert len(world.registry.elected_at) == 1 and "[cluster-not-healthy]" in output(world)


def test_a_broker_that_loses_its_leadership_during_the_streak_is_elected_again() -> None:
    world = cluster(faults=(Fault(FaultKind.RESTARTED_EXTERNALLY, after_stop=1, delay_s=60.0),))
    world.run_cli(ELECT, "--broker-ids", "1,2")
    assert world.registry.elected_at[1] + STREAK_S <= world.stops[1].at


def test_an_election_that_has_failed_is_not_repeated_for_each_streak() -> None:
    world = cluster(
        faults=(Fault(FaultKind.METADATA_UNREADABLE, after_stop=1, delay_s=90.0, duration_s=15.0),)
    )
    world.registry.is_stuck = True
    assert world.run_cli(ELECT, "--broker-ids", "1").exit_code == 0
    assert output(world).count("[leaders-not-elected]") == 1


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (("1", ELECT), "Broker 1 leads 4 of its 4 preferred partitions. "),
        (("2", ELECT), "Brokers 1, 2 lead 8 of their 8 preferred partitions. "),
        (
            ("1",),
            "Broker 1 leads 0 of its 4 preferred partitions: broker 1 has had no client traffic "
            f"yet ({ELECT} ",
        ),
    ],
)
def test_canary_prompt_reports_the_leadership_of_the_canary(
    words: tuple[str, ...], text: str
) -> None:
    world = cluster()
    assert world.run_cli("--canary", *words).exit_code == 4
    assert text in output(world)
    assert ("[canary-without-traffic]" in output(world)) == (ELECT not in words)


def test_canary_prompt_is_reached_even_if_the_leaders_are_unknown() -> None:
    world = cluster()
    world.registry.is_silent = True
    assert world.run_cli("--canary", "1").exit_code == 4
    assert "which partitions the canary leads: no answer" in output(world)
    assert "[canary-done]" in output(world)


def test_leadership_counts_the_partitions_for_which_a_broker_is_preferred() -> None:
    partitions = (
        FakePartition((1, 2), (1, 2), 1),
        FakePartition((1, 2), (1, 2), 2),
        FakePartition((2, 1), (2,), -1),
        FakePartition((4, 1), (4, 1), 4),
    )
    with FakeKafka(FakeState(topics={"orders": partitions})) as node:
        client = KafkaClient(KafkaAccess(), Clock())
        metadata = client.metadata(node.address, 10.0, preferred=[1, 2, 3])
    assert metadata.leadership == {1: Leadership(2, 1), 2: Leadership(1, 0)}
