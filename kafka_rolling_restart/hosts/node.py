"""What all parts of a `Host` share: the node's commands, and the means to run them."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING
from zlib import crc32

from kafka_rolling_restart.hosts.containers import START_VERBS, NodeContainer, find_plain_call
from kafka_rolling_restart.hosts.facts import (
    Queries,
)
from kafka_rolling_restart.hosts.owner import OwnerQueries
from kafka_rolling_restart.hosts.privileges import Privileges
from kafka_rolling_restart.hosts.process import ProcessQuery
from kafka_rolling_restart.hosts.profile import Profile
from kafka_rolling_restart.hosts.unit import starts_service
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.severity import Repairs

if TYPE_CHECKING:
    from kafka_rolling_restart.hosts.ssh.client import SshHost

BEFORE_STOP = "--before-stop"
AFTER_START = "--after-start"
WHILE_STOPPED = "--while-stopped"
REBOOT = "--reboot"


@dataclass
class HostedNode:
    """One Kafka node on its host. Only ``profile`` changes."""

    broker: Broker | None
    """The node in the cluster, if it is known."""
    shell: "SshHost"
    queries: Queries
    owner_queries: OwnerQueries
    privileges: Privileges
    container: NodeContainer
    stop_command: str
    start_command: str
    while_stopped: Mapping[str, str]
    """The commands to run around the stop and the start, by their options."""
    repairs: Repairs
    """What the run's options may repair. `StartCheck.severity` adds what the start may repair."""
    process_query: ProcessQuery
    profile: Profile
    """What the preflight found out. Until the preflight has run, it is nearly empty."""

    @property
    def name(self) -> str:
        """A name that no other node on the host has, not even a node of another cluster."""
        if self.broker is None:
            return "the node"
        return f"{self.broker}, port {self.broker.port}"

    @property
    def key(self) -> str:
        """A short form of the name, for the names of processes on the host."""
        return f"{crc32(self.name.encode()):x}"

    @property
    def is_start_plain(self) -> bool:
        """Whether the start command only starts a service, or a container that exists."""
        if starts_service(self.start_command):
            return not self.container.is_created_at_start
        return find_plain_call(self.start_command, START_VERBS) is not None

    @property
    def reboots(self) -> bool:
        """Whether the host is rebooted while the node is stopped."""
        return REBOOT in self.while_stopped
