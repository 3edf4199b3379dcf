"""Which partitions can show that a broker has lost its data."""

import pytest

from kafka_rolling_restart.model.cluster_state import Placement, Replicas, Topic
from kafka_rolling_restart.model.traffic import PartitionId
from kafka_rolling_restart.rules.offsets import find_single_replicas, is_same_topic


def test_only_a_brokers_partitions_without_another_replica_are_compared():
    partitions = tuple(Replicas(ids, in_sync=ids) for ids in [(1,), (1, 2), (2,)])
    placement = Placement((Topic("orders", partitions, id="x"),))

    assert find_single_replicas(placement, [1]) == {1: {PartitionId("orders", 0): "x"}}


@pytest.mark.parametrize(
    ("old_id", "new_id", "is_same"),
    [("a", "a", True), ("a", "b", False), ("", "b", True), ("a", "", True)],
)
def test_topic_is_new_only_if_both_ids_are_known_and_differ(old_id, new_id, is_same):
    assert is_same_topic(old_id, new_id) == is_same
