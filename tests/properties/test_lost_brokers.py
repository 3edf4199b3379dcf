"""Restarts that could leave a broker down, or wrongly report one as down."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import ExitStatus
from tests.simulation.clock import FOREVER
from tests.simulation.schedule import (
    KRAFT,
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
    Schedule,
    TaskBehaviour,
)
from tests.simulation.world import World
from tests.support.effort import effort
from tests.support.worlds.schedules import HEALTHY_BROKER

each_cluster_kind = pytest.mark.parametrize(
    "cluster",
    [Schedule(), Schedule(registry=KRAFT), Schedule(uses_exporters=True)],
    ids=["ZooKeeper", "KRaft", "ZooKeeper with exporters"],
)


@each_cluster_kind
@pytest.mark.parametrize(
    "behaviour",
    [
        BrokerBehaviour(crashes_after_s=(2.0,) * 99),
        BrokerBehaviour(crashes_after_s=(2.0,) * 99, restarts_on_crash=True),
        BrokerBehaviour(
            start_attempts=(
                CommandBehaviour(takes_effect=False, stderr="sudo: unable to resolve host vm"),
            )
            * 99
        ),
        BrokerBehaviour(start_attempts=(CommandBehaviour(takes_effect=False, exit_code=1),) * 99),
    ],
    ids=["exits", "crash loop", "exits before it is observed", "start fails"],
)
def test_failed_start_is_not_retried_if_kafka_rejects_the_configuration(cluster, behaviour):
    behaviours = (replace(behaviour, config_error="No security protocol defined"), HEALTHY_BROKER)
    world = World(
        replace(
            cluster,
            brokers=behaviours,
            unhealthy_time_limit_s=600.0,
            post_stop=TaskBehaviour(on_host=True),
        )
    )

    result = world.run()

    ending = world.ending

    assert result.exit_code == ExitStatus.BROKER_DOWN
    assert ending.code == "broker-cannot-start"
    assert "Kafka rejects its configuration: No security protocol defined" in ending.message
    assert len(world.starts) == 1
    assert result.at - world.starts[0].at < 20


def test_a_harmless_sudo_warning_is_not_quoted_as_the_cause():
    ineffective_start = CommandBehaviour(
        takes_effect=False, stderr="sudo: unable to resolve host vm"
    )
    world = World(
        Schedule(
            brokers=(BrokerBehaviour(start_attempts=(ineffective_start,) * 99), HEALTHY_BROKER)
        )
    )

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    assert "unable to resolve" not in world.output


def test_brokers_on_one_machine_are_never_batched_even_with_different_host_names():
    schedule = Schedule(
        brokers=(HEALTHY_BROKER,) * 4,
        registry=KRAFT,
        max_unavailable=2,
        replication_factor=2,
        nodes_on_first_host=3,
    )
    world = World(replace(schedule, share_host_name=False))

    assert world.run().exit_code == 0
    ids_on_shared_machine = {1, 2, 3}
    for batch in world.batches:
        assert len(ids_on_shared_machine & {node.id for node in batch}) <= 1


@pytest.mark.parametrize("outage_delay_s", effort([1.0], full=[1.0, 2.5]))
@pytest.mark.parametrize("registration_timeout_s", effort([70.0], full=[62.0, 70.0, 80.0]))
def test_the_guard_stays_until_the_broker_has_joined_the_cluster(
    outage_delay_s, registration_timeout_s
):
    """Kafka exits if it cannot register within initial.broker.registration.timeout.ms.

    The quorum outage outlasts the run, so only the guard on the host can start the broker again.
    """
    outage = Fault(FaultKind.QUORUM_LOST, after_stop=1, delay_s=outage_delay_s, duration_s=900.0)
    world = World(
        Schedule(
            brokers=(HEALTHY_BROKER,) * 3,
            registry=KRAFT,
            unhealthy_time_limit_s=600.0,
            faults=(outage,),
        )
    )
    broker = world.servers[0]
    original_launch = world.servers[0].launch

    def exit_unless_registered(jvm):
        if jvm.registered_at is None and world.is_registry_down:
            broker.crash(jvm)

    def launch_with_registration_timeout():
        original_launch()
        jvm = broker.jvm
        world.clock.call_later(registration_timeout_s, lambda: exit_unless_registered(jvm))

    broker.launch = launch_with_registration_timeout

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    world.clock.sleep(600)
    assert broker.registered


@each_cluster_kind
def test_broker_is_started_after_openrc_times_out_on_stopping_it(cluster):
    """OpenRC's stop command gives up after 5 s, before the broker has exited.

    OpenRC then still lists the service as started, and ignores a start command. The run must reset
    that state with another stop command, and bring the broker back within 20 s.
    """
    slow_broker = BrokerBehaviour(
        exits_after_s=8.0,
        uses_openrc=True,
        stop=CommandBehaviour(exits_after_s=5.0, takes_effect=True, exit_code=1),
    )
    world = World(replace(cluster, brokers=(slow_broker, HEALTHY_BROKER)))

    assert world.run().exit_code == 0
    assert world.roll.progress.records[0].down_s < 20


@pytest.mark.parametrize("uses_exporters", [False, True])
def test_a_broker_whose_metrics_never_come_back_is_not_reported_as_down(uses_exporters):
    """Broker 1 comes back from its restart, but its metrics stay unavailable.

    The run aborts, and must report missing metrics instead of a broker that is down. Broker 1 has
    been restarted, so the resume command lists only broker 2.
    """
    metrics_outage = Fault(FaultKind.PROXY_DOWN, after_stop=1, delay_s=2.0, duration_s=FOREVER)
    world = World(Schedule(uses_exporters=uses_exporters, faults=(metrics_outage,)))

    result = world.run()

    ending = world.ending

    assert result.exit_code == ExitStatus.ENDED_EARLY
    assert ending.code == "no-metrics"
    assert ending.commands == ("resume 2",)
    assert "is running and registered again, but its metrics are missing" in ending.message
