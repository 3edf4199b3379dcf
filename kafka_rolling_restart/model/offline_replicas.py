"""Offline replicas on a running broker, which are the sign of a failed log directory.

A broker in a slow controlled shutdown can look the same in the metadata.
"""

from collections.abc import Collection, Sequence

from kafka_rolling_restart.model.broker import counted
from kafka_rolling_restart.model.cluster_state import ClusterState
from kafka_rolling_restart.model.verdict import Problem, some


def find_offline_replicas(
    state: ClusterState | None, down: Collection[int] = ()
) -> dict[int, list[str]]:
    """Return the partitions with an offline replica on a running broker, by that broker. ``down``
    has the brokers that another source than the metadata reports as down."""
    if state is None:
        return {}
    not_running = state.unlisted.union(down)
    by_broker: dict[int, list[str]] = {}
    for partition in dict.fromkeys([*state.under_replicated, *state.offline, *state.ignored]):
        for broker_id in partition.offline_replicas:
            if broker_id not in not_running:
                by_broker.setdefault(broker_id, []).append(str(partition))
    return dict(sorted(by_broker.items()))


def describe_offline_replicas(broker_id: int, partitions: Sequence[str]) -> Problem:
    text = (
        f"broker {broker_id} is running, but has {counted(len(partitions), 'offline replica')}: "
        f"{some(', ', partitions, 'partitions')}. Check its log directories for a failed disk. "
        "It may also be shutting down"
    )
    return Problem(text, code="under-replicated")
