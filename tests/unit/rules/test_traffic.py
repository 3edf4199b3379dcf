"""Which silences hold a roll. Whole rolls with clients are in tests/properties/test_clients.py."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.model.traffic import (
    GroupTraffic,
    PartitionId,
    PartitionTraffic,
    Takeover,
    Traffic,
)
from kafka_rolling_restart.rules.traffic import find_stalls

TAKEOVER = 1000.0
NOW = TAKEOVER + 100


def silent(number, rate=10.0):
    """Return a partition that has had no write since broker 1 became its leader."""
    takeover = Takeover(TAKEOVER, intervals=10, is_silent=True)
    return PartitionTraffic(PartitionId("orders", number), 1, NOW, TAKEOVER, rate, takeover)


def written(number, leader, topic="orders", rate=10.0):
    """Return a partition that is still growing."""
    takeover = Takeover(TAKEOVER, intervals=10, is_silent=False) if leader == 1 else None
    return PartitionTraffic(PartitionId(topic, number), leader, NOW, NOW, rate, takeover)


def holding_names(*partitions, groups=()):
    stalls = find_stalls(Traffic(partitions, groups, restarted=[1]))
    return [name for stall in stalls if stall.holds for name in stall.names]


def test_topic_is_silent_only_if_all_its_partitions_on_the_broker_are():
    was_written = replace(written(1, leader=1), written_at=NOW - 10)

    assert holding_names(silent(0), silent(1)) == ["orders"]
    assert holding_names(silent(0), was_written) == []


@pytest.mark.parametrize(("leader", "expected_names"), [(2, ["orders"]), (1, [])])
def test_one_topic_of_many_holds_the_roll_only_if_another_broker_gets_its_writes(
    leader, expected_names
):
    """Otherwise its producer may simply have ended. The growing partition was not steady."""
    other_topic = written(0, leader=1, topic="clicks")

    assert holding_names(silent(0), written(1, leader, rate=0.0), other_topic) == expected_names


def test_stall_has_the_rate_of_the_slowest_partition():
    """A later run compares each partition with that rate, to tell whether the topic has resumed."""
    (stall,) = find_stalls(Traffic([silent(0, rate=50.0), silent(1, rate=2.0)], restarted=[1]))

    assert stall.usual_rates == (2.0,)


@pytest.mark.parametrize(("rate", "expected_names"), [(5.0, ["billing"]), (4.9, [])])
def test_one_group_holds_the_roll_once_it_has_missed_500_records(rate, expected_names):
    """The group has not committed on broker 1 for 100 s, and still commits on broker 2."""
    own = written(0, leader=1, rate=rate)
    other = written(1, leader=2)
    group = GroupTraffic(
        "billing",
        usual_silence_s=10.0,
        own_silence_s=10.0,
        read_at=NOW,
        active_at={own: TAKEOVER, other: NOW},
        is_regular=True,
    )

    assert holding_names(own, other, groups=[group]) == expected_names
