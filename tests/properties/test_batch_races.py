"""Races and failures that can occur while several brokers are restarted together."""

from collections.abc import Collection
from dataclasses import replace
from typing import Any

import pytest

from kafka_rolling_restart.model.cluster_state import ClusterState, Placement, Replicas, Topic
from kafka_rolling_restart.task import Tasks
from tests.properties.invariants import SimulatedRun, sends_no_start_beside_one_that_runs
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
from tests.support.worlds.batches import on_one_machine, refuse_stops
from tests.support.worlds.schedules import FOUR_BROKERS_IN_PAIRS, HEALTHY_BROKER, NEVER_STARTS


def down_s(story: SimulatedRun, broker: int) -> float:
    found = story.world.roll.progress.records[broker - 1].down_s
    assert found is not None, f"broker {broker} was not seen back"
    return found


class GrowingRegistry(Registry):
    """After the first batch is chosen, a topic appears with all its replicas on that batch."""

    is_chosen = False

    def placement(
        self, stopping: Collection[int] | None = None, timeout: float | None = None
    ) -> Placement:
        found = super().placement(stopping, timeout)
        if not self.is_chosen:
            self.is_chosen = True
            return found
        return replace(found, topics=(*found.topics, Topic("new", (Replicas((1, 2), (1, 2)),), 1)))


def test_batch_is_chosen_again_if_a_new_topic_does_not_tolerate_it() -> None:
    world = World(
        replace(FOUR_BROKERS_IN_PAIRS, registry=KRAFT, pre_stop=TaskBehaviour(duration_s=1.0))
    )
    world.registry = GrowingRegistry(world)
    assert world.run().exit_code == 0
    # Each task ran only once.
    assert world.tasks_done == [("pre-stop", broker_id) for broker_id in (1, 2, 3, 4)]


def test_batch_keeps_the_brokers_that_a_new_topic_tolerates() -> None:
    world = World(
        replace(
            FOUR_BROKERS_IN_PAIRS,
            brokers=(HEALTHY_BROKER,) * 14,
            plan_size=12,
            registry=KRAFT,
            max_unavailable=4,
        )
    )
    world.registry = GrowingRegistry(world)
    assert world.run().exit_code == 0
    assert [sent.server.id for sent in world.stops if sent.batch == 1] == [1, 3, 4]


@pytest.mark.parametrize("after_s", [0.0, 3.0, 8.0, 20.0])
@pytest.mark.parametrize("returns_s", [3.0, 15.0])
def test_delayed_stop_of_every_node_on_a_host_leaves_none_down(
    after_s: float, returns_s: float
) -> None:
    world = World(
        on_one_machine(
            BrokerBehaviour(stop=CommandBehaviour(effect_after_s=after_s, exits_after_s=returns_s))
        )
    )
    end = world.run()
    assert world.stopped_ids == [1, 4]
    assert end.exit_code == 4 and end.eventually_up >= {1, 2, 3, 4}
    sentence = world.ending.message
    assert "stop command for broker 1 (n1) also stopped broker 2 (n1), broker 3 (n1)" in sentence
    assert "broker 3 (n1) are back" in sentence


SILENT = Fault(FaultKind.SSH_REFUSED, node_index=1, after_stop=1, delay_s=6.0, duration_s=3.0)
LATE, LATE_JAVA_8 = (
    BrokerBehaviour(exits_after_s=25.0, names_threads=names) for names in (True, False)
)
# Before Kafka 4.0, a controller reports only on the brokers that the request lists.
EIGHT = (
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
    ("natures", "schedule", "down"),
    [
        ((HEALTHY_BROKER, BrokerBehaviour(unregisters_after_s=20.0)), {}, []),
        ((NEVER_STARTS,), {}, [1]),
        ((HEALTHY_BROKER, NEVER_STARTS), {}, [2]),
        ((), {"faults": (SILENT,)}, []),
        ((), {"faults": (replace(SILENT, delay_s=7.0),)}, []),
        ((BrokerBehaviour(names_threads=False), LATE_JAVA_8, LATE_JAVA_8), {}, []),
        (
            (HEALTHY_BROKER, LATE, LATE),
            {
                "faults": (
                    Fault(FaultKind.QUORUM_LOST, after_stop=1, delay_s=22.0, duration_s=15.0),
                )
            },
            [],
        ),
        (EIGHT, {}, []),
        (EIGHT, {"max_unavailable": 2}, []),
    ],
)
def test_stopped_neighbours_are_started_even_if_one_is_stuck(
    natures: tuple[BrokerBehaviour, ...], schedule: dict[str, Any], down: list[int]
) -> None:
    world = World(
        on_one_machine(
            *natures, **{"max_unavailable": 1, "unhealthy_time_limit_s": 600.0, **schedule}
        )
    )
    end = world.run()
    assert end.exit_code == (5 if down else 4)
    assert [one.id for one in world.planned if one.id not in end.eventually_up] == down
    # The recovery marker lists the down brokers for the next run.
    assert all(f'"id": {one}' in world.lock.marker for one in down)


@pytest.mark.parametrize("has_one_name", [True, False])
@pytest.mark.parametrize("at", [0.0, 3.0, 6.0, 9.0])
def test_neighbour_is_started_despite_one_lost_query(at: float, has_one_name: bool) -> None:
    unheard = Fault(FaultKind.HOST_QUERY_LOST, node_index=1, after_stop=1, delay_s=at)
    end = World(
        on_one_machine(
            max_unavailable=1, plan_size=1, share_host_name=has_one_name, faults=(unheard,)
        )
    ).run()
    assert end.exit_code == 4 and end.eventually_up >= {1, 2, 3, 4}


def test_neighbour_with_a_running_start_command_gets_no_second_start() -> None:
    hangs = BrokerBehaviour(start_attempts=(CommandBehaviour(exits_after_s=None),))
    natures = (HEALTHY_BROKER, BrokerBehaviour(log_recovery_s=60.0), hangs)
    story = SimulatedRun(on_one_machine(*natures, max_unavailable=1, unhealthy_time_limit_s=150.0))
    assert [sent.server.id for sent in story.world.starts] == [1, 2, 3]
    sends_no_start_beside_one_that_runs(story)


def test_neighbours_are_started_though_the_quorum_went_down_with_them() -> None:
    world = World(on_one_machine(max_unavailable=1, combined=True, share_host_name=False))
    end = world.run()
    assert end.exit_code == 4 and end.eventually_up == {1, 2, 3, 4}


class BusyRegistry(Registry):
    """A topic appears with all its replicas on the first batch.

    It is created during the first health check after the gate's placement request.
    """

    was_asked = is_made = False
    made_at = float("inf")

    def placement(
        self, stopping: Collection[int] | None = None, timeout: float | None = None
    ) -> Placement:
        found = super().placement(stopping, timeout)
        self.was_asked = self.was_asked or stopping is not None
        if not self.is_made:
            return found
        return replace(found, topics=(*found.topics, Topic("new", (Replicas((1, 2), (1, 2)),), 1)))

    def state(self, restarted: Collection[int] = (), timeout: float | None = None) -> ClusterState:
        if self.was_asked and not self.is_made:
            self.is_made, self.made_at = True, self.clock.now()
        return super().state(restarted, timeout)


def test_no_health_check_runs_between_the_placement_request_and_the_stop() -> None:
    world = World(
        replace(
            FOUR_BROKERS_IN_PAIRS,
            brokers=(BrokerBehaviour(response_time_s=0.9, process_search_s=8.0),) * 4,
            registry=KRAFT,
        )
    )
    world.registry = registry = BusyRegistry(world)
    world.run()
    first = [one for one in world.stops if one.batch == 1]
    # If the topic appeared before the stops, the tool must have read the placement again and left
    # one of the two brokers for a later batch.
    assert len(first) == 1 or all(one.at < registry.made_at for one in first)


class HeldUpRegistry(BusyRegistry):
    """The topic appears while the tool is suspended, right after the gate's placement request."""

    def state(self, restarted: Collection[int] = (), timeout: float | None = None) -> ClusterState:
        return Registry.state(self, restarted, timeout)

    def controller(self) -> int | None:
        if self.was_asked and not self.is_made:
            self.clock.sleep(100.0)
            self.is_made = True
        return super().controller()


def test_cluster_is_rechecked_after_the_tool_was_stalled() -> None:
    world = World(replace(FOUR_BROKERS_IN_PAIRS, registry=KRAFT))
    world.registry = HeldUpRegistry(world)
    assert world.run().exit_code == 0
    assert [one.server.id for one in world.stops if one.batch == 1] == [1]


def test_no_pause_follows_a_skipped_broker() -> None:
    by_others = Fault(kind=FaultKind.RESTARTED_EXTERNALLY, node_index=0, delay_s=0.5)
    paused = replace(
        FOUR_BROKERS_IN_PAIRS,
        registry=KRAFT,
        max_unavailable=1,
        operator=Operator(pause_s=1000.0),
        faults=(by_others,),
    )
    world = World(paused)
    assert world.run().exit_code == 0
    assert world.stopped_ids == [2, 3, 4]
    assert world.stops[0].at - world.began < 1000


class Draining:
    """A task that drains a broker, and fails for broker 2."""

    def run(self, host: str) -> None:
        if host == "n2":
            raise RuntimeError("no")


def test_unstopped_broker_whose_pre_stop_tasks_ran_is_reported() -> None:
    world = World(FOUR_BROKERS_IN_PAIRS)
    world.tasks = Tasks([Draining()], [], [])
    world.run()
    assert "pre-stop tasks have run: broker 1 (n1)" in world.ending.message
    world = World(replace(FOUR_BROKERS_IN_PAIRS, max_unavailable=1))
    world.tasks = Tasks([Draining()], [], [])
    world.run()
    assert "Also not stopped" not in world.ending.message


def test_a_host_that_hangs_keeps_no_other_broker_down() -> None:
    alone = down_s(SimulatedRun(replace(FOUR_BROKERS_IN_PAIRS, unhealthy_time_limit_s=600.0)), 2)
    hangs = Fault(kind=FaultKind.FREEZES, node_index=0, after_stop=1, delay_s=0.5, duration_s=300.0)
    story = SimulatedRun(
        replace(FOUR_BROKERS_IN_PAIRS, unhealthy_time_limit_s=600.0, faults=(hangs,))
    )
    assert down_s(story, 2) <= 2 * alone


def test_brokers_whose_metrics_take_long_are_down_no_longer_together_than_alone() -> None:
    slow = replace(
        FOUR_BROKERS_IN_PAIRS,
        brokers=(BrokerBehaviour(response_time_s=3.0),) * 4,
        max_unavailable=1,
        unhealthy_time_limit_s=600.0,
    )
    alone = down_s(SimulatedRun(replace(slow, max_unavailable=1)), 4)
    assert down_s(SimulatedRun(replace(slow, max_unavailable=4)), 4) <= 2 * alone


@pytest.mark.parametrize(
    ("nature", "limit", "registry"),
    [
        (BrokerBehaviour(), 600.0, KRAFT),
        (BrokerBehaviour(names_threads=False), 600.0, KRAFT),
        (BrokerBehaviour(exits_after_s=90.0), 60.0, KRAFT),
        (BrokerBehaviour(is_process_visible=False), 600.0, ZOOKEEPER),
    ],
    ids=["Java 17", "Java 8", "its stop outlasts the limit", "its host hides its process"],
)
def test_a_neighbour_that_was_stopped_instead_is_started(
    nature: BrokerBehaviour, limit: float, registry: str
) -> None:
    """On Java 8, the host cannot detect that a broker is in a controlled shutdown."""
    schedule = on_one_machine(
        *(nature,) * 4, ends=OTHER_NODE, max_unavailable=1, unhealthy_time_limit_s=limit
    )
    end = World(replace(schedule, registry=registry)).run()
    assert end.exit_code == 4 and end.eventually_up >= {1, 2, 3, 4}


class SharedWorld(World):
    """Broker 1 shares its machine with a node of another cluster."""

    def _machines(self) -> list[Machine]:
        first, *others = self.servers
        shared = Machine(self, [first, Server(self, 8, HEALTHY_BROKER)])
        return [shared, *(Machine(self, [one]) for one in others)]


@pytest.mark.parametrize(("ends", "status"), [(ALL_NODES, 5), (OWN_NODE, 0)])
def test_stopping_a_node_of_another_cluster_fails_the_run(ends: str, status: int) -> None:
    world = SharedWorld(
        Schedule(
            brokers=(
                BrokerBehaviour(stop=CommandBehaviour(exits_after_s=3.0, stops_nodes=ends)),
                HEALTHY_BROKER,
            )
        )
    )
    end = world.run()
    assert (end.exit_code, len(world.stops)) == (status, 1 if status else 2)
    assert world.ending.code == ("stopped-another-node" if status else "done")


def test_a_second_signal_names_the_neighbours_that_went_down_too() -> None:
    signals = (Signal(after_stop=1, delay_s=1.0), Signal(after_stop=1, delay_s=5.0))
    world = World(
        on_one_machine(BrokerBehaviour(exits_after_s=20.0), max_unavailable=1, signals=signals)
    )
    assert world.run().exit_code == 5
    sentence = world.ending.message
    assert all(f"broker {one} (n1)" in sentence for one in (1, 2, 3))
    assert all(f'"id": {one}' in world.lock.marker for one in (1, 2, 3))


def test_postponed_neighbour_with_another_host_name_is_started() -> None:
    world = World(on_one_machine(share_host_name=False))
    world.registry = GrowingRegistry(world)
    end = world.run()
    assert end.exit_code == 4 and end.eventually_up >= {1, 2, 3, 4}


# In the second case, both hosts refuse at first, and the third attempt reaches only one of them.
@pytest.mark.parametrize("refusals", [{2: 1}, {1: 2, 2: 3}])
def test_a_stop_that_does_not_reach_one_host_of_a_batch_is_tried_again(
    refusals: dict[int, int],
) -> None:
    world = World(replace(FOUR_BROKERS_IN_PAIRS, registry=KRAFT))
    for broker, times in refusals.items():
        refuse_stops(world, broker, times)
    assert world.run().exit_code == 0
    assert sorted(one.server.id for one in world.stops) == [1, 2, 3, 4]


def test_skipped_broker_stays_skipped_when_another_stop_is_retried() -> None:
    by_others = Fault(kind=FaultKind.RESTARTED_EXTERNALLY, node_index=0, delay_s=0.5)
    world = World(replace(FOUR_BROKERS_IN_PAIRS, registry=KRAFT, faults=(by_others,)))
    refuse_stops(world, 2)
    assert world.run().exit_code == 0
    assert world.stopped_ids == [2, 3, 4]


@pytest.mark.parametrize("registry", [KRAFT, ZOOKEEPER])
def test_marker_records_a_broker_that_went_down_after_its_restart(registry: str) -> None:
    dies = Fault(kind=FaultKind.CRASHES, node_index=0, after_stop=1, delay_s=40.0)
    world = World(
        Schedule(
            brokers=(HEALTHY_BROKER,) * 3,
            unhealthy_time_limit_s=60.0,
            registry=registry,
            faults=(dies,),
        )
    )
    assert world.run().exit_code == 5
    assert '"id": 1' in world.lock.marker


def test_resume_command_omits_neighbours_outside_the_plan() -> None:
    world = World(on_one_machine(max_unavailable=1, plan_size=1, post_start=TaskBehaviour()))
    end = world.run()
    assert end.exit_code == 4 and end.eventually_up >= {1, 2, 3, 4}
    assert [one.id for one in world.roll.progress.left] == [1]
