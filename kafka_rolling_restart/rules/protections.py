"""The lost lines that switch off authorization, client certificates or min ISR. Pure functions.

A line is lost if the file no longer has it. A line with any value is an edit, and so is intended.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from kafka_rolling_restart.model.changes import LostLine, RunningSettings
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.rules.discards import Discard, as_edit
from kafka_rolling_restart.rules.hazards import HAZARDS, Hazard
from kafka_rolling_restart.rules.listeners import find_protocols, with_dynamic_listeners
from kafka_rolling_restart.rules.settings import (
    AUTHORIZER,
    CLIENT_AUTH,
    LISTENER_PREFIX,
    MIN_ISR,
    Lookup,
    find_override,
    in_effect,
)

CONTROLLER_AUTHORIZER = LostLine(
    line=AUTHORIZER,
    substitute="",
    intended=f"{AUTHORIZER}=",
    harm="once that controller leads, ANY CLIENT CAN DELETE TOPICS",
)


def find_lost_protections(
    running: RunningSettings, upcoming: NextSettings, discard: Discard
) -> Iterator[LostLine]:
    before, upcoming = as_edit(running, upcoming, discard)
    old, new = (with_dynamic_listeners(lookup, before) for lookup in in_effect(before, upcoming))
    names = [name for name in (AUTHORIZER, MIN_ISR) if _hazard_of(name).occurs(name, old, new)]
    for name in (*names, *_find_client_auth_lines(old, new, before, upcoming)):
        is_dynamic = name in discard.settings
        is_gone = name in before.static and name not in upcoming.names
        if (is_dynamic or is_gone) and not find_override(name, before):
            yield LostLine(
                line=f"{name}={old(name)}",
                substitute="",
                intended=f"{name}={'none' if name.endswith(CLIENT_AUTH) else new(name)}",
                harm=_hazard_of(name).harm,
                is_dynamic=is_dynamic,
            )


def _find_client_auth_lines(
    old: Lookup, new: Lookup, running: RunningSettings, upcoming: NextSettings
) -> list[str]:
    """Return the lines without which a listener that keeps TLS no longer requires certificates."""
    old_protocols = find_protocols(old)
    names = set()
    for listener, protocol in find_protocols(new).items():
        own = f"listener.name.{listener.lower()}.{CLIENT_AUTH}"
        if own in upcoming.names or find_override(own, running):
            continue
        name = _requiring_line(own, old_protocols.get(listener, ""), old)
        would_still_apply = name and _requiring_line(own, protocol, old)
        if would_still_apply and not _requiring_line(own, protocol, new):
            names.add(name)
    return sorted(names)


def _requiring_line(own: str, protocol: str, lookup: Lookup) -> str:
    """Return the name of the line that requires certificates on a listener, or "". The general line
    applies to SSL, but not to SASL_SSL."""
    name = CLIENT_AUTH if protocol == "SSL" and not lookup(own) else own
    return name if protocol.endswith("SSL") and lookup(name).lower() == "required" else ""


def _hazard_of(name: str) -> Hazard:
    return next(hazard for hazard in HAZARDS if hazard.setting == LISTENER_PREFIX.sub("", name))


def lacks(other: RunningSettings, lost: LostLine) -> bool:
    """Return whether another broker already runs without that protection. A dynamic setting counts
    even if it was discarded, because nobody has undone it."""
    listed = {name: setting.value for name, setting in other.discarded.items()}
    other = replace(other, static={**other.static, **other.dynamic, **listed})
    in_other, _ = in_effect(other, NextSettings())
    in_line = {lost.name: lost.line.partition("=")[2]}
    return _hazard_of(lost.name).occurs(lost.name, lambda name: in_line.get(name, ""), in_other)


def find_common_lines(brokers: Sequence[RunningSettings]) -> dict[str, str]:
    """Return the protecting lines with which at least half of these brokers run."""
    counts = Counter(
        (name, value.strip())
        for running in brokers
        for name, value in running.static.items()
        if value and LISTENER_PREFIX.sub("", name) in (AUTHORIZER, CLIENT_AUTH, MIN_ISR)
    )
    return dict(line for line, count in counts.items() if count >= len(brokers) / 2)


def with_expected_lines(
    running: RunningSettings, common: Mapping[str, str], file: NextSettings | None = None
) -> RunningSettings:
    """Return the settings as if the broker had also read the ``common`` lines that it lacks, and
    those of its next ``file``. An earlier restart may have lost them."""
    return replace(running, static={**common, **running.static, **(file.values if file else {})})
