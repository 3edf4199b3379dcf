"""The MBeans that every source reads from a node, and the conversion of their values."""

import re
from collections.abc import Mapping
from dataclasses import dataclass

from kafka_rolling_restart.model.broker import RUNNING, Broker, Metrics

STARTING = (0, 1, 2)  # states of a broker that starts; in KRaft it recovers its logs in state 1


@dataclass(frozen=True)
class MBean:
    """An MBean with one value, or one ``attribute`` of an MBean that has no name."""

    domain: str
    type: str
    name: str = ""
    attribute: str = "Value"

    def __str__(self) -> str:
        name = f",name={self.name}" if self.name else ""
        return f"{self.domain}:type={self.type}{name}"

    @property
    def path(self) -> str:
        """The path to its value in a URL."""
        return f"{self}/{self.attribute}"


@dataclass(frozen=True)
class NodeMBeans:
    """The MBeans that are read from one kind of node."""

    required: tuple[MBean, ...]  # the reading fails without them
    optional: tuple[MBean, ...] = ()  # these may be missing


UPTIME = MBean("java.lang", "Runtime", attribute="Uptime")
START = MBean("java.lang", "Runtime", attribute="StartTime")
NAME = MBean("java.lang", "Runtime", attribute="Name")
STATE = MBean("kafka.server", "KafkaServer", "BrokerState")
UNDER_REPLICATED = MBean("kafka.server", "ReplicaManager", "UnderReplicatedPartitions")
OFFLINE = MBean("kafka.controller", "KafkaController", "OfflinePartitionsCount")
CONTROLLERS = MBean("kafka.controller", "KafkaController", "ActiveControllerCount")
# One MBean for each log directory, and only while they are loaded, as seen on Kafka 3.9.
LOGS_TO_RECOVER = MBean("kafka.log", "LogManager", "remainingLogsToRecover,*")
# One for each recovery thread. It covers only the thread's current log, so it shows progress, but
# not how much remains.
SEGMENTS_TO_RECOVER = MBean("kafka.log", "LogManager", "remainingSegmentsToRecover,*")
# The age (ms, by the node's clock) of the newest metadata that the node has applied. If the cluster
# writes nothing for a while, this grows on all nodes.
LAG = MBean("kafka.server", "broker-metadata-metrics", attribute="last-applied-record-lag-ms")
LAG_OF_CONTROLLER = MBean("kafka.controller", "KafkaController", "LastAppliedRecordLagMs")

# outside of KRaft, every broker may be the controller
OF_CONTROLLING_BROKER = NodeMBeans((STATE, UNDER_REPLICATED, OFFLINE, CONTROLLERS))
OF_KRAFT = NodeMBeans((STATE, UNDER_REPLICATED), (LAG,))
OF_COMBINED = NodeMBeans((STATE, UNDER_REPLICATED), (LAG, OFFLINE, CONTROLLERS))
OF_CONTROLLER = NodeMBeans((CONTROLLERS, OFFLINE), (LAG_OF_CONTROLLER,))


def metrics_to_read(node: Broker, has_quorum: bool) -> NodeMBeans:
    """Return which metrics a node has."""
    if not has_quorum:
        return OF_CONTROLLING_BROKER
    if not node.is_broker:
        return OF_CONTROLLER
    return OF_COMBINED if node.is_controller else OF_KRAFT


def metrics_of(values: Mapping[MBean, int]) -> Metrics:
    """Return the values for the health checks. A dedicated controller has no `STATE`: the quorum
    shows whether it is running."""
    return Metrics(
        state=values.get(STATE, RUNNING),
        under_replicated=values.get(UNDER_REPLICATED),
        offline_partitions=values.get(OFFLINE),
        active_controllers=values.get(CONTROLLERS),
        metadata_lag_ms=values.get(LAG, values.get(LAG_OF_CONTROLLER)),
    )


def whole_number(value: object) -> int | None:
    """Return a whole number that fits into a Java long, None for any other value. Some gauges have
    only floats, and Jolokia may send longs as strings (serializeLong)."""
    if isinstance(value, str) and re.fullmatch("-?[0-9]{1,19}", value):
        value = int(value)
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    if isinstance(value, bool) or not isinstance(value, int) or abs(value) > 2**63:
        return None
    return value
