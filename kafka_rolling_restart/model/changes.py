"""The settings that a broker is running with, and what its restart changes."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import NamedTuple

from kafka_rolling_restart.model.mounts import LateDisks
from kafka_rolling_restart.model.traffic import PartitionId

ANY_PARTITION = "directories such as TOPIC-0"  # a `DataLoss.emptied_partition` without a name
UNKNOWN_VALUE = "..."  # of a line; the recovery marker stores this text
# The settings that each topic has of its own, or None if they cannot be read.
TopicSettings = Mapping[str, Mapping[str, str] | None]


class DynamicSetting(NamedTuple):
    name: str
    value: str | None  # None for a secret
    is_cluster_wide: bool | None  # None if it is unknown


@dataclass(frozen=True)
class RunningSettings:
    """What DescribeConfigs reports for a broker."""

    static: Mapping[str, str | None]
    """What it read at its start. Passwords, and settings that it does not know, have no value."""
    defaults: Mapping[str, str] = field(default_factory=dict)
    overridden_by: Mapping[str, DynamicSetting] = field(default_factory=dict)
    """The dynamic setting that applies instead of a static one, as Kafka lists it. See
    `find_override` in rules/settings.py."""
    discarded: Mapping[str, DynamicSetting] = field(default_factory=dict)
    """The dynamic settings that it lists, but does not apply. See rules/discards.py."""

    @property
    def dynamic(self) -> dict[str, str | None]:
        return {setting.name: setting.value for setting in self.overridden_by.values()}


@dataclass(frozen=True)
class Unreadable:
    """Why settings are not known."""

    reason: str
    is_permanent: bool
    """Whether another request would fail too, as it does without an ACL."""
    has_authorizer: bool = False
    """Whether the broker has denied the request, which shows that it runs with an authorizer."""


class Status(Enum):
    """What becomes of a change. Reports show these values, so they stay."""

    PLANNED = "planned"
    NO_EFFECT = "no effect"
    APPLIED = "applied"
    NOT_APPLIED = "not applied"
    UNPLANNED = "unplanned"


@dataclass(frozen=True)
class Change:
    """One difference between a running node and its next start. Nothing here is secret."""

    name: str
    """A setting, "Kafka", or "certificate of" and a listener."""
    old: str = ""
    new: str = ""
    note: str = ""
    status: Status = Status.PLANNED
    is_risky: bool = False
    """Whether it loses data, weakens security or cuts the broker off. See rules/hazards.py."""
    command: str = ""
    """What makes it take effect, if a dynamic setting prevents that."""
    is_setting: bool = True
    """Whether DescribeConfigs shows it after the restart."""

    def with_note(self, note: str) -> "Change":
        return replace(self, note=f"{self.note}; {note}" if self.note else note)


@dataclass(frozen=True)
class LostLine:
    """A line that is gone from the properties file, or a dynamic setting that a start discards. The
    recovery marker does not keep the harm, the setting of a topic, or whether it is inherited."""

    line: str
    substitute: str = ""
    """The line of the file that applies instead; empty if Kafka's default does."""
    intended: str = ""
    """The line with which an operator gets the same result on purpose."""
    harm: str = ""
    """What applies instead, and what that does."""
    topic_setting: str = ""
    """The setting of a topic that decides whether it loses records, if any topic does."""
    is_dynamic: bool = False
    is_inherited: bool = False
    """Whether the file had it only under the previous name of a listener."""

    @property
    def name(self) -> str:
        return self.line.partition("=")[0]

    @property
    def text(self) -> str:
        """What messages show: the line, or only the name if its value is not known."""
        return self.line.removesuffix(f"={UNKNOWN_VALUE}")


@dataclass(frozen=True)
class OffsetsBeforeStop:
    """The high watermarks of the partitions whose only replica is on one broker."""

    offsets: Mapping[PartitionId, int] = field(default_factory=dict)
    topic_ids: Mapping[PartitionId, str] = field(default_factory=dict)
    error: str = ""
    """Why the offsets could not be read."""


class LossKind(Enum):
    LOST_LINES = auto()  # they are gone from the properties file
    DISCARDED_SETTINGS = auto()  # only dynamic settings are lost
    EMPTY_BROKER = auto()  # it came back without its data
    LATE_DISK = auto()  # a disk was not mounted in time

    @classmethod
    def of_lines(cls, lines: Iterable[LostLine]) -> "LossKind":
        is_dynamic = {lost.is_dynamic for lost in lines}
        return cls.DISCARDED_SETTINGS if is_dynamic == {True} else cls.LOST_LINES


@dataclass(frozen=True)
class DataLoss:
    """Why a broker must not run."""

    kind: LossKind
    lines: tuple[LostLine, ...] = ()
    reason: str = ""
    is_replaced: bool = False
    """Whether the whole file was replaced, so that other lines must be restored too."""
    path: str = ""
    """Where the file is, if that is known."""
    topics: str = ""
    """The topics whose records the broker deletes, as a phrase; empty if there are none."""
    log_dirs: tuple[str, ...] = ()
    """The log directories that the broker uses with that file."""
    has_run: bool = False
    """Whether the broker may have run with that file."""
    emptied_partition: str = ""
    """If it came back without its data: one partition that shows this, such as orders-0."""
    removed_dirs: tuple[str, ...] | None = None
    """If it came back without its data: which of its several directories have left log.dirs.
    None if that is not known, as in a later run: the recovery marker does not keep them."""
    old_volumes: tuple[str, ...] = ()
    """The anonymous volumes that its previous container has left behind, as NAME:DESTINATION.
    Only a recovery marker from a version before 1.10.4 has any."""
    thread_counts: tuple[str, ...] = ()
    """The lines to write, so that a start applies the dynamic settings. Empty if none is known."""
    late_disks: LateDisks = field(default_factory=LateDisks)
    """The disks that were not mounted in time."""
    stop_failure: str = ""
    """Why the broker may still be running, or may start."""

    @property
    def is_about_log_dirs(self) -> bool:
        """Whether the broker lacks its data, and not a setting."""
        return self.kind in (LossKind.EMPTY_BROKER, LossKind.LATE_DISK)
