"""The result of one check of the cluster: whether it is healthy, and why not."""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from enum import Enum

from kafka_rolling_restart.text import with_code

MAX_SHOWN = 20  # the most reasons, or brokers, on one line


class Health(Enum):
    """Whether a check found the cluster healthy."""

    HEALTHY = "healthy"
    UNHEALTHY = "not healthy"
    # no problem is known, but some numbers come from a cache that cannot be emptied
    UNKNOWN = "not known"


@dataclass(frozen=True)
class Problem:
    """A message with its code."""

    text: str
    code: str
    is_urgent: bool = False  # a warning that even --quiet prints, as nobody reads a cron job's plan


@dataclass(frozen=True)
class Reason:
    """Why a cluster is not healthy."""

    key: str  # stays the same while the problem lasts, even if the numbers in the text change
    text: str
    seen_for_s: float = 0.0  # how long (s) every check has seen it
    code: str = ""  # from the list of codes
    node_id: int | None = field(default=None, compare=False)  # if it is about a voter or a member
    detail: str = field(default="", compare=False)  # shown with --verbose
    # it holds back a stop, but usually clears within seconds, and does not mean "unhealthy"
    is_transient: bool = field(default=False, compare=False)

    def __str__(self) -> str:
        return self.text if self.seen_for_s < 10.0 else f"{self.text}, for {self.seen_for_s:.0f} s"


@dataclass(frozen=True)
class Snapshot:
    """What a check saw of the cluster as a whole, to be shown; None if no source shows it."""

    at: float  # monotonic s
    under_replicated: int | None = None  # partitions
    controller: int | None = None  # the id of the active one
    missing: frozenset[int] = frozenset()  # ids of nodes that are not members, or do not answer
    # when the partitions were last counted after this check, or could first not be counted
    counted_again_at: float | None = None
    releases: tuple[str, ...] = ()  # Kafka versions that brokers reported, such as 4.1
    offline: int | None = field(default=None, compare=False)  # partitions

    @property
    def counted_at(self) -> float:
        """When the number of under-replicated partitions was last updated (monotonic s)."""
        return self.at if self.counted_again_at is None else self.counted_again_at

    def counted_again(self, under_replicated: int | None, at: float) -> "Snapshot":
        return replace(self, under_replicated=under_replicated, counted_again_at=at)


@dataclass(frozen=True)
class Verdict:
    """The result of one check of the cluster. It has reasons unless the cluster is healthy."""

    health: Health
    reasons: tuple[Reason, ...] = ()
    snapshot: Snapshot | None = field(default=None, compare=False)
    is_catching_up: bool = field(default=False, compare=False)  # the followers' lag has just shrunk

    @property
    def state(self) -> str:
        if self.health is Health.UNKNOWN:
            return "the cluster's health is unknown"
        return f"the cluster is {self.health.value}"

    @property
    def why(self) -> str:
        """The reasons with their codes, on one line; at most the first `MAX_SHOWN`."""
        parts = [with_code(str(reason), reason.code) for reason in self.reasons]
        return some("; ", parts, "reasons")

    @property
    def how_to_accept(self) -> str:
        """A sentence that suggests --accept-out-of-sync, or "" if no partition is out of sync."""
        codes = {reason.code for reason in self.reasons}
        if codes.isdisjoint(("under-replicated", "offline-partitions")):
            return ""
        return (
            "If no broker is down and they never rejoin the ISR, accept them for this run: "
            "--accept-out-of-sync TOPIC[-PARTITION],..."
        )


def some(separator: str, parts: Sequence[str], what: str) -> str:
    """Join at most `MAX_SHOWN` parts, then say how many more ``what`` there are."""
    shown = list(parts[:MAX_SHOWN])
    if len(parts) > MAX_SHOWN:
        shown.append(f"and {len(parts) - MAX_SHOWN} more {what}")
    return separator.join(shown)
