"""The settings whose change does harm, and which of those changes are accidents. Pure functions.

The plan highlights every change in `HAZARDS`. A broker is neither stopped nor started if a lost
line causes one that loses data: see `find_lost_lines`.
"""

import math
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass

from kafka_rolling_restart.model.changes import RunningSettings
from kafka_rolling_restart.model.next_settings import Definition, NextSettings
from kafka_rolling_restart.rules.settings import (
    LISTENER_PREFIX,
    NODE_IDS,
    PLAUSIBLE_NAME,
    RETENTION_MS,
    Lookup,
    find_override,
    in_effect,
    synonyms_of,
)

CLEANUP_POLICY = "log.cleanup.policy"
# the values of log.dirs in Kafka's sample files
SAMPLE_LOG_DIR = re.compile(r"/tmp/(kafka|kraft-\w+)-logs")


@dataclass(frozen=True)
class Hazard:
    """A harmful change of a setting."""

    setting: str
    """It also stands for its synonyms, and for the same setting of one listener."""
    occurs: Callable[[str, Lookup, Lookup], bool]
    """Takes the name of the changed line, and the values before and after the restart."""
    harm: str
    is_refused: bool = False
    """Whether it is refused if a lost line causes it."""
    topic_setting: str = ""
    """The setting with which a topic is safe from it, if it deletes the records of topics."""


def _items(value: str) -> list[str]:
    return [item.strip() for item in value.split(",") if item.strip()]


def _limit(value: str) -> float:
    """Return a retention limit as a number. A negative one is unlimited."""
    with suppress(ValueError):
        if int(value) >= 0:
            return int(value)
    return math.inf


def _retention_ms(lookup: Lookup) -> float:
    name = next((name for name in RETENTION_MS if lookup(name)), "log.retention.hours")
    return _limit(lookup(name)) * RETENTION_MS[name]


def _log_dirs(lookup: Lookup) -> list[str]:
    return [path.rstrip("/") for path in _items(lookup("log.dirs") or lookup("log.dir"))]


def _shortens_retention(_name: str, old: Lookup, new: Lookup) -> bool:
    return _retention_ms(new) < _retention_ms(old)


def _lowers_limit(name: str, old: Lookup, new: Lookup) -> bool:
    return _limit(new(name)) < _limit(old(name))


def _gains(policy: str) -> Callable[[str, Lookup, Lookup], bool]:
    def occurs(name: str, old: Lookup, new: Lookup) -> bool:
        return bool(old(name)) and policy not in _items(old(name)) and policy in _items(new(name))

    return occurs


def _drops_log_dir(_name: str, old: Lookup, new: Lookup) -> bool:
    return bool(set(_log_dirs(old)) - set(_log_dirs(new)))


def _moves_metadata(name: str, old: Lookup, new: Lookup) -> bool:
    def directory(lookup: Lookup) -> str:
        return lookup(name).rstrip("/") or next(iter(_log_dirs(lookup)), "")

    is_kraft = bool(old("process.roles") and new("process.roles"))
    return is_kraft and directory(old) != directory(new)


def _is_removed(name: str, old: Lookup, new: Lookup) -> bool:
    return bool(old(name)) and not new(name)


def _drops_client_auth(name: str, old: Lookup, new: Lookup) -> bool:
    def is_required(lookup: Lookup) -> bool:
        return (lookup(name) or lookup("ssl.client.auth")).lower() == "required"

    return is_required(old) and not is_required(new)


def _is_switched_off(name: str, old: Lookup, new: Lookup) -> bool:
    return old(name).lower() == "true" and new(name).lower() != "true"


DELETES = "older records will be DELETED"
HAZARDS = (
    Hazard("log.retention.ms", _shortens_retention, DELETES, True, topic_setting="retention.ms"),
    Hazard("log.retention.bytes", _lowers_limit, DELETES),  # without the line, it is unlimited
    Hazard(CLEANUP_POLICY, _gains("delete"), DELETES, True, topic_setting="cleanup.policy"),
    Hazard(CLEANUP_POLICY, _gains("compact"), "all but the last record of a key will be DELETED"),
    Hazard("log.dirs", _drops_log_dir, "the replicas in the old directory will be LOST", True),
    Hazard("metadata.log.dir", _moves_metadata, "the broker's metadata log will be LOST", True),
    Hazard(
        "offsets.retention.minutes",
        _lowers_limit,
        "older offsets of idle consumer groups will be DELETED",
        is_refused=True,
    ),
    Hazard("authorizer.class.name", _is_removed, "ACLs will NO LONGER BE ENFORCED"),
    Hazard("ssl.client.auth", _drops_client_auth, "clients will NO LONGER NEED A CERTIFICATE"),
    Hazard(
        "remote.log.storage.system.enable",
        _is_switched_off,
        "records in tiered storage will be UNAVAILABLE",
    ),
)


def describe_harm(name: str, running: RunningSettings, upcoming: NextSettings) -> str:
    """Return the harm that the change of one line does, or ""."""
    old, new = in_effect(running, upcoming)
    setting = synonyms_of(LISTENER_PREFIX.sub("", name))[0]
    hazards = (hazard for hazard in HAZARDS if hazard.setting == setting)
    return "; ".join(hazard.harm for hazard in hazards if hazard.occurs(name, old, new))


@dataclass(frozen=True)
class LostLine:
    """A line that is gone from the properties file, with the result that data is lost."""

    hazard: Hazard
    line: str
    fallback: str
    """What applies instead."""
    intended: str
    """The line with which an operator gets the same result on purpose."""


def chosen_values(running: RunningSettings, upcoming: NextSettings) -> Mapping[str, str]:
    """Return the values of an edited file, which an operator has chosen. Return none if lines are
    gone, because the file may then have been replaced or cut."""
    names = {*upcoming.values, *upcoming.hidden, *upcoming.unknown, *NODE_IDS}
    is_any_gone = any(map(PLAUSIBLE_NAME.fullmatch, running.static.keys() - names))
    return {} if is_any_gone else upcoming.values


def find_lost_lines(
    running: RunningSettings, upcoming: NextSettings, chosen: Mapping[str, str]
) -> Iterator[LostLine]:
    """Yield the lost lines that lose data. An edit that sets another value is intended, and is not
    among them. But a line with Kafka's default, as in the sample file of a package, is an edit only
    if that value is in ``chosen``."""
    old, new = in_effect(running, upcoming)

    def is_edited(name: str) -> bool:
        if name not in upcoming.values or new(name) == old(name):
            return False
        default = upcoming.definitions.get(name, Definition("")).default
        is_stock = new(name) == default or SAMPLE_LOG_DIR.fullmatch(new(name))
        return not is_stock or new(name) == chosen.get(name, "").strip()

    for hazard in HAZARDS:
        if not hazard.is_refused or find_override(hazard.setting, running):
            continue
        names = synonyms_of(hazard.setting)
        old_name = next((name for name in names if name in running.static), "")
        new_name = next((name for name in names if new(name)), hazard.setting)
        if old_name and hazard.occurs(old_name, old, new) and not is_edited(new_name):
            yield LostLine(
                hazard,
                line=f"{old_name}={old(old_name)}",
                fallback=_describe_fallback(new_name, new, upcoming),
                intended=f"{hazard.setting}={_intended_value(new_name, new)}",
            )


def _describe_fallback(name: str, new: Lookup, upcoming: NextSettings) -> str:
    if not new(name):  # metadata.log.dir has no default of its own
        return "the first log directory"
    source = "the line" if name in upcoming.values else "the default"
    return f"{source} {name}={new(name)}"


def _intended_value(name: str, new: Lookup) -> str:
    if name in RETENTION_MS:
        return f"{_retention_ms(new):.0f}"
    return new(name) or next(iter(_log_dirs(new)), "")


def topics_at_risk(
    lost: LostLine,
    own_settings: Mapping[str, Mapping[str, str]],
    running: RunningSettings,
    upcoming: NextSettings,
) -> list[str]:
    """Return the topics whose records would be deleted. ``own_settings`` has each topic's own."""
    _, new = in_effect(running, upcoming)
    default_policy = running.dynamic.get(CLEANUP_POLICY) or new(CLEANUP_POLICY) or "delete"
    return sorted(
        topic
        for topic, settings in own_settings.items()
        if lost.hazard.topic_setting not in settings
        and "delete" in _items(settings.get("cleanup.policy", default_policy))
    )
