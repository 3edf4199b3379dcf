"""Restarts that could leave a broker down, or wrongly report one as down."""

from dataclasses import replace

import pytest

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

SOUND = BrokerBehaviour()
WORLDS = pytest.mark.parametrize(
    "cluster", [Schedule(), Schedule(registry=KRAFT), Schedule(uses_exporters=True)], ids=repr
)


@WORLDS
@pytest.mark.parametrize(
    "nature",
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
    ids=["exits", "crash loop", "exits unseen", "start fails"],
)
def test_a_failed_start_ends_at_once_if_kafka_rejects_the_configuration(cluster, nature):
    natures = (replace(nature, config_error="No security protocol defined"), SOUND)
    world = World(
        replace(
            cluster,
            brokers=natures,
            unhealthy_time_limit_s=600.0,
            post_stop=TaskBehaviour(on_host=True),
        )
    )
    end, ending = world.run(), world.ending
    assert (end.exit_code, ending.code) == (5, "broker-cannot-start")
    assert "Kafka rejects its configuration: No security protocol defined" in ending.message
    assert len(world.starts) == 1 and end.at - world.starts[0].at < 20


def test_a_harmless_sudo_warning_is_not_quoted_as_the_cause():
    useless = CommandBehaviour(takes_effect=False, stderr="sudo: unable to resolve host vm")
    world = World(Schedule((BrokerBehaviour(start_attempts=(useless,) * 99), SOUND)))
    assert world.run().exit_code == 5
    assert "unable to resolve" not in world.output


def test_two_names_of_one_machine_are_never_in_one_batch():
    schedule = Schedule(
        (SOUND,) * 4, registry=KRAFT, max_unavailable=2, replication_factor=2, nodes_on_first_host=3
    )
    world = World(replace(schedule, share_host_name=False))
    assert world.run().exit_code == 0
    assert all(len({1, 2, 3} & {node.id for node in batch}) <= 1 for batch in world.batches)


@pytest.mark.parametrize("outage_at", [1.0, 2.5])
@pytest.mark.parametrize("exits_after", [62.0, 70.0, 80.0])
def test_the_guard_stays_until_the_broker_has_joined_the_cluster(outage_at, exits_after):
    """Kafka exits if it cannot register within initial.broker.registration.timeout.ms."""
    outage = Fault(FaultKind.QUORUM_LOST, after_stop=1, delay_s=outage_at, duration_s=900.0)
    world = World(
        Schedule((SOUND,) * 3, registry=KRAFT, unhealthy_time_limit_s=600.0, faults=(outage,))
    )
    broker, launch = world.servers[0], world.servers[0].launch

    def exit_unless_registered(life):
        if life.registered_at is None and world.is_registry_down:
            broker.crash(life)

    def launch_and_give_up():
        launch()
        life = broker.jvm
        world.clock.call_later(exits_after, lambda: exit_unless_registered(life))

    broker.launch = launch_and_give_up
    assert world.run().exit_code == 5
    world.clock.sleep(600)
    assert broker.registered


@WORLDS
def test_a_broker_that_outlasts_the_stop_of_openrc_is_started(cluster):
    slow = BrokerBehaviour(
        exits_after_s=8.0,
        uses_openrc=True,
        stop=CommandBehaviour(exits_after_s=5.0, takes_effect=True, exit_code=1),
    )
    world = World(replace(cluster, brokers=(slow, SOUND)))
    assert world.run().exit_code == 0
    assert world.roll.progress.records[0].down_s < 20


@pytest.mark.parametrize("exporters", [False, True])
def test_a_broker_whose_metrics_never_come_back_is_not_reported_as_down(exporters):
    proxy_dies = Fault(FaultKind.PROXY_DOWN, after_stop=1, delay_s=2.0, duration_s=FOREVER)
    world = World(Schedule(uses_exporters=exporters, faults=(proxy_dies,)))
    end, ending = world.run(), world.ending
    assert (end.exit_code, ending.code, ending.commands) == (4, "no-metrics", ("resume 2",))
    assert "is running and registered again, but its metrics are missing" in ending.message
