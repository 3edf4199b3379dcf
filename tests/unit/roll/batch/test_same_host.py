"""A broker's stop command may also stop other nodes on its host (its neighbours).

These tests check how long the run waits for them, which ones it starts, and what it reports.
"""

from collections.abc import Callable
from typing import Any

import pytest

from kafka_rolling_restart.errors import ExitStatus, RollingRestartError
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.progress import State
from kafka_rolling_restart.roll.batch.same_host import start_those_stopped_as_well
from kafka_rolling_restart.roll.make_restart import neighbours_of, restart_of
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

FOREIGN_NODE_ID = 8
NEVER_STOPS = BrokerBehaviour(unregisters_after_s=FOREVER)


class SharedHostWorld(World):
    """Three of four brokers share their machine with a node of another cluster."""

    foreign_node: Server

    def __init__(
        self, neighbour_behaviour: BrokerBehaviour = HEALTHY_BROKER, **schedule: Any
    ) -> None:
        """``neighbour_behaviour`` applies to broker 2 and to the node of the other cluster."""
        self._neighbour_behaviour = neighbour_behaviour
        super().__init__(
            Schedule(
                brokers=(HEALTHY_BROKER, neighbour_behaviour, HEALTHY_BROKER, HEALTHY_BROKER),
                nodes_on_first_host=3,
                **schedule,
            )
        )
        self.nodes_without_host: dict[int, Broker] = {}
        self.machine = self.machines[0]
        self.neighbour = self.servers[1]

    def _machines(self) -> list[Machine]:
        self.foreign_node = Server(self, FOREIGN_NODE_ID, self._neighbour_behaviour)
        return [
            Machine(self, [*self.servers[:3], self.foreign_node]),
            Machine(self, [self.servers[3]]),
        ]

    def start_stopped_neighbours(self, *states: State) -> tuple[float, str]:
        """Put the first brokers in ``states``, and start any stopped neighbours of broker 1.

        Return how many seconds that took, and the error message, if any.
        """
        roll = self.make_roll()
        started_at = self.clock.now()
        error = ""
        roll.brokers = {**roll.brokers, **self.nodes_without_host}
        for broker, state in zip(roll.plan, states, strict=False):
            roll.update_record(broker, state=state)
        try:
            start_those_stopped_as_well(roll, restart_of(roll, roll.plan[0]), retry_for_s=50.0)
        except RollingRestartError as failure:
            error = str(failure)
        return self.clock.now() - started_at, error


def neighbour_stops(world: SharedHostWorld) -> None:
    world.neighbour.terminate()


def foreign_node_stops(world: SharedHostWorld) -> None:
    world.foreign_node.terminate()


def host_becomes_unreachable(world: SharedHostWorld) -> None:
    world.machine.become_unreachable(FOREVER, is_slow=False)


def neighbour_leaves_unseen(world: SharedHostWorld) -> None:
    world.neighbour.terminate()
    world.clock.sleep(5.0)
    host_becomes_unreachable(world)


def controller_without_host_is_gone(world: SharedHostWorld) -> None:
    world.nodes_without_host[101] = Broker(101, "", is_broker=False, is_controller=True)
    world.foreign_node.crash(world.foreign_node.jvm)


STOPS_FOR_100_S = BrokerBehaviour(
    unregisters_after_s=99.5, stops_responding_after_s=0.0, exits_after_s=0.0
)
OTHER_PROCESS_EXITED = "another Kafka process on its host exited"


@pytest.mark.usefixtures("instant_zookeeper")
@pytest.mark.parametrize(
    ("inject_fault", "neighbour_behaviour", "states", "expected_wait_s", "expected_error"),
    [
        pytest.param(
            lambda _world: None, HEALTHY_BROKER, (State.RESTARTED,), 0, "", id="nothing happens"
        ),
        pytest.param(
            neighbour_stops,
            NEVER_STOPS,
            (State.RESTARTED,),
            330,
            "",
            id="waits as long as a controlled shutdown may take",
        ),
        pytest.param(
            neighbour_stops,
            NEVER_STOPS,
            (State.RESTARTED, State.RESTARTING),
            0,
            "",
            id="this run is stopping the neighbour",
        ),
        pytest.param(
            neighbour_stops,
            NEVER_STOPS,
            (State.RESTARTED, State.PENDING, State.RESTARTING),
            330,
            "",
            id="this run is stopping a different broker",
        ),
        pytest.param(
            controller_without_host_is_gone,
            HEALTHY_BROKER,
            (State.RESTARTED,),
            15,
            "does not know its host",
            id="controller with an unknown host is gone",
        ),
        pytest.param(
            host_becomes_unreachable,
            HEALTHY_BROKER,
            (State.RESTARTED,),
            30,
            "",
            id="host is unreachable",
        ),
        pytest.param(
            neighbour_leaves_unseen,
            HEALTHY_BROKER,
            (State.RESTARTED,),
            30 + 50,
            "and may be DOWN: no host is responding",
            id="neighbour stops and the host becomes unreachable",
        ),
        pytest.param(
            foreign_node_stops,
            STOPS_FOR_100_S,
            (State.RESTARTED,),
            100 + 15,
            OTHER_PROCESS_EXITED,
            id="node of another cluster stops",
        ),
        pytest.param(
            foreign_node_stops,
            STOPS_FOR_100_S,
            (State.DOWN,),
            30,
            "",
            id="a broker is down, which must be reported soon",
        ),
    ],
)
def test_wait_for_neighbours_takes_the_expected_time(
    inject_fault: Callable[[SharedHostWorld], None],
    neighbour_behaviour: BrokerBehaviour,
    states: tuple[State, ...],
    expected_wait_s: int,
    expected_error: str,
) -> None:
    """``states`` are those of brokers 1, 2 and 3, which share a host.

    A controlled shutdown gets 330 s, and a missing node gets 15 s to come back. An unresponsive
    host gets 30 s, and 50 s more if a node on it has left the cluster.
    """
    world = SharedHostWorld(neighbour_behaviour=neighbour_behaviour)
    inject_fault(world)
    waited_s, error = world.start_stopped_neighbours(*states)

    assert waited_s == pytest.approx(expected_wait_s)

    if expected_error:
        assert expected_error in error
    else:
        assert error == ""


def test_process_that_was_not_there_before_the_stop_is_not_waited_for() -> None:
    """A node of another cluster appears on the host after the stop, and hangs in its shutdown.

    The stop command cannot have caused that shutdown, so the run does not wait for the node. The
    last health check begins less than 30 s after the stop.
    """
    world = SingleRestartWorld()
    new_node = Server(world, FOREIGN_NODE_ID, NEVER_STOPS)
    new_node.terminate()
    world.machine.guards[new_node] = []
    world.run_with_post_stop_task(lambda: world.machine.servers.append(new_node))
    last_check_at = world.checks[-1][0]

    assert last_check_at - world.stops[0].at < 30


@pytest.mark.parametrize("stop_other_node", [neighbour_stops, foreign_node_stops])
def test_unsent_stop_command_is_not_blamed_for_other_shutdowns(stop_other_node) -> None:
    """Another node on the host shuts down while a blocked report write delays the stop command.

    That command then fails to reach the host, so it cannot have caused the shutdown.
    """
    world = SharedHostWorld(faults=(Fault(FaultKind.REPORT_WRITE_BLOCKS, duration_s=7.0),))
    world.machine.refused_stops = 1  # The first stop command fails to reach the host.
    world.clock.call_later(6.0, lambda: stop_other_node(world))

    world.run()

    output = world.output
    assert "[stop-not-sent]" in output
    assert "[stopped-another-node]" not in output


@pytest.mark.parametrize("is_back", [False, True])
def test_wrongly_stopped_node_of_another_cluster_is_reported_down_unless_back(
    is_back: bool,
) -> None:
    """The stop command stops a node of another cluster instead of the broker.

    If that node is back 30 s into the run, the run only aborts (exit code 4). Otherwise, it reports
    the node as DOWN (exit code 5).
    """
    world = SingleRestartWorld(
        BrokerBehaviour(stop=CommandBehaviour(stops_nodes=FOREIGN_NODE, exits_after_s=3.0))
    )

    def update_foreign_node() -> None:
        world.machine.has_foreign_node = is_back

    world.clock.call_later(30.0, update_foreign_node)

    message = world.run_expecting(exit_code=ExitStatus.ENDED_EARLY if is_back else 5)

    is_reported_down = "which is DOWN" in message
    assert is_reported_down is not is_back
    assert "another Kafka process on its host exited" not in world.output


def test_neighbours_are_started_even_if_the_broker_stays_down() -> None:
    """The stop command of broker 1 also stops brokers 2 and 3, which share its host.

    Broker 1 crashes after every start, but the run still starts brokers 2 and 3. The run then
    aborts, so brokers 1 and 4 remain to be restarted.
    """
    crashing_broker = BrokerBehaviour(crashes_after_s=(2.0,) * 9, logged_error="wrong")
    world = World(on_one_machine(crashing_broker, max_unavailable=1))

    result = world.run()

    assert result.exit_code == ExitStatus.BROKER_DOWN
    assert result.up_at_exit >= {2, 3}
    assert [broker.id for broker in world.roll.progress.left] == [1, 4]


@pytest.mark.parametrize(
    ("broker_3_behaviour", "expected_down_count"), [(HEALTHY_BROKER, 1), (NEVER_STARTS, 2)]
)
def test_each_neighbour_is_reported_once_and_each_that_stays_down_is_named(
    broker_3_behaviour: BrokerBehaviour, expected_down_count: int
) -> None:
    """Brokers 1 to 3 share host n1, and the stop command for broker 1 stops all three.

    Broker 1 recovers so slowly that its neighbours are started before it is back.
    """
    behaviours = BrokerBehaviour(log_recovery_s=40.0), NEVER_STARTS, broker_3_behaviour
    world = World(on_one_machine(*behaviours, max_unavailable=1))

    assert world.run().exit_code == ExitStatus.BROKER_DOWN

    output = world.output
    assert output.count("its stop command also stopped") == 1
    assert output.count("(n1): is DOWN") == expected_down_count


def test_neighbour_outside_the_plan_is_started_with_its_own_login_privileges() -> None:
    """The SSH user on the neighbour's host is root, so its start command needs no sudo."""
    behaviours = (
        BrokerBehaviour(stop=CommandBehaviour(exits_after_s=3.0, stops_nodes=ALL_NODES)),
        NEVER_STARTS,
        HEALTHY_BROKER,
    )
    world = World(Schedule(brokers=behaviours, nodes_on_first_host=2, plan_size=1))
    world.hosts[1] = world._host(world.servers[1])  # This host has had no preflight.

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    assert world.roll.progress.records[1].start_by_hand == "ssh n2 'service kafka2 start'"
    assert world.output.count("[broker-down]") == 1


def test_membership_request_includes_all_brokers_of_the_batch() -> None:
    """The request covers the batch (brokers 1 and 2) as well as the remaining broker 3."""
    world = SingleRestartWorld(unplanned_brokers=2)
    requested_ids = list[int]()
    roll = world.make_roll()
    broker_1, broker_2, _ = roll.brokers.values()

    def record_request(ids, _timeout):
        requested_ids.extend(ids)
        return {}

    world.registry.observe = record_request
    neighbours_of(roll, broker_1, batch=[broker_1, broker_2]).find_without_host()

    assert sorted(requested_ids) == [1, 2, 3]


def test_guards_of_the_neighbours_are_disarmed_once_they_are_back() -> None:
    world = World(on_one_machine(*[HEALTHY_BROKER] * 3, max_unavailable=1))

    result = world.run()

    assert (result.exit_code, world.ending.code) == (ExitStatus.ENDED_EARLY, "stopped-another-node")
    assert all(world.guards_of(server)[-1].was_watching for server in world.servers[:3])
    assert result.guarded == set()
