"""What a check reveals about a node and the other nodes on its host, in a simulated cluster."""

from dataclasses import replace
from itertools import pairwise
from typing import Any

import pytest

from kafka_rolling_restart.errors import BrokerDown, EndedEarly
from kafka_rolling_restart.restart.observe.evidence import is_down
from kafka_rolling_restart.roll.make_restart import neighbours_of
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


def record_process_searches(harness: RestartHarness) -> list[float]:
    """Return a list that collects the time of each search for the node's process."""
    search_times: list[float] = []
    find_process = harness.host.find_process

    def record_and_find_process():
        search_times.append(harness.clock.now())
        return find_process()

    harness.host.find_process = record_and_find_process
    return search_times


@ONLY_WITH_METRICS
def test_refusal_to_stop_an_unresponsive_node_quotes_the_error(make_restart: MakeRestart) -> None:
    """The JVM does not respond, so the simulated metrics proxy returns HTTP 404.

    The run stops only a broker that it has seen running. Its refusal must quote the 404.
    """
    harness = make_restart()
    harness.server.jvm.is_responding = False

    with pytest.raises(EndedEarly, match="it may not be running: 404"):
        harness.restart.prepare_stop()


@ONLY_WITH_METRICS
def test_refusal_to_stop_an_unregistered_node_gives_the_reason(make_restart: MakeRestart) -> None:
    """The broker has lost its ZooKeeper session, so the check before its stop fails."""
    harness = make_restart()
    harness.server.lose_session()

    with pytest.raises(EndedEarly, match="it may not be running: it is not registered"):
        harness.restart.prepare_stop()


@ONLY_WITH_METRICS
def test_jvm_that_responds_without_kafka_metrics_may_be_stopped(make_restart: MakeRestart) -> None:
    harness = make_restart()
    patch_readings(harness, lambda reading: replace(reading, metrics=None))
    assert harness.restart.prepare_stop().pid == harness.server.jvm.pid


@ONLY_WITH_METRICS
def test_guard_uses_the_pid_from_the_metrics_if_two_processes_match(
    make_restart: MakeRestart,
) -> None:
    """Two processes on the host look like the broker, but its metrics report the right pid.

    The guard, which starts the broker if the tool dies, must watch that process.
    """
    harness = make_restart()
    harness.machine.duplicate_process_until = FOREVER
    harness.restart.prepare_stop()

    assert harness.restart.observer.guarded.pid == harness.server.jvm.pid


@ONLY_WITH_METRICS
def test_guard_watches_the_pid_that_the_host_reports(make_restart: MakeRestart) -> None:
    """The broker runs in a container, so its metrics report pid 7 instead of its pid on the host.

    The guard runs on the host, so it must watch the host's pid.
    """
    harness = make_restart()
    # The preflight could not find the pid from the metrics on the host.
    harness.host._node.profile = replace(harness.host._node.profile, sees_process=False)
    patch_readings(harness, lambda reading: replace(reading, jvm=replace(reading.jvm, pid=7)))
    harness.restart.prepare_stop()

    assert harness.restart.observer.guarded.pid == harness.server.jvm.pid


@ONLY_WITH_METRICS
def test_repeated_or_lagging_metrics_do_not_prove_liveness(make_restart: MakeRestart) -> None:
    """Three checks get metrics, but only fresh ones show that the JVM is alive (``answers``)."""
    harness = make_restart()
    harness.restart.prepare_stop()
    harness.clock.sleep(0.3)

    # The uptime has advanced since the previous reading.
    assert harness.restart.check().answers

    # The proxy repeats its previous response.
    harness.world.proxies[0].stale_until = harness.clock.now() + 0.5
    harness.clock.sleep(0.3)
    assert not harness.restart.check().answers

    # The uptime advances, but by only 10 s in 30 s.
    def lag_by_20_s(reading):
        lagging_jvm = replace(reading.jvm, uptime_ms=reading.jvm.uptime_ms - 20_000)
        return replace(reading, jvm=lagging_jvm)

    harness.clock.sleep(30)
    patch_readings(harness, lag_by_20_s)
    assert not harness.restart.check().answers


@ONLY_WITH_METRICS
def test_unregistered_new_process_is_not_mistaken_for_the_old_one(
    make_restart: MakeRestart,
) -> None:
    """After the stop, a new JVM is launched. Ten seconds later, it responds but is unregistered.

    An old JVM that is shutting down looks similar, but the check must tell the two apart.
    """
    harness = make_restart(BrokerBehaviour(registers_after_s=60.0))

    harness.stop()

    harness.server.launch()
    harness.clock.sleep(10)
    evidence = harness.restart.check()
    assert evidence.answers
    assert not evidence.old_process.is_present


def test_process_start_time_is_corrected_for_a_slow_exporter() -> None:
    """The host reports the process's uptime, and the metrics exporter then takes 8 s to respond.

    The start time is calculated from that uptime, and must not be shifted by the 8 s.
    """
    harness = RestartHarness(BY_HOST_WITH_EXPORTER, BrokerBehaviour(response_time_s=8.0))
    harness.restart.prepare_stop()
    started_at = harness.restart.check().reading.started_at

    assert started_at == pytest.approx(harness.server.jvm.started_at, abs=0.1)

    harness.world.exit_tool()


@ONLY_WITHOUT_METRICS
def test_closed_port_is_not_a_refusal_while_the_process_runs(make_restart: MakeRestart) -> None:
    """A broker closes its port right after SIGTERM, but its process takes 60 s to exit.

    ``is_refused`` is evidence that the broker is down, so it must stay false until the exit.
    """
    harness = make_restart(BrokerBehaviour(exits_after_s=60.0))
    harness.restart.prepare_stop()
    harness.server.terminate()
    harness.clock.sleep(30)

    assert not harness.restart.check().reading.is_refused

    harness.clock.sleep(60)
    assert harness.restart.check().reading.is_refused


@ONLY_WITH_METRICS
def test_process_is_treated_as_gone_only_once_its_host_confirms_it(
    make_restart: MakeRestart,
) -> None:
    """The stop command returns and the broker unregisters at once, but its process runs for 20 s.

    The recorded exit time (``gone_at``) must not be earlier than the real exit.
    """
    harness = make_restart(BrokerBehaviour(exits_after_s=20.0, stop=CommandBehaviour()))
    harness.stop()
    assert harness.restart.observer.process.gone_at - harness.world.stops[0].at >= 20


@ONLY_WITH_METRICS
def test_host_is_queried_every_2_s_while_the_process_has_no_metrics(
    make_restart: MakeRestart,
) -> None:
    """The new JVM serves no metrics for its first 20 s, so only its host can show that it runs.

    The host is queried ten times, 2 s apart. Halfway through, the broker is not treated as down.
    """
    harness = make_restart(
        BrokerBehaviour(responds_after_s=20.0, stop=CommandBehaviour(exits_after_s=10.0))
    )
    harness.restart.prepare_stop()
    search_times = record_process_searches(harness)
    down_verdicts = []

    harness.stop()

    assert search_times == []

    def record_whether_down() -> None:
        down_verdicts.append(is_down(harness.restart.status.evidence))

    harness.clock.call_later(10, record_whether_down)
    harness.start()

    assert down_verdicts == [False]

    intervals_s = [round(later - earlier) for earlier, later in pairwise(search_times)]
    assert intervals_s == [2] * 9


@ONLY_WITHOUT_METRICS
def test_host_is_queried_once_per_check(make_restart: MakeRestart) -> None:
    """Without metrics, each check already searches the host for the broker's process.

    Waiting for a new process after a start must not add a second search.
    """
    harness = make_restart(broker_with_starts(CommandBehaviour(takes_effect=False)))

    harness.stop()

    harness.restart.observer.process.expect_start()  # as if a start command had just been sent
    search_times = record_process_searches(harness)
    harness.restart.check()
    assert len(search_times) == 1


@ONLY_WITHOUT_METRICS
def test_log_recovery_uses_the_total_that_the_node_reports(make_restart: MakeRestart) -> None:
    """The broker recovers 80 logs, so every progress event must give 80 as the total.

    The event that marks the end of the recovery carries None.
    """
    harness = make_restart(BrokerBehaviour(log_recovery_s=100.0, log_count=80))
    totals = set()
    harness.restart.events.recovers = lambda recovery: totals.add(
        recovery.total if recovery else None
    )

    harness.stop_and_start()

    assert totals == {None, 80}


@pytest.mark.parametrize("checks_before_crash", [0, 2], ids=["before both checks", "after them"])
def test_dead_but_registered_node_is_not_treated_as_serving(checks_before_crash: int) -> None:
    """A node crashes before or after two checks, which are 7 s apart.

    If a node keeps serving for 6 s after its process has exited, the run concludes that it was
    watching the wrong process. A crashed node stays registered until its session expires. The run
    must not mistake that leftover registration for a node that is serving.
    """
    harness = RestartHarness(BY_HOST_WITH_EXPORTER)
    harness.restart.prepare_stop()
    harness.clock.call_later(
        7 * checks_before_crash, lambda: harness.server.crash(harness.server.jvm)
    )
    for _check in range(2):
        harness.clock.sleep(0.1)
        evidence = harness.restart.check()
        harness.clock.sleep(7)

    assert evidence.registry.is_present
    assert not harness.restart.observer.serves_without_process(evidence)

    harness.world.exit_tool()


@ONLY_WITHOUT_METRICS
def test_new_process_is_not_treated_as_running_until_the_stop_command_exits(
    make_restart: MakeRestart,
) -> None:
    """A new process is launched while the 100 s stop command could still kill it."""
    harness = make_restart(broker_with_stop(exits_after_s=100.0))

    harness.stop()

    harness.server.launch()

    # The process responds, but the stop command is still running.
    harness.clock.sleep(30)
    harness.restart.commands.poll_stop()
    assert harness.restart.check().answers
    assert harness.restart.status.is_running is False

    # The stop command has exited.
    harness.clock.sleep(70)
    harness.restart.commands.poll_stop()
    assert harness.restart.check().answers
    assert harness.restart.status.is_running is True
    # The process overlapped the command, so no check found the broker gone after the command.
    assert not harness.restart.commands.was_gone_after_stop


@ONLY_WITHOUT_METRICS
def test_new_process_in_a_crash_loop_is_not_treated_as_running(make_restart: MakeRestart) -> None:
    """Each new JVM crashes after 2 s, and systemd restarts it 3 s later.

    A check happens to find the third JVM alive, but two restarts already indicate a crash loop.
    """
    harness = make_restart(BrokerBehaviour(crashes_after_s=(2.0,) * 9, restarts_on_crash=True))

    harness.stop()

    harness.server.launch()
    harness.clock.sleep(11)  # By now, the third JVM is running.
    assert harness.restart.check().answers
    assert not harness.restart.status.is_running


@ONLY_WITHOUT_METRICS
def test_node_stays_in_starting_state_if_its_host_stops_responding(
    make_restart: MakeRestart,
) -> None:
    """The new process never registers, so the run gives up. Then its host becomes unreachable.

    A final check finds no sign that the process has exited, so the node is still reported as
    starting.
    """
    harness = make_restart(BrokerBehaviour(registers_after_s=FOREVER))

    with pytest.raises(BrokerDown):
        harness.stop_and_start()

    harness.machine.become_unreachable(FOREVER, is_slow=False)
    assert harness.restart.check_again() is None  # the node is not back
    assert harness.restart.status.is_starting


# Other nodes that the stop command may have stopped


def restart_that_also_stops_broker_2(make_restart: MakeRestart) -> tuple[RestartHarness, Any]:
    harness = make_restart(broker_with_stop(stops_nodes=ALL_NODES), brokers_on_host=2)
    harness.stop_and_start()
    harness.host.guard.rest()
    return harness, neighbours_of(harness.roll, harness.broker, batch=())


def test_unresponsive_host_is_queried_again_only_when_the_broker_is_back(
    make_restart: MakeRestart,
) -> None:
    """Broker 1's stop also stopped broker 2, and the first query about broker 2 gets no response.

    The run passes ``is_proof_needed=False`` while broker 1 is down, and True once it is back.
    """
    harness, neighbours = restart_that_also_stops_broker_2(make_restart)
    harness.machine.drops_next_query.add(harness.other_server)

    # The query is lost, so broker 2's state is unknown.
    assert neighbours.find_stopped(is_proof_needed=False) == []
    assert neighbours.unseen == [2]

    # The query is not repeated yet, because another timeout would delay broker 1's start.
    assert neighbours.find_stopped(is_proof_needed=False) == []
    # Once broker 1 is back, the query is repeated and succeeds.
    assert neighbours.find_stopped(is_proof_needed=True) == [2]


@ONLY_WITH_METRICS
def test_unresponsive_host_on_another_machine_is_not_waited_for(make_restart: MakeRestart) -> None:
    """Broker 2 crashes, and its host becomes unreachable.

    That host is known to be another machine, so broker 1's stop cannot be the cause. Broker 2 is
    listed neither as stopped nor among the nodes to query again (``unseen``).
    """
    harness = make_restart()
    harness.world.machine_of(harness.other_server).become_unreachable(60.0, is_slow=False)
    harness.other_server.crash(harness.other_server.jvm)
    harness.clock.sleep(30)
    neighbours = neighbours_of(harness.roll, harness.broker, batch=())

    assert neighbours.find_stopped(is_proof_needed=True) == []
    assert neighbours.unseen == []


@ONLY_WITH_METRICS
def test_without_a_registry_only_nodes_on_the_same_machine_are_queried(
    make_restart: MakeRestart,
) -> None:
    """Broker 1's stop also stopped broker 2, and the registry cannot show which nodes have left.

    The run then queries only the nodes known to share broker 1's machine, and finds broker 2
    stopped.
    """
    harness, _ = restart_that_also_stops_broker_2(make_restart)
    harness.world.registry_unreachable_until = FOREVER
    harness.world.machine_of(harness.world.servers[2]).become_unreachable(FOREVER, is_slow=False)
    harness.roll.hosts[3]._prober.machine = None  # broker 3's machine id is unknown
    neighbours = neighbours_of(harness.roll, harness.broker, batch=())

    assert neighbours.find_stopped(is_proof_needed=True) == [2]
    # A query to broker 3's unreachable host would have failed, and listed it here.
    assert neighbours.unseen == []


@ONLY_WITH_METRICS
def test_hosts_with_unknown_machine_ids_are_not_treated_as_one_machine(
    make_restart: MakeRestart,
) -> None:
    """Broker 2 has crashed, and the machine ids of brokers 1 and 2 are both unknown (None).

    The run starts a missing node only if that node shares broker 1's machine. Two unknown ids do
    not prove that, so the run must not start broker 2.
    """
    harness = make_restart()
    harness.other_server.crash(harness.other_server.jvm)
    harness.host._prober.machine = harness.roll.hosts[2]._prober.machine = None

    assert neighbours_of(harness.roll, harness.broker, batch=()).start_missing(limit=60.0) == {}


@ONLY_WITH_METRICS
def test_node_with_an_unknown_host_is_neither_queried_nor_started(
    make_restart: MakeRestart,
) -> None:
    """Broker 1's stop also stopped broker 2. The registry is down, and broker 3's host is unknown.

    Nothing suggests that broker 3 has left the cluster, so it is not listed as a missing node
    without a host. Only broker 2 is started.
    """
    harness, _ = restart_that_also_stops_broker_2(make_restart)
    harness.world.registry_unreachable_until = FOREVER
    harness.roll.hosts = {1: harness.host, 2: harness.roll.hosts[2]}
    neighbours = neighbours_of(harness.roll, harness.broker, batch=())

    assert neighbours.find_without_host() == []
    assert list(neighbours.start_missing(limit=60.0)) == [2]


@ONLY_WITH_METRICS
def test_neighbour_is_not_started_again_while_its_start_command_runs(
    make_restart: MakeRestart,
) -> None:
    harness, neighbours = restart_that_also_stops_broker_2(make_restart)
    harness.other_server.behaviour = broker_with_starts(
        CommandBehaviour(takes_effect=False, exits_after_s=30.0)
    )

    assert list(neighbours.start_missing(limit=60.0)) == [2]

    harness.clock.sleep(10)
    assert neighbours.start_missing(limit=60.0) == {}
