"""Decide from offsets whether a restarted broker still has its data. Pure functions.

A broker that starts with an empty log directory copies its replicated partitions again, so only
the partitions without another replica show a loss: they begin again at offset 0.
"""

from collections.abc import Collection, Mapping

from kafka_rolling_restart.model.cluster_state import Placement
from kafka_rolling_restart.model.traffic import PartitionId

# The partitions whose only replica is on one broker, each with the ID of its topic.
SingleReplicas = Mapping[PartitionId, str]


def find_single_replicas(
    placement: Placement, broker_ids: Collection[int]
) -> Mapping[int, SingleReplicas]:
    by_broker: dict[int, dict[PartitionId, str]] = {broker_id: {} for broker_id in broker_ids}
    for topic in placement.topics:
        for number, replicas in enumerate(topic.partitions):
            if len(replicas.assigned) == 1 and replicas.assigned[0] in by_broker:
                by_broker[replicas.assigned[0]][PartitionId(topic.name, number)] = topic.id
    return by_broker


def is_same_topic(old_id: str, new_id: str) -> bool:
    """Return False if a topic was deleted and created again. Old Kafka versions have no IDs."""
    return old_id == new_id or not old_id or not new_id


def has_fallen_back(before: int, now: int) -> bool:
    """Compare two high watermarks. An unclean shutdown may lose the last few records, and producers
    begin to fill an empty partition at once, so neither any decrease nor offset 0 is the test."""
    return now < before / 2
