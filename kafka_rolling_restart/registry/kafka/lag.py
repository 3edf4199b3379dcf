"""How far the replicas that are out of the ISR are behind their leaders.

The measure is the difference of the log end offsets. Log sizes also change with retention and
compaction, and DescribeLogDirs' offsetLag compares a follower with its own high watermark.
"""

import logging
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.model.cluster_state import Lag, LogEnds, Partition, ReplicaId
from kafka_rolling_restart.registry.base import Address
from kafka_rolling_restart.registry.kafka.client import KafkaClient

LOG = logging.getLogger(__name__)
Query = Callable[[Address, Sequence[Partition], float], dict[str, int]]


class Logs(NamedTuple):
    """The logs of one broker, by partition name."""

    ends: Mapping[str, int]  # log end offsets
    starts: Mapping[str, int]  # log start offsets, only of the partitions that it leads
    sizes: Mapping[str, int]  # in bytes, only of the partitions that it leads


def measure_lag(
    client: KafkaClient,
    clock: Clock,
    addresses: Mapping[int, Address],
    partitions: Sequence[Partition],
    timeout: float,
) -> dict[ReplicaId, Lag]:
    """Return the lag of each replica of these partitions that is not in the ISR, within ``timeout``
    s. Never raises: a replica that cannot be measured is left out."""
    until = clock.now() + timeout
    lagging: list[tuple[Partition, int, int]] = []
    hosted: dict[int, list[Partition]] = defaultdict(list)
    for partition in partitions:
        leader = partition.leader
        out_of_sync = set(partition.replicas) - {*partition.isr, leader}
        followers = sorted(addresses.keys() & out_of_sync)
        if followers and leader is not None and leader in addresses:
            lagging += [(partition, leader, follower) for follower in followers]
            for broker_id in (leader, *followers):
                hosted[broker_id].append(partition)

    def ask(query: Query, broker_id: int, wanted: Sequence[Partition]) -> dict[str, int]:
        remaining = until - clock.now()
        if not wanted or remaining <= 0:
            return {}
        try:
            return query(addresses[broker_id], wanted, remaining)
        except Exception:  # lag only extends a wait, so no failure here may abort the run
            LOG.debug("broker %d does not report its logs", broker_id, exc_info=True)
            return {}

    def read_logs(broker_id: int) -> Logs:
        ends = ask(client.log_offsets, broker_id, hosted[broker_id])
        led = [
            partition
            for partition in hosted[broker_id]
            if partition.leader == broker_id and str(partition) in ends
        ]
        starts = ask(partial(client.log_offsets, earliest=True), broker_id, led)
        return Logs(ends, starts, ask(client.log_sizes, broker_id, led))

    logs = clock.in_parallel({broker_id: partial(read_logs, broker_id) for broker_id in hosted})
    lags = {}
    for partition, leader, follower in lagging:
        lag = _lag(str(partition), leader, logs[leader], logs[follower])
        if lag is not None:
            lags[str(partition), follower] = lag
    return lags


def _lag(name: str, leader_id: int, leader: Logs, follower: Logs) -> Lag | None:
    if name not in leader.ends or name not in follower.ends:
        return None
    ends = LogEnds(follower.ends[name], leader.ends[name], leader_id)
    # Not limited to what the leader still has: its retention must not look like progress. The
    # follower may appear to be ahead, because it responded later or has yet to truncate its log.
    records = max(ends.leader - ends.follower, 0)
    if name not in leader.starts or name not in leader.sizes:
        return Lag(records, ends=ends)
    retained = max(ends.leader - leader.starts[name], 1)
    return Lag(records, leader.sizes[name] * min(records, retained) // retained, ends)
