"""A lost line for tiered storage is treated like other lost lines, if a topic is tiered."""

from contextlib import closing

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import ExitStatus, Refused, RegistryDenied
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.support.fakes.kafka import FakeKafka, FakeState
from tests.support.worlds.file_world import LOSES_DATA, UPGRADE, FileWorld
from tests.support.worlds.single_restart import raising

NAME = "remote.log.storage.system.enable"
ENABLED = {NAME: "true"}
TOPICS = {"tiered": {"remote.storage.enable": "true"}, "local": {"remote.storage.enable": "false"}}


def tiered_world(in_file, topics=TOPICS, **schedule):
    world = FileWorld(ENABLED, in_file, **schedule)
    world.registry.topic_settings = lambda names: {
        topic: {name: settings[name] for name in names if name in settings}
        for topic, settings in topics.items()
    }
    return world


@pytest.mark.parametrize("are_topics_readable", [True, False])
def test_lost_line_is_refused_before_the_first_stop(are_topics_readable):
    world = tiered_world({})
    topics = "topic tiered."
    if not are_topics_readable:
        world.registry.topic_settings = raising(RegistryDenied("no ACL"))
        topics = "every topic with remote.storage.enable=true"

    with pytest.raises(Refused):
        world.run()

    assert f"records in tiered storage will be DELETED in {topics}" in world.output
    assert "Kafka requires deleting the topics" in world.output
    assert "into the file" not in world.output
    assert world.stopped_ids == []


def test_topic_whose_settings_are_denied_may_be_tiered():
    world = tiered_world({})
    state = FakeState(min_isr={"denied": "TOPIC_AUTHORIZATION_FAILED", "local": 1})

    with FakeKafka(state) as node, closing(KafkaClient(KafkaAccess(), Clock())) as client:
        world.registry.topic_settings = lambda names: client.topic_settings(
            node.address, ["denied", "local"], names, timeout=5
        )
        with pytest.raises(Refused):
            world.run()

    assert "will be DELETED in topic denied (" in world.output
    assert "grant DescribeConfigs on the topics" in world.output


def test_broker_is_left_stopped_if_an_upgrade_drops_the_line():
    world = tiered_world(ENABLED, post_stop=UPGRADE)
    world.file_after_stop = {}

    world.run_expecting(ExitStatus.BROKER_DOWN)

    assert (world.ending.code, world.starts) == (LOSES_DATA, [])


def test_lost_line_is_harmless_without_a_tiered_topic():
    tiered_world({}, topics={"local": TOPICS["local"], "plain": {}}).run_expecting(0)


def test_explicit_false_is_an_urgent_warning():
    exit_code, output = tiered_world({NAME: "false"}).run_quietly()

    assert exit_code == 0
    assert "will be DELETED. Kafka requires deleting the topics" in output
