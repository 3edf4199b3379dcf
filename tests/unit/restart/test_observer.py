"""What one check of a node shows, and of the other nodes on its host. The cluster is simulated."""

from dataclasses import replace
from itertools import pairwise
from typing import Any

import pytest

from kafka_rolling_restart.errors import BrokerDown, EndedEarly
from kafka_rolling_restart.restart.observe.evidence import is_down
from kafka_rolling_restart.roll.batch.make_restart import neighbours_of
from tests.simulation.clock import FOREVER
from tests.simulation.schedule import ALL_NODES, BrokerBehaviour, CommandBehaviour
from tests.support.worlds import restart_harness
from tests.support.worlds.restart_harness import (
    BY_HOST_WITH_EXPORTER,
    ONLY_WITH_METRICS,
    ONLY_WITHOUT_METRICS,
    MakeRestart,
    RestartHarness,
    broker_with_starts,
    broker_with_stop,
    patch_readings,
)

make_restart = restart_harness.make_restart


def searches(scene: RestartHarness) -> list[float]:
    """Return a list that gets each moment at which the host is asked for the node's process."""
    asked_at, find = list[float](), scene.host.find_process
    scene.host.find_process = lambda: asked_at.append(scene.clock.now()) or find()
    return asked_at


@ONLY_WITH_METRICS
def test_refusal_to_stop_a_node_reports_why_it_may_not_be_running(
    make_restart: MakeRestart,
) -> None:
    for break_it, why in (
        (lambda scene: setattr(scene.server.jvm, "is_responding", False), "404"),
        (lambda scene: scene.server.lose_session(), "it is not registered"),
    ):
        scene = make_restart()
        break_it(scene)
        with pytest.raises(EndedEarly, match=f"it may not be running: {why}"):
            scene.restart.prepare_stop()


@ONLY_WITH_METRICS
def test_jvm_that_responds_without_kafka_metrics_may_be_stopped(make_restart: MakeRestart) -> None:
    scene = make_restart()
    patch_readings(scene, lambda sample: replace(sample, metrics=None))
    assert scene.restart.prepare_stop().pid == scene.server.jvm.pid


@ONLY_WITH_METRICS
def test_guard_watches_the_pid_that_the_host_reports(make_restart: MakeRestart) -> None:
    scene = make_restart()
    scene.machine.duplicate_process_until = FOREVER  # only the metrics show which of two it is
    scene.restart.prepare_stop()
    assert scene.restart.observer.guarded.pid == scene.server.jvm.pid
    scene = make_restart()
    scene.host._node.profile = replace(
        scene.host._node.profile, sees_process=False
    )  # the metrics show the pid in a container
    patch_readings(scene, lambda sample: replace(sample, jvm=replace(sample.jvm, pid=7)))
    scene.restart.prepare_stop()
    assert scene.restart.observer.guarded.pid == scene.server.jvm.pid


@ONLY_WITH_METRICS
def test_repeated_or_lagging_metrics_do_not_prove_liveness(make_restart: MakeRestart) -> None:
    scene = make_restart()
    scene.restart.prepare_stop()
    scene.clock.sleep(0.3)
    assert scene.restart.check().answers
    scene.world.proxies[0].stale_until = scene.clock.now() + 0.5
    scene.clock.sleep(0.3)
    assert not scene.restart.check().answers
    scene.clock.sleep(30)
    patch_readings(
        scene, lambda one: replace(one, jvm=replace(one.jvm, uptime_ms=one.jvm.uptime_ms - 20_000))
    )
    assert not scene.restart.check().answers


@ONLY_WITH_METRICS
def test_unregistered_new_process_is_not_mistaken_for_the_old_one(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(BrokerBehaviour(registers_after_s=60.0))
    scene.stop()
    scene.server.launch()
    scene.clock.sleep(10)
    evidence = scene.restart.check()
    assert evidence.answers and not evidence.old_process.is_present


def test_process_start_time_is_corrected_for_a_slow_exporter() -> None:
    scene = RestartHarness(BY_HOST_WITH_EXPORTER, BrokerBehaviour(response_time_s=8.0))
    scene.restart.prepare_stop()
    started_at = scene.restart.check().reading.started_at
    assert started_at == pytest.approx(scene.server.jvm.started_at, abs=0.1)
    scene.world.exit_tool()


@ONLY_WITHOUT_METRICS
def test_closed_port_is_not_a_refusal_while_the_process_runs(make_restart: MakeRestart) -> None:
    scene = make_restart(BrokerBehaviour(exits_after_s=60.0))
    scene.restart.prepare_stop()
    scene.server.terminate()
    scene.clock.sleep(30)
    assert not scene.restart.check().reading.is_refused
    scene.clock.sleep(60)
    assert scene.restart.check().reading.is_refused


@ONLY_WITH_METRICS
def test_process_is_treated_as_gone_only_once_its_host_confirms_it(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(BrokerBehaviour(exits_after_s=20.0, stop=CommandBehaviour()))
    scene.stop()
    assert scene.restart.observer.process.gone_at - scene.world.stops[0].at >= 20


@ONLY_WITH_METRICS
def test_host_is_queried_every_2_s_while_the_process_has_no_metrics(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(
        BrokerBehaviour(responds_after_s=20.0, stop=CommandBehaviour(exits_after_s=10.0))
    )
    scene.restart.prepare_stop()
    asked_at, down = searches(scene), []
    scene.stop()
    assert asked_at == []
    scene.clock.call_later(10, lambda: down.append(is_down(scene.restart.status.evidence)))
    scene.start()
    assert down == [False]
    assert [round(later - earlier) for earlier, later in pairwise(asked_at)] == [2] * 9


@ONLY_WITHOUT_METRICS
def test_host_is_queried_once_per_check(make_restart: MakeRestart) -> None:
    scene = make_restart(broker_with_starts(CommandBehaviour(takes_effect=False)))
    scene.stop()
    scene.restart.observer.process.expect_start()
    asked_at = searches(scene)
    scene.restart.check()
    assert len(asked_at) == 1


@ONLY_WITHOUT_METRICS
def test_log_recovery_uses_the_total_that_the_node_reports(make_restart: MakeRestart) -> None:
    scene, totals = make_restart(BrokerBehaviour(log_recovery_s=100.0, log_count=80)), set()
    scene.restart.events.recovers = lambda logs: totals.add(logs and logs.total)
    scene.stop_and_start()
    assert totals == {None, 80}


@pytest.mark.parametrize("dies_after", [0, 2], ids=["before both checks", "after them"])
def test_dead_but_registered_node_is_not_treated_as_serving(dies_after: int) -> None:
    """Though it is still registered. Else its stop would be taken for that of another cluster."""
    scene = RestartHarness(BY_HOST_WITH_EXPORTER)
    scene.restart.prepare_stop()
    scene.clock.call_later(7 * dies_after, lambda: scene.server.crash(scene.server.jvm))
    for _check in range(2):
        scene.clock.sleep(0.1)
        evidence = scene.restart.check()
        scene.clock.sleep(7)
    assert evidence.registry.is_present
    assert not scene.restart.observer.serves_without_process(evidence)
    scene.world.exit_tool()


@ONLY_WITHOUT_METRICS
def test_new_process_is_not_running_during_a_stop_command_or_crash_loop(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(broker_with_stop(exits_after_s=100.0))
    scene.stop()
    scene.server.launch()
    for seconds, is_running in (30, False), (70, True):
        scene.clock.sleep(seconds)
        scene.restart.commands.poll_stop()
        assert scene.restart.check().answers and scene.restart.status.is_running is is_running
    assert not scene.restart.commands.was_gone_after_stop
    scene = make_restart(BrokerBehaviour(crashes_after_s=(2.0,) * 9, restarts_on_crash=True))
    scene.stop()
    scene.server.launch()
    scene.clock.sleep(11)  # in its third life
    assert scene.restart.check().answers and not scene.restart.status.is_running


@ONLY_WITHOUT_METRICS
def test_node_stays_in_starting_state_if_its_host_stops_responding(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(BrokerBehaviour(registers_after_s=FOREVER))
    with pytest.raises(BrokerDown):
        scene.stop_and_start()
    scene.machine.become_unreachable(FOREVER, is_slow=False)
    assert scene.restart.check_again() is None and scene.restart.status.is_starting


# The other nodes


def stopped_together(make_restart: MakeRestart) -> tuple[RestartHarness, Any]:
    scene = make_restart(broker_with_stop(stops_nodes=ALL_NODES), together=2)
    scene.stop_and_start()
    scene.host.guard.rest()
    return scene, neighbours_of(scene.roll, scene.broker, ())


def test_unresponsive_host_is_queried_again_only_when_the_broker_is_back(
    make_restart: MakeRestart,
) -> None:
    """Each question may take seconds, and the start of the broker waits for it."""
    scene, neighbours = stopped_together(make_restart)
    scene.machine.drops_next_query.add(scene.other_server)
    assert neighbours.find_stopped(is_proof_needed=False) == [] and neighbours.unseen == [2]
    assert neighbours.find_stopped(is_proof_needed=False) == []
    assert neighbours.find_stopped(is_proof_needed=True) == [2]


@ONLY_WITH_METRICS
def test_unresponsive_host_on_another_machine_is_not_waited_for(make_restart: MakeRestart) -> None:
    scene = make_restart()
    scene.world.machine_of(scene.other_server).become_unreachable(60.0, is_slow=False)
    scene.other_server.crash(scene.other_server.jvm)
    scene.clock.sleep(30)
    neighbours = neighbours_of(scene.roll, scene.broker, ())
    assert neighbours.find_stopped(is_proof_needed=True) == [] and neighbours.unseen == []


@ONLY_WITH_METRICS
def test_without_a_registry_only_nodes_on_the_same_machine_are_queried(
    make_restart: MakeRestart,
) -> None:
    scene, _ = stopped_together(make_restart)
    scene.world.registry_unreachable_until = FOREVER
    scene.world.machine_of(scene.world.servers[2]).become_unreachable(FOREVER, is_slow=False)
    scene.roll.hosts[3]._prober.machine = None
    neighbours = neighbours_of(scene.roll, scene.broker, ())
    assert neighbours.find_stopped(is_proof_needed=True) == [2] and neighbours.unseen == []


@ONLY_WITH_METRICS
def test_hosts_with_unknown_machine_ids_are_not_treated_as_one_machine(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart()
    scene.other_server.crash(scene.other_server.jvm)
    scene.host._prober.machine = scene.roll.hosts[2]._prober.machine = None
    assert neighbours_of(scene.roll, scene.broker, ()).start_missing(60.0) == {}


@ONLY_WITH_METRICS
def test_node_with_an_unknown_host_is_neither_queried_nor_started(
    make_restart: MakeRestart,
) -> None:
    scene, _ = stopped_together(make_restart)
    scene.world.registry_unreachable_until = FOREVER
    scene.roll.hosts = {1: scene.host, 2: scene.roll.hosts[2]}
    neighbours = neighbours_of(scene.roll, scene.broker, ())
    assert neighbours.find_without_host() == [] and [*neighbours.start_missing(60.0)] == [2]


@ONLY_WITH_METRICS
def test_neighbour_is_not_started_again_while_its_start_command_runs(
    make_restart: MakeRestart,
) -> None:
    scene, neighbours = stopped_together(make_restart)
    scene.other_server.behaviour = broker_with_starts(
        CommandBehaviour(takes_effect=False, exits_after_s=30.0)
    )
    assert [*neighbours.start_missing(60.0)] == [2]
    scene.clock.sleep(10)
    assert neighbours.start_missing(60.0) == {}
