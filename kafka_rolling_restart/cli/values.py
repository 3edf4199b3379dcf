"""Convert and validate option values. These functions are the ``type`` arguments for argparse."""

import argparse
import re
import shlex
import unicodedata
from collections.abc import Callable, Sequence
from datetime import datetime, time
from functools import partial
from pathlib import PurePath
from typing import Any

from kafka_rolling_restart.model import broker
from kafka_rolling_restart.network import USER, explain_invalid_host
from kafka_rolling_restart.settings.access import HOST, METRIC_KEYS, MetricName
from kafka_rolling_restart.text import masked, shorten

# such as state=my_broker_state{cluster="east"}
METRIC_NAME = re.compile(r'([a-z-]+)=([A-Za-z_:][\w:]*)(?:\{((?:\w+="[^"\\{}]*",?)*)\})?')
DURATION = re.compile(r"(\d+(?:\.\d+)?)([smhd])\Z")
SECONDS_PER_UNIT = {"s": 1, "m": 60, "h": 3600, "d": 86400}
LONGEST_S = 100 * 365 * 86400  # dates that are further away may not exist
CLOCK_TIME = re.compile(r"([01]?\d|2[0-3]):[0-5]\d")
NESTED_QUOTES = re.compile(r"<<|\$\(|`")  # after these, a shell begins new quotes
NO_PLACEHOLDER = re.compile(r"(?<!\$)\{(?:(?:broker|node|server)(?:[._-]?id)?|ID|HOST|hostname)\}")
MAX_S = 1_000_000  # sockets refuse much longer timeouts
# Unicode categories: control and invisible characters, dashes, typographic quotes, and spaces
TYPESET_CATEGORIES = ("Cc", "Cf", "Co", "Cn", "Pd", "Pi", "Pf", "Zs", "Zl", "Zp")
MAX_IDS = 100_000
MAX_PORT = 65535


def _invalid(text: str, reason: str) -> argparse.ArgumentTypeError:
    return argparse.ArgumentTypeError(f"{shorten(repr(masked(text)))} {reason}")


def credential(pattern: str | re.Pattern[str], reason: str) -> Callable[[str], str]:
    """Like `_matching`, but the error does not quote the value, which may include a password."""

    def matching(text: str) -> str:
        if not re.fullmatch(pattern, text):
            raise argparse.ArgumentTypeError(f"the value {reason}")
        return text

    return matching


def _matching(pattern: str | re.Pattern[str], reason: str) -> Callable[[str], str]:
    """Return an argparse type that accepts only values that match the pattern in full."""

    def matching(text: str) -> str:
        if not re.fullmatch(pattern, text):
            raise _invalid(text, reason)
        return text

    return matching


login_name = credential(USER, "is not a user name")
template = _matching(
    r"(?=.*\{(?:host|id)\})(?:[^{}]|\{(?:host|id)\})*",
    "must contain {host} or {id}, and no other braces",
)
path = _matching(
    rf"(?!//)(?:(?!://)[^\s?#{{}}\x00-\x1f\x7f-\x9f\ud800-\udfff]|{re.escape(HOST)})*",
    f"is not a URL path, such as jolokia/; the only placeholder allowed is {HOST}",
)
user = credential(
    r"[^:\ud800-\udfff]+",
    "is not a name: it must be non-empty, valid UTF-8, and contain no colon. The password has its "
    "own environment variable (see --help password)",
)
utf_8 = credential(r"[^\ud800-\udfff]*", "is not valid UTF-8. Check the locale (LANG)")
command = _matching(r"(?s).*\S.*", "is empty: specify the command to run")


def seconds(text: str) -> float:
    """Return the duration (s) of a text such as 90, 5m, or 1:30 as in older YAML files."""
    value = _with_unit(text)
    try:
        if value is None:
            value = 0.0
            for part in text.split(":"):
                value = value * 60 + float(part)
    except ValueError as error:
        raise _invalid(text, "is not a duration such as 90, 5m or 2h") from error
    if not 0 <= value <= MAX_S:
        raise _invalid(text, f"is not a duration between 0 and {MAX_S} s")
    return value


def positive_seconds(text: str) -> float:
    value = seconds(text)
    if value == 0:
        raise _invalid(text, "must be greater than 0")
    return value


def _with_unit(text: str) -> float | None:
    """Return the duration (s) of a text such as 90s, 5m or 2h; None for another text."""
    match = DURATION.match(text)
    if match is None:
        return None
    value = float(match[1]) * SECONDS_PER_UNIT[match[2]]
    return None if value > LONGEST_S else value


def _whole_number(text: str, minimum: int = 0, maximum: float = float("inf")) -> int:
    # as in YAML: +12 and 1_000
    if not re.fullmatch(r"\+?[0-9]+(_[0-9]+)*", text) or not minimum <= int(text) <= maximum:
        limits = f"of {minimum} or more" if maximum > MAX_PORT else f"from {minimum} to {maximum}"
        raise _invalid(text, f"is not a whole number {limits}")
    return int(text)


natural = partial(_whole_number, minimum=0)
count = partial(_whole_number, minimum=1)
port = partial(_whole_number, minimum=1, maximum=MAX_PORT)


def node_command(text: str) -> str:
    """Return a command for a node, as it is typed at a shell. A command with typographic characters
    or too many quotes is refused here, because it would fail only when its broker is down."""
    if mistaken := NO_PLACEHOLDER.search(text):
        raise _invalid(text, f"has {mistaken[0]}; the placeholders are {{id}} and {HOST}")
    for position, character in enumerate(text, 1):
        if _is_typeset(character):
            name = unicodedata.name(character, "a control character")
            raise _invalid(
                text,
                f"has {name} (U+{ord(character):04X}) at position {position}, which a shell would "
                "treat as literal text. Retype the command by hand",
            )
    plain = re.sub(r"\$'(?:\\.|[^'\\])*'", "''", text, flags=re.DOTALL)  # bash has such quotes
    try:
        words = shlex.split(plain, comments=True)
    except ValueError as error:
        words = []
        if not NESTED_QUOTES.search(text):
            raise _invalid(text, "has an unclosed quote") from error
    if len(words) == 1 and re.search(r"\s", PurePath(words[0]).name):
        raise _invalid(text, "is quoted twice. Remove the inner quotes")
    return command(text).strip()  # a block of YAML has line ends around it


def _is_typeset(character: str) -> bool:
    """Return whether a character was probably pasted by mistake: a no-break space, a typographic
    quote or dash, or an invisible character. Letters of any script are fine, as paths have them."""
    if character.isascii():
        return not character.isprintable() and character not in "\t\n"
    return character == "\N{MINUS SIGN}" or unicodedata.category(character) in TYPESET_CATEGORIES


def module(text: str) -> str:
    if "/" in text.rpartition(":")[2] or text.endswith(".py"):
        if PurePath(text).suffix not in ("", ".py"):
            raise _invalid(text, "is not a module name. To run a script, use --while-stopped")
        module = PurePath(text).stem
        raise _invalid(
            text, f"is a file: pass its module name, {module}, and run this in its directory"
        )
    return text


def ids(text: str) -> list[int]:
    if re.search(r":\d+$", text):
        raise _invalid(text, "is an address: -b takes broker ids. Use --bootstrap-server")
    # the shell makes two words of 1, 2: "1," and "2"
    parts = [part.strip() for part in text.split(",") if part.strip()] or [text]
    return [number for part in parts for number in _range(part)]


def _range(text: str) -> Sequence[int]:
    first, is_range, last = text.partition("-")
    low = natural(first.strip() or text)
    high = natural(last.strip()) if is_range else low
    if not low <= high < low + MAX_IDS:
        raise _invalid(text, f"is not a range such as 7-9, of at most {MAX_IDS} brokers")
    return range(low, high + 1)


class Ids(argparse.Action):
    """Collects the ids from all arguments in one list. A repeated --exclude adds to the list."""

    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        values: Any,
        option_string: Any = None,
    ) -> None:
        """Set the list. Raises `argparse.ArgumentError` if an id is in it twice."""
        before = getattr(namespace, self.dest) if self.dest == "exclude" else ()
        ids = [number for word in values for number in word]
        if len(set(ids)) != len(ids):
            raise argparse.ArgumentError(self, f"{broker.ranges(ids)} lists a broker twice")
        setattr(namespace, self.dest, list(dict.fromkeys([*before, *ids])))


def age(text: str) -> float:
    """Return how long ago (s) a moment was, from a duration or an ISO 8601 time."""
    duration = _with_unit(text)
    if duration is not None:
        return duration
    return (datetime.now().astimezone() - _moment(text, "2h")).total_seconds()


def end_of_window(text: str) -> float | time | datetime:
    if CLOCK_TIME.fullmatch(text):
        return time.fromisoformat(text.zfill(5))
    duration = _with_unit(text)
    return _moment(text, "2h, a time like 06:00,") if duration is None else duration


def _moment(text: str, examples: str) -> datetime:
    try:
        moment = datetime.fromisoformat(text.replace("Z", "+00:00"))
    except ValueError:
        moment = datetime.min
    if moment.tzinfo is None:
        raise _invalid(
            text, f"is not a value like {examples} or a timestamp like 2026-11-24T03:00:00+00:00"
        )
    return moment


def metric_name(text: str) -> MetricName:
    match = METRIC_NAME.fullmatch(text)
    if match is None or match[1] not in METRIC_KEYS:
        keys = ", ".join(METRIC_KEYS)
        raise _invalid(
            text, f'does not have the form KEY=METRIC or KEY=METRIC{{label="value"}}; KEY is {keys}'
        )
    return MetricName(match[1], match[2], dict(re.findall(r'(\w+)="([^"]*)"', match[3] or "")))


def topics(text: str) -> list[str]:
    topic = _matching(r"[A-Za-z0-9._-]+", "is not a topic, such as orders or orders-0")
    return [topic(part.strip()) for part in text.split(",")]


def patterns(text: str) -> list[str]:
    pattern = _matching(r"[^\x00-\x1f]+", "is not a topic, a group or a pattern such as batch-*")
    return [pattern(part.strip()) for part in text.strip().removesuffix(",").split(",")]


def host(text: str) -> str:
    if "@" in text:  # what comes before it may be a password
        raise argparse.ArgumentTypeError("the value is not a host name (omit the user)")
    host = text[1:-1] if text.startswith("[") and text.endswith("]") else text
    if re.fullmatch(r"[^:]*:\d+", host) or not broker.HOST.match(host):
        raise _invalid(text, "is not a host name or IP address (omit the port)")
    if reason := explain_invalid_host(host):
        raise argparse.ArgumentTypeError(reason)
    return host


def remote_path(text: str) -> str:
    if not text.startswith("/") or not text.isprintable():
        raise _invalid(text, "is not an absolute path on the hosts, such as /etc/kafka")
    return text.rstrip("/") or "/"  # a / at the end would hide that the path is a link
