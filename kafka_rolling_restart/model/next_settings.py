"""The settings that a node's next start would use, as its host reports them. Nothing is secret."""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Definition:
    """A setting that the installed Kafka knows."""

    type: str
    """As Kafka names it, such as INT or LIST."""
    default: str = ""
    """Empty if it has none."""
    is_internal: bool = False
    """Whether DescribeConfigs leaves it out."""


@dataclass(frozen=True)
class NextSettings:
    values: Mapping[str, str] = field(default_factory=dict)
    """The known settings of the properties file and the command line, as they are written there."""
    hidden: frozenset[str] = frozenset()
    """The known settings whose values stay on the host: passwords, and those of providers."""
    unknown: frozenset[str] = frozenset()
    """The names that Kafka does not know. Some belong to plugins."""
    repeated: frozenset[str] = frozenset()
    """The settings that the file has several times, with different values."""
    definitions: Mapping[str, Definition] = field(default_factory=dict)
    version: str = ""
    """The version of the installed Kafka."""
