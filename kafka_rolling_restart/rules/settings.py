"""Which value of a broker setting applies, now and after a restart. Pure functions."""

import re
from collections.abc import Callable
from pathlib import PurePosixPath

from kafka_rolling_restart.model.changes import UNKNOWN_VALUE, DynamicSetting, RunningSettings
from kafka_rolling_restart.model.next_settings import Definition, NextSettings

AUTHORIZER = "authorizer.class.name"
CLIENT_AUTH = "ssl.client.auth"
MIN_ISR = "min.insync.replicas"
ROLES = "process.roles"
# Kafka adds the missing one of these by itself.
NODE_IDS = ("broker.id", "node.id")
RETENTION_MS = {
    "log.retention.ms": 1,
    "log.retention.minutes": 60_000,
    "log.retention.hours": 3_600_000,
}
# Of each group, the first that is set applies. Only the first can be dynamic.
SYNONYMS = (
    tuple(RETENTION_MS),
    ("log.dirs", "log.dir"),
    ("log.roll.ms", "log.roll.hours"),
    ("log.roll.jitter.ms", "log.roll.jitter.hours"),
)
THREAD_COUNTS = (
    "background.threads",
    "log.cleaner.threads",
    "num.io.threads",
    "num.network.threads",
    "num.recovery.threads.per.data.dir",
    "num.replica.fetchers",
    "remote.log.manager.copier.thread.pool.size",
    "remote.log.manager.expiration.thread.pool.size",
    "remote.log.manager.follower.thread.pool.size",
    "remote.log.reader.threads",
)
NUMBER = re.compile(r"-?\d+")
# The lines of an inline key become names if their backslashes are lost. Settings.java has the same.
PLAUSIBLE_NAME = re.compile(r"[A-Za-z][\w-]{0,60}[._][\w.-]{1,120}", re.ASCII)
LISTENER_PREFIX = re.compile(r"\Alistener\.name\.[^.]+\.")

# Returns the value of a setting, or its default, or "" if it has neither.
Lookup = Callable[[str], str]


def synonyms_of(name: str) -> tuple[str, ...]:
    """Return the names of a setting, including this one, in their order of precedence."""
    return next((group for group in SYNONYMS if name in group), (name,))


def is_thread_count(name: str) -> bool:
    return LISTENER_PREFIX.sub("", name) in THREAD_COUNTS


def is_same_path(first: str, second: str) -> bool:
    """Operators put "/./" into the location of a store to make Kafka reload it."""
    return PurePosixPath(first) == PurePosixPath(second)


def accepts_count(current: int, dynamic: int) -> bool:
    """Return whether Kafka changes a thread count to this dynamic value."""
    return current // 2 <= dynamic <= current * 2


def find_override(name: str, running: RunningSettings) -> DynamicSetting | None:
    """Return the dynamic setting that applies instead of a line in the file. Kafka reports a
    dynamic log.retention.ms only under that name, although it also overrides the hours."""
    return running.overridden_by.get(synonyms_of(name)[0])


def in_effect(running: RunningSettings, upcoming: NextSettings) -> tuple[Lookup, Lookup]:
    """Return functions that look up a static setting, now and after the restart."""

    def old(name: str) -> str:
        return (running.static.get(name, running.defaults.get(name)) or "").strip()

    def new(name: str) -> str:
        if name in upcoming.hidden:  # a config provider has it, so assume the same value
            return old(name)
        default = upcoming.definitions.get(name, Definition("")).default
        return upcoming.values.get(name, default).strip()

    return old, new


def as_running(file: NextSettings) -> RunningSettings:
    """Return what a broker would report that has read this file, and has no dynamic settings."""
    hidden = dict.fromkeys(file.hidden, UNKNOWN_VALUE)
    defaults = {name: item.default for name, item in file.definitions.items() if item.default}
    return RunningSettings({**dict.fromkeys(file.unknown), **hidden, **file.values}, defaults)
