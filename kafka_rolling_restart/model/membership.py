"""What one source reports about a broker at one moment: the registry, its metrics, or its host."""

from collections.abc import Hashable
from dataclasses import dataclass
from enum import Enum


class Presence(Enum):
    """Whether the broker is there. UNKNOWN: the source could not see it this time. BLIND: this
    source can never see it here."""

    PRESENT = "present"
    ABSENT = "absent"
    UNKNOWN = "unknown"
    BLIND = "blind"


@dataclass(frozen=True)
class Membership:
    presence: Presence
    identity: Hashable | None = None  # of one process, if the source can distinguish processes
    description: str = ""  # the observation, as a clause of a sentence about the broker

    @property
    def is_present(self) -> bool:
        return self.presence is Presence.PRESENT

    @property
    def is_absent(self) -> bool:
        return self.presence is Presence.ABSENT


@dataclass(frozen=True)
class ListenerStatus:
    serves: bool  # whether the node answers requests
    refused: bool = False  # nothing listens there, which proves more than no answer
    reason: str = ""  # why it does not answer
    is_kraft: bool = False  # it knows a metadata quorum, so it runs in KRaft mode
