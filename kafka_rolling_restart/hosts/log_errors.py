"""Find out from the end of its log why a node does not start or stop, and how many partition logs
and segments it has loaded. Pure functions."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

from kafka_rolling_restart.hosts.base import LastLogErrors
from kafka_rolling_restart.hosts.facts import parse
from kafka_rolling_restart.text import masked, shorten

SHOWN = 3  # lines
MAX_CHARS = 300  # characters of each
READ_CHARS = 4000  # characters of each that are read: a line may be huge
MOMENT = re.compile(r"(\d{4}-\d\d-\d\d)[ T](\d\d:\d\d:\d\d)")
STAMP = re.compile(r"\s*\[?\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d[^\s\]]*\]?\s*")
COLOUR = re.compile(r"\x1b\[[\d;]*m")
# a line of a stack trace, or of the native one that a JVM prints when it aborts
FRAME = re.compile(r"\s*(?:at\s+[\w.$<>/@]+\(|\.\.\. \d+ (?:more|common)|[VC]  \[)")
ERROR = re.compile(
    r"\b(?:FATAL|ERROR|SEVERE)\b|(?:Exception|Error)\b|Caused by:|Unrecognized VM option"
    r"|Could not |No space left|OutOfMemory"
)
# these lines say that Kafka exits, but not why
WITHOUT_REASON = re.compile(
    r"Exiting Kafka due to fatal|Could not create the Java Virtual Machine"
    r"|A fatal exception has occurred|Error occurred during initialization of"
    r"|Graceful shutdown of RaftClient|before graceful shutdown completed"
)
# A JVM that rejects its options gives the reason on a line of its own, without the word "error".
AFTER_JVM_REASON = "Error: Could not create the Java Virtual Machine"
BEFORE_JVM_REASON = "Error occurred during initialization of"
ENTRY = re.compile(r"\b(?:TRACE|DEBUG|INFO|WARN|ERROR|FATAL)\b")  # the first line of one
# Kafka exits after these. Its embedded clients also call errors fatal, but it survives those.
FATAL_ENTRY = re.compile(
    r"\bFATAL\b|\bERROR\b.*(?:Fatal error during .*startup|Encountered fatal fault"
    r"|Exiting Kafka due to fatal|Shutdown broker because|Halting (?:Kafka|broker|because))"
)
FIRST_ENTRY = "kafka.Log4jController"  # every start first logs that it has registered this MBean
MIN_RESTART_TIME = timedelta(seconds=2)  # from a fatal error to the first warning of the next start
STACK_TRACE = re.compile(r"Caused by:|(?:\w+[.])+[\w$]+Exception\b")
VALUE_OF_SECRET = re.compile(
    r"(?i)(Invalid value ).{1,2000}?( for configuration \S*(?:passw|secret|jaas|token|credential))"
)
# Errors that every start repeats until they are fixed. Those whose value is an exception are left
# out: a certificate may become valid, and a directory may be mounted.
PERMANENT = re.compile(
    r"ConfigException: (?:Invalid value (?!\S+(?:Exception|Error)\b).+? for configuration "
    r"|Missing required configuration )"
    r"|Unrecognized VM option|UnsupportedClassVersionError"
)
STORE_DOES_NOT_OPEN = re.compile(
    r"Failed to load (?:PEM )?SSL (?:key|trust)store|UnrecoverableKeyException"
    r"|Invalid PEM \w+ configs"
)
# a file that is missing may be on a disk that is mounted later
STORE_IS_MISSING = re.compile(r"NoSuchFileException|FileNotFoundException")

# Kafka's LogManager writes this for each log of a partition. Kafka 2.7 and 2.8 write "loaded in",
# and older versions do not count.
LOADED = "Completed load of "
LOADED_SO_FAR = re.compile(LOADED + r".* \((\d+)/(\d+) (?:completed|loaded) in (.+?)\)")
# Kafka writes this before it recovers a segment, with the segment's base offset.
RECOVERING = "Recovering unflushed segment "
SEGMENT = re.compile(r"partition=([^\s,]+).*?" + RECOVERING + r"(\d+)")

ZONE_STEP = timedelta(minutes=15)  # time zones differ by multiples of this
MAX_ZONE_DIFFERENCE = timedelta(hours=26)


@dataclass(frozen=True)
class LoadedLogs:
    """What the end of a node's log shows about the loading of its partitions."""

    folders: Mapping[str, tuple[int, int]] = field(default_factory=dict)
    """For each log directory, how many logs are loaded, and how many there are."""
    segments: Set[tuple[str, int]] = frozenset()
    """The partition and base offset of each segment whose recovery has begun."""


def parse_log(output: str, since_s: float, journal_command: str = "") -> LastLogErrors:
    """Interpret the response to `log`. An operator reads the journal with ``journal_command``."""
    pairs = parse(output)
    values = dict(pairs)
    lines = _log_lines(pairs)
    if values.get("status", "0") != "0":
        end = "".join(_shown(line) for line in lines[-1:])
        return LastLogErrors(problem=f"--log-command exited with code {values['status']}: {end}")
    is_journal = values.get("source") == "journal"
    if not is_journal:
        lines = _newest(lines, values.get("date", ""), since_s)
    # without a fatal error, a file may have only the shutdown of the old process
    needs_journal = "unread_journal" in values and not any(map(FATAL_ENTRY.search, lines))
    return LastLogErrors(
        lines=tuple(find_errors(lines)),
        cause=_permanent_error(lines) if is_journal else "",  # lines of a file may be stale
        journal_command=journal_command if needs_journal else "",
    )


def _log_lines(pairs: Iterable[tuple[str, str]]) -> list[str]:
    return [COLOUR.sub("", value[:READ_CHARS]) for key, value in pairs if key == "log"]


def _gives_reason(line: str) -> bool:
    return bool(ERROR.search(line)) and not FRAME.match(line) and not WITHOUT_REASON.search(line)


def _permanent_error(lines: Sequence[str]) -> str:
    """Return the last error if every start will repeat it. A broker survives many earlier ones."""
    reasons = list(filter(_gives_reason, lines))
    last = "".join(map(_shown, reasons[-1:]))
    return last if PERMANENT.search(last) else _store_error(reasons)


def _store_error(reasons: Sequence[str]) -> str:
    """Return the last exception of a log with its root cause, if it is about a TLS store that does
    not open."""
    chain: list[str] = []
    for line in reversed(reasons):
        chain.insert(0, line)
        if "Caused by:" not in line:
            break
    about_store = [line for line in chain if STORE_DOES_NOT_OPEN.search(line)]
    if not about_store or STORE_IS_MISSING.search(chain[-1]):
        return ""
    return " | ".join(dict.fromkeys(map(_shown, (about_store[0], chain[-1]))))


def parse_loaded(output: str, age_s: float) -> dict[str, tuple[int, int]]:
    """Return how many logs a process has loaded in each directory, and how many there are.

    ``age_s`` is its age: a file may also have lines of an earlier process.
    """
    matches = map(LOADED_SO_FAR.search, _lines_of_process(output, age_s))
    return {match[3]: (int(match[1]), int(match[2])) for match in matches if match}


def parse_segments(output: str, age_s: float) -> set[tuple[str, int]]:
    """Return the partition and base offset of each segment that a process has begun to recover."""
    matches = map(SEGMENT.search, _lines_of_process(output, age_s))
    return {(match[1], int(match[2])) for match in matches if match}


def _lines_of_process(output: str, age_s: float) -> list[str]:
    """Return the lines of a log that were written by a process of this age."""
    pairs = parse(output)
    values = dict(pairs)
    lines = _log_lines(pairs)
    if values.get("source") == "journal":
        return lines
    ages = _ages(lines, values.get("date", ""), age_s)
    return [lines[index] for index, seconds in ages.items() if 0 <= seconds < age_s]


def find_errors(lines: Iterable[str]) -> Sequence[str]:
    """Return the errors in the lines of a log, or its last lines: short, without secrets."""
    plain = [line for line in lines if line.strip() and not FRAME.match(line)]
    relevant = list(_without_shutdown(plain))
    errors = [line for line in relevant if ERROR.search(line)]
    padded = ["", *relevant, ""]
    causes = [
        line
        for previous, line, following in zip(padded, relevant, padded[2:], strict=False)
        if _gives_reason(line) or BEFORE_JVM_REASON in previous or AFTER_JVM_REASON in following
    ]
    candidates = causes or errors or plain[-2:]
    # of an error that is repeated, keep the last occurrence
    newest_first = dict.fromkeys(_shown(line) for line in reversed(candidates))
    chosen = list(reversed(newest_first))
    if len(chosen) > SHOWN:
        chosen = [chosen[0], *chosen[1 - SHOWN :]]
    return chosen


def only_errors(log: LastLogErrors) -> LastLogErrors:
    """Leave out the last lines that `find_errors` returns for a log without errors."""
    return replace(log, lines=tuple(filter(ERROR.search, log.lines)))


def _without_shutdown(lines: Sequence[str]) -> Iterator[str]:
    """Leave out the entries that follow a fatal error, until the next start. A node that shuts down
    logs further exceptions, at any level, which would push out the cause."""
    shows_starts = any(" INFO " in line for line in lines)  # at level WARN, a start logs nothing
    fatal_line = ""
    is_skipped = False
    for line in lines:
        if not STACK_TRACE.match(line):  # that belongs to the entry above it
            if FIRST_ENTRY in line or not (shows_starts or _follows_closely(line, fatal_line)):
                fatal_line = ""
            # a line without a level comes from the JVM or a script
            is_skipped = bool(fatal_line and ENTRY.search(line))
            if FATAL_ENTRY.search(line):
                fatal_line = line
                is_skipped = False
        if not is_skipped:
            yield line


def _follows_closely(line: str, earlier_line: str) -> bool:
    """Return whether both lines have a time, and are too close to come from different starts."""
    moment = _moment(line[:100])
    earlier = _moment(earlier_line[:100])
    return moment is not None and earlier is not None and moment - earlier < MIN_RESTART_TIME


def _newest(lines: list[str], clock: str, since_s: float) -> list[str]:
    """Return the lines of the last ``since_s``, by the times in them. If no line is so new, return
    the last ones."""
    for index, seconds in _ages(lines, clock, since_s + 1).items():
        if seconds <= since_s + 1:
            return lines[index:]
    return lines[-20:]


def _ages(lines: list[str], clock: str, recent_s: float) -> dict[int, float]:
    """Return the age (s) of each line that has a time, by its index. ``clock`` is the host's time.

    The log may use another time zone than the host, such as UTC. If its newest line is not within
    the last ``recent_s``, assume the zone in which that line is less than 15 min old.
    """
    now = _moment(clock)
    if now is None:
        return {}
    moments = enumerate(_moment(line[:100]) for line in lines)
    ages = {index: now - moment for index, moment in moments if moment}
    newest = ages[max(ages)] if ages else timedelta()
    zone_difference = timedelta()
    if not 0 <= newest.total_seconds() < recent_s and abs(newest) <= MAX_ZONE_DIFFERENCE:
        zone_difference = newest - newest % ZONE_STEP
    return {index: (age - zone_difference).total_seconds() for index, age in ages.items()}


def _moment(text: str) -> datetime | None:
    match = MOMENT.search(text)
    try:
        return datetime.fromisoformat(f"{match[1]} {match[2]}") if match else None
    except ValueError:
        return None


def _shown(line: str) -> str:
    text = masked(VALUE_OF_SECRET.sub(r"\1***\2", STAMP.sub("", line, count=1)))
    return shorten(" ".join(text.split()), MAX_CHARS)
