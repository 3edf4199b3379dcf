"""Other nodes on the host of a broker, which its stop command may stop: how long the run waits for
them, which it starts, and what it says."""

from collections.abc import Callable
from typing import Any

import pytest

from kafka_rolling_restart.errors import RollingRestartError
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.progress import State
from kafka_rolling_restart.roll.batch.make_restart import neighbours_of, restart_of
from kafka_rolling_restart.roll.batch.same_host import start_those_stopped_as_well
from tests.simulation.clock import FOREVER
from tests.simulation.machine import Machine
from tests.simulation.schedule import (
    ALL_NODES,
    FOREIGN_NODE,
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
    Schedule,
)
from tests.simulation.servers import Server
from tests.simulation.world import World
from tests.support.worlds.batches import on_one_machine
from tests.support.worlds.schedules import HEALTHY_BROKER, NEVER_STARTS
from tests.support.worlds.single_restart import SingleRestartWorld

NEVER_STOPS = BrokerBehaviour(unregisters_after_s=FOREVER)


class Shared(World):
    """Three of four brokers share their machine with a node of another cluster."""

    stranger: Server

    def __init__(self, other: BrokerBehaviour = HEALTHY_BROKER, **more: Any) -> None:
        """``other`` is how broker 2 and that node behave."""
        self._other = other
        super().__init__(
            Schedule(
                (HEALTHY_BROKER, other, HEALTHY_BROKER, HEALTHY_BROKER),
                nodes_on_first_host=3,
                **more,
            )
        )
        self.unknown: dict[int, Broker] = {}  # nodes whose hosts are not known
        self.machine, self.neighbour = self.machines[0], self.servers[1]

    def _machines(self) -> list[Machine]:
        self.stranger = Server(self, 8, self._other)
        return [Machine(self, [*self.servers[:3], self.stranger]), Machine(self, [self.servers[3]])]

    def look_after_neighbours(self, *states: State) -> tuple[float, str]:
        """Do so while the brokers are in these states. Return after how many seconds that ended,
        and with which error."""
        roll, began, error = self.make_roll(), self.clock.now(), ""
        roll.brokers = {**roll.brokers, **self.unknown}
        for broker, state in zip(roll.plan, states, strict=False):
            roll.update_record(broker, state=state)
        try:
            start_those_stopped_as_well(roll, restart_of(roll, roll.plan[0]), retry_for_s=50.0)
        except RollingRestartError as ending:
            error = str(ending)
        return self.clock.now() - began, error


def neighbour_stops(world: Shared) -> None:
    world.neighbour.terminate()


def stranger_stops(world: Shared) -> None:
    world.stranger.terminate()


def host_is_silent(world: Shared) -> None:
    world.machine.become_unreachable(FOREVER, is_slow=False)


def neighbour_leaves_unseen(world: Shared) -> None:
    world.neighbour.terminate()
    world.clock.sleep(5.0)
    host_is_silent(world)


def controller_without_host_is_gone(world: Shared) -> None:
    world.unknown[101] = Broker(101, "", is_broker=False, is_controller=True)
    world.stranger.crash(world.stranger.jvm)


BACK, DOWN, IN_HAND, UP = State.RESTARTED, State.DOWN, State.RESTARTING, State.PENDING
STOPS_FOR_100_S = BrokerBehaviour(
    unregisters_after_s=99.5, stops_responding_after_s=0.0, exits_after_s=0.0
)
LOST_ONE = "another Kafka process on its host exited"
# What happens; how the other nodes stop; the states of the brokers; the wait (s), and the error
WAITS = [
    (lambda _world: None, HEALTHY_BROKER, (BACK,), 0, ""),
    (neighbour_stops, NEVER_STOPS, (BACK,), 330, ""),  # as long as a graceful stop may take
    (neighbour_stops, NEVER_STOPS, (BACK, IN_HAND), 0, ""),  # this run stops it
    (neighbour_stops, NEVER_STOPS, (BACK, UP, IN_HAND), 330, ""),
    (controller_without_host_is_gone, HEALTHY_BROKER, (BACK,), 15, "does not know its host"),
    (host_is_silent, HEALTHY_BROKER, (BACK,), 30, ""),
    (
        neighbour_leaves_unseen,
        HEALTHY_BROKER,
        (BACK,),
        30 + 50,
        "and may be DOWN: no host is responding",
    ),
    (stranger_stops, STOPS_FOR_100_S, (BACK,), 100 + 15, LOST_ONE),
    (stranger_stops, STOPS_FOR_100_S, (DOWN,), 30, ""),  # somebody has to be told of that soon
]


@pytest.mark.usefixtures("instant_zookeeper")
@pytest.mark.parametrize(("happen", "other", "states", "seconds", "said"), WAITS)
def test_wait_for_neighbours_takes_the_expected_time(
    happen: Callable[[Shared], None],
    other: BrokerBehaviour,
    states: tuple[State, ...],
    seconds: int,
    said: str,
) -> None:
    world = Shared(other=other)
    happen(world)
    waited_s, error = world.look_after_neighbours(*states)
    assert waited_s == pytest.approx(seconds)
    assert said in error and bool(error) is bool(said)


def test_a_process_that_was_not_there_before_the_stop_is_not_waited_for() -> None:
    scene = SingleRestartWorld()
    newcomer = Server(scene, 8, NEVER_STOPS)
    newcomer.terminate()
    scene.machine.guards[newcomer] = []
    scene.run_with_post_stop_task(lambda: scene.machine.servers.append(newcomer))
    assert scene.checks[-1][0] - scene.stops[0].at < 30


def test_unsent_stop_command_is_not_blamed_for_other_shutdowns() -> None:
    for stops in (neighbour_stops, stranger_stops):
        world = Shared(faults=(Fault(FaultKind.REPORT_WRITE_BLOCKS, duration_s=7.0),))
        world.machine.refused_stops = 1
        world.clock.call_later(6.0, lambda world=world, stops=stops: stops(world))  # type: ignore[misc]
        world.run()
        said = world.output
        assert "[stop-not-sent]" in said and "[stopped-another-node]" not in said


@pytest.mark.parametrize("is_back", [False, True])
def test_wrongly_stopped_node_of_another_cluster_is_reported_down_unless_back(
    is_back: bool,
) -> None:
    scene = SingleRestartWorld(
        BrokerBehaviour(stop=CommandBehaviour(stops_nodes=FOREIGN_NODE, exits_after_s=3.0))
    )
    scene.clock.call_later(30.0, lambda: setattr(scene.machine, "has_foreign_node", is_back))
    assert ("which is DOWN" in scene.run_expecting(4 if is_back else 5)) is not is_back
    assert "another Kafka process on its host exited" not in scene.output


def test_neighbours_are_started_even_if_the_broker_stays_down() -> None:
    broken = BrokerBehaviour(crashes_after_s=(2.0,) * 9, logged_error="wrong")
    world = World(on_one_machine(broken, max_unavailable=1))
    end = world.run()
    assert end.exit_code == 5 and end.up_at_exit >= {2, 3}
    assert [one.id for one in world.roll.progress.left] == [1, 4]


@pytest.mark.parametrize(("third", "told"), [(HEALTHY_BROKER, 1), (NEVER_STARTS, 2)])
def test_each_neighbour_is_started_once_and_each_that_stays_down_is_named(
    third: BrokerBehaviour, told: int
) -> None:
    """Broker 1 takes so long that they are started before it is back."""
    natures = BrokerBehaviour(log_recovery_s=40.0), NEVER_STARTS, third
    world = World(on_one_machine(*natures, max_unavailable=1))
    assert world.run().exit_code == 5
    said = world.output
    assert said.count("its stop command also stopped") == 1
    assert said.count("(n1): is DOWN") == told


def test_neighbour_outside_the_plan_is_started_with_its_own_login_privileges() -> None:
    """There, the login is root, and needs no sudo."""
    natures = (
        BrokerBehaviour(stop=CommandBehaviour(exits_after_s=3.0, stops_nodes=ALL_NODES)),
        NEVER_STARTS,
        HEALTHY_BROKER,
    )
    world = World(Schedule(natures, nodes_on_first_host=2, plan_size=1))
    world.hosts[1] = world._host(world.servers[1])  # without a preflight
    assert world.run().exit_code == 5
    assert world.roll.progress.records[1].start_by_hand == "ssh n2 'service kafka2 start'"
    assert world.output.count("[broker-down]") == 1


def test_membership_request_includes_all_brokers_of_the_batch() -> None:
    scene, asked = SingleRestartWorld(unplanned_brokers=2), list[int]()
    roll = scene.make_roll()
    first, second, _ = roll.brokers.values()
    scene.registry.observe = lambda ids, _timeout: asked.extend(ids) or {}
    neighbours_of(roll, first, [first, second]).find_without_host()
    assert sorted(asked) == [1, 2, 3]
