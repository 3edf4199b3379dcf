"""An upgrade from Kafka 2 stops at the first broker that moves to another address."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import ExitStatus
from tests.simulation.schedule import ZOOKEEPER, BrokerBehaviour
from tests.support.worlds.file_world import UPGRADE, FileWorld, was_restarted

OLD_LINE = "advertised.host.name"
ON_KAFKA_2 = {OLD_LINE: "kafka"}
ON_KAFKA_3 = {OLD_LINE: None}  # it lists the line without a value
LISTENERS = {"advertised.listeners": "PLAINTEXT://own-name:9092"}


def upgrade_world(before, after, new_host, new_version="3.9.1"):
    world = FileWorld(
        before,
        before,
        brokers=(BrokerBehaviour(new_advertised_host=new_host),) * 3,
        registry=ZOOKEEPER,
        has_usable_listener=True,
        post_stop=UPGRADE,
    )
    world.file_after_stop = after
    for server in world.servers:
        server.version = "2.8.2"
    world.on_task_finished = lambda server, _task: setattr(server, "version", new_version)
    return world


@pytest.mark.parametrize("after", [ON_KAFKA_3, {}])
def test_roll_stops_at_the_first_broker_that_has_moved(after):
    world = upgrade_world(ON_KAFKA_2, after, "own-name")

    message = world.run_expecting(ExitStatus.ENDED_EARLY)

    assert f"MOVED from n1:9001 to own-name:9001, because it no longer reads {OLD_LINE}" in message
    assert (world.ending.code, world.stopped_ids) == ("configuration-broken", [1])
    assert [incident.broker_ids for incident in world.outcome.incidents] == [(1,)]
    assert world.elections == []  # it must not lead at the wrong address
    assert world.ending.commands == ("resume 1,2,3",)


@pytest.mark.parametrize(
    ("before", "after", "new_host"),
    [
        pytest.param(ON_KAFKA_2, ON_KAFKA_3, "", id="same address"),
        pytest.param(ON_KAFKA_2, ON_KAFKA_3 | LISTENERS, "own-name", id="moved on purpose"),
        pytest.param(ON_KAFKA_2, {OLD_LINE: "own-name"}, "own-name", id="edited on Kafka 2"),
        pytest.param(ON_KAFKA_3, ON_KAFKA_3, "own-name", id="already on Kafka 3"),
    ],
)
def test_roll_continues_if_no_ignored_line_has_moved_the_broker(before, after, new_host):
    upgrade_world(before, after, new_host).run_expecting(0)


def test_line_that_is_removed_without_an_upgrade_moves_the_broker_on_purpose():
    upgrade_world(ON_KAFKA_2, {}, "own-name", new_version="2.8.2").run_expecting(0)


def test_move_to_another_port_stops_the_roll():
    world = upgrade_world({"port": "9101"}, {"port": None}, new_host="")
    world.known_nodes[1] = replace(world.known_nodes[1], port=9101)

    assert "MOVED from n1:9101 to n1:9001" in world.run_expecting(ExitStatus.ENDED_EARLY)


@pytest.mark.parametrize(("new_version", "exit_code"), [("3.9.1", 4), ("2.8.2", 0)])
def test_version_decides_if_the_new_settings_are_unreadable(new_version, exit_code):
    world = upgrade_world(ON_KAFKA_2, ON_KAFKA_3, "own-name", new_version)
    world.fail_settings_requests(range(4, 1000))  # all after the preflight

    world.run_expecting(exit_code)

    assert sum(map(was_restarted, world.servers)) == (1 if exit_code else 3)
