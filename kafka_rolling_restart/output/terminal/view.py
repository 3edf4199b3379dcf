"""Lay out the lines of the live area. If room is short, the least important ones are dropped."""

import math
import re
import textwrap
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from rich.text import Text

from kafka_rolling_restart.model.broker import counted, ranges
from kafka_rolling_restart.model.progress import Progress, Record, State, Step, duration
from kafka_rolling_restart.model.traffic import ClientTraffic
from kafka_rolling_restart.output import tables
from kafka_rolling_restart.output.items import Keys
from kafka_rolling_restart.output.signal_notice import when_run_ends
from kafka_rolling_restart.output.terminal.cluster_map import cluster_map
from kafka_rolling_restart.text import masked_message, shorten

BAR = 30  # the full width of a bar or a curve, in characters
MIN_BAR = 8  # a narrower one is not drawn
TEXT_WIDTH = 49  # characters that are kept for the text next to a bar
HEIGHTS = "▁▂▃▄▅▆▇█"  # of the curve; the first is for 0
NO_BREAK = "\N{NO-BREAK SPACE}"
# a duration, or a command
UNBREAKABLE = re.compile(r"\d+ (?:s|min|h|d)\b(?: \d+ (?:s|min|h)\b)?|`[^`]*`")


@dataclass(frozen=True)
class Scene:
    """Everything that the live area shows at one moment."""

    progress: Progress
    now: float  # monotonic s
    signal: str = ""  # the name of a signal that will end the run
    keys: Keys = Keys("")
    # the number of under-replicated partitions for each character of the curve
    partitions: tuple[int | None, ...] = ()
    events: tuple[str, ...] = ()  # the most recent steps, as log lines


def view(scene: Scene, width: int, height: int) -> list[Text]:
    """Return the lines of the live area, at most ``height`` of them."""
    last = prose(scene.keys.text, "quiet", width, 2) if scene.keys.text else []
    notice = "PAUSED: no broker will be stopped until you press p" if scene.keys.is_paused else ""
    if scene.signal:
        notice = f"{scene.signal} received: {when_run_ends(scene.progress)}"
    # Each block has a rank. If they do not all fit, the highest rank is dropped first.
    first = [
        (0, _step(scene, width)),
        (3, _checks(scene.progress, width) or _recovery(scene.progress, width)),
        (1, prose(notice, "care", width, 3) if notice else []),
        (8, [Text()]),
        (2, _roll(scene.progress, scene.now, width)),
        (5, _partitions(scene, width)),
        (5, _clients(scene.progress, width)),
        (8, [Text()]),
    ]
    details = _events(scene.events if scene.keys.with_details else (), width)
    room = height - sum(len(lines) for _, lines in first) - len(details) - len(last) - 1
    drawn = cluster_map(scene.progress, min(width, 80), room)  # a wider map shows no more
    events = details or _events(scene.events[-2:], width)[: max(room - len(drawn), 0)]
    gap = [Text()] if events or last else []
    return _fitting([*first, (6, drawn), (8, gap), (7, events), (4, last)], height)


def _fitting(blocks: Sequence[tuple[int, list[Text]]], height: int) -> list[Text]:
    kept = [block for block in blocks if block[1]]
    while len(kept) > 1 and sum(len(lines) for _, lines in kept) > height:
        kept.remove(max(kept, key=lambda block: block[0]))
    return [line for _, lines in kept for line in lines][:height]


def _events(events: Sequence[str], width: int) -> list[Text]:
    return [line for event in events for line in prose(event, "quiet", width, 1)]


def wrapped(text: str, width: int, indent: int = 0, breaks_words: bool = False) -> list[str]:
    """Wrap a text between words, but not within a duration such as ``1 min 02 s`` or a command. All
    lines after the first begin with ``indent`` blanks."""
    lines = textwrap.wrap(
        UNBREAKABLE.sub(lambda whole: whole[0].replace(" ", NO_BREAK), text),
        width,
        subsequent_indent=" " * indent,
        break_long_words=breaks_words,
        break_on_hyphens=False,
    )
    return [line.replace(NO_BREAK, " ") for line in lines]


def prose(text: str, tone: str, width: int, max_lines: int) -> list[Text]:
    """Return a text as at most ``max_lines`` lines; what does not fit is cut."""
    text = shorten(masked_message(text), max_lines * width)
    lines = wrapped(text, width, breaks_words=True)
    if len(lines) > max_lines:
        lines[max_lines - 1 :] = [shorten(" ".join(lines[max_lines - 1 :]), width)]
    return [Text(line, tone) for line in lines]


def _step(scene: Scene, width: int) -> list[Text]:
    """Return the present step, its last progress message, and the brokers of a batch that are not
    back: up to 4 with one line each; with details, all with up to two lines."""
    heading, message, tone = tables.describe_step(scene.progress, scene.now)
    lines = prose(heading, "strong", width, 2)
    if message:
        lines += prose(message, tone, width, 3)
    if not tables.is_batch(scene.progress):
        return lines
    stopped = scene.progress.stopped
    max_brokers = len(stopped) if scene.keys.with_details else 4
    lines_each = 2 if scene.keys.with_details else 1
    shown = stopped if len(stopped) <= max_brokers else stopped[: max_brokers - 1]
    for record in shown:
        mark = tables.mark_of(record)
        state, state_tone = _state_of(record)
        first, *more = prose(state, state_tone, width - 2, lines_each)
        lines.append(Text.assemble((f"{mark.sign} ", mark.tone), first))
        lines += [Text.assemble("  ", line) for line in more]
    if len(shown) < len(stopped):
        lines.append(Text(f"and {len(stopped) - len(shown)} more", "quiet"))
    return lines


def _state_of(record: Record) -> tuple[str, str]:
    if record.step is None:
        return f"{record.broker}: {record.state.value}", ""
    latest, tone = tables.latest_message(record.step, record.detail, record.problem)
    if record.recovery is not None:
        latest = str(record.recovery)
        tone = ""
    text = f"{record.broker}: {record.step.value}"
    if latest:
        text += f", {latest}"
    return text, tone


def bar(width: int, total: int, done: int, busy: int = 0) -> Text:
    """Draw how many of ``total`` are done or ``busy``. The bar is full only if all are done."""
    full = width * done // total if total else 0
    end = max(full, math.ceil(width * (done + busy) / total)) if busy else full
    return Text.assemble(
        ("━" * full, "good"), ("╍" * (end - full), "busy"), ("─" * (width - end), "quiet")
    )


def curve(cells: Sequence[int | None]) -> Text:
    """Draw numbers as heights; None is a gap."""
    highest = max((count for count in cells if count), default=1)
    drawn = Text()
    for count in cells:
        height = math.ceil((len(HEIGHTS) - 1) * (count or 0) / highest)
        drawn.append(" " if count is None else HEIGHTS[height], "busy" if count else "good")
    return drawn


def _beside(draw: Callable[[int], Text], text: str, width: int) -> list[Text]:
    """Put a text next to a drawing, or return the text alone if there is too little room."""
    room = min(BAR, width - TEXT_WIDTH)
    if room < MIN_BAR:
        return prose(text, "", width, 2)
    return [Text.assemble(draw(room), "  ", text)]


def _checks(progress: Progress, width: int) -> list[Text]:
    """Return the bar of healthy checks in a row, but none while the cluster is not healthy."""
    if progress.step is not Step.WAITING or (progress.reasons and not progress.healthy):
        return []
    pending = progress.having(State.PENDING)
    following = f", then {pending[0].broker.kind} {pending[0].broker.id}" if pending else ""
    text = f"{progress.healthy} of {counted(progress.count, 'check')}{following}"
    return _beside(lambda room: bar(room, progress.count, progress.healthy), text, width)


def _recovery(progress: Progress, width: int) -> list[Text]:
    """Return the progress of log recovery, if one broker is being restarted. Those of a batch show
    it in their own lines."""
    restarting = progress.having(State.RESTARTING)
    logs = next((record.recovery for record in restarting if record.recovery), None)
    if len(progress.brokers) != 1 or logs is None:
        return []
    done = logs.total - logs.remaining
    return _beside(lambda room: bar(room, logs.total, done), str(logs), width)


def _roll(progress: Progress, now: float, width: int) -> list[Text]:
    total = len(progress.records)
    if not total:
        return prose("no brokers left to restart", "", width, 1)
    settled = progress.settled
    busy = total - settled - len(progress.having(State.PENDING))
    text = tables.describe_roll(progress, now)
    return _beside(lambda room: bar(room, total, settled, busy), text, width)


def _partitions(scene: Scene, width: int) -> list[Text]:
    """Return the curve of under-replicated partitions, and their last number with its age."""
    snapshot = scene.progress.snapshot
    if snapshot is None or all(count is None for count in scene.partitions):  # never counted
        return []
    under_replicated = snapshot.under_replicated
    age = scene.now - snapshot.counted_at
    is_current = scene.progress.step is Step.WAITING and scene.progress.health is not None
    text = "all partitions in sync"
    if under_replicated:
        text = f"{counted(under_replicated, 'partition')} under-replicated"
    if under_replicated is None:
        text = "partitions in sync: unknown"
    # partitions that wait for a stopped broker are counted again and again
    elif not is_current and (age > 15.0 or not under_replicated):
        text += f" {duration(age)} ago"
    # while a broker is down, some partitions always lag
    return _beside(lambda room: curve(scene.partitions[-room:]), text, width)


def _clients(progress: Progress, width: int) -> list[Text]:
    """Return what --watch-clients has seen on the restarted brokers, the worst first."""
    parts = []
    for traffic in (ClientTraffic.STALLED, ClientTraffic.NOT_SEEN, ClientTraffic.RESUMED):
        ids = [record.broker.id for record in progress.records if record.client_traffic is traffic]
        if ids:
            brokers = "broker" if len(ids) == 1 else "brokers"
            parts.append(f"{traffic.value} on {brokers} {', '.join(ranges(sorted(ids)))}")
    if not parts:
        return []
    is_stalled = any(record.has_stalled_clients for record in progress.records)
    return prose(f"client traffic {'; '.join(parts)}", "bad" if is_stalled else "", width, 2)
