"""The settings that a node's next start would use, as its host reports them. Nothing is secret."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum


class SuperUsers(Enum):
    """Why the authorizer of a controller may deny the nodes, as SuperUsers.java prints it."""

    WITHOUT_ANONYMOUS = "without_anonymous"  # and the controller listener authenticates nobody
    EMPTY = "empty"
    COMMA = "comma"  # in place of a semicolon, where it may have spoiled the nodes' principal
    COMMA_WITH_ALLOW_EVERYONE = "comma_with_allow_everyone"
    UNVERIFIED = "unverified"  # the nodes' principals, or a config provider's value, are unknown


@dataclass(frozen=True)
class Definition:
    """A setting that the installed Kafka knows."""

    type: str
    """As Kafka names it, such as INT or LIST."""
    default: str = ""
    """Empty if it has none."""


@dataclass(frozen=True)
class NextSettings:
    values: Mapping[str, str] = field(default_factory=dict)
    """The known settings of the properties file and the command line, as they are written there."""
    hidden: frozenset[str] = frozenset()
    """The known settings whose values stay on the host: passwords, and those of providers."""
    unknown: frozenset[str] = frozenset()
    """The names that Kafka does not know. Some belong to plugins."""
    repeated: Mapping[str, str] = field(default_factory=dict)
    """For a setting that the file has several times, a value that is ignored; empty if secret."""
    definitions: Mapping[str, Definition] = field(default_factory=dict)
    version: str = ""
    """The version of the installed Kafka."""
    machine_name: str = ""
    """The host that Kafka advertises for a listener without one. It is only looked up if an
    upgrade from Kafka 2 may make the broker advertise it."""
    is_edited: bool = True
    """Whether the properties file may have changed since the node's process started."""
    path: str = ""
    """Where the properties file is on the host, if that is known."""
    is_path_certain: bool = True
    """False if the next start may read another file, as after a tarball upgrade."""
    super_users: SuperUsers | None = None
    """None unless the node is a controller whose authorizer may deny the nodes."""
    super_users_commas: int = 0
    """How many commas stand between two of its super users, to tell a new one from an old one."""
    may_allow_everyone: bool = False
    """Whether allow.everyone.if.no.acl.found is true, or is set to a value that is not known."""

    @property
    def names(self) -> set[str]:
        """The names of all lines."""
        return {*self.values, *self.hidden, *self.unknown}

    @property
    def super_users_fault(self) -> tuple[SuperUsers | None, int]:
        """All that the host reveals about that list."""
        return self.super_users, self.super_users_commas

    def has(self, name: str) -> bool:
        """Return whether a setting that Kafka knows is set."""
        return name in self.values or name in self.hidden
