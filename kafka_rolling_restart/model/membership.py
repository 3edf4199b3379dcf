"""What one source reports about a broker at one moment: the registry, its metrics, or its host."""

from collections.abc import Hashable
from dataclasses import dataclass, field
from enum import Enum


class Presence(Enum):
    """Whether the broker is there."""

    PRESENT = "present"
    ABSENT = "absent"
    UNKNOWN = "unknown"  # the source could not see it this time
    BLIND = "blind"  # this source can never see it here


@dataclass(frozen=True)
class Membership:
    """Whether a node is in the cluster, according to one source."""

    presence: Presence
    identity: Hashable | None = None  # of one process, if the source can distinguish processes
    description: str = ""  # the observation, as a clause of a sentence about the broker
    # HOST:PORT that a member advertises for the listener that this run uses; only for messages
    address: str = field(default="", compare=False)

    @property
    def is_present(self) -> bool:
        return self.presence is Presence.PRESENT

    @property
    def is_absent(self) -> bool:
        return self.presence is Presence.ABSENT


@dataclass(frozen=True)
class ListenerStatus:
    """The result of a request to a node's Kafka listener."""

    serves: bool  # whether the node responds to requests
    refused: bool = False  # nothing listens there, which proves more than a timeout
    reason: str = ""  # why it does not respond
    is_kraft: bool = False  # it knows a metadata quorum, so it runs in KRaft mode
    advice: str = ""  # what to do about the reason, if that is known
    failed_after_connect: bool = False  # as on a port that needs other TLS settings

    @property
    def is_port_open(self) -> bool:
        return self.serves or self.failed_after_connect
