"""A restart during which this machine loses its host, the cluster, or both."""

import pytest

from kafka_rolling_restart.errors import ExitStatus
from tests.simulation.schedule import (
    KRAFT,
    ZOOKEEPER,
    BrokerBehaviour,
    Fault,
    FaultKind,
    Schedule,
    TaskBehaviour,
)
from tests.simulation.world import World

CUT_OFF = "this machine reaches neither its host nor the cluster"
HOST = (FaultKind.SSH_TIMES_OUT,)
CLUSTER = (FaultKind.REGISTRY_UNREACHABLE,)


def world_that_loses(kinds, responds_after_s=100_000.0, registry=KRAFT):
    faults = [Fault(kind, after_stop=1, delay_s=6.0, duration_s=100_000.0) for kind in kinds]
    brokers = (BrokerBehaviour(responds_after_s=responds_after_s),) * 3
    return World(Schedule(brokers=brokers, registry=registry, faults=tuple(faults)))


def test_own_network_is_named_if_nothing_responds():
    world = world_that_loses(HOST + CLUSTER)

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    assert world.ending.code == "broker-down"
    assert "may be DOWN" in world.ending.message
    assert CUT_OFF in world.ending.message
    (warning,) = [line for line in world.console.lines if "[process-check-failed]" in line]
    assert CUT_OFF in warning


@pytest.mark.parametrize("lost", [HOST, CLUSTER, (FaultKind.SSH_REFUSED, *CLUSTER)])
def test_own_network_is_not_blamed_if_the_host_or_the_cluster_responds(lost):
    world = world_that_loses(lost)

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    assert CUT_OFF not in world.output


def test_own_network_is_not_blamed_if_the_broker_responds():
    world = world_that_loses(HOST + CLUSTER, responds_after_s=8.0, registry=ZOOKEEPER)

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    assert CUT_OFF not in world.output


def test_roll_continues_after_a_lost_connection_to_a_command_that_has_succeeded():
    cut = Fault(FaultKind.SSH_CUT, after_stop=1, delay_s=20.0)
    world = World(Schedule(post_stop=TaskBehaviour(duration_s=60.0, on_host=True), faults=(cut,)))

    assert world.run().exit_code == ExitStatus.DONE
    assert (1, "task_result") in [request[1:] for request in world.requests]
