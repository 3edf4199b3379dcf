"""What a node must not lose without consent: the lines for authorization, client certificates and
min ISR, and its dynamic settings. Pure functions.

A line is lost if the file no longer has it. A line with any value is an edit, and so is intended.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from kafka_rolling_restart.model.changes import (
    UNKNOWN_VALUE,
    DynamicSetting,
    LostLine,
    RunningSettings,
    Unreadable,
)
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.rules.changes import as_read_at_start
from kafka_rolling_restart.rules.discards import (
    Discard,
    RejectedCount,
    find_actual_discard,
    find_fallbacks,
    is_listener_tls,
)
from kafka_rolling_restart.rules.hazards import describe_harm
from kafka_rolling_restart.rules.listeners import find_inherited_lines, with_dynamic_listeners
from kafka_rolling_restart.rules.settings import (
    AUTHORIZER,
    CLIENT_AUTH,
    LISTENER_PREFIX,
    MIN_ISR,
    find_override,
    in_effect,
)

PROTECTIONS = (AUTHORIZER, CLIENT_AUTH, MIN_ISR)
CONTROLLER_AUTHORIZER = LostLine(
    line=AUTHORIZER,
    intended=f"{AUTHORIZER}=",
    harm="once that controller leads, ANY CLIENT CAN DELETE TOPICS",
)
# All that a denied request shows about the settings of a broker.
ONLY_AUTHORIZER = RunningSettings({AUTHORIZER: UNKNOWN_VALUE})


@dataclass(frozen=True)
class LostSettings:
    """The protecting lines and the dynamic settings that a node runs without, or would."""

    lines: tuple[LostLine, ...] = ()
    counts: tuple[RejectedCount, ...] = ()
    """Why it discards the dynamic ones, if that is known."""

    @property
    def names(self) -> set[str]:
        return {lost.name for lost in self.lines}

    @property
    def static(self) -> tuple[LostLine, ...]:
        return tuple(lost for lost in self.lines if not lost.is_dynamic)

    @property
    def dynamic(self) -> tuple[LostLine, ...]:
        return tuple(lost for lost in self.lines if lost.is_dynamic)

    @property
    def may_be_deleted(self) -> bool:
        """Whether they are all dynamic settings of listeners, which also vanish if deleted."""
        names = [lost.name for lost in self.lines]
        return not self.static and not self.counts and all(map(LISTENER_PREFIX.match, names))

    def without(self, names: set[str]) -> "LostSettings":
        return replace(self, lines=tuple(lost for lost in self.lines if lost.name not in names))

    def with_authorizer(self, class_name: str) -> "LostSettings":
        """Fill in the class of a lost authorizer, which a denied request does not show."""
        line = f"{AUTHORIZER}={class_name}"
        lines = (
            replace(lost, line=line) if lost.text == AUTHORIZER else lost for lost in self.lines
        )
        return replace(self, lines=tuple(lines))


def as_far_as_known(running: RunningSettings | Unreadable | None) -> RunningSettings | None:
    if isinstance(running, Unreadable):
        return ONLY_AUTHORIZER if running.has_authorizer else None
    return running


def find_lost_protections(running: RunningSettings, upcoming: NextSettings) -> Iterator[LostLine]:
    lookups = (with_dynamic_listeners(lookup, running) for lookup in in_effect(running, upcoming))
    inherited = find_inherited_lines(*lookups)
    running = replace(running, static={**running.static, **inherited})
    old, new = in_effect(running, upcoming)
    for name in sorted(running.static.keys() - upcoming.names):
        if LISTENER_PREFIX.sub("", name) not in PROTECTIONS or find_override(name, running):
            continue
        if harm := describe_harm(name, running, upcoming):
            intended = "none" if name.endswith(CLIENT_AUTH) else new(name)
            yield LostLine(
                f"{name}={old(name)}",
                intended=f"{name}={intended}",
                harm=harm,
                is_inherited=name in inherited,
            )


def find_added_protections(running: RunningSettings, upcoming: NextSettings) -> Iterator[LostLine]:
    """Yield the lines that the next start adds, and that would be lost if they were deleted."""
    restarted = replace(running, static=upcoming.values)
    return find_lost_protections(restarted, as_read_at_start(running, upcoming))


def find_common_authorizer(brokers: Sequence[RunningSettings]) -> dict[str, str]:
    """Return the line of the authorizer, if at least half of these brokers run with one."""
    classes = [value.strip() for running in brokers if (value := running.static.get(AUTHORIZER))]
    if not classes or len(classes) < len(brokers) / 2:
        return {}
    return {AUTHORIZER: max(classes, key=classes.count)}


def find_lost_settings(
    running: RunningSettings, upcoming: NextSettings, discard: Discard
) -> LostSettings:
    lines = (*find_lost_protections(running, upcoming), *find_fallbacks(running, upcoming, discard))
    return LostSettings(lines, discard.counts)


def find_lost_at_start(
    before: RunningSettings, now: RunningSettings, planned: NextSettings | None = None
) -> LostSettings:
    """Return what a restarted broker lacks, also of the lines that its ``planned`` file had."""
    static = {**before.static, **(planned.values if planned else {})}
    expected = replace(before, static=static, overridden_by=now.overridden_by)
    discard = find_actual_discard(now, before)
    return find_lost_settings(expected, as_read_at_start(now, planned), discard)


def as_if_intact(running: RunningSettings, recorded: LostSettings) -> RunningSettings:
    """Return the settings as if the broker had not lost what an earlier run has ``recorded``. The
    record has only a sample of the dynamic settings, which stands for all of them."""
    values = {lost.name: lost.line.partition("=")[2] or None for lost in recorded.lines}
    static = {lost.name: values[lost.name] for lost in recorded.static}
    running = replace(running, static={**static, **running.static})
    if not recorded.dynamic:
        return running
    # The record has no scope, but TLS settings cannot be cluster-wide.
    unlisted = {
        lost.name: DynamicSetting(
            lost.name, values[lost.name], False if is_listener_tls(lost.name) else None
        )
        for lost in recorded.dynamic
        if LISTENER_PREFIX.match(lost.name)
    }
    applied = {**unlisted, **running.discarded, **running.overridden_by}
    return replace(running, overridden_by=applied, discarded={})


def find_still_lost(recorded: LostSettings, running: RunningSettings) -> LostSettings:
    return find_lost_at_start(as_if_intact(running, recorded), running)
