"""Races and failures that can occur while several brokers are restarted together."""

from collections.abc import Collection
from dataclasses import replace
from typing import Any

import pytest

from kafka_rolling_restart.errors import ExitStatus
from kafka_rolling_restart.model.cluster_state import ClusterState, Placement, Replicas, Topic
from kafka_rolling_restart.task import Tasks
from tests.properties.invariants import SimulatedRun, sends_no_concurrent_starts
from tests.simulation.kraft import Registry
from tests.simulation.machine import Machine
from tests.simulation.schedule import (
    ALL_NODES,
    KRAFT,
    OTHER_NODE,
    OWN_NODE,
    ZOOKEEPER,
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
    Operator,
    Schedule,
    Signal,
    TaskBehaviour,
)
from tests.simulation.servers import Server
from tests.simulation.world import World
from tests.support.effort import effort
from tests.support.worlds.batches import on_one_machine, refuse_stops
from tests.support.worlds.schedules import FOUR_BROKERS_IN_PAIRS, HEALTHY_BROKER, NEVER_STARTS


def downtime_s(run: SimulatedRun, broker_id: int) -> float:
    down_s = run.world.roll.progress.records[broker_id - 1].down_s
    assert down_s is not None, f"broker {broker_id} did not come back"
    return down_s


def with_topic_on_brokers_1_and_2(placement: Placement) -> Placement:
    topic = Topic("new", partitions=(Replicas(assigned=(1, 2), in_sync=(1, 2)),), min_in_sync=1)
    return replace(placement, topics=(*placement.topics, topic))


class NewTopicAfterBatchChoice(Registry):
    """After the first batch is chosen, a topic appears with all its replicas on that batch."""

    is_batch_chosen = False

    def placement(
        self, stopping: Collection[int] | None = None, timeout: float | None = None
    ) -> Placement:
        placement = super().placement(stopping, timeout)
        if not self.is_batch_chosen:
            self.is_batch_chosen = True
            return placement
        return with_topic_on_brokers_1_and_2(placement)


def test_batch_is_chosen_again_if_a_new_topic_does_not_tolerate_it() -> None:
    """Brokers 1 and 2 are chosen first. Then a topic appears with replicas only on those two."""
    world = World(
        replace(FOUR_BROKERS_IN_PAIRS, registry=KRAFT, pre_stop=TaskBehaviour(duration_s=1.0))
    )
    world.registry = NewTopicAfterBatchChoice(world)

    assert world.run().exit_code == 0
    # Broker 2 moved to a later batch, but its pre-stop task was not repeated.
    assert world.tasks_done == [("pre-stop", broker_id) for broker_id in (1, 2, 3, 4)]


def test_batch_keeps_the_brokers_that_a_new_topic_tolerates() -> None:
    """Brokers 1 to 4 are chosen as a batch. Then a topic appears only on brokers 1 and 2.

    Stopping both would take that topic offline. The run must postpone broker 2, and still stop the
    other three together.
    """
    world = World(
        replace(
            FOUR_BROKERS_IN_PAIRS,
            brokers=(HEALTHY_BROKER,) * 14,
            plan_size=12,
            registry=KRAFT,
            max_unavailable=4,
        )
    )
    world.registry = NewTopicAfterBatchChoice(world)

    assert world.run().exit_code == 0
    assert [stop.server.id for stop in world.stops if stop.batch == 1] == [1, 3, 4]


@pytest.mark.parametrize("effect_after_s", effort([8.0], full=[0.0, 3.0, 8.0, 20.0]))
@pytest.mark.parametrize("exits_after_s", [3.0, 15.0])
def test_delayed_stop_of_every_node_on_a_host_leaves_none_down(
    effect_after_s: float, exits_after_s: float
) -> None:
    """Brokers 1 to 3 share a machine, and the stop command for broker 1 stops all three.

    The first batch is brokers 1 and 4, because a batch takes only one broker from each machine.
    """
    delayed_stop = CommandBehaviour(effect_after_s=effect_after_s, exits_after_s=exits_after_s)
    world = World(on_one_machine(BrokerBehaviour(stop=delayed_stop)))

    result = world.run()

    assert world.stopped_ids == [1, 4]
    assert result.exit_code == ExitStatus.ENDED_EARLY
    assert result.eventually_up >= {1, 2, 3, 4}
    message = world.ending.message
    assert "stop command for broker 1 (n1) also stopped broker 2 (n1), broker 3 (n1)" in message
    assert "broker 3 (n1) are back" in message


BRIEF_SSH_OUTAGE = Fault(
    FaultKind.SSH_REFUSED, node_index=1, after_stop=1, delay_s=6.0, duration_s=3.0
)
QUORUM_OUTAGE = Fault(FaultKind.QUORUM_LOST, after_stop=1, delay_s=22.0, duration_s=15.0)
SLOW_EXIT = BrokerBehaviour(exits_after_s=25.0, is_shutdown_detectable=True)
SLOW_EXIT_ON_JAVA_8 = BrokerBehaviour(exits_after_s=25.0, is_shutdown_detectable=False)
# Before Kafka 4.0, a controller reports only on the brokers that the request lists.
EIGHT_BROKERS = (
    HEALTHY_BROKER,
    HEALTHY_BROKER,
    HEALTHY_BROKER,
    BrokerBehaviour(exits_after_s=10.0),
    HEALTHY_BROKER,
    HEALTHY_BROKER,
    HEALTHY_BROKER,
    HEALTHY_BROKER,
)


@pytest.mark.parametrize(
    ("behaviours", "overrides", "expected_down_ids"),
    [
        pytest.param(
            (HEALTHY_BROKER, BrokerBehaviour(unregisters_after_s=20.0)),
            {},
            [],
            id="broker 2 unregisters slowly",
        ),
        pytest.param((NEVER_STARTS,), {}, [1], id="broker 1 never starts"),
        pytest.param((HEALTHY_BROKER, NEVER_STARTS), {}, [2], id="broker 2 never starts"),
        pytest.param((), {"faults": (BRIEF_SSH_OUTAGE,)}, [], id="SSH outage after 6 s"),
        pytest.param(
            (), {"faults": (replace(BRIEF_SSH_OUTAGE, delay_s=7.0),)}, [], id="SSH outage after 7 s"
        ),
        pytest.param(
            (
                BrokerBehaviour(is_shutdown_detectable=False),
                SLOW_EXIT_ON_JAVA_8,
                SLOW_EXIT_ON_JAVA_8,
            ),
            {},
            [],
            id="slow exits on Java 8",
        ),
        pytest.param(
            (HEALTHY_BROKER, SLOW_EXIT, SLOW_EXIT),
            {"faults": (QUORUM_OUTAGE,)},
            [],
            id="slow exits during a quorum outage",
        ),
        pytest.param(EIGHT_BROKERS, {}, [], id="eight brokers"),
        pytest.param(EIGHT_BROKERS, {"max_unavailable": 2}, [], id="eight brokers in pairs"),
    ],
)
def test_stopped_neighbours_are_started_even_if_one_is_stuck(
    behaviours: tuple[BrokerBehaviour, ...], overrides: dict[str, Any], expected_down_ids: list[int]
) -> None:
    """Brokers 1 to 3 share a machine, and the stop command for broker 1 stops all three.

    ``behaviours`` describes the first brokers, and the rest are healthy. The run always stops early
    (exit code 4, or 5 if a broker stays down).
    """
    schedule = on_one_machine(*behaviours, max_unavailable=1, unhealthy_time_limit_s=600.0)
    world = World(replace(schedule, **overrides))

    result = world.run()

    assert result.exit_code == (5 if expected_down_ids else 4)
    down_ids = [server.id for server in world.planned if server.id not in result.eventually_up]
    assert down_ids == expected_down_ids
    # The recovery marker lists the down brokers for the next run.
    assert all(f'"id": {broker_id}' in world.lock.marker for broker_id in expected_down_ids)


@pytest.mark.parametrize("share_host_name", [True, False])
@pytest.mark.parametrize("delay_s", effort([3.0], full=[0.0, 3.0, 6.0, 9.0]))
def test_neighbour_is_started_despite_one_lost_query(delay_s: float, share_host_name: bool) -> None:
    """Broker 1's stop also stops brokers 2 and 3, which share its machine.

    One query about broker 2 then gets no response, at a moment that varies with ``delay_s``. The
    run aborts because of the faulty stop command, but must leave no broker down.
    """
    lost_query = Fault(FaultKind.HOST_QUERY_LOST, node_index=1, after_stop=1, delay_s=delay_s)
    schedule = on_one_machine(
        max_unavailable=1, plan_size=1, share_host_name=share_host_name, faults=(lost_query,)
    )

    result = World(schedule).run()

    assert result.exit_code == ExitStatus.ENDED_EARLY
    assert result.eventually_up >= {1, 2, 3, 4}


def test_neighbour_with_a_running_start_command_gets_no_second_start() -> None:
    """Broker 1's stop also stops its neighbours, brokers 2 and 3. Broker 3's start hangs.

    The run sends no further start command to a node while one is still running. Each broker
    therefore gets exactly one.
    """
    start_hangs = BrokerBehaviour(start_attempts=(CommandBehaviour(exits_after_s=None),))
    behaviours = (HEALTHY_BROKER, BrokerBehaviour(log_recovery_s=60.0), start_hangs)

    run = SimulatedRun(on_one_machine(*behaviours, max_unavailable=1, unhealthy_time_limit_s=150.0))

    assert [start.server.id for start in run.world.starts] == [1, 2, 3]
    sends_no_concurrent_starts(run)


def test_neighbours_are_started_though_the_quorum_went_down_with_them() -> None:
    """Brokers 1 to 3 are the voters and share a machine. One stop command stops all three."""
    world = World(on_one_machine(max_unavailable=1, combined=True, share_host_name=False))

    result = world.run()

    assert result.exit_code == ExitStatus.ENDED_EARLY
    assert result.eventually_up == {1, 2, 3, 4}


class NewTopicDuringHealthCheck(Registry):
    """A topic appears with all its replicas on the first batch.

    It is created during the first health check after the gate's placement request.
    """

    was_placement_requested = False
    has_new_topic = False
    topic_created_at = float("inf")

    def placement(
        self, stopping: Collection[int] | None = None, timeout: float | None = None
    ) -> Placement:
        placement = super().placement(stopping, timeout)
        if stopping is not None:
            self.was_placement_requested = True
        if not self.has_new_topic:
            return placement
        return with_topic_on_brokers_1_and_2(placement)

    def state(self, restarted: Collection[int] = (), timeout: float | None = None) -> ClusterState:
        if self.was_placement_requested and not self.has_new_topic:
            self.has_new_topic = True
            self.topic_created_at = self.clock.now()
        return super().state(restarted, timeout)


def test_no_health_check_runs_between_the_placement_request_and_the_stop() -> None:
    """The run must read the replica placement after its last health check before a stop.

    The brokers are slow, so the run repeats its health check before it stops brokers 1 and 2.
    During that check, a topic appears with replicas only on those two brokers. The run finds the
    topic only if it reads the placement again.
    """
    slow_broker = BrokerBehaviour(response_time_s=0.9, process_search_s=8.0)
    world = World(replace(FOUR_BROKERS_IN_PAIRS, brokers=(slow_broker,) * 4, registry=KRAFT))
    world.registry = NewTopicDuringHealthCheck(world)

    result = world.run()

    assert result.exit_code == 0
    assert sorted(world.stopped_ids) == [1, 2, 3, 4]
    # The topic appeared before the first stop, so the tool must have read the placement again and
    # left broker 2 for a later batch.
    assert world.registry.topic_created_at < world.stops[0].at
    assert [stop.server.id for stop in world.stops if stop.batch == 1] == [1]


class NewTopicDuringSuspension(NewTopicDuringHealthCheck):
    """The topic appears while the tool is suspended, right after the gate's placement request."""

    def state(self, restarted: Collection[int] = (), timeout: float | None = None) -> ClusterState:
        return Registry.state(self, restarted, timeout)

    def controller(self) -> int | None:
        if self.was_placement_requested and not self.has_new_topic:
            self.clock.sleep(100.0)
            self.has_new_topic = True
        return super().controller()


def test_cluster_is_rechecked_after_the_tool_was_stalled() -> None:
    """The tool approves the batch of brokers 1 and 2, and is then suspended for 100 s.

    Meanwhile, a topic appears with replicas only on those two. The tool must check again when it
    wakes up, and leave broker 2 for a later batch.
    """
    world = World(replace(FOUR_BROKERS_IN_PAIRS, registry=KRAFT))
    world.registry = NewTopicDuringSuspension(world)

    assert world.run().exit_code == 0
    assert [stop.server.id for stop in world.stops if stop.batch == 1] == [1]


def test_no_pause_follows_a_skipped_broker() -> None:
    """Another user restarts broker 1, so the run skips it.

    The 1000 s pause applies only after a restart by this run, so it must not delay broker 2's stop.
    """
    external_restart = Fault(kind=FaultKind.RESTARTED_EXTERNALLY, node_index=0, delay_s=0.5)
    schedule = replace(
        FOUR_BROKERS_IN_PAIRS,
        registry=KRAFT,
        max_unavailable=1,
        operator=Operator(pause_s=1000.0),
        faults=(external_restart,),
    )
    world = World(schedule)

    assert world.run().exit_code == 0
    assert world.stopped_ids == [2, 3, 4]
    assert world.stops[0].at - world.began < 1000


class DrainTaskThatFailsOnBroker2:
    """A task that drains a broker, and fails for broker 2."""

    def run(self, host: str) -> None:
        if host == "n2":
            raise RuntimeError("no")


def test_unstopped_broker_whose_pre_stop_tasks_ran_is_reported() -> None:
    """Brokers 1 and 2 form a batch. Broker 1 is already drained when broker 2's task fails.

    The run aborts before it stops either broker. Its final message must list broker 1, which
    remains drained.
    """
    world = World(FOUR_BROKERS_IN_PAIRS)
    world.tasks = Tasks(pre_stop=[DrainTaskThatFailsOnBroker2()])

    world.run()

    assert "pre-stop tasks or commands have run: broker 1 (n1)" in world.ending.message


def test_failed_pre_stop_task_lists_no_other_broker_in_a_sequential_roll() -> None:
    """Broker 1 is restarted, and then broker 2's pre-stop task fails.

    "Also not stopped" lists brokers that had their tasks but no stop, so it must not list broker 1.
    """
    world = World(replace(FOUR_BROKERS_IN_PAIRS, max_unavailable=1))
    world.tasks = Tasks(pre_stop=[DrainTaskThatFailsOnBroker2()])

    world.run()

    assert "Also not stopped" not in world.ending.message


def test_frozen_broker_does_not_keep_the_rest_of_its_batch_down() -> None:
    """Brokers 1 and 2 form the first batch, and broker 1 freezes for 300 s.

    The run must start broker 2 without waiting for broker 1. Broker 2 may be down at most twice as
    long as in a run without the freeze.
    """
    schedule = replace(FOUR_BROKERS_IN_PAIRS, unhealthy_time_limit_s=600.0)
    baseline = SimulatedRun(schedule)
    freeze = Fault(FaultKind.FREEZES, node_index=0, after_stop=1, delay_s=0.5, duration_s=300.0)

    run = SimulatedRun(replace(schedule, faults=(freeze,)))

    assert downtime_s(run, broker_id=2) <= 2 * downtime_s(baseline, broker_id=2)


def test_batching_at_most_doubles_the_downtime_of_brokers_with_slow_metrics() -> None:
    schedule = replace(
        FOUR_BROKERS_IN_PAIRS,
        brokers=(BrokerBehaviour(response_time_s=3.0),) * 4,
        unhealthy_time_limit_s=600.0,
    )

    sequential_run = SimulatedRun(replace(schedule, max_unavailable=1))
    batched_run = SimulatedRun(replace(schedule, max_unavailable=4))

    assert downtime_s(batched_run, broker_id=4) <= 2 * downtime_s(sequential_run, broker_id=4)


@pytest.mark.parametrize(
    ("behaviour", "time_limit_s", "registry"),
    [
        (BrokerBehaviour(), 600.0, KRAFT),
        (BrokerBehaviour(is_shutdown_detectable=False), 600.0, KRAFT),
        (BrokerBehaviour(exits_after_s=90.0), 60.0, KRAFT),
        (BrokerBehaviour(is_process_visible=False), 600.0, ZOOKEEPER),
    ],
    ids=[
        "host shows the shutdown",
        "host cannot show the shutdown",
        "shutdown outlasts the time limit",
        "process is hidden",
    ],
)
def test_neighbour_that_was_stopped_by_mistake_is_started(
    behaviour: BrokerBehaviour, time_limit_s: float, registry: str
) -> None:
    """Brokers 1 and 2 share a machine, and the stop command for broker 1 stops broker 2 instead.

    The run must abort, and all four brokers must be up in the end. That also applies if broker 2's
    shutdown is slow, or if its host cannot show the shutdown or the process.
    """
    behaviours = (behaviour,) * 4
    schedule = on_one_machine(
        *behaviours, stops_nodes=OTHER_NODE, max_unavailable=1, unhealthy_time_limit_s=time_limit_s
    )

    result = World(replace(schedule, registry=registry)).run()

    assert result.exit_code == ExitStatus.ENDED_EARLY
    assert result.eventually_up >= {1, 2, 3, 4}


class WorldWithForeignNode(World):
    """Broker 1 shares its machine with a node of another cluster."""

    def _machines(self) -> list[Machine]:
        first_server, *other_servers = self.servers
        shared_machine = Machine(self, [first_server, Server(self, 8, HEALTHY_BROKER)])
        return [shared_machine, *(Machine(self, [server]) for server in other_servers)]


@pytest.mark.parametrize(
    ("stops_nodes", "exit_code", "stop_count", "message_code"),
    [(ALL_NODES, 5, 1, "stopped-another-node"), (OWN_NODE, 0, 2, "done")],
    ids=["stops every node on the host", "stops only its own node"],
)
def test_stopping_a_node_of_another_cluster_fails_the_run(
    stops_nodes: str, exit_code: int, stop_count: int, message_code: str
) -> None:
    """Broker 1 shares its host with a node of another cluster."""
    behaviour = BrokerBehaviour(stop=CommandBehaviour(exits_after_s=3.0, stops_nodes=stops_nodes))
    world = WorldWithForeignNode(Schedule(brokers=(behaviour, HEALTHY_BROKER)))

    assert world.run().exit_code == exit_code
    assert len(world.stops) == stop_count
    assert world.ending.code == message_code


def test_neighbours_that_also_went_down_are_reported_after_a_second_signal() -> None:
    """Brokers 1 to 3 share the host n1, and the stop command for broker 1 stops all three."""
    signals = (Signal(after_stop=1, delay_s=1.0), Signal(after_stop=1, delay_s=5.0))
    world = World(
        on_one_machine(BrokerBehaviour(exits_after_s=20.0), max_unavailable=1, signals=signals)
    )

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    message = world.ending.message.lower()
    assert all(f"broker {broker_id} (n1)" in message for broker_id in (1, 2, 3))
    assert all(f'"id": {broker_id}' in world.lock.marker for broker_id in (1, 2, 3))


def test_postponed_neighbour_with_another_host_name_is_started() -> None:
    """Brokers 1 to 3 share a machine under different host names, and one stop hits all three.

    Broker 2 is left for a later batch, but goes down with broker 1 and has to be started too.
    """
    world = World(on_one_machine(share_host_name=False))
    # A new topic with replicas only on brokers 1 and 2 rules out a batch with both.
    world.registry = NewTopicAfterBatchChoice(world)

    result = world.run()

    assert result.exit_code == ExitStatus.ENDED_EARLY
    assert result.eventually_up >= {1, 2, 3, 4}


# Each case maps a broker id to the number of stop commands that its host refuses. In the second
# case, both hosts refuse two attempts, and the third attempt reaches only broker 1's host.
@pytest.mark.parametrize("refusals_by_broker", [{2: 1}, {1: 2, 2: 3}])
def test_a_stop_that_does_not_reach_one_host_of_a_batch_is_tried_again(
    refusals_by_broker: dict[int, int],
) -> None:
    world = World(replace(FOUR_BROKERS_IN_PAIRS, registry=KRAFT))
    for broker_id, times in refusals_by_broker.items():
        refuse_stops(world, broker_id=broker_id, times=times)

    assert world.run().exit_code == 0
    assert sorted(world.stopped_ids) == [1, 2, 3, 4]


def test_skipped_broker_stays_skipped_when_another_stop_is_retried() -> None:
    """Brokers 1 and 2 form the first batch. Another user restarts broker 1, so the run skips it.

    Broker 2's host refuses the first stop command. The retry must stop only broker 2.
    """
    external_restart = Fault(kind=FaultKind.RESTARTED_EXTERNALLY, node_index=0, delay_s=0.5)
    world = World(replace(FOUR_BROKERS_IN_PAIRS, registry=KRAFT, faults=(external_restart,)))
    refuse_stops(world, broker_id=2)

    assert world.run().exit_code == 0
    assert world.stopped_ids == [2, 3, 4]


@pytest.mark.parametrize("registry", [KRAFT, ZOOKEEPER])
def test_marker_records_a_broker_that_went_down_after_its_restart(registry: str) -> None:
    """Broker 1 comes back from its restart, crashes later in the roll, and stays down.

    The recovery marker must list broker 1, so that the next run knows about it.
    """
    crash = Fault(kind=FaultKind.CRASHES, node_index=0, after_stop=1, delay_s=40.0)
    world = World(
        Schedule(
            brokers=(HEALTHY_BROKER,) * 3,
            unhealthy_time_limit_s=60.0,
            registry=registry,
            faults=(crash,),
        )
    )

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    assert '"id": 1' in world.lock.marker


def test_resume_command_omits_neighbours_outside_the_plan() -> None:
    """Only broker 1 is planned, but its stop also stops brokers 2 and 3, which aborts the run.

    The resume command lists the planned brokers that have unfinished steps (``progress.left``).
    Broker 1 is listed because its post-start task has not run. Brokers 2 and 3 must not be listed.
    """
    world = World(on_one_machine(max_unavailable=1, plan_size=1, post_start=TaskBehaviour()))

    result = world.run()

    assert result.exit_code == ExitStatus.ENDED_EARLY
    assert result.eventually_up >= {1, 2, 3, 4}
    assert [broker.id for broker in world.roll.progress.left] == [1]
