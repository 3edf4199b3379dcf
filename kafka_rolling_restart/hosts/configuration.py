"""Interpret Kafka's own check of the configuration for a node's next start (`configuration.sh`).

Whatever Kafka rejects is fatal, unless it is a known side effect of how we run the check.
"""

import re
from dataclasses import dataclass

from kafka_rolling_restart.hosts.facts import node_settings, parse
from kafka_rolling_restart.hosts.log_errors import find_errors

THROWN = 'Exception in thread "main"'
DENIED = re.compile(r"AccessDeniedException|Permission denied")
# The check may run as another user than the node, with a small heap, and without the plugins that
# only the node's unit puts on its class path.
SIDE_EFFECT = re.compile(
    rf"{DENIED.pattern}|could not be found|ClassNotFoundException"
    # for example, Kafka 3.8.0 unpacks zstd into /tmp, which only the unit may have made usable
    r"|java\.lang\.\w*Error\b"
    # before 3.7, the tool cannot read a meta.properties that is not KRaft's
    r"|Unsupported version in brokerMetadata|Failed to find \S+ in"
)
JAVA_TOO_OLD = re.compile(r"UnsupportedClassVersionError.*?version (\d+)\.\d+\).*?up to (\d+)")
CLASS_VERSION_OFFSET = 44  # class file version 61 is Java 17
# a unit with PrivateTmp= has directories there that we cannot see
UNFORMATTED = re.compile(r"\s*(/.* is not formatted|/(?!tmp/|var/tmp/).* does not exist)\.?\Z")
# Kafka says this only of a file that it can see, so it does not depend on who runs the check
NOT_A_DIRECTORY = re.compile(r"\s*(/.* is not a directory)\.?\Z")
STORED_ID = re.compile(r"Found metadata:.*\b(?:node|broker)\.id=(\d+)")
# the subjects of `Unchecked`
SETTINGS = "the configuration"
LOG_DIRS = "the log directories"


@dataclass(frozen=True)
class Configuration:
    """Whether a node could start again with its configuration."""

    broken: str = ""
    """The reason why it could not, as Kafka reports it."""
    unchecked: str = ""
    """The reason why that is not known, unless it is a lack of privileges."""
    denied: tuple[str, ...] = ()
    """What was not checked because the check lacked the privileges of the node's user."""
    mark: str = ""
    """A fingerprint that changes when the node's files change."""


def judge_configuration(output: str, before: Configuration) -> Configuration:
    """Interpret the response to `configuration`. Return ``before`` if nothing has changed."""
    pairs = parse(output)
    values = dict(pairs)
    mark = values.get("mark", "")
    lines = [line for key, line in pairs if key == "said"]
    if mark and mark == before.mark:
        return before
    broken = _rejection(lines, "needs_format" in values)
    broken = broken or _id_mismatch(lines, node_settings(pairs).node_id)
    if broken:
        return Configuration(broken=broken)  # no mark: the fix may not change any of its files
    unchecked = values.get("unchecked", "")
    denied = _denied(lines, has_run=not unchecked) if "lacks_access" in values else ()
    if SETTINGS in denied:
        unchecked = ""
    elif java := values.get("needs_java"):
        unchecked = (
            "the running Java version is too old for the installed Kafka. Make sure the node "
            f"restarts with a newer one, such as {java}"
        )
    elif not unchecked and not any(line.startswith("Found ") for line in lines):
        unchecked = "Kafka's own check was inconclusive"
    return Configuration(unchecked=unchecked, denied=denied, mark=mark)


def _denied(lines: list[str], has_run: bool) -> tuple[str, ...]:
    """Return what a check without the privileges of the node's user could not see."""
    text = "\n".join(lines)
    if not has_run or DENIED.search(text):
        return SETTINGS, LOG_DIRS
    if "Found metadata:" in text and "Found problem" not in text:
        return ()
    return (LOG_DIRS,)


def _id_mismatch(lines: list[str], node_id: int | None) -> str:
    """Return the reason if the log directories belong to another node than ``node_id``."""
    if node_id is None:  # without one, or with broker.id=-1, a broker uses the stored id
        return ""
    for line in lines:
        if (match := STORED_ID.match(line)) and int(match[1]) != node_id:
            return (
                f"its id is set to {node_id}, but its log directories belong to node {match[1]} "
                "(meta.properties)"
            )
    return ""


def _rejection(lines: list[str], needs_format: bool) -> str:
    """Return why Kafka would not start, or nothing."""
    text = "\n".join(lines)
    if match := JAVA_TOO_OLD.search(text):
        needed, present = (int(version) - CLASS_VERSION_OFFSET for version in match.groups())
        return f"the installed Kafka needs Java {needed}, but would be started with Java {present}"
    for line in lines:
        if line.startswith(THROWN) and not SIDE_EFFECT.search(text):
            (error,) = find_errors([line])
            return re.sub(rf"^{THROWN} (?:[\w.$]+: )?", "", error).rstrip(".")
        if needs_format and (match := UNFORMATTED.match(line)):
            return f"the log directory {match[1]} (see `kafka-storage.sh format`)"
        if match := NOT_A_DIRECTORY.match(line):
            return f"the log directory {match[1]}"
    return ""


def cannot_start(configuration: Configuration) -> str:
    return (
        f"it would fail to start with its current configuration: {configuration.broken}. Fix this "
        "first, or skip this check with --no-configuration-check"
    )


def may_not_start(configuration: Configuration) -> str:
    return (
        f"it would fail to start with its current configuration: {configuration.broken}. Unless "
        "your --while-stopped command or task fixes this, the node will stay DOWN"
    )
