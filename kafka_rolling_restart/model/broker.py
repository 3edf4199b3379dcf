"""The nodes of a cluster, and what their metrics and hosts report, as plain frozen values."""

import re
from collections.abc import Collection, Hashable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from enum import Enum, auto
from typing import Any

from kafka_rolling_restart.text import masked, roughly

# Host names end up in URLs and, through %h in a ProxyCommand, in a shell. Reject metacharacters,
# and a leading -, which would make the name an option.
HOST = re.compile(r"[A-Za-z0-9_:][A-Za-z0-9._:%-]*\Z")
BROKER = "broker"
CONTROLLER = "controller"
COMBINED = "broker and controller"
UNKNOWN_CONTROLLER = -1  # the id of a controller that answers, but whose id no source shows
RUNNING = 3
STATES = {
    0: "not running",
    1: "starting",
    2: "recovering its logs",
    3: "running",
    6: "stopping",
    7: "stopping",
}
STOPPING = (6, 7)
SESSION_S = 18.0  # the longest default for which a broker that has died stays a member
SHOWN = 500  # characters of a command's output in a message


def counted(number: int, noun: str) -> str:
    """Return a number with its noun: ``1 broker``, ``3 brokers``."""
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"


def names(nodes: Iterable["Broker"]) -> str:
    return ", ".join(map(str, nodes))


def count_by_kind(nodes: Collection["Broker"]) -> str:
    """Return how many nodes there are of each kind: ``3 brokers and 1 controller``."""
    brokers = sum(node.is_broker for node in nodes)
    controllers = len(nodes) - brokers
    if not controllers:
        return counted(brokers, "broker")
    text = counted(controllers, "controller")
    return f"{counted(brokers, 'broker')} and {text}" if brokers else text


def name_ids(nodes: Collection["Broker"]) -> str:
    """Return nodes by their ids, without hosts: ``brokers 1-12 and controller 101``."""
    parts = []
    for kind in ("broker", "controller"):
        if ids := sorted({node.id for node in nodes if node.kind == kind}):
            noun = kind if len(ids) == 1 else f"{kind}s"
            parts.append(f"{noun} {', '.join(ranges(ids, shortest=3))}")
    return " and ".join(parts)


def ranges(ids: Iterable[int], shortest: int = 4) -> list[str]:
    """Return ids in the given order as --broker-ids takes them, such as 3, 7, 12-997."""
    runs: list[list[int]] = []
    for number in ids:
        if runs and number == runs[-1][-1] + 1:
            runs[-1].append(number)
        else:
            runs.append([number])
    parts = []
    for run in runs:
        if len(run) >= shortest:
            parts.append(f"{run[0]}-{run[-1]}")
        else:
            parts += [str(number) for number in run]
    return parts


@dataclass(frozen=True)
class Broker:
    """A node of the cluster: a broker, a dedicated controller, or both in one."""

    id: int
    host: str
    rack: str = ""
    port: int = 0  # of its listener for Kafka's protocol, 0 if it is unknown
    is_broker: bool = True
    is_controller: bool = False
    # The names of its listeners that have another host, if --listener can choose one of them.
    other_listeners: tuple[str, ...] = field(default=(), compare=False)

    def __str__(self) -> str:
        return f"{self.kind} {self.id} ({self.host})"

    @property
    def kind(self) -> str:
        return BROKER if self.is_broker else CONTROLLER

    @property
    def role(self) -> str:
        """The node's role in the cluster: a broker may also be a controller."""
        if self.is_broker and self.is_controller:
            return COMBINED
        return self.kind


def parse_node(item: Mapping[str, Any]) -> Broker:
    """Return the node from the ``id``, ``host`` and ``role`` that a run has written to a report or
    a recovery marker. Without a role, as in the reports of early versions, it is a broker.

    Raises `ValueError`, `KeyError` or `TypeError` for anything that no run has written.
    """
    host = item["host"]
    if not isinstance(host, str) or not HOST.match(host) or len(host) > 255:  # as in DNS
        raise ValueError("no host")
    is_broker = item.get("role") != CONTROLLER
    return Broker(parse_id(item), host, is_broker=is_broker, is_controller=not is_broker)


def parse_id(item: Mapping[str, Any]) -> int:
    """Return the ``id`` that a run has written. Raises `ValueError` or `KeyError` for none."""
    number = item["id"]
    if type(number) is not int or not 0 <= number < 2**31:
        raise ValueError("no id")
    return number


@dataclass(frozen=True)
class Jvm:
    """A broker's process, according to its metrics or its host."""

    start_ms: int
    uptime_ms: int
    pid: int | None = None
    identity: Hashable | None = None  # of this process, if the host shows it
    name: str = field(default="", compare=False)  # what the JVM calls itself, such as 4711@host

    @property
    def life(self) -> Hashable:
        """A value that stays the same for this process, and is different for any other."""
        return self.start_ms if self.identity is None else self.identity

    @property
    def started(self) -> str:
        """When the process started by its host's clock, in ISO 8601 and this host's time zone."""
        try:
            return (
                datetime.fromtimestamp(self.start_ms / 1000)
                .astimezone()
                .isoformat(timespec="seconds")
            )
        except (ValueError, OverflowError, OSError):  # a host may report any number
            return f"{self.start_ms} ms"


@dataclass(frozen=True)
class Metrics:
    """The numbers for the health checks. A number is None if the source does not report it."""

    state: int  # Kafka's BrokerState: 3 is running
    under_replicated: int | None = None
    offline_partitions: int | None = None
    active_controllers: int | None = None
    metadata_lag_ms: int | None = None  # age of the newest metadata that it has applied (KRaft)

    @property
    def shows_partitions(self) -> bool:
        return self.under_replicated is not None and self.offline_partitions is not None


@dataclass(frozen=True)
class LogRecovery:
    """How many logs of its partitions a starting broker has recovered."""

    remaining: int  # partitions
    total: int  # 0 if only segments are known
    left_s: float | None = None  # at the current pace
    segments: int = 0  # that this process was seen to recover; it may have recovered more

    def __str__(self) -> str:
        if self.segments and self.remaining == self.total:
            logs = f"0 of {counted(self.total, 'log')} and " if self.total else ""
            return f"{logs}at least {counted(self.segments, 'segment')} recovered"
        time = "" if self.left_s is None else f", about {roughly(self.left_s)} left"
        return f"{self.total - self.remaining} of {counted(self.total, 'log')} recovered{time}"


class Refusal(Enum):
    """Who refused the connection for a reading. Unlike a timeout, a refusal proves something."""

    # The node is not there: its listener is closed, a proxy cannot connect to its JVM, or its host
    # shows no process.
    NODE = auto()
    # The port of the agent or proxy on the node's host is closed. The node itself may be running.
    SOURCE = auto()


@dataclass(frozen=True)
class MetricsReading:
    """One attempt to read a broker's metrics: the metrics, or the ``reason`` why there are none.
    Times are monotonic s."""

    asked_at: float
    answered_at: float
    jvm: Jvm | None = None
    metrics: Metrics | None = None
    reason: str = ""
    refusal: Refusal | None = None  # None after a timeout or a malformed response, too
    # How stale (s) a cached response may be at `asked_at`. It is 0 if everything was read later,
    # and infinity if it is not known.
    max_age: float = 0.0
    age_note: str = ""  # explains `max_age` in messages
    source: str = "the metrics endpoint"
    advice: str = ""  # what an operator should check, or run to see the same response
    is_skipped: bool = False  # no request was sent to the source
    shows_process: bool = True  # if not, the source shows no JVM, and is never cached
    shows_metrics: bool = True  # if not, the source only shows whether the node responds
    host_says_stopping: bool | None = None  # None if the host was not queried, or cannot see it
    recovery: LogRecovery | None = None  # of a starting broker
    origin_ms: int | None = None  # when the JVM started, if the metrics show nothing else about it

    @property
    def started_at(self) -> float | None:
        """When the JVM started (monotonic s), by its uptime and not by its host's clock. None if it
        is not known."""
        return None if self.jvm is None else self.answered_at - self.jvm.uptime_ms / 1000

    @property
    def is_refused(self) -> bool:
        return self.refusal is not None

    @property
    def is_running(self) -> bool:
        return self.metrics is not None and self.metrics.state == RUNNING

    @property
    def is_stopping(self) -> bool | None:
        """Whether the JVM is shutting down gracefully, None if no source shows it."""
        if self.shows_metrics and self.metrics is not None:
            return self.metrics.state in STOPPING or bool(self.host_says_stopping)
        return self.host_says_stopping


@dataclass(frozen=True)
class CommandResult:
    """How a command on a host ended, and the end of its output."""

    command: str
    status: int
    answer: str  # on stdout
    seconds: float
    stderr: str = ""  # on stderr

    @property
    def output(self) -> str:
        return "\n".join(filter(None, (self.answer, self.stderr)))

    def __str__(self) -> str:
        output = f", and printed: {self.said}" if self.output else ""
        return f"`{self.command}` exited with code {self.status}{output}"

    @property
    def said(self) -> str:
        """The end of the output on one line, with secrets masked."""
        output = masked(self.output)  # first: the cut could separate a secret from its name
        line = " | ".join(part.strip() for part in output.splitlines() if part.strip())
        return line if len(line) <= SHOWN else f"...{line[-SHOWN:]}"


def state_name(state: int) -> str:
    return f"{STATES.get(state, 'in an unknown state')} (state {state})"
