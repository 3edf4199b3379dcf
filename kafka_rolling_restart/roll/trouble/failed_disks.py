"""Name a failed disk in the plan, and when it holds up a roll.

An ordinary health check does not: the metadata may list a broker that has just rejoined before it
lists that broker's replicas as online.
"""

from collections.abc import Collection
from dataclasses import replace

from kafka_rolling_restart.model.cluster_state import ClusterState
from kafka_rolling_restart.model.offline_replicas import (
    describe_offline_replicas,
    find_offline_replicas,
)
from kafka_rolling_restart.roll.roll import Roll


def warn_of_failed_disks(roll: Roll, state: ClusterState | None) -> None:
    """Warn about each running broker with offline replicas, once in a run."""
    for broker_id, partitions in find_offline_replicas(state).items():
        problem = describe_offline_replicas(broker_id, partitions)
        key = f"offline replicas {broker_id}"
        roll.warn_once(problem.text, code=problem.code, key=key, is_urgent=True)


def advise_on_failed_disks(roll: Roll) -> str:
    """Return sentences about the offline replicas that keep the cluster unhealthy, or "". If they
    are on one broker of the plan, have the resume command restart it."""
    state = roll.watch.last_state
    by_broker = find_offline_replicas(state and replace(state, ignored=()))
    if not by_broker:
        return ""
    sentences = []
    for broker_id, partitions in by_broker.items():
        text = describe_offline_replicas(broker_id, partitions).text
        sentences.append(text[0].upper() + text[1:])
    planned = [node for node in roll.plan if by_broker.keys() == {node.id}]
    if planned and roll.touched:
        roll.restart_again_on_resume(planned[0], "only a restart brings a repaired disk back")
        advice = "Repair a failed disk before you resume"
    else:
        advice = f"After the repair of a disk, {describe_first_restart(by_broker.keys())}"
    return ". ".join([*sentences, advice])


def describe_first_restart(stuck_ids: Collection[int]) -> str:
    """Return how to restart the brokers that keep the cluster unhealthy, as a clause."""
    if len(stuck_ids) > 1:  # a roll lets only a single stuck broker go first
        return "restart these brokers by hand, one at a time"
    return (
        f"restart that broker first, in a run of its own: use --broker-ids {min(stuck_ids)}, "
        "without --started-before or --if-newer, which may skip it"
    )
