"""The settings that a broker is running with, and what its restart changes."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple


class DynamicSetting(NamedTuple):
    name: str
    value: str | None  # None for a secret
    is_cluster_wide: bool


@dataclass(frozen=True)
class RunningSettings:
    """What DescribeConfigs reports for a broker."""

    static: Mapping[str, str | None]
    """What it read at its start. Passwords, and settings that it does not know, have no value."""
    defaults: Mapping[str, str] = field(default_factory=dict)
    overridden_by: Mapping[str, DynamicSetting] = field(default_factory=dict)
    """The dynamic setting that applies instead of a static one, as Kafka lists it. See
    `find_override` in rules/settings.py."""

    @property
    def dynamic(self) -> dict[str, str | None]:
        return {setting.name: setting.value for setting in self.overridden_by.values()}


@dataclass(frozen=True)
class Unreadable:
    """Why settings are not known."""

    reason: str
    is_permanent: bool
    """Whether another request would fail too, as it does without an ACL."""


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
    """Whether it loses data or weakens security. See rules/hazards.py."""
    command: str = ""
    """What makes it take effect, if a dynamic setting prevents that."""
    is_setting: bool = True
    """Whether DescribeConfigs shows it after the restart."""


@dataclass(frozen=True)
class DataLoss:
    """What a broker loses because lines are gone from its properties file."""

    reason: str
    intended: tuple[str, ...]
    """For each lost line, the one with which an operator makes that change on purpose."""
    is_replaced: bool
    """Whether the whole file was replaced, so that other lines must be restored too."""
    path: str
    """Where the file is, if that is known."""
    deletes_records: bool
    """Whether the broker deletes records from its replicas."""
    is_running: bool = False
    """Whether the broker may be running with that file."""
